//! The names that suites may use: targets, workloads, faults and anomalies.
//!
//! A plan names its parts, and [`PlanParts`] finds them. A part that a test adds hides a built-in one
//! with the same name, for the plans of this test only.

use std::fmt;
use std::path::PathBuf;

use anyhow::Context as _;
use serde_json::Value as Json;
use tribunal_checkers::Checker;
use tribunal_nemesis::{Fault, fabric};
use tribunal_results::options::OptionError;
use tribunal_results::{NodeId, OperationKind};
use tribunal_targets::{PlantedBug, Target, TopologyShape};
use tribunal_workloads::{Workload, WorkloadContext};

/// The checkers that judge every run, besides those of its workload.
pub const ALWAYS: [&str; 4] = ["recovery", "crash-log", "stats", "evidence"];

/// Checks the options of a fault.
pub type FaultOptionsCheck = Box<dyn Fn(&Json) -> Result<(), OptionError> + Send + Sync>;

/// Checks the options of a workload for one run.
pub type WorkloadOptionsCheck =
    Box<dyn Fn(&Json, &WorkloadContext) -> Result<(), OptionError> + Send + Sync>;

/// Checks a target's options for these nodes, and returns the operations that it supports.
pub type TargetOptionsCheck =
    Box<dyn Fn(&Json, &[NodeId]) -> Result<Vec<OperationKind>, OptionError> + Send + Sync>;

/// A target that suites can name.
pub struct TargetEntry {
    /// Its name.
    pub name: &'static str,
    /// The operations that it supports.
    pub operations: Vec<OperationKind>,
    /// The links between nodes that it needs.
    pub shape: TopologyShape,
    /// Whether each node needs its own address, with these options.
    pub needs_own_address: Box<dyn Fn(&Json) -> bool + Send + Sync>,
    /// Its planted bugs.
    pub bugs: Vec<PlantedBug>,
    /// Checks its options.
    pub check: TargetOptionsCheck,
}

/// A workload that suites can name.
pub struct WorkloadEntry {
    /// Its name.
    pub name: &'static str,
    /// The operations that it needs.
    pub needs: Vec<OperationKind>,
    /// Operations that suffice if some of `needs` are missing; may be empty.
    pub instead: Vec<OperationKind>,
    /// How many results must show a client the effect of another client, by default.
    pub cross_observations: u64,
    /// The anomalies that can be found in its runs.
    pub anomalies: Vec<&'static str>,
    /// Checks its options.
    pub check: WorkloadOptionsCheck,
}

/// A fault that suites can name.
pub struct FaultEntry {
    /// Its name.
    pub name: &'static str,
    /// The only fabric that supports it; `None` if all do.
    pub only_on: Option<fabric::FabricKind>,
    /// Checks its options.
    pub check: FaultOptionsCheck,
}

/// Everything that suites can name.
#[derive(Default)]
pub struct Catalogue {
    /// Systems that can be tested.
    pub targets: Vec<TargetEntry>,
    /// Kinds of load.
    pub workloads: Vec<WorkloadEntry>,
    /// Ways to break something.
    pub faults: Vec<FaultEntry>,
    /// The parts that a test adds; each plan gets them.
    pub parts: PlanParts,
}

impl Catalogue {
    /// Everything that is built in.
    pub fn built_in() -> Self {
        Self::with(PlanParts::default())
    }

    /// Everything that is built in, and the parts of a test, which hide those of the same name.
    pub fn with(parts: PlanParts) -> Self {
        let targets = parts.targets.iter().chain(tribunal_targets::ALL);
        let workloads = parts.workloads.iter().chain(tribunal_workloads::ALL);
        let faults = parts.faults.iter().chain(tribunal_nemesis::ALL);
        Self {
            targets: targets.map(|target| target_entry(*target)).collect(),
            workloads: workloads
                .map(|workload| workload_entry(*workload, &parts))
                .collect(),
            faults: faults.map(|fault| fault_entry(*fault)).collect(),
            parts,
        }
    }

    /// Finds a target by its name.
    pub fn target(&self, name: &str) -> Option<&TargetEntry> {
        self.targets.iter().find(|target| target.name == name)
    }

    /// Finds a workload by its name.
    pub fn workload(&self, name: &str) -> Option<&WorkloadEntry> {
        self.workloads.iter().find(|workload| workload.name == name)
    }

    /// Finds a fault by its name.
    pub fn fault(&self, name: &str) -> Option<&FaultEntry> {
        self.faults.iter().find(|fault| fault.name == name)
    }
}

fn target_entry(target: &'static dyn Target) -> TargetEntry {
    TargetEntry {
        name: target.name(),
        operations: target.operations().to_vec(),
        shape: target.shape(),
        needs_own_address: Box::new(move |options| target.needs_own_address(options)),
        bugs: target.bugs().to_vec(),
        check: Box::new(|options, nodes| target.understands(options, nodes)),
    }
}

fn workload_entry(workload: &'static dyn Workload, parts: &PlanParts) -> WorkloadEntry {
    WorkloadEntry {
        name: workload.name(),
        needs: workload.needs().to_vec(),
        instead: workload.instead().to_vec(),
        cross_observations: workload.cross_observations(),
        anomalies: anomalies(workload.checkers(), parts),
        check: Box::new(|options, setting| workload.program(options, setting).map(drop)),
    }
}

fn fault_entry(fault: &'static dyn Fault) -> FaultEntry {
    FaultEntry {
        name: fault.name(),
        only_on: only_on(fault),
        check: Box::new(|options| fault.check_options(options)),
    }
}

fn only_on(fault: &dyn Fault) -> Option<fabric::FabricKind> {
    let able = |kind: &fabric::FabricKind| fault.works_on(*kind);
    match [fabric::FabricKind::Proxy, fabric::FabricKind::Switch] {
        both if both.iter().all(able) => None,
        either => either.into_iter().find(able),
    }
}

impl WorkloadEntry {
    /// The operations that a target lacks for this workload.
    pub fn lacks(&self, understood: &[OperationKind]) -> Vec<OperationKind> {
        let missing = |of: &[OperationKind]| -> Vec<OperationKind> {
            let missing = of.iter().filter(|kind| !understood.contains(kind));
            missing.copied().collect()
        };
        match self.instead.is_empty() || !missing(&self.instead).is_empty() {
            true => missing(&self.needs),
            false => Vec::new(),
        }
    }
}

impl TargetEntry {
    /// Finds a planted bug by its name.
    pub fn bug(&self, name: &str) -> Option<&PlantedBug> {
        self.bugs.iter().find(|bug| bug.name == name)
    }
}

/// The anomalies that can be found in the runs of a workload.
fn anomalies(own: &[&str], parts: &PlanParts) -> Vec<&'static str> {
    let always = ALWAYS.iter().chain(&["read-back", "durability"]);
    let judges = own
        .iter()
        .chain(always)
        .filter_map(|name| parts.checker(name));
    let mut names: Vec<&str> = Vec::new();
    for name in judges.flat_map(|checker| checker.anomalies().iter().copied()) {
        if !names.contains(&name) {
            names.push(name);
        }
    }
    names
}

earlier_names!(suite::catalogue);

/// Parts that a test adds to the built-in ones.
#[derive(Clone, Default)]
pub struct PlanParts {
    /// Systems to test.
    pub targets: Vec<&'static dyn Target>,
    /// Workloads, each with its own checkers.
    pub workloads: Vec<&'static dyn Workload>,
    /// Checkers that workloads can name.
    pub checkers: Vec<&'static dyn Checker>,
    /// Faults to inject.
    pub faults: Vec<&'static dyn Fault>,
    /// The program `tribunal`, if it is not the current one.
    pub program: Option<PathBuf>,
}

impl PlanParts {
    /// Finds a target by its name.
    pub fn target(&self, name: &str) -> Option<&'static dyn Target> {
        let own = self.targets.iter().copied().find(|own| own.name() == name);
        own.or_else(|| tribunal_targets::find(name))
    }

    /// Finds a workload by its name.
    pub fn workload(&self, name: &str) -> Option<&'static dyn Workload> {
        let mut own = self.workloads.iter().copied();
        let own = own.find(|own| own.name() == name);
        own.or_else(|| tribunal_workloads::find(name))
    }

    /// Finds a checker by its name.
    pub fn checker(&self, name: &str) -> Option<&'static dyn Checker> {
        let own = self.checkers.iter().copied().find(|own| own.name() == name);
        own.or_else(|| tribunal_checkers::find(name))
    }

    /// The program that guards and judges runs, and that runs the nodes of reference targets.
    ///
    /// # Errors
    /// If it cannot be found.
    pub fn program(&self) -> anyhow::Result<PathBuf> {
        match &self.program {
            Some(program) => Ok(program.clone()),
            None => std::env::current_exe().context("cannot find this program"),
        }
    }

    /// Whether the run must be judged in this process, since no other one knows its checkers.
    pub fn judge_here(&self) -> bool {
        !self.checkers.is_empty() || !self.workloads.is_empty()
    }

    fn names(&self) -> [Vec<&'static str>; 4] {
        [
            self.targets.iter().map(|part| part.name()).collect(),
            self.workloads.iter().map(|part| part.name()).collect(),
            self.checkers.iter().map(|part| part.name()).collect(),
            self.faults.iter().map(|part| part.name()).collect(),
        ]
    }
}

impl fmt::Debug for PlanParts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Parts").field(&self.names()).finish()
    }
}

impl PartialEq for PlanParts {
    fn eq(&self, other: &Self) -> bool {
        self.names() == other.names() && self.program == other.program
    }
}
