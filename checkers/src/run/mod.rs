//! Checkers for the run as a whole: sufficient evidence, crashes, recovery, and the state of replicas.

pub mod assertions;
pub mod crash_log;
mod crash_message;
pub mod echo;
pub mod error_words;
pub mod errors;
pub mod evidence;
mod exceptions;
pub mod fault_audit;
pub mod obligations;
pub mod protocol;
pub mod replica_hashes;
mod replica_rounds;
mod restarts;
pub mod stats;
pub mod test_commands;
pub mod unclear_answers;
mod uses;

pub use self::obligations::{durability, read_back, recovery};
