//! All integration tests of this crate, in one binary. A binary per file would take minutes longer
//! to build.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "everything here is a test, and says what it skips and measures"
)]

#[cfg(feature = "report")]
mod browser;
#[cfg(feature = "report")]
mod devtools;
mod edn;
mod export;
mod exported_run;
mod history_file;
mod import;
mod import_order;
#[cfg(feature = "report")]
mod junit;
mod messages;
mod outside;
#[cfg(feature = "report")]
mod pages;
#[cfg(feature = "report")]
mod report;
mod schema;
mod stored_verdicts;
