//! An adapter whose client serves one process after another, or several at once.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::{Value as Json, json};
use tribunal_results::history::usage::CallUsage;
use tribunal_results::operation::client_failure::ClientFailure;
use tribunal_results::{Operation, Outcome, Reason};

use super::child::{OwnedProcess, StderrTail};
use super::message::{AdapterResponse, Request, Response, TOO_LONG};
use super::multiplexer::{Multiplexer, NoAnswer};
use crate::target::exchanges::{note_request, note_response};
use crate::target::{Client, KeptClient, Pending, unknown};

/// A shared adapter gets no new process once it has this many calls that timed out, each of which takes a thread.
const LATE_CALLS_MAX: usize = 64;

#[derive(Debug)]
pub(super) struct KeptAdapter {
    life: OwnedProcess,
    requests: Multiplexer,
    stderr: StderrTail,
    is_shared: bool,
    /// Whether Tribunal has killed it, or a call has reported its exit.
    is_closed: AtomicBool,
}

impl KeptAdapter {
    pub(super) const fn new(
        life: OwnedProcess,
        requests: Multiplexer,
        stderr: StderrTail,
        is_shared: bool,
    ) -> Self {
        Self {
            life,
            requests,
            stderr,
            is_shared,
            is_closed: AtomicBool::new(false),
        }
    }

    fn kill(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
        self.life.kill();
    }

    pub(super) async fn call(&self, request: &Request<'_>) -> Result<Response, Reason> {
        let protocol = |text: String| Reason::new("adapter-protocol", text);
        let mut request = json!(request);
        let answer = self.requests.send(&mut request);
        note_request(&[request.to_string().as_bytes()]);
        let reason = match answer.await {
            Ok(answer) => {
                let line = answer.to_string();
                note_response(&[line.as_bytes()]);
                // Only this call is affected, so the others keep their client.
                return Response::read(line.as_bytes()).map_err(protocol);
            }
            Err(NoAnswer::Ended) => self.stderr.describe_exit().await,
            Err(NoAnswer::TooLong) => protocol(TOO_LONG.into()),
            Err(NoAnswer::Stray(line)) => protocol(match AdapterResponse::read(line.as_bytes()) {
                Ok(it) => format!(
                    "the adapter answered request {}, which is not outstanding",
                    it.id
                ),
                Err(text) => text,
            }),
        };
        self.kill();
        Err(reason)
    }
}

impl KeptClient for KeptAdapter {
    fn attach(self: Arc<Self>, process: u64) -> Box<dyn Client> {
        Box::new(AttachedProcess {
            adapter: self,
            process,
            session: None,
            is_calling: false,
            has_seen_end: false,
        })
    }

    /// An adapter that has exited stays usable until a call has reported that.
    fn is_usable(&self) -> bool {
        !self.is_closed() && self.requests.count_abandoned() < LATE_CALLS_MAX
    }

    fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Relaxed)
    }
}

/// The access of one process to a kept adapter.
struct AttachedProcess {
    adapter: Arc<KeptAdapter>,
    process: u64,
    session: Option<Json>,
    is_calling: bool,
    /// Each process learns that the adapter is gone, since its locks may be gone, too.
    has_seen_end: bool,
}

impl Client for AttachedProcess {
    fn invoke<'a>(&'a mut self, operation: &'a Operation) -> Pending<'a, Outcome> {
        Box::pin(async { self.invoke_as(operation, &mut CallUsage::default()).await })
    }

    fn invoke_as<'a>(
        &'a mut self,
        operation: &'a Operation,
        usage: &'a mut CallUsage,
    ) -> Pending<'a, Outcome> {
        Box::pin(async {
            self.is_calling = true;
            let request = Request::invoke(operation, usage, self.session.as_ref());
            let response = self.adapter.call(&request.of_process(self.process)).await;
            self.is_calling = false;
            self.has_seen_end = response.is_err() && self.adapter.is_closed();
            match response {
                Ok(response) => response.into_outcome(operation, usage, &mut self.session),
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

    fn pid(&self) -> Option<u32> {
        self.adapter.life.pid()
    }

    fn close(&mut self) -> Pending<'_, ()> {
        Box::pin(async { self.adapter.kill() })
    }

    fn explain_timeout(&self, reason: Reason) -> Reason {
        if self.adapter.is_shared {
            return reason;
        }
        let text = ClientFailure::KilledAdapter.describe(reason.text);
        Reason::new(reason.code, text)
    }

    fn is_usable(&mut self) -> bool {
        !self.has_seen_end
    }
}

impl Drop for AttachedProcess {
    fn drop(&mut self) {
        // The next call would be concurrent with this one.
        if self.is_calling && !self.adapter.is_shared {
            return self.adapter.kill();
        }
        let close = &mut json!(Request::close_process(self.process));
        drop(self.adapter.requests.send(close));
    }
}
