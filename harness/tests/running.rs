//! Systems that a test starts, and a run only attaches to: their faults are commands of the suite. One
//! is on a machine of its own, a network namespace with an SSH server. Where there is no `sshd`, or no
//! right to make such a namespace, the test says so and passes.

use std::path::Path;
use std::process::{Child, Command, Stdio};

use crate::common::{Run, exit, text_of, tribunal, wait_until};

/// `ctl.sh start|stop|check`: a service manager for one server, whose process belongs to nobody.
const CONTROL: &str = r#"cd "$(dirname "$0")"
case $1 in
    start) setsid python3 SERVER HOST:PORT data OPTION >log 2>&1 & echo $! >pid ;;
    stop) kill -9 "$(cat pid)" ;;
    is-down) ! kill -0 "$(cat pid)" 2>/dev/null ;;
esac
"#;

const SUITE: &str = r#"
suite: elsewhere
runs:
  - target:
      type: running
      options:
        nodes: ["HOST:PORT"]
        client: { http: { operations: {
          read: { method: GET, path: "/{{key}}", absent: [404], value: "" },
          write: { method: PUT, path: "/{{key}}", body: "{{value}}" } } } }
    workload: register
    nemesis:
      faults:
        - type: command
          name: kill-server
          inject: [REMOTE sh, "{{suite.dir}}/ctl.sh", stop]
          heal: [REMOTE sh, "{{suite.dir}}/HEAL", start]
          shows: [REMOTE sh, "{{suite.dir}}/ctl.sh", is-down]
      quiet: 300ms
      hold: 200ms
    time: 5s
"#;

struct Service {
    folder: Run,
}

impl Service {
    fn start(option: &str, heal: &str) -> Self {
        let service = Self::written(Run::new(), "localhost", "", [option, heal]);
        service.control("start");
        service
    }

    /// Writes the files. `remote` are the first words of each command, with a comma behind each.
    fn written(folder: Run, host: &str, remote: &str, [option, heal]: [&str; 2]) -> Self {
        let free = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let port = free.local_addr().unwrap().port().to_string();
        drop(free);
        let server = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/tutorial/server.py");
        std::fs::create_dir(folder.folder().join("data")).unwrap();
        for (name, text) in [("ctl.sh", CONTROL), ("suite.yaml", SUITE)] {
            let text = text.replace("PORT", &port).replace("SERVER", server);
            let text = text.replace("HOST", host).replace("REMOTE ", remote);
            let text = text.replace("OPTION", option).replace("HEAL", heal);
            std::fs::write(folder.folder().join(name), text).unwrap();
        }
        Self { folder }
    }

    fn control(&self, what: &str) -> bool {
        let control = self.folder.folder().join("ctl.sh");
        Command::new("sh")
            .arg(control)
            .arg(what)
            .status()
            .unwrap()
            .success()
    }

    fn test(&self, code: i32) -> String {
        let suite = self.folder.folder().join("suite.yaml");
        text_of(&(self.folder).assert_run(suite.to_str().unwrap(), &["-v"], exit(code, &[])))
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        self.control("stop");
    }
}

#[test]
#[ignore = "slow"]
fn a_running_system_is_broken_and_healed_by_commands() {
    let service = Service::start("--fixed", "ctl.sh");
    let said = service.test(0);
    assert!(said.contains("× command"), "{said}");
    assert!(!service.control("is-down"), "it is healed, and goes on");
    let service = Service::start("--lazy", "ctl.sh");
    service.test(1);
}

#[test]
#[ignore = "slow"]
fn a_node_that_cannot_be_healed_ends_the_run_with_the_command_to_type() {
    let service = Service::start("--fixed", "no-such-script");
    let said = service.test(70);
    assert!(said.contains("the broken node n1, healed by `sh"), "{said}");
    let doctor = text_of(&tribunal(&["doctor"]));
    assert!(doctor.contains("no-such-script"), "{doctor}");
    // Somebody repairs the command; then it can be healed.
    let (own, missing) = ("ctl.sh", "no-such-script");
    let folder = service.folder.folder();
    std::fs::copy(folder.join(own), folder.join(missing)).unwrap();
    let doctor = text_of(&tribunal(&["doctor", "--clean"]));
    assert!(doctor.contains("removed:"), "{doctor}");
    wait_until("the server is up", || !service.control("is-down"));
}

/// A machine with an SSH server: a network namespace, which has one address.
struct Machine {
    name: String,
    address: String,
    server: Option<Child>,
}

impl Machine {
    fn start(folder: &Path) -> Self {
        // The second octet of the network must stay below 256.
        let id = std::process::id() % 16_000;
        let (name, net) = (
            format!("tribunal-{id}"),
            format!("10.{}.{}", 192 + id / 250, id % 250),
        );
        let mut machine = Self {
            address: format!("{net}.2"),
            server: None,
            name: name.clone(),
        };
        let key = folder.join("key").display().to_string();
        let run = |line: &str| {
            let done = Command::new("sh").args(["-c", line]).output().unwrap();
            done.status.success()
        };
        let (ours, theirs) = (format!("tr{id}a"), format!("tr{id}b"));
        let made = run(&format!(
            "command -v sshd && ip netns add {name} && ip link add {ours} type veth peer {theirs} netns {name} \
             && ip address add {net}.1/24 dev {ours} && ip link set {ours} up \
             && ip -n {name} address add {net}.2/24 dev {theirs} && ip -n {name} link set {theirs} up \
             && ip -n {name} link set lo up && ssh-keygen -q -t ed25519 -N '' -f {key} \
             && cp {key}.pub {key}.allowed && mkdir -p /run/sshd"
        ));
        assert!(
            made,
            "no sshd, or no permission to create network namespaces"
        );
        let options = ["-D", "-e", "-p", "22", "-f", "/dev/null", "-h", &key];
        let allowed = format!("AuthorizedKeysFile={key}.allowed");
        let server = Command::new("ip")
            .args(["netns", "exec", &name, "/usr/sbin/sshd"])
            .args(options)
            .args(["-o", &allowed, "-o", "StrictModes=no", "-o", "PidFile=none"])
            .stderr(Stdio::null())
            .spawn();
        machine.server = Some(server.unwrap());
        machine
    }

    /// The words before a command that runs there.
    fn remote(&self, folder: &Path) -> String {
        let key = folder.join("key").display().to_string();
        let no_host = "-oUserKnownHostsFile=/dev/null";
        format!(
            "ssh, -q, -i, {key}, -oStrictHostKeyChecking=no, {no_host}, \"root@{{{{node.host}}}}\", "
        )
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        if let Some(server) = &mut self.server {
            let _ended = server.kill().and_then(|()| server.wait());
        }
        let _gone = Command::new("ip")
            .args(["netns", "delete", &self.name])
            .output();
    }
}

#[test]
#[ignore = "needs root and an SSH server"]
fn a_node_behind_ssh_is_broken_and_healed() {
    let folder = Run::new();
    let machine = Machine::start(folder.folder());
    for (option, expected) in [("--fixed", 0), ("--lazy", 1)] {
        let remote = machine.remote(folder.folder());
        let service = Service::written(Run::new(), &machine.address, &remote, [option, "ctl.sh"]);
        let control = service.folder.folder().join("ctl.sh");
        let start = |what: &str| {
            let mut command = Command::new("ip");
            command.args(["netns", "exec", &machine.name, "sh"]);
            command.arg(&control).arg(what).status().unwrap()
        };
        start("start");
        let said = service.test(expected);
        if expected == 1 {
            assert!(said.contains("stale-read"), "{said}");
        }
    }
}

#[test]
fn faults_of_processes_are_refused_where_there_are_none() {
    let folder = Run::new();
    let suite = SUITE
        .replace("PORT", "1")
        .replace("type: command", "type: kill");
    let suite = suite.split("          name:").next().unwrap().to_owned() + "    time: 1s\n";
    let file = folder.folder().join("suite.yaml");
    std::fs::write(&file, suite).unwrap();
    let output = tribunal(&["run", file.to_str().unwrap(), "--dry-run"]);
    assert_eq!(output.status.code(), Some(64));
    assert!(text_of(&output).contains("the nodes are managed externally"));
}
