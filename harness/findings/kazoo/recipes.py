#!/usr/bin/env python3
"""Shows what goes wrong with counters, leases and locks of kazoo.

    python3 recipes.py counter    # 1 is added, and the connection breaks before the answer
    python3 recipes.py lease      # a lease is renewed, and the connection breaks before the answer
    python3 recipes.py seconds    # a lease of a second begins late in a second
    python3 recipes.py waiter     # a waiter gives up, and the connection breaks before its last request

With `control` as a second argument, the connection breaks at the other moment, or the lease begins early in a second."""
import logging
import select
import socket
import subprocess
import sys
import tempfile
import threading
import time
from datetime import timedelta

from kazoo.client import KazooClient
from kazoo.exceptions import KazooException

DELETE, SET_DATA = b"\0\0\0\2", b"\0\0\0\5"  # types of requests
control = "control" in sys.argv
loses_answer = control == ("waiter" in sys.argv)  # or else the request
breaks = False  # whether the next request of these types breaks the connection


def relay(client: socket.socket, server: socket.socket) -> None:
    """Forwards requests and answers until the connection breaks."""
    global breaks
    while True:
        for end in select.select([client, server], [], [])[0]:
            data = end.recv(65536)
            if breaks and end is client and data[8:12] in (DELETE, SET_DATA):
                breaks = False
                if loses_answer:
                    server.sendall(data)
                    server.recv(65536)  # the answer, which is lost
                return
            if not data:
                return
            (server if end is client else client).sendall(data)


def proxy(listener: socket.socket) -> None:
    while True:
        with listener.accept()[0] as client, socket.create_connection(("127.0.0.1", 12181)) as server:
            relay(client, server)


def counter() -> None:
    global breaks
    visitors, breaks = a.Counter("/visitors"), True
    try:
        visitors += 1
        print(f"1 was added once, and the counter is {visitors.value}")
    except KazooException as error:
        print(f"1 was added once, with the error {type(error).__name__}, and the counter is {visitors.value}")


def lease() -> None:
    global breaks
    minute = timedelta(minutes=1)
    print("A gets a lease of a minute:", bool(a.NonBlockingLease("/job", minute, "A")))
    breaks = True
    try:
        print("A renews it:", bool(a.NonBlockingLease("/job", minute, "A")))
    except KazooException as error:
        print("A renews it:", type(error).__name__)
    print("B gets it, too:", bool(b.NonBlockingLease("/job", minute, "B")))


def seconds() -> None:
    second = timedelta(seconds=1)
    a.NonBlockingLease("/other", second, "A")  # The first lease takes longer.
    time.sleep((0.1 if control else 0.6) + 1 - time.time() % 1)
    print("A gets a lease of a second:", bool(a.NonBlockingLease("/job", second, "A")))
    time.sleep(0.5)
    print("B gets it 0.5 s later, too:", bool(b.NonBlockingLease("/job", second, "B")))


def waiter() -> None:
    global breaks
    with b.Lock("/job"):
        breaks = True
        try:
            a.Lock("/job").acquire(timeout=0.5)
        except KazooException as error:
            print("A waits while B has the lock:", type(error).__name__)
    time.sleep(15)  # longer than a session's timeout
    print("B has released it, and gets it again 15 s later:", b.Lock("/job").acquire(blocking=False))


shows = {"counter": counter, "lease": lease, "seconds": seconds, "waiter": waiter}.get("".join(sys.argv[1:2]))
if not shows:
    sys.exit(__doc__)
logging.disable()
data = tempfile.TemporaryDirectory()
zookeeper = subprocess.Popen(
    ["java", "-Dzookeeper.admin.enableServer=false", "-cp", "/usr/share/java/zookeeper.jar",
     "org.apache.zookeeper.server.ZooKeeperServerMain", "12181", data.name], stderr=subprocess.DEVNULL)
try:
    a, b = KazooClient("127.0.0.1:12182"), KazooClient("127.0.0.1:12181")
    b.start()  # It tries again until ZooKeeper has started.
    threading.Thread(target=proxy, args=[socket.create_server(("127.0.0.1", 12182))], daemon=True).start()
    a.start()
    shows()
finally:
    zookeeper.kill()
    zookeeper.wait()
