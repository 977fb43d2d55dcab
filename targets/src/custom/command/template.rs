//! Texts with variables, such as `--listen={{node.addr}}`, and the values of the variables.

use std::net::SocketAddr;

use tribunal_results::NodeId;
use tribunal_results::template::{self, TemplateError};

use super::groups::group_of;
use crate::node::NodeSpec;

/// The variables, as errors list them.
pub const KNOWN: &str = "node.id, node.index, node.addr, node.host, node.port, node.advertised, \
    data_dir, nodes, peer.NODE.addr, peer.NODE.host, peer.NODE.port, peers, cluster, and with a \
    form of their items peers:FORM and cluster:FORM, in which $id, $index, $addr, $host and $port \
    stand for the node's, and with something else than a comma between them peers[;] or \
    peers[;]:FORM; version, in a run with `versions`; of a group GROUP.nN.addr, GROUP.addr (its \
    first node) and GROUP (all addresses, with separators and forms as for peers); in a suite's \
    file also suite.dir";

/// The first words of the variables' names.
pub(super) const FIRST_WORDS: [&str; 9] = [
    "cluster", "data_dir", "member", "node", "nodes", "peer", "peers", "suite", "version",
];
/// The parts of a node that a form can contain.
const PARTS: [&str; 5] = ["id", "index", "addr", "host", "port"];

/// The first variable in a text in which no variable has a value. Other texts in double braces are
/// ignored, since many programs have templates of their own.
pub fn stray_variable(text: &str) -> Option<&str> {
    template::variables(text).find(|name| {
        let first = name.split(['.', ':', '[']).next();
        first.is_some_and(|first| FIRST_WORDS.contains(&first))
    })
}

/// Puts a version in place of its variable; `None` if the text does not have it.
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
    /// Where the node is reached: for requests of the controller, not where it listens.
    pub address: SocketAddr,
    /// Another node with its address, for the variable `member`.
    pub member: Option<(&'a NodeId, SocketAddr)>,
    /// The version that the node has, if the run has several.
    pub version: Option<&'a str>,
}

impl<'a> TemplateVariables<'a> {
    /// The variables when a node is started.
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
        template::render(text, |name| self.value(name)).map_err(|error| match error {
            TemplateError::UnknownVariable(_) => {
                let nodes = self.spec.nodes.join(", ");
                format!("{error}; there are: {KNOWN}; the nodes are {nodes}")
            }
            TemplateError::Unclosed(_) => error.to_string(),
        })
    }

    /// The variables for questions to a node that was started with a version, and is reached at an
    /// address.
    pub fn of_running(spec: &'a NodeSpec, address: SocketAddr, version: Option<&'a str>) -> Self {
        Self {
            address,
            version,
            ..Self::of(spec)
        }
    }

    fn value(&self, name: &str) -> Option<String> {
        let spec = self.spec;
        Some(match name {
            "data_dir" => spec.data.display().to_string(),
            "version" => self.version?.to_owned(),
            "nodes" => {
                let own = self.in_group(group_of(&spec.id)).map(|(id, _)| &**id);
                own.collect::<Vec<_>>().join(",")
            }
            "node.advertised" => spec.advertised.unwrap_or(self.address).to_string(),
            _ if group_of(&spec.id).is_some() && self.group_named(name).is_some() => {
                let (group, rest) = self.group_named(name)?;
                match rest.strip_prefix('.').map(|rest| rest.rsplit_once('.')) {
                    None => self.list(self.in_group(Some(group)), "$addr", rest)?,
                    Some(None) => {
                        let (id, address) = self.in_group(Some(group)).next()?;
                        self.part_of(id, address, rest.get(1..)?)?
                    }
                    Some(Some((node, part))) => {
                        let mut all = self.in_group(Some(group));
                        let named =
                            |id: &str| id.rsplit_once('.').is_some_and(|(_, own)| own == node);
                        let (id, address) = all.find(|(id, _)| named(id))?;
                        self.part_of(id, address, part)?
                    }
                }
            }
            _ if name.starts_with("peers") => {
                let others = self
                    .in_group(group_of(&spec.id))
                    .filter(|(id, _)| **id != spec.id);
                self.list(others, "$id=$addr", name.strip_prefix("peers")?)?
            }
            _ if name.starts_with("cluster") => {
                let all = self.in_group(group_of(&spec.id));
                self.list(all, "$id=$addr", name.strip_prefix("cluster")?)?
            }
            _ => match name.split_once('.')? {
                ("node", part) => self.part_of(&spec.id, self.address, part)?,
                ("member", part) => {
                    let (node, address) = self.member?;
                    self.part_of(node, address, part)?
                }
                ("peer", rest) => {
                    let (node, part) = rest.rsplit_once('.')?;
                    let (node, address) = self.everyone().find(|(id, _)| &***id == node)?;
                    self.part_of(node, address, part)?
                }
                _ => return None,
            },
        })
    }

    /// Every node in order, with the address at which this node reaches it.
    pub(super) fn everyone(&self) -> impl Iterator<Item = (&'a NodeId, SocketAddr)> + use<'a> {
        let (spec, own) = (self.spec, self.address);
        spec.nodes.iter().filter_map(move |id| {
            if *id == spec.id {
                return Some((id, own));
            }
            let (_, address) = spec.peers.iter().find(|(peer, _)| peer == id)?;
            Some((id, *address))
        })
    }

    /// The nodes of a group; all if there is only one kind.
    fn in_group(
        &self,
        group: Option<&'a str>,
    ) -> impl Iterator<Item = (&'a NodeId, SocketAddr)> + use<'a> {
        self.everyone().filter(move |(id, _)| group_of(id) == group)
    }

    /// The group with which a variable begins, and the rest.
    fn group_named<'n>(&self, name: &'n str) -> Option<(&'a str, &'n str)> {
        let end = name.find(['.', ':', '[']).unwrap_or(name.len());
        let (first, rest) = name.split_at(end);
        let mut groups = self.spec.nodes.iter().filter_map(|id| group_of(id));
        groups
            .find(|group| *group == first)
            .map(|group| (group, rest))
    }

    /// Lists nodes in the format `[SEPARATOR]:FORM`, both parts of which are optional.
    fn list(
        &self,
        nodes: impl Iterator<Item = (&'a NodeId, SocketAddr)>,
        usual: &str,
        how: &str,
    ) -> Option<String> {
        let (separator, form) = match how.strip_prefix('[') {
            Some(rest) => rest.split_once(']')?,
            None => (",", how),
        };
        let form = match form {
            "" => usual,
            form => form.strip_prefix(':')?.trim(),
        };
        if !is_form(form) {
            return None;
        }
        let item = |(id, address): (&'a NodeId, SocketAddr)| {
            PARTS.iter().try_fold(form.to_owned(), |text, part| {
                let value = self.part_of(id, address, part)?;
                Some(text.replace(&format!("${part}"), &value))
            })
        };
        let items: Option<Vec<String>> = nodes.map(item).collect();
        Some(items?.join(separator))
    }

    fn part_of(&self, id: &'a NodeId, address: SocketAddr, part: &str) -> Option<String> {
        Some(match part {
            "id" => id.to_string(),
            "index" => {
                let at = self
                    .in_group(group_of(id))
                    .position(|(node, _)| node == id)?;
                (at + 1).to_string()
            }
            "addr" => address.to_string(),
            "host" => address.ip().to_string(),
            "port" => address.port().to_string(),
            _ => return None,
        })
    }
}

/// Whether each word after a `$` begins a part's name. `${name}` is for a shell.
fn is_form(form: &str) -> bool {
    let mut words = form.split('$').skip(1);
    words.all(|word| {
        let is_word = word.starts_with(|c: char| c.is_ascii_lowercase());
        !is_word || PARTS.iter().any(|part| word.starts_with(part))
    })
}

/// A node of this cluster with meaningless addresses, to check whether texts can be filled in.
pub fn specimen(nodes: &[NodeId]) -> NodeSpec {
    let first = nodes.first().cloned();
    specimen_of(&first.unwrap_or_else(|| "n1".into()), nodes)
}

/// The same for a certain node.
pub(super) fn specimen_of(node: &NodeId, nodes: &[NodeId]) -> NodeSpec {
    let nowhere = SocketAddr::from(([127, 0, 0, 1], 1));
    let peers = nodes.iter().filter(|id| *id != node);
    let peers = peers.map(|id| (id.clone(), nowhere));
    NodeSpec {
        id: node.clone(),
        listen: nowhere,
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
            {{peers[ ]:$id:$PORT${base}}} → n2:$PORT${base n3:$PORT${base}";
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
    fn a_stray_variable_is_told_from_the_templates_of_others() {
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
    fn an_unknown_or_open_variable_is_told_with_those_that_exist() {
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
