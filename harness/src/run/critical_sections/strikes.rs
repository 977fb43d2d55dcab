//! Freezes, kills or cuts off the adapter of a client that is paused inside its critical section.
//!
//! ```text
//! strike → another client gets the lock, and waits before its release → restore → the holder continues
//! ```
//!
//! A frozen holder continues at once, before its library can know of the loss. A holder that is cut off is
//! asked with `renew` whether it has the lock, and continues once it has noticed, or should have.

use std::sync::Arc;
use std::time::Duration;

use nix::sys::signal::Signal;
use tribunal_nemesis::context::{HolderAction, HolderControl};
use tribunal_nemesis::fabric::Fabric;
use tribunal_nemesis::schedule::REACTION_MAX;
use tribunal_nemesis::{FaultContext, Pending};
use tribunal_results::history::holds::{HeldUntil, HolderStrike, LOCK_LOST};
use tribunal_results::{Nanos, Operation, Outcome};
use tribunal_targets::target::{AdapterState, LockClients};

use super::{CriticalSections, TAKEOVER_WAIT_MAX, Takeover, is_acquisition, lock_name};
use crate::cluster::ClientProcesses;
use crate::program::clock::nanos;
use crate::program::lock;

/// How often a holder that is cut off is asked, which is the resolution of the measured overlap.
const QUESTION_INTERVAL: Duration = Duration::from_millis(100);

/// Dropping this undoes the fault.
#[derive(Debug)]
enum Impairment {
    Frozen(ClientProcesses),
    CutOff(Arc<Fabric>, Arc<LockClients>, u64),
}

impl Drop for Impairment {
    fn drop(&mut self) {
        match self {
            Self::Frozen(processes) => processes.send(Signal::SIGCONT),
            Self::CutOff(fabric, clients, process) => {
                fabric.isolate_client(None);
                clients.set_state(*process, None);
            }
        }
    }
}

#[derive(Debug)]
pub(super) struct ActiveStrike {
    pub(super) token: u64,
    action: HolderAction,
    record: HolderStrike,
    impairment: Option<Impairment>,
    overlap_max: Option<Duration>,
    lease: Option<Duration>,
    /// The limit of the waits for a successor, and for the holder to notice.
    patience: Duration,
    /// The latest grant of the lock to another client.
    last_grant: Option<(u64, Nanos)>,
    question: Option<Operation>,
    asked_at: Nanos,
    /// Whether the holder has noticed its loss, has ended, or has claimed the lock too late.
    is_decided: bool,
    is_cancelled: bool,
}

impl ActiveStrike {
    /// Undoes the fault, and ends its waits.
    pub(super) fn cancel(&mut self) {
        (self.impairment, self.question, self.is_cancelled) = (None, None, true);
    }

    /// Makes the client the successor, if it has got the lock last.
    pub(super) fn accept_successor(&mut self, process: u64) -> bool {
        self.record.successor = self.last_grant.filter(|it| it.0 == process);
        self.record.successor.is_some()
    }

    pub(super) fn observe(
        &mut self,
        process: u64,
        (operation, outcome): (&Operation, &Outcome),
        now: Nanos,
    ) {
        if process == self.record.process {
            self.is_decided |= match outcome {
                Outcome::Ok(_) => self
                    .record
                    .notice_due
                    .is_some_and(|due| self.asked_at > due),
                Outcome::Fail(reason) => {
                    [LOCK_LOST, "precondition-failed"].contains(&&*reason.code)
                }
                Outcome::Info(_) => true,
            };
        } else if is_acquisition(operation)
            && outcome.reason().is_none()
            && lock_name(operation) == self.record.lock
        {
            self.last_grant = Some((process, now));
            self.record.taken_at.get_or_insert(now);
            let limit = self.overlap_max.map(|it| now.saturating_add(nanos(it)));
            self.record.notice_due = self.record.notice_due.or(limit);
        }
    }
}

impl CriticalSections {
    /// The operation that asks a paused client whether it still has its lock, if one is due.
    pub(in crate::run) fn take_question(&self, process: u64) -> Option<Operation> {
        let (now, mut state) = (self.clock.now(), lock(&self.state));
        let strike = state.strike.as_mut().filter(|it| {
            it.record.process == process
                && !it.is_decided
                && now >= it.asked_at + nanos(QUESTION_INTERVAL)
        })?;
        strike.asked_at = now;
        strike.question.clone()
    }

    fn with_strike<T>(&self, token: u64, action: impl FnOnce(&mut ActiveStrike) -> T) -> Option<T> {
        lock(&self.state)
            .strike
            .as_mut()
            .filter(|it| it.token == token)
            .map(action)
    }

    async fn wait_for_strike(
        &self,
        token: u64,
        limit: Duration,
        is_ready: fn(&ActiveStrike) -> bool,
    ) {
        let is_over =
            || self.with_strike(token, |it| it.is_cancelled || is_ready(it)) != Some(false);
        self.wait_until(limit, is_over).await;
    }

    /// How long the lock of a struck holder may stay taken. Fails if it need not be freed.
    fn find_patience(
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

    fn impair(
        &self,
        action: HolderAction,
        process: u64,
        fabric: &Arc<Fabric>,
    ) -> Result<Option<Impairment>, &'static str> {
        let Some(AdapterState::Running(pid)) = self.clients.state(process) else {
            return Err("the client is not an adapter");
        };
        let processes = ClientProcesses::find(pid);
        Ok(match action {
            HolderAction::Pause => {
                processes.send(Signal::SIGSTOP);
                Some(Impairment::Frozen(processes))
            }
            HolderAction::Kill => {
                self.clients.set_state(process, Some(AdapterState::Killed));
                processes.send(Signal::SIGKILL);
                None
            }
            HolderAction::Partition => {
                self.clients.set_state(process, Some(AdapterState::CutOff));
                fabric.isolate_client(Some(Arc::new(processes)));
                Some(Impairment::CutOff(
                    Arc::clone(fabric),
                    Arc::clone(&self.clients),
                    process,
                ))
            }
        })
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
        let victim = state
            .paused
            .iter()
            .find(|it| it.token == token)
            .ok_or("the workload has ended")?;
        let renewal = victim
            .renewal
            .clone()
            .ok_or("it does not support semaphores")?;
        let (holder, lease) = (victim.inside.clone(), victim.lease);
        let is_asked = self.can_renew && action == HolderAction::Partition;
        let record = HolderStrike {
            is_asked,
            process: holder.process,
            lock: holder.lock.clone(),
            at,
            ..HolderStrike::default()
        };
        state.strike = Some(ActiveStrike {
            token,
            action,
            record: record.clone(),
            patience: self.find_patience(action, lease, context.recovery)?,
            impairment: self.impair(action, holder.process, &context.fabric)?,
            overlap_max,
            lease,
            last_grant: None,
            question: is_asked.then_some(renewal),
            asked_at: at,
            is_decided: false,
            is_cancelled: false,
        });
        if action == HolderAction::Kill {
            // Its thread goes on as a new client.
            state.end_pauses(at, |owner| owner == token);
            self.notify_change();
        } else {
            state.takeovers.insert(
                token,
                Takeover {
                    expired: vec![holder],
                    ..Takeover::default()
                },
            );
        }
        Ok(record)
    }

    fn wait_for_successor(&self, token: u64) -> Pending<'_, ()> {
        Box::pin(async move {
            let limits = self.with_strike(token, |it| {
                (it.patience, it.overlap_max.unwrap_or_default())
            });
            let (patience, overlap_max) = limits.unwrap_or_default();
            self.wait_for_strike(token, patience, |it| match it.action {
                HolderAction::Kill => it.record.taken_at.is_some(),
                _ => it.record.successor.is_some(),
            })
            .await;
            // This shows whether the holder notices the loss without its server.
            let limit = overlap_max.saturating_add(TAKEOVER_WAIT_MAX);
            self.wait_for_strike(token, limit, |it| it.is_decided || it.question.is_none())
                .await;
        })
    }

    fn restore(&self, token: u64) -> Pending<'_, Option<(HolderStrike, Duration)>> {
        Box::pin(async move {
            let now = self.clock.now();
            let (notice_time, lease) = self.with_strike(token, |it| {
                let must_notice =
                    it.action == HolderAction::Partition && it.record.taken_at.is_some();
                if must_notice {
                    it.record
                        .notice_due
                        .get_or_insert(now.saturating_add(nanos(it.patience)));
                }
                it.impairment
                    .take_if(|it| matches!(it, Impairment::CutOff(..)));
                let left = it
                    .record
                    .notice_due
                    .map(|due| Duration::from_nanos(due.saturating_sub(now)));
                // A holder that is unsure now may claim the lock again when it has reconnected.
                (
                    left.map(|time| time.max(it.patience * u32::from(it.record.is_asked))),
                    it.lease,
                )
            })?;
            if let Some(time) = notice_time {
                self.wait_for_strike(token, time + TAKEOVER_WAIT_MAX, |it| it.is_decided)
                    .await;
            }
            lock(&self.state).end_pauses(self.clock.now(), |owner| owner == token);
            self.notify_change();
            // The next call of a frozen holder then waits in its pipe, and races with the notice of the loss.
            tokio::time::sleep(QUESTION_INTERVAL / 10).await;
            self.with_strike(token, ActiveStrike::cancel);
            self.wait_for_late_release(token, lease.unwrap_or(Duration::MAX))
                .await;
            self.with_strike(token, |it| {
                (it.record.clone(), Duration::from_nanos(now - it.record.at))
            })
        })
    }
}
