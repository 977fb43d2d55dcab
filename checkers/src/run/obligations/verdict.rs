//! Turns outages into verdicts, by the same rule for every obligation.

use tribunal_results::history::holds::HeldUntil;
use tribunal_results::history::times::{DEFAULT_RECOVERY, REACTION_MAX};
use tribunal_results::verdict::gap::{Gap, GapKind};
use tribunal_results::{Anomaly, NodeState, RunRecord, Verdict};

use super::attempt::is_timeout;
use super::outage::{Outage, Subject};
use super::tracker::ProgressTracker;
use crate::consistency::replicas::progress::CATCH_UP_REMEDY;
use crate::findings::explain::format_seconds;

/// The most anomalies that a verdict lists.
const LISTED_MAX: usize = 8;

/// The outages that a checker reports, except those that say the same as a more telling one.
fn list_outages<'t>(
    checker: &'t str,
    tracker: &'t ProgressTracker,
) -> impl Iterator<Item = &'t Outage> {
    let is_redundant = |outage: &Outage| {
        let mut others = tracker.outages.iter();
        let mut operations = others.clone().filter(|other| {
            matches!(other.subject, Subject::Operation | Subject::Call)
                && other.is_violation(&tracker.stalls)
        });
        let overlaps =
            |other: &Outage| other.span.0 < outage.span.1 && outage.span.0 <= other.span.1;
        match outage.subject {
            Subject::System => {
                // While one broken object was probed, clients may have asked for nothing else.
                let is_probed = |other: &Outage| {
                    matches!(other.subject, Subject::Object | Subject::Leak)
                        && overlaps(other)
                        && other.is_violation(&tracker.stalls)
                };
                let has_answered = tracker.owed.service.last_answer >= Some(outage.span.1);
                tracker.disruptions.has_lost_node()
                    || operations.any(overlaps)
                    || (outage.period.end.is_none() && has_answered && others.any(is_probed))
            }
            Subject::Object | Subject::Leak => {
                outage.period.end.is_some() && operations.any(overlaps)
            }
            // The workload's own checker reports nodes that never converge.
            Subject::Convergence => {
                outage.period.end.is_none()
                    || others.any(|other| {
                        other.subject == Subject::Convergence && other.period.end.is_none()
                    })
            }
            _ => false,
        }
    };
    tracker
        .outages
        .iter()
        .filter(move |outage| outage.subject.checker() == checker && !is_redundant(outage))
}

/// The slow operation, if the outage may be one that the load has caused.
fn find_overload<'t>(outage: &Outage, tracker: &'t ProgressTracker) -> Option<&'t str> {
    tracker
        .owed
        .operations
        .find_overloaded()
        .filter(|_| outage.last_error.as_ref().is_some_and(is_timeout))
}

/// The verdict on `anomalies` and on the outages that are proven to exceed their deadline, if there are any.
pub(super) fn judge_violations(
    checker: &str,
    mut anomalies: Vec<Anomaly>,
    record: &RunRecord,
    tracker: &ProgressTracker,
) -> Option<Verdict> {
    let violations: Vec<_> = list_outages(checker, tracker)
        .filter(|outage| {
            outage.is_violation(&tracker.stalls) && find_overload(outage, tracker).is_none()
        })
        .collect();
    let total = (anomalies.len() + violations.len()) as u64;
    anomalies.extend(
        violations
            .iter()
            .take(LISTED_MAX)
            .map(|outage| outage.to_anomaly(&record.history)),
    );
    (total > 0).then(|| Verdict::invalid(checker, anomalies, total))
}

/// The verdict on an outage that neither ended nor is proven to exceed its deadline, if there is one.
pub(super) fn judge_undecided(checker: &str, tracker: &ProgressTracker) -> Option<Verdict> {
    let outage = list_outages(checker, tracker)
        .filter(|outage| {
            outage.is_overdue(&tracker.stalls) || !(outage.has_recovered || outage.is_cut_short())
        })
        .max_by_key(|outage| outage.duration())?;
    if let Some(name) = find_overload(outage, tracker) {
        let text = format!(
            "`{name}` needs over half of `timeout` even without faults, so the load may have caused this: {}; state a longer `timeout`, or a lower `rate`",
            outage.describe()
        );
        return Some(Verdict::unknown(checker, "insufficient", text));
    }
    let catching_up =
        format!("the replicas were still catching up when the wait ended; {CATCH_UP_REMEDY}");
    let is_lag = matches!(outage.subject, Subject::Content | Subject::Convergence);
    let (from, to) = outage.proven.unwrap_or_default();
    let stalled = to.saturating_sub(from + tracker.stalls.running_time((from, to)));
    let busy = format!(
        "this machine stalled or was busy for {} of that time; run the test on one whose disk and CPU are not busy",
        format_seconds(stalled)
    );
    let (code, doubt) = match outage.proven {
        _ if outage.may_lack_quorum() => (
            "not-answering",
            "a node that was removed or damaged had not returned",
        ),
        // Any machine stalls briefly, which explains no outage.
        Some(_) if to.saturating_sub(from) >= outage.limit => match stalled >= outage.limit / 10 {
            true => ("machine-stood-still", &*busy),
            false => (
                "not-answering",
                "the attempts ended just before the limit, which excludes stalls of this machine",
            ),
        },
        Some((from, _)) if is_lag && from > outage.span.0 => ("unsettled", &*catching_up),
        None if !outage.period.follows_fault() => ("not-answering", "recovery cannot be judged"),
        _ if outage.duration() < outage.limit => {
            ("not-answering", "the attempts ended before the limit")
        }
        _ => (
            "not-answering",
            "not every node was tried often enough; use more clients or a higher rate",
        ),
    };
    Some(Verdict::unknown(
        checker,
        code,
        format!("{}; {doubt}", outage.describe()),
    ))
}

/// The longest outage that a fault ended before its deadline.
pub(super) fn find_interrupted_outage(tracker: &ProgressTracker) -> Option<Gap> {
    let interrupted = tracker
        .outages
        .iter()
        .filter(|outage| !outage.has_recovered && outage.is_cut_short());
    // The limit for a system with unknown timers must not acquit what the default would convict. But
    // the lock of a lost client rightly stays taken for a whole session.
    let is_long = |outage: &Outage| {
        u128::from(outage.limit) >= REACTION_MAX.as_nanos()
            && outage
                .proven
                .is_some_and(|span| tracker.stalls.running_time(span) >= DEFAULT_RECOVERY)
            && (outage.subject, tracker.policy.locks.held_until)
                != (Subject::Object, HeldUntil::Session)
    };
    let outage = interrupted.max_by_key(|outage| (is_long(outage), outage.duration()))?;
    let (symptom, time) = (&outage.symptom, format_seconds(outage.duration()));
    let gap = Gap::new(
        GapKind::UnprovenObligation,
        format!("the next fault began before the system had recovered: {symptom} (for {time})"),
    );
    Some(
        gap.required_if(is_long(outage))
            .with_subject("interrupted outage")
            .with_scenario_remedy("leave `recovery` between scheduled faults"),
    )
}

/// The verdict on objects and locks, unless it only remains to count the final reads.
pub(super) fn judge_objects(
    checker: &str,
    record: &RunRecord,
    tracker: &ProgressTracker,
) -> Option<Verdict> {
    if record.recovery.is_none() {
        let text =
            "this check needs a recovery time limit, which is unknown if only a history is given";
        return Some(Verdict::unknown(checker, "vacuous", text));
    }
    let disruptions = &tracker.disruptions;
    let is_down = disruptions.has_active_fault()
        || disruptions.has_lost_node()
        || disruptions
            .unready_nodes()
            .any(|(_, state, _)| state == NodeState::Paused);
    judge_violations(checker, Vec::new(), record, tracker)
        .or_else(|| is_down.then(|| Verdict::inapplicable(checker, "see the checker `recovery`")))
        .or_else(|| judge_undecided(checker, tracker))
}
