//! Exports Jepsen histories, as EDN and as JSON for elle-cli.
//!
//! Before anything is written, each operation is translated and parsed back. If the importer would
//! read a different operation, the export fails. An exported history therefore imports unchanged,
//! except for the clients' nodes, which these formats cannot store.

use std::io::Write;

use super::translate::{self, JepsenDialect, KeywordStyle};
use super::{ExportError, ExportEvent, ExportEvents, ExportFormat};
use crate::history::event::EventType;
use crate::import::edn::EdnValue;
use crate::import::event::FIRST_PROVISIONAL_CLIENT;
use crate::import::objects::ObjectKinds;
use crate::import::{translate as importer, value};
use crate::{Answer, Call, History, Outcome};

pub(super) static EDN: ExportFormat = ExportFormat {
    name: "jepsen-edn",
    about: "Jepsen's history.edn, for Elle and Knossos: one map per event and line",
    one_object: false,
    write: |output, exported| write_history(output, exported.history, KeywordStyle::Edn),
};

pub(super) static JSON: ExportFormat = ExportFormat {
    name: "elle-json",
    about: "Jepsen's history as JSON, for elle-cli: a list of objects",
    one_object: true,
    write: |output, exported| write_history(output, exported.history, KeywordStyle::Json),
};

const fn format_name(style: KeywordStyle) -> &'static str {
    match style {
        KeywordStyle::Edn => "jepsen-edn",
        KeywordStyle::Json => "elle-json",
    }
}

fn write_history(
    output: &mut dyn Write,
    history: &History,
    style: KeywordStyle,
) -> Result<(), ExportError> {
    let dialect = JepsenDialect {
        style,
        one_object: history.keys().len() < 2,
    };
    check_round_trip(history, dialect)?;
    if style == KeywordStyle::Json {
        output.write_all(b"[")?;
    }
    for (index, event) in ExportEvents::of(history).enumerate() {
        if style == KeywordStyle::Json {
            output.write_all(if index == 0 { b"\n" } else { b",\n" })?;
        }
        write_event(output, dialect, index, event)?;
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

fn write_event(
    output: &mut dyn Write,
    dialect: JepsenDialect,
    index: usize,
    event: ExportEvent<'_>,
) -> Result<(), ExportError> {
    let style = dialect.style;
    let jepsen_event = match event {
        ExportEvent::Invoke(call) => build_client_event(dialect, call, EventType::Invoke),
        ExportEvent::Complete(call) => build_client_event(dialect, call, call.outcome.event_type()),
        ExportEvent::Fault(_, fault) => {
            let description = format!("{} {}", fault.phase, fault.what);
            build_nemesis_event(style, &fault.fault, &description)
        }
        ExportEvent::Node(_, node) => {
            build_nemesis_event(style, "node", &format!("{} {}", node.node, node.state))
        }
        ExportEvent::Leader(_, leader) => {
            let leads = if leader.leads { "leads" } else { "follows" };
            build_nemesis_event(style, "leader", &format!("{} {leads}", leader.node))
        }
    };
    let time = EdnValue::Int(i64::try_from(event.time()).unwrap_or(i64::MAX));
    let index = EdnValue::Int(i64::try_from(index).unwrap_or(i64::MAX));
    let fields = [
        ("index", Some(index)),
        ("type", Some(style.encode_keyword(jepsen_event.kind.name()))),
        ("process", Some(jepsen_event.process)),
        ("f", Some(jepsen_event.f)),
        ("key", jepsen_event.key),
        ("value", Some(jepsen_event.value)),
        ("time", Some(time)),
        ("error", jepsen_event.error),
    ];
    output.write_all(b"{")?;
    for (position, (name, value)) in fields.iter().enumerate() {
        let Some(value) = value else { continue };
        let comma = if position == 0 { "" } else { ", " };
        match style {
            KeywordStyle::Edn => write!(output, "{comma}:{name} ")?,
            KeywordStyle::Json => write!(output, "{comma}\"{name}\": ")?,
        }
        style.write_value(output, value)?;
    }
    Ok(output.write_all(b"}")?)
}

fn build_client_event(dialect: JepsenDialect, call: &Call, kind: EventType) -> JepsenEvent {
    let style = dialect.style;
    let f = translate::name_and_default_key(&call.operation).map_or("", |(f, _)| f);
    let outcome = (kind != EventType::Invoke).then_some(&call.outcome);
    let value = match outcome {
        Some(Outcome::Ok(answer)) => translate::completion_value(dialect, &call.operation, answer),
        _ => translate::invocation_value(dialect, &call.operation),
    };
    let reason = outcome.and_then(Outcome::reason);
    JepsenEvent {
        kind,
        key: dialect.separate_key_field(&call.operation),
        process: EdnValue::Int(i64::try_from(call.process).unwrap_or(i64::MAX)),
        f: style.encode_keyword(f),
        value,
        error: reason.map(|reason| style.encode_reason(reason)),
    }
}

fn build_nemesis_event(style: KeywordStyle, f: &str, description: &str) -> JepsenEvent {
    JepsenEvent {
        kind: EventType::Info,
        key: None,
        process: style.encode_keyword("nemesis"),
        f: style.encode_keyword(f),
        value: EdnValue::Text(description.trim_end().to_owned()),
        error: None,
    }
}

/// Checks that the importer would read every call back unchanged.
fn check_round_trip(history: &History, dialect: JepsenDialect) -> Result<(), ExportError> {
    let format = format_name(dialect.style);
    let mut objects = ObjectKinds::new(None);
    // First pass: infer the data type of each key, as the importer does.
    for call in history.calls() {
        let inexpressible = |reason: String| ExportError::inexpressible(call, format, reason);
        let (reimported, constraint) =
            export_and_reimport(dialect, call, &objects).map_err(inexpressible)?;
        objects.record_document_write(&reimported.operation);
        if let Some((key, constraint)) = importer::kind_constraint(&reimported.operation) {
            objects
                .constrain_kind(key, constraint)
                .map_err(inexpressible)?;
        }
        if let (Some(key), Some(constraint)) = (reimported.operation.key(), constraint) {
            objects
                .constrain_kind(key, constraint)
                .map_err(inexpressible)?;
        }
    }
    // Second pass: with the data types known, compare each call with its reimported form.
    let common = objects.common_kinds();
    for call in history.calls() {
        let inexpressible = |reason: String| ExportError::inexpressible(call, format, reason);
        let (mut reimported, _) =
            export_and_reimport(dialect, call, &objects).map_err(inexpressible)?;
        importer::resolve_call_kind(&mut reimported, |key| objects.resolve_kind(key, common));
        if reimported.operation != call.operation {
            return Err(inexpressible(format!(
                "the operation would be imported as {}, because Jepsen's reads and adds do not \
                 specify a data type, and other operations on the key imply a different one",
                reimported.operation
            )));
        }
        if !is_same_outcome(&reimported.outcome, &call.outcome) {
            return Err(inexpressible(format!(
                "the outcome {:?} would change to {:?} when the exported file is imported again",
                call.outcome, reimported.outcome
            )));
        }
    }
    Ok(())
}

/// Exports a call and imports it again. Returns the imported call, and the data types that its
/// result is consistent with.
fn export_and_reimport(
    dialect: JepsenDialect,
    call: &Call,
    objects: &ObjectKinds,
) -> Result<(Call, Option<crate::import::objects::ObjectKindConstraint>), String> {
    let Some((f, _)) = translate::name_and_default_key(&call.operation) else {
        return Err(
            "Jepsen's workloads have no such operation; export as `trace` or `jsonl` instead"
                .into(),
        );
    };
    // The importer reserves process numbers this large for the clients that it renumbers.
    if call.process >= FIRST_PROVISIONAL_CLIENT {
        return Err(format!("process number {} is too large", call.process));
    }
    let last = call.completed.unwrap_or(call.invoked).time;
    // The importer accepts only times that fit into an `i64`.
    if i64::try_from(last).is_err() {
        return Err(format!("the timestamp {last} ns does not fit into 63 bits"));
    }
    let style = dialect.style;
    let with_key = |value| match dialect.separate_key_field(&call.operation) {
        Some(key) => value::keyed_tuple(key, value),
        None => value,
    };
    let argument = with_key(translate::invocation_value(dialect, &call.operation));
    let operation = importer::parse_operation(f, &argument)?;
    let operation = operation.ok_or_else(|| format!("unknown Jepsen operation {f}"))?;
    let (outcome, constraint) = match &call.outcome {
        // An outstanding call exports no completion, so there is nothing to parse back.
        _ if call.completed.is_none() => (call.outcome.clone(), None),
        Outcome::Ok(answer) => {
            let value = with_key(translate::completion_value(
                dialect,
                &call.operation,
                answer,
            ));
            let (answer, constraint) = importer::parse_answer(f, &operation, &value, objects)?;
            (Outcome::Ok(answer), constraint)
        }
        Outcome::Fail(reason) => {
            let reason = value::parse_reason(&style.encode_reason(reason), &argument, "failed");
            (Outcome::Fail(reason), None)
        }
        Outcome::Info(reason) => {
            let reason = value::parse_reason(&style.encode_reason(reason), &argument, "unknown");
            (Outcome::Info(reason), None)
        }
    };
    let reimported = Call {
        operation,
        outcome,
        ..call.clone()
    };
    Ok((reimported, constraint))
}

/// Whether an outcome is equal to its reimported form. Ignores the order of bank accounts, and that
/// the importer replaces the failure code `precondition-failed` with `failed`.
fn is_same_outcome(a: &Outcome, b: &Outcome) -> bool {
    match (a, b) {
        (Outcome::Fail(a), Outcome::Fail(b)) => {
            value::with_neutral_code(a.clone()) == value::with_neutral_code(b.clone())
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
