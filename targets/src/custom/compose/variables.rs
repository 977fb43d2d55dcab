//! Substitutes the variables of a Compose file, from the environment and the project's `.env` file.

use std::collections::BTreeMap;
use std::path::Path;

#[derive(Clone, Debug, Default)]
pub(super) struct ComposeVariables(BTreeMap<String, String>);

impl ComposeVariables {
    /// Loads the variables from the file `.env` in `folder` and from the process environment. The
    /// process environment takes precedence.
    pub(super) fn load(folder: &Path) -> Self {
        let file = std::fs::read_to_string(folder.join(".env")).unwrap_or_default();
        let mut values: BTreeMap<String, String> = parse_env_file(&file).collect();
        let env = std::env::vars_os();
        values.extend(env.filter_map(|(name, value)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        }));
        Self(values)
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
                    .ok_or_else(|| format!("`${{{after}` is not closed"))?;
                filled += &self.expand_expression(&after[..end])?;
                rest = &after[end + 1..];
            } else {
                let ends_name = |c: char| !c.is_ascii_alphanumeric() && c != '_';
                let (name, after) = after.split_at(after.find(ends_name).unwrap_or(after.len()));
                match name {
                    "" => filled.push('$'),
                    name => filled += self.get(name).unwrap_or_default(),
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
        (depth == 0).then_some(at)
    })
}

/// Parses the `NAME=VALUE` lines of an environment file.
pub(super) fn parse_env_file(text: &str) -> impl Iterator<Item = (String, String)> {
    let lines = text
        .lines()
        .map(str::trim)
        .filter(|line| !line.starts_with('#'));
    lines.filter_map(|line| {
        let line = line.strip_prefix("export ").unwrap_or(line);
        let (name, value) = line.split_once('=')?;
        let value = value.trim();
        let quoted = ['"', '\'']
            .into_iter()
            .find_map(|quote| value.strip_prefix(quote)?.strip_suffix(quote));
        let plain = || value.split(" #").next().unwrap_or(value).trim_end();
        Some((
            name.trim().to_owned(),
            quoted.unwrap_or_else(plain).to_owned(),
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_are_filled_in_as_compose_does() {
        let file = "# a comment\nexport TAG=7.2 # the newest\nEMPTY=\nNAME='a b'\n";
        let variables = ComposeVariables(parse_env_file(file).collect());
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
        assert!(variables.substitute("${TAG").is_err());
    }
}
