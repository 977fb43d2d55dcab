//! Context for the anomalies of a run. It proves nothing, but helps to find the cause.
//!
//! | module | what it does |
//! |---|---|
//! | `candidates` | selects the faults that may have caused an anomaly |
//! | `client_use` | names the interrupted call that a kept client had before |
//! | `declared_failure` | names the response for which an update counts as failed |
//! | `divergence` | finds replicas that disagree to the end |
//! | `faults` | describes the timing of a fault |
//! | `lost_setup` | names the lost files of a first start |

mod candidates;
mod client_use;
mod declared_failure;
mod divergence;
mod faults;
mod lost_setup;

use tribunal_results::history::timeline::LeaderClaims;
use tribunal_results::verdict::symptom::SymptomDetail;
use tribunal_results::{Anomaly, History, Verdict};

use self::candidates::find_candidates;
use self::client_use::describe_client_use;
use self::declared_failure::describe_declared_failure;
use self::divergence::lead_with_divergence;
use self::faults::FaultInterval;
use self::lost_setup::describe_lost_setup;
use crate::findings::explain::format_seconds;

/// The timeline of faults and leaders in a history.
pub struct FaultsAndLeaders<'a> {
    history: &'a History,
    faults: Vec<FaultInterval>,
    claims: LeaderClaims,
}

impl<'a> FaultsAndLeaders<'a> {
    /// Extracts the timeline from a history.
    pub fn of(history: &'a History) -> Self {
        Self {
            history,
            faults: FaultInterval::from_history(history),
            claims: LeaderClaims::of(history),
        }
    }

    /// Adds possible causes to each anomaly: diverged replicas, simultaneous leaders, an earlier
    /// cancelled or indeterminate call of the same client, the response of a failed update, lost setup
    /// files, and candidate faults.
    pub fn annotate(&self, verdict: &mut Verdict) {
        lead_with_divergence(self.history, verdict);
        for anomaly in &mut verdict.anomalies {
            let rivals = self.describe_rival_leaders(anomaly);
            let client_use = describe_client_use(self.history, anomaly);
            let failure = describe_declared_failure(self.history, anomaly);
            let facts = [failure, rivals, client_use];
            anomaly.facts.extend(facts.into_iter().flatten());
            let is_node_failure = matches!(verdict.checker.as_str(), "crash-log" | "recovery");
            if is_node_failure && let Some(hint) = describe_lost_setup(self.history, anomaly) {
                anomaly.edit_explanation(|facts| facts.insert(0, hint));
            }
            let node = anomaly.symptom.as_ref().and_then(SymptomDetail::node);
            let candidates = find_candidates(&self.faults, anomaly, node, self.history);
            anomaly.add_candidates(candidates);
        }
    }

    /// Describes the largest group of simultaneous leaders during the anomaly, if there were several.
    fn describe_rival_leaders(&self, anomaly: &Anomaly) -> Option<String> {
        let (from, to) = anomaly.span;
        let starts = self.claims.terms.iter().map(|term| term.from);
        let times = std::iter::once(from).chain(starts.filter(|it| (from..=to).contains(it)));
        let groups = times.map(|time| Vec::from_iter(self.claims.at(time)));
        let terms = groups.max_by_key(Vec::len).filter(|it| it.len() > 1)?;
        let since = format_seconds(terms.last()?.from);
        let until = terms.iter().filter_map(|term| term.to).min();
        let until = until.map_or("the end".into(), format_seconds);
        let both = if terms.len() == 2 { "both" } else { "all" };
        let names = Vec::from_iter(terms.iter().map(|term| &*term.node)).join(" and ");
        Some(format!(
            "{names} {both} claimed to lead from {since} to {until}."
        ))
    }
}

#[cfg(test)]
mod tests {
    use tribunal_results::Nanos;

    use super::*;
    use tribunal_results::history::journal;

    const HISTORY: &str = r#"{"format":"tribunal-history","version":2,"nodes":["n1","n2"]}
{"index":0,"time":1000000,"process":"nemesis","node":"n1","type":"info","f":"leader","value":{"leads":true}}
{"index":1,"time":2000000000,"process":"nemesis","type":"invoke","f":"pause","value":{"id":0,"phase":"inject","what":"pause n1"}}
{"index":2,"time":2000100000,"process":"nemesis","type":"info","f":"pause","value":{"id":0,"phase":"injected"}}
{"index":3,"time":2500000000,"process":"nemesis","node":"n2","type":"info","f":"leader","value":{"leads":true}}
{"index":4,"time":2600000000,"process":0,"type":"invoke","f":"read","key":"k"}
{"index":5,"time":2700000000,"process":0,"type":"ok","f":"read","key":"k","value":null}
{"index":6,"time":3000000000,"process":"nemesis","node":"n1","type":"info","f":"leader","value":{"leads":false}}
"#;

    fn annotate(anomaly: Anomaly) -> Anomaly {
        let history = journal::read(HISTORY.as_bytes()).unwrap().history;
        let mut verdict = Verdict::invalid("some", vec![anomaly], 1);
        FaultsAndLeaders::of(&history).annotate(&mut verdict);
        verdict.anomalies.remove(0).anomaly
    }

    fn stale_read(from: Nanos, to: Nanos) -> Anomaly {
        Anomaly {
            name: "stale-read".into(),
            sentence: "p0 read an old value".into(),
            key: None,
            calls: vec![4],
            facts: vec!["It was overwritten.".into()],
            span: (from, to),
        }
    }

    #[test]
    fn faults_and_rival_leaders_are_described_outside_of_the_sentence() {
        let heading = "Candidate faults (ranked by timing; the bug may need none):";
        let pause = "2.000 s to the end: pause n1; lasted from before the read until after it.";
        let own = "It was overwritten.";
        let rivals = "n1 and n2 both claimed to lead from 2.500 s to 3.000 s.";
        let anomaly = annotate(stale_read(2_600_000_000, 2_700_000_000));
        assert_eq!(anomaly.sentence, "p0 read an old value");
        assert_eq!(anomaly.own_facts(), [own, rivals]);
        assert_eq!(anomaly.candidate_text().lines, [pause]);
        let later = annotate(stale_read(3_100_000_000, 3_200_000_000));
        assert_eq!(later.facts, [own, heading, pause]);
    }

    #[test]
    fn an_unconfirmed_anomaly_keeps_its_mark() {
        let mut anomaly = stale_read(2_600_000_000, 2_700_000_000);
        anomaly.mark_unconfirmed("too large");
        assert!(annotate(anomaly).is_unconfirmed());
    }

    #[test]
    fn any_fault_is_a_candidate_for_an_anomaly_without_a_time() {
        let facts = annotate(Anomaly::default()).facts;
        assert!(facts[0].contains("the anomaly has no time"), "{facts:?}");
        assert_eq!(facts[1..], ["2.000 s to the end: pause n1."]);
    }
}
