//! Groups of nodes that run different commands, such as a front end, a store and a cache.
//!
//! A node of the group `store` is called `store.n1`. So the names alone tell who belongs together.

use serde::Deserialize;
use serde_json::{Map, Value as Json};
use tribunal_results::NodeId;
use tribunal_results::options::{OptionError, decode};

use super::options::Options;
use super::template::{FIRST_WORDS, specimen_of};

/// Options that all groups share.
const COMMON: [&str; 5] = ["advertises", "client", "groups", "install", "version"];
/// Words that faults understand otherwise.
const OF_FAULTS: [&str; 9] = [
    "all",
    "clients",
    "followers",
    "holder",
    "leader",
    "majority",
    "minority",
    "one",
    "random",
];
/// The most nodes of a run.
const NODES_MAX: usize = 50;

/// Nodes that run the same command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeGroup {
    /// Its name; `None` if the system has only one kind of node.
    pub name: Option<String>,
    /// How many nodes it has; 0 if the run decides.
    pub count: usize,
    /// The groups that must be ready before it starts.
    pub needs: Vec<String>,
    /// The options of its nodes: its own, and those of the target for what it does not say.
    pub options: Options,
    /// The names of its own options.
    own: Vec<String>,
}

/// What a group says besides the options of its nodes.
#[derive(Deserialize)]
#[serde(default)]
struct GroupSize {
    #[serde(alias = "nodes")]
    count: usize,
    needs: Vec<String>,
}

impl Default for GroupSize {
    fn default() -> Self {
        Self {
            count: 1,
            needs: Vec::new(),
        }
    }
}

/// The group of a node, by its name.
pub fn group_of(node: &str) -> Option<&str> {
    node.rsplit_once('.').map(|(group, _)| group)
}

impl NodeGroup {
    /// Reads the groups of a target, each after those that it needs.
    ///
    /// # Errors
    /// The path and nature of the first wrong option.
    pub fn read_all(options: &Json) -> Result<Vec<Self>, OptionError> {
        let Some(groups) = options.get("groups") else {
            return Ok(vec![Self {
                name: None,
                count: 0,
                needs: Vec::new(),
                options: Options::read(options)?,
                own: Vec::new(),
            }]);
        };
        let groups = groups.as_object().filter(|groups| !groups.is_empty());
        let groups = groups.ok_or_else(|| {
            let example = "a mapping such as {store: {command: [./store], count: 3}}";
            OptionError::new("groups", example)
        })?;
        let mut common = options.as_object().cloned().unwrap_or_default();
        common.remove("groups");
        let groups = groups.iter().map(|(name, own)| {
            let path = format!("groups.{name}");
            check_name(name).map_err(|why| OptionError::new(&path, why))?;
            let own = own.as_object();
            let own = own.ok_or_else(|| OptionError::new(&path, "a mapping with `command`"))?;
            Self::read(name, own, &common)
        });
        let groups = in_order(groups.collect::<Result<_, _>>()?)?;
        match groups.iter().map(|group| group.count).sum::<usize>() {
            ..=NODES_MAX => Ok(groups),
            count => {
                let why = format!("{count} nodes are too many: a run has at most {NODES_MAX}");
                Err(OptionError::new("groups", why))
            }
        }
    }

    fn read(
        name: &str,
        own: &Map<String, Json>,
        common: &Map<String, Json>,
    ) -> Result<Self, OptionError> {
        let path = format!("groups.{name}");
        if let Some(wrong) = own.keys().find(|key| COMMON.contains(&key.as_str())) {
            let why = "all groups share this: write it beside `groups`";
            return Err(OptionError::new(format!("{path}.{wrong}"), why));
        }
        if own.contains_key("members") || common.contains_key("members") {
            let why = "members of groups cannot be changed while they run";
            return Err(OptionError::new(path, why));
        }
        let is_size = |key: &str| matches!(key, "count" | "nodes" | "needs");
        let (size, mut all) = (own.clone(), common.clone());
        let size = size.into_iter().filter(|(key, _)| is_size(key)).collect();
        let size: GroupSize = decode(&Json::Object(size))
            .map_err(|error| OptionError::new(format!("{path}.{}", error.path), error.message))?;
        if size.count == 0 {
            let why = "a group has at least one node";
            return Err(OptionError::new(format!("{path}.count"), why));
        }
        let own = own.iter().filter(|(key, _)| !is_size(key));
        let own: Vec<String> = own
            .map(|(key, value)| {
                all.insert(key.clone(), value.clone());
                key.clone()
            })
            .collect();
        let within = |error| named(name, &own, error);
        Ok(Self {
            name: Some(name.to_owned()),
            count: size.count,
            needs: size.needs,
            options: Options::read(&Json::Object(all)).map_err(within)?,
            own,
        })
    }

    /// The names of its nodes.
    pub fn nodes(&self) -> impl Iterator<Item = String> + '_ {
        let group = self.name.as_deref().unwrap_or_default();
        (1..=self.count).map(move |n| format!("{group}.n{n}"))
    }

    /// Whether a node belongs to it.
    pub fn has(&self, node: &str) -> bool {
        self.name.as_deref() == group_of(node) || self.name.is_none()
    }

    /// Checks its options in a cluster of these nodes.
    ///
    /// # Errors
    /// The path and nature of the first wrong option.
    pub fn check(&self, nodes: &[NodeId]) -> Result<(), OptionError> {
        let Some(node) = nodes.iter().find(|node| self.has(node)) else {
            return self.options.check(nodes);
        };
        let checked = self.options.check_for(&specimen_of(node, nodes));
        let name = self.name.as_deref();
        checked.map_err(|error| match name {
            Some(name) => named(name, &self.own, error),
            None => error,
        })
    }
}

/// An error in the options of a group, where the suite has them: in the group, or beside all.
fn named(group: &str, own: &[String], error: OptionError) -> OptionError {
    let key = error.path.split(['.', '[']).next().unwrap_or_default();
    let path = match error.path.as_str() {
        "" => format!("groups.{group}"),
        path if own.iter().any(|own| own == key) => format!("groups.{group}.{path}"),
        path => path.to_owned(),
    };
    OptionError::new(path, error.message)
}

fn check_name(name: &str) -> Result<(), String> {
    let is_word = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-' || c == '_';
    if !name.starts_with(|c: char| c.is_ascii_lowercase()) || !name.chars().all(is_word) {
        return Err("a name has lower-case letters, digits, `-` and `_`".into());
    }
    match OF_FAULTS.contains(&name) || FIRST_WORDS.contains(&name) {
        true => Err(format!(
            "`{name}` means something else in suites; choose another name"
        )),
        false => Ok(()),
    }
}

/// Each group after those that it needs.
fn in_order(mut left: Vec<NodeGroup>) -> Result<Vec<NodeGroup>, OptionError> {
    let names: Vec<String> = left.iter().filter_map(|group| group.name.clone()).collect();
    let at =
        |group: &NodeGroup| format!("groups.{}.needs", group.name.as_deref().unwrap_or_default());
    let mut placed: Vec<NodeGroup> = Vec::new();
    while !left.is_empty() {
        let is_placed =
            |name: &String| placed.iter().any(|group| group.name.as_ref() == Some(name));
        let next = left
            .iter()
            .position(|group| group.needs.iter().all(is_placed));
        let Some(next) = next else {
            let unknown = left.iter().find_map(|group| {
                let unknown = group.needs.iter().find(|name| !names.contains(name))?;
                Some((group, unknown))
            });
            return Err(match unknown {
                Some((group, name)) => {
                    let known = names.join(", ");
                    OptionError::new(at(group), format!("no group `{name}`; there are {known}"))
                }
                None => OptionError::new(at(&left[0]), "groups that need each other cannot start"),
            });
        };
        placed.push(left.remove(next));
    }
    Ok(placed)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::target::rows;

    fn read(groups: &Json) -> Result<Vec<NodeGroup>, OptionError> {
        let groups = NodeGroup::read_all(&json!({
            "groups": groups,
            "env": { "ZONE": "a" },
            "client": { "adapter": ["sh"] },
        }))?;
        let nodes = groups.iter().flat_map(NodeGroup::nodes);
        let nodes: Vec<NodeId> = nodes.map(|name| name.as_str().into()).collect();
        groups.iter().try_for_each(|group| group.check(&nodes))?;
        Ok(groups)
    }

    #[test]
    fn groups_start_after_those_that_they_need_and_share_what_they_do_not_say() {
        let groups = read(&json!({
            "api": { "command": ["sh", "{{store}}", "{{cache.addr}}"], "count": 2, "needs": ["store"] },
            "cache": { "command": ["sh"], "env": {} },
            "store": { "command": ["sh", "{{peers}}"], "nodes": 3, "needs": ["cache"] },
        }));
        let groups = groups.unwrap();
        let nodes: Vec<String> = groups.iter().flat_map(NodeGroup::nodes).collect();
        let expected = "cache.n1 store.n1 store.n2 store.n3 api.n1 api.n2";
        assert_eq!(nodes.join(" "), expected);
        let zones = groups.iter().map(|group| group.options.env.len());
        assert_eq!(zones.collect::<Vec<_>>(), [0, 1, 1]);
    }

    #[test]
    fn what_is_wrong_in_a_group_is_told_with_its_place() {
        let table = r#"
            {} | groups | a mapping
            { "api": {} } | groups.api | command
            { "api": { "command": ["sh"], "count": 0 } } | groups.api.count | one node
            { "api": { "command": ["sh"], "count": 51 } } | groups | at most 50
            { "api": { "command": ["sh", "{{stor}}"] } } | groups.api.command[1] | unknown
            { "api": { "command": ["sh"], "client": {} } } | groups.api.client | share
            { "api": { "command": ["sh"], "needs": ["b"] } } | groups.api.needs | no group `b`
            { "api": { "command": ["sh"], "needs": ["api"] } } | groups.api.needs | each other
            { "node": { "command": ["sh"] } } | groups.node | another name
            { "A b": { "command": ["sh"] } } | groups.A b | lower-case"#;
        for [groups, path, words] in rows(table) {
            let error = read(&serde_json::from_str(groups).unwrap()).unwrap_err();
            assert_eq!(error.path, path, "{error:?}");
            assert!(error.message.contains(words), "{error:?}");
        }
    }
}
