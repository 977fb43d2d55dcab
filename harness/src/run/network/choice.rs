//! Chooses between proxies and the switch by trying them, if the suite leaves the fabric open.
//!
//! A node with any TCP or UDP socket besides its proxied port could bypass the proxies, so its run uses
//! the switch, or has a gap. Proxies still come first, because only with them can nodes reach servers on
//! this machine. So the recording is repeated on the switch, and counts if the system works there.

use tribunal_results::run::RunInfo;

use super::Network;
use super::rules::{find_doubt, has_certain_violation, prefers_switch, report_network_limits};
use super::switch_trigger::SwitchTrigger;
use crate::record::write_info;
use crate::run::context::execution::Execution;
use crate::run::context::recorded::{RecordedRun, RecordingKind, SetupStage, ShelvedRecord};
use crate::suite::plan::Plan;
use crate::suite::system_profile::SystemProfile;

/// How far the choice has come. Each state leads only to later ones, and the last two end the choice.
/// The fields `proxies` and `switch` are the recordings so far, and `doubt` is the reason to try the switch.
enum ChoiceState {
    TryProxies,
    /// The proxies may not suffice.
    TrySwitch {
        proxies: RecordedRun,
        doubt: String,
    },
    /// The start-up with proxies was abandoned, but the switch did no better. `run_plan` is the plan of
    /// the run before it moved.
    RetryProxies {
        switch: RecordedRun,
        doubt: String,
        run_plan: Box<Plan>,
    },
    UseSwitch {
        switch: RecordedRun,
        doubt: String,
    },
    KeepProxies {
        proxies: RecordedRun,
        switch: Option<Box<RecordedRun>>,
    },
}

/// Records `plan` until its fabric is decided, and returns the recording that counts. The run directory
/// then has that record, and the run's plan has that fabric.
pub(super) async fn record(
    execution: &mut Execution<'_>,
    plan: Plan,
    kind: RecordingKind,
) -> anyhow::Result<RecordedRun> {
    let mut choice = FabricChoice {
        execution,
        plan,
        kind,
    };
    let mut state = ChoiceState::TryProxies;
    loop {
        state = match state {
            ChoiceState::TryProxies => choice.try_proxies().await,
            ChoiceState::TrySwitch { proxies, doubt } => choice.try_switch(proxies, doubt).await?,
            ChoiceState::RetryProxies {
                switch,
                doubt,
                run_plan,
            } => choice.retry_proxies(switch, doubt, *run_plan).await?,
            ChoiceState::UseSwitch { mut switch, doubt } => {
                let line = format!("using `fabric: switch`, since {doubt}");
                let remark = format!("{}: {line}", choice.plan.name);
                choice.execution.status.remark(&remark);
                if let Some(profile) = &mut switch.profile {
                    profile.fabric_choice = Some(line);
                }
                return Ok(switch);
            }
            ChoiceState::KeepProxies {
                mut proxies,
                switch,
            } => {
                report_network_limits(&mut proxies, switch.as_deref(), choice.profile());
                return Ok(proxies);
            }
        };
    }
}

struct FabricChoice<'a, 'run> {
    execution: &'a mut Execution<'run>,
    /// The plan to record, with proxies: that of the run, or of its baseline.
    plan: Plan,
    kind: RecordingKind,
}

/// A recording with one fabric, while the other is tried. Dropping this deletes its record.
struct ShelvedAttempt {
    record: ShelvedRecord,
    run_plan: Plan,
    info: RunInfo,
}

impl FabricChoice<'_, '_> {
    /// What the baseline has measured, once there was one.
    fn profile(&self) -> Option<&SystemProfile> {
        self.execution.plan.origin.profile.as_ref()
    }

    async fn try_proxies(&self) -> ChoiceState {
        let network = match self.kind {
            RecordingKind::Baseline => Network::ProxiesOnTrial(SwitchTrigger::IfStuck),
            RecordingKind::Run if self.profile().is_some_and(SystemProfile::rules_out_switch) => {
                Network::Proxies
            }
            // Once such a run has worked on the switch, it cannot be repeated with proxies, even if it needs
            // a server on this machine. So it leaves the proxies only if it is stuck.
            RecordingKind::Run if self.plan.may_inherit_state() => {
                Network::ProxiesOnTrial(SwitchTrigger::IfStuck)
            }
            RecordingKind::Run => Network::ProxiesOnTrial(SwitchTrigger::BeforeLoad),
        };
        let run = self.execution.active_run(&self.plan);
        let mut proxies = network.record(run, self.kind).await;
        if let Some(doubt) = find_doubt(run, self.kind, &proxies, self.profile()).await {
            return ChoiceState::TrySwitch { proxies, doubt };
        }
        // An abandoned start-up is always repeated on the switch, unless the user has stopped the run.
        proxies.ending.interrupted |= proxies.stage == SetupStage::Abandoned;
        ChoiceState::KeepProxies {
            proxies,
            switch: None,
        }
    }

    async fn try_switch(
        &mut self,
        proxies: RecordedRun,
        doubt: String,
    ) -> anyhow::Result<ChoiceState> {
        let phase = format!("{doubt}; trying the switch");
        self.execution.status.phase(&phase);
        let with_proxies = self.shelve()?;
        let mut plan_on_switch = self.plan.clone();
        plan_on_switch.move_to_switch();
        self.execution.plan.move_to_switch();
        // This also draws a new key suffix: nodes may keep the old keys outside of their data directories.
        self.execution.write_plan()?;
        let run = self.execution.active_run(&plan_on_switch);
        let switch = Network::SwitchInChild.record(run, self.kind).await;

        if prefers_switch(self.kind, &proxies, &switch) {
            return Ok(ChoiceState::UseSwitch { switch, doubt });
        }
        if proxies.stage != SetupStage::Abandoned {
            self.restore(with_proxies)?;
            let switch = Some(Box::new(switch));
            return Ok(ChoiceState::KeepProxies { proxies, switch });
        }
        // A further recording might see what the one on the switch has written.
        if switch.stage == SetupStage::Working && self.plan.may_inherit_state() {
            return Ok(ChoiceState::UseSwitch { switch, doubt });
        }
        let run_plan = Box::new(with_proxies.run_plan);
        Ok(ChoiceState::RetryProxies {
            switch,
            doubt,
            run_plan,
        })
    }

    async fn retry_proxies(
        &mut self,
        switch: RecordedRun,
        doubt: String,
        run_plan: Plan,
    ) -> anyhow::Result<ChoiceState> {
        let phase = "the attempt on the switch failed; trying proxies again";
        self.execution.status.phase(phase);
        let on_switch = self.shelve()?;
        *self.execution.plan = run_plan;
        self.execution.write_plan()?;
        let run = self.execution.active_run(&self.plan);
        let proxies = Network::Proxies.record(run, self.kind).await;

        if has_certain_violation(run, &proxies).await
            || !prefers_switch(self.kind, &proxies, &switch)
        {
            let switch = Some(Box::new(switch));
            return Ok(ChoiceState::KeepProxies { proxies, switch });
        }
        self.restore(on_switch)?;
        Ok(ChoiceState::UseSwitch { switch, doubt })
    }

    /// Moves the current record out of the way of the next one.
    fn shelve(&self) -> anyhow::Result<ShelvedAttempt> {
        Ok(ShelvedAttempt {
            record: ShelvedRecord::take(&self.execution.dir)?,
            run_plan: self.execution.plan.clone(),
            info: self.execution.info.clone(),
        })
    }

    /// Puts an attempt back, in place of the current one.
    fn restore(&mut self, attempt: ShelvedAttempt) -> anyhow::Result<()> {
        let execution = &mut *self.execution;
        *execution.plan = attempt.run_plan;
        execution.write_plan()?;
        // `write_plan` draws a new key suffix, but the record has the old one.
        execution.info = attempt.info;
        write_info(&execution.dir, &execution.info)?;
        attempt.record.restore(&execution.dir)
    }
}
