//! PostgreSQL, unmodified: a primary, the first node, and hot standbys, all others.
//!
//! Transactions that write go to the primary, whichever node the client is at; those that only read
//! go to the client's own node, if suites say so. With `failover` the standby takes the primary's
//! place if it hears nothing of it. The server refuses to run as root; where the controller is root,
//! it is started in a user namespace in which it is not.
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
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use tribunal_results::OperationKind::{self, Add, Balances, Members, TableTxn, Transfer, Txn};
use tribunal_results::options::{HumanDuration, OptionError, decode};
use tribunal_results::{Assumptions, NodeId, Reason};

pub(crate) use login::PostgresLogin;

use crate::node::{Launch, NodeSpec, Status, StopMethod};
use crate::systems::name_of;
use crate::systems::sql::{SqlDialect, SqlUpsert, check_unshare, not_as_root};
use crate::target::program::Program;
use crate::target::{Bank, Client, ClientSpec, Configured, Facts, Typed};

/// The target.
pub static TARGET: Typed<Postgres> = Typed::unconfigured();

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

/// Starts a server, and next to it a loop for failover.
const SCRIPT: &str = concat!(
    include_str!("../set_up.sh"),
    include_str!("start.sh"),
    include_str!("failover.sh")
);

impl Configured for Postgres {
    const FACTS: Facts = Facts {
        name: "postgres",
        about: "PostgreSQL, unmodified: a primary and hot standbys, with transactions",
        claims: "the isolation level set by its option `isolation`, on the primary; acknowledged \
                 commits may be lost when an asynchronous standby is promoted",
        operations: &[Txn, TableTxn, Transfer, Balances, Add, Members],
        needs_own_address: true,
        binary: Some("bin"),
        ..Facts::DEFAULT
    };

    fn configure(options: &Json) -> Result<Self, OptionError> {
        Options::read(options).map(|options| Self { options })
    }

    fn installed(&self) -> Result<Option<String>, String> {
        check_unshare()?;
        let version = SERVER.version(&self.options.server()?)?;
        let number = version
            .split_whitespace()
            .find(|word| word.starts_with(|c: char| c.is_ascii_digit()))
            .unwrap_or(&version);
        Ok(Some(format!("PostgreSQL {number}")))
    }

    fn understands(&self, nodes: &[NodeId]) -> Result<Vec<OperationKind>, OptionError> {
        self.options.check(nodes)?;
        Ok(Self::FACTS.operations.to_vec())
    }

    fn assume(&self, assume: &mut Assumptions) {
        Bank::default().assume(assume);
        assume.isolation = Some(name_of(&self.options.isolation));
        // FATAL ends one session. A PANIC or a signal ends the server.
        assume.harmless_patterns = vec!["FATAL:  ".into()];
        assume.crash_patterns = vec!["PANIC:  ".into(), "was terminated by signal".into()];
    }

    fn launch(&self, spec: &NodeSpec) -> Launch {
        // The program was found before the run.
        let server = self.options.server().unwrap_or_default();
        let bin = server.parent().unwrap_or(Path::new(""));
        let script = [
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
        let [other, patience] = match &self.options.failover {
            Some(patience) => [ip(spec.peers.first()), patience.0.as_millis().to_string()],
            None => Default::default(),
        };
        let waits_for = &self.options.synchronous_standby_names;
        let setting = format!("synchronous_standby_names={waits_for}");
        let rest = [ip(primary), other, patience, "-c".to_owned(), setting];
        let (program, args) = not_as_root("sh", script.into_iter().chain(rest).collect());
        Launch {
            program: Some(PathBuf::from(program)),
            args,
            // SIGINT ends transactions. SIGTERM would wait until all clients have gone.
            stop: StopMethod::Signal(2),
            ..Launch::default()
        }
    }

    async fn status(&self, node: Option<&NodeId>, address: SocketAddr) -> io::Result<Status> {
        client::status(node, address).await
    }

    async fn open(&self, spec: &ClientSpec) -> Result<Box<dyn Client>, Reason> {
        client::open(spec, &self.options).await
    }
}

/// How long a primary may continue after it has lost the other node.
const PATIENCE: std::ops::RangeInclusive<Duration> =
    Duration::from_secs(1)..=Duration::from_secs(3_600);

/// The level, by its name in the literature (Adya 1999), by which histories are judged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
enum PostgresIsolation {
    ReadCommitted,
    RepeatableRead,
    #[default]
    Serializable,
}

/// What a commit waits for: the values of the setting `synchronous_commit`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
enum SynchronousCommit {
    RemoteApply,
    On,
    RemoteWrite,
    Local,
    Off,
}

/// Where read-only transactions are sent: to the client's own node, or to the primary.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum PostgresReadMode {
    Local,
    #[default]
    Primary,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Options {
    isolation: PostgresIsolation,
    reads: PostgresReadMode,
    /// The setting `synchronous_standby_names`: the standbys for which commits wait.
    synchronous_standby_names: String,
    /// What the commits of clients wait for. The clients use these values in turn.
    synchronous_commit: Vec<SynchronousCommit>,
    /// How long a primary continues after it has lost its standby, which then takes its place.
    failover: Option<HumanDuration>,
    /// The directory of PostgreSQL's programs; Debian's newest one if absent.
    bin: Option<String>,
}

impl Options {
    fn read(options: &Json) -> Result<Self, OptionError> {
        let options: Self = decode(options)?;
        let wrong = |patience: &HumanDuration| !PATIENCE.contains(&patience.0);
        if options.failover.as_ref().is_some_and(wrong) {
            return Err(OptionError::new("failover", "from 1s to 1h"));
        }
        if options.synchronous_standby_names.contains('\0') {
            return Err(OptionError::new("synchronous_standby_names", "holds a NUL"));
        }
        Ok(options)
    }

    fn check(&self, nodes: &[NodeId]) -> Result<(), OptionError> {
        let reads_here = self.reads == PostgresReadMode::Local;
        if self.isolation == PostgresIsolation::Serializable && reads_here && nodes.len() > 1 {
            let text = "PostgreSQL refuses serializable transactions on hot standbys; take \
                        `reads: primary`, or `isolation: repeatable-read`";
            return Err(OptionError::new("reads", text));
        }
        if self.failover.is_some() && nodes.len() != 2 {
            let text = "it is between a primary and one standby; take `nodes: 2`";
            return Err(OptionError::new("failover", text));
        }
        if self.failover.is_some() && reads_here {
            let text = "with `failover` all is asked of whoever is the primary; take \
                        `reads: primary`";
            return Err(OptionError::new("reads", text));
        }
        match self.lacks(nodes.len()) {
            Some(text) => Err(OptionError::new("bin", text)),
            None => Ok(()),
        }
    }

    /// What a cluster of this size lacks besides the server, if anything.
    fn lacks(&self, nodes: usize) -> Option<String> {
        let server = self.server().ok()?;
        let folder = server.parent()?;
        let needs = [
            ("initdb", true, "every node"),
            ("pg_basebackup", nodes > 1, "a standby"),
            ("pg_ctl", self.failover.is_some(), "`failover`"),
            ("psql", self.failover.is_some(), "`failover`"),
        ];
        let lacks =
            |(name, needed, _): &&(&str, bool, &str)| *needed && !folder.join(name).exists();
        let (name, _, who) = needs.iter().find(lacks)?;
        let folder = folder.display();
        Some(format!(
            "{folder} has no `{name}`, which {who} needs; give a folder with all programs of one \
             PostgreSQL"
        ))
    }

    fn server(&self) -> Result<PathBuf, String> {
        let given = self.bin.as_ref().map(|bin| Path::new(bin).join("postgres"));
        SERVER.find(given.as_deref().and_then(Path::to_str))
    }

    fn dialect(&self, process: u64) -> SqlDialect {
        let level = name_of(&self.isolation).replace('-', " ");
        let mut begin = format!("begin isolation level {level}");
        let waits = &self.synchronous_commit;
        let turn = usize::try_from(process).unwrap_or_default();
        let turn = turn.checked_rem(waits.len());
        if let Some(wait) = turn.and_then(|turn| waits.get(turn)) {
            begin += &format!("; set local synchronous_commit = {}", name_of(wait));
        }
        SqlDialect {
            begin: vec![begin],
            prefix: String::new(),
            upsert: SqlUpsert::Insert {
                or_replace: "on conflict (k) do update set v = excluded.v",
                or_append: "on conflict (k) do update set v = lists.v || ',' || excluded.v",
            },
            or_nothing: "on conflict do nothing",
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
            Options::read(&options)
                .unwrap()
                .check(&NodeSpec::example(1, nodes).nodes)
        };
        assert_eq!(check(1), Ok(()));
        let lacks = check(2).unwrap_err();
        assert_eq!(lacks.path, "bin");
        assert!(
            lacks
                .message
                .contains("`pg_basebackup`, which a standby needs"),
            "{lacks}"
        );
    }

    #[test]
    fn clients_wait_for_a_standby_in_turn() {
        let options = json!({ "synchronous_commit": ["on", "local"] });
        let options = Options::read(&options).unwrap();
        let begin = |process| options.dialect(process).begin.concat();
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
            let options = Options::read(&json!({ "isolation": name })).unwrap();
            let begin = format!("begin isolation level {in_sql}");
            assert_eq!(options.dialect(0).begin, [begin]);
            assert_eq!(name_of(&options.isolation), name);
        }
        assert_eq!(
            Options::read(&json!({})).unwrap().isolation,
            PostgresIsolation::Serializable
        );
    }
}
