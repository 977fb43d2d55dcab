//! The events of an imported history before their operations are interpreted, and the numbers of
//! their clients.
//!
//! Jepsen numbers its clients. Named clients get unused numbers, and so does a client that continues
//! after an operation with an unknown outcome. Only at the end of the file is it known which numbers
//! are unused. Until then, new numbers count from [`NEW_CLIENTS`].

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;

use rustc_hash::{FxHashMap, FxHashSet};

use super::edn::{EdnForm, EdnValue};
use super::{FileLocation, ImportError, value};
use crate::history::event::EventType;

/// The first provisional client number. Files with such high numbers are refused.
pub(crate) const NEW_CLIENTS: u64 = 1 << 62;

const NAMES_LISTED_MAX: usize = 5;
/// Fields that may name the object of an event.
pub(super) const KEY_NAMES: [&str; 4] = ["key", "k", "object", "register"];
/// Marks a read that was invoked after the system had time to converge.
pub(super) const FINAL: &str = "final?";
/// Marks an assignment of logs after which a consumer polls from their beginning.
pub(super) const SEEK_TO_BEGINNING: &str = "seek-to-beginning?";
/// The fields that are understood if they are true.
pub(super) const FLAGS: [&str; 2] = [FINAL, SEEK_TO_BEGINNING];

#[derive(Clone, Debug)]
pub(super) struct ImportedEvent {
    pub(super) at: FileLocation,
    /// `None` for the nemesis.
    pub(super) client: Option<ClientId>,
    pub(super) kind: EventType,
    /// The operation's name, without a colon.
    pub(super) f: Cow<'static, str>,
    /// Argument or answer; a tagged pair with the key, if a field of its own has the key.
    pub(super) value: EdnValue,
    /// Nanoseconds since the origin of its file.
    pub(super) time: Option<i64>,
    /// The position in the history, as the file gives it.
    pub(super) index: Option<i64>,
    pub(super) error: EdnValue,
    /// The names of the other fields that are not nil, including the [`FLAGS`] that are set.
    pub(super) others: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum ClientId {
    Number(u64),
    Name(String),
    /// The event has no process. Concurrent operations get different numbers here.
    Unnamed(u32),
}

impl ImportedEvent {
    pub(super) fn has_flag(&self, flag: &str) -> bool {
        self.others.iter().any(|name| name == flag)
    }

    /// Reads a map with `:type`, `:process`, `:f`, and optionally `:value`, `:time`, `:index` and
    /// `:error`. Other tools than Jepsen also write `:key`, and Knossos also reads
    /// `[process type f value]`.
    pub(super) fn of_map(form: EdnForm) -> Result<Self, ImportError> {
        let at = FileLocation::Place(form.place);
        let wrong = |reason: &str| ImportError::wrong(at, reason);
        let map = fields_of(form.value)
            .ok_or_else(|| wrong("an event must be a map, or [process type f value]"))?;
        let (mut kind, mut process, mut f) = (EdnValue::Nil, EdnValue::Nil, EdnValue::Nil);
        let (mut time, mut index) = (EdnValue::Nil, EdnValue::Nil);
        let (mut value, mut error, mut key) = (EdnValue::Nil, EdnValue::Nil, None);
        let mut others = Vec::new();
        for (name, form) in map {
            let field = match name_of(&name) {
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
                    others.push(name.unwrap_or("that is no keyword").to_owned());
                    continue;
                }
            };
            *field = form.value;
        }
        let number = |name: &str, value: &EdnValue| match value {
            EdnValue::Nil => Ok(None),
            EdnValue::Int(n) => Ok(Some(*n)),
            _ => Err(wrong(&format!(":{name} must be an integer of 64 bits"))),
        };
        let kind = name_of(&kind).and_then(EventType::from_name);
        if let Some(key) = key {
            match value::is_micros(&value) {
                // The steps of a transaction have their own keys.
                true => others.push("key".to_owned()),
                false => value = value::with_key(key.value, value),
            }
        }
        Ok(Self {
            at,
            client: client_of(&process).map_err(|reason| wrong(&reason))?,
            kind: kind.ok_or_else(|| wrong(":type must be :invoke, :ok, :fail or :info"))?,
            f: match f {
                EdnValue::Keyword(name) => name.into(),
                other => name_of(&other).unwrap_or_default().to_owned().into(),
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
    let kind = elements.get(1).and_then(|kind| name_of(&kind.value));
    (3..=5).contains(&elements.len()) && kind.and_then(EventType::from_name).is_some()
}

fn fields_of(event: EdnValue) -> Option<BTreeMap<EdnValue, EdnForm>> {
    match untagged(event) {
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
pub(super) fn client_of(process: &EdnValue) -> Result<Option<ClientId>, String> {
    let name = match process {
        EdnValue::Nil => return Ok(Some(ClientId::Unnamed(0))),
        EdnValue::Int(n) => match u64::try_from(*n) {
            Ok(n) => return Ok(Some(ClientId::Number(n))),
            Err(_) => n.to_string(),
        },
        EdnValue::Keyword(name) => name.to_string(),
        EdnValue::Symbol(name) | EdnValue::Text(name) => name.clone(),
        _ => return Err("a process must be an integer of 64 bits, or a name".into()),
    };
    if name.to_ascii_lowercase().contains("nemesis") {
        return Ok(None);
    }
    // Some writers of JSON put numbers in quotes.
    let number = name.parse().ok().filter(|n: &u64| n.to_string() == name);
    Ok(Some(number.map_or(ClientId::Name(name), ClientId::Number)))
}

/// The name in a keyword, or in a text of JSON with or without a colon.
pub(super) fn name_of(value: &EdnValue) -> Option<&str> {
    match value {
        EdnValue::Keyword(name) => Some(name),
        EdnValue::Text(name) => Some(name.strip_prefix(':').unwrap_or(name)),
        _ => None,
    }
}

pub(super) fn untagged(mut value: EdnValue) -> EdnValue {
    while let EdnValue::Tagged(_, form) = value {
        value = form.value;
    }
    value
}

#[derive(Debug, Default)]
pub(super) struct ClientNumbers {
    /// The current numbers of clients that do not have their own.
    numbers: FxHashMap<ClientId, u64>,
    /// Clients whose last operation has an unknown outcome.
    retired: FxHashSet<ClientId>,
    highest: Option<u64>,
    new: u64,
    renumbered: u64,
    named: Vec<(String, u64)>,
}

impl ClientNumbers {
    pub(super) fn number_for_invocation(&mut self, client: &ClientId) -> u64 {
        if self.retired.remove(client) {
            self.renumbered += 1;
            return self.number_anew(client);
        }
        if let Some(number) = self.number(client) {
            return number;
        }
        let number = self.number_anew(client);
        if let ClientId::Name(name) = client
            && self.named.len() <= NAMES_LISTED_MAX
        {
            self.named.push((name.clone(), number));
        }
        number
    }

    fn number_anew(&mut self, client: &ClientId) -> u64 {
        let number = NEW_CLIENTS + self.new;
        self.new += 1;
        self.numbers.insert(client.clone(), number);
        number
    }

    /// The current number of a client; `None` if it has not invoked anything.
    pub(super) fn number(&self, client: &ClientId) -> Option<u64> {
        let given = self.numbers.get(client).copied();
        given.or(match client {
            ClientId::Number(n) => Some(*n),
            ClientId::Name(_) | ClientId::Unnamed(_) => None,
        })
    }

    /// Records that a number is used.
    pub(super) fn see(&mut self, client: &ClientId) -> Result<(), String> {
        if let ClientId::Number(n) = client {
            if *n >= NEW_CLIENTS {
                return Err(format!("process {n} is too high a number"));
            }
            self.highest = self.highest.max(Some(*n));
        }
        Ok(())
    }

    /// After an unknown outcome, a client must continue under another number.
    pub(super) fn retire(&mut self, client: &ClientId) {
        self.retired.insert(client.clone());
    }

    pub(super) fn final_number(&self, number: u64) -> u64 {
        match number.checked_sub(NEW_CLIENTS) {
            Some(new) => new + self.highest.map_or(0, |highest| highest + 1),
            None => number,
        }
    }

    pub(super) fn notes(&self) -> Vec<String> {
        let mut notes = Vec::new();
        if self.renumbered > 0 {
            notes.push(format!(
                "clients that got a new number after an unknown outcome: {}",
                self.renumbered
            ));
        }
        if !self.named.is_empty() {
            let listed = self.named.iter().take(NAMES_LISTED_MAX);
            let is = |(name, number): &(String, u64)| {
                format!("p{} is {name}", self.final_number(*number))
            };
            let mut listed: Vec<String> = listed.map(is).collect();
            if self.named.len() > NAMES_LISTED_MAX {
                listed.push("and so on".to_owned());
            }
            notes.push(format!("clients have numbers here: {}", listed.join(", ")));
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
