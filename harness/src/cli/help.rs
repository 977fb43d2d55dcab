//! Arranges the long lists of `--help` under headings: the commands, and the options of a command.

use std::fmt::Write as _;

use clap::Command;

/// The main path comes first. Commands that are not listed here appear under "Other".
const GROUPS: [(&str, &[&str]); 5] = [
    ("Test your system", &["init", "search", "run"]),
    (
        "Investigate a failure",
        &["replay", "shrink", "explain", "triage", "serve"],
    ),
    (
        "Work with results",
        &["check", "report", "compare", "export"],
    ),
    (
        "Write suites and adapters",
        &["list", "adapter", "schema", "config"],
    ),
    (
        "Run specialized tests",
        &["isolation", "maelstrom", "prove", "node"],
    ),
];

/// The headings of one command. Its common options are not listed here, and come first.
struct OptionGroups {
    /// The names of the command and of its subcommand, if any.
    command: &'static [&'static str],
    /// Each heading, with the long names of its options.
    headings: &'static [(&'static str, &'static [&'static str])],
}

const OPTION_GROUPS: [OptionGroups; 5] = [
    OptionGroups {
        command: &["run"],
        headings: &[
            (
                "System and load",
                &[
                    "nodes",
                    "clients",
                    "rate",
                    "binary",
                    "skip-missing",
                    "without-bug",
                    "deterministic",
                ],
            ),
            (
                "Repetition",
                &[
                    "repeat",
                    "for",
                    "until-fail",
                    "claim",
                    "jobs",
                    "retries",
                    "shard",
                ],
            ),
            (
                "Failures",
                &[
                    "fail-fast",
                    "seed-corpus",
                    "known-issues",
                    "require-assertions",
                ],
            ),
            ("Output", &["format", "junit", "summary"]),
        ],
    },
    OptionGroups {
        command: &["search"],
        headings: &[
            ("Long searches", &["corpus", "shard", "deterministic"]),
            (
                "Failures",
                &["keep-going", "no-shrink", "seed-corpus", "known-issues"],
            ),
            ("Output", &["format", "junit", "summary"]),
        ],
    },
    OptionGroups {
        command: &["check"],
        headings: &[
            (
                "Input",
                &[
                    "format",
                    "object",
                    "messages",
                    "ignore-unknown",
                    "follow",
                    "fail-fast",
                ],
            ),
            (
                "Your own model and rules",
                &["custom-model", "custom-rules", "key", "trust"],
            ),
            ("Limits", &["time", "memory"]),
        ],
    },
    OptionGroups {
        command: &["prove"],
        headings: &[
            ("System", &["binary", "skip-missing", "deterministic"]),
            (
                "Pass criteria",
                &["within", "at-least", "until-found", "bugs-only"],
            ),
            ("Output", &["json", "html", "markdown"]),
        ],
    },
    OptionGroups {
        command: &["maelstrom", "test"],
        headings: &[
            (
                "Network and faults",
                &[
                    "latency",
                    "latency-dist",
                    "topology",
                    "fifo",
                    "nemesis",
                    "nemesis-interval",
                ],
            ),
            (
                "Transactions",
                &[
                    "consistency-models",
                    "key-count",
                    "max-txn-length",
                    "max-writes-per-key",
                ],
            ),
            (
                "Pass criteria",
                &["availability", "settle", "strict-protocol"],
            ),
            (
                "Output",
                &["quiet", "out", "log-stderr", "log-net-send", "log-net-recv"],
            ),
        ],
    },
];

/// Sorts the options of the subcommands under the help headings that `OPTION_GROUPS` gives them.
pub(super) fn group_options(mut root: Command) -> Command {
    for groups in &OPTION_GROUPS {
        let command = groups
            .command
            .iter()
            .try_fold(&mut root, |parent, name| parent.find_subcommand_mut(name));
        if let Some(command) = command {
            *command = groups.apply(std::mem::take(command));
        }
    }
    root
}

impl OptionGroups {
    /// Gives each listed option of `command` its help heading. The headings appear in the order of
    /// `self.headings`, because `mut_arg` moves each option to the end.
    fn apply(&self, mut command: Command) -> Command {
        for (heading, names) in self.headings {
            for name in *names {
                let option = command
                    .get_arguments()
                    .find(|option| option.get_long() == Some(name));
                if let Some(id) = option.map(|option| option.get_id().clone()) {
                    command = command.mut_arg(id, |option| option.help_heading(heading));
                }
            }
        }
        command
    }
}

/// Clap has only one heading for commands, so this writes their list itself.
pub(super) fn group_commands(root: Command) -> Command {
    let visible = || {
        root.get_subcommands()
            .filter(|command| !command.is_hide_set())
    };
    let width = visible()
        .map(|command| command.get_name().len())
        .max()
        .unwrap_or(0);
    let is_grouped = |name: &str| GROUPS.iter().any(|(_, names)| names.contains(&name));
    let others: Vec<&str> = visible()
        .map(Command::get_name)
        .filter(|name| !is_grouped(name))
        .collect();
    let style = root.get_styles().get_header();
    // Scripts find the commands in one indented block below "Commands:".
    let mut template = format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{style}Commands:{style:#}\n"
    );
    for (heading, names) in GROUPS.into_iter().chain([("Other", &others[..])]) {
        // clap styles and wraps each list. Padded names align the lists with each other.
        let rows = names.iter().filter_map(|name| {
            let about = root.find_subcommand(name)?.get_about()?;
            Some(Command::new(format!("{name:width$}")).about(about.clone()))
        });
        let list = Command::new("group")
            .disable_help_subcommand(true)
            .subcommands(rows)
            .help_template("{subcommands}")
            .render_help();
        let _infallible = write!(template, " {style}{heading}{style:#}\n{}", list.ansi());
    }
    let _infallible = write!(
        template,
        "\n{style}Options:{style:#}\n{{options}}{{after-help}}"
    );
    root.help_template(template)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    /// Checks a command and its subcommands. Returns how many of their options are under a heading.
    fn check_headings(command: &Command) -> usize {
        let mut sizes = BTreeMap::<_, usize>::new();
        for option in command
            .get_arguments()
            .filter(|option| !option.is_hide_set() && !option.is_positional())
        {
            *sizes.entry(option.get_help_heading()).or_default() += 1;
        }
        assert!(
            sizes.values().all(|size| *size <= 12),
            "`{command}` needs more headings: {sizes:?}"
        );
        sizes.remove(&None);
        sizes.values().sum::<usize>() + command.get_subcommands().map(check_headings).sum::<usize>()
    }

    #[test]
    fn no_list_of_options_is_long_and_every_listed_option_exists() {
        let headings = OPTION_GROUPS.iter().flat_map(|groups| groups.headings);
        let listed: usize = headings.map(|(_, names)| names.len()).sum();
        assert_eq!(check_headings(&crate::cli::definition()), listed);
    }
}
