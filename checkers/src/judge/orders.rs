//! Explains a register anomaly by listing every order of its calls that real time allows, each up
//! to the first call whose answer is impossible.
//!
//! A call may come next in an order if it was invoked before every other remaining call had
//! returned (Wing and Gong, *Testing and verifying concurrent objects*, 1993).
//!
//! The register's content before the anomaly's calls is treated as unknown, and other calls may
//! take effect anywhere between them. So an answer counts as impossible only if no call outside the
//! anomaly ever wrote its value. If some order explains all answers, the anomaly depends on more of
//! the history, and no orders are listed.

use rustc_hash::FxHashMap;
use tribunal_results::text::clip;
use tribunal_results::verdict::refuted::RefutedOrder;
use tribunal_results::{Answer, Call, History, Operation, Outcome, Scalar, Verdict};

/// The name of the only checker whose anomalies are explained by listing orders of calls.
const LINEARIZABLE: &str = "linearizable";
/// The maximum number of calls whose orders are enumerated.
const CALLS_MAX: usize = 8;
const ORDERS_MAX: usize = 24;
/// The maximum length of a quoted value, in characters.
const QUOTED_VALUE_CHARS_MAX: usize = 80;

/// The content of a register: `None` if unknown, `Some(None)` if empty.
type KnownContent<'a> = Option<Option<&'a Scalar>>;
/// Maps a key and a value to the invocation indices of the first few calls that may have written
/// that value to that key.
type FirstWriters<'a> = FxHashMap<(&'a Scalar, &'a Scalar), Vec<u64>>;

/// For each anomaly, adds to the verdict the orders of its calls that real time allows, each with
/// the reason why it cannot explain the results.
pub(super) fn add_refuted_orders(history: &History, mut verdict: Verdict) -> Verdict {
    if verdict.checker != LINEARIZABLE || verdict.anomalies.is_empty() {
        return verdict;
    }
    let anomalies = verdict.anomalies.iter();
    let calls: Vec<_> = anomalies
        .map(|anomaly| register_calls(history, &anomaly.calls))
        .collect();
    let writers = find_writers(history, calls.iter().flatten().copied());
    for (anomaly, calls) in verdict.anomalies.iter_mut().zip(&calls) {
        anomaly.refuted_orders =
            RefutedOrderSearch::find_refuted_orders(calls, &writers).unwrap_or_default();
    }
    verdict
}

/// Of an anomaly's calls, those that read the register or may have changed it. The result is empty
/// if the calls are not all on one register, or if there are more than [`CALLS_MAX`].
fn register_calls<'a>(history: &'a History, calls: &[u64]) -> Vec<&'a Call> {
    let named_calls = calls.iter().map(|index| history.call_at(*index));
    let named_calls: Vec<&Call> = named_calls.collect::<Option<_>>().unwrap_or_default();
    let key = named_calls.first().and_then(|call| call.operation.key());
    let is_on_register = |call: &&Call| {
        let operation = &call.operation;
        let is_register_operation = matches!(
            operation,
            Operation::Read { .. } | Operation::Write { .. } | Operation::Cas { .. }
        );
        is_register_operation && operation.key() == key
    };
    if named_calls.len() > CALLS_MAX || !named_calls.iter().all(is_on_register) {
        return Vec::new();
    }
    let is_relevant = |call: &&Call| register_access(call) != (None, None);
    named_calls.into_iter().filter(is_relevant).collect()
}

/// The content that a call observed, if any, and the value that it wrote.
fn register_access(call: &Call) -> (KnownContent<'_>, Option<&Scalar>) {
    match (&call.operation, &call.outcome) {
        (_, Outcome::Fail(_)) => (None, None),
        (Operation::Read { .. }, Outcome::Ok(Answer::Value(seen))) => (Some(seen.as_ref()), None),
        (Operation::Write { value, .. }, _) => (None, Some(value)),
        (Operation::Cas { from, to, .. }, _) => (Some(Some(from)), Some(to)),
        _ => (None, None),
    }
}

/// Finds the calls that may have written each value that `calls` observed. At most [`CALLS_MAX`] +
/// 1 writers are kept per value: among that many, at least one is not part of the anomaly.
fn find_writers<'a>(
    history: &'a History,
    calls: impl Iterator<Item = &'a Call>,
) -> FirstWriters<'a> {
    let observed = |call: &'a Call| Some((call.operation.key()?, register_access(call).0??));
    let mut writers: FirstWriters<'a> = calls
        .filter_map(observed)
        .map(|it| (it, Vec::new()))
        .collect();
    if writers.is_empty() {
        return writers;
    }
    for call in history.calls() {
        let wrote = call.operation.key().zip(register_access(call).1);
        let known = wrote.and_then(|wrote| writers.get_mut(&wrote));
        if let Some(known) = known.filter(|known| known.len() <= CALLS_MAX) {
            known.push(call.invoked.index);
        }
    }
    writers
}

struct RefutedOrderSearch<'a> {
    calls: &'a [&'a Call],
    writers: &'a FirstWriters<'a>,
    refuted: Vec<RefutedOrder>,
    explained: bool,
}

impl<'a> RefutedOrderSearch<'a> {
    /// Tries all orders; `None` if one explains the calls, or there are too many to list.
    fn find_refuted_orders(
        calls: &'a [&'a Call],
        writers: &'a FirstWriters<'a>,
    ) -> Option<Vec<RefutedOrder>> {
        let mut search = Self {
            calls,
            writers,
            refuted: Vec::new(),
            explained: false,
        };
        search.extend_prefix(&mut Vec::new(), calls, None);
        let can_list = !search.explained && search.refuted.len() <= ORDERS_MAX;
        can_list.then_some(search.refuted)
    }

    /// Tries each remaining call as the next one after `prefix`, recursively. `content` is the
    /// register's content after the prefix.
    fn extend_prefix(
        &mut self,
        prefix: &mut Vec<u64>,
        remaining: &[&'a Call],
        content: KnownContent<'a>,
    ) {
        // Indeterminate calls may never have taken effect, so they need not be ordered.
        self.explained |= remaining.iter().all(|call| call.is_info());
        for (at, call) in remaining.iter().enumerate() {
            if self.explained || self.refuted.len() > ORDERS_MAX {
                return;
            }
            let must_precede =
                |other: &&Call| other.returned().is_some_and(|r| r < call.invoked.index);
            if remaining.iter().any(must_precede) {
                continue;
            }
            let (observed, wrote) = register_access(call);
            prefix.push(call.event());
            match self.explain_impossible_read(call, content) {
                None => {
                    let mut rest = remaining.to_vec();
                    rest.remove(at);
                    self.extend_prefix(prefix, &rest, wrote.map(Some).or(observed).or(content));
                }
                // An indeterminate call has no answer that could refute the order.
                Some(_) if call.is_info() => {}
                Some(reason) => self.refuted.push(RefutedOrder {
                    calls: prefix.clone(),
                    why: reason,
                }),
            }
            prefix.pop();
        }
    }

    /// Why a call is impossible when the register holds `content`; `None` if it is possible.
    fn explain_impossible_read(&self, call: &Call, content: KnownContent<'a>) -> Option<String> {
        let (observed, content) = (register_access(call).0?, content?);
        if observed == content
            || observed.is_some_and(|observed| self.is_written_elsewhere(call, observed))
        {
            return None;
        }
        let verb = match call.operation {
            Operation::Cas { .. } => "found",
            _ => "read",
        };
        let newer = if content.is_some() {
            " or something newer"
        } else {
            ""
        };
        let (content, observed) = (describe_value(content), describe_value(observed));
        Some(format!(
            "it would have {verb} {content}{newer}, not {observed}"
        ))
    }

    /// Whether a call outside the anomaly may have written the value.
    fn is_written_elsewhere(&self, call: &Call, value: &Scalar) -> bool {
        let key = call.operation.key();
        let writers = key.and_then(|key| self.writers.get(&(key, value)));
        let is_other = |index: &u64| !self.calls.iter().any(|call| call.invoked.index == *index);
        writers.is_some_and(|writers| writers.iter().any(is_other))
    }
}

fn describe_value(value: Option<&Scalar>) -> String {
    let text = value.map_or_else(|| "nothing".to_owned(), ToString::to_string);
    clip(&text, QUOTED_VALUE_CHARS_MAX).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use tribunal_results::{Anomaly, EventBody, HistoryEvent, Process, Reason};

    /// An operation with its outcome, and its invocation and completion events.
    type TestCall = (Operation, Outcome, [u64; 2]);

    fn write(value: i64, at: [u64; 2]) -> TestCall {
        let (key, value) = ("k".into(), value.into());
        let outcome = Outcome::Ok(Answer::Done);
        (Operation::Write { key, value }, outcome, at)
    }

    fn read(seen: Option<i64>, at: [u64; 2]) -> TestCall {
        let outcome = Outcome::Ok(Answer::Value(seen.map(Scalar::Int)));
        (Operation::Read { key: "k".into() }, outcome, at)
    }

    /// The refuted orders, with reasons, for an anomaly that names the first `named` calls.
    fn refuted(calls: &[TestCall], named: usize) -> Vec<(Vec<u64>, String)> {
        let events = calls.iter().zip(0..).flat_map(|((operation, end, at), n)| {
            let end = EventBody::Complete(operation.clone(), end.clone());
            let bodies = [EventBody::Invoke(operation.clone()), end];
            let event = move |(body, index): (EventBody, u64)| HistoryEvent {
                index,
                time: index,
                process: Process::Client(n),
                node: None,
                body,
            };
            bodies.into_iter().zip(*at).map(event)
        });
        let mut events: Vec<HistoryEvent> = events.collect();
        events.sort_by_key(|event| event.index);
        let anomaly = Anomaly {
            name: "stale-read".into(),
            sentence: String::new(),
            key: None,
            calls: calls.iter().take(named).map(|(.., at)| at[0]).collect(),
            facts: Vec::new(),
            span: (0, 0),
        };
        let verdict = Verdict::invalid(LINEARIZABLE, vec![anomaly], 1);
        let verdict = add_refuted_orders(&History::from_events(events).unwrap(), verdict);
        let orders = verdict.anomalies[0].refuted_orders.clone().into_iter();
        orders.map(|order| (order.calls, order.why)).collect()
    }

    #[test]
    fn a_stale_read_fails_in_the_one_order_that_real_time_leaves() {
        let calls = [write(5, [0, 1]), write(6, [2, 3]), read(Some(5), [4, 5])];
        let reason = "it would have read 6 or something newer, not 5";
        assert_eq!(refuted(&calls, 3), [(vec![0, 2, 4], reason.to_owned())]);
    }

    #[test]
    fn concurrent_writes_are_tried_in_both_orders() {
        let writes = [write(5, [0, 3]), write(6, [1, 2])];
        let reads = [read(Some(5), [4, 5]), read(Some(6), [6, 7])];
        let reason =
            |held, seen| format!("it would have read {held} or something newer, not {seen}");
        assert_eq!(
            refuted(&[writes, reads].concat(), 4),
            [
                (vec![0, 1, 4], reason(6, 5)),
                (vec![1, 0, 4, 6], reason(5, 6))
            ]
        );
    }

    #[test]
    fn no_orders_are_listed_if_one_explains_the_calls() {
        assert_eq!(refuted(&[write(5, [0, 3]), read(None, [1, 2])], 2), []);
        let mut unknown = write(5, [0, 1]);
        unknown.1 = Outcome::Info(Reason::new("timeout", ""));
        assert_eq!(refuted(&[unknown, read(None, [2, 3])], 2), []);
    }

    #[test]
    fn a_cas_that_succeeds_on_another_value_is_refuted() {
        let (key, from, to) = ("k".into(), 1.into(), 2.into());
        let cas = Operation::Cas { key, from, to };
        let cas = (cas, Outcome::Ok(Answer::Done), [2, 3]);
        let reason = "it would have found 9 or something newer, not 1";
        assert_eq!(
            refuted(&[write(9, [0, 1]), cas], 2),
            [(vec![0, 2], reason.to_owned())]
        );
    }

    #[test]
    fn a_value_that_other_calls_may_have_written_is_no_contradiction() {
        let stale = [write(5, [0, 1]), write(6, [2, 3]), read(Some(5), [4, 7])];
        let again = [&stale[..], &[write(5, [5, 6])]].concat();
        assert_eq!(refuted(&again, 3), []);
    }
}
