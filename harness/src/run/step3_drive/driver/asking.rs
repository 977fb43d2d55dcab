//! Draws the kinds of operations that an obligation lacks from the workload, out of turn.
//!
//! Only the generator knows unused values and valid arguments. So the driver takes its offers, and reports
//! them as not sent, until one is of a missing kind. The generator's time advances as if they had been
//! invoked, so that the rate of real calls stays the same.

use tribunal_checkers::run::obligations::MissingKinds;
use tribunal_results::Nanos;
use tribunal_workloads::generator::{Completion, Generator, Offer, Proposal, skipped_outcome};

use super::ClientDriver;

/// The most offers that one attempt skips, and the least time between the starts of two attempts.
const SKIPS_MAX: u32 = 128;
pub(super) const ATTEMPT_INTERVAL: Nanos = 50_000_000;

#[derive(Debug, Default)]
pub(super) struct Asking {
    /// How far the generator's time is ahead of the run's.
    pub(super) lead: Nanos,
    next_attempt: Nanos,
    skips_left: u32,
    /// The thread that got the first update of this attempt. That one is sent and awaited, because the
    /// missing kind may need its result, as a compare-and-set does.
    updater: Option<usize>,
}

impl ClientDriver {
    /// The workload's next operation, on the run's clock.
    pub(super) fn request_offer(&self, generator: &dyn Generator, now: Nanos) -> Offer {
        let steering = self.load_steering();
        if steering.is_some_and(|steering| steering.prober().pauses_load(now)) {
            return Offer::Pending;
        }
        match generator.offer(&self.generator_context(now)) {
            Offer::Invoke(proposal)
                if steering.is_some_and(|steering| steering.delays(&proposal.operation, now)) =>
            {
                Offer::Pending
            }
            Offer::Invoke(proposal) => Offer::Invoke(Proposal {
                at: proposal.at.saturating_sub(self.asking.lead),
                ..proposal
            }),
            offer => offer,
        }
    }

    /// An operation to invoke at once, for the sake of a missing kind.
    pub(super) fn ask(&mut self, generator: &mut dyn Generator, now: Nanos) -> Option<Proposal> {
        let is_updating = self
            .asking
            .updater
            .is_some_and(|it| !self.threads.is_free(it));
        let is_due = match self.asking.skips_left {
            0 => now >= self.asking.next_attempt,
            _ => !is_updating,
        };
        let steering = self.load_steering().filter(|_| is_due)?;
        let (missing, can_skip) = (steering.prober().find_missing_kinds(now), steering.can_skip);
        if missing.is_empty() {
            self.asking.skips_left = 0;
            return None;
        }
        if self.asking.skips_left == 0 {
            self.asking = Asking {
                lead: self.asking.lead,
                next_attempt: now + ATTEMPT_INTERVAL,
                skips_left: SKIPS_MAX,
                updater: None,
            };
        }
        while let (1.., Offer::Invoke(proposal)) =
            (self.asking.skips_left, self.request_offer(generator, now))
        {
            let is_missing = missing.contains(&proposal.operation);
            if !(can_skip && MissingKinds::can_skip(&proposal.operation)) {
                break;
            }
            self.asking.lead = self
                .asking
                .lead
                .saturating_add(proposal.at.saturating_sub(now));
            if is_missing {
                self.asking.skips_left = 0;
                return Some(proposal);
            }
            if self.asking.updater.is_none() && !proposal.operation.is_read_only() {
                self.asking.updater = Some(proposal.thread);
                return Some(proposal);
            }
            self.skip(&proposal, generator, now);
            self.asking.skips_left -= 1;
        }
        self.asking.skips_left = 0;
        None
    }

    pub(super) fn skip(&mut self, proposal: &Proposal, generator: &mut dyn Generator, now: Nanos) {
        let thread = proposal.thread;
        generator.taken(&self.generator_context(now), proposal, &proposal.route);
        // The next offer goes to another thread, and so possibly to another node.
        self.threads.take(thread);
        self.threads.give_back(thread, false);
        let completion = Completion {
            thread,
            process: self.threads.process(thread),
            operation: &proposal.operation,
            outcome: &skipped_outcome(),
        };
        generator.completed(&self.generator_context(now), &completion, &proposal.route);
    }
}
