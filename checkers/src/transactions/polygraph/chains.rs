//! Partitions transactions into chains (sequences in which each precedes the next), and builds the
//! edges of the session or real-time order that the isolation level requires.

use super::problem::{INITIAL, RequiredOrder, StrongIsolation, Transactions};

/// The order that is known before any read is considered. It consists of a partition of the nodes
/// into chains (sequences in which each node precedes the next), and the edges of the required
/// session or real-time order.
pub(super) struct BaseOrder {
    pub(super) chains: Vec<Vec<u32>>,
    /// The direct successors of each node, including the next node of its chain.
    pub(super) after: Vec<Vec<u32>>,
}

/// Builds the chains and edges that hold before any read is considered.
pub(super) fn build_base_order(
    txns: &Transactions,
    order: RequiredOrder,
    isolation: StrongIsolation,
) -> BaseOrder {
    let members = match order {
        RequiredOrder::Any => write_read_chains(txns),
        RequiredOrder::Session => session_chains(txns),
        RequiredOrder::RealTime => real_time_chains(txns),
    };
    let count = txns.members.len() as u32;
    let nodes = isolation.start_node(count) as usize;
    let mut after = vec![Vec::new(); nodes];
    // Under snapshot isolation, each transaction has a start node and a commit node, and the start
    // precedes the commit.
    if isolation == StrongIsolation::Snapshot {
        for txn in 0..count {
            after[isolation.start_node(txn) as usize].push(isolation.commit_node(txn));
        }
    }
    let mut link = |first: u32, next: u32| {
        after[isolation.commit_node(first) as usize].push(isolation.start_node(next));
    };
    for pair in members.iter().flat_map(|chain| chain.windows(2)) {
        link(pair[0], pair[1]);
    }
    if order == RequiredOrder::RealTime {
        link_real_time_chains(txns, &members, link);
    }
    let nodes_of = |txn: &u32| {
        let (start, commit) = (isolation.start_node(*txn), isolation.commit_node(*txn));
        [start, commit]
            .into_iter()
            .take(1 + usize::from(start != commit))
    };
    BaseOrder {
        chains: members
            .iter()
            .map(|chain| chain.iter().flat_map(nodes_of).collect())
            .collect(),
        after,
    }
}

fn session_chains(txns: &Transactions) -> Vec<Vec<u32>> {
    let mut order: Vec<u32> = (0..txns.members.len() as u32).collect();
    let session = |txn: &u32| txns.members[*txn as usize].session;
    order.sort_by_key(session);
    order
        .chunk_by(|first, next| session(first) == session(next))
        .map(<[u32]>::to_vec)
        .collect()
}

/// Partitions the transactions into chains that follow real-time order. Each transaction joins the
/// first chain whose last member completed before the transaction was invoked.
fn real_time_chains(txns: &Transactions) -> Vec<Vec<u32>> {
    let mut chains: Vec<Vec<u32>> = Vec::new();
    let mut ends: Vec<Option<u32>> = Vec::new();
    for (txn, member) in (0..).zip(&txns.members) {
        let free = ends
            .iter()
            .position(|end| end.is_some_and(|end| end < member.invoked));
        match free {
            Some(chain) => {
                chains[chain].push(txn);
                ends[chain] = member.ret;
            }
            None => {
                chains.push(vec![txn]);
                ends.push(member.ret);
            }
        }
    }
    chains
}

/// Adds the real-time edges between chains by calling `link`. A transaction gets an edge from the
/// last member of each other chain that completed before the transaction was invoked.
fn link_real_time_chains(txns: &Transactions, chains: &[Vec<u32>], mut link: impl FnMut(u32, u32)) {
    let member = |txn: u32| txns.members[txn as usize];
    for chain in chains {
        let mut known = vec![0; chains.len()];
        for &txn in chain {
            for (other, known) in chains.iter().zip(&mut known) {
                let invoked = member(txn).invoked;
                // A chain's members are sorted by completion, so binary search applies.
                let ended = |entry: &u32| member(*entry).ret.is_some_and(|ret| ret < invoked);
                let before = other.partition_point(ended);
                // Skip the edge if an earlier transaction of this chain already implies it.
                if before > *known && !std::ptr::eq(other, chain) {
                    link(other[before - 1], txn);
                    *known = before;
                }
            }
        }
    }
}

/// Partitions the transactions into chains in which each transaction read from the previous one.
/// This is used for levels that require neither session order nor real-time order.
fn write_read_chains(txns: &Transactions) -> Vec<Vec<u32>> {
    let mut writers: Vec<_> = txns
        .writes
        .iter()
        .map(|entry| (entry.key, entry.value, entry.txn))
        .collect();
    writers.sort_unstable();
    // Only a read with a single possible writer gives an edge that holds in every order.
    let source = |key: u32, value: u32, reader: u32| {
        let from = writers.partition_point(|entry| (entry.0, entry.1) < (key, value));
        let mut same = writers[from..]
            .iter()
            .take_while(|entry| (entry.0, entry.1) == (key, value));
        let only = same
            .next()
            .filter(|entry| value != INITIAL && entry.2 != reader)?;
        same.next().is_none().then_some(only.2)
    };
    let mut sources = vec![Vec::new(); txns.members.len()];
    let mut after = vec![Vec::new(); txns.members.len()];
    for read in &txns.reads {
        if let Some(writer) = source(read.key, read.value, read.txn) {
            sources[read.txn as usize].push(writer);
            after[writer as usize].push(read.txn);
        }
    }
    let mut chains: Vec<Vec<u32>> = Vec::new();
    // Maps each transaction to the chain whose last member it currently is, if there is one.
    let mut last: Vec<Option<usize>> = vec![None; txns.members.len()];
    let mut is_unplaced = vec![true; txns.members.len()];
    for txn in sort_topologically(&after) {
        is_unplaced[txn as usize] = false;
        // Append the transaction to a chain whose last member it read from. If there is no such
        // chain, start a new one.
        let before = sources[txn as usize]
            .iter()
            .find(|entry| last[**entry as usize].is_some());
        let chain = match before {
            Some(before) => last[*before as usize].take(),
            None => None,
        };
        let chain = chain.unwrap_or_else(|| {
            chains.push(Vec::new());
            chains.len() - 1
        });
        chains[chain].push(txn);
        last[txn as usize] = Some(chain);
    }
    // Transactions that are on a write-read cycle, or reachable from one, each get their own chain.
    // The search reports the cycle later.
    let unplaced = (0..)
        .zip(&is_unplaced)
        .filter(|(_, is_unplaced)| **is_unplaced);
    chains.extend(unplaced.map(|(txn, _)| vec![txn]));
    chains
}

/// A topological order (Kahn 1962). It omits nodes that are on a cycle or reachable from one.
pub(super) fn sort_topologically(successors: &[Vec<u32>]) -> Vec<u32> {
    let mut entering = vec![0_u32; successors.len()];
    for to in successors.iter().flatten() {
        entering[*to as usize] += 1;
    }
    let free = (0..).zip(&entering).filter(|(_, count)| **count == 0);
    let mut order: Vec<u32> = free.map(|(node, _)| node).collect();
    let mut next = 0;
    while let Some(&node) = order.get(next) {
        next += 1;
        for &to in &successors[node as usize] {
            entering[to as usize] -= 1;
            if entering[to as usize] == 0 {
                order.push(to);
            }
        }
    }
    order
}
