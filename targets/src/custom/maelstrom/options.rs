//! The options of the target `maelstrom`.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value as Json};
use tribunal_results::NodeId;
use tribunal_results::options::{OptionError, decode};

use super::dialect::MaelstromWorkload;
use super::envelope::WireLogFilter;
use crate::target::program;

/// The options.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Options {
    /// The program of a node.
    pub bin: String,
    /// Its arguments.
    #[serde(default)]
    pub args: Vec<String>,
    /// The Maelstrom workload that the nodes implement.
    pub speaks: MaelstromWorkload,
    /// The working directory of all nodes; if absent, each has one of its own.
    pub cwd: Option<PathBuf>,
    /// The number of the first node: 0 for n0, n1, …
    #[serde(default = "one")]
    pub first_node: usize,
    /// The neighbours that nodes get in the message `topology`, for the workload `broadcast`.
    #[serde(default)]
    pub neighbours: BroadcastTopology,
    /// Whether messages on a link keep their order whatever their latency.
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

const fn one() -> usize {
    1
}

impl Options {
    /// Parses the options.
    ///
    /// # Errors
    /// The path and nature of the first wrong option.
    pub fn read(options: &Json) -> Result<Self, OptionError> {
        let options: Self = decode(options)?;
        if options.first_node > 1 {
            let text = "nodes are called n0, n1, … (0) or n1, n2, … (1)";
            return Err(OptionError::new("first_node", text));
        }
        Ok(options)
    }

    /// Checks that nodes can be started with these options here.
    ///
    /// # Errors
    /// The path and nature of the first wrong option.
    pub fn check(&self) -> Result<(), OptionError> {
        let found = program::find(&self.bin).map(drop);
        found.map_err(|why| OptionError::new("bin", why))?;
        match &self.cwd {
            Some(cwd) if !cwd.is_dir() => {
                let text = format!(
                    "{} is no folder; make it, or correct the path",
                    cwd.display()
                );
                Err(OptionError::new("cwd", text))
            }
            _ => Ok(()),
        }
    }

    pub(super) const fn log(&self) -> WireLogFilter {
        WireLogFilter {
            sent: self.log_sent,
            received: self.log_received,
        }
    }

    /// The program's path, which is valid in every working directory.
    pub(super) fn program(&self) -> PathBuf {
        let given = Path::new(&self.bin);
        match self.bin.contains('/') {
            true => std::path::absolute(given).unwrap_or_else(|_| given.to_owned()),
            false => given.to_owned(),
        }
    }
}

/// The neighbours of each node in the `topology` message, for nodes that speak `broadcast`. They
/// are only advice: any two nodes can exchange messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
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

impl BroadcastTopology {
    fn are(self, a: usize, b: usize, count: usize) -> bool {
        let (low, high) = (a.min(b), a.max(b));
        let children = |most: usize| (high - 1) / most == low;
        match self {
            _ if low == high => false,
            Self::Grid => {
                let width = (1..=count).find(|w| w * w >= count).unwrap_or(1);
                let is_beside = high - low == 1 && high % width != 0;
                is_beside || high - low == width
            }
            Self::Line => high - low == 1,
            Self::Total => true,
            Self::Tree2 => children(2),
            Self::Tree3 => children(3),
            Self::Tree4 => children(4),
        }
    }

    /// The names of each node's neighbours.
    pub(super) fn of(self, nodes: &[NodeId]) -> Json {
        let list = |a: usize| {
            let near = (0..nodes.len()).filter(|b| self.are(a, *b, nodes.len()));
            let named = near
                .filter_map(|b| nodes.get(b))
                .map(|node| Json::from(&**node));
            named.collect::<Json>()
        };
        let nodes = nodes.iter().enumerate();
        let lists = nodes.map(|(a, id)| (id.to_string(), list(a)));
        Json::Object(lists.collect::<Map<_, _>>())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::target::rows;

    fn check(options: Json) -> Result<(), OptionError> {
        Options::read(&options)?.check()
    }

    #[test]
    fn each_mistake_is_told_at_its_place() {
        assert_eq!(check(json!({ "bin": "sh", "speaks": "echo" })), Ok(()));
        let table = r#"
            { "speaks": "echo" } |  | bin
            { "bin": "sh" } |  | speaks
            { "bin": "sh", "speaks": "eko" } | speaks | txn-list-append
            { "bin": "no-such-x", "speaks": "echo" } | bin | PATH
            { "bin": "/etc/passwd", "speaks": "echo" } | bin | chmod +x
            { "bin": "/", "speaks": "echo" } | bin | folder
            { "bin": "sh", "speaks": "echo", "cwd": "/no/such" } | cwd | no folder
            { "bin": "sh", "speaks": "echo", "first_node": 7 } | first_node | n0
            { "bin": "sh", "speaks": "echo", "neighbours": "x" } | neighbours | tree4"#;
        for [options, path, words] in rows(table) {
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
                        next.extend((0..count).filter(|other| shape.are(at, *other, count)));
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
        assert_eq!(BroadcastTopology::Grid.of(&nodes).to_string(), expected);
    }
}
