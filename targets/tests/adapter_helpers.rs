//! The adapter's loop in the helper files of `docs/models`.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

use serde_json::{Value as Json, json};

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

fn check_helper(extension: &str, source: &str, command: &[&str], traceback: &str) {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name);
    let models = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/models");
    let helper = format!("tribunal.{extension}");
    fs::copy(models.join(&helper), path(&helper)).unwrap();
    fs::write(path(&format!("client.{extension}")), source).unwrap();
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
