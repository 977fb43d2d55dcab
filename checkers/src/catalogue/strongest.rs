//! Which models a history satisfies, all at once.

use tribunal_results::{History, RunRecord, Validity, Verdict};

use crate::catalogue::find;
use crate::catalogue::isolation::IsolationJudge;
use crate::checker::Budget;
use crate::judge::judge as opinion;

earlier_names!(catalogue::strongest);

/// What is known of one model.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ModelStatus {
    /// The history satisfies it.
    Holds,
    /// The history violates it.
    Violated,
    /// Undecided: the budget was exhausted, or there was nothing to judge.
    Unknown,
}

/// What is known of one model.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ModelVerdict {
    /// The model, by the name of its checker.
    pub model: &'static str,
    /// Whether the history satisfies it.
    pub standing: ModelStatus,
    /// The reason, in one sentence.
    pub why: String,
}

/// Every model, each after those that imply it, with those that imply it directly (Viotti &
/// Vukolić, *Consistency in non-transactional distributed storage systems*, 2016). The session
/// guarantees ask for one order of versions, which causal memory and PRAM do not.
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

/// Every level of isolation of transactions, likewise (Adya 1999; Daudjee & Salem, *Lazy database
/// replication with snapshot isolation*, 2006; Cerone, Bernardi & Gotsman, *A framework for
/// transactional consistency models with atomic visibility*, 2015). Causal consistency keeps the
/// order of sessions (Biswas & Enea, *On the complexity of checking transactional consistency*,
/// 2019), so levels that do not keep it don't imply it.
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
        let of = |wanted| verdicts.iter().find(|v| v.validity == wanted);
        let deciding = of(Validity::Invalid).or_else(|| of(Validity::Valid));
        deciding.or(verdicts.first()).cloned()
    };
    let mut known = judged(&ISOLATIONS, decide);
    exclude(&ISOLATIONS, &mut known);
    known
}

/// Decides every model of registers, each with the whole budget. If a model holds, so do all that
/// it implies; if one is violated, so are all that imply it.
pub fn strongest(history: &History, budget: Budget) -> Vec<ModelVerdict> {
    let record = RunRecord::from(history.clone());
    let judge = |model| Some(opinion(find(model)?, &record, budget));
    let mut known = judged(&MODELS, judge);
    exclude(&MODELS, &mut known);
    known
}

/// Models, each after those that imply it, with those that imply it directly.
type ModelLattice = [(&'static str, &'static [&'static str])];

/// Decides the models that no other one implies; the others hold.
fn judged(
    models: &ModelLattice,
    judge: impl Fn(&'static str) -> Option<Verdict>,
) -> Vec<ModelVerdict> {
    let mut known: Vec<ModelVerdict> = Vec::new();
    for &(model, stronger) in models {
        let holds =
            |v: &&ModelVerdict| v.standing == ModelStatus::Holds && stronger.contains(&v.model);
        let verdict = match known.iter().find(holds) {
            Some(implied) => ModelVerdict {
                model,
                standing: ModelStatus::Holds,
                why: format!("{} holds, which implies it", implied.model),
            },
            None => standing(model, judge(model)),
        };
        known.push(verdict);
    }
    known
}

/// Marks every model as violated that implies a violated one.
fn exclude(models: &ModelLattice, known: &mut [ModelVerdict]) {
    for (model, stronger) in models.iter().rev() {
        let violated = |v: &ModelVerdict| v.model == *model && v.standing == ModelStatus::Violated;
        if known.iter().any(violated) {
            let implies = |v: &&mut ModelVerdict| {
                v.standing == ModelStatus::Unknown && stronger.contains(&v.model)
            };
            for verdict in known.iter_mut().filter(implies) {
                verdict.standing = ModelStatus::Violated;
                verdict.why = format!("{model} is violated, which it implies");
            }
        }
    }
}

fn standing(model: &'static str, verdict: Option<Verdict>) -> ModelVerdict {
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
