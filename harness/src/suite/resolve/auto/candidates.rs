//! The faults that `auto` decides on.

use tribunal_nemesis::profile::FaultTolerance;
use tribunal_nemesis::schedule::{FaultPlan, FaultSetting};
use tribunal_nemesis::{ALL, find};
use tribunal_results::history::fault_type::FaultType;

pub(super) struct FaultCandidate {
    pub(super) name: &'static str,
    pub(super) tolerance: FaultTolerance,
    pub(super) variant: Option<Variant>,
}

/// An option with which a fault counts as another one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Variant {
    /// `crash-point` with `requests`.
    AtRequests,
    /// A fault of holders with `waiter`.
    Waiter,
}

pub(super) fn list_candidates(has_waiters: bool) -> impl Iterator<Item = FaultCandidate> {
    ALL.iter().flat_map(move |fault| {
        let variant = match FaultType::of(fault.name()) {
            FaultType::CrashPoint => Some(Variant::AtRequests),
            _ => (has_waiters && fault.waits_for_effect()).then_some(Variant::Waiter),
        };
        let variants = std::iter::once(None).chain(variant.map(Some));
        variants.map(|variant| FaultCandidate {
            name: fault.name(),
            tolerance: fault.profile().tolerance,
            variant,
        })
    })
}

/// Such a fault gets an entry for each group.
pub(super) fn strikes_nodes(fault: &str) -> bool {
    find(fault).is_some_and(|fault| fault.profile().strikes_nodes())
}

impl FaultCandidate {
    pub(super) fn label(&self) -> String {
        let suffix = match self.variant {
            Some(Variant::AtRequests) => " at requests",
            Some(Variant::Waiter) => " of a waiter",
            None => "",
        };
        format!("{}{suffix}", self.name)
    }

    pub(super) fn to_entry(&self) -> FaultPlan {
        let mut entry = FaultPlan::from_auto(self.name);
        match self.variant {
            Some(Variant::AtRequests) => entry.set_default(FaultSetting::Requests("all")),
            Some(Variant::Waiter) => entry.set_default(FaultSetting::Waiter(true)),
            None => {}
        }
        entry
    }

    pub(super) fn is_replaced_by(&self, listed: &FaultPlan) -> bool {
        listed.fault == self.name
            && listed.is_crash_at_requests() == self.is_crash_at_requests()
            && listed.strikes_waiter() == (self.variant == Some(Variant::Waiter))
    }

    pub(super) fn is_crash_at_requests(&self) -> bool {
        self.variant == Some(Variant::AtRequests)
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
        } in list_candidates(true)
        {
            assert_ne!(tolerance, FaultProfile::UNKNOWN.tolerance, "{name}");
            if let FaultTolerance::Expected(general) = tolerance {
                assert!(find(general).is_some(), "{general}");
            }
        }
    }
}
