//! The languages in which `tribunal init` can write an adapter.

use clap::ValueEnum;

/// The text in the header comment of each sample adapter that describes what it does.
const SAMPLE_DESCRIPTION: &str = "talks to the server of docs/tutorial";
/// The text that replaces `SAMPLE_DESCRIPTION` in a generated adapter. `~ ` stands for the
/// language's comment prefix.
const PROJECT_DESCRIPTION: &str = "sends GET, PUT and POST /KEY to the server under test.\n\
    ~ Replace these with the requests of your own server";

/// The language of an adapter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Language {
    /// Python 3, with its standard library only.
    Python,
    /// Go, which Tribunal builds before a run.
    Go,
    /// JavaScript, for Node.
    Node,
    /// Java, started from its source file.
    Java,
    /// Bash and curl.
    Shell,
}

impl Language {
    /// The file name of the adapter for HTTP.
    pub(crate) const fn file(self) -> &'static str {
        match self {
            Self::Python => "client.py",
            Self::Go => "client.go",
            Self::Node => "client.js",
            Self::Java => "Client.java",
            Self::Shell => "client.sh",
        }
    }

    /// The command that runs the adapter's file.
    pub(crate) const fn starter(self) -> &'static [&'static str] {
        match self {
            Self::Python => &["python3"],
            Self::Go => &["go", "run"],
            Self::Node => &["node"],
            Self::Java => &["java"],
            Self::Shell => &["bash"],
        }
    }

    /// The name and the text of the file that adapters and models import.
    pub(crate) const fn helper(self) -> Option<(&'static str, &'static str)> {
        Some(match self {
            Self::Python => (
                "tribunal.py",
                include_str!("../../templates/models/tribunal.py"),
            ),
            Self::Go => (
                "tribunal.go",
                include_str!("../../templates/models/tribunal.go"),
            ),
            Self::Node => (
                "tribunal.mjs",
                include_str!("../../templates/models/tribunal.mjs"),
            ),
            Self::Java | Self::Shell => return None,
        })
    }

    const fn sample_adapter(self) -> &'static str {
        match self {
            Self::Python => include_str!("../../templates/adapters/client.py"),
            Self::Go => include_str!("../../templates/adapters/client.go"),
            Self::Node => include_str!("../../templates/adapters/client.js"),
            Self::Java => include_str!("../../templates/adapters/Client.java"),
            Self::Shell => include_str!("../../templates/adapters/client.sh"),
        }
    }

    /// The prefix of a comment line. In Python, the description is a docstring.
    const fn comment_prefix(self) -> &'static str {
        match self {
            Self::Python => "",
            Self::Shell => "# ",
            Self::Go | Self::Node | Self::Java => "// ",
        }
    }

    pub(super) fn adapter_source(self) -> String {
        let head = PROJECT_DESCRIPTION.replace("~ ", self.comment_prefix());
        self.sample_adapter().replacen(SAMPLE_DESCRIPTION, &head, 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_adapter_is_its_sample_with_another_head() {
        for language in Language::value_variants() {
            let (sample, adapter) = (language.sample_adapter(), language.adapter_source());
            assert_eq!(
                sample.matches(SAMPLE_DESCRIPTION).count(),
                1,
                "{language:?}"
            );
            let differing = adapter
                .lines()
                .filter(|line| !sample.lines().any(|l| l == *line));
            let heads: Vec<&str> = differing.collect();
            assert_eq!(heads.len(), 2, "{heads:?}");
            assert!(heads[1].starts_with(language.comment_prefix()), "{heads:?}");
        }
    }
}
