//! Clocks and disks of real processes, broken and mended, seen from outside.

use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use nix::time::{ClockId, clock_gettime};
use serde_json::{Value as Json, json};
use tokio::time::sleep;
use tribunal::clock::RunClock;
use tribunal::cluster::{AddressBlock, Cluster, ClusterSetup};
use tribunal::run::critical_sections::CriticalSections;
use tribunal_nemesis::context::{ClusterRoles, FaultTasks};
use tribunal_nemesis::fabric::{Fabric, FabricOptions};
use tribunal_nemesis::{
    FaultContext, FaultRequirement, HealOutcome, Injection, InjectionOutcome, Processes,
    RegisteredFault, find, rng,
};
use tribunal_results::NodeState;
use tribunal_results::run::RunDir;
use tribunal_targets::{NodeSpec, OwnTarget, RegisteredTarget};

use crate::shell_nodes::{SOON, Scripts, cluster_setup, until};

/// One node that runs, and what faults may do to it.
pub(crate) struct Ground {
    dir: tempfile::TempDir,
    listen: SocketAddr,
    pub(crate) cluster: Arc<Cluster>,
    field: FaultContext,
}

impl Ground {
    pub(crate) async fn start(script: &str, needs: &[FaultRequirement]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let target = Box::leak(Box::new(OwnTarget(Scripts {
            dir: dir.path().to_owned(),
            is_always_ready: true,
        })));
        Self::with(dir, target, json!({ "script": script }), needs).await
    }

    async fn with(
        dir: tempfile::TempDir,
        target: &'static dyn RegisteredTarget,
        options: Json,
        needs: &[FaultRequirement],
    ) -> Self {
        let block = Arc::new(AddressBlock::reserve(None).unwrap());
        let listen = block.node(1);
        let run = RunDir::at(dir.path());
        let spec = NodeSpec {
            id: "n1".into(),
            listen,
            peers: Vec::new(),
            advertised: None,
            nodes: vec!["n1".into()],
            data: run.node("n1").join("data"),
            bug: None,
            options,
        };
        let cluster = Cluster::start(ClusterSetup {
            needs: needs.to_vec(),
            ..cluster_setup(target, vec![spec], &run, block)
        })
        .await
        .unwrap();
        let field = FaultContext {
            nodes: vec!["n1".into()],
            processes: cluster.clone(),
            fabric: Fabric::open(FabricOptions::default(), Vec::new(), 1)
                .await
                .unwrap(),
            clients: Arc::new(CriticalSections::new(RunClock::start())),
            tasks: FaultTasks::default(),
            roles: ClusterRoles::default(),
            members: None,
            recovery: Duration::from_secs(10),
        };
        Self {
            dir,
            listen,
            cluster,
            field,
        }
    }

    fn data(&self, file: &str) -> PathBuf {
        self.cluster.data("n1").unwrap().join(file)
    }

    pub(crate) async fn until(&self, what: &str, done: impl Fn() -> bool) {
        until(what, done).await;
    }

    /// A file that the script makes outside of its directory.
    pub(crate) fn out(&self, file: &str) -> PathBuf {
        self.dir.path().join(file)
    }

    /// Waits until the script has made a file outside of its directory.
    pub(crate) async fn until_made(&self, file: &str) {
        let path = self.out(file);
        self.until(file, || path.exists()).await;
    }

    pub(crate) async fn inject(&self, name: &str, options: Json) -> (Broken<'_>, InjectionOutcome) {
        let fault = find(name).unwrap();
        let choose = fault.configure(&options).unwrap();
        let injection = choose(&self.field, &mut rng::stream(1, &[])).unwrap();
        let injected = fault.inject(&injection, &self.field).await;
        let ground = self;
        (
            Broken {
                ground,
                fault,
                injection,
            },
            injected,
        )
    }

    pub(crate) async fn stop(self) {
        assert_eq!(self.cluster.stop().await, [""; 0]);
    }
}

pub(crate) struct Broken<'a> {
    ground: &'a Ground,
    fault: &'static dyn RegisteredFault,
    injection: Injection,
}

impl Broken<'_> {
    pub(crate) async fn heal(&self) -> HealOutcome {
        self.fault.heal(&self.injection, &self.ground.field).await
    }
}

fn installed(injected: &InjectionOutcome) -> &Json {
    match injected {
        InjectionOutcome::Installed(proof) => proof,
        InjectionOutcome::Skipped(why) => panic!("skipped: {why}"),
    }
}

/// Seconds that a reference node's clock is ahead of this process's, as it says itself.
fn ahead(listen: SocketAddr) -> Option<i64> {
    let mut stream = TcpStream::connect(listen).ok()?;
    writeln!(
        stream,
        r#"{{"src":"t","dest":"n1","body":{{"type":"status","msg_id":1}}}}"#
    )
    .ok()?;
    let mut line = String::new();
    BufReader::new(stream).read_line(&mut line).ok()?;
    let answer: Json = serde_json::from_str(&line).ok()?;
    let theirs = answer["body"]["wall_ns"].as_i64()? / 1_000_000_000;
    Some(theirs - clock_gettime(ClockId::CLOCK_REALTIME).unwrap().tv_sec())
}

fn near(found: Option<i64>, wanted: i64) -> bool {
    found.is_some_and(|found| (found - wanted).abs() <= 5)
}

#[tokio::test]
async fn a_nodes_clock_is_wrong_for_it_alone_even_after_a_restart_until_it_is_cured() {
    let target = tribunal_targets::find("eventual-kv").unwrap();
    let dir = tempfile::tempdir().unwrap();
    let ground = Ground::with(dir, target, Json::Null, &[FaultRequirement::Clocks]).await;
    let listen = ground.listen;
    ground.until("right", || near(ahead(listen), 0)).await;
    let (fault, injected) = ground.inject("clock-jump", json!({ "by": "-2h" })).await;
    assert_eq!(
        installed(&injected)["n1"]["skew"]["offset_ns"],
        -7_200_000_000_000_i64
    );
    assert!(near(ahead(listen), -7200), "{:?}", ahead(listen));
    ground.cluster.kill("n1").await.unwrap();
    ground.cluster.start("n1").await.unwrap();
    ground
        .until("wrong again", || near(ahead(listen), -7200))
        .await;
    for _ in 0..2 {
        let healed = fault.heal().await;
        assert!(healed.bit, "{}", healed.proof);
        assert_eq!(
            healed.proof["n1"]["last_moved_by_ns"],
            -7_200_000_000_000_i64
        );
        assert!(near(ahead(listen), 0));
    }
    ground.cluster.kill("n1").await.unwrap();
    ground.cluster.start("n1").await.unwrap();
    ground
        .until("right after a restart", || near(ahead(listen), 0))
        .await;
    ground.stop().await;
}

#[tokio::test]
async fn a_clock_that_nobody_reads_through_was_not_broken() {
    let ground = Ground::start("while sleep 0.01; do :; done", &[FaultRequirement::Clocks]).await;
    let (fault, injected) = ground.inject("clock-jump", json!({ "by": "2h" })).await;
    installed(&injected);
    sleep(Duration::from_millis(100)).await;
    let healed = fault.heal().await;
    assert!(!healed.bit, "{}", healed.proof);
    ground.stop().await;
}

#[tokio::test]
async fn faults_of_what_was_not_laid_are_skipped() {
    let ground = Ground::start("exec sleep 1000", &[]).await;
    until("n1 is ready", || {
        ground.cluster.state("n1") == NodeState::Ready
    })
    .await;
    for name in [
        "clock-jump",
        "clock-drift",
        "clock-strobe",
        "disk-full",
        "disk-error",
    ] {
        let (fault, injected) = ground.inject(name, Json::Null).await;
        assert!(
            matches!(&injected, InjectionOutcome::Skipped(why) if why.contains("was started with"))
        );
        assert!(!fault.heal().await.bit);
    }
    let (_, injected) = ground.inject("lose-unsynced", Json::Null).await;
    assert!(matches!(injected, InjectionOutcome::Skipped(_)));
    assert_eq!(
        ground.cluster.state("n1"),
        NodeState::Ready,
        "it was not killed"
    );
    // An empty file is none, and the script has no other.
    let (fault, injected) = ground.inject("bit-flip", json!({ "down": false })).await;
    assert!(
        matches!(&injected, InjectionOutcome::Skipped(why) if why.contains("no file with data"))
    );
    fault.heal().await;
    ground.stop().await;
}

fn mounts(process: &str) -> usize {
    let mounts = std::fs::read_to_string(format!("/proc/{process}/mountinfo")).unwrap();
    mounts
        .lines()
        .filter(|line| line.contains("fuse.tribunal"))
        .count()
}

#[tokio::test]
#[ignore = "needs FUSE"]
async fn what_a_program_did_not_sync_is_gone_when_the_power_fails_and_only_then() {
    let script = "echo kept > a; mkdir d; echo moved > d/b; sync a d/b; echo lost >> a; mv d e
        echo new > c; cat a e/b c > $OUT/seen.part; mv $OUT/seen.part $OUT/seen; exec sleep 1000";
    let ground = Ground::start(script, &[FaultRequirement::Disk]).await;
    ground.until_made("seen").await;
    let seen = std::fs::read_to_string(ground.dir.path().join("seen")).unwrap();
    assert_eq!(seen, "kept\nlost\nmoved\nnew\n");
    let pid = ground.cluster.pid("n1").unwrap().to_string();
    assert_eq!(
        (mounts(&pid), mounts("self")),
        (1, 0),
        "nobody else sees the layer"
    );
    assert_eq!(
        std::fs::read_to_string(ground.data("a")).unwrap(),
        "kept\nlost\n"
    );

    let (fault, injected) = ground.inject("lose-unsynced", Json::Null).await;
    let lost = &installed(&injected)["n1"]["lost"];
    assert_eq!(
        (&lost["a"]["length_before"], &lost["a"]["length"]),
        (&json!(10), &json!(5))
    );
    let left = ["a", "e/b", "c"].map(|file| std::fs::read_to_string(ground.data(file)).unwrap());
    assert_eq!(left, ["kept\n", "moved\n", ""]);
    assert_eq!(ground.cluster.state("n1"), NodeState::Killed);
    assert!(fault.heal().await.bit);
    assert_ne!(ground.cluster.pid("n1").unwrap().to_string(), pid);
    ground.stop().await;
}

#[tokio::test]
#[ignore = "needs FUSE"]
async fn what_is_synced_is_the_file_whatever_it_is_called_or_all_files() {
    let script = "echo all > e; sync -f .; echo lost >> e
        echo linked > a; ln a b; sync b; rm a; echo lost >> b
        echo old > c; sync c; ln c c2; echo new > d; sync d; mv d c; echo lost >> c; echo lost >> c2
        > $OUT/done; exec sleep 1000";
    let ground = Ground::start(script, &[FaultRequirement::Disk]).await;
    ground.until_made("done").await;
    let (fault, _) = ground.inject("lose-unsynced", Json::Null).await;
    let left =
        ["b", "c", "c2", "e"].map(|file| std::fs::read_to_string(ground.data(file)).unwrap());
    assert_eq!(left, ["linked\n", "new\n", "old\n", "all\n"]);
    assert!(fault.heal().await.bit);
    ground.stop().await;
}

#[tokio::test]
#[ignore = "needs FUSE"]
async fn what_was_damaged_is_not_mended_by_a_loss_of_power() {
    let script = "[ -e a ] || { printf 0123456789 > a; sync a; printf more >> a; }
        > $OUT/done; exec sleep 1000";
    let ground = Ground::start(script, &[FaultRequirement::Disk]).await;
    ground.until_made("done").await;
    let options = json!({ "file": "a", "bytes": 64 });
    let (fault, injected) = ground.inject("truncate", options).await;
    let left = installed(&injected)["n1"]["bytes_after"].clone();
    assert!(fault.heal().await.bit);
    let (fault, _) = ground.inject("lose-unsynced", Json::Null).await;
    let length = std::fs::metadata(ground.data("a")).unwrap().len();
    assert_eq!(left, length);
    assert!(fault.heal().await.bit);
    ground.stop().await;
}

#[tokio::test]
#[ignore = "needs FUSE"]
async fn a_disk_that_is_full_or_fails_or_is_slow_is_as_before_when_it_is_mended() {
    // What `cat` says names the error; what a shell says itself need not.
    let script = "printf %4096s x > $OUT/line; while :; do
            cat $OUT/line >> log 2>> $OUT/errors && sync log 2>> $OUT/errors && echo x >> $OUT/done
        done";
    let ground = Ground::start(script, &[FaultRequirement::Disk]).await;
    let out = ground.dir.path().to_owned();
    let length = |file: &str| out.join(file).metadata().map_or(0, |it| it.len());
    let faults = [
        ("disk-full", "No space left"),
        ("disk-error", "Input/output error"),
        ("slow-fsync", ""),
    ];
    for (name, error) in faults {
        let before = length("done");
        ground.until("works", || length("done") > before).await;
        let (fault, injected) = ground.inject(name, Json::Null).await;
        let proof = installed(&injected);
        assert!(
            proof["n1"]["tier"].as_str().unwrap().contains("FUSE"),
            "{proof}"
        );
        if error.is_empty() {
            // Each takes 50 ms at least.
            let (before, wait) = (length("done"), Duration::from_millis(600));
            sleep(wait).await;
            assert!((length("done") - before) / 2 <= 12);
        } else {
            let told = || std::fs::read_to_string(out.join("errors")).unwrap_or_default();
            ground.until(name, || told().contains(error)).await;
            let before = length("done");
            sleep(Duration::from_millis(50)).await;
            assert!(
                length("done") <= before + 2,
                "{name} lets something through"
            );
        }
        let healed = fault.heal().await;
        assert!(healed.bit, "{}", healed.proof);
        let before = length("done");
        ground
            .until("works again", || length("done") > before)
            .await;
    }
    ground.stop().await;
}

#[tokio::test]
#[ignore = "needs FUSE"]
async fn a_node_that_stops_when_its_log_cannot_be_written_was_ended_by_the_fault() {
    // It writes to its log when it starts, which needs a new block if the log is empty.
    let target = tribunal_targets::find("eventual-kv").unwrap();
    let dir = tempfile::tempdir().unwrap();
    let ground = Ground::with(dir, target, Json::Null, &[FaultRequirement::Disk]).await;
    let up = || near(ahead(ground.listen), 0);
    ground.until("up", up).await;
    let (fault, _) = ground.inject("disk-full", Json::Null).await;
    ground.cluster.kill("n1").await.unwrap();
    std::fs::write(ground.dir.path().join("nodes/n1/data/wal"), "").unwrap();
    ground.cluster.start("n1").await.unwrap();
    let state = || ground.cluster.state("n1");
    ground
        .until("stopped", || state() == NodeState::Killed)
        .await;
    let log = ground.dir.path().join("nodes/n1/stderr");
    let log = std::fs::read_to_string(&log).unwrap_or_else(|e| panic!("{}: {e}", log.display()));
    assert!(log.contains("No space left"), "{log}");
    assert!(fault.heal().await.bit);
    ground.until("up again", up).await;
    ground.stop().await;
}

/// Some programs notice late that their disk has failed them.
#[tokio::test]
#[ignore = "needs FUSE"]
async fn a_node_that_ends_because_of_its_disk_after_that_is_healed_is_started_again() {
    let script = r#"test -e "$OUT/again" && { touch "$OUT/back"; exec sleep 1000; }
        touch "$OUT/up"; until ! printf %4096s x >> log; do sleep 0.01; done 2> /dev/null
        touch "$OUT/again"; until test -e "$OUT/healed"; do sleep 0.01; done; exit 1"#;
    let ground = Ground::start(script, &[FaultRequirement::Disk]).await;
    ground.until_made("up").await;
    let (fault, _) = ground.inject("disk-full", Json::Null).await;
    ground.until_made("again").await;
    assert!(fault.heal().await.bit);
    std::fs::write(ground.dir.path().join("healed"), "").unwrap();
    ground.until_made("back").await;
    let nodes = ground.field.nodes.clone();
    ground.cluster.wait_ready(&nodes, SOON).await.unwrap();
    ground.stop().await;
}

#[tokio::test]
async fn a_flipped_bit_stays_flipped_in_the_file_that_was_named() {
    let script = "printf 0123456789 > a.log; printf 0123456789 > b; > $OUT/ready; exec sleep 1000";
    let ground = Ground::start(script, &[]).await;
    ground.until_made("ready").await;
    let options = json!({ "files": ["*.log"], "down": false });
    let (fault, injected) = ground.inject("bit-flip", options).await;
    let proof = &installed(&injected)["n1"];
    let (bytes, at) = (
        std::fs::read(ground.data("a.log")).unwrap(),
        proof["offset"].as_u64(),
    );
    let differing = bytes.iter().zip(b"0123456789").filter(|(a, b)| a != b);
    assert_eq!(differing.count(), 1);
    assert_eq!(json!(bytes[at.unwrap() as usize]), proof["after"]);
    assert_eq!(std::fs::read(ground.data("b")).unwrap(), b"0123456789");
    let pid = ground.cluster.pid("n1");
    assert!(fault.heal().await.bit && ground.cluster.pid("n1") == pid);
    ground.stop().await;
}
