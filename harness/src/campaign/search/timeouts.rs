//! The timeouts of a system, as its links have shown them during faults.
//!
//! Many things end a wait, such as a change of the leader. Only a timer ends many after the same time.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tribunal_nemesis::fabric::{EndedWait, LinkWaits, WaitEnd};
use tribunal_results::history::endpoint::{CLIENTS, group_of};
use tribunal_results::history::timeline::LeaderClaims;
use tribunal_results::options::HumanDuration;
use tribunal_results::text::{join, list_first};
use tribunal_results::{FaultSpan, History, Nanos, NodeId};

use crate::suite::plan::Plan;

const MILLISECOND: Nanos = 1_000_000;
/// Waits that end within this time of each other may have one cause, and count as one.
const SAME_MOMENT: Nanos = 10 * MILLISECOND;
/// A timeout needs this many equal waits, and a fifth of all waits for its request.
const EQUAL_WAITS_MIN: usize = 3;
/// How many times are kept of each series, and how many series.
const TIMES_MAX: usize = 200;
const SERIES_MAX: usize = 100;

/// The groups at the ends of some links. `from` sends the requests.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct LinkKind {
    from: String,
    to: String,
}

/// What a sender does when its time is up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Reaction {
    GivesUp,
    Repeats,
    StartsElection,
}

/// The times in milliseconds after which one reaction was seen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Series {
    link: LinkKind,
    reaction: Reaction,
    request: Option<String>,
    times: Vec<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Timeout {
    link: LinkKind,
    reaction: Reaction,
    requests: BTreeSet<String>,
    /// In milliseconds, and sorted. There is one, except for elections, whose timers are random.
    times: Vec<u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct MeasuredTimeouts {
    /// The links on which the system sends requests.
    links: BTreeSet<LinkKind>,
    series: Vec<Series>,
}

impl LinkKind {
    fn new(from: &str, to: &str) -> Self {
        let name = |node: &str| match node {
            CLIENTS => CLIENTS.to_owned(),
            _ => group_of(node).unwrap_or("nodes").to_owned(),
        };
        Self {
            from: name(from),
            to: name(to),
        }
    }
}

impl Timeout {
    pub(super) fn is_of_clients(&self) -> bool {
        self.link.from == CLIENTS
    }

    pub(super) fn times(&self) -> impl Iterator<Item = Duration> {
        self.times.iter().copied().map(Duration::from_millis)
    }
}

impl fmt::Display for Timeout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The slowest elections include split votes.
        let [shortest, longest] =
            [0, self.times.len() * 9 / 10].map(|index| HumanDuration::millis(self.times[index]));
        match self.reaction {
            Reaction::GivesUp => write!(f, "gives up after {shortest}")?,
            Reaction::Repeats => write!(f, "repeats a request after {shortest}")?,
            Reaction::StartsElection if shortest == longest => {
                write!(f, "starts an election after {shortest}")?
            }
            Reaction::StartsElection => {
                write!(f, "starts an election after {shortest} to {longest}")?
            }
        }
        if self.requests.is_empty() {
            return Ok(());
        }
        write!(f, " ({})", list_first(self.requests.iter().cloned(), 2))
    }
}

impl MeasuredTimeouts {
    /// What one run has shown.
    pub(super) fn of_run(plan: &Plan, history: &History, links: &[LinkWaits]) -> Self {
        let (mut measured, faults) = (Self::default(), history.fault_spans());
        let cancelled = (history.calls().iter()).filter(|call| history.usage(call).is_cancelled);
        let cancellations =
            BTreeSet::from_iter(cancelled.filter_map(|call| Some(call.completed?.time)));
        // Without an adapter, the client is Tribunal's own.
        let has_adapter = plan.shape().client.has_adapter;
        let of_system = (links.iter())
            .filter(|link| link.has_requests && (has_adapter || *link.from != *CLIENTS));
        for link in of_system {
            let kind = LinkKind::new(&link.from, &link.to);
            measured.links.insert(kind.clone());
            let mut waits = Vec::from_iter(&link.waits);
            waits.retain(|wait| !is_sender_struck(wait, &link.from, &faults));
            if *link.from == *CLIENTS {
                waits.retain(|wait| !is_ended_by_tribunal(wait, plan, &cancellations));
            }
            waits.dedup_by(|later, earlier| {
                later.to.abs_diff(earlier.to) < SAME_MOMENT && later.request == earlier.request
            });
            for wait in waits {
                measured.add(Series {
                    link: kind.clone(),
                    reaction: match wait.end {
                        WaitEnd::Closed => Reaction::GivesUp,
                        WaitEnd::Repeated => Reaction::Repeats,
                    },
                    request: wait.request.clone(),
                    times: vec![wait.to.saturating_sub(wait.from) / MILLISECOND],
                });
            }
        }
        let claims = LeaderClaims::of(history);
        let elections = faults.iter().filter(|fault| is_alone(fault, &faults));
        for series in elections.filter_map(|fault| measure_election(fault, &claims, links)) {
            measured.add(series);
        }
        measured
    }

    fn add(&mut self, more: Series) {
        let key = (&more.link, more.reaction, &more.request);
        let has_room = self.series.len() < SERIES_MAX;
        let mut all = self.series.iter_mut();
        match all.find(|series| (&series.link, series.reaction, &series.request) == key) {
            Some(series) => {
                series.times.extend(more.times);
                series.times.truncate(TIMES_MAX);
            }
            None if has_room => self.series.push(more),
            None => {}
        }
    }

    pub(super) fn merge(&mut self, other: &Self) {
        self.links.extend(other.links.iter().cloned());
        for series in &other.series {
            self.add(series.clone());
        }
    }

    /// Sorted by link. Requests with the same timeout share an entry.
    pub(super) fn list(&self) -> Vec<Timeout> {
        let mut timeouts = Vec::from_iter(self.series.iter().flat_map(Series::find_timeouts));
        timeouts.sort_by_key(|timeout| (timeout.link.clone(), timeout.reaction, timeout.times[0]));
        timeouts.dedup_by(|longer, shorter| {
            let is_same = (&longer.link, longer.reaction) == (&shorter.link, shorter.reaction)
                && longer.times[0] <= with_jitter(shorter.times[0]);
            if is_same {
                shorter.requests.append(&mut longer.requests);
            }
            is_same
        });
        timeouts
    }

    /// The shortest time after which a node gives up on a reply.
    pub(super) fn shortest_of_nodes(&self) -> Option<Duration> {
        let mut timeouts = self.list();
        timeouts
            .retain(|timeout| timeout.reaction == Reaction::GivesUp && !timeout.is_of_clients());
        timeouts.iter().flat_map(Timeout::times).min()
    }

    /// Such as `api → db: gives up after 2s (COMMIT); clients → api: unmeasured`. `None` without links.
    pub(super) fn describe(&self) -> Option<String> {
        let mut by_link = BTreeMap::from_iter(self.links.iter().map(|link| (link, Vec::new())));
        let timeouts = self.list();
        for timeout in &timeouts {
            by_link.entry(&timeout.link).or_default().push(timeout);
        }
        let texts = by_link.iter().map(|(LinkKind { from, to }, timeouts)| {
            let text = if timeouts.is_empty() {
                "unmeasured".to_owned()
            } else {
                join(timeouts, ", ")
            };
            format!("{from} → {to}: {text}")
        });
        (!by_link.is_empty()).then(|| join(texts, "; "))
    }
}

impl Series {
    fn find_timeouts(&self) -> Vec<Timeout> {
        let mut times = self.times.clone();
        times.sort_unstable();
        let groups = match self.reaction {
            Reaction::StartsElection => vec![times],
            _ => Vec::from_iter(find_common_times(times).into_iter().map(|time| vec![time])),
        };
        let to_timeout = |times| Timeout {
            link: self.link.clone(),
            reaction: self.reaction,
            requests: self.request.iter().cloned().collect(),
            times,
        };
        let groups = groups.into_iter().filter(|times| !times.is_empty());
        groups.map(to_timeout).collect()
    }
}

/// How late a timer of this many milliseconds usually fires at most.
const fn with_jitter(time: u64) -> u64 {
    time + time / 50 + 2
}

/// The values around which many of these sorted times lie.
fn find_common_times(mut times: Vec<u64>) -> Vec<u64> {
    let (needed, mut common) = (EQUAL_WAITS_MIN.max(times.len() / 5), Vec::new());
    loop {
        let windows = (0..times.len())
            .map(|start| start..times.partition_point(|time| *time <= with_jitter(times[start])));
        let densest = windows.rev().max_by_key(ExactSizeIterator::len);
        let Some(window) = densest.filter(|window| window.len() >= needed) else {
            return common;
        };
        let median = times[window.start.midpoint(window.end)];
        common.push(median);
        // On a busy machine, the same timer fires later.
        times.retain(|time| time.abs_diff(median) > median / 10 + 2);
    }
}

fn is_sender_struck(wait: &EndedWait, sender: &NodeId, faults: &[FaultSpan]) -> bool {
    faults.iter().any(|fault| {
        fault.links.is_empty()
            && fault.nodes.contains(sender)
            && fault.from <= wait.to
            && wait.from <= fault.end()
    })
}

/// Whether the run's own timeout, or one of its cancellations, may have ended the wait of a client.
fn is_ended_by_tribunal(wait: &EndedWait, plan: &Plan, cancellations: &BTreeSet<Nanos>) -> bool {
    let moment = wait.to.saturating_sub(SAME_MOMENT)..wait.to + SAME_MOMENT;
    Duration::from_nanos(wait.to.saturating_sub(wait.from)) >= plan.timeout.0 * 19 / 20
        || cancellations.range(moment).next().is_some()
}

fn is_alone(fault: &FaultSpan, faults: &[FaultSpan]) -> bool {
    let overlaps = |other: &FaultSpan| {
        other.skipped.is_none() && other.from <= fault.end() && fault.from <= other.end()
    };
    faults.iter().filter(|other| overlaps(other)).count() == 1
}

/// The time from the last message of a struck leader until its successor turns to the other nodes. Their status
/// is polled, and so shows only who has won.
fn measure_election(
    fault: &FaultSpan,
    claims: &LeaderClaims,
    links: &[LinkWaits],
) -> Option<Series> {
    let former = &claims.at(fault.from).last()?.node;
    let term = (claims.terms.iter()).find(|term| (fault.from..fault.end()).contains(&term.from))?;
    let (successor, won) = (&term.node, term.from);
    let from_former = (links.iter()).find(|link| link.from == *former && link.to == *successor)?;
    let mut silences = from_former.silences.iter();
    let (last_message, _) = silences.find(|(start, end)| (*start..*end).contains(&won))?;
    // Later messages would show that the fault has not silenced it.
    (*last_message <= fault.from + SAME_MOMENT).then_some(())?;
    let to_peers = links.iter().filter(|link| {
        link.from == *successor && link.to != *former && group_of(&link.to) == group_of(former)
    });
    // The beats of the new leader follow each other much more closely than this.
    let long = (won - last_message) / 4;
    let campaign = to_peers
        .filter(|link| *link.to != *CLIENTS)
        .flat_map(|link| &link.silences)
        .filter(|(start, end)| {
            (fault.from..=won).contains(end) && end.saturating_sub(*start) > long
        })
        .map(|(_, end)| *end)
        .max()?;
    let time = campaign.checked_sub(*last_message)?;
    // A campaign is short. Earlier messages had another purpose, such as a search for the leader, and hide it.
    (won - campaign <= time).then_some(())?;
    Some(Series {
        link: LinkKind::new(successor, former),
        reaction: Reaction::StartsElection,
        request: None,
        times: vec![time / MILLISECOND],
    })
}

#[cfg(test)]
mod tests {
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    #[test]
    fn timers_stand_out_from_waits_that_end_at_random() {
        for seed in 0..100 {
            let mut rng = rand_pcg::Pcg64Mcg::seed_from_u64(seed);
            let mut times = Vec::from_iter((0..60).map(|_| rng.random_range(20..2_000)));
            times.sort_unstable();
            assert_eq!(find_common_times(times.clone()), [0; 0]);
            for timer in [300, 1_000] {
                times.extend((0..40).map(|_| timer + rng.random_range(0..6)));
            }
            times.sort_unstable();
            let mut found = find_common_times(times);
            found.sort_unstable();
            assert!(matches!(found[..], [300..=306, 1_000..=1_006]), "{found:?}");
        }
    }

    fn link(from: &str, to: &str, waits: &[(u64, u64)], silences: &[(u64, u64)]) -> LinkWaits {
        let waits = waits.iter().map(|(from, to)| EndedWait {
            request: None,
            end: WaitEnd::Closed,
            from: from * MILLISECOND,
            to: to * MILLISECOND,
        });
        let silences = silences.iter();
        LinkWaits {
            from: from.into(),
            to: to.into(),
            has_requests: true,
            waits: waits.collect(),
            silences: (silences.map(|(start, end)| (start * MILLISECOND, end * MILLISECOND)))
                .collect(),
        }
    }

    /// `n1` leads, and is paused from 1 s to 3 s. The status of `n2` says at 1.7 s that it leads.
    fn describe(links: &[LinkWaits]) -> String {
        let text = r#"{"format":"tribunal-history","version":2,"nodes":["n1","n2","n3"]}
{"index":0,"time":0,"process":"nemesis","node":"n1","type":"info","f":"leader","value":{"leads":true}}
{"index":1,"time":1000000000,"process":"nemesis","type":"invoke","f":"pause","value":{"id":0,"phase":"inject"}}
{"index":2,"time":1000000001,"process":"nemesis","type":"info","f":"pause","value":{"id":0,"phase":"injected","nodes":["n1"]}}
{"index":3,"time":1700000000,"process":"nemesis","node":"n2","type":"info","f":"leader","value":{"leads":true}}
{"index":4,"time":3000000000,"process":"nemesis","type":"info","f":"pause","value":{"id":0,"phase":"healed"}}
"#;
        let journal = tribunal_results::history::journal::read(text.as_bytes()).unwrap();
        let plan = Plan::from_yaml(
            "{ target: { type: command, options: { command: [sh], client: { adapter: [sh] } } }, \
               workload: { type: register }, timeout: 800ms }",
        );
        let measured = MeasuredTimeouts::of_run(&plan, &journal.history, links);
        measured.describe().unwrap()
    }

    #[test]
    fn only_what_the_system_has_done_by_itself_is_a_timeout() {
        let timer = [(1_000, 1_300), (1_350, 1_651), (1_700, 2_001)];
        let at_once = [(1_000, 1_300), (1_001, 1_302), (1_002, 1_303)];
        let our_timeout = [(1_000, 1_800), (1_100, 1_900), (1_200, 2_000)];
        for (from, to, waits, expected) in [
            ("n2", "n1", timer, "nodes → nodes: gives up after 301ms"),
            (
                CLIENTS,
                "n1",
                timer,
                "clients → nodes: gives up after 301ms",
            ),
            ("n1", "n2", timer, "nodes → nodes: unmeasured"),
            ("n2", "n1", at_once, "nodes → nodes: unmeasured"),
            (CLIENTS, "n1", our_timeout, "clients → nodes: unmeasured"),
        ] {
            assert_eq!(describe(&[link(from, to, &waits, &[])]), expected);
        }
    }

    #[test]
    fn an_election_is_timed_from_the_last_message_to_the_first_request_for_votes() {
        let links = [
            link("n1", "n2", &[], &[(0, 10), (980, 3_000)]),
            // An earlier message, the request for votes, and a first heartbeat.
            link(
                "n2",
                "n3",
                &[],
                &[(0, 1_100), (1_100, 1_480), (1_490, 1_540)],
            ),
            link("n2", CLIENTS, &[], &[(1_000, 1_650)]),
        ];
        let text = describe(&links);
        assert!(
            text.ends_with("nodes → nodes: starts an election after 500ms"),
            "{text}"
        );
    }

    #[test]
    fn messages_long_before_a_victory_are_no_campaign() {
        let links = [
            link("n1", "n2", &[], &[(0, 10), (980, 3_000)]),
            link("n2", "n3", &[], &[(0, 1_100)]),
        ];
        let text = describe(&links);
        assert!(text.ends_with("nodes → nodes: unmeasured"), "{text}");
    }
}
