//! `maelstrom`: any node binary written for Maelstrom
//! (<https://github.com/jepsen-io/maelstrom>, `doc/protocol.md`), unmodified.
//!
//! A node reads messages from its standard input and prints messages to its standard output. Both
//! are named pipes that lead to a switchboard in the controller. So there is no wrapper: the
//! process that is paused or killed is the program under test itself.
//!
//! | module | what it does |
//! |---|---|
//! | [`options`] | the options in suites |
//! | [`dialect`] | operations as messages of the ten workloads |
//! | `envelope` | parses and logs the envelopes of messages |
//! | `board` | the switchboard, which routes messages between endpoints |
//! | `host` | the threads, and the pipes of processes |
//! | `client` | clients, and the handshake with a new process |
//! | `service` | `lin-kv`, `seq-kv`, `lww-kv`, `lin-tso` |
//! | `hosted` | the target |

mod board;
mod client;
pub mod dialect;
mod envelope;
mod host;
mod hosted;
pub mod options;
mod service;

pub use self::dialect::MaelstromWorkload;
pub use self::hosted::TARGET;

/// The name of the file, in a run's directory, in which messages are logged in full if the options
/// enable that.
pub const WIRE_LOG: &str = "network.log";
