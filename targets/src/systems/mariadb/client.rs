//! One client's connection.

use std::io;
use std::net::SocketAddr;

use mysql_async::prelude::Queryable as _;
use mysql_async::{Conn, DriverError, Error, IoError, OptsBuilder, Value};
use tribunal_results::{Operation, Outcome, Reason};

use super::galera;
use crate::node::Status;
use crate::systems::sql::{self, SqlConnection, SqlDialect, SqlRow};
use crate::target::{Client, ClientSpec, Failure, Pending};

const ACCESS_DENIED: u16 = 1045;

pub(crate) struct MariaDbConnection {
    connection: Conn,
    /// Whether commits are replicated by Galera.
    in_cluster: bool,
    is_spoiled: bool,
    /// Whether a response is missing or was invalid. If so, the connection must not be reused,
    /// since a late response could be mistaken for that of another statement.
    is_lost: bool,
}

/// The options of every connection.
pub(super) fn base_connection_options(host: &str, port: u16) -> OptsBuilder {
    OptsBuilder::default()
        .ip_or_hostname(host)
        .tcp_port(port)
        // Otherwise the driver would reconnect by the server's Unix socket, and bypass all faults.
        .prefer_socket(false)
        // Set the packet size limit and idle timeout explicitly. Otherwise the driver would query
        // them from the server, and not every MySQL-compatible server has these variables.
        .max_allowed_packet(Some(1 << 30))
        .wait_timeout(Some(28_800))
}

/// The message of an error, without the driver's prefixes.
pub(super) fn describe_error(error: &Error) -> String {
    match error {
        Error::Server(answer) => answer.message.clone(),
        Error::Io(IoError::Io(cause)) => cause.to_string(),
        Error::Driver(DriverError::NoClientSslFlagFromServer) => {
            "the server does not support TLS".into()
        }
        Error::Driver(DriverError::CleartextPluginDisabled) => {
            "the server wants the password as plain text; allow that with \
             `?enable_cleartext_plugin=true`"
                .into()
        }
        other => other.to_string(),
    }
}

impl MariaDbConnection {
    /// Connects to a node, and runs a first statement.
    async fn connect_to_node(address: SocketAddr, preamble: String) -> Result<Self, Error> {
        let options = base_connection_options(&address.ip().to_string(), address.port())
            .user(Some("tribunal"))
            .db_name(Some("tribunal"))
            .init(vec![preamble]);
        Self::connect(options).await
    }

    pub(super) async fn connect(options: OptsBuilder) -> Result<Self, Error> {
        let connection = match Conn::new(options.clone()).await {
            // The driver drops a final zero byte of the server's challenge. That of `ed25519` is random,
            // so one correct login in 256 is denied.
            Err(Error::Server(answer)) if answer.code == ACCESS_DENIED => {
                Conn::new(options).await?
            }
            result => result?,
        };
        Ok(Self {
            connection,
            in_cluster: false,
            is_spoiled: false,
            is_lost: false,
        })
    }

    /// Asks the server whether it belongs to a Galera cluster. If the server rejects the query, it
    /// is assumed to be in a cluster. That is the safe choice, since commit errors are then treated
    /// as indeterminate.
    pub(super) async fn detect_cluster(mut self) -> Result<Self, String> {
        self.in_cluster = match self.run("show variables like 'wsrep_on'").await {
            Ok(rows) => rows.iter().any(|row| {
                let value = row.last().and_then(Option::as_deref);
                !matches!(value, Some("OFF" | "0"))
            }),
            Err(failure) if self.is_lost => return Err(failure.reason().text),
            Err(_) => true,
        };
        Ok(self)
    }
}

/// Whether this error code, in response to `commit`, proves that the transaction was aborted: a
/// deadlock (1213), or a concurrently changed record (1020).
///
/// In a Galera cluster, no error proves an abort. A node that is partitioned after it has sent a
/// transaction to the other nodes rolls the transaction back locally, and reports a deadlock, just
/// as it does when certification fails. The other nodes may still commit the transaction.
const fn is_definite_abort(code: u16, in_cluster: bool) -> bool {
    !in_cluster && matches!(code, 1213 | 1020)
}

fn classify_error(error: &Error, in_cluster: bool) -> Failure {
    let answer = match error {
        Error::Server(answer) => answer,
        // Use the cause, since the driver's wrappers only repeat its message.
        Error::Io(IoError::Io(cause)) => return Failure::lost(cause),
        other => return Failure::lost(other),
    };
    let reason = Reason::new(answer.code.to_string(), &answer.message);
    // The classification only matters for `commit`. Any error in an earlier statement is definite
    // anyway (see `sql::run_transaction`).
    match is_definite_abort(answer.code, in_cluster) {
        true => Failure::Refused(reason),
        false => Failure::Unknown(reason),
    }
}

fn row_to_text(row: &mysql_async::Row) -> SqlRow {
    let cell = |index| row.as_ref(index).cloned().and_then(value_to_text);
    (0..row.len()).map(cell).collect()
}

fn value_to_text(value: Value) -> Option<String> {
    match value {
        Value::NULL => None,
        Value::Bytes(bytes) => Some(String::from_utf8_lossy(&bytes).into_owned()),
        Value::Int(number) => Some(number.to_string()),
        Value::UInt(number) => Some(number.to_string()),
        other => Some(other.as_sql(true)),
    }
}

impl SqlConnection for MariaDbConnection {
    fn run<'a>(&'a mut self, statement: &'a str) -> Pending<'a, Result<Vec<SqlRow>, Failure>> {
        Box::pin(async move {
            // The flag stays set if this future is dropped.
            if std::mem::replace(&mut self.is_lost, true) {
                return Err(Failure::lost(
                    "the response to an earlier statement is missing",
                ));
            }
            let rows: Result<Vec<mysql_async::Row>, Error> = self.connection.query(statement).await;
            // Only a complete answer, even an error, leaves the connection in a known state.
            self.is_lost = !matches!(rows, Ok(_) | Err(Error::Server(_)));
            let rows = rows.map_err(|error| classify_error(&error, self.in_cluster))?;
            Ok(rows.iter().map(row_to_text).collect())
        })
    }

    fn spoil(&mut self) {
        self.is_spoiled = true;
    }

    fn is_usable(&self) -> bool {
        !self.is_spoiled && !self.is_lost
    }
}

struct MariaDbClient {
    connection: MariaDbConnection,
    dialect: SqlDialect,
}

pub(super) async fn open_client(
    spec: &ClientSpec,
    dialect: SqlDialect,
    preamble: String,
    in_cluster: bool,
) -> Result<Box<dyn Client>, Reason> {
    let mut connection = MariaDbConnection::connect_to_node(spec.address, preamble)
        .await
        .map_err(|e| {
            let code = match &e {
                Error::Io(IoError::Io(e)) if e.kind() == io::ErrorKind::ConnectionRefused => {
                    "refused"
                }
                _ => "no-connection",
            };
            let cause = describe_error(&e);
            Reason::new(code, format!("{} at {}: {cause}", spec.node, spec.address))
        })?;
    connection.in_cluster = in_cluster;
    Ok(Box::new(MariaDbClient {
        connection,
        dialect,
    }))
}

impl Client for MariaDbClient {
    fn invoke<'a>(&'a mut self, operation: &'a Operation) -> Pending<'a, Outcome> {
        Box::pin(sql::run_transaction(
            &mut self.connection,
            &self.dialect,
            operation,
        ))
    }

    fn is_usable(&mut self) -> bool {
        self.connection.is_usable()
    }
}

/// The status of a server, which is ready when it answers queries on its tables.
pub(super) async fn query_server_status(address: SocketAddr) -> io::Result<Status> {
    let query = "select count(*) from registers".to_owned();
    let connection = MariaDbConnection::connect_to_node(address, query)
        .await
        .map_err(io::Error::other)?;
    let result = connection.connection.disconnect().await;
    result.map_err(io::Error::other)?;
    Ok(Status::new(true, "server", ""))
}

/// The status of a Galera server, which is ready when it is synced in the primary component.
pub(super) async fn query_galera_status(address: SocketAddr) -> io::Result<Status> {
    // With `wsrep_sync_wait`, the status query would wait for the other servers, too.
    let preamble = "set session wsrep_sync_wait = 0".to_owned();
    let opened = MariaDbConnection::connect_to_node(address, preamble).await;
    let mut connection = opened.map_err(io::Error::other)?.connection;
    let rows: Vec<mysql_async::Row> =
        (connection.query(galera::STATUS_QUERY).await).map_err(io::Error::other)?;
    connection.disconnect().await.map_err(io::Error::other)?;
    let rows: Vec<SqlRow> = rows.iter().map(row_to_text).collect();
    Ok(galera::parse_status(&rows, address))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn in_a_cluster_no_commit_error_is_definite() {
        // 1047 is "not in the cluster", and 1180 an error during the commit.
        for code in [1213, 1020, 1205, 1047, 1180, 1317, 0] {
            assert!(!is_definite_abort(code, true), "{code}");
        }
    }

    #[test]
    fn columns_are_texts() {
        assert_eq!(value_to_text(Value::NULL), None);
        assert_eq!(
            value_to_text(Value::Bytes(b"1,2".to_vec())).as_deref(),
            Some("1,2")
        );
        assert_eq!(value_to_text(Value::Int(-3)).as_deref(), Some("-3"));
    }
}
