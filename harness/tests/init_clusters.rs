//! `tribunal init` for clusters on localhost, and the adapters that it drafts for each interface.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Output;

use crate::common::{PATH, Run, assert_output, command, exit, tribunal};

/// A store for the lines of `text_client.py`: `server.py HOST:PORT DIRECTORY`.
const TEXT_SERVER: &str = r#"
import socketserver, sys
cells = {}
class Store(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        for line in self.rfile:
            verb, key, *value = line.split()
            if verb == b"SET":
                cells[key] = value[0]
            self.wfile.write((b"OK" if value else cells.get(key, b"NOT_FOUND")) + b"\n")
host, port = sys.argv[1].split(":")
socketserver.ThreadingTCPServer.request_queue_size = 128
socketserver.ThreadingTCPServer((host, int(port)), Store).serve_forever()
"#;

/// The program that `cli_client.py` calls, for `TEXT_SERVER`.
const COMMAND_LINE_CLIENT: &str = r#"#!/bin/bash
exec 3<>"/dev/tcp/${2/://}" || exit 2
if [ "$3" = get ]; then echo "GET $4"; else echo "SET $4 $5"; fi >&3
read -r answer <&3 || exit 2
[ "$answer" != NOT_FOUND ] || { echo "not found" >&2; exit 1; }
echo "$answer"
"#;

const HTTP_SERVER: &str = include_str!("../../docs/tutorial/server.py");
/// A script that leaves a trace when it runs.
const TRACED_SCRIPT: &str = "#!/bin/sh\ntouch \"$0.ran\"\n";
const SHORT_LOAD: [&str; 6] = ["--only", "load", "--time", "2s", "--rate", "100"];

struct Project(Run);

impl Project {
    fn with_files(files: &[(&str, &str)]) -> Self {
        let project = Self(Run::new());
        for (name, text) in files {
            let path = project.0.folder().join("project").join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(&path, text).unwrap();
            let mode = if text.starts_with("#!") { 0o755 } else { 0o644 };
            fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
        }
        project
    }

    fn path(&self, name: &str) -> String {
        format!("{}/project/{name}", self.0.folder().display())
    }

    fn read(&self, name: &str) -> Option<String> {
        fs::read_to_string(self.path(name)).ok()
    }

    fn suite(&self) -> String {
        self.read("tribunal/suite.yaml").unwrap()
    }

    fn init(&self, options: &[&str]) -> Output {
        tribunal(&[&["init", &self.path("")], options].concat())
    }

    fn dry_run(&self, name: &str) -> Output {
        tribunal(&["run", &self.path(&format!("tribunal/{name}")), "--dry-run"])
    }

    fn assert_load_passes(&self) {
        let suite = self.path("tribunal/suite.yaml");
        self.0.assert_run(&suite, &SHORT_LOAD, exit(0, &[]));
    }

    fn assert_adapter_is_sound(&self, name: &str) {
        let adapter = self.path(&format!("tribunal/{name}"));
        let output = tribunal(&["adapter", "test", "--", "python3", &adapter]);
        assert_output(&output, 0, &[" 0 failed"]);
    }
}

#[test]
fn commands_become_a_short_suite_and_are_not_run() {
    let commands = [1, 2, 3, 4, 5].map(|id| {
        format!("--command=./kv --raft 700{id} --http 800{id} --bind '{{{{ GetIP }}}}' &")
    });
    let commands = commands.each_ref().map(String::as_str);
    for client in ["http", "cli", "text", "redis", "grpc"] {
        let project = Project::with_files(&[("kv", TRACED_SCRIPT)]);
        let options = [
            "--client",
            client,
            "--client-ports=8001,8002,8003,8004,8005",
        ];
        let output = project.init(&[&commands[..], &options].concat());
        assert_output(&output, 0, &["5 nodes"]);
        assert!(project.suite().lines().count() <= 25, "{}", project.suite());
        assert_eq!(project.suite().matches("' &\"\n").count(), 5);
        assert_output(&project.dry_run("suite.yaml"), 0, &["nodes: 5"]);
        assert_eq!(project.read("kv.ran"), None);
    }
}

#[test]
fn a_procfile_with_one_program_becomes_a_cluster() {
    let procfile = "kv1: ./kv --raft 7001 --port 8001\nkv2: ./kv --raft 7002 --port 8002\n";
    let project = Project::with_files(&[("kv", TRACED_SCRIPT), ("Procfile", procfile)]);
    assert_output(&project.init(&["--model"]), 0, &["clients at 8001, 8002"]);
    assert!(project.suite().contains("procfile: \"../Procfile\""));
    for suite in ["suite.yaml", "custom.yaml"] {
        assert_output(&project.dry_run(suite), 0, &["nodes: 2"]);
    }
    assert_eq!(project.read("kv.ran"), None);
}

#[test]
fn unclear_client_ports_are_left_to_the_user() {
    let procfile = "kv1: ./kv 7001 8001\nkv2: ./kv 7002 8002\n";
    let project = Project::with_files(&[("kv", TRACED_SCRIPT), ("Procfile", procfile)]);
    let advice = ["fill in `client_ports`", "n2 mentions 7002, 8002"];
    assert_output(&project.init(&[]), 0, &advice);
    assert_output(&project.dry_run("suite.yaml"), 64, &["client_ports"]);
    let ports = "--client-ports=8001,8002";
    assert_output(&project.init(&[ports]), 64, &["--force"]);
    assert_output(&project.init(&[ports, "--force"]), 0, &[]);
    assert_output(&project.dry_run("suite.yaml"), 0, &[]);
}

#[test]
fn mistakes_in_the_options_write_nothing() {
    let project = Project::with_files(&[("kv", TRACED_SCRIPT), ("nodes", "a: ./kv\n./kv\n")]);
    for (options, message) in [
        (&["--command=./kv", "--client-ports=1,2"][..], "for 1 node"),
        (&["--command=./kv 'open"], "not closed"),
        (&["--client-ports=8001"], "--command"),
        (&["--procfile=absent"], "cannot read absent"),
        (&["--procfile=nodes"], "line 2"),
        (&["--client=redis", "--lang=java"], "--lang python"),
    ] {
        assert_output(&project.init(options), 64, &[message]);
        assert!(!fs::exists(project.path("tribunal")).unwrap());
    }
}

#[test]
fn several_programs_are_listed_until_one_is_chosen() {
    let project = Project::with_files(&[
        ("go.mod", "module kv"),
        ("cmd/bench/main.go", "package main"),
        ("cmd/kvd/main.go", "package main"),
    ]);
    assert_output(&project.init(&[]), 64, &["--bin bench --bin kvd"]);
    let build = "go build -o kvd ./cmd/kvd";
    assert_output(&project.init(&["--bin", "kvd"]), 0, &[build]);
    assert_output(&project.init(&["--ci", "github"]), 0, &[]);
    let setup = project.read("tribunal/setup.sh").unwrap();
    assert!(
        setup.contains(r#"go build -o "kvd" "./cmd/kvd""#),
        "{setup}"
    );
}

#[test]
#[ignore = "slow"]
fn the_requests_of_a_clusters_suite_work() {
    let project = Project::with_files(&[("server.py", HTTP_SERVER)]);
    let node = "--command=python3 server.py 127.0.0.1:38701 . --fixed";
    assert_output(&project.init(&[node]), 0, &["clients at 38701"]);
    project.assert_load_passes();
}

#[test]
#[ignore = "slow"]
fn the_adapters_for_text_and_for_a_command_line_client_work() {
    for client in ["text", "cli"] {
        let project =
            Project::with_files(&[("server.py", TEXT_SERVER), ("client", COMMAND_LINE_CLIENT)]);
        assert_output(&project.init(&["--client", client]), 0, &[]);
        project.assert_adapter_is_sound(&format!("{client}_client.py"));
        project.assert_load_passes();
    }
}

#[test]
#[ignore = "needs Redis"]
fn the_adapter_for_the_redis_protocol_works() {
    let project = Project::with_files(&[("README", "")]);
    let options = ["--client=redis", "--bin=redis-server", "--"];
    let arguments = ["--bind", "{{node.host}}", "--port", "{{node.port}}"];
    assert_output(&project.init(&[&options[..], &arguments].concat()), 0, &[]);
    project.assert_adapter_is_sound("redis_client.py");
    project.assert_load_passes();
}

/// A project whose adapter is in Go, and whose `go` is this script.
fn project_with_go(script: &str) -> Project {
    let mut project = Project::with_files(&[("server.py", HTTP_SERVER), ("tools/go", script)]);
    let arguments = ["--", "{{node.addr}}", "{{data_dir}}", "--fixed"];
    assert_output(&project.init(&arguments), 0, &[]);
    let options = [&["--force", "--lang=go"], &arguments[..]].concat();
    assert_output(&project.init(&options), 0, &[]);
    let path = format!("{}:{}", project.path("tools"), *PATH);
    project.0.set_env("PATH", path);
    project.0.set_env("TRIBUNAL_CACHE", project.path("cache"));
    project
}

#[test]
#[ignore = "slow"]
fn a_go_adapter_is_built_once_for_all_clients() {
    // The program that this builds is the adapter in Python.
    let project = project_with_go(
        r#"#!/bin/sh
echo "$1" >>"$0.calls"
until [ "$1" = -o ]; do shift || exit 1; done
printf '#!/bin/sh\nexec python3 %s\n' "${3%.go}.py" >"$2"
chmod +x "$2"
"#,
    );
    project.assert_load_passes();
    // A run may be repeated, and a short one measures the system first.
    let calls = project.read("tools/go.calls").unwrap();
    assert!(calls.lines().all(|call| call == "build"), "{calls}");
    assert!(calls.lines().count() <= 6, "{calls}");
}

#[test]
fn the_error_of_a_go_adapters_build_is_shown() {
    let project = project_with_go("#!/bin/sh\necho 'client.go:7: undefined: x' >&2\nexit 1\n");
    let message = ["cannot build the adapter", "undefined: x"];
    let suite = project.path("tribunal/suite.yaml");
    project
        .0
        .assert_run(&suite, &SHORT_LOAD, exit(70, &message));
    let mut test = command(&[
        "adapter",
        "test",
        "--",
        &project.path("tools/go"),
        "run",
        "a.go",
    ]);
    let output = test.env("TRIBUNAL_CACHE", project.path("cache")).output();
    assert_output(&output.unwrap(), 64, &message);
}
