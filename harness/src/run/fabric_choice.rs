//! Decides whether a run whose suite names no fabric moves to the switch.
//!
//! Proxies come first, because only with them can nodes reach servers on this machine. If that recording
//! casts doubt on them, it is repeated on the switch, and the better one counts.

use tribunal_results::verdict::is_liveness_checker;

use super::context::ActiveRun;
use super::recorded::{RecordedRun, RecordingKind, SetupStage};
use crate::cluster::{PortUse, explain_bypass};
use crate::judge;

/// Blocked traffic can make a node exit, but it is no excuse for a wrong result of a system that must
/// tolerate faults of links.
async fn has_certain_violation(run: ActiveRun<'_>) -> bool {
    let verdicts = || async { judge::in_child(run.dir, run.plan).await.verdicts };
    run.plan.breaks_peer_links()
        && verdicts().await.iter().any(|verdict| {
            let checker = verdict.checker.as_str();
            !verdict.anomalies.is_empty() && checker != "crash-log" && !is_liveness_checker(checker)
        })
}

/// The reason to repeat a recording on the switch, if there is one.
pub(super) async fn find_doubt(
    run: ActiveRun<'_>,
    kind: RecordingKind,
    first: &RecordedRun,
) -> Option<String> {
    let port = first.unproxied.as_ref().map(|port| &port.description);
    let doubt = first.network_doubt.as_ref().or(port)?;
    let has_failed = first.ending.error.is_some() || first.stage < SetupStage::Working;
    let is_worth_repeating = match kind {
        _ if *run.context.stop.borrow() => false,
        _ if first.profile.is_some() => !first.reaches_host,
        RecordingKind::Baseline => has_failed || first.network_doubt.is_some(),
        RecordingKind::Run => {
            has_failed && !(first.stage == SetupStage::Working && run.plan.may_inherit_state())
        }
    };
    let may_hide_finding = first.profile.is_none() && first.stage > SetupStage::NotStarted;
    (is_worth_repeating && !(may_hide_finding && has_certain_violation(run).await))
        .then(|| doubt.clone())
}

/// Whether the recording on the switch, `second`, replaces the one with proxies.
pub(super) fn prefers_switch(first: &RecordedRun, second: &RecordedRun) -> bool {
    let works = second.stage == SetupStage::Working;
    match &second.profile {
        _ if first.profile.is_none() => works || second.stage > first.stage,
        Some(profile) => first.network_doubt.is_some() || profile.has_peer_links(),
        // What goes wrong only on the switch may come from the lack of a server on this machine.
        None => works && first.port_use() == Some(PortUse::ByPeers),
    }
}

/// Completes a recording that keeps its proxies. `second` is the attempt on the switch, if there was one.
pub(super) fn keep_proxies(first: &mut RecordedRun, second: Option<RecordedRun>) {
    let is_error = match (first.port_use(), &second) {
        (_, Some(second)) if second.profile.is_some() => false,
        (Some(PortUse::ByAnyone), Some(second)) => second.stage == SetupStage::NoSwitch,
        (port_use, _) => port_use == Some(PortUse::ByPeers),
    };
    if let (Some(port), Some(profile)) = (&first.unproxied, &mut first.profile) {
        profile.unproxied = Some(port.description.clone());
        if is_error {
            (first.profile, first.ending.error) = (None, Some(explain_bypass(&port.description)));
        }
    }
    let Some(RecordedRun { ending: second, .. }) = second else {
        return;
    };
    let ending = &mut first.ending;
    ending.interrupted |= second.interrupted;
    let text = ending.error.as_mut().or(ending.broken_setup.as_mut());
    if let (Some(text), Some(cause)) = (text, second.error.or(second.broken_setup)) {
        *text += &if is_same_error(text, &cause) {
            "\nthe same happens with `fabric: switch`".into()
        } else {
            format!("\n`fabric: switch` does not help: {cause}")
        };
    }
}

/// Whether two messages differ only in addresses, counts and the numbers of nodes.
fn is_same_error(a: &str, b: &str) -> bool {
    let without_numbers = |text: &str| text.replace(|c: char| c.is_ascii_digit() || c == '.', "");
    without_numbers(a) == without_numbers(b)
}

#[cfg(test)]
mod tests {
    use tribunal_nemesis::fabric::UsedLink;

    use super::*;
    use crate::cluster::UnproxiedPort;
    use crate::suite::system_profile::SystemProfile;

    /// A baseline that shows nothing wrong, with a link from `caller`.
    fn clean(caller: &str) -> RecordedRun {
        let link = UsedLink {
            from: caller.into(),
            to: "n1".into(),
            ports: [].into(),
        };
        RecordedRun {
            stage: SetupStage::Working,
            profile: Some(SystemProfile {
                links: vec![link],
                ..SystemProfile::default()
            }),
            ..RecordedRun::default()
        }
    }

    fn failed(stage: SetupStage) -> RecordedRun {
        RecordedRun {
            stage,
            ..RecordedRun::default()
        }
    }

    #[test]
    fn a_port_without_a_proxy_ends_as_a_move_a_gap_or_an_error() {
        use PortUse::{ByAnyone, ByPeers, Unused};
        use SetupStage::{NoSwitch, NotStarted, Working};
        for (port_use, second, expected) in [
            (Unused, clean("n2"), "switch"),
            (ByPeers, clean("clients"), "gap"),
            (ByPeers, failed(Working), "switch"),
            (ByAnyone, failed(Working), "gap"),
            (ByPeers, failed(NotStarted), "error"),
            (ByAnyone, failed(NotStarted), "gap"),
            (ByAnyone, failed(NoSwitch), "error"),
            (Unused, failed(NoSwitch), "gap"),
        ] {
            let description = String::new();
            let mut first = RecordedRun {
                unproxied: Some(UnproxiedPort {
                    description,
                    port_use,
                }),
                ..clean("clients")
            };
            let (is_moved, case) = (prefers_switch(&first, &second), format!("{second:?}"));
            keep_proxies(&mut first, Some(second));
            let result = match (first.profile, first.ending.error) {
                _ if is_moved => "switch",
                (Some(profile), None) if profile.unproxied.is_some() => "gap",
                (None, Some(_)) => "error",
                _ => "nothing",
            };
            assert_eq!(result, expected, "{port_use:?}, {case}");
        }
    }
}
