//! Checks whether a node is ready.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};

use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

use super::system::CommandSystem;
use crate::custom::http::HttpTls;
use crate::node::NodeSpec;
use crate::target::{assertion_files, locked};

/// How much of a log is read at once, in bytes.
const CHUNK: u64 = 1 << 20;
/// How much of the end of a log is searched for its last line, in bytes.
const TAIL_MAX: u64 = 2048;
/// How much of an answer is read for its status, in bytes.
const ANSWER_MAX: u64 = 512;

/// Succeeds if the address accepts a connection.
pub(super) async fn tcp(address: &str) -> io::Result<()> {
    let connected = TcpStream::connect(address).await;
    connected
        .map(drop)
        .map_err(|e| io::Error::new(e.kind(), format!("{address}: {e}")))
}

/// Succeeds if a GET is answered with a status from 200 to 299.
pub(super) async fn http(url: &str, tls: Option<&HttpTls>) -> io::Result<()> {
    if url.starts_with("https://") {
        return get(url, "", tls).await.map(drop);
    }
    let rest = url.strip_prefix("http://").unwrap_or(url);
    let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
    let mut stream = TcpStream::connect(host).await?;
    let request = format!("GET /{path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    // The first line is enough: not every server closes the connection.
    let mut first = Vec::new();
    let mut answer = BufReader::new(stream.take(ANSWER_MAX));
    answer.read_until(b'\n', &mut first).await?;
    let first = String::from_utf8_lossy(&first);
    let first = first.trim_end();
    match first.split(' ').nth(1) {
        Some(status) if status.len() == 3 && status.starts_with('2') => Ok(()),
        _ => Err(io::Error::other(format!("{url} answers {first:?}"))),
    }
}

/// Sends a GET, and returns the value at the JSON pointer in the answer's body; empty if it is
/// missing or null. Fails if the status is not from 200 to 299.
#[cfg(feature = "http")]
pub(super) async fn get(url: &str, pointer: &str, tls: Option<&HttpTls>) -> io::Result<String> {
    use crate::custom::http::client::HttpConnection;
    use serde_json::Value as Json;

    let (scheme, rest) = url.split_once("://").unwrap_or(("http", url));
    let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
    let is_secure = scheme == "https";
    let lacks_port = is_secure && (host.ends_with(']') || !host.contains(':'));
    let host = format!("{host}{}", if lacks_port { ":443" } else { "" });
    let address = tokio::net::lookup_host(&host).await?.next();
    let address = address.ok_or_else(|| io::Error::other(format!("{host} has no address")))?;
    let mut connection = if is_secure {
        HttpConnection::open_secure(address, &host, &tls.cloned().unwrap_or_default()).await?
    } else {
        HttpConnection::open(address).await?
    };
    let answered = connection.get(&format!("/{path}")).await;
    let reply = answered.map_err(|e| io::Error::other(format!("{url}: {e}")))?;
    let text = String::from_utf8_lossy(&reply.body).trim().to_owned();
    if !(200..300).contains(&reply.status) {
        let why = format!("{url} answers with status {}: {text}", reply.status);
        return Err(io::Error::other(why));
    }
    if pointer.is_empty() {
        return Ok(text);
    }
    let body: Json = serde_json::from_str(&text)
        .map_err(|e| io::Error::other(format!("{url} does not answer with JSON: {e}")))?;
    Ok(match body.pointer(pointer) {
        None | Some(Json::Null) => String::new(),
        Some(Json::String(text)) => text.clone(),
        Some(other) => other.to_string(),
    })
}

/// Fails, since this build has no HTTP client.
#[cfg(not(feature = "http"))]
#[expect(clippy::unused_async, reason = "as with a client")]
pub(super) async fn get(_: &str, _: &str, _: Option<&HttpTls>) -> io::Result<String> {
    Err(io::Error::other(crate::custom::http::NO_HTTP))
}

pub(super) fn tail(path: &Path) -> io::Result<String> {
    let mut file = File::open(path)?;
    let end = file.metadata()?.len();
    file.seek(SeekFrom::Start(end.saturating_sub(TAIL_MAX)))?;
    let mut bytes = Vec::new();
    file.take(TAIL_MAX).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Searches the output of a node since its start for one text.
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

    /// Whether a line with this text has been printed.
    pub(super) fn has(&mut self, text: &str) -> io::Result<bool> {
        for (path, from) in &mut self.files {
            if self.found {
                break;
            }
            let mut file = match File::open(path) {
                Ok(file) => file,
                Err(e) if e.kind() == io::ErrorKind::NotFound => continue,
                Err(e) => return Err(e),
            };
            if file.metadata()?.len() < *from {
                *from = 0;
            }
            file.seek(SeekFrom::Start(*from))?;
            let mut bytes = Vec::new();
            file.take(CHUNK).read_to_end(&mut bytes)?;
            let whole = match bytes.iter().rposition(|byte| *byte == b'\n') {
                Some(end) => end + 1,
                // An unfinished line is skipped only if it fills the whole chunk.
                None if bytes.len() as u64 == CHUNK => bytes.len(),
                None => 0,
            };
            let seen = String::from_utf8_lossy(&bytes);
            self.found = seen.lines().any(|line| line.contains(text));
            *from += whole as u64;
        }
        Ok(self.found)
    }
}

impl CommandSystem {
    /// Succeeds if the node has printed this text since its last start.
    pub(super) fn check_printed(&self, spec: &NodeSpec, text: &str) -> io::Result<()> {
        if let Some(node) = locked(&self.nodes).get_mut(&spec.id)
            && node.printed.has(text)?
        {
            return Ok(());
        }
        Err(io::Error::other(format!("it has not printed {text:?} yet")))
    }

    /// Succeeds if the last start of the node has written `antithesis_setup` to its assertion file.
    pub(super) fn check_set_up(&self, spec: &NodeSpec) -> io::Result<()> {
        if let Some(node) = locked(&self.nodes).get_mut(&spec.id) {
            if node.setup.is_none() {
                let directory = spec.data.parent().unwrap_or(&spec.data);
                node.setup = assertion_files::last(directory)?.map(|path| LogSearch {
                    files: vec![(path, 0)],
                    found: false,
                });
            }
            if let Some(search) = &mut node.setup
                && search.has("\"antithesis_setup\"")?
            {
                return Ok(());
            }
        }
        Err(io::Error::other("it has not said `antithesis_setup` yet"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write as _;

    #[test]
    fn only_what_is_printed_after_the_start_counts_and_it_counts_for_good() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("stderr");
        std::fs::write(&path, "ready of an earlier start\n").unwrap();
        let missing = dir.path().join("stdout");
        let mut printed = LogSearch::from_now(vec![missing, path.clone()]);
        assert!(!printed.has("ready").unwrap());
        let mut log = File::options().append(true).open(&path).unwrap();
        write!(log, "starting\nnow rea").unwrap();
        assert!(!printed.has("ready").unwrap());
        writeln!(log, "dy").unwrap();
        assert!(printed.has("ready").unwrap());
        writeln!(log, "more").unwrap();
        assert!(printed.has("ready").unwrap());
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
        let ask = async {
            for (pointer, said) in [("/leader", "n2"), ("/term", "7"), ("/vote", ""), ("/x", "")] {
                assert_eq!(get(&url, pointer, None).await.unwrap(), said);
            }
            assert!(get(&url, "", None).await.unwrap().starts_with('{'));
        };
        tokio::select! { () = serve => unreachable!(), () = ask => {} }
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
        let ask = async {
            assert!(http(&url, None).await.is_ok());
            let error = http(&url, None).await.unwrap_err().to_string();
            assert!(error.contains("503"), "{error}");
        };
        tokio::select! { () = serve => unreachable!(), () = ask => {} }
    }
}
