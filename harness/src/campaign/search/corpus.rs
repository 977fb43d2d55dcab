//! Stores the runs that showed new behaviours, so that later and concurrent searches know what is covered.
//!
//! Each entry is one file, named by the hash of its content. Corpora therefore merge by copying files.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use serde::{Deserialize, Serialize};
use serde_json::json;
use sha2::{Digest as _, Sha256};
use tribunal_nemesis::schedule::{NemesisPlan, check};
use tribunal_results::history::fault_type::FaultType;
use tribunal_results::history::points::FaultCoverage;

use crate::campaign::scenario::{Scenario, remove_coverage_options};
use crate::program::paths::write_atomically;
use crate::program::secrets::mask_secrets;
use crate::suite::plan::{Plan, node_names};

/// The version of an entry's format, and of the wording of behaviours.
const VERSION: u32 = 1;
const ENTRY_BYTES_MAX: u64 = 8 << 20;

/// A run that showed new behaviours, or advanced the coverage of points.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct CorpusEntry {
    version: u32,
    run: String,
    /// A hash of the parts of the plan that give the entry its meaning.
    setting: String,
    pub(super) behaviours: Vec<String>,
    #[serde(flatten)]
    scenario: Scenario,
    #[serde(default, skip_serializing_if = "FaultCoverage::is_empty")]
    pub(super) points: FaultCoverage,
}

/// How many files of a corpus were read, and how.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct CorpusCounts {
    pub(crate) loaded: u64,
    pub(crate) stored: u64,
    pub(crate) damaged: u64,
    /// Entries of another version, or of a plan that has changed.
    pub(crate) outdated: u64,
}

#[derive(Debug)]
pub(crate) struct SearchCorpus {
    folder: PathBuf,
    seen: BTreeSet<OsString>,
    pub(crate) counts: CorpusCounts,
}

fn short_hash(bytes: &[u8]) -> String {
    Sha256::digest(bytes)
        .iter()
        .take(12)
        .map(|byte| format!("{byte:02x}"))
        .collect()
}

fn run_name(plan: &Plan) -> String {
    format!("{}/{}", plan.suite, plan.name)
}

/// The faults that `auto` has chosen only since the format was released, the newest first. An entry
/// from before then still fits.
const LATER_AUTO_FAULTS: [FaultType; 5] = [
    FaultType::KillHolder,
    FaultType::PauseHolder,
    FaultType::Overtake,
    FaultType::HoldFileCall,
    FaultType::Hold,
];

fn setting_of(plan: &Plan, omitted: &[FaultType]) -> String {
    let mut nemesis = storable_part(plan.nemesis.clone());
    nemesis
        .faults
        .retain(|entry| !(entry.is_from_auto() && omitted.contains(&entry.fault_type())));
    for entry in nemesis.entries_mut() {
        entry.remove_derived_settings();
    }
    let setting = json!([
        plan.target.target,
        plan.workload.workload,
        node_names(plan),
        nemesis
    ]);
    short_hash(setting.to_string().as_bytes())
}

/// A command is never stored or loaded: it may hold secrets, and a corpus must not supply any.
fn is_storable(fault: &str) -> bool {
    FaultType::of(fault) != FaultType::Command
}

fn storable_part(mut nemesis: NemesisPlan) -> NemesisPlan {
    remove_coverage_options(&mut nemesis);
    nemesis.faults.retain(|it| is_storable(&it.fault));
    nemesis.schedule.retain(|it| is_storable(it.act.fault()));
    nemesis
}

fn has_no_secret(fault: &impl Serialize) -> bool {
    let text = json!(fault).to_string();
    mask_secrets(&text) == text
}

impl CorpusEntry {
    pub(super) fn new(original: &Plan, mut scenario: Scenario, behaviours: Vec<String>) -> Self {
        scenario.nemesis = storable_part(scenario.nemesis);
        // Masking could make an option invalid, and with it the whole entry.
        scenario.nemesis.faults.retain(has_no_secret);
        scenario.nemesis.schedule.retain(has_no_secret);
        Self {
            version: VERSION,
            run: run_name(original),
            setting: setting_of(original, &[]),
            behaviours,
            scenario,
            points: FaultCoverage::new(),
        }
    }

    fn fits(&self, plan: &Plan) -> bool {
        let is_listed =
            |fault: &str| is_storable(fault) && plan.nemesis.kinds().any(|it| it == fault);
        (0..=LATER_AUTO_FAULTS.len())
            .any(|count| self.setting == setting_of(plan, &LATER_AUTO_FAULTS[..count]))
            && self.scenario.nemesis.kinds().all(is_listed)
            && check(&self.scenario.nemesis).is_ok()
    }
}

impl SearchCorpus {
    /// Opens a corpus, and creates its directory if it is missing.
    pub(crate) fn open(folder: &Path) -> anyhow::Result<Self> {
        std::fs::create_dir_all(folder)
            .with_context(|| format!("cannot create the corpus {}", folder.display()))?;
        Ok(Self {
            folder: folder.to_owned(),
            seen: BTreeSet::new(),
            counts: CorpusCounts::default(),
        })
    }

    /// Reads the files that are new since the last call. Returns the entries of `plans`, each with
    /// the index of its plan.
    pub(super) fn read_new(&mut self, plans: &[Plan]) -> anyhow::Result<Vec<(usize, CorpusEntry)>> {
        let files = std::fs::read_dir(&self.folder)
            .and_then(|it| it.map(|file| Ok(file?.file_name())).collect());
        let names: BTreeSet<OsString> =
            files.with_context(|| format!("cannot read the corpus {}", self.folder.display()))?;
        let mut entries = Vec::new();
        for name in names {
            let path = self.folder.join(&name);
            if path.extension().is_some_and(|it| it == "json") && self.seen.insert(name) {
                entries.extend(self.read_entry(&path, plans));
            }
        }
        self.counts.loaded += entries.len() as u64;
        Ok(entries)
    }

    fn read_entry(&mut self, path: &Path, plans: &[Plan]) -> Option<(usize, CorpusEntry)> {
        let is_small = path
            .metadata()
            .is_ok_and(|it| it.is_file() && it.len() <= ENTRY_BYTES_MAX);
        let bytes = is_small
            .then(|| std::fs::read(path).ok())
            .flatten()
            .unwrap_or_default();
        let json: serde_json::Value = serde_json::from_slice(&bytes).unwrap_or_default();
        if json["version"]
            .as_u64()
            .is_some_and(|it| it != u64::from(VERSION))
        {
            self.counts.outdated += 1;
            return None;
        }
        let Ok(mut entry) = CorpusEntry::deserialize(json) else {
            self.counts.damaged += 1;
            return None;
        };
        // Entries of other runs are none of this search's business.
        let (index, plan) = plans
            .iter()
            .enumerate()
            .find(|(_, plan)| run_name(plan) == entry.run)?;
        let fits = entry.fits(plan);
        self.counts.outdated += u64::from(!fits);
        // An entry without a load lists its random faults a second time, as the steps that they became.
        let Scenario { load, nemesis, .. } = &mut entry.scenario;
        if load.is_none() && !nemesis.faults.is_empty() {
            nemesis.schedule.clone_from(&plan.nemesis.schedule);
        }
        if load.is_none() {
            // Its points may have other names now. One that is still due would then stay due forever.
            for points in entry.points.values_mut() {
                points.retain(|_, point| point.is_covered());
            }
        }
        fits.then_some((index, entry))
    }

    /// Stores an entry atomically, so that a concurrent search never reads a part of it.
    pub(super) fn store(&mut self, entry: &CorpusEntry) -> anyhow::Result<()> {
        let bytes = serde_json::to_vec(entry)?;
        let name = format!("{}.json", short_hash(&bytes));
        write_atomically(&self.folder.join(&name), bytes)
            .with_context(|| format!("cannot write to the corpus {}", self.folder.display()))?;
        self.seen.insert(name.into());
        self.counts.stored += 1;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(faults: serde_json::Value) -> Plan {
        let mut plan = Plan::default();
        plan.nemesis.faults = serde_json::from_value(faults).unwrap();
        plan
    }

    #[test]
    fn an_entry_keeps_its_load_and_fits_after_auto_has_gained_faults() {
        let auto = |faults: &[&str]| {
            plan(
                faults
                    .iter()
                    .map(|fault| json!({ "type": fault, "chosen_by": "auto" }))
                    .collect(),
            )
        };
        let (folder, earlier) = (tempfile::tempdir().unwrap(), auto(&["kill"]));
        let mut scenario = Scenario::of(&Plan {
            clients: 33,
            ..earlier.clone()
        });
        scenario.shape.insert("read_share".into(), json!(0.9));
        let open = || SearchCorpus::open(folder.path()).unwrap();
        open()
            .store(&CorpusEntry::new(&earlier, scenario.clone(), Vec::new()))
            .unwrap();
        assert_eq!(
            open().read_new(&[auto(&["kill", "hold"])]).unwrap()[0]
                .1
                .scenario,
            scenario
        );
    }

    #[test]
    fn entries_are_shared_and_bad_ones_are_counted() {
        let (folder, plans) = (
            tempfile::tempdir().unwrap(),
            [plan(json!([{ "type": "kill" }]))],
        );
        let entry =
            |plan: &Plan| CorpusEntry::new(plan, Scenario::of(plan), vec!["a node starts".into()]);
        let [mut one, mut other] = [(); 2].map(|()| SearchCorpus::open(folder.path()).unwrap());
        let mut commanding = entry(&plans[0]);
        commanding.scenario.nemesis =
            plan(json!([{ "type": "command", "inject": ["true"], "heal": ["true"] }])).nemesis;
        let newer = CorpusEntry {
            version: VERSION + 1,
            ..entry(&plans[0])
        };
        for entry in [
            entry(&plans[0]),
            entry(&plan(json!([{ "type": "pause" }]))),
            newer,
            commanding,
        ] {
            one.store(&entry).unwrap();
        }
        std::fs::write(folder.path().join("torn.json"), "{\"version\":1,").unwrap();
        assert_eq!(
            other.read_new(&plans).unwrap()[0].1.behaviours,
            ["a node starts"]
        );
        assert!(
            other.read_new(&plans).unwrap().is_empty() && one.read_new(&plans).unwrap().is_empty()
        );
        assert_eq!(
            other.counts,
            CorpusCounts {
                loaded: 1,
                stored: 0,
                damaged: 1,
                outdated: 3
            }
        );
    }
}
