//! Keeps credentials out of everything that this program stores or prints.
//!
//! Secrets are found where they enter the process: in suites, arguments and the environment. Then:
//!
//! - Plans and injections, which must run again, are stored with a reference `{{env.NAME}}` in place
//!   of each secret ([`conceal`]). A literal secret gets a generated variable.
//! - Errors, logs and command lines, which are only read, get `***` ([`mask`]).
//!
//! Operations and their results are never changed.
//!
//! | module | what it does |
//! |---|---|
//! | `find` | finds credentials by their position in a text |
//! | `registry` | the secrets that this process knows |
//! | `files` | masks secrets in the files that nodes and clients wrote |

mod files;
mod find;
mod registry;

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{LazyLock, Mutex, MutexGuard};

use serde_json::Value as Json;
use tribunal_results::template;

pub(crate) use self::files::mask_files;
use self::find::ArgumentScanner;
pub(crate) use self::find::is_secret_name;
use self::registry::{SecretRegistry, TextPosition};
use super::lock;

/// The start of the variables that are generated for literal secrets.
pub(crate) const GENERATED_PREFIX: &str = "TRIBUNAL_SECRET_";
const MASK: &str = "***";
/// Options that decide a verdict. They are stored as they are, so that a run can be judged again.
pub(crate) const VERBATIM_KEY: &str = "crash";

static REGISTRY: LazyLock<Mutex<SecretRegistry>> =
    LazyLock::new(|| Mutex::new(SecretRegistry::from_process()));

fn registry() -> MutexGuard<'static, SecretRegistry> {
    lock(&REGISTRY)
}

/// The environment variables that a text refers to by `{{env.NAME}}`.
pub(crate) fn references(text: &str) -> impl Iterator<Item = &str> {
    template::variables(text).filter_map(|name| name.strip_prefix("env."))
}

/// The value of a variable: as it was defined in this process, or from the environment.
pub(crate) fn variable(name: &str) -> Option<String> {
    registry().variable(name)
}

/// Defines a variable for this process, whatever the environment says.
pub(crate) fn define(name: &str, value: &str) {
    registry().define(name, value);
}

/// The variables that a stored plan refers to, as far as they have values.
pub(crate) fn variables_of(yaml: &str) -> BTreeMap<String, String> {
    let value = |name: &str| Some((name.to_owned(), variable(name)?));
    references(yaml).filter_map(value).collect()
}

/// All variables that plans of this process refer to, for the processes that run these plans.
pub(crate) fn variables() -> BTreeMap<String, String> {
    registry().variables.clone()
}

/// The suite file with the literal value of a generated variable.
pub(crate) fn source(name: &str) -> Option<PathBuf> {
    registry().sources.get(name).cloned()
}

pub(crate) fn set_source(name: &str, file: &Path) {
    registry().sources.insert(name.into(), file.into());
}

/// Declares a text, such as the name of a run, as public. A password that is a part of it is masked
/// only where its position shows that it is one.
pub(crate) fn add_public(text: &str) {
    registry().public.insert(text.to_owned());
}

/// Notes the secrets in options that are never stored, so that they are masked.
pub(crate) fn learn(options: &Json) {
    let mut registry = registry();
    visit(&mut options.clone(), "", "", &mut |text, position| {
        registry.learn(text, &position.secrets);
    });
}

/// Replaces the references in the options of a suite with their values, and notes how to store each
/// text. References without a value stay. `path` is the place of the options in the suite, and `key`
/// its last key. Returns the variables that were generated for literal secrets.
pub(crate) fn expand(options: &mut Json, path: &str, key: &str) -> Vec<String> {
    let mut registry = registry();
    let mut generated = Vec::new();
    visit(options, path, key, &mut |text, position| {
        generated.extend(registry.expand(text, position));
    });
    generated
}

/// The variables that [`expand`] would generate, with their values.
pub(crate) fn literals(options: &mut Json, path: &str, key: &str) -> Vec<(String, String)> {
    let mut literals = Vec::new();
    visit(options, path, key, &mut |text, position| {
        let named = position.named_secrets(text).into_iter();
        literals.extend(named.map(|(name, range)| (name, text[range].to_owned())));
    });
    literals
}

/// Replaces the secrets in options with references, which [`expand`] turns into the same values.
pub(crate) fn conceal(options: &mut Json) {
    let mut registry = registry();
    visit(options, "", "", &mut |text, position| {
        registry.conceal(text, position);
    });
}

/// Replaces the known secrets in a text with `***`.
pub(crate) fn mask(text: &str) -> String {
    replace(text, registry().occurrences(text), |_| MASK.into())
}

/// Masks all texts in a value.
pub(crate) fn mask_json(value: &mut Json) {
    match value {
        Json::String(text) => *text = mask(text),
        Json::Array(items) => items.iter_mut().for_each(mask_json),
        Json::Object(map) => map.values_mut().for_each(mask_json),
        _ => {}
    }
}

/// Masks the secrets in a command line.
pub(crate) fn mask_arguments(arguments: &[String]) -> Vec<String> {
    let mut scanner = ArgumentScanner::default();
    let masked = arguments.iter().map(|argument| {
        let secrets = scanner.next("", argument);
        mask(&replace(argument, secrets, |_| MASK.into()))
    });
    masked.collect()
}

/// Masks the secrets in the text of a file, which need not be valid. All byte offsets stay the same.
pub(crate) fn mask_source(text: &str) -> String {
    let mut secrets = find::in_text(text);
    let mut registry = registry();
    // The message beside the source may quote a value.
    registry.learn(text, &secrets);
    secrets.extend(registry.occurrences(text));
    replace(text, secrets, |secret| {
        let lines = secret.split('\n').map(|line| "*".repeat(line.len()));
        lines.collect::<Vec<_>>().join("\n")
    })
}

/// Replaces ranges of a text, which may overlap.
fn replace(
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

/// Calls `visitor` for each text in options.
fn visit(
    value: &mut Json,
    path: &str,
    key: &str,
    visitor: &mut impl FnMut(&mut String, &TextPosition<'_>),
) {
    match value {
        Json::String(text) => {
            let position = TextPosition {
                path,
                key,
                previous: "",
                secrets: find::in_field(key, text),
            };
            visitor(text, &position);
        }
        Json::Array(items) => {
            let (mut scanner, mut previous) = (ArgumentScanner::default(), String::new());
            for (index, item) in items.iter_mut().enumerate() {
                let path = &format!("{path}[{index}]");
                let Json::String(text) = item else {
                    visit(item, path, key, visitor);
                    continue;
                };
                let position = TextPosition {
                    path,
                    key,
                    previous: &previous,
                    secrets: scanner.next(key, text),
                };
                // Only a flag is the same before and after references are replaced.
                let is_flag = text.starts_with('-') && !text.contains(['=', '{']);
                let flag = (is_flag && position.secrets.is_empty()).then(|| text.clone());
                visitor(text, &position);
                previous = flag.unwrap_or_default();
            }
        }
        Json::Object(map) => {
            for (key, value) in map.iter_mut().filter(|(key, _)| *key != VERBATIM_KEY) {
                visit(value, &format!("{path}.{key}"), key, visitor);
            }
        }
        _ => {}
    }
}
