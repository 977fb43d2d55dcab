//! Builds a history from the events of a file.
//!
//! The order of the file counts. Events of the nemesis and unknown operations are ignored and
//! counted. Events keep their indexes, or get their positions in the file as indexes. An event
//! without a time, or with an earlier one than the event before, gets the time of that event. If no
//! event has a time, times are positions.
//!
//! Some facts are known only at the end of the file: the kind of each object, the unused client
//! numbers, and whether there are times. [`HistoryAssembler::finish`] applies them to all calls.
//!
//! Some examples of Elle have completions only. Such an operation may have been invoked at any time
//! after its client's previous one ended, so [`add_invocations`] puts the invocation there. This
//! implies no real-time order.

use rustc_hash::FxHashMap;

use super::edn::EdnValue;
use super::entry::{ClientId, ClientNumbers, FINAL, ImportedEvent};
use super::kafka::{self, LogConsumers};
use super::objects::{ImportedObjectKind, ObjectKinds};
use super::skipped::SkippedInput;
use super::value::{is_micros, pair, tuple, with_key};
use super::{EventPositions, EventualMarks, ImportError, ImportedHistory, value, words};
use crate::history::event::EventType;
use crate::history::{EventStamp, HistoryBuilder};
use crate::{
    Answer, Assumptions, Call, MicroOp, Operation, OperationKind, Outcome, Reason, Scalar,
};

/// The highest index that is accepted: checkers keep indexes in 32 bits.
const INDEX_MAX: i64 = 1 << 30;
/// The highest number of concurrent operations without a process.
const UNNAMED_MAX: u32 = 1_000;

const AMBIGUOUS_PAIRS: &str = "writes look like [key value], but this read was invoked without a \
    key; if the pairs are values, give every event a :key, and otherwise invoke reads with [key nil]";

#[derive(Debug)]
pub(super) struct HistoryAssembler {
    builder: HistoryBuilder,
    objects: ObjectKinds,
    clients: ClientNumbers,
    consumers: LogConsumers,
    left_out: SkippedInput,
    marks: EventualMarks,
    /// Whether a register was written with an untagged pair, which was taken for `[key value]`.
    has_pair_writes: bool,
    places: EventPositions,
    /// Completions before the first invocation. If none comes, the file has completions only.
    completions: Vec<ImportedEvent>,
    has_begun: bool,
    /// The last index that the file gave to an event.
    last_index: Option<i64>,
    entries: u64,
    timed: bool,
    now: u64,
    /// The number of times that ran backwards.
    stood_still: u64,
    notes: Vec<String>,
}

enum ClientAction {
    Invoke(Operation),
    Complete(Outcome),
}

impl HistoryAssembler {
    /// Takes all objects to be of the given kind, if there is one.
    pub(super) fn new(object: Option<ImportedObjectKind>) -> Self {
        Self {
            builder: HistoryBuilder::default(),
            objects: ObjectKinds::new(object),
            clients: ClientNumbers::default(),
            consumers: LogConsumers::default(),
            left_out: SkippedInput::default(),
            marks: EventualMarks::default(),
            has_pair_writes: false,
            places: EventPositions::default(),
            completions: Vec::new(),
            has_begun: false,
            last_index: None,
            entries: 0,
            timed: false,
            now: 0,
            stood_still: 0,
            notes: Vec::new(),
        }
    }

    pub(super) fn note(&mut self, note: String) {
        self.notes.push(note);
    }

    /// Whether there was an invocation. Until then, [`take_steps`](Self::take_steps) is not allowed,
    /// since completions are kept with their values.
    pub(super) const fn has_begun(&self) -> bool {
        self.has_begun
    }

    pub(super) fn take(&mut self, entry: &ImportedEvent) -> Result<(), ImportError> {
        self.take_steps(entry, None)
    }

    /// Takes a transaction with its steps instead of a value.
    pub(super) fn take_steps(
        &mut self,
        entry: &ImportedEvent,
        steps: Option<Vec<MicroOp>>,
    ) -> Result<(), ImportError> {
        self.next(entry, steps)
            .map_err(|reason| ImportError::wrong(entry.at, reason))
    }

    fn next(&mut self, entry: &ImportedEvent, steps: Option<Vec<MicroOp>>) -> Result<(), String> {
        if let (Some(before), Some(index)) = (self.last_index, entry.index)
            && before >= index
        {
            return Err(format!("index {index} comes after index {before}"));
        }
        self.last_index = entry.index.or(self.last_index);
        let Some(client) = &entry.client else {
            self.left_out.non_clients += 1;
            self.entries += 1;
            return Ok(());
        };
        self.clients.see(client)?;
        self.left_out.fields(entry);
        self.marks.has_broadcasts |= entry.f == "broadcast";
        if entry.has_flag(FINAL) && self.marks.final_reads_from.is_none() {
            let time = entry.time.and_then(|time| u64::try_from(time).ok());
            self.marks.final_reads_from = Some(time.unwrap_or(0));
        }
        let invokes = entry.kind == EventType::Invoke;
        if !invokes && !self.has_begun {
            self.keep_completion(entry);
            return Ok(());
        }
        if let (true, Some(first)) = (invokes, self.completions.first()) {
            return Err(format!(
                "an invocation, but the operation that completed at {} has none: the beginning of \
                 the history is missing",
                first.at
            ));
        }
        self.has_begun = true;
        self.push(entry, steps)
    }

    fn keep_completion(&mut self, entry: &ImportedEvent) {
        if words::is_known(&entry.f) || is_micros(&entry.value) {
            let index = entry.index.or(i64::try_from(self.entries).ok());
            let entry = entry.clone();
            self.completions.push(ImportedEvent { index, ..entry });
        } else {
            self.left_out.unknown(&entry.f, 1);
        }
        self.entries += 1;
    }

    fn push(&mut self, entry: &ImportedEvent, steps: Option<Vec<MicroOp>>) -> Result<(), String> {
        let position = self.entries;
        self.entries += 1;
        let action = match (&entry.client, entry.kind) {
            (None, _) => None,
            (Some(client), _) if self.consumers.reassign(client, entry) => None,
            (Some(client), EventType::Invoke) => self.invocation(client, entry, steps)?,
            (Some(client), _) => self.completion(client, entry, steps)?,
        };
        let Some((process, action)) = action else {
            return Ok(());
        };
        self.advance(entry.time);
        let claimed = entry.index.filter(|index| *index <= INDEX_MAX);
        let claimed = claimed.and_then(|index| u64::try_from(index).ok());
        let index = self.builder.skip_to(claimed.unwrap_or(position));
        if !self.timed {
            self.places
                .note(index, entry.at, claimed.unwrap_or(position));
        }
        let stamp = EventStamp {
            index,
            time: self.now,
        };
        match action {
            ClientAction::Invoke(operation) => self.builder.invoke(process, None, operation, stamp),
            ClientAction::Complete(outcome) => self.builder.complete(process, None, outcome, stamp),
        }
    }

    fn invocation(
        &mut self,
        client: &ClientId,
        entry: &ImportedEvent,
        steps: Option<Vec<MicroOp>>,
    ) -> Result<Option<(u64, ClientAction)>, String> {
        let asked = match steps {
            Some(steps) => Some(words::asked(steps)),
            None if kafka::is_log_operation(&entry.f, &entry.value) => {
                kafka::operation(&entry.value)?
            }
            None => words::operation(&entry.f, &entry.value)?,
        };
        let Some(operation) = asked else {
            self.left_out.unknown(&entry.f, 1);
            return Ok(None);
        };
        if let Some((key, sign)) = words::sign_of(&operation) {
            self.objects.see(key, sign)?;
        }
        self.objects.note_written(&operation);
        self.has_pair_writes |= entry.f == "write"
            && operation.kind() == OperationKind::Write
            && pair(&entry.value).is_some()
            && tuple(&entry.value).is_none();
        if let Operation::Write { key, value } = &operation
            && entry.f == "put"
            && *value == "".into()
        {
            self.objects.write_empty_text(key);
        }
        let client = match client {
            ClientId::Unnamed(_) => &self.free_unnamed_client()?,
            client => client,
        };
        let process = self.clients.number_for_invocation(client);
        Ok(Some((process, ClientAction::Invoke(operation))))
    }

    fn completion(
        &mut self,
        client: &ClientId,
        entry: &ImportedEvent,
        steps: Option<Vec<MicroOp>>,
    ) -> Result<Option<(u64, ClientAction)>, String> {
        let (f, said) = (&entry.f, &entry.value);
        let client = match client {
            ClientId::Unnamed(_) => &self.unnamed_client_of(entry)?,
            client => client,
        };
        let process = self.clients.number(client);
        let asked = process.and_then(|process| {
            let call = self.builder.outstanding_call(process)?;
            Some((process, &call.operation))
        });
        let Some((process, operation)) = asked else {
            // A transaction on logs was skipped, and may have polled.
            if kafka::is_log_operation(f, said) && f == "txn" {
                self.consumers.forget(client);
                return Ok(None);
            }
            let steps = f.is_empty() && is_micros(said);
            return match words::is_known(f) || steps {
                true => Err(format!("{client} completes what it did not invoke")),
                false => Ok(None),
            };
        };
        if !words::completes(f, operation) {
            return match words::is_known(f) {
                true => Err(format!("{client} invoked {operation}, but a {f} completes")),
                false => Ok(None),
            };
        }
        if entry.kind != EventType::Ok && kafka::is_poll(operation) {
            self.consumers.forget(client);
        }
        let reason = |otherwise| value::reason(&entry.error, said, otherwise);
        let outcome = match entry.kind {
            EventType::Fail => Outcome::Fail(reason("failed")),
            EventType::Info => {
                self.clients.retire(client);
                Outcome::Info(reason("unknown"))
            }
            EventType::Ok | EventType::Invoke if kafka::is_on_log(operation) => {
                let (operation, outcome) = self.consumers.complete(client, operation, said)?;
                self.builder.amend_outstanding(process, operation);
                if matches!(outcome, Outcome::Info(_)) {
                    self.clients.retire(client);
                }
                outcome
            }
            EventType::Ok | EventType::Invoke => {
                if self.has_pair_writes && words::is_unkeyed_read(operation) && pair(said).is_some()
                {
                    return Err(AMBIGUOUS_PAIRS.into());
                }
                let (answer, sign) = match steps {
                    Some(steps) => (words::answered(steps, operation)?, None),
                    None => words::answer(f, operation, said, &self.objects)?,
                };
                if let (Some(key), Some(sign)) = (operation.key(), sign) {
                    self.objects.see(key, sign)?;
                }
                Outcome::Ok(answer)
            }
        };
        Ok(Some((process, ClientAction::Complete(outcome))))
    }

    /// The outstanding operation of an unnamed client, if that client exists.
    fn outstanding(&self, unnamed: u32) -> Option<Option<&Operation>> {
        let number = self.clients.number(&ClientId::Unnamed(unnamed))?;
        let call = self.builder.outstanding_call(number);
        Some(call.map(|call| &call.operation))
    }

    fn free_unnamed_client(&self) -> Result<ClientId, String> {
        let mut clients = 0..UNNAMED_MAX;
        let free = clients.find(|n| self.outstanding(*n).flatten().is_none());
        free.map(ClientId::Unnamed)
            .ok_or_else(|| format!("more than {UNNAMED_MAX} operations without :process are open"))
    }

    /// The unnamed client whose operation a completion fits.
    fn unnamed_client_of(&self, entry: &ImportedEvent) -> Result<ClientId, String> {
        let known = (0..UNNAMED_MAX).map_while(|n| Some((n, self.outstanding(n)?)));
        let open: Vec<_> = known.filter_map(|(n, open)| Some((n, open?))).collect();
        if let [] | [_] = open.as_slice() {
            return Ok(ClientId::Unnamed(open.first().map_or(0, |(n, _)| *n)));
        }
        let (f, said) = (&entry.f, &entry.value);
        let fits = |(_, asked): &&(u32, &Operation)| {
            let answers = || words::answer(f, asked, said, &self.objects).is_ok();
            words::completes(f, asked) && (entry.kind != EventType::Ok || answers())
        };
        let mut fitting = open.iter().filter(fits);
        match (fitting.next(), fitting.next()) {
            (Some((one, _)), None) => Ok(ClientId::Unnamed(*one)),
            _ => Err(format!(
                "{} operations are open, and without :process nobody knows which of them completes",
                open.len()
            )),
        }
    }

    /// Key-value stores return the empty text for an absent key. If the empty text was also written,
    /// such a read is ambiguous, and is taken as failed.
    fn discard_ambiguous_read(&self, call: &mut Call, common: u8) {
        let absent = call.outcome == Outcome::Ok(Answer::Value(None));
        let unclear = |key: &Scalar| {
            self.objects.may_be_empty_text(key)
                && self.objects.of(key, common) == ImportedObjectKind::Register
        };
        if absent && call.operation.key().is_some_and(unclear) {
            call.outcome = Outcome::Fail(Reason::new("ambiguous", "absent, or the empty text"));
        }
    }

    fn advance(&mut self, time: Option<i64>) {
        // Elle writes the time -1 if there is none.
        self.timed |= time.is_some_and(|time| time >= 0);
        let time = time.map_or(self.now, |time| u64::try_from(time).unwrap_or(0));
        if time < self.now {
            self.stood_still += 1;
        }
        self.now = self.now.max(time);
    }

    pub(super) fn finish(mut self) -> Result<ImportedHistory, ImportError> {
        let completions = std::mem::take(&mut self.completions);
        if !completions.is_empty() {
            self.note(
                "has no invocations: each is taken to be after its client's last operation".into(),
            );
        }
        add_invocations(&completions, |entry| {
            self.push(entry, None)
                .map_err(|reason| ImportError::wrong(entry.at, reason))
        })?;
        for (f, count) in self.consumers.unrelated() {
            self.left_out.unknown(f, *count);
        }
        let mut notes = self.clients.notes();
        if self.stood_still > 0 {
            notes.push(format!(
                "set to the time before, as running backwards: {}",
                self.stood_still
            ));
        }
        notes.extend(self.left_out.notes());
        notes.append(&mut self.notes);
        let mut history = std::mem::take(&mut self.builder).finish();
        let common = self.objects.common();
        history.settle(self.timed, |call| {
            call.process = self.clients.final_number(call.process);
            self.discard_ambiguous_read(call, common);
            words::settle(call, |key| self.objects.of(key, common));
        });
        Ok(ImportedHistory {
            history,
            // Any client may release a mutex of Jepsen and Knossos.
            assume: Assumptions {
                owned: false,
                ..Assumptions::default()
            },
            notes,
            timed: true,
            partial: self.left_out.is_partial(),
            marks: self.marks,
            places: match self.timed {
                true => EventPositions::default(),
                false => self.places,
            },
            ..ImportedHistory::default()
        })
    }
}

/// Calls `take` with every completion, and with an invocation before each: right after the previous
/// completion of the client, or at the beginning.
fn add_invocations<E>(
    events: &[ImportedEvent],
    mut take: impl FnMut(&ImportedEvent) -> Result<(), E>,
) -> Result<(), E> {
    let keyed = are_keyed(events);
    let mut next: Vec<Option<&ImportedEvent>> = vec![None; events.len()];
    let mut last: FxHashMap<Option<&ClientId>, usize> = FxHashMap::default();
    for (at, event) in events.iter().enumerate() {
        match last.insert(event.client.as_ref(), at) {
            Some(before) => {
                if let Some(slot) = next.get_mut(before) {
                    *slot = Some(event);
                }
            }
            None => take(&invocation(event, keyed))?,
        }
    }
    for (event, next) in events.iter().zip(next) {
        take(event)?;
        if let Some(next) = next {
            take(&invocation(next, keyed))?;
        }
    }
    Ok(())
}

fn invocation(event: &ImportedEvent, keyed: bool) -> ImportedEvent {
    let of_key = |value: EdnValue| match (tuple(&event.value), pair(&event.value)) {
        (Some((key, _)), _) => with_key(key.clone(), value),
        (None, Some((key, _))) if keyed => with_key(key.clone(), value),
        _ => value,
    };
    let value = match event.f.as_ref() {
        _ if is_micros(&event.value) => event.value.clone(),
        // The value of these is the answer.
        "read" | "get" | "dequeue" | "drain" | "pop" | "generate" => of_key(EdnValue::Nil),
        _ => event.value.clone(),
    };
    ImportedEvent {
        kind: EventType::Invoke,
        value,
        time: None,
        error: EdnValue::Nil,
        others: Vec::new(),
        ..event.clone()
    }
}

/// Whether values are `[key value]`: then all updates have pairs.
fn are_keyed(events: &[ImportedEvent]) -> bool {
    let puts = |event: &&ImportedEvent| {
        matches!(
            event.f.as_ref(),
            "write" | "put" | "add" | "append" | "enqueue" | "push"
        )
    };
    let mut puts = events.iter().filter(puts).peekable();
    puts.peek().is_some() && puts.all(|event| pair(&event.value).is_some())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::import::FileLocation;
    use crate::import::edn::EdnValue;

    #[test]
    fn a_client_with_too_high_a_number_is_refused() {
        let entry = ImportedEvent {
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
        assert!(HistoryAssembler::new(None).take(&entry).is_err());
    }
}
