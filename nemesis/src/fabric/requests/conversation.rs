//! The requests and replies of one connection. This module does no I/O.
//!
//! The next bytes from the server count as the reply to all requests that have none yet. In a
//! pipeline, that can be early for the later ones, but the server has received them by then.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

use tokio::sync::oneshot;
use tokio::time::Instant;
use tribunal_results::NodeId;
use tribunal_results::history::request::{ObservedRequest, RequestKind};
use tribunal_targets::target::clock::RunClock;
use tribunal_targets::target::network::CLIENTS;

use super::held::{HeldMessage, RequestIdentity};
use super::last_request::LastRequest;
use super::log::RequestLog;
use super::logins::{LoginReply, LoginTrap};
use super::parser::{
    ParsedRequest, PathNamer, Protocol, ReplyStart, RequestParser, SecretMask, is_client_hello,
};
use super::retries::RetryObserver;
use crate::fabric::address::NetworkAddress;
use crate::fabric::decision::PendingDecision;
use crate::fabric::isolation::ClientIsolation;
use crate::fabric::messages::Overtaker;
use crate::lock_mutex;
use crate::points::{Moment, Occurrence, PointTable, Site};

/// The number of bytes of a request that are kept. A longer one cannot be sent again.
const REQUEST_BYTES_MAX: usize = 1 << 20;
/// The number of requests without a reply after which the older half is forgotten.
const PENDING_MAX: usize = 256;
/// What is left of a reply that is cut must fit into one packet.
const CUT_REPLY_BYTES_MAX: usize = 1200;
/// The first bytes of an HTTP/2 connection (RFC 9113, section 3.4).
const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0";
/// The number of reads within which a protocol shows. Many negotiate TLS or log in first.
const HANDSHAKE_READS_MAX: usize = 8;
/// The commands with which clients of text protocols log in.
const LOGIN_COMMANDS: [&str; 4] = ["AUTH", "CONNECT", "HELLO", "LOGIN"];
const TLS_LIMITATION: &str = "TLS hides the requests, except by their position in a connection; \
                              turn TLS off, as with PostgreSQL's `sslmode=disable`";

/// What all connections of a run share.
#[derive(Debug, Default)]
pub(crate) struct RequestObserver {
    pub(crate) table: PointTable<HeldMessage>,
    pub(crate) overtaker: Arc<Overtaker>,
    pub(crate) retries: RetryObserver,
    pub(crate) logins: LoginTrap,
    pub(crate) isolation: ClientIsolation,
    offers_points: AtomicBool,
    log: OnceLock<Arc<RequestLog>>,
    mask: OnceLock<SecretMask>,
    connection_count: AtomicU32,
    senders: Mutex<BTreeSet<NodeId>>,
}

impl RequestObserver {
    /// Starts to offer requests to faults.
    pub(crate) fn observe(&self) {
        self.offers_points.store(true, Ordering::Relaxed);
    }

    pub(crate) fn set_mask(&self, mask: SecretMask) {
        self.mask.get_or_init(|| mask);
    }

    pub(crate) fn start_log(&self, clock: RunClock) {
        self.log.get_or_init(|| Arc::new(RequestLog::new(clock)));
    }

    pub(crate) fn take_log(&self) -> (Vec<ObservedRequest>, u64) {
        self.log.get().map(|log| log.take()).unwrap_or_default()
    }

    /// Whether the node has sent anything on a connection that it opened.
    pub(crate) fn is_sender(&self, node: &NodeId) -> bool {
        lock_mutex(&self.senders).contains(node)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Speaker {
    Client,
    Server,
}

#[derive(Debug)]
pub(crate) struct Conversation {
    observer: Arc<RequestObserver>,
    site: Site,
    server: NetworkAddress,
    number: u32,
    opened: Instant,
    client_reads: usize,
    has_server_spoken: bool,
    /// Whether the server has spoken first.
    has_greeting: bool,
    /// Whether a request other than those of a login has been answered.
    is_logged_in: bool,
    is_http2: bool,
    parser: RequestParser,
    /// The requests without a reply, and the number of each in the log.
    pending: Vec<ParsedRequest>,
    log_numbers: Vec<Option<u64>>,
    /// While a fault holds requests, the index of the first. The server cannot have answered those.
    first_held: Option<usize>,
    /// The bytes of the pending requests from their start, if a fault may want to repeat them.
    pending_bytes: Option<Vec<u8>>,
    last_request: LastRequest,
}

impl Conversation {
    pub(crate) fn new(observer: &Arc<RequestObserver>, site: Site, server: NetworkAddress) -> Self {
        Self {
            number: observer
                .connection_count
                .fetch_add(1, Ordering::Relaxed)
                .wrapping_add(1),
            observer: Arc::clone(observer),
            site,
            server,
            opened: Instant::now(),
            client_reads: 0,
            has_server_spoken: false,
            has_greeting: false,
            is_logged_in: false,
            is_http2: false,
            parser: RequestParser::default(),
            pending: Vec::new(),
            log_numbers: Vec::new(),
            first_held: None,
            pending_bytes: None,
            last_request: LastRequest::default(),
        }
    }

    fn offers_points(&self) -> bool {
        self.observer.offers_points.load(Ordering::Relaxed)
    }

    /// The node that has opened the connection, if a fault observes the messages between nodes.
    fn observed_peer(&self) -> Option<&NodeId> {
        let is_active = self.observer.overtaker.observer.is_active();
        (self.site.from.as_ref()).filter(|from| is_active && ***from != *CLIENTS)
    }

    /// Whether a fault or the log needs to see the bytes of this connection.
    pub(crate) fn is_observed(&self) -> bool {
        self.is_parsed() || self.observed_peer().is_some()
    }

    fn is_parsed(&self) -> bool {
        let may_be_known =
            self.parser.protocol() != Protocol::Unknown || self.client_reads < HANDSHAKE_READS_MAX;
        !self.is_http2
            && (self.offers_points()
                || self.observed_peer().is_some()
                || (may_be_known && self.observer.log.get().is_some()))
    }

    /// Records why the requests of this connection cannot be followed.
    pub(crate) fn mark_unsupported(&self, reason: &'static str) {
        self.observer.table.mark_unsupported(&self.site, reason);
    }

    /// Handles the next bytes of one direction. If they hit the trap of a fault, which needs
    /// `may_hold`, the caller must hold them and all that follow until the fault has decided.
    pub(crate) fn hear(
        &mut self,
        speaker: Speaker,
        bytes: &[u8],
        may_hold: bool,
    ) -> Option<PendingDecision> {
        match speaker {
            _ if bytes.is_empty() => return None,
            Speaker::Client => self.inspect_handshake(bytes),
            Speaker::Server => {
                self.has_server_spoken = true;
                self.has_greeting |= self.client_reads == 0;
            }
        }
        let is_offered = may_hold && self.offers_points();
        let decision = match speaker {
            _ if !self.is_parsed() => None,
            Speaker::Client => self.hear_request(bytes, is_offered),
            Speaker::Server => self.hear_reply(bytes, is_offered),
        };
        let Some(caller) = self.observed_peer().cloned() else {
            return decision;
        };
        let observer = &self.observer.overtaker.observer;
        let bytes = match (speaker, self.client_reads) {
            (Speaker::Client, 1) => observer.strip_preamble(bytes),
            _ => bytes,
        };
        let message = match speaker {
            _ if bytes.is_empty() => return decision,
            Speaker::Client => self
                .last_request
                .read_request((&caller, &self.site.node), bytes),
            Speaker::Server => self
                .last_request
                .read_reply((&self.site.node, &caller), bytes),
        };
        let release = observer.offer(&message, may_hold && decision.is_none());
        decision.or(release)
    }

    /// The name of the first request without a reply, if the protocol has names.
    pub(crate) fn name_pending_request(&self) -> Option<String> {
        let first = self.pending.first().filter(|_| self.parser.has_names());
        first.map(|request| request.name.clone())
    }

    /// Notes that the held bytes of one direction are passed on.
    pub(crate) fn resume(&mut self, speaker: Speaker) {
        if speaker == Speaker::Client
            && let Some(first) = self.first_held.take()
            && let Some(log) = self.observer.log.get()
        {
            for number in self.log_numbers.iter().skip(first).flatten() {
                log.update(*number, |logged| logged.released = Some(log.now()));
            }
        }
    }

    fn inspect_handshake(&mut self, bytes: &[u8]) {
        if self.client_reads == 0 {
            lock_mutex(&self.observer.senders).extend(self.site.from.clone());
            if bytes.starts_with(HTTP2_PREFACE) {
                self.is_http2 = true;
                self.mark_unsupported("HTTP/2 is not supported");
            }
        }
        if self.client_reads < HANDSHAKE_READS_MAX {
            self.client_reads += 1;
            if is_client_hello(bytes) {
                self.mark_unsupported(TLS_LIMITATION);
            }
        }
    }

    fn hear_request(&mut self, bytes: &[u8], is_offered: bool) -> Option<PendingDecision> {
        if self.pending.len() > PENDING_MAX {
            self.forget_oldest(self.pending.len() - PENDING_MAX / 2);
        }
        if self.pending.is_empty() && self.parser.is_between_requests() {
            self.pending_bytes = Some(Vec::new());
        }
        let (first, table) = (self.pending.len(), &self.observer.table);
        let mask = self.observer.mask.get();
        let has_ambiguous_path = Cell::new(false);
        let last_name = self.pending.last().map(|request| request.name.clone());
        let namer = PathNamer {
            mask: &|text: &str| mask.map_or_else(|| text.to_owned(), |mask| mask(text)),
            pattern_of: &|path: &str| {
                let (pattern, is_ambiguous) = table.pattern_of(path);
                has_ambiguous_path.set(has_ambiguous_path.get() || is_ambiguous);
                pattern
            },
            earlier_pattern_of: &|path: &str| table.earlier_pattern_of(path),
        };
        self.parser.read_request(bytes, &namer, &mut self.pending);
        if last_name.is_some_and(|name| name != self.pending[first - 1].name) {
            self.mark_unsupported("the head of a request leaves before its operation is known");
        }
        for request in &mut self.pending[first..] {
            request.is_ambiguous |= has_ambiguous_path.get();
        }
        for request in self.pending.iter().skip(first) {
            self.log_numbers.push(self.log_request(request));
        }
        let protocol = self.parser.protocol();
        if let Some(request) = self.pending.get(first) {
            self.last_request
                .set_name(self.parser.has_names().then_some(&request.name));
        }
        // In other protocols, a request depends on earlier ones, which a new connection lacks.
        let is_kept = self.offers_points() && protocol == Protocol::Http;
        match &mut self.pending_bytes {
            Some(kept) if is_kept && kept.len() + bytes.len() < REQUEST_BYTES_MAX => {
                kept.extend_from_slice(bytes)
            }
            _ => self.pending_bytes = None,
        }
        if !is_offered {
            return None;
        }
        let is_one_way =
            protocol == Protocol::Unknown && !self.has_server_spoken && self.client_reads > 1;
        let offer = |moment| self.offer(first..self.pending.len(), moment, &[]);
        let decision =
            offer(Moment::Before).or_else(|| is_one_way.then(|| offer(Moment::Sent))?)?;
        self.first_held = Some(first);
        Some(decision)
    }

    fn forget_oldest(&mut self, count: usize) {
        self.pending.drain(..count);
        self.log_numbers.drain(..count);
        self.first_held = self.first_held.map(|first| first.saturating_sub(count));
    }

    fn log_request(&self, request: &ParsedRequest) -> Option<u64> {
        let is_logged =
            request.kind != RequestKind::Handshake && self.parser.protocol() != Protocol::Unknown;
        let log = self.observer.log.get().filter(|_| is_logged)?;
        Some(log.append(ObservedRequest {
            sent: log.now(),
            answered: None,
            from: self.site.from.clone()?,
            to: self.site.node.clone(),
            connection: self.number,
            name: request.name.clone(),
            kind: request.kind,
            is_error: false,
            value_hashes: request.value_hashes.clone(),
            fault: None,
            released: None,
        }))
    }

    fn hear_reply(&mut self, bytes: &[u8], is_offered: bool) -> Option<PendingDecision> {
        // A server may answer before the body has arrived.
        let is_complete = self.parser.is_between_requests() && self.first_held.is_none();
        let reply = self.parser.read_reply(bytes);
        if reply == ReplyStart::Interim {
            return None;
        }
        if !is_complete {
            self.pending_bytes = None;
        }
        let answered = self.first_held.unwrap_or(self.pending.len());
        if answered > 0
            && let Some(log) = self.observer.log.get()
        {
            let now = log.now();
            // In a pipeline, it is unknown which request failed.
            let is_error = reply == ReplyStart::Error && answered == 1;
            for (request, number) in self.pending.iter().zip(&self.log_numbers[..answered]) {
                let Some(number) = number else { continue };
                log.update(*number, |logged| {
                    (logged.answered, logged.is_error) = (Some(now), is_error);
                    // The body may have arrived after the request was logged.
                    logged.name.clone_from(&request.name);
                    logged.value_hashes.clone_from(&request.value_hashes);
                });
            }
        }
        self.is_logged_in |= !(self.pending[..answered].iter()).all(|it| self.may_be_login(it));
        let decision = is_offered
            .then(|| self.offer(0..answered, Moment::After, bytes))
            .flatten();
        self.forget_oldest(answered);
        self.pending_bytes = None;
        decision
    }

    /// In an unknown protocol, a login is the answer to a greeting, or has a usual name.
    fn may_be_login(&self, request: &ParsedRequest) -> bool {
        request.kind == RequestKind::Handshake
            || (self.parser.protocol() == Protocol::Unknown
                && self.client_reads == 1
                && (self.has_greeting || LOGIN_COMMANDS.contains(&&*request.name)))
    }

    /// Whether this is the login itself, and no setting that follows it. An unknown protocol shows no settings.
    fn is_authentication(&self, request: &ParsedRequest) -> bool {
        let is_named = |command: &&str| command.eq_ignore_ascii_case(&request.name);
        self.parser.protocol() == Protocol::Unknown || LOGIN_COMMANDS.iter().any(is_named)
    }

    /// Offers a range of the pending requests, until one hits a trap.
    fn offer(&self, range: Range<usize>, moment: Moment, reply: &[u8]) -> Option<PendingDecision> {
        // Anywhere else, a forged response would become part of a real one.
        let begins_response =
            self.parser.protocol() == Protocol::Http && reply.starts_with(b"HTTP/1.");
        let numbers = &self.log_numbers[range.clone()];
        let mut requests = self.pending[range].iter().zip(numbers);
        let name_point = |name: &String| match moment {
            Moment::Before => format!("before {name}"),
            Moment::After | Moment::Sent => name.clone(),
        };
        requests.find_map(|(request, number)| {
            let occurrence = Occurrence {
                site: self.site.clone(),
                name: name_point(&request.name),
                earlier_name: request.earlier_name.as_ref().map(name_point),
                is_ambiguous: request.is_ambiguous,
                // The actual path may hold a token that is not a known secret.
                text: request.name.clone(),
                actions: request.actions(),
                paths: Vec::new(),
                moment,
                kind: request.kind,
            };
            let mut pending = None;
            let identity = RequestIdentity {
                site: self.site.clone(),
                name: request.name.clone(),
                value_hashes: request.value_hashes.clone(),
            };
            let mut hold = || {
                let (decision, receiver) = oneshot::channel();
                pending = Some(receiver);
                // Requests that leave together are held or discarded together.
                let affected = match moment {
                    Moment::Before => numbers,
                    Moment::After | Moment::Sent => std::slice::from_ref(number),
                };
                HeldMessage {
                    request: identity.clone(),
                    begins_response,
                    first_half: reply[..CUT_REPLY_BYTES_MAX.min(reply.len() / 2)].to_vec(),
                    repeatable: self
                        .pending_bytes
                        .clone()
                        .map(|bytes| (self.server.clone(), bytes)),
                    log: self.observer.log.get().cloned(),
                    log_numbers: affected.iter().flatten().copied().collect(),
                    decision,
                }
            };
            let is_login = !self.is_logged_in && self.site.from.as_deref() == Some(CLIENTS);
            let hold_login = || LoginReply {
                held: hold(),
                is_authentication: self.is_authentication(request),
            };
            let is_taken = moment == Moment::After
                && ((is_login
                    && self
                        .observer
                        .logins
                        .offer(&self.site, self.opened, hold_login))
                    || self.observer.retries.offer(&identity, &mut hold));
            if !is_taken {
                self.observer.table.offer(&occurrence, hold);
            }
            pending
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::points::{Hit, PointFilter, TrapScope};

    fn logged_conversation() -> Conversation {
        let (observer, from) = (Arc::<RequestObserver>::default(), Some("a".into()));
        observer.start_log(RunClock::start());
        Conversation::new(
            &observer,
            Site {
                from,
                node: "b".into(),
            },
            std::net::SocketAddr::from(([127, 0, 0, 1], 1)).into(),
        )
    }

    #[test]
    fn tls_is_reported_however_it_is_negotiated() {
        let hello = &b"\x16\x03\x01\x02\0\x01\0"[..];
        let postgres = &b"\0\0\0\x08\x04\xd2\x16\x2f"[..];
        let mysql = [&[32, 0, 0, 1][..], &[0; 32], hello].concat();
        for (reads, is_tls) in [
            (vec![hello], true),
            (vec![postgres, hello], true),
            (vec![&mysql[..]], true),
            (vec![&mysql[..36], hello], true),
            (vec![postgres, b"\0\0\0\x09\0\x03\0\0\0"], false),
        ] {
            let mut conversation = logged_conversation();
            for read in &reads {
                conversation.hear(Speaker::Client, read, true);
            }
            let reasons = conversation
                .observer
                .table
                .describe_unsupported(&[conversation.site]);
            assert_eq!(
                reasons.iter().any(|reason| reason.contains("TLS")),
                is_tls,
                "{reads:?}"
            );
        }
    }

    #[test]
    fn interim_responses_in_pieces_do_not_end_a_request() {
        let interim = b"HTTP/1.1 103 Early Hints\r\nLink: a\r\n\r\nHTTP/1.1 100 Continue\r\n\r\n";
        let mut conversation = logged_conversation();
        for at in "HTTP/1.".len()..interim.len() {
            conversation.hear(
                Speaker::Client,
                b"PUT /a HTTP/1.1\r\nExpect: 100-continue\r\n\r\n",
                true,
            );
            for piece in [&interim[..at], &interim[at..], b"HTTP/1.1 200 OK\r\n\r\n"] {
                assert_eq!(conversation.pending.len(), 1, "{at}");
                conversation.hear(Speaker::Server, piece, true);
            }
        }
    }

    #[test]
    fn the_log_has_outcomes_but_no_logins() {
        let mut conversation = logged_conversation();
        for (request, reply) in [
            ("*2\r\n$4\r\nAUTH\r\n$6\r\nsecret\r\n", "+OK\r\n"),
            ("*2\r\n$4\r\nINCR\r\n$3\r\nn:7\r\n", "-ERR\r\n"),
            ("*2\r\n$3\r\nGET\r\n$3\r\nn:7\r\n", ""),
        ] {
            conversation.hear(Speaker::Client, request.as_bytes(), true);
            conversation.hear(Speaker::Server, reply.as_bytes(), true);
        }
        let (log, _) = conversation.observer.take_log();
        let entries = log
            .iter()
            .map(|entry| (&*entry.name, entry.answered.is_some(), entry.is_error));
        assert_eq!(
            Vec::from_iter(entries),
            [("INCR n:*", true, true), ("GET n:*", false, false)]
        );
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_login_of_a_new_connection_on_the_struck_link_may_fall_silent() {
        let observer = Arc::<RequestObserver>::default();
        let connect = |node: &str| {
            let site = Site {
                from: Some(CLIENTS.into()),
                node: node.into(),
            };
            Conversation::new(&observer, site, logged_conversation().server)
        };
        let exchange = |conversation: &mut Conversation, command: &str| {
            let request = format!("*2\r\n$4\r\n{command}\r\n$1\r\nx\r\n");
            conversation.hear(Speaker::Client, request.as_bytes(), true);
            conversation.hear(Speaker::Server, b"+OK\r\n", true)
        };
        observer.observe();
        let mut old = connect("db");
        exchange(&mut old, "AUTH");
        let request = "*2\r\n$4\r\nINCR\r\n$1\r\nx\r\n";
        let lost = hear_in_trap(&mut connect("db"), Speaker::Client, request, "INCR").await;
        tokio::time::advance(std::time::Duration::from_secs(1)).await;
        for (command, is_authentication) in [("AUTH", true), ("PING", false)] {
            let mut trap = observer.logins.arm(&lost.held, 0).unwrap();
            assert!(exchange(&mut old, "PING").is_none());
            assert!(exchange(&mut connect("cache"), command).is_none());
            assert!(exchange(&mut connect("db"), command).is_some());
            assert_eq!(
                trap.try_recv().unwrap().is_authentication,
                is_authentication
            );
        }
    }

    /// Passes bytes while a trap is set for `pattern`, and returns what it caught.
    async fn hear_in_trap(
        conversation: &mut Conversation,
        speaker: Speaker,
        bytes: &str,
        pattern: &str,
    ) -> Hit<HeldMessage> {
        let observer = Arc::clone(&conversation.observer);
        observer.observe();
        let scope = TrapScope {
            fault: "test",
            sites: vec![conversation.site.clone()],
            filter: PointFilter {
                actions: vec![pattern.into()],
                paths: Vec::new(),
                moments: &[Moment::Before, Moment::After],
            },
            is_preferred: |_| true,
            head_start: 0,
        };
        let hear = async { conversation.hear(speaker, bytes.as_bytes(), true).is_some() };
        let (hit, is_held) = tokio::join!(observer.table.await_any_point(&scope), hear);
        assert!(is_held);
        hit.unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn a_hit_describes_no_secret_or_token() {
        for (request, text) in [
            ("GET /s/9f3a77 HTTP/1.1\r\n\r\n", "GET /s/*"),
            ("GET /s/open-7 HTTP/1.1\r\n\r\n", "GET /s/***"),
            ("*2\r\n$3\r\nGET\r\n$8\r\ns:9f3a77\r\n", "GET s:*"),
        ] {
            let mut conversation = logged_conversation();
            conversation
                .observer
                .set_mask(|text| text.replace("open-7", "***"));
            let hit = hear_in_trap(&mut conversation, Speaker::Client, request, "*").await;
            assert_eq!(hit.occurrence.text, text);
            assert_eq!(hit.occurrence.name, format!("before {text}"));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_earlier_reply_does_not_answer_held_requests() {
        let mut conversation = logged_conversation();
        let delete = |key: &str| format!("*2\r\n$3\r\nDEL\r\n$1\r\n{key}\r\n");
        conversation.hear(Speaker::Client, delete("x").as_bytes(), true);
        let pipeline = delete("y") + &delete("z");
        let held = hear_in_trap(&mut conversation, Speaker::Client, &pipeline, "DEL z")
            .await
            .held;
        held.annotate("held".into());
        conversation.hear(Speaker::Server, b":1\r\n", true);
        conversation.resume(Speaker::Client);
        let (log, _) = conversation.observer.take_log();
        assert!(log.len() == 3 && log[0].answered.is_some() && log[0].released.is_none());
        for entry in &log[1..] {
            assert!(entry.answered.is_none() && entry.released.is_some() && entry.fault.is_some());
        }
        hear_in_trap(&mut conversation, Speaker::Server, ":1\r\n", "DEL y").await;
    }

    #[tokio::test(start_paused = true)]
    async fn only_whole_http_messages_are_forged_or_repeated() {
        let mut conversation = logged_conversation();
        conversation.observer.observe();
        let get = "GET / HTTP/1.1\r\n\r\n";
        let put = "PUT / HTTP/1.1\r\nContent-Length: 2\r\n\r\na";
        let ok = "HTTP/1.1 200 OK\r\n\r\n";
        for (pieces, reply, repeated) in [
            (vec![put], ok, None),
            (vec!["b", get], ok, Some(get)),
            (vec![get], "the rest of a body", Some(get)),
        ] {
            for piece in pieces {
                conversation.hear(Speaker::Client, piece.as_bytes(), true);
            }
            let held = hear_in_trap(&mut conversation, Speaker::Server, reply, "*")
                .await
                .held;
            assert_eq!(held.begins_response, reply == ok);
            let bytes = held.repeatable.map(|(_, bytes)| bytes);
            assert_eq!(bytes.as_deref(), repeated.map(str::as_bytes));
        }
    }
}
