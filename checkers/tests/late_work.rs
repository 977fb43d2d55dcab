//! Single jobs, elements and increments that miss `catch_up_ms`.

use tribunal_results::{Answer, Operation, Outcome, Scalar};

use crate::probed_run::{DONE, LIMIT, Run, value};

#[test]
fn work_that_is_late_without_a_fault_is_a_hazard() {
    let (key, item) = (|| Scalar::from("a"), || Scalar::Int(7));
    let jobs = |jobs| Outcome::Ok(Answer::Values(jobs));
    let kinds = [
        (
            Operation::Add {
                key: key(),
                value: item(),
            },
            Operation::Members { key: key() },
            [jobs(vec![]), jobs(vec![item()])],
            "job 7 of a waited",
        ),
        (
            Operation::Enqueue {
                key: key(),
                value: item(),
            },
            Operation::Dequeue { key: key() },
            [value(None), value(Some(7))],
            "element 7 of a waited",
        ),
        (
            Operation::Increment { key: key(), by: 7 },
            Operation::Count { key: key() },
            [value(Some(0)), value(Some(7))],
            "counter a at n1 lacked",
        ),
    ];
    for (update, read, [missing, shown], words) in kinds {
        for (delay, has_fault, is_late) in [
            (LIMIT, false, true),
            (LIMIT / 2, false, false),
            (LIMIT, true, false),
        ] {
            let mut run = Run::new(1, |policy| policy.catch_up = Some(LIMIT));
            run.answer(update.clone(), &DONE);
            run.now += delay;
            if has_fault {
                run.fault();
            }
            run.answer(read.clone(), &missing);
            run.answer(read.clone(), &shown);
            let (_, text) = run.judge();
            assert_eq!(text.contains(words), is_late, "{text}");
        }
    }
}

#[test]
fn the_longest_of_many_delays_is_named() {
    let mut run = Run::new(1, |policy| policy.catch_up = Some(LIMIT));
    let key = Scalar::from("a");
    for element in 0..1_000 {
        let (key, item) = (key.clone(), Scalar::Int(element));
        run.answer(
            Operation::Enqueue {
                key: key.clone(),
                value: item,
            },
            &DONE,
        );
        run.now += if element == 900 { 2 * LIMIT } else { LIMIT };
        run.answer(Operation::Dequeue { key: key.clone() }, &value(None));
        run.answer(Operation::Dequeue { key }, &value(Some(element)));
    }
    let (_, text) = run.judge();
    assert!(text.contains("element 900 of a waited"), "{text}");
}
