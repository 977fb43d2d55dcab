//! Reports of empty, violating, large and hostile runs.

use std::io::Read as _;

use crate::pages::{HOSTILE, anomaly, history, info, messages, page, page_with, verdict};
use base64::Engine as _;
use serde_json::{Value as Json, json};
use tribunal_results::history::journal;
use tribunal_results::report::{junit, markdown};
use tribunal_results::verdict::held::PermitUsage;
use tribunal_results::verdict::refuted::RefutedOrder;
use tribunal_results::{Anomaly, History, ResultClass, RunVerdict, Verdict};

/// Extracts the data that a page embeds, as its script does.
fn embedded(page: &str) -> Json {
    let (_, after) = page.split_once("id=\"data\">").unwrap();
    let (base64, _) = after.split_once('<').unwrap();
    let bytes = base64::engine::general_purpose::STANDARD
        .decode(base64)
        .unwrap();
    let mut text = String::new();
    flate2::read::GzDecoder::new(&bytes[..])
        .read_to_string(&mut text)
        .unwrap();
    serde_json::from_str(&text).unwrap()
}

/// The page up to where drawings are repeated for phones.
fn wide(page: &str) -> &str {
    page.split("class=\"calls narrow\"").next().unwrap()
}

#[test]
fn the_page_of_an_empty_history_says_that_nothing_happened() {
    let info = info(ResultClass::Insufficient, "");
    let verdict = verdict(ResultClass::Insufficient, "", vec![]);
    let page = page(&History::default(), &info, &verdict, "");
    assert!(page.contains("No operation was invoked."));
    assert!(page.contains("This run had no faults."));
    assert!(!page.contains("id=\"contradictions\""));
    assert_eq!(embedded(&page)["calls"]["index"], json!([]));
}

#[test]
fn the_page_of_a_violation_draws_its_calls_without_scripts() {
    let history = history(9, "");
    let info = info(ResultClass::Violation, "");
    let found = vec![anomaly("", vec![3, 7, 999])];
    let verdict = verdict(ResultClass::Violation, "", found);
    let page = page(&history, &info, &verdict, "");
    assert!(page.contains("p1 read an old value"));
    assert!(page.contains("id=\"contradiction-1\""));
    assert!(page.contains("<rect class=\"bar ok\""));
    assert!(page.contains("<rect class=\"bar info\""));
    assert!(page.contains(&format!("write &#34;&#34; = {}", i64::MAX)));
    assert!(page.contains("19 more were counted but are not listed."));
}

#[test]
fn the_object_of_a_contradiction_has_its_history_below() {
    let info = info(ResultClass::Violation, "");
    let verdict = verdict(ResultClass::Violation, "k", vec![anomaly("k", vec![3, 7])]);
    let page = page(&history(9, "k"), &info, &verdict, "");
    let strip = page.split_once("<details class=\"object\">").unwrap().1;
    let strip = strip.split_once("</details>").unwrap().0;
    let bars = strip.matches("<rect class=\"bar").count();
    let title = format!("{} of 9 operations on <code>k</code>", bars / 2);
    assert!(strip.contains(&title), "{strip}");
    // In two layouts.
    assert!(bars > 2 * 2, "{bars}");
    assert_eq!(strip.matches("class=\"framed\"").count(), 2 * 2);
}

/// Three reads see the value of a write that times out long after a later read has missed it. Many
/// calls fail in between.
fn lost_write() -> (History, Anomaly) {
    let mut calls = vec![(1, 2, "write", 5, "ok"), (3, 900, "write", 7, "info")];
    calls.extend([10, 20, 30].map(|time| (time, time + 1, "read", 7, "ok")));
    calls.extend((20..60).map(|n| (2 * n, 2 * n + 1, "write", n, "fail")));
    calls.push((200, 201, "read", 5, "ok"));
    let events = calls.into_iter().flat_map(|(start, end, f, value, outcome)| {
        [(start, "invoke"), (end, outcome)].map(|(time, kind)| {
            let value = (f == "write" || kind == "ok").then_some(value);
            let event = serde_json::json!({
                "time": time * 1_000_000, "process": start, "type": kind, "f": f, "key": "k", "value": value,
            });
            (time, event)
        })
    });
    let mut text = r#"{"format":"tribunal-history","version":2,"nodes":["n1"]}"#.to_owned();
    for (index, mut event) in std::collections::BTreeMap::from_iter(events)
        .into_values()
        .enumerate()
    {
        event["index"] = index.into();
        text += &format!("\n{event}");
    }
    let journal = journal::read(text.as_bytes());
    let lost = Anomaly {
        span: (1_000_000, 900_000_000),
        ..anomaly("k", vec![0, 2, 3, 89])
    };
    (journal.unwrap().history, lost)
}

#[test]
fn the_history_of_an_object_prefers_the_reads_of_a_lost_value_to_failed_calls() {
    let (history, lost) = lost_write();
    let verdict = verdict(ResultClass::Violation, "k", vec![lost]);
    let page = page(&history, &info(ResultClass::Violation, ""), &verdict, "");
    let strip = page.split_once("<details class=\"object\">").unwrap().1;
    let wide = strip.split_once("</svg>").unwrap().0;
    assert!(wide.contains(" of 46 operations"), "{wide}");
    assert_eq!(wide.matches("<title>read k → 7").count(), 3, "{wide}");
}

#[test]
fn an_anomaly_shows_at_its_last_answer_however_late_a_call_is_abandoned() {
    let (history, lost) = lost_write();
    assert_eq!(lost.shown_at(&history), 201_000_000);
    let unanswered = Anomaly {
        calls: vec![2],
        ..lost
    };
    assert_eq!(unanswered.shown_at(&history), 900_000_000);
}

#[test]
fn every_kind_of_contradiction_is_open_before_a_second_of_the_same() {
    let named = |name: &str, calls| {
        let mut anomaly = anomaly("", calls);
        name.clone_into(&mut anomaly.name);
        anomaly
    };
    let mut found: Vec<Anomaly> = (0..20).map(|_| named("internal", vec![3, 7])).collect();
    found.extend(["G1a", "G1b", "G-single"].map(|name| named(name, vec![3, 9])));
    let told = Verdict::invalid("list-append", found, 23);
    let names: Vec<&str> = told.anomalies.iter().map(|it| it.name.as_str()).collect();
    assert_eq!(
        names[..5],
        ["internal", "G1a", "G1b", "G-single", "internal"]
    );
    let info = info(ResultClass::Violation, "");
    let mut verdict = verdict(ResultClass::Violation, "", Vec::new());
    verdict.verdicts = vec![told];
    let page = page(&history(9, ""), &info, &verdict, "");
    let (open, more) = page.split_once("<details class=\"more\">").unwrap();
    assert!(
        ["G1a", "G1b", "G-single"]
            .iter()
            .all(|name| open.contains(name))
    );
    assert!(more.contains("<code>internal</code>") && !more.contains("<code>G1a</code>"));
}

#[test]
fn page_shows_a_contradiction_once_and_names_all_its_checkers() {
    let info = info(ResultClass::Violation, "");
    let mut verdict = verdict(ResultClass::Violation, "", vec![anomaly("", vec![3, 7])]);
    let mut found = vec![anomaly("", vec![3, 7]), anomaly("", vec![3, 9])];
    found[0].name = "backwards".into();
    verdict.verdicts[0].anomalies_total = 1;
    let other = Verdict::invalid("monotonic-reads", found, 2);
    verdict.verdicts.push(other);
    let page = page(&history(9, ""), &info, &verdict, "");
    assert_eq!(page.matches("<article class=\"contradiction\"").count(), 2);
    let both =
        "<code>linearizable</code>, <code>monotonic-reads</code> (as <code>backwards</code>)";
    assert!(page.contains(both));
    assert!(page.contains("Anomalies <b>2</b>"));
    assert_eq!(embedded(&page)["anomalies"].as_array().unwrap().len(), 2);
}

#[test]
fn the_page_draws_the_orders_that_the_verdict_refuted() {
    let history = history(9, "");
    let info = info(ResultClass::Violation, "");
    let found = || vec![anomaly("", vec![]), anomaly("", vec![3, 9])];
    let mut verdict = verdict(ResultClass::Violation, "", found());
    let drawn = |verdict: &RunVerdict| {
        let page = page(&history, &info, verdict, "");
        let (_, second) = page.split_once("id=\"contradiction-2\"").unwrap();
        let orders = second.split_once("class=\"orders\"");
        assert!(!page.contains("refuted-orders"));
        orders.map(|(_, orders)| orders.split_once("</ol>").unwrap().0.to_owned())
    };
    // An earlier release stored none.
    assert_eq!(drawn(&verdict), None);
    let refuted = RefutedOrder {
        calls: vec![3, 9],
        why: "it would have <read> 6".into(),
    };
    verdict.verdicts[0].anomalies[1].refuted_orders = vec![refuted];
    let orders = drawn(&verdict).unwrap();
    assert!(orders.contains("✗ p1 write"), "{orders}");
    assert!(
        !orders.contains("<read>") && orders.contains("read"),
        "{orders}"
    );
    // Invalid orders, and orders of another history, are omitted.
    for other in [
        json!([[], [{"calls": [4], "why": ""}]]),
        json!({"a": 1}),
        json!([3, 4]),
    ] {
        let stored = with_stored_figure(&verdict, "refuted-orders", other);
        assert_eq!(drawn(&stored), None);
    }
}

/// The verdict as it is read from a file in which its first checker has this figure.
fn with_stored_figure(verdict: &RunVerdict, name: &str, figure: Json) -> RunVerdict {
    let mut stored = json!(verdict);
    stored["verdicts"][0]["figures"][name] = figure;
    serde_json::from_value(stored).unwrap()
}

#[test]
fn the_page_draws_the_cycle_that_the_verdict_noted_and_no_other() {
    let history = history(9, "");
    let info = info(ResultClass::Violation, "");
    let found = anomaly("", vec![3, 5]);
    let name = found.name.clone();
    let verdict = verdict(ResultClass::Violation, "", vec![found]);
    let drawn = |verdict: &RunVerdict| {
        let page = page(&history, &info, verdict, "");
        assert!(!page.contains("cycles <b>"));
        ["<a class=\"node", "<tspan class=\"tie\">"].map(|shape| page.matches(shape).count())
    };
    // An earlier release stored none.
    assert_eq!(drawn(&verdict), [0, 0]);
    let note = |calls: Json, edges: &[(u64, u64)]| {
        let edge = |(from, to): &(u64, u64)| json!({"from": from, "to": to, "kind": "wr", "key": "<x>", "values": [5]});
        let edges: Vec<Json> = edges.iter().map(edge).collect();
        let cycles = json!([{"name": name, "calls": calls, "edges": edges}]);
        drawn(&with_stored_figure(&verdict, "cycles", cycles))
    };
    // In each of two layouts.
    assert_eq!(note(json!([3, 5]), &[(3, 5), (5, 3)]), [4, 4]);
    // Cycles of another anomaly or history, and open ones, are not drawn.
    assert_eq!(note(json!([3, 7]), &[(3, 5), (5, 3)]), [0, 0]);
    assert_eq!(note(json!([3, 5]), &[(3, 5), (5, 7)]), [0, 0]);
    assert_eq!(note(json!([3, 5]), &[(3, 4), (4, 3)]), [0, 0]);
    assert_eq!(note(json!("?"), &[]), [0, 0]);
}

#[test]
fn the_page_draws_how_long_clients_held_a_lock() {
    let history = history(9, "");
    let info = info(ResultClass::Violation, "");
    let mut verdict = verdict(ResultClass::Violation, "", vec![anomaly("", vec![3, 9])]);
    let shapes = |verdict: &RunVerdict| {
        let page = page(&history, &info, verdict, "");
        assert!(!page.contains("&quot;held&quot;"));
        ["class=\"asked\"", "class=\"both\""].map(|shape| wide(&page).matches(shape).count())
    };
    assert_eq!(shapes(&verdict), [0, 0]);
    verdict.verdicts[0].held = [(3, (10, 50)), (9, (30, 90))].into();
    assert_eq!(shapes(&verdict), [2, 1]);
    // They held it one after the other.
    verdict.verdicts[0].held = [(3, (10, 20)), (9, (30, 90))].into();
    assert_eq!(shapes(&verdict), [2, 0]);
}

#[test]
fn the_page_draws_how_many_permits_were_held() {
    let info = info(ResultClass::Violation, "");
    let mut verdict = verdict(ResultClass::Violation, "", vec![anomaly("", vec![3, 9])]);
    verdict.verdicts[0].held = [(3, (10, 50)), (9, (30, 90))].into();
    let steps = |last: u64| PermitUsage {
        limit: 3,
        steps: [(9, vec![(10, 2), (30, 4), (50, last), (90, 0)])].into(),
    };
    let mut drawn = |last: u64| {
        verdict.verdicts[0].permits = steps(last);
        let page = page(&history(9, ""), &info, &verdict, "");
        assert!(!page.contains("permits-held"));
        let page = wide(&page);
        let both = page.split("class=\"both\"").nth(1).unwrap();
        let width = both.split("width=\"").nth(1).unwrap();
        let width: f64 = width.split('"').next().unwrap().parse().unwrap();
        let too_many = page.matches("class=\"held wrong\"").count();
        (page.matches("class=\"permits\"").count(), too_many, width)
    };
    let ((line, too_many, until_50), (_, still, until_90)) = (drawn(2), drawn(4));
    assert_eq!((line, too_many, still), (1, 1, 2));
    assert!(until_50 < until_90);
}

#[test]
fn the_page_shows_when_the_machine_stalled_and_no_fault_without_effect() {
    let drawn = |bit: bool, stalled: bool| {
        let fault = |phase: &str| json!({"id": 0, "nodes": ["n1"], "phase": phase, "what": "pause n1", "bit": bit});
        let mut events = vec![
            (json!("nemesis"), "invoke", "pause", fault("inject")),
            (json!("nemesis"), "info", "pause", fault("injected")),
            (json!(1), "invoke", "read", json!(null)),
            (json!(1), "ok", "read", json!(5)),
            (json!("nemesis"), "invoke", "pause", fault("heal")),
            (json!("nemesis"), "info", "pause", fault("healed")),
        ];
        let still = json!({"what": "disk", "lasted": 3_000});
        events.extend(stalled.then_some((json!("nemesis"), "info", "machine", still)));
        let header = json!({"format": "tribunal-history", "version": 2, "nodes": ["n1"]});
        let mut lines = format!("{header}\n");
        for (index, (process, kind, f, value)) in events.into_iter().enumerate() {
            let mut line = json!({"index": index, "time": index * 1_000, "process": process, "type": kind, "f": f, "value": value});
            if f == "read" {
                line["key"] = json!("x");
            }
            lines += &format!("{line}\n");
        }
        let history = journal::read(lines.as_bytes()).unwrap().history;
        let verdict = verdict(ResultClass::Violation, "", vec![anomaly("", vec![2])]);
        let page = page(&history, &info(ResultClass::Violation, ""), &verdict, "");
        let bands = wide(&page).matches("class=\"band\"").count();
        let legend = page.contains("machine stalled</li>");
        (bands, legend, embedded(&page)["stalls"].clone())
    };
    assert_eq!(drawn(true, false), (1, false, json!([])));
    let stall = json!([{"from": 3_000, "to": 6_000, "what": "disk"}]);
    assert_eq!(drawn(false, true), (0, true, stall));
}

#[test]
fn every_report_shows_the_candidate_faults_however_many_facts_precede_them() {
    let mut found = anomaly("", vec![3, 5]);
    found.facts = vec!["A fact.".into(); 30];
    found
        .facts
        .extend(["Candidate faults:", "kill n7"].map(String::from));
    let info = info(ResultClass::Violation, "");
    let verdict = verdict(ResultClass::Violation, "", vec![found]);
    let runs = [(&info, &verdict)];
    assert!(junit::render(&runs).unwrap().contains("kill n7"));
    assert!(markdown::render(&runs).contains("\n    - kill n7\n"));
    let page = page(&history(9, ""), &info, &verdict, "");
    let (_, below_drawing) = page.split_once("<svg class=\"calls").unwrap();
    assert!(below_drawing.contains("<li>kill n7</li>"));
}

#[test]
fn page_makes_no_network_requests() {
    let info = info(ResultClass::Pass, "");
    let page = page(
        &history(9, ""),
        &info,
        &verdict(ResultClass::Pass, "", vec![]),
        "",
    );
    assert!(page.contains("default-src 'none'"));
    for outside in ["http://", "https://", "src=", "@import", "url(", "fetch("] {
        let allowed = page.matches("url(#hatch-").count() + page.matches("-src '").count();
        let found = page.matches(outside).count();
        assert!(
            found == 0 || outside == "url(" && found <= allowed,
            "{outside}"
        );
    }
}

#[test]
fn hostile_text_stays_text() {
    let history = history(9, HOSTILE);
    let info = info(ResultClass::Violation, HOSTILE);
    let found = vec![anomaly(HOSTILE, vec![3, 5, 7])];
    let verdict = verdict(ResultClass::Violation, HOSTILE, found);
    let journal = messages(HOSTILE);
    let page = page_with(&history, Some(&journal), &info, &verdict, HOSTILE);
    assert!(page.contains("class=\"message lost\""));
    assert_eq!(page.matches("<script").count(), 2);
    assert_eq!(page.matches("</script").count(), 2);
    assert!(!page.contains("<b>\u{20}\u{0}"));
    assert!(page.contains("&#60;script&#62;alert(1)"));
    let texts = embedded(&page)["texts"].to_string();
    assert!(texts.contains("alert(1)"));
}

#[test]
fn ten_thousand_operations_are_all_embedded_exactly() {
    let history = history(10_000, "k");
    let info = info(ResultClass::Pass, "k");
    let page = page(
        &history,
        &info,
        &verdict(ResultClass::Pass, "k", vec![]),
        "k",
    );
    assert!(page.len() < 1_000_000, "{}", page.len());
    let data = embedded(&page);
    let asked = data["calls"]["asked"].as_array().unwrap();
    assert_eq!(asked.len(), 10_000);
    let last = asked[9_999].as_u64().unwrap() as usize;
    let value = i64::MAX - 9_999;
    assert_eq!(data["texts"][last], json!(format!("write k = {value}")));
    let outcomes = data["calls"]["outcome"].as_array().unwrap();
    assert_eq!(outcomes[..3], [json!(0), json!(1), json!(2)]);
}

#[test]
#[ignore = "long: a large history"]
fn a_page_is_bounded_and_says_so_whatever_the_history() {
    let text: String = (0..60_000_u32)
        .filter_map(|n| char::from_u32(n % 5_000 + 700))
        .collect();
    let history = history(210_000, "k");
    let info = info(ResultClass::Violation, &text);
    let mut found = vec![anomaly(&text, (3..2_000).step_by(2).collect()); 40];
    found[0].facts = vec![text.clone(); 100];
    let verdict = verdict(ResultClass::Violation, &text, found);
    let page = page(&history, &info, &verdict, &text);
    assert!(page.len() < 5_000_000, "{}", page.len());
    assert!(page.contains("an even sample of the rest"));
    let data = embedded(&page);
    let index = data["calls"]["index"].as_array().unwrap();
    // The operations of the contradiction come first, and all of them are there.
    let first: Vec<u64> = index
        .iter()
        .take(900)
        .map(|n| n.as_u64().unwrap())
        .collect();
    assert_eq!(first[0], 3);
    assert!(first[1..].iter().all(|difference| *difference == 2));
}

#[test]
fn junit_is_well_formed_and_distinguishes_result_classes() {
    use quick_junit::{NonSuccessKind, TestCaseStatus};
    let classes = ResultClass::BY_WEIGHT;
    let infos = classes.map(|class| info(class, HOSTILE));
    let verdicts = classes.map(|class| verdict(class, HOSTILE, vec![anomaly(HOSTILE, vec![])]));
    let runs: Vec<_> = infos.iter().zip(&verdicts).collect();
    let xml = junit::render(&runs).unwrap();
    let read = quick_junit::Report::deserialize_from_str(&xml).unwrap();
    assert_eq!((read.tests, read.failures, read.errors), (7, 4, 2));
    for (case, class) in read.test_suites[0].test_cases.iter().zip(classes) {
        match (&case.status, class) {
            (TestCaseStatus::Success { .. }, ResultClass::Pass) => {}
            (TestCaseStatus::NonSuccess { kind, ty, .. }, _) => {
                assert_eq!(ty.as_ref().unwrap().as_str(), class.name());
                let ours = [ResultClass::HarnessError, ResultClass::Interrupted];
                assert_eq!(*kind == NonSuccessKind::Error, ours.contains(&class));
            }
            other => panic!("{other:?}"),
        }
        let told = case.system_out.as_ref().unwrap().as_str();
        assert!(told.starts_with("seed: 42\nbundle: /runs/"), "{told}");
    }
    assert!(junit::render(&[]).unwrap().contains("tests=\"0\""));
}

#[test]
fn markdown_is_bounded_and_counts_what_it_leaves_out() {
    let long = HOSTILE.repeat(200);
    let info = info(ResultClass::Violation, &long);
    let verdict = verdict(ResultClass::Violation, &long, vec![anomaly(&long, vec![])]);
    let runs = vec![(&info, &verdict); 10_000];
    let text = markdown::render(&runs);
    assert!(text.len() < 200_000, "{}", text.len());
    assert!(text.contains("## Tribunal: 10000 violation"));
    assert!(text.contains(" more runs that did not pass"));
    assert!(text.contains(" more runs\n"));
    // Text in a code span is literal.
    let spans = [
        "- replay: `",
        "- reproduce: `",
        "- bundle: `",
        "- signature: `",
    ];
    let quoted = text
        .lines()
        .filter(|line| !spans.iter().any(|span| line.starts_with(span)));
    assert!(quoted.clone().count() > 100);
    assert!(quoted.into_iter().all(|line| !line.contains("<script>")));
}

#[test]
#[ignore = "slow"]
fn a_run_with_ten_thousand_violations_fits_everywhere() {
    let long = HOSTILE.repeat(100);
    let all = vec![anomaly(&long, vec![3, 7]); 10_000];
    let (info, history) = (info(ResultClass::Violation, ""), history(30, ""));
    let mut found = verdict(ResultClass::Violation, "", all.clone());
    // List all anomalies, which no real checker does.
    found.verdicts[0].anomalies = all.into_iter().map(Into::into).collect();
    found.verdicts[0].anomalies_total = 10_000;
    let runs = vec![(&info, &found); 50];
    let text = markdown::render(&runs);
    assert!(text.len() < 200_000, "{}", text.len());
    assert_eq!(text.matches("- and 9,999 more violations").count(), 50);
    assert!(markdown::render(&runs[..1]).len() < 5_000);
    assert!(junit::render(&runs[..1]).unwrap().len() < 100_000);
    assert!(page(&history, &info, &found, "").len() < 5_000_000);
}

#[test]
fn markdown_names_what_failed_and_how_to_repeat_it() {
    let (bad, good) = (
        info(ResultClass::Violation, ""),
        info(ResultClass::Pass, ""),
    );
    let found = verdict(ResultClass::Violation, "", vec![anomaly("", vec![])]);
    let fine = verdict(ResultClass::Pass, "", vec![]);
    let text = markdown::render(&[(&bad, &found), (&good, &fine)]);
    assert!(text.starts_with("## Tribunal: 1 violation, 1 pass\n"));
    assert_eq!(text.matches("\n### ").count(), 1);
    assert!(text.contains("- **stale-read**: p1 read an old value"));
    assert!(text.contains("- reproduce: ` tribunal run --seed 42  `"));
    assert_eq!(markdown::render(&[]), "## Tribunal: no runs\n\n");
}

#[test]
fn equal_crashes_of_several_nodes_are_one_card() {
    use tribunal_results::verdict::symptom::SymptomDetail;
    let exits = [("n1", "bad log"), ("n2", "bad log"), ("n3", "no memory")].map(|(node, error)| {
        let mut exit = anomaly("", Vec::new());
        exit.sentence = format!("{node} exited\nlogged error: {error}");
        (
            exit,
            Some(SymptomDetail::Exit {
                node: node.into(),
                message: String::new(),
            }),
        )
    });
    let mut verdict = verdict(ResultClass::Violation, "", Vec::new());
    verdict.verdicts = vec![Verdict::with_symptoms("crash-log", exits.into(), 3)];
    let page = page(
        &history(9, ""),
        &info(ResultClass::Violation, ""),
        &verdict,
        "",
    );
    assert_eq!(page.matches("<article").count(), 2);
    assert!(page.contains("id=\"contradiction-2\">n2 exited") && !page.contains("were counted"));
}
