//! Clients acquire permits of semaphores, hold them for a while, and release them.
//!
//! Threads work in groups, each on one semaphore. Neighbouring threads are bound to different
//! nodes, so that a group spans nodes. A semaphore is retired after about a hundred operations, so
//! that an indeterminate operation, which may leak permits, does not affect the rest of the run.
//!
//! Each thread acquires one or several permits, and releases them together or one by one.
//! Occasionally a thread abandons its permits, or releases another thread's permits. At the end,
//! one thread acquires all permits of each recently used semaphore one by one, and releases them
//! again. The number of permits that it gets shows whether any were lost.
//!
//! The number of permits comes from the option `permits`, or else from the target.

mod leftovers;
mod rounds;

use leftovers::is_not_held;
use rounds::SemaphoreRounds;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value as Json, json};
use tribunal_results::history::holds::HeldUntil;
use tribunal_results::options::{DurationRange, OptionError};
use tribunal_results::{Answer, Assumptions, Nanos, Operation, OperationKind, Outcome, Scalar};

use self::leftovers::{CountedLoad, LeftoverPermits};
use super::latency::{DEFAULT_HOLD, GrantLatency};
use super::stall::can_vary_stalls;
use crate::generator::{
    Completion, EachThread, Generator, GeneratorContext, LazyGenerator, Offer, PerKey, Proposal,
    RecentKeys, Seed, Sequence,
};
use crate::option_checks::{check_fraction, check_in_range};
use crate::workload::{
    LoadContext, ObjectNames, TypedWorkload, Variation, VariationContext, WorkloadContext,
    WorkloadGenerators, WorkloadOptions,
};

/// Maximum number of permits in one acquire.
const PERMITS_MAX: u32 = 1_000;

/// The maximum value of the option `operations_per_key`. A longer history of one semaphore would
/// take too long to check.
const OPERATIONS_PER_KEY_MAX: u64 = 100_000;

/// The default fraction of cycles in which a client tries to release another client's permits.
const STRANGER_SHARE: f64 = 0.05;

/// The default fraction of grants that are never released.
const ABANDON_SHARE: f64 = 0.01;

#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Options {
    /// What ends a hold besides its release.
    #[serde(rename = "held_until")]
    _held_until: HeldUntil,
    /// The number of permits per semaphore. Defaults to the target's value, or else 1.
    permits: Option<u32>,
    /// Whether the system grants waiting requests in FIFO order. If it does, the order is checked
    /// too.
    queue: bool,
    /// The number of clients per semaphore, by default 5.
    group: Option<usize>,
    /// The approximate number of operations per semaphore.
    operations_per_key: u64,
    /// The maximum number of permits in one request.
    permits_at_once: u32,
    /// How long permits are held. By default, also at least three times as long as the fastest grant.
    hold: DurationRange,
    /// The fraction of multi-permit acquisitions that are released one permit at a time.
    split_share: f64,
    /// The fraction of cycles in which a client tries to release another client's permits. The
    /// default is 0.05 if the target is known to reject that.
    stranger_share: Option<f64>,
    /// The fraction of acquisitions whose permits are left to expire, by default 0.01.
    abandon_share: Option<f64>,
    /// The fraction of one client's acquisitions that are held for up to 1.3 leases.
    stall_share: f64,
    /// The longest lease with which a holder stalls, in milliseconds.
    #[serde(skip)]
    stalled_lease_max: u64,
    /// In milliseconds.
    #[serde(skip)]
    abandoned_lease_max: u64,
    #[serde(skip)]
    latency: GrantLatency,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            _held_until: HeldUntil::default(),
            latency: GrantLatency::default(),
            permits: None,
            queue: true,
            group: None,
            operations_per_key: 120,
            permits_at_once: 2,
            hold: DEFAULT_HOLD,
            split_share: 0.3,
            stranger_share: None,
            abandon_share: None,
            stall_share: 0.0,
            stalled_lease_max: 0,
            abandoned_lease_max: 0,
        }
    }
}

impl WorkloadOptions for Options {
    fn assume(&self, assumptions: &mut Assumptions) {
        assumptions.permits = self.permits.unwrap_or(assumptions.permits);
    }

    fn check(&self, context: &WorkloadContext) -> Result<(), OptionError> {
        let clients = context.clients;
        if self.permits == Some(0) {
            return Err(OptionError::new("permits", "must be greater than zero"));
        }
        if self
            .group
            .is_some_and(|group| group == 0 || group > clients)
        {
            let text = format!("must be between 1 and the number of clients, which is {clients}");
            return Err(OptionError::new("group", text));
        }
        check_in_range(
            "operations_per_key",
            self.operations_per_key,
            1..=OPERATIONS_PER_KEY_MAX,
        )?;
        check_in_range("permits_at_once", self.permits_at_once, 1..=PERMITS_MAX)?;
        check_fraction("stall_share", self.stall_share)?;
        check_fraction("split_share", self.split_share)?;
        check_fraction("stranger_share", self.stranger_share.unwrap_or_default())?;
        check_fraction("abandon_share", self.abandon_share.unwrap_or_default())
    }

    fn variations(&self, stated: &Json, context: &VariationContext) -> Vec<Variation> {
        let clients = context.run.clients;
        let mut holds = vec![json!({ "hold": "0ms..2ms", "split_share": 0.7 })];
        if clients >= 3 && context.has_time_for_leases(2) && can_vary_stalls(stated) {
            // The semaphore must still be in use when the late release arrives.
            holds.push(json!({ "stall_share": 0.2, "operations_per_key": 3_000 }));
        }
        let mut variations = vec![holds];
        if clients >= 12 {
            variations.push(vec![json!({ "group": 12 })]);
        }
        variations
    }
}

impl Options {
    fn group_count(&self, clients: usize) -> usize {
        (clients / self.group.unwrap_or_else(|| clients.clamp(1, 6))).max(1)
    }
}

/// The semaphore workload.
pub struct SemaphoreWorkload;

impl TypedWorkload for SemaphoreWorkload {
    type Options = Options;

    const NAME: &'static str = "semaphore";
    const ABOUT: &'static str =
        "acquires and releases of semaphore permits under contention, singly or in bulk";
    const NEEDS: &'static [OperationKind] =
        &[OperationKind::AcquirePermits, OperationKind::ReleasePermits];
    const CHECKERS: &'static [&'static str] = &["semaphore", "wakeup"];

    fn judges(options: &Options) -> &'static [&'static str] {
        match options.queue {
            true => Self::CHECKERS,
            false => &["semaphore"],
        }
    }

    fn program(mut options: Options, context: &LoadContext<'_>) -> WorkloadGenerators {
        if context.enforces_lock_owner() {
            options.stranger_share.get_or_insert(STRANGER_SHARE);
        }
        options.abandoned_lease_max = context.abandoned_lease_max(options.abandon_share.is_some());
        options.latency = GrantLatency::new(options.hold, context.time_limit);
        options.stalled_lease_max = context.stalled_lease_max();
        // Unlike with a lock, the next grant would not show whether a library still renews the permits.
        if !context.system.clients_may_renew {
            options.abandon_share.get_or_insert(ABANDON_SHARE);
        }
        let seed = Seed::new(context.seed).named("semaphore");
        let names = context.object_names().clone();
        let leftovers = LeftoverPermits::default();
        let held = leftovers.clone();
        let keys = PerKey::new(
            seed.named("groups"),
            context.clients,
            options.group_count(context.clients),
            options.operations_per_key,
            move |assignment| {
                let name = semaphore_name(assignment.key, &names);
                Box::new(SemaphoreRounds::new(
                    assignment.seed,
                    assignment.threads,
                    name,
                    options.clone(),
                    held.clone(),
                ))
            },
        );
        let finale = Sequence::new(vec![
            Box::new(leftovers.clone()),
            Box::new(probe_recent_semaphores(keys.recent(), context)),
        ]);
        context.with_rate_and_time_limits(seed, CountedLoad::new(keys, leftovers), finale)
    }
}

fn semaphore_name(key: u64, names: &ObjectNames) -> Scalar {
    names.name(format_args!("s{key}"))
}

/// Acquires and then releases all permits of the most recently used semaphores. The semaphores are
/// divided among the threads.
fn probe_recent_semaphores(
    recent: RecentKeys,
    context: &LoadContext<'_>,
) -> impl Generator + use<> {
    let (clients, names) = (context.clients, context.object_names().clone());
    LazyGenerator::new(move || {
        let keys = recent.keys();
        Box::new(EachThread::new(clients, |thread| {
            let own_keys = keys.iter().skip(thread).step_by(clients);
            let probes = own_keys
                .map(|key| Box::new(SemaphoreProbe::new(semaphore_name(*key, &names))) as _);
            Box::new(Sequence::new(probes.collect()))
        }))
    })
}

const PROBE_PERMITS_MAX: usize = 32;

/// The number of failed operations after which a [`SemaphoreProbe`] gives up.
const FAILURES_MAX: u32 = 10;
/// Systems have their own words for "busy". This many failed acquires in a row mean the same.
const DENIALS_MAX: u32 = 3;
const PROBE_PAUSE: Nanos = 150_000_000;

/// Acquires all permits of one semaphore one by one, and then releases them, on one thread.
pub(super) struct SemaphoreProbe {
    key: Scalar,
    /// The tokens of the permits that the probe holds.
    tokens: Vec<Option<u64>>,
    /// Whether the probe has finished acquiring permits and is now releasing them.
    is_releasing: bool,
    failures_left: u32,
    denials: u32,
    not_before: Nanos,
}

impl SemaphoreProbe {
    pub(super) const fn new(key: Scalar) -> Self {
        Self {
            key,
            tokens: Vec::new(),
            is_releasing: false,
            failures_left: FAILURES_MAX,
            denials: 0,
            not_before: 0,
        }
    }

    fn next_operation(&self) -> Option<Operation> {
        let key = self.key.clone();
        match (self.is_releasing, self.tokens.last()) {
            (false, _) => Some(Operation::AcquirePermits { key, permits: 1 }),
            (true, Some(&token)) => Some(Operation::ReleasePermits {
                key,
                permits: 1,
                token,
            }),
            (true, None) => None,
        }
    }

    /// Schedules a retry after a pause, or stops the probe after too many failures.
    fn record_failure(&mut self, now: Nanos) {
        self.not_before = now + PROBE_PAUSE;
        self.failures_left -= 1;
        if self.failures_left == 0 {
            self.is_releasing = true;
            self.tokens.clear();
        }
    }
}

impl Generator for SemaphoreProbe {
    fn offer(&self, context: &GeneratorContext<'_>) -> Offer {
        let Some(operation) = self.next_operation() else {
            return Offer::Exhausted;
        };
        context.propose_on_free_thread(self.not_before, |_| operation)
    }

    fn taken(&mut self, _: &GeneratorContext<'_>, _: &Proposal, _: &[u32]) {}

    fn completed(
        &mut self,
        context: &GeneratorContext<'_>,
        completion: &Completion<'_>,
        _: &[u32],
    ) {
        match (self.is_releasing, completion.outcome) {
            (false, Outcome::Ok(answer)) => {
                self.denials = 0;
                self.tokens.push(match answer {
                    Answer::Grant(grant) => grant.fencing(),
                    _ => None,
                });
                self.is_releasing = self.tokens.len() >= PROBE_PERMITS_MAX;
            }
            // A probe that holds no permit waits for other clients to release theirs.
            (false, Outcome::Fail(reason)) if !self.tokens.is_empty() => {
                self.denials += 1;
                self.is_releasing =
                    reason.code == "temporarily-unavailable" || self.denials >= DENIALS_MAX;
            }
            // After an indeterminate outcome, the thread continues as a new process, which does not
            // own the permits acquired so far.
            (_, Outcome::Info(_)) => {
                self.tokens.clear();
                self.record_failure(context.time);
            }
            (true, Outcome::Ok(_)) => drop(self.tokens.pop()),
            (true, Outcome::Fail(reason)) if is_not_held(reason) => drop(self.tokens.pop()),
            (_, Outcome::Fail(_)) => self.record_failure(context.time),
        }
    }
}
