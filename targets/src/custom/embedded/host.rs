//! Runs the script of an embedded store, and passes it the requests of all clients, one at a time.

use std::io;
use std::net::SocketAddr;
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;

use serde::Deserialize as _;
use serde_json::{Value as Json, json};
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpListener, TcpStream};
use tokio::process::{ChildStdin, ChildStdout, Command};
use tokio::sync::Mutex;
use tribunal_results::{Answer, Operation, OperationKind, Outcome};

use crate::custom::adapter::message::AdapterResponse;
use crate::node::wire::{LineReader, NextLine};

#[derive(Debug)]
struct Script {
    stdin: ChildStdin,
    lines: LineReader<ChildStdout>,
    last_id: u64,
    log: fn(&str),
}

impl Script {
    /// Sends a request under an id of its own, so that a stray response never reaches another
    /// client. Other output of the script, such as a library's messages, goes to the node's log.
    async fn call(&mut self, mut request: Json) -> io::Result<Json> {
        self.last_id += 1;
        let id = request.get_mut("id").ok_or(io::ErrorKind::InvalidData)?;
        let client_id = std::mem::replace(id, self.last_id.into());
        self.stdin
            .write_all(format!("{request}\n").as_bytes())
            .await?;
        loop {
            let line = match self.lines.next().await? {
                NextLine::Whole(line) => line,
                NextLine::TooLong => {
                    let error = json!({ "code": "bad-answer", "text": "the script wrote a line that is too long" });
                    return Ok(json!({ "id": client_id, "type": "info", "error": error }));
                }
                NextLine::End => return Err(io::ErrorKind::BrokenPipe.into()),
            };
            match serde_json::from_slice::<Json>(line) {
                Ok(mut response) if response["id"] == self.last_id => {
                    response["id"] = client_id;
                    return Ok(response);
                }
                _ => (self.log)(&String::from_utf8_lossy(line.trim_ascii_end())),
            }
        }
    }
}

/// Runs `command` as the script of `node`, and serves clients at `address` once the script has opened
/// its store. Passes its other output to `log`, and returns its exit status.
///
/// # Errors
/// Fails if the script cannot be started or cannot open its store, or if the address is taken.
pub async fn host_script(
    node: &str,
    address: SocketAddr,
    command: &[String],
    log: fn(&str),
) -> io::Result<ExitStatus> {
    let (program, arguments) = command.split_first().ok_or(io::ErrorKind::InvalidInput)?;
    let mut command = Command::new(program);
    command
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped());
    let mut child = (command.kill_on_drop(true).spawn())
        .map_err(|e| io::Error::new(e.kind(), format!("cannot start {program}: {e}")))?;
    let (stdin, stdout) =
        (child.stdin.take().zip(child.stdout.take())).ok_or(io::ErrorKind::BrokenPipe)?;
    let script = Script {
        stdin,
        lines: LineReader::new(stdout),
        last_id: 0,
        log,
    };
    tokio::select! {
        status = child.wait() => status,
        Err(e) = serve_clients(script, node, address) => match e.kind() {
            io::ErrorKind::BrokenPipe => child.wait().await,
            _ => Err(e),
        },
    }
}

async fn serve_clients(mut script: Script, node: &str, address: SocketAddr) -> io::Result<()> {
    let open = json!({ "id": 0, "type": "open", "node": node, "data_dir": std::env::current_dir()?.to_string_lossy() });
    let opened = script.call(open).await?;
    if opened["type"] != "ok" {
        return Err(io::Error::other(format!(
            "the script cannot open its store: {}",
            opened["error"]
        )));
    }
    let (script, listener) = (
        Arc::new(Mutex::new(script)),
        TcpListener::bind(address).await?,
    );
    loop {
        // A client's error ends only its own connection.
        tokio::spawn(serve_client(
            listener.accept().await?.0,
            Arc::clone(&script),
        ));
    }
}

async fn serve_client(stream: TcpStream, script: Arc<Mutex<Script>>) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let (reader, mut writer) = stream.into_split();
    writer.write_all(b"{}\n").await?;
    let mut lines = LineReader::new(reader);
    let mut release: Option<Json> = None;
    while let NextLine::Whole(line) = lines.next().await? {
        let request: Json = serde_json::from_slice(line)?;
        if request["type"] == "abandon" {
            if let Some(release) = release.filter(|release| release["id"] == request["id"]) {
                script.lock().await.call(release).await?;
            }
            break;
        }
        let response = script.lock().await.call(request.clone()).await?;
        release = release_for(request, &response);
        // If the client has gone, its `abandon` must still be read.
        let _ = writer.write_all(format!("{response}\n").as_bytes()).await;
    }
    Ok(())
}

/// The request that releases what `response` has granted, if anything.
fn release_for(mut request: Json, response: &Json) -> Option<Json> {
    let kind = OperationKind::from_name(request["f"].as_str()?)?;
    let release = match kind {
        OperationKind::Acquire | OperationKind::TryAcquire => OperationKind::Release,
        OperationKind::AcquirePermits => OperationKind::ReleasePermits,
        _ => return None,
    };
    let argument = Some(request["value"].clone()).filter(|it| !it.is_null());
    let operation =
        Operation::parse(kind, Option::deserialize(&request["key"]).ok()?, argument).ok()?;
    let Outcome::Ok(answer) = AdapterResponse::deserialize(response)
        .ok()?
        .outcome(&operation)
    else {
        return None;
    };
    request["f"] = release.name().into();
    if release == OperationKind::Release {
        request["value"] = Json::Null;
    }
    if let Answer::Grant(grant) = answer
        && let Some(token) = grant.fencing()
    {
        request["value"]["token"] = token.into();
    }
    Some(request)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_grant_is_released() {
        let request = |f: &str, value: Json| json!({ "f": f, "key": "a", "value": value });
        let acquire = request("try-acquire", Json::Null);
        assert_eq!(
            release_for(acquire.clone(), &json!({ "id": 1, "type": "fail" })),
            None
        );
        let ok = json!({ "id": 1, "type": "ok" });
        assert_eq!(release_for(request("read", Json::Null), &ok), None);
        assert_eq!(
            release_for(acquire, &ok),
            Some(request("release", Json::Null))
        );
        let granted = json!({ "id": 1, "type": "ok", "value": { "token": 7 } });
        assert_eq!(
            release_for(
                request("acquire-permits", json!({ "permits": 2 })),
                &granted
            ),
            Some(request(
                "release-permits",
                json!({ "permits": 2, "token": 7 })
            ))
        );
    }
}
