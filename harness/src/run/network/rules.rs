//! The rules of the choice between proxies and the switch. In all of them, `proxies` and `switch` are the
//! recordings with these fabrics.

use tribunal_results::verdict::is_liveness_checker;

use crate::cluster::{Suspicion, explain_bypass};
use crate::judge::plan_gaps::unproxied_gap;
use crate::run::context::environment::ActiveRun;
use crate::run::context::recorded::{RecordedRun, RecordingKind, SetupStage};
use crate::suite::plan::Plan;
use crate::suite::system_profile::SystemProfile;

/// Whether the recording with proxies shows a violation that the lack of a proxy cannot explain.
///
/// If traffic may have been blocked, that excuses crashes and stalls. It never excuses a wrong result,
/// provided that the plan has link faults, since the system must then tolerate lost traffic.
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
pub(super) async fn find_reason_to_try_switch(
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

/// Whether to repeat on the switch a recording for which proxies may not have sufficed.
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
    // A run that has served calls cannot be repeated if the repetition might see its writes.
    if proxies.stage == SetupStage::Working && plan.may_inherit_state() {
        return false;
    }
    let has_unproxied_port = proxies.channels.port.is_some();
    let is_switch_ruled_out = needs_host || baseline.is_some_and(SystemProfile::rules_out_switch);
    proxies.has_failed() || (has_unproxied_port && !is_switch_ruled_out)
}

/// Whether the nodes seem to depend on a port without a proxy: the port appears to be in use, and they
/// talk neither through the proxies nor to a server on this machine.
fn lacks_other_route(proxies: &RecordedRun) -> bool {
    let channels = &proxies.channels;
    let Some(port) = &channels.port else {
        return false;
    };
    let is_used = match &proxies.profile {
        // Only a baseline has a profile. There, a medium suspicion is not enough, since it may end
        // before the nodes first talk through the proxies.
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
    // Nodes on the switch cannot reach servers on this machine, so they must not have tried to.
    let switch_suffices = is_sound(switch) && !switch.channels.reaches_host;
    if proxies.stage == SetupStage::Abandoned {
        return switch_suffices;
    }
    let works_on_switch = switch.stage == SetupStage::Working;
    if !is_sound(proxies) {
        return works_on_switch || switch.stage > proxies.stage;
    }
    // If traffic between nodes is seen only on the switch, it has bypassed the proxies.
    let bypassed_proxies = !proxies.channels.has_peer_traffic && switch.channels.has_peer_traffic;
    switch_suffices || (works_on_switch && bypassed_proxies)
}

/// Describes the port without a proxy, if there is one. What the baseline found takes precedence if it
/// needed the switch, or if this recording found no port itself.
fn describe_unproxied_port(
    proxies: &RecordedRun,
    baseline: Option<&SystemProfile>,
) -> Option<String> {
    if let Some(baseline) = baseline
        && let Some(port) = &baseline.unproxied
        && (baseline.needs_switch || proxies.channels.port.is_none())
    {
        return Some(port.clone());
    }
    proxies.channels.reason_for_switch().cloned()
}

/// Reports a port that has no proxy, so that link faults miss its traffic. A run gets a gap. A baseline
/// fails if the nodes surely depend on the port, and otherwise notes it in its profile for later runs.
fn report_unproxied_port(
    proxies: &mut RecordedRun,
    switch: Option<&RecordedRun>,
    baseline: Option<&SystemProfile>,
) {
    let Some(port) = describe_unproxied_port(proxies, baseline) else {
        return;
    };
    let suspicion = proxies.channels.port.as_ref().map(|port| port.suspicion);
    let is_suspicious = matches!(suspicion, Some(Suspicion::Medium | Suspicion::High));
    // Nodes that use a server on this machine may talk to each other through it instead of the port.
    let needs_host =
        switch.is_some_and(|switch| switch.channels.reaches_host && !switch.has_failed());
    let has_host_route = needs_host || baseline.is_some_and(|baseline| baseline.reaches_host);
    let is_only_route = lacks_other_route(proxies) && !has_host_route;
    let is_switch_unavailable = switch.is_some_and(|switch| switch.stage == SetupStage::NoSwitch);
    let is_gap_required = is_only_route
        || (is_switch_unavailable && is_suspicious)
        || baseline.is_some_and(|baseline| baseline.needs_switch);

    // Only a baseline has a profile.
    let Some(profile) = &mut proxies.profile else {
        let gap = unproxied_gap(&port, is_gap_required);
        proxies.ending.link_gaps.push(gap);
        return;
    };
    if is_only_route && suspicion == Some(Suspicion::High) {
        proxies.ending.error = Some(explain_bypass(&port));
        proxies.profile = None;
    } else {
        profile.unproxied = Some(port);
        profile.needs_switch = is_gap_required;
        profile.reaches_host |= needs_host;
    }
}

/// Reports any port without a proxy in `recorded`. If `switch`, a discarded attempt on the switch, was
/// interrupted or failed as well, adds that to the outcome.
pub(super) fn report_network_limits(
    recorded: &mut RecordedRun,
    switch: Option<&RecordedRun>,
    baseline: Option<&SystemProfile>,
) {
    report_unproxied_port(recorded, switch, baseline);
    let Some(switch) = switch else {
        return;
    };
    let channels = &recorded.channels;
    let may_lack_route = (recorded.network_doubt.is_some() && !channels.has_peer_traffic)
        || channels.bypass.is_some()
        || (channels.port.as_ref()).is_some_and(|port| port.suspicion > Suspicion::Low);
    let on_switch = &switch.ending;
    let ending = &mut recorded.ending;
    ending.interrupted |= on_switch.interrupted;
    let error = ending.error.as_mut().or(ending.broken_setup.as_mut());
    let switch_error = on_switch.error.as_ref().or(on_switch.broken_setup.as_ref());
    if let (Some(error), Some(switch_error)) = (error, switch_error) {
        if switch.stage == SetupStage::NoSwitch {
            // A server that hangs for a reason of its own gains nothing from the switch.
            if may_lack_route {
                *error += &format!(
                    "\nif the nodes cannot reach each other, they may need `fabric: switch`: {switch_error}"
                );
            }
        } else if is_same_error(error, switch_error) {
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
    fn an_unavailable_switch_is_mentioned_only_if_nodes_may_not_reach_each_other() {
        for has_peer_traffic in [true, false] {
            let (mut proxies, mut switch) =
                (failed(SetupStage::Started), failed(SetupStage::NoSwitch));
            proxies.channels.has_peer_traffic = has_peer_traffic;
            proxies.network_doubt = Some("the cluster did not serve with proxies".into());
            proxies.ending.error = Some("no call was answered".into());
            switch.ending.error = Some("cannot open /dev/net/tun".into());
            report_network_limits(&mut proxies, Some(&switch), None);
            assert_eq!(
                proxies.ending.error.unwrap().contains("/dev/net/tun"),
                !has_peer_traffic
            );
        }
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
