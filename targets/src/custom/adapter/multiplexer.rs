//! Lets several requests to one program be outstanding, and matches its answers to them by their ids.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use serde_json::Value as Json;
use tokio::io::AsyncWriteExt as _;
use tokio::process::{ChildStdin, ChildStdout};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;

use crate::node::wire::{LineReader, NextLine};
use crate::target::lock_mutex;

/// The most requests that wait for a program which does not read them.
const QUEUED_MAX: usize = 4096;

/// Why a request got no answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum NoAnswer {
    /// The program has closed its output, or does not read its input.
    Ended,
    TooLong,
    /// The program wrote this line, which answers no request.
    Stray(String),
}

#[derive(Debug, Default)]
struct Requests {
    last_id: u64,
    outstanding: BTreeMap<u64, oneshot::Sender<Result<Json, NoAnswer>>>,
    /// Why no further request can be answered.
    end: Option<NoAnswer>,
}

impl Requests {
    fn fail_outstanding(&mut self, cause: &NoAnswer) {
        for sender in std::mem::take(&mut self.outstanding).into_values() {
            let _given_up = sender.send(Err(cause.clone()));
        }
    }
}

#[derive(Debug)]
pub(crate) struct Multiplexer {
    requests: Arc<Mutex<Requests>>,
    queue: mpsc::Sender<String>,
    _tasks: JoinSet<()>,
}

impl Multiplexer {
    /// Ids continue after `last_id`. `log` gets the lines that are no answers. Without it, such a line is the end.
    pub(crate) fn start(
        (mut stdin, lines): (ChildStdin, LineReader<ChildStdout>),
        last_id: u64,
        log: Option<fn(&str)>,
    ) -> Self {
        let requests = Arc::new(Mutex::new(Requests {
            last_id,
            ..Requests::default()
        }));
        let (queue, mut queued) = mpsc::channel::<String>(QUEUED_MAX);
        let mut tasks = JoinSet::new();
        tasks.spawn(read_answers(lines, Arc::clone(&requests), log));
        // A caller that gives up must not leave half a line in the pipe.
        tasks.spawn(async move {
            while let Some(line) = queued.recv().await {
                // If the program has exited, the reader notices.
                let _ = stdin.write_all(line.as_bytes()).await;
            }
        });
        Self {
            requests,
            queue,
            _tasks: tasks,
        }
    }

    /// Gives a request the next id, and sends it whether or not its answer is awaited.
    pub(crate) fn send(
        &self,
        request: &mut Json,
    ) -> impl Future<Output = Result<Json, NoAnswer>> + use<> {
        let (sender, receiver) = oneshot::channel();
        let requests = &mut *lock_mutex(&self.requests);
        requests.last_id += 1;
        if let Json::Object(fields) = request {
            fields.insert("id".into(), requests.last_id.into());
        }
        if let Some(cause) = &requests.end {
            let _ = sender.send(Err(cause.clone()));
        } else if self.queue.try_send(format!("{request}\n")).is_ok() {
            requests.outstanding.insert(requests.last_id, sender);
        }
        async { receiver.await.unwrap_or(Err(NoAnswer::Ended)) }
    }

    /// How many outstanding requests nobody waits for.
    pub(crate) fn count_abandoned(&self) -> usize {
        let requests = lock_mutex(&self.requests);
        let senders = requests.outstanding.values();
        senders.filter(|it| it.is_closed()).count()
    }
}

async fn read_answers(
    mut lines: LineReader<ChildStdout>,
    requests: Arc<Mutex<Requests>>,
    log: Option<fn(&str)>,
) {
    let end = loop {
        let line = match lines.next().await {
            Ok(NextLine::Whole(line)) => line,
            Ok(NextLine::TooLong) if log.is_some() => {
                lock_mutex(&requests).fail_outstanding(&NoAnswer::TooLong);
                continue;
            }
            Ok(NextLine::TooLong) => break NoAnswer::TooLong,
            Ok(NextLine::End) | Err(_) => break NoAnswer::Ended,
        };
        let answer: Json = serde_json::from_slice(line).unwrap_or_default();
        let id = answer["id"].as_u64();
        let sender = id.and_then(|id| lock_mutex(&requests).outstanding.remove(&id));
        let text = || String::from_utf8_lossy(line.trim_ascii_end()).into_owned();
        match (sender, log) {
            (Some(sender), _) => drop(sender.send(Ok(answer))),
            (None, Some(log)) => log(&text()),
            (None, None) if super::message::is_sdk_greeting(line) => {}
            (None, None) => break NoAnswer::Stray(text()),
        }
    };
    let mut requests = lock_mutex(&requests);
    requests.fail_outstanding(&end);
    requests.end = Some(end);
}
