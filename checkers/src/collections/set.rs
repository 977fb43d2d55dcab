//! `set`: the last read of a set returns all that was acknowledged before, and nothing else.

use rustc_hash::FxHashSet;
use serde_json::json;
use tribunal_results::verdict::proof::Proof;
use tribunal_results::{Call, RunRecord, Scalar, Verdict};

use crate::checker::{Budget, define_checker};
use crate::findings::contradiction::ProvenFinding;
use crate::findings::explain;
use crate::findings::tally::{self, ElementCalls, ElementListing, RankedFindings, SetCalls};

earlier_names!(collections::set);

define_checker! {
    SetChecker, "set";
    about: "the last read of a set returns what was added, and nothing else (Jepsen's `set`)",
    anomalies: &ANOMALIES,
    blind_to: "all reads except the last; elements that a client may have removed; elements that are \
        returned twice",
    check: check_record,
}

const ANOMALIES: [&str; 2] = ["lost-element", "unexpected-element"];

fn check_record(record: &RunRecord, _: Budget) -> Verdict {
    let mut account = SetTally::default();
    let mut findings = RankedFindings::new(&ANOMALIES);
    for (key, calls) in tally::by_key(&record.history, &SetCalls::KINDS) {
        account.take(&SetCalls::of(key, &calls), &mut findings);
    }
    account.verdict(findings)
}

/// Counts of the elements of all sets, by their fate.
#[derive(Default)]
struct SetTally<'a> {
    attempted: usize,
    acknowledged: usize,
    unread_set: Option<&'a Scalar>,
    /// Elements that were acknowledged too late for the last read, and are not in it.
    unread: ElementListing<'a>,
    ok: ElementListing<'a>,
    lost: ElementListing<'a>,
    unexpected: ElementListing<'a>,
    recovered: ElementListing<'a>,
}

impl<'a> SetTally<'a> {
    fn take(&mut self, set: &SetCalls<'a>, findings: &mut RankedFindings) {
        let asked = |added: &&ElementCalls<'_>| added.attempt.is_some();
        let kept = |added: &&ElementCalls<'_>| added.acknowledged.is_some();
        self.attempted += set.elements.iter().filter(asked).count();
        let acknowledged = set.elements.iter().filter(kept).count();
        self.acknowledged += acknowledged;
        let last = set.reads.iter().max_by_key(|(call, _)| tally::end(call));
        let Some(&(read, seen)) = last else {
            if acknowledged > 0 {
                self.unread_set = self.unread_set.or(Some(set.key));
            }
            return;
        };
        let mut present = vec![false; set.elements.len()];
        for element in seen {
            match set.number(element) {
                Some(number) => present[number] = true,
                None => self.unexpected(set.key, element, read, None, findings),
            }
        }
        // A slow read may return last, although another one was invoked later.
        let newest = set.reads.last().map_or(&[][..], |(_, seen)| *seen);
        let newest: FxHashSet<&Scalar> = newest.iter().collect();
        for (added, present) in set.elements.iter().zip(present) {
            let is_late = |add: &Call| tally::end(add) > read.invoked.index;
            let is_seen = present || newest.contains(added.element);
            if !is_seen && !added.removed && added.acknowledged.is_some_and(is_late) {
                self.unread.add(set.key, added.element);
            }
            self.judge(set.key, added, read, present, findings);
        }
    }

    fn judge(
        &mut self,
        key: &'a Scalar,
        added: &ElementCalls<'a>,
        read: &'a Call,
        present: bool,
        findings: &mut RankedFindings,
    ) {
        let element = added.element;
        let before = |add: &&Call| tally::end(add) < read.invoked.index;
        if !present {
            if let Some(add) = added.acknowledged.filter(before).filter(|_| !added.removed) {
                self.lost.add(key, element);
                findings.add("lost-element", || lost(key, element, add, read));
            }
        } else if added.possible_until(tally::end(read)) {
            self.ok.add(key, element);
            if added.acknowledged.is_none() {
                self.recovered.add(key, element);
            }
        } else {
            self.unexpected(key, element, read, Some(added), findings);
        }
    }

    fn unexpected(
        &mut self,
        key: &'a Scalar,
        element: &'a Scalar,
        read: &'a Call,
        added: Option<&ElementCalls<'a>>,
        findings: &mut RankedFindings,
    ) {
        self.unexpected.add(key, element);
        findings.add("unexpected-element", || {
            unexpected(key, element, read, added)
        });
    }

    fn verdict(self, findings: RankedFindings) -> Verdict {
        let (ok, lost) = (self.ok.len(), self.lost.len());
        let verdict = findings.verdict(NAME, || match self.unread_set {
            Some(key) => {
                let text = format!("set {key} was never read, so its content is unknown");
                Verdict::unknown(NAME, "vacuous", text)
            }
            None if self.unread.len() > 0 => unread(NAME, self.unread.len()),
            None if ok == 0 => {
                let text =
                    "no read returned an element that was added, so there is nothing to judge";
                Verdict::unknown(NAME, "vacuous", text)
            }
            None => {
                let kept = explain::count(ok, "element");
                Verdict::valid(NAME, format!("{kept} in the last read, none lost"))
            }
        });
        let share = |part: usize| json!(part as f64 / self.attempted.max(1) as f64);
        verdict
            .figure("attempt-count", self.attempted)
            .figure("acknowledged-count", self.acknowledged)
            .figure("ok-count", ok)
            .figure("lost-count", lost)
            .figure("unexpected-count", self.unexpected.len())
            .figure("recovered-count", self.recovered.len())
            .figure("unread-count", self.unread.len())
            .figure("unread", self.unread.json())
            .figure("ok-fraction", share(ok))
            .figure("lost-fraction", share(lost))
            .figure("unexpected-fraction", share(self.unexpected.len()))
            .figure("recovered-fraction", share(self.recovered.len()))
            .figure("ok", self.ok.json())
            .figure("lost", self.lost.json())
            .figure("unexpected", self.unexpected.json())
            .figure("recovered", self.recovered.json())
    }
}

/// The verdict if no read followed some acknowledged adds.
pub(super) fn unread(checker: &str, elements: usize) -> Verdict {
    let text = format!(
        "{} never read back, so a loss would go unnoticed; end the history with a read of each set",
        explain::count(elements, "acknowledged element")
    );
    Verdict::unknown(checker, "vacuous", text)
}

fn lost<'a>(key: &'a Scalar, element: &Scalar, add: &'a Call, read: &'a Call) -> ProvenFinding<'a> {
    let sentence = format!(
        "element {element} of {key} is lost: {}, and {} without it",
        explain::acknowledged(add),
        tally::read(read)
    );
    ProvenFinding::new(
        key,
        sentence,
        [add, read],
        Proof::unseen(add, read, element),
    )
}

/// An element that a read returned although no add can have brought it in by then.
pub(crate) fn unexpected<'a>(
    key: &'a Scalar,
    element: &Scalar,
    read: &'a Call,
    added: Option<&ElementCalls<'a>>,
) -> ProvenFinding<'a> {
    let late = added.and_then(|added| added.attempt);
    let refused = added.and_then(|added| added.refused.filter(|_| late.is_none()));
    let why = match (late, refused) {
        (Some(add), _) => format!("{}, after that", explain::invoked(add)),
        (None, Some(add)) => tally::refused(add),
        (None, None) => format!("no client added {element} to {key}"),
    };
    let sentence = format!("{} and got {element}, though {why}", tally::read(read));
    let calls = late.or(refused).into_iter().chain([read]);
    ProvenFinding::new(
        key,
        sentence,
        calls,
        Proof::unwritten(read, element, refused),
    )
}
