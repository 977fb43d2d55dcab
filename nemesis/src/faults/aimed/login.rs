//! The part of `lose-reply` that strikes the login of the connection which replaces a client's lost one.

use std::sync::Arc;
use std::time::Duration;

use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use rand_pcg::Pcg64Mcg;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use crate::fabric::{HeldMessage, ReplyLoss, RequestObserver};

/// A client under load connects again within this time.
const RECONNECT_WAIT: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum LoginFailure {
    Close,
    Cut,
    Late,
    /// The server's end is gone, as after a power failure. The client learns that only if it sends something.
    Silence,
}

/// What happens to one reply within a login.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct LoginStrike {
    how: LoginFailure,
    /// How many replies pass first.
    skipped: u32,
}

impl LoginStrike {
    pub(super) fn draw(rng: &mut Pcg64Mcg) -> Option<Self> {
        use LoginFailure::{Close, Cut, Late, Silence};
        let strike = Self {
            // A run has few strikes, and only one may be a silence, which finds most.
            how: *[Close, Cut, Late, Silence, Silence, Silence].choose(rng)?,
            // Most logins take a single round trip, and few more than three.
            skipped: *[0, 0, 1, 2].choose(rng)?,
        };
        rng.random::<bool>().then_some(strike)
    }

    /// Sets the trap now. The result carries out the strike, and returns what it has done, if a login came.
    /// `delay` is that of a late reply, and of the end of the old connection.
    pub(super) fn arm(
        self,
        observer: &Arc<RequestObserver>,
        lost: &HeldMessage,
        delay: Duration,
    ) -> impl Future<Output = Option<Self>> + use<> {
        let (login, observer) = (
            observer.logins.arm(lost, self.skipped),
            Arc::clone(observer),
        );
        async move {
            let reply = timeout(RECONNECT_WAIT + delay, login?).await.ok()?.ok()?;
            let held = reply.held;
            held.has_connection().then_some(())?;
            let how = match self.how {
                LoginFailure::Silence
                    if !(reply.is_authentication && observer.logins.take_silence()) =>
                {
                    LoginFailure::Close
                }
                how => how,
            };
            match how {
                LoginFailure::Close => drop(held.lose(ReplyLoss::Close, delay).await),
                LoginFailure::Cut => drop(held.lose(ReplyLoss::Cut, delay).await),
                LoginFailure::Late => sleep(delay).await,
                LoginFailure::Silence => held.silence(),
            }
            Some(Self { how, ..self })
        }
    }

    pub(super) const fn describe(self) -> &'static str {
        match self.how {
            LoginFailure::Close => "was closed during its login",
            LoginFailure::Cut => "was reset during its login",
            LoginFailure::Late => "got a late reply to its login",
            LoginFailure::Silence => "died silently during its login",
        }
    }
}
