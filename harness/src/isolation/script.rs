//! Plays a case, and decides whether its outcome is due to the database.
//!
//! An anomaly that occurs is a fact, whatever the timing. So is its absence if each statement was
//! answered before the next was sent. But a wait or an error may come from the network or a pooler.
//! It counts as the database's concurrency control only if all of this holds:
//!
//! 1. An error is a conflict, and the connection survives it.
//! 2. Meanwhile a new session is served, so no pool is exhausted and the server is not stalled.
//! 3. The statements succeed when the transactions run one after the other. This also measures
//!    their latency, which the grace period must exceed.
//! 4. A wait ends when another transaction ends.
//! 5. The same happens again with a longer grace period. No fixed delay satisfies 4 both times.

use std::time::Duration;

use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tribunal_results::Reason;
use tribunal_targets::systems::database::{SqlConnection, SqlDatabase, SqlLevel, SqlRow};
use tribunal_targets::target::Failure;

use super::cases::{ALL, Case};
use super::trace::{StepEnd, StepInterval, StepTrace, Trace, numbers};
use crate::program::clock::RunClock;

/// The grace period is the time for which a statement may be unanswered before the case goes on.
const GRACE_MIN: Duration = Duration::from_millis(100);
const GRACE_MAX: Duration = Duration::from_secs(20);
/// The factor by which the grace period grows with each replay.
const GRACE_GROWTH: u32 = 3;
/// The limit for a statement that waits for nobody, and for sessions that wait for each other.
const STUCK_AFTER: Duration = Duration::from_secs(6);
/// The limit for the first statement, before which a program must start.
const START_WITHIN: Duration = Duration::from_secs(20);

/// A statement that needs a connection to the database, but no lock.
const PROBE: &str = "select 1";
/// The probe's timeout, in addition to the grace period.
const PROBE_WITHIN: Duration = Duration::from_secs(2);

/// Conflicts that clients do not call definite: PostgreSQL's lock timeout; MySQL's lock timeout and
/// `nowait`; Galera's deadlock and changed record; the certification of Group Replication; TiDB's
/// write conflicts.
const CONFLICTS: [&str; 9] = [
    "55P03", "1205", "3572", "1213", "1020", "3101", "8002", "8022", "9007",
];

/// A statement for a session, with its position in the case.
type StepRequest = (usize, String);
type StepAnswer = (usize, StepEnd, StepInterval);

fn elapsed(clock: RunClock) -> Duration {
    Duration::from_nanos(clock.now())
}

fn no_answer() -> Reason {
    Reason::new("timeout", "the server does not answer")
}

fn classify(failure: Failure) -> StepEnd {
    let is_conflict = match &failure {
        Failure::Refused(reason) => reason.code != "not-sent",
        Failure::Unknown(reason) => CONFLICTS.contains(&reason.code.as_str()),
    };
    match is_conflict {
        true => StepEnd::Refused(failure.reason().text),
        false => StepEnd::Failed(failure.reason().text),
    }
}

/// Checks that the database serves a connection. If it does not know the probe's syntax, a rejection
/// is an answer, too.
async fn probe(connection: &mut dyn SqlConnection, knows_probe: bool) -> Result<(), String> {
    match connection.run(PROBE).await.map_err(classify) {
        Err(StepEnd::Failed(reason)) => Err(reason),
        Err(StepEnd::Refused(reason)) if knows_probe => Err(reason),
        _ => Ok(()),
    }
}

/// One session of a case.
struct CaseSession {
    connection: Box<dyn SqlConnection>,
    /// The statements that must still precede the next one.
    begin: Vec<String>,
    knows_probe: bool,
}

impl CaseSession {
    /// Runs the statements. After an error it skips the rest.
    async fn serve(
        mut self,
        clock: RunClock,
        mut requests: mpsc::Receiver<StepRequest>,
        answers: mpsc::Sender<StepAnswer>,
    ) {
        let mut has_failed = false;
        while let Some((at, statement)) = requests.recv().await {
            let start = elapsed(clock);
            let outcome = match has_failed {
                true => StepEnd::Skipped,
                false => self.run(&statement).await,
            };
            has_failed = !matches!(outcome, StepEnd::Rows(_));
            let end = elapsed(clock);
            let answer = (at, outcome, StepInterval { start, end });
            if answers.send(answer).await.is_err() {
                return;
            }
        }
    }

    /// Runs a statement, and rolls back after an error.
    async fn run(&mut self, statement: &str) -> StepEnd {
        let end = match self.query(statement).await {
            Ok(rows) if statement.starts_with("select") && numbers(&rows).len() < rows.len() => {
                StepEnd::Failed(format!("`{statement}` returned {rows:?}"))
            }
            Ok(rows) => return StepEnd::Rows(rows),
            Err(failure) => classify(failure),
        };
        // Some servers have rolled back already, and reject this.
        let _done = self.connection.run("rollback").await;
        let StepEnd::Refused(reason) = end else {
            return end;
        };
        // A program may report a lost connection like any other error.
        match probe(&mut *self.connection, self.knows_probe).await {
            Ok(()) => StepEnd::Refused(reason),
            Err(_) => StepEnd::Failed(reason),
        }
    }

    async fn query(&mut self, statement: &str) -> Result<Vec<SqlRow>, Failure> {
        for begin in std::mem::take(&mut self.begin) {
            self.connection.run(&begin).await?;
        }
        self.connection.run(statement).await
    }
}

/// A play in progress.
struct CasePlay {
    trace: Trace,
    answers: mpsc::Receiver<StepAnswer>,
    grace: Duration,
}

impl CasePlay {
    /// Records the next answer. Returns false if none arrives in time.
    async fn receive(&mut self, limit: Duration) -> bool {
        let Ok(Some((at, end, interval))) = timeout(limit, self.answers.recv()).await else {
            return false;
        };
        let sent = self.trace.steps.len();
        if let Some(step) = self.trace.steps.get_mut(at) {
            (step.end, step.ended_after, step.interval) = (end, Some(sent), interval);
            step.is_blocked |= interval.duration() > self.grace;
        }
        true
    }

    /// Waits for the answer to the last statement. If that ends a transaction, also waits for the
    /// statements that it may have released.
    async fn settle(&mut self) {
        while let Some(last) = self.trace.steps.last() {
            let is_pending = match last.ends_transaction() {
                true => self.trace.steps.iter().any(StepTrace::is_open),
                false => last.is_open(),
            };
            if !is_pending || !self.receive(self.grace).await {
                return;
            }
        }
    }
}

/// Where cases are played.
pub(super) struct Stage<'a> {
    database: &'a SqlDatabase,
    /// A session for what comes before and after a case.
    own: Box<dyn SqlConnection>,
    table: String,
    knows_probe: bool,
    /// The highest recent latency of a statement that waited for no other session.
    latency: Duration,
}

impl<'a> Stage<'a> {
    pub(super) async fn open(database: &'a SqlDatabase, table: &str) -> Result<Self, Reason> {
        let mut own = database.open().await?;
        let answer = timeout(START_WITHIN, own.run(PROBE)).await;
        let knows_probe = match answer.map_err(|_| no_answer())?.map_err(classify) {
            Err(StepEnd::Failed(text)) => return Err(Reason::new("no-connection", text)),
            answer => answer.is_ok(),
        };
        Ok(Self {
            database,
            own,
            table: table.to_owned(),
            knows_probe,
            latency: Duration::ZERO,
        })
    }

    pub(super) async fn run(&mut self, statement: &str) -> Result<Vec<SqlRow>, Reason> {
        let statement = statement.replace("{t}", &self.table);
        let clock = RunClock::start();
        let answer = timeout(STUCK_AFTER, self.own.run(&statement)).await;
        self.latency = self.latency.max(elapsed(clock));
        answer.map_err(|_| no_answer())?.map_err(Failure::reason)
    }

    /// Plays a case until its outcome is certain. Returns the last trace, and the reason if the
    /// case remains undecided.
    pub(super) async fn play(
        &mut self,
        level: &SqlLevel,
        case: &Case,
    ) -> Result<(Trace, Option<String>), Reason> {
        // One stall must not slow down all later cases.
        self.latency = self.latency * 3 / 4;
        let mut grace = GRACE_MIN.max(self.latency * 2);
        let (mut previous, mut is_rehearsed) = (None, false);
        loop {
            let trace = self.play_once(level, case.steps, grace).await?;
            let obstacles = trace.obstacles();
            if (case.shows)(&trace) {
                return Ok((trace, None));
            }
            let mut defect = trace.defect();
            if defect.is_none() && !obstacles.is_empty() && !is_rehearsed {
                defect = self.rehearse(level, case).await?;
                is_rehearsed = true;
            }
            if defect.is_some() || obstacles.is_empty() {
                return Ok((trace, defect));
            }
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
    async fn rehearse(&mut self, level: &SqlLevel, case: &Case) -> Result<Option<String>, Reason> {
        let mut steps = case.steps.to_vec();
        steps.sort_by_key(|step| step.0);
        let trace = self.play_once(level, &steps, STUCK_AFTER).await?;
        Ok(trace.rehearsal_defect())
    }

    async fn reset_table(&mut self) -> Result<(), Reason> {
        self.run("delete from {t}").await?;
        self.run("insert into {t} (id, v) values (1, 10)").await?;
        self.run("insert into {t} (id, v) values (2, 20)").await?;
        let found = self.run(ALL).await?;
        if numbers(&found) != [(1, 10), (2, 20)] {
            let text = format!("two rows were inserted, and `{ALL}` returned {found:?}");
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
                knows_probe: self.knows_probe,
            };
            sessions.spawn(session.serve(clock, requests, answer_sender.clone()));
            senders.push(sender);
        }
        let mut play = CasePlay {
            trace: Trace::default(),
            answers,
            grace,
        };
        for (at, (session, sql)) in steps.iter().enumerate() {
            let sql = sql.replace("{t}", &self.table);
            if let Some(sender) = senders.get(session - 1) {
                // The session lives until its sender is dropped.
                let _sent = sender.send((at, sql.clone())).await;
            }
            self.follow(&mut play, StepTrace::new(*session, sql)).await;
        }
        drop((senders, answer_sender));
        while play.receive(STUCK_AFTER).await {}
        // Closes sessions that wait for each other without end.
        sessions.shutdown().await;
        let mut trace = play.trace;
        let mut waiting = Vec::new();
        for step in &mut trace.steps {
            // A session's first open statement is blocked, even if it was queued at first.
            if step.is_open() && !waiting.contains(&step.session) {
                step.is_blocked = true;
                waiting.push(step.session);
            }
            trace.numbers.push(match &step.end {
                StepEnd::Rows(rows) => numbers(rows),
                _ => Vec::new(),
            });
        }
        if trace.obstacles().is_empty() {
            let latencies = trace.steps.iter().map(|step| step.interval.duration());
            self.latency = latencies.fold(self.latency, Duration::max);
        }
        trace.last = numbers(&self.run(ALL).await?);
        Ok(trace)
    }

    /// Follows a statement that was just sent, until it is answered or appears to wait for a lock.
    async fn follow(&self, play: &mut CasePlay, step: StepTrace) {
        let mut earlier = play.trace.steps.iter();
        let is_queued = earlier.any(|it| it.session == step.session && it.is_open());
        play.trace.steps.push(step);
        if !is_queued {
            play.settle().await;
            let last = play.trace.steps.last();
            let is_suspect = last.is_some_and(|it| it.is_open() || it.is_obstacle());
            if is_suspect && play.trace.congestion.is_none() {
                let congestion = self.check_capacity(play.grace).await.err();
                // A pool may have admitted the statement just before the probe.
                play.settle().await;
                let last = play.trace.steps.last();
                let is_answered = last.is_some_and(|it| matches!(it.end, StepEnd::Rows(_)));
                play.trace.congestion = congestion.filter(|_| !is_answered);
            }
        }
        if let Some(step) = play.trace.steps.last_mut() {
            step.waited = step.is_open();
            step.is_blocked |= step.waited && !is_queued;
        }
    }

    /// Checks that the database serves one more session. It must be a new one: a pooler may have
    /// given an older session a server connection of its own.
    async fn check_capacity(&self, grace: Duration) -> Result<(), String> {
        let outcome = match self.database.open().await {
            Ok(mut connection) => {
                let probing = async {
                    // A pooler may send a lone select to a replica, and transactions elsewhere. Where
                    // `begin` is unknown, the probe decides alone.
                    let _begun = connection.run("begin").await;
                    probe(&mut *connection, self.knows_probe).await
                };
                let answer = timeout(PROBE_WITHIN + grace, probing).await;
                answer.unwrap_or_else(|_| Err(format!("no answer to `{PROBE}`")))
            }
            Err(reason) => Err(reason.text),
        };
        outcome.map_err(|reason| {
            format!(
                "the sessions may not have overlapped: one more was not served meanwhile \
                 ({reason}). Connect without a pooler, or allow 5 connections"
            )
        })
    }
}
