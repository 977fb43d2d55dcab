//! `--profile NAME`, and `tribunal config`: options of `tribunal run` from `.tribunal.yaml`.

use std::ffi::OsString;

use anyhow::Context as _;
use clap::parser::ValueSource;
use clap::{Args, CommandFactory as _, FromArgMatches as _, Parser, Subcommand};

use super::run_args::RunArgs;
use super::{CliError, CliResult, exit, quoted};
use crate::program::terminal;
use crate::suite::profiles::{FILE, ProfileOption, Profiles};

/// The key that names the suite in a profile. Unlike the other keys, it becomes a positional
/// argument on the command line.
const SUITE: &str = "suite";

/// A parser for `tribunal run` alone.
#[derive(Debug, Parser)]
#[command(name = "run")]
struct RunCommandLine {
    #[command(flatten)]
    run: RunArgs,
}

#[derive(Debug, Args)]
pub(super) struct ConfigArgs {
    #[command(subcommand)]
    command: ConfigCommand,
}

#[derive(Debug, Subcommand)]
enum ConfigCommand {
    /// Print the profiles of the nearest .tribunal.yaml
    Show(ConfigShowArgs),
}

#[derive(Debug, Args)]
struct ConfigShowArgs {
    /// Show only this profile
    #[arg(long, value_name = "NAME")]
    profile: Option<String>,
    /// Resolve merge keys, and print the equivalent command for each profile
    #[arg(long)]
    resolved: bool,
}

pub(super) fn show_config(args: &ConfigArgs) -> CliResult {
    let ConfigCommand::Show(show) = &args.command;
    let profiles = load_profiles()?;
    say!("# {}", profiles.file.display());
    if let Some(name) = &show.profile {
        profiles.find(name).map_err(CliError::from)?;
    } else if !show.resolved {
        let text = std::fs::read_to_string(&profiles.file).context("cannot read the profiles")?;
        terminal::print_results(format_args!("{text}"));
        return Ok(exit::PASS);
    }
    let wanted = |name: &String| show.profile.as_ref().is_none_or(|only| only == name);
    say!("profiles:");
    for (name, settings) in profiles.all.iter().filter(|(name, _)| wanted(name)) {
        say!("  {name}:");
        for (option, value) in settings {
            let value = value.as_deref().unwrap_or("true");
            say!("    {option}: {value}");
        }
        if show.resolved {
            let arguments: Vec<String> = to_arguments(settings, true)
                .iter()
                .map(|word| quoted(&word.to_string_lossy()))
                .collect();
            say!("    # tribunal run {}", arguments.join(" "));
        }
    }
    Ok(exit::PASS)
}

/// Combines a profile with `given`, the arguments after `tribunal run`, which have precedence.
pub(super) fn apply_profile(name: &str, given: Vec<OsString>) -> Result<RunArgs, CliError> {
    let profiles = load_profiles()?;
    let settings = profiles.find(name).map_err(CliError::from)?;
    let parse = |arguments: Vec<OsString>| {
        let arguments = std::iter::once(OsString::from("run")).chain(arguments);
        // Later options override earlier ones, so the profile's must come first.
        let command = RunCommandLine::command().args_override_self(true);
        let matches = command.try_get_matches_from(arguments);
        matches.map_err(|e| usage!("the profile `{name}`: {}", clap_message(&e)))
    };
    let given_matches = parse(given.clone())?;
    // A positional argument cannot be overridden, so leave out the profile's suite if one is given.
    let has_suite = given_matches.value_source(SUITE) == Some(ValueSource::CommandLine);
    let mut combined = to_arguments(settings, !has_suite);
    combined.extend(given);
    let matches = parse(combined)?;
    let parsed = RunCommandLine::from_arg_matches(&matches);
    parsed
        .map(|parsed| parsed.run)
        .map_err(|e| usage!(clap_message(&e)))
}

fn load_profiles() -> Result<Profiles, CliError> {
    let here = std::env::current_dir().context("cannot determine the current directory")?;
    let file = Profiles::nearest(&here).ok_or_else(|| {
        usage!(
            "there is no {FILE} in this directory or above; create one, such as `profiles: {{pr: {{suite: demo}}}}`"
        )
    })?;
    let command = RunCommandLine::command();
    let shown = command.get_arguments().filter(|arg| !arg.is_hide_set());
    let longs = shown.flat_map(|arg| arg.get_long_and_visible_aliases().unwrap_or_default());
    let mut known: Vec<&str> = longs
        .filter(|long| !["help", "profile", "dry-run"].contains(long))
        .collect();
    known.push(SUITE);
    Profiles::read(&file, &known, check_option).map_err(CliError::from)
}

/// Checks a single option with the parser of the command line.
fn check_option(setting: &ProfileOption) -> Result<(), String> {
    let arguments = to_arguments(std::slice::from_ref(setting), true);
    let arguments = std::iter::once(OsString::from("run")).chain(arguments);
    let Err(error) = RunCommandLine::command().try_get_matches_from(arguments) else {
        return Ok(());
    };
    let text = clap_message(&error);
    Err(text.lines().next().unwrap_or_default().to_owned())
}

/// The text of a clap error, without its prefix `error: `.
fn clap_message(error: &clap::Error) -> String {
    let text = error.to_string();
    text.strip_prefix("error: ").unwrap_or(&text).to_owned()
}

/// Converts profile options to command-line arguments. The suite is included only if `with_suite`
/// is set.
fn to_arguments(settings: &[ProfileOption], with_suite: bool) -> Vec<OsString> {
    let to_argument = |(option, value): &ProfileOption| {
        if option == SUITE {
            return value
                .iter()
                .filter(|_| with_suite)
                .map(OsString::from)
                .collect();
        }
        match value {
            None => vec![OsString::from(format!("--{option}"))],
            Some(value) => vec![OsString::from(format!("--{option}={value}"))],
        }
    };
    settings.iter().flat_map(to_argument).collect()
}
