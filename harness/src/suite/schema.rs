//! The JSON schema of a suite, for editors and for the reference in `docs/reference/generated`.
//!
//! Options come from the types that parse them. This file adds what the reader does before it
//! parses: defaults, matrices, short forms, variables, and the choice of a part by its `type`.
//! The schema checks names and types; `--dry-run` also checks limits and combinations.

use std::collections::BTreeSet;

use schemars::Schema;
use schemars::transform::transform_subschemas;
use serde_json::{Map, Value as Json, json};
use tribunal_nemesis::schedule::{AUTO, FaultPlan, ScheduleStep};
use tribunal_results::options::OptionsSchema;
use tribunal_results::verdict::gates;

use super::Catalogue;
use super::load::SuiteFile;
use super::plan::{CommonOptions, TargetPlan, WrittenPlan};
use super::resolve::AutoOptions;

type Definitions = Map<String, Json>;

/// The JSON schema of suites that use the names in this catalogue.
pub fn schema(catalogue: &Catalogue) -> Json {
    let mut definitions = Definitions::new();
    let target = define_targets(catalogue, &mut definitions);
    define_faults(catalogue, &mut definitions);
    // Note which definitions may refer to environment variables: those of targets and faults, which are all
    // that exist so far, except the target's name; and the budget of the nemesis, which is defined later.
    let mut allowing_variables: Vec<String> = definitions.keys().cloned().collect();
    allowing_variables.retain(|name| name != "target-name");
    allowing_variables.push("DisruptionBudget".into());
    let workload = define_workloads(catalogue, &mut definitions);
    let suite = OptionsSchema::of::<SuiteFile>().into_json(&mut definitions);
    let mut run = OptionsSchema::of::<WrittenPlan>().into_json(&mut definitions);

    let mut definitions = Json::Object(definitions);
    for name in allowing_variables {
        if let Ok(schema) = <&mut Schema>::try_from(&mut definitions[name]) {
            allow_variables(schema);
        }
    }
    definitions["variable"] = json!({ "type": "string", "pattern": r"\{\{\s*env\..*\}\}" });
    definitions["TargetPlan"] = target;
    definitions["WorkloadPlan"] = workload;
    let anomalies: BTreeSet<_> = catalogue
        .workloads
        .iter()
        .flat_map(|workload| &workload.anomalies)
        .collect();
    definitions["anomaly"] = json!({ "title": "anomaly", "enum": anomalies });
    add_nemesis_forms(&mut definitions);
    complete_fields(&mut run["properties"]);
    assemble_suite(suite, run, definitions)
}

/// Completes the schema of a suite file with its `defaults` and `runs`, and with the definitions.
fn assemble_suite(mut suite: Json, mut run: Json, mut definitions: Json) -> Json {
    suite["properties"]["defaults"] = per_field(
        &run,
        "Default values for the fields of every run. A run's own value replaces the default as a whole.",
        |field| field,
    );
    suite["properties"]["defaults"]["type"] = json!(["object", "null"]);
    run["properties"]["matrix"] = per_field(
        &run,
        "A list of values for any of the other fields except `name`. Each combination becomes a run.",
        non_empty_list,
    );
    definitions["run"] = run;
    suite["properties"]["runs"] = non_empty_list(reference("run"));
    suite["properties"]["runs"]["description"] =
        json!("The runs. Each needs a `target` and a `workload`.");
    suite["required"] = json!(["runs"]);
    suite["title"] = json!("Tribunal suite");
    suite["$schema"] = json!(schemars::consts::meta_schemas::DRAFT2020_12);
    suite["$defs"] = definitions;
    suite
}

fn reference(definition: &str) -> Json {
    json!({ "$ref": format!("#/$defs/{definition}") })
}

fn non_empty_list(item: Json) -> Json {
    json!({ "type": "array", "minItems": 1, "items": item })
}

fn property_names(schema: &Json) -> impl Iterator<Item = &String> {
    schema["properties"]
        .as_object()
        .into_iter()
        .flat_map(Map::keys)
}

/// A mapping with the fields of a run except `name`. `wrap` adapts the schema of each.
fn per_field(run: &Json, description: &str, wrap: fn(Json) -> Json) -> Json {
    let names = property_names(run).filter(|name| *name != "name");
    let fields = names.map(|name| (name, wrap(reference(&format!("run/properties/{name}")))));
    json!({ "description": description, "type": "object", "additionalProperties": false, "properties": Json::from_iter(fields) })
}

/// A mapping whose `type` selects the schema of its other keys.
///
/// It uses `if` instead of `oneOf`, so that a validator reports the wrong key, and not that no
/// alternative matches.
struct TaggedUnion {
    /// The variant `NAME` is defined as `KIND.NAME`, and the list of names as `KIND-name`.
    kind: &'static str,
    /// The keys that all variants have.
    common: Json,
    names: Vec<&'static str>,
}

impl TaggedUnion {
    fn new(kind: &'static str, common: OptionsSchema, definitions: &mut Definitions) -> Self {
        let mut common = common.into_json(definitions);
        common["properties"]["type"] = reference(&format!("{kind}-name"));
        Self {
            kind,
            common,
            names: Vec::new(),
        }
    }

    fn add_variant(
        &mut self,
        name: &'static str,
        mut variant: Json,
        definitions: &mut Definitions,
    ) {
        // A test's own part shadows a built-in one of the same name.
        if self.names.contains(&name) {
            return;
        }
        for key in property_names(&self.common) {
            if variant["properties"][key].is_null() {
                variant["properties"][key] = true.into();
            }
        }
        self.names.push(name);
        definitions.insert(format!("{}.{name}", self.kind), variant);
    }

    fn into_mapping(self, definitions: &mut Definitions) -> Json {
        let Self {
            kind,
            common,
            names,
        } = self;
        let cases = names.iter().map(|name| json!({
            "if": { "type": "object", "required": ["type"], "properties": { "type": { "const": name } } },
            "then": reference(&format!("{kind}.{name}")),
        }));
        definitions.insert(
            format!("{kind}-name"),
            json!({ "title": kind, "enum": names }),
        );
        json!({ "properties": common["properties"], "allOf": Json::from_iter(cases) })
    }

    fn into_name_or_mapping(self, definitions: &mut Definitions) -> Json {
        let mut schema = self.into_mapping(definitions);
        schema["anyOf"] = json!([schema["properties"]["type"], { "type": "object" }]);
        schema["required"] = json!(["type"]);
        schema
    }
}

/// A part that does not describe its options, such as one of a test, accepts any.
fn options_or_any(options: Option<OptionsSchema>, definitions: &mut Definitions) -> Json {
    options.map_or_else(|| json!({}), |options| options.into_json(definitions))
}

fn define_targets(catalogue: &Catalogue, definitions: &mut Definitions) -> Json {
    let mut targets = TaggedUnion::new("target", OptionsSchema::of::<TargetPlan>(), definitions);
    for entry in &catalogue.targets {
        let target = catalogue.parts.target(entry.name);
        let mut options = options_or_any(
            target.and_then(|target| target.options_schema()),
            definitions,
        );
        options["type"] = json!(["object", "null"]);
        let bugs = Json::from_iter(entry.bugs.iter().map(|bug| Some(bug.name)).chain([None]));
        let variant = json!({ "additionalProperties": false, "properties": { "bug": { "enum": bugs }, "options": options } });
        targets.add_variant(entry.name, variant, definitions);
    }
    targets.into_name_or_mapping(definitions)
}

fn define_workloads(catalogue: &Catalogue, definitions: &mut Definitions) -> Json {
    let mut workloads = TaggedUnion::new(
        "workload",
        OptionsSchema::of::<CommonOptions>(),
        definitions,
    );
    for entry in &catalogue.workloads {
        let workload = catalogue.parts.workload(entry.name);
        let options = options_or_any(
            workload.and_then(|workload| workload.options_schema()),
            definitions,
        );
        workloads.add_variant(entry.name, options, definitions);
    }
    // Only stored verdicts may have this kind.
    if let Some(kinds) = definitions
        .get_mut("GapKind")
        .and_then(|kinds| kinds["oneOf"].as_array_mut())
    {
        kinds.retain(|kind| kind["const"] != "other");
    }
    workloads.into_name_or_mapping(definitions)
}

/// Defines `fault`, which is injected at random, and `step`, which is part of a schedule.
fn define_faults(catalogue: &Catalogue, definitions: &mut Definitions) {
    let mut faults = TaggedUnion::new("fault", FaultPlan::marks_schema(), definitions);
    let step_keys = ScheduleStep::options_schema().merge(FaultPlan::marks_schema());
    let mut steps = TaggedUnion::new("step", step_keys, definitions);
    for name in catalogue.faults.iter().map(|entry| entry.name) {
        let mut known = catalogue.parts.faults.iter().chain(tribunal_nemesis::ALL);
        let fault = known.find(|fault| fault.name() == name);
        let options = options_or_any(fault.and_then(|fault| fault.options_schema()), definitions);
        // The keys of a step hide options of the same name, such as `after` of `kill-starting`.
        let visible =
            property_names(&options).filter(|key| steps.common["properties"][key].is_null());
        let mut step = options.clone();
        step["properties"] = visible
            .map(|key| (key, reference(&format!("fault.{name}/properties/{key}"))))
            .collect();
        steps.add_variant(name, step, definitions);
        faults.add_variant(name, options, definitions);
    }
    let auto = OptionsSchema::of::<AutoOptions>().into_json(definitions);
    faults.add_variant(AUTO, auto, definitions);
    let fault = faults.into_name_or_mapping(definitions);
    let mut step = steps.into_mapping(definitions);
    step["type"] = json!("object");
    step["oneOf"] = json!(["at", "after", "when"].map(|key| json!({ "required": [key] })));
    step["if"] = json!({ "required": ["type"] });
    step["else"] = json!({ "required": ["injection"], "propertyNames": { "enum": Vec::from_iter(property_names(&step)) } });
    definitions.extend([("fault".into(), fault), ("step".into(), step)]);
}

/// Lets `nemesis` be `none`, a fault or a list of faults, besides a mapping without `type`.
fn add_nemesis_forms(definitions: &mut Json) {
    let forms = json!([{ "enum": ["none", null] }, reference("fault-name"), { "type": ["array", "object"] }]);
    let mut full = definitions["Nemesis"].take();
    full["properties"]["faults"] = json!({
        "description": full["properties"]["faults"]["description"],
        "anyOf": forms, "items": reference("fault"),
        "if": { "type": "object" }, "then": reference("fault"),
    });
    full["properties"]["schedule"]["items"] = reference("step");
    definitions["nemesis-mapping"] = full;
    definitions["Nemesis"] = json!({
        "anyOf": forms, "items": reference("fault"),
        "if": { "type": "object" },
        "then": { "if": { "required": ["type"] }, "then": reference("fault"), "else": reference("nemesis-mapping") },
    });
}

/// Adds to the schemas of a run's fields what their Rust types do not show: the real defaults, the known
/// names of anomalies and metrics, and the alternative ways to write a value.
fn complete_fields(fields: &mut Json) {
    // The defaults of these fields in `WrittenPlan` are only placeholders, so the schema must not show
    // them.
    for name in ["name", "target", "workload", "seed"] {
        if let Some(field) = fields[name].as_object_mut() {
            field.remove("default");
        }
    }
    fields["nemesis"]["default"] = json!("none");
    fields["expect"]["items"] = reference("anomaly");
    fields["expect"]["minItems"] = json!(1);
    // The type of `gates` allows any key. The schema lists the known metrics instead, and forbids others.
    let mut gate = fields["gates"]["additionalProperties"].take();
    fields["gates"]["additionalProperties"] = json!(false);
    for metric in gates::FIGURES {
        gate["description"] = format!("Thresholds for the {}.", metric.about).into();
        fields["gates"]["properties"][metric.name] = gate.clone();
    }
    let within = json!({
        "type": "object",
        "required": ["within"],
        "additionalProperties": false,
        "properties": { "within": fields["recovery"] },
    });
    add_forms(
        &mut fields["topology"],
        vec![reference("TopologyShape"), json!({ "type": "null" })],
    );
    add_forms(&mut fields["recovery"], vec![within]);
    add_forms(
        &mut fields["expect"],
        vec![json!({ "const": "valid" }), reference("anomaly")],
    );
    add_forms(&mut fields["finding"], vec![json!({ "type": "string" })]);
}

/// Lets a field take these forms besides its own. Its description and default apply to all of them.
fn add_forms(field: &mut Json, mut forms: Vec<Json>) {
    let mut own_form = field.take();
    for key in ["description", "default"] {
        if let Some(value) = own_form.as_object_mut().and_then(|form| form.remove(key)) {
            field[key] = value;
        }
    }
    forms.push(own_form);
    field["anyOf"] = forms.into();
}

/// Accepts `{{env.NAME}}` wherever only certain strings are valid. A variable always expands to a
/// string, so it cannot stand for a number or a boolean.
fn allow_variables(schema: &mut Schema) {
    transform_subschemas(&mut allow_variables, schema);
    for keyword in ["enum", "pattern", "oneOf"] {
        if schema.get("if").is_none()
            && let Some(constraint) = schema.remove(keyword)
        {
            // With `anyOf`, validators would report a misspelled name as a malformed variable.
            // Editors do not look for completions in `else`, so `examples` repeats the names.
            let names = allowed_names(&constraint);
            if !names.is_empty() {
                schema.insert("examples".into(), names.into());
            }
            schema.insert("if".into(), reference("variable"));
            schema.insert("else".into(), json!({ keyword: constraint }));
        }
    }
}

/// The strings that an `enum` or a `oneOf` lists.
fn allowed_names(choices: &Json) -> Vec<&str> {
    let choices = choices.as_array().into_iter().flatten();
    let names = choices.flat_map(
        |choice| match choice.get("const").unwrap_or(choice).as_str() {
            Some(name) => vec![name],
            None => allowed_names(&choice["examples"]),
        },
    );
    names.collect()
}
