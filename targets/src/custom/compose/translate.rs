//! Translates a resolved Compose project to options of the target `command`, and describes it.

use std::collections::BTreeMap;
use std::path::PathBuf;

use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Map, Value as Json, json};
use tribunal_results::NodeId;
use tribunal_results::options::{OptionError, OptionsSchema, decode};

use super::fallback;
use super::keys::KeyReview;
use super::locate::position_in;
use super::project::{ProjectSource, replicas};
use crate::custom::command::PER_NODE_OPTIONS;
use crate::custom::command::groups::{COMPOSE_PROJECT, NODES_MAX};
use crate::custom::command::image::Image;
use crate::custom::command::template::escape_foreign_templates;
use crate::node::service::Service;

#[derive(Deserialize, JsonSchema)]
#[serde(
    untagged,
    expecting = "expected the path of a Compose file, or a list of paths"
)]
enum FileOption {
    One(PathBuf),
    Several(Vec<PathBuf>),
}

#[derive(Deserialize, JsonSchema)]
struct ComposeOptions {
    /// The Compose file, or a list of files to merge.
    file: FileOption,
    /// The active profiles, instead of those in `COMPOSE_PROFILES`.
    #[serde(default)]
    profiles: Vec<String>,
    /// Additional options for the group of each service.
    #[serde(default)]
    #[schemars(skip)]
    groups: BTreeMap<String, Map<String, Json>>,
    /// Options of the target `command`.
    #[serde(flatten)]
    others: Map<String, Json>,
}

pub(super) fn options_schema() -> OptionsSchema {
    let description = "Options for the nodes of each service, as for a group of the target `command`. \
                       They override the Compose file. `count: 0` leaves a service out.";
    let inherited =
        crate::custom::command::groups::options_schema().with_description("groups", description);
    let inherited = inherited.without(&PER_NODE_OPTIONS);
    inherited.merge(OptionsSchema::of::<ComposeOptions>())
}

fn file_error(reason: String) -> OptionError {
    OptionError::new("file", reason)
}

/// A resolved project, with the suite's options applied.
struct ConfiguredProject {
    options: ComposeOptions,
    source: ProjectSource,
    reader: &'static str,
    /// The resolved project, without the services that have no nodes.
    model: Json,
    /// The number of nodes of every service.
    counts: BTreeMap<String, u64>,
}

impl ConfiguredProject {
    fn load(options: &Json) -> Result<Self, OptionError> {
        let options: ComposeOptions = decode(options)?;
        let profiles = options.profiles.clone();
        let source = match &options.file {
            FileOption::One(file) => ProjectSource::from_file(file, profiles),
            FileOption::Several(files) => ProjectSource::from_files(files, profiles),
        };
        let source = source.map_err(file_error)?;
        let project = source.resolve().map_err(file_error)?;
        let mut model = project.model.clone();
        let mut services = model["services"].as_object().cloned().unwrap_or_default();
        let counts = services
            .iter()
            .map(|(name, it)| (name.clone(), replicas(it)));
        let mut counts: BTreeMap<String, u64> = counts.collect();
        for (name, group) in &options.groups {
            let count = counts.get_mut(name).ok_or_else(|| {
                let reason = format!("the project has no service `{name}` in its active profiles");
                OptionError::new(format!("groups.{name}"), reason)
            })?;
            let own = group.get("count").or(group.get("nodes"));
            *count = own.and_then(Json::as_u64).unwrap_or(*count);
        }
        // As in Compose, nothing waits for a service that has no containers.
        let has_nodes = |name: &String| counts.get(name).is_some_and(|count| *count > 0);
        services.retain(|name, _| has_nodes(name));
        for (name, service) in &mut services {
            // What a service may use, such as a fixed address, depends on the suite's count.
            if counts.get(name) != Some(&replicas(service)) && service.is_object() {
                service["scale"] = json!(counts.get(name));
                if let Some(Json::Object(deploy)) = service.get_mut("deploy") {
                    deploy.remove("replicas");
                }
            }
            if let Some(Json::Object(dependencies)) = service.get_mut("depends_on") {
                dependencies.retain(|name, _| has_nodes(name));
            }
        }
        if services.is_empty() {
            let directory = source.directory.display();
            return Err(file_error(format!(
                "the project in {directory} has no `services` to run; if they have profiles, \
                 select some with the option `profiles`"
            )));
        }
        model["services"] = Json::Object(services);
        Ok(Self {
            options,
            source,
            reader: project.reader,
            model,
            counts,
        })
    }

    fn services(&self) -> impl Iterator<Item = (&String, &Json)> {
        self.model["services"].as_object().into_iter().flatten()
    }

    /// Lists everything in the project that cannot be reproduced, in one error.
    fn check_keys(&self) -> Result<(), OptionError> {
        let top_level = KeyReview::of_top_level(&self.model).refused.into_iter();
        let mut refusals: Vec<_> = top_level.map(|refusal| (None, refusal)).collect();
        for (name, service) in self.services() {
            let mut refused = KeyReview::of_service(service).refused;
            let values = Service::read(&self.model, name).err().into_iter().flatten();
            refused.extend(values.map(|it| (it.key.to_owned(), it.reason)));
            if ["image", "build", "provider"]
                .iter()
                .all(|key| service[key].is_null())
            {
                refused.push((
                    "image".into(),
                    "the service needs `image` or `build`".into(),
                ));
            }
            refusals.extend(refused.into_iter().map(|it| (Some(name.as_str()), it)));
        }
        if refusals.is_empty() {
            return Ok(());
        }
        let files = self.source.discover();
        let files = files.map_or(self.source.files.clone(), |it| fallback::all_files(&it));
        let lines = refusals.iter().map(|(service, (key, reason))| {
            let parents = service.iter().flat_map(|name| ["services", *name]);
            let path: Vec<&str> = parents.chain(key.split('.')).collect();
            let owner = service.map(|name| format!(" of the service `{name}`"));
            let (position, owner) = (position_in(&files, &path), owner.unwrap_or_default());
            format!("{position}: `{key}`{owner}: {reason}")
        });
        Err(file_error(lines.collect::<Vec<_>>().join("\n")))
    }

    /// The service's image: the given name, or the name under which Compose builds it.
    fn image_name(&self, name: &str, service: &Json) -> String {
        if let Some(image) = service["image"].as_str() {
            return image.to_owned();
        }
        // Compose v1 joined the names with `_`; later versions use `-`.
        let project = self.model["name"].as_str().unwrap_or_default();
        let [current, legacy] = ["-", "_"].map(|it| [project, name].join(it).to_lowercase());
        match Image::find(&current).is_err() && Image::find(&legacy).is_ok() {
            true => legacy,
            false => current,
        }
    }

    /// The options of the group that stands for a service.
    fn group_options(&self, name: &str, service: &Json, nodes: &[NodeId]) -> Json {
        let node = NodeId::from(format!("{name}.n1"));
        let escape = |text: &str| json!(escape_foreign_templates(text, &node, nodes));
        let mut group = Map::new();
        group.insert("image".into(), escape(&self.image_name(name, service)));
        for key in ["command", "entrypoint"] {
            if let Some(words) = service[key].as_array() {
                let words = words.iter().filter_map(Json::as_str).map(escape);
                group.insert(key.into(), words.collect());
            }
        }
        for key in ["user", "working_dir"] {
            group.extend(service.get(key).map(|value| (key.into(), value.clone())));
        }
        // A variable without a value is not set.
        let environment = service["environment"].as_object().into_iter().flatten();
        let env = environment.filter_map(|(name, it)| Some((name.clone(), escape(it.as_str()?))));
        group.insert("env".into(), Json::Object(env.collect()));
        let needs = service["depends_on"].as_object().into_iter().flatten();
        group.insert("needs".into(), needs.map(|(name, _)| json!(name)).collect());
        let own = self.options.groups.get(name).cloned().unwrap_or_default();
        if !own.contains_key("nodes") {
            group.insert("count".into(), json!(self.counts.get(name)));
        }
        group.extend(own);
        Json::Object(group)
    }

    fn describe_service(&self, name: &str, service: &Json) -> Vec<String> {
        let mut lines = Vec::new();
        let variables = service["environment"].as_object().into_iter().flatten();
        let variables = variables.filter(|(_, value)| !value.is_null());
        let variables: Vec<&str> = variables.map(|(name, _)| name.as_str()).collect();
        if !variables.is_empty() {
            lines.push(format!("environment: {}", variables.join(", ")));
        }
        if let Ok(settings) = Service::read(&self.model, name) {
            lines.extend(settings.lifecycle.describe());
            lines.extend(settings.process.describe());
            lines.extend(settings.network.describe());
        }
        if let Some(own) = self.options.groups.get(name) {
            let keys: Vec<&str> = own.keys().map(String::as_str).collect();
            lines.push(format!("set by the suite: {}", keys.join(", ")));
        }
        let mut ignored: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for (key, reason) in KeyReview::of_service(service).ignored {
            ignored.entry(reason).or_default().push(key);
        }
        let notes = ignored.iter();
        lines
            .extend(notes.map(|(reason, keys)| format!("ignored: {} ({reason})", keys.join(", "))));
        lines
    }
}

/// Translates the options of the target `compose` to those of the target `command`.
///
/// # Errors
/// An option or the project is invalid. All unsupported keys are listed, with their lines.
pub fn as_options(options: &Json) -> Result<Json, OptionError> {
    let project = ConfiguredProject::load(options)?;
    project.check_keys()?;
    let nodes = project.counts.iter().flat_map(|(name, count)| {
        // Larger groups are rejected later.
        let numbers = (1..=*count).take(NODES_MAX);
        numbers.map(move |number| NodeId::from(format!("{name}.n{number}")))
    });
    let nodes: Vec<NodeId> = nodes.collect();
    let groups = project.services();
    let groups = groups.map(|(name, it)| (name.clone(), project.group_options(name, it, &nodes)));
    let mut command = project.options.others.clone();
    command.insert("groups".into(), Json::Object(groups.collect()));
    command.insert(COMPOSE_PROJECT.into(), project.model.clone());
    // By default, clients access the only service that publishes ports.
    let mut published = project.services().filter(|(_, it)| it["ports"].is_array());
    if let (Some((name, _)), None) = (published.next(), published.next())
        && let Some(client) = command.get_mut("client").and_then(Json::as_object_mut)
    {
        client.entry("group").or_insert_with(|| json!(name));
    }
    Ok(Json::Object(command))
}

/// The resolved project that the options of the target `compose` name. It contains secrets.
///
/// # Errors
/// An option or the project is invalid.
pub fn resolved_project(options: &Json) -> Result<Json, OptionError> {
    let project = ConfiguredProject::load(options)?;
    let resolved = project.source.resolve().map_err(file_error)?;
    Ok(resolved.model.clone())
}

/// Describes how the project was understood, in lines for `--dry-run`.
///
/// # Errors
/// An option or the project is invalid.
pub fn describe(options: &Json) -> Result<Vec<String>, OptionError> {
    let project = ConfiguredProject::load(options)?;
    let name = project.model["name"].as_str().unwrap_or_default();
    let mut lines = vec![format!(
        "Compose project {name}, read by {}",
        project.reader
    )];
    for (name, count) in &project.counts {
        let Some(service) = project.model["services"].get(name) else {
            lines.push(format!("  {name}: no nodes"));
            continue;
        };
        let own = project.options.groups.get(name);
        let image = own.and_then(|own| own.get("image")?.as_str());
        let image = image.map_or_else(|| project.image_name(name, service), str::to_owned);
        let nodes = if *count == 1 { "node" } else { "nodes" };
        lines.push(format!("  {name}: {count} {nodes} of the image {image}"));
        let details = project.describe_service(name, service);
        lines.extend(details.iter().map(|line| format!("    {line}")));
    }
    Ok(lines)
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
        let here = folder.path().canonicalize().unwrap().display().to_string();
        let describe = |e: OptionError| format!("{}: {}", e.path, e.message).replace(&here, "");
        as_options(&options).map_err(describe)
    }

    #[test]
    fn services_become_groups_and_clients_access_the_published_one() {
        let compose = r#"
x-common: &common { restart: always, environment: { ZONE: a, COST: 5$$ } }
services:
  web:
    <<: *common
    image: shop:1
    command: serve --name "the shop" {{node.id}} {{.Name}}
    ports: ["8080:80"]
    depends_on: [db, idle]
  db: { image: "postgres:16" }
  idle: { image: "shop:1", scale: 0 }
  worker: { image: "shop:1", deploy: { replicas: "${TRIBUNAL_UNSET:-3}" } }
  tools: { image: "shop:1", profiles: [debug] }
"#;
        let more = json!({ "groups": { "db": { "status": ["role"] } } });
        let translated = options(compose, more).unwrap();
        assert_eq!(translated["client"]["group"], "web");
        let groups = translated["groups"].as_object().unwrap();
        assert_eq!(groups.keys().collect::<Vec<_>>(), ["db", "web", "worker"]);
        let web = &groups["web"];
        let command = [
            "serve",
            "--name",
            "the shop",
            "{{node.id}}",
            "{{'{'}}{{'{'}}.Name}}",
        ];
        assert_eq!(web["command"], json!(command));
        assert_eq!(web["needs"], json!(["db"]));
        assert_eq!(web["env"], json!({ "ZONE": "a", "COST": "5$" }));
        assert_eq!(groups["worker"]["count"], 3);
        assert_eq!(groups["db"]["status"], json!(["role"]));

        let counts = json!({ "idle": { "count": 2 }, "worker": { "count": 0 } });
        let translated = options(compose, json!({ "profiles": ["debug"], "groups": counts }));
        let groups = translated.unwrap()["groups"].as_object().cloned().unwrap();
        assert_eq!(
            groups.keys().collect::<Vec<_>>(),
            ["db", "idle", "tools", "web"]
        );
    }

    #[test]
    fn all_refusals_are_reported_with_their_lines() {
        let compose = "services:
  db: { image: x, ipc: shareable, privileged: false, mem_limit: 1g }
  web:
    image: shop
    pid: host
    privileged: true
    deploy:
      mode: replicated-job
";
        let error = options(compose, json!({})).unwrap_err();
        let expected = [
            "file: /compose.yaml:5: `pid` of the service `web`: not supported",
            "/compose.yaml:6: `privileged`",
            "/compose.yaml:8: `deploy.mode`",
        ];
        assert_eq!(error.lines().count(), expected.len(), "{error}");
        for (line, start) in error.lines().zip(expected) {
            assert!(line.starts_with(start), "{error}");
        }
    }

    #[test]
    fn invalid_projects_and_unknown_services_are_reported() {
        let error = options("services: { web: { image: x, imgae: y } }", json!({}));
        assert!(error.unwrap_err().contains("imgae"));
        let error = options("services: { web: { image: x, profiles: [a] } }", json!({}));
        assert!(error.unwrap_err().contains("no `services`"));
        let other = json!({ "groups": { "db": {} } });
        let error = options("services: { web: { image: x } }", other).unwrap_err();
        assert!(error.contains("no service `db`"), "{error}");
    }
}
