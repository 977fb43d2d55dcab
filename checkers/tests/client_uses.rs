//! The obligations of clients that are kept, cancelled, or told to wait.

use tribunal_checkers::run::recovery::Waiter;
use tribunal_checkers::{Budget, find};
use tribunal_results::Validity::{Invalid, Valid};
use tribunal_results::history::usage::{ADAPTER_ENDED, CANCELLED, CallUsage};
use tribunal_results::{
    Answer, EventBody, LockGrant, MachineStall, Nanos, Operation, Outcome, Reason, Validity,
};

use crate::probed_run::{DONE, LIMIT, MS, Run, fail, read, timeout, value};

fn acquire() -> Operation {
    Operation::TryAcquire { lock: "a".into() }
}

fn release() -> Operation {
    Operation::Release {
        lock: "a".into(),
        token: LockGrant::NO_TOKEN,
    }
}

fn leased(lease_ms: u64) -> Outcome {
    Outcome::Ok(Answer::Grant(LockGrant {
        token: LockGrant::NO_TOKEN,
        lease_ms,
    }))
}

fn of_client(client: u64) -> CallUsage {
    CallUsage {
        client: Some(client),
        ..CallUsage::default()
    }
}

fn cancelled() -> CallUsage {
    CallUsage {
        cancel: Some(0.5),
        is_cancelled: true,
        ..of_client(0)
    }
}

impl Run {
    fn answer_as(
        &mut self,
        (process, usage): (u64, CallUsage),
        operation: Operation,
        outcome: &Outcome,
    ) {
        (self.process, self.usage) = (process, usage);
        self.answer(operation, outcome);
        self.usage = CallUsage::default();
    }

    /// Each process gets the lock, and releases it.
    fn take_turns(&mut self, processes: &[u64], grant: &Outcome) {
        for process in processes {
            self.answer_as((*process, of_client(0)), acquire(), grant);
            self.answer_as((*process, of_client(0)), release(), &DONE);
        }
    }

    /// Process 0 waits behind process 1. After that has released the lock, `meanwhile` passes the time.
    fn wait_behind_holder(&mut self, meanwhile: impl Fn(&mut Self)) {
        self.take_turns(&[0], &DONE);
        self.answer_as((1, CallUsage::default()), acquire(), &DONE);
        let waiting = CallUsage {
            wait_ms: 60_000,
            ..of_client(0)
        };
        (self.process, self.usage) = (0, waiting);
        self.record(Some("n1"), EventBody::Invoke(acquire()));
        self.answer_as((1, CallUsage::default()), release(), &DONE);
        meanwhile(self);
        (self.process, self.usage) = (0, waiting);
        self.record(Some("n1"), EventBody::Complete(acquire(), DONE));
        self.answer_as((0, of_client(0)), release(), &DONE);
    }

    fn assert_result(self, system: Outcome, (validity, words): (Validity, &str)) {
        let found = self.finish(&mut |_, _, _, _| system.clone());
        assert!(
            found.0 == validity && found.1.contains(words),
            "expected {words}: {found:?}"
        );
    }
}

#[test]
fn a_cancelled_request_keeps_its_lock_only_for_a_lease_or_because_of_a_fault() {
    let leased = leased(60_000);
    // The last element says how long before and after the cancellation a fault comes.
    for (grant, faults, expected) in [
        (&DONE, [None, None], (Invalid, "leaked-lock")),
        (
            &DONE,
            [Some(2 * LIMIT), Some(2 * LIMIT)],
            (Invalid, "leaked-lock"),
        ),
        (&DONE, [Some(LIMIT / 2), None], (Valid, "for ever")),
        (&DONE, [None, Some(100 * MS)], (Valid, "for ever")),
        (&leased, [None, None], (Valid, "had not expired")),
    ] {
        let mut run = Run::new(1, |_| {});
        run.take_turns(&[0, 1], grant);
        if let Some(time) = faults[0] {
            run.fault();
            run.take_turns(&[1], grant);
            run.now += time;
        }
        run.answer_as(
            (2, cancelled()),
            acquire(),
            &Outcome::Info(Reason::new(CANCELLED, "")),
        );
        if let Some(time) = faults[1] {
            run.now += time;
            run.answer(acquire(), &fail("held"));
            run.fault();
        }
        run.assert_result(fail("held"), expected);
    }
}

#[test]
fn a_cancelled_release_counts_as_released() {
    let mut run = Run::new(1, |_| {});
    run.answer_as((0, of_client(0)), acquire(), &DONE);
    run.answer_as((0, cancelled()), release(), &DONE);
    run.assert_result(fail("held"), (Invalid, "after p0's release was cancelled"));
}

#[test]
fn a_request_that_still_runs_in_its_client_may_get_the_lock_at_any_time() {
    for (is_closed, expected) in [
        (false, (Valid, "for ever")),
        (true, (Invalid, "unreadable")),
    ] {
        let mut run = Run::new(1, |policy| policy.timeout = MS);
        run.take_turns(&[0], &leased(100));
        let usage = CallUsage {
            is_closed,
            ..of_client(0)
        };
        run.answer_as(
            (1, usage),
            acquire(),
            &Outcome::Info(Reason::new("timeout", "")),
        );
        run.assert_result(fail("held"), expected);
    }
}

#[test]
fn a_late_error_of_the_adapter_excuses_only_one_lease() {
    let mut run = Run::new(1, |policy| policy.timeout = MS);
    run.take_turns(&[0], &leased(100));
    run.answer_as(
        (1, of_client(0)),
        acquire(),
        &Outcome::Info(Reason::new("unknown", "reset")),
    );
    run.assert_result(fail("held"), (Invalid, "unreadable"));
}

#[test]
fn a_grant_that_overtakes_a_release_does_not_show_that_leases_expire() {
    for (is_releasing, expected) in [
        (true, (Valid, "for ever")),
        (false, (Invalid, "unreadable")),
    ] {
        let mut run = Run::new(1, |policy| policy.locks.clients_may_renew = true);
        run.answer_as((0, of_client(0)), acquire(), &leased(100));
        run.now += 200 * MS;
        if is_releasing {
            run.record(Some("n1"), EventBody::Invoke(release()));
        }
        run.answer_as((1, of_client(1)), acquire(), &leased(100));
        if is_releasing {
            run.process = 0;
            run.record(Some("n1"), EventBody::Complete(release(), DONE));
        }
        run.process = 2;
        run.assert_result(fail("held"), expected);
    }
}

#[test]
fn a_reader_that_asks_again_may_hold_its_lock_twice() {
    let reader = (
        0,
        CallUsage {
            is_shared: true,
            ..of_client(0)
        },
    );
    let mut run = Run::new(1, |_| {});
    run.answer_as(reader, acquire(), &DONE);
    run.answer_as(reader, acquire(), &DONE);
    run.answer_as((0, of_client(0)), release(), &DONE);
    run.assert_result(fail("held"), (Valid, "for ever"));
}

#[test]
fn only_the_tokens_of_writers_must_increase() {
    let grant = Outcome::Ok(Answer::Grant(LockGrant {
        token: 7,
        lease_ms: 1_000,
    }));
    for (is_shared, expected) in [(true, false), (false, true)] {
        let mut run = Run::new(1, |_| {});
        for process in [0, 1] {
            run.answer_as(
                (
                    process,
                    CallUsage {
                        is_shared,
                        ..of_client(0)
                    },
                ),
                acquire(),
                &grant,
            );
        }
        let verdict = find("fencing")
            .unwrap()
            .check(&run.to_record(), Budget::default());
        assert_eq!(verdict.validity == Invalid, expected);
    }
}

#[test]
fn a_wait_for_a_free_lock_is_a_hazard_and_then_a_violation() {
    let hazard = "in which no client held it";
    for (sleep, bound, expected) in [
        (1_900 * MS, None, (Valid, false)),
        (2_100 * MS, None, (Valid, true)),
        (2_100 * MS, Some(2_000 * MS), (Invalid, false)),
        (LIMIT, None, (Invalid, false)),
    ] {
        let mut run = Run::new(1, |policy| policy.wake_limit = bound);
        run.wait_behind_holder(|run| run.now += sleep);
        let (validity, text) = run.finish(&mut |_, _, _, _| DONE);
        assert_eq!((validity, text.contains(hazard)), expected, "{text}");
        assert_eq!(
            validity == Invalid,
            text.contains("sleeping-waiter"),
            "{text}"
        );
    }
}

#[test]
fn a_failed_wait_for_a_free_lock_is_no_hazard_if_the_machine_stalled() {
    for has_stalled in [false, true] {
        let mut run = Run::new(1, |_| {});
        run.take_turns(&[0, 1], &DONE);
        run.record(Some("n1"), EventBody::Invoke(acquire()));
        run.now += 1_500 * MS;
        if has_stalled {
            let stall = MachineStall {
                what: MachineStall::PROCESSOR.into(),
                lasted: 1_500 * MS,
            };
            run.record(None, EventBody::Machine(stall));
        }
        run.record(Some("n1"), EventBody::Complete(acquire(), fail("held")));
        run.take_turns(&[0], &DONE);
        let (_, text) = run.finish(&mut |_, _, _, _| DONE);
        assert_eq!(text.contains("gave up on"), !has_stalled, "{text}");
    }
}

#[test]
fn a_wait_that_fails_after_a_cancellation_shows_a_leak() {
    let waiting = CallUsage {
        wait_ms: 60_000,
        ..of_client(0)
    };
    for (release_usage, name) in [
        (cancelled(), "leaked-lock"),
        (of_client(0), "sleeping-waiter"),
    ] {
        let mut run = Run::new(1, |_| {});
        run.answer_as((0, of_client(0)), acquire(), &DONE);
        run.answer_as((0, release_usage), release(), &DONE);
        (run.process, run.usage) = (1, waiting);
        run.record(Some("n1"), EventBody::Invoke(acquire()));
        run.now += 2 * LIMIT;
        run.record(Some("n1"), EventBody::Complete(acquire(), fail("held")));
        run.take_turns(&[0], &DONE);
        run.assert_result(DONE, (Invalid, name));
    }
}

#[test]
fn a_later_denial_tells_a_leak_from_a_lost_wake_up() {
    let waiting = CallUsage {
        wait_ms: 60_000,
        ..of_client(0)
    };
    for (denials, name) in [(1, "leaked-lock"), (0, "sleeping-waiter")] {
        let mut run = Run::new(1, |_| {});
        run.answer_as((0, of_client(0)), acquire(), &DONE);
        (run.process, run.usage) = (1, waiting);
        run.record(Some("n1"), EventBody::Invoke(acquire()));
        run.answer_as((0, cancelled()), release(), &DONE);
        run.now += 2 * LIMIT;
        (run.process, run.usage) = (1, waiting);
        run.record(Some("n1"), EventBody::Complete(acquire(), fail("held")));
        (0..denials).for_each(|_| run.answer_as((1, of_client(0)), acquire(), &fail("held")));
        run.take_turns(&[0], &DONE);
        run.assert_result(DONE, (Invalid, name));
    }
}

#[test]
fn starvation_and_faults_explain_a_long_wait() {
    let starve: fn(&mut Run) = |run| {
        for _ in 0..20 {
            run.now += 900 * MS;
            run.take_turns(&[1], &DONE);
        }
    };
    let disturb: fn(&mut Run) = |run| {
        run.fault();
        run.now += 2 * LIMIT;
    };
    for meanwhile in [starve, disturb] {
        let mut run = Run::new(1, |_| {});
        run.wait_behind_holder(meanwhile);
        let (validity, text) = run.finish(&mut |_, _, _, _| DONE);
        assert!(
            validity == Valid && !text.contains("no client held"),
            "{text}"
        );
    }
}

#[test]
fn newcomers_and_faults_wait_for_a_waiter_that_was_passed_over() {
    Run::new(1, |_| {}).wait_behind_holder(|run| {
        let start = run.now;
        for (time, expected) in [(100 * MS, false), (1_500 * MS, true)] {
            assert_eq!(run.prober.is_reserved(&acquire(), start + time), expected);
            assert_eq!(
                run.prober.poll_wait(Waiter::NextFault, start, start + time),
                expected
            );
        }
        assert!(!run.prober.is_reserved(&release(), start + LIMIT));
    });
}

/// Client 0 works, and then fails for this long, while the calls of client 1 end in `other`.
fn break_client(time: Nanos, other: &Outcome) -> Run {
    let mut run = Run::new(1, |_| {});
    (0..20).for_each(|_| run.answer_as((0, of_client(0)), read(1), &value(None)));
    let start = run.now;
    while run.now < start + time {
        run.answer_as((0, of_client(0)), read(1), &fail("closed"));
        run.answer_as((1, of_client(1)), read(1), other);
        run.now += 200 * MS;
    }
    run
}

#[test]
fn a_client_is_stuck_only_while_another_one_works() {
    for (time, other, is_stuck) in [
        (2 * LIMIT, value(None), true),
        (LIMIT / 2, value(None), false),
        (2 * LIMIT, fail("closed"), false),
    ] {
        let mut run = break_client(time, &other);
        assert!(run.prober.is_client_broken(0));
        let retried = run.prober.list_broken_clients(&"n1".into(), &read(1));
        assert_eq!(retried.contains(&0), other == value(None));
        // A search must not stop such a run at its time limit.
        assert!(time > LIMIT || run.prober.find_suspicion(run.now).is_some());
        run.answer_as((0, of_client(0)), read(1), &value(None));
        assert!(!run.prober.is_client_broken(0));
        let (_, text) = run.judge();
        assert_eq!(text.contains("stuck-client"), is_stuck, "{text}");
    }
}

#[test]
fn a_client_that_is_still_broken_at_the_end_prevents_a_pass() {
    let (_, text) = break_client(LIMIT * 3 / 4, &value(None)).judge();
    assert!(
        text.contains("stayed broken") && text.contains("is_required: true"),
        "{text}"
    );
}

#[test]
fn a_later_fault_does_not_hide_a_client_that_calls_a_free_lock_busy() {
    for has_recovered in [false, true] {
        let mut run = Run::new(1, |_| {});
        run.take_turns(&[0; 20], &DONE);
        let start = run.now;
        while run.now < start + LIMIT * 3 / 4 {
            run.answer_as((0, of_client(0)), acquire(), &fail("busy"));
            run.answer_as((1, of_client(1)), acquire(), &DONE);
            run.answer_as((1, of_client(1)), release(), &DONE);
            run.now += 200 * MS;
        }
        run.fault();
        let client = u64::from(!has_recovered);
        run.answer_as((client, of_client(client)), acquire(), &DONE);
        run.answer_as((client, of_client(client)), release(), &DONE);
        let (_, text) = run.judge();
        assert_eq!(text.contains("stayed broken"), !has_recovered, "{text}");
    }
}

#[test]
fn a_crash_is_only_a_hazard_soon_after_an_outage() {
    for (since_fault, expected) in [
        (None, "client-crash"),
        (Some(2 * LIMIT), "client-crash"),
        (Some(MS), "after an outage"),
    ] {
        let mut run = Run::new(1, |_| {});
        let work = |run: &mut Run| run.answer_as((0, of_client(0)), read(1), &value(None));
        work(&mut run);
        if let Some(time) = since_fault {
            run.fault();
            work(&mut run);
            run.now += time;
            work(&mut run);
        }
        run.answer_as(
            (
                0,
                CallUsage {
                    is_closed: true,
                    ..of_client(0)
                },
            ),
            read(1),
            &fail(ADAPTER_ENDED),
        );
        let (_, text) = run.judge();
        assert!(text.contains(expected), "{text}");
    }
}

#[test]
fn an_outage_excuses_no_programming_error() {
    for (text, expected) in [
        (
            "TypeError: Cannot read properties of null",
            (Invalid, "programming error"),
        ),
        ("TypeError: fetch failed", (Valid, "after an outage")),
    ] {
        let mut run = Run::new(1, |_| {});
        run.answer_as((0, of_client(0)), read(1), &value(None));
        run.fault();
        run.answer_as(
            (0, closed()),
            read(1),
            &Outcome::Fail(Reason::new(ADAPTER_ENDED, text)),
        );
        run.answer_as((1, of_client(1)), read(1), &value(None));
        run.assert_result(value(None), expected);
    }
}

fn closed() -> CallUsage {
    CallUsage {
        is_closed: true,
        ..of_client(0)
    }
}

#[test]
fn a_hanging_call_is_blamed_only_while_others_work_and_no_fault_explains_it() {
    let nothing: fn(&mut Run) = |_| {};
    let strand: fn(&mut Run) = |run| run.fault_of("half-open");
    for (before, during, other, is_stuck) in [
        (nothing, nothing, value(None), true),
        (Run::fault, nothing, value(None), true),
        (nothing, nothing, timeout(), false),
        (nothing, Run::fault, value(None), false),
        (strand, nothing, value(None), false),
        (|run| run.fault_of("command"), nothing, value(None), false),
    ] {
        let mut run = Run::new(1, |policy| policy.keeps_clients = true);
        run.answer_as((0, of_client(0)), read(1), &value(None));
        before(&mut run);
        run.record(Some("n1"), EventBody::Invoke(read(1)));
        during(&mut run);
        for process in 1..=10 {
            run.now += LIMIT / 8;
            run.answer_as((process, of_client(process)), read(1), &other);
            assert!(process > 1 || !is_stuck || run.prober.tracker().is_call_watched(0, run.now));
            assert!(process != 4 || !is_stuck || run.prober.find_suspicion(run.now).is_some());
        }
        (run.process, run.usage) = (0, closed());
        run.record(Some("n1"), EventBody::Complete(read(1), timeout()));
        let (_, text) = run.judge();
        assert_eq!(text.contains("stuck-client"), is_stuck, "{text}");
    }
}

#[test]
fn a_denial_shows_a_broken_client_only_if_the_lock_was_free_and_another_client_gets_it() {
    for (is_held, other, is_stuck) in [
        (false, DONE, true),
        (true, DONE, false),
        (false, fail("held"), false),
    ] {
        let mut run = Run::new(1, |_| {});
        run.take_turns(&[0; 20], &DONE);
        for _ in 0..30 {
            run.now += LIMIT / 20;
            run.answer_as((1, of_client(1)), acquire(), &other);
            let deny = |run: &mut Run| run.answer_as((0, of_client(0)), acquire(), &fail("busy"));
            if is_held {
                deny(&mut run);
            }
            if other == DONE {
                run.answer_as((1, of_client(1)), release(), &DONE);
            }
            if !is_held {
                deny(&mut run);
            }
        }
        let (_, text) = run.judge();
        assert_eq!(text.contains("stuck-client"), is_stuck, "{text}");
    }
}

#[test]
fn a_waiter_sleeps_only_while_enough_permits_are_free_for_those_ahead_of_it() {
    let take = |permits| Operation::AcquirePermits {
        key: "s".into(),
        permits,
    };
    let give = |permits| Operation::ReleasePermits {
        key: "s".into(),
        permits,
        token: None,
    };
    let waiting = CallUsage {
        wait_ms: 60_000,
        ..of_client(0)
    };
    for (released, requests, is_asleep) in [
        (1, &[1][..], true),
        (1, &[2], false),
        (1, &[2, 1], false),
        (2, &[2, 1], true),
        // Each may have taken one of its two.
        (2, &[2, 2], false),
    ] {
        let mut run = Run::new(1, |policy| policy.locks.permits = 3);
        run.answer_as((9, of_client(0)), take(3), &DONE);
        for (process, permits) in (0..).zip(requests) {
            (run.process, run.usage) = (process, waiting);
            run.record(Some("n1"), EventBody::Invoke(take(*permits)));
        }
        run.answer_as((9, of_client(0)), give(released), &DONE);
        run.now += 2 * LIMIT;
        for (process, permits) in (0..).zip(requests) {
            (run.process, run.usage) = (process, waiting);
            run.record(
                Some("n1"),
                EventBody::Complete(take(*permits), fail("held")),
            );
        }
        run.answer_as((9, of_client(0)), take(1), &DONE);
        let (_, text) = run.judge();
        assert_eq!(text.contains("sleeping-waiter"), is_asleep, "{text}");
    }
}

#[test]
fn a_waiter_must_also_wake_after_the_one_ahead_is_served_or_gives_up() {
    let take = |permits| Operation::AcquirePermits {
        key: "s".into(),
        permits,
    };
    let waiting = CallUsage {
        wait_ms: 60_000,
        ..of_client(0)
    };
    for (released, first, outcome) in [(2, 1, DONE), (1, 2, fail("held"))] {
        let mut run = Run::new(1, |policy| policy.locks.permits = 2);
        run.answer_as((9, of_client(0)), take(2), &DONE);
        for (process, permits) in [(0, first), (1, 1)] {
            (run.process, run.usage) = (process, waiting);
            run.record(Some("n1"), EventBody::Invoke(take(permits)));
        }
        let release = Operation::ReleasePermits {
            key: "s".into(),
            permits: released,
            token: None,
        };
        run.answer_as((9, of_client(0)), release, &DONE);
        (run.process, run.usage) = (0, waiting);
        run.record(Some("n1"), EventBody::Complete(take(first), outcome));
        run.now += 2 * LIMIT;
        run.process = 1;
        run.record(Some("n1"), EventBody::Complete(take(1), DONE));
        let (_, text) = run.judge();
        assert!(text.contains("sleeping-waiter"), "{text}");
    }
}

#[test]
fn a_short_deadline_for_waking_is_missed_only_by_most_waiters() {
    for (late, prompt, expected) in [(5, 4, Invalid), (5, 5, Valid), (4, 0, Valid)] {
        let mut run = Run::new(1, |policy| policy.wake_limit = Some(100 * MS));
        (0..prompt).for_each(|_| run.wait_behind_holder(|_| {}));
        (0..late).for_each(|_| run.wait_behind_holder(|run| run.now += 300 * MS));
        run.assert_result(DONE, (expected, ""));
    }
}

#[test]
fn a_wait_is_not_ignored_if_the_server_rejects_the_request() {
    let waiting = CallUsage {
        wait_ms: 4_000,
        ..CallUsage::default()
    };
    for code in ["no-connection", "status-421", "status-429", "status-503"] {
        let mut run = Run::new(1, |_| {});
        run.take_turns(&[0], &DONE);
        (0..60).for_each(|_| run.answer_as((1, waiting), acquire(), &fail(code)));
        let gaps = find("stats")
            .unwrap()
            .check(&run.to_record(), Budget::default())
            .gaps;
        assert!(
            gaps.iter()
                .all(|gap| gap.subject.as_deref() != Some("wait")),
            "{code}"
        );
    }
}

#[test]
fn a_use_that_the_adapter_ignores_prevents_a_pass() {
    let drawn = CallUsage {
        cancel: Some(0.5),
        is_cancelled: true,
        ..CallUsage::default()
    };
    let waiting = CallUsage {
        wait_ms: 4_000,
        ..CallUsage::default()
    };
    for (usage, last, expected) in [
        (drawn, fail("held"), Some("cancel")),
        (drawn, fail(CANCELLED), None),
        (waiting, fail("held"), Some("wait")),
    ] {
        let mut run = Run::new(1, |_| {});
        run.take_turns(&[0], &DONE);
        (0..60).for_each(|_| run.answer_as((1, usage), acquire(), &fail("held")));
        run.answer_as((1, usage), acquire(), &last);
        let gaps = find("stats")
            .unwrap()
            .check(&run.to_record(), Budget::default())
            .gaps;
        let required = gaps.iter().find(|gap| gap.is_required);
        assert_eq!(required.and_then(|gap| gap.subject.as_deref()), expected);
    }
}
