//! One client: sends each operation to its own node, or to the primary.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::timeout;
use tokio_postgres::error::{DbError, Severity};
use tokio_postgres::{AsyncMessage, Config, Connection, NoTls, SimpleQueryMessage};
use tribunal_results::{NodeId, Operation, Outcome, Reason};

use super::{Options, PostgresReadMode};
use crate::node::Status;
use crate::systems::sql::{self, SqlConnection, SqlDialect, SqlRow};
use crate::target::{Client, ClientSpec, Failure, Pending, locked};

/// The connection to the primary, which a server is until it restarts.
struct PrimaryConnection {
    seats: PrimaryLocation,
    link: Option<PostgresConnection>,
    /// The timeout for connecting.
    within: Duration,
}

enum PrimaryLocation {
    Fixed(SocketAddr),
    /// At one of these addresses, which must be asked.
    Among(Vec<SocketAddr>),
}

impl PrimaryConnection {
    /// Returns a connection to the primary, on which nothing was sent yet.
    async fn link(&mut self) -> Result<&mut PostgresConnection, Reason> {
        let link = match self.link.take().filter(PostgresConnection::is_usable) {
            Some(link) => link,
            None => match &self.seats {
                PrimaryLocation::Fixed(address) => {
                    within(self.within, PostgresConnection::open(*address)).await?
                }
                PrimaryLocation::Among(addresses) => self.find(addresses).await?,
            },
        };
        Ok(self.link.insert(link))
    }

    /// Asks all nodes. Of several primaries, the one with the highest timeline counts.
    async fn find(&self, addresses: &[SocketAddr]) -> Result<PostgresConnection, Reason> {
        let mut asked = JoinSet::new();
        for address in addresses {
            asked.spawn(within(self.within, timeline(*address)));
        }
        let mut found: Option<(String, PostgresConnection)> = None;
        while let Some(answer) = asked.join_next().await {
            let Ok(Ok(Some((timeline, link)))) = answer else {
                continue;
            };
            if found.as_ref().is_none_or(|(least, _)| *least < timeline) {
                found = Some((timeline, link));
            }
        }
        let none = || Reason::new("no-primary", "no node says that it is the primary");
        found.map(|(_, link)| link).ok_or_else(none)
    }
}

/// Limits the time for connecting to the primary.
async fn within<T>(
    time: Duration,
    connecting: impl Future<Output = Result<T, Reason>>,
) -> Result<T, Reason> {
    timeout(time, connecting).await.unwrap_or_else(|_| {
        let text = format!("the primary did not answer within {time:?}");
        Err(Reason::new("no-connection", text))
    })
}

/// Connects, and returns the timeline to which the server writes; `None` if it is a standby.
async fn timeline(address: SocketAddr) -> Result<Option<(String, PostgresConnection)>, Reason> {
    let mut link = PostgresConnection::open(address).await?;
    // The name of a WAL file begins with the timeline, in eight digits.
    let ask = "select case when pg_is_in_recovery() then null \
               else left(pg_walfile_name(pg_current_wal_lsn()), 8) end";
    let rows = link.run(ask).await.map_err(Failure::reason)?;
    let timeline = rows.into_iter().flatten().flatten().next();
    Ok(timeline.map(|timeline| (timeline, link)))
}

struct PostgresClient {
    dialect: SqlDialect,
    /// The connection to the client's own node; `None` with failover.
    own: Option<PostgresConnection>,
    /// The connection to the primary, unless the client's own node always is the primary.
    primary: Option<PrimaryConnection>,
    reads_here: bool,
}

/// Connects to the client's own node, or with failover to the current primary.
pub(super) async fn open(spec: &ClientSpec, options: &Options) -> Result<Box<dyn Client>, Reason> {
    let to = |seats| PrimaryConnection {
        seats,
        link: None,
        within: spec.timeout / 2,
    };
    let (own, primary) = if options.failover.is_some() {
        let all = spec.nodes.iter().map(|(_, address)| *address).collect();
        let mut primary = to(PrimaryLocation::Among(all));
        primary.link().await?;
        (None, Some(primary))
    } else {
        let first = spec.nodes.first().filter(|(node, _)| *node != spec.node);
        let primary = first.map(|(_, address)| to(PrimaryLocation::Fixed(*address)));
        (Some(PostgresConnection::open(spec.address).await?), primary)
    };
    Ok(Box::new(PostgresClient {
        dialect: options.dialect(spec.process),
        own,
        primary,
        reads_here: options.reads == PostgresReadMode::Local,
    }))
}

impl PostgresClient {
    async fn perform(&mut self, operation: &Operation) -> Outcome {
        let here = self.reads_here && sql::only_reads(operation);
        let link = match (&mut self.own, &mut self.primary) {
            (Some(own), _) if here => own,
            (_, Some(primary)) => match primary.link().await {
                Ok(link) => link,
                Err(reason) => return Outcome::Fail(reason),
            },
            (Some(own), None) => own,
            (None, None) => {
                return Outcome::Fail(Reason::new("no-connection", "there is nobody to ask"));
            }
        };
        sql::perform(link, &self.dialect, operation).await
    }
}

impl Client for PostgresClient {
    fn invoke<'a>(&'a mut self, operation: &'a Operation) -> Pending<'a, Outcome> {
        Box::pin(self.perform(operation))
    }

    fn is_usable(&mut self) -> bool {
        self.own.as_ref().is_none_or(PostgresConnection::is_usable)
    }
}

/// A primary is ready when it answers, a standby when it receives the log.
pub(super) async fn status(node: Option<&NodeId>, address: SocketAddr) -> io::Result<Status> {
    let other = |reason: Reason| io::Error::other(format!("{}: {}", reason.code, reason.text));
    let mut link = PostgresConnection::open(address).await.map_err(other)?;
    let ask = "select pg_is_in_recovery(), \
               (select count(*) from pg_stat_wal_receiver where status = 'streaming'), \
               (select count(*) from pg_stat_replication where state = 'streaming')";
    let rows = link.run(ask).await?;
    let cell = |at: usize| rows.first().and_then(|row| row.get(at)?.as_deref());
    let (standby, receives) = (cell(0) == Some("t"), cell(1) == Some("1"));
    Ok(Status {
        ready: !standby || receives,
        role: if standby { "standby" } else { "primary" }.into(),
        leader: node.filter(|_| !standby).cloned(),
        detail: match (standby, receives) {
            (true, true) => "streaming from the primary".into(),
            (true, false) => "not streaming from the primary".into(),
            _ => format!("streams to {}", cell(2).unwrap_or("nobody")),
        },
        ..Status::default()
    })
}

/// The statement whose answer decides the outcome.
const COMMIT: &str = "commit";

/// One connection, which is closed when this is dropped.
pub(crate) struct PostgresConnection {
    client: tokio_postgres::Client,
    carrier: JoinHandle<()>,
    spoiled: bool,
    /// The last warning, which arrives before the answer that it belongs to.
    warning: Arc<Mutex<Option<Reason>>>,
}

impl Drop for PostgresConnection {
    fn drop(&mut self) {
        self.carrier.abort();
    }
}

impl PostgresConnection {
    pub(super) async fn open(address: SocketAddr) -> Result<Self, Reason> {
        let lost = |e: String| Reason::new("no-connection", format!("{address}: {e}"));
        let stream = TcpStream::connect(address).await;
        let stream = stream.map_err(|e| match e.kind() {
            io::ErrorKind::ConnectionRefused => Reason::new("refused", address.to_string()),
            _ => lost(e.to_string()),
        })?;
        stream.set_nodelay(true).map_err(|e| lost(e.to_string()))?;
        let mut config = Config::new();
        config.user("tribunal").dbname("postgres");
        let connected = config.connect_raw(stream, NoTls).await;
        let (client, connection) = connected.map_err(|e| lost(describe_error(&e)))?;
        Ok(Self::new(client, connection))
    }

    pub(super) fn new<S, T>(
        client: tokio_postgres::Client,
        mut connection: Connection<S, T>,
    ) -> Self
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
        T: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let warning = Arc::<Mutex<_>>::default();
        let heard = Arc::clone(&warning);
        let carrier = tokio::spawn(async move {
            // Errors reach the caller that waits for an answer.
            while let Some(Ok(message)) = poll_fn(|cx| connection.poll_message(cx)).await {
                if let AsyncMessage::Notice(notice) = message
                    && notice.parsed_severity() == Some(Severity::Warning)
                {
                    *locked(&heard) = Some(reason_of(&notice));
                }
            }
        });
        Self {
            client,
            carrier,
            spoiled: false,
            warning,
        }
    }
}

/// The server's error, or else the client's.
pub(super) fn describe_error(error: &tokio_postgres::Error) -> String {
    match error.as_db_error() {
        Some(said) => format!("{}: {}", said.severity(), said.message()),
        None => match std::error::Error::source(error) {
            Some(cause) => format!("{error}: {cause}"),
            None => error.to_string(),
        },
    }
}

/// Whether an error with this code, in answer to `commit`, means that nothing was committed. Class
/// 40 is *transaction rollback*, but 40003 is *statement completion unknown*; class 23 are
/// constraints that are checked at the end.
fn is_undone(code: &str) -> bool {
    (code.starts_with("40") || code.starts_with("23")) && code != "40003"
}

fn reason_of(said: &DbError) -> Reason {
    Reason::new(said.code().code(), said.message())
}

fn refused(error: &tokio_postgres::Error) -> Failure {
    match error.as_db_error() {
        Some(answer) if is_undone(answer.code().code()) => Failure::Refused(reason_of(answer)),
        Some(answer) => Failure::Unknown(reason_of(answer)),
        None => Failure::lost(error),
    }
}

impl SqlConnection for PostgresConnection {
    fn run<'a>(&'a mut self, statement: &'a str) -> Pending<'a, Result<Vec<SqlRow>, Failure>> {
        Box::pin(async move {
            locked(&self.warning).take();
            let answer = self.client.simple_query(statement).await;
            let messages = answer.map_err(|e| refused(&e))?;
            // By this warning, a server reports that it has committed only locally, since it no
            // longer waits for a synchronous standby; or that there was no transaction.
            if let Some(warned) = locked(&self.warning).take().filter(|_| statement == COMMIT) {
                return Err(Failure::Unknown(warned));
            }
            let rows = messages.into_iter().filter_map(|message| match message {
                SimpleQueryMessage::Row(row) => Some(
                    (0..row.len())
                        .map(|at| row.get(at).map(str::to_owned))
                        .collect(),
                ),
                _ => None,
            });
            Ok(rows.collect())
        })
    }

    fn spoil(&mut self) {
        self.spoiled = true;
    }

    fn is_usable(&self) -> bool {
        !self.spoiled && !self.client.is_closed()
    }
}
