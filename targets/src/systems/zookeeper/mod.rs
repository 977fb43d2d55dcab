//! Apache ZooKeeper, unmodified: registers as znodes. The leader writes them, and each client reads
//! from its own server.
//!
//! | module | what it does |
//! |---|---|
//! | `client` | one session, and the wire format |

mod client;

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tribunal_results::OperationKind::{Cas, Read, Write};
use tribunal_results::options::{OptionError, OptionsSchema, decode};
use tribunal_results::{Assumptions, NodeId, Reason};

use crate::node::{Launch, NodeSpec, Status};
use crate::target::program::Program;
use crate::target::shape::Hosting;
use crate::target::{
    Client, ClientSpec, ParsingTarget, Pending, RegisteredTarget, System, TargetFacts,
};

/// The target `zookeeper`.
pub static TARGET: ParsingTarget = ParsingTarget {
    facts: TargetFacts {
        name: "zookeeper",
        about: "Apache ZooKeeper, unmodified: registers as znodes",
        claims: "linearizable writes; reads may be stale, but never go backwards within a session",
        operations: &[Read, Write, Cas],
        survives: &["kill", "restart", "partition"],
        needs_own_address: true,
        binary: Some("binary"),
        hosting: Hosting::Installed,
        ..TargetFacts::DEFAULT
    },
    options_schema: OptionsSchema::of::<Options>,
    parse: |options| Ok(Arc::new(ZooKeeper::configure(options)?)),
};

/// The target `zookeeper` with its options.
#[derive(Debug)]
pub struct ZooKeeper {
    options: Options,
}

static JAVA: Program = Program {
    names: &["java"],
    version: &["-version"],
    install: "apt-get install default-jre-headless",
};

/// The jars that Debian installs. The manifest of the first refers to all other jars except the
/// logger.
const JARS: [&str; 2] = [
    "/usr/share/java/zookeeper.jar",
    "/usr/share/java/slf4j-simple.jar",
];
const INSTALL: &str = "apt-get install zookeeper libslf4j-java";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
enum ZooKeeperReadMode {
    /// From the client's own server, which may be stale.
    Plain,
    /// After a `sync`, which waits until the server has caught up with the leader.
    Sync,
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
struct Options {
    /// How clients read.
    reads: ZooKeeperReadMode,
    /// ZooKeeper's unit of time (`tickTime`), in milliseconds.
    tick_ms: u32,
    /// After how many silent ticks a leader and a follower disconnect (`syncLimit`).
    sync_limit: u32,
    /// The path of Java; searched in `PATH` if absent.
    java: Option<String>,
    /// The classpath, as for `java -cp`. If absent, the jars of Debian's package are used.
    classpath: Option<String>,
    /// The directory of an unpacked release, instead of `classpath`.
    binary: Option<String>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            reads: ZooKeeperReadMode::Plain,
            tick_ms: 500,
            sync_limit: 4,
            java: None,
            classpath: None,
            binary: None,
        }
    }
}

impl Options {
    fn from_json(options: &Json) -> Result<Self, OptionError> {
        let options: Self = decode(options)?;
        if !(50..=10_000).contains(&options.tick_ms) {
            let text = "must be between 50 and 10000";
            return Err(OptionError::new("tick_ms", text));
        }
        if !(1..=100).contains(&options.sync_limit) {
            return Err(OptionError::new("sync_limit", "must be between 1 and 100"));
        }
        Ok(options)
    }

    /// Returns the classpath from `binary`, from `classpath`, or of Debian's package. Fails if jars
    /// are missing.
    fn resolve_classpath(&self) -> Result<String, String> {
        if let Some(folder) = &self.binary {
            return release_classpath(Path::new(folder));
        }
        if let Some(classpath) = &self.classpath {
            return Ok(classpath.clone());
        }
        let missing = JARS.iter().find(|jar| !Path::new(jar).exists());
        missing.map_or_else(
            || Ok(JARS.join(":")),
            |missing| {
                Err(format!(
                    "ZooKeeper is not installed: {missing} is missing; install it (Debian: `{INSTALL}`), \
                     or give its jars in the target's option `classpath`"
                ))
            },
        )
    }

    fn render_config(&self, spec: &NodeSpec) -> String {
        let mut text = format!(
            "tickTime={}\ninitLimit=10\nsyncLimit={}\ndataDir={}\nclientPort={}\n\
             maxClientCnxns=0\nmaxSessionTimeout=60000\nadmin.enableServer=false\n\
             4lw.commands.whitelist=*\n",
            self.tick_ms,
            self.sync_limit,
            spec.data.display(),
            spec.listen.port(),
        );
        for (number, node) in (1..).zip(&spec.nodes) {
            let peer = spec.peers.iter().find(|(peer, _)| peer == node);
            let ip = peer.map_or(spec.listen.ip(), |(_, address)| address.ip());
            text.push_str(&format!("server.{number}={ip}:2888:3888\n"));
        }
        text
    }
}

/// The classpath of an unpacked release: its logging configuration and its jars.
fn release_classpath(folder: &Path) -> Result<String, String> {
    let lib = folder.join("lib");
    let mut places = [lib.as_path(), folder].into_iter();
    let jars = places.find_map(|place| {
        let pattern = place.join("*").display().to_string();
        find_jar_version(&pattern).map(|_| pattern)
    });
    let jars = jars.ok_or_else(|| {
        format!(
            "{} has no `lib/zookeeper-….jar`; give the directory of an unpacked release of \
             ZooKeeper (`apache-zookeeper-…-bin`)",
            folder.display()
        )
    })?;
    Ok(format!("{}:{jars}", folder.join("conf").display()))
}

/// The version, from the name of a jar in one of the classpath's directories.
fn find_jar_version(classpath: &str) -> Option<String> {
    let folders = classpath
        .split(':')
        .filter_map(|jar| Path::new(jar).parent());
    let files = folders
        .filter_map(|folder| folder.read_dir().ok())
        .flatten();
    let mut names = files.filter_map(|file| {
        let name = file.ok()?.file_name().into_string().ok()?;
        let version = name.strip_prefix("zookeeper-")?.strip_suffix(".jar")?;
        let number = version.starts_with(|c: char| c.is_ascii_digit());
        number.then(|| version.to_owned())
    });
    names.next()
}

impl ZooKeeper {
    fn configure(options: &Json) -> Result<Self, OptionError> {
        Options::from_json(options).map(|options| Self { options })
    }
}

impl System for ZooKeeper {
    fn target(&self) -> &'static dyn RegisteredTarget {
        &TARGET
    }

    fn installed(&self) -> Result<Option<String>, String> {
        let options = &self.options;
        JAVA.find(options.java.as_deref())?;
        let classpath = options.resolve_classpath()?;
        let version = find_jar_version(&classpath).unwrap_or_else(|| "of unknown version".into());
        Ok(Some(format!("ZooKeeper {version}")))
    }

    fn assume(&self, assume: &mut Assumptions) {
        // These exceptions only end threads of a server that is stopping or changing its role.
        assume.harmless_patterns = vec!["shutdown Follower".into(), "shutdown Leader".into()];
    }

    fn launch(&self, spec: &NodeSpec) -> Launch {
        let options = &self.options;
        let number = spec.nodes.iter().position(|node| *node == spec.id);
        let number = number.map_or(1, |index| index + 1);
        let file = spec.data.join("zoo.cfg");
        let mut args: Vec<String> = [
            "-Xmx256m",
            "-XX:TieredStopAtLevel=1",
            "-XX:+UseSerialGC",
            "-Dorg.slf4j.simpleLogger.showDateTime=true",
            "-Dorg.slf4j.simpleLogger.dateTimeFormat=HH:mm:ss.SSS",
            "-Dzookeeper.jmx.log4j.disable=true",
            // Raise this logger's level. Otherwise each status request would add two lines to the
            // node's log.
            "-Dorg.slf4j.simpleLogger.log.org.apache.zookeeper.server.command=warn",
            "-Dorg.slf4j.simpleLogger.log.org.apache.zookeeper.server.NIOServerCnxn=warn",
            "-cp",
        ]
        .map(str::to_owned)
        .into();
        args.extend([
            // Missing files were reported before the run.
            options.resolve_classpath().unwrap_or_default(),
            "org.apache.zookeeper.server.quorum.QuorumPeerMain".into(),
            file.display().to_string(),
        ]);
        Launch {
            program: Some(JAVA.path(options.java.as_deref())),
            args,
            files: vec![
                (file, options.render_config(spec)),
                (spec.data.join("myid"), number.to_string()),
            ],
            ..Launch::default()
        }
    }

    fn status<'a>(
        &'a self,
        node: &'a NodeId,
        address: SocketAddr,
    ) -> Pending<'a, io::Result<Status>> {
        Box::pin(async move {
            let mut status = query_status(address).await?;
            status.leader = (status.role == "leader").then(|| node.clone());
            Ok(status)
        })
    }

    fn open<'a>(&'a self, spec: &'a ClientSpec) -> Pending<'a, Result<Box<dyn Client>, Reason>> {
        Box::pin(client::open_client(spec, self.options.reads))
    }
}

/// The longest answer that is read, in bytes.
const ANSWER_MAX: u64 = 16 << 10;

async fn query_status(address: SocketAddr) -> io::Result<Status> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(b"srvr").await?;
    let mut response = String::new();
    stream
        .take(ANSWER_MAX)
        .read_to_string(&mut response)
        .await?;
    parse_status(&response)
}

/// Parses the answer to `srvr`. A server in a leader election does not report a mode.
fn parse_status(response: &str) -> io::Result<Status> {
    let field = |name: &str| {
        let mut lines = response.lines();
        lines.find_map(|line| Some(line.strip_prefix(name)?.strip_prefix(": ")?.trim()))
    };
    match field("Mode") {
        Some(mode) => {
            let zxid = field("Zxid").map(|zxid| format!("zxid {zxid}"));
            Ok(Status::new(true, mode, zxid.unwrap_or_default()))
        }
        None => {
            let line = response
                .lines()
                .next()
                .unwrap_or("the server closed the connection");
            let line = crate::target::quote_start(line, 200);
            Err(io::Error::other(line))
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_version_comes_from_the_name_of_a_jar() {
        let dir = tempfile::tempdir().unwrap();
        for name in [
            "zookeeper-jute-3.9.jar",
            "zookeeper-3.9.4.jar",
            "other-1.jar",
        ] {
            std::fs::write(dir.path().join(name), "").unwrap();
        }
        let classpath = format!("/no/such.jar:{}/*", dir.path().display());
        assert_eq!(find_jar_version(&classpath).as_deref(), Some("3.9.4"));
        assert_eq!(find_jar_version("/no/such.jar"), None);
    }

    #[test]
    fn a_release_without_jars_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().display().to_string();
        let missing = release_classpath(dir.path()).unwrap_err();
        assert!(missing.contains("no `lib/zookeeper-….jar`"), "{missing}");
        std::fs::create_dir(dir.path().join("lib")).unwrap();
        std::fs::write(dir.path().join("lib/zookeeper-3.9.4.jar"), "").unwrap();
        assert_eq!(
            release_classpath(dir.path()),
            Ok(format!("{path}/conf:{path}/lib/*"))
        );
    }

    #[test]
    fn servers_know_all_others_and_themselves_by_number() {
        let spec = NodeSpec {
            options: json!({}),
            ..NodeSpec::example(2, 3)
        };
        let launch = TARGET.with_options(&spec.options).launch(&spec);
        let text = |name: &str| {
            let mut files = launch.files.iter();
            let file = files.find(|(path, _)| path.ends_with(name));
            file.map(|(_, text)| text.as_str()).unwrap()
        };
        assert_eq!(text("myid"), "2");
        for line in [
            "server.1=10.0.0.1:2888:3888",
            "server.2=10.0.0.2:2888:3888",
            "server.3=10.0.0.3:2888:3888",
            "clientPort=21000",
            "tickTime=500",
        ] {
            assert!(text("zoo.cfg").lines().any(|l| l == line), "{line}");
        }
    }

    #[test]
    fn a_server_is_ready_when_it_says_its_mode() {
        let response = "Zookeeper version: 3.8.0\nZxid: 0x100000002\nMode: leader\nNode count: 5\n";
        let status = parse_status(response).unwrap();
        assert!(status.ready);
        assert_eq!(status.role, "leader");
        assert_eq!(status.detail, "zxid 0x100000002");
        let response = "This ZooKeeper instance is not currently serving requests\n";
        let error = parse_status(response).unwrap_err().to_string();
        assert!(error.contains("not currently serving"), "{error}");
        assert!(parse_status("").is_err());
    }
}
