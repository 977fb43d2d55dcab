//! `echo`: each answer equals its request.

use tribunal_results::verdict::proof::Proof;
use tribunal_results::{Answer, Call, Operation, Outcome, RunRecord, Verdict};

use crate::checker::{Budget, define_checker};
use crate::findings::contradiction::ProvenFinding;
use crate::findings::explain;
use crate::findings::tally::RankedFindings;

define_checker! {
    EchoChecker, "echo";
    about: "each response to an echo request equals the request (Maelstrom's `echo`)",
    anomalies: &ANOMALIES,
    blind_to: "requests that get no response",
    check: check_record,
}

const ANOMALIES: [&str; 1] = ["wrong-echo"];

fn check_record(record: &RunRecord, _: Budget) -> Verdict {
    let mut findings = RankedFindings::new(&ANOMALIES);
    let mut correct = 0;
    for call in record.history.calls() {
        let (Operation::Custom { name, value }, Outcome::Ok(Answer::Custom(answer))) =
            (&call.operation, &call.outcome)
        else {
            continue;
        };
        match name == NAME {
            true if value == answer => correct += 1,
            true => findings.add("wrong-echo", || describe_wrong_echo(call)),
            false => {}
        }
    }
    findings.into_verdict_or(NAME, || match correct {
        0 => Verdict::unknown(NAME, "vacuous", "no echo was answered"),
        _ => Verdict::valid(
            NAME,
            format!(
                "{echoes}, each equal to its request",
                echoes = explain::pluralize(correct, "echo"),
            ),
        ),
    })
}

fn describe_wrong_echo(call: &Call) -> ProvenFinding<'_> {
    let sentence = format!(
        "{response}, which differs from the request",
        response = explain::describe_return(call),
    );
    ProvenFinding::new(None, sentence, [call], Proof::differ([call]))
}
