//! `linearizable`: each object behaves as if its operations happened one at a time (Herlihy & Wing
//! 1990).
//!
//! The operations on an object determine its data type (`groups`). [`exact`] algorithms decide
//! most objects without search, in about linear time. For the rest, a search looks for a
//! linearization by the sequential model of the type (`models`). Which of both decides depends on
//! the history alone, and never changes the verdict.
//!
//! Every linearization found is replayed by independent code (`verify`) before the object counts
//! as verified. If there is none, the anomaly names the few calls that contradict each other.

mod growing;
mod tally;

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use tribunal_results::verdict::ANOMALIES_LISTED_MAX;
use tribunal_results::{Assumptions, Call, History, OperationKind, RunRecord, Verdict};

use crate::checker::{Budget, define_checker};
use crate::history::normal::{NONE, ObjectHistory, ObjectKind};
use crate::judge::verify;
use crate::linearizability::engine::{
    BYTES_SHARE, LinearizationSearchOutcome, LinearizationSearchResult, quick_search,
    search_in_turns,
};
use crate::linearizability::exact::{self, ExactOutcome, OPERATION_BYTES};
use crate::linearizability::model::Model;
use crate::linearizability::models::{
    self, CallGroup, CallGroupKind, DataType, ModelledObject, groups, register,
};
use growing::LinearizableFold;
pub(crate) use tally::together;
use tally::{LinearizabilityFigures, LinearizabilityTally};

earlier_names!(linearizability::linearizable);

define_checker! {
    LinearizableChecker, "linearizable";
    about: "each object behaves as one copy, in real time (Herlihy & Wing 1990; Gibbons & Korach 1997; Lowe 2017)",
    anomalies: &[
        "stale-read",
        "phantom-read",
        "aborted-read",
        "duplicate-element",
        "lost-element",
        "out-of-order",
        "wrongly-empty",
        "not-linearizable",
    ],
    blind_to: "the order of operations on different keys, unless a transaction touches both; registers \
        that nobody reads; why an operation failed, except for a refused compare-and-set; which of \
        its permits a client releases, and which of them expire with a lease",
    check: check_record,
    fold: |assume, budget| Box::new(LinearizableFold::new(assume, budget)),
}

/// Reducing a contradiction to few calls may take as many steps as finding it, and these.
const SHRINK_STEPS: u64 = 200_000;
const SHRINK_STEPS_MAX: u64 = 5_000_000;
/// With fewer calls, starting threads costs more than it saves.
const THREADS_PAY: usize = 20_000;
/// The threads share the memory budget.
const THREADS_MAX: usize = 8;
/// Operations that an exact algorithm processes at the cost of one step of a search.
const OPERATIONS_PER_STEP: usize = 16;

/// One object may use this fraction (1/n) of all steps before its turn.
const STEPS_PART: u64 = 8;
/// More bytes than a step of a search needs. This limits the steps, so that memory never runs out
/// first: the result must not depend on how much memory there is.
const STEP_BYTES: u64 = 1 << 10;

fn check_record(record: &RunRecord, budget: Budget) -> Verdict {
    let RunRecord {
        history, assume, ..
    } = record;
    check(history, assume, budget, threads(history))
}

/// Judges a history on at most `threads` threads. Their number does not change the verdict.
pub fn check(history: &History, assume: &Assumptions, budget: Budget, threads: usize) -> Verdict {
    let mut objects = groups(history, threads);
    // Short objects first: if the budget runs out, more of them are decided.
    objects.sort_by_key(CallGroup::len);
    let known = judge_in_parallel(&objects, assume, budget, threads);
    let mut checking = LinearizabilityCheck::new(assume, budget, ANOMALIES_LISTED_MAX);
    for (object, known) in objects.iter().zip(known) {
        match known.filter(|done| done.steps <= checking.left().steps) {
            Some(done) => checking.tally.done.add(done),
            None => checking.judge(object),
        }
    }
    checking.tally.verdict()
}

/// Judges objects by a model that the caller defines.
pub(crate) fn by_model<M: Model>(
    mut objects: Vec<ModelledObject<'_, &M>>,
    budget: Budget,
) -> Verdict {
    objects.sort_by_key(|object| object.entries.len());
    let assume = Assumptions::default();
    let mut checking = LinearizabilityCheck::new(&assume, budget, ANOMALIES_LISTED_MAX);
    objects.iter().for_each(|object| checking.search(object));
    checking.tally.verdict()
}

/// One thread for each processor, up to a limit, if the history is long enough.
fn threads(history: &History) -> usize {
    match history.calls().len() {
        0..THREADS_PAY => 1,
        _ => std::thread::available_parallelism().map_or(1, |it| it.get().min(THREADS_MAX)),
    }
}

struct LinearizabilityCheck<'a> {
    assume: &'a Assumptions,
    budget: Budget,
    tally: LinearizabilityTally,
}

impl<'a> LinearizabilityCheck<'a> {
    /// `shrunk_max` limits how many contradictions are reduced to few calls.
    fn new(assume: &'a Assumptions, budget: Budget, small: usize) -> Self {
        Self {
            assume,
            budget,
            tally: LinearizabilityTally::new(small),
        }
    }

    const fn left(&self) -> Budget {
        Budget {
            steps: self.budget.steps.saturating_sub(self.tally.done.steps),
            ..self.budget
        }
    }

    /// Judges an object, if possible without search.
    fn judge(&mut self, object: &CallGroup<'_>) {
        let columns = object.columns();
        if columns.as_ref().is_some_and(|it| self.decide(object, it)) {
            return;
        }
        match (object.shape, columns) {
            (CallGroupKind::Plain(ObjectKind::Register), Some(columns)) => {
                self.search_register(columns, object.all);
            }
            (
                CallGroupKind::Plain(ObjectKind::Register | ObjectKind::List) | CallGroupKind::Keys,
                _,
            ) => {
                self.search(&models::kv(object));
            }
            (CallGroupKind::Plain(ObjectKind::Set), _) => {
                models::sets(object).iter().for_each(|it| self.search(it));
            }
            (CallGroupKind::Plain(ObjectKind::Counter), _) => self.search(&models::counter(object)),
            (CallGroupKind::Plain(ObjectKind::Queue), _) => self.search(&models::queue(object)),
            (CallGroupKind::Plain(ObjectKind::Stack), _) => self.search(&models::stack(object)),
            (CallGroupKind::Plain(ObjectKind::Semaphore), _) => {
                self.search(&models::semaphore(object, self.assume));
            }
            (CallGroupKind::Text, _) => self.search(&models::text(object)),
            (CallGroupKind::Mixed, _) => self.tally.mixed.push(object.name()),
        }
    }

    /// Judges a register by its model.
    ///
    /// Phantom reads are contradictions of their own, and the rest is judged without them. Refused
    /// compare-and-sets seldom contradict anything, but make a search expensive. So a contradiction
    /// is looked for without them first. But if few values are written, most registers are
    /// linearizable, which a quick search with all answers soon finds.
    fn search_register(&mut self, mut columns: ObjectHistory, calls: &[Call]) {
        self.count(&columns, true);
        let phantoms = register::phantoms(&columns, calls);
        let places: Vec<usize> = phantoms.iter().map(|(at, _)| *at).collect();
        for (_, found) in phantoms {
            self.tally.anomalies.push(found.about(columns.key.as_ref()));
        }
        let is_cas = |at: &usize| {
            columns
                .row(*at)
                .is_some_and(|row| row.kind == OperationKind::Cas)
        };
        if places.iter().any(is_cas) {
            // Its value was written at an unknown time.
            return;
        }
        columns.remove(&places);
        let whole = places.is_empty();
        let all = whole.then(|| register::refusing(&columns, calls)).flatten();
        let hard = (all.as_ref()).filter(|_| !exact::register::is_unique(&columns));
        if let Some(all) = hard {
            let searched = all.decide_by(self.left(), quick_search);
            if searched.finding == LinearizationSearchOutcome::Linearizable {
                return self.record_result(all, &searched);
            }
            self.tally.done.spend(&searched);
        }
        let plain = register::object(&columns, calls);
        let searched = match hard {
            Some(_) => plain.decide_by(self.left(), search_in_turns),
            None => plain.decide(self.left()),
        };
        match (searched.finding, all) {
            (LinearizationSearchOutcome::Linearizable, Some(all)) => {
                self.tally.done.spend(&searched);
                let searched = all.decide(self.left());
                self.record_result(&all, &searched);
            }
            // The phantom reads are reported already.
            (LinearizationSearchOutcome::Linearizable, None) if !whole => {
                self.tally.done.spend(&searched)
            }
            _ => self.record_result(&plain, &searched),
        }
    }

    /// Judges an object by an exact algorithm. Returns false if none can decide it.
    fn decide(&mut self, object: &CallGroup<'_>, columns: &ObjectHistory) -> bool {
        let steps = (columns.len() / OPERATIONS_PER_STEP + 1) as u64;
        if steps > self.left().steps || exact::bytes(columns) > self.budget.bytes {
            return false;
        }
        match exact::decide(columns, self.assume) {
            Some(ExactOutcome::Linearizable) => self.tally.done.verified.push(object.name()),
            Some(ExactOutcome::Contradiction(found)) => {
                let anomaly = found.about(object.all, columns.key.as_ref());
                self.tally.anomalies.push(anomaly);
            }
            None if is_ordered(columns, object.all) => {
                self.tally.done.replayed += 1;
                self.tally.done.verified.push(object.name());
            }
            None => return false,
        }
        self.tally.done.steps += steps;
        self.count(columns, object.contended(self.assume));
        true
    }

    /// Adds an object to the figures; its observations only if concurrency could make them wrong.
    fn count(&mut self, columns: &ObjectHistory, contended: bool) {
        let done = &mut self.tally.done;
        done.keys += 1;
        done.operations += columns.len();
        if columns.family == ObjectKind::Register {
            let failed = columns.refused().iter().filter(|it| it.value != NONE);
            done.operations += failed.count();
        }
        if contended {
            done.observations += columns.observations();
        }
    }

    fn search<T: DataType>(&mut self, object: &ModelledObject<'_, T>) {
        self.tally.done.keys += 1;
        self.tally.done.operations += object.entries.len();
        self.tally.done.observations += object.observations();
        let searched = object.decide(self.left());
        self.record_result(object, &searched);
    }

    fn record_result<T: DataType>(
        &mut self,
        object: &ModelledObject<'_, T>,
        searched: &LinearizationSearchResult,
    ) {
        let tally = &mut self.tally;
        tally.done.spend(searched);
        let moved = object.entries.last().map_or(0, |entry| entry.call.moved);
        match searched.finding {
            LinearizationSearchOutcome::Linearizable => {
                let order = searched.order.as_deref();
                let replayed =
                    order.map(|it| object.model.replay(&object.entries, it, self.assume));
                tally.done.replayed += usize::from(replayed.is_some());
                match replayed {
                    Some(Err(why)) => tally.doubted.push(format!("{} ({why})", object.name)),
                    _ => tally.done.verified.push(object.name.clone()),
                }
            }
            LinearizationSearchOutcome::Stuck(at) => {
                let budget = tally.for_shrinking(self.budget, searched.steps);
                let found = models::contradiction(object, at, budget);
                let anomaly = found.map(|found| found.about(object.key.as_ref()));
                tally.anomalies.extend(anomaly);
            }
            LinearizationSearchOutcome::Exhausted(index) => {
                tally.record_undecided(&object.name, index.saturating_sub(moved))
            }
            LinearizationSearchOutcome::TooWide(index) => {
                tally.too_wide = true;
                tally.record_undecided(&object.name, index.saturating_sub(moved));
            }
        }
    }
}

/// Whether an order of a register was found that explains its refusals and passes its replay.
fn is_ordered(columns: &ObjectHistory, calls: &[Call]) -> bool {
    let Some(order) = exact::register::order(columns, calls) else {
        return false;
    };
    let own = columns.rows().map(|row| row.place);
    let refused = columns.refused().iter().filter(|it| it.other != NONE);
    let places = own.chain(refused.map(|it| it.place));
    let calls = places.filter_map(|place| calls.get(place as usize));
    let order: Vec<u64> = order.iter().map(|call| call.invoked.index).collect();
    verify::register_order(calls, &order).is_ok()
}

/// Judges objects on several threads. Returns the figures of those whose result counts.
///
/// A single thread judges objects in order, and each object gets what the earlier ones left of the
/// budget. The verdict must not differ from that. So here each object gets a fixed part of the
/// budget. If it is verified within that part, the result counts, provided that this many steps are
/// left when it is the object's turn. All other objects are judged again, in order.
fn judge_in_parallel(
    all: &[CallGroup<'_>],
    assume: &Assumptions,
    budget: Budget,
    threads: usize,
) -> Vec<Option<LinearizabilityFigures>> {
    let mut known: Vec<Option<LinearizabilityFigures>> = Vec::new();
    known.resize_with(all.len(), || None);
    let threads = threads.min(all.len());
    if threads < 2 {
        return known;
    }
    let ahead = ParallelCheck {
        all,
        assume,
        budget,
        bytes: budget.bytes / threads as u64,
        taken: AtomicUsize::new(0),
        spent: AtomicU64::new(0),
    };
    let found = std::thread::scope(|scope| {
        // If the system refuses more threads, the existing ones do all the work.
        let start = |_| std::thread::Builder::new().spawn_scoped(scope, || ahead.work());
        let others: Vec<_> = (1..threads).map_while(|at| start(at).ok()).collect();
        let mut found = ahead.work();
        for other in others {
            // If a thread panicked, its objects are judged again, and this thread panics, too.
            found.extend(other.join().unwrap_or_default());
        }
        found
    });
    for (at, done) in found {
        if let Some(place) = known.get_mut(at) {
            *place = Some(done);
        }
    }
    known
}

struct ParallelCheck<'c, 'a> {
    all: &'c [CallGroup<'a>],
    assume: &'c Assumptions,
    budget: Budget,
    bytes: u64,
    /// Number of objects taken. The longest are first, so that all threads end together.
    taken: AtomicUsize,
    spent: AtomicU64,
}

impl ParallelCheck<'_, '_> {
    /// Judges objects until none is left, or until the steps spent exceed the whole budget.
    fn work(&self) -> Vec<(usize, LinearizabilityFigures)> {
        let mut found = Vec::new();
        while self.spent.load(Ordering::Relaxed) <= self.budget.steps {
            let taken = self.taken.fetch_add(1, Ordering::Relaxed) + 1;
            let at = self.all.len().checked_sub(taken);
            let Some((at, object)) = at.and_then(|at| Some((at, self.all.get(at)?))) else {
                break;
            };
            if let Some(budget) = self.part(object) {
                let mut checking = LinearizabilityCheck::new(self.assume, budget, 0);
                checking.judge(object);
                let tally = checking.tally;
                self.spent.fetch_add(tally.done.steps, Ordering::Relaxed);
                found.extend(tally.is_verified().then_some((at, tally.done)));
            }
        }
        found
    }

    /// The budget for one object; `None` if it needs more memory.
    fn part(&self, object: &CallGroup<'_>) -> Option<Budget> {
        let operations = object.len() as u64;
        let steps = self.budget.steps / STEPS_PART;
        // The depth-first search gives up when it would need more than this share.
        let bytes = self.bytes / BYTES_SHARE;
        (operations * OPERATION_BYTES as u64 <= bytes).then_some(Budget {
            // Exact algorithms need less than one step for each operation.
            steps: steps.min(bytes / STEP_BYTES) + operations + 1,
            bytes: self.bytes,
        })
    }
}
