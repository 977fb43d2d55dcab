//! Targets that parse their options once, into a typed value.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value as Json;
use tribunal_results::history::replica::ReplicaReport;
use tribunal_results::options::{OptionError, OptionsSchema};
use tribunal_results::{Assumptions, NodeId, OperationKind, Reason};

use super::interface::replace_program;
use super::membership::MemberState;
use super::network::Network;
use super::shape::Hosting;
use super::{Client, ClientSpec, Pending, Target, numbered_node_names};
use crate::node::service::Service;
use crate::node::service::network::layout::NodeLayout;
use crate::node::{Launch, MemberChange, NodeSpec, Status};

/// The properties of a target that do not depend on its options. Each field is the method of
/// [`Target`] with the same name.
#[derive(Clone, Copy, Debug)]
#[allow(
    missing_docs,
    reason = "each field is documented at the `Target` method of the same name"
)]
pub struct Facts {
    pub name: &'static str,
    pub about: &'static str,
    pub claims: &'static str,
    pub operations: &'static [OperationKind],
    pub survives: &'static [&'static str],
    pub needs_own_address: bool,
    pub binary: Option<&'static str>,
    pub carries_lines: Option<&'static [&'static str]>,
}

impl Facts {
    /// The default values.
    pub const DEFAULT: Self = Self {
        name: "",
        about: "",
        claims: "",
        operations: &[],
        survives: &[],
        needs_own_address: false,
        binary: None,
        carries_lines: None,
    };
}

/// A system with its parsed options. [`Typed`] wraps an implementation of this trait to make it a
/// [`Target`]. Methods without documentation here are documented in [`Target`].
#[allow(
    missing_docs,
    reason = "the methods are documented in the trait `Target`"
)]
pub trait Configured: Send + Sync + Sized + 'static {
    const FACTS: Facts;
    #[doc(hidden)]
    const HOSTING: Hosting = Hosting::Native;

    /// Describes the options for editors and the reference. Every built-in target must do so.
    #[doc(hidden)]
    fn options_schema() -> Option<OptionsSchema> {
        None
    }

    /// Creates the system with these options.
    ///
    /// # Errors
    /// The first invalid option, with its path.
    fn configure(options: &Json) -> Result<Self, OptionError>;

    fn understands(&self, _nodes: &[NodeId]) -> Result<Vec<OperationKind>, OptionError> {
        Ok(Self::FACTS.operations.to_vec())
    }

    fn installed(&self) -> Result<Option<String>, String> {
        Ok(None)
    }

    fn advertises_one_address(&self) -> bool {
        false
    }

    fn needs_own_address(&self) -> bool {
        Self::FACTS.needs_own_address
    }

    fn first_node(&self) -> usize {
        1
    }

    fn node_names(&self, count: usize) -> Vec<String> {
        numbered_node_names(self.first_node(), count)
    }

    fn runs_at(&self, _node: &NodeId) -> Option<String> {
        None
    }

    fn serves_clients(&self, _node: &NodeId) -> bool {
        true
    }

    fn starts_after(&self, _node: &NodeId, _other: &NodeId) -> bool {
        false
    }

    #[doc(hidden)]
    fn service(&self, _node: &NodeId) -> Arc<Service> {
        Arc::default()
    }

    #[doc(hidden)]
    fn network_layouts(&self, _nodes: &[NodeId]) -> Result<Vec<NodeLayout>, String> {
        Ok(Vec::new())
    }

    fn assume(&self, _assume: &mut Assumptions) {}

    fn attach(&self, _network: Arc<dyn Network>, _seed: u64) {}

    fn mark(&self, _name: &str, _value: &str) {}

    fn keep_client_files(&self, _directory: &Path, _asserts: bool) {}

    fn test_commands(&self) -> io::Result<Vec<String>> {
        Ok(Vec::new())
    }

    fn opens_within(&self, timeout: Duration) -> Duration {
        timeout
    }

    fn close(&self) -> impl Future<Output = ()> + Send {
        async {}
    }

    fn images(&self) -> Vec<String> {
        Vec::new()
    }

    fn starts_empty(&self) -> bool {
        true
    }

    fn knows_holders(&self) -> bool {
        true
    }

    fn names_leader(&self) -> bool {
        true
    }

    fn reset(&self, _spec: &NodeSpec) -> impl Future<Output = io::Result<()>> + Send {
        async { Ok(()) }
    }

    fn launch(&self, spec: &NodeSpec) -> Launch;

    fn launch_as(&self, spec: &NodeSpec, version: &str) -> Launch {
        replace_program(self.launch(spec), version)
    }

    fn status(
        &self,
        node: Option<&NodeId>,
        address: SocketAddr,
    ) -> impl Future<Output = io::Result<Status>> + Send;

    #[doc(hidden)]
    fn has_replica_report(&self, _node: &NodeId) -> bool {
        false
    }

    #[doc(hidden)]
    fn replica_report(
        &self,
        _node: &NodeId,
        _address: SocketAddr,
    ) -> impl Future<Output = Option<ReplicaReport>> + Send {
        async { None }
    }

    fn told_version(
        &self,
        _node: &NodeId,
        _address: SocketAddr,
    ) -> impl Future<Output = Option<String>> + Send {
        async { None }
    }

    fn open(
        &self,
        spec: &ClientSpec,
    ) -> impl Future<Output = Result<Box<dyn Client>, Reason>> + Send;

    fn change_members<'a>(
        &'a self,
        _node: (&'a NodeId, SocketAddr),
        _change: &'a MemberChange,
    ) -> Option<Pending<'a, Result<(), Reason>>> {
        None
    }

    #[doc(hidden)]
    fn member_state(&self) -> Option<&MemberState> {
        None
    }
}

/// Implements [`Target`] for a [`Configured`] system. The instance in the catalogue of targets has
/// no options; the instance that is created for a run holds the parsed options.
#[derive(Debug)]
pub struct Typed<T>(Option<T>);

impl<T: Configured> Typed<T> {
    /// Creates the target without options, as the catalogue lists it.
    pub const fn unconfigured() -> Self {
        Self(None)
    }

    /// Runs `call` on the configured system. An unconfigured target first creates a temporary one
    /// from `options`.
    fn with_system<R>(&self, options: &Json, call: impl FnOnce(&T) -> R) -> Result<R, OptionError> {
        match &self.0 {
            Some(system) => Ok(call(system)),
            None => T::configure(options).map(|system| call(&system)),
        }
    }

    fn configured_system(&self) -> io::Result<&T> {
        let missing = || format!("the target `{}` needs options", T::FACTS.name);
        self.0.as_ref().ok_or_else(|| io::Error::other(missing()))
    }
}

impl<T: Configured> Target for Typed<T> {
    fn name(&self) -> &'static str {
        T::FACTS.name
    }

    fn hosting(&self) -> Hosting {
        T::HOSTING
    }

    fn about(&self) -> &'static str {
        T::FACTS.about
    }

    fn claims(&self) -> &'static str {
        T::FACTS.claims
    }

    fn operations(&self) -> &'static [OperationKind] {
        T::FACTS.operations
    }

    fn survives(&self) -> &'static [&'static str] {
        T::FACTS.survives
    }

    fn binary(&self) -> Option<&'static str> {
        T::FACTS.binary
    }

    fn advertises_one_address(&self, options: &Json) -> bool {
        self.with_system(options, T::advertises_one_address)
            .unwrap_or_default()
    }

    fn needs_own_address(&self, options: &Json) -> bool {
        let result = self.with_system(options, T::needs_own_address);
        result.unwrap_or(T::FACTS.needs_own_address)
    }

    fn installed(&self, options: &Json) -> Result<Option<String>, String> {
        // Invalid options are reported by `check_options`.
        self.with_system(options, T::installed).unwrap_or(Ok(None))
    }

    fn options_schema(&self) -> Option<OptionsSchema> {
        T::options_schema()
    }

    fn check_options(&self, options: &Json) -> Result<(), OptionError> {
        T::configure(options).map(drop)
    }

    fn understands(
        &self,
        options: &Json,
        nodes: &[NodeId],
    ) -> Result<Vec<OperationKind>, OptionError> {
        self.with_system(options, |system| system.understands(nodes))?
    }

    fn configured(&self, options: &Json) -> Option<Result<Arc<dyn Target>, OptionError>> {
        let into_target = |system| Arc::new(Self(Some(system))) as Arc<dyn Target>;
        Some(T::configure(options).map(into_target))
    }

    fn first_node(&self, options: &Json) -> usize {
        self.with_system(options, T::first_node).unwrap_or(1)
    }

    fn node_names(&self, options: &Json, count: usize) -> Vec<String> {
        let names = self.with_system(options, |system| system.node_names(count));
        names.unwrap_or_else(|_| numbered_node_names(1, count))
    }

    fn serves_clients(&self, options: &Json, node: &NodeId) -> bool {
        let result = self.with_system(options, |system| system.serves_clients(node));
        result.unwrap_or(true)
    }

    fn runs_at(&self, node: &NodeId) -> Option<String> {
        self.configured_system().ok()?.runs_at(node)
    }

    fn starts_after(&self, node: &NodeId, other: &NodeId) -> bool {
        let configured = self.configured_system();
        configured.is_ok_and(|system| system.starts_after(node, other))
    }

    fn service(&self, node: &NodeId) -> Arc<Service> {
        let configured = self.configured_system();
        configured.map_or_else(|_| Arc::default(), |system| system.service(node))
    }

    fn network_layouts(&self, nodes: &[NodeId]) -> Result<Vec<NodeLayout>, String> {
        let configured = self.configured_system();
        configured.map_or_else(|_| Ok(Vec::new()), |system| system.network_layouts(nodes))
    }

    fn carries_lines(&self) -> Option<&'static [&'static str]> {
        T::FACTS.carries_lines
    }

    fn attach(&self, network: Arc<dyn Network>, seed: u64) {
        self.0
            .iter()
            .for_each(|it| it.attach(Arc::clone(&network), seed));
    }

    fn mark(&self, name: &str, value: &str) {
        self.0.iter().for_each(|system| system.mark(name, value));
    }

    fn keep_client_files(&self, directory: &Path, asserts: bool) {
        let configured = self.0.iter();
        configured.for_each(|system| system.keep_client_files(directory, asserts));
    }

    fn test_commands(&self) -> io::Result<Vec<String>> {
        let configured = self.0.as_ref();
        configured.map_or_else(|| Ok(Vec::new()), Configured::test_commands)
    }

    fn opens_within(&self, timeout: Duration) -> Duration {
        self.configured_system()
            .map_or(timeout, |it| it.opens_within(timeout))
    }

    fn close(&self) -> Pending<'_, ()> {
        Box::pin(async {
            if let Some(system) = &self.0 {
                system.close().await;
            }
        })
    }

    fn assume(&self, options: &Json, assume: &mut Assumptions) {
        // Invalid options are reported by `check_options`.
        let _ = self.with_system(options, |system| system.assume(assume));
    }

    fn images(&self, options: &Json) -> Vec<String> {
        self.with_system(options, T::images).unwrap_or_default()
    }

    fn starts_empty(&self, options: &Json) -> bool {
        self.with_system(options, T::starts_empty).unwrap_or(true)
    }

    fn knows_holders(&self, options: &Json) -> bool {
        self.with_system(options, T::knows_holders).unwrap_or(true)
    }

    fn names_leader(&self, options: &Json) -> bool {
        self.with_system(options, T::names_leader).unwrap_or(true)
    }

    fn reset<'a>(&'a self, spec: &'a NodeSpec) -> Pending<'a, io::Result<()>> {
        Box::pin(async { self.configured_system()?.reset(spec).await })
    }

    fn launch(&self, spec: &NodeSpec) -> Launch {
        let launch = self.with_system(&spec.options, |system| system.launch(spec));
        // If the options are invalid, launch `false`, which exits with an error. A launch without a
        // program would start `tribunal` itself.
        launch.unwrap_or_else(|_| Launch {
            program: Some("false".into()),
            ..Launch::default()
        })
    }

    fn launch_as(&self, spec: &NodeSpec, version: &str) -> Launch {
        let launch = self.with_system(&spec.options, |system| system.launch_as(spec, version));
        launch.unwrap_or_else(|_| self.launch(spec))
    }

    fn status(&self, address: SocketAddr) -> Pending<'_, io::Result<Status>> {
        Box::pin(async move { self.configured_system()?.status(None, address).await })
    }

    fn status_of<'a>(
        &'a self,
        node: &'a NodeId,
        address: SocketAddr,
    ) -> Pending<'a, io::Result<Status>> {
        Box::pin(async move { self.configured_system()?.status(Some(node), address).await })
    }

    fn has_replica_report(&self, node: &NodeId) -> bool {
        self.configured_system()
            .is_ok_and(|system| system.has_replica_report(node))
    }

    fn replica_report<'a>(
        &'a self,
        node: &'a NodeId,
        address: SocketAddr,
    ) -> Pending<'a, Option<ReplicaReport>> {
        Box::pin(async move {
            self.configured_system()
                .ok()?
                .replica_report(node, address)
                .await
        })
    }

    fn told_version<'a>(
        &'a self,
        node: &'a NodeId,
        address: SocketAddr,
    ) -> Pending<'a, Option<String>> {
        Box::pin(async move {
            self.configured_system()
                .ok()?
                .told_version(node, address)
                .await
        })
    }

    fn open<'a>(&'a self, spec: &'a ClientSpec) -> Pending<'a, Result<Box<dyn Client>, Reason>> {
        Box::pin(async {
            let missing = |e: io::Error| Reason::new("no-connection", e.to_string());
            self.configured_system().map_err(missing)?.open(spec).await
        })
    }

    fn change_members<'a>(
        &'a self,
        node: (&'a NodeId, SocketAddr),
        change: &'a MemberChange,
    ) -> Option<Pending<'a, Result<(), Reason>>> {
        self.configured_system().ok()?.change_members(node, change)
    }

    fn member_state(&self) -> Option<&MemberState> {
        self.0.as_ref()?.member_state()
    }
}
