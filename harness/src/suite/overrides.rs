//! Options of the command line that replace those of the suite.

use std::path::PathBuf;

use serde_json::json;
use tribunal_results::options::{self, HumanDuration};

use super::error::SuiteProblem;
use super::plan::{Plan, Setting, WrittenPlan};

/// Options of the command line that replace those of the suite.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Overrides {
    /// The seed of every run.
    pub seed: Option<u64>,
    /// How long operations are invoked in every run.
    pub time: Option<HumanDuration>,
    /// The number of nodes in every run.
    pub nodes: Option<usize>,
    /// The number of clients in every run.
    pub clients: Option<usize>,
    /// The rate of every run.
    pub rate: Option<f64>,
    /// Selects the runs whose name contains this, or matches it with `*` and `?`. Several
    /// patterns are separated by commas or new lines.
    pub only: Option<String>,
}

/// What decides the plans of a suite, besides its text and the catalogue.
#[derive(Clone, Copy)]
pub(crate) struct LoadSettings<'a> {
    pub(crate) overrides: &'a Overrides,
    /// Whether every run is in the deterministic machine.
    pub(crate) is_deterministic: bool,
    /// Finds the program `tribunal`, with which `auto` probes this machine.
    pub(crate) find_program: &'a dyn Fn() -> anyhow::Result<PathBuf>,
}

impl Overrides {
    /// Validates the values against the same limits as in a suite.
    pub(super) fn check_limits(&self) -> Result<(), SuiteProblem> {
        let mut fields = json!({
            "nodes": self.nodes, "clients": self.clients, "rate": self.rate, "time": self.time,
        });
        if let Some(fields) = fields.as_object_mut() {
            fields.retain(|_, value| !value.is_null());
        }
        // Decoding them as the fields of a run applies the same limits as in a suite.
        let decoded = options::decode::<WrittenPlan>(&fields);
        decoded.map(drop).map_err(|error| {
            let mut problem = SuiteProblem::from(error);
            // Name the option of the command line: `nodes` becomes `--nodes`.
            problem.title = problem.title.replacen('`', "`--", 1);
            problem
        })
    }

    /// The settings that Tribunal must leave as they are, since the command line has given them.
    pub(super) fn stated_settings(&self) -> impl Iterator<Item = Setting> {
        let settings = [
            self.seed.map(|_| Setting::Seed),
            self.time.map(|_| Setting::Time),
            self.clients.map(|_| Setting::Clients),
            self.rate.map(|_| Setting::Rate),
        ];
        settings.into_iter().flatten()
    }

    pub(super) fn apply_to(&self, plan: &mut Plan) {
        plan.seed = self.seed.unwrap_or(plan.seed);
        plan.time = self.time.unwrap_or(plan.time);
        plan.nodes = self.nodes.unwrap_or(plan.nodes);
        plan.clients = self.clients.unwrap_or(plan.clients);
        plan.rate = self.rate.unwrap_or(plan.rate);
    }
}
