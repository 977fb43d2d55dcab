//! The clients that outlive the processes of a history, as an application's do.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use tokio::time::Instant;
use tribunal_results::{NodeId, Reason};

use super::client::{Client, KeptClient};
use super::lock_mutex;

/// How many replaced clients stay open, so that they can be tried again.
const REPLACED_MAX: usize = 16;

/// A kept client, with its number in the history.
#[derive(Clone)]
pub(super) struct NumberedClient {
    pub(super) number: u64,
    pub(super) client: Arc<dyn KeptClient>,
}

/// The client that a group of threads uses at one node, or else when and why it could not be opened.
type Current = Arc<tokio::sync::Mutex<Option<Result<NumberedClient, (Instant, Reason)>>>>;

/// The kept clients of one run.
#[derive(Default)]
pub struct KeptClients {
    opened: AtomicU64,
    current: Mutex<BTreeMap<(usize, NodeId), Current>>,
    replaced: Mutex<VecDeque<NumberedClient>>,
}

/// The access of one thread to the kept clients.
#[derive(Clone)]
pub struct ClientGroup {
    /// Those of the whole run.
    pub clients: Arc<KeptClients>,
    /// Threads with the same index use the same client at each node.
    pub index: usize,
    /// Whether other threads may have this index.
    pub is_shared: bool,
}

impl ClientGroup {
    fn current(&self, node: &NodeId) -> Current {
        let mut all = lock_mutex(&self.clients.current);
        Arc::clone(all.entry((self.index, node.clone())).or_default())
    }

    /// The group's client at this node. If it has none that is usable, `open` provides one.
    pub(super) async fn find_or_open(
        &self,
        node: &NodeId,
        open: impl Future<Output = Result<Box<dyn Client>, Reason>>,
    ) -> Result<NumberedClient, Reason> {
        let (asked, current) = (Instant::now(), self.current(node));
        let mut current = current.lock().await;
        match &*current {
            Some(Ok(kept)) if kept.client.is_usable() => return Ok(kept.clone()),
            // Threads that have waited for one attempt do not each make another.
            Some(Err((failed, reason))) if *failed > asked => return Err(reason.clone()),
            _ => *current = None,
        }
        let opened = open.await.and_then(|mut client| {
            let unsupported = || Reason::new("no-adapter", "this client cannot be reused");
            Ok(NumberedClient {
                client: client.keep(self.is_shared).ok_or_else(unsupported)?,
                number: self.clients.opened.fetch_add(1, Ordering::Relaxed),
            })
        });
        *current = Some(opened.clone().map_err(|reason| (Instant::now(), reason)));
        opened
    }

    /// Makes the group open a new client, if the one with this number is still its current one.
    pub(super) async fn replace(&self, node: &NodeId, number: u64) {
        let current = self.current(node);
        let mut current = current.lock().await;
        let old = current.take_if(|it| it.as_ref().is_ok_and(|it| it.number == number));
        let mut replaced = lock_mutex(&self.clients.replaced);
        replaced.extend(old.and_then(Result::ok));
        if replaced.len() > REPLACED_MAX {
            replaced.pop_front();
        }
    }

    /// A client that was replaced, unless another thread is using it.
    pub(super) fn find_replaced(&self, number: u64) -> Option<NumberedClient> {
        let replaced = lock_mutex(&self.clients.replaced);
        let found = replaced.iter().find(|it| it.number == number)?;
        (found.client.is_usable() && Arc::strong_count(&found.client) == 1).then(|| found.clone())
    }
}
