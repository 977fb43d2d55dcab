//! `set-full`: judges each element of a set by all reads: stable, lost, stale or never read, and
//! after how long.
//!
//! An element is *known* as soon as its add was acknowledged or a read returned it. It is *stable*
//! if the last read with it was invoked after the last one without it; *lost* if the last read
//! without it was invoked after it was known and after the last read with it; otherwise *never
//! read*. These are Jepsen's definitions, with two additions that never pass:
//!
//! - An element is *undecided* if the last reads lack it, but may only lag: by `staleness_ms`, or,
//!   without that bound, while an overlapping read has it.
//! - An element that is known, but was never read, may be lost without a trace.

use serde_json::{Value as Json, json};
use tribunal_results::verdict::proof::Proof;
use tribunal_results::{
    Assumptions, Call, EventStamp, Nanos, OperationKind, RunRecord, Scalar, Verdict,
};

use crate::checker::{Budget, define_checker};
use crate::collections::set::{unexpected, unread};
use crate::findings::contradiction::ProvenFinding;
use crate::findings::explain;
use crate::findings::tally::{self, ElementCalls, ElementListing, RankedFindings, SetCalls};

earlier_names!(collections::set_full);

define_checker! {
    SetFullChecker, "set-full";
    about: "reads return every element that is known to be in a set (Jepsen's `set-full`); none may \
        be missing for longer than `staleness_ms` (0: linearizable)",
    anomalies: &ANOMALIES,
    blind_to: "elements that a client may have removed; all absences of an element except the last; \
        stale elements, if `staleness_ms` is not set",
    check: check_record,
}

const ANOMALIES: [&str; 4] = [
    "lost-element",
    "unexpected-element",
    "duplicate-element",
    "stale-element",
];
const WORST_STALE_MAX: usize = 8;

fn check_record(record: &RunRecord, _: Budget) -> Verdict {
    let mut account = SetFullTally::default();
    let mut findings = RankedFindings::new(&ANOMALIES);
    for (key, calls) in tally::by_key(&record.history, &SetCalls::KINDS) {
        account.take(&SetCalls::of(key, &calls), &record.assume, &mut findings);
    }
    account.verdict(findings)
}

/// The reads with and without one element. Reads are numbered in the order of invocation.
#[derive(Clone, Copy, Default)]
struct ElementReads {
    /// The read with it that was answered first.
    first: Option<u32>,
    /// The last read with it.
    present: Option<u32>,
    /// The last read without it.
    absent: Option<u32>,
    /// The read with it that was answered last.
    latest: Option<u32>,
}

/// Finds which reads returned which elements, in time linear in the size of their answers.
fn sightings<'a>(
    set: &SetCalls<'a>,
    mut repeated: impl FnMut(&'a Scalar, &'a Call),
    mut strange: impl FnMut(&'a Scalar, &'a Call),
) -> Vec<ElementReads> {
    let mut seen = vec![ElementReads::default(); set.elements.len()];
    let mut returned: Vec<Vec<u32>> = Vec::with_capacity(set.reads.len());
    for (at, &(read, values)) in set.reads.iter().enumerate() {
        let at = at as u32;
        let mut numbers = Vec::with_capacity(values.len());
        let mut unknown: Vec<&Scalar> = Vec::new();
        for element in values {
            let Some(number) = set.number(element) else {
                unknown.push(element);
                continue;
            };
            let sight = &mut seen[number];
            if sight.present == Some(at) {
                repeated(element, read);
                continue;
            }
            sight.present = Some(at);
            let end_of = |number: u32| {
                set.reads
                    .get(number as usize)
                    .map(|(read, _)| tally::end(read))
            };
            if sight
                .first
                .is_none_or(|first| Some(tally::end(read)) < end_of(first))
            {
                sight.first = Some(at);
            }
            if sight
                .latest
                .is_none_or(|latest| Some(tally::end(read)) > end_of(latest))
            {
                sight.latest = Some(at);
            }
            if !set.elements[number].possible_until(tally::end(read)) {
                strange(element, read);
            }
            numbers.push(number as u32);
        }
        unknown.sort_unstable();
        for same in unknown.chunk_by(|a, b| a == b) {
            same.iter()
                .take(1)
                .for_each(|element| strange(element, read));
            same.iter()
                .skip(1)
                .for_each(|element| repeated(element, read));
        }
        returned.push(numbers);
    }
    absences(&returned, &mut seen);
    seen
}

/// From the last read to the first: what a read lacks and all later ones have is absent last
/// there. Each element is looked at once for each later read that has it.
fn absences(returned: &[Vec<u32>], seen: &mut [ElementReads]) {
    let mut left: Vec<u32> = (0..seen.len() as u32).collect();
    let mut marks = vec![u32::MAX; seen.len()];
    for (at, numbers) in returned.iter().enumerate().rev() {
        if left.is_empty() {
            break;
        }
        for &number in numbers {
            marks[number as usize] = at as u32;
        }
        left.retain(|&number| {
            let has = marks[number as usize] == at as u32;
            if !has {
                seen[number as usize].absent = Some(at as u32);
            }
            has
        });
    }
}

/// Counts of the elements of all sets, by their fate.
#[derive(Default)]
struct SetFullTally<'a> {
    attempted: usize,
    stable: usize,
    /// Missing in one of the last reads, which may only lag.
    undecided: ElementListing<'a>,
    /// Those of `never_read` that were acknowledged, and that no read returned.
    unread: ElementListing<'a>,
    lost: ElementListing<'a>,
    never_read: ElementListing<'a>,
    stale: ElementListing<'a>,
    duplicated: ElementListing<'a>,
    /// For how long each element was stale, with its set.
    stale_for: Vec<(Nanos, &'a Scalar, &'a Scalar)>,
    stable_latencies: Vec<Nanos>,
    lost_latencies: Vec<Nanos>,
}

impl<'a> SetFullTally<'a> {
    fn take(&mut self, set: &SetCalls<'a>, assume: &Assumptions, findings: &mut RankedFindings) {
        let mut repeated: Vec<(&Scalar, &Call)> = Vec::new();
        let mut strange: Vec<(&Scalar, &Call)> = Vec::new();
        let seen = sightings(
            set,
            |element, read| repeated.push((element, read)),
            |element, read| strange.push((element, read)),
        );
        for (element, read) in strange {
            let added = set
                .number(element)
                .and_then(|number| set.elements.get(number));
            findings.add("unexpected-element", || {
                unexpected(set.key, element, read, added)
            });
        }
        let mut twice: Vec<&Scalar> = repeated.iter().map(|(element, _)| *element).collect();
        twice.sort_unstable();
        twice.dedup();
        for element in twice {
            self.duplicated.add(set.key, element);
        }
        for (element, read) in repeated {
            findings.add("duplicate-element", || duplicate(set.key, element, read));
        }
        for (added, seen) in set.elements.iter().zip(seen) {
            if added.attempt.is_some() && !added.removed {
                self.judge(set, added, seen, assume, findings);
            }
        }
    }

    fn judge(
        &mut self,
        set: &SetCalls<'a>,
        added: &ElementCalls<'a>,
        seen: ElementReads,
        assume: &Assumptions,
        findings: &mut RankedFindings,
    ) {
        self.attempted += 1;
        let bound = assume.staleness_ms.map(|ms| ms.saturating_mul(1_000_000));
        let life = ElementLifetime::of(set, added, seen);
        // Whether a read that lacks the element may only lag. If an overlapping read has it, the
        // replicas disagree, which they may for `settle_ms`.
        let may_lag = |known: (&Call, EventStamp), absent: &Call| {
            let latency = (absent.invoked.time + 1).saturating_sub(known.1.time);
            let overlaps = |read: &Call| tally::end(read) > absent.invoked.index;
            let settle = assume.settle_ms.saturating_mul(1_000_000);
            let limit = bound.or(life.latest.is_some_and(overlaps).then_some(settle));
            limit.is_some_and(|limit| latency <= limit)
        };
        let element = added.element;
        match life.fate() {
            ElementOutcome::NeverRead => {
                self.never_read.add(set.key, element);
                if life.known.is_some_and(|(call, _)| call.is_recorded()) && life.present.is_none()
                {
                    self.unread.add(set.key, element);
                }
            }
            ElementOutcome::Lost { known, absent } if may_lag(known, absent) => {
                self.undecided.add(set.key, element);
            }
            // The last reads overlap and disagree. Their order of invocation says nothing.
            ElementOutcome::Stable {
                late: Some((_, absent, present)),
            } if bound.is_none() && present.invoked.index < tally::end(absent) => {
                self.undecided.add(set.key, element);
            }
            ElementOutcome::Lost { known, absent } => {
                self.lost.add(set.key, element);
                let gone = life.present.map_or(0, |read| read.invoked.time + 1);
                let since = gone.saturating_sub(known.1.time);
                self.lost_latencies.push(since);
                findings.add("lost-element", || {
                    missing(set.key, element, known.0, absent, None)
                });
            }
            ElementOutcome::Stable { late } => {
                self.stable += 1;
                let Some((known, absent, present)) = late else {
                    self.stable_latencies.push(0);
                    return;
                };
                let latency = (absent.invoked.time + 1).saturating_sub(known.1.time);
                self.stable_latencies.push(latency);
                self.stale.add(set.key, element);
                self.stale_for.push((latency, set.key, element));
                if bound.is_some_and(|bound| latency > bound) {
                    findings.add("stale-element", || {
                        missing(set.key, element, known.0, absent, Some(present))
                    });
                }
            }
        }
    }

    fn verdict(mut self, findings: RankedFindings) -> Verdict {
        let (stable, lost) = (self.stable, self.lost.len());
        let never_read = self.never_read.len();
        let verdict = findings.verdict(NAME, || {
            if self.undecided.len() > 0 {
                let text = format!(
                    "{} undecided: missing in one of the last reads, which may only lag; read again \
                     after the replicas have settled",
                    explain::count(self.undecided.len(), "element")
                );
                return Verdict::unknown(NAME, "unsettled", text);
            }
            if self.unread.len() > 0 {
                return unread(NAME, self.unread.len());
            }
            if stable == 0 {
                let text = "no element became stable, so there is nothing to judge";
                return Verdict::unknown(NAME, "vacuous", text);
            }
            let stay = explain::count(stable, "element");
            let stale = self.stale.len();
            Verdict::valid(
                NAME,
                format!("{stay} stable ({stale} stale at first), {never_read} never read"),
            )
        });
        verdict
            .figure("attempt-count", self.attempted)
            .figure("stable-count", stable)
            .figure("lost-count", lost)
            .figure("lost", self.lost.json())
            .figure("never-read-count", never_read)
            .figure("never-read", self.never_read.json())
            .figure("unread-count", self.unread.len())
            .figure("unread", self.unread.json())
            .figure("undecided-count", self.undecided.len())
            .figure("undecided", self.undecided.json())
            .figure("stale-count", self.stale.len())
            .figure("stale", self.stale.json())
            .figure("worst-stale", worst(&mut self.stale_for))
            .figure("duplicated-count", self.duplicated.len())
            .figure("duplicated", self.duplicated.json())
            .figure("stable-latencies", tally::quantiles(self.stable_latencies))
            .figure("lost-latencies", tally::quantiles(self.lost_latencies))
    }
}

fn worst(stale: &mut [(Nanos, &Scalar, &Scalar)]) -> Json {
    stale.sort_by(|a, b| b.0.cmp(&a.0).then((a.1, a.2).cmp(&(b.1, b.2))));
    let entry = |(latency, key, element): &(Nanos, &Scalar, &Scalar)| json!({"key": key, "element": element, "latency-ms": latency / 1_000_000});
    stale.iter().take(WORST_STALE_MAX).map(entry).collect()
}

struct ElementLifetime<'a> {
    /// The call after whose return it was known, and when that was.
    known: Option<(&'a Call, EventStamp)>,
    present: Option<&'a Call>,
    absent: Option<&'a Call>,
    /// The read with it that was answered last.
    latest: Option<&'a Call>,
}

enum ElementOutcome<'a> {
    /// The last reads have it. If a read missed it although it was known: since when it was known,
    /// the last read that missed it, and a later one that has it.
    Stable {
        late: Option<((&'a Call, EventStamp), &'a Call, &'a Call)>,
    },
    /// It was known, but the last reads do not have it.
    Lost {
        known: (&'a Call, EventStamp),
        absent: &'a Call,
    },
    /// No read shows its fate.
    NeverRead,
}

impl<'a> ElementLifetime<'a> {
    fn of(set: &SetCalls<'a>, added: &ElementCalls<'a>, seen: ElementReads) -> Self {
        let read = |at: Option<u32>| Some(set.reads.get(at? as usize)?.0);
        let known = [added.acknowledged, read(seen.first)]
            .into_iter()
            .flatten()
            .filter_map(|call| Some((call, call.completed?)))
            .min_by_key(|(_, stamp)| stamp.index);
        Self {
            known,
            present: read(seen.present),
            absent: read(seen.absent),
            latest: read(seen.latest),
        }
    }

    fn fate(&self) -> ElementOutcome<'a> {
        let missed = self
            .known
            .zip(self.absent)
            .filter(|(known, absent)| known.1.index < absent.invoked.index);
        let later = |present: &&Call| {
            self.absent
                .is_none_or(|absent| absent.invoked.index < present.invoked.index)
        };
        match (self.present.filter(later), missed) {
            (Some(present), missed) => ElementOutcome::Stable {
                late: missed.map(|(known, absent)| (known, absent, present)),
            },
            (None, Some((known, absent))) => ElementOutcome::Lost { known, absent },
            (None, None) => ElementOutcome::NeverRead,
        }
    }
}

/// An element that was known before a read that lacks it. If it is only stale, it comes back.
fn missing<'a>(
    key: &'a Scalar,
    element: &Scalar,
    known: &'a Call,
    absent: &'a Call,
    again: Option<&'a Call>,
) -> ProvenFinding<'a> {
    let (since, proof) = match known.operation.kind() {
        OperationKind::Members => (
            format!("{} and got {element}", tally::read(known)),
            Proof::went_back(known, absent, element),
        ),
        _ => (
            explain::acknowledged(known),
            Proof::unseen(known, absent, element),
        ),
    };
    let what = match again {
        Some(_) => "was missing",
        None => "is lost",
    };
    let sentence = format!(
        "element {element} of {key} {what}: {since}, and {} without it",
        tally::read(absent)
    );
    let calls = [known, absent].into_iter().chain(again);
    let proof = proof.with(again);
    let mut found = ProvenFinding::new(key, sentence, calls, proof);
    found.remarks.push(match again {
        Some(again) => format!("{} and got {element} again.", tally::read(again)),
        None => format!("No read that was invoked later returned {element}."),
    });
    found
}

fn duplicate<'a>(key: &'a Scalar, element: &Scalar, read: &'a Call) -> ProvenFinding<'a> {
    let sentence = format!("{} and got {element} more than once", tally::read(read));
    ProvenFinding::new(key, sentence, [read], Proof::repeated([read], element))
}
