//! Keeps credentials out of everything that this program stores or prints.
//!
//! Secrets are found where they enter the process: in suites, arguments and the environment. Then:
//!
//! - Plans and injections must be replayable, so each secret in them is stored as a reference
//!   `{{env.NAME}}` ([`conceal_secrets`]). A literal secret gets a generated variable.
//! - In errors, logs and command lines, each secret becomes `***` ([`mask_secrets`]).
//! - A text is masked whenever any crate cuts it ([`mask_all_cuts`]).
//!
//! Operations and their results are never changed.
//!
//! | module | what it does |
//! |---|---|
//! | `find` | finds credentials by their position in a text |
//! | `registry` | the secrets that this process knows |
//! | `unescape` | undoes the escapes of JSON |
//! | `files` | masks secrets in the files that nodes and clients wrote |

mod files;
mod find;
mod registry;
mod unescape;

use std::collections::{BTreeMap, BTreeSet};
use std::io::PipeWriter;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{LazyLock, Mutex, MutexGuard, Weak};

use serde_json::{Map, Value as Json};
use tribunal_results::template;
use tribunal_results::text::{byte_prefix, cut};
use tribunal_targets::custom::command::settings::{DRAWN, VARY, VARY_LABELS, VariedSettings, fill};

pub(crate) use self::files::{mask_around, mask_files};
use self::find::ArgumentScanner;
pub(crate) use self::find::is_secret_name;
use self::registry::{SecretRegistry, TextPosition};
use super::lock;

/// The prefix of the variables that are generated for literal secrets.
pub(crate) const GENERATED_PREFIX: &str = "TRIBUNAL_SECRET_";
/// What stands for a secret in output.
pub(crate) const MASK: &str = "***";
/// The key in a suite under which options affect the verdict. These options are stored unmasked, so
/// that a run can be judged again with the same result.
pub(crate) const VERBATIM_KEY: &str = "crash";

static REGISTRY: LazyLock<Mutex<SecretRegistry>> = LazyLock::new(|| {
    // A test that uses Tribunal as a library does not go through `main`.
    mask_all_cuts();
    Mutex::new(SecretRegistry::from_process())
});

fn registry() -> MutexGuard<'static, SecretRegistry> {
    lock(&REGISTRY)
}

/// The environment variables that a text refers to by `{{env.NAME}}`.
pub(crate) fn referenced_variables(text: &str) -> impl Iterator<Item = &str> {
    template::variables(text).filter_map(|name| name.strip_prefix("env."))
}

/// The value of a variable: as it was defined in this process, or from the environment.
pub(crate) fn variable_value(name: &str) -> Option<String> {
    registry().variable_value(name)
}

/// Defines a variable for this process, overriding the environment.
pub(crate) fn define_variable(name: &str, value: &str) {
    registry().define_variable(name, value);
}

/// The names and values of the variables that a stored plan refers to. Undefined ones are left out.
pub(crate) fn variables_used_by(yaml: &str) -> BTreeMap<String, String> {
    let value = |name: &str| Some((name.to_owned(), variable_value(name)?));
    referenced_variables(yaml).filter_map(value).collect()
}

/// All variables that this process has defined or looked up. Child processes need them to run its
/// plans.
pub(crate) fn defined_variables() -> BTreeMap<String, String> {
    registry().variables.clone()
}

/// The suite file that contains the literal value of a generated variable.
pub(crate) fn source_file(name: &str) -> Option<PathBuf> {
    registry().sources.get(name).cloned()
}

pub(crate) fn set_source_file(name: &str, file: &Path) {
    registry().sources.insert(name.into(), file.into());
}

/// Declares a text, such as the name of a run, as public. A password that is a substring of this
/// text is then masked only where its context identifies it as a password, such as after
/// `password=`.
pub(crate) fn mark_public(text: &str) {
    registry().public.insert(text.to_owned());
}

/// Writes all secrets to a pipe, now and whenever one is found, as lines for [`receive_secrets`].
pub(crate) fn share_secrets(pipe: Weak<Mutex<Option<PipeWriter>>>) {
    registry().add_follower(pipe);
}

/// Registers the secrets in a line from another process.
pub(crate) fn receive_secrets(line: &str) {
    registry().receive_secrets(line);
}

/// Registers the secrets in options that are never stored, so that they are masked.
pub(crate) fn register_secrets(options: &Json) {
    let mut registry = registry();
    visit_strings(&mut options.clone(), "", "", &mut |text, position| {
        registry.add_secret_ranges(text, &position.secrets);
    });
}

/// Replaces the `{{env.NAME}}` references in a suite's options with their values, and remembers for
/// each string the form in which a plan stores it. References to undefined variables stay
/// unchanged. `path` locates the options in the suite, and `key` is the last component of `path`.
/// Returns the names of the variables generated for literal secrets.
pub(crate) fn expand_references(options: &mut Json, path: &str, key: &str) -> Vec<String> {
    let mut registry = registry();
    let mut generated = Vec::new();
    visit_strings(options, path, key, &mut |text, position| {
        generated.extend(registry.expand_references(text, position));
    });
    generated
}

/// The variables that [`expand_references`] would generate, with their values.
pub(crate) fn literal_secrets(options: &mut Json, path: &str, key: &str) -> Vec<(String, String)> {
    let mut literals = Vec::new();
    visit_strings(options, path, key, &mut |text, position| {
        let named = position.named_secrets(text).into_iter();
        literals.extend(named.map(|(name, range)| (name, text[range].to_owned())));
    });
    literals
}

/// Replaces the secrets in options with references. [`expand_references`] restores them.
pub(crate) fn conceal_secrets(options: &mut Json) {
    let mut registry = registry();
    visit_strings(options, "", "", &mut |text, position| {
        registry.conceal_secrets(text, position);
    });
}

/// Replaces the known secrets in a text with `***`.
pub(crate) fn mask_secrets(text: &str) -> String {
    replace_ranges(text, registry().find_occurrences(text), |_| MASK.into())
}

/// Masks the secrets in the strings of a JSON text. A number that equals a secret stays, since `***`
/// in its place would make the text unreadable.
pub(crate) fn mask_json_text(json: &str) -> String {
    let mut secrets = registry().find_occurrences(json);
    secrets.retain(|secret| ends_inside_string(&json[..secret.start]));
    replace_ranges(json, secrets, |_| MASK.into())
}

fn ends_inside_string(json: &str) -> bool {
    let (mut is_inside, mut bytes) = (false, json.bytes());
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => is_inside = !is_inside,
            b'\\' => {
                bytes.next();
            }
            _ => {}
        }
    }
    is_inside
}

/// Makes `tribunal_results::text::cut` mask the secrets of this process.
pub(crate) fn mask_all_cuts() {
    cut::set_masker(mask_range);
}

/// A range of a text, with `***` for each secret that is wholly or partly within it.
fn mask_range(text: &str, kept: Range<usize>) -> String {
    /// Enough for the syntax after a secret that identifies it, such as a closing tag.
    const CONTEXT_BYTES: usize = 64;
    let registry = registry();
    // Clients cut every long response, so search no further than a secret can reach.
    // JSON may write a byte as six.
    let searched = byte_prefix(text, kept.end + 6 * registry.length_max() + CONTEXT_BYTES);
    let to_offset = |at: usize| at.clamp(kept.start, kept.end) - kept.start;
    let secrets = registry
        .find_occurrences(searched)
        .into_iter()
        .map(|secret| to_offset(secret.start)..to_offset(secret.end))
        .filter(|secret| !secret.is_empty())
        .collect();
    replace_ranges(&text[kept], secrets, |_| MASK.into())
}

/// Masks all strings in a JSON value.
pub(crate) fn mask_json(value: &mut Json) {
    match value {
        Json::String(text) => *text = mask_secrets(text),
        Json::Array(items) => items.iter_mut().for_each(mask_json),
        Json::Object(map) => map.values_mut().for_each(mask_json),
        _ => {}
    }
}

/// Masks the known secrets in options, and everything that is a secret by its position, however
/// short or common the value is.
pub(crate) fn mask_options(options: &mut Json) {
    visit_strings(options, "", "", &mut |text, position| {
        *text = replace_ranges(text, position.secrets.clone(), |_| MASK.into());
    });
    mask_json(options);
}

/// Masks the secrets in a command line.
pub(crate) fn mask_arguments(arguments: &[String]) -> Vec<String> {
    let mut scanner = ArgumentScanner::default();
    let masked = arguments.iter().map(|argument| {
        let secrets = scanner.scan_argument("", argument);
        mask_secrets(&replace_ranges(argument, secrets, |_| MASK.into()))
    });
    masked.collect()
}

/// Masks the secrets in a source file, which need not parse. All byte offsets stay the same.
pub(crate) fn mask_source(text: &str) -> String {
    let mut secrets = find::secrets_in_text(text);
    let mut registry = registry();
    // Register the secrets too, since the error message that is shown with this source may quote
    // one of them.
    registry.add_secret_ranges(text, &secrets);
    secrets.extend(registry.find_occurrences(text));
    replace_ranges(text, secrets, |secret| {
        let lines = secret.split('\n').map(|line| "*".repeat(line.len()));
        lines.collect::<Vec<_>>().join("\n")
    })
}

/// Replaces ranges of a text, which may overlap.
fn replace_ranges(
    text: &str,
    mut ranges: Vec<Range<usize>>,
    mut replacement: impl FnMut(&str) -> String,
) -> String {
    ranges.sort_by_key(|range| (range.start, std::cmp::Reverse(range.end)));
    let (mut result, mut end) = (String::new(), 0);
    for range in ranges {
        if range.end > end {
            let start = range.start.max(end);
            result += &text[end..start];
            result += &replacement(&text[start..range.end]);
            end = range.end;
        }
    }
    result + &text[end..]
}

/// Calls `visitor` for each string in a JSON value.
fn visit_strings(
    value: &mut Json,
    path: &str,
    key: &str,
    visitor: &mut dyn FnMut(&mut String, &TextPosition<'_>),
) {
    match value {
        Json::String(text) => {
            let position = TextPosition {
                path,
                key,
                previous: "",
                secrets: find::secrets_in_field(key, text),
            };
            visitor(text, &position);
        }
        Json::Array(items) => {
            let (mut scanner, mut previous) = (ArgumentScanner::default(), String::new());
            for (index, item) in items.iter_mut().enumerate() {
                let path = &format!("{path}[{index}]");
                let Json::String(text) = item else {
                    visit_strings(item, path, key, visitor);
                    continue;
                };
                let position = TextPosition {
                    path,
                    key,
                    previous: &previous,
                    secrets: scanner.scan_argument(key, text),
                };
                // Use this item as context for the next one only if it is a plain flag, because a
                // plain flag stays the same when references are expanded.
                let is_flag = text.starts_with('-') && !text.contains(['=', '{']);
                let flag = (is_flag && position.secrets.is_empty()).then(|| text.clone());
                visitor(text, &position);
                previous = flag.unwrap_or_default();
            }
        }
        Json::Object(map) => {
            let secret_settings = find_secret_settings(map);
            for (key, value) in map {
                let path = &format!("{path}.{key}");
                match (key.as_str(), value, &secret_settings) {
                    (VERBATIM_KEY, ..) | (VARY_LABELS, _, Some(_)) => {}
                    (VARY | DRAWN, Json::Object(settings), Some(secret)) => {
                        visit_settings(settings, (path, key), secret, visitor);
                    }
                    (_, value, _) => visit_strings(value, path, key, visitor),
                }
            }
        }
        _ => {}
    }
}

/// Visits the lists of values in `vary`, or the single values in `drawn`.
fn visit_settings(
    settings: &mut Map<String, Json>,
    (path, option): (&str, &str),
    secret: &BTreeSet<String>,
    visitor: &mut dyn FnMut(&mut String, &TextPosition<'_>),
) {
    for (name, value) in settings {
        let key = if secret.contains(name) {
            "secret"
        } else {
            name
        };
        match value {
            Json::Array(items) if option == VARY => {
                for (index, item) in items.iter_mut().enumerate() {
                    visit_setting(item, &format!("{path}.{name}[{index}]"), key, visitor);
                }
            }
            _ => visit_setting(value, &format!("{path}.{name}"), key, visitor),
        }
    }
}

/// Visits one value of a varied setting. It may be an argument, but does not follow the previous value.
fn visit_setting(
    value: &mut Json,
    path: &str,
    key: &str,
    visitor: &mut dyn FnMut(&mut String, &TextPosition<'_>),
) {
    match value {
        Json::String(text) => {
            let secrets = ArgumentScanner::default().scan_argument(key, text);
            visitor(
                text,
                &TextPosition {
                    path,
                    key,
                    previous: "",
                    secrets,
                },
            );
        }
        _ => visit_strings(value, path, key, visitor),
    }
}

/// The varied settings that an option uses as a secret, as in `--password {{vary.login}}`. `None` without `vary`.
fn find_secret_settings(options: &Map<String, Json>) -> Option<BTreeSet<String>> {
    /// A character for private use, which encloses the number of a setting.
    const MARK: char = '\u{e000}';
    let names = Vec::from_iter(VariedSettings::names_in(options)?);
    let others = options.iter().filter(|(key, _)| *key != VARY);
    let mut marked = Json::from_iter(others.map(|(key, value)| (key, value.clone())));
    fill(&mut marked, &mut |variable| {
        let name = variable.strip_prefix("vary.")?;
        let number = names.iter().position(|it| *it == name)?;
        // A value may also be `USER:PASSWORD`.
        Some(format!("{MARK}{number}{MARK}:{MARK}{number}{MARK}"))
    });
    let mut secret = BTreeSet::new();
    visit_strings(&mut marked, "", "", &mut |text, position| {
        let numbers = position
            .secrets
            .iter()
            .flat_map(|it| text[it.clone()].split(MARK).skip(1).step_by(2));
        secret.extend(
            numbers.filter_map(|it| names.get(it.parse::<usize>().ok()?).copied().cloned()),
        );
    });
    Some(secret)
}
