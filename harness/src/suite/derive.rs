//! Derives the settings that a suite leaves open from the baseline.
//!
//! Time limits only grow and the load only shrinks, so a fast system keeps the defaults.

use std::time::Duration;

use tribunal_nemesis::schedule::FaultSetting;
use tribunal_results::OperationKind;
use tribunal_results::history::fault_type::FaultType;
use tribunal_results::history::holds::HeldUntil;
use tribunal_results::history::times::REACTION_MAX;
use tribunal_results::options::HumanDuration;
use tribunal_targets::target::shape::Hosting;

use super::plan::{Plan, Setting, WorkloadType, client_nodes, workload_context};
use super::resolve::DEFAULT_READY;
use super::system_profile::SystemProfile;

/// The timeout while it is being measured. A request for a lock may wait for all of it.
const MEASURING_TIMEOUT: HumanDuration = HumanDuration::millis(10_000);
const MEASURING_LOCK_TIMEOUT: HumanDuration = HumanDuration::millis(2_000);
/// A time limit is this multiple of what was measured. Calls that time out in a fault stay in the
/// system's queue, so with less than twice the latency, that queue would never drain.
pub(crate) const HEADROOM: u32 = 4;
/// Clients are reduced until calls queue for about this long, but not below a number that can race.
const QUEUE_TIME: Duration = Duration::from_millis(750);
const CLIENTS_MIN: usize = 4;
const CLIENTS_PER_NODE_MIN: usize = 2;
/// How long a search lets the clients of one run start.
const CONNECT_TIME: Duration = Duration::from_secs(3);
/// A run waits for the end of a lease that is at most this multiple of `recovery`.
const AWAITED_LEASE_FACTOR: u32 = 3;
/// `recovery` grows up to this limit so that a run waits for the end of a lease.
const LEASE_RECOVERY_MAX: Duration = Duration::from_secs(20);
/// The default `overtime` is this multiple of `recovery`.
const OVERTIME_FACTOR: u32 = 3;
/// A derived rate is a multiple of this, so that similar measurements give the same plan.
const RATE_STEP: f64 = 10.0;

/// Rounds up to a tenth of a second, so that similar measurements give the same plan.
fn round_up(duration: Duration) -> HumanDuration {
    HumanDuration::millis(100 * duration.as_millis().div_ceil(100) as u64)
}

impl SystemProfile {
    /// The most clients that a search may give to a plan with the derived settings.
    pub(crate) fn clients_max(&self, plan: &Plan) -> usize {
        let startable = (self.clients as f64 * CONNECT_TIME.as_secs_f64()
            / self.connect_seconds.max(1e-3)) as usize;
        self.clients_within(plan.timeout.0 / HEADROOM)
            .min(startable)
            .max(plan.clients)
    }

    /// Lowers the number of clients until their calls no longer queue for too long.
    fn limit_clients(&self, plan: &mut Plan) {
        let queue_time = if plan.origin.is_stated(Setting::Timeout) {
            plan.timeout.0 / HEADROOM
        } else {
            QUEUE_TIME
        };
        let clients_min = CLIENTS_MIN
            .max(CLIENTS_PER_NODE_MIN * client_nodes(plan).len())
            .max(plan.evidence.concurrency as usize);
        let clients = self.clients_within(queue_time).max(clients_min);
        if clients < plan.clients && allows_clients(plan, clients) {
            plan.clients = clients;
        }
    }

    /// Lowers the rate to what the system can serve and replicate.
    fn limit_rate(&self, plan: &mut Plan) {
        let were_most_clients_busy = self.concurrency > self.clients as f64 / 2.0;
        if were_most_clients_busy && !plan.takes_locks() {
            // Workloads size their objects by the rate, so it must not be far above the real one. Twice the
            // measured rate still keeps the clients busy.
            let steps = (2.0 * self.rate() / RATE_STEP).ceil().max(1.0);
            plan.rate = plan.rate.min(RATE_STEP * steps);
        }
        if let Some(rate) = self.replicable_rate() {
            plan.rate = plan.rate.min(rate);
        }
    }

    /// Raises `timeout`, `ready` and `recovery` to what the system needs, unless the suite states them.
    /// Also passes the measured startup time to the faults that need it.
    fn raise_time_limits(&self, plan: &mut Plan) {
        let raise = |setting: Setting, limit: &mut HumanDuration, needed: Duration| {
            if !plan.origin.is_stated(setting) && needed > limit.0 {
                *limit = round_up(needed);
            }
        };
        let startup = self.startup_of(None);
        // Even the slowest call of the baseline must fit into the timeout, with half its time to spare.
        let for_slowest_call = self.slowest_call.0 * 3 / 2;
        let timeout = (self.latency() * HEADROOM).max(for_slowest_call);
        raise(Setting::Timeout, &mut plan.timeout, timeout);
        raise(Setting::Ready, &mut plan.ready, startup * HEADROOM);
        // A recovery may include a restart, and an election that is as slow as the one in the warm-up. It also
        // takes several timeouts to prove an outage.
        let for_outage = startup.max(self.warm_up.0).max(timeout) * HEADROOM;
        // A run waits several times `recovery` for a lease to end, so a fraction of the lease is enough.
        let for_lease = self
            .lease
            .map(|lease| lease.0 / AWAITED_LEASE_FACTOR)
            .filter(|time| *time <= LEASE_RECOVERY_MAX);
        let recovery = for_outage.max(for_lease.unwrap_or_default());
        raise(Setting::Recovery, &mut plan.recovery, recovery);
        let entries = plan.nemesis.entries_mut();
        for entry in entries.filter(|entry| entry.needs_startup_time()) {
            let startup = self.startup_of(entry.victims().group());
            entry.set_default(FaultSetting::Startup(round_up(startup)));
        }
    }

    /// Fits the load and the time limits of `plan` to these measurements, unless the user has stated them.
    fn apply(&self, plan: &mut Plan) {
        if !plan.origin.is_stated(Setting::Clients) {
            self.limit_clients(plan);
        }
        if !plan.origin.is_stated(Setting::Rate) {
            self.limit_rate(plan);
        }
        self.raise_time_limits(plan);
    }
}

/// Whether the options of the workload, such as its number of keys, work with this many clients.
fn allows_clients(plan: &Plan, clients: usize) -> bool {
    let mut context = workload_context(plan, plan.supported_operations());
    context.clients = clients;
    let workload = plan.parts.workload(&plan.workload.workload);
    workload.is_some_and(|workload| {
        workload
            .program(plan.workload.own_options(), &context)
            .is_ok()
    })
}

impl Plan {
    pub(crate) fn takes_locks(&self) -> bool {
        let workload = self.parts.workload(&self.workload.workload);
        let needs = workload.map_or(&[][..], |workload| workload.needs());
        needs.contains(&OperationKind::Acquire) || needs.contains(&OperationKind::AcquirePermits)
    }

    /// How long a node may keep exiting at the start, and a fault waits for it to stop or start.
    /// A suite that raises `ready` expects a long wait.
    pub(crate) fn restart_patience(&self) -> Duration {
        let is_default = self.ready == DEFAULT_READY && self.nemesis.has_auto_faults();
        if is_default {
            Self::default().ready.0
        } else {
            self.ready.0
        }
    }

    /// Whether both plans start the same commands in the same network.
    pub(crate) fn starts_like(&self, other: &Self) -> bool {
        (&self.target, &self.versions, self.fabric)
            == (&other.target, &other.versions, other.fabric)
    }

    /// The plan of the run that measures the baseline; `None` if this plan gets none.
    pub(crate) fn baseline_plan(&self) -> Option<Self> {
        if !self.allows_baseline() {
            return None;
        }
        let mut plan = self.clone();
        if !self.origin.is_stated(Setting::Timeout) {
            plan.timeout = if self.takes_locks() {
                MEASURING_LOCK_TIMEOUT
            } else {
                MEASURING_TIMEOUT
            };
            return Some(plan);
        }
        // With a stated timeout, a baseline runs only if something else depends on it. Nothing does in a
        // stored plan, which states everything and must be repeated as it is.
        let must_choose_fabric = self.may_use_switch() && self.breaks_peer_links();
        let must_measure_startup = !self.origin.is_stated(Setting::Ready)
            && plan
                .nemesis
                .entries_mut()
                .any(|entry| entry.needs_startup_time());
        (self.origin.is_auto || must_choose_fabric || must_measure_startup).then_some(plan)
    }

    /// Whether this kind of plan can have a baseline, the run that first measures the system.
    fn allows_baseline(&self) -> bool {
        // A baseline may change the load, but gates and the deterministic machine need the same one each time.
        let needs_fixed_load = !self.gates.is_empty() || self.deterministic.is_some();
        self.hosting().is_described()
            && self.hosting() != Hosting::External
            && !needs_fixed_load
            && self.judge.initial.is_none()
            && self.workload.kind() != WorkloadType::TestTemplate
    }

    /// Names the settings that the baseline of `tribunal run` may still change, for a message to the user.
    pub(crate) fn list_open_settings(&self) -> Vec<String> {
        if self.baseline_plan().is_none() || self.may_inherit_state() {
            return Vec::new();
        }
        let mut open: Vec<String> = Setting::MEASURABLE
            .into_iter()
            .filter(|setting| !self.origin.is_stated(*setting))
            .map(Setting::key)
            .collect();
        // `may_await_reactions` asks only whether a baseline has left a profile, so an empty one will do.
        let mut measured = self.clone();
        measured.origin.profile = Some(SystemProfile::default());
        if measured.may_await_reactions() && self.nodes > 1 {
            open.push("a final failover in `nemesis.schedule`".into());
        }
        open
    }

    /// Whether the operations of an earlier run may have changed what this one sees.
    pub(crate) fn may_inherit_state(&self) -> bool {
        let has_own_storage = self.hosting() == Hosting::Embedded
            || self.system().is_some_and(|system| system.starts_empty());
        !has_own_storage
            && self
                .custom_options()
                .is_some_and(|options| !options.uses_only_new_objects())
    }

    /// Adapts `recovery` and the faults of `auto` to the kind of lock that the workload takes, if any.
    fn adapt_to_locks(&mut self) {
        // The lock of a lost client stays taken for a session, whose length is unknown.
        if self.held_until() == HeldUntil::Session && !self.origin.is_stated(Setting::Recovery) {
            self.allow_recovery(REACTION_MAX);
        }
        // A lock without a lease may rightly end with its client's connection, so `auto` must not break that.
        let profile = self.origin.profile.as_ref();
        let has_lease = profile.is_some_and(|profile| profile.lease.is_some());
        if self.origin.is_auto && self.takes_locks() && !has_lease {
            self.spare_client_link();
        }
    }

    /// A library may rightly wait longer for a silent login than the short default of `recovery`.
    fn spare_logins_if_impatient(&mut self) {
        let is_patient = self.origin.is_stated(Setting::Recovery) || self.may_raise_recovery();
        if is_patient || !self.shape().client.has_adapter {
            return;
        }
        let entries = self.nemesis.entries_mut();
        for entry in entries.filter(|entry| entry.fault_type() == FaultType::LoseReply) {
            entry.set_default(FaultSetting::Logins(false));
        }
    }

    /// Chooses the settings that the suite leaves open, and drops faults that the workload's locks need not
    /// survive. Returns a message that lists the values which the baseline has changed, if there are any.
    pub(crate) fn derive_settings(&mut self) -> Option<String> {
        self.adapt_to_locks();
        self.spare_logins_if_impatient();
        self.derive_cross_node_reads();
        let before = describe_measurable_settings(self);
        if let Some(profile) = self.origin.profile.clone() {
            profile.apply(self);
        }
        if !self.origin.is_stated(Setting::Time)
            && self.deterministic.is_none()
            && self.workload.common.overtime.is_none()
        {
            let overtime = HumanDuration(self.recovery.0.saturating_mul(OVERTIME_FACTOR));
            self.workload.common.overtime = Some(overtime);
        }
        let mut changed = describe_measurable_settings(self);
        changed.retain(|setting| !before.contains(setting));
        (!changed.is_empty()).then(|| format!("derived from the baseline: {}", changed.join(", ")))
    }
}

fn describe_measurable_settings(plan: &Plan) -> Vec<String> {
    vec![
        format!("clients {}", plan.clients),
        format!("rate {}", plan.rate),
        format!("timeout {}", plan.timeout),
        format!("recovery {}", plan.recovery),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::suite::system_profile::OperationProfile;

    /// Derives a plan for a server that takes `service_ms` for each call, one call at a time.
    fn derive(service_ms: u64, stated: &[Setting]) -> (Plan, Plan, SystemProfile) {
        let original = Plan::from_yaml(
            "{ target: { type: raft-kv }, workload: { type: register }, nodes: 1 }",
        );
        let write = OperationProfile {
            latency: HumanDuration::millis(10 * service_ms),
            rate: 1e3 / service_ms as f64,
            servers: ["n1".into()].into(),
            has_primary: false,
        };
        let baseline = SystemProfile {
            clients: 10,
            concurrency: 10.0,
            operations: [("write".into(), write)].into(),
            ..SystemProfile::default()
        };
        let mut plan = original.clone();
        plan.origin.stated = stated.iter().copied().collect();
        baseline.apply(&mut plan);
        (plan, original, baseline)
    }

    #[test]
    fn no_derived_load_makes_calls_queue_beyond_half_of_their_timeout() {
        for service_ms in 1..900 {
            let (plan, _, baseline) = derive(service_ms, &[]);
            let queue_time = Duration::from_millis(service_ms) * baseline.clients_max(&plan) as u32;
            assert!(
                2 * queue_time <= plan.timeout.0 && 3 * plan.timeout.0 <= plan.recovery.0,
                "{plan:?}"
            );
        }
    }

    #[test]
    fn logins_fail_only_if_the_deadline_is_long_or_stated() {
        for (has_baseline, stated, is_spared) in [
            (true, None, false),
            (false, Some(Setting::Recovery), false),
            (false, None, true),
        ] {
            let mut plan = Plan::from_yaml(
                "{ target: { type: command, options: { command: [db], client: { adapter: [client] } } },
                   workload: { type: register }, nemesis: { faults: [{ type: lose-reply }] } }",
            );
            plan.origin.profile = has_baseline.then(SystemProfile::default);
            plan.origin.stated = stated.into_iter().collect();
            plan.derive_settings();
            assert_eq!(plan.nemesis.faults[0].spares_logins(), is_spared);
        }
    }

    #[test]
    fn the_rate_stays_within_what_lagging_replicas_can_take() {
        // The baseline has 200 operations per second, for one second.
        for (lag_ms, expected) in [(100, 400.0), (1_000, 50.0), (60_000, 15.0)] {
            let (_, mut plan, mut profile) = derive(5, &[]);
            (profile.concurrency, profile.load_seconds) = (1.0, 1.0);
            profile.agreement = Some(HumanDuration::millis(lag_ms));
            profile.apply(&mut plan);
            assert_eq!(plan.rate, expected);
        }
    }

    #[test]
    fn stated_settings_and_those_of_a_fast_system_stay() {
        for (service_ms, stated) in [
            (2, &[][..]),
            (
                500,
                &[
                    Setting::Clients,
                    Setting::Rate,
                    Setting::Timeout,
                    Setting::Recovery,
                ],
            ),
        ] {
            let (plan, original, _) = derive(service_ms, stated);
            assert_eq!(plan, original);
        }
        assert_eq!(derive(150, &[]).0.clients, 5);
    }
}
