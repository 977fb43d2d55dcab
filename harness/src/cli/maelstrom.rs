//! `tribunal maelstrom test`: turns the command line of Maelstrom into a suite with one run.

mod plan;
pub(super) mod store;

use std::io::{BufRead as _, BufReader};
use std::num::NonZeroU64;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use clap::{Args, Subcommand, ValueEnum};
use tribunal_targets::custom::maelstrom::{MaelstromWorkload, WIRE_LOG};

use super::run_args::{CampaignArgs, RunArgs};
use super::{CliError, CliResult, OutputArgs, output, run};

const AFTER_HELP: &str = "\
Any node written for Maelstrom runs unmodified: just replace the program name.

Examples:
  tribunal maelstrom test -w echo --bin ./echo.py
  tribunal maelstrom test -w broadcast --bin ./node --node-count 25 --latency 100 \\
      --topology tree4 --nemesis partition --time-limit 20 --rate 100
  tribunal maelstrom test -w lin-kv --bin ./raft.py --concurrency 4n --nemesis kill,partition
  tribunal maelstrom test -w txn-rw-register --bin node --consistency-models read-committed \\
      --node-cwd . -- server.js --verbose

The command writes an ordinary suite to the output directory and runs it. Repeat it with
`tribunal run` and that file. docs/reference/maelstrom.md lists the checks that are stricter than Maelstrom's.
The exit codes are those of `tribunal run`.";

#[derive(Debug, Args)]
pub(super) struct MaelstromArgs {
    #[command(subcommand)]
    command: MaelstromCommand,
}

#[derive(Debug, Subcommand)]
enum MaelstromCommand {
    /// Test an unmodified node program written for Maelstrom
    #[command(after_help = AFTER_HELP)]
    Test(Box<MaelstromTestArgs>),
    /// Browse runs in a web browser, like `tribunal serve`
    #[cfg(feature = "serve")]
    Serve(super::serve::ServeArgs),
}

/// The distribution of latencies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum LatencyDistribution {
    /// The same latency for all messages
    Constant,
    /// Between zero and twice the mean
    Uniform,
    /// Mostly short, sometimes long
    Exponential,
}

#[derive(Debug, Args)]
struct MaelstromTestArgs {
    /// Workload, with its checkers: echo, unique-ids, broadcast, g-set, g-counter,
    /// pn-counter, lin-kv, txn-list-append, txn-rw-register or kafka
    #[arg(short, long, value_parser = parse_workload, default_value = "lin-kv")]
    workload: MaelstromWorkload,
    /// Program that runs one node
    #[arg(long, value_name = "FILE")]
    bin: String,
    /// Number of nodes, named n0, n1, … [default: five nodes, n1 to n5]
    #[arg(long, value_name = "N")]
    node_count: Option<usize>,
    /// Names of the nodes, such as n1,n2,n3
    #[arg(
        short,
        long,
        visible_alias = "node",
        value_name = "NAMES",
        value_delimiter = ','
    )]
    nodes: Vec<String>,
    /// Repeat the test up to N times, until a run fails
    #[arg(long, value_name = "N", default_value = "1")]
    test_count: NonZeroU64,
    /// Duration of the workload, in seconds
    #[arg(long, value_name = "S", default_value_t = 10.0)]
    time_limit: f64,
    /// Approximate operations per second, over all clients
    #[arg(long, value_name = "R", default_value_t = 50.0)]
    rate: f64,
    /// Number of clients: a number, or a multiple of the number of nodes, such as 4n
    #[arg(long, value_name = "C", default_value = "2n", value_parser = parse_concurrency)]
    concurrency: Concurrency,
    /// Mean latency of messages between nodes (and services), in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 0.0)]
    latency: f64,
    /// Distribution of the latency
    #[arg(long, value_enum, default_value = "constant")]
    latency_dist: LatencyDistribution,
    /// Faults to inject, such as partition,kill,pause (see `tribunal list faults`)
    #[arg(long, value_name = "FAULTS", value_delimiter = ',')]
    nemesis: Vec<String>,
    /// Duration of each fault and of each pause between faults, in seconds. It is shortened so that
    /// two faults fit into the time limit
    #[arg(long, value_name = "S", default_value_t = 10.0)]
    nemesis_interval: f64,
    /// Topology that broadcast nodes are given: grid, line, total, tree, tree2, tree3 or tree4
    #[arg(long, default_value = "grid")]
    topology: String,
    /// Minimum fraction of operations that must succeed, or `total` for all of them. A lower
    /// fraction is reported as a regression (exit code 4)
    #[arg(long, value_parser = parse_availability)]
    availability: Option<f64>,
    /// Isolation level that transactions must satisfy, by its name in Maelstrom
    #[arg(long, value_name = "LEVEL", default_value = "strict-serializable", value_parser = plan::parse_level)]
    consistency_models: String,
    /// Number of keys that are in use at the same time, in transactions and logs
    #[arg(long, value_name = "N")]
    key_count: Option<u64>,
    /// Maximum number of operations in a transaction
    #[arg(long, value_name = "N")]
    max_txn_length: Option<u64>,
    /// Number of writes after which a key is replaced by a new one, in transactions
    #[arg(long, value_name = "N")]
    max_writes_per_key: Option<u64>,
    /// Print the stderr of the nodes after the run
    #[arg(long)]
    log_stderr: bool,
    /// Print every sent message in full after the run
    #[arg(long)]
    log_net_send: bool,
    /// Print every received message in full after the run
    #[arg(long)]
    log_net_recv: bool,
    /// Time between the end of all faults and the final reads of broadcasts, sets and counters, in
    /// seconds
    #[arg(long, value_name = "S", default_value_t = 10.0)]
    settle: f64,
    /// Working directory for all nodes [default: a separate one for each]
    #[arg(long, value_name = "DIR")]
    node_cwd: Option<PathBuf>,
    /// Deliver the messages of each link in order
    #[arg(long)]
    fifo: bool,
    /// Treat protocol errors as violations
    #[arg(long)]
    strict_protocol: bool,
    /// Seed for all random choices
    #[arg(long)]
    seed: Option<u64>,
    /// Print the plan, but run nothing
    #[arg(long)]
    dry_run: bool,
    /// Print results only
    #[arg(long, short)]
    quiet: bool,
    #[command(flatten)]
    out: OutputArgs,
    /// Arguments of the program; put `--` before arguments that begin with a hyphen
    args: Vec<String>,
}

fn parse_workload(name: &str) -> Result<MaelstromWorkload, String> {
    let found = MaelstromWorkload::ALL
        .into_iter()
        .find(|known| known.name() == name);
    found.ok_or_else(|| {
        let names = MaelstromWorkload::ALL
            .map(MaelstromWorkload::name)
            .join(", ");
        format!("unknown workload {name:?}; available: {names}")
    })
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Concurrency {
    Total(usize),
    PerNode(usize),
}

fn parse_concurrency(text: &str) -> Result<Concurrency, String> {
    let error = || format!("{text:?} is not a number of clients; write 10, or 2n for two per node");
    let number = |digits: &str| match digits.parse() {
        Ok(number) if number > 0 => Ok(number),
        _ => Err(error()),
    };
    match text.strip_suffix('n') {
        Some("") => Ok(Concurrency::PerNode(1)),
        Some(each) => number(each).map(Concurrency::PerNode),
        None => number(text).map(Concurrency::Total),
    }
}

fn parse_availability(text: &str) -> Result<f64, String> {
    match (text, text.parse()) {
        ("total", _) => Ok(1.0),
        (_, Ok(share)) if (0.0..=1.0).contains(&share) => Ok(share),
        _ => Err(format!(
            "{text:?} is neither `total` nor a fraction from 0 to 1"
        )),
    }
}

pub(super) fn run_maelstrom(args: &MaelstromArgs) -> CliResult {
    let test = match &args.command {
        MaelstromCommand::Test(test) => test,
        #[cfg(feature = "serve")]
        MaelstromCommand::Serve(args) => return super::serve::run_server(args),
    };
    run::ensure_writable(&test.out.out)?;
    let text = plan::build_suite(test).map_err(|reason| usage!(reason))?;
    // The hash in the name gives each distinct command line its own suite file.
    let name = format!(
        "maelstrom-{}-{:08x}.yaml",
        test.workload.name(),
        const_fnv1a_hash::fnv1a_hash_str_32(&text)
    );
    let path = test.out.out.join(name);
    output::write_file(&path, &text).map_err(CliError::usage)?;
    let mut run = RunArgs::new(path.display().to_string(), test.out.clone());
    (run.seed, run.dry_run, run.quiet) = (test.seed, test.dry_run, test.quiet);
    if test.test_count.get() > 1 {
        run.campaign = CampaignArgs::repeat_until_fail(test.test_count);
    }
    let code = run::run_suite(run)?;
    if !test.dry_run {
        let latest = test.out.out.join(plan::SUITE).join("latest");
        print_logs(test, &latest).context("cannot show the output of the nodes")?;
    }
    Ok(code)
}

fn print_logs(test: &MaelstromTestArgs, run: &Path) -> anyhow::Result<()> {
    if test.log_net_send || test.log_net_recv {
        print_file_lines("", &run.join(WIRE_LOG))?;
    }
    if test.log_stderr {
        print_node_stderr(&run.join("nodes"))?;
    }
    Ok(())
}

fn print_node_stderr(nodes: &Path) -> anyhow::Result<()> {
    let folders = std::fs::read_dir(nodes)?.collect::<Result<Vec<_>, _>>()?;
    let mut folders: Vec<PathBuf> = folders.iter().map(std::fs::DirEntry::path).collect();
    folders.sort();
    for folder in folders {
        let node = folder.file_name().unwrap_or_default().to_string_lossy();
        print_file_lines(&format!("{node}: "), &folder.join("stderr"))?;
    }
    Ok(())
}

fn print_file_lines(prefix: &str, file: &Path) -> anyhow::Result<()> {
    for line in BufReader::new(std::fs::File::open(file)?).split(b'\n') {
        note!("{prefix}{}", String::from_utf8_lossy(&line?));
    }
    Ok(())
}
