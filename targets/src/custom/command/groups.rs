//! Groups of nodes that run different commands, such as a front end, a store and a cache.
//!
//! A node of the group `store` is called `store.n1`, so a node's name identifies its group.

use std::collections::BTreeSet;
use std::sync::Arc;

use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Map, Value as Json};
use tribunal_results::NodeId;
use tribunal_results::options::{OptionError, OptionsSchema, decode};

use super::checks::reject_variables;
use super::localhost::PER_NODE_OPTIONS;
pub use super::node_name::group_of;
use super::options::CommandOptions;
use super::settings::VariedSettings;
use super::template::dummy_node_spec;
use crate::node::service::Service;
use crate::target::dependency::{DependencyServer, ServerSettings};

/// The option in which the target `compose` passes the resolved project.
pub(crate) const COMPOSE_PROJECT: &str = "compose_project";
/// Options that all groups share.
const COMMON: [&str; 5] = ["advertises", "client", "groups", "install", "version"];
/// The fields of [`GroupOptions`].
const GROUP_OPTIONS: [&str; 6] = ["count", "needs", "nodes", "once", "settings", "system"];
/// The maximum number of nodes in a run.
pub(crate) const NODES_MAX: usize = 50;

/// Nodes that run the same command.
#[derive(Clone, Debug, Default)]
pub(super) struct CommandGroup {
    /// The group's name; `None` if the system has only one kind of node.
    pub(super) name: Option<String>,
    /// The number of nodes in the group; 0 means that the group has as many nodes as the run
    /// specifies.
    pub(super) count: usize,
    /// The names of the groups whose nodes must be ready before this group's nodes start.
    pub(super) needs: Vec<String>,
    /// The options of the group's nodes. Options that the group does not set are inherited from the
    /// target.
    pub(super) options: CommandOptions,
    /// The names of the options that the group sets itself.
    pub(super) own: Vec<String>,
    /// The settings of the Compose service that the group stands for.
    pub(super) service: Arc<Service>,
    /// Whether the group's command runs to completion, as a migration does.
    pub(super) runs_once: bool,
    /// The name of the ready-made server that runs instead of a command.
    pub(super) system: Option<String>,
    pub(super) settings: ServerSettings,
}

/// The options that describe a group itself, not its individual nodes.
#[derive(Deserialize, JsonSchema)]
#[serde(default)]
struct GroupOptions {
    /// The number of nodes in the group.
    #[serde(alias = "nodes")]
    count: usize,
    /// The groups that must be ready before this group's nodes start.
    needs: Vec<String>,
    /// Whether the command runs to completion, as a migration does.
    once: bool,
    /// A ready-made server to run instead of a command.
    #[schemars(extend("enum" = Json::from_iter(crate::DEPENDENCIES.iter().map(|server| Some(server.name)).chain([None]))))]
    system: Option<String>,
    /// The settings of the ready-made server, by the names that it uses.
    settings: ServerSettings,
}

impl Default for GroupOptions {
    fn default() -> Self {
        Self {
            count: 1,
            needs: Vec::new(),
            once: false,
            system: None,
            settings: ServerSettings::new(),
        }
    }
}

impl GroupOptions {
    /// Parses the options, and checks that they fit those that the group sets for its nodes.
    fn parse(options: Map<String, Json>, node_options: &[String]) -> Result<Self, OptionError> {
        let group: Self = decode(&Json::Object(options))?;
        let refuse = |path: &str, message: &str| Err(OptionError::new(path, message));
        if group.count == 0 {
            return refuse("count", "a group must have at least one node");
        }
        if group.count > 1 && (group.once || group.system.is_some()) {
            return refuse(
                "count",
                "a group with `system` or `once` has exactly one node; for several servers, give it a `command`",
            );
        }
        let Some(system) = &group.system else {
            if !group.settings.is_empty() {
                return refuse("settings", "this option requires `system`");
            }
            return Ok(group);
        };
        if crate::find_dependency(system).is_none() {
            let known: Vec<&str> = crate::DEPENDENCIES
                .iter()
                .map(|server| server.name)
                .collect();
            let known = known.join(", ");
            return refuse(
                "system",
                &format!("unknown system `{system}`; the systems are {known}"),
            );
        }
        if group.once {
            return refuse("once", "a group with `system` runs until the run ends");
        }
        if let Some(key) = node_options.iter().find(|key| *key != "crash") {
            return refuse(
                key,
                "a group with `system` takes only `settings`, `needs` and `crash`",
            );
        }
        for (name, value) in &group.settings {
            if value.is_null() || value.is_array() || value.is_object() {
                return refuse(
                    "settings",
                    &format!("`{name}` must be a string, number or boolean"),
                );
            }
            reject_variables("settings", value.as_str().unwrap_or_default())?;
        }
        Ok(group)
    }
}

/// Describes the options of the target `command`, as [`CommandGroup::read_all`] parses them.
pub(crate) fn options_schema() -> OptionsSchema {
    let options = OptionsSchema::of::<CommandOptions>();
    let group = OptionsSchema::of::<GroupOptions>().with_alias("count", "nodes");
    let group = group.merge(options.clone().without(&COMMON));
    let description = format!(
        "Groups of nodes that run different programs, by name. A group may also override the other \
         options of the target, except `{}`.",
        COMMON.join("`, `")
    );
    options
        .merge(OptionsSchema::of::<VariedSettings>())
        .with_entries("groups", &description, group)
}

impl CommandGroup {
    /// Parses the groups of a target, and sorts them so that each follows its dependencies.
    ///
    /// # Errors
    /// The first invalid option, with its path.
    pub(super) fn read_all(options: &Json) -> Result<Vec<Self>, OptionError> {
        let options = &VariedSettings::apply(options)?;
        let Some(groups) = options.get("groups") else {
            let options = CommandOptions::read(options)?;
            let group = Self {
                count: options.client_ports.len(),
                options,
                ..Self::default()
            };
            return check_all(vec![group], "client_ports");
        };
        let groups = groups.as_object().filter(|groups| !groups.is_empty());
        let groups = groups.ok_or_else(|| {
            let example = "expected a mapping such as {store: {command: [./store], count: 3}}";
            OptionError::new("groups", example)
        })?;
        let mut common = options.as_object().cloned().unwrap_or_default();
        common.remove("groups");
        let changing = groups.values().filter(|it| it.get("members").is_some());
        if common.contains_key("members") || changing.count() > 1 {
            let message = "put `members` into the one group whose members change";
            return Err(OptionError::new("groups", message));
        }
        if let Some(name) = PER_NODE_OPTIONS
            .iter()
            .find(|name| common.contains_key(**name))
        {
            let message = "put this option into the group whose nodes it lists";
            return Err(OptionError::new(*name, message));
        }
        let project = common.remove(COMPOSE_PROJECT);
        let groups = groups.iter().map(|(name, own)| {
            let path = format!("groups.{name}");
            check_group_name(name).map_err(|message| OptionError::new(&path, message))?;
            let own = own.as_object();
            let own = own.ok_or_else(|| {
                OptionError::new(&path, "expected a mapping with `command` or `system`")
            })?;
            let mut group = Self::parse_group(name, own, &common)?;
            if let Some(project) = &project {
                // The target `compose` has already reported refusals, with their lines.
                let refused = |_| OptionError::new(&path, "the service is not supported");
                group.service = Arc::new(Service::read(project, name).map_err(refused)?);
            }
            Ok(group)
        });
        let mut groups = sort_by_dependencies(groups.collect::<Result<_, OptionError>>()?)?;
        disable_postgres_tls(&mut groups);
        check_all(groups, "groups")
    }

    fn parse_group(
        name: &str,
        group_options: &Map<String, Json>,
        common: &Map<String, Json>,
    ) -> Result<Self, OptionError> {
        let path = format!("groups.{name}");
        if let Some(shared) = group_options
            .keys()
            .find(|key| COMMON.contains(&key.as_str()))
        {
            let message = "this option applies to all groups and cannot be set for one: put it \
                next to `groups`";
            return Err(OptionError::new(format!("{path}.{shared}"), message));
        }
        let (group, node_options): (Map<String, Json>, Map<String, Json>) = group_options
            .clone()
            .into_iter()
            .partition(|(key, _)| GROUP_OPTIONS.contains(&key.as_str()));
        let own: Vec<String> = node_options.keys().cloned().collect();
        let group = GroupOptions::parse(group, &own)
            .map_err(|error| OptionError::new(format!("{path}.{}", error.path), error.message))?;
        let mut merged = common.clone();
        if group.system.is_some() {
            // The other options describe the user's programs. The server replaces the command.
            merged.retain(|key, _| COMMON.contains(&key.as_str()));
            merged.insert("command".into(), Json::from(vec!["/bin/sh"]));
        }
        if group.once {
            merged.remove("restart");
        }
        // A group's option replaces the shared one entirely; mappings are not merged.
        merged.extend(node_options);
        let locate = |error| prefix_group_path(name, &own, error);
        let options = CommandOptions::read(&merged.into()).map_err(locate)?;
        let count = match options.client_ports.len() {
            0 => group.count,
            ports if !group.once && [1, ports].contains(&group.count) => ports,
            _ => {
                let message =
                    "the group has one server for each port: leave out `count` and `once`";
                return Err(OptionError::new(format!("{path}.client_ports"), message));
            }
        };
        Ok(Self {
            name: Some(name.to_owned()),
            count,
            needs: group.needs,
            options,
            own,
            service: Arc::default(),
            runs_once: group.once,
            system: group.system,
            settings: group.settings,
        })
    }

    /// The ready-made server that the group runs, if it has `system`.
    pub(super) fn server(&self) -> Option<&'static DependencyServer> {
        crate::find_dependency(self.system.as_deref()?)
    }

    /// The names of its nodes.
    pub(super) fn nodes(&self) -> impl Iterator<Item = String> + '_ {
        let group = self.name.as_deref().unwrap_or_default();
        (1..=self.count).map(move |n| format!("{group}.n{n}"))
    }

    /// The position of one of its nodes, counted from 0.
    pub(super) fn ordinal_of(node: &str) -> Option<usize> {
        let (_, number) = node.rsplit_once('n')?;
        number.parse::<usize>().ok()?.checked_sub(1)
    }

    /// Whether the node belongs to this group.
    pub(super) fn has(&self, node: &str) -> bool {
        self.name.as_deref() == group_of(node) || self.name.is_none()
    }

    /// Validates the group's options for a cluster of these nodes.
    ///
    /// # Errors
    /// The first invalid option, with its path.
    pub(super) fn check(&self, nodes: &[NodeId]) -> Result<(), OptionError> {
        let Some(node) = nodes.iter().find(|node| self.has(node)) else {
            return self.options.check(nodes);
        };
        let checked = self.options.check_for_node(&dummy_node_spec(node, nodes));
        let name = self.name.as_deref();
        checked.map_err(|error| match name {
            Some(name) => prefix_group_path(name, &self.own, error),
            None => error,
        })
    }
}

/// Checks the groups as a whole. `path` is the option that determines the number of nodes.
fn check_all(groups: Vec<CommandGroup>, path: &str) -> Result<Vec<CommandGroup>, OptionError> {
    let count: usize = groups.iter().map(|group| group.count).sum();
    if count > NODES_MAX {
        let message = format!("{count} nodes are too many: a run has at most {NODES_MAX}");
        return Err(OptionError::new(path, message));
    }
    let ports = groups.iter().flat_map(|group| &group.options.client_ports);
    let mut seen = BTreeSet::new();
    if let Some(port) = ports.into_iter().find(|port| !seen.insert(**port)) {
        let message = format!("two groups have the client port {port}");
        return Err(OptionError::new(path, message));
    }
    Ok(groups)
}

/// Tells programs that a ready-made PostgreSQL has no TLS, which Go's lib/pq requires by default. The
/// URL cannot say so, since suites append their own parameters to it.
fn disable_postgres_tls(groups: &mut [CommandGroup]) {
    let mut servers = groups
        .iter()
        .filter(|group| group.system.as_deref() == Some("postgres"))
        .peekable();
    if servers.peek().is_none() || servers.any(|group| group.settings.contains_key("ssl")) {
        return;
    }
    for group in groups {
        let CommandOptions { env, client, .. } = &mut group.options;
        let program = group.system.is_none().then_some(env);
        let adapter = client.adapter.is_some().then_some(&mut client.env);
        for env in program.into_iter().chain(adapter) {
            env.entry("PGSSLMODE".into())
                .or_insert_with(|| "disable".into());
        }
    }
}

/// Rewrites the option path in `error` so that it points to where the suite sets the option: inside
/// the group if the option is one of the group's `own`, and otherwise at the top level.
fn prefix_group_path(group: &str, own: &[String], error: OptionError) -> OptionError {
    let key = error.path.split(['.', '[']).next().unwrap_or_default();
    let path = match error.path.as_str() {
        "" => format!("groups.{group}"),
        path if own.iter().any(|own| own == key) => format!("groups.{group}.{path}"),
        path => path.to_owned(),
    };
    OptionError::new(path, error.message)
}

/// Accepts the names that Compose allows for services, except those that mean a directory.
fn check_group_name(name: &str) -> Result<(), String> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    match name.chars().all(is_allowed) && name.chars().any(|c| c != '.') {
        true => Ok(()),
        false => Err("a group name consists of letters, digits, `-`, `_` and `.`".into()),
    }
}

/// Sorts the groups topologically, so that each follows the groups that it needs.
fn sort_by_dependencies(
    mut remaining: Vec<CommandGroup>,
) -> Result<Vec<CommandGroup>, OptionError> {
    let names: Vec<String> = remaining
        .iter()
        .filter_map(|group| group.name.clone())
        .collect();
    let needs_path = |group: &CommandGroup| {
        format!("groups.{}.needs", group.name.as_deref().unwrap_or_default())
    };
    let mut sorted: Vec<CommandGroup> = Vec::new();
    while !remaining.is_empty() {
        let is_sorted =
            |name: &String| sorted.iter().any(|group| group.name.as_ref() == Some(name));
        let next = remaining
            .iter()
            .position(|group| group.needs.iter().all(is_sorted));
        let Some(next) = next else {
            // No group can start: a dependency is either unknown or part of a cycle.
            let unknown = remaining.iter().find_map(|group| {
                let unknown = group.needs.iter().find(|name| !names.contains(name))?;
                Some((group, unknown))
            });
            return Err(match unknown {
                Some((group, name)) => {
                    let known = names.join(", ");
                    OptionError::new(
                        needs_path(group),
                        format!("no group `{name}`; the groups are {known}"),
                    )
                }
                None => OptionError::new(
                    needs_path(&remaining[0]),
                    "dependency cycle: the groups need each other",
                ),
            });
        };
        sorted.push(remaining.remove(next));
    }
    Ok(sorted)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::node::table_rows;

    fn read(groups: &Json) -> Result<Vec<CommandGroup>, OptionError> {
        let groups = CommandGroup::read_all(&json!({
            "groups": groups,
            "env": { "ZONE": "a" },
            "client": { "adapter": ["sh"] },
        }))?;
        let nodes = groups.iter().flat_map(CommandGroup::nodes);
        let nodes: Vec<NodeId> = nodes.map(|name| name.as_str().into()).collect();
        groups.iter().try_for_each(|group| group.check(&nodes))?;
        Ok(groups)
    }

    #[test]
    fn groups_start_after_their_dependencies_and_inherit_options() {
        let groups = read(&json!({
            "api": { "command": ["sh", "{{store}}", "{{cache.addr}}"], "count": 2, "needs": ["store"] },
            "cache": { "command": ["sh"], "env": {} },
            "store": { "command": ["sh", "{{peers}}"], "nodes": 3, "needs": ["cache"] },
        }));
        let groups = groups.unwrap();
        let nodes: Vec<String> = groups.iter().flat_map(CommandGroup::nodes).collect();
        let expected = "cache.n1 store.n1 store.n2 store.n3 api.n1 api.n2";
        assert_eq!(nodes.join(" "), expected);
        let zones = groups.iter().map(|group| group.options.env.len());
        assert_eq!(zones.collect::<Vec<_>>(), [0, 1, 1]);
    }

    #[test]
    fn a_system_group_neither_inherits_nor_takes_the_options_of_programs() {
        for server in crate::DEPENDENCIES {
            let groups = read(&json!({ "db": { "system": server.name } })).unwrap();
            assert!(groups[0].options.env.is_empty());
            for (key, value) in [
                ("command", json!(["sh"])),
                ("once", json!(true)),
                ("settings", json!({ "a": [] })),
            ] {
                let error = read(&json!({ "db": { "system": server.name, key: value } }));
                assert_eq!(error.unwrap_err().path, format!("groups.db.{key}"));
            }
        }
    }

    #[test]
    fn errors_in_a_group_have_their_path() {
        let table = r#"
            {} | groups | a mapping
            { "api": {} } | groups.api | command
            { "api": { "command": ["sh"], "count": 0 } } | groups.api.count | one node
            { "api": { "command": ["sh"], "count": 51 } } | groups | at most 50
            { "api": { "command": ["sh", "{{stor}}"] } } | groups.api.command[1] | unknown
            { "api": { "command": ["sh"], "client": {} } } | groups.api.client | all groups
            { "api": { "command": ["sh"], "needs": ["b"] } } | groups.api.needs | no group `b`
            { "api": { "command": ["sh"], "needs": ["api"] } } | groups.api.needs | each other
            { "api": { "command": ["sh"], "restart": "often" } } | groups.api.restart | on-failure
            { "api": { "command": ["sh"], "restart": ["always"] } } | groups.api.restart | on-failure
            { "api": { "command": ["sh"], "durable_setup": 1 } } | groups.api.durable_setup | expected a boolean
            { "db": { "system": "oracle" } } | groups.db.system | unknown system
            { "db": { "system": "redis", "count": 2 } } | groups.db.count | exactly one
            { "job": { "command": ["sh"], "once": true, "count": 2 } } | groups.job.count | exactly one
            { "api": { "command": ["sh"], "settings": { "a": 1 } } } | groups.api.settings | `system`
            { "..": { "command": ["sh"] } } | groups... | letters
            { "A b": { "command": ["sh"] } } | groups.A b | letters"#;
        for [groups, path, words] in table_rows(table) {
            let error = read(&serde_json::from_str(groups).unwrap()).unwrap_err();
            assert_eq!(error.path, path, "{error:?}");
            assert!(error.message.contains(words), "{error:?}");
        }
    }
}
