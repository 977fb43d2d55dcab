//! Sets the default pace of a plan's faults, and checks that they can happen and that the triggers
//! of its steps are valid.

use tribunal_nemesis::Requirement;
use tribunal_nemesis::profile::FaultScope;
use tribunal_nemesis::schedule::{
    self, AwaitedEvents, CUES, Conditions, EventRole, FaultPlan, FaultSetting, StepAction,
    StepEvent, StepStart,
};
use tribunal_results::NodeId;
use tribunal_results::history::fault_type::FaultType;
use tribunal_results::options::DurationRange;
use tribunal_targets::custom::command::groups::group_of;

use super::{Resolver, fault_path, field_path, step_path};
use crate::suite::catalogue::WorkloadEntry;
use crate::suite::error::SuiteProblem;
use crate::suite::locate::ValuePath;
use crate::suite::plan::{Plan, all_node_names};

/// The default pace of a plan that has only aimed faults. They need no time to take effect, and
/// have many points to try.
pub(crate) const AIMED_QUIET: DurationRange = DurationRange::millis(50, 150);
pub(crate) const AIMED_HOLD: DurationRange = DurationRange::millis(1, 20);
/// The default of `coverage.within` in a plan without a `time`.
const COVERAGE_TIME: &str = "60s";

/// Lets a plan go on until its points are covered, if it has only aimed faults or requires that.
pub(super) fn run_until_covered(plan: &mut Plan) {
    let nemesis = &mut plan.nemesis;
    let goals = Vec::from_iter(
        nemesis
            .faults
            .iter()
            .map(|entry| nemesis.coverage_goal(entry)),
    );
    let are_all_aimed = goals.iter().all(Option::is_some);
    for (entry, goal) in nemesis.faults.iter_mut().zip(goals) {
        if goal.is_some_and(|goal| goal.within.is_none() && (are_all_aimed || goal.is_required)) {
            entry.cover_within(COVERAGE_TIME);
        }
    }
}

/// Fails if the plan's nodes share a directory, and this built-in fault does not support that. A disk
/// fault would change files under the other nodes, and a network fault would separate a client from the
/// process that it is part of.
pub(super) fn check_sharing(plan: &Plan, name: &str) -> Result<(), &'static str> {
    let scope = tribunal_nemesis::find(name).map(|fault| fault.profile().scope);
    if plan.hosting().shares_directory(plan.nodes)
        && !matches!(scope, None | Some(FaultScope::Nodes | FaultScope::External))
    {
        return Err("the nodes share one directory, and have no disk or network of their own");
    }
    Ok(())
}

impl Resolver<'_> {
    pub(super) fn check_shared_faults(&mut self, plan: &Plan) {
        for name in plan.faults_including_forks().kinds() {
            if let Err(reason) = check_sharing(plan, name) {
                let problem = SuiteProblem::new(format!("`{name}` cannot happen: {reason}"));
                let help = "move this fault to a run with `nodes: 1`";
                self.report_problem(problem.help(help).at(field_path("nemesis")));
            }
        }
    }

    pub(super) fn quicken_aimed_faults(&self, plan: &mut Plan) {
        let nemesis = &mut plan.nemesis;
        let is_aimed = |it: &FaultPlan| {
            nemesis
                .fault(&it.fault)
                .is_some_and(|it| it.as_aimed().is_some())
        };
        if nemesis.faults.is_empty() || !nemesis.faults.iter().all(is_aimed) {
            return;
        }
        let is_given = |field| {
            (self.draft.fields.get("nemesis")).is_some_and(|it| it.value.get(field).is_some())
        };
        if !is_given("quiet") {
            nemesis.quiet = AIMED_QUIET;
        }
        if !is_given("hold") {
            nemesis.hold = AIMED_HOLD;
        }
    }

    /// Sets `outlast_lease` for each fault `hold` to which the suite gives no duration.
    pub(super) fn let_holds_outlast_leases(&self, plan: &mut Plan) {
        let nemesis = &mut plan.nemesis;
        let mut own = nemesis.own.0.iter();
        if own.any(|it| FaultType::of(it.name()) == FaultType::Hold) {
            return;
        }
        let written = self.draft.fields.get("nemesis");
        let is_given =
            |pointer: &str| written.is_some_and(|it| it.value.pointer(pointer).is_some());
        let random = nemesis.faults.iter_mut().filter(|_| !is_given("/hold"));
        let steps = nemesis.schedule.iter_mut().enumerate();
        let scheduled = steps.filter_map(|(i, step)| match &mut step.act {
            StepAction::Drawn(entry) if !is_given(&format!("/schedule/{i}/hold")) => Some(entry),
            _ => None,
        });
        for entry in random.chain(scheduled) {
            if entry.fault_type() == FaultType::Hold {
                entry.set_default(FaultSetting::OutlastLease(true));
            }
        }
    }

    /// Rejects faults that can never be injected in this plan, unless the plan's minimum evidence
    /// lets it pass without them.
    pub(super) fn check_faults_can_happen(
        &mut self,
        plan: &Plan,
        nodes: Vec<NodeId>,
        workload: &WorkloadEntry,
    ) {
        let mut lacks = plan.unmet_requirements();
        let is_external = lacks.contains(&Requirement::OwnNodes);
        let may_be_missed = plan.evidence.faults_of_each == 0 && !is_external;
        if may_be_missed || plan.nemesis.kinds().next().is_none() {
            return;
        }
        if !workload.takes_locks() {
            lacks.push(Requirement::Locks);
        }
        let conditions = Conditions { nodes, lacks };
        let faults = plan.nemesis.faults.iter().enumerate();
        let faults = faults.map(|(i, fault)| (fault_path(i), fault.clone()));
        let steps = plan.nemesis.schedule.iter().enumerate();
        let steps = steps.filter_map(|(i, step)| Some((step_path(i), step.drawn_fault()?)));
        for (path, fault) in faults.chain(steps) {
            // `rehearse` tries to plan the fault against simulated nodes; no process is started.
            if let Err(reason) = plan.nemesis.rehearse(&fault, &conditions) {
                let help = "remove the fault, or write `evidence: {faults_of_each: 0}` to let the run \
                            pass without it";
                self.report_problem(SuiteProblem::new(reason).help(help).at(path));
            }
        }
    }

    pub(super) fn check_forks(&mut self, plan: &Plan) {
        let machine = plan.deterministic.as_ref();
        let forks = machine.map(|machine| &*machine.forks).unwrap_or_default();
        for (i, fork) in forks.iter().enumerate() {
            let path = field_path("deterministic")
                .key("forks")
                .item(i)
                .key("nemesis");
            let Some(nemesis) = &fork.nemesis else {
                continue;
            };
            if let Err(error) = schedule::check(nemesis) {
                self.report_problem(SuiteProblem::from(error).nested_under(&path));
            }
            if !nemesis.schedule.is_empty() {
                let problem = SuiteProblem::new("a fork's `nemesis` cannot have a `schedule`");
                self.report_problem(
                    problem
                        .help("use `faults` instead")
                        .at(path.key("schedule")),
                );
            }
        }
    }

    /// Checks the events that steps wait for, and the nodes that they name.
    pub(super) fn check_steps(&mut self, plan: &Plan) {
        let nodes = all_node_names(plan);
        let known: Vec<&str> = nodes.iter().map(String::as_str).collect();
        for (i, step) in plan.nemesis.schedule.iter().enumerate() {
            let mut named: Vec<(ValuePath, &str)> = Vec::new();
            if let StepStart::When(trigger) = &step.start {
                if let Err(title) = trigger.check() {
                    self.report_problem(
                        SuiteProblem::new(title)
                            .help(format!("write {CUES}"))
                            .at(step_path(i)),
                    );
                }
                named.extend(trigger.node().map(|node| (step_path(i), node)));
            }
            if let Some(fault) = step.find_dangling_reference(&plan.nemesis.schedule[..i]) {
                let problem = SuiteProblem::new(format!("no earlier step has the type `{fault}`"));
                let help = "`struck` and `healed` name the `type` of a step above this one";
                self.report_problem(problem.help(help).at(step_path(i)));
            }
            let watched = EventRole::ALL.map(|role| {
                let events = step.events(role).unwrap_or_else(|error| {
                    self.report_problem(SuiteProblem::from(error).nested_under(&step_path(i)));
                    AwaitedEvents::default()
                });
                (role.key(), events)
            });
            let is_group = |name: &str| known.iter().any(|node| group_of(node) == Some(name));
            for (key, events) in &watched {
                let names = events.0.iter().flat_map(StepEvent::watched);
                let names = names.filter(|name| !is_group(name));
                named.extend(names.map(|name| (step_path(i).key(*key), name)));
            }
            if let StepAction::Given { injection } = &step.act {
                let nodes = injection.nodes.iter().enumerate();
                let at = step_path(i).key("injection").key("nodes");
                named.extend(nodes.map(|(n, node)| (at.item(n), &**node)));
            }
            let unknown = named.into_iter().find(|(_, node)| !known.contains(node));
            if let Some((path, node)) = unknown {
                self.report_problem(SuiteProblem::unknown_name("node", node, &known).at(path));
            }
        }
    }
}
