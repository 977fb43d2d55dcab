//! Builds smaller candidates from a plan. Trials decide whether they still show the anomaly.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::Value as Json;
use tribunal_nemesis::Injection;
use tribunal_nemesis::faults::network::cut_off;
use tribunal_nemesis::profile::FaultScope;
use tribunal_nemesis::schedule::{ScheduleStep, StepAction, StepStart};
use tribunal_results::NodeId;
use tribunal_results::options::HumanDuration;

use crate::suite::plan::{Plan, all_node_names};

/// Faults are not made shorter than this.
const HOLD_MIN: Duration = Duration::from_millis(20);
/// Minimum number of clients in a shrunk plan. With fewer, no client could read another client's
/// write.
const CLIENTS_MIN: usize = 2;
const NODES_MIN: usize = 3;
/// Minimum rate of a shrunk plan, in operations per second.
const RATE_MIN: f64 = 20.0;
/// Maximum time that a shrunk run continues after its last fault has healed.
const TAIL: Duration = Duration::from_millis(1500);

/// Returns the plan with only these steps. Shortens each fault-free gap to at most `gap`, and ends
/// the run early. If any step waits for events, all times are left unchanged: it may strike much later
/// than it begins, and needs the time before to learn which events are rare.
pub(super) fn with_steps(plan: &Plan, steps: &[ScheduleStep], gap: Duration) -> Plan {
    let mut plan = plan.clone();
    plan.nemesis.schedule = without_dangling_steps(steps);
    let is_timed = |step: &ScheduleStep| {
        matches!(step.start, StepStart::At(_)) && !step.has_events() && !is_overtaking(step)
    };
    if !steps.iter().all(is_timed) || steps.is_empty() {
        return plan;
    }
    let steps = &mut plan.nemesis.schedule;
    steps.sort_by_key(start_time);
    // `healed_at` is the time, in the original schedule, by which all earlier faults have healed.
    // `removed` is the total fault-free time that has been removed so far.
    let (mut healed_at, mut removed) = (Duration::ZERO, Duration::ZERO);
    for step in steps.iter_mut() {
        let at = start_time(step);
        let quiet = at.saturating_sub(healed_at);
        // Only time without any active fault is removed, so overlapping faults keep their offsets.
        removed += quiet.saturating_sub(gap);
        healed_at = healed_at.max(at + step.hold.0);
        step.start = StepStart::At(round_down_to_ms(at.saturating_sub(removed)));
        step.hold = round_down_to_ms(step.hold.0);
    }
    // Keep some time after the last fault, in which the anomaly can still appear.
    let tail = plan.time.0.saturating_sub(healed_at).min(TAIL);
    plan.time = round_down_to_ms((healed_at.saturating_sub(removed) + tail).min(plan.time.0));
    plan
}

/// Leaves out the steps that refer to one which is gone.
pub(in crate::campaign) fn without_dangling_steps(steps: &[ScheduleStep]) -> Vec<ScheduleStep> {
    let mut kept = Vec::new();
    for step in steps {
        if step.find_dangling_reference(&kept).is_none() {
            kept.push(step.clone());
        }
    }
    kept
}

pub(super) fn is_overtaking(step: &ScheduleStep) -> bool {
    let fault = tribunal_nemesis::find(step.act.fault());
    fault.is_some_and(|fault| fault.profile().scope == FaultScope::Messages)
}

/// Rounds a duration down to whole milliseconds, so that the suite is readable. Returns at least 1
/// ms.
fn round_down_to_ms(time: Duration) -> HumanDuration {
    HumanDuration::millis(u64::try_from(time.as_millis()).unwrap_or(u64::MAX).max(1))
}

/// When a step begins; zero if it waits for an event.
pub(in crate::campaign) fn start_time(step: &ScheduleStep) -> Duration {
    match step.start {
        StepStart::At(time) => time.0,
        StepStart::When(_) => Duration::ZERO,
    }
}

pub(super) fn steps_before(steps: &[ScheduleStep], end: Duration) -> Vec<ScheduleStep> {
    let early = steps.iter().filter(|step| start_time(step) < end);
    early.cloned().collect()
}

/// Returns one step of each fault type, ordered by how likely it is to have caused the anomaly. The
/// fault that began last before `found_at` comes first.
pub(super) fn suspect_steps(steps: &[ScheduleStep], found_at: Duration) -> Vec<ScheduleStep> {
    let (early, late): (Vec<&ScheduleStep>, Vec<&ScheduleStep>) =
        steps.iter().partition(|s| start_time(s) < found_at);
    let mut suspects: Vec<ScheduleStep> = Vec::new();
    for step in early.into_iter().rev().chain(late) {
        if suspects
            .iter()
            .all(|known| known.act.fault() != step.act.fault())
        {
            suspects.push(step.clone());
        }
    }
    suspects
}

/// Halves the duration of a plan, unless that leaves too little time after its last fault. A plan whose
/// steps wait for events begins with the whole duration of the recorded run.
pub(super) fn halve_time(plan: &Plan) -> Option<Plan> {
    let time = round_down_to_ms(plan.time.0 / 2);
    let steps = plan.nemesis.schedule.iter();
    let healed_at = steps.map(|step| start_time(step) + step.hold.0).max();
    (time.0 >= healed_at.unwrap_or_default() + TAIL).then(|| Plan {
        time,
        ..plan.clone()
    })
}

pub(super) fn divide_hold(plan: &Plan, step: usize, divisor: u32) -> Option<Plan> {
    let mut plan = plan.clone();
    let step = plan.nemesis.schedule.get_mut(step)?;
    step.hold = round_down_to_ms(step.hold.0 / divisor);
    (step.hold.0 >= HOLD_MIN).then_some(plan)
}

/// Removes the node at index `node` from the fault of the schedule step at index `step`. Returns
/// `None` if that node cannot be removed, for example because it is the only one.
pub(super) fn without_node(plan: &Plan, step: usize, node: usize) -> Option<Plan> {
    let mut plan = plan.clone();
    let step = plan.nemesis.schedule.get_mut(step)?;
    let StepAction::Given { injection } = &mut step.act else {
        return None;
    };
    // Removing a node would not change a fault on links, whose `nodes` merely lists the ends of
    // those links.
    if injection.nodes.len() < 2 || !injection.links.is_empty() {
        return None;
    }
    let old_names = injection.nodes.join(",");
    let node = (node < injection.nodes.len()).then(|| injection.nodes.remove(node))?;
    if let Some(Json::Object(pids)) = injection.detail.get_mut("pids") {
        pids.remove(&*node);
    }
    injection.what = injection
        .what
        .replace(&old_names, &injection.nodes.join(","));
    Some(plan)
}

/// Shrinks the cluster by two nodes. Returns `None` if that is impossible, for example because a
/// fault would have no node left.
pub(super) fn remove_two_nodes(plan: &Plan) -> Option<Plan> {
    // Removing two keeps an odd cluster size odd.
    let nodes = plan.nodes.checked_sub(2).filter(|n| *n >= NODES_MIN)?;
    let mut plan = plan.clone();
    plan.nodes = nodes;
    // If the target defines node groups of fixed sizes, it ignores `nodes`, and the cluster cannot
    // shrink. Nor can one with a spare, whose name would change.
    if all_node_names(&plan).len() != nodes {
        return None;
    }
    let removed: Vec<NodeId> = [nodes + 1, nodes + 2]
        .map(|n| NodeId::from(format!("n{n}")))
        .into();
    for step in &mut plan.nemesis.schedule {
        let StepAction::Given { injection } = &mut step.act else {
            return None;
        };
        let had_links = !injection.links.is_empty();
        injection.nodes.retain(|node| !removed.contains(node));
        let stays = |(a, b): &(NodeId, NodeId)| !removed.contains(a) && !removed.contains(b);
        injection.links.retain(stays);
        if let Some(Json::Object(pids)) = injection.detail.get_mut("pids") {
            pids.retain(|node, _| !removed.iter().any(|removed| **removed == **node));
        }
        if injection.nodes.is_empty() || (had_links && injection.links.is_empty()) {
            return None;
        }
        injection.what = format!("{} (without {})", injection.what, removed.join(","));
    }
    Some(plan)
}

pub(super) fn halve_clients(plan: &Plan) -> Option<Plan> {
    let clients = plan.clients / 2;
    (clients >= CLIENTS_MIN).then(|| Plan {
        clients,
        ..plan.clone()
    })
}

pub(super) fn halve_rate(plan: &Plan) -> Option<Plan> {
    let rate = (plan.rate / 2.0).round();
    (rate >= RATE_MIN).then(|| Plan {
        rate,
        ..plan.clone()
    })
}

/// Workload options that each set the fraction of operations that are of one kind. Readers stay:
/// without their evidence, each trial of the saved failure would use up its overtime.
const SHARE_OPTIONS: [&str; 8] = [
    "cas_share",
    "try_share",
    "renew_share",
    "reenter_share",
    "stranger_share",
    "long_share",
    "abandon_share",
    "split_share",
];

/// Returns one candidate plan for each entry of `SHARE_OPTIONS` that the workload accepts. In each
/// plan that option is 0, which disables one kind of operation.
pub(super) fn without_operation_kinds(
    plan: &Plan,
    is_valid: impl Fn(&Plan) -> bool,
) -> Vec<(String, Plan)> {
    let disable = |share: &str| {
        if plan.workload.own_options()[share].as_f64() == Some(0.0) {
            return None;
        }
        let mut change = serde_json::Map::new();
        change.insert(share.to_owned(), Json::from(0));
        let smaller = Plan {
            workload: plan.workload.with_options(&change).ok()?,
            ..plan.clone()
        };
        is_valid(&smaller).then(|| (share.to_owned(), smaller))
    };
    SHARE_OPTIONS.into_iter().filter_map(disable).collect()
}

/// The plan in which these options of the workload have their defaults.
pub(super) fn with_default_options(plan: &Plan, keys: &[&str]) -> Option<Plan> {
    Some(Plan {
        workload: plan.workload.without_options(keys).ok()?,
        ..plan.clone()
    })
}

/// Repeats a recorded step on other nodes, `gap` apart, until every node has been affected.
pub(super) fn rotate_over_nodes(
    step: &ScheduleStep,
    nodes: &[NodeId],
    gap: Duration,
) -> Option<Vec<ScheduleStep>> {
    let StepAction::Given { injection } = &step.act else {
        return None;
    };
    let turns: Vec<Injection> = (0..nodes.len())
        .map(|offset| rotate_nodes(injection, nodes, offset))
        .collect();
    let mut missed: BTreeSet<NodeId> = nodes.iter().cloned().collect();
    let (mut steps, mut at) = (Vec::new(), gap);
    while !missed.is_empty() {
        let new = |turn: &&Injection| affected_nodes(turn, nodes).intersection(&missed).count();
        // Greedy set cover. `max_by_key` returns the last maximum, so `rev` prefers the first.
        let best = turns.iter().rev().max_by_key(new)?;
        // No rotation reaches the remaining nodes.
        if new(&best) == 0 {
            return None;
        }
        missed = &missed - &affected_nodes(best, nodes);
        steps.push(ScheduleStep {
            start: StepStart::At(HumanDuration(at)),
            hold: step.hold,
            act: StepAction::Given {
                injection: best.clone(),
            },
        });
        at += step.hold.0 + gap;
    }
    Some(steps)
}

/// Returns the nodes that a fault isolates from most other nodes. If it isolates none, returns all
/// nodes that it was injected into.
fn affected_nodes(injection: &Injection, nodes: &[NodeId]) -> BTreeSet<NodeId> {
    let out = cut_off(&injection.links, nodes);
    match out.is_empty() {
        true => injection.nodes.iter().cloned().collect(),
        false => out.into_iter().collect(),
    }
}

/// Returns the injection with each node replaced by the one `offset` positions later in `nodes`,
/// wrapping around at the end.
fn rotate_nodes(injection: &Injection, nodes: &[NodeId], offset: usize) -> Injection {
    let substitute = |node: &str| {
        let index = nodes.iter().position(|known| **known == *node)?;
        nodes.get((index + offset) % nodes.len()).cloned()
    };
    let renamed = |node: &NodeId| substitute(node).unwrap_or_else(|| node.clone());
    Injection {
        fault: injection.fault.clone(),
        nodes: injection.nodes.iter().map(renamed).collect(),
        links: (injection.links.iter())
            .map(|(from, to)| (renamed(from), renamed(to)))
            .collect(),
        what: rename_in_text(&injection.what, &substitute),
        detail: rename_in_json(&injection.detail, &substitute),
    }
}

type NodeSubstitution<'a> = dyn Fn(&str) -> Option<NodeId> + 'a;

/// Renames nodes in a text, where their names are whole words.
fn rename_in_text(text: &str, substitute: &NodeSubstitution<'_>) -> String {
    let is_part = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == '-';
    let (mut renamed, mut rest) = (String::new(), text);
    while !rest.is_empty() {
        let word = rest.find(|c| !is_part(c)).unwrap_or(rest.len());
        let (name, tail) = rest.split_at(word);
        renamed.push_str(substitute(name).as_deref().unwrap_or(name));
        let between = tail.find(is_part).unwrap_or(tail.len());
        let (between, tail) = tail.split_at(between);
        renamed.push_str(between);
        rest = tail;
    }
    renamed
}

/// Renames nodes in JSON, both keys and values.
fn rename_in_json(value: &Json, substitute: &NodeSubstitution<'_>) -> Json {
    let name =
        |text: &String| substitute(text).map_or_else(|| text.clone(), |node| node.to_string());
    match value {
        Json::String(text) => Json::String(name(text)),
        Json::Array(items) => items
            .iter()
            .map(|item| rename_in_json(item, substitute))
            .collect(),
        Json::Object(map) => {
            let renamed = map
                .iter()
                .map(|(k, v)| (name(k), rename_in_json(v, substitute)));
            Json::Object(renamed.collect())
        }
        plain => plain.clone(),
    }
}

/// Delta debugging (Zeller and Hildebrandt's ddmin), testing complements only: splits the elements
/// into `parts`, and tries to remove each part in turn.
#[derive(Clone, Debug)]
pub(super) struct Ddmin<T> {
    kept: Vec<T>,
    parts: usize,
    next: usize,
    /// How many parts in a row could not be removed.
    rejected: usize,
}

impl<T: Clone> Ddmin<T> {
    /// The complete set of `items` must reproduce the failure.
    pub(super) fn new(items: Vec<T>) -> Self {
        Self {
            kept: items,
            parts: 2,
            next: 0,
            rejected: 0,
        }
    }

    /// The next subset to try; `None` if no single element can be removed.
    pub(super) fn next_subset(&self) -> Option<Vec<T>> {
        let count = self.kept.len();
        if count < 2 || self.rejected >= self.parts {
            return None;
        }
        // Part `i` is `i * count / parts .. (i + 1) * count / parts`, so sizes differ by at most one.
        let (from, to) = (self.next * count, (self.next + 1) * count);
        let removed = (from / self.parts)..(to / self.parts);
        let rest = self.kept.iter().enumerate();
        let rest = rest.filter(|(i, _)| !removed.contains(i));
        Some(rest.map(|(_, item)| item.clone()).collect())
    }

    /// Records that the proposed subset reproduces the failure.
    pub(super) fn accept_subset(&mut self) {
        if let Some(proposed) = self.next_subset() {
            self.kept = proposed;
            // One part was removed, so reduce the number of parts by one, which keeps their size.
            // There must not be more parts than elements.
            let most = self.kept.len().max(2);
            self.parts = (self.parts - 1).clamp(2, most);
            self.next %= self.parts;
            self.rejected = 0;
        }
    }

    /// Records that the proposed subset does not reproduce the failure.
    pub(super) fn reject_subset(&mut self) {
        self.next = (self.next + 1) % self.parts;
        self.rejected += 1;
        // No part can be removed, so halve their size. With single elements, `next_subset` ends
        // the search, and the result is 1-minimal.
        if self.rejected >= self.parts && self.parts < self.kept.len() {
            self.parts = (self.parts * 2).min(self.kept.len());
            (self.next, self.rejected) = (0, 0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::suite::{self, Catalogue, Overrides, SuiteSource};
    use serde_json::json;

    fn plan(steps: Json) -> Plan {
        let overrides = Overrides {
            only: Some("all-faults".into()),
            ..Overrides::default()
        };
        let source = SuiteSource::BuiltIn("paxos");
        let plans = suite::load(&source, &Catalogue::built_in(), &overrides);
        let mut plan = plans.unwrap().remove(0);
        plan.nemesis.faults.clear();
        plan.nemesis.schedule = serde_json::from_value(steps).unwrap();
        plan
    }

    fn given(at: &str, nodes: &[&str], links: &[(&str, &str)]) -> Json {
        let pids: serde_json::Map<_, _> =
            nodes.iter().map(|n| ((*n).to_owned(), json!(1))).collect();
        json!({"at": at, "hold": "1s", "injection": {
            "fault": "kill", "nodes": nodes, "links": links, "what": "kill",
            "detail": {"pids": pids}}})
    }

    #[test]
    fn a_run_is_halved_while_its_faults_still_fit() {
        let step =
            json!({"at": "1s", "hold": "1s", "type": "partition", "await": {"system": "serves"}});
        let mut first = plan(json!([step]));
        first.time = HumanDuration::millis(22_000);
        let plans = std::iter::successors(Some(first), halve_time);
        let times = Vec::from_iter(plans.map(|plan| plan.time.0.as_millis()));
        assert_eq!(times, [22_000, 11_000, 5_500]);
    }

    fn times(plan: &Plan) -> Vec<u128> {
        plan.nemesis
            .schedule
            .iter()
            .map(|s| start_time(s).as_millis())
            .collect()
    }

    #[test]
    fn gaps_are_shortened_and_overlaps_preserved() {
        let plan = plan(json!([
            given("5s", &["n1"], &[]),
            given("5500ms", &["n2"], &[]),
            given("9s", &["n3"], &[]),
            given("10100ms", &["n3"], &[]),
        ]));
        let all = plan.nemesis.schedule.clone();
        let short = with_steps(&plan, &all, Duration::from_millis(300));
        assert_eq!(times(&short), [300, 800, 2100, 3200]);
        assert_eq!(short.time, HumanDuration::millis(3200 + 1000 + 1500));
        let one = with_steps(&plan, &all[2..3], Duration::from_millis(300));
        assert_eq!(times(&one), [300]);
        let long = with_steps(&plan, &all, Duration::from_secs(60));
        assert_eq!(times(&long), times(&plan));
        assert_eq!(steps_before(&all, Duration::from_secs(9)).len(), 2);
    }

    #[test]
    fn each_reduction_takes_one_thing_and_ends() {
        let plan = plan(json!([given("1s", &["n1", "n5"], &[])]));
        let fewer = without_node(&plan, 0, 1).unwrap();
        let left = json!(fewer.nemesis.schedule[0]);
        assert_eq!(left["injection"]["nodes"], json!(["n1"]));
        assert_eq!(left["injection"]["detail"]["pids"], json!({"n1": 1}));
        assert_eq!(without_node(&fewer, 0, 0), None);
        let small = remove_two_nodes(&plan).unwrap();
        assert_eq!((small.nodes, remove_two_nodes(&small)), (3, None));
        let mut halves = 0;
        let mut short = plan.clone();
        while let Some(half) = divide_hold(&short, 0, 2) {
            (short, halves) = (half, halves + 1);
        }
        assert_eq!(
            (halves, short.nemesis.schedule[0].hold),
            (5, HumanDuration::millis(31))
        );
        let mut few = plan;
        while let Some(half) = halve_clients(&few).or_else(|| halve_rate(&few)) {
            few = half;
        }
        assert_eq!((few.clients, few.rate), (2, 25.0));
    }

    #[test]
    fn nodes_are_not_removed_if_a_fault_would_become_empty() {
        assert_eq!(
            remove_two_nodes(&plan(json!([given("1s", &["n4"], &[])]))),
            None
        );
        let cut = given("1s", &["n1", "n4"], &[("n1", "n4")]);
        assert_eq!(remove_two_nodes(&plan(json!([cut]))), None);
    }

    #[test]
    fn only_supported_share_options_are_set() {
        let plan = plan(json!([]));
        let kinds = without_operation_kinds(&plan, |plan| {
            let options = plan.workload.own_options().as_object().unwrap();
            options.contains_key("cas_share")
        });
        assert_eq!(kinds.len(), 1);
        assert_eq!(kinds[0].1.workload.own_options()["cas_share"], 0);
    }

    fn nodes() -> Vec<NodeId> {
        (1..=5).map(|i| NodeId::from(format!("n{i}"))).collect()
    }

    fn step(injection: Json) -> ScheduleStep {
        let step = json!({"at": "9s", "hold": "1s", "injection": injection});
        serde_json::from_value(step).unwrap()
    }

    fn descriptions(steps: &[ScheduleStep]) -> Vec<String> {
        let describe = |step: &ScheduleStep| match &step.act {
            StepAction::Given { injection } => injection.what.clone(),
            StepAction::Drawn(_) => String::new(),
        };
        steps.iter().map(describe).collect()
    }

    #[test]
    fn a_fault_is_aimed_at_each_node_in_turn() {
        let kill = step(json!({"fault": "kill", "nodes": ["n1", "n3"], "links": [],
            "what": "kill n1,n3", "detail": {"pids": {"n1": 1, "n3": 3}}}));
        let steps = rotate_over_nodes(&kill, &nodes(), Duration::from_millis(300)).unwrap();
        assert_eq!(
            descriptions(&steps),
            ["kill n1,n3", "kill n2,n4", "kill n3,n5"]
        );
        let second = json!(steps[1]);
        assert_eq!(second["at"], "1600ms");
        assert_eq!(second["injection"]["nodes"], json!(["n2", "n4"]));
        assert_eq!(
            second["injection"]["detail"],
            json!({"pids": {"n2": 1, "n4": 3}})
        );
    }

    #[test]
    fn a_partition_hits_those_that_it_cuts_off() {
        let (small, large) = (["n1", "n2"], ["n3", "n4", "n5"]);
        let pairs = small.iter().flat_map(|a| large.map(|b| [[*a, b], [b, *a]]));
        let links: Vec<[&str; 2]> = pairs.flatten().collect();
        let cut = step(
            json!({"fault": "partition", "nodes": nodes(), "links": links,
            "what": "partition {n1,n2} | {n3,n4,n5}", "detail": null}),
        );
        let steps = rotate_over_nodes(&cut, &nodes(), Duration::ZERO).unwrap();
        assert_eq!(
            descriptions(&steps),
            [
                "partition {n1,n2} | {n3,n4,n5}",
                "partition {n3,n4} | {n5,n1,n2}",
                "partition {n4,n5} | {n1,n2,n3}"
            ]
        );
    }

    /// Searches the numbers below `n` for those `needed`; returns them and the number of trials.
    fn minimize(n: u32, needed: &[u32]) -> (Vec<u32>, usize) {
        let mut search = Ddmin::new((0..n).collect());
        let mut tried = 0;
        while let Some(proposed) = search.next_subset() {
            tried += 1;
            match needed.iter().all(|number| proposed.contains(number)) {
                true => search.accept_subset(),
                false => search.reject_subset(),
            }
        }
        (search.kept, tried)
    }

    #[test]
    fn ddmin_keeps_exactly_the_needed_elements() {
        for needed in [&[17][..], &[0, 19], &[3, 4, 5], &[0, 7, 13, 19]] {
            let (left, tried) = minimize(20, needed);
            assert_eq!(left, needed);
            assert!(tried <= 60, "{needed:?} took {tried}");
        }
    }

    #[test]
    fn one_of_many_is_found_by_halving() {
        for needed in 0..64 {
            let (left, tried) = minimize(64, &[needed]);
            assert_eq!(left, [needed]);
            assert!(tried <= 14, "{needed} took {tried}");
        }
    }

    #[test]
    fn ddmin_keeps_a_set_that_is_already_minimal() {
        let all: Vec<u32> = (0..9).collect();
        assert_eq!(minimize(9, &all).0, all);
        assert_eq!(minimize(1, &[0]).0, [0]);
    }
}
