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

pub(crate) struct MariaDbConnection {
    connection: Conn,
    /// Whether commits are replicated by Galera.
    in_cluster: bool,
    spoiled: bool,
    /// An answer is missing or invalid. A late one could be taken for that of another statement.
    is_lost: bool,
}

/// The options of every connection.
pub(super) fn base_options(host: &str, port: u16) -> OptsBuilder {
    OptsBuilder::default()
        .ip_or_hostname(host)
        .tcp_port(port)
        // Otherwise the driver would reconnect by the server's Unix socket, and bypass all faults.
        .prefer_socket(false)
        // Otherwise it would query these two values, which not every compatible server has.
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
    async fn open(address: SocketAddr, preamble: String) -> Result<Self, Error> {
        let options = base_options(&address.ip().to_string(), address.port())
            .user(Some("tribunal"))
            .db_name(Some("tribunal"))
            .init(vec![preamble]);
        Self::to(options).await
    }

    pub(super) async fn to(options: OptsBuilder) -> Result<Self, Error> {
        let connection = Conn::new(options).await?;
        Ok(Self {
            connection,
            in_cluster: false,
            spoiled: false,
            is_lost: false,
        })
    }

    /// Asks the server whether it belongs to a Galera cluster. If it rejects the question, it may.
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

/// Whether an error with this code, in answer to `commit`, means that the transaction has no
/// effect: a deadlock, or a record that others have changed (1020).
///
/// In a Galera cluster, no error means that. A node that is partitioned after it has sent a
/// transaction to the others rolls it back, and reports the same deadlock as after a failed
/// certification, but the others may commit it.
const fn is_undone(code: u16, in_cluster: bool) -> bool {
    !in_cluster && matches!(code, 1213 | 1020)
}

fn refused(error: &Error, in_cluster: bool) -> Failure {
    let answer = match error {
        Error::Server(answer) => answer,
        // The others repeat the words of their cause.
        Error::Io(IoError::Io(cause)) => return Failure::lost(cause),
        other => return Failure::lost(other),
    };
    let reason = Reason::new(answer.code.to_string(), &answer.message);
    match is_undone(answer.code, in_cluster) {
        true => Failure::Refused(reason),
        false => Failure::Unknown(reason),
    }
}

fn texts(row: &mysql_async::Row) -> SqlRow {
    let cell = |at| row.as_ref(at).cloned().and_then(text);
    (0..row.len()).map(cell).collect()
}

fn text(value: Value) -> Option<String> {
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
                return Err(Failure::lost("an earlier answer is missing"));
            }
            let rows: Result<Vec<mysql_async::Row>, Error> = self.connection.query(statement).await;
            self.is_lost = !matches!(rows, Ok(_) | Err(Error::Server(_)));
            let rows = rows.map_err(|error| refused(&error, self.in_cluster))?;
            Ok(rows.iter().map(texts).collect())
        })
    }

    fn spoil(&mut self) {
        self.spoiled = true;
    }

    fn is_usable(&self) -> bool {
        !self.spoiled && !self.is_lost
    }
}

struct MariaDbClient {
    link: MariaDbConnection,
    dialect: SqlDialect,
}

pub(super) async fn open(
    spec: &ClientSpec,
    dialect: SqlDialect,
    preamble: String,
    in_cluster: bool,
) -> Result<Box<dyn Client>, Reason> {
    let mut link = MariaDbConnection::open(spec.address, preamble)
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
    link.in_cluster = in_cluster;
    Ok(Box::new(MariaDbClient { link, dialect }))
}

impl Client for MariaDbClient {
    fn invoke<'a>(&'a mut self, operation: &'a Operation) -> Pending<'a, Outcome> {
        Box::pin(sql::perform(&mut self.link, &self.dialect, operation))
    }

    fn is_usable(&mut self) -> bool {
        self.link.is_usable()
    }
}

/// The status of a server, which is ready when it answers queries on its tables.
pub(super) async fn status(address: SocketAddr) -> io::Result<Status> {
    let ask = "select count(*) from registers".to_owned();
    let link = MariaDbConnection::open(address, ask)
        .await
        .map_err(io::Error::other)?;
    let ended = link.connection.disconnect().await;
    ended.map_err(io::Error::other)?;
    Ok(Status::new(true, "server", ""))
}

/// The status of a server in a cluster: ready as a member with all data.
pub(super) async fn status_in_cluster(address: SocketAddr) -> io::Result<Status> {
    // If the server is told to wait for the others before reads, it would also wait here.
    let first = "set session wsrep_sync_wait = 0".to_owned();
    let link = MariaDbConnection::open(address, first).await;
    let mut connection = link.map_err(io::Error::other)?.connection;
    let rows: Vec<mysql_async::Row> =
        (connection.query(galera::ASK).await).map_err(io::Error::other)?;
    connection.disconnect().await.map_err(io::Error::other)?;
    let rows: Vec<SqlRow> = rows.iter().map(texts).collect();
    Ok(galera::status(&rows, address))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn in_a_cluster_no_answer_to_a_commit_says_that_it_has_no_effect() {
        // In addition: not in the cluster, and an error during the commit.
        for code in [1213, 1020, 1205, 1047, 1180, 1317, 0] {
            assert!(!is_undone(code, true), "{code}");
        }
    }

    #[test]
    fn columns_are_texts() {
        assert_eq!(text(Value::NULL), None);
        assert_eq!(text(Value::Bytes(b"1,2".to_vec())).as_deref(), Some("1,2"));
        assert_eq!(text(Value::Int(-3)).as_deref(), Some("-3"));
    }
}
