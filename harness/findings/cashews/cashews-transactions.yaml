# Cashews is a cache for asyncio with transactions. In the mode `SERIALIZABLE`, there is "one transaction per
# time" (https://github.com/Krukov/cashews#transactional). But a transaction waits for the others only when it
# writes, and its reads may be stale by then. See harness/findings/cashews/README.md for the cause and a
# standalone reproducer.
suite: cashews-transactions
about: Cashews leaves reads out of its transactions, as documented, so updates can be lost

defaults:
  target:
    type: command
    options: &options
      version:
        - sh
        - -c
        - redis-server --version > /dev/null &&
          exec python3 -c "from importlib.metadata import version; print('Cashews', version('cashews'))"
      install: pip install 'cashews[redis]==7.6.0' && apt-get install redis-server
      # The last argument is the first step of a transaction.
      command: [python3, node.py, "{{node.host}}", "{{node.port}}", read]
      files:
        node.py: |
          import asyncio, subprocess, sys, time
          from cashews import Cache, TransactionMode

          host, port, first = sys.argv[1:]
          cache = Cache()
          cache.setup(f"redis://{host}", suppress=False, socket_timeout=10)

          async def add(key, number):
              async with cache.transaction(TransactionMode.SERIALIZABLE):
                  if first == "write":
                      await cache.set("anything", 1)
                  await cache.set(key, await cache.get(key, 0) + number)

          async def serve(reader, writer):
              while request := await reader.readline():
                  method, key, _ = request.decode().split()
                  length = 0
                  while header := (await reader.readline()).decode().lower().strip():
                      if header.startswith("content-length:"):
                          length = int(header.split(":")[1])
                  body = await reader.readexactly(length)
                  try:
                      if method == "POST":
                          await add(key, int(body))
                      status, answer = 200, str(await cache.get(key, 0))
                  except Exception as error:
                      status, answer = 504, repr(error)
                  writer.write(f"HTTP/1.1 {status} \r\nContent-Length: {len(answer)}\r\n\r\n{answer}".encode())

          async def main():
              await (await asyncio.start_server(serve, host, int(port))).serve_forever()

          subprocess.Popen(["redis-server", "--bind", host, "--protected-mode", "no", "--save", ""])
          while subprocess.run(["redis-cli", "-h", host, "ping"], capture_output=True).returncode:
              time.sleep(0.1)
          asyncio.run(main())
      client:
        http:
          operations:
            increment: { method: POST, path: "/{{key}}", body: "{{json:value}}" }
            count: { method: GET, path: "/{{key}}", value: "" }
  workload: { type: counter, objects: 3, falls: false }
  nodes: 1
  time: 10s
  timeout: 10s
  nemesis: none

runs:
  - name: read-first
    expect: [out-of-bounds]
    finding:
      source: found by Tribunal, not yet confirmed by its authors
      says: "{version} leaves `get` out of transactions, so one that reads and then writes can lose an update."

  # Control: each transaction writes something before it reads.
  - name: control-write-first
    target:
      type: command
      options:
        <<: *options
        command: [python3, node.py, "{{node.host}}", "{{node.port}}", write]
    expect: valid
