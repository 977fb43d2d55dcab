# Bottleneck limits how many jobs run at once in Node.js. With Redis, "`{ maxConcurrent: 5 }` guarantees no
# more than 5 jobs can ever run at a time in the entire cluster of limiters". It also recommends an
# `expiration` for every job (https://github.com/SGrondin/bottleneck#clustering). But Redis and the limiter
# start this timer at different moments. See harness/findings/bottleneck/README.md for the cause and a
# standalone reproducer.
suite: bottleneck-clustering
about: Bottleneck runs more jobs at once than a cluster may, if one with an expiration is retried

defaults:
  target:
    type: command
    options: &options
      version:
        - sh
        - -c
        - redis-server --version > /dev/null &&
          node -p "'Bottleneck ' + require('$(npm root -g)/bottleneck/package.json').version"
      install: npm install -g bottleneck@2.19.5 ioredis@6.2.0 && apt-get install redis-server
      # The last argument is the `expiration` of a job in milliseconds.
      command: [node, node.js, "{{node.addr}}", "1000"]
      files:
        node.js: |
          const { execSync, spawn } = require("child_process");
          module.paths.push(execSync("npm root -g").toString().trim());
          const Bottleneck = require("bottleneck");

          const [host, port] = process.argv[2].split(":");
          const expiration = Number(process.argv[3]);
          spawn("redis-server", ["--bind", host, "--protected-mode", "no", "--save", ""]);

          // Each lock is a cluster of two limiters, which together run one job at a time. It retries failed jobs.
          const clusters = new Map();
          function limiter(id) {
            if (!clusters.has(id)) clusters.set(id, [0, 1].map(() => {
              const options = { id, maxConcurrent: 1, datastore: "ioredis", clientOptions: { host } };
              return new Bottleneck(options).on("failed", () => 0).on("error", () => {});
            }));
            return clusters.get(id).reverse()[0];
          }

          // A client has the lock while its job runs. The first attempt fails after 900 ms, the second does not.
          const running = new Map();
          function acquire(client, answer) {
            let attempts = 0, late = false;
            setTimeout(() => { if (attempts === 0) { late = true; answer(409); } }, 300);
            limiter(client.split("/")[1]).schedule({ expiration }, () => new Promise((succeed, fail) => {
              if (late) return succeed();
              running.set(client, succeed);
              attempts += 1;
              if (attempts > 1) return;
              answer(200);
              setTimeout(fail, 900, new Error("not yet"));
            })).catch(() => {});
          }

          require("http").createServer((request, response) => {
            const answer = (status) => response.writeHead(status, { "Content-Length": 0 }).end();
            if (request.method === "POST") return acquire(request.url, answer);
            if (request.method === "DELETE") running.get(request.url)();
            answer(200);
          }).listen(port, host);
      client:
        http:
          operations:
            # The limiter stops the second attempt after a second, so a late client has lost its lock.
            try-acquire: { method: POST, path: "/{{key}}/{{process}}", answer: { lease_ms: 1850 }, fail: [409] }
            release: { method: DELETE, path: "/{{key}}/{{process}}" }
  workload: { type: mutex, locks: 5, hold: 1600ms..1800ms, abandon_share: 0 }
  nodes: 1
  clients: 20
  time: 15s
  timeout: 3s
  nemesis: none

runs:
  - name: retries
    expect: [double-hold]
    finding:
      source: found by Tribunal, not yet confirmed by its authors
      says: "{version} runs two jobs at once where one may, if one that has an `expiration` is retried."

  # Control: the same jobs, which expire much later.
  - name: control-later
    target:
      type: command
      options:
        <<: *options
        command: [node, node.js, "{{node.addr}}", "20000"]
    expect: valid
