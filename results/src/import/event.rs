//! The events of an imported history before their operations are interpreted, and the numbers of
//! their clients.
//!
//! Jepsen numbers its clients. A named client gets an unused number, and so does a client that
//! continues after an indeterminate operation. The unused numbers are known only at the end of the
//! file, so until then new numbers count up from [`FIRST_PROVISIONAL_CLIENT`].

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;

use rustc_hash::{FxHashMap, FxHashSet};

use super::edn::{EdnForm, EdnValue};
use super::value::{self, as_name};
use super::{FileLocation, ImportError};
use crate::history::event::EventType;

/// The first of the temporary numbers that named or renumbered clients have until the whole file is
/// read. A file that itself uses a process number this high is rejected.
pub(crate) const FIRST_PROVISIONAL_CLIENT: u64 = 1 << 62;

const NAMES_LISTED_MAX: usize = 5;
/// The field names under which an event may give the key of its object.
pub(super) const KEY_NAMES: [&str; 4] = ["key", "k", "object", "register"];
/// The event field that marks a final read: one that was invoked after the system had time to
/// converge.
pub(super) const FINAL: &str = "final?";
/// The field of a Kafka `assign` event which says that the consumer then polls the assigned logs
/// from their beginning.
pub(super) const SEEK_TO_BEGINNING: &str = "seek-to-beginning?";
/// The boolean fields that the importer understands.
pub(super) const FLAGS: [&str; 2] = [FINAL, SEEK_TO_BEGINNING];

#[derive(Clone, Debug)]
pub(super) struct ImportedEvent {
    pub(super) at: FileLocation,
    /// The client that the event belongs to; `None` for an event of the nemesis.
    pub(super) client: Option<ClientId>,
    pub(super) kind: EventType,
    /// The operation's name, without a colon.
    pub(super) f: Cow<'static, str>,
    /// The operation's argument or answer. If the event has a separate key field, this is a tagged
    /// `[key value]` pair.
    pub(super) value: EdnValue,
    /// Nanoseconds since the origin of its file.
    pub(super) time: Option<i64>,
    /// The position in the history, as the file gives it.
    pub(super) index: Option<i64>,
    pub(super) error: EdnValue,
    /// The names of the other fields that are not nil, including the [`FLAGS`] that are set.
    pub(super) others: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) enum ClientId {
    Number(u64),
    Name(String),
    /// The event has no `:process`. The number is synthetic, and differs between concurrent
    /// operations.
    Unnamed(u32),
}

impl ImportedEvent {
    pub(super) fn has_flag(&self, flag: &str) -> bool {
        self.others.iter().any(|name| name == flag)
    }

    /// Parses a map with `:type`, `:process`, `:f`, and optionally `:value`, `:time`, `:index` and
    /// `:error`. Also accepts `:key`, which other tools write, and Knossos's `[process type f
    /// value]`.
    pub(super) fn from_form(form: EdnForm) -> Result<Self, ImportError> {
        let at = FileLocation::Place(form.place);
        let invalid = |reason: &str| ImportError::invalid(at, reason);
        let map = into_field_map(form.value)
            .ok_or_else(|| invalid("an event must be a map, or [process type f value]"))?;
        let (mut kind, mut process, mut f) = (EdnValue::Nil, EdnValue::Nil, EdnValue::Nil);
        let (mut time, mut index) = (EdnValue::Nil, EdnValue::Nil);
        let (mut value, mut error, mut key) = (EdnValue::Nil, EdnValue::Nil, None);
        let mut others = Vec::new();
        for (name, form) in map {
            let field = match as_name(&name) {
                Some("type") => &mut kind,
                Some("process") => &mut process,
                Some("f") => &mut f,
                Some("value") => &mut value,
                Some("time") => &mut time,
                Some("index") => &mut index,
                Some("error") => &mut error,
                _ if form.value == EdnValue::Nil => continue,
                Some(name) if FLAGS.contains(&name) && form.value == EdnValue::Bool(false) => {
                    continue;
                }
                Some(name) if KEY_NAMES.contains(&name) && key.is_none() => {
                    key = Some(form);
                    continue;
                }
                name => {
                    others.push(name.unwrap_or("that is not a keyword").to_owned());
                    continue;
                }
            };
            *field = form.value;
        }
        let number = |name: &str, value: &EdnValue| match value {
            EdnValue::Nil => Ok(None),
            EdnValue::Int(n) => Ok(Some(*n)),
            _ => Err(invalid(&format!(":{name} must be a 64-bit integer"))),
        };
        let kind = as_name(&kind).and_then(EventType::from_name);
        if let Some(key) = key {
            match value::is_step_list(&value) {
                // Each step of a transaction has its own key, so the event's key field is ignored.
                true => others.push("key".to_owned()),
                false => value = value::keyed_tuple(key.value, value),
            }
        }
        Ok(Self {
            at,
            client: parse_client(&process).map_err(|reason| invalid(&reason))?,
            kind: kind.ok_or_else(|| invalid(":type must be :invoke, :ok, :fail or :info"))?,
            f: match f {
                EdnValue::Keyword(name) => name.into(),
                other => as_name(&other).unwrap_or_default().to_owned().into(),
            },
            time: number("time", &time)?,
            index: number("index", &index)?,
            value,
            error,
            others,
        })
    }
}

/// Whether these are the elements of an event that is written as a vector.
pub(super) fn is_vector_event(elements: &[EdnForm]) -> bool {
    let kind = elements.get(1).and_then(|kind| as_name(&kind.value));
    (3..=5).contains(&elements.len()) && kind.and_then(EventType::from_name).is_some()
}

fn into_field_map(event: EdnValue) -> Option<BTreeMap<EdnValue, EdnForm>> {
    match strip_tags(event) {
        EdnValue::Map(fields) => Some(fields),
        EdnValue::Vector(elements) | EdnValue::List(elements) if is_vector_event(&elements) => {
            let names = ["process", "type", "f", "value", "error"];
            let names = names.map(|name| EdnValue::Keyword(name.to_owned()));
            Some(names.into_iter().zip(elements).collect())
        }
        _ => None,
    }
}

/// Parses a `:process`. `None` for the nemesis.
pub(super) fn parse_client(process: &EdnValue) -> Result<Option<ClientId>, String> {
    let name = match process {
        EdnValue::Nil => return Ok(Some(ClientId::Unnamed(0))),
        EdnValue::Int(n) => match u64::try_from(*n) {
            Ok(n) => return Ok(Some(ClientId::Number(n))),
            Err(_) => n.to_string(),
        },
        EdnValue::Keyword(name) => name.to_string(),
        EdnValue::Symbol(name) | EdnValue::Text(name) => name.clone(),
        _ => return Err("a process must be a 64-bit integer or a name".into()),
    };
    // Any process with `nemesis` in its name is not a client.
    if name.to_ascii_lowercase().contains("nemesis") {
        return Ok(None);
    }
    // Some writers of JSON put numbers in quotes.
    let number = name.parse().ok().filter(|n: &u64| n.to_string() == name);
    Ok(Some(number.map_or(ClientId::Name(name), ClientId::Number)))
}

pub(super) fn strip_tags(mut value: EdnValue) -> EdnValue {
    while let EdnValue::Tagged(_, form) = value {
        value = form.value;
    }
    value
}

#[derive(Debug, Default)]
pub(super) struct ClientNumbers {
    /// The current numbers of clients that are named or were renumbered.
    numbers: FxHashMap<ClientId, u64>,
    /// Clients whose last operation is indeterminate.
    retired: FxHashSet<ClientId>,
    highest: Option<u64>,
    provisional_count: u64,
    renumbered: u64,
    named: Vec<(String, u64)>,
}

impl ClientNumbers {
    pub(super) fn number_for_invocation(&mut self, client: &ClientId) -> u64 {
        if self.retired.remove(client) {
            self.renumbered += 1;
            return self.assign_new_number(client);
        }
        if let Some(number) = self.current_number(client) {
            return number;
        }
        let number = self.assign_new_number(client);
        // Store one more name than the import notes list, so that the notes can tell that the list
        // is incomplete.
        if let ClientId::Name(name) = client
            && self.named.len() <= NAMES_LISTED_MAX
        {
            self.named.push((name.clone(), number));
        }
        number
    }

    fn assign_new_number(&mut self, client: &ClientId) -> u64 {
        let number = FIRST_PROVISIONAL_CLIENT + self.provisional_count;
        self.provisional_count += 1;
        self.numbers.insert(client.clone(), number);
        number
    }

    /// The current number of a client; `None` if it has not invoked anything.
    pub(super) fn current_number(&self, client: &ClientId) -> Option<u64> {
        let assigned = self.numbers.get(client).copied();
        assigned.or(match client {
            ClientId::Number(n) => Some(*n),
            ClientId::Name(_) | ClientId::Unnamed(_) => None,
        })
    }

    /// Records that the file uses this client's number, so that it is not assigned to another.
    pub(super) fn reserve_number(&mut self, client: &ClientId) -> Result<(), String> {
        if let ClientId::Number(n) = client {
            if *n >= FIRST_PROVISIONAL_CLIENT {
                return Err(format!("process number {n} is too large"));
            }
            self.highest = self.highest.max(Some(*n));
        }
        Ok(())
    }

    /// Makes the client continue under a new number, as it must after an indeterminate outcome.
    pub(super) fn retire_number(&mut self, client: &ClientId) {
        self.retired.insert(client.clone());
    }

    /// Returns the process number that a client has in the finished history. Provisional numbers
    /// are moved to just above the highest number in the file. Other numbers are unchanged.
    pub(super) fn final_number(&self, number: u64) -> u64 {
        match number.checked_sub(FIRST_PROVISIONAL_CLIENT) {
            Some(provisional_count) => {
                provisional_count + self.highest.map_or(0, |highest| highest + 1)
            }
            None => number,
        }
    }

    pub(super) fn renumbering_notes(&self) -> Vec<String> {
        let mut notes = Vec::new();
        if self.renumbered > 0 {
            notes.push(format!(
                "clients that got a new number after an indeterminate operation: {}",
                self.renumbered
            ));
        }
        if !self.named.is_empty() {
            let listed = self.named.iter().take(NAMES_LISTED_MAX);
            let describe = |(name, number): &(String, u64)| {
                format!("p{} is {name}", self.final_number(*number))
            };
            let mut listed: Vec<String> = listed.map(describe).collect();
            if self.named.len() > NAMES_LISTED_MAX {
                listed.push("and so on".to_owned());
            }
            notes.push(format!(
                "named clients were given numbers: {}",
                listed.join(", ")
            ));
        }
        notes
    }
}

impl fmt::Display for ClientId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(n) => write!(f, "p{n}"),
            Self::Name(name) => f.write_str(name),
            Self::Unnamed(_) => f.write_str("the client without :process"),
        }
    }
}
