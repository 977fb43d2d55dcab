//! Options that shape the load of several workloads.
//!
//! | module | what it does |
//! |---|---|
//! | `deletes` | turns some writes into deletes |
//! | `idle_keys` | returns to keys that have been unused for a while |
//! | `skew` | makes some keys hotter than others |
//! | `variation` | sizes and times for the variations of a search |

mod deletes;
mod idle_keys;
mod skew;
mod variation;

pub(crate) use skew::KeySkew;
