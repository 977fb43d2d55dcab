//! Explains why holds that overlap were counted as certain.

use std::collections::BTreeSet;

use tribunal_results::history::holds::{HeldUntil, HoldLimits};
use tribunal_results::{Call, History, Nanos};

use crate::findings::explain::format_seconds;

/// Names the holders that missed their loss, and the promises that would explain the overlap at `time`.
pub(crate) fn explain_overlap(history: &History, grants: &[&Call], time: Nanos) -> Vec<String> {
    let (mut limits, mut remarks) = (HoldLimits::default(), BTreeSet::new());
    for grant in grants {
        if let Some(strike) = limits.find_strike(history, grant).filter(|it| it.at < time)
            && let Some((claim, due)) = strike.find_last_claim(history).zip(strike.notice_due)
        {
            remarks.insert(format!(
                "p{} was cut off at {}, and had until {} to report `lock-lost`. Its {} at {} still succeeded.",
                grant.process, format_seconds(strike.at), format_seconds(due), claim.operation.kind(), format_seconds(claim.invoked.time),
            ));
        } else if let Some(promise) = limits.list_excuses(history, grant, time).first() {
            let event = match promise {
                HeldUntil::NodeExit => "when the node that granted it exits",
                _ => "with its client's session or connection",
            };
            remarks.insert(format!(
                "If a hold ends {event}, give the workload `{promise}`."
            ));
        }
    }
    remarks.into_iter().collect()
}
