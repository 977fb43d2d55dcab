//! Merges expanded Compose files and services, by the rules of the Compose specification.

use serde_json::{Value as Json, json};

/// Merges `other` into `base`. Both are the value at `path`.
///
/// Mappings are merged and lists are concatenated. [`remove_duplicates`] later lets an item replace
/// an earlier one with the same identity.
pub(super) fn merge(base: &mut Json, other: Json, path: &[&str]) -> Result<(), String> {
    let is_replaced = matches!(
        path,
        ["services", _, "command" | "entrypoint"]
            | ["services", _, "healthcheck", "test"]
            | ["services", _, "environment" | "ulimits", _]
    );
    match (base, other) {
        (base, other) if is_replaced => *base = other,
        (_, Json::Null) => {}
        (Json::Object(base), Json::Object(other)) => {
            for (key, value) in other {
                let path = [path, &[key.as_str()]].concat();
                merge(base.entry(&key).or_insert(Json::Null), value, &path)?;
            }
        }
        (Json::Array(base), Json::Array(other)) => match path {
            // The result depends on the version of Compose, unless the subnet stays the same.
            ["networks", _, "ipam", "config"] => match (&mut base[..], &other[..]) {
                ([base], [other]) if base["subnet"] == other["subnet"] => {
                    merge(base, other.clone(), path)?;
                }
                _ => return Err(format!("cannot merge `{}`", path.join("."))),
            },
            ["services", _, "extra_hosts"] => {
                let added: Vec<Json> = other.into_iter().filter(|it| !base.contains(it)).collect();
                base.extend(added);
            }
            _ => base.extend(other),
        },
        (base, other) => *base = other,
    }
    Ok(())
}

/// Adds the services and resources of an included project. Two projects may define the same name
/// only in the same way.
pub(super) fn import(model: &mut Json, included: Json) -> Result<(), String> {
    for section in [
        "services", "networks", "volumes", "secrets", "configs", "models",
    ] {
        for (name, definition) in included[section].as_object().into_iter().flatten() {
            let known = &mut model[section][name];
            if !known.is_null() && known != definition {
                return Err(format!("two included files define `{section}.{name}`"));
            }
            *known = definition.clone();
        }
    }
    Ok(())
}

/// Removes duplicates from the list under a service's `key`. The last item with an identity takes
/// the place of the first.
pub(super) fn remove_duplicates(key: &str, list: &mut Vec<Json>) {
    let identity = |item: &Json| match key {
        "volumes" => Some(item["target"].clone()),
        "env_file" => Some(item["path"].clone()),
        "secrets" | "configs" => Some(item.get("target").cloned().unwrap_or_else(|| {
            let directory = if key == "secrets" { "/run/secrets" } else { "" };
            json!(format!(
                "{directory}/{}",
                item["source"].as_str().unwrap_or_default()
            ))
        })),
        "ports" => {
            let address = item["host_ip"].as_str().unwrap_or("0.0.0.0");
            Some(json!([
                address,
                item["published"],
                item["target"],
                item["protocol"]
            ]))
        }
        "aliases" | "cap_add" | "cap_drop" | "dns" | "dns_opt" | "dns_search" | "expose"
        | "link_local_ips" | "links" | "profiles" | "tmpfs" => {
            Some(json!(item.as_str()?.split('=').next()))
        }
        _ => None,
    };
    let mut positions = std::collections::BTreeMap::new();
    for item in std::mem::take(list) {
        let position =
            identity(&item).map(|it| *positions.entry(it.to_string()).or_insert(list.len()));
        match position.and_then(|position| list.get_mut(position)) {
            Some(earlier) => *earlier = item,
            None => list.push(item),
        }
    }
}
