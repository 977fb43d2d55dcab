//! Converts a Compose service to a group of nodes.

use serde_json::{Map, Value as Json, json};
use tribunal_results::options::OptionError;

use super::project::ComposeProject;
use super::variables::parse_env_file;
use crate::custom::command::image::{Image, healthcheck, shell};

/// Fields that are ignored: settings that a run controls itself, and resource limits.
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
const SUPPORTED: [&str; 20] = [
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
/// Unsupported fields, each with a reason or a workaround.
const UNSUPPORTED: [(&str, &str); 12] = [
    ("configs", "mount the file as a volume"),
    ("device_cgroup_rules", "nodes cannot use host devices"),
    ("devices", "nodes cannot use host devices"),
    ("extends", "expand it with `docker compose config`"),
    (
        "external_links",
        "containers of other projects cannot be reached",
    ),
    ("gpus", "nodes cannot use host devices"),
    ("ipc", "each node has its own IPC namespace"),
    (
        "network_mode",
        "each node has a network of its own, so that its links can fail",
    ),
    ("pid", "each node has its own PID namespace"),
    ("privileged", "nodes must not modify the host"),
    ("secrets", "mount the file as a volume"),
    ("volumes_from", "list the volumes under `volumes`"),
];

/// Converts a Compose service to the options of a node group.
pub(super) fn service_to_group(
    project: &ComposeProject,
    name: &str,
    service: &Json,
) -> Result<Json, OptionError> {
    let refuse = |field: &str, reason: &str| project.field_error(name, field, reason);
    check_fields(project, name, service)?;
    let mut group = Map::new();
    let mut set = |option: &str, value: Json| drop(group.insert(option.to_owned(), value));
    set(
        "image",
        json!(
            image_name(project, name, service)
                .ok_or_else(|| refuse("image", "the service needs `image` or `build`"))?
        ),
    );
    for field in ["command", "entrypoint"] {
        if !service[field].is_null() {
            let words = split_command(&service[field])
                .ok_or_else(|| refuse(field, "a quote is not closed in the command line"))?;
            set(field, json!(words));
        }
    }
    set(
        "env",
        service_environment(project, service).map_err(|reason| refuse("env_file", &reason))?,
    );
    for (field, option) in [("user", "user"), ("working_dir", "working_dir")] {
        if let Some(text) = scalar_to_string(&service[field]) {
            set(option, json!(text));
        }
    }
    if let Some(signal) = scalar_to_string(&service["stop_signal"]) {
        set(
            "stop",
            json!({ "signal": signal.trim_start_matches("SIG") }),
        );
    }
    if let Some(port) = first_port(service) {
        set("port", json!(port));
    }
    let count = [&service["scale"], &service["deploy"]["replicas"]];
    if let Some(count) = count.into_iter().find(|count| count.is_u64()) {
        set("count", count.clone());
    }
    let volumes: Option<Vec<String>> = as_list(&service["volumes"])
        .map(|volume| convert_volume(project, volume))
        .chain(
            as_list(&service["tmpfs"])
                .map(|path| Some(scalar_to_string(path)?.split(':').next()?.to_owned())),
        )
        .collect();
    set(
        "volumes",
        json!(volumes.ok_or_else(|| refuse("volumes", "unknown volume syntax"))?),
    );
    set(
        "needs",
        json!(service_dependencies(service).map_err(|reason| refuse("depends_on", &reason))?),
    );
    set("aliases", json!(host_aliases(service)));
    if let Some(ready) = readiness_probe(&service["healthcheck"]) {
        set("ready", ready);
    }
    Ok(Json::Object(group))
}

/// Rejects the fields of a service that are unknown or not supported.
fn check_fields(project: &ComposeProject, name: &str, service: &Json) -> Result<(), OptionError> {
    let refuse = |field: &str, reason: &str| project.field_error(name, field, reason);
    let fields = service.as_object();
    let fields = fields.ok_or_else(|| refuse("image", "a service must be a mapping"))?;
    for (field, value) in fields {
        let reason = UNSUPPORTED.iter().find(|(refused, _)| refused == field);
        let is_off = value.is_null() || *value == json!(false);
        match reason {
            Some(_) if is_off => {}
            Some((_, advice)) => {
                return Err(refuse(
                    field,
                    &format!("this field is not supported; {advice}"),
                ));
            }
            None if field.starts_with("x-") => {}
            None if IGNORED.contains(&field.as_str()) || SUPPORTED.contains(&field.as_str()) => {}
            None => return Err(refuse(field, "there is no such field")),
        }
    }
    Ok(())
}

/// The service's image: the given name, or the name under which Compose builds it.
fn image_name(project: &ComposeProject, name: &str, service: &Json) -> Option<String> {
    let built = || {
        // Compose v1 joined the names with `_`; v2 uses `-`.
        let [current, legacy] = ["-", "_"].map(|separator| [&project.name, name].join(separator));
        match Image::find(&current).is_err() && Image::find(&legacy).is_ok() {
            true => legacy,
            false => current,
        }
    };
    let explicit = scalar_to_string(&service["image"]);
    explicit.or_else(|| (!service["build"].is_null()).then(built))
}

/// Converts a string, number or boolean to a string; `None` for any other value.
fn scalar_to_string(value: &Json) -> Option<String> {
    match value {
        Json::String(text) => Some(text.clone()),
        Json::Number(_) | Json::Bool(_) => Some(value.to_string()),
        _ => None,
    }
}

/// The items of a list. A single value counts as a list of one.
fn as_list(value: &Json) -> impl Iterator<Item = &Json> {
    let items = value
        .as_array()
        .map_or(std::slice::from_ref(value), Vec::as_slice);
    items.iter().filter(|item| !item.is_null())
}

/// The arguments of a command: a list, or a line that is split as a shell would.
fn split_command(value: &Json) -> Option<Vec<String>> {
    match value {
        Json::String(line) => shlex::split(line),
        other => as_list(other).map(scalar_to_string).collect(),
    }
}

fn service_environment(project: &ComposeProject, service: &Json) -> Result<Json, String> {
    let mut env = Map::new();
    for file in as_list(&service["env_file"]) {
        let path = file["path"]
            .as_str()
            .or_else(|| file.as_str())
            .unwrap_or_default();
        let read = std::fs::read_to_string(project.folder.join(path));
        match read {
            Ok(file) => env.extend(parse_env_file(&file).map(|(name, value)| (name, json!(value)))),
            Err(_) if file["required"] == false => {}
            Err(e) => return Err(format!("{path}: {e}")),
        }
    }
    let from_project = |name: &str| project.variables.get(name).map(str::to_owned);
    let mut add = |name: &str, value: Option<String>| {
        // A variable without a value is taken from the project's environment, as in Compose.
        if let Some(value) = value.or_else(|| from_project(name)) {
            env.insert(name.to_owned(), json!(value));
        }
    };
    // `environment` is applied last, so it overrides `env_file`.
    match &service["environment"] {
        Json::Object(fields) => fields
            .iter()
            .for_each(|(name, value)| add(name, scalar_to_string(value))),
        lines => {
            for line in as_list(lines).filter_map(Json::as_str) {
                let (name, value) = line
                    .split_once('=')
                    .map_or((line, None), |(n, v)| (n, Some(v)));
                add(name, value.map(str::to_owned));
            }
        }
    }
    Ok(Json::Object(env))
}

/// The container port of the service's first TCP entry in `ports` or `expose`.
fn first_port(service: &Json) -> Option<u16> {
    let port = |mapping: &Json| {
        let mapping = match mapping {
            Json::Object(long) => scalar_to_string(long.get("target")?)?,
            short => scalar_to_string(short)?,
        };
        let mapping = mapping.strip_suffix("/tcp").unwrap_or(&mapping);
        mapping.rsplit(':').next()?.parse().ok()
    };
    let mut ports = as_list(&service["ports"]).chain(as_list(&service["expose"]));
    ports.find_map(port)
}

/// Converts a volume to the syntax of the option `volumes`.
fn convert_volume(project: &ComposeProject, volume: &Json) -> Option<String> {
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
        // A volume that several services share is stored in the run's directory, not in the data
        // directory of one node.
        name if project.volumes.get(name).is_some_and(|users| *users > 1) => {
            format!("{{{{data_dir}}}}/../../../volumes/{name}")
        }
        name => name.to_owned(),
    };
    let mode = if is_read_only { ":ro" } else { "" };
    Some(format!("{source}:{path}{mode}"))
}

/// The services that must be ready before this one.
fn service_dependencies(service: &Json) -> Result<Vec<&str>, String> {
    let Json::Object(conditions) = &service["depends_on"] else {
        return Ok(as_list(&service["depends_on"])
            .filter_map(Json::as_str)
            .collect());
    };
    let is_one_shot = |condition: &Json| condition["condition"] == "service_completed_successfully";
    match conditions
        .iter()
        .find(|(_, condition)| is_one_shot(condition))
    {
        Some((name, _)) => Err(format!(
            "waiting for `{name}` to run once and exit is not supported; instead, run its \
             command at the start of another \
             service"
        )),
        None => Ok(conditions.keys().map(String::as_str).collect()),
    }
}

/// The additional host names of the service: its `container_name`, `hostname` and network aliases.
fn host_aliases(service: &Json) -> Vec<String> {
    let names = ["container_name", "hostname"].map(|field| scalar_to_string(&service[field]));
    let networks = service["networks"].as_object().into_iter().flatten();
    let network_aliases =
        networks.flat_map(|(_, network)| as_list(&network["aliases"]).filter_map(scalar_to_string));
    names.into_iter().flatten().chain(network_aliases).collect()
}

/// Converts a service's health check to a readiness probe. Returns `None` if the image's own health
/// check should be used.
fn readiness_probe(check: &Json) -> Option<Json> {
    if check["disable"] == true {
        return Some(json!("started"));
    }
    let command = match &check["test"] {
        Json::String(line) => Some(shell(line)),
        Json::Null => return None,
        words => healthcheck(
            &as_list(words)
                .filter_map(scalar_to_string)
                .collect::<Vec<_>>(),
        ),
    };
    Some(command.map_or(json!("started"), |command| json!({ "command": command })))
}
