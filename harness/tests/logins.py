"""Registers behind a login, and a client that all threads share.

logins.py HOST PORT   the server
logins.py GUARD       the adapter. While it logs in, its `timeout`, its `keepalive` or `nothing` guards it.
"""
import asyncio
import json
import socket
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "docs/models"))
from tribunal import serve_adapter  # noqa: E402

values = {}


async def serve(reader, writer):
    async for line in reader:
        verb, key, *value = line.decode().split()
        if verb == "PUT":
            values[key] = value[0]
        writer.write(values.get(key, "null").encode() + b"\r\n")
    writer.close()


async def run_server(host, port):
    await (await asyncio.start_server(serve, host, port)).serve_forever()


class Client:
    def __init__(self, node):
        self.node, self.turn, self.writer = node, asyncio.Lock(), None

    async def request(self, line, limit):
        self.writer.write(line.encode() + b"\r\n")
        answer = await asyncio.wait_for(self.reader.readline(), limit)
        if not answer.endswith(b"\n"):
            raise ConnectionError("closed")
        return json.loads(answer)

    async def log_in(self):
        self.reader, self.writer = await asyncio.open_connection(self.node.host, self.node.port)
        if sys.argv[1] == "keepalive":
            connection = self.writer.get_extra_info("socket")
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, 1)
        await self.request("LOGIN me", 0.3 if sys.argv[1] == "timeout" else None)

    async def call(self, line):
        await asyncio.wait_for(self.turn.acquire(), 0.3)
        try:
            if not self.writer:
                await self.log_in()
            return await self.request(line, 0.3)
        except BaseException:
            if self.writer:
                self.writer.close()
            self.writer = None
            raise
        finally:
            self.turn.release()


async def invoke(client, op):
    return await client.call(f"GET {op.key}" if op.name == "read" else f"PUT {op.key} {op.value}")


if len(sys.argv) > 2:
    asyncio.run(run_server(*sys.argv[1:]))
else:
    serve_adapter(invoke, Client)
