//! `replica-hashes`: replicas that have applied the log up to the same position have the same state.

use std::collections::{BTreeMap, BTreeSet};

use tribunal_results::history::endpoint::group_name;
use tribunal_results::history::replica::ReplicaRound;
use tribunal_results::text::join;
use tribunal_results::verdict::gap::{Gap, GapKind};
use tribunal_results::{Anomaly, Nanos, NodeId, RunRecord, Verdict};

use super::replica_rounds::parse_rounds;
use crate::checker::{Budget, define_checker};
use crate::findings::explain::{format_seconds, pluralize};

const DIVERGED: &str = "replica-diverged";

define_checker! {
    ReplicaHashesChecker, "replica-hashes";
    about: "replicas whose status has the same `applied` position have the same `hash`",
    anomalies: &[DIVERGED],
    blind_to: "state that the hash omits; differences that vanish before two samples have the same position",
    check: check_record,
}

struct HashSample<'r> {
    node: &'r NodeId,
    hash: &'r str,
    time: Nanos,
}

/// The samples that must have equal hashes, by group, position and last compaction.
type ComparableSamples<'r> = BTreeMap<(&'r str, u64, Option<u64>), Vec<HashSample<'r>>>;

fn check_record(record: &RunRecord, _: Budget) -> Verdict {
    let (rounds, unknown) = parse_rounds(NAME, record);
    let positions = collect_samples(&rounds);
    // A difference usually persists, so only its lowest position in each group is reported.
    let mut anomalies: BTreeMap<&str, Anomaly> = BTreeMap::new();
    let mut compared = 0_usize;
    for ((group, position, _), samples) in &positions {
        let Some((first, others)) = samples.split_first() else {
            continue;
        };
        // Position 0 says nothing about replication.
        compared +=
            usize::from(*position > 0 && others.iter().any(|other| other.node != first.node));
        if let Some(other) = others.iter().find(|other| other.hash != first.hash) {
            anomalies
                .entry(*group)
                .or_insert_with(|| describe_divergence(*position, first, other));
        }
    }
    if !anomalies.is_empty() {
        let total = anomalies.len() as u64;
        return Verdict::invalid(NAME, anomalies.into_values().collect(), total);
    }
    if let Some(unknown) = unknown {
        return unknown;
    }
    let mut caveats = Vec::from_iter(describe_missing_positions(&rounds));
    let verdict = if positions.is_empty() {
        Verdict::inapplicable(NAME, "no replica reports both `applied` and `hash`")
    } else if compared == 0 {
        return Verdict::unknown(
            NAME,
            "vacuous",
            "no two replicas reported a hash for the same position above 0",
        );
    } else {
        if !rounds
            .last()
            .is_some_and(|last| last.is_final && last.is_aligned())
        {
            caveats.push("not all replicas could be compared at the end".to_owned());
        }
        let positions = pluralize(compared, "compared position");
        Verdict::valid(NAME, format!("equal hashes at {positions}"))
    };
    let verdict = verdict.figure("positions-compared", compared);
    verdict.with_gaps(find_disagreement(&rounds)).with_gaps(
        caveats
            .into_iter()
            .map(|text| Gap::new(GapKind::Unchecked, text)),
    )
}

/// A list of members need not follow from the log, so a difference is no violation.
fn find_disagreement(rounds: &[ReplicaRound]) -> Option<Gap> {
    let views = rounds
        .last()
        .filter(|it| it.is_final)?
        .find_disagreement()?;
    let views = views.map(|(node, members)| format!("{node} lists {}", join(members, ",")));
    let text = format!(
        "idle replicas disagree on the members: {}",
        views.join(", but ")
    );
    Some(Gap::new(GapKind::Hazard, text).with_subject("members"))
}

fn collect_samples(rounds: &[ReplicaRound]) -> ComparableSamples<'_> {
    let mut positions = ComparableSamples::new();
    for round in rounds {
        for (node, report) in &round.nodes {
            if let Some(report) = report
                && let (Some(applied), Some(hash)) = (report.applied, report.hash.as_deref())
            {
                let (key, time) = ((group_name(node), applied, report.compacted), round.to);
                positions
                    .entry(key)
                    .or_default()
                    .push(HashSample { node, hash, time });
            }
        }
    }
    positions
}

/// Names the nodes whose last answer had no position.
fn describe_missing_positions(rounds: &[ReplicaRound]) -> Option<String> {
    let mut nodes = BTreeSet::new();
    for (node, report) in rounds.iter().flat_map(|round| &round.nodes) {
        match report {
            Some(report) if report.applied.is_none() => nodes.insert(node),
            Some(_) => nodes.remove(node),
            None => continue,
        };
    }
    (!nodes.is_empty()).then(|| {
        format!(
            "not judged as replicas, since their status has no `applied` (the log position, which a `hash` needs): {}",
            join(&nodes, ", ")
        )
    })
}

fn describe_divergence(position: u64, first: &HashSample<'_>, other: &HashSample<'_>) -> Anomaly {
    let describe = |HashSample { node, hash, time }: &HashSample<'_>| {
        format!(
            "{node} reported the hash {hash} at {}.",
            format_seconds(*time)
        )
    };
    let nodes = join(BTreeSet::from([first.node, other.node]), " and ");
    Anomaly {
        name: DIVERGED.into(),
        sentence: format!("{nodes} reported different states for position {position}"),
        key: None,
        calls: Vec::new(),
        facts: vec![
            describe(first),
            describe(other),
            "The difference may have begun at an earlier position; replicas.jsonl has all samples."
                .to_owned(),
        ],
        span: (first.time, other.time),
    }
}
