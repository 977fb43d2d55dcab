//! The rules of the choice between proxies and the switch. In all of them, `proxies` and `switch` are the
//! recordings with these fabrics.

use tribunal_results::verdict::is_liveness_checker;

use crate::cluster::{Suspicion, explain_bypass};
use crate::judge::plan_gaps::unproxied_gap;
use crate::run::context::environment::ActiveRun;
use crate::run::context::recorded::{RecordedRun, RecordingKind, SetupStage};
use crate::suite::plan::Plan;
use crate::suite::system_profile::SystemProfile;

/// Whether the recording shows a violation that no missing proxy can explain.
///
/// Blocked traffic can make a node of a failed set-up exit or stall. But it is no excuse for a wrong result
/// of a system that must tolerate faults of links.
pub(super) async fn has_certain_violation(run: ActiveRun<'_>, proxies: &RecordedRun) -> bool {
    if proxies.is_clean_baseline()
        || proxies.stage <= SetupStage::NotStarted
        || !run.plan.breaks_peer_links()
    {
        return false;
    }
    let may_be_blocked = proxies.has_failed() || proxies.network_doubt.is_some();
    run.judge().await.verdicts.iter().any(|verdict| {
        let checker = verdict.checker.as_str();
        let is_excused = may_be_blocked && (checker == "crash-log" || is_liveness_checker(checker));
        !verdict.anomalies.is_empty() && !is_excused
    })
}

/// The reason to repeat a recording on the switch, if there is one.
pub(super) async fn find_doubt(
    run: ActiveRun<'_>,
    kind: RecordingKind,
    proxies: &RecordedRun,
    baseline: Option<&SystemProfile>,
) -> Option<String> {
    let doubt = proxies
        .network_doubt
        .as_ref()
        .or(proxies.channels.reason_for_switch())?;
    let is_stopped = *run.context.stop.borrow();
    if is_stopped
        || !is_worth_repeating(run.plan, kind, proxies, baseline)
        || has_certain_violation(run, proxies).await
    {
        return None;
    }
    Some(doubt.clone())
}

/// Whether a recording on the switch could replace this doubtful one.
fn is_worth_repeating(
    plan: &Plan,
    kind: RecordingKind,
    proxies: &RecordedRun,
    baseline: Option<&SystemProfile>,
) -> bool {
    // On the switch, nodes cannot reach the servers of this machine.
    let needs_host = proxies.channels.reaches_host;
    if proxies.is_clean_baseline() {
        return !needs_host;
    }
    if kind == RecordingKind::Baseline {
        return proxies.has_failed() || proxies.network_doubt.is_some();
    }
    // The next recording might see what this one has written.
    if proxies.stage == SetupStage::Working && plan.may_inherit_state() {
        return false;
    }
    let has_unproxied_port = proxies.channels.port.is_some();
    let is_switch_ruled_out = needs_host || baseline.is_some_and(SystemProfile::rules_out_switch);
    proxies.has_failed() || (has_unproxied_port && !is_switch_ruled_out)
}

/// Whether the nodes seem to talk through a port without a proxy, since they use no other way.
fn lacks_other_route(proxies: &RecordedRun) -> bool {
    let channels = &proxies.channels;
    let Some(port) = &channels.port else {
        return false;
    };
    let is_used = match &proxies.profile {
        // A short baseline may end before the first gossip.
        Some(profile) => port.suspicion == Suspicion::High || profile.has_failing_node(),
        None => port.suspicion > Suspicion::Low,
    };
    is_used && !channels.has_peer_traffic && !channels.reaches_host
}

/// Whether the recording on the switch replaces the one with proxies.
pub(super) fn prefers_switch(
    kind: RecordingKind,
    proxies: &RecordedRun,
    switch: &RecordedRun,
) -> bool {
    let is_sound = |recorded: &RecordedRun| match kind {
        RecordingKind::Baseline => recorded.is_clean_baseline(),
        RecordingKind::Run => !recorded.has_failed(),
    };
    let works = switch.stage == SetupStage::Working;
    let are_proxies_complete = proxies.stage != SetupStage::Abandoned;
    if are_proxies_complete && !is_sound(proxies) {
        return works || switch.stage > proxies.stage;
    }
    // If nodes talk to each other only on the switch, they have bypassed the proxies.
    let is_only_carrier = are_proxies_complete
        && !proxies.channels.has_peer_traffic
        && switch.channels.has_peer_traffic;
    // What goes wrong only on the switch may come from the lack of a server on this machine.
    (is_sound(switch) && !switch.channels.reaches_host) || (works && is_only_carrier)
}

/// Reports a port without a proxy: as an error if the nodes surely depend on it, and otherwise as a gap.
fn report_port(
    proxies: &mut RecordedRun,
    switch: Option<&RecordedRun>,
    baseline: Option<&SystemProfile>,
) {
    let suspicion = proxies.channels.port.as_ref().map(|port| port.suspicion);
    let is_suspicious = matches!(suspicion, Some(Suspicion::Medium | Suspicion::High));
    // Nodes that use a server on this machine may talk to each other through it.
    let needs_host =
        switch.is_some_and(|switch| switch.channels.reaches_host && !switch.has_failed());
    let has_host_route = needs_host || baseline.is_some_and(|baseline| baseline.reaches_host);
    let is_only_route = lacks_other_route(proxies) && !has_host_route;
    let is_switch_unavailable = switch.is_some_and(|switch| switch.stage == SetupStage::NoSwitch);
    let baseline_needs_switch = baseline.is_some_and(|baseline| baseline.needs_switch);
    let is_gap_required =
        is_only_route || (is_switch_unavailable && is_suspicious) || baseline_needs_switch;

    let port_of_baseline = baseline
        .and_then(|baseline| baseline.unproxied.as_ref())
        .filter(|_| baseline_needs_switch || suspicion.is_none());
    let Some(port) = port_of_baseline.or(proxies.channels.reason_for_switch()) else {
        return;
    };
    let Some(profile) = &mut proxies.profile else {
        proxies
            .ending
            .link_gaps
            .push(unproxied_gap(port, is_gap_required));
        return;
    };
    // This is a baseline. It either fails, or passes the port on to its runs, which report the gap.
    if is_only_route && suspicion == Some(Suspicion::High) {
        proxies.ending.error = Some(explain_bypass(port));
        proxies.profile = None;
    } else {
        profile.unproxied = Some(port.clone());
        profile.needs_switch = is_gap_required;
        profile.reaches_host |= needs_host;
    }
}

/// Completes a recording that keeps its network, with what that network leaves untested. `switch` is the
/// attempt on the switch, if there was one.
pub(super) fn report_network_limits(
    recorded: &mut RecordedRun,
    switch: Option<&RecordedRun>,
    baseline: Option<&SystemProfile>,
) {
    report_port(recorded, switch, baseline);
    let Some(RecordedRun {
        ending: on_switch, ..
    }) = switch
    else {
        return;
    };
    let ending = &mut recorded.ending;
    ending.interrupted |= on_switch.interrupted;
    let error = ending.error.as_mut().or(ending.broken_setup.as_mut());
    let switch_error = on_switch.error.as_ref().or(on_switch.broken_setup.as_ref());
    if let (Some(error), Some(switch_error)) = (error, switch_error) {
        if is_same_error(error, switch_error) {
            *error += "\nthe same happens with `fabric: switch`";
        } else {
            *error += &format!("\n`fabric: switch` does not help: {switch_error}");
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
        for (suspicion, uses_proxies, switch, expected) in [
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
            let (mut proxies, case) = (clean(), format!("{suspicion:?}, {switch:?}"));
            let port = json!({ "suspicion": suspicion, "description": "" });
            proxies.channels.port = serde_json::from_value(port).unwrap();
            proxies.channels.has_peer_traffic = uses_proxies;
            let is_moved = prefers_switch(RecordingKind::Baseline, &proxies, &switch);
            report_network_limits(&mut proxies, Some(&switch), None);
            let result = match (proxies.profile, proxies.ending.error) {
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
