//! Compares two runs side by side.

use std::collections::BTreeMap;

use askama::Template;
use axum::extract::{Query, State};
use axum::response::Response;
use serde_json::Value as Json;
use tribunal_results::report::text::{
    clip, count, describe_fault_counts, describe_recovery_times, duration, percent,
    run_evidence_line,
};
use tribunal_results::run::RunDir;
use tribunal_results::verdict::active_faults::ActiveFaults;
use tribunal_results::verdict::{Evidence, OutcomeCounts};
use tribunal_results::{Anomaly, RunVerdict};

use super::run_cache::{RunId, RunOverview};
use super::trends::LatencyPercentiles;
use super::{PageError, SharedServerState, html_response, live_status, run, run_blocking};
use crate::record;

/// Maximum length of a cell, in characters.
const CELL_MAX: usize = 600;

struct CompareRow {
    name: String,
    values: [String; 2],
    differs: bool,
    change: String,
}

fn text_row(name: impl Into<String>, values: [String; 2]) -> CompareRow {
    let [a, b] = &values;
    CompareRow {
        name: name.into(),
        differs: a != b,
        change: String::new(),
        values: values.map(|text| clip(&text, CELL_MAX).into_owned()),
    }
}

fn number_row(name: &str, values: [Option<u64>; 2], describe: fn(u64) -> String) -> CompareRow {
    let change = match values {
        [Some(a), Some(b)] if a != b => format_change(a, b),
        _ => String::new(),
    };
    let values = values.map(|value| value.map_or_else(|| "–".to_owned(), describe));
    CompareRow {
        change,
        ..text_row(name, values)
    }
}

fn format_change(from: u64, to: u64) -> String {
    let (from, to) = (from as f64, to as f64);
    match to / from {
        _ if from == 0.0 => "up from 0".into(),
        times if times >= 2.0 => format!("× {times:.1}"),
        times => format!("{:+.0} %", (times - 1.0) * 100.0).replace('-', "−"),
    }
}

struct ComparedRun {
    run: std::sync::Arc<RunOverview>,
    dir: RunDir,
    verdict: Option<RunVerdict>,
    total: OutcomeCounts,
    contradiction: Option<Anomaly>,
}

#[derive(Template)]
#[template(path = "serve/compare.html")]
struct ComparePage {
    sides: [ComparedRun; 2],
    groups: Vec<(&'static str, Vec<CompareRow>)>,
}

/// Serves `/compare?run=SUITE/NAME&run=SUITE/NAME`: two runs side by side. The older one is the base.
pub(super) async fn show_comparison(
    State(site): State<SharedServerState>,
    query: Result<Query<Vec<(String, String)>>, axum::extract::rejection::QueryRejection>,
) -> Result<Response, PageError> {
    let Query(query) = query.map_err(|e| PageError::BadRequest(e.body_text()))?;
    let named: Vec<RunId> = query
        .iter()
        .filter(|(name, _)| name == "run")
        .filter_map(|(_, run)| RunId::parse(run))
        .collect();
    let Ok([a, b]) = <[RunId; 2]>::try_from(named) else {
        return Err(PageError::BadRequest(
            "a comparison needs exactly two runs: select two in the list of runs".into(),
        ));
    };
    run_blocking(move || {
        let mut sides = [load_compared_run(&site, a)?, load_compared_run(&site, b)?];
        sides.sort_by(|a, b| {
            (&a.run.info.started, &a.run.id).cmp(&(&b.run.info.started, &b.run.id))
        });
        let groups = vec![
            ("Figures", metric_rows(&site, &sides)),
            ("Run", run_rows(&sides)),
            ("Faults", fault_rows(&sides)),
            ("Checkers", checker_rows(&sides)),
        ];
        html_response(&ComparePage { sides, groups })
    })
    .await
}

fn load_compared_run(site: &SharedServerState, id: RunId) -> Result<ComparedRun, PageError> {
    let (dir, run) = run::find_run(site, id.suite, id.name)?;
    let judged = record::read(&dir).ok();
    let verdict = judged.and_then(|(info, verdict)| record::for_display(&info, &verdict).ok());
    let first = verdict.as_ref().and_then(RunVerdict::headline);
    Ok(ComparedRun {
        contradiction: first.cloned(),
        total: live_status::count_outcomes(&dir, &run)?,
        run,
        dir,
        verdict,
    })
}

fn run_rows(sides: &[ComparedRun; 2]) -> Vec<CompareRow> {
    let field_row = |name: &str, value: fn(&RunOverview) -> String| {
        text_row(name, sides.each_ref().map(|side| value(&side.run)))
    };
    vec![
        field_row("test", |run| {
            format!("{} / {}", run.info.suite, run.info.plan)
        }),
        field_row("target", RunOverview::target),
        field_row("workload", |run| run.info.workload.clone()),
        field_row("planned faults", |run| run.info.faults.join(", ")),
        field_row("seed", |run| run.info.seed.to_string()),
        field_row("clients", |run| run.info.clients.to_string()),
        field_row("started", |run| run.info.started.clone()),
        field_row("took", |run| duration((run.took_ms() * 1e6) as u64)),
    ]
}

fn metric_rows(site: &SharedServerState, sides: &[ComparedRun; 2]) -> Vec<CompareRow> {
    let evidence = sides.each_ref().map(|side| {
        let verdict = side.verdict.as_ref();
        verdict.map(|verdict| &verdict.evidence)
    });
    let field_row = |name: &str, value: fn(&Evidence) -> u64| {
        number_row(name, evidence.map(|it| it.map(value)), count)
    };
    let latencies = sides.each_ref().map(|side| {
        let history = side.dir.history();
        site.latencies.get_or_read(&history)
    });
    let latency_row = |name: &str, value: fn(LatencyPercentiles) -> u64| {
        number_row(name, latencies.map(|it| it.map(value)), duration)
    };
    let text = |name: &str, value: fn(&Evidence) -> String| {
        text_row(
            name,
            evidence.map(|it| it.map_or_else(|| "–".to_owned(), value)),
        )
    };
    let total_row = |name: &str, value: fn(OutcomeCounts) -> u64| {
        number_row(
            name,
            sides.each_ref().map(|side| Some(value(side.total))),
            count,
        )
    };
    vec![
        total_row("ok", |total| total.ok),
        total_row("fail", |total| total.fail),
        total_row("info", |total| total.info),
        latency_row("latency p50", |latency| latency.p50),
        latency_row("latency p99", |latency| latency.p99),
        field_row("peak concurrent operations", |e| e.concurrency_peak),
        field_row("saw another client's write", |e| e.cross_observations),
        text("overlapped a fault", |e| percent(e.overlap)),
        field_row("final reads", |e| e.final_reads),
        text_row(
            "evidence",
            sides.each_ref().map(|side| {
                let verdict = side.verdict.as_ref();
                verdict.map_or_else(|| "–".to_owned(), run_evidence_line)
            }),
        ),
    ]
}

fn fault_rows(sides: &[ComparedRun; 2]) -> Vec<CompareRow> {
    let mut rows = BTreeMap::<String, [Vec<String>; 2]>::new();
    for (side, run) in sides.iter().enumerate() {
        let Some(verdict) = &run.verdict else {
            continue;
        };
        let (evidence, active) = (&verdict.evidence, ActiveFaults::of(verdict));
        let measured = evidence
            .recoveries
            .iter()
            .filter(|(_, times)| times.measured > 0);
        let recoveries = measured.map(|(fault, times)| {
            let text = format!("recovery: {}", describe_recovery_times(times));
            (fault.as_str(), text)
        });
        for (fault, text) in describe_fault_counts(evidence, &active).chain(recoveries) {
            rows.entry(fault.to_owned()).or_default()[side].push(text);
        }
    }
    let join = |texts: Vec<String>| match texts.is_empty() {
        true => "–".to_owned(),
        false => texts.join(" · "),
    };
    let rows = rows.into_iter().take(100);
    rows.map(|(fault, texts)| text_row(clip(&fault, 120), texts.map(join)))
        .collect()
}

fn checker_rows(sides: &[ComparedRun; 2]) -> Vec<CompareRow> {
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
    let describe = |verdicts_of_run: &[tribunal_results::Verdict], name: &String| {
        let found = verdicts_of_run
            .iter()
            .find(|verdict| verdict.checker == *name);
        found.map_or("–".into(), |verdict| {
            let validity = serde_json::to_value(verdict.validity).ok();
            let validity = validity.as_ref().and_then(Json::as_str).unwrap_or_default();
            format!("{validity}: {}", verdict.summary)
        })
    };
    let rows = names.into_iter().take(100);
    rows.map(|name| {
        text_row(
            clip(name, 120),
            verdicts.map(|verdicts_of_run| describe(verdicts_of_run, name)),
        )
    })
    .collect()
}

#[cfg(test)]
mod tests {
    use super::format_change;

    #[test]
    fn changes_are_shown_as_percentages_or_factors() {
        assert_eq!(format_change(100, 86), "−14 %");
        assert_eq!(format_change(100, 110), "+10 %");
        assert_eq!(format_change(40, 100), "× 2.5");
        assert_eq!(format_change(5, 0), "−100 %");
        assert_eq!(format_change(0, 5), "up from 0");
    }
}
