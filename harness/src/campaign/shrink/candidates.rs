//! Lists the reductions of a plan that are worth trying, each with a label.

use std::time::Duration;

use tribunal_results::NodeId;
use tribunal_results::options::HumanDuration;
use tribunal_targets::custom::command::settings::VariedSettings;
use tribunal_targets::target::uses::{ClientUse, ClientUses};

use super::race::Candidate;
use super::{GAP, reduce, with_compact_steps};
use crate::campaign::replay::ReplayCase;
use crate::suite::plan::{CLIENT_USES, Plan, node_names};

/// The longer fault-free gap that is tried if the anomaly does not reproduce with `GAP`.
const LONG_GAP: Duration = Duration::from_millis(1200);
/// Maximum number of fault types that are tried on each node in turn.
const ROTATED_MAX: usize = 4;

/// Schedules from which delta debugging is faster than from the recorded one, the smallest first.
pub(super) fn shorter_schedules(case: &ReplayCase) -> Vec<Candidate> {
    let (base, found_at) = (case.again(), case.found_at().unwrap_or(Duration::MAX));
    if case.executed.steps.is_empty() {
        return Vec::new();
    }
    let mut candidates = vec![Candidate::new(
        "no faults, for the whole time",
        with_compact_steps(&base, &[]),
    )];
    let nodes: Vec<NodeId> = node_names(&base).into_iter().map(NodeId::from).collect();
    let suspects = reduce::suspect_steps(&case.executed.steps, found_at);
    // Roles may differ in a trial, so a suspect fault visits every node.
    for (longer, step) in [1, 2].into_iter().flat_map(|factor| {
        suspects
            .iter()
            .take(ROTATED_MAX)
            .map(move |step| (factor, step))
    }) {
        let mut step = step.clone();
        step.hold = HumanDuration(step.hold.0 * longer);
        let turns = reduce::rotate_over_nodes(&step, &nodes, GAP).unwrap_or_default();
        let end: Duration = turns.iter().map(|turn| turn.hold.0 + GAP).sum();
        if (2..case.executed.steps.len()).contains(&turns.len()) && end < base.time.0 {
            let (name, ms) = (step.act.fault(), step.hold.0.as_millis());
            let label = format!("only {name}, for {ms} ms each, on each node in turn");
            candidates.push(Candidate::new(label, with_compact_steps(&base, &turns)));
        }
    }
    // Faults that began after the anomaly cannot have caused it.
    let early = reduce::steps_before(&case.executed.steps, found_at);
    if (1..case.executed.steps.len()).contains(&early.len()) {
        let label = format!("only the {} faults before the anomaly", early.len());
        candidates.push(Candidate::new(label, with_compact_steps(&base, &early)));
    }
    for gap in [GAP, LONG_GAP] {
        let label = format!("at most {} ms between faults", gap.as_millis());
        candidates.push(Candidate::new(
            label,
            reduce::with_steps(&base, &case.executed.steps, gap),
        ));
    }
    candidates
}

/// The plans in which one more of the nodes' settings has its first value.
pub(super) fn plans_with_fewer_settings(plan: &Plan) -> Vec<Candidate> {
    let drawn = VariedSettings::of(&plan.target.options).drawn();
    let reset = |name: &String| {
        let (mut shipped, mut others) = (plan.clone(), drawn.clone());
        others.remove(name);
        VariedSettings::set_drawn(&mut shipped.target.options, &others);
        Candidate::new(format!("the first value of `{name}`"), shipped)
    };
    drawn.keys().map(reset).collect()
}

/// The plans that use the client in fewer ways, or cancel only one operation.
pub(super) fn plans_with_fewer_uses(plan: &Plan) -> Vec<Candidate> {
    let (uses, cancelled) = (plan.client_uses(), plan.list_cancelled_operations());
    let mut limits = vec![("plain calls".to_owned(), ClientUses::default())];
    limits.extend(
        uses.words()
            .map(|word| (format!("without `{word}`"), uses.filter(|it| it != word))),
    );
    for name in cancelled.iter().filter(|_| cancelled.len() > 1) {
        limits.push((
            format!("cancelling only {name}"),
            uses.cancelling_only([&**name]),
        ));
    }
    let mut seen = vec![uses];
    let candidates = limits.into_iter().filter_map(|(label, limit)| {
        let mut fewer = plan.clone();
        fewer.workload.limit_client_uses(&limit);
        let is_new = !seen.contains(&fewer.client_uses())
            && (limit.has(ClientUse::Wait) || !plan.strikes_waiters());
        seen.push(fewer.client_uses());
        is_new.then(|| Candidate::new(label, fewer))
    });
    candidates.collect()
}

/// Each step of a schedule this short is tried for removal once more, along with the other details.
const FEW_STEPS: usize = 2;

/// Lists the valid plans that are smaller than `plan` in one respect, each with a label that says in which.
pub(super) fn smaller_plans(plan: &Plan) -> Vec<Candidate> {
    let is_valid = |plan: &Plan| crate::run::program(plan).is_ok();
    let mut candidates = Vec::new();
    let mut add = |label: &str, smaller: Option<Plan>| {
        if let Some(smaller) = smaller.filter(is_valid) {
            candidates.push(Candidate::new(label, smaller));
        }
    };
    add("half the run time", reduce::halve_time(plan));
    let count = plan.nemesis.schedule.len();
    for step in 0..count {
        let number = step + 1;
        if count <= FEW_STEPS {
            let mut others = plan.nemesis.schedule.clone();
            others.remove(step);
            add(
                &format!("without fault {number} of {count}"),
                Some(with_compact_steps(plan, &others)),
            );
        }
        // Each reduction costs a round of trials, and many bugs need only a fraction of a fault.
        for (part, divisor) in [("an eighth of", 8), ("half", 2)] {
            let shorter = reduce::divide_hold(plan, step, divisor)
                .map(|shorter| with_compact_steps(&shorter, &shorter.nemesis.schedule));
            add(&format!("{part} the duration of fault {number}"), shorter);
        }
        for node in 0..plan.nodes {
            let label = format!("fault {number} without its node {}", node + 1);
            add(&label, reduce::without_node(plan, step, node));
        }
    }
    for name in plan.workload.drawn_options().keys() {
        // The option `CLIENT_USES` is shrunk separately.
        if name != CLIENT_USES {
            add(
                &format!("the default of `{name}`"),
                reduce::with_default_options(plan, &[name]),
            );
        }
    }
    add("two nodes fewer", reduce::remove_two_nodes(plan));
    add("half the clients", reduce::halve_clients(plan));
    for (share, smaller) in reduce::without_operation_kinds(plan, is_valid) {
        add(&format!("{share} 0"), Some(smaller));
    }
    add("half the rate", reduce::halve_rate(plan));
    candidates
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_fault_is_shortened_in_few_rounds() {
        for (needed_ms, expected) in [(20, &[1000, 125, 62, 31][..]), (1500, &[4000, 2000])] {
            let mut plan = Plan::from_yaml(
                "{ workload: { type: register }, target: { type: quorum-register }, time: 20s,
                   nemesis: { schedule: [{ type: partition, at: 1s, hold: 8s }] } }",
            );
            let hold_ms = |plan: &Plan| plan.nemesis.schedule[0].hold.0.as_millis();
            let mut kept = Vec::new();
            while let Some(shorter) = smaller_plans(&plan).into_iter().find(|candidate| {
                candidate.label.contains("duration") && hold_ms(&candidate.plan) >= needed_ms
            }) {
                plan = shorter.plan;
                kept.push(hold_ms(&plan));
            }
            assert_eq!(kept, expected);
        }
    }

    #[test]
    fn each_drawn_setting_is_tried_with_its_first_value() {
        let plan = Plan::from_yaml(
            "{ workload: { type: register }, target: { type: command, options: {
                command: [db, '{{vary.a}}', '{{vary.b}}'], client: { adapter: [client] },
                vary: { a: [1, 2], b: [1, 2] }, drawn: { a: 2, b: 2 } } } }",
        );
        let candidates = plans_with_fewer_settings(&plan);
        let left = candidates
            .iter()
            .filter_map(|candidate| VariedSettings::of(&candidate.plan.target.options).describe());
        assert_eq!(
            left.collect::<Vec<_>>(),
            ["b = 2 instead of 1", "a = 2 instead of 1"]
        );
    }
}
