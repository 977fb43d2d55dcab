//! Reads environment files, and substitutes the variables of a Compose file.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The maximum depth of braces in an expression. It bounds the recursion.
const DEPTH_MAX: i32 = 64;

/// The name and the value of a variable.
type Assignment = (String, String);

/// The files of a project, with the variables that apply to them.
#[derive(Clone, Debug)]
pub(super) struct ProjectFiles {
    /// Relative paths in all of the files start here.
    pub(super) directory: PathBuf,
    /// Later files override earlier ones.
    pub(super) files: Vec<PathBuf>,
    pub(super) variables: ComposeVariables,
}

#[derive(Clone, Debug, Default)]
pub(super) struct ComposeVariables(pub(super) BTreeMap<String, String>);

impl ComposeVariables {
    pub(super) fn from_process() -> Self {
        let variables = std::env::vars_os().filter_map(|(name, value)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        });
        Self(variables.collect())
    }

    /// Adds the variables of a project's `.env` file, or of the files in `COMPOSE_ENV_FILES`.
    pub(super) fn add_project_defaults(&mut self, directory: &Path) -> Result<(), String> {
        let is_disabled = matches!(self.get("COMPOSE_DISABLE_ENV_FILE"), Some("1" | "true"));
        let default = Some(directory.join(".env")).filter(|it| it.is_file() && !is_disabled);
        let files: Vec<PathBuf> = match std::env::var("COMPOSE_ENV_FILES") {
            Ok(list) if !list.is_empty() => list.split(',').map(|it| directory.join(it)).collect(),
            _ => default.into_iter().collect(),
        };
        self.add_defaults(&files)
    }

    /// Adds the variables of environment files, unless they are set already.
    pub(super) fn add_defaults(&mut self, files: &[PathBuf]) -> Result<(), String> {
        let mut values = BTreeMap::new();
        for file in files {
            self.read_env_file(file, &mut values)?;
        }
        values.append(&mut self.0);
        self.0 = values;
        Ok(())
    }

    /// Adds the assignments of an environment file to `values`. A variable in a value is looked up
    /// in `self` first, and then in `values`.
    pub(super) fn read_env_file(
        &self,
        file: &Path,
        values: &mut BTreeMap<String, String>,
    ) -> Result<(), String> {
        let text = read_text(file)?;
        let mut scope = Self(values.clone());
        scope.0.extend(self.0.clone());
        let mut rest = text.trim_start();
        while !rest.is_empty() {
            let (assignment, after) = scope.parse_statement(rest).map_err(|reason| {
                let line = text[..text.len() - rest.len()].matches('\n').count() + 1;
                format!("{}:{line}: {reason}", file.display())
            })?;
            if let Some((name, value)) = assignment {
                if self.get(&name).is_none() {
                    scope.0.insert(name.clone(), value.clone());
                }
                values.insert(name, value);
            }
            rest = after.trim_start();
        }
        Ok(())
    }

    /// Parses a comment, `NAME`, or `NAME=VALUE`. Also returns the text after it.
    fn parse_statement<'a>(&self, text: &'a str) -> Result<(Option<Assignment>, &'a str), String> {
        let split_line = |text: &'a str| text.split_once('\n').unwrap_or((text, ""));
        if text.starts_with('#') {
            return Ok((None, split_line(text).1));
        }
        let exported = text.strip_prefix("export");
        let text = (exported.filter(|it| it.starts_with([' ', '\t']))).unwrap_or(text);
        let (name, rest) = text.split_at(text.find(['=', ':', '\n']).unwrap_or(text.len()));
        let name = name.trim().to_owned();
        if !name
            .chars()
            .all(|c| c.is_alphanumeric() || "_.-[]".contains(c))
        {
            return Err("expected NAME=VALUE".into());
        }
        let Some(rest) = rest.strip_prefix(['=', ':']) else {
            let value = self.get(&name).map(str::to_owned);
            return Ok((value.map(|value| (name, value)), rest));
        };
        let rest = rest.trim_start_matches([' ', '\t', '\r']);
        let (value, rest) = match rest.chars().next() {
            Some('\'') => split_quoted(&rest[1..], '\'')?,
            Some('"') => {
                let (value, rest) = split_quoted(&rest[1..], '"')?;
                (self.substitute(&expand_escapes(&value)?)?, rest)
            }
            _ => {
                let (line, rest) = split_line(rest);
                let value = line.split_once(" #").map_or(line, |(value, _)| value);
                (self.substitute(value.trim_end())?, rest)
            }
        };
        Ok((Some((name, value)), rest))
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// Substitutes `$NAME`, `${NAME}`, `${NAME:-default}`, `${NAME:+other}` and `${NAME:?error}`.
    /// The colon is optional: with it, an empty variable counts as unset, and without it, as set.
    /// `$$` stands for a literal dollar sign.
    pub(super) fn substitute(&self, text: &str) -> Result<String, String> {
        let (mut filled, mut rest) = (String::new(), text);
        while let Some((before, after)) = rest.split_once('$') {
            filled += before;
            if let Some(after) = after.strip_prefix('$') {
                filled.push('$');
                rest = after;
            } else if let Some(after) = after.strip_prefix('{') {
                let end = find_closing_brace(after)
                    .ok_or("`${` is not closed, or is nested too deeply")?;
                filled += &self.expand_expression(&after[..end])?;
                rest = &after[end + 1..];
            } else {
                let ends_name = |c: char| !c.is_ascii_alphanumeric() && c != '_';
                let (name, after) = after.split_at(after.find(ends_name).unwrap_or(after.len()));
                match is_variable_name(name) {
                    true => filled += self.get(name).unwrap_or_default(),
                    false => filled.extend(["$", name]),
                }
                rest = after;
            }
        }
        Ok(filled + rest)
    }

    fn expand_expression(&self, expression: &str) -> Result<String, String> {
        let end = expression
            .find([':', '-', '?', '+'])
            .unwrap_or(expression.len());
        let (name, rest) = expression.split_at(end);
        let (rest, rejects_empty) = match rest.strip_prefix(':') {
            Some(rest) => (rest, true),
            None => (rest, false),
        };
        let has_operator = rest.starts_with(['-', '?', '+']);
        if !is_variable_name(name) || !(has_operator || name == expression) {
            return Err("invalid expression in `${…}`; write `$$` for a dollar sign".into());
        }
        let value = self
            .get(name)
            .filter(|value| !rejects_empty || !value.is_empty());
        let operand = rest.get(1..).unwrap_or_default();
        // Operands are substituted recursively, since they may contain variables themselves.
        match (rest.chars().next(), value) {
            (Some('+'), Some(_)) | (Some('-'), None) => self.substitute(operand),
            (Some('+'), None) => Ok(String::new()),
            (Some('?'), None) => Err(format!("`{name}` is not set: {operand}")),
            (_, value) => Ok(value.unwrap_or_default().to_owned()),
        }
    }
}

/// The offset of the brace that closes an expression, which may contain nested ones.
fn find_closing_brace(text: &str) -> Option<usize> {
    let mut depth = 1;
    text.char_indices().find_map(|(at, c)| {
        depth += i32::from(c == '{') - i32::from(c == '}');
        (depth == 0 || depth > DEPTH_MAX).then_some((depth == 0).then_some(at))
    })?
}

fn is_variable_name(name: &str) -> bool {
    name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
        && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
}

/// Reads a text file, without its byte order mark.
pub(super) fn read_text(file: &Path) -> Result<String, String> {
    let text = std::fs::read_to_string(file).map_err(|e| format!("{}: {e}", file.display()))?;
    Ok(text.trim_start_matches('\u{feff}').to_owned())
}

/// Splits a text at the closing quote. Only escaped quotes are unescaped.
fn split_quoted(text: &str, quote: char) -> Result<(String, &str), String> {
    let (mut value, mut characters) = (String::new(), text.chars());
    while let Some(character) = characters.next() {
        match character {
            '\\' => match characters.next() {
                Some(escaped) if escaped == quote => value.push(quote),
                escaped => value.extend(['\\'].into_iter().chain(escaped)),
            },
            _ if character == quote => return Ok((value, characters.as_str())),
            _ => value.push(character),
        }
    }
    Err("a quote is not closed".into())
}

/// Expands the escapes of a value in double quotes. `\$` becomes `$$`, since variables are
/// substituted afterwards.
fn expand_escapes(text: &str) -> Result<String, String> {
    let (mut value, mut characters) = (String::new(), text.chars());
    while let Some(character) = characters.next() {
        if character != '\\' {
            value.push(character);
            continue;
        }
        match characters.next() {
            Some('$') => value += "$$",
            Some('n') => value.push('\n'),
            Some('r') => value.push('\r'),
            Some('t') => value.push('\t'),
            Some('a') => value.push('\x07'),
            Some('b') => value.push('\x08'),
            Some('f') => value.push('\x0c'),
            Some('v') => value.push('\x0b'),
            Some('\\') => value.push('\\'),
            Some('0') => return Err("octal escapes are not supported".into()),
            other => value.extend(['\\'].into_iter().chain(other)),
        }
    }
    Ok(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_are_filled_in_as_compose_does() {
        let file = "# a comment\nexport TAG=7.2 # the newest\nEMPTY=\nNAME='a b'\n";
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(".env");
        std::fs::write(&path, file).unwrap();
        let mut variables = ComposeVariables::default();
        variables.add_defaults(&[path]).unwrap();
        for (text, filled) in [
            ("redis:$TAG-alpine", "redis:7.2-alpine"),
            ("${TAG}${NONE}", "7.2"),
            ("${EMPTY:-x}${EMPTY-y}", "x"),
            ("${NONE:-${NAME}}!", "a b!"),
            ("${TAG:+with}${NONE:+without}", "with"),
            ("cost: 5$$ $", "cost: 5$ $"),
        ] {
            assert_eq!(variables.substitute(text).as_deref(), Ok(filled), "{text}");
        }
        let missing = variables.substitute("${SECRET:?set it}").unwrap_err();
        assert_eq!(missing, "`SECRET` is not set: set it");
        let nested = "${A:-".repeat(10_000) + &"}".repeat(10_000);
        for invalid in ["${TAG", "${}", "${TAG:0:1}", "${TAG/a/b}", &nested] {
            assert!(variables.substitute(invalid).is_err());
        }
    }
}
