//! The sequential orders of an anomaly's calls that a checker tried, each with the reason why it
//! cannot explain the recorded answers.

use serde::{Deserialize, Serialize};

/// A sequential order of calls that a checker ruled out, because the last call could not have
/// returned its recorded answer in this order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefutedOrder {
    /// The calls in the order that was tried, each identified by the index of its `invoke` event.
    pub calls: Vec<u64>,
    /// Why the last call cannot return its answer.
    pub why: String,
}
