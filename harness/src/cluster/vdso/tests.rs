//! Skews the clocks of real programs.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, ChildStdout, Command, Stdio};

use nix::time::{ClockId, clock_gettime};
use tribunal_nemesis::context::clocks::{ClockKind, Skew};

use super::*;

/// A program that answers each line of input by the times of its clocks.
struct ClockReader {
    child: Child,
    answers: BufReader<ChildStdout>,
}

/// Set for the child: this test program, which then runs only the test below.
const READER_VARIABLE: &str = "TRIBUNAL_TEST_CLOCK_READER";
const NAME: &str = "cluster::vdso::tests::a_clock_reader_ends_with_its_input";

fn nanos(clock: ClockId) -> i128 {
    let now = clock_gettime(clock).unwrap();
    i128::from(now.tv_sec()) * 1_000_000_000 + i128::from(now.tv_nsec())
}

#[test]
fn a_clock_reader_ends_with_its_input() {
    let questions = std::io::stdin().lock().lines();
    let is_reader = std::env::var_os(READER_VARIABLE).is_some();
    for _ in questions.take_while(|_| is_reader) {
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

fn spawn(program: &str, args: &[&str]) -> Child {
    let mut command = Command::new(program);
    command
        .args(args)
        .env(READER_VARIABLE, "")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped());
    #[expect(unsafe_code, reason = "`pre_exec` is needed to request tracing")]
    // SAFETY: one system call, and no allocation.
    unsafe {
        command.pre_exec(|| {
            request_tracing();
            Ok(())
        });
    }
    command.spawn().unwrap()
}

impl ClockReader {
    fn start() -> Self {
        let own = std::env::current_exe().unwrap();
        let args = ["--exact", NAME, "--nocapture"];
        let mut child = spawn(own.to_str().unwrap(), &args);
        let answers = BufReader::new(child.stdout.take().unwrap());
        Self { child, answers }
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
        let _ = self.child.wait();
    }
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
    let clocks = patch_clocks(reader.child.id(), None).unwrap();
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
    let clocks = patch_clocks(reader.child.id(), None).unwrap();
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
fn a_skew_holds_from_the_first_instruction_on() {
    let child = spawn("date", &["+%s"]);
    let clocks = patch_clocks(child.id(), Some(&jump(-86_400 * SECOND))).unwrap();
    let now = clock_gettime(ClockId::CLOCK_REALTIME).unwrap();
    let output = child.wait_with_output().unwrap();
    assert!(output.status.success());
    let reading: i64 = String::from_utf8_lossy(&output.stdout)
        .trim()
        .parse()
        .unwrap();
    assert!((reading - (now.tv_sec() - 86_400)).abs() <= 2, "{reading}");
    let error = clocks.read().unwrap_err();
    assert!(error.contains("cannot access the memory"), "{error}");
}

#[test]
fn a_later_exec_escapes_the_skew_and_is_detected() {
    let mut child = spawn("sh", &["-c", "read line; exec sleep 60"]);
    let clocks = patch_clocks(child.id(), None).unwrap();
    clocks.set(Some(&jump(SECOND))).unwrap();
    writeln!(child.stdin.as_mut().unwrap()).unwrap();
    let error = loop {
        if let Err(error) = clocks.read() {
            break error;
        }
        std::thread::yield_now();
    };
    child.kill().unwrap();
    child.wait().unwrap();
    assert!(error.contains("another program"), "{error}");
}

#[test]
fn an_untraced_program_is_left_alone() {
    let mut child = Command::new("sleep").arg("60").spawn().unwrap();
    let refused = patch_clocks(child.id(), None).unwrap_err();
    child.kill().unwrap();
    child.wait().unwrap();
    assert!(refused.contains("ptrace"), "{refused}");
}
