//! The stored form of a verdict, and the only code that knows which figures hold typed data.
//!
//! Apart from gaps and proofs, the file format has no places for the typed fields of a verdict. They
//! are stored among the checker's statistics, under the keys below.
//!
//! Reading loses nothing. A figure that its field would not reproduce, because it is unparsable or
//! has more or fewer parts, also stays in `figures`, and is written back instead of the field.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use super::active_faults::ActiveFaults;
use super::attempts::AttemptTally;
use super::gap::{Gap, GapKind};
use super::proof::{self, Proof};
use super::symptom::{OptionalCheck, SymptomsByName, take_first};
use super::{Anomaly, Validity};
use crate::operation::Reason;

const ACTIVE_FAULTS: &str = "faults-active";
const APPLIES: &str = "applies";
const ATTEMPTS: &str = "operator";
const CANDIDATES: &str = "candidate-faults";
/// Repeats the gaps as one text.
const CAVEAT: &str = "caveat";
const CYCLES: &str = "cycles";
const DIAGNOSIS: &str = "diagnosis";
/// Only earlier releases stored the gaps as a figure.
const GAPS: &str = "gaps";
const HELD: &str = "held";
const NAMES: &str = "names";
const OPTIONAL_CHECKS: &str = "optional-checks";
const OUTAGES: &str = "outages";
const PERMITS: &str = "permits-held";
const REFUTED_ORDERS: &str = "refuted-orders";
const SERVED_WITHOUT_LEADER: &str = "served-without-leader";
const SYMPTOMS: &str = "symptoms";

type Figures = BTreeMap<String, Json>;

/// An anomaly with its proof.
#[derive(Serialize, Deserialize, schemars::JsonSchema)]
struct ProvenAnomaly {
    #[serde(flatten)]
    /// The anomaly itself.
    anomaly: Anomaly,
    /// Why the calls contradict each other, as facts that can be checked against the history.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    proof: Option<Proof>,
}

/// The verdict of one checker.
#[derive(Serialize, Deserialize, schemars::JsonSchema)]
pub(super) struct Verdict {
    /// The checker's name.
    checker: String,
    /// Whether the property holds.
    validity: Validity,
    /// The result in one sentence.
    summary: String,
    /// If the result is unknown, the reason: a stable code and a sentence.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    unknown: Option<Reason>,
    /// The anomalies, the clearest first; at most 16.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    anomalies: Vec<ProvenAnomaly>,
    /// The total number of anomalies, including those that are not listed.
    #[serde(default)]
    anomalies_total: u64,
    /// What was not tested or not decided.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    gaps: Vec<Gap>,
    /// The checker's statistics, such as counts of what it could and could not verify.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    figures: BTreeMap<String, Json>,
}

impl From<super::Verdict> for Verdict {
    fn from(verdict: super::Verdict) -> Self {
        let gaps = verdict.all_gaps();
        let figures = stored_figures(&verdict);
        let to_stored = |listed: proof::ProvenAnomaly| ProvenAnomaly {
            anomaly: listed.anomaly,
            proof: listed.proof,
        };
        Self {
            checker: verdict.checker,
            validity: verdict.validity,
            summary: verdict.summary,
            unknown: verdict.unknown,
            anomalies: verdict.anomalies.into_iter().map(to_stored).collect(),
            anomalies_total: verdict.anomalies_total,
            gaps,
            figures,
        }
    }
}

impl From<Verdict> for super::Verdict {
    fn from(mut stored: Verdict) -> Self {
        let gaps = take_gaps(&mut stored);
        let restore =
            |listed: ProvenAnomaly| proof::ProvenAnomaly::new(listed.anomaly, listed.proof);
        let mut verdict = Self {
            unknown: stored.unknown,
            anomalies: stored.anomalies.into_iter().map(restore).collect(),
            anomalies_total: stored.anomalies_total,
            gaps,
            ..Self::new(&stored.checker, stored.validity, stored.summary)
        };
        let mut figures = stored.figures;
        read_fields(&mut verdict, &figures);
        read_anomaly_fields(&mut verdict, &figures);
        // Keep only the figures that the typed fields would not write back unchanged.
        let reproduced = stored_figures(&verdict);
        figures.retain(|key, value| reproduced.get(key) != Some(value));
        verdict.figures = figures;
        verdict
    }
}

#[cfg(feature = "report")]
impl super::Verdict {
    /// The stored figures, except those that reports show as gaps, drawings or tables of their own.
    pub(crate) fn plain_figures(&self) -> Figures {
        let mut figures = stored_figures(self);
        for key in [
            CANDIDATES,
            CAVEAT,
            CYCLES,
            GAPS,
            HELD,
            OPTIONAL_CHECKS,
            OUTAGES,
            PERMITS,
            REFUTED_ORDERS,
            SYMPTOMS,
        ] {
            figures.remove(key);
        }
        figures
    }
}

/// All figures to store for a verdict: its typed fields encoded as figures, the checker's own statistics,
/// and the gaps as one text.
fn stored_figures(verdict: &super::Verdict) -> Figures {
    let mut figures = write_fields(verdict);
    figures.extend(write_anomaly_fields(verdict));
    figures.extend(verdict.figures.clone());
    if !verdict.gaps.is_empty() {
        figures.insert(CAVEAT.into(), crate::text::join(&verdict.gaps, "; ").into());
    }
    figures
}

/// Encodes each typed field of a verdict as a figure, unless it has its default value.
fn write_fields(verdict: &super::Verdict) -> Figures {
    let mut figures = Figures::new();
    let mut write = |key: &str, value: Json| figures.insert(key.into(), value);
    if !verdict.applies {
        write(APPLIES, json!(false));
    }
    if let Some(names) = &verdict.all_names {
        write(NAMES, json!(names));
    }
    if !verdict.cycles.is_empty() {
        write(CYCLES, json!(verdict.cycles));
    }
    if !verdict.held.is_empty() {
        write(HELD, json!(verdict.held));
    }
    if !verdict.permits.steps.is_empty() {
        write(PERMITS, json!(verdict.permits));
    }
    if let Some(checks) = &verdict.optional_checks {
        let to_pair = |check: &OptionalCheck| json!([check.operation, check.property]);
        write(OPTIONAL_CHECKS, checks.iter().map(to_pair).collect());
    }
    if let Some(outages) = &verdict.outages {
        write(OUTAGES, json!(outages));
    }
    if verdict.has_served_without_leader {
        write(SERVED_WITHOUT_LEADER, json!(true));
    }
    if verdict.attempts != AttemptTally::default() {
        write(ATTEMPTS, json!(verdict.attempts));
    }
    if verdict.active_faults != ActiveFaults::default() {
        write(ACTIVE_FAULTS, json!(verdict.active_faults));
    }
    if let Some(diagnosis) = verdict.diagnosis {
        write(DIAGNOSIS, json!(diagnosis));
    }
    figures
}

/// The inverse of [`write_fields`]. A field whose figure is missing or unparsable gets its default.
fn read_fields(verdict: &mut super::Verdict, figures: &Figures) {
    verdict.applies = parse(figures.get(APPLIES)).unwrap_or(true);
    verdict.all_names = parse(figures.get(NAMES));
    verdict.cycles = parse_each(figures.get(CYCLES));
    verdict.held = parse(figures.get(HELD)).unwrap_or_default();
    verdict.permits = parse(figures.get(PERMITS)).unwrap_or_default();
    verdict.optional_checks = parse(figures.get(OPTIONAL_CHECKS));
    verdict.outages = parse(figures.get(OUTAGES));
    verdict.has_served_without_leader = parse(figures.get(SERVED_WITHOUT_LEADER)).unwrap_or(false);
    verdict.attempts = parse(figures.get(ATTEMPTS)).unwrap_or_default();
    verdict.active_faults = parse(figures.get(ACTIVE_FAULTS)).unwrap_or_default();
    verdict.diagnosis = parse(figures.get(DIAGNOSIS));
}

/// Encodes the typed fields of a verdict's anomalies as figures. Refuted orders become one list, in the
/// order of the anomalies. Candidates and symptoms become a list for each name of an anomaly, in that same
/// order.
fn write_anomaly_fields(verdict: &super::Verdict) -> Figures {
    let mut orders = Vec::new();
    let mut candidates = BTreeMap::<_, Vec<_>>::new();
    let mut symptoms = BTreeMap::<_, Vec<_>>::new();
    for anomaly in &verdict.anomalies {
        let name = &anomaly.name;
        orders.push(&anomaly.refuted_orders);
        candidates
            .entry(name)
            .or_default()
            .push(&anomaly.candidate_ids);
        symptoms.entry(name).or_default().push(&anomaly.symptom);
    }
    for (name, unlisted) in verdict.unlisted_symptoms.iter().flatten() {
        symptoms.entry(name).or_default().extend(unlisted);
    }
    let mut figures = Figures::new();
    if orders.iter().any(|orders| !orders.is_empty()) {
        figures.insert(REFUTED_ORDERS.into(), json!(orders));
    }
    if candidates.values().flatten().any(|ids| !ids.is_empty()) {
        figures.insert(CANDIDATES.into(), json!(candidates));
    }
    if verdict.has_symptoms() {
        figures.insert(SYMPTOMS.into(), json!(symptoms));
    }
    figures
}

/// The inverse of [`write_anomaly_fields`]: gives each anomaly its refuted orders, candidates and symptom.
fn read_anomaly_fields(verdict: &mut super::Verdict, figures: &Figures) {
    let orders = figures.get(REFUTED_ORDERS).unwrap_or(&Json::Null);
    let mut candidates = parse(figures.get(CANDIDATES)).unwrap_or_default();
    for (position, anomaly) in verdict.anomalies.iter_mut().enumerate() {
        anomaly.refuted_orders = parse_each(orders.get(position));
        anomaly.candidate_ids = take_first(&mut candidates, &anomaly.name).unwrap_or_default();
    }
    if let Some(lists) = parse::<BTreeMap<String, Vec<Json>>>(figures.get(SYMPTOMS)) {
        let mut symptoms = SymptomsByName::new();
        for (name, list) in lists {
            let details = list.iter().map(|detail| parse(Some(detail)));
            symptoms.insert(name, details.collect());
        }
        verdict.assign_symptoms(symptoms);
    }
}

/// Takes the gaps that the checker reported, from wherever the release that wrote the file put them.
fn take_gaps(stored: &mut Verdict) -> Vec<Gap> {
    let mut gaps = std::mem::take(&mut stored.gaps);
    // Drop the gap that stands for an unknown result, because `all_gaps` derives it again. It is
    // the only gap with a code.
    if stored.validity == Validity::Unknown {
        gaps.retain(|gap| gap.code.is_none());
    }
    // Older releases stored gaps as a list among the figures, or only as the text of a caveat.
    if let Some(figure) = stored.figures.get(GAPS)
        && is_gap_list(figure)
    {
        for gap in parse_gap_list(&stored.checker, figure) {
            if !gaps.contains(&gap) {
                gaps.push(gap);
            }
        }
    } else if gaps.is_empty()
        && let Some(caveat) = parse::<String>(stored.figures.get(CAVEAT))
    {
        gaps.push(Gap::new(GapKind::Other, caveat));
    }
    // The caveat only repeats the gaps, and `stored_figures` writes it again.
    if !gaps.is_empty() {
        stored.figures.remove(CAVEAT);
    }
    gaps
}

/// Anything but a list of objects is a statistic of a user's checker, such as the gaps in a sequence.
fn is_gap_list(figure: &Json) -> bool {
    let entries = figure.as_array();
    entries.is_some_and(|entries| entries.is_empty() || entries.iter().any(Json::is_object))
}

/// Unparsable gaps become one required gap, since any of them may have been required.
fn parse_gap_list(checker: &str, figure: &Json) -> Vec<Gap> {
    Vec::deserialize(figure).unwrap_or_else(|error| {
        let text = format!("{checker}: cannot parse the reserved figure `{GAPS}`: {error}");
        vec![Gap::new(GapKind::Undecided, text).required()]
    })
}

/// Returns `None` if the figure is absent, or is not a `T`.
fn parse<T: DeserializeOwned>(figure: Option<&Json>) -> Option<T> {
    T::deserialize(figure?).ok()
}

/// Returns those entries of a list that are a `T`.
fn parse_each<T: DeserializeOwned>(list: Option<&Json>) -> Vec<T> {
    let entries = list.and_then(Json::as_array).into_iter().flatten();
    entries.filter_map(|entry| parse(Some(entry))).collect()
}
