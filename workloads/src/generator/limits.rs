//! Generators that limit another generator's number of operations, duration or rate.

use std::cell::OnceCell;

use rand::RngExt;
use tribunal_results::{Nanos, Outcome};

use super::{Completion, Generator, GeneratorContext, Offer, Proposal, Seed, TurnRng};

/// Limits the number of the child's operations.
pub struct Limit<G> {
    remaining: u64,
    child: G,
}

impl<G: Generator> Limit<G> {
    /// Allows at most `operations` operations.
    pub const fn new(operations: u64, child: G) -> Self {
        Self {
            remaining: operations,
            child,
        }
    }
}

impl<G: Generator> Generator for Limit<G> {
    fn offer(&self, context: &GeneratorContext<'_>) -> Offer {
        match self.remaining {
            0 => Offer::Exhausted,
            _ => self.child.offer(context),
        }
    }

    fn taken(&mut self, context: &GeneratorContext<'_>, proposal: &Proposal, route: &[u32]) {
        self.remaining = self.remaining.saturating_sub(1);
        self.child.taken(context, proposal, route);
    }

    fn completed(
        &mut self,
        context: &GeneratorContext<'_>,
        completion: &Completion<'_>,
        route: &[u32],
    ) {
        self.child.completed(context, completion, route);
    }
}

/// Stops the child's *invocations* at a deadline. Operations in progress continue.
pub struct TimeLimit<G> {
    window: Nanos,
    /// The deadline, which is set when the first operation is invoked.
    end: Option<Nanos>,
    child: G,
}

impl<G: Generator> TimeLimit<G> {
    /// Allows invocations for `window` nanoseconds, counted from the first invocation.
    pub const fn new(window: Nanos, child: G) -> Self {
        Self {
            window,
            end: None,
            child,
        }
    }
}

impl<G: Generator> Generator for TimeLimit<G> {
    fn offer(&self, context: &GeneratorContext<'_>) -> Offer {
        let Some(end) = self.end else {
            return self.child.offer(context);
        };
        if context.time >= end {
            return Offer::Exhausted;
        }
        match self.child.offer(context) {
            // The proposal is past the deadline, but the generator is exhausted only once no
            // operation is in progress. A completion may still cause the child to propose an
            // earlier time.
            Offer::Invoke(proposal) if proposal.at >= end => {
                if context.all_free() {
                    Offer::Exhausted
                } else {
                    Offer::Pending
                }
            }
            other => other,
        }
    }

    fn taken(&mut self, context: &GeneratorContext<'_>, proposal: &Proposal, route: &[u32]) {
        self.end
            .get_or_insert(context.time.saturating_add(self.window));
        self.child.taken(context, proposal, route);
    }

    fn completed(
        &mut self,
        context: &GeneratorContext<'_>,
        completion: &Completion<'_>,
        route: &[u32],
    ) {
        self.child.completed(context, completion, route);
    }
}

/// The maximum number of operations that may be invoked in a burst, when the scheduler has fallen
/// behind the rate.
const BURST_MAX: f64 = 16.0;

/// Limits the total rate of the child's operations, regardless of the number of threads.
///
/// Operations arrive as a Poisson process, with exponentially distributed gaps. Each gap is
/// measured from the time at which the previous operation was *scheduled*, not invoked. So after a
/// delay, the generator catches up with a burst of limited size.
pub struct Stagger<G> {
    child: G,
    gap_mean: f64,
    exponential: bool,
    /// The scheduled time of the next operation; `None` before the first.
    next: Option<Nanos>,
    rng: TurnRng,
}

impl<G: Generator> Stagger<G> {
    /// Allows `rate` operations per second on average. A rate that is not positive means no limit.
    pub fn new(seed: Seed, rate: f64, child: G) -> Self {
        let gap_mean = if rate > 0.0 && rate.is_finite() {
            1e9 / rate
        } else {
            0.0
        };
        Self {
            child,
            gap_mean,
            exponential: true,
            next: None,
            rng: TurnRng::new(seed),
        }
    }

    /// Allows one operation every `gap` nanoseconds, without randomness.
    pub const fn every(gap: Nanos, child: G) -> Self {
        Self {
            child,
            gap_mean: gap as f64,
            exponential: false,
            next: None,
            rng: TurnRng::new(Seed::new(0)),
        }
    }

    /// Samples the time until the next operation, in nanoseconds, from an exponential distribution.
    fn sample_gap_nanos(&self) -> f64 {
        if !self.exponential {
            return self.gap_mean;
        }
        let share: f64 = self.rng.draws().random();
        -(1.0 - share).ln() * self.gap_mean
    }
}

impl<G: Generator> Generator for Stagger<G> {
    fn offer(&self, context: &GeneratorContext<'_>) -> Offer {
        self.child
            .offer(context)
            .delayed_until(self.next.unwrap_or(0))
    }

    fn taken(&mut self, context: &GeneratorContext<'_>, proposal: &Proposal, route: &[u32]) {
        // Limit the backlog to `BURST_MAX` operations. Otherwise a long stall would be followed by
        // a flood of operations.
        let earliest = context
            .time
            .saturating_sub((BURST_MAX * self.gap_mean) as Nanos);
        let scheduled = self.next.unwrap_or(context.time).max(earliest);
        self.next = Some(scheduled + self.sample_gap_nanos() as Nanos);
        self.rng.advance();
        self.child.taken(context, proposal, route);
    }

    fn completed(
        &mut self,
        context: &GeneratorContext<'_>,
        completion: &Completion<'_>,
        route: &[u32],
    ) {
        self.child.completed(context, completion, route);
    }
}

/// Starts the child generator only after a delay, so that the system has time to settle. The delay
/// is measured from the first call of `offer`.
pub struct StartDelay<G> {
    pause: Nanos,
    /// The time at which the delay ends. It is set by the first call of `offer`.
    starts_at: OnceCell<Nanos>,
    child: G,
}

impl<G: Generator> StartDelay<G> {
    /// Starts the child after `pause` nanoseconds.
    pub const fn new(pause: Nanos, child: G) -> Self {
        Self {
            pause,
            starts_at: OnceCell::new(),
            child,
        }
    }
}

impl<G: Generator> Generator for StartDelay<G> {
    fn offer(&self, context: &GeneratorContext<'_>) -> Offer {
        // The delay starts at the first call of `offer`. That method takes `&self`, so the start
        // time is stored in a cell.
        let starts_at = *self
            .starts_at
            .get_or_init(|| context.time.saturating_add(self.pause));
        self.child.offer(context).delayed_until(starts_at)
    }

    fn taken(&mut self, context: &GeneratorContext<'_>, proposal: &Proposal, route: &[u32]) {
        self.child.taken(context, proposal, route);
    }

    fn completed(
        &mut self,
        context: &GeneratorContext<'_>,
        completion: &Completion<'_>,
        route: &[u32],
    ) {
        self.child.completed(context, completion, route);
    }
}

/// Repeats the child's operations until one succeeds or the attempts are used up.
pub struct UntilOk<G> {
    child: G,
    attempts_left: u64,
    pause: Nanos,
    not_before: Nanos,
}

impl<G: Generator> UntilOk<G> {
    /// Allows at most `attempts` attempts, with `pause` nanoseconds after each failure.
    pub const fn new(attempts: u64, pause: Nanos, child: G) -> Self {
        Self {
            child,
            attempts_left: attempts,
            pause,
            not_before: 0,
        }
    }
}

impl<G: Generator> Generator for UntilOk<G> {
    fn offer(&self, context: &GeneratorContext<'_>) -> Offer {
        if self.attempts_left == 0 {
            return Offer::Exhausted;
        }
        self.child.offer(context).delayed_until(self.not_before)
    }

    fn taken(&mut self, context: &GeneratorContext<'_>, proposal: &Proposal, route: &[u32]) {
        self.attempts_left = self.attempts_left.saturating_sub(1);
        self.child.taken(context, proposal, route);
    }

    fn completed(
        &mut self,
        context: &GeneratorContext<'_>,
        completion: &Completion<'_>,
        route: &[u32],
    ) {
        match completion.outcome {
            Outcome::Ok(_) => self.attempts_left = 0,
            _ => self.not_before = context.time + self.pause,
        }
        self.child.completed(context, completion, route);
    }
}

/// Creates its child generator only on the first call of `offer`. Use it if the child's operations
/// depend on the results of earlier operations.
pub struct LazyGenerator<F> {
    make: F,
    child: OnceCell<Box<dyn Generator>>,
}

impl<F: Fn() -> Box<dyn Generator> + Send> LazyGenerator<F> {
    /// Creates a generator that calls `make` once, on its first offer.
    pub const fn new(make: F) -> Self {
        Self {
            make,
            child: OnceCell::new(),
        }
    }
}

impl<F: Fn() -> Box<dyn Generator> + Send> Generator for LazyGenerator<F> {
    fn offer(&self, context: &GeneratorContext<'_>) -> Offer {
        self.child.get_or_init(&self.make).offer(context)
    }

    fn taken(&mut self, context: &GeneratorContext<'_>, proposal: &Proposal, route: &[u32]) {
        if let Some(child) = self.child.get_mut() {
            child.taken(context, proposal, route);
        }
    }

    fn completed(
        &mut self,
        context: &GeneratorContext<'_>,
        completion: &Completion<'_>,
        route: &[u32],
    ) {
        if let Some(child) = self.child.get_mut() {
            child.completed(context, completion, route);
        }
    }
}
