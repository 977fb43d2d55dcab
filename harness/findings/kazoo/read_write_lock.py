"""An adapter for kazoo's ReadLock and WriteLock."""

from kazoo.client import KazooClient
from kazoo.exceptions import LockTimeout
from tribunal import Failed, Invocation, Node, serve_adapter


class Client:
    def __init__(self, node: Node) -> None:
        self.zk = KazooClient(node.addr)
        self.zk.start()

    def invoke(self, op: Invocation) -> None:
        if op.name == "try-acquire":
            return self.acquire(op)
        if op.name == "release":
            op.local.lock.release()
        elif not self.zk.connected:
            raise Failed("suspended")
        if self.zk.client_id != op.local.session:
            raise Failed("lock-lost")

    def acquire(self, op: Invocation) -> None:
        op.local.lock = (self.zk.ReadLock if op.shared else self.zk.WriteLock)(f"/{op.key}")
        try:
            if not op.local.lock.acquire(blocking=op.wait > 0, timeout=op.wait or None):
                raise Failed("held")
        except LockTimeout:
            raise Failed("held") from None
        op.local.session = self.zk.client_id

    def close(self) -> None:
        self.zk.stop()
        self.zk.close()


serve_adapter(Client.invoke, Client)
