//! Generators in virtual time: a scheduler without clients, for tests and to try things out.
//!
//! ```
//! use tribunal_workloads::generator::{FromFn, Limit, Stagger, simulate};
//! use tribunal_results::{Answer, Operation, Outcome};
//!
//! let read = FromFn::repeat(Operation::Read { key: "x".into() });
//! let mut generator = Stagger::every(10_000_000, Limit::new(3, read));
//! let trace = simulate::run(&mut generator, 2, |_: &simulate::SimulatedRequest| {
//!     (1_000_000, Outcome::Ok(Answer::Value(None)))
//! });
//! assert_eq!(trace.to_string(), "\
//! 0 ms p0 read x → nothing at 1 ms
//! 10 ms p1 read x → nothing at 11 ms
//! 20 ms p0 read x → nothing at 21 ms
//! exhausted
//! ");
//! ```

use std::fmt;

use tribunal_results::{Answer, Nanos, Operation, Outcome};

use super::{ClientThreads, Completion, Generator, GeneratorContext, Offer, Proposal};

earlier_names!(generator::simulate);

/// How many operations are simulated at most.
pub const STEPS_MAX: usize = 2_000_000;

/// An operation as the simulated system sees it.
#[derive(Clone, Debug, PartialEq)]
#[expect(missing_docs, reason = "the names say what they are")]
pub struct SimulatedRequest {
    pub time: Nanos,
    pub thread: usize,
    pub process: u64,
    pub operation: Operation,
}

/// A simulated system, such as a function from a request to a latency and an outcome.
pub trait SimulatedSystem {
    /// Answers a request with a latency and an outcome, or with `None` if these depend on later
    /// events; then [`late`](Self::late) must give them.
    fn ask(&mut self, asked: &SimulatedRequest) -> Option<(Nanos, Outcome)>;

    /// The next answer to an earlier request: its thread, time and outcome. Called after each event
    /// until it returns `None`. Answers are final.
    fn late(&mut self, _now: Nanos) -> Option<(usize, Nanos, Outcome)> {
        None
    }

    /// When [`late`](Self::late) must be called even if nothing else happens.
    fn wakes_at(&self) -> Option<Nanos> {
        None
    }
}

impl<F: FnMut(&SimulatedRequest) -> (Nanos, Outcome)> SimulatedSystem for F {
    fn ask(&mut self, asked: &SimulatedRequest) -> Option<(Nanos, Outcome)> {
        Some(self(asked))
    }
}

/// One operation, from its invocation to its end.
#[derive(Clone, Debug, PartialEq)]
pub struct SimulatedOperation {
    /// The request.
    pub asked: SimulatedRequest,
    /// When it ended, and how; nothing if the simulation ended first.
    pub ended: Option<(Nanos, Outcome)>,
}

/// Why a simulation ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SimulationOutcome {
    /// The generator is exhausted.
    Exhausted,
    /// The generator is pending, and nothing is outstanding: a mistake in a generator.
    Stuck,
    /// [`STEPS_MAX`] operations were simulated.
    Cut,
}

/// What happened in a simulation.
#[derive(Clone, Debug, PartialEq)]
pub struct SimulationTrace {
    /// The operations, in the order of their invocations.
    pub steps: Vec<SimulatedOperation>,
    /// Why the simulation ended.
    pub end: SimulationOutcome,
}

/// Runs a generator with `threads` threads against a system, from time 0 until it is exhausted.
pub fn run(
    generator: &mut dyn Generator,
    threads: usize,
    system: impl SimulatedSystem,
) -> SimulationTrace {
    run_from(generator, threads, 0, system)
}

/// Like [`run`], from another start time.
pub fn run_from(
    generator: &mut dyn Generator,
    threads: usize,
    time: Nanos,
    system: impl SimulatedSystem,
) -> SimulationTrace {
    let mut simulation = GeneratorSimulation {
        time,
        threads: ClientThreads::new(threads),
        running: vec![None; threads],
        steps: Vec::new(),
        system,
    };
    let end = loop {
        match simulation.advance(generator) {
            None => {}
            Some(end) => break end,
        }
    };
    SimulationTrace {
        steps: simulation.steps,
        end,
    }
}

#[derive(Clone)]
struct OutstandingOperation {
    step: usize,
    proposal: Proposal,
    end: Option<(Nanos, Outcome)>,
}

struct GeneratorSimulation<S> {
    time: Nanos,
    threads: ClientThreads,
    running: Vec<Option<OutstandingOperation>>,
    steps: Vec<SimulatedOperation>,
    system: S,
}

impl<S: SimulatedSystem> GeneratorSimulation<S> {
    /// Does the next thing that happens: completions first, then invocations.
    fn advance(&mut self, generator: &mut dyn Generator) -> Option<SimulationOutcome> {
        self.hear_late_answers();
        let event = self.next_event();
        if event.is_some_and(|at| at <= self.time) && self.complete_due(generator) {
            return None;
        }
        if self.steps.len() >= STEPS_MAX {
            return Some(SimulationOutcome::Cut);
        }
        match generator.offer(&self.view()) {
            Offer::Invoke(proposal) if proposal.at <= self.time => self.take(generator, proposal),
            Offer::Invoke(proposal) => match event {
                Some(at) if at <= proposal.at => self.time = at,
                _ => {
                    self.time = proposal.at;
                    self.take(generator, proposal);
                }
            },
            Offer::Pending | Offer::Exhausted if event.is_some() => {
                self.time = event.unwrap_or(self.time);
            }
            Offer::Pending => return Some(SimulationOutcome::Stuck),
            Offer::Exhausted => return Some(SimulationOutcome::Exhausted),
        }
        None
    }

    fn view(&self) -> GeneratorContext<'_> {
        GeneratorContext {
            time: self.time,
            threads: &self.threads,
            range: 0..self.threads.count(),
        }
    }

    fn hear_late_answers(&mut self) {
        while let Some((thread, at, outcome)) = self.system.late(self.time) {
            if let Some(Some(running)) = self.running.get_mut(thread) {
                running.end = Some((at.max(self.time), outcome));
            }
        }
    }

    fn next_event(&self) -> Option<Nanos> {
        let ends = self.running.iter().flatten();
        let ends = ends.filter_map(|running| running.end.as_ref().map(|(at, _)| *at));
        let wake = self.system.wakes_at().filter(|at| *at > self.time);
        ends.chain(wake).min()
    }

    fn complete_due(&mut self, generator: &mut dyn Generator) -> bool {
        let due = |running: &Option<OutstandingOperation>| {
            let end = running.as_ref().and_then(|running| running.end.as_ref());
            end.is_some_and(|(at, _)| *at <= self.time)
        };
        let Some(thread) = self.running.iter().position(due) else {
            return false;
        };
        let running = self.running.get_mut(thread).and_then(Option::take);
        let Some((running, (at, outcome))) = running.and_then(|mut running| {
            let end = running.end.take()?;
            Some((running, end))
        }) else {
            return false;
        };
        self.threads.give_back(thread, false);
        let completion = Completion {
            thread,
            process: self.threads.process(thread),
            operation: &running.proposal.operation,
            outcome: &outcome,
        };
        generator.completed(&self.view(), &completion, &running.proposal.route);
        if matches!(outcome, Outcome::Info(_)) {
            self.threads.give_back(thread, true);
        }
        if let Some(step) = self.steps.get_mut(running.step) {
            step.ended = Some((at, outcome));
        }
        true
    }

    fn take(&mut self, generator: &mut dyn Generator, proposal: Proposal) {
        generator.taken(&self.view(), &proposal, &proposal.route);
        self.threads.take(proposal.thread);
        let asked = SimulatedRequest {
            time: self.time,
            thread: proposal.thread,
            process: self.threads.process(proposal.thread),
            operation: proposal.operation.clone(),
        };
        let answer = self.system.ask(&asked);
        let end = answer.map(|(latency, outcome)| (self.time + latency, outcome));
        let step = self.steps.len();
        self.steps.push(SimulatedOperation { asked, ended: None });
        if let Some(running) = self.running.get_mut(proposal.thread) {
            *running = Some(OutstandingOperation {
                step,
                proposal,
                end,
            });
        }
    }
}

/// Milliseconds, with as many decimals as needed.
struct Millis(Nanos);

impl fmt::Display for Millis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ms", self.0 as f64 / 1e6)
    }
}

impl fmt::Display for SimulatedOperation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let SimulatedRequest {
            time,
            process,
            operation,
            ..
        } = &self.asked;
        write!(f, "{} p{process} {operation}", Millis(*time))?;
        match &self.ended {
            None => f.write_str(" …"),
            Some((at, outcome)) => {
                match outcome {
                    Outcome::Ok(Answer::Done) => f.write_str(" ok")?,
                    outcome => write!(f, " {outcome}")?,
                }
                write!(f, " at {}", Millis(*at))
            }
        }
    }
}

impl fmt::Display for SimulationTrace {
    /// A line for each operation, and one that says why there are no more.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for step in &self.steps {
            writeln!(f, "{step}")?;
        }
        f.write_str(match self.end {
            SimulationOutcome::Exhausted => "exhausted\n",
            SimulationOutcome::Stuck => "stuck\n",
            SimulationOutcome::Cut => "cut\n",
        })
    }
}
