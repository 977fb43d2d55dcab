//! Expands the short forms in a Compose file, and makes its paths absolute.
//!
//! This happens before files are merged, so that merging sees only one form of each key. Defaults
//! are added later, since they must not override the values of an earlier file.

use std::path::Path;

use serde_json::{Map, Value as Json, json};

use super::syntax::{
    boolean, byte_size, duration, file_mode, integer, items, join_path, parse_ports, parse_volume,
    split_command, string, text_of,
};
use crate::custom::compose::locate::position_in;
use crate::custom::compose::variables::ComposeVariables;

/// Converts a value to its resolved form.
type Conversion = fn(&Json) -> Result<Json, String>;

/// Expands the services and resources of a file. Relative paths start at `directory`.
pub(super) fn expand_document(
    content: &mut Json,
    file: &Path,
    directory: &Path,
    variables: &ComposeVariables,
) -> Result<(), String> {
    let expander = KeyExpander {
        directory,
        variables,
    };
    for section in ["services", "networks", "volumes", "secrets", "configs"] {
        let definitions = match content.get_mut(section) {
            None | Some(Json::Null) => continue,
            Some(Json::Object(definitions)) => definitions,
            Some(_) => return Err(format!("{}: `{section}` must be a mapping", file.display())),
        };
        for (name, definition) in definitions {
            let fail = |key: &str, reason: &str| {
                let position = position_in(&[file.to_owned()], &[section, name, key]);
                format!("{position}: `{section}.{name}.{key}`: {reason}")
            };
            if definition.is_null() {
                *definition = json!({});
            }
            let keys = definition.as_object_mut();
            let keys = keys.ok_or_else(|| fail("*", "expected a mapping"))?;
            for (key, value) in keys.iter_mut().filter(|(_, value)| !value.is_null()) {
                let expanded = match section {
                    "services" => expander.expand_service_key(key, value),
                    _ => expander.expand_resource_key(key, value),
                };
                *value = expanded.map_err(|reason| fail(key, &reason))?;
            }
        }
    }
    Ok(())
}

struct KeyExpander<'a> {
    directory: &'a Path,
    variables: &'a ComposeVariables,
}

impl KeyExpander<'_> {
    fn expand_service_key(&self, key: &str, value: &Json) -> Result<Json, String> {
        match key {
            "command" | "entrypoint" => match value {
                Json::String(line) => Ok(json!(split_command(line)?)),
                words => each(words, string),
            },
            "environment" => {
                let mut environment = assignments(value)?;
                for (name, value) in environment.iter_mut().filter(|(_, it)| it.is_null()) {
                    *value = json!(self.variables.get(name));
                }
                Ok(Json::Object(environment))
            }
            "env_file" => each(value, |file| {
                let file = long_form(file, "path");
                let mut file = convert_fields(&file, &[("required", boolean)])?;
                file["path"] = self.absolute_path(&file["path"])?;
                Ok(file)
            }),
            "extends" => {
                let mut extends = long_form(value, "service");
                if let Some(file) = extends.get_mut("file") {
                    *file = self.absolute_path(file)?;
                }
                Ok(extends)
            }
            "volumes" => each(value, |volume| self.expand_volume(volume)),
            "build" => Ok(long_form(value, "context")),
            "annotations" | "labels" | "sysctls" => assignments(value).map(Json::Object),
            "cap_add" | "cap_drop" | "dns" | "dns_opt" | "dns_search" | "expose" | "group_add"
            | "links" | "profiles" | "tmpfs" | "volumes_from" => each(value, string),
            "container_name" | "domainname" | "hostname" | "image" | "network_mode" | "restart"
            | "stop_signal" | "user" | "working_dir" => string(value),
            "init" | "privileged" | "read_only" | "stdin_open" | "tty" | "use_api_socket" => {
                boolean(value)
            }
            "scale" => count(value),
            "shm_size" => byte_size(value),
            "stop_grace_period" => duration(value),
            "ports" => expand_ports(value),
            "extra_hosts" => expand_extra_hosts(value),
            "healthcheck" => expand_healthcheck(value),
            "secrets" | "configs" => each(value, |reference| {
                let fields: [(_, Conversion); 3] =
                    [("uid", string), ("gid", string), ("mode", file_mode)];
                convert_fields(&long_form(reference, "source"), &fields)
            }),
            "depends_on" => {
                let default = json!({ "condition": "service_started", "required": true });
                each_named(value, &default, |dependency| {
                    convert_fields(dependency, &[("required", boolean), ("restart", boolean)])
                })
            }
            "networks" => each_named(value, &Json::Null, |network| match network {
                Json::Null => Ok(Json::Null),
                _ => convert_fields(network, &[("priority", integer), ("gw_priority", integer)]),
            }),
            "ulimits" => each_named(value, &Json::Null, |limit| match limit {
                Json::Object(_) => convert_fields(limit, &[("soft", integer), ("hard", integer)]),
                single => integer(single),
            }),
            "deploy" => expand_deploy(value),
            _ => Ok(value.clone()),
        }
    }

    /// Expands a key of a top-level network, volume, secret or config.
    fn expand_resource_key(&self, key: &str, value: &Json) -> Result<Json, String> {
        match key {
            "file" => self.absolute_path(value),
            // The legacy form `external: { name: … }` is converted after merging.
            "external" if value.is_object() => Ok(value.clone()),
            "attachable" | "enable_ipv4" | "enable_ipv6" | "external" | "internal" => {
                boolean(value)
            }
            "driver_opts" | "labels" => assignments(value).map(Json::Object),
            _ => Ok(value.clone()),
        }
    }

    fn expand_volume(&self, volume: &Json) -> Result<Json, String> {
        let fields: [(_, Conversion); 4] = [
            ("read_only", boolean),
            ("bind", |it| {
                convert_fields(it, &[("create_host_path", boolean)])
            }),
            ("volume", |it| convert_fields(it, &[("nocopy", boolean)])),
            ("tmpfs", |it| {
                convert_fields(it, &[("size", byte_size), ("mode", integer)])
            }),
        ];
        let mut volume = match volume {
            Json::String(short) => parse_volume(short)?,
            long => convert_fields(long, &fields)?,
        };
        if volume["type"] == "bind" {
            volume["source"] = self.absolute_path(&volume["source"])?;
        }
        let target = join_path(Path::new(""), &text_of(&volume["target"])?);
        volume["target"] = json!(target.to_string_lossy());
        Ok(volume)
    }

    fn absolute_path(&self, path: &Json) -> Result<Json, String> {
        let path = text_of(path)?;
        let absolute = match path.strip_prefix('~') {
            Some(rest) => {
                let home = self
                    .variables
                    .get("HOME")
                    .ok_or("`~` needs HOME to be set")?;
                join_path(Path::new(home), rest.trim_start_matches('/'))
            }
            None if path.starts_with('/') => path.into(),
            None => join_path(self.directory, &path),
        };
        Ok(json!(absolute.to_string_lossy()))
    }
}

fn count(value: &Json) -> Result<Json, String> {
    let count = integer(value)?.as_u64();
    Ok(json!(count.ok_or("the number must not be negative")?))
}

/// Wraps a short form, which is the value of the long form's field `key`.
fn long_form(value: &Json, key: &str) -> Json {
    match value {
        Json::Object(_) => value.clone(),
        short => json!({ key: short }),
    }
}

fn each(list: &Json, convert: impl Fn(&Json) -> Result<Json, String>) -> Result<Json, String> {
    items(list).map(convert).collect()
}

/// Converts the values of a mapping. A list of names stands for a mapping to `default`.
fn each_named(value: &Json, default: &Json, convert: Conversion) -> Result<Json, String> {
    let entries: Result<Map<_, _>, String> = match value {
        Json::Object(entries) => (entries.iter())
            .map(|(name, value)| Ok((name.clone(), convert(value)?)))
            .collect(),
        names => items(names)
            .map(|name| Ok((text_of(name)?, default.clone())))
            .collect(),
    };
    entries.map(Json::Object)
}

/// Converts the given fields of a mapping, and keeps the others.
fn convert_fields(mapping: &Json, fields: &[(&str, Conversion)]) -> Result<Json, String> {
    let mut mapping = mapping.as_object().ok_or("expected a mapping")?.clone();
    mapping.retain(|key, value| !value.is_null() && !key.starts_with("x-"));
    for (key, convert) in fields {
        if let Some(value) = mapping.get_mut(*key) {
            *value = convert(value).map_err(|reason| format!("`{key}`: {reason}"))?;
        }
    }
    Ok(Json::Object(mapping))
}

/// Reads a mapping or a list of `NAME=VALUE`. A name without a value is mapped to `null`.
fn assignments(value: &Json) -> Result<Map<String, Json>, String> {
    if let Json::Object(entries) = value {
        let entries = entries.iter().map(|(name, value)| match value {
            Json::Null => Ok((name.clone(), Json::Null)),
            value => Ok((name.clone(), string(value)?)),
        });
        return entries.collect();
    }
    let entries = items(value).map(|line| {
        let line = text_of(line)?;
        Ok(match line.split_once('=') {
            Some((name, value)) => (name.to_owned(), json!(value)),
            None => (line, Json::Null),
        })
    });
    entries.collect()
}

fn expand_ports(value: &Json) -> Result<Json, String> {
    let mut ports = Vec::new();
    for port in items(value) {
        match port {
            Json::Object(_) => {
                let fields: [(_, Conversion); 2] = [("target", integer), ("published", string)];
                ports.push(convert_fields(port, &fields)?);
            }
            short => ports.extend(parse_ports(&text_of(short)?)?),
        }
    }
    for port in ports.iter_mut().filter_map(Json::as_object_mut) {
        port.retain(|_, value| *value != "");
        port.entry("mode").or_insert(json!("ingress"));
        port.entry("protocol").or_insert(json!("tcp"));
    }
    Ok(Json::Array(ports))
}

/// Converts all forms of `extra_hosts` to a list of `NAME=ADDRESS`.
fn expand_extra_hosts(value: &Json) -> Result<Json, String> {
    let mut hosts = Vec::new();
    let mut add = |name: &str, addresses: &str| {
        let addresses = addresses.split(',').map(|it| it.trim_matches(['[', ']']));
        hosts.extend(addresses.map(|address| format!("{name}={address}")));
    };
    if let Json::Object(entries) = value {
        for (name, addresses) in entries {
            for address in items(addresses) {
                add(name, &text_of(address)?);
            }
        }
    } else {
        for line in items(value) {
            let line = text_of(line)?;
            let parts = line.split_once('=').or(line.split_once(':'));
            let (name, addresses) = parts.ok_or("expected NAME=ADDRESS")?;
            add(name, addresses);
        }
    }
    Ok(json!(hosts))
}

fn expand_healthcheck(value: &Json) -> Result<Json, String> {
    let test: Conversion = |test| match test {
        Json::String(line) => Ok(json!(["CMD-SHELL", line])),
        words => each(words, string),
    };
    let fields: [(_, Conversion); 7] = [
        ("test", test),
        ("disable", boolean),
        ("retries", count),
        ("interval", duration),
        ("timeout", duration),
        ("start_period", duration),
        ("start_interval", duration),
    ];
    let check = convert_fields(value, &fields)?;
    let mut keys = check.as_object().into_iter().flat_map(Map::keys);
    match keys.find(|key| fields.iter().all(|(known, _)| known != key)) {
        Some(key) => Err(format!("unknown key `{key}`")),
        None => Ok(check),
    }
}

fn expand_deploy(value: &Json) -> Result<Json, String> {
    let policy: Conversion = |policy| {
        let fields: [(_, Conversion); 3] = [
            ("delay", duration),
            ("window", duration),
            ("max_attempts", count),
        ];
        convert_fields(policy, &fields)
    };
    let labels: Conversion = |labels| assignments(labels).map(Json::Object);
    let fields: [(_, Conversion); 3] = [
        ("restart_policy", policy),
        ("labels", labels),
        ("replicas", count),
    ];
    convert_fields(value, &fields)
}
