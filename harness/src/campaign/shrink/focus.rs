//! Builds scenarios in which a failure may be more frequent. Trials decide whether it is.

use std::collections::BTreeSet;

use serde_json::{Value as Json, json};
use tribunal_nemesis::schedule::{STEPS_MAX, ScheduleStep, StepAction, StepStart};
use tribunal_results::options::HumanDuration;
use tribunal_workloads::workload::VariationContext;

use crate::campaign::replay::ReplayCase;
use crate::record;
use crate::run::{program, workload_context};
use crate::suite::plan::{Plan, WorkloadSettings};

/// Options of workloads that set the share of an operation.
const SHARES: [(&str, &str); 3] = [
    ("cas_share", "cas"),
    ("try_share", "try-acquire"),
    ("renew_share", "renew"),
];

/// The scenario this many times in a row.
pub(in crate::campaign) fn repeat(plan: &Plan, times: u32) -> Plan {
    let (mut longer, period) = (plan.clone(), plan.time.0);
    longer.time.0 *= times;
    let copy = |round: u32, step: &ScheduleStep| {
        let is_at_first_start =
            matches!(&step.act, StepAction::Given { injection } if injection.is_at_first_start());
        match step.start {
            StepStart::At(at) if at.0 < period && (round == 0 || !is_at_first_start) => {
                Some(ScheduleStep {
                    start: StepStart::At(HumanDuration(at.0 + period * round)),
                    hold: HumanDuration(step.hold.0.min(period - at.0)),
                    act: step.act.clone(),
                })
            }
            _ => (round == 0).then(|| step.clone()),
        }
    };
    if times > 1 {
        let steps = &plan.nemesis.schedule;
        let rounds =
            (0..times).flat_map(|round| steps.iter().filter_map(move |it| copy(round, it)));
        longer.nemesis.schedule = rounds.take(STEPS_MAX).collect();
    }
    longer
}

/// The names of the operations in the anomaly of a run.
pub(in crate::campaign) fn list_operations(case: &ReplayCase) -> BTreeSet<String> {
    let Ok(journal) = record::history(&case.dir.history()) else {
        return BTreeSet::new();
    };
    let events = case.first_anomaly().into_iter().flat_map(|it| &it.calls);
    let calls = events.filter_map(|event| journal.history.call_at(*event));
    calls.map(|call| call.operation.name().to_owned()).collect()
}

/// Returns `plan` with its load concentrated on few keys or locks, and on the given `operations`, if any.
/// Changes only workload options that a search may vary or turn off, and that `suite`, the suite's own plan,
/// leaves open. `None` if nothing can be changed.
pub(in crate::campaign) fn concentrate(
    plan: &Plan,
    suite: &Plan,
    operations: &BTreeSet<String>,
) -> Option<Plan> {
    let context = VariationContext {
        run: workload_context(plan),
        lease: None,
    };
    let workload = plan.parts.workload(&plan.workload.workload)?;
    let variations = workload
        .variations(suite.workload.own_options(), &context)
        .concat();
    let object_count = |options: &Json| {
        let settings = WorkloadSettings::read(options);
        settings.keys.or(settings.locks)
    };
    let with_fewest_objects = variations
        .into_iter()
        .filter(|options| object_count(options).is_some())
        .min_by_key(object_count);
    let mut changes = Vec::new();
    changes.extend(with_fewest_objects);
    if !operations.is_empty() {
        for (share_option, operation) in SHARES {
            if !operations.contains(operation) {
                changes.push(json!({ share_option: 0 }));
            }
        }
        changes.push(json!({ "favor": operations }));
    }
    // Each change is tried on its own, since a workload accepts only some of these options.
    let mut result = plan.clone();
    for options in changes.iter().filter_map(Json::as_object) {
        let changed = Plan {
            workload: result.workload.with_options(options).ok()?,
            ..result.clone()
        };
        let are_open = options.keys().all(|name| suite.workload.is_open(name));
        if are_open && program(&changed).is_ok() {
            result = changed;
        }
    }
    (result != *plan).then_some(result)
}
