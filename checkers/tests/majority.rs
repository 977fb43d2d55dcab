//! The obligation of a connected majority to serve during a fault.

use tribunal_checkers::run::recovery::check_with_policy;
use tribunal_results::{
    Answer, EventBody, FaultEvent, FaultPhase, LockGrant, MachineStall, Nanos, NodeEvent,
    NodeState, Operation, Outcome, Validity,
};

use crate::probed_run::{DONE, LIMIT, MS, NODES, Run, fail, read, timeout, value, write};

const MAJORITY: [&str; 2] = ["n2", "n3"];
/// Each link is a sender and a receiver.
const ISOLATE_N1: &str = "n1>n2 n1>n3 n2>n1 n3>n1";
const NOT_JUDGED: &str = "was not judged";
const UNDECIDED: &str = "acknowledged no update";

/// A run in which a write has succeeded. The first three nodes have clients.
fn start(replicas: &[&str]) -> Run {
    let mut run = Run::new(3, |policy| {
        policy.majority_of = Some(replicas.iter().map(|node| (*node).into()).collect());
        policy.timeout = 100 * MS;
    });
    run.answer(write(1, 1), &DONE);
    run
}

fn fault(id: u64, name: &str, links: &str) -> FaultEvent {
    let links = links.split(' ').filter_map(|link| link.split_once('>'));
    FaultEvent {
        fault: name.into(),
        id,
        what: name.into(),
        links: links.map(|(from, to)| (from.into(), to.into())).collect(),
        ..FaultEvent::default()
    }
}

fn record_phases(run: &mut Run, fault: &FaultEvent, phases: [FaultPhase; 2]) {
    for phase in phases {
        let mut event = fault.clone();
        event.phase = phase;
        event.skipped.take_if(|_| phase != FaultPhase::Injected);
        run.record(None, EventBody::Fault(event));
    }
}

fn during(run: &mut Run, fault: &FaultEvent, work: impl FnOnce(&mut Run)) {
    record_phases(run, fault, [FaultPhase::Inject, FaultPhase::Injected]);
    work(run);
    record_phases(run, fault, [FaultPhase::Heal, FaultPhase::Healed]);
}

fn repeat(run: &mut Run, time: Nanos, nodes: &[&str], calls: &[(Operation, Outcome)]) {
    let end = run.now + time;
    while run.now < end {
        for (operation, outcome) in calls {
            for node in nodes {
                run.call(node, operation.clone(), &mut |_, _, _, _| outcome.clone());
            }
        }
        run.now += 100 * MS;
    }
}

fn stall(run: &mut Run, time: Nanos) {
    repeat(run, time, &NODES, &[(write(1, 2), timeout())]);
}

fn serve(run: &mut Run) {
    repeat(run, MS, &["n2"], &[(write(1, 3), DONE)]);
}

fn set_state(run: &mut Run, node: &str, state: NodeState) {
    let event = NodeEvent {
        node: node.into(),
        state,
        pid: None,
        detail: String::new(),
        had: None,
    };
    run.record(None, EventBody::Node(event));
}

/// Lets the healed system work, and returns the violation or the required gap, or else "pass".
fn judge(mut run: Run) -> String {
    let calls = [(write(1, 4), DONE), (read(1), value(Some(4)))];
    repeat(&mut run, MS, &NODES, &calls);
    let verdict = check_with_policy(&run.to_record(), &run.policy);
    if verdict.validity == Validity::Invalid {
        let anomaly = &verdict.anomalies[0];
        return format!("{}: {}", anomaly.name, anomaly.sentence);
    }
    let required = verdict.all_gaps().into_iter().find(|gap| gap.is_required);
    required.map_or("pass".into(), |gap| gap.text)
}

#[track_caller]
fn assert_isolation(expected: &str, work: impl FnOnce(&mut Run)) {
    let mut run = start(&NODES);
    during(&mut run, &fault(0, "partition", ISOLATE_N1), work);
    let result = judge(run);
    assert!(result.contains(expected), "{result}");
}

const VIOLATION: &str = "not-serving: the connected majority {n2,n3} served nothing";

#[test]
fn a_majority_must_serve_within_the_limit() {
    assert_isolation("pass", |run| {
        stall(run, LIMIT / 2);
        serve(run);
    });
    assert_isolation(NOT_JUDGED, |run| stall(run, LIMIT / 2));
    assert_isolation(VIOLATION, |run| stall(run, 2 * LIMIT));
    assert_isolation(VIOLATION, |run| {
        serve(run);
        stall(run, 2 * LIMIT);
        serve(run);
    });
}

#[test]
fn the_obligation_is_off_by_default() {
    let mut run = Run::new(3, |_| {});
    run.answer(write(1, 1), &DONE);
    during(&mut run, &fault(0, "partition", ISOLATE_N1), |run| {
        assert!(!run.prober.awaits_majority(run.now, run.now));
        stall(run, 2 * LIMIT);
    });
    assert_eq!(judge(run), "pass");
}

#[test]
fn only_a_silent_minority_leaves_a_majority_that_is_judged() {
    let four = ["n1", "n2", "n3", "n4"];
    let grouped = ["n1", "n2", "n3", "store.n1"];
    let with = |links: &str| format!("{ISOLATE_N1} {links}");
    for (replicas, links, expected) in [
        (&NODES[..], "n1>n2 n1>n3".to_owned(), VIOLATION),
        (&NODES, with("n1>clients clients>n1"), VIOLATION),
        (&NODES, "n2>n1 n3>n1".to_owned(), NOT_JUDGED),
        (&NODES, "n1>n2 n2>n1".to_owned(), NOT_JUDGED),
        (&NODES, "n1>clients clients>n1".to_owned(), NOT_JUDGED),
        (&NODES, with("n2>n3"), NOT_JUDGED),
        (&NODES, with("n3>clients"), NOT_JUDGED),
        (&four, with("n1>n4 n4>n1"), "majority {n2,n3,n4}"),
        (&four, with("n4>n2 n4>n3 n2>n4 n3>n4"), NOT_JUDGED),
        (&grouped, with("n1>store.n1"), "majority {n2,n3,store.n1}"),
        (
            &grouped,
            "store.n1>n1 store.n1>n2 store.n1>n3".to_owned(),
            NOT_JUDGED,
        ),
        (&[], with(""), NOT_JUDGED),
    ] {
        let mut run = start(replicas);
        during(&mut run, &fault(0, "partition", &links), |run| {
            stall(run, 2 * LIMIT)
        });
        let result = judge(run);
        assert!(result.contains(expected), "{links}: {result}");
    }
}

#[test]
fn the_states_of_nodes_decide_which_are_down() {
    use NodeState::{Killed, Paused, Ready, Starting};
    for (states, expected) in [
        ([Killed, Ready], VIOLATION),
        ([Paused, Ready], VIOLATION),
        ([Ready, Ready], NOT_JUDGED),
        ([Killed, Killed], NOT_JUDGED),
        ([Killed, Starting], NOT_JUDGED),
    ] {
        let mut run = start(&NODES);
        during(&mut run, &fault(0, "kill", ""), |run| {
            set_state(run, "n1", states[0]);
            set_state(run, "n2", states[1]);
            stall(run, 2 * LIMIT);
        });
        set_state(&mut run, "n1", Ready);
        set_state(&mut run, "n2", Ready);
        let result = judge(run);
        assert!(result.contains(expected), "{states:?}: {result}");
    }
}

#[test]
fn other_faults_excuse_a_stall_unless_they_did_nothing() {
    let skipped = |what: &str| FaultEvent {
        skipped: Some("no node".into()),
        what: what.into(),
        ..fault(1, "delay", "")
    };
    for (other, expected) in [
        (fault(1, "clock-jump", ""), NOT_JUDGED),
        (fault(1, "partition", "n2>n3"), NOT_JUDGED),
        (skipped("delay n2"), NOT_JUDGED),
        (skipped(""), VIOLATION),
    ] {
        assert_isolation(expected, |run| {
            during(run, &other, |run| stall(run, 2 * LIMIT))
        });
    }
    assert_isolation(NOT_JUDGED, |run| {
        during(run, &fault(1, "wipe", ""), |_| {});
        stall(run, 2 * LIMIT);
    });
}

#[test]
fn a_stall_that_is_not_proven_is_neither_a_violation_nor_a_pass() {
    let failure = (write(1, 2), fail("not-leader"));
    assert_isolation(UNDECIDED, |run| {
        serve(run);
        repeat(
            run,
            2 * LIMIT,
            &["n1", "n2"],
            std::slice::from_ref(&failure),
        );
    });
    assert_isolation(UNDECIDED, |run| {
        repeat(
            run,
            2 * LIMIT,
            &MAJORITY,
            &[failure.clone(), (read(1), value(Some(1)))],
        );
    });
    assert_isolation(UNDECIDED, |run| {
        stall(run, LIMIT / 4);
        run.now += LIMIT;
        stall(run, LIMIT / 4);
    });
    assert_isolation("this machine stalled", |run| {
        stall(run, 2 * LIMIT);
        let (what, lasted) = ("disk".into(), 3 * LIMIT / 2);
        run.record(None, EventBody::Machine(MachineStall { what, lasted }));
    });
}

#[test]
fn answers_of_the_minority_do_not_count() {
    assert_isolation(VIOLATION, |run| {
        for _ in 0..8 {
            repeat(run, MS, &["n1"], &[(write(1, 2), DONE)]);
            stall(run, LIMIT / 4);
        }
    });
}

#[test]
fn a_lock_may_be_unavailable_for_its_lease() {
    let acquire = Operation::TryAcquire { lock: 1.into() };
    let lease_ms = 2 * LIMIT / MS;
    let grant = Outcome::Ok(Answer::Grant(LockGrant { token: 1, lease_ms }));
    for (outcome, time, expected) in [
        (fail("failed"), 2 * LIMIT, "pass"),
        (timeout(), 2 * LIMIT, "pass"),
        (fail("failed"), 4 * LIMIT, UNDECIDED),
        (timeout(), 4 * LIMIT, VIOLATION),
    ] {
        assert_isolation(expected, |run| {
            run.answer(acquire.clone(), &grant);
            repeat(run, time, &MAJORITY, &[(acquire.clone(), outcome)]);
            repeat(run, MS, &["n2"], &[(acquire.clone(), grant.clone())]);
        });
    }
}

#[test]
fn a_heal_waits_until_the_majority_has_served_or_is_overdue() {
    assert_isolation(VIOLATION, |run| {
        let since = run.now;
        assert!(run.prober.awaits_fault_events(1) && !run.prober.awaits_fault_events(0));
        assert!(run.prober.awaits_majority(since, run.now));
        serve(run);
        assert!(!run.prober.awaits_majority(since, run.now));
        let since = run.now + 1;
        while run.prober.awaits_majority(since, run.now) {
            stall(run, MS);
        }
    });
}

#[test]
fn clients_look_for_the_leader_and_are_replaced_before_the_majority_is_blamed() {
    assert_isolation("pass", |run| {
        repeat(
            run,
            LIMIT / 2,
            &["n2"],
            &[(write(1, 2), fail("not-leader"))],
        );
        let detour = run.prober.tracker().find_detour(&write(1, 2), run.now);
        assert_eq!(detour.map(|node| &**node), Some("n3"));
        assert!(
            run.prober
                .needs_new_client(run.process, &write(1, 2), run.now)
        );
        serve(run);
    });
}
