//! Judges a history by a model or by rules that a user wrote, in any language.
//!
//! The user's code runs elsewhere, and answers questions in JSON lines (`docs/reference/models.md`). The
//! caller provides it as a [`Program`], so this crate starts no process.
//!
//! | module | what it does |
//! |---|---|
//! | `calls` | presents calls in the user's terms: name, arguments and result |
//! | `damage` | damages copies of a history, to see whether a rule can fail |
//! | `model` | checks linearizability against the user's sequential specification |
//! | `numbers` | compares numbers, and finds those beyond 64 bits |
//! | `program` | the interface to the user's code |
//! | `rules` | passes the whole history to the user's rules |

mod calls;
mod damage;
mod model;
mod numbers;
mod program;
mod rules;

use tribunal_results::{RunRecord, Verdict};

pub use self::calls::CustomSpec;
pub use self::model::{check_model, probe_model};
pub use self::program::{Program, ProgramError};
pub use self::rules::{check_rules, needs_catch_up, probe_rules};
use crate::checker::{Budget, Checker, CheckerEntry, CheckerRule};

/// The name of the checker that asks the user's model.
pub const MODEL: &str = "custom-model";
/// The name of the checker that asks the user's rules.
pub const RULES: &str = "custom-rules";

/// The entry of [`check_model`] in the registry of checkers.
pub(crate) static MODEL_ENTRY: CheckerEntry<NeedsProgram> = CheckerEntry {
    name: "custom-model",
    about: "the operations are linearizable under your own model, in any language",
    anomalies: &["not-linearizable"],
    blind_to: "whatever the model allows; the order of operations with different keys; operations \
        that failed without being refused",
    rule: NeedsProgram,
};

/// The entry of [`check_rules`] in the registry of checkers.
pub(crate) static RULES_ENTRY: CheckerEntry<NeedsProgram> = CheckerEntry {
    name: "custom-rules",
    about: "the history satisfies your own rules, in any language",
    anomalies: &["rule-violated"],
    blind_to: "whatever no rule examines",
    rule: NeedsProgram,
};

/// Whether a checker needs the user's program, so that [`Checker::check`] cannot decide.
pub fn needs_program(checker: &dyn Checker) -> bool {
    [MODEL, RULES].contains(&checker.name())
}

#[derive(Debug)]
pub(crate) struct NeedsProgram;

impl CheckerRule for NeedsProgram {
    fn judge(entry: &CheckerEntry<Self>, _: &RunRecord, _: Budget) -> Verdict {
        let text = format!(
            "this checker needs your program: use --trust to run the one that a run directory \
             names, or --{} COMMAND",
            entry.name
        );
        Verdict::unknown(entry.name, "not-judged", text)
    }
}
