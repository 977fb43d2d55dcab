//! Checks a history against a whole lattice of consistency models.

use tribunal_results::{History, RunRecord, Validity, Verdict};

use crate::catalogue::find;
use crate::catalogue::isolation::IsolationJudge;
use crate::checker::Budget;
use crate::judge::judge;

/// Whether a history satisfies a model.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ModelStatus {
    /// The history satisfies the model.
    Holds,
    /// The history violates the model.
    Violated,
    /// Undecided: the budget was exhausted, or there was nothing to judge.
    Unknown,
}

/// The result for one model.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ModelVerdict {
    /// The name of the consistency model, which is also the name of its checker.
    pub model: &'static str,
    /// Whether the history satisfies the model.
    pub standing: ModelStatus,
    /// One sentence that explains why the model holds, is violated or is undecided.
    pub why: String,
}

/// Maps each consistency model to the models that directly imply it. Stronger models are listed
/// first (Viotti & Vukolić, *Consistency in non-transactional distributed storage systems*, 2016).
///
/// Causal memory and PRAM do not imply the session guarantees here, because our checks of those
/// guarantees require all clients to agree on one version order.
const MODELS: [(&str, &[&str]); 10] = [
    ("linearizable", &[]),
    ("sequential", &["linearizable"]),
    ("causal-memory", &["sequential"]),
    ("causal-convergence", &["sequential"]),
    ("causal", &["causal-memory", "causal-convergence"]),
    ("pram", &["causal-memory"]),
    ("read-your-writes", &["causal-convergence"]),
    ("monotonic-reads", &["causal-convergence"]),
    ("monotonic-writes", &["causal-convergence"]),
    ("writes-follow-reads", &["causal-convergence"]),
];

/// Maps each isolation level to the levels that directly imply it, strongest first (Adya 1999;
/// Daudjee & Salem, *Lazy database replication with snapshot isolation*, 2006; Cerone, Bernardi &
/// Gotsman, *A framework for transactional consistency models with atomic visibility*, 2015).
///
/// Causal consistency includes session order (Biswas & Enea, *On the complexity of checking
/// transactional consistency*, 2019), so only levels that preserve session order imply it.
const ISOLATIONS: [(&str, &[&str]); 12] = [
    ("strict-serializable", &[]),
    ("strong-session-serializable", &["strict-serializable"]),
    ("serializable", &["strong-session-serializable"]),
    ("strong-snapshot-isolation", &["strict-serializable"]),
    (
        "strong-session-snapshot-isolation",
        &["strong-session-serializable", "strong-snapshot-isolation"],
    ),
    (
        "snapshot-isolation",
        &["serializable", "strong-session-snapshot-isolation"],
    ),
    ("prefix", &["snapshot-isolation"]),
    ("parallel-snapshot-isolation", &["snapshot-isolation"]),
    (
        "transactional-causal",
        &["strong-session-snapshot-isolation"],
    ),
    (
        "read-atomic",
        &[
            "transactional-causal",
            "prefix",
            "parallel-snapshot-isolation",
        ],
    ),
    ("monotonic-atomic-view", &["read-atomic"]),
    ("read-committed", &["monotonic-atomic-view"]),
];

/// Decides every isolation level, as [`strongest`] does for models of registers.
pub fn strongest_isolation(history: &History, budget: Budget) -> Vec<ModelVerdict> {
    let record = RunRecord::from(history.clone());
    let judge = IsolationJudge::new(&record, budget);
    let decide = |level| {
        let verdicts = judge.verdicts(level);
        let with_validity = |wanted| verdicts.iter().find(|v| v.validity == wanted);
        let deciding = with_validity(Validity::Invalid).or_else(|| with_validity(Validity::Valid));
        deciding.or(verdicts.first()).cloned()
    };
    let mut results = decide_models(&ISOLATIONS, decide);
    propagate_violations(&ISOLATIONS, &mut results);
    results
}

/// Checks a history against every consistency model for registers, giving each check the full
/// budget. If a model holds, so do all weaker ones; if it is violated, so are all stronger ones.
pub fn strongest(history: &History, budget: Budget) -> Vec<ModelVerdict> {
    let record = RunRecord::from(history.clone());
    let decide = |model| Some(judge(find(model)?, &record, budget));
    let mut results = decide_models(&MODELS, decide);
    propagate_violations(&MODELS, &mut results);
    results
}

/// A table that maps each model to the models that directly imply it. Stronger models are listed
/// first.
type ModelLattice = [(&'static str, &'static [&'static str])];

/// Decides for each model whether it holds, by calling `judge` with its name. A model is not
/// checked if a stronger model is already known to hold.
fn decide_models(
    models: &ModelLattice,
    judge: impl Fn(&'static str) -> Option<Verdict>,
) -> Vec<ModelVerdict> {
    let mut results: Vec<ModelVerdict> = Vec::new();
    for &(model, stronger) in models {
        let holds =
            |v: &&ModelVerdict| v.standing == ModelStatus::Holds && stronger.contains(&v.model);
        let verdict = match results.iter().find(holds) {
            Some(implying) => ModelVerdict {
                model,
                standing: ModelStatus::Holds,
                why: format!("implied by {}, which holds", implying.model),
            },
            None => to_model_verdict(model, judge(model)),
        };
        results.push(verdict);
    }
    results
}

/// Marks an undecided model as violated if it implies a violated one.
fn propagate_violations(models: &ModelLattice, results: &mut [ModelVerdict]) {
    // Visit the weakest models first, so that one pass propagates a violation to all stronger models.
    for (model, stronger) in models.iter().rev() {
        let violated = |v: &ModelVerdict| v.model == *model && v.standing == ModelStatus::Violated;
        if results.iter().any(violated) {
            let implies = |v: &&mut ModelVerdict| {
                v.standing == ModelStatus::Unknown && stronger.contains(&v.model)
            };
            for verdict in results.iter_mut().filter(implies) {
                verdict.standing = ModelStatus::Violated;
                verdict.why = format!("the weaker model {model} is violated");
            }
        }
    }
}

fn to_model_verdict(model: &'static str, verdict: Option<Verdict>) -> ModelVerdict {
    let standing = match verdict.as_ref().map(|verdict| verdict.validity) {
        Some(Validity::Valid) => ModelStatus::Holds,
        Some(Validity::Invalid) => ModelStatus::Violated,
        Some(Validity::Unknown) | None => ModelStatus::Unknown,
    };
    ModelVerdict {
        model,
        standing,
        why: verdict.map(|verdict| verdict.summary).unwrap_or_default(),
    }
}
