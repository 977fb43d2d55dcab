//! Runs one probe under Docker Compose and under Tribunal, and compares what it sees.

use std::fs::{self, File};
use std::process::{Child, Command};

use serde_json::json;

use crate::common::wait_until;
use crate::compose_runtime::{Project, succeed};

const COMPOSE: &str = r#"
name: probe
services:
  web:
    image: probe:1
    command: [sh, /probe.sh]
    user: app
    group_add: [7]
    working_dir: /made/for/it
    init: true
    read_only: true
    shm_size: 8m
    cap_add: [NET_ADMIN]
    cap_drop: [MKNOD]
    ulimits: { nofile: { soft: 500, hard: 600 }, core: 0 }
    sysctls: { net.core.somaxconn: 777 }
    tmpfs: ["/scratch:size=1m,mode=1770", /tmp]
    secrets: [password]
    volumes_from: ["db:ro"]
    volumes:
      - ./probe.sh:/probe.sh:ro
      - ./password:/private/file:ro
      - ./absent:/absent
      - filled:/seed
      - { type: volume, source: empty, target: /srv/dev/empty, volume: { nocopy: true } }
    extra_hosts: ["elsewhere:192.0.2.7"]
    links: ["db:database"]
    networks: [front]
    depends_on: [db, hidden]
  db:
    image: probe:1
    command: [sh, -c, 'cp -p /run/secrets/token /setting /lent; touch /lent/done; exec httpd -f -p 80']
    volumes: [/lent]
    secrets: [{ source: token, uid: "1000", gid: "60", mode: 0440 }]
    configs: [setting]
    networks: { front: { ipv4_address: 172.29.7.9 } }
  hidden:
    image: probe:1
    command: [httpd, -f, -p, "80"]
    networks: [back]
networks:
  front: { ipam: { config: [{ subnet: 172.29.7.0/24 }] } }
  back: {}
volumes: { filled: {}, empty: {} }
secrets: { password: { file: ./password }, token: { environment: TOKEN } }
configs: { setting: { content: "a=1" } }
"#;

/// Prints one line for each observation.
const PROBE: &str = r#"
see() { echo "$1: $(eval "$2" 2>/dev/null | tr '\n\t' '  ')"; }
can() { see "$1" "($2) >/dev/null && echo yes || echo no"; }
until test -e /lent/done; do sleep 0.05; done
see user 'id -u; id -G; echo $HOME $PATH $PWD; umask'
see limits 'ulimit -Sn; ulimit -Hn; ulimit -c'
see capabilities 'grep ^Cap /proc/self/status'
see sysctls 'cd /proc/sys/net; cat core/somaxconn ipv4/ip_unprivileged_port_start ipv4/ping_group_range'
see init 'cat /proc/1/comm'
see devices 'ls /dev | grep -vx core'
see modes 'stat -c "%n %a %u %g" /private /scratch /tmp /absent /made/for/it /lent/token /lent/setting'
see sizes 'stat -fc "%T %b" /scratch /dev/shm'
see files 'cat /seed/first /srv/dev/kept /run/secrets/password /lent/setting; ls /absent /srv/dev/empty'
see mounts 'for it in / /lent /seed /probe.sh /run/secrets/password; do grep " $it " /proc/mounts | cut -d" " -f4 | cut -c1-2; done'
can 'write to the root' 'touch /private/new'
can 'execute in tmpfs' 'cp /bin/busybox /tmp/true && /tmp/true'
can 'open stderr' 'echo > /dev/stderr'
can HOSTNAME 'test "$HOSTNAME" = "$(hostname)"'
can 'own name' 'hostname -i'
see 'extra host' 'awk "/elsewhere/ { print \$1 }" /etc/hosts'
see 'name server' 'grep ^nameserver /etc/resolv.conf'
can 'name service' 'nslookup -type=a db. 127.0.0.11 | grep 172.29.7.9'
for host in db database 172.29.7.9 hidden; do
    can "reach $host" "for try in 1 2; do timeout 1 nc $host 80 </dev/null && exit; sleep 0.2; done; false"
done
echo end
test -z "$(ls /absent)" && exec httpd -f -p 80
"#;

/// A Docker engine in its own namespaces, so that it touches neither the machine's network nor
/// another engine, and takes all its processes with it.
struct Engine<'a> {
    project: &'a Project,
    process: Child,
}

impl<'a> Engine<'a> {
    fn start(project: &'a Project) -> Self {
        let script = r#"mount -t tmpfs none /run; ip link set lo up
            exec dockerd --config-file "$0/daemon.json" --data-root "$0/data" --host "unix://$0/socket""#;
        project.write("engine/daemon.json", "{}");
        let log = File::create(project.path("engine/log")).unwrap();
        let process = Command::new("setpriv")
            .args([
                "--pdeathsig=KILL",
                "unshare",
                "--net",
                "--pid",
                "--mount-proc",
                "--kill-child",
            ])
            .args(["sh", "-ec", script])
            .arg(project.path("engine"))
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .spawn()
            .unwrap();
        let engine = Self { project, process };
        wait_until("the engine answers", || {
            let output = engine.command("docker", &["version"]).output();
            output.unwrap().status.success()
        });
        engine
    }

    fn address(&self) -> String {
        format!("unix://{}", self.project.path("engine/socket").display())
    }

    fn command(&self, program: &str, arguments: &[&str]) -> Command {
        let mut command = Command::new(program);
        command.args(arguments).current_dir(self.project.path(""));
        command
            .env("DOCKER_HOST", self.address())
            .env("TOKEN", "token");
        command
    }
}

impl Drop for Engine<'_> {
    fn drop(&mut self) {
        // Only the engine can remove the control groups of its containers.
        let _ = self
            .command("docker-compose", &["down", "--timeout=0"])
            .output();
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[test]
#[ignore = "needs root, dockerd, docker-compose and busybox"]
fn a_probe_sees_the_same_under_docker_compose_and_under_tribunal() {
    let project = Project::new();
    project.write("compose.yaml", COMPOSE);
    project.write("probe.sh", PROBE);
    project.write("password", "password\n");
    let engine = Engine::start(&project);
    succeed(&mut engine.command("sh", &["-c", "tar -c -C image . | docker import - probe:1"]));

    let mut tribunal = project.command(json!({}), json!({}));
    succeed(tribunal.env("DOCKER_HOST", engine.address()));
    let ours = fs::read_to_string(project.result("nodes/web.n1/stdout")).unwrap();

    succeed(&mut engine.command("docker-compose", &["up", "--detach"]));
    let mut theirs = String::new();
    wait_until("the probe has ended under Docker", || {
        theirs = succeed(&mut engine.command("docker", &["logs", "probe-web-1"]));
        theirs.lines().any(|line| line == "end")
    });
    let pairs = theirs.lines().zip(ours.lines()).filter(|(a, b)| a != b);
    let differences = pairs.map(|(a, b)| format!("Docker:   {a}\nTribunal: {b}\n"));
    let differences: String = differences.collect();
    assert!(ours.ends_with("end\n"), "{ours}");
    assert!(differences.is_empty(), "{differences}");
}
