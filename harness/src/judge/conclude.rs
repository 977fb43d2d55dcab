//! Derives the result class of a run and its claim (the sentence that summarizes the result) from
//! the checkers' verdicts and from how the run ended.

use nix::errno::Errno;
use serde::{Deserialize, Serialize};
use tribunal_checkers::collections::watch::ENDED_SUBSCRIPTIONS;
use tribunal_checkers::consistency::convergence::UNREAD_FOLLOWERS;
use tribunal_checkers::custom::RULES;
use tribunal_results::history::fault_type::FaultType;
use tribunal_results::history::suspensions::MACHINE_STALLED;
use tribunal_results::report::text::duration;
use tribunal_results::run::{RunDir, RunInfo};
use tribunal_results::text::join;
use tribunal_results::verdict::diagnosis::Diagnosis;
use tribunal_results::verdict::gap::{
    BROKEN_MIRRORS, BROKEN_SETUP, DISTORTING_VIEW, Gap, GapKind, classify,
};
use tribunal_results::verdict::gates::{self, GateOutcome};
use tribunal_results::verdict::is_liveness_checker;
use tribunal_results::verdict::outages::NEEDS_ALL_NODES;
use tribunal_results::{Anomaly, ResultClass, RunVerdict, Signature, Validity, Verdict};
use tribunal_targets::custom::command::settings::VariedSettings;

use super::child::Judgement;
use super::pass::PassSummary;
use super::plan_gaps::{find_plan_gaps, is_missing_reaction, local_traffic_gap};
use crate::program::clock::nanos;
use crate::record;
use crate::suite::plan::{Plan, WorkloadType};

/// The checker whose verdict also holds the gaps of the run as a whole.
const EVIDENCE: &str = "evidence";
/// The reason of a run in which a fault did not do what the record says.
pub(crate) const FAULT_AUDIT: &str = "fault-audit";

/// How the execution of a run ended, before judging.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExecutionOutcome {
    pub error: Option<String>,
    /// The cause of the error, if it is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub diagnosis: Option<Diagnosis>,
    pub interrupted: bool,
    /// The anomaly at which the nodes were paused, if they were.
    pub frozen: Option<FrozenRun>,
    /// Whether the final reads were completed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_settled: bool,
    /// Why the run ended before its first fault, if the system did not work.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub broken_setup: Option<String>,
    /// The sockets and files of nodes that faults could not reach.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub link_gaps: Vec<Gap>,
    /// Whether faults of links were planned, but no node has talked to another through the fabric.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub are_links_idle: bool,
    /// A Unix socket or a named pipe through which replicas may have talked instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub local_endpoint: Option<String>,
}

impl ExecutionOutcome {
    /// How a stored run ended. One that was interrupted or killed keeps that result when it is checked again.
    pub(crate) fn read(dir: &RunDir, info: &RunInfo) -> Self {
        Self {
            error: info.error.clone(),
            diagnosis: info
                .error
                .as_ref()
                .and_then(|_| Diagnosis::of(&record::read(dir).ok()?.1)),
            interrupted: info.class == ResultClass::Interrupted,
            link_gaps: record::read_link_gaps(dir),
            local_endpoint: record::read_local_endpoint(dir),
            ..Self::default()
        }
    }
}

/// A run whose nodes are paused at the first anomaly.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FrozenRun {
    pub finding: String,
    /// Each paused node, with its process id.
    pub nodes: Vec<(String, u32)>,
}

pub fn conclude(plan: &Plan, judgement: &Judgement, execution: &ExecutionOutcome) -> RunVerdict {
    let mut verdicts = judgement.verdicts.iter();
    let has_anomaly = verdicts.any(|verdict| !verdict.anomalies.is_empty());
    // An anomaly that is withdrawn below was no mistake of the live check.
    let unconfirmed = execution.frozen.as_ref().filter(|_| !has_anomaly);
    let unsettled = withdraw_unsettled_rules(plan, judgement, execution);
    let mut judgement = unsettled.unwrap_or_else(|| judgement.clone());
    withdraw_effects_of_full_disk(plan, &mut judgement, execution);
    withdraw_effects_of_suspension(plan, &mut judgement);
    withdraw_effects_of_isolation(&mut judgement, execution);
    if let Some(settings) = VariedSettings::of(&plan.target.options).describe() {
        let anomalies = judgement
            .verdicts
            .iter_mut()
            .flat_map(|it| &mut it.anomalies);
        anomalies.for_each(|it| it.facts.push(format!("The nodes ran with {settings}.")));
    }
    let gates = gates::judge(&plan.gates, &judgement.evidence);
    if execution.broken_setup.is_some() {
        withdraw_lack_of_progress(plan, &mut judgement);
        let gap = Gap::new(
            GapKind::InsufficientEvidence,
            "the system does not work even without faults",
        );
        add_to_evidence(
            &mut judgement.verdicts,
            vec![gap.with_subject(BROKEN_SETUP).required()],
        );
    } else if execution.error.is_none() && judgement.error.is_none() {
        add_run_gaps(plan, &mut judgement, &gates, execution);
    }
    let gaps = Vec::from_iter(judgement.verdicts.iter().flat_map(Verdict::all_gaps));
    let conclusion = describe_ending(plan, &judgement, execution, unconfirmed)
        .unwrap_or_else(|| weigh_gaps(plan, &judgement, &gaps, &gates));
    let mut verdict = RunVerdict {
        class: conclusion.class,
        reason: conclusion.reason,
        claim: conclusion.claim,
        expected: plan.expect.clone(),
        verdicts: judgement.verdicts,
        evidence: judgement.evidence,
        gates,
        ..RunVerdict::default()
    };
    if let Some(diagnosis) = execution.diagnosis {
        diagnosis.add_to(&mut verdict);
    }
    let (workload, target) = (&plan.workload.workload, &plan.target.target);
    let signatures = Signature::of(&verdict, workload, target, plan.target.bug.as_deref());
    verdict.signatures = signatures.iter().map(Signature::to_string).collect();
    verdict
}

/// Removes the liveness violations of a system that did not work even without faults, since it had
/// no liveness to lose. Exits, forbidden errors and expected anomalies still count.
fn withdraw_lack_of_progress(plan: &Plan, judgement: &mut Judgement) {
    let still_counts = |anomaly: &Anomaly| {
        anomaly.name == "unexpected-exit" || plan.expect.contains(&anomaly.name)
    };
    judgement.verdicts.retain(|verdict| {
        let reports_lack_of_progress = verdict.validity == Validity::Invalid
            && is_liveness_checker(&verdict.checker)
            && verdict.checker != "errors";
        !reports_lack_of_progress
            || verdict
                .anomalies
                .iter()
                .any(|anomaly| still_counts(anomaly))
    });
}

/// Makes a full disk of this machine a harness error. It explains crashes and outages, but no wrong answer.
fn withdraw_effects_of_full_disk(
    plan: &Plan,
    judgement: &mut Judgement,
    execution: &ExecutionOutcome,
) {
    const DISK_FULL: &str = "disk-full";
    // An error may quote the log of a node whose disk a fault has filled.
    let has_fault = plan.nemesis.has_fault(FaultType::DiskFull);
    let own_error = execution.error.as_ref().filter(|error| {
        error.contains(Errno::ENOSPC.desc())
            && (!has_fault || execution.diagnosis == Some(Diagnosis::LostHistory))
    });
    let mut reasons = judgement
        .verdicts
        .iter()
        .filter_map(|verdict| verdict.unknown.as_ref());
    let node_error = reasons
        .find(|reason| reason.code == DISK_FULL)
        .map(|reason| &reason.text);
    let Some(error) = own_error.or(node_error).cloned() else {
        return;
    };
    judgement.error.get_or_insert(error);
    withdraw_crashes_and_outages(
        plan,
        judgement,
        DISK_FULL,
        "the disk of this machine was full",
    );
}

/// Nodes whose ports or files did not work as they would without Tribunal are not the user's system.
fn withdraw_effects_of_isolation(judgement: &mut Judgement, execution: &ExecutionOutcome) {
    let find_gap = |subject| {
        execution
            .link_gaps
            .iter()
            .find(|gap| gap.subject.as_deref() == Some(subject))
    };
    if let Some(gap) = find_gap(BROKEN_MIRRORS) {
        judgement.error.get_or_insert_with(|| gap.text.clone());
    }
    let Some(gap) = find_gap(BROKEN_MIRRORS).or_else(|| find_gap(DISTORTING_VIEW)) else {
        return;
    };
    for verdict in &mut judgement.verdicts {
        if verdict.validity == Validity::Invalid {
            let text = format!("{}, which may explain: {}", gap.text, verdict.summary);
            *verdict = Verdict::unknown(&verdict.checker, gap.reason(), text);
        }
    }
}

/// A node that exited while the controller was suspended stays down, which explains an outage.
fn withdraw_effects_of_suspension(plan: &Plan, judgement: &mut Judgement) {
    let crashes = judgement
        .verdicts
        .iter()
        .find(|it| it.checker == "crash-log");
    if crashes
        .and_then(|it| it.unknown.as_ref())
        .is_some_and(|it| it.code == MACHINE_STALLED)
    {
        let cause = "a node exited while this machine stalled or was busy";
        withdraw_crashes_and_outages(plan, judgement, MACHINE_STALLED, cause);
    }
}

fn withdraw_crashes_and_outages(plan: &Plan, judgement: &mut Judgement, code: &str, cause: &str) {
    let has_background_work = plan
        .custom_options()
        .is_some_and(|options| options.catch_up_time().is_some());
    for verdict in &mut judgement.verdicts {
        let checker = verdict.checker.as_str();
        let is_explained = checker == "crash-log"
            || is_liveness_checker(checker)
            || (checker == RULES && has_background_work);
        if is_explained && verdict.validity == Validity::Invalid {
            let text = format!("{cause}: {}", verdict.summary);
            *verdict = Verdict::unknown(checker, code, text);
        }
    }
}

/// The judgement without its broken rules, if the run was interrupted before background work had
/// its time to satisfy them. Likewise if a node died under `auto`: the exit is the violation, and if
/// it is a known issue, the work that it left undone must not end a search.
fn withdraw_unsettled_rules(
    plan: &Plan,
    judgement: &Judgement,
    execution: &ExecutionOutcome,
) -> Option<Judgement> {
    let mut anomalies = judgement
        .verdicts
        .iter()
        .flat_map(|verdict| &verdict.anomalies);
    let has_exit = anomalies.any(|anomaly| anomaly.name == "unexpected-exit");
    let cause = if execution.interrupted {
        "the run was interrupted while it waited for the rules to hold"
    } else if has_exit && plan.nemesis.has_auto_faults() && plan.expect.is_empty() {
        "a node exited, so background work may be unfinished"
    } else {
        return None;
    };
    plan.custom_options()?.catch_up_time()?;
    let mut judgement = judgement.clone();
    for verdict in &mut judgement.verdicts {
        if verdict.checker == RULES && verdict.validity == Validity::Invalid {
            let text = format!("{cause}: {}", verdict.summary);
            *verdict = Verdict::unknown(RULES, "unsettled", text);
        }
    }
    Some(judgement)
}

/// Adds the gaps (things left untested) of the run as a whole to the `evidence` verdict, and then
/// applies the plan's gap policy to all verdicts.
fn add_run_gaps(
    plan: &Plan,
    judgement: &mut Judgement,
    gates: &[GateOutcome],
    execution: &ExecutionOutcome,
) {
    let Judgement {
        verdicts, evidence, ..
    } = judgement;
    let mut gaps = find_link_gaps(execution);
    let indeterminate = evidence.total.info;
    let total = evidence.total.total();
    if indeterminate > total / 2 {
        let text = format!("most operations are indeterminate ({indeterminate} of {total})");
        gaps.push(Gap::new(GapKind::Unchecked, text).with_subject("indeterminate operations"));
    }
    // An anomaly may end the run early, which makes its measurements meaningless.
    if plan.expect.is_empty() && verdicts.iter().all(|verdict| verdict.anomalies.is_empty()) {
        let empty_verdict = Verdict::valid(EVIDENCE, "");
        let evidence_verdict = verdicts
            .iter()
            .find(|verdict| verdict.checker == EVIDENCE)
            .unwrap_or(&empty_verdict);
        gaps.extend(find_plan_gaps(plan, evidence, evidence_verdict, gates));
    }
    add_to_evidence(verdicts, gaps);
    for verdict in verdicts {
        apply_gap_policy(plan, &mut verdict.gaps);
    }
}

/// The gaps for traffic between nodes that faults of links could not reach.
fn find_link_gaps(execution: &ExecutionOutcome) -> Vec<Gap> {
    let mut gaps = execution.link_gaps.clone();
    if let Some(endpoint) = &execution.local_endpoint {
        let is_required = true;
        gaps.push(local_traffic_gap(endpoint, is_required));
    } else if execution.are_links_idle {
        let text =
            "the nodes never talked to each other over the network, so no fault of links could act";
        gaps.push(Gap::new(GapKind::Unchecked, text).with_subject("idle links"));
    }
    gaps
}

/// Removes the gaps that do not apply to the plan, and marks those that it forbids as required.
fn apply_gap_policy(plan: &Plan, gaps: &mut Vec<Gap>) {
    // Servers may close subscriptions. Only a client library can promise to open them again.
    if !plan.has_client_library() {
        gaps.retain(|gap| gap.subject.as_deref() != Some(ENDED_SUBSCRIPTIONS));
    }
    let compares_replicas = plan.workload.kind() == WorkloadType::Convergence;
    for gap in gaps {
        gap.is_required |= plan.workload.common.forbid_gaps.contains(&gap.kind)
            || is_missing_reaction(plan, gap)
            || (compares_replicas && gap.subject.as_deref() == Some(UNREAD_FOLLOWERS));
        // The remedy would be to demand what the suite already demands.
        if plan.workload.common.liveness.majority && gap.subject.as_deref() == Some(NEEDS_ALL_NODES)
        {
            gap.remedy = None;
        }
    }
}

/// Adds gaps to the verdict of the checker `evidence`, which is created if necessary.
fn add_to_evidence(verdicts: &mut Vec<Verdict>, gaps: Vec<Gap>) {
    if gaps.is_empty() {
        return;
    }
    match verdicts
        .iter_mut()
        .find(|verdict| verdict.checker == EVIDENCE)
    {
        Some(verdict) => verdict.gaps.extend(gaps),
        None => verdicts.push(Verdict::valid(EVIDENCE, "").with_gaps(gaps)),
    }
}

struct Conclusion {
    class: ResultClass,
    reason: String,
    claim: String,
}

/// The conclusion for a run that had an anomaly, failed or was interrupted; the first case that applies
/// decides. `None` if the run ended normally, so that its gaps decide the result. `unconfirmed` is set if the run
/// was frozen, but no checker has found an anomaly.
fn describe_ending(
    plan: &Plan,
    judgement: &Judgement,
    execution: &ExecutionOutcome,
    unconfirmed: Option<&FrozenRun>,
) -> Option<Conclusion> {
    let conclusion = |class, reason: &str, claim: String| {
        Some(Conclusion {
            class,
            reason: reason.into(),
            claim,
        })
    };
    let anomalies: Vec<&Anomaly> = judgement
        .verdicts
        .iter()
        .flat_map(|verdict| &verdict.anomalies)
        .map(|listed| &listed.anomaly)
        .collect();
    let expected = anomalies
        .iter()
        .find(|anomaly| plan.expect.contains(&anomaly.name));
    // A violation decides the result, even if the run also had errors or was interrupted.
    if expected.is_none()
        && let Some(anomaly) = anomalies.first()
    {
        if plan.expect.is_empty() {
            let claim = violation_claim(anomaly, judgement);
            return conclusion(ResultClass::Violation, &anomaly.name, claim);
        }
        let claim = missing_anomaly_claim(plan, &anomalies);
        return conclusion(ResultClass::Violation, "expected-anomaly-missing", claim);
    }
    if judgement.has_failed_audit
        && let Some(error) = &judgement.error
    {
        return conclusion(ResultClass::HarnessError, FAULT_AUDIT, error.clone());
    }
    if let Some(error) = execution.error.as_ref().or(judgement.error.as_ref()) {
        return conclusion(ResultClass::HarnessError, "harness-error", error.clone());
    }
    if let Some(frozen) = unconfirmed {
        let claim = format!(
            "the final check does not confirm the anomaly that froze the run; please report this bug: {}",
            frozen.finding
        );
        return conclusion(ResultClass::HarnessError, "self-check", claim);
    }
    if let Some(anomaly) = expected {
        let claim = format!("found the expected {}: {}", anomaly.name, anomaly.sentence);
        return conclusion(ResultClass::Pass, "expected-anomaly", claim);
    }
    if execution.interrupted {
        let claim = "the run was interrupted; no violation was found up to that point".into();
        return conclusion(ResultClass::Interrupted, "interrupted", claim);
    }
    let mut claim = execution.broken_setup.clone()?;
    let evidence = &judgement.evidence;
    let stalled = evidence.stood_still.max(evidence.waited_for_processor);
    if stalled > nanos(plan.time.0) / 10 {
        claim += &format!(
            "\n    this machine stalled or was too busy to run the nodes for {}",
            duration(stalled)
        );
    }
    conclusion(ResultClass::Insufficient, "insufficient", claim)
}

/// The conclusion for a run that finished without an anomaly.
fn weigh_gaps(
    plan: &Plan,
    judgement: &Judgement,
    gaps: &[Gap],
    gates: &[GateOutcome],
) -> Conclusion {
    let missed = gates.iter().filter(|gate| gate.met == Some(false));
    let missed = join(missed.map(GateOutcome::words), "; ");
    let regression = (!missed.is_empty()).then_some(ResultClass::Regression);
    let (class, reason, claim) = match classify(regression, gaps) {
        (class, Some(gap)) if gap.code.is_some() => (class, gap.reason(), gap.to_string()),
        (class, Some(gap)) => (
            class,
            gap.reason(),
            format!("no violation was found, but {gap}"),
        ),
        // The absence of an expected anomaly says something only if no required gap could hide it.
        _ if !plan.expect.is_empty() => (
            ResultClass::Violation,
            "expected-anomaly-missing",
            missing_anomaly_claim(plan, &[]),
        ),
        (class @ ResultClass::Pass, _) => {
            let summary = PassSummary::of_plan(plan, &judgement.verdicts, &judgement.evidence);
            (
                class,
                "valid",
                summary.to_claim(&plan.target.target, plan.target.bug.as_deref()),
            )
        }
        (class, _) => (
            class,
            "gate-missed",
            format!("no violation was found, but a gate was missed: {missed}"),
        ),
    };
    Conclusion {
        class,
        reason: reason.into(),
        claim,
    }
}

/// The one-line summary of a violation. If only liveness properties are violated, the summary
/// mentions that. An error such as status 500 counts as one, but is no lack of progress.
fn violation_claim(anomaly: &Anomaly, judgement: &Judgement) -> String {
    let invalid = judgement
        .verdicts
        .iter()
        .filter(|v| v.validity == Validity::Invalid);
    let mut names = invalid.map(|verdict| verdict.checker.as_str());
    match names.all(|name| is_liveness_checker(name) && name != "errors") {
        true => format!("liveness, not safety: {}", anomaly.sentence),
        false => anomaly.sentence.clone(),
    }
}

fn missing_anomaly_claim(plan: &Plan, anomalies: &[&Anomaly]) -> String {
    let expected = plan.expect.join(" or ");
    match anomalies.first() {
        None => format!("expected {expected}, but no checker found a violation"),
        Some(other) => {
            format!(
                "expected {expected}, but found {}: {}",
                other.name, other.sentence
            )
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tribunal_nemesis::schedule::FaultPlan;
    use tribunal_results::verdict::gates::Gate;

    use crate::suite::{self, Catalogue, Overrides, SuiteSource};

    /// A plan that must be valid, or must show a `double-hold`.
    fn plan(name: &str) -> Plan {
        let overrides = Overrides {
            only: Some(name.into()),
            ..Overrides::default()
        };
        suite::load(
            &SuiteSource::BuiltIn("demo"),
            &Catalogue::built_in(),
            &overrides,
        )
        .unwrap()
        .remove(0)
    }

    #[test]
    fn a_suite_that_demands_a_serving_majority_is_not_told_to() {
        for majority in [true, false] {
            let mut plan = Plan::default();
            plan.workload.common.liveness.majority = majority;
            let gap = Gap::new(GapKind::Hazard, "").with_subject(NEEDS_ALL_NODES);
            let mut gaps = vec![gap.with_remedy("demand it")];
            apply_gap_policy(&plan, &mut gaps);
            assert_eq!(gaps[0].remedy.is_none(), majority);
        }
    }

    fn invalid(anomaly: &str) -> Verdict {
        let anomaly = Anomaly {
            name: anomaly.into(),
            sentence: format!("there was a {anomaly}"),
            ..Anomaly::default()
        };
        Verdict::invalid("some", vec![anomaly], 1)
    }

    fn class(plan: &Plan, verdicts: Vec<Verdict>, execution: &ExecutionOutcome) -> ResultClass {
        let judgement = Judgement {
            verdicts,
            ..Judgement::default()
        };
        conclude(plan, &judgement, execution).class
    }

    fn endings() -> [ExecutionOutcome; 3] {
        let outcome = |error: Option<&str>, interrupted| ExecutionOutcome {
            error: error.map(str::to_owned),
            interrupted,
            ..ExecutionOutcome::default()
        };
        [
            outcome(None, false),
            outcome(Some("no disk"), false),
            outcome(None, true),
        ]
    }

    #[test]
    fn a_frozen_run_is_a_harness_error_only_if_no_checker_finds_its_anomaly() {
        let gap = Gap::new(GapKind::Other, "a view refused a call");
        let execution = ExecutionOutcome {
            frozen: Some(FrozenRun {
                finding: "n1 exited".into(),
                nodes: Vec::new(),
            }),
            link_gaps: vec![gap.with_subject(DISTORTING_VIEW).required()],
            ..ExecutionOutcome::default()
        };
        let plan = Plan::default();
        let classes = [vec![invalid("unexpected-exit")], Vec::new()]
            .map(|verdicts| class(&plan, verdicts, &execution) == ResultClass::HarnessError);
        assert_eq!(classes, [false, true]);
    }

    #[test]
    fn little_work_on_a_busy_machine_is_a_gap() {
        let mut plan = plan("lock-manager-holds");
        plan.workload.workload = "register".into();
        for (ok, waited, is_gap) in [(9, 1 << 40, true), (9, 0, false), (900, 1 << 40, false)] {
            let mut judgement = Judgement::default();
            judgement.evidence.total.ok = ok;
            judgement.evidence.waited_for_processor = waited;
            let gaps = join(
                conclude(&plan, &judgement, &ExecutionOutcome::default()).gaps(),
                "; ",
            );
            assert_eq!(gaps.contains("machine was busy"), is_gap, "{gaps}");
        }
    }

    #[test]
    fn a_broken_setup_names_a_busy_machine() {
        let execution = ExecutionOutcome {
            broken_setup: Some("the system serves no call".into()),
            ..ExecutionOutcome::default()
        };
        for (waited, is_named) in [(1 << 40, true), (1_000, false)] {
            let mut judgement = Judgement::default();
            judgement.evidence.waited_for_processor = waited;
            let claim = conclude(&plan("lock-manager-holds"), &judgement, &execution).claim;
            assert_eq!(claim.contains("too busy"), is_named, "{claim}");
        }
    }

    #[test]
    fn a_required_coverage_must_be_shown() {
        let mut plan = plan("lock-manager-holds");
        let faults = "[{ type: lose-reply, coverage: { required: true } }]";
        plan.nemesis.faults = serde_yaml::from_str(faults).unwrap();
        for (due, expected) in [
            (None, ResultClass::Insufficient),
            (Some(1), ResultClass::Insufficient),
            (Some(0), ResultClass::Pass),
        ] {
            let verdict = Verdict::valid("evidence", "").figure("uncovered-lose-reply", due);
            assert_eq!(
                class(&plan, vec![verdict], &ExecutionOutcome::default()),
                expected
            );
        }
    }

    #[test]
    fn a_violation_counts_however_the_run_ended() {
        let unknown = Verdict::unknown("other", "budget-time", "too long");
        for execution in &endings() {
            for name in ["lock-manager-holds", "double-grant-is-found"] {
                let verdicts = vec![unknown.clone(), invalid("overtaking")];
                assert_eq!(
                    class(&plan(name), verdicts, execution),
                    ResultClass::Violation
                );
            }
        }
    }

    #[test]
    fn a_broken_rule_does_not_count_if_catching_up_was_interrupted() {
        use ResultClass::{Interrupted, Violation};
        let mut plan = plan("lock-manager-holds");
        let mut broken = invalid("rule-violated");
        broken.checker = RULES.into();
        let [ended, _, stopped] = endings();
        for (catch_up_ms, expected) in [(1000, Interrupted), (0, Violation)] {
            let options = serde_json::json!({
                "rules": ["rules"], "catch_up_ms": catch_up_ms,
                "operations": { "submit": {}, "status": { "final": true } },
            });
            plan.workload = suite::plan::WorkloadPlan::parse("custom".into(), options).unwrap();
            assert_eq!(class(&plan, vec![broken.clone()], &stopped), expected);
            assert_eq!(class(&plan, vec![broken.clone()], &ended), Violation);
        }
    }

    #[test]
    fn a_pass_counts_indeterminate_operations_and_caveats_as_gaps() {
        let mut judgement = Judgement {
            verdicts: vec![
                Verdict::valid("crash-log", "").with_gap(Gap::new(GapKind::Other, "1 traceback")),
            ],
            ..Judgement::default()
        };
        judgement.evidence.total.ok = 51;
        let mut plan = plan("lock-manager-holds");
        plan.nemesis.faults.clear();
        let indeterminate = "most operations are indeterminate (52 of 103)";
        for (info, count, gaps) in [
            (51, "with no fault; 1 gap", vec!["1 traceback"]),
            (
                52,
                "with no fault; 2 gaps",
                vec!["1 traceback", indeterminate],
            ),
        ] {
            judgement.evidence.total.info = info;
            let verdict = conclude(&plan, &judgement, &endings()[0]);
            assert!(verdict.claim.ends_with(count), "{}", verdict.claim);
            assert!(verdict.gaps().iter().map(|gap| &gap.text).eq(gaps));
        }
    }

    #[test]
    fn auto_needs_one_effective_fault_and_names_the_others() {
        let mut plan = Plan::default();
        plan.nemesis.faults = ["kill", "pause", "delay"].map(FaultPlan::from_auto).into();
        let (mut judgement, execution) = (Judgement::default(), ExecutionOutcome::default());
        judgement.evidence.faults_idle.insert("delay".into(), 1);
        assert_eq!(
            conclude(&plan, &judgement, &execution).class,
            ResultClass::Insufficient
        );
        judgement.evidence.faults_bitten.insert("kill".into(), 1);
        let verdict = conclude(&plan, &judgement, &execution);
        assert_eq!(verdict.class, ResultClass::Pass);
        let texts = Vec::from_iter(verdict.gaps().into_iter().map(|gap| gap.text));
        assert_eq!(texts, ["not injected: pause", "without effect: delay"]);

        let mut evidence = Verdict::valid("evidence", "");
        evidence.active_faults.0.insert("pause".into(), 1);
        judgement.verdicts.push(evidence);
        let gaps = conclude(&plan, &judgement, &execution).gaps();
        let texts = Vec::from_iter(gaps.into_iter().map(|gap| gap.text));
        assert_eq!(texts, ["without effect: delay", "active at the end: pause"]);
    }

    #[test]
    fn under_auto_an_exit_leaves_waiting_rules_undecided() {
        let workload = "workload: {type: custom, rules: [x], catch_up_ms: 1, operations: {all: {final: true, read_only: true}}}";
        let mut plan = Plan::from_yaml(workload);
        let judge_rules = |plan: &Plan, anomaly: &str| {
            let mut rules = invalid("broken");
            rules.checker = RULES.into();
            let judgement = Judgement {
                verdicts: vec![rules, invalid(anomaly)],
                ..Judgement::default()
            };
            let verdict = conclude(plan, &judgement, &ExecutionOutcome::default());
            assert_eq!(verdict.class, ResultClass::Violation);
            verdict.verdicts[0].validity
        };
        assert_eq!(judge_rules(&plan, "unexpected-exit"), Validity::Invalid);
        plan.nemesis.faults.push(FaultPlan::from_auto("kill"));
        assert_eq!(judge_rules(&plan, "unexpected-exit"), Validity::Unknown);
        assert_eq!(judge_rules(&plan, "stale-read"), Validity::Invalid);
    }

    #[test]
    fn without_a_violation_the_ending_decides() {
        use ResultClass::{HarnessError, Interrupted, Pass};
        let plan = plan("lock-manager-holds");
        let classes = endings().map(|execution| class(&plan, Vec::new(), &execution));
        assert_eq!(classes, [Pass, HarnessError, Interrupted]);
    }

    #[test]
    fn the_stats_verdict_outranks_its_consequences() {
        let judgement = Judgement {
            verdicts: ["linearizable", "stats"]
                .map(|checker| Verdict::unknown(checker, "vacuous", checker))
                .into(),
            ..Judgement::default()
        };
        let verdict = conclude(&plan("lock-manager-holds"), &judgement, &endings()[0]);
        assert_eq!(verdict.class, ResultClass::Insufficient);
        assert_eq!(verdict.claim, "stats: stats");
    }

    #[test]
    fn a_machine_stall_outranks_insufficient_evidence() {
        let late = Verdict::unknown("recovery", "machine-stood-still", "too busy");
        let little = Verdict::unknown("evidence", "insufficient", "too little");
        let verdicts = vec![little, late];
        let [ended, ..] = endings();
        let class = class(&plan("lock-manager-holds"), verdicts, &ended);
        assert_eq!(class, ResultClass::Inconclusive);
    }

    #[test]
    fn a_missed_gate_is_a_regression_unless_something_worse_happened() {
        let gate = |min: u64| Gate {
            min: Some(min.into()),
            max: None,
        };
        let mut plan = plan("lock-manager-holds");
        plan.gates.insert("ok_operations".into(), gate(1));
        let [ended, failed, stopped] = endings();
        let class_of = |plan: &Plan, execution| class(plan, Vec::new(), execution);
        assert_eq!(class_of(&plan, &ended), ResultClass::Regression);
        assert_eq!(class_of(&plan, &failed), ResultClass::HarnessError);
        assert_eq!(class_of(&plan, &stopped), ResultClass::Interrupted);
        let bad = class(&plan, vec![invalid("overtaking")], &ended);
        assert_eq!(bad, ResultClass::Violation);
        plan.gates.insert("latency_p99".into(), gate(1));
        assert_eq!(
            class_of(&plan, &ended),
            ResultClass::Insufficient,
            "not measured"
        );
        plan.gates = [("ok_operations".into(), gate(0))].into();
        assert_eq!(class_of(&plan, &ended), ResultClass::Pass);
    }

    #[test]
    fn an_expected_anomaly_passes_and_its_absence_does_not() {
        let plan = plan("double-grant-is-found");
        let [ended, ..] = endings();
        let anomalies = vec![invalid("overtaking"), invalid("double-hold")];
        assert_eq!(class(&plan, anomalies, &ended), ResultClass::Pass);
        assert_eq!(class(&plan, Vec::new(), &ended), ResultClass::Violation);
    }
}
