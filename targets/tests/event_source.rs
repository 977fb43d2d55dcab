//! The client for server-sent events on generated streams, against the rules of the HTML standard and
//! against the npm package `eventsource`.

use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value as Json, json};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpListener;
use tribunal_results::operation::watch::{Notice, Subscription, WatchOperation};
use tribunal_results::{Answer, Outcome};
use tribunal_targets::target::ClientSpec;

/// The values that a stream delivers, and the `Last-Event-ID` of the next request.
type StreamResult = (Vec<u64>, String);

const LINES: &[u8] = b"id: 7|id:007|id: 1700000000-0|id: a b:c|id: \xc3\xa9\xe2\x82\xac|id: \xff|id: a\0b|id|id:|\
    id: 99999999999999999999|ID: 3|event: ping|event: update|event|retry: 1|retry: x|: \xff|other: 1";

/// Prints the result of each stream in `streams.json`.
const NPM_CLIENT: &str = "
import { EventSource } from 'eventsource';
import { readFileSync } from 'node:fs';
const read = (chunks) => new Promise((resolve) => {
  const values = [];
  let requests = 0;
  const fetch = async (_, { headers }) => {
    if (requests++) { source.close(); resolve([values, headers['Last-Event-ID'] ?? '']); }
    const body = new ReadableStream({ start(queue) { chunks.forEach((chunk) => queue.enqueue(Uint8Array.from(chunk))); queue.close(); } });
    return new Response(body, { headers: { 'content-type': 'text/event-stream' } });
  };
  const source = new EventSource('http://localhost/', { fetch });
  for (const type of ['message', 'update']) source.addEventListener(type, (event) => values.push(JSON.parse(event.data).value));
});
console.log(JSON.stringify(await Promise.all(JSON.parse(readFileSync('streams.json')).map(read))));
process.exit();
";

/// A stream in chunks, which ends within a block.
fn generate_stream(mut seed: u64, is_data_optional: bool) -> Vec<Vec<u8>> {
    let mut below = |bound: usize| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (seed >> 33) as usize % bound
    };
    let choices: Vec<_> = LINES.split(|byte| *byte == b'|').collect();
    let mut bytes = Vec::from(["", "\u{feff}"][below(2)]);
    for value in 0..below(6) {
        let end = ["\n", "\r", "\r\n"][below(3)];
        let data = format!("data: {{\"value\":{end}data:{value}}}");
        let mut lines: Vec<_> = (0..=below(3))
            .map(|_| choices[below(choices.len())])
            .collect();
        if !is_data_optional || below(3) > 0 {
            lines.insert(below(lines.len() + 1), data.as_bytes());
        }
        bytes.extend(lines.join(end.as_bytes()));
        bytes.extend(end.repeat(2).bytes());
    }
    bytes.extend(b"id: cut\ndata: {\"value\":9}\n");
    bytes.chunks(1 + below(20)).map(Vec::from).collect()
}

fn interpret_by_standard(bytes: &[u8]) -> StreamResult {
    let text = String::from_utf8_lossy(bytes)
        .replace("\r\n", "\n")
        .replace('\r', "\n");
    let (mut values, mut last_id) = (Vec::new(), "");
    let (mut data, mut kind, mut id) = (String::new(), "", "");
    for line in text.trim_start_matches('\u{feff}').lines() {
        let (field, value) = line.split_once(':').unwrap_or((line, ""));
        let value = value.strip_prefix(' ').unwrap_or(value);
        match field {
            "data" => data += value,
            "event" => kind = value,
            "id" if !value.contains('\0') => id = value,
            _ if line.is_empty() => {
                if !data.is_empty() && kind != "ping" {
                    values.extend(data.parse::<Json>().unwrap()["value"].as_u64());
                }
                (last_id, data, kind) = (id, String::new(), "");
            }
            _ => {}
        }
    }
    (values, last_id.to_owned())
}

/// Answers one request with `chunks`, and returns its `Last-Event-ID`.
async fn serve_stream(listener: &TcpListener, chunks: &[Vec<u8>]) -> String {
    let mut socket = BufReader::new(listener.accept().await.unwrap().0);
    let mut head = String::new();
    while socket.read_line(&mut head).await.unwrap() > 2 {}
    let mut response = Vec::from(
        "HTTP/1.1 200 OK\r\nContent-Type: Text/Event-Stream; charset=utf-8\r\nTransfer-Encoding: chunked\r\n\r\n",
    );
    for chunk in chunks.iter().chain([&Vec::new()]) {
        response.extend([format!("{:x}\r\n", chunk.len()).as_bytes(), chunk, b"\r\n"].concat());
    }
    socket.write_all(&response).await.unwrap();
    head.lines()
        .filter_map(|line| line.strip_prefix("last-event-id: "))
        .collect()
}

async fn read_with_client(chunks: &[Vec<u8>]) -> StreamResult {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let spec = ClientSpec {
        process: 0,
        node: "n1".into(),
        address: listener.local_addr().unwrap(),
        nodes: Arc::new([]),
        timeout: Duration::from_secs(60),
    };
    let api = json!({ "operations": { "subscribe": { "method": "GET", "path": "/" } } });
    let options = json!({ "command": ["true"], "client": { "http": api } });
    let system = tribunal_targets::find("command")
        .unwrap()
        .configure(&options)
        .unwrap();
    let mut client = system.open(&spec).await.unwrap();
    let _connection_for_writes = listener.accept().await.unwrap();
    let mut subscription = Subscription::default();
    let subscribe = WatchOperation::Subscribe(subscription.clone()).to_operation();
    tokio::join!(client.invoke(&subscribe), serve_stream(&listener, chunks));
    let receive = WatchOperation::Receive {
        feed: String::new(),
        subscriber: 0,
        overdue: false,
    };
    let (mut notices, mut values) = (Vec::new(), Vec::new());
    while notices.last() != Some(&Notice::Closed) {
        let Outcome::Ok(Answer::Custom(answer)) = client.invoke(&receive.to_operation()).await
        else {
            panic!("`receive` failed");
        };
        notices.extend(Notice::parse_all(&answer).unwrap());
    }
    for notice in notices {
        values.extend(notice.content().and_then(|(_, value)| value));
        if let Notice::EventId(id) = notice {
            subscription.last_event_id = Some(id);
        }
    }
    let resume = WatchOperation::Subscribe(subscription).to_operation();
    (
        values,
        tokio::join!(client.invoke(&resume), serve_stream(&listener, &[])).1,
    )
}

#[tokio::test]
async fn streams_are_read_as_the_standard_says() {
    for seed in 0..500 {
        let chunks = generate_stream(seed, true);
        let bytes = chunks.concat();
        assert_eq!(
            read_with_client(&chunks).await,
            interpret_by_standard(&bytes),
            "{}",
            bytes.escape_ascii()
        );
    }
}

#[tokio::test]
#[ignore = "needs node and npm"]
async fn streams_are_read_as_by_the_npm_package() {
    // Unlike the standard, the package ignores the id of a block without data.
    let streams: Vec<_> = (0..500).map(|seed| generate_stream(seed, false)).collect();
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(
        directory.path().join("streams.json"),
        json!(streams).to_string(),
    )
    .unwrap();
    let run = |program: &str, arguments: &[&str]| {
        let output = Command::new(program)
            .args(arguments)
            .current_dir(&directory)
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        output.stdout
    };
    run(
        "npm",
        &[
            "install",
            "--no-audit",
            "--ignore-scripts",
            "--prefix=.",
            "eventsource@4.1.1",
            "eventsource-parser@3.1.1",
        ],
    );
    let results = run("node", &["--input-type=module", "--eval", NPM_CLIENT]);
    let results: Vec<StreamResult> = serde_json::from_slice(&results).unwrap();
    assert_eq!(results.len(), streams.len());
    for (chunks, expected) in streams.iter().zip(results) {
        assert_eq!(
            read_with_client(chunks).await,
            expected,
            "{}",
            chunks.concat().escape_ascii()
        );
    }
}
