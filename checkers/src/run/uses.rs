//! Finds the uses that a client has declared, but that had no effect: its adapter probably ignores them.

use rustc_hash::{FxHashMap, FxHashSet};
use tribunal_results::history::timeline::Disturbances;
use tribunal_results::history::times::{GRANT_DELAY_MIN, REPORTED_SLEEP_MIN};
use tribunal_results::verdict::gap::{Gap, GapKind};
use tribunal_results::{Call, History, OperationKind, Outcome, Reason};

use super::error_words::UNREACHED;
use crate::findings::explain::end_time;
use crate::history::stream::{CallEvent, moments};

/// Fewer attempts may all miss by chance.
const ATTEMPTS_MIN: usize = 50;

pub(super) fn find_untested_uses(history: &History) -> impl Iterator<Item = Gap> {
    let finders = [
        find_ignored_cancellations,
        find_ignored_waits,
        find_lone_readers,
    ];
    finders
        .into_iter()
        .filter(|_| history.has_usages())
        .filter_map(|find| find(history))
}

fn build_gap(word: &str, text: String, remedy: &str) -> Gap {
    let gap = Gap::new(GapKind::InsufficientEvidence, text).with_subject(word);
    gap.with_remedy(format!("{remedy}, or remove `{word}` from `supports`"))
}

fn find_ignored_cancellations(history: &History) -> Option<Gap> {
    let mut drawn = history
        .calls()
        .iter()
        .filter(|it| history.usage(it).cancel.is_some());
    let count = drawn.clone().count();
    // An interrupted release is repeated, so its outcome does not tell.
    let is_effective = |call: &Call| {
        let usage = history.usage(call);
        usage.is_interrupted(&call.outcome)
            || (usage.is_cancelled && call.operation.kind() == OperationKind::Release)
    };
    (count > 0 && !drawn.any(is_effective)).then(|| {
        let text = format!("no cancellation interrupted a call, in {count} attempts");
        build_gap(
            "cancel",
            text,
            "let the adapter pass cancellations to the library, name only the operations that it can interrupt",
        )
        .required_if(count >= ATTEMPTS_MIN)
    })
}

/// No library waits for a lock if its server is unreachable, or rejects the request for another reason.
fn may_mean_busy(reason: &Reason) -> bool {
    !UNREACHED.contains(&&*reason.code) && matches!(reason.http_status(), None | Some(409 | 423))
}

fn find_ignored_waits(history: &History) -> Option<Gap> {
    let disturbances = Disturbances::of(history);
    // An adapter may round a wait down to whole seconds.
    let long = history.calls().iter().filter(|it| {
        history.usage(it).wait() >= REPORTED_SLEEP_MIN
            && disturbances.all.is_calm(it.invoked.time, end_time(it))
    });
    let is_quick = |call: &&Call| end_time(call) - call.invoked.time < GRANT_DELAY_MIN;
    let denied =
        long.filter(|it| matches!(&it.outcome, Outcome::Fail(reason) if may_mean_busy(reason)));
    let (count, quick) = (denied.clone().count(), denied.filter(is_quick).count());
    (quick >= ATTEMPTS_MIN / 5 && 2 * quick > count).then(|| {
        let text =
            format!("{quick} requests that could have waited for seconds were refused at once");
        build_gap(
            "wait",
            text,
            "let the adapter pass `op.wait` to the library",
        )
        .required()
    })
}

fn find_lone_readers(history: &History) -> Option<Gap> {
    let (mut readers, mut count) = (FxHashMap::<_, FxHashSet<u64>>::default(), 0);
    for event in moments(history) {
        let (CallEvent::Called(index) | CallEvent::Returned(index)) = event;
        let call = history.calls().get(index)?;
        let holders = readers.entry(call.operation.key()).or_default();
        match event {
            CallEvent::Returned(_) if call.is_ok() && history.usage(call).is_shared => {
                count += 1;
                if holders.insert(call.process) && holders.len() > 1 {
                    return None;
                }
            }
            CallEvent::Called(_) if call.operation.kind() != OperationKind::Release => {}
            CallEvent::Returned(_) if !call.is_info() => {}
            _ => drop(holders.remove(&call.process)),
        }
    }
    (count > 0).then(|| {
        let text = format!("no two of {count} shared holds overlapped");
        build_gap(
            "readers",
            text,
            "let the adapter take the read lock if `op.shared`",
        )
    })
}
