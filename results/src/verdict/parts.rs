//! The parts of an anomaly's facts.
//!
//! [`Anomaly::facts`] has three parts: the mark of an unconfirmed anomaly, the explanation, and the
//! candidate faults. Only this module knows that layout. `FORMAT.md` promises its prefixes.

use super::Anomaly;
use super::proof::ProvenAnomaly;
use crate::{Call, FaultSpan, History, Nanos};

const UNCONFIRMED: &str = "Unconfirmed:";
const HEADING: &str = "Candidate faults";
/// The most lines below the heading that are shown, whatever a stored verdict holds.
const CANDIDATE_LINES_MAX: usize = 7;

/// The faults that may have caused an anomaly.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Candidates {
    /// No fault took effect in this period, such as `before 5.100 s`.
    None { period: String },
    Ranked {
        /// How the faults are ordered, as a phrase.
        order: &'static str,
        listed: Vec<CandidateFault>,
        /// A line that counts the other faults.
        unlisted: Option<String>,
    },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CandidateFault {
    /// See [`FaultSpan::id`].
    pub id: u64,
    pub line: String,
}

/// [`Candidates`] as reports show them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CandidateText<'a> {
    /// `None` if the verdict is not that of a run.
    pub heading: Option<&'a String>,
    /// Empty if no fault is a candidate.
    pub lines: &'a [String],
}

#[doc(hidden)]
impl Anomaly {
    /// When the anomaly showed; 0 if that is unknown. Its span may last longer, until a client gave up on
    /// an indeterminate call whose effect others had seen long before.
    pub fn shown_at(&self, history: &History) -> Nanos {
        let calls = || self.calls.iter().filter_map(|&at| history.call_at(at));
        let end = |call: &Call| call.completed.unwrap_or(call.invoked).time;
        let is_prolonged = calls().any(|call| call.is_info() && end(call) >= self.span.1)
            && calls().any(|call| !call.is_info());
        match is_prolonged {
            true => calls()
                .map(|call| {
                    if call.is_info() {
                        call.invoked.time
                    } else {
                        end(call)
                    }
                })
                .fold(0, Nanos::max),
            false => calls().map(end).fold(self.span.1, Nanos::max),
        }
    }

    /// Marks the anomaly as neither confirmed nor refuted by the verifier. The mark is inserted as
    /// the first entry of `facts`, so that every output that lists the facts shows it.
    pub fn mark_unconfirmed(&mut self, reason: &str) {
        if !self.is_unconfirmed() {
            let label =
                format!("{UNCONFIRMED} the verifier could not check this anomaly ({reason}).");
            self.facts.insert(0, label);
        }
    }

    /// Whether the verifier could neither confirm nor refute this anomaly.
    pub fn is_unconfirmed(&self) -> bool {
        let first = self.facts.first();
        first.is_some_and(|fact| fact.starts_with(UNCONFIRMED))
    }

    /// The mark, if there is one, and the explanation.
    pub fn own_facts(&self) -> &[String] {
        let heading = self.facts.iter().rposition(|it| it.starts_with(HEADING));
        &self.facts[..heading.unwrap_or(self.facts.len())]
    }

    /// Changes the explanation, and keeps the other parts in their places.
    pub fn edit_explanation(&mut self, edit: impl FnOnce(&mut Vec<String>)) {
        let range = usize::from(self.is_unconfirmed())..self.own_facts().len();
        let mut explanation = self.facts[range.clone()].to_vec();
        edit(&mut explanation);
        self.facts.splice(range, explanation);
    }

    pub fn candidate_text(&self) -> CandidateText<'_> {
        let mut rest = self.facts[self.own_facts().len()..].iter();
        let heading = rest.next();
        let lines = &rest.as_slice()[..rest.len().min(CANDIDATE_LINES_MAX)];
        CandidateText { heading, lines }
    }

    /// At most `max` of the anomaly's own facts, followed by the candidate faults.
    pub fn abridged_facts(&self, max: usize) -> impl Iterator<Item = &String> {
        let CandidateText { heading, lines } = self.candidate_text();
        let own = self.own_facts().iter().take(max);
        own.chain(heading).chain(lines)
    }
}

#[doc(hidden)]
impl ProvenAnomaly {
    /// Records the candidate faults, and describes them at the end of the facts.
    pub fn add_candidates(&mut self, candidates: Candidates) {
        let facts = &mut self.anomaly.facts;
        match candidates {
            Candidates::None { period } => {
                facts.push(format!("{HEADING}: none took effect {period}."));
            }
            Candidates::Ranked {
                order,
                listed,
                unlisted,
            } => {
                self.candidate_ids = listed.iter().map(|fault| fault.id).collect();
                facts.push(format!("{HEADING} ({order}; the bug may need none):"));
                facts.extend(listed.into_iter().map(|fault| fault.line).chain(unlisted));
            }
        }
    }

    /// The candidates among the `faults` of the run, the most relevant first.
    pub fn candidates<'a>(&self, faults: &'a [FaultSpan]) -> Vec<&'a FaultSpan> {
        if self.candidate_ids.is_empty() {
            // A verdict from an older release has no ids, and names its candidates only in the text.
            let lines = self.candidate_text().lines.iter();
            return lines
                .filter_map(|line| parse_old_candidate(line, faults))
                .collect();
        }
        let find = |id: &u64| faults.iter().find(|fault| fault.id == *id);
        self.candidate_ids.iter().filter_map(find).collect()
    }
}

/// Releases up to `086268a6` stored no ids. Their lines have a fault's start in whole milliseconds,
/// and usually its description.
fn parse_old_candidate<'a>(line: &str, faults: &'a [FaultSpan]) -> Option<&'a FaultSpan> {
    let mut decimals = line.split(' ').filter(|word| word.contains('.'));
    let seconds: f64 = decimals.find_map(|word| word.parse().ok())?;
    let is_near = |fault: &&FaultSpan| (fault.from as f64 / 1e9 - seconds).abs() < 0.002;
    let near = faults.iter().filter(is_near);
    near.min_by_key(|fault| !line.contains(fault.description()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::Verdict;

    fn ranked(id: u64, line: &str) -> Candidates {
        let line = line.to_owned();
        Candidates::Ranked {
            order: "ranked by timing",
            listed: vec![CandidateFault { id, line }],
            unlisted: Some("and 2 more (2 kill)".into()),
        }
    }

    fn annotate(candidates: Vec<Candidates>) -> Verdict {
        let anomaly = Anomaly {
            facts: vec!["A fact.".into()],
            ..Anomaly::default()
        };
        let mut verdict = Verdict::invalid("c", vec![anomaly; candidates.len()], 0);
        for (anomaly, candidates) in verdict.anomalies.iter_mut().zip(candidates) {
            anomaly.add_candidates(candidates);
        }
        verdict
    }

    /// The candidates of each anomaly, among three faults that all begin at 2 s.
    fn find_ids(verdict: &Verdict) -> Vec<Vec<u64>> {
        let faults = [(0, "kill"), (1, "pause"), (2, "pause")].map(|(id, name)| FaultSpan {
            id,
            fault: name.into(),
            from: 2_000_000_000,
            ..FaultSpan::default()
        });
        let find_ids = |anomaly: &ProvenAnomaly| {
            let candidates = anomaly.candidates(&faults);
            candidates.iter().map(|fault| fault.id).collect()
        };
        verdict.anomalies.iter().map(find_ids).collect()
    }

    #[test]
    fn candidates_survive_a_file_whatever_their_text() {
        let period = "in this run".to_owned();
        let verdict = annotate(vec![Candidates::None { period }, ranked(2, "any words")]);
        let verdict = serde_json::from_value(json!(verdict)).unwrap();
        assert_eq!(find_ids(&verdict), [vec![], vec![2]]);
    }

    #[test]
    fn an_old_verdict_gives_its_candidates_by_time_and_description() {
        let mut stored = json!(annotate(vec![ranked(2, "2.000 s to the end: pause.")]));
        stored["figures"] = json!({});
        let verdict = serde_json::from_value(stored).unwrap();
        assert_eq!(find_ids(&verdict), [[1]], "the count of others is no time");
    }

    #[test]
    fn an_edit_keeps_the_mark_and_the_candidates() {
        let mut anomaly = annotate(vec![ranked(0, "kill")]).anomalies.remove(0);
        anomaly.mark_unconfirmed("too large");
        let before = anomaly.clone();
        anomaly.edit_explanation(|facts| *facts = vec!["One.".into(), "Two.".into()]);
        assert!(anomaly.is_unconfirmed());
        assert_eq!(anomaly.own_facts()[1..], ["One.", "Two."]);
        assert_eq!(anomaly.candidate_text(), before.candidate_text());
    }
}
