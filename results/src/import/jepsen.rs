//! Jepsen's histories, as EDN (`history.edn`) and as the JSON that elle-cli takes: one list of
//! events, or one event after the other.
//!
//! Nearly all events are one map in one line, with the usual fields. A fast parser for each notation
//! reads these without a tree of values. It refuses all others, and whatever is wrong: the parser of
//! the complete notation then reads the event, and says what is wrong.
//!
//! The two fast parsers share no tokenizer, since a common one takes up to 8 % more instructions.

use std::borrow::Cow;
use std::io::BufRead;

use super::assemble::HistoryAssembler;
use super::edn::{EdnForm, EdnReader, EdnValue, TextPosition, common_name};
use super::entry::{ClientId, ImportedEvent, KEY_NAMES, is_vector_event, untagged};
use super::json::JsonReader;
use super::{FileHead, FileLocation, FormatReader, ImportError, ImportFormat, fast_edn, value};
use crate::MicroOp;
use crate::history::event::EventType;
use crate::operation::FastParse as _;
use crate::text::FastJsonParser;

pub(super) static EDN: ImportFormat = ImportFormat {
    name: "jepsen-edn",
    about: "Jepsen's history.edn, Elle's too: every data type, one object or independent ones",
    detect: detect_edn,
    read: FormatReader::Entries(|input, assembly| read_edn(fast_edn::parse_event, input, assembly)),
};

pub(super) static JSON: ImportFormat = ImportFormat {
    name: "jepsen-json",
    about: "the same as JSON, as for elle-cli: a list of objects, or one object after the other",
    detect: detect_json,
    read: FormatReader::Entries(|input, assembly| read_json(parse_json_event, input, assembly)),
};

/// Values that are nested deeper are left to the complete parser.
pub(super) const DEPTH_MAX: u32 = 8;

/// Reads the event at the beginning of a text, whose position in the file is given. Returns it with
/// its length in bytes; these are ASCII and contain no line end.
type FastEventParser = fn(&[u8], TextPosition) -> Option<(ParsedEvent, usize)>;

#[derive(Debug)]
pub(super) struct ParsedEvent {
    /// Without its value, if `steps` has it.
    entry: ImportedEvent,
    steps: Option<Vec<MicroOp>>,
}

fn detect_edn(head: &FileHead<'_>) -> bool {
    let begins = head.text.starts_with(['{', '[', '(', '#', ';']);
    let has_field =
        [":f ", ":type ", ":process ", " :invoke "].map(|field| head.text.contains(field));
    head.is_named(".edn") || begins && has_field.contains(&true)
}

fn detect_json(head: &FileHead<'_>) -> bool {
    let first = head.text.strip_prefix('[').unwrap_or(head.text);
    let object = first.trim_start().strip_prefix('{').map(str::trim_start);
    object.is_some_and(|rest| rest.starts_with('"')) || head.is_named(".json")
}

fn read_edn(
    fast: FastEventParser,
    input: &mut dyn BufRead,
    assembly: &mut HistoryAssembler,
) -> Result<(), ImportError> {
    let mut reader = EdnReader::of_file(input);
    loop {
        while assembly.has_begun()
            && let Some(event) = reader.element_by(fast)
        {
            assembly.take_steps(&event.entry, event.steps)?;
        }
        let Some(form) = reader.event() else {
            return Ok(());
        };
        let EdnForm { value, place } = form?;
        match untagged(value) {
            // The reader splits only a list without a tag into its elements.
            EdnValue::Vector(events) | EdnValue::List(events) if !is_vector_event(&events) => {
                for event in events {
                    assembly.take(&ImportedEvent::of_map(event)?)?;
                }
            }
            value => assembly.take(&ImportedEvent::of_map(EdnForm { value, place })?)?,
        }
    }
}

fn read_json(
    fast: FastEventParser,
    input: &mut dyn BufRead,
    assembly: &mut HistoryAssembler,
) -> Result<(), ImportError> {
    let mut values = JsonReader::of_file(input);
    loop {
        while assembly.has_begun()
            && let Some(event) = values.element_by(fast)
        {
            assembly.take_steps(&event.entry, event.steps)?;
        }
        let Some(event) = values.next() else {
            return Ok(());
        };
        assembly.take(&ImportedEvent::of_map(event?)?)?;
    }
}

fn parse_json_event(text: &[u8], place: TextPosition) -> Option<(ParsedEvent, usize)> {
    // No usual field contains an object, so the first closing brace ends the event.
    let end = memchr::memchr(b'}', text)?;
    let text = text.get(..=end).filter(|text| is_ascii(text))?;
    let mut text = FastJsonParser::new(str::from_utf8(text).ok()?);
    text.token(b'{')?;
    let mut fields = EventFields::default();
    loop {
        match JepsenField::take(&mut text)? {
            JepsenField::Index => fill(&mut fields.index, text.integer()?),
            JepsenField::Time => fill(&mut fields.time, text.integer()?),
            JepsenField::Process => fill(&mut fields.process, text.integer()?),
            JepsenField::Type => fill(&mut fields.kind, EventType::from_name(text.string()?)?),
            JepsenField::F => {
                let name = text.string().filter(|name| !name.starts_with(':'))?;
                let known = common_name(name.as_bytes()).map(Into::into);
                fill(
                    &mut fields.f,
                    known.unwrap_or_else(|| name.to_owned().into()),
                )
            }
            JepsenField::Value if fields.is_txn() && text.next() == Some(b'[') => {
                fields.fill_steps(json_steps(&mut text)?)
            }
            JepsenField::Value => fill(&mut fields.value, json_value(&mut text, 0)?),
            JepsenField::Error => fill(&mut fields.error, json_value(&mut text, 0)?),
            JepsenField::Key => fill(&mut fields.key, json_value(&mut text, 0)?),
        }?;
        if !text.takes(b',') {
            text.token(b'}')?;
            return Some((fields.event(place)?, text.at()));
        }
    }
}

/// Whether a text of at least eight bytes is ASCII: fast for short ones.
fn is_ascii(text: &[u8]) -> bool {
    const TOPS: u64 = u64::from_ne_bytes([0x80; 8]);
    let (eights, _) = text.as_chunks::<8>();
    let last = text.last_chunk::<8>();
    let mut all = last.map_or(TOPS, |last| u64::from_ne_bytes(*last));
    for eight in eights {
        all |= u64::from_ne_bytes(*eight);
    }
    all & TOPS == 0
}

enum JepsenField {
    Index,
    Time,
    Process,
    Type,
    F,
    Value,
    Error,
    Key,
}

impl JepsenField {
    /// Reads a name, the colon after it, and blanks.
    #[inline(always)]
    fn take(text: &mut FastJsonParser<'_>) -> Option<Self> {
        text.skip_blanks();
        // One comparison for each name is faster than to search for the end of the string.
        let name = if text.takes_all(br#""index""#) {
            Self::Index
        } else if text.takes_all(br#""time""#) {
            Self::Time
        } else if text.takes_all(br#""process""#) {
            Self::Process
        } else if text.takes_all(br#""type""#) {
            Self::Type
        } else if text.takes_all(br#""f""#) {
            Self::F
        } else if text.takes_all(br#""value""#) {
            Self::Value
        } else if text.takes_all(br#""error""#) {
            Self::Error
        } else if KEY_NAMES.contains(&text.string()?) {
            Self::Key
        } else {
            return None;
        };
        text.token(b':')?;
        text.skip_blanks();
        Some(name)
    }
}

fn json_steps(text: &mut FastJsonParser<'_>) -> Option<Vec<MicroOp>> {
    let before = text.rest();
    let steps = Vec::take(text)?;
    let taken = before.get(..before.len() - text.rest().len())?;
    // A string that looks like a keyword is one here, but not in our own format.
    let keyword = |at: usize| at > 0 && taken.get(at - 1) == Some(&b'"');
    let mut colons = memchr::memchr_iter(b':', taken);
    (!colons.any(keyword)).then_some(steps)
}

/// Reads a value that consists of lists, strings, integers and literals.
fn json_value(text: &mut FastJsonParser<'_>, depth: u32) -> Option<EdnValue> {
    text.skip_blanks();
    match text.next()? {
        b'"' => text
            .string()
            .map(|string| EdnValue::Text(string.to_owned())),
        b'[' if depth < DEPTH_MAX => json_list(text, depth + 1).map(EdnValue::Vector),
        b'-' | b'0'..=b'9' => text.integer().map(EdnValue::Int),
        _ => {
            let words = [
                ("null", EdnValue::Nil),
                ("true", EdnValue::Bool(true)),
                ("false", EdnValue::Bool(false)),
            ];
            let rest = text.rest();
            let found = |(word, _): &(&str, EdnValue)| rest.starts_with(word.as_bytes());
            let (word, value) = words.into_iter().find(found)?;
            text.skip(word.len());
            Some(value)
        }
    }
}

fn json_list(text: &mut FastJsonParser<'_>, depth: u32) -> Option<Vec<EdnForm>> {
    text.token(b'[')?;
    let mut forms = Vec::new();
    if text.takes(b']') {
        return Some(forms);
    }
    loop {
        forms.push(EdnForm::nowhere(json_value(text, depth)?));
        if !text.takes(b',') {
            return text.token(b']').map(|()| forms);
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct EventFields {
    pub(super) kind: Option<EventType>,
    pub(super) process: Option<i64>,
    pub(super) f: Option<Cow<'static, str>>,
    pub(super) time: Option<i64>,
    pub(super) index: Option<i64>,
    pub(super) error: Option<EdnValue>,
    /// The key, if a field of its own has it.
    pub(super) key: Option<EdnValue>,
    pub(super) value: Option<EdnValue>,
    steps: Option<Vec<MicroOp>>,
}

/// Sets a field; refuses one that occurs twice.
#[inline]
pub(super) fn fill<T>(field: &mut Option<T>, with: T) -> Option<()> {
    field.replace(with).is_none().then_some(())
}

impl EventFields {
    pub(super) fn is_txn(&self) -> bool {
        self.f.as_deref() == Some("txn")
    }

    /// Sets the steps of a transaction instead of a value.
    pub(super) fn fill_steps(&mut self, steps: Vec<MicroOp>) -> Option<()> {
        self.steps = Some(steps);
        fill(&mut self.value, EdnValue::Nil)
    }

    /// Refuses an event without process, type or function.
    pub(super) fn event(self, place: TextPosition) -> Option<ParsedEvent> {
        let value = self.value.unwrap_or(EdnValue::Nil);
        let value = match self.key.filter(|key| *key != EdnValue::Nil) {
            // The steps of a transaction have their own keys.
            Some(_) if self.steps.is_some() || value::is_micros(&value) => return None,
            Some(key) => value::with_key(key, value),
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::text::testing::Spoiler;

    const START: TextPosition = TextPosition { line: 1, column: 1 };

    /// What clients do, each invocation followed by its completion.
    const EDN_EVENTS: &[&str] = &[
        "{:index 0, :type :invoke, :process 3, :f :txn, :value [[:r 5 nil] [:append 8 1]], :time 7}",
        "{:index 1, :type :ok, :process 3, :f :txn, :value [[:r 5 [1 22 -3]] [:append 8 1]], :time 8}",
        "#jepsen.history.Op{:index 2, :time 9, :type :invoke, :process 0, :f :txn, :value [[:w :x 1] [:r \"y\" nil]]}",
        "#jepsen.history.Op{:index 3, :time 9, :type :ok, :process 0, :f :txn, :value [[:w :x 1] [:r \"y\" 4]]}",
        "{:type :invoke, :f :read, :value #jepsen.independent/tuple [\"k1\" nil], :process 1, :time 11, :index 4}",
        "{:type :ok, :f :read, :value #jepsen.independent/tuple [\"k1\" nil], :process 1, :time 11, :index 5}",
        "{:type :invoke, :f :cas, :value [7 [1 2]], :process 1, :time 12, :index 6}",
        "{:type :fail, :f :cas, :value [7 [1 2]], :process 1, :time 13, :index 7, :error :no-match}",
        "{:type :invoke, :f :txn, :value [[:r 5 nil]], :process 2, :time 14, :index 8}",
        "{:type :info, :f :txn, :value [[:r 5 nil]], :process 2, :time 15, :index 9, :error [:timeout \"late; very\"]}",
    ];
    const JSON_EVENTS: &[&str] = &[
        r#"{"index":0,"type":"invoke","process":3,"f":"txn","value":[["r",5,null],["append",8,1]],"time":7}"#,
        r#"{"index":1,"type":"ok","process":3,"f":"txn","value":[["r",5,[1,22,-3]],["append",8,1]],"time":8}"#,
        r#"{"index": 2, "time": 9, "type": "invoke", "process": 0, "f": "txn", "value": [["w", "x", 1], ["r", "y", null]]}"#,
        r#"{"index": 3, "time": 9, "type": "ok", "process": 0, "f": "txn", "value": [["w", "x", 1], ["r", "y", 4]]}"#,
        r#"{"index":4,"time":11,"process":1,"type":"invoke","f":"read","key":"k1"}"#,
        r#"{"index":5,"time":11,"process":1,"type":"ok","f":"read","key":"k1","value":null}"#,
        r#"{"value":["k1",[7,8]],"type":"invoke","f":"cas","process":1,"time":12,"index":6,"error":null}"#,
        r#"{"value":["k1",[7,8]],"type":"fail","f":"cas","process":1,"time":13,"index":7,"error":"no match"}"#,
        r#"{"type":"invoke","f":"write","k":7,"value":"a:b","process":2,"time":14,"index":8}"#,
        r#"{"type":"info","f":"write","k":7,"value":"a:b","process":2,"time":15,"index":9,"error":[":timeout","late; very",true]}"#,
    ];

    type Read =
        fn(FastEventParser, &mut dyn BufRead, &mut HistoryAssembler) -> Result<(), ImportError>;

    /// Reads a text with and without the fast parser; returns whether it is a history.
    fn compare(text: &str, read: Read, fast: FastEventParser) -> bool {
        let [fast, complete] = [fast, |_, _| None].map(|fast| {
            let mut assembly = HistoryAssembler::new(None);
            let read = read(fast, &mut text.as_bytes(), &mut assembly);
            let imported = read.and_then(|()| assembly.finish());
            imported.map_or_else(|e| Err(e.to_string()), |it| Ok((it.history, it.notes)))
        });
        assert_eq!(fast, complete, "{text}");
        fast.is_ok()
    }

    fn compare_edn(events: &[&str]) -> bool {
        compare(&events.join("\n"), read_edn, fast_edn::parse_event)
    }

    fn compare_json(events: &[&str]) -> bool {
        let fast = parse_json_event;
        let lines = compare(&events.join("\n"), read_json, fast);
        // A line that ends within an event, or has two, is no list.
        compare(&format!("[{}]", events.join(",")), read_json, fast) || lines
    }

    #[test]
    fn usual_events_are_read_quickly_and_as_otherwise() {
        for (events, fast) in [
            (EDN_EVENTS, fast_edn::parse_event as FastEventParser),
            (JSON_EVENTS, parse_json_event),
        ] {
            for text in events {
                let (_, length) = fast(text.as_bytes(), START).unwrap();
                assert_eq!(length, text.len(), "{text}");
            }
        }
        assert!(compare_edn(EDN_EVENTS) && compare_json(JSON_EVENTS));
    }

    #[test]
    fn spoilt_events_are_read_as_otherwise() {
        for (events, compare) in [
            (EDN_EVENTS, compare_edn as fn(&[&str]) -> bool),
            (JSON_EVENTS, compare_json),
        ] {
            let mut spoiler = Spoiler::new(b"{}[]\",:\\ 019-.;#/nulirwtypeva");
            let mut whole = 0;
            for _ in 0..2_000 {
                let at = spoiler.below(events.len());
                let mut event = events[at].as_bytes().to_vec();
                spoiler.spoil(&mut event, 2);
                let event = String::from_utf8_lossy(&event);
                let mut events = events.to_vec();
                events[at] = &event;
                whole += usize::from(compare(&events));
            }
            assert!((100..1_900).contains(&whole), "{whole}");
        }
    }

    #[test]
    fn what_our_own_format_takes_otherwise_is_left_alone() {
        for (usual, other) in [
            (r#""r""#, r#"":r""#),
            (r#""y""#, r#"":y""#),
            ("4]]", r#"":z"]]"#),
            ("4]]", "4.5]]"),
            ("}", r#", "key": 5}"#),
            (r#""txn""#, r#"":txn""#),
        ] {
            let text = JSON_EVENTS[3].replace(usual, other);
            assert_ne!(text, JSON_EVENTS[3]);
            let parsed = parse_json_event(text.as_bytes(), START);
            assert!(parsed.is_none(), "{text}");
            compare_json(&[&JSON_EVENTS[..3], &[&text]].concat());
        }
    }
}
