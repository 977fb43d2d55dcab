//! Translates Jepsen's operations and answers.
//!
//! `:read` and `:add` occur with several kinds of objects. They become [`Operation::Read`] and
//! [`Operation::Add`] at first. At the end of the file, the kind of each object is known, and
//! [`settle`] corrects the calls.

use super::edn::EdnValue;
use super::objects::{ImportedObjectKind, ObjectKindConstraint, ObjectKinds};
use super::value::{
    account, elements, field, integer, is_micros, keyed, micros, pair, register_value, scalar,
    scalars, text_of, to_json, tuple,
};
use crate::operation::micro::difference;
use crate::{Answer, Call, MicroOp, Operation, OperationKind, Outcome, Scalar, TableRow};

/// The provisional key of the only object in a file without keys. [`settle`] renames it.
const ONLY: &str = "register";

/// The provisional kind for an operation's name; `None` if the name is unknown.
fn kind_of(f: &str) -> Option<OperationKind> {
    Some(match f {
        // Key-value stores use `get` and `put`.
        "read" | "get" => OperationKind::Read,
        "write" | "put" => OperationKind::Write,
        "cas" => OperationKind::Cas,
        "append" => OperationKind::Append,
        // Maelstrom's nodes spread a message as an element of a set.
        "add" | "broadcast" => OperationKind::Add,
        "remove" => OperationKind::Remove,
        "contains" => OperationKind::Contains,
        "inc" | "increment" | "dec" | "decrement" => OperationKind::Increment,
        "enqueue" => OperationKind::Enqueue,
        "dequeue" => OperationKind::Dequeue,
        "drain" => OperationKind::Drain,
        "push" => OperationKind::Push,
        "pop" => OperationKind::Pop,
        "acquire" => OperationKind::AcquirePermits,
        "release" => OperationKind::ReleasePermits,
        "generate" => OperationKind::Generate,
        "transfer" => OperationKind::Transfer,
        "txn" => OperationKind::Txn,
        "echo" => OperationKind::Custom,
        _ => return None,
    })
}

pub(super) fn is_known(f: &str) -> bool {
    kind_of(f).is_some()
}

pub(super) fn completes(f: &str, operation: &Operation) -> bool {
    match operation {
        // Some clients give transactions other names, or none.
        Operation::Txn { .. } => matches!(f, "txn" | "read" | "write" | ""),
        Operation::Advance { .. } => f == "add",
        // Jepsen's `kafka` workload may wrap a single step in a transaction.
        Operation::Custom { name, .. } => f == name || f == "txn" && name != "echo",
        other => kind_of(f) == Some(other.kind()),
    }
}

/// The operation of an invocation; `None` if its name is unknown.
pub(crate) fn operation(f: &str, value: &EdnValue) -> Result<Option<Operation>, String> {
    if matches!(f, "" | "read" | "write") && is_micros(value) {
        return micros(value).map(asked).map(Some);
    }
    kind_of(f).map(|kind| of_kind(kind, f, value)).transpose()
}

/// A transaction of these steps, without what its reads saw.
pub(super) fn asked(micros: Vec<MicroOp>) -> Operation {
    let micros = micros.iter().map(MicroOp::asked).collect();
    Operation::Txn { micros }
}

pub(super) fn answered(micros: Vec<MicroOp>, operation: &Operation) -> Result<Answer, String> {
    let steps = match operation {
        Operation::Txn { micros } => micros.as_slice(),
        _ => &[],
    };
    match difference(&micros, steps) {
        Some(difference) => Err(difference),
        None => Ok(Answer::Txn(micros)),
    }
}

#[rustfmt::skip]
fn of_kind(kind: OperationKind, f: &str, value: &EdnValue) -> Result<Operation, String> {
    Ok(match kind {
        OperationKind::Read => Operation::Read { key: key_of(value, ONLY)? },
        OperationKind::Add if *value == EdnValue::Nil => Operation::Advance { key: ONLY.into() },
        OperationKind::Write => {
            let (key, value) = key_and_value(value, ONLY)?;
            Operation::Write { key, value: register_value(value) }
        }
        OperationKind::Custom => Operation::Custom { name: f.to_owned(), value: to_json(value) },
        OperationKind::Append => with(value, ONLY, f, |key, value| Operation::Append { key, value })?,
        OperationKind::Add => with(value, ONLY, f, |key, value| Operation::Add { key, value })?,
        OperationKind::Remove => with(value, ONLY, f, |key, value| Operation::Remove { key, value })?,
        OperationKind::Contains => with(value, ONLY, f, |key, value| Operation::Contains { key, value })?,
        OperationKind::Enqueue => with(value, "queue", f, |key, value| Operation::Enqueue { key, value })?,
        OperationKind::Push => with(value, "stack", f, |key, value| Operation::Push { key, value })?,
        OperationKind::Dequeue => Operation::Dequeue { key: key_of(value, "queue")? },
        OperationKind::Drain => Operation::Drain { key: key_of(value, "queue")? },
        OperationKind::Pop => Operation::Pop { key: key_of(value, "stack")? },
        OperationKind::AcquirePermits => Operation::AcquirePermits { key: lock_of(value)?, permits: 1 },
        OperationKind::ReleasePermits => {
            Operation::ReleasePermits { key: lock_of(value)?, permits: 1, token: None }
        }
        OperationKind::Generate => Operation::Generate { key: key_of(value, "ids")? },
        OperationKind::Cas => cas(value)?,
        OperationKind::Increment => increment(f, value)?,
        OperationKind::Transfer => transfer(value)?,
        OperationKind::Txn => asked(micros(value)?),
        other => return Err(format!("{other} is none of Jepsen's")),
    })
}

/// Parses an operation with the value `value` or `[key value]`.
fn with(
    value: &EdnValue,
    only: &str,
    f: &str,
    operation: impl Fn(Scalar, Scalar) -> Operation,
) -> Result<Operation, String> {
    let (key, value) = key_and_value(value, only)?;
    let value = scalar(value).map_err(|e| format!("a {f} of {e}"))?;
    Ok(operation(key, value))
}

fn key_of(value: &EdnValue, only: &str) -> Result<Scalar, String> {
    keyed(value)?.map_or_else(|| Ok(only.into()), |(key, _)| scalar(key))
}

/// The lock in `[key …]`. Without a key, clients write various values.
fn lock_of(value: &EdnValue) -> Result<Scalar, String> {
    match pair(value) {
        Some((key, EdnValue::Nil)) => scalar(key),
        _ => tuple(value).map_or_else(|| Ok("lock".into()), |(key, _)| scalar(key)),
    }
}

/// Splits `[key value]`. A list of any other length is a value without a key.
fn key_and_value<'a>(value: &'a EdnValue, only: &str) -> Result<(Scalar, &'a EdnValue), String> {
    pair(value).map_or_else(
        || Ok((only.into(), value)),
        |(key, value)| Ok((scalar(key)?, value)),
    )
}

fn cas(value: &EdnValue) -> Result<Operation, String> {
    let (key, value) = match (tuple(value), pair(value)) {
        (Some((key, both)), _) => (scalar(key)?, both),
        // `[key [from to]]`
        (None, Some((key, both))) if pair(both).is_some() => (scalar(key)?, both),
        _ => (ONLY.into(), value),
    };
    let Some((from, to)) = pair(value) else {
        return Err("the value of a cas must be [from to], or [key [from to]]".into());
    };
    let (from, to) = (register_value(from), register_value(to));
    Ok(Operation::Cas { key, from, to })
}

fn increment(f: &str, value: &EdnValue) -> Result<Operation, String> {
    let (key, value) = key_and_value(value, ONLY)?;
    let by = match value {
        EdnValue::Nil => 1,
        value => integer(value).map_err(|e| format!("an {f} by {e}"))?,
    };
    let by = if f.starts_with("dec") {
        by.checked_neg()
    } else {
        Some(by)
    };
    let by = by.ok_or("a number that has no negative of 64 bits")?;
    Ok(Operation::Increment { key, by })
}

fn transfer(value: &EdnValue) -> Result<Operation, String> {
    let (key, value) = key_and_value(value, ONLY)?;
    let EdnValue::Map(map) = value else {
        return Err("the value of a transfer must be {:from … :to … :amount …}".into());
    };
    let part = |name| {
        let part = field(map, name).ok_or_else(|| format!("a transfer without :{name}"))?;
        Ok::<_, String>((name, part))
    };
    let whom = |(name, part)| account(part).map_err(|e| format!("a transfer with :{name} {e}"));
    let (_, amount) = part("amount")?;
    Ok(Operation::Transfer {
        key,
        from: whom(part("from")?)?,
        to: whom(part("to")?)?,
        amount: integer(amount).map_err(|e| format!("a transfer of {e}"))?,
    })
}

/// Which kinds of objects have this operation.
pub(crate) fn sign_of(operation: &Operation) -> Option<(&Scalar, ObjectKindConstraint)> {
    let sign = match operation {
        Operation::Write {
            value: Scalar::Int(_),
            ..
        } => ObjectKindConstraint::WRITTEN,
        Operation::Write { .. } => ObjectKindConstraint::WRITTEN_TEXT,
        Operation::Cas { .. } => ObjectKindConstraint::COMPARED,
        Operation::Append {
            value: Scalar::Int(_),
            ..
        } => ObjectKindConstraint::APPENDED,
        Operation::Append { .. } => ObjectKindConstraint::APPENDED_TEXT,
        Operation::Increment { .. } => ObjectKindConstraint::COUNTED,
        Operation::Transfer { .. } => ObjectKindConstraint::TRANSFERRED,
        Operation::Advance { .. } => ObjectKindConstraint::ADVANCED,
        Operation::Add {
            value: Scalar::Int(_),
            ..
        } => ObjectKindConstraint::ADDED,
        Operation::Add { .. } | Operation::Remove { .. } | Operation::Contains { .. } => {
            ObjectKindConstraint::ELEMENT
        }
        _ => return None,
    };
    operation.key().map(|key| (key, sign))
}

/// The answer of a successful completion, and which kinds of objects can give it.
pub(crate) fn answer(
    f: &str,
    operation: &Operation,
    value: &EdnValue,
    objects: &ObjectKinds,
) -> Result<(Answer, Option<ObjectKindConstraint>), String> {
    let plain = |answer| Ok((answer, None));
    // Answers other than reads may also have a key.
    let flag = pair(value).map_or(value, |(_, half)| half);
    match operation {
        Operation::Read { key } => match (f, read_of(key, f, value, objects)?) {
            // Key-value stores return the empty text for an absent key.
            ("get", (Answer::Value(Some(Scalar::Text(text))), _)) if text.is_empty() => {
                Ok((Answer::Value(None), Some(ObjectKindConstraint::NOTHING)))
            }
            (_, read) => Ok(read),
        },
        Operation::Dequeue { key } => {
            plain(Answer::Value(single(whole(key, "queue", f, value)?, f)?))
        }
        Operation::Pop { key } => plain(Answer::Value(single(whole(key, "stack", f, value)?, f)?)),
        Operation::Generate { key } => match single(whole(key, "ids", f, value)?, f)? {
            None => Err("a generate that returned nil".into()),
            id => plain(Answer::Value(id)),
        },
        Operation::Drain { key } => match drained(key, f, value)? {
            EdnValue::Nil => plain(Answer::Values(Vec::new())),
            value => plain(Answer::Values(
                scalars(value).map_err(|e| format!("a drain of {e}"))?,
            )),
        },
        Operation::Contains { .. } => match flag {
            EdnValue::Bool(yes) => plain(Answer::Flag(*yes)),
            _ => Err("a contains must return true or false".into()),
        },
        Operation::Add { .. } | Operation::Remove { .. } if matches!(flag, EdnValue::Bool(_)) => {
            plain(Answer::Flag(*flag == EdnValue::Bool(true)))
        }
        Operation::Custom { .. } => plain(Answer::Custom(echoed(value))),
        Operation::Advance { .. } => row(flag).map(|row| (Answer::Row(row), None)),
        Operation::Txn { .. } => plain(answered(micros(value)?, operation)?),
        // Clients return various values here: the new value, a lease, the client itself.
        Operation::Increment { .. }
        | Operation::AcquirePermits { .. }
        | Operation::ReleasePermits { .. } => plain(Answer::Done),
        // A completion may omit the argument, but must not change it.
        _ => match (value, self::operation(f, value)) {
            (EdnValue::Nil, _) => plain(Answer::Done),
            _ if tuple(value).is_some_and(|(_, said)| *said == EdnValue::Nil) => {
                plain(Answer::Done)
            }
            (_, Ok(Some(said))) if said == *operation => plain(Answer::Done),
            (_, Ok(Some(said))) => Err(format!("invoked as {operation}, but {said} completes")),
            (_, Ok(None)) => Err(format!("invoked as {operation}, but a {f} completes")),
            (_, Err(e)) => Err(e),
        },
    }
}

/// Maelstrom records the whole body of an `echo_ok` message.
fn echoed(answer: &EdnValue) -> serde_json::Value {
    match answer {
        EdnValue::Map(body) => to_json(field(body, "echo").unwrap_or(&EdnValue::Nil)),
        other => to_json(other),
    }
}

/// Whether this is a read of the only object of a file without keys.
pub(super) fn is_unkeyed_read(operation: &Operation) -> bool {
    matches!(operation, Operation::Read { key } if is_unkeyed(key))
}

/// Whether this is the provisional key of the only object of a file without keys.
pub(super) fn is_unkeyed(key: &Scalar) -> bool {
    is(key, ONLY)
}

fn is(key: &Scalar, text: &str) -> bool {
    matches!(key, Scalar::Text(key) if **key == *text)
}

/// The answer without the key, which must be that of the invocation.
fn whole<'a>(
    key: &Scalar,
    only: &str,
    f: &str,
    value: &'a EdnValue,
) -> Result<&'a EdnValue, String> {
    if is(key, only) && tuple(value).is_none() {
        return Ok(value);
    }
    let Some((of, value)) = keyed(value)? else {
        return Ok(value);
    };
    match scalar(of)? == *key {
        true => Ok(value),
        false => Err(format!(
            "a {f} of {key} completes as one of {}",
            scalar(of)?
        )),
    }
}

/// The answer of a drain, from which some clients omit the key.
fn drained<'a>(key: &Scalar, f: &str, value: &'a EdnValue) -> Result<&'a EdnValue, String> {
    match whole(key, "queue", f, value) {
        Ok(all) if *all == EdnValue::Nil || elements(all).is_some() => Ok(all),
        other if tuple(value).is_some() => other,
        _ => Ok(value),
    }
}

/// The answer of a read. Some clients omit the key from a list, and a list of two elements looks like
/// a key with a value. So the first interpretation that fits the kind of object is used.
fn read_of(
    key: &Scalar,
    f: &str,
    value: &EdnValue,
    objects: &ObjectKinds,
) -> Result<(Answer, Option<ObjectKindConstraint>), String> {
    if objects.holds_documents(key) {
        let value = single(whole(key, ONLY, f, value)?, f)?;
        return Ok((Answer::Value(value), Some(ObjectKindConstraint::DOCUMENT)));
    }
    let with_key = whole(key, ONLY, f, value).and_then(read);
    let fits = |read: &Result<(Answer, Option<ObjectKindConstraint>), String>| match read {
        Ok((_, Some(sign))) => objects.fits(key, *sign),
        _ => false,
    };
    // A register does not return two elements, so this must be a pair with another key.
    let other_key = || pair(value).is_some() && objects.fits(key, ObjectKindConstraint::COMPARED);
    if tuple(value).is_some() || elements(value).is_none() || other_key() || fits(&with_key) {
        return with_key;
    }
    let bare = read(value);
    if fits(&bare) { bare } else { with_key }
}

fn single(value: &EdnValue, f: &str) -> Result<Option<Scalar>, String> {
    match value {
        EdnValue::Nil => Ok(None),
        value => scalar(value).map(Some).map_err(|e| format!("a {f} of {e}")),
    }
}

/// The answer of a read without a key, and which kinds of objects can give it.
fn read(value: &EdnValue) -> Result<(Answer, Option<ObjectKindConstraint>), String> {
    let (answer, sign) = match value {
        EdnValue::Nil => (Answer::Value(None), ObjectKindConstraint::NOTHING),
        EdnValue::Map(accounts) => {
            let pair = |(name, balance): (&EdnValue, &super::edn::EdnForm)| {
                let balance = match &balance.value {
                    EdnValue::Nil => None,
                    value => Some(integer(value).map_err(|e| format!("a balance of {e}"))?),
                };
                let name = account(name).map_err(|e| format!("an account that is {e}"))?;
                Ok::<_, String>((name, balance))
            };
            let accounts = accounts.iter().map(pair).collect::<Result<_, _>>()?;
            (Answer::Balances(accounts), ObjectKindConstraint::ACCOUNTS)
        }
        list => match elements(list) {
            Some(elements) if elements.is_empty() => {
                (Answer::Values(Vec::new()), ObjectKindConstraint::EMPTY)
            }
            Some(elements) if elements.first().is_some_and(|first| is_row(first)) => {
                let rows = elements.into_iter().map(row).collect::<Result<_, _>>()?;
                (Answer::Rows(rows), ObjectKindConstraint::ROWS)
            }
            Some(_) => {
                let values = scalars(list).map_err(|e| format!("a read of {e}"))?;
                let is_number = |value: &Scalar| matches!(value, Scalar::Int(_));
                let sign = if values.iter().all(is_number) {
                    ObjectKindConstraint::NUMBERS
                } else {
                    ObjectKindConstraint::LIST
                };
                (Answer::Values(values), sign)
            }
            None => {
                let value = scalar(list).map_err(|e| format!("a read of {e}"))?;
                let number = matches!(value, Scalar::Int(_));
                let sign = if number {
                    ObjectKindConstraint::NUMBER
                } else {
                    ObjectKindConstraint::TEXT
                };
                (Answer::Value(Some(value)), sign)
            }
        },
    };
    Ok((answer, Some(sign)))
}

fn is_row(value: &EdnValue) -> bool {
    let has = |map, name| field(map, name).is_some();
    matches!(value, EdnValue::Map(map) if has(map, "val") || has(map, "sts"))
}

/// Parses a row of a table in the format of CockroachDB's *monotonic* test.
fn row(value: &EdnValue) -> Result<TableRow, String> {
    let EdnValue::Map(map) = value else {
        return Err("a row must be a map with :val and :sts".into());
    };
    let number = |name| match field(map, name) {
        Some(EdnValue::Int(n)) => Ok(*n),
        _ => Err(format!("a row must have :{name}, an integer of 64 bits")),
    };
    let timestamp = u64::try_from(number("sts")?).map_err(|_| "a row with a negative :sts")?;
    Ok(TableRow {
        value: number("val")?,
        timestamp,
    })
}

/// Corrects the operation and the answer of a call, once the kind of its object is known.
pub(crate) fn settle(call: &mut Call, object: impl Fn(&Scalar) -> ImportedObjectKind) {
    let Some(key) = call.operation.key() else {
        return;
    };
    let settles = matches!(
        call.operation.kind(),
        OperationKind::Read
            | OperationKind::Write
            | OperationKind::Cas
            | OperationKind::Append
            | OperationKind::Add
            | OperationKind::Remove
            | OperationKind::Contains
            | OperationKind::Increment
            | OperationKind::Transfer
            | OperationKind::Advance
    );
    if !settles {
        return;
    }
    let object = object(key);
    let key = match is(key, ONLY) {
        true => object.name().into(),
        false => key.clone(),
    };
    rename(&mut call.operation, object, key);
    if object == ImportedObjectKind::Text {
        as_text(call);
    }
    if let Outcome::Ok(answer) = &mut call.outcome {
        let lists = matches!(object, ImportedObjectKind::Set | ImportedObjectKind::List);
        match answer {
            Answer::Value(None) if lists => *answer = Answer::Values(Vec::new()),
            // A counter that was never incremented may not exist yet.
            Answer::Value(count @ None) if object == ImportedObjectKind::Counter => {
                *count = Some(Scalar::Int(0));
            }
            Answer::Values(_) if object == ImportedObjectKind::Table => {
                *answer = Answer::Rows(Vec::new())
            }
            // Older tests of Jepsen read the balances as a vector, by account number.
            Answer::Values(balances) if object == ImportedObjectKind::Bank => {
                let accounts = (0..)
                    .zip(balances.iter())
                    .map(|(account, balance)| (Scalar::Int(account), balance.to_json().as_i64()));
                *answer = Answer::Balances(accounts.collect());
            }
            _ => {}
        }
    }
}

/// Removes the quotes that [`scalar`] adds to some texts, since parts of a text must not have them.
fn as_text(call: &mut Call) {
    let plain = |value: &mut Scalar| {
        if let Some(text) = text_of(value) {
            *value = text.into();
        }
    };
    if let Operation::Write { value, .. } | Operation::Append { value, .. } = &mut call.operation {
        plain(value);
    }
    if let Outcome::Ok(Answer::Value(Some(value))) = &mut call.outcome {
        plain(value);
    }
}

fn rename(operation: &mut Operation, object: ImportedObjectKind, name: Scalar) {
    match operation {
        Operation::Read { .. } => {
            *operation = match object {
                ImportedObjectKind::Register | ImportedObjectKind::Text => {
                    Operation::Read { key: name }
                }
                ImportedObjectKind::Set => Operation::Members { key: name },
                ImportedObjectKind::Counter => Operation::Count { key: name },
                ImportedObjectKind::List => Operation::Elements { key: name },
                ImportedObjectKind::Bank => Operation::Balances { key: name },
                ImportedObjectKind::Table => Operation::Rows { key: name },
            }
        }
        Operation::Write { value, .. } if object == ImportedObjectKind::Set => {
            let value = value.clone();
            *operation = Operation::Add { key: name, value };
        }
        Operation::Add {
            value: Scalar::Int(by),
            ..
        } if object == ImportedObjectKind::Counter => {
            let by = *by;
            *operation = Operation::Increment { key: name, by };
        }
        Operation::Write { key, .. }
        | Operation::Cas { key, .. }
        | Operation::Append { key, .. }
        | Operation::Add { key, .. }
        | Operation::Remove { key, .. }
        | Operation::Contains { key, .. }
        | Operation::Increment { key, .. }
        | Operation::Transfer { key, .. }
        | Operation::Advance { key } => *key = name,
        _ => {}
    }
}
