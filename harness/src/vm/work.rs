//! The tasks that the host sends to the machine, and the channels that carry them.

use anyhow::Context as _;
use tribunal_results::Nanos;

/// The next task of the machine. No field is optional, so that a paused run executes the same
/// instructions as an uninterrupted one up to the pause.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct GuestWork {
    /// The seed for all random numbers in the machine.
    pub(crate) seed: u64,
    /// The instant at which to stop all processes, in the time of the history.
    pub(crate) until: Nanos,
    pub(crate) part: RunPart,
    pub(crate) plan: String,
}

/// The part of a run that the machine executes next. Several runs can share an initial part. After
/// such a part, the machine waits until the host sends the task of one of these runs.
///
/// It is a number, not an enum, so that parsing it executes the same instructions for every part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RunPart(pub(crate) u8);

impl RunPart {
    /// Runs from the current point to the end of the run.
    pub(crate) const REST: Self = Self(0);
    /// Runs until the nodes are ready.
    pub(crate) const START: Self = Self(1);
    /// Runs until the instant of a fork.
    pub(crate) const UNTIL_FORK: Self = Self(2);
    /// Runs until the given instant, then stops clients and faults without any final operations.
    pub(crate) const CUT_SHORT: Self = Self(3);
}

impl GuestWork {
    pub(super) fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::from(self.seed.to_le_bytes());
        bytes.extend(self.until.to_le_bytes());
        // Older Tribunal binaries in cached machine snapshots also read this format, so it must not
        // change.
        bytes.push(self.part.0);
        bytes.extend(self.plan.as_bytes());
        bytes
    }

    #[cfg_attr(
        not(target_arch = "x86_64"),
        expect(dead_code, reason = "only the x86-64 Linux guest calls this")
    )]
    pub(super) fn from_bytes(bytes: &[u8]) -> anyhow::Result<Self> {
        let read = || {
            let (seed, rest) = bytes.split_first_chunk()?;
            let (until, rest) = rest.split_first_chunk()?;
            let (part, plan) = rest.split_first()?;
            Some(Self {
                seed: u64::from_le_bytes(*seed),
                until: Nanos::from_le_bytes(*until),
                part: RunPart(*part),
                plan: String::from_utf8(plan.to_vec()).ok()?,
            })
        };
        read().context("cannot parse the task from the host")
    }
}

/// The name under which QEMU hands the work to the guest.
pub(super) const WORK: &str = "opt/tribunal/work";
/// The serial port from which the guest reads the host's commands, one per line.
pub(super) const COMMANDS: &str = "/dev/ttyS1";
/// The line that ends a run early.
pub(super) const STOP: &str = "stop";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_machine_reads_what_the_host_writes() {
        for part in [RunPart::REST, RunPart::CUT_SHORT, RunPart::UNTIL_FORK] {
            let work = GuestWork {
                seed: u64::MAX - 1,
                until: 7,
                part,
                plan: "name: x\n".into(),
            };
            assert_eq!(GuestWork::from_bytes(&work.to_bytes()).unwrap(), work);
        }
        assert!(GuestWork::from_bytes(b"short").is_err());
    }
}
