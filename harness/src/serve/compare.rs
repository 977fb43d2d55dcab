//! Compares two runs side by side.

use askama::Template;
use axum::extract::{Query, State};
use axum::response::Response;
use serde_json::Value as Json;
use tribunal_results::report::text::{clip, count, duration, evidence_line, percent};
use tribunal_results::run::RunDir;
use tribunal_results::verdict::Evidence;
use tribunal_results::{Anomaly, RunVerdict};

use super::shelf::{RunId, RunOverview};
use super::trends::LatencyPercentiles;
use super::{Refusal, SharedServerState, html, reading, run};
use crate::judge::show;

/// In characters.
const CELL_MAX: usize = 600;

struct CompareRow {
    name: String,
    values: [String; 2],
    differs: bool,
    change: String,
}

fn row(name: impl Into<String>, values: [String; 2]) -> CompareRow {
    let [a, b] = &values;
    CompareRow {
        name: name.into(),
        differs: a != b,
        change: String::new(),
        values: values.map(|text| clip(&text, CELL_MAX).into_owned()),
    }
}

fn numbers(name: &str, values: [Option<u64>; 2], told: fn(u64) -> String) -> CompareRow {
    let change = match values {
        [Some(a), Some(b)] if a != b => change(a, b),
        _ => String::new(),
    };
    let values = values.map(|value| value.map_or_else(|| "–".to_owned(), told));
    CompareRow {
        change,
        ..row(name, values)
    }
}

fn change(from: u64, to: u64) -> String {
    let (from, to) = (from as f64, to as f64);
    match to / from {
        _ if from == 0.0 => "from none".into(),
        times if times >= 2.0 => format!("× {times:.1}"),
        times => format!("{:+.0} %", (times - 1.0) * 100.0).replace('-', "−"),
    }
}

struct ComparedRun {
    run: std::sync::Arc<RunOverview>,
    dir: RunDir,
    verdict: Option<RunVerdict>,
    contradiction: Option<Anomaly>,
}

#[derive(Template)]
#[template(path = "serve/compare.html")]
struct ComparePage {
    sides: [ComparedRun; 2],
    groups: Vec<(&'static str, Vec<CompareRow>)>,
}

/// `/compare?run=SUITE/NAME&run=SUITE/NAME`
pub(super) async fn page(
    State(site): State<SharedServerState>,
    asked: Result<Query<Vec<(String, String)>>, axum::extract::rejection::QueryRejection>,
) -> Result<Response, Refusal> {
    let Query(asked) = asked.map_err(|e| Refusal::Wrong(e.body_text()))?;
    let named: Vec<RunId> = asked
        .iter()
        .filter(|(name, _)| name == "run")
        .filter_map(|(_, run)| RunId::parse(run))
        .collect();
    let Ok([a, b]) = <[RunId; 2]>::try_from(named) else {
        return Err(Refusal::Wrong(
            "two runs can be compared: tick two in the list of runs".into(),
        ));
    };
    reading(move || {
        let sides = [side(&site, a)?, side(&site, b)?];
        let groups = vec![
            ("Figures", figures(&site, &sides)),
            ("Run", setting(&sides)),
            ("Faults", faults(&sides)),
            ("Checkers", checkers(&sides)),
        ];
        html(&ComparePage { sides, groups })
    })
    .await
}

fn side(site: &SharedServerState, id: RunId) -> Result<ComparedRun, Refusal> {
    let (dir, run) = run::find(site, id.suite, id.name)?;
    let verdict: Option<RunVerdict> = show::read_json(&dir.verdict()).ok();
    let first = verdict.as_ref().and_then(RunVerdict::headline);
    Ok(ComparedRun {
        contradiction: first.cloned(),
        run,
        dir,
        verdict,
    })
}

fn setting(sides: &[ComparedRun; 2]) -> Vec<CompareRow> {
    let of = |name: &str, value: fn(&RunOverview) -> String| {
        row(name, sides.each_ref().map(|side| value(&side.run)))
    };
    vec![
        of("outcome", |run| {
            format!("{} {}", run.sign(), run.class_name())
        }),
        of("reason", |run| run.verdict.reason.clone()),
        of("claim", |run| run.verdict.claim.clone()),
        of("test", |run| {
            format!("{} / {}", run.info.suite, run.info.plan)
        }),
        of("target", RunOverview::target),
        of("workload", |run| run.info.workload.clone()),
        of("faults asked for", |run| run.info.faults.join(", ")),
        of("seed", |run| run.info.seed.to_string()),
        of("clients", |run| run.info.clients.to_string()),
        of("started", |run| run.info.started.clone()),
        of("took", |run| duration((run.took_ms() * 1e6) as u64)),
    ]
}

fn figures(site: &SharedServerState, sides: &[ComparedRun; 2]) -> Vec<CompareRow> {
    let evidence = sides.each_ref().map(|side| {
        let verdict = side.verdict.as_ref();
        verdict.map(|verdict| &verdict.evidence)
    });
    let of = |name: &str, value: fn(&Evidence) -> u64| {
        numbers(name, evidence.map(|it| it.map(value)), count)
    };
    let latencies = sides.each_ref().map(|side| {
        let history = side.dir.history();
        site.latencies.of(&history)
    });
    let took = |name: &str, value: fn(LatencyPercentiles) -> u64| {
        numbers(name, latencies.map(|it| it.map(value)), duration)
    };
    let text = |name: &str, value: fn(&Evidence) -> String| {
        row(
            name,
            evidence.map(|it| it.map_or_else(|| "–".to_owned(), value)),
        )
    };
    vec![
        of("ok", |e| e.total.ok),
        of("fail", |e| e.total.fail),
        of("info", |e| e.total.info),
        took("latency p50", |latency| latency.p50),
        took("latency p99", |latency| latency.p99),
        of("operations at once, at most", |e| e.concurrency_peak),
        of("saw others' work", |e| e.cross_observations),
        text("overlapped a fault", |e| percent(e.overlap)),
        of("final reads", |e| e.final_reads),
        text("evidence", evidence_line),
    ]
}

fn faults(sides: &[ComparedRun; 2]) -> Vec<CompareRow> {
    let evidence = sides
        .each_ref()
        .map(|side| side.verdict.as_ref().map(|v| &v.evidence));
    let names = evidence.iter().flatten().flat_map(|e| {
        let counted = [&e.faults_bitten, &e.faults_idle, &e.faults_skipped];
        counted
            .into_iter()
            .flat_map(|of| of.keys())
            .chain(e.recoveries.keys())
    });
    let mut names: Vec<&String> = names.collect();
    names.sort();
    names.dedup();
    let told = |evidence: Option<&Evidence>, name: &String| {
        let Some(e) = evidence else {
            return "–".to_owned();
        };
        let n = |of: &std::collections::BTreeMap<String, u64>| of.get(name).copied().unwrap_or(0);
        let mut text = format!("{} bit", n(&e.faults_bitten));
        for (count, what) in [
            (n(&e.faults_idle), "idle"),
            (n(&e.faults_skipped), "skipped"),
        ] {
            if count > 0 {
                text.push_str(&format!(", {count} {what}"));
            }
        }
        if let Some(back) = e.recoveries.get(name).filter(|back| back.measured > 0) {
            let (median, slowest) = (duration(back.median), duration(back.slowest));
            text.push_str(&format!(", back after {median} (slowest {slowest})"));
        }
        text
    };
    let rows = names.into_iter().take(100);
    rows.map(|name| row(clip(name, 120), evidence.map(|e| told(e, name))))
        .collect()
}

fn checkers(sides: &[ComparedRun; 2]) -> Vec<CompareRow> {
    let verdicts = sides.each_ref().map(|side| {
        side.verdict
            .as_ref()
            .map(|verdict| verdict.verdicts.as_slice())
            .unwrap_or_default()
    });
    let mut names: Vec<&String> = verdicts
        .iter()
        .copied()
        .flatten()
        .map(|v| &v.checker)
        .collect();
    names.sort();
    names.dedup();
    let told = |of: &[tribunal_results::Verdict], name: &String| {
        let found = of.iter().find(|verdict| verdict.checker == *name);
        found.map_or("–".into(), |verdict| {
            let validity = serde_json::to_value(verdict.validity).ok();
            let validity = validity.as_ref().and_then(Json::as_str).unwrap_or_default();
            format!("{validity}: {}", verdict.summary)
        })
    };
    let rows = names.into_iter().take(100);
    rows.map(|name| row(clip(name, 120), verdicts.map(|of| told(of, name))))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::change;

    #[test]
    fn a_change_is_told_as_people_say_it() {
        assert_eq!(change(100, 86), "−14 %");
        assert_eq!(change(100, 110), "+10 %");
        assert_eq!(change(40, 100), "× 2.5");
        assert_eq!(change(5, 0), "−100 %");
        assert_eq!(change(0, 5), "from none");
    }
}
