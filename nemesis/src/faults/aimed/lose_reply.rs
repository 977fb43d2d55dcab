//! Loses the reply to a request that has taken effect. It prefers commits and other lasting writes.
//! Once a kind of request was seen to be retried, it also loses the replies to some of its retries. If
//! the sender is a client, the login of its next connection may fail, too.

use std::time::Duration;

use rand::RngExt as _;
use rand::seq::SliceRandom as _;
use rand_pcg::Pcg64Mcg;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use tokio::sync::watch;
use tokio::time::timeout;
use tribunal_results::options::{DurationRange, HumanDuration, OptionError, OptionsSchema, decode};
use tribunal_targets::Pending;
use tribunal_targets::target::network::CLIENTS;

use super::aim_and_strike;
use super::login::LoginStrike;
use super::requests::{
    DELAY_MAX, RequestPatterns, RequestPoints, await_request, check_delay, draw_delay, is_write,
    link_of,
};
use crate::context::FaultContext;
use crate::fabric::{HeldMessage, RETRY_DELAY_MAX, ReplyLoss};
use crate::fault::{
    AimedFault, HealOutcome, Injection, InjectionChooser, InjectionOutcome, RegisteredFault,
    Strike, build_chooser,
};
use crate::points::{AimSettings, CoverageOptions, Hit, Moment};
use crate::profile::{FaultParameter, FaultPriority, FaultProfile, FaultScope};

const POINTS: RequestPoints = RequestPoints {
    fault: "lose-reply",
    moments: &[Moment::After],
    is_preferred: is_write,
    head_start: 2,
};

/// The most retries of one request that are struck. Few clients make more than five attempts.
const RETRIES_MAX: u32 = 4;
/// A retry is awaited for three times the last delay, which allows for a backoff, and for this long.
const RETRY_MARGIN: Duration = Duration::from_millis(50);

/// The fault `lose-reply`.
#[derive(Debug)]
pub(crate) struct LoseReply;

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
struct LoseReplyOptions {
    /// Two nodes or groups, such as `[api, db]` or `[clients, api]`. By default, all links are
    /// included.
    between: Option<(String, String)>,
    /// The requests whose replies are lost: `all`, or patterns such as `["POST /charges*",
    /// COMMIT]`. By default, all are included.
    requests: RequestPatterns,
    /// The ways in which a reply is lost.
    how: Vec<ReplyLoss>,
    /// The delay of `late-close` and `resend`, at most 7s.
    delay: DurationRange,
    /// Whether the login of a client's next connection may fail, too. It does only if `requests` is `all`.
    logins: bool,
    /// How completely the fault must cover its points.
    coverage: CoverageOptions,
}

impl Default for LoseReplyOptions {
    fn default() -> Self {
        Self {
            between: None,
            requests: RequestPatterns::default(),
            how: vec![
                ReplyLoss::Close,
                ReplyLoss::LateClose,
                ReplyLoss::HttpError,
                ReplyLoss::Cut,
            ],
            delay: DurationRange::millis(50, 500),
            logins: true,
            coverage: CoverageOptions::default(),
        }
    }
}

/// The `detail` of an injection.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct LoseReplyDetail {
    #[serde(default, skip_serializing_if = "RequestPatterns::is_all")]
    requests: RequestPatterns,
    /// The first of these that the request's protocol supports is used.
    how: Vec<ReplyLoss>,
    delay: HumanDuration,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    point: Option<String>,
    /// Whether `point` is a full name. Earlier releases stored only verbs, and `COMMIT` can be either.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    exact: bool,
    /// How many retries of the request lose their replies, too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    retries: Option<u32>,
    /// What happens to the login of the next connection.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    login: Option<LoginStrike>,
}

impl LoseReplyOptions {
    fn parse(options: &Json) -> Result<Self, OptionError> {
        let options: Self = decode(&json!(options.as_object().cloned().unwrap_or_default()))?;
        if options.how.is_empty() {
            return Err(OptionError::new(
                "how",
                "list at least one of `close`, `late-close`, `http-error`, `cut`, `cut-and-close` and `resend`",
            ));
        }
        check_delay(options.delay).map(|()| options)
    }

    fn choose(&self, context: &FaultContext, rng: &mut Pcg64Mcg) -> Result<Injection, String> {
        context
            .fabric
            .requests
            .table
            .prime(POINTS.fault, &self.coverage);
        let mut injection = POINTS.choose_links(self.between.as_ref(), context, rng)?;
        let mut how = self.how.clone();
        how.shuffle(rng);
        let (requests, delay) = (self.requests.clone(), draw_delay(self.delay, rng));
        injection.detail = json!(LoseReplyDetail {
            requests,
            how,
            delay,
            point: None,
            exact: false,
            retries: {
                let retries = rng.random_range(1..=RETRIES_MAX);
                rng.random::<bool>().then_some(retries)
            },
            login: LoginStrike::draw(rng).filter(|_| self.logins && self.requests.is_all()),
        });
        Ok(injection)
    }
}

impl LoseReplyDetail {
    /// Stored runs of earlier releases name a point by verbs alone, such as `MULTI, LPOP, EXEC (a → b)`,
    /// or by a position. Returns the pattern that comes closest today.
    fn legacy_pattern(&self) -> Option<RequestPatterns> {
        let point = self.point.as_ref().filter(|_| !self.exact)?;
        let verbs = point.rsplit_once(" (")?.0.trim_end_matches(", EXEC");
        // The first verb is often `BEGIN` or `MULTI`, which all transactions share.
        let verb = verbs.rsplit(", ").next()?;
        (!verb.contains(' ') || verb.ends_with("of a connection"))
            .then(|| RequestPatterns(vec![verb.to_owned()]))
    }
}

impl RegisteredFault for LoseReply {
    fn name(&self) -> &'static str {
        POINTS.fault
    }

    fn about(&self) -> &'static str {
        "loses the reply to each kind of request in turn, after the request has taken effect"
    }

    fn profile(&self) -> FaultProfile {
        FaultProfile::outage(FaultScope::Cluster, "reset")
            .with_priority(FaultPriority::High)
            .with_parameters(&[("delay", FaultParameter::TimeoutRange(DELAY_MAX))])
    }

    fn colour(&self) -> &'static str {
        "#7a5fd0"
    }

    fn observe(&self, context: &FaultContext) {
        context.fabric.requests.observe();
    }

    fn as_aimed(&self) -> Option<&dyn AimedFault> {
        Some(self)
    }

    fn options_schema(&self) -> Option<OptionsSchema> {
        Some(OptionsSchema::of::<LoseReplyOptions>())
    }

    fn configure(&self, options: &Json) -> Result<InjectionChooser, OptionError> {
        build_chooser(LoseReplyOptions::parse(options), LoseReplyOptions::choose)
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

impl AimedFault for LoseReply {
    fn aim<'a>(
        &'a self,
        injection: &'a Injection,
        context: &'a FaultContext,
        settings: AimSettings,
    ) -> Pending<'a, Result<Strike, String>> {
        Box::pin(async move {
            let mut detail: LoseReplyDetail = injection.decode_detail()?;
            if !settings.is_random && detail.point.is_none() {
                (detail.retries, detail.login) = (None, None);
            }
            let recorded = detail.point.as_deref();
            let hit = match detail.legacy_pattern() {
                Some(verb) => {
                    self.observe(context);
                    let scope = POINTS.scope(&injection.links, &verb);
                    let hit = context.fabric.requests.table.await_any_point(&scope).await;
                    hit.ok_or_else(|| {
                        format!("the recorded request did not occur: {}", verb.0.concat())
                    })?
                }
                None => {
                    let scope = POINTS.scope(&injection.links, &detail.requests);
                    await_request(&scope, recorded, context, settings).await?
                }
            };
            Ok(prepare_strike(detail, hit, context))
        })
    }
}

/// Watches for retries from now on. The result loses their replies, counts them in `progress`, and returns
/// how many.
fn lose_retries(
    (detail, loss): (&LoseReplyDetail, ReplyLoss),
    first: &HeldMessage,
    context: &FaultContext,
    progress: watch::Sender<Injection>,
) -> impl Future<Output = u32> + use<> {
    let (observer, request) = (
        std::sync::Arc::clone(&context.fabric.requests),
        first.request.clone(),
    );
    let mut next = observer.retries.watch(&request);
    let (wanted, is_replay) = (detail.retries.unwrap_or_default(), detail.point.is_some());
    let late = detail.delay.0 * u32::from(loss == ReplyLoss::LateClose);
    async move {
        let mut count = 0;
        let strikes = async {
            while count < wanted {
                let limit = match is_replay {
                    true => RETRY_DELAY_MAX,
                    false => 3 * observer.retries.delay_of(&request)? + RETRY_MARGIN + late,
                };
                let held = timeout(limit, next).await.ok()?.ok()?;
                next = observer.retries.watch(&request);
                held.has_connection().then_some(())?;
                held.annotate("reply lost again".into());
                let loss =
                    Some(loss).filter(|it| *it == ReplyLoss::HttpError && held.supports(*it));
                count += 1;
                progress.send_modify(|injection| injection.detail["retries"] = count.into());
                held.lose(loss.unwrap_or(ReplyLoss::Close), Duration::ZERO)
                    .await;
            }
            Some(())
        };
        let _ended = timeout(DELAY_MAX, strikes).await;
        count
    }
}

fn describe_loss(loss: ReplyLoss, delay: HumanDuration) -> String {
    match loss {
        ReplyLoss::Close | ReplyLoss::Resend => "connection closed".to_owned(),
        ReplyLoss::LateClose => format!("connection closed after {delay}"),
        ReplyLoss::HttpError => "HTTP 504 instead".to_owned(),
        ReplyLoss::Cut => "connection reset halfway through it".to_owned(),
        ReplyLoss::CutAndClose => "connection closed halfway through it".to_owned(),
    }
}

fn prepare_strike(
    mut detail: LoseReplyDetail,
    hit: Hit<HeldMessage>,
    context: &FaultContext,
) -> Strike {
    let Hit {
        point,
        occurrence,
        held,
    } = hit;
    let loss = detail.how.iter().copied().find(|loss| held.supports(*loss));
    let (loss, delay) = (loss.unwrap_or(ReplyLoss::Close), detail.delay);
    detail.retries = detail.retries.filter(|_| is_write(&occurrence));
    let (client, server) = link_of(&occurrence);
    detail.login = detail.login.filter(|_| *client == *CLIENTS);
    let planned = detail.clone();
    (detail.how, detail.retries, detail.login) = (vec![loss], None, None);
    detail.exact |= detail.point.is_none();
    detail.point.get_or_insert_with(|| point.clone());
    let instead = describe_loss(loss, delay);
    let link = format!("{client} → {server}");
    let describe =
        move |instead: &str| format!("lost reply to {} ({link}, {instead})", occurrence.text);
    let injection = POINTS.struck((client, server), describe(&instead), json!(detail));
    Strike::new(injection, |progress| {
        let retries = lose_retries((&planned, loss), &held, context, progress.clone());
        // Each of its two waits may last as long as the delay.
        let login_delay = delay.0.min(DELAY_MAX / 3);
        let login =
            (planned.login).map(|login| login.arm(&context.fabric.requests, &held, login_delay));
        async move {
            if !held.has_connection() {
                let reason = "the connection ended before its reply was lost";
                return InjectionOutcome::Skipped(reason.into());
            }
            let annotate = held.annotator();
            annotate(format!("reply lost: {instead}"));
            let login = async { login?.await };
            let (is_answered, retries, login) =
                tokio::join!(held.lose(loss, delay.0), retries, login);
            if loss == ReplyLoss::Resend {
                let instead = if is_answered {
                    format!("delivered again after {delay}")
                } else {
                    format!("{instead}, resend unanswered")
                };
                annotate(format!("reply lost: {instead}"));
                progress.send_modify(|injection| injection.what = describe(&instead));
            }
            if retries > 0 {
                let more = format!(", and to {retries} more with the same values");
                progress.send_modify(|injection| injection.what += &more);
            }
            if let Some(login) = login {
                progress.send_modify(|injection| {
                    injection.detail["login"] = json!(login);
                    injection.what += &format!("; the next connection {}", login.describe());
                });
            }
            InjectionOutcome::Installed(json!({ "point": point }))
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_points_of_earlier_releases_are_replayed_by_verb() {
        for (name, exact, expected) in [
            ("COMMIT", true, None),
            ("COMMIT", false, Some("COMMIT")),
            ("BEGIN, INSERT", false, Some("INSERT")),
            ("MULTI, LPOP, EXEC", false, Some("LPOP")),
            ("POST /orders", false, None),
        ] {
            let stored = json!({ "how": [], "delay": "1ms", "point": format!("{name} (a → b)") });
            let mut detail: LoseReplyDetail = serde_json::from_value(stored).unwrap();
            detail.exact |= exact;
            let pattern = detail.legacy_pattern().map(|pattern| pattern.0.concat());
            assert_eq!(pattern.as_deref(), expected);
        }
    }
}
