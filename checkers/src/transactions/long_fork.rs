//! `long-fork`: no two reads see two writes in opposite orders.
//!
//! Keys are never deleted, so if two reads cover the same keys, one of them must have seen every
//! write that the other saw. The checker sorts the reads by the number of writes that they saw, and
//! verifies that each read saw all writes that its predecessor saw. This finds any two reads that
//! disagree, as well as longer cycles, in O(R log R) time for R reads.

use rustc_hash::FxHashMap;
use serde_json::{Value as Json, json};
use smallvec::SmallVec;
use tribunal_results::verdict::proof::{Fact, FactKind, Proof};
use tribunal_results::{Call, RunRecord, Scalar, Verdict};

use crate::checker::{Budget, define_checker};
use crate::findings::contradiction::ProvenFinding;
use crate::findings::explain;
use crate::findings::tally::{self, GroupRead, GroupReads, RankedFindings};
use crate::history::normal::TransactionHistory;

define_checker! {
    LongForkChecker, "long-fork";
    about: "no two transactions see two writes in opposite orders; parallel snapshot isolation allows \
        this anomaly (Sovran et al. 2011; Jepsen's `long-fork`)",
    anomalies: &ANOMALIES,
    blind_to: "disagreements between reads of different sets of keys. The order of two writes of one key is not checked",
    check: check_record,
}

const ANOMALIES: [&str; 1] = ["long-fork"];

fn check_record(record: &RunRecord, _: Budget) -> Verdict {
    let txns = TransactionHistory::from_history(&record.history);
    let registers = GroupReads::from_transactions(&txns);
    let mut findings = RankedFindings::new(&ANOMALIES);
    let (mut early, mut late, mut compared) = (0_usize, 0_usize, 0_usize);
    let mut saw_any_write = false;
    for read in &registers.reads {
        early += usize::from(read.keys.iter().all(|(_, is_present)| !is_present));
        late += usize::from(read.keys.iter().all(|(_, is_present)| *is_present));
    }
    let mut forks: Vec<Json> = Vec::new();
    for group in group_by_keys(&registers.reads) {
        if group.len() > 1 {
            compared += group.len();
            // Track whether any read saw a write. If none did, the reads cannot disagree, and the
            // check is vacuous.
            saw_any_write |= group
                .iter()
                .any(|read| read.keys.iter().any(|(_, is_present)| *is_present));
        }
        judge_group(group, &registers, &mut forks, &mut findings);
    }
    let reads = registers.reads.len();
    let count = findings.anomaly_count("long-fork");
    let verdict = findings.into_verdict_or(NAME, || {
        if compared == 0 || !saw_any_write {
            let text = "nothing to compare: this checker needs two reads of the same keys, at least one of which saw a write";
            return Verdict::unknown(NAME, "vacuous", text);
        }
        let reads = explain::pluralize(compared, "read");
        Verdict::valid(NAME, format!("{reads} compared: no two saw writes in opposite orders"))
    });
    verdict
        .figure("reads-count", reads)
        .figure("early-read-count", early)
        .figure("late-read-count", late)
        .figure("fork-count", count)
        .figure("forks", tally::truncated_json_list(forks, count as usize))
}

/// Groups reads by their set of keys, in the order of each group's first read.
fn group_by_keys<'r, 'a>(reads: &'r [GroupRead<'a>]) -> Vec<Vec<&'r GroupRead<'a>>> {
    let mut indices: FxHashMap<SmallVec<u32, 8>, usize> = FxHashMap::default();
    let mut groups: Vec<Vec<&GroupRead<'a>>> = Vec::new();
    for read in reads {
        let keys: SmallVec<u32, 8> = read.keys.iter().map(|(number, _)| *number).collect();
        let index = *indices.entry(keys).or_insert_with(|| {
            groups.push(Vec::new());
            groups.len() - 1
        });
        groups[index].push(read);
    }
    groups
}

fn judge_group<'a>(
    mut group: Vec<&GroupRead<'a>>,
    registers: &GroupReads<'a>,
    forks: &mut Vec<Json>,
    findings: &mut RankedFindings,
) {
    group.sort_by_key(|read| {
        read.keys
            .iter()
            .filter(|(_, is_present)| *is_present)
            .count()
    });
    for pair in group.windows(2) {
        let [less, more] = pair else { continue };
        // Each read must include all writes that the previous read saw. Inclusion is transitive, so
        // comparing adjacent reads is enough.
        let Some(ahead) = key_seen_only_by(less, more) else {
            continue;
        };
        let Some(behind) = key_seen_only_by(more, less) else {
            continue;
        };
        let names = (
            registers.first_writes(ahead),
            registers.first_writes(behind),
        );
        let (Some(x), Some(y)) = names else { continue };
        if findings.anomaly_count("long-fork") < 32 {
            forks.push(json!([less.call.event(), more.call.event()]));
        }
        findings.add("long-fork", || {
            let writers = [x.first, y.first];
            describe_fork((x.key, y.key), (less.call, more.call), writers)
        });
    }
}

/// Finds a key that the first read saw and the other did not.
fn key_seen_only_by(first: &GroupRead<'_>, other: &GroupRead<'_>) -> Option<u32> {
    let mut both = first.keys.iter().zip(&other.keys);
    both.find_map(|((number, is_seen), (_, is_present))| {
        (*is_seen && !is_present).then_some(*number)
    })
}

fn describe_fork<'a>(
    (x, y): (&Scalar, &Scalar),
    (one, other): (&'a Call, &'a Call),
    writers: [Option<&'a Call>; 2],
) -> ProvenFinding<'a> {
    let describe_reader = |call: &Call| {
        let time = explain::format_seconds(explain::end_time(call));
        format!("p{} at {time}{}", call.process, explain::node_suffix(call))
    };
    let (one_reader, other_reader) = (describe_reader(one), describe_reader(other));
    let sentence = format!(
        "{one_reader} saw the write to {x} but not the write to {y}, whereas {other_reader} saw the write to {y} but not the write to {x}"
    );
    let older = |first: &Call, then: &Call, key: &Scalar| {
        let seen = tally::first_accessed_value(then, key, true);
        let fact = Fact::new(FactKind::Older, [first, then]);
        fact.about(key).values(seen)
    };
    let proof = Proof::cycle(vec![older(other, one, x), older(one, other, y)]);
    let calls = writers.into_iter().flatten().chain([one, other]);
    ProvenFinding::new(None, sentence, calls, proof)
}
