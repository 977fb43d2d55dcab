//! Translates the absolute deadlines of a node, which the kernel would compare with the machine's clocks.
//!
//! A seccomp filter holds each call with a deadline. If its clock is right, the call goes on. Otherwise the
//! thread is stopped, and repeats the call under its tracer, which lets the argument point to a translated
//! copy until the call returns. When the clocks change, waiting threads repeat their calls in the same way,
//! and pending timers are set again.
//!
//! The filter cannot hand calls to the tracer directly, since they would fail once a process is detached.
//! A thread of such a process gets a tracer for the length of one call.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use nix::libc;
use nix::sys::ptrace::{self, Options};
use tokio::time::Instant;

use super::node_time::NodeTime;
use super::page::lacks_page;
use super::tracee::{TraceEvent, Tracee, has_pidfd, peek_event};
use super::translation::{ERESTARTNOINTR, Translations};
use crate::cluster::procfs::parent;
use crate::cluster::trace_stops::{is_traced_by, set_paused};
use crate::program::lock;
use crate::program::seccomp::HeldSyscall;

/// For how long a process is left to a child that attaches to its threads, as a search for leaks does.
const ATTACH_TIME: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, Default)]
pub(super) struct TimedWaits(Arc<Mutex<WaitState>>);

#[derive(Debug, Default)]
struct WaitState {
    translations: Translations,
    /// Whether some process is not traced, or has the clocks of the machine.
    has_exceptions: bool,
    /// The threads of detached processes that are traced for one call.
    borrowed: BTreeMap<Tracee, BorrowedThread>,
    /// By the process whose child wants to attach to it.
    attachments: BTreeMap<u32, Attachment>,
}

#[derive(Debug)]
struct BorrowedThread {
    process: u32,
    is_attached: bool,
    /// Its call, which waits until it is.
    held: Option<HeldSyscall>,
}

#[derive(Debug)]
struct Attachment {
    requested_at: Instant,
    /// The request, which waits until no thread of the process is borrowed.
    held: Option<HeldSyscall>,
}

/// Makes a thread repeat its held call. A stop must be pending, or it would get this code as an error.
fn repeat_call(held: Option<HeldSyscall>) {
    if let Some(held) = held {
        held.reply_with(Err(io::Error::from_raw_os_error(ERESTARTNOINTR)));
    }
}

impl TimedWaits {
    /// Makes all waits follow this time, including those that have begun.
    pub(super) fn change_time(&self, time: NodeTime) {
        let state = &mut *lock(&self.0);
        for thread in state.translations.change_time(time) {
            self.interrupt(state, thread, None);
        }
    }

    /// Describes a deadline that could not be translated.
    pub(super) fn failure(&self) -> Option<String> {
        lock(&self.0).translations.failure.clone()
    }

    /// Records that a process is not traced, or has the clocks of the machine.
    pub(super) fn expect_exceptions(&self) {
        lock(&self.0).has_exceptions = true;
    }

    /// Lets a held call go on, or makes its thread repeat it under its tracer.
    pub(super) fn serve(&self, held: HeldSyscall) {
        let (state, thread) = (&mut *lock(&self.0), Tracee(held.thread()));
        let arguments = std::array::from_fn(|index| held.argument(index));
        if held.number() == libc::SYS_ptrace {
            state.prepare_attachment(held);
        } else if state
            .translations
            .begin_call(thread, held.number(), arguments)
        {
            self.interrupt(state, thread, Some(held));
        } else {
            held.resume_in_kernel();
        }
    }

    /// Makes a thread stop now, and at its next system call.
    fn interrupt(&self, state: &mut WaitState, thread: Tracee, held: Option<HeldSyscall>) {
        let process = state.translations.find_process(thread);
        let Some(process) = process.filter(|_| !(state.has_exceptions && lacks_page(thread.0)))
        else {
            return held.into_iter().for_each(HeldSyscall::resume_in_kernel);
        };
        if let Some(borrowed) = state
            .borrowed
            .get_mut(&thread)
            .filter(|borrowed| !borrowed.is_attached)
        {
            borrowed.held = held.or(borrowed.held.take());
        } else if state.has_exceptions && !is_traced_by(thread.0, std::process::id()) {
            if state.is_left_to_child(process) || self.borrow(thread, process).is_err() {
                return state.give_up(thread, held);
            }
            state.borrowed.insert(
                thread,
                BorrowedThread {
                    process,
                    is_attached: false,
                    held,
                },
            );
        } else if thread.request_stop(process) {
            state.translations.request_stop(thread);
            repeat_call(held);
        } else {
            state.give_up(thread, held);
        }
    }

    /// Starts a tracer for a thread that has none. Attaching must not happen under the lock: it waits for an
    /// exec of the process, which may wait for the tracers of its other threads.
    fn borrow(&self, thread: Tracee, process: u32) -> io::Result<()> {
        // Only tokio may reap a child of the controller.
        let is_own_child = thread.0 == process && parent(process) == Some(std::process::id());
        if is_own_child && !has_pidfd() {
            return Err(io::ErrorKind::Unsupported.into());
        }
        let shared = Arc::clone(&self.0);
        let trace = move || {
            let options = Options::PTRACE_O_TRACESYSGOOD | Options::PTRACE_O_EXITKILL;
            let stopped =
                ptrace::seize(thread.pid(), options).and_then(|()| ptrace::interrupt(thread.pid()));
            lock(&shared).end_attaching(thread, stopped.is_ok());
            while let Ok(next) = peek_event() {
                if next.is_some_and(|(_, event)| event == TraceEvent::Exit) {
                    thread.take_event(!is_own_child);
                    set_paused(thread.0, false);
                    return lock(&shared).give_back(thread);
                }
                if let Some(event) = thread.take_event(false) {
                    lock(&shared).follow_borrowed(thread, event);
                }
            }
        };
        std::thread::Builder::new()
            .name("clocks".into())
            .spawn(trace)
            .map(drop)
    }

    /// Takes the next step for a thread that the node's tracer has found stopped.
    pub(super) fn handle_stop(&self, thread: Tracee, event: TraceEvent) {
        lock(&self.0).translations.handle_stop(thread, event);
    }

    pub(super) fn stops_at_calls(&self, thread: Tracee) -> bool {
        lock(&self.0).translations.stops_at_calls(thread)
    }
}

impl WaitState {
    fn give_up(&mut self, thread: Tracee, held: Option<HeldSyscall>) {
        if thread.exists() {
            self.translations
                .record_failure(thread, "has another tracer, or cannot be traced");
        }
        held.into_iter().for_each(HeldSyscall::resume_in_kernel);
    }

    fn end_attaching(&mut self, thread: Tracee, is_attached: bool) {
        let held = self.borrowed.get_mut(&thread).and_then(|borrowed| {
            borrowed.is_attached = is_attached;
            borrowed.held.take()
        });
        if is_attached {
            self.translations.request_stop(thread);
            repeat_call(held);
        } else {
            self.give_up(thread, held);
            self.give_back(thread);
        }
    }

    fn follow_borrowed(&mut self, thread: Tracee, event: TraceEvent) {
        self.translations.handle_stop(thread, event);
        set_paused(thread.0, event == TraceEvent::GroupStop);
        let signal = match event {
            TraceEvent::GroupStop => return thread.stay_stopped(),
            TraceEvent::Signal(signal) if thread.requested_delay(signal).is_none() => signal,
            _ => 0,
        };
        // Without a tracer, a requested stop would pause the process.
        if self.translations.stops_at_calls(thread) || thread.has_pending_stop() {
            // A wait that begins now must not keep the child waiting either.
            if let Some(borrowed) = self.borrowed.get(&thread)
                && event == TraceEvent::Syscall
                && self.is_left_to_child(borrowed.process)
                && self.translations.is_in_call(thread)
            {
                thread.request_stop(borrowed.process);
            }
            thread.resume(signal, true);
        } else {
            thread.detach(signal);
            self.give_back(thread);
        }
    }

    fn give_back(&mut self, thread: Tracee) {
        self.borrowed.remove(&thread);
        self.resume_attachments();
    }

    fn is_left_to_child(&self, process: u32) -> bool {
        let attachment = self.attachments.get(&process);
        attachment.is_some_and(|attachment| {
            attachment.held.is_some() || attachment.requested_at.elapsed() < ATTACH_TIME
        })
    }

    /// Ends the translated waits of the caller's parent, since a thread can have only one tracer.
    fn prepare_attachment(&mut self, held: HeldSyscall) {
        let Some(process) = parent(held.thread()) else {
            return held.resume_in_kernel();
        };
        self.attachments.retain(|_, attachment| {
            attachment.held.is_some() || attachment.requested_at.elapsed() < ATTACH_TIME
        });
        let attachment = Attachment {
            requested_at: Instant::now(),
            held: Some(held),
        };
        let earlier = self.attachments.insert(process, attachment);
        (earlier.and_then(|earlier| earlier.held).into_iter())
            .for_each(HeldSyscall::resume_in_kernel);
        for (thread, borrowed) in &self.borrowed {
            if borrowed.process == process && borrowed.is_attached {
                thread.request_stop(process);
            }
        }
        self.resume_attachments();
    }

    fn resume_attachments(&mut self) {
        for (process, attachment) in &mut self.attachments {
            if self
                .borrowed
                .values()
                .all(|borrowed| borrowed.process != *process)
            {
                attachment
                    .held
                    .take()
                    .into_iter()
                    .for_each(HeldSyscall::resume_in_kernel);
            }
        }
    }
}
