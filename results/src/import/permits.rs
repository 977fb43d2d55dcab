//! Counts the permits that the named clients of an imported semaphore certainly hold.
//!
//! A grant counts from its completion, and a release from its invocation. A release frees only a permit
//! of its own client, unless it names none. An indeterminate one may do so at any later time.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::history::{Call, History};
use crate::operation::OperationKind;

#[derive(Default)]
struct ClientPermits {
    /// The invocations of its grants, the oldest first.
    grants: VecDeque<u64>,
    /// The releases that found no grant, by the last event at which each can take effect.
    early_releases: BTreeSet<(u64, u64)>,
}

struct HeldPermits<Name> {
    clients: BTreeMap<Option<Name>, ClientPermits>,
    grant_count: usize,
    unnamed_releases: usize,
}

impl<Name: Ord> HeldPermits<Name> {
    const fn new() -> Self {
        Self {
            clients: BTreeMap::new(),
            grant_count: 0,
            unnamed_releases: 0,
        }
    }

    /// Returns how many permits are held afterwards.
    fn apply(&mut self, index: u64, call: &Call, name: Option<Name>) -> usize {
        let (is_named, client) = (name.is_some(), self.clients.entry(name).or_default());
        match (
            call.operation.kind() == OperationKind::AcquirePermits,
            is_named,
        ) {
            // Any client may release such a grant, so it is not counted.
            (true, false) => {}
            (true, true) => match client
                .early_releases
                .range((call.invoked.index, 0)..)
                .next()
                .copied()
            {
                Some(release) => _ = client.early_releases.remove(&release),
                None => {
                    client.grants.push_back(call.invoked.index);
                    self.grant_count += 1;
                }
            },
            (false, false) => self.unnamed_releases += 1,
            (false, true) if client.grants.pop_front().is_some() => self.grant_count -= 1,
            (false, true) => {
                _ = client
                    .early_releases
                    .insert((call.returned().unwrap_or(u64::MAX), index))
            }
        }
        self.grant_count.saturating_sub(self.unnamed_releases)
    }
}

/// The largest set of grants of one semaphore that were certainly held together.
pub(super) fn find_peak_holds<Name: Ord>(
    history: &History,
    name_of: impl Fn(&Call) -> Option<Name>,
) -> History {
    let mut semaphores = BTreeMap::<_, BTreeMap<_, _>>::new();
    for call in history.calls() {
        let index = match call.operation.kind() {
            OperationKind::AcquirePermits if call.is_ok() => call.returned(),
            OperationKind::ReleasePermits if !call.is_fail() => Some(call.invoked.index),
            _ => None,
        };
        semaphores
            .entry(call.operation.key())
            .or_default()
            .extend(index.map(|it| (it, call)));
    }
    let peaks = semaphores.values().filter_map(|events| {
        let mut held = HeldPermits::new();
        let (count, peak) = events
            .iter()
            .map(|(at, call)| (held.apply(*at, call, name_of(call)), *at))
            .max()?;
        held = HeldPermits::new();
        events
            .range(..=peak)
            .for_each(|(at, call)| _ = held.apply(*at, call, name_of(call)));
        let grants = BTreeSet::from_iter(held.clients.into_values().flat_map(|it| it.grants));
        Some(BTreeSet::from_iter(grants.into_iter().rev().take(count)))
    });
    let grants = peaks.max_by_key(BTreeSet::len).unwrap_or_default();
    history.only(|call| grants.contains(&call.invoked.index))
}
