#!/usr/bin/env python3
"""`dependent_nodes.py LOG NAME ADDRESS [NEEDED]` listens, and logs how its connections to NEEDED go."""
import signal
import socket
import sys
import threading

log, name, address, *needed = sys.argv[1:]


def split(text: str) -> tuple[str, int]:
    host, port = text.split(":")
    return host, int(port)


def note(event: str) -> None:
    with open(log, "a") as file:
        file.write(f"{name} {event}\n")


def serve(server: socket.socket) -> None:
    while True:
        server.accept()[0].close()


def probe() -> None:
    for peer in needed:
        try:
            socket.create_connection(split(peer)).close()
            note("connected")
        except ConnectionRefusedError:
            note("refused")
        except ConnectionResetError:
            pass


signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
# One probe precedes every fault and one follows them all, however slowly this process runs.
probe()
threading.Thread(target=serve, args=[socket.create_server(split(address))], daemon=True).start()
while not signal.sigtimedwait([signal.SIGTERM], 0.01):
    probe()
probe()
if needed:
    # A slow shutdown, which a node that is stopped too early would overtake.
    signal.sigtimedwait([signal.SIGTERM], 0.2)
note("stopped")
