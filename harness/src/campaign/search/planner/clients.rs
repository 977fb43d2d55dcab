//! Runs that test a client library: the ways in which it is used, its links, and its holders and waiters.

use std::time::Duration;

use serde_json::{Map, Value as Json, json};
use tribunal_nemesis::faults::network::{CLIENTS, Direction};
use tribunal_nemesis::schedule::{FaultPlan, FaultSetting, NemesisPlan, Victims};
use tribunal_results::history::endpoint::group_of;
use tribunal_results::history::fault_type::FaultType;
use tribunal_targets::target::uses::{ClientUse, ClientUses};

use super::generator::{ScenarioGenerator, TIME};
use super::space::duration;
use crate::campaign::scenario::Scenario;
use crate::suite::plan::{CLIENT_USES, client_nodes};
use crate::suite::reactions::{BRIEF_HOLD, SERVICE_TIME, aim_at_server, in_millis, step};

/// Replies that take this many seconds are still under way when their call is cancelled, and the next one begins.
const SLOW_REPLY: (f64, f64) = (0.003, 0.03);

impl ScenarioGenerator<'_> {
    /// One use can hide the bug of another: a cancelled request ends a deadlock, and excuses a leaked lock.
    fn draw_uses(&mut self, required: Option<ClientUse>) -> ClientUses {
        let (plan, sampler) = (self.space.original, &mut self.sampler);
        let drawn = (plan.client_uses())
            .filter(|it| Some(it) == required || !sampler.one_in(&format!("omit {it}"), 3));
        // Some libraries can be interrupted only while they wait.
        let uses = (plan.client_uses())
            .filter(|it| drawn.has(it) || (it == ClientUse::Wait && drawn.has(ClientUse::Cancel)));
        let operations = plan.list_cancelled_operations();
        if operations.len() < 2 || !uses.has(ClientUse::Cancel) || sampler.one_in("cancel all", 3) {
            return uses;
        }
        uses.cancelling_only(sampler.one_of("cancelled", &operations).map(String::as_str))
    }

    /// Adds the uses of a run with these faults to the options of its workload.
    pub(super) fn draw_client_uses(
        &mut self,
        nemesis: &NemesisPlan,
        shape: &mut Map<String, Json>,
    ) {
        if !self.space.original.client_uses().is_empty() {
            let needs_waiters = nemesis.clone().entries_mut().any(|it| it.strikes_waiter());
            shape.insert(
                CLIENT_USES.into(),
                json!(self.draw_uses(needs_waiters.then_some(ClientUse::Wait))),
            );
        }
    }

    /// The replies to the calls are prompt, slow or late, in turn.
    pub(super) fn draw_uses_of_client(&mut self) -> Scenario {
        let uses = self.space.original.client_uses();
        let may_delay = |word| self.space.may_schedule() && uses.has(word);
        let mut draws: Vec<fn(&mut Self) -> Option<Scenario>> = vec![|_| None];
        if may_delay(ClientUse::Cancel) {
            draws.push(Self::draw_slow_replies);
        }
        if may_delay(ClientUse::Reuse) {
            draws.push(Self::draw_late_replies);
        }
        let delayed = draws[self.client_runs % draws.len()](self);
        self.client_runs += 1;
        delayed.unwrap_or_else(|| self.draw_calm_uses())
    }

    fn draw_calm_uses(&mut self) -> Scenario {
        let time = self.limit_time(TIME.0 + self.space.warm_up);
        let mut scenario = self.with_suite_workload(Vec::new(), self.space.original.rate, time);
        let words = Vec::from_iter(self.space.original.client_uses().words());
        let required = self.sampler.one_of("use", &words).copied();
        scenario
            .shape
            .insert(CLIENT_USES.into(), json!(self.draw_uses(required)));
        scenario
    }

    /// The entry of `auto` with this fault, aimed at the links between the clients and their servers.
    fn find_client_link_fault(&self, fault: FaultType) -> Option<FaultPlan> {
        let plan = self.space.original;
        let entry = plan
            .nemesis
            .faults
            .iter()
            .find(|it| it.fault_type() == fault && it.is_from_auto())?;
        let node = client_nodes(plan).into_iter().next()?;
        Some(entry.aimed_at(&Victims::Between(
            group_of(&node).unwrap_or(&node).into(),
            CLIENTS.into(),
        )))
    }

    fn delay_replies(&self, by: Duration) -> Option<FaultPlan> {
        let mut fault = self.find_client_link_fault(FaultType::Delay)?;
        fault.set_default(FaultSetting::By(in_millis(by)));
        fault.set_default(FaultSetting::Direction(Direction::Out));
        Some(fault)
    }

    fn draw_slow_replies(&mut self) -> Option<Scenario> {
        let by = duration(self.sampler.draw_seconds("slow reply", SLOW_REPLY)).0;
        let (start, time) = (
            self.space.first_round_time(),
            self.limit_time(TIME.0 + self.space.warm_up),
        );
        let steps = vec![step(
            self.delay_replies(by)?,
            start,
            duration(time).0.checked_sub(start + SERVICE_TIME / 4)?,
        )];
        let mut scenario = self.with_suite_workload(steps, self.space.original.rate, time);
        scenario.shape.insert(
            CLIENT_USES.into(),
            json!(self.draw_uses(Some(ClientUse::Cancel))),
        );
        Some(scenario)
    }

    /// Replies arrive just before or after their clients give up. Until the library's timeouts are known, this run
    /// measures them. An adapter's own timeout is a fifth shorter than ours.
    fn draw_late_replies(&mut self) -> Option<Scenario> {
        let timeout = self.space.original.timeout.0;
        let mut at = duration(self.space.warm_up).0 + SERVICE_TIME / 2;
        let mut steps = Vec::new();
        for wide in [timeout.mul_f64(0.9), timeout.mul_f64(1.3)] {
            let exact = self.space.draw_near_timeout(true, .., &mut self.sampler);
            let by = exact.unwrap_or(wide);
            steps.push(step(self.delay_replies(by)?, at, by + BRIEF_HOLD));
            at += by + SERVICE_TIME;
        }
        let time = self.limit_time(at.as_secs_f64().ceil());
        (time >= at.as_secs_f64())
            .then(|| self.with_suite_workload(steps, self.moderate_rate(), time))
    }

    pub(super) fn draw_struck_clients(&mut self) -> Option<Scenario> {
        let kinds = self.space.kinds.iter_mut().filter(|it| it.strikes_holder());
        let entries = kinds.flat_map(|kind| {
            kind.run_count += 1;
            &kind.choices
        });
        let steps = Vec::from_iter(entries.zip(0..).map(|(choice, turn): (_, u32)| {
            step(
                aim_at_server(&choice.entry, ""),
                SERVICE_TIME / 4 + turn * SERVICE_TIME / 2,
                BRIEF_HOLD,
            )
        }));
        let time = (SERVICE_TIME / 2 * (1 + steps.len() as u32)).as_secs_f64();
        (!steps.is_empty()).then(|| self.with_suite_workload(steps, self.moderate_rate(), time))
    }

    /// Connections break while nothing is written, and the next write comes much later.
    pub(super) fn draw_idle_feed(&mut self) -> Option<Scenario> {
        let plan = self.space.original;
        let fault = self.find_client_link_fault(FaultType::Reset).or_else(|| {
            Some(
                self.space
                    .find_fault(FaultType::Kill, client_nodes(plan).first()?)?
                    .entry
                    .clone(),
            )
        })?;
        let (busy, idle) = (
            duration(self.space.warm_up).0 + SERVICE_TIME / 2,
            plan.recovery.0 / 2,
        );
        let (length, steps) = (
            (2 * busy + idle).as_secs_f64(),
            vec![step(fault, busy + SERVICE_TIME / 4, BRIEF_HOLD)],
        );
        let time = self.limit_time(length.ceil());
        let mut scenario = self.with_suite_workload(steps, self.moderate_rate(), time);
        scenario.shape.insert(
            "bursts".into(),
            json!({ "busy": in_millis(busy), "idle": in_millis(idle) }),
        );
        (time >= length).then_some(scenario)
    }
}
