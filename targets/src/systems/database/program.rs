//! Sessions through a program, which reads one statement per line and writes one answer for each.
//!
//! A line is `{"session": 2, "sql": "select 1"}`; `"sql": null` ends the session. An answer is
//! `{"session": 2, "rows": [[1]]}` or `{"session": 2, "error": "…"}`. An error of `commit` means that
//! nothing was committed, unless the answer also has `"unknown": true`.

use std::collections::HashMap;
use std::io;
use std::path::Path;
use std::process::Stdio;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::Deserialize;
use serde_json::{Value as Json, json};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{Child, ChildStderr, ChildStdin, ChildStdout, Command};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tribunal_results::Reason;
use tribunal_results::text::{cut, non_null_text};

use crate::node::stderr::forward_line;
use crate::systems::sql::{SqlConnection, SqlRow};
use crate::target::output::{OUTPUT_MAX, PacedReader};
use crate::target::{Failure, Pending, lock_mutex, quote_start};

/// The maximum number of queued statements. Each session has at most one.
const QUEUE_MAX: usize = 1_024;
/// The maximum length of a line. One answer may contain all rows of a table.
const LINE_BYTES_MAX: u64 = 64 << 20;

#[derive(Debug, Deserialize)]
struct SqlAnswer {
    session: u64,
    rows: Option<Vec<Vec<Json>>>,
    error: Option<String>,
    #[serde(default)]
    unknown: bool,
}

/// The sessions that wait for an answer, or the reason why the program no longer answers.
type WaitingSessions = Mutex<Result<HashMap<u64, oneshot::Sender<SqlAnswer>>, String>>;

const ENDED: &str = "the database program has exited";
/// How long a program may take to close its files after its input has ended.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);

/// A running program, which is killed when this is dropped.
#[derive(Debug)]
pub(super) struct SqlProgram {
    child: Child,
    lines: mpsc::Sender<String>,
    waiting: Arc<WaitingSessions>,
    sessions: AtomicU64,
}

impl SqlProgram {
    pub(super) fn start(argv: &[String]) -> io::Result<Self> {
        let (program, args) = argv
            .split_first()
            .ok_or_else(|| io::Error::other("the database command is empty"))?;
        let mut child = Command::new(program)
            .args(args)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .process_group(0)
            .kill_on_drop(true)
            .spawn()
            .map_err(|e| {
                let hint = match Path::new(program).exists() {
                    true => format!("; if it is a SQLite file, write `sqlite:{program}`"),
                    false => String::new(),
                };
                io::Error::new(e.kind(), format!("cannot start {program}: {e}{hint}"))
            })?;
        let missing = || io::Error::other("cannot open the database program's standard streams");
        let stdin = child.stdin.take().ok_or_else(missing)?;
        let stdout = child.stdout.take().ok_or_else(missing)?;
        tokio::spawn(forward_errors(child.stderr.take().ok_or_else(missing)?));
        let (lines, queue) = mpsc::channel(QUEUE_MAX);
        let waiting: Arc<WaitingSessions> = Arc::new(Mutex::new(Ok(HashMap::new())));
        tokio::spawn(write_lines(stdin, queue));
        tokio::spawn(dispatch_responses(stdout, Arc::clone(&waiting)));
        Ok(Self {
            child,
            lines,
            waiting,
            sessions: AtomicU64::new(1),
        })
    }

    pub(super) fn has_exited(&self) -> bool {
        lock_mutex(&self.waiting).is_err()
    }

    /// Closes the program's input, and waits for it to exit.
    pub(super) async fn shut_down(self) {
        let Self {
            mut child, lines, ..
        } = self;
        drop(lines);
        // If it takes longer, it is killed.
        let _timed_out = timeout(EXIT_TIMEOUT, child.wait()).await;
    }

    pub(super) fn open_session(self: &Arc<Self>) -> ProgramSession {
        ProgramSession {
            number: self.sessions.fetch_add(1, Ordering::Relaxed),
            program: Arc::clone(self),
            is_spoiled: false,
        }
    }
}

async fn write_lines(mut stdin: ChildStdin, mut queue: mpsc::Receiver<String>) {
    while let Some(line) = queue.recv().await {
        if stdin.write_all(line.as_bytes()).await.is_err() {
            return;
        }
    }
}

/// Shows what the program prints for debugging, up to a limit. The cut is between two lines, so that it
/// leaves no part of a secret.
async fn forward_errors(stderr: ChildStderr) {
    let (mut stderr, mut line) = (BufReader::new(stderr).take(OUTPUT_MAX as u64), Vec::new());
    while let Ok(1..) = stderr.read_until(b'\n', &mut line).await {
        if stderr.limit() == 0 {
            line = b"further output of the database program is not shown".into();
        }
        forward_line(&cut::keep_head(line.trim_ascii_end(), OUTPUT_MAX));
        line.clear();
    }
    let mut rest = PacedReader::new(stderr.into_inner());
    while let Ok(Some(_)) = rest.read_chunk().await {}
}

/// Parses an answer. Lines that do not begin with a brace are other output, and are ignored.
fn parse_response_line(line: &str) -> Result<Option<SqlAnswer>, String> {
    if !line.trim_start().starts_with('{') {
        return Ok(None);
    }
    let invalid = |reason: String| {
        let start = quote_start(line, 200);
        format!("the program answered `{start}`: {reason}")
    };
    match serde_json::from_str::<SqlAnswer>(line) {
        Err(e) => Err(invalid(e.to_string())),
        Ok(answer) if answer.rows.is_none() && answer.error.is_none() => Err(invalid(
            "the response has neither `rows` nor `error`".to_owned(),
        )),
        Ok(answer) => Ok(Some(answer)),
    }
}

/// Dispatches answers to sessions. When the program exits or writes an invalid answer, all waiting
/// sessions fail.
async fn dispatch_responses(stdout: ChildStdout, waiting: Arc<WaitingSessions>) {
    let (mut stdout, mut line) = (BufReader::new(stdout).take(LINE_BYTES_MAX), String::new());
    let mut reason = ENDED.to_owned();
    while let Ok(1..) = stdout.read_line(&mut line).await {
        if stdout.limit() == 0 {
            let limit = LINE_BYTES_MAX >> 20;
            reason = format!("the database program printed a line of more than {limit} MiB");
            break;
        }
        stdout.set_limit(LINE_BYTES_MAX);
        match parse_response_line(std::mem::take(&mut line).trim_end()) {
            // Buffered lines never block, so a flood of them would hold up the clients.
            Ok(None) => tokio::task::coop::consume_budget().await,
            Ok(Some(answer)) => {
                let mut sessions = lock_mutex(&waiting);
                let sender = sessions.as_mut().ok();
                if let Some(sender) = sender.and_then(|sessions| sessions.remove(&answer.session)) {
                    // This fails if the session has stopped waiting.
                    let _delivered = sender.send(answer);
                }
            }
            Err(error) => {
                reason = error;
                break;
            }
        }
    }
    // Dropping the senders wakes every waiting session.
    *lock_mutex(&waiting) = Err(reason);
}

/// One session of the program.
#[derive(Debug)]
pub(super) struct ProgramSession {
    number: u64,
    program: Arc<SqlProgram>,
    /// Whether the session must not be reused: a transaction may still be open, and the next
    /// `commit` would commit its writes.
    is_spoiled: bool,
}

impl ProgramSession {
    async fn execute_statement(&self, statement: &str) -> Result<Vec<SqlRow>, Failure> {
        let (sender, answer) = oneshot::channel();
        match &mut *lock_mutex(&self.program.waiting) {
            Ok(waiting) => waiting.insert(self.number, sender),
            Err(reason) => return Err(Failure::not_sent(reason)),
        };
        let line = json!({ "session": self.number, "sql": statement }).to_string() + "\n";
        let sent = self.program.lines.send(line).await;
        sent.map_err(|_| Failure::not_sent(ENDED))?;
        // From here on, the program may execute the statement even if it never answers.
        let ended = |_| match &*lock_mutex(&self.program.waiting) {
            Err(reason) => Failure::lost(reason),
            Ok(_) => Failure::lost(ENDED),
        };
        let SqlAnswer {
            rows,
            error,
            unknown,
            ..
        } = answer.await.map_err(ended)?;
        match error {
            None => Ok((rows.iter().flatten())
                .map(|row| row.iter().map(non_null_text).collect())
                .collect()),
            // By the protocol, an error is definite unless the program marks it as unknown.
            Some(text) if unknown => Err(Failure::Unknown(Reason::new("unknown", text))),
            Some(text) => Err(Failure::Refused(Reason::new("refused", text))),
        }
    }
}

impl SqlConnection for ProgramSession {
    fn run<'a>(&'a mut self, statement: &'a str) -> Pending<'a, Result<Vec<SqlRow>, Failure>> {
        Box::pin(self.execute_statement(statement))
    }

    fn spoil(&mut self) {
        self.is_spoiled = true;
    }

    fn is_usable(&self) -> bool {
        !self.is_spoiled
    }
}

impl Drop for ProgramSession {
    fn drop(&mut self) {
        let line = json!({ "session": self.number, "sql": null }).to_string() + "\n";
        // If the queue is full, the program has stopped reading and will be killed anyway.
        let _full = self.program.lines.try_send(line);
    }
}

#[cfg(test)]
mod tests {
    use super::parse_response_line;

    #[test]
    fn answers_are_distinguished_from_other_output() {
        for answer in [
            r#"{"session": 1, "rows": [[1, null]]}"#,
            r#"{"session": 1, "error": "no"}"#,
        ] {
            assert_eq!(parse_response_line(answer).unwrap().unwrap().session, 1);
        }
        for printed in ["", "ready", "[1]"] {
            assert!(parse_response_line(printed).unwrap().is_none(), "{printed}");
        }
        for wrong in [
            "{'session': 1, 'rows': []}",
            r#"{"session": "1", "rows": []}"#,
            r#"{"rows": []}"#,
            r#"{"session": 1, "rows": [1, 10]}"#,
            r#"{"session": 1, "rows": [{"id": 1}]}"#,
            r#"{"session": 1, "sql": "commit"}"#,
            r#"{"session": 1, "rows""#,
        ] {
            let reason = parse_response_line(wrong).unwrap_err();
            assert!(reason.contains(wrong), "{reason}");
        }
    }
}
