//! Critical sections under locks with leases and fencing tokens.
//!
//! Threads compete for a few locks in rounds: request, acquire, write under the fencing token,
//! release. Some rounds also renew the lease, re-enter the lock, try without queueing, hold beyond
//! the first lease, let the lease expire, or release a lock that another thread holds. At the end,
//! late grants are released, and every lock is acquired and released once more, to show that it
//! still works.
//!
//! The workloads `mutex` and `fenced-mutex` are the same load with fewer checkers. They also work
//! with locks that have no queue: there each thread tries until it gets the lock.

mod round;
mod rounds;

use round::{LockRoundParameters, ReceivedGrant};
use rounds::{LockRounds, SharedLockRounds};
use serde::Deserialize;
use serde_json::Value as Json;
use tribunal_results::options::{DurationRange, OptionError, decode};
use tribunal_results::{Answer, Assumptions, Nanos, Operation, OperationKind, Outcome, Scalar};

use crate::ReadBackGoal;
use crate::generator::{
    Completion, EachThread, Generator, GeneratorContext, Offer, Proposal, Seed, Sequence,
};
use crate::workload::{
    LoadSetting, SystemFacts, Workload, WorkloadContext, WorkloadGenerators, check_range,
    check_share,
};

earlier_names!(locks::lock);

/// Locks are named by letters.
const LOCKS_MAX: usize = 26;

/// More writes in one critical section than this say nothing new.
const GUARDED_WRITES_MAX: usize = 100;

/// No round begins in the last tenth of the time, at most in so many nanoseconds.
const WRAP_UP_MAX: Nanos = 500_000_000;

#[derive(Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Options {
    locks: usize,
    /// How long a critical section lasts, between acquire and release.
    hold: DurationRange,
    /// How long a thread leaves the locks alone after a critical section. Where locks are granted
    /// in any order, one that comes back at once may keep all others out.
    rest: DurationRange,
    /// How many guarded writes there are in each critical section.
    guarded_writes: usize,
    /// The share of critical sections in which the lease is renewed.
    renew_share: f64,
    /// The share of critical sections in which the lock is entered again.
    reenter_share: f64,
    /// The share of rounds that try instead of queueing, where the target has it.
    try_share: f64,
    /// The share of rounds in which a thread that holds nothing releases another's lock.
    stranger_share: f64,
    /// The share of holds of the last lock that go on beyond the first lease by renewals.
    long_share: f64,
    /// The share of holds that are never released: they lapse with their lease.
    abandon_share: f64,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            locks: 3,
            hold: DurationRange::millis(5, 60),
            rest: DurationRange::millis(0, 0),
            guarded_writes: 2,
            renew_share: 0.15,
            reenter_share: 0.2,
            try_share: 0.15,
            stranger_share: 0.05,
            long_share: 0.25,
            abandon_share: 0.02,
        }
    }
}

impl Options {
    fn checked(asked: &Json, available: &[OperationKind]) -> Result<Self, OptionError> {
        let options: Self = decode(asked)?;
        check_range("locks", options.locks, 1..=LOCKS_MAX)?;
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
        ] {
            check_share(path, share)?;
        }
        for (path, needed) in [
            ("renew_share", OperationKind::Renew),
            ("long_share", OperationKind::Renew),
            ("reenter_share", OperationKind::Acquire),
        ] {
            let share = asked.get(path).and_then(Json::as_f64);
            if share.is_some_and(|share| share > 0.0) && !available.contains(&needed) {
                let text = format!(
                    "needs `{needed}`, which the target does not understand; leave this option out"
                );
                return Err(OptionError::new(path, text));
            }
        }
        Ok(options)
    }

    /// The rounds that these options describe, without what the target lacks.
    fn shape(mut self, asked: &Json, setting: &LoadSetting<'_>) -> LockRoundParameters {
        let has = |kind| setting.available.contains(&kind);
        let may_write = has(OperationKind::GuardedWrite);
        let bold_strangers = asked.get("stranger_share").is_some();
        for (share, is_possible) in [
            (&mut self.renew_share, has(OperationKind::Renew)),
            (&mut self.long_share, has(OperationKind::Renew)),
            (&mut self.reenter_share, has(OperationKind::Acquire)),
            (&mut self.try_share, has(OperationKind::TryAcquire)),
            (
                &mut self.stranger_share,
                bold_strangers || setting.knows_holders(),
            ),
        ] {
            if !is_possible {
                *share = 0.0;
            }
        }
        if !may_write {
            self.guarded_writes = 0;
        }
        let letters = (b'a'..=b'z').take(self.locks).map(char::from);
        LockRoundParameters {
            queued: has(OperationKind::Request) && has(OperationKind::Acquire),
            locks: letters.map(|letter| setting.names().name(letter)).collect(),
            may_write,
            bold_strangers,
            options: self,
        }
    }
}

/// A workload of locks: the same load, judged by what the target promises.
pub struct LockWorkload {
    pub(crate) name: &'static str,
    pub(crate) about: &'static str,
    pub(crate) checkers: &'static [&'static str],
    pub(crate) instead: &'static [OperationKind],
}

/// The operations of a lock without a queue.
pub(crate) const TRIED: &[OperationKind] = &[OperationKind::TryAcquire, OperationKind::Release];

/// Locks that are granted in the order of requests.
pub static LOCK: LockWorkload = LockWorkload {
    name: "lock",
    about: "critical sections under queued locks with leases, re-entry and fencing tokens",
    checkers: &["mutual-exclusion", "fencing", "fifo"],
    instead: &[],
};

/// Locks that only promise mutual exclusion: tokens, if there are any, only identify a hold.
pub static MUTEX: LockWorkload = LockWorkload {
    name: "mutex",
    about: "critical sections under locks that are granted in any order, with tokens in none",
    checkers: &["mutual-exclusion"],
    instead: TRIED,
};

/// Locks that are granted in any order, under fencing tokens.
pub static FENCED_MUTEX: LockWorkload = LockWorkload {
    name: "fenced-mutex",
    about: "critical sections under locks that are granted in any order, with fencing tokens",
    checkers: &["mutual-exclusion", "fencing"],
    instead: TRIED,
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

    fn program(
        &self,
        options: &Json,
        setting: &WorkloadContext,
    ) -> Result<WorkloadGenerators, OptionError> {
        self.program_for(options, setting, &SystemFacts::default())
    }

    fn program_for(
        &self,
        options: &Json,
        setting: &WorkloadContext,
        system: &SystemFacts,
    ) -> Result<WorkloadGenerators, OptionError> {
        let setting = &LoadSetting { setting, system };
        let shape = Options::checked(options, &setting.available)?.shape(options, setting);
        let seed = Seed::new(setting.seed).named("lock");
        let limit = setting.time_limit;
        let checks = take_each_once(&shape, setting.clients);
        let rounds = SharedLockRounds::new(LockRounds::new(
            seed.named("rounds"),
            setting.clients,
            shape,
            limit - (limit / 10).min(WRAP_UP_MAX),
        ));
        let finale = Sequence::new(vec![Box::new(rounds.remainder()), Box::new(checks)]);
        Ok(setting.staggered(seed, rounds, finale))
    }
}

/// Acquires and releases each lock once; threads take turns.
fn take_each_once(shape: &LockRoundParameters, clients: usize) -> impl Generator + use<> {
    EachThread::new(clients, |thread| {
        let mine = shape.locks.iter().skip(thread).step_by(clients);
        let check = |lock: &Scalar| Box::new(LockProbe::new(lock.clone(), shape.queued)) as _;
        let checks = mine.map(check);
        Box::new(Sequence::new(checks.collect()))
    })
}

/// Attempts to acquire a lock. With the pauses they last longer than a few abandoned leases.
const PROBE_ATTEMPTS_MAX: u64 = 60;

const PROBE_PAUSE: Nanos = 200_000_000;

/// Takes and releases one lock on one thread, until that succeeds in a row.
pub(super) struct LockProbe {
    lock: Scalar,
    queued: bool,
    stage: LockProbeStage,
    attempts_left: u64,
    not_before: Nanos,
}

#[derive(Clone, Copy)]
enum LockProbeStage {
    Request,
    Acquire(u64),
    Release(Option<u64>),
    Done,
}

impl LockProbe {
    pub(super) const fn new(lock: Scalar, queued: bool) -> Self {
        Self {
            lock,
            queued,
            stage: LockProbeStage::Request,
            attempts_left: PROBE_ATTEMPTS_MAX,
            not_before: 0,
        }
    }
}

impl Generator for LockProbe {
    fn offer(&self, view: &GeneratorContext<'_>) -> Offer {
        let lock = self.lock.clone();
        let operation = match self.stage {
            LockProbeStage::Done => return Offer::Exhausted,
            LockProbeStage::Request if self.queued => Operation::Request { lock },
            LockProbeStage::Request => Operation::TryAcquire { lock },
            LockProbeStage::Acquire(ticket) => Operation::Acquire {
                lock,
                ticket: Some(ticket),
            },
            LockProbeStage::Release(token) => round::release(lock, token),
        };
        view.propose(self.not_before, |_| operation)
    }

    fn taken(&mut self, _: &GeneratorContext<'_>, _: &Proposal, _: &[u32]) {}

    fn completed(&mut self, view: &GeneratorContext<'_>, completion: &Completion<'_>, _: &[u32]) {
        self.stage = match (self.stage, completion.outcome) {
            (_, Outcome::Ok(Answer::Ticket(ticket))) => LockProbeStage::Acquire(*ticket),
            (LockProbeStage::Release(_), Outcome::Ok(_)) => LockProbeStage::Done,
            (_, Outcome::Ok(answer)) => LockProbeStage::Release(ReceivedGrant::by(answer).token),
            _ => {
                self.attempts_left -= 1;
                self.not_before = view.time + PROBE_PAUSE;
                match self.attempts_left {
                    0 => LockProbeStage::Done,
                    _ => LockProbeStage::Request,
                }
            }
        };
    }
}
