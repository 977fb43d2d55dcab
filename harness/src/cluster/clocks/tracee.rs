//! The ptrace(2) events and requests of one thread. The wrappers in `nix` cannot represent
//! real-time signals, which every program that uses threads may send.
#![expect(
    unsafe_code,
    reason = "calls `waitid` and `ptrace` with any signal number, and system calls without a wrapper"
)]

use std::os::unix::process::parent_id;
use std::time::Duration;

use nix::errno::Errno;
use nix::libc::{self, c_int, c_long};
use nix::sys::ptrace;
use nix::sys::signal::Signal;
use nix::unistd::Pid;

use crate::cluster::procfs::has_signal_handler;
use crate::cluster::trace_stops::{is_traced_by, status_field};

/// The stop signal of a system call under `PTRACE_O_TRACESYSGOOD`.
const SYSCALL_TRAP: c_int = libc::SIGTRAP | 0x80;
/// The upper half of the value of a SIGSTOP that requests a delay. The lower half is in µs.
const DELAY_MARK: u64 = 0x7472_6962;
/// The signals by which the kernel reports that an instruction failed.
const FAULT_SIGNALS: [Signal; 5] = [
    Signal::SIGSEGV,
    Signal::SIGBUS,
    Signal::SIGILL,
    Signal::SIGFPE,
    Signal::SIGTRAP,
];

/// A traced thread. Requests fail only if it was killed, and then its exit is the next event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Tracee(pub(super) u32);

/// Why a tracee stopped, or that it has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TraceEvent {
    Exit,
    Exec,
    Fork,
    /// It enters or leaves a system call.
    Syscall,
    /// It is about to receive this signal.
    Signal(c_int),
    /// A signal has stopped its process.
    GroupStop,
    /// It is new, has created a thread, or was continued by SIGCONT.
    Other,
}

/// Waits until a tracee of the calling thread has an event, and leaves the event in place. Fails if
/// no tracee is left.
pub(super) fn peek_event() -> Result<Option<(Tracee, TraceEvent)>, Errno> {
    wait(libc::P_ALL, 0, libc::WEXITED | libc::WNOWAIT)
}

fn wait(
    kind: libc::idtype_t,
    id: u32,
    flags: c_int,
) -> Result<Option<(Tracee, TraceEvent)>, Errno> {
    // `__WNOTHREAD` leaves the children and tracees of the controller's other threads alone.
    let flags = flags | libc::WSTOPPED | libc::__WALL | libc::__WNOTHREAD;
    // SAFETY: all zeros are a valid `siginfo_t`, the kernel writes at most one, and `waitid` sets
    // the two fields that are read.
    let (thread, code, status) = unsafe {
        let mut info: libc::siginfo_t = std::mem::zeroed();
        match Errno::result(libc::waitid(kind, id, &raw mut info, flags)) {
            Err(Errno::EINTR) => return Ok(None),
            result => result?,
        };
        (info.si_pid(), info.si_code, info.si_status())
    };
    let event = match (status >> 8, status & 0xff) {
        _ if matches!(code, libc::CLD_EXITED | libc::CLD_KILLED | libc::CLD_DUMPED) => {
            TraceEvent::Exit
        }
        (0, SYSCALL_TRAP) => TraceEvent::Syscall,
        (0, signal) => TraceEvent::Signal(signal),
        (libc::PTRACE_EVENT_EXEC, _) => TraceEvent::Exec,
        (libc::PTRACE_EVENT_FORK | libc::PTRACE_EVENT_VFORK, _) => TraceEvent::Fork,
        (_, libc::SIGTRAP) => TraceEvent::Other,
        _ => TraceEvent::GroupStop,
    };
    Ok((thread != 0).then_some((Tracee(thread.cast_unsigned()), event)))
}

impl Tracee {
    pub(super) fn pid(self) -> Pid {
        Pid::from_raw(self.0.cast_signed())
    }

    pub(super) fn exists(self) -> bool {
        std::fs::exists(format!("/proc/{}", self.0)).unwrap_or(false)
    }

    pub(super) fn process(self) -> Option<u32> {
        status_field(self.0, "Tgid")?.parse().ok()
    }

    /// A file in the thread's directory of `/proc`.
    pub(super) fn read_proc_file(self, name: &str) -> Option<String> {
        std::fs::read_to_string(format!("/proc/{}/{name}", self.0)).ok()
    }

    pub(super) fn write_words(self, address: u64, words: &[i64]) -> Result<(), Errno> {
        let mut places = (address..).step_by(size_of::<i64>()).zip(words);
        places.try_for_each(|(place, word)| {
            ptrace::write(
                self.pid(),
                std::ptr::without_provenance_mut(place as usize),
                *word,
            )
        })
    }

    /// Makes a traced thread of this process stop for its tracer. Returns whether the request was sent.
    pub(super) fn request_stop(self, process: u32) -> bool {
        self.send_marked_stop(process, Duration::ZERO)
    }

    /// Whether the thread has yet to receive a requested stop.
    pub(super) fn has_pending_stop(self) -> bool {
        let pending =
            status_field(self.0, "SigPnd").and_then(|mask| u64::from_str_radix(&mask, 16).ok());
        pending.is_some_and(|mask| mask >> (libc::SIGSTOP - 1) & 1 == 1)
    }

    /// Sends a marked SIGSTOP, which cannot be blocked, and which the tracer does not deliver.
    fn send_marked_stop(self, process: u32, delay: Duration) -> bool {
        // The words of a `siginfo_t`: signal and error number, code, sender, value.
        let mut info = [0_u64; 16];
        info[0] = libc::SIGSTOP as u64;
        info[1] = u64::from(libc::SI_QUEUE.cast_unsigned());
        info[3] = DELAY_MARK << 32 | u64::from(u32::try_from(delay.as_micros()).unwrap_or(0));
        let (call, signal) = (libc::SYS_rt_tgsigqueueinfo, c_long::from(libc::SIGSTOP));
        let (process, thread) = (c_long::from(process), c_long::from(self.0));
        // SAFETY: the kernel reads one `siginfo_t`, which has the size of `info`.
        unsafe { libc::syscall(call, process, thread, signal, info.as_ptr()) == 0 }
    }

    /// Consumes the current event, if there is one. An exit is consumed only if `may_reap`, which
    /// passes it on to the parent.
    pub(super) fn take_event(self, may_reap: bool) -> Option<TraceEvent> {
        let exits = if may_reap { libc::WEXITED } else { 0 };
        let (_, event) = wait(libc::P_PID, self.0, libc::WNOHANG | exits).ok()??;
        Some(event)
    }

    /// Continues the thread, and delivers `signal` unless it is 0.
    pub(super) fn resume(self, signal: c_int, stops_at_syscalls: bool) {
        let request = match stops_at_syscalls {
            true => libc::PTRACE_SYSCALL,
            false => libc::PTRACE_CONT,
        };
        self.restart(c_long::from(request), signal);
    }

    /// Leaves the thread stopped until SIGCONT, as if it were not traced.
    pub(super) fn stay_stopped(self) {
        self.restart(c_long::from(libc::PTRACE_LISTEN), 0);
    }

    pub(super) fn detach(self, signal: c_int) {
        self.restart(c_long::from(libc::PTRACE_DETACH), signal);
    }

    fn restart(self, request: c_long, signal: c_int) {
        let (thread, signal) = (c_long::from(self.0), c_long::from(signal));
        // SAFETY: these requests take only integers, and access no memory of this process.
        unsafe { libc::syscall(libc::SYS_ptrace, request, thread, 0_usize, signal) };
    }

    /// Whether the signal that is being delivered reports a failed instruction, and has no handler.
    pub(super) fn is_crashing(self, signal: c_int) -> bool {
        let Some(signal) = FAULT_SIGNALS.into_iter().find(|it| *it as c_int == signal) else {
            return false;
        };
        let is_from_kernel = ptrace::getsiginfo(self.pid()).is_ok_and(|info| info.si_code > 0);
        is_from_kernel && !has_signal_handler(self.0, signal)
    }

    /// The delay, if the signal that is being delivered is a marked SIGSTOP.
    pub(super) fn requested_delay(self, signal: c_int) -> Option<Duration> {
        if signal != libc::SIGSTOP {
            return None;
        }
        let info = ptrace::getsiginfo(self.pid()).ok();
        let info = info.filter(|info| info.si_code == libc::SI_QUEUE)?;
        // SAFETY: a signal with the code `SI_QUEUE` has a value.
        let value = unsafe { info.si_value() }.sival_ptr.addr() as u64;
        (value >> 32 == DELAY_MARK).then(|| Duration::from_micros(value & u64::from(u32::MAX)))
    }
}

/// Asks the parent of this process to hold up a thread that it traces, since a thread can have only
/// one tracer. Returns whether the request was sent.
pub(crate) fn request_delay(thread: Pid, delay: Duration) -> bool {
    let thread = Tracee(thread.as_raw().cast_unsigned());
    let process = thread
        .process()
        .filter(|_| is_traced_by(thread.0, parent_id()));
    process.is_some_and(|process| thread.send_marked_stop(process, delay))
}

/// Whether tokio learns of a child's exit from a pidfd (Linux 5.10). Otherwise it calls `waitpid`
/// at every SIGCHLD, and would take a ptrace stop for an exit.
pub(super) fn has_pidfd() -> bool {
    let own = c_long::from(std::process::id());
    let flags = c_long::from(libc::O_NONBLOCK);
    // SAFETY: the call takes only integers, and nothing else owns the descriptor that it returns.
    unsafe {
        let descriptor = libc::syscall(libc::SYS_pidfd_open, own, flags);
        descriptor >= 0 && libc::close(descriptor as c_int) == 0
    }
}
