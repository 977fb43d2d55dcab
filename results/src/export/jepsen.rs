//! Jepsen's history, as EDN and as JSON for elle-cli.
//!
//! First, each operation is translated and parsed again. If the importer would read another
//! operation, the export is refused. So an exported history is imported without changes, except for the
//! nodes of clients, which these formats do not have.

use std::io::Write;

use super::words::{self, JepsenDialect, KeywordStyle};
use super::{ExportError, ExportEvent, ExportEvents, ExportFormat};
use crate::history::event::EventType;
use crate::import::edn::EdnValue;
use crate::import::entry::NEW_CLIENTS;
use crate::import::objects::ObjectKinds;
use crate::import::{value, words as reader};
use crate::{Answer, Call, History, Outcome};

pub(super) static EDN: ExportFormat = ExportFormat {
    name: "jepsen-edn",
    about: "Jepsen's history.edn, for Elle and Knossos: a map an event, one a line",
    one_object: false,
    write: |output, exported| write(output, exported.history, KeywordStyle::Edn),
};

pub(super) static JSON: ExportFormat = ExportFormat {
    name: "elle-json",
    about: "the same as JSON, for elle-cli: a list of objects",
    one_object: true,
    write: |output, exported| write(output, exported.history, KeywordStyle::Json),
};

const fn name_of(style: KeywordStyle) -> &'static str {
    match style {
        KeywordStyle::Edn => "jepsen-edn",
        KeywordStyle::Json => "elle-json",
    }
}

fn write(
    output: &mut dyn Write,
    history: &History,
    style: KeywordStyle,
) -> Result<(), ExportError> {
    let dialect = JepsenDialect {
        style,
        one_object: history.keys().len() < 2,
    };
    prove(history, dialect)?;
    if style == KeywordStyle::Json {
        output.write_all(b"[")?;
    }
    for (index, event) in ExportEvents::of(history).enumerate() {
        if style == KeywordStyle::Json {
            output.write_all(if index == 0 { b"\n" } else { b",\n" })?;
        }
        line(output, dialect, index, event)?;
        if style == KeywordStyle::Edn {
            output.write_all(b"\n")?;
        }
    }
    if style == KeywordStyle::Json {
        output.write_all(b"\n]\n")?;
    }
    Ok(())
}

struct JepsenEvent {
    kind: EventType,
    key: Option<EdnValue>,
    process: EdnValue,
    f: EdnValue,
    value: EdnValue,
    error: Option<EdnValue>,
}

fn line(
    output: &mut dyn Write,
    dialect: JepsenDialect,
    index: usize,
    event: ExportEvent<'_>,
) -> Result<(), ExportError> {
    let style = dialect.style;
    let said = match event {
        ExportEvent::Invoke(call) => client(dialect, call, EventType::Invoke),
        ExportEvent::Complete(call) => client(dialect, call, call.outcome.event_type()),
        ExportEvent::Fault(_, fault) => {
            let what = format!("{} {}", fault.phase, fault.what);
            nemesis(style, &fault.fault, &what)
        }
        ExportEvent::Node(_, node) => {
            nemesis(style, "node", &format!("{} {}", node.node, node.state))
        }
        ExportEvent::Leader(_, leader) => {
            let leads = if leader.leads { "leads" } else { "follows" };
            nemesis(style, "leader", &format!("{} {leads}", leader.node))
        }
    };
    let time = EdnValue::Int(i64::try_from(event.time()).unwrap_or(i64::MAX));
    let index = EdnValue::Int(i64::try_from(index).unwrap_or(i64::MAX));
    let fields = [
        ("index", Some(index)),
        ("type", Some(style.word(said.kind.name()))),
        ("process", Some(said.process)),
        ("f", Some(said.f)),
        ("key", said.key),
        ("value", Some(said.value)),
        ("time", Some(time)),
        ("error", said.error),
    ];
    output.write_all(b"{")?;
    for (at, (name, value)) in fields.iter().enumerate() {
        let Some(value) = value else { continue };
        let comma = if at == 0 { "" } else { ", " };
        match style {
            KeywordStyle::Edn => write!(output, "{comma}:{name} ")?,
            KeywordStyle::Json => write!(output, "{comma}\"{name}\": ")?,
        }
        style.write(output, value)?;
    }
    Ok(output.write_all(b"}")?)
}

fn client(dialect: JepsenDialect, call: &Call, kind: EventType) -> JepsenEvent {
    let style = dialect.style;
    let f = words::name(&call.operation).map_or("", |(f, _)| f);
    let outcome = (kind != EventType::Invoke).then_some(&call.outcome);
    let value = match outcome {
        Some(Outcome::Ok(answer)) => words::answered(dialect, &call.operation, answer),
        _ => words::asked(dialect, &call.operation),
    };
    let reason = outcome.and_then(Outcome::reason);
    JepsenEvent {
        kind,
        key: dialect.key(&call.operation),
        process: EdnValue::Int(i64::try_from(call.process).unwrap_or(i64::MAX)),
        f: style.word(f),
        value,
        error: reason.map(|reason| style.reason(reason)),
    }
}

fn nemesis(style: KeywordStyle, f: &str, what: &str) -> JepsenEvent {
    JepsenEvent {
        kind: EventType::Info,
        key: None,
        process: style.word("nemesis"),
        f: style.word(f),
        value: EdnValue::Text(what.trim_end().to_owned()),
        error: None,
    }
}

/// Checks that the importer reads every call as it is.
fn prove(history: &History, dialect: JepsenDialect) -> Result<(), ExportError> {
    let format = name_of(dialect.style);
    let mut objects = ObjectKinds::new(None);
    for call in history.calls() {
        let refuse = |reason: String| ExportError::of(call, format, reason);
        let (again, sign) = read_again(dialect, call, &objects).map_err(refuse)?;
        objects.note_written(&again.operation);
        if let Some((key, sign)) = reader::sign_of(&again.operation) {
            objects.see(key, sign).map_err(refuse)?;
        }
        if let (Some(key), Some(sign)) = (again.operation.key(), sign) {
            objects.see(key, sign).map_err(refuse)?;
        }
    }
    let common = objects.common();
    for call in history.calls() {
        let refuse = |reason: String| ExportError::of(call, format, reason);
        let (mut again, _) = read_again(dialect, call, &objects).map_err(refuse)?;
        reader::settle(&mut again, |key| objects.of(key, common));
        if again.operation != call.operation {
            return Err(refuse(format!(
                "with what else is asked of its object it would be read as {}; Jepsen's reads and \
                 adds do not say of what they are",
                again.operation
            )));
        }
        if !is_same(&again.outcome, &call.outcome) {
            return Err(refuse(format!(
                "its outcome {:?} would be read as {:?}",
                call.outcome, again.outcome
            )));
        }
    }
    Ok(())
}

/// Translates a call and parses it again. Also returns which kinds can give the answer.
fn read_again(
    dialect: JepsenDialect,
    call: &Call,
    objects: &ObjectKinds,
) -> Result<(Call, Option<crate::import::objects::ObjectKindConstraint>), String> {
    let Some((f, _)) = words::name(&call.operation) else {
        return Err(
            "Jepsen's workloads have no such operation; `trace` and `jsonl` have it".into(),
        );
    };
    if call.process >= NEW_CLIENTS {
        return Err(format!("process {} is too high a number", call.process));
    }
    let last = call.completed.unwrap_or(call.invoked).time;
    if i64::try_from(last).is_err() {
        return Err(format!("its time, {last} ns, takes more than 63 bits"));
    }
    let style = dialect.style;
    let with_key = |said| match dialect.key(&call.operation) {
        Some(key) => value::with_key(key, said),
        None => said,
    };
    let asked = with_key(words::asked(dialect, &call.operation));
    let operation = reader::operation(f, &asked)?;
    let operation = operation.ok_or_else(|| format!("there is no operation {f}"))?;
    let (outcome, sign) = match &call.outcome {
        _ if call.completed.is_none() => (call.outcome.clone(), None),
        Outcome::Ok(answer) => {
            let said = with_key(words::answered(dialect, &call.operation, answer));
            let (answer, sign) = reader::answer(f, &operation, &said, objects)?;
            (Outcome::Ok(answer), sign)
        }
        Outcome::Fail(reason) => {
            let reason = value::reason(&style.reason(reason), &asked, "failed");
            (Outcome::Fail(reason), None)
        }
        Outcome::Info(reason) => {
            let reason = value::reason(&style.reason(reason), &asked, "unknown");
            (Outcome::Info(reason), None)
        }
    };
    let again = Call {
        operation,
        outcome,
        ..call.clone()
    };
    Ok((again, sign))
}

/// Whether two outcomes are the same, but for the order of accounts and a refusal's reason.
fn is_same(a: &Outcome, b: &Outcome) -> bool {
    match (a, b) {
        (Outcome::Fail(a), Outcome::Fail(b)) => {
            value::without_observation(a.clone()) == value::without_observation(b.clone())
        }
        (Outcome::Ok(Answer::Balances(a)), Outcome::Ok(Answer::Balances(b))) => {
            let sorted = |accounts: &[_]| {
                let mut accounts = accounts.to_vec();
                accounts.sort();
                accounts
            };
            sorted(a) == sorted(b)
        }
        (a, b) => a == b,
    }
}
