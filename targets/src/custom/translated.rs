//! Targets that translate their options and delegate to the target [`command`].

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use serde_json::Value as Json;
use tribunal_results::options::{OptionError, OptionsSchema};
use tribunal_results::{Assumptions, NodeId, OperationKind, Reason};

use super::command;
use crate::node::{Launch, NodeSpec, Status};
use crate::target::shape::Hosting;
use crate::target::{Client, ClientSpec, Pending, Target};

/// A target that translates its options, and then delegates to the target [`command`].
pub struct TranslatedTarget {
    /// See [`Target::name`].
    pub name: &'static str,
    /// See [`Target::about`].
    pub about: &'static str,
    /// Translates the options to those of the target `command`.
    pub as_options: fn(&Json) -> Result<Json, OptionError>,
}

impl TranslatedTarget {
    /// Calls the target `command` with the translated options.
    fn delegate_to_command<R>(
        &self,
        options: &Json,
        call: impl FnOnce(&dyn Target, &Json) -> R,
    ) -> Result<R, OptionError> {
        (self.as_options)(options).map(|options| call(&command::TARGET, &options))
    }
}

fn unconfigured_error() -> io::Error {
    io::Error::other("the target has not been configured with options")
}

impl Target for TranslatedTarget {
    fn name(&self) -> &'static str {
        self.name
    }

    fn about(&self) -> &'static str {
        self.about
    }

    fn claims(&self) -> &'static str {
        "none built in: the suite states which guarantees to check"
    }

    fn operations(&self) -> &'static [OperationKind] {
        &OperationKind::ALL
    }

    fn options_schema(&self) -> Option<OptionsSchema> {
        super::describe_translated(self.name).map(|(_, schema)| schema())
    }

    fn hosting(&self) -> Hosting {
        super::describe_translated(self.name).map_or(Hosting::Native, |(hosting, _)| hosting)
    }

    fn check_options(&self, options: &Json) -> Result<(), OptionError> {
        self.delegate_to_command(options, |target, options| target.check_options(options))?
    }

    fn understands(
        &self,
        options: &Json,
        nodes: &[NodeId],
    ) -> Result<Vec<OperationKind>, OptionError> {
        self.delegate_to_command(options, |target, options| {
            target.understands(options, nodes)
        })?
    }

    fn configured(&self, options: &Json) -> Option<Result<Arc<dyn Target>, OptionError>> {
        match self.delegate_to_command(options, |target, options| target.configured(options)) {
            Ok(configured) => configured,
            Err(error) => Some(Err(error)),
        }
    }

    fn installed(&self, options: &Json) -> Result<Option<String>, String> {
        // Invalid options are reported by `check_options`.
        self.delegate_to_command(options, |target, options| target.installed(options))
            .unwrap_or(Ok(None))
    }

    fn needs_own_address(&self, options: &Json) -> bool {
        self.delegate_to_command(options, |target, options| target.needs_own_address(options))
            .unwrap_or(false)
    }

    fn node_names(&self, options: &Json, count: usize) -> Vec<String> {
        self.delegate_to_command(options, |target, options| target.node_names(options, count))
            .unwrap_or_default()
    }

    fn serves_clients(&self, options: &Json, node: &NodeId) -> bool {
        self.delegate_to_command(options, |target, options| {
            target.serves_clients(options, node)
        })
        .unwrap_or(true)
    }

    fn assume(&self, options: &Json, assume: &mut Assumptions) {
        let _reported =
            self.delegate_to_command(options, |target, options| target.assume(options, assume));
    }

    fn images(&self, options: &Json) -> Vec<String> {
        self.delegate_to_command(options, |target, options| target.images(options))
            .unwrap_or_default()
    }

    fn starts_empty(&self, options: &Json) -> bool {
        self.delegate_to_command(options, |target, options| target.starts_empty(options))
            .unwrap_or(true)
    }

    fn knows_holders(&self, _: &Json) -> bool {
        false
    }

    fn names_leader(&self, options: &Json) -> bool {
        self.delegate_to_command(options, |target, options| target.names_leader(options))
            .unwrap_or(false)
    }

    fn launch(&self, _: &NodeSpec) -> Launch {
        Launch {
            program: Some("false".into()),
            ..Launch::default()
        }
    }

    fn status(&self, _: SocketAddr) -> Pending<'_, io::Result<Status>> {
        Box::pin(async { Err(unconfigured_error()) })
    }

    fn open<'a>(&'a self, _: &'a ClientSpec) -> Pending<'a, Result<Box<dyn Client>, Reason>> {
        Box::pin(async {
            Err(Reason::new(
                "no-connection",
                unconfigured_error().to_string(),
            ))
        })
    }
}
