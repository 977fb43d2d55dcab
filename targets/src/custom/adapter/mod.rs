//! Clients that are user programs, which exchange JSON lines on standard input and output.
//!
//! | module | what it does |
//! |---|---|
//! | [`message`] | requests and responses |
//! | [`process`] | adapter processes, their pool, and the client |
//! | [`exam`] | conformance tests for adapters |
//!
//! Each client has its own process, so an adapter may be a plain blocking loop: if it hangs, no
//! other client has to wait. Killing the process closes its connections, which reliably ends an
//! indeterminate operation. A process with no outstanding request is reused for the next client,
//! after `close` and `open`.

pub mod exam;
pub mod message;
pub mod process;

pub use process::{AdapterPool, START_WITHIN};
