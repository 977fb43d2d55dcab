# pycrdt 0.14.13 contains Yrs 0.28.0, which can leave an update unapplied if it arrives out of order.
# See harness/findings/pycrdt/README.md for the cause and a standalone reproducer.
suite: pycrdt-reordered-updates
about: replicas of a pycrdt map diverge if updates arrive out of order

defaults:
  target:
    type: command
    options: &options
      version: [python3, -c, "from importlib.metadata import version; print('pycrdt', version('pycrdt'))"]
      install: pip install pycrdt==0.14.13
      command: [python3, store.py, "{{node.addr}}", "{{peers:$addr}}"]
      files:
        store.py: |
          """store.py ADDRESS PEERS: a replicated map in memory, on pycrdt.

          A node sends each of its updates to every peer until the peer has applied it. Each batch is in reverse order.
          """

          import json
          import random
          import sys
          import threading
          import time
          from collections import deque
          from concurrent.futures import ThreadPoolExecutor
          from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
          from typing import Any
          from urllib.request import Request, urlopen

          from pycrdt import Doc, Map, TransactionEvent

          BATCH_MAX = 100

          address, peers = sys.argv[1:3]
          outboxes: dict[str, deque[str]] = {peer: deque() for peer in peers.split(",")}


          class Replica:
              def __init__(self) -> None:
                  self.document = Doc()
                  self.entries = self.document.get("entries", type=Map)

              def handle(self, method: str, key: str, body: str) -> str:
                  if method == "PUT":
                      subscription = self.document.observe(self.publish)
                      self.entries[key] = body
                      self.document.unobserve(subscription)
                  elif method == "POST":
                      for update in json.loads(body):
                          self.document.apply_update(bytes.fromhex(update))
                  return str(self.entries.get(key, "null"))

              def publish(self, event: TransactionEvent) -> None:
                  for outbox in outboxes.values():
                      outbox.append(event.update.hex())


          # Only this thread touches the document.
          owner = ThreadPoolExecutor(1)
          replica = owner.submit(Replica).result()


          class Handler(BaseHTTPRequestHandler):
              def do_GET(self) -> None:
                  body = self.rfile.read(int(self.headers.get("Content-Length") or 0)).decode()
                  answer = owner.submit(replica.handle, self.command, self.path, body).result().encode()
                  self.send_response(200)
                  self.send_header("Content-Length", str(len(answer)))
                  self.end_headers()
                  self.wfile.write(answer)

              do_PUT = do_POST = do_GET

              def log_message(self, format: str, *args: Any) -> None:
                  pass


          def send_updates(peer: str) -> None:
              outbox = outboxes[peer]
              while True:
                  if len(outbox) < BATCH_MAX:
                      time.sleep(random.uniform(0.5, 2))
                  batch = [outbox.popleft() for _ in range(min(len(outbox), BATCH_MAX))]
                  batch.reverse()
                  while batch:
                      try:
                          urlopen(Request(f"http://{peer}/", json.dumps(batch).encode()), timeout=2).read()
                          break
                      except OSError:
                          time.sleep(0.2)


          for peer in outboxes:
              threading.Thread(target=send_updates, args=[peer], daemon=True).start()
          host, port = address.split(":")
          ThreadingHTTPServer.request_queue_size = 128
          ThreadingHTTPServer((host, int(port)), Handler).serve_forever()
      client:
        http:
          operations:
            read: { method: GET, path: "/{{key}}", value: "" }
            write: { method: PUT, path: "/{{key}}", body: "{{json:value}}" }
  # A writer's next update hides the loss, so only its last batch counts. The skew keeps all keys in use.
  workload: { type: convergence, objects: 24, skew: 0.1, settle_ms: 6000 }
  nodes: 3
  rate: 200
  time: 5s
  nemesis: none

runs:
  - name: reversed
    expect: [diverged, lost-update-after-settling]
    finding:
      source: found by Tribunal, not yet confirmed by its authors
      says: "{version} loses keys of a map if updates arrive out of order."

  # Control: the same store and the same order, on Yjs.
  - name: control-yjs
    target:
      type: command
      options:
        <<: *options
        version: [sh, -c, "node -p \"'Yjs ' + require('$(npm root -g)/yjs/package.json').version\""]
        install: npm install -g yjs@13.6.33
        command: [node, store.js, "{{node.addr}}", "{{peers:$addr}}"]
        files:
          store.js: |
            // store.js ADDRESS PEERS: the replicated map of store.py, on Yjs.
            const { execSync } = require("node:child_process");
            const { createServer } = require("node:http");
            const { text } = require("node:stream/consumers");
            const { setTimeout: sleep } = require("node:timers/promises");

            module.paths.push(execSync("npm root -g").toString().trim());
            const Y = require("yjs");

            const BATCH_MAX = 100;

            const [host, port] = process.argv[2].split(":");
            /** @type {Map<string, string[]>} */
            const outboxes = new Map(process.argv[3].split(",").map((peer) => [peer, []]));
            const doc = new Y.Doc();
            const entries = doc.getMap("entries");

            /** @param {Uint8Array} update */
            function publish(update) {
              for (const outbox of outboxes.values()) outbox.push(Buffer.from(update).toString("hex"));
            }

            /** @type {(method: string | undefined, key: string, body: string) => string} */
            function handle(method, key, body) {
              if (method === "PUT") {
                doc.once("update", publish);
                entries.set(key, body);
              } else if (method === "POST") {
                for (const update of JSON.parse(body)) Y.applyUpdate(doc, Buffer.from(update, "hex"));
              }
              return entries.get(key) ?? "null";
            }

            /** @type {(peer: string, batch: string[]) => Promise<boolean>} */
            async function post(peer, batch) {
              const request = { method: "POST", body: JSON.stringify(batch), signal: AbortSignal.timeout(2000) };
              return fetch(`http://${peer}/`, request).then((response) => response.text()).then(() => true, () => false);
            }

            /** @type {(peer: string, outbox: string[]) => Promise<never>} */
            async function sendUpdates(peer, outbox) {
              for (;;) {
                if (outbox.length < BATCH_MAX) await sleep(500 + 1500 * Math.random());
                const batch = outbox.splice(0, BATCH_MAX).toReversed();
                while (batch.length > 0 && !(await post(peer, batch))) await sleep(200);
              }
            }

            for (const [peer, outbox] of outboxes) sendUpdates(peer, outbox);
            createServer((request, response) => {
              // A fault can break the connection in the middle of a request.
              text(request).then((body) => response.end(handle(request.method, request.url ?? "", body)), () => response.destroy());
            }).listen(Number(port), host);
    expect: valid
