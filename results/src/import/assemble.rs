//! Builds a history from the events of a file.
//!
//! Events are added in the order of the file; `times` decides whether that order stays. Nemesis
//! events and unknown operations are skipped and counted. An event keeps its index, or gets its
//! position in the file as its index. If no event has a time, positions serve as times.
//!
//! Some facts are known only at the end of the file: the kind of each object, the unused client
//! numbers, and whether there are times. [`HistoryAssembler::finish`] applies them to all calls.

use super::completions::visit_with_invocations;
use super::drains::{DrainTracker, drain_client_of, find_status};
use super::event::{ClientId, ClientNumbers, FINAL, ImportedEvent};
use super::kafka::{self, LogConsumers};
use super::locks::LockAnswers;
use super::objects::{ImportedObjectKind, ObjectKinds};
use super::skipped::SkippedInput;
use super::times::FileTimes;
use super::value::{as_pair, as_tuple, is_step_list};
use super::{EventPositions, EventualMarks, ImportError, ImportedHistory, translate, value};
use crate::history::event::EventType;
use crate::history::{EventStamp, HistoryBuilder};
use crate::{
    Answer, Assumptions, Call, MicroOp, Operation, OperationKind, Outcome, Reason, Scalar,
};

/// The highest index that is accepted: checkers keep indexes in 32 bits.
const INDEX_MAX: i64 = 1 << 30;
/// The maximum number of concurrent operations whose events have no `:process` field.
const UNNAMED_MAX: u32 = 1_000;

const AMBIGUOUS_PAIRS: &str = "writes look like [key value], but this read was invoked without a \
    key. If the pairs are plain values, add a :key field to every event. If they are keys with \
    values, invoke reads with [key nil]";

#[derive(Debug)]
pub(super) struct HistoryAssembler {
    builder: HistoryBuilder,
    objects: ObjectKinds,
    clients: ClientNumbers,
    consumers: LogConsumers,
    skipped: SkippedInput,
    marks: EventualMarks,
    locks: LockAnswers,
    drains: DrainTracker,
    /// Whether a write had an untagged pair as its value, which was interpreted as `[key value]`.
    has_pair_writes: bool,
    places: EventPositions,
    /// Completions before the first invocation. If no invocation follows, the file has only
    /// completions.
    completions: Vec<ImportedEvent>,
    has_invocation: bool,
    /// Whether operations are kept as they are, instead of being translated.
    is_custom: bool,
    /// The last index that the file gave to an event.
    last_index: Option<i64>,
    event_count: u64,
    times: FileTimes,
    notes: Vec<String>,
}

enum ClientAction {
    Invoke(Operation),
    Complete(Outcome),
}

impl HistoryAssembler {
    /// Creates an assembler. If `object` is given, every key is assumed to hold that kind of
    /// object; otherwise the kinds are inferred.
    pub(super) fn new(object: Option<ImportedObjectKind>) -> Self {
        Self {
            builder: HistoryBuilder::default(),
            objects: ObjectKinds::new(object),
            clients: ClientNumbers::default(),
            consumers: LogConsumers::default(),
            skipped: SkippedInput::default(),
            marks: EventualMarks::default(),
            locks: LockAnswers::default(),
            drains: DrainTracker::default(),
            has_pair_writes: false,
            places: EventPositions::default(),
            completions: Vec::new(),
            has_invocation: false,
            is_custom: false,
            last_index: None,
            event_count: 0,
            times: FileTimes::default(),
            notes: Vec::new(),
        }
    }

    pub(super) fn for_custom_operations() -> Self {
        Self {
            is_custom: true,
            ..Self::new(None)
        }
    }

    pub(super) fn add_note(&mut self, note: String) {
        self.notes.push(note);
    }

    /// Whether [`add_with_steps`](Self::add_with_steps) may be given parsed steps. Custom operations
    /// need an event's `value`, and so do the completions that are buffered until the first
    /// invocation.
    pub(super) const fn accepts_steps(&self) -> bool {
        self.has_invocation && !self.is_custom
    }

    pub(super) fn add_event(&mut self, event: &ImportedEvent) -> Result<(), ImportError> {
        self.add_with_steps(event, None)
    }

    /// Adds an event. If the fast parser has already parsed the steps of a transaction, they are
    /// passed in `steps` and are used instead of the event's value.
    pub(super) fn add_with_steps(
        &mut self,
        event: &ImportedEvent,
        steps: Option<Vec<MicroOp>>,
    ) -> Result<(), ImportError> {
        self.try_add_event(event, steps)
            .map_err(|reason| ImportError::invalid(event.at, reason))
    }

    fn try_add_event(
        &mut self,
        event: &ImportedEvent,
        steps: Option<Vec<MicroOp>>,
    ) -> Result<(), String> {
        if let (Some(before), Some(index)) = (self.last_index, event.index)
            && before >= index
        {
            return Err(format!(
                "index {index} comes after index {before}, but event indexes must increase"
            ));
        }
        self.last_index = event.index.or(self.last_index);
        let Some(client) = &event.client else {
            self.skipped.non_clients += 1;
            self.event_count += 1;
            return Ok(());
        };
        self.clients.reserve_number(client)?;
        self.skipped.count_ignored_fields(event);
        self.marks.has_broadcasts |= event.f == "broadcast";
        if event.has_flag(FINAL) {
            let time = event.time.and_then(|time| u64::try_from(time).ok());
            let earliest = time.into_iter().chain(self.marks.final_reads_from).min();
            self.marks.final_reads_from = Some(earliest.unwrap_or(0));
        }
        let is_invocation = event.kind == EventType::Invoke;
        // It is not known yet whether the file has invocations at all, so defer this completion.
        if !is_invocation && !self.has_invocation {
            self.buffer_completion(event);
            return Ok(());
        }
        if let (true, Some(first)) = (is_invocation, self.completions.first()) {
            return Err(format!(
                "the completion at {} has no invocation, although later operations have one; the \
                 start of the history seems to be missing",
                first.at
            ));
        }
        self.has_invocation = true;
        self.append_to_history(event, steps)
    }

    fn buffer_completion(&mut self, event: &ImportedEvent) {
        if translate::is_known_operation(&event.f) || is_step_list(&event.value) {
            let index = event.index.or(i64::try_from(self.event_count).ok());
            let event = event.clone();
            self.completions.push(ImportedEvent { index, ..event });
        } else {
            self.skipped.count_unknown_ops(&event.f, 1);
        }
        self.event_count += 1;
    }

    fn append_to_history(
        &mut self,
        event: &ImportedEvent,
        steps: Option<Vec<MicroOp>>,
    ) -> Result<(), String> {
        let position = self.event_count;
        self.event_count += 1;
        if self.add_to_open_drain(event)? {
            return Ok(());
        }
        let drain_client = self.find_drain_client(event)?;
        let action = match (drain_client.as_ref().or(event.client.as_ref()), event.kind) {
            (None, _) => None,
            (Some(client), _)
                if !self.is_custom && self.consumers.track_consumer_event(client, event) =>
            {
                None
            }
            (Some(client), EventType::Invoke) => self.parse_invocation(client, event, steps)?,
            (Some(client), _) => self.parse_completion(client, event, steps)?,
        };
        let Some((process, action)) = action else {
            return Ok(());
        };
        // Keep the file's own index if possible, so that verdicts refer to events as the file does.
        let file_index = event.index.filter(|index| *index <= INDEX_MAX);
        let file_index = file_index.and_then(|index| u64::try_from(index).ok());
        let index = self.builder.skip_to_index(file_index.unwrap_or(position));
        let time = self.times.record_event(index, process, event);
        if !self.times.has_times() {
            self.places
                .add_position(index, event.at, file_index.unwrap_or(position));
        }
        let stamp = EventStamp { index, time };
        match action {
            ClientAction::Invoke(operation) => {
                self.builder.add_invocation(process, None, operation, stamp)
            }
            ClientAction::Complete(outcome) => {
                if !self.is_custom {
                    self.locks.record_completion(index, event);
                }
                self.builder.add_completion(process, None, outcome, stamp)
            }
        }
    }

    fn outstanding_operation(&self, client: &ClientId) -> Option<&Operation> {
        let process = self.clients.current_number(client)?;
        Some(&self.builder.outstanding_call(process)?.operation)
    }

    /// The client and the queue of the drain under whose process this event was logged.
    fn find_open_drain<'a>(&self, event: &'a ImportedEvent) -> Option<(&'a ClientId, &Scalar)> {
        let is_of_queue = event.f == "dequeue" || event.f == "drain";
        let client = event
            .client
            .as_ref()
            .filter(|it| is_of_queue && !matches!(it, ClientId::Unnamed(_)))?;
        match self.outstanding_operation(client)? {
            Operation::Drain { key } => Some((client, key)),
            _ => None,
        }
    }

    /// Returns whether the event only gives an element of a drain, or repeats the drain's invocation.
    fn add_to_open_drain(&mut self, event: &ImportedEvent) -> Result<bool, String> {
        let Some((client, key)) = self.find_open_drain(event) else {
            return Ok(false);
        };
        if event.f == "drain" {
            return Ok(event.kind == EventType::Invoke && self.drains.has_elements(client));
        }
        let dequeue = Operation::Dequeue { key: key.clone() };
        if event.kind == EventType::Ok
            && self
                .outstanding_operation(&drain_client_of(client))
                .is_none()
            && let Answer::Value(element) =
                parse_ok_answer(event, &dequeue, None, &mut self.objects)?
        {
            self.drains.add_element(client, element);
            return Ok(true);
        }
        Ok(false)
    }

    fn find_drain_client(&self, event: &ImportedEvent) -> Result<Option<ClientId>, String> {
        let Some((client, key)) = self.find_open_drain(event) else {
            return Ok(None);
        };
        let drain_client = drain_client_of(client);
        if event.f == "dequeue" {
            return Ok(Some(drain_client));
        }
        // Its elements would count twice.
        let has_dequeues = self.clients.current_number(&drain_client).is_some();
        if has_dequeues && event.kind == EventType::Ok && find_status(key, &event.value).is_none() {
            return Err(format!(
                "{drain_client} logs its dequeues, so it must end with a status such as :exhausted"
            ));
        }
        Ok(None)
    }

    fn parse_invocation(
        &mut self,
        client: &ClientId,
        event: &ImportedEvent,
        steps: Option<Vec<MicroOp>>,
    ) -> Result<Option<(u64, ClientAction)>, String> {
        let invoked = match steps {
            Some(steps) => Some(translate::txn_invocation(steps)),
            None if self.is_custom => Some(Operation::Custom {
                name: event.f.to_string(),
                value: value::to_plain_json(&event.value),
            }),
            None if kafka::is_log_event(&event.f, &event.value) => {
                kafka::parse_log_invocation(&event.value)?
            }
            None => translate::parse_operation(&event.f, &event.value)?,
        };
        let Some(operation) = invoked else {
            self.skipped.count_unknown_ops(&event.f, 1);
            return Ok(None);
        };
        if let Some((key, constraint)) = translate::kind_constraint(&operation) {
            self.objects.constrain_kind(key, constraint)?;
        }
        self.objects.record_document_write(&operation);
        self.has_pair_writes |= event.f == "write"
            && operation.kind() == OperationKind::Write
            && as_pair(&event.value).is_some()
            && as_tuple(&event.value).is_none();
        if let Operation::Write { key, value } = &operation
            && event.f == "put"
            && *value == "".into()
        {
            self.objects.record_empty_text(key);
        }
        let client = match client {
            ClientId::Unnamed(_) => &self.find_idle_unnamed_client()?,
            client => client,
        };
        let process = self.clients.number_for_invocation(client);
        Ok(Some((process, ClientAction::Invoke(operation))))
    }

    fn parse_completion(
        &mut self,
        client: &ClientId,
        event: &ImportedEvent,
        steps: Option<Vec<MicroOp>>,
    ) -> Result<Option<(u64, ClientAction)>, String> {
        let (f, payload) = (&event.f, &event.value);
        let client = match client {
            ClientId::Unnamed(_) => &self.match_unnamed_client(event)?,
            client => client,
        };
        let process = self.clients.current_number(client);
        let Some(call) = process.and_then(|process| self.builder.outstanding_call(process)) else {
            // A skipped Kafka transaction may have polled, so the consumer's offsets are unknown.
            if kafka::is_log_event(f, payload) && f == "txn" {
                self.consumers.forget_positions(client);
                return Ok(None);
            }
            // The invocation of an unknown operation was skipped, so skip its completion too.
            let steps = f.is_empty() && is_step_list(payload);
            return match self.is_custom || translate::is_known_operation(f) || steps {
                true => Err(format!("{client} has a completion without an invocation")),
                false => Ok(None),
            };
        };
        let (process, operation) = (call.process, &call.operation);
        if !translate::can_complete(f, operation) {
            return match self.is_custom || translate::is_known_operation(f) {
                true => Err(format!("{client} invoked {operation}, but completed a {f}")),
                false => Ok(None),
            };
        }
        if event.kind != EventType::Ok && kafka::is_poll(operation) {
            self.consumers.forget_positions(client);
        }
        let reason = |default_code| value::parse_reason(&event.error, payload, default_code);
        let drained = self.drains.record_completion((client, call), event)?;
        let outcome = match event.kind {
            EventType::Fail => Outcome::Fail(reason("failed")),
            EventType::Info => Outcome::Info(reason("unknown")),
            _ if self.is_custom => Outcome::Ok(Answer::Custom(value::to_plain_json(payload))),
            EventType::Ok | EventType::Invoke if kafka::is_send_or_poll(operation) => {
                let (operation, outcome) = self
                    .consumers
                    .parse_ok_completion(client, operation, payload)?;
                self.builder.amend_outstanding(process, operation);
                outcome
            }
            EventType::Ok | EventType::Invoke => {
                let lacks_key = self.has_pair_writes && translate::is_unkeyed_read(operation);
                if lacks_key && as_pair(payload).is_some() {
                    return Err(AMBIGUOUS_PAIRS.into());
                }
                match drained {
                    Some(outcome) => outcome,
                    None => {
                        Outcome::Ok(parse_ok_answer(event, operation, steps, &mut self.objects)?)
                    }
                }
            }
        };
        if matches!(outcome, Outcome::Info(_)) {
            self.clients.retire_number(client);
        }
        Ok(Some((process, ClientAction::Complete(outcome))))
    }

    /// The outstanding operation of the synthetic client `ClientId::Unnamed(unnamed)`, which stands
    /// in for a missing `:process`. Returns `None` if there is no such client, and `Some(None)` if
    /// it is idle.
    fn unnamed_outstanding(&self, unnamed: u32) -> Option<Option<&Operation>> {
        let number = self.clients.current_number(&ClientId::Unnamed(unnamed))?;
        let call = self.builder.outstanding_call(number);
        Some(call.map(|call| &call.operation))
    }

    fn find_idle_unnamed_client(&self) -> Result<ClientId, String> {
        let mut clients = 0..UNNAMED_MAX;
        let free = clients.find(|n| self.unnamed_outstanding(*n).flatten().is_none());
        free.map(ClientId::Unnamed).ok_or_else(|| {
            format!("more than {UNNAMED_MAX} operations without :process are outstanding")
        })
    }

    /// Chooses the client for a completion that has no `:process`. Fails unless exactly one
    /// outstanding operation can match the completion.
    fn match_unnamed_client(&self, event: &ImportedEvent) -> Result<ClientId, String> {
        let known = (0..UNNAMED_MAX).map_while(|n| Some((n, self.unnamed_outstanding(n)?)));
        let open: Vec<_> = known.filter_map(|(n, open)| Some((n, open?))).collect();
        // With at most one outstanding operation, there is nothing to choose.
        if let [] | [_] = open.as_slice() {
            return Ok(ClientId::Unnamed(open.first().map_or(0, |(n, _)| *n)));
        }
        let (f, payload) = (&event.f, &event.value);
        let fits = |(_, invoked): &&(u32, &Operation)| {
            let answers = || translate::parse_answer(f, invoked, payload, &self.objects).is_ok();
            translate::can_complete(f, invoked) && (event.kind != EventType::Ok || answers())
        };
        let mut fitting = open.iter().filter(fits);
        match (fitting.next(), fitting.next()) {
            (Some((number, _)), None) => Ok(ClientId::Unnamed(*number)),
            _ => Err(format!(
                "this completion has no :process, and cannot be matched to one of {} outstanding operations",
                open.len()
            )),
        }
    }

    /// Marks a read as failed if its result is ambiguous. Key-value stores return the empty string
    /// for an absent key. If the empty string was also written to that key, the result could mean
    /// either.
    fn discard_ambiguous_read(&self, call: &mut Call, common_kinds: u8) {
        let absent = call.outcome == Outcome::Ok(Answer::Value(None));
        let is_ambiguous = |key: &Scalar| {
            self.objects.may_be_empty_text(key)
                && self.objects.resolve_kind(key, common_kinds) == ImportedObjectKind::Register
        };
        if absent && call.operation.key().is_some_and(is_ambiguous) {
            call.outcome = Outcome::Fail(Reason::new("ambiguous", "absent, or the empty text"));
        }
    }

    pub(super) fn finish(mut self) -> Result<ImportedHistory, ImportError> {
        let completions = std::mem::take(&mut self.completions);
        if !completions.is_empty() {
            self.add_note(
                "the file has no invocations; each operation is assumed to start after its client's previous one"
                    .into(),
            );
        }
        visit_with_invocations(&completions, |event| {
            self.append_to_history(event, None)
                .map_err(|reason| ImportError::invalid(event.at, reason))
        })?;
        for (f, count) in self.consumers.unknown_operations() {
            self.skipped.count_unknown_ops(f, *count);
        }
        if let count @ 1.. = self.drains.count_open_elements() {
            let name = "dequeue of an unfinished drain";
            self.skipped.count_unknown_ops(name, count);
        }
        let mut notes = self.clients.renumbering_notes();
        notes.extend(self.times.warning_note());
        notes.extend(self.skipped.warning_notes());
        notes.extend(self.locks.warning_notes());
        notes.extend(self.drains.warning_note());
        notes.append(&mut self.notes);
        let mut history = std::mem::take(&mut self.builder).finish();
        // Only now are the kinds of objects and the unused client numbers known.
        let common = self.objects.common_kinds();
        history.finalize_calls(self.times.has_times(), |call| {
            call.process = self.clients.final_number(call.process);
            self.discard_ambiguous_read(call, common);
            translate::resolve_call_kind(call, |key| self.objects.resolve_kind(key, common));
        });
        if let Some((sorted, new_indexes)) = self.times.sort_history(&history)? {
            history = sorted;
            self.locks.renumber_events(&new_indexes);
        }
        Ok(ImportedHistory {
            history,
            // In Jepsen and Knossos, any client may release a mutex, not only its holder.
            assume: Assumptions {
                owned: false,
                ..Assumptions::default()
            },
            notes,
            timed: true,
            partial: self.skipped.has_unknown_ops(),
            places: EventPositions {
                marks: self.marks,
                locks: self.locks,
                ..match self.times.has_times() {
                    true => EventPositions::default(),
                    false => self.places,
                }
            },
            ..ImportedHistory::default()
        })
    }
}

/// Parses the answer of a successful completion, and notes what it shows about the kind of object.
fn parse_ok_answer(
    event: &ImportedEvent,
    operation: &Operation,
    steps: Option<Vec<MicroOp>>,
    objects: &mut ObjectKinds,
) -> Result<Answer, String> {
    let (answer, constraint) = match steps {
        Some(steps) => (translate::checked_txn_answer(steps, operation)?, None),
        None => translate::parse_answer(&event.f, operation, &event.value, objects)?,
    };
    if let (Some(key), Some(constraint)) = (operation.key(), constraint) {
        objects.constrain_kind(key, constraint)?;
    }
    Ok(answer)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::import::FileLocation;
    use crate::import::edn::EdnValue;

    #[test]
    fn a_client_with_too_high_a_number_is_refused() {
        let event = ImportedEvent {
            at: FileLocation::Line(1),
            client: Some(ClientId::Number(u64::MAX)),
            kind: EventType::Invoke,
            f: "read".into(),
            value: EdnValue::Nil,
            time: None,
            index: None,
            error: EdnValue::Nil,
            others: Vec::new(),
        };
        assert!(HistoryAssembler::new(None).add_event(&event).is_err());
    }
}
