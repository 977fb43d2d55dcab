//! The adapter's loop in the helper files of `docs/models`.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::{Value as Json, json};
use tempfile::TempDir;

/// Each request, and after `=>` fields that its answer must have.
const EXCHANGES: &str = r#"{"type":"open","node":"down"} => {"type":"info"}
{"type":"invoke","f":"read","key":"k","value":null} => {"type":"info"}
{"type":"close"} => {"type":"ok"}
{"type":"open","node":"n1","process":3} => {"type":"ok"}
{"type":"invoke","f":"write","key":"k","value":5} => {"type":"ok","value":["write",5,3]}
{"type":"invoke","f":"custom","value":{"name":"pay","value":{"n":1}},"process":0} => {"value":["pay",{"n":1},0]}
{"type":"invoke","f":"fail"} => {"type":"fail","error":"busy"}
{"type":"invoke","f":"refuse"} => {"type":"refused","value":409}
{"type":"invoke","f":"nan"} => {"type":"info"}
{"type":"invoke","f":"mistake"} => {"type":"info"}
{"type":"invoke","f":"mistake"} => {"type":"info"}
{"type":"close"} => {"type":"ok"}
{"type":"invoke","f":"read","key":"k","value":null} => {"type":"info"}"#;

const PYTHON: &str = r#"
import os
from tribunal import Failed, Refused, serve_adapter
class Client:
    def __init__(self, node):
        if node.node == "down": raise OSError("down")
    def close(self): print("closed"); raise OSError("broken")
def invoke(client, op):
    os.write(1, b"noise")
    if op.name == "fail": raise Failed("busy")
    if op.name == "refuse": raise Refused(409)
    if op.name == "mistake": return op.misspelled
    return float("nan") if op.name == "nan" else [op.name, op.value, op.process]
serve_adapter(invoke, Client)
"#;

const JAVASCRIPT: &str = r#"
import { Failed, Refused, serveAdapter } from "./tribunal.mjs";
serveAdapter(async (client, op) => {
  process.stdout.write("noise");
  if (op.name === "fail") throw new Failed("busy");
  if (op.name === "refuse") throw new Refused(409);
  if (op.name === "mistake") return op.misspelled();
  return op.name === "nan" ? NaN : [op.name, op.value, op.process];
}, async (node) => {
  if (node.node === "down") throw new Error("down");
  return { async close() { console.log("closed"); throw new Error("broken"); } };
});
"#;

const GO: &str = r#"
package main
import ("fmt"; "math")
var errors, Failed, Refused, Node int // The helper leaves these names free.
type client struct{}
func (client) Close() error { fmt.Println("closed"); return fmt.Errorf("broken") }
func main() {
    ServeAdapter(func(_ client, op AdapterOperation) (any, error) {
        fmt.Print("noise")
        switch op.Name {
        case "fail": return nil, fmt.Errorf("wrapped: %w", AdapterFailed("busy"))
        case "refuse": return nil, AdapterRefused(409)
        case "mistake": panic("mistake")
        case "nan": return math.NaN(), nil
        }
        return []any{op.Name, op.Value, op.Process}, nil
    }, func(node AdapterNode) (client, error) {
        if node.Node == "down" { return client{}, fmt.Errorf("down") }
        return client{}, nil
    })
}
"#;

/// The program is called `client`.
fn write_program(extension: &str, source: &str) -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    let models = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/models");
    let helper = format!("tribunal.{extension}");
    fs::copy(models.join(&helper), folder.path().join(&helper)).unwrap();
    fs::write(folder.path().join(format!("client.{extension}")), source).unwrap();
    folder
}

fn check_helper(extension: &str, source: &str, command: &[&str], traceback: &str) {
    let folder = write_program(extension, source);
    let path = |name: &str| folder.path().join(name);
    let (mut requests, mut expected) = (String::new(), Vec::new());
    for (id, line) in EXCHANGES.lines().enumerate() {
        let parse = |text: &str| {
            let mut message: Json = serde_json::from_str(text).unwrap();
            message["id"] = json!(id);
            message
        };
        let (request, answer) = line.split_once(" => ").unwrap();
        requests += &format!("{}\n", parse(request));
        expected.push(parse(answer));
    }
    fs::write(path("requests"), requests).unwrap();
    let output = Command::new(command[0])
        .args(&command[1..])
        .current_dir(folder.path())
        .stdin(File::open(path("requests")).unwrap())
        .output()
        .unwrap();
    let [answers, log] =
        [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
    assert_eq!(answers.lines().count(), expected.len(), "{answers}{log}");
    for (line, expected) in answers.lines().zip(&expected) {
        let answer: Json = serde_json::from_str(line).unwrap();
        for (field, value) in expected.as_object().unwrap() {
            assert_eq!(&answer[field], value, "{line}");
        }
    }
    for text in [traceback, "closed"] {
        assert_eq!(log.matches(text).count(), 1, "{log}");
    }
}

#[test]
fn the_python_helper_answers_every_request() {
    check_helper("py", PYTHON, &["python3", "client.py"], "Traceback");
}

#[test]
#[ignore = "needs Node.js"]
fn the_javascript_helper_answers_every_request() {
    check_helper("mjs", JAVASCRIPT, &["node", "client.mjs"], "TypeError");
}

#[test]
#[ignore = "needs go"]
fn the_go_helper_answers_every_request() {
    check_helper(
        "go",
        GO,
        &["go", "run", "client.go", "tribunal.go"],
        "[running]",
    );
}

/// As [`EXCHANGES`]. A request without an answer blocks.
const USES: &str = r#"{"type":"open","node":"n1","process":0,"supports":["reuse","share","cancel","wait","later"]} => {"value":["reuse","share","cancel","wait"]}
{"type":"invoke","f":"block","key":"a","process":1} =>
{"type":"invoke","f":"count","key":"a","process":2,"wait_ms":1500,"shared":true} => {"value":[1,1500,true],"session":{"n":"x"}}
{"type":"invoke","f":"count","key":"a","process":2,"session":{"n":"x"}} => {"value":[2,0,false],"session":{"n":"xx"}}
{"type":"invoke","f":"count","key":"b","process":2} => {"value":[1,0,false],"cancelled":null}
{"type":"invoke","f":"block","key":"a","process":2,"cancel":0.5} => {"type":"info","cancelled":true}
{"type":"invoke","f":"count","key":"a","process":2} => {"value":[3,0,false]}
{"type":"close","process":2} => {"type":"ok"}
{"type":"invoke","f":"count","key":"a","process":3} => {"value":[1,0,false]}"#;

const ASYNC_PYTHON: &str = r#"
import asyncio
from tribunal import serve_adapter
async def invoke(client, op):
    if op.name == "block": await asyncio.Event().wait()
    op.local.count = getattr(op.local, "count", 0) + 1
    assert vars(op.local).setdefault("task", asyncio.current_task()) is asyncio.current_task()
    op.session = {"n": (op.session or {"n": ""})["n"] + "x"}
    return [op.local.count, round(op.wait * 1000), op.shared]
serve_adapter(invoke)
"#;

const THREADED_PYTHON: &str = r#"
import threading
from tribunal import serve_adapter
def invoke(client, op):
    if op.name == "block": threading.Event().wait()
    op.local.count = getattr(op.local, "count", 0) + 1
    assert vars(op.local).setdefault("thread", threading.current_thread()) is threading.current_thread()
    op.session = {"n": (op.session or {"n": ""})["n"] + "x"}
    return [op.local.count, round(op.wait * 1000), op.shared]
serve_adapter(invoke)
"#;

const CONCURRENT_JAVASCRIPT: &str = r#"
import { setTimeout } from "node:timers/promises";
import { serveAdapter } from "./tribunal.mjs";
serveAdapter(async (client, op) => {
  if (op.name === "block") await setTimeout(1e6, null, { signal: op.signal });
  op.local.count = (op.local.count ?? 0) + 1;
  op.session = { n: `${op.session?.n ?? ""}x` };
  return [op.local.count, op.wait_ms, op.shared];
});
"#;

const CONCURRENT_GO: &str = r#"
package main
var context, rand, sync, time int // The helper leaves these names free.
func main() {
    ServeAdapter(func(_ AdapterNode, op AdapterOperation) (any, error) {
        if op.Name == "block" { <-op.Context.Done(); return nil, op.Context.Err() }
        count, _ := op.Local["count"].(int)
        op.Local["count"] = count + 1
        op.Session["n"] += "x"
        return []any{count + 1, op.Wait.Milliseconds(), op.Shared}, nil
    }, nil)
}
"#;

fn check_uses(extension: &str, source: &str, command: &[&str], exchanges: &str) {
    let folder = write_program(extension, source);
    let mut program = Command::new(command[0]);
    program.args(&command[1..]).current_dir(folder.path());
    let mut child = program
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut answers = BufReader::new(child.stdout.take().unwrap()).lines();
    for (id, line) in exchanges.lines().enumerate() {
        let (request, expected) = line.split_once(" =>").unwrap();
        writeln!(
            child.stdin.as_ref().unwrap(),
            "{{\"id\":{id},{}",
            &request[1..]
        )
        .unwrap();
        let Ok(Json::Object(expected)) = serde_json::from_str(expected) else {
            continue;
        };
        let answer: Json = serde_json::from_str(&answers.next().unwrap().unwrap()).unwrap();
        assert_eq!(answer["id"], id);
        assert!(
            expected
                .iter()
                .all(|(field, value)| answer[field] == *value),
            "{line}: {answer}"
        );
        assert_eq!(
            answer["cancelled"] == true,
            answer["error"].to_string().contains("cancelled")
        );
    }
    // It must exit at the end of its input, although a call still blocks.
    assert!(child.wait().unwrap().success());
}

#[test]
fn the_python_helper_shares_its_client_and_cancels_only_coroutines() {
    check_uses("py", ASYNC_PYTHON, &["python3", "client.py"], USES);
    let lines = USES.lines().filter(|it| !it.contains("\"cancel\":"));
    let exchanges = Vec::from_iter(lines)
        .join("\n")
        .replace(r#""cancel","wait"]"#, r#""wait"]"#);
    check_uses("py", THREADED_PYTHON, &["python3", "client.py"], &exchanges);
}

#[test]
fn the_python_helper_exits_if_a_thread_or_a_task_does() {
    for source in [ASYNC_PYTHON, THREADED_PYTHON] {
        let folder = write_program(
            "py",
            &source.replace("if op.name == \"block\":", "if exit(3):"),
        );
        let mut program = Command::new("python3");
        program.arg("client.py").current_dir(folder.path());
        let mut child = program
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .spawn()
            .unwrap();
        let mut input = child.stdin.take().unwrap();
        for line in USES.lines().take(2) {
            writeln!(
                input,
                "{{\"id\":1,{}",
                &line.split_once(" =>").unwrap().0[1..]
            )
            .unwrap();
        }
        assert!(!child.wait().unwrap().success());
    }
}

#[test]
#[ignore = "needs Node.js"]
fn the_javascript_helper_shares_its_client_and_cancels() {
    check_uses("mjs", CONCURRENT_JAVASCRIPT, &["node", "client.mjs"], USES);
}

#[test]
#[ignore = "needs go"]
fn the_go_helper_shares_its_client_and_cancels() {
    check_uses(
        "go",
        CONCURRENT_GO,
        &["go", "run", "client.go", "tribunal.go"],
        USES,
    );
}
