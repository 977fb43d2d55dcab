//! `test-commands`: the project's own tests succeed.

use tribunal_results::operation::test_command::{TestCommand, TestCommandEnd, TestCommandKind};
use tribunal_results::record::CAVEAT;
use tribunal_results::verdict::proof::Proof;
use tribunal_results::{Answer, Call, Outcome, RunRecord, Verdict};

use crate::checker::{Budget, define_checker};
use crate::findings::contradiction::ProvenFinding;
use crate::findings::explain;
use crate::findings::tally::RankedFindings;

define_checker! {
    TestCommandsChecker, "test-commands";
    about: "every command of the project's own tests ended with exit code 0 (workload test-template)",
    anomalies: &ANOMALIES,
    blind_to: "commands that were ended since their time was over",
    check: check_record,
}

const ANOMALIES: [&str; 1] = ["test-command-failed"];

fn check_record(record: &RunRecord, _: Budget) -> Verdict {
    let mut findings = RankedFindings::new(&ANOMALIES);
    let mut succeeded = 0;
    for call in record.history.calls() {
        let (Some(command), Outcome::Ok(Answer::Custom(answer))) =
            (TestCommand::of(&call.operation), &call.outcome)
        else {
            continue;
        };
        match TestCommandEnd::read(answer) {
            Some(end) if end.exit == Some(0) => succeeded += 1,
            Some(end) => findings.add(ANOMALIES[0], || failed(call, &command, &end)),
            None => {}
        }
    }
    let verdict = findings.verdict(NAME, || match (succeeded, unfinished_phase(record)) {
        (_, Some(text)) => Verdict::unknown(NAME, "insufficient", text),
        (0, None) => Verdict::unknown(NAME, "vacuous", "no test command ended by itself"),
        _ => Verdict::valid(
            NAME,
            format!("{} succeeded", explain::count(succeeded, "test command")),
        ),
    });
    match describe_unfinished(record) {
        Some(text) => verdict.figure(CAVEAT, text),
        None => verdict,
    }
}

fn commands(record: &RunRecord) -> impl Iterator<Item = (TestCommand, &Call)> {
    let calls = record.history.calls().iter();
    calls.filter_map(|call| Some((TestCommand::of(&call.operation)?, call)))
}

/// Names the first or last command if it never ran to its end: its checks are then undecided.
fn unfinished_phase(record: &RunRecord) -> Option<String> {
    [TestCommandKind::First, TestCommandKind::Last]
        .into_iter()
        .find_map(|kind| {
            let attempts =
                commands(record).filter(|(it, _)| TestCommandKind::of(&it.command) == Some(kind));
            let (command, call) = attempts.last()?;
            match &call.outcome {
                Outcome::Ok(_) => None,
                Outcome::Fail(reason) | Outcome::Info(reason) => {
                    Some(format!("{} did not complete: {reason}", command.command))
                }
            }
        })
}

fn describe_unfinished(record: &RunRecord) -> Option<String> {
    let count = commands(record).filter(|(_, call)| !call.is_ok()).count();
    let unfinished = explain::count(count, "test command");
    (count > 0)
        .then(|| format!("{unfinished} did not complete, which rules out `finally_` commands"))
}

fn failed<'a>(call: &'a Call, command: &TestCommand, end: &TestCommandEnd) -> ProvenFinding<'a> {
    let how = match end.exit {
        Some(code) => format!("ended with exit code {code}"),
        None => "was ended by a signal".to_owned(),
    };
    let at = call.completed.map_or(0, |stamp| stamp.time);
    let said = match end.said.as_str() {
        "" => String::new(),
        said => format!(": {said}"),
    };
    let sentence = format!(
        "{} {how} at {}{said}",
        command.command,
        explain::seconds(at)
    );
    ProvenFinding::new(None, sentence, [call], Proof::differ([call]))
}
