# redis-py, the Redis client for Python, has a lock. Threads may share a lock object: a thread whose lock has
# expired cannot release the lock of the next. The asyncio lock has the same documentation
# (https://github.com/redis/redis-py/blob/master/redis/asyncio/lock.py, `thread_local`), but does not protect
# tasks. See harness/findings/redis-py/README.md for the cause and a standalone reproducer.
suite: redis-py-lock
about: redis-py's lock for asyncio is held twice if tasks share a lock object

defaults:
  target:
    type: command
    options: &options
      version:
        - sh
        - -c
        - redis-server --version > /dev/null && exec python3 -c "import redis; print('redis-py', redis.__version__)"
      install: pip install redis==8.2.1 && apt-get install redis-server
      command: [python3, node.py, "{{node.addr}}", shared]
      files:
        node.py: |
          import asyncio, subprocess, sys
          from redis.asyncio import Redis
          from redis.exceptions import LockError

          subprocess.Popen(["redis-server", "--port", "0", "--unixsocket", "redis.sock", "--save", ""])
          redis, shared = Redis(unix_socket_path="redis.sock"), {}

          # A task for each client, which takes and releases locks that expire after half a second.
          async def serve(reader, writer):
              locks = shared if sys.argv[2] == "shared" else {}
              while request := await reader.readline():
                  while (await reader.readline()).strip():
                      pass
                  method, name, _ = request.decode().split()
                  lock = locks.get(name) or locks.setdefault(name, redis.lock(name, timeout=0.5))
                  try:
                      if method == "POST":
                          status = 200 if await lock.acquire(blocking=False) else 409
                      else:
                          await lock.release()
                          status = 200
                  except LockError:  # It is not, or no longer, held.
                      status = 409
                  writer.write(f"HTTP/1.1 {status} \r\nContent-Length: 0\r\n\r\n".encode())

          async def main():
              await redis.ping()  # It tries again until Redis has started.
              host, port = sys.argv[1].rsplit(":", 1)
              await (await asyncio.start_server(serve, host, int(port))).serve_forever()

          asyncio.run(main())
      client:
        http:
          operations:
            try-acquire: { method: POST, path: "/{{key}}", answer: { lease_ms: 500 }, fail: [409] }
            release: { method: DELETE, path: "/{{key}}", fail: [409] }
  workload: mutex
  nodes: 1
  time: 10s
  # A client is paused until its lock has expired.
  nemesis: { faults: [hold], hold: 600ms..1s }

runs:
  - name: shared-by-tasks
    expect: [double-hold]
    finding:
      source: aioredis#1040 (2021)
      says: >-
        {version}: a task whose lock has expired releases the lock of the next task, if they share a lock
        object of `redis.asyncio`, and a third one gets it.

  # Control: each task has its own lock object.
  - name: control-own-objects
    target:
      type: command
      options:
        <<: *options
        command: [python3, node.py, "{{node.addr}}", own]
    expect: valid
