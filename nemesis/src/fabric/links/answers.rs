//! Notices that a node answers on a connection while it is supposed to be killed or paused.
//!
//! Bytes alone prove nothing, because the kernel still sends what the node wrote earlier. So a connection
//! that stays busy has this backlog measured, and only bytes beyond it count.

use std::fs::File;
use std::io::BufReader;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;

use procfs_core::net::TcpNetEntries;
use procfs_core::{ExplicitSystemInfo, FromBufReadSI as _};

/// The outages of a link's sender, and what it has answered during them.
#[derive(Debug, Default)]
pub(crate) struct SenderOutages {
    /// Counts the beginnings and the ends, so it is odd during an outage.
    changes: AtomicU64,
    answers: AtomicU64,
    /// The directory in `/proc` with the socket tables of the sender's network namespace.
    tables: OnceLock<PathBuf>,
}

/// The bytes in the kernel's queues of a socket.
pub(crate) struct SocketQueues {
    pub(crate) unacknowledged: usize,
    pub(crate) unread: usize,
}

impl SenderOutages {
    pub(crate) fn set_down(&self, is_down: bool, tables: &Path) {
        self.tables.get_or_init(|| tables.to_owned());
        let change = |count: u64| ((count % 2 == 1) != is_down).then_some(count + 1);
        let _unchanged = self.changes.try_update(SeqCst, SeqCst, change);
    }

    pub(crate) fn answers(&self) -> u64 {
        self.answers.load(SeqCst)
    }

    pub(crate) fn is_down(&self) -> bool {
        self.current().is_some()
    }

    fn current(&self) -> Option<u64> {
        Some(self.changes.load(SeqCst)).filter(|count| count % 2 == 1)
    }

    /// An upper bound on the queues of the socket with these ports, if the sender's network has one.
    pub(crate) fn read_queues(&self, local: u16, remote: u16) -> Option<SocketQueues> {
        // Parsing needs only the byte order.
        let system = ExplicitSystemInfo {
            boot_time_secs: 0,
            ticks_per_second: 0,
            page_size: 0,
            is_little_endian: cfg!(target_endian = "little"),
        };
        let tables = ["tcp", "tcp6"].into_iter().filter_map(|name| {
            let table = File::open(self.tables.get()?.join(name)).ok()?;
            TcpNetEntries::from_buf_read(BufReader::new(table), &system).ok()
        });
        let mut sockets = Vec::from_iter(tables.flat_map(|table| table.0));
        sockets.retain(|it| (it.local_address.port(), it.remote_address.port()) == (local, remote));
        Some(SocketQueues {
            unacknowledged: sockets.iter().map(|it| it.tx_queue as usize).max()?,
            unread: sockets.iter().map(|it| it.rx_queue as usize).max()?,
        })
    }
}

/// Follows one connection to a node.
#[derive(Debug, Default)]
pub(crate) struct AnswerDetector {
    /// The outage to which the other fields refer.
    outage: Option<u64>,
    has_request: bool,
    replies: u64,
    /// How many more bytes the node may have written before the outage, once that is known.
    backlog: Option<usize>,
}

impl AnswerDetector {
    /// Must be called before the node can accept the connection.
    pub(crate) fn new(node: &SenderOutages) -> Self {
        Self {
            outage: node.current(),
            has_request: true,
            replies: 0,
            backlog: Some(0),
        }
    }

    /// Starts afresh if the outage has changed. Returns whether the node is down.
    fn follow_outage(&mut self, node: &SenderOutages) -> bool {
        let outage = node.current();
        if outage != self.outage {
            *self = Self {
                outage,
                ..Self::default()
            };
        }
        outage.is_some()
    }

    pub(crate) fn record_request(&mut self, node: &SenderOutages) {
        self.has_request = self.follow_outage(node);
    }

    /// Notes `length` new bytes from the node. `measure_backlog` bounds what it has written beyond them.
    pub(crate) fn record_reply(
        &mut self,
        node: &SenderOutages,
        length: usize,
        measure_backlog: impl FnOnce() -> Option<usize>,
    ) {
        if !self.follow_outage(node) {
            return;
        }
        let is_answer = std::mem::take(&mut self.has_request);
        if let Some(backlog) = &mut self.backlog {
            node.answers
                .fetch_add((is_answer && length > *backlog).into(), SeqCst);
            *backlog = backlog.saturating_sub(length);
        } else if is_answer {
            self.replies += 1;
            // Measuring blocks the fabric for milliseconds, and one reply in flight is common.
            if self.replies > 1 && self.replies.is_power_of_two() {
                self.backlog = measure_backlog();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_answers_that_no_backlog_explains_count() {
        // `[` and `]` enclose an outage, `c` connects, `?` is a request, and `!` one byte from the node.
        for (events, backlog, expected) in [
            ("c?!?!?!?!", Some(0), 0),
            ("c[?!?!?!?!]", Some(0), 2),
            ("c[?!?!?!?!]", Some(1), 1),
            ("c[?!?!?!?!]", Some(2), 0),
            ("c[?!?!?!?!]", None, 0),
            ("c[?!?!][?!?!]", Some(0), 0),
            ("[c?!!]", None, 1),
            ("[c?]!", Some(0), 0),
            ("[c?][?!]", Some(0), 0),
        ] {
            let (node, mut detector) = (SenderOutages::default(), AnswerDetector::default());
            for event in events.chars() {
                match event {
                    '[' | ']' => node.set_down(event == '[', Path::new("/proc/net")),
                    'c' => detector = AnswerDetector::new(&node),
                    '?' => detector.record_request(&node),
                    _ => detector.record_reply(&node, 1, || backlog),
                }
            }
            assert_eq!(node.answers(), expected, "{events} {backlog:?}");
        }
    }

    #[test]
    fn the_queues_of_both_ends_cover_all_unread_bytes() {
        use std::io::Write as _;

        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let server = listener.local_addr().unwrap();
        let _client = std::net::TcpStream::connect(server).unwrap();
        let (mut sender, client) = listener.accept().unwrap();
        sender.set_nonblocking(true).unwrap();
        let written: usize = std::iter::from_fn(|| sender.write(&[0; 50_000]).ok()).sum();
        let node = SenderOutages::default();
        node.set_down(true, Path::new("/proc/net"));
        // The kernel may skip a row while other tests change the table.
        let read = |local, remote| {
            (0..10)
                .find_map(|_| node.read_queues(local, remote))
                .unwrap()
        };
        let unacknowledged = read(server.port(), client.port()).unacknowledged;
        let unread = read(client.port(), server.port()).unread;
        assert!(
            unread < written && (written..=written + unread).contains(&(unacknowledged + unread))
        );
    }
}
