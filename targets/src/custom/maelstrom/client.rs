//! The clients of a hosted node, and the handshake with a new process.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::{Value as Json, json};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tribunal_results::{NodeId, Operation, Outcome, Reason};

use super::board::{EndpointIndex, Switchboard};
use super::dialect::MaelstromWorkload;
use super::host::SharedSwitchboard;
use crate::node::wire::MessageBody;
use crate::target::{Client, Pending, lock_mutex, unknown};

/// Message ids are unique across all clients, because some nodes rely on that.
static NEXT_MSG_ID: AtomicU64 = AtomicU64::new(1);

pub(super) struct MaelstromClient {
    shared: Arc<SharedSwitchboard>,
    node: NodeId,
    index: EndpointIndex,
    /// The incarnation of the node's process when the connection was opened.
    incarnation: u64,
    number: u64,
    answers: mpsc::Receiver<Box<str>>,
    workload: MaelstromWorkload,
    msg_id: u64,
}

impl MaelstromClient {
    /// Opens a connection; `None` if no process of the node runs.
    pub(super) fn open(
        shared: Arc<SharedSwitchboard>,
        index: EndpointIndex,
        node: NodeId,
        workload: MaelstromWorkload,
    ) -> Option<Self> {
        let (incarnation, (number, answers)) = shared.with_board(|board| {
            let incarnation = board
                .node_input_mut(index)
                .map_or(0, |input| input.incarnation);
            (incarnation > 0).then(|| (incarnation, board.add_client(false)))
        })?;
        Some(Self {
            shared,
            node,
            index,
            incarnation,
            number,
            answers,
            workload,
            msg_id: 0,
        })
    }

    /// Whether the process to which the connection was opened is still running.
    fn is_connected(&self, board: &mut Switchboard) -> bool {
        let input = board.node_input_mut(self.index);
        input.is_some_and(|input| input.incarnation == self.incarnation)
    }

    async fn execute_operation(&mut self, operation: &Operation) -> Outcome {
        let Some(body) = self.workload.encode_request(operation) else {
            let text = format!("{} does not support {operation}", self.workload.name());
            return Outcome::Fail(Reason::new("not-supported", text));
        };
        self.msg_id = NEXT_MSG_ID.fetch_add(1, Ordering::Relaxed);
        let text = Json::from(body.with("msg_id", self.msg_id)).to_string();
        let is_sent = self.shared.with_board(|board| {
            let is_connected = self.is_connected(board);
            if is_connected {
                board.send_request(self.number, self.index, &self.node, &text);
            }
            is_connected
        });
        // The request was never routed, so it cannot take effect.
        if !is_sent {
            let text = format!("{}'s process is not running", self.node);
            return Outcome::Fail(Reason::new("not-sent", text));
        }
        // Once routed, the request may take effect at any time. Wait for the matching reply, and
        // leave the timeout to the caller.
        while let Some(answer) = self.answers.recv().await {
            let body: Option<MessageBody> = serde_json::from_str(&answer).ok();
            if body.and_then(|body| body.in_reply_to()) == Some(self.msg_id) {
                return self.workload.parse_outcome(operation, &answer);
            }
        }
        unknown(
            operation,
            Reason::new("connection-lost", "the message router has shut down"),
        )
    }
}

impl Client for MaelstromClient {
    fn invoke<'a>(&'a mut self, operation: &'a Operation) -> Pending<'a, Outcome> {
        Box::pin(self.execute_operation(operation))
    }

    fn is_usable(&mut self) -> bool {
        self.is_connected(&mut self.shared.lock_board())
    }
}

/// Unregisters the client from the switchboard. Any later reply to this client is logged as a
/// protocol error.
impl Drop for MaelstromClient {
    fn drop(&mut self) {
        self.shared
            .with_board(|board| board.remove_client(self.number));
    }
}

/// How long a node may take to answer each message of the handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum HandshakeState {
    /// Nothing was sent yet.
    #[default]
    New,
    /// `init` was sent.
    InitSent,
    /// `init` was answered, and `topology` was sent.
    TopologySent,
    /// All messages were answered.
    Ready,
    /// An answer is missing or wrong.
    Failed(String),
}

#[derive(Clone, Debug, Default)]
pub(super) struct Handshake(Arc<Mutex<HandshakeState>>);

impl Handshake {
    pub(super) fn state(&self) -> HandshakeState {
        lock_mutex(&self.0).clone()
    }

    pub(super) fn set_state(&self, state: HandshakeState) {
        *lock_mutex(&self.0) = state;
    }
}

#[derive(Debug)]
pub(super) struct HandshakeParameters {
    pub(super) node: NodeId,
    pub(super) nodes: Vec<NodeId>,
    pub(super) neighbours: Option<Json>,
}

/// Sends `init` to a newly started node process, followed by `topology` if the workload is
/// `broadcast`. Each message is sent by a new internal client, which faults do not affect.
pub(super) async fn run_handshake(
    shared: Arc<SharedSwitchboard>,
    index: EndpointIndex,
    parameters: HandshakeParameters,
    handshake: Handshake,
) {
    let nodes: Vec<&str> = parameters.nodes.iter().map(|id| &**id).collect();
    let init = MessageBody::new("init")
        .with("node_id", &*parameters.node)
        .with("node_ids", json!(nodes));
    let result = async {
        send_handshake_message(&shared, index, &parameters.node, init).await?;
        if let Some(neighbours) = parameters.neighbours {
            handshake.set_state(HandshakeState::TopologySent);
            let topology = MessageBody::new("topology").with("topology", neighbours);
            send_handshake_message(&shared, index, &parameters.node, topology).await?;
        }
        Ok(())
    };
    let result: Result<(), String> = result.await;
    handshake.set_state(result.map_or_else(HandshakeState::Failed, |()| HandshakeState::Ready));
}

async fn send_handshake_message(
    shared: &SharedSwitchboard,
    index: EndpointIndex,
    node: &NodeId,
    body: MessageBody,
) -> Result<(), String> {
    let kind = body.kind().to_owned();
    let text = Json::from(body.with("msg_id", 1)).to_string();
    let (client, mut answers) = shared.with_board(|board| {
        let (client, answers) = board.add_client(true);
        board.send_request(client, index, node, &text);
        (client, answers)
    });
    let answer = timeout(HANDSHAKE_TIMEOUT, async {
        loop {
            let text = answers.recv().await?;
            let body: MessageBody = serde_json::from_str(&text).ok()?;
            if body.in_reply_to() == Some(1) {
                return Some(body);
            }
        }
    });
    let answer = answer.await;
    shared.with_board(|board| board.remove_client(client));
    let expected = format!("{kind}_ok");
    match answer {
        Ok(Some(body)) if body.kind() == expected => Ok(()),
        Ok(Some(body)) => Err(format!(
            "the node replied to `{kind}` with {}",
            Json::from(body)
        )),
        Ok(None) => Err(format!(
            "the node's reply to `{kind}` is not a valid message"
        )),
        Err(_) => Err(format!(
            "the node did not answer `{kind}` within {} s: it must print a line with `{expected}` and \
             `in_reply_to` 1, and flush its output; see what it wrote to stderr",
            HANDSHAKE_TIMEOUT.as_secs()
        )),
    }
}
