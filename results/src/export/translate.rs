//! Translates operations and answers to Jepsen's vocabulary, and writes them as EDN or JSON.

use std::io::{self, Write};

use serde_json::Value as Json;

use crate::import::edn::{EdnForm, EdnValue, OrderedFloat};
use crate::import::{ImportedObjectKind, is_portable_keyword};
use crate::{Answer, MicroOp, Operation, ReadObservation, Reason, Scalar, TableRow};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeywordStyle {
    Edn,
    /// Keywords are written as strings, since JSON has no keywords.
    Json,
}

impl KeywordStyle {
    /// Encodes `name` as an EDN keyword if possible, and otherwise as a string.
    pub(super) fn encode_keyword(self, name: &str) -> EdnValue {
        match self {
            Self::Edn if is_portable_keyword(name) => EdnValue::Keyword(name.to_owned()),
            _ => EdnValue::Text(name.into()),
        }
    }

    fn encode_scalar(self, scalar: &Scalar) -> EdnValue {
        match scalar {
            Scalar::Int(n) => EdnValue::Int(*n),
            Scalar::Text(_) => self.encode_document(&scalar.to_json()),
        }
    }

    fn encode_document(self, value: &Json) -> EdnValue {
        let form = |value| EdnForm::unlocated(self.encode_document(value));
        let text = |text: &str| match text.strip_prefix(':') {
            Some(name) if self == Self::Edn => self.encode_keyword(name),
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
                    .map(|(name, field)| (text(name), form(field)))
                    .collect(),
            ),
        }
    }

    /// Encodes an account name as a map key. JSON allows only strings there.
    fn encode_account(self, scalar: &Scalar) -> EdnValue {
        match self {
            Self::Edn => self.encode_scalar(scalar),
            Self::Json => EdnValue::Text(scalar.to_string()),
        }
    }

    /// Encodes a reason as `[code]` or `[code text]`.
    pub(super) fn encode_reason(self, reason: &Reason) -> EdnValue {
        let code = match self {
            Self::Edn => self.encode_keyword(&reason.code),
            Self::Json => EdnValue::Text(format!(":{}", reason.code)),
        };
        match reason.text.as_str() {
            "" => edn_vector([code]),
            text => edn_vector([code, EdnValue::Text(text.into())]),
        }
    }

    pub(super) fn write_value(self, out: &mut dyn Write, value: &EdnValue) -> io::Result<()> {
        let (nil, after_element, after_name, after_field) = match self {
            Self::Edn => ("nil", " ", " ", ", "),
            Self::Json => ("null", ",", ":", ","),
        };
        match (value, self) {
            (EdnValue::Nil, _) => out.write_all(nil.as_bytes()),
            (EdnValue::Bool(flag), _) => write!(out, "{flag}"),
            (EdnValue::Int(n), _) => write!(out, "{n}"),
            (EdnValue::Float(OrderedFloat(n)), _) => write!(out, "{n:?}"),
            (EdnValue::Exact(n), _) => write!(out, "{n}"),
            (EdnValue::Keyword(name), Self::Edn) => write!(out, ":{name}"),
            (EdnValue::Text(text), Self::Edn) => write_edn_text(out, text),
            (EdnValue::Text(text), Self::Json) => Ok(serde_json::to_writer(out, text)?),
            (EdnValue::Vector(forms), _) => {
                out.write_all(b"[")?;
                for (position, form) in forms.iter().enumerate() {
                    if position > 0 {
                        out.write_all(after_element.as_bytes())?;
                    }
                    self.write_value(out, &form.value)?;
                }
                out.write_all(b"]")
            }
            (EdnValue::Map(map), _) => {
                out.write_all(b"{")?;
                for (position, (name, form)) in map.iter().enumerate() {
                    if position > 0 {
                        out.write_all(after_field.as_bytes())?;
                    }
                    self.write_value(out, name)?;
                    out.write_all(after_name.as_bytes())?;
                    self.write_value(out, &form.value)?;
                }
                out.write_all(b"}")
            }
            (EdnValue::Tagged(tag, form), Self::Edn) => {
                write!(out, "#{tag} ")?;
                self.write_value(out, &form.value)
            }
            (other, _) => {
                let reason =
                    format!("unexpected value {other:?} in a history; please report this bug");
                Err(io::Error::other(reason))
            }
        }
    }

    fn encode_map(self, fields: [(&str, EdnValue); 3]) -> EdnValue {
        let fields =
            fields.map(|(name, value)| (self.encode_keyword(name), EdnForm::unlocated(value)));
        EdnValue::Map(fields.into_iter().collect())
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct JepsenDialect {
    pub(super) style: KeywordStyle,
    /// Whether the history has only one object. Knossos and elle-cli then need values without keys,
    /// so the key goes into a separate field, which they ignore.
    pub(super) one_object: bool,
}

impl JepsenDialect {
    /// The value of the event's separate `key` field. Returns `None` if no such field is needed:
    /// the operation uses the default key, or its key is written as part of `[key value]`.
    pub(super) fn separate_key_field(self, operation: &Operation) -> Option<EdnValue> {
        let key = operation.key().filter(|_| self.one_object)?;
        let (_, default_key) = name_and_default_key(operation)?;
        (*key != Scalar::from(default_key)).then(|| self.style.encode_scalar(key))
    }
}

fn edn_vector(values: impl IntoIterator<Item = EdnValue>) -> EdnValue {
    EdnValue::Vector(values.into_iter().map(EdnForm::unlocated).collect())
}

/// Returns Jepsen's name for the operation (its `:f`), and the key that is implied if an event
/// names none. Returns `None` if Jepsen has no such operation.
#[rustfmt::skip]
pub(super) fn name_and_default_key(operation: &Operation) -> Option<(&'static str, &'static str)> {
    let on_object = |f, object: ImportedObjectKind| Some((f, object.name()));
    match operation {
        Operation::Read { .. } => on_object("read", ImportedObjectKind::Register),
        Operation::Write { .. } => on_object("write", ImportedObjectKind::Register),
        Operation::Cas { .. } => on_object("cas", ImportedObjectKind::Register),
        Operation::Append { .. } => on_object("append", ImportedObjectKind::List),
        Operation::Elements { .. } => on_object("read", ImportedObjectKind::List),
        Operation::Add { .. } => on_object("add", ImportedObjectKind::Set),
        Operation::Remove { .. } => on_object("remove", ImportedObjectKind::Set),
        Operation::Contains { .. } => on_object("contains", ImportedObjectKind::Set),
        Operation::Members { .. } => on_object("read", ImportedObjectKind::Set),
        Operation::Increment { .. } => on_object("increment", ImportedObjectKind::Counter),
        Operation::Count { .. } => on_object("read", ImportedObjectKind::Counter),
        Operation::Transfer { .. } => on_object("transfer", ImportedObjectKind::Bank),
        Operation::Balances { .. } => on_object("read", ImportedObjectKind::Bank),
        Operation::Advance { .. } => on_object("add", ImportedObjectKind::Table),
        Operation::Rows { .. } => on_object("read", ImportedObjectKind::Table),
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

pub(super) fn invocation_value(dialect: JepsenDialect, operation: &Operation) -> EdnValue {
    let style = dialect.style;
    let value = match operation {
        Operation::Write { value, .. }
        | Operation::Append { value, .. }
        | Operation::Add { value, .. }
        | Operation::Remove { value, .. }
        | Operation::Contains { value, .. }
        | Operation::Enqueue { value, .. }
        | Operation::Push { value, .. } => style.encode_scalar(value),
        Operation::Cas { from, to, .. } => {
            edn_vector([style.encode_scalar(from), style.encode_scalar(to)])
        }
        Operation::Increment { by, .. } => EdnValue::Int(*by),
        Operation::Transfer {
            from, to, amount, ..
        } => style.encode_map([
            ("from", style.encode_scalar(from)),
            ("to", style.encode_scalar(to)),
            ("amount", EdnValue::Int(*amount)),
        ]),
        Operation::Txn { micros } => encode_steps(style, micros),
        _ => EdnValue::Nil,
    };
    attach_key(dialect, operation, value)
}

pub(super) fn completion_value(
    dialect: JepsenDialect,
    operation: &Operation,
    answer: &Answer,
) -> EdnValue {
    let style = dialect.style;
    let scalars =
        |values: &[Scalar]| edn_vector(values.iter().map(|value| style.encode_scalar(value)));
    let value = match answer {
        Answer::Done | Answer::Ticket(_) | Answer::Grant(_) | Answer::Custom(_) => {
            return invocation_value(dialect, operation);
        }
        Answer::Value(value) => value
            .as_ref()
            .map_or(EdnValue::Nil, |v| style.encode_scalar(v)),
        Answer::Values(values) => scalars(values),
        Answer::Txn(micros) => encode_steps(style, micros),
        // Unreachable in practice: Jepsen has no table transactions, so `check_round_trip` has
        // already rejected the history.
        Answer::TableTxn(_) => EdnValue::Nil,
        // Flags and single rows are written without a key, so return before `attach_key`.
        Answer::Flag(flag) => return EdnValue::Bool(*flag),
        Answer::Row(row) => return encode_row(style, *row),
        Answer::Rows(rows) => edn_vector(rows.iter().map(|row| encode_row(style, *row))),
        Answer::Balances(accounts) => {
            let account = |(name, balance): &(Scalar, Option<i64>)| {
                let balance = balance.map_or(EdnValue::Nil, EdnValue::Int);
                (style.encode_account(name), EdnForm::unlocated(balance))
            };
            EdnValue::Map(accounts.iter().map(account).collect())
        }
    };
    attach_key(dialect, operation, value)
}

/// Returns `[key value]`, or only the value if the key is the default or has its own field. In EDN,
/// the pair is tagged as a `jepsen.independent` tuple, so that a reader without support for tuples
/// rejects it instead of mistaking it for a value.
fn attach_key(dialect: JepsenDialect, operation: &Operation, value: EdnValue) -> EdnValue {
    let (Some(key), Some((_, default_key))) = (operation.key(), name_and_default_key(operation))
    else {
        return value;
    };
    if dialect.one_object || *key == Scalar::from(default_key) {
        return value;
    }
    let pair = edn_vector([dialect.style.encode_scalar(key), value]);
    match dialect.style {
        KeywordStyle::Edn => EdnValue::Tagged(
            "jepsen.independent/tuple".into(),
            Box::new(EdnForm::unlocated(pair)),
        ),
        KeywordStyle::Json => pair,
    }
}

fn encode_steps(style: KeywordStyle, micros: &[MicroOp]) -> EdnValue {
    let step = |micro: &MicroOp| {
        let (name, value) = match micro {
            MicroOp::Read { seen, .. } => ("r", encode_observation(style, seen)),
            MicroOp::Append { value, .. } => ("append", style.encode_scalar(value)),
            MicroOp::Write { value, .. } => ("w", style.encode_scalar(value)),
        };
        edn_vector([
            style.encode_keyword(name),
            style.encode_scalar(micro.key()),
            value,
        ])
    };
    edn_vector(micros.iter().map(step))
}

fn encode_observation(style: KeywordStyle, seen: &ReadObservation) -> EdnValue {
    match seen {
        ReadObservation::Nothing => EdnValue::Nil,
        ReadObservation::Value(value) => style.encode_scalar(value),
        ReadObservation::List(values) => {
            edn_vector(values.iter().map(|value| style.encode_scalar(value)))
        }
    }
}

/// Encodes a row in the format of CockroachDB's *monotonic* test.
fn encode_row(style: KeywordStyle, row: TableRow) -> EdnValue {
    // A timestamp that does not fit into an `i64` is clamped. `check_round_trip` then notices the
    // changed value and fails the export.
    let timestamp = i64::try_from(row.timestamp).unwrap_or(i64::MAX);
    let fields = [("val", row.value), ("sts", timestamp)];
    let field = |(name, n)| {
        (
            style.encode_keyword(name),
            EdnForm::unlocated(EdnValue::Int(n)),
        )
    };
    EdnValue::Map(fields.into_iter().map(field).collect())
}

/// Writes a quoted string. Control characters are escaped, since they could move a terminal's cursor.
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
