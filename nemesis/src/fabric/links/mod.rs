//! Directed links between nodes, independent of the transport.
//!
//! | module | what it holds |
//! |---|---|
//! | `link` | active rules, bandwidth, random stream, counters |
//! | `rule` | the rules that faults can set on a link |
//! | `spread` | delay distributions |
//! | `fate` | drops, duplicates, delays or corrupts one message |
//! | `way` | applies a rule to single messages |
//! | `tap` | observes whole messages as they cross a link |
//! | `answers` | notices the answers of a node that should be down |
//! | `waits`, `reply_wait` | time how long senders wait for replies, and when the link is silent |
//! | `timer` | a timer with sub-millisecond resolution |

pub(crate) mod answers;
pub(crate) mod fate;
pub(crate) mod link;
pub(crate) mod reply_wait;
pub(crate) mod rule;
pub(crate) mod spread;
pub(crate) mod tap;
pub(crate) mod timer;
pub(crate) mod waits;
pub(crate) mod way;
