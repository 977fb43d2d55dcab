//! Runs generators in virtual time, without real clients, for tests and experiments.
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

/// Maximum number of simulated operations.
pub const STEPS_MAX: usize = 2_000_000;

/// An operation as the simulated system sees it.
#[derive(Clone, Debug, PartialEq)]
#[expect(
    missing_docs,
    reason = "fields need no doc comments: their names are self-explanatory"
)]
pub struct SimulatedRequest {
    pub time: Nanos,
    pub thread: usize,
    pub process: u64,
    pub operation: Operation,
}

/// A simulated system, such as a function from a request to a latency and an outcome.
pub trait SimulatedSystem {
    /// Returns the latency and the outcome of a request. Returns `None` if they depend on future
    /// events. In that case, [`late`](Self::late) must return the response once it is known.
    fn ask(&mut self, request: &SimulatedRequest) -> Option<(Nanos, Outcome)>;

    /// Returns the next deferred response: its thread, time and outcome. Called after each event
    /// until it returns `None`. A response cannot be revised.
    fn late(&mut self, _now: Nanos) -> Option<(usize, Nanos, Outcome)> {
        None
    }

    /// Returns the next time at which [`late`](Self::late) must be called, even if no other event
    /// occurs before then.
    fn wakes_at(&self) -> Option<Nanos> {
        None
    }
}

impl<F: FnMut(&SimulatedRequest) -> (Nanos, Outcome)> SimulatedSystem for F {
    fn ask(&mut self, request: &SimulatedRequest) -> Option<(Nanos, Outcome)> {
        Some(self(request))
    }
}

/// One operation, from invocation to completion.
#[derive(Clone, Debug, PartialEq)]
pub struct SimulatedOperation {
    /// The request.
    pub asked: SimulatedRequest,
    /// The time and outcome of the completion; `None` if the simulation ended first.
    pub ended: Option<(Nanos, Outcome)>,
}

/// Why a simulation ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SimulationOutcome {
    /// The generator is exhausted.
    Exhausted,
    /// The generator is pending although nothing is outstanding, which is a bug in the generator.
    Stuck,
    /// The simulation was stopped because it reached the limit of [`STEPS_MAX`] operations.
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

/// Like [`run`], but starts the virtual clock at `start_time` instead of 0.
pub fn run_from(
    generator: &mut dyn Generator,
    threads: usize,
    start_time: Nanos,
    system: impl SimulatedSystem,
) -> SimulationTrace {
    let mut simulation = GeneratorSimulation {
        time: start_time,
        threads: ClientThreads::new(threads),
        running: vec![None; threads],
        steps: Vec::new(),
        system,
    };
    let end = loop {
        match simulation.run_next_event(generator) {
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
    /// Completes or invokes one operation, or advances the clock. Completions go first. Returns the
    /// outcome once the simulation is over.
    fn run_next_event(&mut self, generator: &mut dyn Generator) -> Option<SimulationOutcome> {
        self.collect_late_responses();
        let event = self.next_event_time();
        if event.is_some_and(|at| at <= self.time) && self.complete_next_due(generator) {
            return None;
        }
        if self.steps.len() >= STEPS_MAX {
            return Some(SimulationOutcome::Cut);
        }
        match generator.offer(&self.context()) {
            Offer::Invoke(proposal) if proposal.at <= self.time => {
                self.invoke_operation(generator, proposal)
            }
            // The proposal is not due yet. Handle any earlier event first, because that event may
            // change the proposal.
            Offer::Invoke(proposal) => match event {
                Some(at) if at <= proposal.at => self.time = at,
                _ => {
                    self.time = proposal.at;
                    self.invoke_operation(generator, proposal);
                }
            },
            // Outstanding operations still complete, even after the generator is exhausted.
            Offer::Pending | Offer::Exhausted if event.is_some() => {
                self.time = event.unwrap_or(self.time);
            }
            Offer::Pending => return Some(SimulationOutcome::Stuck),
            Offer::Exhausted => return Some(SimulationOutcome::Exhausted),
        }
        None
    }

    fn context(&self) -> GeneratorContext<'_> {
        GeneratorContext {
            time: self.time,
            threads: &self.threads,
            range: 0..self.threads.count(),
        }
    }

    fn collect_late_responses(&mut self) {
        while let Some((thread, at, outcome)) = self.system.late(self.time) {
            if let Some(Some(running)) = self.running.get_mut(thread) {
                running.end = Some((at.max(self.time), outcome));
            }
        }
    }

    fn next_event_time(&self) -> Option<Nanos> {
        let ends = self.running.iter().flatten();
        let ends = ends.filter_map(|running| running.end.as_ref().map(|(at, _)| *at));
        let wake = self.system.wakes_at().filter(|at| *at > self.time);
        ends.chain(wake).min()
    }

    /// Completes one operation that is due. Returns `false` if there is none.
    fn complete_next_due(&mut self, generator: &mut dyn Generator) -> bool {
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
        generator.completed(&self.context(), &completion, &running.proposal.route);
        // Give the thread a new process number only now, because `completed` must still see the old
        // number.
        if matches!(outcome, Outcome::Info(_)) {
            self.threads.give_back(thread, true);
        }
        if let Some(step) = self.steps.get_mut(running.step) {
            step.ended = Some((at, outcome));
        }
        true
    }

    fn invoke_operation(&mut self, generator: &mut dyn Generator, proposal: Proposal) {
        generator.taken(&self.context(), &proposal, &proposal.route);
        self.threads.take(proposal.thread);
        let request = SimulatedRequest {
            time: self.time,
            thread: proposal.thread,
            process: self.threads.process(proposal.thread),
            operation: proposal.operation.clone(),
        };
        let answer = self.system.ask(&request);
        let end = answer.map(|(latency, outcome)| (self.time + latency, outcome));
        let step = self.steps.len();
        self.steps.push(SimulatedOperation {
            asked: request,
            ended: None,
        });
        if let Some(running) = self.running.get_mut(proposal.thread) {
            *running = Some(OutstandingOperation {
                step,
                proposal,
                end,
            });
        }
    }
}

/// Displays a time in milliseconds, with as many decimal places as needed.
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
    /// Writes one line per operation, and a last line with the reason why the simulation ended.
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
