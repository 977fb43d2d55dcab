//! A model whose state is a sum of numbers that the system chooses.

use serde_json::{Value as Json, json};
use tribunal_checkers::custom::CustomSpec;
use tribunal_results::{Operation, Outcome, Reason, Validity, Verdict};

use crate::custom::{answer, custom, judge, ok, returns, sequential, simulate};
use crate::random::{Lcg, Timed, told, unknown};

/// `charge` subtracts a fee of up to 1000, as often as its argument says.
fn account(balance: &Json, name: &str, args: &Json, result: Option<&Json>) -> Option<Json> {
    if name == "balance" {
        return Some(returns(balance, &json!({ "balance": balance })));
    }
    let fee = result?["fee"].as_f64()?;
    Some(if fee > 1000.0 {
        json!({ "type": "reject", "reason": "the fee is too high" })
    } else {
        ok(json!(balance.as_f64()? - fee * args["times"].as_f64()?))
    })
}

fn judge_account(ops: &[Timed]) -> Verdict {
    judge(account, &json!(0.0), ops, &CustomSpec::default())
}

#[test]
#[ignore = "slow"]
fn correct_totals_with_timeouts_are_valid() {
    for seed in 0..60 {
        let (times, mut fees, mut balance) = (1 + seed % 3, Lcg::new(!seed), 0.0);
        let draw = |rng: &mut Lcg, _| {
            custom(
                if rng.percent(60) { "charge" } else { "balance" },
                json!({ "times": times }),
            )
        };
        let ops = simulate(&mut Lcg::new(seed), draw, |operation| {
            if operation.name() == "balance" {
                return answer(json!({ "balance": balance }));
            }
            let fee = fees.below(1000);
            let fee = if seed % 2 == 0 {
                json!(fee)
            } else {
                json!(fee as f64 / 4.0)
            };
            balance -= fee.as_f64().unwrap() * times as f64;
            answer(json!({ "fee": fee }))
        });
        let found = judge_account(&ops);
        let is_insufficient = found
            .unknown
            .as_ref()
            .is_some_and(|reason| reason.code == "insufficient");
        assert!(
            found.validity == Validity::Valid || is_insufficient,
            "{seed}: {found:#?}\n{}",
            told(&ops)
        );
    }
}

fn charge(outcome: Outcome) -> (Operation, Outcome) {
    (custom("charge", json!({ "times": 1 })), outcome)
}

#[test]
fn an_unknown_fee_explains_one_change_within_the_bounds() {
    let read = |spent: i64| {
        (
            custom("balance", json!({})),
            answer(json!({ "balance": -spent })),
        )
    };
    for (timeouts, [before, first, second], expected) in [
        (1, [50, 127, 127], Validity::Valid),
        (1, [50, 50, 127], Validity::Valid),
        (2, [50, 127, 300], Validity::Valid),
        (2, [50, 1900, 1900], Validity::Valid),
        (1, [50, 127, 300], Validity::Unknown),
        (1, [50, 1900, 1900], Validity::Unknown),
        (1, [50, 0, 0], Validity::Unknown),
        (1, [127, 127, 127], Validity::Invalid),
    ] {
        let mut calls = vec![charge(answer(json!({ "fee": 50 }))), read(before)];
        calls.extend(vec![charge(unknown()); timeouts]);
        calls.extend([read(first), read(second)]);
        let found = judge_account(&sequential(calls));
        assert_eq!(found.validity, expected, "{first} {second}: {found:#?}");
        assert_eq!(
            found.summary.contains("has_result"),
            expected == Validity::Unknown
        );
    }
}

#[test]
fn a_wrong_refusal_shows_its_status_and_body() {
    let refusal = Reason::refusal(&json!({ "status": 409, "body": "busy" }));
    let calls = vec![
        charge(answer(json!({ "fee": 5 }))),
        charge(Outcome::Fail(refusal)),
    ];
    let summary = judge_account(&sequential(calls)).summary;
    assert!(
        summary.contains(r#"was refused (status 409: "busy")"#),
        "{summary}"
    );
}
