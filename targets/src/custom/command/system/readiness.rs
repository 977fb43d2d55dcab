//! Chooses the readiness probe and the port of a node, from the suite, the Compose file and the
//! image, in this order of precedence.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use tokio::time::sleep;
use tribunal_results::NodeId;

use super::{CommandSystem, PLACEHOLDER_PORT, probe};
use crate::custom::command::image::Image;
use crate::custom::command::options::{ReadinessProbe, StopOption};
use crate::custom::command::template::{TemplateVariables, with_version};
use crate::node::service::lifecycle::Lifecycle;
use crate::target::short_command::within;
use crate::target::{System as _, lock_mutex};

/// How long a service may take to open its preferred port after another one.
const PREFERRED_PORT_DELAY: Duration = Duration::from_millis(500);

impl CommandSystem {
    /// The lifecycle of a node's service, completed by its image and overridden by the suite.
    pub(super) fn resolve_lifecycle(&self, node: &NodeId) -> Lifecycle {
        let group = self.groups.iter().find(|group| group.has(node));
        let declared = group.map(|group| group.service.lifecycle.clone());
        let mut lifecycle = declared.unwrap_or_default();
        if let Some(group) = group {
            lifecycle.restart = group.options.restart.unwrap_or(lifecycle.restart);
            lifecycle.has_durable_setup = group.options.durable_setup;
        }
        if group.is_some_and(|group| group.runs_once) {
            lifecycle.require_completion();
        }
        if let Some(server) = self.server_of(node) {
            lifecycle.is_ready_made = true;
            lifecycle.has_durable_setup = true;
            lifecycle.unsafe_faults = server.unsafe_faults;
            lifecycle.stop_signal = Some(server.stop_signal as i32);
        }
        let options = self.node_options(node);
        if let Some(config) = self.image_name(node).and_then(|it| Image::inspected(&it)) {
            lifecycle.inherit_from_image(&config);
        }
        if !lifecycle.is_compose {
            return lifecycle;
        }
        if self.serves_clients(node) {
            lifecycle.require_listening();
        }
        if let Some(port) = options.port {
            lifecycle.override_port(port);
        }
        if options.ready != ReadinessProbe::default() {
            lifecycle.override_probe(options.ready != ReadinessProbe::Started);
        }
        if let StopOption::Signal(signal) = options.stop {
            lifecycle.stop_signal = Some(signal as i32);
        }
        lifecycle
    }

    /// The name of a node's image; `None` if it has none, or if its version is not chosen yet.
    fn image_name(&self, node: &NodeId) -> Option<String> {
        let name = self.node_options(node).image.as_deref()?;
        if !name.contains("{{") {
            return Some(name.to_owned());
        }
        let version = lock_mutex(&self.nodes).get(node)?.version.clone()?;
        with_version(name, &version)
    }

    /// The port at which clients reach a node, unless the harness assigns it.
    pub(super) fn fixed_port(&self, node: &NodeId) -> Option<u16> {
        let options = self.node_options(node);
        if options.port.is_some() || options.image.is_none() {
            return options.port;
        }
        let lifecycle = self.resolve_lifecycle(node);
        if !lifecycle.is_compose {
            let image = Image::find(options.image.as_deref()?).ok()?;
            return image.single_exposed_port();
        }
        let rank = lock_mutex(&self.port_ranks).get(node).copied();
        lifecycle.ports().get(rank.unwrap_or(0)).copied()
    }

    pub(super) async fn check_ready(&self, variables: &TemplateVariables<'_>) -> io::Result<()> {
        let text = |text: &str| variables.fill(text).map_err(io::Error::other);
        let ready = &self.node_options(&variables.spec.id).ready;
        if let Some(image) = self
            .container_image(variables)
            .filter(|_| *ready == ReadinessProbe::default())
        {
            return self.check_container(&image, variables).await;
        }
        match ready {
            ReadinessProbe::Started => Ok(()),
            ReadinessProbe::Assertions => self.check_setup_complete(variables.spec),
            ReadinessProbe::Tcp(address) => probe::check_tcp(&text(address)?).await,
            ReadinessProbe::Http(url) => {
                probe::check_http(&text(url)?, self.common.client.tls()).await
            }
            ReadinessProbe::Command(argv) => {
                let command = self.render_command(argv, variables)?;
                command.for_option("ready").perform().await.map(drop)
            }
            ReadinessProbe::Log(wanted) => self.check_log_contains(variables.spec, &text(wanted)?),
        }
    }

    /// Probes a container for which the suite has no probe: by its health check, or else its ports.
    async fn check_container(
        &self,
        image: &Image,
        variables: &TemplateVariables<'_>,
    ) -> io::Result<()> {
        let (node, address) = (&variables.spec.id, variables.address);
        let lifecycle = self.resolve_lifecycle(node);
        if !lifecycle.is_compose {
            return match (image.health_command(), address.port()) {
                (Some(argv), _) => self
                    .render_command(&argv, variables)?
                    .perform()
                    .await
                    .map(drop),
                // The image declares no port, so there is nothing to probe.
                (None, PLACEHOLDER_PORT) => Ok(()),
                _ => probe::check_tcp(&address.to_string()).await,
            };
        }
        let ports = lifecycle.ports();
        let Some(check) = lifecycle.health_check() else {
            return self.check_ports(node, address.ip(), ports).await;
        };
        // The command is not a template: `{{` in it belongs to the service.
        let run = async { self.command_for_node(node, &check.command)?.perform().await };
        let result = within(check.timeout, run).await;
        (result.map_err(io::Error::other).flatten())
            .map_err(|e| io::Error::new(e.kind(), format!("its health check failed: {e}")))?;
        if ports.len() > 1 && self.serves_clients(node) {
            // This only chooses the clients' port. The health check alone decides readiness.
            let _ = self.check_ports(node, address.ip(), ports).await;
        }
        Ok(())
    }

    /// Succeeds if there are no ports, or if one accepts a connection. Remembers the best port that
    /// ever did. From then on, worse ports do not count, since clients do not use them.
    async fn check_ports(&self, node: &NodeId, host: IpAddr, ports: &[u16]) -> io::Result<()> {
        if ports.is_empty() {
            return Ok(());
        }
        let known = lock_mutex(&self.port_ranks).get(node).copied();
        let ports = known.and_then(|rank| ports.get(..=rank)).unwrap_or(ports);
        let mut rank = find_open_port(host, ports).await?;
        if rank > 0 && known.is_none() {
            sleep(PREFERRED_PORT_DELAY).await;
            rank = find_open_port(host, ports).await?;
        }
        lock_mutex(&self.port_ranks).insert(node.clone(), rank);
        Ok(())
    }
}

/// The index of the first port that accepts a connection.
async fn find_open_port(host: IpAddr, ports: &[u16]) -> io::Result<usize> {
    for (index, port) in ports.iter().enumerate() {
        let address = SocketAddr::new(host, *port).to_string();
        if probe::check_tcp(&address).await.is_ok() {
            return Ok(index);
        }
    }
    Err(io::Error::other(format!(
        "none of its ports {ports:?} accepts connections; if it uses another, set `port` for its group"
    )))
}
