//! Follows the threads and timers of a node, and edits the registers with which they make their timed calls.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io;

use nix::libc::{self, c_long, user_regs_struct};
use nix::sys::ptrace;

use super::node_time::{NodeTime, read_machine_clock};
use super::timed_call::{
    Deadline, TimedCall, is_never_interrupted, read_arguments, write_arguments,
};
use super::timers::{PendingTimers, Timer, TimerId};
use super::tracee::{TraceEvent, Tracee};
use crate::cluster::procfs::process_name;

/// The results with which the kernel marks an interrupted call (`linux/errno.h`). After a signal handler,
/// it is repeated if the handler says so, always, or never. The last continues it from a saved state.
const ERESTARTSYS: i32 = 512;
pub(super) const ERESTARTNOINTR: i32 = 513;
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

#[derive(Debug, Default)]
pub(super) struct Translations {
    time: NodeTime,
    threads: BTreeMap<Tracee, TimedThread>,
    timers: PendingTimers,
    /// Describes the first deadline that could not be translated.
    pub(super) failure: Option<String>,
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

impl Translations {
    /// Returns the threads that must repeat a call or set a timer again, so that they follow this time.
    pub(super) fn change_time(&mut self, time: NodeTime) -> Vec<Tracee> {
        if std::mem::replace(&mut self.time, time) == time {
            return Vec::new();
        }
        self.drop_ended();
        let is_waiting = |(thread, timed): (&Tracee, &TimedThread)| {
            let is_translated = !matches!(timed.step, Step::Free | Step::Requested);
            (is_translated || timed.last_call?.may_be_in_progress(*thread)).then_some(*thread)
        };
        let waiting = self.threads.iter().filter_map(is_waiting);
        waiting
            .chain(self.timers.list_stale_threads(&time))
            .collect()
    }

    pub(super) fn find_process(&mut self, thread: Tracee) -> Option<u32> {
        Some(self.find_thread(thread)?.process)
    }

    /// Makes the thread stop at its next system call.
    pub(super) fn request_stop(&mut self, thread: Tracee) {
        if let Some(timed) = self
            .find_thread(thread)
            .filter(|timed| matches!(timed.step, Step::Free))
        {
            timed.step = Step::Requested;
        }
    }

    pub(super) fn stops_at_calls(&self, thread: Tracee) -> bool {
        (self.threads.get(&thread)).is_some_and(|timed| !matches!(timed.step, Step::Free))
    }

    pub(super) fn is_in_call(&self, thread: Tracee) -> bool {
        (self.threads.get(&thread)).is_some_and(|timed| matches!(timed.step, Step::Translated(_)))
    }

    pub(super) fn record_failure(&mut self, thread: Tracee, problem: &str) {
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
    pub(super) fn begin_call(
        &mut self,
        thread: Tracee,
        number: c_long,
        arguments: [u64; 6],
    ) -> bool {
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
            if call.has_hidden_timer(thread) && !self.time.is_right() {
                self.record_failure(thread, "has a timer whose clock cannot be read");
            }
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
                error: Some(self.time.0[clock]),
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

    /// Takes the next step for a thread that its tracer has found stopped.
    pub(super) fn handle_stop(&mut self, thread: Tracee, event: TraceEvent) {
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
        let call = continued.or_else(|| TimedCall::from_registers(&registers));
        if let Some(call) = call.filter(|_| registers.rax == result_of(ERESTART_RESTARTBLOCK)) {
            (registers.orig_rax, registers.rax) =
                (call.number().cast_unsigned(), result_of(ERESTARTNOHAND));
        } else if registers.rax == result_of(ERESTARTSYS) && is_never_interrupted(&registers) {
            // A signal has interrupted the wait for the filter, and the program does not expect EINTR.
            registers.rax = result_of(ERESTARTNOINTR);
        } else {
            return Ok(());
        }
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
                    self.timers.confirm(&timer);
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
        // The filter may not have seen this call yet.
        self.begin_call(thread, call.number(), call.arguments);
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
