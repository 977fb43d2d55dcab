//! `causal-reverse`: who sees a write sees every write that had ended before that one began.
//!
//! For each read of several keys, or of a whole set: the write it saw that was invoked last, and
//! the acknowledged write it did not see that returned first. If that one had returned when the
//! other was invoked, the read saw the effect without its cause. Takes time in proportion to what
//! the reads returned.

use serde_json::{Value as Json, json};
use tribunal_results::verdict::proof::{Fact, FactKind, Proof};
use tribunal_results::{Call, RunRecord, Scalar, Verdict};

use crate::checker::{Budget, define_checker};
use crate::findings::contradiction::ProvenFinding;
use crate::findings::explain;
use crate::findings::tally::{self, GroupReads, RankedFindings, SetCalls};
use crate::history::normal::TransactionHistory;

earlier_names!(transactions::causal_reverse);

define_checker! {
    CausalReverseChecker, "causal-reverse";
    about: "a read that sees a write sees all that were acknowledged before it was invoked (Jepsen's \
        `causal-reverse`)",
    anomalies: &ANOMALIES,
    blind_to: "reads that miss the newest writes; which of several values of one key was read; elements \
        that a client may have removed",
    check: check_record,
}

const ANOMALIES: [&str; 1] = ["causal-reverse"];

fn check_record(record: &RunRecord, _: Budget) -> Verdict {
    let mut account = CausalReverseTally {
        findings: RankedFindings::new(&ANOMALIES),
        reads: 0,
        seeing: 0,
        errors: Vec::new(),
    };
    let txns = TransactionHistory::of(&record.history);
    of_registers(&GroupReads::of(&txns), &mut account);
    for (key, calls) in tally::by_key(&record.history, &SetCalls::KINDS) {
        of_set(&SetCalls::of(key, &calls), &mut account);
    }
    account.verdict()
}

/// A write with what it wrote: a key, or an element of a set.
type KeyWrite<'a> = (&'a Scalar, &'a Call);

struct CausalReverseTally {
    findings: RankedFindings,
    reads: usize,
    /// Reads that saw something written.
    seeing: usize,
    errors: Vec<Json>,
}

impl CausalReverseTally {
    /// Judges a read by the latest write that it saw, and the earliest that it did not see.
    fn judge<'a>(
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
        self.seeing += 1;
        let Some(missed) = missed.filter(|missed| tally::end(missed.1) < seen.1.invoked.index)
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
        let tell = || reversed(key, read, seen, missed);
        self.findings.add("causal-reverse", tell);
    }

    fn verdict(self) -> Verdict {
        let count = self.findings.count("causal-reverse");
        let verdict = self.findings.verdict(NAME, || {
            if self.seeing == 0 {
                let text = "no read of several keys or of a set saw a write";
                return Verdict::unknown(NAME, "vacuous", text);
            }
            let reads = explain::count(self.seeing, "read");
            Verdict::valid(
                NAME,
                format!("{reads}, none saw a write without an earlier one"),
            )
        });
        verdict
            .figure("reads-count", self.reads)
            .figure("error-count", count)
            .figure("errors", tally::bounded(self.errors, count as usize))
    }
}

fn of_registers(registers: &GroupReads<'_>, account: &mut CausalReverseTally) {
    for read in &registers.reads {
        let (mut seen, mut missed): (Option<KeyWrite<'_>>, Option<KeyWrite<'_>>) = (None, None);
        for (number, there) in &read.keys {
            let Some(register) = registers.get(*number) else {
                continue;
            };
            // Who first may have written a key brought it in at the earliest.
            if *there && let Some(write) = register.first {
                seen = later(seen, (register.key, write));
            } else if !there && let Some(write) = register.acknowledged {
                missed = sooner(missed, (register.key, write));
            }
        }
        account.judge(None, read.call, seen, missed);
    }
}

fn of_set(set: &SetCalls<'_>, account: &mut CausalReverseTally) {
    let mut acknowledged: Vec<(KeyWrite<'_>, usize)> = Vec::new();
    for (number, added) in set.elements.iter().enumerate() {
        if let Some(add) = added.acknowledged.filter(|_| !added.removed) {
            acknowledged.push(((added.element, add), number));
        }
    }
    acknowledged.sort_by_key(|((_, add), _)| tally::end(add));
    let mut marks = vec![usize::MAX; set.elements.len()];
    for (at, &(read, values)) in set.reads.iter().enumerate() {
        let mut seen = None;
        for element in values {
            let Some(number) = set.number(element) else {
                continue;
            };
            marks[number] = at;
            if let Some(add) = set.elements[number].attempt {
                seen = later(seen, (element, add));
            }
        }
        // Those before it were all seen: no more than the read returned.
        let missed = acknowledged.iter().find(|(_, number)| marks[*number] != at);
        account.judge(
            Some(set.key),
            read,
            seen,
            missed.map(|(written, _)| *written),
        );
    }
}

fn later<'a>(latest: Option<KeyWrite<'a>>, write: KeyWrite<'a>) -> Option<KeyWrite<'a>> {
    let keep = latest.filter(|latest| latest.1.invoked.index >= write.1.invoked.index);
    keep.or(Some(write))
}

fn sooner<'a>(soonest: Option<KeyWrite<'a>>, write: KeyWrite<'a>) -> Option<KeyWrite<'a>> {
    let keep = soonest.filter(|soonest| tally::end(soonest.1) <= tally::end(write.1));
    keep.or(Some(write))
}

fn reversed<'a>(
    key: Option<&'a Scalar>,
    read: &'a Call,
    seen: KeyWrite<'a>,
    missed: KeyWrite<'a>,
) -> ProvenFinding<'a> {
    let when = explain::seconds(explain::ended(read));
    let who = format!("p{} at {when}{}", read.process, explain::place(read));
    let sentence = format!(
        "{who} saw {} but not {}, which was acknowledged before the other was invoked",
        seen.0, missed.0
    );
    // Of a set, the element; of registers, the value of the key.
    let fact = |kind, calls: [&Call; 2], named: &Scalar, is_read| match key {
        Some(set) => Fact::new(kind, calls).about(set).values([named]),
        None => {
            let value = tally::first_value(calls[1], named, is_read);
            Fact::new(kind, calls).about(named).values(value)
        }
    };
    let proof = Proof::cycle(vec![
        fact(FactKind::Newer, [missed.1, read], seen.0, true),
        fact(FactKind::Missed, [read, missed.1], missed.0, false),
    ]);
    ProvenFinding::new(key, sentence, [missed.1, seen.1, read], proof)
}
