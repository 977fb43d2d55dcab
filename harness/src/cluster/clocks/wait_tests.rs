//! Every system call with a deadline, under every kind of skew.

use std::io::{BufRead as _, BufReader, Lines};
use std::path::Path;
use std::process::{Child, ChildStdout, Command};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tribunal_nemesis::context::clocks::{ClockKind, Skew};

use super::ClockControl;
use super::tests::{reap, spawn};

const HOUR_MS: i64 = 3_600_000;
const CALLS: [&str; 10] = [
    "clock_nanosleep",
    "FUTEX_WAIT_BITSET",
    "FUTEX_WAIT_REQUEUE_PI",
    "FUTEX_LOCK_PI2",
    "futex_waitv",
    "timerfd_settime",
    "timer_settime",
    "FUTEX_LOCK_PI",
    "mq_timedsend",
    "mq_timedreceive",
];
/// The calls after these know only the wall clock.
const MONOTONIC_CALLS: usize = 7;

#[derive(Clone, Copy, Debug)]
struct Wait<'a> {
    program: &'a Path,
    call: &'a str,
    clock: ClockKind,
}

/// Tests each call with each of its clocks, in a traced program and in a detached one.
fn test_each_wait(test: impl Fn(Wait<'_>)) {
    let folder = tempfile::tempdir().unwrap();
    let source = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/src/cluster/clocks/timed_wait.c"
    );
    for name in ["TRACED", "TRACES"] {
        let program = &folder.path().join(name);
        let mut compiler = Command::new("cc");
        compiler
            .args([source, "-lrt", "-D", name, "-o"])
            .arg(program);
        assert!(compiler.status().unwrap().success());
        for (clock, calls) in [
            (ClockKind::Realtime, &CALLS[..]),
            (ClockKind::Monotonic, &CALLS[..MONOTONIC_CALLS]),
        ] {
            calls.iter().for_each(|call| {
                test(Wait {
                    program,
                    call,
                    clock,
                })
            });
        }
    }
}

struct Waiter<'a> {
    wait: Wait<'a>,
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
    clocks: ClockControl,
}

impl<'a> Wait<'a> {
    fn jump(self, millis: i64) -> Skew {
        Skew {
            clocks: vec![self.clock],
            offset_ns: millis * 1_000_000,
            ..Skew::default()
        }
    }

    fn drift(self, drift_ppb: i64) -> Skew {
        Skew {
            drift_ppb,
            ..self.jump(0)
        }
    }

    /// Returns once the program has chosen its deadline.
    fn begin(self, millis: i64, skew: Option<&Skew>) -> Waiter<'a> {
        let clock = if self.clock == ClockKind::Realtime {
            "0"
        } else {
            "1"
        };
        let arguments = [self.call, clock, &millis.to_string()];
        let (mut child, clocks) = spawn(self.program.to_str().unwrap(), &arguments, skew);
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
        assert_eq!(lines.next().unwrap().unwrap(), "waiting");
        Waiter {
            wait: self,
            child,
            lines,
            clocks,
        }
    }
}

impl Waiter<'_> {
    fn await_state(&self, states: &[char]) {
        let stat = || std::fs::read_to_string(format!("/proc/{}/stat", self.child.id())).unwrap();
        while !stat().rsplit(") ").next().unwrap().starts_with(states) {
            std::thread::yield_now();
        }
    }

    fn change_clock(&self, skew: Option<&Skew>) {
        self.await_state(&['S', 'Z']);
        self.clocks.set(skew).unwrap();
    }

    /// Returns by how many nanoseconds the program's clock had passed the deadline when the wait ended.
    fn finish(mut self) -> i64 {
        let line = self.lines.next().map(Result::unwrap);
        let late = line.as_ref().and_then(|line| line.parse().ok());
        let is_success = reap(&mut self.child).success();
        assert_eq!(self.clocks.waits.failure(), None, "{:?}", self.wait);
        (late.filter(|_| is_success)).unwrap_or_else(|| panic!("{:?}: {line:?}", self.wait))
    }
}

#[test]
fn a_wait_under_a_skew_ends_when_the_programs_clock_says_so() {
    test_each_wait(|wait| {
        for (millis, skew) in [
            (20, wait.jump(HOUR_MS)),
            (20, wait.jump(-HOUR_MS)),
            (20, wait.drift(-500_000_000)),
            (HOUR_MS, wait.drift(100_000_000_000_000)),
        ] {
            let late = wait.begin(millis, Some(&skew)).finish();
            assert!(late >= 0, "{wait:?} {skew:?}: {late}");
        }
        let strobe = Skew {
            half_period_ns: 20_000_000,
            ..wait.jump(HOUR_MS)
        };
        wait.begin(20, Some(&strobe)).finish();
    });
}

#[test]
fn a_wait_follows_a_jump_and_a_heal_in_its_course() {
    test_each_wait(|wait| {
        let waiter = wait.begin(HOUR_MS, None);
        waiter.change_clock(Some(&wait.jump(HOUR_MS)));
        assert!(waiter.finish() >= 0, "{wait:?}");

        for (millis, skew) in [
            (HOUR_MS, wait.jump(-HOUR_MS)),
            (20, wait.drift(-999_999_000)),
        ] {
            let waiter = wait.begin(millis, Some(&skew));
            waiter.change_clock(None);
            assert!(waiter.finish() >= 0, "{wait:?} {skew:?}");
        }
    });
}

#[test]
fn a_timerfd_follows_a_jump_after_its_first_expiry_and_under_another_descriptor() {
    test_each_wait(|wait| {
        if wait.call != "timerfd_settime" {
            return;
        }
        for call in ["periodic", "dup", "fork"] {
            let waiter = Wait { call, ..wait }.begin(HOUR_MS, None);
            waiter.change_clock(Some(&wait.jump(HOUR_MS)));
            assert!(waiter.finish() >= 0, "{call} {wait:?}");
        }
    });
}

/// Builds a program whose threads wait while it runs `ending`, and asserts that it succeeds under a skew.
fn assert_ends_beside_waits(flag: &str, wait_ms: u32, ending: &str) {
    let source = format!(
        "#include <pthread.h>\n#include <stdlib.h>\n#include <sys/ptrace.h>\n#include <time.h>\n#include <unistd.h>
        void *volatile keeps_symbol = ptrace;
        void *wait(void *unused) {{
            void *volatile block = malloc(9);
            for (struct timespec end; block; clock_nanosleep(CLOCK_REALTIME, TIMER_ABSTIME, &end, 0)) {{
                clock_gettime(CLOCK_REALTIME, &end);
                end.tv_sec += {wait_ms} / 1000;
            }}
        }}
        int main(int count, char **words) {{
            pthread_t thread;
            alarm(60);
            for (int turn = 0; turn < 6; turn++) pthread_create(&thread, 0, wait, 0);
            usleep(20000);
            {ending};
        }}"
    );
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("ends.c"), source).unwrap();
    let mut compiler = Command::new("cc");
    compiler
        .args(["-w", "-pthread", flag, "ends.c"])
        .current_dir(&folder);
    assert!(compiler.status().unwrap().success());
    let program = folder.path().join("a.out");
    let skew = Wait {
        program: &program,
        call: "",
        clock: ClockKind::Realtime,
    }
    .jump(-HOUR_MS);
    for _ in 0..20 {
        let (mut child, _clocks) = spawn(program.to_str().unwrap(), &[], Some(&skew));
        assert!(reap(&mut child).success());
    }
}

#[test]
fn a_detached_program_can_exec_while_its_threads_begin_waits() {
    assert_ends_beside_waits("-O0", 0, "return execlp(\"true\", \"true\", NULL)");
}

#[test]
#[ignore = "needs a C compiler with AddressSanitizer"]
fn a_search_for_leaks_can_attach_to_waiting_threads() {
    assert_ends_beside_waits("-fsanitize=address", 100_000, "return 0");
}

#[test]
fn a_paused_program_sees_the_change_when_it_goes_on() {
    test_each_wait(|wait| {
        let waiter = wait.begin(HOUR_MS, None);
        let pid = Pid::from_raw(waiter.child.id().cast_signed());
        waiter.await_state(&['S']);
        kill(pid, Signal::SIGSTOP).unwrap();
        waiter.await_state(&['T', 't']);
        waiter.clocks.set(Some(&wait.jump(HOUR_MS))).unwrap();
        kill(pid, Signal::SIGCONT).unwrap();
        assert!(waiter.finish() >= 0, "{wait:?}");
    });
}

#[test]
fn no_drift_and_no_heal_turns_the_monotonic_clock_back() {
    let script = "import sys, time\n\
        last, clocks = [0] * 4, (1, 4, 6, 7)\n\
        print(flush=True)\n\
        while last[0] < 10**17:\n    \
            now = [time.clock_gettime_ns(clock) for clock in clocks]\n    \
            assert all(new >= old for new, old in zip(now, last)), (now, last)\n    \
            last = now";
    let (mut child, clocks) = spawn("python3", &["-c", script], None);
    BufReader::new(child.stdout.take().unwrap()).lines().next();
    let skew = |offset_ns, drift_ppb| Skew {
        clocks: vec![ClockKind::Monotonic],
        offset_ns,
        drift_ppb,
        half_period_ns: 0,
    };
    let skews = [
        skew(0, 500_000_000),
        skew(0, -900_000_000),
        skew(5_000_000_000, 0),
    ];
    let is_alive = || crate::cluster::procfs::is_alive(child.id());
    for skew in skews.iter().cycle().take(60) {
        clocks.set(Some(skew)).unwrap();
        while clocks.read().unwrap().moved_readings < 1_000 && is_alive() {
            std::thread::yield_now();
        }
        clocks.set(None).unwrap();
    }
    clocks.set(Some(&skew(10_i64.pow(17), 0))).unwrap();
    assert!(reap(&mut child).success());
}
