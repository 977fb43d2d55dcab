//! Ranks the services of a project by how likely clients are to access them.

use std::path::Path;

use serde_json::Value as Json;

use super::project::{ProjectSource, replicas};

/// Words in the names of services and images that store data for an application.
const STORES: &str = "cassandra clickhouse cockroach couchdb database db elasticsearch etcd kafka \
    mariadb memcached minio mongo mongodb mssql mysql nats opensearch pgbouncer postgis postgres \
    postgresql rabbitmq redis redpanda valkey zookeeper";
/// The standard ports of such services.
const STORE_PORTS: [u64; 10] = [1433, 2181, 2379, 3306, 5432, 5672, 6379, 9092, 11211, 27017];
/// Words in the names of tools for developers and operators.
const TOOLS: &str = "adminer commander dashboard exporter flower grafana jaeger kibana mailcatcher \
    mailhog mailpit pgadmin pgadmin4 phpmyadmin portainer prometheus";

/// The services of the project of a Compose file, with the likeliest one for clients first.
///
/// # Errors
/// The project cannot be resolved.
pub fn client_candidates(file: &Path) -> Result<Vec<String>, String> {
    let project = ProjectSource::from_file(file, Vec::new())?.resolve()?;
    Ok(rank_services(&project.model))
}

fn rank_services(model: &Json) -> Vec<String> {
    let services = || model["services"].as_object().into_iter().flatten();
    let mut ranked: Vec<_> = services().filter(|(_, it)| replicas(it) > 0).collect();
    // The criteria are in order of importance, and `false` sorts first.
    ranked.sort_by_cached_key(|(name, service)| {
        let image = service["image"].as_str().unwrap_or_default();
        let image = image.rsplit('/').next().and_then(|it| it.split(':').next());
        let names = format!("{name} {}", image.unwrap_or_default()).to_lowercase();
        let is_one_of = |known: &str| {
            let mut words = names.split(|c: char| !c.is_ascii_alphanumeric());
            words.any(|word| known.split(' ').any(|it| it == word))
        };
        let ports = service["ports"].as_array().into_iter().flatten();
        let ports: Vec<u64> = ports.filter_map(|port| port["target"].as_u64()).collect();
        let is_store = is_one_of(STORES) || ports.iter().any(|it| STORE_PORTS.contains(it));
        let is_needed = services().any(|(_, other)| other["depends_on"].get(name).is_some());
        (
            ports.is_empty() && service["expose"].is_null(),
            is_one_of(TOOLS) || names.contains("mongo-express"),
            is_store,
            ports.is_empty(),
            is_needed,
            service["build"].is_null(),
            service["depends_on"].is_null(),
        )
    });
    ranked.into_iter().map(|(name, _)| name.clone()).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_front_end_ranks_before_stores_tools_and_workers() {
        let ports = |port: u16| json!([{ "target": port }]);
        let model = json!({ "services": {
            "adminer": { "ports": ports(8080), "depends_on": { "main": {} } },
            "api": { "ports": ports(8000), "depends_on": { "main": {} } },
            "main": { "image": "library/postgres:16", "ports": ports(1) },
            "off": { "ports": ports(80), "scale": 0 },
            "web": { "ports": ports(80), "depends_on": { "api": {} } },
            "worker": { "build": {} },
        } });
        assert_eq!(
            rank_services(&model),
            ["web", "api", "main", "adminer", "worker"]
        );
    }
}
