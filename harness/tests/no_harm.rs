//! A command changes no file that it did not create, unless the user names it as the output.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use crate::common::{Run, text_of, tribunal};

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// A node that links `linked`, `config` or its whole data directory to the user's folder.
const LINKING_NODE: &str = r#"
suite: links
defaults:
  workload: register
  nodes: 1
  clients: 1
  time: 2s
  ready: 60s
  timeout: 800ms # Skips the baseline, in which this adapter's wrong answers would end the run.
  recovery: 2s
runs:
  - target:
      type: command
      options:
        command: [sh, -c, 'SCRIPT; echo linked; exec sleep 1000', "{{suite.dir}}/mine", "{{data_dir}}"]
        files: { config: generated }
        ready: { log: linked }
        client: { adapter: [python3, -c, "ADAPTER"], operations: [read, write] }
    nemesis: { schedule: [{ at: 1ms, hold: 10ms, FAULT }] }
"#;

const ADAPTER: &str = "import json, sys\\nfor line in sys.stdin: \
    print(json.dumps({'id': json.loads(line)['id'], 'type': 'ok'}), flush=True)";

#[test]
#[ignore = "slow"]
fn faults_and_restarts_follow_no_links() {
    for (script, fault) in [
        (r#"ln -sfn "$0" linked"#, "type: wipe"),
        (r#"ln -sfn "$0" linked"#, "type: tear, file: linked/config"),
        (r#"cd ..; rm -r "$1"; ln -s "$0" "$1""#, "type: wipe"),
        (r#"ln -sf "$0/config" config"#, "type: kill"),
    ] {
        let run = Run::new();
        let precious = run.folder().join("mine/config");
        fs::create_dir(run.folder().join("mine")).unwrap();
        fs::write(&precious, "precious").unwrap();
        let suite = run.folder().join("links.yaml");
        let yaml = LINKING_NODE.replace("SCRIPT", script);
        let yaml = yaml.replace("FAULT", fault).replace("ADAPTER", ADAPTER);
        fs::write(&suite, yaml).unwrap();
        let output = text_of(&tribunal(&["run", text(&suite), "--out", &run.out()]));
        let history = fs::read_to_string(run.latest("links").join("history.jsonl"));
        assert!(
            history
                .unwrap_or_default()
                .contains(r#""phase":"injected""#),
            "{output}"
        );
        let content = fs::read_to_string(&precious).unwrap_or_default();
        assert_eq!(content, "precious", "{script}, {fault}: {output}");
    }
}

#[test]
fn an_output_never_replaces_the_input() {
    let run = Run::new();
    let (history, suite) = (run.folder().join("h.jsonl"), run.folder().join("s.yaml"));
    let contents = [
        (&history, include_str!("histories/valid.jsonl")),
        (&suite, "runs: [{target: raft-kv, workload: register}]"),
    ];
    for (file, content) in contents {
        fs::write(file, content).unwrap();
    }
    for arguments in [
        ["export", text(&history), "--output", text(&history)],
        ["run", text(&suite), "--junit", text(&suite)],
        ["run", text(&suite), "--summary", text(&suite)],
    ] {
        let output = tribunal(&arguments);
        assert_eq!(output.status.code(), Some(64), "{}", text_of(&output));
        assert!(text_of(&output).contains("is an input"));
    }
    for (file, content) in contents {
        assert_eq!(fs::read_to_string(file).unwrap(), content);
    }
}

#[test]
fn export_writes_through_a_link_and_keeps_it() {
    let run = Run::new();
    let (link, file) = (run.folder().join("link"), run.folder().join("file"));
    symlink(&file, &link).unwrap();
    let history = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/histories/valid.jsonl");
    let output = tribunal(&["export", history, "--output", text(&link)]);
    assert!(output.status.success(), "{}", text_of(&output));
    assert!(link.is_symlink() && fs::metadata(file).unwrap().len() > 0);
}

#[test]
fn isolation_removes_only_the_database_files_that_it_created() {
    let run = Run::new();
    let link = run.folder().join("app.db");
    symlink(run.folder().join("unmounted/app.db"), &link).unwrap();
    let output = tribunal(&["isolation", text(&link), "--out", &run.out()]);
    assert!(link.is_symlink(), "{}", text_of(&output));
}
