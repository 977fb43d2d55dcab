//! The secrets that a process knows, and the references that stand for them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use serde_json::Value as Json;
use tribunal_results::template;

use super::find::{self, ArgumentScanner};
use super::{GENERATED_PREFIX, replace};
use crate::program::cache::hash;

/// A secret that mixes letters with digits or symbols is masked everywhere from this length on.
const MIXED_LENGTH_MIN: usize = 6;
/// The same for words and numbers. Shorter ones, such as `postgres`, occur in ordinary text.
const PLAIN_LENGTH_MIN: usize = 12;
/// What URLs encode: all but the unreserved characters of RFC 3986.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// Where a text stands in options.
pub(super) struct TextPosition<'a> {
    pub(super) path: &'a str,
    pub(super) key: &'a str,
    /// The flag before it in a list, if any.
    pub(super) previous: &'a str,
    /// Its literal secrets, in order.
    pub(super) secrets: Vec<Range<usize>>,
}

impl TextPosition<'_> {
    /// Names each secret after its surroundings. The name reveals nothing about the value, and
    /// changes if the suite is edited so that the place may hold a secret for something else.
    pub(super) fn named_secrets(&self, text: &str) -> Vec<(String, Range<usize>)> {
        let surroundings = replace(text, self.secrets.clone(), |_| "\0".into());
        let name = |index: usize| {
            let place = format!("{} {} {index} {surroundings}", self.path, self.previous);
            let digest = hash(place.as_bytes()).to_uppercase();
            format!("{GENERATED_PREFIX}{}", &digest[..8])
        };
        let secrets = self.secrets.iter().cloned().enumerate();
        secrets.map(|(index, range)| (name(index), range)).collect()
    }

    /// Identifies a text in a suite and in its plans, whose paths differ.
    fn identity(&self, text: &str) -> [String; 3] {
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
    /// The stored form of each text of a plan that has one.
    templates: BTreeMap<[String; 3], String>,
}

impl SecretRegistry {
    /// Knows the secrets in the arguments and the environment, which nodes inherit.
    pub(super) fn from_process() -> Self {
        let mut registry = Self::default();
        for (name, value) in std::env::vars_os() {
            let value = value.to_string_lossy();
            if !is_path(&value) {
                registry.learn(&value, &find::in_field(&name.to_string_lossy(), &value));
            }
        }
        let mut scanner = ArgumentScanner::default();
        for argument in std::env::args_os() {
            let argument = argument.to_string_lossy();
            registry.learn(&argument, &scanner.next("", &argument));
        }
        let directory = std::env::current_dir().unwrap_or_default();
        registry.public.insert(directory.display().to_string());
        registry
    }

    pub(super) fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    pub(super) fn learn(&mut self, text: &str, secrets: &[Range<usize>]) {
        for range in secrets {
            self.add(&text[range.clone()]);
        }
    }

    fn add(&mut self, secret: &str) {
        let decoded = percent_decode_str(secret).decode_utf8_lossy();
        // The range may include the rest of a connection string, a list or a quoted text.
        let first = secret.split([';', ',', '&']).next().unwrap_or_default();
        let first = first.trim_end_matches(['"', '\'', ']', '}', ' ']);
        let forms = [secret, &decoded, first, &secret.replace('\\', "")];
        // Logs are masked line by line.
        for form in forms.into_iter().chain(secret.lines()) {
            let json = Json::from(form).to_string();
            let json = &json[1..json.len() - 1];
            let encoded = utf8_percent_encode(form, RESERVED).to_string();
            self.values.extend([
                form.to_owned(),
                json.to_owned(),
                escape_non_ascii(json),
                // Python's `repr`.
                form.replace('\\', r"\\").replace('\'', r"\'"),
                form.replace('\'', r"'\''"),
                encoded.replace("%20", "+"),
                encoded,
            ]);
        }
        self.values.remove("");
    }

    pub(super) fn variable(&mut self, name: &str) -> Option<String> {
        if !self.variables.contains_key(name) {
            self.define(name, &std::env::var(name).ok()?);
        }
        self.variables.get(name).cloned()
    }

    pub(super) fn define(&mut self, name: &str, value: &str) {
        // Of a URL, only the password is secret. Another value may be one as a whole,
        // unless it is a plain word or number.
        let secrets = find::in_field(name, value);
        self.learn(value, &secrets);
        let is_generated = name.starts_with(GENERATED_PREFIX);
        if is_generated || (secrets.is_empty() && is_mixed(value) && !is_path(value)) {
            self.add(value);
        }
        self.variables.insert(name.into(), value.into());
    }

    /// Replaces the references in a text, and remembers its stored form. Returns the new variables.
    pub(super) fn expand(&mut self, text: &mut String, position: &TextPosition<'_>) -> Vec<String> {
        let (stored, generated) = self.with_references(text, position);
        *text = template::substitute(text, |name| self.variable(name.strip_prefix("env.")?));
        if stored != *text {
            let is_flag_value = find::is_secret_name(position.previous);
            let name = if is_flag_value {
                position.previous
            } else {
                position.key
            };
            self.learn(text, &find::in_field(name, text));
            self.templates.insert(position.identity(text), stored);
        }
        generated
    }

    /// Replaces a text with its stored form.
    pub(super) fn conceal(&mut self, text: &mut String, position: &TextPosition<'_>) {
        // A plan may have been built or changed after its suite was read.
        let known = self.templates.get(&position.identity(text)).cloned();
        *text = known.unwrap_or_else(|| self.with_references(text, position).0);
        // The same secret may also stand where nothing shows that it is one.
        for (name, value) in &self.variables {
            if self.values.contains(value) && self.is_distinctive(value) {
                let parts = find::literal_parts(text).into_iter();
                let found = parts.flat_map(|part| {
                    let matches = text[part.clone()].match_indices(value.as_str());
                    matches.map(move |(at, _)| part.start + at..part.start + at + value.len())
                });
                let found = found.filter(|range| !text[..range.start].ends_with('{'));
                *text = replace(text, found.collect(), |_| reference(name));
            }
        }
    }

    /// Defines a variable for each literal secret. Returns the text with references, and the names.
    fn with_references(
        &mut self,
        text: &str,
        position: &TextPosition<'_>,
    ) -> (String, Vec<String>) {
        let mut names = Vec::new();
        for (mut name, range) in position.named_secrets(text) {
            let value = &text[range];
            // Two suites may have different secrets at the same place.
            while self.variables.get(&name).is_some_and(|it| it != value) {
                name.push('X');
            }
            self.define(&name, value);
            names.push(name);
        }
        let mut references = names.iter().map(|name| reference(name));
        let next = |_: &str| references.next().unwrap_or_default();
        (replace(text, position.secrets.clone(), next), names)
    }

    /// Whether a text can be taken for this secret wherever it occurs.
    fn is_distinctive(&self, secret: &str) -> bool {
        let length_min = if is_mixed(secret) {
            MIXED_LENGTH_MIN
        } else {
            PLAIN_LENGTH_MIN
        };
        secret.len() >= length_min && !self.public.iter().any(|text| text.contains(secret))
    }

    /// Where secrets occur in a text: distinctive ones anywhere, others in the position of a secret.
    pub(super) fn occurrences(&self, text: &str) -> Vec<Range<usize>> {
        let (mut found, mut positions) = (Vec::new(), None);
        for secret in self.values.iter().filter(|it| text.contains(it.as_str())) {
            // A line with nothing else is a password file, or a program that echoes its password.
            let is_alone = secret.len() >= MIXED_LENGTH_MIN && text.trim() == secret.as_str();
            if is_alone || self.is_distinctive(secret) {
                let matches = text.match_indices(secret.as_str());
                found.extend(matches.map(|(at, _)| at..at + secret.len()));
                continue;
            }
            for position in positions.get_or_insert_with(|| find::in_text(text)).iter() {
                let rest = text[position.start..].strip_prefix(secret.as_str());
                if rest.is_some_and(|rest| !rest.starts_with(char::is_alphanumeric)) {
                    found.push(position.start..position.start + secret.len());
                }
            }
        }
        found
    }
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
fn is_mixed(text: &str) -> bool {
    text.contains(char::is_alphabetic)
        && text.contains(|c: char| !c.is_alphabetic() && !"-_ ".contains(c))
}

fn reference(name: &str) -> String {
    format!("{{{{env.{name}}}}}")
}

/// A variable that names a file is no secret, and messages need the path.
fn is_path(value: &str) -> bool {
    value.starts_with('/') && Path::new(value).exists()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn masked(secret: &str, text: &str) -> String {
        let mut registry = SecretRegistry::default();
        registry.add(secret);
        replace(text, registry.occurrences(text), |_| "***".into())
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
        assert_eq!(masked("48151623", "48151623\n"), "***\n");
        assert_eq!(
            masked("1", "n1 token=1 --password 1 --id 1"),
            "n1 token=1 --password *** --id 1"
        );
    }
}
