//! `tribunal adapter test`: tests an adapter against servers that fail in known ways.
//!
//! | module | what it does |
//! |---|---|
//! | `operations` | an example of every operation, and the tests of each that the adapter supports |
//! | `trial` | the adapter under test, servers that fail in known ways, and tests with nonsense |
//!
//! No real system is needed. What matters most is how an adapter reports errors: an operation that
//! may have arrived must never be reported as failed.

mod operations;
mod trial;

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tribunal_results::{Operation, OperationKind};

use self::AdapterCheckOutcome::{Fault, Pass, Warn};
use self::operations::changes;
use self::trial::{AdapterUnderTest, FaultyServer, LATE, ServerBehaviour, fault};
use super::message::{AdapterOutcome, AdapterRequest, AdapterResponse};

/// The result of a check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AdapterCheckOutcome {
    /// The adapter is correct; with what was seen.
    Pass(String),
    /// Runs work, but could be better; with what was seen, and how to improve it.
    Warn(String),
    /// Verdicts could be wrong, or runs fail; with what was seen, and how to correct it.
    Fault(String),
}

/// One check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdapterCheck {
    /// What is required.
    pub name: &'static str,
    /// The result.
    pub mark: AdapterCheckOutcome,
}

/// How to test an adapter.
#[derive(Clone, Debug)]
pub struct AdapterTestOptions {
    /// The program and its arguments.
    pub command: Vec<String>,
    /// The timeout of an operation.
    pub patience: Duration,
    /// A running server for the adapter alone, if it is to be tested with one, too.
    pub server: Option<SocketAddr>,
}

impl AdapterTestOptions {
    /// Runs every check in order, and passes each result to `each`.
    ///
    /// # Errors
    /// The adapter cannot be started, or no socket can be opened.
    pub async fn hold(&self, each: impl FnMut(&AdapterCheck)) -> io::Result<Vec<AdapterCheck>> {
        self.hold_marked(&[], each).await
    }

    /// Like [`hold`](Self::hold), with these variables in the environment of every adapter.
    ///
    /// # Errors
    /// As for [`hold`](Self::hold).
    pub async fn hold_marked(
        &self,
        mark: &[(String, String)],
        each: impl FnMut(&AdapterCheck),
    ) -> io::Result<Vec<AdapterCheck>> {
        self.hold_declared(mark, &[], each).await
    }

    /// Like [`hold_marked`](Self::hold_marked), for an adapter that must support these operations.
    ///
    /// # Errors
    /// As for [`hold`](Self::hold).
    pub async fn hold_declared(
        &self,
        mark: &[(String, String)],
        declared: &[OperationKind],
        each: impl FnMut(&AdapterCheck),
    ) -> io::Result<Vec<AdapterCheck>> {
        let exam = self;
        AdapterTest {
            exam,
            mark,
            declared,
        }
        .hold(each)
        .await
    }
}

/// The result of a check. With an error, the check ended early.
type AdapterCheckResult = Result<AdapterCheckOutcome, AdapterCheckOutcome>;

impl From<io::Error> for AdapterCheckOutcome {
    fn from(error: io::Error) -> Self {
        Fault(format!("this could not be tried: {error}"))
    }
}

struct AdapterTest<'a> {
    exam: &'a AdapterTestOptions,
    /// Variables for the environment of every adapter.
    mark: &'a [(String, String)],
    /// The operations that the adapter must support. If there are none, all are tried.
    declared: &'a [OperationKind],
}

impl AdapterTest<'_> {
    async fn hold(&self, mut each: impl FnMut(&AdapterCheck)) -> io::Result<Vec<AdapterCheck>> {
        // If the adapter cannot be started at all, nothing is checked.
        drop(self.start(trial::unused_address().await?)?);
        let mut checks = Vec::new();
        let mut note = |name, result: AdapterCheckResult| {
            let mark = result.unwrap_or_else(|mark| mark);
            let check = AdapterCheck { name, mark };
            each(&check);
            checks.push(check);
        };
        note(
            "answers open, and invoke of what it does not know",
            self.unknown().await,
        );
        let (change, result) = self.silence().await;
        note("calls an operation without answer `info`", result);
        // Each check has its own adapter and server; slow starts must not delay others.
        let (hung_up, nonsense, misread, refused) = tokio::join!(
            self.broken(&change, ServerBehaviour::HangUp),
            self.broken(&change, ServerBehaviour::Nonsense),
            self.misread(),
            self.refused(&change),
        );
        note("calls it `info` when the connection breaks", hung_up);
        note("calls it `info` when the answer is nonsense", nonsense);
        note(
            "does so for each of its operations",
            self.each_operation().await,
        );
        note(
            "never calls a read `ok` that was answered nonsense",
            misread,
        );
        note("never says `ok` where nobody listens", refused);
        let (reopened, order, end) = tokio::join!(self.reopened(&change), self.order(), self.end());
        note("goes on after close and open", reopened);
        note("answers in the order of the requests", order);
        note("ends when its standard input does", end);
        if let Some(server) = self.exam.server {
            let served = self.served(server).await;
            let served = served.map_err(|why| Fault(format!("at {server}, {why}")));
            note("gets answers from its own server", served);
        }
        Ok(checks)
    }

    fn start(&self, address: SocketAddr) -> io::Result<AdapterUnderTest> {
        AdapterUnderTest::start(&self.exam.command, self.mark, address, self.exam.patience)
    }

    /// An adapter that has answered `open`, and its server, which has this behaviour.
    async fn opened(
        &self,
        manner: ServerBehaviour,
    ) -> Result<(AdapterUnderTest, FaultyServer, AdapterOutcome), AdapterCheckOutcome> {
        let server = FaultyServer::start(manner).await?;
        let mut trial = self.start(server.address)?;
        let answer = trial.open().await.map_err(|why| fault("open", &why))?;
        Ok((trial, server, answer.ending))
    }

    async fn unknown(&self) -> AdapterCheckResult {
        let (mut trial, _server, _) = self.opened(ServerBehaviour::Silent).await?;
        let answer = trial.ask(&strange("no-such-function")).await;
        let answer = answer.map_err(|why| fault("invoke of `no-such-function`", &why))?;
        Ok(match answer.ending {
            AdapterOutcome::Ok => Fault(
                "invoke of `no-such-function` is answered ok: answer fail with \
                 \"error\":\"not-supported\" to what it does not know"
                    .into(),
            ),
            AdapterOutcome::Info => Warn(
                "invoke of `no-such-function` is answered info: nothing was sent, so answer fail \
                 with \"error\":\"not-supported\""
                    .into(),
            ),
            AdapterOutcome::Fail => Pass("fail".into()),
        })
    }

    /// Tests the adapter with a silent server. Also returns an operation that it supports.
    async fn silence(&self) -> (Operation, AdapterCheckResult) {
        for change in changes().filter(|it| self.is_tried(it)) {
            match self.asked(&change, ServerBehaviour::Silent).await {
                Ok(answer) if is_unsupported(&answer) => {}
                Ok(answer) => {
                    let mark = unanswered(&change, &answer, ServerBehaviour::Silent);
                    return (change, Ok(mark));
                }
                Err(mark) => return (change, Err(mark)),
            }
        }
        let change = Operation::Read { key: "k1".into() };
        let mark = "it supports no operation that changes anything: nothing was tried".into();
        (change, Ok(Warn(mark)))
    }

    async fn broken(&self, change: &Operation, manner: ServerBehaviour) -> AdapterCheckResult {
        let answer = self.asked(change, manner).await?;
        Ok(unanswered(change, &answer, manner))
    }

    /// The adapter's answer if a server behaves so. Fails if the answer proves nothing.
    async fn asked(
        &self,
        operation: &Operation,
        manner: ServerBehaviour,
    ) -> Result<AdapterResponse, AdapterCheckOutcome> {
        let (mut trial, server, opened) = self.opened(manner).await?;
        if opened != AdapterOutcome::Ok {
            return Err(greeting());
        }
        let kind = operation.kind();
        match trial.ask(&AdapterRequest::invoke(operation)).await {
            Ok(answer)
                if manner != ServerBehaviour::Silent
                    && server.heard() == 0
                    && !is_unsupported(&answer) =>
            {
                Err(Warn(
                    "nothing was sent to the server, so this could not be tried".into(),
                ))
            }
            Ok(answer) => Ok(answer),
            Err(why) if why.code == LATE && manner == ServerBehaviour::Silent => {
                Err(Warn(format!(
                    "{kind} is not answered within timeout_ms: the adapter is killed then, and \
                     started anew for the next operation; give its requests that time limit"
                )))
            }
            Err(why) => Err(fault(kind.name(), &why)),
        }
    }

    async fn refused(&self, change: &Operation) -> AdapterCheckResult {
        let mut trial = self.start(trial::unused_address().await?)?;
        let opened = trial.open().await;
        let opened = opened.map_err(|why| fault("open where nobody listens", &why))?;
        if opened.ending != AdapterOutcome::Ok {
            return Ok(Pass("open fails".into()));
        }
        let kind = change.kind();
        let answer = trial.ask(&AdapterRequest::invoke(change)).await;
        let answer = answer.map_err(|why| fault(kind.name(), &why))?;
        Ok(match answer.ending {
            AdapterOutcome::Ok => Fault(format!(
                "{kind} is answered ok although nobody listens: only the system's own answer is ok"
            )),
            ending => Pass(format!("{ending:?}").to_lowercase()),
        })
    }

    async fn reopened(&self, change: &Operation) -> AdapterCheckResult {
        let server = FaultyServer::start(ServerBehaviour::HangUp).await?;
        let mut trial = self.start(server.address)?;
        for turn in ["the first turn", "the second turn"] {
            let asked = async {
                trial.open().await?;
                trial.ask(&AdapterRequest::invoke(change)).await?;
                trial.ask(&AdapterRequest::Close).await
            };
            let answer = asked.await.map_err(|why| fault(turn, &why))?;
            if answer.ending != AdapterOutcome::Ok {
                let ending = format!("{:?}", answer.ending).to_lowercase();
                return Err(Warn(format!(
                    "close is answered {ending}, so a new process is started for the next client: \
                     let close succeed whatever became of the connection"
                )));
            }
        }
        Ok(Pass("twice".into()))
    }

    async fn order(&self) -> AdapterCheckResult {
        let (mut trial, _server, _) = self.opened(ServerBehaviour::HangUp).await?;
        let requests = [1, 2, 3].map(|n| strange(&format!("no-such-function-{n}")));
        let answered = trial.ask_all(&requests).await;
        answered.map_err(|why| fault("three requests at once", &why))?;
        Ok(Pass("three at once".into()))
    }

    async fn end(&self) -> AdapterCheckResult {
        let server = FaultyServer::start(ServerBehaviour::Silent).await?;
        Ok(match self.start(server.address)?.hang_up().await {
            true => Pass("it ended".into()),
            false => Warn(
                "it still runs 2 s after its standard input was closed: end at the end of input, \
                 so that nothing is left when the controller is killed"
                    .into(),
            ),
        })
    }
}

fn strange(f: &str) -> AdapterRequest {
    AdapterRequest::Invoke {
        f: f.into(),
        key: Some("k1".into()),
        value: serde_json::Value::Null,
    }
}

/// The result if the adapter waits for a greeting when it opens, since these servers send none.
fn greeting() -> AdapterCheckOutcome {
    Warn(
        "open waits for more than a connection, so this could not be tried; make sure by yourself \
         that an operation which may have arrived is never `fail`"
            .into(),
    )
}

fn is_unsupported(answer: &AdapterResponse) -> bool {
    answer.ending == AdapterOutcome::Fail && answer.reason().code == "not-supported"
}

/// The result for a change that the server received, but did not acknowledge.
fn unanswered(
    change: &Operation,
    answer: &AdapterResponse,
    manner: ServerBehaviour,
) -> AdapterCheckOutcome {
    let (kind, what) = (change.kind(), manner.words());
    match answer.ending {
        AdapterOutcome::Info => Pass(format!("{kind}: info")),
        AdapterOutcome::Fail => Fault(format!(
            "{kind} is answered fail although {what}: it may have arrived, and take effect later. \
             Answer info to every error after sending; a false fail makes false violations"
        )),
        AdapterOutcome::Ok => Fault(format!(
            "{kind} is answered ok although {what}: answer ok only to what the system has \
             acknowledged"
        )),
    }
}
