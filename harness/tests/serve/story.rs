//! All pages about real runs state the same facts, and their links lead somewhere.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value as Json, json};

use super::project::Project;
use crate::common::{assert_output, text_of};
use crate::devtools::{self, Browser};

/// Whether the timeline of a report or of all operations is ready.
const DRAWN: &str = "document.getElementById('where')?.href";

/// A run that does not outlive a failed test.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

struct Reader<'a> {
    project: &'a Project,
    browser: Browser,
}

impl<'a> Reader<'a> {
    fn new(project: &'a Project) -> Self {
        let browser = Browser::start(&devtools::program());
        Self { project, browser }
    }

    fn open(&mut self, path: &str, condition: &str) {
        // A change of the fragment alone would not load the page again.
        let origin = self.project.site.origin();
        (self.browser).visit(&origin, "/style.css", "location.pathname === '/style.css'");
        let condition = format!("location.pathname !== '/style.css' && ({condition})");
        self.browser.visit(&origin, path, &condition);
    }

    fn text(&mut self, selector: &str) -> String {
        let script = format!("document.querySelector({selector:?}).textContent");
        self.browser.run(&script).as_str().unwrap().to_owned()
    }

    fn read(&mut self, path: &str, selector: &str) -> String {
        self.open(path, "true");
        self.text(selector)
    }

    /// How many operations a page finds with a filter, and how many it has.
    fn count_matches(&mut self, page: &str, filter: &str) -> (u64, u64) {
        let counted = "/^[\\d,]+ of/.test(document.getElementById('matches').textContent)";
        self.open(&format!("{page}#filter={filter}"), counted);
        let text = self.text("#matches").replace(',', "");
        let (found, total) = text.split_once(" of ").unwrap();
        (found.parse().unwrap(), total.parse().unwrap())
    }

    fn resize(&mut self, width: u64) {
        let size =
            json!({ "width": width, "height": 800, "deviceScaleFactor": 1, "mobile": false });
        self.browser
            .call("Emulation.setDeviceMetricsOverride", size);
    }

    /// Presses a key as a user would, so that the browser's own action follows.
    fn press(&mut self, key: &str, code: u64) {
        for kind in ["rawKeyDown", "keyUp"] {
            let event = json!({ "type": kind, "key": key, "windowsVirtualKeyCode": code });
            self.browser.call("Input.dispatchKeyEvent", event);
        }
    }

    /// Follows all links from the list, and returns the pages that it has reached. No page may be wider
    /// than a phone's screen.
    fn follow_all_links(&mut self) -> BTreeSet<String> {
        let (mut pending, mut seen) = (vec!["/".to_owned()], BTreeSet::new());
        while let Some(path) = pending.pop() {
            if !seen.insert(path.clone()) {
                continue;
            }
            let answer = self.project.site.get(&path);
            // A running server renames its temporary files at once.
            let is_renamed = answer.status == 404 && path.ends_with(".new");
            assert!(
                matches!(answer.status, 200 | 303) || is_renamed,
                "{path}: {}",
                answer.body
            );
            if is_renamed || answer.head.contains("text/plain") {
                continue;
            }
            self.open(&path, "true");
            self.resize(400);
            let page = self.browser.run(
                "(() => {
                    const links = [...document.querySelectorAll('a[href]')].map((it) => new URL(it.getAttribute('href'), location));
                    const isBroken = (url) => url.pathname === location.pathname && /^#[\\w-]+$/.test(url.hash)
                        && !document.getElementById(url.hash.slice(1));
                    return [links.map((url) => url.pathname + url.search), links.filter(isBroken).map(String),
                        document.documentElement.scrollWidth <= innerWidth];
                })()",
            );
            assert_eq!((&page[1], &page[2]), (&json!([]), &json!(true)), "{path}");
            pending.extend(serde_json::from_value::<Vec<String>>(page[0].clone()).unwrap());
        }
        seen
    }
}

/// The numbers of ok, failed and other calls in a run's history.
fn count_outcomes(run: &Path) -> [u64; 3] {
    let text = std::fs::read_to_string(run.join("history.jsonl")).unwrap();
    let events = text
        .lines()
        .filter_map(|line| serde_json::from_str::<Json>(line).ok());
    let events = Vec::from_iter(events.filter(|event| event["process"].is_u64()));
    let count = |kind: &str| events.iter().filter(|event| event["type"] == kind).count() as u64;
    let (ok, fail) = (count("ok"), count("fail"));
    [ok, fail, count("invoke") - ok - fail]
}

fn count_calls_on_first_key(run: &Path) -> u64 {
    let text = std::fs::read_to_string(run.join("history.jsonl")).unwrap();
    let calls = text
        .lines()
        .filter(|line| line.contains(r#""type":"invoke""#));
    calls.filter(|line| line.contains(r#""key":"k1-"#)).count() as u64
}

fn assert_totals(reader: &mut Reader<'_>, run: &Path, base: &Path) {
    let ([ok, fail, info], page) = (count_outcomes(run), reader.project.page_of(run));
    let summary = reader.read(&page, ".evidence").replace(',', "");
    assert!(
        summary.ends_with(&format!(" {ok} ok {fail} fail {info} info")),
        "{summary}"
    );
    let operations = format!("{page}/operations");
    assert_eq!(
        reader.count_matches(&operations, "ok"),
        (ok, ok + fail + info)
    );
    assert_eq!(
        reader.count_matches(&operations, "k1").0,
        count_calls_on_first_key(run)
    );
    reader.open(&compare(reader.project, run, base), "true");
    let cell = "[...document.querySelectorAll('tr')].find((row) => row.cells[1]?.textContent === 'ok').cells[3].firstChild.data";
    let cell = reader.browser.run(cell).as_str().unwrap().replace(',', "");
    assert_eq!(cell.trim(), ok.to_string());
}

fn compare(project: &Project, first: &Path, second: &Path) -> String {
    let [first, second] = [first, second].map(|run| project.page_of(run).replacen("/run/", "", 1));
    format!("/compare?run={first}&run={second}").replace('+', "%2B")
}

/// A passing run with a healed fault, and a run that loses writes in a kill while that fault is active.
fn pass_and_fail(project: &Project) -> [PathBuf; 2] {
    let delay = |hold| json!({ "at": "200ms", "hold": hold, "type": "delay", "by": "2ms", "clients": true });
    let settings = json!({ "nemesis": { "schedule": [delay("500ms")] }, "time": "3s" });
    let passed = project.run(&["run", "-v", &project.write_suite("s", "--fixed", settings)]);
    assert_output(&passed, 0, &["recovery after delay"]);
    let kills =
        (1..9).map(|n| json!({ "at": format!("{}ms", n * 1_500), "hold": "50ms", "type": "kill" }));
    let schedule = Vec::from_iter(std::iter::once(delay("50s")).chain(kills));
    let settings = json!({ "nemesis": { "schedule": schedule }, "time": "60s" });
    let suite = project.write_suite("s", "--lazy", settings);
    let failed = project.run(&["run", "-v", "--fail-fast", &suite]);
    assert_output(&failed, 1, &[]);
    assert!(
        text_of(&failed).contains("delay active"),
        "{}",
        text_of(&failed)
    );
    project.runs("s").try_into().unwrap()
}

#[test]
#[ignore = "needs Chromium"]
fn a_passing_and_a_failing_run_have_the_same_facts_on_all_pages() {
    let project = Project::new();
    let [passed, failed] = pass_and_fail(&project);
    let mut reader = Reader::new(&project);
    assert_totals(&mut reader, &passed, &passed);
    assert_totals(&mut reader, &failed, &passed);

    for run in [&passed, &failed] {
        let page = project.page_of(run);
        let history = std::fs::read_to_string(run.join("history.jsonl")).unwrap();
        let events = history
            .lines()
            .map(|line| serde_json::from_str::<Json>(line).unwrap());
        let write = events
            .into_iter()
            .find(|event| event["f"] == "write")
            .unwrap();
        let key = write["key"].as_str().unwrap();
        for filter in [
            key,
            key.split('-').next().unwrap(),
            &write["value"].to_string(),
            "P1",
            "failed",
            "ok+read+n1",
        ] {
            let in_report = reader.count_matches(&format!("{page}/file/report.html"), filter);
            let served = reader.count_matches(&format!("{page}/operations"), filter);
            assert_eq!(in_report, served, "{filter}");
            assert!(served.0 > 0 || filter == "failed", "{filter}");
        }
    }

    // The base is the older run, whatever the order in the address.
    let comparison = reader.read(&compare(&project, &failed, &passed), "table");
    let base = format!("Base: s / {}", passed.file_name().unwrap().display());
    assert!(comparison.contains(&base), "{comparison}");
    let results = reader.text("tbody tr");
    assert!(results.find("pass").unwrap() < results.find("violation").unwrap());
    let evidence = reader.read(
        &format!("{}/file/report.html", project.page_of(&passed)),
        "#evidence p",
    );
    let recovery = evidence.split("recovery after delay: ").nth(1).unwrap();
    let recovery = recovery.split(" · ").next().unwrap();
    assert!(
        comparison.contains(&format!("recovery: {recovery}")),
        "{comparison}"
    );

    let report = format!("{}/file/report.html", project.page_of(&failed));
    reader.open(&report, DRAWN);
    for text in [
        comparison,
        reader.text(".tiles"),
        reader.text("#evidence p"),
    ] {
        assert!(text.contains("1 × delay active at the end"), "{text}");
    }
    assert_eq!(reader.text("#faults .bit"), "active at the end");
    assert_eq!(reader.text(".effects tbody td:nth-of-type(3)"), "–");
    let time = reader.text("#logs .moment b");
    assert_eq!(
        reader.text("#nodes .moment"),
        format!("anomaly 1 at {time}")
    );
    // The server prints one line, without a timestamp.
    let line = reader.text("#logs .is-log b");
    assert!(reader.text("#nodes pre").starts_with(&line));
    assert!(
        reader
            .text("#nodes summary")
            .contains("frozen by Tribunal at")
    );
    let frame = project
        .site
        .json(&format!("{}/frame.json", project.page_of(&failed)));
    let states = frame["states"].to_string();
    assert!(states.contains("frozen by Tribunal"), "{states}");
    assert!(
        frame["logs"][0]["lines"][0][0].is_u64(),
        "{}",
        frame["logs"]
    );

    let (title, key) = (
        reader.text(".object summary"),
        reader.text(".object summary code"),
    );
    let bars = "document.querySelector('.object svg').querySelectorAll('.bar').length";
    let drawn = reader.browser.run(bars);
    let (on_key, _) = reader.count_matches(&report, &key);
    let expected = [format!("{drawn} of {on_key} "), format!("All {drawn} ")];
    assert!(
        expected.iter().any(|start| title.starts_with(start)),
        "{title}"
    );

    project.write_suite("s", "", json!({}));
    assert_output(&project.run(&["search", "s.yaml", "--no-shrink"]), 1, &[]);
    let pages = reader.follow_all_links();
    for part in [
        "/out/searches/",
        "/out/s/",
        "/compare?",
        "/trends?",
        "/operations",
    ] {
        assert!(
            pages.iter().any(|page| page.contains(part)),
            "{part}: {pages:?}"
        );
    }
    assert_eq!(reader.browser.complaints(), Vec::<String>::new());
}

#[test]
#[ignore = "needs Chromium"]
fn the_address_the_links_and_the_keys_lead_through_the_timeline() {
    let project = Project::new();
    let [_, failed] = pass_and_fail(&project);
    let (mut reader, page) = (Reader::new(&project), project.page_of(&failed));
    let report = format!("{page}/file/report.html");
    let view = "document.getElementById('where').hash";
    for path in [&report, &format!("{page}/operations")] {
        // Most clients have no call in this view.
        reader.open(&format!("{path}#t=1.000s..1.001s&filter=read"), DRAWN);
        reader
            .browser
            .wait("!window.operations || operations.suffices");
        let mut clients = BTreeSet::new();
        for _ in 0..6 {
            let before = reader.text("#details");
            reader.press("ArrowDown", 40);
            (reader.browser).wait(&format!(
                "document.getElementById('details').textContent !== {}",
                json!(before)
            ));
            clients.insert(reader.text("#details dl div:nth-child(2) dd"));
        }
        assert_eq!(clients.len(), 6, "{clients:?}");
        reader.browser.press("+");
        reader.browser.wait(&format!("location.hash === {view}"));
        let (address, details) = (reader.browser.run(view), reader.text("#details h3"));
        let is_open = format!("{DRAWN} && !document.getElementById('details').hidden");
        reader.open(&format!("{path}{}", address.as_str().unwrap()), &is_open);
        assert_eq!(reader.browser.run(view), address);
        assert_eq!(reader.text("#details h3"), details);
    }

    // The filter outlasts links, and a reload after a link to a section.
    reader.open(&format!("{report}#filter=read"), DRAWN);
    reader
        .browser
        .run("document.querySelector('#faults a').click()");
    reader
        .browser
        .wait("/^#t=.*&filter=read$/.test(location.hash)");
    reader.browser.run("location.hash = 'evidence'");
    reader.browser.wait("history.state");
    reader.browser.call("Page.reload", json!({}));
    reader.browser.wait_for_navigation(&report);
    reader
        .browser
        .wait("document.getElementById('matches')?.textContent.includes(' of ')");

    // A click works on the whole run, too, and a second time.
    reader.open(&report, DRAWN);
    let is_in_timeline = "document.activeElement.id === 'lanes' && isSeen(document.activeElement)";
    for target in ["#latency", "#throughput", "#faults a", "#faults a"] {
        if !target.contains("faults") {
            reader.browser.press("0");
        }
        reader.browser.run(&format!(
            "document.activeElement.blur(); document.getElementById('reproduce').scrollIntoView();
            document.querySelector('{target}').dispatchEvent(new MouseEvent('click', {{ bubbles: true, clientX: 700 }}))"
        ));
        reader.browser.wait(is_in_timeline);
        let is_zoomed = !reader.text("#where").is_empty();
        assert!(is_zoomed || target.contains("faults"), "{target}");
    }
    let end = project.site.json(&format!("{page}/frame.json"))["end"]
        .as_f64()
        .unwrap();
    let shown_until = reader
        .browser
        .run(&format!("parseRange({view}.slice(3))[1]"));
    assert!(shown_until.as_f64().unwrap() > 0.99 * end, "{shown_until}");

    reader.resize(400);
    reader
        .browser
        .run("document.querySelector('.effects').parentElement.focus()");
    reader.press("ArrowRight", 39);
    reader.browser.wait("document.activeElement.scrollLeft > 0");

    reader.open("/", "true");
    reader.resize(1280);
    let hidden = "[...document.querySelectorAll('.runs a')].filter((it) => it.getBoundingClientRect().right > innerWidth).length";
    assert_eq!(reader.browser.run(hidden), 0);
    assert_eq!(reader.browser.complaints(), Vec::<String>::new());
}

#[test]
#[ignore = "needs Chromium"]
fn a_live_page_leads_to_the_report_or_to_what_a_killed_run_has_left() {
    let mut project = Project::new();
    let start = |project: &Project, name: &str| {
        let suite = project.write_suite(name, "--fixed", json!({ "time": "10m" }));
        let mut command = project.command(&["run", &suite]);
        let child = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn();
        (Running(child.unwrap()), project.await_operations(name))
    };
    let has_news = "document.getElementById('ok')?.textContent.length > 1";
    let mut reader = Reader::new(&project);
    let mut runs = Vec::new();
    for (name, signal, next_page) in [
        ("ended", Signal::SIGINT, "/file/report.html"),
        ("killed", Signal::SIGKILL, ""),
    ] {
        let (mut child, run) = start(&project, name);
        let page = project.page_of(&run);
        let [before, ..] = count_outcomes(&run);
        let summary = reader.read(&page, ".evidence").replace(',', "");
        let ok = summary
            .rsplit(" · ")
            .next()
            .unwrap()
            .split(' ')
            .next()
            .unwrap();
        assert!(
            (before..=count_outcomes(&run)[0]).contains(&ok.parse().unwrap()),
            "{summary}"
        );
        let earlier = count_calls_on_first_key(&run);
        let (found, _) = reader.count_matches(&format!("{page}/operations"), "k1");
        assert!((earlier..=count_calls_on_first_key(&run)).contains(&found));
        assert!(reader.follow_all_links().contains(&format!("{page}/live")));
        reader.open(&format!("{page}/file/report.html"), has_news);
        kill(Pid::from_raw(child.0.id().cast_signed()), signal).unwrap();
        child.0.wait().unwrap();
        reader
            .browser
            .wait_for_navigation(&format!("{page}{next_page}"));
        runs.push(run);
    }
    assert_totals(&mut reader, &runs[1], &runs[0]);
    reader.follow_all_links();
    assert_eq!(reader.browser.complaints(), Vec::<String>::new());

    let (_child, run) = start(&project, "left");
    reader.open(&format!("{}/live", project.page_of(&run)), has_news);
    let is_lost = "!document.getElementById('lost').hidden";
    let mut browser = reader.browser;
    assert_eq!(browser.run(is_lost), false);
    project.site.process.kill().unwrap();
    browser.wait(is_lost);
}
