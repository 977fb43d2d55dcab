//! The output of the checkers: verdicts, anomalies, evidence and result classes.

pub mod active_faults;
pub mod attempts;
pub mod cycle;
pub mod diagnosis;
mod evidence;
pub mod gap;
pub mod gap_tally;
pub mod gates;
pub mod held;
pub mod known_issues;
pub mod once;
pub mod outages;
pub mod parts;
pub mod proof;
pub mod reasons;
pub mod refuted;
pub mod signature;
mod stored;
pub mod symptom;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

pub use self::evidence::{
    AnswerCounts, Availability, Evidence, EvidenceFloor, LatencySummary, OutcomeCounts,
    RecoveryTimes,
};
use crate::operation::Reason;
use crate::verdict::active_faults::ActiveFaults;
use crate::verdict::attempts::AttemptTally;
use crate::verdict::cycle::Cycle;
use crate::verdict::diagnosis::Diagnosis;
use crate::verdict::gap::Gap;
use crate::verdict::gates::GateOutcome;
use crate::verdict::held::{HoldTimes, PermitUsage};
use crate::verdict::outages::Outages;
use crate::verdict::proof::ProvenAnomaly;
use crate::verdict::symptom::{OptionalCheck, SymptomsByName};
use crate::{Nanos, Scalar};

/// The maximum number of anomalies that a verdict lists. The rest are only counted.
pub const ANOMALIES_LISTED_MAX: usize = 16;

/// A checker's result. Values are ordered from best to worst, so results combine by their maximum.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    Hash,
    PartialOrd,
    Ord,
    Serialize,
    Deserialize,
    schemars::JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum Validity {
    /// The property holds.
    Valid,
    /// The checker could not decide: its budget ran out, or there was nothing to check.
    Unknown,
    /// The property is violated.
    Invalid,
}

/// A violation that a checker found.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Anomaly {
    /// A stable name, which `expect:` in suites refers to: `stale-read`, `double-hold`, …
    pub name: String,
    /// What happened, in one sentence and in the terms of the workload.
    pub sentence: String,
    /// The key of the affected object.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<Scalar>,
    /// The minimal sub-history: the index of each call's `invoke` event, in order.
    #[serde(default)]
    pub calls: Vec<u64>,
    /// Why these calls contradict each other, one sentence per fact.
    #[serde(default)]
    pub facts: Vec<String>,
    /// The relevant time span, in nanoseconds since the run's origin.
    #[serde(default)]
    pub span: (Nanos, Nanos),
}

/// The verdict of one checker.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(from = "stored::Verdict", into = "stored::Verdict")]
pub struct Verdict {
    /// The checker's name.
    pub checker: String,
    /// Whether the property holds.
    pub validity: Validity,
    /// The result in one sentence.
    pub summary: String,
    /// If the result is unknown, the reason: a stable code and a sentence.
    pub unknown: Option<Reason>,
    /// The anomalies, the clearest first; at most [`ANOMALIES_LISTED_MAX`].
    pub anomalies: Vec<ProvenAnomaly>,
    /// The total number of anomalies, including those that are not listed.
    pub anomalies_total: u64,
    /// The names of all anomalies, if the checker knows those that are not listed.
    #[doc(hidden)]
    pub all_names: Option<BTreeSet<String>>,
    /// What the checker did not test or decide. [`all_gaps`](Self::all_gaps) adds the gap of an
    /// unknown result.
    #[doc(hidden)]
    pub gaps: Vec<Gap>,
    /// The checker's statistics, such as counts of what it could and could not verify. After reading
    /// a file, it also has the stored figures that the other fields cannot reproduce.
    #[doc(hidden)]
    pub figures: BTreeMap<String, Json>,
    /// The dependency cycles of the anomalies. The verdict on an isolation level also has those of
    /// the anomalies that the level allows, which it does not list.
    #[doc(hidden)]
    pub cycles: Vec<Cycle>,
    /// When the clients that the anomalies involve held a lock or permits.
    #[doc(hidden)]
    pub held: HoldTimes,
    /// How many permits were held around each grant that exceeded the limit.
    #[doc(hidden)]
    pub permits: PermitUsage,
    /// The checks that depend on what a system offers, if the checker has such checks.
    #[doc(hidden)]
    pub optional_checks: Option<Vec<OptionalCheck>>,
    /// What faults did to the service. Only the checker `evidence` measures this.
    #[doc(hidden)]
    pub outages: Option<Outages>,
    /// Whether `evidence` saw a successor acknowledge writes while the leader was away.
    #[doc(hidden)]
    pub has_served_without_leader: bool,
    /// The commands and changes of members that `evidence` counted.
    #[doc(hidden)]
    pub attempts: AttemptTally,
    /// The faults that `evidence` found active at the end of the run.
    #[doc(hidden)]
    pub active_faults: ActiveFaults,
    /// The cause of the run's result. Only the first verdict of a run has it.
    diagnosis: Option<Diagnosis>,
    /// Whether the checker applies to the record.
    applies: bool,
    /// The details of the anomalies that are not listed; `None` if the checker records no details.
    unlisted_symptoms: Option<SymptomsByName>,
}

impl Verdict {
    /// Creates a verdict that the property holds.
    pub fn valid(checker: &str, summary: impl Into<String>) -> Self {
        Self::new(checker, Validity::Valid, summary.into())
    }

    /// Creates a verdict that the checker could not decide, with a reason code and a description.
    pub fn unknown(checker: &str, code: &str, text: impl Into<String>) -> Self {
        let text = text.into();
        let mut verdict = Self::new(checker, Validity::Unknown, text.clone());
        verdict.unknown = Some(Reason::new(code, text));
        verdict
    }

    /// Creates a verdict that the property is violated. `anomalies` must not be empty, and the
    /// sentence of the first becomes the summary. At most [`ANOMALIES_LISTED_MAX`] anomalies are
    /// kept, preferring one of each name. If some are dropped, [`names`](Self::names) still has
    /// their names.
    pub fn invalid(checker: &str, anomalies: Vec<Anomaly>, total: u64) -> Self {
        let unproven = anomalies.into_iter().map(ProvenAnomaly::from);
        Self::proven(checker, unproven.collect(), total)
    }
}

#[doc(hidden)]
impl Verdict {
    /// Creates a verdict of a checker that does not apply to the record. It is valid, but shows nothing.
    pub fn inapplicable(checker: &str, reason: &str) -> Self {
        Self {
            applies: false,
            ..Self::valid(checker, format!("nothing to check: {reason}"))
        }
    }

    /// Whether it is not [`inapplicable`](Self::inapplicable).
    pub const fn applies(&self) -> bool {
        self.applies
    }

    /// Like [`invalid`](Self::invalid), for anomalies that may have proofs.
    pub fn proven(checker: &str, anomalies: Vec<ProvenAnomaly>, total: u64) -> Self {
        let mut verdict = Self::new(checker, Validity::Invalid, String::new());
        verdict.set_anomalies(anomalies, total);
        verdict
    }

    /// Replaces the anomalies, and makes the first one's sentence the summary. Keeps at most
    /// `ANOMALIES_LISTED_MAX` of them. `total` is the number found, which may exceed the number passed.
    pub fn set_anomalies(&mut self, anomalies: Vec<ProvenAnomaly>, total: u64) {
        let first_sentence = anomalies.first().map(|first| first.sentence.clone());
        self.summary = first_sentence.unwrap_or_default();
        self.anomalies_total = total.max(anomalies.len() as u64);
        let has_all_anomalies = anomalies.len() as u64 == self.anomalies_total;
        // Move the first anomaly with each name to the front, so that truncating the list keeps as
        // many different names as possible.
        let mut names = BTreeSet::new();
        let (mut listed, repeats): (Vec<_>, Vec<_>) = anomalies
            .into_iter()
            .partition(|anomaly| names.insert(anomaly.name.clone()));
        listed.extend(repeats);
        // Remember the names that truncation could drop. They are known to be complete only if the
        // caller has passed all anomalies.
        if listed.len() > ANOMALIES_LISTED_MAX && has_all_anomalies {
            self.all_names = Some(names);
        }
        listed.truncate(ANOMALIES_LISTED_MAX);
        self.anomalies = listed;
    }

    /// Takes the statistics, names, gaps and cycles that this verdict lacks from `earlier`, a
    /// verdict on the same transactions that this one replaces.
    pub fn inherit_from(&mut self, earlier: Self) {
        for (name, value) in earlier.figures {
            self.figures.entry(name).or_insert(value);
        }
        if self.all_names.is_none() {
            self.all_names = earlier.all_names;
        }
        if self.gaps.is_empty() {
            self.gaps = earlier.gaps;
        }
        if self.cycles.is_empty() {
            self.cycles = earlier.cycles;
        }
    }

    /// Adds the number of anomalies in `counted` to this verdict's total, without copying the anomalies. If
    /// both verdicts know the names of all their anomalies, also records the union of the names.
    pub fn count_those_of(&mut self, counted: &Self) {
        if counted.anomalies_total == 0 {
            return;
        }
        let names: BTreeSet<String> = (self.names().chain(counted.names()))
            .map(str::to_owned)
            .collect();
        let are_complete = self.names_are_complete() && counted.names_are_complete();
        self.anomalies_total += counted.anomalies_total;
        if are_complete {
            self.all_names = Some(names);
        }
    }

    /// The names of the anomalies. A name may occur more than once.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        let listed = self.anomalies.iter().map(|anomaly| anomaly.name.as_str());
        listed.chain(self.all_names.iter().flatten().map(String::as_str))
    }

    /// Whether [`names`](Self::names) covers every anomaly that was counted.
    pub fn names_are_complete(&self) -> bool {
        self.anomalies_total <= self.anomalies.len() as u64 || self.all_names.is_some()
    }

    /// Stores `value` as the named statistic, replacing any earlier value.
    #[must_use]
    pub fn figure(mut self, name: &str, value: impl Into<Json>) -> Self {
        self.figures.insert(name.into(), value.into());
        self
    }

    fn new(checker: &str, validity: Validity, summary: String) -> Self {
        Self {
            checker: checker.into(),
            validity,
            summary,
            unknown: None,
            anomalies: Vec::new(),
            anomalies_total: 0,
            all_names: None,
            gaps: Vec::new(),
            figures: BTreeMap::new(),
            cycles: Vec::new(),
            held: HoldTimes::new(),
            permits: PermitUsage::default(),
            optional_checks: None,
            outages: None,
            has_served_without_leader: false,
            attempts: AttemptTally::default(),
            active_faults: ActiveFaults::default(),
            diagnosis: None,
            applies: true,
            unlisted_symptoms: None,
        }
    }
}

/// How a run ended. Exit codes are documented and never reused.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize, schemars::JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum ResultClass {
    /// All checkers found the run valid and there is enough evidence, or the expected anomalies
    /// were found.
    Pass,
    /// A checker found an anomaly, or an expected anomaly was not found.
    Violation,
    /// A checker could not decide.
    Inconclusive,
    /// No anomaly was found, but there is too little evidence for a pass.
    Insufficient,
    /// No anomaly was found, but a metric misses a gate of the suite or is worse than the saved metrics.
    Regression,
    /// The harness failed, so the run says nothing about the system.
    HarnessError,
    /// The run was stopped early, and no anomaly was found until then.
    #[default]
    Interrupted,
}

impl ResultClass {
    /// All classes, the most severe first. The most severe class of several runs decides the exit
    /// code.
    #[doc(hidden)]
    pub const BY_WEIGHT: [Self; 7] = [
        Self::Violation,
        Self::HarnessError,
        Self::Interrupted,
        Self::Insufficient,
        Self::Inconclusive,
        Self::Regression,
        Self::Pass,
    ];

    /// The process exit code for this class.
    pub const fn exit_code(self) -> u8 {
        match self {
            Self::Pass => 0,
            Self::Violation => 1,
            Self::Inconclusive => 2,
            Self::Insufficient => 3,
            Self::Regression => 4,
            Self::HarnessError => 70,
            Self::Interrupted => 130,
        }
    }

    /// The name in reports and JSON.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Pass => "pass",
            Self::Violation => "violation",
            Self::Inconclusive => "inconclusive",
            Self::Insufficient => "insufficient",
            Self::Regression => "regression",
            Self::HarnessError => "harness-error",
            Self::Interrupted => "interrupted",
        }
    }

    /// The most severe of `classes`; `None` if there are none.
    #[doc(hidden)]
    pub fn combine(classes: impl IntoIterator<Item = Self>) -> Option<Self> {
        let seen: Vec<Self> = classes.into_iter().collect();
        Self::BY_WEIGHT
            .into_iter()
            .find(|class| seen.contains(class))
    }
}

/// `verdict.json`: the result of a run.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
#[schemars(title = "Tribunal verdict")]
pub struct RunVerdict {
    /// How the run ended.
    pub class: ResultClass,
    /// A stable code for the reason: the name of an anomaly, or one of
    /// [`REASONS`](crate::verdict::reasons).
    pub reason: String,
    /// The result and what it shows, in one sentence.
    pub claim: String,
    /// The anomalies that the plan expects; empty if it expects a valid run.
    #[serde(default)]
    #[doc(hidden)]
    pub expected: Vec<String>,
    /// The verdict of each checker.
    pub verdicts: Vec<Verdict>,
    /// How thoroughly the run exercised the system.
    pub evidence: Evidence,
    /// The results of the plan's gates.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[doc(hidden)]
    pub gates: Vec<GateOutcome>,
    /// The [signatures](crate::verdict::signature) that identify a violation, one for each kind of
    /// finding.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[doc(hidden)]
    pub signatures: Vec<String>,
    /// The tickets of the known issues that fully explain a violation; empty if any finding is new.
    /// Only summaries of runs set this field, so a run's own file does not have it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[doc(hidden)]
    pub known: Vec<String>,
}

/// The checkers for liveness. All others check safety.
const LIVENESS_CHECKERS: &[&str] = &["recovery", "read-back", "replica-progress", "errors"];

/// Whether the checker with this name judges liveness.
pub fn is_liveness_checker(name: &str) -> bool {
    LIVENESS_CHECKERS.contains(&name)
}

impl RunVerdict {
    /// The listed anomalies of all checkers, in checker order.
    pub fn anomalies(&self) -> impl Iterator<Item = &Anomaly> {
        let listed = self.verdicts.iter().flat_map(|verdict| &verdict.anomalies);
        listed.map(|proven| &proven.anomaly)
    }
}

#[doc(hidden)]
impl RunVerdict {
    /// The combined result of the safety checkers: whether all answers were correct.
    pub fn safety(&self) -> Validity {
        self.worst_validity(|checker| !is_liveness_checker(checker))
    }

    /// The combined result of the liveness checkers: whether the system recovered after all faults
    /// were healed.
    pub fn liveness(&self) -> Validity {
        self.worst_validity(is_liveness_checker)
    }

    /// The worst result among the checkers whose names `is_included` accepts; `Unknown` if none of them
    /// ran. A valid result with a required gap counts as `Unknown`.
    fn worst_validity(&self, is_included: impl Fn(&str) -> bool) -> Validity {
        self.verdicts
            .iter()
            .filter(|verdict| is_included(&verdict.checker))
            .map(|verdict| match verdict.validity {
                Validity::Valid if verdict.gaps.iter().any(|gap| gap.is_required) => {
                    Validity::Unknown
                }
                validity => validity,
            })
            .max()
            .unwrap_or(Validity::Unknown)
    }

    /// The anomaly to show first: the first one of the first checker that found any.
    pub fn headline(&self) -> Option<&Anomaly> {
        self.anomalies().next()
    }
}
