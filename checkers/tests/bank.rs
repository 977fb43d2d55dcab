//! The final balances of a bank against their definition, with lost and repeated transfers.

use serde_json::{Value as Json, json};
use tribunal_checkers::{Budget, confirmed, find};
use tribunal_results::history::journal;
use tribunal_results::{RunRecord, Validity, Verdict};

use crate::random::Lcg;

type Balances = [i64; 4];
/// The payer, the payee, the amount and the outcome.
type Transfer = (usize, usize, i64, &'static str);

const INITIAL: Balances = [100; 4];

fn apply(mut balances: Balances, (from, to, amount, _): Transfer) -> Balances {
    balances[from] -= amount;
    balances[to] += amount;
    balances
}

/// A read, the transfers and the final reads. Events are a second apart.
fn record(transfers: &[Transfer], finals: &[Balances], staleness_ms: Option<u64>) -> RunRecord {
    let read = |balances: &Balances| {
        (
            "balances",
            Json::Null,
            "ok",
            json!(Vec::from_iter(balances.iter().enumerate())),
        )
    };
    let transfers = transfers.iter().map(|(from, to, amount, outcome)| {
        let value = json!({ "from": from, "to": to, "amount": amount });
        ("transfer", value.clone(), *outcome, value)
    });
    let calls = [read(&INITIAL)]
        .into_iter()
        .chain(transfers)
        .chain(finals.iter().map(read));
    let mut text = r#"{"format":"tribunal-history","version":2}"#.to_owned();
    for (process, (f, argument, outcome, answer)) in calls.enumerate() {
        for (index, kind, value) in [
            (2 * process, "invoke", argument),
            (2 * process + 1, outcome, answer),
        ] {
            let event = json!({
                "index": index, "time": index * 1_000_000_000, "process": process,
                "type": kind, "f": f, "key": "b", "value": value,
            });
            text += &format!("\n{event}");
        }
    }
    let mut record = RunRecord::from(journal::read(text.as_bytes()).unwrap().history);
    record.assume.staleness_ms = staleness_ms;
    record
}

fn judge(transfers: &[Transfer], finals: &[Balances], staleness_ms: Option<u64>) -> Verdict {
    let record = record(transfers, finals, staleness_ms);
    confirmed(
        &record,
        find("bank").unwrap().check(&record, Budget::default()),
    )
}

#[test]
fn final_balances_are_valid_exactly_if_some_outcomes_explain_them() {
    let mut violations = 0;
    for seed in 0..500 {
        let mut rng = Lcg::new(seed);
        let (mut transfers, mut actual, mut possible) = (Vec::new(), INITIAL, vec![INITIAL]);
        for i in 0..9 {
            let from = rng.below(4) as usize;
            let to = (from + 1 + rng.below(3) as usize) % 4;
            let outcome = ["ok", "info", "fail", "info"][rng.below(4).min(i) as usize];
            let transfer = (from, to, 1 + rng.below(3) as i64, outcome);
            let times = match outcome {
                _ if rng.percent(10) => rng.below(3),
                "info" => rng.below(2),
                _ => u64::from(outcome == "ok"),
            };
            (0..times).for_each(|_| actual = apply(actual, transfer));
            let applied: Vec<_> = possible.iter().map(|it| apply(*it, transfer)).collect();
            match outcome {
                "ok" => possible = applied,
                "info" => possible.extend(applied),
                _ => {}
            }
            transfers.push(transfer);
        }
        let verdict = judge(&transfers, &[actual], Some(0));
        let expected = if possible.contains(&actual) {
            Validity::Valid
        } else {
            Validity::Invalid
        };
        assert_eq!(verdict.validity, expected, "seed {seed}: {verdict:?}");
        assert!(!verdict.figures.contains_key("not-verified"), "seed {seed}");
        violations += verdict.anomalies.len();
    }
    assert!((50..450).contains(&violations), "{violations}");
}

#[test]
fn stale_reads_and_standing_orders_are_no_violation() {
    let transfer = (0, 1, 5, "ok");
    let validity =
        |finals: &[Balances], staleness_ms| judge(&[transfer], finals, staleness_ms).validity;
    assert_eq!(validity(&[INITIAL], None), Validity::Valid);
    assert_eq!(validity(&[INITIAL], Some(5_000)), Validity::Unknown);
    assert_eq!(
        validity(&[INITIAL, apply(INITIAL, transfer)], Some(5_000)),
        Validity::Valid
    );
    let moving: Vec<_> = (1..9)
        .map(|amount| apply(INITIAL, (2, 3, amount, "ok")))
        .collect();
    let verdict = judge(&[transfer], &moving, Some(0));
    assert_eq!((verdict.validity, verdict.gaps.len()), (Validity::Valid, 1));
}

#[test]
fn unchecked_final_balances_are_a_gap() {
    let transfer = (0, 1, 5, "ok");
    let finals = [apply(INITIAL, transfer)];
    let gaps = judge(&[transfer], &finals, None).gaps;
    assert!(gaps[0].text.contains("only the totals"), "{gaps:?}");
    assert!(!gaps[0].is_required);
    assert_eq!(judge(&[transfer], &finals, Some(0)).gaps, []);
}

#[test]
fn a_run_without_a_final_read_does_not_pass() {
    let mut record = record(&[(0, 1, 5, "ok")], &[], Some(0));
    for is_run in [false, true] {
        record.is_run = is_run;
        let gaps = find("bank").unwrap().check(&record, Budget::default()).gaps;
        assert!(gaps[0].text.contains("no read followed"), "{gaps:?}");
        assert_eq!(gaps[0].is_required, is_run);
    }
}
