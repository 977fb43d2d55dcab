//! The generator that runs lock rounds on every thread.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tribunal_results::{Answer, Nanos, Operation, OperationKind, Outcome, Scalar};

use super::orphans::OrphanedLocks;
use super::probes::LockProbes;
use super::round::{
    HeldLock, HoldLength, LockRoundParameters, LockRoundPlan, ReceivedGrant,
    is_rejected_by_manager, release_operation,
};
use crate::generator::{
    Completion, Generator, GeneratorContext, LazyGenerator, Offer, Proposal, Seed, TurnRng,
};

/// How long a thread pauses after a failed operation, so that its retries do not use up the rate
/// limit that all threads share.
const FAILURE_PAUSE: Nanos = 20_000_000;

/// The maximum number of `acquire` attempts with the same queue ticket.
const ACQUIRES_MAX: u32 = 5;

/// The interval between *lulls*, in nanoseconds. During a lull, no thread joins a lock's queue, so
/// the queues drain. Without lulls, a lock with a queue would never be free, and `try-acquire`
/// would always fail.
const LULL_PERIOD: Nanos = 600_000_000;
const LULL: Nanos = 150_000_000;

/// How long a holder waits while its stalled predecessor acts, so that other threads can show any harm.
const SUCCESSOR_PAUSE: Nanos = 80_000_000;

/// Generates the lock rounds (acquire, hold, release) of all threads. After `window` nanoseconds,
/// threads only release their locks and start no new rounds, until the overtime begins.
pub(super) struct LockRounds {
    parameters: LockRoundParameters,
    window: Nanos,
    /// The planned length of the main phase, if it may be extended.
    overtime_after: Option<Nanos>,
    started_at: Option<Nanos>,
    workers: Vec<LockWorker>,
    /// The number of guarded writes so far. Their values are consecutive numbers.
    written: i64,
    last_lock_holds: u64,
    is_over: bool,
    /// When each of the idle locks is used next.
    idle_until: Vec<Nanos>,
    stalls: Vec<RecentStall>,
    orphans: OrphanedLocks,
}

/// A stall, which keeps its thread and its lock from stalling again for a while.
struct RecentStall {
    thread: usize,
    lock: Scalar,
    until: Nanos,
}

/// A shared handle to the lock rounds. The generator of the main phase and the generator of the
/// final releases both use it.
pub(super) struct SharedLockRounds(Arc<Mutex<LockRounds>>);

impl SharedLockRounds {
    pub(super) fn new(rounds: LockRounds) -> Self {
        Self(Arc::new(Mutex::new(rounds)))
    }

    fn lock_state(&self) -> MutexGuard<'_, LockRounds> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a generator that acquires each of the locks that are in use when it begins.
    pub(super) fn final_probes(&self) -> impl Generator + use<> {
        let shared = Self(Arc::clone(&self.0));
        LazyGenerator::new(move || {
            let rounds = &mut *shared.lock_state();
            rounds
                .orphans
                .replace_suspects(&mut rounds.parameters.locks);
            Box::new(LockProbes::new(&rounds.parameters, rounds.workers.len()))
        })
    }

    /// Returns a generator that releases the locks that were granted after the rounds ended.
    pub(super) fn final_releases(&self) -> LockReleases {
        LockReleases(Self(Arc::clone(&self.0)))
    }
}

impl Generator for SharedLockRounds {
    fn offer(&self, context: &GeneratorContext<'_>) -> Offer {
        self.lock_state().offer(context)
    }

    fn taken(&mut self, context: &GeneratorContext<'_>, proposal: &Proposal, route: &[u32]) {
        self.lock_state().taken(context, proposal, route);
    }

    fn completed(
        &mut self,
        context: &GeneratorContext<'_>,
        completion: &Completion<'_>,
        route: &[u32],
    ) {
        self.lock_state().completed(context, completion, route);
    }
}

/// Generates the releases of the locks that are still held when the main phase has ended; see
/// [`SharedLockRounds::final_releases`].
pub(super) struct LockReleases(SharedLockRounds);

impl Generator for LockReleases {
    fn offer(&self, context: &GeneratorContext<'_>) -> Offer {
        self.0.lock_state().is_over = true;
        self.0.offer(context)
    }

    fn taken(&mut self, context: &GeneratorContext<'_>, proposal: &Proposal, route: &[u32]) {
        self.0.taken(context, proposal, route);
    }

    fn completed(
        &mut self,
        context: &GeneratorContext<'_>,
        completion: &Completion<'_>,
        route: &[u32],
    ) {
        self.0.completed(context, completion, route);
    }
}

struct LockWorker {
    /// The source of the thread's random choices. It advances once per round.
    rng: TurnRng,
    plan: LockRoundPlan,
    stage: LockRoundStage,
    lock: Option<Scalar>,
    not_before: Nanos,
}

enum LockRoundStage {
    /// The thread is between rounds, or is waiting for the first operation of a round to complete.
    Outside,
    Queued {
        ticket: u64,
        attempts_left: u32,
    },
    Inside(HeldLock),
}

impl LockWorker {
    fn new(rng: TurnRng, parameters: &LockRoundParameters) -> Self {
        Self {
            rng,
            plan: LockRoundPlan::draw(parameters, &rng),
            stage: LockRoundStage::Outside,
            lock: None,
            not_before: 0,
        }
    }

    fn end_round(&mut self, parameters: &LockRoundParameters, next_start: Nanos) {
        self.rng.advance();
        *self = Self {
            not_before: next_start,
            ..Self::new(self.rng, parameters)
        };
    }
}

impl LockRounds {
    pub(super) fn new(
        seed: Seed,
        threads: usize,
        parameters: LockRoundParameters,
        window: Nanos,
    ) -> Self {
        let worker =
            |thread| LockWorker::new(TurnRng::new(seed.numbered(thread as u64)), &parameters);
        Self {
            workers: (0..threads).map(worker).collect(),
            idle_until: vec![0; parameters.idle_locks.len()],
            stalls: Vec::new(),
            orphans: OrphanedLocks::default(),
            parameters,
            window,
            overtime_after: None,
            started_at: None,
            written: 0,
            last_lock_holds: 0,
            is_over: false,
        }
    }

    pub(super) const fn with_overtime_after(mut self, time: Option<Nanos>) -> Self {
        self.overtime_after = time;
        self
    }

    fn overtime_start(&self) -> Option<Nanos> {
        (!self.is_over).then_some(self.started_at?.saturating_add(self.overtime_after?))
    }

    /// Whether the time for new rounds is over, so that threads only finish their current one.
    fn is_past_round_deadline(&self, now: Nanos) -> bool {
        if self.overtime_start().is_some_and(|start| now >= start) {
            return false;
        }
        let ends = |started_at: Nanos| started_at.saturating_add(self.window);
        self.is_over
            || self
                .started_at
                .is_some_and(|started_at| now >= ends(started_at))
    }

    /// When a worker's next operation is due; `None` if it has none.
    fn next_operation_time(&self, worker: &LockWorker, now: Nanos) -> Option<Nanos> {
        let closing = self.is_past_round_deadline(now);
        let due = match &worker.stage {
            // At the end of the main phase no new round starts, but rounds in progress finish.
            LockRoundStage::Outside if closing => self.overtime_start()?,
            LockRoundStage::Outside => {
                self.round_start_time(&worker.plan, worker.not_before.max(now))
            }
            LockRoundStage::Queued { .. } => now,
            LockRoundStage::Inside(hold) => hold.next_step_time(closing)?,
        };
        Some(due.max(worker.not_before).max(now))
    }

    /// Returns the earliest time, from `time` on, at which a round may start. A round that joins a
    /// queue waits while the queues are being drained. A `try-acquire` round may wait for an
    /// uncontended lock.
    fn round_start_time(&self, plan: &LockRoundPlan, time: Nanos) -> Nanos {
        if !self.parameters.queued {
            return time;
        }
        let elapsed = time.saturating_sub(self.started_at.unwrap_or(time)) % LULL_PERIOD;
        let lull = self.parameters.options.try_share > 0.0 && elapsed >= LULL_PERIOD - LULL;
        let waits = if plan.uses_try {
            plan.waits_for_free_lock
                && self
                    .parameters
                    .locks
                    .iter()
                    .all(|lock| self.count_contenders(lock) > 0)
        } else {
            lull
        };
        // If the round must wait, delay it until the next `LULL_PERIOD` begins. The scheduler
        // requests a new offer after every event, so the round may still start sooner.
        time + if waits { LULL_PERIOD - elapsed } else { 0 }
    }

    fn next_operation(&self, worker: &LockWorker, now: Nanos) -> Option<Operation> {
        let closing = self.is_past_round_deadline(now);
        match &worker.stage {
            LockRoundStage::Outside => self.first_operation_of_round(worker, now),
            LockRoundStage::Queued { ticket, .. } => Some(Operation::Acquire {
                lock: worker.lock.clone()?,
                ticket: Some(*ticket),
            }),
            LockRoundStage::Inside(hold) => {
                hold.next_operation(closing, Scalar::Int(self.written + 1))
            }
        }
    }

    fn first_operation_of_round(&self, worker: &LockWorker, now: Nanos) -> Option<Operation> {
        let plan = &worker.plan;
        let victim = plan.stranger;
        if let Some(victim) = victim.and_then(|pick| self.pick_other_threads_lock(pick, now)) {
            return Some(release_operation(victim.lock.clone(), victim.token));
        }
        let mut idle_locks = self.parameters.idle_locks.iter().zip(&self.idle_until);
        if let Some(((lock, _), _)) = idle_locks.find(|(_, until)| **until <= now) {
            let lock = lock.clone();
            return Some(if self.parameters.queued && !plan.uses_try {
                Operation::Request { lock }
            } else {
                Operation::TryAcquire { lock }
            });
        }
        // It takes a holder and two waiters to show the order of a queue.
        let max_threads = self
            .workers
            .len()
            .div_ceil(self.parameters.locks.len())
            .max(3);
        Some(if !self.parameters.queued {
            let lock = self.choose_lock(plan.lock, max_threads)?.clone();
            Operation::TryAcquire { lock }
        } else if plan.uses_try {
            // Pick an uncontended lock, or `try-acquire` would always fail.
            let lock = self.choose_lock(plan.lock, 1)?.clone();
            Operation::TryAcquire { lock }
        } else {
            let lock = self.choose_lock(plan.lock, max_threads)?.clone();
            Operation::Request { lock }
        })
    }

    /// Picks a lock that another thread holds under an unexpired lease, to test a release by a
    /// non-owner. The number `random` selects among those locks.
    fn pick_other_threads_lock(&self, random: u64, now: Nanos) -> Option<&HeldLock> {
        let holds = || {
            self.workers
                .iter()
                .filter_map(|worker| match &worker.stage {
                    LockRoundStage::Inside(hold) if hold.is_lease_valid(now) => {
                        let is_eligible = hold.token.is_some() || self.parameters.steals_tokenless;
                        is_eligible.then_some(hold)
                    }
                    _ => None,
                })
        };
        let i = random.checked_rem(holds().count() as u64)?;
        holds().nth(i as usize)
    }

    /// Records that a thread has acquired its lock.
    fn start_hold(&mut self, thread: usize, grant: ReceivedGrant, now: Nanos) {
        // Stalls leave a lock and half of the threads to the usual load, or else half of the time.
        let spare = (self.workers.len() / 2).min(self.parameters.locks.len() - 1);
        self.stalls.retain(|stall| stall.until > now);
        let Some(worker) = self.workers.get_mut(thread) else {
            return;
        };
        let Some(lock) = worker.lock.clone() else {
            return;
        };
        let is_last = self.parameters.locks.last() == Some(&lock);
        let options = &self.parameters.options;
        let mut long_locks = self.parameters.locks.iter().rev().take(options.long_locks);
        let length = if long_locks.any(|long| *long == lock) {
            HoldLength::SeveralLeases
        } else if is_last && is_evenly_sampled(self.last_lock_holds, options.long_share) {
            HoldLength::BeyondLease
        } else {
            HoldLength::Short
        };
        self.last_lock_holds += u64::from(is_last);
        let can_stall = self.stalls.len() < spare.max(1)
            && self.parameters.locks.contains(&lock)
            && self
                .stalls
                .iter()
                .all(|stall| stall.thread != thread && stall.lock != lock);
        worker.plan.stall = worker.plan.stall.filter(|_| can_stall);
        let hold = HeldLock::new(&worker.plan, &self.parameters, lock, grant, now, length);
        if let Some(end) = worker.plan.stall.and(hold.planned_end()) {
            let until = end + (end - now) / if spare == 0 { 1 } else { 4 };
            self.stalls.push(RecentStall {
                thread,
                lock: hold.lock.clone(),
                until,
            });
        }
        if hold.is_finished() {
            worker.end_round(&self.parameters, now)
        } else {
            worker.stage = LockRoundStage::Inside(hold)
        }
    }

    /// Records that `lock` was granted, which shows that no library renews an abandoned grant of it.
    fn cancel_late_releases(&mut self, lock: Option<&Scalar>, context: &GeneratorContext<'_>) {
        for (worker, thread) in self.workers.iter_mut().zip(context.range.start..) {
            // The round of a busy thread ends when its operation completes.
            if let LockRoundStage::Inside(hold) = &mut worker.stage
                && Some(&hold.lock) == lock
                && hold.cancel_late_release()
                && hold.is_finished()
                && context.threads.is_free(thread)
            {
                worker.end_round(&self.parameters, context.time);
            }
        }
    }

    /// Wakes the stalled earlier holders of the lock that `thread` holds, once it has shown its token to
    /// the resource, or else has got the lock.
    fn wake_predecessors(&mut self, thread: usize, kind: OperationKind, now: Nanos) {
        let Some(LockRoundStage::Inside(successor)) = self.workers.get(thread).map(|it| &it.stage)
        else {
            return;
        };
        let writes = successor.token.is_some() && self.parameters.options.guarded_writes > 0;
        if (writes && kind != OperationKind::GuardedWrite) || !successor.is_lease_valid(now) {
            return;
        }
        let lock = successor.lock.clone();
        for stall in self
            .stalls
            .iter()
            .filter(|stall| stall.lock == lock && stall.thread != thread)
        {
            if let LockRoundStage::Inside(hold) = &mut self.workers[stall.thread].stage
                && hold.meet_successor(now)
            {
                self.workers[thread].not_before = now + SUCCESSOR_PAUSE;
            }
        }
    }

    fn learn_from(&mut self, call: &Completion<'_>, now: Nanos) {
        self.parameters.latency.record_completion(call, now);
        if self.parameters.replaces_orphans {
            let holds = |it: &LockWorker| matches!(&it.stage, LockRoundStage::Inside(hold) if Some(&hold.lock) == call.operation.key());
            let is_held = self.workers.iter().any(holds);
            self.orphans
                .observe(call, (is_held, now), &mut self.parameters.locks);
        }
    }

    fn count_contenders(&self, lock: &Scalar) -> usize {
        let workers = self.workers.iter();
        workers.filter(|w| w.lock.as_ref() == Some(lock)).count()
    }

    /// Returns the lock at index `preferred`, or the next lock for which fewer than `max_threads`
    /// threads compete. Without this limit, all threads would end up waiting for the lock that is
    /// held longest.
    fn choose_lock(&self, preferred: usize, max_threads: usize) -> Option<&Scalar> {
        let locks = &self.parameters.locks;
        let (before, after) = locks.split_at(preferred.min(locks.len()));
        let mut in_order = after.iter().chain(before);
        in_order
            .find(|lock| self.count_contenders(lock) < max_threads)
            .or(locks.get(preferred))
    }
}

/// Whether `n` belongs to an evenly spaced sample that contains this `fraction` of all integers.
/// With a fraction of 0.25, for example, this is true for every fourth `n`.
fn is_evenly_sampled(n: u64, fraction: f64) -> bool {
    // `before(n)` is the number of sampled integers below `n`. So `n` itself is sampled if
    // `before(n + 1)` is larger.
    let before = |n: u64| (n as f64 * fraction + 0.5).floor();
    before(n + 1) > before(n)
}

impl Generator for LockRounds {
    fn offer(&self, context: &GeneratorContext<'_>) -> Offer {
        let mut soonest: Option<(Nanos, usize, &LockWorker)> = None;
        for thread in context.free() {
            let worker = self.workers.get(thread - context.range.start);
            if let Some((due, worker)) =
                worker.and_then(|w| Some((self.next_operation_time(w, context.time)?, w)))
                && soonest.is_none_or(|(best, ..)| due < best)
            {
                soonest = Some((due, thread, worker));
            }
        }
        let proposal = soonest.and_then(|(due, thread, worker)| {
            Some(Proposal::new(
                thread,
                due,
                self.next_operation(worker, context.time)?,
            ))
        });
        match proposal {
            Some(proposal) => Offer::Invoke(proposal),
            None if context.all_free() => Offer::Exhausted,
            None => Offer::Pending,
        }
    }

    fn taken(&mut self, context: &GeneratorContext<'_>, proposal: &Proposal, _: &[u32]) {
        self.started_at.get_or_insert(context.time);
        self.parameters
            .latency
            .record_invocation(proposal.thread, context.time);
        let Some(worker) = self.workers.get_mut(proposal.thread - context.range.start) else {
            return;
        };
        if let Operation::GuardedWrite { .. } = proposal.operation {
            self.written += 1;
        }
        match (&mut worker.stage, &proposal.operation) {
            (LockRoundStage::Inside(hold), operation) => hold.record_invocation(operation),
            (
                LockRoundStage::Outside,
                Operation::Request { lock } | Operation::TryAcquire { lock },
            ) => {
                worker.lock = Some(lock.clone());
                let mut idle_locks = self.parameters.idle_locks.iter().zip(&mut self.idle_until);
                if let Some(((_, idle), until)) = idle_locks.find(|((name, _), _)| name == lock) {
                    *until = context.time.saturating_add(*idle);
                }
            }
            _ => {}
        }
    }

    fn completed(
        &mut self,
        context: &GeneratorContext<'_>,
        completion: &Completion<'_>,
        _: &[u32],
    ) {
        self.learn_from(completion, context.time);
        let thread = completion.thread - context.range.start;
        let Some(worker) = self.workers.get_mut(thread) else {
            return;
        };
        match (&mut worker.stage, completion.outcome) {
            // After an indeterminate outcome, the thread continues as a new process. That process
            // holds no lock, so the round ends.
            (_, Outcome::Info(_)) => worker.end_round(&self.parameters, context.time),
            (LockRoundStage::Inside(hold), outcome) => {
                hold.record_completion(completion.operation, outcome, context.time);
                if hold.is_finished() {
                    let rest = worker.plan.rest_nanos(&self.parameters);
                    worker.end_round(&self.parameters, context.time.saturating_add(rest));
                }
            }
            (LockRoundStage::Outside, Outcome::Ok(Answer::Ticket(ticket))) => {
                worker.stage = LockRoundStage::Queued {
                    ticket: *ticket,
                    attempts_left: ACQUIRES_MAX,
                };
            }
            // The thread released another thread's lock.
            (_, Outcome::Ok(_)) if completion.operation.kind() == OperationKind::Release => {
                worker.end_round(&self.parameters, context.time);
            }
            (_, Outcome::Ok(answer)) => {
                self.cancel_late_releases(completion.operation.key(), context);
                self.start_hold(thread, ReceivedGrant::from_answer(answer), context.time)
            }
            // The `acquire` did not reach the lock manager. Retry it, because the thread's unused
            // ticket would otherwise block the queue.
            (LockRoundStage::Queued { attempts_left, .. }, Outcome::Fail(reason))
                if *attempts_left > 1 && !is_rejected_by_manager(reason) =>
            {
                *attempts_left -= 1;
                worker.not_before = context.time + FAILURE_PAUSE;
            }
            (_, Outcome::Fail(_)) => {
                worker.end_round(&self.parameters, context.time + FAILURE_PAUSE)
            }
        }
        if let Outcome::Ok(_) = completion.outcome {
            self.wake_predecessors(thread, completion.operation.kind(), context.time);
        }
    }
}
