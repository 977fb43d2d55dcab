//! The threads behind the switchboard: one serves the pipes of the processes, one waits for the
//! next delayed message.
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
use crate::target::locked;

/// The interval of the services' periodic work.
const TICK: Duration = Duration::from_millis(10);

pub(super) struct SharedSwitchboard {
    board: Mutex<Switchboard>,
    /// Notified when a message is due earlier than all others.
    earlier: Condvar,
    /// Whether the threads must end.
    is_closed: Mutex<bool>,
}

impl SharedSwitchboard {
    /// Locks the switchboard. The lock must not be held while anything is awaited.
    pub(super) fn board(&self) -> MutexGuard<'_, Switchboard> {
        locked(&self.board)
    }

    /// Uses the switchboard, and wakes the timer thread if a message is then due earlier.
    pub(super) fn with<T>(&self, act: impl FnOnce(&mut Switchboard) -> T) -> T {
        let mut board = self.board();
        let before = board.next_due();
        let done = act(&mut board);
        let after = board.next_due();
        drop(board);
        if after.is_some_and(|after| before.is_none_or(|before| after < before)) {
            self.earlier.notify_one();
        }
        done
    }

    /// Handles output of a node's process.
    pub(super) fn heard(&self, node: EndpointIndex, lines: &mut LineSplitter, bytes: &[u8]) {
        self.with(|board| {
            lines.take(bytes, |number, line| match line {
                Ok(line) => board.heard(node, number, line),
                Err(wrong) => board.log_protocol_error(node, number, &wrong),
            });
        });
    }

    /// Records that this process of a node no longer reads or prints.
    pub(super) fn ended(&self, node: EndpointIndex, life: u64) {
        if let Some(inlet) = self.board().inlet(node).filter(|inlet| inlet.life == life) {
            inlet.life = 0;
            inlet.bytes = Vec::new();
            inlet.wake.notify_one();
        }
    }

    /// Delivers messages when they are due, until the threads must end.
    fn wait_and_deliver(&self) {
        let mut board = self.board();
        while !*locked(&self.is_closed) {
            let wait = match board.deliver_due() {
                Some(due) => due.saturating_duration_since(Instant::now()),
                None => Duration::from_secs(1),
            };
            let woken = self.earlier.wait_timeout(board, wait);
            board = woken.unwrap_or_else(PoisonError::into_inner).0;
        }
    }
}

/// The threads, which end when this is dropped.
pub(super) struct SwitchboardThreads {
    pub(super) shared: Arc<SharedSwitchboard>,
    pub(super) handle: Handle,
    nodes: Vec<NodeId>,
    _over: oneshot::Sender<()>,
}

impl SwitchboardThreads {
    pub(super) fn start(board: Switchboard, nodes: Vec<NodeId>) -> io::Result<Self> {
        let shared = Arc::new(SharedSwitchboard {
            board: Mutex::new(board),
            earlier: Condvar::new(),
            is_closed: Mutex::new(false),
        });
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let (over, ended) = oneshot::channel::<()>();
        let (handle, ticking) = (runtime.handle().clone(), Arc::clone(&shared));
        std::thread::Builder::new()
            .name("router".into())
            .spawn(move || {
                runtime.block_on(async {
                    tokio::select! {
                        _ = ended => {}
                        () = tick(&ticking) => {}
                    }
                });
            })?;
        let waiting = Arc::clone(&shared);
        std::thread::Builder::new()
            .name("router-timer".into())
            .spawn(move || waiting.wait_and_deliver())?;
        Ok(Self {
            shared,
            handle,
            nodes,
            _over: over,
        })
    }

    pub(super) fn nodes(&self) -> Vec<NodeId> {
        self.nodes.clone()
    }

    /// Connects the pipes of a new process of a node. `life` is the number of the process.
    pub(super) fn connect(&self, node: EndpointIndex, ends: PipeEnds, life: u64) {
        if let Some(inlet) = self.shared.board().inlet(node) {
            inlet.wake.notify_one();
            *inlet = super::board::NodeInput {
                life,
                ..Default::default()
            };
        }
        let PipeEnds { to, from } = ends;
        let shared = || Arc::clone(&self.shared);
        self.handle.spawn(write(shared(), node, life, to));
        self.handle.spawn(read(shared(), node, life, from));
    }
}

impl Drop for SwitchboardThreads {
    fn drop(&mut self) {
        *locked(&self.shared.is_closed) = true;
        self.shared.earlier.notify_one();
    }
}

async fn tick(shared: &SharedSwitchboard) {
    let mut ticks = interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        shared.board().tick();
    }
}

/// The most that is read at once, in bytes.
const CHUNK_BYTES: usize = 64 << 10;

/// The pipes of one process, until it has opened them.
#[derive(Debug)]
pub(super) struct NodePipes {
    /// The paths at which the process opens them.
    pub(super) stdin: PathBuf,
    pub(super) stdout: PathBuf,
    /// Both ends of each pipe, so that no reader sees an end before the process has begun.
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

/// Removes the names of the pipes: the process has opened them, or never will.
impl Drop for NodePipes {
    fn drop(&mut self) {
        for path in [&self.stdin, &self.stdout] {
            let _gone = std::fs::remove_file(path);
        }
    }
}

/// Writes the waiting input to a process, until it no longer reads or was replaced.
pub(super) async fn write(
    shared: Arc<SharedSwitchboard>,
    node: EndpointIndex,
    life: u64,
    mut to: pipe::Sender,
) {
    let mut bytes = Vec::new();
    let Some(wake) = shared
        .board()
        .inlet(node)
        .map(|inlet| Arc::clone(&inlet.wake))
    else {
        return;
    };
    loop {
        bytes.clear();
        match shared.board().inlet(node) {
            Some(inlet) if inlet.life == life => std::mem::swap(&mut inlet.bytes, &mut bytes),
            _ => return,
        }
        if bytes.is_empty() {
            wake.notified().await;
        } else if to.write_all(&bytes).await.is_err() {
            return shared.ended(node, life);
        }
    }
}

/// Reads the output of a process, until its end.
pub(super) async fn read(
    shared: Arc<SharedSwitchboard>,
    node: EndpointIndex,
    life: u64,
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
            Ok(n) => shared.heard(node, &mut lines, chunk.get(..n).unwrap_or_default()),
            Err(e) if e.kind() == io::ErrorKind::WouldBlock => {}
            Err(_) => break,
        }
    }
    shared.ended(node, life);
}

#[derive(Debug, Default)]
pub(super) struct LineSplitter {
    begun: Vec<u8>,
    number: u64,
    /// Whether the current line is too long, so that its rest is dropped.
    is_skipped: bool,
}

pub(super) type LineResult<'a> = Result<&'a [u8], ProtocolError>;

impl LineSplitter {
    /// Passes every complete line to `each`, without its end, and with its number from 1.
    pub(super) fn take(&mut self, bytes: &[u8], mut each: impl FnMut(u64, LineResult<'_>)) {
        for part in bytes.split_inclusive(|byte| *byte == b'\n') {
            let Some(end) = part.strip_suffix(b"\n") else {
                self.keep(part);
                return;
            };
            self.number += 1;
            if self.begun.is_empty() && !self.is_skipped && end.len() <= LINE_BYTES_MAX {
                each(self.number, Ok(end));
                continue;
            }
            self.keep(end);
            match std::mem::take(&mut self.is_skipped) {
                true => each(self.number, Err(too_long())),
                false => each(self.number, Ok(&self.begun)),
            }
            self.begun.clear();
        }
    }

    fn keep(&mut self, part: &[u8]) {
        self.is_skipped |= self.begun.len() + part.len() > LINE_BYTES_MAX;
        if self.is_skipped {
            self.begun = Vec::new();
        } else {
            self.begun.extend_from_slice(part);
        }
    }
}

fn too_long() -> ProtocolError {
    ProtocolError {
        what: format!("a line of more than {} MiB", LINE_BYTES_MAX >> 20),
        hint: "nothing of it was kept; say less at once",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all(parts: &[&[u8]]) -> Vec<(u64, Result<String, String>)> {
        let (mut lines, mut heard) = (LineSplitter::default(), Vec::new());
        for part in parts {
            lines.take(part, |number, line| {
                let text = line.map(|line| String::from_utf8_lossy(line).into_owned());
                heard.push((number, text.map_err(|wrong| wrong.what)));
            });
        }
        heard
    }

    #[test]
    fn lines_are_numbered_however_their_bytes_are_cut() {
        let ok = |n, text: &str| (n, Ok(text.to_owned()));
        assert_eq!(
            all(&[b"a", b"b\n\nc", b"", b"\ncut off"]),
            [ok(1, "ab"), ok(2, ""), ok(3, "c")]
        );
    }

    #[test]
    fn a_line_that_is_too_long_is_told_and_the_next_is_heard() {
        let long = vec![b'x'; LINE_BYTES_MAX];
        let heard = all(&[&long, b"xx", b"y\nz\n"]);
        assert!(heard[0].1.as_ref().unwrap_err().contains("16 MiB"));
        assert_eq!(heard[1], (2, Ok("z".to_owned())));
        assert_eq!(heard.len(), 2);
    }
}
