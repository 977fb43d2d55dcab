//! The command of one node, written as in a README or as a list of words.

use schemars::JsonSchema;
use serde::Deserialize;

use crate::target::program;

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
    /// An entry of a Procfile. The file belongs to the project, so it has none of our variables.
    #[serde(skip)]
    Entry(String),
}

impl CommandLine {
    /// The program and its arguments, after `fill` has replaced the variables.
    pub(super) fn to_words<E>(
        &self,
        fill: impl Fn(&str) -> Result<String, E>,
    ) -> Result<Vec<String>, E> {
        match self {
            Self::Text(text) => Ok(split_for_launch(&fill(text)?)),
            Self::Entry(text) => Ok(split_for_launch(text)),
            Self::Words(words) => words.iter().map(|word| fill(word)).collect(),
        }
    }

    /// Whether the command ends with `&`, so that a shell would go on with the next at once.
    pub(super) fn is_in_background(&self) -> bool {
        matches!(self, Self::Text(text) if strip_comment(text).ends_with('&'))
    }

    pub(super) fn texts(&self) -> &[String] {
        match self {
            Self::Text(text) | Self::Entry(text) => std::slice::from_ref(text),
            Self::Words(words) => words,
        }
    }
}

/// Removes the longest ending that begins with an unquoted word, and for which `is_unwanted` holds.
fn strip_ending(text: &str, is_unwanted: fn(&str) -> bool) -> &str {
    let mut splits = text
        .match_indices([' ', '\t'])
        .map(|space| text.split_at(space.0));
    let found = splits
        .find(|(start, ending)| is_unwanted(ending.trim_start()) && shlex::split(start).is_some());
    found.map_or(text, |split| split.0).trim()
}

fn strip_comment(text: &str) -> &str {
    strip_ending(text.trim(), |ending| {
        ending.starts_with('#') && !ending.contains('\n')
    })
}

/// Whether the text only redirects a command's output, as `>log 2>&1` and `| tee log` do.
fn is_output_redirection(text: &str) -> bool {
    let words =
        shlex::split(text).filter(|_| !text.starts_with(['"', '\'', '\\']) && !text.contains('\n'));
    let is_file = |word: &str| !word.contains(['|', '&', ';', '<']);
    let mut words = words.iter().flatten().map(String::as_str);
    let mut is_redirection = false;
    while let Some(word) = words.next() {
        let operand = word
            .strip_prefix(['1', '2', '&'])
            .unwrap_or(word)
            .strip_prefix('>');
        is_redirection = match operand.map(|operand| operand.trim_start_matches(['>', '&'])) {
            Some("") => words.next().is_some_and(is_file),
            Some(file) => is_file(file),
            None => matches!(word, "|" | "|&") && words.next() == Some("tee") && words.all(is_file),
        };
        if !is_redirection {
            break;
        }
    }
    is_redirection
}

/// Starts a shell only if the command needs one, since a shell hides how its child has ended.
fn split_for_launch(text: &str) -> Vec<String> {
    // The node ends with its first process, and the run needs its log.
    let text = strip_ending(
        strip_comment(text).trim_end_matches('&'),
        is_output_redirection,
    );
    // READMEs are written for Bash, which has `source`, for example.
    let shell = || program::find("bash").map_or("sh", |_| "bash");
    let is_plain = !text
        .replace("\\\n", "")
        .contains(|letter| SHELL_SYNTAX.contains(letter));
    let begins_with_program = |words: &Vec<String>| !matches!(words.first(), Some(first) if first.contains('=') || first == "exec");
    let words = shlex::split(&text.replace("\\\n", ""));
    words
        .filter(|words| is_plain && begins_with_program(words))
        .unwrap_or_else(|| [shell(), "-c", text].map(str::to_owned).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_gets_a_shell_only_if_it_needs_one() {
        for (text, words) in [
            ("./kv --id=1 'a b' &\n", &["./kv", "--id=1", "a b"][..]),
            ("./kv \\\n  --id 1 # the first", &["./kv", "--id", "1"]),
            ("./kv 1 &> n1.log & # it's the first", &["./kv", "1"]),
            ("./kv 2 >>'n 2.log' 2>&1&", &["./kv", "2"]),
            ("./kv 2>&1 | tee -a log", &["./kv"]),
            ("./kv 'a #b' # c", &["./kv", "a #b"]),
            ("./kv 'a >b'", &["bash", "-c", "./kv 'a >b'"]),
            ("./kv '>b'", &["bash", "-c", "./kv '>b'"]),
            ("A=1 ./kv", &["bash", "-c", "A=1 ./kv"]),
            ("exec ./kv", &["bash", "-c", "exec ./kv"]),
            (
                "echo 1 >id && ./kv >log 2>&1 &",
                &["bash", "-c", "echo 1 >id && ./kv"],
            ),
            ("./kv $PORT", &["bash", "-c", "./kv $PORT"]),
            ("./kv 'open", &["bash", "-c", "./kv 'open"]),
            (" ", &[]),
        ] {
            assert_eq!(split_for_launch(text), words, "{text}");
        }
    }
}
