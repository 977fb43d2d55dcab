//! Critical sections under locks with leases and fencing tokens.
//!
//! Threads compete for a few locks in rounds. In each round, a thread requests a lock, acquires it,
//! writes under the fencing token, and releases the lock. Some rounds also renew the lease,
//! re-enter the lock, use `try-acquire`, hold the lock beyond its first lease, let the lease
//! expire, or release a lock that another thread holds. At the end, locks that are still held are
//! released. Then every lock is acquired and released once more, to show that it still works.
//!
//! The workloads `mutex` and `fenced-mutex` generate the same load with fewer checkers. They also
//! support locks without a queue, where each thread retries until it gets the lock.

mod orphans;
mod probes;
mod round;
mod rounds;

use round::LockRoundParameters;
use rounds::{LockRounds, SharedLockRounds};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value as Json, json};
use tribunal_results::history::holds::HeldUntil;
use tribunal_results::options::{DurationRange, OptionError, OptionsSchema, decode};
use tribunal_results::{Assumptions, Nanos, OperationKind};

use super::latency::{DEFAULT_HOLD, GrantLatency};
use super::stall::can_vary_stalls;
use crate::ReadBackGoal;
use crate::generator::{Seed, Sequence};
use crate::option_checks::{check_fraction, check_in_range};
use crate::shape::KeySkew;
use crate::workload::{
    LoadContext, ObjectNames, SystemFacts, Variation, VariationContext, Workload, WorkloadContext,
    WorkloadGenerators,
};

const LOCKS_MAX: usize = 10_000;

/// The number of locks that the option `idle` adds.
const IDLE_LOCKS: u32 = 4;

/// The maximum number of writes per critical section. More writes would add no test coverage.
const GUARDED_WRITES_MAX: usize = 100;

/// No new lock round starts during the last tenth of the run, so that threads can release their
/// locks. This constant caps the length of that period, in nanoseconds.
const WRAP_UP_MAX: Nanos = 500_000_000;

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Options {
    /// What ends a hold besides its release.
    held_until: HeldUntil,
    /// Whether a renewal whose answer has no lease starts the lease of its grant again.
    renews_lease: bool,
    /// The number of locks.
    locks: usize,
    /// Makes some locks busier than others: the nth has the weight `1/n^skew`.
    skew: KeySkew,
    /// Adds four locks that stay unused for this long between two acquisitions.
    idle: Option<DurationRange>,
    /// How long a critical section lasts, between acquire and release. By default, it also lasts at least
    /// three times as long as the fastest grant.
    hold: DurationRange,
    /// The pause after a critical section. Without it, one client may starve the others of an
    /// unfair lock.
    rest: DurationRange,
    /// The number of writes, each guarded by the fencing token, in each critical section.
    guarded_writes: usize,
    /// The fraction of critical sections in which the lease is renewed.
    renew_share: f64,
    /// The fraction of critical sections that re-enter the lock.
    reenter_share: f64,
    /// The fraction of attempts that use `try-acquire` instead of queueing, if the target supports
    /// it.
    try_share: f64,
    /// The fraction of cycles in which a client tries to release another client's lock. The default
    /// is 0 for locks without tokens, and for the target `command`.
    stranger_share: f64,
    /// The fraction of critical sections that renew their lease and last longer than one lease
    /// period. Only the last lock in the list is held this long.
    long_share: f64,
    /// The number of locks, at the end of the list, that each holder keeps for two or three leases. It
    /// only renews them meanwhile, so that its hold can outlast a failover.
    long_locks: usize,
    /// The fraction of critical sections in which the lock is never released, so that its lease
    /// expires.
    abandon_share: f64,
    /// The fraction of critical sections in which the holder stalls, mostly beyond its lease, and then
    /// continues as if it still held the lock.
    stall_share: f64,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            held_until: HeldUntil::default(),
            renews_lease: false,
            locks: 3,
            skew: KeySkew::default(),
            idle: None,
            hold: DEFAULT_HOLD,
            rest: DurationRange::millis(0, 0),
            guarded_writes: 2,
            renew_share: 0.15,
            reenter_share: 0.2,
            try_share: 0.15,
            stranger_share: 0.05,
            long_share: 0.25,
            long_locks: 0,
            abandon_share: 0.02,
            stall_share: 0.0,
        }
    }
}

impl Options {
    fn parse_and_check(json: &Json, available: &[OperationKind]) -> Result<Self, OptionError> {
        let options: Self = decode(json)?;
        check_in_range("locks", options.locks, 1..=LOCKS_MAX)?;
        check_in_range("long_locks", options.long_locks, 0..=options.locks)?;
        if options.guarded_writes > GUARDED_WRITES_MAX {
            let text = format!("must be at most {GUARDED_WRITES_MAX}");
            return Err(OptionError::new("guarded_writes", text));
        }
        for (path, share) in [
            ("renew_share", options.renew_share),
            ("reenter_share", options.reenter_share),
            ("try_share", options.try_share),
            ("stranger_share", options.stranger_share),
            ("long_share", options.long_share),
            ("abandon_share", options.abandon_share),
            ("stall_share", options.stall_share),
        ] {
            check_fraction(path, share)?;
        }
        // If the target lacks the operation that a feature needs, the feature is silently disabled.
        // That is an error only if the suite enabled the feature explicitly.
        for (path, needed) in [
            ("renew_share", OperationKind::Renew),
            ("long_share", OperationKind::Renew),
            ("reenter_share", OperationKind::Acquire),
        ] {
            let share = json.get(path).and_then(Json::as_f64);
            if share.is_some_and(|share| share > 0.0) && !available.contains(&needed) {
                let text = format!(
                    "needs the operation `{needed}`, which the target does not support; remove \
                     this option"
                );
                return Err(OptionError::new(path, text));
            }
        }
        Ok(options)
    }

    /// Converts the options to the parameters that the lock rounds use. Features whose operations
    /// the target does not support are disabled.
    fn into_parameters(mut self, json: &Json, context: &LoadContext<'_>) -> LockRoundParameters {
        let has = |kind| context.available.contains(&kind);
        let may_write = has(OperationKind::GuardedWrite);
        let steals_tokenless = json.get("stranger_share").is_some();
        for (share, is_possible) in [
            (&mut self.renew_share, has(OperationKind::Renew)),
            (&mut self.long_share, has(OperationKind::Renew)),
            (&mut self.reenter_share, has(OperationKind::Acquire)),
            (&mut self.try_share, has(OperationKind::TryAcquire)),
            (
                &mut self.stranger_share,
                steals_tokenless || context.enforces_lock_owner(),
            ),
        ] {
            if !is_possible {
                *share = 0.0;
            }
        }
        if !has(OperationKind::Renew) {
            self.long_locks = 0;
        }
        if !may_write {
            self.guarded_writes = 0;
        }
        let letters = ('a'..='z').map(String::from);
        let names = letters
            .chain((27..).map(|number| format!("l{number}")))
            .take(self.locks);
        let idle_locks = (0..IDLE_LOCKS).filter_map(|i| {
            let idle = self.idle?.at(f64::from(i) / f64::from(IDLE_LOCKS - 1));
            Some((
                context.object_names().name(format_args!("i{i}")),
                idle.as_nanos() as Nanos,
            ))
        });
        LockRoundParameters {
            queued: has(OperationKind::Request) && has(OperationKind::Acquire),
            locks: names
                .map(|name| context.object_names().name(name))
                .collect(),
            idle_locks: idle_locks.collect(),
            stalled_lease_max: context.stalled_lease_max(),
            may_write,
            steals_tokenless,
            probes_entry_count: false,
            abandoned_lease_max: context.abandoned_lease_max(json.get("abandon_share").is_some()),
            clients_may_renew: context.system.clients_may_renew,
            latency: GrantLatency::new(self.hold, context.time_limit),
            // A system that gets random names has no fixed set of locks.
            replaces_orphans: (self.held_until != HeldUntil::Session
                || context.system.keeps_clients)
                && *context.object_names() != ObjectNames::default(),
            options: self,
        }
    }
}

/// A lock workload. All variants generate the same load, and differ in their checkers.
pub struct LockWorkload {
    pub(crate) name: &'static str,
    pub(crate) about: &'static str,
    pub(crate) checkers: &'static [&'static str],
    pub(crate) instead: &'static [OperationKind],
}

/// The operations of a lock without a queue.
pub(crate) const UNQUEUED_OPERATIONS: &[OperationKind] =
    &[OperationKind::TryAcquire, OperationKind::Release];

/// Locks that are granted in the order of requests.
pub static LOCK: LockWorkload = LockWorkload {
    name: "lock",
    about: "critical sections under queued locks with leases, re-entry and fencing tokens",
    checkers: &[
        "mutual-exclusion",
        "fencing",
        "fifo",
        "reentrancy",
        "leases",
    ],
    instead: &[],
};

/// The workload for locks that promise only mutual exclusion. Any tokens merely identify an
/// acquisition, and are not checked as fencing tokens.
pub static MUTEX: LockWorkload = LockWorkload {
    name: "mutex",
    about: "critical sections under locks that are granted in any order, without fencing tokens",
    checkers: &["mutual-exclusion"],
    instead: UNQUEUED_OPERATIONS,
};

/// The workload for locks that are granted in any order, and that issue fencing tokens.
pub static FENCED_MUTEX: LockWorkload = LockWorkload {
    name: "fenced-mutex",
    about: "critical sections under locks that are granted in any order, with fencing tokens",
    checkers: &["mutual-exclusion", "fencing"],
    instead: UNQUEUED_OPERATIONS,
};

impl Workload for LockWorkload {
    fn name(&self) -> &'static str {
        self.name
    }

    fn about(&self) -> &'static str {
        self.about
    }

    fn needs(&self) -> &'static [OperationKind] {
        &[
            OperationKind::Request,
            OperationKind::Acquire,
            OperationKind::Release,
        ]
    }

    fn instead(&self) -> &'static [OperationKind] {
        self.instead
    }

    fn uses(&self) -> &'static [OperationKind] {
        &[
            OperationKind::TryAcquire,
            OperationKind::Renew,
            OperationKind::GuardedWrite,
        ]
    }

    fn checkers(&self) -> &'static [&'static str] {
        self.checkers
    }

    fn read_back(&self, _: &Assumptions, _: usize) -> Option<ReadBackGoal> {
        Some(ReadBackGoal::Readable)
    }

    // No alternative sets `renew_share` or `reenter_share`, which would make the run require that
    // feature. Stalled holders renew and re-enter at varying times instead.
    fn variations(&self, stated: &Json, context: &VariationContext) -> Vec<Variation> {
        // Each lock that was used is probed after each fault, so their number follows the rate.
        let many = (context.run.rate as usize / 4).clamp(8, 2_000);
        let idle = context.idle_times();
        let locks = vec![
            json!({ "locks": 1, "long_share": 0, "idle": idle }),
            json!({ "idle": idle }),
            json!({ "locks": many, "skew": 1.5 }),
        ];
        let mut holds = vec![json!({ "hold": "0ms..2ms", "try_share": 0.5 })];
        if can_vary_stalls(stated) {
            holds.push(json!({ "stall_share": 0.3, "long_share": 0 }));
            holds.push(if context.has_time_for_leases(8) {
                json!({ "stall_share": 0.1, "abandon_share": 0.06 })
            } else {
                json!({ "stall_share": 0.1 })
            });
        }
        vec![locks, holds]
    }

    fn failover_options(&self, stated: &Json, context: &VariationContext) -> Option<Json> {
        // Each lock has a holder and two waiters, and one lock keeps the usual load.
        let long_locks = (context.run.clients / 3).clamp(1, LOCKS_MAX - 1);
        let can_renew = context.run.available.contains(&OperationKind::Renew);
        (can_renew && can_vary_stalls(stated) && context.has_time_for_leases(3))
            .then(|| json!({ "locks": long_locks + 1, "long_locks": long_locks }))
    }

    fn options_schema(&self) -> Option<OptionsSchema> {
        Some(OptionsSchema::of::<Options>())
    }

    fn program(
        &self,
        options: &Json,
        context: &WorkloadContext,
    ) -> Result<WorkloadGenerators, OptionError> {
        self.program_for(options, context, &SystemFacts::default())
    }

    fn program_for(
        &self,
        options: &Json,
        context: &WorkloadContext,
        system: &SystemFacts,
    ) -> Result<WorkloadGenerators, OptionError> {
        let context = &LoadContext {
            run: context,
            system,
        };
        let mut parameters = Options::parse_and_check(options, &context.available)?
            .into_parameters(options, context);
        // The other workloads allow a release that succeeds without effect.
        parameters.probes_entry_count = self.checkers.contains(&"reentrancy");
        let seed = Seed::new(context.seed).named("lock");
        let limit = context.time_limit;
        let rounds = SharedLockRounds::new(
            LockRounds::new(
                seed.named("rounds"),
                context.clients,
                parameters,
                limit - (limit / 10).min(WRAP_UP_MAX),
            )
            .with_overtime_after((system.overtime_max > 0).then_some(limit)),
        );
        // First release the locks that are still held after the main phase. They would otherwise
        // block the final check of each lock.
        let finale = Sequence::new(vec![
            Box::new(rounds.final_releases()),
            Box::new(rounds.final_probes()),
        ]);
        Ok(context.with_rate_and_time_limits(seed, rounds, finale))
    }
}
