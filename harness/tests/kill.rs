//! SIGKILL of the controller at ten instants, from start-up to the middle of the load: nothing is
//! left running, every address is free again, and the history can be judged.

use std::net::{SocketAddr, TcpListener};
use std::time::Duration;

use crate::common::{Run, processes_of, tribunal, wait_until};
use tribunal_results::history::journal;

const SUITE: &str = "
suite: killed
runs:
  - target: quorum-register
    workload: register
    nodes: 3
    clients: 10
    rate: 2000
    nemesis: [kill, pause, partition]
    time: 60s
";

/// Instants of the kill, in milliseconds after the start.
const INSTANTS_MS: [u64; 10] = [60, 150, 260, 420, 700, 1033, 1390, 1777, 2215, 2918];

#[test]
#[ignore = "long: runs real nodes for a while"]
fn nothing_is_left_and_little_is_lost_whenever_the_controller_is_killed() {
    for instant in INSTANTS_MS {
        let lost = kill_at(Duration::from_millis(instant));
        // Printed with --nocapture; a loaded machine may be late, so only the order is asserted.
        println!("killed after {instant} ms: {lost:?} between the last event on disk and the kill");
        assert!(
            lost.is_none_or(|lost| lost < Duration::from_secs(1)),
            "{lost:?} lost"
        );
    }
}

#[test]
fn runs_end_with_the_command_that_started_them() {
    for options in [&["--jobs", "2", "--repeat", "2"][..], &["--claim", "1%"]] {
        let run = Run::new();
        let suite = run.folder().join("killed.yaml");
        std::fs::write(&suite, SUITE).unwrap();
        let (suite, out) = (suite.display().to_string(), run.out());
        let mut command =
            run.start(&[&["run", suite.as_str(), "--out", &out][..], options].concat());
        wait_until("operations are recorded", || run.recorded("killed") > 4096);
        command.kill().unwrap();
        command.wait().unwrap();
        wait_until("no process is left", || processes_of(&run).is_empty());
    }
}

#[test]
#[ignore = "slow"]
fn a_search_that_is_killed_leaves_no_trials() {
    let run = Run::new();
    let suite = run.folder().join("killed.yaml");
    let bug = SUITE.replace(
        "quorum-register",
        "{ type: lock-manager, bug: double-grant }",
    );
    let bug = bug.replace("workload: register", "workload: lock\n    expect: valid");
    std::fs::write(&suite, bug.replace("60s", "3s")).unwrap();
    let found = tribunal(&["run", &suite.display().to_string(), "--out", &run.out()]);
    assert_eq!(
        found.status.code(),
        Some(1),
        "{}",
        crate::common::text_of(&found)
    );
    let (failing, trials) = (run.latest("killed"), run.folder().join("trials"));
    let (failing, out) = (failing.display().to_string(), trials.display().to_string());
    let mut command = run.start(&["shrink", &failing, "--out", &out]);
    let left = || std::fs::read_dir(&trials).map_or(0, Iterator::count);
    wait_until("there are trials", || {
        left() > 0 && processes_of(&run).len() > 2
    });
    command.kill().unwrap();
    command.wait().unwrap();
    wait_until("nothing is left", || {
        left() == 0 && processes_of(&run).is_empty()
    });
}

#[test]
fn what_an_adapter_started_ends_with_its_test() {
    let run = Run::new();
    let (adapter, helper) = (run.folder().join("adapter"), run.folder().join("helper"));
    std::fs::write(&helper, "sleep 60; true").unwrap();
    let text = format!("setsid sh {} >/dev/null 2>&1 & read line", helper.display());
    std::fs::write(&adapter, text).unwrap();
    let test = [
        "adapter",
        "test",
        "--",
        "sh",
        &adapter.display().to_string(),
    ];
    assert_eq!(tribunal(&test).status.code(), Some(1));
    assert_eq!(processes_of(&run), Vec::<String>::new());
}

/// Kills a controller and says how old the last event on disk was, if load had begun.
#[expect(
    clippy::disallowed_methods,
    reason = "the instant of the kill is what is tested"
)]
fn kill_at(instant: Duration) -> Option<Duration> {
    let run = Run::new();
    let suite = run.folder().join("killed.yaml");
    std::fs::write(&suite, SUITE).unwrap();
    let mut controller = run.start(&["run", &suite.display().to_string(), "--out", &run.out()]);
    std::thread::sleep(instant);
    let addresses = listening(&processes_of(&run));
    let killed = jiff::Timestamp::now();
    controller.kill().unwrap();
    controller.wait().unwrap();
    wait_until("no process is left", || processes_of(&run).is_empty());
    for address in addresses {
        wait_until("the address is free", || TcpListener::bind(address).is_ok());
    }
    let directory = std::fs::read_dir(run.folder().join("runs/killed"))
        .ok()?
        .next()?
        .unwrap();
    let history = directory.path().join("history.jsonl");
    let read = journal::read(std::io::BufReader::new(std::fs::File::open(&history).ok()?)).ok()?;
    let check = tribunal(&["check", &directory.path().display().to_string()]);
    assert_eq!(
        check.status.code(),
        Some(130),
        "{}",
        crate::common::text_of(&check)
    );
    let calls = read.history.calls().len();
    let end = read.history.end().filter(|_| calls > 100)?;
    let origin: jiff::Timestamp = read.header.origin?.parse().unwrap();
    let last = origin + Duration::from_nanos(end.time);
    Some(Duration::try_from(killed.duration_since(last)).unwrap_or_default())
}

/// The addresses in `--listen` of node processes.
fn listening(commands: &[String]) -> Vec<SocketAddr> {
    let after = |line: &String| {
        let mut words = line.split_whitespace();
        words.find(|word| *word == "--listen")?;
        words.next()?.parse().ok()
    };
    commands.iter().filter_map(after).collect()
}
