//! What the reader of a suite knows about a plan, but the plan itself does not say.

use std::collections::{BTreeMap, BTreeSet};

use tribunal_nemesis::schedule::FaultPlan;

use super::expand::PlanDraft;
use super::overrides::LoadSettings;
use super::plan::Plan;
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
    /// The fields of the run that the suite, a profile or the command line stated, and likewise
    /// `nemesis.quiet`, `nemesis.hold`, `nemesis.overlap` and `nemesis.budget`.
    pub(crate) stated: BTreeSet<String>,
    /// Set once it has been measured.
    pub(crate) profile: Option<SystemProfile>,
    /// The further faults that `auto` chooses if the plan moves to the switch.
    pub(crate) switch_faults: Vec<FaultPlan>,
    /// Where the suite describes each operation of the client, as `FILE:LINE`.
    pub(crate) operation_lines: BTreeMap<String, String>,
}

impl PlanOrigin {
    /// Whether the suite is a stored plan, as in the trials of `search`, `shrink` and `replay`. Such a
    /// plan states every field.
    pub(crate) fn is_stored_plan(&self) -> bool {
        ["seed", "expect", "evidence", "judge", "fabric", "messages"]
            .iter()
            .all(|field| self.stated.contains(*field))
    }
}

/// Collects [`PlanOrigin::stated`]. The options of a profile arrive as those of the command line.
pub(super) fn stated_fields(draft: &PlanDraft<'_>, settings: LoadSettings<'_>) -> BTreeSet<String> {
    let mut stated = BTreeSet::from_iter(draft.fields.keys().map(|field| (*field).to_owned()));
    let overrides = settings.overrides;
    for (field, is_stated) in [
        ("seed", overrides.seed.is_some()),
        ("time", overrides.time.is_some()),
        ("nodes", overrides.nodes.is_some()),
        ("clients", overrides.clients.is_some()),
        ("rate", overrides.rate.is_some()),
        ("deterministic", settings.is_deterministic),
    ] {
        stated.extend(is_stated.then(|| field.to_owned()));
    }
    if let Some(nemesis) = draft.fields.get("nemesis") {
        for key in ["quiet", "hold", "overlap", "budget"] {
            stated.extend(nemesis.value.get(key).map(|_| format!("nemesis.{key}")));
        }
    }
    stated
}
