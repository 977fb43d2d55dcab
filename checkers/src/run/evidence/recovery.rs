//! Measures how long the affected nodes took to serve again after each fault was healed.
//!
//! The measurement starts when the fault is healed, or when the last affected node is ready again,
//! whichever is later. It ends at the first answer from one of these nodes. Time in which no client
//! has a request pending is excluded. If the next fault is injected before that answer, there is no
//! measurement.

use std::collections::BTreeMap;

use tribunal_results::history::timeline::NodeRecovery;
use tribunal_results::statistics::percentile;
use tribunal_results::verdict::RecoveryTimes;
use tribunal_results::{FaultSpan, History, Nanos};

/// The recovery times after the faults that took effect, by fault name.
pub(super) fn measure_recovery_times(
    history: &History,
    spans: &[FaultSpan],
) -> BTreeMap<String, RecoveryTimes> {
    let mut recoveries: BTreeMap<String, Vec<Option<Nanos>>> = BTreeMap::new();
    for span in spans.iter().filter(|span| span.bit == Some(true)) {
        let Some(recovery) = NodeRecovery::after(span, history) else {
            continue;
        };
        let next = spans.iter().filter(|other| other.skipped.is_none());
        let next = next
            .map(|other| other.from)
            .filter(|at| *at >= span.end())
            .min();
        let duration = recovery
            .answered
            .filter(|at| next.is_none_or(|next| *at <= next))
            .map(|at| history.running_time(recovery.requested.unwrap_or(recovery.ready), at));
        recoveries
            .entry(span.fault.clone())
            .or_default()
            .push(duration);
    }
    recoveries
        .into_iter()
        .map(|(fault, samples)| (fault, summarize_recoveries(&samples)))
        .collect()
}

fn summarize_recoveries(samples: &[Option<Nanos>]) -> RecoveryTimes {
    let mut durations: Vec<Nanos> = samples.iter().copied().flatten().collect();
    durations.sort_unstable();
    RecoveryTimes {
        measured: durations.len() as u64,
        unmeasured: (samples.len() - durations.len()) as u64,
        median: durations.get(durations.len() / 2).copied().unwrap_or(0),
        p99: percentile(&durations, 99).unwrap_or(0),
        slowest: durations.last().copied().unwrap_or(0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tribunal_results::history::journal;

    /// n1 is killed at 1 s, healed at 2 s, ready at 2.2 s, and answers at 2.5 s. The earlier answer
    /// from n2 does not count. Then n2 is paused, and receives no request afterwards.
    const HISTORY: &str = r#"{"format":"tribunal-history","version":1,"nodes":["n1","n2"]}
{"index":0,"time":1000000000,"process":"nemesis","type":"invoke","f":"kill","value":{"id":0,"phase":"inject","nodes":["n1"]}}
{"index":1,"time":1010000000,"process":"nemesis","type":"info","f":"kill","value":{"id":0,"phase":"injected","nodes":["n1"]}}
{"index":2,"time":1500000000,"process":0,"node":"n1","type":"invoke","f":"read","key":1}
{"index":3,"time":1900000000,"process":"nemesis","node":"n1","type":"info","f":"node","value":{"state":"starting","pid":7}}
{"index":4,"time":1900000000,"process":"nemesis","type":"invoke","f":"kill","value":{"id":0,"phase":"heal","nodes":["n1"]}}
{"index":5,"time":2000000000,"process":"nemesis","type":"info","f":"kill","value":{"id":0,"phase":"healed","nodes":["n1"],"bit":true}}
{"index":6,"time":2100000000,"process":1,"node":"n2","type":"invoke","f":"read","key":1}
{"index":7,"time":2150000000,"process":1,"node":"n2","type":"ok","f":"read","key":1,"value":null}
{"index":8,"time":2200000000,"process":"nemesis","node":"n1","type":"info","f":"node","value":{"state":"ready","pid":7}}
{"index":9,"time":2500000000,"process":0,"node":"n1","type":"ok","f":"read","key":1,"value":null}
{"index":10,"time":3000000000,"process":"nemesis","type":"invoke","f":"pause","value":{"id":1,"phase":"inject","nodes":["n2"]}}
{"index":11,"time":3000000000,"process":"nemesis","type":"info","f":"pause","value":{"id":1,"phase":"injected","nodes":["n2"]}}
{"index":12,"time":3500000000,"process":"nemesis","type":"invoke","f":"pause","value":{"id":1,"phase":"heal","nodes":["n2"]}}
{"index":13,"time":3600000000,"process":"nemesis","type":"info","f":"pause","value":{"id":1,"phase":"healed","nodes":["n2"],"bit":true}}
"#;

    #[test]
    fn recovery_counts_from_readiness_to_the_first_answer_of_a_node_that_was_hit() {
        let history = journal::read(HISTORY.as_bytes()).unwrap().history;
        let recoveries = measure_recovery_times(&history, &history.fault_spans());
        let kill = recoveries["kill"];
        assert_eq!((kill.measured, kill.unmeasured), (1, 0));
        assert_eq!((kill.median, kill.slowest), (300_000_000, 300_000_000));
        let pause = recoveries["pause"];
        assert_eq!(
            (pause.measured, pause.unmeasured),
            (0, 1),
            "n2 received no further request"
        );
    }
}
