//! Opens reports in headless Chromium, and checks that they render, respond to keys and make no
//! network requests.

use crate::devtools::{self, Browser};
use crate::pages::{HOSTILE, anomaly, history, info, messages, page, page_with, verdict};
use serde_json::json;
use std::collections::BTreeMap;
use tribunal_results::history::journal;
use tribunal_results::report::{RunReport, TimedLog, html};
use tribunal_results::verdict::cycle::{Cycle, DependencyEdge, Kind};
use tribunal_results::{Anomaly, History, ResultClass, RunVerdict};

/// The page of a run in which every text from a node or client is hostile.
fn hostile_page() -> String {
    let found = vec![anomaly(HOSTILE, vec![3, 7]), anomaly(HOSTILE, vec![9, 11])];
    page_with(
        &history(60, HOSTILE),
        Some(&messages(HOSTILE)),
        &info(ResultClass::Violation, HOSTILE),
        &verdict(ResultClass::Violation, HOSTILE, found),
        HOSTILE,
    )
}

/// A page with the given number of operations on `k`, and two anomalies near the start.
fn plain_page(operations: u64) -> String {
    let found = vec![anomaly("", vec![3, 7]), anomaly("", vec![9, 11])];
    let verdict = verdict(ResultClass::Violation, "", found);
    page(
        &history(operations, "k"),
        &info(ResultClass::Violation, ""),
        &verdict,
        "k",
    )
}

/// A verdict on [`history`] with cycles of the given lengths among its first transactions.
fn cyclic(text: &str, lengths: &[u64]) -> RunVerdict {
    let calls = |length| (0..length).map(|n| 3 + 2 * n);
    let found = lengths.iter().map(|n| anomaly(text, calls(*n).collect()));
    let mut verdict = verdict(ResultClass::Violation, text, found.collect());
    let edges = |length| {
        let kinds = [Kind::Wr, Kind::Rw, Kind::Ww, Kind::Realtime, Kind::Process];
        let edge = move |(from, kind): (u64, Kind)| DependencyEdge {
            from,
            to: if from == 1 + 2 * length { 3 } else { from + 2 },
            kind,
            key: Some(text.into()),
            values: vec![None, Some(5.into())],
        };
        let edges = calls(length).zip(kinds.into_iter().cycle());
        edges.map(edge).collect::<Vec<DependencyEdge>>()
    };
    let mut checked = verdict.verdicts.remove(0);
    let listed = checked.anomalies.iter().zip(lengths);
    let cycles = listed.map(|(anomaly, n)| Cycle::of(anomaly, edges(*n)));
    checked.cycles = cycles.collect();
    verdict.verdicts.push(checked);
    verdict
}

/// Finds the drawn texts that overlap each other, or overflow their box or drawing.
const COLLISIONS: &str = "(() => {
    for (const fold of document.querySelectorAll('.contradiction details')) fold.open = true;
    const seen = (e) => e.getBoundingClientRect();
    const all = [...document.querySelectorAll('.contradiction svg')].filter((svg) => seen(svg).width);
    const out = (a, b) => a.left < b.left - 1 || a.right > b.right + 1 || a.top < b.top - 1 || a.bottom > b.bottom + 1;
    const found = [all.length ? 'none' : 'nothing drawn'];
    for (const svg of all) {
        const texts = [...svg.querySelectorAll('text')].filter((text) => text.textContent.trim());
        texts.forEach((text, at) => {
            const a = seen(text), box = text.closest('.node')?.querySelector('rect');
            if (out(a, seen(box ?? svg))) found.push(`outside: ${text.textContent}`);
            for (const other of texts.slice(at + 1)) {
                const b = seen(other);
                const x = Math.min(a.right, b.right) - Math.max(a.left, b.left);
                const y = Math.min(a.bottom, b.bottom) - Math.max(a.top, b.top);
                if (x > 1 && y > 3) found.push(`${text.textContent} over ${other.textContent}`);
            }
        });
    }
    return found;
})()";

/// The visible time range of the timeline in nanoseconds, parsed from its link.
const SHOWN: &str = "document.getElementById('where').hash.slice(3).split('..').map(parseFloat)";

#[test]
#[ignore = "needs Chromium"]
fn every_section_is_drawn_and_hostile_text_is_inert() {
    let program = devtools::program();
    let mut browser = Browser::start(&program);
    browser.open(&hostile_page(), "");
    let sections = browser.run(
        "[...document.querySelectorAll('main > section')]
            .filter((s) => s.getBoundingClientRect().height > 60).map((s) => s.id)",
    );
    let expected = [
        "contradictions",
        "summary",
        "timeline",
        "messages",
        "performance",
        "faults",
        "nodes",
        "evidence",
        "reproduce",
    ];
    assert_eq!(sections, json!(expected));
    for canvas in ["overview", "lanes", "passages", "latency", "throughput"] {
        let colours = browser.run(&format!(
            "(async () => {{
                const canvas = document.getElementById('{canvas}');
                canvas.scrollIntoView();
                await new Promise((done) => setTimeout(() => requestAnimationFrame(done), 50));
                const {{ width, height }} = canvas;
                const pixels = canvas.getContext('2d').getImageData(0, 0, width, height).data;
                return new Set(new Uint32Array(pixels.buffer)).size;
            }})()"
        ));
        assert!(colours.as_u64().unwrap() > 5, "{canvas}: {colours} colours");
    }
    let drawn = browser.run(
        "[document.querySelectorAll('svg.exchange .message').length,
          document.querySelectorAll('#contradiction-1 > figure svg.calls.wide .bar').length,
          document.scripts.length]",
    );
    assert_eq!(drawn, json!([12, 2, 1]));
    assert_eq!(browser.complaints(), Vec::<String>::new());
}

#[test]
#[ignore = "needs Chromium"]
fn the_messages_of_any_time_can_be_seen_and_their_kinds_hidden() {
    let program = devtools::program();
    let mut browser = Browser::start(&program);
    let (info, verdict) = (
        info(ResultClass::Pass, "b"),
        verdict(ResultClass::Pass, "b", vec![]),
    );
    let page = page_with(
        &history(12, "b"),
        Some(&messages("b")),
        &info,
        &verdict,
        "b",
    );
    browser.open(&page, "#t=2us..8us");
    let choices =
        "[...document.querySelectorAll('#message-kinds label')].map((l) => l.innerText.trim())";
    assert_eq!(browser.run(choices), json!(["copyb 5", "message 1"]));
    // Sweep the pointer along the canvas, one lane above and one below the middle.
    let told = "(async () => {
        const canvas = document.getElementById('passages'), told = new Set();
        canvas.scrollIntoView();
        await new Promise((done) => setTimeout(() => requestAnimationFrame(done), 50));
        const { left, top, width, height } = canvas.getBoundingClientRect();
        for (let x = 100; x < width; x += 4) {
            const at = { clientX: left + x, clientY: top + height / 2 + 8, bubbles: true };
            canvas.dispatchEvent(new PointerEvent('pointermove', at));
            const tip = document.querySelector('.tip');
            if (!tip.hidden) told.add(tip.firstChild.textContent);
        }
        return [...told].sort();
    })()";
    assert_eq!(browser.run(told), json!(["copyb", "message"]));
    browser.run("document.querySelector('#message-kinds input').click()");
    assert_eq!(browser.run(told), json!(["message"]));
    assert_eq!(browser.complaints(), Vec::<String>::new());
}

#[test]
#[ignore = "needs Chromium"]
fn a_cycle_is_drawn_with_its_transactions_and_named_edges() {
    let program = devtools::program();
    let mut browser = Browser::start(&program);
    let lengths = [2, 3, 4, 5, 8, 11];
    for text in ["x", HOSTILE] {
        let (info, verdict) = (info(ResultClass::Violation, text), cyclic(text, &lengths));
        let page = page(&history(12, text), &info, &verdict, text);
        browser.open(&page, "");
        browser.run("document.querySelector('details.more').open = true");
        for (width, layout) in [(1440, "wide"), (390, "narrow")] {
            let size =
                json!({"width": width, "height": 900, "deviceScaleFactor": 1, "mobile": false});
            browser.call("Emulation.setDeviceMetricsOverride", size);
            let drawn = browser.run(&format!(
                "[...document.querySelectorAll('svg.cycle.{layout}')]
                    .filter((svg) => svg.getBoundingClientRect().width > 250)
                    .map((svg) => svg.querySelectorAll('.node').length)"
            ));
            assert_eq!(drawn, json!(lengths));
            assert_eq!(
                browser.run(COLLISIONS),
                json!(["none"]),
                "{text} at {width}"
            );
        }
        let named = "[...document.querySelectorAll('#contradiction-2 svg.narrow .edge text')]
            .map((text) => text.textContent)";
        if text == "x" {
            let expected = ["wr x nothing → 5", "rw x nothing → 5", "ww x nothing → 5"];
            assert_eq!(browser.run(named), json!(expected));
        }
        assert_eq!(browser.complaints(), Vec::<String>::new());
    }
}

/// A client that reads from one node after another, timed by a clock of the given resolution.
fn moving(reads: u64, tick: u64) -> History {
    let header = json!({"format": "tribunal-history", "version": 2, "nodes": ["n1", "n2"]});
    let mut lines = format!("{header}\n");
    for index in 0..2 * reads {
        let (kind, seen) = match index % 2 {
            0 => ("invoke", json!(null)),
            _ => ("ok", json!(1_000_000 + index)),
        };
        let line = json!({"index": index, "time": index / tick, "process": 4, "type": kind, "f": "read", "key": "account",
            "node": format!("n{}", 1 + index / 2 % 2), "value": seen});
        lines += &format!("{line}\n");
    }
    journal::read(lines.as_bytes()).unwrap().history
}

#[test]
#[ignore = "needs Chromium"]
fn no_label_covers_another_however_many_calls_there_are() {
    let program = devtools::program();
    let mut browser = Browser::start(&program);
    let info = info(ResultClass::Violation, "");
    for (reads, tick) in [(3, 1), (20, 1), (7, 4)] {
        let found = vec![anomaly("", (0..reads).map(|n| 2 * n).collect())];
        let verdict = verdict(ResultClass::Violation, "", found);
        browser.open(&page(&moving(reads, tick), &info, &verdict, ""), "");
        assert_eq!(browser.run(COLLISIONS), json!(["none"]), "{reads} reads");
        let labels = browser.run(
            "[...document.querySelectorAll('svg.calls.wide .label')].map((label) => label.textContent.trim())",
        );
        // Each label is complete, and names the node that was called.
        assert_eq!(labels.as_array().unwrap().len() as u64, reads);
        assert_eq!(labels[0], "n1: read account → 1000001");
        assert_eq!(labels[1], "n2: read account → 1000003");
        let lane = "document.querySelector('svg.calls .node').textContent";
        assert_eq!(browser.run(lane), "");
    }
}

#[test]
#[ignore = "needs Chromium"]
fn long_names_of_nodes_and_keys_cover_nothing() {
    let mut browser = Browser::start(&devtools::program());
    let info = info(ResultClass::Violation, "");
    let verdict = verdict(ResultClass::Violation, "", vec![anomaly("", vec![0, 2, 4])]);
    for (node, key) in [
        ("api.n1", "c1"),
        (
            "payment-gateway-worker.n12",
            "customers/eu-west/2026/account-balance",
        ),
        (
            "WWWWWWWWWWWWWWWWWWWWWWWWWWWWWWWWWWWWWWWW.n1",
            "键键键键键键键键键键键键键键键键键键键键键键",
        ),
    ] {
        let mut lines = format!(
            "{}\n",
            json!({"format": "tribunal-history", "version": 2, "nodes": [node]})
        );
        for index in 0..6 {
            let kind = ["invoke", "ok"][index % 2];
            let process = [3, 48, 12_345][index / 2];
            let line = json!({"index": index, "time": index * 1_000_000, "process": process, "type": kind,
                "f": "write", "key": key, "node": node, "value": index / 2});
            lines += &format!("{line}\n");
        }
        let history = journal::read(lines.as_bytes()).unwrap().history;
        for width in [1280, 390] {
            let screen =
                json!({"width": width, "height": 800, "deviceScaleFactor": 1, "mobile": false});
            browser.call("Emulation.setDeviceMetricsOverride", screen);
            browser.open(&page(&history, &info, &verdict, ""), "");
            assert_eq!(
                browser.run(COLLISIONS),
                json!(["none"]),
                "{node} at {width}"
            );
        }
    }
}

#[test]
#[ignore = "needs Chromium"]
fn lane_shows_every_process_number_of_its_client() {
    let program = devtools::program();
    let mut browser = Browser::start(&program);
    let mut info = info(ResultClass::Violation, "");
    info.clients = 1;
    let verdict = verdict(ResultClass::Violation, "", vec![anomaly("", vec![3, 9])]);
    // Every third operation is indeterminate, after which the client has a new process number.
    browser.open(&page(&history(4, "k"), &info, &verdict, "k"), "");
    browser.press("0");
    let drawn = browser.run(
        "(async () => {
            const drawn = [], draw = CanvasRenderingContext2D.prototype.fillText;
            CanvasRenderingContext2D.prototype.fillText = function (text, ...place) {
                drawn.push(text);
                draw.call(this, text, ...place);
            };
            document.getElementById('timeline').scrollIntoView();
            dispatchEvent(new Event('resize'));
            for (let frame = 0; frame < 3; frame++) await new Promise(requestAnimationFrame);
            return drawn;
        })()",
    );
    let drawn = drawn.as_array().unwrap();
    assert!(drawn.contains(&json!("p0 p1")), "{drawn:?}");
    let calls = drawn.iter().filter_map(|text| text.as_str());
    assert!(
        calls.clone().any(|text| text.starts_with("p1 write k = ")),
        "{drawn:?}"
    );
}

#[test]
#[ignore = "needs Chromium"]
fn the_last_answers_of_nodes_stand_below_the_object() {
    let program = devtools::program();
    let mut browser = Browser::start(&program);
    let info = info(ResultClass::Violation, "");
    let verdict = verdict(
        ResultClass::Violation,
        "",
        vec![anomaly("account", vec![0, 2])],
    );
    browser.open(&page(&moving(6, 1), &info, &verdict, ""), "");
    let answers = "[...document.querySelectorAll('.answers span')].map((it) => it.textContent)";
    assert_eq!(
        browser.run(answers),
        json!(["n1 1000009 at 0.000 s", "n2 1000011 at 0.000 s"])
    );
    assert_eq!(
        browser.run("document.querySelectorAll('.answers .differs').length"),
        2
    );
}

#[test]
#[ignore = "needs Chromium"]
fn the_contradiction_is_in_view_on_load() {
    let program = devtools::program();
    let mut browser = Browser::start(&program);
    browser.open(&plain_page(3_000), "");
    let top = browser.run("document.querySelector('#contradiction-1').getBoundingClientRect().top");
    assert!(top.as_f64().unwrap() < 900.0, "{top}");
    let width = "document.getElementById('lanes').width";
    // It spans 0 to 5 ms of 6 ms.
    let shown = browser.run(SHOWN);
    assert!(
        shown[0].as_f64().unwrap() <= 3e-6 && shown[1].as_f64().unwrap() >= 5e-3,
        "{shown}"
    );
    // Without an anomaly, the timeline is in view, and is drawn before any input.
    let (info, verdict) = (
        info(ResultClass::Pass, ""),
        verdict(ResultClass::Pass, "", vec![]),
    );
    browser.open(&page(&history(90, "k"), &info, &verdict, "k"), "");
    assert!(browser.run(width).as_u64().unwrap() > 900);
}

#[test]
#[ignore = "needs Chromium"]
fn the_timeline_fills_the_window_and_keeps_its_axis_and_legend_in_sight() {
    let program = devtools::program();
    let mut browser = Browser::start(&program);
    let verdict = verdict(ResultClass::Violation, "", vec![anomaly("", vec![3, 7])]);
    let mut info = info(ResultClass::Violation, "");
    info.clients = 50;
    browser.open(&page(&history(200, "k"), &info, &verdict, "k"), "");
    for (width, ratio) in [(1440, 1), (1920, 2)] {
        let size =
            json!({"width": width, "height": 500, "deviceScaleFactor": ratio, "mobile": false});
        browser.call("Emulation.setDeviceMetricsOverride", size);
        let seen = browser.run(
            "(async () => {
                const lanes = document.getElementById('lanes'), box = (id) => document.getElementById(id).getBoundingClientRect();
                scrollBy(0, box('lanes').top + 10);
                await new Promise((done) => setTimeout(() => requestAnimationFrame(() => requestAnimationFrame(done)), 50));
                return [document.documentElement.clientWidth - box('lanes').width, lanes.width / box('lanes').width, box('lanes').top < 0,
                    box('axis').top > 0 && box('axis').bottom < 150, box('legend').bottom <= innerHeight];
            })()",
        );
        // Only the page's margins and the frame remain.
        assert_eq!(seen, json!([58, ratio, true, true, true]));
    }
}

#[test]
#[ignore = "needs Chromium"]
fn flags_stand_at_the_ends_of_their_bars_and_merge_when_close() {
    let program = devtools::program();
    let mut browser = Browser::start(&program);
    browser.open(&plain_page(30), "");
    let placed = browser.run(
        "placeFlags([[100, 110], [300, 302], [304, 306], [308, 320], [500, 540]]
            .map(([x0, x1], n) => ({ numbers: [n + 1], x0, x1 })),
            { left: 100, right: 900 }, (name) => 10 + 5 * name.length)
            .map(({ name, x }) => [name, x])",
    );
    let expected = json!([["1", 110], ["2–4", 320], ["5", 540]]);
    assert_eq!(placed, expected);
    let names = "[[3], [1, 2, 3, 7], [1, 3, 5]].map(nameNumbers)";
    assert_eq!(browser.run(names), json!(["3", "1–3, 7", "1, 3, …"]));
}

#[test]
#[ignore = "needs Chromium"]
fn a_click_on_a_flag_shows_its_contradiction() {
    let program = devtools::program();
    let mut browser = Browser::start(&program);
    let found = [2, 20].map(|ms| Anomaly {
        span: (ms * 1_000_000, (ms + 1) * 1_000_000),
        ..anomaly("", vec![])
    });
    let verdict = verdict(ResultClass::Violation, "", found.into());
    let info = info(ResultClass::Violation, "");
    // It lasts 24 ms.
    browser.open(&page(&history(12_000, "k"), &info, &verdict, "k"), "");
    browser.press("0");
    let flag = browser.run(
        "(async () => {
            document.getElementById('timeline').scrollIntoView();
            // The scroll event fires in the next frame, and flags are drawn in a later one.
            for (let frame = 0; frame < 3; frame++) await new Promise(requestAnimationFrame);
            const { left, top, width } = document.getElementById('axis').getBoundingClientRect();
            return [left + GUTTER + (width - GUTTER - MARGIN) * 21 / 24, top + AXIS_ROW + 4];
        })()",
    );
    for kind in ["mousePressed", "mouseReleased"] {
        let event =
            json!({"type": kind, "x": flag[0], "y": flag[1], "button": "left", "clickCount": 1});
        browser.call("Input.dispatchMouseEvent", event);
    }
    browser.run("new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done)))");
    let from = browser.run(SHOWN)[0].as_f64().unwrap();
    assert!(from > 0.015, "{from}");
}

#[test]
#[ignore = "needs Chromium"]
fn logs_open_at_the_first_contradiction() {
    let program = devtools::program();
    let mut browser = Browser::start(&program);
    let mut info = info(ResultClass::Violation, "");
    info.started = "2026-03-01T09:30:00Z".into();
    let mut found = anomaly("", vec![3, 7]);
    found.span = (500_000_000, 600_000_000);
    let line = |ms: u32| format!("2026-03-01T09:30:00.{ms:03}Z line {ms}");
    let lines: Vec<_> = (0..300).map(|n| (None, line(3 * n))).collect();
    let logs = ["n1", "n2"].map(|node| TimedLog {
        node: node.into(),
        lines: lines.clone(),
    });
    let page = html::render(&RunReport {
        futures: &[],
        info: &info,
        verdict: &verdict(ResultClass::Violation, "", vec![found]),
        history: &history(9, ""),
        messages: None,
        logs: &logs,
        plan_yaml: "",
        colours: &BTreeMap::new(),
        cutting: &[],
    });
    browser.open(&page.unwrap(), "");
    // The second is closed at first.
    let seen = browser.run(
        "(async () => {
            const nodes = [...document.querySelectorAll('#nodes details')];
            nodes[1].open = true;
            await new Promise((done) => setTimeout(done, 100));
            return nodes.map((node) => {
                const [log, moment] = ['pre', '.moment'].map((part) => node.querySelector(part).getBoundingClientRect());
                return moment.top > log.top && moment.bottom < log.bottom;
            });
        })()",
    );
    assert_eq!(seen, json!([true, true]));
    let moment = "document.querySelector('.moment').textContent";
    assert_eq!(browser.run(moment), "anomaly 1 at 0.600 s");
}

#[test]
#[ignore = "needs Chromium"]
fn a_phone_shows_each_contradiction_whole() {
    let program = devtools::program();
    let mut browser = Browser::start(&program);
    browser.open(&plain_page(30), "");
    let size = json!({"width": 390, "height": 800, "deviceScaleFactor": 2, "mobile": true});
    browser.call("Emulation.setDeviceMetricsOverride", size);
    assert_eq!(browser.run(COLLISIONS), json!(["none"]));
    let cut = "[...document.querySelectorAll('figure')].map((f) => f.scrollWidth - f.clientWidth)";
    assert_eq!(browser.run(cut), json!([0, 0]));
}

#[test]
#[ignore = "needs Chromium"]
fn keyboard_and_url_fragments_navigate_the_page() {
    let program = devtools::program();
    let mut browser = Browser::start(&program);
    let page = plain_page(3_000);
    browser.open(&page, "#t=1ms..2ms");
    let width = "(([a, b]) => b - a)(".to_owned() + SHOWN + ")";
    let seen = |browser: &mut Browser| browser.run(&width).as_f64().unwrap();
    assert!((seen(&mut browser) - 1e-3).abs() < 1e-5);
    browser.press("+");
    assert!((seen(&mut browser) - 0.6e-3).abs() < 1e-5);
    browser.press("0");
    assert!(seen(&mut browser) > 5.9e-3);
    browser.press("n");
    let matches = "document.getElementById('matches').textContent";
    assert_eq!(browser.run(matches), "anomaly 2 of 2");
    browser.press("?");
    assert_eq!(browser.run("document.getElementById('help').open"), true);
    browser.run("document.getElementById('help').close()");
    browser.press("/");
    assert_eq!(browser.run("document.activeElement.id"), "filter");
    browser.run(
        "(async () => {
            const filter = document.getElementById('filter');
            filter.value = 'k fail';
            filter.dispatchEvent(new Event('input'));
            await new Promise((done) => setTimeout(done, 400));
        })()",
    );
    assert_eq!(browser.run(matches), "1,000 of 3,000");
    // The second operation has a number that a float cannot represent.
    browser.open(&page, "#op=5");
    let told = "document.getElementById('details').textContent";
    let told = browser.run(told).to_string();
    assert!(told.contains(&(i64::MAX - 1).to_string()), "{told}");
    let is_in_sight = browser.run(
        "(() => {
            document.getElementById('timeline').scrollIntoView();
            const box = document.getElementById('details').getBoundingClientRect();
            return box.top > 0 && box.bottom <= innerHeight;
        })()",
    );
    assert_eq!(is_in_sight, true, "the details are below the timeline");
    browser.open(&page, "#op=4");
    let told = browser
        .run("document.getElementById('details').textContent")
        .to_string();
    assert!(told.contains("does not contain operation"), "{told}");
    assert_eq!(browser.complaints(), Vec::<String>::new());
}

#[test]
#[ignore = "long: needs Chromium"]
fn a_hundred_thousand_operations_pan_smoothly() {
    let program = devtools::program();
    let mut browser = Browser::start(&program);
    browser.open(&plain_page(100_000), "#timeline");
    browser.press("0");
    browser.press("+");
    // Measure the page's own work per frame, and the time between frames.
    let measured = browser.run(
        "(async () => {
            focusTimeline();
            const work = [], apart = [], original = window.requestAnimationFrame;
            window.requestAnimationFrame = (draw) => original((time) => {
                const from = performance.now();
                draw(time);
                work.push(performance.now() - from);
            });
            let last = null;
            for (let n = 0; n < 120; n++) {
                const key = n % 40 < 20 ? 'ArrowRight' : 'ArrowLeft';
                dispatchEvent(new KeyboardEvent('keydown', { key, bubbles: true }));
                const time = await new Promise((done) => original(done));
                if (last !== null) apart.push(time - last);
                last = time;
            }
            window.requestAnimationFrame = original;
            const median = (list) => list.sort((a, b) => a - b)[list.length >> 1];
            return [work.length, median(work), median(apart)];
        })()",
    );
    eprintln!("frames drawn, median work and median distance in ms: {measured}");
    assert!(measured[0].as_u64().unwrap() >= 100, "{measured}");
    assert_eq!(browser.complaints(), Vec::<String>::new());
}

#[test]
#[ignore = "needs Chromium"]
fn printed_page_has_the_timeline_and_the_charts() {
    let program = devtools::program();
    let mut browser = Browser::start(&program);
    browser.open(&plain_page(200), "");
    browser.call("Emulation.setEmulatedMedia", json!({"media": "print"}));
    let drawn = browser.run(
        "(() => {
            const canvases = [...document.querySelectorAll('#timeline canvas, #charts canvas')].filter((canvas) => canvas.clientWidth > 0);
            const isDrawn = (canvas) => canvas.width > 0 && canvas.getContext('2d').getImageData(0, 0, canvas.width, canvas.height).data.some((value) => value > 0);
            const before = canvases.filter(isDrawn).length;
            dispatchEvent(new Event('beforeprint'));
            return [canvases.length > 3, before < canvases.length, canvases.every(isDrawn)];
        })()",
    );
    assert_eq!(drawn, json!([true, true, true]));
}
