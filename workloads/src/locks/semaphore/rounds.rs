//! Generates the load on one semaphore. In each *round*, a thread acquires permits, holds them for
//! a while, and releases them.

use rand::RngExt;
use tribunal_results::{Answer, Nanos, Operation, Outcome, Scalar};

use super::Options;
use super::leftovers::{LeftoverPermits, is_not_held};
use crate::generator::{Completion, Generator, GeneratorContext, Offer, Proposal, Seed, TurnRng};
use crate::locks::stall::draw_stall_leases;

/// How long a thread pauses after a failed operation, so that its retries do not use up the rate
/// limit that all threads share.
const FAILURE_PAUSE: Nanos = 20_000_000;

/// The maximum number of attempts to release permits, if the requests fail without reaching the
/// semaphore.
const RELEASES_MAX: u32 = 4;

/// Generates the rounds (acquire, hold, release) of all threads on one semaphore. This generator is
/// never exhausted, so the caller must limit it.
pub(super) struct SemaphoreRounds {
    key: Scalar,
    options: Options,
    leftovers: LeftoverPermits,
    workers: Vec<SemaphoreWorker>,
}

struct SemaphoreWorker {
    /// The source of the thread's random choices. It advances once per round.
    rng: TurnRng,
    plan: SemaphoreRoundPlan,
    hold: Option<HeldPermits>,
    not_before: Nanos,
}

/// The random choices for one round of acquiring, holding and releasing permits. They are made
/// before the round begins.
struct SemaphoreRoundPlan {
    permits: u32,
    /// If set, the thread tries to release another thread's permits instead of acquiring any. This
    /// random number selects the other thread.
    stranger: Option<u64>,
    split: bool,
    abandon: bool,
    length: Nanos,
    /// How long the holder stalls, in leases.
    stall: Option<f64>,
}

struct HeldPermits {
    token: Option<u64>,
    permits: u32,
    releases_left: u32,
}

impl SemaphoreRoundPlan {
    fn draw(options: &Options, turn_rng: &TurnRng) -> Self {
        let mut rng = turn_rng.draws();
        let mut happens = |share: f64| rng.random::<f64>() < share;
        let stranger = happens(options.stranger_share.unwrap_or_default());
        let split = happens(options.split_share);
        let abandon = happens(options.abandon_share.unwrap_or_default());
        let length = options.hold.at(rng.random()).as_nanos();
        Self {
            permits: rng.random_range(1..=options.permits_at_once),
            stranger: stranger.then_some(rng.random()),
            split,
            abandon,
            length: Nanos::try_from(length).unwrap_or(Nanos::MAX),
            stall: rng
                .random_bool(options.stall_share)
                .then(|| draw_stall_leases(&mut rng)),
        }
    }
}

impl SemaphoreWorker {
    fn new(rng: TurnRng, options: &Options, not_before: Nanos) -> Self {
        Self {
            plan: SemaphoreRoundPlan::draw(options, &rng),
            rng,
            hold: None,
            not_before,
        }
    }

    fn end_round(&mut self, options: &Options, next_start: Nanos) {
        self.rng.advance();
        *self = Self::new(self.rng, options, next_start);
    }

    fn record_failed_release(&mut self, options: &Options, refused: bool, now: Nanos) {
        match &mut self.hold {
            Some(hold) if !refused && hold.releases_left > 1 => {
                hold.releases_left -= 1;
                self.not_before = now + FAILURE_PAUSE;
            }
            _ => self.end_round(options, now + FAILURE_PAUSE),
        }
    }

    fn record_release(&mut self, options: &Options, permits: u32, now: Nanos) {
        match &mut self.hold {
            // A partial release: keep the remaining permits for half the hold time.
            Some(hold) if hold.permits > permits => {
                hold.permits -= permits;
                self.not_before = now + self.plan.length / 2;
            }
            _ => self.end_round(options, now),
        }
    }
}

impl SemaphoreRounds {
    pub(super) fn new(
        seed: Seed,
        threads: usize,
        key: Scalar,
        options: Options,
        leftovers: LeftoverPermits,
    ) -> Self {
        let worker =
            |thread| SemaphoreWorker::new(TurnRng::new(seed.numbered(thread as u64)), &options, 0);
        Self {
            workers: (0..threads).map(worker).collect(),
            key,
            options,
            leftovers,
        }
    }

    fn next_operation(&self, worker: &SemaphoreWorker) -> Operation {
        let (key, plan) = (self.key.clone(), &worker.plan);
        match (
            &worker.hold,
            plan.stranger.and_then(|n| self.pick_others_permits(n)),
        ) {
            (Some(hold), _) => Operation::ReleasePermits {
                key,
                permits: if plan.split { 1 } else { hold.permits },
                token: hold.token,
            },
            (None, Some(victim)) => Operation::ReleasePermits {
                key,
                permits: 1,
                token: victim.token,
            },
            (None, None) => Operation::AcquirePermits {
                key,
                permits: plan.permits,
            },
        }
    }

    /// Picks permits that another thread holds, to test a release by a non-owner. The number
    /// `random` selects the other thread.
    fn pick_others_permits(&self, random: u64) -> Option<&HeldPermits> {
        let holds = || {
            self.workers
                .iter()
                .filter_map(|worker| worker.hold.as_ref())
        };
        let at = random.checked_rem(holds().count() as u64)?;
        holds().nth(usize::try_from(at).ok()?)
    }
}

impl Generator for SemaphoreRounds {
    fn offer(&self, context: &GeneratorContext<'_>) -> Offer {
        let workers = context.free().filter_map(|thread| {
            let worker = self.workers.get(thread - context.range.start)?;
            Some((worker.not_before.max(context.time), thread, worker))
        });
        // Choose the thread whose operation is due first. On a tie, keep the earlier candidate,
        // which is the least recently used thread.
        match workers.reduce(|best, next| if next.0 < best.0 { next } else { best }) {
            Some((at, thread, worker)) => {
                Offer::Invoke(Proposal::new(thread, at, self.next_operation(worker)))
            }
            None => Offer::Pending,
        }
    }

    fn taken(&mut self, context: &GeneratorContext<'_>, proposal: &Proposal, _: &[u32]) {
        self.options
            .latency
            .record_invocation(proposal.thread, context.time);
    }

    fn completed(
        &mut self,
        context: &GeneratorContext<'_>,
        completion: &Completion<'_>,
        _: &[u32],
    ) {
        self.options
            .latency
            .record_completion(completion, context.time);
        let (now, options) = (context.time, &self.options);
        let Some(worker) = self
            .workers
            .get_mut(completion.thread - context.range.start)
        else {
            return;
        };
        match (completion.operation, completion.outcome) {
            // After an indeterminate outcome, the thread continues as a new process. That process
            // holds no permits, so the round ends.
            (_, Outcome::Info(_)) => worker.end_round(options, now),
            (Operation::AcquirePermits { .. }, Outcome::Ok(Answer::Grant(grant)))
                if worker.plan.abandon && grant.lease_ms <= options.abandoned_lease_max =>
            {
                self.leftovers
                    .abandon(completion.process, &self.key, grant.fencing());
                worker.end_round(options, now);
            }
            (Operation::AcquirePermits { permits, .. }, Outcome::Ok(answer)) => {
                worker.hold = Some(HeldPermits {
                    token: match answer {
                        Answer::Grant(grant) => grant.fencing(),
                        _ => None,
                    },
                    permits: *permits,
                    releases_left: RELEASES_MAX,
                });
                // Only one thread stalls, so that the others can take over its permits.
                let can_stall = completion.thread == context.range.start;
                let length = match (answer, worker.plan.stall) {
                    (Answer::Grant(grant), Some(leases))
                        if can_stall && grant.lease_ms <= options.stalled_lease_max =>
                    {
                        (grant.lease_ms as f64 * 1e6 * leases) as Nanos
                    }
                    (Answer::Grant(grant), _) => {
                        let half_lease = grant.lease_ms.saturating_mul(500_000);
                        worker
                            .plan
                            .length
                            .max(options.latency.hold_min().min(half_lease))
                    }
                    _ => worker.plan.length.max(options.latency.hold_min()),
                };
                worker.not_before = now.saturating_add(length);
            }
            (Operation::ReleasePermits { permits, .. }, Outcome::Ok(_)) => {
                worker.record_release(options, *permits, now);
            }
            (Operation::ReleasePermits { .. }, Outcome::Fail(reason)) => {
                worker.record_failed_release(options, is_not_held(reason), now);
            }
            _ => worker.end_round(options, now + FAILURE_PAUSE),
        }
    }
}
