//! Every anomaly in plain words, with the history that shows it.
//!
//! An entry says what was seen, what it means for users of the system, and which mistakes cause it.
//! Its example is one of the hand-written histories that the checkers are tested with.
//!
//! | module | anomalies of |
//! |---|---|
//! | `values` | registers, sessions and causal order |
//! | `objects` | queues, sets, lists, counters, identifiers, caches |
//! | `transactions` | isolation levels |
//! | `exclusion` | locks, leases, fencing tokens, semaphores |
//! | `replicas` | replicas, clocks, messages, and nodes themselves |

mod exclusion;
mod objects;
mod replicas;
mod transactions;
mod values;

use tribunal_results::journal::{self, ReadError};
use tribunal_results::{Nanos, NodeLog, RunRecord, message};

use crate::catalogue::ALL;
use crate::checker::Checker;
use crate::transactions::dependencies;

/// An anomaly in plain words.
#[derive(Clone, Copy, Debug)]
pub struct AnomalyEntry {
    /// Its name, as in verdicts and `expect:`.
    pub name: &'static str,
    /// What was seen, and what that means. The first sentence is also shown alone, in lists.
    pub what: &'static str,
    /// Mistakes that cause it.
    pub cause: &'static str,
    /// The smallest history that shows it.
    pub example: AnomalyExample,
}

/// A history in which one checker finds an anomaly, with the files that belong to it.
#[derive(Clone, Copy, Debug)]
pub struct AnomalyExample {
    /// The checker's name.
    pub checker: &'static str,
    /// The history, in the format of `history.jsonl`.
    pub history: &'static str,
    /// The message journal, in the format of `messages.jsonl`, if there is one.
    pub messages: Option<&'static str>,
    /// The log of the first node, if there is one.
    pub log: Option<&'static str>,
}

impl AnomalyExample {
    /// The record that is judged.
    ///
    /// # Errors
    /// If the history or the message journal is malformed.
    pub fn record(&self) -> Result<RunRecord, ReadError> {
        let journal = journal::read(self.history.as_bytes())?;
        let messages = self.messages.map(|text| message::read(text.as_bytes()));
        let first = journal.header.nodes.first().cloned();
        let log = |text: &str| NodeLog {
            node: first.unwrap_or_default().into(),
            lines: text.lines().map(str::to_owned).collect(),
        };
        Ok(RunRecord {
            history: journal.history,
            assume: journal.header.assume,
            messages: messages.transpose()?.unwrap_or_default(),
            logs: self.log.map(log).into_iter().collect(),
            recovery: Some(RECOVERY),
            is_run: true,
            ..RunRecord::default()
        })
    }
}

/// The cause of what nobody wrote in this run, where the system had it before.
macro_rules! left_before {
    () => {
        "Data that was in the system before the run, from an earlier run or from others: have \
         `reset` empty the system, or say with `initial` what it holds."
    };
}

/// The test history of that name, and a file beside it.
macro_rules! example {
    ($checker:literal, $name:literal) => {
        example!($checker, $name, None, None)
    };
    ($checker:literal, $name:literal, messages) => {
        example!($checker, $name, Some(example!(@$checker, $name, ".messages")), None)
    };
    ($checker:literal, $name:literal, log) => {
        example!($checker, $name, None, Some(example!(@$checker, $name, ".n1.log")))
    };
    // From the folder of another checker.
    ($checker:literal, in $folder:literal, $name:literal) => {
        $crate::catalogue::glossary::AnomalyExample {
            checker: $checker,
            ..example!($folder, $name)
        }
    };
    ($checker:literal, $name:literal, $messages:expr, $log:expr) => {
        $crate::catalogue::glossary::AnomalyExample {
            checker: $checker,
            history: example!(@$checker, $name, ".jsonl"),
            messages: $messages,
            log: $log,
        }
    };
    (@$checker:literal, $name:literal, $end:literal) => {
        include_str!(concat!("../../../tests/histories/", $checker, "/", $name, $end))
    };
}
use {example, left_before};

earlier_names!(catalogue::glossary);

/// The order that an anomaly of transactions depends on, besides the values that were read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AnomalyOrder {
    /// None.
    Data,
    /// The order of each client's own transactions (`…-process`).
    Sessions,
    /// Real time: one transaction completed before another was invoked (`…-realtime`).
    RealTime,
}

/// Every entry.
pub fn entries() -> impl Iterator<Item = &'static AnomalyEntry> {
    let all = [
        values::ENTRIES,
        objects::ENTRIES,
        transactions::ENTRIES,
        exclusion::ENTRIES,
        replicas::ENTRIES,
    ];
    all.into_iter().flatten()
}

/// How long the systems of the examples may take to recover after all faults are healed.
const RECOVERY: Nanos = 10_000_000_000;

/// What papers call anomalies (Berenson et al. 1995; Bailis et al. 2013), each with its name here.
const ALSO: [(&str, &str); 7] = [
    ("P0", "G0"),
    ("P1", "G1a"),
    ("P4", "lost-update"),
    ("A5A", "G-single"),
    ("A5B", "G2-item"),
    ("OTV", "non-monotonic-read"),
    ("PMP", "phantom"),
];

/// The entry of an anomaly, and the order that the anomaly depends on.
pub fn find(name: &str) -> Option<(&'static AnomalyEntry, AnomalyOrder)> {
    let called = ALSO.iter().find(|(other, _)| *other == name);
    let name = called.map_or(name, |(_, here)| here);
    let of = |name: &str| entries().find(|entry| entry.name == name);
    let ending = [
        ("-process", AnomalyOrder::Sessions),
        ("-realtime", AnomalyOrder::RealTime),
    ];
    let rests = |(end, order)| Some((of(name.strip_suffix(end)?)?, order));
    let exactly = of(name).map(|entry| (entry, AnomalyOrder::Data));
    exactly.or_else(|| ending.into_iter().find_map(rests))
}

/// The checkers that find an anomaly.
pub fn finders(name: &str) -> impl Iterator<Item = &'static dyn Checker> {
    let finds = move |checker: &&&dyn Checker| checker.anomalies().contains(&name);
    ALL.iter().filter(finds).copied()
}

/// The weakest transaction models that forbid an anomaly; empty for anomalies of single objects.
pub fn forbidden_by(name: &str) -> Vec<String> {
    dependencies::weakest_that_forbid(name)
}
