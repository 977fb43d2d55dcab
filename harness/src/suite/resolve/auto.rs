//! Replaces the entry `auto` by ordinary faults, so that a stored plan means the same on every
//! machine and in every release.
//!
//! | module | what it does |
//! |---|---|
//! | `candidates` | the faults to decide on |
//! | `client_link` | the faults between clients and a single server |
//! | `support` | whether a fault applies to this plan and machine |

mod candidates;
mod client_link;
mod support;

use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::Value as Json;
use tribunal_nemesis::FaultRequirement;
use tribunal_nemesis::fabric::FabricKind;
use tribunal_nemesis::faults::aim::NodeSelector;
use tribunal_nemesis::faults::find;
use tribunal_nemesis::schedule::{AUTO, FaultPlan, Victims};
use tribunal_results::history::fault_type::FaultType;
use tribunal_results::options::{HumanDuration, decode};
use tribunal_targets::custom::command::groups::group_of;

use self::candidates::{FaultCandidate, list_candidates, strikes_nodes};
use self::support::FaultSupport;
use super::{Resolver, entry_names, fault_path};
use crate::suite::catalogue::WorkloadEntry;
use crate::suite::error::SuiteProblem;
use crate::suite::plan::{Plan, node_names};

/// The default `time` with `auto`. The usual one suffices for only a few faults.
pub(super) const DEFAULT_TIME: HumanDuration = HumanDuration::millis(30_000);
/// The default `ready` with `auto`. The layer for disk faults slows down a setup such as `initdb`.
pub(in crate::suite) const DEFAULT_READY: HumanDuration = HumanDuration::millis(60_000);

/// The reason for leaving out a fault or a group that the suite excludes.
const EXCLUDED: &str = "`except` names it";

/// Faults that a suite excludes with another, of which they are a form. They are newer than many suites.
const IMPLIED_EXCLUSIONS: [(FaultType, FaultType); 7] = [
    (FaultType::PauseHolder, FaultType::Hold),
    (FaultType::KillHolder, FaultType::Hold),
    (FaultType::PartitionHolder, FaultType::Hold),
    (FaultType::HoldFileCall, FaultType::Pause),
    (FaultType::HoldFileCall, FaultType::SlowFsync),
    (FaultType::Overtake, FaultType::Partition),
    (FaultType::Overtake, FaultType::Delay),
];

#[derive(Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct AutoOptions {
    /// The faults and groups of nodes to leave out. Each entry is `FAULT`, `GROUP` or `FAULT of
    /// GROUP`.
    except: Vec<String>,
}

impl AutoOptions {
    fn is_excluded(&self, name: &str) -> bool {
        let aliases =
            IMPLIED_EXCLUSIONS.map(|(fault, alias)| name.replace(fault.name(), alias.name()));
        self.except
            .iter()
            .any(|excluded| excluded == name || aliases.contains(excluded))
    }

    fn is_spared(&self, group: &str, fault: &str) -> bool {
        self.is_excluded(group) || self.is_excluded(&format!("{fault} of {group}"))
    }

    /// Keeps a fault that the suite lists away from excluded groups, unless it selects its `nodes`.
    fn spare_groups(&self, listed: &FaultPlan, groups: &[&str]) -> Vec<FaultPlan> {
        let mut allowed = groups.to_vec();
        allowed.retain(|group| !self.is_spared(group, &listed.fault));
        let may_strike_any = strikes_nodes(&listed.fault) && listed.victims() == Victims::Any;
        if !may_strike_any || allowed.len() == groups.len() {
            return vec![listed.clone()];
        }
        allowed
            .iter()
            .map(|group| aim_at_group(listed, group))
            .collect()
    }
}

fn aim_at_group(fault: &FaultPlan, group: &str) -> FaultPlan {
    let selector = NodeSelector::Of(NodeSelector::Random.into(), group.to_owned());
    fault.aimed_at(&Victims::Nodes(selector))
}

/// Lists the faults that this machine cannot inject in the plan's first fault, so a stored plan keeps them.
fn record_unavailable_faults(plan: &mut Plan, unavailable: &[&str]) {
    if let Some(first) = plan.nemesis.faults.first_mut()
        && !unavailable.is_empty()
    {
        let names = unavailable.iter().copied().map(String::from);
        first.auto_lacks.get_or_insert_with(|| names.collect());
    }
}

/// The groups of these nodes, sorted by name.
fn list_groups(nodes: &[String]) -> Vec<&str> {
    let mut groups: Vec<&str> = nodes.iter().filter_map(|node| group_of(node)).collect();
    groups.sort_unstable();
    groups.dedup();
    groups
}

/// The faults that `auto` stands for in one plan.
#[derive(Default)]
struct AutoSelection {
    faults: Vec<FaultPlan>,
    /// The faults that apply, but that this machine cannot inject.
    unavailable: Vec<&'static str>,
    /// The headings of the explanation, each with the faults to which it applies.
    decisions: Vec<(String, Vec<String>)>,
}

impl AutoSelection {
    fn new(options: &AutoOptions, groups: &[&str], support: &FaultSupport<'_>) -> Self {
        let mut selection = Self::default();
        list_candidates(support.has_waiters())
            .for_each(|candidate| selection.consider(&candidate, options, groups, support));
        selection
    }

    fn add_decision(&mut self, heading: String, label: String) {
        match self
            .decisions
            .iter_mut()
            .find(|(known, _)| *known == heading)
        {
            Some((_, labels)) => labels.push(label),
            None => self.decisions.push((heading, vec![label])),
        }
    }

    /// Decides whether `auto` chooses a candidate, and records the decision for the explanation. A chosen
    /// fault gets one entry, or one for each group of nodes that it may strike.
    fn consider(
        &mut self,
        candidate: &FaultCandidate,
        options: &AutoOptions,
        groups: &[&str],
        support: &FaultSupport<'_>,
    ) {
        let name = candidate.name;
        let label = candidate.label();
        let entry = match self.build_entry(candidate, options, support) {
            Ok(entry) => entry,
            Err(reason) => {
                self.add_decision(format!("left out, since {reason}"), label);
                return;
            }
        };
        // A fault that needs a disk by default finds the groups that write files or send requests by itself.
        // It gets an entry for each group only if some group must be left out.
        let default_options = Json::Null;
        let finds_groups = find(name)
            .is_some_and(|fault| fault.needs(&default_options) == Some(FaultRequirement::Disk));
        let must_spare =
            |group: &&str| options.is_spared(group, name) || support.may_damage(group, name);
        if groups.is_empty()
            || !strikes_nodes(name)
            || (finds_groups && !groups.iter().any(must_spare))
        {
            self.faults.push(entry);
            self.add_decision("chosen".into(), label);
            return;
        }
        for group in groups {
            let heading = if options.is_spared(group, name) {
                format!("left out for {group}, since {EXCLUDED}")
            } else if support.is_setup_job(group) {
                format!("left out for {group}, since it completes before the faults begin")
            } else if support.may_damage(group, name) {
                format!("left out for {group}, since its server may not tolerate it")
            } else {
                self.faults.push(aim_at_group(&entry, group));
                format!("chosen for {group}")
            };
            self.add_decision(heading, label.clone());
        }
    }

    /// The entry for a candidate, or the reason why the plan cannot have it. If that reason is the machine,
    /// also lists the fault as unavailable.
    fn build_entry(
        &mut self,
        candidate: &FaultCandidate,
        options: &AutoOptions,
        support: &FaultSupport<'_>,
    ) -> Result<FaultPlan, String> {
        if options.is_excluded(candidate.name) {
            return Err(EXCLUDED.to_owned());
        }
        let mut entry = candidate.to_entry();
        support.check_fault(candidate, &mut entry, |fault| {
            options.is_excluded(fault.name())
        })?;
        if let Err(reason) = support.check_machine(&entry) {
            self.unavailable.push(candidate.name);
            return Err(reason);
        }
        Ok(entry)
    }

    fn explain(&self) -> String {
        let decisions = self.decisions.iter();
        let mut lines: Vec<String> = decisions
            .map(|(heading, labels)| format!("{heading}: {}", labels.join(", ")))
            .collect();
        lines.sort();
        lines.join("\n")
    }
}

impl Resolver<'_> {
    /// A test's own fault may have the name `auto`.
    pub(super) fn is_auto_entry(&self, fault: &FaultPlan) -> bool {
        fault.fault == AUTO && self.catalogue.fault(AUTO).is_none()
    }

    /// Replaces the entry `auto` among the plan's faults with the faults that suit the plan, and records
    /// why they were chosen. This changes the indexes of the other entries, so their problems must be
    /// reported first.
    pub(super) fn expand_auto(&mut self, plan: &mut Plan, workload: &WorkloadEntry) {
        let entries = plan.nemesis.faults.iter().cloned().enumerate();
        let (auto, listed): (Vec<_>, Vec<_>) =
            entries.partition(|(_, fault)| self.is_auto_entry(fault));
        let Some((index, entry)) = auto.first() else {
            return;
        };
        if let Some((second, _)) = auto.get(1) {
            self.report_problem(
                SuiteProblem::new("`auto` is listed twice").at(fault_path(*second)),
            );
        }
        let nodes = node_names(plan);
        let groups = list_groups(&nodes);
        let evidence = self.draft.fields.get("evidence");
        let states_minimum =
            evidence.is_some_and(|given| given.value.get("faults_of_each").is_some());
        // This fails only if the target's options are invalid, which has already been reported.
        let Some(support) = FaultSupport::new(plan, workload, self.settings, states_minimum) else {
            return;
        };
        let options = self.parse_auto_options(&entry.written_options(), *index, &groups);
        let selection = AutoSelection::new(&options, &groups, &support);
        // Remember the further faults that `auto` would choose if the baseline moves the plan to the
        // switch.
        let on_switch = Plan {
            fabric: FabricKind::Switch,
            ..plan.clone()
        };
        if let Some(support) =
            FaultSupport::new(&on_switch, workload, self.settings, states_minimum)
        {
            let mut faults = AutoSelection::new(&options, &groups, &support).faults;
            faults.retain(|fault| !selection.faults.contains(fault));
            plan.origin.switch_faults = faults;
        }
        let explanation = selection.explain();
        plan.nemesis.faults = selection.faults;
        // The chosen faults need not all take effect, unless the suite demands that.
        if !states_minimum && plan.nemesis.has_auto_faults() {
            plan.evidence.faults_of_each = 0;
        }
        for (_, fault) in &listed {
            plan.nemesis
                .faults
                .extend(options.spare_groups(fault, &groups));
        }
        record_unavailable_faults(plan, &selection.unavailable);
        if plan.nemesis.kinds().next().is_none() {
            let problem = SuiteProblem::new("`auto` finds no fault for this run")
                .help("list the faults yourself, or write `nemesis: none`");
            self.report_problem(problem.help(explanation.as_str()).at(fault_path(*index)));
        }
        plan.origin.auto_explanation = Some(explanation);
    }

    fn parse_auto_options(&mut self, options: &Json, index: usize, groups: &[&str]) -> AutoOptions {
        let path = fault_path(index);
        let options = decode::<AutoOptions>(options).unwrap_or_else(|error| {
            self.report_problem(SuiteProblem::from(error).nested_under(&path));
            AutoOptions::default()
        });
        let faults = entry_names(&self.catalogue.faults, |fault| fault.name);
        for (i, exclusion) in options.except.iter().enumerate() {
            if let Some(problem) = find_exclusion_problem(exclusion, &faults, groups) {
                self.report_problem(problem.at(path.key("except").item(i)));
            }
        }
        options
    }
}

fn find_exclusion_problem(
    exclusion: &str,
    faults: &[&str],
    groups: &[&str],
) -> Option<SuiteProblem> {
    let find_unknown = |kind: &str, name: &str, known: &[&str]| {
        (!known.contains(&name)).then(|| SuiteProblem::unknown_name(kind, name, known))
    };
    let Some((fault, group)) = exclusion.split_once(" of ") else {
        return find_unknown("fault or group", exclusion, &[groups, faults].concat());
    };
    if faults.contains(&fault) && !strikes_nodes(fault) {
        let problem = SuiteProblem::new(format!("`{fault}` cannot be excluded for one group"));
        return Some(problem.help("exclude it altogether, or list it with options of your own"));
    }
    find_unknown("fault", fault, faults).or_else(|| find_unknown("group", group, groups))
}
