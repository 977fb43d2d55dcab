//! MariaDB, unmodified: one server with InnoDB, or several as a Galera cluster.
//!
//! | module | what it does |
//! |---|---|
//! | `client` | the connection of one client |
//! | `galera` | several servers as one cluster |
//! | `login` | connects to any server by its URL, with TLS |

mod client;
mod galera;
mod login;

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use nix::sys::signal::Signal;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use tribunal_results::OperationKind::{self, Balances, TableTxn, Transfer, Txn};
use tribunal_results::options::{OptionError, OptionsSchema, decode};
use tribunal_results::{Assumptions, NodeId, Reason};

use self::galera::Galera;
pub(crate) use self::login::MySqlLogin;
use crate::node::{Launch, NodeSpec, Status};
use crate::systems::sql::{SqlDialect, SqlUpsert, wrap_as_non_root};
use crate::systems::{application_database_env, serialized_name, setting_flags};
use crate::target::dependency::{DependencyServer, ServerSettings};
use crate::target::program::{self, Program};
use crate::target::shape::Hosting;
use crate::target::{
    Bank, Client, ClientSpec, ParsingTarget, Pending, RegisteredTarget, System, TargetFacts,
};

/// The target `mariadb`.
pub static TARGET: ParsingTarget = ParsingTarget {
    facts: TargetFacts {
        name: "mariadb",
        about: "MariaDB, unmodified: one server or a Galera cluster, with transactions",
        claims: "the isolation level set by its option `isolation`",
        operations: &[Txn, TableTxn, Transfer, Balances],
        needs_own_address: true,
        binary: Some("binary"),
        hosting: Hosting::Installed,
        ..TargetFacts::DEFAULT
    },
    options_schema: OptionsSchema::of::<Options>,
    parse: |options| Ok(Arc::new(MariaDb::configure(options)?)),
};

/// The target `mariadb` with its options.
#[derive(Debug)]
pub struct MariaDb {
    options: Options,
    /// Whether the Galera cluster has been created. If so, the first server rejoins the cluster
    /// when it restarts, instead of bootstrapping a second cluster that would diverge.
    is_bootstrapped: AtomicBool,
}

/// The isolation level against which histories are checked, named as in the literature (Adya 1999).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
enum MariaDbIsolation {
    ReadUncommitted,
    ReadCommitted,
    #[default]
    RepeatableRead,
    Serializable,
}

#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
struct Options {
    /// The isolation level of transactions.
    isolation: MariaDbIsolation,
    /// Whether a transaction is aborted if it writes a row that has changed since its snapshot
    /// (`innodb_snapshot_isolation`); the server's default if absent.
    snapshot_isolation: Option<bool>,
    /// The settings of a Galera cluster. If absent, the run has one standalone server.
    galera: Option<Galera>,
    /// The path of the server; searched in `PATH` if absent.
    server: Option<String>,
    /// The path of the program that creates the data directory; searched in `PATH` if absent.
    installer: Option<String>,
    /// The directory of a MariaDB release, or the path of its server; replaces `server` and
    /// `installer`.
    binary: Option<String>,
}

impl Options {
    fn from_json(options: &Json) -> Result<Self, OptionError> {
        let parsed: Self = decode(options)?;
        parsed.galera.iter().try_for_each(Galera::check)?;
        Ok(parsed)
    }

    fn sql_dialect(&self) -> SqlDialect {
        SqlDialect {
            begin: vec!["start transaction".into()],
            prefix: String::new(),
            upsert: SqlUpsert::Insert {
                or_replace: "on duplicate key update v = values(v)",
                or_append: "on duplicate key update v = concat(v, ',', values(v))",
            },
            or_ignore: "on duplicate key update v = v",
            doubles_backslashes: true,
        }
    }

    fn find_programs(&self) -> Result<MariaDbPrograms, String> {
        match &self.binary {
            Some(binary) => MariaDbPrograms::from_binary(binary),
            None => {
                MariaDbPrograms::find_installed(self.server.as_deref(), self.installer.as_deref())
            }
        }
    }

    /// The statement that every client runs first. It sets the session's isolation level.
    fn session_init_statement(&self) -> String {
        let name = serialized_name(&self.isolation).replace('-', " ");
        format!("set session transaction isolation level {name}")
    }
}

const SCRIPT: &str = concat!(include_str!("../set_up.sh"), include_str!("start.sh"));

pub(crate) static DEPENDENCY: DependencyServer = DependencyServer {
    name: "mariadb",
    url: "mysql://tribunal@$addr/app",
    stop_signal: Signal::SIGTERM,
    needs_own_address: false,
    unsafe_faults: &[],
    check_installed: || MariaDbPrograms::find_installed(None, None).map(drop),
    launch: launch_dependency,
    status: |address, _| Box::pin(client::query_server_status(address)),
};

fn launch_dependency(spec: &NodeSpec, settings: &ServerSettings) -> Launch {
    let server = MariaDb {
        options: Options::default(),
        is_bootstrapped: AtomicBool::new(false),
    };
    let mut launch = server.launch(spec);
    launch.env = application_database_env("mariadb", SCRIPT);
    launch
        .args
        .push(format!("--bind-address={}", spec.listen.ip()));
    // From 11.4 on, TLS is the default. It would hide requests from the faults that aim at them.
    launch.args.push("--skip-ssl".into());
    launch.args.extend(setting_flags(settings));
    launch
}

impl MariaDb {
    fn configure(options: &Json) -> Result<Self, OptionError> {
        let options = Options::from_json(options)?;
        Ok(Self {
            options,
            is_bootstrapped: AtomicBool::new(false),
        })
    }
}

impl System for MariaDb {
    fn target(&self) -> &'static dyn RegisteredTarget {
        &TARGET
    }

    fn installed(&self) -> Result<Option<String>, String> {
        let options = &self.options;
        let programs = options.find_programs()?;
        options
            .galera
            .iter()
            .try_for_each(Galera::check_installed)?;
        Ok(Some(format!("MariaDB {}", programs.server_version()?)))
    }

    fn understands(&self, nodes: &[NodeId]) -> Result<Vec<OperationKind>, OptionError> {
        if nodes.len() > 1 && self.options.galera.is_none() {
            let text = "several servers replicate only as a Galera cluster; set the option \
                        `galera: {}`, or `nodes: 1`";
            return Err(OptionError::new("", text));
        }
        Ok(TARGET.facts.operations.to_vec())
    }

    fn assume(&self, assume: &mut Assumptions) {
        Bank::default().assume(assume);
        assume.isolation = Some(serialized_name(&self.options.isolation));
    }

    fn launch(&self, spec: &NodeSpec) -> Launch {
        // Missing programs were already reported before the run, so a lookup error needs no
        // handling here.
        let programs = self
            .options
            .find_programs()
            .unwrap_or_else(|_| MariaDbPrograms {
                server: "mariadbd".into(),
                installer: "mariadb-install-db".into(),
                base: None,
            });
        let path = |path: &Path| path.display().to_string();
        let is_first = spec.nodes.first() == Some(&spec.id);
        let bootstraps = is_first && !self.is_bootstrapped.load(Ordering::Relaxed);
        let start_mode = match (&self.options.galera, bootstraps) {
            (None, _) => "alone",
            (Some(_), true) => "founds",
            (Some(_), false) => "joins",
        };
        let mut args = vec![
            "-c".to_owned(),
            SCRIPT.to_owned(),
            "start-mariadb".to_owned(),
            path(&programs.installer),
            path(&programs.server),
            spec.data.display().to_string(),
            spec.listen.port().to_string(),
            start_mode.to_owned(),
            programs.base.as_deref().map(path).unwrap_or_default(),
        ];
        if let Some(on) = self.options.snapshot_isolation {
            let on = if on { "ON" } else { "OFF" };
            args.push(format!("--innodb-snapshot-isolation={on}"));
        }
        let mut program = "sh".to_owned();
        if let Some(galera) = &self.options.galera {
            args.extend(galera.server_arguments(spec, bootstraps));
            (program, args) = wrap_as_non_root(&program, args);
        }
        Launch {
            program: Some(PathBuf::from(program)),
            args,
            ..Launch::default()
        }
    }

    fn status<'a>(&'a self, _: &'a NodeId, address: SocketAddr) -> Pending<'a, io::Result<Status>> {
        Box::pin(async move {
            if self.options.galera.is_none() {
                return client::query_server_status(address).await;
            }
            let status = client::query_galera_status(address).await?;
            // Any ready server proves that the cluster exists.
            self.is_bootstrapped
                .fetch_or(status.ready, Ordering::Relaxed);
            Ok(status)
        })
    }

    fn open<'a>(&'a self, spec: &'a ClientSpec) -> Pending<'a, Result<Box<dyn Client>, Reason>> {
        Box::pin(async move {
            let dialect = self.options.sql_dialect();
            let preamble = self.options.session_init_statement();
            let in_cluster = self.options.galera.is_some();
            client::open_client(spec, dialect, preamble, in_cluster).await
        })
    }
}

static SERVER: Program = Program {
    names: &["mariadbd", "/usr/sbin/mariadbd", "/usr/libexec/mariadbd"],
    version: &["--no-defaults", "--version"],
    install: "apt-get install mariadb-server",
};

static INSTALLER: Program = Program {
    names: &["mariadb-install-db", "/usr/bin/mariadb-install-db"],
    version: &["--help"],
    install: "apt-get install mariadb-server",
};

/// Where a MariaDB release has the server, relative to its directory.
const SERVERS: [&str; 3] = ["bin/mariadbd", "sbin/mariadbd", "mariadbd"];
/// Where a release has the program that creates a data directory.
const INSTALLERS: [&str; 3] = [
    "scripts/mariadb-install-db",
    "bin/mariadb-install-db",
    "mariadb-install-db",
];

#[derive(Debug, PartialEq, Eq)]
struct MariaDbPrograms {
    server: PathBuf,
    installer: PathBuf,
    /// The directory of the server's messages and tables (`basedir`), if not the default.
    base: Option<PathBuf>,
}

impl MariaDbPrograms {
    /// Finds the installed programs, or those at these paths.
    fn find_installed(server: Option<&str>, installer: Option<&str>) -> Result<Self, String> {
        Ok(Self {
            installer: INSTALLER.find(installer)?,
            server: SERVER.find(server)?,
            base: None,
        })
    }

    /// Finds the programs from a release directory, or from the path of its server.
    fn from_binary(binary: &str) -> Result<Self, String> {
        let path = Path::new(binary);
        if path.is_dir() {
            return Self::from_release_directory(path);
        }
        let server = program::find(binary)?;
        let folders = server.ancestors().skip(1).take(2);
        let releases = folders.filter_map(|folder| Self::from_release_directory(folder).ok());
        // Compare canonical paths, since either may be a symbolic link.
        let release = releases.filter_map(|it| Some((it.server.canonicalize().ok()?, it)));
        let real = server.canonicalize().map_err(|e| e.to_string())?;
        match release
            .into_iter()
            .find(|(path_found, _)| *path_found == real)
        {
            Some((_, release)) => Ok(release),
            None => Self::find_installed(Some(binary), None),
        }
    }

    fn from_release_directory(folder: &Path) -> Result<Self, String> {
        let find = |candidates: &[&str]| {
            let mut paths = candidates.iter().map(|candidate| folder.join(candidate));
            paths.find(|path| path.is_file()).ok_or_else(|| {
                format!(
                    "{} has no `{}`; give the directory of an unpacked MariaDB, with `{}` and `{}`",
                    folder.display(),
                    candidates.join("` or `"),
                    SERVERS[0],
                    INSTALLERS[0],
                )
            })
        };
        Ok(Self {
            server: find(&SERVERS)?,
            installer: find(&INSTALLERS)?,
            base: Some(folder.to_owned()),
        })
    }

    /// The version of the server, such as `10.11.4`.
    fn server_version(&self) -> Result<String, String> {
        let version = SERVER.version(&self.server)?;
        let mut words = version.split_whitespace();
        let number = words.find(|word| word.starts_with(|c: char| c.is_ascii_digit()));
        let number = number.and_then(|word| word.split('-').next());
        Ok(number.unwrap_or(&version).to_owned())
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use serde_json::json;

    use super::*;

    #[test]
    fn several_servers_need_galera() {
        let error = TARGET
            .with_options(&json!({}))
            .understands(&["n1".into(), "n2".into()]);
        let error = error.unwrap_err().message;
        assert!(
            error.contains("nodes: 1") && error.contains("galera: {}"),
            "{error}"
        );
    }

    fn launch_args(target: &MariaDb, id: &str) -> Vec<String> {
        let id = id.into();
        target
            .launch(&NodeSpec {
                id,
                ..NodeSpec::example(1, 2)
            })
            .args
    }

    #[test]
    fn a_level_is_asked_for_and_judged_by_the_same_name() {
        for name in [
            "read-uncommitted",
            "read-committed",
            "repeatable-read",
            "serializable",
        ] {
            let options = json!({ "isolation": name });
            let preamble = Options::from_json(&options)
                .unwrap()
                .session_init_statement();
            assert!(preamble.ends_with(&name.replace('-', " ")), "{preamble}");
            let mut assume = Assumptions::default();
            TARGET.with_options(&options).assume(&mut assume);
            assert_eq!(assume.isolation.as_deref(), Some(name));
        }
    }

    #[test]
    fn snapshot_isolation_is_passed_to_the_server() {
        for (on, expected) in [(true, "ON"), (false, "OFF")] {
            let system = MariaDb::configure(&json!({ "snapshot_isolation": on }));
            let args = launch_args(&system.unwrap(), "n1");
            let expected = format!("--innodb-snapshot-isolation={expected}");
            assert_eq!(args.last(), Some(&expected));
        }
    }

    #[test]
    fn only_the_first_server_founds_a_cluster_and_only_while_there_was_none() {
        let cluster = MariaDb::configure(&json!({ "galera": {} })).unwrap();
        let bootstraps = |id| launch_args(&cluster, id).contains(&"--wsrep-new-cluster".to_owned());
        assert_eq!([bootstraps("n1"), bootstraps("n2")], [true, false]);
        cluster.is_bootstrapped.store(true, Ordering::Relaxed);
        assert_eq!([bootstraps("n1"), bootstraps("n2")], [false, false]);
    }

    #[test]
    fn a_directory_has_all_programs_or_the_missing_one_is_named() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().display().to_string();
        let make = |name: &str| {
            let file = folder.path().join(name);
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(&file, "").unwrap();
            std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o755)).unwrap();
            file
        };
        let missing = MariaDbPrograms::from_binary(&path).unwrap_err();
        assert!(missing.contains("no `bin/mariadbd`"), "{missing}");
        let server = make("bin/mariadbd");
        let missing = MariaDbPrograms::from_binary(&path).unwrap_err();
        assert!(
            missing.contains("no `scripts/mariadb-install-db`"),
            "{missing}"
        );
        let expected = MariaDbPrograms {
            server: server.clone(),
            installer: make("scripts/mariadb-install-db"),
            base: Some(folder.path().to_owned()),
        };
        assert_eq!(MariaDbPrograms::from_binary(&path).as_ref(), Ok(&expected));
        // The path of the server is enough to find the rest.
        assert_eq!(
            MariaDbPrograms::from_binary(&server.display().to_string()),
            Ok(expected)
        );
        assert!(
            MariaDbPrograms::from_binary("/no/such")
                .unwrap_err()
                .contains("/no/such")
        );
    }
}
