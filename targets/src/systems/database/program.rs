//! Sessions by a program: it reads a statement of a session from each line, and writes an answer for each.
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
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tribunal_results::Reason;

use crate::systems::sql::{SqlConnection, SqlRow};
use crate::target::{Failure, Pending, locked};

/// Statements that wait to be written. Each session has one at most.
const WAITING_MAX: usize = 1_024;

#[derive(Debug, Deserialize)]
struct SqlAnswer {
    session: u64,
    rows: Option<Vec<Vec<Json>>>,
    error: Option<String>,
    #[serde(default)]
    unknown: bool,
}

/// The sessions that wait for an answer, or why there will be none.
type WaitingSessions = Mutex<Result<HashMap<u64, oneshot::Sender<SqlAnswer>>, String>>;

const ENDED: &str = "the program has ended";
/// How long a program may take to close its files after its last line.
const END_WITHIN: Duration = Duration::from_secs(2);

/// A running program, which is killed when this is dropped.
#[derive(Debug)]
pub(super) struct SqlProgram {
    child: Child,
    lines: mpsc::Sender<String>,
    waiting: Arc<WaitingSessions>,
    sessions: AtomicU64,
}

impl SqlProgram {
    pub(super) fn start(words: &[String]) -> io::Result<Self> {
        let (program, args) = words
            .split_first()
            .ok_or_else(|| io::Error::other("there is no program"))?;
        let mut child = Command::new(program)
            .args(args)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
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
        let missing = || io::Error::other("a pipe to the program is missing");
        let stdin = child.stdin.take().ok_or_else(missing)?;
        let stdout = child.stdout.take().ok_or_else(missing)?;
        let (lines, asked) = mpsc::channel(WAITING_MAX);
        let waiting: Arc<WaitingSessions> = Arc::new(Mutex::new(Ok(HashMap::new())));
        tokio::spawn(write_lines(stdin, asked));
        tokio::spawn(read_answers(stdout, Arc::clone(&waiting)));
        Ok(Self {
            child,
            lines,
            waiting,
            sessions: AtomicU64::new(1),
        })
    }

    pub(super) fn has_ended(&self) -> bool {
        locked(&self.waiting).is_err()
    }

    /// Lets it end by itself, as its input does.
    pub(super) async fn end(self) {
        let Self {
            mut child, lines, ..
        } = self;
        drop(lines);
        // If it takes longer, it is killed.
        let _late = timeout(END_WITHIN, child.wait()).await;
    }

    pub(super) fn open(self: &Arc<Self>) -> ProgramSession {
        ProgramSession {
            number: self.sessions.fetch_add(1, Ordering::Relaxed),
            program: Arc::clone(self),
            is_spoiled: false,
        }
    }
}

async fn write_lines(mut stdin: ChildStdin, mut asked: mpsc::Receiver<String>) {
    while let Some(line) = asked.recv().await {
        if stdin.write_all(line.as_bytes()).await.is_err() {
            return;
        }
    }
}

/// Reads an answer. Lines that do not begin with a brace are none; a program may print them.
fn answer_of(line: &str) -> Result<Option<SqlAnswer>, String> {
    if !line.trim_start().starts_with('{') {
        return Ok(None);
    }
    let wrong = |why: String| {
        let start: String = line.chars().take(200).collect();
        format!("the program answered `{start}`: {why}")
    };
    match serde_json::from_str::<SqlAnswer>(line) {
        Err(e) => Err(wrong(e.to_string())),
        Ok(answer) if answer.rows.is_none() && answer.error.is_none() => {
            Err(wrong("it has neither `rows` nor `error`".to_owned()))
        }
        Ok(answer) => Ok(Some(answer)),
    }
}

/// Hands the answers out. When the program ends, or writes nonsense, all that wait learn it.
async fn read_answers(stdout: ChildStdout, waiting: Arc<WaitingSessions>) {
    let mut lines = BufReader::new(stdout).lines();
    let mut why = ENDED.to_owned();
    while let Ok(Some(line)) = lines.next_line().await {
        match answer_of(&line) {
            Ok(None) => {}
            Ok(Some(answer)) => {
                let mut all = locked(&waiting);
                let sender = all.as_mut().ok();
                if let Some(sender) = sender.and_then(|all| all.remove(&answer.session)) {
                    // This fails if nobody waits any more.
                    let _gone = sender.send(answer);
                }
            }
            Err(wrong) => {
                why = wrong;
                break;
            }
        }
    }
    *locked(&waiting) = Err(why);
}

/// One session of the program.
#[derive(Debug)]
pub(super) struct ProgramSession {
    number: u64,
    program: Arc<SqlProgram>,
    /// A transaction may still be open, which the next one would commit.
    is_spoiled: bool,
}

impl ProgramSession {
    async fn ask(&self, statement: &str) -> Result<Vec<SqlRow>, Failure> {
        let (sender, answer) = oneshot::channel();
        match &mut *locked(&self.program.waiting) {
            Ok(waiting) => waiting.insert(self.number, sender),
            Err(why) => return Err(Failure::not_sent(why)),
        };
        let line = json!({ "session": self.number, "sql": statement }).to_string() + "\n";
        let sent = self.program.lines.send(line).await;
        sent.map_err(|_| Failure::not_sent(ENDED))?;
        let ended = |_| match &*locked(&self.program.waiting) {
            Err(why) => Failure::lost(why),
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
                .map(|row| row.iter().map(cell).collect())
                .collect()),
            Some(text) if unknown => Err(Failure::Unknown(Reason::new("unknown", text))),
            Some(text) => Err(Failure::Refused(Reason::new("refused", text))),
        }
    }
}

/// A cell as text, as the protocols of servers give it.
fn cell(value: &Json) -> Option<String> {
    match value {
        Json::Null => None,
        Json::String(text) => Some(text.clone()),
        other => Some(other.to_string()),
    }
}

impl SqlConnection for ProgramSession {
    fn run<'a>(&'a mut self, statement: &'a str) -> Pending<'a, Result<Vec<SqlRow>, Failure>> {
        Box::pin(self.ask(statement))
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
        // A program that does not read any more is killed soon.
        let _full = self.program.lines.try_send(line);
    }
}

#[cfg(test)]
mod tests {
    use super::answer_of;

    #[test]
    fn an_answer_is_told_from_what_a_program_prints() {
        for answer in [
            r#"{"session": 1, "rows": [[1, null]]}"#,
            r#"{"session": 1, "error": "no"}"#,
        ] {
            assert_eq!(answer_of(answer).unwrap().unwrap().session, 1);
        }
        for printed in ["", "ready", "[1]"] {
            assert!(answer_of(printed).unwrap().is_none(), "{printed}");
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
            let why = answer_of(wrong).unwrap_err();
            assert!(why.contains(wrong), "{why}");
        }
    }
}
