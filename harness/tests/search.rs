//! `tribunal search`: runs that learn from each other, until one fails.

use std::path::Path;

use crate::common::{Run, assert_output, exit, text_of, tribunal};

/// A right target, and one that reads from a replica which always lags behind.
const SUITE: &str = "
suite: searched
defaults: { workload: register, nodes: 3, clients: 6, time: 2s }
runs:
  - { name: right, target: quorum-register, nemesis: [kill, pause] }
  - { name: calm, target: quorum-register, nemesis: [delay], timeout: 30s, evidence: { ok_operations: 1, cross_observations: 0, concurrency: 1, final_reads: 0 } }
  - name: wrong
    target: { type: quorum-register, bug: read-one }
    nemesis: [partition, kill]
    topology: { links: [{ from: n1, to: n3, latency: 60ms }, { from: n2, to: n3, latency: 60ms }] }
    expect: valid
";

/// The files and folders within a folder.
fn entries(folder: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(folder).into_iter().flatten();
    let name = |entry: std::io::Result<std::fs::DirEntry>| entry.unwrap().file_name();
    entries.map(|it| name(it).display().to_string()).collect()
}

fn write_suite(run: &Run) -> String {
    let file = run.folder().join("searched.yaml");
    std::fs::write(&file, SUITE).unwrap();
    file.display().to_string()
}

fn search(run: &Run, args: &[&str]) -> (Option<i32>, String) {
    let (file, out) = (write_suite(run), run.out());
    let mut all = vec!["search", &file, "--out", &out, "--jobs", "2"];
    all.extend(args);
    let output = tribunal(&all);
    (output.status.code(), text_of(&output))
}

#[test]
#[ignore = "slow"]
fn a_search_keeps_the_data_of_nodes_only_after_a_failure() {
    let undecidable = SUITE.replace("ok_operations: 1,", "ok_operations: 100000000,");
    for (name, code, has_data) in [("calm", 3, false), ("wrong", 1, true)] {
        let run = Run::new();
        let options = ["--only", name, "--jobs", "1", "--no-shrink"];
        run.assert_search(
            &run.write_suite(&undecidable),
            "4s",
            &options,
            exit(code, &[]),
        );
        let node = run.latest("searched").join("nodes/n1");
        assert!(node.join("stderr").exists(), "{name}");
        assert_eq!(node.join("data").exists(), has_data, "{name}");
    }
}

#[test]
fn a_search_says_what_it_covered_and_leaves_only_its_reports() {
    let run = Run::new();
    let expected = exit(0, &["no violation in ", "chance of a new behaviour"]);
    let options = ["--only", "right", "--jobs", "2"];
    let text = text_of(&run.assert_search(&write_suite(&run), "8s", &options, expected));
    let mut left = entries(Path::new(&run.out()));
    left.sort();
    let reports = ["html", "json", "md", "xml"].map(|it| format!("search-searched.{it}"));
    // On a busy machine a run can be undecided, and is then kept, like the example of a gap.
    let report = std::fs::read(Path::new(&run.out()).join(&reports[1])).unwrap();
    let report: serde_json::Value = serde_json::from_slice(&report).unwrap();
    crate::schema::assert_conforms(&report, "search");
    assert_eq!(
        report["runs"]["total"],
        report["run_list"].as_array().unwrap().len()
    );
    let xml = std::fs::read_to_string(Path::new(&run.out()).join(&reports[3])).unwrap();
    let runs = format!(r#""right.runs" value="{}""#, report["runs"]["total"]);
    assert!(
        xml.contains(r#"<testcase name="right""#) && xml.contains(&runs),
        "{xml}"
    );
    assert!(
        !xml.contains(r#"value="0 ok"#) && !xml.contains("concurrency 0"),
        "{xml}"
    );
    let mut examples = report["gaps"]
        .as_array()
        .unwrap()
        .iter()
        .filter_map(|gap| gap["run"].as_str());
    assert!(
        examples.clone().all(|run| Path::new(run).is_dir()),
        "{text}"
    );
    let runs = (report["runs"]["undecided"] != 0 || examples.next().is_some())
        .then(|| "searched".to_owned());
    let expected = Vec::from_iter(reports.into_iter().chain(runs).chain(["searches".into()]));
    assert_eq!(left, expected, "{text}");
    // A second search leaves the first one's own reports.
    assert_eq!(search(&run, &["--only", "calm", "--for", "0s"]).0, Some(3));
    let own = Path::new(&run.out()).join("searches");
    let mut files = entries(&own);
    assert_eq!(files.len(), 8, "{files:?}");
    files.retain(|name| name.ends_with(".html") && text.contains(name));
    let json = std::fs::read(own.join(&files[0]).with_extension("json")).unwrap();
    assert_eq!(
        serde_json::from_slice::<serde_json::Value>(&json).unwrap(),
        report
    );
}

#[test]
fn a_search_ends_with_a_run_that_can_be_done_again() {
    let run = Run::new();
    let (code, text) = search(
        &run,
        &["--only", "wrong", "--for", "2m", "--no-shrink", "-v"],
    );
    assert_eq!(code, Some(1), "{text}");
    assert!(text.contains("VIOLATION"), "{text}");
    // Of several runs at once, another one may have failed, too. None is left without a verdict.
    let runs = Path::new(&run.out()).join("searched");
    let left = entries(&runs).into_iter().filter(|name| name != "latest");
    let left: Vec<_> = left.map(|name| runs.join(name)).collect();
    assert!(!left.is_empty(), "{text}");
    for directory in left {
        assert!(directory.join("verdict.json").exists(), "{directory:?}");
    }
    let suites = Path::new(&run.out()).join("searches");
    let mut left = entries(&suites).into_iter();
    let again =
        left.find(|suite| text.contains(&format!("tribunal run {}", suites.join(suite).display())));
    let suite = suites.join(again.expect(&text)).display().to_string();
    let valid = tribunal(&["run", &suite, "--dry-run"]);
    assert_eq!(valid.status.code(), Some(0), "{}", text_of(&valid));
}

#[test]
#[ignore = "slow"]
fn shards_share_a_corpus_and_their_results_merge() {
    let run = Run::new();
    let corpus = run.folder().join("corpus");
    let search_shard = |shard: &str| {
        let corpus = corpus.display().to_string();
        let args = ["--only", "calm", "--for", "1s", "--corpus", &corpus];
        let (code, text) = search(&run, &[&args[..], &["--shard", shard]].concat());
        assert_eq!(code, Some(0), "{text}");
        text
    };
    let merge = || tribunal(&["report", "merge", &run.out()]);

    let first = search_shard("1/2");
    assert!(first.contains("corpus: 0 files read"), "{first}");
    let stored = entries(&corpus).len();
    assert!(stored > 0, "{first}");
    assert_ne!(merge().status.code(), Some(0), "a shard is missing");

    std::fs::write(corpus.join("torn.json"), "{\"version\":").unwrap();
    let second = search_shard("2/2");
    let expected = format!("corpus: {stored} file");
    assert!(second.contains(&expected), "{second}");
    assert!(second.contains("skipped 1 damaged"), "{second}");
    let merged = merge();
    assert_eq!(merged.status.code(), Some(0), "{}", text_of(&merged));
    assert!(text_of(&merged).contains("behaviours"));
}

#[test]
#[ignore = "slow"]
fn a_merge_has_the_result_of_each_shard_even_without_its_runs() {
    let run = Run::new();
    let junit = run.folder().join("junit.xml").display().to_string();
    let merge = || {
        let output = tribunal(&["report", "merge", &run.out(), "--junit", &junit]);
        (
            output.status.code(),
            std::fs::read_to_string(&junit).unwrap(),
        )
    };
    let shard = |name, time, shard| {
        search(
            &run,
            &[
                "--only",
                name,
                "--for",
                time,
                "--no-shrink",
                "--shard",
                shard,
            ],
        )
        .0
    };
    assert_eq!(shard("calm", "1s", "1/2"), Some(0));
    let (code, xml) = merge();
    assert!(
        code == Some(3) && xml.contains("shard 2/2 is missing"),
        "{xml}"
    );

    assert_eq!(shard("calm", "0s", "2/2"), Some(3));
    assert_eq!(merge().0, Some(3));

    assert_eq!(shard("wrong", "2m", "2/2"), Some(1));
    std::fs::remove_dir_all(Path::new(&run.out()).join("searched")).unwrap();
    let (code, xml) = merge();
    assert!(code == Some(1) && xml.contains("failures=\"1\""), "{xml}");

    // An unreadable shard counts as missing, and hides no violation.
    let first = Path::new(&run.out()).join("tribunal-search-1-of-2.json");
    let content = std::fs::read(&first).unwrap();
    std::fs::write(&first, "").unwrap();
    let (code, xml) = merge();
    assert!(
        code == Some(1) && xml.contains("shard 1/2 is missing"),
        "{xml}"
    );
    std::fs::write(&first, content).unwrap();

    // A shard that cannot start replaces its earlier result.
    assert_ne!(shard("no-such-run", "1s", "2/2"), Some(0));
    assert_eq!(merge().0, Some(3));
}

/// Writes a file that lists every anomaly of the run `wrong`, and returns its path.
fn write_known_issues(run: &Run) -> String {
    let issue = |anomaly| {
        format!(
            "- {{ signature: linearizable/{anomaly}/register/quorum-register/read-one, ticket: KV-1, owner: ann, expires: 2999-01-01 }}\n"
        )
    };
    let anomalies = tribunal_checkers::find("linearizable").unwrap().anomalies();
    let file = run.folder().join("known.yaml");
    std::fs::write(
        &file,
        format!(
            "issues:\n{}",
            String::from_iter(anomalies.iter().map(issue))
        ),
    )
    .unwrap();
    file.display().to_string()
}

#[test]
#[ignore = "slow"]
fn a_known_issue_is_named_and_the_search_goes_on() {
    let run = Run::new();
    let file = write_known_issues(&run);
    let args = [
        "-v",
        "--only",
        "wrong",
        "--jobs",
        "2",
        "--known-issues",
        &file,
    ];
    let expected = exit(0, &["known issue KV-1:", "no new violation"]);
    run.assert_search(&write_suite(&run), "1s", &args, expected);
}

/// Every read of this system returns a value that nobody wrote.
const ALWAYS_WRONG: &str = r#"
runs:
  - name: wrong
    target:
      type: command
      options:
        command: [sleep, "1000"]
        ready: { command: ["true"] }
        client:
          adapter: [sh, -c, 'while read -r line; do id=${line#*:}; echo "{\"id\":${id%%,*},\"type\":\"ok\",\"value\":-7}"; done']
          operations: [read, write]
    workload: { type: register, cas_share: 0, overtime: 1s }
    nodes: 1
    rate: 30
    time: 1s
    timeout: 30s
    evidence: { concurrency: 0, cross_observations: 0 }
"#;

#[test]
#[ignore = "slow"]
fn each_command_counts_a_known_issue_in_each_of_its_outputs() {
    let run = Run::new();
    let (suite, issues) = (run.write_suite(ALWAYS_WRONG), write_known_issues(&run));
    let text = std::fs::read_to_string(&issues).unwrap();
    std::fs::write(&issues, text.replace("quorum-register/read-one", "command")).unwrap();
    let search = [
        "search", &suite, "--for", "1s", "--jobs", "1", "--out", "shards", "--shard",
    ];
    for arguments in [
        [&search[..], &["1/2"]].concat(),
        [&search[..], &["2/2"]].concat(),
        vec!["report", "merge", "shards"],
        vec!["run", &suite, "--out", "runs"],
        vec!["report", "merge", "runs"],
    ] {
        let output = std::process::Command::new(env!("CARGO_BIN_EXE_tribunal"))
            .args(&arguments)
            .args([
                "--known-issues",
                &issues,
                "--summary",
                "summary.md",
                "--junit",
                "junit.xml",
            ])
            .env("GITHUB_ACTIONS", "true")
            .env_remove("GITHUB_STEP_SUMMARY")
            .current_dir(run.folder())
            .output()
            .unwrap();
        let text = text_of(&output);
        assert_eq!(output.status.code(), Some(0), "{arguments:?}: {text}");
        let read = |file| std::fs::read_to_string(run.folder().join(file)).unwrap();
        for (text, part) in [
            (&text, "\nknown issue KV-1 "),
            (&text, "::warning title=Known issues::known issue KV-1 in "),
            (&read("summary.md"), "- known issue KV-1 in "),
            (&read("junit.xml"), "known issue KV-1"),
        ] {
            assert!(text.contains(part), "{arguments:?} lacks {part:?}: {text}");
        }
    }
}

fn assert_insufficient(run: &Run, suite: &str, args: &[&str], parts: &[&str]) {
    let options = [&["-v"], args].concat();
    run.assert_search(&run.write_suite(suite), "4s", &options, exit(3, parts));
}

#[test]
#[ignore = "slow"]
fn a_known_issue_does_not_excuse_a_listed_fault_that_never_takes_effect() {
    let run = Run::new();
    let faults = "[kill, { type: lose-reply, requests: [missing] }]";
    let suite = SUITE.replace("[partition, kill]", faults);
    let args = [
        "--only",
        "wrong",
        "--known-issues",
        &write_known_issues(&run),
    ];
    let parts = ["known issue KV-1", "lose-reply (raise `--for`, or correct"];
    assert_insufficient(&run, &suite, &args, &parts);
}

#[test]
#[ignore = "slow"]
fn a_drawn_run_passes_without_judging_a_majority_but_the_search_does_not() {
    let suite = "
runs:
  - target: quorum-register
    workload: { type: register, liveness: { majority: true } }
    nodes: 3
    time: 2s
    nemesis: [delay]
";
    let parts = [" pass delay", "`liveness.majority` was not judged"];
    assert_insufficient(&Run::new(), suite, &[], &parts);
}

#[test]
#[ignore = "slow"]
fn a_merge_counts_the_runs_of_a_deep_shard_and_its_copies_once() {
    let run = Run::new();
    let (file, root) = (
        run.folder().join("searched.yaml"),
        run.folder().join("shards"),
    );
    std::fs::write(&file, SUITE).unwrap();
    let out = root.join("a/b/c/d/e/one");
    let (file, to) = (file.to_str().unwrap(), out.to_str().unwrap());
    tribunal(&["run", file, "--only", "calm", "--shard", "1/2", "--out", to]);
    let mut copy = std::process::Command::new("cp");
    assert!(
        copy.args(["-r", to])
            .arg(out.with_file_name("two"))
            .status()
            .unwrap()
            .success()
    );
    let text = text_of(&tribunal(&["report", "merge", root.to_str().unwrap()]));
    assert!(
        text.lines().any(|line| line.starts_with("1 run: ")),
        "{text}"
    );
}

#[test]
#[ignore = "needs mount namespaces"]
fn more_time_is_no_remedy_for_a_machine_without_fuse() {
    for faults in ["[auto, lose-unsynced]", "[lose-unsynced]"] {
        let run = Run::new();
        let file = run.write_suite(&format!(
            "runs: [{{ target: quorum-register, workload: register, time: 4s, nemesis: {faults} }}]"
        ));
        let script = r#"mount --bind /dev/null /dev/fuse && exec "$@""#;
        let output = std::process::Command::new("unshare")
            .args([
                "--user",
                "--map-root-user",
                "--mount",
                "sh",
                "-c",
                script,
                "sh",
            ])
            .args([
                env!("CARGO_BIN_EXE_tribunal"),
                "search",
                &file,
                "--for",
                "6s",
                "--out",
                &run.out(),
            ])
            .output()
            .unwrap();
        assert_output(&output, 3, &["/dev/fuse"]);
        assert!(
            !text_of(&output).contains("more time"),
            "{}",
            text_of(&output)
        );
    }
}

#[test]
fn every_report_names_the_fault_that_was_active_when_a_violation_ended_the_run() {
    let run = Run::new();
    let file = run.folder().join("deposed.yaml");
    let suite = "
runs:
  - name: kv
    target: { type: paxos-kv, bug: stale-read, options: { election_ms: 500 } }
    workload: { type: register, group: 4, read_share: 0.7 }
    nodes: 3
    time: 60s
    nemesis:
      schedule: [{ after: { ok: write, count: 3 }, hold: 60s, type: partition, shape: primaries }]
    expect: valid
";
    std::fs::write(&file, suite).unwrap();
    let options = ["--no-shrink", "--jobs", "1"];
    run.assert_search(file.to_str().unwrap(), "60s", &options, exit(1, &[]));
    let (out, failed) = (run.out(), run.latest("deposed"));
    let of_search = |extension| Path::new(&out).join(format!("search-deposed.{extension}"));
    let fact = "partition (active at the end)";
    for (report, part) in [
        (of_search("md"), fact),
        (of_search("html"), fact),
        (of_search("json"), fact),
        (of_search("json"), r#""untested_faults": []"#),
        (of_search("xml"), r#""kv.faults" value="partition""#),
        (failed.join("summary.md"), "1 × partition active at the end"),
        (failed.join("junit.xml"), "1 × partition active at the end"),
        (
            failed.join("report.html"),
            "1 × partition active at the end",
        ),
    ] {
        let text = std::fs::read_to_string(&report).unwrap();
        assert!(text.contains(part), "{} lacks {part}", report.display());
    }
}
