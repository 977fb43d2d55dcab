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
use std::collections::btree_map::Entry;
use std::io;
use std::sync::mpsc::sync_channel;
use std::sync::{Arc, Mutex};

use nix::libc::{self, c_long, user_regs_struct};
use nix::sys::ptrace::{self, Options};

use super::node_time::{NodeTime, read_machine_clock};
use super::page::lacks_page;
use super::timed_call::{Deadline, TimedCall, read_arguments, write_arguments};
use super::timers::{PendingTimers, Timer, TimerId};
use super::tracee::{TraceEvent, Tracee, has_pidfd, peek_event};
use crate::cluster::procfs::{parent, process_name};
use crate::cluster::trace_stops::{is_traced_by, set_paused};
use crate::program::lock;
use crate::program::seccomp::HeldSyscall;

/// The results with which the kernel marks an interrupted call (`linux/errno.h`). After a signal handler,
/// it is repeated if the handler says so, always, or never. The last continues it from a saved state.
const ERESTARTSYS: i32 = 512;
const ERESTARTNOINTR: i32 = 513;
const ERESTARTNOHAND: i32 = 514;
const ERESTART_RESTARTBLOCK: i32 = 516;
/// How far below the stack pointer a deadline is copied. A function may use the first 128 bytes.
const COPY_DISTANCE: u64 = 128 + 32;
const SYSCALL_INSTRUCTION_BYTES: u64 = 2;
/// With this many threads or timers, those that have ended unnoticed are dropped.
const ENTRIES_MAX: usize = 1 << 16;

const fn result_of(error: i32) -> u64 {
    (-error as i64).cast_unsigned()
}

#[derive(Clone, Debug, Default)]
pub(super) struct TimedWaits(Arc<Mutex<WaitState>>);

#[derive(Debug, Default)]
struct WaitState {
    time: NodeTime,
    threads: BTreeMap<Tracee, TimedThread>,
    timers: PendingTimers,
    /// Whether some process is not traced, or has the clocks of the machine.
    has_exceptions: bool,
    /// Describes the first deadline that could not be translated.
    failure: Option<String>,
}

#[derive(Debug)]
struct TimedThread {
    process: u32,
    last_call: Option<TimedCall>,
    step: Step,
}

#[derive(Debug)]
enum Step {
    /// The thread does not stop at system calls.
    Free,
    /// It stops at its next one.
    Requested,
    /// It is in a call with a translated deadline. These are its registers from before.
    Translated(Box<user_regs_struct>),
    /// It sets this timer again, before it makes its own call.
    SetsTimer(Box<user_regs_struct>, Box<Timer>),
}

impl TimedWaits {
    /// Makes all waits follow this time, including those that have begun.
    pub(super) fn change_time(&self, time: NodeTime) {
        let state = &mut *lock(&self.0);
        if std::mem::replace(&mut state.time, time) == time {
            return;
        }
        state.drop_ended();
        let is_waiting = |(thread, timed): (&Tracee, &TimedThread)| {
            let call = timed.last_call.filter(|call| !call.sets_timer());
            let is_translated = !matches!(timed.step, Step::Free | Step::Requested);
            (is_translated || call?.may_be_in_progress(*thread)).then_some(*thread)
        };
        let mut threads = Vec::from_iter(state.threads.iter().filter_map(is_waiting));
        threads.extend(state.timers.list_stale_threads(&time));
        for thread in threads {
            self.interrupt(state, thread);
        }
    }

    /// Describes a deadline that could not be translated.
    pub(super) fn failure(&self) -> Option<String> {
        lock(&self.0).failure.clone()
    }

    /// Records that a process is not traced, or has the clocks of the machine.
    pub(super) fn expect_exceptions(&self) {
        lock(&self.0).has_exceptions = true;
    }

    /// Lets a held call go on, or makes its thread repeat it under its tracer.
    pub(super) fn serve(&self, held: HeldSyscall) {
        let (state, thread) = (&mut *lock(&self.0), Tracee(held.thread()));
        let arguments = std::array::from_fn(|index| held.argument(index));
        if state.begin_call(thread, held.number(), arguments) && self.interrupt(state, thread) {
            held.reply_with(Err(io::Error::from_raw_os_error(ERESTARTNOINTR)));
        } else {
            held.resume_in_kernel();
        }
    }

    /// Makes a thread stop now, and at its next system call. Returns whether it will.
    fn interrupt(&self, state: &mut WaitState, thread: Tracee) -> bool {
        let has_exceptions = state.has_exceptions;
        let Some(timed) = state.find_thread(thread) else {
            return false;
        };
        if has_exceptions && lacks_page(thread.0) {
            return false;
        }
        let stops = match !has_exceptions || is_traced_by(thread.0, std::process::id()) {
            true => thread.request_stop(timed.process),
            false => self.trace_one_call(thread, timed.process),
        };
        if stops && matches!(timed.step, Step::Free) {
            timed.step = Step::Requested;
        } else if !stops && thread.exists() {
            state.record_failure(thread, "cannot be traced");
        }
        stops
    }

    /// Stops a thread that has no tracer, and traces it until it needs none. Returns whether that works.
    fn trace_one_call(&self, thread: Tracee, process: u32) -> bool {
        let (report, attached) = sync_channel(1);
        let waits = self.clone();
        // Only tokio may reap a child of the controller.
        let is_own_child = thread.0 == process && parent(process) == Some(std::process::id());
        if is_own_child && !has_pidfd() {
            return false;
        }
        let trace = move || {
            let options = Options::PTRACE_O_TRACESYSGOOD | Options::PTRACE_O_EXITKILL;
            let stopped =
                ptrace::seize(thread.pid(), options).and_then(|()| ptrace::interrupt(thread.pid()));
            let _ = report.send(stopped.is_ok());
            while let Ok(next) = peek_event() {
                if next.is_some_and(|(_, event)| event == TraceEvent::Exit) {
                    thread.take_event(!is_own_child);
                    break;
                }
                if let Some(event) = thread.take_event(false) {
                    waits.follow_untraced(thread, event);
                }
            }
            set_paused(thread.0, false);
        };
        let started = std::thread::Builder::new()
            .name("clocks".into())
            .spawn(trace);
        started.is_ok() && attached.recv() == Ok(true)
    }

    fn follow_untraced(&self, thread: Tracee, event: TraceEvent) {
        let state = &mut *lock(&self.0);
        state.handle_stop(thread, event);
        set_paused(thread.0, event == TraceEvent::GroupStop);
        let signal = match event {
            TraceEvent::GroupStop => return thread.stay_stopped(),
            TraceEvent::Signal(signal) if thread.requested_delay(signal).is_none() => signal,
            _ => 0,
        };
        // Without a tracer, a requested stop would pause the process.
        match state.stops_at_calls(thread) || thread.has_pending_stop() {
            true => thread.resume(signal, true),
            false => thread.detach(signal),
        }
    }

    /// Takes the next step for a thread that its tracer has found stopped.
    pub(super) fn handle_stop(&self, thread: Tracee, event: TraceEvent) {
        lock(&self.0).handle_stop(thread, event);
    }

    pub(super) fn stops_at_calls(&self, thread: Tracee) -> bool {
        lock(&self.0).stops_at_calls(thread)
    }
}

impl WaitState {
    fn stops_at_calls(&self, thread: Tracee) -> bool {
        (self.threads.get(&thread)).is_some_and(|timed| !matches!(timed.step, Step::Free))
    }

    fn record_failure(&mut self, thread: Tracee, problem: &str) {
        self.failure
            .get_or_insert_with(|| format!("{} {problem}", process_name(thread.0)));
    }

    /// The record of a thread, which is created if the thread exists.
    fn find_thread(&mut self, thread: Tracee) -> Option<&mut TimedThread> {
        Some(match self.threads.entry(thread) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(place) => place.insert(TimedThread {
                process: thread.process()?,
                last_call: None,
                step: Step::Free,
            }),
        })
    }

    fn drop_ended(&mut self) {
        self.threads.retain(|thread, _| thread.exists());
        self.timers.drop_ended();
    }

    /// Records a held call, and returns whether its deadline must be translated.
    fn begin_call(&mut self, thread: Tracee, number: c_long, arguments: [u64; 6]) -> bool {
        if self.threads.len().max(self.timers.len()) >= ENTRIES_MAX {
            self.drop_ended();
        }
        let Some(timed) = self.find_thread(thread) else {
            return false;
        };
        if !matches!(timed.step, Step::Free | Step::Requested) {
            return false;
        }
        timed.last_call = TimedCall::new(number, arguments);
        let id = TimerId {
            process: timed.process,
            call: number,
            number: arguments[0] as i32,
        };
        let call = timed.last_call;
        self.timers.remove(&id);
        let Some(call) = call.filter(|call| call.sets_timer() || !self.time.is_right()) else {
            return false;
        };
        let Some(clock) = call.find_clock(thread) else {
            return false;
        };
        if call.sets_timer()
            && let Some(deadline) = self.read_deadline(thread, &call)
        {
            let expiry = self.translate(clock, &deadline);
            self.timers.insert(Timer {
                id,
                thread,
                call,
                clock,
                deadline,
                expiry,
            });
        }
        !self.time.0[clock].is_zero()
    }

    fn translate(&self, clock: usize, deadline: &Deadline) -> i128 {
        let now = read_machine_clock(clock).unwrap_or_default();
        self.time.0[clock].translate(deadline.time, now)
    }

    fn read_deadline(&mut self, thread: Tracee, call: &TimedCall) -> Option<Deadline> {
        let deadline = call.read_deadline(thread);
        // Other errors mean that the thread has ended, or that the kernel will refuse the call.
        if deadline
            .as_ref()
            .is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied)
        {
            self.record_failure(thread, "protects its memory, which only root can read");
        }
        deadline.ok()?
    }

    fn handle_stop(&mut self, thread: Tracee, event: TraceEvent) {
        let _fails_if_killed = match event {
            TraceEvent::Exit | TraceEvent::Exec => {
                self.threads.remove(&thread);
                Ok(())
            }
            TraceEvent::Fork => Ok(()),
            TraceEvent::Syscall => self.advance(thread),
            TraceEvent::Signal(_) | TraceEvent::GroupStop | TraceEvent::Other => {
                self.prepare_restart(thread)
            }
        };
    }

    /// Makes an interrupted call begin anew with its own arguments, so that the filter sees it again.
    fn prepare_restart(&self, thread: Tracee) -> nix::Result<()> {
        let mut registers = ptrace::getregs(thread.pid())?;
        let last_call = self.threads.get(&thread).and_then(|timed| timed.last_call);
        let continued = last_call.filter(|call| {
            registers.orig_rax.cast_signed() == libc::SYS_restart_syscall
                && call.arguments == read_arguments(&registers)
        });
        let Some(call) = continued.or_else(|| TimedCall::from_registers(&registers)) else {
            return Ok(());
        };
        registers.orig_rax = call.number().cast_unsigned();
        registers.rax = match registers.rax {
            result if result == result_of(ERESTART_RESTARTBLOCK) => result_of(ERESTARTNOHAND),
            // Only the filter can make such a call wait, so programs do not expect EINTR.
            result if result == result_of(ERESTARTSYS) && call.sets_timer() => {
                result_of(ERESTARTNOINTR)
            }
            _ => return Ok(()),
        };
        ptrace::setregs(thread.pid(), registers)
    }

    /// Handles a stop at the entry to a system call, or at its exit.
    fn advance(&mut self, thread: Tracee) -> nix::Result<()> {
        let Some(timed) = self.threads.get_mut(&thread) else {
            return Ok(());
        };
        let mut registers = ptrace::getregs(thread.pid())?;
        let next = match std::mem::replace(&mut timed.step, Step::Free) {
            Step::Free => return Ok(()),
            // The kernel presets this result at an entry.
            Step::Requested if registers.rax != result_of(libc::ENOSYS) => Step::Requested,
            Step::Requested => self.enter_call(thread, &mut registers),
            Step::Translated(before) => {
                write_arguments(&mut registers, read_arguments(&before));
                let stale = self.timers.find_stale(thread, &self.time);
                stale.map_or(Step::Free, |_| Step::Requested)
            }
            Step::SetsTimer(before, timer) => {
                if registers.rax != result_of(ERESTARTSYS) {
                    self.timers.insert(*timer);
                }
                // The thread now makes its own call.
                registers = *before;
                (registers.rax, registers.orig_rax) = (before.orig_rax, u64::MAX);
                registers.rip -= SYSCALL_INSTRUCTION_BYTES;
                Step::Requested
            }
        };
        self.threads
            .entry(thread)
            .and_modify(|timed| timed.step = next);
        ptrace::setregs(thread.pid(), registers)
    }

    /// Changes the registers with which a thread enters a system call.
    fn enter_call(&mut self, thread: Tracee, registers: &mut user_regs_struct) -> Step {
        let before = Box::new(*registers);
        if let Some(timer) = self.timers.find_stale(thread, &self.time) {
            if timer.call.watches_wall_clock() {
                self.record_failure(
                    thread,
                    "has a timer that should notice a change of the clock",
                );
            }
            let mut call = timer.call;
            // The place for the timer's old value may be in other use by now.
            call.arguments[3] = 0;
            if self.write_call(
                thread,
                call,
                &timer.deadline.encode(timer.expiry),
                registers,
            ) {
                return Step::SetsTimer(before, Box::new(timer));
            }
            self.timers.remove(&timer.id);
        }
        let Some(call) = TimedCall::from_registers(registers) else {
            return Step::Free;
        };
        if let Some(clock) = call.find_clock(thread)
            && let Some(deadline) = self.read_deadline(thread, &call)
        {
            let words = deadline.encode(self.translate(clock, &deadline));
            self.write_call(thread, call, &words, registers);
        }
        Step::Translated(before)
    }

    /// Copies a deadline to the thread's stack, and prepares the call with it. Returns whether that worked.
    fn write_call(
        &mut self,
        thread: Tracee,
        call: TimedCall,
        words: &[i64],
        registers: &mut user_regs_struct,
    ) -> bool {
        let address = registers.rsp.wrapping_sub(COPY_DISTANCE);
        let is_written = thread.write_words(address, words).is_ok();
        if is_written {
            registers.orig_rax = call.number().cast_unsigned();
            write_arguments(registers, call.with_deadline_at(address).arguments);
        } else if ptrace::getsiginfo(thread.pid()).is_ok() {
            self.record_failure(thread, "has no room on its stack for a translated deadline");
        }
        is_written
    }
}
