//! Clusters of real processes: shell scripts as nodes, and this test binary in other roles.

use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use NodeState::{Died, Killed, Paused, Ready, Starting, Stopped};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value as Json, json};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::time::timeout;
use tribunal::cluster::{
    AddressBlock, AddressLayout, Cluster, ClusterError, ClusterSetup, ProcfsSocketOwners,
};
use tribunal_nemesis::Processes;
use tribunal_nemesis::fabric::FabricOptions;
use tribunal_nemesis::fabric::{Fabric, LinkRule, LinkSpec};
use tribunal_results::run::RunDir;
use tribunal_results::{NodeEvent, NodeState};
use tribunal_targets::Router as _;
use tribunal_targets::{NodeSpec, OwnTarget};

use crate::shell_nodes::{SOON, Scripts, TRIBUNAL, cluster_setup, until};

/// Ready at once, then idle, with a child in the same process group.
const IDLE: &str = r#"sleep 1000 & echo ready > "$READY"; wait"#;
/// Ready when a process is there that has left group, session and parent, and cleared its environment.
const ESCAPING: &str = r#"(env -i setsid sh -c 'echo $$ > escaped.part; mv escaped.part escaped
    exec sleep 1000' &) & while ! test -e escaped; do sleep 0.01; done
    echo ready > "$READY"; exec sleep 1000"#;
/// Ready when a child is there that has a session of its own and nothing of the run's in its
/// environment, as PostgreSQL's have.
const APART: &str = r#"env -i setsid sh -c 'echo $$ > escaped.part; mv escaped.part escaped
    exec sleep 1000' & while ! test -e escaped; do sleep 0.01; done
    echo ready > "$READY"; wait"#;
/// A node whose child really listens; see `subprocess_listening_node`.
const LISTENING: &str =
    r#"rm -f "$READY"; "$SELF" --exact cluster::subprocess_listening_node --ignored & wait"#;

type Events = UnboundedReceiver<NodeEvent>;

/// A place for one cluster.
struct Ground {
    dir: PathBuf,
    block: Arc<AddressBlock>,
    target: &'static OwnTarget<Scripts>,
}

impl Ground {
    fn new(dir: &Path) -> Self {
        let dir = dir.to_owned();
        Self {
            block: Arc::new(AddressBlock::reserve(None).unwrap()),
            target: Box::leak(Box::new(OwnTarget(Scripts {
                dir: dir.clone(),
                is_always_ready: false,
            }))),
            dir,
        }
    }

    fn data(&self, node: &str) -> PathBuf {
        self.dir.join("nodes").join(node).join("data")
    }

    fn spec(&self, i: usize, options: Json) -> NodeSpec {
        let id = format!("n{i}");
        NodeSpec {
            listen: self.block.node(i),
            peers: Vec::new(),
            advertised: None,
            nodes: Vec::new(),
            data: self.data(&id),
            bug: None,
            options,
            id: id.into(),
        }
    }

    async fn try_start(
        &self,
        options: Vec<Json>,
        guard: &str,
    ) -> (Result<Arc<Cluster>, ClusterError>, Events) {
        let (events, received) = unbounded_channel();
        let specs = options.into_iter().enumerate();
        let dir = RunDir::at(&self.dir);
        let specs = specs.map(|(i, options)| self.spec(i + 1, options));
        let cluster = Cluster::start(ClusterSetup {
            program: guard.into(),
            events,
            ..cluster_setup(self.target, specs.collect(), &dir, Arc::clone(&self.block))
        });
        (cluster.await, received)
    }

    async fn start(&self, scripts: &[&str]) -> (Arc<Cluster>, Events) {
        let options = scripts.iter().map(|script| json!({ "script": script }));
        let (cluster, events) = self.try_start(options.collect(), TRIBUNAL).await;
        (cluster.unwrap(), events)
    }

    async fn start_ready(&self, scripts: &[&str]) -> (Arc<Cluster>, Events) {
        let (cluster, events) = self.start(scripts).await;
        cluster.wait_ready(cluster.ids(), SOON).await.unwrap();
        (cluster, events)
    }
}

/// State and group of a process in `/proc`; `None` if it is gone or a zombie.
fn stat(pid: u32) -> Option<(char, u32)> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let mut fields = stat.rsplit_once(") ")?.1.split(' ');
    let state = fields.next()?.chars().next()?;
    (state != 'Z').then_some((state, fields.nth(1)?.parse().ok()?))
}

fn is_alive(pid: u32) -> bool {
    stat(pid).is_some()
}

fn is_stopped(pid: u32) -> bool {
    stat(pid).is_some_and(|(state, _)| state == 'T')
}

/// The live processes of a group.
fn members(group: u32) -> Vec<u32> {
    let all = std::fs::read_dir("/proc").unwrap().flatten();
    all.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
        .filter(|&pid| stat(pid).is_some_and(|(_, of)| of == group))
        .collect()
}

/// The children of a process, zombies too.
fn children(pid: u32) -> Vec<u32> {
    let tasks = std::fs::read_dir(format!("/proc/{pid}/task"))
        .unwrap()
        .flatten();
    let lists = tasks.filter_map(|task| std::fs::read_to_string(task.path().join("children")).ok());
    let lists: String = lists.collect();
    lists
        .split_whitespace()
        .map(|pid| pid.parse().unwrap())
        .collect()
}

fn comm(pid: u32) -> String {
    let name = std::fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default();
    name.trim().to_owned()
}

async fn next(events: &mut Events) -> NodeEvent {
    timeout(SOON, events.recv()).await.unwrap().unwrap()
}

/// The process that a node of [`ESCAPING`] or [`APART`] let go.
fn escaped(ground: &Ground, node: &str) -> u32 {
    let file = ground.data(node).join("escaped");
    std::fs::read_to_string(file)
        .unwrap()
        .trim()
        .parse()
        .unwrap()
}

#[tokio::test]
async fn a_killed_node_tells_its_status_and_is_ready_again_after_a_start() {
    let dir = tempfile::tempdir().unwrap();
    let (cluster, mut events) = Ground::new(dir.path()).start_ready(&[IDLE]).await;
    let before = cluster.pid("n1").unwrap();

    assert_eq!(cluster.kill("n1").await, Ok("signal 9 (SIGKILL)".into()));
    assert_eq!(members(before), [0; 0]);
    assert_eq!(cluster.state("n1"), Killed);
    assert_eq!(cluster.pid("n1"), None);
    assert!(
        cluster
            .kill("n1")
            .await
            .unwrap_err()
            .contains("is not running")
    );

    let after = cluster.start("n1").await.unwrap();
    assert_ne!(after, before);
    assert_eq!(cluster.start("n1").await, Ok(after), "it runs already");
    let first = [(Starting, before), (Ready, before), (Killed, before)];
    for (state, pid) in first.into_iter().chain([(Starting, after), (Ready, after)]) {
        let event = next(&mut events).await;
        assert_eq!(
            (event.state, event.pid, &*event.node),
            (state, Some(pid), "n1")
        );
    }

    assert_eq!(cluster.stop().await, [""; 0]);
    let last = next(&mut events).await;
    assert_eq!(
        (last.state, last.detail.as_str()),
        (Stopped, "signal 15 (SIGTERM)")
    );
    assert!(
        cluster
            .start("n1")
            .await
            .unwrap_err()
            .contains("shutting down")
    );
    assert_eq!(cluster.stop().await, [""; 0], "a second time does nothing");
}

#[tokio::test]
async fn a_node_that_dies_by_itself_is_a_finding_with_its_last_words() {
    let dir = tempfile::tempdir().unwrap();
    let script = r#"echo ready > "$READY"; while ! test -e end; do sleep 0.01; done
        echo "disk on fire" >&2; exit 3"#;
    let ground = Ground::new(dir.path());
    let (cluster, mut events) = ground.start_ready(&[script]).await;
    std::fs::write(ground.data("n1").join("end"), "").unwrap();
    for state in [Starting, Ready] {
        assert_eq!(next(&mut events).await.state, state);
    }
    let died = next(&mut events).await;
    assert_eq!(died.state, Died);
    assert_eq!(died.detail, "exit code 3\ndisk on fire");
    assert_eq!(cluster.stop().await, [""; 0]);
}

#[tokio::test]
async fn a_node_that_dies_at_its_start_ends_the_wait_at_once_and_shows_its_log() {
    let dir = tempfile::tempdir().unwrap();
    let dying = "echo 'no such flag: --frobnicate' >&2; exit 64";
    let (cluster, _events) = Ground::new(dir.path()).start(&["sleep 1000", dying]).await;
    let error = cluster.wait_ready(cluster.ids(), SOON).await.unwrap_err();
    let text = error.to_string();
    assert!(
        text.starts_with("n2 died before it was ready: exit code 64; see "),
        "{text}"
    );
    assert!(text.contains("nodes/n2/stderr"), "{text}");
    assert!(text.ends_with("\n    no such flag: --frobnicate"), "{text}");
    assert_eq!(cluster.stop().await, [""; 0]);
}

#[tokio::test]
async fn a_node_that_never_gets_ready_is_named_with_what_it_last_said() {
    let dir = tempfile::tempdir().unwrap();
    let electing = r#"echo electing > "$READY"; exec sleep 1000"#;
    let ground = Ground::new(dir.path());
    let (cluster, _events) = ground.start(&[IDLE, electing]).await;
    cluster.wait_ready(&cluster.ids()[..1], SOON).await.unwrap();
    let status = ground.target.0.ready_file(ground.block.node(2));
    until("n2 has a status", || {
        status.metadata().is_ok_and(|file| file.len() > 0)
    })
    .await;
    let within = Duration::from_secs(1);
    let error = cluster.wait_ready(cluster.ids(), within).await.unwrap_err();
    let ClusterError::NotReady { nodes, .. } = &error else {
        panic!("{error}");
    };
    let names: Vec<_> = nodes.iter().map(|unready| &*unready.node).collect();
    assert_eq!(names, ["n2"]);
    let text = error.to_string();
    assert!(
        text.starts_with("not ready within 1s: n2 (electing"),
        "{text}"
    );
    cluster.mark_unresponsive("n2", SOON);
    assert_eq!(cluster.state("n2"), NodeState::Unresponsive);
    assert_eq!(cluster.stop().await, [""; 0]);
}

#[tokio::test]
async fn a_node_that_lost_its_readiness_is_waited_for_anew() {
    let dir = tempfile::tempdir().unwrap();
    let ground = Ground::new(dir.path());
    let (cluster, _events) = ground.start_ready(&[IDLE]).await;
    let file = ground.target.0.ready_file(ground.block.node(1));
    std::fs::write(&file, "no quorum").unwrap();
    // The error has the new status only once a probe has read it.
    let mut within = Duration::from_millis(300);
    loop {
        let error = cluster.wait_ready(cluster.ids(), within).await.unwrap_err();
        if error.to_string().contains("no quorum") {
            break;
        }
        assert!(within < SOON, "{error}");
        within *= 2;
    }
    std::fs::write(&file, "ready\n").unwrap();
    cluster.wait_ready(cluster.ids(), SOON).await.unwrap();
    assert_eq!(cluster.stop().await, [""; 0]);
}

#[tokio::test]
async fn a_start_that_fails_half_way_leaves_nothing_behind() {
    let dir = tempfile::tempdir().unwrap();
    let ground = Ground::new(dir.path());
    let options = vec![
        json!({ "script": IDLE }),
        json!({ "program": "no-such-database" }),
    ];
    let (cluster, mut events) = ground.try_start(options, TRIBUNAL).await;
    let error = cluster.err().unwrap().to_string();
    assert!(
        error.starts_with("n2: program not found: no-such-database; install"),
        "{error}"
    );
    let first = next(&mut events).await.pid.unwrap();
    assert_eq!(members(first), [0; 0]);
}

#[tokio::test]
async fn without_a_guard_no_node_is_started() {
    let dir = tempfile::tempdir().unwrap();
    let ground = Ground::new(dir.path());
    let options = vec![json!({ "script": IDLE })];
    let (cluster, mut events) = ground.try_start(options, "false").await;
    let error = cluster.err().unwrap().to_string();
    assert!(error.contains("it exited without output"), "{error}");
    assert!(events.recv().await.is_none());
}

#[tokio::test]
async fn a_paused_node_is_stopped_with_all_its_group_until_it_is_resumed() {
    let dir = tempfile::tempdir().unwrap();
    let (cluster, mut events) = Ground::new(dir.path()).start_ready(&[IDLE]).await;
    let pid = cluster.pid("n1").unwrap();
    assert_eq!(members(pid).len(), 2, "the shell and its child");

    cluster.pause("n1").await.unwrap();
    assert!(members(pid).into_iter().all(is_stopped));
    assert_eq!(cluster.state("n1"), Paused);
    let waited = cluster
        .wait_ready(cluster.ids(), Duration::from_millis(50))
        .await;
    assert!(waited.unwrap_err().to_string().contains("it is paused"));

    cluster.resume("n1").await.unwrap();
    assert!(!members(pid).into_iter().any(is_stopped));
    cluster
        .resume("n1")
        .await
        .expect("it does nothing to a node that runs");
    for state in [Starting, Ready, Paused, Ready] {
        assert_eq!(next(&mut events).await.state, state);
    }

    cluster.pause("n1").await.unwrap();
    assert_eq!(cluster.stop().await, [""; 0]);
    assert_eq!(next(&mut events).await.state, Paused);
    let last = next(&mut events).await;
    assert_eq!(
        (last.state, last.detail.as_str()),
        (Stopped, "signal 15 (SIGTERM)")
    );
}

#[tokio::test]
async fn what_has_left_the_group_is_paused_resumed_and_killed_with_its_node() {
    let dir = tempfile::tempdir().unwrap();
    let ground = Ground::new(dir.path());
    let (cluster, _events) = ground.start_ready(&[APART]).await;
    let apart = escaped(&ground, "n1");
    cluster.pause("n1").await.unwrap();
    assert!(is_stopped(apart));
    cluster.resume("n1").await.unwrap();
    assert!(is_alive(apart) && !is_stopped(apart));
    cluster.pause("n1").await.unwrap();
    // Not by us: nobody but its parent could have known the child.
    signal(cluster.pid("n1").unwrap(), Signal::SIGKILL);
    until("it is gone, too", || !is_alive(apart)).await;
    until("its end is known", || cluster.pid("n1").is_none()).await;

    let file = ground.data("n1").join("escaped");
    std::fs::remove_file(&file).unwrap();
    cluster.start("n1").await.unwrap();
    until("it has a child again", || file.exists()).await;
    let apart = escaped(&ground, "n1");
    cluster.kill("n1").await.unwrap();
    assert!(!is_alive(apart));
    assert_eq!(cluster.stop().await, [""; 0]);
}

#[tokio::test]
async fn a_node_that_ignores_sigterm_is_killed_and_a_slow_one_is_awaited() {
    let dir = tempfile::tempdir().unwrap();
    let deaf = r#"trap '' TERM; echo ready > "$READY"; while :; do sleep 1000; done"#;
    let slow = r#"trap 'trap "" TERM; sleep 4; exit 0' TERM; echo ready > "$READY"; while :; do sleep 0.1; done"#;
    let (cluster, _events) = Ground::new(dir.path()).start_ready(&[deaf, slow]).await;
    assert_eq!(
        tokio::join!(cluster.terminate("n1"), cluster.terminate("n2")),
        (Ok("signal 9 (SIGKILL)".into()), Ok("exit code 0".into()))
    );
    let expired = ["n1", "n2"].map(|node| cluster.expired_grace(node).map(|it| it.as_secs()));
    assert_eq!(expired, [Some(3), None]);
    assert_eq!(cluster.state("n1"), Killed);
    assert_eq!(cluster.stop().await, [""; 0]);
}

#[tokio::test]
async fn faults_on_one_node_wait_for_each_other() {
    let dir = tempfile::tempdir().unwrap();
    let (cluster, _events) = Ground::new(dir.path()).start_ready(&[IDLE]).await;
    let (killed, started) = tokio::join!(cluster.kill("n1"), cluster.start("n1"));
    assert_eq!(killed, Ok("signal 9 (SIGKILL)".into()));
    assert_eq!(cluster.pid("n1"), started.ok());
    assert!(cluster.pid("n1").is_some());
    assert_eq!(cluster.stop().await, [""; 0]);
}

#[tokio::test]
async fn the_daemon_of_a_node_ends_with_it() {
    let dir = tempfile::tempdir().unwrap();
    let ground = Ground::new(dir.path());
    let (cluster, _events) = ground.start_ready(&[ESCAPING]).await;
    let escaped = escaped(&ground, "n1");
    until("it is a sleep", || comm(escaped) == "sleep").await;
    assert_eq!(cluster.stop().await, [""; 0]);
    assert!(!is_alive(escaped));
}

#[tokio::test]
async fn a_server_shuts_down_gracefully_although_its_wrapper_dies_at_once() {
    let server = r#"sh -c 'trap "sleep 0.1; touch saved; exit" TERM; echo ready > "$READY"
        while :; do sleep 0.01; done'"#;
    for wrapper in [
        format!("{server} & wait"),
        format!("(setsid {server} &); sleep 1000"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let ground = Ground::new(dir.path());
        let (cluster, _events) = ground.start_ready(&[&wrapper]).await;
        cluster.terminate("n1").await.unwrap();
        assert!(ground.data("n1").join("saved").exists(), "{wrapper}");
        assert_eq!(cluster.stop().await, [""; 0]);
    }
}

#[tokio::test]
async fn a_node_keeps_its_signals_and_its_exit_status() {
    let dir = tempfile::tempdir().unwrap();
    let script = "kill -TERM $PPID; kill -USR1 $PPID; kill -40 $$";
    let (cluster, mut events) = Ground::new(dir.path()).start(&[script]).await;
    assert_eq!(next(&mut events).await.state, Starting);
    let exit = next(&mut events).await;
    assert_eq!((exit.state, &*exit.detail), (Died, "signal 40 (unknown)"));
    assert_eq!(cluster.stop().await, [""; 0]);
}

#[tokio::test]
async fn shared_memory_survives_a_kill_and_is_removed_only_if_a_node_created_it() {
    const CREATE: &str =
        "import ctypes; c = ctypes.CDLL(None); print(c.shmget(0, 1, 0o600), flush=True)";
    let exists = |id: &str| {
        let table = std::fs::read_to_string("/proc/sysvipc/shm").unwrap();
        table
            .lines()
            .any(|line| line.split_whitespace().nth(1) == Some(id.trim()))
    };
    let foreign = Command::new("python3").args(["-c", CREATE]).output();
    let foreign = String::from_utf8(foreign.unwrap().stdout).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let ground = Ground::new(dir.path());
    let script = format!(
        r#"(setsid python3 -c '{CREATE}; c.shmat({foreign}, 0, 0); c.pause()' > id &)
        until test -s id; do sleep 0.01; done; {IDLE}"#
    );
    let (cluster, _events) = ground.start_ready(&[&script]).await;
    let own = std::fs::read_to_string(ground.data("n1").join("id")).unwrap();
    cluster.kill("n1").await.unwrap();
    assert!(exists(&own));
    assert_eq!(cluster.stop().await, [""; 0]);
    let removal = Command::new("ipcrm").args(["-m", foreign.trim()]).status();
    assert!(removal.unwrap().success() && !exists(&own));
}

#[tokio::test]
async fn a_cluster_that_is_dropped_takes_everything_with_it() {
    let dir = tempfile::tempdir().unwrap();
    let ground = Ground::new(dir.path());
    let (cluster, _events) = ground.start_ready(&[ESCAPING]).await;
    let (escaped, pid) = (escaped(&ground, "n1"), cluster.pid("n1").unwrap());
    drop(cluster);
    let gone = || !is_alive(pid) && !is_alive(escaped);
    until("node and escaped process are gone", gone).await;
}

/// A controller in a process of its own, and what it holds.
struct Controller {
    process: std::process::Child,
    guard: u32,
    /// A running node, a paused node with a child apart, and a process that escaped from a node.
    pids: [u32; 4],
    lock: SocketAddr,
}

impl Controller {
    async fn start(dir: &Path) -> Self {
        let process = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", "cluster::subprocess_controller", "--ignored"])
            .env("CLUSTER_DIR", dir)
            .spawn()
            .unwrap();
        let held = dir.join("held");
        until("the controller holds its cluster", || held.exists()).await;
        let held: Json = serde_json::from_slice(&std::fs::read(held).unwrap()).unwrap();
        let pid = |what: &str| u32::try_from(held[what].as_u64().unwrap()).unwrap();
        let guards = || {
            let children = children(process.id()).into_iter();
            Vec::from_iter(children.filter(|&pid| comm(pid) == "tribunal"))
        };
        until("the reapers have their own name", || guards().len() == 1).await;
        Self {
            guard: guards()[0],
            process,
            pids: ["running", "paused", "apart", "escaped"].map(pid),
            lock: held["lock"].as_str().unwrap().parse().unwrap(),
        }
    }
}

fn signal(pid: u32, signal: Signal) {
    kill(Pid::from_raw(pid.try_into().unwrap()), signal).unwrap();
}

#[tokio::test]
async fn when_the_controller_is_killed_every_process_dies_and_then_the_block_is_free() {
    let dir = tempfile::tempdir().unwrap();
    let mut controller = Controller::start(dir.path()).await;
    assert_eq!(controller.pids.map(is_alive), [true; 4]);
    assert!(is_stopped(controller.pids[1]) && is_stopped(controller.pids[2]));
    assert!(TcpListener::bind(controller.lock).is_err());

    for at_the_terminal in [
        Signal::SIGINT,
        Signal::SIGTERM,
        Signal::SIGHUP,
        Signal::SIGQUIT,
    ] {
        signal(controller.guard, at_the_terminal);
    }
    controller.process.kill().unwrap();
    controller.process.wait().unwrap();
    until("the block is free", || {
        TcpListener::bind(controller.lock).is_ok()
    })
    .await;
    assert_eq!(controller.pids.map(is_alive), [false; 4]);
    until("the guard is gone", || !is_alive(controller.guard)).await;
}

#[tokio::test]
async fn even_without_the_guard_all_processes_die_with_their_controller() {
    let dir = tempfile::tempdir().unwrap();
    let mut controller = Controller::start(dir.path()).await;
    signal(controller.guard, Signal::SIGKILL);
    until("the guard is gone", || !is_alive(controller.guard)).await;
    assert_eq!(controller.pids.map(is_alive), [true; 4]);

    controller.process.kill().unwrap();
    controller.process.wait().unwrap();
    until("all are gone", || {
        controller.pids.map(is_alive) == [false; 4] && members(controller.pids[0]).is_empty()
    })
    .await;
}

#[test]
#[ignore = "subprocess of another test"]
fn subprocess_controller() {
    let dir = std::env::var_os("CLUSTER_DIR").unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        let ground = Ground::new(Path::new(&dir));
        let (cluster, _events) = ground.start_ready(&[IDLE, APART, ESCAPING]).await;
        cluster.pause("n2").await.unwrap();
        let held = json!({
            "running": cluster.pid("n1"),
            "paused": cluster.pid("n2"),
            "apart": escaped(&ground, "n2"),
            "escaped": escaped(&ground, "n3"),
            "lock": ground.block.lock(),
        });
        let held = serde_json::to_vec(&held).unwrap();
        // The other process must not see a part of the file.
        let draft = ground.dir.join("held.new");
        std::fs::write(&draft, held).unwrap();
        std::fs::rename(draft, ground.dir.join("held")).unwrap();
        std::future::pending::<()>().await;
    });
}

/// Other tests in this process open files and start processes too, so a subprocess does the counting.
#[test]
#[ignore = "slow"]
fn twenty_clusters_leak_neither_descriptors_nor_processes() {
    let mut alone = Command::new(std::env::current_exe().unwrap());
    alone.args([
        "--ignored",
        "--exact",
        "cluster::subprocess_twenty_clusters",
    ]);
    let output = String::from_utf8(alone.output().unwrap().stdout).unwrap();
    assert!(output.contains("1 passed"), "{output}");
}

#[tokio::test]
#[ignore = "subprocess of another test"]
async fn subprocess_twenty_clusters() {
    let open = || std::fs::read_dir("/proc/self/fd").unwrap().count();
    let mine = || children(std::process::id());
    let mut before = 0;
    for cycle in 0..20 {
        let dir = tempfile::tempdir().unwrap();
        let (cluster, events) = Ground::new(dir.path())
            .start_ready(&[IDLE, IDLE, IDLE])
            .await;
        assert!(mine().len() >= 4, "nodes and guard are counted");
        assert_eq!(cluster.stop().await, [""; 0]);
        drop((cluster, events));
        if cycle == 0 {
            before = open();
        }
    }
    until("descriptors are closed again", || open() <= before).await;
    assert_eq!(mine(), [0; 0]);
}

#[tokio::test]
async fn an_address_that_is_taken_is_reported_with_its_holder() {
    let dir = tempfile::tempdir().unwrap();
    let ground = Ground::new(dir.path());
    let _taken = TcpListener::bind(ground.block.node(1)).unwrap();
    let options = vec![json!({ "script": IDLE })];
    let (cluster, _events) = ground.try_start(options, TRIBUNAL).await;
    let error = cluster.err().unwrap().to_string();
    let me = format!("is taken by process {} (", std::process::id());
    assert!(
        error.contains(&me) && error.contains("stop that process"),
        "{error}"
    );
}

#[tokio::test]
async fn a_node_is_not_ready_if_another_process_answers_in_its_place() {
    let dir = tempfile::tempdir().unwrap();
    let ground = Ground::new(dir.path());
    let late = r#"while ! test -e go; do sleep 0.01; done; echo ready > "$READY"
        exec sleep 1000"#;
    let (cluster, _events) = ground.start(&[late]).await;
    let taken = TcpListener::bind(ground.block.node(1)).unwrap();
    std::fs::write(ground.data("n1").join("go"), "").unwrap();
    let error = cluster.wait_ready(cluster.ids(), SOON).await.unwrap_err();
    let me = format!("process {} (", std::process::id());
    assert!(matches!(&error, ClusterError::AddressTaken { by, .. } if by.starts_with(&me)));
    // A child that another test is starting may have a copy of the socket, which would keep listening.
    let _ = std::net::TcpStream::from(std::os::fd::OwnedFd::from(taken))
        .shutdown(std::net::Shutdown::Both);
    assert_eq!(cluster.stop().await, [""; 0]);
}

#[tokio::test]
async fn a_node_whose_child_listens_is_ready_in_either_layout_and_can_restart() {
    for layout in [AddressLayout::Addresses, AddressLayout::Ports] {
        let dir = tempfile::tempdir().unwrap();
        let mut ground = Ground::new(dir.path());
        ground.block = Arc::new(AddressBlock::reserve(Some(layout)).unwrap());
        let (cluster, _events) = ground.start_ready(&[LISTENING, LISTENING]).await;
        assert!(
            TcpListener::bind(ground.block.node(1)).is_err(),
            "it does listen"
        );
        cluster.kill("n1").await.unwrap();
        cluster.start("n1").await.unwrap();
        cluster.wait_ready(cluster.ids(), SOON).await.unwrap();
        assert_eq!(cluster.stop().await, [""; 0]);
    }
}

#[test]
#[ignore = "subprocess of another test"]
fn subprocess_listening_node() {
    let address = std::env::var_os("LISTEN").unwrap();
    let _listener = TcpListener::bind(address.to_str().unwrap()).unwrap();
    std::fs::write(std::env::var_os("READY").unwrap(), "ready\n").unwrap();
    loop {
        std::thread::park();
    }
}

#[tokio::test]
async fn a_connection_around_the_fabric_is_found_and_named() {
    let dir = tempfile::tempdir().unwrap();
    let ground = Ground::new(dir.path());
    let there = ground.block.node(1);
    let peer = format!("/dev/tcp/{}/{}", there.ip(), there.port());
    let dial = format!(
        r#"until (exec 3<>{peer}) 2>/dev/null; do sleep 0.05; done
        exec 3<>{peer}; echo ready > "$READY"; exec sleep 1000"#
    );
    let nodes = vec![
        json!({ "script": IDLE }),
        json!({ "program": "bash", "script": dial }),
    ];
    let (cluster, _events) = ground.try_start(nodes, TRIBUNAL).await;
    let cluster = cluster.unwrap();
    // In the place of n1, whose script does not listen.
    let listener = TcpListener::bind(there).unwrap();
    // What this process opens itself is the fabric's, or a probe.
    let _ours = std::net::TcpStream::connect(there).unwrap();
    let dialling = &cluster.ids()[1..];
    cluster.wait_ready(dialling, SOON).await.unwrap();
    let found = cluster.bypass().expect("n2 is connected to n1");
    let named = format!("of n2 is connected to n1 at {there}");
    assert!(found.contains(&named), "{found}");
    drop(listener);
    cluster.kill("n2").await.unwrap();
    assert_eq!(cluster.bypass(), None);
    cluster.stop().await;
}

#[tokio::test]
async fn a_process_that_has_detached_itself_belongs_to_its_node() {
    let dir = tempfile::tempdir().unwrap();
    let ground = Ground::new(dir.path());
    let there = ground.block.node(1);
    let to_itself = format!("/dev/tcp/{}/{}", there.ip(), there.port());
    let script = format!(
        r#"(env -i setsid bash -c 'until (exec 3<>{to_itself}) 2>/dev/null; do sleep 0.05; done
            exec 3<>{to_itself}; echo $$ > escaped.part; mv escaped.part escaped
            exec sleep 1000' &); while ! test -e escaped; do sleep 0.01; done
        echo ready > "$READY"; exec sleep 1000"#
    );
    let nodes = vec![json!({ "program": "bash", "script": script })];
    let (cluster, _events) = ground.try_start(nodes, TRIBUNAL).await;
    let cluster = cluster.unwrap();
    // In the place of n1, whose script does not listen.
    let listener = TcpListener::bind(there).unwrap();
    let detached = ground.data("n1").join("escaped");
    until("it is connected", || detached.exists()).await;
    assert_eq!(cluster.bypass(), None, "it talks to itself");
    drop(listener);
    let detached = escaped(&ground, "n1");
    cluster.pause("n1").await.unwrap();
    assert!(is_stopped(detached));
    cluster.kill("n1").await.unwrap();
    assert!(!is_alive(detached));
    assert_eq!(cluster.stop().await, [""; 0]);
}

/// Says its name every 20 ms to the address in `$TO`, from a child that has left its group: a
/// system with a supervisor may do that.
const TALKING: &str = r#"echo ready > "$READY"; (env -i TO=$TO setsid bash -c 'exec 3<> /dev/tcp/$TO
    while echo "$0" >&3; do sleep 0.02; done' "$NAME" &); sleep 1000"#;

/// What a node says to the one address of n3, and the fabric in between.
struct OneAddress {
    cluster: Arc<Cluster>,
    fabric: Arc<Fabric>,
    /// What has arrived from each, in lines.
    heard: Arc<Mutex<BTreeMap<String, usize>>>,
}

impl OneAddress {
    /// n1 and n2 talk to n3, which is this test.
    async fn open(dir: &Path) -> Self {
        let ground = Ground::new(dir);
        let there = tokio::net::TcpListener::bind(ground.block.node(3))
            .await
            .unwrap();
        let links = ["n1", "n2", "clients"].map(|from| LinkSpec {
            from: from.into(),
            to: "n3".into(),
            listen: ground.block.link(3, 3),
            dial: ground.block.node(3),
        });
        let nature = FabricOptions {
            owners: Some(Arc::new(ProcfsSocketOwners::of(
                &ground.block,
                "clients".into(),
            ))),
            ..FabricOptions::default()
        };
        let fabric = Fabric::open(nature, links.into(), 1).await.unwrap();
        let heard = Arc::new(Mutex::new(BTreeMap::new()));
        tokio::spawn(hear(there, Arc::clone(&heard)));
        let to = ground.block.link(3, 3).to_string().replace(':', "/");
        let script = |name| format!("TO={to} NAME={name}; export TO NAME\n{TALKING}");
        let (cluster, _) = ground.start_ready(&[&script("n1"), &script("n2")]).await;
        Self {
            cluster,
            fabric,
            heard,
        }
    }

    fn lines(&self, from: &str) -> usize {
        *self.heard.lock().unwrap().get(from).unwrap_or(&0)
    }

    /// Waits for a few more lines.
    async fn hears(&self, from: &str) {
        let before = self.lines(from);
        until(from, || self.lines(from) > before + 5).await;
    }
}

async fn hear(listener: tokio::net::TcpListener, heard: Arc<Mutex<BTreeMap<String, usize>>>) {
    use tokio::io::{AsyncBufReadExt, BufReader};
    while let Ok((stream, _)) = listener.accept().await {
        let heard = Arc::clone(&heard);
        tokio::spawn(async move {
            let mut lines = BufReader::new(stream).lines();
            while let Ok(Some(line)) = lines.next_line().await {
                *heard.lock().unwrap().entry(line).or_default() += 1;
            }
        });
    }
}

#[tokio::test]
async fn a_rule_on_a_link_to_an_address_that_all_dial_hits_the_processes_of_one_node() {
    let dir = tempfile::tempdir().unwrap();
    let net = OneAddress::open(dir.path()).await;
    net.hears("n1").await;
    net.hears("n2").await;
    for (cut, free) in [("n1", "n2"), ("n2", "n1")] {
        let held = || net.fabric.counters(free, "n3").bytes_held;
        let held_before = held();
        assert!(net.fabric.set(cut, "n3", LinkRule::cut()));
        until("bytes held", || {
            net.fabric.since_set(cut, "n3").bytes_held > 0
        })
        .await;
        // What was on its way has arrived when the other has been heard for a while.
        net.hears(free).await;
        let before = net.lines(cut);
        net.hears(free).await;
        assert_eq!(net.lines(cut), before);
        assert_eq!(held(), held_before);
        net.fabric.clear(cut, "n3");
        net.hears(cut).await;
    }
    for from in ["n1", "n2"] {
        assert_eq!(net.fabric.counters(from, "n3").opened, 1, "{from}");
    }
    // This very process is no node.
    let address = net.fabric.address("clients", "n3").unwrap();
    let mut client = tokio::net::TcpStream::connect(address).await.unwrap();
    tokio::io::AsyncWriteExt::write_all(&mut client, b"x\n")
        .await
        .unwrap();
    until("a client's line", || net.lines("x") == 1).await;
    assert_eq!(net.fabric.counters("clients", "n3").opened, 1);
    assert_eq!(net.cluster.stop().await, [""; 0]);
    net.fabric.close().await;
}
