//! `staleness`: how old is what reads return, and is it older than allowed?
//!
//! All figures are certain: lower bounds that hold in every order of the updates that their times
//! allow (`replicas/stale.rs`).

use tribunal_results::verdict::ANOMALIES_LISTED_MAX;
use tribunal_results::verdict::proof::{Proof, ProvenAnomaly, Quantity};
use tribunal_results::{Nanos, RunRecord, Verdict};

use crate::checker::{Budget, define_checker};
use crate::consistency::replicas::stale::{StaleRead, UpdateVersions, of_elements, of_register};
use crate::consistency::replicas::visible::{VisibilityLatencies, quantile};
use crate::consistency::replicas::{ReplicatedKind, ReplicatedObject, node, objects};
use crate::findings::contradiction::ProvenFinding;
use crate::findings::explain::{self, milliseconds};

earlier_names!(consistency::staleness);

define_checker! {
    StalenessChecker, "staleness";
    about: "how many versions and how long reads are behind, for certain, and whether longer than \
        allowed (bounded staleness: Terry 2013)",
    anomalies: &["too-stale"],
    blind_to: "staleness of values that were written more than once, of counters, of elements that are \
        removed, and what only the order of overlapping updates would show",
    check: check_record,
}

fn check_record(record: &RunRecord, _: Budget) -> Verdict {
    let objects = objects(&record.history);
    let mut tally = StalenessTally::default();
    for object in &objects {
        tally.learn(object);
    }
    tally.verdict(record.assume.staleness_ms)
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
    fn learn(&mut self, object: &'o ReplicatedObject<'a>) {
        let is_register = object.family == ReplicatedKind::Register;
        if object.family == ReplicatedKind::Counter {
            return;
        }
        let versions = UpdateVersions::of(object, is_register);
        let staleness = match is_register {
            true => of_register(object, &versions),
            false => of_elements(object, &versions),
        };
        self.visible.learn(object, &versions);
        self.updates += versions.all.iter().filter(|v| v.effect.is_some()).count();
        self.judged += staleness.judged;
        self.ambiguous += staleness.ambiguous;
        let found = staleness.stale.into_iter();
        self.stale.extend(found.map(|stale| (object, stale)));
    }

    fn verdict(mut self, allowed_ms: Option<u64>) -> Verdict {
        self.stale
            .sort_by_key(|(_, stale)| (std::cmp::Reverse(stale.age), stale.read.invoked.index));
        let verdict = self.judge(allowed_ms);
        let mut ages: Vec<Nanos> = self.stale.iter().map(|(_, stale)| stale.age).collect();
        ages.reverse();
        let fresh = self.judged - ages.len();
        let behind = self.stale.iter().map(|(_, stale)| stale.behind).max();
        let worst = self.stale.first();
        let mut verdict = verdict
            .figure("reads-judged", self.judged)
            .figure("reads-ambiguous", self.ambiguous)
            .figure("stale-reads", ages.len())
            .figure("versions-behind-max", behind.unwrap_or(0))
            .figure("staleness-ms-p50", milliseconds(quantile(&ages, fresh, 50)))
            .figure("staleness-ms-p99", milliseconds(quantile(&ages, fresh, 99)))
            .figure(
                "staleness-ms-max",
                milliseconds(ages.last().copied().unwrap_or(0)),
            )
            .figure("visible-ms", self.visible.figure());
        if let Some((_, stale)) = worst {
            verdict = verdict.figure("worst-read", stale.read.event());
        }
        verdict
    }

    fn judge(&self, allowed_ms: Option<u64>) -> Verdict {
        if self.judged == 0 || self.updates == 0 {
            let text = "no read could be compared with an update that took effect";
            return Verdict::unknown(NAME, "vacuous", text);
        }
        let reads = explain::count(self.judged, "read");
        let worst = match self.stale.first() {
            None => format!("none of {reads} is stale for certain"),
            Some((_, worst)) => format!(
                "{} of {reads} {} stale, by at least {} ms at worst (p{} at {})",
                self.stale.len(),
                explain::are(self.stale.len()),
                milliseconds(worst.age),
                worst.read.process,
                explain::seconds(explain::ended(worst.read))
            ),
        };
        let Some(allowed) = allowed_ms else {
            return Verdict::valid(NAME, format!("{worst}; any age is allowed"));
        };
        let too_old =
            |(_, stale): &&(_, StaleRead<'_>)| stale.age > allowed.saturating_mul(1_000_000);
        let found = self.stale.iter().take_while(too_old);
        let total = found.clone().count() as u64;
        if total == 0 {
            return Verdict::valid(NAME, format!("{worst}; {allowed} ms are allowed"));
        }
        let listed = found.take(ANOMALIES_LISTED_MAX);
        let anomalies = listed.map(|(object, stale)| too_stale(object, stale, allowed));
        Verdict::proven(NAME, anomalies.collect(), total)
    }
}

fn too_stale(
    object: &ReplicatedObject<'_>,
    stale: &StaleRead<'_>,
    allowed_ms: u64,
) -> ProvenAnomaly {
    let (noun, key) = (object.family.noun(), object.key);
    let place = match node(stale.read) {
        "" => String::new(),
        node => format!(" at {node}"),
    };
    let age = milliseconds(stale.age);
    let sentence = format!(
        "p{}'s read of {noun} {key}{place} at {} misses {}, which had taken effect {age} ms \
         before; {allowed_ms} ms are allowed",
        stale.read.process,
        explain::seconds(explain::ended(stale.read)),
        stale.missed.operation,
    );
    let (read, old) = (stale.read, stale.old.map(|old| old.call));
    let limits = (None, Some(allowed_ms.into()));
    let age = stale.age.div_ceil(1_000_000).into();
    let proof = Proof::beyond(read, Quantity::Staleness, age, limits);
    let others = [stale.missed, stale.effect.call].into_iter().chain(old);
    let proof = proof.map(|proof| proof.with(others.clone()));
    let calls = others.chain([read]);
    let mut found = ProvenFinding::new(key, sentence, calls, proof);
    let behind = explain::count(stale.behind, "update");
    found.remarks.push(format!("It misses {behind}."));
    found.into_anomaly("too-stale")
}
