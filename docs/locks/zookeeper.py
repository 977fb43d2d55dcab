"""The adapter for kazoo's lock. With CARELESS=1, it ignores the loss of its session."""

import os

from kazoo.client import KazooClient, KazooState
from tribunal import Failed, Invocation, Node, serve_adapter


class Client:
    def __init__(self, node: Node) -> None:
        self.is_lost = False
        self.zk = KazooClient(node.addr)
        self.zk.add_listener(self.on_state)
        self.zk.start()

    def on_state(self, state: str) -> None:
        if state == KazooState.LOST and not os.environ.get("CARELESS"):
            self.is_lost = True

    def invoke(self, op: Invocation) -> None:
        if op.name == "try-acquire":
            self.lock, self.is_lost = self.zk.Lock(f"/{op.key}"), False
            if not self.lock.acquire(blocking=False):
                raise Failed("held")
            return
        if op.name == "release":
            self.lock.release()
        if self.is_lost:
            raise Failed("lock-lost")
        if op.name == "renew" and not self.zk.connected:
            raise Failed("suspended")

    def close(self) -> None:
        self.zk.stop()
        self.zk.close()


serve_adapter(Client.invoke, Client)
