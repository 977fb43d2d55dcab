//! Reports about runs: HTML for people, JUnit for CI, Markdown for summaries.
//!
//! Each report is a pure function from data to text; the caller writes it to a file. Text from
//! nodes and histories is untrusted until it is escaped, and every list is limited.
//!
//! | module | what it makes |
//! |---|---|
//! | `account` | the chronology of a violation |
//! | [`claim`] | what runs prove, statistically |
//! | [`common`] | what all anomalies of a run have in common |
//! | [`html`] | one self-contained page about one run |
//! | [`junit`] | one XML file about many runs |
//! | [`markdown`] | one short summary of many runs |
//! | [`proof`] | one page about how reliably planted bugs are found |
//! | [`window`] | parts of a timeline that is too long for one page |
//! | [`lanes`] | a few calls drawn for a terminal |
//! | `requests` | the requests around an anomaly, for the page and for a terminal |
//! | [`text`] | numbers, times and evidence in words, the same everywhere |

pub mod account;
mod bands;
mod causal_past;
pub mod claim;
mod columns;
pub mod common;
mod contradiction;
mod cycle;
mod effects;
mod extent;
mod faults;
pub mod futures;
mod holds;
pub mod html;
pub mod junit;
pub mod lanes;
mod logs;
pub mod markdown;
mod message_diagram;
mod nodes;
mod object;
mod orders;
mod performance;
pub mod proof;
pub mod requests;
mod scale;
pub mod text;
mod totals;
mod transmissions;
pub mod window;

use std::collections::BTreeMap;

use crate::run::RunInfo;
use futures::FutureShare;
pub use logs::TimedLog;
pub use performance::latency_quantiles;

use crate::verdict::proof::ProvenAnomaly;
use crate::{History, MessageJournal, RunVerdict, Verdict};

/// The data for the page about a run.
#[derive(Clone, Copy, Debug)]
#[expect(
    missing_docs,
    reason = "fields with self-explanatory names need no docs"
)]
pub struct RunReport<'a> {
    pub info: &'a RunInfo,
    pub verdict: &'a RunVerdict,
    pub history: &'a History,
    /// The messages between nodes, if they were recorded.
    pub messages: Option<&'a MessageJournal>,
    pub logs: &'a [TimedLog],
    /// The complete plan, as in its file.
    pub plan_yaml: &'a str,
    /// The colour of each fault by its name, as `#rrggbb`.
    pub colours: &'a BTreeMap<String, String>,
    /// The names of the faults that block links completely.
    pub cutting: &'a [&'a str],
    /// For each instant at which the run was forked, how many of the forks failed. Empty if the run
    /// was not forked.
    pub futures: &'a [FutureShare],
}

/// The maximum number of anomalies that a page shows in full.
const ANOMALIES_MAX: usize = 32;
/// The maximum length of an embedded text, in characters.
const TEXT_MAX: usize = 240;
/// The longest text in a table, in characters.
const CELL_MAX: usize = 600;
/// The maximum length of a node's name, in characters.
const NODE_MAX: usize = 40;
/// The colour of a fault that has none of its own.
const COLOUR_UNKNOWN: &str = "#8a929c";

impl<'a> RunReport<'a> {
    /// The anomalies that the page shows, each with the verdict that lists it.
    fn shown_anomalies(&self) -> impl Iterator<Item = (&'a Verdict, &'a ProvenAnomaly)> {
        let verdicts = self.verdict.verdicts.iter();
        let anomalies =
            verdicts.flat_map(|verdict| std::iter::repeat(verdict).zip(&verdict.anomalies));
        anomalies.take(ANOMALIES_MAX)
    }

    /// Returns a fault's colour as `#rrggbb`, or grey if it has no valid one.
    fn fault_colour(&self, fault: &str) -> &'a str {
        let colour = self.colours.get(fault).map(String::as_str);
        colour
            .filter(|c| is_hex_colour(c))
            .unwrap_or(COLOUR_UNKNOWN)
    }
}

fn is_hex_colour(text: &str) -> bool {
    let digits = text.strip_prefix('#').unwrap_or_default();
    digits.len() == 6 && digits.bytes().all(|b| b.is_ascii_hexdigit())
}

#[derive(Debug, thiserror::Error)]
#[expect(
    missing_docs,
    reason = "variants need no docs: their error messages describe them"
)]
pub enum ReportError {
    #[error("cannot render the report's template: {0}")]
    Template(#[from] askama::Error),
    #[error("cannot embed the operations in the report: {0}")]
    Json(#[from] serde_json::Error),
    #[error("cannot compress the operations for the report: {0}")]
    Compress(#[from] std::io::Error),
    #[error("cannot compute latencies for the report: {0}")]
    Histogram(#[from] hdrhistogram::CreationError),
    #[error("cannot write the JUnit report: {0}")]
    Junit(#[from] quick_junit::SerializeError),
}
