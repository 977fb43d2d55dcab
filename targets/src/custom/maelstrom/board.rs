//! The switchboard: routes each message to its receiver, with the delay, loss or duplication that
//! the network decides.
//!
//! All state is in one [`Switchboard`] behind one lock. A reader takes the lock once for all lines
//! that arrived together, so that under load one lock, system call and wake-up serve many messages.
//! Nothing here blocks.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, mpsc};
use tokio::time::Instant;
use tribunal_results::NodeId;

use super::envelope::{self, Envelope, ProtocolError, ProtocolErrorLog, WireLog};
use super::service::Service;
use crate::target::network::{CLIENTS, Fate, Network, Way};

/// The maximum number of bytes buffered for a node that is not reading its input. Further messages
/// to that node are dropped.
const INPUT_BYTES_MAX: usize = 32 << 20;
/// The maximum number of delayed messages. Further ones are lost.
const DELAYED_MAX: usize = 1 << 20;
/// The maximum number of unread answers per client.
const ANSWERS_MAX: usize = 64;

/// The index of an endpoint in the switchboard. Index 0 stands for all clients.
pub(super) type EndpointIndex = usize;

/// The input that a node's process has not read yet.
#[derive(Debug, Default)]
pub(super) struct NodeInput {
    pub(super) bytes: Vec<u8>,
    /// Wakes the task that writes it to the process.
    pub(super) wake: Arc<Notify>,
    /// The incarnation number of the node's current process, starting at 1; 0 while no process is
    /// running.
    pub(super) incarnation: u64,
}

enum Endpoint {
    Node {
        input: NodeInput,
        violations: ProtocolErrorLog,
    },
    Service(Option<Box<dyn Service>>),
    Clients,
}

struct BoardClient {
    answers: mpsc::Sender<Box<str>>,
    /// Whether the client belongs to the harness, not to the test. Faults do not affect it.
    is_internal: bool,
}

/// The receiver of a message. `client` is meaningful only if `index` is 0.
#[derive(Clone, Copy)]
struct Destination {
    index: EndpointIndex,
    client: u64,
}

/// The sender of a message, its receiver, and the message's line number in the sender's output (0
/// if the sender is not a node).
type MessageRoute = (EndpointIndex, Destination, u64);

struct DelayedMessage {
    route: MessageRoute,
    fate: Fate,
    line: Vec<u8>,
    body: std::ops::Range<usize>,
}

/// All endpoints, and all messages in flight.
pub(super) struct Switchboard {
    names: HashMap<Box<str>, EndpointIndex>,
    endpoints: Vec<Endpoint>,
    /// The link for each pair of endpoints, at `from * endpoints.len() + to`.
    links: Vec<Option<Arc<dyn Way>>>,
    /// The latest arrival time on each link, if links are FIFO.
    last_arrival: Vec<Option<Instant>>,
    is_fifo: bool,
    clients: HashMap<u64, BoardClient>,
    next_client: u64,
    next_id: u64,
    next_sequence: u64,
    /// Delayed messages, keyed by their delivery time and then by a sequence number that reflects
    /// the sending order.
    due: BTreeMap<(Instant, u64), DelayedMessage>,
    scratch: Vec<u8>,
    log: WireLog,
}

impl Switchboard {
    /// Creates a switchboard that connects `nodes` and `services`. Each node comes with the log for
    /// its protocol errors.
    pub(super) fn new(
        nodes: Vec<(NodeId, ProtocolErrorLog)>,
        services: Vec<(NodeId, Box<dyn Service>)>,
        network: &dyn Network,
        is_fifo: bool,
        log: WireLog,
    ) -> Self {
        let mut entries: Vec<(NodeId, Endpoint)> = vec![(CLIENTS.into(), Endpoint::Clients)];
        entries.extend(nodes.into_iter().map(|(id, violations)| {
            let input = NodeInput::default();
            (id, Endpoint::Node { input, violations })
        }));
        let serving = |(id, service)| (id, Endpoint::Service(Some(service)));
        entries.extend(services.into_iter().map(serving));
        let ids: Vec<NodeId> = entries.iter().map(|(id, _)| id.clone()).collect();
        let pairs = || {
            ids.iter()
                .flat_map(|from| ids.iter().map(move |to| (from, to)))
        };
        Self {
            // Skip endpoint 0, `clients`, which is not a valid destination: messages address each
            // client by its own name, such as `c3`.
            names: (ids.iter().enumerate().skip(1))
                .map(|(index, id)| (Box::from(&**id), index))
                .collect(),
            links: pairs().map(|(from, to)| network.way(from, to)).collect(),
            last_arrival: pairs().map(|_| None).collect(),
            endpoints: entries.into_iter().map(|(_, endpoint)| endpoint).collect(),
            is_fifo,
            clients: HashMap::new(),
            next_client: 0,
            next_id: 0,
            next_sequence: 0,
            due: BTreeMap::new(),
            scratch: Vec::new(),
            log,
        }
    }

    pub(super) fn find_endpoint(&self, name: &str) -> Option<EndpointIndex> {
        self.names.get(name).copied()
    }

    /// The input of a node; `None` if the endpoint is not a node.
    pub(super) fn node_input_mut(&mut self, node: EndpointIndex) -> Option<&mut NodeInput> {
        match self.endpoints.get_mut(node)? {
            Endpoint::Node { input, .. } => Some(input),
            _ => None,
        }
    }

    /// Adds a client. Returns its number, and the channel that receives its answers until it is
    /// [removed](Self::remove_client).
    pub(super) fn add_client(&mut self, is_internal: bool) -> (u64, mpsc::Receiver<Box<str>>) {
        let (answers, receiver) = mpsc::channel(ANSWERS_MAX);
        let number = self.next_client;
        self.next_client += 1;
        self.clients.insert(
            number,
            BoardClient {
                answers,
                is_internal,
            },
        );
        (number, receiver)
    }

    pub(super) fn remove_client(&mut self, client: u64) {
        self.clients.remove(&client);
    }

    /// Sends a client's message to a node.
    pub(super) fn send_request(
        &mut self,
        client: u64,
        node: EndpointIndex,
        node_name: &str,
        body: &str,
    ) {
        let to = Destination {
            index: node,
            client: 0,
        };
        let src = format!("c{client}");
        let is_internal = self.clients.get(&client).is_some_and(|c| c.is_internal);
        self.route_message((0, to, 0), [&src, node_name], body, is_internal);
    }

    /// Parses one line of a node's output, given without its newline, and routes it as a message.
    /// Logs a protocol error if the line is invalid.
    pub(super) fn route_output_line(&mut self, node: EndpointIndex, line_number: u64, line: &[u8]) {
        let message = match Envelope::parse_line(line) {
            Ok(message) => message,
            Err(error) => return self.log_protocol_error(node, line_number, &error),
        };
        match self.resolve_destination(&message.dest) {
            Ok(to) => {
                let client = self.clients.get(&to.client).filter(|_| to.index == 0);
                let is_internal = client.is_some_and(|client| client.is_internal);
                let names = [&*message.src, &*message.dest];
                self.route_message(
                    (node, to, line_number),
                    names,
                    message.body.get(),
                    is_internal,
                );
            }
            Err(error) => self.log_protocol_error(node, line_number, &error),
        }
    }

    pub(super) fn log_protocol_error(
        &mut self,
        node: EndpointIndex,
        line_number: u64,
        error: &ProtocolError,
    ) {
        if let Some(Endpoint::Node { violations, .. }) = self.endpoints.get_mut(node) {
            violations.log_error(line_number, error);
        }
    }

    fn resolve_destination(&self, dest: &str) -> Result<Destination, ProtocolError> {
        if let Some(index) = self.find_endpoint(dest) {
            return Ok(Destination { index, client: 0 });
        }
        let number = dest.strip_prefix('c').and_then(|n| n.parse().ok());
        match number {
            // Any client number that was ever issued is a valid destination. If the client is gone,
            // that is reported on delivery.
            Some(client) if client < self.next_client => Ok(Destination { index: 0, client }),
            _ => Err(ProtocolError {
                description: format!("a message for the unknown destination {dest:?}"),
                hint: "send to one of the `node_ids` in the `init` message, or reply to the \
                    `src` of a request",
            }),
        }
    }

    /// Sends a message from the endpoint named `names[0]` to the one named `names[1]`. An internal
    /// message, which is one to or from the harness's own clients, bypasses all faults.
    fn route_message(
        &mut self,
        route: MessageRoute,
        names: [&str; 2],
        body: &str,
        is_internal: bool,
    ) {
        // Reuse one buffer for all messages. It is moved out of `self` because delivering a message
        // to a service re-enters this function.
        let mut line = std::mem::take(&mut self.scratch);
        let body = envelope::write_envelope(&mut line, self.next_id, names, body);
        self.next_id += 1;
        self.log.log_sent(&line);
        let (from, to, _) = route;
        let link_index = from * self.endpoints.len() + to.index;
        let link = self
            .links
            .get(link_index)
            .cloned()
            .flatten()
            .filter(|_| !is_internal);
        let Some(link) = link else {
            let (link, fate) = (None, &Fate::default());
            self.deliver_line(link, fate, route, &line, body);
            self.scratch = line;
            return;
        };
        let fate = link.enter(line.trim_ascii_end());
        self.scratch = line;
        self.apply_delivery_outcome(link_index, link.as_ref(), route, fate, body);
    }

    /// Alters, drops, duplicates or delays the message in `scratch`, as the network decided.
    fn apply_delivery_outcome(
        &mut self,
        link_index: usize,
        link: &dyn Way,
        route: MessageRoute,
        mut fate: Fate,
        mut body: std::ops::Range<usize>,
    ) {
        if let Some(mut altered) = fate.altered.take() {
            // An altered line is parsed again. If that fails, the original one is delivered.
            if let Ok(message) = Envelope::parse_line(&altered) {
                let (src, dest) = (message.src.into_owned(), message.dest.into_owned());
                let text = message.body.get().to_owned();
                let id = self.next_id;
                self.next_id += 1;
                body = envelope::write_envelope(&mut altered, id, [&src, &dest], &text);
                self.scratch = altered;
            }
        }
        let now = Instant::now();
        let mut copies = [fate.arrives, fate.again].into_iter().flatten().peekable();
        while let Some(delay) = copies.next() {
            let due = self.schedule_arrival(link_index, now, delay, fate.is_held);
            if due <= now {
                let line = std::mem::take(&mut self.scratch);
                self.deliver_line(Some(link), &fate, route, &line, body.clone());
                self.scratch = line;
                continue;
            }
            if self.due.len() >= DELAYED_MAX {
                link.lose(&fate, "too many messages were in flight");
                continue;
            }
            // The sequence number keeps messages with the same due time distinct and in order.
            self.next_sequence += 1;
            let line = match copies.peek() {
                Some(_) => self.scratch.clone(),
                None => std::mem::take(&mut self.scratch),
            };
            let delayed = DelayedMessage {
                route,
                fate: fate.clone(),
                line,
                body: body.clone(),
            };
            self.due.insert((due, self.next_sequence), delayed);
        }
    }

    /// Returns when a message with this delay arrives. On a FIFO link, also records that time.
    fn schedule_arrival(
        &mut self,
        link_index: usize,
        now: Instant,
        delay: Duration,
        is_reordered: bool,
    ) -> Instant {
        let due = now + delay;
        match self.last_arrival.get_mut(link_index) {
            // On a FIFO link, no message arrives before one that was sent earlier. Messages that a
            // reordering fault delays are exempt, since later messages are meant to overtake them.
            Some(last_arrival) if self.is_fifo && !is_reordered => {
                let due = last_arrival.map_or(due, |last_arrival| last_arrival.max(due));
                *last_arrival = Some(due);
                due
            }
            _ => due,
        }
    }

    /// Delivers the messages that are due, and returns when the next one is due.
    pub(super) fn deliver_due_messages(&mut self) -> Option<Instant> {
        let now = Instant::now();
        while let Some(next) = self.due.first_entry() {
            let (due, _) = *next.key();
            if due > now {
                return Some(due);
            }
            let delayed = next.remove();
            let (from, to, _) = delayed.route;
            let link = self.links.get(from * self.endpoints.len() + to.index);
            let (link, line) = (link.cloned().flatten(), &delayed.line);
            let DelayedMessage { route, fate, .. } = &delayed;
            self.deliver_line(link.as_deref(), fate, *route, line, delayed.body.clone());
        }
        None
    }

    pub(super) fn next_due_time(&self) -> Option<Instant> {
        let (due, _) = *self.due.first_key_value()?.0;
        Some(due)
    }

    /// Runs the periodic work of the services.
    pub(super) fn tick_services(&mut self) {
        for endpoint in &mut self.endpoints {
            if let Endpoint::Service(Some(service)) = endpoint {
                service.tick();
            }
        }
    }

    /// Delivers a line to its receiver. The line is lost if the receiver cannot accept it, or if
    /// the link drops it on arrival.
    fn deliver_line(
        &mut self,
        link: Option<&dyn Way>,
        fate: &Fate,
        (from, to, line_number): MessageRoute,
        line: &[u8],
        body: std::ops::Range<usize>,
    ) {
        // Check the receiver first, so that the link records the message as lost, not as delivered.
        if let Err(reason) = self.check_capacity(to, line.len()) {
            link.iter().for_each(|link| link.lose(fate, reason));
        } else if link.is_some_and(|link| !link.leave(fate, line.len())) {
            return;
        } else {
            self.log.log_received(line);
        }
        match self.endpoints.get_mut(to.index) {
            Some(Endpoint::Node { input, .. }) => input.push_line(line),
            Some(Endpoint::Service(service)) => {
                // Take the service out, since routing its reply borrows the whole switchboard.
                if let Some(mut borrowed) = service.take() {
                    self.call_service(&mut *borrowed, to.index, line);
                    if let Some(Endpoint::Service(service)) = self.endpoints.get_mut(to.index) {
                        *service = Some(borrowed);
                    }
                }
            }
            Some(Endpoint::Clients) => {
                self.deliver_to_client(from, to.client, line_number, line, body);
            }
            None => {}
        }
    }

    /// Checks that the receiver can accept a line of this length.
    fn check_capacity(&self, to: Destination, bytes: usize) -> Result<(), &'static str> {
        match self.endpoints.get(to.index) {
            Some(Endpoint::Node { input, .. }) => input.check_capacity(bytes),
            Some(Endpoint::Clients) if !self.clients.contains_key(&to.client) => {
                Err("the client has disconnected")
            }
            _ => Ok(()),
        }
    }

    fn call_service(&mut self, service: &mut dyn Service, index: EndpointIndex, line: &[u8]) {
        let Ok(message) = Envelope::parse_line(line.trim_ascii_end()) else {
            return;
        };
        let Some(answer) = service.answer(&message.src, message.body) else {
            return;
        };
        // Senders with unknown names get no answer.
        if let Ok(to) = self.resolve_destination(&message.src) {
            let names = [&*message.dest, &*message.src];
            self.route_message((index, to, 0), names, &answer, false);
        }
    }

    fn deliver_to_client(
        &mut self,
        from: EndpointIndex,
        client: u64,
        line_number: u64,
        line: &[u8],
        body: std::ops::Range<usize>,
    ) {
        let text = line.get(body).map(String::from_utf8_lossy);
        let error = match self.clients.get(&client) {
            Some(client) => match client.answers.try_send(text.unwrap_or_default().into()) {
                Ok(()) => return,
                Err(_) => ProtocolError {
                    description: format!("more than {ANSWERS_MAX} unread messages for one client"),
                    hint: "reply to each request only once",
                },
            },
            None => ProtocolError {
                description: format!("a message for c{client}, which has disconnected"),
                hint: "the client timed out, so late replies are discarded",
            },
        };
        self.log_protocol_error(from, line_number, &error);
    }
}

impl NodeInput {
    fn check_capacity(&self, bytes: usize) -> Result<(), &'static str> {
        match (
            self.incarnation,
            self.bytes.len() + bytes <= INPUT_BYTES_MAX,
        ) {
            (0, _) => Err("the receiver's process is not running"),
            (_, false) => Err("the receiver does not read its input, and its buffer is full"),
            (_, true) => Ok(()),
        }
    }

    fn push_line(&mut self, line: &[u8]) {
        if self.check_capacity(line.len()).is_ok() {
            // The writer only sleeps when the buffer is empty.
            if self.bytes.is_empty() {
                self.wake.notify_one();
            }
            self.bytes.extend_from_slice(line);
        }
    }
}

#[cfg(test)]
#[path = "board_tests.rs"]
mod tests;
