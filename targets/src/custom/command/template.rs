//! Templates such as `--listen={{node.addr}}`, and the values of their variables.

use std::net::SocketAddr;

use tribunal_results::NodeId;
use tribunal_results::template::{self, TemplateError};

use super::node_name::group_of;
use crate::node::NodeSpec;
use crate::target::membership::MemberValues;

/// The list of template variables that error messages show.
pub const KNOWN: &str = "node.id, node.index, node.ordinal, node.addr, node.host, node.port, node.advertised, \
    data_dir, nodes, peer.NODE.addr, peer.NODE.host, peer.NODE.port, peers, all_peers, cluster; \
    members and node.generation (in `command`, `members`, `env`, `files` and `stdin`); \
    peers:FORM and cluster:FORM (FORM formats each node with $id, $index, $ordinal, $addr, $host, $port); \
    peers[;] and peers[;]:FORM (a separator other than a comma); \
    vary.NAME (with `vary`); version (in a run with `versions`); GROUP.nN.addr, GROUP.addr, GROUP.url (the group's \
    first node) and GROUP (all its addresses, formatted like peers); suite.dir (in a suite's \
    file)";

/// The first segment of each variable's name.
const VARIABLE_PREFIXES: [&str; 11] = [
    "all_peers",
    "cluster",
    "data_dir",
    "member",
    "members",
    "node",
    "nodes",
    "peer",
    "peers",
    "suite",
    "version",
];
/// The variable whose value is `{`. It lets a text contain a literal `{{`.
const BRACE: &str = "'{'";
/// The fields of a node that a list format can contain.
const NODE_FIELDS: [&str; 6] = ["id", "index", "ordinal", "addr", "host", "port"];

/// Returns the first Tribunal variable in `text`, for options that support none. Other names in
/// double braces are ignored, since many programs have their own templates.
pub fn stray_variable(text: &str) -> Option<&str> {
    template::variables(text).find(|name| {
        let first = name.split(['.', ':', '[']).next();
        first.is_some_and(|first| VARIABLE_PREFIXES.contains(&first))
    })
}

/// Escapes every `{{` that does not begin a variable of `node`, so that filling in the variables
/// leaves the templates of other programs as they are.
pub(crate) fn escape_foreign_templates(text: &str, node: &NodeId, nodes: &[NodeId]) -> String {
    let mut parts = text.split("{{");
    let mut escaped = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let spec = dummy_node_spec(node, nodes);
        let variables = TemplateVariables::of_running(&spec, spec.listen, Some(""));
        let name = part.split_once("}}").map(|(name, _)| name.trim());
        // In a Compose file, `{{ app.url }}` belongs to the service's own templates.
        let name = name.filter(|name| !name.ends_with(".url"));
        match name.is_some_and(|it| it != BRACE && variables.lookup_variable(it).is_some()) {
            true => escaped += "{{",
            false => escaped += &["{{", BRACE, "}}"].concat().repeat(2),
        }
        escaped += part;
    }
    escaped
}

/// Substitutes `{{version}}`. Returns `None` if the text does not contain it.
pub fn with_version(text: &str, version: &str) -> Option<String> {
    let lookup = |name: &str| (name == "version").then(|| version.to_owned());
    let has_version = template::variables(text).any(|name| name == "version");
    has_version.then(|| template::substitute(text, lookup))
}

/// The values of the variables for a node.
#[derive(Clone, Copy, Debug)]
pub struct TemplateVariables<'a> {
    /// The node.
    pub spec: &'a NodeSpec,
    /// The node's address. In the controller's requests, this may differ from where the node listens.
    pub address: SocketAddr,
    /// Another node with its address, for the variable `member`.
    pub member: Option<(&'a NodeId, SocketAddr)>,
    /// The version of the system that the node runs; `None` unless the run tests several versions.
    pub version: Option<&'a str>,
}

impl<'a> TemplateVariables<'a> {
    /// Returns the variables for launching a node.
    pub fn of(spec: &'a NodeSpec) -> Self {
        Self {
            spec,
            address: spec.listen,
            member: None,
            version: None,
        }
    }

    /// Fills in all variables of a text.
    ///
    /// # Errors
    /// The first variable that is unknown or not closed, with a list of those that exist.
    pub fn fill(&self, text: &str) -> Result<String, String> {
        self.render(text, |name| self.lookup_variable(name))
    }

    /// Like [`fill`](Self::fill), with the variables that depend on changes of members.
    pub(super) fn fill_with(&self, text: &str, values: &MemberValues) -> Result<String, String> {
        self.render(text, |name| {
            let generation = |node: &NodeId| values.joined.get(node).map_or(0, |it| it.1);
            self.lookup_variable(name).or_else(|| match name {
                "node.generation" => Some(generation(&self.spec.id).to_string()),
                "member.generation" => Some(generation(self.member?.0).to_string()),
                _ => {
                    let members = values.members.as_ref().unwrap_or(&self.spec.nodes);
                    let own = self.group_with_spare(group_of(&self.spec.id));
                    let members = own.filter(|(id, _)| members.contains(id));
                    self.format_node_list(members, "$id=$addr", name.strip_prefix("members")?)
                }
            })
        })
    }

    fn render(
        &self,
        text: &str,
        lookup: impl Fn(&str) -> Option<String>,
    ) -> Result<String, String> {
        template::render(text, lookup).map_err(|error| match error {
            TemplateError::UnknownVariable(_) => {
                let nodes = self.spec.nodes.join(", ");
                format!("{error}; the variables are: {KNOWN}; the nodes are {nodes}")
            }
            TemplateError::Unclosed(_) => error.to_string(),
        })
    }

    /// The variables for requests to a running node, which is reached at `address`.
    pub fn of_running(spec: &'a NodeSpec, address: SocketAddr, version: Option<&'a str>) -> Self {
        Self {
            address,
            version,
            ..Self::of(spec)
        }
    }

    fn lookup_variable(&self, name: &str) -> Option<String> {
        let spec = self.spec;
        Some(match name {
            BRACE => "{".to_owned(),
            "data_dir" => spec.data.display().to_string(),
            "version" => self.version?.to_owned(),
            "nodes" => {
                let own = self.group_members(group_of(&spec.id)).map(|(id, _)| &**id);
                own.collect::<Vec<_>>().join(",")
            }
            "node.advertised" => spec.advertised.unwrap_or(spec.listen).to_string(),
            "member.advertised" => self.find_advertised_member()?.to_string(),
            _ if group_of(&spec.id).is_some() && self.split_group_prefix(name).is_some() => {
                let (group, rest) = self.split_group_prefix(name)?;
                match rest.strip_prefix('.').map(|rest| rest.rsplit_once('.')) {
                    // A group variable has one of three forms. For a group named `store`, `store`
                    // lists all its nodes, `store.addr` refers to its first node, and
                    // `store.n2.addr` refers to the node n2.
                    None => {
                        self.format_node_list(self.group_members(Some(group)), "$addr", rest)?
                    }
                    Some(None) => {
                        let (id, address) = self.group_members(Some(group)).next()?;
                        self.node_field(id, address, rest.get(1..)?)?
                    }
                    Some(Some((node, field))) => {
                        let mut members = self.group_members(Some(group));
                        let is_wanted =
                            |id: &str| id.rsplit_once('.').is_some_and(|(_, own)| own == node);
                        let (id, address) = members.find(|(id, _)| is_wanted(id))?;
                        self.node_field(id, address, field)?
                    }
                }
            }
            _ if name.starts_with("peers") => {
                let others = self
                    .group_members(group_of(&spec.id))
                    .filter(|(id, _)| **id != spec.id);
                self.format_node_list(others, "$id=$addr", name.strip_prefix("peers")?)?
            }
            _ if name.starts_with("all_peers") => {
                let own = self.group_with_spare(group_of(&spec.id));
                let others = own.filter(|(id, _)| **id != spec.id);
                self.format_node_list(others, "$id=$addr", name.strip_prefix("all_peers")?)?
            }
            _ if name.starts_with("cluster") => {
                let members = self.group_members(group_of(&spec.id));
                self.format_node_list(members, "$id=$addr", name.strip_prefix("cluster")?)?
            }
            _ => match name.split_once('.')? {
                ("node", field) => self.node_field(&spec.id, self.address, field)?,
                ("member", field) => {
                    let (node, address) = self.member?;
                    self.node_field(node, address, field)?
                }
                ("peer", rest) => {
                    let (node, field) = rest.rsplit_once('.')?;
                    let (node, address) = self.nodes_with_spare().find(|(id, _)| &***id == node)?;
                    self.node_field(node, address, field)?
                }
                _ => return None,
            },
        })
    }

    fn find_advertised_member(&self) -> Option<SocketAddr> {
        let (spec, (member, listen)) = (self.spec, self.member?);
        let mut known = self
            .nodes_with_spare()
            .filter(|_| spec.advertised.is_some());
        let peer = known.find(|(id, _)| *id == member && **id != spec.id);
        let own = spec.advertised.filter(|_| *member == spec.id);
        Some(peer.map(|it| it.1).or(own).unwrap_or(listen))
    }

    /// Like [`founders`](Self::founders), followed by the spare if there is one.
    pub(super) fn nodes_with_spare(
        &self,
    ) -> impl Iterator<Item = (&'a NodeId, SocketAddr)> + use<'a> {
        let spec = self.spec;
        let peers = spec.peers.iter().map(|(id, address)| (id, *address));
        let all = peers.chain([(&spec.id, self.address)]);
        self.founders()
            .chain(all.filter(|(id, _)| !spec.nodes.contains(id)))
    }

    fn group_with_spare(
        &self,
        group: Option<&'a str>,
    ) -> impl Iterator<Item = (&'a NodeId, SocketAddr)> + use<'a> {
        self.nodes_with_spare()
            .filter(move |(id, _)| group_of(id) == group)
    }

    /// The nodes that start with the run, in order, with the address at which this node reaches each.
    fn founders(&self) -> impl Iterator<Item = (&'a NodeId, SocketAddr)> + use<'a> {
        let (spec, own) = (self.spec, self.address);
        spec.nodes.iter().filter_map(move |id| {
            if *id == spec.id {
                return Some((id, own));
            }
            let (_, address) = spec.peers.iter().find(|(peer, _)| peer == id)?;
            Some((id, *address))
        })
    }

    /// Returns the nodes of `group` with their addresses, or all nodes if the system has no groups.
    fn group_members(
        &self,
        group: Option<&'a str>,
    ) -> impl Iterator<Item = (&'a NodeId, SocketAddr)> + use<'a> {
        self.founders().filter(move |(id, _)| group_of(id) == group)
    }

    /// Splits a variable's name into its leading group name and the rest; `None` if it starts with
    /// no group. Built-in variables keep their meaning if a group has the same name.
    fn split_group_prefix<'n>(&self, name: &'n str) -> Option<(&'a str, &'n str)> {
        let groups = self.spec.nodes.iter().filter_map(|id| group_of(id));
        let groups = groups.filter(|group| !VARIABLE_PREFIXES.contains(group));
        let splits = groups.filter_map(|group| Some((group, name.strip_prefix(group)?)));
        // Group names may contain dots, so `api.v2.addr` matches both `api` and `api.v2`.
        splits
            .filter(|(_, rest)| rest.is_empty() || rest.starts_with(['.', ':', '[']))
            .max_by_key(|(group, _)| group.len())
    }

    /// Formats `nodes` as a list. `format` has the syntax `[SEPARATOR]:FORM`, where FORM is the
    /// template for each node. The separator defaults to a comma, and FORM to `default_form`.
    /// Returns `None` if `format` is invalid.
    fn format_node_list(
        &self,
        nodes: impl Iterator<Item = (&'a NodeId, SocketAddr)>,
        default_form: &str,
        format: &str,
    ) -> Option<String> {
        let (separator, form) = match format.strip_prefix('[') {
            Some(rest) => rest.split_once(']')?,
            None => (",", format),
        };
        let form = match form {
            "" => default_form,
            form => form.strip_prefix(':')?.trim(),
        };
        if !is_valid_item_format(form) {
            return None;
        }
        let item = |(id, address): (&'a NodeId, SocketAddr)| {
            NODE_FIELDS.iter().try_fold(form.to_owned(), |text, field| {
                let value = self.node_field(id, address, field)?;
                Some(text.replace(&format!("${field}"), &value))
            })
        };
        let items: Option<Vec<String>> = nodes.map(item).collect();
        Some(items?.join(separator))
    }

    fn position_in_group(&self, id: &'a NodeId) -> Option<usize> {
        self.group_with_spare(group_of(id))
            .position(|(node, _)| node == id)
    }

    fn node_field(&self, id: &'a NodeId, address: SocketAddr, field: &str) -> Option<String> {
        Some(match field {
            "id" => id.to_string(),
            "index" => (self.position_in_group(id)? + 1).to_string(),
            "ordinal" => self.position_in_group(id)?.to_string(),
            "addr" => address.to_string(),
            "url" => {
                let group = &self.spec.options["groups"][group_of(id)?];
                match group["system"].as_str().and_then(crate::find_dependency) {
                    Some(server) => server.format_url(address, &group["settings"]),
                    None => format!("http://{address}"),
                }
            }
            "host" => address.ip().to_string(),
            "port" => address.port().to_string(),
            _ => return None,
        })
    }
}

/// Whether every `$word` in a per-node template begins with the name of a node field. `${name}` is
/// always accepted, since it is passed on unchanged for a shell to expand.
fn is_valid_item_format(form: &str) -> bool {
    let mut words = form.split('$').skip(1);
    words.all(|word| {
        let is_word = word.starts_with(|c: char| c.is_ascii_lowercase());
        !is_word || NODE_FIELDS.iter().any(|field| word.starts_with(field))
    })
}

/// Returns a specification of the first node with dummy addresses, for validating templates.
pub fn specimen(nodes: &[NodeId]) -> NodeSpec {
    let first = nodes.first().cloned();
    dummy_node_spec(&first.unwrap_or_else(|| "n1".into()), nodes)
}

/// Like [`specimen`], for the given node.
pub(super) fn dummy_node_spec(node: &NodeId, nodes: &[NodeId]) -> NodeSpec {
    let dummy = SocketAddr::from(([127, 0, 0, 1], 1));
    let peers = nodes.iter().filter(|id| *id != node);
    let peers = peers.map(|id| (id.clone(), dummy));
    NodeSpec {
        id: node.clone(),
        listen: dummy,
        advertised: None,
        peers: peers.collect(),
        nodes: nodes.to_vec(),
        data: "data".into(),
        bug: None,
        options: serde_json::Value::Null,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec() -> NodeSpec {
        let mut spec = specimen(&["n1".into(), "n2".into(), "n3".into()]);
        spec.listen = ([127, 64, 0, 1], 21_000).into();
        for (i, (_, address)) in spec.peers.iter_mut().enumerate() {
            *address = ([127, 64, 0, 2 + i as u8], 21_002).into();
        }
        spec.data = "/run/n1/data".into();
        spec
    }

    #[test]
    fn every_variable_is_filled_in_as_the_node_sees_it() {
        let spec = spec();
        let filled = |text| TemplateVariables::of(&spec).fill(text).unwrap();
        let table = "no variable } { here → no variable } { here
            {{node.id}} {{ node.index }} {{node.addr}} → n1 1 127.64.0.1:21000
            {{node.host}}-{{node.port}} → 127.64.0.1-21000
            {{node.advertised}} → 127.64.0.1:21000
            {{data_dir}}/x → /run/n1/data/x
            {{peer.n2.addr}} → 127.64.0.2:21002
            {{peer.n1.addr}} → 127.64.0.1:21000
            {{peer.n3.host}}:{{peer.n3.port}} → 127.64.0.3:21002
            {{nodes}} → n1,n2,n3
            {{peers}} → n2=127.64.0.2:21002,n3=127.64.0.3:21002
            {{peers[ ]:$host}} {{cluster[;]:$id}} → 127.64.0.2 127.64.0.3 n1;n2;n3
            {{cluster:$index=$host}} {{peer.n3.index}} → 1=127.64.0.1,2=127.64.0.2,3=127.64.0.3 3
            {{node.ordinal}} {{cluster:$ordinal}} {{peer.n3.ordinal}} → 0 0,1,2 2
            [{{peers:{\"id\": $index}}}] → [{\"id\": 2},{\"id\": 3}]
            {{peers[ ]:$id:$PORT${base}}} → n2:$PORT${base} n3:$PORT${base}";
        for row in table.lines() {
            let (text, expected) = row.trim().split_once(" → ").unwrap();
            assert_eq!(filled(text), expected);
        }
        assert_eq!(
            filled("{{cluster:$id=http://$host:$port}}"),
            "n1=http://127.64.0.1:21000,n2=http://127.64.0.2:21002,n3=http://127.64.0.3:21002"
        );
        let on_lines = "n2=127.64.0.2:21002\nn3=127.64.0.3:21002";
        assert_eq!(filled("{{peers[\n]}}"), on_lines);
        let advertised = NodeSpec {
            advertised: Some(([127, 64, 0, 1], 21_009).into()),
            ..spec.clone()
        };
        let filled = TemplateVariables::of(&advertised).fill("{{node.advertised}} {{node.addr}}");
        assert_eq!(filled.unwrap(), "127.64.0.1:21009 127.64.0.1:21000");
    }

    #[test]
    fn foreign_templates_survive_and_groups_may_have_any_name() {
        let nodes = ["node.n1", "API.n1", "API.v2.n1"].map(NodeId::from);
        let spec = specimen(&nodes);
        let filled = |text| {
            let escaped = escape_foreign_templates(text, &spec.id, &nodes);
            TemplateVariables::of(&spec).fill(&escaped).unwrap()
        };
        for text in [
            "{{.Name}} {{ user }}",
            "{{{a}}} {{",
            "{{{{{",
            "{{'{'}}",
            "{{node}}",
            "{{API.url}}",
        ] {
            assert_eq!(filled(text), text);
        }
        let text = "{{node.id}} {{API.id}} {{API.v2.id}} {{API.v2:$id}} {{peer.node.n1.id}}";
        assert_eq!(filled(text), "node.n1 API.n1 API.v2.n1 API.v2.n1 node.n1");
    }

    #[test]
    #[cfg(feature = "postgres")]
    fn a_url_has_the_address_at_which_the_node_reaches_the_group() {
        let mut spec = specimen(&["api.n1".into(), "db.n1".into()]);
        spec.peers[0].1.set_port(7);
        spec.options = serde_json::json!({ "groups": { "db": { "system": "postgres" } } });
        let filled = TemplateVariables::of(&spec).fill("{{db.url}} {{api.url}}");
        let expected = "postgresql://tribunal@127.0.0.1:7/app http://127.0.0.1:1";
        assert_eq!(filled.unwrap(), expected);
    }

    #[test]
    fn stray_variables_are_distinguished_from_foreign_templates() {
        for (text, stray) in [
            ("--at={{ node.addr }}", Some("node.addr")),
            ("{{cluster[;]:$id}}", Some("cluster[;]:$id")),
            ("{{.Names}} {{data_dir}}", Some("data_dir")),
            ("{{.Server.Version}}", None),
            ("{{range .Items}}{{end}} {{nodes", None),
        ] {
            assert_eq!(stray_variable(text), stray, "{text}");
        }
    }

    #[test]
    fn a_version_is_filled_in_however_its_variable_is_written() {
        for (text, filled) in [
            ("./kv-{{version}} {{ version }}", Some("./kv-2 2")),
            ("{{.Version}} {{version}}", Some("{{.Version}} 2")),
            ("{{versions}} {{node.id}}", None),
        ] {
            assert_eq!(with_version(text, "2").as_deref(), filled, "{text}");
        }
    }

    #[test]
    fn unknown_and_unclosed_variables_are_reported() {
        let spec = spec();
        for wrong in [
            "{{node.adr}}",
            "{{peer.n9.addr}}",
            "{{member.id}}",
            "{{}}",
            "{{nod}}",
            "{{peers[;}}",
            "{{peers;}}",
            "{{clusters}}",
            "{{cluster:$name}}",
            "{{peers[;]:$id=$address:$Port$adr}}",
        ] {
            let error = TemplateVariables::of(&spec).fill(wrong).unwrap_err();
            assert!(error.contains("node.addr, node.host"), "{error}");
            assert!(error.contains("the nodes are n1, n2, n3"), "{error}");
        }
        let error = TemplateVariables::of(&spec).fill("x{{node.id").unwrap_err();
        assert!(error.contains("not closed"), "{error}");
    }
}
