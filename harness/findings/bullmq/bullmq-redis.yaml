# BullMQ runs background jobs for Node.js. It promises at-least-once delivery, even if a worker crashes
# (https://docs.bullmq.io). No violation was found, although the first fault is the same as in
# dramatiq-lost-messages. See harness/findings/bullmq/README.md for what that proves.
suite: bullmq-redis
about: BullMQ does every job from a queue in Redis, although Redis or its workers are killed or stand still

defaults:
  target:
    type: command
    options:
      version:
        - sh
        - -c
        - redis-server --version > /dev/null &&
          node -p "'BullMQ ' + require('$(npm root -g)/bullmq/package.json').version"
      install: npm install -g bullmq@6.7.12 ioredis@6.2.0 && apt-get install redis-server
      command: [node, node.js, "{{node.id}}", "{{node.host}}", "{{node.port}}", "{{cluster:$host}}"]
      files:
        node.js: |
          const { execSync, spawn } = require("child_process");
          module.paths.push(execSync("npm root -g").toString().trim());
          const { Redis } = require("ioredis");
          const { Queue, Worker } = require("bullmq");

          const [me, host, port, hosts] = process.argv.slice(2);
          const connection = { host: hosts.split(",")[0], maxRetriesPerRequest: null };
          const queue = new Queue("jobs", { connection }), done = new Redis(connection);
          for (const one of [queue, done]) one.on("error", () => {}); // They connect again.

          // The first node has Redis, which forgets nothing. All others have a worker.
          if (me === "n1") {
            spawn("redis-server", ["--bind", host, "--protected-mode", "no", "--save", "", "--appendonly", "yes"]);
          } else {
            // Jobs of dead workers are done again after 5 s instead of half a minute.
            const options = { connection, concurrency: 20, lockDuration: 5000, stalledInterval: 2000 };
            const work = async ({ data }) => {
              await new Promise((resolve) => setTimeout(resolve, 300));
              await done.sadd(data.key, data.value);
            };
            new Worker("jobs", work, options).on("error", () => {});
          }

          async function perform(request, key) {
            if (request.method === "GET") return (await done.smembers(key)).map(Number);
            let value = "";
            for await (const part of request) value += part;
            return (await queue.add("job", { key, value: Number(value) }, { delay: 3000 })).id;
          }

          require("http").createServer((request, response) => {
            const answer = (status, value) => response.writeHead(status).end(JSON.stringify(value));
            perform(request, request.url.slice(1)).then((value) => answer(200, value), (error) => answer(504, `${error}`));
          }).listen(port, host);
      ready: { http: "http://{{node.addr}}/ready" }
      client:
        http:
          operations:
            add: { method: POST, path: "/{{key}}", body: "{{json:value}}" }
            members: { method: GET, path: "/{{key}}", value: "" }
  fabric: switch
  workload: { type: set, operations_per_key: 200, settle_ms: 10000 }
  nodes: 3
  clients: 12
  rate: 60
  time: 18s
  timeout: 10s
  ready: 20s
  recovery: 20s
  expect: valid

runs:
  - name: redis-restarts
    nemesis:
      schedule: [{ at: 3s, hold: 12s, type: kill, nodes: [n1] }]
  - name: workers-restart
    nemesis:
      schedule: [{ at: 3s, hold: 2s, type: kill, nodes: [n2, n3] }]
  - name: worker-stands-still
    nemesis:
      schedule: [{ at: 3s, hold: 8s, type: pause, nodes: [n2] }]
