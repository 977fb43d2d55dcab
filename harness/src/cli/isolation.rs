//! `tribunal isolation`: what the isolation levels of a SQL database really prevent.

use std::cell::Cell;
use std::path::{Path, PathBuf};

use clap::Args;
use jiff::Timestamp;
use tribunal_results::ResultClass;
use tribunal_results::options::HumanDuration;
use tribunal_targets::systems::database::{OwnedTables, SqlDatabase, SqlLevel, unique_table_name};

use super::{CliError, CliResult, check, exit, output, stop};
use crate::isolation::{
    Expectation, IsolationQuestion, IsolationResult, LevelResult, Load, write_page,
};
use crate::program::secrets;

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tribunal isolation postgres://localhost/test
                                           play every case at every level
  tribunal isolation mysql://root:secret@localhost/test --load
                                           also look for the anomalies with random transactions
  tribunal isolation app.db --expect serializable
                                           fail if a SQLite file is not serializable
  tribunal isolation 'python3 duck.py' --name DuckDB
                                           any other database, by a program of 20 lines

Each anomaly has a case of two or three sessions, as in Hermitage.
The report shows what every session asked and got.
TLS: add ?sslmode=verify-full&sslrootcert=CA.pem (PostgreSQL)
or ?ssl-mode=VERIFY_IDENTITY&ssl-ca=CA.pem (MySQL). PG*, ~/.pgpass and MYSQL_PWD apply.
The database gets tables of its own, which are dropped at the end.

Exit codes: 0 done, and the expected level holds · 1 it does not · 2 undecided
64 the address or a level is wrong · 70 the database or the load failed · 130 interrupted")]
pub(super) struct IsolationArgs {
    /// postgres://USER@HOST/DATABASE, mysql://…, a SQLite file, or a command that runs statements
    database: String,
    /// Only this level; may be repeated. `NAME=STATEMENT` begins its transactions with that statement
    #[arg(long, value_name = "LEVEL")]
    level: Vec<String>,
    /// Fail if an anomaly is possible that this level forbids, such as `serializable`
    #[arg(long, value_name = "LEVEL")]
    expect: Option<String>,
    /// Also run random transactions of many clients
    #[arg(long)]
    load: bool,
    /// Duration of each of the two loads at each level
    #[arg(long, value_name = "TIME", value_parser = HumanDuration::parse, default_value = "8s")]
    time: HumanDuration,
    /// Number of clients under load
    #[arg(long, default_value_t = 16)]
    clients: usize,
    /// Under load, a command that disturbs the database now and then
    #[arg(long, value_name = "COMMAND", requires_all = ["load", "heal"])]
    inject: Option<String>,
    /// The command that mends what `--inject` did
    #[arg(long, value_name = "COMMAND", requires = "inject")]
    heal: Option<String>,
    /// What to call the database
    #[arg(long)]
    name: Option<String>,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
    /// Directory for the report
    #[arg(long, value_name = "DIR", default_value = "results/isolation")]
    out: PathBuf,
}

pub(super) fn isolation(args: &IsolationArgs) -> CliResult {
    let database = SqlDatabase::at(&args.database).map_err(|why| usage!("{why}"))?;
    let levels = levels(&database, &args.level)?;
    let expected = args.expect.as_deref().map(expected_level).transpose()?;
    let table = unique_table_name();
    let started = Timestamp::now().strftime("%Y%m%dT%H%M%SZ");
    let directory = args
        .out
        .join(format!("{started}-{}", &table["tribunal_".len()..]));
    let is_new_file = database
        .file()
        .is_some_and(|file| file.symlink_metadata().is_err());
    let question = IsolationQuestion {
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
    let was_stopped = ask(&question, &mut result, args.json)?;
    if result.levels.is_empty() {
        let why = result.stopped.unwrap_or_default();
        return Err(usage!("{}: {why}", shown(&args.database)));
    }
    write_page(&result, &directory).map_err(|e| CliError::new(exit::HARNESS_ERROR, e))?;
    print(args, &result, &directory)?;
    if let Some(why) = &result.stopped {
        let bad = output::BAD;
        note!("{bad}error: {bad:#}{}: {why}", shown(&args.database));
        return Ok(match was_stopped {
            true => exit::INTERRUPTED,
            false => exit::HARNESS_ERROR,
        });
    }
    Ok(match expected {
        Some(expected) => judge(args, &result, &expected),
        None => judge_completeness(&result),
    })
}

/// The exit code if no level is expected: every cell must be decided.
fn judge_completeness(result: &IsolationResult) -> u8 {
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

/// The level of the checkers that is expected.
fn expected_level(name: &str) -> Result<String, CliError> {
    let level = check::options::level(&named(name))?;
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
            "`{name}` also promises the order of {order}, at which no case looks; expect `{base}`, or \
             run the target `sql` in a suite"
        )),
        None => Ok(level),
    }
}

/// Prints what follows the table, or everything as JSON.
fn print(args: &IsolationArgs, result: &IsolationResult, directory: &Path) -> Result<(), CliError> {
    if args.json {
        let json = serde_json::to_string_pretty(result);
        say!(
            "{}",
            json.map_err(|e| CliError::new(exit::HARNESS_ERROR, e))?
        );
    } else {
        let faint = output::FAINT;
        let legend = Some(result.legend()).filter(|legend| !legend.is_empty());
        if let Some(legend) = legend {
            say!("\n{faint}{legend}{faint:#}");
        }
        let doubts = result.levels.iter().flat_map(LevelResult::doubts);
        doubts.for_each(|doubt| say!("{doubt}"));
        say!(
            "{faint}report{faint:#}  {}",
            directory.join("report.html").display()
        );
    }
    Ok(())
}

/// Compares what was found with the expected level, and returns the exit code.
fn judge(args: &IsolationArgs, result: &IsolationResult, expected: &str) -> u8 {
    let mut classes = Vec::new();
    for row in meant(result, expected, !args.level.is_empty()) {
        let place = format!("{} at {:?}", result.database, row.level);
        let (style, class, said) = match row.compare_with_level(expected) {
            Expectation::Holds => (
                output::GOOD,
                ResultClass::Pass,
                format!("{place} prevents what {expected} forbids"),
            ),
            Expectation::Broken(anomaly) => (
                output::BAD,
                ResultClass::Violation,
                format!("{place} allows {anomaly}, which {expected} forbids"),
            ),
            Expectation::Open => (
                output::UNSURE,
                ResultClass::Inconclusive,
                format!("it is undecided whether {place} prevents what {expected} forbids"),
            ),
        };
        note!("{style}{}: {style:#}{said}", class.name());
        classes.push(class);
    }
    ResultClass::combine(classes).map_or(exit::INSUFFICIENT, ResultClass::exit_code)
}

/// The levels that an expectation is about: all that were asked for, or else that of the same name,
/// or the strongest.
fn meant<'a>(result: &'a IsolationResult, expected: &str, are_chosen: bool) -> &'a [LevelResult] {
    let levels = &result.levels;
    let same = levels.iter().position(|it| named(&it.level) == expected);
    let one = same.or(levels.len().checked_sub(1));
    match one {
        Some(at) if !are_chosen => levels.get(at..=at).unwrap_or_default(),
        _ => levels,
    }
}

/// A level as the checkers write it.
fn named(level: &str) -> String {
    level.trim().to_lowercase().replace([' ', '_'], "-")
}

/// The address without its credentials, and without the parameters of a URL: a misspelled name of a
/// password would not be recognised.
fn shown(address: &str) -> String {
    let masked = secrets::mask_arguments(&[address.to_owned()]).concat();
    match masked.split_once('?') {
        Some((url, _)) if url.contains("://") => url.to_owned(),
        _ => masked,
    }
}

fn levels(database: &SqlDatabase, wanted: &[String]) -> Result<Vec<SqlLevel>, CliError> {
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
            .find(|level| named(&level.name) == named(wanted));
        found.cloned().ok_or_else(|| {
            let names: Vec<&str> = known.iter().map(|level| level.name.as_str()).collect();
            usage!(
                "no level {wanted:?} is known; there are {}, and `NAME=STATEMENT` for others",
                names.join(", ")
            )
        })
    };
    wanted.iter().map(level).collect()
}

/// Plays everything until a signal. What was found out until then is in the result.
fn ask(
    question: &IsolationQuestion,
    result: &mut IsolationResult,
    is_quiet: bool,
) -> Result<bool, CliError> {
    let shown = Cell::new(0);
    let show = |result: &IsolationResult, at: usize| {
        if let Some(lines) = result.lines(at).filter(|_| !is_quiet) {
            say!("{lines}");
        }
        shown.set(at + 1);
    };
    let stopped = stop::block_on("dropping the tables", async |stop| {
        let why = {
            let answering = question.answer(result, show);
            tokio::select! {
                done = answering => done.err().map(|why| why.text),
                _ = stop.wait_for(|stop| *stop) => Some("interrupted".to_owned()),
            }
        };
        let remaining = question.clean_up().await;
        if let Some(mut why) = why {
            if remaining.contains(&question.table) {
                why += &format!("; a table `{}` may remain", question.table);
            }
            result.stopped = Some(secrets::mask(&why));
        }
    });
    (shown.get()..result.levels.len()).for_each(|at| show(result, at));
    stopped.map_err(|e| CliError::new(exit::HARNESS_ERROR, e))
}
