//! Whatever a search may vary is accepted, and valid against a correct system.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value as Json, json};
use tribunal_checkers::{Budget, judge};
use tribunal_results::{
    Answer, EventBody, History, HistoryEvent, MicroOp, Nanos, Operation, OperationKind, Outcome,
    Process, ReadObservation, Reason, RunRecord, Scalar, Validity,
};
use tribunal_workloads::generator::simulate::{self, SimulatedRequest, SimulationTrace};
use tribunal_workloads::{ALL, SystemFacts, VariationContext, Workload, WorkloadContext, find};

use crate::{lock, semaphore};

const SECOND: Nanos = 1_000_000_000;

fn context(clients: usize) -> VariationContext {
    let run = WorkloadContext {
        clients,
        nodes: 3,
        available: OperationKind::ALL.to_vec(),
        time_limit: 8 * SECOND,
        rate: 100.0,
        seed: 3,
    };
    VariationContext {
        run,
        lease: Some(Duration::from_secs(1)),
    }
}

/// All options that a search can derive from the stated ones.
fn combinations(workload: &dyn Workload, stated: &Json, context: &VariationContext) -> Vec<Json> {
    let mut all = vec![stated.clone()];
    for variation in workload.variations(stated, context) {
        for options in all.clone() {
            all.extend(variation.iter().map(|alternative| {
                let fields = [&options, alternative].map(|it| it.as_object().unwrap().clone());
                Json::Object(fields.into_iter().flatten().collect())
            }));
        }
    }
    all
}

/// A linearizable store: a list for each object, and the registers of transactions.
#[derive(Default)]
struct Store(BTreeMap<Scalar, Vec<Scalar>>, BTreeMap<Scalar, Scalar>);

impl Store {
    fn apply_step(&mut self, step: &mut MicroOp) {
        let Self(lists, registers) = self;
        match step {
            MicroOp::Append { key, value } => {
                lists.entry(key.clone()).or_default().push(value.clone())
            }
            MicroOp::Write { key, value } => drop(registers.insert(key.clone(), value.clone())),
            MicroOp::Read { key, seen } => {
                let list = lists.get(key).cloned().map(ReadObservation::List);
                *seen = list
                    .or(registers.get(key).cloned().map(ReadObservation::Value))
                    .unwrap_or_default();
            }
        }
    }

    fn apply(&mut self, operation: Operation) -> Outcome {
        if let Operation::Txn { mut micros } = operation {
            micros.iter_mut().for_each(|step| self.apply_step(step));
            return Outcome::Ok(Answer::Txn(micros));
        }
        let list = self.0.entry(operation.key().unwrap().clone()).or_default();
        let last = list.last().filter(|value| !value.is_null()).cloned();
        let count = if let Some(Scalar::Int(count)) = last {
            count
        } else {
            0
        };
        let mut answer = Answer::Done;
        match operation {
            Operation::Cas { from, .. } if last.as_ref() != Some(&from) => {
                return Outcome::Fail(Reason::new("precondition-failed", ""));
            }
            Operation::Write { value, .. }
            | Operation::Cas { to: value, .. }
            | Operation::Add { value, .. } => list.push(value),
            Operation::Enqueue { value, .. } => list.insert(0, value),
            Operation::Remove { value, .. } => list.retain(|other| *other != value),
            Operation::Increment { by, .. } => list.push(Scalar::Int(count + by)),
            Operation::Read { .. } => answer = Answer::Value(last),
            Operation::Count { .. } => answer = Answer::Value(Some(count.into())),
            Operation::Members { .. } => answer = Answer::Values(list.clone()),
            Operation::Dequeue { .. } => answer = Answer::Value(list.pop()),
            other => panic!("{other}"),
        }
        Outcome::Ok(answer)
    }
}

fn run_on_store(workload: &dyn Workload, options: &Json, has_delete: bool) -> [SimulationTrace; 2] {
    let (run, mut facts, mut store) = (context(6).run, SystemFacts::default(), Store::default());
    facts.has_delete = has_delete;
    let mut program = workload.program_for(options, &run, &facts).unwrap();
    let mut system =
        |request: &SimulatedRequest| (SECOND / 100, store.apply(request.operation.clone()));
    [
        simulate::run(&mut *program.main, run.clients, &mut system),
        simulate::run_from(&mut *program.finale, run.clients, 9 * SECOND, &mut system),
    ]
}

fn record_of(traces: [SimulationTrace; 2]) -> RunRecord {
    let mut events = Vec::new();
    for step in traces.into_iter().flat_map(|trace| trace.steps) {
        let (request, (end, outcome)) = (step.asked, step.ended.unwrap());
        let bodies = [
            (request.time, EventBody::Invoke(request.operation.clone())),
            (end, EventBody::Complete(request.operation, outcome)),
        ];
        events.extend(bodies.map(|(time, body)| HistoryEvent {
            index: 0,
            time,
            process: Process::Client(request.process),
            node: Some(format!("n{}", request.thread % 3).into()),
            body,
        }));
    }
    events.sort_by_key(|event| event.time);
    events
        .iter_mut()
        .zip(0..)
        .for_each(|(event, index)| event.index = index);
    let mut record = RunRecord::from(History::from_events(events).unwrap());
    record.is_run = true;
    record
}

#[test]
fn every_combination_of_alternatives_is_accepted() {
    for workload in ALL {
        let stated = match workload.name() {
            "echo" | "unique-ids" | "test-template" => continue,
            "custom" => json!({ "rules": ["true"], "operations": { "a": null, "b": {} } }),
            _ => json!({}),
        };
        for context in [2, 5, 64].map(context) {
            let all = combinations(*workload, &stated, &context);
            assert!(all.len() > 1, "{}", workload.name());
            for options in all {
                let error = workload.program(&options, &context.run).err();
                assert_eq!(error, None, "{} {options}", workload.name());
            }
        }
    }
}

#[test]
#[ignore = "slow"]
fn every_combination_of_alternatives_is_valid_against_a_correct_system() {
    let context = context(6);
    for name in [
        "register",
        "causal",
        "convergence",
        "set",
        "counter",
        "queue",
        "list-append",
        "rw-register",
        "lock",
        "semaphore",
    ] {
        let workload = find(name).unwrap();
        for options in combinations(workload, &json!({}), &context) {
            let mut record = record_of(match name {
                "lock" => lock::run_reliably(&options, &context.run),
                "semaphore" => semaphore::run_with(&options, &context.run, (0.0, 0.0)).into(),
                _ => run_on_store(workload, &options, true),
            });
            record.assume.permits = semaphore::PERMITS;
            workload.assume(&options, &mut record.assume);
            let successes = record
                .history
                .calls()
                .iter()
                .filter(|call| call.is_ok())
                .count();
            assert!(successes >= 50, "{name} {options}: {successes}");
            // The simulated semaphore has no queue.
            for checker in workload
                .judges(&options)
                .iter()
                .filter(|name| **name != "wakeup")
            {
                let verdict = judge(
                    tribunal_checkers::find(checker).unwrap(),
                    &record,
                    Budget::default(),
                );
                assert_eq!(
                    verdict.validity,
                    Validity::Valid,
                    "{name} {options}: {verdict:?}"
                );
            }
        }
    }
}

#[test]
fn idle_keys_and_locks_are_used_again() {
    for name in ["register", "causal", "set", "counter", "lock"] {
        let options = json!({ "idle": "4s" });
        let [main, _] = match name {
            "lock" => lock::run_reliably(&options, &context(6).run),
            _ => run_on_store(find(name).unwrap(), &options, false),
        };
        let mut last_uses = BTreeMap::new();
        let pauses = main.steps.iter().filter_map(|step| {
            Some(step.asked.time - last_uses.insert(step.asked.operation.key(), step.asked.time)?)
        });
        assert!(pauses.max() > Some(3 * SECOND), "{name}");
    }
}

#[test]
fn only_clients_that_have_a_delete_get_one() {
    for name in ["register", "causal", "convergence"] {
        for has_delete in [false, true] {
            let record = record_of(run_on_store(find(name).unwrap(), &json!({}), has_delete));
            assert_eq!(
                tribunal_checkers::has_special_values(&record.history),
                has_delete,
                "{name}"
            );
        }
    }
}
