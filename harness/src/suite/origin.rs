//! What the reader of a suite knows about a plan, but the plan itself does not say.

use std::collections::{BTreeMap, BTreeSet};

use tribunal_nemesis::schedule::FaultPlan;

use super::expand::PlanDraft;
use super::overrides::LoadSettings;
use super::plan::Plan;
use super::setting::{Setting, SettingSource};
use super::system_profile::SystemProfile;

/// A plan, and how it came about.
#[derive(Clone, Debug)]
pub(crate) struct LoadedPlan {
    pub(crate) plan: Plan,
    pub(crate) origin: PlanOrigin,
    /// The faults that `auto` chose, and why it left out the others, as lines of text.
    pub(crate) auto_explanation: Option<String>,
}

/// Distinguishes the user's choices from defaults, which a search may vary.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct PlanOrigin {
    /// Whether the suite lists `auto` among the faults.
    pub(crate) is_auto: bool,
    pub(crate) stated: BTreeSet<Setting>,
    /// Whether the suite is a stored plan, as in the trials of `search`, `shrink` and `replay`. Such a
    /// plan states every field.
    pub(crate) is_stored_plan: bool,
    /// Set once it has been measured.
    pub(crate) profile: Option<SystemProfile>,
    /// The further faults that `auto` chooses if the plan moves to the switch.
    pub(crate) switch_faults: Vec<FaultPlan>,
    /// Where the suite describes each operation of the client, as `FILE:LINE`.
    pub(crate) operation_lines: BTreeMap<String, String>,
}

impl PlanOrigin {
    /// The options of a profile arrive as those of the command line.
    pub(super) fn of(draft: &PlanDraft<'_>, settings: LoadSettings<'_>) -> Self {
        let (overrides, nemesis) = (settings.overrides, draft.fields.get("nemesis"));
        let mut stated = BTreeSet::from([Setting::Seed, Setting::Time]);
        stated.extend(Setting::MEASURABLE);
        stated.retain(|it| draft.fields.contains_key(&*it.key()));
        let is_paced =
            |pace: &Setting| nemesis.is_some_and(|it| it.value.get(pace.key()).is_some());
        stated.extend(Setting::PACE.into_iter().filter(is_paced));
        stated.extend(overrides.seed.and(Some(Setting::Seed)));
        stated.extend(overrides.time.and(Some(Setting::Time)));
        stated.extend(overrides.clients.and(Some(Setting::Clients)));
        stated.extend(overrides.rate.and(Some(Setting::Rate)));
        let rare = ["expect", "evidence", "judge", "fabric", "messages"];
        Self {
            is_stored_plan: stated.contains(&Setting::Seed)
                && rare.iter().all(|it| draft.fields.contains_key(it)),
            stated,
            ..Self::default()
        }
    }

    pub(crate) fn is_stated(&self, setting: Setting) -> bool {
        self.stated.contains(&setting)
    }

    pub(crate) fn source(&self, setting: Setting) -> SettingSource {
        match self.profile {
            _ if self.is_stated(setting) => SettingSource::Stated,
            Some(_) if Setting::MEASURABLE.contains(&setting) => SettingSource::Measured,
            _ => SettingSource::Default,
        }
    }
}
