//! `custom-rules`: functions of the user examine the whole history, and name the calls that break
//! them.

use std::collections::{BTreeMap, BTreeSet};

use rustc_hash::FxHashMap;
use serde::Deserialize;
use serde_json::{Value as Json, json};
use tribunal_results::verdict::gap::{Gap, GapKind};
use tribunal_results::{Anomaly, Call, History, Operation, Verdict};

use super::RULES;
use super::calls::{
    CustomSpec, Ending, arguments_of, describe_insufficiency, describe_unanswered,
    find_unsuccessful,
};
use super::damage::damage_copies;
use super::numbers::{describe_rounded_call, names_only_exact_calls};
use super::program::{Program, ProgramError, ask_one, clip, parse_answer};
use crate::findings::contradiction::AnomalyFinding;
use crate::findings::explain::pluralize;

/// The maximum number of violations of one rule that a verdict lists.
const LISTED_PER_RULE: usize = 16;
/// Rules are tried on damaged copies only up to this size of a history, since copies need memory.
const SELF_TEST_BYTES_MAX: usize = 8 << 20;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RulesAnswer {
    rules: Vec<RuleResult>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RuleResult {
    name: String,
    violations: Vec<RuleViolation>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RuleViolation {
    reason: String,
    /// The ids of the calls that break the rule.
    #[serde(default)]
    calls: Vec<u64>,
}

/// Judges a history by the user's rules.
///
/// # Errors
/// If the program fails, has no rule, or gives different answers for the same history.
pub fn check_rules(
    program: &mut dyn Program,
    history: &History,
    spec: &CustomSpec,
) -> Result<Verdict, ProgramError> {
    // A rule would take a missing final read for lost data, or miss what that read would show.
    if let Some(text) =
        describe_unanswered(history, spec).or_else(|| describe_refused(history, spec))
    {
        return Ok(Verdict::unknown(RULES, "insufficient", text));
    }
    if let Some(text) = describe_consumed(history, spec) {
        return Ok(Verdict::unknown(RULES, "ambiguous", text));
    }
    let calls = select_calls(history, spec);
    let verdict = judge_calls(program, history, spec, &calls);
    match (verdict, describe_rounded_call(&calls)) {
        (Ok(verdict), _) if !verdict.anomalies.is_empty() => Ok(verdict),
        // Rounding may have hidden a violation, or made a rule fail.
        (_, Some(text)) => Ok(Verdict::unknown(RULES, "unsupported", text)),
        (verdict, None) => verdict,
    }
}

fn judge_calls(
    program: &mut dyn Program,
    history: &History,
    spec: &CustomSpec,
    calls: &[&Call],
) -> Result<Verdict, ProgramError> {
    let encoded = calls.iter().map(|call| encode_call(call, spec));
    let question = encode_question(encoded.clone());
    let line = ask_one(program, &question)?;
    let mut rules = parse_rules(&line)?;
    let again = ask_one(program, &question)?;
    // The order, wording and choice of violations may follow the order of a hash map.
    if list_broken(&rules) != list_broken(&parse_rules(&again)?) {
        return Err(ProgramError::unstable("the whole history", &line, &again));
    }
    if describe_rounded_call(calls).is_some() {
        for rule in &mut rules {
            rule.violations
                .retain(|violation| names_only_exact_calls(history, &violation.calls));
        }
    }
    let repeats = describe_repeats(history, spec);
    let verdict = if !list_broken(&rules).is_empty() {
        report_violations(history, &mut rules, repeats)?
    } else if let Some(text) = describe_insufficiency(history, spec) {
        Verdict::unknown(RULES, "insufficient", text)
    } else {
        let names: Vec<&str> = rules.iter().map(|rule| rule.name.as_str()).collect();
        let operations = pluralize(calls.len(), "operation");
        let summary = format!("{operations} satisfy {}", names.join(", "));
        let undeclared = repeats.and_then(|text| describe_undeclared_reads(spec, &text));
        let mut gaps = Vec::from_iter(undeclared.map(|text| Gap::new(GapKind::Unchecked, text)));
        gaps.extend(match question.len() {
            ..=SELF_TEST_BYTES_MAX => try_damaged_copies(program, &Vec::from_iter(encoded), names),
            _ => vec![Gap::new(
                GapKind::VacuousRule,
                "the history is too long to test whether the rules can fail",
            )],
        });
        Verdict::valid(RULES, summary).with_gaps(gaps)
    };
    let names = Json::from_iter(rules.iter().map(|rule| rule.name.as_str()));
    Ok(verdict
        .figure("rules", rules.len())
        .figure("rule-names", names))
}

/// Whether all final operations were answered, but the answers do not yet allow a pass.
///
/// # Errors
/// If the program fails, or has no rule.
pub fn needs_catch_up(
    program: &mut dyn Program,
    history: &History,
    spec: &CustomSpec,
) -> Result<bool, ProgramError> {
    if !spec.unanswered.is_empty() {
        return Ok(false);
    }
    if describe_refused(history, spec).is_some() {
        return Ok(true);
    }
    let calls = select_calls(history, spec).into_iter();
    let question = encode_question(calls.map(|call| encode_call(call, spec)));
    let rules = parse_rules(&ask_one(program, &question)?)?;
    Ok(!list_broken(&rules).is_empty())
}

/// Asks rules about an empty history, to see whether they start.
///
/// # Errors
/// If the program gives no valid answer, or has no rule. An exception is no error, since a rule may
/// rely on the final operations.
pub fn probe_rules(program: &mut dyn Program) -> Result<(), ProgramError> {
    let line = ask_one(program, &encode_question([]))?;
    match parse_answer::<Json>(&line)?.get("error") {
        Some(_) => Ok(()),
        None => parse_rules(&line).map(drop),
    }
}

fn parse_rules(line: &str) -> Result<Vec<RuleResult>, ProgramError> {
    let RulesAnswer { rules } = parse_answer(line)?;
    if rules.is_empty() {
        return Err(ProgramError("it has no rules".into()));
    }
    Ok(rules)
}

fn list_broken(rules: &[RuleResult]) -> BTreeSet<&str> {
    let broken = rules.iter().filter(|rule| !rule.violations.is_empty());
    broken.map(|rule| rule.name.as_str()).collect()
}

/// Describes a final operation that never succeeded. Its request may be wrong.
fn describe_refused(history: &History, spec: &CustomSpec) -> Option<String> {
    let mut unsuccessful = find_unsuccessful(history, spec).into_iter();
    let (_, text) = unsuccessful.find(|(name, _)| spec.finals.contains(*name))?;
    Some(text)
}

/// The calls of each final operation that succeeded or were refused, in order.
fn group_final_answers<'h>(
    history: &'h History,
    spec: &CustomSpec,
) -> FxHashMap<&'h Operation, Vec<&'h Call>> {
    let mut answers: FxHashMap<_, Vec<_>> = FxHashMap::default();
    for call in history.calls() {
        if spec.finals.contains(call.operation.name())
            && matches!(Ending::of(call), Ending::Ok(_) | Ending::Refused(_))
        {
            answers.entry(&call.operation).or_default().push(call);
        }
    }
    answers
}

/// The calls that rules see: of a final read, only the last answer.
fn select_calls<'h>(history: &'h History, spec: &CustomSpec) -> Vec<&'h Call> {
    let answers = group_final_answers(history, spec);
    let is_selected = |call: &&Call| {
        if spec.mutating_finals.contains(call.operation.name()) {
            return Ending::of(call) != Ending::Failed;
        }
        let last = answers.get(&call.operation).and_then(|calls| calls.last());
        last.is_none_or(|last| last.invoked.index == call.invoked.index)
    };
    history.calls().iter().filter(is_selected).collect()
}

/// Describes for how long the final operations were repeated; `None` if they ran once.
fn describe_repeats(history: &History, spec: &CustomSpec) -> Option<String> {
    let answers = group_final_answers(history, spec).into_values();
    let spans = answers.filter_map(|calls| match calls.as_slice() {
        [first, .., last] => Some(last.invoked.time.saturating_sub(first.invoked.time)),
        _ => None,
    });
    let seconds = spans.max()? as f64 / 1e9;
    Some(format!(
        "after the final operations were repeated for {seconds:.1} s"
    ))
}

/// Describes a final operation without `read_only` that may have consumed what it returned.
fn describe_consumed(history: &History, spec: &CustomSpec) -> Option<String> {
    let result_of = |call: &Call| match Ending::of(call) {
        Ending::Ok(result) => result,
        _ => Json::Null,
    };
    let mut changes: BTreeMap<&str, AnswerChanges> = BTreeMap::new();
    for (operation, calls) in group_final_answers(history, spec) {
        let name = operation.name();
        if spec.read_only.contains(name) || spec.mutating_finals.contains(name) {
            continue;
        }
        for pair in calls.windows(2) {
            changes
                .entry(name)
                .or_default()
                .compare("", &result_of(pair[0]), &result_of(pair[1]));
        }
    }
    let (name, _) = changes
        .iter()
        .find(|(_, fields)| !fields.shrunk.is_subset(&fields.repeated))?;
    Some(format!(
        "the answer of {name} shrank when it was repeated, so it may consume what it returns; \
         set `read_only` for {name}: false if it does, true if not"
    ))
}

/// The paths of the fields that lost content between two rounds, and of those that kept it. Fields
/// count separately, since a constant status beside an emptied list proves nothing.
#[derive(Default)]
struct AnswerChanges {
    shrunk: BTreeSet<String>,
    repeated: BTreeSet<String>,
}

impl AnswerChanges {
    fn compare(&mut self, path: &str, before: &Json, after: &Json) {
        let has_shrunk = match (before, after) {
            _ if is_empty_answer(before) => return,
            (Json::Object(fields), _) => {
                for (name, field) in fields {
                    self.compare(&format!("{path}/{name}"), field, &after[name.as_str()]);
                }
                return;
            }
            (Json::Array(old), Json::Array(new)) => {
                let kept: BTreeSet<String> = new.iter().map(Json::to_string).collect();
                // A record that differs may only have been updated.
                let is_lost = |item: &Json| {
                    !item.is_object() && !item.is_array() && !kept.contains(&item.to_string())
                };
                new.len() < old.len() || old.iter().any(is_lost)
            }
            _ => is_empty_answer(after),
        };
        if has_shrunk {
            self.shrunk.insert(path.to_owned());
        } else if before == after {
            self.repeated.insert(path.to_owned());
        }
    }
}

fn is_empty_answer(answer: &Json) -> bool {
    match answer {
        Json::Array(items) => items.is_empty(),
        Json::Object(fields) => fields.is_empty(),
        Json::String(text) => text.is_empty(),
        _ => answer.is_null() || answer.as_f64() == Some(0.0),
    }
}

/// Names the repeated operations of which the suite does not say whether they change the state.
fn describe_undeclared_reads(spec: &CustomSpec, repeats: &str) -> Option<String> {
    let names =
        Vec::from_iter(&(&spec.finals - &spec.read_only) - &spec.mutating_finals).join(", ");
    (!names.is_empty()).then(|| {
        format!("the rules held only {repeats}; set `read_only` for {names} to say whether repeating is safe")
    })
}

/// Builds the invalid verdict for the broken `rules`. If the final operations were repeated,
/// `repeats` is a phrase that says for how long, and each anomaly gets it as a remark.
fn report_violations(
    history: &History,
    rules: &mut [RuleResult],
    repeats: Option<String>,
) -> Result<Verdict, ProgramError> {
    let remark = repeats.map(|text| format!("The rule was still broken {text} (`catch_up_ms`)."));
    let mut total = 0;
    let mut first_violations = Vec::new();
    let mut further_violations = Vec::new();
    for RuleResult { name, violations } in rules {
        total += violations.len() as u64;
        // Sort the violations, so that the same history always gives the same report.
        violations.sort_by(|a, b| (&a.calls, &a.reason).cmp(&(&b.calls, &b.reason)));
        for (position, violation) in violations.iter().take(LISTED_PER_RULE).enumerate() {
            let anomaly = to_anomaly(history, name, violation, remark.clone())?;
            if position == 0 {
                first_violations.push(anomaly);
            } else {
                further_violations.push(anomaly);
            }
        }
    }
    // List each broken rule before the second violation of any, since the list is truncated.
    let listed = first_violations
        .into_iter()
        .chain(further_violations)
        .collect();
    let mut verdict = Verdict::invalid(RULES, listed, total);
    verdict.all_names = Some(["rule-violated".to_owned()].into());
    Ok(verdict)
}

/// Returns a gap for each rule that no damaged copy of the calls breaks. It is not required, since a
/// valid rule may look for a value that no damage produces.
fn try_damaged_copies(
    program: &mut dyn Program,
    calls: &[Json],
    mut unbroken: Vec<&str>,
) -> Vec<Gap> {
    program.begin_self_test();
    let mut copies = 0;
    for copy in damage_copies(calls) {
        let Ok(line) = ask_one(program, &encode_question(copy)) else {
            return vec![Gap::new(
                GapKind::VacuousRule,
                format!(
                    "it is not known whether {} can fail: the program exited or ran out of time on \
                 damaged copies of the history",
                    unbroken.join(", ")
                ),
            )];
        };
        // An exception says nothing about any one rule.
        let Ok(rules) = parse_rules(&line) else {
            continue;
        };
        copies += 1;
        let broken = list_broken(&rules);
        unbroken.retain(|name| !broken.contains(name));
        if unbroken.is_empty() {
            break;
        }
    }
    let to_gap = |name| {
        let text = format!(
            "{name} never objected to a damaged copy of the history ({copies} tried), and may check nothing"
        );
        Gap::new(GapKind::VacuousRule, text)
            .with_subject(name)
            .with_remedy("look for a misspelled operation or field")
    };
    unbroken.into_iter().map(to_gap).collect()
}

fn encode_question(calls: impl IntoIterator<Item = Json>) -> String {
    let calls: Vec<String> = calls.into_iter().map(|call| call.to_string()).collect();
    format!(
        r#"{{"type":"rules","version":1,"history":[{}]}}"#,
        calls.join(",")
    )
}

fn encode_call(call: &Call, spec: &CustomSpec) -> Json {
    let name = call.operation.name();
    let (outcome, result) = match Ending::of(call) {
        Ending::Ok(result) => ("ok", result),
        Ending::Refused(answer) => ("refused", answer),
        Ending::Failed => ("failed", Json::Null),
        Ending::Unknown => ("unknown", Json::Null),
    };
    json!({
        "id": call.event(),
        "client": call.process,
        "node": call.node,
        "name": name,
        "args": arguments_of(&call.operation),
        "outcome": outcome,
        "result": result,
        "end": call.returned(),
        "start_time": call.invoked.time as f64 / 1e9,
        "end_time": call.completed.filter(|_| !call.is_info()).map(|stamp| stamp.time as f64 / 1e9),
        "final": spec.finals.contains(name),
    })
}

/// The anomaly's key is the name of the rule, by which its signature identifies it.
fn to_anomaly(
    history: &History,
    rule: &str,
    violation: &RuleViolation,
    remark: Option<String>,
) -> Result<Anomaly, ProgramError> {
    let find = |id: &u64| {
        let unknown = || ProgramError(format!("the rule {rule} names an unknown call id: {id}"));
        history.call_at(*id).ok_or_else(unknown)
    };
    let finding = AnomalyFinding {
        name: "rule-violated",
        sentence: format!("{} (rule {rule})", clip(&violation.reason)),
        calls: violation.calls.iter().map(find).collect::<Result<_, _>>()?,
        remarks: Vec::from_iter(remark),
    };
    Ok(finding.into_anomaly(Some(&rule.into())))
}
