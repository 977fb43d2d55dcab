//! Quotes the requests and responses of the calls that a verdict is about.

use std::collections::BTreeMap;

use tribunal_checkers::run::stats::{StatsChecker, is_unparsable};
use tribunal_checkers::run::unclear_answers::{ambiguity_subject, is_ambiguous};
use tribunal_checkers::{Checker as _, DOUBTED_CALL};
use tribunal_results::verdict::gap::Gap;
use tribunal_results::{Anomaly, Call, History, OperationKind, ResultClass, RunVerdict};
use tribunal_targets::target::exchanges::Exchange;

use crate::run::recorder::redact::quote_masked;

/// The terminal shows eight lines below a headline.
const QUOTED_CALLS_MAX: usize = 6;

fn find_ambiguous_operation(gap: &Gap) -> Option<OperationKind> {
    OperationKind::ALL
        .into_iter()
        .find(|it| gap.subject == Some(ambiguity_subject(*it)))
}

pub(super) fn has_ambiguous_answers(verdict: &RunVerdict) -> bool {
    verdict
        .gaps()
        .iter()
        .any(|it| find_ambiguous_operation(it).is_some())
}

pub(super) struct ExchangeQuoter<'a> {
    pub(super) history: &'a History,
    pub(super) exchanges: &'a [Exchange],
    /// Where the suite describes each operation.
    pub(super) lines: &'a BTreeMap<String, String>,
}

impl ExchangeQuoter<'_> {
    /// `None` if the call sent nothing, or the log has dropped it.
    fn quote_call(&self, call: &Call) -> Option<String> {
        let span = call.invoked.time..=call.completed?.time;
        let exchange = self
            .exchanges
            .iter()
            .find(|it| it.process == call.process && span.contains(&it.time))?;
        let response = match exchange.response.as_str() {
            "" => "no response".to_owned(),
            text => quote_masked(text),
        };
        let (name, request) = (call.operation.name(), quote_masked(&exchange.request));
        let place = self
            .lines
            .get(name)
            .map(|line| format!(" ({line})"))
            .unwrap_or_default();
        Some(format!(
            "p{} {name}{place}: {request} → {response}",
            call.process
        ))
    }

    fn quote_last(&self, is_wanted: impl Fn(&Call) -> bool) -> Option<String> {
        self.quote_call(self.history.calls().iter().rfind(|it| is_wanted(it))?)
    }

    /// Quotes a call of the operation whose ambiguous answers the gap is about, if it is such a gap.
    fn quote_ambiguous_call(&self, gap: &Gap) -> Option<String> {
        let kind = find_ambiguous_operation(gap)?;
        self.quote_last(|call| call.operation.kind() == kind && is_ambiguous(call))
    }

    /// Quotes a call with the answer because of which the gap's checker has withdrawn a violation.
    fn quote_doubted_call(&self, verdict: &RunVerdict, gap: &Gap) -> Option<String> {
        let mut verdicts = verdict.verdicts.iter();
        let withdrawn = verdicts.find(|own| gap.subject.as_ref() == Some(&own.checker))?;
        let event = withdrawn.figures.get(DOUBTED_CALL)?.as_u64()?;
        self.quote_call(self.history.call_at(event)?)
    }

    /// Quotes a call that shows why a run has too little evidence for a result.
    fn quote_cause(
        &self,
        failed_operation: Option<&str>,
        deciding_gap: Option<&Gap>,
    ) -> Option<String> {
        if let Some(name) = failed_operation {
            return self.quote_last(|call| call.operation.name() == name && !call.is_ok());
        }
        let gap = deciding_gap?;
        if gap.subject.as_deref() == Some(StatsChecker.name()) {
            self.quote_last(|call| is_unparsable(call) || is_ambiguous(call))
        } else {
            self.quote_ambiguous_call(gap)
        }
    }

    /// Adds an example call to the claim of an undecided run, and to each gap for ambiguous answers.
    /// `failed_operation` is the operation that did not work even without faults.
    pub(super) fn explain_failures(
        &self,
        verdict: &mut RunVerdict,
        failed_operation: Option<&str>,
    ) {
        let gaps = verdict.gaps();
        let deciding_gap = gaps.first().filter(|gap| gap.is_required);
        let is_undecided = matches!(
            verdict.class,
            ResultClass::Insufficient | ResultClass::Inconclusive
        );
        let doubted = deciding_gap.and_then(|gap| self.quote_doubted_call(verdict, gap));
        let example = || doubted.or_else(|| self.quote_cause(failed_operation, deciding_gap));
        if is_undecided && let Some(example) = example() {
            verdict.claim += &format!("\n    {example}");
        }
        for checker_verdict in &mut verdict.verdicts {
            for gap in &mut checker_verdict.gaps {
                // The example for the deciding gap belongs in the claim.
                let is_deciding = deciding_gap == Some(&*gap);
                if !is_deciding && let Some(example) = self.quote_ambiguous_call(gap) {
                    gap.text += &format!(", as in {example}");
                }
            }
        }
    }

    /// One line for each of the anomaly's first and last calls.
    pub(super) fn quote_anomaly(&self, anomaly: &Anomaly) -> Vec<String> {
        let mut calls: Vec<&Call> = anomaly
            .calls
            .iter()
            .filter_map(|at| self.history.call_at(*at))
            .collect();
        calls.sort_by_key(|call| call.invoked.index);
        // A read may return a strange value because the update before it sent one.
        if let [read] = calls[..]
            && read.operation.is_read_only()
            && read.operation.key().is_some()
            && let Some(update) = self.history.calls().iter().rfind(|it| {
                it.invoked.index < read.invoked.index
                    && !it.operation.is_read_only()
                    && it.operation.key() == read.operation.key()
            })
        {
            calls.insert(0, update);
        }
        let total = calls.len();
        if total > QUOTED_CALLS_MAX {
            calls.drain(QUOTED_CALLS_MAX / 2..total - QUOTED_CALLS_MAX / 2);
        }
        let mut lines: Vec<String> = calls
            .iter()
            .filter_map(|call| self.quote_call(call))
            .collect();
        if (1..total).contains(&lines.len()) {
            lines.push(format!("({} of {total} calls are shown)", lines.len()));
        }
        lines
    }
}
