# Dramatiq runs Python functions as background jobs. It promises reliable delivery: a message is acknowledged
# only when its job is done (https://dramatiq.io/motivation.html). With Redis, this holds if a worker dies. If
# Redis is down for some seconds while the worker keeps running, some messages wait until the worker is
# restarted. See harness/findings/dramatiq/README.md for the cause and a standalone reproducer.
suite: dramatiq-lost-messages
about: Dramatiq delivers some delayed messages only once its worker is restarted, after Redis was away

defaults:
  target:
    type: command
    options:
      version:
        - sh
        - -c
        - redis-server --version > /dev/null && exec python3 -c "import dramatiq; print('Dramatiq', dramatiq.__version__)"
      install: pip install 'dramatiq[redis]==2.2.1' redis==8.2.1 && apt-get install redis-server
      command: [python3, node.py, "{{node.id}}", "{{node.addr}}", "{{cluster:$host}}"]
      files:
        node.py: |
          import json, subprocess, sys
          from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
          import dramatiq, redis
          from dramatiq.brokers.redis import RedisBroker

          me, listen, hosts = sys.argv[1:]
          server = hosts.split(",")[0]
          # The first node has Redis, which forgets nothing. All others have a worker.
          if me == "n1":
              subprocess.Popen(["redis-server", "--bind", server, "--protected-mode", "no", "--save", "",
                                "--appendonly", "yes"])

          # Messages of dead workers are delivered again after 20 s instead of a minute, and not by chance.
          dramatiq.set_broker(RedisBroker(host=server, heartbeat_timeout=20_000, maintenance_chance=1_000_000))
          done = redis.Redis(host=server)

          @dramatiq.actor(min_backoff=100, max_backoff=1000)
          def job(key, value):
              done.sadd(key, value)

          class Handler(BaseHTTPRequestHandler):
              protocol_version = "HTTP/1.1"
              log_message = lambda *_: None

              def do_GET(self):  # which jobs are done
                  self.answer(lambda key: [int(value) for value in done.smembers(key)])

              def do_POST(self):  # a new job
                  value = int(self.rfile.read(int(self.headers["Content-Length"])))
                  self.answer(lambda key: job.send_with_options(args=(key, value), delay=3000).message_id)

              def answer(self, perform):
                  try:
                      code, value = 200, perform(self.path[1:])
                  except Exception as error:  # It may have been sent.
                      code, value = 504, str(error)
                  body = json.dumps(value).encode()
                  self.send_response(code)
                  self.send_header("Content-Length", str(len(body)))
                  self.end_headers()
                  self.wfile.write(body)

          if me != "n1":
              dramatiq.Worker(dramatiq.get_broker()).start()
          host, port = listen.rsplit(":", 1)
          ThreadingHTTPServer((host, int(port)), Handler).serve_forever()
      ready: { http: "http://{{node.addr}}/ready" }
      client:
        http:
          operations:
            add: { method: POST, path: "/{{key}}", body: "{{json:value}}" }
            members: { method: GET, path: "/{{key}}", value: "" }
  fabric: switch
  # Leaves enough time after the last fault to redeliver everything.
  workload: { type: set, operations_per_key: 200, settle_ms: 24000 }
  nodes: 2
  clients: 10
  rate: 40
  time: 18s
  timeout: 10s
  ready: 20s
  recovery: 20s

runs:
  # Redis is killed and restarted without data loss. The worker has discarded its fetched messages, or its
  # thread for delayed messages has died. The worker is not restarted, as that would deliver them.
  - name: redis-restarts
    nemesis:
      schedule: [{ at: 3s, hold: 12s, type: kill, nodes: [n1] }]
    expect: [lost-element]
    finding:
      source: found by Tribunal, not yet confirmed by its authors; partly dramatiq#527 (2023)
      says: >-
        {version}: after Redis was away for some seconds, a worker delivers the delayed messages that it had
        fetched, and sometimes all delayed ones, only once it is restarted.

  # Control: the worker is killed and restarted instead.
  - name: control-worker-restarts
    nemesis:
      schedule: [{ at: 3s, hold: 2s, type: kill, nodes: [n2] }]
    expect: valid
