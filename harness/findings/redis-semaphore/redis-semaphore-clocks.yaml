# redis-semaphore provides Redis locks and semaphores for Node.js. Its semaphores compare timestamps from the
# clocks of different servers. Its documentation recommends a `lockTimeout` (the lifetime of a permit) greater
# than the clock skew, and a `refreshInterval` that is "less enough" than `lockTimeout`, such as the default
# of 80 % (https://github.com/swarthy/redis-semaphore#semaphore). Here, `lockTimeout` is twice the skew, and
# the default is not short enough. See harness/findings/redis-semaphore/README.md for the cause and a
# standalone reproducer.
suite: redis-semaphore-clocks
about: redis-semaphore grants a permit twice by default if clocks differ by half of its timeout

defaults:
  target:
    type: command
    options: &options
      version:
        - sh
        - -c
        - redis-server --version > /dev/null &&
          node -p "'redis-semaphore ' + require('$(npm root -g)/redis-semaphore/package.json').version"
      install: npm install -g redis-semaphore@5.8.0 ioredis@6.2.0 && apt-get install redis-server
      # The last argument is the `refreshInterval`: 80 % of `lockTimeout` by default.
      command: [node, node.js, "{{node.id}}", "{{node.host}}", "{{node.port}}", "{{cluster:$host}}", "800"]
      files:
        node.js: |
          const { execSync, spawn } = require("child_process");
          module.paths.push(execSync("npm root -g").toString().trim());
          const { Redis } = require("ioredis");
          const { Semaphore } = require("redis-semaphore");

          const [me, host, port, hosts, refreshInterval] = process.argv.slice(2);
          const [server] = hosts.split(",");
          if (me === "n1") spawn("redis-server", ["--bind", server, "--protected-mode", "no", "--save", ""]);
          const redis = new Redis({ host: server });
          const held = new Map();

          // A semaphore with one permit, which is valid for a second.
          async function perform(method, client) {
            if (method === "DELETE") return held.get(client).release();
            const options = {
              lockTimeout: 1000, refreshInterval: Number(refreshInterval), acquireAttemptsLimit: 1, onLockLost() {},
            };
            const semaphore = new Semaphore(redis, client.split("/")[1], 1, options);
            held.set(client, semaphore);
            return semaphore.tryAcquire();
          }

          require("http").createServer((request, response) => {
            const answer = (status) => response.writeHead(status, { "Content-Length": 0 }).end();
            perform(request.method, request.url).then((got) => answer(got === false ? 409 : 200), () => answer(504));
          }).listen(port, host);
      client:
        http:
          operations:
            # The library would notice a lost permit after 800 ms, so clients rely on it for no longer.
            try-acquire: { method: POST, path: "/{{key}}/{{process}}", answer: { lease_ms: 800 }, fail: [409] }
            release: { method: DELETE, path: "/{{key}}/{{process}}" }
  fabric: switch
  workload: { type: mutex, hold: 600ms..900ms, abandon_share: 0 }
  nodes: 2
  time: 10s

runs:
  - name: half-of-the-timeout
    nemesis: &ahead
      schedule: [{ at: 0s, hold: 10s, type: clock-jump, by: 500ms, nodes: [n2] }]
    expect: [double-hold]
    finding:
      source: found by Tribunal, not yet confirmed by its authors
      says: >-
        {version} with its default `refreshInterval` grants the same permit twice if the clocks of two servers
        differ by half of `lockTimeout`.

  # Control: the clocks agree.
  - name: control-same-time
    nemesis: none
    expect: valid

  # Control: the clocks differ as much, but permits are renewed more often.
  - name: control-shorter-refresh
    target:
      type: command
      options:
        <<: *options
        command: [node, node.js, "{{node.id}}", "{{node.host}}", "{{node.port}}", "{{cluster:$host}}", "200"]
    nemesis: *ahead
    expect: valid
