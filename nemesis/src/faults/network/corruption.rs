//! Corrupts messages in transit, so that their sender appears Byzantine (L. Lamport, R. Shostak,
//! M. Pease, "The Byzantine Generals Problem", TOPLAS 4, 1982).

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tribunal_results::options::OptionError;

use super::{Direction, LinkFault, check_probability};
pub use crate::fabric::CorruptionKind;
use crate::fabric::{CorruptionKinds, Counters, LinkRule, MessageRule};
use crate::profile::{FaultClass, FaultProfile, FaultScope};

/// The fault `corruption`. The selected nodes are the ones that appear Byzantine.
#[derive(Debug)]
pub struct Corruption;

/// Options besides those that select the links.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Options {
    /// The probability that a message is corrupted.
    probability: f64,
    /// The kinds of corruption.
    lies: Vec<CorruptionKind>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            probability: 0.05,
            lies: vec![
                CorruptionKind::Flip,
                CorruptionKind::Forge,
                CorruptionKind::Equivocate,
            ],
        }
    }
}

impl LinkFault for Corruption {
    type Options = Options;

    const NAME: &'static str = "corruption";
    const ABOUT: &'static str = "corrupts some messages, so that their sender appears Byzantine";
    const COLOUR: &'static str = "#d0607f";
    const PROFILE: FaultProfile = FaultProfile::new(
        FaultClass::Damage,
        FaultScope::Links,
        FaultProfile::DATA_DAMAGE.tolerance,
    );
    const DIRECTION: Direction = Direction::Out;
    const IS_FRAMED: bool = true;

    fn check(options: &Options) -> Result<(), OptionError> {
        if options.lies.is_empty() {
            let text = "must list at least one of `flip`, `forge` and `equivocate`";
            return Err(OptionError::new("lies", text));
        }
        check_probability("probability", options.probability)
    }

    fn what(options: &Options) -> String {
        format!("corrupt 1 in {:.0} messages", 1.0 / options.probability)
    }

    fn rule(options: &Options) -> LinkRule {
        let has = |lie| options.lies.contains(&lie);
        LinkRule::messages(MessageRule {
            corruption: options.probability,
            lies: CorruptionKinds {
                flip: has(CorruptionKind::Flip),
                forge: has(CorruptionKind::Forge),
                equivocate: has(CorruptionKind::Equivocate),
            },
            ..MessageRule::default()
        })
    }

    fn effect(counters: &Counters) -> u64 {
        counters.corrupted
    }
}
