//! The output of nodes, on the run's clock.
//!
//! | module | what it does |
//! |---|---|
//! | `clock` | records when lines arrive, and reads them with these times |
//! | `pattern` | reduces lines to patterns, and counts the runs that have each |
//! | `select` | chooses the lines for the account of a violation, and for the report |

mod clock;
mod pattern;
mod select;

pub(crate) use self::clock::{LineTimes, LogClock};
pub(crate) use self::pattern::{UsualPatterns, reduce_line};
pub(crate) use self::select::{find_unusual_lines, read_excerpts};
