//! `linearizable`: each object behaves as if its operations happened one at a time (Herlihy & Wing
//! 1990).
//!
//! The operations on an object determine its data type (`groups`). [`exact`] algorithms decide most
//! objects without a search, in about linear time. For the rest, a search looks for a linearization
//! under the type's sequential model (`models`). The choice between the two depends only on the
//! history, and never changes the verdict.
//!
//! Every linearization that is found is checked again by independent code (`verify`), which
//! executes the operations in that order. Only then does the object count as verified. If there is
//! no linearization, the anomaly lists a small counterexample.

mod growing;
mod tally;

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use tribunal_results::verdict::ANOMALIES_LISTED_MAX;
use tribunal_results::{Assumptions, Call, History, OperationKind, RunRecord, Verdict};

use crate::checker::{Budget, define_checker};
use crate::history::normal::{NONE, ObjectHistory, ObjectKind};
use crate::judge::verify;
use crate::linearizability::engine::{
    BYTES_SHARE, LinearizationSearchOutcome, LinearizationSearchResult, quick_depth_first_search,
    run_interleaved_searches,
};
use crate::linearizability::exact::{self, ExactOutcome, OPERATION_BYTES};
use crate::linearizability::models::{
    self, CallGroup, CallGroupKind, DataType, ModelledObject, group_calls, register,
};
use growing::LinearizableFold;
pub(crate) use tally::merge_verdicts;
use tally::{LinearizabilityFigures, LinearizabilityTally};

define_checker! {
    LinearizableChecker, "linearizable";
    about: "each operation takes effect atomically between its invocation and its completion (Herlihy & Wing 1990; Gibbons & Korach 1997; Lowe 2017)",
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
    blind_to: "the order of operations on different keys, unless a transaction touches both. Registers \
        that are never read are not checked. The reason for a failure is ignored, except for a \
        failed compare-and-set. Permits of a semaphore are only counted, so the checker does not \
        know which permits a client releases, or loses when a lease expires",
    check: check_record,
    fold: |assume, budget| Box::new(LinearizableFold::new(assume, budget)),
}

/// Shrinking a counterexample may take as many steps as finding it did, plus this many.
const SHRINK_STEPS: u64 = 200_000;
const SHRINK_STEPS_MAX: u64 = 5_000_000;
/// Histories with fewer calls than this are checked on one thread, because starting more threads
/// would take longer than it saves.
const PARALLEL_CALLS_MIN: usize = 20_000;
/// The maximum number of threads. It is low because they share the memory budget.
const THREADS_MAX: usize = 8;
/// An exact algorithm processes this many operations at the cost of one search step.
const OPERATIONS_PER_STEP: usize = 16;

/// The step budget is divided by this number to get the limit for one object in the parallel phase.
const PARALLEL_STEPS_DIVISOR: u64 = 8;
/// An upper bound on the memory that one search step allocates, in bytes. When objects are checked
/// in parallel, this bound is used to limit the steps so that they run out before the memory does.
/// Otherwise the verdict would depend on the memory per thread, and so on the number of threads.
const STEP_BYTES: u64 = 1 << 10;

fn check_record(record: &RunRecord, budget: Budget) -> Verdict {
    let RunRecord {
        history, assume, ..
    } = record;
    check(history, assume, budget, thread_count(history))
}

/// Judges a history on at most `threads` threads. The verdict does not depend on their number.
pub fn check(history: &History, assume: &Assumptions, budget: Budget, threads: usize) -> Verdict {
    let mut objects = group_calls(history, threads);
    // Judge the objects with the fewest calls first, so that as many as possible are decided if the
    // budget runs out.
    objects.sort_by_key(CallGroup::len);
    let precomputed = judge_in_parallel(&objects, assume, budget, threads);
    let mut checker = LinearizabilityCheck::new(assume, budget, ANOMALIES_LISTED_MAX);
    for (object, precomputed) in objects.iter().zip(precomputed) {
        // Use the result of the parallel phase only if its steps fit in the remaining budget. Then
        // a single-threaded run would have reached the same result.
        match precomputed.filter(|figures| figures.steps <= checker.remaining_budget().steps) {
            Some(figures) => checker.tally.figures.add(figures),
            None => checker.judge_object(object),
        }
    }
    checker.tally.into_verdict()
}

/// One thread per processor, up to a limit, or a single thread for a short history.
fn thread_count(history: &History) -> usize {
    match history.calls().len() {
        0..PARALLEL_CALLS_MIN => 1,
        _ => std::thread::available_parallelism().map_or(1, |cpus| cpus.get().min(THREADS_MAX)),
    }
}

struct LinearizabilityCheck<'a> {
    assume: &'a Assumptions,
    budget: Budget,
    tally: LinearizabilityTally,
}

impl<'a> LinearizabilityCheck<'a> {
    /// Creates a check that shrinks at most `shrunk_max` counterexamples.
    fn new(assume: &'a Assumptions, budget: Budget, shrunk_max: usize) -> Self {
        Self {
            assume,
            budget,
            tally: LinearizabilityTally::new(shrunk_max),
        }
    }

    const fn remaining_budget(&self) -> Budget {
        Budget {
            steps: self.budget.steps.saturating_sub(self.tally.figures.steps),
            ..self.budget
        }
    }

    /// Judges an object, without a search if possible, and adds the result to the tally.
    fn judge_object(&mut self, object: &CallGroup<'_>) {
        let columns = object.to_columns();
        if columns
            .as_ref()
            .is_some_and(|columns| self.try_exact_algorithm(object, columns))
        {
            return;
        }
        match (object.shape, columns) {
            (CallGroupKind::Plain(ObjectKind::Register), Some(columns)) => {
                self.judge_register_by_search(columns, object.all);
            }
            (
                CallGroupKind::Plain(ObjectKind::Register | ObjectKind::List) | CallGroupKind::Keys,
                _,
            ) => {
                self.judge_by_search(&models::build_kv_object(object));
            }
            (CallGroupKind::Plain(ObjectKind::Set), _) => {
                models::build_set_objects(object)
                    .iter()
                    .for_each(|set| self.judge_by_search(set));
            }
            (CallGroupKind::Plain(ObjectKind::Counter), _) => {
                self.judge_by_search(&models::build_counter_object(object))
            }
            (CallGroupKind::Plain(ObjectKind::Queue), _) => {
                self.judge_by_search(&models::build_queue_object(object))
            }
            (CallGroupKind::Plain(ObjectKind::Stack), _) => {
                self.judge_by_search(&models::build_stack_object(object))
            }
            (CallGroupKind::Plain(ObjectKind::Semaphore), _) => {
                self.judge_by_search(&models::build_semaphore_object(object, self.assume));
            }
            (CallGroupKind::Text, _) => self.judge_by_search(&models::build_text_object(object)),
            (CallGroupKind::Mixed, _) => self.tally.mixed.push(object.display_name()),
        }
    }

    /// Searches for a linearization of a register, and adds the result to the tally.
    ///
    /// Reads of values that had not been written are reported separately, and are left out of the
    /// search.
    ///
    /// Failed compare-and-sets make the search expensive but rarely cause a violation, so the
    /// register is first searched without them. If some value was written twice, a quick search
    /// that includes them is tried even before that, because it usually finds a linearization of
    /// such a register.
    fn judge_register_by_search(&mut self, mut columns: ObjectHistory, calls: &[Call]) {
        self.add_object_figures(&columns, true);
        let phantoms = register::find_phantoms(&columns, calls);
        let phantom_rows: Vec<usize> = phantoms.iter().map(|(at, _)| *at).collect();
        for (_, finding) in phantoms {
            self.tally
                .anomalies
                .push(finding.into_anomaly(columns.key.as_ref()));
        }
        let is_cas = |at: &usize| {
            columns
                .row(*at)
                .is_some_and(|row| row.kind == OperationKind::Cas)
        };
        if phantom_rows.iter().any(is_cas) {
            // Stop judging this register if a compare-and-set observed a value that had not been
            // written. It cannot be left out like a read, because later reads of the value that it
            // wrote would then look wrong.
            return;
        }
        columns.remove_rows(&phantom_rows);
        let has_no_phantoms = phantom_rows.is_empty();
        let with_refusals = has_no_phantoms
            .then(|| register::object_with_refusals(&columns, calls))
            .flatten();
        let with_repeats =
            (with_refusals.as_ref()).filter(|_| !exact::register::has_unique_writes(&columns));
        if let Some(with_refusals) = with_repeats {
            let result =
                with_refusals.check_with_search(self.remaining_budget(), quick_depth_first_search);
            if result.finding == LinearizationSearchOutcome::Linearizable {
                return self.record_result(with_refusals, &result);
            }
            self.tally.figures.add_search_cost(&result);
        }
        let without_refusals = register::object_without_refusals(&columns, calls);
        let result = match with_repeats {
            Some(_) => without_refusals
                .check_with_search(self.remaining_budget(), run_interleaved_searches),
            None => without_refusals.check_linearizable(self.remaining_budget()),
        };
        // Failed compare-and-sets only add constraints, so a violation that was found without them
        // is real. If a linearization was found, the search must be repeated with them.
        match (result.finding, with_refusals) {
            (LinearizationSearchOutcome::Linearizable, Some(with_refusals)) => {
                self.tally.figures.add_search_cost(&result);
                let result = with_refusals.check_linearizable(self.remaining_budget());
                self.record_result(&with_refusals, &result);
            }
            // The phantom reads are already reported, so the key must not count as verified.
            (LinearizationSearchOutcome::Linearizable, None) if !has_no_phantoms => {
                self.tally.figures.add_search_cost(&result)
            }
            _ => self.record_result(&without_refusals, &result),
        }
    }

    /// Judges an object by an exact algorithm, and adds the result to the tally. Returns false if
    /// no such algorithm can decide it within the budget.
    fn try_exact_algorithm(&mut self, object: &CallGroup<'_>, columns: &ObjectHistory) -> bool {
        let steps = (columns.len() / OPERATIONS_PER_STEP + 1) as u64;
        // Exact algorithms also consume steps, so that the budget bounds all work.
        if steps > self.remaining_budget().steps
            || exact::required_bytes(columns) > self.budget.bytes
        {
            return false;
        }
        match exact::decide(columns, self.assume) {
            Some(ExactOutcome::Linearizable) => {
                self.tally.figures.verified.push(object.display_name())
            }
            Some(ExactOutcome::Contradiction(finding)) => {
                let anomaly = finding.to_anomaly(object.all, columns.key.as_ref());
                self.tally.anomalies.push(anomaly);
            }
            // The exact algorithm cannot handle failed compare-and-sets. But if a heuristic finds
            // an order that the independent verifier accepts, that proves linearizability too.
            None if has_verified_order(columns, object.all) => {
                self.tally.figures.replayed += 1;
                self.tally.figures.verified.push(object.display_name());
            }
            None => return false,
        }
        self.tally.figures.steps += steps;
        self.add_object_figures(columns, object.is_contended(self.assume));
        true
    }

    /// Adds an object's keys, operations and observations to the statistics of the verdict.
    /// Observations are results that could have revealed a violation, so they are counted only if
    /// the object is `contended`: see [`CallGroup::is_contended`].
    fn add_object_figures(&mut self, columns: &ObjectHistory, contended: bool) {
        let figures = &mut self.tally.figures;
        figures.keys += 1;
        figures.operations += columns.len();
        if columns.family == ObjectKind::Register {
            let failed = columns
                .refused()
                .iter()
                .filter(|refusal| refusal.value != NONE);
            figures.operations += failed.count();
        }
        if contended {
            figures.observations += columns.observations();
        }
    }

    fn judge_by_search<T: DataType>(&mut self, object: &ModelledObject<'_, T>) {
        self.tally.figures.keys += 1;
        self.tally.figures.operations += object.entries.len();
        self.tally.figures.observations += object.observation_count();
        let result = object.check_linearizable(self.remaining_budget());
        self.record_result(object, &result);
    }

    fn record_result<T: DataType>(
        &mut self,
        object: &ModelledObject<'_, T>,
        result: &LinearizationSearchResult,
    ) {
        let tally = &mut self.tally;
        tally.figures.add_search_cost(result);
        // Events are renumbered when initial writes are prepended. Undo that shift, so that the
        // message refers to the recorded history.
        let moved = object.entries.last().map_or(0, |entry| entry.call.moved);
        match result.finding {
            LinearizationSearchOutcome::Linearizable => {
                let order = result.order.as_deref();
                // Verify the order by executing it. An order that was too long to record cannot be
                // verified, and is trusted.
                let replayed =
                    order.map(|order| object.model.replay(&object.entries, order, self.assume));
                tally.figures.replayed += usize::from(replayed.is_some());
                match replayed {
                    Some(Err(reason)) => tally
                        .failed_replay
                        .push(format!("{} ({reason})", object.name)),
                    _ => tally.figures.verified.push(object.name.clone()),
                }
            }
            LinearizationSearchOutcome::Stuck(at) => {
                let budget = tally.shrink_budget(self.budget, result.steps);
                let finding = models::find_counterexample(object, at, budget);
                let anomaly = finding.map(|finding| finding.into_anomaly(object.key.as_ref()));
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

/// Whether a heuristic finds a linearization of the register that includes its failed
/// compare-and-sets, and the verifier accepts that linearization.
fn has_verified_order(columns: &ObjectHistory, calls: &[Call]) -> bool {
    let Some(order) = exact::register::find_order_with_refusals(columns, calls) else {
        return false;
    };
    let own = columns.rows().map(|row| row.place);
    let refused = columns
        .refused()
        .iter()
        .filter(|refusal| refusal.other != NONE);
    let places = own.chain(refused.map(|refusal| refusal.place));
    let calls = places.filter_map(|place| calls.get(place as usize));
    let order: Vec<u64> = order.iter().map(|call| call.invoked.index).collect();
    verify::register_order(calls, &order).is_ok()
}

/// Judges objects on several threads. Returns the statistics of each object that was found to be
/// linearizable, and `None` for every other object.
///
/// The verdict must be the same as on a single thread, which judges the objects in order and gives
/// each the whole remaining budget. Here each object gets a fixed fraction of the budget instead.
/// The caller then goes through the objects in order, and accepts a result only if the steps that
/// it took fit in the remaining budget. It judges all other objects again.
fn judge_in_parallel(
    objects: &[CallGroup<'_>],
    assume: &Assumptions,
    budget: Budget,
    threads: usize,
) -> Vec<Option<LinearizabilityFigures>> {
    let mut precomputed: Vec<Option<LinearizabilityFigures>> = Vec::new();
    precomputed.resize_with(objects.len(), || None);
    let threads = threads.min(objects.len());
    if threads < 2 {
        return precomputed;
    }
    let shared = ParallelCheck {
        objects,
        assume,
        budget,
        bytes: budget.bytes / threads as u64,
        claimed: AtomicUsize::new(0),
        spent: AtomicU64::new(0),
    };
    let results = std::thread::scope(|scope| {
        // If a thread cannot be spawned, the threads that are already running do all the work.
        let start = |_| std::thread::Builder::new().spawn_scoped(scope, || shared.run_worker());
        let others: Vec<_> = (1..threads).map_while(|index| start(index).ok()).collect();
        let mut results = shared.run_worker();
        for other in others {
            // A panic in a worker is not lost: its objects are judged again on this thread, where
            // the panic recurs.
            results.extend(other.join().unwrap_or_default());
        }
        results
    });
    for (index, figures) in results {
        if let Some(slot) = precomputed.get_mut(index) {
            *slot = Some(figures);
        }
    }
    precomputed
}

struct ParallelCheck<'c, 'a> {
    objects: &'c [CallGroup<'a>],
    assume: &'c Assumptions,
    budget: Budget,
    bytes: u64,
    /// The number of objects that threads have started to judge. Objects with the most calls are
    /// taken first, so that all threads finish at about the same time.
    claimed: AtomicUsize,
    spent: AtomicU64,
}

impl ParallelCheck<'_, '_> {
    /// Judges objects until none is left, or until the steps spent exceed the whole budget.
    fn run_worker(&self) -> Vec<(usize, LinearizabilityFigures)> {
        let mut results = Vec::new();
        while self.spent.load(Ordering::Relaxed) <= self.budget.steps {
            let claimed = self.claimed.fetch_add(1, Ordering::Relaxed) + 1;
            let index = self.objects.len().checked_sub(claimed);
            let Some((index, object)) =
                index.and_then(|index| Some((index, self.objects.get(index)?)))
            else {
                break;
            };
            if let Some(budget) = self.object_budget(object) {
                let mut checker = LinearizabilityCheck::new(self.assume, budget, 0);
                checker.judge_object(object);
                let tally = checker.tally;
                self.spent.fetch_add(tally.figures.steps, Ordering::Relaxed);
                results.extend(tally.is_verified().then_some((index, tally.figures)));
            }
        }
        results
    }

    /// The budget for one object; `None` if it needs more memory than a thread has.
    fn object_budget(&self, object: &CallGroup<'_>) -> Option<Budget> {
        let operations = object.len() as u64;
        let steps = self.budget.steps / PARALLEL_STEPS_DIVISOR;
        // The depth-first search may use only this fraction of the thread's memory before it gives
        // up.
        let bytes = self.bytes / BYTES_SHARE;
        (operations * OPERATION_BYTES as u64 <= bytes).then_some(Budget {
            // Add one step per operation, which is enough for any exact algorithm.
            steps: steps.min(bytes / STEP_BYTES) + operations + 1,
            bytes: self.bytes,
        })
    }
}
