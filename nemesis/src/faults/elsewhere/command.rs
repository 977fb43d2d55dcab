//! Injects and heals a fault by running commands that the suite specifies.
//!
//! The heal command is recorded before anything is injected, so that a node can be healed even
//! after a SIGKILL of the controller. While a heal command keeps failing, further injections of
//! this fault are skipped. If the command still fails at the end of the run, the run fails with an
//! error that names the command.
//!
//! Without a heal command, the fault is an *action*, such as a leadership transfer.

use std::time::Duration;

use rand::RngExt;
use rand_pcg::Pcg64Mcg;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use tokio::time::{sleep, timeout};
use tribunal_results::NodeId;
use tribunal_results::history::fault::ActionImpact;
use tribunal_results::options::{OptionError, OptionsSchema, decode};
use tribunal_targets::Pending;
use tribunal_targets::custom::command::template::{TemplateVariables, specimen};

use super::error_output::begins_with_error;
use crate::context::{FaultContext, HealDebt};
use crate::fault::{
    HealOutcome, Injection, InjectionChooser, InjectionOutcome, RegisteredFault, build_chooser,
};
use crate::faults::aim::{NodeSelector, running};
use crate::profile::{FaultClass, FaultProfile, FaultScope, FaultTolerance};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The fault `command`.
#[derive(Debug)]
pub struct Command;

/// The commands. Variables such as `{{node.host}}` refer to the affected node.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Options {
    /// The fault's name in reports.
    #[serde(default)]
    name: Option<String>,
    /// The nodes for which the commands run.
    #[serde(default = "default_nodes", skip_serializing)]
    #[schemars(extend("default" = default_nodes().keyword()))]
    nodes: NodeSelector,
    /// The command that injects the fault. Variables such as `{{node.host}}` refer to the affected
    /// node.
    inject: Vec<String>,
    /// The command that heals the fault. Without it, `inject` is an action that leaves nothing
    /// broken, such as a leadership transfer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    heal: Option<Vec<String>>,
    /// An optional command that confirms the injection: it must succeed once the fault has taken
    /// effect.
    #[serde(default)]
    shows: Option<Vec<String>>,
    /// What an action may do. By default, a lost session or update that only the action explains is a gap.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    impact: Option<ActionImpact>,
}

const fn default_nodes() -> NodeSelector {
    NodeSelector::One
}

/// Stored in [`Injection::detail`].
#[derive(Serialize, Deserialize)]
struct CommandDetail {
    #[serde(flatten)]
    commands: Options,
    /// Identifies the pending heals of this injection.
    token: u64,
}

impl Options {
    fn validate(&self) -> Result<(), OptionError> {
        for (path, command) in [("inject", Some(&self.inject)), ("heal", self.heal.as_ref())] {
            if command.is_some_and(Vec::is_empty) {
                return Err(OptionError::new(
                    path,
                    "must not be empty; list the executable to run, followed by its arguments",
                ));
            }
        }
        if self.impact.is_some() && self.heal.is_some() {
            return Err(OptionError::new(
                "impact",
                "applies only to an action, which has no `heal`",
            ));
        }
        Ok(())
    }

    fn choose_injection(
        &self,
        context: &FaultContext,
        rng: &mut Pcg64Mcg,
    ) -> Result<Injection, String> {
        // An action at a node that is down would fail, and test nothing.
        let candidates = match (&self.heal, &self.nodes) {
            (Some(_), _) | (_, NodeSelector::Given(_)) => context.nodes.clone(),
            (None, _) => running(context),
        };
        let nodes = self.nodes.choose(context, &candidates, rng);
        if nodes.is_empty() {
            return Err(self.nodes.no_eligible_node(context));
        }
        // Expand the templates for a sample node, to reject unknown variables up front.
        let node = specimen(&context.nodes);
        let variables = TemplateVariables::of(&node);
        let optional = self.heal.iter().chain(&self.shows).flatten();
        for word in self.inject.iter().chain(optional) {
            variables.fill(word)?;
        }
        let name = self.name.as_deref().unwrap_or("command");
        let (commands, token) = (self.clone(), rng.random());
        Ok(Injection {
            fault: Command.name().to_owned(),
            what: format!("{name} {}", nodes.join(",")),
            nodes,
            links: Vec::new(),
            detail: json!(CommandDetail { commands, token }),
        })
    }
}

/// Retries the `shows` command until it succeeds, and returns its output.
async fn wait_for_effect(
    node: &NodeId,
    command: &[String],
    context: &FaultContext,
) -> Result<String, String> {
    let mut last_error = "timed out".to_owned();
    let poll = async {
        loop {
            match context.processes.run_command(node, command).await {
                Ok(output) => return output,
                Err(reason) => last_error = reason,
            }
            sleep(POLL_INTERVAL).await;
        }
    };
    let limit = context.wait_limit();
    let result = timeout(limit, poll).await;
    result.map_err(|_| {
        format!("the `shows` command did not confirm that {node} is broken within {limit:?}: {last_error}")
    })
}

impl RegisteredFault for Command {
    fn name(&self) -> &'static str {
        "command"
    }

    fn about(&self) -> &'static str {
        "runs your own commands to inject and heal a fault on nodes, or to perform an action"
    }

    fn profile(&self) -> FaultProfile {
        FaultProfile::new(
            FaultClass::Outage,
            FaultScope::External,
            FaultTolerance::OnRequest("it needs your commands"),
        )
    }

    fn colour(&self) -> &'static str {
        "#7d8fa6"
    }

    fn works_elsewhere(&self) -> bool {
        true
    }

    /// Each command has a timeout of its own.
    fn time_limit(&self, _: &Injection, _: &FaultContext) -> Duration {
        Duration::MAX
    }

    fn is_action(&self, injection: &Injection) -> bool {
        injection.detail["heal"].is_null()
    }

    fn disables(&self, injection: &Injection, _: &FaultContext) -> Vec<NodeId> {
        if self.is_action(injection) {
            Vec::new()
        } else {
            injection.nodes.clone()
        }
    }

    fn options_schema(&self) -> Option<OptionsSchema> {
        Some(OptionsSchema::of::<Options>())
    }

    fn configure(&self, options: &Json) -> Result<InjectionChooser, OptionError> {
        let parsed = decode::<Options>(options)
            .and_then(|parsed_options| parsed_options.validate().map(|()| parsed_options));
        build_chooser(parsed, Options::choose_injection)
    }

    fn inject<'a>(
        &'a self,
        injection: &'a Injection,
        context: &'a FaultContext,
    ) -> Pending<'a, InjectionOutcome> {
        Box::pin(async move {
            let CommandDetail { commands, token } = match injection.decode_detail() {
                Ok(chosen) => chosen,
                Err(reason) => return InjectionOutcome::Skipped(reason),
            };
            if commands.heal.is_some()
                && let Some(pending_heal) = context.tasks.pending_heals().first()
            {
                return InjectionOutcome::Skipped(format!(
                    "an earlier `command` fault on {} is not healed yet",
                    pending_heal.node
                ));
            }
            let (mut proof, mut has_acted) = (serde_json::Map::new(), false);
            for node in &injection.nodes {
                let injected = async {
                    // Record the heal first, in case the controller dies during the injection.
                    if let Some(words) = commands.heal.clone() {
                        let node = node.clone();
                        context.add_pending_heal(HealDebt { token, node, words })?;
                    }
                    let output = context
                        .processes
                        .run_command(node, &commands.inject)
                        .await?;
                    has_acted = true;
                    let shown = match &commands.shows {
                        Some(command) => Some(wait_for_effect(node, command, context).await?),
                        None if commands.heal.is_none() && begins_with_error(&output) => {
                            return Err(format!(
                                "it exited with code 0, but printed an error: {output}"
                            ));
                        }
                        None => None,
                    };
                    Ok(json!({ "said": output, "shown": shown }))
                };
                match injected.await {
                    Ok(output) => drop(proof.insert(node.to_string(), output)),
                    Err::<_, String>(reason) => {
                        // The inject command may have taken effect before it failed, so heal the
                        // node anyway.
                        context.run_pending_heals(token).await;
                        return if has_acted {
                            InjectionOutcome::abandoned(&reason)
                        } else {
                            InjectionOutcome::Skipped(reason)
                        };
                    }
                }
            }
            InjectionOutcome::Installed(Json::Object(proof))
        })
    }

    fn heal<'a>(
        &'a self,
        injection: &'a Injection,
        context: &'a FaultContext,
    ) -> Pending<'a, HealOutcome> {
        Box::pin(async move {
            let Ok(CommandDetail { token, .. }) = injection.decode_detail() else {
                return HealOutcome::default();
            };
            let pending = context.tasks.pending_heals();
            let was_broken = pending
                .iter()
                .any(|pending_heal| pending_heal.token == token);
            let problems = context.run_pending_heals(token).await;
            HealOutcome {
                // An action that failed was skipped, and a skipped fault never counts.
                bit: was_broken || self.is_action(injection),
                proof: json!({ "problems": problems }),
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::context::fake::fake_context;
    use crate::faults::heal_all;
    use crate::faults::tests::{
        expect_installed, expect_option_error, expect_skipped, heal, resolve_fault,
    };

    #[tokio::test(start_paused = true)]
    async fn commands_break_and_heal_a_node_and_a_failed_heal_stays_pending() {
        let (context, fake) = fake_context(1).await;
        let options = json!({ "name": "stop-db", "inject": ["stop"], "heal": ["start"], "shows": ["is-down"] });
        let injection = resolve_fault("command", &options, &context);
        assert_eq!(injection.what, "stop-db n1");
        expect_installed(&injection, &context).await;
        assert!(heal(&injection, &context).await.bit);
        assert!(!heal(&injection, &context).await.bit, "it is healed");
        assert_eq!(
            fake.calls(),
            ["run stop n1", "run is-down n1", "run start n1"]
        );

        expect_installed(&injection, &context).await;
        fake.failing_commands.lock().unwrap().push("start".into());
        let healed = heal(&injection, &context).await;
        assert!(
            healed.proof["problems"][0]
                .as_str()
                .unwrap()
                .contains("`start`")
        );
        assert!(
            expect_skipped(&injection, &context)
                .await
                .contains("not healed")
        );
        assert_eq!(heal_all(&context).await.len(), 1);
        fake.failing_commands.lock().unwrap().clear();
        assert_eq!(heal_all(&context).await, Vec::<String>::new());
    }

    #[tokio::test(start_paused = true)]
    async fn an_action_repeats_during_another_command_and_leaves_nothing_to_heal() {
        let (context, fake) = fake_context(1).await;
        let action = resolve_fault("command", &json!({ "inject": ["transfer"] }), &context);
        expect_installed(&action, &context).await;
        assert!(context.tasks.pending_heals().is_empty());
        assert!(heal(&action, &context).await.bit);

        let options = json!({ "inject": ["stop"], "heal": ["start"] });
        expect_installed(&resolve_fault("command", &options, &context), &context).await;
        expect_installed(&action, &context).await;
        assert_eq!(
            fake.calls(),
            ["run transfer n1", "run stop n1", "run transfer n1"]
        );
        fake.failing_commands
            .lock()
            .unwrap()
            .push("transfer".into());
        expect_skipped(&action, &context).await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_command_whose_effect_never_shows_is_abandoned() {
        let (context, fake) = fake_context(1).await;
        fake.failing_commands.lock().unwrap().push("down".into());
        let options = json!({ "inject": ["stop"], "heal": ["start"], "shows": ["down"] });
        let proof = expect_installed(&resolve_fault("command", &options, &context), &context).await;
        assert_eq!(proof["abandoned"], true);
        assert!(context.tasks.pending_heals().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn an_action_that_prints_an_error_is_abandoned_unless_its_effect_shows() {
        let (context, fake) = fake_context(1).await;
        *fake.command_output.lock().unwrap() = "ERR no replica".into();
        for (shows, is_abandoned) in [(json!(null), true), (json!(["moved"]), false)] {
            let options = json!({ "inject": ["failover"], "shows": shows });
            let proof =
                expect_installed(&resolve_fault("command", &options, &context), &context).await;
            assert_eq!(proof["abandoned"] == true, is_abandoned, "{proof}");
            assert!(proof.to_string().contains("ERR no replica"), "{proof}");
        }
    }

    #[test]
    fn inject_is_needed_and_no_command_may_be_empty() {
        assert_eq!(
            expect_option_error("command", json!({ "inject": ["x"], "heal": [] })).path,
            "heal"
        );
        assert!(
            expect_option_error("command", json!({ "heal": ["x"] }))
                .message
                .contains("inject")
        );
    }
}
