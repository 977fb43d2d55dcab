//! The files of a run directory: reads the record, and writes the results.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead as _, BufReader, Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tribunal_nemesis::Fault;
use tribunal_results::assertion::{AssertionLine, AssertionTally};
use tribunal_results::journal::{self, Journal};
use tribunal_results::report::futures::FutureShare;
use tribunal_results::report::{self, RunReport};
use tribunal_results::run::{RunDir, RunInfo};
use tribunal_results::{History, MessageJournal, NodeLog, RunVerdict, message};

use crate::suite;
use crate::suite::plan::Plan;

const CHUNK_BYTES: usize = 1 << 18;
/// The file with what `replay --when` found.
pub(crate) const FUTURES: &str = "futures.json";
/// The directory of a run with what the programs of its clients write.
const CLIENTS: &str = "clients";
/// How reports call these programs.
const A_CLIENT: &str = "a client";
/// The file with what the assertions of a node or of all clients said.
pub(crate) const ASSERTIONS: &str = "assertions.jsonl";
/// How much of the end of a node's output is read, in bytes.
pub(crate) const LOG_BYTES_MAX: u64 = 1 << 20;
/// Log lines of each node in the report.
const LOG_LINES_MAX: usize = 4_000;
/// The largest history that is read for one line on the terminal, in bytes.
const HISTORY_READ_MAX: u64 = 64 << 20;

/// Reads a history file.
///
/// # Errors
/// If it cannot be opened, or is not a history: then the line and the reason.
pub fn history(path: &Path) -> anyhow::Result<Journal> {
    journal::read(open(path)?).with_context(|| format!("{} is not a history", path.display()))
}

/// Reads the message journal of a run; an empty one if it has none.
pub fn messages_of(dir: &RunDir) -> anyhow::Result<MessageJournal> {
    let path = dir.messages();
    match path.try_exists() {
        Ok(false) => Ok(MessageJournal::default()),
        _ => messages(&path),
    }
}

/// Reads a message journal.
///
/// # Errors
/// If it cannot be opened, or is not a message journal: then the line and the reason.
pub fn messages(path: &Path) -> anyhow::Result<MessageJournal> {
    message::read(open(path)?)
        .with_context(|| format!("{} is not a message journal", path.display()))
}

fn open(path: &Path) -> anyhow::Result<BufReader<File>> {
    let file = File::open(path).with_context(|| format!("cannot open {}", path.display()))?;
    Ok(BufReader::with_capacity(CHUNK_BYTES, file))
}

/// Reads the end of what a node printed: first standard error, then standard output, then what its
/// assertions said.
pub fn log(dir: &RunDir, node: &str) -> NodeLog {
    let mut lines = Vec::new();
    for name in ["stderr", "stdout", ASSERTIONS] {
        if let Ok(text) = read_end(&dir.node(node).join(name), 0, LOG_BYTES_MAX) {
            lines.extend(text.lines().map(str::to_owned));
        }
    }
    NodeLog {
        node: node.into(),
        lines,
    }
}

/// The directory of a run with what the programs of its clients write.
pub(crate) fn clients(dir: &RunDir) -> PathBuf {
    dir.path().join(CLIENTS)
}

/// The files with what assertions said in a run, and who wrote them.
pub(crate) fn assertion_files(dir: &RunDir) -> Vec<(String, PathBuf)> {
    let nodes = std::fs::read_dir(dir.nodes()).into_iter().flatten();
    let nodes = nodes.flatten().map(|node| {
        let name = node.file_name().to_string_lossy().into_owned();
        (name, node.path())
    });
    let all = nodes.chain([(A_CLIENT.to_owned(), clients(dir))]);
    let files = all.map(|(name, place)| (name, place.join(ASSERTIONS)));
    files.filter(|(_, file)| file.exists()).collect()
}

/// What assertions said in a run, by who wrote it.
pub(crate) fn assertion_logs(dir: &RunDir) -> Vec<NodeLog> {
    let files = assertion_files(dir).into_iter();
    files
        .map(|(name, file)| assertion_log(name, &file))
        .collect()
}

/// What the assertions of the clients said, if they have any.
pub(crate) fn client_log(dir: &RunDir) -> Option<NodeLog> {
    let log = assertion_log(A_CLIENT.into(), &clients(dir).join(ASSERTIONS));
    (!log.lines.is_empty()).then_some(log)
}

fn assertion_log(name: String, file: &Path) -> NodeLog {
    NodeLog {
        node: name.into(),
        lines: assertion_lines(file),
    }
}

/// Reads a whole file of collected assertions, whose size the collector limits. If the file is
/// unreadable or damaged, a line with a `problem` says so.
pub(crate) fn assertion_lines(file: &Path) -> Vec<String> {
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

/// Adds what all assertions of a run said to the tally.
pub(crate) fn tally_assertions(dir: &RunDir, tally: &mut AssertionTally) {
    for log in assertion_logs(dir) {
        let lines = log.lines.iter().filter_map(|line| AssertionLine::of(line));
        lines.for_each(|line| tally.add(&line));
    }
}

/// Reads the end of a file: what comes after `since`, but at most the last `max` bytes.
pub(crate) fn read_end(path: &Path, since: u64, max: u64) -> std::io::Result<String> {
    let mut file = File::open(path)?;
    let length = file.metadata()?.len();
    file.seek(SeekFrom::Start(since.max(length.saturating_sub(max))))?;
    let mut bytes = Vec::new();
    file.take(max).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Reads the last lines that a node printed, as many as a report shows.
pub fn last_lines(dir: &RunDir, node: &str) -> NodeLog {
    let mut log = log(dir, node);
    let excess = log.lines.len().saturating_sub(LOG_LINES_MAX);
    log.lines.drain(..excess);
    log
}

/// Reads `run.json` and `verdict.json`.
pub fn read(dir: &RunDir) -> anyhow::Result<(RunInfo, RunVerdict)> {
    Ok((read_json(&dir.info())?, read_json(&dir.verdict())?))
}

/// Reads a JSON file of a run.
pub fn read_json<T: DeserializeOwned>(path: &Path) -> anyhow::Result<T> {
    let text = std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
    serde_json::from_slice(&text).with_context(|| format!("cannot understand {}", path.display()))
}

/// Writes `run.json`.
pub fn write_info(dir: &RunDir, info: &RunInfo) -> anyhow::Result<()> {
    write_json(dir, &dir.info(), info)
}

/// Writes `verdict.json` and `run.json`, and draws the reports from the record. If the history
/// cannot be read, the report shows none.
pub fn write_all(
    dir: &RunDir,
    info: &RunInfo,
    verdict: &RunVerdict,
    plan: &Plan,
) -> anyhow::Result<()> {
    write_json(dir, &dir.verdict(), verdict)?;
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
    let logs: Vec<NodeLog> = info.nodes.iter().map(|it| last_lines(dir, it)).collect();
    let plan_yaml = suite::plan_to_yaml(plan).context("cannot put the plan into YAML")?;
    let mut colours = colours();
    colours.extend(plan.parts.faults.iter().map(colour));
    let futures: Vec<FutureShare> = read_json(&dir.path().join(FUTURES)).unwrap_or_default();
    // The keys in proofs must match those of the history.
    let shown = serde_json::from_str(&without_key_suffix(info, &serde_json::to_string(verdict)?))?;
    let report = RunReport {
        futures: &futures,
        info,
        verdict: &shown,
        history: &history,
        messages: (!messages.events.is_empty()).then_some(&messages),
        logs: &logs,
        plan_yaml: &plan_yaml,
        colours: &colours,
        cutting: &cutting(&plan.parts.faults),
    };
    let html = report::html::render(&report).context("cannot draw the report")?;
    write(dir, &dir.report(), html.as_bytes())?;
    let runs = [(info, verdict)];
    let junit = report::junit::render(&runs).context("cannot write JUnit")?;
    write(dir, &dir.junit(), junit.as_bytes())?;
    let summary = report::markdown::render(&runs);
    write(dir, &dir.summary(), summary.as_bytes())
}

/// The fact in `run.json` with the random text that follows all keys of the run, after a hyphen.
pub(crate) const KEY_SUFFIX: &str = "key suffix";

/// A text with the keys as the workload names them. The suffix only keeps runs apart.
pub(crate) fn without_key_suffix<'a>(info: &RunInfo, text: &'a str) -> Cow<'a, str> {
    match info.machine.get(KEY_SUFFIX) {
        Some(suffix) => text.replace(&format!("-{suffix}"), "").into(),
        None => text.into(),
    }
}

fn history_for_display(dir: &RunDir, info: &RunInfo) -> anyhow::Result<Journal> {
    if !info.machine.contains_key(KEY_SUFFIX) {
        return history(&dir.history());
    }
    let mut reader = journal::JournalReader::default();
    let (mut file, mut line) = (open(&dir.history())?, Vec::new());
    while file.read_until(b'\n', &mut line)? > 0 {
        reader.take(without_key_suffix(info, &String::from_utf8_lossy(&line)).as_bytes())?;
        line.clear();
    }
    Ok(reader.finish()?)
}

fn write_json(dir: &RunDir, path: &Path, value: &impl Serialize) -> anyhow::Result<()> {
    let mut json = serde_json::to_vec_pretty(value)?;
    json.push(b'\n');
    write(dir, path, &json)
}

fn write(dir: &RunDir, path: &Path, content: &[u8]) -> anyhow::Result<()> {
    dir.write(path, content)
        .with_context(|| format!("cannot write {}", path.display()))
}

/// Describes what all anomalies of a run have in common, if that is striking. `verdict` must hold
/// each anomaly [once](RunVerdict::once). Returns `None` for a large history; its report says it.
pub fn common(dir: &RunDir, verdict: &RunVerdict) -> Option<String> {
    let path = dir.history();
    let is_small = || std::fs::metadata(&path).is_ok_and(|file| file.len() <= HISTORY_READ_MAX);
    let is_read = report::common::is_worthwhile(verdict) && is_small();
    let journal = is_read.then(|| history(&path).ok()).flatten()?;
    report::common::of(verdict, &journal.history)
}

/// The names of the faults that let nothing through their links. `own` are those that a test added.
pub fn cutting(own: &[&'static dyn Fault]) -> Vec<&'static str> {
    let all = own.iter().chain(tribunal_nemesis::ALL);
    let cutting = all.filter(|fault| fault.cuts_links());
    cutting.map(|fault| fault.name()).collect()
}

/// The colour in which reports show each built-in fault.
pub fn colours() -> BTreeMap<String, String> {
    tribunal_nemesis::ALL.iter().map(colour).collect()
}

fn colour(fault: &&'static dyn Fault) -> (String, String) {
    (fault.name().into(), fault.colour().into())
}
