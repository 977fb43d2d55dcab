//! The rules of the choice between proxies and the switch. In all of them, `first` is the recording with
//! proxies, and `second` the one on the switch.

use tribunal_results::verdict::is_liveness_checker;

use crate::cluster::{Suspicion, explain_bypass};
use crate::judge::plan_gaps::unproxied_gap;
use crate::run::context::environment::ActiveRun;
use crate::run::context::recorded::{RecordedRun, RecordingKind, SetupStage};
use crate::suite::system_profile::SystemProfile;

/// Blocked traffic can make a node of a failed set-up exit, but it is no excuse for a wrong result of a
/// system that must tolerate faults of links.
pub(super) async fn has_certain_violation(run: ActiveRun<'_>, first: &RecordedRun) -> bool {
    let has_failed = first.has_failed() || first.network_doubt.is_some();
    let verdicts = || async { run.judge().await.verdicts };
    first.profile.is_none()
        && first.stage > SetupStage::NotStarted
        && run.plan.breaks_peer_links()
        && verdicts().await.iter().any(|verdict| {
            let checker = verdict.checker.as_str();
            let is_excused = has_failed && (checker == "crash-log" || is_liveness_checker(checker));
            !verdict.anomalies.is_empty() && !is_excused
        })
}

/// The reason to repeat a recording on the switch, if there is one.
pub(super) async fn find_doubt(
    run: ActiveRun<'_>,
    kind: RecordingKind,
    first: &RecordedRun,
    baseline: Option<&SystemProfile>,
) -> Option<String> {
    let doubt = (first.network_doubt.as_ref()).or(first.channels.reason_for_switch())?;
    let is_worth_repeating = match kind {
        _ if *run.context.stop.borrow() => false,
        _ if first.profile.is_some() => !first.channels.reaches_host,
        RecordingKind::Baseline => first.has_failed() || first.network_doubt.is_some(),
        RecordingKind::Run
            if first.stage == SetupStage::Working && run.plan.may_inherit_state() =>
        {
            false
        }
        RecordingKind::Run if first.has_failed() => true,
        RecordingKind::Run => {
            first.channels.port.is_some()
                && !first.channels.reaches_host
                && !baseline.is_some_and(SystemProfile::rules_out_switch)
        }
    };
    (is_worth_repeating && !has_certain_violation(run, first).await).then(|| doubt.clone())
}

/// Whether the nodes seem to talk through a port without a proxy, since they use no other way.
fn lacks_other_route(first: &RecordedRun) -> bool {
    let channels = &first.channels;
    let is_used = match (
        channels.port.as_ref().map(|it| it.suspicion),
        &first.profile,
    ) {
        (None, _) => false,
        (Some(Suspicion::High), _) => true,
        // A short baseline may end before the first gossip.
        (_, Some(profile)) => profile.has_failing_node(),
        (Some(suspicion), None) => suspicion > Suspicion::Low,
    };
    is_used && !channels.has_peer_traffic && !channels.reaches_host
}

/// Whether the recording on the switch, `second`, replaces the one with proxies.
pub(super) fn prefers_switch(
    kind: RecordingKind,
    first: &RecordedRun,
    second: &RecordedRun,
) -> bool {
    let is_sound = |recorded: &RecordedRun| match kind {
        RecordingKind::Baseline => recorded.profile.is_some(),
        RecordingKind::Run => !recorded.has_failed(),
    };
    let works = second.stage == SetupStage::Working;
    let is_first_complete = first.stage != SetupStage::Abandoned;
    if is_first_complete && !is_sound(first) {
        return works || second.stage > first.stage;
    }
    // If nodes talk to each other only on the switch, they have bypassed the proxies.
    let is_only_carrier =
        is_first_complete && !first.channels.has_peer_traffic && second.channels.has_peer_traffic;
    // What goes wrong only on the switch may come from the lack of a server on this machine.
    (is_sound(second) && !second.channels.reaches_host) || (works && is_only_carrier)
}

/// Reports the port of a recording that keeps its proxies, as a gap or an error.
fn report_port(
    first: &mut RecordedRun,
    second: Option<&RecordedRun>,
    baseline: Option<&SystemProfile>,
) {
    let suspicion = first.channels.port.as_ref().map(|it| it.suspicion);
    let needs_host = second.is_some_and(|it| it.channels.reaches_host && !it.has_failed());
    let is_only_route =
        lacks_other_route(first) && !needs_host && !baseline.is_some_and(|it| it.reaches_host);
    let lacks_switch = second.is_some_and(|it| it.stage == SetupStage::NoSwitch);
    let is_required = is_only_route
        || (lacks_switch && suspicion > Some(Suspicion::Low))
        || baseline.is_some_and(|it| it.needs_switch);
    let measured = baseline.and_then(|it| {
        it.unproxied
            .as_ref()
            .filter(|_| it.needs_switch || suspicion.is_none())
    });
    let Some(port) = measured.or(first.channels.reason_for_switch()) else {
        return;
    };
    match &mut first.profile {
        Some(_) if is_only_route && suspicion == Some(Suspicion::High) => {
            (first.profile, first.ending.error) = (None, Some(explain_bypass(port)));
        }
        Some(profile) => {
            (profile.unproxied, profile.needs_switch) = (Some(port.clone()), is_required);
            profile.reaches_host |= needs_host;
        }
        None => first
            .ending
            .link_gaps
            .push(unproxied_gap(port, is_required)),
    }
}

/// Completes a recording that does not move. `second` is the attempt on the switch, if there was one.
pub(super) fn keep_proxies(
    first: &mut RecordedRun,
    second: Option<&RecordedRun>,
    baseline: Option<&SystemProfile>,
) {
    report_port(first, second, baseline);
    let Some(RecordedRun { ending: second, .. }) = second else {
        return;
    };
    let ending = &mut first.ending;
    ending.interrupted |= second.interrupted;
    let text = ending.error.as_mut().or(ending.broken_setup.as_mut());
    let cause = second.error.as_ref().or(second.broken_setup.as_ref());
    if let (Some(text), Some(cause)) = (text, cause) {
        if is_same_error(text, cause) {
            *text += "\nthe same happens with `fabric: switch`";
        } else {
            *text += &format!("\n`fabric: switch` does not help: {cause}");
        }
    }
}

/// Whether two messages differ only in addresses, counts and the numbers of nodes.
fn is_same_error(a: &str, b: &str) -> bool {
    let without_numbers = |text: &str| text.replace(|c: char| c.is_ascii_digit() || c == '.', "");
    without_numbers(a) == without_numbers(b)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// A baseline that shows nothing wrong.
    fn clean() -> RecordedRun {
        RecordedRun {
            profile: Some(SystemProfile::default()),
            ..failed(SetupStage::Working)
        }
    }

    fn failed(stage: SetupStage) -> RecordedRun {
        let mut recorded = RecordedRun {
            stage,
            ..RecordedRun::default()
        };
        recorded.channels.has_peer_traffic = true;
        recorded
    }

    fn without_host() -> RecordedRun {
        let mut recorded = clean();
        recorded.channels.reaches_host = true;
        recorded.channels.has_peer_traffic = false;
        recorded
    }

    #[test]
    fn a_port_without_a_proxy_ends_as_a_move_a_gap_or_an_error() {
        use SetupStage::{NoSwitch, NotStarted, Working};
        use Suspicion::{High, Low, Medium};
        for (suspicion, uses_proxies, second, expected) in [
            (Low, true, clean(), "switch"),
            (Low, false, clean(), "switch"),
            (High, false, without_host(), "gap"),
            (High, false, failed(Working), "switch"),
            (High, true, failed(Working), "gap"),
            (High, false, failed(NotStarted), "error"),
            (Medium, true, failed(NotStarted), "gap"),
            (Medium, true, failed(NoSwitch), "required gap"),
            (Low, true, failed(NoSwitch), "gap"),
        ] {
            let (mut first, case) = (clean(), format!("{suspicion:?}, {second:?}"));
            let port = json!({ "suspicion": suspicion, "description": "" });
            first.channels.port = serde_json::from_value(port).unwrap();
            first.channels.has_peer_traffic = uses_proxies;
            let is_moved = prefers_switch(RecordingKind::Baseline, &first, &second);
            keep_proxies(&mut first, Some(&second), None);
            let result = match (first.profile, first.ending.error) {
                _ if is_moved => "switch",
                (Some(profile), None) if profile.needs_switch => "required gap",
                (Some(profile), None) if profile.unproxied.is_some() => "gap",
                (None, Some(_)) => "error",
                _ => "nothing",
            };
            assert_eq!(result, expected, "{case}");
        }
    }
}
