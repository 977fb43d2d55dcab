//! Clients that are user programs, which exchange JSON lines on standard input and output.
//!
//! | module | what it does |
//! |---|---|
//! | [`message`] | requests and responses |
//! | `child` | the operating-system process |
//! | `go` | builds an adapter whose command is `go run` |
//! | [`process`] | adapters, their pool, and the client |
//! | `kept` | an adapter whose client outlives a process |
//! | `multiplexer` | concurrent requests |
//! | [`exam`] | conformance tests for adapters |
//!
//! By default, each client has its own process, so an adapter may be a plain blocking loop: if it hangs, no
//! other client has to wait. Killing the process closes its connections, which reliably ends an
//! indeterminate operation. A process with no outstanding request is reused for the next client,
//! after `close` and `open`.

mod child;
pub mod exam;
mod go;
mod kept;
pub mod message;
pub(super) mod multiplexer;
pub mod process;

pub use child::ADAPTER_LOG;
pub use process::{AdapterPool, START_WITHIN};
