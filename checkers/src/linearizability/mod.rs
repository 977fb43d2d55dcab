//! Linearizability: each operation takes effect at one instant between its call and its return.
//!
//! # Order of strategies
//!
//! [`linearizable`] splits a history into objects, and judges each alone, the smallest first. The
//! first strategy that decides an object ends its check. All share one budget of steps.
//!
//! ```text
//! 1. exact algorithm of the data type ---------------> valid or invalid
//!    (exact::decide)                                   (registers: only valid)
//!      | undecided, for example because a value was written twice
//!      v
//! 2. registers: place the failed compare-and-sets ---> valid
//!    (exact::register::find_order_with_refusals)
//!      | no order found
//!      v
//! 3. shortcut of the model, if it has one -----------> valid or invalid
//!    (models::DataType::decide_without_search)
//!      | undecided
//!      v
//! 4. quick depth-first search -----------------------> valid or invalid
//!    (engine::quick_depth_first_search)
//!      | no more progress
//!      v
//! 5. breadth-first and depth-first search in turns --> valid or invalid
//!    (engine::run_interleaved_searches)
//!      | out of budget, or too many pending operations
//!      v
//!    unknown
//! ```
//!
//! Failed compare-and-sets make a search expensive. So a register goes through steps 3 to 5
//! without them, and again with them if it was valid. If it has both failed compare-and-sets and
//! repeated values, step 4 is tried on all calls before that.
//!
//! An order from steps 2 to 5 is replayed before it counts, provided that it was recorded. A
//! violation from steps 3 to 5 is reduced to a few calls by `models::shrink`.
//!
//! # Example
//!
//! ```text
//! p0  |-write 1-|  |-------------write 2-------------|
//! p1                  |-read 2-|
//! p2                               |-read 1-|               time -->
//! ```
//!
//! Either read alone is legal, since both overlap `write 2`. But p1 saw 2, so that write took
//! effect before p2 began, and p2's read is stale. Each value is written once, so each read
//! identifies its write, and no search is needed: step 1 cannot confirm the history, and step 3
//! locates the violation.
//!
//! Now add a second `write 1` that overlaps all calls. p2 may have seen either write of 1, so steps
//! 1 to 3 do not apply. Step 4 finds the order `write 1, write 2, read 2, write 1, read 1`, and the
//! history is valid.

pub(crate) mod engine;
pub mod exact;
pub mod linearizable;
pub mod model;
pub(crate) mod models;

use self::engine::{LinearizationSearchOutcome, search_linearization};
use self::model::{Model, TimedStep, is_linearization};
use crate::checker::Budget;

/// Decides by search alone whether operations are linearizable; `None` if the search gives up, or
/// finds an order that the model rejects. Tests compare the exact algorithms with it.
pub fn is_linearizable<M: Model>(
    model: &M,
    operations: &[TimedStep<M::Step>],
    budget: Budget,
) -> Option<bool> {
    let result = models::search_relevant_ops(model, operations, budget, search_linearization);
    match result.finding {
        LinearizationSearchOutcome::Linearizable => match result.order {
            Some(order) if !is_linearization(model, operations, &order) => None,
            _ => Some(true),
        },
        LinearizationSearchOutcome::Stuck(_) => Some(false),
        LinearizationSearchOutcome::Exhausted(_) | LinearizationSearchOutcome::TooWide(_) => None,
    }
}
