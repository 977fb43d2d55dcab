//! The final reads and their checkers together, against a plain definition of a defective store.

use proptest::prelude::*;
use tribunal_checkers::Budget;
use tribunal_checkers::run::obligations::{Probe, ProbeOptions, ProbeScope, Prober};
use tribunal_checkers::run::recovery::RecoveryPolicy;
use tribunal_results::history::usage::CallUsage;
use tribunal_results::{
    Answer, EventBody, History, HistoryEvent, Nanos, NodeId, Operation, Outcome, Process, Reason,
    RunRecord, Scalar, Validity, Verdict,
};
use tribunal_workloads::generator::simulate::{self, SimulatedRequest, SimulationOutcome};
use tribunal_workloads::{Completion, Generator, GeneratorContext, Offer, Proposal, ReadBackGoal};

const MS: Nanos = 1_000_000;
const LIMIT: Nanos = 3_000 * MS;
const START: Nanos = 10 * MS;

/// How one node answers the reads of one object. A defect with a time ends then.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Replica {
    Correct,
    Fails(Option<Nanos>),
    TimesOut,
    Stale(Option<Nanos>),
}

impl Replica {
    fn answer(self, now: Nanos) -> (Nanos, Outcome) {
        let lasts = |end: Option<Nanos>| end.is_none_or(|end| now < end);
        match self {
            Self::Fails(end) if lasts(end) => (MS, Outcome::Fail(Reason::new("failed", ""))),
            Self::TimesOut => (1_000 * MS, Outcome::Info(Reason::new("timeout", ""))),
            Self::Stale(end) if lasts(end) => (MS, Outcome::Ok(Answer::Value(None))),
            _ => (MS, Outcome::Ok(Answer::Value(Some(Scalar::Int(1))))),
        }
    }
}

/// Invokes the probes of a [`Prober`], and records the history. Thread `t` uses node `t % nodes`.
struct FinalReads {
    prober: Prober,
    nodes: Vec<NodeId>,
    events: Vec<HistoryEvent>,
}

impl FinalReads {
    fn new(node_count: usize) -> Self {
        let nodes: Vec<NodeId> = (0..node_count)
            .map(|node| format!("n{node}").into())
            .collect();
        let mut policy = RecoveryPolicy::new(LIMIT);
        policy.goal = ReadBackGoal::Visible;
        policy.nodes = nodes.clone();
        Self {
            prober: Prober::new(policy, ProbeOptions::default()),
            nodes,
            events: Vec::new(),
        }
    }

    fn node_of(&self, thread: usize) -> &NodeId {
        &self.nodes[thread % self.nodes.len()]
    }

    fn next_probe(&self, time: Nanos, threads: &[usize]) -> Option<Probe> {
        let has_client = |node: &NodeId| threads.iter().any(|thread| self.node_of(*thread) == node);
        self.prober.next_probe(time, has_client)
    }

    fn record(&mut self, time: Nanos, thread: usize, process: u64, body: EventBody) {
        let event = HistoryEvent {
            index: self.events.len() as u64,
            time,
            process: Process::Client(process),
            node: Some(self.node_of(thread).clone()),
            body,
        };
        self.prober.observe_with_usage(&event, CallUsage::default());
        self.events.push(event);
    }
}

impl Generator for FinalReads {
    fn offer(&self, context: &GeneratorContext<'_>) -> Offer {
        let free: Vec<usize> = context.free().collect();
        match self.next_probe(context.time, &free) {
            Some(probe) => {
                let thread = free
                    .iter()
                    .find(|thread| *self.node_of(**thread) == probe.node);
                let at = probe.not_before.max(context.time);
                Offer::Invoke(Proposal::new(*thread.unwrap(), at, probe.operation))
            }
            None if context.all_free() => Offer::Exhausted,
            None => Offer::Pending,
        }
    }

    fn taken(&mut self, context: &GeneratorContext<'_>, proposal: &Proposal, _: &[u32]) {
        let process = context.threads.process(proposal.thread);
        if let Some(probe) = self.next_probe(proposal.at, &[proposal.thread]) {
            self.prober.begin_probe(&probe, process);
        }
        let body = EventBody::Invoke(proposal.operation.clone());
        self.record(context.time, proposal.thread, process, body);
    }

    fn completed(
        &mut self,
        context: &GeneratorContext<'_>,
        completion: &Completion<'_>,
        _: &[u32],
    ) {
        let body = EventBody::Complete(completion.operation.clone(), completion.outcome.clone());
        self.record(context.time, completion.thread, completion.process, body);
    }
}

/// Writes each object once and reads it back; `store[object][node]`. Returns the verdicts of
/// `read-back` and `durability`.
fn read_back(store: &[Vec<Replica>], threads: usize) -> [Verdict; 2] {
    let nodes = store[0].len();
    let mut reads = FinalReads::new(nodes);
    for key in 0..store.len() as i64 {
        let (key, value) = (Scalar::Int(key), Scalar::Int(1));
        let write = Operation::Write { key, value };
        reads.record(0, 0, 0, EventBody::Invoke(write.clone()));
        reads.record(
            0,
            0,
            0,
            EventBody::Complete(write, Outcome::Ok(Answer::Done)),
        );
    }
    reads.prober.begin_round(ProbeScope::All, START);
    let system = |request: &SimulatedRequest| {
        let Some(Scalar::Int(key)) = request.operation.key() else {
            panic!("{request:?}");
        };
        store[*key as usize][request.thread % nodes].answer(request.time)
    };
    let trace = simulate::run_from(&mut reads, threads, START, system);
    assert_eq!(trace.end, SimulationOutcome::Exhausted);
    let record = RunRecord {
        recovery: Some(LIMIT),
        ..History::from_events(reads.events).unwrap().into()
    };
    ["read-back", "durability"].map(|name| {
        let checker = tribunal_checkers::find(name).unwrap();
        tribunal_checkers::judge(checker, &record, Budget::default())
    })
}

fn store() -> impl Strategy<Value = Vec<Vec<Replica>>> {
    let end = || (0..LIMIT / 2).prop_map(Some);
    let replica = prop_oneof![
        20 => Just(Replica::Correct),
        4 => end().prop_map(Replica::Fails),
        4 => end().prop_map(Replica::Stale),
        3 => Just(Replica::Fails(None)),
        1 => Just(Replica::TimesOut),
        1 => Just(Replica::Stale(None)),
    ];
    (1..=3_usize).prop_flat_map(move |nodes| {
        prop::collection::vec(prop::collection::vec(replica.clone(), nodes), 1..8)
    })
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 500,
        rng_seed: prop::test_runner::RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]

    #[test]
    fn a_run_fails_exactly_if_an_object_stays_unreadable_everywhere_or_stale_somewhere(
        store in store(),
        extra_threads in 0..4_usize,
    ) {
        let never_answers = |it: &Replica| matches!(it, Replica::Fails(None) | Replica::TimesOut);
        let is_defective = store.iter().any(|object| {
            object.iter().all(never_answers) || object.contains(&Replica::Stale(None))
        });
        let verdicts = read_back(&store, store[0].len() + extra_threads);
        if is_defective {
            let is_found = verdicts.iter().any(|it| it.validity == Validity::Invalid);
            prop_assert!(is_found, "{verdicts:#?}");
        } else {
            let is_valid = verdicts.iter().all(|it| it.validity == Validity::Valid);
            prop_assert!(is_valid, "{verdicts:#?}");
            prop_assert_eq!(&verdicts[0].figures["objects-read"], store.len());
        }
    }
}

#[test]
fn every_object_of_a_long_run_is_read() {
    let store = vec![vec![Replica::Correct]; 10_500];
    let [verdict, _] = read_back(&store, 4);
    assert_eq!(verdict.summary, "10500 of 10500 written objects read back");
}

#[test]
fn a_store_whose_reads_all_time_out_is_decided_without_a_timeout_for_each_object() {
    let [verdict, _] = read_back(&vec![vec![Replica::TimesOut]; 1_000], 4);
    assert_eq!(verdict.validity, Validity::Invalid);
    assert!(verdict.figures["objects-failing"].as_u64() < Some(20));
}
