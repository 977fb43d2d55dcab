//! The coverage of aimed faults: how many of the points that occurred were tried, and covered.

use std::collections::BTreeMap;

use serde::Deserialize;
use tribunal_results::history::fault_type::FaultType;
use tribunal_results::history::points::{
    CoverageTracker, FaultCoverage, coverage_label, uncovered_figure,
};
use tribunal_results::record::FULL_COVERAGE;
use tribunal_results::verdict::gap::{Gap, GapKind};
use tribunal_results::{FaultSpan, History, Verdict};

/// If a fault has more untried points, they are only counted.
const NAMED_MAX: usize = 2;

/// The field `coverage` in the evidence of a heal.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Coverage {
    known: usize,
    tried: usize,
    untried: Vec<String>,
    has_more: bool,
    unsupported: Vec<String>,
}

/// Adds the coverage to a verdict: in words, and as the number of missing points of each fault.
pub(super) fn add_figures(mut verdict: Verdict, history: &History) -> Verdict {
    let (spans, faults) = (
        history.fault_spans(),
        CoverageTracker::from_history(history).faults,
    );
    for (label, points) in &faults {
        let own = spans.iter().filter(|span| label.starts_with(&span.fault));
        let mut proofs = own.flat_map(|span| &span.proof);
        if !proofs.any(|proof| proof["coverage"]["has_more"] == true) {
            let missing = points.values().filter(|point| point.is_missing()).count();
            verdict = verdict.figure(&uncovered_figure(label), missing);
        }
    }
    let is_full = !faults.is_empty()
        && faults
            .values()
            .flatten()
            .all(|(_, point)| point.is_covered())
        && last_coverages(&spans).into_values().all(|recorded| {
            Coverage::deserialize(recorded).is_ok_and(|coverage| coverage.is_full())
        });
    let verdict = match describe_coverage(&spans, &faults) {
        Some(text) if is_full => verdict.figure(FULL_COVERAGE, text),
        Some(text) => {
            let mut gap = Gap::new(GapKind::UncoveredPoints, text).with_subject("points");
            let mut coverages = last_coverages(&spans).into_values();
            if coverages.any(|coverage| coverage["tried"].as_u64() < coverage["known"].as_u64()) {
                gap = gap.with_scenario_remedy(
                    "to try the other points, raise `time` or select them in the fault's options",
                );
            }
            verdict.with_gap(gap)
        }
        None => verdict,
    };
    verdict.with_gaps(
        describe_unused_full_disk(&spans).map(|text| Gap::new(GapKind::UnusedFault, text)),
    )
}

/// The last recorded coverage for each fault, and each kind of point that it aims at.
fn last_coverages(spans: &[FaultSpan]) -> BTreeMap<(&String, Option<&str>), &serde_json::Value> {
    let mut last = BTreeMap::new();
    for span in spans {
        let recorded = span.proof.iter().filter_map(|proof| proof.get("coverage"));
        last.extend(recorded.map(|coverage| ((&span.fault, coverage["at"].as_str()), coverage)));
    }
    last
}

/// Describes the last recorded coverage of each aimed fault; `None` if there is none.
fn describe_coverage(spans: &[FaultSpan], faults: &FaultCoverage) -> Option<String> {
    let last = last_coverages(spans);
    let describe = |((fault, at), recorded): ((&String, Option<&str>), _)| {
        let coverage = Coverage::deserialize(recorded).ok()?;
        let label = coverage_label(fault, at);
        // Earlier releases recorded only the number of tried points.
        let covered = faults.get(&label).map_or_else(String::new, |points| {
            let count = points.values().filter(|point| point.is_covered()).count();
            match points.values().filter(|point| point.is_ambiguous).count() {
                0 => format!(" and {count} covered"),
                ambiguous => {
                    format!(" and {count} covered (calls cannot be told apart at {ambiguous})")
                }
            }
        });
        if at.is_some() {
            return Some(format!("{label}: {}", coverage.describe(&covered, true)));
        }
        let at_first_start: Vec<u64> = spans
            .iter()
            .filter(|span| span.fault == *fault)
            .filter_map(first_start_points)
            .collect();
        let first_start = at_first_start.first().map(|known| {
            format!(
                " (and {} of {known} tried at the first start)",
                at_first_start.len()
            )
        });
        Some(format!(
            "{fault}: {}",
            coverage.describe(
                &[covered, first_start.unwrap_or_default()].concat(),
                FaultType::of(fault) == FaultType::HoldRequest
            )
        ))
    };
    let texts: Vec<String> = last.into_iter().filter_map(describe).collect();
    (!texts.is_empty()).then(|| texts.join("; "))
}

/// Says so if disks were full, but no node asked for more space.
fn describe_unused_full_disk(spans: &[FaultSpan]) -> Option<String> {
    let proofs = spans
        .iter()
        .filter(|span| span.fault_type() == FaultType::DiskFull)
        .flat_map(|span| &span.proof);
    let nodes = proofs.filter_map(|proof| proof.as_object()).flatten();
    let refused = nodes
        .filter_map(|(_, proof)| proof["calls_refused"].as_u64())
        .max()?;
    (refused == 0).then(|| "disk-full refused no call, because no node needed a new block".into())
}

/// If the fault struck the first start of a node, the number of points that this has.
pub(super) fn first_start_points(span: &FaultSpan) -> Option<u64> {
    span.proof
        .iter()
        .find_map(|proof| proof["first_start_points"].as_u64())
}

impl Coverage {
    fn is_full(&self) -> bool {
        self.tried >= self.known.max(1) && !self.has_more && self.unsupported.is_empty()
    }

    /// With `has_moments`, each request has two points, and the one after it is recorded by the
    /// request's name alone.
    fn describe(&self, details: &str, has_moments: bool) -> String {
        let more = if self.has_more { "more than " } else { "" };
        let mut text = format!(
            "{} of {more}{} points tried{details}",
            self.tried, self.known
        );
        let name_point = |point: &String| match point.strip_prefix("before ") {
            _ if !has_moments => format!("`{point}`"),
            Some(request) => format!("before `{request}`"),
            None => format!("after `{point}`"),
        };
        if (1..=NAMED_MAX).contains(&self.untried.len()) {
            let names: Vec<String> = self.untried.iter().map(name_point).collect();
            text += &format!(", but not {}", names.join(" or "));
        }
        for reason in &self.unsupported {
            text += &format!(", and none where {reason}");
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_last_coverage_names_what_is_missing() {
        let span = |coverage| FaultSpan {
            fault: "lose-reply".into(),
            proof: vec![json!({ "coverage": coverage })],
            ..FaultSpan::default()
        };
        let describe = |spans: &[FaultSpan]| describe_coverage(spans, &FaultCoverage::new());
        let mut spans = vec![span(json!({ "known": 1, "tried": 1 }))];
        assert_eq!(describe(&spans).unwrap(), "lose-reply: 1 of 1 points tried");
        let unsupported = ["HTTP/2 is not supported (a → b)"];
        spans.push(span(
            json!({ "known": 3, "tried": 2, "untried": ["GET /"], "unsupported": unsupported }),
        ));
        assert_eq!(
            describe(&spans).unwrap(),
            "lose-reply: 2 of 3 points tried, but not `GET /`, and none where HTTP/2 is not supported \
             (a → b)"
        );
        let mut coverage = Coverage {
            known: 2,
            untried: vec!["before GET /".into(), "GET /".into()],
            ..Coverage::default()
        };
        assert_eq!(
            coverage.describe("", true),
            "0 of 2 points tried, but not before `GET /` or after `GET /`"
        );
        coverage.known += 1;
        coverage.untried.push("PUT /".into());
        assert_eq!(coverage.describe("", true), "0 of 3 points tried");
        assert_eq!(describe(&[]), None);
    }
}
