//! Adds invocations to a file that has only completions, as some examples of Elle do.
//!
//! Such an operation may have been invoked at any time after its client's previous one ended.

use rustc_hash::FxHashMap;

use super::edn::EdnValue;
use super::event::{ClientId, ImportedEvent};
use super::value::{as_pair, as_tuple, is_step_list, keyed_tuple};
use crate::history::event::EventType;

/// Calls `visit` with every completion and a synthetic invocation for it. The invocation comes
/// right after the client's previous completion, or at the start of the history.
pub(super) fn visit_with_invocations<E>(
    events: &[ImportedEvent],
    mut visit: impl FnMut(&ImportedEvent) -> Result<(), E>,
) -> Result<(), E> {
    let keyed = has_keyed_values(events);
    let mut next: Vec<Option<&ImportedEvent>> = vec![None; events.len()];
    let mut last: FxHashMap<Option<&ClientId>, usize> = FxHashMap::default();
    // Emit each client's first invocation, and link each completion to the client's next one.
    for (at, event) in events.iter().enumerate() {
        match last.insert(event.client.as_ref(), at) {
            Some(before) => {
                if let Some(slot) = next.get_mut(before) {
                    *slot = Some(event);
                }
            }
            None => {
                // A negative time means that there is none.
                let start = event.time.map(|time| time.min(0));
                visit(&synthesize_invocation(event, start, keyed))?;
            }
        }
    }
    for (event, next) in events.iter().zip(next) {
        visit(event)?;
        if let Some(next) = next {
            visit(&synthesize_invocation(next, event.time, keyed))?;
        }
    }
    Ok(())
}

fn synthesize_invocation(
    event: &ImportedEvent,
    time: Option<i64>,
    values_have_keys: bool,
) -> ImportedEvent {
    let attach_key = |value: EdnValue| match (as_tuple(&event.value), as_pair(&event.value)) {
        (Some((key, _)), _) => keyed_tuple(key.clone(), value),
        (None, Some((key, _))) if values_have_keys => keyed_tuple(key.clone(), value),
        _ => value,
    };
    let value = match event.f.as_ref() {
        _ if is_step_list(&event.value) => event.value.clone(),
        // For these operations, the completion's value is the result and not the argument.
        "read" | "get" | "dequeue" | "drain" | "pop" | "generate" => attach_key(EdnValue::Nil),
        _ => event.value.clone(),
    };
    ImportedEvent {
        kind: EventType::Invoke,
        value,
        time,
        error: EdnValue::Nil,
        others: Vec::new(),
        ..event.clone()
    }
}

/// Guesses whether the values in the file are `[key value]` pairs. Returns true if there is at
/// least one update, and the value of every update is a pair.
fn has_keyed_values(events: &[ImportedEvent]) -> bool {
    let is_update = |event: &&ImportedEvent| {
        matches!(
            event.f.as_ref(),
            "write" | "put" | "add" | "append" | "enqueue" | "push"
        )
    };
    let mut updates = events.iter().filter(is_update).peekable();
    updates.peek().is_some() && updates.all(|event| as_pair(&event.value).is_some())
}
