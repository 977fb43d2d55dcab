//! An explanation of every anomaly, with a history that shows it.
//!
//! An entry describes the observation, what it means for users of the system, and which bugs cause
//! it. Its example is one of the checkers' test histories.
//!
//! | module | anomalies of |
//! |---|---|
//! | `values` | registers, sessions and causal order |
//! | `objects` | queues, jobs, sets, lists, counters, identifiers, caches |
//! | `feeds` | watches and change feeds |
//! | `transactions` | isolation levels |
//! | `exclusion` | locks, leases, fencing tokens, semaphores |
//! | `replicas` | replicas, clocks, messages, and nodes themselves |

mod exclusion;
mod feeds;
mod objects;
mod replicas;
mod transactions;
mod values;

use tribunal_results::history::journal::{self, ReadError};
use tribunal_results::history::message;
use tribunal_results::history::times::DEFAULT_RECOVERY;
use tribunal_results::{NodeLog, RunRecord};

use crate::catalogue::ALL;
use crate::checker::Checker;
use crate::transactions::dependencies;

/// The explanation of an anomaly.
#[derive(Clone, Copy, Debug)]
pub struct AnomalyEntry {
    /// The name of the anomaly, as it appears in verdicts and under `expect:` in a suite.
    pub name: &'static str,
    /// What clients observed, and what that means for them. Lists of anomalies show only the first
    /// sentence, so it must make sense alone.
    pub what: &'static str,
    /// Typical causes.
    pub cause: &'static str,
    /// The smallest history that shows this anomaly.
    pub example: AnomalyExample,
}

/// Words in the causes that need several nodes, and in those that need a fault.
#[rustfmt::skip]
const CAUSE_WORDS: [&[&str]; 2] = [
    &["leader", "replica", "quorum", "majority", "nodes", "one node", "coordinators", "failover", "elections"],
    &["restart", " a crash", "failover", "a fault", "a pause", "jump"],
];

impl AnomalyEntry {
    /// The typical causes that are possible among so many nodes, before any fault.
    pub fn causes_without_faults(&self, nodes: usize) -> Option<String> {
        let excluded = CAUSE_WORDS[usize::from(nodes != 1)..].concat();
        let is_possible =
            |cause: &&str| !excluded.iter().any(|it| cause.to_lowercase().contains(it));
        let (list, advice) = self.cause.split_once(". ").unwrap_or((self.cause, ""));
        let causes = list.trim_end_matches('.').split("; ").filter(is_possible);
        let mut text = Vec::from_iter(causes).join("; ");
        text.get_mut(..1)?.make_ascii_uppercase();
        Some(format!("{text}. {advice}").trim_end().to_owned())
    }
}

/// An example history in which one checker finds an anomaly, with the message journal or node log
/// that the checker needs.
#[derive(Clone, Copy, Debug)]
pub struct AnomalyExample {
    /// The checker's name.
    pub checker: &'static str,
    /// The history, in the format of `history.jsonl`.
    pub history: &'static str,
    /// The message journal, in the format of `messages.jsonl`, if there is one.
    pub messages: Option<&'static str>,
    /// The output log of the first node, if the example needs one.
    pub log: Option<&'static str>,
}

impl AnomalyExample {
    /// Parses the example into a record that can be judged.
    ///
    /// # Errors
    /// If the history or the message journal is malformed.
    pub fn record(&self) -> Result<RunRecord, ReadError> {
        let journal = journal::read(self.history.as_bytes())?;
        let messages = self.messages.map(|text| message::read(text.as_bytes()));
        let first_node = journal.header.nodes.first().cloned();
        let log = |text: &str| NodeLog {
            node: first_node.unwrap_or_default().into(),
            lines: text.lines().map(str::to_owned).collect(),
        };
        Ok(RunRecord {
            history: journal.history,
            assume: journal.header.assume,
            messages: messages.transpose()?.unwrap_or_default(),
            logs: self.log.map(log).into_iter().collect(),
            recovery: Some(DEFAULT_RECOVERY),
            is_run: true,
            ..RunRecord::default()
        })
    }
}

/// Expands to the text of a cause that applies to every anomaly in which a read returns data that
/// this run never wrote.
macro_rules! left_before {
    () => {
        "Data that was in the system before the run, from an earlier run or another client: make \
         `reset` empty the system, or declare its contents with `initial`."
    };
}

/// Builds an [`AnomalyExample`] from the test history with this name, optionally with its message
/// journal or node log.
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
    // This form is for a test history that is stored in the folder of another checker.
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

/// The kind of ordering constraint between transactions that an anomaly's dependency cycle may use,
/// in addition to the dependencies between reads and writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AnomalyOrder {
    /// The cycle consists only of data dependencies (`ww`, `wr`, `rw`).
    Data,
    /// The order of each client's own transactions (`…-process`).
    Sessions,
    /// Real time: one transaction completed before another was invoked (`…-realtime`).
    RealTime,
}

/// All entries of the glossary.
pub fn entries() -> impl Iterator<Item = &'static AnomalyEntry> {
    let groups = [
        values::ENTRIES,
        objects::ENTRIES,
        feeds::ENTRIES,
        transactions::ENTRIES,
        exclusion::ENTRIES,
        replicas::ENTRIES,
    ];
    groups.into_iter().flatten()
}

/// Maps anomaly names from the literature (Berenson et al. 1995; Bailis et al. 2013) to the names
/// that Tribunal uses.
const ALIASES: [(&str, &str); 7] = [
    ("P0", "G0"),
    ("P1", "G1a"),
    ("P4", "lost-update"),
    ("A5A", "G-single"),
    ("A5B", "G2-item"),
    ("OTV", "non-monotonic-read"),
    ("PMP", "phantom"),
];

/// Looks up an anomaly by name or alias. Also returns the [`AnomalyOrder`] that the name's suffix
/// (`-process`, `-realtime` or none) stands for.
pub fn find(name: &str) -> Option<(&'static AnomalyEntry, AnomalyOrder)> {
    let alias = ALIASES.iter().find(|(other, _)| *other == name);
    let name = alias.map_or(name, |(_, canonical)| canonical);
    let lookup = |name: &str| entries().find(|entry| entry.name == name);
    let suffixes = [
        ("-process", AnomalyOrder::Sessions),
        ("-realtime", AnomalyOrder::RealTime),
    ];
    let with_suffix = |(suffix, order)| Some((lookup(name.strip_suffix(suffix)?)?, order));
    let exact_match = lookup(name).map(|entry| (entry, AnomalyOrder::Data));
    exact_match.or_else(|| suffixes.into_iter().find_map(with_suffix))
}

/// The checkers that can report an anomaly.
pub fn finders(name: &str) -> impl Iterator<Item = &'static dyn Checker> {
    let finds = move |checker: &&&dyn Checker| checker.anomalies().contains(&name);
    ALL.iter().filter(finds).copied()
}

/// The weakest transaction models that forbid an anomaly; empty for anomalies of single objects.
pub fn forbidden_by(name: &str) -> Vec<String> {
    dependencies::weakest_models_ruled_out(name)
}

#[cfg(test)]
mod tests {
    #[test]
    fn causes_fit_the_run() {
        let (entry, _) = super::find("not-linearizable").unwrap();
        let [one, three] = [1, 3].map(|it| entry.causes_without_faults(it).unwrap());
        assert!(one.contains("race") && !one.contains("leaders"), "{one}");
        assert!(
            three.contains("leaders") && !three.contains("restart"),
            "{three}"
        );
    }
}
