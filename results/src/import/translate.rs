//! Translates Jepsen's operations and answers.
//!
//! `:read` and `:add` occur with several kinds of objects. They become [`Operation::Read`] and
//! [`Operation::Add`] at first. At the end of the file, the kind of each object is known, and
//! [`resolve_call_kind`] corrects the calls.

use super::edn::EdnValue;
use super::objects::{
    ImportedObjectKind, ObjectKindConstraint, ObjectKinds, UNKEYED, is_key_named, is_unkeyed,
};
use super::value::{
    as_elements, as_pair, as_tuple, get_field, is_step_list, original_text, parse_account,
    parse_integer, parse_register_value, parse_scalar, parse_scalars, parse_steps, split_key,
    to_json,
};
use crate::operation::micro::describe_mismatch;
use crate::{Answer, Call, MicroOp, Operation, OperationKind, Outcome, Scalar, TableRow};

/// The kind of operation that Jepsen's name `f` denotes; `None` if the name is unknown. The kind
/// may be corrected later, once the kind of object is known.
fn provisional_kind(f: &str) -> Option<OperationKind> {
    Some(match f {
        // Key-value stores use `get` and `put`.
        "read" | "get" => OperationKind::Read,
        "write" | "put" => OperationKind::Write,
        "cas" => OperationKind::Cas,
        "append" => OperationKind::Append,
        // Maelstrom's `broadcast` workload is modelled as adding the message to a set.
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

pub(super) fn is_known_operation(f: &str) -> bool {
    provisional_kind(f).is_some()
}

/// Whether a completion named `f` can belong to `operation`.
pub(super) fn can_complete(f: &str, operation: &Operation) -> bool {
    match operation {
        // Some clients give transactions other names, or none.
        Operation::Txn { .. } => matches!(f, "txn" | "read" | "write" | ""),
        Operation::Advance { .. } => f == "add",
        // Jepsen's `kafka` workload may wrap a single step in a transaction.
        Operation::Custom { name, .. } => f == name || f == "txn" && name != "echo",
        other => provisional_kind(f) == Some(other.kind()),
    }
}

/// The operation of an invocation; `None` if its name is unknown.
pub(crate) fn parse_operation(f: &str, value: &EdnValue) -> Result<Option<Operation>, String> {
    if matches!(f, "" | "read" | "write") && is_step_list(value) {
        return parse_steps(value).map(txn_invocation).map(Some);
    }
    provisional_kind(f)
        .map(|kind| parse_operation_of_kind(kind, f, value))
        .transpose()
}

/// Builds the invocation of a transaction: its steps without the results of reads.
pub(super) fn txn_invocation(micros: Vec<MicroOp>) -> Operation {
    let micros = micros.iter().map(MicroOp::asked).collect();
    Operation::Txn { micros }
}

pub(super) fn checked_txn_answer(
    micros: Vec<MicroOp>,
    operation: &Operation,
) -> Result<Answer, String> {
    let steps = match operation {
        Operation::Txn { micros } => micros.as_slice(),
        _ => &[],
    };
    match describe_mismatch(&micros, steps) {
        Some(difference) => Err(difference),
        None => Ok(Answer::Txn(micros)),
    }
}

#[rustfmt::skip]
fn parse_operation_of_kind(kind: OperationKind, f: &str, value: &EdnValue) -> Result<Operation, String> {
    Ok(match kind {
        OperationKind::Read => Operation::Read { key: parse_key(value, UNKEYED)? },
        OperationKind::Add if *value == EdnValue::Nil => Operation::Advance { key: UNKEYED.into() },
        OperationKind::Write => {
            let (key, value) = split_key_or_default(value, UNKEYED)?;
            Operation::Write { key, value: parse_register_value(value) }
        }
        OperationKind::Custom => Operation::Custom { name: f.to_owned(), value: to_json(value) },
        OperationKind::Append => parse_keyed_operation(value, UNKEYED, f, |key, value| Operation::Append { key, value })?,
        OperationKind::Add => parse_keyed_operation(value, UNKEYED, f, |key, value| Operation::Add { key, value })?,
        OperationKind::Remove => parse_keyed_operation(value, UNKEYED, f, |key, value| Operation::Remove { key, value })?,
        OperationKind::Contains => parse_keyed_operation(value, UNKEYED, f, |key, value| Operation::Contains { key, value })?,
        OperationKind::Enqueue => parse_keyed_operation(value, "queue", f, |key, value| Operation::Enqueue { key, value })?,
        OperationKind::Push => parse_keyed_operation(value, "stack", f, |key, value| Operation::Push { key, value })?,
        OperationKind::Dequeue => Operation::Dequeue { key: parse_key(value, "queue")? },
        OperationKind::Drain => Operation::Drain { key: parse_key(value, "queue")? },
        OperationKind::Pop => Operation::Pop { key: parse_key(value, "stack")? },
        OperationKind::AcquirePermits => Operation::AcquirePermits { key: parse_lock_key(value)?, permits: 1 },
        OperationKind::ReleasePermits => {
            Operation::ReleasePermits { key: parse_lock_key(value)?, permits: 1, token: None }
        }
        OperationKind::Generate => Operation::Generate { key: parse_key(value, "ids")? },
        OperationKind::Cas => parse_cas(value)?,
        OperationKind::Increment => parse_increment(f, value)?,
        OperationKind::Transfer => parse_transfer(value)?,
        OperationKind::Txn => txn_invocation(parse_steps(value)?),
        other => return Err(format!("unknown Jepsen operation {other}")),
    })
}

/// Parses an operation whose `:value` is either `[key argument]`, or just the argument, in which
/// case the key is `default_key`.
fn parse_keyed_operation(
    value: &EdnValue,
    default_key: &str,
    f: &str,
    operation: impl Fn(Scalar, Scalar) -> Operation,
) -> Result<Operation, String> {
    let (key, value) = split_key_or_default(value, default_key)?;
    let value = parse_scalar(value).map_err(|e| format!("invalid value of {f}: {e}"))?;
    Ok(operation(key, value))
}

fn parse_key(value: &EdnValue, default_key: &str) -> Result<Scalar, String> {
    split_key(value)?.map_or_else(|| Ok(default_key.into()), |(key, _)| parse_scalar(key))
}

/// Parses the name of the lock from a `[key …]` value. Any other value is ignored, and the lock
/// gets the default name `lock`.
fn parse_lock_key(value: &EdnValue) -> Result<Scalar, String> {
    match as_pair(value) {
        Some((key, EdnValue::Nil)) => parse_scalar(key),
        _ => as_tuple(value).map_or_else(|| Ok("lock".into()), |(key, _)| parse_scalar(key)),
    }
}

/// Splits `[key value]`. A list of any other length is a value without a key.
fn split_key_or_default<'a>(
    value: &'a EdnValue,
    default_key: &str,
) -> Result<(Scalar, &'a EdnValue), String> {
    as_pair(value).map_or_else(
        || Ok((default_key.into(), value)),
        |(key, value)| Ok((parse_scalar(key)?, value)),
    )
}

fn parse_cas(value: &EdnValue) -> Result<Operation, String> {
    let (key, value) = match (as_tuple(value), as_pair(value)) {
        (Some((key, both)), _) => (parse_scalar(key)?, both),
        // `[key [from to]]`
        (None, Some((key, both))) if as_pair(both).is_some() => (parse_scalar(key)?, both),
        _ => (UNKEYED.into(), value),
    };
    let Some((from, to)) = as_pair(value) else {
        return Err("the value of a cas must be [from to], or [key [from to]]".into());
    };
    let (from, to) = (parse_register_value(from), parse_register_value(to));
    Ok(Operation::Cas { key, from, to })
}

fn parse_increment(f: &str, value: &EdnValue) -> Result<Operation, String> {
    let (key, value) = split_key_or_default(value, UNKEYED)?;
    let by = match value {
        EdnValue::Nil => 1,
        value => parse_integer(value).map_err(|e| format!("invalid amount of {f}: {e}"))?,
    };
    let by = if f.starts_with("dec") {
        by.checked_neg()
    } else {
        Some(by)
    };
    let by = by.ok_or("the decrement overflows 64 bits")?;
    Ok(Operation::Increment { key, by })
}

fn parse_transfer(value: &EdnValue) -> Result<Operation, String> {
    let (key, value) = split_key_or_default(value, UNKEYED)?;
    let EdnValue::Map(map) = value else {
        return Err("the value of a transfer must be {:from … :to … :amount …}".into());
    };
    let part = |name| {
        let part = get_field(map, name).ok_or_else(|| format!("the transfer has no :{name}"))?;
        Ok::<_, String>((name, part))
    };
    let parse_party = |(name, part)| {
        parse_account(part).map_err(|e| format!("invalid :{name} in a transfer: {e}"))
    };
    let (_, amount) = part("amount")?;
    Ok(Operation::Transfer {
        key,
        from: parse_party(part("from")?)?,
        to: parse_party(part("to")?)?,
        amount: parse_integer(amount).map_err(|e| format!("invalid transfer amount: {e}"))?,
    })
}

/// Returns the operation's key, and the kinds of object that support the operation.
pub(crate) fn kind_constraint(operation: &Operation) -> Option<(&Scalar, ObjectKindConstraint)> {
    let constraint = match operation {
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
    operation.key().map(|key| (key, constraint))
}

/// Parses the answer of an `ok` completion. Also returns the kinds of object that can give it.
pub(crate) fn parse_answer(
    f: &str,
    operation: &Operation,
    value: &EdnValue,
    objects: &ObjectKinds,
) -> Result<(Answer, Option<ObjectKindConstraint>), String> {
    let unconstrained = |answer| Ok((answer, None));
    // The answers of operations other than reads may also be `[key result]` pairs, so strip the key.
    let flag = as_pair(value).map_or(value, |(_, result)| result);
    match operation {
        Operation::Read { key } => match (f, parse_keyed_read(key, f, value, objects)?) {
            // Key-value stores return the empty text for an absent key.
            ("get", (Answer::Value(Some(Scalar::Text(text))), _)) if text.is_empty() => {
                Ok((Answer::Value(None), Some(ObjectKindConstraint::NOTHING)))
            }
            (_, read) => Ok(read),
        },
        Operation::Dequeue { key } => unconstrained(Answer::Value(parse_optional_scalar(
            strip_key(key, "queue", f, value)?,
            f,
        )?)),
        Operation::Pop { key } => unconstrained(Answer::Value(parse_optional_scalar(
            strip_key(key, "stack", f, value)?,
            f,
        )?)),
        Operation::Generate { key } => {
            match parse_optional_scalar(strip_key(key, "ids", f, value)?, f)? {
                None => Err("a generate operation must return an id, not nil".into()),
                id => unconstrained(Answer::Value(id)),
            }
        }
        Operation::Drain { key } => match strip_drain_key(key, f, value)? {
            EdnValue::Nil => unconstrained(Answer::Values(Vec::new())),
            value => unconstrained(Answer::Values(
                parse_scalars(value).map_err(|e| format!("invalid result of a drain: {e}"))?,
            )),
        },
        Operation::Contains { .. } => match flag {
            EdnValue::Bool(is_member) => unconstrained(Answer::Flag(*is_member)),
            _ => Err("a contains operation must return true or false".into()),
        },
        Operation::Add { .. } | Operation::Remove { .. } if matches!(flag, EdnValue::Bool(_)) => {
            unconstrained(Answer::Flag(*flag == EdnValue::Bool(true)))
        }
        Operation::Custom { .. } => unconstrained(Answer::Custom(echo_payload(value))),
        Operation::Advance { .. } => parse_row(flag).map(|row| (Answer::Row(row), None)),
        Operation::Txn { .. } => unconstrained(checked_txn_answer(parse_steps(value)?, operation)?),
        // Ignore the completion's value, since clients put all sorts of things there: the new
        // value, a lease, or the client object. `locks` reads owners and fences.
        Operation::Increment { .. }
        | Operation::AcquirePermits { .. }
        | Operation::ReleasePermits { .. } => unconstrained(Answer::Done),
        // A completion may omit the argument, but must not change it.
        _ => match (value, parse_operation(f, value)) {
            (EdnValue::Nil, _) => unconstrained(Answer::Done),
            _ if as_tuple(value).is_some_and(|(_, completed)| *completed == EdnValue::Nil) => {
                unconstrained(Answer::Done)
            }
            (_, Ok(Some(completed))) if completed == *operation => unconstrained(Answer::Done),
            (_, Ok(Some(completed))) => Err(format!(
                "invoked as {operation}, but completed as {completed}"
            )),
            (_, Ok(None)) => Err(format!(
                "invoked as {operation}, but completed as a {f} operation"
            )),
            (_, Err(e)) => Err(e),
        },
    }
}

/// Extracts the echoed payload, since Maelstrom records the whole body of an `echo_ok` message.
fn echo_payload(answer: &EdnValue) -> serde_json::Value {
    match answer {
        EdnValue::Map(body) => to_json(get_field(body, "echo").unwrap_or(&EdnValue::Nil)),
        other => to_json(other),
    }
}

/// Whether this is a read of the only object of a file without keys.
pub(super) fn is_unkeyed_read(operation: &Operation) -> bool {
    matches!(operation, Operation::Read { key } if is_unkeyed(key))
}

/// Strips the key from a completion's value. Fails if it differs from the invocation's key.
fn strip_key<'a>(
    key: &Scalar,
    default_key: &str,
    f: &str,
    value: &'a EdnValue,
) -> Result<&'a EdnValue, String> {
    if is_key_named(key, default_key) && as_tuple(value).is_none() {
        return Ok(value);
    }
    let Some((completion_key, value)) = split_key(value)? else {
        return Ok(value);
    };
    match parse_scalar(completion_key)? == *key {
        true => Ok(value),
        false => Err(format!(
            "a {f} operation was invoked on key {key}, but completed on key {}",
            parse_scalar(completion_key)?
        )),
    }
}

/// Strips the key from the answer of a drain. Some clients omit it.
fn strip_drain_key<'a>(key: &Scalar, f: &str, value: &'a EdnValue) -> Result<&'a EdnValue, String> {
    match strip_key(key, "queue", f, value) {
        Ok(list) if *list == EdnValue::Nil || as_elements(list).is_some() => Ok(list),
        other if as_tuple(value).is_some() => other,
        _ => Ok(value),
    }
}

/// Parses the answer of a read. A list of two elements is ambiguous: it may be `[key value]`, or a
/// two-element result from a client that omits the key. It is read as `[key value]` unless only the
/// other interpretation fits the kind of object.
fn parse_keyed_read(
    key: &Scalar,
    f: &str,
    value: &EdnValue,
    objects: &ObjectKinds,
) -> Result<(Answer, Option<ObjectKindConstraint>), String> {
    if objects.holds_documents(key) {
        let value = parse_optional_scalar(strip_key(key, UNKEYED, f, value)?, f)?;
        return Ok((Answer::Value(value), Some(ObjectKindConstraint::DOCUMENT)));
    }
    let with_key = strip_key(key, UNKEYED, f, value).and_then(parse_read_result);
    let fits = |read: &Result<(Answer, Option<ObjectKindConstraint>), String>| match read {
        Ok((_, Some(constraint))) => objects.is_compatible(key, *constraint),
        _ => false,
    };
    // If the object may be a register, a two-element list is always `[key value]`, even if its key
    // is not the invoked one. That mismatch is then reported as an error.
    let other_key =
        || as_pair(value).is_some() && objects.is_compatible(key, ObjectKindConstraint::COMPARED);
    if as_tuple(value).is_some() || as_elements(value).is_none() || other_key() || fits(&with_key) {
        return with_key;
    }
    let bare = parse_read_result(value);
    if fits(&bare) { bare } else { with_key }
}

fn parse_optional_scalar(value: &EdnValue, f: &str) -> Result<Option<Scalar>, String> {
    match value {
        EdnValue::Nil => Ok(None),
        value => parse_scalar(value)
            .map(Some)
            .map_err(|e| format!("invalid value of {f}: {e}")),
    }
}

/// Parses the answer of a read, without its key. Also returns the kinds of object that can give it.
fn parse_read_result(value: &EdnValue) -> Result<(Answer, Option<ObjectKindConstraint>), String> {
    let (answer, constraint) = match value {
        EdnValue::Nil => (Answer::Value(None), ObjectKindConstraint::NOTHING),
        EdnValue::Map(accounts) => {
            let pair = |(name, balance): (&EdnValue, &super::edn::EdnForm)| {
                let balance = match &balance.value {
                    EdnValue::Nil => None,
                    value => {
                        Some(parse_integer(value).map_err(|e| format!("invalid balance: {e}"))?)
                    }
                };
                let name = parse_account(name).map_err(|e| format!("invalid account name: {e}"))?;
                Ok::<_, String>((name, balance))
            };
            let accounts = accounts.iter().map(pair).collect::<Result<_, _>>()?;
            (Answer::Balances(accounts), ObjectKindConstraint::ACCOUNTS)
        }
        list => match as_elements(list) {
            Some(elements) if elements.is_empty() => {
                (Answer::Values(Vec::new()), ObjectKindConstraint::EMPTY)
            }
            Some(elements) if elements.first().is_some_and(|first| is_table_row(first)) => {
                let rows = elements
                    .into_iter()
                    .map(parse_row)
                    .collect::<Result<_, _>>()?;
                (Answer::Rows(rows), ObjectKindConstraint::ROWS)
            }
            Some(_) => {
                let values =
                    parse_scalars(list).map_err(|e| format!("invalid result of a read: {e}"))?;
                let is_number = |value: &Scalar| matches!(value, Scalar::Int(_));
                let constraint = if values.iter().all(is_number) {
                    ObjectKindConstraint::NUMBERS
                } else {
                    ObjectKindConstraint::LIST
                };
                (Answer::Values(values), constraint)
            }
            None => {
                let value =
                    parse_scalar(list).map_err(|e| format!("invalid result of a read: {e}"))?;
                let number = matches!(value, Scalar::Int(_));
                let constraint = if number {
                    ObjectKindConstraint::NUMBER
                } else {
                    ObjectKindConstraint::TEXT
                };
                (Answer::Value(Some(value)), constraint)
            }
        },
    };
    Ok((answer, Some(constraint)))
}

fn is_table_row(value: &EdnValue) -> bool {
    let has = |map, name| get_field(map, name).is_some();
    matches!(value, EdnValue::Map(map) if has(map, "val") || has(map, "sts"))
}

/// Parses a row of a table in the format of CockroachDB's *monotonic* test.
fn parse_row(value: &EdnValue) -> Result<TableRow, String> {
    let EdnValue::Map(map) = value else {
        return Err("a row must be a map with :val and :sts".into());
    };
    let number = |name| match get_field(map, name) {
        Some(EdnValue::Int(n)) => Ok(*n),
        _ => Err(format!("a row must have :{name}, a 64-bit integer")),
    };
    let timestamp =
        u64::try_from(number("sts")?).map_err(|_| "a row's :sts must not be negative")?;
    Ok(TableRow {
        value: number("val")?,
        timestamp,
    })
}

/// Corrects the operation and the answer of a call, once the kind of its object is known.
pub(crate) fn resolve_call_kind(
    call: &mut Call,
    kind_of_key: impl Fn(&Scalar) -> ImportedObjectKind,
) {
    let Some(key) = call.operation.key() else {
        return;
    };
    let needs_resolving = matches!(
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
    if !needs_resolving {
        return;
    }
    let object = kind_of_key(key);
    // The only object of a file without keys is named after its kind.
    let key = match is_key_named(key, UNKEYED) {
        true => object.name().into(),
        false => key.clone(),
    };
    specialize_operation(&mut call.operation, object, key);
    if object == ImportedObjectKind::Text {
        unquote_texts(call);
    }
    if let Outcome::Ok(answer) = &mut call.outcome {
        let is_collection = matches!(object, ImportedObjectKind::Set | ImportedObjectKind::List);
        match answer {
            // A collection that does not exist yet reads as nil, which means empty.
            Answer::Value(None) if is_collection => *answer = Answer::Values(Vec::new()),
            // A counter that was never incremented may not exist yet.
            Answer::Value(count @ None) if object == ImportedObjectKind::Counter => {
                *count = Some(Scalar::Int(0));
            }
            // An empty list was parsed as a list of values, but for a table it is an empty list of
            // rows.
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

/// Removes the quotes that [`parse_scalar`] adds to some strings. This is for text objects: appends
/// concatenate their values, so the quotes would end up inside the text.
fn unquote_texts(call: &mut Call) {
    let unquote = |value: &mut Scalar| {
        if let Some(text) = original_text(value) {
            *value = text.into();
        }
    };
    if let Operation::Write { value, .. } | Operation::Append { value, .. } = &mut call.operation {
        unquote(value);
    }
    if let Outcome::Ok(Answer::Value(Some(value))) = &mut call.outcome {
        unquote(value);
    }
}

fn specialize_operation(operation: &mut Operation, object: ImportedObjectKind, name: Scalar) {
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
        // Jepsen's *causal-reverse* workload adds to a set with `:write`.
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
