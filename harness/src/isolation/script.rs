//! Plays a case: sends each statement when the one before is answered or waits for a lock.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::Serialize;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tribunal_results::Reason;
use tribunal_targets::systems::database::{SqlConnection, SqlDatabase, SqlLevel, SqlRow};

use super::cases::{ALL, Case};
use crate::program::clock::RunClock;

/// A statement that takes longer waits for another session, unless the machine is slow.
const GRACE: Duration = Duration::from_millis(100);
/// How often a case is played with four times more patience.
const PATIENCE: u32 = 3;
/// After so long, sessions that wait for each other are given up.
const STUCK_AFTER: Duration = Duration::from_secs(6);

/// The statements that end a transaction.
const ENDS: [&str; 2] = ["commit", "rollback"];

/// How a statement ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum StepEnd {
    Rows(Vec<Vec<Option<String>>>),
    Refused(String),
    /// Its transaction had ended before.
    Skipped,
    /// It was still waiting when the case was given up.
    Unanswered,
}

/// What a session asked and got.
#[derive(Clone, Debug, Serialize)]
pub(super) struct StepTrace {
    pub(super) session: usize,
    pub(super) sql: String,
    /// Whether it waited for another session.
    pub(super) waited: bool,
    /// The number of statements that had been sent when it ended, if it did.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) ended_after: Option<usize>,
    #[serde(flatten)]
    pub(super) end: StepEnd,
}

/// All that happened in a case.
#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct Trace {
    pub(super) steps: Vec<StepTrace>,
    /// The rows after the case.
    pub(super) last: Vec<(i64, i64)>,
    #[serde(skip)]
    numbers: Vec<Vec<(i64, i64)>>,
}

impl Trace {
    /// Whether all statements of these sessions succeeded, with their commits.
    pub(super) fn committed(&self, sessions: &[usize]) -> bool {
        let mut steps = self.steps.iter();
        steps.all(|step| !sessions.contains(&step.session) || matches!(step.end, StepEnd::Rows(_)))
    }

    /// What each `select` of a session returned.
    pub(super) fn reads(&self, session: usize) -> impl Iterator<Item = &[(i64, i64)]> + Clone {
        let steps = self.steps.iter().zip(&self.numbers);
        let selects = steps.filter(move |(step, _)| {
            let is_read = step.sql.starts_with("select") && matches!(step.end, StepEnd::Rows(_));
            step.session == session && is_read
        });
        selects.map(|(_, rows)| rows.as_slice())
    }

    pub(super) fn refusal(&self) -> Option<&str> {
        self.steps.iter().find_map(|step| match &step.end {
            StepEnd::Refused(why) => Some(why.as_str()),
            _ => None,
        })
    }

    /// Whether a statement seemed to wait for others, and was answered when none of them ended.
    fn was_slow(&self) -> bool {
        self.steps.iter().any(|step| {
            let mut others = self.steps.iter().filter(|it| it.session != step.session);
            let is_answered = matches!(step.end, StepEnd::Rows(_));
            step.waited
                && is_answered
                && !others.any(|it| it.ends_transaction() && it.ended_after == step.ended_after)
        })
    }

    /// Why it is not known what would have happened: a session got no answer, and not because several
    /// that had locks waited for each other.
    pub(super) fn silence(&self) -> Option<String> {
        let mut sessions = BTreeSet::new();
        let is_open = |step: &&StepTrace| matches!(step.end, StepEnd::Unanswered);
        let open = (self.steps.iter().filter(is_open)).filter(|it| sessions.insert(it.session));
        let open: Vec<&StepTrace> = open.collect();
        let is_locked = |step: &StepTrace| {
            let mut answered = self.steps.iter().filter(|it| !is_open(it));
            !step.ends_transaction() && answered.any(|it| it.session == step.session)
        };
        let (locked, others): (Vec<&StepTrace>, _) = open.into_iter().partition(|it| is_locked(it));
        let step = match locked.as_slice() {
            [alone] => others.first().unwrap_or(alone),
            _ => others.first()?,
        };
        Some(format!(
            "session {} got no answer to `{}`. While one session waits for another, all others must \
             be answered",
            step.session, step.sql
        ))
    }
}

impl StepTrace {
    fn ends_transaction(&self) -> bool {
        ENDS.contains(&self.sql.as_str()) || matches!(self.end, StepEnd::Refused(_))
    }
}

fn numbers(rows: &[SqlRow]) -> Vec<(i64, i64)> {
    let cell = |row: &SqlRow, at: usize| row.get(at)?.as_deref()?.parse().ok();
    let pair = |row| Some((cell(row, 0)?, cell(row, 1)?));
    rows.iter().filter_map(pair).collect()
}

/// A statement for a session, by its place in the case.
type AskedStep = (usize, String);
type AnsweredStep = (usize, StepEnd);

/// Runs the statements of a session. After a refusal it rolls back, and skips the rest.
async fn serve(
    mut connection: Box<dyn SqlConnection>,
    begin: Vec<String>,
    mut asked: mpsc::Receiver<AskedStep>,
    told: mpsc::Sender<AnsweredStep>,
) {
    let (mut has_begun, mut has_failed) = (false, false);
    while let Some((at, statement)) = asked.recv().await {
        let mut end = StepEnd::Skipped;
        if !has_failed {
            let first = begin.iter().filter(|_| !has_begun);
            for statement in first.chain([&statement]) {
                end = match connection.run(statement).await {
                    Ok(rows) => StepEnd::Rows(rows),
                    Err(failure) => StepEnd::Refused(failure.reason().text),
                };
                if matches!(end, StepEnd::Refused(_)) {
                    has_failed = true;
                    // Some servers have done it already.
                    let _done = connection.run("rollback").await;
                    break;
                }
            }
            has_begun = true;
        }
        if told.send((at, end)).await.is_err() {
            return;
        }
    }
}

/// Where a case is played.
pub(super) struct Stage<'a> {
    pub(super) database: &'a SqlDatabase,
    /// A session for what comes before and after a case.
    pub(super) own: Box<dyn SqlConnection>,
    pub(super) table: String,
}

impl Stage<'_> {
    pub(super) async fn run(&mut self, statement: &str) -> Result<Vec<SqlRow>, Reason> {
        let statement = statement.replace("{t}", &self.table);
        let answer = timeout(STUCK_AFTER, self.own.run(&statement)).await;
        let late = || Reason::new("timeout", "the server does not answer");
        answer.map_err(|_| late())?.map_err(|why| why.reason())
    }

    /// Plays a case, again if the machine was too slow to tell who waited for whom.
    pub(super) async fn play(&mut self, level: &SqlLevel, case: &Case) -> Result<Trace, Reason> {
        let mut grace = GRACE;
        for _ in 1..PATIENCE {
            let trace = self.play_once(level, case.steps, grace).await?;
            if !trace.was_slow() {
                return Ok(trace);
            }
            grace *= 4;
        }
        self.play_once(level, case.steps, grace).await
    }

    /// Whether the statements work if nobody else is there; otherwise why not.
    pub(super) async fn rehearse(
        &mut self,
        level: &SqlLevel,
        case: &Case,
    ) -> Result<Option<String>, Reason> {
        let mut steps = case.steps.to_vec();
        steps.sort_by_key(|step| step.0);
        let trace = self.play_once(level, &steps, STUCK_AFTER).await?;
        Ok(trace.refusal().map(str::to_owned))
    }

    async fn play_once(
        &mut self,
        level: &SqlLevel,
        steps: &[(usize, &str)],
        grace: Duration,
    ) -> Result<Trace, Reason> {
        self.run("delete from {t}").await?;
        self.run("insert into {t} (id, v) values (1, 10)").await?;
        self.run("insert into {t} (id, v) values (2, 20)").await?;
        let found = self.run(ALL).await?;
        if numbers(&found) != [(1, 10), (2, 20)] {
            let why = format!("two rows were inserted, and `{ALL}` returned {found:?}");
            return Err(Reason::new("wrong-answer", why.replace("{t}", &self.table)));
        }
        let count = steps.iter().map(|step| step.0).max().unwrap_or(0);
        let (told, mut answers) = mpsc::channel(steps.len() + 1);
        let mut sessions = JoinSet::new();
        let mut lines = Vec::new();
        for _ in 0..count {
            let (line, asked) = mpsc::channel(steps.len() + 1);
            let connection = self.database.open().await?;
            sessions.spawn(serve(connection, level.begin.clone(), asked, told.clone()));
            lines.push(line);
        }
        let mut trace = Trace::default();
        for (at, (session, sql)) in steps.iter().enumerate() {
            let sql = sql.replace("{t}", &self.table);
            trace.steps.push(StepTrace {
                session: *session,
                sql: sql.clone(),
                waited: false,
                ended_after: None,
                end: StepEnd::Unanswered,
            });
            if let Some(line) = lines.get(session - 1) {
                // The session is there until its line is dropped.
                let _sent = line.send((at, sql)).await;
            }
            while !trace.is_settled(at) {
                match timeout(grace, answers.recv()).await {
                    Ok(Some(answer)) => trace.note(answer),
                    _ => break,
                }
            }
            if let Some(step) = trace.steps.get_mut(at) {
                step.waited = step.ended_after.is_none();
            }
        }
        drop((lines, told));
        let clock = RunClock::start();
        while let Some(left) = STUCK_AFTER.checked_sub(Duration::from_nanos(clock.now()))
            && let Ok(Some(answer)) = timeout(left, answers.recv()).await
        {
            trace.note(answer);
        }
        // Sessions that wait for each other without end are closed.
        sessions.shutdown().await;
        trace.last = numbers(&self.run(ALL).await?);
        trace.numbers = (trace.steps.iter())
            .map(|step| match &step.end {
                StepEnd::Rows(rows) => numbers(rows),
                _ => Vec::new(),
            })
            .collect();
        Ok(trace)
    }
}

impl Trace {
    /// Whether a statement is answered, and those that may have waited for its transaction, too.
    fn is_settled(&self, at: usize) -> bool {
        let is_open = |step: &StepTrace| step.ended_after.is_none();
        match self.steps.get(at) {
            Some(step) if step.ends_transaction() => !self.steps.iter().any(is_open),
            step => !step.is_some_and(is_open),
        }
    }

    fn note(&mut self, (at, end): AnsweredStep) {
        let sent = self.steps.len();
        if let Some(step) = self.steps.get_mut(at) {
            (step.end, step.ended_after) = (end, Some(sent));
        }
    }
}
