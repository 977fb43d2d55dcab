//! The secrets that a process knows, and the references that stand for them.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{PipeWriter, Write as _};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, Weak};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use percent_encoding::percent_decode_str;
use serde_json::Value as Json;
use tribunal_results::template;
use tribunal_targets::custom::http::fill::percent_encode;

use super::find::{self, ArgumentScanner};
use super::unescape::UnescapedText;
use super::{GENERATED_PREFIX, replace_ranges};
use crate::program::cache::hash_bytes;
use crate::program::lock;

/// A shorter secret would match too much by chance.
const LENGTH_MIN: usize = 4;
/// A shorter number may be a part of any time or id.
const EMBEDDED_NUMBER_LENGTH_MIN: usize = 12;
/// A shorter text is not likely to be a secret, or the Base64 of one.
const MIXED_LENGTH_MIN: usize = 6;
/// The value of a variable whose name suggests no secret may still be a password. If it has only
/// letters, it counts as one from this length.
const UNNAMED_LENGTH_MIN: usize = 8;
/// Words of logs and of our own messages, in lower case. A password that is one of them protects
/// nothing, and masking it could hide a crash from the checkers. `tidy.rs` checks that the list has
/// every word that they look for.
const ORDINARY_WORDS: &str = include_str!("ordinary_words.txt");
/// The start of a secret before a `…` is masked if it is this long.
const CUT_LENGTH_MIN: usize = 3;

/// Where the occurrences of a secret are masked.
#[derive(Clone, Copy, PartialEq, Eq)]
enum MaskScope {
    Anywhere,
    /// Wherever no further digit is next to it.
    WholeNumber,
    /// Only where a secret is expected, such as after `password=`.
    SecretPosition,
}

/// The position of a string in a suite's options.
pub(super) struct TextPosition<'a> {
    pub(super) path: &'a str,
    pub(super) key: &'a str,
    /// The flag before it in a list, if any.
    pub(super) previous: &'a str,
    /// The byte ranges of the literal secrets in the string, in order.
    pub(super) secrets: Vec<Range<usize>>,
}

impl TextPosition<'_> {
    /// Generates a variable name for each secret, by hashing its position and the surrounding text.
    /// The name reveals nothing about the value. Editing the surroundings changes the name, so an
    /// old secret is not reused for another purpose.
    pub(super) fn named_secrets(&self, text: &str) -> Vec<(String, Range<usize>)> {
        let surroundings = replace_ranges(text, self.secrets.clone(), |_| "\0".into());
        let name = |index: usize| {
            let place = format!("{} {} {index} {surroundings}", self.path, self.previous);
            let digest = hash_bytes(place.as_bytes()).to_uppercase();
            format!("{GENERATED_PREFIX}{}", &digest[..8])
        };
        let secrets = self.secrets.iter().cloned().enumerate();
        secrets.map(|(index, range)| (name(index), range)).collect()
    }

    /// The key under which a text's stored form is cached. It omits the path, which differs between
    /// a suite and its plans.
    fn template_key(&self, text: &str) -> [String; 3] {
        [self.key, self.previous, text].map(str::to_owned)
    }
}

#[derive(Default)]
pub(super) struct SecretRegistry {
    /// Every secret, in each encoding in which a program may print it.
    values: BTreeSet<String>,
    pub(super) variables: BTreeMap<String, String>,
    pub(super) sources: BTreeMap<String, PathBuf>,
    pub(super) public: BTreeSet<String>,
    /// Maps each string of a plan that contains secrets or variables to its stored form.
    templates: BTreeMap<[String; 3], String>,
    /// The pipes to the processes that get every new secret.
    followers: Vec<Weak<Mutex<Option<PipeWriter>>>>,
}

impl SecretRegistry {
    /// Registers the secrets in the arguments and in the environment, which nodes inherit.
    pub(super) fn from_process() -> Self {
        let mut registry = Self::default();
        for (name, value) in std::env::vars_os() {
            let value = value.to_string_lossy();
            if !is_existing_path(&value) {
                registry.add_secret_ranges(
                    &value,
                    &find::secrets_in_field(&name.to_string_lossy(), &value),
                );
            }
        }
        let mut scanner = ArgumentScanner::default();
        for argument in std::env::args_os() {
            let argument = argument.to_string_lossy();
            registry.add_secret_ranges(&argument, &scanner.scan_argument("", &argument));
        }
        let directory = std::env::current_dir().unwrap_or_default();
        registry.public.insert(directory.display().to_string());
        registry
    }

    pub(super) fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    /// The length of the longest secret, in bytes.
    pub(super) fn length_max(&self) -> usize {
        self.values
            .iter()
            .map(String::len)
            .max()
            .unwrap_or_default()
    }

    /// A quick test that rules out most texts. A secret may also be escaped, or cut before a `…`.
    pub(super) fn may_occur_in(&self, bytes: &[u8]) -> bool {
        let mut needles = self.values.iter().map(String::as_str).chain(["\\", "…"]);
        needles.any(|needle| memchr::memmem::find(bytes, needle.as_bytes()).is_some())
    }

    pub(super) fn add_secret_ranges(&mut self, text: &str, secrets: &[Range<usize>]) {
        for range in secrets {
            self.add_secret(&text[range.clone()]);
        }
    }

    /// Registers a secret, in each encoding in which a program may print it.
    fn add_secret(&mut self, secret: &str) {
        let decoded = percent_decode_str(secret).decode_utf8_lossy();
        // The detected secret may extend into the rest of a connection string, list or quoted text,
        // so also register its first part.
        let first = secret.split([';', ',', '&']).next().unwrap_or_default();
        let first = first.trim_end_matches(['"', '\'', ']', '}', ' ']);
        let spaced = first.replace('+', " ");
        let form_value = percent_decode_str(&spaced).decode_utf8_lossy();
        let mut values = BTreeSet::new();
        let forms = [
            secret,
            &decoded,
            &form_value,
            first,
            &secret.replace('\\', ""),
        ];
        // Logs are masked line by line, so each line of a multi-line secret is registered too.
        for form in forms.into_iter().chain(secret.lines()) {
            let json = Json::from(form).to_string();
            let json = &json[1..json.len() - 1];
            let encoded = percent_encode(form);
            values.extend([
                form.to_owned(),
                json.to_owned(),
                escape_non_ascii(json),
                // The secret as Python's `repr` escapes it.
                form.replace('\\', r"\\").replace('\'', r"\'"),
                form.replace('\'', r"'\''"),
                encoded.replace("%20", "+"),
                encoded,
            ]);
        }
        if !is_ordinary_word(secret) {
            values.extend(list_base64_parts(secret));
        }
        values.retain(|value| !value.is_empty() && self.values.insert(value.clone()));
        if !values.is_empty() {
            self.followers
                .retain(|pipe| send_secrets(pipe, &values, &self.public));
        }
    }

    pub(super) fn add_follower(&mut self, pipe: Weak<Mutex<Option<PipeWriter>>>) {
        self.followers.retain(|pipe| pipe.strong_count() > 0);
        if self.is_empty() || send_secrets(&pipe, &self.values, &self.public) {
            self.followers.push(pipe);
        }
    }

    pub(super) fn receive_secrets(&mut self, line: &str) {
        if let Ok([values, public]) = serde_json::from_str::<[Vec<String>; 2]>(line) {
            self.values.extend(values);
            self.public.extend(public);
        }
    }

    /// The starts of secrets at the places where a text was cut by another program, or before
    /// the secret was known.
    fn find_cut_secrets(&self, text: &str) -> Vec<Range<usize>> {
        let mut ranges = Vec::new();
        for (end, _) in text.match_indices('…') {
            let secrets = self.values.iter().filter(|value| !is_ordinary_word(value));
            let starts = secrets.flat_map(|secret| {
                (CUT_LENGTH_MIN..secret.len()).filter_map(|length| secret.get(..length))
            });
            let longest = starts
                .filter(|start| text[..end].ends_with(start))
                .map(str::len)
                .max();
            ranges.extend(longest.map(|length| end - length..end));
        }
        ranges
    }

    pub(super) fn variable_value(&mut self, name: &str) -> Option<String> {
        if !self.variables.contains_key(name) {
            self.define_variable(name, &std::env::var(name).ok()?);
        }
        self.variables.get(name).cloned()
    }

    pub(super) fn define_variable(&mut self, name: &str, value: &str) {
        // In a URL, only the password is secret. Any other value counts as a secret as a whole if it
        // looks like one.
        let secrets = find::secrets_in_field(name, value);
        self.add_secret_ranges(value, &secrets);
        if name.starts_with(GENERATED_PREFIX) || (secrets.is_empty() && looks_like_secret(value)) {
            self.add_secret(value);
        }
        self.variables.insert(name.into(), value.into());
    }

    /// Replaces the references in a text, and remembers its stored form. Returns the new variables.
    pub(super) fn expand_references(
        &mut self,
        text: &mut String,
        position: &TextPosition<'_>,
    ) -> Vec<String> {
        let (stored, generated) = self.replace_literals(text, position);
        *text = template::substitute(text, |name| self.variable_value(name.strip_prefix("env.")?));
        if stored != *text {
            let is_flag_value = find::is_secret_name(position.previous);
            let name = if is_flag_value {
                position.previous
            } else {
                position.key
            };
            self.add_secret_ranges(text, &find::secrets_in_field(name, text));
            self.templates.insert(position.template_key(text), stored);
        }
        generated
    }

    /// Replaces a text with the form in which a plan stores it, where each secret is an
    /// `{{env.NAME}}` reference.
    pub(super) fn conceal_secrets(&mut self, text: &mut String, position: &TextPosition<'_>) {
        // A plan may have been built or changed after its suite was read.
        let known = self.templates.get(&position.template_key(text)).cloned();
        *text = known.unwrap_or_else(|| self.replace_literals(text, position).0);
        // A known secret may also occur in a context that does not identify it as a secret, so
        // search for its value too.
        for (name, value) in &self.variables {
            if !self.values.contains(value) {
                continue;
            }
            let parts = find::literal_parts(text);
            let mut ranges = find_matches(text, value, self.scope_of(value));
            ranges.retain(|range| {
                let is_within =
                    |part: &Range<usize>| part.start <= range.start && range.end <= part.end;
                parts.iter().any(is_within) && !text[..range.start].ends_with('{')
            });
            *text = replace_ranges(text, ranges, |_| format_reference(name));
        }
    }

    /// Defines a variable for each literal secret. Returns the text with references, and the names.
    fn replace_literals(
        &mut self,
        text: &str,
        position: &TextPosition<'_>,
    ) -> (String, Vec<String>) {
        let mut names = Vec::new();
        for (mut name, range) in position.named_secrets(text) {
            let value = &text[range];
            // Two suites may have different secrets at the same position, which then need different
            // variable names.
            while self
                .variables
                .get(&name)
                .is_some_and(|known| known != value)
            {
                name.push('X');
            }
            self.define_variable(&name, value);
            names.push(name);
        }
        let mut references = names.iter().map(|name| format_reference(name));
        let next = |_: &str| references.next().unwrap_or_default();
        (replace_ranges(text, position.secrets.clone(), next), names)
    }

    fn scope_of(&self, secret: &str) -> MaskScope {
        let is_number = secret.chars().all(|c| c.is_ascii_digit());
        let is_short = secret.trim().chars().count() < LENGTH_MIN;
        let is_public = self.public.iter().any(|text| text.contains(secret));
        if is_short || is_public || is_ordinary_word(secret) {
            MaskScope::SecretPosition
        } else if is_number && secret.len() < EMBEDDED_NUMBER_LENGTH_MIN {
            MaskScope::WholeNumber
        } else {
            MaskScope::Anywhere
        }
    }

    /// The byte ranges of known secrets in a text.
    pub(super) fn find_occurrences(&self, text: &str) -> Vec<Range<usize>> {
        let mut ranges = self.find_literal_occurrences(text);
        for plain in UnescapedText::levels_of(text) {
            ranges.extend(
                self.find_literal_occurrences(&plain.text)
                    .into_iter()
                    .map(|it| plain.locate(it)),
            );
        }
        ranges
    }

    fn find_literal_occurrences(&self, text: &str) -> Vec<Range<usize>> {
        let (mut ranges, mut positions) = (self.find_cut_secrets(text), None);
        for secret in self
            .values
            .iter()
            .filter(|value| text.contains(value.as_str()))
        {
            let scope = self.scope_of(secret);
            ranges.extend(find_matches(text, secret, scope));
            if scope != MaskScope::SecretPosition {
                continue;
            }
            for position in positions
                .get_or_insert_with(|| find::secrets_in_text(text))
                .iter()
            {
                let rest = text[position.start..].strip_prefix(secret.as_str());
                if rest.is_some_and(|rest| !rest.starts_with(char::is_alphanumeric)) {
                    ranges.push(position.start..position.start + secret.len());
                }
            }
        }
        ranges
    }
}

/// The occurrences of a secret that need no position to identify them.
fn find_matches(text: &str, secret: &str, scope: MaskScope) -> Vec<Range<usize>> {
    let is_whole_number = |range: &Range<usize>| {
        let starts_number = match text.as_bytes()[..range.start] {
            // These digits belong to an escape, as in `%20` or `\x00`.
            [.., b'%', _, _] | [.., b'\\', b'x', _, _] => true,
            [.., before] => !before.is_ascii_digit(),
            [] => true,
        };
        starts_number && !text[range.end..].starts_with(|c: char| c.is_ascii_digit())
    };
    text.match_indices(secret)
        .map(|(index, _)| index..index + secret.len())
        .filter(|range| match scope {
            MaskScope::Anywhere => true,
            MaskScope::WholeNumber => is_whole_number(range),
            MaskScope::SecretPosition => false,
        })
        .collect()
}

/// Whether a text is an ordinary word, or a part of one.
fn is_ordinary_word(text: &str) -> bool {
    text.chars().all(|c| c.is_ascii_alphabetic())
        && memchr::memmem::find(
            ORDINARY_WORDS.as_bytes(),
            text.to_ascii_lowercase().as_bytes(),
        )
        .is_some()
}

/// Whether the value of a variable may be a secret, whatever the variable's name.
fn looks_like_secret(value: &str) -> bool {
    let is_unusual_word = value.len() >= UNNAMED_LENGTH_MIN
        && value.chars().all(char::is_alphabetic)
        && !is_ordinary_word(value);
    is_unusual_word
        || (value.len() >= MIXED_LENGTH_MIN
            && has_mixed_characters(value)
            && !is_existing_path(value))
}

/// Writes one line for [`SecretRegistry::receive_secrets`]. Returns whether the pipe is still open.
fn send_secrets(
    pipe: &Weak<Mutex<Option<PipeWriter>>>,
    values: &BTreeSet<String>,
    public: &BTreeSet<String>,
) -> bool {
    let line = format!("{}\n", serde_json::json!([values, public]));
    pipe.upgrade().is_some_and(|pipe| {
        lock(&pipe)
            .as_mut()
            .is_some_and(|pipe| pipe.write_all(line.as_bytes()).is_ok())
    })
}

/// What a secret becomes within a longer text in Base64, as in a header for basic authentication. That
/// depends on its offset, and the characters at its ends also depend on its neighbours.
fn list_base64_parts(secret: &str) -> impl Iterator<Item = String> {
    let parts = (0..3_usize).filter_map(move |offset| {
        let encoded = STANDARD.encode(" ".repeat(offset) + secret);
        let own = (8 * offset).div_ceil(6)..8 * (offset + secret.len()) / 6;
        encoded.get(own).map(str::to_owned)
    });
    parts.filter(|part| part.len() >= MIXED_LENGTH_MIN)
}

/// Writes non-ASCII characters as `\uXXXX`, as Python's JSON encoder does.
fn escape_non_ascii(text: &str) -> String {
    let escape = |unit: u16| match u8::try_from(unit) {
        Ok(byte) if byte.is_ascii() => char::from(byte).to_string(),
        _ => format!("\\u{unit:04x}"),
    };
    text.encode_utf16().map(escape).collect()
}

/// Whether a text mixes letters with digits or symbols.
fn has_mixed_characters(text: &str) -> bool {
    text.contains(char::is_alphabetic)
        && text.contains(|c: char| !c.is_alphabetic() && !"-_ ".contains(c))
}

fn format_reference(name: &str) -> String {
    format!("{{{{env.{name}}}}}")
}

/// Whether a value is an existing absolute path. Paths are not masked, since messages need them.
fn is_existing_path(value: &str) -> bool {
    value.starts_with('/') && Path::new(value).exists()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn masked(secret: &str, text: &str) -> String {
        let mut registry = SecretRegistry::default();
        registry.add_secret(secret);
        replace_ranges(text, registry.find_occurrences(text), |_| "***".into())
    }

    #[test]
    fn a_distinctive_secret_is_masked_in_every_encoding() {
        let text = r#"a"b@c12 a%22b%40c12 "a\"b@c12""#;
        assert_eq!(masked("a%22b%40c12", text), r#"*** *** "***""#);
        let text = r#"gr\u00fcn 'a"1 gr%C3%BCn+%27a%221 grün \'a"1"#.replacen('"', "\\\"", 1);
        assert_eq!(masked("grün 'a\"1", &text), "*** *** ***");
    }

    #[test]
    fn a_common_word_is_masked_only_in_the_position_of_a_secret() {
        assert_eq!(
            masked("postgres", "postgres://postgres:postgres@db/postgres"),
            "postgres://postgres:***@db/postgres"
        );
        for word in [
            "panic", "FATAL", "refuse", "leader", "timeout", "exit", "pass",
        ] {
            let text = format!("{word}: {word}d");
            assert_eq!(masked(word, &text), text);
            assert_eq!(masked(word, word), word);
        }
        assert_eq!(
            masked("1", "n1 token=1 --password 1 --id 1"),
            "n1 token=1 --password *** --id 1"
        );
    }

    #[test]
    fn a_short_secret_is_masked_anywhere_but_within_a_longer_number() {
        for (secret, text, expected) in [
            ("xkqzvbnmwpr", "with xkqzvbnmwpr", "with ***"),
            ("xkqzvb", "-pxkqzvb", "-p***"),
            ("sunshine", "with sunshine.", "with ***."),
            ("my-secret", "with my-secret", "with ***"),
            ("qzx7", "qzx7 qzx77 'qzx7'", "*** ***7 '***'"),
            ("zebra", r"-pzebra b'\x00zebra'", r"-p*** b'\x00***'"),
            ("482193", r"a%20482193 \x00482193", r"a%20*** \x00***"),
            ("qzxj", "\x1b[1;31mqzxj a%20qzxj", "\x1b[1;31m*** a%20***"),
            ("qzxj", r"a\nqzxj", r"a\n***"),
            ("48151623", "48151623 148151623", "*** 148151623"),
            (
                "48151623",
                "mysql -p48151623 a%3D48151623",
                "mysql -p*** a%3D***",
            ),
        ] {
            assert_eq!(masked(secret, text), expected);
        }
    }

    #[test]
    fn a_secret_is_masked_in_base64_at_every_offset() {
        for user in ["a", "ab", "abc"] {
            let header = STANDARD.encode(format!("{user}:hunter2"));
            let remainder = masked("hunter2", &header).replace(['*', '='], "");
            assert!(remainder.len() <= user.len() + 4, "{remainder}");
        }
    }

    #[test]
    fn a_variable_of_any_name_is_a_secret_if_its_value_looks_like_one() {
        for (value, is_secret) in [
            ("xkqzvbnmwpr", true),
            ("Zq8-77x", true),
            ("serializable", false),
            ("no-fsync", false),
            ("v1.25", false),
            ("5432", false),
        ] {
            let mut registry = SecretRegistry::default();
            registry.define_variable("SETTING", value);
            assert_eq!(
                !registry.find_occurrences(value).is_empty(),
                is_secret,
                "{value}"
            );
        }
    }

    #[test]
    fn a_secret_is_masked_wherever_it_was_cut() {
        let secret = "s3crét-value";
        for length in CUT_LENGTH_MIN..=secret.chars().count() {
            let cut = tribunal_targets::target::quote_start(&format!("bad {secret}!"), 4 + length);
            assert_eq!(masked(secret, &cut), "bad ***…");
        }
    }
}
