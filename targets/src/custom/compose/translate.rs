//! Reads a Compose file, and translates it to options of the target `command`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use serde_json::{Map, Value as Json, json};
use tribunal_results::options::{OptionError, decode};

use super::project::ComposeProject;
use super::service::service_to_group;
use super::variables::ComposeVariables;

/// The names of Compose files, in the order in which Compose looks for them.
pub const FILES: [&str; 4] = [
    "compose.yaml",
    "compose.yml",
    "docker-compose.yaml",
    "docker-compose.yml",
];

#[derive(Deserialize)]
struct ComposeOptions {
    file: PathBuf,
    /// Additional options for the group of each service.
    #[serde(default)]
    groups: BTreeMap<String, Map<String, Json>>,
    /// Options of the target `command`.
    #[serde(flatten)]
    others: Map<String, Json>,
}

/// Translates the options of the target `compose` to those of the target `command`.
///
/// # Errors
/// An option or the Compose file is invalid or unsupported. The message includes the line number.
pub fn as_options(options: &Json) -> Result<Json, OptionError> {
    let ComposeOptions {
        file,
        groups: overrides,
        others: mut command,
    } = decode(options)?;
    let file_error =
        |reason: String| OptionError::new("file", format!("{}: {reason}", file.display()));
    let text = std::fs::read_to_string(&file).map_err(|e| file_error(e.to_string()))?;
    let mut document = crate::yaml::parse(&text).map_err(|e| file_error(e.to_string()))?;
    document
        .apply_merge()
        .map_err(|e| file_error(e.to_string()))?;
    let document = serde_json::to_value(document).map_err(|e| file_error(e.to_string()))?;
    let folder = file
        .parent()
        .filter(|folder| !folder.as_os_str().is_empty());
    let folder = folder.unwrap_or(Path::new("."));
    let folder = folder
        .canonicalize()
        .map_err(|e| file_error(e.to_string()))?;
    let variables = ComposeVariables::load(&folder);
    let document = substitute_in_document(document, &variables).map_err(file_error)?;
    let services = document["services"].as_object();
    let services = services.ok_or_else(|| file_error("the file has no `services`".into()))?;
    // Skip services that have `profiles`: Compose starts those only when a profile is explicitly
    // enabled.
    let services = services.iter().filter(|(_, service)| {
        let profiles = service["profiles"].as_array();
        profiles.is_none_or(Vec::is_empty)
    });
    let services: Vec<(&String, &Json)> = services.collect();
    let project = ComposeProject {
        name: project_name(&document, &variables, &folder),
        volumes: count_volume_users(&services),
        folder,
        variables,
        text,
        file: file.clone(),
    };
    let mut groups = Map::new();
    for (name, service) in &services {
        groups.insert((*name).clone(), service_to_group(&project, name, service)?);
    }
    for (name, extra) in overrides {
        let group = groups.get_mut(&name).and_then(Json::as_object_mut);
        let group = group.ok_or_else(|| {
            let reason = format!("{} has no service `{name}`", file.display());
            OptionError::new(format!("groups.{name}"), reason)
        })?;
        group.extend(extra);
    }
    // By default, clients access the only service that publishes ports.
    let mut published = services
        .iter()
        .filter(|(_, service)| service["ports"].is_array());
    if let (Some((name, _)), None) = (published.next(), published.next())
        && let Some(client) = command.get_mut("client").and_then(Json::as_object_mut)
    {
        client.entry("group").or_insert_with(|| json!(name));
    }
    command.insert("groups".into(), Json::Object(groups));
    Ok(Json::Object(command))
}

/// Substitutes the variables in all strings of the document.
fn substitute_in_document(document: Json, variables: &ComposeVariables) -> Result<Json, String> {
    Ok(match document {
        Json::String(text) => Json::String(variables.substitute(&text)?),
        Json::Array(items) => {
            let items = items
                .into_iter()
                .map(|item| substitute_in_document(item, variables));
            Json::Array(items.collect::<Result<_, _>>()?)
        }
        Json::Object(fields) => {
            let fields = fields.into_iter();
            let fields =
                fields.map(|(key, value)| Ok((key, substitute_in_document(value, variables)?)));
            Json::Object(fields.collect::<Result<_, String>>()?)
        }
        other => other,
    })
}

/// The project's name, which prefixes the names of the images that Compose builds.
fn project_name(document: &Json, variables: &ComposeVariables, folder: &Path) -> String {
    let folder_name = || {
        folder
            .file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .to_lowercase()
    };
    let explicit = document["name"].as_str().map(str::to_owned);
    let explicit = explicit.or_else(|| variables.get("COMPOSE_PROJECT_NAME").map(str::to_owned));
    let name = explicit.unwrap_or_else(folder_name);
    let is_kept = |c: &char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
    name.chars().filter(is_kept).collect()
}

fn count_volume_users(services: &[(&String, &Json)]) -> BTreeMap<String, usize> {
    let mut used = BTreeMap::new();
    for (_, service) in services {
        for volume in service["volumes"].as_array().into_iter().flatten() {
            let source = match volume {
                Json::String(short) => short.split_once(':').map(|(source, _)| source),
                long => long["source"].as_str(),
            };
            let named = source.filter(|source| !source.starts_with(['/', '.', '~']));
            *used
                .entry(named.unwrap_or_default().to_owned())
                .or_default() += 1;
        }
    }
    used
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(compose: &str, more: Json) -> Result<Json, String> {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("compose.yaml");
        std::fs::write(&file, compose).unwrap();
        let mut options = json!({ "file": file, "client": { "adapter": ["sh"] } });
        options
            .as_object_mut()
            .unwrap()
            .extend(more.as_object().cloned().unwrap());
        let here = folder.path().display().to_string();
        let describe = |e: OptionError| format!("{}: {}", e.path, e.message).replace(&here, "");
        as_options(&options).map_err(describe)
    }

    #[test]
    fn services_become_groups_and_clients_access_the_published_one() {
        let compose = r#"
x-common: &common { restart: always, environment: { ZONE: a } }
services:
  web:
    <<: *common
    image: shop:1
    command: serve --name "the shop"
    ports: ["8080:80"]
    depends_on: [db]
    volumes: [uploads:/uploads, "./conf:/conf:ro"]
  db:
    image: postgres:16
    environment: [POSTGRES_PASSWORD=x]
    expose: [5432]
    volumes: [data:/var/lib/postgresql/data]
    healthcheck: { test: "pg_isready -U postgres" }
  worker: { image: "shop:1", volumes: [uploads:/uploads], scale: 2 }
  tools: { image: "shop:1", profiles: [debug] }
"#;
        let options = options(
            compose,
            json!({ "groups": { "db": { "status": ["role"] } } }),
        )
        .unwrap();
        assert_eq!(options["client"]["group"], "web");
        let groups = options["groups"].as_object().unwrap();
        assert_eq!(groups.keys().collect::<Vec<_>>(), ["db", "web", "worker"]);
        let web = &groups["web"];
        assert_eq!(web["command"], json!(["serve", "--name", "the shop"]));
        assert_eq!((&web["port"], &web["needs"]), (&json!(80), &json!(["db"])));
        assert_eq!(web["env"], json!({ "ZONE": "a" }));
        let shared = "{{data_dir}}/../../../volumes/uploads:/uploads";
        assert_eq!(web["volumes"][0], shared);
        assert_eq!(groups["worker"]["volumes"][0], shared);
        assert_eq!(groups["worker"]["count"], 2);
        let db = &groups["db"];
        assert_eq!(db["volumes"], json!(["data:/var/lib/postgresql/data"]));
        assert_eq!(db["ready"]["command"][2], "pg_isready -U postgres");
        assert_eq!(db["status"], json!(["role"]));
    }

    #[test]
    fn unsupported_fields_are_reported_with_their_line() {
        for (service, expected) in [
            (
                "network_mode: host",
                "/compose.yaml:4: `network_mode` of the service `web`",
            ),
            ("privileged: true", "/compose.yaml:4: `privileged`"),
            (
                "imgae: x",
                "/compose.yaml:4: `imgae` of the service `web`: there is no such field",
            ),
            ("command: 'a \"b'", "/compose.yaml:4: `command`"),
        ] {
            let compose = format!("services:\n  web:\n    image: shop\n    {service}\n");
            let error = options(&compose, json!({})).unwrap_err();
            assert!(error.starts_with(&format!("file: {expected}")), "{error}");
        }
        assert!(
            options("a: 1", json!({}))
                .unwrap_err()
                .contains("no `services`")
        );
        let other = json!({ "groups": { "db": {} } });
        let error = options("services: { web: { image: x } }", other).unwrap_err();
        assert!(error.contains("no service `db`"), "{error}");
    }
}
