//! Resets connections. Existing connections are reset immediately, and new connections after they
//! have been open for a given time.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tribunal_results::options::HumanDuration;

use super::{Direction, LinkFault};
use crate::fabric::{Counters, FabricKind, LinkRule};
use crate::profile::{FaultProfile, FaultScope};

/// The fault `reset`.
#[derive(Debug)]
pub struct Reset;

/// Options besides those that select the links.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Options {
    /// The age at which connections opened during the fault are reset.
    after: HumanDuration,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            after: HumanDuration::millis(100),
        }
    }
}

impl LinkFault for Reset {
    type Options = Options;

    const NAME: &'static str = "reset";
    const ABOUT: &'static str =
        "resets existing connections at once, and new ones soon after they open";
    const COLOUR: &'static str = "#d9a0f0";
    const PROFILE: FaultProfile = FaultProfile::outage(FaultScope::Links, "reset");
    const DIRECTION: Direction = Direction::Both;
    const WORKS_ON: &'static [FabricKind] = &[FabricKind::Proxy, FabricKind::Switch];
    const CUTS_LINKS: bool = true;

    fn what(_: &Options) -> String {
        "reset connections".into()
    }

    fn rule(options: &Options) -> LinkRule {
        LinkRule::reset(options.after.0)
    }

    fn effect(counters: &Counters) -> u64 {
        counters.reset
    }
}
