//! Runs groups of threads on independent keys.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};

use rand::RngExt;
use tribunal_results::{OperationKind, Outcome};

use super::combine::SoonestProposal;
use super::{Completion, Generator, GeneratorContext, Offer, Proposal, Seed, TurnRng, follow};

/// The maximum number of logical processes per key. Each indeterminate operation starts a new
/// process, which makes the key's history more expensive to check.
const PROCESSES_MAX: usize = 20;

/// A key, and the threads that work on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyAssignment {
    /// The key's number, from 1. Keys are never reused.
    pub key: u64,
    /// How many threads work on it.
    pub threads: usize,
    /// The seed for this key's generator.
    pub seed: Seed,
}

/// Divides the threads into contiguous groups, each of which works on one key at a time.
///
/// A group moves to a new key when the key's generator is exhausted, has reached its number of
/// operations, or would need too many processes. Keys are never reused. Each key gets between 0.9
/// and 1.1 times the given number of operations, so that the groups do not all change keys at the
/// same time. A group stops for good if the generator of a new key has no operations at all.
pub struct PerKey<F> {
    /// The first thread of each group, and then the number of threads.
    bounds: Vec<usize>,
    groups: Vec<ThreadGroup>,
    operations: u64,
    keys: u64,
    make: F,
    seed: Seed,
    rng: TurnRng,
    recent: RecentKeys,
}

/// The sizes of `groups` groups (at most one per thread) that differ by at most one.
pub(crate) fn divide_evenly(threads: usize, groups: usize) -> Vec<usize> {
    let groups = groups.min(threads).max(1);
    let bound = |i: usize| threads * i / groups;
    (0..groups).map(|i| bound(i + 1) - bound(i)).collect()
}

struct ThreadGroup {
    key: u64,
    child: Box<dyn Generator>,
    operations_left: u64,
    processes: usize,
    /// For each thread that is releasing permits, the number of operations that began since.
    releases: BTreeMap<usize, usize>,
}

impl ThreadGroup {
    /// Keeps the key in use during a late release and for a while after it. On a retired semaphore,
    /// nobody would see what the release of a paused client does.
    fn count_operation(&mut self, proposal: &Proposal, threads: usize) {
        self.operations_left -= 1;
        for overtaken in self.releases.values_mut() {
            *overtaken += 1;
            if *overtaken > 3 * threads {
                self.operations_left = self.operations_left.max(6 * threads as u64);
            }
        }
        if proposal.operation.kind() == OperationKind::ReleasePermits {
            self.releases.insert(proposal.thread, 0);
        }
    }
}

impl<F> PerKey<F>
where
    F: Fn(KeyAssignment) -> Box<dyn Generator> + Send,
{
    /// Divides `threads` threads as evenly as possible into `groups` groups (at most one per
    /// thread), with about `operations` operations per key. `make` creates the generator of a key.
    pub fn new(seed: Seed, threads: usize, groups: usize, operations: u64, make: F) -> Self {
        Self::with_group_sizes(seed, &divide_evenly(threads, groups), operations, make)
    }

    /// As [`new`](Self::new), with the number of threads in each group.
    pub(crate) fn with_group_sizes(seed: Seed, sizes: &[usize], operations: u64, make: F) -> Self {
        let mut per_key = Self {
            bounds: vec![0],
            groups: Vec::with_capacity(sizes.len()),
            operations,
            keys: 0,
            make,
            seed: seed.named("keys"),
            rng: TurnRng::new(seed),
            recent: RecentKeys::new(sizes.len()),
        };
        for (i, size) in sizes.iter().enumerate() {
            per_key.bounds.push(per_key.bounds[i] + size);
            let group = per_key.start_new_key(i, *size);
            per_key.groups.push(group);
        }
        per_key
    }

    /// Returns a shared handle to the keys that the groups used most recently. It stays up to date
    /// as the run continues.
    #[doc(hidden)]
    pub fn recent(&self) -> RecentKeys {
        self.recent.clone()
    }

    fn start_new_key(&mut self, group: usize, thread_count: usize) -> ThreadGroup {
        self.keys += 1;
        self.recent.record_key(group, self.keys);
        let seed = self.seed.numbered(self.keys);
        let share = seed.named("operations").draws().random_range(0.9..=1.1);
        ThreadGroup {
            key: self.keys,
            child: (self.make)(KeyAssignment {
                key: self.keys,
                threads: thread_count,
                seed,
            }),
            operations_left: ((self.operations as f64 * share) as u64).max(1),
            processes: thread_count,
            releases: BTreeMap::new(),
        }
    }

    fn thread_range(&self, context: &GeneratorContext<'_>, group: usize) -> Range<usize> {
        let bound = |i: usize| context.range.start + self.bounds.get(i).copied().unwrap_or(0);
        bound(group)..bound(group + 1)
    }

    fn move_to_next_key(&mut self, context: &GeneratorContext<'_>, group_index: usize) {
        let next = self.start_new_key(group_index, context.range.len());
        if let Some(group) = self.groups.get_mut(group_index) {
            *group = next;
        }
    }
}

impl<F> Generator for PerKey<F>
where
    F: Fn(KeyAssignment) -> Box<dyn Generator> + Send,
{
    fn offer(&self, context: &GeneratorContext<'_>) -> Offer {
        let mut soonest = SoonestProposal::new(&self.rng);
        for (i, group) in self.groups.iter().enumerate() {
            let context = context.narrowed(self.thread_range(context, i));
            let offer = match group.child.offer(&context) {
                // Record the key in the proposal's route. If the operation completes after the
                // group has moved to another key, `completed` can then ignore it.
                Offer::Invoke(proposal) => Offer::Invoke(proposal.through(group.key as usize)),
                // The group moves to its next key only after all operations on the current key have
                // completed.
                Offer::Exhausted if !context.all_free() => Offer::Pending,
                other => other,
            };
            soonest.consider_offer(i, context.range.len(), offer);
        }
        soonest.into_offer()
    }

    fn taken(&mut self, context: &GeneratorContext<'_>, proposal: &Proposal, route: &[u32]) {
        self.rng.advance();
        let Some((i, rest)) = follow(route) else {
            return;
        };
        let context = context.narrowed(self.thread_range(context, i));
        if let Some((group, rest)) = self.groups.get_mut(i).zip(follow(rest).map(|f| f.1)) {
            group.child.taken(&context, proposal, rest);
            group.count_operation(proposal, context.range.len());
            if group.operations_left == 0 {
                self.move_to_next_key(&context, i);
            }
        }
    }

    fn completed(
        &mut self,
        context: &GeneratorContext<'_>,
        completion: &Completion<'_>,
        route: &[u32],
    ) {
        let Some((i, rest)) = follow(route) else {
            return;
        };
        let context = context.narrowed(self.thread_range(context, i));
        let (Some(group), Some((key, rest))) = (self.groups.get_mut(i), follow(rest)) else {
            return;
        };
        if group.key as usize != key {
            return; // The group has already retired this key.
        }
        group.releases.remove(&completion.thread);
        group.child.completed(&context, completion, rest);
        // After an indeterminate outcome, the thread continues as a new process.
        if matches!(completion.outcome, Outcome::Info(_)) {
            group.processes += 1;
        }
        let has_too_many_processes = group.processes > PROCESSES_MAX.max(context.range.len());
        if has_too_many_processes || group.child.offer(&context) == Offer::Exhausted {
            self.move_to_next_key(&context, i);
        }
    }
}

/// How many of each group's keys are remembered.
const RECENT_MAX: usize = 3;

/// A shared list of the last few keys that each group of threads used. The final phase of the run
/// reads these keys. The list depends only on invocations and completions, so it is the same for
/// equal histories.
#[derive(Clone, Debug, Default)]
pub struct RecentKeys(Arc<Mutex<Vec<VecDeque<u64>>>>);

impl RecentKeys {
    pub(crate) fn new(groups: usize) -> Self {
        Self(Arc::new(Mutex::new(vec![VecDeque::new(); groups])))
    }

    pub(crate) fn record_key(&self, group: usize, key: u64) {
        let mut groups = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(keys) = groups.get_mut(group) {
            keys.push_back(key);
            if keys.len() > RECENT_MAX {
                keys.pop_front();
            }
        }
    }

    /// Returns the recent keys of all groups, ordered by group and, within a group, from oldest to
    /// newest.
    pub fn keys(&self) -> Vec<u64> {
        let groups = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        groups.iter().flatten().copied().collect()
    }
}
