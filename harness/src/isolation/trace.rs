//! The record of one play of a case, and what it proves.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::Serialize;
use tribunal_targets::systems::database::SqlRow;

/// The statements that end a transaction.
const ENDS: [&str; 2] = ["commit", "rollback"];

/// How a statement ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum StepEnd {
    Rows(Vec<Vec<Option<String>>>),
    /// The database rejected it, possibly because of a conflict.
    Refused(String),
    /// An error that says nothing about isolation, such as a lost connection or a timeout.
    Failed(String),
    /// Its transaction had ended before.
    Skipped,
    /// It was still waiting when the case was given up.
    Unanswered,
}

/// When a session began to run a statement and when it had the answer, since the start of the play.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct StepInterval {
    pub(super) start: Duration,
    pub(super) end: Duration,
}

impl StepInterval {
    pub(super) const fn duration(self) -> Duration {
        self.end.saturating_sub(self.start)
    }
}

/// What a session asked and got.
#[derive(Clone, Debug, Serialize)]
pub(super) struct StepTrace {
    pub(super) session: usize,
    pub(super) sql: String,
    /// Whether it was unanswered when the next statement was sent.
    pub(super) waited: bool,
    /// The number of statements that had been sent when it ended, if it did.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) ended_after: Option<usize>,
    #[serde(flatten)]
    pub(super) end: StepEnd,
    /// Whether it waited for the database, and not only for an earlier statement of its session.
    #[serde(skip)]
    pub(super) is_blocked: bool,
    #[serde(skip)]
    pub(super) interval: StepInterval,
}

impl StepTrace {
    pub(super) fn new(session: usize, sql: String) -> Self {
        Self {
            session,
            sql,
            waited: false,
            ended_after: None,
            end: StepEnd::Unanswered,
            is_blocked: false,
            interval: StepInterval::default(),
        }
    }

    pub(super) const fn is_open(&self) -> bool {
        matches!(self.end, StepEnd::Unanswered)
    }

    pub(super) fn ends_transaction(&self) -> bool {
        match self.end {
            StepEnd::Rows(_) => ENDS.contains(&self.sql.as_str()),
            StepEnd::Refused(_) | StepEnd::Failed(_) => true,
            StepEnd::Skipped | StepEnd::Unanswered => false,
        }
    }

    /// Whether it kept the case from running as scripted.
    pub(super) const fn is_obstacle(&self) -> bool {
        self.is_blocked || matches!(self.end, StepEnd::Refused(_) | StepEnd::Failed(_))
    }
}

/// All that happened in a case.
#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct Trace {
    pub(super) steps: Vec<StepTrace>,
    /// The rows after the case.
    pub(super) last: Vec<(i64, i64)>,
    /// The rows that each step returned.
    #[serde(skip)]
    pub(super) numbers: Vec<Vec<(i64, i64)>>,
    /// Why the sessions may not have been in the database at the same time.
    #[serde(skip)]
    pub(super) congestion: Option<String>,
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

    /// The positions of the steps that were blocked or rejected.
    pub(super) fn obstacles(&self) -> BTreeSet<usize> {
        let steps = self.steps.iter().enumerate();
        let obstacles = steps.filter(|(_, step)| step.is_obstacle());
        obstacles.map(|(at, _)| at).collect()
    }

    /// Why this play cannot show that an anomaly is prevented, however patient it was.
    pub(super) fn defect(&self) -> Option<String> {
        let failure = self.steps.iter().find_map(|step| match &step.end {
            StepEnd::Failed(reason) => Some(format!("a session failed: {reason}")),
            _ => None,
        });
        failure
            .or_else(|| self.silence())
            .or_else(|| self.congestion.clone())
    }

    /// Why a play without concurrency did not run as scripted.
    pub(super) fn rehearsal_defect(&self) -> Option<String> {
        let step = self.steps.iter().find(|step| step.is_obstacle())?;
        Some(match &step.end {
            StepEnd::Refused(reason) | StepEnd::Failed(reason) => reason.clone(),
            _ => format!("`{}` is slow even without another transaction", step.sql),
        })
    }

    /// Whether a statement was blocked in a way that no lock explains. A lock wait ends when another
    /// transaction ends: not before, and at most `tolerance` later.
    pub(super) fn has_unexplained_wait(&self, tolerance: Duration) -> bool {
        let is_released = |step: &StepTrace| {
            let StepInterval { start, end } = step.interval;
            self.steps.iter().any(|other| {
                other.session != step.session
                    && other.ends_transaction()
                    && start <= other.interval.end
                    && (other.interval.start..=other.interval.end + tolerance).contains(&end)
            })
        };
        let mut steps = self.steps.iter();
        steps.any(|it| it.is_blocked && matches!(it.end, StepEnd::Rows(_)) && !is_released(it))
    }

    /// Why it is not known what would have happened: a session got no answer, and not because several
    /// that had locks waited for each other.
    pub(super) fn silence(&self) -> Option<String> {
        let mut sessions = BTreeSet::new();
        let is_open = |step: &&StepTrace| step.is_open();
        let open = (self.steps.iter().filter(is_open)).filter(|it| sessions.insert(it.session));
        let open: Vec<&StepTrace> = open.collect();
        let is_locked = |step: &StepTrace| {
            let mut answered = self.steps.iter().filter(|it| !is_open(it));
            !ENDS.contains(&step.sql.as_str()) && answered.any(|it| it.session == step.session)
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

/// Parses rows of two integers, and leaves out all others.
pub(super) fn numbers(rows: &[SqlRow]) -> Vec<(i64, i64)> {
    let cell = |row: &SqlRow, at: usize| row.get(at)?.as_deref()?.parse().ok();
    let pair = |row| Some((cell(row, 0)?, cell(row, 1)?));
    rows.iter().filter_map(pair).collect()
}
