//! Lists the commands in groups in `tribunal --help`, since clap has only one heading for them.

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
