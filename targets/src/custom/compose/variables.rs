//! Fills in the variables of a Compose file, from the environment and the project's file `.env`.

use std::collections::BTreeMap;
use std::path::Path;

/// The values of variables.
#[derive(Clone, Debug, Default)]
pub(super) struct ComposeVariables(BTreeMap<String, String>);

impl ComposeVariables {
    /// Those of the environment, and of the file `.env`, which counts less.
    pub(super) fn of_project(folder: &Path) -> Self {
        let file = std::fs::read_to_string(folder.join(".env")).unwrap_or_default();
        let mut all: BTreeMap<String, String> = entries(&file).collect();
        let env = std::env::vars_os();
        all.extend(env.filter_map(|(name, value)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        }));
        Self(all)
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// Fills in `$NAME`, `${NAME}`, `${NAME:-usual}`, `${NAME:+other}` and `${NAME:?error}`, each also
    /// without the colon, by which an empty value counts as none. `$$` is a dollar sign.
    pub(super) fn fill(&self, text: &str) -> Result<String, String> {
        let (mut filled, mut rest) = (String::new(), text);
        while let Some((before, after)) = rest.split_once('$') {
            filled += before;
            if let Some(after) = after.strip_prefix('$') {
                filled.push('$');
                rest = after;
            } else if let Some(after) = after.strip_prefix('{') {
                let end = end_of(after).ok_or_else(|| format!("`${{{after}` is not closed"))?;
                filled += &self.value(&after[..end])?;
                rest = &after[end + 1..];
            } else {
                let is_other = |c: char| !c.is_ascii_alphanumeric() && c != '_';
                let (name, after) = after.split_at(after.find(is_other).unwrap_or(after.len()));
                match name {
                    "" => filled.push('$'),
                    name => filled += self.get(name).unwrap_or_default(),
                }
                rest = after;
            }
        }
        Ok(filled + rest)
    }

    fn value(&self, expression: &str) -> Result<String, String> {
        let end = expression
            .find([':', '-', '?', '+'])
            .unwrap_or(expression.len());
        let (name, rest) = expression.split_at(end);
        let (rest, is_strict) = match rest.strip_prefix(':') {
            Some(rest) => (rest, true),
            None => (rest, false),
        };
        let value = self
            .get(name)
            .filter(|value| !is_strict || !value.is_empty());
        let other = rest.get(1..).unwrap_or_default();
        match (rest.chars().next(), value) {
            (Some('+'), Some(_)) | (Some('-'), None) => self.fill(other),
            (Some('+'), None) => Ok(String::new()),
            (Some('?'), None) => Err(format!("`{name}` is not set: {other}")),
            (_, value) => Ok(value.unwrap_or_default().to_owned()),
        }
    }
}

/// The place of the brace that closes an expression, which may contain others.
fn end_of(text: &str) -> Option<usize> {
    let mut open = 1;
    text.char_indices().find_map(|(at, c)| {
        open += i32::from(c == '{') - i32::from(c == '}');
        (open == 0).then_some(at)
    })
}

/// The lines `NAME=VALUE` of a file with an environment.
pub(super) fn entries(text: &str) -> impl Iterator<Item = (String, String)> {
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
        let variables = ComposeVariables(entries(file).collect());
        for (text, filled) in [
            ("redis:$TAG-alpine", "redis:7.2-alpine"),
            ("${TAG}${NONE}", "7.2"),
            ("${EMPTY:-x}${EMPTY-y}", "x"),
            ("${NONE:-${NAME}}!", "a b!"),
            ("${TAG:+with}${NONE:+without}", "with"),
            ("cost: 5$$ $", "cost: 5$ $"),
        ] {
            assert_eq!(variables.fill(text).as_deref(), Ok(filled), "{text}");
        }
        let missing = variables.fill("${SECRET:?set it}").unwrap_err();
        assert_eq!(missing, "`SECRET` is not set: set it");
        assert!(variables.fill("${TAG").is_err());
    }
}
