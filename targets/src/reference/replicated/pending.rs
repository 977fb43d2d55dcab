//! Commands that wait for a slot, and client requests that wait for their result.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use tribunal_results::NodeId;

use super::command::{
    BATCH_BYTES_MAX, BATCH_MAX, CommandBatch, ReplicatedAction, ReplicatedCommand,
};
use super::state::{ApplyOutcome, ReplicatedState};
use crate::node::wire::{ErrorCode, WireError};
use crate::node::{MILLISECOND, Nanos, Outbox};

/// The capacity of the queue. Further commands are dropped, and their origins retry them.
const QUEUE_MAX: usize = 10_000;

#[derive(Debug, Default)]
pub(crate) struct CommandQueue(VecDeque<ReplicatedCommand>);

impl CommandQueue {
    pub(crate) fn push(&mut self, command: ReplicatedCommand) {
        if self.0.len() < QUEUE_MAX {
            self.0.push_back(command);
        }
    }

    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }

    /// Takes the commands for one slot from the queue. Drops commands that are already applied,
    /// unless `allow_duplicates` is set.
    pub(crate) fn next_batch(
        &mut self,
        state: &ReplicatedState,
        allow_duplicates: bool,
    ) -> Option<CommandBatch> {
        let mut batch: Vec<ReplicatedCommand> = Vec::new();
        let mut size = 0;
        while let Some(command) = self.0.front() {
            if allow_duplicates || !state.is_duplicate(&command.origin, command.number) {
                // A membership change gets a slot of its own, since it changes the quorum.
                let alone = command.action.is_member_change();
                size += command.max_json_size();
                let full = batch.len() >= BATCH_MAX || size > BATCH_BYTES_MAX;
                if !batch.is_empty() && (alone || full) {
                    break;
                }
                batch.push(command.clone());
                if alone {
                    self.0.pop_front();
                    break;
                }
            }
            self.0.pop_front();
        }
        (!batch.is_empty()).then(|| Arc::new(batch))
    }
}

const REQUESTS_MAX: usize = 10_000;
/// A request that is not executed within this time is dropped without a reply: its client has timed
/// out, and treats the outcome as indeterminate.
const REQUEST_TIMEOUT: Nanos = 5_000 * MILLISECOND;

#[derive(Debug)]
struct PendingRequest {
    client: NodeId,
    msg_id: Option<u64>,
    action: ReplicatedAction,
    deadline: Nanos,
    /// When the command is next retried. The delay between retries doubles each time.
    retry_at: Nanos,
    retry_delay: Nanos,
}

#[derive(Debug, Default)]
pub(crate) struct PendingRequests {
    node_id: NodeId,
    next: u64,
    open: BTreeMap<u64, PendingRequest>,
}

impl PendingRequests {
    pub(crate) fn new(node_id: NodeId) -> Self {
        Self {
            node_id,
            ..Self::default()
        }
    }

    /// Sets the next command number from the node's start count, so that command numbers are never
    /// reused after a restart.
    pub(crate) const fn init_numbering(&mut self, start_count: u64) {
        self.next = start_count << 40;
    }

    /// Registers a request and returns its command. The first retry is due after `retry_delay`.
    pub(crate) fn register_request(
        &mut self,
        client: NodeId,
        msg_id: Option<u64>,
        action: ReplicatedAction,
        now: Nanos,
        retry_delay: Nanos,
    ) -> Result<ReplicatedCommand, WireError> {
        if self.open.len() >= REQUESTS_MAX {
            return Err(WireError::unavailable("too many pending requests"));
        }
        let number = self.next;
        self.next += 1;
        let request = PendingRequest {
            client,
            msg_id,
            action: action.clone(),
            deadline: now + REQUEST_TIMEOUT,
            retry_at: now + retry_delay,
            retry_delay: retry_delay * 2,
        };
        self.open.insert(number, request);
        Ok(self.make_command(number, action))
    }

    fn make_command(&self, number: u64, action: ReplicatedAction) -> ReplicatedCommand {
        ReplicatedCommand {
            origin: self.node_id.clone(),
            number,
            // All commands numbered below the oldest pending request are completed or abandoned, so
            // replicas may drop their deduplication state for those commands.
            settled: self
                .open
                .first_key_value()
                .map_or(number, |(first, _)| *first),
            action,
        }
    }

    /// Returns the commands that are due for a retry, and drops requests that have timed out.
    pub(crate) fn take_due_retries(&mut self, now: Nanos) -> Vec<ReplicatedCommand> {
        self.open.retain(|_, request| now < request.deadline);
        let mut due = Vec::new();
        for (number, request) in &mut self.open {
            if request.retry_at <= now {
                request.retry_at = now + request.retry_delay;
                request.retry_delay *= 2;
                due.push((*number, request.action.clone()));
            }
        }
        let command = |(number, action)| self.make_command(number, action);
        due.into_iter().map(command).collect()
    }

    /// Replies to the client of an applied command, if it is a client of this node.
    pub(crate) fn reply_to_client(
        &mut self,
        command: &ReplicatedCommand,
        outcome: ApplyOutcome,
        out: &mut Outbox,
    ) {
        if command.origin != self.node_id {
            return;
        }
        if let Some(request) = self.open.remove(&command.number) {
            let body = outcome.into_reply(&request.action);
            out.send(&request.client, body.in_reply(request.msg_id));
        }
    }

    /// Fails the pending requests whose commands were already applied in a snapshot that this node
    /// has installed. A snapshot contains no command results, so the clients get an indeterminate
    /// error.
    pub(crate) fn fail_covered_requests(&mut self, state: &ReplicatedState, out: &mut Outbox) {
        let node_id = self.node_id.clone();
        self.open.retain(|number, request| {
            let is_applied = state.is_duplicate(&node_id, *number);
            if is_applied {
                let error = WireError::new(
                    ErrorCode::Crash,
                    "the request was executed, but its result was lost",
                );
                out.send(&request.client, error.body().in_reply(request.msg_id));
            }
            !is_applied
        });
    }
}
