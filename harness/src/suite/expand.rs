//! Expands a suite to one draft per run: fills in defaults, multiplies out matrices, and keeps the
//! path of each value for error messages. Also expands short forms: `target: store` stands for
//! `target: {type: store}`, and `nemesis: kill` for `nemesis: {faults: [{type: kill}]}`.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use serde_json::{Map, Value as Json, json};

use super::document::{expect_mapping, reject_unknown_keys};
use super::error::{SuiteProblem, SuiteProblems};
use super::fields::field_names;
use super::locate::{EntryPart, PathSegment, ValuePath};
use super::plan::WrittenPlan;

/// The names of the fields of a run, except `name`. When a matrix is expanded, the last of these
/// fields varies fastest.
pub(super) static FIELDS: LazyLock<Vec<&str>> = LazyLock::new(|| {
    let fields = field_names::<WrittenPlan>().iter().copied();
    fields.filter(|field| *field != "name").collect()
});

const RUNS_MAX: usize = 10_000;

#[derive(Clone, Debug)]
pub(super) struct LocatedValue<'a> {
    pub(super) value: &'a Json,
    pub(super) path: ValuePath,
}

#[derive(Clone, Debug)]
pub(super) struct PlanDraft<'a> {
    pub(super) path: ValuePath,
    pub(super) fields: BTreeMap<&'static str, LocatedValue<'a>>,
    pub(super) varied: Vec<&'static str>,
}

/// Returns one draft per run, with defaults applied and matrices multiplied out.
pub(super) fn expand_to_drafts<'a>(
    root: &'a Map<String, Json>,
    problems: &mut SuiteProblems,
) -> Vec<PlanDraft<'a>> {
    let mut drafts = Vec::new();
    let defaults = read_defaults(root, problems);
    let at = ValuePath::default().key("runs");
    let runs = match root.get("runs") {
        Some(Json::Array(runs)) if !runs.is_empty() => runs,
        Some(_) => {
            let title = "`runs` must be a list of at least one run";
            problems.push(SuiteProblem::new(title).at(at).marking(EntryPart::Key));
            return drafts;
        }
        None => {
            let title = "a suite needs `runs`";
            problems.push(SuiteProblem::new(title).help("add `runs: [{target: …, workload: …}]`"));
            return drafts;
        }
    };
    for (i, run) in runs.iter().enumerate() {
        let remaining = RUNS_MAX - drafts.len();
        let expanded = expand_run(run, at.item(i), &defaults, remaining, problems);
        match expanded {
            Ok(runs) => drafts.extend(runs),
            Err(problem) => problems.push(problem),
        }
    }
    drafts
}

type DraftFields<'a> = BTreeMap<&'static str, LocatedValue<'a>>;

fn read_defaults<'a>(root: &'a Map<String, Json>, problems: &mut SuiteProblems) -> DraftFields<'a> {
    let at = ValuePath::default().key("defaults");
    let Some(value) = root.get("defaults").filter(|value| !value.is_null()) else {
        return DraftFields::new();
    };
    match expect_mapping("`defaults`", value) {
        Ok(map) => {
            // Report an unknown key, but keep the valid defaults. Otherwise every run would also be
            // reported as lacking those fields.
            if let Err(problem) = reject_unknown_keys(map, &FIELDS) {
                problems.push(problem.nested_under(&at));
            }
            locate_fields(map, &at)
        }
        Err(problem) => {
            problems.push(problem.nested_under(&at));
            DraftFields::new()
        }
    }
}

fn locate_fields<'a>(map: &'a Map<String, Json>, at: &ValuePath) -> DraftFields<'a> {
    let given = |field: &'static str| {
        let value = map.get(field)?;
        let path = at.key(field);
        Some((field, LocatedValue { value, path }))
    };
    let names = FIELDS.iter().copied().chain(["name"]);
    names.filter_map(given).collect()
}

/// Expands an item of `runs` to one draft for each combination in its matrix. Fails if there are
/// more than `remaining` combinations.
fn expand_run<'a>(
    run: &'a Json,
    path: ValuePath,
    defaults: &DraftFields<'a>,
    remaining: usize,
    problems: &mut SuiteProblems,
) -> Result<Vec<PlanDraft<'a>>, SuiteProblem> {
    let map = expect_mapping("a run", run).map_err(|problem| problem.nested_under(&path))?;
    let own = ["name", "matrix"].into_iter();
    let known: Vec<&str> = own.chain(FIELDS.iter().copied()).collect();
    // Continue after an unknown key, to report the run's other problems, too.
    if let Err(problem) = reject_unknown_keys(map, &known) {
        problems.push(problem.nested_under(&path));
    }
    // A field of the run replaces its default as a whole; mappings are not merged.
    let mut merged = defaults.clone();
    merged.extend(locate_fields(map, &path));
    let axes = match map.get("matrix") {
        None => Vec::new(),
        Some(value) => matrix_axes(value, map).map_err(|p| p.nested_under(&path.key("matrix")))?,
    };
    // Check the size before multiplying, since a matrix can be exponentially large.
    let total = axes
        .iter()
        .try_fold(1_usize, |product, (_, values)| {
            product.checked_mul(values.len())
        })
        .unwrap_or(usize::MAX);
    if total > remaining {
        return Err(
            SuiteProblem::new(format!("the suite expands to more than {RUNS_MAX} runs"))
                .at(path)
                .label("this entry exceeds the limit")
                .help("split it into several suites"),
        );
    }
    let base = PlanDraft {
        fields: merged,
        varied: axes.iter().map(|(field, _)| *field).collect(),
        path,
    };
    Ok(axes
        .iter()
        .fold(vec![base], |drafts, axis| multiply_by_axis(&drafts, axis)))
}

type MatrixAxis<'a> = (&'static str, &'a Vec<Json>);

/// The fields that a matrix varies and their values, in the order of [`FIELDS`].
fn matrix_axes<'a>(
    value: &'a Json,
    run: &Map<String, Json>,
) -> Result<Vec<MatrixAxis<'a>>, SuiteProblem> {
    let matrix = expect_mapping("`matrix`", value)?;
    reject_unknown_keys(matrix, &FIELDS)?;
    let mut axes = Vec::new();
    for field in FIELDS.iter().copied() {
        let Some(value) = matrix.get(field) else {
            continue;
        };
        let problem = |title: String| {
            SuiteProblem::new(title)
                .at(ValuePath::default().key(field))
                .marking(EntryPart::Key)
        };
        if run.contains_key(field) {
            return Err(problem(format!(
                "`{field}` is set both in the run and in its matrix"
            )));
        }
        match value.as_array().filter(|values| !values.is_empty()) {
            Some(values) => axes.push((field, values)),
            None => {
                return Err(problem(format!(
                    "`{field}` in a matrix must be a list of values"
                )));
            }
        }
    }
    Ok(axes)
}

fn multiply_by_axis<'a>(
    drafts: &[PlanDraft<'a>],
    (field, values): &MatrixAxis<'a>,
) -> Vec<PlanDraft<'a>> {
    let mut product = Vec::with_capacity(drafts.len() * values.len());
    for draft in drafts {
        for (i, value) in values.iter().enumerate() {
            let path = draft.path.key("matrix").key(*field).item(i);
            let mut draft = draft.clone();
            draft.fields.insert(field, LocatedValue { value, path });
            product.push(draft);
        }
    }
    product
}

/// Expands the short form of a field.
pub(super) fn expand_short_form(field: &str, value: &Json) -> Json {
    match (field, value) {
        ("target" | "workload" | "topology", Json::String(_)) => json!({ "type": value }),
        ("topology", Json::Null) => json!({}),
        ("nemesis", Json::Object(map)) if !map.contains_key("type") => {
            let mut map = map.clone();
            if let Some(given) = map.get_mut("faults") {
                *given = expand_faults(given);
            }
            Json::Object(map)
        }
        ("nemesis", _) => json!({ "faults": expand_faults(value) }),
        ("deterministic", Json::Object(map)) => {
            let mut map = map.clone();
            let forks = map.get_mut("forks").and_then(Json::as_array_mut);
            let faults = forks.into_iter().flatten();
            for nemesis in faults.filter_map(|fork| fork.get_mut("nemesis")) {
                *nemesis = expand_short_form("nemesis", nemesis);
            }
            Json::Object(map)
        }
        ("recovery", Json::Object(map)) if map.len() == 1 => {
            map.get("within").unwrap_or(value).clone()
        }
        ("expect", Json::String(valid)) if valid == "valid" => json!([]),
        ("expect", Json::String(_)) => json!([value]),
        ("finding", Json::String(sentence)) => json!({ "says": sentence.trim() }),
        _ => value.clone(),
    }
}

fn expand_faults(value: &Json) -> Json {
    match value {
        Json::Null => json!([]),
        Json::String(none) if none == "none" => json!([]),
        Json::Array(items) => items.iter().map(expand_fault).collect(),
        one => json!([expand_fault(one)]),
    }
}

fn expand_fault(value: &Json) -> Json {
    match value {
        Json::String(_) => json!({ "type": value }),
        _ => value.clone(),
    }
}

/// Translates a path into the expanded form of a value to the corresponding path into `value`,
/// which may be written in a short form.
pub(super) fn original_path(mut value: &Json, path: &ValuePath) -> ValuePath {
    let mut original = ValuePath::default();
    for step in path.segments() {
        let inner = match step {
            PathSegment::Key(key) => value.get(key),
            PathSegment::Item(index) => value.get(index),
        };
        // Skip the segments that only the full form has.
        if let Some(inner) = inner {
            original = original.with_segment(step.clone());
            value = inner;
        }
    }
    original
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_in_the_full_form_map_back_to_the_short_form() {
        for (nemesis, path, place) in [
            (json!("kil"), "faults[0].type", ""),
            (json!(["kill", "kil"]), "faults[1].type", "[1]"),
            (json!({"type": "kill", "node": 1}), "faults[0].node", "node"),
            (json!({"faults": "kil"}), "faults[0].type", "faults"),
            (
                json!({"faults": [{"type": "kil"}]}),
                "faults[0].type",
                "faults[0].type",
            ),
        ] {
            let original = original_path(&nemesis, &ValuePath::parse(path));
            assert_eq!(original, ValuePath::parse(place), "{nemesis}");
        }
    }
}
