//! Turns a draft into a plan: reads each field, and checks the parts against each other and against
//! the catalogue, so that no run starts that could have no result.

mod faults;

use serde_json::Value as Json;
use tribunal_nemesis::fabric;
use tribunal_nemesis::schedule::{OwnFaults, StepAction};
use tribunal_results::{NodeId, OperationKind, gates, options};
use tribunal_targets::custom::command::template::stray_variable;
use tribunal_workloads::WorkloadContext;

use super::Overrides;
use super::catalogue::{Catalogue, PlanParts, TargetEntry, WorkloadEntry};
use super::error::{SuiteProblem, SuiteProblems};
use super::expand::{self, PlanDraft};
use super::locate::{EntryPart, PathSegment, ValuePath};
use super::plan::{Plan, client_nodes, node_names};

/// Reads a draft, and checks the plan unless its run `is_over`. It may have no name or seed.
pub(super) fn resolve(
    suite: &str,
    draft: &PlanDraft<'_>,
    catalogue: &Catalogue,
    overrides: &Overrides,
    is_over: bool,
    problems: &mut SuiteProblems,
) -> Plan {
    let mut resolver = Resolver {
        draft,
        catalogue,
        problems,
    };
    let mut plan = resolver.read();
    suite.clone_into(&mut plan.suite);
    plan.parts = catalogue.parts.clone();
    plan.nemesis.own = OwnFaults(catalogue.parts.faults.clone());
    overrides.apply(&mut plan);
    if is_over {
        return plan;
    }
    if let Some((target, workload)) = resolver.check_names(&plan) {
        resolver.check(&mut plan, target, workload);
    }
    plan
}

fn at(field: &str) -> ValuePath {
    ValuePath::default().key(field)
}

struct Resolver<'a> {
    draft: &'a PlanDraft<'a>,
    catalogue: &'a Catalogue,
    problems: &'a mut SuiteProblems,
}

impl<'a> Resolver<'a> {
    /// Reads all fields. An invalid one is reported, and gets its default.
    fn read(&mut self) -> Plan {
        for needed in ["target", "workload"] {
            if !self.draft.fields.contains_key(needed) {
                let problem = SuiteProblem::new(format!("a run needs a `{needed}`"))
                    .at(self.draft.path.clone())
                    .help("give it in the run, in its matrix, or under `defaults`");
                self.problems.push(problem);
            }
        }
        let given = self.draft.fields.iter();
        let given = given.filter(|(field, given)| match wrong_list(field, given.value) {
            Some(problem) => {
                self.problems.push(problem.under(&given.path));
                false
            }
            None => true,
        });
        let full =
            given.map(|(field, given)| ((*field).to_owned(), expand::full(field, given.value)));
        let mut fields = Json::Object(full.collect());
        loop {
            let problem = match options::decode::<Plan>(&fields) {
                Ok(plan) => return plan,
                Err(error) => SuiteProblem::from(error),
            };
            let field = problem.path.split_key().map(|(field, _)| field.to_owned());
            self.refuse(self.with_names(problem));
            let rest = fields.as_object_mut().zip(field);
            if rest
                .and_then(|(fields, field)| fields.remove(&field))
                .is_none()
            {
                return Plan::default();
            }
        }
    }

    /// Lists the names that exist if one is missing.
    fn with_names(&self, problem: SuiteProblem) -> SuiteProblem {
        let field = problem.path.split_key().map(|(field, _)| field);
        let names = match field {
            Some("target") => names(&self.catalogue.targets, |target| target.name),
            Some("workload") => names(&self.catalogue.workloads, |workload| workload.name),
            Some("nemesis") => names(&self.catalogue.faults, |fault| fault.name),
            _ => return problem,
        };
        match problem.title.as_str() {
            "missing key `type`" => problem.help(format!("available: {}", names.join(", "))),
            title if field == Some("target") && title.starts_with("unknown key") => {
                problem.help("options of the target go under `options`")
            }
            _ => problem,
        }
    }

    /// Reports a problem whose path begins with a field of the run.
    fn refuse(&mut self, problem: SuiteProblem) {
        let given = problem.path.split_key().and_then(|(field, rest)| {
            let given = self.draft.fields.get(field)?;
            Some(given.path.join(&expand::written(given.value, &rest)))
        });
        let path = given.unwrap_or_else(|| self.draft.path.clone());
        self.problems.push(problem.at(path));
    }

    /// Reports unknown names. Returns the target and the workload if they exist.
    fn check_names(&mut self, plan: &Plan) -> Option<(&'a TargetEntry, &'a WorkloadEntry)> {
        let catalogue = self.catalogue;
        let faults = plan.nemesis.faults.iter().enumerate();
        let faults = faults.map(|(i, fault)| (fault_at(i).key("type"), &fault.fault));
        let steps = plan.nemesis.schedule.iter().enumerate();
        let steps = steps.map(|(i, step)| match &step.act {
            StepAction::Drawn(fault) => (step_at(i).key("type"), &fault.fault),
            StepAction::Given { injection } => {
                (step_at(i).key("injection").key("fault"), &injection.fault)
            }
        });
        for (path, name) in faults.chain(steps) {
            if catalogue.fault(name).is_none() {
                let known = names(&catalogue.faults, |fault| fault.name);
                self.refuse(SuiteProblem::unknown("fault", name, &known).at(path));
            }
        }
        let target = catalogue.target(&plan.target.target);
        let workload = catalogue.workload(&plan.workload.workload);
        for (field, name, known) in [
            (
                "target",
                &plan.target.target,
                names(&catalogue.targets, |one| one.name),
            ),
            (
                "workload",
                &plan.workload.workload,
                names(&catalogue.workloads, |one| one.name),
            ),
        ] {
            // A missing name was reported before.
            if !name.is_empty() && !known.contains(&name.as_str()) {
                self.refuse(SuiteProblem::unknown(field, name, &known).at(at(field).key("type")));
            }
        }
        if let (Some(target), Some(name)) = (target, &plan.target.bug)
            && target.bug(name).is_none()
        {
            let known = names(&target.bugs, |bug| bug.name);
            let problem = SuiteProblem::unknown("planted bug", name, &known);
            self.refuse(problem.at(at("target").key("bug")));
        }
        target.zip(workload)
    }

    /// Takes the number of nodes from the target, if it has groups of them.
    fn count_nodes(&mut self, plan: &mut Plan) {
        let count = node_names(plan).len();
        let is_given =
            self.draft.fields.contains_key("nodes") || plan.nodes != Plan::default().nodes;
        if count != plan.nodes && is_given {
            let title = format!(
                "the groups of the target have {count} nodes, not {}",
                plan.nodes
            );
            let help = "leave `nodes` out, or change `count` in a group";
            self.refuse(SuiteProblem::new(title).help(help).at(at("nodes")));
        }
        plan.nodes = count;
    }

    /// Checks that the parts fit together.
    fn check(&mut self, plan: &mut Plan, target: &TargetEntry, workload: &WorkloadEntry) {
        self.count_nodes(plan);
        let nodes: Vec<NodeId> = node_names(plan)
            .iter()
            .map(|name| name.as_str().into())
            .collect();
        let understood = match (target.check)(&plan.target.options, &nodes) {
            Ok(understood) => understood,
            Err(error) => {
                self.refuse(SuiteProblem::from(error).under(&at("target").key("options")));
                target.operations.clone()
            }
        };
        if let Some(mut problem) = lacking((target, &understood), workload, self.catalogue) {
            if let Some(given) = self.draft.fields.get("target") {
                problem = problem.related(given.path.clone(), "this target");
            }
            self.refuse(problem.at(at("workload")));
            return;
        }
        if let Err((title, help)) = plan.settle_versions() {
            let field = if plan.versions.is_some() {
                "versions"
            } else {
                "target"
            };
            self.refuse(SuiteProblem::new(title).help(help).at(at(field)));
        }
        self.check_options(plan, understood, workload);
        if let Err(title) = plan.topology.check(&nodes, target.shape) {
            self.refuse(SuiteProblem::new(title).at(at("topology")));
        }
        self.check_gates(plan);
        self.check_fabric(plan, target);
        self.check_variables(plan);
        self.expect_possible_evidence(plan, workload);
        self.check_faults_can_happen(plan, nodes, workload);
        if self.draft.fields.contains_key("expect") {
            self.check_expected(plan, workload);
        } else {
            self.expect_planted_bug(plan, target);
        }
    }

    fn check_options(
        &mut self,
        plan: &Plan,
        understood: Vec<OperationKind>,
        workload: &WorkloadEntry,
    ) {
        if let Err(error) = (workload.check)(&plan.workload.options, &setting(plan, understood)) {
            self.refuse(SuiteProblem::from(error).under(&at("workload")));
        }
        let faults = plan.nemesis.faults.iter().enumerate();
        let faults = faults.map(|(i, fault)| (fault_at(i), fault));
        let steps = plan.nemesis.schedule.iter().enumerate();
        let drawn = steps.filter_map(|(i, step)| match &step.act {
            StepAction::Drawn(fault) => Some((step_at(i), fault)),
            StepAction::Given { .. } => None,
        });
        for (path, fault) in faults.chain(drawn) {
            let entry = self.catalogue.fault(&fault.fault);
            if let Some(Err(error)) = entry.map(|entry| (entry.check)(&fault.options)) {
                self.refuse(SuiteProblem::from(error).under(&path));
            }
        }
        self.check_steps(plan);
        self.check_forks(plan);
    }

    /// Rejects variables, except in what describes a system, in the fault `command`, and in the parts
    /// of a test.
    fn check_variables(&mut self, plan: &Plan) {
        let PlanParts {
            targets, workloads, ..
        } = &self.catalogue.parts;
        let target = plan.target.target.as_str();
        let is_own_target = targets.iter().any(|own| own.name() == target);
        let is_own_workload = (workloads.iter()).any(|own| own.name() == plan.workload.workload);
        let draft = self.draft;
        for (field, given) in &draft.fields {
            let has_variables = match *field {
                "target" => ["command", "compose", "running"].contains(&target) || is_own_target,
                "nemesis" => plan.faults().kinds().any(|fault| fault == "command"),
                "workload" => is_own_workload,
                _ => false,
            };
            let stray = first_variable(given.value).filter(|(_, name)| {
                // Whether the run has versions was checked.
                !has_variables && (*field, *name) != ("target", "version")
            });
            if let Some((path, name)) = stray {
                let title = format!("`{{{{{name}}}}}` has no value here");
                let help = "variables stand for something in the options of the target or the fault `command` only";
                self.problems.push(
                    SuiteProblem::new(title)
                        .help(help)
                        .at(given.path.join(&path)),
                );
            }
        }
    }

    /// Unless the suite sets them, lowers the required evidence to what the clients can show.
    fn expect_possible_evidence(&self, plan: &mut Plan, workload: &WorkloadEntry) {
        let given = self.draft.fields.get("evidence").map(|given| given.value);
        let is_given = |floor: &str| given.is_some_and(|given| given.get(floor).is_some());
        let own = plan.parts.workload(&plan.workload.workload);
        let enough = own.and_then(|workload| workload.ok_operations());
        let evidence = &mut plan.evidence;
        if !is_given("cross_observations") {
            let is_alone = plan.clients == 1;
            evidence.cross_observations = if is_alone {
                0
            } else {
                workload.cross_observations
            };
        }
        if let Some(enough) = enough.filter(|_| !is_given("ok_operations")) {
            evidence.ok_operations = enough;
        }
        // A test template may have a single driver, and no command for the end of the run.
        let is_template = own.is_some_and(|it| it.checkers().contains(&"test-commands"));
        if !is_given("concurrency") {
            let clients = if is_template { 1 } else { plan.clients as u64 };
            evidence.concurrency = evidence.concurrency.min(clients);
        }
        if is_template && !is_given("final_reads") {
            evidence.final_reads = 0;
        }
    }

    /// Checks that gates have known metrics, and can be met.
    fn check_gates(&mut self, plan: &Plan) {
        for (name, gate) in &plan.gates {
            let path = at("gates").key(name.as_str());
            let Some(figure) = gates::find(name) else {
                let known = names(&gates::FIGURES, |figure| figure.name);
                self.refuse(
                    SuiteProblem::unknown("gate", name, &known)
                        .at(path)
                        .on(EntryPart::Key),
                );
                continue;
            };
            let mut bounds = Vec::new();
            for (key, bound) in [("min", &gate.min), ("max", &gate.max)] {
                match bound.as_ref().map(|bound| figure.unit.read(bound)) {
                    Some(Ok(bound)) => bounds.push(bound),
                    Some(Err(title)) => self.refuse(SuiteProblem::new(title).at(path.key(key))),
                    None => {}
                }
            }
            if gate.min.is_none() && gate.max.is_none() {
                let example = match (figure.unit, figure.more_is_better) {
                    (gates::MetricUnit::Count, _) => "{min: 100}",
                    (gates::MetricUnit::Share, true) => "{min: 99%}",
                    (gates::MetricUnit::Share, false) => "{max: 2%}",
                    (gates::MetricUnit::Time, _) => "{max: 5s}",
                };
                let title = format!("the gate `{name}` needs a `min` or a `max`");
                let help = format!("write `{name}: {example}`");
                self.refuse(SuiteProblem::new(title).help(help).at(path));
            } else if let [min, max] = bounds[..]
                && min > max
            {
                let title =
                    format!("the gate `{name}` cannot be met: its `min` is above its `max`");
                self.refuse(
                    SuiteProblem::new(title)
                        .at(path.key("min"))
                        .on(EntryPart::Entry),
                );
            }
        }
    }

    /// Checks that the fabric supports the target and the faults.
    fn check_fabric(&mut self, plan: &mut Plan, target: &TargetEntry) {
        if (target.needs_own_address)(&plan.target.options)
            && plan.fabric != fabric::FabricKind::Switch
        {
            if self.draft.fields.contains_key("fabric") {
                let title = format!("each node of `{}` needs an address of its own", target.name);
                let problem =
                    SuiteProblem::new(title).help("write `fabric: switch`, or leave it out");
                self.refuse(problem.at(at("fabric")));
            }
            plan.fabric = fabric::FabricKind::Switch;
        }
        if plan.messages && plan.fabric == fabric::FabricKind::Switch {
            let title = "a switch carries packets, and cannot follow messages";
            let help = "write `fabric: proxy`, or leave `messages` out";
            self.refuse(SuiteProblem::new(title).help(help).at(at("messages")));
        }
        for (i, fault) in plan.nemesis.faults.iter().enumerate() {
            let entry = self.catalogue.fault(&fault.fault);
            let only_on = entry.and_then(|entry| entry.only_on);
            if let Some(needed) = only_on.filter(|needed| *needed != plan.fabric) {
                let (fault, given) = (&fault.fault, plan.fabric);
                let title = format!("the fault `{fault}` needs `fabric: {needed}`, not {given}");
                self.refuse(SuiteProblem::new(title).at(fault_at(i)));
            }
        }
    }

    fn check_expected(&mut self, plan: &Plan, workload: &WorkloadEntry) {
        for (i, anomaly) in plan.expect.iter().enumerate() {
            if !workload.anomalies.contains(&anomaly.as_str()) {
                let mut problem = SuiteProblem::unknown("anomaly", anomaly, &workload.anomalies);
                let name = workload.name;
                problem.title = format!("no checker of workload {name} reports `{anomaly}`");
                self.refuse(problem.at(at("expect").item(i)));
            }
        }
    }

    /// Expects the anomalies of a planted bug, unless the suite says what to expect.
    fn expect_planted_bug(&mut self, plan: &mut Plan, target: &TargetEntry) {
        let Some(bug) = plan.target.bug.as_deref().and_then(|name| target.bug(name)) else {
            return;
        };
        let otherwise = "or say with `expect` what else must be found (`valid`: nothing)";
        if bug.workload != plan.workload.workload {
            let (name, workload) = (bug.name, bug.workload);
            let title = format!("the bug `{name}` shows under workload {workload}");
            let help = format!("write `workload: {workload}`, {otherwise}");
            self.refuse(SuiteProblem::new(title).help(help).at(at("workload")));
        }
        let asked = |fault: &&str| plan.nemesis.kinds().any(|kind| kind == *fault);
        if !bug.faults.is_empty() && !bug.faults.iter().any(asked) {
            let faults = bug.faults.join(", ");
            let title = format!("the bug `{}` shows only under {faults}", bug.name);
            let help = format!("add `nemesis: [{faults}]`, {otherwise}");
            self.refuse(SuiteProblem::new(title).help(help).at(at("nemesis")));
        }
        plan.expect = bug
            .anomalies
            .iter()
            .map(|&anomaly| anomaly.to_owned())
            .collect();
    }
}

/// Rejects lists that serde would read as the fields of a struct.
fn wrong_list(field: &str, value: &Json) -> Option<SuiteProblem> {
    let items = value.as_array()?;
    match field {
        "expect" if items.is_empty() => {
            let problem = SuiteProblem::new("`expect` is an empty list");
            Some(problem.help("write `expect: valid` instead"))
        }
        "target" | "topology" | "evidence" | "judge" | "finding" => {
            Some(SuiteProblem::new(format!("`{field}` must not be a list")))
        }
        _ => None,
    }
}

fn first_variable(value: &Json) -> Option<(ValuePath, &str)> {
    let within = |step: PathSegment, value| {
        let (path, name) = first_variable(value)?;
        Some((ValuePath::default().step(step).join(&path), name))
    };
    match value {
        Json::String(text) => Some((ValuePath::default(), stray_variable(text)?)),
        Json::Array(items) => {
            let mut items = items.iter().enumerate();
            items.find_map(|(i, item)| within(PathSegment::Item(i), item))
        }
        Json::Object(map) => {
            let mut entries = map.iter();
            entries.find_map(|(key, value)| within(PathSegment::Key(key.clone()), value))
        }
        _ => None,
    }
}

fn fault_at(i: usize) -> ValuePath {
    at("nemesis").key("faults").item(i)
}

fn step_at(i: usize) -> ValuePath {
    at("nemesis").key("schedule").item(i)
}

fn names<T>(entries: &[T], name: impl Fn(&T) -> &'static str) -> Vec<&'static str> {
    entries.iter().map(name).collect()
}

fn setting(plan: &Plan, available: Vec<OperationKind>) -> WorkloadContext {
    WorkloadContext {
        clients: plan.clients,
        nodes: client_nodes(plan).len(),
        available,
        time_limit: u64::try_from(plan.time.0.as_nanos()).unwrap_or(u64::MAX),
        rate: plan.rate,
        seed: plan.seed,
    }
}

fn names_of<'a, T: 'a>(
    entries: impl Iterator<Item = &'a T>,
    name: impl Fn(&T) -> &'static str,
) -> String {
    entries.map(name).collect::<Vec<_>>().join(", ")
}

/// The problem if the target lacks operations that the workload needs.
fn lacking(
    (target, understood): (&TargetEntry, &[OperationKind]),
    workload: &WorkloadEntry,
    catalogue: &Catalogue,
) -> Option<SuiteProblem> {
    let missing = workload.lacks(understood);
    if missing.is_empty() {
        return None;
    }
    let joined = |kinds: &[OperationKind]| {
        kinds
            .iter()
            .map(|k| k.name())
            .collect::<Vec<_>>()
            .join(", ")
    };
    let can = |target: &&TargetEntry| workload.lacks(&target.operations).is_empty();
    let able = catalogue.targets.iter().filter(can);
    let able = names_of(able.filter(|other| other.name != target.name), |other| {
        other.name
    });
    let mut help = vec![match able.as_str() {
        "" => "no target can".to_owned(),
        able => format!("targets that can: {able}"),
    }];
    // With other options, the target would support them.
    if can(&target) {
        let others = catalogue.workloads.iter();
        let runs = others.filter(|other| other.lacks(understood).is_empty());
        let runs = names_of(runs, |other| other.name);
        if !runs.is_empty() {
            help.insert(0, format!("workloads that it can run: {runs}"));
        }
        let needed = match &workload.instead[..] {
            [] => format!("describe {}", joined(&missing)),
            instead => format!("describe at least {}", joined(instead)),
        };
        help.insert(0, format!("{needed} in the options of {}", target.name));
    }
    let title = format!(
        "workload {} needs {}, which target {} does not understand",
        workload.name,
        joined(&missing),
        target.name
    );
    Some(SuiteProblem::new(title).help(help.join("; ")))
}
