//! How many runs have shown each known issue.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::RunVerdict;

/// The number of runs, by ticket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownIssueCounts(pub BTreeMap<String, u64>);

impl KnownIssueCounts {
    /// Counts the runs that known issues excuse.
    pub fn of<'a>(runs: impl IntoIterator<Item = &'a RunVerdict>) -> Self {
        let mut counts = Self::default();
        for ticket in runs.into_iter().flat_map(|run| &run.known) {
            counts.add(ticket, 1);
        }
        counts
    }

    pub fn add(&mut self, ticket: &str, runs: u64) {
        *self.0.entry(ticket.to_owned()).or_default() += runs;
    }

    /// Also lists these tickets, even if no run was counted for them.
    #[must_use]
    pub fn with_tickets<'a>(mut self, tickets: impl IntoIterator<Item = &'a String>) -> Self {
        tickets.into_iter().for_each(|ticket| self.add(ticket, 0));
        self
    }

    /// One line for each issue, such as `known issue KV-1 in 3 runs`.
    pub fn describe(&self) -> Vec<String> {
        let describe = |(ticket, runs): (&String, &u64)| match runs {
            0 => format!("known issue {ticket}"),
            1 => format!("known issue {ticket} in 1 run"),
            _ => format!("known issue {ticket} in {runs} runs"),
        };
        self.0.iter().map(describe).collect()
    }
}
