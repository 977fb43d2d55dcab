//! Gives each value of `vary` the timeout that it needs. The baseline measures only the first values.

use std::collections::BTreeMap;
use std::time::Duration;

use tribunal_results::History;
use tribunal_results::history::times::REACTION_MAX;
use tribunal_targets::custom::command::settings::VariedSettings;

use crate::suite::HEADROOM;
use crate::suite::plan::Plan;

/// By the name and the label of a value.
#[derive(Default)]
pub(super) struct SettingTimeouts(BTreeMap<String, Duration>);

fn list_drawn(plan: &Plan) -> impl Iterator<Item = String> {
    let drawn = VariedSettings::of(&plan.target.options).drawn();
    drawn
        .into_iter()
        .map(|(name, value)| format!("{name} {value}"))
}

impl SettingTimeouts {
    /// A value that has had no run gets several times the `usual` timeout, so that its latency shows.
    pub(super) fn apply_to(&self, plan: &mut Plan, usual: Duration) {
        let timeouts = list_drawn(plan).map(|it| *self.0.get(&it).unwrap_or(&(usual * HEADROOM)));
        if let Some(needed) = timeouts.max().filter(|it| *it > usual) {
            plan.timeout.0 += needed - usual;
            plan.allow_recovery(plan.timeout.0 * HEADROOM);
        }
    }

    /// Learns from the calls before the first fault. One that has timed out shows the least that it needs.
    pub(super) fn record(&mut self, plan: &Plan, history: &History) {
        let first_fault = history.fault_events().next().map_or(u64::MAX, |it| it.0);
        let calls = history
            .calls()
            .iter()
            .filter(|it| it.invoked.time < first_fault);
        let mut latencies = Vec::from_iter(calls.filter_map(|call| {
            let latency = call.completed?.time.saturating_sub(call.invoked.time);
            // A read that times out is a definite failure.
            let is_refused = call.is_fail() && Duration::from_nanos(latency) < plan.timeout.0 / 2;
            (!is_refused && history.usage(call).wait_ms == 0).then_some(latency)
        }));
        latencies.sort_unstable();
        // The last calls may have met that fault.
        if let Some(latency) = latencies.get(latencies.len() * 3 / 4) {
            let needed = Duration::from_millis(latency / 1_000_000) * HEADROOM;
            // A run with few writes may not show that the value slows them. One that hangs needs no timeout.
            for value in list_drawn(plan) {
                let timeout = self.0.entry(value).or_default();
                *timeout = needed.max(*timeout).min(REACTION_MAX / HEADROOM);
            }
        }
    }
}
