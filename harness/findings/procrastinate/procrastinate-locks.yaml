# Procrastinate runs Python functions as background jobs, from a queue in PostgreSQL. A worker "will work
# until it is stopped by a signal" (https://procrastinate.readthedocs.io/en/stable/reference.html). But it
# exits with an error if it and another worker take jobs with the same lock at the same time. See
# harness/findings/procrastinate/README.md for the cause and a standalone reproducer.
suite: procrastinate-locks
about: Procrastinate's workers end with an error if jobs share a lock, without any fault

defaults:
  target:
    type: command
    options: &options
      version:
        - python3
        - -c
        - from importlib.metadata import version; print('Procrastinate', version('procrastinate'))
      install: pip install procrastinate==3.10.0 'psycopg[binary]' && apt-get install postgresql
      # The last argument selects whether jobs share a lock.
      command: [python3, node.py, "{{node.host}}", "{{node.port}}", shared]
      files:
        node.py: |
          import asyncio, glob, itertools, os, subprocess, sys, time, traceback
          from collections import Counter
          from procrastinate import App, PsycopgConnector

          host, port, locks = sys.argv[1:]
          jobs = itertools.count()
          app = App(connector=PsycopgConnector(conninfo=f"postgresql://queue@{host}/postgres", max_size=30))
          counters = Counter()

          @app.task(name="add")
          async def add(counter, number):
              counters[counter] += number

          async def serve(reader, writer):
              while request := await reader.readline():
                  method, counter, _ = request.decode().split()
                  length = 0
                  while header := (await reader.readline()).decode().lower().strip():
                      if header.startswith("content-length:"):
                          length = int(header.split(":")[1])
                  body = await reader.readexactly(length)
                  if method == "POST":
                      # Later jobs have higher priorities.
                      job = next(jobs)
                      deferrer = add.configure(lock=counter if locks == "shared" else str(job), priority=job)
                      await deferrer.defer_async(counter=counter, number=int(body))
                  answer = str(counters[counter])
                  writer.write(f"HTTP/1.1 200 \r\nContent-Length: {len(answer)}\r\n\r\n{answer}".encode())

          def postgres():
              os.environ["PATH"] += "".join(":" + path for path in glob.glob("/usr/lib/postgresql/*/bin"))
              # PostgreSQL refuses to run as root.
              user = ["unshare", "--user", "--map-user=1000"] if os.geteuid() == 0 else []
              subprocess.run([*user, "initdb", "-D", "data", "-U", "queue", "-A", "trust", "-N"], check=True)
              # A commit takes 5 ms, as with a slow disk or a standby.
              subprocess.Popen([*user, "postgres", "-D", "data", "-h", host, "-k", "", "-c", "log_min_messages=panic",
                                "-c", "commit_delay=5000", "-c", "commit_siblings=0"])
              while subprocess.run(["pg_isready", "-h", host]).returncode:
                  time.sleep(0.1)

          async def work():
              try:
                  await app.run_worker_async(install_signal_handlers=False)
              except Exception:  # Usually, each worker is a program. So this one ends with the first.
                  traceback.print_exc()
                  os._exit(1)

          async def main():
              async with app.open_async():
                  await app.schema_manager.apply_schema_async()
                  await asyncio.gather(*[work() for _ in range(8)], asyncio.start_server(serve, host, int(port)))

          postgres()
          asyncio.run(main())
      client:
        http:
          operations:
            increment: { method: POST, path: "/{{key}}", body: "{{json:value}}" }
            count: { method: GET, path: "/{{key}}", value: "" }
  workload: { type: counter, eventual: true, objects: 1, falls: false }
  nodes: 1
  rate: 50
  time: 10s
  timeout: 5s
  ready: 60s
  nemesis: none

runs:
  - name: shared-lock
    expect: [unexpected-exit]
    finding:
      source: found by Tribunal, not yet confirmed by its authors
      says: "{version}: a worker ends with an error if it takes a job when another one takes one with the same lock."

  # Control: each job has its own lock.
  - name: control-own-locks
    target:
      type: command
      options:
        <<: *options
        command: [python3, node.py, "{{node.host}}", "{{node.port}}", own]
    expect: valid
