//! Histories written by hand, `histories/FOLDER/NAME.jsonl`, and what each checker says of them:
//! `histories/verdicts.txt`.
//!
//! `NAME.NODE.log` beside a history is what that node wrote, `NAME.messages` the message journal.
//! All are judged as runs, with a low floor of evidence.

use std::collections::BTreeSet;

use crate::files::{Case, cases, histories, record};
use tribunal_checkers::{ALL, Budget, applicable, custom, find, is_moot};
use tribunal_results::{LockGrant, Validity, Verdict};

fn judge(case: &Case) -> Verdict {
    let checker = find(&case.checker).unwrap_or_else(|| panic!("no checker {}", case.checker));
    checker.check(&record(case), Budget::default())
}

#[test]
fn every_history_gets_the_verdicts_of_the_table() {
    for case in &cases() {
        let verdict = judge(case);
        let name = format!("{} of {}", case.checker, case.name);
        assert_eq!(verdict.validity, case.expected, "{name}: {verdict:#?}");
        assert_eq!(verdict.checker, case.checker);
        assert!(!verdict.summary.is_empty(), "{name}");
        let what = match verdict.validity {
            Validity::Valid => String::new(),
            Validity::Unknown => verdict.unknown.expect("a reason").code,
            Validity::Invalid => {
                let first = &verdict.anomalies[0];
                assert!(!first.facts.is_empty(), "{name}");
                first.name.clone()
            }
        };
        assert_eq!(what, case.what, "{name}");
    }
}

#[test]
fn every_history_has_an_expected_verdict() {
    let judged: BTreeSet<String> = cases().into_iter().map(|case| case.name).collect();
    let all = histories();
    assert!(all.len() > 400);
    let missing: Vec<&String> = all.difference(&judged).collect();
    assert!(missing.is_empty(), "not in verdicts.txt: {missing:?}");
    let absent: Vec<&String> = judged.difference(&all).collect();
    assert!(absent.is_empty(), "in verdicts.txt alone: {absent:?}");
}

#[test]
fn every_checker_has_its_histories_and_every_anomaly_an_invalid_one() {
    let cases = cases();
    // The tests in `custom.rs` provide the programs that the others need.
    for checker in ALL.iter().filter(|checker| !custom::needs_plan(**checker)) {
        let mine = || cases.iter().filter(|case| case.checker == checker.name());
        assert!(
            mine().any(|case| case.expected == Validity::Valid),
            "{}",
            checker.name()
        );
        let mut found = BTreeSet::new();
        for case in mine().filter(|case| case.expected == Validity::Invalid) {
            found.extend(
                judge(case)
                    .anomalies
                    .into_iter()
                    .map(|listed| listed.anomaly.name),
            );
        }
        let registered: BTreeSet<String> = checker
            .anomalies()
            .iter()
            .map(|name| (*name).to_owned())
            .collect();
        assert_eq!(found, registered, "{}", checker.name());
    }
}

#[test]
fn checker_names_are_unique_and_found() {
    let names: BTreeSet<&str> = ALL.iter().map(|checker| checker.name()).collect();
    assert_eq!(names.len(), ALL.len());
    for name in names {
        assert_eq!(find(name).map(|checker| checker.name()), Some(name));
    }
}

#[test]
fn the_operations_of_a_history_tell_which_checkers_apply() {
    for case in cases() {
        let names: Vec<&str> = applicable(&record(&case).history)
            .iter()
            .map(|checker| checker.name())
            .collect();
        match case.checker.as_str() {
            "stats" if case.what == "vacuous" => assert!(names.is_empty()),
            // Transactions are for the checkers of isolation, unless somebody asks.
            "linearizable"
                if !case.name.ends_with("no-register") && !case.name.contains("transaction") =>
            {
                assert!(names.contains(&"linearizable"), "{}", case.name);
            }
            "mutual-exclusion" | "fencing" | "fifo" | "reentrancy" | "leases" => {
                let calls = format!("{:?}", record(&case).history.calls());
                let calls = calls.replace(&format!("token: {}", LockGrant::NO_TOKEN), "");
                // A queue has tickets.
                let bare = !["token", "icket", "Request"]
                    .iter()
                    .any(|word| calls.contains(word));
                let mut those = vec!["mutual-exclusion"];
                if !bare {
                    those.extend(["fencing", "fifo", "reentrancy"]);
                }
                let has_refusal = record(&case).history.calls().iter().any(|call| {
                    call.operation.kind().name() == "release"
                        && call.is_fail()
                        && call.outcome.reason().unwrap().code == "precondition-failed"
                });
                if calls.contains("Request") || calls.contains("Renew") || (has_refusal && !bare) {
                    those.push("leases");
                }
                assert_eq!(names, those, "{}", case.name);
            }
            _ => {}
        }
    }
}

#[test]
fn a_checker_that_finds_nothing_to_judge_has_no_say_beside_one_that_decides() {
    for (name, decides) in [
        ("linearizable/list-read-while-it-grows", true),
        ("mutual-exclusion/locks-apart", true),
        ("convergence/a-removed-element-that-was-added-twice", true),
        ("counter/vacuous-never-incremented", false),
        ("fencing/late-answer-of-a-lapsed-lease", false),
        ("linearizable/vacuous-nothing-read", false),
        ("set-full/vacuous-read-too-early", false),
    ] {
        let cases = cases();
        let case = cases.iter().find(|case| case.name == name);
        let record = record(case.expect("a case"));
        let mut verdicts: Vec<Verdict> = Vec::new();
        for checker in applicable(&record.history) {
            let verdict = checker.check(&record, Budget::default());
            if !is_moot(&verdict, &verdicts, &record.history) {
                verdicts.push(verdict);
            }
        }
        let mut all = verdicts.iter();
        let is_valid = all.all(|verdict| verdict.validity == Validity::Valid);
        assert_eq!(is_valid, decides, "{name}: {verdicts:#?}");
    }
}

fn sentence(name: &str) -> String {
    let (checker, _) = name.split_once('/').expect("a checker");
    let cases = cases();
    let case = cases
        .iter()
        .find(|it| it.name == name && it.checker == checker);
    judge(case.expect("a case")).summary
}

#[test]
fn a_double_hold_says_when_each_client_held_the_lock() {
    let name = "mutual-exclusion/double-hold-of-two-clients";
    let cases = cases();
    let case = cases.iter().find(|case| case.name == name);
    let held = judge(case.expect("a case")).held;
    let holds: Vec<(u64, u64)> = held.into_values().collect();
    let [first, second] = holds[..] else {
        panic!("{holds:?}");
    };
    let both = (first.0.max(second.0), first.1.min(second.1));
    assert_eq!(both, (40_000_000, 50_000_000));
}

#[test]
fn anomalies_are_told_in_the_words_of_the_domain() {
    let told = [
        (
            "linearizable/stale-read-after-ack",
            "p4 read the old value x → 3 at 0.070 s (n2), after p1's write x = 5 was acknowledged at 0.040 s (n2)",
        ),
        (
            "linearizable/stale-read-after-newer-was-read",
            "p4 read the old value x → 3 at 0.100 s (n2), after p3 had read 5 at 0.060 s (n1)",
        ),
        (
            "mutual-exclusion/double-hold-of-two-clients",
            "p1 and p2 both held lock a from 0.040 s to 0.050 s, with tokens 1 and 2",
        ),
        (
            "linearizable/not-linearizable-two-cas-from-one-version",
            "p3's cas x from 1 to 3 was acknowledged at 0.045 s (n1) although p2's cas x from 1 to 2 was acknowledged at 0.040 s (n3) too: both replaced the value 1, which was written only once",
        ),
        (
            "set/unexpected-element-of-refused-add",
            "p4 read s at 0.070 s (n2) and got 2, though p2's add 2 to s was refused at 0.040 s (n3)",
        ),
        (
            "set-full/lost-element-after-it-was-read",
            "element 1 of s is lost: p2 read s at 0.030 s (n3) and got 1, but p3 read s at 0.050 s (n1) and did not find it",
        ),
        (
            "counter/out-of-bounds-lost-increment",
            "p3's count c → 1 returned at 0.050 s (n1), but the counter must have been 3",
        ),
        (
            "counter/non-monotonic-count-within-bounds",
            "counter c fell from 3, which p3 read at 0.040 s (n1), to 1, which p4 read at 0.060 s (n2)",
        ),
        (
            "bank/wrong-total-seen-by-half",
            "p1 read b at 0.050 s (n2) and found a total of 15, which is 5 too little, as if 1 transfer in progress had been only half visible",
        ),
        (
            "crash-log/unexpected-exit-with-status",
            "n2 exited unexpectedly at 1.234 s: exit status: 101",
        ),
    ];
    for (path, expected) in told {
        assert_eq!(sentence(path), expected);
    }
}
