//! The files of a run directory: reads the record, and writes the results.
//!
//! | module | what it does |
//! |---|---|
//! | `logs` | the output of nodes, on the run's clock |
//! | `data` | tells the nodes' data from the record, and frees its space |
//! | `seal` | finishes the logs when the nodes have stopped, and masks their secrets |

pub(crate) mod data;
pub(crate) mod logs;
pub(crate) mod seal;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tribunal_nemesis::RegisteredFault;
use tribunal_results::assertion::{AssertionLine, AssertionTally};
use tribunal_results::history::endpoint::CLIENTS;
use tribunal_results::history::journal::{self, Journal};
use tribunal_results::history::message;
use tribunal_results::history::request::RequestLog;
use tribunal_results::report::account::Account;
use tribunal_results::report::futures::FutureShare;
use tribunal_results::report::{self, RunReport, TimedLog};
use tribunal_results::run::{KEY_SUFFIX, RunDir, RunInfo};
use tribunal_results::verdict::gap::{Gap, GapKind};
use tribunal_results::{Anomaly, History, MessageJournal, NodeLog, RunVerdict};
use tribunal_targets::files::read_tail;

use self::data::ACCOUNT_FILE;
pub(crate) use self::data::ASSERTIONS;
use self::logs::STREAMS;
use crate::program::paths::write_atomically;
use crate::suite;
use crate::suite::plan::Plan;

const CHUNK_BYTES: usize = 1 << 18;
/// The name of the file with the results of `replay --when`, which forks many runs from instants of
/// a recorded run.
pub(crate) const FUTURES_FILE: &str = "futures.json";
/// The name of the file with the resolved Compose project.
const COMPOSE_FILE: &str = "compose.json";
/// The name of client programs in reports.
const CLIENT_NAME: &str = "a client";
/// How much of the end of a node's output is read, in bytes.
pub(crate) const LOG_BYTES_MAX: u64 = 1 << 20;
/// The size in bytes above which a history is not read if only a summary line needs it.
const HISTORY_READ_MAX: u64 = 64 << 20;
/// The size in bytes above which a request log is not read.
const REQUESTS_READ_MAX: u64 = 512 << 20;

/// Reads a history file.
///
/// # Errors
/// If the file cannot be opened or is not a history. The error includes the line number.
pub(crate) fn history(path: &Path) -> anyhow::Result<Journal> {
    journal::read(open_buffered(path)?)
        .with_context(|| format!("{} is not a history", path.display()))
}

/// Reads the message journal of a run; an empty one if it has none.
pub(crate) fn messages_of(dir: &RunDir) -> anyhow::Result<MessageJournal> {
    let path = dir.messages();
    match path.try_exists() {
        Ok(false) => Ok(MessageJournal::default()),
        _ => messages(&path),
    }
}

/// Reads a message journal.
///
/// # Errors
/// If the file cannot be opened or is not a message journal. The error includes the line number.
pub(crate) fn messages(path: &Path) -> anyhow::Result<MessageJournal> {
    message::read(open_buffered(path)?)
        .with_context(|| format!("{} is not a message journal", path.display()))
}

fn open_buffered(path: &Path) -> anyhow::Result<BufReader<File>> {
    let file = File::open(path).with_context(|| format!("cannot open {}", path.display()))?;
    Ok(BufReader::with_capacity(CHUNK_BYTES, file))
}

/// The file with the positions and hashes of replicas, if they report any.
pub(crate) fn replicas_file(dir: &RunDir) -> PathBuf {
    dir.path().join("replicas.jsonl")
}

/// The assertion files of a run, each with the name of its writer.
pub(crate) fn assertion_files(dir: &RunDir) -> Vec<(String, PathBuf)> {
    let nodes = std::fs::read_dir(dir.nodes()).into_iter().flatten();
    let nodes = nodes.flatten().map(|node| {
        let name = node.file_name().to_string_lossy().into_owned();
        (name, node.path())
    });
    let sources = nodes.chain([(CLIENT_NAME.to_owned(), dir.clients())]);
    let files = sources.map(|(name, directory)| (name, directory.join(ASSERTIONS)));
    files.filter(|(_, file)| file.exists()).collect()
}

/// The assertion records of a run, grouped by writer.
pub(crate) fn assertion_logs(dir: &RunDir) -> Vec<NodeLog> {
    let files = assertion_files(dir).into_iter();
    files
        .map(|(name, file)| read_assertion_log(name, &file))
        .collect()
}

/// The assertion records of the clients, if there are any.
pub(crate) fn client_log(dir: &RunDir) -> Option<NodeLog> {
    let log = read_assertion_log(CLIENT_NAME.into(), &dir.clients().join(ASSERTIONS));
    (!log.lines.is_empty()).then_some(log)
}

fn read_assertion_log(name: String, file: &Path) -> NodeLog {
    NodeLog {
        node: name.into(),
        lines: read_assertion_lines(file),
    }
}

/// Reads all lines of a file of collected assertions. The collector has already limited the file's
/// size. If the file is unreadable or damaged, the result includes an extra JSON line whose
/// `problem` field describes the damage.
pub(crate) fn read_assertion_lines(file: &Path) -> Vec<String> {
    let problem = |text: String| {
        let text = serde_json::Value::from(text);
        format!(r#"{{"time":0,"start":0,"problem":{text}}}"#)
    };
    let bytes = match std::fs::read(file) {
        Ok(bytes) => bytes,
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => return Vec::new(),
        Err(e) => return vec![problem(format!("has an unreadable {ASSERTIONS}: {e}"))],
    };
    let text = String::from_utf8_lossy(&bytes);
    let (mut lines, damaged): (Vec<String>, Vec<String>) = text
        .lines()
        .map(str::to_owned)
        .partition(|line| AssertionLine::of(line).is_some());
    if let count @ 1.. = damaged.len() {
        lines.push(problem(format!(
            "has unparsable lines in {ASSERTIONS} ({count})"
        )));
    }
    lines
}

/// Adds all assertion records of a run to the tally.
pub(crate) fn tally_assertions(dir: &RunDir, tally: &mut AssertionTally) {
    for log in assertion_logs(dir) {
        let lines = log.lines.iter().filter_map(|line| AssertionLine::of(line));
        lines.for_each(|line| tally.add(&line));
    }
}

/// Reads the last lines of each node and of the adapters, as many as a report shows.
pub(crate) fn read_timed_logs(dir: &RunDir, nodes: &[String]) -> Vec<TimedLog> {
    let read_node = |node: &String| {
        let mut lines = Vec::new();
        for name in STREAMS {
            lines.extend(logs::read_last_lines(&dir.node(node).join(name)));
        }
        let assertions = read_tail(&dir.node(node).join(ASSERTIONS), 0, LOG_BYTES_MAX);
        let assertions = assertions.iter().flat_map(|text| text.lines());
        let time_of = |line| AssertionLine::of(line).map(|assertion| assertion.time);
        lines.extend(assertions.map(|line| (time_of(line), line.into())));
        lines.sort_by_key(|(time, _)| *time);
        TimedLog {
            node: node.as_str().into(),
            lines,
        }
    };
    let adapters = TimedLog {
        node: CLIENTS.into(),
        lines: logs::read_last_lines(&logs::adapter_log(dir)),
    };
    let adapters = (!adapters.lines.is_empty()).then_some(adapters);
    nodes.iter().map(read_node).chain(adapters).collect()
}

/// Reads `run.json` and `verdict.json`.
pub(crate) fn read(dir: &RunDir) -> anyhow::Result<(RunInfo, RunVerdict)> {
    Ok((read_json(&dir.info())?, read_json(&dir.verdict())?))
}

/// Reads a JSON file of a run.
pub(crate) fn read_json<T: DeserializeOwned>(path: &Path) -> anyhow::Result<T> {
    let text = std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
    serde_json::from_slice(&text).with_context(|| format!("cannot parse {}", path.display()))
}

/// The file with the waits and silences on the links of a run, from which a search learns timeouts.
pub(crate) fn waits_file(dir: &RunDir) -> PathBuf {
    dir.path().join("waits.json")
}

/// The file with the proof that a run's failure has been fixed since.
pub(crate) fn fix_file(dir: &RunDir) -> PathBuf {
    dir.path().join("fixed.json")
}

/// Writes `run.json`.
pub(crate) fn write_info(dir: &RunDir, info: &RunInfo) -> anyhow::Result<()> {
    write_json(&dir.info(), info)
}

/// Writes the resolved Compose project of a plan, if it has one, without its secrets.
pub(crate) fn write_compose_project(dir: &RunDir, plan: &Plan) -> anyhow::Result<()> {
    suite::compose::masked_project(plan).map_or(Ok(()), |project| {
        write_json(&dir.path().join(COMPOSE_FILE), &project)
    })
}

/// Writes `verdict.json` and `run.json`, and renders the reports. If the history cannot be read,
/// the report omits it.
pub(crate) fn write_all(
    dir: &RunDir,
    info: &RunInfo,
    verdict: &RunVerdict,
    plan: &Plan,
) -> anyhow::Result<()> {
    write_json(&dir.verdict(), verdict)?;
    write_info(dir, info)?;
    let history = history_for_display(dir, info).map_or_else(
        |e| {
            tracing::warn!("the report shows no history: {e:#}");
            History::default()
        },
        |journal| journal.history,
    );
    let messages = messages_of(dir).unwrap_or_else(|e| {
        tracing::warn!("the report shows no messages: {e:#}");
        MessageJournal::default()
    });
    let logs = read_timed_logs(dir, &info.nodes);
    let plan_yaml = suite::plan_to_yaml(plan).context("cannot serialize the plan as YAML")?;
    let mut colours = colours();
    colours.extend(plan.parts.faults.iter().map(fault_colour_entry));
    let futures: Vec<FutureShare> = read_json(&dir.path().join(FUTURES_FILE)).unwrap_or_default();
    let shown = for_display(info, verdict)?;
    let report = RunReport {
        futures: &futures,
        info,
        verdict: &shown,
        history: &history,
        messages: (!messages.events.is_empty()).then_some(&messages),
        logs: &logs,
        plan_yaml: &plan_yaml,
        colours: &colours,
        cutting: &list_cutting_faults(&plan.parts.faults),
    };
    let requests = verdict
        .headline()
        .and_then(|_| requests_for_display(dir, info));
    let account = write_account(dir, &report)?;
    let merged = account.merge_logs(logs::read_excerpts(dir, &info.nodes, &account), &history);
    let html =
        report::html::render_with_logs(&report, &requests.unwrap_or_default(), (&account, &merged))
            .context("cannot render the report")?;
    write_file(&dir.report(), html.as_bytes())?;
    let runs = [(info, verdict)];
    let junit = report::junit::render(&runs).context("cannot render the JUnit report")?;
    write_file(&dir.junit(), junit.as_bytes())?;
    let summary = report::markdown::render(&runs);
    write_file(&dir.summary(), summary.as_bytes())
}

fn write_account(dir: &RunDir, report: &RunReport<'_>) -> anyhow::Result<Account> {
    let mut account = Account::new(report.verdict, report.history);
    if report.verdict.headline().is_some() {
        account.add(logs::find_account_lines(
            dir,
            &report.info.nodes,
            &account,
            report.history,
        ));
        write_json(&dir.path().join(ACCOUNT_FILE), &account)?;
    }
    Ok(account)
}

/// The account of the run's first anomaly; empty for a run of an earlier release.
pub(crate) fn read_account(dir: &RunDir) -> Account {
    read_json(&dir.path().join(ACCOUNT_FILE)).unwrap_or_default()
}

/// Removes the run's key suffix from a text. The suffix only separates the data of different runs.
pub(crate) fn without_key_suffix<'a>(info: &RunInfo, text: &'a str) -> Cow<'a, str> {
    match info.machine.get(KEY_SUFFIX) {
        Some(suffix) => text.replace(&format!("-{suffix}"), "").into(),
        None => text.into(),
    }
}

/// Pages show the history without the run's key suffix, so what refers to it must lose the suffix, too.
pub(crate) fn for_display<T: Serialize + DeserializeOwned>(
    info: &RunInfo,
    value: &T,
) -> serde_json::Result<T> {
    serde_json::from_str(&without_key_suffix(info, &serde_json::to_string(value)?))
}

fn history_for_display(dir: &RunDir, info: &RunInfo) -> anyhow::Result<Journal> {
    if !info.machine.contains_key(KEY_SUFFIX) {
        return history(&dir.history());
    }
    let mut reader = journal::JournalReader::default();
    let (mut file, mut line) = (open_buffered(&dir.history())?, Vec::new());
    while file.read_until(b'\n', &mut line)? > 0 {
        reader.take(without_key_suffix(info, &String::from_utf8_lossy(&line)).as_bytes())?;
        line.clear();
    }
    Ok(reader.finish()?)
}

/// Reads the request log without the run's key suffix; `None` if it is absent or unreadable.
fn requests_for_display(dir: &RunDir, info: &RunInfo) -> Option<RequestLog> {
    let path = dir.requests();
    if std::fs::metadata(&path).ok()?.len() > REQUESTS_READ_MAX {
        return None;
    }
    std::fs::read_to_string(&path)
        .and_then(|text| RequestLog::parse(&without_key_suffix(info, &text)))
        .inspect_err(|e| tracing::warn!("cannot read {}: {e}", path.display()))
        .ok()
}

/// Draws the requests around an anomaly for the terminal, as a caption and lines. Returns `None` if
/// there are none, or if the history is too large to read quickly.
pub(crate) fn draw_requests(
    dir: &RunDir,
    info: &RunInfo,
    anomaly: &Anomaly,
) -> Option<(String, Vec<String>)> {
    if std::fs::metadata(dir.history()).ok()?.len() > HISTORY_READ_MAX {
        return None;
    }
    let log = requests_for_display(dir, info)?;
    let history = history_for_display(dir, info).ok()?.history;
    report::requests::draw_lines(&log, &history, &for_display(info, anomaly).ok()?)
}

pub(crate) fn write_json(path: &Path, value: &impl Serialize) -> anyhow::Result<()> {
    let mut json = serde_json::to_vec_pretty(value)?;
    json.push(b'\n');
    write_file(path, &json)
}

fn write_file(path: &Path, content: &[u8]) -> anyhow::Result<()> {
    write_atomically(path, content).with_context(|| format!("cannot write {}", path.display()))
}

/// Describes what all anomalies of a run have in common. Returns `None` if nothing is notable, or
/// if the history is too large to read quickly.
///
/// `verdict` must list each anomaly only [once](RunVerdict::once).
pub(crate) fn common(dir: &RunDir, verdict: &RunVerdict) -> Option<String> {
    let path = dir.history();
    let is_small = || std::fs::metadata(&path).is_ok_and(|file| file.len() <= HISTORY_READ_MAX);
    let is_read = report::common::is_worthwhile(verdict) && is_small();
    let journal = is_read.then(|| history(&path).ok()).flatten()?;
    report::common::of(verdict, &journal.history)
}

/// The names of the faults that partition the network completely, among the built-in faults and
/// `custom_faults`.
pub(crate) fn list_cutting_faults(
    custom_faults: &[&'static dyn RegisteredFault],
) -> Vec<&'static str> {
    let faults = custom_faults.iter().chain(tribunal_nemesis::ALL);
    let cutting = faults.filter(|fault| fault.cuts_links());
    cutting.map(|fault| fault.name()).collect()
}

/// The colour in which reports show each built-in fault.
pub(crate) fn colours() -> BTreeMap<String, String> {
    tribunal_nemesis::ALL
        .iter()
        .map(fault_colour_entry)
        .collect()
}

fn fault_colour_entry(fault: &&'static dyn RegisteredFault) -> (String, String) {
    (fault.name().into(), fault.colour().into())
}

const LOCAL_ENDPOINT_FILE: &str = "local-endpoint.txt";
const LINK_GAPS_FILE: &str = "link-gaps.json";

/// Stores how nodes may have talked beside the fabric, so that a later check has these gaps, too.
pub(crate) fn write_side_channels(
    dir: &RunDir,
    endpoint: Option<&str>,
    gaps: &[Gap],
) -> std::io::Result<()> {
    if let Some(text) = endpoint {
        std::fs::write(dir.path().join(LOCAL_ENDPOINT_FILE), text)?;
    }
    if !gaps.is_empty() {
        std::fs::write(dir.path().join(LINK_GAPS_FILE), serde_json::to_vec(gaps)?)?;
    }
    Ok(())
}

pub(crate) fn read_link_gaps(dir: &RunDir) -> Vec<Gap> {
    let file = dir.path().join(LINK_GAPS_FILE);
    if !file.exists() {
        return Vec::new();
    }
    read_json(&file)
        .unwrap_or_else(|error| vec![Gap::new(GapKind::Unchecked, format!("{error:#}")).required()])
}

pub(crate) fn read_local_endpoint(dir: &RunDir) -> Option<String> {
    std::fs::read_to_string(dir.path().join(LOCAL_ENDPOINT_FILE)).ok()
}
