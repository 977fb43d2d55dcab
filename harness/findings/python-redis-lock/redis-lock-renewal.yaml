# python-redis-lock provides Redis locks for Python. With `auto_renewal`, it renews a lock "so that it doesn't
# expire for as long as the lock is held"
# (https://github.com/ionelmc/python-redis-lock/blob/master/src/redis_lock/__init__.py). But if Redis is
# briefly down at a renewal, it never retries. See harness/findings/python-redis-lock/README.md for the cause
# and a standalone reproducer.
suite: redis-lock-renewal
about: python-redis-lock no longer renews a lock after Redis was away for a moment

defaults:
  target:
    type: command
    options:
      version:
        - sh
        - -c
        - redis-server --version > /dev/null &&
          exec python3 -c "import redis_lock; print('python-redis-lock', redis_lock.__version__)"
      install: pip install python-redis-lock==4.0.1 redis==8.2.1 && apt-get install redis-server
      groups:
        redis:
          # It forgets nothing.
          command: [redis-server, --bind, "{{node.host}}", --port, "{{node.port}}", --save, "", --appendonly, "yes"]
        app:
          command: [python3, node.py, "{{node.host}}", "{{node.port}}", "{{redis}}"]
          needs: [redis]
          files:
            node.py: |
              import sys
              from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
              from redis import Redis
              from redis_lock import Lock, NotAcquired

              host, port, server = sys.argv[1:]
              redis = Redis.from_url(f"redis://{server}")
              held = {}

              class Handler(BaseHTTPRequestHandler):
                  protocol_version = "HTTP/1.1"
                  log_message = lambda *_: None

                  # Locks expire after 24 s, and are renewed after 16 s.
                  def do_POST(self):
                      held[self.path] = Lock(redis, self.path.split("/")[1], expire=24, auto_renewal=True)
                      self.answer(lambda: held[self.path].acquire(blocking=False))

                  def do_DELETE(self):
                      self.answer(lambda: held.pop(self.path).release() is None)

                  def answer(self, perform):
                      try:
                          status = 200 if perform() else 409
                      except NotAcquired:
                          status = 409
                      except Exception:
                          status = 504
                      self.send_response(status)
                      self.send_header("Content-Length", "0")
                      self.end_headers()

              ThreadingHTTPServer((host, int(port)), Handler).serve_forever()
      client:
        group: app
        http:
          operations:
            try-acquire: { method: POST, path: "/{{key}}/{{process}}", fail: [409] }
            release: { method: DELETE, path: "/{{key}}/{{process}}", fail: [409] }
  workload: { type: mutex, hold: 30s..31s, abandon_share: 0 }
  clients: 6
  rate: 20
  time: 32s
  timeout: 10s
  recovery: 40s
  evidence: { ok_operations: 3, cross_observations: 0, final_reads: 0 }

runs:
  - name: away-at-renewal
    nemesis:
      schedule: [{ at: 15500ms, hold: 5500ms, type: kill, nodes: redis }]
    expect: [double-hold]
    finding:
      source: found by Tribunal, not yet confirmed by its authors
      says: "{version} no longer renews a lock if Redis is down at one renewal, and two clients hold it."

  # Control: Redis is down for as long, but back before the locks are renewed.
  - name: control-away-before
    nemesis:
      schedule: [{ at: 5s, hold: 5500ms, type: kill, nodes: redis }]
    expect: valid
