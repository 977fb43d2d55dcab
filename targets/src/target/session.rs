//! A worker's session with its node, which spans a sequence of connections.

use std::sync::Arc;
use std::time::Instant;

use serde_json::Value as Json;
use tokio::time::{sleep, timeout};
use tribunal_results::history::holds::HeldUntil;
use tribunal_results::operation::watch::WatchOperation;
use tribunal_results::{Operation, Outcome, Reason};

use super::exchanges::{ExchangeLog, capture_exchange};
use super::limits::limit_depth;
use super::lock_clients::{AdapterState, LockClients, RenewalLease};
use super::register_encoding::RegisterEncoding;
use super::{Client, ClientSpec, SharedLogin, System, Target, lock_mutex, unknown};

/// A worker's access to its node. Connects on demand, applies timeouts, and never mistakes a late
/// answer for that of a later operation.
pub struct Session {
    target: System,
    spec: ClientSpec,
    client: Option<Box<dyn Client>>,
    /// The last context that a node returned.
    context: Option<Json>,
    login: SharedLogin,
    encoding: RegisterEncoding,
    locks: Arc<LockClients>,
    renewal: RenewalLease,
    exchanges: Option<(Arc<ExchangeLog>, Instant)>,
}

impl Session {
    /// Creates a session without a connection.
    pub fn new(target: impl Into<System>, spec: ClientSpec) -> Self {
        Self {
            target: target.into(),
            spec,
            client: None,
            context: None,
            login: SharedLogin::default(),
            encoding: RegisterEncoding::default(),
            locks: Arc::default(),
            renewal: RenewalLease::Unknown,
            exchanges: None,
        }
    }

    /// Sets how the client gets deletes and large values.
    #[doc(hidden)]
    #[must_use]
    pub const fn with_encoding(mut self, encoding: RegisterEncoding) -> Self {
        self.encoding = encoding;
        self
    }

    /// Lets faults strike this session's adapter while it holds a lock.
    #[doc(hidden)]
    #[must_use]
    pub fn with_lock_clients(self, locks: Arc<LockClients>) -> Self {
        Self { locks, ..self }
    }

    /// Sets whether a renewal without a lease means the lease of its grant.
    #[doc(hidden)]
    #[must_use]
    pub const fn with_renewed_leases(mut self, is_stated: bool) -> Self {
        if is_stated {
            self.renewal = RenewalLease::OfGrant(None);
        }
        self
    }

    /// Keeps requests and responses in a log, with their times since `origin`.
    #[doc(hidden)]
    #[must_use]
    pub fn with_exchange_log(mut self, log: Option<Arc<ExchangeLog>>, origin: Instant) -> Self {
        self.exchanges = log.map(|log| (log, origin));
        self
    }

    /// Moves this session to another node: returns `to`, the session for that node, after giving it
    /// this session's context (such as a vector clock).
    #[must_use]
    pub fn moved(self, to: Self) -> Self {
        Self {
            context: self.context,
            login: self.login,
            renewal: self.renewal,
            ..to
        }
    }

    /// Connects ahead of the first operation. A failure is ignored: the operation retries, and
    /// reports the error.
    pub async fn connect(&mut self) {
        let _reported_later = self.try_connect().await;
    }

    /// Like [`connect`](Self::connect), but returns a failure to the caller instead of ignoring it.
    ///
    /// # Errors
    /// The connection failed or timed out.
    pub async fn try_connect(&mut self) -> Result<(), Reason> {
        if self.client.is_none() {
            self.client = Some(open_with_timeout(&*self.target, &self.spec, &self.login).await?);
        }
        Ok(())
    }

    /// Performs an operation and returns its outcome. Takes at most the operation's timeout, plus
    /// the connection timeout if there is no connection yet.
    pub async fn perform(&mut self, operation: &Operation) -> Outcome {
        self.perform_until(operation, None::<std::future::Ready<()>>)
            .await
    }

    /// Like [`perform`](Self::perform). With a `deadline`, the call is awaited beyond its timeout,
    /// until that future ends.
    pub async fn perform_until(
        &mut self,
        operation: &Operation,
        deadline: Option<impl Future<Output = ()>>,
    ) -> Outcome {
        let (locks, process) = (&self.locks, self.spec.process);
        if locks.state(process) == Some(AdapterState::Killed) {
            // The dying adapter must not return to the pool.
            if let Some(mut client) = self.client.take() {
                let _ = timeout(self.spec.timeout, client.close()).await;
            }
            return Outcome::Info(Reason::new(
                "client-killed",
                "a fault has killed the client",
            ));
        }
        let is_cut_off = || locks.state(process) == Some(AdapterState::CutOff);
        // Taken out of `self`, so that the connection is closed if this future is dropped.
        let mut client = match self.client.take().and_then(keep_if_usable) {
            Some(client) => client,
            None => match open_with_timeout(&*self.target, &self.spec, &self.login).await {
                Ok(mut client) => {
                    self.context.iter().cloned().for_each(|c| client.resume(c));
                    client
                }
                // Without a connection, the operation was never sent.
                Err(reason) => return Outcome::Fail(reason),
            },
        };
        let changed = strip_checker_fields(operation).or_else(|| self.encoding.encode(operation));
        let sent = changed.as_ref().unwrap_or(operation);
        let limit = client.time_for(sent).unwrap_or(self.spec.timeout);
        let node = &self.spec.node;
        let expired = async {
            while is_cut_off() {
                sleep(limit).await;
            }
            sleep(limit).await;
            let Some(deadline) = deadline else {
                return Reason::new("timeout", format!("no answer from {node} within {limit:?}"));
            };
            deadline.await;
            Reason::new(Reason::NEVER_RETURNED, format!("no answer from {node}"))
        };
        let log = self.exchanges.as_ref();
        let outcome = tokio::select! {
            biased;
            outcome = capture_exchange(log, process, client.invoke(sent)) => limit_depth(sent, outcome),
            // The request may still be in flight. Returning drops the client and its connection.
            reason = expired => return unknown(operation, client.explain_timeout(reason)),
        };
        if let Some(context) = client.context() {
            self.context = Some(context.clone());
        }
        // After `info`, a late answer could arrive on this connection, so it is not reused.
        if !matches!(outcome, Outcome::Info(_)) {
            if !is_cut_off() {
                locks.set_state(process, client.pid().map(AdapterState::Running));
            }
            self.client = keep_if_usable(client);
        } else if locks.held_until == HeldUntil::Session {
            // An idle adapter would keep its session and its locks. One that takes too long is killed.
            let _ = timeout(limit, client.close()).await;
        }
        let outcome = self.renewal.complete(operation, outcome);
        self.encoding
            .decode(operation, locks.apply_promise(outcome))
    }

    /// The credentials that a login has returned since the last call.
    #[doc(hidden)]
    pub fn take_new_credentials(&mut self) -> Vec<Json> {
        std::mem::take(&mut lock_mutex(&self.login).new_credentials)
    }

    /// Whether the system has ended the login since the last call.
    #[doc(hidden)]
    pub fn take_logout(&mut self) -> bool {
        std::mem::take(&mut lock_mutex(&self.login).has_expired)
    }

    /// Switches to a new process number, and discards the connection and the context.
    pub fn renumber(&mut self, process: u64) {
        self.client = None;
        self.context = None;
        self.locks.set_state(self.spec.process, None);
        self.spec.process = process;
    }
}

async fn open_with_timeout(
    target: &dyn Target,
    spec: &ClientSpec,
    login: &SharedLogin,
) -> Result<Box<dyn Client>, Reason> {
    let limit = target.opens_within(spec.timeout);
    let open = async {
        let mut client = target.open(spec).await?;
        client.log_in(SharedLogin::clone(login)).await?;
        Ok(client)
    };
    timeout(limit, open).await.unwrap_or_else(|_| {
        let text = format!(
            "{} did not complete the handshake within {limit:?}",
            spec.node
        );
        Err(Reason::new("no-connection", text))
    })
}

fn keep_if_usable(mut client: Box<dyn Client>) -> Option<Box<dyn Client>> {
    client.is_usable().then_some(client)
}

/// A `subscribe` without the fields that only the checker reads, since a client may reject unknown
/// ones; `None` for other operations.
fn strip_checker_fields(operation: &Operation) -> Option<Operation> {
    let WatchOperation::Subscribe(mut subscription) = WatchOperation::of(operation)? else {
        return None;
    };
    subscription.catch_up_ms = None;
    subscription.lacks_cursor = false;
    Some(WatchOperation::Subscribe(subscription).to_operation())
}

#[cfg(test)]
mod tests {
    use tribunal_results::operation::watch::Subscription;

    use super::*;

    #[test]
    fn clients_do_not_get_the_fields_of_the_checker() {
        let mut subscription = Subscription::default();
        subscription.last_event_id = Some("a".into());
        let sent = WatchOperation::Subscribe(subscription.clone()).to_operation();
        subscription.catch_up_ms = Some(5000);
        subscription.lacks_cursor = true;
        let recorded = WatchOperation::Subscribe(subscription).to_operation();
        assert_eq!(strip_checker_fields(&recorded), Some(sent));
    }
}
