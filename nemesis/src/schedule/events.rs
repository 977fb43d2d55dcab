//! Builds the events that report the injection of a fault.

use serde_json::{Value as Json, json};
use tokio::sync::{mpsc, watch};
use tribunal_results::{FaultEvent, FaultPhase};

use crate::fault::{Injection, InjectionOutcome, RegisteredFault, Strike};

/// The event that announces a fault. `injection` is `None` if none could be chosen.
pub(super) fn event_before_inject(
    fault: &dyn RegisteredFault,
    id: u64,
    injection: Option<&Injection>,
) -> FaultEvent {
    FaultEvent {
        fault: fault.name().to_owned(),
        id,
        phase: FaultPhase::Inject,
        nodes: injection.map(|i| i.nodes.clone()).unwrap_or_default(),
        links: injection.map(|i| i.links.clone()).unwrap_or_default(),
        what: injection.map(|i| i.what.clone()).unwrap_or_default(),
        skipped: None,
        proof: Json::Null,
        bit: None,
        injection: Json::Null,
    }
}

pub(super) fn event_after_inject(
    event: &FaultEvent,
    injection: Option<&Injection>,
    injected: InjectionOutcome,
) -> FaultEvent {
    let mut event = event.clone();
    event.phase = FaultPhase::Injected;
    event.injection = json!(injection);
    match injected {
        InjectionOutcome::Installed(proof) => event.proof = proof,
        InjectionOutcome::Skipped(reason) => event.skipped = Some(reason),
    }
    event
}

/// Reports what an aimed fault has done so far, if `--fail-fast` aborts the nemesis during its strike.
/// Such a fault is active from its first point on, and makes further choices meanwhile.
pub(super) struct UnfinishedStrike<'a> {
    fault: &'a dyn RegisteredFault,
    id: u64,
    /// `None` if there is nothing to report.
    injection: Option<watch::Receiver<Injection>>,
    report: &'a mpsc::Sender<FaultEvent>,
}

impl<'a> UnfinishedStrike<'a> {
    pub(super) fn new(
        fault: &'a dyn RegisteredFault,
        id: u64,
        strike: &Strike,
        report: &'a mpsc::Sender<FaultEvent>,
    ) -> Self {
        // Only an aimed fault makes choices during its strike that are not reported yet.
        let is_aimed = fault.as_aimed().is_some();
        Self {
            fault,
            id,
            injection: is_aimed.then(|| strike.injection.clone()),
            report,
        }
    }

    /// The strike has ended, and its outcome is reported instead.
    pub(super) fn dismiss(mut self) {
        self.injection = None;
    }
}

impl Drop for UnfinishedStrike<'_> {
    fn drop(&mut self) {
        let Some(injection) = &self.injection else {
            return;
        };
        let injection = injection.borrow();
        let event = event_before_inject(self.fault, self.id, Some(&injection));
        let outcome = InjectionOutcome::Installed(Json::Null);
        let event = event_after_inject(&event, Some(&injection), outcome);
        let _record_may_have_ended = self.report.try_send(event);
    }
}
