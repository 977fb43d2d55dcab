//! Refuses new connections.
//!
//! Peers keep their connections open, so refusing alone would have no effect. The fault therefore
//! resets existing connections, and then refuses the attempts to reconnect.

use std::time::Duration;

use super::{Direction, LinkFault};
use crate::fabric::{Counters, FabricKind, LinkRule};
use crate::faults::NoOptions;
use crate::profile::{FaultPriority, FaultProfile, FaultScope};

/// The fault `refuse`.
#[derive(Debug)]
pub struct Refuse;

impl LinkFault for Refuse {
    type Options = NoOptions;

    const NAME: &'static str = "refuse";
    const ABOUT: &'static str = "resets the connections of nodes and refuses new ones";
    const COLOUR: &'static str = "#7ac7c4";
    const PROFILE: FaultProfile =
        FaultProfile::outage(FaultScope::Links, "refuse").with_priority(FaultPriority::Medium);
    const DIRECTION: Direction = Direction::Both;
    const WORKS_ON: &'static [FabricKind] = &[FabricKind::Proxy, FabricKind::Switch];
    const CUTS_LINKS: bool = true;
    const ISOLATES: bool = true;

    fn what(_: &NoOptions) -> String {
        "refuse connections".into()
    }

    fn rule(_: &NoOptions) -> LinkRule {
        LinkRule {
            // The reset rule affects only existing connections, because new connections are refused
            // anyway.
            reset: Some(Duration::ZERO),
            ..LinkRule::refuse()
        }
    }

    fn effect(counters: &Counters) -> u64 {
        counters.refused
    }
}
