//! Benchmarks published linearizability checkers against ours, on the same histories.
//!
//! Run `cargo run --release --manifest-path checkers/peers/Cargo.toml`. Each measurement runs in
//! its own process and reports the CPU time of the check alone, and the peak memory of the process,
//! including the history. A check that exceeds [`LIMIT`] is killed.

#[path = "../../tests/random/simulation.rs"]
mod simulation;

use std::fs;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use simulation::{Mix, simulate, spoil};
use stateright::semantics::{ConsistencyTester, LinearizabilityTester, SequentialSpec};
use todc_utils::linearizability::{WGLChecker, history::Action, history::History as Log};
use todc_utils::specifications::Specification;
use tribunal_checkers::linearizability::linearizable::LinearizableChecker;
use tribunal_checkers::{Budget, Checker};
use tribunal_results::{
    Answer, EventBody, HistoryEvent, History, Operation, Outcome, Process, RunRecord, Scalar, Validity,
};

/// The longest that one check may take.
const LIMIT: Duration = Duration::from_secs(60);

/// A workload on one register: half of the operations are reads, 20 % of the updates are
/// compare-and-sets, and no outcome is indeterminate.
const fn register_mix(operations: u64, clients: u64, values: u64) -> Mix {
    Mix {
        operations,
        clients,
        keys: 1,
        values,
        reads: 50,
        cas: 20,
        unknown: 0,
    }
}

/// The benchmark scenarios. Each has a name, an operation mix, and a flag that says whether a read
/// of an impossible value is appended to make the history invalid.
const SCENARIOS: [(&str, Mix, bool); 8] = [
    ("1,000 × 5 clients, 5 values", register_mix(1_000, 5, 5), false),
    ("1,000 × 10 clients, 5 values", register_mix(1_000, 10, 5), false),
    ("1,000 × 10 clients, 5 values, spoilt", register_mix(1_000, 10, 5), true),
    ("1,000 × 20 clients, 5 values", register_mix(1_000, 20, 5), false),
    ("10,000 × 5 clients, 5 values", register_mix(10_000, 5, 5), false),
    ("10,000 × 10 clients, 5 values", register_mix(10_000, 10, 5), false),
    ("10,000 × 10 clients, unique values", register_mix(10_000, 10, 0), false),
    ("100,000 × 10 clients, 5 values", register_mix(100_000, 10, 5), false),
];

const CHECKERS: [(&str, fn(&[HistoryEvent]) -> bool); 3] =
    [("tribunal", check_with_tribunal), ("todc-utils", check_with_todc), ("stateright", check_with_stateright)];

fn check_with_tribunal(events: &[HistoryEvent]) -> bool {
    let record = RunRecord {
        history: History::from_events(events.to_vec()).expect("a well-formed history"),
        ..RunRecord::default()
    };
    LinearizableChecker.check(&record, Budget::default()).validity == Validity::Valid
}

/// An operation of the register, with its answer once it is known.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Op {
    Read(Option<Option<Scalar>>),
    Write(Scalar),
    /// The expected value, the new value, and whether the operation took effect.
    Cas(Scalar, Scalar, Option<bool>),
}

fn invoked_op(operation: &Operation) -> Op {
    match operation {
        Operation::Write { value, .. } => Op::Write(value.clone()),
        Operation::Cas { from, to, .. } => Op::Cas(from.clone(), to.clone(), None),
        _ => Op::Read(None),
    }
}

fn completed_op(operation: &Operation, outcome: &Outcome) -> Op {
    match (invoked_op(operation), outcome) {
        (Op::Read(_), Outcome::Ok(Answer::Value(value))) => Op::Read(Some(value.clone())),
        (Op::Cas(from, to, _), outcome) => {
            Op::Cas(from, to, Some(matches!(outcome, Outcome::Ok(_))))
        }
        (op, _) => op,
    }
}

struct Register;

impl Specification for Register {
    type State = Option<Scalar>;
    type Operation = Op;

    fn init() -> Self::State {
        None
    }

    fn apply(op: &Op, state: &Self::State) -> (bool, Self::State) {
        match op {
            Op::Read(seen) => (seen.as_ref() == Some(state), state.clone()),
            Op::Write(value) => (true, Some(value.clone())),
            Op::Cas(from, to, has_succeeded) => {
                let is_match = state.as_ref() == Some(from);
                let next = if is_match { Some(to.clone()) } else { state.clone() };
                (*has_succeeded == Some(is_match), next)
            }
        }
    }
}

fn client_number(event: &HistoryEvent) -> usize {
    match event.process {
        Process::Client(process) => process as usize,
        Process::Nemesis => unreachable!("there is no nemesis"),
    }
}

fn check_with_todc(events: &[HistoryEvent]) -> bool {
    let actions = events.iter().map(|event| match &event.body {
        EventBody::Invoke(operation) => (client_number(event), Action::Call(invoked_op(operation))),
        EventBody::Complete(operation, outcome) => {
            let answer = completed_op(operation, outcome);
            (client_number(event), Action::Response(answer))
        }
        _ => unreachable!("there is no nemesis"),
    });
    WGLChecker::<Register>::is_linearizable(Log::from_actions(actions.collect()))
}

/// The sequential specification of a register, in the form that `stateright` expects.
#[derive(Clone, Debug, Default)]
struct Reference(Option<Scalar>);

#[derive(Clone, Debug, PartialEq)]
enum Returned {
    Read(Option<Scalar>),
    Written,
    Cas(bool),
}

impl SequentialSpec for Reference {
    type Op = Op;
    type Ret = Returned;

    fn invoke(&mut self, op: &Op) -> Returned {
        match op {
            Op::Read(_) => Returned::Read(self.0.clone()),
            Op::Write(value) => {
                self.0 = Some(value.clone());
                Returned::Written
            }
            Op::Cas(from, to, _) => {
                let is_match = self.0.as_ref() == Some(from);
                if is_match {
                    self.0 = Some(to.clone());
                }
                Returned::Cas(is_match)
            }
        }
    }
}

fn check_with_stateright(events: &[HistoryEvent]) -> bool {
    let mut tester = LinearizabilityTester::new(Reference::default());
    for event in events {
        let thread = client_number(event);
        match &event.body {
            EventBody::Invoke(operation) => tester.on_invoke(thread, invoked_op(operation)),
            EventBody::Complete(operation, outcome) => {
                let returned = match completed_op(operation, outcome) {
                    Op::Read(seen) => Returned::Read(seen.flatten()),
                    Op::Write(_) => Returned::Written,
                    Op::Cas(_, _, has_succeeded) => Returned::Cas(has_succeeded == Some(true)),
                };
                tester.on_return(thread, returned)
            }
            _ => unreachable!("there is no nemesis"),
        }
        .expect("a well-formed history");
    }
    tester.is_consistent()
}

/// Nanoseconds that this thread has spent on a CPU.
fn cpu_nanos() -> u64 {
    let text = fs::read_to_string("/proc/thread-self/schedstat").expect("Linux");
    let first = text.split_whitespace().next().expect("a figure");
    first.parse().expect("nanoseconds")
}

fn peak_memory_mib() -> u64 {
    let text = fs::read_to_string("/proc/self/status").expect("Linux");
    let line = text.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let number = line.and_then(|line| line.split_whitespace().next());
    number.expect("a figure").parse::<u64>().expect("KiB") / 1024
}

fn measure_and_print(scenario_index: usize, checker_index: usize) {
    let (_, mix, spoilt) = SCENARIOS[scenario_index];
    let (_, check) = CHECKERS[checker_index];
    let mut events = simulate(1, mix);
    if spoilt {
        spoil(&mut events);
    }
    let start = cpu_nanos();
    let valid = check(&events);
    let nanos = cpu_nanos() - start;
    assert_eq!(valid, !spoilt, "a wrong verdict");
    let rate = mix.operations * 1_000_000_000 / nanos.max(1);
    let (millis, mib) = (nanos as f64 / 1e6, peak_memory_mib());
    println!("{millis:>10.1} CPU-ms {rate:>10} ops/CPU-s {mib:>6} MiB");
}

fn main() {
    let numbers: Vec<usize> = std::env::args().skip(1).filter_map(|a| a.parse().ok()).collect();
    if let [scenario, checker] = numbers[..] {
        // The other checkers recurse over the history, so they need a large stack.
        let work = std::thread::Builder::new().stack_size(1 << 30);
        let work = work.spawn(move || measure_and_print(scenario, checker)).expect("a thread");
        return work.join().expect("a figure");
    }
    for (scenario, (name, ..)) in SCENARIOS.iter().enumerate() {
        println!("{name}");
        for (checker, (checker_name, _)) in CHECKERS.iter().enumerate() {
            let report = measure_in_child(scenario, checker).unwrap_or_else(|| {
                format!("not done after {} s, or out of memory\n", LIMIT.as_secs())
            });
            print!("  {checker_name:<12}{report}");
        }
    }
}

/// Runs one measurement in a child process; `None` if it fails or times out.
fn measure_in_child(scenario_index: usize, checker_index: usize) -> Option<String> {
    let mut child = Command::new(std::env::current_exe().ok()?)
        .args([scenario_index.to_string(), checker_index.to_string()])
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .ok()?;
    let start = Instant::now();
    while start.elapsed() < LIMIT {
        if child.try_wait().ok()?.is_some() {
            let output = child.wait_with_output().ok()?;
            return output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into());
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    child.kill().ok()?;
    child.wait().ok()?;
    None
}
