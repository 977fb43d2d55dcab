//! Plants one anomaly at a time in the records of passing runs: before, during and after each fault, at
//! each node and client. Only the excuses that this file states may let such a record pass.
//!
//! `runs/README.md` says how the records were made.

use std::collections::BTreeSet;

use tribunal_checkers::Budget;
use tribunal_results::history::fault::FaultPhase;
use tribunal_results::history::{Call, journal};
use tribunal_results::operation::OperationKind;
use tribunal_results::operation::micro::{MicroOp, ReadObservation};
use tribunal_results::{
    Answer, History, Nanos, Operation, Outcome, Reason, RunRecord, Scalar, Validity, Verdict,
};

/// The `recovery` of all records.
const RECOVERY: Nanos = 4_000_000_000;

/// Makes the history wrong at this call; `None` if that is not possible, or is excused.
type Plant = fn(&History, &Call) -> Option<History>;

fn end(call: &Call) -> Nanos {
    call.completed.unwrap().time
}

fn list_fault_times(history: &History) -> Vec<Nanos> {
    let events = history
        .fault_events()
        .filter(|(_, it)| matches!(it.phase, FaultPhase::Inject | FaultPhase::Healed));
    events.map(|(time, _)| time).collect()
}

/// When the last fault or restart before the end of the call was over, which may be later.
fn last_disturbance(history: &History, call: &Call) -> Option<Nanos> {
    let healed = list_fault_times(history)
        .chunks(2)
        .rfind(|it| it[0] <= end(call))?[1];
    let restarts = history.node_events().iter().map(|(time, _)| *time);
    Some(
        restarts
            .filter(|it| *it <= end(call))
            .fold(healed, Nanos::max),
    )
}

fn is_pass(verdict: &Verdict) -> bool {
    verdict.validity == Validity::Valid && !verdict.gaps.iter().any(|gap| gap.is_required)
}

#[track_caller]
fn assert_found(run: &str, checker: &str, plant: Plant, is_missed: fn(&Verdict) -> bool) {
    let file = std::fs::read(format!(
        "{}/tests/runs/{run}.jsonl",
        env!("CARGO_MANIFEST_DIR")
    ))
    .unwrap();
    let journal::Journal {
        header, history, ..
    } = journal::read(&file[..]).unwrap();

    let judge = |history: History| {
        let record = RunRecord {
            assume: header.assume.clone(),
            recovery: Some(RECOVERY),
            is_run: true,
            ..history.into()
        };
        tribunal_checkers::judge(
            tribunal_checkers::find(checker).unwrap(),
            &record,
            Budget::default(),
        )
    };
    assert!(
        is_missed(&judge(history.clone())),
        "{run} must pass unchanged"
    );
    let (boundaries, mut places, mut missed) =
        (list_fault_times(&history), BTreeSet::new(), Vec::new());
    for call in history.calls() {
        let place = (
            boundaries.partition_point(|it| *it <= call.invoked.time),
            &call.node,
            call.process,
        );
        if !places.contains(&place)
            && let Some(wrong) = plant(&history, call)
        {
            places.insert(place);
            missed.extend(is_missed(&judge(wrong)).then_some(call.invoked.index));
        }
    }
    assert!(places.len() >= 6, "{run} has too few places: {places:?}");
    assert!(
        missed.is_empty(),
        "{run}: of {} anomalies, {checker} missed those at the events {missed:?}",
        places.len()
    );
}

fn with_outcome(history: &History, call: &Call, outcome: &Outcome) -> History {
    history.map_calls(|it| {
        if it.invoked == call.invoked {
            it.outcome = outcome.clone();
        }
    })
}

/// The updates of the call's key that were acknowledged before it began.
fn earlier_updates<'h>(
    history: &'h History,
    call: &'h Call,
) -> impl DoubleEndedIterator<Item = &'h Call> {
    let updates = history
        .calls()
        .iter()
        .filter(|it| it.is_ok() && !it.operation.is_read_only());
    updates.filter(|it| it.operation.key() == call.operation.key() && end(it) < call.invoked.time)
}

fn written_value(call: &Call) -> Option<Scalar> {
    match &call.operation {
        Operation::Write { value, .. }
        | Operation::Add { value, .. }
        | Operation::Cas { to: value, .. } => Some(value.clone()),
        _ => None,
    }
}

/// The outcome of a read without the effect of an update; `None` if it does not show that.
fn hide_update(history: &History, read: &Call, update: &Call) -> Option<Outcome> {
    let Outcome::Ok(mut answer) = read.outcome.clone() else {
        return None;
    };
    match (&mut answer, &update.operation) {
        _ if read.operation.key() != update.operation.key() => {}
        (Answer::Value(count), Operation::Increment { .. }) if end(update) < read.invoked.time => {
            let others = earlier_updates(history, read).filter(|it| it.invoked != update.invoked);
            *count = Some(Scalar::Int(
                others.filter_map(|it| it.operation.value()?.as_i64()).sum(),
            ));
        }
        (Answer::Value(value), _) if *value == written_value(update) => {
            *value = earlier_updates(history, update)
                .next_back()
                .and_then(written_value);
        }
        (Answer::Values(elements), Operation::Add { value, .. }) => {
            elements.retain(|it| it != value)
        }
        (Answer::Txn(steps), Operation::Txn { micros }) if read.invoked != update.invoked => {
            for step in steps {
                if let MicroOp::Read {
                    key,
                    seen: ReadObservation::List(list),
                } = step
                {
                    list.retain(|it| {
                        !micros.contains(&MicroOp::Append {
                            key: key.clone(),
                            value: it.clone(),
                        })
                    });
                }
            }
        }
        _ => {}
    }
    Some(Outcome::Ok(answer)).filter(|it| *it != read.outcome)
}

fn plant_stale_read(history: &History, read: &Call) -> Option<History> {
    let stale = earlier_updates(history, read)
        .rev()
        .find_map(|it| hide_update(history, read, it))?;
    Some(with_outcome(history, read, &stale))
}

fn plant_lost_write(history: &History, update: &Call) -> Option<History> {
    let mut later = history
        .calls()
        .iter()
        .filter(|it| it.invoked.time > end(update));
    let is_seen = update.is_ok()
        && !update.operation.is_read_only()
        && later.any(|it| hide_update(history, it, update).is_some());
    is_seen.then(|| {
        history.map_calls(|it| {
            it.outcome = hide_update(history, it, update).unwrap_or(it.outcome.clone())
        })
    })
}

#[test]
fn nothing_excuses_a_stale_read_or_a_lost_write() {
    for (run, checker) in [
        ("register", "linearizable"),
        ("counter", "counter"),
        ("list-append", "list-append"),
        ("set", "set-full"),
    ] {
        assert_found(run, checker, plant_lost_write, is_pass);
        assert_found(run, checker, plant_stale_read, is_pass);
    }
}

/// Grants a denied request, and lets its client release at its next call. Also returns the hold that
/// was active, by its grant and its release.
fn grant_twice<'h>(history: &'h History, denied: &Call) -> Option<(History, [&'h Call; 2])> {
    let next_of = |call: &Call| {
        history
            .calls()
            .iter()
            .find(|it| it.process == call.process && it.invoked > call.invoked)
    };
    let is_request = |call: &Call| call.operation.kind() == OperationKind::TryAcquire;
    let grant = history
        .calls()
        .iter()
        .rfind(|it| is_request(it) && it.is_ok() && end(it) < end(denied))?;
    let release = next_of(grant)
        .filter(|it| !is_request(it) && it.is_ok() && it.invoked.time > end(denied))?;
    let next =
        next_of(denied).filter(|it| is_request(denied) && denied.is_fail() && it.is_fail())?;
    let wrong = with_outcome(history, denied, &grant.outcome).map_calls(|it| {
        if it.invoked == next.invoked {
            (it.operation, it.outcome) = (release.operation.clone(), release.outcome.clone());
        }
    });
    Some((wrong, [grant, release]))
}

#[test]
fn only_a_recent_fault_excuses_the_loss_of_a_session() {
    let double_grant: Plant = |history, call| Some(grant_twice(history, call)?.0);
    assert_found("lease", "mutual-exclusion", double_grant, is_pass);
    assert_found("session", "mutual-exclusion", double_grant, is_pass);
    let takeover: Plant = |history, call| {
        let (wrong, [grant, release]) = grant_twice(history, call)?;
        let is_excused = last_disturbance(history, release)
            .is_some_and(|it| grant.invoked.time <= it + RECOVERY);
        // A client that had no processor may be as late with its renewal.
        let is_stalled = history.standstills().iter().any(|(time, it)| {
            time - it.lasted < end(release) && grant.invoked.time <= time + it.lasted
        });
        let code = ["not-owner", "lock-lost"][call.process as usize % 2];
        (!is_excused && !is_stalled)
            .then(|| with_outcome(&wrong, release, &Outcome::Fail(Reason::new(code, ""))))
    };
    assert_found("session", "mutual-exclusion", takeover, is_pass);
}

#[test]
fn only_the_end_of_the_run_excuses_an_outage() {
    let outage: Plant = |history, call| {
        let last = history
            .calls()
            .iter()
            .rfind(|it| !it.operation.is_read_only())?;
        let has_worked = earlier_updates(history, call).next().is_some();
        (has_worked && call.invoked.time + RECOVERY < last.invoked.time).then(|| {
            history.map_calls(|it| {
                if it.invoked >= call.invoked && !it.operation.is_read_only() {
                    it.outcome = Outcome::Fail(Reason::new("status-503", ""));
                }
            })
        })
    };
    for run in [
        "register",
        "set",
        "counter",
        "list-append",
        "lease",
        "session",
    ] {
        assert_found(run, "recovery", outage, is_pass);
    }
}

#[test]
fn an_error_is_reported_once_its_client_has_worked_again() {
    let error: Plant = |history, call| {
        let since = last_disturbance(history, call).unwrap_or(0);
        let mut earlier = history
            .calls()
            .iter()
            .filter(|other| other.invoked.time > since && other.invoked < call.invoked);
        let has_worked = earlier.any(|other| {
            other.is_ok()
                && (other.process, other.operation.kind()) == (call.process, call.operation.kind())
        });
        has_worked.then(|| {
            with_outcome(
                history,
                call,
                &Outcome::Fail(Reason::new("status-500", "planted")),
            )
        })
    };
    for run in ["register", "set", "counter", "list-append"] {
        assert_found(run, "stats", error, |verdict| {
            verdict.gaps.iter().all(|gap| !gap.text.contains("planted"))
        });
    }
}
