//! Skews the clocks of real programs.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdout, ExitStatus, Stdio};

use nix::time::{ClockId, clock_gettime};
use tribunal_nemesis::context::clocks::{ClockKind, Skew};

use super::*;
use crate::cluster::held_calls::CallHandlers;

/// A program that answers each line of input by the times of its clocks.
struct ClockReader {
    child: Child,
    answers: BufReader<ChildStdout>,
    clocks: ClockControl,
}

/// Set for the child: this test program, which then runs only the function below.
const READER_VARIABLE: &str = "TRIBUNAL_TEST_CLOCK_READER";
const NAME: &str = "cluster::clocks::tests::subprocess_clock_reader";

fn nanos(clock: ClockId) -> i128 {
    let now = clock_gettime(clock).unwrap();
    i128::from(now.tv_sec()) * 1_000_000_000 + i128::from(now.tv_nsec())
}

#[test]
#[ignore = "subprocess of another test"]
fn subprocess_clock_reader() {
    assert!(
        std::env::var_os(READER_VARIABLE).is_some(),
        "only another test may start this"
    );
    for _ in std::io::stdin().lock().lines() {
        let clocks = [
            ClockId::CLOCK_REALTIME,
            ClockId::CLOCK_MONOTONIC,
            ClockId::CLOCK_MONOTONIC_RAW,
        ];
        let [real, steady, raw] = clocks.map(nanos);
        let now = std::time::SystemTime::UNIX_EPOCH.elapsed().unwrap();
        println!("clocks {real} {steady} {raw} {}", now.as_secs());
    }
}

pub(super) fn spawn(program: &str, args: &[&str], skew: Option<&Skew>) -> (Child, ClockControl) {
    let mut command = tokio::process::Command::new(program);
    command
        .args(args)
        .env(READER_VARIABLE, "")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped());
    let clocks = ClockControl::new().unwrap();
    let _not_started = clocks.set(skew);
    let handlers = CallHandlers {
        clocks: Some(clocks.clone()),
        ..CallHandlers::default()
    };
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    (runtime.unwrap()).block_on(async { handlers.apply_to(&mut command).unwrap() });
    let pending = PendingClocks::trace(command.as_std_mut(), &clocks).unwrap();
    let child = command.as_std_mut().spawn().unwrap();
    pending.wait();
    clocks.read().unwrap();
    (child, clocks)
}

impl ClockReader {
    fn start() -> Self {
        let own = std::env::current_exe().unwrap();
        let args = ["--ignored", "--exact", NAME, "--nocapture"];
        let (mut child, clocks) = spawn(own.to_str().unwrap(), &args, None);
        let answers = BufReader::new(child.stdout.take().unwrap());
        Self {
            child,
            answers,
            clocks,
        }
    }

    /// How far its clocks are from this process's: real time, monotonic, raw, and whole seconds.
    fn skew(&mut self) -> [i128; 4] {
        writeln!(self.child.stdin.as_mut().unwrap()).unwrap();
        // The test harness prints lines, too.
        let reading = loop {
            let mut line = String::new();
            assert_ne!(self.answers.read_line(&mut line).unwrap(), 0, "it ended");
            if let Some((_, reading)) = line.split_once("clocks ") {
                break reading.to_owned();
            }
        };
        let theirs: Vec<i128> = reading
            .split_whitespace()
            .map(|n| n.parse().unwrap())
            .collect();
        let real = nanos(ClockId::CLOCK_REALTIME);
        [
            theirs[0] - real,
            theirs[1] - nanos(ClockId::CLOCK_MONOTONIC),
            theirs[2] - nanos(ClockId::CLOCK_MONOTONIC_RAW),
            theirs[3] - real / 1_000_000_000,
        ]
    }
}

impl Drop for ClockReader {
    fn drop(&mut self) {
        let _ = self.child.kill();
        reap(&mut self.child);
    }
}

/// Reaps a child that exits. `waitpid` would report its ptrace stops to this thread, too.
pub(super) fn reap(child: &mut Child) -> ExitStatus {
    while crate::cluster::procfs::is_alive(child.id()) {
        std::thread::yield_now();
    }
    child.wait().unwrap()
}

/// The maximum number of readings in a loop, which takes some tens of seconds.
const READINGS_MAX: usize = 200_000;
const SECOND: i64 = 1_000_000_000;

fn jump(offset_ns: i64) -> Skew {
    Skew {
        clocks: vec![ClockKind::Realtime],
        offset_ns,
        ..Skew::default()
    }
}

/// Within two seconds: machines that run tests are busy.
fn is_near(actual: i128, expected: i64) -> bool {
    (actual - i128::from(expected)).abs() < 2 * i128::from(SECOND)
}

#[test]
fn the_time_of_day_is_skewed_and_restored() {
    let mut reader = ClockReader::start();
    let clocks = reader.clocks.clone();
    assert!(
        reader
            .skew()
            .map(|it| it / 1_000_000_000)
            .iter()
            .all(|it| is_near(*it, 0))
    );
    assert_eq!(clocks.read().unwrap().moved_readings, 0);
    for offset in [3_600 * SECOND, -120 * SECOND - 5, 1_000_000_007 * SECOND] {
        let view = clocks.set(Some(&jump(offset))).unwrap();
        assert_eq!(view.skew, Some(jump(offset)));
        let [real, steady, raw, seconds] = reader.skew();
        assert!(is_near(real, offset), "{real} for {offset}");
        assert!(
            is_near(seconds * i128::from(SECOND), offset),
            "{seconds} for {offset}"
        );
        assert!(
            is_near(steady, 0) && is_near(raw, 0),
            "monotonic time is not moved"
        );
        let view = clocks.read().unwrap();
        assert!(view.moved_readings >= 2 && view.last_moved_by_ns == offset);
    }
    let view = clocks.set(None).unwrap();
    assert_eq!(view.skew, None);
    let [real, .., seconds] = reader.skew();
    assert!(is_near(real, 0) && is_near(seconds * i128::from(SECOND), 0));
    assert_eq!(clocks.read().unwrap().moved_readings, view.moved_readings);
}

#[test]
fn a_skew_that_drifts_adds_up_and_one_that_strobes_comes_and_goes() {
    let mut reader = ClockReader::start();
    let clocks = reader.clocks.clone();
    // A hundred seconds in a second.
    let drift = Skew {
        drift_ppb: 100 * SECOND,
        ..jump(0)
    };
    clocks.set(Some(&drift)).unwrap();
    let first = reader.skew()[0];
    let has_drifted = || reader.skew()[0] > first + i128::from(10 * SECOND);
    assert!(
        std::iter::repeat_with(has_drifted)
            .take(READINGS_MAX)
            .any(|it| it)
    );
    let strobe = Skew {
        half_period_ns: 5_000_000,
        ..jump(1_000 * SECOND)
    };
    clocks.set(Some(&strobe)).unwrap();
    let (mut with, mut without) = (0, 0);
    for _ in 0..READINGS_MAX {
        if with > 3 && without > 3 {
            break;
        }
        let skew = reader.skew()[0];
        assert!(is_near(skew, 0) || is_near(skew, 1_000 * SECOND), "{skew}");
        *if is_near(skew, 0) {
            &mut without
        } else {
            &mut with
        } += 1;
    }
    let both = Skew {
        clocks: vec![ClockKind::Realtime, ClockKind::Monotonic],
        ..jump(50 * SECOND)
    };
    clocks.set(Some(&both)).unwrap();
    assert!(
        reader.skew()[..3]
            .iter()
            .all(|it| is_near(*it, 50 * SECOND))
    );
}

#[test]
fn a_skew_holds_from_the_first_instruction_of_every_program() {
    let script = "date +%s; (env date +%s); exec env date +%s";
    let (mut child, clocks) = spawn("sh", &["-c", script], Some(&jump(-86_400 * SECOND)));
    let output = std::io::read_to_string(child.stdout.take().unwrap()).unwrap();
    assert!(reap(&mut child).success());
    let now = clock_gettime(ClockId::CLOCK_REALTIME).unwrap().tv_sec();
    let is_skewed = |line: &&str| (line.parse::<i64>().unwrap() + 86_400 - now).abs() < 60;
    assert_eq!(output.lines().filter(is_skewed).count(), 3, "{output}");
    assert_eq!(clocks.coverage().unwrap().readings_by_program["date"], 3);
}

#[test]
fn short_programs_are_counted_and_their_pages_are_closed() {
    let script = "for i in $(seq 600); do date; done";
    let (mut child, clocks) = spawn("sh", &["-c", script], Some(&jump(SECOND)));
    std::io::read_to_string(child.stdout.take().unwrap()).unwrap();
    assert!(reap(&mut child).success());
    // Beyond the limit of open pages, programs would be left unpatched.
    let coverage = clocks.coverage().unwrap();
    assert_eq!(coverage.readings_by_program["date"], 600);
    assert_eq!(coverage.unpatched_processes, 0);
}
