//! Translates operations and answers to Jepsen's, and writes them as EDN or JSON.

use std::io::{self, Write};

use serde_json::Value as Json;

use crate::import::edn::{EdnForm, EdnValue, OrderedFloat};
use crate::import::{ImportedObjectKind, is_word};
use crate::{Answer, MicroOp, Operation, ReadObservation, Reason, Scalar, TableRow};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeywordStyle {
    Edn,
    /// Texts take the place of keywords.
    Json,
}

impl KeywordStyle {
    /// A name that is a keyword in EDN, such as that of a step.
    pub(super) fn word(self, name: &str) -> EdnValue {
        match self {
            Self::Edn if is_word(name) => EdnValue::Keyword(name.to_owned()),
            _ => EdnValue::Text(name.into()),
        }
    }

    fn scalar(self, scalar: &Scalar) -> EdnValue {
        match scalar {
            Scalar::Int(n) => EdnValue::Int(*n),
            Scalar::Text(_) => self.document(&scalar.to_json()),
        }
    }

    fn document(self, value: &Json) -> EdnValue {
        let form = |value| EdnForm::nowhere(self.document(value));
        let text = |text: &str| match text.strip_prefix(':') {
            Some(name) if self == Self::Edn => self.word(name),
            _ => EdnValue::Text(text.to_owned()),
        };
        match value {
            Json::Null => EdnValue::Nil,
            Json::Bool(flag) => EdnValue::Bool(*flag),
            Json::Number(n) => match (n.as_i64(), n.as_f64()) {
                (Some(n), _) => EdnValue::Int(n),
                (_, Some(float)) if n.is_f64() => EdnValue::Float(OrderedFloat(float)),
                _ => EdnValue::Exact(n.to_string()),
            },
            Json::String(string) => text(string),
            Json::Array(elements) => EdnValue::Vector(elements.iter().map(form).collect()),
            Json::Object(fields) => EdnValue::Map(
                fields
                    .iter()
                    .map(|(name, it)| (text(name), form(it)))
                    .collect(),
            ),
        }
    }

    fn name(self, scalar: &Scalar) -> EdnValue {
        match self {
            Self::Edn => self.scalar(scalar),
            Self::Json => EdnValue::Text(scalar.to_string()),
        }
    }

    /// A list of the code and, if there is one, the text.
    pub(super) fn reason(self, reason: &Reason) -> EdnValue {
        let code = match self {
            Self::Edn => self.word(&reason.code),
            Self::Json => EdnValue::Text(format!(":{}", reason.code)),
        };
        match reason.text.as_str() {
            "" => vector([code]),
            text => vector([code, EdnValue::Text(text.into())]),
        }
    }

    pub(super) fn write(self, out: &mut dyn Write, value: &EdnValue) -> io::Result<()> {
        let (nil, after_element, after_name, after_field) = match self {
            Self::Edn => ("nil", " ", " ", ", "),
            Self::Json => ("null", ",", ":", ","),
        };
        match (value, self) {
            (EdnValue::Nil, _) => out.write_all(nil.as_bytes()),
            (EdnValue::Bool(yes), _) => write!(out, "{yes}"),
            (EdnValue::Int(n), _) => write!(out, "{n}"),
            (EdnValue::Float(OrderedFloat(n)), _) => write!(out, "{n:?}"),
            (EdnValue::Exact(n), _) => write!(out, "{n}"),
            (EdnValue::Keyword(name), Self::Edn) => write!(out, ":{name}"),
            (EdnValue::Text(text), Self::Edn) => write_edn_text(out, text),
            (EdnValue::Text(text), Self::Json) => Ok(serde_json::to_writer(out, text)?),
            (EdnValue::Vector(forms), _) => {
                out.write_all(b"[")?;
                for (at, form) in forms.iter().enumerate() {
                    if at > 0 {
                        out.write_all(after_element.as_bytes())?;
                    }
                    self.write(out, &form.value)?;
                }
                out.write_all(b"]")
            }
            (EdnValue::Map(map), _) => {
                out.write_all(b"{")?;
                for (at, (name, form)) in map.iter().enumerate() {
                    if at > 0 {
                        out.write_all(after_field.as_bytes())?;
                    }
                    self.write(out, name)?;
                    out.write_all(after_name.as_bytes())?;
                    self.write(out, &form.value)?;
                }
                out.write_all(b"}")
            }
            (EdnValue::Tagged(tag, form), Self::Edn) => {
                write!(out, "#{tag} ")?;
                self.write(out, &form.value)
            }
            (other, _) => {
                let reason = format!("no history is made of {other:?}; please report it");
                Err(io::Error::other(reason))
            }
        }
    }

    fn map(self, fields: [(&str, EdnValue); 3]) -> EdnValue {
        let fields = fields.map(|(name, value)| (self.word(name), EdnForm::nowhere(value)));
        EdnValue::Map(fields.into_iter().collect())
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct JepsenDialect {
    pub(super) style: KeywordStyle,
    /// Whether there is one object only. Then values have no keys, as Knossos and elle-cli need it, and
    /// the key has a field of its own, which they ignore.
    pub(super) one_object: bool,
}

impl JepsenDialect {
    /// The key, if it has a field of its own.
    pub(super) fn key(self, operation: &Operation) -> Option<EdnValue> {
        let key = operation.key().filter(|_| self.one_object)?;
        let (_, only) = name(operation)?;
        (*key != Scalar::from(only)).then(|| self.style.scalar(key))
    }
}

fn vector(values: impl IntoIterator<Item = EdnValue>) -> EdnValue {
    EdnValue::Vector(values.into_iter().map(EdnForm::nowhere).collect())
}

/// Jepsen's name of an operation, and the default key of its object, if Jepsen has it.
#[rustfmt::skip]
pub(super) fn name(operation: &Operation) -> Option<(&'static str, &'static str)> {
    let of = |f, object: ImportedObjectKind| Some((f, object.name()));
    match operation {
        Operation::Read { .. } => of("read", ImportedObjectKind::Register),
        Operation::Write { .. } => of("write", ImportedObjectKind::Register),
        Operation::Cas { .. } => of("cas", ImportedObjectKind::Register),
        Operation::Append { .. } => of("append", ImportedObjectKind::List),
        Operation::Elements { .. } => of("read", ImportedObjectKind::List),
        Operation::Add { .. } => of("add", ImportedObjectKind::Set),
        Operation::Remove { .. } => of("remove", ImportedObjectKind::Set),
        Operation::Contains { .. } => of("contains", ImportedObjectKind::Set),
        Operation::Members { .. } => of("read", ImportedObjectKind::Set),
        Operation::Increment { .. } => of("increment", ImportedObjectKind::Counter),
        Operation::Count { .. } => of("read", ImportedObjectKind::Counter),
        Operation::Transfer { .. } => of("transfer", ImportedObjectKind::Bank),
        Operation::Balances { .. } => of("read", ImportedObjectKind::Bank),
        Operation::Advance { .. } => of("add", ImportedObjectKind::Table),
        Operation::Rows { .. } => of("read", ImportedObjectKind::Table),
        Operation::Enqueue { .. } => Some(("enqueue", "queue")),
        Operation::Dequeue { .. } => Some(("dequeue", "queue")),
        Operation::Drain { .. } => Some(("drain", "queue")),
        Operation::Push { .. } => Some(("push", "stack")),
        Operation::Pop { .. } => Some(("pop", "stack")),
        Operation::AcquirePermits { .. } => Some(("acquire", "lock")),
        Operation::ReleasePermits { .. } => Some(("release", "lock")),
        Operation::Generate { .. } => Some(("generate", "ids")),
        Operation::Txn { .. } => Some(("txn", "")),
        Operation::Request { .. } | Operation::Acquire { .. } | Operation::TryAcquire { .. }
        | Operation::Renew { .. } | Operation::Release { .. } | Operation::GuardedWrite { .. }
        | Operation::TableTxn { .. } | Operation::Custom { .. } => None,
    }
}

pub(super) fn asked(dialect: JepsenDialect, operation: &Operation) -> EdnValue {
    let style = dialect.style;
    let value = match operation {
        Operation::Write { value, .. }
        | Operation::Append { value, .. }
        | Operation::Add { value, .. }
        | Operation::Remove { value, .. }
        | Operation::Contains { value, .. }
        | Operation::Enqueue { value, .. }
        | Operation::Push { value, .. } => style.scalar(value),
        Operation::Cas { from, to, .. } => vector([style.scalar(from), style.scalar(to)]),
        Operation::Increment { by, .. } => EdnValue::Int(*by),
        Operation::Transfer {
            from, to, amount, ..
        } => style.map([
            ("from", style.scalar(from)),
            ("to", style.scalar(to)),
            ("amount", EdnValue::Int(*amount)),
        ]),
        Operation::Txn { micros } => steps(style, micros),
        _ => EdnValue::Nil,
    };
    keyed(dialect, operation, value)
}

pub(super) fn answered(dialect: JepsenDialect, operation: &Operation, answer: &Answer) -> EdnValue {
    let style = dialect.style;
    let scalars = |values: &[Scalar]| vector(values.iter().map(|value| style.scalar(value)));
    let value = match answer {
        Answer::Done | Answer::Ticket(_) | Answer::Grant(_) | Answer::Custom(_) => {
            return asked(dialect, operation);
        }
        Answer::Value(value) => value.as_ref().map_or(EdnValue::Nil, |v| style.scalar(v)),
        Answer::Values(values) => scalars(values),
        Answer::Txn(micros) => steps(style, micros),
        // Jepsen has no such transactions, so `name` has refused them.
        Answer::TableTxn(_) => EdnValue::Nil,
        // These have no key.
        Answer::Flag(yes) => return EdnValue::Bool(*yes),
        Answer::Row(row) => return self::row(style, *row),
        Answer::Rows(rows) => vector(rows.iter().map(|row| self::row(style, *row))),
        Answer::Balances(accounts) => {
            let account = |(name, balance): &(Scalar, Option<i64>)| {
                let balance = balance.map_or(EdnValue::Nil, EdnValue::Int);
                (style.name(name), EdnForm::nowhere(balance))
            };
            EdnValue::Map(accounts.iter().map(account).collect())
        }
    };
    keyed(dialect, operation, value)
}

/// `[key value]`, or only the value if the key is the default one or has a field of its own. In EDN,
/// the pair is tagged as a tuple of Jepsen's `independent`, so that a reader without support for these
/// refuses it instead of taking it as a value.
fn keyed(dialect: JepsenDialect, operation: &Operation, value: EdnValue) -> EdnValue {
    let (Some(key), Some((_, only))) = (operation.key(), name(operation)) else {
        return value;
    };
    if dialect.one_object || *key == Scalar::from(only) {
        return value;
    }
    let pair = vector([dialect.style.scalar(key), value]);
    match dialect.style {
        KeywordStyle::Edn => EdnValue::Tagged(
            "jepsen.independent/tuple".into(),
            Box::new(EdnForm::nowhere(pair)),
        ),
        KeywordStyle::Json => pair,
    }
}

fn steps(style: KeywordStyle, micros: &[MicroOp]) -> EdnValue {
    let step = |micro: &MicroOp| {
        let (name, value) = match micro {
            MicroOp::Read { seen, .. } => ("r", self::seen(style, seen)),
            MicroOp::Append { value, .. } => ("append", style.scalar(value)),
            MicroOp::Write { value, .. } => ("w", style.scalar(value)),
        };
        vector([style.word(name), style.scalar(micro.key()), value])
    };
    vector(micros.iter().map(step))
}

fn seen(style: KeywordStyle, seen: &ReadObservation) -> EdnValue {
    match seen {
        ReadObservation::Nothing => EdnValue::Nil,
        ReadObservation::Value(value) => style.scalar(value),
        ReadObservation::List(values) => vector(values.iter().map(|value| style.scalar(value))),
    }
}

/// A row in the format of CockroachDB's *monotonic* test.
fn row(style: KeywordStyle, row: TableRow) -> EdnValue {
    // A timestamp beyond 63 bits changes here, and `prove` refuses it.
    let timestamp = i64::try_from(row.timestamp).unwrap_or(i64::MAX);
    let fields = [("val", row.value), ("sts", timestamp)];
    let field = |(name, n)| (style.word(name), EdnForm::nowhere(EdnValue::Int(n)));
    EdnValue::Map(fields.into_iter().map(field).collect())
}

/// Writes a text in quotes. Control characters are escaped, since they could move a terminal's cursor.
fn write_edn_text(out: &mut dyn Write, text: &str) -> io::Result<()> {
    out.write_all(b"\"")?;
    for c in text.chars() {
        match c {
            '"' => out.write_all(b"\\\"")?,
            '\\' => out.write_all(b"\\\\")?,
            '\n' => out.write_all(b"\\n")?,
            '\r' => out.write_all(b"\\r")?,
            '\t' => out.write_all(b"\\t")?,
            c if c.is_control() => write!(out, "\\u{:04x}", u32::from(c))?,
            c => write!(out, "{c}")?,
        }
    }
    out.write_all(b"\"")
}
