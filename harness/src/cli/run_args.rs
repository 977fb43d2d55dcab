//! The arguments of `tribunal run`, including those that make it a campaign.

use std::ffi::OsString;
use std::num::{NonZeroU64, NonZeroUsize};
use std::path::{Path, PathBuf};

use clap::Args;
use tribunal_results::options::HumanDuration;

use super::known::KnownIssuesArgs;
use super::output::OutputDetail;
use super::select::{self, DEFAULT_SUITE};
use super::{OutputArgs, quoted};
use crate::campaign::{CampaignOptions, Shard};
use crate::suite::Overrides;
use crate::suite::plan::Plan;

#[derive(Debug, Default, Args)]
#[command(after_help = "\
Examples:
  tribunal run                              run the demo
  tribunal run planted --only double-grant  run one test of a suite
  tribunal run lock --seed 7 --time 30s     use another seed, and run for longer
  tribunal run my-suite.yaml --dry-run      validate the suite and print its plans
  tribunal run my-suite.yaml --claim 1%     repeat until the failure rate is known to be below 1 %
  tribunal run my-suite.yaml --for 20m --jobs 4 --until-fail
                                            search for a failure, with 4 parallel runs

The failures that `search` and `shrink` have saved for the suite are tried first, unless --seed is given.

Each run prints the path of its report; -v adds the command that repeats it. `tribunal --help` lists
the exit codes.")]
pub(super) struct RunArgs {
    /// Suite to run: a YAML file, a built-in suite (see `tribunal list suites`), or `all`
    #[arg(default_value = DEFAULT_SUITE)]
    pub(super) suite: String,
    /// Run only the test with this name, or else all tests whose name contains it (* is a
    /// wildcard). Separate several names by commas, or repeat --only
    #[arg(long, value_name = "NAME")]
    only: Vec<String>,
    /// Seed for all random choices [default: derived from the name of each run]
    #[arg(long)]
    pub(super) seed: Option<u64>,
    /// Duration of the workload in each run, such as 30s
    #[arg(long, visible_alias = "duration", value_parser = HumanDuration::parse)]
    time: Option<HumanDuration>,
    /// Number of nodes
    #[arg(long)]
    nodes: Option<usize>,
    /// Number of concurrent clients
    #[arg(long)]
    clients: Option<usize>,
    /// Operations per second, over all clients
    #[arg(long)]
    rate: Option<f64>,
    /// Read options from a profile of the nearest .tribunal.yaml; the command line has precedence
    /// (see `tribunal config show --resolved`)
    #[arg(long, value_name = "NAME")]
    pub(super) profile: Option<String>,
    /// Name of the profile to record; a campaign passes it to its runs, along with the profile's
    /// options
    #[arg(long, hide = true, value_name = "NAME")]
    pub(super) of_profile: Option<String>,
    /// Only measure the baseline; a search does that once for each plan
    #[arg(long, hide = true)]
    pub(super) only_baseline: bool,
    /// Keep the current warning in this file
    #[arg(long, hide = true)]
    pub(super) warning_file: Option<PathBuf>,
    /// Treat the fabric of that baseline as open
    #[arg(long, hide = true, requires = "only_baseline")]
    pub(super) choose_fabric: bool,
    /// Where the user's suite describes an operation of that baseline
    #[arg(
        long,
        hide = true,
        requires = "only_baseline",
        value_name = "NAME=FILE:LINE"
    )]
    pub(super) operation_line: Vec<String>,
    /// The saved failure of which this run is a trial. Its suite is temporary
    #[arg(long, hide = true, value_name = "FILE")]
    trial_of: Option<String>,
    /// Run in an emulated machine (QEMU) in which the same seed gives the same history, byte for byte
    #[arg(long)]
    pub(super) deterministic: bool,
    #[command(flatten)]
    pub(super) campaign: CampaignArgs,
    #[command(flatten)]
    pub(super) out: OutputArgs,
    /// Directory of failing runs: repeat those of this suite first, and add new failures. It replaces
    /// NAME.failures beside the suite NAME.yaml
    #[arg(long, visible_alias = "failures", value_name = "DIR", conflicts_with_all = CAMPAIGN_OPTIONS)]
    pub(super) seed_corpus: Option<PathBuf>,
    #[command(flatten)]
    pub(super) known: KnownIssuesArgs,
    /// Freeze all nodes (SIGSTOP) at the first anomaly, even an expected one; on a terminal, they
    /// stay frozen for inspection until Ctrl-C. After a violation, start no further run
    #[arg(long)]
    pub(super) fail_fast: bool,
    /// Disable planted bugs; any anomaly is then a failure
    #[arg(long)]
    pub(super) without_bug: bool,
    /// Test another version of an installed system. PATH is its program (`nats=./nats-server`), or
    /// its directory for `mariadb`, `postgres` and `zookeeper`. Two paths (`nats=./old,./new`) give
    /// the old and new versions for the fault `upgrade`
    #[arg(long, value_name = "TARGET=PATH")]
    pub(super) binary: Vec<String>,
    /// Skip runs whose system is not installed
    #[arg(long)]
    pub(super) skip_missing: bool,
    /// Validate the suite, print its plans, and check that its model and rules start; start no node
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Fail as insufficient unless, over all runs, every `sometimes` and `reachable` assertion was
    /// met and every `always` assertion was evaluated
    #[arg(long)]
    pub(super) require_assertions: bool,
    /// Print results only
    #[arg(long, short)]
    pub(super) quiet: bool,
    /// Print every result in full, with the evidence and timing of its run
    #[arg(long, short, conflicts_with = "quiet")]
    verbose: bool,
    /// Output format
    #[arg(long, value_enum, default_value = "human")]
    pub(super) format: RunOutputFormat,
    /// Write the results of all runs to this file as JUnit XML
    #[arg(long, value_name = "FILE")]
    pub(super) junit: Option<PathBuf>,
    /// Write the results of all runs to this file as Markdown
    #[arg(long, value_name = "FILE")]
    pub(super) summary: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum RunOutputFormat {
    /// Text
    #[default]
    Human,
    /// One JSON object per run
    Json,
}

pub(super) fn default_out() -> PathBuf {
    std::env::var_os("TRIBUNAL_OUT").map_or_else(|| PathBuf::from("results/runs"), PathBuf::from)
}

impl RunArgs {
    /// The arguments of `tribunal` without a command.
    pub(super) fn demo() -> Self {
        Self::new(DEFAULT_SUITE.into(), OutputArgs { out: default_out() })
    }

    /// Arguments that run a suite with default options.
    pub(super) fn new(suite: String, out: OutputArgs) -> Self {
        Self {
            suite,
            out,
            ..Self::default()
        }
    }

    pub(super) fn overrides(&self) -> Overrides {
        Overrides {
            seed: self.seed,
            time: self.time,
            only: select::join_only_patterns(&self.only),
            nodes: self.nodes,
            clients: self.clients,
            rate: self.rate,
        }
    }

    pub(super) fn reproduce_command(&self, plan: &Plan) -> String {
        // Use the program name as it was typed, since it may not be in PATH.
        let program = std::env::args().next().unwrap_or_else(|| "tribunal".into());
        if let Some(file) = &self.trial_of {
            return format!("{} replay {}", quoted(&program), quoted(file));
        }
        let mut command = vec![
            quoted(&program),
            "run".into(),
            quoted(select::suite_name_for_plan(plan, &self.suite)),
        ];
        command.push(format!(
            "--only {} --seed {}",
            quoted(&plan.name),
            plan.seed
        ));
        command.extend(self.plan_arguments().iter().map(|word| quoted(word)));
        command.join(" ")
    }

    /// The arguments that change a plan, except the seed.
    fn plan_arguments(&self) -> Vec<String> {
        let mut arguments: Vec<String> = Vec::new();
        arguments.extend(self.without_bug.then(|| "--without-bug".into()));
        arguments.extend(self.deterministic.then(|| "--deterministic".into()));
        let binaries = self.binary.iter();
        arguments.extend(binaries.flat_map(|binary| ["--binary".into(), binary.clone()]));
        let mut add = |flag: &str, value: Option<String>| {
            arguments.extend(
                value
                    .into_iter()
                    .flat_map(|value| [format!("--{flag}"), value]),
            );
        };
        add("time", self.time.map(|time| time.to_string()));
        add("nodes", self.nodes.map(|nodes| nodes.to_string()));
        add("clients", self.clients.map(|clients| clients.to_string()));
        add("rate", self.rate.map(|rate| rate.to_string()));
        arguments
    }

    /// The options of a campaign, with the arguments for each of its runs.
    pub(super) fn campaign_options(&self, plans: Vec<(String, Plan)>) -> CampaignOptions {
        let mut arguments: Vec<OsString> =
            self.plan_arguments().into_iter().map(Into::into).collect();
        arguments.extend(self.fail_fast.then(|| "--fail-fast".into()));
        let profile = self.of_profile.iter();
        arguments.extend(profile.map(|name| format!("--of-profile={name}").into()));
        self.campaign.to_options(plans, arguments, self)
    }

    pub(super) fn out_dir(&self) -> &Path {
        &self.out.out
    }

    pub(super) fn is_json(&self) -> bool {
        self.format == RunOutputFormat::Json
    }

    pub(super) const fn output_detail(&self) -> OutputDetail {
        OutputDetail::from_verbose(self.verbose)
    }
}

const CAMPAIGN_OPTIONS: [&str; 6] = ["repeat", "for", "until_fail", "claim", "jobs", "retries"];

#[derive(Debug, Clone, Default, Args)]
pub(super) struct CampaignArgs {
    /// Repeat all runs N times, each time with new seeds (with --seed: always the same one)
    #[arg(long, alias = "times", value_name = "N")]
    repeat: Option<NonZeroU64>,
    /// Repeat all runs, and start no new run after this time, such as 20m
    #[arg(long = "for", id = "for", value_name = "TIME", value_parser = HumanDuration::parse)]
    pub(super) lasts: Option<HumanDuration>,
    /// Repeat all runs until one fails, at most N times, and cancel the others. Known issues do not
    /// end the search
    #[arg(long, value_name = "N", num_args = 0..=1, require_equals = true)]
    until_fail: Option<Option<NonZeroU64>>,
    /// Repeat all runs until the failure rate is shown to be below SHARE, at 95 % confidence, or
    /// until one fails. For example, 1% takes 299 passing runs. Runs that show only known issues
    /// are not counted
    #[arg(long, visible_alias = "max-failure-rate", value_name = "SHARE", value_parser = parse_share)]
    claim: Option<f64>,
    /// Number of parallel runs
    #[arg(long, value_name = "J")]
    pub(super) jobs: Option<NonZeroUsize>,
    /// Retry a run up to N times after a harness error; violations and failed fault audits are never retried
    #[arg(long, value_name = "N")]
    retries: Option<u32>,
    /// Run only part I of N, such as 2/4; `tribunal report merge` combines the results
    #[arg(long, value_name = "I/N", default_value_t = Shard::WHOLE)]
    pub(super) shard: Shard,
}

/// Rewrites `run --until-fail 3` as `run --until-fail=3`. The parser cannot tell by itself whether the
/// word after that option is its value or the suite.
pub(super) fn attach_round_limit(command_line: impl Iterator<Item = OsString>) -> Vec<OsString> {
    let mut words: Vec<OsString> = Vec::new();
    for word in command_line {
        let is_limit = words.get(1).is_some_and(|command| command == "run")
            && word.to_string_lossy().parse::<u64>().is_ok()
            && !Path::new(&word).is_file();
        match words.last_mut() {
            Some(option) if is_limit && option.as_os_str() == "--until-fail" => {
                option.push("=");
                option.push(word);
            }
            _ => words.push(word),
        }
    }
    words
}

/// Parses a percentage such as `1%`, or a fraction such as `0.01`, and returns it as a fraction.
pub(super) fn parse_fraction(text: &str) -> Option<f64> {
    let (number, scale) = match text.trim().strip_suffix('%') {
        Some(percent) => (percent, 100.0),
        None => (text, 1.0),
    };
    Some(number.trim().parse::<f64>().ok()? / scale)
}

pub(super) fn parse_share(text: &str) -> Result<f64, String> {
    let share = parse_fraction(text).filter(|share| *share > 0.0 && *share < 1.0);
    share.ok_or_else(|| format!("{text:?} is not a fraction between 0 and 1; write 1% or 0.01"))
}

impl CampaignArgs {
    /// Arguments that repeat all runs for this number of rounds, or until one fails.
    pub(super) fn repeat_until_fail(rounds: NonZeroU64) -> Self {
        Self {
            until_fail: Some(Some(rounds)),
            ..Self::default()
        }
    }

    pub(super) const fn needs_child_processes(&self) -> bool {
        self.repeat.is_some()
            || self.lasts.is_some()
            || self.until_fail.is_some()
            || self.claim.is_some()
            || self.jobs.is_some()
            || self.retries.is_some()
    }

    fn to_options(
        &self,
        plans: Vec<(String, Plan)>,
        arguments: Vec<OsString>,
        run: &RunArgs,
    ) -> CampaignOptions {
        // Without --repeat, the campaign runs until another condition ends it, or else for one round.
        let endless = self.lasts.is_some() || self.until_fail.is_some() || self.claim.is_some();
        let limits = self.repeat.into_iter().chain(self.until_fail.flatten());
        let rounds = limits.min().map(NonZeroU64::get);
        CampaignOptions {
            plans,
            rounds: rounds.or((!endless).then_some(1)),
            until_fail: self.until_fail.is_some(),
            claim: self.claim,
            retries: self.retries.unwrap_or(0),
            same_seeds: run.seed.is_some(),
            shard: self.shard,
            arguments,
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::FromArgMatches as _;

    use super::*;

    #[test]
    fn a_share_is_written_in_percent_or_as_a_number() {
        assert_eq!(parse_share("1%"), Ok(0.01));
        assert_eq!(parse_share("0.5 %"), Ok(0.005));
        assert_eq!(parse_share("0.02"), Ok(0.02));
        for wrong in ["0", "100%", "1", "-1%", "x", "%"] {
            assert!(parse_share(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn until_fail_may_be_followed_by_a_limit_or_the_suite() {
        for (line, rounds) in [
            ("--until-fail lock", None),
            ("lock --until-fail", None),
            ("--until-fail 3 lock", Some(3)),
            ("lock --until-fail 3", Some(3)),
            ("lock --until-fail=3 --times 2", Some(2)),
        ] {
            let line = format!("tribunal run {line}");
            let words = attach_round_limit(line.split(' ').map(OsString::from));
            let command = RunArgs::augment_args(clap::Command::new("run"));
            let matches = command.try_get_matches_from(&words[1..]).unwrap();
            let args = RunArgs::from_arg_matches(&matches).unwrap();
            let options = args.campaign_options(Vec::new());
            assert!(options.until_fail && args.suite == "lock", "{line}");
            assert_eq!(options.rounds, rounds, "{line}");
        }
    }
}
