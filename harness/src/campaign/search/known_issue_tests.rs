//! What the summary and the reports of a search say about known issues.

use std::path::Path;

use serde_json::{Value as Json, json};
use tribunal_results::ResultClass;

use super::*;
use crate::campaign::engine::fake::trial_with;
use crate::campaign::known::tickets_alone;
use crate::suite::known::KnownIssue;

const KNOWN: &str = "lost-write";
const NEW: &str = "stale-read";

/// Adds a run in which `fault` took effect.
fn add_run(summary: &mut SearchSummary, fault: &str, anomalies: &[&str]) {
    let issues = [KnownIssue {
        signature: format!("linearizable/{KNOWN}/register/store")
            .parse()
            .unwrap(),
        ticket: "KV-1".into(),
        owner: "ann".into(),
        expires: "2999-01-01".parse().unwrap(),
        max_rate: None,
    }];
    let plan = Plan::from_yaml("{ name: kv, workload: { type: register } }");
    let mut run = trial_with(match anomalies {
        [] => ResultClass::Pass,
        _ => ResultClass::Violation,
    });
    (run.run.plan, run.run.workload) = ("kv".into(), "register".into());
    run.run.target = "store".into();
    let anomaly = |name| {
        serde_json::from_value::<tribunal_results::Anomaly>(json!({ "name": name, "sentence": "" }))
            .unwrap()
            .into()
    };
    run.verdict.verdicts[0].anomalies = anomalies.iter().map(anomaly).collect();
    run.verdict.known = tickets_alone(&issues, &run.run, &run.verdict);
    let evidence = &mut run.verdict.evidence;
    evidence.faults_bitten.insert(fault.into(), 1);
    (evidence.concurrency_peak, evidence.cross_observations) = (100, 100);
    let trial = SearchTrial::new(&plan, String::new(), Ok(run));
    let options = SearchOptions {
        plans: vec![plan],
        time_limit: Duration::ZERO,
        keeps_going: false,
        shrinks: false,
        jobs: None,
        seed: 0,
        out: PathBuf::new(),
    };
    summary.count(&trial, &options, &issues);
}

fn report(summary: &SearchSummary) -> SearchReport<'_> {
    let gaps = summary.gaps(&[summary]);
    let (class, reason) = summary.result_with(&gaps);
    SearchReport {
        suite: "suite.yaml",
        class,
        reason,
        summary,
        gaps,
    }
}

#[track_caller]
fn assert_counted(summary: &SearchSummary, runs: u64) {
    let report = report(summary);
    for text in [
        report.to_html(Path::new("search.html")),
        report.to_markdown(),
        report.to_junit(),
    ] {
        let (text, line) = (text.unwrap(), format!("known issue KV-1 in {runs} runs"));
        assert!(text.contains(&line), "{text}");
    }
    let json: Json = serde_json::from_str(&report.to_json().unwrap()).unwrap();
    assert_eq!(json["known_issues"], json!(["KV-1"]));
    assert_eq!(json["known_issue_runs"], json!({ "KV-1": runs }));
}

#[test]
fn every_report_counts_a_known_issue_even_beside_a_new_violation() {
    let mut summary = SearchSummary::default();
    for anomalies in [&[KNOWN][..], &[], &[KNOWN]] {
        add_run(&mut summary, "kill", anomalies);
    }
    assert_eq!(report(&summary).class, ResultClass::Pass);
    assert_counted(&summary, 2);
    let stored = serde_json::from_value(json!(summary)).unwrap();
    assert_counted(&SearchSummary::total([&summary, &stored].into_iter()), 4);

    add_run(&mut summary, "kill", &[KNOWN, NEW]);
    add_run(&mut summary, "kill", &[NEW]);
    assert_eq!(report(&summary).class, ResultClass::Violation);
    assert_counted(&summary, 3);
}

#[test]
fn a_fault_is_survived_only_in_a_run_that_passed() {
    let (mut summary, mut other_shard) = (SearchSummary::default(), SearchSummary::default());
    add_run(&mut summary, "kill", &[KNOWN]);
    add_run(&mut summary, "pause", &[KNOWN]);
    add_run(&mut summary, "pause", &[]);
    assert!(!summary.has_survived("kill") && summary.has_survived("pause"));
    let report = report(&summary);
    assert_eq!((report.class, report.gaps.len()), (ResultClass::Pass, 1));
    assert!(
        report.gaps[0]
            .text
            .starts_with("kv: no run with kill passed")
    );

    add_run(&mut other_shard, "kill", &[]);
    assert_eq!(summary.gaps(&[&summary, &other_shard]), []);
}
