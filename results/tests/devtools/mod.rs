//! Drives headless Chromium over a pipe with the DevTools protocol. Requests and responses are
//! JSON, each terminated by a zero byte.

#![allow(
    dead_code,
    reason = "reports are opened as files, served pages are visited"
)]

use std::collections::HashMap;
use std::fs::{File, OpenOptions};
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use serde_json::{Value as Json, json};

/// The timeout for a condition to become true in a page.
const WAIT_MS: u32 = 60_000;

/// The timeout for a response. Starting a browser on a busy machine is slow.
const PATIENCE: Duration = Duration::from_secs(120);

/// The browser that all tests share, since starting one costs more than most tests.
static RUNNING: Mutex<Weak<Program>> = Mutex::new(Weak::new());

/// A browser's process.
struct Program {
    process: Child,
    requests: Mutex<File>,
    last: AtomicU64,
    /// What it says of itself.
    own: Mutex<Receiver<Json>>,
    /// The channel for each page's messages, by session.
    pages: Arc<Mutex<HashMap<String, Sender<Json>>>>,
    /// Its profile and pipes.
    dir: tempfile::TempDir,
}

/// A window of its own, which shares neither cookies nor storage with others.
pub(crate) struct Browser {
    program: Arc<Program>,
    context: Json,
    session: String,
    answers: Receiver<Json>,
    /// The page's unsolicited events: network requests and errors.
    pub(crate) events: Vec<Json>,
    /// The origins of the visited pages.
    origin: Option<String>,
    /// The pages that were opened.
    dir: tempfile::TempDir,
}

/// The installed browser.
pub(crate) fn program() -> PathBuf {
    let paths = std::env::var_os("PATH").unwrap_or_default();
    let names = ["chromium", "chromium-browser", "google-chrome"];
    let mut found = std::env::split_paths(&paths).flat_map(|dir| names.map(|name| dir.join(name)));
    let program = found.find(|path| path.is_file());
    program.expect("Chromium is not installed")
}

impl Program {
    fn start(program: &Path) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let (to, from) = (dir.path().join("to"), dir.path().join("from"));
        let made = Command::new("mkfifo").args([&to, &from]).status().unwrap();
        assert!(made.success());
        // The protocol's pipes are the descriptors 3 and 4, which the shell opens.
        let process = Command::new("sh")
            .args(["-c", "exec \"$0\" \"$@\" 3<\"$TO\" 4>\"$FROM\""])
            .arg(program)
            .args([
                "--headless=new",
                "--no-sandbox",
                "--disable-gpu",
                "--no-first-run",
            ])
            .args(["--remote-debugging-pipe", "--disable-background-networking"])
            .arg(format!(
                "--user-data-dir={}",
                dir.path().join("profile").display()
            ))
            .arg("about:blank")
            .envs([("TO", &to), ("FROM", &from)])
            // A killed browser leaves its temporary files behind.
            .env("TMPDIR", dir.path())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        // Open for reading and writing, so that the call does not wait for the other side.
        let both = |path: &Path| {
            OpenOptions::new()
                .read(true)
                .write(true)
                .open(path)
                .unwrap()
        };
        let (requests, mut input) = (both(&to), BufReader::new(both(&from)));
        let (sender, own) = channel();
        let pages: Arc<Mutex<HashMap<String, Sender<Json>>>> = Arc::default();
        let known = Arc::clone(&pages);
        std::thread::spawn(move || {
            let mut message = Vec::new();
            while input.read_until(0, &mut message).is_ok_and(|n| n > 0) {
                message.pop();
                let json: Json = serde_json::from_slice(&message).unwrap_or_default();
                // The receiver is gone if its page was closed.
                let _ = match json["sessionId"].as_str() {
                    None => sender.send(json),
                    Some(session) => match known.lock().unwrap().get(session) {
                        Some(page) => page.send(json),
                        None => Ok(()),
                    },
                };
                message.clear();
            }
        });
        Self {
            process,
            requests: Mutex::new(requests),
            last: AtomicU64::new(0),
            own: Mutex::new(own),
            pages,
            dir,
        }
    }

    /// Sends a request; returns its number.
    fn send(&self, method: &str, params: Json, session: Option<&str>) -> u64 {
        let id = self.last.fetch_add(1, Relaxed) + 1;
        let mut request = json!({"id": id, "method": method, "params": params});
        if let Some(session) = session {
            request["sessionId"] = json!(session);
        }
        let mut bytes = request.to_string().into_bytes();
        bytes.push(0);
        self.requests.lock().unwrap().write_all(&bytes).unwrap();
        id
    }

    /// Sends a request to the browser itself and waits for the response.
    fn call(&self, method: &str, params: Json) -> Json {
        let own = self.own.lock().unwrap();
        let id = self.send(method, params, None);
        answer(&own, id, method, |_| ())
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Waits for the response with the given number. `other` receives all earlier messages.
fn answer(from: &Receiver<Json>, id: u64, method: &str, mut other: impl FnMut(Json)) -> Json {
    loop {
        let message = from.recv_timeout(PATIENCE).unwrap();
        if message["id"] == id {
            assert!(message["error"].is_null(), "{method}: {}", message["error"]);
            return message["result"].clone();
        }
        other(message);
    }
}

impl Browser {
    pub(crate) fn start(program: &Path) -> Self {
        let program = {
            let mut running = RUNNING.lock().unwrap_or_else(PoisonError::into_inner);
            running.upgrade().unwrap_or_else(|| {
                let program = Arc::new(Program::start(program));
                *running = Arc::downgrade(&program);
                program
            })
        };
        let context =
            program.call("Target.createBrowserContext", json!({}))["browserContextId"].clone();
        let page = json!({"url": "about:blank", "browserContextId": context, "newWindow": true});
        let target = program.call("Target.createTarget", page);
        let attach = json!({"targetId": target["targetId"], "flatten": true});
        let attached = program.call("Target.attachToTarget", attach);
        let session = attached["sessionId"].as_str().unwrap().to_owned();
        let (sender, answers) = channel();
        program
            .pages
            .lock()
            .unwrap()
            .insert(session.clone(), sender);
        let mut browser = Self {
            program,
            context,
            session,
            answers,
            events: Vec::new(),
            origin: None,
            dir: tempfile::tempdir().unwrap(),
        };
        for domain in ["Page", "Runtime", "Log", "Network"] {
            browser.call(&format!("{domain}.enable"), json!({}));
        }
        browser
    }

    /// Sends a request and waits for the response.
    pub(crate) fn call(&mut self, method: &str, params: Json) -> Json {
        let id = self.program.send(method, params, Some(&self.session));
        let events = &mut self.events;
        answer(&self.answers, id, method, |event| events.push(event))
    }

    /// Opens a page of that text and waits until its script has drawn it.
    pub(crate) fn open(&mut self, page: &str, hash: &str) {
        let file = self.dir.path().join("report.html");
        std::fs::write(&file, page).unwrap();
        let size = json!({"width": 1400, "height": 900, "deviceScaleFactor": 1, "mobile": false});
        self.call("Emulation.setDeviceMetricsOverride", size);
        self.call("Page.navigate", json!({"url": "about:blank"}));
        let url = format!("file://{}{hash}", file.display());
        self.call("Page.navigate", json!({"url": url}));
        self.run(
            "new Promise((done) => {
                const look = () => document.readyState === 'complete' && location.protocol === 'file:'
                    && !document.getElementById('data') ? requestAnimationFrame(() => requestAnimationFrame(done))
                    : setTimeout(look, 10);
                look();
            })",
        );
    }

    /// Opens a URL and waits until a condition holds in the page.
    pub(crate) fn visit(&mut self, origin: &str, path: &str, so: &str) {
        self.origin = Some(format!("{origin}/"));
        let size = json!({"width": 1400, "height": 900, "deviceScaleFactor": 1, "mobile": false});
        self.call("Emulation.setDeviceMetricsOverride", size);
        self.call("Page.navigate", json!({"url": format!("{origin}{path}")}));
        self.wait(so);
    }

    /// Waits until a condition holds in the page and the page is drawn.
    pub(crate) fn wait(&mut self, so: &str) {
        self.run(&format!(
            "new Promise((done, fail) => {{
                const end = performance.now() + {WAIT_MS};
                const look = () => {{
                    if (document.readyState === 'complete' && ({so})) {{
                        requestAnimationFrame(() => requestAnimationFrame(done));
                    }} else if (performance.now() > end) {{
                        fail(new Error('never so: ' + document.body.innerText));
                    }} else setTimeout(look, 10);
                }};
                look();
            }})"
        ));
    }

    /// Waits until the page itself goes to an address with this end. A script would end with its page.
    pub(crate) fn wait_for_navigation(&mut self, end: &str) {
        loop {
            let event = self.answers.recv_timeout(PATIENCE).unwrap();
            let url = event["params"]["frame"]["url"].as_str();
            let has_arrived = url.is_some_and(|url| url.ends_with(end));
            self.events.push(event);
            if has_arrived {
                return;
            }
        }
    }

    /// Evaluates an expression in the page; a promise is waited for.
    pub(crate) fn run(&mut self, expression: &str) -> Json {
        let params = json!({
            "expression": expression, "awaitPromise": true, "returnByValue": true,
        });
        let answer = self.call("Runtime.evaluate", params);
        let thrown = &answer["exceptionDetails"];
        assert!(thrown.is_null(), "{expression}: {thrown}");
        answer["result"]["value"].clone()
    }

    /// Presses a key and waits until what it changed is drawn.
    pub(crate) fn press(&mut self, key: &str) {
        let press = format!(
            "document.activeElement.dispatchEvent(new KeyboardEvent('keydown',
                {{ key: '{key}', bubbles: true, cancelable: true }}));
            new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done)))"
        );
        self.run(&press);
    }

    /// The page's errors, and its requests for anything but its own file.
    pub(crate) fn complaints(&self) -> Vec<String> {
        let own = format!("file://{}/", self.dir.path().display());
        let outside = |event: &Json| {
            let url = event["params"]["request"]["url"]
                .as_str()
                .unwrap_or_default();
            let visited = |origin: &String| url.starts_with(origin);
            !url.starts_with(&own)
                && !self.origin.as_ref().is_some_and(visited)
                && !url.starts_with("data:")
                && url != "about:blank"
        };
        let bad = self
            .events
            .iter()
            .filter(|event| match event["method"].as_str() {
                Some("Runtime.exceptionThrown" | "Runtime.consoleAPICalled" | "Log.entryAdded") => {
                    true
                }
                Some("Network.requestWillBeSent") => outside(event),
                _ => false,
            });
        bad.map(ToString::to_string).collect()
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // Ignore errors, so that a failed test does not panic twice.
        if !std::thread::panicking() {
            let context = json!({"browserContextId": self.context});
            self.program.call("Target.disposeBrowserContext", context);
        }
    }
}
