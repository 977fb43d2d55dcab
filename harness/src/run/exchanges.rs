//! Quotes the requests and responses of the calls that a verdict is about.

use std::collections::BTreeMap;

use tribunal_results::{Anomaly, Call, History};
use tribunal_targets::target::exchanges::Exchange;

use super::redact::quote_masked;

/// The terminal shows eight lines below a headline.
const QUOTED_CALLS_MAX: usize = 6;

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

    pub(super) fn quote_last_failure(&self, operation: &str) -> Option<String> {
        let mut calls = self.history.calls().iter();
        self.quote_call(calls.rfind(|it| it.operation.name() == operation && !it.is_ok())?)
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
