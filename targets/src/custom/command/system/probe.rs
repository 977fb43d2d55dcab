//! Checks whether a node is ready.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::PathBuf;

use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

use super::{CommandSystem, log_paths};
use crate::custom::http::HttpTls;
use crate::files::read_tail;
use crate::node::NodeSpec;
use crate::target::{assertion_files, lock_mutex};

/// How much of a log is read at once, in bytes.
const CHUNK: u64 = 1 << 20;
/// How much of a log one probe searches, in bytes. It must keep up with the node, since long logs are cut.
const SEARCHED_MAX: u64 = 64 * CHUNK;
/// How much of the end of a log is searched for its last line, in bytes.
pub(super) const TAIL_MAX: u64 = 2048;
/// How much of a response is read to find its status, in bytes.
const STATUS_LINE_MAX: u64 = 512;

/// Succeeds if the address accepts a connection.
pub(super) async fn check_tcp(address: &str) -> io::Result<()> {
    let connected = TcpStream::connect(address).await;
    connected
        .map(drop)
        .map_err(|e| io::Error::new(e.kind(), format!("{address}: {e}")))
}

/// Succeeds if a GET is answered with a status from 200 to 299.
pub(super) async fn check_http(url: &str, tls: Option<&HttpTls>) -> io::Result<()> {
    if url.starts_with("https://") {
        return http_get_value(url, "", tls).await.map(drop);
    }
    // Plain HTTP does not use hyper, since builds without the feature `http` need this probe too.
    let rest = url.strip_prefix("http://").unwrap_or(url);
    let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
    let mut stream = TcpStream::connect(host).await?;
    let request = format!("GET /{path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    // Read only the status line. Reading to end-of-file could hang, since not every server closes
    // the connection.
    let mut status_line = Vec::new();
    let mut answer = BufReader::new(stream.take(STATUS_LINE_MAX));
    answer.read_until(b'\n', &mut status_line).await?;
    let status_line = String::from_utf8_lossy(&status_line);
    let status_line = status_line.trim_end();
    match status_line.split(' ').nth(1) {
        Some(status) if status.len() == 3 && status.starts_with('2') => Ok(()),
        _ => Err(io::Error::other(format!("{url} returned {status_line:?}"))),
    }
}

/// Sends a GET, and returns the value at the JSON pointer in the response body; empty if it is
/// missing or null. Fails unless the status is 2xx.
#[cfg(feature = "http")]
pub(super) async fn http_get_value(
    url: &str,
    pointer: &str,
    tls: Option<&HttpTls>,
) -> io::Result<String> {
    use crate::custom::http::connection::HttpConnection;
    use serde_json::Value as Json;
    use tribunal_results::text::non_null_text;

    let (scheme, rest) = url.split_once("://").unwrap_or(("http", url));
    let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
    let is_secure = scheme == "https";
    let lacks_port = is_secure && (host.ends_with(']') || !host.contains(':'));
    let host = format!("{host}{}", if lacks_port { ":443" } else { "" });
    let address = tokio::net::lookup_host(&host).await?.next();
    let address = address.ok_or_else(|| io::Error::other(format!("cannot resolve {host}")))?;
    let mut connection = if is_secure {
        HttpConnection::open_tls(address, &host, &tls.cloned().unwrap_or_default()).await?
    } else {
        HttpConnection::open(address).await?
    };
    let response = connection.send_get(&format!("/{path}")).await;
    let reply = response.map_err(|e| io::Error::other(format!("{url}: {e}")))?;
    let text = String::from_utf8_lossy(&reply.body).trim().to_owned();
    if !(200..300).contains(&reply.status) {
        let message = format!("{url} returned status {}: {text}", reply.status);
        return Err(io::Error::other(message));
    }
    if pointer.is_empty() {
        return Ok(text);
    }
    let body: Json = serde_json::from_str(&text)
        .map_err(|e| io::Error::other(format!("{url} did not return JSON: {e}")))?;
    let value = body.pointer(pointer).and_then(non_null_text);
    Ok(value.unwrap_or_default())
}

/// Fails, since this build has no HTTP client.
#[cfg(not(feature = "http"))]
#[expect(
    clippy::unused_async,
    reason = "stays async to match the version with the feature `http`"
)]
pub(super) async fn http_get_value(_: &str, _: &str, _: Option<&HttpTls>) -> io::Result<String> {
    Err(io::Error::other(crate::custom::http::NO_HTTP))
}

/// An incremental search for one string in the output that a node has written since it was started.
#[derive(Debug)]
pub(super) struct LogSearch {
    files: Vec<(PathBuf, u64)>,
    found: bool,
}

impl LogSearch {
    /// Searches what is written to these files from now on.
    pub(super) fn from_now(files: Vec<PathBuf>) -> Self {
        let ends = files.into_iter().map(|path| {
            let end = path.metadata().map_or(0, |meta| meta.len());
            (path, end)
        });
        Self {
            files: ends.collect(),
            found: false,
        }
    }

    /// Scans new output, and returns whether the output so far has contained the text.
    pub(super) fn scan_for_text(&mut self, text: &str) -> io::Result<bool> {
        for (path, offset) in &mut self.files {
            if self.found {
                break;
            }
            let mut file = match File::open(path) {
                Ok(file) => file,
                Err(e) if e.kind() == io::ErrorKind::NotFound => continue,
                Err(e) => return Err(e),
            };
            // The log was truncated: start over.
            if file.metadata()?.len() < *offset {
                *offset = 0;
            }
            let end = file.metadata()?.len().min(*offset + SEARCHED_MAX);
            while !self.found && *offset < end {
                file.seek(SeekFrom::Start(*offset))?;
                let mut bytes = Vec::new();
                (&mut file).take(CHUNK).read_to_end(&mut bytes)?;
                self.found = memchr::memmem::find(&bytes, text.as_bytes()).is_some();
                // The end is read again, so that a match across two reads is not missed.
                *offset += bytes.len().saturating_sub(text.len()) as u64;
                if (bytes.len() as u64) < CHUNK {
                    break;
                }
            }
        }
        Ok(self.found)
    }
}

impl CommandSystem {
    /// Succeeds if the node has printed this text since its last start.
    pub(super) fn check_log_contains(&self, spec: &NodeSpec, text: &str) -> io::Result<()> {
        if let Some(node) = lock_mutex(&self.nodes).get_mut(&spec.id)
            && node.log_search.scan_for_text(text)?
        {
            return Ok(());
        }
        Err(io::Error::other(format!(
            "the node has not printed {text:?} yet"
        )))
    }

    /// Succeeds if the node has written `antithesis_setup` to its assertion file since it was last
    /// started.
    pub(super) fn check_setup_complete(&self, spec: &NodeSpec) -> io::Result<()> {
        if let Some(node) = lock_mutex(&self.nodes).get_mut(&spec.id) {
            if node.setup.is_none() {
                let directory = spec.data.parent().unwrap_or(&spec.data);
                node.setup = assertion_files::latest_file(directory)?.map(|path| LogSearch {
                    files: vec![(path, 0)],
                    found: false,
                });
            }
            if let Some(search) = &mut node.setup
                && search.scan_for_text("\"antithesis_setup\"")?
            {
                return Ok(());
            }
        }
        Err(io::Error::other(
            "the node has not reported `antithesis_setup` yet",
        ))
    }

    /// Why the node is not ready, with the last line that it printed.
    pub(super) fn describe_unready(&self, spec: &NodeSpec, error: &io::Error) -> String {
        let last = log_paths(spec).into_iter().rev().find_map(|path| {
            let text = read_tail(&path, 0, TAIL_MAX).ok()?;
            let line = text.lines().rev().find(|line| !line.trim().is_empty())?;
            Some(line.to_owned())
        });
        match last {
            Some(line) => format!("{error}; the last line that it printed: {line}"),
            None => format!("{error}; the node has printed nothing"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write as _;

    #[test]
    fn only_output_after_the_start_matches_and_a_match_is_remembered() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("stderr");
        std::fs::write(&path, "ready of an earlier start\n").unwrap();
        let missing = dir.path().join("stdout");
        let mut log_search = LogSearch::from_now(vec![missing, path.clone()]);
        assert!(!log_search.scan_for_text("ready").unwrap());
        let mut log = File::options().append(true).open(&path).unwrap();
        write!(log, "starting\nnow rea").unwrap();
        assert!(!log_search.scan_for_text("ready").unwrap());
        writeln!(log, "dy").unwrap();
        assert!(log_search.scan_for_text("ready").unwrap());
        writeln!(log, "more").unwrap();
        assert!(log_search.scan_for_text("ready").unwrap());
    }

    #[tokio::test]
    #[cfg(feature = "http")]
    async fn a_get_answers_with_a_part_of_its_body() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/raft?all=1", listener.local_addr().unwrap());
        let serve = async {
            loop {
                let (mut stream, _) = listener.accept().await.unwrap();
                let mut request = [0; 256];
                let n = stream.read(&mut request).await.unwrap();
                assert!(request[..n].starts_with(b"GET /raft?all=1 HTTP/1.1\r\n"));
                let body = r#"{"leader":"n2","term":7,"vote":null}"#;
                let length = body.len();
                let answer = format!("HTTP/1.1 200 OK\r\nContent-Length: {length}\r\n\r\n{body}");
                stream.write_all(answer.as_bytes()).await.unwrap();
            }
        };
        let requests = async {
            for (pointer, expected) in
                [("/leader", "n2"), ("/term", "7"), ("/vote", ""), ("/x", "")]
            {
                assert_eq!(http_get_value(&url, pointer, None).await.unwrap(), expected);
            }
            assert!(
                http_get_value(&url, "", None)
                    .await
                    .unwrap()
                    .starts_with('{')
            );
        };
        tokio::select! { () = serve => unreachable!(), () = requests => {} }
    }

    #[tokio::test]
    async fn a_status_of_200_is_ready_and_503_is_not() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/health", listener.local_addr().unwrap());
        let serve = async {
            let mut open = Vec::new();
            for status in ["200 OK", "503 Service Unavailable", "2xx"] {
                let (mut stream, _) = listener.accept().await.unwrap();
                let mut request = [0; 256];
                let n = stream.read(&mut request).await.unwrap();
                assert!(request[..n].starts_with(b"GET /health HTTP/1.1\r\n"));
                let answer = format!("HTTP/1.1 {status}\r\n\r\n");
                stream.write_all(answer.as_bytes()).await.unwrap();
                open.push(stream);
            }
        };
        let requests = async {
            assert!(check_http(&url, None).await.is_ok());
            let error = check_http(&url, None).await.unwrap_err().to_string();
            assert!(error.contains("503"), "{error}");
        };
        tokio::select! { () = serve => unreachable!(), () = requests => {} }
    }
}
