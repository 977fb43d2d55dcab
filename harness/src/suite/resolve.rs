//! Turns a draft into a plan: parses each field, and checks the parts against each other and
//! against the catalogue, so that a run that cannot give a result never starts.

mod arguments;
mod auto;
pub(super) mod faults;
mod gates;
mod operations;

use std::collections::BTreeSet;

use serde_json::Value as Json;
use tribunal_nemesis::fabric;
use tribunal_nemesis::schedule::{OwnFaults, StepAction};
use tribunal_results::history::fault_type::FaultType;
use tribunal_results::text::join;
use tribunal_results::{NodeId, OperationKind, options};
use tribunal_targets::custom::command::template::stray_variable;
use tribunal_targets::target::shape::Hosting;

pub(super) use self::auto::{AutoOptions, DEFAULT_READY};
use super::catalogue::{Catalogue, PlanParts, TargetEntry, WorkloadEntry};
use super::error::{SuiteProblem, SuiteProblems};
use super::expand::{self, PlanDraft};
use super::locate::{PathSegment, ValuePath};
use super::overrides::LoadSettings;
use super::plan::{Plan, PlanOrigin, Setting, node_names, workload_context};

/// Turns a draft into a plan, with the overrides and defaults applied. Unless the plan `is_recorded` from
/// an earlier run, also validates it and completes its faults. The caller fills in a missing name or seed.
pub(super) fn resolve_plan(
    suite: &str,
    draft: &PlanDraft<'_>,
    catalogue: &Catalogue,
    settings: LoadSettings<'_>,
    is_recorded: bool,
    problems: &mut SuiteProblems,
) -> Plan {
    let mut resolver = Resolver {
        draft,
        catalogue,
        problems,
        settings,
    };
    let mut plan = resolver.parse_fields();
    suite.clone_into(&mut plan.suite);
    plan.parts = catalogue.parts.clone();
    plan.nemesis.own = OwnFaults(catalogue.parts.faults.clone());
    settings.overrides.apply_to(&mut plan);
    if settings.is_deterministic {
        plan.deterministic.get_or_insert_default();
    }
    plan.origin = resolver.find_origin(&plan);
    if plan.origin.is_auto && !plan.origin.is_stated(Setting::Time) {
        plan.time = auto::DEFAULT_TIME;
    }
    if plan.origin.is_auto && !plan.origin.is_stated(Setting::Ready) {
        plan.ready = DEFAULT_READY;
    }
    if !is_recorded {
        resolver.quicken_aimed_faults(&mut plan);
        if !plan.origin.is_stated(Setting::Time) {
            faults::run_until_covered(&mut plan);
        }
        // The remaining checks need the entries of both the target and the workload.
        if let Some((target, workload)) = resolver.check_names(&plan) {
            resolver.check_compatibility(&mut plan, target, workload);
        }
        resolver.let_holds_outlast_leases(&mut plan);
    }
    plan
}

fn field_path(field: &str) -> ValuePath {
    ValuePath::default().key(field)
}

struct Resolver<'a> {
    draft: &'a PlanDraft<'a>,
    catalogue: &'a Catalogue,
    problems: &'a mut SuiteProblems,
    settings: LoadSettings<'a>,
}

impl<'a> Resolver<'a> {
    /// Finds out which settings the suite or the overrides state, whether the suite is a stored plan, and
    /// whether it lists `auto`.
    fn find_origin(&self, plan: &Plan) -> PlanOrigin {
        let fields = &self.draft.fields;
        let mut stated = BTreeSet::from([Setting::Seed, Setting::Time]);
        stated.extend(Setting::MEASURABLE);
        stated.retain(|setting| fields.contains_key(setting.key().as_str()));
        if let Some(nemesis) = fields.get("nemesis") {
            let is_stated = |setting: &Setting| nemesis.value.get(setting.key()).is_some();
            stated.extend(Setting::PACE.into_iter().filter(is_stated));
        }
        stated.extend(self.settings.overrides.stated_settings());
        // Users rarely write all of these fields, but a stored plan has every one.
        let is_stored_plan = stated.contains(&Setting::Seed)
            && ["expect", "evidence", "judge", "fabric", "messages"]
                .iter()
                .all(|field| fields.contains_key(field));
        let mut faults = plan.nemesis.faults.iter();
        PlanOrigin {
            stated,
            is_stored_plan,
            is_auto: faults.any(|fault| self.is_auto_entry(fault)),
            ..PlanOrigin::default()
        }
    }

    /// Reads all fields. An invalid one is reported, and gets its default.
    fn parse_fields(&mut self) -> Plan {
        for needed in ["target", "workload"] {
            if !self.draft.fields.contains_key(needed) {
                let problem = SuiteProblem::new(format!("a run needs a `{needed}`"))
                    .at(self.draft.path.clone())
                    .help("give it in the run, in its matrix, or under `defaults`");
                self.problems.push(problem);
            }
        }
        let mut fields = serde_json::Map::new();
        for (field, given) in &self.draft.fields {
            if let Some(problem) = check_not_list(field, given.value) {
                self.problems.push(problem.nested_under(&given.path));
                continue;
            }
            let full_form = expand::expand_short_form(field, given.value);
            fields.insert((*field).to_owned(), full_form);
        }
        // Serde stops at the first error. To report all of them, remove the invalid field and
        // decode again. Each round removes a field or returns, so the loop ends.
        loop {
            let decoded = options::decode(&Json::Object(fields.clone()));
            let problem = match decoded.and_then(Plan::from_written) {
                Ok(plan) => return plan,
                Err(error) => SuiteProblem::from(error),
            };
            let first_key = problem.path.split_first_key();
            let removed = first_key.and_then(|(invalid_field, _)| fields.remove(invalid_field));
            self.report_problem(self.add_name_hint(problem));
            if removed.is_none() {
                return Plan::default();
            }
        }
    }

    /// Adds a hint to a problem, such as the available names if `type` is missing.
    fn add_name_hint(&self, problem: SuiteProblem) -> SuiteProblem {
        let field = problem.path.split_first_key().map(|(field, _)| field);
        let names = match field {
            Some("target") => entry_names(&self.catalogue.targets, |target| target.name),
            Some("workload") => entry_names(&self.catalogue.workloads, |workload| workload.name),
            Some("nemesis") => entry_names(&self.catalogue.faults, |fault| fault.name),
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
    fn report_problem(&mut self, problem: SuiteProblem) {
        // Map the path to where the value was written: the run, its matrix or the defaults.
        let given = problem.path.split_first_key().and_then(|(field, rest)| {
            let given = self.draft.fields.get(field)?;
            Some(given.path.join(&expand::original_path(given.value, &rest)))
        });
        let path = given.unwrap_or_else(|| self.draft.path.clone());
        self.problems.push(problem.at(path));
    }

    /// Reports unknown names. Returns the target and the workload if they exist.
    fn check_names(&mut self, plan: &Plan) -> Option<(&'a TargetEntry, &'a WorkloadEntry)> {
        let catalogue = self.catalogue;
        let mut faults = Vec::from_iter(plan.nemesis.faults.iter().enumerate());
        faults.retain(|(_, fault)| !self.is_auto_entry(fault));
        let faults = faults
            .into_iter()
            .map(|(i, fault)| (fault_path(i).key("type"), &fault.fault));
        let steps = plan.nemesis.schedule.iter().enumerate();
        let steps = steps.map(|(i, step)| match &step.act {
            StepAction::Drawn(fault) => (step_path(i).key("type"), &fault.fault),
            StepAction::Given { injection } => {
                (step_path(i).key("injection").key("fault"), &injection.fault)
            }
        });
        for (path, name) in faults.chain(steps) {
            if catalogue.fault(name).is_none() {
                let known = entry_names(&catalogue.faults, |fault| fault.name);
                self.report_problem(SuiteProblem::unknown_name("fault", name, &known).at(path));
            }
        }
        let target = catalogue.target(&plan.target.target);
        let workload = catalogue.workload(&plan.workload.workload);
        for (field, name, known) in [
            (
                "target",
                &plan.target.target,
                entry_names(&catalogue.targets, |entry| entry.name),
            ),
            (
                "workload",
                &plan.workload.workload,
                entry_names(&catalogue.workloads, |entry| entry.name),
            ),
        ] {
            // A missing name was reported before.
            if !name.is_empty() && !known.contains(&name.as_str()) {
                self.report_problem(
                    SuiteProblem::unknown_name(field, name, &known)
                        .at(field_path(field).key("type")),
                );
            }
        }
        if let (Some(target), Some(name)) = (target, &plan.target.bug)
            && target.bug(name).is_none()
        {
            let known = entry_names(&target.bugs, |bug| bug.name);
            let problem = SuiteProblem::unknown_name("planted bug", name, &known);
            self.report_problem(problem.at(field_path("target").key("bug")));
        }
        target.zip(workload)
    }

    /// If the target defines groups of nodes, sets the plan's number of nodes to the total size of
    /// those groups. An embedded store and a web application have one node by default.
    fn set_node_count(&mut self, plan: &mut Plan) {
        let is_given =
            self.draft.fields.contains_key("nodes") || plan.nodes != Plan::default().nodes;
        if !is_given && (plan.hosting() == Hosting::Embedded || plan.workload.needs_no_code()) {
            plan.nodes = 1;
        }
        let count = node_names(plan).len();
        if count != plan.nodes && is_given {
            let title = format!("the target has {count} nodes, not {}", plan.nodes);
            let help =
                "leave `nodes` out; it follows from `client_ports`, or from `count` in each group";
            self.report_problem(SuiteProblem::new(title).help(help).at(field_path("nodes")));
        }
        plan.nodes = count;
    }

    /// Checks that target, workload and faults fit together, and completes the plan with what follows from
    /// them: the number of nodes, the evidence, the faults of `auto`, and the expected anomalies.
    fn check_compatibility(
        &mut self,
        plan: &mut Plan,
        target: &TargetEntry,
        workload: &WorkloadEntry,
    ) {
        self.set_node_count(plan);
        let nodes: Vec<NodeId> = node_names(plan).into_iter().map(NodeId::from).collect();
        let supported = self.check_target_options(plan, target, &nodes);
        if let Some(mut problem) =
            missing_operations_problem(target, &supported, workload, self.catalogue)
        {
            if let Some(given) = self.draft.fields.get("target") {
                problem = problem.related(given.path.clone(), "this target");
            }
            self.report_problem(problem.at(field_path("workload")));
            return;
        }
        if let Err(problem) = plan.configure_old_version() {
            let field = if plan.versions.is_some() {
                "versions"
            } else {
                "target"
            };
            self.report_problem(problem.at(field_path(field)));
        }
        self.check_client_uses(plan, &supported);
        self.check_options(plan, supported, workload);
        if let Err(title) = plan.topology.check(&nodes, target.shape) {
            self.report_problem(SuiteProblem::new(title).at(field_path("topology")));
        }
        self.check_gates(plan);
        self.check_fabric(plan, target);
        self.check_variables(plan);
        self.lower_default_evidence(plan, workload);
        self.check_shared_faults(plan);
        self.check_faults_can_happen(plan, nodes, workload);
        self.expand_auto(plan, workload);
        if self.draft.fields.contains_key("expect") {
            self.check_expected_anomalies(plan, workload);
        } else {
            self.expect_planted_bug(plan, target);
        }
    }

    /// Checks the options of the target, and returns the operations that it supports with them.
    fn check_target_options(
        &mut self,
        plan: &Plan,
        target: &TargetEntry,
        nodes: &[NodeId],
    ) -> Vec<OperationKind> {
        let mut supported = (target.check)(&plan.target.options, nodes).unwrap_or_else(|error| {
            let path = field_path("target").key("options");
            self.report_problem(SuiteProblem::from(error).nested_under(&path));
            // Continue with the default operations, to report further problems, too.
            target.operations.clone()
        });
        let has_custom_operations = self.check_operation_names(plan);
        if has_custom_operations {
            supported.push(OperationKind::Custom);
        }
        supported
    }

    /// Checks the options of the workload and of every fault, then the scheduled steps and the forks.
    fn check_options(
        &mut self,
        plan: &Plan,
        supported: Vec<OperationKind>,
        workload: &WorkloadEntry,
    ) {
        let checked = (workload.check)(
            plan.workload.own_options(),
            &workload_context(plan, supported),
        );
        if let Err(error) = checked {
            self.report_problem(SuiteProblem::from(error).nested_under(&field_path("workload")));
        }
        let faults = plan.nemesis.faults.iter().enumerate();
        let random = faults.map(|(index, fault)| (fault_path(index), fault.clone()));
        let steps = plan.nemesis.schedule.iter().enumerate();
        let scheduled =
            steps.filter_map(|(index, step)| Some((step_path(index), step.drawn_fault()?)));
        for (path, fault) in random.chain(scheduled) {
            if let Some(entry) = self.catalogue.fault(&fault.fault)
                && let Err(error) = (entry.check)(&fault.options)
            {
                self.report_problem(SuiteProblem::from(error).nested_under(&path));
            }
        }
        self.check_steps(plan);
        self.check_forks(plan);
    }

    /// Rejects `{{…}}` variables where nothing would substitute them. They are allowed in the
    /// options of targets that the suite itself defines, in the fault `command`, and in a test's
    /// custom parts.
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
                "target" => plan.has_own_client() || is_own_target,
                "nemesis" => plan.faults_including_forks().has_fault(FaultType::Command),
                "workload" => is_own_workload,
                _ => false,
            };
            let stray = first_variable(given.value).filter(|(_, name)| {
                // `configure_old_version` has already checked `{{version}}`.
                !has_variables && (*field, *name) != ("target", "version")
            });
            if let Some((path, name)) = stray {
                let title = format!("`{{{{{name}}}}}` has no value here");
                let help = "variables are only allowed in the options of the target and of the fault `command`";
                self.problems.push(
                    SuiteProblem::new(title)
                        .help(help)
                        .at(given.path.join(&path)),
                );
            }
        }
    }

    /// Lowers the default minimum evidence to what the plan's clients and workload can achieve.
    /// Minimums that the suite sets explicitly are not changed.
    fn lower_default_evidence(&self, plan: &mut Plan, workload: &WorkloadEntry) {
        let given = self.draft.fields.get("evidence").map(|given| given.value);
        let is_given = |floor: &str| given.is_some_and(|given| given.get(floor).is_some());
        let own = plan.parts.workload(&plan.workload.workload);
        let enough = own.and_then(|workload| workload.ok_operations());
        let evidence = &mut plan.evidence;
        if !is_given("cross_observations") {
            // A single client cannot observe another one.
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
        // A workload of test commands (an Antithesis test template) may run only one command at a
        // time, and may have no command that performs final reads.
        let is_template = own.is_some_and(|it| it.checkers().contains(&"test-commands"));
        if !is_given("concurrency") {
            let clients = if is_template { 1 } else { plan.clients as u64 };
            evidence.concurrency = evidence.concurrency.min(clients);
        }
        if is_template && !is_given("final_reads") {
            evidence.final_reads = 0;
        }
    }

    /// Checks that the fabric supports the target and the faults.
    fn check_fabric(&mut self, plan: &mut Plan, target: &TargetEntry) {
        let needs_own_address = (target.needs_own_address)(&plan.target.options);
        if let Some(problem) = plan.find_localhost_conflict(needs_own_address) {
            return self.report_problem(problem);
        }
        if needs_own_address && plan.fabric != fabric::FabricKind::Switch {
            if self.draft.fields.contains_key("fabric") {
                let title = format!("each node of `{}` needs an address of its own", target.name);
                let problem =
                    SuiteProblem::new(title).help("write `fabric: switch`, or leave it out");
                self.report_problem(problem.at(field_path("fabric")));
            }
            plan.fabric = fabric::FabricKind::Switch;
        }
        let needs_switch = |name: &str| {
            let entry = self.catalogue.fault(name);
            entry.is_some_and(|entry| entry.only_on == Some(fabric::FabricKind::Switch))
        };
        if !self.draft.fields.contains_key("fabric") && plan.nemesis.kinds().any(needs_switch) {
            plan.fabric = fabric::FabricKind::Switch;
        }
        if plan.messages && plan.fabric == fabric::FabricKind::Switch {
            let title = "`fabric: switch` forwards packets, and cannot record messages";
            let help = "write `fabric: proxy`, or leave `messages` out";
            self.report_problem(
                SuiteProblem::new(title)
                    .help(help)
                    .at(field_path("messages")),
            );
        }
        for (i, fault) in plan.nemesis.faults.iter().enumerate() {
            let entry = self.catalogue.fault(&fault.fault);
            let only_on = entry.and_then(|entry| entry.only_on);
            if let Some(needed) = only_on.filter(|needed| *needed != plan.fabric) {
                let (fault, given) = (&fault.fault, plan.fabric);
                let title = format!("the fault `{fault}` needs `fabric: {needed}`, not {given}");
                self.report_problem(SuiteProblem::new(title).at(fault_path(i)));
            }
        }
    }

    fn check_expected_anomalies(&mut self, plan: &Plan, workload: &WorkloadEntry) {
        for (i, anomaly) in plan.expect.iter().enumerate() {
            if !workload.anomalies.contains(&anomaly.as_str()) {
                let mut problem =
                    SuiteProblem::unknown_name("anomaly", anomaly, &workload.anomalies);
                let name = workload.name;
                problem.title = format!("no checker of workload {name} reports `{anomaly}`");
                self.report_problem(problem.at(field_path("expect").item(i)));
            }
        }
    }

    /// Expects the anomalies of a planted bug, unless the suite says what to expect.
    fn expect_planted_bug(&mut self, plan: &mut Plan, target: &TargetEntry) {
        let Some(bug) = plan.target.bug.as_deref().and_then(|name| target.bug(name)) else {
            return;
        };
        let alternative = "or set `expect` to other anomalies, or to `valid`";
        if bug.workload != plan.workload.workload {
            let (name, workload) = (bug.name, bug.workload);
            let title = format!("the bug `{name}` shows only under workload {workload}");
            let help = format!("write `workload: {workload}`, {alternative}");
            self.report_problem(
                SuiteProblem::new(title)
                    .help(help)
                    .at(field_path("workload")),
            );
        }
        let is_planned = |fault: &&str| plan.nemesis.kinds().any(|kind| kind == *fault);
        if !bug.faults.is_empty() && !bug.faults.iter().any(is_planned) {
            let faults = bug.faults.join(", ");
            let title = format!("the bug `{}` shows only under {faults}", bug.name);
            let help = format!("add `nemesis: [{faults}]`, {alternative}");
            self.report_problem(
                SuiteProblem::new(title)
                    .help(help)
                    .at(field_path("nemesis")),
            );
        }
        plan.expect = bug
            .anomalies
            .iter()
            .map(|&anomaly| anomaly.to_owned())
            .collect();
    }
}

/// Rejects a list where a mapping is expected. Serde would otherwise accept it, and assign its
/// items to the struct's fields in order.
fn check_not_list(field: &str, value: &Json) -> Option<SuiteProblem> {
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
        Some((ValuePath::default().with_segment(step).join(&path), name))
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

fn fault_path(i: usize) -> ValuePath {
    field_path("nemesis").key("faults").item(i)
}

fn step_path(i: usize) -> ValuePath {
    field_path("nemesis").key("schedule").item(i)
}

fn entry_names<T>(entries: &[T], name: impl Fn(&T) -> &'static str) -> Vec<&'static str> {
    entries.iter().map(name).collect()
}

/// The problem if the target lacks operations that the workload needs.
fn missing_operations_problem(
    target: &TargetEntry,
    supported: &[OperationKind],
    workload: &WorkloadEntry,
    catalogue: &Catalogue,
) -> Option<SuiteProblem> {
    let missing = workload.lacks(supported);
    if missing.is_empty() {
        return None;
    }
    let joined = |kinds: &[OperationKind]| join(kinds, ", ");
    let can_run = |target: &&TargetEntry| workload.lacks(&target.operations).is_empty();
    let capable = catalogue.targets.iter().filter(can_run);
    let capable = capable.filter(|other| other.name != target.name);
    let capable = join(capable.map(|other| other.name), ", ");
    let mut help = vec![match capable.as_str() {
        "" => "no other target supports this workload".to_owned(),
        capable => format!("targets that support this workload: {capable}"),
    }];
    // The target can support these operations, but its options do not define them. Advise how to
    // add them.
    if can_run(&target) {
        let others = catalogue.workloads.iter();
        let runs = others.filter(|other| other.lacks(supported).is_empty());
        let runs = join(runs.map(|other| other.name), ", ");
        if !runs.is_empty() {
            help.insert(0, format!("workloads that this target supports: {runs}"));
        }
        let needed = match &workload.instead[..] {
            [] => format!("describe {}", joined(&missing)),
            instead => format!("describe at least {}", joined(instead)),
        };
        help.insert(0, format!("{needed} in the options of {}", target.name));
    }
    let title = format!(
        "workload {} needs {}, which target {} does not support",
        workload.name,
        joined(&missing),
        target.name
    );
    Some(SuiteProblem::new(title).help(help.join("; ")))
}
