//! The public options of earlier releases, which cannot gain fields. The target does not use them.

use serde::Deserialize;
use serde_json::Value as Json;
use tribunal_results::options::{HumanDuration, OptionError};

use super::{EtcdOptions, EtcdReadMode, LockProof, SetUpdateMode};

/// The options of the target.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Options {
    /// The path of the server; searched in `PATH` if absent.
    pub binary: Option<String>,
    /// How registers are read.
    pub reads: EtcdReadMode,
    /// How long a lease lasts unless it is extended, in seconds.
    pub lease_ttl: u64,
    /// What clients accept as proof that they hold a lock.
    pub trust: LockProof,
    /// How elements are added to sets.
    pub guard: SetUpdateMode,
    /// How long a client waits between reading a set and writing it.
    pub think: HumanDuration,
}

impl Options {
    /// Parses and checks the options.
    ///
    /// # Errors
    /// The first invalid option, with its path.
    pub fn read(options: &Json) -> Result<Self, OptionError> {
        EtcdOptions::parse(options).map(Self::from_current)
    }

    fn from_current(options: EtcdOptions) -> Self {
        Self {
            binary: options.binary,
            reads: options.reads,
            lease_ttl: options.lease_ttl,
            trust: options.trust,
            guard: options.guard,
            think: options.think,
        }
    }
}

impl Default for Options {
    fn default() -> Self {
        Self::from_current(EtcdOptions::default())
    }
}
