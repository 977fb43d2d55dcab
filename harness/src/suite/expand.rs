//! From a suite to one draft per run: fills in defaults, multiplies out matrices, and keeps the path
//! of each value, so that errors point to it. Also expands short forms: `target: store` stands for
//! `target: {type: store}`, and `nemesis: kill` for `nemesis: {faults: [{type: kill}]}`.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use serde::de::{Error as _, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::{Map, Value as Json, json};

use super::document::{check_keys, mapping};
use super::error::{SuiteProblem, SuiteProblems};
use super::locate::{EntryPart, PathSegment, ValuePath};
use super::plan::Plan;

/// The fields of a run, besides its name. In a matrix, later fields vary faster.
pub(super) static FIELDS: LazyLock<Vec<&str>> = LazyLock::new(|| {
    let fields = fields_of::<Plan>().iter().copied();
    fields.filter(|field| *field != "name").collect()
});

/// The names of the fields of a struct in their order, as serde knows them.
fn fields_of<T: Deserialize<'static>>() -> &'static [&'static str] {
    struct FieldNames<'a>(&'a mut &'static [&'static str]);

    impl<'de> Deserializer<'de> for FieldNames<'_> {
        type Error = serde::de::value::Error;

        fn deserialize_struct<V: Visitor<'de>>(
            self,
            _: &'static str,
            fields: &'static [&'static str],
            visitor: V,
        ) -> Result<V::Value, Self::Error> {
            *self.0 = fields;
            self.deserialize_any(visitor)
        }

        fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Self::Error> {
            Err(Self::Error::custom("only the names are wanted"))
        }

        serde::forward_to_deserialize_any! {
            bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit
            unit_struct newtype_struct seq tuple tuple_struct map enum identifier ignored_any
        }
    }

    let mut names: &[&str] = &[];
    // It always fails with the error above.
    let _ended = T::deserialize(FieldNames(&mut names));
    names
}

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

pub(super) fn drafts<'a>(
    root: &'a Map<String, Json>,
    problems: &mut SuiteProblems,
) -> Vec<PlanDraft<'a>> {
    let mut drafts = Vec::new();
    let defaults = defaults(root, problems);
    let at = ValuePath::default().key("runs");
    let runs = match root.get("runs") {
        Some(Json::Array(runs)) if !runs.is_empty() => runs,
        Some(_) => {
            let title = "`runs` must be a list of at least one run";
            problems.push(SuiteProblem::new(title).at(at).on(EntryPart::Key));
            return drafts;
        }
        None => {
            let title = "a suite needs `runs`";
            problems.push(SuiteProblem::new(title).help("add `runs: [{target: …, workload: …}]`"));
            return drafts;
        }
    };
    for (i, run) in runs.iter().enumerate() {
        let room = RUNS_MAX - drafts.len();
        let expanded = expand(run, at.item(i), &defaults, room, problems);
        match expanded {
            Ok(runs) => drafts.extend(runs),
            Err(problem) => problems.push(problem),
        }
    }
    drafts
}

type DraftFields<'a> = BTreeMap<&'static str, LocatedValue<'a>>;

fn defaults<'a>(root: &'a Map<String, Json>, problems: &mut SuiteProblems) -> DraftFields<'a> {
    let at = ValuePath::default().key("defaults");
    let Some(value) = root.get("defaults").filter(|value| !value.is_null()) else {
        return DraftFields::new();
    };
    match mapping("`defaults`", value) {
        Ok(map) => {
            // Keep the fields that are correct, or runs would seem to lack them.
            if let Err(problem) = check_keys(map, &FIELDS) {
                problems.push(problem.under(&at));
            }
            fields(map, &at)
        }
        Err(problem) => {
            problems.push(problem.under(&at));
            DraftFields::new()
        }
    }
}

fn fields<'a>(map: &'a Map<String, Json>, at: &ValuePath) -> DraftFields<'a> {
    let given = |field: &'static str| {
        let value = map.get(field)?;
        let path = at.key(field);
        Some((field, LocatedValue { value, path }))
    };
    let names = FIELDS.iter().copied().chain(["name"]);
    names.filter_map(given).collect()
}

/// Expands an item of `runs` to at most `room` runs.
fn expand<'a>(
    run: &'a Json,
    path: ValuePath,
    defaults: &DraftFields<'a>,
    room: usize,
    problems: &mut SuiteProblems,
) -> Result<Vec<PlanDraft<'a>>, SuiteProblem> {
    let map = mapping("a run", run).map_err(|problem| problem.under(&path))?;
    let own = ["name", "matrix"].into_iter();
    let known: Vec<&str> = own.chain(FIELDS.iter().copied()).collect();
    // Report all problems of the run, not only this one.
    if let Err(problem) = check_keys(map, &known) {
        problems.push(problem.under(&path));
    }
    let mut merged = defaults.clone();
    merged.extend(fields(map, &path));
    let axes = match map.get("matrix") {
        None => Vec::new(),
        Some(value) => axes(value, map).map_err(|p| p.under(&path.key("matrix")))?,
    };
    let total = axes
        .iter()
        .try_fold(1_usize, |product, (_, values)| {
            product.checked_mul(values.len())
        })
        .unwrap_or(usize::MAX);
    if total > room {
        return Err(
            SuiteProblem::new(format!("the suite comes to more than {RUNS_MAX} runs"))
                .at(path)
                .label("with the runs of this entry")
                .help("split it into several suites"),
        );
    }
    let pattern = PlanDraft {
        fields: merged,
        varied: axes.iter().map(|(field, _)| *field).collect(),
        path,
    };
    Ok(axes
        .iter()
        .fold(vec![pattern], |drafts, axis| multiply(&drafts, axis)))
}

type MatrixAxis<'a> = (&'static str, &'a Vec<Json>);

/// The fields that a matrix varies and their values, in the order of [`FIELDS`].
fn axes<'a>(value: &'a Json, run: &Map<String, Json>) -> Result<Vec<MatrixAxis<'a>>, SuiteProblem> {
    let matrix = mapping("`matrix`", value)?;
    check_keys(matrix, &FIELDS)?;
    let mut axes = Vec::new();
    for field in FIELDS.iter().copied() {
        let Some(value) = matrix.get(field) else {
            continue;
        };
        let here = |title: String| {
            SuiteProblem::new(title)
                .at(ValuePath::default().key(field))
                .on(EntryPart::Key)
        };
        if run.contains_key(field) {
            return Err(here(format!(
                "`{field}` is given both in the matrix and beside it"
            )));
        }
        match value.as_array().filter(|values| !values.is_empty()) {
            Some(values) => axes.push((field, values)),
            None => {
                return Err(here(format!(
                    "`{field}` in a matrix must be a list of values"
                )));
            }
        }
    }
    Ok(axes)
}

fn multiply<'a>(drafts: &[PlanDraft<'a>], (field, values): &MatrixAxis<'a>) -> Vec<PlanDraft<'a>> {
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
pub(super) fn full(field: &str, value: &Json) -> Json {
    match (field, value) {
        ("target" | "workload" | "topology", Json::String(_)) => json!({ "type": value }),
        ("topology", Json::Null) => json!({}),
        ("nemesis", Json::Object(map)) if !map.contains_key("type") => {
            let mut map = map.clone();
            if let Some(given) = map.get_mut("faults") {
                *given = faults(given);
            }
            Json::Object(map)
        }
        ("nemesis", _) => json!({ "faults": faults(value) }),
        ("deterministic", Json::Object(map)) => {
            let mut map = map.clone();
            let forks = map.get_mut("forks").and_then(Json::as_array_mut);
            let faults = forks.into_iter().flatten();
            for nemesis in faults.filter_map(|fork| fork.get_mut("nemesis")) {
                *nemesis = full("nemesis", nemesis);
            }
            Json::Object(map)
        }
        ("recovery", Json::Object(map)) if map.len() == 1 => {
            map.get("within").unwrap_or(value).clone()
        }
        ("expect", Json::String(valid)) if valid == "valid" => json!([]),
        ("expect", Json::String(_)) => json!([value]),
        ("finding", Json::String(says)) => json!({ "says": says.trim() }),
        _ => value.clone(),
    }
}

fn faults(value: &Json) -> Json {
    match value {
        Json::Null => json!([]),
        Json::String(none) if none == "none" => json!([]),
        Json::Array(items) => items.iter().map(fault).collect(),
        one => json!([fault(one)]),
    }
}

fn fault(value: &Json) -> Json {
    match value {
        Json::String(_) => json!({ "type": value }),
        _ => value.clone(),
    }
}

/// Translates a path in the full form to one in the value as it was written.
pub(super) fn written(mut value: &Json, path: &ValuePath) -> ValuePath {
    let mut found = ValuePath::default();
    for step in path.steps() {
        let inner = match step {
            PathSegment::Key(key) => value.get(key),
            PathSegment::Item(index) => value.get(index),
        };
        if let Some(inner) = inner {
            found = found.step(step.clone());
            value = inner;
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_place_in_the_full_form_is_found_where_it_was_written() {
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
            let found = written(&nemesis, &ValuePath::parse(path));
            assert_eq!(found, ValuePath::parse(place), "{nemesis}");
        }
    }
}
