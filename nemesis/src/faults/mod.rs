//! All built-in faults, grouped by what they break.
//!
//! To add a fault, put a file in the folder of its kind, declare its `mod` there, and add a row to
//! [`ALL`], to `results/src/history/fault_type.rs` and to `docs/reference/faults.md`.
//! The suite schema and the reference are generated from the type of its options.
//! Give the fault's type a doc comment of the form
//! ``/// The fault `NAME`.``: a test searches for these comments to find unregistered faults.
//! `harness/tests/faults.rs` runs every fault on real nodes. Its `FaultProfile` says whether
//! `nemesis: auto` chooses it, and how a search varies it.
//!
//! | module | faults | what they share |
//! |---|---|---|
//! | [`process`] | nodes exit, freeze or restart | `ProcessFault`: an action on one node |
//! | [`network`] | links are cut, slow or lossy | `LinkFault`, `PacketFault`: a rule for links |
//! | [`disk`] | files are damaged, calls fail | `DiskFault`: a rule for a node's disk; `DamageFault`: a change of its files |
//! | `aimed` | nodes crash at a file call, replies are lost | `AimedFault`: a wait for a point |
//! | [`clock`] | nodes read a wrong time | `ClockFault`: a clock skew |
//! | [`members`] | nodes join or leave the system | `MemberFault` |
//! | [`clients`] | lock holders pause, die or are cut off | |
//! | [`elsewhere`] | externally managed nodes | |
//! | `own` | a user's faults | |
//! | [`aim`] | | selects the target nodes |

pub mod aim;
pub(crate) mod aimed;
pub mod clients;
pub mod clock;
pub mod disk;
pub mod elsewhere;
pub mod members;
pub mod network;
mod own;
pub mod process;

use clock::ClockFaultWrapper;
use disk::damage::DamageFaultWrapper;
use network::LinkFaultWrapper;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value as Json};
use tribunal_results::NodeId;
use tribunal_results::options::{OptionError, decode};

use crate::context::disk::DiskRules;
use crate::context::{FaultContext, on_each, revive};
use crate::fault::{FAULT_TIMEOUT, RegisteredFault};

pub use own::OwnFault;

/// Every fault. `nemesis: auto` lists them in this order, on which the hashes in a corpus depend.
pub static ALL: &[&dyn RegisteredFault] = &[
    &process::kill::Kill,
    &process::kill_starting::KillStarting,
    &process::terminate::Terminate,
    &process::restart::Restart,
    &aimed::crash::CRASH_POINT,
    &process::pause::Pause,
    &process::slow_cpu::SlowCpu,
    &disk::slow_fsync::SlowFsync,
    &aimed::hold_file_call::HoldFileCall,
    &aimed::crash::POWER_FAILURE,
    &disk::lose_unsynced::LoseUnsynced,
    &network::partition::Partition,
    &LinkFaultWrapper(network::delay::Delay),
    &LinkFaultWrapper(network::throttle::Throttle),
    &LinkFaultWrapper(network::stall::Stall),
    &aimed::hold_request::HoldRequest,
    &network::overtake::Overtake,
    &LinkFaultWrapper(network::refuse::Refuse),
    &LinkFaultWrapper(network::reset::Reset),
    &LinkFaultWrapper(network::half_open::HalfOpen),
    &LinkFaultWrapper(network::slow_close::SlowClose),
    &aimed::lose_reply::LoseReply,
    &LinkFaultWrapper(network::omission::Omission),
    &LinkFaultWrapper(network::duplication::Duplication),
    &LinkFaultWrapper(network::reordering::Reordering),
    &LinkFaultWrapper(network::packets::PacketLoss),
    &LinkFaultWrapper(network::packets::PacketDuplication),
    &LinkFaultWrapper(network::packets::PacketReordering),
    &disk::disk_full::DiskFull,
    &disk::disk_error::DiskError,
    &members::ADD_NODE,
    &members::REMOVE_NODE,
    &members::REPLACE_NODE,
    &clients::hold::Hold,
    &clients::holder::PAUSE_HOLDER,
    &clients::holder::KILL_HOLDER,
    &clients::holder::PARTITION_HOLDER,
    &DamageFaultWrapper(disk::wipe::Wipe),
    &DamageFaultWrapper(disk::tear::Tear),
    &DamageFaultWrapper(disk::truncate::Truncate),
    &DamageFaultWrapper(disk::bit_flip::BitFlip),
    &LinkFaultWrapper(network::corruption::Corruption),
    &LinkFaultWrapper(network::packets::PacketCorruption),
    &ClockFaultWrapper(clock::clock_jump::ClockJump),
    &ClockFaultWrapper(clock::clock_drift::ClockDrift),
    &ClockFaultWrapper(clock::clock_strobe::ClockStrobe),
    &process::upgrade::Upgrade,
    &elsewhere::command::Command,
];

/// Finds a built-in fault by its name.
pub fn find(name: &str) -> Option<&'static dyn RegisteredFault> {
    ALL.iter().copied().find(|fault| fault.name() == name)
}

/// Heals everything that faults may have broken, and returns the problems that remain.
///
/// Clears the fabric's rules, stops repeated work, releases clients, repairs disks and clocks,
/// resumes paused nodes, restarts killed nodes, and restores the original members. Idempotent; call
/// it at the start, at the end and on every exit path.
pub async fn heal_all(context: &FaultContext) -> Vec<String> {
    context.fabric.clear_all();
    context.clients.release_all();
    let (tasks, limit) = (&context.tasks, context.wait_limit().max(FAULT_TIMEOUT));
    let healed = on_each(&context.nodes, context, |processes, node: NodeId| {
        let tasks = tasks.clone();
        async move {
            let heal = async {
                // Stop the node's background task (used by `slow-cpu`) first, or it could pause the
                // node again after the node is resumed.
                tasks.end(&node).await;
                if let Ok(disk) = processes.disk(&node) {
                    disk.change(|rules| *rules = DiskRules::default());
                }
                if processes.pid(&node).is_some() {
                    processes.resume(&node).await?;
                }
                // `skew` always fails on a node that was started without clock control. Report the
                // failure only if the node's clock is still skewed.
                if let Err(reason) = processes.skew(&node, None).await
                    && processes
                        .clock(&node)
                        .is_ok_and(|reading| reading.skew.is_some())
                {
                    return Err(reason);
                }
                revive(&*processes, &node).await
            };
            let took_too_long = |_| format!("healing timed out after {limit:?}");
            tokio::time::timeout(limit, heal)
                .await
                .map_err(took_too_long)?
        }
    });
    let mut problems: Vec<String> = healed
        .await
        .into_iter()
        .filter_map(|(node, result)| Some(format!("cannot heal {node}: {}", result.err()?)))
        .collect();
    let tokens = context
        .tasks
        .pending_heals()
        .into_iter()
        .map(|pending_heal| pending_heal.token);
    let tokens: std::collections::BTreeSet<u64> = tokens.collect();
    for token in tokens {
        problems.extend(context.run_pending_heals(token).await);
    }
    // Restore the members last, because a membership change needs a working cluster with a leader.
    if let Err(problem) = members::restore(context).await {
        problems.push(format!(
            "cannot restore the original cluster members: {problem}"
        ));
    }
    problems
}

/// The options of a fault that has none of its own.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct NoOptions {}

/// Parses a fault's options in two parts: the keys in `selector_keys`, which select nodes or links,
/// and the remaining keys, which are the fault's own options. Validates the latter with `check`.
pub(crate) fn split_options<W: DeserializeOwned, T: DeserializeOwned>(
    options: &Json,
    selector_keys: &[&str],
    check: impl Fn(&T) -> Result<(), OptionError>,
) -> Result<(W, T), OptionError> {
    let given = options.as_object().cloned().unwrap_or_default();
    let (selector, own): (Map<_, _>, Map<_, _>) = given
        .into_iter()
        .partition(|(name, _)| selector_keys.contains(&name.as_str()));
    let own = decode(&Json::Object(own)).map_err(|e| add_expected_fields(e, selector_keys))?;
    let selector = decode(&Json::Object(selector))?;
    check(&own)?;
    Ok((selector, own))
}

/// Adds `names` to the list of expected fields in an "unknown field" error.
fn add_expected_fields(mut error: OptionError, names: &[&str]) -> OptionError {
    if error.message.starts_with("unknown field") {
        let names: Vec<_> = names.iter().map(|name| format!("`{name}`")).collect();
        let names = names.join(", ");
        error.message = match error.message.strip_suffix("there are no fields") {
            Some(start) => format!("{start}expected {names}"),
            None => format!("{}, {names}", error.message),
        };
    }
    error
}

#[cfg(test)]
pub(crate) mod tests {
    use std::path::Path;

    use serde_json::json;
    use tribunal_results::history::fault_type::{FaultEffect, FaultReach, FaultType};

    use super::*;
    use crate::context::fake::fake_context;
    use crate::fault::{HealOutcome, Injection, InjectionOutcome};
    use crate::profile::FaultClass;
    use crate::rng::stream;

    /// Chooses an injection with the given seed; `None` if no node is eligible.
    pub(crate) fn choose_injection(
        fault: &str,
        options: &Json,
        context: &FaultContext,
        seed: u64,
    ) -> Option<Injection> {
        let choose = find(fault).unwrap().configure(options).unwrap();
        choose(context, &mut stream(seed, &[])).ok()
    }

    /// Resolves a fault with a fixed seed.
    pub(crate) fn resolve_fault(fault: &str, options: &Json, context: &FaultContext) -> Injection {
        choose_injection(fault, options, context, 1).unwrap()
    }

    pub(crate) async fn inject(injection: &Injection, context: &FaultContext) -> InjectionOutcome {
        find(&injection.fault)
            .unwrap()
            .inject(injection, context)
            .await
    }

    /// Injects a fault that must succeed, and returns its proof.
    pub(crate) async fn expect_installed(injection: &Injection, context: &FaultContext) -> Json {
        match inject(injection, context).await {
            InjectionOutcome::Installed(proof) => proof,
            InjectionOutcome::Skipped(reason) => panic!("skipped: {reason}"),
        }
    }

    /// Injects a fault that must be skipped, and returns the reason.
    pub(crate) async fn expect_skipped(injection: &Injection, context: &FaultContext) -> String {
        match inject(injection, context).await {
            InjectionOutcome::Installed(proof) => panic!("installed: {proof}"),
            InjectionOutcome::Skipped(reason) => reason,
        }
    }

    pub(crate) async fn heal(injection: &Injection, context: &FaultContext) -> HealOutcome {
        find(&injection.fault)
            .unwrap()
            .heal(injection, context)
            .await
    }

    pub(crate) fn expect_option_error(fault: &str, options: Json) -> OptionError {
        find(fault).unwrap().configure(&options).err().unwrap()
    }

    #[test]
    fn every_fault_is_registered_and_described() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR"));
        let manual = std::fs::read_to_string(root.join("../docs/reference/faults.md")).unwrap();
        let (mut found, mut missing) = (0, Vec::new());
        for file in walkdir::WalkDir::new(root.join("src/faults")).min_depth(2) {
            let text = std::fs::read_to_string(file.unwrap().path()).unwrap_or_default();
            for rest in text.split("/// The fault `").skip(1) {
                let name = rest.split('`').next().unwrap();
                for (is_there, place) in [
                    (find(name).is_some(), "`ALL` in nemesis/src/faults/mod.rs"),
                    (
                        FaultType::of(name) != FaultType::Unknown,
                        "results/src/history/fault_type.rs",
                    ),
                    (
                        manual.contains(&format!("`{name}`")),
                        "docs/reference/faults.md; then run the tests with UPDATE_SCHEMAS=1",
                    ),
                ] {
                    missing.extend((!is_there).then(|| format!("add `{name}` to {place}")));
                }
                found += 1;
            }
        }
        assert!(missing.is_empty(), "{missing:#?}");
        assert_eq!(
            found,
            ALL.len(),
            "each file begins its type with /// The fault `NAME`"
        );
        assert_eq!(found, FaultType::ALL.len(), "a type has no fault");
    }

    #[test]
    fn the_profile_of_a_fault_agrees_with_its_effects() {
        let default_options = Json::Null;
        for fault in ALL {
            let (name, profile) = (fault.name(), fault.profile());
            let fault_type = FaultType::of(name);
            assert!(
                !profile.strikes_nodes() || fault_type.reach() == FaultReach::Nodes,
                "{name}"
            );
            assert!(
                !profile.strikes_links() || fault_type.reach() == FaultReach::Links,
                "{name}"
            );
            assert_eq!(
                profile.class == FaultClass::ClientPause,
                fault_type.reach() == FaultReach::Holders,
                "{name}"
            );
            assert!(
                profile.class != FaultClass::Crash || fault_type.has(FaultEffect::StopsVictims),
                "{name}"
            );
            assert_eq!(
                fault.needs(&default_options) == Some(crate::FaultRequirement::Clocks),
                fault_type.has(FaultEffect::SkewsClocks),
                "{name}"
            );
        }
    }

    #[test]
    fn wrong_options_are_refused_by_their_path() {
        for (fault, options, path) in [
            ("delay", json!({ "correlation": 2 }), "correlation"),
            ("delay", json!({ "distribution": "odd" }), "distribution"),
            ("throttle", json!({ "rate": "0B/s" }), "rate"),
            ("stall", json!({ "probability": 0 }), "probability"),
            ("omission", json!({ "probability": 1.5 }), "probability"),
            ("packet-loss", json!({ "probability": -1 }), "probability"),
            ("reordering", json!({ "by": "0s" }), "by"),
            ("corruption", json!({ "lies": ["white"] }), "lies[0]"),
            ("corruption", json!({ "direction": "up" }), "direction"),
            ("slow-cpu", json!({ "share": 0 }), "share"),
            ("slow-cpu", json!({ "share": 1 }), "share"),
            ("slow-cpu", json!({ "period": "5ms" }), "period"),
            ("hold", json!({ "clients": 0 }), "clients"),
            ("kill-starting", json!({ "times": 0 }), "times"),
            ("restart", json!({ "down": "1s..3s" }), "down"),
        ] {
            assert_eq!(expect_option_error(fault, options).path, path);
        }
    }

    #[tokio::test]
    async fn every_injection_can_be_stored_and_is_the_same_from_the_same_seed() {
        let (context, _) = fake_context(5).await;
        for fault in ALL.iter().filter(|fault| fault.name() != "command") {
            let resolve = || choose_injection(fault.name(), &Json::Null, &context, 3);
            let stored = serde_json::to_string(&resolve()).unwrap();
            let read: Option<Injection> = serde_json::from_str(&stored).unwrap();
            assert!(read.is_some() && read == resolve(), "{stored}");
        }
    }

    #[test]
    fn an_unknown_option_lists_the_valid_ones() {
        let message = |fault| expect_option_error(fault, json!({ "node": "n1" })).message;
        assert_eq!(message("kill"), "unknown field `node`, expected `nodes`");
        let slow = "unknown field `node`, expected `share` or `period`, `nodes`";
        assert_eq!(message("slow-cpu"), slow);
    }
}
