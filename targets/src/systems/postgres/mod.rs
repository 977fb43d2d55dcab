//! PostgreSQL, unmodified: the first node is the primary, and all others are hot standbys.
//!
//! Transactions that write go to the primary, whichever node the client is assigned to. Read-only
//! transactions go to the client's own node if the suite says so. With `failover`, the standby
//! promotes itself when it loses contact with the primary. The server refuses to run as root, so if
//! the controller is root, the server starts as another user in a user namespace.
//!
//! | module | what it does |
//! |---|---|
//! | `client` | clients, their connections, and the status of a node |
//! | `login` | connects to any server by its URL, with TLS |
//! | `parameters` | parses URLs and `PG*` variables |
//! | `passfile` | reads `.pgpass` |
//! | `start.sh` | starts a server |
//! | `failover.sh` | runs next to the server, with the option `failover` |

mod client;
mod login;
mod parameters;
mod passfile;

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use nix::sys::signal::Signal;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use tribunal_results::OperationKind::{self, Add, Balances, Members, TableTxn, Transfer, Txn};
use tribunal_results::options::{HumanDuration, OptionError, OptionsSchema, decode};
use tribunal_results::{Assumptions, NodeId, Reason};

pub(crate) use login::PostgresLogin;

use crate::node::{Launch, NodeSpec, Status, StopMethod};
use crate::systems::sql::{SqlDialect, SqlUpsert, check_unshare, wrap_as_non_root};
use crate::systems::{application_database_env, serialized_name, setting_flags};
use crate::target::dependency::{DependencyServer, ServerSettings};
use crate::target::program::Program;
use crate::target::shape::Hosting;
use crate::target::{
    Bank, Client, ClientSpec, ParsingTarget, Pending, RegisteredTarget, System, TargetFacts,
};

/// The target `postgres`.
pub static TARGET: ParsingTarget = ParsingTarget {
    facts: TargetFacts {
        name: "postgres",
        about: "PostgreSQL, unmodified: a primary and hot standbys, with transactions",
        claims: "the isolation level set by its option `isolation`, on the primary; acknowledged \
                 commits may be lost when an asynchronous standby is promoted",
        operations: &[Txn, TableTxn, Transfer, Balances, Add, Members],
        needs_own_address: true,
        binary: Some("bin"),
        hosting: Hosting::Installed,
        ..TargetFacts::DEFAULT
    },
    options_schema: OptionsSchema::of::<Options>,
    parse: |options| Ok(Arc::new(Postgres::configure(options)?)),
};

/// The target `postgres` with its options.
#[derive(Debug)]
pub struct Postgres {
    options: Options,
}

static SERVER: Program = Program {
    names: &[
        "/usr/lib/postgresql/18/bin/postgres",
        "/usr/lib/postgresql/17/bin/postgres",
        "/usr/lib/postgresql/16/bin/postgres",
        "/usr/lib/postgresql/15/bin/postgres",
        "/usr/lib/postgresql/14/bin/postgres",
        "postgres",
    ],
    version: &["--version"],
    install: "apt-get install postgresql",
};

/// The shell script that starts a server and, with the option `failover`, a background loop that
/// performs the failover.
const SCRIPT: &str = concat!(
    include_str!("../set_up.sh"),
    include_str!("start.sh"),
    include_str!("failover.sh")
);

/// Runs a command in an IPC namespace of its own, where that is permitted. A killed server leaves a
/// System V segment behind, which then disappears with the namespace.
const PRIVATE_IPC: &str = r#"private="unshare --user --map-current-user --ipc"
$private true 2>/dev/null || private=
exec $private "$0" "$@""#;

pub(crate) static DEPENDENCY: DependencyServer = DependencyServer {
    name: "postgres",
    url: "postgresql://tribunal@$addr/app",
    stop_signal: Signal::SIGINT,
    needs_own_address: false,
    unsafe_faults: &[],
    check_installed: || check_unshare().and(SERVER.find(None)).map(drop),
    launch: launch_dependency,
    status: |address, _| Box::pin(client::query_status(None, address)),
};

fn launch_dependency(spec: &NodeSpec, settings: &ServerSettings) -> Launch {
    let options = Options::default();
    let mut launch = Postgres { options }.launch(spec);
    launch.env = application_database_env("postgres", SCRIPT);
    launch
        .args
        .push(format!("--listen_addresses={}", spec.listen.ip()));
    // Otherwise the cached directory would keep the time zone of the run that created it.
    launch.args.push("--timezone=UTC".into());
    launch.args.extend(setting_flags(settings));
    launch
}

impl Postgres {
    fn configure(options: &Json) -> Result<Self, OptionError> {
        Options::from_json(options).map(|options| Self { options })
    }
}

impl System for Postgres {
    fn target(&self) -> &'static dyn RegisteredTarget {
        &TARGET
    }

    fn installed(&self) -> Result<Option<String>, String> {
        check_unshare()?;
        let version = SERVER.version(&self.options.find_server_program()?)?;
        let number = version
            .split_whitespace()
            .find(|word| word.starts_with(|c: char| c.is_ascii_digit()))
            .unwrap_or(&version);
        Ok(Some(format!("PostgreSQL {number}")))
    }

    fn understands(&self, nodes: &[NodeId]) -> Result<Vec<OperationKind>, OptionError> {
        self.options.check_for_nodes(nodes)?;
        Ok(TARGET.facts.operations.to_vec())
    }

    fn assume(&self, assume: &mut Assumptions) {
        Bank::default().assume(assume);
        assume.isolation = Some(serialized_name(&self.options.isolation));
        // A FATAL log message ends only one session, so it is not a crash. A PANIC or a fatal
        // signal ends the whole server.
        assume.harmless_patterns = vec!["FATAL:  ".into()];
        assume.crash_patterns = vec!["PANIC:  ".into(), "was terminated by signal".into()];
    }

    fn launch(&self, spec: &NodeSpec) -> Launch {
        // The program was found before the run.
        let server = self.options.find_server_program().unwrap_or_default();
        let bin = server.parent().unwrap_or(Path::new(""));
        let script = [
            "-c".to_owned(),
            PRIVATE_IPC.to_owned(),
            "sh".to_owned(),
            "-c".to_owned(),
            SCRIPT.to_owned(),
            "start-postgres".to_owned(),
            bin.display().to_string(),
            spec.data.display().to_string(),
            spec.listen.port().to_string(),
        ];
        let primary = spec.nodes.first().filter(|node| **node != spec.id);
        let primary = primary.and_then(|node| spec.peers.iter().find(|(peer, _)| peer == node));
        let ip = |peer: Option<&(NodeId, SocketAddr)>| {
            peer.map_or_else(String::new, |(_, address)| address.ip().to_string())
        };
        let [other, delay] = match &self.options.failover {
            Some(delay) => [ip(spec.peers.first()), delay.0.as_millis().to_string()],
            None => Default::default(),
        };
        let standby_names = &self.options.synchronous_standby_names;
        let setting = format!("synchronous_standby_names={standby_names}");
        let rest = [ip(primary), other, delay, "-c".to_owned(), setting];
        let (program, args) = wrap_as_non_root("sh", script.into_iter().chain(rest).collect());
        Launch {
            program: Some(PathBuf::from(program)),
            args,
            // SIGINT aborts open transactions. SIGTERM would wait until all clients have
            // disconnected.
            stop: StopMethod::Signal(2),
            ..Launch::default()
        }
    }

    fn status<'a>(
        &'a self,
        node: &'a NodeId,
        address: SocketAddr,
    ) -> Pending<'a, io::Result<Status>> {
        Box::pin(client::query_status(Some(node), address))
    }

    fn open<'a>(&'a self, spec: &'a ClientSpec) -> Pending<'a, Result<Box<dyn Client>, Reason>> {
        Box::pin(client::open_client(spec, &self.options))
    }
}

/// The valid values of `failover`.
const FAILOVER_RANGE: std::ops::RangeInclusive<Duration> =
    Duration::from_secs(1)..=Duration::from_secs(3_600);

/// The isolation level against which histories are checked, named as in the literature (Adya 1999).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
enum PostgresIsolation {
    ReadCommitted,
    RepeatableRead,
    #[default]
    Serializable,
}

/// What a commit waits for: the values of the setting `synchronous_commit`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
enum SynchronousCommit {
    RemoteApply,
    On,
    RemoteWrite,
    Local,
    Off,
}

/// Where read-only transactions are sent: to the client's own node, or to the primary.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
enum PostgresReadMode {
    Local,
    #[default]
    Primary,
}

#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
struct Options {
    /// The isolation level of transactions.
    isolation: PostgresIsolation,
    /// Where read-only transactions run: on the client's own node, or on the primary.
    reads: PostgresReadMode,
    /// The setting `synchronous_standby_names`: the standbys for which commits wait.
    synchronous_standby_names: String,
    /// The values of `synchronous_commit` that clients use. They are assigned round-robin by the
    /// client's process number.
    synchronous_commit: Vec<SynchronousCommit>,
    /// Enables failover. The value is how long the primary keeps running after it loses contact
    /// with its standby; the standby then takes over.
    failover: Option<HumanDuration>,
    /// The directory of PostgreSQL's programs. If absent, the newest version installed by Debian's
    /// packages is used.
    bin: Option<String>,
}

impl Options {
    fn from_json(options: &Json) -> Result<Self, OptionError> {
        let options: Self = decode(options)?;
        let is_out_of_range = |delay: &HumanDuration| !FAILOVER_RANGE.contains(&delay.0);
        if options.failover.as_ref().is_some_and(is_out_of_range) {
            return Err(OptionError::new("failover", "must be from 1s to 1h"));
        }
        if options.synchronous_standby_names.contains('\0') {
            return Err(OptionError::new(
                "synchronous_standby_names",
                "must not contain a NUL character",
            ));
        }
        Ok(options)
    }

    fn check_for_nodes(&self, nodes: &[NodeId]) -> Result<(), OptionError> {
        let reads_locally = self.reads == PostgresReadMode::Local;
        if self.isolation == PostgresIsolation::Serializable && reads_locally && nodes.len() > 1 {
            let text = "PostgreSQL refuses serializable transactions on hot standbys; set \
                        `reads: primary`, or `isolation: repeatable-read`";
            return Err(OptionError::new("reads", text));
        }
        if self.failover.is_some() && nodes.len() != 2 {
            let text = "failover needs a primary and exactly one standby; set `nodes: 2`";
            return Err(OptionError::new("failover", text));
        }
        if self.failover.is_some() && reads_locally {
            let text = "with `failover` all requests go to the current primary; set \
                        `reads: primary`";
            return Err(OptionError::new("reads", text));
        }
        match self.describe_missing_program(nodes.len()) {
            Some(text) => Err(OptionError::new("bin", text)),
            None => Ok(()),
        }
    }

    /// Returns an error message if a helper program that a cluster of this size needs is missing.
    fn describe_missing_program(&self, node_count: usize) -> Option<String> {
        let server = self.find_server_program().ok()?;
        let folder = server.parent()?;
        let needs = [
            ("initdb", true, "every node"),
            ("pg_basebackup", node_count > 1, "a standby"),
            ("pg_ctl", self.failover.is_some(), "`failover`"),
            ("psql", self.failover.is_some(), "`failover`"),
        ];
        let is_missing =
            |(name, needed, _): &&(&str, bool, &str)| *needed && !folder.join(name).exists();
        let (name, _, needed_by) = needs.iter().find(is_missing)?;
        let folder = folder.display();
        Some(format!(
            "{folder} has no `{name}`, which {needed_by} needs; give a folder with all programs \
             of a complete installation of \
             PostgreSQL"
        ))
    }

    fn find_server_program(&self) -> Result<PathBuf, String> {
        let given = self.bin.as_ref().map(|bin| Path::new(bin).join("postgres"));
        SERVER.find(given.as_deref().and_then(Path::to_str))
    }

    fn sql_dialect(&self, process: u64) -> SqlDialect {
        let level = serialized_name(&self.isolation).replace('-', " ");
        let mut begin = format!("begin isolation level {level}");
        let settings = &self.synchronous_commit;
        let index = usize::try_from(process).unwrap_or_default();
        let index = index.checked_rem(settings.len());
        if let Some(setting) = index.and_then(|index| settings.get(index)) {
            begin += &format!(
                "; set local synchronous_commit = {}",
                serialized_name(setting)
            );
        }
        SqlDialect {
            begin: vec![begin],
            prefix: String::new(),
            upsert: SqlUpsert::Insert {
                or_replace: "on conflict (k) do update set v = excluded.v",
                or_append: "on conflict (k) do update set v = lists.v || ',' || excluded.v",
            },
            or_ignore: "on conflict do nothing",
            doubles_backslashes: false,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_folder_without_what_the_cluster_needs_is_refused_with_its_name() {
        use std::os::unix::fs::PermissionsExt as _;
        let folder = tempfile::tempdir().unwrap();
        for program in ["postgres", "initdb"] {
            let path = folder.path().join(program);
            std::fs::write(&path, "").unwrap();
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755)).unwrap();
        }
        let options = json!({ "bin": folder.path(), "isolation": "repeatable-read" });
        let check = |nodes| {
            Options::from_json(&options)
                .unwrap()
                .check_for_nodes(&NodeSpec::example(1, nodes).nodes)
        };
        assert_eq!(check(1), Ok(()));
        let error = check(2).unwrap_err();
        assert_eq!(error.path, "bin");
        assert!(
            error
                .message
                .contains("`pg_basebackup`, which a standby needs"),
            "{error}"
        );
    }

    #[test]
    fn clients_wait_for_a_standby_in_turn() {
        let options = json!({ "synchronous_commit": ["on", "local"] });
        let options = Options::from_json(&options).unwrap();
        let begin = |process| options.sql_dialect(process).begin.concat();
        assert!(begin(4).ends_with("; set local synchronous_commit = on"));
        assert!(begin(7).ends_with("; set local synchronous_commit = local"));
    }

    #[test]
    fn each_level_is_asked_for_by_its_own_name() {
        for (name, in_sql) in [
            ("read-committed", "read committed"),
            ("repeatable-read", "repeatable read"),
            ("serializable", "serializable"),
        ] {
            let options = Options::from_json(&json!({ "isolation": name })).unwrap();
            let begin = format!("begin isolation level {in_sql}");
            assert_eq!(options.sql_dialect(0).begin, [begin]);
            assert_eq!(serialized_name(&options.isolation), name);
        }
        assert_eq!(
            Options::from_json(&json!({})).unwrap().isolation,
            PostgresIsolation::Serializable
        );
    }
}
