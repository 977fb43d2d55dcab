//! Every fault, in folders by what it breaks.
//!
//! A new fault is one file in the folder of its kind, with its `mod` line there, one row in [`ALL`],
//! and one in `docs/faults.md`. Its type begins with the comment ``/// The fault `NAME`.``, by which a
//! test finds faults without a row. `harness/tests/faults.rs` tries it on real nodes.
//!
//! | module | faults | what they share |
//! |---|---|---|
//! | [`process`] | nodes end, freeze or restart | `ProcessFault`: what is done to one node |
//! | [`network`] | links are cut, slow or lossy | `LinkFault`, `PacketFault`: a rule for links |
//! | [`disk`] | files are damaged, calls fail | `DiskFault`: a rule for a node's disk |
//! | [`clock`] | nodes read a wrong time | `ClockFault`: how clocks are moved |
//! | [`members`] | nodes join or leave the system | `MemberFault` |
//! | [`clients`] | clients stop | |
//! | [`elsewhere`] | nodes that other programs control | |
//! | [`aim`] | | which nodes a fault hits |

pub mod aim;
pub mod clients;
pub mod clock;
pub mod disk;
pub mod elsewhere;
pub mod members;
pub mod network;
pub mod process;

earlier_names!(faults);

use clock::ClockFaultWrapper;
use network::LinkFaultWrapper;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value as Json};
use tribunal_results::NodeId;
use tribunal_results::options::{OptionError, decode};

use crate::fault::{Fault, LIMIT};
use crate::field::disk::DiskRules;
use crate::field::{FaultContext, on_each, revive};

/// Every fault.
pub static ALL: &[&dyn Fault] = &[
    &clients::hold::Hold,
    &process::kill::Kill,
    &process::kill_starting::KillStarting,
    &process::terminate::Terminate,
    &process::restart::Restart,
    &process::upgrade::Upgrade,
    &process::pause::Pause,
    &process::slow_cpu::SlowCpu,
    &disk::wipe::Wipe,
    &disk::tear::Tear,
    &disk::truncate::Truncate,
    &members::ADD_NODE,
    &members::REMOVE_NODE,
    &members::REPLACE_NODE,
    &LinkFaultWrapper(network::delay::Delay),
    &network::partition::Partition,
    &LinkFaultWrapper(network::reset::Reset),
    &LinkFaultWrapper(network::refuse::Refuse),
    &LinkFaultWrapper(network::throttle::Throttle),
    &LinkFaultWrapper(network::half_open::HalfOpen),
    &LinkFaultWrapper(network::slow_close::SlowClose),
    &LinkFaultWrapper(network::stall::Stall),
    &LinkFaultWrapper(network::omission::Omission),
    &LinkFaultWrapper(network::duplication::Duplication),
    &LinkFaultWrapper(network::reordering::Reordering),
    &LinkFaultWrapper(network::corruption::Corruption),
    &ClockFaultWrapper(clock::clock_jump::ClockJump),
    &ClockFaultWrapper(clock::clock_drift::ClockDrift),
    &ClockFaultWrapper(clock::clock_strobe::ClockStrobe),
    &disk::disk_full::DiskFull,
    &disk::disk_error::DiskError,
    &disk::slow_fsync::SlowFsync,
    &disk::lose_unsynced::LoseUnsynced,
    &disk::bit_flip::BitFlip,
    &LinkFaultWrapper(network::packets::PacketLoss),
    &LinkFaultWrapper(network::packets::PacketDuplication),
    &LinkFaultWrapper(network::packets::PacketReordering),
    &LinkFaultWrapper(network::packets::PacketCorruption),
    &elsewhere::command::Command,
];

/// Finds a built-in fault by its name.
pub fn find(name: &str) -> Option<&'static dyn Fault> {
    ALL.iter().copied().find(|fault| fault.name() == name)
}

/// Heals everything that faults can have broken: clears the rules of the fabric, ends repeated
/// work, releases clients, repairs disks and clocks, resumes paused nodes, starts nodes that faults
/// ended, and restores the original members. Idempotent; call it at the start, at the end and on
/// every way out. Returns what could not be healed.
pub async fn heal_all(field: &FaultContext) -> Vec<String> {
    field.fabric.clear_all();
    field.clients.release_all();
    let tasks = &field.tasks;
    let healed = on_each(&field.nodes, field, |processes, node: NodeId| {
        let tasks = tasks.clone();
        async move {
            let heal = async {
                tasks.end(&node).await;
                if let Ok(disk) = processes.disk(&node) {
                    disk.change(|rules| *rules = DiskRules::default());
                }
                if processes.pid(&node).is_some() {
                    processes.resume(&node).await?;
                }
                if let Err(why) = processes.skew(&node, None).await
                    && processes.clock(&node).is_ok_and(|view| view.skew.is_some())
                {
                    return Err(why);
                }
                revive(&*processes, &node).await
            };
            let took_too_long = |_| format!("took longer than {LIMIT:?}");
            tokio::time::timeout(LIMIT, heal)
                .await
                .map_err(took_too_long)?
        }
    });
    let mut problems: Vec<String> = healed
        .await
        .into_iter()
        .filter_map(|(node, answer)| Some(format!("cannot heal {node}: {}", answer.err()?)))
        .collect();
    let tokens = field.tasks.debts().into_iter().map(|debt| debt.token);
    let tokens: std::collections::BTreeSet<u64> = tokens.collect();
    for token in tokens {
        problems.extend(field.pay(token).await);
    }
    if let Some(members) = &field.members
        && let Err(problem) = members::change(field, members).await
    {
        problems.push(format!("cannot restore the members: {problem}"));
    }
    problems
}

/// The options of a fault that has none of its own.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct NoOptions {}

/// Splits a fault's options: `names` select what it hits, the rest are its own.
pub(crate) fn split<W: DeserializeOwned, T: DeserializeOwned>(
    options: &Json,
    names: &[&str],
    check: impl Fn(&T) -> Result<(), OptionError>,
) -> Result<(W, T), OptionError> {
    let given = options.as_object().cloned().unwrap_or_default();
    let (whom, own): (Map<_, _>, Map<_, _>) = given
        .into_iter()
        .partition(|(name, _)| names.contains(&name.as_str()));
    let own = decode(&Json::Object(own)).map_err(|e| with_names(e, names))?;
    let whom = decode(&Json::Object(whom))?;
    check(&own)?;
    Ok((whom, own))
}

/// Adds `names` to the fields that an error says are known.
fn with_names(mut error: OptionError, names: &[&str]) -> OptionError {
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

    use super::*;
    use crate::chance::stream;
    use crate::fault::{HealOutcome, Injection, InjectionOutcome};
    use crate::field::fake::field;

    /// Lets a fault choose with a fixed seed.
    pub(crate) fn resolved(fault: &str, options: &Json, field: &FaultContext) -> Injection {
        let resolved = find(fault)
            .unwrap()
            .resolve(options, field, &mut stream(1, &[]));
        resolved.unwrap()
    }

    pub(crate) async fn inject(injection: &Injection, field: &FaultContext) -> InjectionOutcome {
        find(&injection.fault)
            .unwrap()
            .inject(injection, field)
            .await
    }

    /// Injects a fault that must succeed, and returns its proof.
    pub(crate) async fn installed(injection: &Injection, field: &FaultContext) -> Json {
        match inject(injection, field).await {
            InjectionOutcome::Installed(proof) => proof,
            InjectionOutcome::Skipped(why) => panic!("skipped: {why}"),
        }
    }

    /// Injects a fault that must be skipped, and returns the reason.
    pub(crate) async fn skipped(injection: &Injection, field: &FaultContext) -> String {
        match inject(injection, field).await {
            InjectionOutcome::Installed(proof) => panic!("installed: {proof}"),
            InjectionOutcome::Skipped(why) => why,
        }
    }

    pub(crate) async fn heal(injection: &Injection, field: &FaultContext) -> HealOutcome {
        find(&injection.fault).unwrap().heal(injection, field).await
    }

    pub(crate) fn refused(fault: &str, options: Json) -> OptionError {
        find(fault).unwrap().check_options(&options).unwrap_err()
    }

    #[test]
    fn every_fault_that_has_a_file_has_its_row() {
        let faults = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/faults");
        let entries = |folder: &Path| {
            std::fs::read_dir(folder)
                .unwrap()
                .map(|e| e.unwrap().path())
        };
        let folders = entries(&faults).filter(|path| path.is_dir());
        let mut found = 0;
        for file in folders.flat_map(|folder| entries(&folder).collect::<Vec<_>>()) {
            let text = std::fs::read_to_string(&file).unwrap();
            for rest in text.split("/// The fault `").skip(1) {
                let name = rest.split('`').next().unwrap();
                let file = file.display();
                assert!(
                    find(name).is_some(),
                    "{file}: add its `mod` line, and its row in ALL"
                );
                found += 1;
            }
        }
        assert_eq!(
            found,
            ALL.len(),
            "each file begins its type with /// The fault `NAME`"
        );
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
            assert_eq!(refused(fault, options).path, path);
        }
    }

    #[tokio::test]
    async fn every_injection_can_be_stored_and_is_the_same_from_the_same_seed() {
        let (field, _) = field(5).await;
        for fault in ALL.iter().filter(|fault| fault.name() != "command") {
            let resolve = || fault.resolve(&Json::Null, &field, &mut stream(3, &[]));
            let stored = serde_json::to_string(&resolve()).unwrap();
            let read: Option<Injection> = serde_json::from_str(&stored).unwrap();
            assert!(read.is_some() && read == resolve(), "{stored}");
        }
    }

    #[test]
    fn an_unknown_option_is_told_with_those_that_there_are() {
        let message = |fault| refused(fault, json!({ "node": "n1" })).message;
        assert_eq!(message("kill"), "unknown field `node`, expected `nodes`");
        let slow = "unknown field `node`, expected `share` or `period`, `nodes`";
        assert_eq!(message("slow-cpu"), slow);
    }
}
