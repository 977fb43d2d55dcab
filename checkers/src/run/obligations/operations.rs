//! Decides whether one kind of operation works again.
//!
//! It must succeed at some node. Followers may refuse it, and the leader may have moved, so an outage
//! is proven only for as long as it was tried at every node. But if all nodes served it side by side
//! before the first fault, each of them must do so again.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tribunal_results::history::fault::SelfExit;
use tribunal_results::history::times::{
    DEADLINE_MARGIN, OFFER_TIME, OPEN_OUTAGE_MIN, REPORTED_OUTAGE_MIN,
};
use tribunal_results::{Nanos, NodeEvent, NodeId, NodeState, Operation, Outcome};

use super::attempt::Attempt;
use super::obligation::{CompletedCall, Invocation, MILLISECOND, Obligations, Wait, Waiter};
use super::outage::{Outage, Subject};
use super::parts::{FailingPart, FailingParts};
use super::periods::{QuietPeriod, Stalls};
use super::policy::RecoveryPolicy;
use super::roles::{is_tied_to_session, kind_name, may_block, may_conflict};
use super::streak::{AttemptSeries, Refusals, Streak};

/// How often a failing operation is tried at a node to which no client sends it.
const DETOUR_INTERVAL: Nanos = 250 * MILLISECOND;
/// How long the workload may leave out an operation that is owed, before it is asked for one.
const ASK_INTERVAL: Nanos = 50 * MILLISECOND;

#[derive(Debug)]
pub(super) struct Operations {
    pub(super) policy: Arc<RecoveryPolicy>,
    kinds: BTreeMap<String, OperationProgress>,
    /// The kinds that have worked at some time, but not in the period that ended last, or not for each object.
    pub(super) unconfirmed: Vec<String>,
    /// The nodes that have left the cluster, including the spare.
    absent: BTreeSet<NodeId>,
}

impl Operations {
    pub(super) const fn new(policy: Arc<RecoveryPolicy>) -> Self {
        Self {
            policy,
            kinds: BTreeMap::new(),
            unconfirmed: Vec::new(),
            absent: BTreeSet::new(),
        }
    }

    /// A kind of operation that comes close to the timeout even without faults. Calls that time out stay
    /// in the system's queue while clients send more, so the load alone can then cause an outage.
    pub(super) fn find_overloaded(&self) -> Option<&str> {
        let is_slow = |kind: &&OperationProgress| {
            !kind.is_tied_to_session
                && kind.slow_successes > 1
                && 5 * kind.slow_successes >= kind.quiet_successes
        };
        self.kinds
            .values()
            .find(is_slow)
            .map(|kind| kind.name.as_str())
    }

    /// See [`CompletedCall::may_be_blamed`]. Followers may refuse an operation that works elsewhere.
    pub(super) fn may_blame(&self, call: &CompletedCall<'_>) -> bool {
        let kind = self.kinds.get(kind_name(call.operation));
        kind.is_some_and(|kind| kind.overall.is_owed() || kind.parts.is_some())
    }

    /// Whether this kind of operation has worked before, and is neither known to work now nor overdue.
    pub(super) fn is_owed(&self, name: &str, stalls: &Stalls) -> bool {
        let is_owed = |kind: &OperationProgress| {
            kind.overall.is_owed() || kind.judged_series().any(|(_, series)| series.is_suspect())
        };
        self.policy.demands_progress
            && self.kinds.get(name).is_some_and(is_owed)
            && !self.is_violated(stalls)
    }

    /// Whether a kind has never succeeded, and the others have only just recovered. An early fault may have
    /// left it no chance. If no kind has ever succeeded, only updates can show an outage, and the final
    /// operations have none.
    fn awaits_first_success(&self, wait: &Wait<'_>) -> bool {
        let mut series = self.kinds.values().map(|kind| &kind.overall);
        let first_answers = series.clone().filter_map(|series| Some(series.answered?.0));
        let deadline = if series.clone().all(|series| series.answers == 0) {
            Some((wait.since + DEADLINE_MARGIN).saturating_add(self.policy.limit))
        } else {
            first_answers.max().map(|recovered| recovered + OFFER_TIME)
        };
        wait.waiter == Waiter::EndOfLoad
            && wait.period.follows_fault()
            && deadline.is_some_and(|deadline| wait.now < deadline)
            && series.any(|series| series.answers == 0)
    }

    /// Whether some kind has long been failing, with or without faults.
    pub(super) fn has_open_outage(&self) -> bool {
        let mut series = self
            .kinds
            .values()
            .flat_map(OperationProgress::judged_series);
        series.any(|(_, it)| it.is_owed() && it.last_failure >= it.last_success + OPEN_OUTAGE_MIN)
    }

    pub(super) fn find_retry(&self, operation: &Operation, now: Nanos) -> Option<Operation> {
        let parts = self.kinds.get(kind_name(operation))?.parts.as_ref()?;
        parts.find_retry(operation, now)
    }

    pub(super) fn find_detour(&self, operation: &Operation, now: Nanos) -> Option<&NodeId> {
        (self.kinds.get(kind_name(operation))?).find_detour(&self.absent, now)
    }

    pub(super) fn was_tried(&self, name: &str) -> bool {
        self.kinds.contains_key(name)
    }

    pub(super) fn has_worked(&self, name: &str) -> bool {
        self.kinds
            .get(name)
            .is_some_and(|kind| kind.overall.answers > 0)
    }

    /// The kinds that are awaited, and that the workload is not invoking by itself. Those of a session
    /// cannot be invoked out of turn.
    pub(super) fn list_missing(&self, wait: &Wait<'_>) -> impl Iterator<Item = &str> {
        let missing = self.kinds.values().filter(move |kind| {
            self.policy.demands_progress
                && !kind.is_tied_to_session
                && kind.overall.outstanding == 0
                && kind.overall.last_completion + ASK_INTERVAL <= wait.now
                && kind.is_awaited(wait)
        });
        missing.map(|kind| kind.name.as_str())
    }
}

impl Obligations for Operations {
    fn list_open_outages(&self, period: &QuietPeriod) -> Vec<(Nanos, String)> {
        let judged = self.kinds.values().filter(|_| period.follows_fault());
        let failing = judged.flat_map(|kind| {
            kind.judged_series().filter_map(|(node, series)| {
                let place = node.map(|it| format!(" at {it}")).unwrap_or_default();
                let (since, _) = kind.proven_span(node, series)?;
                Some((since, format!("`{}` has failed{place}", kind.name)))
            })
        });
        failing.collect()
    }

    fn observe_node(&mut self, event: &NodeEvent, time: Nanos) {
        if SelfExit::of(event).is_some_and(SelfExit::is_absence) {
            self.absent.insert(event.node.clone());
        } else {
            self.absent.remove(&event.node);
        }
        if event.state == NodeState::Killed {
            for parts in self
                .kinds
                .values_mut()
                .filter_map(|kind| kind.parts.as_mut())
            {
                parts.crashed_at = Some(time);
            }
        }
    }

    fn begin_call(&mut self, call: &Invocation<'_>) {
        let progress = self
            .kinds
            .entry(kind_name(call.operation).to_owned())
            .or_insert_with(|| OperationProgress::new(call.operation, &self.policy));
        progress.is_retired = false;
        if let Some(parts) = &mut progress.parts {
            parts.begin_call(call);
        }
        progress.overall.begin_attempt(call.time);
        progress
            .nodes
            .entry(call.node.clone())
            .or_default()
            .begin_attempt(call.time);
    }

    fn end_call(&mut self, call: &CompletedCall<'_>) -> Vec<Outage> {
        let Some(progress) = self.kinds.get_mut(kind_name(call.operation)) else {
            return Vec::new();
        };
        // A call that exceeds the timeout has spent the rest on starting its client.
        if call.period.is_some() && matches!(call.outcome, Outcome::Ok(_)) {
            progress.quiet_successes += 1;
            let latency = call.completed - call.invoked;
            progress.slow_successes +=
                u64::from((self.policy.timeout / 2..self.policy.timeout).contains(&latency));
        }
        let ended = [progress.end_attempt(call), progress.observe_parts(call)]
            .into_iter()
            .flatten();
        ended
            .filter(|_| self.policy.demands_progress)
            .map(|outage| Outage {
                has_recovered: true,
                ..outage
            })
            .collect()
    }

    fn end_period(&mut self, period: &QuietPeriod) -> Vec<Outage> {
        let unconfirmed = self.kinds.values().filter_map(|kind| {
            if kind.overall.answers > 0 && kind.overall.answered.is_none() {
                return Some(kind.name.clone());
            }
            let object = kind.parts.as_ref()?.find_suspect_object()?;
            Some(format!("{} for {object}", kind.name))
        });
        self.unconfirmed = unconfirmed.collect();
        let outages = self
            .kinds
            .values_mut()
            .flat_map(|kind| kind.end_period(period));
        outages.filter(|_| self.policy.demands_progress).collect()
    }

    fn is_awaited(&self, wait: &Wait<'_>) -> bool {
        self.policy.demands_progress
            && (self.kinds.values().any(|kind| kind.is_awaited(wait))
                || self.awaits_first_success(wait))
    }

    fn is_violated(&self, stalls: &Stalls) -> bool {
        let limit = self.policy.limit.saturating_add(DEADLINE_MARGIN);
        self.policy.demands_progress
            && self
                .kinds
                .values()
                .any(|kind| kind.has_failed_for(limit, stalls))
    }
}

#[derive(Debug)]
struct OperationProgress {
    name: String,
    limit: Nanos,
    timeout: Nanos,
    /// Whether the workload has not invoked it in a whole period, although it was asked to.
    is_retired: bool,
    may_block: bool,
    may_conflict: bool,
    is_tied_to_session: bool,
    overall: AttemptSeries,
    nodes: BTreeMap<NodeId, AttemptSeries>,
    refusals: Refusals,
    is_served_by_each_node: bool,
    /// The successes without faults, and those of them that took over half of the timeout.
    quiet_successes: u64,
    slow_successes: u64,
    /// `None` unless the operation worked at every node before the first fault, apart from conflicts.
    parts: Option<FailingParts>,
    /// Whether it hardly had conflicts then. Otherwise one client may lose every race.
    judges_clients: bool,
}

impl OperationProgress {
    fn new(operation: &Operation, policy: &RecoveryPolicy) -> Self {
        Self {
            name: kind_name(operation).to_owned(),
            limit: policy.limit,
            timeout: policy.timeout.min(policy.limit),
            is_retired: false,
            may_block: may_block(operation.kind()),
            may_conflict: may_conflict(operation.kind()),
            is_tied_to_session: is_tied_to_session(operation),
            parts: None,
            judges_clients: false,
            overall: AttemptSeries::default(),
            nodes: policy
                .nodes_of(operation)
                .iter()
                .map(|node| (node.clone(), AttemptSeries::default()))
                .collect(),
            refusals: Refusals::default(),
            is_served_by_each_node: false,
            quiet_successes: 0,
            slow_successes: 0,
        }
    }

    /// Records a completion, and returns the outage that it ends.
    fn end_attempt(&mut self, call: &CompletedCall<'_>) -> Option<Outage> {
        let CompletedCall {
            node,
            invoked,
            completed,
            period,
            ..
        } = *call;
        let attempt = self.refusals.assess(node, call.attempt);
        let ended = period
            .filter(|_| matches!(attempt, Attempt::Succeeded))
            .and_then(|period| {
                let mut ended = self
                    .judged_series()
                    .filter(|(at, _)| at.is_none_or(|at| at == node));
                ended.find_map(|(at, series)| self.find_outage(at, series, period, self.limit))
            });
        let invoked = period.map(|_| invoked);
        // An operation that cannot be sent to the leader may fail at followers for ever.
        let works_elsewhere = |(at, series): (&NodeId, &AttemptSeries)| {
            at != node && series.answers > 0 && !series.has_failed_last
        };
        let is_excused = matches!(attempt, Attempt::Failed(_))
            && self.is_tied_to_session
            && self.nodes.iter().any(works_elsewhere);
        self.overall.end_attempt(
            invoked,
            completed,
            if is_excused {
                Attempt::Uninformative
            } else {
                attempt
            },
        );
        self.nodes
            .get_mut(node)?
            .end_attempt(invoked, completed, attempt);
        ended
    }

    /// Records a completion for its objects and its client. Returns the outage that it ends.
    fn observe_parts(&mut self, call: &CompletedCall<'_>) -> Option<Outage> {
        // While nothing works, no single client is to blame. An object may be, if the workload uses no other.
        let judges_client = self.judges_clients && self.overall.answered.is_some();
        let ended = self.parts.as_mut()?.end_call(call, judges_client)?;
        self.find_outage_of_part(&ended, call.period?)
    }

    fn find_outage_of_part(&self, failing: &FailingPart, period: &QuietPeriod) -> Option<Outage> {
        let FailingPart { part, streak, .. } = failing;
        (streak.duration() >= self.limit && failing.is_reported()).then(|| {
            self.new_outage(
                &format!("for {part}"),
                streak,
                failing.proven_span(),
                period,
            )
        })
    }

    /// Returns the outages that last until the end of the period.
    fn end_period(&mut self, period: &QuietPeriod) -> Vec<Outage> {
        let duration_min = REPORTED_OUTAGE_MIN.min(self.limit);
        // The next fault may come before a node is tried again that failed only while all did.
        let resumed = period.end.and(self.overall.answered).map_or(0, |it| it.0);
        // An outage at all nodes makes those at single nodes redundant.
        let mut outages = match self.find_outage(None, &self.overall, period, self.limit) {
            Some(outage) => vec![outage],
            None => (self.judged_series())
                .filter(|(_, series)| series.last_failure >= resumed)
                .filter_map(|(node, series)| self.find_outage(node, series, period, duration_min))
                .collect(),
        };
        if let Some(parts) = self.parts.as_mut().map(std::mem::take)
            && outages.iter().all(|outage| outage.duration() < self.limit)
        {
            // Sound objects fail, too, while they are updated only together with a jammed one.
            let mut failing = Vec::from_iter(parts.iter());
            failing.sort_by_key(|failing| Reverse(failing.streak.failures));
            let mut found = failing.into_iter();
            outages.extend(found.find_map(|failing| self.find_outage_of_part(failing, period)));
        }
        if period.is_warm_up {
            self.is_served_by_each_node =
                self.have_nodes_served_together(AttemptSeries::is_reliable);
            self.judges_clients = self.has_worked_everywhere(AttemptSeries::is_reliable);
            let judges_objects = self.judges_clients
                || (self.may_conflict
                    && self.has_worked_everywhere(AttemptSeries::fails_only_in_conflicts));
            self.parts = judges_objects.then(FailingParts::default);
        }
        let has_had_time = (period.first_invocation.zip(period.end))
            .is_some_and(|(start, end)| end >= start + OFFER_TIME);
        self.is_retired |= has_had_time && self.overall.last_invocation < Some(period.start);
        self.refusals.end_period();
        self.overall.end_period();
        self.nodes.values_mut().for_each(AttemptSeries::end_period);
        outages
    }

    fn has_worked_everywhere(&self, has_worked: fn(&AttemptSeries) -> bool) -> bool {
        self.have_nodes_served_together(has_worked)
            || (self.nodes.len() == 1 && has_worked(&self.overall))
    }

    fn have_nodes_served_together(&self, has_worked: fn(&AttemptSeries) -> bool) -> bool {
        let asked = self
            .nodes
            .values()
            .filter(|series| series.last_invocation.is_some());
        let spans = asked.clone().filter_map(|series| series.answered);
        // The spans must overlap. Otherwise the nodes may have been leaders one after another.
        let (last_start, first_end) = (
            spans.clone().map(|span| span.0).max(),
            spans.map(|span| span.1).min(),
        );
        asked.clone().count() > 1 && asked.clone().all(has_worked) && last_start < first_end
    }

    /// The series that must recover, each with its node; `None` stands for any node.
    fn judged_series(&self) -> impl Iterator<Item = (Option<&NodeId>, &AttemptSeries)> {
        let nodes = self
            .nodes
            .iter()
            .take_while(|_| self.is_served_by_each_node);
        [(None, &self.overall)]
            .into_iter()
            .chain(nodes.map(|(node, series)| (Some(node), series)))
    }

    /// The part of a series' streak that neither bad luck nor a move of the leader can explain.
    fn proven_span(&self, node: Option<&NodeId>, series: &AttemptSeries) -> Option<(Nanos, Nanos)> {
        let span = series.streak.as_ref().filter(|_| series.is_failing())?.span;
        if node.is_some() || self.is_served_by_each_node {
            return Some(span);
        }
        let last_failures = self
            .nodes
            .values()
            .map(|series| Some(series.streak.as_ref()?.span.1));
        Some((span.0, last_failures.min()??))
    }

    fn find_outage(
        &self,
        node: Option<&NodeId>,
        series: &AttemptSeries,
        period: &QuietPeriod,
        duration_min: Nanos,
    ) -> Option<Outage> {
        let streak = series
            .streak
            .as_ref()
            .filter(|streak| streak.duration() >= duration_min)?;
        let is_unusual = series.is_failing() || (series.is_suspect() && series.answered.is_none());
        if !is_unusual {
            return None;
        }
        let tried = self
            .nodes
            .iter()
            .filter(|(at, series)| series.streak.is_some() && node.is_none_or(|node| node == *at));
        let tried: Vec<&str> = tried.map(|(at, _)| &**at).collect();
        Some(self.new_outage(
            &format!("at {}", tried.join(", ")),
            streak,
            self.proven_span(node, series),
            period,
        ))
    }

    fn new_outage(
        &self,
        scope: &str,
        streak: &Streak,
        proven: Option<(Nanos, Nanos)>,
        period: &QuietPeriod,
    ) -> Outage {
        let symptom = format!("`{}` stopped working {scope}", self.name);
        Outage {
            // Without a fault there is nothing to recover from, and the workload may have used something up.
            proven: proven.filter(|_| period.follows_fault()),
            ..streak.to_outage(Subject::Operation, &symptom, self.limit, period)
        }
    }

    /// Whether an outage is already proven for this long.
    fn has_failed_for(&self, duration: Nanos, stalls: &Stalls) -> bool {
        let parts = self
            .parts
            .iter()
            .flat_map(FailingParts::iter)
            .filter_map(FailingPart::proven_span);
        let spans = self
            .judged_series()
            .filter_map(|(node, series)| self.proven_span(node, series));
        spans
            .chain(parts)
            .any(|span| stalls.running_time(span) >= duration)
    }

    /// A node at which the operation should be tried next: it keeps failing at the others, or that node's
    /// clients have stopped trying it during an outage.
    fn find_detour(&self, absent: &BTreeSet<NodeId>, now: Nanos) -> Option<&NodeId> {
        let is_old = |time: Nanos| now.saturating_sub(time) >= DETOUR_INTERVAL;
        let mut nodes = self
            .nodes
            .iter()
            .filter(|(node, _)| !absent.contains(*node));
        if self.is_served_by_each_node {
            let is_neglected = |it: &AttemptSeries| {
                it.outstanding == 0
                    && is_old(it.last_completion)
                    && it
                        .streak
                        .as_ref()
                        .is_some_and(|it| it.duration() >= REPORTED_OUTAGE_MIN)
            };
            return nodes.find(|it| is_neglected(it.1)).map(|it| it.0);
        }
        let streak = self.overall.streak.as_ref()?;
        if streak.failures < 3 || !is_old(streak.span.0) {
            return None;
        }
        let idle = nodes.filter(|(_, series)| series.outstanding == 0);
        let (node, series) = idle.min_by_key(|(_, series)| series.last_invocation)?;
        // An operation that has never worked is tried once at each node.
        series
            .last_invocation
            .is_none_or(|time| self.overall.answers > 0 && is_old(time))
            .then_some(node)
    }

    /// Whether waiting can still show that the operation works, or that it does not.
    fn is_awaited(&self, wait: &Wait<'_>) -> bool {
        // Faults could otherwise interrupt every call of a slow operation.
        if self.overall.answers == 0 {
            return self.overall.outstanding > 0
                && !self.may_block
                && wait.now < wait.since.saturating_add(self.timeout);
        }
        if wait.is_for_first_fault() {
            return false;
        }
        self.parts
            .as_ref()
            .is_some_and(|parts| parts.is_awaited(wait, self.limit))
            || self
                .judged_series()
                .any(|(node, series)| self.is_series_awaited(node.is_some(), series, wait))
    }

    fn is_series_awaited(
        &self,
        is_one_node: bool,
        series: &AttemptSeries,
        wait: &Wait<'_>,
    ) -> bool {
        let is_in_flight = series.outstanding > 0 && !self.may_block;
        if wait.waiter == Waiter::EndOfLoad {
            return series.is_owed()
                && (is_in_flight || wait.expects_attempt(series.last_completion));
        }
        // A fault does not wait for a node or a session that nobody uses now, nor for a series of
        // refusals to end. The last wait and the final probes make up for that.
        let is_tried = series.streak.is_some()
            || (is_in_flight && series.last_invocation >= Some(wait.period.start));
        let is_asked_for = !(is_one_node || self.is_tied_to_session || self.is_retired);
        series.is_owed()
            && (is_tried || is_asked_for)
            && (is_in_flight || wait.expects_attempt(series.last_failure))
    }
}
