# Huey runs Python functions as background tasks. Its rate limits have a `limit`, "Maximum invocations in the
# given window", and a window of `per` seconds
# (https://huey.readthedocs.io/en/latest/api.html#Huey.rate_limit). Workers that start a window at the same
# time reset each other's counts. See harness/findings/huey/README.md for the cause and a standalone
# reproducer.
suite: huey-rate-limit
about: Huey runs more tasks than a rate limit allows, without any fault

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
      # The last argument is the number of workers.
      command: [python3, node.py, "{{node.host}}", "{{node.port}}", "8"]
      files:
        node.py: |
          import itertools, queue, subprocess, sys, threading, time
          from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
          from huey import RedisHuey
          from huey.exceptions import RateLimitExceeded

          host, port, workers = sys.argv[1], *map(int, sys.argv[2:])
          huey = RedisHuey(host=host)
          tickets, answers = itertools.count(), {}

          # Each of ten limits allows one task in each second. So a limit and the second make a unique id.
          @huey.task()
          def run(ticket):
              name, before, second = f"limit {ticket // 10 % 10}", int(time.time()), None
              try:
                  with huey.rate_limit(name, limit=1, per=1):
                      second = int(time.time())
              except RateLimitExceeded:
                  pass
              # If the second has changed, nobody knows to which one the task belongs.
              status = 409 if second is None else 200 if second == before else 504
              answers.pop(ticket).put((status, f'"{name}, second {second}"'.encode()))

          class Handler(BaseHTTPRequestHandler):
              protocol_version = "HTTP/1.1"
              log_message = lambda *_: None

              def do_POST(self):
                  ticket = next(tickets)
                  answer = answers[ticket] = queue.Queue()
                  run(ticket)
                  status, body = answer.get()
                  self.send_response(status)
                  self.send_header("Content-Length", str(len(body)))
                  self.end_headers()
                  self.wfile.write(body)

          subprocess.Popen(["redis-server", "--bind", host, "--protected-mode", "no", "--save", ""])
          while subprocess.run(["redis-cli", "-h", host, "ping"], capture_output=True).returncode:
              time.sleep(0.1)
          threading.Thread(target=ThreadingHTTPServer((host, port), Handler).serve_forever, daemon=True).start()
          huey.create_consumer(workers=workers, periodic=False).run()
      client:
        http:
          operations:
            generate: { method: POST, path: "/{{key}}", value: "", fail: [409] }
  workload: unique-ids
  nodes: 1
  time: 10s
  timeout: 5s
  nemesis: none

runs:
  - name: eight-workers
    expect: [duplicate-id]
    finding:
      source: found by Tribunal, not yet confirmed by its authors
      says: "{version} with several workers runs two tasks in a second for which its rate limit allows one."

  # Control: one worker.
  - name: control-one-worker
    target:
      type: command
      options:
        <<: *options
        command: [python3, node.py, "{{node.host}}", "{{node.port}}", "1"]
    expect: valid
