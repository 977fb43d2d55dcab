//! Builds a suite from Maelstrom's command line.

use std::path::Path;

use serde_json::{Map, Value as Json, json};
use tribunal_checkers::{level_called, level_implies, levels};
use tribunal_results::history::times::DEFAULT_RECOVERY;
use tribunal_targets::custom::maelstrom::MaelstromWorkload;

use super::{Concurrency, LatencyDistribution, MaelstromTestArgs};

pub(super) const SUITE: &str = "maelstrom";
/// The default number of nodes.
const DEFAULT_NODES: usize = 5;
/// Time limit for nodes to recover after all faults are healed, in milliseconds.
const RECOVERY_MS: f64 = DEFAULT_RECOVERY as f64 / 1e6;
/// The shortest timeout of an operation, in milliseconds.
const TIMEOUT_MS: f64 = 1_000.0;
/// A test with at least this many planned operations must meet the default minimum evidence. For
/// smaller tests, the minimum is lowered.
const FULL_EVIDENCE_OPERATIONS: f64 = 250.0;

/// Builds the suite, as YAML.
pub(super) fn build_suite(test: &MaelstromTestArgs) -> Result<String, String> {
    let run = build_run(test)?;
    let suite = json!({ "suite": SUITE, "runs": [run] });
    let yaml = serde_yaml::to_string(&suite).map_err(|e| e.to_string())?;
    Ok(format!("# Written by `tribunal maelstrom test`.\n{yaml}"))
}

fn build_run(test: &MaelstromTestArgs) -> Result<Json, String> {
    check_positive("--time-limit", test.time_limit)?;
    if test.rate == 0.0 {
        return Err(
            "--rate must be greater than zero: without operations a run shows nothing. Use \
                    --rate 1 to watch the messages between nodes"
                .into(),
        );
    }
    check_positive("--rate", test.rate)?;
    check_positive("--nemesis-interval", test.nemesis_interval)?;
    if !(0.0..=60.0).contains(&test.settle) {
        return Err("--settle must be from 0 to 60 seconds".into());
    }
    if !(0.0..=60_000.0).contains(&test.latency) {
        return Err("--latency must be from 0 to 60000 milliseconds".into());
    }
    let (first, nodes) = node_range(test)?;
    let clients = match test.concurrency {
        Concurrency::Total(clients) => clients,
        Concurrency::PerNode(each) => each * nodes,
    };
    let mut run = json!({
        "name": test.workload.name(),
        "target": { "type": "maelstrom", "options": target_options(test, first)? },
        "workload": build_workload(test),
        "nodes": nodes,
        "clients": clients,
        "rate": test.rate,
        "time": format_millis(test.time_limit * 1e3),
        "timeout": format_millis((10.0 * test.latency).max(TIMEOUT_MS)),
        // The recovery time limit includes `--settle`, during which clients invoke no operations.
        "recovery": format_millis(test.settle * 1e3 + RECOVERY_MS),
        "messages": true,
        "nemesis": build_nemesis(test),
        "evidence": min_evidence(test, nodes, clients),
    });
    if test.latency > 0.0 {
        run["topology"] = latency_topology(test);
    }
    if let Some(share) = test.availability {
        run["gates"] = json!({ "ok_rate": { "min": share } });
    }
    Ok(run)
}

fn check_positive(name: &str, value: f64) -> Result<(), String> {
    match value.is_finite() && value > 0.0 {
        true => Ok(()),
        false => Err(format!("{name} must be greater than zero")),
    }
}

fn format_millis(millis: f64) -> String {
    format!("{}ms", millis.round().max(1.0))
}

/// Returns the number in the first node's name (0 for `n0`, 1 for `n1`), and the number of nodes.
fn node_range(test: &MaelstromTestArgs) -> Result<(usize, usize), String> {
    if let Some(count) = test.node_count {
        return Ok((0, count));
    }
    let names: Vec<&str> = test.nodes.iter().map(|name| name.trim()).collect();
    let first = usize::from(names.first() != Some(&"n0"));
    let is_consecutive = |(nth, name): (usize, &&str)| **name == format!("n{}", first + nth);
    match (names.len(), names.iter().enumerate().all(is_consecutive)) {
        (0, _) => Ok((first, DEFAULT_NODES)),
        (count, true) => Ok((first, count)),
        (count, false) => Err(format!(
            "--nodes must be n1,n2,… or n0,n1,…, not {}; or use --node-count {count}",
            names.join(", ")
        )),
    }
}

fn target_options(test: &MaelstromTestArgs, first_node: usize) -> Result<Json, String> {
    // Make paths absolute, since the suite may be run from another directory.
    let absolute = |path: &Path| {
        let path = std::path::absolute(path).map_err(|e| format!("{}: {e}", path.display()))?;
        Ok::<_, String>(path.display().to_string())
    };
    let mut options = json!({
        "bin": match test.bin.contains('/') {
            true => absolute(Path::new(&test.bin))?,
            false => test.bin.clone(),
        },
        "speaks": test.workload.name(),
        "first_node": first_node,
    });
    let mut add = |name: &str, value: Json| options[name] = value;
    if !test.args.is_empty() {
        add("args", json!(test.args));
    }
    if let Some(cwd) = &test.node_cwd {
        add("cwd", json!(absolute(cwd)?));
    }
    if test.workload == MaelstromWorkload::Broadcast {
        add("neighbours", json!(test.topology));
    }
    if test.fifo {
        add("fifo", json!(true));
    }
    for (name, is_enabled) in [
        ("strict_protocol", test.strict_protocol),
        ("log_sent", test.log_net_send),
        ("log_received", test.log_net_recv),
    ] {
        if is_enabled {
            add(name, json!(true));
        }
    }
    Ok(options)
}

/// The workload of the suite, with the sizes from the command line.
fn build_workload(test: &MaelstromTestArgs) -> Json {
    let settle_ms = (test.settle * 1e3).round() as u64;
    let mut workload = equivalent_workload(test.workload, settle_ms, &test.consistency_models);
    let sizes = [
        ("keys", test.key_count),
        ("steps", test.max_txn_length),
        ("writes_per_key", test.max_writes_per_key),
    ];
    // Each workload accepts only some of the options in `sizes`; this is how many, counted from the
    // first.
    let supported = match test.workload {
        MaelstromWorkload::TxnListAppend | MaelstromWorkload::TxnRwRegister => sizes.len(),
        MaelstromWorkload::Kafka => 1,
        _ => 0,
    };
    for (name, size) in sizes.into_iter().take(supported) {
        if let Some(size) = size {
            workload[name] = json!(size);
        }
    }
    workload
}

/// Returns the Tribunal workload, with its options, that is equivalent to a Maelstrom workload. It
/// determines the checkers both for new runs and for histories that Maelstrom saved.
pub(super) fn equivalent_workload(
    workload: MaelstromWorkload,
    settle_ms: u64,
    level: &str,
) -> Json {
    let counter = |falls| {
        json!({ "type": "counter", "objects": 1, "falls": falls, "eventual": true,
                "settle_ms": settle_ms, "catch_up_ms": 0 })
    };
    match workload {
        MaelstromWorkload::Echo => json!({ "type": "echo" }),
        MaelstromWorkload::UniqueIds => json!({ "type": "unique-ids" }),
        MaelstromWorkload::Broadcast | MaelstromWorkload::GSet => {
            json!({ "type": "set", "objects": 1, "settle_ms": settle_ms })
        }
        MaelstromWorkload::GCounter => counter(false),
        MaelstromWorkload::PnCounter => counter(true),
        MaelstromWorkload::LinKv => json!({ "type": "register", "values": 5 }),
        MaelstromWorkload::TxnListAppend => json!({ "type": "list-append", "level": level }),
        MaelstromWorkload::TxnRwRegister => json!({ "type": "rw-register", "level": level }),
        MaelstromWorkload::Kafka => json!({ "type": "log" }),
    }
}

fn build_nemesis(test: &MaelstromTestArgs) -> Json {
    if test.nemesis.is_empty() {
        return json!("none");
    }
    // Limit fault durations and pauses to a fifth of the time limit, so that at least two faults
    // begin and end within it.
    let max_interval = test.time_limit / 5.0;
    let time = format_millis(test.nemesis_interval.min(max_interval) * 1e3);
    let faults: Vec<&str> = test.nemesis.iter().map(|name| name.trim()).collect();
    json!({ "faults": faults, "quiet": time, "hold": time })
}

/// Lowers the required evidence for short, slow and small tests.
fn min_evidence(test: &MaelstromTestArgs, nodes: usize, clients: usize) -> Json {
    let operations = test.rate * test.time_limit;
    let mut minimums = Map::new();
    let mut set_minimum = |name: &str, count: u64| minimums.insert(name.into(), json!(count));
    if operations < FULL_EVIDENCE_OPERATIONS {
        set_minimum("ok_operations", (operations / 5.0).floor().max(1.0) as u64);
    }
    if operations < FULL_EVIDENCE_OPERATIONS || clients < 2 {
        set_minimum("concurrency", 1);
    }
    if nodes < 2
        || matches!(
            test.workload,
            MaelstromWorkload::Echo | MaelstromWorkload::UniqueIds
        )
    {
        // A single node, or nodes that exchange no messages, cannot be partitioned.
        set_minimum("faults_of_each", 0);
    }
    if operations < FULL_EVIDENCE_OPERATIONS
        || clients < 2
        || test.workload == MaelstromWorkload::Echo
    {
        set_minimum("cross_observations", 0);
    }
    Json::Object(minimums)
}

fn latency_topology(test: &MaelstromTestArgs) -> Json {
    let mean = test.latency;
    let spread = |base: f64, jitter: f64, distribution: &str| {
        json!({ "type": "mesh", "latency": format_as_micros(base), "jitter": format_as_micros(jitter),
                "distribution": distribution })
    };
    match test.latency_dist {
        LatencyDistribution::Constant => spread(mean, 0.0, "constant"),
        LatencyDistribution::Uniform => spread(0.0, 2.0 * mean, "uniform"),
        // The mean of Tribunal's exponential delay is a fifth of the `jitter` setting, hence the
        // factor 5.
        LatencyDistribution::Exponential => spread(0.0, 5.0 * mean, "exponential"),
    }
}

fn format_as_micros(millis: f64) -> String {
    format!("{}us", (millis * 1e3).round())
}

/// Resolves the name of a Maelstrom consistency model.
pub(super) fn parse_level(model: &str) -> Result<String, String> {
    if let Some(level) = level_called(model) {
        return Ok(level);
    }
    let names = Vec::from_iter(levels()).join(", ");
    Err(match model.contains(',') {
        true => format!(
            "a run is checked at one level: specify the strictest, and check others afterwards with \
             `tribunal check RUN --isolation LEVEL`; the levels are {names}"
        ),
        false => format!("unknown isolation level {model:?}; the levels are {names}"),
    })
}

/// The levels of comma-separated Maelstrom consistency models, without those that another implies.
/// The error is the first name that is not a level.
pub(super) fn strictest_levels(models: &str) -> Result<Vec<String>, &str> {
    let mut strictest: Vec<String> = Vec::new();
    for model in models.split_terminator(',') {
        let level = level_called(model).ok_or(model)?;
        if !strictest.iter().any(|kept| level_implies(kept, &level)) {
            strictest.retain(|kept| !level_implies(&level, kept));
            strictest.push(level);
        }
    }
    Ok(strictest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_model_is_checked_as_a_weaker_one() {
        for (model, expected) in [
            ("strict-serializable", "strict-serializable"),
            ("PL-2", "read-committed"),
            ("PL-CS", "cursor-stability"),
            ("session-serializable", "strong-session-serializable"),
        ] {
            assert_eq!(parse_level(model), Ok(expected.to_owned()));
        }
        assert!(parse_level("linearizable").is_err_and(|reason| reason.contains("read-committed")));
        assert!(
            parse_level("serializable,PL-2").is_err_and(|reason| reason.contains("--isolation"))
        );
    }
}
