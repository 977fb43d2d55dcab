//! The command of one node, written as in a README or as a list of words.

use schemars::JsonSchema;
use serde::Deserialize;

/// The characters that ask for more than splitting and unquoting.
const SHELL_SYNTAX: &str = "|&;<>()$`*?{}[]~\n";

/// A command, as typed in a shell or as a list of words.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(
    untagged,
    expecting = "expected a command, as a string or a list of strings"
)]
pub(crate) enum CommandLine {
    /// The command as it is typed in a shell.
    Text(String),
    /// The program and its arguments.
    Words(Vec<String>),
}

impl CommandLine {
    /// The program and its arguments, after `fill` has replaced the variables.
    pub(super) fn to_words<E>(
        &self,
        fill: impl Fn(&str) -> Result<String, E>,
    ) -> Result<Vec<String>, E> {
        match self {
            Self::Text(text) => Ok(split_for_launch(&fill(text)?)),
            Self::Words(words) => words.iter().map(|word| fill(word)).collect(),
        }
    }

    pub(super) fn texts(&self) -> &[String] {
        match self {
            Self::Text(text) => std::slice::from_ref(text),
            Self::Words(words) => words,
        }
    }
}

/// Starts a shell only if the command needs one, since a shell hides how its child has ended.
fn split_for_launch(text: &str) -> Vec<String> {
    // A README puts its nodes in the background, but here the node ends with its first process.
    let text = text.trim().trim_end_matches('&');
    let is_plain = !text
        .replace("\\\n", "")
        .contains(|letter| SHELL_SYNTAX.contains(letter));
    let begins_with_program = |words: &Vec<String>| !matches!(words.first(), Some(first) if first.contains('=') || first == "exec");
    let words = shlex::split(&text.replace("\\\n", ""));
    words
        .filter(|words| is_plain && begins_with_program(words))
        .unwrap_or_else(|| ["sh", "-c", text].map(str::to_owned).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_gets_a_shell_only_if_it_needs_one() {
        for (text, words) in [
            ("./kv --id=1 'a b' &\n", &["./kv", "--id=1", "a b"][..]),
            ("./kv \\\n  --id 1 # the first", &["./kv", "--id", "1"]),
            ("A=1 ./kv", &["sh", "-c", "A=1 ./kv"]),
            ("exec ./kv", &["sh", "-c", "exec ./kv"]),
            (
                "cd a && ./kv >log 2>&1 &",
                &["sh", "-c", "cd a && ./kv >log 2>&1 "],
            ),
            ("./kv $PORT", &["sh", "-c", "./kv $PORT"]),
            ("./kv 'open", &["sh", "-c", "./kv 'open"]),
            (" ", &[]),
        ] {
            assert_eq!(split_for_launch(text), words, "{text}");
        }
    }
}
