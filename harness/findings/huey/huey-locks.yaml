# Huey runs Python functions as background tasks. `lock_task` "prevents multiple invocations of a task from
# running concurrently", and its `ttl` frees the lock if a worker is killed
# (https://huey.readthedocs.io/en/latest/guide.html). A task that takes longer than `ttl` loses its lock, and
# then releases the lock of the next task. See harness/findings/huey/README.md for the cause and a standalone
# reproducer.
suite: huey-locks
about: Huey runs two tasks with one lock at once, after another one took longer than its time to live

defaults:
  target:
    type: command
    options: &options
      version:
        - sh
        - -c
        - redis-server --version > /dev/null &&
          exec python3 -c "from importlib.metadata import version; print('Huey', version('huey'))"
      install: pip install huey==3.5.5 redis && apt-get install redis-server
      # The last argument is the `ttl` in seconds.
      command: [python3, node.py, "{{node.host}}", "{{node.port}}", "1"]
      files:
        node.py: |
          import subprocess, sys, threading, time
          from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
          from queue import Queue
          from huey import RedisExpireHuey
          from huey.exceptions import TaskLockedException

          host, port, ttl = sys.argv[1], *map(int, sys.argv[2:])
          huey = RedisExpireHuey(host=host)
          answers, ended = {}, {}

          # A client has the lock while its task runs.
          @huey.task()
          def run(client):
              try:
                  with huey.lock_task(client.split("/")[1], ttl=ttl):
                      answers[client].put(200)
                      ended[client].wait()
              except TaskLockedException:
                  answers[client].put(409)

          class Handler(BaseHTTPRequestHandler):
              protocol_version = "HTTP/1.1"
              log_message = lambda *_: None

              def do_POST(self):
                  answers[self.path], ended[self.path] = Queue(), threading.Event()
                  run(self.path)
                  self.answer(answers[self.path].get())

              def do_DELETE(self):
                  ended[self.path].set()
                  self.answer(200)

              def answer(self, status):
                  self.send_response(status)
                  self.send_header("Content-Length", "0")
                  self.end_headers()

          subprocess.Popen(["redis-server", "--bind", host, "--protected-mode", "no", "--save", ""])
          while subprocess.run(["redis-cli", "-h", host, "ping"], capture_output=True).returncode:
              time.sleep(0.1)
          threading.Thread(target=ThreadingHTTPServer((host, port), Handler).serve_forever, daemon=True).start()
          huey.create_consumer(workers=20, periodic=False).run()
      client:
        http:
          operations:
            # No client relies on a lock for longer than its `ttl`.
            try-acquire: { method: POST, path: "/{{key}}/{{process}}", answer: { lease_ms: 950 }, fail: [409] }
            release: { method: DELETE, path: "/{{key}}/{{process}}" }
  workload: { type: mutex, hold: 300ms..700ms, abandon_share: 0 }
  nodes: 1
  rate: 100
  time: 10s
  timeout: 5s
  # Some tasks take longer than a second.
  nemesis: { faults: [hold], quiet: 300ms..600ms, hold: 1200ms..1500ms }

runs:
  - name: short-ttl
    expect: [double-hold]
    finding:
      source: found by Tribunal, not yet confirmed by its authors
      says: "{version} lets a task that has lost its lock release that of the next one, so that a third one runs, too."

  # Control: the same tasks, and none takes longer than `ttl`.
  - name: control-long-ttl
    target:
      type: command
      options:
        <<: *options
        command: [python3, node.py, "{{node.host}}", "{{node.port}}", "60"]
    expect: valid
