//! Tests of what a fault reports before its injection has ended.

use serde_json::json;
use tribunal_results::options::OptionError;
use tribunal_targets::Pending;

use super::tests::{PLAIN, Run};
use super::*;
use crate::context::fake::fake_context;
use crate::schedule::OwnFaults;
use crate::schedule::plan::plan_from_json;

#[tokio::test(start_paused = true)]
async fn the_first_event_of_a_fault_has_its_injection() {
    for fault in PLAIN {
        let (context, _) = fake_context(3).await;
        let mut run = Run::start(&plan_from_json(json!([{ "type": fault }])), &context, 7);
        let events = run.next_events(2).await;
        assert_eq!(events[0].injection["fault"], fault);
        assert_eq!(events[0].injection, events[1].injection);
        run.stop().await;
    }
}

/// Strikes one point, then another, and then waits for a third for ever.
struct EndlessStrike;

impl RegisteredFault for EndlessStrike {
    fn name(&self) -> &'static str {
        "endless-strike"
    }

    fn about(&self) -> &'static str {
        ""
    }

    fn colour(&self) -> &'static str {
        "#000000"
    }

    fn configure(&self, _: &serde_json::Value) -> Result<InjectionChooser, OptionError> {
        unreachable!("the step has a recorded injection")
    }

    fn inject<'a>(
        &'a self,
        _: &'a Injection,
        _: &'a FaultContext,
    ) -> Pending<'a, InjectionOutcome> {
        unreachable!("the schedule aims it")
    }

    fn heal<'a>(&'a self, _: &'a Injection, _: &'a FaultContext) -> Pending<'a, HealOutcome> {
        Box::pin(async { HealOutcome::default() })
    }

    fn as_aimed(&self) -> Option<&dyn AimedFault> {
        Some(self)
    }
}

impl AimedFault for EndlessStrike {
    fn aim<'a>(
        &'a self,
        injection: &'a Injection,
        _: &'a FaultContext,
        _: AimSettings,
    ) -> Pending<'a, Result<Strike, String>> {
        let mut injection = injection.clone();
        injection.detail = json!(["first"]);
        Box::pin(async {
            Ok(Strike::new(injection, |progress| async move {
                progress.send_modify(|injection| injection.detail = json!(["first", "second"]));
                std::future::pending().await
            }))
        })
    }
}

#[tokio::test(start_paused = true)]
async fn an_aimed_fault_reports_its_choices_however_its_strike_is_cut_short() {
    for ending in ["abort", "interrupt", "time limit"] {
        let (context, _) = fake_context(3).await;
        let interrupt = watch::Sender::new(false);
        context.limit_waits(Duration::ZERO, interrupt.subscribe());
        let injection = json!({ "fault": EndlessStrike.name(), "nodes": ["n1"] });
        let plan = NemesisPlan {
            schedule: serde_json::from_value(json!([{ "at": "1s", "injection": injection }]))
                .unwrap(),
            own: OwnFaults(vec![&EndlessStrike]),
            ..NemesisPlan::default()
        };
        let mut run = Run::start(&plan, &context, 7);
        assert_eq!(run.next_event().await.injection["detail"], json!(["first"]));
        sleep(Duration::from_millis(1)).await;
        match ending {
            "abort" => run.conducted.abort(),
            "interrupt" => drop(interrupt.send_replace(true)),
            _ => {}
        }
        let event = run.next_event().await;
        assert_eq!(event.phase, FaultPhase::Injected, "{ending}");
        assert_eq!(
            event.injection["detail"],
            json!(["first", "second"]),
            "{ending}"
        );
    }
}
