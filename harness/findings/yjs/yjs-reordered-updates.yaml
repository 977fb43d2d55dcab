# Yjs 13.6.33 can leave updates pending although all of them have arrived, if they arrive out of order.
# See harness/findings/yjs/README.md for the cause and a standalone reproducer.
suite: yjs-reordered-updates
about: replicas of a Yjs map diverge if updates overtake each other

defaults:
  target:
    type: command
    options: &options
      version: [sh, -c, "node -p \"'Yjs ' + require('$(npm root -g)/yjs/package.json').version\""]
      install: npm install -g yjs@13.6.33
      command: [node, store.js, "{{node.addr}}", "{{peers:$id=$addr}}", reordered]
      files:
        store.js: |
          // store.js ADDRESS PEERS ordered|reordered: a replicated map in memory, on Yjs. Each key is a document.
          // A node sends each of its updates to every peer until the peer has applied it. Half of those for n3 are late.
          const { execSync } = require("node:child_process");
          const { createServer } = require("node:http");
          const { text } = require("node:stream/consumers");
          const { setTimeout: sleep } = require("node:timers/promises");

          module.paths.push(execSync("npm root -g").toString().trim());
          const Y = require("yjs");

          /** @typedef { { key: string, update: string, due: number } } Message */

          const DELAY_MS = 2500;

          const [host, port] = process.argv[2].split(":");
          const peers = Object.fromEntries(process.argv[3].split(",").map((peer) => peer.split("=")));
          /** @type {Map<string, Set<Message>>} */
          const outboxes = new Map(Object.values(peers).map((peer) => [peer, new Set()]));
          const isOrdered = process.argv[4] === "ordered";
          const documents = new Map();

          /** @param {string} key */
          function openDocument(key) {
            if (!documents.has(key)) documents.set(key, new Y.Doc());
            return documents.get(key);
          }

          /** @type {(key: string, update: Uint8Array) => void} */
          function publish(key, update) {
            for (const [peer, outbox] of outboxes) {
              // The other links are fast, so that n1 and n2 build on each other's values.
              const delay = peer === peers.n3 && Math.random() < 0.5 ? DELAY_MS : 0;
              outbox.add({ key, update: Buffer.from(update).toString("hex"), due: Date.now() + delay });
            }
          }

          /** @type {(method: string | undefined, key: string, body: string) => string} */
          function handle(method, key, body) {
            const doc = openDocument(key);
            if (method === "PUT") {
              doc.once("update", (/** @type {Uint8Array} */ update) => publish(key, update));
              doc.getMap("entries").set(key, body);
            } else if (method === "POST") {
              for (const message of JSON.parse(body)) {
                Y.applyUpdate(openDocument(message.key), Buffer.from(message.update, "hex"));
              }
            }
            return doc.getMap("entries").get(key) ?? "null";
          }

          /** @type {(peer: string, batch: Message[]) => Promise<boolean>} */
          async function post(peer, batch) {
            const request = { method: "POST", body: JSON.stringify(batch), signal: AbortSignal.timeout(2000) };
            return fetch(`http://${peer}/`, request).then((response) => response.text()).then(() => true, () => false);
          }

          /** @type {(peer: string, outbox: Set<Message>) => Promise<never>} */
          async function sendUpdates(peer, outbox) {
            for (;;) {
              await sleep(5);
              const batch = [];
              for (const message of outbox) {
                if (message.due <= Date.now()) batch.push(message);
                else if (isOrdered) break;
              }
              if (batch.length > 0 && (await post(peer, batch))) for (const message of batch) outbox.delete(message);
            }
          }

          for (const [peer, outbox] of outboxes) sendUpdates(peer, outbox);
          createServer((request, response) => {
            // A fault can break the connection in the middle of a request.
            text(request).then((body) => response.end(handle(request.method, request.url ?? "", body)), () => response.destroy());
          }).listen(Number(port), host);
      client:
        http:
          operations:
            read: { method: GET, path: "/{{key}}", value: "" }
            write: { method: PUT, path: "/{{key}}", body: "{{json:value}}" }
  # The skew spreads the writes over more keys at a time, so that those of one key are rarely concurrent.
  workload: { type: convergence, objects: 16, skew: 0.1, readers_share: 0.1, settle_ms: 6000 }
  nodes: 3
  rate: 70
  time: 15s
  nemesis: none

runs:
  - name: reordered
    expect: [diverged, lost-update-after-settling]
    finding:
      source: found by Tribunal, not yet confirmed by its authors
      says: "{version} loses keys of a map if updates overtake each other."

  # Control: the same delays, but each node's updates arrive in order.
  - name: control-ordered
    target:
      type: command
      options:
        <<: *options
        command: [node, store.js, "{{node.addr}}", "{{peers:$id=$addr}}", ordered]
    expect: valid
