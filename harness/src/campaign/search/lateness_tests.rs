//! Which runs of a search may end after its time limit, and what follows when one is stopped.

use serde_json::json;
use tribunal_nemesis::schedule::FaultPlan;
use tribunal_results::RunVerdict;
use tribunal_results::history::fault_type::{FaultEffect, FaultType};

use super::*;
use crate::run::simulation::{Case, Simulation};

type Policy<'a, 'b> = SearchPolicy<'a, 'b, fn(&SearchTrial, &BehaviourCoverage) -> TrialResponse>;

fn with_policy(plan: Plan, test: impl FnOnce(&mut Policy<'_, '_>)) {
    let out = tempfile::tempdir().unwrap();
    std::fs::create_dir(out.path().join(FOLDER)).unwrap();
    let options = SearchOptions {
        plans: vec![plan],
        time_limit: Duration::MAX,
        keeps_going: false,
        shrinks: false,
        jobs: None,
        seed: 1,
        out: out.path().into(),
    };
    let mut search = SearchState::new(&options, None);
    test(&mut SearchPolicy(&mut search, |_, _| {
        TrialResponse::default()
    }));
}

fn draw(policy: &mut Policy<'_, '_>) -> SearchCandidate {
    policy.next_trial(Duration::from_secs(600)).unwrap().0
}

fn plan_with_listed_fault() -> Plan {
    let mut plan = Plan::from_yaml("{ target: { type: raft-kv }, workload: { type: register } }");
    plan.nemesis.faults = vec![FaultPlan::new("kill", json!({}))];
    plan
}

#[test]
fn a_run_may_be_late_until_its_plan_has_passed_and_its_listed_fault_has_had_an_effect() {
    for (has_passed, has_had_effect) in [(false, false), (false, true), (true, false), (true, true)]
    {
        with_policy(plan_with_listed_fault(), |policy| {
            let candidate = draw(policy);
            if has_passed {
                policy.0.decided_plans.insert(0);
            }
            if has_had_effect {
                let mut verdict = RunVerdict::default();
                verdict.evidence.faults_bitten.insert("kill".into(), 1);
                policy.0.planners[0].record_verdict(&candidate.plan, &verdict);
            }
            assert_eq!(
                policy.may_run_late(&candidate),
                !(has_passed && has_had_effect)
            );
        });
    }
}

#[test]
fn a_deterministic_run_may_always_be_late() {
    with_policy(plan_with_listed_fault(), |policy| {
        let mut candidate = draw(policy);
        candidate.plan.nemesis.faults.clear();
        policy.0.decided_plans.insert(0);
        assert!(!policy.may_run_late(&candidate));
        candidate.plan.deterministic.get_or_insert_default();
        assert!(policy.may_run_late(&candidate));
    });
}

#[test]
fn another_run_changes_the_members_once_the_first_is_cancelled() {
    let draw_change = |policy: &mut Policy<'_, '_>| {
        (0..20).map(|_| draw(policy)).find(|candidate| {
            let mut faults = candidate.plan.nemesis.kinds().map(FaultType::of);
            faults.any(|fault| fault.has(FaultEffect::ChangesVoters))
        })
    };
    let plan = Simulation::new(Case::draw_cluster_with_action()).measure();
    with_policy(plan, |policy| {
        let first = draw_change(policy).unwrap();
        assert!(draw_change(policy).is_none());
        policy.record_cancelled(first, true);
        assert!(draw_change(policy).is_some());
    });
}
