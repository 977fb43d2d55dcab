//! `tribunal adapter test`: checks that an adapter follows the protocol.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Context as _;
use clap::{Args, Subcommand};
use tribunal_results::OperationKind;
use tribunal_results::options::HumanDuration;
use tribunal_results::report::text::counted;
use tribunal_targets::custom::adapter::exam::{
    AdapterCheck, AdapterCheckOutcome, AdapterTestOptions,
};
use tribunal_targets::target::program;
use tribunal_targets::target::uses::ClientUse;

use super::stop::{self, SignalStreams};
use super::{CliError, CliResult, exit, output};
use crate::cluster::CleanupGuard;

const AFTER_HELP: &str = "\
An adapter reads requests from standard input, and writes one response per request to standard output:

  {\"id\":1,\"type\":\"open\",\"process\":3,\"node\":\"n1\",\"addr\":\"127.64.0.1:21001\",\"host\":…,\"port\":…,\"timeout_ms\":640}
  {\"id\":2,\"type\":\"invoke\",\"f\":\"write\",\"key\":\"k1\",\"value\":5}
  {\"id\":3,\"type\":\"close\"}

  {\"id\":2,\"type\":\"ok\",\"value\":5}

The type is ok, fail (the operation certainly had no effect) or info (its outcome is unknown).

Examples:
  tribunal adapter test -- python3 docs/adapters/client.py
  tribunal adapter test --server 127.0.0.1:8080 -- python3 client.py   # with your server, too

Exit codes: 0 all checks passed · 1 a check failed · 64 the adapter cannot be started · 130 interrupted.";

#[derive(Debug, Args)]
pub(super) struct AdapterArgs {
    #[command(subcommand)]
    command: AdapterCommand,
}

#[derive(Debug, Subcommand)]
enum AdapterCommand {
    /// Test an adapter against servers that hang, disconnect and send invalid responses
    #[command(after_help = AFTER_HELP)]
    Test(AdapterTestArgs),
}

#[derive(Debug, Args)]
struct AdapterTestArgs {
    /// Time limit for each operation, like `timeout` in a suite
    #[arg(long, value_name = "TIME", default_value = "800ms", value_parser = HumanDuration::parse)]
    timeout: HumanDuration,
    /// Address of your running server. The test also sends it every supported operation, on the key
    /// `k1`
    #[arg(long, value_name = "IP:PORT")]
    server: Option<SocketAddr>,
    /// The operations that the adapter must support, as in `operations` of the suite [default: try all]
    #[arg(long, value_name = "NAMES", value_delimiter = ',', value_parser = parse_operation)]
    operations: Vec<OperationKind>,
    /// Also test these uses, as in `supports` of the suite: reuse, share, cancel, wait, readers. The last
    /// two need `--server`
    #[arg(long, value_name = "WORDS", value_delimiter = ',')]
    supports: Vec<ClientUse>,
    /// Program of the adapter, and its arguments
    #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
    program: Vec<String>,
}

fn parse_operation(name: &str) -> Result<OperationKind, String> {
    OperationKind::from_name(name.trim()).ok_or_else(|| {
        let names = OperationKind::ALL.map(OperationKind::name);
        format!(
            "unknown operation; available: {}; `custom` includes send, poll, delete and echo",
            names.join(", ")
        )
    })
}

pub(super) fn run_adapter_test(args: &AdapterArgs) -> CliResult {
    let AdapterCommand::Test(test) = &args.command;
    if let Some(first) = test.program.first() {
        program::find(first).map_err(|reason| usage!(reason))?;
    }
    let options = AdapterTestOptions {
        command: test.program.clone(),
        patience: test.timeout.0.max(Duration::from_millis(50)),
        server: test.server,
    };
    let runtime = stop::new_runtime()?;
    let Some(checks) = runtime.block_on(run_checks(&options, test))? else {
        return Ok(exit::INTERRUPTED);
    };
    let count = |predicate: fn(&AdapterCheckOutcome) -> bool| {
        checks.iter().filter(|check| predicate(&check.mark)).count()
    };
    let failures = count(|mark| matches!(mark, AdapterCheckOutcome::Fault(_)));
    let warnings = count(|mark| matches!(mark, AdapterCheckOutcome::Warn(_)));
    say!(
        "{} checks: {failures} failed, {}",
        checks.len(),
        counted(warnings as u64, "warning")
    );
    Ok(match failures {
        0 => exit::PASS,
        _ => exit::VIOLATION,
    })
}

/// Runs the checks, then kills all processes of the adapter. `None` if a signal interrupted them.
async fn run_checks(
    options: &AdapterTestOptions,
    test: &AdapterTestArgs,
) -> Result<Option<Vec<AdapterCheck>>, CliError> {
    let mut signals = SignalStreams::new().context("cannot listen for signals")?;
    let guard = CleanupGuard::start().await.map_err(anyhow::Error::new)?;
    let marks = [guard.mark()];
    let supports = test.supports.iter().copied().collect();
    let result = tokio::select! {
        result = options.run(&marks, &test.operations, &supports, print_check) => Some(result),
        _ = signals.next() => None,
    };
    if let Some(problem) = guard.end().await {
        note!("{problem}");
    }
    result
        .transpose()
        .map_err(|error| CliError::usage(anyhow::Error::new(error)))
}

fn print_check(check: &AdapterCheck) {
    let (style, sign, text) = match &check.mark {
        AdapterCheckOutcome::Pass(text) => (output::GOOD, "✓", text),
        AdapterCheckOutcome::Warn(text) => (output::UNSURE, "–", text),
        AdapterCheckOutcome::Fault(text) => (output::BAD, "✗", text),
    };
    let name = check.name;
    say!("{style}{sign}{style:#} {name:<50} {text}");
}
