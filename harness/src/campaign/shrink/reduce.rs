//! Makes smaller plans from a plan. Trials decide whether they still show the anomaly.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::Value as Json;
use tribunal_nemesis::Injection;
use tribunal_nemesis::network::cut_off;
use tribunal_nemesis::schedule::{ScheduleStep, StepAction, StepStart};
use tribunal_results::NodeId;
use tribunal_results::options::HumanDuration;

use crate::suite::plan::{Plan, node_names};

/// Faults are not made shorter than this.
const HOLD_MIN: Duration = Duration::from_millis(20);
/// With fewer, no client reads what another one wrote.
const CLIENTS_MIN: usize = 2;
const NODES_MIN: usize = 3;
/// In operations per second.
const RATE_MIN: f64 = 20.0;
/// The longest time without faults at the end of a run.
const TAIL: Duration = Duration::from_millis(1500);

/// The plan with these faults only, with at most `gap` before each without any fault, and an early
/// end. If a step waits for an event, all times stay.
pub(super) fn with_steps(plan: &Plan, steps: &[ScheduleStep], gap: Duration) -> Plan {
    let mut plan = plan.clone();
    plan.nemesis.schedule = steps.to_vec();
    let all_timed = steps.iter().all(|s| matches!(s.start, StepStart::At(_)));
    if !all_timed || steps.is_empty() {
        return plan;
    }
    let steps = &mut plan.nemesis.schedule;
    steps.sort_by_key(begins);
    // When all earlier faults are healed (in the old time), and how much time was removed.
    let (mut over, mut removed) = (Duration::ZERO, Duration::ZERO);
    for step in steps.iter_mut() {
        let at = begins(step);
        let quiet = at.saturating_sub(over);
        removed += quiet.saturating_sub(gap);
        over = over.max(at + step.hold.0);
        step.start = StepStart::At(whole_ms(at.saturating_sub(removed)));
        step.hold = whole_ms(step.hold.0);
    }
    let tail = plan.time.0.saturating_sub(over).min(TAIL);
    plan.time = whole_ms((over.saturating_sub(removed) + tail).min(plan.time.0));
    plan
}

/// Whole milliseconds, since people read the suite; at least one.
fn whole_ms(time: Duration) -> HumanDuration {
    HumanDuration::millis(u64::try_from(time.as_millis()).unwrap_or(u64::MAX).max(1))
}

/// When a step begins; zero if it waits for an event.
pub(in crate::campaign) fn begins(step: &ScheduleStep) -> Duration {
    match step.start {
        StepStart::At(time) => time.0,
        StepStart::When(_) => Duration::ZERO,
    }
}

pub(super) fn before(steps: &[ScheduleStep], end: Duration) -> Vec<ScheduleStep> {
    let early = steps.iter().filter(|step| begins(step) < end);
    early.cloned().collect()
}

/// The last step of each kind of fault, those that began shortly before the anomaly first.
pub(super) fn suspects(steps: &[ScheduleStep], found: Duration) -> Vec<ScheduleStep> {
    let (early, late): (Vec<&ScheduleStep>, Vec<&ScheduleStep>) =
        steps.iter().partition(|s| begins(s) < found);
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

/// Halves the time of a plan without faults. With faults, the time follows from the steps.
pub(super) fn sooner(plan: &Plan) -> Option<Plan> {
    let time = whole_ms(plan.time.0 / 2);
    (plan.nemesis.schedule.is_empty() && time.0 >= TAIL).then(|| Plan {
        time,
        ..plan.clone()
    })
}

pub(super) fn shorter(plan: &Plan, step: usize) -> Option<Plan> {
    let mut plan = plan.clone();
    let step = plan.nemesis.schedule.get_mut(step)?;
    let half = Duration::from_millis(u64::try_from(step.hold.0.as_millis() / 2).ok()?);
    (half >= HOLD_MIN).then(|| step.hold = HumanDuration(half))?;
    Some(plan)
}

pub(super) fn without_node(plan: &Plan, step: usize, node: usize) -> Option<Plan> {
    let mut plan = plan.clone();
    let step = plan.nemesis.schedule.get_mut(step)?;
    let StepAction::Given { injection } = &mut step.act else {
        return None;
    };
    // For a fault on links, `nodes` are those at the ends of its links.
    if injection.nodes.len() < 2 || !injection.links.is_empty() {
        return None;
    }
    let all = injection.nodes.join(",");
    let node = (node < injection.nodes.len()).then(|| injection.nodes.remove(node))?;
    if let Some(Json::Object(pids)) = injection.detail.get_mut("pids") {
        pids.remove(&*node);
    }
    injection.what = injection.what.replace(&all, &injection.nodes.join(","));
    Some(plan)
}

/// Removes two nodes; `None` if a fault would have no node left.
pub(super) fn fewer_nodes(plan: &Plan) -> Option<Plan> {
    let nodes = plan.nodes.checked_sub(2).filter(|n| *n >= NODES_MIN)?;
    let mut plan = plan.clone();
    plan.nodes = nodes;
    // Groups of nodes have the sizes that the target gives them.
    if node_names(&plan).len() != nodes {
        return None;
    }
    let gone: Vec<NodeId> = [nodes + 1, nodes + 2]
        .map(|n| NodeId::from(format!("n{n}")))
        .into();
    for step in &mut plan.nemesis.schedule {
        let StepAction::Given { injection } = &mut step.act else {
            return None;
        };
        let had_links = !injection.links.is_empty();
        injection.nodes.retain(|node| !gone.contains(node));
        let stays = |(a, b): &(NodeId, NodeId)| !gone.contains(a) && !gone.contains(b);
        injection.links.retain(stays);
        if let Some(Json::Object(pids)) = injection.detail.get_mut("pids") {
            pids.retain(|node, _| !gone.iter().any(|gone| **gone == **node));
        }
        if injection.nodes.is_empty() || (had_links && injection.links.is_empty()) {
            return None;
        }
        injection.what = format!("{} (without {})", injection.what, gone.join(","));
    }
    Some(plan)
}

pub(super) fn fewer_clients(plan: &Plan) -> Option<Plan> {
    let clients = plan.clients / 2;
    (clients >= CLIENTS_MIN).then(|| Plan {
        clients,
        ..plan.clone()
    })
}

pub(super) fn slower(plan: &Plan) -> Option<Plan> {
    let rate = (plan.rate / 2.0).round();
    (rate >= RATE_MIN).then(|| Plan {
        rate,
        ..plan.clone()
    })
}

/// Options that are the share of one kind of operation.
const SHARES: [&str; 9] = [
    "cas_share",
    "try_share",
    "renew_share",
    "reenter_share",
    "stranger_share",
    "long_share",
    "abandon_share",
    "split_share",
    "readers_share",
];

/// For each of these options that the workload accepts, the plan without those operations.
pub(super) fn fewer_kinds(plan: &Plan, allows: impl Fn(&Plan) -> bool) -> Vec<(String, Plan)> {
    let without = |share: &&str| {
        let mut fewer = plan.clone();
        let options = &mut fewer.workload.options;
        if options.is_null() {
            *options = Json::Object(serde_json::Map::new());
        }
        let before = options
            .as_object_mut()?
            .insert((*share).into(), Json::from(0));
        let is_less = before.is_none_or(|before| before.as_f64() != Some(0.0));
        (is_less && allows(&fewer)).then(|| ((*share).to_owned(), fewer))
    };
    SHARES.iter().filter_map(without).collect()
}

/// Repeats a recorded step on other nodes until each was hit, `gap` apart.
pub(super) fn in_turn(
    step: &ScheduleStep,
    nodes: &[NodeId],
    gap: Duration,
) -> Option<Vec<ScheduleStep>> {
    let StepAction::Given { injection } = &step.act else {
        return None;
    };
    let turns: Vec<Injection> = (0..nodes.len())
        .map(|by| rotated(injection, nodes, by))
        .collect();
    let mut missed: BTreeSet<NodeId> = nodes.iter().cloned().collect();
    let (mut steps, mut at) = (Vec::new(), gap);
    while !missed.is_empty() {
        let new = |turn: &&Injection| hit(turn, nodes).intersection(&missed).count();
        // The first of those that hit the most new nodes.
        let best = turns.iter().rev().max_by_key(new)?;
        if new(&best) == 0 {
            return None;
        }
        missed = &missed - &hit(best, nodes);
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

/// The nodes that a fault cuts off from most others, or else all of its nodes.
fn hit(injection: &Injection, nodes: &[NodeId]) -> BTreeSet<NodeId> {
    let out = cut_off(&injection.links, nodes);
    match out.is_empty() {
        true => injection.nodes.iter().cloned().collect(),
        false => out.into_iter().collect(),
    }
}

/// Replaces each node by the one `by` places further on, in a ring.
pub(in crate::campaign) fn rotated(
    injection: &Injection,
    nodes: &[NodeId],
    by: usize,
) -> Injection {
    let other = |node: &str| {
        let place = nodes.iter().position(|known| **known == *node)?;
        nodes.get((place + by) % nodes.len()).cloned()
    };
    let renamed = |node: &NodeId| other(node).unwrap_or_else(|| node.clone());
    Injection {
        fault: injection.fault.clone(),
        nodes: injection.nodes.iter().map(renamed).collect(),
        links: (injection.links.iter())
            .map(|(from, to)| (renamed(from), renamed(to)))
            .collect(),
        what: words(&injection.what, &other),
        detail: detail(&injection.detail, &other),
    }
}

type NodeSubstitution<'a> = dyn Fn(&str) -> Option<NodeId> + 'a;

/// Renames nodes in a text, where their names are whole words.
fn words(text: &str, other: &NodeSubstitution<'_>) -> String {
    let is_part = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == '-';
    let (mut renamed, mut rest) = (String::new(), text);
    while !rest.is_empty() {
        let word = rest.find(|c| !is_part(c)).unwrap_or(rest.len());
        let (name, tail) = rest.split_at(word);
        renamed.push_str(other(name).as_deref().unwrap_or(name));
        let between = tail.find(is_part).unwrap_or(tail.len());
        let (between, tail) = tail.split_at(between);
        renamed.push_str(between);
        rest = tail;
    }
    renamed
}

/// Renames nodes in JSON, both keys and values.
fn detail(value: &Json, other: &NodeSubstitution<'_>) -> Json {
    let name = |text: &String| other(text).map_or_else(|| text.clone(), |node| node.to_string());
    match value {
        Json::String(text) => Json::String(name(text)),
        Json::Array(items) => items.iter().map(|item| detail(item, other)).collect(),
        Json::Object(map) => {
            let renamed = map.iter().map(|(k, v)| (name(k), detail(v, other)));
            Json::Object(renamed.collect())
        }
        plain => plain.clone(),
    }
}

#[derive(Clone, Debug)]
pub(super) struct Ddmin<T> {
    kept: Vec<T>,
    parts: usize,
    next: usize,
    /// How many parts in a row could not be removed.
    rejected: usize,
}

impl<T: Clone> Ddmin<T> {
    /// `all` must fail.
    pub(super) fn of(all: Vec<T>) -> Self {
        Self {
            kept: all,
            parts: 2,
            next: 0,
            rejected: 0,
        }
    }

    /// The next subset to try; `None` if no single element can be removed.
    pub(super) fn propose(&self) -> Option<Vec<T>> {
        let count = self.kept.len();
        if count < 2 || self.rejected >= self.parts {
            return None;
        }
        let (from, to) = (self.next * count, (self.next + 1) * count);
        let removed = (from / self.parts)..(to / self.parts);
        let rest = self.kept.iter().enumerate();
        let rest = rest.filter(|(i, _)| !removed.contains(i));
        Some(rest.map(|(_, item)| item.clone()).collect())
    }

    /// The proposed subset fails, too.
    pub(super) fn accept(&mut self) {
        if let Some(proposed) = self.propose() {
            self.kept = proposed;
            // One part fewer, and none of them empty.
            let most = self.kept.len().max(2);
            self.parts = (self.parts - 1).clamp(2, most);
            self.next %= self.parts;
            self.rejected = 0;
        }
    }

    /// The proposed subset does not fail.
    pub(super) fn reject(&mut self) {
        self.next = (self.next + 1) % self.parts;
        self.rejected += 1;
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

    fn times(plan: &Plan) -> Vec<u128> {
        plan.nemesis
            .schedule
            .iter()
            .map(|s| begins(s).as_millis())
            .collect()
    }

    #[test]
    fn quiet_is_taken_out_and_overlap_stays() {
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
        assert_eq!(before(&all, Duration::from_secs(9)).len(), 2);
    }

    #[test]
    fn each_reduction_takes_one_thing_and_ends() {
        let plan = plan(json!([given("1s", &["n1", "n5"], &[])]));
        let fewer = without_node(&plan, 0, 1).unwrap();
        let left = json!(fewer.nemesis.schedule[0]);
        assert_eq!(left["injection"]["nodes"], json!(["n1"]));
        assert_eq!(left["injection"]["detail"]["pids"], json!({"n1": 1}));
        assert_eq!(without_node(&fewer, 0, 0), None);
        let small = fewer_nodes(&plan).unwrap();
        assert_eq!((small.nodes, fewer_nodes(&small)), (3, None));
        let mut halves = 0;
        let mut short = plan.clone();
        while let Some(half) = shorter(&short, 0) {
            (short, halves) = (half, halves + 1);
        }
        assert_eq!(
            (halves, short.nemesis.schedule[0].hold),
            (5, HumanDuration::millis(31))
        );
        let mut few = plan;
        while let Some(half) = fewer_clients(&few).or_else(|| slower(&few)) {
            few = half;
        }
        assert_eq!((few.clients, few.rate), (2, 25.0));
    }

    #[test]
    fn nobody_is_left_of_a_fault_on_a_node_that_is_gone() {
        assert_eq!(fewer_nodes(&plan(json!([given("1s", &["n4"], &[])]))), None);
        let cut = given("1s", &["n1", "n4"], &[("n1", "n4")]);
        assert_eq!(fewer_nodes(&plan(json!([cut]))), None);
    }

    #[test]
    fn only_what_the_workload_knows_is_left_out() {
        let plan = plan(json!([]));
        let kinds = fewer_kinds(&plan, |plan| {
            let options = plan.workload.options.as_object().unwrap();
            options.contains_key("cas_share")
        });
        assert_eq!(kinds.len(), 1);
        assert_eq!(kinds[0].1.workload.options["cas_share"], 0);
    }

    fn nodes() -> Vec<NodeId> {
        (1..=5).map(|i| NodeId::from(format!("n{i}"))).collect()
    }

    fn step(injection: Json) -> ScheduleStep {
        let step = json!({"at": "9s", "hold": "1s", "injection": injection});
        serde_json::from_value(step).unwrap()
    }

    fn whats(steps: &[ScheduleStep]) -> Vec<String> {
        let what = |step: &ScheduleStep| match &step.act {
            StepAction::Given { injection } => injection.what.clone(),
            StepAction::Drawn(_) => String::new(),
        };
        steps.iter().map(what).collect()
    }

    #[test]
    fn a_fault_is_aimed_at_each_node_in_turn() {
        let kill = step(json!({"fault": "kill", "nodes": ["n1", "n3"], "links": [],
            "what": "kill n1,n3", "detail": {"pids": {"n1": 1, "n3": 3}}}));
        let steps = in_turn(&kill, &nodes(), Duration::from_millis(300)).unwrap();
        assert_eq!(whats(&steps), ["kill n1,n3", "kill n2,n4", "kill n3,n5"]);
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
        let steps = in_turn(&cut, &nodes(), Duration::ZERO).unwrap();
        assert_eq!(
            whats(&steps),
            [
                "partition {n1,n2} | {n3,n4,n5}",
                "partition {n3,n4} | {n5,n1,n2}",
                "partition {n4,n5} | {n1,n2,n3}"
            ]
        );
    }

    /// Searches the numbers below `n` for those `needed`; returns them and the number of trials.
    fn minimum(n: u32, needed: &[u32]) -> (Vec<u32>, usize) {
        let mut search = Ddmin::of((0..n).collect());
        let mut tried = 0;
        while let Some(proposed) = search.propose() {
            tried += 1;
            match needed.iter().all(|number| proposed.contains(number)) {
                true => search.accept(),
                false => search.reject(),
            }
        }
        (search.kept, tried)
    }

    #[test]
    fn exactly_what_is_needed_is_left() {
        for needed in [&[17][..], &[0, 19], &[3, 4, 5], &[0, 7, 13, 19]] {
            let (left, tried) = minimum(20, needed);
            assert_eq!(left, needed);
            assert!(tried <= 60, "{needed:?} took {tried}");
        }
    }

    #[test]
    fn one_of_many_is_found_by_halving() {
        for needed in 0..64 {
            let (left, tried) = minimum(64, &[needed]);
            assert_eq!(left, [needed]);
            assert!(tried <= 14, "{needed} took {tried}");
        }
    }

    #[test]
    fn what_is_needed_as_a_whole_stays() {
        let all: Vec<u32> = (0..9).collect();
        assert_eq!(minimum(9, &all).0, all);
        assert_eq!(minimum(1, &[0]).0, [0]);
    }
}
