//! Waits that end early if the run is interrupted.

use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::FaultContext;
use crate::lock_mutex;

/// How long a wait goes on after Ctrl-C. Most faults finish within it.
const INTERRUPT_GRACE: Duration = Duration::from_secs(1);

/// How long [`FaultContext::wait_for`] waits: in total, and once the run is interrupted.
#[derive(Clone, Copy)]
pub(crate) struct WaitLimits {
    pub(crate) timeout: Duration,
    pub(crate) interrupt_grace: Duration,
}

impl WaitLimits {
    pub(crate) const fn with_timeout(timeout: Duration) -> Self {
        Self {
            timeout,
            interrupt_grace: INTERRUPT_GRACE,
        }
    }
}

impl FaultContext {
    /// Awaits `work` within `limits`. The error ends a sentence, such as "was interrupted".
    pub(crate) async fn wait_for<T>(
        &self,
        limits: WaitLimits,
        work: impl Future<Output = T>,
    ) -> Result<T, String> {
        let interrupt = lock_mutex(&self.tasks.0).interrupt.clone();
        // This yields `None` if the run cannot be interrupted, which disables its branch below.
        let interrupted = async {
            interrupt?.wait_for(|is_set| *is_set).await.ok()?;
            sleep(limits.interrupt_grace).await;
            Some(())
        };
        tokio::select! {
            biased;
            result = timeout(limits.timeout, work) => {
                result.map_err(|_| format!("took longer than {:?}", limits.timeout))
            }
            Some(()) = interrupted => Err("was interrupted".into()),
        }
    }
}
