//! When a system is *disturbed*: while a fault is active or a node is starting, and when a node exits.
//!
//! Checkers excuse errors and delays only in these periods, and for their own deadlines afterwards.

use std::collections::BTreeMap;

use super::faults::FaultLog;
use crate::history::fault::SelfExit;
use crate::{FaultSpan, History, Nanos, NodeState};

#[derive(Debug, Default)]
pub struct Disturbances {
    /// Those that could reach any client.
    pub all: Periods,
    /// The faults and the changes of nodes' states that could reach every client.
    shared: Periods,
    /// The times from a node's restart until it is ready.
    restarts: Periods,
    /// The faults that struck only some holders of locks, by client.
    own: BTreeMap<u64, Periods>,
}

impl Disturbances {
    /// Ignores the start-up, which ends before the first call, and the teardown.
    pub fn of(history: &History) -> Self {
        Self::of_faults(history, |fault| fault.skipped.is_none())
    }

    /// Those that may end a session, which a routine action must not.
    pub fn of_sessions(history: &History) -> Self {
        Self::of_faults(history, |fault| {
            fault.may_have_acted() && !fault.is_routine()
        })
    }

    fn of_faults(history: &History, is_counted: fn(&&FaultSpan) -> bool) -> Self {
        let first_call = history.calls().iter().find(|it| it.is_recorded());
        let events = history
            .node_events()
            .iter()
            .filter(|(time, _)| first_call.is_none_or(|it| *time > it.invoked.time));
        let (mut shared, mut restarts, mut starting) = (Vec::new(), Vec::new(), BTreeMap::new());
        for (time, event) in events {
            let is_teardown = event.state == NodeState::Stopped && SelfExit::of(event).is_none();
            shared.extend((!is_teardown).then_some((*time, *time)));
            restarts.extend(starting.remove(&event.node).map(|since| (since, *time)));
            if event.state == NodeState::Starting {
                starting.insert(&event.node, *time);
            }
        }
        restarts.extend(starting.into_values().map(|since| (since, Nanos::MAX)));
        let (mut all, mut own) = (
            [&shared[..], &restarts].concat(),
            BTreeMap::<_, Vec<_>>::new(),
        );
        for fault in FaultLog::of(history).spans().iter().filter(is_counted) {
            all.push(fault.period());
            match fault.list_struck_clients() {
                Some(clients) => clients
                    .iter()
                    .for_each(|it| own.entry(*it).or_default().push(fault.period())),
                None => shared.push(fault.period()),
            }
        }
        Self {
            all: Periods::new(all),
            shared: Periods::new(shared),
            restarts: Periods::new(restarts),
            own: own
                .into_iter()
                .map(|(client, it)| (client, Periods::new(it)))
                .collect(),
        }
    }

    /// When the disturbances end that have begun by `time`, and could reach this client; `None` if there are none.
    /// Only the two ends of a restart count, since the other nodes may work again between them.
    pub fn last_end(&self, client: u64, time: Nanos) -> Option<Nanos> {
        let own = self.own.get(&client).and_then(|it| it.last_end(time));
        own.max(self.shared.last_end(time))
    }

    /// Whether one could reach this client between two times, or up to `grace` before.
    pub fn reaches(&self, client: u64, (from, to): (Nanos, Nanos), grace: Nanos) -> bool {
        self.last_end(client, to)
            .max(self.restarts.last_end(to))
            .is_some_and(|end| from <= end.saturating_add(grace))
    }
}

/// The start of each period, in order, with the latest end among the periods up to it.
#[derive(Debug, Default)]
pub struct Periods(Vec<(Nanos, Nanos)>);

impl Periods {
    pub fn new(mut periods: Vec<(Nanos, Nanos)>) -> Self {
        periods.sort_unstable();
        let mut latest = 0;
        for (_, end) in &mut periods {
            latest = latest.max(*end);
            *end = latest;
        }
        Self(periods)
    }

    /// When all periods that have begun by `time` are over. That may be later than `time`.
    pub fn calm_since(&self, time: Nanos) -> Nanos {
        self.last_end(time).unwrap_or(0)
    }

    fn last_end(&self, time: Nanos) -> Option<Nanos> {
        let begun = self.0.partition_point(|(start, _)| *start <= time);
        self.0[..begun].last().map(|(_, end)| *end)
    }

    pub fn is_calm(&self, from: Nanos, to: Nanos) -> bool {
        self.calm_since(to) <= from
    }

    /// The length of the longest calm period between two times.
    pub fn longest_calm(&self, from: Nanos, to: Nanos) -> Nanos {
        let ends = std::iter::once(0).chain(self.0.iter().map(|(_, end)| *end));
        let starts = self.0.iter().map(|(start, _)| *start).chain([to]);
        let lengths = ends
            .zip(starts)
            .map(|(end, start)| start.min(to).saturating_sub(end.max(from)));
        lengths.max().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calm_periods_lie_between_overlapping_disturbances() {
        let disturbances = Periods::new(vec![(10, 50), (20, 30), (70, 80)]);
        for (from, to, length) in [
            (0, 90, 20),
            (3, 55, 7),
            (15, 45, 0),
            (60, 200, 120),
            (65, 55, 0),
        ] {
            assert_eq!(disturbances.longest_calm(from, to), length);
        }
    }

    #[test]
    fn a_fault_of_one_holder_reaches_no_other_client() {
        for (fault, proof, expected) in [
            ("kill", "null", [true, true]),
            ("ours", "null", [true, true]),
            (
                "kill-holder",
                r#"{"holder":{"process":1,"lock":"a","at":10,"is_asked":false}}"#,
                [true, false],
            ),
            ("hold", r#"{"clients":[{"process":2}]}"#, [false, true]),
            ("hold", "null", [true, true]),
        ] {
            let text = format!(
                r#"{{"format":"tribunal-history","version":2}}
{{"index":0,"time":10,"process":"nemesis","type":"invoke","f":"{fault}","value":{{"id":0,"phase":"inject"}}}}
{{"index":1,"time":20,"process":"nemesis","type":"info","f":"{fault}","value":{{"id":0,"phase":"healed","proof":{proof}}}}}"#
            );
            let disturbances = Disturbances::of(
                &crate::history::journal::read(text.as_bytes())
                    .unwrap()
                    .history,
            );
            let reached = |time| [1, 2].map(|client| disturbances.reaches(client, (time, time), 5));
            assert_eq!(
                [9, 10, 25, 26].map(reached),
                [[false; 2], expected, expected, [false; 2]],
                "{fault}"
            );
        }
    }
}
