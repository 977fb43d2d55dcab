//! The switchboard's two threads: one reads and writes the pipes of the node processes, and the
//! other delivers delayed messages when they are due.
//!
//! Standard input and output of a node are named pipes. So the cluster can start, pause and kill
//! the node's own process, with nothing in between.

use std::fs::{File, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use nix::sys::stat::Mode;
use tokio::io::AsyncWriteExt as _;
use tokio::net::unix::pipe;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;
use tokio::time::{Instant, MissedTickBehavior, interval};
use tribunal_results::NodeId;

use super::board::{EndpointIndex, Switchboard};
use super::envelope::{LINE_BYTES_MAX, ProtocolError};
use crate::target::lock_mutex;

/// The interval of the services' periodic work.
const TICK: Duration = Duration::from_millis(10);

pub(super) struct SharedSwitchboard {
    board: Mutex<Switchboard>,
    /// Notified when a newly delayed message is due earlier than all other delayed messages.
    timer_wakeup: Condvar,
    /// Whether the threads must end.
    is_closed: Mutex<bool>,
}

impl SharedSwitchboard {
    /// Locks the switchboard. The lock must not be held while anything is awaited.
    pub(super) fn lock_board(&self) -> MutexGuard<'_, Switchboard> {
        lock_mutex(&self.board)
    }

    /// Runs `action` on the locked switchboard. Wakes the timer thread if the next message is now
    /// due earlier.
    pub(super) fn with_board<T>(&self, action: impl FnOnce(&mut Switchboard) -> T) -> T {
        let mut board = self.lock_board();
        let before = board.next_due_time();
        let result = action(&mut board);
        let after = board.next_due_time();
        drop(board);
        if after.is_some_and(|after| before.is_none_or(|before| after < before)) {
            self.timer_wakeup.notify_one();
        }
        result
    }

    /// Splits a chunk of a node's output into lines, and routes each complete line as a message.
    pub(super) fn route_output(&self, node: EndpointIndex, lines: &mut LineSplitter, bytes: &[u8]) {
        self.with_board(|board| {
            lines.feed(bytes, |number, line| match line {
                Ok(line) => board.route_output_line(node, number, line),
                Err(error) => board.log_protocol_error(node, number, &error),
            });
        });
    }

    /// Records that this incarnation of a node has closed its pipes.
    pub(super) fn mark_exited(&self, node: EndpointIndex, incarnation: u64) {
        // A task of an older incarnation must not disconnect the process that replaced it.
        if let Some(input) = self
            .lock_board()
            .node_input_mut(node)
            .filter(|input| input.incarnation == incarnation)
        {
            input.incarnation = 0;
            input.bytes = Vec::new();
            input.wake.notify_one();
        }
    }

    /// Delivers delayed messages when they are due, until shutdown.
    fn run_delivery_loop(&self) {
        let mut board = self.lock_board();
        while !*lock_mutex(&self.is_closed) {
            let wait = match board.deliver_due_messages() {
                Some(due) => due.saturating_duration_since(Instant::now()),
                None => Duration::from_secs(1),
            };
            // Waiting releases the switchboard's lock atomically, so a message that becomes due
            // earlier cannot be missed.
            let woken = self.timer_wakeup.wait_timeout(board, wait);
            board = woken.unwrap_or_else(PoisonError::into_inner).0;
        }
    }
}

/// The switchboard's threads, which exit when this is dropped.
pub(super) struct SwitchboardThreads {
    pub(super) shared: Arc<SharedSwitchboard>,
    pub(super) handle: Handle,
    nodes: Vec<NodeId>,
    _shutdown: oneshot::Sender<()>,
}

impl SwitchboardThreads {
    pub(super) fn start(board: Switchboard, nodes: Vec<NodeId>) -> io::Result<Self> {
        let shared = Arc::new(SharedSwitchboard {
            board: Mutex::new(board),
            timer_wakeup: Condvar::new(),
            is_closed: Mutex::new(false),
        });
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let (shutdown, on_shutdown) = oneshot::channel::<()>();
        let (handle, ticking) = (runtime.handle().clone(), Arc::clone(&shared));
        std::thread::Builder::new()
            .name("router".into())
            .spawn(move || {
                runtime.block_on(async {
                    tokio::select! {
                        _ = on_shutdown => {}
                        () = run_tick_loop(&ticking) => {}
                    }
                });
            })?;
        let waiting = Arc::clone(&shared);
        std::thread::Builder::new()
            .name("router-timer".into())
            .spawn(move || waiting.run_delivery_loop())?;
        Ok(Self {
            shared,
            handle,
            nodes,
            _shutdown: shutdown,
        })
    }

    pub(super) fn nodes(&self) -> Vec<NodeId> {
        self.nodes.clone()
    }

    /// Connects the pipes of a new process of a node.
    pub(super) fn connect_pipes(&self, node: EndpointIndex, ends: PipeEnds, incarnation: u64) {
        if let Some(input) = self.shared.lock_board().node_input_mut(node) {
            // Wake the previous incarnation's writer, so that it notices the change and exits.
            input.wake.notify_one();
            *input = super::board::NodeInput {
                incarnation,
                ..Default::default()
            };
        }
        let PipeEnds { to, from } = ends;
        let shared = || Arc::clone(&self.shared);
        self.handle
            .spawn(write_node_input(shared(), node, incarnation, to));
        self.handle
            .spawn(read_node_output(shared(), node, incarnation, from));
    }
}

impl Drop for SwitchboardThreads {
    fn drop(&mut self) {
        *lock_mutex(&self.shared.is_closed) = true;
        self.shared.timer_wakeup.notify_one();
    }
}

async fn run_tick_loop(shared: &SharedSwitchboard) {
    let mut ticks = interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        shared.lock_board().tick_services();
    }
}

/// The size of the read buffer, in bytes.
const CHUNK_BYTES: usize = 64 << 10;

/// The named pipes for the standard input and output of one node process. This value must be kept
/// until the process has opened them, since dropping it unlinks them.
#[derive(Debug)]
pub(super) struct NodePipes {
    /// The paths at which the process opens them.
    pub(super) stdin: PathBuf,
    pub(super) stdout: PathBuf,
    /// Keeps both ends of each pipe open, so that no reader sees end-of-file before the process
    /// starts.
    _held: [File; 2],
}

/// The controller's ends of the pipes.
#[derive(Debug)]
pub(super) struct PipeEnds {
    pub(super) to: pipe::Sender,
    pub(super) from: pipe::Receiver,
}

/// Creates the pipes of a process in a directory. Must be called within a Tokio runtime.
pub(super) fn create_pipes(folder: &Path) -> io::Result<(NodePipes, PipeEnds)> {
    let [stdin, stdout] = ["stdin.pipe", "stdout.pipe"].map(|name| folder.join(name));
    for path in [&stdin, &stdout] {
        match std::fs::remove_file(path) {
            Err(e) if e.kind() != io::ErrorKind::NotFound => return Err(e),
            _ => nix::unistd::mkfifo(path, Mode::S_IRUSR | Mode::S_IWUSR)?,
        }
    }
    let hold = |path| OpenOptions::new().read(true).write(true).open(path);
    let held = [hold(&stdin)?, hold(&stdout)?];
    let ends = PipeEnds {
        to: pipe::OpenOptions::new().open_sender(&stdin)?,
        from: pipe::OpenOptions::new().open_receiver(&stdout)?,
    };
    let pipes = NodePipes {
        stdin,
        stdout,
        _held: held,
    };
    Ok((pipes, ends))
}

/// Unlinks the pipes: the process has opened them, or never will.
impl Drop for NodePipes {
    fn drop(&mut self) {
        for path in [&self.stdin, &self.stdout] {
            let _removed = std::fs::remove_file(path);
        }
    }
}

/// Writes the queued input to a process, until it stops reading or is replaced.
pub(super) async fn write_node_input(
    shared: Arc<SharedSwitchboard>,
    node: EndpointIndex,
    incarnation: u64,
    mut to: pipe::Sender,
) {
    let mut bytes = Vec::new();
    let Some(wake) = shared
        .lock_board()
        .node_input_mut(node)
        .map(|input| Arc::clone(&input.wake))
    else {
        return;
    };
    loop {
        bytes.clear();
        // Swap the buffers, so that the lock is not held while writing.
        match shared.lock_board().node_input_mut(node) {
            Some(input) if input.incarnation == incarnation => {
                std::mem::swap(&mut input.bytes, &mut bytes)
            }
            _ => return,
        }
        if bytes.is_empty() {
            wake.notified().await;
        } else if to.write_all(&bytes).await.is_err() {
            return shared.mark_exited(node, incarnation);
        }
    }
}

/// Reads the output of a process until end-of-file.
pub(super) async fn read_node_output(
    shared: Arc<SharedSwitchboard>,
    node: EndpointIndex,
    incarnation: u64,
    from: pipe::Receiver,
) {
    let mut lines = LineSplitter::default();
    let mut chunk = vec![0; CHUNK_BYTES];
    loop {
        if from.readable().await.is_err() {
            break;
        }
        match from.try_read(&mut chunk) {
            Ok(0) => break,
            Ok(n) => shared.route_output(node, &mut lines, chunk.get(..n).unwrap_or_default()),
            Err(e) if e.kind() == io::ErrorKind::WouldBlock => {}
            Err(_) => break,
        }
    }
    shared.mark_exited(node, incarnation);
}

#[derive(Debug, Default)]
pub(super) struct LineSplitter {
    partial: Vec<u8>,
    number: u64,
    /// Whether the current line has exceeded the length limit, so that the rest of the line is
    /// discarded.
    is_skipped: bool,
}

pub(super) type LineResult<'a> = Result<&'a [u8], ProtocolError>;

impl LineSplitter {
    /// Passes each complete line to `on_line`, without its newline. Lines are numbered from 1.
    pub(super) fn feed(&mut self, bytes: &[u8], mut on_line: impl FnMut(u64, LineResult<'_>)) {
        for part in bytes.split_inclusive(|byte| *byte == b'\n') {
            let Some(end) = part.strip_suffix(b"\n") else {
                self.buffer_partial_line(part);
                return;
            };
            self.number += 1;
            // Fast path: a line that lies within this chunk is not copied.
            if self.partial.is_empty() && !self.is_skipped && end.len() <= LINE_BYTES_MAX {
                on_line(self.number, Ok(end));
                continue;
            }
            self.buffer_partial_line(end);
            match std::mem::take(&mut self.is_skipped) {
                true => on_line(self.number, Err(line_too_long_error())),
                false => on_line(self.number, Ok(&self.partial)),
            }
            self.partial.clear();
        }
    }

    fn buffer_partial_line(&mut self, part: &[u8]) {
        self.is_skipped |= self.partial.len() + part.len() > LINE_BYTES_MAX;
        if self.is_skipped {
            self.partial = Vec::new();
        } else {
            self.partial.extend_from_slice(part);
        }
    }
}

fn line_too_long_error() -> ProtocolError {
    ProtocolError {
        description: format!("a line of more than {} MiB", LINE_BYTES_MAX >> 20),
        hint: "the line was dropped; send smaller messages",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split_all(parts: &[&[u8]]) -> Vec<(u64, Result<String, String>)> {
        let (mut lines, mut results) = (LineSplitter::default(), Vec::new());
        for part in parts {
            lines.feed(part, |number, line| {
                let text = line.map(|line| String::from_utf8_lossy(line).into_owned());
                results.push((number, text.map_err(|error| error.description)));
            });
        }
        results
    }

    #[test]
    fn lines_are_numbered_however_their_bytes_are_cut() {
        let ok = |n, text: &str| (n, Ok(text.to_owned()));
        assert_eq!(
            split_all(&[b"a", b"b\n\nc", b"", b"\ncut off"]),
            [ok(1, "ab"), ok(2, ""), ok(3, "c")]
        );
    }

    #[test]
    fn an_overlong_line_is_reported_and_the_next_is_read() {
        let long = vec![b'x'; LINE_BYTES_MAX];
        let results = split_all(&[&long, b"xx", b"y\nz\n"]);
        assert!(results[0].1.as_ref().unwrap_err().contains("16 MiB"));
        assert_eq!(results[1], (2, Ok("z".to_owned())));
        assert_eq!(results.len(), 2);
    }
}
