//! Imports histories in the forms in which users actually have them.

use std::io::Write as _;

use tribunal_results::history::EventPosition;
use tribunal_results::import::{self, ImportedHistory};
use tribunal_results::{InitialContent, InitialState, Outcome, Reason};

use crate::import::{read, shown};

fn describe_import(bytes: &[u8], name: &str) -> ImportedHistory {
    import::read(bytes, Some(name), None).unwrap_or_else(|e| panic!("{name}: {e}"))
}

#[test]
fn key_field_selects_the_object() {
    for name in ["key", "k", "object", "register"] {
        let edn = format!(
            "{{:process 0 :type :invoke :f :write :{name} \"a\" :value 1}}
             {{:process 0 :type :ok :f :write :{name} \"a\" :value 1}}
             {{:process 0 :type :invoke :f :cas :{name} \"a\" :value [1 2]}}
             {{:process 0 :type :ok :f :cas :{name} \"a\" :value nil}}
             {{:process 0 :type :invoke :f :read :{name} \"b\"}}
             {{:process 0 :type :ok :f :read :{name} \"b\" :value nil}}"
        );
        let read = read("jepsen-edn", &edn);
        assert_eq!(
            shown(&read),
            [
                "p0 write a = 1 -> ok",
                "p0 cas a from 1 to 2 -> ok",
                "p0 read b -> ok nothing",
            ]
        );
        assert_eq!(read.notes, [""; 0]);
    }
}

#[test]
fn ignored_field_is_reported_once() {
    let text = r#"{"process":0,"type":"invoke","f":"write","value":1,"node":"n1"}
        {"process":0,"type":"ok","f":"write","value":1,"node":"n1","took":null}"#;
    let notes = read("jepsen-json", text).notes;
    assert_eq!(
        notes,
        ["ignored field node (2 events, first at line 1, column 1)"]
    );
}

#[test]
fn clients_have_names_numbers_or_neither() {
    let of = |process: &str| {
        let event = |kind: &str| format!("{{{process} :type :{kind} :f :write :value 1}}");
        read("jepsen-edn", &(event("invoke") + &event("ok")))
    };
    for process in [
        "",
        ":process \"0\"",
        ":process 0",
        ":process \"client-1\"",
        ":process :w",
    ] {
        assert_eq!(
            shown(&of(process)),
            ["p0 write register = 1 -> ok"],
            "{process}"
        );
    }
    let notes = of(":process \"client-1\"").notes;
    assert_eq!(notes, ["named clients were given numbers: p0 is client-1"]);
    assert!(shown(&of(":process \"nemesis\"")).is_empty());
}

#[test]
fn operations_without_a_process_are_matched_by_their_content() {
    let text = "{:type :invoke :f :read :value nil} {:type :invoke :f :write :value 425}
                {:type :ok :f :write :value 425} {:type :ok :f :read :value #{425}}
                {:type :invoke :f :write :value 430} {:type :ok :f :write :value 430}";
    assert_eq!(
        shown(&read("jepsen-edn", text)),
        [
            "p0 members set -> ok [425]",
            "p1 add 425 to set -> ok",
            "p0 add 430 to set -> ok",
        ]
    );
    let unclear = "{:type :invoke :f :read} {:type :invoke :f :read} {:type :ok :f :read :value 1}";
    let error = import::read(unclear.as_bytes(), None, None).unwrap_err();
    assert!(
        error
            .to_string()
            .contains("has no :process, and cannot be matched"),
        "{error}"
    );
}

/// No invocation times are invented, so the last operation may have begun first.
#[test]
fn completions_alone_may_have_begun_when_their_client_was_free() {
    let text = "[{:process 5 :type :ok :value [[:append :x 1] [:r :y [1]]]}
                 {:process 6 :type :ok :value [[:append :x 2] [:append :y 1]]}
                 {:process 5 :type :ok :value [[:r :x [1 2]]]}]";
    let read = read("jepsen-edn", text);
    assert_eq!(
        shown(&read),
        [
            "p5 txn {append :x 1, r :y} -> ok {append :x 1, r :y → [1]}",
            "p6 txn {append :x 2, append :y 1} -> ok {append :x 2, append :y 1}",
            "p5 txn {r :x} -> ok {r :x → [1, 2]}",
        ]
    );
    let calls = read.history.calls();
    assert!(calls[1].invoked < calls[0].completed.unwrap());
    assert!(calls[2].invoked < calls[1].completed.unwrap());
    let missing = "{:process 0 :type :ok :f :read :value 1}\n{:process 0 :type :invoke :f :read}";
    let error = import::read(missing.as_bytes(), None, None).unwrap_err();
    assert!(
        error
            .to_string()
            .starts_with("line 2, column 1: the completion at"),
        "{error}"
    );
}

#[test]
fn a_list_that_is_read_may_lack_its_key() {
    // An element that is not a number shows that the object is a set.
    for (said, seen) in [
        ("[0 [1 2]]", "[1, 2]"),
        ("[1 2 3]", "[1, 2, 3]"),
        ("[0 2]", "[0, 2]"),
    ] {
        let text = format!(
            "0 :invoke :add [0 :x]\n0 :ok :add [0 :x]\n0 :invoke :read [0 nil]\n0 :ok :read {said}"
        );
        let calls = shown(&read("porcupine", &text));
        assert_eq!(calls[1], format!("p0 members 0 -> ok {seen}"), "{said}");
    }
}

#[test]
fn texts_are_read_as_people_save_them() {
    let text =
        "{:process 0 :type :invoke :f :write :value \"é🦀\"}\r\n{:process 0 :type :ok :f :write}";
    let expected = shown(&describe_import(text.as_bytes(), "plain.edn"));
    assert_eq!(expected, ["p0 write register = é🦀 -> ok"]);
    let little: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let big: Vec<u8> = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
    let packed = |bytes: &[u8]| {
        let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        gzip.write_all(bytes).unwrap();
        gzip.finish().unwrap()
    };
    for (name, bytes) in [
        ("mark.edn", [b"\xef\xbb\xbf", text.as_bytes()].concat()),
        ("little-marked.edn", [b"\xff\xfe", &little[..]].concat()),
        ("big-marked.edn", [b"\xfe\xff", &big[..]].concat()),
        ("little.edn", little.clone()),
        ("big.edn", big),
        ("packed.edn.gz", packed(text.as_bytes())),
        ("packed-little.edn.gz", packed(&little)),
    ] {
        assert_eq!(shown(&describe_import(&bytes, name)), expected, "{name}");
    }
    let cut = &packed(text.as_bytes())[..40];
    assert!(import::read(cut, Some("cut.edn.gz"), None).is_err());
    for (bytes, said) in [
        (&b""[..], "the file is empty"),
        (b"\x28\xb5\x2f\xfd\x00", "compressed with zstd"),
    ] {
        let error = import::read(bytes, Some("a.edn"), None)
            .unwrap_err()
            .to_string();
        assert!(error.contains(said), "{error}");
    }
}

/// A long text spans several read chunks, which may split a character.
#[test]
fn utf_16_of_any_length_is_read() {
    for pad in 0..3 {
        let text = format!(
            "{{:process 0 :type :invoke :f :write :value \"{}{}\"}}",
            "a".repeat(pad),
            "🦀é".repeat(5_000)
        );
        let bytes: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(
            shown(&describe_import(&bytes, "long.edn")),
            shown(&describe_import(text.as_bytes(), "long.edn"))
        );
    }
}

#[test]
fn key_value_stores_hold_texts_that_grow() {
    let event = |kind: &str, f: &str, value: &str| {
        format!("{{:process 0, :type :{kind}, :f :{f}, :key \"0\", :value {value}}}\n")
    };
    let text = event("invoke", "get", "nil")
        + &event("ok", "get", "\"\"")
        + &event("invoke", "append", "\":x\"")
        + &event("ok", "append", "\":x\"")
        + &event("invoke", "put", "\"y\"")
        + &event("ok", "put", "\"y\"")
        + &event("invoke", "get", "nil")
        + &event("ok", "get", "\":xy\"");
    assert_eq!(
        shown(&read("jepsen-edn", &text)),
        [
            "p0 read 0 -> ok nothing",
            "p0 append 0 :x -> ok",
            "p0 write 0 = y -> ok",
            "p0 read 0 -> ok :xy",
        ]
    );
}

/// If the empty string was written, a `get` that returns it may have found it or nothing.
#[test]
fn an_empty_text_that_was_put_is_not_taken_for_an_absent_key() {
    let text = "0 :invoke :put \"\"\n0 :ok :put \"\"\n0 :invoke :get nil\n0 :ok :get \"\"";
    let calls = shown(&read("porcupine", text));
    assert!(
        calls[1].starts_with("p0 read register -> fail ambiguous"),
        "{calls:?}"
    );
}

#[test]
fn imported_failure_is_not_an_observation() {
    for error in [
        ":precondition-failed",
        "[:precondition-failed \"it was 3\"]",
    ] {
        let text = format!("0 :invoke :cas [1 2]\n0 :fail :cas [1 2] {error}");
        let read = read("porcupine", &text);
        let Outcome::Fail(Reason { code, .. }) = &read.history.calls()[0].outcome else {
            panic!("{:?}", read.history);
        };
        assert_eq!(code, "failed");
    }
}

#[test]
fn steps_may_be_called_read_and_write() {
    let text =
        "0 :invoke :txn [[:write :y 2] [:read :x nil]]\n0 :ok :txn [[:write :y 2] [:read :x 1]]";
    assert_eq!(
        shown(&read("porcupine", text)),
        ["p0 txn {w :y = 2, r :x} -> ok {w :y = 2, r :x → 1}"]
    );
}

#[test]
fn sessions_of_plume_and_polysi_are_read() {
    // The last step of transaction 10 comes late.
    let text = "w(0,1,7,10)\nr(1,0,7,10)\nw(2,3,7,12)\nw(1,5,8,-1)\nr(0,1,8,11)\nr(3,0,7,10)\n";
    let read = describe_import(text.as_bytes(), "history.txt");
    assert!(!read.timed);
    assert_eq!(
        shown(&read),
        [
            "p0 txn {w 0 = 1, r 1, r 3} -> ok {w 0 = 1, r 1, r 3}",
            "p1 txn {w 1 = 5} -> fail aborted",
            "p0 txn {w 2 = 3} -> ok {w 2 = 3}",
            "p1 txn {r 0} -> ok {r 0 → 1}",
        ]
    );
}

/// Keys start at 0, so an initial transaction that writes zeros changes nothing, however tools
/// write it.
#[test]
fn zeros_that_are_written_first_are_those_that_keys_hold() {
    let steps = "r(1,0,0,0)\nw(2,1,0,0)\nr(2,0,3,0)\nw(1,1,3,0)\n";
    let plain = shown(&read("plume", steps));
    assert_eq!(plain.len(), 2);
    for (first, last) in [
        ("w(1,0,0,7)\nw(2,0,0,7)\n", ""),
        ("w(1,0,0,0)\nw(2,0,0,0)\n", ""),
        ("w(1,0,0,7)\nw(2,0,0,8)\n", ""),
        ("w(1,0,0,7)\nw(2,0,3,7)\n", ""),
        ("w(1,0,0,7)\n", ""),
        ("w(1,0,0,-1)\nw(1,0,0,7)\n", ""),
        ("w(1,0,-1,-1)\nw(2,0,-1,-1)\n", ""),
        ("", "w(1,0,-1,-1)\nw(2,0,-1,-1)\n"),
    ] {
        let read = read("plume", &format!("{first}{steps}{last}"));
        assert_eq!(shown(&read), plain, "{first}{last}");
        assert_eq!(read.assume.initial, None);
    }
}

#[test]
fn a_later_zero_is_a_write_like_any_other() {
    let zero = Some(InitialState::All(InitialContent::Value(0.into())));
    for (text, initial) in [
        ("w(1,5,0,0)\nw(2,5,0,0)\nw(1,0,1,0)\nr(1,0,0,1)\n", zero),
        // The initializing transaction comes last in the file.
        ("r(1,0,0,1)\nw(2,1,0,1)\nw(1,0,1,2)\nw(2,0,1,2)\n", None),
    ] {
        let read = read("plume", text);
        assert_eq!(read.assume.initial, initial, "{text}");
        let shown = shown(&read).concat();
        assert!(
            shown.contains("w 1 = 0") && shown.contains("r 1 → 0"),
            "{shown}"
        );
    }
}

/// The format `awdit` was called `plume` in earlier releases.
#[test]
fn an_old_name_of_a_format_is_still_good() {
    let text = "w 0 1\n-----\nr 0 1\n";
    for name in ["plume", "awdit"] {
        assert_eq!(shown(&read(name, text)).len(), 2, "{name}");
    }
}

#[test]
fn json_lines_of_others_may_be_called_jsonl() {
    let text = r#"{"type":"invoke","process":0,"f":"read","value":null}
{"type":"ok","process":0,"f":"read","value":1}"#;
    let read = describe_import(text.as_bytes(), "history.jsonl");
    assert_eq!(shown(&read), ["p0 read register -> ok 1"]);
}

#[test]
fn events_without_times_have_places() {
    let places = |text: &str| {
        let mut read = read("jepsen-edn", text);
        read.name_places();
        let call = &read.history.calls()[0];
        [call.invoked, call.completed.unwrap()].map(|stamp| EventPosition::of(stamp.time))
    };
    let events = "{:process :nemesis :type :info}
        {:process 0 :type :invoke :f :read :time -1}
        {:process 0 :type :ok :f :read :value 1 :time -1}";
    let lines = [Some(EventPosition::Line(2)), Some(EventPosition::Line(3))];
    assert_eq!(places(events), lines);
    let numbers = [Some(EventPosition::Event(1)), Some(EventPosition::Event(2))];
    assert_eq!(places(&events.replace('\n', " ")), numbers);
    assert_eq!(places(&events.replace("-1", "5")), [None, None]);
}
