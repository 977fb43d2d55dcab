//! Leaves existing connections half-open: one end is reset, and the other does not learn of it.
//!
//! The end that stays open receives nothing, and the bytes that it sends are discarded. Healing
//! resets that end too. Connections opened meanwhile are not affected. On a real half-open
//! connection, the sender's
//! kernel retransmits and eventually gives up. A proxy cannot reproduce that, because it
//! acknowledges the bytes that it discards.

use super::{Direction, LinkFault};
use crate::fabric::{Counters, LinkRule};
use crate::faults::NoOptions;
use crate::profile::{FaultProfile, FaultScope};

/// The fault `half-open`. The ends at the selected nodes stay open, and their peers are reset.
#[derive(Debug)]
pub struct HalfOpen;

impl LinkFault for HalfOpen {
    type Options = NoOptions;

    const NAME: &'static str = "half-open";
    const ABOUT: &'static str =
        "resets one end of existing connections; the other end is not notified";
    const COLOUR: &'static str = "#c98fb5";
    const PROFILE: FaultProfile = FaultProfile::outage(FaultScope::Links, "reset");
    const DIRECTION: Direction = Direction::Out;

    fn what(_: &NoOptions) -> String {
        "half-open connections".into()
    }

    fn rule(_: &NoOptions) -> LinkRule {
        LinkRule {
            half_open: true,
            ..LinkRule::default()
        }
    }

    fn effect(counters: &Counters) -> u64 {
        counters.half_opened
    }
}
