//! Drops the packets of the client that is cut off.

use std::collections::BTreeSet;

use tokio::sync::watch;

use super::flows::{FlowTable, PacketDelivery};
use super::packet::TcpSegment;
use crate::fabric::isolation::IsolatedClient;

/// The switch port of all clients.
const CLIENTS: usize = 0;

pub(super) struct ClientFilter {
    client: watch::Receiver<IsolatedClient>,
    ports: BTreeSet<u16>,
    /// The resets that the client gets when it is connected again.
    withheld: Vec<PacketDelivery>,
}

impl ClientFilter {
    pub(super) const fn new(client: watch::Receiver<IsolatedClient>) -> Self {
        Self {
            client,
            ports: BTreeSet::new(),
            withheld: Vec::new(),
        }
    }

    fn read_ports(&mut self) {
        self.ports = self
            .client
            .borrow()
            .as_ref()
            .map(|it| it.list_ports())
            .unwrap_or_default();
    }

    /// Follows a change of the client, and returns the resets to send now.
    pub(super) fn refresh(&mut self, flows: &mut FlowTable) -> Vec<PacketDelivery> {
        if !self.client.has_changed().unwrap_or(false) {
            return Vec::new();
        }
        self.client.mark_unchanged();
        self.read_ports();
        let connections = flows.connections_from(CLIENTS, &self.ports).into_iter();
        let resets = connections.flat_map(|it| flows.reset_connection(it));
        let (later, now): (Vec<_>, Vec<_>) = resets.partition(|(port, _)| *port == CLIENTS);
        [std::mem::replace(&mut self.withheld, later), now].concat()
    }

    pub(super) fn drops(&mut self, (from, to): (usize, usize), segment: &TcpSegment) -> bool {
        if from == CLIENTS && segment.is_syn() {
            self.read_ports();
        }
        (from == CLIENTS && self.ports.contains(&segment.source_port))
            || (to == CLIENTS && self.ports.contains(&segment.destination_port))
    }
}
