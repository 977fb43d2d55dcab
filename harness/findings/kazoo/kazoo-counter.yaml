# kazoo is the ZooKeeper client for Python. Its documentation says that counter changes are atomic
# (https://kazoo.readthedocs.io/en/latest/api/recipe/counter.html). But if the connection breaks after
# ZooKeeper has written a change and before kazoo gets the answer, kazoo adds it again. See
# harness/findings/kazoo/README.md for the cause and a standalone reproducer.
suite: kazoo-counter
about: kazoo's counter counts twice if a connection breaks

defaults:
  target:
    type: command
    options: &options
      version:
        - sh
        - -c
        - ls /usr/share/java/zookeeper.jar > /dev/null &&
          exec python3 -c "from kazoo.version import __version__; print('kazoo', __version__)"
      install: pip install kazoo==2.11.0 && apt-get install zookeeper
      command: [python3, node.py, "{{node.id}}", "{{node.addr}}", "{{cluster:$host}}", default]
      files:
        node.py: |
          import json, subprocess, sys
          from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
          from kazoo.client import KazooClient
          from kazoo.retry import ForceRetryError, KazooRetry

          me, listen, hosts, retry = sys.argv[1:]
          # The first node has ZooKeeper.
          if me == "n1":
              subprocess.Popen(["java", "-Dzookeeper.admin.enableServer=false", "-cp", "/usr/share/java/zookeeper.jar",
                                "org.apache.zookeeper.server.ZooKeeperServerMain", "2181", "zookeeper"])

          # By default, kazoo tries again after conflicts and after lost connections.
          only_conflicts = KazooRetry(max_tries=-1)
          only_conflicts.retry_exceptions = (ForceRetryError,)
          zk = KazooClient(hosts.split(",")[0], command_retry=None if retry == "default" else only_conflicts)
          zk.start(timeout=60)

          class Handler(BaseHTTPRequestHandler):
              protocol_version = "HTTP/1.1"
              log_message = lambda *_: None

              def do_GET(self):
                  self.answer(lambda counter: counter.value)

              def do_POST(self):
                  value = int(self.rfile.read(int(self.headers["Content-Length"])))
                  self.answer(lambda counter: (counter + value).post_value)

              def answer(self, perform):
                  try:
                      code, value = 200, perform(zk.Counter(self.path))
                  except Exception as error:  # It may have been added.
                      code, value = 504, repr(error)
                  body = json.dumps(value).encode()
                  self.send_response(code)
                  self.send_header("Content-Length", str(len(body)))
                  self.end_headers()
                  self.wfile.write(body)

          host, port = listen.rsplit(":", 1)
          ThreadingHTTPServer((host, int(port)), Handler).serve_forever()
      ready: { http: "http://{{node.addr}}/ready" }
      client:
        http:
          operations:
            increment: { method: POST, path: "/{{key}}", body: "{{json:value}}" }
            count: { method: GET, path: "/{{key}}", value: "" }
  fabric: switch
  topology: { type: mesh, latency: 20ms }
  workload: { type: counter, objects: 50, falls: false }
  nodes: 2
  clients: 20
  rate: 200
  time: 10s
  timeout: 5s
  ready: 60s
  # Connections between kazoo and ZooKeeper break.
  nemesis: { faults: [reset], quiet: 300ms..600ms, hold: 10ms..50ms }

runs:
  - name: connections-break
    expect: [out-of-bounds]
    finding:
      source: found by Tribunal, not yet confirmed by its authors
      says: "{version}: a counter counts twice what was added once, if the connection breaks before the answer."

  # Control: kazoo retries after conflicts only. After a lost connection, it raises an error.
  - name: control-no-retry
    target:
      type: command
      options:
        <<: *options
        command: [python3, node.py, "{{node.id}}", "{{node.addr}}", "{{cluster:$host}}", only-conflicts]
    expect: valid
