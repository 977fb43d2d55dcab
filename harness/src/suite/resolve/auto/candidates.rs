//! The faults that `auto` decides on.

use tribunal_nemesis::profile::FaultTolerance;
use tribunal_nemesis::schedule::{FaultPlan, FaultSetting};
use tribunal_nemesis::{ALL, find};
use tribunal_results::history::fault_type::FaultType;

pub(super) struct FaultCandidate {
    pub(super) name: &'static str,
    pub(super) tolerance: FaultTolerance,
    /// Whether this is `crash-point` with `requests`, which counts as a fault of its own.
    pub(super) is_crash_at_requests: bool,
}

pub(super) fn list_candidates() -> impl Iterator<Item = FaultCandidate> {
    ALL.iter().flat_map(|fault| {
        let has_variant = FaultType::of(fault.name()) == FaultType::CrashPoint;
        let variants = std::iter::once(false).chain(has_variant.then_some(true));
        variants.map(|is_crash_at_requests| FaultCandidate {
            name: fault.name(),
            tolerance: fault.profile().tolerance,
            is_crash_at_requests,
        })
    })
}

/// Such a fault gets an entry for each group.
pub(super) fn strikes_nodes(fault: &str) -> bool {
    find(fault).is_some_and(|fault| fault.profile().strikes_nodes())
}

impl FaultCandidate {
    pub(super) fn label(&self) -> String {
        let suffix = if self.is_crash_at_requests {
            " at requests"
        } else {
            ""
        };
        format!("{}{suffix}", self.name)
    }

    pub(super) fn to_entry(&self) -> FaultPlan {
        let mut entry = FaultPlan::from_auto(self.name);
        if self.is_crash_at_requests {
            entry.set_default(FaultSetting::Requests("all"));
        }
        entry
    }

    pub(super) fn is_replaced_by(&self, listed: &FaultPlan) -> bool {
        listed.fault == self.name && listed.is_crash_at_requests() == self.is_crash_at_requests
    }
}

#[cfg(test)]
mod tests {
    use tribunal_nemesis::profile::FaultProfile;

    use super::*;

    #[test]
    fn every_fault_is_decided_on() {
        for FaultCandidate {
            name, tolerance, ..
        } in list_candidates()
        {
            assert_ne!(tolerance, FaultProfile::UNKNOWN.tolerance, "{name}");
            if let FaultTolerance::Expected(general) = tolerance {
                assert!(find(general).is_some(), "{general}");
            }
        }
    }
}
