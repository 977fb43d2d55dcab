//! The options of the target `maelstrom`.

use std::path::{Path, PathBuf};

use schemars::{JsonSchema, Schema};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value as Json, json};
use tribunal_results::NodeId;
use tribunal_results::options::{OptionError, decode};

use super::dialect::MaelstromWorkload;
use super::envelope::WireLogFilter;
use crate::target::program;

/// The options of the target.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Options {
    /// The program of a node.
    pub bin: String,
    /// The arguments of the program.
    #[serde(default)]
    pub args: Vec<String>,
    /// The Maelstrom workload that the nodes implement.
    pub speaks: MaelstromWorkload,
    /// The working directory of all nodes; if absent, each has one of its own.
    pub cwd: Option<PathBuf>,
    /// The number of the first node: 0 for n0, n1, …
    #[serde(default = "default_first_node")]
    pub first_node: usize,
    /// The neighbours that nodes get in the message `topology`, for the workload `broadcast`.
    #[serde(default)]
    pub neighbours: BroadcastTopology,
    /// Whether messages on each link are delivered in the order in which they were sent, even if
    /// their latencies differ.
    #[serde(default)]
    pub fifo: bool,
    /// Whether protocol errors of nodes are violations.
    #[serde(default)]
    pub strict_protocol: bool,
    /// Whether messages are logged in full when they are sent.
    #[serde(default)]
    pub log_sent: bool,
    /// Whether messages are logged in full when they are received.
    #[serde(default)]
    pub log_received: bool,
}

const fn default_first_node() -> usize {
    1
}

impl Options {
    /// Parses the options.
    ///
    /// # Errors
    /// The first invalid option, with its path.
    pub fn read(options: &Json) -> Result<Self, OptionError> {
        let options: Self = decode(options)?;
        if options.first_node > 1 {
            let text = "must be 0 (for n0, n1, …) or 1 (for n1, n2, …)";
            return Err(OptionError::new("first_node", text));
        }
        Ok(options)
    }

    /// Checks that the program and the working directory exist on this machine.
    ///
    /// # Errors
    /// The first invalid option, with its path.
    pub fn check(&self) -> Result<(), OptionError> {
        let result = program::find(&self.bin).map(drop);
        result.map_err(|reason| OptionError::new("bin", reason))?;
        match &self.cwd {
            Some(cwd) if !cwd.is_dir() => {
                let text = format!(
                    "{} is not a folder; create it, or correct the path",
                    cwd.display()
                );
                Err(OptionError::new("cwd", text))
            }
            _ => Ok(()),
        }
    }

    pub(super) const fn log_filter(&self) -> WireLogFilter {
        WireLogFilter {
            sent: self.log_sent,
            received: self.log_received,
        }
    }

    /// The program's path, made independent of the working directory.
    pub(super) fn program_path(&self) -> PathBuf {
        let given = Path::new(&self.bin);
        match self.bin.contains('/') {
            true => std::path::absolute(given).unwrap_or_else(|_| given.to_owned()),
            false => given.to_owned(),
        }
    }
}

/// The neighbours of each node in the `topology` message, for nodes that speak `broadcast`. They
/// are only advice: any two nodes can exchange messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[schemars(transform = add_tree_alias)]
pub enum BroadcastTopology {
    /// A grid, as square as possible.
    #[default]
    Grid,
    /// A line.
    Line,
    /// All nodes are neighbours.
    Total,
    /// A tree with up to two children per node.
    #[serde(alias = "tree")]
    Tree2,
    /// A tree with up to three children per node.
    Tree3,
    /// A tree with up to four children per node.
    Tree4,
}

/// schemars ignores `#[serde(alias)]`.
fn add_tree_alias(schema: &mut Schema) {
    if let Some(Json::Array(variants)) = schema.get_mut("oneOf") {
        variants.push(json!({ "const": "tree", "description": "Another name for `tree2`." }));
    }
}

impl BroadcastTopology {
    fn are_neighbours(self, a: usize, b: usize, count: usize) -> bool {
        let (low, high) = (a.min(b), a.max(b));
        // Trees are laid out like a heap: the parent of node i is (i - 1) / arity.
        let is_parent = |arity: usize| (high - 1) / arity == low;
        match self {
            _ if low == high => false,
            Self::Grid => {
                let width = (1..=count).find(|w| w * w >= count).unwrap_or(1);
                let is_beside = high - low == 1 && high % width != 0;
                is_beside || high - low == width
            }
            Self::Line => high - low == 1,
            Self::Total => true,
            Self::Tree2 => is_parent(2),
            Self::Tree3 => is_parent(3),
            Self::Tree4 => is_parent(4),
        }
    }

    /// The names of each node's neighbours.
    pub(super) fn neighbour_lists(self, nodes: &[NodeId]) -> Json {
        let list = |a: usize| {
            let neighbours = (0..nodes.len()).filter(|b| self.are_neighbours(a, *b, nodes.len()));
            let names = neighbours
                .filter_map(|b| nodes.get(b))
                .map(|node| Json::from(&**node));
            names.collect::<Json>()
        };
        let nodes = nodes.iter().enumerate();
        let lists = nodes.map(|(a, id)| (id.to_string(), list(a)));
        Json::Object(lists.collect::<Map<_, _>>())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::table_rows;

    fn check(options: Json) -> Result<(), OptionError> {
        Options::read(&options)?.check()
    }

    #[test]
    fn errors_have_their_path() {
        assert_eq!(check(json!({ "bin": "sh", "speaks": "echo" })), Ok(()));
        let table = r#"
            { "speaks": "echo" } |  | bin
            { "bin": "sh" } |  | speaks
            { "bin": "sh", "speaks": "eko" } | speaks | txn-list-append
            { "bin": "no-such-x", "speaks": "echo" } | bin | PATH
            { "bin": "/etc/passwd", "speaks": "echo" } | bin | chmod +x
            { "bin": "/", "speaks": "echo" } | bin | folder
            { "bin": "sh", "speaks": "echo", "cwd": "/no/such" } | cwd | not a folder
            { "bin": "sh", "speaks": "echo", "first_node": 7 } | first_node | n0
            { "bin": "sh", "speaks": "echo", "neighbours": "x" } | neighbours | tree4"#;
        for [options, path, words] in table_rows(table) {
            let error = check(serde_json::from_str(options).unwrap()).unwrap_err();
            assert_eq!(error.path, path, "{options}: {error}");
            assert!(error.message.contains(words), "{error}");
        }
    }

    #[test]
    fn each_shape_is_connected_and_mutual() {
        use BroadcastTopology::{Grid, Line, Total, Tree2, Tree3, Tree4};
        for shape in [Grid, Line, Total, Tree2, Tree3, Tree4] {
            for count in 1..=26 {
                let (mut seen, mut next) = (vec![false; count], vec![0]);
                while let Some(at) = next.pop() {
                    if !std::mem::replace(&mut seen[at], true) {
                        next.extend(
                            (0..count).filter(|other| shape.are_neighbours(at, *other, count)),
                        );
                    }
                }
                assert!(seen.iter().all(|seen| *seen), "{shape:?} of {count}");
            }
        }
    }

    #[test]
    fn a_grid_of_five_is_two_rows() {
        let nodes = ["n1", "n2", "n3", "n4", "n5"].map(NodeId::from);
        let expected = r#"{"n1":["n2","n4"],"n2":["n1","n3","n5"],"n3":["n2"],"n4":["n1","n5"],"n5":["n2","n4"]}"#;
        assert_eq!(
            BroadcastTopology::Grid.neighbour_lists(&nodes).to_string(),
            expected
        );
    }
}
