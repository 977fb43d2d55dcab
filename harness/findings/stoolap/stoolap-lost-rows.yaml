# Stoolap is an embedded SQL database. With `sync_mode=full`, the "max data loss" is 0
# (https://github.com/stoolap/stoolap/blob/main/docs/_docs/architecture/persistence.md). But if the process is
# killed during a checkpoint, rows committed since the previous one can be lost. See
# harness/findings/stoolap/README.md for the cause and a standalone reproducer.
suite: stoolap-lost-rows
about: Stoolap can lose committed rows if it is killed during a checkpoint

defaults:
  target:
    type: command
    options: &options
      version: [python3, -c, "from importlib.metadata import version; print('Stoolap', version('stoolap-python'))"]
      install: pip install stoolap-python==0.4.2
      # The server is killed once, and restarted.
      command:
        - sh
        - -c
        - &server "python3 node.py {{node.addr}} & eval \"$0\"; kill -9 $!; exec python3 node.py {{node.addr}}"
        # Kills it during its first checkpoint. The loop spins, as a checkpoint takes only milliseconds.
        - sleep 3; until [ -e sets/wal/checkpoint.meta ]; do :; done
      files:
        node.py: |
          import json, os, sys
          from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
          from stoolap import Database

          db = Database.open(f"file://{os.getcwd()}/sets?sync_mode=full&checkpoint_interval=5")
          # Each set is a table. The more there are, the longer a checkpoint takes.
          for number in range(20):
              db.exec(f"CREATE TABLE IF NOT EXISTS s{number} (element INTEGER PRIMARY KEY)")

          class Handler(BaseHTTPRequestHandler):
              protocol_version = "HTTP/1.1"
              log_message = lambda *_: None

              def do_GET(self):
                  self.answer([row["element"] for row in db.query(f"SELECT element FROM {self.path[1:]}")])

              def do_POST(self):
                  element = int(self.rfile.read(int(self.headers["Content-Length"])))
                  db.execute(f"INSERT INTO {self.path[1:]} VALUES ($1)", [element])
                  self.answer(None)

              def answer(self, value):
                  body = json.dumps(value).encode()
                  self.send_response(200)
                  self.send_header("Content-Length", str(len(body)))
                  self.end_headers()
                  self.wfile.write(body)

          host, port = sys.argv[1].rsplit(":", 1)
          server = ThreadingHTTPServer((host, int(port)), Handler)
          open("ready", "w").close()
          server.serve_forever()
      reset: ["true"]    # so that the sets are called s0 to s19
      client:
        http:
          operations:
            add: { method: POST, path: "/{{key}}", body: "{{json:value}}" }
            members: { method: GET, path: "/{{key}}", value: "" }
  workload: { type: set, objects: 20 }
  nodes: 1
  clients: 4
  rate: 40     # a checkpoint is postponed while there are many new rows
  time: 20s
  timeout: 3s
  ready: 30s
  nemesis: none

runs:
  - name: checkpoints
    expect: [lost-element]
    finding:
      source: found by Tribunal, not yet confirmed by its authors
      says: "{version} can lose committed rows if it is killed during a checkpoint."

  # Control: it is killed before its first checkpoint.
  - name: control-before-checkpoint
    target:
      type: command
      options:
        <<: *options
        command: [sh, -c, *server, "until [ -e ready ]; do sleep 0.1; done; sleep 2"]
    expect: valid
