//! The suite schema is complete: a standard validator accepts real suites, and flags mistakes.

use std::path::Path;
use std::process::Command;

use serde_json::{Value as Json, json};
use tribunal::suite::{self, Catalogue};

use super::root;
use crate::common::{text_of, tribunal};

/// The error that Python's `jsonschema` finds in each suite.
fn validate(suites: &[Json]) -> Vec<Option<String>> {
    let request = json!({ "schema": suite::schema(&Catalogue::built_in()), "suites": suites });
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, request.to_string()).unwrap();
    let script = root().join("harness/tests/schema/validate.py");
    let output = Command::new("python3")
        .arg(script)
        .arg(file.path())
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", text_of(&output));
    serde_json::from_slice(&output.stdout).unwrap()
}

fn parse_yaml(text: &str) -> Json {
    let mut yaml: serde_yaml::Value = serde_yaml::from_str(text).expect(text);
    // A merged mapping may have merge keys of its own.
    loop {
        let before = yaml.clone();
        yaml.apply_merge().unwrap();
        if yaml == before {
            return json!(yaml);
        }
    }
}

/// Validates the suites below a folder, and returns their texts.
fn assert_suites_are_valid(folder: &Path) -> Vec<String> {
    let files = walkdir::WalkDir::new(folder)
        .into_iter()
        // These suites test error messages.
        .filter_entry(|entry| !entry.path().ends_with("tests/suites"))
        .map(|entry| entry.unwrap().into_path());
    let (files, texts): (Vec<_>, Vec<_>) = files
        .filter(|file| {
            file.extension()
                .is_some_and(|extension| extension == "yaml")
        })
        .map(|file| (file.clone(), std::fs::read_to_string(file).unwrap()))
        .filter(|(_, text)| text.lines().any(|line| line.starts_with("runs:")))
        .unzip();
    let errors = validate(&Vec::from_iter(texts.iter().map(|text| parse_yaml(text))));
    let errors = Vec::from_iter(
        files
            .iter()
            .zip(errors)
            .filter(|(_, error)| error.is_some()),
    );
    assert!(errors.is_empty(), "{errors:#?}");
    texts
}

#[test]
fn every_built_in_part_describes_its_options() {
    let targets = tribunal_targets::ALL
        .iter()
        .map(|part| (part.name(), part.options_schema()));
    let workloads = tribunal_workloads::ALL
        .iter()
        .map(|part| (part.name(), part.options_schema()));
    let faults = tribunal_nemesis::ALL
        .iter()
        .map(|part| (part.name(), part.options_schema()));
    for (name, schema) in targets.chain(workloads).chain(faults) {
        assert!(
            schema.is_some(),
            "{name}: derive `JsonSchema` for its options, and implement `options_schema`"
        );
    }
}

#[test]
#[ignore = "needs Python's jsonschema"]
fn every_suite_of_the_project_is_valid() {
    assert!(assert_suites_are_valid(&root().join("harness")).len() >= suite::built_in().len());
    assert!(!assert_suites_are_valid(&root().join("docs")).is_empty());
}

#[test]
#[ignore = "needs Python's jsonschema"]
fn the_suites_of_init_link_the_schema_and_are_valid() {
    let project = tempfile::tempdir().unwrap();
    let output = tribunal(&[
        "init",
        project.path().to_str().unwrap(),
        "--bin",
        "/bin/sh",
        "--model",
    ]);
    assert!(output.status.success(), "{}", text_of(&output));
    let written = std::fs::read(project.path().join("tribunal/suite.schema.json")).unwrap();
    assert!(
        serde_json::from_slice::<Json>(&written).unwrap() == suite::schema(&Catalogue::built_in())
    );
    let suites = assert_suites_are_valid(project.path());
    assert!(suites.len() >= 2);
    for text in suites {
        assert!(
            text.starts_with("# yaml-language-server: $schema=suite.schema.json\n"),
            "{text}"
        );
    }
}

/// Fields of a run. In `<a|b>`, `a` is valid and `b` is a mistake.
const CASES: &str = r#"
<seed|sed>: 3
nodes: <1|0>
expect: <stale-read|stale-reed>
expect: <valid|[]>
recovery: {<within|witin>: 1m30s}
topology: <ring|rink>
judge: {<memory|memry>: 4GiB}
gates: {<ok_rate|ok_rat>: {min: 2%}}
deterministic: {forks: [{at: 1s, seed: 1, nemesis: <kill|kil>}]}
matrix: {workload: [set, {type: lock, <locks|loks>: 3}]}
target: <lock-manager|lock-manger>
target: {type: lock-manager, bug: <double-grant|no-fsync>}
target: {type: etcd, options: {<flags|flag>: [--pre-vote]}}
target: {type: etcd, options: {reads: <"{{env.READS}}"|fast>}}
target: {type: etcd, options: {lease_ttl: <2|"{{env.TTL}}">}}
target: {type: maelstrom, options: {bin: x, speaks: broadcast, neighbours: <tree|tree5>}}
target: {type: embedded, options: {command: [x], <durable_setup|advertises>: true}}
target: {type: running, options: {nodes: ["a:1"], client: {}, <reset|command>: [x]}}
target: {type: compose, options: {file: x, client: {}, groups: {db: {<count|cont>: 0}}}}
target: {type: command, options: {client: {}, groups: {db: {<nodes|node>: 2, restart: "on-failure:3"}}}}
target: {type: command, options: {client: {}, groups: {db: {system: <redis|reddis>}}}}
target: {type: command, options: {client: {http: {operations: {read: {method: PROPFIND, path: /, <next|nxt>: x}}}}}}
target: {type: command, options: {client: {http: {operations: {}, tls: null, login: {method: POST, path: /, <body|bdy>: x}}}}}
workload: {<type: lock, |>locks: 3}
workload: {type: register, liveness: {<progress|progres>: false}}
workload: {type: custom, operations: {a: null, b: {args: {id: [1, {<from|form>: a}]}}}}
nemesis: <none|[none]>
nemesis: [kill, {type: auto, <except|excpt>: [pause]}]
nemesis: {type: kill, nodes: <one|two> of store}
nemesis: {type: kill<|, at: 1s>}
nemesis: {faults: {type: kill-starting, <after|afer>: 0ms..1s}}
nemesis: {faults: kill, overlap: <2|0>}
nemesis: [{type: stall, time: <"{{env.STALL}}ms"|soon>}]
nemesis: [{type: <power-failure|crash-point>, zeros: false}]
nemesis: {schedule: [{type: kill-starting, after: {ok: write}<|, at: 1s>}]}
nemesis: {schedule: [{at: 1s, <hold|hld>: 1s, injection: {fault: kill, nodes: [n1]}}]}
"#;

#[test]
#[ignore = "needs Python's jsonschema"]
fn mistakes_are_flagged() {
    let mut cases = Vec::from_iter(CASES.trim().lines().map(str::to_owned));
    for workload in tribunal_workloads::ALL {
        cases.push(format!(
            "workload: {{type: {}, <errors|erors>: gap}}",
            workload.name()
        ));
    }
    for name in tribunal_nemesis::ALL.iter().map(|fault| fault.name()) {
        let required = if name == "command" {
            ", inject: [x]"
        } else {
            ""
        };
        let fault = format!("type: {name}{required}<|, nods: one>");
        cases.push(format!("nemesis: [{{{fault}}}]"));
        cases.push(format!("nemesis: {{schedule: [{{at: 1s, {fault}}}]}}"));
    }
    for target in tribunal_targets::ALL {
        cases.push(format!(
            "target: {{type: {}<|, options: {{binry: x}}>}}",
            target.name()
        ));
    }
    let suites = cases.iter().flat_map(|case| {
        let parts = Vec::from_iter(case.split(['<', '|', '>']));
        [1, 2].map(
            |choice| json!({ "runs": [parse_yaml(&[parts[0], parts[choice], parts[3]].concat())] }),
        )
    });
    let errors = validate(&Vec::from_iter(suites));
    for (case, errors) in cases.iter().zip(errors.chunks(2)) {
        assert!(matches!(errors, [None, Some(_)]), "{case}: {errors:?}");
    }
}
