//! Every key of the Compose specification, and whether it is supported, ignored or refused.

use serde_json::Value as Json;

use self::KeySupport::{Ignored, Refused, RefusedUnless, Supported};

/// What Tribunal does with a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum KeySupport {
    /// The key has its meaning. The code that reads it refuses values that it cannot reproduce.
    Supported,
    /// The key has no effect, for this reason.
    Ignored(&'static str),
    /// A project with this key is refused, for this reason.
    Refused(&'static str),
    /// Like `Refused`, except for values that describe what Tribunal does anyway.
    RefusedUnless(&'static [&'static str], &'static str),
}

/// Each row has keys, separated by spaces, and their treatment.
type KeyTable = [(&'static str, KeySupport)];

const LIMITS: KeySupport = Ignored(
    "resource limits are not applied, so a run does not show that the service keeps within them",
);

const TOP_LEVEL: &KeyTable = &[
    (
        "configs include name networks secrets services volumes",
        Supported,
    ),
    ("version", Ignored("it is obsolete")),
    (
        "models",
        Ignored("a definition has no effect until a service uses it"),
    ),
];

const SERVICE: &KeyTable = &[
    (
        "command deploy entrypoint env_file environment extends image profiles scale user working_dir",
        Supported,
    ),
    (
        "cap_add cap_drop configs group_add init read_only secrets shm_size stdin_open sysctls \
         tmpfs tty ulimits volumes volumes_from",
        Supported,
    ),
    (
        "depends_on expose healthcheck ports restart stop_grace_period stop_signal",
        Supported,
    ),
    (
        "container_name dns dns_opt dns_search domainname extra_hosts hostname links network_mode \
         networks",
        Supported,
    ),
    (
        "build platform pull_policy pull_refresh_after",
        Ignored("the local image is used; get it with `docker compose build` or `pull`"),
    ),
    (
        "annotations label_file labels",
        Ignored("only the engine's API shows metadata"),
    ),
    (
        "attach logging",
        Ignored("output is kept in the run's directory"),
    ),
    ("develop", Ignored("only `docker compose watch` reads it")),
    (
        "blkio_config cgroup cgroup_parent cpu_count cpu_percent cpu_period cpu_quota \
         cpu_rt_period cpu_rt_runtime cpu_shares cpus cpuset mem_limit mem_reservation \
         mem_swappiness memswap_limit oom_kill_disable oom_score_adj pids_limit storage_opt",
        LIMITS,
    ),
    (
        "security_opt userns_mode",
        Ignored("the engine's security profiles and user mappings are not applied"),
    ),
    (
        "device_cgroup_rules devices gpus",
        Refused("nodes cannot use the devices of the host"),
    ),
    ("privileged", Refused("nodes must not modify the host")),
    (
        "pid",
        Refused("each node has its own PID namespace, so that it can fail alone"),
    ),
    (
        "ipc",
        RefusedUnless(
            &["private", "shareable"],
            "each node has its own IPC namespace",
        ),
    ),
    ("uts", Refused("each node has its own host name")),
    (
        "mac_address",
        Refused("the links between nodes have no hardware addresses"),
    ),
    (
        "external_links",
        Refused("containers of other projects cannot be reached"),
    ),
    (
        "use_api_socket",
        Refused("nodes cannot control the container engine"),
    ),
    (
        "post_start pre_start pre_stop",
        Refused(
            "hooks are not run; move the command to the entry point, or to a service that runs once",
        ),
    ),
    (
        "provider",
        Refused("a provider runs the service outside of a container"),
    ),
    (
        "models",
        Refused("models are served outside of the project's containers"),
    ),
    (
        "runtime",
        RefusedUnless(&["runc", "crun"], "nodes run as ordinary Linux containers"),
    ),
    (
        "isolation",
        RefusedUnless(&["default"], "Windows containers are not supported"),
    ),
    (
        "credential_spec",
        Refused("Windows containers are not supported"),
    ),
];

const DEPLOY: &KeyTable = &[
    ("replicas restart_policy", Supported),
    (
        "resources",
        Ignored("resource limits are not applied, and no GPU is reserved"),
    ),
    (
        "endpoint_mode labels placement rollback_config update_config",
        Ignored("only Swarm reads it"),
    ),
    (
        "mode",
        RefusedUnless(&["replicated", "global"], "only Swarm runs jobs"),
    ),
];

/// The keys of a project that are not simply supported.
#[derive(Debug, Default)]
pub(super) struct KeyReview {
    /// Keys with the reason why they have no effect.
    pub(super) ignored: Vec<(String, &'static str)>,
    /// Keys with the reason why the project cannot run.
    pub(super) refused: Vec<(String, String)>,
}

impl KeyReview {
    pub(super) fn of_top_level(model: &Json) -> Self {
        let mut review = Self::default();
        review.add_keys(TOP_LEVEL, "", model);
        review
    }

    pub(super) fn of_service(service: &Json) -> Self {
        let mut review = Self::default();
        review.add_keys(SERVICE, "", service);
        let deploy = &service["deploy"];
        review.add_keys(DEPLOY, "deploy.", deploy);
        review
    }

    fn add_keys(&mut self, table: &KeyTable, prefix: &str, mapping: &Json) {
        let entries = mapping.as_object().into_iter().flatten();
        for (key, value) in entries.filter(|(key, _)| !key.starts_with("x-")) {
            self.add_key(table, prefix, key, value);
        }
    }

    fn add_key(&mut self, table: &KeyTable, prefix: &str, key: &str, value: &Json) {
        let is_off = match value {
            Json::Null | Json::Bool(false) => true,
            Json::Array(items) => items.is_empty(),
            Json::Object(fields) => fields.is_empty(),
            _ => false,
        };
        let path = format!("{prefix}{key}");
        match find_support(table, key) {
            None => self.refused.push((path, "unknown key".into())),
            Some(Supported) => {}
            Some(_) if is_off => {}
            Some(Ignored(reason)) => self.ignored.push((path, reason)),
            Some(RefusedUnless(allowed, _)) if allowed.iter().any(|it| value == it) => {}
            Some(Refused(reason) | RefusedUnless(_, reason)) => {
                self.refused
                    .push((path, format!("not supported: {reason}")));
            }
        }
    }
}

fn find_support(table: &KeyTable, key: &str) -> Option<KeySupport> {
    let row = table
        .iter()
        .find(|(keys, _)| keys.split(' ').any(|it| it == key));
    row.map(|(_, support)| *support)
}

/// The keys of a service that Tribunal reads.
#[cfg(test)]
pub(super) fn supported_service_keys() -> impl Iterator<Item = &'static str> {
    let rows = SERVICE.iter().filter(|(_, support)| *support == Supported);
    rows.flat_map(|(keys, _)| keys.split(' '))
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTRODUCTION: &str = "# Compose keys

What Tribunal does with each key of the Compose specification. A *supported* key has its meaning in Compose; a value that cannot be reproduced is refused with the reason. `--dry-run` lists the *ignored* keys of your project. *Refused* and unknown keys stop it before anything starts, unless the suite leaves their service out with `groups: { NAME: { count: 0 } }`. Keys that begin with `x-` are yours. See also [Containers and Compose projects](../how-to/compose.md).

<!-- Generated from targets/src/custom/compose/keys.rs: UPDATE_SCHEMAS=1 cargo test --workspace schema:: -->
";

    fn render_page() -> String {
        let quoted = |words: &mut dyn Iterator<Item = &str>| {
            let words: Vec<String> = words.map(|word| format!("`{word}`")).collect();
            words.join(", ")
        };
        let mut page = INTRODUCTION.to_owned();
        for (title, table) in [
            ("Top level", TOP_LEVEL),
            ("Services", SERVICE),
            ("`deploy`", DEPLOY),
        ] {
            page += &format!("\n## {title}\n\n| keys | treatment |\n|---|---|\n");
            for (keys, support) in table {
                let treatment = match support {
                    Supported => "supported".to_owned(),
                    Ignored(reason) => format!("ignored: {reason}"),
                    Refused(reason) => format!("refused: {reason}"),
                    RefusedUnless(allowed, reason) => {
                        format!(
                            "refused, except {}: {reason}",
                            quoted(&mut allowed.iter().copied())
                        )
                    }
                };
                page += &format!("| {} | {treatment} |\n", quoted(&mut keys.split(' ')));
            }
        }
        page
    }

    mod schema {
        #[test]
        fn the_page_of_compose_keys_is_current() {
            let file = concat!(
                env!("CARGO_MANIFEST_DIR"),
                "/../docs/reference/compose-keys.md"
            );
            if std::env::var_os("UPDATE_SCHEMAS").is_some() {
                std::fs::write(file, super::render_page()).unwrap();
            }
            assert_eq!(std::fs::read_to_string(file).unwrap(), super::render_page());
        }
    }

    #[test]
    fn no_key_has_two_rows() {
        for table in [TOP_LEVEL, SERVICE, DEPLOY] {
            let keys: Vec<&str> = table.iter().flat_map(|(keys, _)| keys.split(' ')).collect();
            let distinct: std::collections::BTreeSet<_> = keys.iter().collect();
            assert_eq!(distinct.len(), keys.len());
        }
    }
}
