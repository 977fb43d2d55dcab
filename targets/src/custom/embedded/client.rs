//! A client of an embedded store.

use std::io;
use std::net::SocketAddr;

use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tribunal_results::{Operation, Outcome, Reason};

use crate::custom::adapter::message::{AdapterRequest, AdapterResponse};
use crate::node::wire::{LineReader, NextLine};
use crate::target::{Client, Pending, unknown};

#[derive(Debug)]
pub(super) struct ScriptClient {
    lines: LineReader<OwnedReadHalf>,
    writer: OwnedWriteHalf,
    last_id: u64,
    /// Whether a response is outstanding, or the connection has failed.
    is_broken: bool,
}

impl ScriptClient {
    pub(super) async fn connect(address: SocketAddr) -> io::Result<Self> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let (reader, writer) = stream.into_split();
        let mut lines = LineReader::new(reader);
        // A connection to a paused or partitioned node succeeds, too. The host's greeting shows that
        // the node answers, so that no operation becomes indeterminate for nothing.
        match lines.next().await? {
            NextLine::Whole(_) => Ok(Self {
                lines,
                writer,
                last_id: 0,
                is_broken: false,
            }),
            _ => Err(io::ErrorKind::ConnectionRefused.into()),
        }
    }

    async fn call(&mut self, operation: &Operation) -> Result<AdapterResponse, Reason> {
        let lost = |e: io::Error| Reason::new("connection-lost", e.to_string());
        let protocol = |text: String| Reason::new("adapter-protocol", text);
        self.last_id += 1;
        let line = AdapterRequest::invoke(operation).line(self.last_id);
        self.writer
            .write_all(&line.map_err(|e| protocol(e.to_string()))?)
            .await
            .map_err(lost)?;
        let response = match self.lines.next().await.map_err(lost)? {
            NextLine::Whole(line) => AdapterResponse::read(line).map_err(protocol)?,
            NextLine::TooLong => {
                return Err(protocol("the script wrote a line that is too long".into()));
            }
            NextLine::End => return Err(lost(io::ErrorKind::UnexpectedEof.into())),
        };
        match response.id == self.last_id {
            true => Ok(response),
            false => Err(protocol(format!(
                "the script answered request {} instead of {}",
                response.id, self.last_id
            ))),
        }
    }
}

impl Client for ScriptClient {
    fn invoke<'a>(&'a mut self, operation: &'a Operation) -> Pending<'a, Outcome> {
        Box::pin(async move {
            self.is_broken = true;
            match self.call(operation).await {
                Ok(response) => {
                    self.is_broken = false;
                    response.outcome(operation)
                }
                Err(reason) => unknown(operation, reason),
            }
        })
    }

    fn is_usable(&mut self) -> bool {
        // The host sends nothing unasked, so anything to read means that the connection has ended.
        let read = self.writer.as_ref().try_read(&mut [0]);
        !self.is_broken && read.is_err_and(|e| e.kind() == io::ErrorKind::WouldBlock)
    }
}
