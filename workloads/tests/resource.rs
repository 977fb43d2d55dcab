//! The operations of the workload `resource`.

use serde_json::json;
use tribunal_results::{Answer, Operation, OperationKind, Outcome};
use tribunal_workloads::generator::simulate::{self, SimulatedRequest};
use tribunal_workloads::{SystemFacts, WorkloadContext};

const LATENCY: u64 = 1_000;

#[test]
fn each_write_is_read_as_soon_as_it_is_acknowledged() {
    let context = WorkloadContext {
        clients: 3,
        nodes: 1,
        available: vec![OperationKind::Custom],
        time_limit: 5_000_000_000,
        rate: 20.0,
        seed: 1,
    };
    let workload = tribunal_workloads::find("resource").unwrap();
    let mut program = workload
        .program_for(&json!({}), &context, &SystemFacts::default())
        .unwrap();
    let mut accept = |_: &SimulatedRequest| (LATENCY, Outcome::Ok(Answer::Custom(json!({}))));
    let trace = simulate::run(&mut *program.main, context.clients, &mut accept);
    let calls = Vec::from_iter(
        trace
            .steps
            .into_iter()
            .map(|step| (step.asked.time, step.asked.operation)),
    );
    let mut writes = 0;
    for (time, operation) in &calls {
        if let Operation::Custom { name, value } = operation
            && name == "put"
        {
            let read = Operation::custom("read", json!({ "id": value["id"] }));
            assert!(calls.contains(&(time + LATENCY, read)), "{operation}");
            writes += 1;
        }
    }
    assert!(writes > 10);
}
