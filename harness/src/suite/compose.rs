//! The Compose project of a plan: its secrets, its description, and the copy that a run stores.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use serde_json::{Value as Json, json};
use tribunal_targets::custom::compose;
use tribunal_targets::target::shape::Hosting;

use super::plan::Plan;
use crate::program::secrets::{self, MASK};

/// How much of a secret's file is read, in bytes.
const SECRET_FILE_MAX: u64 = 64 << 10;
/// Shorter secrets are masked only where they are a whole value, since they occur in other words.
const EMBEDDED_LENGTH_MIN: usize = 4;
/// Endings of variable names that often hold secrets. They are too vague for masking logs, but
/// masking too much in the stored project does no harm.
const SECRET_ENDINGS: [&str; 4] = ["KEY", "KEYS", "SALT", "PEPPER"];

fn compose_options(plan: &Plan) -> Option<&Json> {
    (plan.hosting() == Hosting::Compose).then_some(&plan.target.options)
}

pub(super) fn resolved_project(plan: &Plan) -> Option<Json> {
    compose::resolved_project(compose_options(plan)?).ok()
}

/// Whether another service of the plan's project depends on this one.
pub(super) fn has_dependants(plan: &Plan, service: &str) -> bool {
    let project = resolved_project(plan).unwrap_or_default();
    let mut services = project["services"].as_object().into_iter().flatten();
    services.any(|(_, other)| other["depends_on"].get(service).is_some())
}

/// Registers the secrets of the plan's project, so that they are masked in output. They do not
/// appear in the suite itself.
pub(super) fn register_secrets(plan: &Plan) {
    let Some(project) = resolved_project(plan) else {
        return;
    };
    for (_, service) in project["services"].as_object().into_iter().flatten() {
        secrets::register_secrets(service);
    }
    secrets::register_secrets(&project["configs"]);
    // After interpolation, nothing shows that a word of a command came from a secret variable.
    if let Some(variables) = read_env_file(plan) {
        secrets::mask_source(&variables);
    }
    secrets::register_secrets(&json!({ "secret": secret_values(&project) }));
}

/// The text of the `.env` file next to the project's first Compose file.
fn read_env_file(plan: &Plan) -> Option<String> {
    let files = &compose_options(plan)?["file"];
    let first = files.as_str().or_else(|| files[0].as_str())?;
    read_secret_file(&Path::new(first).with_file_name(".env"))
}

/// Describes how the plan's project was understood.
pub(crate) fn describe(plan: &Plan) -> Option<String> {
    let lines = compose::describe(compose_options(plan)?).ok()?;
    Some(secrets::mask_secrets(&lines.join("\n")))
}

/// The plan's resolved project, with `***` in place of its secrets.
pub(crate) fn masked_project(plan: &Plan) -> Option<Json> {
    let mut project = resolved_project(plan)?;
    let values = secret_values(&project);
    let sections = project.as_object_mut()?;
    // Extensions have no effect, and may hold secrets in any format.
    sections.retain(|key, _| !key.starts_with("x-"));
    for (section, definitions) in sections {
        for (_, definition) in definitions.as_object_mut().into_iter().flatten() {
            let is_secret = section == "secrets" || definition["environment"].is_string();
            if let Some(content) = definition.get_mut("content").filter(|_| is_secret) {
                *content = json!(MASK);
            }
            secrets::mask_options(definition);
        }
    }
    mask_values(&mut project, &values);
    Some(project)
}

/// The contents of the project's `secrets`.
fn secret_values(project: &Json) -> Vec<String> {
    let definitions = project["secrets"].as_object().into_iter().flatten();
    let values = definitions.filter_map(|(_, secret)| match secret["content"].as_str() {
        Some(content) => Some(content.to_owned()),
        None => read_secret_file(Path::new(secret["file"].as_str()?)),
    });
    let values = values.map(|value| value.trim().to_owned());
    values.filter(|value| !value.is_empty()).collect()
}

fn read_secret_file(path: &Path) -> Option<String> {
    // Opening a FIFO would block.
    let file = path.is_file().then(|| File::open(path))?.ok()?;
    std::io::read_to_string(file.take(SECRET_FILE_MAX)).ok()
}

/// Masks the given secrets, and the variables that look like keys.
fn mask_values(value: &mut Json, secrets: &[String]) {
    match value {
        Json::String(text) => {
            for secret in secrets {
                if secret.len() >= EMBEDDED_LENGTH_MIN || text == secret {
                    *text = text.replace(secret, MASK);
                }
            }
        }
        Json::Array(items) => items.iter_mut().for_each(|it| mask_values(it, secrets)),
        Json::Object(fields) => {
            for (key, field) in fields {
                let name = key.to_uppercase();
                let is_key =
                    field.is_string() && SECRET_ENDINGS.iter().any(|it| name.ends_with(it));
                match is_key {
                    true => *field = json!(MASK),
                    false => mask_values(field, secrets),
                }
            }
        }
        _ => {}
    }
}
