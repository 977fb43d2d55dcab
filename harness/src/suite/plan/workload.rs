//! Converts the name and the options of a plan's workload to and from types.

use serde::Deserialize;
use serde_json::{Map, Value as Json, json};
use tribunal_results::history::holds::HeldUntil;
use tribunal_results::options::HumanDuration;
use tribunal_targets::target::uses::ClientUses;

use super::WorkloadPlan;
use crate::suite::common_options::{CommonOptions, ErrorPolicy};
use crate::suite::fields::field_names;
use crate::suite::setting::SettingSource;

/// The option of a workload that names those of its options which a search has drawn.
pub(crate) const DRAWN_OPTIONS: &str = "drawn";
pub(crate) const CLIENT_USES: &str = "client_uses";
pub(crate) const CROSS_NODE_READS: &str = "cross_node_reads";

/// The workloads that the harness treats in a way of their own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum WorkloadType {
    Cache,
    Causal,
    Convergence,
    Counter,
    Custom,
    Echo,
    Lock,
    Log,
    Mutex,
    Register,
    Resource,
    Semaphore,
    Set,
    TestTemplate,
    Watch,
    Other,
}

/// The options that the harness needs to know, where they are set. The workload reports invalid ones.
pub(crate) struct WorkloadSettings {
    pub(crate) held_until: HeldUntil,
    pub(crate) renews_lease: bool,
    pub(crate) is_eventual: bool,
    pub(crate) calls_return: Option<bool>,
    pub(crate) keys: Option<u64>,
    pub(crate) locks: Option<u64>,
    pub(crate) objects: Option<u64>,
    pub(crate) group: Option<u64>,
    pub(crate) value_bytes: Option<u64>,
    pub(crate) cas_share: Option<f64>,
    pub(crate) delete_share: Option<f64>,
    pub(crate) renew_share: Option<f64>,
    pub(crate) try_share: Option<f64>,
    pub(crate) reenter_share: Option<f64>,
}

impl WorkloadSettings {
    pub(crate) fn read(options: &Json) -> Self {
        Self {
            held_until: HeldUntil::deserialize(&options["held_until"]).unwrap_or_default(),
            renews_lease: options["renews_lease"] == true,
            is_eventual: options["eventual"] == true,
            calls_return: options["liveness"]["calls_return"].as_bool(),
            keys: options["keys"].as_u64(),
            locks: options["locks"].as_u64(),
            objects: options["objects"].as_u64(),
            group: options["group"].as_u64(),
            value_bytes: options["value_bytes"].as_u64(),
            cas_share: options["cas_share"].as_f64(),
            delete_share: options["delete_share"].as_f64(),
            renew_share: options["renew_share"].as_f64(),
            try_share: options["try_share"].as_f64(),
            reenter_share: options["reenter_share"].as_f64(),
        }
    }
}

impl WorkloadPlan {
    pub(crate) fn kind(&self) -> WorkloadType {
        WorkloadType::deserialize(json!(self.workload)).unwrap_or(WorkloadType::Other)
    }

    pub(crate) fn settings(&self) -> WorkloadSettings {
        WorkloadSettings::read(&self.options)
    }

    pub(crate) fn source(&self, option: &str) -> SettingSource {
        let mut drawn = self.options[DRAWN_OPTIONS].as_array().into_iter().flatten();
        match self.options[option] {
            Json::Null => SettingSource::Default,
            _ if drawn.any(|name| name == option) => SettingSource::Drawn,
            _ => SettingSource::Stated,
        }
    }

    pub(crate) fn is_open(&self, option: &str) -> bool {
        self.source(option) == SettingSource::Default
    }

    fn select(&self, is_wanted: impl Fn(&str) -> bool) -> Map<String, Json> {
        let mut options = self.options.as_object().cloned().unwrap_or_default();
        options.retain(|name, _| is_wanted(name));
        options
    }

    pub(crate) fn drawn_options(&self) -> Map<String, Json> {
        self.select(|name| self.source(name) == SettingSource::Drawn)
    }

    pub(crate) fn changes_from(&self, earlier: &Self) -> Map<String, Json> {
        self.select(|name| self.options[name] != earlier.options[name])
    }

    pub(crate) fn set_options(&mut self, options: &Map<String, Json>) {
        for (name, value) in options {
            self.options[name] = value.clone();
        }
    }

    pub(crate) fn set_drawn_options(&mut self, options: &Map<String, Json>) {
        self.set_options(options);
        if !options.is_empty() {
            self.options[DRAWN_OPTIONS] = json!(Vec::from_iter(options.keys()));
        }
    }

    pub(crate) fn reset_options(&mut self, names: &[&str]) {
        if let Some(options) = self.options.as_object_mut() {
            options.retain(|name, _| !names.contains(&name.as_str()));
        }
    }

    pub(crate) fn limit_client_uses(&mut self, uses: &ClientUses) {
        let mut drawn = self.drawn_options();
        drawn.insert(CLIENT_USES.into(), json!(uses));
        self.set_drawn_options(&drawn);
    }

    pub(crate) fn set_overtime(&mut self, time: HumanDuration) {
        self.options["overtime"] = json!(time);
    }

    pub(crate) fn enable_cross_node_reads(&mut self) {
        self.options[CROSS_NODE_READS] = true.into();
    }

    /// That option, if it is set. A saved failure may depend on it.
    pub(crate) fn cross_node_option(&self) -> Map<String, Json> {
        self.select(|name| name == CROSS_NODE_READS)
    }

    /// Most faults leave no majority that can be judged. Drawn ones must not fail a run for that.
    pub(crate) fn allow_unjudged_majority(&mut self) {
        if self.common_options().liveness.majority {
            self.options["liveness"]["may_lack_majority"] = true.into();
        }
    }

    /// Removes the overtime, the extra clients, and the options that divide the clients among the keys.
    pub(crate) fn prepare_for_one_client(&mut self) {
        self.reset_options(&["overtime", CROSS_NODE_READS]);
        if self.kind() == WorkloadType::Register {
            self.reset_options(&["keys", "group", "skew"]);
        }
    }

    pub(crate) fn common_options(&self) -> CommonOptions {
        let mut common = CommonOptions::parse(&self.options).unwrap_or_default();
        if self.needs_no_code() && self.options["errors"].is_null() {
            common.errors = ErrorPolicy::Violation;
        }
        common
    }

    /// Whether it is one of the first tests of a web application, which have defaults of their own.
    pub(crate) fn needs_no_code(&self) -> bool {
        self.is_model_free() || self.kind() == WorkloadType::Resource
    }

    /// Whether it has the user's own operations, but neither a model nor rules.
    pub(crate) fn is_model_free(&self) -> bool {
        self.kind() == WorkloadType::Custom
            && self.options["model"].is_null()
            && self.options["rules"].is_null()
    }

    /// The options without those that all workloads have.
    pub(crate) fn own_options(&self) -> Json {
        let mut own = self.clone();
        own.reset_options(field_names::<CommonOptions>());
        own.options
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_type_is_a_registered_workload() {
        let known = tribunal_workloads::ALL
            .iter()
            .filter(|it| WorkloadType::deserialize(json!(it.name())).is_ok());
        assert_eq!(known.count(), WorkloadType::Other as usize);
    }
}
