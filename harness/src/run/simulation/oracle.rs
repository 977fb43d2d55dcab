//! Compares a verdict with the truth. Its proofs are naive, and share no code with the checkers.

use tempfile::TempDir;
use tribunal_results::history::fault_type::FaultReach;
use tribunal_results::history::holds::HeldUntil;
use tribunal_results::run::RunDir;
use tribunal_results::verdict::gap::GapKind;
use tribunal_results::verdict::is_liveness_checker;
use tribunal_results::{
    Answer, Call, History, Nanos, Operation, Outcome, ResultClass, RunVerdict, Scalar,
};

use super::case::{Case, Defect, Millis, Service};
use super::world::{Fact, Sighting};
use crate::suite::plan::Plan;

pub(crate) struct SimulatedRun {
    pub(super) case: Case,
    pub(crate) plan: Plan,
    pub(crate) dir: RunDir,
    pub(crate) verdict: RunVerdict,
    pub(crate) history: History,
    pub(super) sightings: Vec<(Millis, Sighting)>,
    pub(super) facts: Vec<(Millis, Fact)>,
    pub(super) requests: Vec<(Millis, usize, Operation)>,
    pub(super) folder: TempDir,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Expectation {
    Pass,
    /// The system is correct, but the run may lack evidence.
    NoViolation,
    /// The system is correct, but slower than the suite allows.
    NoWrongAnswer,
    /// No client has provably seen the defect.
    Unknown,
    NoPass,
    /// A hazard, or no pass.
    Warning,
    /// With one of these anomalies.
    Violation(&'static [&'static str]),
}

fn precedes(first: &Call, second: &Call) -> bool {
    first.is_ok()
        && first
            .completed
            .is_some_and(|it| it.time < second.invoked.time)
}

const fn written_value(call: &Call) -> Option<&Scalar> {
    match &call.operation {
        Operation::Write { value, .. }
        | Operation::Add { value, .. }
        | Operation::Cas { to: value, .. } => Some(value),
        _ => None,
    }
}

/// Whether a read lacks one of the `updates` of its object that was acknowledged before it began.
fn misses_update(read: &Call, updates: &[&Call]) -> bool {
    let mut earlier = updates.iter().filter(|it| precedes(it, read));
    match (&read.operation, &read.outcome) {
        (Operation::Read { .. }, Outcome::Ok(Answer::Value(value))) => {
            let sources = Vec::from_iter(
                updates
                    .iter()
                    .filter(|it| written_value(it) == value.as_ref()),
            );
            earlier.any(|newer| sources.iter().all(|it| precedes(it, newer)))
        }
        (_, Outcome::Ok(Answer::Values(values))) => {
            earlier.any(|it| !values.contains(written_value(it).unwrap()))
        }
        (_, Outcome::Ok(Answer::Value(Some(Scalar::Int(count))))) => {
            let least = updates.iter().map(|it| match it.operation {
                Operation::Increment { by, .. } if by < 0 || precedes(it, read) => by,
                _ => 0,
            });
            *count < least.sum()
        }
        _ => false,
    }
}

impl SimulatedRun {
    fn allowed_loss(&self) -> Option<Millis> {
        self.case.options.get("may_lose_ms")?.as_u64()
    }

    /// Whether the suite lets a fault lose this update.
    fn may_be_lost(&self, update: &Call) -> bool {
        let end = update.completed.map_or(Nanos::MAX, |end| end.time);
        self.allowed_loss().is_some_and(|allowed| {
            let mut faults = self.history.fault_spans().into_iter();
            faults.any(|fault| {
                fault.from <= end.saturating_add(allowed * 1_000_000)
                    && update.invoked.time <= fault.end()
            })
        })
    }

    fn has_missed_update(&self) -> bool {
        self.history.by_key().any(|(_, object)| {
            let calls = object.calls().iter().filter(|it| !it.is_fail());
            let (reads, updates): (Vec<_>, Vec<_>) =
                calls.partition(|it| it.operation.is_read_only());
            if updates.iter().any(|update| self.may_be_lost(update)) {
                return false;
            }
            // A replica may lag, but not at the end.
            let judged =
                if self.case.service == Service::EventualSet || self.allowed_loss().is_some() {
                    1
                } else {
                    usize::MAX
                };
            reads
                .iter()
                .rev()
                .take(judged)
                .any(|it| misses_update(it, &updates))
        })
    }

    fn times_of(&self, sighting: Sighting) -> impl Iterator<Item = Millis> {
        self.sightings
            .iter()
            .filter(move |it| it.1 == sighting)
            .map(|it| it.0)
    }

    /// For how long clients saw this between two faults.
    fn longest_streak(&self, sighting: Sighting) -> Millis {
        let faults = self.history.fault_spans();
        let is_calm = |from: Millis, to: Millis| {
            faults
                .iter()
                .all(|it| it.end() / 1_000_000 < from || to < it.from / 1_000_000)
        };
        let times = Vec::from_iter(self.times_of(sighting));
        let streaks = times.chunk_by(|a, b| b - a < 1_000 && is_calm(*a, *b));
        streaks
            .map(|it| it[it.len() - 1] - it[0])
            .max()
            .unwrap_or(0)
    }

    /// After a stall, a request may have timed out, and so may hold the lock.
    fn has_shown_leak(&self, recovery: Millis) -> bool {
        self.case.stalls.is_none() && self.longest_streak(Sighting::LeakedLock) > recovery * 2 / 5
    }

    fn keeps_limits(&self) -> bool {
        let case = &self.case;
        let election = if case.nodes > 1 { case.election } else { 0 };
        let session = if case.service == Service::Lock(HeldUntil::Session) {
            case.lease
        } else {
            0
        };
        let lag = if case.service == Service::EventualSet {
            case.lag
        } else {
            0
        };
        let slowest = case.startup.max(election + case.throttling + session + lag);
        u128::from(slowest) < self.plan.recovery.0.as_millis() * 9 / 10
    }

    /// The anomaly that a defect of the library or of one object makes certain.
    fn find_client_anomaly(&self, recovery: Millis) -> Option<&'static [&'static str]> {
        let first_fault = self
            .history
            .fault_spans()
            .first()
            .map_or(Millis::MAX, |it| it.from / 1_000_000);
        let is_calm = first_fault == Millis::MAX;
        let is_alone = self.case.nodes == 1;
        let stays_broken = is_alone && self.longest_streak(Sighting::BrokenClient) > 3_000;
        let stays_jammed = is_alone && self.longest_streak(Sighting::JammedObject) > 500;
        let has_session = self.case.service == Service::Lock(HeldUntil::Session);
        let mut sightings = self
            .sightings
            .iter()
            .filter(|_| self.case.stalls.is_none() && self.keeps_limits());
        sightings.find_map(|(time, sighting)| match sighting {
            Sighting::CrashedClient if *time < first_fault => Some(&["client-crash"][..]),
            Sighting::LeakedLock if is_calm => Some(&["leaked-lock", "unreadable"]),
            Sighting::Overslept(time) if is_calm && *time > recovery + 200 => {
                Some(&["sleeping-waiter"])
            }
            // A client that cannot release its session's locks keeps all others from releasing any.
            Sighting::BrokenClient if stays_broken && has_session => {
                Some(&["stuck-client", "not-serving"])
            }
            Sighting::BrokenClient if stays_broken => Some(&["stuck-client"]),
            // A client that hangs keeps its permits, so that no other may be able to succeed.
            Sighting::HungCall if self.case.service == Service::Semaphore => None,
            // Until the load ends, other clients can show that the system works.
            Sighting::HungCall
                if is_calm && is_alone && u128::from(*time) < self.plan.time.0.as_millis() / 2 =>
            {
                Some(&["stuck-client"])
            }
            Sighting::JammedObject if stays_jammed => Some(&["not-serving"]),
            _ => None,
        })
    }

    fn expect_missed_update(&self) -> Expectation {
        Expectation::Violation(match self.case.service {
            Service::Register if self.case.workload() == "register" => {
                &["stale-read", "not-linearizable"]
            }
            Service::Counter => &["out-of-bounds"],
            Service::Set => &["lost-element", "stale-element"],
            _ => return Expectation::NoPass,
        })
    }

    fn has_long_lease(&self) -> bool {
        matches!(self.case.service, Service::Lock(_)) && self.case.lease > 10_000
    }

    /// Whether `misses_update` knows the operations and the promise of the workload.
    fn has_naive_proof(&self) -> bool {
        ["register", "set", "counter", "convergence"].contains(&self.case.workload())
    }

    fn strikes_only_holders(&self) -> bool {
        let faults = self.history.fault_spans();
        (faults.iter()).all(|it| it.fault_type().reach() == FaultReach::Holders)
    }

    /// A takeover forgets the updates of one second, and of the time without a leader.
    fn allows(&self, defect: Defect) -> bool {
        defect == Defect::Forgets && self.allowed_loss() > Some(1_000)
    }

    /// Whether an election took so long that two thirds of all calls found no leader.
    fn has_met_no_leader(&self) -> bool {
        let calls = self.history.calls();
        let reasons = calls.iter().filter_map(|call| call.outcome.reason());
        let unserved = reasons.filter(|reason| reason.http_status() == Some(503));
        3 * unserved.count() > 2 * calls.len()
    }

    /// Requests that time out in the first election may still get their locks, and no lease ends those.
    fn may_have_lost_locks_at_first(&self) -> bool {
        let case = &self.case;
        case.first_election > 0
            && case.queues
            && matches!(
                case.service,
                Service::Semaphore | Service::Lock(HeldUntil::Release)
            )
    }

    fn expect_of_correct_model(&self) -> Expectation {
        // Faults may leave no update that had to survive, and a long lease may outlast the run.
        let may_lack_evidence = self.case.stalls.is_some()
            || self.allowed_loss().is_some()
            || self.has_long_lease()
            || self.case.options.get("readers_share") == Some(&0.into())
            || self.has_met_no_leader()
            || self.may_have_lost_locks_at_first();
        match self.keeps_limits() {
            // A replica that lags beyond the limit looks like one that has lost an update.
            false if self.case.service == Service::EventualSet => Expectation::Unknown,
            false => Expectation::NoWrongAnswer,
            true if may_lack_evidence => Expectation::NoViolation,
            true => Expectation::Pass,
        }
    }

    pub(super) fn expectation(&self) -> Expectation {
        use Expectation::{NoPass, Unknown, Violation};
        let is_steady = self.case.stalls.is_none();
        let recovery = self.plan.recovery.0.as_millis() as Millis;
        let has_seen = |sighting| self.times_of(sighting).next().is_some();
        // A stall, or another violation that ends the run, can leave a deadline undecided.
        let overdue = |names| {
            if is_steady && self.keeps_limits() {
                Violation(names)
            } else {
                NoPass
            }
        };
        match self.case.defect.filter(|defect| !self.allows(*defect)) {
            None => self.expect_of_correct_model(),
            Some(_) if has_seen(Sighting::SecondHolder) => {
                Violation(&["double-hold", "over-grant"])
            }
            Some(
                Defect::Forgets
                | Defect::ActionForgets
                | Defect::StaleReads
                | Defect::JoinerReadsEarly,
            ) if self.has_naive_proof() && self.has_missed_update() => self.expect_missed_update(),
            Some(Defect::StopsReplicating)
                if self.longest_streak(Sighting::StaleReplica) > recovery =>
            {
                NoPass
            }
            Some(Defect::Jams {
                status: 503,
                is_curable: false,
            }) if has_seen(Sighting::JammedUpdate) => overdue(&["not-serving", "unreadable"]),
            Some(Defect::Jams {
                is_curable: false, ..
            }) if has_seen(Sighting::JammedUpdate) => NoPass,
            Some(Defect::Jams { .. }) if self.longest_streak(Sighting::JammedUpdate) > recovery => {
                NoPass
            }
            Some(_) if has_seen(Sighting::ProgrammingError) => Violation(&["client-crash"]),
            Some(Defect::HangsAtStart) if has_seen(Sighting::HungNode) => {
                overdue(&["not-recovered"])
            }
            Some(Defect::FreesAll)
                if has_seen(Sighting::StolenLock) && self.strikes_only_holders() =>
            {
                NoPass
            }
            Some(Defect::NeverAdds | Defect::ActionNeverWorks)
                if has_seen(Sighting::FailedWork) =>
            {
                NoPass
            }
            Some(Defect::ActionBreaks) if has_seen(Sighting::FailedWork) => Expectation::Warning,
            Some(Defect::Leaks) if self.has_shown_leak(recovery) => NoPass,
            Some(_)
                if self.sightings.iter().any(
                    |it| matches!(it.1, Sighting::FalseClaim(time) if time > recovery + 5),
                ) =>
            {
                overdue(&["double-hold"])
            }
            Some(_) => self
                .find_client_anomaly(recovery)
                .map_or(Unknown, Violation),
        }
    }

    /// Describes a wrong verdict, and keeps its run directory. A single trial of a search need not pass.
    pub(crate) fn find_mistake(self, is_trial: bool) -> Option<String> {
        let (class, expected) = (self.verdict.class, self.expectation());
        let is_right = match expected {
            _ if class == ResultClass::HarnessError => false,
            Expectation::Pass if !is_trial => class == ResultClass::Pass,
            Expectation::Pass | Expectation::NoViolation => class != ResultClass::Violation,
            Expectation::NoWrongAnswer => self
                .verdict
                .verdicts
                .iter()
                .all(|it| it.anomalies.is_empty() || is_liveness_checker(&it.checker)),
            Expectation::Unknown => true,
            Expectation::NoPass => class != ResultClass::Pass,
            Expectation::Warning => {
                class != ResultClass::Pass
                    || self
                        .verdict
                        .gaps()
                        .iter()
                        .any(|it| it.kind == GapKind::Hazard)
            }
            Expectation::Violation(names) => self
                .verdict
                .anomalies()
                .any(|it| names.contains(&&*it.name)),
        };
        let mistake = (self.find_false_statement())
            .or_else(|| (!is_right).then(|| format!("expected {expected:?}")));
        mistake.map(|mistake| {
            let (RunVerdict { reason, claim, .. }, case) = (&self.verdict, &self.case);
            format!(
                "seed {}: {mistake}, found {reason}: {claim}\n  {case:?}\n  {}",
                case.seed,
                self.folder.keep().display()
            )
        })
    }
}
