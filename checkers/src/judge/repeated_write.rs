//! Recognizes a register's value that returns because its write may have been applied twice.

use std::collections::{BTreeMap, BTreeSet};

use tribunal_results::{Anomaly, Answer, Call, History, Operation, Outcome, Scalar, Verdict};

use crate::findings::explain::{call_name, end_time, format_seconds};

/// How many of an anomaly's values are examined. Each takes a few passes over the calls of its key.
const VALUES_MAX: usize = 64;

pub(super) fn add_repeated_writes(history: &History, mut verdict: Verdict) -> Verdict {
    if verdict.checker == "linearizable" {
        for anomaly in &mut verdict.anomalies {
            if let Some(hint) = describe_repeated_write(history, anomaly) {
                anomaly.edit_explanation(|facts| facts.insert(0, hint));
            }
        }
    }
    verdict
}

/// Describes a value of the anomaly that was overwritten while its write was pending, and then returned.
fn describe_repeated_write(history: &History, anomaly: &Anomaly) -> Option<String> {
    let key = anomaly.key.as_ref()?;
    let own = anomaly
        .calls
        .iter()
        .rev()
        .filter_map(|&at| history.call_at(at));
    let values = BTreeSet::from_iter(own.filter_map(observed_value).take(VALUES_MAX));
    let calls = history.calls().iter();
    let calls = Vec::from_iter(calls.filter(|it| it.operation.key() == Some(key) && !it.is_fail()));
    // A value with several writes maps to `None`, since it may rightly return.
    let mut writes: BTreeMap<&Scalar, Option<&Call>> = BTreeMap::new();
    for &call in &calls {
        if let Some(value) = written_value(call) {
            writes
                .entry(value)
                .and_modify(|it| *it = None)
                .or_insert(Some(call));
        }
    }
    values
        .into_iter()
        .find_map(|value| describe_return(value, &calls, &writes))
}

fn describe_return(
    value: &Scalar,
    calls: &[&Call],
    writes: &BTreeMap<&Scalar, Option<&Call>>,
) -> Option<String> {
    let write = (*writes.get(value)?)?;
    let successes = || calls.iter().copied().filter(|it| it.is_ok());
    let reads = || successes().filter(|it| observed_value(it) == Some(value));
    let first = reads().min_by_key(|it| it.returned())?;
    // A value that was there before is a stale read, and no sign of an overwrite.
    let earlier = successes().filter(|it| precedes(it, first));
    let earlier = BTreeSet::from_iter(earlier.filter_map(resulting_value));
    let overwrites = successes()
        .filter(|it| precedes(first, it))
        .filter_map(|witness| {
            let other =
                resulting_value(witness).filter(|it| *it != value && !earlier.contains(*it))?;
            Some((witness, (*writes.get(other)?)?))
        });
    let overwrites: Vec<(&Call, &Call)> = overwrites.collect();
    let &(witness, overwrite) = overwrites.iter().min_by_key(|it| it.0.returned())?;
    let again = reads().find(|it| precedes(witness, it))?;
    let is_too_late = precedes(write, first)
        || overwrites
            .iter()
            .any(|it| precedes(write, it.1) && precedes(it.0, again));
    (matches!(write.operation, Operation::Write { .. }) && !is_too_late).then(|| {
        format!(
            "{} may have been applied twice: it was concurrent with {}, and its value was seen \
             both before that overwrite, at {}, and after it, at {}.",
            call_name(write),
            call_name(overwrite),
            format_seconds(end_time(first)),
            format_seconds(end_time(again))
        )
    })
}

fn precedes(earlier: &Call, later: &Call) -> bool {
    earlier
        .returned()
        .is_some_and(|at| at < later.invoked.index)
}

fn observed_value(call: &Call) -> Option<&Scalar> {
    match (&call.operation, &call.outcome) {
        (Operation::Read { .. }, Outcome::Ok(Answer::Value(value))) => value.as_ref(),
        (Operation::Cas { from, .. }, Outcome::Ok(_)) => Some(from),
        _ => None,
    }
}

const fn written_value(call: &Call) -> Option<&Scalar> {
    match &call.operation {
        Operation::Write { value, .. } | Operation::Cas { to: value, .. } => Some(value),
        _ => None,
    }
}

fn resulting_value(call: &Call) -> Option<&Scalar> {
    written_value(call).or_else(|| observed_value(call))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tribunal_results::history::journal;

    #[test]
    fn only_a_pending_write_may_have_been_applied_twice() {
        let read = "1 invoke read null,1 ok read 1";
        let (overwrite, ack) = ("2 invoke write 2,2 ok write 2", "0 ok write 1");
        let stale = "2 invoke read null,2 ok read 0";
        for (steps, expected) in [
            ([overwrite, ack], true),
            (["0 info write 1", overwrite], true),
            ([ack, overwrite], false),
            ([stale, ack], false),
        ] {
            let steps = steps.join(",");
            let events =
                format!("0 invoke write 0,0 ok write 0,0 invoke write 1,{read},{steps},{read}");
            let mut text = r#"{"format":"tribunal-history","version":2,"nodes":["n1"]}"#.to_owned();
            for (index, event) in events.split(',').enumerate() {
                let [process, kind, f, value] = Vec::from_iter(event.split(' '))[..] else {
                    panic!("{event}")
                };
                text.push('\n');
                text += &format!(
                    r#"{{"index":{index},"time":{index},"process":{process},"type":"{kind}","f":"{f}","key":"k","value":{value}}}"#
                );
            }
            text.push('\n');
            let history = journal::read(text.as_bytes()).unwrap().history;
            let anomaly = Anomaly {
                key: history.calls()[0].operation.key().cloned(),
                calls: vec![8],
                ..Anomaly::default()
            };
            assert_eq!(
                describe_repeated_write(&history, &anomaly).is_some(),
                expected,
                "{steps}"
            );
        }
    }
}
