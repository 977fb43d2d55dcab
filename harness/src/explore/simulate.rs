//! Runs one schedule of a case, and builds the history that its clients saw.

use std::collections::HashMap;

use rand::{RngExt as _, SeedableRng as _};
use rand_pcg::Pcg64Mcg;
use tribunal_results::{
    Assumptions, EventBody, History, HistoryError, HistoryEvent, Nanos, NodeId, Process, RunRecord,
};
use tribunal_targets::node::MILLISECOND;
use tribunal_workloads::WorkloadContext;
use tribunal_workloads::generator::simulate::{self, SimulatedRequest, SimulationTrace};

use super::case::{Case, option_error};
use super::world::World;

/// The delay between the end of all faults and the final operations.
const SETTLE_TIME: Nanos = 1_000 * MILLISECOND;

impl Case {
    /// Runs the random fault schedule for this seed, and returns the record of the clients'
    /// operations.
    ///
    /// # Errors
    /// If an option is wrong, or the target has no state machine.
    pub fn explore(&self, seed: u64) -> anyhow::Result<RunRecord> {
        self.run_schedule(seed, false)
    }

    /// Like [`explore`](Self::explore), with an adversary that isolates each new leader while it
    /// has entries that the other nodes lack. The seed also determines the load.
    ///
    /// In replicated logs, this finds many bugs that random schedules rarely trigger. If nodes must
    /// not be [isolated](Self::isolates), the schedule is just random.
    pub fn hunt(&self, seed: u64) -> anyhow::Result<RunRecord> {
        let mut rng = Pcg64Mcg::seed_from_u64(seed);
        let mut up_to_eightfold = || 8_f64.powf(rng.random());
        let mut case = self.clone();
        case.clients = (3.0 * up_to_eightfold()) as usize;
        case.rate = 100.0 * up_to_eightfold();
        case.timeout = (150.0 * up_to_eightfold()) as Nanos * MILLISECOND;
        case.run_schedule(seed, self.isolates)
    }

    /// Runs one schedule of a search for bugs. The seeds of a search count up from 0 or from a
    /// multiple of 2³². The first two seeds and every eighth seed use [`explore`](Self::explore),
    /// whose random faults find simple bugs soonest. All other seeds use [`hunt`](Self::hunt).
    pub fn search(&self, seed: u64) -> anyhow::Result<RunRecord> {
        match seed % (1 << 32) {
            0..2 => self.explore(seed),
            nth if nth % 8 == 0 => self.explore(seed),
            _ => self.hunt(seed),
        }
    }

    /// Simulates the workload under the faults that `seed` draws, heals them, and runs the final
    /// operations. With `with_adversary`, new leaders are also isolated.
    fn run_schedule(&self, seed: u64, with_adversary: bool) -> anyhow::Result<RunRecord> {
        let context = WorkloadContext {
            clients: self.clients,
            nodes: self.nodes,
            available: self.target.facts().operations.to_vec(),
            time_limit: self.time,
            rate: self.rate,
            seed,
        };
        let mut program = self
            .workload
            .program(&self.load, &context)
            .map_err(option_error)?;
        let mut world = World::new(self, seed, with_adversary)?;
        let main = simulate::run(&mut program.main, self.clients, &mut world);
        let finale_start = world.heal_all_faults(SETTLE_TIME);
        let finale =
            simulate::run_from(&mut program.finale, self.clients, finale_start, &mut world);
        let ids = world.node_ids();
        world.check_recovery()?;
        Ok(RunRecord {
            history: build_history(&[main, finale], &ids, self.ops_before_node_switch())?,
            assume: self.assumptions(),
            ..RunRecord::default()
        })
    }

    /// The checkers' assumptions about the target and the workload.
    fn assumptions(&self) -> Assumptions {
        let mut assume = Assumptions::default();
        self.target.with_options(&self.options).assume(&mut assume);
        self.workload.assume(&self.load, &mut assume);
        assume
    }
}

/// Merges traces into one history and renumbers their processes. At equal times, completions sort
/// before invocations. A client switches to the next node every `moves_after` operations.
fn build_history(
    traces: &[SimulationTrace],
    nodes: &[NodeId],
    moves_after: Option<u64>,
) -> Result<History, HistoryError> {
    let mut operation_counts: HashMap<usize, u64> = HashMap::new();
    let mut events: Vec<(Nanos, bool, u64, Option<NodeId>, EventBody)> = Vec::new();
    // Each trace numbers its processes from 0, but a history must not reuse a number.
    let mut process_offset = 0;
    for trace in traces {
        let mut process_count = 0;
        for step in &trace.steps {
            let SimulatedRequest {
                time,
                thread,
                process,
                operation,
            } = &step.asked;
            let nth = operation_counts.entry(*thread).or_default();
            let node = tribunal_workloads::node_of(*thread, *nth, moves_after, nodes.len());
            let node = nodes.get(node).cloned();
            *nth += 1;
            process_count = process_count.max(*process + 1);
            let process = process_offset + process;
            let invoke = EventBody::Invoke(operation.clone());
            events.push((*time, true, process, node.clone(), invoke));
            if let Some((at, outcome)) = &step.ended {
                let body = EventBody::Complete(operation.clone(), outcome.clone());
                events.push((*at, false, process, node, body));
            }
        }
        process_offset += process_count;
    }
    events.sort_by_key(|(time, is_invocation, ..)| (*time, *is_invocation));
    let event = |(index, (time, _, process, node, body))| HistoryEvent {
        index: index as u64,
        time,
        process: Process::Client(process),
        node,
        body,
    };
    History::from_events(events.into_iter().enumerate().map(event))
}
