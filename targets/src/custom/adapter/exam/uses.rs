//! One check for each use that an adapter declares in `supports`.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use tribunal_results::history::usage::CallUsage;
use tribunal_results::{Answer, LockGrant, Operation, Outcome};

use super::AdapterCheckOutcome::{self, Fault, Pass, Warn};
use super::trial::{FaultyServer, ServerBehaviour, client_spec};
use super::{AdapterCheckResult, AdapterTest, greeting_warning};
use crate::custom::adapter::{AdapterPool, START_WITHIN};
use crate::target::uses::ClientUse;
use crate::target::{Client, KeptClient};

/// A whole number of seconds, since some libraries round waits down.
const WAIT: Duration = Duration::from_secs(2);
/// How long a call must go on to count as blocked.
const BLOCKED_AFTER: Duration = Duration::from_millis(300);

impl AdapterTest<'_> {
    pub(super) async fn check_use(
        &self,
        word: ClientUse,
        mutation: &Operation,
    ) -> (&'static str, AdapterCheckResult) {
        match word {
            ClientUse::Reuse => (
                "`reuse`: connects again after an error",
                self.check_reuse(mutation).await,
            ),
            ClientUse::Share => (
                "`share`: answers beside a blocked call",
                self.check_share(mutation).await,
            ),
            ClientUse::Cancel => (
                "`cancel`: ends a blocked call",
                self.check_cancel(mutation).await,
            ),
            ClientUse::Wait => (
                "`wait`: blocks until the lock is released",
                self.check_wait().await,
            ),
            ClientUse::Readers => (
                "`readers`: shares a lock only among readers",
                self.check_readers().await,
            ),
        }
    }

    async fn open_kept(
        &self,
        address: SocketAddr,
    ) -> Result<Arc<dyn KeptClient>, AdapterCheckOutcome> {
        let pool = AdapterPool::new(self.options.command.clone(), self.env.to_vec());
        let pool = Arc::new(pool.supporting(self.supports.clone()));
        let opened = pool
            .open(&client_spec(address, self.options.patience))
            .await;
        let mut client = opened.map_err(|reason| match reason.code.as_str() {
            "no-connection" if Some(address) != self.options.server => greeting_warning(),
            _ => Fault(reason.text),
        })?;
        let kept = client.keep(self.supports.has(ClientUse::Share));
        kept.ok_or_else(|| Fault("the adapter has exited".into()))
    }

    /// Fails if the adapter does not answer in time.
    async fn call(
        &self,
        client: &mut dyn Client,
        operation: &Operation,
        usage: &mut CallUsage,
    ) -> Result<Outcome, AdapterCheckOutcome> {
        let limit = self.options.patience + WAIT + Duration::from_millis(usage.wait_ms);
        let outcome = timeout(limit, client.invoke_as(operation, usage)).await;
        outcome.map_err(|_| {
            Fault(format!(
                "{}: no response within {limit:?}",
                operation.name()
            ))
        })
    }

    async fn check_reuse(&self, mutation: &Operation) -> AdapterCheckResult {
        let server = FaultyServer::start(ServerBehaviour::HangUp).await?;
        let kept = self.open_kept(server.address).await?;
        let mut last = Outcome::Ok(Answer::Done);
        // A library may wait before it connects again.
        let attempts = async {
            let mut sent = 0;
            for process in 1.. {
                let (before, mut client) =
                    (server.bytes_received(), Arc::clone(&kept).attach(process));
                last = self
                    .call(&mut *client, mutation, &mut CallUsage::default())
                    .await?;
                sent += u32::from(server.bytes_received() > before);
                if sent == 2 || kept.is_closed() {
                    break;
                }
                sleep(BLOCKED_AFTER).await;
            }
            Ok::<_, AdapterCheckOutcome>(sent == 2)
        };
        Ok(
            match timeout(START_WITHIN, attempts).await.unwrap_or(Ok(false))? {
                true => Pass("the next process reached the server".into()),
                false => Fault(format!(
                    "after its connection broke, the client sent nothing more ({last}); let the library \
                 reconnect, or declare none of `reuse`, `share` and `cancel`"
                )),
            },
        )
    }

    async fn check_share(&self, mutation: &Operation) -> AdapterCheckResult {
        let server = FaultyServer::start(ServerBehaviour::Silent).await?;
        let kept = self.open_kept(server.address).await?;
        let [mut first, mut second] = [1, 2].map(|process| Arc::clone(&kept).attach(process));
        let (unknown, usage) = (
            Operation::Custom {
                name: "no-such-function".into(),
                value: ().into(),
            },
            &mut CallUsage::default(),
        );
        tokio::select! {
            biased;
            outcome = first.invoke(mutation) => Ok(Warn(format!(
                "the first call ended ({outcome}) before the second was answered: serve each process in its \
                 own thread or task"
            ))),
            outcome = self.call(&mut *second, &unknown, usage) => outcome.map(|_| Pass("the second call ended first".into())),
        }
    }

    async fn check_cancel(&self, mutation: &Operation) -> AdapterCheckResult {
        let server = FaultyServer::start(ServerBehaviour::Silent).await?;
        let mut client = self.open_kept(server.address).await?.attach(1);
        let usage = &mut CallUsage {
            cancel: Some(0.5),
            ..CallUsage::default()
        };
        let start = Instant::now();
        let outcome = self.call(&mut *client, mutation, usage).await?;
        // Helper files take any error after a cancellation for its effect, even the library's own timeout.
        let (name, is_prompt) = (mutation.name(), start.elapsed() < self.options.patience / 2);
        Ok(match outcome {
            _ if usage.is_interrupted(&outcome) && is_prompt => Pass(format!("{name}: cancelled")),
            Outcome::Fail(_) if usage.is_cancelled && server.bytes_received() > 0 => {
                Fault(format!(
                    "a cancelled {name} returned fail, although it may have arrived: do not catch the cancellation"
                ))
            }
            _ => Warn(format!(
                "{name} was not interrupted ({outcome}): await the library, or pass it `op.signal` or `op.Context`"
            )),
        })
    }

    /// Two processes, each with its own client of the real server.
    async fn open_rivals(&self) -> Result<[Box<dyn Client>; 2], AdapterCheckOutcome> {
        let skipped = || Warn("this check needs `--server`".into());
        let server = self.options.server.ok_or_else(skipped)?;
        Ok([
            self.open_kept(server).await?.attach(1),
            self.open_kept(server).await?.attach(2),
        ])
    }

    /// Returns the release of the lock, or `None` if it was refused.
    async fn acquire(
        &self,
        client: &mut dyn Client,
        lock: &str,
        mut usage: CallUsage,
    ) -> Result<Option<Operation>, AdapterCheckOutcome> {
        let release = |token| {
            Some(Operation::Release {
                lock: lock.into(),
                token,
            })
        };
        match self
            .call(
                client,
                &Operation::TryAcquire { lock: lock.into() },
                &mut usage,
            )
            .await?
        {
            Outcome::Ok(Answer::Grant(grant)) => Ok(release(grant.token)),
            Outcome::Ok(_) => Ok(release(LockGrant::NO_TOKEN)),
            Outcome::Fail(reason) if reason.code == "not-supported" => {
                Err(Warn("this check needs `try-acquire`".into()))
            }
            Outcome::Fail(_) => Ok(None),
            Outcome::Info(reason) => Err(Fault(format!("try-acquire returned info: {reason}"))),
        }
    }

    async fn release(
        &self,
        client: &mut dyn Client,
        release: Option<Operation>,
    ) -> Result<(), AdapterCheckOutcome> {
        if let Some(release) = release {
            self.call(client, &release, &mut CallUsage::default())
                .await?;
        }
        Ok(())
    }

    async fn check_wait(&self) -> AdapterCheckResult {
        let [mut holder, mut waiter] = self.open_rivals().await?;
        let held = self
            .acquire(&mut *holder, "k2", CallUsage::default())
            .await?;
        let held = held.ok_or_else(|| Fault("the free lock k2 was refused".into()))?;
        let waiting = CallUsage {
            wait_ms: WAIT.as_secs() * 1000,
            ..CallUsage::default()
        };
        let released = async {
            sleep(BLOCKED_AFTER).await;
            self.release(&mut *holder, Some(held)).await
        };
        let (granted, released) = tokio::join!(self.acquire(&mut *waiter, "k2", waiting), released);
        let granted = released.and(granted)?;
        let outcome = match granted {
            Some(_) => Pass("granted".into()),
            None => Fault(format!(
                "a request that could wait for {WAIT:?} was refused, although the lock was released after \
                 {BLOCKED_AFTER:?}: pass `op.wait` to the library"
            )),
        };
        self.release(&mut *waiter, granted).await.map(|()| outcome)
    }

    async fn check_readers(&self) -> AdapterCheckResult {
        let [mut first, mut second] = self.open_rivals().await?;
        let shared = CallUsage {
            is_shared: true,
            ..CallUsage::default()
        };
        let held = self.acquire(&mut *first, "k3", shared).await?;
        let mut outcome = Pass("two readers, and no writer beside one".into());
        for usage in [shared, CallUsage::default()] {
            let granted = self.acquire(&mut *second, "k3", usage).await?;
            match (usage.is_shared, granted.is_some()) {
                (true, false) => {
                    outcome = Fault(
                        "a second reader was refused: take the read lock if `op.shared`".into(),
                    )
                }
                (false, true) => outcome = Fault("a writer was granted beside a reader".into()),
                _ => {}
            }
            self.release(&mut *second, granted).await?;
        }
        self.release(&mut *first, held).await.map(|()| outcome)
    }
}
