//! Judges a history by a model or by rules that a user wrote, in any language.
//!
//! The user's code runs elsewhere, and answers questions in JSON lines (`docs/reference/models.md`). The
//! caller provides it as a [`Program`], so this crate starts no process.
//!
//! The verifier cannot know a user's model, so the model is asked twice instead.
//!
//! | module | what it does |
//! |---|---|
//! | `calls` | presents calls in the user's terms: name, arguments and result |
//! | `damage` | damages copies of a history, to see whether a rule can fail |
//! | `model` | checks linearizability against the user's sequential specification |
//! | `numbers` | compares numbers, and finds those beyond 64 bits |
//! | `program` | the interface to the user's code |
//! | `resource` | the built-in model of an HTTP resource |
//! | `retention` | without a model or rules: what was created can still be read |
//! | `rules` | passes the whole history to the user's rules |

mod calls;
mod damage;
mod model;
mod numbers;
mod program;
mod resource;
mod retention;
mod rules;

use tribunal_results::{RunRecord, Verdict};

pub use self::calls::CustomSpec;
pub use self::model::{check_model, probe_model};
pub use self::program::{Program, ProgramError};
pub use self::resource::{ResourceReads, check_resources};
pub use self::retention::check_retention;
pub use self::rules::{check_rules, needs_catch_up, probe_rules};
use crate::checker::{Budget, Checker, CheckerEntry, CheckerRule};

/// The name of the checker that asks the user's model.
pub const MODEL: &str = "custom-model";
/// The name of the checker that asks the user's rules.
pub const RULES: &str = "custom-rules";
/// The name of the checker of the workload `resource`.
pub const RESOURCE: &str = "http-resource";
/// The name of the checker of operations that have neither a model nor rules.
pub const RETENTION: &str = "retention";
/// The figure of a verdict that says what was checked, for the claim of a pass.
pub const SCOPE: &str = "scope";

/// The entry of [`check_model`] in the registry of checkers.
pub(crate) static MODEL_ENTRY: CheckerEntry<NeedsPlan> = CheckerEntry {
    name: "custom-model",
    about: "the operations are linearizable under your own model, in any language",
    anomalies: &["not-linearizable"],
    blind_to: "whatever the model allows; the order of operations with different keys; operations \
        that failed without being refused",
    rule: NeedsPlan,
};

/// The entry of [`check_rules`] in the registry of checkers.
pub(crate) static RULES_ENTRY: CheckerEntry<NeedsPlan> = CheckerEntry {
    name: "custom-rules",
    about: "the history satisfies your own rules, in any language",
    anomalies: &["rule-violated"],
    blind_to: "whatever no rule examines",
    rule: NeedsPlan,
};

pub(crate) static RESOURCE_ENTRY: CheckerEntry<NeedsPlan> = CheckerEntry {
    name: "http-resource",
    about: "each HTTP resource is linearizable, and its preconditions hold (RFC 9110)",
    anomalies: &["not-linearizable"],
    blind_to: "all fields but the marked one; the order of operations on different resources",
    rule: NeedsPlan,
};

pub(crate) static RETENTION_ENTRY: CheckerEntry<NeedsPlan> = CheckerEntry {
    name: "retention",
    about: "what your own operations have created can still be read",
    anomalies: &["lost-element"],
    blind_to: "the content of all results; objects that an operation may have removed",
    rule: NeedsPlan,
};

/// Whether a checker needs the plan of a run or the user's program, and not only the record.
pub fn needs_plan(checker: &dyn Checker) -> bool {
    [MODEL, RULES, RESOURCE, RETENTION].contains(&checker.name())
}

/// Whether a checker needs the user's program, so that [`Checker::check`] cannot decide.
pub fn needs_program(checker: &dyn Checker) -> bool {
    [MODEL, RULES].contains(&checker.name())
}

#[derive(Debug)]
pub(crate) struct NeedsPlan;

impl CheckerRule for NeedsPlan {
    fn judge(entry: &CheckerEntry<Self>, _: &RunRecord, _: Budget) -> Verdict {
        if !needs_program(entry) {
            return Verdict::unknown(
                entry.name,
                "not-judged",
                "this checker needs a plan: check the run directory, without --model",
            );
        }
        let text = format!(
            "this checker needs your program: use --trust to run the one that a run directory \
             names, or --{} COMMAND",
            entry.name
        );
        Verdict::unknown(entry.name, "not-judged", text)
    }
}
