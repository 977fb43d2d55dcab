//! All of this crate's integration tests, as one program: a program for each file would take minutes
//! more to build.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "everything here is a test, and says what it skips and measures"
)]

mod convergence;
mod custom;
mod generators;
mod jobs;
mod lock;
mod overtime;
mod plain_lock;
mod private;
mod random;
mod read_back;
mod register;
mod resource;
mod semaphore;
mod skew;
mod test_template;
mod transactions;
mod variations;
