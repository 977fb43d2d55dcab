//! Stores the sequential orders of an anomaly's calls that a checker tried, each with the reason
//! why it cannot explain the recorded answers.
//!
//! These orders are stored in the verdict's `figures` map. Verdicts written by earlier releases do
//! not contain them.

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::Verdict;

/// The key in a verdict's `figures` under which the refuted orders of each anomaly are stored.
pub const FIGURE: &str = "refuted-orders";

/// A sequential order of calls that a checker ruled out, because the last call could not have
/// returned its recorded answer in this order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefutedOrder {
    /// The calls in the order that was tried, each identified by the index of its `invoke` event.
    pub calls: Vec<u64>,
    /// Why the last call cannot return its answer.
    pub why: String,
}

impl Verdict {
    /// Adds the refuted orders, one list for each anomaly.
    #[must_use]
    pub fn with_refuted_orders(self, orders: &[Vec<RefutedOrder>]) -> Self {
        self.figure(FIGURE, serde_json::json!(orders))
    }

    /// The refuted orders of the anomaly at this index; empty if none are stored.
    pub fn refuted_orders(&self, anomaly: usize) -> Vec<RefutedOrder> {
        let orders = self
            .figures
            .get(FIGURE)
            .and_then(|lists| lists.get(anomaly));
        let orders = orders.and_then(Json::as_array).into_iter().flatten();
        orders
            .filter_map(|order| RefutedOrder::deserialize(order).ok())
            .collect()
    }
}
