//! Pins the terminal's output for recorded results, at 100 columns. `INSTA_UPDATE=always` accepts changes.
//!
//! A recorded run is its `--format json`, with only the first anomaly of each checker, and without proofs.

use std::path::Path;

use serde::de::DeserializeOwned;
use serde_json::{Value as Json, json};

use super::output::{Block, OutputDetail};
use super::regression;
use super::run_result::RunResult;
use super::search::result::{SearchOutlook, SearchResult};
use crate::campaign::engine::RunOutput;
use crate::campaign::fix_verdict::FixVerdict;
use crate::campaign::search::{SearchReport, SearchSummary};
use crate::program::terminal::wrap_lines;
use crate::record;
use crate::run::RunOutcome;

fn read<T: DeserializeOwned>(name: &str) -> T {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/recorded");
    record::read_json(&folder.join(format!("{name}.json"))).unwrap()
}

fn render(block: &Block) -> String {
    let text = anstream::adapter::strip_str(&block.0.join("\n")).to_string();
    wrap_lines(text, 100)
}

#[test]
fn runs() {
    for name in [
        "demo-pass",
        "demo-bug",
        "pass-with-gaps",
        "lost-write",
        "double-hold",
        "exit",
        "status-500",
        "broken-setup",
    ] {
        let run = RunOutcome::from(read::<RunOutput>(name));
        let text = render(&RunResult::of(&run, OutputDetail::Brief).describe());
        assert!(
            text.lines().count() <= 24,
            "this does not fit on a screen:\n{text}"
        );
        insta::assert_snapshot!(name, text);
    }
}

#[test]
fn verbose() {
    let run = RunOutcome::from(read::<RunOutput>("lost-write"));
    insta::assert_snapshot!(render(&RunResult::of(&run, OutputDetail::Full).describe()));
}

fn render_search(summary: Json) -> String {
    let summary: SearchSummary = serde_json::from_value(summary).unwrap();
    let gaps = summary.gaps(&[&summary]);
    let (class, reason) = summary.result_with(&gaps);
    let result = SearchResult {
        report: &SearchReport {
            suite: "suite.yaml",
            class,
            reason,
            summary: &summary,
            gaps,
        },
        outlook: SearchOutlook {
            properties: ["linearizable"].into(),
            novelty: 0.25,
            ..SearchOutlook::default()
        },
        file: "results/runs/search-suite.html".into(),
        keeps_going: false,
        next_step: None,
        detail: OutputDetail::Brief,
    };
    render(&result.describe())
}

#[test]
fn search() {
    insta::assert_snapshot!(render_search(read("search")));
}

#[test]
fn a_fault_of_only_undecided_runs_counts_as_untested() {
    let mut summary: Json = read("search");
    summary["tally"]["faults"]["lose-unsynced"] = json!({ "nodes": 3 });
    summary["gaps"]["kv"]["of_runs"]["faults"]["lose-unsynced"] = 0.into();
    let text = render_search(summary);
    assert!(text.contains("faults     slow-cpu, pause\n"), "{text}");
    assert!(
        text.contains("2 of 3 kinds") && text.contains("may close 1 gap"),
        "{text}"
    );
}

#[test]
fn fixed() {
    let verdict: FixVerdict = read("fixed");
    let mut block = regression::describe_verdict(&verdict);
    block.add_next_step(&regression::next_step(&verdict, "suite.yaml").unwrap());
    insta::assert_snapshot!(render(&block));
}
