//! The gaps that no checker can see, because they follow from the plan.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::Value as Json;
use tribunal_nemesis::FaultRequirement;
use tribunal_nemesis::fault::Requirement;
use tribunal_nemesis::schedule::{FaultPlan, ScheduleStep};
use tribunal_results::history::fault::Shortfall;
use tribunal_results::history::fault_type::FaultType;
use tribunal_results::history::points::uncovered_figure;
use tribunal_results::report::text::counted;
use tribunal_results::text::join;
use tribunal_results::verdict::active_faults::{ACTIVE_AT_THE_END, ActiveFaults};
use tribunal_results::verdict::attempts::AttemptTally;
use tribunal_results::verdict::gap::{Gap, GapKind};
use tribunal_results::verdict::gap_tally::FAULT_LIST;
use tribunal_results::verdict::gates::GateOutcome;
use tribunal_results::{Evidence, Nanos, OperationKind, Verdict};

use crate::program::clock::nanos;
use crate::suite::operators::label_command;
use crate::suite::plan::{Plan, WorkloadType, client_nodes};

/// The work that a run should get done, even on a busy machine.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WorkGoal {
    pub(crate) operations: u64,
    time: Nanos,
}

impl WorkGoal {
    /// A high rate only means "as fast as possible".
    const OPERATIONS_MAX: u64 = 1_000;

    /// `None` if the rate does not say how many operations succeed, or the machine is emulated.
    pub(crate) fn of(plan: &Plan) -> Option<Self> {
        let is_paced = !plan.takes_locks() && plan.workload.kind() != WorkloadType::TestTemplate;
        (is_paced && plan.deterministic.is_none()).then(|| Self {
            operations: Self::OPERATIONS_MAX.min((plan.rate * plan.time.0.as_secs_f64()) as u64),
            time: nanos(plan.time.0),
        })
    }

    pub(crate) const fn is_starved(self, successes: u64, stalled: Nanos) -> bool {
        successes < self.operations / 2 && stalled > self.time / 10
    }
}

/// The gaps for what the plan asked for but the finished run did not test or measure.
pub(super) fn find_plan_gaps(
    plan: &Plan,
    evidence: &Evidence,
    evidence_verdict: &Verdict,
    gates: &[GateOutcome],
) -> Vec<Gap> {
    let mut gaps = Vec::new();
    for goal in plan.nemesis.coverage_goals() {
        // The figure is absent if the number of uncovered points is unknown.
        let uncovered_points = evidence_verdict.figures.get(&uncovered_figure(&goal.label));
        let is_covered = uncovered_points.and_then(Json::as_u64) == Some(0);
        if goal.is_required && !is_covered {
            let text = format!("{} lacks the required coverage", goal.label);
            gaps.push(Gap::new(GapKind::UncoveredPoints, text).required());
        }
    }
    for gate in gates.iter().filter(|gate| gate.met.is_none()) {
        let text = format!("the metric of a gate was not measured: {}", gate.words());
        gaps.push(Gap::new(GapKind::UnmeasuredGate, text).required());
    }
    let took_effect = |fault: &str| evidence.faults_bitten.contains_key(fault);
    gaps.extend(find_unavailable_faults(plan, took_effect));
    gaps.extend(find_unused_faults(
        plan,
        evidence,
        &evidence_verdict.active_faults,
    ));
    gaps.extend(find_failed_work(plan, evidence, &evidence_verdict.attempts));
    gaps.extend(find_static_gaps(plan));
    gaps.extend(find_skipped_steps(plan, evidence));
    gaps.extend(find_blind_failovers(plan, evidence_verdict));
    gaps.extend(find_starvation(plan, evidence));
    gaps
}

/// The gap of a run that did too little work because this machine was busy.
fn find_starvation(plan: &Plan, evidence: &Evidence) -> Option<Gap> {
    // Failed operations count as work, since a follower's refusal costs this machine as much as a
    // success.
    let answered = evidence.total.ok + evidence.total.fail;
    let stalled = evidence.stood_still + evidence.waited_for_processor;
    if !WorkGoal::of(plan)?.is_starved(answered, stalled) {
        return None;
    }
    let text = "this machine was busy, and under half of the planned operations succeeded";
    Some(Gap::new(GapKind::Unchecked, text).with_subject("busy machine"))
}

/// The gaps that every run of the plan has, whatever the system does.
pub(crate) fn find_static_gaps(plan: &Plan) -> impl Iterator<Item = Gap> {
    let unused_reads = plan.lacks_cross_node_reads().then(|| {
        let text = "`cross_node_reads` has no effect with this workload and target";
        Gap::new(GapKind::Unchecked, text).with_subject("cross-node reads")
    });
    let gaps = [
        find_fixed_members(plan),
        unused_reads,
        find_uncancelled_updates(plan),
        find_spared_logins(plan),
    ];
    gaps.into_iter().flatten()
}

fn find_spared_logins(plan: &Plan) -> Option<Gap> {
    let steps = plan.nemesis.schedule.iter();
    let mut scheduled = steps.filter_map(ScheduleStep::drawn_fault);
    let are_spared = plan.nemesis.faults.iter().any(FaultPlan::spares_logins)
        || scheduled.any(|fault| fault.spares_logins());
    (are_spared && plan.shape().client.has_adapter).then(|| {
        let text = "`lose-reply` spares logins, so a client that hangs in one goes unnoticed";
        // Saved failures compare the gaps of the more specific kinds, and older ones have struck no login.
        Gap::new(GapKind::Other, text)
            .with_subject("spared logins")
            .with_remedy("set `recovery` above the client's login timeout, and leave `logins` on")
    })
}

/// The driver keeps one object free of cancelled updates, which could explain a loss.
fn find_uncancelled_updates(plan: &Plan) -> Option<Gap> {
    let settings = plan.workload.settings();
    let (update, option, count, needed) = match plan.workload.kind() {
        WorkloadType::Bank => (OperationKind::Transfer, "accounts", settings.accounts?, 3),
        WorkloadType::Counter => (OperationKind::Increment, "objects", settings.objects?, 2),
        WorkloadType::Queue => (OperationKind::Dequeue, "keys", settings.keys?, 2),
        _ => return None,
    };
    (count < needed && plan.client_uses().cancels(update.name())).then(|| {
        let text = format!(
            "no `{}` is cancelled, since that could hide a loss",
            update.name()
        );
        Gap::new(GapKind::Unchecked, text)
            .with_subject("cancelled updates")
            .with_remedy(format!("set `{option}` to {needed} or more"))
    })
}

/// The commands and changes whose last try failed, and the commands that never ran.
fn find_failed_work(plan: &Plan, evidence: &Evidence, tally: &AttemptTally) -> Vec<Gap> {
    // Only what a run has chosen itself is retried after the last recovery.
    let mut steps = plan.nemesis.schedule.iter();
    let has_retries = !plan.nemesis.faults.is_empty() || steps.any(|it| it.drawn_fault().is_some());
    let failed = tally.0.iter().filter_map(|(label, counts)| {
        let (error, tries) = (
            counts.last_error.as_ref()?,
            counted(counts.failed, "attempt"),
        );
        let gap = match counts.last_ok {
            None => Gap::new(
                GapKind::UnusedFault,
                format!("{label} never worked in {tries}: {error}"),
            )
            .required_if(has_retries),
            Some(_) if !has_retries => return None,
            Some(time) => {
                let time = Duration::from_nanos(time);
                let text = format!(
                    "{label} worked until {time:.1?}, but not after the last recovery: {error}"
                );
                Gap::new(GapKind::Hazard, text)
            }
        };
        Some(gap.with_subject(label))
    });
    let untried = plan
        .command_labels()
        .into_iter()
        .filter(|it| !tally.0.contains_key(it));
    // A run retries its random commands at the end, so these have found no node to run on.
    let random = plan
        .nemesis
        .faults
        .iter()
        .filter(|it| it.fault_type() == FaultType::Command);
    let random = random.map(label_command).collect::<BTreeSet<_>>();
    let reason = evidence.skip_reasons.get(FaultType::Command.name());
    let untried = untried.map(|label| {
        let is_required = random.contains(&label);
        let mut gap = untried_command_gap(label).required_if(is_required);
        gap.text.extend(reason.map(|it| format!(": {it}")));
        gap
    });
    failed.chain(untried).collect()
}

pub(crate) fn untried_command_gap(label: String) -> Gap {
    Gap::new(GapKind::UnusedFault, format!("{label} was not tried")).with_subject(label)
}

/// Says how to let `auto` change the members of a suite that describes such changes.
pub(crate) fn find_fixed_members(plan: &Plan) -> Option<Gap> {
    let is_listed = plan
        .nemesis
        .kinds()
        .filter_map(|it| plan.nemesis.fault(it))
        .any(|it| it.requires() == Some(Requirement::Members));
    let shape = plan.shape().members?;
    (plan.nemesis.has_auto_faults() && !shape.has_join() && !is_listed).then(|| {
        Gap::new(GapKind::UnusedFault, "`auto` changes no members")
            .with_subject(FIXED_MEMBERS)
            .with_remedy("set `members.join` to the command of a node that joins without data")
    })
}

/// The subject of the gap of [`find_fixed_members`].
pub(crate) const FIXED_MEMBERS: &str = "members";

/// A gap if steps of the schedule wait for a failover although the leader is unknown. Such a step may
/// strike only a follower, and its `fails-over` condition then holds without any failover.
fn find_blind_failovers(plan: &Plan, evidence_verdict: &Verdict) -> Option<Gap> {
    // Equal steps may all strike the same node, so they count once.
    let distinct_steps: BTreeSet<_> = plan
        .nemesis
        .schedule
        .iter()
        .filter(|step| step.awaits_failover())
        .map(|step| {
            step.drawn_fault()
                .map(|fault| fault.written_options().to_string())
        })
        .collect();
    // With one step for each node, one of the steps strikes the leader.
    let may_miss_leader =
        !distinct_steps.is_empty() && distinct_steps.len() < client_nodes(plan).len();
    let has_failover = evidence_verdict.outages.as_ref()?.total().failovers > 0;
    // The checker reports a missing failover only if it knows the roles of the nodes.
    let reports_missing_failover = evidence_verdict
        .gaps
        .iter()
        .any(|gap| gap.kind == GapKind::NoFailover);
    let is_leader_known = has_failover || reports_missing_failover;
    (may_miss_leader && !is_leader_known).then(|| {
        Gap::new(
            GapKind::InsufficientEvidence,
            "no leader is known, so a step that waits for a failover may have struck a follower",
        )
        .with_subject("unknown leader")
        .with_remedy("give the target a `status`, or write one step for each node")
    })
}

/// The suite has not asked for a step that `auto` has added.
fn demands_steps(plan: &Plan) -> bool {
    let mut faults = plan
        .nemesis
        .schedule
        .iter()
        .filter_map(|it| it.drawn_fault());
    plan.evidence.faults_of_each > 0 && faults.any(|it| !it.is_from_auto())
}

/// Another fault of the same type must not stand in for a step whose event never occurred.
fn find_skipped_steps(plan: &Plan, evidence: &Evidence) -> Vec<Gap> {
    let steps = plan.nemesis.schedule.iter();
    // A search plans more steps than it expects events.
    let is_drawn = |step: &ScheduleStep| {
        step.drawn_fault().is_some_and(|it| it.is_from_auto()) && !step.stops_schedule()
    };
    let awaiting = steps.filter(|step| step.has_await() && !is_drawn(step));
    let faults = BTreeSet::from_iter(awaiting.map(|step| step.act.fault()));
    let to_gap = |fault| {
        let text = format!(
            "a step of `{fault}` was skipped: {}",
            evidence.skip_reasons.get(fault)?
        );
        let mut gap = Gap::new(GapKind::UnusedFault, text).with_subject("awaited event");
        gap.is_required = demands_steps(plan);
        Some(gap)
    };
    faults.into_iter().filter_map(to_gap).collect()
}

/// Whether the gap says that a fault has ended before the event which the suite has asked for.
pub(super) fn is_missing_reaction(plan: &Plan, gap: &Gap) -> bool {
    let mut steps = plan.nemesis.schedule.iter();
    demands_steps(plan)
        && steps.any(|it| {
            gap.subject == Some(Shortfall::Incomplete.subject(it.act.fault())) && it.has_until()
        })
}

/// What the machine must provide for a fault that the suite itself lists.
fn listed_requirement(plan: &Plan, entry: &FaultPlan) -> Option<FaultRequirement> {
    let fault = plan.nemesis.fault(&entry.fault)?;
    fault
        .needs(&entry.options)
        .filter(|_| !entry.is_from_auto())
}

/// The faults of the suite's own list that need the FUSE layer.
pub(crate) fn listed_disk_faults(plan: &Plan) -> impl Iterator<Item = &str> {
    plan.nemesis
        .faults
        .iter()
        .filter(move |entry| listed_requirement(plan, entry) == Some(FaultRequirement::Disk))
        .map(|entry| entry.fault.as_str())
}

/// A gap for the disk faults that the `auto` selection had to leave out. It is required if the suite
/// also lists a disk fault by name, and `is_tested` is false for that fault.
pub(crate) fn find_unavailable_faults(
    plan: &Plan,
    is_tested: impl Fn(&str) -> bool,
) -> Option<Gap> {
    let omitted_by_auto = plan
        .nemesis
        .faults
        .iter()
        .find_map(|entry| entry.auto_lacks.as_ref())?;
    if plan.deterministic.is_some() {
        let text = format!(
            "`auto` injects no disk faults in the deterministic machine: {}",
            join(omitted_by_auto, ", ")
        );
        return Some(
            Gap::new(GapKind::UnavailableFault, text)
                .with_remedy("also run without `deterministic`"),
        );
    }
    let mut listed_but_untested: Vec<&str> = listed_disk_faults(plan)
        .filter(|fault| !is_tested(fault))
        .collect();
    listed_but_untested.dedup();
    let unavailable = listed_but_untested
        .iter()
        .copied()
        .chain(omitted_by_auto.iter().map(String::as_str));
    let text = format!(
        "disk faults are unavailable on this machine: {}",
        join(unavailable, ", ")
    );
    let remedy =
        "they need access to /dev/fuse, and root or user namespaces; see `tribunal doctor`";
    Some(
        Gap::new(GapKind::UnavailableFault, text)
            .with_remedy(remedy)
            .required_if(!listed_but_untested.is_empty()),
    )
}

/// Names the faults about which the run says nothing. Without `auto`, the checker `evidence` demands
/// each of them. With it, a run has no time for all, and needs only one that took effect.
fn find_unused_faults(plan: &Plan, evidence: &Evidence, active: &ActiveFaults) -> Vec<Gap> {
    let mut gaps = Vec::new();
    let is_unused = |fault: &&str| !evidence.faults_bitten.contains_key(*fault);
    if plan.nemesis.has_auto_faults() {
        if evidence.faults_bitten.is_empty() {
            let text = "there is not enough evidence: faults that took effect: 0 (min 1)";
            gaps.push(
                Gap::new(GapKind::InsufficientEvidence, text)
                    .with_scenario_remedy("raise `time`")
                    .required(),
            );
        }
        for (fault, reason) in &evidence.skip_reasons {
            let mut entries = plan
                .nemesis
                .faults
                .iter()
                .filter(|entry| entry.fault == *fault);
            if is_unused(&fault.as_str())
                && entries.any(|entry| listed_requirement(plan, entry).is_some())
            {
                let text =
                    format!("the suite lists {fault}, which could not be injected: {reason}");
                gaps.push(Gap::new(GapKind::InsufficientEvidence, text).required());
            }
        }
    }
    let unused = plan.nemesis.kinds().filter(is_unused);
    let (idle, missing): (Vec<_>, Vec<_>) =
        unused.partition(|fault| evidence.faults_idle.contains_key(*fault));
    let (unhealed, missing) =
        (missing.into_iter()).partition(|fault| active.0.contains_key(*fault));
    let search = plan
        .nemesis
        .has_auto_faults()
        .then_some("`tribunal search` tries them all");
    for (label, faults, remedy) in [
        ("not injected", missing, search),
        ("without effect", idle, None),
        (ACTIVE_AT_THE_END, unhealed, None),
    ] {
        if !faults.is_empty() {
            let text = format!("{label}: {}", faults.join(", "));
            let mut gap = Gap::new(GapKind::UnusedFault, text).with_subject(FAULT_LIST);
            gap.remedy = remedy.map(str::to_owned);
            gaps.push(gap);
        }
    }
    gaps
}

/// The subject of [`unproxied_gap`].
pub(crate) const UNPROXIED_PORT: &str = "unproxied port";

/// The kind of a required gap keeps other runs of a search from outvoting it.
fn side_channel_gap(text: String, is_required: bool) -> Gap {
    let kind = if is_required {
        GapKind::UnusedFault
    } else {
        GapKind::Unchecked
    };
    Gap::new(kind, text).required_if(is_required)
}

/// Nodes may talk through `port`, which only the switch would carry.
pub(crate) fn unproxied_gap(port: &str, is_required: bool) -> Gap {
    let remedy = if is_required {
        "faults of links reach it only with `fabric: switch`, whose requirements `tribunal doctor` checks; if nodes use only their proxies, state `fabric: proxy`"
    } else {
        "if nodes talk that way, set `fabric: switch`, so that faults of links reach it"
    };
    side_channel_gap(port.to_owned(), is_required)
        .with_subject(UNPROXIED_PORT)
        .with_remedy(remedy)
}

/// Nodes may talk through `endpoint`, a Unix socket or a named pipe.
pub(crate) fn local_traffic_gap(endpoint: &str, is_required: bool) -> Gap {
    let text = format!("{endpoint}; faults of links cannot reach Unix sockets or pipes");
    side_channel_gap(text, is_required)
        .with_subject("local traffic")
        .with_remedy("if nodes talk that way, let them use TCP or UDP, or list only other faults")
}

/// A proxy that also serves healthy links must complete every handshake.
pub(crate) fn shared_listener_gap() -> Gap {
    Gap::new(GapKind::UnusedFault, "a `connect` across a partition succeeded at the node's shared proxy, so a missing connect timeout was not tested")
        .with_subject("hanging connect")
        .with_remedy("with `fabric: switch`, it hangs")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_spared_logins_of_an_adapter_are_a_gap() {
        for (nemesis, has_gap) in [
            ("faults: [{ type: lose-reply }]", false),
            ("faults: [{ type: lose-reply, logins: false }]", true),
            (
                "schedule: [{ at: 1s, type: lose-reply, logins: false }]",
                true,
            ),
        ] {
            let plan = Plan::from_yaml(&format!(
                "{{ target: {{ type: command, options: {{ command: [db], client: {{ adapter: [client] }} }} }},
                    workload: {{ type: register }}, nemesis: {{ {nemesis} }} }}"
            ));
            let is_reported = find_static_gaps(&plan).any(|gap| gap.text.contains("login"));
            assert_eq!(is_reported, has_gap, "{nemesis}");
        }
    }
}
