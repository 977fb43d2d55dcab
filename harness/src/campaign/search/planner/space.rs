//! The limits within which the scenarios of one plan may vary.

use std::collections::BTreeSet;
use std::ops::RangeBounds;
use std::time::Duration;

use serde_json::{Map, Value as Json};
use tribunal_nemesis::Requirement;
use tribunal_nemesis::profile::{FaultClass, FaultPriority, FaultScope};
use tribunal_nemesis::schedule::{DisruptionBudget, FaultPlan, STEPS_MAX};
use tribunal_results::history::fault_type::FaultType;
use tribunal_results::options::HumanDuration;
use tribunal_targets::custom::command::groups::group_of;
use tribunal_workloads::workload::{Variation, VariationContext, Workload};

use super::failover::FailoverTimes;
use super::kinds::{FaultChoice, FaultKind};
use super::sampler::Sampler;
use crate::campaign::scenario::{Load, Scenario};
use crate::campaign::search::timeouts::MeasuredTimeouts;
use crate::run::{program, workload_context};
use crate::suite::plan::{
    CLIENT_USES, Plan, Setting, SettingSource, client_nodes, node_names, nodes_of_group,
};
use crate::suite::reactions::SERVICE_TIME;
use crate::suite::system_profile::SystemProfile;

/// It takes two clients to race, and a third to see the result.
const RACING_CLIENTS: usize = 3;
const CLIENTS_MAX: usize = 128;
/// The time that a user's model needs grows exponentially with the clients on a key.
const CUSTOM_CLIENTS_MAX: usize = 16;
/// In seconds. A cluster that takes longer to form is unlikely to have short timers.
const SLOW_START: f64 = 6.0;
/// The lowest and the highest rate, in operations per second.
const RATE_RANGE: (f64, f64) = (40.0, 4000.0);

/// How long clients use the undisturbed system before a round, so that the checkers learn what works.
pub(super) const CALM_TIME: Duration = Duration::from_millis(500);

/// The factors of a timeout that are just below and just above it.
const NEAR_TIMEOUT: [(f64, f64); 2] = [(0.9, 0.99), (1.01, 1.1)];

pub(super) fn duration(seconds: f64) -> HumanDuration {
    HumanDuration::millis(((1000.0 * seconds) as u64).max(1))
}

/// What a search knows of the changes of members.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ChangeStatus {
    Unproven,
    /// A run is trying them.
    OnTrial,
    Working,
}

#[derive(Clone)]
pub(super) struct ScenarioSpace<'a> {
    pub(super) original: &'a Plan,
    /// That of the baseline, which grows with what later runs show.
    profile: Option<SystemProfile>,
    pub(super) kinds: Vec<FaultKind>,
    /// The plan's faults that runs may have. Those inside ready-made servers come last.
    admitted: Vec<FaultPlan>,
    pub(super) nodes: Vec<String>,
    pub(super) has_leader: bool,
    /// Whether any run has ended, and has shown what the system can serve.
    pub(super) has_finished_run: bool,
    /// How many runs with faults during catch-ups were planned.
    pub(super) catch_up_runs: u32,
    pub(super) changes: ChangeStatus,
    pub(super) failovers: FailoverTimes,
    pub(super) timeouts: MeasuredTimeouts,
    pub(super) lease: Option<Duration>,
    /// How long a node takes to start, in seconds.
    pub(super) startup: f64,
    /// How long the cluster then takes to serve.
    pub(super) warm_up: f64,
}

impl<'a> ScenarioSpace<'a> {
    pub(super) fn new(original: &'a Plan) -> Self {
        let profile = original.origin.profile.as_ref();
        let nodes = node_names(original);
        let admitted = original.list_faults_of_own_code();
        Self {
            original,
            profile: profile.cloned(),
            kinds: FaultKind::list(&admitted, original, profile),
            admitted,
            has_leader: nodes.len() > 1
                && !original.unmet_requirements().contains(&Requirement::Leader),
            nodes,
            has_finished_run: false,
            catch_up_runs: 0,
            changes: ChangeStatus::Unproven,
            failovers: FailoverTimes::default(),
            timeouts: MeasuredTimeouts::default(),
            lease: profile
                .and_then(|profile| profile.lease)
                .map(|lease| lease.0),
            warm_up: profile.map_or(0.0, |profile| profile.warm_up.0.as_secs_f64()),
            startup: profile.map_or(0.0, |profile| profile.startup_of(None).as_secs_f64()),
        }
    }

    /// When the first round of a run begins.
    pub(super) fn first_round_time(&self) -> Duration {
        duration(self.warm_up).0 + CALM_TIME
    }

    /// The other nodes of a node's group.
    pub(super) fn peers_of(&self, node: &str) -> Vec<String> {
        let mut peers = self.nodes.clone();
        peers.retain(|other| other != node && group_of(other) == group_of(node));
        peers
    }

    /// The peers to which `node` may talk according to the baseline, or else such nodes of other groups.
    pub(super) fn neighbours_of(&self, node: &str) -> Vec<String> {
        let Some(profile) = &self.profile else {
            return self.peers_of(node);
        };
        let is_linked = |other: &String| profile.are_linked(node, other);
        let peers: Vec<String> = self.peers_of(node).into_iter().filter(is_linked).collect();
        if peers.is_empty() {
            self.nodes
                .iter()
                .filter(|node| is_linked(node))
                .cloned()
                .collect()
        } else {
            peers
        }
    }

    /// Notes that these groups write files. If the baseline has not shown that for all of them, rebuilds the
    /// kinds of disk faults, so that they can strike these groups, too.
    pub(super) fn add_writing_groups(&mut self, groups: BTreeSet<String>) {
        let Some(profile) = &mut self.profile else {
            return;
        };
        if profile.writing_groups.is_superset(&groups) {
            return;
        }
        profile.writing_groups.extend(groups);
        self.rebuild_disk_kinds();
    }

    pub(super) fn admit_faults_inside_servers(&mut self) {
        if self.admitted != self.original.nemesis.faults {
            self.admitted.clone_from(&self.original.nemesis.faults);
            self.rebuild_disk_kinds();
        }
    }

    fn rebuild_disk_kinds(&mut self) {
        self.kinds.retain(|kind| !kind.is_of_disks());
        let kinds = FaultKind::list(&self.admitted, self.original, self.profile.as_ref());
        self.kinds
            .extend(kinds.into_iter().filter(FaultKind::is_of_disks));
    }

    /// Whether faults can see the nodes' file calls.
    pub(super) fn has_files(&self) -> bool {
        self.kinds.iter().any(FaultKind::is_of_disks)
    }

    /// Whether a schedule can crash nodes.
    pub(super) fn has_crashes(&self) -> bool {
        let is_crash = |kind: &FaultKind| kind.class == FaultClass::Crash && kind.is_combinable();
        self.kinds.iter().any(is_crash)
    }

    pub(super) fn is_replicated(&self) -> bool {
        self.nodes.iter().any(|node| self.is_replica(node))
    }

    pub(super) fn is_replica(&self, node: &str) -> bool {
        self.original.is_replica(node, self.profile.as_ref())
    }

    pub(super) fn has_primary(&self) -> bool {
        self.profile
            .as_ref()
            .is_some_and(SystemProfile::has_primary)
    }

    /// How long a leader that is cut off takes to be replaced, once that was seen.
    pub(super) fn expect_failover(&self) -> Option<Duration> {
        let election = self
            .failovers
            .median()
            .filter(|_| !self.reacts_slowly())
            .map(|it| duration(it).0);
        election.or_else(|| self.failovers.expect_reaction(FaultType::Partition))
    }

    /// The expected failover, or a usual one until that is known.
    pub(super) fn assume_failover(&self) -> Duration {
        self.expect_failover().unwrap_or(SERVICE_TIME / 2)
    }

    /// Draws a time just below or just above one of the timeouts in this `range`, on the links of clients or on
    /// the others. `None` for every other draw, which should be a wide one, since some timeouts show on no link.
    pub(super) fn draw_near_timeout(
        &self,
        is_of_clients: bool,
        range: impl RangeBounds<Duration>,
        sampler: &mut Sampler,
    ) -> Option<Duration> {
        let timeouts = self.timeouts.list();
        let candidates = timeouts
            .iter()
            .filter(|timeout| timeout.is_of_clients() == is_of_clients)
            .map(|timeout| Vec::from_iter(timeout.times().filter(|time| range.contains(time))));
        let candidates = Vec::from_iter(candidates.filter(|times| !times.is_empty()));
        if candidates.is_empty() || sampler.one_in("wide draw", 2) {
            return None;
        }
        let times = sampler.one_of("timeout", &candidates)?;
        let time = *sampler.one_of("time of an election", times)?;
        let side = *sampler.one_of(&format!("side of {}", times[0].as_millis()), &NEAR_TIMEOUT)?;
        Some(duration(time.as_secs_f64() * sampler.log_uniform("near timeout", side)).0)
    }

    /// Whether the suite leaves it to the search when faults strike.
    pub(super) fn may_schedule(&self) -> bool {
        self.original.origin.is_auto && self.may_combine_faults()
    }

    pub(super) fn may_await_reactions(&self) -> bool {
        self.original.may_await_reactions()
    }

    /// Whether a schedule can combine slowdowns, or else other faults.
    pub(super) fn can_combine(&self, is_slowdown: bool) -> bool {
        let mut kinds = self.kinds.iter().filter(|kind| kind.is_combinable());
        self.may_combine_faults()
            && kinds.any(|kind| (kind.class == FaultClass::Slowdown) == is_slowdown)
    }

    /// How long most faults may last that do not wait for the system.
    pub(super) fn usual_horizon(&self) -> Duration {
        self.original.timeout.0.saturating_mul(3)
    }

    /// Whether such faults end before the system reacts.
    pub(super) fn reacts_slowly(&self) -> bool {
        self.failovers.slowest_reaction() > Some(self.usual_horizon())
    }

    /// Whether its runs mostly wait, so that many can share the processors under a light load.
    pub(super) fn is_slow(&self) -> bool {
        self.reacts_slowly() || (self.is_replicated() && self.startup + self.warm_up > SLOW_START)
    }

    /// The groups of several nodes that need other groups in order to start.
    pub(super) fn dependent_groups(&self) -> Vec<String> {
        let mut groups = self.original.shape().groups;
        groups.retain(|name, it| {
            !it.needs.is_empty() && nodes_of_group(self.original, name).len() > 1
        });
        groups.into_keys().collect()
    }

    /// The space of the faults within one group.
    pub(super) fn confined_to(&self, group: &str) -> Self {
        let mut space = Self {
            has_leader: false,
            ..self.clone()
        };
        space.nodes.retain(|node| group_of(node) == Some(group));
        let has_links = (space.nodes.iter()).any(|node| !space.neighbours_of(node).is_empty());
        for kind in &mut space.kinds {
            kind.confine_to(group, has_links);
        }
        space
    }

    /// A list of faults promises less than `auto`: that the system survives each of them.
    pub(super) fn may_lose_majority(&self) -> bool {
        self.original.origin.is_auto && self.original.nemesis.budget == DisruptionBudget::Any
    }

    /// Whether a schedule may strike any replicas at any time.
    pub(super) fn may_strike_anywhere(&self) -> bool {
        self.may_lose_majority()
            && self.may_combine_faults()
            && self.is_replicated()
            && self.dependent_groups().is_empty()
    }

    /// The index of the kind that lets messages overtake each other.
    pub(super) fn find_overtaking(&self) -> Option<usize> {
        let is_likely = |kind: &FaultKind| {
            kind.scope == FaultScope::Messages && kind.priority > FaultPriority::Low
        };
        self.kinds.iter().position(is_likely)
    }

    /// The entry of `auto` with this fault that may strike the node.
    pub(super) fn find_fault(&self, fault: FaultType, node: &str) -> Option<&FaultChoice> {
        let mut choices = self.kinds.iter().flat_map(|kind| &kind.choices);
        choices.find(|it| {
            it.entry.fault_type() == fault
                && it.entry.is_from_auto()
                && it.victims.iter().any(|it| it == node)
        })
    }

    /// The replicas of the group whose failovers matter most.
    pub(super) fn main_replicas(&self) -> Vec<String> {
        let replicas = self.nodes.iter().filter(|it| self.is_replica(it));
        let first = replicas.min_by_key(|it| self.original.rank_for_failover(it));
        first.map_or_else(Vec::new, |it| {
            [vec![it.clone()], self.peers_of(it)].concat()
        })
    }

    /// The fault that breaks the connections between nodes.
    pub(super) fn find_reset(&self) -> Option<&FaultKind> {
        let is_reset = |kind: &&FaultKind| {
            kind.scope == FaultScope::Links && FaultType::of(&kind.name) == FaultType::Reset
        };
        self.kinds.iter().find(is_reset)
    }

    pub(super) fn count_planned_faults(&mut self, plan: &Plan) {
        let steps = plan
            .nemesis
            .schedule
            .iter()
            .filter_map(|it| it.drawn_fault());
        for fault in plan.nemesis.faults.iter().cloned().chain(steps) {
            let own = self.kinds.iter_mut().filter(|it| it.name == fault.label());
            own.for_each(|it| it.is_planned = true);
        }
    }

    /// A list of faults has a pace for the sake of `run`. With `auto`, a stated pace is a limit.
    pub(super) fn is_pace_fixed(&self, setting: Setting) -> bool {
        self.original.origin.is_auto && self.original.origin.is_stated(setting)
    }

    /// Whether the suite leaves the pace of faults open, so that several may overlap.
    pub(super) fn may_combine_faults(&self) -> bool {
        let has_interval = self.original.origin.is_auto && self.original.nemesis.interval.is_some();
        !has_interval
            && !Setting::PACE
                .iter()
                .any(|setting| self.is_pace_fixed(*setting))
    }

    /// The duration that every run must keep: one that the suite states, or that its own steps need.
    pub(super) fn fixed_time(&self) -> Option<HumanDuration> {
        (self.original.origin.is_stated(Setting::Time)
            || !self.original.nemesis.schedule.is_empty())
        .then_some(self.original.time)
    }

    /// Whether a search may change this setting of the load. It keeps a default unless the suite uses `auto`,
    /// since more load could overwhelm a system that was not measured.
    fn may_vary_load(&self, setting: Setting) -> bool {
        match self.original.origin.source(setting) {
            SettingSource::Stated => false,
            SettingSource::Measured => true,
            SettingSource::Drawn | SettingSource::Default => self.original.origin.is_auto,
        }
    }

    /// The fewest and the most clients that runs may have.
    pub(super) fn client_range(&self) -> (usize, usize) {
        let plan = self.original;
        // A lock workload keeps its clients: more would only keep the locks busy, and fewer would rarely contend.
        if !self.may_vary_load(Setting::Clients) || plan.takes_locks() {
            return (plan.clients, plan.clients);
        }
        let limit = if plan.has_linked_operations() {
            CUSTOM_CLIENTS_MAX
        } else {
            CLIENTS_MAX
        };
        let max = match &self.profile {
            Some(profile) => profile.clients_max(plan).min(limit),
            None => limit,
        };
        // A run needs a client for each node, and enough clients that race on the same data. If there is a
        // primary, the clients of the nodes stay where they are, so they cannot also be the racing ones.
        let nodes = client_nodes(plan).len();
        let min = if self.has_primary() {
            nodes + RACING_CLIENTS
        } else {
            nodes.max(RACING_CLIENTS)
        };
        (min.min(max), max)
    }

    /// The lowest and the highest rate that runs may have. The range includes the suite's own.
    pub(super) fn rate_range(&self) -> (f64, f64) {
        let rate = self.original.rate;
        if self.may_vary_load(Setting::Rate) {
            let replicable = self
                .profile
                .as_ref()
                .and_then(SystemProfile::replicable_rate);
            let (lowest, highest) = RATE_RANGE;
            (lowest.min(rate), replicable.unwrap_or(highest).max(rate))
        } else {
            (rate, rate)
        }
    }

    /// Calls `query` with the workload, its options, and the context of a run with this `load`.
    fn query_workload<T>(
        &self,
        load: Load,
        query: impl FnOnce(&dyn Workload, &Json, &VariationContext) -> T,
    ) -> Option<T> {
        let plan = Scenario {
            load: Some(load),
            ..Scenario::default()
        }
        .apply_without_shape(self.original);
        let context = VariationContext {
            run: workload_context(&plan),
            lease: self.lease,
        };
        let workload = plan.parts.workload(&plan.workload.workload)?;
        Some(query(workload, plan.workload.own_options(), &context))
    }

    /// Whether the suite states none of these options of the workload.
    fn are_open(&self, options: &Json) -> bool {
        option_names(options).all(|name| self.original.workload.is_open(name))
    }

    /// The workload's variations under this load, without those that contradict the suite.
    pub(super) fn variations(&self, load: Load) -> Vec<Variation> {
        let variations =
            self.query_workload(load, |it, options, context| it.variations(options, context));
        let mut variations = variations.unwrap_or_default();
        for alternatives in &mut variations {
            alternatives.retain(|options| self.are_open(options));
        }
        variations
    }

    /// See [`Workload::failover_options`].
    pub(super) fn failover_options(&self, load: Load) -> Option<Json> {
        let options = self.query_workload(load, |it, options, context| {
            it.failover_options(options, context)
        });
        options.flatten().filter(|options| self.are_open(options))
    }

    /// See [`Workload::update_options`].
    pub(super) fn update_options(&self) -> Option<Json> {
        let workload = self
            .original
            .parts
            .workload(&self.original.workload.workload)?;
        workload
            .update_options()
            .filter(|options| self.are_open(options))
    }

    pub(super) fn limit_load(&self, load: Load) -> Load {
        let (clients, rate) = (self.client_range(), self.rate_range());
        Load {
            clients: load.clients.clamp(clients.0, clients.1),
            rate: load.rate.round().max(rate.0).min(rate.1),
            time: self.fixed_time().unwrap_or(load.time),
            timeout: if self.may_raise_timeout() {
                load.timeout.max(self.original.timeout)
            } else {
                self.original.timeout
            },
        }
    }

    pub(super) fn may_raise_timeout(&self) -> bool {
        !self.original.origin.is_stated(Setting::Timeout)
            && !self.original.origin.is_stated(Setting::Recovery)
    }

    /// Builds the plan of a scenario. Its load, workload options and steps are first cut down to what this
    /// search could have drawn, since the scenario may come from a corpus.
    pub(super) fn build_plan(&self, mut scenario: Scenario) -> Plan {
        let load = self.limit_load(scenario.load.unwrap_or(Load::of(self.original)));
        self.limit_shape(&mut scenario.shape, load);
        scenario.load = Some(load);
        scenario.nemesis.schedule.truncate(STEPS_MAX);
        let mut plan = match scenario.apply_to(self.original) {
            Ok(plan) if program(&plan).is_ok() => plan,
            // Some options need a certain number of clients, so fall back to the suite's options and clients.
            _ => {
                scenario.load = Some(Load {
                    clients: self.original.clients,
                    ..load
                });
                scenario.apply_without_shape(self.original)
            }
        };
        plan.workload.allow_unjudged_majority();
        plan
    }

    /// Removes from `shape`, a scenario's workload options, those that a search could not have drawn under this
    /// load. A variation is a set of options that are drawn together, so they stay only if `shape` has all of
    /// them.
    fn limit_shape(&self, shape: &mut Map<String, Json>, load: Load) {
        let mut variations = self.variations(load).concat();
        variations.extend(self.failover_options(load));
        variations.extend(self.update_options());
        variations.retain(|options| {
            option_names(options).all(|name| shape.get(name) == options.get(name))
        });
        shape.retain(|name, _| {
            let is_in_variation = variations.iter().any(|options| options.get(name).is_some());
            let suits_any_workload = name == "bursts" || name == CLIENT_USES;
            is_in_variation || (suits_any_workload && self.original.workload.is_open(name))
        });
    }
}

fn option_names(options: &Json) -> impl Iterator<Item = &String> {
    options
        .as_object()
        .into_iter()
        .flat_map(|options| options.keys())
}
