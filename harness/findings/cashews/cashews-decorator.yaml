# Cashews is a cache for asyncio with transactions (https://github.com/Krukov/cashews#transactional). All
# calls of a function with `@cache.transaction()` share one object, so a call can return without an error
# although its writes are lost. See harness/findings/cashews/README.md for the cause and a standalone
# reproducer.
suite: cashews-decorator
about: Cashews loses writes if calls of a function with a transaction decorator overlap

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
      # The last argument selects how the function begins its transaction.
      command: [python3, node.py, "{{node.host}}", "{{node.port}}", decorator]
      files:
        node.py: |
          import asyncio, subprocess, sys, time
          from cashews import Cache

          host, port, style = sys.argv[1:]
          cache = Cache()
          cache.setup(f"redis://{host}", suppress=False, socket_timeout=10)

          async def write(key, element):
              await cache.set(f"{key}:{element}", 1)
              await asyncio.sleep(0.02)

          async def write_in_transaction(key, element):
              async with cache.transaction():
                  await write(key, element)

          save = cache.transaction()(write) if style == "decorator" else write_in_transaction

          # Every other element is saved within another transaction.
          async def add(key, element):
              if element % 2:
                  return await save(key, element)
              async with cache.transaction():
                  await save(key, element)

          async def members(key):
              return sorted({int(name.rsplit(":", 1)[1]) async for name in cache.scan(f"{key}:*")})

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
                          # As in a web framework, each request has its own task.
                          await asyncio.create_task(add(key, int(body)))
                      status, answer = 200, "null" if method == "POST" else str(await members(key))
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
            add: { method: POST, path: "/{{key}}", body: "{{json:value}}" }
            members: { method: GET, path: "/{{key}}", value: "" }
  workload: set
  nodes: 1
  rate: 100
  time: 5s
  timeout: 10s
  nemesis: none

runs:
  - name: decorator
    expect: [lost-element]
    finding:
      source: found by Tribunal, not yet confirmed by its authors
      says: "{version} loses the writes of a function with `@cache.transaction()` if its calls overlap."

  # Control: the same function, with the transaction in its body.
  - name: control-async-with
    target:
      type: command
      options:
        <<: *options
        command: [python3, node.py, "{{node.host}}", "{{node.port}}", with]
    expect: valid
