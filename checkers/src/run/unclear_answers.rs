//! Gaps for answers whose meaning the suite does not state.

use std::collections::{BTreeMap, BTreeSet};

use rustc_hash::FxHashMap;
use tribunal_results::text::clip;
use tribunal_results::verdict::gap::{Gap, GapKind};
use tribunal_results::{Call, History, Nanos, Operation, OperationKind, Reason, Scalar};

use crate::findings::explain::{end_time, format_seconds};
use crate::history::stream::{CallEvent, moments};

/// The maximum length of a quoted error, in characters.
const QUOTED_MAX: usize = 40;

/// The subject of the gap for the ambiguous answers to an operation.
pub fn ambiguity_subject(operation: OperationKind) -> String {
    format!("ambiguous answers to {operation}")
}

pub fn is_ambiguous(call: &Call) -> bool {
    call.outcome
        .reason()
        .is_some_and(|it| it.code == Reason::AMBIGUOUS_ANSWER)
}

/// One gap for each operation with ambiguous answers. It is required if they outnumber the successes.
pub(super) fn find_ambiguous_answers(history: &History) -> impl Iterator<Item = Gap> {
    let mut counts = BTreeMap::new();
    for call in history.calls().iter().filter(|it| is_ambiguous(it)) {
        counts.entry(call.operation.kind()).or_insert((call, 0)).1 += 1;
    }
    counts.into_iter().filter_map(|(kind, (first, count))| {
        let calls = history
            .calls()
            .iter()
            .filter(|it| it.operation.kind() == kind);
        let (total, successes) = (calls.clone().count(), calls.filter(|it| it.is_ok()).count());
        let text = format!(
            "{count} of {total} answers to {kind} count as indeterminate: {}",
            first.outcome.reason()?.text
        );
        let remedy = "select or return a flag that says whether it took effect, or no value";
        let gap = Gap::new(GapKind::Unchecked, text).with_subject(ambiguity_subject(kind));
        Some(gap.with_remedy(remedy).required_if(count > successes))
    })
}

/// What the updates of a register have certainly done so far.
#[derive(Default)]
struct RegisterState<'h> {
    /// The value, and the index of the event since which the register has held it.
    value: Option<(&'h Scalar, u64)>,
    /// The updates that may still take effect.
    pending: usize,
    has_concurrent_updates: bool,
}

/// The failed `cas` calls during which their register certainly held the expected value.
fn find_needless_refusals<'h>(
    history: &'h History,
    is_refusal: impl Fn(&Call) -> bool,
) -> Vec<&'h Call> {
    let (mut registers, mut found) = (FxHashMap::<_, RegisterState<'h>>::default(), Vec::new());
    for event in moments(history) {
        let (CallEvent::Called(index) | CallEvent::Returned(index)) = event;
        let Some(call) = history.calls().get(index) else {
            continue;
        };
        let (key, expected, written) = match &call.operation {
            Operation::Write { key, value } => (key, None, value),
            Operation::Cas { key, from, to } => (key, Some(from), to),
            _ => continue,
        };
        let register = registers.entry(key).or_default();
        match event {
            CallEvent::Called(_) if !call.is_fail() => {
                (register.value, register.has_concurrent_updates) = (None, register.pending > 0);
                register.pending += 1;
            }
            CallEvent::Returned(_) if call.is_ok() => {
                register.pending -= 1;
                register.value = Some(written)
                    .zip(call.returned())
                    .filter(|_| !register.has_concurrent_updates);
            }
            CallEvent::Returned(_) if is_refusal(call) => {
                let held = register
                    .value
                    .filter(|(_, since)| *since < call.invoked.index);
                found.extend((held.map(|it| it.0) == expected).then_some(call));
            }
            _ => {}
        }
    }
    found
}

/// A gap if failures of `cas` that may mean "another value" contradict the value. They may also mean contention,
/// so they are no violation.
pub(super) fn find_contradicted_refusals(history: &History) -> Option<Gap> {
    let is_cas = |call: &Call| call.operation.kind() == OperationKind::Cas;
    // An error that other operations get too is not about the expected value.
    let others = history.calls().iter().filter(|it| !is_cas(it));
    let general = BTreeSet::from_iter(others.filter_map(|it| Some(&it.outcome.reason()?.code)));
    let is_specific = |reason: &Reason| match reason.http_status() {
        // The checkers verify the first, and the second says that it means contention.
        _ if [Reason::PRECONDITION_FAILED, "txn-conflict"].contains(&&*reason.code) => false,
        Some(409 | 412) => true,
        Some(408 | 421 | 429 | 500..) => false,
        _ => {
            !general.contains(&reason.code)
                && !["no-connection", "not-sent"].contains(&&*reason.code)
        }
    };
    let is_refusal = |call: &Call| {
        is_cas(call) && call.is_fail() && call.outcome.reason().is_some_and(is_specific)
    };
    let total = history.calls().iter().filter(|it| is_refusal(it)).count();
    let found = (total > 0).then(|| find_needless_refusals(history, is_refusal))?;
    let first = found.first()?;
    let text = format!(
        "{} of {total} failed cas calls expected the right value, such as p{}'s {} at {}",
        found.len(),
        first.process,
        first.operation,
        format_seconds(first.invoked.time)
    );
    let remedy = format!(
        "if `{}` always means another value, list the status in `refused`, or fail with exactly `precondition-failed`",
        clip(&first.outcome.reason()?.to_string(), QUOTED_MAX)
    );
    Some(
        Gap::new(GapKind::Unchecked, text)
            .with_subject("refused cas")
            .with_remedy(remedy),
    )
}

/// A required gap if a node did not find an object that it had updated, and the suite does not say what that means.
pub(super) fn find_missing_objects(history: &History) -> Option<Gap> {
    let is_not_found = |call: &Call| {
        call.operation.is_read_only()
            && call
                .outcome
                .reason()
                .is_some_and(|it| it.code == "status-404")
    };
    let first_fault = history.fault_events().next().map_or(Nanos::MAX, |it| it.0);
    let calls = history
        .calls()
        .iter()
        .take_while(|it| end_time(it) < first_fault);
    let has_deletes = calls.clone().any(
        |it| matches!(&it.operation, Operation::Write { value, .. } if *value == Scalar::null()),
    );
    if has_deletes || !calls.clone().any(is_not_found) {
        return None;
    }
    let mut updated = FxHashMap::default();
    let read = calls.into_iter().find(|call| {
        let place = (&call.node, call.operation.key());
        if call.is_ok() && !call.operation.is_read_only() {
            updated.entry(place).or_insert(end_time(call));
        }
        is_not_found(call)
            && updated
                .get(&place)
                .is_some_and(|it| *it < call.invoked.time)
    })?;
    let text = format!(
        "p{}'s {} got status 404 after an acknowledged update, which was not judged",
        read.process, read.operation
    );
    let gap = Gap::new(GapKind::Unchecked, text).with_subject("missing objects");
    Some(
        gap.with_remedy("if 404 means that there is no value, write `absent: [404]`")
            .required(),
    )
}
