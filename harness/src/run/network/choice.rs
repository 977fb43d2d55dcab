//! Chooses between proxies and the switch by trying them, if the suite leaves the fabric open.
//!
//! A node with any TCP or UDP socket besides its proxied port could bypass the proxies, so its run uses
//! the switch, or has a gap. Proxies still come first, because only with them can nodes reach servers on
//! this machine. So the recording is repeated on the switch, and counts if the system works there.

use tribunal_results::run::RunInfo;

use super::Network;
use super::rules::{
    find_reason_to_try_switch, has_certain_violation, prefers_switch, report_network_limits,
};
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

/// Records `plan` with proxies, repeats it on the switch if they may not suffice, and returns the better
/// recording. The run directory then holds that recording, and the run's plan names its fabric.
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

    /// Records the first attempt, with proxies, and decides whether the switch must be tried, too.
    async fn try_proxies(&self) -> ChoiceState {
        let network = match self.kind {
            RecordingKind::Baseline => Network::ProxiesOnTrial(SwitchTrigger::IfStuck),
            RecordingKind::Run if self.profile().is_some_and(SystemProfile::rules_out_switch) => {
                Network::Proxies
            }
            // A run that sees the writes of earlier attempts cannot return to proxies once it has worked
            // on the switch. So it tries the switch only if its start-up is stuck.
            RecordingKind::Run if self.plan.may_inherit_state() => {
                Network::ProxiesOnTrial(SwitchTrigger::IfStuck)
            }
            RecordingKind::Run => Network::ProxiesOnTrial(SwitchTrigger::BeforeLoad),
        };
        let run = self.execution.active_run(&self.plan);
        let mut proxies = network.record(run, self.kind).await;
        if let Some(doubt) =
            find_reason_to_try_switch(run, self.kind, &proxies, self.profile()).await
        {
            return ChoiceState::TrySwitch { proxies, doubt };
        }
        // An abandoned start-up gets here only if the user has stopped the run.
        proxies.ending.interrupted |= proxies.stage == SetupStage::Abandoned;
        ChoiceState::KeepProxies {
            proxies,
            switch: None,
        }
    }

    /// Repeats the recording on the switch, because of `doubt`. Then keeps one of the two recordings,
    /// or retries abandoned proxies if the switch did no better.
    async fn try_switch(
        &mut self,
        proxies: RecordedRun,
        doubt: String,
    ) -> anyhow::Result<ChoiceState> {
        let phase = format!("{doubt}; trying the switch");
        self.execution.status.phase(&phase);
        let shelved_proxies = self.shelve()?;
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
            self.restore(shelved_proxies)?;
            let switch = Some(Box::new(switch));
            return Ok(ChoiceState::KeepProxies { proxies, switch });
        }
        // Proxies cannot be retried if that attempt might see the writes of the one on the switch.
        if switch.stage == SetupStage::Working && self.plan.may_inherit_state() {
            return Ok(ChoiceState::UseSwitch { switch, doubt });
        }
        let run_plan = Box::new(shelved_proxies.run_plan);
        Ok(ChoiceState::RetryProxies {
            switch,
            doubt,
            run_plan,
        })
    }

    /// Records with proxies again, this time to the end, and keeps the better of that recording and
    /// `switch`. `run_plan` is the run's plan from before it moved to the switch.
    async fn retry_proxies(
        &mut self,
        switch: RecordedRun,
        doubt: String,
        run_plan: Plan,
    ) -> anyhow::Result<ChoiceState> {
        let phase = "the attempt on the switch failed; trying proxies again";
        self.execution.status.phase(phase);
        let shelved_switch = self.shelve()?;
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
        self.restore(shelved_switch)?;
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

    /// Makes a shelved attempt the current one again: its plan, its `run.json` and its record.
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
