//! What the prober asks for, so that rare operations and stuck clients are judged correctly.

use tribunal_checkers::run::recovery::Waiter;
use tribunal_results::{Answer, LockGrant, Operation, OperationKind, Outcome, Scalar, Validity};

use crate::probed_run::{DONE, LIMIT, Run, fail, read, value, write};

/// Reads, and writes only when it is asked to, until the run no longer waits.
fn serve_requests(run: &mut Run, waiter: Waiter, write_outcome: &Outcome) {
    let since = run.now;
    while run.prober.poll_wait(waiter, since, run.now) {
        if run
            .prober
            .find_missing_kinds(run.now)
            .contains(&write(1, 1))
        {
            run.answer(write(1, 1), write_outcome);
        } else {
            run.answer(read(1), &value(Some(1)));
        }
    }
}

#[test]
fn an_operation_that_worked_once_is_asked_for_after_each_fault() {
    for waiter in [Waiter::NextFault, Waiter::EndOfLoad] {
        for (outcome, expected) in [
            (DONE, Validity::Valid),
            (fail("status-503"), Validity::Invalid),
        ] {
            let mut run = Run::new(1, |_| {});
            run.answer(write(1, 1), &DONE);
            (0..500).for_each(|_| run.answer(read(1), &value(Some(1))));
            run.fault();
            serve_requests(&mut run, waiter, &outcome);
            let (validity, text) = run.finish(&mut |_, _, _, _| value(Some(1)));
            assert_eq!(validity, expected, "{text}");
            assert!(!text.contains("not seen to work"), "{text}");
        }
    }
}

#[test]
fn a_kind_that_the_workload_no_longer_offers_delays_one_fault_and_is_a_gap() {
    let mut run = Run::new(1, |_| {});
    run.answer(write(1, 1), &DONE);
    let waits = [(); 2].map(|()| {
        run.fault();
        let (since, mut reads) = (run.now, 0);
        while run.prober.poll_wait(Waiter::NextFault, since, run.now) || reads == 0 {
            run.answer(read(1), &value(Some(1)));
            reads += 1;
        }
        reads > 1
    });
    assert_eq!(waits, [true, false]);
    let (_, text) = run.finish(&mut |_, _, _, _| value(Some(1)));
    assert!(
        text.contains("not seen to work after the last fault: write"),
        "{text}"
    );
}

#[test]
fn a_store_that_has_never_worked_gets_writes_until_its_time_for_recovery_ends() {
    for (outage, expected) in [(LIMIT / 2, Validity::Valid), (9 * LIMIT, Validity::Invalid)] {
        let mut run = Run::new(1, |_| {});
        run.answer(write(1, 1), &fail("status-500"));
        run.fault();
        let (since, mut is_written) = (run.now, false);
        while run.prober.poll_wait(Waiter::EndOfLoad, since, run.now) {
            is_written = run.now > since + outage;
            run.answer(
                write(1, 1),
                &if is_written { DONE } else { fail("status-500") },
            );
        }
        // It answers the read of an absent key with an error.
        let answer = if is_written {
            value(Some(1))
        } else {
            fail("status-500")
        };
        let (validity, text) = run.finish(&mut |_, _, _, _| answer.clone());
        assert_eq!(validity, expected, "{text}");
    }
}

#[test]
fn the_system_is_blamed_only_if_new_clients_fail_too() {
    // A client that has met the outage never works again.
    for (outage, expected, is_stuck) in [
        (LIMIT / 10, Validity::Valid, true),
        (LIMIT * 8 / 10, Validity::Valid, false),
        (LIMIT * 2, Validity::Invalid, false),
    ] {
        let mut run = Run::new(1, |_| {});
        (0..20).for_each(|_| run.answer(write(1, 1), &DONE));
        run.fault();
        let (since, mut broken) = (run.now, None);
        while run.prober.poll_wait(Waiter::EndOfLoad, since, run.now) {
            run.process += u64::from(run.prober.needs_new_client(
                run.process,
                &write(1, 1),
                run.now,
            ));
            run.call("n1", write(1, 1), &mut |now, _, process, _| {
                broken = broken.max((now < since + outage).then_some(process));
                if broken == Some(process) {
                    fail("no-session")
                } else {
                    DONE
                }
            });
        }
        let (validity, text) = run.finish(&mut |_, _, _, _| value(Some(1)));
        assert_eq!(validity, expected, "{text}");
        assert!(
            !is_stuck || text.contains("client p0 was not seen to recover"),
            "{text}"
        );
    }
}

#[test]
fn a_server_that_breaks_each_new_client_after_a_while_does_not_pass() {
    let mut run = Run::new(1, |_| {});
    (0..20).for_each(|_| run.answer(write(1, 1), &DONE));
    run.fault();
    let (end, mut calls) = (run.now + 3 * LIMIT, 0);
    while run.now < end || calls != 1 {
        if run
            .prober
            .needs_new_client(run.process, &write(1, 1), run.now)
        {
            (run.process, calls) = (run.process + 1, 0);
        }
        calls += 1;
        run.answer(
            write(1, 1),
            &if calls > 3 { fail("status-500") } else { DONE },
        );
    }
    let (_, text) = run.finish(&mut |_, _, _, _| value(Some(1)));
    assert!(text.contains("got stuck without a new fault"), "{text}");
}

#[test]
fn the_last_probe_of_a_lock_invokes_each_operation_of_a_holder() {
    use OperationKind::{Acquire, GuardedWrite, Renew, Request, TryAcquire};
    let (lock, token) = (|| Scalar::Int(1), 1);
    for broken in [None, Some(Renew), Some(GuardedWrite)] {
        let mut written = Vec::new();
        let mut service = |operation: &Operation, broken| {
            if let Operation::GuardedWrite { value, .. } = operation {
                assert!(!written.contains(value), "{value} is written twice");
                written.push(value.clone());
            }
            match operation.kind() {
                kind if Some(kind) == broken => fail("status-503"),
                Request => Outcome::Ok(Answer::Ticket(1)),
                Acquire | TryAcquire | Renew => Outcome::Ok(Answer::Grant(LockGrant {
                    token,
                    lease_ms: 500,
                })),
                _ => DONE,
            }
        };
        let mut run = Run::new(1, |_| {});
        for operation in [
            Operation::TryAcquire { lock: lock() },
            Operation::Release {
                lock: lock(),
                token,
            },
            Operation::Request { lock: lock() },
            Operation::Acquire {
                lock: lock(),
                ticket: Some(1),
            },
            Operation::Renew {
                lock: lock(),
                token,
            },
            Operation::GuardedWrite {
                key: lock(),
                value: Scalar::Int(1),
                token,
            },
            Operation::Release {
                lock: lock(),
                token,
            },
        ] {
            run.call("n1", operation, &mut |_, _, _, operation| {
                service(operation, None)
            });
        }
        run.fault();
        let (validity, text) = run.finish(&mut |_, _, _, operation| service(operation, broken));
        match broken {
            Some(kind) => assert!(
                validity == Validity::Invalid
                    && text.contains(&format!("`{}` stopped", kind.name())),
                "{text}"
            ),
            None => assert!(
                text.contains("every kind of operation was answered"),
                "{text}"
            ),
        }
    }
}

#[test]
fn the_last_probe_tries_a_lock_that_was_busy_at_every_earlier_try() {
    let (lock, token) = (|| Scalar::Int(1), 1);
    let grant = Outcome::Ok(Answer::Grant(LockGrant {
        token,
        lease_ms: 500,
    }));
    let mut run = Run::new(1, |_| {});
    run.answer(
        Operation::Request { lock: lock() },
        &Outcome::Ok(Answer::Ticket(1)),
    );
    run.answer(
        Operation::Acquire {
            lock: lock(),
            ticket: Some(1),
        },
        &grant,
    );
    run.answer(Operation::TryAcquire { lock: lock() }, &fail("status-409"));
    run.answer(
        Operation::Release {
            lock: lock(),
            token,
        },
        &DONE,
    );
    run.fault();
    let (_, text) = run.finish(&mut |_, _, _, operation| match operation.kind() {
        OperationKind::Request => Outcome::Ok(Answer::Ticket(2)),
        OperationKind::Release => DONE,
        _ => grant.clone(),
    });
    assert!(
        text.contains("every kind of operation was answered"),
        "{text}"
    );
}

#[test]
fn an_object_is_suspected_only_if_every_node_refuses_it() {
    for (refusing, is_suspected) in [(&["n2", "n3"][..], false), (&["n1", "n2", "n3"], true)] {
        let mut run = Run::new(3, |_| {});
        run.answer(write(1, 1), &DONE);
        for node in refusing.iter().cycle().take(30) {
            run.call(node, read(1), &mut |_, _, _, _| fail("status-421"));
        }
        let found = run.prober.find_suspicion(run.now);
        assert_eq!(found.is_some(), is_suspected, "{found:?}");
    }
}
