//! Linearizability of a history that grows, against judging it anew after every event.

use crate::object_oracle::{Mix, TYPES, generate};
use crate::random::{Lcg, Timed, check, history, rounds, written};
use crate::simulation;
use tribunal_checkers::{Budget, find};
use tribunal_results::history::HistoryBuilder;
use tribunal_results::{
    Answer, Assumptions, Call, EventBody, History, HistoryEvent, LockGrant, Operation, Outcome,
    Process, RunRecord, Validity, Verdict,
};

fn judge(history: History, assume: &Assumptions) -> Verdict {
    let record = RunRecord {
        history,
        assume: assume.clone(),
        ..RunRecord::default()
    };
    check("linearizable", &record)
}

/// At how many events the history was contradicted while it grew, of how many; and whether it is at
/// the end.
fn follow(whole: &History, assume: &Assumptions, context: &str) -> (u64, u64, bool) {
    let checker = find("linearizable").expect("the checker");
    let mut fold = checker.fold(assume, Budget::default()).expect("a fold");
    let (mut contradicted, mut events) = (0, 0);
    let mut builder = HistoryBuilder::default();
    for (event, moment) in written(whole) {
        let now = event.index;
        builder.push(event).expect("well-formed");
        let known = builder.history();
        fold.step(known, moment);
        let found = fold.contradicted();
        // A grant that is outstanding may have a lease, and be over already.
        let leased = |call: &Call| matches!(call.outcome, Outcome::Ok(Answer::Grant(_)));
        if assume.owned || !whole.calls().iter().any(leased) {
            let wrong = judge(known.clone(), assume).validity == Validity::Invalid;
            assert_eq!(found, wrong, "{context}: at {now}:\n{}", told(known));
        }
        events += 1;
        contradicted += u64::from(found);
    }
    let batch = judge(whole.clone(), assume);
    assert_eq!(fold.verdict(whole), batch, "{context}");
    let invalid = batch.validity == Validity::Invalid;
    assert_eq!(fold.contradicted(), invalid, "{context}:\n{}", told(whole));
    (contradicted, events, invalid)
}

/// The event after which a history that grows is first told to be contradicted.
fn first_told(whole: &History) -> Option<HistoryEvent> {
    let checker = find("linearizable").expect("the checker");
    let assume = Assumptions::default();
    let mut fold = checker.fold(&assume, Budget::default()).expect("a fold");
    let mut builder = HistoryBuilder::default();
    written(whole).into_iter().find_map(|(event, moment)| {
        builder.push(event.clone()).expect("well-formed");
        fold.step(builder.history(), moment);
        fold.contradicted().then_some(event)
    })
}

#[test]
fn a_contradiction_in_a_long_history_is_told_within_a_second() {
    // A counter that is read now and then, one operation a millisecond.
    let (operations, wrong) = (40_000, 30_001);
    let mut events = Vec::new();
    let mut count = 0;
    for at in 0..operations {
        let key = "c".into();
        let (operation, answer) = if at % 10 == 1 {
            let seen = if at == wrong { count + 1 } else { count };
            (Operation::Count { key }, Answer::Value(Some(seen.into())))
        } else {
            count += 1;
            (Operation::Increment { key, by: 1 }, Answer::Done)
        };
        for body in [
            EventBody::Invoke(operation.clone()),
            EventBody::Complete(operation, Outcome::Ok(answer)),
        ] {
            events.push(HistoryEvent {
                index: events.len() as u64,
                time: at * 1_000_000,
                process: Process::Client(0),
                node: None,
                body,
            });
        }
    }
    let whole = History::from_events(events).expect("a well-formed history");
    let told = first_told(&whole).expect("a contradiction").time / 1_000_000;
    assert!((wrong..=wrong + 1_000).contains(&told), "told at {told} ms");
}

#[test]
fn objects_of_every_type_are_contradicted_at_the_first_event_at_which_they_are() {
    for kind in TYPES {
        let rounds = rounds(200);
        let (mut valid, mut invalid, mut early) = (0, 0, 0);
        for seed in 0..rounds {
            let mut rng = Lcg::new(seed + 7_000_000);
            let mix = Mix {
                ops: 3 + rng.below(6),
                clients: 1 + rng.below(4),
                unknown: [0, 10, 35][rng.below(3) as usize],
                spoilt: [5, 20, 60][rng.below(3) as usize],
            };
            let mut ops = generate(&mut rng, kind, mix);
            lease(&mut ops, &mut rng);
            let whole = history(&ops);
            let context = format!("{kind:?} {seed}");
            let (contradicted, _, wrong) = follow(&whole, &kind.assume(), &context);
            early += u64::from(contradicted > 1);
            *(if wrong { &mut invalid } else { &mut valid }) += 1;
        }
        println!("{kind:?}: {valid} valid, {invalid} invalid, {early} before the end");
        let enough = valid >= rounds / 5 && invalid >= rounds / 8 && early >= rounds / 20;
        assert!(enough, "{kind:?}: {valid}, {invalid}, {early}");
    }
}

/// Gives some of the permits that were granted a lease of a few events.
fn lease(ops: &mut [Timed], rng: &mut Lcg) {
    let some = rng.percent(50);
    let permits = |op: &&mut Timed| matches!(op.operation, Operation::AcquirePermits { .. });
    for (token, op) in (1..).zip(ops.iter_mut().filter(permits)) {
        if op.outcome == Outcome::Ok(Answer::Done) && some && rng.percent(70) {
            let lease_ms = 2 + rng.below(8);
            op.outcome = Outcome::Ok(Answer::Grant(LockGrant { token, lease_ms }));
        }
    }
}

/// Registers: some with a value of its own for each write, some whose values repeat.
fn registers(seed: u64) -> History {
    let mut rng = Lcg::new(seed + 9_000_000);
    let values = [0, 2, 3][rng.below(3) as usize];
    let mix = simulation::Mix {
        operations: 4 + rng.below(14),
        clients: 1 + rng.below(4),
        keys: 1 + rng.below(2),
        values,
        reads: 50,
        cas: [0, 40][rng.below(2) as usize],
        unknown: [0, 10, 30][rng.below(3) as usize],
    };
    let mut events = simulation::simulate(seed, mix);
    for event in &mut events {
        if let EventBody::Complete(Operation::Read { .. }, Outcome::Ok(Answer::Value(seen))) =
            &mut event.body
            && rng.percent(10)
        {
            *seen = Some((rng.below(values.max(8)) as i64).into());
        }
    }
    History::from_events(events).expect("a well-formed history")
}

#[test]
fn registers_are_contradicted_at_the_first_event_at_which_they_are() {
    let rounds = rounds(1_500);
    let (mut valid, mut invalid, mut early) = (0, 0, 0);
    for seed in 0..rounds {
        let whole = registers(seed);
        let (contradicted, _, wrong) = follow(&whole, &Assumptions::default(), &format!("{seed}"));
        early += u64::from(contradicted > 1);
        *(if wrong { &mut invalid } else { &mut valid }) += 1;
    }
    println!("{valid} valid, {invalid} invalid, {early} before the end");
    let enough = valid > rounds / 5 && invalid > rounds / 5 && early > rounds / 8;
    assert!(enough, "{valid}, {invalid}, {early}");
}

/// The first events of a history.
fn beginning(events: &[HistoryEvent], count: usize) -> History {
    History::from_events(events.iter().take(count).cloned()).expect("a well-formed history")
}

#[test]
fn a_long_register_is_contradicted_soon_after_it_is_and_never_before() {
    let (mut valid, mut invalid) = (0, 0);
    let rounds = rounds(150);
    for seed in 0..rounds {
        let mut rng = Lcg::new(seed + 11_000_000);
        let mix = simulation::Mix {
            operations: 500 + rng.below(500),
            clients: 1 + rng.below(8),
            keys: 1,
            values: [0, 0, 4][rng.below(3) as usize],
            reads: 50,
            cas: [0, 40][rng.below(2) as usize],
            unknown: [0, 2, 10][rng.below(3) as usize],
        };
        let mut events = simulation::simulate(seed, mix);
        // A read somewhere returns what another did, at any other time.
        let is_read = |event: &HistoryEvent| {
            matches!(
                event.body,
                EventBody::Complete(Operation::Read { .. }, Outcome::Ok(_))
            )
        };
        let reads: Vec<usize> = (0..events.len())
            .filter(|at| is_read(&events[*at]))
            .collect();
        if rng.percent(60) {
            let mut any = || reads[rng.below(reads.len() as u64) as usize];
            let (one, other) = (any(), any());
            events[one].body = events[other].body.clone();
        }
        let whole = beginning(&events, events.len());
        let told = first_told(&whole).map(|event| event.index as usize + 1);
        let is_wrong = |count: usize| {
            let known = beginning(&events, count);
            judge(known, &Assumptions::default()).validity == Validity::Invalid
        };
        if !is_wrong(events.len()) {
            assert_eq!(told, None, "{seed}: {mix:?}");
            valid += 1;
            continue;
        }
        invalid += 1;
        let counts: Vec<usize> = (0..=events.len()).collect();
        let first = counts.partition_point(|count| !is_wrong(*count));
        // Where values repeat, the whole register is judged again, and less often.
        let late = if mix.values == 0 {
            300
        } else {
            first / 2 + 300
        };
        match told {
            Some(told) => assert!(
                (first..first + late).contains(&told),
                "{seed}: {first} {told}"
            ),
            None => assert!(events.len() < first + late, "{seed}: {first}, never told"),
        }
    }
    println!("{valid} valid, {invalid} invalid");
    assert!(
        valid > rounds / 5 && invalid > rounds / 5,
        "{valid}, {invalid}"
    );
}

/// Clients that take turns at a semaphore with leases.
fn turns(operations: u64, permits: u64, lease_ms: u64) -> History {
    let mut events: Vec<HistoryEvent> = Vec::new();
    let mut push = |process: u64, body: EventBody| {
        let index = events.len() as u64;
        events.push(HistoryEvent {
            index,
            time: index * 1_000_000,
            process: Process::Client(process),
            node: None,
            body,
        });
    };
    for turn in 0..operations / (2 * permits) {
        for holder in 0..2 * permits {
            let process = (turn + holder % permits) % (2 * permits);
            let (operation, answer) = if holder < permits {
                let token = turn * permits + holder + 1;
                let grant = Answer::Grant(LockGrant { token, lease_ms });
                (acquire(), if lease_ms > 0 { grant } else { Answer::Done })
            } else {
                (release(), Answer::Done)
            };
            push(process, EventBody::Invoke(operation.clone()));
            push(process, EventBody::Complete(operation, Outcome::Ok(answer)));
        }
    }
    History::from_events(events).expect("a well-formed history")
}

fn acquire() -> Operation {
    Operation::AcquirePermits {
        key: "s".into(),
        permits: 1,
    }
}

fn release() -> Operation {
    Operation::ReleasePermits {
        key: "s".into(),
        permits: 1,
        token: None,
    }
}

#[test]
fn semaphores_with_owners_and_leases_take_steps_in_proportion_to_their_operations() {
    for lease_ms in [0, 5, 50, 1_000_000_000] {
        let figures = [1_000, 2_000, 4_000, 8_000].map(|operations| {
            let assume = Assumptions {
                permits: 3,
                ..Assumptions::default()
            };
            let verdict = judge(turns(operations, 3, lease_ms), &assume);
            assert_eq!(verdict.validity, Validity::Valid, "{verdict:#?}");
            verdict.figures["steps"].as_u64().expect("steps")
        });
        assert!(figures[3] < 12 * figures[0], "{lease_ms}: {figures:?}");
    }
}

fn told(history: &History) -> String {
    let line = |call: &Call| {
        let end = call.completed.map_or(0, |stamp| stamp.index);
        format!(
            "{}-{} {} {:?}\n",
            call.invoked.index, end, call.operation, call.outcome
        )
    };
    history.calls().iter().map(line).collect()
}
