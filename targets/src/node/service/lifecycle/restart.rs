//! Restart policies.

use serde::{Deserialize, Deserializer};
use serde_json::Value as Json;

use super::scalar_text;

/// When a service is restarted after it has exited by itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RestartPolicy {
    /// Never.
    #[default]
    Never,
    /// After every exit. `unless-stopped` differs from `always` only when the engine restarts.
    Always,
    /// After an exit with a non-zero code, at most this many times.
    OnFailure(Option<u32>),
}

impl RestartPolicy {
    /// Parses the value of `restart`.
    pub(crate) fn parse(restart: &Json) -> Result<Self, String> {
        let text = scalar_text(restart).unwrap_or_else(|| "no".into());
        let (condition, attempts) = text.split_once(':').unwrap_or((text.as_str(), "0"));
        Self::from_parts(condition, attempts)
    }

    /// Parses the option `restart` of a suite, in which `null` means `no`.
    pub(crate) fn deserialize_option<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<Self>, D::Error> {
        let policy = match Json::deserialize(deserializer)? {
            Json::Array(_) | Json::Object(_) => {
                Err("expected no, always, unless-stopped or on-failure".into())
            }
            scalar => Self::parse(&scalar),
        };
        policy.map(Some).map_err(serde::de::Error::custom)
    }

    /// Parses `deploy.restart_policy`. Like Compose, ignores `delay` and `window`, which only Swarm
    /// implements, and does not restart without a `condition`: the default `any` is also Swarm's.
    pub(super) fn parse_deploy(policy: &Json) -> Result<Self, String> {
        let attempts = scalar_text(&policy["max_attempts"]);
        let condition = policy["condition"].as_str().unwrap_or("none");
        Self::from_parts(condition, attempts.as_deref().unwrap_or("0"))
    }

    fn from_parts(condition: &str, attempts: &str) -> Result<Self, String> {
        let attempts: u32 = (attempts.parse())
            .map_err(|_| format!("`{attempts}` is not a number of restart attempts"))?;
        match condition {
            "no" | "none" | "false" => Ok(Self::Never),
            "always" | "any" | "unless-stopped" => Ok(Self::Always),
            // Docker reads a limit of zero as no limit.
            "on-failure" => Ok(Self::OnFailure((attempts > 0).then_some(attempts))),
            other => Err(format!(
                "unknown restart policy `{other}`; use no, always, unless-stopped or on-failure"
            )),
        }
    }

    /// Whether a service that has been restarted `restarts` times is restarted after this exit.
    pub fn allows_restart(self, has_failed: bool, restarts: u32) -> bool {
        match self {
            Self::Never => false,
            Self::Always => true,
            Self::OnFailure(limit) => has_failed && limit.is_none_or(|limit| restarts < limit),
        }
    }

    pub(super) fn describe(self) -> Option<String> {
        Some(match self {
            Self::Never => return None,
            Self::Always => "restarts whenever it exits".into(),
            Self::OnFailure(None) => "restarts when it fails".into(),
            Self::OnFailure(Some(limit)) => format!("restarts when it fails (limit {limit})"),
        })
    }
}
