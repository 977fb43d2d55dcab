"""`shared_store.py [ADDRESS DATA_DIR]`: registers in a folder that all nodes share, or without arguments their adapter.

If the variable LEASE is set, a node exits when its boot clock jumps by more than so many seconds.
If LOSES_WRITES is set, it forgets each write.
"""
import json
import os
import socket
import socketserver
import sys
import threading
import time


class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        for verb, key, value in map(json.loads, self.rfile):
            path = os.path.join(shared, str(key))
            if verb == "write" and "LOSES_WRITES" not in os.environ:
                draft = f"{path}.{threading.get_native_id()}"
                os.symlink(json.dumps(value), draft)
                os.replace(draft, path)
            self.wfile.write((os.readlink(path) if os.path.islink(path) else "null").encode() + b"\n")


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = daemon_threads = True
    request_queue_size = 64


def hold_lease(seconds):
    renewed = time.clock_gettime(time.CLOCK_BOOTTIME)
    while (now := time.clock_gettime(time.CLOCK_BOOTTIME)) < renewed + seconds:
        renewed = now
        time.sleep(0.005)
    os._exit(1)


def run_adapter():
    for request in map(json.loads, sys.stdin):
        answer = {"id": request["id"], "type": "ok"}
        try:
            if request["type"] == "open":
                stream = socket.create_connection((request["host"], request["port"])).makefile("rwb")
            elif request["type"] == "invoke":
                stream.write(json.dumps([request["f"], request["key"], request.get("value")]).encode() + b"\n")
                stream.flush()
                answer["value"] = json.loads(stream.readline())
        except (OSError, ValueError) as error:
            answer.update(type="info", error=repr(error))
        print(json.dumps(answer), flush=True)


if sys.argv[1:]:
    host, port = sys.argv[1].rsplit(":", 1)
    shared = os.path.normpath(sys.argv[2] + "/../../shared")
    os.makedirs(shared, exist_ok=True)
    if "LEASE" in os.environ:
        threading.Thread(target=hold_lease, args=[float(os.environ["LEASE"])]).start()
    Server((host, int(port)), Handler).serve_forever()
else:
    run_adapter()
