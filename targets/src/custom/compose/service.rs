//! Makes a group of nodes of a Compose service.

use serde_json::{Map, Value as Json, json};
use tribunal_results::options::OptionError;

use super::project::ComposeProject;
use super::variables::entries;
use crate::custom::command::image::{Image, healthcheck, shell};

/// Fields that change nothing here: what a run decides itself, and limits of resources.
const IGNORED: [&str; 32] = [
    "annotations",
    "attach",
    "blkio_config",
    "build",
    "cap_add",
    "cap_drop",
    "cpu_shares",
    "cpus",
    "cpuset",
    "develop",
    "dns",
    "init",
    "labels",
    "links",
    "logging",
    "mem_limit",
    "mem_reservation",
    "oom_score_adj",
    "pids_limit",
    "platform",
    "profiles",
    "pull_policy",
    "read_only",
    "restart",
    "security_opt",
    "shm_size",
    "stdin_open",
    "stop_grace_period",
    "sysctls",
    "tty",
    "ulimits",
    "userns_mode",
];
const CARRIED: [&str; 20] = [
    "command",
    "container_name",
    "depends_on",
    "deploy",
    "entrypoint",
    "env_file",
    "environment",
    "expose",
    "healthcheck",
    "hostname",
    "image",
    "networks",
    "ports",
    "scale",
    "stop_signal",
    "tmpfs",
    "user",
    "volumes",
    "working_dir",
    "extra_hosts",
];
/// Fields that cannot be carried, and why.
const REFUSED: [(&str, &str); 12] = [
    ("configs", "mount the file as a volume"),
    (
        "device_cgroup_rules",
        "devices of this machine cannot be used",
    ),
    ("devices", "devices of this machine cannot be used"),
    (
        "extends",
        "Compose can write it out: `docker compose config`",
    ),
    (
        "external_links",
        "containers of other projects cannot be reached",
    ),
    ("gpus", "devices of this machine cannot be used"),
    ("ipc", "each node has its own"),
    (
        "network_mode",
        "each node has a network of its own, so that its links can fail",
    ),
    ("pid", "each node has processes of its own"),
    ("privileged", "nodes must not change this machine"),
    ("secrets", "mount the file as a volume"),
    ("volumes_from", "name the volumes"),
];

/// The options of a group whose nodes run this service.
pub(super) fn group_of_service(
    project: &ComposeProject,
    name: &str,
    service: &Json,
) -> Result<Json, OptionError> {
    let refuse = |field: &str, why: &str| project.error(name, field, why);
    check_fields(project, name, service)?;
    let mut group = Map::new();
    let mut set = |option: &str, value: Json| drop(group.insert(option.to_owned(), value));
    set(
        "image",
        json!(
            image(project, name, service)
                .ok_or_else(|| refuse("image", "there is neither an image nor a `build`"))?
        ),
    );
    for field in ["command", "entrypoint"] {
        if !service[field].is_null() {
            let words =
                words(&service[field]).ok_or_else(|| refuse(field, "a quote is not closed"))?;
            set(field, json!(words));
        }
    }
    set(
        "env",
        environment(project, service).map_err(|why| refuse("env_file", &why))?,
    );
    for (field, option) in [("user", "user"), ("working_dir", "working_dir")] {
        if let Some(text) = text(&service[field]) {
            set(option, json!(text));
        }
    }
    if let Some(signal) = text(&service["stop_signal"]) {
        set(
            "stop",
            json!({ "signal": signal.trim_start_matches("SIG") }),
        );
    }
    if let Some(port) = port(service) {
        set("port", json!(port));
    }
    let count = [&service["scale"], &service["deploy"]["replicas"]];
    if let Some(count) = count.into_iter().find(|count| count.is_u64()) {
        set("count", count.clone());
    }
    let volumes: Option<Vec<String>> = list(&service["volumes"])
        .map(|volume| self::volume(project, volume))
        .chain(list(&service["tmpfs"]).map(|path| Some(text(path)?.split(':').next()?.to_owned())))
        .collect();
    set(
        "volumes",
        json!(volumes.ok_or_else(|| refuse("volumes", "this form is unknown"))?),
    );
    set(
        "needs",
        json!(needs(service).map_err(|why| refuse("depends_on", &why))?),
    );
    set("aliases", json!(aliases(service)));
    if let Some(ready) = readiness(&service["healthcheck"]) {
        set("ready", ready);
    }
    Ok(Json::Object(group))
}

/// Rejects the fields of a service that are unknown or not supported.
fn check_fields(project: &ComposeProject, name: &str, service: &Json) -> Result<(), OptionError> {
    let refuse = |field: &str, reason: &str| project.error(name, field, reason);
    let fields = service.as_object();
    let fields = fields.ok_or_else(|| refuse("image", "a service is a mapping"))?;
    for (field, value) in fields {
        let reason = REFUSED.iter().find(|(refused, _)| refused == field);
        let is_off = value.is_null() || *value == json!(false);
        match reason {
            Some(_) if is_off => {}
            Some((_, why)) => return Err(refuse(field, &format!("it cannot be carried; {why}"))),
            None if field.starts_with("x-") => {}
            None if IGNORED.contains(&field.as_str()) || CARRIED.contains(&field.as_str()) => {}
            None => return Err(refuse(field, "there is no such field")),
        }
    }
    Ok(())
}

/// The name of the image, as Compose calls it if it has built it.
fn image(project: &ComposeProject, name: &str, service: &Json) -> Option<String> {
    let built = || {
        // The first version of Compose joined names in another way.
        let [now, before] = ["-", "_"].map(|between| [&project.name, name].join(between));
        match Image::find(&now).is_err() && Image::find(&before).is_ok() {
            true => before,
            false => now,
        }
    };
    let given = text(&service["image"]);
    given.or_else(|| (!service["build"].is_null()).then(built))
}

/// A text or a number as text.
fn text(value: &Json) -> Option<String> {
    match value {
        Json::String(text) => Some(text.clone()),
        Json::Number(_) | Json::Bool(_) => Some(value.to_string()),
        _ => None,
    }
}

/// A list, or a single item in its place.
fn list(value: &Json) -> impl Iterator<Item = &Json> {
    let items = value
        .as_array()
        .map_or(std::slice::from_ref(value), Vec::as_slice);
    items.iter().filter(|item| !item.is_null())
}

/// The words of a command: a list, or a line in which quotes keep words together.
fn words(value: &Json) -> Option<Vec<String>> {
    match value {
        Json::String(line) => shlex::split(line),
        other => list(other).map(text).collect(),
    }
}

fn environment(project: &ComposeProject, service: &Json) -> Result<Json, String> {
    let mut all = Map::new();
    for file in list(&service["env_file"]) {
        let path = file["path"]
            .as_str()
            .or_else(|| file.as_str())
            .unwrap_or_default();
        let read = std::fs::read_to_string(project.folder.join(path));
        match read {
            Ok(file) => all.extend(entries(&file).map(|(name, value)| (name, json!(value)))),
            Err(_) if file["required"] == false => {}
            Err(e) => return Err(format!("{path}: {e}")),
        }
    }
    let of_project = |name: &str| project.variables.get(name).map(str::to_owned);
    let mut add = |name: &str, value: Option<String>| {
        if let Some(value) = value.or_else(|| of_project(name)) {
            all.insert(name.to_owned(), json!(value));
        }
    };
    match &service["environment"] {
        Json::Object(fields) => fields
            .iter()
            .for_each(|(name, value)| add(name, text(value))),
        lines => {
            for line in list(lines).filter_map(Json::as_str) {
                let (name, value) = line
                    .split_once('=')
                    .map_or((line, None), |(n, v)| (n, Some(v)));
                add(name, value.map(str::to_owned));
            }
        }
    }
    Ok(Json::Object(all))
}

/// The first TCP port at which the service listens, as it is published or exposed.
fn port(service: &Json) -> Option<u16> {
    let port = |given: &Json| {
        let given = match given {
            Json::Object(long) => text(long.get("target")?)?,
            short => text(short)?,
        };
        let given = given.strip_suffix("/tcp").unwrap_or(&given);
        given.rsplit(':').next()?.parse().ok()
    };
    let mut all = list(&service["ports"]).chain(list(&service["expose"]));
    all.find_map(port)
}

/// A volume as groups have it.
fn volume(project: &ComposeProject, volume: &Json) -> Option<String> {
    let (source, path, is_read_only) = match volume {
        Json::String(short) => {
            let (volume, mode) = match short.rsplit_once(':') {
                Some((volume, mode)) if !mode.contains('/') => (volume, mode),
                _ => (short.as_str(), ""),
            };
            let (source, path) = volume.split_once(':').unwrap_or(("", volume));
            (source, path, mode.split(',').any(|word| word == "ro"))
        }
        long => (
            long["source"].as_str().unwrap_or_default(),
            long["target"].as_str()?,
            long["read_only"] == true,
        ),
    };
    let source = match source {
        "" => return Some(path.to_owned()),
        source if source.starts_with('~') => {
            let home = project.variables.get("HOME").unwrap_or_default();
            source.replacen('~', home, 1)
        }
        source if source.starts_with(['/', '.']) => {
            project.folder.join(source).display().to_string()
        }
        // Several services find the same files there.
        name if project.volumes.get(name).is_some_and(|users| *users > 1) => {
            format!("{{{{data_dir}}}}/../../../volumes/{name}")
        }
        name => name.to_owned(),
    };
    let mode = if is_read_only { ":ro" } else { "" };
    Some(format!("{source}:{path}{mode}"))
}

/// The services that must be ready before this one.
fn needs(service: &Json) -> Result<Vec<&str>, String> {
    let Json::Object(conditions) = &service["depends_on"] else {
        return Ok(list(&service["depends_on"])
            .filter_map(Json::as_str)
            .collect());
    };
    let ends = |condition: &Json| condition["condition"] == "service_completed_successfully";
    match conditions.iter().find(|(_, condition)| ends(condition)) {
        Some((name, _)) => Err(format!(
            "it cannot be carried that `{name}` runs once and ends; run it at the start of another \
             service"
        )),
        None => Ok(conditions.keys().map(String::as_str).collect()),
    }
}

/// Other names of the service's containers.
fn aliases(service: &Json) -> Vec<String> {
    let names = ["container_name", "hostname"].map(|field| text(&service[field]));
    let networks = service["networks"].as_object().into_iter().flatten();
    let of_networks = networks.flat_map(|(_, network)| list(&network["aliases"]).filter_map(text));
    names.into_iter().flatten().chain(of_networks).collect()
}

/// How the health check shows that a node is ready; `None` leaves it to the image.
fn readiness(check: &Json) -> Option<Json> {
    if check["disable"] == true {
        return Some(json!("started"));
    }
    let command = match &check["test"] {
        Json::String(line) => Some(shell(line)),
        Json::Null => return None,
        words => healthcheck(&list(words).filter_map(text).collect::<Vec<_>>()),
    };
    Some(command.map_or(json!("started"), |command| json!({ "command": command })))
}
