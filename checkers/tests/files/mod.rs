//! Histories written by hand, and how they are read: see `histories.rs`.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use tribunal_results::history::{journal, message};
use tribunal_results::verdict::EvidenceFloor;
use tribunal_results::{MessageJournal, NodeLog, RunRecord, Validity};

/// A hand-written history, and what a checker must say of it.
pub(crate) struct Case {
    pub(crate) checker: String,
    pub(crate) expected: Validity,
    /// The first anomaly, or why nothing can be said; empty if it is valid.
    pub(crate) what: String,
    /// The history's file, without its ending.
    pub(crate) name: String,
}

/// Where they are.
pub(crate) fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/histories")
}

/// The names of all histories, `FOLDER/NAME`.
pub(crate) fn histories() -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for folder in names_in(&root()) {
        if root().join(&folder).is_dir() {
            let files = names_in(&root().join(&folder));
            let stems = files.iter().filter_map(|file| file.strip_suffix(".jsonl"));
            names.extend(stems.map(|stem| format!("{folder}/{stem}")));
        }
    }
    names
}

fn names_in(folder: &Path) -> Vec<String> {
    let entries = fs::read_dir(folder).unwrap_or_else(|e| panic!("{}: {e}", folder.display()));
    let name = |entry: fs::DirEntry| entry.file_name().to_string_lossy().into_owned();
    let mut names: Vec<String> = entries
        .map(|entry| name(entry.expect("an entry")))
        .collect();
    names.sort();
    names
}

/// The table of expected verdicts: a checker on a line of its own, and under it verdicts with their
/// histories.
pub(crate) fn cases() -> Vec<Case> {
    let table = fs::read_to_string(root().join("verdicts.txt")).expect("the table");
    let lines = table.lines().filter(|line| !line.starts_with('#'));
    let mut cases = Vec::new();
    let mut checker = "";
    for line in lines.filter(|line| !line.is_empty()) {
        let Some((verdict, name)) = line.trim().split_once(' ') else {
            checker = line;
            continue;
        };
        let (expected, what) = verdict.split_once(':').unwrap_or((verdict, ""));
        cases.push(Case {
            checker: checker.to_owned(),
            expected: match expected {
                "valid" => Validity::Valid,
                "invalid" => Validity::Invalid,
                "unknown" => Validity::Unknown,
                _ => panic!("no verdict: {line}"),
            },
            what: what.to_owned(),
            name: name.trim().to_owned(),
        });
    }
    cases
}

/// What is judged: the history with what lies beside it.
pub(crate) fn record(case: &Case) -> RunRecord {
    let path = root().join(format!("{}.jsonl", case.name));
    let file = fs::File::open(&path).unwrap_or_else(|e| panic!("{}: {e}", path.display()));
    let journal = journal::read(std::io::BufReader::new(file))
        .unwrap_or_else(|e| panic!("{}: {e}", path.display()));
    let folder = path.parent().expect("a folder");
    let prefix = format!("{}.", path.file_stem().expect("a name").display());
    let log = |file: &String| {
        let node = file.strip_prefix(&prefix)?.strip_suffix(".log")?;
        let text = fs::read_to_string(folder.join(file)).expect("a log");
        Some(NodeLog {
            node: node.into(),
            lines: text.lines().map(str::to_owned).collect(),
        })
    };
    RunRecord {
        history: journal.history,
        assume: journal.header.assume,
        messages: messages(&path.with_extension("messages")),
        logs: names_in(folder).iter().filter_map(log).collect(),
        floor: EvidenceFloor {
            ok_operations: 4,
            cross_observations: 1,
            concurrency: 2,
            faults_of_each: 1,
            final_reads: 0,
        },
        faults: Vec::new(),
        recovery: Some(10_000_000_000),
        is_run: true,
    }
}

/// The message journal beside a history, if there is one.
fn messages(path: &Path) -> MessageJournal {
    let Ok(file) = fs::File::open(path) else {
        return MessageJournal::default();
    };
    message::read(std::io::BufReader::new(file))
        .unwrap_or_else(|e| panic!("{}: {e}", path.display()))
}
