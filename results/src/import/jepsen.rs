//! Jepsen's histories, as EDN (`history.edn`) and as the JSON that elle-cli takes: one list of
//! events, or one event after the other.
//!
//! Nearly every event is one map on one line, with the usual fields. A fast parser for each
//! notation reads these without building a tree. It rejects everything else, including invalid
//! input; the general parser then reads the event and reports any error.
//!
//! The two fast parsers have separate tokenizers, since a shared one executes up to 8 % more
//! instructions.

use std::io::BufRead;

use super::assemble::HistoryAssembler;
use super::edn::{EdnForm, EdnReader, EdnValue, TextPosition, intern_common_name};
use super::event::{ImportedEvent, KEY_NAMES, is_vector_event, strip_tags};
use super::fast_event::{DEPTH_MAX, EventFields, ParsedEvent, set_once};
use super::json::JsonReader;
use super::{FileHead, FormatReader, ImportError, ImportFormat, fast_edn};
use crate::MicroOp;
use crate::history::event::EventType;
use crate::operation::FastParse as _;
use crate::text::tokenizer::FastJsonParser;

pub(super) static EDN: ImportFormat = ImportFormat {
    name: "jepsen-edn",
    about: "history.edn of Jepsen and Elle: all data types, with one key or independent keys",
    detect: detect_edn,
    read: FormatReader::Entries(|input, assembler| {
        read_edn(fast_edn::parse_event, input, assembler)
    }),
};

pub(super) static JSON: ImportFormat = ImportFormat {
    name: "jepsen-json",
    about: "Jepsen's history as JSON, as elle-cli reads it: a list or a stream of objects",
    detect: detect_json,
    read: FormatReader::Entries(|input, assembler| read_json(parse_json_event, input, assembler)),
};

/// A function that parses the event at the start of a text, given the text's position in the file.
/// It returns the event and its length in bytes, and accepts only events that are ASCII and on one
/// line.
type FastEventParser = fn(&[u8], TextPosition) -> Option<(ParsedEvent, usize)>;

fn detect_edn(head: &FileHead<'_>) -> bool {
    let starts_like_edn = head.text.starts_with(['{', '[', '(', '#', ';']);
    let has_field =
        [":f ", ":type ", ":process ", " :invoke "].map(|field| head.text.contains(field));
    head.has_extension(".edn") || starts_like_edn && has_field.contains(&true)
}

fn detect_json(head: &FileHead<'_>) -> bool {
    let first = head.text.strip_prefix('[').unwrap_or(head.text);
    let object = first.trim_start().strip_prefix('{').map(str::trim_start);
    object.is_some_and(|rest| rest.starts_with('"')) || head.has_extension(".json")
}

fn read_edn(
    fast_parser: FastEventParser,
    input: &mut dyn BufRead,
    assembler: &mut HistoryAssembler,
) -> Result<(), ImportError> {
    let mut reader = EdnReader::of_file(input);
    loop {
        // Use the fast parser for as long as it succeeds, then the general parser for one event.
        while assembler.accepts_steps()
            && let Some(event) = reader.try_fast_parser(fast_parser)
        {
            assembler.add_with_steps(&event.entry, event.steps)?;
        }
        let Some(form) = reader.next_event() else {
            return Ok(());
        };
        let EdnForm { value, place } = form?;
        match strip_tags(value) {
            // The reader splits an untagged top-level list into events, but returns a tagged list
            // whole, so split that here.
            EdnValue::Vector(events) | EdnValue::List(events) if !is_vector_event(&events) => {
                for event in events {
                    assembler.add_event(&ImportedEvent::from_form(event)?)?;
                }
            }
            value => assembler.add_event(&ImportedEvent::from_form(EdnForm { value, place })?)?,
        }
    }
}

fn read_json(
    fast_parser: FastEventParser,
    input: &mut dyn BufRead,
    assembler: &mut HistoryAssembler,
) -> Result<(), ImportError> {
    let mut values = JsonReader::new(input);
    loop {
        while assembler.accepts_steps()
            && let Some(event) = values.try_fast_parser(fast_parser)
        {
            assembler.add_with_steps(&event.entry, event.steps)?;
        }
        let Some(event) = values.next() else {
            return Ok(());
        };
        assembler.add_event(&ImportedEvent::from_form(event?)?)?;
    }
}

fn parse_json_event(text: &[u8], place: TextPosition) -> Option<(ParsedEvent, usize)> {
    // None of the fields that this parser supports contains a JSON object, so the first closing
    // brace ends the event.
    let end = memchr::memchr(b'}', text)?;
    let text = text.get(..=end).filter(|text| is_ascii_min_8_bytes(text))?;
    let mut text = FastJsonParser::new(str::from_utf8(text).ok()?);
    text.expect(b'{')?;
    let mut fields = EventFields::default();
    loop {
        match JepsenField::parse(&mut text)? {
            JepsenField::Index => set_once(&mut fields.index, text.read_integer()?),
            JepsenField::Time => set_once(&mut fields.time, text.read_integer()?),
            JepsenField::Process => set_once(&mut fields.process, text.read_integer()?),
            JepsenField::Type => {
                set_once(&mut fields.kind, EventType::from_name(text.read_string()?)?)
            }
            JepsenField::F => {
                let name = text.read_string().filter(|name| !name.starts_with(':'))?;
                let known = intern_common_name(name.as_bytes()).map(Into::into);
                set_once(
                    &mut fields.f,
                    known.unwrap_or_else(|| name.to_owned().into()),
                )
            }
            JepsenField::Value if fields.is_txn() && text.peek() == Some(b'[') => {
                fields.set_steps(parse_json_steps(&mut text)?)
            }
            JepsenField::Value => set_once(&mut fields.value, parse_json_value(&mut text, 0)?),
            JepsenField::Error => set_once(&mut fields.error, parse_json_value(&mut text, 0)?),
            JepsenField::Key => set_once(&mut fields.key, parse_json_value(&mut text, 0)?),
        }?;
        if !text.eat(b',') {
            text.expect(b'}')?;
            return Some((fields.into_event(place)?, text.offset()));
        }
    }
}

/// Whether `text` is ASCII and at least eight bytes long. Optimized for short texts.
fn is_ascii_min_8_bytes(text: &[u8]) -> bool {
    const HIGH_BITS: u64 = u64::from_ne_bytes([0x80; 8]);
    let (words, _) = text.as_chunks::<8>();
    // The last eight bytes cover the remainder, and may overlap the last full word.
    let last = text.last_chunk::<8>();
    let mut bits = last.map_or(HIGH_BITS, |last| u64::from_ne_bytes(*last));
    for word in words {
        bits |= u64::from_ne_bytes(*word);
    }
    bits & HIGH_BITS == 0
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
    /// Consumes a field name, its colon and any blanks. Returns `None` for an unknown field.
    #[inline(always)]
    fn parse(text: &mut FastJsonParser<'_>) -> Option<Self> {
        text.skip_blanks();
        // One comparison per name is faster than searching for the end of the string.
        let name = if text.eat_bytes(br#""index""#) {
            Self::Index
        } else if text.eat_bytes(br#""time""#) {
            Self::Time
        } else if text.eat_bytes(br#""process""#) {
            Self::Process
        } else if text.eat_bytes(br#""type""#) {
            Self::Type
        } else if text.eat_bytes(br#""f""#) {
            Self::F
        } else if text.eat_bytes(br#""value""#) {
            Self::Value
        } else if text.eat_bytes(br#""error""#) {
            Self::Error
        } else if KEY_NAMES.contains(&text.read_string()?) {
            Self::Key
        } else {
            return None;
        };
        text.expect(b':')?;
        text.skip_blanks();
        Some(name)
    }
}

fn parse_json_steps(text: &mut FastJsonParser<'_>) -> Option<Vec<MicroOp>> {
    let before = text.remaining_bytes();
    let steps = Vec::parse_fast(text)?;
    let consumed = before.get(..before.len() - text.remaining_bytes().len())?;
    // In Jepsen's JSON, a string that starts with a colon is a keyword. The step parser does not
    // know that, so leave such steps to the general parser.
    let follows_quote = |at: usize| at > 0 && consumed.get(at - 1) == Some(&b'"');
    let mut colons = memchr::memchr_iter(b':', consumed);
    (!colons.any(follows_quote)).then_some(steps)
}

/// Reads a value that consists of lists, strings, integers and literals.
fn parse_json_value(text: &mut FastJsonParser<'_>, depth: u32) -> Option<EdnValue> {
    text.skip_blanks();
    match text.peek()? {
        b'"' => text
            .read_string()
            .map(|string| EdnValue::Text(string.to_owned())),
        b'[' if depth < DEPTH_MAX => parse_json_list(text, depth + 1).map(EdnValue::Vector),
        b'-' | b'0'..=b'9' => text.read_integer().map(EdnValue::Int),
        _ => {
            let literals = [
                ("null", EdnValue::Nil),
                ("true", EdnValue::Bool(true)),
                ("false", EdnValue::Bool(false)),
            ];
            let rest = text.remaining_bytes();
            let is_next = |(word, _): &(&str, EdnValue)| rest.starts_with(word.as_bytes());
            let (word, value) = literals.into_iter().find(is_next)?;
            text.skip_bytes(word.len());
            Some(value)
        }
    }
}

fn parse_json_list(text: &mut FastJsonParser<'_>, depth: u32) -> Option<Vec<EdnForm>> {
    text.expect(b'[')?;
    let mut forms = Vec::new();
    if text.eat(b']') {
        return Some(forms);
    }
    loop {
        forms.push(EdnForm::unlocated(parse_json_value(text, depth)?));
        if !text.eat(b',') {
            return text.expect(b']').map(|()| forms);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::text::tokenizer::testing::Mutator;

    const START: TextPosition = TextPosition { line: 1, column: 1 };

    /// Sample events: each invocation is followed by its completion.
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

    /// Asserts that both parsers agree on `text`. Returns whether it is a valid history.
    fn compare(text: &str, read: Read, fast: FastEventParser) -> bool {
        let [fast, complete] = [fast, |_, _| None].map(|fast| {
            let mut assembler = HistoryAssembler::new(None);
            let read = read(fast, &mut text.as_bytes(), &mut assembler);
            let imported = read.and_then(|()| assembler.finish());
            imported.map_or_else(|e| Err(e.to_string()), |ok| Ok((ok.history, ok.notes)))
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
        // Corruption may make the lines valid but not the list, or the other way round.
        compare(&format!("[{}]", events.join(",")), read_json, fast) || lines
    }

    #[test]
    fn fast_parsers_accept_usual_events_and_agree_with_general_parsers() {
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
    #[ignore = "slow"]
    fn parsers_agree_on_corrupted_events() {
        for (events, compare) in [
            (EDN_EVENTS, compare_edn as fn(&[&str]) -> bool),
            (JSON_EVENTS, compare_json),
        ] {
            let mut mutator = Mutator::new(b"{}[]\",:\\ 019-.;#/nulirwtypeva");
            let mut valid = 0;
            for _ in 0..2_000 {
                let at = mutator.random_below(events.len());
                let mut event = events[at].as_bytes().to_vec();
                mutator.mutate(&mut event, 2);
                let event = String::from_utf8_lossy(&event);
                let mut events = events.to_vec();
                events[at] = &event;
                valid += usize::from(compare(&events));
            }
            assert!((100..1_900).contains(&valid), "{valid}");
        }
    }

    #[test]
    fn fast_json_parser_rejects_values_that_jepsen_interprets_differently() {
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
