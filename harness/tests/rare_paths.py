"""`rare_paths.py BUG [HOST PORT]`: registers on one server, or without an address their adapter."""
import json
import os
import signal
import socket
import socketserver
import sys
import threading

bug, guard = sys.argv[1], threading.Lock()


class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        for line in self.rfile:
            verb, key, value = json.loads(line)
            if verb == "write":
                with guard:
                    os.write(log, line)
                    values[key] = None if bug == "drops-writes" else value
                syncer = threading.Thread(target=os.fsync, args=[log])
                syncer.start()
                syncer.join(1 if bug.startswith(("gives-up", "SIG", "exit")) else None)
                if syncer.is_alive() and bug.startswith("SIG"):
                    signal.raise_signal(signal.Signals[bug])
                if syncer.is_alive() and bug == "exit 1 with a typo":
                    sys.excepthook(NameError, NameError("name 'logger' is not defined"), None)
                    os._exit(1)
                if syncer.is_alive() and bug.startswith("exit"):
                    _, code, message = bug.split(" ", 2)
                    print(message, os.getpid(), "\nmain.run()\n\tmain.go:1" * 15_000, flush=True)
                    os._exit(int(code))
                if syncer.is_alive():
                    self.wfile.write(b"failed\n")
                    continue
            self.wfile.write(json.dumps(values.get(key)).encode().ljust(40) + b"\n")


def run_adapter():
    connection, buffer = None, b""
    for request in map(json.loads, sys.stdin):
        answer = {"type": "ok"}
        try:
            if request.get("f") in ("read", "write"):
                connection = connection or socket.create_connection(os.environ["TRIBUNAL_ADDRS"].rsplit(":", 1))
                connection.sendall(json.dumps([request["f"], request["key"], request.get("value")]).encode() + b"\n")
                while b"\n" not in buffer:
                    if not (received := connection.recv(4096)):
                        raise OSError("closed")
                    buffer += received
                # After half a reply in the buffer, every later request gets the reply to an earlier one.
                word, *rest = buffer.split()
                buffer = b"".join(later + b" " for later in rest)
                if word == b"failed":
                    answer = {"type": "fail", "error": "the disk is unavailable"}
                elif request["f"] == "read":
                    answer["value"] = json.loads(word)
        except OSError as error:
            connection, buffer = None, buffer if bug == "keeps-buffer" else b""
            answer = {"type": "info", "error": f"connection: {error}"}
        print(json.dumps({"id": request["id"], **answer}), flush=True)


if sys.argv[2:]:
    log = os.open("log", os.O_RDWR | os.O_CREAT)
    values = {key: value for _, key, value in map(json.loads, os.read(log, 1 << 20).splitlines())}
    if values and bug == "exit 2 and panic later":
        print("panic: lock timeout", flush=True)
    if not values and bug == "exit 2 after an earlier error":
        print("FATAL: bad checksum", file=sys.stderr, flush=True)
    socketserver.ThreadingTCPServer.allow_reuse_address = True
    socketserver.ThreadingTCPServer((sys.argv[2], int(sys.argv[3])), Handler).serve_forever()
run_adapter()
