//! Recognises a history that Maelstrom saved, to judge it as `tribunal maelstrom test` would.
//!
//! The operations alone are not enough: those of `g-counter` are the same as those of a linearizable
//! counter. The workload is taken from the command line in `jepsen.log`, or else from the name of the
//! store's directory, or else from Maelstrom-specific operations in the history.

use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use tribunal_checkers::Checker;
use tribunal_results::import::{ImportedHistory, ImportedObjectKind};
use tribunal_results::{Assumptions, OperationKind};
use tribunal_targets::custom::maelstrom::MaelstromWorkload;

use super::{parse_workload, plan};

/// Number of bytes that are read from the start of `jepsen.log`, where Jepsen logs the command line
/// and the test's options.
const LOG_HEAD_BYTES: u64 = 64 << 10;
/// The default time that replicas get to converge after the last update, in milliseconds. It must
/// be less than the 10 s for which Maelstrom pauses before its final reads, so that those count as
/// final.
const SETTLE_MS: u64 = 5_000;
const DEFAULT_LEVEL: &str = "strict-serializable";

/// Facts about a Maelstrom run, taken from the files next to its history.
pub(in crate::cli) struct MaelstromStore {
    /// The beginning of `jepsen.log`.
    log: Option<String>,
    workload: Option<MaelstromWorkload>,
}

/// How a saved run is judged.
pub(in crate::cli) struct StoreChecks {
    pub(in crate::cli) checkers: Vec<&'static dyn Checker>,
    pub(in crate::cli) assume: Assumptions,
    /// A message for the user about the recognised workload.
    pub(in crate::cli) note: String,
    /// Why the isolation level in `assume` does not cover all models that the run specifies.
    pub(in crate::cli) level_error: Option<String>,
}

impl MaelstromStore {
    /// Returns `None` if the history is Tribunal's, or belongs to another Jepsen test.
    pub(in crate::cli) fn detect(history: &Path) -> Option<Self> {
        if history
            .to_string_lossy()
            .trim_end_matches(".gz")
            .ends_with(".jsonl")
        {
            return None;
        }
        let history = history.canonicalize().ok();
        let directory = history.as_deref().and_then(Path::parent);
        let log = directory.and_then(read_log_head);
        let is_maelstroms =
            |log: &str| log.contains("maelstrom.") || logged_option(log, &["--bin"]).is_some();
        if !log.as_deref().is_none_or(is_maelstroms) {
            return None;
        }
        let name = log
            .as_deref()
            .and_then(|log| logged_option(log, &["-w", "--workload"]));
        // Maelstrom stores a run in `store/WORKLOAD/TIME`.
        let name = name.or_else(|| directory?.parent()?.file_name()?.to_str());
        let workload = name.and_then(|name| parse_workload(name).ok());
        Some(Self { log, workload })
    }

    /// Returns a more complete history file from the run's directory, if there is one. Maelstrom's
    /// `history.edn` lacks the results of the final polls of `kafka`.
    pub(in crate::cli) fn more_complete_history(&self, directory: &Path) -> Option<PathBuf> {
        let text = directory.join("history.txt");
        (self.workload == Some(MaelstromWorkload::Kafka) && text.is_file()).then_some(text)
    }

    /// Returns the data type that the run's workload operates on. Inferring it from the history
    /// could go wrong: a counter that is never read looks like a set, and so does a register whose
    /// read returns a list.
    pub(in crate::cli) fn object_kind(&self) -> Option<ImportedObjectKind> {
        let mut operations = self.workload?.operations().iter();
        operations.find_map(|operation| match operation {
            OperationKind::Increment => Some(ImportedObjectKind::Counter),
            OperationKind::Add => Some(ImportedObjectKind::Set),
            OperationKind::Cas => Some(ImportedObjectKind::Register),
            _ => None,
        })
    }

    /// Chooses the checkers and assumptions for the history in `file`; `None` if nothing shows that
    /// Maelstrom wrote it.
    pub(in crate::cli) fn select_checks(
        &self,
        file: &Path,
        imported: &ImportedHistory,
    ) -> Option<StoreChecks> {
        let workload = self
            .workload
            .filter(|workload| matches_workload(*workload, imported));
        let workload = workload.or_else(|| infer_workload(imported))?;
        let models = self
            .log
            .as_deref()
            .and_then(|log| logged_option(log, &["--consistency-models"]));
        let levels = plan::strictest_levels(models.unwrap_or_default());
        let (level, level_error) = match levels.as_deref() {
            Ok([]) => (DEFAULT_LEVEL, None),
            Ok([level]) => (level.as_str(), None),
            Ok([level, other, ..]) => (
                level.as_str(),
                Some(format!(
                    "the run specifies the levels {level} and {other}, and neither implies the other; \
                     check each with --isolation"
                )),
            ),
            Err(model) => (
                DEFAULT_LEVEL,
                Some(format!(
                    "the run specifies the unknown consistency model {model:?}; choose a level with --isolation"
                )),
            ),
        };
        // Text logs have no timestamps from which final reads could be recognised. But if the run
        // is known to have completed, its last reads are the final ones.
        let is_complete = imported.has_times()
            || imported.marks().final_reads_from.is_some()
            || file.ends_with("history.txt")
            || log_shows_completion(file);
        let settle_ms = match (imported.has_times(), is_complete) {
            (true, _) => final_read_pause_ms(imported).unwrap_or(SETTLE_MS),
            (false, true) => 0,
            (false, false) => SETTLE_MS,
        };

        let mut options = plan::equivalent_workload(workload, settle_ms, level);
        let name = options.as_object_mut()?.remove("type")?;
        let equivalent = tribunal_workloads::find(name.as_str()?)?;
        let mut assume = Assumptions {
            monotone: false,
            ..imported.assume.clone()
        };
        equivalent.assume(&options, &mut assume);
        // These checkers treat the last read as final, which is only sound in a complete run.
        let is_sound = |name: &&&str| is_complete || !["set", "set-full"].contains(name);
        let checkers = equivalent.judges(&options).iter().filter(is_sound);
        Some(StoreChecks {
            checkers: checkers
                .filter_map(|name| tribunal_checkers::find(name))
                .collect(),
            note: describe_checks(workload, &assume, self.log.is_some(), is_complete),
            level_error: level_error.filter(|_| assume.isolation.is_some()),
            assume,
        })
    }
}

fn describe_checks(
    workload: MaelstromWorkload,
    assume: &Assumptions,
    has_log: bool,
    is_complete: bool,
) -> String {
    let detail = match (workload.operations(), &assume.isolation) {
        (_, Some(level)) if has_log => format!(", at {level}"),
        (_, Some(level)) => {
            format!(
                ", at {level}; jepsen.log is missing, so specify any other level with --isolation"
            )
        }
        ([OperationKind::Add | OperationKind::Increment, ..], _) if !is_complete => {
            ": the log lacks \"Run complete\", so no read counts as final".to_owned()
        }
        ([OperationKind::Add | OperationKind::Increment, ..], _) => {
            ": reads may be stale, except for the final reads (--model linearizable forbids stale reads)"
                .to_owned()
        }
        _ => String::new(),
    };
    format!("judged as Maelstrom's workload {}{detail}", workload.name())
}

/// Returns the time between the end of the last update and the first read that is marked as final,
/// in milliseconds, capped at `SETTLE_MS`.
fn final_read_pause_ms(imported: &ImportedHistory) -> Option<u64> {
    let calls = imported.history.calls().iter();
    let updates = calls.filter(|call| call.operation.kind().mutates());
    let last = updates
        .filter_map(|call| Some(call.completed?.time))
        .max()?;
    let pause = imported.marks().final_reads_from?.checked_sub(last)?;
    Some((pause / 1_000_000).min(SETTLE_MS))
}

fn read_log_head(directory: &Path) -> Option<String> {
    let mut head = Vec::new();
    let log = File::open(directory.join("jepsen.log")).ok()?;
    log.take(LOG_HEAD_BYTES).read_to_end(&mut head).ok()?;
    (!head.is_empty()).then(|| String::from_utf8_lossy(&head).into_owned())
}

fn log_shows_completion(log: &Path) -> bool {
    std::fs::read(log).is_ok_and(|log| memchr::memmem::find(&log, b"Run complete").is_some())
}

/// The value of an option in the logged command line. The last occurrence counts.
fn logged_option<'a>(log: &'a str, names: &[&str]) -> Option<&'a str> {
    let (_, rest) = log.split_once("Command line:")?;
    let line = rest.lines().find(|line| !line.trim().is_empty())?;
    // Ignore the words after `--`, which are arguments of the node program.
    let words: Vec<&str> = line
        .split_whitespace()
        .take_while(|word| *word != "--")
        .collect();
    let mut values = words
        .iter()
        .enumerate()
        .filter_map(|(at, word)| match word.split_once('=') {
            Some((name, value)) => names.contains(&name).then_some(value),
            None => words.get(at + 1).copied().filter(|_| names.contains(word)),
        });
    values
        .next_back()
        .map(|value| value.trim_matches(['"', '\'']))
}

/// Whether all operations of the history belong to the workload.
fn matches_workload(workload: MaelstromWorkload, imported: &ImportedHistory) -> bool {
    let mut calls = imported.history.calls().iter();
    calls.all(|call| workload.operations().contains(&call.operation.kind()))
}

fn infer_workload(imported: &ImportedHistory) -> Option<MaelstromWorkload> {
    let is_marked = imported.marks().has_broadcasts || imported.marks().final_reads_from.is_some();
    let eventual = [MaelstromWorkload::Broadcast, MaelstromWorkload::PnCounter];
    eventual
        .into_iter()
        .find(|workload| is_marked && matches_workload(*workload, imported))
}
