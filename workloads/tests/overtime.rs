//! A replay that falls behind lets the main phase continue, without changing its operations.

use serde_json::json;
use tribunal_results::{Nanos, Operation, OperationKind, Outcome, Reason};
use tribunal_workloads::generator::simulate::{self, SimulatedRequest};
use tribunal_workloads::{ALL, SystemFacts, Workload, WorkloadContext};

const TIME: Nanos = 2_000_000_000;

fn operations(workload: &dyn Workload, overtime_max: Nanos) -> Vec<(Nanos, Operation)> {
    let context = WorkloadContext {
        clients: 6,
        nodes: 3,
        available: OperationKind::ALL.to_vec(),
        time_limit: TIME,
        rate: 500.0,
        seed: 11,
    };
    let mut facts = SystemFacts::default();
    facts.overtime_max = overtime_max;
    let mut program = workload.program_for(&json!({}), &context, &facts).unwrap();
    let mut refuse = |_: &SimulatedRequest| (1_000_000, Outcome::Fail(Reason::new("refused", "")));
    let trace = simulate::run(&mut *program.main, context.clients, &mut refuse);
    let requests = trace.steps.into_iter().map(|step| step.asked);
    requests.map(|it| (it.time, it.operation)).collect()
}

#[test]
fn overtime_only_appends_operations() {
    // These two have no operations unless the user defines some.
    let workloads = (ALL.iter()).filter(|it| !["custom", "test-template"].contains(&it.name()));
    for workload in workloads {
        let name = workload.name();
        let (planned, longer) = (operations(*workload, 0), operations(*workload, TIME));
        assert!(
            !planned.is_empty() && longer.starts_with(&planned),
            "{name}"
        );
        let last = longer.last().unwrap().0;
        assert!(last > TIME * 3 / 2, "{name} ends at {last}");
    }
}
