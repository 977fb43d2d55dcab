//! Collects the fields of an event for the fast EDN and JSON parsers.

use std::borrow::Cow;

use super::edn::{EdnValue, TextPosition};
use super::event::{ClientId, ImportedEvent};
use super::{FileLocation, value};
use crate::MicroOp;
use crate::history::event::EventType;

/// Values that are nested deeper are left to the general parser.
pub(super) const DEPTH_MAX: u32 = 8;

#[derive(Debug)]
pub(super) struct ParsedEvent {
    /// The event. Its value is nil if `steps` is set.
    pub(super) entry: ImportedEvent,
    pub(super) steps: Option<Vec<MicroOp>>,
}

#[derive(Debug, Default)]
pub(super) struct EventFields {
    pub(super) kind: Option<EventType>,
    pub(super) process: Option<i64>,
    pub(super) f: Option<Cow<'static, str>>,
    pub(super) time: Option<i64>,
    pub(super) index: Option<i64>,
    pub(super) error: Option<EdnValue>,
    /// The key, if the event has a separate field for it.
    pub(super) key: Option<EdnValue>,
    pub(super) value: Option<EdnValue>,
    steps: Option<Vec<MicroOp>>,
}

/// Sets a field. Returns `None` if it was already set.
#[inline]
pub(super) fn set_once<T>(field: &mut Option<T>, value: T) -> Option<()> {
    field.replace(value).is_none().then_some(())
}

impl EventFields {
    pub(super) fn is_txn(&self) -> bool {
        self.f.as_deref() == Some("txn")
    }

    /// Sets the steps of a transaction instead of a value.
    pub(super) fn set_steps(&mut self, steps: Vec<MicroOp>) -> Option<()> {
        self.steps = Some(steps);
        set_once(&mut self.value, EdnValue::Nil)
    }

    /// Builds the event. Returns `None` if its process, type or function is missing.
    pub(super) fn into_event(self, place: TextPosition) -> Option<ParsedEvent> {
        let value = self.value.unwrap_or(EdnValue::Nil);
        let value = match self.key.filter(|key| *key != EdnValue::Nil) {
            // Each step of a transaction has its own key, so leave a transaction with a key field
            // to the general parser.
            Some(_) if self.steps.is_some() || value::is_step_list(&value) => return None,
            Some(key) => value::keyed_tuple(key, value),
            None => value,
        };
        let entry = ImportedEvent {
            at: FileLocation::Place(place),
            client: Some(ClientId::Number(u64::try_from(self.process?).ok()?)),
            kind: self.kind?,
            f: self.f?,
            value,
            time: self.time,
            index: self.index,
            error: self.error.unwrap_or(EdnValue::Nil),
            others: Vec::new(),
        };
        let steps = self.steps;
        Some(ParsedEvent { entry, steps })
    }
}
