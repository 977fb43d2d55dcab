//! Health checks, and their timing.

use std::time::Duration;

use serde_json::Value as Json;

use super::{parse_duration, scalar_text};

/// A health check, with Docker's defaults for what neither the service nor its image sets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HealthCheck {
    /// The program and its arguments.
    pub command: Vec<String>,
    /// The time before the first check, and between checks.
    pub interval: Duration,
    /// A check that takes longer fails.
    pub timeout: Duration,
    /// The number of consecutive failures after which the service is unhealthy.
    pub retries: u32,
    /// The time after the start in which failures do not count.
    pub start_period: Duration,
    /// Replaces `interval` during the start period.
    pub start_interval: Duration,
}

impl HealthCheck {
    /// The pause before the next check of a process that has run for `uptime` and is not healthy yet.
    pub fn next_interval(&self, uptime: Duration) -> Duration {
        match uptime < self.start_period {
            true => self.start_interval,
            false => self.interval,
        }
    }

    /// The time after which a service whose checks all fail at once is unhealthy.
    pub fn time_until_unhealthy(&self) -> Duration {
        (self.start_period).saturating_add(self.interval.saturating_mul(self.retries))
    }
}

/// The declared parts of a health check. As in Docker, an empty or zero value is inherited.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct HealthSettings {
    test: Vec<String>,
    interval: Option<Duration>,
    timeout: Option<Duration>,
    retries: Option<u32>,
    start_period: Option<Duration>,
    start_interval: Option<Duration>,
    /// The image's `SHELL`, which runs a `CMD-SHELL` test.
    shell: Vec<String>,
    /// Whether the Compose file says anything about the health check.
    pub(super) is_declared: bool,
}

impl HealthSettings {
    /// Parses a service's `healthcheck`.
    pub(super) fn parse(healthcheck: &Json) -> Result<Self, String> {
        let duration = |key: &str| {
            let parsed = parse_duration(&healthcheck[key]).map_err(|e| format!("`{key}`: {e}"));
            parsed.map(|duration| duration.filter(|it| !it.is_zero()))
        };
        let test = match &healthcheck["test"] {
            _ if healthcheck["disable"] == true => vec!["NONE".to_owned()],
            Json::String(line) => vec!["CMD-SHELL".to_owned(), line.clone()],
            list => string_list(list),
        };
        let is_known = |kind: &String| matches!(kind.as_str(), "NONE" | "CMD" | "CMD-SHELL");
        if !test.first().is_none_or(is_known) {
            return Err("`test` must start with CMD, CMD-SHELL or NONE".into());
        }
        let retries = scalar_text(&healthcheck["retries"]).map(|text| text.parse::<u32>());
        let retries = retries.transpose().map_err(|e| format!("`retries`: {e}"))?;
        Ok(Self {
            test,
            interval: duration("interval")?,
            timeout: duration("timeout")?,
            retries: retries.filter(|count| *count > 0),
            start_period: duration("start_period")?,
            start_interval: duration("start_interval")?,
            shell: Vec::new(),
            is_declared: !healthcheck.is_null(),
        })
    }

    /// Fills in the missing parts from an image's `Config`, whose times are in nanoseconds.
    pub(super) fn inherit_from_image(&mut self, config: &Json) {
        let healthcheck = &config["Healthcheck"];
        let number = |key: &str| healthcheck[key].as_u64().filter(|number| *number > 0);
        let duration = |key: &str| number(key).map(Duration::from_nanos);
        if self.test.is_empty() {
            self.test = string_list(&healthcheck["Test"]);
        }
        self.interval = self.interval.or(duration("Interval"));
        self.timeout = self.timeout.or(duration("Timeout"));
        self.retries = (self.retries).or(number("Retries").and_then(|it| it.try_into().ok()));
        self.start_period = self.start_period.or(duration("StartPeriod"));
        self.start_interval = self.start_interval.or(duration("StartInterval"));
        self.shell = string_list(&config["Shell"]);
    }

    /// The health check; `None` if there is none, or if it is disabled.
    pub(super) fn resolve(&self) -> Option<HealthCheck> {
        let (kind, arguments) = self.test.split_first()?;
        let command = match kind.as_str() {
            _ if arguments.is_empty() => return None,
            "CMD" => arguments.to_vec(),
            "CMD-SHELL" if self.shell.is_empty() => {
                [["/bin/sh", "-c"].map(str::to_owned).as_slice(), arguments].concat()
            }
            "CMD-SHELL" => [self.shell.as_slice(), arguments].concat(),
            _ => return None,
        };
        Some(HealthCheck {
            command,
            interval: self.interval.unwrap_or(Duration::from_secs(30)),
            timeout: self.timeout.unwrap_or(Duration::from_secs(30)),
            retries: self.retries.unwrap_or(3),
            start_period: self.start_period.unwrap_or_default(),
            start_interval: self.start_interval.unwrap_or(Duration::from_secs(5)),
        })
    }
}

fn string_list(list: &Json) -> Vec<String> {
    let items = list.as_array().into_iter().flatten();
    items.filter_map(Json::as_str).map(str::to_owned).collect()
}
