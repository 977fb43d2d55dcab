//! Renders the definition of the command line as Markdown.

use clap::{Arg, Command};

use super::markdown::{code_list, escape, sentence, table};

pub(super) fn render() -> String {
    let mut root = tribunal::cli::definition();
    root.build();
    render_command(&mut root)
}

fn render_command(command: &mut Command) -> String {
    let usage = command.render_usage().to_string();
    let path = command.get_bin_name().unwrap_or(command.get_name());
    let mut text = format!("## {}\n\n", path.trim_start_matches("tribunal "));
    let about = command
        .get_long_about()
        .or(command.get_about())
        .expect(path);
    for paragraph in about.to_string().split("\n\n") {
        text += &format!("{}\n\n", sentence(paragraph));
    }
    text += &format!("```text\n{usage}\n```\n\n");
    let arguments = command
        .get_arguments()
        .filter(|argument| !argument.is_hide_set() && argument.get_id() != "help");
    text += &table(
        ["Option", "Value", "Default", "Description"],
        &Vec::from_iter(arguments.map(render_argument)),
    );
    if let Some(notes) = command.get_after_long_help().or(command.get_after_help()) {
        text += &format!("```text\n{}\n```\n\n", notes.to_string().trim_end());
    }
    for inner in command.get_subcommands_mut() {
        if !inner.is_hide_set() && inner.get_name() != "help" {
            text += &render_command(inner);
        }
    }
    text
}

fn render_argument(argument: &Arg) -> [String; 4] {
    let help = argument.get_long_help().or(argument.get_help());
    let help = help
        .unwrap_or_else(|| panic!("{argument} needs a doc comment"))
        .to_string();
    // A default that is not a fixed value is written at the end of the help text.
    let (help, default) = help
        .strip_suffix(']')
        .and_then(|help| help.rsplit_once(" [default: "))
        .unwrap_or((&help, ""));
    let mut default = escape(default);
    let mut description = Vec::from_iter(help.split("\n\n").map(sentence)).join(" ");
    let short = argument.get_short().map(|letter| format!("-{letter}"));
    let long = argument
        .get_long_and_visible_aliases()
        .into_iter()
        .flatten();
    let mut name = code_list(
        short
            .into_iter()
            .chain(long.map(|name| format!("--{name}"))),
    );
    let mut value = String::new();
    if argument.get_action().takes_values() {
        let placeholder =
            code_list(argument.get_value_names().unwrap_or_default()).replace("> <", " ");
        if argument.is_positional() {
            name = placeholder;
        } else {
            value = placeholder;
        }
        let mut choices = argument.get_possible_values();
        choices.retain(|choice| !choice.is_hide_set());
        if !choices.is_empty() {
            value = code_list(choices.iter().map(|choice| choice.get_name()));
        }
        for choice in choices {
            if let Some(help) = choice.get_help() {
                description +=
                    &format!(" `{}`: {}", choice.get_name(), sentence(&help.to_string()));
            }
        }
        if argument.is_required_set() {
            default = "required".into();
        } else if default.is_empty() {
            default = code_list(
                argument
                    .get_default_values()
                    .iter()
                    .map(|value| value.display()),
            );
        }
    }
    if let Some(variable) = argument.get_env() {
        description += &format!(" Environment variable: `{}`.", variable.display());
    }
    [name, value, default, description]
}
