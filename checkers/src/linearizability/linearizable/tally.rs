//! The figures of all objects, and the verdict.

use tribunal_results::{Anomaly, Validity, Verdict};

use super::{NAME, SHRINK_STEPS, SHRINK_STEPS_MAX};
use crate::checker::Budget;
use crate::findings::explain;
use crate::linearizability::engine::{LinearizationSearchResult, WIDTH_MAX};

const KEYS_NAMED_MAX: usize = 8;
/// The only figure that is not a sum.
const PEAK: &str = "configurations-peak";

#[derive(Default)]
pub(super) struct LinearizabilityFigures {
    pub(super) keys: usize,
    pub(super) operations: usize,
    pub(super) observations: usize,
    pub(super) peak: u64,
    pub(super) steps: u64,
    pub(super) verified: Vec<String>,
    /// Keys whose linearization was replayed.
    pub(super) replayed: usize,
}

impl LinearizabilityFigures {
    pub(super) fn add(&mut self, more: Self) {
        self.keys += more.keys;
        self.operations += more.operations;
        self.observations += more.observations;
        self.peak = self.peak.max(more.peak);
        self.steps += more.steps;
        self.verified.extend(more.verified);
        self.replayed += more.replayed;
    }

    pub(super) fn spend(&mut self, searched: &LinearizationSearchResult) {
        self.steps += searched.steps;
        self.peak = self.peak.max(searched.peak);
    }
}

#[derive(Default)]
pub(super) struct LinearizabilityTally {
    pub(super) done: LinearizabilityFigures,
    /// Keys whose linearization failed its replay: a bug of the checker.
    pub(super) doubted: Vec<String>,
    pub(super) stopped: Vec<String>,
    pub(super) too_wide: bool,
    /// Keys that were used as several data types.
    pub(super) mixed: Vec<String>,
    pub(super) anomalies: Vec<Anomaly>,
    /// How many anomalies are reduced to few calls.
    small: usize,
}

impl LinearizabilityTally {
    pub(super) fn new(small: usize) -> Self {
        Self {
            small,
            ..Self::default()
        }
    }

    pub(super) const fn is_verified(&self) -> bool {
        self.doubted.is_empty()
            && self.stopped.is_empty()
            && self.mixed.is_empty()
            && self.anomalies.is_empty()
    }

    /// The budget for reducing the next contradiction, which took `steps` to find, to few calls.
    pub(super) fn for_shrinking(&self, budget: Budget, steps: u64) -> Budget {
        let listed = self.anomalies.len() < self.small;
        Budget {
            steps: if listed {
                SHRINK_STEPS_MAX.min(SHRINK_STEPS + steps)
            } else {
                0
            },
            ..budget
        }
    }

    pub(super) fn record_undecided(&mut self, name: &str, event: u64) {
        self.stopped
            .push(format!("{name} (verified up to event {event})"));
    }

    pub(super) fn verdict(mut self) -> Verdict {
        let verdict = if !self.anomalies.is_empty() {
            // The clearest first: those with few calls, then early ones.
            self.anomalies
                .sort_by_key(|a| (a.calls.len(), a.span.1, a.calls.first().copied()));
            let total = self.anomalies.len() as u64;
            Verdict::invalid(NAME, std::mem::take(&mut self.anomalies), total)
        } else if !self.doubted.is_empty() {
            let text = format!(
                "internal error in the checker, please report it: {}",
                list_keys(&self.doubted)
            );
            Verdict::unknown(NAME, "self-check", text)
        } else if !self.stopped.is_empty() {
            let code = if self.too_wide { "too-wide" } else { "budget" };
            Verdict::unknown(NAME, code, self.unfinished())
        } else if !self.mixed.is_empty() {
            let text = format!(
                "a key must be used as one data type, but these were used as several: {}; \
                 verified: {}",
                list_keys(&self.mixed),
                list_keys(&self.done.verified)
            );
            Verdict::unknown(NAME, "mixed", text)
        } else if self.done.observations == 0 {
            vacuous()
        } else {
            Verdict::valid(NAME, said(self.done.operations, self.done.keys))
        };
        verdict
            .figure("keys", self.done.keys)
            .figure("keys-verified", self.done.verified.len())
            .figure("keys-unknown", self.stopped.len())
            .figure("keys-replayed", self.done.replayed)
            .figure("operations", self.done.operations)
            .figure("observations", self.done.observations)
            .figure(PEAK, self.done.peak)
            .figure("steps", self.done.steps)
    }

    fn unfinished(&self) -> String {
        let why = if self.too_wide {
            format!("more than {WIDTH_MAX} operations were open at once on one key")
        } else {
            "the budget ran out".to_owned()
        };
        format!(
            "{why}; undecided: {}; verified: {}",
            list_keys(&self.stopped),
            list_keys(&self.done.verified)
        )
    }
}

fn vacuous() -> Verdict {
    let text = "nothing can be checked: no answer depends on what was there";
    Verdict::unknown(NAME, "vacuous", text)
}

fn said(operations: usize, keys: usize) -> String {
    let are = explain::are(operations);
    let (operations, keys) = (
        explain::count(operations, "operation"),
        explain::count(keys, "key"),
    );
    format!("{operations} on {keys} {are} linearizable")
}

/// The verdict on a history whose keys were judged in several parts: that of the worst part, with the
/// figures of all.
pub(crate) fn together(parts: Vec<Verdict>) -> Verdict {
    let is_vacuous = |part: &Verdict| {
        part.unknown
            .as_ref()
            .is_some_and(|why| why.code == "vacuous")
    };
    let mut worst = vacuous();
    let mut figures = worst.figures.clone();
    for part in parts {
        for (name, figure) in &part.figures {
            let (Some(more), known) = (figure.as_u64(), figures.get(name)) else {
                continue;
            };
            let known = known
                .and_then(serde_json::Value::as_u64)
                .unwrap_or_default();
            let all = if name == PEAK {
                known.max(more)
            } else {
                known + more
            };
            figures.insert(name.clone(), all.into());
        }
        let (mut part, rank) = (part, |it: &Verdict| (!is_vacuous(it), it.validity));
        if rank(&part) > rank(&worst) {
            std::mem::swap(&mut part, &mut worst);
        }
        worst.count_those_of(&part);
    }
    let figure = |name: &str| figures.get(name).and_then(serde_json::Value::as_u64);
    if worst.validity == Validity::Valid {
        let count = |name| figure(name).unwrap_or_default() as usize;
        worst.summary = said(count("operations"), count("keys"));
    }
    worst.figures.append(&mut figures);
    worst
}

fn list_keys(keys: &[String]) -> String {
    let mut text = keys
        .iter()
        .take(KEYS_NAMED_MAX)
        .cloned()
        .collect::<Vec<_>>()
        .join(", ");
    if keys.is_empty() {
        text.push_str("no key");
    } else if keys.len() > KEYS_NAMED_MAX {
        text.push_str(&format!(" and {} more", keys.len() - KEYS_NAMED_MAX));
    }
    text
}
