//! `tribunal completions` and `tribunal man`.

use std::path::PathBuf;

use anyhow::Context as _;
use clap::builder::PossibleValuesParser;
use clap::{Args, CommandFactory as _};
use clap_complete::Shell;

use super::{Cli, CliError, CliResult, exit};
use crate::program::terminal;
use crate::suite;

#[derive(Debug, Args)]
#[command(after_help = "\
Save the script where your shell looks for it:
  bash   tribunal completions bash > ~/.local/share/bash-completion/completions/tribunal
  zsh    tribunal completions zsh > \"${fpath[1]}/_tribunal\"
  fish   tribunal completions fish > ~/.config/fish/completions/tribunal.fish")]
pub(super) struct CompletionsArgs {
    /// Shell to generate the script for
    #[arg(value_enum)]
    shell: Shell,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tribunal man ~/.local/share/man/man1      then: man tribunal, man tribunal-run
  tribunal man | man -l -                   read the main page now")]
pub(super) struct ManArgs {
    /// Directory for the pages of all commands, created if missing [default: print the main page]
    pub(super) dir: Option<PathBuf>,
}

pub(super) fn print_completions(args: &CompletionsArgs) -> CliResult {
    let topics = super::explain::known_names();
    let suites: Vec<&str> = suite::built_in().iter().map(|suite| suite.name).collect();
    let mut command = command_with_value_hints(&topics, &suites);
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut command, "tribunal", &mut script);
    let script = String::from_utf8_lossy(&script);
    let script = match args.shell {
        Shell::Zsh => add_zsh_file_completion(&script, &suites),
        Shell::Fish => format!("{script}{}", fish_completions(&topics, &suites)),
        _ => script.into_owned(),
    };
    terminal::print_results(format_args!("{script}"));
    Ok(exit::PASS)
}

/// Builds the command line with the topics of `explain` and the suites as possible values.
fn command_with_value_hints(topics: &[&'static str], suites: &[&'static str]) -> clap::Command {
    let [topics, suites] = [topics, suites].map(PossibleValuesParser::new);
    Cli::command()
        .mut_subcommand("explain", |explain| {
            explain.mut_arg("anomaly", |anomaly| anomaly.value_parser(topics))
        })
        .mut_subcommand("run", |run| {
            run.mut_arg("suite", |suite| suite.value_parser(suites))
        })
}

/// Makes Zsh complete file names, too: it otherwise offers only the built-in suites.
fn add_zsh_file_completion(script: &str, suites: &[&str]) -> String {
    let names = format!("({})", suites.join(" "));
    let either = format!(r#"{{_alternative "suites\:suite\:{names}" "files\:file\:_files"}}"#);
    script.replace(&names, &either)
}

/// Returns Fish completions for suites and the topics of `explain`, which clap's generator omits.
fn fish_completions(topics: &[&str], suites: &[&str]) -> String {
    let after = |command: &str, more: &str, names: &[&str]| {
        let names = names.join(" ");
        format!(
            "complete -c tribunal -n \"__fish_tribunal_using_subcommand {command}\" {more}-a \"{names}\"\n"
        )
    };
    after("run", "", suites) + &after("explain", "-f ", topics)
}

pub(super) fn write_man_pages(args: &ManArgs) -> CliResult {
    let Some(dir) = &args.dir else {
        let mut page = Vec::new();
        let rendered = clap_mangen::Man::new(Cli::command()).render(&mut page);
        rendered.context("cannot render the manual page")?;
        terminal::print_results(format_args!("{}", String::from_utf8_lossy(&page)));
        return Ok(exit::PASS);
    };
    let written = std::fs::create_dir_all(dir)
        .and_then(|()| clap_mangen::generate_to(Cli::command(), dir))
        .with_context(|| {
            format!(
                "cannot write pages to {}; choose another directory",
                dir.display()
            )
        });
    written.map_err(CliError::usage)?;
    say!("written to {}: try `man tribunal`", dir.display());
    Ok(exit::PASS)
}
