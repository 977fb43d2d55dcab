//! Holds one request or its reply, so that the requests of other connections overtake it.
//!
//! The fault prefers the replies to reads, and lasting writes before they leave. In each round, it
//! repeats for 2 s without pauses, unless the nemesis has an `interval`.

use std::time::Duration;

use rand_pcg::Pcg64Mcg;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use tribunal_results::history::request::RequestKind;
use tribunal_results::options::{DurationRange, HumanDuration, OptionError, OptionsSchema, decode};
use tribunal_targets::Pending;
use tribunal_targets::target::network::CLIENTS;

use super::aim_and_strike;
use super::requests::{
    RequestPatterns, RequestPoints, await_request, check_delay, draw_delay, link_of,
};
use crate::context::FaultContext;
use crate::fabric::HeldMessage;
use crate::fault::{
    AimedFault, HealOutcome, Injection, InjectionChooser, InjectionOutcome, RegisteredFault,
    Strike, build_chooser,
};
use crate::points::{AimSettings, CoverageOptions, Hit, Moment, Occurrence};
use crate::profile::{FaultParameter, FaultPriority, FaultProfile, FaultScope};

/// How long the fault repeats in each round: about as long as a crash and its recovery take.
pub(super) const BURST: Duration = Duration::from_secs(2);

const POINTS: RequestPoints = RequestPoints {
    fault: "hold-request",
    moments: &[Moment::Before, Moment::After],
    is_preferred: is_between_check_and_act,
    // A hold shows a race only if the right operation overtakes it, so one try says less than a crash.
    head_start: 5,
};

/// Most races lie after a read or before a write. Both ends are tried, because a request that is held
/// on a shared connection also holds the requests that could have raced with it.
fn is_between_check_and_act(occurrence: &Occurrence) -> bool {
    // A client's HTTP request is usually a whole operation, and holding that changes nothing inside.
    let is_operation =
        occurrence.site.from.as_deref() == Some(CLIENTS) && occurrence.name.contains(" /");
    !is_operation
        && matches!(
            (occurrence.kind, occurrence.moment),
            (RequestKind::Read, Moment::After) | (RequestKind::Write, Moment::Before)
        )
}

/// The fault `hold-request`.
#[derive(Debug)]
pub(crate) struct HoldRequest;

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
struct HoldRequestOptions {
    /// Two nodes or groups, such as `[api, db]` or `[clients, api]`. By default, all links are
    /// included.
    between: Option<(String, String)>,
    /// The requests to hold: `all`, or patterns such as `["POST /charges*", COMMIT]`. By default,
    /// all are included.
    requests: RequestPatterns,
    /// How long a request or its reply is held, at most 7s.
    delay: DurationRange,
    /// How completely the fault must cover its points.
    coverage: CoverageOptions,
}

impl Default for HoldRequestOptions {
    fn default() -> Self {
        Self {
            between: None,
            requests: RequestPatterns::default(),
            delay: DurationRange::millis(100, 250),
            coverage: CoverageOptions::default(),
        }
    }
}

/// The `detail` of an injection.
#[derive(Debug, Serialize, Deserialize)]
struct HoldRequestDetail {
    #[serde(default, skip_serializing_if = "RequestPatterns::is_all")]
    requests: RequestPatterns,
    delay: HumanDuration,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    point: Option<String>,
}

impl HoldRequestOptions {
    fn parse(options: &Json) -> Result<Self, OptionError> {
        let options: Self = decode(&json!(options.as_object().cloned().unwrap_or_default()))?;
        check_delay(options.delay).map(|()| options)
    }

    fn choose(&self, context: &FaultContext, rng: &mut Pcg64Mcg) -> Result<Injection, String> {
        context
            .fabric
            .requests
            .table
            .prime(POINTS.fault, &self.coverage);
        let mut injection = POINTS.choose_links(self.between.as_ref(), context, rng)?;
        let (requests, delay) = (self.requests.clone(), draw_delay(self.delay, rng));
        injection.detail = json!(HoldRequestDetail {
            requests,
            delay,
            point: None
        });
        Ok(injection)
    }
}

impl RegisteredFault for HoldRequest {
    fn name(&self) -> &'static str {
        POINTS.fault
    }

    fn about(&self) -> &'static str {
        "holds each kind of request, and its reply, in turn, while other clients go on"
    }

    fn profile(&self) -> FaultProfile {
        FaultProfile::slowdown(FaultScope::Cluster, "delay")
            .with_priority(FaultPriority::High)
            .with_parameters(&[(
                "delay",
                FaultParameter::TimeoutRange(super::requests::DELAY_MAX),
            )])
    }

    fn colour(&self) -> &'static str {
        "#3f8fb5"
    }

    fn observe(&self, context: &FaultContext) {
        context.fabric.requests.observe();
    }

    fn as_aimed(&self) -> Option<&dyn AimedFault> {
        Some(self)
    }

    fn options_schema(&self) -> Option<OptionsSchema> {
        Some(OptionsSchema::of::<HoldRequestOptions>())
    }

    fn configure(&self, options: &Json) -> Result<InjectionChooser, OptionError> {
        build_chooser(
            HoldRequestOptions::parse(options),
            HoldRequestOptions::choose,
        )
    }

    fn inject<'a>(
        &'a self,
        injection: &'a Injection,
        context: &'a FaultContext,
    ) -> Pending<'a, InjectionOutcome> {
        aim_and_strike(self, injection, context)
    }

    fn heal<'a>(
        &'a self,
        injection: &'a Injection,
        context: &'a FaultContext,
    ) -> Pending<'a, HealOutcome> {
        Box::pin(async move { POINTS.heal_outcome(injection, context) })
    }
}

impl AimedFault for HoldRequest {
    fn burst(&self) -> Option<Duration> {
        Some(BURST)
    }

    fn aim<'a>(
        &'a self,
        injection: &'a Injection,
        context: &'a FaultContext,
        settings: AimSettings,
    ) -> Pending<'a, Result<Strike, String>> {
        Box::pin(async move {
            let detail: HoldRequestDetail = injection.decode_detail()?;
            let scope = POINTS.scope(&injection.links, &detail.requests);
            let hit = await_request(&scope, detail.point.as_deref(), context, settings).await?;
            Ok(prepare_strike(detail, hit))
        })
    }
}

fn prepare_strike(mut detail: HoldRequestDetail, hit: Hit<HeldMessage>) -> Strike {
    let Hit {
        point,
        occurrence,
        held,
    } = hit;
    detail.point = Some(point.clone());
    let ((client, server), delay) = (link_of(&occurrence), detail.delay);
    let (message, note) = match occurrence.moment {
        Moment::After => ("reply to", "reply held"),
        Moment::Before | Moment::Sent => ("request", "held"),
    };
    let what = format!(
        "held {message} {} ({client} → {server}, for {delay})",
        occurrence.text
    );
    let injection = POINTS.struck((client, server), what, json!(detail));
    Strike::new(injection, |_| async move {
        held.annotate(format!("{note} for {delay}"));
        tokio::time::sleep(delay.0).await;
        drop(held);
        InjectionOutcome::Installed(json!({ "point": point }))
    })
}
