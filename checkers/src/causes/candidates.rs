//! Lists the faults that may have caused an anomaly, the most relevant first.
//!
//! The order is a heuristic, and a bug such as a race needs no fault at all. So not even a sole
//! candidate belongs in the anomaly's sentence.
//!
//! The ranks are:
//!
//! 1. Faults that overlap a change among the anomaly's operations, first a change with an
//!    indeterminate outcome.
//! 2. Faults during the anomaly that mention its key.
//! 3. Other faults during the anomaly, nearest to one of its operations first. For a rule, later
//!    faults count, too.
//! 4. The last one or two faults before the anomaly.
//!
//! Damage can show long after its fault. So each kind of fault that does more than delay gets a line,
//! however old it is: first those that destroy data, then those that end a process, then the others.
//! It replaces a repeated or milder kind if the list is full, but never the best fault by timing. Of
//! the faults before the anomaly, the most destructive comes first.
//!
//! The node that showed the anomaly is its *victim*. The worst damage to it is always among the first two.
//!
//! After three faults of one kind, other kinds go first. Of the held requests in the third group that
//! overlap none of the operations, only the nearest is listed.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use tribunal_results::history::fault_type::{FaultEffect, FaultType};
use tribunal_results::text::join;
use tribunal_results::verdict::parts::{CandidateFault, Candidates};
use tribunal_results::{
    Anomaly, Call, History, Nanos, NodeId, NodeState, OperationKind, Outcome, Scalar,
};

use super::faults::FaultInterval;
use crate::findings::explain::format_seconds;

const LISTED_MAX: usize = 5;
/// Further faults of one kind yield to other kinds, so that many held requests cannot hide a crash.
const SAME_KIND_MAX: usize = 3;
/// The maximum number of listed faults that had ended before the anomaly began.
const EARLIER_MAX: usize = 2;
/// A user's rule sees the whole history, and need not cite the call that revealed the violation.
const RULE_ANOMALY: &str = "rule-violated";

/// How a fault during an anomaly relates to it, from the strongest hint to the weakest.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum FaultRelevance {
    OverlapsIndeterminateChange,
    OverlapsChange,
    HasKey,
    BeforeObservation,
}

/// What a fault can destroy, from the worst to the mildest. Damage may show long after its fault.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Damage {
    Data,
    Process,
    /// Messages, connections, clocks, and whatever a user's fault does.
    Other,
    /// The fault only delays.
    Nothing,
}

impl Damage {
    fn of(fault: &FaultInterval) -> Self {
        match FaultType::of(&fault.name) {
            it if it.has(FaultEffect::LosesData) || it.has(FaultEffect::CorruptsMessages) => {
                Self::Data
            }
            it if it.has(FaultEffect::StopsVictims) => Self::Process,
            it if it.has(FaultEffect::OnlyDelays) => Self::Nothing,
            _ => Self::Other,
        }
    }
}

/// `node` is the victim, if the checker has named it.
pub(super) fn find_candidates(
    faults: &[FaultInterval],
    anomaly: &Anomaly,
    node: Option<&NodeId>,
    history: &History,
) -> Candidates {
    if faults.is_empty() {
        let period = "in this run".to_owned();
        return Candidates::None { period };
    }
    let calls = anomaly.calls.iter().filter_map(|&at| history.call_at(at));
    let calls: Vec<&Call> = calls.collect();
    let starts = calls.iter().map(|call| call.invoked.time);
    let from = starts.fold(anomaly.span.0, Nanos::min);
    let (until, order) = match anomaly.shown_at(history) {
        0 => (Nanos::MAX, "latest first, as the anomaly has no time"),
        _ if anomaly.name == RULE_ANOMALY && faults.iter().all(|fault| fault.end_time() < from) => {
            (
                Nanos::MAX,
                "latest first, as the rule cites no earlier operation",
            )
        }
        _ if anomaly.name == RULE_ANOMALY => (Nanos::MAX, "ranked by timing"),
        end => (end, "ranked by timing"),
    };
    let (mut earlier, during): (Vec<&FaultInterval>, Vec<&FaultInterval>) = faults
        .iter()
        .filter(|fault| fault.start_time() < until)
        .partition(|fault| fault.end_time() < from);
    let all = [during.as_slice(), &earlier].concat();
    if all.is_empty() {
        let period = format!("before {}", format_seconds(until));
        return Candidates::None { period };
    }
    // A held request hardly leaves an outage, which is an anomaly without calls.
    earlier.sort_by_key(|fault| {
        (
            calls.is_empty() && FaultType::of(&fault.name).has(FaultEffect::HoldsCalls),
            Reverse(fault.end_time()),
        )
    });
    let during = rank_faults(during, anomaly, &calls);
    let mut listed = select_faults(&during, &earlier);
    listed.sort_by_key(|fault| (fault.end_time() < from).then(|| Damage::of(fault)));
    let victims = node.map_or_else(|| find_victims(&calls, history, until), |node| vec![node]);
    let mut own = [during, earlier].concat();
    own.retain(|fault| {
        Damage::of(fault) <= Damage::Process
            && fault.nodes.iter().any(|node| victims.contains(&node))
    });
    promote_faults(&mut listed, &own, calls.is_empty());
    let describe = |fault: &FaultInterval| CandidateFault {
        id: fault.id,
        line: fault.describe(&calls),
    };
    Candidates::Ranked {
        order,
        unlisted: describe_unlisted(&all, &listed),
        listed: listed.into_iter().map(describe).collect(),
    }
}

/// The node that answered the last call, or without calls those that were not ready at the end.
fn find_victims<'a>(calls: &[&'a Call], history: &'a History, end: Nanos) -> Vec<&'a NodeId> {
    if let Some(last) = calls.iter().max_by_key(|call| call.invoked) {
        return Vec::from_iter(&last.node);
    }
    let events = history
        .node_events()
        .iter()
        .take_while(|(time, _)| *time <= end);
    let mut states = BTreeMap::new();
    states.extend(events.map(|(_, event)| (&event.node, event.state)));
    states.retain(|_, state| *state != NodeState::Ready);
    states.into_keys().collect()
}

/// Moves the most destructive of the victim's `own` faults to the second place or higher. Without calls,
/// timing says little about other nodes, so the victim's latest fault comes first.
fn promote_faults<'a>(
    listed: &mut Vec<&'a FaultInterval>,
    own: &[&'a FaultInterval],
    has_no_calls: bool,
) {
    let first = own.first().filter(|_| has_no_calls).or(listed.first());
    let worst = own.iter().min_by_key(|fault| Damage::of(fault));
    for fault in [worst.copied(), first.copied()].into_iter().flatten() {
        listed.retain(|other| !std::ptr::eq(*other, fault));
        listed.insert(0, fault);
    }
    listed.truncate(LISTED_MAX);
}

/// Takes the first faults of both rankings, and then makes room for each kind that does more damage.
fn select_faults<'a>(
    during: &[&'a FaultInterval],
    earlier: &[&'a FaultInterval],
) -> Vec<&'a FaultInterval> {
    // An earlier fault gets a line, too: it may have left damage behind, such as a stale lock.
    let first = during
        .iter()
        .take(LISTED_MAX - usize::from(!earlier.is_empty()));
    let mut listed: Vec<_> = first
        .chain(earlier.iter().take(EARLIER_MAX))
        .take(LISTED_MAX)
        .copied()
        .collect();
    let mut by_damage = [during, earlier].concat();
    by_damage.sort_by_key(|fault| Damage::of(fault));
    for fault in by_damage {
        let damage = Damage::of(fault);
        if damage == Damage::Nothing || listed.iter().any(|other| other.name == fault.name) {
            continue;
        }
        if listed.len() == LISTED_MAX {
            // The best fault by timing stays, because even a pause can be the cause.
            let is_repeat = |at: usize| {
                listed[..at]
                    .iter()
                    .any(|other| other.name == listed[at].name)
            };
            let weakest = (1..LISTED_MAX)
                .map(|at| (is_repeat(at), Damage::of(listed[at]), at))
                .filter(|&(is_repeat, other, _)| is_repeat || other > damage)
                .max();
            let Some((.., at)) = weakest else {
                break;
            };
            listed.remove(at);
        }
        listed.push(fault);
    }
    listed
}

/// `and 9 more (1 kill, 8 pause)`, with the most destructive kinds first.
fn describe_unlisted(all: &[&FaultInterval], listed: &[&FaultInterval]) -> Option<String> {
    let mut counts: BTreeMap<(Damage, &str), usize> = BTreeMap::new();
    for &fault in all {
        if !listed.iter().any(|&other| std::ptr::eq(other, fault)) {
            *counts.entry((Damage::of(fault), &fault.name)).or_default() += 1;
        }
    }
    let total: usize = counts.values().sum();
    let kinds = counts
        .iter()
        .map(|((_, name), count)| format!("{count} {name}"));
    (total > 0).then(|| format!("and {total} more ({})", join(kinds, ", ")))
}

/// Orders faults by their relevance, then by their distance to the nearest call, then latest first.
fn rank_faults<'a>(
    mut faults: Vec<&'a FaultInterval>,
    anomaly: &Anomaly,
    calls: &[&Call],
) -> Vec<&'a FaultInterval> {
    let last = calls.iter().map(|call| call.invoked).max();
    let is_change = |call: &&Call| match (&call.outcome, call.operation.kind()) {
        (Outcome::Fail(_), _) => false,
        // The history does not say which custom operations only read. The last one usually does.
        (_, OperationKind::Custom) => Some(call.invoked) != last,
        (_, kind) => kind.mutates(),
    };
    let changes: Vec<&Call> = calls.iter().copied().filter(is_change).collect();
    // A numeric key would match counts and durations.
    let key = anomaly
        .key
        .as_ref()
        .filter(|key| matches!(key, Scalar::Text(_)));
    let key = key.map(ToString::to_string);
    faults.sort_by_cached_key(|fault| {
        let overlapped = changes.iter().filter(|call| fault.distance_to(call) == 0);
        let relevance = match overlapped.map(|call| call.is_info()).max() {
            Some(true) => FaultRelevance::OverlapsIndeterminateChange,
            Some(false) => FaultRelevance::OverlapsChange,
            None if key.as_ref().is_some_and(|key| fault.has_key(key)) => FaultRelevance::HasKey,
            None => FaultRelevance::BeforeObservation,
        };
        let distance = calls.iter().map(|call| fault.distance_to(call)).min();
        (relevance, distance, Reverse(fault.start_time()))
    });
    // Requests are held all the time. Of those that touch no call, only the nearest gets a line.
    let mut distant_holds = 0_usize;
    faults.retain(|fault| {
        let is_distant_hold = FaultType::of(&fault.name).has(FaultEffect::HoldsCalls)
            && calls.iter().all(|call| fault.distance_to(call) > 0)
            && key.as_ref().is_none_or(|key| !fault.has_key(key));
        distant_holds += usize::from(is_distant_hold);
        !is_distant_hold || distant_holds == 1
    });
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    let (mut ranked, mut surplus) = (Vec::new(), Vec::new());
    for fault in faults {
        let count = counts.entry(&fault.name).or_default();
        *count += 1;
        if *count <= SAME_KIND_MAX {
            ranked.push(fault);
        } else {
            surplus.push(fault);
        }
    }
    ranked.extend(surplus);
    ranked
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::findings::explain::events_and_span;
    use serde_json::json;
    use tribunal_results::history::journal;

    /// The candidates for an anomaly of a write of k1 from 2.0 s to 2.1 s, and a read from 5.0 s to
    /// 5.1 s. Each fault has a description that starts with its name, and its times in ms.
    fn describe(name: &str, faults: &[(&str, u64, u64)]) -> Vec<String> {
        let mut events = Vec::new();
        for (time, f, value) in [(2000, "write", json!(5)), (5000, "read", json!(null))] {
            for (time, kind) in [(time, "invoke"), (time + 100, "ok")] {
                let event = json!({"process": 1, "type": kind, "f": f, "key": "k1", "value": value, "node": "n1"});
                events.push((time, event));
            }
        }
        for (id, &(description, from, to)) in faults.iter().enumerate() {
            let f = description.split(' ').next();
            for (time, kind, phase) in [(from, "invoke", "inject"), (to, "info", "healed")] {
                let nodes: Vec<_> = description
                    .split(' ')
                    .filter(|word| ["n1", "n2"].contains(word))
                    .collect();
                let mut value =
                    json!({"id": id, "phase": phase, "what": description, "nodes": nodes});
                if let Some((_, outages)) = description.split_once(" missed ") {
                    value["bit"] = json!(false);
                    value["proof"] = json!({"outages": outages.parse::<u64>().unwrap()});
                }
                let event = json!({"process": "nemesis", "type": kind, "f": f, "value": value});
                events.push((time, event));
            }
        }
        events.sort_by_key(|(time, _)| *time);
        let mut text =
            r#"{"format":"tribunal-history","version":2,"nodes":["n1","n2"]}"#.to_owned();
        for (index, (time, mut event)) in events.into_iter().enumerate() {
            event["index"] = json!(index);
            event["time"] = json!(time * 1_000_000);
            text += &format!("\n{event}");
        }
        let history = journal::read(text.as_bytes()).unwrap().history;
        let (calls, span) = events_and_span(&history.calls().iter().collect::<Vec<_>>());
        let anomaly = Anomaly {
            name: name.into(),
            key: Some("k1".into()),
            calls,
            span,
            ..Anomaly::default()
        };
        let faults = FaultInterval::from_history(&history);
        let candidates = find_candidates(&faults, &anomaly, None, &history);
        let mut listed = tribunal_results::verdict::proof::ProvenAnomaly::from(anomaly);
        listed.add_candidates(candidates);
        listed.anomaly.facts
    }

    /// The lines below the heading, without times and positions.
    fn list(name: &str, faults: &[(&str, u64, u64)]) -> Vec<String> {
        let lines = describe(name, faults).into_iter().skip(1);
        lines
            .map(|line| {
                line.split([':', ';'])
                    .nth(1)
                    .unwrap_or(&line)
                    .trim()
                    .to_owned()
            })
            .collect()
    }

    #[test]
    fn a_fault_around_the_change_comes_first_and_then_one_with_the_key() {
        let faults = [
            ("pause", 100, 200),
            ("crash series", 1500, 2300),
            ("crash next", 2400, 2500),
            ("lose /k17", 3000, 3010),
            ("lose /k1", 3500, 3510),
            ("kill", 5200, 5300),
        ];
        let expected = [
            "crash series",
            "lose /k1",
            "crash next",
            "lose /k17",
            "pause",
        ];
        assert_eq!(list("stale-read", &faults), expected);
    }

    #[test]
    fn the_damage_to_the_victim_is_not_hidden_by_that_to_others() {
        let mut faults = vec![("power-failure n1", 100, 200), ("kill n1", 300, 400)];
        faults.extend((0..9).map(|n| ("power-failure n2", 2050 + 100 * n, 2060 + 100 * n)));
        assert_eq!(
            list("stale-read", &faults)[..2],
            ["power-failure n2", "power-failure n1"]
        );
    }

    #[test]
    fn many_short_faults_hide_neither_another_kind_nor_an_earlier_fault() {
        let mut faults = vec![
            ("pause", 100, 200),
            ("kill", 1800, 1900),
            ("crash", 3500, 3600),
        ];
        faults.extend((0..100).map(|n| ("hold", 2001 + 10 * n, 2005 + 10 * n)));
        let expected = [
            "hold",
            "hold",
            "hold",
            "crash",
            "kill",
            "and 98 more (97 hold, 1 pause)",
        ];
        assert_eq!(list("stale-read", &faults), expected);
    }

    #[test]
    fn only_the_nearest_hold_between_the_calls_is_listed() {
        let faults = [
            ("hold-request a", 2050, 2060),
            ("hold-request b", 2200, 2210),
            ("hold-request c", 2300, 2310),
        ];
        assert_eq!(
            list("stale-read", &faults),
            [
                "hold-request a",
                "hold-request b",
                "and 1 more (1 hold-request)"
            ]
        );
    }

    #[test]
    fn an_old_loss_of_data_comes_before_later_pauses() {
        let faults = [
            ("lose-unsynced", 100, 200),
            ("pause a", 500, 600),
            ("pause b", 700, 800),
        ];
        assert_eq!(
            list("unreadable", &faults),
            ["lose-unsynced", "pause b", "pause a"]
        );
    }

    #[test]
    fn harmless_faults_never_hide_a_destructive_kind() {
        let harmless = ["pause", "delay", "hold-request", "slow-cpu", "stall"];
        let destructive = ["wipe", "power-failure", "kill", "partition"];
        for (kinds, placement) in (1..=5).flat_map(|kinds| (0..16).map(move |bits| (kinds, bits))) {
            let noise = (0..20).zip(harmless[..kinds].iter().cycle());
            let mut faults: Vec<_> = noise
                .map(|(n, name)| (*name, 1900 + 10 * n, 1905 + 10 * n))
                .collect();
            for (bit, name) in destructive.into_iter().enumerate() {
                let time = [100, 3500][(placement >> bit) & 1_usize];
                faults.extend([(name, time, time + 10), (name, time + 20, time + 30)]);
            }
            let lines = list("stale-read", &faults);
            assert!(harmless.contains(&lines[0].as_str()), "{lines:?}");
            assert!(
                destructive
                    .iter()
                    .all(|name| lines.iter().any(|line| line == name)),
                "{lines:?}"
            );
            assert!(
                lines[5].starts_with("and 23 more (1 power-failure, 1 wipe, 1 kill, 1 partition, ")
            );
        }
    }

    #[test]
    fn a_later_fault_is_a_candidate_only_for_a_rule() {
        let later = [("kill", 5200, 5300)];
        assert_eq!(list(RULE_ANOMALY, &later), ["kill"]);
        assert_eq!(
            describe("stale-read", &later),
            ["Candidate faults: none took effect before 5.100 s."]
        );
        assert_eq!(
            describe("stale-read", &[]),
            ["Candidate faults: none took effect in this run."]
        );
    }

    #[test]
    fn an_overtaking_without_success_is_a_candidate_if_it_held_the_links() {
        let lines = |fault| describe("stale-read", &[(fault, 3000, 4000)]).concat();
        assert!(lines("overtake missed 2").contains("held, but none is overtaken"));
        for fault in ["overtake missed 0", "partition missed 2"] {
            assert!(lines(fault).contains("none took effect"), "{fault}");
        }
    }
}
