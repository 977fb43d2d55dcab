//! Completes a merged project: applies profiles, environment files, implied values and defaults.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde_json::{Map, Value as Json, json};

use super::merge::remove_duplicates;
use super::syntax::items;
use crate::custom::compose::variables::{ComposeVariables, read_text};

pub(super) fn finish_project(
    model: &mut Json,
    variables: &ComposeVariables,
    profiles: &[String],
) -> Result<(), String> {
    let listed = variables.get("COMPOSE_PROFILES").unwrap_or_default();
    let active: Vec<&str> = match profiles {
        [] => listed.split(',').map(str::trim).collect(),
        given => given.iter().map(String::as_str).collect(),
    };
    let mut services = model["services"].as_object().cloned().unwrap_or_default();
    services.retain(|_, service| {
        let mut own = items(&service["profiles"])
            .filter_map(Json::as_str)
            .peekable();
        own.peek().is_none() || active.contains(&"*") || own.any(|it| active.contains(&it))
    });
    let names: Vec<String> = services.keys().cloned().collect();
    for (name, service) in &mut services {
        let finished = finish_service(service, variables, &names);
        finished.map_err(|reason| format!("service `{name}`: {reason}"))?;
    }
    for section in ["networks", "volumes", "secrets", "configs"] {
        let used = services.values().flat_map(|it| references(it, section));
        let mut resources = Map::new();
        for name in used.collect::<BTreeSet<_>>() {
            resources.insert(name.to_owned(), finish_resource(model, section, name)?);
        }
        model[section] = Json::Object(resources);
    }
    model["services"] = Json::Object(services);
    omit_empty(model, &[]);
    Ok(())
}

fn finish_service(
    service: &mut Json,
    variables: &ComposeVariables,
    enabled: &[String],
) -> Result<(), String> {
    remove_all_duplicates(service);
    service["environment"] = resolve_environment(service, variables)?;
    service["env_file"] = Json::Null;
    omit_empty(service, &["command", "entrypoint", "init", "build"]);
    for key in ["command", "entrypoint"] {
        service[key] = service[key].take();
    }
    let counts = [&service["scale"], &service["deploy"]["replicas"]].map(Json::as_u64);
    if matches!(counts, [Some(scale), Some(replicas)] if scale != replicas) {
        return Err("`scale` and `deploy.replicas` differ".into());
    }
    if service["network_mode"].is_null() && service["networks"].is_null() {
        service["networks"] = json!({ "default": null });
    }
    for (_, network) in entries_mut(service, "networks") {
        remove_all_duplicates(network);
        omit_empty(network, &[]);
    }
    for volume in items_mut(service, "volumes") {
        omit_empty(volume, &["bind", "volume", "tmpfs"]);
        if let Some(Json::Object(bind)) = volume.get_mut("bind") {
            bind.retain(|key, value| key != "create_host_path" || *value != true);
        }
        if let Some(options) = volume.get_mut("volume") {
            omit_empty(options, &[]);
        }
    }
    for secret in items_mut(service, "secrets").filter(|it| it["target"].is_null()) {
        let source = secret["source"].as_str().unwrap_or_default();
        secret["target"] = json!(format!("/run/secrets/{source}"));
    }
    if let Some(Json::Array(hosts)) = service.get_mut("extra_hosts") {
        hosts.sort_by(|a, b| a.as_str().cmp(&b.as_str()));
    }
    if let Some(Json::Object(check)) = service.get_mut("healthcheck") {
        check.retain(|_, value| *value != false);
    }
    add_implied_dependencies(service);
    for (name, dependency) in entries_mut(service, "depends_on") {
        omit_empty(dependency, &["required"]);
        dependency["required"] = json!(dependency["required"] != false);
        if dependency["required"] == true && !enabled.contains(name) {
            return Err(format!(
                "it depends on `{name}`, which is undefined or in an inactive profile"
            ));
        }
    }
    Ok(())
}

fn remove_all_duplicates(mapping: &mut Json) {
    for (key, value) in mapping.as_object_mut().into_iter().flatten() {
        if let Json::Array(list) = value {
            remove_duplicates(key, list);
        }
    }
}

/// Combines `env_file` and `environment`, which takes precedence.
fn resolve_environment(service: &Json, variables: &ComposeVariables) -> Result<Json, String> {
    let own = service["environment"]
        .as_object()
        .cloned()
        .unwrap_or_default();
    let mut scope = variables.clone();
    for (name, value) in &own {
        if let Some(value) = value.as_str() {
            scope.0.entry(name.clone()).or_insert(value.to_owned());
        }
    }
    let mut values = BTreeMap::new();
    for file in items(&service["env_file"]) {
        let path = Path::new(file["path"].as_str().unwrap_or_default());
        match file["format"].as_str() {
            _ if file["required"] == false && !path.exists() => {}
            None => scope.read_env_file(path, &mut values)?,
            Some("raw") => {
                let text = read_text(path)?;
                let lines = text.lines().map(str::trim_start);
                for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
                    let assignment = line
                        .split_once('=')
                        .or_else(|| Some((line, scope.get(line)?)));
                    values.extend(
                        assignment.map(|(name, value)| (name.to_owned(), value.to_owned())),
                    );
                }
            }
            Some(format) => return Err(format!("unknown format `{format}` in `env_file`")),
        }
    }
    let values = values.into_iter().map(|(name, value)| (name, json!(value)));
    Ok(Json::Object(values.chain(own).collect()))
}

/// A service depends on those that it links to, or whose namespaces or volumes it shares.
fn add_implied_dependencies(service: &mut Json) {
    let mut implied = Vec::new();
    for key in ["links", "network_mode", "ipc", "pid", "volumes_from"] {
        for reference in items(&service[key]).filter_map(Json::as_str) {
            let name = match key {
                "volumes_from" if reference.starts_with("container:") => None,
                "links" | "volumes_from" => reference.split(':').next(),
                _ => reference.strip_prefix("service:"),
            };
            implied.extend(name.map(|name| (name.to_owned(), key != "volumes_from")));
        }
    }
    for (name, restart) in implied {
        let dependency = &mut service["depends_on"][name];
        if dependency.is_null() {
            *dependency = json!({ "condition": "service_started", "restart": restart });
        }
    }
}

/// The names of the top-level resources of one kind that a service uses.
fn references<'a>(service: &'a Json, section: &str) -> Vec<&'a str> {
    match &service[section] {
        Json::Object(networks) => networks.keys().map(String::as_str).collect(),
        list => items(list)
            .filter(|item| section != "volumes" || item["type"] == "volume")
            .filter_map(|item| item["source"].as_str())
            .collect(),
    }
}

fn finish_resource(model: &Json, section: &str, name: &str) -> Result<Json, String> {
    let mut resource = match model[section].get(name) {
        Some(resource) => resource.clone(),
        None if matches!(section, "networks" | "volumes") => json!({}),
        None => return Err(format!("`{section}.{name}` is used, but not defined")),
    };
    if resource["external"].is_object() {
        if let Some(name) = resource["external"].get("name").cloned() {
            resource["name"] = name;
        }
        resource["external"] = json!(true);
    }
    omit_empty(&mut resource, &["enable_ipv4", "enable_ipv6"]);
    if resource["name"].is_null() {
        resource["name"] = json!(match resource["external"] == true {
            true => name.to_owned(),
            false => format!("{}_{name}", model["name"].as_str().unwrap_or_default()),
        });
    }
    if section == "networks" && resource["ipam"].is_null() {
        resource["ipam"] = json!({});
    }
    Ok(resource)
}

/// Removes the null, false and empty fields of a mapping, as Compose does when it prints JSON. The
/// fields in `significant` are removed only if they are null.
fn omit_empty(mapping: &mut Json, significant: &[&str]) {
    let Json::Object(fields) = mapping else {
        return;
    };
    fields.retain(|key, value| match value {
        Json::Null => false,
        _ if significant.contains(&key.as_str()) => true,
        Json::Bool(value) => *value,
        Json::String(text) => !text.is_empty(),
        Json::Array(items) => !items.is_empty(),
        Json::Object(fields) => !fields.is_empty(),
        Json::Number(_) => true,
    });
}

fn items_mut<'a>(service: &'a mut Json, key: &str) -> impl Iterator<Item = &'a mut Json> {
    let list = service.get_mut(key).and_then(Json::as_array_mut);
    list.into_iter().flatten()
}

fn entries_mut<'a>(
    service: &'a mut Json,
    key: &str,
) -> impl Iterator<Item = (&'a String, &'a mut Json)> {
    let mapping = service.get_mut(key).and_then(Json::as_object_mut);
    mapping.into_iter().flatten()
}
