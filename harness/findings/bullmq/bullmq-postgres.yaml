# BullMQ runs background jobs for Node.js. It promises at-least-once delivery, even if a worker crashes
# (https://docs.bullmq.io). Its new PostgreSQL queue is meant to guarantee the same. No violation was found.
# See harness/findings/bullmq/README.md for what that proves.
suite: bullmq-postgres
about: BullMQ does every job from a queue in PostgreSQL, although PostgreSQL or its workers are killed or stand still

defaults:
  target:
    type: command
    options:
      version: [sh, -c, "node -p \"'BullMQ ' + require('$(npm root -g)/bullmq/package.json').version\""]
      install: npm install -g bullmq@6.7.12 pg@8.23.1 && apt-get install postgresql
      command: [node, node.js, "{{node.id}}", "{{node.host}}", "{{node.port}}", "{{cluster:$host}}"]
      files:
        node.js: |
          const { execSync, spawn } = require("child_process");
          module.paths.push(execSync("npm root -g").toString().trim());
          const { Pool } = require("pg");
          const { Queue, Worker, createPostgresBackend, runMigrations } = require("bullmq");

          const [me, host, port, hosts] = process.argv.slice(2);
          const connection = { host: hosts.split(",")[0], user: "bullmq", database: "postgres" };
          const done = new Pool(connection);
          done.on("error", () => {}); // It connects again.
          const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

          // The first node has PostgreSQL, which refuses to run as root. All others have a worker.
          if (me === "n1") {
            const user = process.geteuid() === 0 ? "unshare --user --map-user=1000 " : "";
            const run = `export PATH="$PATH:$(echo /usr/lib/postgresql/*/bin | tr ' ' :)"
              [ -e data ] || ${user} initdb -D data -U bullmq -A trust -N
              echo host all all all trust > data/pg_hba.conf
              rm -f data/postmaster.pid
              exec ${user} postgres -D data -h ${host} -k '' -F -c log_min_messages=panic`;
            spawn("sh", ["-c", run], { stdio: "inherit" });
          }

          async function migrated() {
            for (;;) {
              try {
                const client = await done.connect();
                await runMigrations(client).finally(() => client.release());
                return done.query("CREATE TABLE IF NOT EXISTS done (key text, value int, PRIMARY KEY (key, value))");
              } catch (error) {
                await sleep(200);
              }
            }
          }

          async function perform(queue, request, key) {
            if (request.method === "GET") {
              const { rows } = await done.query("SELECT value FROM done WHERE key = $1", [key]);
              return rows.map((row) => row.value);
            }
            let value = "";
            for await (const part of request) value += part;
            return (await queue.add("job", { key, value: Number(value) }, { delay: 3000, attempts: 10, backoff: 1000 })).id;
          }

          migrated().then(() => {
            const queue = new Queue("jobs", { connection }, createPostgresBackend);
            queue.on("error", () => {});
            if (me !== "n1") {
              const work = async ({ data }) => {
                await sleep(300);
                await done.query("INSERT INTO done VALUES ($1, $2) ON CONFLICT DO NOTHING", [data.key, data.value]);
              };
              // Jobs of dead workers are done again after 5 s instead of half a minute.
              const options = { connection, concurrency: 20, lockDuration: 5000, stalledInterval: 2000 };
              new Worker("jobs", work, options, createPostgresBackend).on("error", () => {});
            }
            require("http").createServer((request, response) => {
              const answer = (status, value) => response.writeHead(status).end(JSON.stringify(value));
              const answered = perform(queue, request, request.url.slice(1));
              answered.then((value) => answer(200, value), (error) => answer(504, `${error}`));
            }).listen(port, host);
          });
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
  ready: 30s
  recovery: 20s
  expect: valid

runs:
  - name: postgres-restarts
    nemesis:
      schedule: [{ at: 3s, hold: 12s, type: kill, nodes: [n1] }]
  - name: workers-restart
    nemesis:
      schedule: [{ at: 3s, hold: 2s, type: kill, nodes: [n2, n3] }]
  - name: worker-stands-still
    nemesis:
      schedule: [{ at: 3s, hold: 8s, type: pause, nodes: [n2] }]
