//! Runs the script of an embedded store, and passes it the requests of all clients.

use std::io;
use std::net::SocketAddr;
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;

use serde::Deserialize as _;
use serde_json::{Value as Json, json};
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpListener, TcpStream};
use tokio::process::Command;
use tokio::sync::Mutex;
use tribunal_results::{Answer, Operation, OperationKind, Outcome};

use crate::custom::adapter::message::{Request, Response};
use crate::custom::adapter::multiplexer::{Multiplexer, NoAnswer};
use crate::node::wire::{LineReader, NextLine};
use crate::target::uses::{ClientUse, ClientUses};

#[derive(Debug)]
struct Script {
    requests: Multiplexer,
    supports: ClientUses,
    /// Unless the script is shared, each request waits for this.
    turn: Mutex<()>,
}

impl Script {
    /// Sends a request under an id of its own, so that a stray response never reaches another
    /// client. Other output of the script, such as a library's messages, goes to the node's log.
    async fn call(&self, mut request: Json) -> io::Result<Json> {
        let turn = self.turn.lock().await;
        let _turn = (!self.supports.has(ClientUse::Share)).then_some(turn);
        let client_id = request["id"].clone();
        let mut response = match self.requests.send(&mut request).await {
            Ok(response) => response,
            Err(NoAnswer::TooLong) => {
                let error = json!({ "code": "bad-answer", "text": "the script wrote a line that is too long" });
                json!({ "type": "info", "error": error })
            }
            Err(_) => return Err(io::ErrorKind::BrokenPipe.into()),
        };
        response["id"] = client_id;
        Ok(response)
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
    supports: ClientUses,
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
        requests: Multiplexer::start((stdin, LineReader::new(stdout)), 0, Some(log)),
        supports,
        turn: Mutex::default(),
    };
    tokio::select! {
        status = child.wait() => status,
        Err(e) = serve_clients(script, node, address) => match e.kind() {
            io::ErrorKind::BrokenPipe => child.wait().await,
            _ => Err(e),
        },
    }
}

async fn serve_clients(script: Script, node: &str, address: SocketAddr) -> io::Result<()> {
    let mut open = json!({ "type": "open", "node": node, "data_dir": std::env::current_dir()?.to_string_lossy() });
    if !script.supports.is_empty() {
        open["supports"] = json!(script.supports);
    }
    let opened = script.call(open).await?;
    if opened["type"] != "ok" {
        return Err(io::Error::other(format!(
            "the script cannot open its store: {}",
            opened["error"]
        )));
    }
    (script.supports.check_confirmed(opened.get("value"))).map_err(io::Error::other)?;
    let (script, listener) = (Arc::new(script), TcpListener::bind(address).await?);
    loop {
        let (stream, script) = (listener.accept().await?.0, Arc::clone(&script));
        tokio::spawn(async move {
            let mut process = None;
            // A client's error ends only its own connection.
            let _ = serve_client(stream, &script, &mut process).await;
            if let Some(process) = process.filter(|_| !script.supports.is_empty()) {
                let _ = script.call(json!(Request::close_process(process))).await;
            }
        });
    }
}

async fn serve_client(
    stream: TcpStream,
    script: &Script,
    process: &mut Option<u64>,
) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let (reader, mut writer) = stream.into_split();
    writer.write_all(b"{}\n").await?;
    let mut lines = LineReader::new(reader);
    let mut release: Option<Json> = None;
    while let NextLine::Whole(line) = lines.next().await? {
        let request = Json::Object(serde_json::from_slice(line)?);
        if request["type"] == "abandon" {
            if let Some(release) = release.filter(|release| release["id"] == request["id"]) {
                script.call(release).await?;
            }
            break;
        }
        *process = request["process"].as_u64();
        let response = script.call(request.clone()).await?;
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
    let response = Response::read(response.to_string().as_bytes()).ok()?;
    let Outcome::Ok(answer) = response.plain.outcome(&operation) else {
        return None;
    };
    // The release must not be cancelled.
    (request.as_object_mut()?)
        .retain(|name, _| ["id", "type", "key", "value", "process"].contains(&&**name));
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
