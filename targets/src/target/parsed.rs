//! Targets that parse their options once, into a typed system.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use serde_json::Value as Json;
use tribunal_results::options::{OptionError, OptionsSchema};
use tribunal_results::{NodeId, OperationKind, Reason};

use super::system::{RegisteredTarget, System, TargetFacts};
use super::{Client, ClientSpec, Pending, numbered_node_names};
use crate::node::{Launch, NodeSpec, Status};

/// A built-in target that parses its options into a [`System`].
pub struct ParsingTarget {
    pub(crate) facts: TargetFacts,
    pub(crate) options_schema: fn() -> OptionsSchema,
    pub(crate) parse: fn(&Json) -> Result<Arc<dyn System>, OptionError>,
}

impl RegisteredTarget for ParsingTarget {
    fn facts(&self) -> TargetFacts {
        self.facts
    }

    fn options_schema(&self) -> Option<OptionsSchema> {
        Some((self.options_schema)())
    }

    fn with_options(&'static self, options: &Json) -> Arc<dyn System> {
        (self.parse)(options).unwrap_or_else(|error| {
            Arc::new(InvalidSystem {
                target: self,
                error,
                has_numbered_nodes: true,
            })
        })
    }
}

/// Stands for a system whose options could not be parsed.
pub(crate) struct InvalidSystem {
    pub(crate) target: &'static dyn RegisteredTarget,
    pub(crate) error: OptionError,
    /// Otherwise only its options could name its nodes, so it has none.
    pub(crate) has_numbered_nodes: bool,
}

impl System for InvalidSystem {
    fn target(&self) -> &'static dyn RegisteredTarget {
        self.target
    }

    fn option_error(&self) -> Option<&OptionError> {
        Some(&self.error)
    }

    fn understands(&self, _: &[NodeId]) -> Result<Vec<OperationKind>, OptionError> {
        Err(self.error.clone())
    }

    fn node_names(&self, count: usize) -> Vec<String> {
        if self.has_numbered_nodes {
            numbered_node_names(1, count)
        } else {
            Vec::new()
        }
    }

    /// Launches `false`, which exits with an error. A launch without a program would start
    /// `tribunal` itself.
    fn launch(&self, _: &NodeSpec) -> Launch {
        Launch {
            program: Some("false".into()),
            ..Launch::default()
        }
    }

    fn status<'a>(&'a self, _: &'a NodeId, _: SocketAddr) -> Pending<'a, io::Result<Status>> {
        Box::pin(async { Err(io::Error::other(self.error.to_string())) })
    }

    fn open<'a>(&'a self, _: &'a ClientSpec) -> Pending<'a, Result<Box<dyn Client>, Reason>> {
        Box::pin(async { Err(Reason::new("no-connection", self.error.to_string())) })
    }
}
