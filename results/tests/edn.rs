//! The EDN reader: what it accepts, what it rejects and where, and that it agrees with another
//! parser.

use std::collections::BTreeSet;
use std::io::{self, BufReader, Read};

use clojure_reader::edn::Edn;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;
use tribunal_results::import::edn::{
    DEPTH_MAX, EdnForm, EdnReader, EdnValue, OrderedFloat, TextPosition,
};

fn form(value: EdnValue) -> EdnForm {
    EdnForm {
        value,
        place: TextPosition { line: 1, column: 1 },
    }
}

fn forms(values: impl IntoIterator<Item = EdnValue>) -> Vec<EdnForm> {
    values.into_iter().map(form).collect()
}

/// The only form of a text.
fn one(text: &str) -> EdnValue {
    let all: Vec<EdnForm> = EdnReader::new(text)
        .map(|form| form.unwrap_or_else(|e| panic!("{text}: {e}")))
        .collect();
    match <[EdnForm; 1]>::try_from(all) {
        Ok([form]) => form.value,
        Err(all) => panic!("{text} has {} forms", all.len()),
    }
}

/// The error message for an invalid text.
fn refusal(text: &str) -> String {
    let mut errors = EdnReader::new(text).filter_map(Result::err);
    match errors.next() {
        Some(error) => error.to_string(),
        None => panic!("{text} is taken"),
    }
}

fn text(text: &str) -> EdnValue {
    EdnValue::Text(text.into())
}

fn exact(text: &str) -> EdnValue {
    EdnValue::Exact(text.into())
}

/// Prints a value so that Clojure would read it.
fn show(value: &EdnValue) -> String {
    let all = |forms: &[EdnForm]| {
        let shown: Vec<String> = forms.iter().map(|form| show(&form.value)).collect();
        shown.join(" ")
    };
    match value {
        EdnValue::Nil => "nil".into(),
        EdnValue::Bool(b) => b.to_string(),
        EdnValue::Int(n) => n.to_string(),
        EdnValue::Exact(text) => text.clone(),
        EdnValue::Float(OrderedFloat(x)) if x.is_nan() => "##NaN".into(),
        EdnValue::Float(OrderedFloat(x)) if x.is_infinite() => {
            (if *x > 0.0 { "##Inf" } else { "##-Inf" }).into()
        }
        EdnValue::Float(OrderedFloat(x)) => format!("{x:?}"),
        EdnValue::Char('\n') => "\\newline".into(),
        EdnValue::Char(' ') => "\\space".into(),
        EdnValue::Char('\t') => "\\tab".into(),
        EdnValue::Char(c) => format!("\\{c}"),
        EdnValue::Text(text) => {
            let text = text.replace('\\', "\\\\").replace('"', "\\\"");
            format!("\"{}\"", text.replace('\n', "\\n").replace('\r', "\\r"))
        }
        EdnValue::Symbol(name) => name.clone(),
        EdnValue::Keyword(name) => format!(":{name}"),
        EdnValue::List(forms) => format!("({})", all(forms)),
        EdnValue::Vector(forms) => format!("[{}]", all(forms)),
        EdnValue::Map(map) => {
            let pairs = map
                .iter()
                .map(|(key, form)| format!("{} {}", show(key), show(&form.value)));
            format!("{{{}}}", pairs.collect::<Vec<_>>().join(", "))
        }
        EdnValue::Set(set) => {
            let shown: Vec<String> = set.iter().map(show).collect();
            format!("#{{{}}}", shown.join(" "))
        }
        EdnValue::Tagged(tag, form) => format!("#{tag} {}", show(&form.value)),
    }
}

/// Generates atoms that both readers support.
fn common_leaf() -> BoxedStrategy<EdnValue> {
    let name = "[a-z*!?][a-z0-9*!?.-]{0,4}(/[a-z]{1,3})?";
    let symbol = name.prop_filter("a word of its own", |name: &String| {
        !["nil", "true", "false"].contains(&name.as_str())
    });
    prop_oneof![
        Just(EdnValue::Nil),
        any::<bool>().prop_map(EdnValue::Bool),
        any::<i64>().prop_map(EdnValue::Int),
        (-1e9..1e9).prop_map(|x| EdnValue::Float(OrderedFloat(x))),
        prop_oneof![Just("1/2"), Just("-3/4")].prop_map(exact),
        prop_oneof![Just("1.5M"), Just("-2.25M")].prop_map(exact),
        "-?[1-9][0-9]{19,24}N".prop_map(|text| exact(&text)),
        "[a-zA-Z0-9]|\n| |\t|é|λ".prop_map(|c| EdnValue::Char(c.chars().next().unwrap())),
        "[a-z\"\\\\\n\r\tλ;,#]{0,6}".prop_map(EdnValue::Text),
        symbol.prop_map(EdnValue::Symbol),
        name.prop_map(EdnValue::Keyword),
    ]
    .boxed()
}

/// Generates atoms, including those that only our reader supports.
fn leaf() -> BoxedStrategy<EdnValue> {
    prop_oneof![
        4 => common_leaf(),
        1 => any::<f64>().prop_map(|x| EdnValue::Float(OrderedFloat(x))),
        1 => any::<String>().prop_map(EdnValue::Text),
    ]
    .boxed()
}

fn tree(leaf: BoxedStrategy<EdnValue>) -> impl Strategy<Value = EdnValue> {
    leaf.prop_recursive(4, 24, 4, |inner| {
        let pairs = vec((inner.clone(), inner.clone()), 0..4);
        prop_oneof![
            vec(inner.clone(), 0..4).prop_map(|all| EdnValue::List(forms(all))),
            vec(inner.clone(), 0..4).prop_map(|all| EdnValue::Vector(forms(all))),
            vec(inner.clone(), 0..4).prop_map(|all| EdnValue::Set(all.into_iter().collect())),
            pairs.prop_map(|pairs| {
                EdnValue::Map(pairs.into_iter().map(|(k, v)| (k, form(v))).collect())
            }),
            ("[a-z]{1,4}([./][a-z]{1,4})?", inner).prop_filter_map(
                "not a word of its own",
                |(tag, value)| {
                    let own = ["nil", "true", "false"].contains(&tag.as_str());
                    (!own).then(|| EdnValue::Tagged(tag, Box::new(form(value))))
                }
            ),
        ]
    })
}

/// Converts a value of the other reader to ours.
fn translated(edn: &Edn<'_>) -> EdnValue {
    let all = |edns: &[Edn<'_>]| edns.iter().map(|edn| form(translated(edn))).collect();
    match edn {
        Edn::Nil => EdnValue::Nil,
        Edn::Bool(b) => EdnValue::Bool(*b),
        Edn::Int(n) => EdnValue::Int(*n),
        Edn::BigInt(n) => exact(&format!("{n}N")),
        Edn::BigDec(n) => exact(&format!("{n}M")),
        Edn::Rational((above, below)) => exact(&format!("{above}/{below}")),
        Edn::Double(x) => EdnValue::Float(OrderedFloat(x.into_inner())),
        Edn::Char(c) => EdnValue::Char(*c),
        Edn::Str(s) => text(s),
        Edn::Symbol(name) => EdnValue::Symbol(name.to_string()),
        Edn::Key(name) => EdnValue::Keyword(name.trim_start_matches(':').into()),
        Edn::List(edns) => EdnValue::List(all(edns)),
        Edn::Vector(edns) => EdnValue::Vector(all(edns)),
        Edn::Set(edns) => EdnValue::Set(edns.iter().map(translated).collect()),
        Edn::Map(map) => EdnValue::Map(
            map.iter()
                .map(|(k, v)| (translated(k), form(translated(v))))
                .collect(),
        ),
        Edn::Tagged(tag, edn) => EdnValue::Tagged(tag.to_string(), Box::new(form(translated(edn)))),
        other => panic!("a kind of value that is new: {other}"),
    }
}

/// A file that yields one byte at a time, so that no token is ever fully buffered.
struct Dribble<'a>(&'a [u8]);

impl Read for Dribble<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let one = buffer.len().min(1);
        self.0.read(&mut buffer[..one])
    }
}

proptest! {
    #[test]
    fn printed_values_round_trip(value in tree(leaf())) {
        prop_assert_eq!(one(&show(&value)), value);
    }

    #[test]
    fn another_reader_reads_the_same(value in tree(common_leaf())) {
        let printed = show(&value);
        let other = clojure_reader::edn::read_string(&printed);
        let other = other.unwrap_or_else(|e| panic!("{printed}: {e}"));
        prop_assert_eq!(one(&printed), translated(&other));
    }

    #[test]
    fn any_text_is_read_or_refused(text in any::<String>()) {
        // The reader terminates, and only its last item may be an error.
        let read: Vec<_> = EdnReader::new(&text).collect();
        let errors = read.iter().filter(|form| form.is_err()).count();
        prop_assert!(errors <= 1 && read.len() <= text.len());
    }

    #[test]
    fn damaged_edn_is_read_or_refused_at_a_place_within(
        value in tree(leaf()),
        damage in vec((any::<Index>(), "[\\[\\](){}\"#_\\\\:/^;0-9a-zNM.~-]{0,2}"), 1..4),
    ) {
        let mut chars: Vec<char> = show(&value).chars().collect();
        for (at, instead) in damage {
            let at = at.index(chars.len() + 1);
            let end = (at + 1).min(chars.len());
            chars.splice(at..end, instead.chars());
        }
        let damaged: String = chars.into_iter().collect();
        // Places are compared, too.
        let whole: Vec<_> = EdnReader::new(&damaged).collect();
        let mut file = BufReader::new(Dribble(damaged.as_bytes()));
        let pieces: Vec<_> = EdnReader::of_file(&mut file).collect();
        prop_assert_eq!(format!("{whole:?}"), format!("{pieces:?}"));
        if let Some(Err(error)) = EdnReader::new(&damaged).last() {
            let lines: Vec<&str> = damaged.split('\n').collect();
            let line = lines.get(error.place.line as usize - 1);
            let line = line.unwrap_or_else(|| panic!("{error} in {damaged:?}"));
            prop_assert!(error.place.column as usize <= line.chars().count() + 1);
        }
    }
}

#[test]
fn numbers_are_read_as_clojure_reads_them() {
    for (written, n) in [
        ("0", 0),
        ("-0", 0),
        ("+7", 7),
        ("12N", 12),
        ("0x1F", 31),
        ("-0xff", -255),
        ("017", 15),
        ("2r101", 5),
        ("36rZ", 35),
        ("9223372036854775807", i64::MAX),
        ("-9223372036854775808", i64::MIN),
    ] {
        assert_eq!(one(written), EdnValue::Int(n), "{written}");
    }
    for (written, x) in [("1.5", 1.5), ("1e3", 1e3), ("-1.E-2", -0.01), ("2.", 2.0)] {
        assert_eq!(one(written), EdnValue::Float(OrderedFloat(x)), "{written}");
    }
    for written in ["9223372036854775808", "1/2", "-22/7", "1M", "1.5e3M"] {
        assert_eq!(one(written), exact(written));
    }
    let infinite = EdnValue::Float(OrderedFloat(f64::INFINITY));
    assert_eq!(one("##Inf"), infinite);
    for bad in [
        "1a", "08", "1/0", "0x", "1.5N", "1e", "37r1", "1r0", "-0x-1", "1//2", "##Foo",
    ] {
        assert!(refusal(bad).starts_with("line 1, column 1: "), "{bad}");
    }
}

#[test]
fn strings_and_characters_support_every_escape() {
    assert_eq!(
        one(r#""\t\r\n\b\f\"\\\u263a\ud83e\udd80\101\0""#),
        text("\t\r\n\u{8}\u{c}\"\\☺🦀A\0")
    );
    assert_eq!(one("\"two\nlines\""), text("two\nlines"));
    for (written, c) in [
        ("\\a", 'a'),
        ("\\newline", '\n'),
        ("\\u0041", 'A'),
        ("\\o101", 'A'),
        ("\\u", 'u'),
        ("\\(", '('),
        ("\\\\", '\\'),
        ("\\\"", '"'),
        ("\\,", ','),
        ("\\🦀", '🦀'),
    ] {
        assert_eq!(one(written), EdnValue::Char(c), "{written}");
    }
    for bad in [
        "\"\\q\"",
        "\"\\ud800\"",
        "\"\\u12\"",
        "\\",
        "\\ ",
        "\\ud800",
        "\\abc",
        "\\o777",
    ] {
        refusal(bad);
    }
}

#[test]
fn discards_comments_and_commas_are_ignored() {
    let numbers = EdnValue::Vector(forms([EdnValue::Int(1), EdnValue::Int(4)]));
    assert_eq!(one("[1,, #_2 #_ #_ {:a b} 3 ; ]\n 4 #_5]"), numbers);
    assert_eq!(EdnReader::new(" ; nothing\n #_ gone ").count(), 0);
    assert_eq!(EdnReader::new("{:a 1}\n{:a 2} nil").count(), 3);
}

#[test]
fn tags_maps_and_sets_are_read_whole() {
    let op = one("#jepsen.history.Op{:f :read}");
    let fields = [(
        EdnValue::Keyword("f".into()),
        form(EdnValue::Keyword("read".into())),
    )];
    let map = fields.into_iter().collect();
    let op_is = EdnValue::Tagged(
        "jepsen.history.Op".into(),
        Box::new(form(EdnValue::Map(map))),
    );
    assert_eq!(op, op_is);
    assert_eq!(one("#{2 1}"), one("#{1 2}"));
    assert_eq!(
        one("#{2 1}"),
        EdnValue::Set(BTreeSet::from([EdnValue::Int(1), EdnValue::Int(2)]))
    );
    one("#object[java.lang.Object 0x1234 \"java.lang.Object@1234\"]");
    for name in [
        "a/b",
        "/",
        "->x",
        ":a/b",
        ":1",
        "foo#",
        "%",
        "a'",
        "clojure.core//",
    ] {
        one(name);
    }
}

#[test]
fn errors_name_line_and_column() {
    for (bad, expected) in [
        (
            "[1 2",
            "line 1, column 5: unexpected end of file, expected ]",
        ),
        ("{:a 1\n :b}", "line 1, column 1: map key without a value"),
        ("{:a 1\n :a 2}", "line 2, column 2: duplicate key in a map"),
        (
            "{#{1 2} 1\n #{2 1} 2}",
            "line 2, column 2: duplicate key in a map",
        ),
        (
            "#{1 é\n  1}",
            "line 2, column 3: duplicate element in a set",
        ),
        ("(é ]", "line 1, column 4: unmatched closing ]"),
        ("\n \"abc", "line 2, column 2: unterminated string"),
        ("[#_]", "line 1, column 4: unmatched closing ]"),
        ("#_", "line 1, column 1: expected a form after #_"),
        ("#tag", "line 1, column 1: expected a form after a tag"),
        (
            "#\"re\"",
            "line 1, column 1: # must be followed by `{`, `_` or a tag name",
        ),
        (
            "#:a{:b 1}",
            "line 1, column 1: # must be followed by `{`, `_` or a tag name",
        ),
        (
            "^{:a 1} b",
            "line 1, column 1: metadata (^) is not valid EDN",
        ),
        ("a/", "line 1, column 1: a/ is not a valid symbol"),
        ("::a", "line 1, column 1: ::a is not a valid keyword"),
        ("'a", "line 1, column 1: 'a is not a valid symbol"),
    ] {
        assert_eq!(refusal(bad), expected, "{bad}");
    }
}

#[test]
fn nesting_is_bounded() {
    for (open, close) in [
        ("[", "]"),
        ("#a ", ""),
        ("#_ ", " 1"),
        ("{1 ", "}"),
        ("#{", "}"),
    ] {
        let nested = |depth: usize| {
            let inner = if open == "#{" { "" } else { "1" };
            format!("{}{inner}{}", open.repeat(depth), close.repeat(depth))
        };
        assert!(
            EdnReader::new(&nested(DEPTH_MAX)).all(|form| form.is_ok()),
            "{open}"
        );
        let too_deep = refusal(&nested(DEPTH_MAX + 1));
        assert!(
            too_deep.ends_with("nested deeper than 512 levels"),
            "{too_deep}"
        );
        refusal(&nested(200_000));
    }
}
