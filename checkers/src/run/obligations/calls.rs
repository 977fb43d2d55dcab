//! Each call returns, if the suite demands that.

use std::sync::Arc;

use tribunal_results::Reason;

use super::obligation::{CompletedCall, Obligations, Wait, Waiter};
use super::outage::{Outage, Subject};
use super::periods::QuietPeriod;
use super::policy::RecoveryPolicy;

#[derive(Debug)]
pub(super) struct Calls(pub(super) Arc<RecoveryPolicy>);

impl Obligations for Calls {
    fn end_call(&mut self, call: &CompletedCall<'_>) -> Vec<Outage> {
        let reason = call.outcome.reason();
        if reason.is_none_or(|reason| reason.code != Reason::NEVER_RETURNED) {
            return Vec::new();
        }
        let symptom = format!(
            "p{}'s {} at {} did not return",
            call.process, call.operation, call.node
        );
        let period = QuietPeriod {
            start: call.completed,
            last_heal: call.last_heal,
            ..QuietPeriod::default()
        };
        let span = (
            call.invoked.saturating_add(call.usage.wait()),
            call.completed,
        );
        vec![Outage {
            proven: call.quiet_since.map(|start| (span.0.max(start), span.1)),
            ..Outage::new(Subject::Call, symptom, span, self.0.limit, &period)
        }]
    }

    fn end_period(&mut self, _: &QuietPeriod) -> Vec<Outage> {
        Vec::new()
    }

    fn is_awaited(&self, wait: &Wait<'_>) -> bool {
        self.0.demands_returns
            && wait.waiter == Waiter::NextFault
            && wait.period.follows_fault()
            && wait.has_earlier_call
    }
}
