//! Makes the suite from the command line.

use std::path::Path;

use serde_json::{Map, Value as Json, json};
use tribunal_targets::maelstrom::MaelstromWorkload;

use super::{Concurrency, LatencyDistribution, MaelstromTestArgs};

pub(super) const SUITE: &str = "maelstrom";
/// The default number of nodes.
const NODES: usize = 5;
/// The time in which nodes must recover, in milliseconds.
const RECOVERY_MS: f64 = 10_000.0;
/// The shortest timeout of an operation, in milliseconds.
const TIMEOUT_MS: f64 = 1_000.0;
/// With this many operations, the default evidence can be required.
const ENOUGH: f64 = 250.0;

/// Makes the suite, as YAML.
pub(super) fn suite(test: &MaelstromTestArgs) -> Result<String, String> {
    let run = run(test)?;
    let suite = json!({ "suite": SUITE, "runs": [run] });
    let yaml = serde_yaml::to_string(&suite).map_err(|e| e.to_string())?;
    Ok(format!("# Written by `tribunal maelstrom test`.\n{yaml}"))
}

fn run(test: &MaelstromTestArgs) -> Result<Json, String> {
    positive("--time-limit", test.time_limit)?;
    if test.rate == 0.0 {
        return Err(
            "--rate must be greater than zero: without operations a run shows nothing. Use \
                    --rate 1 to watch the messages between nodes"
                .into(),
        );
    }
    positive("--rate", test.rate)?;
    positive("--nemesis-interval", test.nemesis_interval)?;
    if !(0.0..=60.0).contains(&test.settle) {
        return Err("--settle must be from 0 to 60 seconds".into());
    }
    if !(0.0..=60_000.0).contains(&test.latency) {
        return Err("--latency must be from 0 to 60000 milliseconds".into());
    }
    let (first, nodes) = nodes(test)?;
    let clients = match test.concurrency {
        Concurrency::InAll(clients) => clients,
        Concurrency::ForEachNode(each) => each * nodes,
    };
    let mut run = json!({
        "name": test.workload.name(),
        "target": { "type": "maelstrom", "options": options(test, first)? },
        "workload": workload(test),
        "nodes": nodes,
        "clients": clients,
        "rate": test.rate,
        "time": millis(test.time_limit * 1e3),
        "timeout": millis((10.0 * test.latency).max(TIMEOUT_MS)),
        // Includes the time to settle, in which clients do nothing.
        "recovery": millis(test.settle * 1e3 + RECOVERY_MS),
        "messages": true,
        "nemesis": nemesis(test),
        "evidence": evidence(test, nodes, clients),
    });
    if test.latency > 0.0 {
        run["topology"] = latency(test);
    }
    if let Some(share) = test.availability {
        run["gates"] = json!({ "ok_rate": { "min": share } });
    }
    Ok(run)
}

fn positive(name: &str, value: f64) -> Result<(), String> {
    match value.is_finite() && value > 0.0 {
        true => Ok(()),
        false => Err(format!("{name} must be greater than zero")),
    }
}

fn millis(millis: f64) -> String {
    format!("{}ms", millis.round().max(1.0))
}

/// The number of the first node, and how many nodes there are.
fn nodes(test: &MaelstromTestArgs) -> Result<(usize, usize), String> {
    if let Some(count) = test.node_count {
        return Ok((0, count));
    }
    let names: Vec<&str> = test.nodes.iter().map(|name| name.trim()).collect();
    let first = usize::from(names.first() != Some(&"n0"));
    let is_right = |(nth, name): (usize, &&str)| **name == format!("n{}", first + nth);
    match (names.len(), names.iter().enumerate().all(is_right)) {
        (0, _) => Ok((first, NODES)),
        (count, true) => Ok((first, count)),
        (count, false) => Err(format!(
            "--nodes must be n1,n2,… or n0,n1,…, not {}; or use --node-count {count}",
            names.join(", ")
        )),
    }
}

fn options(test: &MaelstromTestArgs, first_node: usize) -> Result<Json, String> {
    // The suite may be run from another directory.
    let whole = |path: &Path| {
        let path = std::path::absolute(path).map_err(|e| format!("{}: {e}", path.display()))?;
        Ok::<_, String>(path.display().to_string())
    };
    let mut options = json!({
        "bin": match test.bin.contains('/') {
            true => whole(Path::new(&test.bin))?,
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
        add("cwd", json!(whole(cwd)?));
    }
    if test.workload == MaelstromWorkload::Broadcast {
        add("neighbours", json!(test.topology));
    }
    if test.fifo {
        add("fifo", json!(true));
    }
    for (name, is_so) in [
        ("strict_protocol", test.strict_protocol),
        ("log_sent", test.log_net_send),
        ("log_received", test.log_net_recv),
    ] {
        if is_so {
            add(name, json!(true));
        }
    }
    Ok(options)
}

/// The workload of the suite, with the sizes from the command line.
fn workload(test: &MaelstromTestArgs) -> Json {
    let settle_ms = (test.settle * 1e3).round() as u64;
    let mut workload = equivalent_workload(test.workload, settle_ms, test.consistency_models);
    let sizes = [
        ("keys", test.key_count),
        ("steps", test.max_txn_length),
        ("writes_per_key", test.max_writes_per_key),
    ];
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

/// Our workload for one of Maelstrom's. It decides how both a run and a saved history are judged.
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

fn nemesis(test: &MaelstromTestArgs) -> Json {
    if test.nemesis.is_empty() {
        return json!("none");
    }
    // At least two faults begin and end within the time limit.
    let most = test.time_limit / 5.0;
    let time = millis(test.nemesis_interval.min(most) * 1e3);
    let faults: Vec<&str> = test.nemesis.iter().map(|name| name.trim()).collect();
    json!({ "faults": faults, "quiet": time, "hold": time })
}

/// Lowers the required evidence for short, slow and small tests.
fn evidence(test: &MaelstromTestArgs, nodes: usize, clients: usize) -> Json {
    let asked = test.rate * test.time_limit;
    let mut floor = Map::new();
    let mut least = |name: &str, count: u64| floor.insert(name.into(), json!(count));
    if asked < ENOUGH {
        least("ok_operations", (asked / 5.0).floor().max(1.0) as u64);
    }
    if asked < ENOUGH || clients < 2 {
        least("concurrency", 1);
    }
    if nodes < 2
        || matches!(
            test.workload,
            MaelstromWorkload::Echo | MaelstromWorkload::UniqueIds
        )
    {
        // A single node, or nodes that exchange no messages, cannot be partitioned.
        least("faults_of_each", 0);
    }
    if asked < ENOUGH || clients < 2 || test.workload == MaelstromWorkload::Echo {
        least("cross_observations", 0);
    }
    Json::Object(floor)
}

fn latency(test: &MaelstromTestArgs) -> Json {
    let mean = test.latency;
    let spread = |base: f64, jitter: f64, distribution: &str| {
        json!({ "type": "mesh", "latency": micros(base), "jitter": micros(jitter),
                "distribution": distribution })
    };
    match test.latency_dist {
        LatencyDistribution::Constant => spread(mean, 0.0, "constant"),
        LatencyDistribution::Uniform => spread(0.0, 2.0 * mean, "uniform"),
        // The mean of our exponential distribution is a fifth of the jitter.
        LatencyDistribution::Exponential => spread(0.0, 5.0 * mean, "exponential"),
    }
}

fn micros(millis: f64) -> String {
    format!("{}us", (millis * 1e3).round())
}

/// The levels that can be checked, the strictest first. Each has the names that are checked at this
/// level: synonyms, and stricter levels that cannot be checked themselves.
static LEVELS: [(&str, &str); 11] = [
    ("strict-serializable", "strong-serializable PL-SS"),
    ("strong-session-serializable", ""),
    (
        "serializable",
        "conflict-serializable view-serializable session-serializable 1SR PL-3",
    ),
    ("strong-snapshot-isolation", ""),
    ("strong-session-snapshot-isolation", ""),
    ("snapshot-isolation", "PL-SI"),
    ("repeatable-read", "PL-2.99"),
    (
        "read-atomic",
        "update-atomic causal-cerone prefix parallel-snapshot-isolation",
    ),
    (
        "monotonic-atomic-view",
        "monotonic-view PL-2L monotonic-snapshot-read PL-MSR consistent-view \
         PL-2+ forward-consistent-view PL-FCV update-serializable PL-3U",
    ),
    (
        "read-committed",
        "PL-2 cursor-stability PL-CS strong-session-read-committed \
         strong-session-PL-2 strong-read-committed strong-PL-2",
    ),
    (
        "read-uncommitted",
        "PL-1 strong-session-read-uncommitted strong-session-PL-1 \
         strong-read-uncommitted strong-PL-1",
    ),
];

/// The level at which a model is checked.
pub(super) fn level(model: &str) -> Result<&'static str, String> {
    let is_it = |(level, others): &&(&str, &str)| {
        *level == model || others.split_whitespace().any(|other| other == model)
    };
    if let Some((level, _)) = LEVELS.iter().find(is_it) {
        return Ok(level);
    }
    let names: Vec<&str> = LEVELS.iter().map(|(level, _)| *level).collect();
    let names = names.join(", ");
    Err(match model.contains(',') {
        true => format!(
            "a run is checked at one level: name the strictest, and check others afterwards with \
             `tribunal check RUN --isolation LEVEL`; the levels are {names}"
        ),
        false => format!("unknown isolation level {model:?}; the levels are {names}"),
    })
}

/// The levels of comma-separated models, without those that the strictest one implies.
pub(super) fn strictest_levels(models: &str) -> Vec<&'static str> {
    let named: Vec<&str> = models
        .split(',')
        .filter_map(|model| level(model).ok())
        .collect();
    let levels = LEVELS.iter().map(|(level, _)| *level);
    let mut levels = levels.filter(|level| named.contains(level));
    let Some(first) = levels.next() else {
        return Vec::new();
    };
    // Apart from these pairs, a level implies those after it in `LEVELS`.
    let is_independent = |other: &&str| match *other {
        "strong-snapshot-isolation" => first != "strict-serializable",
        "strong-session-snapshot-isolation" => first == "serializable",
        "repeatable-read" => first.ends_with("snapshot-isolation"),
        _ => false,
    };
    [first]
        .into_iter()
        .chain(levels.filter(is_independent))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_maelstrom_are_judged_by_what_they_promise_and_no_more() {
        for (model, expected) in [
            ("strict-serializable", "strict-serializable"),
            ("PL-2", "read-committed"),
            ("cursor-stability", "read-committed"),
            ("parallel-snapshot-isolation", "read-atomic"),
        ] {
            assert_eq!(level(model), Ok(expected));
        }
        assert!(level("linearizable").is_err_and(|why| why.contains("read-committed")));
        assert!(level("serializable,PL-2").is_err_and(|why| why.contains("--isolation")));
    }
}
