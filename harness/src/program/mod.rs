//! This program as a process: what it prints, how it exits, its clock and its child processes.
//!
//! | module | what it does |
//! |---|---|
//! | `terminal` | prints results and remarks, wrapped to the terminal |
//! | `abort` | sets the exit code for when memory runs out |
//! | [`clock`] | the one clock of a run |
//! | `cache` | the user's cache directory |
//! | `name_service` | keeps name lookups of a static program inside it |
//! | `pages` | asks for large memory pages |
//! | `scratch` | temporary directories outside of runs |
//! | `secrets` | keeps credentials out of files and output |
//! | `child` | kills a child process when this one ends |
//! | `held_calls` | holds system calls of other processes until they are answered |

use std::sync::{Mutex, MutexGuard, PoisonError};

use anyhow::Context as _;
use tokio::runtime::{Builder, Runtime};

#[macro_use]
pub(crate) mod terminal;
pub(crate) mod abort;
pub(crate) mod cache;
pub(crate) mod child;
pub mod clock;
#[cfg(target_os = "linux")]
pub(crate) mod held_calls;
pub(crate) mod name_service;
pub(crate) mod pages;
pub(crate) mod scratch;
pub(crate) mod secrets;

/// A runtime on the thread that blocks on it.
pub(crate) fn runtime() -> anyhow::Result<Runtime> {
    let runtime = Builder::new_current_thread().enable_all().build();
    runtime.context("cannot start the runtime")
}

/// Locks a mutex, even if a thread panicked: nodes must be stopped and records closed.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
