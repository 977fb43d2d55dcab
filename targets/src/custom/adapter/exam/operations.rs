//! An example of every operation, and the tests of each one that an adapter supports.

use std::net::SocketAddr;

use serde_json::{Value as Json, json};
use tribunal_results::{Answer, LockGrant, MicroOp, Operation, Outcome, Scalar, TableStep};

use super::AdapterCheckOutcome::{self, Fault, Pass, Warn};
use super::trial::{AdapterUnderTest, FaultyServer, ServerBehaviour, fault};
use super::{AdapterCheckResult, AdapterTest, greeting, is_unsupported, unanswered};
use crate::custom::adapter::message::{AdapterOutcome, AdapterRequest};

const KEY: &str = "k1";
const VALUE: Scalar = Scalar::Int(5);

/// Sequences of operations that a server answers with `ok`, if it supports them and has no other
/// clients. The first of each changes an object; the others depend on it.
#[rustfmt::skip]
fn sequences() -> Vec<Vec<Operation>> {
    use Operation as Op;
    let key = || Scalar::from(KEY);
    let custom = |name: &str, value: Json| Op::Custom { name: name.into(), value };
    let txn = |micro: MicroOp| Op::Txn { micros: vec![micro] };
    let txn_read = || txn(MicroOp::Read { key: key(), seen: Default::default() });
    let table = |step: TableStep| Op::TableTxn { steps: vec![step] };
    let token = LockGrant::NO_TOKEN;
    vec![
        vec![Op::Write { key: key(), value: VALUE }, Op::Read { key: key() }, Op::Cas { key: key(), from: VALUE, to: VALUE }],
        vec![Op::Add { key: key(), value: VALUE }, Op::Members { key: key() }, Op::Contains { key: key(), value: VALUE }, Op::Remove { key: key(), value: VALUE }],
        vec![Op::Append { key: key(), value: VALUE }, Op::Elements { key: key() }],
        vec![Op::Enqueue { key: key(), value: VALUE }, Op::Dequeue { key: key() }, Op::Drain { key: key() }],
        vec![Op::Increment { key: key(), by: 1 }, Op::Count { key: key() }],
        vec![Op::Push { key: key(), value: VALUE }, Op::Pop { key: key() }],
        vec![Op::Request { lock: key() }, Op::Acquire { lock: key(), ticket: Some(1) }, Op::Release { lock: key(), token }],
        vec![Op::TryAcquire { lock: key() }, Op::Renew { lock: key(), token }, Op::GuardedWrite { key: key(), value: VALUE, token: 1 }, Op::Release { lock: key(), token }],
        vec![Op::AcquirePermits { key: key(), permits: 1 }, Op::ReleasePermits { key: key(), permits: 1, token: None }],
        vec![Op::Transfer { key: key(), from: 1.into(), to: 2.into(), amount: 1 }, Op::Balances { key: key() }],
        vec![Op::Generate { key: key() }],
        vec![Op::Advance { key: key() }, Op::Rows { key: key() }],
        vec![txn(MicroOp::Append { key: "k2".into(), value: VALUE })],
        vec![txn(MicroOp::Write { key: key(), value: VALUE }), txn_read()],
        vec![table(TableStep::Select { class: key(), rows: None })],
        vec![
            custom("send", json!({ "key": KEY, "msg": VALUE })),
            custom("poll", json!({ "offsets": { KEY: 0 } })),
            custom("commit-offsets", json!({ "offsets": { KEY: 0 } })),
            custom("list-committed-offsets", json!({ "keys": [KEY] })),
        ],
        vec![custom("delete", json!({ "key": KEY }))],
        vec![custom("echo", json!("hello"))],
    ]
}

/// The operations that change an object, and need no earlier one.
pub(super) fn changes() -> impl Iterator<Item = Operation> {
    let first = sequences()
        .into_iter()
        .filter_map(|it| it.into_iter().next());
    first.filter(has_effect)
}

/// Whether it would be wrong to answer `fail` when the request may have arrived.
fn has_effect(operation: &Operation) -> bool {
    match operation {
        Operation::Custom { name, .. } => {
            ["send", "commit-offsets", "delete"].contains(&name.as_str())
        }
        Operation::Txn { micros } => !matches!(micros.as_slice(), [MicroOp::Read { .. }]),
        Operation::TableTxn { .. } => false,
        other => other.kind().mutates(),
    }
}

fn name_of(operation: &Operation) -> &str {
    match operation {
        Operation::Custom { name, .. } => name,
        other => other.kind().name(),
    }
}

fn listed(operations: &[Operation]) -> String {
    let mut names: Vec<&str> = Vec::new();
    for name in operations.iter().map(name_of) {
        names.extend((!names.contains(&name)).then_some(name));
    }
    names.join(", ")
}

impl AdapterTest<'_> {
    pub(super) fn is_tried(&self, operation: &Operation) -> bool {
        self.declared.is_empty() || self.declared.contains(&operation.kind())
    }

    /// Fails if a declared operation is not among those that the adapter took.
    fn require_declared(&self, taken: &[Operation]) -> Result<(), String> {
        let mut declared = self.declared.iter();
        match declared.find(|kind| taken.iter().all(|it| it.kind() != **kind)) {
            Some(kind) => Err(format!(
                "{kind} is declared, but answered with not-supported"
            )),
            None => Ok(()),
        }
    }

    /// Requests every operation from a server that hangs up. Each has error handling of its own.
    pub(super) async fn each_operation(&self) -> AdapterCheckResult {
        let server = FaultyServer::start(ServerBehaviour::HangUp).await?;
        let mut adapter = self.start(server.address)?;
        let (mut supported, mut sent) = (Vec::new(), Vec::new());
        for operation in sequences()
            .concat()
            .into_iter()
            .filter(|it| self.is_tried(it))
        {
            let name = name_of(&operation);
            let opened = adapter.open().await.map_err(|why| fault("open", &why))?;
            if opened.ending != AdapterOutcome::Ok {
                return Err(greeting());
            }
            let heard = server.heard();
            let answer = adapter.ask(&AdapterRequest::invoke(&operation)).await;
            let is_sent = server.heard() > heard;
            let closed = match &answer {
                Ok(_) => adapter.ask(&AdapterRequest::Close).await.is_ok(),
                // Nobody said that the adapter knows this operation.
                Err(_) if self.declared.is_empty() => false,
                Err(why) => return Err(fault(name, why)),
            };
            if !closed {
                adapter = self.start(server.address)?;
            }
            let Some(answer) = answer.ok().filter(|it| !is_unsupported(it)) else {
                continue;
            };
            if is_sent
                && has_effect(&operation)
                && let wrong @ Fault(_) = unanswered(&operation, &answer, ServerBehaviour::HangUp)
            {
                return Err(wrong);
            }
            sent.extend(is_sent.then(|| operation.clone()));
            supported.push(operation);
        }
        self.require_declared(&supported).map_err(Fault)?;
        Ok(match sent.as_slice() {
            [] => Warn("nothing was sent to the server, so this could not be tried".into()),
            sent => Pass(listed(sent)),
        })
    }

    /// Requests all that the adapter supports from a running server without other clients.
    pub(super) async fn served(&self, server: SocketAddr) -> Result<AdapterCheckOutcome, String> {
        let mut adapter = self.start(server).map_err(|e| e.to_string())?;
        ask(&mut adapter, None).await?;
        let mut answered = Vec::new();
        for sequence in sequences() {
            let mut last = Answer::Done;
            for (at, mut operation) in sequence.iter().cloned().enumerate() {
                let has_token = continue_from(&last, &mut operation);
                let answer = if has_token && self.is_tried(&operation) {
                    ask(&mut adapter, Some(&operation)).await?
                } else {
                    None
                };
                let answer = match answer {
                    Some(answer) => answer,
                    None if at == 0 => break,
                    None => continue,
                };
                if !shows_value(&operation, &answer) {
                    return Err(format!(
                        "after {} was answered ok, {operation} says {answer}: nobody else should \
                         have changed it",
                        sequence[0]
                    ));
                }
                if matches!(answer, Answer::Ticket(_) | Answer::Grant(_)) {
                    last = answer;
                }
                answered.push(operation);
            }
        }
        Ok(match answered.as_slice() {
            [] => Warn("the adapter supports nothing that was tried".into()),
            answered => Pass(format!("{}: ok", listed(answered))),
        })
    }
}

/// Puts the ticket or the token of an earlier answer into an operation. Returns false if it needs a
/// token and there is none.
fn continue_from(earlier: &Answer, operation: &mut Operation) -> bool {
    match (earlier, operation) {
        (Answer::Ticket(given), Operation::Acquire { ticket, .. }) => *ticket = Some(*given),
        (
            Answer::Grant(grant),
            Operation::Renew { token, .. } | Operation::Release { token, .. },
        ) => {
            *token = grant.token;
        }
        (Answer::Grant(grant), Operation::ReleasePermits { token, .. }) => *token = grant.fencing(),
        (Answer::Grant(grant), Operation::GuardedWrite { token, .. })
            if grant.fencing().is_some() =>
        {
            *token = grant.token;
        }
        (_, Operation::GuardedWrite { .. }) => return false,
        _ => {}
    }
    true
}

/// Whether a read of a register or a set shows what its sequence has just written.
fn shows_value(operation: &Operation, answer: &Answer) -> bool {
    match (operation, answer) {
        (Operation::Read { .. }, Answer::Value(value)) => *value == Some(VALUE),
        (Operation::Members { .. }, Answer::Values(values)) => values.contains(&VALUE),
        _ => true,
    }
}

/// Requests an operation, or opens a connection if there is none. Returns `None` if the adapter
/// does not support the operation. Any answer but `ok` is an error.
async fn ask(
    trial: &mut AdapterUnderTest,
    operation: Option<&Operation>,
) -> Result<Option<Answer>, String> {
    let what = operation.map_or("open", name_of);
    let answered = match operation {
        Some(operation) => trial.ask(&AdapterRequest::invoke(operation)).await,
        None => trial.open().await,
    };
    let answer = answered.map_err(|why| match fault(what, &why) {
        Fault(text) | Pass(text) | Warn(text) => text,
    })?;
    let Some(operation) = operation else {
        return match answer.ending {
            AdapterOutcome::Ok => Ok(None),
            _ => Err(format!("open is answered {}", answer.reason())),
        };
    };
    if is_unsupported(&answer) {
        return Ok(None);
    }
    match answer.outcome(operation) {
        Outcome::Ok(answer) => Ok(Some(answer)),
        Outcome::Fail(reason) => Err(format!("{what} is answered fail: {reason}")),
        Outcome::Info(reason) => Err(format!("{what} is answered info: {reason}")),
    }
}
