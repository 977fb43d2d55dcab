//! This program as a process: what it prints, how it exits, its clock and its child processes.
//!
//! | module | what it does |
//! |---|---|
//! | `terminal` | prints results and diagnostics, wrapped to the terminal |
//! | `escape` | keeps printed text from acting on a terminal or a CI runner |
//! | `abort` | sets the exit code for when memory runs out |
//! | [`clock`] | the one clock of a run |
//! | `suspension` | the time without Ctrl-Z and sleep, for the limits of commands |
//! | `cache` | the user's cache directory |
//! | `name_service` | restricts a static binary to built-in name lookups |
//! | `pages` | enables huge pages for the heap |
//! | `temporary` | temporary files and directories, which are removed even after a kill |
//! | `scratch` | temporary directories outside of runs |
//! | `paths` | relative paths, and atomic writes |
//! | `secrets` | keeps credentials out of files and output |
//! | `child` | kills a child process when this one ends |
//! | `seccomp` | intercepts system calls of other processes with seccomp |

use anyhow::Context as _;
use tokio::runtime::{Builder, Runtime};
pub(crate) use tribunal_results::support::lock_mutex as lock;

#[macro_use]
pub(crate) mod terminal;
pub(crate) mod abort;
pub(crate) mod cache;
pub(crate) mod child;
pub mod clock;
pub(crate) mod escape;
pub(crate) mod name_service;
pub(crate) mod pages;
pub(crate) mod paths;
pub(crate) mod scratch;
pub(crate) mod seccomp;
pub(crate) mod secrets;
pub(crate) mod suspension;
pub(crate) mod temporary;

/// Creates a single-threaded runtime.
pub(crate) fn new_runtime() -> anyhow::Result<Runtime> {
    let runtime = Builder::new_current_thread().enable_all().build();
    runtime.context("cannot start the runtime")
}
