//! Systems of others as they are installed here: started as a run starts them, asked as its clients
//! ask. Each test fails if its system is not installed.

use std::fs::{self, File};
use std::net::{SocketAddr, TcpListener};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command};
use std::sync::Arc;
use std::time::Duration;

use nix::sys::signal::{Signal, killpg};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;
use serde_json::{Value as Json, json};
use tokio::time::{sleep, timeout};
use tribunal_results::{Answer, MicroOp, Operation, Outcome, ReadObservation, Scalar};
use tribunal_targets::systems::database::SqlDatabase;
use tribunal_targets::systems::{mariadb, postgres, rabbitmq, zookeeper};
use tribunal_targets::target::Session;
use tribunal_targets::{ClientSpec, NodeSpec, RegisteredTarget, StopMethod, System};

/// How long one question may take.
const ASK_WITHIN: Duration = Duration::from_secs(1);
/// How long a server may take to start on a busy machine.
const READY_WITHIN: Duration = Duration::from_secs(90);

/// A server that ends with the test.
struct Server {
    system: Arc<dyn System>,
    address: SocketAddr,
    child: Child,
    stop: StopMethod,
    dir: tempfile::TempDir,
}

impl Server {
    /// Starts one on a free port.
    async fn start(target: &'static dyn RegisteredTarget, options: Json) -> Self {
        let system = target.configure(&options).unwrap();
        system.installed().unwrap();
        let dir = tempfile::tempdir().unwrap();
        let address = {
            let free = TcpListener::bind("127.0.0.1:0").unwrap();
            free.local_addr().unwrap()
        };
        let spec = NodeSpec {
            id: "n1".into(),
            listen: address,
            peers: Vec::new(),
            advertised: None,
            nodes: vec!["n1".into()],
            data: dir.path().join("data"),
            bug: None,
            options,
        };
        let launch = system.launch(&spec);
        fs::create_dir_all(&spec.data).unwrap();
        for (path, content) in &launch.files {
            fs::write(path, content).unwrap();
        }
        let log = File::create(dir.path().join("log")).unwrap();
        let child = Command::new(launch.program.unwrap())
            .args(&launch.args)
            .envs(launch.env)
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .process_group(0)
            .spawn()
            .unwrap();
        let server = Self {
            system,
            address,
            child,
            stop: launch.stop,
            dir,
        };
        let serving = async {
            // Whoever asks bounds the time: one that is asked too early may never answer.
            let ready = async || {
                let asked = timeout(ASK_WITHIN, server.system.status(&"n1".into(), address)).await;
                asked.is_ok_and(|status| status.is_ok_and(|status| status.ready))
            };
            while !ready().await {
                sleep(Duration::from_millis(50)).await;
            }
        };
        if timeout(READY_WITHIN, serving).await.is_err() {
            let log = fs::read_to_string(server.dir.path().join("log")).unwrap();
            panic!("{} is not ready: {log}", target.name());
        }
        server
    }

    fn signal(&self, signal: Signal) {
        let group = Pid::from_raw(self.child.id().try_into().unwrap());
        killpg(group, signal).unwrap();
    }

    /// Stops it, and returns when it is.
    fn freeze(&self) {
        self.signal(Signal::SIGSTOP);
        let pid = Pid::from_raw(self.child.id().try_into().unwrap());
        let stopped = waitpid(pid, Some(WaitPidFlag::WUNTRACED)).unwrap();
        assert_eq!(stopped, WaitStatus::Stopped(pid, Signal::SIGSTOP));
    }

    fn session(&self, process: u64) -> Session {
        let spec = ClientSpec {
            process,
            node: "n1".into(),
            address: self.address,
            nodes: [("n1".into(), self.address)].into(),
            timeout: Duration::from_secs(10),
        };
        Session::new(self.system.clone(), spec)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let signal = match self.stop {
            StopMethod::Signal(number) => Signal::try_from(number).unwrap(),
            _ => Signal::SIGTERM,
        };
        self.signal(signal);
        // A test may have failed while it was stopped.
        self.signal(Signal::SIGCONT);
        self.child.wait().unwrap();
    }
}

fn done(outcome: Outcome) -> Answer {
    match outcome {
        Outcome::Ok(answer) => answer,
        other => panic!("{other:?}"),
    }
}

fn write(key: &str, value: impl Into<Scalar>) -> Operation {
    Operation::Write {
        key: key.into(),
        value: value.into(),
    }
}

fn cas(key: &str, from: i64, to: i64) -> Operation {
    Operation::Cas {
        key: key.into(),
        from: from.into(),
        to: to.into(),
    }
}

#[tokio::test]
#[ignore = "needs ZooKeeper"]
async fn zookeeper_keeps_registers() {
    for reads in ["plain", "sync"] {
        let options = json!({ "reads": reads });
        let server = Server::start(&zookeeper::TARGET, options).await;
        let (mut one, mut other) = (server.session(1), server.session(2));
        let key = "it's a/key";
        let read = Operation::Read { key: key.into() };
        assert_eq!(done(one.perform(&read).await), Answer::Value(None));
        done(one.perform(&write(key, 4)).await);
        done(other.perform(&cas(key, 4, 5)).await);
        let outcome = one.perform(&cas(key, 4, 6)).await;
        assert!(matches!(outcome, Outcome::Fail(r) if r.code == "other-value"));
        done(one.perform(&write(key, "text")).await);
        let text = Answer::Value(Some("text".into()));
        assert_eq!(done(other.perform(&read).await), text);
        // A stopped server answers nobody, and goes on where it was.
        server.freeze();
        let asked = timeout(Duration::from_millis(300), one.perform(&read)).await;
        assert!(asked.is_err(), "it is stopped");
        server.signal(Signal::SIGCONT);
        assert_eq!(done(other.perform(&read).await), text);
    }
}

fn txn(micros: Vec<MicroOp>) -> Operation {
    Operation::Txn { micros }
}

fn append(key: &str, value: i64) -> MicroOp {
    MicroOp::Append {
        key: key.into(),
        value: value.into(),
    }
}

fn set(key: &str, value: Scalar) -> MicroOp {
    MicroOp::Write {
        key: key.into(),
        value,
    }
}

fn seen(key: &str, seen: ReadObservation) -> MicroOp {
    MicroOp::Read {
        key: key.into(),
        seen,
    }
}

/// Lists, registers and a bank, at a server that may hold any of them already.
async fn keeps_what_transactions_do(server: &Server) {
    let (mut one, mut other) = (server.session(1), server.session(2));
    let get = |key| seen(key, ReadObservation::Nothing);
    done(
        one.perform(&txn(vec![append("l", 1), append("l", 2)]))
            .await,
    );
    done(other.perform(&txn(vec![append("l", 3)])).await);
    let text: Scalar = r#"it's "5" \ ü"#.into();
    // The second takes the place of the first.
    for value in [0.into(), text.clone()] {
        done(one.perform(&txn(vec![set("r", value)])).await);
    }
    let saw = done(
        other
            .perform(&txn(vec![get("l"), get("r"), get("x")]))
            .await,
    );
    let list = ReadObservation::List(vec![1.into(), 2.into(), 3.into()]);
    let expected = vec![
        seen("l", list),
        seen("r", ReadObservation::Value(text)),
        seen("x", ReadObservation::Nothing),
    ];
    assert_eq!(saw, Answer::Txn(expected));
    let transfer = |amount| Operation::Transfer {
        key: "bank".into(),
        from: 0.into(),
        to: 1.into(),
        amount,
    };
    done(one.perform(&transfer(4)).await);
    let outcome = other.perform(&transfer(7)).await;
    assert!(matches!(outcome, Outcome::Fail(r) if r.code == "insufficient-funds"));
    let balances = Operation::Balances { key: "bank".into() };
    let Answer::Balances(accounts) = done(other.perform(&balances).await) else {
        panic!("no balances");
    };
    assert_eq!(accounts[..2], [(0.into(), Some(6)), (1.into(), Some(14))]);
    assert_eq!(accounts.len(), 8);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn postgres_keeps_what_transactions_do() {
    let server = Server::start(&postgres::TARGET, json!({})).await;
    keeps_what_transactions_do(&server).await;
}

#[tokio::test]
#[ignore = "needs MariaDB"]
async fn mariadb_keeps_what_transactions_do() {
    let server = Server::start(&mariadb::TARGET, json!({})).await;
    keeps_what_transactions_do(&server).await;
}

#[tokio::test]
#[ignore = "needs MariaDB"]
async fn mariadb_admits_a_user_by_its_password_and_answers_with_cells_of_any_length() {
    let server = Server::start(&mariadb::TARGET, json!({})).await;
    let run = async |user: &str, statement: &str| {
        let database = SqlDatabase::at(&format!("mysql://{user}@{}", server.address)).unwrap();
        database.run(statement).await
    };
    let set_up = "create user ann identified by 'p@ß'; set global max_allowed_packet = 1 << 25";
    assert_eq!(run("tribunal", set_up).await, Ok(Vec::new()));
    let refused = run("ann:wrong", "select 1").await.unwrap_err();
    assert!(refused.text.starts_with("Access denied"), "{refused}");

    // Each length has another encoding, and the last needs two packets.
    for length in [0, 250, 251, 1 << 16, 1 << 24] {
        let select = format!("select repeat('x', {length}), null, 'ä🦀'; select 2");
        let rows = run("ann:p%40ß", &select).await.unwrap();
        let expected = [[Some("x".repeat(length)), None, Some("ä🦀".into())]];
        assert!(rows == expected, "{length}");
    }
    let second_fails = run("tribunal", "select 1; select nothing").await;
    assert_eq!(second_fails.unwrap_err().code, "1054");
}

#[tokio::test]
#[ignore = "needs RabbitMQ"]
async fn rabbitmq_keeps_sets_that_several_read_at_once() {
    for queues in ["quorum", "mirrored"] {
        let options = json!({ "queues": queues });
        let server = Server::start(&rabbitmq::TARGET, options).await;
        let members = Operation::Members { key: "s".into() };
        let nothing = Answer::Values(Vec::new());
        assert_eq!(done(server.session(0).perform(&members).await), nothing);
        let mut writer = server.session(1);
        for value in 0..300 {
            let (key, value) = ("s".into(), value.into());
            let added = writer.perform(&Operation::Add { key, value }).await;
            assert_eq!(done(added), Answer::Done);
        }
        // Each has all messages for a while, which the others must not miss; and again.
        let all = Answer::Values((0..300).map(Scalar::from).collect());
        let mut readers = [2, 3, 4].map(|process| server.session(process));
        for _ in 0..5 {
            let [one, two, three] = &mut readers;
            let (one, two, three) = tokio::join!(
                one.perform(&members),
                two.perform(&members),
                three.perform(&members)
            );
            for read in [one, two, three] {
                assert_eq!(done(read), all);
            }
        }
    }
}
