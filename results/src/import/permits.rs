//! Counts the permits that the named clients of an imported semaphore certainly hold.
//!
//! A grant counts from its completion, and a release from its invocation. A release frees only a permit
//! of its own client, unless it names none. An indeterminate one may do so at any later time.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::Scalar;
use crate::history::{Call, History};
use crate::operation::OperationKind;

#[derive(Default)]
struct ClientPermits {
    /// The invocations of its grants, the oldest first.
    grants: VecDeque<u64>,
    /// The releases that found no grant, by the last event at which each can take effect.
    early_releases: BTreeSet<(u64, u64)>,
    /// The indeterminate releases that were counted, and could as well take effect later.
    postponable_releases: usize,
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
                Some(release) => {
                    client.early_releases.remove(&release);
                    client.postponable_releases += usize::from(release.0 == u64::MAX);
                }
                None => {
                    client.grants.push_back(call.invoked.index);
                    self.grant_count += 1;
                }
            },
            (false, false) => self.unnamed_releases += 1,
            (false, true) if client.grants.pop_front().is_some() => {
                self.grant_count -= 1;
                client.postponable_releases += usize::from(!call.is_ok());
            }
            (false, true) => {
                let mut end = call.returned().unwrap_or(u64::MAX);
                if call.is_ok() && client.postponable_releases > 0 {
                    (end, client.postponable_releases) =
                        (u64::MAX, client.postponable_releases - 1);
                }
                client.early_releases.insert((end, index));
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
    let mut unreleased = count_unreleased(history, &name_of);
    for call in history.calls() {
        let index = match call.operation.kind() {
            OperationKind::AcquirePermits if call.is_ok() => call.returned(),
            OperationKind::ReleasePermits if call.is_info() && name_of(call).is_some() => {
                let unnamed = unreleased
                    .get(&(call.operation.key(), None))
                    .copied()
                    .unwrap_or(0);
                let own = unreleased
                    .entry((call.operation.key(), name_of(call)))
                    .or_default();
                *own -= 1;
                (*own + unnamed >= 0).then_some(call.invoked.index)
            }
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

/// For each semaphore and client, how many grants may be left for its indeterminate releases.
fn count_unreleased<Name: Ord>(
    history: &History,
    name_of: impl Fn(&Call) -> Option<Name>,
) -> BTreeMap<(Option<&Scalar>, Option<Name>), i64> {
    let mut counts = BTreeMap::new();
    for call in history.calls() {
        *counts
            .entry((call.operation.key(), name_of(call)))
            .or_default() += match call.operation.kind() {
            OperationKind::AcquirePermits if !call.is_fail() => 1,
            OperationKind::ReleasePermits if call.is_ok() && name_of(call).is_some() => -1,
            _ => 0,
        };
    }
    counts
}
