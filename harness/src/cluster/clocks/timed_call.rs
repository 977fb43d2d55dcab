//! The system calls that take an absolute deadline, as their manual pages describe them.

use std::fs::File;
use std::os::unix::fs::FileExt as _;

use nix::libc::{self, c_long, user_regs_struct};

use super::node_time::{CLOCK_COUNT, NANOS_PER_SECOND};
use super::tracee::Tracee;
use crate::cluster::procfs::numeric_entries;
use crate::program::seccomp::{ArgumentTest, SyscallFilter};

/// `futex_wait`, which Linux has had since 6.7.
const SYS_FUTEX_WAIT: c_long = 455;

/// Where a call names its clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ClockSource {
    Argument(usize),
    Realtime,
    /// The operation of `futex` has a flag for the wall clock.
    FutexFlag,
    /// The call sets a timer, which has its clock since it was created.
    TimerFile,
    PosixTimer,
}

#[derive(Debug, PartialEq, Eq)]
struct CallKind {
    number: c_long,
    /// The argument that points to the deadline.
    pointer: usize,
    /// What makes the time absolute; `None` if it always is.
    condition: Option<ArgumentTest>,
    clock: ClockSource,
}

const fn kind(
    number: c_long,
    pointer: usize,
    condition: Option<ArgumentTest>,
    clock: ClockSource,
) -> CallKind {
    CallKind {
        number,
        pointer,
        condition,
        clock,
    }
}

const fn futex(operation: i32, clock: ClockSource) -> CallKind {
    let condition = ArgumentTest::Equals {
        index: 1,
        mask: libc::FUTEX_CMD_MASK.cast_unsigned(),
        value: operation.cast_unsigned(),
    };
    kind(libc::SYS_futex, 3, Some(condition), clock)
}

/// `TIMER_ABSTIME` and `TFD_TIMER_ABSTIME` are the same bit of the same argument.
const IS_ABSOLUTE: Option<ArgumentTest> = Some(ArgumentTest::HasAnyBit {
    index: 1,
    bits: libc::TIMER_ABSTIME as u64,
});

#[rustfmt::skip]
const KINDS: [CallKind; 11] = [
    kind(libc::SYS_clock_nanosleep, 2, IS_ABSOLUTE, ClockSource::Argument(0)),
    futex(libc::FUTEX_WAIT_BITSET, ClockSource::FutexFlag),
    futex(libc::FUTEX_WAIT_REQUEUE_PI, ClockSource::FutexFlag),
    futex(libc::FUTEX_LOCK_PI, ClockSource::Realtime),
    futex(libc::FUTEX_LOCK_PI2, ClockSource::FutexFlag),
    kind(libc::SYS_futex_waitv, 3, None, ClockSource::Argument(4)),
    kind(SYS_FUTEX_WAIT, 4, None, ClockSource::Argument(5)),
    kind(libc::SYS_mq_timedsend, 4, None, ClockSource::Realtime),
    kind(libc::SYS_mq_timedreceive, 4, None, ClockSource::Realtime),
    kind(libc::SYS_timerfd_settime, 2, IS_ABSOLUTE, ClockSource::TimerFile),
    kind(libc::SYS_timer_settime, 2, IS_ABSOLUTE, ClockSource::PosixTimer),
];

impl CallKind {
    fn tests(&self) -> impl Iterator<Item = ArgumentTest> {
        let has_deadline = ArgumentTest::HasAnyBit {
            index: self.pointer,
            bits: u64::MAX,
        };
        self.condition.into_iter().chain([has_deadline])
    }
}

/// Makes a filter intercept the calls with a deadline.
pub(in crate::cluster) fn add_timed_calls(filter: &mut SyscallFilter) {
    for kind in &KINDS {
        filter.add_call(kind.number, &Vec::from_iter(kind.tests()));
    }
    // Nothing else shows that a relative time has replaced the deadline of a POSIX timer.
    filter.add_call(libc::SYS_timer_settime, &[]);
    // A thread that is traced for the length of a wait must first be given up.
    for request in [libc::PTRACE_ATTACH, libc::PTRACE_SEIZE] {
        let is_request = ArgumentTest::Equals {
            index: 0,
            mask: u32::MAX,
            value: request as _,
        };
        filter.add_call(libc::SYS_ptrace, &[is_request]);
    }
}

/// Whether [`add_timed_calls`] intercepts calls with this number.
pub(in crate::cluster) fn is_timed_call(number: c_long) -> bool {
    number == libc::SYS_ptrace || KINDS.iter().any(|kind| kind.number == number)
}

/// Whether the filter may hold this call, which by itself never fails with EINTR.
pub(super) fn is_never_interrupted(registers: &user_regs_struct) -> bool {
    let locks = [
        libc::FUTEX_LOCK_PI,
        libc::FUTEX_LOCK_PI2,
        libc::FUTEX_WAIT_REQUEUE_PI,
    ];
    match registers.orig_rax.cast_signed() {
        libc::SYS_timer_settime | libc::SYS_timerfd_settime | libc::SYS_ptrace => true,
        libc::SYS_futex => locks.contains(&(registers.rsi as i32 & libc::FUTEX_CMD_MASK)),
        _ => false,
    }
}

/// The time that a call passes, in nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Deadline {
    pub(super) time: i128,
    /// The period of a timer, as its seconds and nanoseconds.
    interval: Option<[i64; 2]>,
}

impl Deadline {
    /// The period of a timer that repeats.
    pub(super) fn period(&self) -> Option<i128> {
        let [seconds, nanos] = self.interval?.map(i128::from);
        Some(seconds * NANOS_PER_SECOND + nanos).filter(|period| *period > 0)
    }

    /// The words of the `timespec` or `itimerspec` with this `time` instead.
    pub(super) fn encode(&self, time: i128) -> Vec<i64> {
        // The kernel refuses a negative time, and 0 disarms a timer.
        let time = time.max(1);
        let seconds = i64::try_from(time / NANOS_PER_SECOND).unwrap_or(i64::MAX);
        let interval = self.interval.into_iter().flatten();
        Vec::from_iter(interval.chain([seconds, (time % NANOS_PER_SECOND) as i64]))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct TimedCall {
    kind: &'static CallKind,
    pub(super) arguments: [u64; 6],
}

pub(super) const fn read_arguments(registers: &user_regs_struct) -> [u64; 6] {
    let user_regs_struct {
        rdi,
        rsi,
        rdx,
        r10,
        r8,
        r9,
        ..
    } = *registers;
    [rdi, rsi, rdx, r10, r8, r9]
}

pub(super) const fn write_arguments(registers: &mut user_regs_struct, arguments: [u64; 6]) {
    [registers.rdi, registers.rsi, registers.rdx, _, _, _] = arguments;
    [_, _, _, registers.r10, registers.r8, registers.r9] = arguments;
}

impl TimedCall {
    pub(super) fn new(number: c_long, arguments: [u64; 6]) -> Option<Self> {
        let is_match = |kind: &&CallKind| {
            kind.number == number && kind.tests().all(|test| test.holds(&arguments))
        };
        let kind = KINDS.iter().find(is_match)?;
        Some(Self { kind, arguments })
    }

    pub(super) fn from_registers(registers: &user_regs_struct) -> Option<Self> {
        Self::new(registers.orig_rax.cast_signed(), read_arguments(registers))
    }

    pub(super) const fn number(&self) -> c_long {
        self.kind.number
    }

    /// Whether the call sets a timer and returns, instead of waiting.
    pub(super) const fn sets_timer(&self) -> bool {
        matches!(
            self.kind.clock,
            ClockSource::TimerFile | ClockSource::PosixTimer
        )
    }

    /// Whether the timer asks to be notified when the wall clock is set.
    pub(super) fn watches_wall_clock(&self) -> bool {
        self.kind.clock == ClockSource::TimerFile
            && self.arguments[1] & libc::TFD_TIMER_CANCEL_ON_SET as u64 != 0
    }

    /// The same call, with the deadline at another address.
    pub(super) const fn with_deadline_at(mut self, address: u64) -> Self {
        self.arguments[self.kind.pointer] = address;
        self
    }

    /// The number of the call's clock; `None` if it is never skewed, or the timer does not exist.
    pub(super) fn find_clock(&self, thread: Tracee) -> Option<usize> {
        let timer = self.arguments[0] as i32;
        let clock = match self.kind.clock {
            ClockSource::Argument(index) => self.arguments[index] as i32,
            ClockSource::Realtime => libc::CLOCK_REALTIME,
            ClockSource::FutexFlag => match self.arguments[1] as i32 & libc::FUTEX_CLOCK_REALTIME {
                0 => libc::CLOCK_MONOTONIC,
                _ => libc::CLOCK_REALTIME,
            },
            ClockSource::TimerFile => {
                let description = thread.read_proc_file(&format!("fdinfo/{timer}"))?;
                find_field(&description, "clockid:")?.parse().ok()?
            }
            ClockSource::PosixTimer => {
                let timers = format!("\n{}", thread.read_proc_file("timers")?);
                let (_, description) = timers.split_once(&format!("\nID: {timer}\n"))?;
                find_field(description, "ClockID:")?.parse().ok()?
            }
        };
        usize::try_from(clock)
            .ok()
            .filter(|clock| *clock < CLOCK_COUNT)
    }

    /// Whether the call sets a timer that `/proc` does not describe.
    pub(super) fn has_hidden_timer(&self, thread: Tracee) -> bool {
        let file = match self.kind.clock {
            ClockSource::TimerFile => format!("fdinfo/{}", self.arguments[0] as i32),
            ClockSource::PosixTimer => "timers".to_owned(),
            _ => return false,
        };
        thread.read_proc_file(&file).is_none() && thread.exists()
    }

    /// Whether the timer of this call may still be waiting for an absolute deadline.
    pub(super) fn may_be_armed(&self, thread: Tracee) -> bool {
        if self.kind.clock != ClockSource::TimerFile {
            return true;
        }
        let description = thread.read_proc_file(&format!("fdinfo/{}", self.arguments[0] as i32));
        description.is_some_and(|description| {
            let flags = find_field(&description, "settime flags:");
            let flags = flags.and_then(|flags| i32::from_str_radix(flags, 8).ok());
            flags.is_some_and(|flags| flags & libc::TFD_TIMER_ABSTIME != 0)
                && find_field(&description, "it_value:") != Some("(0, 0)")
        })
    }

    /// If the call sets a timerfd, the same call for each descriptor of this thread.
    pub(super) fn list_for_descriptors(self, thread: Tracee) -> impl Iterator<Item = Self> {
        let is_file = self.kind.clock == ClockSource::TimerFile;
        let descriptors = is_file.then(|| numeric_entries(&format!("/proc/{}/fd", thread.0)));
        descriptors.into_iter().flatten().map(move |descriptor| {
            let mut call = self;
            call.arguments[0] = descriptor.into();
            call
        })
    }

    /// The nanoseconds until the timerfd of this call expires.
    pub(super) fn read_remaining_time(&self, thread: Tracee) -> Option<i128> {
        let description = thread.read_proc_file(&format!("fdinfo/{}", self.arguments[0] as i32))?;
        let pair = find_field(&description, "it_value:")?.trim_matches(['(', ')']);
        let (seconds, nanos) = pair.split_once(", ")?;
        Some(seconds.parse::<i128>().ok()? * NANOS_PER_SECOND + nanos.parse::<i128>().ok()?)
    }

    /// Whether the thread is in this call, or may be.
    pub(super) fn may_be_in_progress(&self, thread: Tracee) -> bool {
        // The number of the call differs if the kernel has restarted it.
        let arguments = self
            .arguments
            .map(|argument| format!(" {argument:#x}"))
            .concat();
        let state = thread.read_proc_file("syscall");
        state.is_none_or(|state| state.starts_with("running") || state.contains(&arguments))
    }

    /// Reads the deadline from the caller's memory. It is `None` if it disarms a timer, or is invalid.
    pub(super) fn read_deadline(&self, thread: Tracee) -> std::io::Result<Option<Deadline>> {
        let mut bytes = [0; 32];
        let start = if self.sets_timer() { 0 } else { 16 };
        let memory = File::open(format!("/proc/{}/mem", thread.0))?;
        memory.read_exact_at(&mut bytes[start..], self.arguments[self.kind.pointer])?;
        let (words, _) = bytes.as_chunks();
        let word = |index: usize| i64::from_le_bytes(words[index]);
        let (seconds, nanos) = (i128::from(word(2)), i128::from(word(3)));
        let deadline = Deadline {
            time: seconds * NANOS_PER_SECOND + nanos,
            interval: self.sets_timer().then(|| [word(0), word(1)]),
        };
        let disarms = self.sets_timer() && deadline.time == 0;
        Ok(((0..NANOS_PER_SECOND).contains(&nanos) && !disarms).then_some(deadline))
    }
}

fn find_field<'a>(lines: &'a str, name: &str) -> Option<&'a str> {
    let mut values = lines.lines().filter_map(|line| line.strip_prefix(name));
    values.next().map(str::trim)
}
