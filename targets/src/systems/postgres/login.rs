//! Connects to a PostgreSQL server by its URL, as libpq does.

use std::error::Error as _;
use std::hash::{BuildHasher as _, RandomState};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::unistd::{User, geteuid};
use tokio_postgres::Config;
use tokio_postgres::config::{Host, SslMode, SslNegotiation, TargetSessionAttrs};
use tokio_postgres::error::SqlState;
use tokio_postgres_rustls::MakeRustlsConnect;

use super::client::{PostgresConnection, describe_error};
use super::parameters::ConnectionParameters;
use super::passfile::{find_password, read_passfile};
use crate::systems::sql::SqlConnection as _;
use crate::systems::sql::url::{Environment, parse_connect_timeout, with_connect_timeout};
use crate::target::tls::{ClientCertificate, ServerVerification, TlsSettings, TrustRoots};

const DEFAULT_PORT: u16 = 5432;
/// The default directories of the server's Unix socket: first that of distribution packages, then
/// that of builds from source.
const SOCKET_DIRECTORIES: [&str; 2] = ["/var/run/postgresql", "/tmp"];

/// The servers of a URL, and how to log in.
pub(crate) struct PostgresLogin {
    servers: Vec<PostgresServer>,
    tls: MakeRustlsConnect,
    is_shuffled: bool,
    /// The acceptable roles. All servers are tried for one role before the next is considered.
    roles: &'static [ServerRole],
    /// The connection timeout, which applies separately to each address of each server.
    timeout: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ServerRole {
    Any,
    Primary,
    Standby,
}

impl ServerRole {
    /// Returns the connection if its server has this role.
    async fn require(
        self,
        mut connection: PostgresConnection,
    ) -> Result<PostgresConnection, String> {
        let (expected, name) = match self {
            Self::Any => return Ok(connection),
            Self::Primary => ("f", "primary"),
            Self::Standby => ("t", "standby"),
        };
        let rows = connection
            .run("select pg_catalog.pg_is_in_recovery()")
            .await;
        let rows = rows.map_err(|failure| failure.reason().to_string())?;
        let in_recovery = rows.into_iter().flatten().flatten().next();
        if in_recovery.as_deref() != Some(expected) {
            return Err(format!(
                "the server is not a {name}, which `target_session_attrs` asks for"
            ));
        }
        Ok(connection)
    }
}

/// Applies `target_session_attrs`. The driver checks whether a session can write. It does not know
/// roles, so those are returned.
fn apply_session_attrs(
    parameters: &ConnectionParameters,
    config: &mut Config,
) -> Result<&'static [ServerRole], String> {
    let access = match parameters.get("target_session_attrs").unwrap_or("any") {
        "any" => TargetSessionAttrs::Any,
        "read-write" => TargetSessionAttrs::ReadWrite,
        "read-only" => TargetSessionAttrs::ReadOnly,
        "primary" => return Ok(&[ServerRole::Primary]),
        "standby" => return Ok(&[ServerRole::Standby]),
        "prefer-standby" => return Ok(&[ServerRole::Standby, ServerRole::Any]),
        _ => {
            let values = "any, read-write, read-only, primary, standby or prefer-standby";
            return Err(format!("`target_session_attrs` must be {values}"));
        }
    };
    config.target_session_attrs(access);
    Ok(&[ServerRole::Any])
}

/// The user to log in as. `$USER` precedes the account's name, which may be `root` inside a user
/// namespace.
fn login_user(parameters: &ConnectionParameters, environment: Environment<'_>) -> String {
    let user = parameters.get("user").map(str::to_owned);
    user.or_else(|| environment("USER").filter(|name| !name.is_empty()))
        .or_else(|| Some(User::from_uid(geteuid()).ok()??.name))
        .unwrap_or_else(|| "postgres".to_owned())
}

struct PostgresServer {
    config: Config,
    /// The TLS modes with which to try connecting, in order.
    modes: &'static [SslMode],
    /// Why the password file was not used. It matters only if the login fails.
    passfile_error: Option<String>,
}

impl PostgresLogin {
    /// Parses the URL, and reads the certificate and password files that it or the environment
    /// refers to.
    pub(crate) fn from_url(url: &str, environment: Environment<'_>) -> Result<Self, String> {
        let parameters = ConnectionParameters::parse(url, environment)?;
        let home = environment("HOME").map(PathBuf::from);
        // If `HOME` is not set, ask the operating system for the home directory. Otherwise
        // `~/.postgresql/root.crt` would not be found, and the server would not be verified.
        let home = home.or_else(std::env::home_dir);
        let (modes, tls) = tls_settings(&parameters, home.as_deref())?;
        let mut config = parameters.driver_config()?;
        let mut tls = tls.client_config()?;
        // Offer the ALPN protocol `postgresql`. Servers require it with `sslnegotiation=direct`,
        // and accept it otherwise.
        tls.alpn_protocols = vec![b"postgresql".to_vec()];
        if config.get_ssl_negotiation() == SslNegotiation::Direct && modes != [SslMode::Require] {
            return Err("`sslnegotiation=direct` needs `sslmode=require` or stronger".into());
        }

        let roles = apply_session_attrs(&parameters, &mut config)?;
        let user: &str = &login_user(&parameters, environment);
        let database = parameters.get("dbname").unwrap_or(user);
        config.user(user).dbname(database);
        let passfile = parameters.get("passfile").map(PathBuf::from);
        let passfile = passfile.or_else(|| Some(home?.join(".pgpass")));
        let passfile = passfile.filter(|_| parameters.password.is_none());
        let passfile = passfile.map_or(Ok(Vec::new()), |path| read_passfile(&path));

        let servers = parse_endpoints(&parameters)?
            .into_iter()
            .map(|(host, ip, port)| {
                let mut config = config.clone();
                config.host(&host).port(port);
                if let Some(ip) = ip {
                    config.hostaddr(ip);
                }
                let stored = |host: &str| {
                    let wanted = [host, &port.to_string(), database, user];
                    find_password(passfile.as_ref().ok()?, wanted)
                };
                let is_default_socket = SOCKET_DIRECTORIES.contains(&host.as_str());
                // As in libpq, `localhost` in the password file also matches the default socket.
                let password = (parameters.password.clone())
                    .or_else(|| is_default_socket.then(|| stored("localhost"))?)
                    .or_else(|| stored(&host));
                if let Some(password) = password {
                    config.password(password);
                }
                let is_socket = host.starts_with('/') && ip.is_none();
                PostgresServer {
                    config,
                    // `sslmode` does not apply to Unix sockets.
                    modes: if is_socket {
                        &[SslMode::Disable]
                    } else {
                        modes
                    },
                    passfile_error: passfile.as_ref().err().cloned(),
                }
            });
        Ok(Self {
            servers: servers.collect(),
            tls: MakeRustlsConnect::new(tls),
            roles,
            is_shuffled: match parameters.get("load_balance_hosts") {
                None | Some("disable") => false,
                Some("random") => true,
                Some(_) => return Err("`load_balance_hosts` must be disable or random".into()),
            },
            timeout: parse_connect_timeout(parameters.get("connect_timeout"))?,
        })
    }

    /// Connects to the first server that admits the user, and satisfies `target_session_attrs`.
    pub(crate) async fn connect(&self) -> Result<PostgresConnection, String> {
        let mut last_error = String::new();
        for role in self.roles {
            match self.connect_to_role(*role).await {
                Ok(connection) => return Ok(connection),
                Err(error) => last_error = error,
            }
        }
        Err(last_error)
    }

    async fn connect_to_role(&self, role: ServerRole) -> Result<PostgresConnection, String> {
        let mut servers: Vec<_> = self.servers.iter().enumerate().collect();
        if self.is_shuffled {
            let random = RandomState::new();
            servers.sort_by_key(|(index, _)| random.hash_one(index));
        }
        let mut errors = Vec::new();
        for (_, server) in servers {
            let configs = with_connect_timeout(self.timeout, server.resolve_addresses()).await;
            for config in configs
                .map_err(|error| errors.push(error))
                .unwrap_or_default()
            {
                let attempt = async {
                    let connection = server.connect(&config, &self.tls).await?;
                    role.require(connection).await
                };
                match with_connect_timeout(self.timeout, attempt).await {
                    Ok(connection) => return Ok(connection),
                    Err(error) => errors.push(error),
                }
            }
        }
        errors.dedup();
        Err(errors.join("; "))
    }
}

impl PostgresServer {
    /// One configuration for each address of the host, so that each has its own time limit.
    async fn resolve_addresses(&self) -> Result<Vec<Config>, String> {
        let ([Host::Tcp(name)], []) = (self.config.get_hosts(), self.config.get_hostaddrs()) else {
            return Ok(vec![self.config.clone()]);
        };
        let addresses = tokio::net::lookup_host((name.as_str(), 0)).await;
        let addresses = addresses.map_err(|error| format!("cannot resolve the host: {error}"))?;
        let configs = addresses.map(|address| self.config.clone().hostaddr(address.ip()).clone());
        Ok(configs.collect())
    }

    async fn connect(
        &self,
        config: &Config,
        tls: &MakeRustlsConnect,
    ) -> Result<PostgresConnection, String> {
        let mut errors = Vec::new();
        for mode in self.modes {
            let mut config = config.clone();
            let error = match config.ssl_mode(*mode).connect(tls.clone()).await {
                Ok((client, connection)) => return Ok(PostgresConnection::new(client, connection)),
                Err(error) => error,
            };
            errors.push(describe_error(&error));
            if !may_depend_on_tls(&error) {
                break;
            }
        }
        errors.dedup();
        errors.extend(self.passfile_error.clone());
        Err(errors.join("; "))
    }
}

/// Whether retrying with TLS switched on or off might avoid this error.
fn may_depend_on_tls(error: &tokio_postgres::Error) -> bool {
    match error.code() {
        Some(code) => {
            ![SqlState::INVALID_CATALOG_NAME, SqlState::CANNOT_CONNECT_NOW].contains(code)
        }
        // TLS handshake failures are I/O errors; a missing password is not.
        None => error.source().is_some_and(|it| it.is::<std::io::Error>()),
    }
}

/// Returns, for each server, its host name or socket directory, its `hostaddr` if given, and its
/// port.
fn parse_endpoints(
    parameters: &ConnectionParameters,
) -> Result<Vec<(String, Option<IpAddr>, u16)>, String> {
    let [hosts, ips, ports] = ["host", "hostaddr", "port"].map(|name| parameters.get_list(name));
    let count = hosts.len().max(ips.len()).max(1);
    let fits = |list: &[&str]| list.is_empty() || list.len() == count;
    if !fits(&hosts) || !fits(&ips) || !(fits(&ports) || ports.len() == 1) {
        return Err("`host`, `hostaddr` and `port` list different numbers of servers".into());
    }
    let endpoint = |index: usize| {
        let is_set = |item: &&&str| !item.is_empty();
        let port = ports.get(index).or(ports.first()).filter(is_set);
        let port = port.map_or(Ok(DEFAULT_PORT), |port| port.parse());
        let port = port.map_err(|_| "`port` is not a port number")?;
        let ip = ips.get(index).filter(is_set).map(|ip| ip.parse::<IpAddr>());
        let ip = ip
            .transpose()
            .map_err(|_| "`hostaddr` is not an IP address")?;
        let host = match (hosts.get(index).filter(is_set), ip) {
            (Some(host), _) => (*host).to_owned(),
            (None, Some(ip)) => ip.to_string(),
            (None, None) => {
                let has_socket = |dir: &&str| Path::new(&format!("{dir}/.s.PGSQL.{port}")).exists();
                let directory = SOCKET_DIRECTORIES.into_iter().find(has_socket);
                directory.unwrap_or("localhost").to_owned()
            }
        };
        Ok((host, ip, port))
    };
    (0..count).map(endpoint).collect()
}

/// Translates `sslmode` and the certificate parameters into the modes to try, and their settings.
fn tls_settings(
    parameters: &ConnectionParameters,
    home: Option<&Path>,
) -> Result<(&'static [SslMode], TlsSettings), String> {
    let default_file =
        |name: &str| Some(home?.join(".postgresql").join(name)).filter(|it| it.exists());
    let file = |name: &str| parameters.get(name).map(PathBuf::from);
    let roots = match parameters.get("sslrootcert") {
        Some("system") => Some(TrustRoots::System),
        _ => (file("sslrootcert").or_else(|| default_file("root.crt"))).map(TrustRoots::File),
    };
    let uses_system_roots = roots == Some(TrustRoots::System);
    let default_mode = if uses_system_roots {
        "verify-full"
    } else {
        "prefer"
    };
    let mode = parameters.get("sslmode").unwrap_or(default_mode);
    let modes: &[SslMode] = match mode {
        "disable" => &[SslMode::Disable],
        "allow" => &[SslMode::Disable, SslMode::Require],
        "prefer" => &[SslMode::Prefer, SslMode::Disable],
        "require" | "verify-ca" | "verify-full" => &[SslMode::Require],
        _ => {
            return Err(
                "`sslmode` (or PGSSLMODE) must be disable, allow, prefer, require, \
                        verify-ca or verify-full"
                    .into(),
            );
        }
    };
    let verification = match (mode, roots) {
        ("verify-full", roots) => ServerVerification::Full(roots.unwrap_or(TrustRoots::System)),
        // With the system's roots, checking only the issuer proves nothing: anyone can get a
        // certificate for a host name of their own from a public authority.
        _ if uses_system_roots => {
            return Err("`sslrootcert=system` needs `sslmode=verify-full`".into());
        }
        ("verify-ca", None) => {
            return Err("`sslmode=verify-ca` needs a CA file in `sslrootcert`".into());
        }
        ("disable", _) | (_, None) => ServerVerification::None,
        (_, Some(roots)) => ServerVerification::Issuer(roots),
    };
    let must_verify = modes == [SslMode::Require] && verification != ServerVerification::None;
    if let Some(list) = default_file("root.crl").filter(|_| must_verify) {
        return Err(format!(
            "revocation lists are not supported: {}",
            list.display()
        ));
    }
    let client = client_certificate(parameters, mode, default_file)?;
    Ok((
        modes,
        TlsSettings {
            verification,
            client,
        },
    ))
}

/// Returns the client certificate given by `sslcert` and `sslkey`, or else the one in
/// `~/.postgresql`.
fn client_certificate(
    parameters: &ConnectionParameters,
    mode: &str,
    default_file: impl Fn(&str) -> Option<PathBuf>,
) -> Result<Option<ClientCertificate>, String> {
    let file = |name: &str| parameters.get(name).map(PathBuf::from);
    let chain = file("sslcert").or_else(|| default_file("postgresql.crt"));
    let key = file("sslkey").or_else(|| chain.as_ref().and(default_file("postgresql.key")));
    let client = ClientCertificate::from_paths(chain, key);
    let is_usable = |client: &ClientCertificate| {
        let (verification, client) = (ServerVerification::None, Some(client.clone()));
        TlsSettings {
            verification,
            client,
        }
        .client_config()
        .is_ok()
    };
    Ok(match mode {
        "disable" => None,
        // A broken certificate in the default place must not stop a login that needs no TLS.
        "allow" | "prefer" if file("sslcert").is_none() && file("sslkey").is_none() => {
            client.ok().flatten().filter(is_usable)
        }
        _ => client?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_user_is_the_account_of_the_process() {
        let parameters = ConnectionParameters::default();
        let id = std::process::Command::new("id")
            .arg("-un")
            .output()
            .unwrap();
        let account = String::from_utf8(id.stdout).unwrap();
        // In a container, the user id may have no name.
        let expected = if id.status.success() {
            account.trim()
        } else {
            "postgres"
        };
        assert_eq!(login_user(&parameters, &|_| None), expected);
        assert_eq!(login_user(&parameters, &|_| Some(String::new())), expected);
        assert_eq!(login_user(&parameters, &|_| Some("ann".to_owned())), "ann");
    }

    #[test]
    fn modes_verify_what_libpq_verifies() {
        let verification = |query: &str| {
            let parameters =
                ConnectionParameters::parse(&format!("postgres://h?{query}"), &|_| None)?;
            tls_settings(&parameters, None).map(|(_, tls)| tls.verification)
        };
        let ca = || TrustRoots::File("ca".into());
        for (query, expected) in [
            ("", ServerVerification::None),
            ("sslmode=require", ServerVerification::None),
            (
                "sslmode=require&sslrootcert=ca",
                ServerVerification::Issuer(ca()),
            ),
            (
                "sslmode=verify-ca&sslrootcert=ca",
                ServerVerification::Issuer(ca()),
            ),
            (
                "sslmode=verify-full&sslrootcert=ca",
                ServerVerification::Full(ca()),
            ),
            (
                "sslrootcert=system",
                ServerVerification::Full(TrustRoots::System),
            ),
        ] {
            assert_eq!(verification(query), Ok(expected), "{query}");
        }
        for query in [
            "sslmode=verify",
            "sslmode=verify-ca",
            "sslmode=require&sslrootcert=system",
            "sslcert=c",
        ] {
            assert!(verification(query).is_err(), "{query}");
        }
    }
}
