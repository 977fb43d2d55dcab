//! Network namespaces, and how a thread works in another one for a moment.
//!
//! A socket stays in the namespace in which it was created, and a process in that of the thread that
//! started it. So one thread can serve many namespaces.

use std::fs::File;
use std::io;
use std::pin::pin;
use std::task::Poll;

use nix::sched::{CloneFlags, setns};

/// A network namespace. It is destroyed once its handles, sockets and processes are gone.
#[derive(Debug)]
pub struct NetworkNamespace(File);

impl NetworkNamespace {
    /// The namespace in which this thread is now.
    ///
    /// # Errors
    /// Fails if `/proc` cannot be read.
    pub fn of_this_thread() -> io::Result<Self> {
        File::open("/proc/thread-self/ns/net").map(Self)
    }

    /// Moves this thread into the namespace. Threads and processes that it starts inherit it, so
    /// use a dedicated thread.
    ///
    /// # Errors
    /// Fails if the kernel refuses.
    pub fn enter(&self) -> io::Result<()> {
        Ok(setns(&self.0, CloneFlags::CLONE_NEWNET)?)
    }

    /// Calls `work` in the namespace, and moves this thread back.
    ///
    /// # Errors
    /// The error of `work`, or that of the kernel if it refuses the move.
    pub fn visit<T>(&self, work: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        let previous = Self::of_this_thread()?;
        self.enter()?;
        let result = work();
        previous.enter()?;
        result
    }
}

/// Polls `work` in the namespace, if there is one, so that its sockets and processes are created there.
/// Tasks that it spawns are not affected.
///
/// # Errors
/// The error of `work`, or that of the kernel if it refuses the move.
pub async fn run_in<T>(
    namespace: Option<&NetworkNamespace>,
    work: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    let Some(namespace) = namespace else {
        return work.await;
    };
    let mut work = pin!(work);
    std::future::poll_fn(|context| {
        let polled = namespace.visit(|| Ok(work.as_mut().poll(context)));
        polled.unwrap_or_else(|error| Poll::Ready(Err(error)))
    })
    .await
}
