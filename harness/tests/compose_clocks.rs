//! Clock faults reach every process of a node, and tracing the node changes nothing else.

use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Output;

use nix::time::{ClockId, clock_gettime};
use serde_json::{Value as Json, json};
use tribunal_nemesis::{FaultRequirement, HealOutcome, Processes};

use crate::broken_machines::Ground;
use crate::common::{Run, exit, processes_of, text_of, tribunal, wait_until};

const HOUR: i64 = 3_600;

async fn start_node(script: &str) -> Ground {
    Ground::start(script, &[FaultRequirement::Clocks]).await
}

fn read_text(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

/// Whether the file holds a time that is about `seconds` ahead of this machine's.
fn is_ahead(path: &Path, seconds: i64) -> bool {
    let now = clock_gettime(ClockId::CLOCK_REALTIME).unwrap().tv_sec();
    let time = read_text(path).trim().parse::<i64>();
    time.is_ok_and(|time| (time - now - seconds).abs() < 60)
}

/// Keeps writing the time to the file that its argument names, after the step of that name.
const REPORTER: &str = r#"
import ctypes, os, sys, threading, time
name = sys.argv[1]
if name == "thread":
    threading.Thread(target=os.execv, args=(sys.executable, [sys.executable, __file__, "from-thread"])).start()
    time.sleep(1000)
if name == "parent" and os.fork() == 0:
    name = "worker"
if name == "daemon":
    ctypes.CDLL(None).prctl(4, 0)  # PR_SET_DUMPABLE
    if os.fork():
        os._exit(0)
while True:
    with open(name + ".new", "w") as file:
        file.write(str(int(time.time())))
    os.rename(name + ".new", name)
    time.sleep(0.02)
"#;

#[tokio::test]
#[ignore = "slow"]
async fn every_change_of_the_skew_reaches_all_processes() {
    let ground = start_node(&format!(
        "cd $OUT; cat > report.py <<'END'{REPORTER}END
        python3 report.py thread & python3 report.py parent & python3 report.py daemon
        while date +%s > short.new; do mv short.new short; sleep 0.02; done &
        exec env sh -c 'true & exec python3 report.py chain'"
    ))
    .await;
    let all_are_ahead = async |seconds| {
        for name in [
            "from-thread",
            "parent",
            "worker",
            "daemon",
            "short",
            "chain",
        ] {
            let has_time = || is_ahead(&ground.out(name), seconds);
            ground.until(name, has_time).await;
        }
    };
    all_are_ahead(0).await;
    for (by, seconds) in [("2h", 2 * HOUR), ("-5h", -5 * HOUR)] {
        let (fault, _) = ground.inject("clock-jump", json!({ "by": by })).await;
        all_are_ahead(seconds).await;
        let HealOutcome { bit, proof } = fault.heal().await;
        assert!(bit, "{proof}");
        assert!(
            proof["n1"]["readings_by_program"]["date"].is_u64(),
            "{proof}"
        );
        all_are_ahead(0).await;
    }
    ground.stop().await;
}

#[tokio::test]
async fn a_node_that_keeps_starting_programs_is_paused_and_resumed() {
    let ground = start_node(
        "cd $OUT; loop='while /bin/echo >> count; do :; done'
        sh -c \"$loop\" & sh -c \"$loop\" & setsid sh -c \"$loop\" & wait",
    )
    .await;
    let count = || read_text(&ground.out("count")).len();
    let (skew, _) = ground.inject("clock-jump", json!({ "by": "1h" })).await;
    for _ in 0..20 {
        let before = count();
        ground.until("it runs", || count() > before + 3).await;
        let (pause, outcome) = ground.inject("pause", Json::Null).await;
        let paused_at = count();
        // Nothing must happen, so there is no event to wait for.
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        assert_eq!(count(), paused_at, "{outcome:?}");
        let HealOutcome { bit, proof } = pause.heal().await;
        assert!(bit, "{proof}");
    }
    assert_eq!(skew.heal().await.proof["n1"]["unpatched_processes"], 0);
    ground.cluster.kill("n1").await.unwrap();
    ground.stop().await;
}

#[tokio::test]
async fn signals_and_exit_codes_are_unchanged() {
    let ground = start_node(
        r#"cd $OUT; exec > seen
        sh -c 'trap "echo real-time" 40; kill -40 $$; exit 7'; echo $?
        sh -c 'kill -TERM $$'; echo $?
        python3 -c 'import ctypes; ctypes.string_at(1)'; echo $?
        ls -l /proc/self/fd > descriptors
        trap 'exit 9' TERM; touch done; while :; do sleep 0.02; done"#,
    )
    .await;
    ground.until_made("done").await;
    assert_eq!(read_text(&ground.out("seen")), "real-time\n7\n143\n139\n");
    let descriptors = read_text(&ground.out("descriptors"));
    assert!(descriptors.contains("/dev/null"), "{descriptors}");
    assert!(!descriptors.contains("tribunal-clock"), "{descriptors}");
    assert_eq!(ground.cluster.terminate("n1").await.unwrap(), "exit code 9");
    ground.stop().await;
}

/// Builds the C program `server`, and starts it by `start` beside a script that reads the clock.
/// Returns the outcome of a clock fault, which begins once the server has printed something.
async fn skew_wrapped_server(source: &str, flags: &str, start: &str) -> HealOutcome {
    let ground = start_node(&format!(
        "cd $OUT; cat > server.c <<'END'\n{source}\nEND
        cc {flags} -o server server.c; ({start}) > started &
        while date +%s > time.new; do mv time.new time; sleep 0.02; done"
    ))
    .await;
    let has_started = || !read_text(&ground.out("started")).is_empty();
    ground.until("it has started", has_started).await;
    let (fault, _) = ground.inject("clock-jump", json!({ "by": "1h" })).await;
    let is_skewed = || is_ahead(&ground.out("time"), HOUR);
    ground.until("the script reads the skew", is_skewed).await;
    let healed = fault.heal().await;
    ground.stop().await;
    healed
}

#[tokio::test]
async fn a_wrapper_does_not_make_the_fault_effective_for_an_unpatched_server() {
    // Without a free descriptor, the program cannot get its page.
    let source = "#include <unistd.h>
        int main() { if (fork()) write(1, \"up\", 2); pause(); }";
    let start = "ulimit -n 3; exec ./server";
    let HealOutcome { bit, proof } = skew_wrapped_server(source, "-static", start).await;
    assert!(!bit && proof["n1"]["moved_readings"] != 0, "{proof}");
    assert_eq!(proof["n1"]["unpatched_processes"], 2, "{proof}");
    let reason = proof["n1"]["unpatched_programs"]["server"].to_string();
    assert!(reason.contains("EMFILE"), "{proof}");
}

#[tokio::test]
async fn a_debugger_can_trace_its_child_which_is_counted_as_unpatched() {
    let source = "#include <sys/ptrace.h>\n#include <sys/wait.h>\n#include <unistd.h>
        int main() {
            int child = fork();
            if (!child) return ptrace(PTRACE_TRACEME, 0, 0, 0) || execlp(\"sleep\", \"sleep\", \"999\", NULL);
            wait(0);
            if (!ptrace(PTRACE_CONT, child, 0, 0)) write(1, \"up\", 2);
            wait(0);
        }";
    let HealOutcome { bit, proof } = skew_wrapped_server(source, "", "exec ./server").await;
    assert!(!bit && proof["n1"]["unpatched_processes"] == 1, "{proof}");
    assert!(
        proof["n1"]["unpatched_programs"]["sleep"].is_string(),
        "{proof}"
    );
}

/// Writes a suite whose node is the tutorial's server or another `script`, and returns its path.
fn write_suite(folder: &Run, script: &str, is_container: bool, nemesis: &Json) -> String {
    let tutorial = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/tutorial/server.py");
    let files = folder.folder().join("image");
    for name in ["usr", "etc", "srv"] {
        std::fs::create_dir_all(files.join(name)).unwrap();
    }
    for name in ["bin", "lib", "lib64"] {
        symlink(format!("usr/{name}"), files.join(name)).unwrap();
    }
    std::fs::copy(tutorial, files.join("srv/server.py")).unwrap();
    let server = match is_container {
        true => "python3 /srv/server.py {{node.addr}} /tmp --fixed".to_owned(),
        false => format!(
            "python3 {}/srv/server.py {{{{node.addr}}}} . --fixed",
            files.display()
        ),
    };
    let mut options = json!({
        "command": ["sh", "-c", script.replace("SERVER", &server)],
        "client": { "http": { "operations": {
            "read": { "method": "GET", "path": "/{{key}}", "absent": [404], "value": "" },
            "write": { "method": "PUT", "path": "/{{key}}", "body": "{{value}}" },
        } } },
    });
    if is_container {
        options["image"] = json!(files);
        options["env"] = json!({ "PATH": "/usr/bin" });
        options["volumes"] = json!(["/usr:/usr:ro"]);
    }
    let plan = json!({
        "target": { "type": "command", "options": options },
        "workload": "register", "nodes": 1, "time": "3s", "nemesis": nemesis,
        "evidence": { "ok_operations": 1, "cross_observations": 0, "concurrency": 0 },
    });
    let file = folder.folder().join("suite.yaml");
    std::fs::write(
        &file,
        json!({ "suite": "clocks", "runs": [plan] }).to_string(),
    )
    .unwrap();
    file.display().to_string()
}

fn run_container(script: &str) -> Output {
    let folder = Run::new();
    let nemesis = json!({ "faults": ["clock-jump", "pause"], "quiet": "100ms", "hold": "300ms" });
    let suite = write_suite(&folder, script, true, &nemesis);
    tribunal(&["run", &suite, "--out", &folder.out()])
}

/// A run passes only if each of its faults took effect.
#[test]
#[ignore = "needs root, and mount and network namespaces"]
fn the_skew_reaches_a_container_whose_entry_point_changes_the_user() {
    let output = run_container("exec setpriv --reuid=70 --regid=70 --clear-groups SERVER");
    assert!(output.status.success(), "{}", text_of(&output));
}

#[test]
#[ignore = "needs mount and network namespaces"]
fn the_first_process_of_a_container_dies_of_a_crash() {
    let output = run_container("exec python3 -c 'import ctypes; ctypes.string_at(1)'");
    assert!(text_of(&output).contains("SIGSEGV"), "{}", text_of(&output));
}

#[test]
#[ignore = "needs Node.js, and a kernel that allows io_uring"]
fn an_anomaly_is_undecided_only_if_a_skewed_node_may_wait_in_an_io_uring() {
    // The node fails at the fault, as it might if a deadline were an hour off.
    let script = "start=$(date +%s)
(until [ $(date +%s) -gt $((start + 1800)) ]; do sleep 0.02; done; echo 'panic: overslept' >&2) &
HELPER &
exec SERVER";
    let unmapped_ring = "python3 -c 'import ctypes, time
ctypes.CDLL(None).syscall(425, 1, ctypes.create_string_buffer(120)); time.sleep(60)'";
    // The first request has the operation `IORING_OP_TIMEOUT`, and the second `IORING_OP_EPOLL_CTL`.
    let ring_with_timeout = "python3 -c 'import ctypes, mmap, os, time
ring = ctypes.CDLL(None).syscall(425, 2, ctypes.create_string_buffer(120))
requests = mmap.mmap(ring, 128, offset=0x10000000); os.close(ring)
requests[0], requests[64] = 11, 29; time.sleep(60)'";
    let nemesis =
        json!({ "schedule": [{ "at": "1s", "hold": "1500ms", "type": "clock-jump", "by": "1h" }] });
    for (helper, code, words) in [
        (unmapped_ring, 2, "python3 uses io_uring"),
        (ring_with_timeout, 2, "python3 uses io_uring"),
        (
            "node -e 'process.on(`SIGHUP`, () => {}); setInterval(() => {}, 50)'",
            1,
            "overslept",
        ),
    ] {
        let folder = Run::new();
        let suite = write_suite(&folder, &script.replace("HELPER", helper), false, &nemesis);
        folder.assert_run(&suite, &[], exit(code, &[words]));
    }
}

#[test]
fn a_killed_controller_leaves_no_stopped_process() {
    let folder = Run::new();
    let marker = folder.folder().join("stopped");
    // This process has left the node's group, and has no variable by which the guard could find it.
    let script = format!(
        "setsid env -i sh -c 'echo $$ > {}; kill -STOP $$' & exec SERVER",
        marker.display()
    );
    let suite = write_suite(&folder, &script, false, &json!(["clock-jump"]));
    let mut controller = folder.start(&["run", &suite, "--time", "60s", "--out", &folder.out()]);
    wait_until("it has stopped", || {
        let stat = format!("/proc/{}/stat", read_text(&marker).trim());
        read_text(Path::new(&stat)).contains(") t ")
    });
    controller.kill().unwrap();
    controller.wait().unwrap();
    wait_until("all are gone", || processes_of(&folder).is_empty());
}
