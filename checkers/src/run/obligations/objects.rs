//! Each written object can be read. Where reads may be stale, each node also shows the acknowledged
//! writes, and all nodes agree.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rustc_hash::FxHashMap;
use tribunal_results::history::times::{HIDDEN_UPDATE_TIME, REPORTED_OUTAGE_MIN};
use tribunal_results::{Answer, Nanos, NodeId, Operation, Outcome, Reason};

use super::attempt::{is_outage, is_throttled, is_unparsable};
use super::ledger::{ReadAttempt, ReadBackGoal, WriteLedger, WrittenObject};
use super::obligation::{CompletedCall, Obligations, SECOND};
use super::outage::{Outage, Subject};
use super::periods::QuietPeriod;
use super::policy::RecoveryPolicy;
use super::streak::Streak;
use crate::consistency::replicas::progress::ReplicaProgress;
use crate::findings::explain::elide_middle;

#[derive(Debug)]
pub(super) struct Objects {
    pub(super) policy: Arc<RecoveryPolicy>,
    /// Its writes are identified by the time of their acknowledgement.
    ledger: WriteLedger,
    pub(super) all: Vec<Object>,
    pub(super) indexes: FxHashMap<Operation, usize>,
    /// The objects with a failed, stale or differing read in this period.
    pub(super) suspects: BTreeSet<usize>,
    /// The invocation of the last write to any object.
    pub(super) last_write: Nanos,
    last_written: usize,
    pub(super) progress: ReplicaProgress,
}

#[derive(Debug)]
pub(super) struct Object {
    /// The operation that reads the object, and identifies it.
    read: Operation,
    /// `None` if it is one of the user's own operations that reads the object.
    pub(super) built_in: Option<WrittenObject>,
    /// When the last write was acknowledged; `None` if all were indeterminate.
    pub(super) acknowledged: Option<Nanos>,
    has_indeterminate_write: bool,
    writes: u64,
    pub(super) views: BTreeMap<NodeId, NodeView>,
    /// The failed reads since any node last answered.
    pub(super) failures: Option<Streak>,
    differs_since: Option<Nanos>,
}

/// What the reads at one node have shown of an object.
#[derive(Debug, Default)]
pub(super) struct NodeView {
    /// The invocation and the completion of the last answered read.
    pub(super) answered: Option<(Nanos, Nanos)>,
    pub(super) attempt: Option<ReadAttempt>,
    /// The error of the last read, if it failed.
    pub(super) error: Option<Reason>,
    /// The reads that have lacked a write, and when that write was acknowledged.
    pub(super) stale: Option<(Streak, Nanos)>,
    /// The last answer since the last write, if nodes must agree.
    content: Option<Answer>,
}

impl Object {
    pub(super) fn name(&self) -> String {
        let built_in = self.built_in.as_ref();
        built_in.map_or_else(
            || format!("the object of {}", self.read),
            ToString::to_string,
        )
    }

    /// The read of the object; of a log, from `offset` on.
    pub(super) fn probe(&self, offset: u64) -> Operation {
        let built_in = self.built_in.as_ref();
        built_in.map_or_else(|| self.read.clone(), |object| object.read(offset))
    }

    /// Whether its last reads failed, were stale or differed.
    pub(super) fn has_outage(&self) -> bool {
        self.failures.is_some()
            || self.differs_since.is_some()
            || self.views.values().any(|view| view.stale.is_some())
    }

    /// Whether a read fails that must succeed: it was answered since the last write, or only throttled.
    pub(super) fn has_failed_due_read(&self) -> bool {
        let mut errors = self.views.values().filter_map(|view| view.error.as_ref());
        let is_lost = |view: &NodeView| {
            view.error.is_some() && view.answered.map(|(invoked, _)| invoked) >= self.acknowledged
        };
        errors.any(is_throttled)
            || (!self.has_indeterminate_write && self.views.values().any(is_lost))
    }

    fn contents(&self) -> impl Iterator<Item = (Nanos, &NodeId, &Answer)> + Clone {
        let views = self.views.iter();
        views.filter_map(|(node, view)| Some((view.answered?.0, node, view.content.as_ref()?)))
    }

    /// The latest answer, and the latest that differs from it.
    fn find_difference(&self) -> Option<[(Nanos, &NodeId, &Answer); 2]> {
        let latest = self.contents().max_by_key(|read| read.0)?;
        let others = self.contents().filter(|read| read.2 != latest.2);
        Some([latest, others.max_by_key(|read| read.0)?])
    }

    /// For how long nodes are known to have disagreed.
    pub(super) fn disagreement(&self) -> Option<(Nanos, Nanos)> {
        let (since, [_, (until, ..)]) = (self.differs_since?, self.find_difference()?);
        Some((since, until.max(since)))
    }

    /// For how long this node is known to have lacked a write, or else nodes to have disagreed.
    pub(super) fn lag_at(&self, node: &NodeId) -> Option<(Nanos, Nanos)> {
        let stale = self.views.get(node).and_then(|view| view.stale.as_ref());
        stale
            .map(|(streak, _)| streak.span)
            .or_else(|| self.disagreement())
    }

    fn forget_contents(&mut self) {
        self.differs_since = None;
        self.views.values_mut().for_each(|view| view.content = None);
    }

    /// Ends the streaks that nobody has followed since `time`: the object may have been fine meanwhile.
    fn forget_streaks_before(&mut self, time: Nanos) {
        self.failures.take_if(|streak| streak.span.1 < time);
        for view in self.views.values_mut() {
            view.stale.take_if(|(streak, _)| streak.span.1 < time);
        }
    }

    fn record_read(&mut self, call: &CompletedCall<'_>, attempt: ReadAttempt) {
        let view = self.views.entry(call.node.clone()).or_default();
        if attempt == ReadAttempt::Failed {
            view.error = call.outcome.reason().cloned();
            // The user's own read may have no effect on some objects, such as deleted ones.
            let is_declined = self.built_in.is_none()
                && matches!(call.outcome, Outcome::Fail(reason) if !is_outage(reason));
            // A throttled read is repeated, but its streak never grows into an outage.
            let is_throttled = view.error.as_ref().is_some_and(is_throttled);
            if is_declined || is_throttled {
                self.failures = None;
            }
            if (is_throttled || !is_declined) && call.period.is_some() {
                Streak::record(&mut self.failures, call, call.completed);
            }
            if let Outcome::Fail(reason) = call.outcome
                && (!is_outage(reason) || reason.code == "status-503")
            {
                self.forget_deposed_leaders(&reason.code);
            }
            return;
        }
        (self.failures, view.error) = (None, None);
        (view.answered, view.attempt) = (Some((call.invoked, call.completed)), Some(attempt));
        view.stale = match attempt {
            ReadAttempt::Lacks(write) if call.period.is_some() => {
                // A node that lacks only a newer write has made progress.
                let streak = view.stale.take().map(|(streak, _)| streak);
                let streak = streak.filter(|streak| write <= streak.span.0);
                let mut streak = streak.unwrap_or_else(|| Streak::new(call.invoked.max(write)));
                streak.span.1 = streak.span.1.max(call.invoked);
                Some((streak, write))
            }
            _ => None,
        };
    }

    /// A deposed leader may return old data, and then refuse reads with the same `code` as a follower. No
    /// later read could show that it has caught up.
    fn forget_deposed_leaders(&mut self, code: &str) {
        let refuses = |view: &NodeView| view.error.as_ref().is_some_and(|it| it.code == code);
        let is_follower =
            |view: &NodeView| refuses(view) && view.content.is_none() && view.stale.is_none();
        let has_leader = self.views.values().any(|it| it.error.is_none());
        if has_leader && self.views.values().any(is_follower) {
            for view in self.views.values_mut().filter(|it| refuses(it)) {
                (view.content, view.stale) = (None, None);
            }
            self.differs_since = self.find_difference().and(self.differs_since);
        }
    }

    fn compare_answer(&mut self, call: &CompletedCall<'_>, period: &QuietPeriod) {
        let (Outcome::Ok(answer), Some(view)) = (call.outcome, self.views.get_mut(call.node))
        else {
            return;
        };
        view.content = Some(normalize(answer));
        for view in self.views.values_mut() {
            view.content
                .take_if(|_| view.answered < Some((period.start, 0)));
        }
        let since = self.differs_since.unwrap_or(call.completed);
        self.differs_since = self.find_difference().map(|_| since);
    }
}

/// The order of a set's elements means nothing.
fn normalize(answer: &Answer) -> Answer {
    let mut answer = answer.clone();
    if let Answer::Values(elements) = &mut answer {
        elements.sort();
        elements.dedup();
    }
    answer
}

impl Objects {
    pub(super) fn new(policy: Arc<RecoveryPolicy>) -> Self {
        Self {
            ledger: WriteLedger::new(policy.goal),
            policy,
            all: Vec::new(),
            indexes: FxHashMap::default(),
            suspects: BTreeSet::new(),
            last_write: 0,
            last_written: 0,
            progress: ReplicaProgress::default(),
        }
    }

    /// The nodes that can be asked for the object.
    pub(super) fn nodes_of(&self, object: &Object) -> &[NodeId] {
        self.policy.nodes_of(&object.read)
    }

    /// Whether the last reads of some object have failed in this period.
    pub(super) fn has_unreadable_object(&self) -> bool {
        (self.suspects.iter()).any(|index| self.all[*index].failures.is_some())
    }

    /// Whether every node has shown the object's current content.
    pub(super) fn is_settled(&self, object: &Object) -> bool {
        let is_current = |node| {
            let answered = object.views.get(node).and_then(|view| view.answered);
            answered.is_some_and(|(invoked, _)| Some(invoked) >= object.acknowledged)
        };
        !object.has_outage() && self.nodes_of(object).iter().all(is_current)
    }

    /// For how long a run must see no replica advance, before it gives up on them.
    pub(super) fn stall_time(&self) -> Nanos {
        let limit = self.progress.stall_limit(self.policy.lag_limit());
        // If the last writes have arrived, no backlog can hide.
        if !self
            .all
            .get(self.last_written)
            .is_some_and(Object::has_outage)
        {
            return limit;
        }
        let lagging = self.suspects.iter().map(|index| &self.all[*index]);
        let registers = lagging.filter(|object| {
            object.has_outage()
                && object
                    .built_in
                    .as_ref()
                    .is_some_and(WrittenObject::is_register)
        });
        let writes = registers.map(|object| object.writes).max().unwrap_or(0);
        limit.max(writes.saturating_mul(HIDDEN_UPDATE_TIME))
    }

    /// The nodes that have answered a read of the object after all writes, and after `healed`.
    pub(super) fn final_views<'o>(
        &self,
        object: &'o Object,
        healed: Nanos,
    ) -> impl Iterator<Item = &'o NodeView> + Clone {
        let (start, end) = (
            healed.max(object.acknowledged.unwrap_or(0)),
            self.last_write,
        );
        let is_final = move |(invoked, completed)| invoked >= start && completed >= end;
        object
            .views
            .values()
            .filter(move |view| view.error.is_none() && view.answered.is_some_and(is_final))
    }

    fn record_write(
        &mut self,
        call: &CompletedCall<'_>,
        read: Operation,
        built_in: Option<WrittenObject>,
    ) {
        self.last_write = self.last_write.max(call.invoked);
        if matches!(call.outcome, Outcome::Fail(_)) {
            return;
        }
        let index = *self.indexes.entry(read).or_insert_with_key(|read| {
            self.all.push(Object {
                read: read.clone(),
                built_in,
                acknowledged: None,
                has_indeterminate_write: false,
                writes: 0,
                views: BTreeMap::new(),
                failures: None,
                differs_since: None,
            });
            self.all.len() - 1
        });
        self.progress.restart(call.completed);
        self.last_written = index;
        let object = &mut self.all[index];
        object.writes += 1;
        object.forget_contents();
        object.has_indeterminate_write |= matches!(call.outcome, Outcome::Info(_));
        if matches!(call.outcome, Outcome::Ok(_)) {
            (object.acknowledged, object.failures) = (Some(call.completed), None);
        }
    }

    fn record_read(&mut self, call: &CompletedCall<'_>, index: usize) {
        let object = &mut self.all[index];
        let attempt = match (&object.built_in, call.outcome.reason()) {
            (Some(_), None) if object.acknowledged.is_none() => ReadAttempt::Complete,
            (Some(written), _) => self
                .ledger
                .assess_read(written, call.operation, call.outcome),
            (None, Some(reason)) if reason.refusal_answer().is_none() => ReadAttempt::Failed,
            (None, _) => ReadAttempt::Complete,
        };
        // Probes take turns, so the pause between two grows with their duration.
        let pause_max = 2 * SECOND + 8 * (call.completed - call.invoked);
        object.forget_streaks_before(self.last_write.saturating_sub(pause_max));
        object.record_read(call, attempt);
        self.progress.restart(call.last_heal.unwrap_or(0));
        if let (Outcome::Ok(answer), Some(_)) = (call.outcome, call.period) {
            let state = || format!("{:?}", normalize(answer));
            let span = (call.invoked, call.completed);
            self.progress
                .record_read((call.node, call.operation), state, span);
        }
        if let Some(period) = call.period.filter(|_| self.policy.agreement.is_some()) {
            object.compare_answer(call, period);
        }
        if attempt != ReadAttempt::Complete || object.differs_since.is_some() {
            self.suspects.insert(index);
        }
    }

    fn find_unreadable(&self, object: &Object, period: &QuietPeriod) -> Option<Outage> {
        // An unparsable answer may be the client's fault. `stats` keeps such a run from passing.
        let streak = object
            .failures
            .as_ref()
            .filter(|streak| !is_unparsable(&streak.last_error))?;
        let is_proven = streak.has_tried(self.nodes_of(object));
        let is_outage = match period.end {
            Some(_) => is_proven && streak.failures > 2,
            None => {
                (streak.failures > 1 || streak.duration() >= self.policy.limit)
                    && self.final_views(object, period.start).next().is_none()
            }
        };
        let symptom = format!("{} stayed unreadable", object.name());
        is_outage.then_some(Outage {
            write: Some(object.acknowledged?),
            proven: is_proven.then_some(streak.span),
            ..streak.to_outage(Subject::Object, &symptom, self.policy.limit, period)
        })
    }

    fn find_outdated(&self, object: &Object, period: &QuietPeriod) -> Option<Outage> {
        let (name, limit) = (object.name(), self.policy.lag_limit());
        let stale = object.views.iter().filter_map(|(node, view)| {
            let (streak, write) = view.stale.as_ref()?;
            let symptom =
                format!("{name} lacks an acknowledged write: reads at {node} did not show it");
            Some(Outage {
                write: Some(*write),
                ..Outage::new(Subject::Content, symptom, streak.span, limit, period)
            })
        });
        let differing = object
            .disagreement()
            .zip(object.find_difference())
            .map(|(span, reads)| {
                let [a, b] = reads.map(|(_, node, answer)| {
                    format!("{node} returned {}", elide_middle(answer.to_string()))
                });
                let symptom =
                    format!("nodes disagree on {name}, which nobody writes any more: {a} and {b}");
                let subject = match self.policy.goal {
                    ReadBackGoal::Visible => Subject::Content,
                    ReadBackGoal::Readable => Subject::Convergence,
                };
                Outage::new(subject, symptom, span, limit, period)
            });
        // A missing write says more than the disagreement that it causes.
        let outages = differing.into_iter().chain(stale).map(|mut outage| {
            if self.progress.last_advance > outage.span.0 {
                outage.proven = Some((self.progress.last_advance, outage.span.1));
                outage.limit = self.progress.stall_limit(limit);
            }
            outage
        });
        outages.max_by_key(|outage| {
            (
                outage.duration().min(limit),
                outage.write.is_some(),
                outage.duration(),
            )
        })
    }
}

impl Obligations for Objects {
    fn list_open_outages(&self, _: &QuietPeriod) -> Vec<(Nanos, String)> {
        let failing = self.suspects.iter().filter_map(|index| {
            let object = &self.all[*index];
            let failures = object.failures.as_ref();
            let (since, _) = failures
                .filter(|it| it.has_tried(self.nodes_of(object)))?
                .span;
            Some((since, format!("{} has been unreadable", object.name())))
        });
        failing.collect()
    }

    fn end_call(&mut self, call: &CompletedCall<'_>) -> Vec<Outage> {
        if !self.policy.has_read_back {
            return Vec::new();
        }
        let written = self.policy.objects_written_by(call.operation, call.outcome);
        if written.is_empty() {
            let reads = self.policy.reads_within(call.operation).into_iter();
            for read in reads.filter(|_| !call.is_given_up()) {
                if let Some(index) = self.indexes.get(&read) {
                    self.record_read(call, *index);
                }
            }
        } else {
            self.ledger
                .record(call.completed, call.process, call.operation, call.outcome);
        }
        for (read, built_in) in written {
            self.record_write(call, read, built_in);
        }
        Vec::new()
    }

    fn end_period(&mut self, period: &QuietPeriod) -> Vec<Outage> {
        let mut outages = Vec::new();
        for index in std::mem::take(&mut self.suspects) {
            let object = &self.all[index];
            let found = [
                self.find_unreadable(object, period),
                self.find_outdated(object, period),
            ];
            let key = object.built_in.as_ref().map(|object| object.key().clone());
            outages.extend(found.into_iter().flatten().map(|outage| Outage {
                key: key.clone(),
                ..outage
            }));
            self.all[index].forget_streaks_before(Nanos::MAX);
            self.all[index].forget_contents();
        }
        let is_judged = self.policy.judges(period);
        outages.retain(|outage| {
            is_judged
                && (period.end.is_none()
                    || outage.duration() >= REPORTED_OUTAGE_MIN.min(outage.limit))
        });
        outages
    }
}
