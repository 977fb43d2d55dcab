//! The workload of a resolved plan, and its conversion from and to the written form.
//!
//! Scenarios and stored files name options by their keys, so some methods take a mapping. They write the
//! workload, change that mapping, and convert it again.

use serde::Deserialize;
use serde_json::{Map, Value as Json, json};
use tribunal_results::history::holds::HeldUntil;
use tribunal_results::options::{OptionError, decode};
use tribunal_targets::target::uses::ClientUses;
use tribunal_workloads::custom::CustomOptions;

use super::common_options::{CLIENT_USES, CROSS_NODE_READS, CommonOptions, ErrorPolicy};
use super::origin::SettingSource;
use super::written::WrittenWorkload;
use crate::suite::fields::field_names;

/// The workloads that the harness treats in a way of their own.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum WorkloadType {
    Bank,
    Cache,
    Causal,
    Convergence,
    Counter,
    Custom,
    Echo,
    Lock,
    Log,
    Mutex,
    Queue,
    Register,
    Resource,
    Semaphore,
    Set,
    TestTemplate,
    Watch,
    #[default]
    Other,
}

/// Those of a workload's own options that the harness needs to know, if they are set.
///
/// The workload validates them. A user's workload may give one of these names another type, which then
/// counts as not set.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct WorkloadSettings {
    pub(crate) held_until: HeldUntil,
    pub(crate) renews_lease: bool,
    pub(crate) is_eventual: bool,
    pub(crate) has_model_or_rules: bool,
    pub(crate) accounts: Option<u64>,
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
            has_model_or_rules: !options["model"].is_null() || !options["rules"].is_null(),
            accounts: options["accounts"].as_u64(),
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

/// The operations that clients invoke.
#[derive(Clone, Debug, Default)]
pub struct WorkloadPlan {
    /// The name of the workload.
    pub workload: String,
    /// The options that every workload has.
    pub(crate) common: CommonOptions,
    /// The options that the workload parses itself.
    own_options: Json,
    kind: WorkloadType,
    settings: WorkloadSettings,
    custom: Option<CustomOptions>,
    /// The common options as they were written, and as they were understood. Saved failures compare their
    /// text, so a value that has not changed must be written back with the same spelling.
    common_as_written: Map<String, Json>,
    common_as_read: CommonOptions,
}

impl WorkloadPlan {
    /// Converts the written name and options. The workload checks its own options later.
    ///
    /// # Errors
    /// If one of the options that every workload has is invalid.
    pub fn parse(name: String, options: Json) -> Result<Self, OptionError> {
        let mut plan = Self {
            kind: WorkloadType::deserialize(json!(name)).unwrap_or_default(),
            workload: name,
            common: CommonOptions::parse(&options)?,
            own_options: options,
            ..Self::default()
        };
        // Move the options that all workloads have out of the workload's own.
        if let Some(own_options) = plan.own_options.as_object_mut() {
            let keys = field_names::<CommonOptions>().iter();
            plan.common_as_written = keys
                .filter_map(|key| own_options.remove_entry(*key))
                .collect();
        }
        plan.read_own_options();
        // In the simple tests of a web application, an error is a violation by default.
        if plan.needs_no_code() && !plan.common_as_written.contains_key("errors") {
            plan.common.errors = ErrorPolicy::Violation;
        }
        plan.common_as_read = plan.common.clone();
        Ok(plan)
    }

    /// Updates `settings` and `custom`, the typed views of `own_options`.
    fn read_own_options(&mut self) {
        self.settings = WorkloadSettings::read(&self.own_options);
        // A decoding error is ignored here, since the workload reports it later with its place in the
        // suite.
        self.custom = match self.kind {
            WorkloadType::Custom => decode(&self.own_options).ok(),
            _ => None,
        };
    }

    pub(super) fn to_written(&self) -> WrittenWorkload {
        let options = self.written_options();
        WrittenWorkload {
            workload: self.workload.clone(),
            options: if options.is_empty() {
                Json::Null
            } else {
                options.into()
            },
        }
    }

    /// All options that are set, as a suite would write them.
    pub(crate) fn written_options(&self) -> Map<String, Json> {
        let mut options = self.own_options.as_object().cloned().unwrap_or_default();
        options.extend(self.common_as_written.clone());
        // Rewrite only the common options that have changed since parsing, so the others keep their spelling.
        write_changes(
            &mut options,
            &json!(self.common_as_read),
            &json!(self.common),
        );
        options
    }

    /// The options without those that every workload has.
    pub const fn own_options(&self) -> &Json {
        &self.own_options
    }

    pub(crate) const fn kind(&self) -> WorkloadType {
        self.kind
    }

    pub(crate) const fn settings(&self) -> WorkloadSettings {
        self.settings
    }

    /// The options of the workload `custom`; `None` for any other.
    pub(super) const fn custom_options(&self) -> Option<&CustomOptions> {
        self.custom.as_ref()
    }

    /// Whether it is one of the first tests of a web application, which have defaults of their own.
    pub(crate) fn needs_no_code(&self) -> bool {
        self.is_model_free() || self.kind == WorkloadType::Resource
    }

    /// Whether it has the user's own operations, but neither a model nor rules.
    pub(crate) fn is_model_free(&self) -> bool {
        self.kind == WorkloadType::Custom && !self.settings.has_model_or_rules
    }

    /// Where the value of the option with this key comes from.
    pub(crate) fn source(&self, key: &str) -> SettingSource {
        if self.written_options().get(key).is_none_or(Json::is_null) {
            SettingSource::Default
        } else if self.common.drawn.contains(key) {
            SettingSource::Drawn
        } else {
            SettingSource::Stated
        }
    }

    pub(crate) fn is_open(&self, key: &str) -> bool {
        self.source(key) == SettingSource::Default
    }

    pub(crate) fn states_cross_node_reads(&self) -> bool {
        self.common.cross_node_reads == Some(true)
            && self.source(CROSS_NODE_READS) == SettingSource::Stated
    }

    /// The options that a search has chosen.
    pub(crate) fn drawn_options(&self) -> Map<String, Json> {
        let mut options = self.written_options();
        options.retain(|key, value| self.common.drawn.contains(key) && !value.is_null());
        options
    }

    /// The options that a saved failure must keep: those that a search has drawn, those that shrinking has
    /// changed since the `recorded` run, and `cross_node_reads`, whose default may be different in a later
    /// run.
    pub(crate) fn options_to_save(&self, recorded: &Self) -> Map<String, Json> {
        let recorded = recorded.written_options();
        let mut options = self.written_options();
        options.retain(|key, value| {
            let is_drawn = self.common.drawn.contains(key) && !value.is_null();
            let is_changed = *value != *recorded.get(key).unwrap_or(&Json::Null);
            is_drawn || is_changed || key == CROSS_NODE_READS
        });
        options
    }

    /// A copy in which these options replace those with the same keys.
    pub(crate) fn with_options(&self, changes: &Map<String, Json>) -> Result<Self, OptionError> {
        if changes.is_empty() {
            return Ok(self.clone());
        }
        let mut options = self.written_options();
        options.extend(changes.clone());
        Self::parse(self.workload.clone(), options.into())
    }

    /// Like [`with_options`](Self::with_options), and marks exactly these options as drawn by a search.
    pub(crate) fn with_drawn_options(
        &self,
        drawn: &Map<String, Json>,
    ) -> Result<Self, OptionError> {
        let mut changed = self.with_options(drawn)?;
        if !drawn.is_empty() {
            changed.common.drawn = drawn.keys().cloned().collect();
        }
        Ok(changed)
    }

    /// A copy in which the options with these keys have their defaults.
    pub(crate) fn without_options(&self, keys: &[&str]) -> Result<Self, OptionError> {
        let mut options = self.written_options();
        options.retain(|key, _| !keys.contains(&key.as_str()));
        Self::parse(self.workload.clone(), options.into())
    }

    /// Changes the options that the workload parses itself, if it has any.
    pub(crate) fn edit_own_options(&mut self, edit: impl FnOnce(&mut Map<String, Json>)) {
        if let Some(options) = self.own_options.as_object_mut() {
            edit(options);
            self.read_own_options();
        }
    }

    /// Limits the run to these uses of its client, and marks that option as chosen by a search.
    pub(crate) fn limit_client_uses(&mut self, uses: &ClientUses) {
        self.common.drawn = self.drawn_options().keys().cloned().collect();
        self.common.drawn.insert(CLIENT_USES.into());
        self.common.client_uses = Some(uses.clone());
    }

    /// Most faults leave no majority that can be judged. Drawn ones must not fail a run for that.
    pub(crate) const fn allow_unjudged_majority(&mut self) {
        let liveness = &mut self.common.liveness;
        liveness.may_lack_majority |= liveness.majority;
    }

    /// Adapts the workload to a run with a single client: removes `overtime`, `cross_node_reads`, and the
    /// options that divide the clients among the keys.
    pub(crate) fn prepare_for_one_client(&mut self) {
        self.common.overtime = None;
        self.common.cross_node_reads = None;
        if self.kind == WorkloadType::Register {
            self.edit_own_options(|options| {
                options.retain(|key, _| !["keys", "group", "skew"].contains(&key.as_str()));
            });
        }
    }
}

impl PartialEq for WorkloadPlan {
    fn eq(&self, other: &Self) -> bool {
        self.to_written() == other.to_written()
    }
}

/// Applies to `written` the differences between the mappings `before` and `after`, at any depth. A value
/// that has become null is removed.
fn write_changes(written: &mut Map<String, Json>, before: &Json, after: &Json) {
    for (key, value) in after.as_object().into_iter().flatten() {
        if *value == before[key] {
            continue;
        }
        if value.is_null() {
            written.remove(key);
        } else if value.is_object()
            && let Some(Json::Object(inner)) = written.get_mut(key)
        {
            write_changes(inner, &before[key], value);
        } else {
            written.insert(key.clone(), value.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use tribunal_results::options::HumanDuration;

    use super::*;

    fn parse(name: &str, options: Json) -> WorkloadPlan {
        WorkloadPlan::parse(name.into(), options).unwrap()
    }

    #[test]
    fn every_type_is_a_registered_workload() {
        let known = tribunal_workloads::ALL
            .iter()
            .filter(|workload| WorkloadType::deserialize(json!(workload.name())).is_ok());
        assert_eq!(known.count(), WorkloadType::Other as usize);
    }

    #[test]
    fn only_changed_options_are_written_differently() {
        let mut written = json!({
            "keys": 3,
            "overtime": "1s",
            "bursts": { "busy": "2000ms", "idle": "1s" },
            "liveness": { "majority": true, "wake_within": "3000ms" },
        });
        let mut workload = parse("register", written.clone());
        assert_eq!(workload.own_options(), &json!({ "keys": 3 }));
        assert_eq!(workload.to_written().options, written);

        workload.allow_unjudged_majority();
        workload.common.cross_node_reads = Some(true);
        workload.common.overtime = None;
        written["liveness"]["may_lack_majority"] = true.into();
        written["cross_node_reads"] = true.into();
        written.as_object_mut().unwrap().remove("overtime");
        assert_eq!(workload.to_written().options, written);
    }

    #[test]
    fn a_default_that_depends_on_the_workload_is_not_written() {
        let workload = parse("resource", Json::Null);
        assert_eq!(workload.common.errors, ErrorPolicy::Violation);
        assert_eq!(workload.to_written().options, Json::Null);
        let stated = parse("resource", json!({ "errors": "gap" }));
        assert_eq!(stated.common.errors, ErrorPolicy::Gap);
    }

    #[test]
    fn each_option_has_its_source() {
        let drawn = json!({ "skew": 1, "bursts": { "busy": "1s", "idle": "2s" } });
        let workload = parse("register", json!({ "keys": 3 }))
            .with_drawn_options(drawn.as_object().unwrap())
            .unwrap();
        let stored = parse("register", workload.to_written().options);
        for workload in [workload, stored] {
            assert_eq!(workload.source("keys"), SettingSource::Stated);
            assert_eq!(workload.source("skew"), SettingSource::Drawn);
            assert_eq!(workload.source("bursts"), SettingSource::Drawn);
            assert_eq!(workload.source("overtime"), SettingSource::Default);
            let idle = workload.common.bursts.unwrap().idle;
            assert_eq!(idle, HumanDuration::millis(2_000));
        }
    }

    #[test]
    fn an_invalid_common_option_is_an_error_and_not_a_default() {
        let changes = json!({ "forbid_gaps": ["erors"] });
        let changed = parse("register", Json::Null).with_options(changes.as_object().unwrap());
        assert_eq!(changed.unwrap_err().path, "forbid_gaps[0]");
    }
}
