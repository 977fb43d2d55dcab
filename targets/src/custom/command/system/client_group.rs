//! Chooses the group of nodes that clients access.

use tribunal_results::options::OptionError;
use tribunal_results::template;

use super::CommandSystem;
use crate::custom::command::checks::reject_variable;

impl CommandSystem {
    /// The group that clients access: by default, the only long-running program of the user.
    pub(super) fn client_group(&self) -> Option<&str> {
        let mut programs = self
            .groups
            .iter()
            .filter(|group| !group.runs_once && group.server().is_none());
        let only = programs.next().filter(|_| programs.next().is_none());
        self.common
            .client
            .group
            .as_deref()
            .or_else(|| only?.name.as_deref())
    }

    /// Rejects the variables of groups, which only nodes get.
    pub(super) fn check_client_env(&self) -> Result<(), OptionError> {
        let is_of_group = |variable: &&str| {
            let mut rests = self
                .groups
                .iter()
                .filter_map(|it| variable.strip_prefix(it.name.as_deref()?));
            rests.any(|rest| rest.is_empty() || rest.starts_with(['.', ':', '[']))
        };
        for (name, value) in &self.common.client.env {
            if let Some(variable) = template::variables(value).find(is_of_group) {
                return reject_variable(&format!("client.env.{name}"), variable);
            }
        }
        Ok(())
    }

    pub(super) fn check_client_group(&self) -> Result<(), OptionError> {
        let names: Vec<&str> = self
            .groups
            .iter()
            .filter_map(|it| it.name.as_deref())
            .collect();
        let mut accessed = self
            .groups
            .iter()
            .filter(|group| {
                self.client_group().is_none() || self.client_group() == group.name.as_deref()
            })
            .peekable();
        if accessed.peek().is_some() && accessed.all(|group| group.runs_once) {
            let message =
                "clients cannot connect to a group with `once`: it exits before they start";
            return Err(OptionError::new("client.group", message));
        }
        let message = match self.client_group() {
            None if names.len() < 2 => return Ok(()),
            Some(group) if names.contains(&group) => return Ok(()),
            Some(group) if names.is_empty() => {
                format!("there is no group `{group}`: the target has no `groups`")
            }
            Some(group) => format!("no group `{group}`; the groups are {}", names.join(", ")),
            None => format!(
                "specify the group that clients connect to: one of {}",
                names.join(", ")
            ),
        };
        Err(OptionError::new("client.group", message))
    }
}

#[cfg(test)]
#[cfg(feature = "redis")]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_variables_of_groups_are_rejected_in_an_adapters_environment() {
        for (text, is_valid) in [
            ("{{kv}}", false),
            ("{{kv.url}}", false),
            ("{{.Name}}", true),
        ] {
            let client = json!({ "adapter": ["sh"], "env": { "A": text } });
            let options = json!({ "command": ["sh"], "groups": { "kv": {} }, "client": client });
            assert_eq!(
                CommandSystem::configure(&options)
                    .unwrap()
                    .check_client_env()
                    .is_ok(),
                is_valid
            );
        }
    }

    #[test]
    fn clients_use_the_only_long_running_program_by_default() {
        let configure = |group: Option<&str>| {
            let groups = json!({ "api": {}, "db": { "system": "redis" }, "job": { "once": true } });
            let client = json!({ "adapter": ["sh"], "group": group });
            let options = json!({ "command": ["sh"], "groups": groups, "client": client });
            CommandSystem::configure(&options).unwrap()
        };
        assert_eq!(configure(None).client_group(), Some("api"));
        assert_eq!(configure(Some("db")).check_client_group(), Ok(()));
        assert!(configure(Some("job")).check_client_group().is_err());
    }
}
