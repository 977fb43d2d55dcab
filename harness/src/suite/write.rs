//! Writes a plan as a suite with one run, which repeats it.

use std::fmt::Write as _;

use serde::Serialize;
use serde_json::Value as Json;
use tribunal_nemesis::schedule::{ScheduleStep, StepAction};

use super::environment;
use super::plan::{Plan, WrittenPlan};
use crate::program::secrets;

#[derive(Serialize)]
struct SingleRunSuite<'a> {
    suite: &'a str,
    runs: [WrittenPlan; 1],
}

/// Renders a plan as a suite with one run in which every default and the seed are explicit, as in
/// `plan.yaml`. Secrets are written as references to environment variables.
///
/// # Errors
/// If YAML cannot express an option.
pub fn plan_to_yaml(plan: &Plan) -> Result<String, serde_yaml::Error> {
    plan_to_yaml_with(
        plan,
        "One run with every choice made: `tribunal run` with this file repeats it.",
    )
}

/// Like [`plan_to_yaml`], but starts the file with `comment`.
pub(crate) fn plan_to_yaml_with(plan: &Plan, comment: &str) -> Result<String, serde_yaml::Error> {
    let mut run = conceal_secrets(plan.clone()).to_written();
    // Serialize without the schedule, and insert it below in a compact form, one step per line.
    let schedule = std::mem::take(&mut run.nemesis.schedule);
    let suite = SingleRunSuite {
        suite: &plan.suite,
        runs: [run],
    };
    let mut yaml = serde_yaml::to_string(&suite)?;
    if !schedule.is_empty() {
        let steps = render_steps(&schedule, "    ");
        yaml = yaml.replacen("\n  nemesis:\n", &format!("\n  nemesis:\n{steps}"), 1);
    }
    let sources = environment::source_comments(&yaml);
    Ok(format!("# {comment}\n{sources}{yaml}"))
}

/// Replaces the secrets in a plan's options with references to environment variables.
pub(crate) fn conceal_secrets(mut plan: Plan) -> Plan {
    secrets::conceal_secrets(&mut plan.target.options);
    plan.workload.edit_own_options(|options| {
        for (key, value) in options {
            if secrets::is_secret_name(key) {
                // `secrets::conceal_secrets` recognizes a secret by its key, so it must get both.
                let mut option = serde_json::json!({ key: value });
                secrets::conceal_secrets(&mut option);
                *value = option[key].take();
            }
        }
    });
    let forks = plan
        .deterministic
        .iter_mut()
        .flat_map(|machine| &mut machine.forks);
    let fork_nemeses = forks.filter_map(|fork| fork.nemesis.as_mut());
    for nemesis in fork_nemeses.chain([&mut plan.nemesis]) {
        for fault in &mut nemesis.faults {
            secrets::conceal_secrets(&mut fault.options);
        }
        for step in &mut nemesis.schedule {
            step.edit_written_values(secrets::conceal_secrets);
        }
    }
    plan
}

/// Words that YAML does not read as text.
const YAML_KEYWORDS: [&str; 10] = [
    "true", "false", "null", "yes", "no", "on", "off", "y", "n", "nan",
];

/// Renders the key `schedule`, with one step per line.
pub(super) fn render_steps(steps: &[ScheduleStep], indent: &str) -> String {
    let mut text = format!("{indent}schedule:\n");
    for step in steps {
        let json = serde_json::to_value(step).unwrap_or_default();
        if let StepAction::Given { injection } = &step.act {
            // A line break would end the comment.
            let description = injection.what.replace(needs_escape, " ");
            let _ = writeln!(text, "{indent}# {description}");
        }
        let _ = writeln!(
            text,
            "{indent}- {}",
            render_flow_mapping(&ordered_fields(&json))
        );
    }
    text
}

/// When a schedule step is rendered, these fields are written first, in this order.
const FIELD_ORDER: [&str; 9] = [
    "at", "when", "hold", "type", "fault", "what", "nodes", "detail", "links",
];

/// The fields of a mapping in a readable order. Empty fields of an injection are omitted.
fn ordered_fields(value: &Json) -> Vec<(String, Json)> {
    let Some(map) = value.as_object() else {
        return Vec::new();
    };
    let rank = |key: &str| FIELD_ORDER.iter().position(|first| *first == key);
    let is_injection = map.contains_key("fault");
    let is_shown = |(key, value): &(&String, &Json)| {
        let is_empty = value.is_null() || value.as_array().is_some_and(Vec::is_empty);
        !(is_injection && is_empty && ["detail", "links"].contains(&key.as_str()))
    };
    let fields = map.iter().filter(is_shown);
    let mut fields: Vec<(String, Json)> = fields.map(|(k, v)| (k.clone(), v.clone())).collect();
    fields.sort_by_key(|(key, _)| rank(key).unwrap_or(usize::MAX));
    fields
}

fn render_flow_mapping(fields: &[(String, Json)]) -> String {
    let fields: Vec<String> = fields
        .iter()
        .map(|(key, value)| format!("{}: {}", render_scalar(key), render_inline(value)))
        .collect();
    format!("{{{}}}", fields.join(", "))
}

pub(crate) fn render_inline(value: &Json) -> String {
    match value {
        Json::String(text) => render_scalar(text),
        Json::Array(items) => {
            let items: Vec<String> = items.iter().map(render_inline).collect();
            format!("[{}]", items.join(", "))
        }
        Json::Object(_) => render_flow_mapping(&ordered_fields(value)),
        other => other.to_string(),
    }
}

/// Quotes a text if YAML would read it as something else.
fn render_scalar(text: &str) -> String {
    let is_plain_name = |c: char| c.is_ascii_alphanumeric() || "_-.".contains(c);
    let begins = text.starts_with(|c: char| c.is_ascii_alphabetic());
    let is_word = begins && text.chars().all(is_plain_name) && !is_keyword(text);
    if is_word || is_duration_literal(text) {
        return text.to_owned();
    }
    let mut quoted = String::new();
    for c in Json::from(text).to_string().chars() {
        if needs_escape(c) {
            let _ = write!(quoted, "\\u{:04x}", u32::from(c));
        } else {
            quoted.push(c);
        }
    }
    quoted
}

/// Whether YAML refuses a character, or reads it as a line break. JSON escapes only some of these.
fn needs_escape(c: char) -> bool {
    c.is_control() || "\u{2028}\u{2029}\u{feff}\u{fffe}\u{ffff}".contains(c)
}

fn is_keyword(text: &str) -> bool {
    let lower = text.to_ascii_lowercase();
    YAML_KEYWORDS.contains(&lower.as_str())
}

fn is_duration_literal(text: &str) -> bool {
    let number = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let unit = text.get(number.len()..).unwrap_or_default();
    ["us", "ms", "s"].contains(&unit)
        && !number.is_empty()
        && number.chars().all(|c| c.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn steps_survive_a_round_trip() {
        let values = json!([
            {"at": "1500ms", "hold": "1s", "type": "kill", "nodes": ["n1", "yes", "1e5", "-"]},
            {"when": {"log": "a: #b *", "node": "n"}, "hold": "20us", "injection": {
                "fault": "delay", "nodes": ["n1"], "links": [["n1", "n2"]], "what": "late\n: really",
                "detail": {"by": "20ms..80ms", "pids": {"n1": null, "0x1f": 7}, "x": [1.5, true]},
            }},
            {"at": "2s", "hold": "1s", "injection": {
                "fault": "kill", "nodes": ["n1"], "links": [], "what": "kill n1", "detail": null,
            }},
        ]);
        let read: Vec<ScheduleStep> = serde_json::from_value(values).unwrap();
        let text = render_steps(&read, "    ");
        assert_eq!(text.lines().count(), 6, "{text}");
        let yaml: Json = serde_yaml::from_str(&text).unwrap();
        let again: Vec<ScheduleStep> = serde_json::from_value(yaml["schedule"].clone()).unwrap();
        assert_eq!(again, read);
        assert!(text.contains("{at: 1500ms, hold: 1s, type: kill, nodes: [n1, \"yes\", "));
    }

    #[test]
    fn every_character_survives_a_round_trip() {
        let value = json!([String::from_iter(
            ('\0'..='\u{10100}').flat_map(|c| [c, ' '])
        )]);
        assert!(serde_yaml::from_str::<Json>(&render_inline(&value)).unwrap() == value);
    }
}
