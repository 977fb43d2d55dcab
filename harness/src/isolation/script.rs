//! Plays a case, and decides whether its outcome is due to the database.
//!
//! An anomaly that occurs is conclusive, whatever the timing. Its absence is conclusive if each
//! statement was answered before the next one was sent. But a wait or an error may be caused by the
//! network or by a connection pooler. It is attributed to the database's concurrency control only
//! if all of these rules hold:
//!
//! 1. An error is a conflict, and the connection survives it.
//! 2. Meanwhile a new session is served, so no pool is exhausted and the server is not stalled.
//! 3. The statements succeed when the transactions run one after the other. This also measures
//!    their latency, which the grace period must exceed.
//! 4. A wait ends when another transaction ends.
//! 5. The same happens again with a longer grace period. No fixed delay satisfies rule 4 twice.
//!
//! A wait must last at least 100 ms and twice the measured latency. Sessions that block each other
//! twice without an answer count as a deadlock.

use std::time::Duration;

use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tribunal_results::Reason;
use tribunal_targets::systems::database::{SqlConnection, SqlDatabase, SqlLevel, SqlRow};
use tribunal_targets::target::Failure;

use super::cases::{Case, SELECT_ALL};
use super::trace::{StepEnd, StepInterval, StepTrace, Trace, parse_rows};
use crate::program::clock::RunClock;

/// The shortest grace period. The grace period is how long a statement may go unanswered before the
/// next statement is sent.
const GRACE_MIN: Duration = Duration::from_millis(100);
const GRACE_MAX: Duration = Duration::from_secs(20);
/// The factor by which the grace period grows with each replay.
const GRACE_GROWTH: u32 = 3;
/// How long to wait for a statement that needs no contended lock, and for deadlocked sessions to be
/// resolved.
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(6);
/// The timeout for the first statement, which may have to wait for a program to start.
const START_TIMEOUT: Duration = Duration::from_secs(20);

/// A statement that needs a connection to the database, but no lock.
const PROBE: &str = "select 1";
/// The probe's timeout, in addition to the grace period.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// Conflict errors that our clients treat as indeterminate: PostgreSQL's lock timeout; MySQL's lock
/// timeout and `nowait`; Galera's deadlock and changed record; Group Replication's certification
/// failure; TiDB's write conflicts.
const CONFLICT_CODES: [&str; 9] = [
    "55P03", "1205", "3572", "1213", "1020", "3101", "8002", "8022", "9007",
];

/// A statement for a session, with its position in the case.
type StepRequest = (usize, String);
type StepAnswer = (usize, StepEnd, StepInterval);

fn elapsed(clock: RunClock) -> Duration {
    Duration::from_nanos(clock.now())
}

fn timeout_reason() -> Reason {
    Reason::new("timeout", "the server does not respond")
}

fn classify_failure(failure: Failure) -> StepEnd {
    let is_conflict = match &failure {
        Failure::Refused(reason) => reason.code != "not-sent",
        Failure::Unknown(reason) => CONFLICT_CODES.contains(&reason.code.as_str()),
    };
    match is_conflict {
        true => StepEnd::Refused(failure.reason().text),
        false => StepEnd::Failed(failure.reason().text),
    }
}

/// Checks that the database responds on a connection. If the database does not support the probe's
/// syntax, a rejection also counts as a response.
async fn probe_connection(
    connection: &mut dyn SqlConnection,
    supports_probe: bool,
) -> Result<(), String> {
    match connection.run(PROBE).await.map_err(classify_failure) {
        Err(StepEnd::Failed(reason)) => Err(reason),
        Err(StepEnd::Refused(reason)) if supports_probe => Err(reason),
        _ => Ok(()),
    }
}

/// One session of a case.
struct CaseSession {
    connection: Box<dyn SqlConnection>,
    /// The statements that begin the transaction. Empty once they have run.
    begin: Vec<String>,
    supports_probe: bool,
}

impl CaseSession {
    /// Runs each requested statement and sends back its result. After an error, skips the remaining
    /// statements.
    async fn serve_statements(
        mut self,
        clock: RunClock,
        mut requests: mpsc::Receiver<StepRequest>,
        answers: mpsc::Sender<StepAnswer>,
    ) {
        let mut has_failed = false;
        while let Some((index, statement)) = requests.recv().await {
            let start = elapsed(clock);
            let outcome = match has_failed {
                true => StepEnd::Skipped,
                false => self.run_or_roll_back(&statement).await,
            };
            has_failed = !matches!(outcome, StepEnd::Rows(_));
            let end = elapsed(clock);
            let answer = (index, outcome, StepInterval { start, end });
            if answers.send(answer).await.is_err() {
                return;
            }
        }
    }

    /// Runs a statement, and rolls back after an error.
    async fn run_or_roll_back(&mut self, statement: &str) -> StepEnd {
        let end = match self.run_in_transaction(statement).await {
            Ok(rows) if statement.starts_with("select") && parse_rows(&rows).len() < rows.len() => {
                StepEnd::Failed(format!("`{statement}` returned {rows:?}"))
            }
            Ok(rows) => return StepEnd::Rows(rows),
            Err(failure) => classify_failure(failure),
        };
        // Some servers have rolled back already, and reject this.
        let _done = self.connection.run("rollback").await;
        let StepEnd::Refused(reason) = end else {
            return end;
        };
        // An external client program may report a lost connection like any other error, so check
        // that the connection still works.
        match probe_connection(&mut *self.connection, self.supports_probe).await {
            Ok(()) => StepEnd::Refused(reason),
            Err(_) => StepEnd::Failed(reason),
        }
    }

    async fn run_in_transaction(&mut self, statement: &str) -> Result<Vec<SqlRow>, Failure> {
        for begin in std::mem::take(&mut self.begin) {
            self.connection.run(&begin).await?;
        }
        self.connection.run(statement).await
    }
}

/// The state of a case while it is played.
struct CasePlay {
    trace: Trace,
    answers: mpsc::Receiver<StepAnswer>,
    grace: Duration,
}

impl CasePlay {
    /// Records the next statement result in the trace. Returns false if none arrives within `limit`.
    async fn receive_result(&mut self, limit: Duration) -> bool {
        let Ok(Some((index, end, interval))) = timeout(limit, self.answers.recv()).await else {
            return false;
        };
        let sent = self.trace.steps.len();
        if let Some(step) = self.trace.steps.get_mut(index) {
            (step.end, step.ended_after, step.interval) = (end, Some(sent), interval);
            step.is_blocked |= interval.duration() > self.grace;
        }
        true
    }

    /// Waits for the result of the most recently sent statement. If that statement ends a
    /// transaction, also waits for the statements that may have been blocked by the transaction's
    /// locks.
    async fn await_results(&mut self) {
        while let Some(last) = self.trace.steps.last() {
            let should_wait = match last.ends_transaction() {
                true => self.trace.steps.iter().any(StepTrace::is_pending),
                false => last.is_pending(),
            };
            if !should_wait || !self.receive_result(self.grace).await {
                return;
            }
        }
    }
}

/// Plays cases against one table of a database.
pub(super) struct CaseRunner<'a> {
    database: &'a SqlDatabase,
    /// The session that sets up each case and reads its final rows.
    admin: Box<dyn SqlConnection>,
    table: String,
    supports_probe: bool,
    /// The highest recent latency of a statement that waited for no other session.
    latency: Duration,
}

impl<'a> CaseRunner<'a> {
    pub(super) async fn open(database: &'a SqlDatabase, table: &str) -> Result<Self, Reason> {
        let mut admin = database.open().await?;
        let answer = timeout(START_TIMEOUT, admin.run(PROBE)).await;
        let supports_probe = match answer
            .map_err(|_| timeout_reason())?
            .map_err(classify_failure)
        {
            Err(StepEnd::Failed(text)) => return Err(Reason::new("no-connection", text)),
            answer => answer.is_ok(),
        };
        Ok(Self {
            database,
            admin,
            table: table.to_owned(),
            supports_probe,
            latency: Duration::ZERO,
        })
    }

    pub(super) async fn run_admin_statement(
        &mut self,
        statement: &str,
    ) -> Result<Vec<SqlRow>, Reason> {
        let statement = statement.replace("{t}", &self.table);
        let clock = RunClock::start();
        let answer = timeout(STATEMENT_TIMEOUT, self.admin.run(&statement)).await;
        self.latency = self.latency.max(elapsed(clock));
        answer
            .map_err(|_| timeout_reason())?
            .map_err(Failure::reason)
    }

    /// Plays a case until its outcome is certain. Returns the last trace, and the reason if the
    /// case remains undecided.
    pub(super) async fn play_until_decided(
        &mut self,
        level: &SqlLevel,
        case: &Case,
    ) -> Result<(Trace, Option<String>), Reason> {
        // Decay the latency estimate, so that one stall does not slow down all later cases.
        self.latency = self.latency * 3 / 4;
        let mut grace = GRACE_MIN.max(self.latency * 2);
        let (mut previous, mut has_run_serially) = (None, false);
        loop {
            let trace = self.play_once(level, case.steps, grace).await?;
            let obstacles = trace.blocked_or_failed_steps();
            // An anomaly that occurred needs no confirmation.
            if (case.has_anomaly)(&trace) {
                return Ok((trace, None));
            }
            let mut undecided_reason = trace.undecided_reason();
            // Rule 3 (see the module documentation): the statements must succeed when the
            // transactions run one after the other.
            if undecided_reason.is_none() && !obstacles.is_empty() && !has_run_serially {
                undecided_reason = self.play_serially(level, case).await?;
                has_run_serially = true;
            }
            if undecided_reason.is_some() || obstacles.is_empty() {
                return Ok((trace, undecided_reason));
            }
            // Rules 4 and 5: each wait must end when another transaction ends, and this must hold
            // in two consecutive plays.
            let is_plausible = grace >= self.latency * 2 && !trace.has_unexplained_wait(grace);
            let is_repeated = previous.is_some_and(|before| obstacles.is_subset(&before));
            if is_plausible && is_repeated {
                return Ok((trace, None));
            }
            previous = is_plausible.then_some(obstacles);
            grace = (grace * GRACE_GROWTH).max(self.latency * 3);
            if grace > GRACE_MAX {
                let reason = "latency is too high or too irregular to tell lock waits from delays";
                return Ok((trace, Some(reason.to_owned())));
            }
        }
    }

    /// Runs the transactions one after the other, and returns the reason if that fails.
    async fn play_serially(
        &mut self,
        level: &SqlLevel,
        case: &Case,
    ) -> Result<Option<String>, Reason> {
        let mut steps = case.steps.to_vec();
        steps.sort_by_key(|step| step.0);
        let trace = self.play_once(level, &steps, STATEMENT_TIMEOUT).await?;
        Ok(trace.serial_failure())
    }

    async fn reset_table(&mut self) -> Result<(), Reason> {
        self.run_admin_statement("delete from {t}").await?;
        self.run_admin_statement("insert into {t} (id, v) values (1, 10)")
            .await?;
        self.run_admin_statement("insert into {t} (id, v) values (2, 20)")
            .await?;
        let rows = self.run_admin_statement(SELECT_ALL).await?;
        if parse_rows(&rows) != [(1, 10), (2, 20)] {
            let text = format!("two rows were inserted, but `{SELECT_ALL}` returned {rows:?}");
            return Err(Reason::new(
                "wrong-answer",
                text.replace("{t}", &self.table),
            ));
        }
        Ok(())
    }

    async fn play_once(
        &mut self,
        level: &SqlLevel,
        steps: &[(usize, &str)],
        grace: Duration,
    ) -> Result<Trace, Reason> {
        self.reset_table().await?;
        let count = steps.iter().map(|step| step.0).max().unwrap_or(0);
        let (answer_sender, answers) = mpsc::channel(steps.len() + 1);
        let (mut sessions, mut senders) = (JoinSet::new(), Vec::new());
        let clock = RunClock::start();
        for _ in 0..count {
            let (sender, requests) = mpsc::channel(steps.len() + 1);
            let session = CaseSession {
                connection: self.database.open().await?,
                begin: level.begin.clone(),
                supports_probe: self.supports_probe,
            };
            sessions.spawn(session.serve_statements(clock, requests, answer_sender.clone()));
            senders.push(sender);
        }
        let mut play = CasePlay {
            trace: Trace::default(),
            answers,
            grace,
        };
        for (index, (session, sql)) in steps.iter().enumerate() {
            let sql = sql.replace("{t}", &self.table);
            if let Some(sender) = senders.get(session - 1) {
                // The session lives until its sender is dropped.
                let _sent = sender.send((index, sql.clone())).await;
            }
            self.await_step(&mut play, StepTrace::new(*session, sql))
                .await;
        }
        drop((senders, answer_sender));
        while play.receive_result(STATEMENT_TIMEOUT).await {}
        // Closes sessions that are deadlocked.
        sessions.shutdown().await;
        let mut trace = play.trace;
        let mut waiting = Vec::new();
        for step in &mut trace.steps {
            // A session's first unanswered statement counts as blocked by the database, even if it
            // was initially queued behind an earlier statement of that session.
            if step.is_pending() && !waiting.contains(&step.session) {
                step.is_blocked = true;
                waiting.push(step.session);
            }
            trace.numbers.push(match &step.end {
                StepEnd::Rows(rows) => parse_rows(rows),
                _ => Vec::new(),
            });
        }
        if trace.blocked_or_failed_steps().is_empty() {
            let latencies = trace.steps.iter().map(|step| step.interval.duration());
            self.latency = latencies.fold(self.latency, Duration::max);
        }
        trace.last = parse_rows(&self.run_admin_statement(SELECT_ALL).await?);
        Ok(trace)
    }

    /// Waits until the statement that was just sent is answered or appears to wait for a lock.
    async fn await_step(&self, play: &mut CasePlay, step: StepTrace) {
        let mut earlier = play.trace.steps.iter();
        let is_queued = earlier.any(|other| other.session == step.session && other.is_pending());
        play.trace.steps.push(step);
        if !is_queued {
            play.await_results().await;
            let last = play.trace.steps.last();
            let is_suspect =
                last.is_some_and(|other| other.is_pending() || other.is_blocked_or_failed());
            if is_suspect && play.trace.congestion.is_none() {
                let congestion = self.check_accepts_session(play.grace).await.err();
                // A connection pool may have admitted the waiting statement just before the probe,
                // so check again for its result.
                play.await_results().await;
                let last = play.trace.steps.last();
                let is_answered = last.is_some_and(|other| matches!(other.end, StepEnd::Rows(_)));
                play.trace.congestion = congestion.filter(|_| !is_answered);
            }
        }
        if let Some(step) = play.trace.steps.last_mut() {
            step.waited = step.is_pending();
            step.is_blocked |= step.waited && !is_queued;
        }
    }

    /// Checks that the database can serve one more session. The check opens a new session, because
    /// a pooler may already have assigned a server connection to an existing one.
    async fn check_accepts_session(&self, grace: Duration) -> Result<(), String> {
        let outcome = match self.database.open().await {
            Ok(mut connection) => {
                let probing = async {
                    // Probe inside a transaction, since a pooler may route a standalone `select` to
                    // a replica. If the database does not support `begin`, the probe runs without a
                    // transaction.
                    let _ignored = connection.run("begin").await;
                    probe_connection(&mut *connection, self.supports_probe).await
                };
                let answer = timeout(PROBE_TIMEOUT + grace, probing).await;
                answer.unwrap_or_else(|_| Err(format!("no answer to `{PROBE}`")))
            }
            Err(reason) => Err(reason.text),
        };
        outcome.map_err(|reason| {
            format!(
                "the sessions may not have overlapped: an additional session was not served \
                 ({reason}). Connect without a pooler, or allow 5 connections"
            )
        })
    }
}
