//! Learns from the outcomes of calls which nodes serve an operation, so that clients can follow the
//! primary as a driver would.
//!
//! Errors are in each system's own words, so only their pattern counts: a node that keeps refusing what
//! another one serves is a follower. Outcomes are also tracked for each key, because every shard may
//! have its own primary.

use std::collections::{BTreeMap, VecDeque};

use tribunal_results::{Operation, Outcome, Reason, Scalar};

use crate::run::step2_start::setup_check::is_about_data;

/// How many refusals show that a node is a follower. Fewer can come from a lost race or an election.
const FOLLOWER_REFUSALS: u32 = 8;
/// How many failures in a row make clients leave a node for one that has served since.
const LEAVING_FAILURES: u32 = 2;
/// How many of the keys that were used last are tracked.
const KEYS_MAX: usize = 64;

#[derive(Clone, Copy, Debug, Default)]
struct NodeOutcomes {
    /// The number of the last call that the node served.
    served: Option<u64>,
    /// The failures since then, and those of them that were refusals of what another node had served.
    failures: u32,
    refusals: u32,
}

/// The outcomes at each node, by its index.
#[derive(Debug, Default)]
struct Outcomes(BTreeMap<usize, NodeOutcomes>);

impl Outcomes {
    fn at(&self, node: usize) -> NodeOutcomes {
        self.0.get(&node).copied().unwrap_or_default()
    }

    fn last_server(&self) -> Option<usize> {
        let served = self
            .0
            .iter()
            .filter_map(|(node, it)| Some((it.served?, *node)));
        served.max().map(|(_, node)| node)
    }

    /// Whether the last server has failed much more often since then than this node has.
    fn may_have_moved_to(&self, node: usize) -> bool {
        self.last_server()
            .is_some_and(|it| self.at(it).failures >= self.at(node).failures + FOLLOWER_REFUSALS)
    }

    /// Records a call, and returns whether the node has proven to be a follower.
    fn record(&mut self, node: usize, call: u64, error: Option<&Reason>) -> bool {
        let is_served_elsewhere = self.last_server().is_some();
        let outcomes = self.0.entry(node).or_default();
        match error {
            None => {
                *outcomes = NodeOutcomes {
                    served: Some(call),
                    ..NodeOutcomes::default()
                };
            }
            Some(reason) => {
                let is_answer = !["no-connection", "timeout"].contains(&&*reason.code);
                outcomes.failures += 1;
                outcomes.refusals += u32::from(is_answer && is_served_elsewhere);
            }
        }
        outcomes.served.is_none() && outcomes.refusals >= FOLLOWER_REFUSALS
    }

    /// The node for a client of `home` that is now at `current`; `None` if no node has served yet.
    fn choose(&self, home: usize, current: usize) -> Option<usize> {
        let (server, at_home) = (self.last_server()?, self.at(home));
        Some(if at_home.served.is_some() && at_home.failures == 0 {
            home
        } else if self.at(current).failures >= LEAVING_FAILURES {
            server
        } else {
            current
        })
    }
}

/// The outcomes of the reads, of the writes, or of one custom operation.
#[derive(Debug, Default)]
struct OperationClass {
    has_followers: bool,
    overall: Outcomes,
    /// The key that was used last comes first.
    keys: VecDeque<(Scalar, Outcomes)>,
}

#[derive(Debug, Default)]
pub(super) struct Primaries {
    calls: u64,
    classes: BTreeMap<String, OperationClass>,
}

fn class_name(operation: &Operation) -> &str {
    match operation {
        Operation::Custom { name, .. } => name,
        _ if operation.is_read_only() => "read",
        _ => "write",
    }
}

impl Primaries {
    /// Records a call. After a fault, a node that catches up may refuse new keys without being a follower.
    pub(super) fn record(
        &mut self,
        node: usize,
        (operation, outcome): (&Operation, &Outcome),
        has_had_fault: bool,
    ) {
        let error = outcome.reason();
        if error.is_some_and(is_about_data) {
            return;
        }
        self.calls += 1;
        let class = self
            .classes
            .entry(class_name(operation).into())
            .or_default();
        class.has_followers |= class.overall.record(node, self.calls, error);
        let Some(key) = operation.key() else {
            return;
        };
        let index = class.keys.iter().position(|(known, _)| known == key);
        let known = index.and_then(|index| class.keys.remove(index));
        let (key, mut outcomes) = known.unwrap_or_else(|| (key.clone(), Outcomes::default()));
        class.has_followers |= outcomes.record(node, self.calls, error) && !has_had_fault;
        class.keys.truncate(KEYS_MAX - 1);
        class.keys.push_front((key, outcomes));
    }

    /// The node to which a client of `home`, which is now at `current`, should send the operation. It
    /// stays for as long as it is served, even by a deposed leader.
    pub(super) fn choose(&self, operation: &Operation, home: usize, current: usize) -> usize {
        let class = self.classes.get(class_name(operation));
        let Some(class) = class.filter(|class| class.has_followers) else {
            return current;
        };
        let mut keys = class.keys.iter();
        let of_key = keys.find(|(key, _)| Some(key) == operation.key());
        let latest = class.overall.last_server();
        match of_key {
            Some((_, outcomes)) if latest.is_some_and(|it| outcomes.may_have_moved_to(it)) => {
                latest
            }
            Some((_, outcomes)) if outcomes.last_server().is_some() => {
                outcomes.choose(home, current)
            }
            // The key may belong to another shard. The homes of its clients span all nodes.
            Some((_, outcomes)) if outcomes.at(current).failures >= LEAVING_FAILURES => Some(home),
            _ => class.overall.choose(home, current),
        }
        .unwrap_or(current)
    }
}

#[cfg(test)]
mod tests {
    use tribunal_results::Answer;

    use super::*;

    const NODES: usize = 3;
    const CLIENTS: usize = 10;

    /// Lets each client write each key a few times. The first three stay at their nodes. Returns the
    /// share of the calls that were served, and where the clients are.
    fn simulate(
        primaries: &mut Primaries,
        nodes: &mut [usize; CLIENTS],
        serves: impl Fn(usize, u64) -> bool,
    ) -> f64 {
        let (mut served, mut total) = (0, 0);
        for (key, client) in (0..10 * 200).map(|call| (call as u64 / 200, call % CLIENTS)) {
            let write = Operation::Write {
                key: format!("k{key}").into(),
                value: 1.into(),
            };
            if client >= NODES {
                nodes[client] = primaries.choose(&write, client % NODES, nodes[client]);
            }
            let outcome = match serves(nodes[client], key) {
                true => Outcome::Ok(Answer::Done),
                false => Outcome::Fail(Reason::new("failed", "wrong node")),
            };
            primaries.record(nodes[client], (&write, &outcome), false);
            (served, total) = (served + u32::from(outcome.reason().is_none()), total + 1);
        }
        f64::from(served) / f64::from(total)
    }

    fn homes() -> [usize; CLIENTS] {
        std::array::from_fn(|client| client % NODES)
    }

    #[test]
    fn clients_follow_a_primary_that_moves() {
        let (mut primaries, mut nodes) = (Primaries::default(), homes());
        for primary in [1, 2, 0] {
            let share = simulate(&mut primaries, &mut nodes, |node, _| node == primary);
            assert!(share > 0.75, "{share}");
            assert_eq!(nodes[NODES..], [primary; CLIENTS - NODES]);
        }
    }

    #[test]
    fn a_deposed_leader_that_still_answers_shares_the_clients_with_the_new_one() {
        let (mut primaries, mut nodes) = (Primaries::default(), homes());
        simulate(&mut primaries, &mut nodes, |node, _| node == 0);
        simulate(&mut primaries, &mut nodes, |node, _| node != 2);
        assert_eq!(nodes[NODES..], [0, 1, 0, 0, 1, 0, 0]);
    }

    #[test]
    fn each_shard_has_its_own_primary() {
        let (mut primaries, mut nodes) = (Primaries::default(), homes());
        let owns = |node: usize, key: u64| node == key as usize % NODES;
        let share = simulate(&mut primaries, &mut nodes, owns);
        assert!(share > 0.65, "{share}");
    }

    #[test]
    fn clients_stay_with_a_failing_node_if_all_nodes_usually_serve() {
        let (mut primaries, mut nodes) = (Primaries::default(), homes());
        simulate(&mut primaries, &mut nodes, |_, _| true);
        simulate(&mut primaries, &mut nodes, |node, _| node == 0);
        assert_eq!(nodes, homes());
    }
}
