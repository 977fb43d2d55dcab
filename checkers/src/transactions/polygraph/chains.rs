//! The order that has to be kept, as chains of transactions and edges between them.

use super::problem::{INITIAL, RequiredOrder, StrongIsolation, Transactions};

/// Nodes in chains, and the edges that the required order gives.
pub(super) struct BaseOrder {
    pub(super) chains: Vec<Vec<u32>>,
    /// The nodes right after each node, the next one of its chain among them.
    pub(super) after: Vec<Vec<u32>>,
}

/// The chains and edges of all transactions.
pub(super) fn base(
    txns: &Transactions,
    order: RequiredOrder,
    isolation: StrongIsolation,
) -> BaseOrder {
    let members = match order {
        RequiredOrder::Any => by_reads(txns),
        RequiredOrder::Session => by_session(txns),
        RequiredOrder::RealTime => by_time(txns),
    };
    let count = txns.members.len() as u32;
    let nodes = isolation.start(count) as usize;
    let mut after = vec![Vec::new(); nodes];
    if isolation == StrongIsolation::Snapshot {
        for txn in 0..count {
            after[isolation.start(txn) as usize].push(isolation.commit(txn));
        }
    }
    let mut link = |one: u32, next: u32| {
        after[isolation.commit(one) as usize].push(isolation.start(next));
    };
    for pair in members.iter().flat_map(|chain| chain.windows(2)) {
        link(pair[0], pair[1]);
    }
    if order == RequiredOrder::RealTime {
        real_time(txns, &members, link);
    }
    let points = |txn: &u32| {
        let (start, commit) = (isolation.start(*txn), isolation.commit(*txn));
        [start, commit]
            .into_iter()
            .take(1 + usize::from(start != commit))
    };
    BaseOrder {
        chains: members
            .iter()
            .map(|chain| chain.iter().flat_map(points).collect())
            .collect(),
        after,
    }
}

fn by_session(txns: &Transactions) -> Vec<Vec<u32>> {
    let mut order: Vec<u32> = (0..txns.members.len() as u32).collect();
    let session = |txn: &u32| txns.members[*txn as usize].session;
    order.sort_by_key(session);
    order
        .chunk_by(|one, next| session(one) == session(next))
        .map(<[u32]>::to_vec)
        .collect()
}

/// Each transaction in the first chain whose last one had ended when it was invoked.
fn by_time(txns: &Transactions) -> Vec<Vec<u32>> {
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

/// What had ended in one chain when a transaction of another began, unless that is known.
fn real_time(txns: &Transactions, chains: &[Vec<u32>], mut link: impl FnMut(u32, u32)) {
    let member = |txn: u32| txns.members[txn as usize];
    for chain in chains {
        let mut known = vec![0; chains.len()];
        for &txn in chain {
            for (other, known) in chains.iter().zip(&mut known) {
                let invoked = member(txn).invoked;
                let ended = |it: &u32| member(*it).ret.is_some_and(|ret| ret < invoked);
                let before = other.partition_point(ended);
                if before > *known && !std::ptr::eq(other, chain) {
                    link(other[before - 1], txn);
                    *known = before;
                }
            }
        }
    }
}

/// Without an order between clients, each transaction comes after one that it read from.
fn by_reads(txns: &Transactions) -> Vec<Vec<u32>> {
    let mut writers: Vec<_> = txns
        .writes
        .iter()
        .map(|it| (it.key, it.value, it.txn))
        .collect();
    writers.sort_unstable();
    let source = |key: u32, value: u32, reader: u32| {
        let from = writers.partition_point(|it| (it.0, it.1) < (key, value));
        let mut same = writers[from..]
            .iter()
            .take_while(|it| (it.0, it.1) == (key, value));
        let only = same
            .next()
            .filter(|it| value != INITIAL && it.2 != reader)?;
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
    // The chain of which a transaction is the last.
    let mut last: Vec<Option<usize>> = vec![None; txns.members.len()];
    let mut is_alone = vec![true; txns.members.len()];
    for txn in super::search::topological(&after) {
        is_alone[txn as usize] = false;
        let before = sources[txn as usize]
            .iter()
            .find(|it| last[**it as usize].is_some());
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
    // Transactions on cycles of reads are alone: the search finds the cycle.
    let alone = (0..).zip(&is_alone).filter(|(_, is_alone)| **is_alone);
    chains.extend(alone.map(|(txn, _)| vec![txn]));
    chains
}
