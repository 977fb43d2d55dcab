//! Histories for tests.

use tribunal_results::{EventBody, History, HistoryEvent, Nanos, Operation, Outcome, Process};

/// Builds a history in which each call completes instantly, `pause` after the previous one.
pub(crate) fn sequential_calls(
    pause: Nanos,
    calls: impl IntoIterator<Item = (u64, Operation, Outcome)>,
) -> History {
    let bodies = calls.into_iter().flat_map(|(client, operation, outcome)| {
        let invoked = EventBody::Invoke(operation.clone());
        let completed = EventBody::Complete(operation, outcome);
        [(client, invoked), (client, completed)]
    });
    let event = |(index, (client, body))| HistoryEvent {
        index,
        time: index / 2 * pause,
        process: Process::Client(client),
        node: Some("n1".into()),
        body,
    };
    History::from_events((0..).zip(bodies).map(event)).unwrap()
}
