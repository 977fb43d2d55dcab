# SAQ runs Python functions as background jobs, from a queue in PostgreSQL or Redis. In PostgreSQL, jobs can
# have a group. The documentation of `group_key` says that only one job per group is active at any time
# (https://github.com/tobymao/saq/blob/master/saq/job.py). So a group is a lock: a client holds it while its
# job runs. See harness/findings/saq/README.md for the cause and a standalone reproducer.
suite: saq-groups
about: SAQ runs several jobs of a group at once, without any fault

defaults:
  target:
    type: command
    options: &options
      version: [python3, -c, "from importlib.metadata import version; print('SAQ', version('saq'))"]
      install: pip install 'saq[postgres]==0.26.4' 'psycopg[binary]' && apt-get install postgresql
      # The number of workers, and the number of jobs that each runs at once.
      command: [python3, node.py, "{{node.addr}}", "2", "1"]
      files:
        node.py: |
          import asyncio, glob, itertools, os, subprocess, sys, time
          from saq import Queue, Worker

          host, port = sys.argv[1].rsplit(":", 1)
          workers, jobs = map(int, sys.argv[2:])
          tickets, waiting = itertools.count(), {}

          async def job(_, ticket):
              if ticket in waiting:  # Otherwise, its client has given up.
                  running, ended = waiting.pop(ticket)
                  running.set()
                  await ended.wait()

          def postgres():
              os.environ["PATH"] += "".join(":" + path for path in glob.glob("/usr/lib/postgresql/*/bin"))
              # PostgreSQL refuses to run as root.
              user = ["unshare", "--user", "--map-user=1000"] if os.geteuid() == 0 else []
              subprocess.run([*user, "initdb", "-D", "data", "-U", "saq", "-A", "trust", "-N"], check=True)
              subprocess.Popen([*user, "postgres", "-D", "data", "-h", host, "-k", "", "-F",
                                "-c", "log_min_messages=panic"])
              while subprocess.run(["pg_isready", "-h", host]).returncode:
                  time.sleep(0.1)

          async def main():
              queues = [Queue.from_url(f"postgres://saq@{host}/postgres") for _ in range(workers + 1)]
              for queue in queues:
                  await queue.connect()
              running = [Worker(queue, [job], concurrency=jobs).start() for queue in queues[1:]]

              # A client has the lock while its job runs.
              async def serve(reader, writer):
                  mine = {}
                  while request := await reader.readline():
                      while (await reader.readline()).strip():
                          pass
                      method, group, _ = request.decode().split()
                      status = 200
                      if method == "POST":
                          ticket, started, ended = next(tickets), asyncio.Event(), asyncio.Event()
                          waiting[ticket] = started, ended
                          await queues[0].enqueue("job", ticket=ticket, group_key=group, timeout=0)
                          try:
                              await asyncio.wait_for(started.wait(), 2)
                              mine[group] = ended
                          except asyncio.TimeoutError:
                              waiting.pop(ticket, None)
                              ended.set()
                              status = 409
                      elif method == "DELETE":
                          mine.pop(group).set()
                      writer.write(f"HTTP/1.1 {status} \r\nContent-Length: 0\r\n\r\n".encode())

              await asyncio.gather(*running, asyncio.start_server(serve, host, int(port)))

          postgres()
          asyncio.run(main())
      client:
        http:
          operations:
            try-acquire: { method: POST, path: "/{{key}}", fail: [409] }
            release: { method: DELETE, path: "/{{key}}" }
  workload: { type: mutex, abandon_share: 0 }
  nodes: 1
  time: 20s
  timeout: 3s
  ready: 60s
  nemesis: none

runs:
  # Two workers look for jobs at the same time. Neither sees what the other has just taken.
  - name: two-workers
    expect: [double-hold]
    finding:
      source: found by Tribunal, not yet confirmed by its authors
      says: "{version} runs two jobs of a group at once, if two workers look for jobs at the same time."

  # One worker takes several jobs at once, all from the same group.
  - name: one-worker
    target:
      type: command
      options:
        <<: *options
        command: [python3, node.py, "{{node.addr}}", "1", "10"]
    expect: [double-hold]
    finding:
      source: saq#298 (2026)
      says: "{version} runs several jobs of a group at once, if a worker takes several jobs at once."

  # Control: one worker, which runs one job at a time.
  - name: control-one-by-one
    target:
      type: command
      options:
        <<: *options
        command: [python3, node.py, "{{node.addr}}", "1", "1"]
    expect: valid
