//! The files of `tribunal init --lock`: a ready-made server, and an adapter around a lock library.

use std::path::Path;

use super::find::find_local_python;
use super::servers::SERVERS;
use super::{
    FOLDER, GeneratedFile, Language, NodeProgram, ProcfileEntry, quote_for_yaml,
    suite_relative_path,
};

/// Stands for a project that has no server of its own. CI installs the servers that `suite` names.
pub(crate) fn library_program(project: &Path, suite: Option<&str>) -> NodeProgram {
    let mut program = NodeProgram::from_file(project.into(), "no server of its own".into());
    let servers = SERVERS.iter().filter(|it| {
        suite
            .unwrap_or(SUITE)
            .contains(&format!("system: {}", it.system))
    });
    program.processes = Vec::from_iter(servers.map(|server| ProcfileEntry {
        name: server.group.into(),
        command: String::new(),
        server: Some(server),
    }));
    program.interpreter.clear();
    program.language = if project.join("package.json").is_file() {
        Language::Node
    } else {
        Language::Python
    };
    program
}

/// The suite and its adapter; `None` if there is no draft in this language.
pub(crate) fn lock_files(project: &Path, language: Language) -> Option<[GeneratedFile; 2]> {
    let python = find_local_python(project).map(|path| suite_relative_path(&path));
    let (starter, name, adapter) = match language {
        Language::Python => (
            python.as_deref().unwrap_or("python3"),
            "lock_client.py",
            PYTHON,
        ),
        Language::Node => ("node", "lock_client.mjs", NODE),
        Language::Go | Language::Java | Language::Shell => return None,
    };
    let file = |name, about, text| GeneratedFile {
        path: Path::new(FOLDER).join(name),
        about,
        text,
        executable: false,
    };
    let suite = SUITE
        .replace("@STARTER@", &quote_for_yaml(starter))
        .replace("@ADAPTER@", name);
    Some([
        file(
            "suite.yaml",
            "the tests: the server, the load and the faults",
            suite,
        ),
        file(name, "the adapter: calls your lock library", adapter.into()),
    ])
}

const SUITE: &str = r#"# yaml-language-server: $schema=suite.schema.json
#
# A test of a lock library: see docs/how-to/lock-library.md.
suite: lock
defaults:
  target:
    type: command
    options:
      # The server that stores the locks. For others, see docs/how-to/dependencies.md.
      groups:
        store: { system: redis }
      client:
        adapter: [@STARTER@, "{{suite.dir}}/@ADAPTER@"]
        operations: [try-acquire, release]
        # Threads share a client, and wait for locks. For more, see docs/how-to/client-library.md.
        supports: [share, wait]
  # If the lock ends with a connection, or the library renews it, write `held_until: session`.
  # `renews_lease` says that a `renew` without an answer starts the lease again.
  workload: { type: mutex, held_until: lease, renews_lease: true }
runs:
  - { name: load, nemesis: none }
  - { name: faults, nemesis: auto }
"#;

const PYTHON: &str = r#""""Calls the lock of redis-py. Replace it with your own library."""

import redis
from tribunal import Failed, serve_adapter

LEASE_MS = 1000


def connect(node):
    # The environment variable TRIBUNAL_ADDRS lists all nodes, as Redlock needs.
    return redis.Redis(node.host, node.port, socket_timeout=node.timeout_ms / 1000, retry=None)


def invoke(server, op):
    if op.name == "try-acquire":
        op.local.lock = server.lock(op.key, timeout=LEASE_MS / 1000)
        if not op.local.lock.acquire(blocking=op.wait > 0, blocking_timeout=op.wait):
            raise Failed("held")
        return {"lease_ms": LEASE_MS}
    if op.name != "release":
        raise Failed("not-supported")
    try:
        op.local.lock.release()
    except (AttributeError, redis.exceptions.LockError):
        raise Failed("precondition-failed") from None


serve_adapter(invoke, connect)
"#;

const NODE: &str = r#"// Calls the lock of redis-semaphore. Replace it with your own library.
import Redis from "ioredis";
import { Mutex } from "redis-semaphore";
import { Failed, serveAdapter } from "./tribunal.mjs";

const LEASE_MS = 1000;

function connect(node) {
  // The environment variable TRIBUNAL_ADDRS lists all nodes, as Redlock needs.
  const server = new Redis(node.port, node.host, { commandTimeout: node.timeout_ms });
  return { server, close: () => server.disconnect() };
}

async function invoke({ server }, op) {
  if (op.name === "try-acquire") {
    const wait = op.wait_ms ? { acquireTimeout: op.wait_ms } : { acquireAttemptsLimit: 1 };
    op.local.lock = new Mutex(server, op.key, { lockTimeout: LEASE_MS, refreshInterval: 0, ...wait });
    if (!(await op.local.lock.tryAcquire())) throw new Failed("held");
    return { lease_ms: LEASE_MS };
  }
  if (op.name !== "release") throw new Failed("not-supported");
  if (!op.local.lock) throw new Failed("precondition-failed");
  await op.local.lock.release();
}

serveAdapter(invoke, connect);
"#;
