//! A call that was cancelled or timed out may have left something behind in its client.

use tribunal_results::{Anomaly, Call, History};

use crate::findings::explain::{end_time, format_seconds};

/// Describes the latest such call before one of the anomaly's calls through the same client.
pub(super) fn describe_client_use(history: &History, anomaly: &Anomaly) -> Option<String> {
    let find_earlier = |call: &Call| {
        let client = history.usage(call).client?;
        let before = history
            .calls()
            .partition_point(|it| it.invoked < call.invoked);
        let earlier = history.calls()[..before].iter().rfind(|it| {
            let usage = history.usage(it);
            usage.client == Some(client) && (usage.is_cancelled || it.is_info())
        })?;
        let ending = match history.usage(earlier).is_cancelled {
            true => "was cancelled",
            false => "ended without an answer",
        };
        let text = format!(
            "p{}'s {} used client {client}, on which p{}'s {} {ending} at {}.",
            call.process,
            call.operation,
            earlier.process,
            earlier.operation,
            format_seconds(end_time(earlier))
        );
        Some((call.invoked.time - earlier.invoked.time, text))
    };
    let calls = anomaly
        .calls
        .iter()
        .filter_map(|event| history.call_at(*event));
    calls.filter_map(find_earlier).min().map(|(_, text)| text)
}
