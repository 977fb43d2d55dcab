//! Delays threads in the deterministic machine, so that each seed explores different interleavings.
//! On a real machine, the scheduler's randomness does this.
//!
//! At random instants, one thread is stopped for a few milliseconds while all others continue. It
//! is either a runnable thread, or an arbitrary one, which then wakes up late. To programs, this
//! looks like a busy machine.

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::ops::RangeInclusive;
use std::os::fd::AsFd as _;
use std::os::unix::process::parent_id;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::ptrace;
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::time::ClockId;
use nix::unistd::Pid;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rand_pcg::Pcg64Mcg;

use crate::cluster::{ProcessStat, is_reaper, numeric_entries, request_delay};
use crate::suite::seed;
use crate::vm::BusyProcess;

const PAUSE_MS: RangeInclusive<u16> = 1..=15;
const DELAY_US: RangeInclusive<u64> = 500..=8_000;
/// The length of a clock tick in milliseconds. `/proc` reports the start times of threads in ticks.
const TICK_MS: u64 = 10;
/// The minimum age of a thread that may be delayed, in clock ticks. The controller may still be
/// tracing a younger thread to patch its clocks.
const AGE_MIN: u64 = 20;
const LIST_INTERVAL: Duration = Duration::from_millis(200);

/// A helper process that delays threads until this handle is dropped. It must be a separate
/// process, because `waitpid` reports every ptrace stop to the tracer.
#[derive(Debug)]
pub(in crate::run) struct InterleavingProcess(Child);

impl InterleavingProcess {
    /// Spawns the helper that delays threads of all processes that this one started, except for
    /// `busy_process`.
    pub(in crate::run) fn spawn(seed: u64, busy_process: &BusyProcess) -> io::Result<Self> {
        let mut command = Command::new(std::env::current_exe()?);
        command.args([
            "hold-up",
            &seed.to_string(),
            &busy_process.process().to_string(),
        ]);
        command.stdin(Stdio::piped()).spawn().map(Self)
    }

    pub(in crate::run) fn reseed(&self, seed: u64) {
        // If the process is gone, the run ends anyway.
        let _ignored = self
            .0
            .stdin
            .as_ref()
            .map(|mut stdin| stdin.write_all(&seed.to_le_bytes()));
    }
}

impl Drop for InterleavingProcess {
    fn drop(&mut self) {
        // The helper exits when its standard input ends, and `wait` closes that input.
        let _ = self.0.wait();
    }
}

/// Repeatedly delays a random thread of the processes that were started after this process's
/// parent, except for the process `excluded_pid`. Reads new seeds from standard input, and returns
/// when that input ends.
#[expect(
    clippy::disallowed_methods,
    reason = "`thread::sleep` is the injected delay itself"
)]
pub(crate) fn delay_threads(seed: u64, excluded_pid: u32) {
    let new_rng = |seed| Pcg64Mcg::seed_from_u64(seed::stream(seed, "interleavings"));
    let mut rng = new_rng(seed);
    let mut input = io::stdin();
    let mut threads = DelayableThreads {
        spared: excluded_pid,
        ..DelayableThreads::default()
    };
    loop {
        let pause = PollTimeout::from(rng.random_range(PAUSE_MS));
        let mut input_ready = [PollFd::new(input.as_fd(), PollFlags::POLLIN)];
        if !matches!(poll(&mut input_ready, pause), Ok(0) | Err(Errno::EINTR)) {
            let mut new_seed = [0; size_of::<u64>()];
            if input.read_exact(&mut new_seed).is_err() {
                return;
            }
            rng = new_rng(u64::from_le_bytes(new_seed));
            continue;
        }
        let is_busy = rng.random();
        let delay = Duration::from_micros(rng.random_range(DELAY_US));
        let Some(thread) = threads.choose_thread(&mut rng, is_busy) else {
            continue;
        };
        // In a run with clock faults, the controller is the tracer of the nodes' threads.
        if request_delay(thread, delay) {
            std::thread::sleep(delay);
        } else if ptrace::seize(thread, ptrace::Options::empty()).is_ok() {
            // This fails if the thread has exited. The error is ignored, since the thread must be
            // detached in either case.
            let _ = ptrace::interrupt(thread);
            std::thread::sleep(delay);
            detach_thread(thread);
        }
    }
}

/// Detaches from a traced thread, which resumes it. If the thread has exited, its parent is
/// notified only after this call.
fn detach_thread(thread: Pid) {
    while ptrace::detach(thread, None).is_err() {
        match waitpid(thread, Some(WaitPidFlag::__WALL)) {
            Ok(WaitStatus::Exited(..) | WaitStatus::Signaled(..)) => return,
            // The thread had not stopped yet when the detach was attempted. Try again.
            Ok(_) | Err(Errno::EINTR) => {}
            Err(_) => return,
        }
    }
}

/// The threads that may be delayed, cached, since reading `/proc` takes time from the nodes.
#[derive(Default)]
struct DelayableThreads {
    spared: u32,
    /// Each thread with its open `stat` file.
    known: Vec<(Pid, File)>,
    /// When the threads were last listed, as time since boot.
    listed_at: Duration,
}

impl DelayableThreads {
    /// Chooses a random thread. If `must_be_runnable`, only one that is running or waiting for the
    /// CPU.
    fn choose_thread(&mut self, rng: &mut Pcg64Mcg, must_be_runnable: bool) -> Option<Pid> {
        if must_be_runnable && !has_other_runnable_threads() {
            return None;
        }
        let now = Duration::from(ClockId::CLOCK_BOOTTIME.now().ok()?);
        if now >= self.listed_at + LIST_INTERVAL {
            self.refresh_thread_list(now);
        }
        self.known.shuffle(rng);
        let is_running =
            |stat: &File| ProcessStat::from_file(stat).is_some_and(|current| current.state == 'R');
        let mut known = self.known.iter();
        known
            .find(|(_, stat)| !must_be_runnable || is_running(stat))
            .map(|(thread, _)| *thread)
    }

    /// Lists the threads of processes that the run has started, except for new ones.
    fn refresh_thread_list(&mut self, now: Duration) {
        let ticks = now.as_millis() as u64 / TICK_MS;
        let (own, run) = (std::process::id(), parent_id());
        let processes = numeric_entries("/proc");
        let processes = processes.filter(|pid| *pid > run && ![own, self.spared].contains(pid));
        let threads = processes
            .filter(|pid| !is_reaper(*pid))
            .flat_map(|process| {
                let folder = format!("/proc/{process}/task");
                let threads = numeric_entries(&folder);
                threads.filter_map(move |thread| {
                    let stat = File::open(format!("{folder}/{thread}/stat")).ok()?;
                    let is_old = ticks >= ProcessStat::from_file(&stat)?.start_time + AGE_MIN;
                    is_old.then_some((Pid::from_raw(i32::try_from(thread).ok()?), stat))
                })
            });
        self.known = threads.collect();
        self.listed_at = now;
    }
}

/// Whether any thread is runnable besides this one and the one that keeps the CPU busy.
fn has_other_runnable_threads() -> bool {
    let load = fs::read_to_string("/proc/loadavg").unwrap_or_default();
    let running = load
        .split(' ')
        .nth(3)
        .and_then(|field| field.split_once('/'));
    running.is_none_or(|(running, _)| running != "2")
}
