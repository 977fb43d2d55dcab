//! Checkers for the run as a whole: sufficient evidence, crashes, recovery, and the state of replicas.

pub mod assertions;
pub mod crash_log;
pub mod echo;
#[doc(hidden)]
pub mod error_words;
#[doc(hidden)]
pub mod errors;
pub mod evidence;
mod exceptions;
#[doc(hidden)]
pub mod fault_audit;
#[doc(hidden)]
pub mod logged_error;
pub mod obligations;
pub mod protocol;
#[doc(hidden)]
pub mod replica_hashes;
mod replica_rounds;
mod restarts;
pub mod stats;
pub mod test_commands;
#[doc(hidden)]
pub mod unclear_answers;
mod uses;

pub use self::obligations::{durability, read_back, recovery};
