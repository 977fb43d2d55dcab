//! A counting semaphore (Dijkstra 1965), with permits granted in FIFO order.
//!
//! The first node coordinates, and the others relay requests to it, as in the lock manager.
//! Requests for permits join a first-in-first-out queue. If there are enough free permits for the
//! request at the head, it gets them, with a token and a lease. No request overtakes the head, even
//! if it needs fewer permits, so that large requests do not starve. A request that has waited for
//! `wait_ms` is removed from the queue and refused.
//!
//! Granted permits and tokens survive a crash of the coordinator, since they are logged before they
//! are sent, and get a new full lease. The queue does not survive, and its requests get no answer.
//! While the coordinator is down, no requests are served.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tribunal_results::options::{OptionError, OptionsSchema};
use tribunal_results::{Answer, Assumptions, LockGrant, NodeId, Operation, OperationKind, Scalar};

use crate::node::wire::{ErrorCode, MessageBody, WireError, operation};
use crate::node::{
    Input, MILLISECOND, Machine, Nanos, NodeOptions, NodeSpec, Outbox, ReferenceTarget, Status,
    TopologyShape, configure,
};
use crate::reference::locks::{RelayNode, RequestOrigin, extract_request};
use crate::reference::target::{CRASHES, DAY_MS, int_in_range, planted_bugs};

/// The `semaphore` target.
pub static TARGET: ReferenceTarget = ReferenceTarget {
    name: "semaphore",
    about: "counting semaphore with a coordinator, FIFO queue and leases",
    claims: "no over-granted permits, FIFO grants, no lost signals; available while the first \
             node is up",
    operations: &[OperationKind::AcquirePermits, OperationKind::ReleasePermits],
    survives: CRASHES,
    shape: TopologyShape::Star,
    bugs: Bug::ALL,
    configure: configure::<Options>,
    change_members: None,
};

planted_bugs! {
    { workload: "semaphore", anomalies: &["over-grant"] }
    OverGrant {
        name: "over-grant",
        about: "the semaphore grants one permit too many",
    }
    LostSignal {
        name: "lost-signal",
        about: "some releases wake no waiter, so the queue waits for the next release",
        anomalies: &["lost-signal", "passed-over"],
    }
    LifoWakeup {
        name: "lifo-wakeup",
        about: "a release wakes the newest waiter",
        anomalies: &["passed-over"],
    }
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
struct Options {
    /// The number of permits of each semaphore.
    #[serde(deserialize_with = "int_in_range::<1, 1_000_000, _, _>")]
    permits: u32,
    /// How long permits are held at most, in milliseconds.
    #[serde(deserialize_with = "int_in_range::<1, DAY_MS, _, _>")]
    lease_ms: u64,
    /// How long a request waits in the queue, in milliseconds. A client may ask for less.
    #[serde(deserialize_with = "int_in_range::<1, DAY_MS, _, _>")]
    wait_ms: u64,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            permits: 3,
            lease_ms: 1_500,
            wait_ms: 200,
        }
    }
}

impl NodeOptions for Options {
    fn assume(&self, assume: &mut Assumptions) {
        assume.permits = self.permits;
        assume.wait_ms = Some(self.wait_ms);
    }

    fn options_schema(&self) -> Option<OptionsSchema> {
        Some(OptionsSchema::of::<Self>())
    }

    fn machine(&self, spec: &NodeSpec) -> Result<Box<dyn Machine>, OptionError> {
        let rules = SemaphoreRules {
            permits: self.permits,
            lease: self.lease_ms * MILLISECOND,
            wait: self.wait_ms * MILLISECOND,
            bug: Bug::from_spec(spec),
        };
        let (id, nodes) = (spec.id.clone(), spec.nodes.clone());
        Ok(match RelayNode::from_spec(spec) {
            Some(relay) => Box::new(relay),
            None => Box::new(SemaphoreCoordinator::new(id, nodes, rules)),
        })
    }
}

const SEMAPHORES_MAX: usize = 100_000;

/// A record of the log: the permits that are held under a token.
#[derive(Serialize, Deserialize)]
struct SemaphoreLogRecord {
    semaphore: Scalar,
    token: u64,
    claim: Option<PermitClaim>,
}

#[derive(Debug)]
struct TimedSemaphore {
    state: SemaphoreState,
    /// The id of this semaphore's timer, which equals the semaphore's index in
    /// [`SemaphoreCoordinator::names`].
    timer: u64,
    /// When this semaphore's timer is due, or `None` if the timer is not set.
    timer_deadline: Option<Nanos>,
}

/// The coordinator: owns all semaphores, answers requests, and logs what must survive a crash.
#[derive(Debug)]
struct SemaphoreCoordinator {
    id: NodeId,
    nodes: Vec<NodeId>,
    rules: SemaphoreRules,
    semaphores: BTreeMap<Scalar, TimedSemaphore>,
    /// The names of all semaphores, in order of first use.
    names: Vec<Scalar>,
}

impl SemaphoreCoordinator {
    const fn new(id: NodeId, nodes: Vec<NodeId>, rules: SemaphoreRules) -> Self {
        Self {
            id,
            nodes,
            rules,
            semaphores: BTreeMap::new(),
            names: Vec::new(),
        }
    }

    /// Returns the semaphore with this name, creating it on first use.
    fn get_or_create(&mut self, name: &Scalar) -> &mut TimedSemaphore {
        self.semaphores.entry(name.clone()).or_insert_with(|| {
            self.names.push(name.clone());
            TimedSemaphore {
                state: SemaphoreState::default(),
                timer: self.names.len() as u64 - 1,
                timer_deadline: None,
            }
        })
    }

    fn handle_client(
        &mut self,
        origin: &RequestOrigin,
        body: &MessageBody,
        now: Nanos,
        out: &mut Outbox,
    ) -> Result<(), WireError> {
        let operation = operation::parse(body)?;
        let rules = self.rules;
        match &operation {
            Operation::AcquirePermits { key, permits } => {
                self.check_capacity(key)?;
                let wait_ms: Option<u64> = body.field("wait_ms")?;
                let timeout = wait_ms.map(|ms| ms.saturating_mul(MILLISECOND));
                self.update_semaphore(key, now, out, |state, _| {
                    state.enqueue_request(origin.clone(), *permits, timeout, now, &rules)
                })
            }
            Operation::ReleasePermits {
                key,
                permits,
                token,
            } => {
                self.check_capacity(key)?;
                let token = token.ok_or_else(|| {
                    WireError::precondition("a release must include the token of the grant")
                })?;
                self.update_semaphore(key, now, out, |state, out| {
                    let (token, claim) =
                        state.release_permits(&origin.client, token, *permits, &rules)?;
                    persist_claim(key, token, claim, out);
                    origin.send_reply(operation::reply(&operation, &Answer::Done), out);
                    Ok(())
                })
            }
            _ => Err(WireError::not_supported(body.kind())),
        }
    }

    fn check_capacity(&self, key: &Scalar) -> Result<(), WireError> {
        if self.names.len() < SEMAPHORES_MAX || self.semaphores.contains_key(key) {
            return Ok(());
        }
        let text = format!("too many semaphores (max {SEMAPHORES_MAX})");
        Err(WireError::new(ErrorCode::Abort, text))
    }

    /// Runs `apply` on the semaphore `name` and returns its result. Both before and after `apply`,
    /// handles expired leases and timed-out requests, and grants free permits. Finally sets the
    /// semaphore's timer.
    fn update_semaphore<T>(
        &mut self,
        name: &Scalar,
        now: Nanos,
        out: &mut Outbox,
        apply: impl FnOnce(&mut SemaphoreState, &mut Outbox) -> T,
    ) -> T {
        let rules = self.rules;
        let entry = self.get_or_create(name);
        entry.expire_and_grant(name, now, &rules, out);
        let result = apply(&mut entry.state, out);
        entry.expire_and_grant(name, now, &rules, out);
        // Timers cannot be cancelled, so set a new one only for an earlier deadline.
        if let Some(deadline) = entry.state.next_deadline()
            && entry.timer_deadline.is_none_or(|due| deadline < due)
        {
            entry.timer_deadline = Some(deadline);
            out.timer(deadline, entry.timer);
        }
        result
    }

    fn handle_timer(&mut self, timer: u64, now: Nanos, out: &mut Outbox) {
        let name = usize::try_from(timer).ok().and_then(|n| self.names.get(n));
        let Some(name) = name.cloned() else {
            return;
        };
        let entry = self.get_or_create(&name);
        if entry.timer_deadline.is_some_and(|due| due <= now) {
            entry.timer_deadline = None;
        }
        self.update_semaphore(&name, now, out, |_, _| {});
    }
}

impl TimedSemaphore {
    /// Reclaims expired leases, rejects timed-out requests, and grants free permits to the queue.
    fn expire_and_grant(
        &mut self,
        name: &Scalar,
        now: Nanos,
        rules: &SemaphoreRules,
        out: &mut Outbox,
    ) {
        let (expired, refused) = self.state.remove_expired(now);
        for token in expired {
            persist_claim(name, token, None, out);
        }
        for (origin, code) in refused {
            let error = WireError::new(code, "timed out waiting for permits");
            origin.send_reply(error.body(), out);
        }
        while let Some((origin, token, claim)) = self.state.try_grant_to_head(now, rules) {
            let operation = Operation::AcquirePermits {
                key: name.clone(),
                permits: claim.permits,
            };
            let lease_ms = rules.lease / MILLISECOND;
            let answer = Answer::Grant(LockGrant { token, lease_ms });
            // The grant is durable before the reply leaves, so a restart cannot hand out the same
            // permits again.
            persist_claim(name, token, Some(claim), out);
            origin.send_reply(operation::reply(&operation, &answer), out);
        }
    }
}

fn persist_claim(semaphore: &Scalar, token: u64, claim: Option<PermitClaim>, out: &mut Outbox) {
    let semaphore = semaphore.clone();
    out.persist(&SemaphoreLogRecord {
        semaphore,
        token,
        claim,
    });
}

impl Machine for SemaphoreCoordinator {
    fn recover(&mut self, record: &[u8]) -> serde_json::Result<()> {
        let record: SemaphoreLogRecord = serde_json::from_slice(record)?;
        let entry = self.get_or_create(&record.semaphore);
        entry.state.restore_claim(record.token, record.claim);
        Ok(())
    }

    fn step(&mut self, input: Input, now: Nanos, out: &mut Outbox) {
        match input {
            Input::Start => {
                let rules = self.rules;
                for name in self.names.clone() {
                    self.get_or_create(&name).state.restart_leases(now, &rules);
                    self.update_semaphore(&name, now, out, |_, _| {});
                }
            }
            Input::Message(message) => {
                if let Some((origin, body)) = extract_request(message, &self.nodes, out)
                    && let Err(error) = self.handle_client(&origin, &body, now, out)
                {
                    origin.send_reply(error.body(), out);
                }
            }
            Input::Timer(timer) => self.handle_timer(timer, now, out),
            Input::Link { .. } => {}
        }
    }

    fn status(&self, _now: Nanos) -> Status {
        let detail = format!("{} semaphores", self.names.len());
        Status {
            leader: Some(self.id.clone()),
            ..Status::new(true, "coordinator", detail)
        }
    }
}

const QUEUE_MAX: usize = 10_000;

#[derive(Clone, Copy, Debug)]
struct SemaphoreRules {
    permits: u32,
    lease: Nanos,
    wait: Nanos,
    bug: Option<Bug>,
}

/// Permits that a client holds. They must survive a crash, since the client relies on them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct PermitClaim {
    owner: NodeId,
    permits: u32,
}

#[derive(Clone, Debug)]
struct PermitHold {
    claim: PermitClaim,
    expires_at: Nanos,
}

#[derive(Clone, Debug)]
struct QueuedPermitRequest {
    origin: RequestOrigin,
    permits: u32,
    deadline: Nanos,
    /// Whether the client asked for a shorter wait than the configured one.
    has_short_timeout: bool,
}

/// A change to be logged: a grant's token, and the permits still held under it (`None` if there are
/// none).
type PermitChange = (u64, Option<PermitClaim>);

#[derive(Clone, Debug, Default)]
struct SemaphoreState {
    /// The highest token that was granted.
    token: u64,
    holds: BTreeMap<u64, PermitHold>,
    queue: VecDeque<QueuedPermitRequest>,
    /// For the planted bug `lost-signal`: the number of releases that happened while requests were
    /// waiting.
    signals: u64,
    /// For the planted bug `lost-signal`: whether granting is suspended until the next release.
    is_stalled: bool,
}

impl SemaphoreState {
    fn restore_claim(&mut self, token: u64, claim: Option<PermitClaim>) {
        // Tokens must keep increasing across restarts.
        self.token = self.token.max(token);
        match claim {
            Some(claim) => drop(self.holds.insert(
                token,
                PermitHold {
                    claim,
                    expires_at: 0,
                },
            )),
            None => drop(self.holds.remove(&token)),
        }
    }

    /// Gives every holder of permits a new full lease after a restart. This is safe, because any
    /// lease promised before the crash expires earlier than the new one.
    fn restart_leases(&mut self, now: Nanos, rules: &SemaphoreRules) {
        for hold in self.holds.values_mut() {
            hold.expires_at = now.saturating_add(rules.lease);
        }
    }

    fn enqueue_request(
        &mut self,
        origin: RequestOrigin,
        permits: u32,
        timeout: Option<Nanos>,
        now: Nanos,
        rules: &SemaphoreRules,
    ) -> Result<(), WireError> {
        // A request for more than the capacity could never be granted, and would block the queue.
        if permits == 0 || permits > rules.permits {
            let text = format!(
                "can't acquire {permits} permits: the count must be from 1 to {}",
                rules.permits
            );
            return Err(WireError::precondition(text));
        }
        if self.queue.len() >= QUEUE_MAX {
            let text = format!("the queue is full ({QUEUE_MAX} requests)");
            return Err(WireError::new(ErrorCode::Abort, text));
        }
        let wait = timeout.map_or(rules.wait, |timeout| timeout.min(rules.wait));
        self.queue.push_back(QueuedPermitRequest {
            origin,
            permits,
            deadline: now.saturating_add(wait),
            has_short_timeout: wait < rules.wait,
        });
        Ok(())
    }

    /// Releases some or all permits held under `token`. Returns the remaining claim, to be logged.
    fn release_permits(
        &mut self,
        owner: &NodeId,
        token: u64,
        permits: u32,
        rules: &SemaphoreRules,
    ) -> Result<PermitChange, WireError> {
        let hold_claim = self.holds.get_mut(&token).map(|hold| &mut hold.claim);
        let hold_claim = hold_claim
            .filter(|claim| claim.owner == *owner && (1..=claim.permits).contains(&permits))
            .ok_or_else(|| {
                let text = format!("{owner} does not hold {permits} permits under token {token}");
                WireError::precondition(text)
            })?;
        hold_claim.permits -= permits;
        let remaining = Some(hold_claim.clone()).filter(|claim| claim.permits > 0);
        if remaining.is_none() {
            self.holds.remove(&token);
        }
        if rules.bug == Some(Bug::LostSignal) && !self.queue.is_empty() {
            self.signals += 1;
            self.is_stalled = self.signals.is_multiple_of(3);
        }
        Ok((token, remaining))
    }

    /// Removes the holds and queued requests whose deadlines have passed. Returns the expired
    /// tokens, and the timed-out requests with their error codes.
    fn remove_expired(&mut self, now: Nanos) -> (Vec<u64>, Vec<(RequestOrigin, ErrorCode)>) {
        let expired_holds = self.holds.iter().filter(|(_, hold)| hold.expires_at <= now);
        let expired: Vec<u64> = expired_holds.map(|(token, _)| *token).collect();
        for token in &expired {
            self.holds.remove(token);
        }
        let mut refused = Vec::new();
        self.queue.retain(|waiting| {
            let is_expired = waiting.deadline <= now;
            if is_expired {
                // Use different error codes for a request that hit the client's own shorter
                // timeout, and one that waited for the full configured time.
                let code = match waiting.has_short_timeout {
                    true => ErrorCode::Abort,
                    false => ErrorCode::TemporarilyUnavailable,
                };
                refused.push((waiting.origin.clone(), code));
            }
            !is_expired
        });
        self.is_stalled &= !self.queue.is_empty();
        (expired, refused)
    }

    /// Grants permits to the head of the queue if enough are free. Returns the client, the token
    /// and the claim.
    fn try_grant_to_head(
        &mut self,
        now: Nanos,
        rules: &SemaphoreRules,
    ) -> Option<(RequestOrigin, u64, PermitClaim)> {
        // Only the request at the head of the queue may be granted. If smaller requests could
        // overtake a large one, the large one could starve.
        let index = match rules.bug {
            Some(Bug::LifoWakeup) => self.queue.len().checked_sub(1)?,
            _ => 0,
        };
        let permits = self.queue.get(index)?.permits;
        let capacity = match rules.bug {
            Some(Bug::OverGrant) => rules.permits.saturating_add(1),
            _ => rules.permits,
        };
        // The safety rule: the permits held never exceed the capacity.
        if self.is_stalled || self.held_permits().saturating_add(permits) > capacity {
            return None;
        }
        let next = self.queue.remove(index)?;
        self.token += 1;
        let owner = next.origin.client.clone();
        let claim = PermitClaim { owner, permits };
        let hold = PermitHold {
            claim: claim.clone(),
            expires_at: now.saturating_add(rules.lease),
        };
        self.holds.insert(self.token, hold);
        Some((next.origin, self.token, claim))
    }

    fn held_permits(&self) -> u32 {
        let permits = self.holds.values().map(|hold| hold.claim.permits);
        permits.fold(0, u32::saturating_add)
    }

    /// The earliest time at which a lease or a queued request expires.
    fn next_deadline(&self) -> Option<Nanos> {
        let leases = self.holds.values().map(|hold| hold.expires_at);
        let waits = self.queue.iter().map(|waiting| waiting.deadline);
        leases.chain(waits).min()
    }
}
