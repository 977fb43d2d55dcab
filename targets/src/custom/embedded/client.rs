//! A client of an embedded store.

use std::io;

use serde_json::{Value as Json, json};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tribunal_results::history::usage::CallUsage;
use tribunal_results::{Operation, Outcome, Reason};

use crate::custom::adapter::message::{Request, Response};
use crate::node::wire::{LineReader, NextLine};
use crate::target::exchanges::{note_request, note_response};
use crate::target::{Client, ClientSpec, Pending, unknown};

#[derive(Debug)]
pub(super) struct ScriptClient {
    lines: LineReader<OwnedReadHalf>,
    writer: OwnedWriteHalf,
    last_id: u64,
    /// Whether a response is outstanding, or the connection has failed.
    is_broken: bool,
    process: u64,
    /// Whether the script at the other end has ever granted this client a lock.
    has_acquired: bool,
    session: Option<Json>,
}

impl ScriptClient {
    pub(super) async fn connect(spec: &ClientSpec) -> io::Result<Self> {
        let stream = TcpStream::connect(spec.address).await?;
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
                process: spec.process,
                has_acquired: false,
                session: None,
            }),
            _ => Err(io::ErrorKind::ConnectionRefused.into()),
        }
    }

    async fn call(&mut self, operation: &Operation, usage: &CallUsage) -> Result<Response, Reason> {
        let lost = |e: io::Error| Reason::new("connection-lost", e.to_string());
        let protocol = |text: String| Reason::new("adapter-protocol", text);
        self.last_id += 1;
        let request =
            Request::invoke(operation, usage, self.session.as_ref()).of_process(self.process);
        let request = request
            .line(self.last_id)
            .map_err(|e| protocol(e.to_string()))?;
        note_request(&[request.as_slice()]);
        self.writer.write_all(&request).await.map_err(lost)?;
        let response = match self.lines.next().await.map_err(lost)? {
            NextLine::Whole(line) => {
                note_response(&[line]);
                Response::read(line).map_err(protocol)?
            }
            NextLine::TooLong => {
                return Err(protocol("the script wrote a line that is too long".into()));
            }
            NextLine::End => return Err(lost(io::ErrorKind::UnexpectedEof.into())),
        };
        match response.plain.id == self.last_id {
            true => Ok(response),
            false => Err(protocol(format!(
                "the script answered request {} instead of {}",
                response.plain.id, self.last_id
            ))),
        }
    }
}

const fn takes_lock(operation: &Operation) -> bool {
    matches!(
        operation,
        Operation::Acquire { .. } | Operation::TryAcquire { .. } | Operation::AcquirePermits { .. }
    )
}

const fn needs_lock(operation: &Operation) -> bool {
    matches!(
        operation,
        Operation::Release { .. }
            | Operation::ReleasePermits { .. }
            | Operation::Renew { .. }
            | Operation::Acquire { ticket: None, .. }
    )
}

impl Drop for ScriptClient {
    /// Tells the host that the last answer was never read, so that it releases a lock granted by it.
    fn drop(&mut self) {
        if self.is_broken {
            let notice = json!({ "id": self.last_id, "type": "abandon" });
            // This fails if the node has exited, and has then no locks.
            let _ = self.writer.try_write(format!("{notice}\n").as_bytes());
        }
    }
}

impl Client for ScriptClient {
    fn invoke<'a>(&'a mut self, operation: &'a Operation) -> Pending<'a, Outcome> {
        Box::pin(async { self.invoke_as(operation, &mut CallUsage::default()).await })
    }

    fn invoke_as<'a>(
        &'a mut self,
        operation: &'a Operation,
        usage: &'a mut CallUsage,
    ) -> Pending<'a, Outcome> {
        Box::pin(async move {
            // A restarted script could mistake the request for one of the lock's next holder.
            if !self.has_acquired && needs_lock(operation) {
                let text = "the node's current process has granted this client no lock";
                return Outcome::Fail(Reason::new("precondition-failed", text));
            }
            self.is_broken = true;
            match self.call(operation, usage).await {
                Ok(response) => {
                    self.is_broken = false;
                    let outcome = response.into_outcome(operation, usage, &mut self.session);
                    self.has_acquired |= matches!(outcome, Outcome::Ok(_)) && takes_lock(operation);
                    outcome
                }
                Err(reason) => unknown(operation, reason),
            }
        })
    }

    fn context(&self) -> Option<&Json> {
        self.session.as_ref()
    }

    fn resume(&mut self, context: Json) {
        self.session = Some(context);
    }

    fn is_usable(&mut self) -> bool {
        // The host sends nothing unasked, so anything to read means that the connection has ended.
        let read = self.writer.as_ref().try_read(&mut [0]);
        !self.is_broken && read.is_err_and(|e| e.kind() == io::ErrorKind::WouldBlock)
    }
}
