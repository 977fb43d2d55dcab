# kazoo is the ZooKeeper client for Python. Its leases are locks for a fixed time. Its documentation says that
# only one client at a time owns a lease, and may renew it without losing it
# (https://github.com/python-zk/kazoo/blob/master/kazoo/recipe/lease.py). But a renewal deletes the lease
# before it creates the new one. If the connection breaks in between, another client gets the lease. A lease
# also ends up to a second too early. See harness/findings/kazoo/README.md for the cause and a standalone
# reproducer.
suite: kazoo-leases
about: kazoo gives one lease to two clients if the connection breaks during a renewal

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
      # The last argument is the duration of a lease, in seconds.
      command: [python3, node.py, "{{node.id}}", "{{node.addr}}", "{{cluster:$host}}", "6"]
      files:
        node.py: |
          import subprocess, sys
          from datetime import timedelta
          from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
          from kazoo.client import KazooClient

          me, listen, hosts, seconds = sys.argv[1:]
          # The first node has ZooKeeper.
          if me == "n1":
              subprocess.Popen(["java", "-Dzookeeper.admin.enableServer=false", "-cp", "/usr/share/java/zookeeper.jar",
                                "org.apache.zookeeper.server.ZooKeeperServerMain", "2181", "zookeeper"])
          zk = KazooClient(hosts.split(",")[0])
          zk.start(timeout=60)

          class Handler(BaseHTTPRequestHandler):
              protocol_version = "HTTP/1.1"
              log_message = lambda *_: None

              def do_GET(self):
                  self.answer(200)

              def do_POST(self):  # a client asks for a lease, or renews its own
                  _, name, client = self.path.split("/")
                  try:
                      lease = zk.NonBlockingLease("/" + name, timedelta(seconds=int(seconds)), client)
                      self.answer(200 if lease else 409)
                  except Exception:  # It may have got the lease.
                      self.answer(504)

              def do_DELETE(self):  # a client no longer needs its lease, which lasts until its end
                  self.answer(200)

              def answer(self, code):
                  self.send_response(code)
                  self.send_header("Content-Length", "0")
                  self.end_headers()

          host, port = listen.rsplit(":", 1)
          ThreadingHTTPServer((host, int(port)), Handler).serve_forever()
      ready: { http: "http://{{node.addr}}/ready" }
      client:
        http:
          operations:
            # Clients rely on their leases for a second less, so it does not matter that these end too early.
            try-acquire: &ask { method: POST, path: "/{{key}}/{{process}}", answer: { lease_ms: 5000 }, fail: [409] }
            renew: *ask
            release: &release { method: DELETE, path: "/{{key}}/{{process}}" }
  fabric: switch
  topology: { type: mesh, latency: 20ms }
  workload: { type: mutex, locks: 10, hold: 300ms..600ms, renew_share: 1, abandon_share: 0 }
  nodes: 4
  clients: 20
  time: 25s
  timeout: 5s
  ready: 60s
  nemesis: none

runs:
  # Connections between kazoo and ZooKeeper break.
  - name: renewal-fails
    nemesis: { faults: [reset], quiet: 500ms..1s, hold: 10ms..50ms }
    expect: [double-hold]
    finding:
      source: found by Tribunal, not yet confirmed by its authors
      says: >-
        {version}: if the connection breaks while a client renews its lease, another client can get the lease
        before it has ended.

  # Control: the same load, but no connection breaks.
  - name: control-no-fault
    expect: valid

  # Clients rely on leases of two seconds until their end.
  - name: two-seconds
    target:
      type: command
      options:
        <<: *options
        command: &short [python3, node.py, "{{node.id}}", "{{node.addr}}", "{{cluster:$host}}", "2"]
        client:
          http:
            operations:
              try-acquire: { method: POST, path: "/{{key}}/{{process}}", answer: { lease_ms: 2000 }, fail: [409] }
              release: *release
    workload: &held { type: mutex, locks: 10, hold: 1500ms..2s }
    topology: { type: mesh, latency: 0ms }
    nodes: 1
    time: 10s
    expect: [double-hold]
    finding:
      source: found by Tribunal, not yet confirmed by its authors
      says: "{version}: a lease ends up to a second too early, and another client gets it, without any fault."

  # Control: the same leases, but clients rely on them for one second only.
  - name: control-a-second-less
    target:
      type: command
      options:
        <<: *options
        command: *short
        client:
          http:
            operations:
              try-acquire: { method: POST, path: "/{{key}}/{{process}}", answer: { lease_ms: 1000 }, fail: [409] }
              release: *release
    workload: *held
    topology: { type: mesh, latency: 0ms }
    nodes: 1
    time: 10s
    expect: valid
