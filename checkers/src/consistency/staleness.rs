//! `staleness`: measures how stale reads are, and checks them against a bound.
//!
//! All figures are lower bounds that hold in every order of the updates that real time allows (see
//! `replicas/stale.rs`).

use tribunal_results::verdict::ANOMALIES_LISTED_MAX;
use tribunal_results::verdict::proof::{Proof, ProvenAnomaly, Quantity};
use tribunal_results::{Nanos, RunRecord, Verdict};

use crate::checker::{Budget, define_checker};
use crate::consistency::replicas::stale::{
    StaleRead, UpdateVersions, collection_staleness, register_staleness,
};
use crate::consistency::replicas::visible::{VisibilityLatencies, percentile_with_zeros};
use crate::consistency::replicas::{ReplicatedKind, ReplicatedObject, group_by_object, node_name};
use crate::findings::contradiction::ProvenFinding;
use crate::findings::explain::{self, to_milliseconds};

define_checker! {
    StalenessChecker, "staleness";
    about: "reads lag by at most `staleness_ms`; also measures the lag in versions and in time \
            (bounded staleness: Terry 2013)",
    anomalies: &["too-stale"],
    blind_to: "values that were written more than once; counters; removed elements; staleness that \
               depends on the order of overlapping updates",
    check: check_record,
}

fn check_record(record: &RunRecord, _: Budget) -> Verdict {
    let objects = group_by_object(&record.history);
    let mut tally = StalenessTally::default();
    for object in &objects {
        tally.add_object(object);
    }
    tally.into_verdict(record.assume.staleness_ms)
}

#[derive(Default)]
struct StalenessTally<'o, 'a> {
    judged: usize,
    ambiguous: usize,
    updates: usize,
    stale: Vec<(&'o ReplicatedObject<'a>, StaleRead<'a>)>,
    visible: VisibilityLatencies<'a>,
}

impl<'o, 'a> StalenessTally<'o, 'a> {
    fn add_object(&mut self, object: &'o ReplicatedObject<'a>) {
        let is_register = object.family == ReplicatedKind::Register;
        if object.family == ReplicatedKind::Counter {
            return;
        }
        let versions = UpdateVersions::new(object, is_register);
        let staleness = match is_register {
            true => register_staleness(object, &versions),
            false => collection_staleness(object, &versions),
        };
        self.visible.add_object(object, &versions);
        self.updates += versions.all.iter().filter(|v| v.effect.is_some()).count();
        self.judged += staleness.judged;
        self.ambiguous += staleness.ambiguous;
        let reads = staleness.stale.into_iter();
        self.stale.extend(reads.map(|stale| (object, stale)));
    }

    fn into_verdict(mut self, allowed_ms: Option<u64>) -> Verdict {
        self.stale
            .sort_by_key(|(_, stale)| (std::cmp::Reverse(stale.age), stale.read.invoked.index));
        let verdict = self.check_staleness_limit(allowed_ms);
        let mut ages: Vec<Nanos> = self.stale.iter().map(|(_, stale)| stale.age).collect();
        ages.reverse();
        // Reads that were not stale are included in the percentiles, with a staleness of zero.
        let fresh = self.judged - ages.len();
        let behind = self.stale.iter().map(|(_, stale)| stale.behind).max();
        let worst = self.stale.first();
        let mut verdict = verdict
            .figure("reads-judged", self.judged)
            .figure("reads-ambiguous", self.ambiguous)
            .figure("stale-reads", ages.len())
            .figure("versions-behind-max", behind.unwrap_or(0))
            .figure(
                "staleness-ms-p50",
                to_milliseconds(percentile_with_zeros(&ages, fresh, 50)),
            )
            .figure(
                "staleness-ms-p99",
                to_milliseconds(percentile_with_zeros(&ages, fresh, 99)),
            )
            .figure(
                "staleness-ms-max",
                to_milliseconds(ages.last().copied().unwrap_or(0)),
            )
            .figure("visible-ms", self.visible.into_json());
        if let Some((_, stale)) = worst {
            verdict = verdict.figure("worst-read", stale.read.event());
        }
        verdict
    }

    fn check_staleness_limit(&self, allowed_ms: Option<u64>) -> Verdict {
        if self.judged == 0 || self.updates == 0 {
            let text = "no read could be compared with an update that took effect";
            return Verdict::unknown(NAME, "vacuous", text);
        }
        let reads = explain::pluralize(self.judged, "read");
        let worst = match self.stale.first() {
            None => format!("none of {reads} is provably stale"),
            Some((_, worst)) => format!(
                "{stale_count} of {reads} {are} stale, by at least {age_ms} ms at worst \
                 (p{process} at {time})",
                stale_count = self.stale.len(),
                are = explain::is_or_are(self.stale.len()),
                age_ms = to_milliseconds(worst.age),
                process = worst.read.process,
                time = explain::format_seconds(explain::end_time(worst.read)),
            ),
        };
        let Some(allowed) = allowed_ms else {
            return Verdict::valid(NAME, format!("{worst}; no limit is set (`staleness_ms`)"));
        };
        let too_old =
            |(_, stale): &&(_, StaleRead<'_>)| stale.age > allowed.saturating_mul(1_000_000);
        // `stale` is sorted by decreasing age, so the violations are a prefix.
        let violations = self.stale.iter().take_while(too_old);
        let total = violations.clone().count() as u64;
        if total == 0 {
            return Verdict::valid(NAME, format!("{worst}; the limit is {allowed} ms"));
        }
        let listed = violations.take(ANOMALIES_LISTED_MAX);
        let anomalies = listed.map(|(object, stale)| describe_stale_read(object, stale, allowed));
        Verdict::proven(NAME, anomalies.collect(), total)
    }
}

fn describe_stale_read(
    object: &ReplicatedObject<'_>,
    stale: &StaleRead<'_>,
    allowed_ms: u64,
) -> ProvenAnomaly {
    let (noun, key) = (object.family.type_name(), object.key);
    let place = match node_name(stale.read) {
        "" => String::new(),
        node => format!(" at {node}"),
    };
    let age = to_milliseconds(stale.age);
    let sentence = format!(
        "p{process}'s read of {noun} {key}{place} at {time} misses {missed_update}, which had \
         taken effect {age} ms earlier; the limit is {allowed_ms} ms",
        process = stale.read.process,
        time = explain::format_seconds(explain::end_time(stale.read)),
        missed_update = stale.missed.operation,
    );
    let (read, old) = (stale.read, stale.old.map(|old| old.call));
    let limits = (None, Some(allowed_ms.into()));
    let age = stale.age.div_ceil(1_000_000).into();
    let proof = Proof::beyond(read, Quantity::Staleness, age, limits);
    let others = [stale.missed, stale.effect.call].into_iter().chain(old);
    let proof = proof.map(|proof| proof.with(others.clone()));
    let calls = others.chain([read]);
    let mut finding = ProvenFinding::new(key, sentence, calls, proof);
    let behind = explain::pluralize(stale.behind, "update");
    finding
        .remarks
        .push(format!("The read is {behind} behind."));
    finding.into_anomaly("too-stale")
}
