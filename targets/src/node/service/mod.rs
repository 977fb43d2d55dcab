//! The settings of a Compose service that go beyond a node's [`Launch`](super::Launch).
//!
//! Each part reads the keys that concern it from the resolved project, which has the format of
//! `docker compose config --format json`. A node that is not part of a Compose project has the
//! default settings.
//!
//! | module | what it holds |
//! |---|---|
//! | [`process`] | mounts, credentials and limits of the container's processes |
//! | [`lifecycle`] | start order, readiness, restarts and stopping |
//! | [`network`] | networks, addresses and host names |
//! | `refusal` | keys whose values cannot be reproduced |

pub mod lifecycle;
pub mod network;
pub mod process;
mod refusal;

use serde_json::Value as Json;

use self::lifecycle::Lifecycle;
use self::network::NetworkSettings;
use self::process::ProcessSettings;
pub use self::refusal::KeyRefusal;

/// The settings of one service.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Service {
    /// Mounts, credentials and limits.
    pub process: ProcessSettings,
    /// Start order, readiness, restarts and stopping.
    pub lifecycle: Lifecycle,
    /// Networks, addresses and host names.
    pub network: NetworkSettings,
}

impl Service {
    /// Reads the settings of the service `name` from a resolved project.
    ///
    /// # Errors
    /// All keys whose values cannot be reproduced.
    pub fn read(project: &Json, name: &str) -> Result<Self, Vec<KeyRefusal>> {
        let mut refusals = Vec::new();
        let service = Self {
            process: ProcessSettings::read(project, name, &mut refusals),
            lifecycle: Lifecycle::read(project, name, &mut refusals),
            network: NetworkSettings::read(project, name, &mut refusals),
        };
        match refusals.is_empty() {
            true => Ok(service),
            false => Err(refusals),
        }
    }
}
