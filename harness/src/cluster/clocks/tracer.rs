//! Traces all threads of a node, to patch each program that one of them executes.
//!
//! The node's first process is attached before its exec, and the kernel attaches every thread and
//! process that descends from it. So later changes of user, parent or dumpability do not matter.
//! Tracees stop only for signals, forks and execs, and for the system calls that `waits` asks for. If the controller
//! dies, the kernel kills them all.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, IoSliceMut, Read as _, Write as _};
use std::net::Shutdown;
use std::os::fd::AsRawFd as _;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

use nix::cmsg_space;
use nix::libc::{self, c_int};
use nix::sys::ptrace::{self, Options};
use nix::sys::socket::{ControlMessageOwned, MsgFlags, recvmsg, setsockopt, sockopt};

use super::control::ClockControl;
use super::elf::read_symbol_names;
use super::patch::VdsoPatch;
use super::tracee::{TraceEvent, Tracee, has_pidfd, peek_event};
use crate::cluster::procfs::parent;
use crate::cluster::trace_stops::set_paused;

const OPTIONS: Options = Options::PTRACE_O_TRACEEXEC
    .union(Options::PTRACE_O_TRACEFORK)
    .union(Options::PTRACE_O_TRACEVFORK)
    .union(Options::PTRACE_O_TRACECLONE)
    .union(Options::PTRACE_O_TRACESYSGOOD)
    .union(Options::PTRACE_O_EXITKILL);
/// Symbols of programs that trace their children or, to search for leaks, themselves.
const TRACER_SYMBOLS: [&str; 3] = ["ptrace\0", "__asan_init\0", "__lsan_init\0"];
/// How long the first program may take to be patched.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// How often, and how many times, the tracer checks whether the first process has been reaped.
const REAP_INTERVAL: Duration = Duration::from_millis(1);
const REAP_CHECKS_MAX: u32 = 5_000;

/// The id of the first process, or why its clocks cannot be skewed.
type StartResult = Result<u32, String>;

/// The clocks of a process that is about to be started.
pub(crate) struct PendingClocks {
    clocks: ClockControl,
    started: Receiver<StartResult>,
}

impl PendingClocks {
    /// Starts a thread that traces the command's process, with these clocks from its first instruction.
    /// The thread ends with the last process that it traces, or with an unused command.
    #[expect(
        unsafe_code,
        reason = "`pre_exec` is needed: the child must wait until it is traced"
    )]
    pub(crate) fn trace(command: &mut Command, clocks: &ClockControl) -> io::Result<Self> {
        let (ours, mut theirs) = UnixStream::pair()?;
        // The kernel then tells the child's id, which a child in a PID namespace does not know.
        setsockopt(&ours, sockopt::PassCred, &true)?;
        let (report, started) = sync_channel(1);
        let traced = clocks.clone();
        let trace = move || {
            let attached = attach(&ours);
            // Other children may have inherited the socket, so closing it would not wake this one.
            let _ = ours.shutdown(Shutdown::Both);
            drop(ours);
            match attached {
                Ok(first) => NodeTracer::new(first, traced, report).run(),
                Err(reason) => drop(report.send(Err(reason))),
            }
        };
        let thread = std::thread::Builder::new().name("clocks".into());
        thread.spawn(trace)?;
        // SAFETY: only system calls on a socket, and no allocation.
        unsafe {
            command.pre_exec(move || {
                theirs.write_all(&[0])?;
                // No data arrives: the read ends when the tracer shuts the socket down.
                let _ = theirs.read_exact(&mut [0]);
                Ok(())
            });
        }
        Ok(Self {
            clocks: clocks.clone(),
            started,
        })
    }

    /// Waits until the first program is patched. The command must have been spawned, and runs even if
    /// its clocks cannot be skewed.
    pub(crate) fn wait(self) {
        let outcome = self.started.recv_timeout(START_TIMEOUT);
        let outcome = outcome
            .unwrap_or_else(|_| Err("the process did not reach its first instruction".into()));
        self.clocks.record_start(outcome);
    }
}

/// Attaches to the process that writes to the socket.
fn attach(socket: &UnixStream) -> Result<Tracee, String> {
    let (mut byte, mut space) = ([0], cmsg_space!(libc::ucred));
    let sender = loop {
        let mut buffers = [IoSliceMut::new(&mut byte)];
        let flags = MsgFlags::empty();
        match recvmsg::<()>(socket.as_raw_fd(), &mut buffers, Some(&mut space), flags) {
            Err(nix::errno::Errno::EINTR) => {}
            Ok(message) if message.bytes > 0 => {
                break message.cmsgs().ok().and_then(|mut parts| parts.next());
            }
            _ => break None,
        }
    };
    let Some(ControlMessageOwned::ScmCredentials(sender)) = sender else {
        return Err("the process exited before exec".into());
    };
    let first = Tracee(sender.pid().cast_unsigned());
    ptrace::seize(first.pid(), OPTIONS)
        .map_err(|e| format!("the kernel or a sandbox refuses ptrace: {e}"))?;
    Ok(first)
}

struct NodeTracer {
    first: Tracee,
    /// The first process, if it has no reaper. It is then a child of the controller, and tokio must reap it.
    own_child: Option<Tracee>,
    clocks: ClockControl,
    patches: BTreeMap<Tracee, VdsoPatch>,
    /// Takes the outcome of the first patch.
    report: Option<SyncSender<StartResult>>,
    can_follow: bool,
}

impl NodeTracer {
    fn new(first: Tracee, clocks: ClockControl, report: SyncSender<StartResult>) -> Self {
        let own_child = (parent(first.0) == Some(std::process::id())).then_some(first);
        Self {
            first,
            own_child,
            clocks,
            patches: BTreeMap::new(),
            report: Some(report),
            can_follow: own_child.is_none() || has_pidfd(),
        }
    }

    #[expect(
        clippy::disallowed_methods,
        reason = "no event tells a tracer that another thread has reaped a process"
    )]
    fn run(mut self) {
        let mut reap_checks = 0;
        while let Ok(next) = peek_event() {
            let Some((tracee, event)) = next else {
                continue;
            };
            set_paused(tracee.0, false);
            if (tracee, event) == (self.first, TraceEvent::Exit) {
                self.report = None;
            }
            let is_own_child = Some(tracee) == self.own_child;
            if is_own_child && event == TraceEvent::Exit {
                // This exit hides the events of the remaining processes until it is reaped. If it
                // never is, the node has been abandoned, and the end of this thread kills them.
                reap_checks += 1;
                if reap_checks > REAP_CHECKS_MAX {
                    break;
                }
                std::thread::sleep(REAP_INTERVAL);
            } else if let Some(event) = tracee.take_event(!is_own_child) {
                self.handle_event(tracee, event);
            }
        }
        set_paused(self.first.0, false);
    }

    fn handle_event(&mut self, tracee: Tracee, event: TraceEvent) {
        self.clocks.waits.handle_stop(tracee, event);
        match event {
            TraceEvent::Exit => self.forget_program(tracee),
            TraceEvent::Exec => {
                // Whichever thread called exec, it now has the id of its process.
                self.forget_program(tracee);
                match VdsoPatch::begin(tracee) {
                    Ok(patch) => {
                        self.patches.insert(tracee, patch);
                        self.resume(tracee, 0);
                    }
                    Err(reason) => self.start_program(tracee, Err(reason)),
                }
            }
            TraceEvent::Syscall => {
                let patch = self.patches.get_mut(&tracee);
                match patch.and_then(|patch| patch.advance(&self.clocks)) {
                    Some(outcome) => self.start_program(tracee, outcome),
                    None => self.resume(tracee, 0),
                }
            }
            TraceEvent::Fork => {
                if let Ok(child) = ptrace::getevent(tracee.pid()) {
                    self.clocks.add_fork(tracee.0, child as u32);
                }
                self.resume(tracee, 0);
            }
            TraceEvent::Signal(signal) => self.deliver_signal(tracee, signal),
            TraceEvent::GroupStop => {
                tracee.stay_stopped();
                set_paused(tracee.0, true);
            }
            TraceEvent::Other => self.resume(tracee, 0),
        }
    }

    fn resume(&self, tracee: Tracee, signal: c_int) {
        let stops_at_calls =
            self.patches.contains_key(&tracee) || self.clocks.waits.stops_at_calls(tracee);
        tracee.resume(signal, stops_at_calls);
    }

    fn forget_program(&mut self, process: Tracee) {
        self.patches.remove(&process);
        self.clocks.remove_program(process.0);
    }

    /// Lets a new program run, after its patch has succeeded or failed.
    fn start_program(&mut self, process: Tracee, outcome: Result<(), String>) {
        self.patches.remove(&process);
        // A process that was killed during its patch has not run with any clock.
        if let Err(reason) = &outcome
            && ptrace::getsiginfo(process.pid()).is_ok()
        {
            self.clocks.add_unpatched(process.0, reason.clone());
        }
        let is_refused = self.report.is_some() && outcome.is_err();
        if is_refused || !self.can_follow || uses_ptrace(process) {
            self.clocks.add_untraced(process.0);
            process.detach(0);
        } else {
            self.resume(process, 0);
        }
        if let Some(report) = self.report.take() {
            let failed = |reason| format!("cannot skew process {}: {reason}", process.0);
            let _ = report.send(outcome.map(|()| self.first.0).map_err(failed));
        }
    }

    #[expect(
        clippy::disallowed_methods,
        reason = "`thread::sleep` is the requested delay itself"
    )]
    fn deliver_signal(&mut self, tracee: Tracee, signal: c_int) {
        if let Some(delay) = tracee.requested_delay(signal) {
            std::thread::sleep(delay);
            self.resume(tracee, 0);
        } else if tracee.is_crashing(signal) {
            // While PID 1 of a container is traced, the kernel discards even this signal, and the
            // instruction would fail forever. Once detached, the process dies of the next failure.
            self.forget_program(tracee);
            tracee.detach(signal);
        } else {
            self.resume(tracee, signal);
        }
    }
}

/// Whether the program of a process needs ptrace itself. A thread can have only one tracer.
fn uses_ptrace(process: Tracee) -> bool {
    let program = File::open(format!("/proc/{}/exe", process.0)).ok();
    let names = program.as_ref().and_then(read_symbol_names);
    names.is_some_and(|names| TRACER_SYMBOLS.iter().any(|symbol| names.contains(symbol)))
}
