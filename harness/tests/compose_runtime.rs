//! The files and processes of the containers of a Compose project.
//!
//! The image is a directory with busybox. A service checks what it sees and only then listens, so a
//! run passes only if all checks hold.

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value as Json, json};

use crate::common::{Run, text_of};

/// An adapter for `unique-ids` that needs nothing from the service.
const ADAPTER: &str = r#"
import json, sys, uuid
for line in sys.stdin:
    request = json.loads(line)
    print(json.dumps({"id": request["id"], "type": "ok", "value": uuid.uuid4().hex}), flush=True)
"#;
const SECRET: &str = "a-value-that-must-not-stay";

/// A Compose project in a temporary directory, which also receives its runs.
pub(crate) struct Project {
    run: Run,
    pub(crate) image: PathBuf,
}

impl Project {
    pub(crate) fn new() -> Self {
        let run = Run::new();
        let image = run.folder().join("image");
        let project = Self { run, image };
        project.write(
            "image/etc/passwd",
            "root:x:0:0::/root:\napp:x:1000:1000::/home/app:\n",
        );
        project.write("image/etc/group", "root:x:0:\napp:x:1000:\nssl:x:60:app\n");
        project.write("image/seed/first", "of the image\n");
        project.write("image/srv/dev/kept", "kept\n");
        project.write("image/private/old", "");
        let private = project.image.join("private");
        std::os::unix::fs::chown(&private, Some(1000), Some(1000)).unwrap();
        fs::set_permissions(private, fs::Permissions::from_mode(0o750)).unwrap();
        let bin = project.image.join("bin");
        fs::create_dir(&bin).unwrap();
        fs::copy("/bin/busybox", bin.join("busybox")).unwrap();
        let applets = Command::new("/bin/busybox").arg("--list").output().unwrap();
        for applet in text_of(&applets).lines().filter(|name| *name != "busybox") {
            symlink("busybox", bin.join(applet)).unwrap();
        }
        project
    }

    pub(crate) fn path(&self, path: &str) -> PathBuf {
        self.run.folder().join(path)
    }

    pub(crate) fn write(&self, path: &str, text: &str) {
        fs::create_dir_all(self.path(path).parent().unwrap()).unwrap();
        fs::write(self.path(path), text).unwrap();
    }

    /// The command that runs `compose.yaml`, whose service `web` listens at port 80. `web` has more
    /// options for that group, and `plan` more fields of the plan.
    pub(crate) fn command(&self, web: Json, plan: Json) -> Command {
        let merge = |mut base: Json, more: Json| {
            let fields = more.as_object().cloned().unwrap();
            base.as_object_mut().unwrap().extend(fields);
            base
        };
        let options = json!({
            "file": self.path("compose.yaml"),
            "groups": { "web": merge(json!({ "port": 80 }), web) },
            "client": { "group": "web", "adapter": ["python3", "-c", ADAPTER], "operations": ["generate"] },
        });
        let base = json!({
            "target": { "type": "compose", "options": options },
            "workload": "unique-ids", "clients": 1, "rate": 20, "time": "1s", "nemesis": "none",
            "evidence": { "ok_operations": 1, "cross_observations": 0, "concurrency": 0, "final_reads": 0 },
        });
        let suite = json!({ "suite": "project", "runs": [merge(base, plan)] });
        self.write("suite.yaml", &suite.to_string());
        let mut command = Command::new(env!("CARGO_BIN_EXE_tribunal"));
        command.arg("run").arg(self.path("suite.yaml"));
        command.args(["--out", &self.run.out()]);
        command.env("TRIBUNAL_CACHE", self.path("cache"));
        command.env("TOKEN", SECRET);
        command
    }

    /// Writes `compose.yaml`, in which `IMAGE` stands for the image.
    fn define(&self, compose: &str) {
        let compose = compose.replace("IMAGE", &self.image.display().to_string());
        self.write("compose.yaml", &compose);
    }

    /// A file of the latest run.
    pub(crate) fn result(&self, path: &str) -> PathBuf {
        self.run.latest("project").join(path)
    }
}

/// Runs a command that must succeed, and returns its output.
pub(crate) fn succeed(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{}", text_of(&output));
    text_of(&output)
}

fn is_found_in(directory: &Path, text: &str) -> bool {
    let mut grep = Command::new("grep");
    grep.args(["-rq", text]).arg(directory.join("."));
    grep.status().unwrap().success()
}

#[test]
#[ignore = "needs namespaces, docker-compose and busybox"]
fn services_share_their_writes_and_the_host_keeps_its_files() {
    let project = Project::new();
    project.write("state/old", "old\n");
    project.write("conf/a", "");
    project.write("password", SECRET);
    symlink(project.path("conf"), project.image.join("escape")).unwrap();
    project.define(
        r#"
services:
  writer:
    image: IMAGE
    command: [sh, -c, 'echo new > /state/old; touch /shared/x /anonymous/x; exec sleep 99']
    volumes: ["./state:/state", "shared:/shared", /anonymous]
  web:
    image: IMAGE
    command:
      - sh
      - -exc
      - |
        until test -e /shared/x; do sleep 0.05; done
        grep new /app/state/old; grep new /view/old
        touch /view/x || touch /conf/x || test -e /anonymous/x || touch /app/made /escape/in/x
        test -e /app/made -a -e /conf/a -a -d /conf/deep/er
        test -z "$$(ls /missing)"; cmp /run/secrets/file /run/secrets/variable
        find /app >/dev/null
        exec httpd -f -p 80
    secrets: [file, variable]
    volumes: ["./absent:/conf/deep/er", "./conf:/conf:ro", ".:/app", "./state:/view:ro",
              "shared:/shared", /anonymous, "./nothing:/missing", "other:/escape/in"]
volumes: { shared: {}, other: {} }
secrets: { file: { file: ./password }, variable: { environment: TOKEN } }
"#,
    );
    succeed(&mut project.command(json!({}), json!({})));
    assert_eq!(fs::read(project.path("state/old")).unwrap(), b"old\n");
    for path in [
        "made",
        "absent",
        "nothing",
        "conf/deep",
        "conf/in",
        "conf/x",
    ] {
        assert!(!project.path(path).exists(), "{path}");
    }
    assert!(is_found_in(&project.result("binds"), "new"));
    assert!(!is_found_in(&project.result(""), SECRET));
}

#[test]
#[ignore = "needs namespaces, docker-compose and busybox"]
fn a_mount_point_in_a_read_only_directory_is_not_made_on_the_host() {
    let project = Project::new();
    project.write("conf/a", "a\n");
    project.write("other/b", "b\n");
    let _socket = std::os::unix::net::UnixListener::bind(project.path("engine.sock")).unwrap();
    project.define(
        r#"
services:
  web:
    image: IMAGE
    command: [sh, -exc, 'cat /conf/a /conf/new/b; touch /conf/a || touch /conf/c || test -S /engine || exec httpd -f -p 80']
    volumes: ["./other/b:/conf/new/b:ro", "./conf:/conf:ro", "./engine.sock:/engine"]
"#,
    );
    let output = succeed(&mut project.command(json!({}), json!({})));
    assert!(output.contains("engine.sock is replaced"), "{output}");
    assert_eq!(project.path("conf").read_dir().unwrap().count(), 1);
}

#[test]
#[ignore = "needs namespaces, docker-compose and busybox"]
fn a_power_failure_counts_only_where_it_reaches_files() {
    let plan = json!({
        "nemesis": { "faults": [{ "type": "lose-unsynced", "nodes": "all" }], "quiet": "200ms", "hold": "100ms" },
        "time": "2s",
    });
    for (replicas, is_reached) in [(1, true), (2, false)] {
        let project = Project::new();
        project.write("data/log", "");
        project.define(&format!(
            r#"
services:
  web:
    image: IMAGE
    scale: {replicas}
    command: [sh, -exc, 'test ! -e /run/x; touch /run/x; echo a >> /data/log; exec httpd -f -p 80']
    volumes: ["./data:/data"]
    tmpfs: /run
"#
        ));
        let output = project.command(json!({}), plan.clone()).output().unwrap();
        let (passed, output) = (output.status.success(), text_of(&output));
        let history = fs::read_to_string(project.result("history.jsonl")).unwrap();
        assert_eq!(history.contains(r#""bit":true"#), is_reached, "{output}");
        assert_eq!(passed, is_reached, "{output}");
        assert_eq!(
            output.contains("do not reach /data"),
            !is_reached,
            "{output}"
        );
        assert_eq!(fs::read(project.path("data/log")).unwrap(), b"");
    }
}

#[test]
#[ignore = "needs namespaces, docker-compose and busybox"]
fn commands_run_as_docker_exec_does_and_output_is_never_truncated() {
    let project = Project::new();
    project.define(
        r#"
services:
  web:
    image: IMAGE
    command: [sh, -ec, 'echo one; echo two > /dev/stdout; exec httpd -f -p 80']
    user: app
    group_add: [7]
    working_dir: /a/b
  shell: { image: IMAGE, command: [sh], stdin_open: true }
  terminal: { image: IMAGE, command: [sh], tty: true }
"#,
    );
    let check = r#"test "$(id -G) $PWD $HOME $HOSTNAME" = "1000 7 60 /a/b /home/app $(hostname)"
        test -e /proc/self/status; grep httpd /proc/1/comm > /dev/stderr"#;
    let web = json!({ "ready": { "command": ["sh", "-exc", check] } });
    succeed(&mut project.command(web, json!({})));
    let log = fs::read_to_string(project.result("nodes/web.n1/stdout")).unwrap();
    assert_eq!(log, "one\ntwo\n");
}

#[test]
#[ignore = "needs namespaces, docker-compose and busybox"]
fn a_container_gets_its_own_devices_and_no_copy_of_a_secret_file() {
    let project = Project::new();
    project.write("app.env", SECRET);
    project.define(
        r#"
services:
  web:
    image: IMAGE
    command:
      - sh
      - -exc
      - |
        test -s /app.env; test -e /seed/first; echo > /dev/null; echo > /quiet
        for path in /dev/null /dev/stdin /quiet; do
          test "$$(stat -Lc %d $$path)" = "$$(stat -c %d /dev)"
        done
        exec httpd -f -p 80
    volumes:
      - ./app.env:/app.env
      - /dev/null:/quiet
      - { type: volume, source: data, target: /seed, volume: { subpath: part } }
volumes: { data: {} }
"#,
    );
    succeed(&mut project.command(json!({}), json!({})));
    assert!(!is_found_in(&project.result(""), SECRET));
}
