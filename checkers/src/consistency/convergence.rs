//! `convergence`: when all is settled, replicas agree, on what their updates explain.
//!
//! When an object counts as settled, and which reads are final, is defined in `replicas/settle.rs`.

use std::collections::BTreeSet;

use tribunal_results::verdict::proof::ProvenAnomaly;
use tribunal_results::{History, Nanos, RunRecord, Verdict};

use crate::checker::{Budget, define_checker};
use crate::consistency::replicas::agree::{Agreement, compare};
use crate::consistency::replicas::explained::{Explanation, ExplanationError};
use crate::consistency::replicas::{ReplicatedObject, monotone, objects, settle};
use crate::findings::explain;

earlier_names!(consistency::convergence);

define_checker! {
    ConvergenceChecker, "convergence";
    about: "the final reads of all nodes agree on what the updates explain, and replicas of lattice \
        types never go back (strong eventual consistency: Shapiro et al. 2011)",
    anomalies: &[
        "diverged",
        "lost-update-after-settling",
        "unexplained-value",
        "resurrected",
        "replica-went-back",
    ],
    blind_to: "which of several written values wins, in what order a list keeps its elements, elements \
        that were both added and removed by calls that saw nothing, and differences that an \
        update of unknown end explains if it landed late",
    check: check_record,
}

fn check_record(record: &RunRecord, budget: Budget) -> Verdict {
    let mut tally = ConvergenceTally {
        is_alone: is_alone(&record.history),
        steps: budget.steps,
        ..ConvergenceTally::default()
    };
    let cured = settle::last_heal_time(&record.history);
    let settle = record.assume.settle_ms.saturating_mul(1_000_000);
    let lossy = settle::lossy_spans(&record.history, record.assume.may_lose_ms);
    for object in &objects(&record.history) {
        if record.assume.monotone && lossy.is_empty() {
            tally.back.extend(monotone::went_back(object));
        }
        if let Ok(cured) = cured {
            tally.judge(object, &lossy, (cured, settle));
        }
    }
    tally.verdict(cured.err())
}

/// Whether clients can ask only one node, so that there are no answers to compare. Of a system with
/// groups of nodes (`api.n1`, `store.n1`), only the groups that clients use count.
fn is_alone(history: &History) -> bool {
    fn group(node: &str) -> Option<&str> {
        node.rsplit_once('.').map(|(group, _)| group)
    }
    let used = history
        .calls()
        .iter()
        .filter_map(|call| call.node.as_deref());
    let used: BTreeSet<Option<&str>> = used.map(group).collect();
    // Without names of nodes, nobody knows how many there are.
    if used.is_empty() {
        return true;
    }
    let nodes = history.node_events().iter().map(|(_, event)| &event.node);
    let mut nodes = nodes.filter(|node| used.contains(&group(node)));
    let first = nodes.next();
    first.is_some() && nodes.all(|node| Some(node) == first)
}

#[derive(Default)]
struct ConvergenceTally {
    is_alone: bool,
    steps: u64,
    compared: usize,
    apart: usize,
    reads: usize,
    late: usize,
    exhausted: usize,
    diverged: Vec<ProvenAnomaly>,
    unexplained: Vec<ProvenAnomaly>,
    back: Vec<ProvenAnomaly>,
}

impl ConvergenceTally {
    fn judge(
        &mut self,
        object: &ReplicatedObject<'_>,
        lossy: &[(Nanos, Nanos)],
        (cured, settle): (Nanos, Nanos),
    ) {
        let Some(settled) = settle::settled(object, cured, settle) else {
            self.apart += 1;
            return;
        };
        let finals = settle::finals(object, settled);
        self.reads += finals.len();
        let is_read = finals.len() >= if self.is_alone { 1 } else { 2 };
        if is_read && object.updates.iter().any(|update| update.is_ok()) {
            self.compared += 1;
        } else {
            self.apart += 1;
        }
        match compare(object, &finals) {
            Agreement::Agreed => {}
            Agreement::PerhapsLate => self.late += 1,
            Agreement::Diverged(anomaly) => self.diverged.push(*anomaly),
        }
        let explanation = Explanation::new(object, lossy);
        let mut explained = Vec::new();
        for (call, state) in finals.into_values() {
            if explained.contains(&state) {
                continue;
            }
            explained.push(state);
            match explanation.of(call, state, &mut self.steps) {
                Ok(()) => {}
                Err(ExplanationError::Budget) => self.exhausted += 1,
                Err(ExplanationError::Contradiction(anomaly)) => self.unexplained.push(*anomaly),
            }
        }
    }

    fn verdict(mut self, never_cured: Option<String>) -> Verdict {
        let mut anomalies = std::mem::take(&mut self.diverged);
        anomalies.append(&mut self.unexplained);
        anomalies.append(&mut self.back);
        let objects = explain::count(self.compared, "object");
        let verdict = if !anomalies.is_empty() {
            let total = anomalies.len() as u64;
            Verdict::proven(NAME, anomalies, total)
        } else if let Some(text) = never_cured {
            Verdict::unknown(NAME, "unsettled", format!("{text}: nothing could settle"))
        } else if self.exhausted > 0 {
            let text = format!(
                "{objects} compared; too many increments of unknown end in {} of them",
                self.exhausted
            );
            Verdict::unknown(NAME, "budget", text)
        } else if self.late > 0 {
            let text = format!(
                "the nodes differ on {} in what updates of unknown end may have done late",
                explain::count(self.late, "object")
            );
            Verdict::unknown(NAME, "late-update", text)
        } else if self.compared == 0 {
            let text = if self.is_alone {
                "no updated object was read after all was settled"
            } else {
                "no updated object was read at two nodes after all was settled"
            };
            Verdict::unknown(NAME, "vacuous", text)
        } else {
            let text = if self.is_alone && self.reads <= self.compared {
                format!("the only node came to show {objects} as the updates explain")
            } else {
                format!("all nodes came to agree on {objects}, as the updates explain")
            };
            Verdict::valid(NAME, text)
        };
        verdict
            .figure("objects-compared", self.compared)
            .figure("objects-not-compared", self.apart)
            .figure("final-reads", self.reads)
    }
}
