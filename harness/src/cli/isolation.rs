//! `tribunal isolation`: shows which anomalies the isolation levels of a SQL database prevent.

use std::cell::Cell;
use std::path::{Path, PathBuf};

use clap::Args;
use jiff::Timestamp;
use tribunal_results::ResultClass;
use tribunal_results::options::HumanDuration;
use tribunal_targets::systems::database::{OwnedTables, SqlDatabase, SqlLevel, unique_table_name};

use super::{CliError, CliResult, check, exit, output, stop};
use crate::isolation::{
    Expectation, IsolationResult, IsolationTest, LevelResult, Load, write_report,
};
use crate::program::secrets;

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tribunal isolation postgres://localhost/test
                                           run every case at every level
  tribunal isolation mysql://root:secret@localhost/test --load
                                           also look for the anomalies with random transactions
  tribunal isolation app.db --expect serializable
                                           fail if a SQLite file is not serializable
  tribunal isolation 'python3 duck.py' --name DuckDB
                                           any other database, through a short program

Each anomaly has a case of two or three sessions, as in Hermitage.
The report shows the statements and results of every session.
TLS: add ?sslmode=verify-full&sslrootcert=CA.pem (PostgreSQL)
or ?ssl-mode=VERIFY_IDENTITY&ssl-ca=CA.pem (MySQL). PG*, ~/.pgpass and MYSQL_PWD apply.
Tribunal creates its own tables, and drops them at the end.

Exit codes: 0 done, and the expected level holds · 1 it does not · 2 undecided
64 the address or a level is wrong · 70 the database or the load failed · 130 interrupted")]
pub(super) struct IsolationArgs {
    /// postgres://USER@HOST/DATABASE, mysql://…, a SQLite file, or a command that runs statements
    database: String,
    /// Test only this level; may be repeated. `NAME=STATEMENT` defines a level by the statement
    /// that begins its transactions
    #[arg(long, value_name = "LEVEL")]
    level: Vec<String>,
    /// Fail if an anomaly is possible that this level forbids, such as `serializable`
    #[arg(long, value_name = "LEVEL")]
    expect: Option<String>,
    /// Also run random transactions of many clients
    #[arg(long)]
    load: bool,
    /// With --load: duration of each of the two random workloads that run at each isolation level
    #[arg(long, value_name = "TIME", value_parser = HumanDuration::parse, default_value = "8s")]
    time: HumanDuration,
    /// With --load: number of concurrent clients
    #[arg(long, default_value_t = 16)]
    clients: usize,
    /// Command that injects a fault into the database from time to time, under load
    #[arg(long, value_name = "COMMAND", requires_all = ["load", "heal"])]
    inject: Option<String>,
    /// Command that heals the fault of `--inject`
    #[arg(long, value_name = "COMMAND", requires = "inject")]
    heal: Option<String>,
    /// Name of the database in the report
    #[arg(long)]
    name: Option<String>,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
    /// Directory for the report
    #[arg(long, value_name = "DIR", default_value = "results/isolation")]
    out: PathBuf,
}

pub(super) fn run_isolation_test(args: &IsolationArgs) -> CliResult {
    let database = SqlDatabase::at(&args.database).map_err(|reason| usage!("{reason}"))?;
    let levels = select_levels(&database, &args.level)?;
    let expected = args
        .expect
        .as_deref()
        .map(resolve_expected_level)
        .transpose()?;
    let table = unique_table_name();
    let started = Timestamp::now().strftime("%Y%m%dT%H%M%SZ");
    let directory = args
        .out
        .join(format!("{started}-{}", &table["tribunal_".len()..]));
    let is_new_file = database
        .file()
        .is_some_and(|file| file.symlink_metadata().is_err());
    let test = IsolationTest {
        name: args.name.clone(),
        levels,
        load: args.load.then(|| Load {
            address: args.database.clone(),
            clients: args.clients,
            time: args.time.0,
            tables: format!("{table}_"),
            fault: args
                .inject
                .clone()
                .zip(args.heal.clone())
                .map(<[String; 2]>::from),
            out: directory.join("runs"),
        }),
        table,
        created: OwnedTables::default(),
        is_new_file,
        database,
    };
    let mut result = IsolationResult::default();
    let was_stopped = run_cases(&test, &mut result, args.json)?;
    if result.levels.is_empty() {
        let reason = result.stopped.unwrap_or_default();
        return Err(usage!("{}: {reason}", redact_address(&args.database)));
    }
    write_report(&result, &directory).map_err(|e| CliError::new(exit::HARNESS_ERROR, e))?;
    print_result(args, &result, &directory)?;
    if let Some(reason) = &result.stopped {
        let bad = output::BAD;
        note!(
            "{bad}error: {bad:#}{}: {reason}",
            redact_address(&args.database)
        );
        return Ok(match was_stopped {
            true => exit::INTERRUPTED,
            false => exit::HARNESS_ERROR,
        });
    }
    Ok(match expected {
        Some(expected) => judge_expectation(args, &result, &expected),
        None => completeness_exit_code(&result),
    })
}

/// Returns the exit code for a test without `--expect`: that of an inconclusive result if any case
/// is undecided, otherwise success.
fn completeness_exit_code(result: &IsolationResult) -> u8 {
    if !result.levels.iter().any(LevelResult::is_undecided) {
        return exit::PASS;
    }
    let (style, class) = (output::UNSURE, ResultClass::Inconclusive);
    note!(
        "{style}{}: {style:#}some results are undecided",
        class.name()
    );
    class.exit_code()
}

/// Resolves the value of `--expect` to the checkers' name for that isolation level. Rejects levels
/// with session or real-time guarantees, which the test cases do not check.
fn resolve_expected_level(name: &str) -> Result<String, CliError> {
    let level = check::options::resolve_level(&normalize_level(name))?;
    // `strong-session-` must precede `strong-`, which is its prefix.
    let beyond = [
        ("strong-session-", "sessions"),
        ("strong-", "real time"),
        ("strict-", "real time"),
    ];
    let beyond = beyond
        .iter()
        .find_map(|(start, order)| Some((level.strip_prefix(start)?, order)));
    match beyond {
        Some((base, order)) => Err(usage!(
            "`{name}` also guarantees the order of {order}, which no case checks; use `--expect {base}`, or \
             run the target `sql` in a suite"
        )),
        None => Ok(level),
    }
}

/// Prints the legend and notes below the table, or the whole result as JSON.
fn print_result(
    args: &IsolationArgs,
    result: &IsolationResult,
    directory: &Path,
) -> Result<(), CliError> {
    if args.json {
        let json = serde_json::to_string_pretty(result);
        let json = json.map_err(|e| CliError::new(exit::HARNESS_ERROR, e))?;
        crate::program::terminal::print_json(&json);
    } else {
        let faint = output::FAINT;
        let legend = Some(result.legend()).filter(|legend| !legend.is_empty());
        if let Some(legend) = legend {
            say!("\n{faint}{legend}{faint:#}");
        }
        let doubts = result
            .levels
            .iter()
            .flat_map(LevelResult::explanatory_notes);
        doubts.for_each(|doubt| say!("{doubt}"));
        say!(
            "{faint}report{faint:#}  {}",
            directory.join("report.html").display()
        );
    }
    Ok(())
}

/// Compares what was found with the expected level, and returns the exit code.
fn judge_expectation(args: &IsolationArgs, result: &IsolationResult, expected: &str) -> u8 {
    let mut classes = Vec::new();
    for row in levels_to_judge(result, expected, !args.level.is_empty()) {
        let subject = format!("{} at {:?}", result.database, row.level);
        let (style, class, message) = match row.compare_with_level(expected) {
            Expectation::Holds => (
                output::GOOD,
                ResultClass::Pass,
                format!("{subject} prevents the anomalies that {expected} forbids"),
            ),
            Expectation::Broken(anomaly) => (
                output::BAD,
                ResultClass::Violation,
                format!("{subject} allows {anomaly}, which {expected} forbids"),
            ),
            Expectation::Open => (
                output::UNSURE,
                ResultClass::Inconclusive,
                format!(
                    "it is undecided whether {subject} prevents the anomalies that {expected} forbids"
                ),
            ),
        };
        note!("{style}{}: {style:#}{message}", class.name());
        classes.push(class);
    }
    ResultClass::combine(classes).map_or(exit::INSUFFICIENT, ResultClass::exit_code)
}

/// Returns the tested levels that must satisfy `--expect`. If the user chose levels with `--level`,
/// all of them must. Otherwise only the level named `expected` must, or the strongest level if none
/// has that name.
fn levels_to_judge<'a>(
    result: &'a IsolationResult,
    expected: &str,
    has_level_option: bool,
) -> &'a [LevelResult] {
    let levels = &result.levels;
    let same = levels
        .iter()
        .position(|row| normalize_level(&row.level) == expected);
    let index = same.or(levels.len().checked_sub(1));
    match index {
        Some(at) if !has_level_option => levels.get(at..=at).unwrap_or_default(),
        _ => levels,
    }
}

/// Converts the name of a level to the checkers' spelling.
fn normalize_level(level: &str) -> String {
    level.trim().to_lowercase().replace([' ', '_'], "-")
}

/// Removes credentials from an address. Drops all URL parameters, since a password under a
/// misspelled name would not be masked.
fn redact_address(address: &str) -> String {
    let masked = secrets::mask_arguments(&[address.to_owned()]).concat();
    match masked.split_once('?') {
        Some((url, _)) if url.contains("://") => url.to_owned(),
        _ => masked,
    }
}

fn select_levels(database: &SqlDatabase, wanted: &[String]) -> Result<Vec<SqlLevel>, CliError> {
    let known = database.levels();
    if wanted.is_empty() {
        return Ok(known);
    }
    let level = |wanted: &String| {
        if let Some((name, begin)) = wanted.split_once('=') {
            return Ok(SqlLevel {
                name: name.trim().to_owned(),
                begin: begin.split(';').map(|it| it.trim().to_owned()).collect(),
            });
        }
        let found = known
            .iter()
            .find(|level| normalize_level(&level.name) == normalize_level(wanted));
        found.cloned().ok_or_else(|| {
            let names: Vec<&str> = known.iter().map(|level| level.name.as_str()).collect();
            usage!(
                "unknown level {wanted:?}; available: {}. Define others with `NAME=STATEMENT`",
                names.join(", ")
            )
        })
    };
    wanted.iter().map(level).collect()
}

/// Runs all cases until a signal arrives, and returns whether one did. Partial results are kept.
fn run_cases(
    test: &IsolationTest,
    result: &mut IsolationResult,
    is_quiet: bool,
) -> Result<bool, CliError> {
    let printed = Cell::new(0);
    let show = |result: &IsolationResult, at: usize| {
        if let Some(lines) = result.format_level(at).filter(|_| !is_quiet) {
            say!("{lines}");
        }
        printed.set(at + 1);
    };
    let stopped = stop::block_on_with_stop("dropping the tables", async |stop| {
        let reason = {
            let answering = test.run_all_levels(result, show);
            tokio::select! {
                done = answering => done.err().map(|reason| reason.text),
                _ = stop.wait_for(|stop| *stop) => Some("interrupted".to_owned()),
            }
        };
        // Drop the tables even after an error or a signal.
        let remaining = test.clean_up().await;
        if let Some(mut reason) = reason {
            if remaining.contains(&test.table) {
                reason += &format!("; a table `{}` may remain", test.table);
            }
            result.stopped = Some(secrets::mask_secrets(&reason));
        }
    });
    // Print the levels that were not printed yet, such as one that was interrupted.
    (printed.get()..result.levels.len()).for_each(|at| show(result, at));
    stopped.map_err(|e| CliError::new(exit::HARNESS_ERROR, e))
}
