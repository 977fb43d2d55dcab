# PySyncObj replicates Python objects by Raft; Patroni can use it. It loses acknowledged writes in two ways,
# both found by Tribunal and not yet confirmed by its authors. See harness/findings/pysyncobj/README.md for
# the cause and a standalone reproducer.
suite: pysyncobj-lost-writes
about: PySyncObj loses acknowledged writes once it has compacted its log

defaults:
  target: &system
    type: command
    options: &options
      version: &version [python3, -c, "import pysyncobj.version as v; print('PySyncObj', v.VERSION)"]
      install: &install pip install pysyncobj==0.3.17
      # The last argument is the number of entries after which a node compacts its log.
      command: [python3, node.py, "{{node.host}}:4321", "{{node.addr}}", "{{peers:$host:4321}}", "20"]
      files: &files
        node.py: |
          import json, random, sys
          from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
          from pysyncobj import SyncObj, SyncObjConf, SyncObjException, replicated
          from pysyncobj.config import FAIL_REASON

          me, listen, peers, compact = sys.argv[1:]
          # What was certainly not done.
          REFUSED = (FAIL_REASON.QUEUE_FULL, FAIL_REASON.MISSING_LEADER, FAIL_REASON.REQUEST_DENIED)

          class Registers(SyncObj):
              def __init__(self):
                  # Something to keep besides, so that a snapshot takes several messages.
                  self.kept = {n: random.Random(n).randbytes(512).hex() for n in range(150)}
                  conf = SyncObjConf(journalFile="journal", fullDumpFile="dump",
                                     connectionRetryTime=0.5, logCompactionMinEntries=int(compact))
                  super().__init__(me, [peer for peer in peers.split(",") if peer], conf)

              @replicated
              def write(self, key, value):
                  self.kept[key] = value

              @replicated
              def read(self, key):
                  return self.kept.get(key)

          registers = Registers()

          class Handler(BaseHTTPRequestHandler):
              protocol_version = "HTTP/1.1"
              log_message = lambda *_: None

              def do_GET(self):
                  body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
                  _, what, *key = self.path.split("/")
                  leader = registers._getLeader()
                  try:
                      if what == "ready":
                          code, value = (200 if registers.isReady() and leader else 503), str(leader)
                      elif what == "write":
                          code, value = 200, registers.write(*key, json.loads(body), sync=True, timeout=1)
                      else:
                          code, value = 200, registers.read(*key, sync=True, timeout=1)
                  except SyncObjException as error:
                      code, value = (503 if error.errorCode in REFUSED else 504), str(error.errorCode)
                  answer = json.dumps(value).encode()
                  self.send_response(code)
                  self.send_header("Content-Length", str(len(answer)))
                  self.end_headers()
                  self.wfile.write(answer)

              do_POST = do_GET

          host, port = listen.rsplit(":", 1)
          ThreadingHTTPServer((host, int(port)), Handler).serve_forever()
      ready: &ready { http: "http://{{node.addr}}/ready" }
      client: &client
        http:
          operations:
            read: { method: GET, path: "/read/{{key}}", value: "", fail: [503] }
            write: { method: POST, path: "/write/{{key}}", body: "{{json:value}}", fail: [503] }
  fabric: switch
  workload: { type: register, read_share: 0.4, operations_per_key: 400 }
  nodes: 3
  clients: 8
  rate: 200
  time: 40s
  timeout: 3s
  ready: 30s
  recovery: 30s

runs:
  # A leader is paused while the others elect a new one and compact their logs. After it resumes, the first
  # part of a snapshot makes it commit entries that no other node has.
  - name: deposed-leader
    nemesis: &sleep
      faults: [pause]
      quiet: 1s..2s
      hold: 4s..6s
    expect: [stale-read, not-linearizable, phantom-read, wrongly-empty]
    finding:
      source: found by Tribunal, not yet confirmed by its authors
      says: >-
        {version}: a leader that was away acknowledges writes that no node has, when it gets a snapshot.

  # All nodes are killed during log compaction. A node whose journal begins before its dump ends drops the
  # journal, with everything acknowledged since the dump.
  - name: killed-while-compacting
    nemesis: &kill
      faults: [{ type: kill, nodes: all }]
      quiet: 1s..2s
      hold: 100ms
    expect: [stale-read, not-linearizable, phantom-read, wrongly-empty]
    finding:
      source: found by Tribunal, not yet confirmed by its authors
      says: >-
        {version} loses acknowledged writes if it is killed between writing a dump and cutting its journal.

  # Controls: the same faults, and logs that are never compacted.
  - name: control-deposed-leader
    target: &never
      type: command
      options:
        version: *version
        install: *install
        command: [python3, node.py, "{{node.host}}:4321", "{{node.addr}}", "{{peers:$host:4321}}", "1000000"]
        files: *files
        ready: *ready
        client: *client
    nemesis: *sleep
    expect: valid
  - name: control-killed
    target: *never
    nemesis: *kill
    expect: valid
