//! `tribunal adapter test`: tests an adapter against servers that fail in known ways.
//!
//! | module | what it does |
//! |---|---|
//! | `operations` | an example of every operation, and a check of each supported one |
//! | `trial` | the adapter under test, the faulty servers, and the check of garbled reads |
//! | `uses` | the checks of what a client `supports` |
//!
//! No real system is needed. What matters most is how an adapter reports errors: an operation that
//! may have arrived must never be reported as failed.

mod operations;
mod trial;
mod uses;

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tribunal_results::{Operation, OperationKind};

use self::AdapterCheckOutcome::{Fault, Pass, Warn};
use self::operations::example_mutations;
use self::trial::{AdapterUnderTest, FaultyServer, ServerBehaviour, TIMED_OUT, no_response_fault};
use super::go;
use super::message::{AdapterOutcome, AdapterRequest, AdapterResponse};
use crate::target::uses::ClientUses;

/// The result of a check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AdapterCheckOutcome {
    /// The adapter is correct. Holds what was observed.
    Pass(String),
    /// Test runs will work with this adapter, but it could be improved. Holds the observation and
    /// advice.
    Warn(String),
    /// The adapter has a defect that could cause wrong verdicts or failed runs. Holds the
    /// observation and how to fix the defect.
    Fault(String),
}

/// One conformance check and its result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdapterCheck {
    /// The requirement that was checked.
    pub name: &'static str,
    /// The result.
    pub mark: AdapterCheckOutcome,
}

/// How to test an adapter.
#[derive(Clone, Debug)]
pub struct AdapterTestOptions {
    /// The program and its arguments.
    pub command: Vec<String>,
    /// The timeout of each operation that the adapter is asked to perform.
    pub patience: Duration,
    /// The address of a real, running server that has no other clients. If set, the adapter is also
    /// tested against that server.
    pub server: Option<SocketAddr>,
}

impl AdapterTestOptions {
    /// Runs every check in order, and passes each result to `on_check`. Every adapter process gets the
    /// variables in `env`, and must support the `declared` operations and the uses in `supports`.
    ///
    /// # Errors
    /// The adapter cannot be started, or no socket can be opened.
    pub async fn run(
        &self,
        env: &[(String, String)],
        declared: &[OperationKind],
        supports: &ClientUses,
        on_check: impl FnMut(&AdapterCheck),
    ) -> io::Result<Vec<AdapterCheck>> {
        let options = Self {
            command: go::build_if_needed(&self.command, &[], env).await?,
            ..self.clone()
        };
        let test = AdapterTest {
            options: &options,
            env,
            declared,
            supports,
        };
        test.run_all_checks(on_check).await
    }
}

/// The result of a check. `Err` means that the check ended early.
type AdapterCheckResult = Result<AdapterCheckOutcome, AdapterCheckOutcome>;

impl From<io::Error> for AdapterCheckOutcome {
    fn from(error: io::Error) -> Self {
        Fault(format!("the check could not be run: {error}"))
    }
}

struct AdapterTest<'a> {
    options: &'a AdapterTestOptions,
    /// Variables for the environment of every adapter.
    env: &'a [(String, String)],
    /// The operations that the adapter must support. If the list is empty, every kind of operation
    /// is tried.
    declared: &'a [OperationKind],
    supports: &'a ClientUses,
}

impl AdapterTest<'_> {
    async fn run_all_checks(
        &self,
        mut on_check: impl FnMut(&AdapterCheck),
    ) -> io::Result<Vec<AdapterCheck>> {
        // Start the adapter once before the checks: if it cannot be started, the whole test command
        // returns an error, instead of reporting a failed check.
        drop(self.start_adapter(trial::unused_address().await?)?);
        let mut checks = Vec::new();
        let mut report = |name, result: AdapterCheckResult| {
            let mark = result.unwrap_or_else(|mark| mark);
            let check = AdapterCheck { name, mark };
            on_check(&check);
            checks.push(check);
        };
        report(
            "answers `open` and unknown operations",
            self.check_unknown_operation().await,
        );
        let (mutation, result) = self.check_silent_server().await;
        report("reports `info` when the server never answers", result);
        // Run these checks concurrently, each with its own adapter and server, so that an adapter
        // that is slow to start does not delay the other checks.
        let (hung_up, nonsense, misread, refused) = tokio::join!(
            self.check_broken_server(&mutation, ServerBehaviour::HangUp),
            self.check_broken_server(&mutation, ServerBehaviour::Nonsense),
            self.check_garbled_reads(),
            self.check_refused_connection(&mutation),
        );
        report("reports `info` when the connection breaks", hung_up);
        report("reports `info` when the answer is nonsense", nonsense);
        report(
            "reports `info` for each of its operations",
            self.check_each_operation().await,
        );
        report("never reports `ok` for a garbled read", misread);
        report("never reports `ok` when no server listens", refused);
        let (reopened, order, end) = tokio::join!(
            self.check_reopen(&mutation),
            self.check_response_order(),
            self.check_exit_on_eof()
        );
        report("still works after `close` and `open`", reopened);
        report("answers in the order of the requests", order);
        report("exits when its standard input is closed", end);
        if let Some(server) = self.options.server {
            let served = self.check_real_server(server).await;
            let served = served.map_err(|reason| Fault(format!("at {server}, {reason}")));
            report("gets answers from its own server", served);
        }
        for word in self.supports.words() {
            let (name, result) = self.check_use(word, &mutation).await;
            report(name, result);
        }
        Ok(checks)
    }

    fn start_adapter(&self, address: SocketAddr) -> io::Result<AdapterUnderTest> {
        AdapterUnderTest::start(
            &self.options.command,
            self.env,
            address,
            self.options.patience,
        )
    }

    /// Starts a server with this behaviour and an adapter, and sends `open`. Returns both, and the
    /// outcome of `open`.
    async fn connect_to_faulty_server(
        &self,
        behaviour: ServerBehaviour,
    ) -> Result<(AdapterUnderTest, FaultyServer, AdapterOutcome), AdapterCheckOutcome> {
        let server = FaultyServer::start(behaviour).await?;
        let mut adapter = self.start_adapter(server.address)?;
        let response = adapter
            .open_connection()
            .await
            .map_err(|reason| no_response_fault("open", &reason))?;
        Ok((adapter, server, response.ending))
    }

    async fn check_unknown_operation(&self) -> AdapterCheckResult {
        let (mut adapter, _server, _) = self
            .connect_to_faulty_server(ServerBehaviour::Silent)
            .await?;
        let response = adapter
            .call(&invoke_request_named("no-such-function"))
            .await;
        let response = response
            .map_err(|reason| no_response_fault("invoke of `no-such-function`", &reason))?;
        Ok(match response.ending {
            AdapterOutcome::Ok => Fault(
                "the adapter returned ok for `no-such-function`: return fail with \
                 \"error\":\"not-supported\" for unknown operations"
                    .into(),
            ),
            AdapterOutcome::Info => Warn(
                "the adapter returned info for `no-such-function`: nothing was sent, so return fail \
                 with \"error\":\"not-supported\""
                    .into(),
            ),
            AdapterOutcome::Fail => Pass("fail".into()),
        })
    }

    /// Tests the adapter against a server that never responds. Returns the operation that the later
    /// checks should use, and this check's result. That operation is the first mutation that the
    /// adapter supports, or a read if it supports no mutation.
    async fn check_silent_server(&self) -> (Operation, AdapterCheckResult) {
        for mutation in example_mutations().filter(|it| self.should_test(it)) {
            // Use the first mutation that the adapter supports; the later checks reuse it.
            match self
                .invoke_on_faulty_server(&mutation, ServerBehaviour::Silent)
                .await
            {
                Ok(response) if is_unsupported(&response) => {}
                Ok(response) => {
                    let outcome =
                        judge_unacknowledged(&mutation, &response, ServerBehaviour::Silent);
                    return (mutation, Ok(outcome));
                }
                Err(outcome) => return (mutation, Err(outcome)),
            }
        }
        let mutation = Operation::Read { key: "k1".into() };
        let outcome = "the adapter supports no mutating operation, so nothing was tested".into();
        (mutation, Ok(Warn(outcome)))
    }

    async fn check_broken_server(
        &self,
        mutation: &Operation,
        behaviour: ServerBehaviour,
    ) -> AdapterCheckResult {
        let response = self.invoke_on_faulty_server(mutation, behaviour).await?;
        Ok(judge_unacknowledged(mutation, &response, behaviour))
    }

    /// Invokes an operation against a faulty server, and returns the adapter's response. Returns
    /// `Err` with the check's result if there is no response that can be judged.
    async fn invoke_on_faulty_server(
        &self,
        operation: &Operation,
        behaviour: ServerBehaviour,
    ) -> Result<AdapterResponse, AdapterCheckOutcome> {
        let (mut adapter, server, opened) = self.connect_to_faulty_server(behaviour).await?;
        if opened != AdapterOutcome::Ok {
            return Err(greeting_warning());
        }
        let kind = operation.kind();
        match adapter.call(&AdapterRequest::invoke(operation)).await {
            // If no byte reached the server, `fail` is correct, so there is nothing to judge.
            Ok(response)
                if behaviour != ServerBehaviour::Silent
                    && server.bytes_received() == 0
                    && !is_unsupported(&response) =>
            {
                Err(Warn(
                    "the adapter sent nothing to the server, so this check was skipped".into(),
                ))
            }
            Ok(response) => Ok(response),
            Err(reason) if reason.code == TIMED_OUT && behaviour == ServerBehaviour::Silent => {
                Err(Warn(format!(
                    "no response to {kind} within timeout_ms, so a run would kill and restart the \
                     adapter; make the adapter apply timeout_ms to its requests"
                )))
            }
            Err(reason) => Err(no_response_fault(kind.name(), &reason)),
        }
    }

    async fn check_refused_connection(&self, mutation: &Operation) -> AdapterCheckResult {
        let mut adapter = self.start_adapter(trial::unused_address().await?)?;
        let opened = adapter.open_connection().await;
        let opened =
            opened.map_err(|reason| no_response_fault("open without a server", &reason))?;
        if opened.ending != AdapterOutcome::Ok {
            return Ok(Pass("open fails".into()));
        }
        let kind = mutation.kind();
        let response = adapter.call(&AdapterRequest::invoke(mutation)).await;
        let response = response.map_err(|reason| no_response_fault(kind.name(), &reason))?;
        Ok(match response.ending {
            AdapterOutcome::Ok => Fault(format!(
                "{kind} returned ok although no server listens: return ok only after the server \
                 has acknowledged the operation"
            )),
            ending => Pass(format!("{ending:?}").to_lowercase()),
        })
    }

    async fn check_reopen(&self, mutation: &Operation) -> AdapterCheckResult {
        let server = FaultyServer::start(ServerBehaviour::HangUp).await?;
        let mut adapter = self.start_adapter(server.address)?;
        for turn in ["the first connection", "the second connection"] {
            let exchange = async {
                adapter.open_connection().await?;
                adapter.call(&AdapterRequest::invoke(mutation)).await?;
                adapter.call(&AdapterRequest::Close).await
            };
            let response = exchange
                .await
                .map_err(|reason| no_response_fault(turn, &reason))?;
            if response.ending != AdapterOutcome::Ok {
                let ending = format!("{:?}", response.ending).to_lowercase();
                return Err(Warn(format!(
                    "`close` returned {ending}, so each new client needs a new adapter process: \
                     make `close` return ok even if the connection is broken"
                )));
            }
        }
        Ok(Pass("opened and closed twice".into()))
    }

    async fn check_response_order(&self) -> AdapterCheckResult {
        let (mut adapter, _server, _) = self
            .connect_to_faulty_server(ServerBehaviour::HangUp)
            .await?;
        let requests = [1, 2, 3].map(|n| invoke_request_named(&format!("no-such-function-{n}")));
        let answered = adapter.call_all(&requests).await;
        answered.map_err(|reason| no_response_fault("three pipelined requests", &reason))?;
        Ok(Pass("three pipelined requests".into()))
    }

    async fn check_exit_on_eof(&self) -> AdapterCheckResult {
        let server = FaultyServer::start(ServerBehaviour::Silent).await?;
        Ok(match self.start_adapter(server.address)?.exits_after_stdin_closes().await {
            true => Pass("the adapter exited".into()),
            false => Warn(
                "the adapter still runs 2 s after its standard input was closed: exit at the end of input, \
                 so that no process is left when the controller is killed"
                    .into(),
            ),
        })
    }
}

fn invoke_request_named(function: &str) -> AdapterRequest {
    AdapterRequest::Invoke {
        f: function.into(),
        key: Some("k1".into()),
        value: serde_json::Value::Null,
    }
}

/// The warning for an adapter whose `open` waits for a server greeting, which the test servers
/// never send.
fn greeting_warning() -> AdapterCheckOutcome {
    Warn(
        "this check was skipped, because `open` waits for a server greeting; verify by hand \
         that an operation which may have arrived is never `fail`"
            .into(),
    )
}

fn is_unsupported(response: &AdapterResponse) -> bool {
    response.ending == AdapterOutcome::Fail && response.reason().code == "not-supported"
}

/// Judges the response to a mutation that the server received but did not acknowledge.
fn judge_unacknowledged(
    mutation: &Operation,
    response: &AdapterResponse,
    behaviour: ServerBehaviour,
) -> AdapterCheckOutcome {
    let (kind, situation) = (mutation.kind(), behaviour.description());
    match response.ending {
        AdapterOutcome::Info => Pass(format!("{kind}: info")),
        AdapterOutcome::Fail => Fault(format!(
            "{kind} returned fail although {situation}: the request may have arrived, and may take effect later. \
             Return info for every error after sending; wrongly returning fail makes checkers \
             report false violations"
        )),
        AdapterOutcome::Ok => Fault(format!(
            "{kind} returned ok although {situation}: return ok only for operations that the system has \
             acknowledged"
        )),
    }
}
