//! Cuts off one client, although all clients share their links.
//!
//! The nodes see its connections reset, as they would once TCP gives up, which may take hours. The client
//! gets no answer of any kind, and learns of the resets only afterwards.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::sync::Arc;

use tokio::sync::watch;

/// A client's processes.
pub trait PortOwner: Debug + Send + Sync {
    /// The local ports of the TCP sockets that they have now.
    fn list_ports(&self) -> BTreeSet<u16>;
}

/// The client that is cut off, if any.
pub(crate) type IsolatedClient = Option<Arc<dyn PortOwner>>;

#[derive(Debug, Default)]
pub(crate) struct ClientIsolation(pub(super) watch::Sender<IsolatedClient>);

impl ClientIsolation {
    pub(super) async fn wait_until_isolated(&self, port: u16) {
        self.wait_for(|client| client.iter().any(|it| it.list_ports().contains(&port)))
            .await;
    }

    pub(super) async fn wait_for_end(&self) {
        self.wait_for(Option::is_none).await;
    }

    async fn wait_for(&self, condition: impl FnMut(&IsolatedClient) -> bool) {
        // The sender is a field of `self`, so this cannot fail.
        let _ = self.0.subscribe().wait_for(condition).await;
    }
}
