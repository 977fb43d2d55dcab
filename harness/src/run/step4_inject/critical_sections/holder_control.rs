//! Freezes, kills or cuts off the adapter of a client that is paused inside its critical section.
//!
//! [`StruckHolder`] decides when. This module has the timers.

use std::sync::Arc;
use std::time::Duration;

use tribunal_nemesis::context::{Clients as _, HolderAction, HolderControl};
use tribunal_nemesis::fabric::Fabric;
use tribunal_nemesis::{FaultContext, Pending};
use tribunal_results::history::holds::{HeldUntil, HolderStrike, stalled_time};
use tribunal_results::history::times::REACTION_MAX;
use tribunal_results::history::usage::CallUsage;
use tribunal_results::{EventBody, HistoryEvent, Operation};
use tribunal_targets::target::AdapterState;

use super::strikes::{StrikePhase, StrikeTerms, StruckHolder};
use super::{CriticalSections, TAKEOVER_WAIT_MAX};
use crate::cluster::Impairment;
use crate::program::lock;
use crate::run::recorder::HistoryObserver;
use crate::run::recorder::stalls::time_left;

#[derive(Debug)]
pub(super) struct ActiveStrike {
    pub(super) token: u64,
    pub(super) holder: StruckHolder,
    impairment: Option<Impairment>,
}

impl ActiveStrike {
    pub(super) const fn new(token: u64, holder: StruckHolder, impairment: Impairment) -> Self {
        Self {
            token,
            holder,
            impairment: Some(impairment),
        }
    }

    /// Undoes the fault, and ends its waits.
    pub(super) fn cancel(&mut self) {
        self.holder.end_phase(StrikePhase::Resuming);
        self.impairment = None;
    }
}

impl CriticalSections {
    /// The operation that asks a paused client whether it still has its lock, if one is due.
    pub(in crate::run) fn take_question(&self, process: u64) -> Option<Operation> {
        let (now, state) = (self.clock.now(), &mut *lock(&self.state));
        let strike = state.strike.as_mut()?;
        let victim = state.paused.iter().find(|it| it.token == strike.token)?;
        let is_due = strike.holder.take_question(process, now);
        victim.renewal.as_ref().filter(|_| is_due).cloned()
    }

    /// Called when a worker has passed a call to its client.
    pub(in crate::run) fn sent(&self, process: u64) {
        if let Some(strike) = &mut lock(&self.state).strike {
            strike.holder.sent(process);
            self.notify_change();
        }
    }

    fn with_strike<T>(&self, token: u64, action: impl FnOnce(&mut ActiveStrike) -> T) -> Option<T> {
        let strike = &mut lock(&self.state).strike;
        strike.as_mut().filter(|it| it.token == token).map(action)
    }

    /// If the strike is in this phase, waits until an event or the time limit ends it.
    async fn finish_phase(&self, token: u64, phase: StrikePhase) {
        let limit =
            || self.with_strike(token, |it| it.holder.time_limit(phase, self.clock.now()))?;
        let (start, Some(time)) = (self.clock.now(), limit()) else {
            return;
        };
        let remaining = || {
            let now = self.clock.now();
            let stalled =
                self.with_strike(token, |it| stalled_time(&it.holder.stalls, start, now))?;
            limit()
                .and(Some(time_left(time, now - start, stalled)))
                .filter(|it| !it.is_zero())
        };
        while let Some(time) = remaining() {
            self.wait_until(time, || limit().is_none()).await;
        }
        self.with_strike(token, |it| it.holder.end_phase(phase));
    }

    /// Ends the holder's pause. Returns whether the driver has held back a call, which it now sends.
    fn resume_holder(&self, token: u64) -> bool {
        let mut state = lock(&self.state);
        // The call of a client that has ended, and so is no longer inside, was dropped.
        let has_call = state.paused.iter().any(|it| {
            let is_inside = state.inside.values().any(|holder| *holder == it.inside);
            it.token == token && it.blocked.is_some() && is_inside
        });
        state.end_pauses(self.clock.now(), |owner| owner == token);
        self.notify_change();
        has_call
    }

    /// How long the lock of a struck holder may stay taken. Fails if it need not be freed.
    pub(super) fn find_patience(
        &self,
        action: HolderAction,
        lease: Option<Duration>,
        recovery: Duration,
    ) -> Result<Duration, &'static str> {
        match (self.clients.held_until, lease) {
            (HeldUntil::Session, _) => Ok(recovery),
            _ if action == HolderAction::Partition => {
                Err("it needs `held_until: session` in the workload")
            }
            (_, Some(lease)) if lease <= REACTION_MAX => Ok(2 * (lease + TAKEOVER_WAIT_MAX)),
            (_, Some(_)) => Err("the lease is too long to wait for"),
            (_, None) => Err(
                "the lock has no lease; if it ends with a session, give the workload `held_until: session`",
            ),
        }
    }

    pub(super) fn impair(
        &self,
        action: HolderAction,
        process: u64,
        fabric: &Arc<Fabric>,
    ) -> Result<Impairment, &'static str> {
        let Some(AdapterState::Running(pid)) = self.clients.state(process) else {
            return Err("the client is not an adapter");
        };
        let (impairment, clients) = (
            self.adapters.impair(action, pid, fabric),
            Arc::clone(&self.clients),
        );
        match action {
            HolderAction::Pause => {}
            HolderAction::Kill => clients.set_state(process, Some(AdapterState::Killed)),
            HolderAction::Partition => clients.set_state(process, Some(AdapterState::CutOff)),
        }
        clients.set_has_victim(true);
        Ok(Impairment::undone_by(move || {
            drop(impairment);
            clients.set_has_victim(false);
            if action == HolderAction::Partition {
                clients.set_state(process, None);
            }
        }))
    }
}

impl HistoryObserver for CriticalSections {
    fn observe(&self, event: &HistoryEvent, _: CallUsage) {
        if let EventBody::Machine(stall) = &event.body
            && let Some(strike) = &mut lock(&self.state).strike
        {
            strike.holder.stalls.push((event.time, stall.clone()));
        }
    }
}

impl HolderControl for CriticalSections {
    fn strike(
        &self,
        token: u64,
        action: HolderAction,
        overlap_max: Option<Duration>,
        context: &FaultContext,
    ) -> Result<HolderStrike, String> {
        let (state, at) = (&mut *lock(&self.state), self.clock.now());
        if state.strike.is_some() {
            return Err("another holder is being struck".into());
        }
        let victim = state.paused.iter().find(|it| it.token == token);
        let victim = victim.ok_or("the workload has ended")?;
        if victim.renewal.is_none() {
            return Err("it does not support semaphores".into());
        }
        let record = HolderStrike {
            is_asked: self.can_renew && action == HolderAction::Partition,
            process: victim.inside.process,
            lock: victim.inside.lock.clone(),
            at,
            ..HolderStrike::default()
        };
        let terms = StrikeTerms {
            action,
            patience: self.find_patience(action, victim.lease, context.recovery)?,
            overlap_max,
        };
        let impairment = self.impair(action, record.process, &context.fabric)?;
        state.strike = Some(ActiveStrike::new(
            token,
            StruckHolder::new(terms, record.clone()),
            impairment,
        ));
        if action == HolderAction::Kill {
            // Its thread goes on as a new client.
            state.end_pauses(at, |owner| owner == token);
            self.notify_change();
        } else {
            state.begin_takeover(token);
        }
        Ok(record)
    }

    fn strike_waiter<'a>(
        &'a self,
        token: u64,
        action: HolderAction,
        context: &'a FaultContext,
    ) -> Pending<'a, Result<HolderStrike, String>> {
        Box::pin(self.find_and_strike_waiter(token, action, context))
    }

    fn wait_for_successor(&self, token: u64) -> Pending<'_, ()> {
        Box::pin(async move {
            for phase in [StrikePhase::AwaitingSuccessor, StrikePhase::Isolated] {
                self.finish_phase(token, phase).await;
            }
        })
    }

    fn restore(&self, token: u64) -> Pending<'_, Option<(HolderStrike, Duration)>> {
        Box::pin(async move {
            let now = self.clock.now();
            let lease = self.lease(token).map_or(Duration::MAX, |(lease, _)| lease);
            self.with_strike(token, |it| {
                it.holder.heal(now);
                it.impairment.take_if(|_| it.holder.is_cut_off());
            })?;
            self.finish_phase(token, StrikePhase::Reconnected).await;
            if self.resume_holder(token) {
                self.finish_phase(token, StrikePhase::Resuming).await;
            }
            self.with_strike(token, ActiveStrike::cancel);
            self.wait_for_late_release(token, lease).await;
            let record = self.with_strike(token, |it| it.holder.record().clone())?;
            let duration = Duration::from_nanos(now - record.at);
            Some((record, duration))
        })
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Waker};

    use tribunal_results::{Answer, Outcome, Reason};

    use super::*;
    use crate::program::clock::RunClock;

    const TOKEN: u64 = 9;

    fn is_ready<T>(future: &mut Pending<'_, T>) -> bool {
        future
            .as_mut()
            .poll(&mut Context::from_waker(Waker::noop()))
            .is_ready()
    }

    fn release() -> Operation {
        Operation::Release {
            lock: "a".into(),
            token: 1,
        }
    }

    /// Process 0 is struck inside its critical section.
    fn strike() -> CriticalSections {
        let sections = CriticalSections::new(RunClock::start());
        assert!(!is_ready(&mut sections.hold(TOKEN, 1)));
        let acquire = Operation::TryAcquire { lock: "a".into() };
        sections.completed(0, None, &acquire, &Outcome::Ok(Answer::Done));
        let terms = StrikeTerms {
            action: HolderAction::Pause,
            patience: Duration::ZERO,
            overlap_max: None,
        };
        lock(&sections.state).strike = Some(ActiveStrike {
            token: TOKEN,
            holder: StruckHolder::new(terms, HolderStrike::default()),
            impairment: None,
        });
        lock(&sections.state).begin_takeover(TOKEN);
        sections
    }

    #[tokio::test]
    async fn restoring_waits_until_the_call_is_sent_or_the_load_ends() {
        let events: [fn(&CriticalSections); 2] = [|it| it.sent(0), |it| it.release_all()];
        for event in events {
            let sections = strike();
            assert!(sections.keeps(0, &release()));
            let mut restored = sections.restore(TOKEN);
            assert!(!is_ready(&mut restored) && !sections.is_stopped(0));
            sections.invoked(0, &release());
            assert!(!is_ready(&mut restored), "the worker has not run yet");
            event(&sections);
            assert!(is_ready(&mut restored));
        }
    }

    #[tokio::test]
    async fn restoring_does_not_wait_for_a_call_that_cannot_come() {
        assert!(is_ready(&mut strike().restore(TOKEN)));
        let sections = strike();
        assert!(sections.keeps(0, &release()));
        let unknown = Outcome::Info(Reason::new("timeout", ""));
        sections.completed(0, None, &release(), &unknown);
        assert!(is_ready(&mut sections.restore(TOKEN)));
    }
}
