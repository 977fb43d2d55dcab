//! `client.http` and the probes against a server that speaks only HTTPS.

use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use serde_json::{Value as Json, json};
use tribunal_results::{Operation, Outcome};
use tribunal_targets::{ClientSpec, Session};

use crate::certificates::write_certificates;
use crate::common::{PATIENCE, Run, exit};

/// Registers, for clients with a certificate. It prints its port.
const SERVER: &str = r#"
import http.server, ssl
values = {"/health": b"leader"}
class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    def answer(self, status, body):
        self.send_response(status if self.headers["Host"].startswith("localhost:") else 421)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)
    def do_GET(self):
        value = values.get(self.path)
        self.answer(200 if value else 404, value or b"")
    def do_PUT(self):
        values[self.path] = self.rfile.read(int(self.headers["Content-Length"]))
        self.answer(200, b"")
context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain("server.pem", "server.key")
context.load_verify_locations("ca.pem")
context.verify_mode = ssl.CERT_REQUIRED
server = http.server.ThreadingHTTPServer(("localhost", 0), Handler)
server.socket = context.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
print(server.server_address[1], flush=True)
server.serve_forever()
"#;

struct HttpsServer {
    child: Child,
    port: u16,
    folder: tempfile::TempDir,
}

impl HttpsServer {
    fn start() -> Self {
        let folder = tempfile::tempdir().unwrap();
        write_certificates(folder.path());
        let mut python = Command::new("python3");
        python.args(["-c", SERVER]).current_dir(folder.path());
        let mut child = python
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let mut line = String::new();
        BufReader::new(child.stdout.take().unwrap())
            .read_line(&mut line)
            .unwrap();
        let port = line.trim().parse().unwrap();
        Self {
            child,
            port,
            folder,
        }
    }

    /// Options of the target `running`, whose files are in `folder`.
    fn options(&self, host: &str, folder: &str, ca: &str) -> Json {
        let file = |name: &str| format!("{folder}/{name}");
        json!({
            "nodes": [format!("{host}:{}", self.port)],
            "client": { "http": {
                "tls": { "ca": file(ca), "cert": file("client.pem"), "key": file("client.key") },
                "operations": {
                    "read": { "method": "GET", "path": "/{{key}}", "absent": [404], "value": "" },
                    "write": { "method": "PUT", "path": "/{{key}}", "body": "{{value}}" },
                },
            } },
        })
    }

    async fn write(&self, options: &Json, timeout: Duration) -> Outcome {
        let system = tribunal_targets::find("running")
            .unwrap()
            .configure(options)
            .unwrap();
        let address = ([127, 0, 0, 1], self.port).into();
        let spec = ClientSpec {
            process: 1,
            node: "n1".into(),
            address,
            nodes: [("n1".into(), address)].into(),
            timeout,
        };
        let write = Operation::Write {
            key: "k".into(),
            value: 1.into(),
        };
        Session::new(system, spec).perform(&write).await
    }
}

impl Drop for HttpsServer {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
#[ignore = "slow"]
fn a_run_uses_https_for_clients_and_probes() {
    let server = HttpsServer::start();
    let mut options = server.options("localhost", "{{suite.dir}}", "ca.pem");
    let url = format!("https://localhost:{}/health", server.port);
    options["ready"] = json!({ "http": url });
    options["status_http"] = json!({ "url": url });
    let suite = json!({ "suite": "https", "runs": [{
        "target": { "type": "running", "options": options },
        "workload": "register", "nemesis": "none", "time": "1s",
    }] });
    let file = server.folder.path().join("suite.yaml");
    std::fs::write(&file, suite.to_string()).unwrap();
    Run::new().assert_run(file.to_str().unwrap(), &[], exit(0, &[]));
}

#[tokio::test]
#[ignore = "slow"]
async fn nothing_is_sent_to_a_server_that_is_not_verified() {
    let server = HttpsServer::start();
    let folder = server.folder.path().to_str().unwrap();
    for (host, ca, expected) in [
        ("localhost", "other-ca.pem", "UnknownIssuer"),
        ("127.0.0.1", "ca.pem", "not valid for name"),
    ] {
        let outcome = server
            .write(&server.options(host, folder, ca), PATIENCE)
            .await;
        assert!(
            matches!(&outcome, Outcome::Fail(it) if it.text.contains(expected)),
            "{outcome:?}"
        );
    }
    let mut options = server.options("127.0.0.1", folder, "ca.pem");
    options["client"]["http"]["tls"]["server_name"] = json!("localhost");
    let outcome = server.write(&options, PATIENCE).await;
    assert!(matches!(outcome, Outcome::Ok(_)), "{outcome:?}");

    let pid = nix::unistd::Pid::from_raw(server.child.id().try_into().unwrap());
    nix::sys::signal::kill(pid, nix::sys::signal::SIGSTOP).unwrap();
    nix::sys::wait::waitpid(pid, Some(nix::sys::wait::WaitPidFlag::WUNTRACED)).unwrap();
    let outcome = server.write(&options, Duration::from_millis(300)).await;
    assert!(matches!(outcome, Outcome::Fail(_)), "{outcome:?}");
}
