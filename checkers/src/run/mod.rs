//! Checkers for the run as a whole: sufficient evidence, crashes, and recovery.

pub mod assertions;
pub mod crash_log;
pub mod durability;
pub mod echo;
pub mod evidence;
pub mod protocol;
pub mod read_back;
pub mod recovery;
mod restarts;
pub mod stats;
pub mod test_commands;
