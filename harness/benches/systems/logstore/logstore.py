"""A log-structured store behind HTTP. Usage: logstore.py HOST PORT [FLAG,FLAG...]

WAL with checksums, group commit, segment rotation, snapshots, compaction. Without flags it is correct; so it is with
`mmap` (preallocated, mapped segments). Every other flag is a mutation: search for `bug(`.
Any I/O error ends the process: a failed fsync is never retried.
"""

import json
import mmap
import os
import queue
import socket
import struct
import sys
import threading
import zlib
from typing import Any

State = dict[str, Any]
FLAGS = set(sys.argv[3].split(",")) if len(sys.argv) > 3 else set()
bug = FLAGS.__contains__
MMAP = "mmap" in FLAGS
SEGMENT, COMPACT_EVERY, PAD = 16384, 3, b"." * 150  # small, so that a short test rotates and compacts
BODY = struct.Struct("<c24s150sq")  # kind, key, padding, value
HEAD = struct.Struct("<II")  # length, checksum


def die(kind: type[BaseException], error: BaseException | None, *_: object) -> None:
    print(f"logstore stops: {kind.__name__}: {error}", file=sys.stderr, flush=True)
    os._exit(1)


sys.excepthook = die
threading.excepthook = lambda a: die(a.exc_type, a.exc_value)


def sync_dir(path: str) -> None:
    fd = os.open(path, os.O_RDONLY)
    os.fsync(fd)
    os.close(fd)


def write_all(fd: int, data: bytes) -> None:
    while data:
        data = data[os.write(fd, data) :]


def save(path: str, data: bytes, sync_file: bool = True) -> None:
    fd = os.open(path + ".tmp", os.O_WRONLY | os.O_CREAT | os.O_TRUNC)
    write_all(fd, data)
    if sync_file:
        os.fsync(fd)
    os.close(fd)
    os.rename(path + ".tmp", path)
    sync_dir(os.path.dirname(path) or ".")


def numbers(directory: str) -> list[int]:
    return sorted(int(n[:6]) for n in os.listdir(directory) if not n.endswith(".tmp"))


def wal(n: int) -> str:
    return f"wal/{n:06}.log"


def snap(n: int) -> str:
    return f"snap/{n:06}.snap"


def apply(state: State, kind: bytes, key: str, value: int) -> None:
    if kind == b"w":
        state[key] = value
    elif kind == b"i":
        state[key] = state.get(key, 0) + value
    elif kind == b"a":
        state[key] = state.get(key, []) + [value]


def replay(state: State, n: int) -> int:
    """Applies the valid records of a segment, and returns where they end."""
    with open(wal(n), "rb") as file:
        data = file.read()
    at = 0
    while at + HEAD.size + BODY.size <= len(data):
        length, crc = HEAD.unpack_from(data, at)
        body = data[at + HEAD.size : at + HEAD.size + BODY.size]
        if length != BODY.size or (zlib.crc32(body) != crc and not bug("no-checksum")):
            break
        kind, key, _, value = BODY.unpack(body)
        apply(state, kind, key.rstrip(b"\0").decode(), value)
        at += HEAD.size + length
    return at


class Segment:
    def __init__(self, n: int, end: int = 0, new: bool = True) -> None:
        self.n, self.fd = n, os.open(wal(n), os.O_RDWR | os.O_CREAT)
        if not new:
            os.ftruncate(self.fd, end)
        self.end = end if MMAP else os.lseek(self.fd, 0, os.SEEK_END)
        if MMAP:
            os.posix_fallocate(self.fd, 0, 2 * SEGMENT)
            self.map = mmap.mmap(self.fd, 2 * SEGMENT)
        if new or not bug("no-sync-in-recovery"):  # what was replayed may be only in the page cache
            os.fsync(self.fd)
        sync_dir("wal")

    def append(self, data: bytes) -> None:
        if MMAP:
            self.map[self.end : self.end + len(data)] = data
        else:
            write_all(self.fd, data)
        self.end += len(data)

    def sync(self) -> None:
        if not MMAP:
            os.fdatasync(self.fd)
        elif not bug("no-msync"):
            self.map.flush()

    def close(self) -> None:
        if MMAP:
            self.map.close()
        os.close(self.fd)


def drop_before(n: int) -> None:
    for old in numbers("wal"):
        if old < n:
            os.unlink(wal(old))
    for old in numbers("snap"):
        if old < n:
            os.unlink(snap(old))


def compactor() -> None:
    while True:
        n, copy = compactions.get()  # the state before segment n
        if bug("delete-before-snapshot"):
            drop_before(n)
        save(snap(n), json.dumps(copy).encode(), not bug("no-snapshot-fsync"))
        drop_before(n)


def recover() -> tuple[State, Segment]:
    if not os.path.exists("FORMAT"):
        for directory in "wal", "snap":
            os.makedirs(directory, exist_ok=True)
        sync_dir(".")
        save("FORMAT", b"logstore 1", sync_file=not bug("no-sync-at-creation"))
    with open("FORMAT", "rb") as file:
        if file.read() != b"logstore 1":
            raise ValueError("unknown format")
    for directory in ".", "snap":
        sync_dir(directory)
    for name in os.listdir("snap"):
        if name.endswith(".tmp"):
            os.unlink("snap/" + name)
    state, first = {}, max(numbers("snap"), default=0)
    if first:
        with open(snap(first)) as file:
            state = json.load(file)
    segments = [n for n in numbers("wal") if n >= first or bug("replay-covered-segments")]
    ends = [replay(state, n) for n in segments]
    segment = Segment(segments[-1], ends[-1], new=False) if segments else Segment(first or 1)
    drop_before(first)
    return state, segment


def committer(segment: Segment) -> None:
    while True:
        batch = [requests.get()]
        while len(batch) < 32 and not requests.empty():
            batch.append(requests.get())
        changes: State = {}
        data, answers = b"", []
        for f, key, value, reply in batch:
            if key not in changes and key in state:
                changes[key] = state[key]
            if f == "cas" and changes.get(key) != value[0]:
                answers.append((reply, 409))
                continue
            kind, value = (b"w", value[1]) if f == "cas" else (f[0].encode(), value)
            apply(changes, kind, key, value)
            body = BODY.pack(kind, key.encode(), PAD, value)
            data += HEAD.pack(len(body), zlib.crc32(body)) + body
            answers.append((reply, 200))
        if data:
            segment.append(data)
        if data and not bug("ack-before-fsync"):
            segment.sync()
        state.update(changes)
        for reply, status in answers:
            reply.put(status)
        if data and bug("ack-before-fsync"):
            segment.sync()
        if segment.end >= SEGMENT:
            segment.close()
            segment = Segment(segment.n + 1)
            if segment.n % COMPACT_EVERY == 0:
                compactions.put((segment.n, dict(state)))


def serve(connection: socket.socket) -> None:
    reply: queue.SimpleQueue[int] = queue.SimpleQueue()
    try:
        with connection, connection.makefile("rb") as stream:
            while line := stream.readline():
                length = 0
                while header := stream.readline().strip():
                    if header.lower().startswith(b"content-length:"):
                        length = int(header[15:])
                _, f, key = line.split()[1].decode().split("/")
                status, body = 200, b""
                if f in ("read", "count", "members"):
                    body = json.dumps(state.get(key, {"read": None, "count": 0, "members": []}[f])).encode()
                else:
                    requests.put((f, key, json.loads(stream.read(length)), reply))
                    status = reply.get()
                connection.sendall(b"HTTP/1.1 %d X\r\nContent-Length: %d\r\n\r\n%s" % (status, len(body), body))
    except (OSError, ValueError, IndexError):
        pass  # the client went away


requests: queue.SimpleQueue[tuple[str, str, Any, queue.SimpleQueue[int]]] = queue.SimpleQueue()
compactions: queue.SimpleQueue[tuple[int, State]] = queue.SimpleQueue()
state, first_segment = recover()
threading.Thread(target=committer, args=(first_segment,)).start()
threading.Thread(target=compactor).start()
server = socket.create_server((sys.argv[1], int(sys.argv[2])), backlog=64)
while True:
    threading.Thread(target=serve, args=(server.accept()[0],), daemon=True).start()
