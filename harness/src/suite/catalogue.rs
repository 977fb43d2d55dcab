//! The names that suites may use: targets, workloads, faults and anomalies.
//!
//! A plan refers to its *parts* (target, workload, checkers and faults) by name, and [`PlanParts`]
//! resolves the names. A custom part that a test adds shadows a built-in one with the same name,
//! for the plans of that test only.

use std::fmt;
use std::path::PathBuf;

use anyhow::Context as _;
use serde_json::Value as Json;
use tribunal_checkers::Checker;
use tribunal_nemesis::{RegisteredFault, fabric};
use tribunal_results::options::OptionError;
use tribunal_results::{NodeId, OperationKind};
use tribunal_targets::{PlantedBug, RegisteredTarget, TopologyShape};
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
    /// Returns, for the given target options, whether each node needs its own IP address.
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
    /// An alternative set of operations that is enough if the target lacks some of `needs`; empty
    /// if there is no alternative.
    pub instead: Vec<OperationKind>,
    /// The default minimum number of operations in a run that must observe the effect of another
    /// client's operation.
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
    /// The only network fabric that supports this fault; `None` if all fabrics do.
    pub only_on: Option<fabric::FabricKind>,
    /// Checks its options.
    pub check: FaultOptionsCheck,
}

/// Everything that suites can name.
#[derive(Default)]
pub struct Catalogue {
    /// The systems that can be tested.
    pub targets: Vec<TargetEntry>,
    /// The workloads.
    pub workloads: Vec<WorkloadEntry>,
    /// The faults that can be injected.
    pub faults: Vec<FaultEntry>,
    /// The custom targets, workloads, checkers and faults that a test adds. They are copied into
    /// each plan.
    pub parts: PlanParts,
}

impl Catalogue {
    /// Creates the catalogue of all built-in parts.
    pub fn built_in() -> Self {
        Self::with(PlanParts::default())
    }

    /// Creates the catalogue of the built-in parts and a test's `parts`, which shadow built-in ones
    /// of the same name.
    pub fn with(parts: PlanParts) -> Self {
        // Lookups return the first match, so the test's parts come first.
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

fn target_entry(target: &'static dyn RegisteredTarget) -> TargetEntry {
    let facts = target.facts();
    TargetEntry {
        name: facts.name,
        operations: facts.operations.to_vec(),
        shape: facts.shape,
        needs_own_address: Box::new(move |options| {
            target.with_options(options).needs_own_address()
        }),
        bugs: facts.bugs.to_vec(),
        check: Box::new(|options, nodes| target.with_options(options).understands(nodes)),
    }
}

fn workload_entry(workload: &'static dyn Workload, parts: &PlanParts) -> WorkloadEntry {
    WorkloadEntry {
        name: workload.name(),
        needs: workload.needs().to_vec(),
        instead: workload.instead().to_vec(),
        cross_observations: workload.cross_observations(),
        anomalies: findable_anomalies(workload.checkers(), parts),
        check: Box::new(|options, context| workload.program(options, context).map(drop)),
    }
}

fn fault_entry(fault: &'static dyn RegisteredFault) -> FaultEntry {
    FaultEntry {
        name: fault.name(),
        only_on: required_fabric(fault),
        check: Box::new(|options| fault.configure(options).map(drop)),
    }
}

/// The only fabric on which the fault works; `None` unless there is exactly one.
fn required_fabric(fault: &dyn RegisteredFault) -> Option<fabric::FabricKind> {
    use fabric::FabricKind::{Proxy, Switch};
    match (fault.works_on(Proxy), fault.works_on(Switch)) {
        (true, false) => Some(Proxy),
        (false, true) => Some(Switch),
        _ => None,
    }
}

impl WorkloadEntry {
    pub(super) fn takes_locks(&self) -> bool {
        [
            OperationKind::Acquire,
            OperationKind::TryAcquire,
            OperationKind::AcquirePermits,
        ]
        .iter()
        .any(|kind| self.needs.contains(kind))
    }

    /// Returns the operations that this workload needs, but that are missing from `supported`.
    pub fn lacks(&self, supported: &[OperationKind]) -> Vec<OperationKind> {
        let missing = |kinds: &[OperationKind]| -> Vec<OperationKind> {
            let missing = kinds.iter().filter(|kind| !supported.contains(kind));
            missing.copied().collect()
        };
        // Nothing is missing if the target supports all of the alternative operations.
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
fn findable_anomalies(workload_checkers: &[&str], parts: &PlanParts) -> Vec<&'static str> {
    let always = ALWAYS.iter().chain(&[
        "read-back",
        "durability",
        "replica-hashes",
        "replica-progress",
        "errors",
    ]);
    let checkers = workload_checkers
        .iter()
        .chain(always)
        .filter_map(|name| parts.checker(name));
    let mut names: Vec<&str> = Vec::new();
    for name in checkers.flat_map(|checker| checker.anomalies().iter().copied()) {
        if !names.contains(&name) {
            names.push(name);
        }
    }
    names
}

/// Parts that a test adds to the built-in ones.
#[derive(Clone, Default)]
pub struct PlanParts {
    /// Systems to test.
    pub targets: Vec<&'static dyn RegisteredTarget>,
    /// Workloads, each with its own checkers.
    pub workloads: Vec<&'static dyn Workload>,
    /// Checkers that workloads can name.
    pub checkers: Vec<&'static dyn Checker>,
    /// Faults to inject.
    pub faults: Vec<&'static dyn RegisteredFault>,
    /// The path of the `tribunal` executable; `None` to use the current executable.
    pub program: Option<PathBuf>,
}

impl PlanParts {
    /// Finds a target by its name.
    pub fn target(&self, name: &str) -> Option<&'static dyn RegisteredTarget> {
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

    /// Returns the path of the `tribunal` executable, which guards and judges runs, and implements
    /// the reference targets.
    ///
    /// # Errors
    /// If it cannot be found.
    pub fn program(&self) -> anyhow::Result<PathBuf> {
        match &self.program {
            Some(program) => Ok(program.clone()),
            None => std::env::current_exe().context("cannot find the path of this executable"),
        }
    }

    /// Whether the run must be checked in this process, because a child process would lack its
    /// custom checkers and workloads.
    pub fn judge_here(&self) -> bool {
        !self.checkers.is_empty() || !self.workloads.is_empty()
    }

    fn part_names(&self) -> [Vec<&'static str>; 4] {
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
        f.debug_tuple("Parts").field(&self.part_names()).finish()
    }
}

impl PartialEq for PlanParts {
    fn eq(&self, other: &Self) -> bool {
        self.part_names() == other.part_names() && self.program == other.program
    }
}
