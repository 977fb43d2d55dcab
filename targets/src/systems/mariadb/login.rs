//! Connects to a MySQL or MariaDB server by its URL.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use mysql_async::{ClientIdentity, DriverError, Error, IoError, OptsBuilder, SslOpts};
use rustls::CertificateError;
use url::Url;

use super::client::{MariaDbConnection, base_connection_options, describe_error};
use crate::systems::sql::url::{
    Environment, parse_connect_timeout, percent_decode, split_query, unknown_parameter_error,
    with_connect_timeout,
};
use crate::target::tls::{ClientCertificate, ServerVerification, TlsSettings, TrustRoots};

const DEFAULT_PORT: u16 = 3306;

/// Parameters of other drivers that do not apply to this client (pools, prepared statements, date
/// conversions), in normalized form. They are ignored, since URLs are often copied from an
/// application.
const INAPPLICABLE: &[&str] = &[
    "poolmin",
    "poolmax",
    "pooltimeout",
    "connectionlimit",
    "connttl",
    "absconnttl",
    "absconnttljitter",
    "inactiveconnectionttl",
    "ttlcheckinterval",
    "resetconnection",
    "stmtcachesize",
    "statementcachecapacity",
    "cacheprepstmts",
    "useserverprepstmts",
    "rewritebatchedstatements",
    "interpolateparams",
    "parsetime",
    "loc",
    "timezone",
    "servertimezone",
    "zerodatetimebehavior",
    "uselegacydatetimecode",
];

/// A dummy host name that works around a bug in `mysql_async` 0.37 when host name verification is
/// disabled. The driver ignores a name mismatch only if the error text contains "NotValidForName".
/// Current rustls no longer uses that word, but its error quotes the expected host name, so
/// expecting this name puts the word into the text. The certificate's issuer is still verified,
/// since rustls checks it before the name.
const UNCHECKED_NAME: &str = "NotValidForName.invalid";

/// The values of `ssl-mode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MySqlSslMode {
    Disabled,
    Preferred,
    Required,
    VerifyCa,
    VerifyIdentity,
}

/// The parameters of a URL.
#[derive(Default)]
struct MySqlParameters {
    mode: Option<MySqlSslMode>,
    allows_cleartext: bool,
    /// All other parameters, by their normalized names.
    values: BTreeMap<String, String>,
}

/// Normalizes a name, since drivers spell it `ssl-mode`, `ssl_mode` or `sslMode`.
fn normalize_name(word: &str) -> String {
    word.to_lowercase().replace(['-', '_'], "")
}

impl MySqlParameters {
    fn parse(query: &str) -> Result<Self, String> {
        use MySqlSslMode::{Disabled, Preferred, Required, VerifyCa, VerifyIdentity};
        let mut parameters = Self::default();
        for (name, value) in split_query(query)? {
            let (name, value) = (
                percent_decode(name)?,
                percent_decode(&value.replace('+', " "))?,
            );
            let unsupported =
                || format!("this value of the URL parameter `{name}` is not supported");
            match (
                normalize_name(&name).as_str(),
                normalize_name(&value).as_str(),
            ) {
                ("sslmode" | "ssl" | "tls" | "usessl" | "requiressl", mode) => {
                    let mode = match mode {
                        "disabled" | "disable" | "false" | "0" => Disabled,
                        "preferred" | "prefer" => Preferred,
                        "required" | "require" | "skipverify" => Required,
                        "verifyca" => VerifyCa,
                        "verifyidentity" | "verifyfull" | "true" | "1" => VerifyIdentity,
                        _ => return Err(unsupported()),
                    };
                    if parameters.mode.replace(mode).is_some_and(|it| it != mode) {
                        return Err(format!("`{name}` contradicts an earlier TLS parameter"));
                    }
                }
                // Connector/J's spelling, which counts milliseconds.
                ("connecttimeout", _) if name == "connectTimeout" => {
                    let seconds = value
                        .parse::<u32>()
                        .map_err(|_| unsupported())?
                        .div_ceil(1000);
                    parameters
                        .values
                        .insert(normalize_name(&name), seconds.to_string());
                }
                ("enablecleartextplugin", flag) => {
                    parameters.allows_cleartext = flag.parse().map_err(|_| unsupported())?;
                }
                (
                    key @ ("socket" | "user" | "password" | "connecttimeout" | "sslca" | "sslcert"
                    | "sslkey"),
                    _,
                ) => drop(parameters.values.insert(key.to_owned(), value)),
                // Accept and ignore these settings, since they match what this client always does.
                ("charset" | "characterencoding", "utf8" | "utf8mb4")
                | (
                    "useunicode" | "allowpublickeyretrieval" | "multistatements" | "tcpnodelay",
                    "true",
                )
                | ("prefersocket" | "autoreconnect", "false") => {}
                (
                    "charset"
                    | "characterencoding"
                    | "useunicode"
                    | "allowpublickeyretrieval"
                    | "multistatements"
                    | "tcpnodelay"
                    | "prefersocket"
                    | "autoreconnect",
                    _,
                ) => return Err(unsupported()),
                (key, _) if INAPPLICABLE.contains(&key) => {}
                _ => return Err(unknown_parameter_error(&name)),
            }
        }
        Ok(parameters)
    }

    fn get(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(String::as_str)
    }

    /// Returns the effective `ssl-mode`, and the TLS settings unless the connection is unencrypted.
    fn tls_settings(&self) -> Result<(MySqlSslMode, Option<TlsSettings>), String> {
        use MySqlSslMode::{Disabled, Preferred, Required, VerifyCa, VerifyIdentity};
        let file = |name| self.get(name).map(PathBuf::from);
        let roots = file("sslca").map(TrustRoots::File);
        let client = ClientCertificate::from_paths(file("sslcert"), file("sslkey"))?;
        // Without `ssl-mode`, a CA file implies verification, and a client certificate implies TLS.
        let mode = self.mode.unwrap_or(match (&roots, &client) {
            (Some(_), _) => VerifyCa,
            (None, Some(_)) => Required,
            (None, None) => Preferred,
        });
        let is_optional = matches!(mode, Disabled | Preferred);
        if is_optional && (roots.is_some() || client.is_some()) {
            return Err("`ssl-ca` and `ssl-cert` need `ssl-mode=REQUIRED` or stronger".into());
        }
        let is_socket = self.get("socket").is_some();
        if is_socket && !is_optional {
            return Err("TLS is not supported with `socket`".into());
        }
        let verification = match (mode, roots) {
            _ if is_socket || mode == Disabled => return Ok((mode, None)),
            (VerifyIdentity, roots) => {
                ServerVerification::Full(roots.unwrap_or(TrustRoots::System))
            }
            (_, Some(roots)) => ServerVerification::Issuer(roots),
            (VerifyCa, None) => {
                return Err("`ssl-mode=VERIFY_CA` needs a CA file in `ssl-ca`".into());
            }
            (_, None) => ServerVerification::None,
        };
        Ok((
            mode,
            Some(TlsSettings {
                verification,
                client,
            }),
        ))
    }
}

fn ssl_options(settings: TlsSettings) -> Result<SslOpts, String> {
    // Validate the files here: the driver builds its own configuration, but its errors do not name
    // the file.
    settings.client_config()?;
    let identity = (settings.client).map(|it| ClientIdentity::new(it.chain.into(), it.key.into()));
    let options = SslOpts::default().with_client_identity(identity);
    let (roots, skips_name) = match settings.verification {
        ServerVerification::None => return Ok(options.with_danger_accept_invalid_certs(true)),
        ServerVerification::Issuer(roots) => (roots, true),
        ServerVerification::Full(roots) => (roots, false),
    };
    let roots = roots
        .load_certificates()?
        .into_iter()
        .map(|root| root.to_vec().into());
    Ok(options
        .with_disable_built_in_roots(true)
        .with_root_certs(roots.collect())
        .with_danger_skip_domain_validation(skips_name))
}

/// The address, credentials and TLS settings of a MySQL server.
pub(crate) struct MySqlLogin {
    options: OptsBuilder,
    tls: Option<SslOpts>,
    /// Whether the client may fall back to plain text. Cleared once a TLS connection has succeeded,
    /// so that a later broken connection cannot cause a downgrade.
    is_tls_optional: AtomicBool,
    /// Whether to connect in plain text without trying TLS first. Set after TLS has failed and
    /// plain text has worked, because a server logs each aborted handshake and blocks a host after
    /// many.
    skips_tls: AtomicBool,
    has_connected: AtomicBool,
    timeout: Duration,
}

impl MySqlLogin {
    /// Parses `mysql://USER:PASSWORD@HOST:PORT/DATABASE?NAME=VALUE&…`, and reads the certificate
    /// files that it refers to.
    pub(crate) fn from_url(url: &str, environment: Environment<'_>) -> Result<Self, String> {
        let url = Url::parse(url).map_err(|e| e.to_string())?;
        let parameters = MySqlParameters::parse(url.query().unwrap_or_default())?;
        let host = url.host_str().ok_or("the URL has no host")?;
        let database = url.path_segments().and_then(|mut path| path.next());
        let database = database.filter(|it| !it.is_empty()).map(percent_decode);
        let parameter = |name| parameters.get(name).map(str::to_owned);
        let password = parameter("password")
            .or(url.password().map(percent_decode).transpose()?)
            .or_else(|| environment("MYSQL_PWD"));
        let options = base_connection_options(
            host.trim_matches(['[', ']']),
            url.port().unwrap_or(DEFAULT_PORT),
        )
        .user(Some(
            parameter("user").unwrap_or(percent_decode(url.username())?),
        ))
        .pass(password)
        .db_name(database.transpose()?)
        .socket(parameter("socket"))
        .enable_cleartext_plugin(parameters.allows_cleartext);
        let (mode, tls) = parameters.tls_settings()?;
        Ok(Self {
            options,
            tls: tls.map(ssl_options).transpose()?,
            is_tls_optional: AtomicBool::new(mode == MySqlSslMode::Preferred),
            skips_tls: AtomicBool::new(false),
            has_connected: AtomicBool::new(false),
            timeout: parse_connect_timeout(parameters.get("connecttimeout"))?,
        })
    }

    pub(crate) async fn connect(&self) -> Result<MariaDbConnection, String> {
        let connect = || async { self.negotiate_tls().await?.detect_cluster().await };
        let mut result = with_connect_timeout(self.timeout, connect()).await;
        // Retry once after "Access denied". `mysql_async` drops a trailing zero byte from the
        // server's random challenge, so one in 256 ed25519 logins is wrongly denied. To avoid
        // account lockouts, retry only credentials that have worked before.
        if result
            .as_ref()
            .is_err_and(|error| error.contains("Access denied"))
            && self.has_connected.load(Ordering::Relaxed)
        {
            result = with_connect_timeout(self.timeout, connect()).await;
        }
        self.has_connected
            .fetch_or(result.is_ok(), Ordering::Relaxed);
        result
    }

    async fn negotiate_tls(&self) -> Result<MariaDbConnection, String> {
        let attempt =
            |tls: Option<SslOpts>| MariaDbConnection::connect(self.options.clone().ssl_opts(tls));
        let skips_tls = self.skips_tls.load(Ordering::Relaxed);
        let Some(tls) = self.tls.as_ref().filter(|_| !skips_tls) else {
            return attempt(None).await.map_err(|e| describe_error(&e));
        };
        let error = match attempt(Some(tls.clone())).await {
            Ok(connection) => {
                self.is_tls_optional.store(false, Ordering::Relaxed);
                return Ok(connection);
            }
            Err(error) => error,
        };
        if tls.skip_domain_validation() && is_name_mismatch(&error) {
            let tls = tls
                .clone()
                .with_danger_tls_hostname_override(Some(UNCHECKED_NAME));
            return attempt(Some(tls)).await.map_err(|e| describe_error(&e));
        }
        let lacks_tls = matches!(error, Error::Driver(DriverError::NoClientSslFlagFromServer));
        // Fall back to plain text only if TLS is optional, and only if TLS itself failed: an error
        // of the server, such as a wrong password, is final.
        if !self.is_tls_optional.load(Ordering::Relaxed)
            || !(lacks_tls || matches!(error, Error::Io(_)))
        {
            return Err(describe_error(&error));
        }
        let handshake_error = as_rustls_error(&error).map(|it| format!("TLS failed: {it}; "));
        let connection = attempt(None).await.map_err(|plain_error| {
            handshake_error.clone().unwrap_or_default() + &describe_error(&plain_error)
        })?;
        // Skip TLS from now on only if the server lacks TLS or the handshake failed. After any
        // other I/O error, TLS may well work on the next connection.
        self.skips_tls
            .store(lacks_tls || handshake_error.is_some(), Ordering::Relaxed);
        Ok(connection)
    }
}

fn as_rustls_error(error: &Error) -> Option<&rustls::Error> {
    match error {
        Error::Io(IoError::Io(cause)) => cause.get_ref()?.downcast_ref(),
        _ => None,
    }
}

fn is_name_mismatch(error: &Error) -> bool {
    matches!(
        as_rustls_error(error),
        Some(rustls::Error::InvalidCertificate(
            CertificateError::NotValidForNameContext { .. }
        ))
    )
}

#[cfg(test)]
mod tests {
    use mysql_async::Opts;

    use super::*;

    fn parse(url: &str) -> Result<MySqlLogin, String> {
        MySqlLogin::from_url(url, &|name| {
            (name == "MYSQL_PWD").then(|| "variable".into())
        })
    }

    #[test]
    fn a_url_has_defaults_and_escapes() {
        let login = parse("mysql://h").unwrap();
        assert!(login.tls.is_some() && login.is_tls_optional.into_inner());
        let options = Opts::from(login.options);
        assert_eq!((options.tcp_port(), options.db_name()), (3306, None));
        assert_eq!(options.pass(), Some("variable"));

        let url = "mariadb://a%40b:p%2F:ä@[::1]:7/d%20b?pool_max=3&socket=%2Frun/my.sock\
                   &enable_cleartext_plugin=true&require_ssl=false&charset=utf8mb4&parseTime=True";
        let login = parse(url).unwrap();
        assert!(login.tls.is_none());
        let options = Opts::from(login.options);
        assert_eq!((options.ip_or_hostname(), options.tcp_port()), ("::1", 7));
        assert_eq!(
            (options.user(), options.pass()),
            (Some("a@b"), Some("p/:ä"))
        );
        assert_eq!(
            (options.db_name(), options.socket()),
            (Some("d b"), Some("/run/my.sock"))
        );
        assert!(options.enable_cleartext_plugin() && !options.prefer_socket());
    }

    #[test]
    fn errors_name_the_parameter_and_never_a_value() {
        for (query, expected) in [
            ("pasword=secret", "`pasword`"),
            ("ssl-mode=secret", "`ssl-mode`"),
            ("ssl-crl=secret", "`ssl-crl`"),
            ("autoReconnect=true", "`autoReconnect`"),
            ("ssl-mode=REQUIRED&useSSL=false", "contradicts"),
            ("ssl-mode=VERIFY_CA", "`ssl-ca`"),
            ("ssl-mode=PREFERRED&ssl-ca=secret", "REQUIRED"),
            ("ssl-mode=REQUIRED&socket=secret", "`socket`"),
        ] {
            let error = parse(&format!("mysql://u:secret@h?{query}")).err().unwrap();
            assert!(
                error.contains(expected) && !error.contains("secret"),
                "{error}"
            );
        }
    }
}
