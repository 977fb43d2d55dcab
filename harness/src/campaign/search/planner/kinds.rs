//! The faults of a plan, grouped into the kinds among which a search chooses.

use std::collections::BTreeSet;

use tribunal_nemesis::profile::{FaultClass, FaultPriority, FaultProfile, FaultScope};
use tribunal_nemesis::schedule::{FaultPlan, Victims};
use tribunal_nemesis::{FaultRequirement, RegisteredFault};
use tribunal_results::history::endpoint::group_name;
use tribunal_results::history::fault_type::{FaultEffect, FaultType};
use tribunal_results::history::holds::HeldUntil;
use tribunal_results::history::times::REACTION_MAX;
use tribunal_results::{ResultClass, RunVerdict};
use tribunal_targets::custom::command::groups::group_of;
use tribunal_targets::target::shape::Hosting;

use crate::suite::plan::{Plan, node_names};
use crate::suite::system_profile::SystemProfile;

/// A cluster gets few runs with random faults. So its crashes at file calls stay due for up to this many runs,
/// while they have points to cover.
pub(super) const SWEEP_RUNS: u32 = 3;

/// One entry of the plan's faults.
#[derive(Clone)]
pub(super) struct FaultChoice {
    pub(super) entry: FaultPlan,
    pub(super) profile: FaultProfile,
    /// The nodes at which the search may aim it; none if the suite or the fault selects them.
    pub(super) victims: Vec<String>,
    /// Whether the system must have recovered from other faults first.
    pub(super) is_exclusive: bool,
    /// The group outside of which it must affect no node or link.
    pub(super) confinement: Option<String>,
}

#[derive(Clone)]
pub(super) struct FaultKind {
    /// One for each group, or a single one.
    pub(super) choices: Vec<FaultChoice>,
    pub(super) name: String,
    pub(super) class: FaultClass,
    pub(super) scope: FaultScope,
    pub(super) priority: FaultPriority,
    pub(super) requirement: Option<FaultRequirement>,
    /// The label of its points, if the fault is aimed.
    pub(super) coverage_label: Option<String>,
    pub(super) uncovered_points: usize,
    pub(super) is_listed: bool,
    /// Whether it is a command that leaves nothing to heal, such as a leadership transfer.
    pub(super) is_action: bool,
    /// The number of runs that were planned for this kind.
    pub(super) run_count: u32,
    /// Whether any run has had it.
    pub(super) is_planned: bool,
    /// Whether a run that was its first turn has ended before the fault came up.
    has_lost_turn: bool,
    /// The number of runs in a row in which it had no effect.
    misses: i32,
    /// Whether any run in which it took effect was decided. Until one is, the search cannot pass.
    is_decided: Option<bool>,
    /// The number of runs that have only repeated a problem which needs it.
    pub(super) repeats: u32,
}

/// Where a kind of fault can have an effect, as far as the plan and its baseline show.
struct FaultReach<'a> {
    requirement: Option<FaultRequirement>,
    /// Whether it is aimed at the requests of nodes, which then decide its victims.
    is_at_requests: bool,
    /// Whether it strikes the disks or clocks of processes that share one directory.
    shares_files: bool,
    /// The groups that write files, if it can affect no others.
    writers: Option<&'a BTreeSet<String>>,
    /// The nodes that use links, if it can affect no others.
    talkers: Option<Vec<String>>,
    /// Whether the baseline had none of the traffic that it strikes.
    lacks_traffic: bool,
}

impl<'a> FaultReach<'a> {
    /// Works out where the fault of `entry` can have an effect. `system` is what the baseline has measured;
    /// without it, no node is ruled out.
    fn new(
        fault: &dyn RegisteredFault,
        entry: &FaultPlan,
        plan: &Plan,
        system: Option<&'a SystemProfile>,
    ) -> Self {
        let requirement = fault.needs(&entry.options);
        let mut reach = Self {
            requirement,
            // An aimed fault strikes either at file calls, which requires a disk, or at requests.
            is_at_requests: fault.as_aimed().is_some() && requirement.is_none(),
            shares_files: requirement.is_some() && plan.hosting().shares_directory(plan.nodes),
            writers: None,
            talkers: None,
            lacks_traffic: false,
        };
        let Some(system) = system else {
            return reach;
        };
        // Processes on one directory coordinate through files that may all be gone when the baseline
        // ends, so the baseline cannot tell which of them write.
        if requirement == Some(FaultRequirement::Disk) && !reach.shares_files {
            reach.writers = Some(&system.writing_groups);
        }
        reach.lacks_traffic = reach.is_at_requests && system.parsed_groups.is_empty();
        if fault.profile().strikes_links() {
            let talkers = system.find_talkers(&node_names(plan));
            reach.lacks_traffic |= talkers.is_empty();
            // Nodes that were all silent in the baseline may still talk now and then, so none is ruled out.
            if !reach.lacks_traffic {
                reach.talkers = Some(talkers);
            }
        }
        reach
    }

    /// Pairs `entry` with the nodes at which a search may aim it, leaving out those that it cannot affect.
    /// `None` if `auto` has chosen a disk fault for nodes that write no files.
    fn build_choice(
        &self,
        entry: &FaultPlan,
        profile: FaultProfile,
        plan: &Plan,
    ) -> Option<FaultChoice> {
        let mut victims = if self.is_at_requests {
            Vec::new()
        } else {
            find_victims(entry, plan)
        };
        let is_exclusive = must_strike_alone(profile, &victims, plan);
        if let Some(writers) = self.writers {
            victims.retain(|node| writers.contains(group_name(node)));
        }
        if let Some(talkers) = &self.talkers {
            victims.retain(|node| talkers.contains(node));
        }
        if entry.is_from_auto() && self.writers.is_some() && victims.is_empty() {
            return None;
        }
        Some(FaultChoice {
            entry: entry.clone(),
            profile,
            victims,
            is_exclusive,
            confinement: None,
        })
    }

    /// Faults that the suite lists itself, or that strike shared files, get a high priority. Those that are
    /// unlikely to have an effect get a low one.
    fn choose_priority(
        &self,
        entry: &FaultPlan,
        profile: FaultProfile,
        plan: &Plan,
    ) -> FaultPriority {
        if !entry.is_from_auto() || self.shares_files {
            FaultPriority::High
        } else if entry.is_on_client_link() {
            rank_on_client_link(entry, plan)
        } else if self.lacks_traffic || plan.tests_only_servers(entry) {
            FaultPriority::Low
        } else {
            profile.priority
        }
    }
}

impl FaultKind {
    /// Groups these faults of the plan by kind, and leaves out the kinds that cannot affect this system.
    pub(super) fn list(
        entries: &[FaultPlan],
        plan: &Plan,
        system: Option<&SystemProfile>,
    ) -> Vec<Self> {
        let entries_by_kind = entries.chunk_by(FaultPlan::is_same_kind);
        let mut kinds: Vec<Self> = entries_by_kind
            .filter_map(|entries| Self::new(entries, plan, system))
            .collect();
        // Of the kinds that crash a node at a file call, `auto` lists the power failure last, and that one
        // subsumes the others. So all but the last get a low priority, unless the suite lists them itself.
        let at_files = kinds.iter_mut().filter(|kind| kind.crashes_at_file_calls());
        for subsumed in at_files.rev().skip(1).filter(|kind| !kind.is_listed) {
            subsumed.priority = FaultPriority::Low;
        }
        kinds
    }

    /// The kind of these entries, which differ only in their victims. `None` if none of them can matter.
    fn new(entries: &[FaultPlan], plan: &Plan, system: Option<&SystemProfile>) -> Option<Self> {
        let first = entries.first()?;
        let fault = plan.nemesis.fault(&first.fault)?;
        // Such a fault pauses the schedule until its victim has lost a lock, which must happen soon enough.
        if first.is_from_auto() && fault.waits_for_effect() && !may_lose_locks(plan) {
            return None;
        }
        let profile = fault.profile();
        let reach = FaultReach::new(fault, first, plan, system);
        let choices: Vec<_> = entries
            .iter()
            .filter_map(|entry| reach.build_choice(entry, profile, plan))
            .collect();
        if choices.is_empty() {
            return None;
        }
        Some(Self {
            choices,
            name: first.label().to_owned(),
            class: profile.class,
            scope: profile.scope,
            priority: reach.choose_priority(first, profile, plan),
            requirement: reach.requirement,
            coverage_label: plan.nemesis.coverage_goal(first).map(|goal| goal.label),
            uncovered_points: 0,
            is_listed: !first.is_from_auto(),
            is_action: first.is_action(),
            run_count: 0,
            is_planned: false,
            has_lost_turn: false,
            misses: 0,
            is_decided: None,
            repeats: 0,
        })
    }

    /// If all faults stay within a group, its nodes can restart although they need other groups.
    pub(super) fn confine_to(&mut self, group: &str, has_links: bool) {
        let can_confine = !matches!(self.class, FaultClass::Damage | FaultClass::ClientPause)
            && (has_links || !matches!(self.scope, FaultScope::Links | FaultScope::Cut))
            && !matches!(
                self.scope,
                FaultScope::Messages | FaultScope::Cluster | FaultScope::External
            );
        for choice in &mut self.choices {
            choice.victims.retain(|node| group_of(node) == Some(group));
            choice.is_exclusive = !can_confine || choice.victims.is_empty();
            choice.confinement = Some(group.to_owned());
        }
    }

    /// What distinguishes it from the other kinds of its plan.
    pub(super) fn identity(&self) -> (String, Option<String>) {
        (self.name.clone(), self.coverage_label.clone())
    }

    /// Whether the two must not be active at once. A fault of links would end the other, and two changes
    /// of members or two commands would each restore what the other has changed.
    pub(super) fn conflicts_with(&self, other: &Self) -> bool {
        use FaultScope::{Cut, Disks, Links, Nodes};
        match (self.scope, other.scope) {
            (Nodes | Disks, _) => false,
            (Links | Cut, Links | Cut) => true,
            (own, other) => own == other,
        }
    }

    /// Whether it splits the replies that a client library reads.
    pub(super) fn splits_replies(&self) -> bool {
        self.priority == FaultPriority::High && self.is_on_client_link()
    }

    pub(super) fn is_on_client_link(&self) -> bool {
        (self.choices.iter()).all(|choice| choice.entry.is_on_client_link())
    }

    pub(super) fn strikes_holder(&self) -> bool {
        tribunal_nemesis::find(&self.name).is_some_and(|it| it.waits_for_effect())
    }

    pub(super) fn is_of_disks(&self) -> bool {
        self.requirement == Some(FaultRequirement::Disk)
    }

    pub(super) const fn is_aimed(&self) -> bool {
        self.coverage_label.is_some()
    }

    pub(super) fn crashes_at_file_calls(&self) -> bool {
        self.is_aimed() && self.class == FaultClass::Crash && self.requirement.is_some()
    }

    fn has_unfinished_sweep(&self) -> bool {
        self.crashes_at_file_calls()
            && self.priority > FaultPriority::Low
            && self.uncovered_points > 0
            && self.run_count < SWEEP_RUNS
    }

    /// An aimed fault needs a run of its own, and so does a listed one that has had no effect beside others.
    pub(super) const fn needs_turn(&self) -> bool {
        let is_in_doubt = self.is_listed && self.is_decided.is_none() && self.misses > 0;
        if self.is_aimed() || is_in_doubt {
            self.run_count == 0
        } else {
            !self.is_planned
        }
    }

    pub(super) fn is_overdue(&self, is_replicated: bool) -> bool {
        self.needs_turn() || (is_replicated && self.has_unfinished_sweep())
    }

    pub(super) fn changes_members(&self) -> bool {
        FaultType::of(&self.name).has(FaultEffect::ChangesVoters)
    }

    /// Whether the suite lists it and it has had no effect yet, or it is an untried change of members.
    pub(super) fn lacks_result(&self) -> bool {
        (self.is_listed && self.is_decided.is_none())
            || (self.changes_members() && self.is_untried())
    }

    /// Whether no finished run has injected it, or has tried to.
    const fn is_untried(&self) -> bool {
        self.is_decided.is_none() && self.misses == 0
    }

    /// Whether a schedule can say when the fault strikes, regardless of other faults. Aimed faults and
    /// `overtake` wait for events of their own choice; a schedule gives any other fault such events.
    pub(super) fn is_combinable(&self) -> bool {
        !self.is_aimed()
            && self.scope != FaultScope::Messages
            && self.choices.iter().any(|choice| !choice.is_exclusive)
    }

    /// Whether the suite lists it, no run has had it, and no schedule can.
    pub(super) fn needs_own_run(&self) -> bool {
        self.is_listed && !self.is_planned && !self.is_combinable()
    }

    /// Replicas mask single faults at most requests, so that these points are less urgent.
    pub(super) fn weight(&self, is_replicated: bool) -> f64 {
        // No other fault can stand in for these. Points are unknown until a run with them has ended.
        let has_open_work = self.uncovered_points > 0
            || (self.is_aimed() && self.is_decided.is_none())
            || (self.class == FaultClass::ClientPause && !self.strikes_holder());
        // The bonus fades, since some points are never covered.
        let bonus = if has_open_work
            && !(is_replicated && self.is_aimed() && self.scope != FaultScope::Disks)
        {
            // A run covers only a few points.
            let runs_needed = if is_replicated {
                1
            } else {
                self.uncovered_points.div_ceil(3).clamp(1, 4)
            };
            16.0 * runs_needed as f64 / f64::from(4 + self.run_count)
        } else {
            0.0
        };
        let is_blind_power_loss = (self.class, self.scope)
            == (FaultClass::Crash, FaultScope::Disks)
            && !self.is_aimed()
            && !self.is_listed;
        let priority = if self.is_decided == Some(false) {
            FaultPriority::High
        } else if is_blind_power_loss && !is_replicated {
            // Without peers, only the file calls around it matter, at which the aimed fault strikes.
            self.priority.min(FaultPriority::Medium)
        } else {
            self.priority
        };
        f64::from(priority as u8) * (1.0 + bonus) * self.success()
    }

    /// Falls from 1 as runs show that it has no effect, or only a known one.
    pub(super) fn success(&self) -> f64 {
        1.0 / f64::from(1 + self.misses).powi(2) / f64::from(1 + self.repeats)
    }

    pub(super) const fn has_effect(&self) -> bool {
        self.is_decided.is_some() && self.misses < 3
    }

    pub(super) fn record_effect(&mut self, plan: &Plan, verdict: &RunVerdict) {
        let evidence = &verdict.evidence;
        if evidence.faults_bitten.contains_key(&self.name) {
            self.misses = 0;
            self.is_decided = self
                .is_decided
                .max(Some(verdict.class != ResultClass::Inconclusive));
        } else if evidence.faults_idle.contains_key(&self.name)
            || evidence.skip_reasons.contains_key(&self.name)
        {
            self.misses += 1;
        } else if self.is_untried()
            && !self.has_lost_turn
            && plan
                .nemesis
                .faults
                .iter()
                .any(|entry| entry.label() == self.name)
        {
            (self.is_planned, self.has_lost_turn) = (false, true);
        }
    }
}

/// Whether the system must have recovered from other faults before this one strikes. `victims` is empty if the
/// suite or the fault selects the nodes.
fn must_strike_alone(profile: FaultProfile, victims: &[String], plan: &Plan) -> bool {
    // Without `auto`, neither a command nor a crash of unknown nodes is known to be harmless.
    let is_command = profile.scope == FaultScope::External;
    let crashes_unknown_nodes = profile.class == FaultClass::Crash && victims.is_empty();
    if !plan.origin.is_auto && (is_command || crashes_unknown_nodes) {
        return true;
    }
    match profile.class {
        FaultClass::Slowdown | FaultClass::Outage => false,
        FaultClass::Crash => may_restart_dependent(victims, plan),
        FaultClass::Damage | FaultClass::ClientPause => true,
    }
}

/// Whether the lock of a struck holder is freed within a run: with its session, or after a short lease.
fn may_lose_locks(plan: &Plan) -> bool {
    let has_short_lease =
        |profile: &SystemProfile| profile.lease.is_some_and(|lease| lease.0 <= REACTION_MAX);
    plan.held_until() == HeldUntil::Session
        || plan.origin.profile.as_ref().is_none_or(has_short_lease)
}

/// Aimed faults already delay the requests of clients, and lose their replies. But none splits them. If the
/// servers are ready-made, this link is where the user's code can fail.
fn rank_on_client_link(entry: &FaultPlan, plan: &Plan) -> FaultPriority {
    match entry.fault_type() {
        FaultType::Stall if !plan.shape().client.has_adapter => FaultPriority::Medium,
        FaultType::Stall => FaultPriority::High,
        _ if plan.has_only_ready_made_servers() => FaultPriority::Medium,
        _ => FaultPriority::Low,
    }
}

fn find_victims(entry: &FaultPlan, plan: &Plan) -> Vec<String> {
    let victims = entry.victims();
    let is_open = victims == Victims::Any && !entry.has_direction();
    let group = victims.group().filter(|_| entry.is_from_auto());
    let mut nodes = node_names(plan);
    nodes.retain(|node| is_open || (group.is_some() && group_of(node) == group));
    nodes
}

/// Whether a victim may need other nodes in order to start. It may then rightly exit if another fault
/// keeps it from them, as when its migration cannot reach the database.
fn may_restart_dependent(victims: &[String], plan: &Plan) -> bool {
    let is_struck = |group: &str| {
        victims.is_empty() || victims.iter().any(|node| group_of(node) == Some(group))
    };
    let mut groups = plan.shape().groups.into_iter();
    plan.hosting() == Hosting::Compose
        || groups.any(|(name, group)| is_struck(&name) && !group.needs.is_empty())
}
