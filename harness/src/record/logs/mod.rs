//! The output of nodes and adapters, on the run's clock.
//!
//! | module | what it does |
//! |---|---|
//! | `follow` | looks at all logs while the nodes run |
//! | `clock` | records when lines arrive, and reads them with these times |
//! | `limit`, `cut` | keep a log within its limit; mark what was removed |
//! | `pattern` | reduces lines to patterns, and counts the runs that have each |
//! | `line`, `roles` | a line of an account; those that announce a role |
//! | `select` | chooses the lines for the account of a violation, and for the report |

mod clock;
mod cut;
mod follow;
mod limit;
mod line;
mod pattern;
mod roles;
mod select;

pub(crate) use self::clock::{LineTimes, STREAMS, TIMES_EXTENSION, adapter_log, read_last_lines};
pub(crate) use self::cut::LogCut;
pub(super) use self::cut::close_cuts;
pub(crate) use self::follow::{LogFollower, NodeLogs};
pub(super) use self::limit::LogLimits;
pub(crate) use self::pattern::{UsualPatterns, reduce_line};
pub(crate) use self::select::{find_account_lines, read_excerpts};
