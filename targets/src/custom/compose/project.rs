//! Reads a Compose file, and makes options of the target `command` of it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use serde_json::{Map, Value as Json, json};
use tribunal_results::options::{OptionError, decode};

use super::service::group_of_service;
use super::variables::ComposeVariables;

/// The names of Compose files, as Compose looks for them.
pub const FILES: [&str; 4] = [
    "compose.yaml",
    "compose.yml",
    "docker-compose.yaml",
    "docker-compose.yml",
];

#[derive(Deserialize)]
struct ComposeOptions {
    file: PathBuf,
    /// What is added to the groups of services.
    #[serde(default)]
    groups: BTreeMap<String, Map<String, Json>>,
    /// Options of the target `command`.
    #[serde(flatten)]
    others: Map<String, Json>,
}

/// A Compose file with what its services refer to.
pub(super) struct ComposeProject {
    pub(super) folder: PathBuf,
    pub(super) name: String,
    pub(super) variables: ComposeVariables,
    /// How many services use each named volume.
    pub(super) volumes: BTreeMap<String, usize>,
    text: String,
    file: PathBuf,
}

/// Makes options of the target `command` of those of a Compose project.
///
/// # Errors
/// What in the options or in the Compose file is wrong or cannot be carried, with its line.
pub fn as_options(options: &Json) -> Result<Json, OptionError> {
    let ComposeOptions {
        file,
        groups: added,
        others: mut command,
    } = decode(options)?;
    let refused = |why: String| OptionError::new("file", format!("{}: {why}", file.display()));
    let text = std::fs::read_to_string(&file).map_err(|e| refused(e.to_string()))?;
    let mut document = crate::yaml::parse(&text).map_err(|e| refused(e.to_string()))?;
    document.apply_merge().map_err(|e| refused(e.to_string()))?;
    let document = serde_json::to_value(document).map_err(|e| refused(e.to_string()))?;
    let folder = file
        .parent()
        .filter(|folder| !folder.as_os_str().is_empty());
    let folder = folder.unwrap_or(Path::new("."));
    let folder = folder.canonicalize().map_err(|e| refused(e.to_string()))?;
    let variables = ComposeVariables::of_project(&folder);
    let document = filled(document, &variables).map_err(refused)?;
    let services = document["services"].as_object();
    let services = services.ok_or_else(|| refused("it has no `services`".into()))?;
    // Services with profiles start only when they are asked for.
    let services = services.iter().filter(|(_, service)| {
        let profiles = service["profiles"].as_array();
        profiles.is_none_or(Vec::is_empty)
    });
    let services: Vec<(&String, &Json)> = services.collect();
    let project = ComposeProject {
        name: project_name(&document, &variables, &folder),
        volumes: named_volumes(&services),
        folder,
        variables,
        text,
        file: file.clone(),
    };
    let mut groups = Map::new();
    for (name, service) in &services {
        groups.insert((*name).clone(), group_of_service(&project, name, service)?);
    }
    for (name, own) in added {
        let known = groups.get_mut(&name).and_then(Json::as_object_mut);
        let known = known.ok_or_else(|| {
            let why = format!("{} has no service `{name}`", file.display());
            OptionError::new(format!("groups.{name}"), why)
        })?;
        known.extend(own);
    }
    // Clients access the service that is published, if it is the only one.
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

impl ComposeProject {
    /// An error in a service's field, with its line.
    pub(super) fn error(&self, service: &str, field: &str, why: &str) -> OptionError {
        let line = self.line_of(service, field);
        let line = line.map_or(String::new(), |line| format!(":{line}"));
        let file = self.file.display();
        let why = format!("{file}{line}: `{field}` of the service `{service}`: {why}");
        OptionError::new("file", why)
    }

    fn line_of(&self, service: &str, field: &str) -> Option<usize> {
        let indent = |line: &str| line.len() - line.trim_start().len();
        let is_key = |line: &str, key: &str| {
            let line = line.trim_start().trim_start_matches(['"', '\'']);
            let rest = line.strip_prefix(key);
            rest.is_some_and(|rest| rest.trim_start_matches(['"', '\'']).starts_with(':'))
        };
        let mut lines = (1..).zip(self.text.lines());
        lines.find(|(_, line)| line.starts_with("services:"))?;
        let (of_service, line) = lines.find(|(_, line)| is_key(line, service))?;
        let depth = indent(line);
        let mut own = lines.take_while(|(_, line)| line.trim().is_empty() || indent(line) > depth);
        let found = own
            .find(|(_, line)| is_key(line, field))
            .map(|(number, _)| number);
        Some(found.unwrap_or(of_service))
    }
}

/// Fills in the variables of all texts.
fn filled(document: Json, variables: &ComposeVariables) -> Result<Json, String> {
    Ok(match document {
        Json::String(text) => Json::String(variables.fill(&text)?),
        Json::Array(items) => {
            let items = items.into_iter().map(|item| filled(item, variables));
            Json::Array(items.collect::<Result<_, _>>()?)
        }
        Json::Object(fields) => {
            let fields = fields.into_iter();
            let fields = fields.map(|(key, value)| Ok((key, filled(value, variables)?)));
            Json::Object(fields.collect::<Result<_, String>>()?)
        }
        other => other,
    })
}

/// By this name, Compose calls the images that it builds.
fn project_name(document: &Json, variables: &ComposeVariables, folder: &Path) -> String {
    let of_folder = || {
        folder
            .file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .to_lowercase()
    };
    let given = document["name"].as_str().map(str::to_owned);
    let given = given.or_else(|| variables.get("COMPOSE_PROJECT_NAME").map(str::to_owned));
    let name = given.unwrap_or_else(of_folder);
    let is_kept = |c: &char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
    name.chars().filter(is_kept).collect()
}

fn named_volumes(services: &[(&String, &Json)]) -> BTreeMap<String, usize> {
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
        let told = |e: OptionError| format!("{}: {}", e.path, e.message).replace(&here, "");
        as_options(&options).map_err(told)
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
    fn what_cannot_be_carried_is_told_with_its_line() {
        for (service, told) in [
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
            assert!(error.starts_with(&format!("file: {told}")), "{error}");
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
