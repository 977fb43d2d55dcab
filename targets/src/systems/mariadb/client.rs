//! One client's connection.

use std::io;
use std::net::SocketAddr;

use tribunal_results::{Operation, Outcome, Reason};

use super::galera;
use super::login::MySqlLogin;
use super::packets::{MySqlError, PacketStream};
use crate::node::Status;
use crate::systems::sql::{self, SqlConnection, SqlDialect, SqlRow};
use crate::target::{Client, ClientSpec, Failure, Pending};

pub(crate) struct MariaDbConnection {
    stream: PacketStream,
    /// Whether commits are replicated by Galera.
    in_cluster: bool,
    spoiled: bool,
    /// An answer is missing or invalid. A late one could be taken for that of another statement.
    is_lost: bool,
}

impl MariaDbConnection {
    /// Connects to a node, and runs a first statement.
    async fn open(address: SocketAddr, preamble: &str) -> Result<Self, MySqlError> {
        let login = MySqlLogin {
            host: address.ip().to_string(),
            port: address.port(),
            user: "tribunal".into(),
            database: "tribunal".into(),
            ..MySqlLogin::default()
        };
        let mut connection = Self::to(&login).await?;
        connection.query(preamble).await?;
        Ok(connection)
    }

    pub(crate) async fn to(login: &MySqlLogin) -> Result<Self, MySqlError> {
        Ok(Self {
            stream: login.connect().await?,
            in_cluster: false,
            spoiled: false,
            is_lost: false,
        })
    }

    async fn query(&mut self, statement: &str) -> Result<Vec<SqlRow>, MySqlError> {
        // This must also hold if the future is dropped.
        if std::mem::replace(&mut self.is_lost, true) {
            return Err(io::Error::other("an earlier answer is missing").into());
        }
        let rows = self.stream.query(statement).await;
        self.is_lost = matches!(rows, Err(MySqlError::Io(_)));
        rows
    }
}

impl Drop for MariaDbConnection {
    fn drop(&mut self) {
        if !self.is_lost {
            self.stream.quit();
        }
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

fn refused(error: MySqlError, in_cluster: bool) -> Failure {
    let MySqlError::Server { code, message } = error else {
        return Failure::lost(error);
    };
    let reason = Reason::new(code.to_string(), message);
    match is_undone(code, in_cluster) {
        true => Failure::Refused(reason),
        false => Failure::Unknown(reason),
    }
}

impl SqlConnection for MariaDbConnection {
    fn run<'a>(&'a mut self, statement: &'a str) -> Pending<'a, Result<Vec<SqlRow>, Failure>> {
        Box::pin(async move {
            let rows = self.query(statement).await;
            rows.map_err(|error| refused(error, self.in_cluster))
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
    let mut link = MariaDbConnection::open(spec.address, &preamble)
        .await
        .map_err(|e| {
            let code = match &e {
                MySqlError::Io(e) if e.kind() == io::ErrorKind::ConnectionRefused => "refused",
                _ => "no-connection",
            };
            Reason::new(code, format!("{} at {}: {e}", spec.node, spec.address))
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
    let opened = MariaDbConnection::open(address, "select count(*) from registers").await;
    opened.map_err(io::Error::other)?;
    Ok(Status::new(true, "server", ""))
}

/// The status of a server in a cluster: ready as a member with all data.
pub(super) async fn status_in_cluster(address: SocketAddr) -> io::Result<Status> {
    // If the server is told to wait for the others before reads, it would also wait here.
    let opened = MariaDbConnection::open(address, "set session wsrep_sync_wait = 0").await;
    let mut connection = opened.map_err(io::Error::other)?;
    let rows = connection.query(galera::ASK).await;
    let rows = rows.map_err(io::Error::other)?;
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
}
