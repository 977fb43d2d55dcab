//! Replicas that work off a backlog, against replicas that have stopped.

use tribunal_checkers::consistency::convergence::has_converged;
use tribunal_checkers::run::obligations::ProbeScope;
use tribunal_checkers::run::read_back::ReadBackGoal;
use tribunal_checkers::run::recovery::Waiter;
use tribunal_checkers::{Budget, find, judge};
use tribunal_results::{Answer, Nanos, Operation, Outcome, RunRecord, Scalar, Validity};

use crate::probed_run::{DONE, LIMIT, MS, Run, value, write};

const OBJECTS: i64 = 30;

fn add(key: i64) -> Operation {
    Operation::Add {
        key: Scalar::Int(key),
        value: Scalar::Int(1),
    }
}

fn after_updates(goal: ReadBackGoal, update: fn(i64) -> Operation) -> Run {
    let mut run = Run::new(2, |policy| {
        (policy.goal, policy.agreement) = (goal, Some(1_000 * MS))
    });
    (1..=OBJECTS).for_each(|key| run.answer(update(key), &DONE));
    run
}

/// n2 gets one object per `interval`, up to the object `last`.
fn replicate(interval: Nanos, last: i64) -> impl FnMut(Nanos, &str, u64, &Operation) -> Outcome {
    move |now, node, _, operation| {
        let arrived = Scalar::Int(last.min((now / interval).cast_signed()));
        let content = (node == "n1" || operation.key() <= Some(&arrived)).then_some(1);
        match operation {
            Operation::Members { .. } => {
                Outcome::Ok(Answer::Values(Vec::from_iter(content.map(Scalar::Int))))
            }
            _ => value(content),
        }
    }
}

/// The interval and the last object of each replication, with its verdict.
const CASES: [(Nanos, i64, Validity); 5] = [
    (MS, OBJECTS, Validity::Valid),
    (LIMIT / 5, OBJECTS, Validity::Valid),
    (LIMIT / 2, OBJECTS, Validity::Unknown),
    (MS, OBJECTS - 1, Validity::Invalid),
    (LIMIT / 5, OBJECTS / 2, Validity::Invalid),
];

fn read_back(run: &mut Run, (interval, last): (Nanos, i64)) -> RunRecord {
    run.prober.begin_round(ProbeScope::All, run.now);
    run.send_probes(&mut replicate(interval, last));
    run.to_record()
}

#[test]
fn replicas_have_diverged_only_if_they_have_stopped() {
    for (interval, last, expected) in CASES {
        let record = read_back(
            &mut after_updates(ReadBackGoal::Readable, add),
            (interval, last),
        );
        assert_eq!(has_converged(&record), expected == Validity::Valid);
        for checker in ["convergence", "set", "set-full"] {
            let verdict = judge(find(checker).unwrap(), &record, Budget::default());
            let text = format!("{checker}, {interval}, {last}: {}", verdict.summary);
            // Like Jepsen's, these two judge the last read, which may be one of n1.
            let may_miss = checker != "convergence" && verdict.validity == Validity::Valid;
            assert!(verdict.validity == expected || may_miss, "{text}");
            assert_eq!(
                verdict.validity == Validity::Unknown,
                text.contains("still catching up"),
                "{text}"
            );
        }

        let mut run = after_updates(ReadBackGoal::Visible, |key| write(key, 1));
        read_back(&mut run, (interval, last));
        let (validity, text) = run.judge();
        assert_eq!(validity, expected, "{text}");
        assert_eq!(
            validity == Validity::Unknown,
            text.contains("still catching up"),
            "{text}"
        );
    }
}

#[test]
fn replicas_that_agree_need_no_settling_time_unless_they_all_lack_an_update() {
    for (has_element, expected) in [(true, Validity::Valid), (false, Validity::Unknown)] {
        let mut run = after_updates(ReadBackGoal::Readable, add);
        run.prober.begin_round(ProbeScope::All, run.now);
        let elements = Vec::from_iter(has_element.then_some(Scalar::Int(1)));
        run.send_probes(&mut |_, _, _, _| Outcome::Ok(Answer::Values(elements.clone())));
        let mut record = run.to_record();
        record.assume.settle_ms = 20_000;
        assert_eq!(has_converged(&record), has_element);
        let verdict = find("convergence")
            .unwrap()
            .check(&record, Budget::default());
        assert_eq!(verdict.validity, expected, "{}", verdict.summary);
        assert_eq!(verdict.gaps.len(), usize::from(has_element));
    }
}

#[test]
fn the_next_fault_waits_without_load_for_a_backlog_of_objects_outside_the_sample() {
    for (interval, last, expected) in CASES {
        let mut run = after_updates(ReadBackGoal::Readable, |key| write(key, 1));
        run.fault();
        run.answer(write(OBJECTS, 1), &DONE);
        let (mut system, mut has_paused) = (replicate(interval, last), false);
        assert!(run.prober.poll_wait(Waiter::NextFault, run.now, run.now));
        while let Some(probe) = run.prober.next_probe(run.now, |_| true) {
            run.now = run.now.max(probe.not_before);
            run.prober.begin_probe(&probe, run.process);
            run.call(&probe.node, probe.operation, &mut system);
            has_paused |= run.prober.pauses_load(run.now);
        }
        assert_eq!(has_paused, (interval, last) != (MS, OBJECTS));
        assert!(!run.prober.pauses_load(run.now));
        run.fault();
        let (validity, text) = run.finish(&mut |_, _, _, _| value(Some(1)));
        assert_eq!(validity, expected, "{interval}, {last}: {text}");
    }
}

#[test]
fn a_replica_that_keeps_losing_elements_is_not_catching_up() {
    let mut run = after_updates(ReadBackGoal::Readable, add);
    let mut reads = 0;
    // n2 lacks the first object, and then loses the others one by one.
    while run.now < 4 * LIMIT {
        (run.now, reads) = (run.now + LIMIT / 100, reads + 1);
        let (key, lost) = (1 + reads % 4, 1 + (run.now / LIMIT).cast_signed());
        for node in ["n1", "n2"] {
            let elements = Vec::from_iter((node == "n1" || key > lost).then_some(Scalar::Int(1)));
            let key = Scalar::Int(key);
            run.call(node, Operation::Members { key }, &mut |_, _, _, _| {
                Outcome::Ok(Answer::Values(elements.clone()))
            });
        }
    }
    let mut record = run.to_record();
    record.assume.monotone = false;
    let verdict = judge(find("convergence").unwrap(), &record, Budget::default());
    assert_eq!(verdict.validity, Validity::Invalid, "{}", verdict.summary);
}
