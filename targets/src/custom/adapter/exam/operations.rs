//! An example of every operation, and a check of each one that the adapter supports.

use std::net::SocketAddr;

use serde_json::{Value as Json, json};
use tribunal_results::history::holds::LOCK_LOST;
use tribunal_results::{Answer, LockGrant, MicroOp, Operation, Outcome, Reason, Scalar, TableStep};

use super::AdapterCheckOutcome::{self, Fault, Pass, Warn};
use super::trial::{AdapterUnderTest, FaultyServer, ServerBehaviour, no_response_fault};
use super::{
    AdapterCheckResult, AdapterTest, greeting_warning, is_unsupported, judge_unacknowledged,
};
use crate::custom::adapter::message::{AdapterOutcome, AdapterRequest};

const KEY: &str = "k1";
const VALUE: Scalar = Scalar::Int(5);

/// Returns sequences of operations that must all succeed on a server that supports them and has no
/// other clients. The first operation of a sequence sets up the state that the others depend on.
#[rustfmt::skip]
fn example_sequences() -> Vec<Vec<Operation>> {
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

/// Returns the example operations that mutate state and need no earlier operation to set them up.
pub(super) fn example_mutations() -> impl Iterator<Item = Operation> {
    let first = example_sequences()
        .into_iter()
        .filter_map(|it| it.into_iter().next());
    first.filter(is_mutation)
}

/// Whether the operation changes state, so that `fail` is wrong once the request may have arrived.
fn is_mutation(operation: &Operation) -> bool {
    match operation {
        Operation::Custom { name, .. } => {
            ["send", "commit-offsets", "delete"].contains(&name.as_str())
        }
        Operation::Txn { micros } => !matches!(micros.as_slice(), [MicroOp::Read { .. }]),
        Operation::TableTxn { .. } => false,
        other => other.kind().mutates(),
    }
}

fn join_names(operations: &[Operation]) -> String {
    let mut names: Vec<&str> = Vec::new();
    for name in operations.iter().map(Operation::name) {
        names.extend((!names.contains(&name)).then_some(name));
    }
    names.join(", ")
}

impl AdapterTest<'_> {
    pub(super) fn should_test(&self, operation: &Operation) -> bool {
        self.declared.is_empty() || self.declared.contains(&operation.kind())
    }

    /// Returns an error if the adapter was declared to support a kind of operation that is missing
    /// from `supported`.
    fn check_declared_supported(&self, supported: &[Operation]) -> Result<(), String> {
        let mut declared = self.declared.iter();
        match declared.find(|kind| supported.iter().all(|it| it.kind() != **kind)) {
            Some(kind) => Err(format!(
                "{kind} is a declared operation, but the adapter returned not-supported"
            )),
            None => Ok(()),
        }
    }

    /// Invokes every kind of operation against a server that closes the connection without
    /// responding, since an adapter may handle errors differently for each kind.
    pub(super) async fn check_each_operation(&self) -> AdapterCheckResult {
        let server = FaultyServer::start(ServerBehaviour::HangUp).await?;
        let mut adapter = self.start_adapter(server.address)?;
        let (mut supported, mut sent) = (Vec::new(), Vec::new());
        for operation in example_sequences()
            .concat()
            .into_iter()
            .filter(|it| self.should_test(it))
        {
            let name = operation.name();
            let opened = adapter
                .open_connection()
                .await
                .map_err(|reason| no_response_fault("open", &reason))?;
            if opened.ending != AdapterOutcome::Ok {
                return Err(greeting_warning());
            }
            // The server's byte count shows whether the adapter sent this operation.
            let received_before = server.bytes_received();
            let answer = adapter.call(&AdapterRequest::invoke(&operation)).await;
            let is_sent = server.bytes_received() > received_before;
            let closed = match &answer {
                Ok(_) => adapter.call(&AdapterRequest::Close).await.is_ok(),
                // The operation was not declared, so the adapter need not handle it.
                Err(_) if self.declared.is_empty() => false,
                Err(reason) => return Err(no_response_fault(name, reason)),
            };
            if !closed {
                adapter = self.start_adapter(server.address)?;
            }
            let Some(answer) = answer.ok().filter(|it| !is_unsupported(it)) else {
                continue;
            };
            // Judge only mutations that reached the server. For reads, and for requests that were
            // never sent, `fail` is a correct outcome.
            // An adapter knows by itself that it holds no lock. The bytes are then those of a handshake.
            let lacks_lock = matches!(
                operation,
                Operation::Release { .. } | Operation::Renew { .. }
            ) && [Reason::PRECONDITION_FAILED, LOCK_LOST]
                .contains(&&*answer.reason().code);
            if is_sent
                && !lacks_lock
                && is_mutation(&operation)
                && let wrong @ Fault(_) =
                    judge_unacknowledged(&operation, &answer, ServerBehaviour::HangUp)
            {
                return Err(wrong);
            }
            sent.extend(is_sent.then(|| operation.clone()));
            supported.push(operation);
        }
        self.check_declared_supported(&supported).map_err(Fault)?;
        Ok(match sent.as_slice() {
            [] => Warn("the adapter sent nothing to the server, so this check was skipped".into()),
            sent => Pass(join_names(sent)),
        })
    }

    /// Invokes every supported operation against a running server without other clients.
    pub(super) async fn check_real_server(
        &self,
        server: SocketAddr,
    ) -> Result<AdapterCheckOutcome, String> {
        let mut adapter = self.start_adapter(server).map_err(|e| e.to_string())?;
        call_expecting_ok(&mut adapter, None).await?;
        let mut answered = Vec::new();
        for sequence in example_sequences() {
            let mut last = Answer::Done;
            for (index, mut operation) in sequence.iter().cloned().enumerate() {
                let has_token = apply_earlier_grant(&last, &mut operation);
                let answer = if has_token && self.should_test(&operation) {
                    call_expecting_ok(&mut adapter, Some(&operation)).await?
                } else {
                    None
                };
                let answer = match answer {
                    Some(answer) => answer,
                    // The first operation is unsupported. Skip the whole sequence, since its other
                    // operations depend on the first.
                    None if index == 0 => break,
                    None => continue,
                };
                if !sees_written_value(&operation, &answer) {
                    return Err(format!(
                        "{} succeeded, but then {operation} returned {answer}; check the adapter, and \
                         that no other client uses the server",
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
            [] => Warn("the adapter supports none of the tested operations".into()),
            answered => Pass(format!("{}: ok", join_names(answered))),
        })
    }
}

/// Copies the lock ticket or lock token from `earlier`, the result of an earlier operation, into
/// `operation`. Returns false if `operation` needs a fencing token that `earlier` does not contain.
fn apply_earlier_grant(earlier: &Answer, operation: &mut Operation) -> bool {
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

/// Whether a read of a register or set returned the value that was written earlier in the same
/// example sequence. Returns true if `operation` is not such a read.
fn sees_written_value(operation: &Operation, answer: &Answer) -> bool {
    match (operation, answer) {
        (Operation::Read { .. }, Answer::Value(value)) => *value == Some(VALUE),
        (Operation::Members { .. }, Answer::Values(values)) => values.contains(&VALUE),
        _ => true,
    }
}

/// Invokes `operation` and returns its result, or sends `open` if `operation` is `None`. Returns
/// `None` for `open` and for unsupported operations. Any other response than `ok` is an error.
async fn call_expecting_ok(
    adapter: &mut AdapterUnderTest,
    operation: Option<&Operation>,
) -> Result<Option<Answer>, String> {
    let name = operation.map_or("open", Operation::name);
    let answered = match operation {
        Some(operation) => adapter.call(&AdapterRequest::invoke(operation)).await,
        None => adapter.open_connection().await,
    };
    let answer = answered.map_err(|error| match no_response_fault(name, &error) {
        Fault(text) | Pass(text) | Warn(text) => text,
    })?;
    let Some(operation) = operation else {
        return match answer.ending {
            AdapterOutcome::Ok => Ok(None),
            _ => Err(format!("open failed: {}", answer.reason())),
        };
    };
    if is_unsupported(&answer) {
        return Ok(None);
    }
    match answer.outcome(operation) {
        Outcome::Ok(answer) => Ok(Some(answer)),
        Outcome::Fail(reason) => Err(format!("{name} returned fail: {reason}")),
        Outcome::Info(reason) => Err(format!("{name} returned info: {reason}")),
    }
}
