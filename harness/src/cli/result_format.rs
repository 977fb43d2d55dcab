//! `--format` of `search` and `replay`.

use std::io::Write as _;

use anyhow::Context as _;
use clap::ValueEnum;
use schemars::JsonSchema;
use serde::Serialize;
use tribunal_results::ResultClass;
use tribunal_results::verdict::gap::Gap;

use crate::campaign::engine::TrialTally;
use crate::campaign::fix_verdict::FixVerdict;
use crate::program::terminal::{self, RawStdout};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(super) enum ResultFormat {
    /// Text
    #[default]
    Human,
    /// One JSON object; the text goes to standard error
    Json,
}

impl ResultFormat {
    /// Must precede all output.
    pub(super) fn begin(self) {
        if self == Self::Json {
            terminal::reserve_stdout();
        }
    }

    pub(super) fn print_json(self, json: &str) -> anyhow::Result<()> {
        if self == Self::Json {
            writeln!(RawStdout, "{}", json.trim_end()).context("cannot print the result")?;
        }
        Ok(())
    }
}

/// The result of a replay.
#[derive(Default, Serialize, JsonSchema)]
#[schemars(title = "Tribunal replay")]
pub(super) struct ReplayJson {
    /// Always `tribunal-replay`.
    pub(super) format: &'static str,
    pub(super) version: u32,
    pub(super) class: Option<ResultClass>,
    pub(super) duration_ms: u64,
    /// The seed of the run or of the saved failure.
    pub(super) seed: u64,
    /// Null for a saved failure, and for an exact replay.
    pub(super) trials: Option<TrialTally>,
    /// Null for a run.
    pub(super) saved_failure: Option<FixVerdict>,
    pub(super) gaps: Vec<Gap>,
}
