//! `echo`: each answer equals its request.

use tribunal_results::verdict::proof::Proof;
use tribunal_results::{Answer, Call, Operation, Outcome, RunRecord, Verdict};

use crate::checker::{Budget, define_checker};
use crate::findings::contradiction::ProvenFinding;
use crate::findings::explain;
use crate::findings::tally::RankedFindings;

earlier_names!(run::echo);

define_checker! {
    EchoChecker, "echo";
    about: "each answer to an echo equals the request (Maelstrom's `echo`)",
    anomalies: &ANOMALIES,
    blind_to: "missing answers",
    check: check_record,
}

const ANOMALIES: [&str; 1] = ["wrong-echo"];

fn check_record(record: &RunRecord, _: Budget) -> Verdict {
    let mut findings = RankedFindings::new(&ANOMALIES);
    let mut right = 0;
    for call in record.history.calls() {
        let (Operation::Custom { name, value }, Outcome::Ok(Answer::Custom(answer))) =
            (&call.operation, &call.outcome)
        else {
            continue;
        };
        match name == NAME {
            true if value == answer => right += 1,
            true => findings.add("wrong-echo", || wrong(call)),
            false => {}
        }
    }
    findings.verdict(NAME, || match right {
        0 => Verdict::unknown(NAME, "vacuous", "no echo was answered"),
        _ => Verdict::valid(
            NAME,
            format!(
                "{}, each equal to its request",
                explain::count(right, "echo")
            ),
        ),
    })
}

fn wrong(call: &Call) -> ProvenFinding<'_> {
    let sentence = format!(
        "{}, which differs from the request",
        explain::returned(call)
    );
    ProvenFinding::new(None, sentence, [call], Proof::differ([call]))
}
