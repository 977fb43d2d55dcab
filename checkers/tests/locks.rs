//! The lock checkers against an oracle, and against services that work and that do not.

use crate::random;
use std::collections::BTreeMap;

use crate::lock_model::{Bug, simulate};
use crate::locks_random::bare;
use crate::random::{Lcg, Timed, check, failed, part, rounds, timeline, unknown, verdict};
use tribunal_results::{Answer, Assumptions, LockGrant, Operation, Outcome, RunRecord, Validity};

/// Whether some order of the operations, each within its interval, is what a lock without leases
/// can do. Knows nothing of certain holds.
fn possible(ops: &[Timed]) -> bool {
    fn go(left: &mut Vec<&Timed>, holder: Option<(u64, u64, u64)>) -> bool {
        if left.iter().all(|op| matches!(op.outcome, Outcome::Info(_))) {
            return true;
        }
        for at in 0..left.len() {
            let op = left[at];
            let before =
                |other: &&Timed| !matches!(other.outcome, Outcome::Info(_)) && other.ret < op.call;
            if left.iter().any(before) {
                continue;
            }
            let Some(next) = step(op, holder) else {
                continue;
            };
            left.remove(at);
            let fits = go(left, next);
            left.insert(at, op);
            if fits {
                return true;
            }
        }
        false
    }
    go(
        &mut ops
            .iter()
            .filter(|op| !matches!(op.outcome, Outcome::Fail(_)))
            .collect(),
        None,
    )
}

type Holder = Option<(u64, u64, u64)>;

/// The holder (client, token, count) after an operation, if it can happen. An acquire of unknown
/// end need not have happened, and can only be in the way.
fn step(op: &Timed, holder: Holder) -> Option<Holder> {
    match (&op.operation, &op.outcome, holder) {
        (Operation::TryAcquire { .. }, Outcome::Ok(Answer::Grant(grant)), None) => {
            Some(Some((op.process, grant.token, 1)))
        }
        (Operation::Acquire { .. }, Outcome::Ok(Answer::Grant(grant)), Some((who, token, n)))
            if who == op.process && token == grant.token =>
        {
            Some(Some((who, token, n + 1)))
        }
        (Operation::Release { token, .. }, _, Some((who, held, n)))
            if who == op.process && *token == held =>
        {
            Some((n > 1).then_some((who, held, n - 1)))
        }
        (Operation::TryAcquire { .. } | Operation::Acquire { .. }, Outcome::Info(_), _) => {
            Some(holder)
        }
        _ => None,
    }
}

/// A few operations of a few clients with answers at random.
fn generate(rng: &mut Lcg) -> Vec<Timed> {
    struct Client {
        process: u64,
        open: Option<(u64, Operation)>,
        /// Token, and how often it was entered less how often release was asked for.
        held: Option<(u64, u64)>,
    }
    let lock = || "a".into();
    let mut clients: Vec<Client> = (0..2 + rng.below(2))
        .map(|process| Client {
            process,
            open: None,
            held: None,
        })
        .collect();
    let (mut ops, mut tokens) = (Vec::new(), 0);
    for now in 0..14 {
        let at = rng.below(clients.len() as u64) as usize;
        let client = &mut clients[at];
        let Some((call, operation)) = client.open.take() else {
            let foreign = rng.percent(7).then(|| 1 + rng.below(3));
            let operation = match (foreign, client.held) {
                (Some(token), _) => Operation::Release {
                    lock: lock(),
                    token,
                },
                (None, Some((_, n))) if n > 0 && rng.percent(25) => Operation::Acquire {
                    lock: lock(),
                    ticket: None,
                },
                (None, Some((token, n))) if n > 0 || rng.percent(5) => Operation::Release {
                    lock: lock(),
                    token,
                },
                _ => Operation::TryAcquire { lock: lock() },
            };
            client.open = Some((now, operation));
            continue;
        };
        let lost = rng.percent(10);
        let mut grant = |client: &mut Client, fresh: bool| {
            tokens += u64::from(fresh);
            let (token, n) = client.held.filter(|_| !fresh).unwrap_or((tokens, 0));
            client.held = Some((token, n + 1));
            Outcome::Ok(Answer::Grant(LockGrant {
                token,
                lease_ms: 1 << 40,
            }))
        };
        let outcome = match operation {
            _ if lost => unknown(),
            Operation::TryAcquire { .. } if rng.percent(30) => failed(),
            Operation::TryAcquire { .. } => grant(client, true),
            Operation::Acquire { .. } => grant(client, false),
            Operation::Release { token, .. } => match &mut client.held {
                Some((mine, n)) if *mine == token => {
                    *n = n.saturating_sub(1);
                    Outcome::Ok(Answer::Done)
                }
                _ if rng.percent(80) => failed(),
                _ => Outcome::Ok(Answer::Done),
            },
            _ => failed(),
        };
        ops.push(Timed {
            process: client.process,
            call,
            ret: now,
            operation,
            outcome,
        });
        if lost {
            client.process += 10;
            client.held = None;
        }
    }
    ops
}

#[test]
fn mutual_exclusion_agrees_with_trying_every_order() {
    let (mut holds, mut broken) = (0, 0);
    for seed in 0..rounds(30_000) {
        let ops = generate(&mut Lcg::new(seed));
        let expected = possible(&ops);
        let found = verdict("mutual-exclusion", random::history(&ops));
        assert_eq!(
            found.validity != Validity::Invalid,
            expected,
            "seed {seed}: {found:#?} {ops:#?}"
        );
        *(if expected { &mut holds } else { &mut broken }) += 1;
    }
    assert!(
        holds > part(3_000) && broken > part(3_000),
        "{holds} hold, {broken} broken"
    );
}

const CHECKERS: [&str; 3] = ["mutual-exclusion", "fencing", "fifo"];

#[test]
fn a_correct_service_is_never_blamed() {
    let mut judged: BTreeMap<&str, u64> = BTreeMap::new();
    for seed in 0..rounds(12_000) {
        let ops = simulate(&mut Lcg::new(seed), Bug::Nothing, 2 + seed % 4, 250);
        let history = timeline(&ops);
        for checker in CHECKERS {
            let verdict = verdict(checker, history.clone());
            assert_ne!(
                verdict.validity,
                Validity::Invalid,
                "seed {seed}: {verdict:#?}"
            );
            *judged.entry(checker).or_default() += u64::from(verdict.validity == Validity::Valid);
        }
    }
    for checker in CHECKERS {
        assert!(judged[checker] > part(6_000), "{judged:?}");
    }
}

/// Without tokens less can be said, but nothing else.
#[test]
fn a_lock_without_tokens_is_blamed_only_for_what_it_did() {
    let caught = |bug: Bug, checker: &str, leased: bool| {
        let (mut caught, mut judged) = (0, 0);
        for seed in 0..rounds(2_000) {
            let ops = simulate(&mut Lcg::new(seed), bug, 2 + seed % 4, 250);
            let told = verdict(checker, timeline(&ops));
            let guarded = |op: &Timed| matches!(op.operation, Operation::GuardedWrite { .. });
            let mut ops: Vec<Timed> = ops.into_iter().filter(|op| !guarded(op)).collect();
            ops.iter_mut().for_each(bare);
            for op in &mut ops {
                if let (false, Outcome::Ok(Answer::Grant(_))) = (leased, &op.outcome) {
                    op.outcome = Outcome::Ok(Answer::Done);
                }
            }
            let found = verdict(checker, timeline(&ops));
            let is_invalid = found.validity == Validity::Invalid;
            assert!(
                !is_invalid || told.validity == Validity::Invalid || !leased,
                "seed {seed}: {found:#?}"
            );
            caught += u64::from(is_invalid);
            judged += u64::from(found.validity == Validity::Valid);
        }
        (caught, judged)
    };
    for checker in CHECKERS.into_iter().chain(["leases", "reentrancy"]) {
        assert_eq!(caught(Bug::Nothing, checker, true).0, 0, "{checker}");
    }
    assert!(caught(Bug::Nothing, "mutual-exclusion", true).1 > part(500));
    assert_eq!(caught(Bug::Nothing, "fencing", true).1, 0);
    assert!(caught(Bug::DoubleGrant, "mutual-exclusion", true).0 > part(500));
    assert!(caught(Bug::DoubleGrant, "mutual-exclusion", false).0 > part(500));
}

#[test]
fn a_lock_that_two_hold_for_ever_has_no_end_in_words() {
    let acquire = |process, call| Timed {
        process,
        call,
        ret: call + 5,
        operation: Operation::Acquire {
            lock: "l".into(),
            ticket: None,
        },
        outcome: Outcome::Ok(Answer::Done),
    };
    let found = verdict(
        "mutual-exclusion",
        timeline(&[acquire(1, 0), acquire(2, 10)]),
    );
    let sentence = &found.anomalies[0].sentence;
    assert!(
        sentence.starts_with("p1 and p2 both held lock l from "),
        "{sentence}"
    );
    assert!(sentence.ends_with(" s on"), "{sentence}");
}

#[test]
fn a_broken_service_is_caught() {
    let bugs = [
        (Bug::DoubleGrant, "mutual-exclusion", "double-hold"),
        (Bug::Lifo, "fifo", "overtaking"),
        (Bug::TokenReuse, "fencing", "token-not-monotonic"),
        (Bug::ReleaseByAnyone, "mutual-exclusion", "foreign-release"),
        (Bug::NoFence, "fencing", "stale-token-accepted"),
    ];
    for (bug, checker, anomaly) in bugs {
        let rounds = rounds(1_000);
        let caught = (0..rounds)
            .filter(|seed| {
                let ops = simulate(&mut Lcg::new(seed + 50_000), bug, 4, 400);
                let verdict = verdict(checker, timeline(&ops));
                verdict.anomalies.iter().any(|found| found.name == anomaly)
            })
            .count() as u64;
        assert!(
            caught > rounds / 3,
            "{bug:?}: {anomaly} found in {caught} of {rounds}"
        );
    }
}

#[test]
fn bugs_elsewhere_are_not_taken_for_others() {
    for seed in 0..rounds(2_000) {
        for (bug, innocent) in [
            (Bug::Lifo, "mutual-exclusion"),
            (Bug::Lifo, "fencing"),
            (Bug::NoFence, "mutual-exclusion"),
            (Bug::NoFence, "fifo"),
            (Bug::TokenReuse, "fifo"),
        ] {
            let ops = simulate(&mut Lcg::new(seed), bug, 4, 250);
            let verdict = verdict(innocent, timeline(&ops));
            assert_ne!(
                verdict.validity,
                Validity::Invalid,
                "{bug:?} {seed}: {verdict:#?}"
            );
        }
    }
}

#[test]
fn too_many_permits_come_with_who_held_them_and_how_many_were_held() {
    let acquire = |process, call, permits, token| Timed {
        process,
        call,
        ret: call + 5,
        operation: Operation::AcquirePermits {
            key: "s".into(),
            permits,
        },
        outcome: Outcome::Ok(Answer::Grant(LockGrant {
            token,
            lease_ms: 1_000,
        })),
    };
    let release = |process, call, permits, token| Timed {
        process,
        call,
        ret: call + 5,
        operation: Operation::ReleasePermits {
            key: "s".into(),
            permits,
            token: Some(token),
        },
        outcome: Outcome::Ok(Answer::Done),
    };
    let ops = [
        acquire(1, 0, 2, 1),
        acquire(2, 10, 2, 2),
        release(2, 20, 1, 2),
        release(1, 30, 2, 1),
        release(2, 40, 1, 2),
    ];
    let record = RunRecord {
        history: timeline(&ops),
        assume: Assumptions {
            permits: 3,
            ..Assumptions::default()
        },
        ..RunRecord::default()
    };
    let verdict = check("semaphore", &record);
    assert_eq!(verdict.anomalies_total, 1, "{verdict:#?}");
    let held: Vec<(u64, u64)> = verdict.held.values().copied().collect();
    assert_eq!(held, [(5, 30), (15, 40)]);
    let permits = verdict.permits;
    assert_eq!(permits.limit, 3);
    let steps: Vec<_> = permits.steps.into_values().collect();
    assert_eq!(steps, [[(5, 2), (15, 4), (20, 3), (30, 1), (40, 0)]]);
}
