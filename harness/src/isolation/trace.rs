//! The record of one execution of a case, and the conclusions that it allows.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::Serialize;
use tribunal_targets::systems::database::SqlRow;

/// The statements that end a transaction.
const END_STATEMENTS: [&str; 2] = ["commit", "rollback"];

/// How a statement ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum StepEnd {
    Rows(Vec<Vec<Option<String>>>),
    /// The database rejected it, possibly because of a conflict.
    Refused(String),
    /// An error that says nothing about isolation, such as a lost connection or a timeout.
    Failed(String),
    /// The statement was not sent, because its transaction had already ended.
    Skipped,
    /// It was still waiting when the case timed out.
    Unanswered,
}

/// When a statement was sent and answered, relative to the start of the case.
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

/// A statement of a session, and its result.
#[derive(Clone, Debug, Serialize)]
pub(super) struct StepTrace {
    pub(super) session: usize,
    pub(super) sql: String,
    /// Whether it was unanswered when the next statement was sent.
    pub(super) waited: bool,
    /// How many statements of the case had been sent when this one ended. `None` if it never ended.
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

    pub(super) const fn is_pending(&self) -> bool {
        matches!(self.end, StepEnd::Unanswered)
    }

    pub(super) fn ends_transaction(&self) -> bool {
        match self.end {
            StepEnd::Rows(_) => END_STATEMENTS.contains(&self.sql.as_str()),
            StepEnd::Refused(_) | StepEnd::Failed(_) => true,
            StepEnd::Skipped | StepEnd::Unanswered => false,
        }
    }

    /// Whether the statement was blocked, rejected or failed, so that the case did not run as
    /// scripted.
    pub(super) const fn is_blocked_or_failed(&self) -> bool {
        self.is_blocked || matches!(self.end, StepEnd::Refused(_) | StepEnd::Failed(_))
    }
}

/// The statements and results of one execution of a case.
#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct Trace {
    pub(super) steps: Vec<StepTrace>,
    /// The rows of the table after the case has finished.
    pub(super) last: Vec<(i64, i64)>,
    /// The rows that each step returned.
    #[serde(skip)]
    pub(super) numbers: Vec<Vec<(i64, i64)>>,
    /// Why the sessions may not have been in the database at the same time.
    #[serde(skip)]
    pub(super) congestion: Option<String>,
}

impl Trace {
    /// Whether every statement of these sessions succeeded, including the commits.
    pub(super) fn has_committed(&self, sessions: &[usize]) -> bool {
        let mut steps = self.steps.iter();
        steps.all(|step| !sessions.contains(&step.session) || matches!(step.end, StepEnd::Rows(_)))
    }

    /// The rows that each successful `select` of a session returned, in order.
    pub(super) fn select_results(
        &self,
        session: usize,
    ) -> impl Iterator<Item = &[(i64, i64)]> + Clone {
        let steps = self.steps.iter().zip(&self.numbers);
        let selects = steps.filter(move |(step, _)| {
            let is_read = step.sql.starts_with("select") && matches!(step.end, StepEnd::Rows(_));
            step.session == session && is_read
        });
        selects.map(|(_, rows)| rows.as_slice())
    }

    /// The positions of the steps that were blocked or rejected.
    pub(super) fn blocked_or_failed_steps(&self) -> BTreeSet<usize> {
        let steps = self.steps.iter().enumerate();
        let obstacles = steps.filter(|(_, step)| step.is_blocked_or_failed());
        obstacles.map(|(index, _)| index).collect()
    }

    /// The reason why this execution cannot prove that the anomaly is prevented, if there is a
    /// reason that a longer grace period would not remove.
    pub(super) fn undecided_reason(&self) -> Option<String> {
        let failure = self.steps.iter().find_map(|step| match &step.end {
            StepEnd::Failed(reason) => Some(format!("a session failed: {reason}")),
            _ => None,
        });
        failure
            .or_else(|| self.unanswered_reason())
            .or_else(|| self.congestion.clone())
    }

    /// The reason why a serial execution failed or was slow; `None` if it ran as scripted.
    pub(super) fn serial_failure(&self) -> Option<String> {
        let step = self.steps.iter().find(|step| step.is_blocked_or_failed())?;
        Some(match &step.end {
            StepEnd::Refused(reason) | StepEnd::Failed(reason) => reason.clone(),
            _ => format!("`{}` is slow even without another transaction", step.sql),
        })
    }

    /// Whether a statement was blocked in a way that no lock explains. A lock wait must end when
    /// another transaction ends, or at most `tolerance` later.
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
        steps.any(|blocked| {
            blocked.is_blocked && matches!(blocked.end, StepEnd::Rows(_)) && !is_released(blocked)
        })
    }

    /// Describes a statement that got no answer, unless a deadlock explains it.
    pub(super) fn unanswered_reason(&self) -> Option<String> {
        let mut sessions = BTreeSet::new();
        let is_pending = |step: &&StepTrace| step.is_pending();
        let pending =
            (self.steps.iter().filter(is_pending)).filter(|other| sessions.insert(other.session));
        let pending: Vec<&StepTrace> = pending.collect();
        let may_be_deadlocked = |step: &StepTrace| {
            let mut answered = self.steps.iter().filter(|other| !is_pending(other));
            !END_STATEMENTS.contains(&step.sql.as_str())
                && answered.any(|other| other.session == step.session)
        };
        let (locked, others): (Vec<&StepTrace>, _) = pending
            .into_iter()
            .partition(|other| may_be_deadlocked(other));
        // A deadlock needs at least two sessions.
        let step = match locked.as_slice() {
            [alone] => others.first().unwrap_or(alone),
            _ => others.first()?,
        };
        Some(format!(
            "session {} got no answer to `{}`. The database must keep serving other sessions \
             while one waits for a lock",
            step.session, step.sql
        ))
    }
}

/// Parses rows of two integers, and leaves out all others.
pub(super) fn parse_rows(rows: &[SqlRow]) -> Vec<(i64, i64)> {
    let cell = |row: &SqlRow, index: usize| row.get(index)?.as_deref()?.parse().ok();
    let pair = |row| Some((cell(row, 0)?, cell(row, 1)?));
    rows.iter().filter_map(pair).collect()
}
