//! What distinguishes a run of a search, or a saved failure, from the suite's plan.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value as Json};
use tribunal_nemesis::schedule::{FaultPlan, NemesisPlan};
use tribunal_results::options::{HumanDuration, OptionError};
use tribunal_targets::custom::command::settings::VariedSettings;
use tribunal_targets::target::uses::ClientUses;

use crate::suite::AIMED_HOLD;
use crate::suite::plan::{CLIENT_USES, Plan, Setting};

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Load {
    pub(crate) clients: usize,
    pub(crate) rate: f64,
    pub(crate) time: HumanDuration,
    pub(crate) timeout: HumanDuration,
}

impl Load {
    const SETTINGS: [Setting; 4] = [
        Setting::Clients,
        Setting::Rate,
        Setting::Time,
        Setting::Timeout,
    ];

    pub(crate) const fn of(plan: &Plan) -> Self {
        Self {
            clients: plan.clients,
            rate: plan.rate,
            time: plan.time,
            timeout: plan.timeout,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Scenario {
    /// `None` stands for the suite's load.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) load: Option<Load>,
    /// Options of the workload that the suite leaves open.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub(crate) shape: Map<String, Json>,
    pub(crate) nemesis: NemesisPlan,
    /// The labels of the values of the target's `vary` that are not the first ones.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub(crate) settings: Map<String, Json>,
}

impl Scenario {
    /// The inverse of [`apply_to`](Self::apply_to).
    pub(crate) fn of(plan: &Plan) -> Self {
        Self {
            load: Some(Load::of(plan)),
            shape: plan.workload.drawn_options(),
            settings: VariedSettings::of(&plan.target.options).drawn(),
            nemesis: plan.nemesis.clone(),
        }
    }

    /// The plan with this scenario. Fails if a stored scenario has an invalid option for the workload.
    pub(crate) fn apply_to(&self, original: &Plan) -> Result<Plan, OptionError> {
        Ok(Plan {
            workload: original.workload.with_drawn_options(&self.shape)?,
            ..self.apply_without_shape(original)
        })
    }

    /// Returns `original` with this scenario's load, faults and target settings, but not its `shape` (the
    /// options of the workload). Also drops the gates, and lowers the evidence that the run must gather.
    pub(crate) fn apply_without_shape(&self, original: &Plan) -> Plan {
        let Load {
            clients,
            rate,
            time,
            timeout,
        } = self.load.unwrap_or(Load::of(original));
        let nemesis = NemesisPlan {
            own: original.nemesis.own.clone(),
            ..self.nemesis.clone()
        };
        let mut plan = Plan {
            nemesis,
            clients,
            rate,
            time,
            timeout: timeout.min(original.timeout),
            ..original.clone()
        };
        plan.raise_timeout(timeout.0);
        if self.load.is_some() {
            plan.origin.drawn.extend(Load::SETTINGS);
        }
        VariedSettings::set_drawn(&mut plan.target.options, &self.settings);
        // The suite's gates are meant for its own load. Its `evidence` is demanded of the search as a whole,
        // since one scenario may have only some of the faults and clients.
        plan.gates.clear();
        plan.evidence.faults_of_each = 0;
        plan.evidence.concurrency = plan.evidence.concurrency.min(clients as u64);
        plan
    }

    pub(crate) fn describe(&self) -> String {
        let load = self.load.map(
            |Load {
                 clients,
                 rate,
                 time,
                 ..
             }| format!("clients: {clients}, {rate}/s, {time}"),
        );
        let shape =
            Vec::from_iter(self.shape.iter().chain(&self.settings).map(
                |(name, value)| match value {
                    _ if name == CLIENT_USES => format!(
                        "uses {}",
                        ClientUses::deserialize(value).unwrap_or_default()
                    ),
                    Json::Object(_) => name.clone(),
                    Json::String(text) => format!("{name} {text}"),
                    _ => format!("{name} {value}"),
                },
            ));
        let parts = [
            Some(describe_faults(&self.nemesis)),
            load,
            (!shape.is_empty()).then(|| shape.join(", ")),
        ];
        Vec::from_iter(parts.into_iter().flatten()).join("; ")
    }
}

/// Removes the option `coverage` from the random faults.
pub(crate) fn remove_coverage_options(nemesis: &mut NemesisPlan) {
    for entry in &mut nemesis.faults {
        entry.remove_coverage();
    }
}

pub(super) fn describe_faults(nemesis: &NemesisPlan) -> String {
    let list = |mut names: Vec<&str>| {
        names.sort_unstable();
        names.dedup();
        (!names.is_empty()).then(|| names.join(", "))
    };
    let random = list(nemesis.faults.iter().map(FaultPlan::label).collect());
    let scheduled = list(
        nemesis
            .schedule
            .iter()
            .map(|step| step.act.fault())
            .collect(),
    );
    let waits = |name: &str| nemesis.fault(name).is_some_and(|it| it.waits_for_effect());
    match (random, scheduled) {
        (None, None) => "no faults".into(),
        (Some(names), None) | (None, Some(names)) if nemesis.kinds().all(waits) => {
            format!("{names} until the system reacts")
        }
        (Some(random), None) if nemesis.hold == AIMED_HOLD => random,
        (Some(random), None) => format!("{random} for {}", nemesis.hold),
        (None, Some(scheduled)) if nemesis.schedule.iter().any(|it| it.has_until()) => {
            format!("{scheduled} until the system reacts")
        }
        (None, Some(scheduled)) if nemesis.schedule.len() == 1 => {
            format!("{scheduled} for {}", nemesis.schedule[0].hold)
        }
        (None, Some(scheduled)) => format!("{scheduled} combined"),
        (Some(random), Some(scheduled)) => format!("{random} during {scheduled}"),
    }
}
