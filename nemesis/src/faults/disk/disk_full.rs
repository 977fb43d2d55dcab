//! Makes the disks of some nodes run out of space.

use super::DiskFault;
use crate::context::disk::{DiskCounters, DiskRules};
use crate::faults::NoOptions;
use crate::faults::process::AffectedNode;
use crate::profile::FaultProfile;

/// The fault `disk-full`.
#[derive(Debug)]
pub struct DiskFull;

impl DiskFault for DiskFull {
    const NAME: &'static str = "disk-full";
    const ABOUT: &'static str = "fails writes that need disk space (ENOSPC)";
    const COLOUR: &'static str = "#b5a642";
    const PROFILE: FaultProfile = FaultProfile::DISK_ERROR;
    type Options = NoOptions;

    fn rule(_: &AffectedNode) -> Result<impl FnOnce(&mut DiskRules) + Send, String> {
        Ok(|rules: &mut DiskRules| rules.full = true)
    }

    fn heal(rules: &mut DiskRules) {
        rules.full = false;
    }

    /// A store that preallocates is tested by writing to the full disk, even if no call is refused.
    fn effect(counters: &DiskCounters) -> u64 {
        counters.refused + counters.writes
    }
}
