//! `causal-reverse`: a read that sees a write also sees every write that completed before that one
//! was invoked.
//!
//! The checker examines each read of several keys or of a whole set. Of the writes that the read
//! saw, it takes the one that was invoked last. Of the acknowledged writes that the read missed, it
//! takes the one that completed first. If the missed write completed before the visible one was
//! invoked, the read saw an effect without its cause. The time is linear in the size of the reads.

use serde_json::{Value as Json, json};
use tribunal_results::verdict::proof::{Fact, FactKind, Proof};
use tribunal_results::{Call, RunRecord, Scalar, Verdict};

use crate::checker::{Budget, define_checker};
use crate::findings::contradiction::ProvenFinding;
use crate::findings::explain;
use crate::findings::tally::{self, GroupReads, RankedFindings, SetCalls};
use crate::history::normal::TransactionHistory;

define_checker! {
    CausalReverseChecker, "causal-reverse";
    about: "a read that sees a write also sees every write acknowledged before that write was invoked (Jepsen's \
        `causal-reverse`)",
    anomalies: &ANOMALIES,
    blind_to: "reads that miss only the newest writes. It does not check which of several values of a \
        key was read. Elements that a client may have removed are ignored",
    check: check_record,
}

const ANOMALIES: [&str; 1] = ["causal-reverse"];

fn check_record(record: &RunRecord, _: Budget) -> Verdict {
    let mut totals = CausalReverseTally {
        findings: RankedFindings::new(&ANOMALIES),
        reads: 0,
        reads_with_writes: 0,
        errors: Vec::new(),
    };
    let txns = TransactionHistory::from_history(&record.history);
    judge_registers(&GroupReads::from_transactions(&txns), &mut totals);
    for (key, calls) in tally::group_by_key(&record.history, &SetCalls::KINDS) {
        judge_set(&SetCalls::from_calls(key, &calls), &mut totals);
    }
    totals.into_verdict()
}

/// A write, with the key or the set element that it wrote.
type KeyWrite<'a> = (&'a Scalar, &'a Call);

struct CausalReverseTally {
    findings: RankedFindings,
    reads: usize,
    /// The number of reads that saw at least one write.
    reads_with_writes: usize,
    errors: Vec<Json>,
}

impl CausalReverseTally {
    /// Reports an anomaly if `missed`, the earliest write that the read missed, completed before
    /// `seen`, the latest write that it saw, was invoked.
    fn judge_read<'a>(
        &mut self,
        key: Option<&'a Scalar>,
        read: &'a Call,
        seen: Option<KeyWrite<'a>>,
        missed: Option<KeyWrite<'a>>,
    ) {
        self.reads += 1;
        let Some(seen) = seen else {
            return;
        };
        self.reads_with_writes += 1;
        let Some(missed) =
            missed.filter(|missed| tally::effect_deadline(missed.1) < seen.1.invoked.index)
        else {
            return;
        };
        if self.errors.len() < 32 {
            self.errors.push(json!({
                "read": read.event(),
                "missing": missed.0,
                "seen": seen.0,
            }));
        }
        let describe = || describe_reversal(key, read, seen, missed);
        self.findings.add("causal-reverse", describe);
    }

    fn into_verdict(self) -> Verdict {
        let count = self.findings.anomaly_count("causal-reverse");
        let verdict = self.findings.into_verdict_or(NAME, || {
            if self.reads_with_writes == 0 {
                let text = "nothing to check: no multi-key read or set read saw a write";
                return Verdict::unknown(NAME, "vacuous", text);
            }
            let reads = explain::pluralize(self.reads_with_writes, "read");
            Verdict::valid(
                NAME,
                format!("{reads} checked: none saw a write while missing an earlier one"),
            )
        });
        verdict
            .figure("reads-count", self.reads)
            .figure("error-count", count)
            .figure(
                "errors",
                tally::truncated_json_list(self.errors, count as usize),
            )
    }
}

fn judge_registers(registers: &GroupReads<'_>, totals: &mut CausalReverseTally) {
    for read in &registers.reads {
        let (mut seen, mut missed): (Option<KeyWrite<'_>>, Option<KeyWrite<'_>>) = (None, None);
        for (number, is_present) in &read.keys {
            let Some(register) = registers.first_writes(*number) else {
                continue;
            };
            // If the read found the key, it saw some write of it. Conservatively assume the
            // earliest write that may have taken effect.
            if *is_present && let Some(write) = register.first {
                seen = later_invoked_write(seen, (register.key, write));
            } else if !is_present && let Some(write) = register.acknowledged {
                missed = earlier_completed_write(missed, (register.key, write));
            }
        }
        totals.judge_read(None, read.call, seen, missed);
    }
}

fn judge_set(set: &SetCalls<'_>, totals: &mut CausalReverseTally) {
    let mut acknowledged: Vec<(KeyWrite<'_>, usize)> = Vec::new();
    for (number, added) in set.elements.iter().enumerate() {
        if let Some(add) = added.acknowledged.filter(|_| !added.removed) {
            acknowledged.push(((added.element, add), number));
        }
    }
    acknowledged.sort_by_key(|((_, add), _)| tally::effect_deadline(add));
    let mut marks = vec![usize::MAX; set.elements.len()];
    for (at, &(read, values)) in set.reads.iter().enumerate() {
        let mut seen = None;
        for element in values {
            let Some(number) = set.element_index(element) else {
                continue;
            };
            marks[number] = at;
            if let Some(add) = set.elements[number].attempt {
                seen = later_invoked_write(seen, (element, add));
            }
        }
        // Find the earliest acknowledged element that the read missed. The scan stops there, so it
        // takes time linear in the size of the read.
        let missed = acknowledged.iter().find(|(_, number)| marks[*number] != at);
        totals.judge_read(
            Some(set.key),
            read,
            seen,
            missed.map(|(written, _)| *written),
        );
    }
}

fn later_invoked_write<'a>(
    latest: Option<KeyWrite<'a>>,
    write: KeyWrite<'a>,
) -> Option<KeyWrite<'a>> {
    let keep = latest.filter(|latest| latest.1.invoked.index >= write.1.invoked.index);
    keep.or(Some(write))
}

fn earlier_completed_write<'a>(
    soonest: Option<KeyWrite<'a>>,
    write: KeyWrite<'a>,
) -> Option<KeyWrite<'a>> {
    let keep = soonest
        .filter(|soonest| tally::effect_deadline(soonest.1) <= tally::effect_deadline(write.1));
    keep.or(Some(write))
}

fn describe_reversal<'a>(
    key: Option<&'a Scalar>,
    read: &'a Call,
    seen: KeyWrite<'a>,
    missed: KeyWrite<'a>,
) -> ProvenFinding<'a> {
    let time = explain::format_seconds(explain::end_time(read));
    let reader = format!("p{} at {time}{}", read.process, explain::node_suffix(read));
    let (seen_item, missed_item) = (seen.0, missed.0);
    let sentence = format!(
        "{reader} saw {seen_item} but not {missed_item}, although the missing write was acknowledged before the visible one was invoked"
    );
    // Build a fact of the proof. For a set, `subject` is an element of the set. For registers,
    // `subject` is a key, and the fact also records its value.
    let fact = |kind, calls: [&Call; 2], subject: &Scalar, is_read| match key {
        Some(set) => Fact::new(kind, calls).about(set).values([subject]),
        None => {
            let value = tally::first_accessed_value(calls[1], subject, is_read);
            Fact::new(kind, calls).about(subject).values(value)
        }
    };
    let proof = Proof::cycle(vec![
        fact(FactKind::Newer, [missed.1, read], seen.0, true),
        fact(FactKind::Missed, [read, missed.1], missed.0, false),
    ]);
    ProvenFinding::new(key, sentence, [missed.1, seen.1, read], proof)
}
