"""habits.py HOST PORT [forgets]: a store that answers everything with status 200.

A missing key reads as "", an empty queue as an empty list, and every fifth update is declined. With `forgets`,
every seventh acknowledged update is lost, together with its object.
"""
import itertools
import json
import sys
from http.server import BaseHTTPRequestHandler, HTTPServer

objects = {}
updates = itertools.count(1)


def update(operation, key, arguments):
    """Returns whether the object's state allowed the update."""
    if operation == "write":
        objects[key] = arguments[0]
    elif operation == "cas":
        if objects.get(key) != arguments[0]:
            return False
        objects[key] = arguments[1]
    elif operation == "increment":
        objects[key] = objects.get(key, 0) + int(arguments[0])
    elif operation in ("add", "enqueue"):
        objects.setdefault(key, []).append(arguments[0])
    elif operation == "try-acquire":
        return objects.setdefault(key, arguments[0]) == arguments[0]
    return True


def serve(operation, key, *arguments):
    if operation == "read":
        return {key: objects.get(key, "")}
    if operation in ("count", "members"):
        return {"result": objects.get(key, 0 if operation == "count" else [])}
    if operation == "dequeue":
        return {"messages": [{"body": objects[key].pop(0)}] if objects.get(key) else []}
    if operation == "release":
        return objects.get(key) == arguments[0] and bool(objects.pop(key))
    number = next(updates)
    if number % 5 == 0:
        return {"ok": False, "error": "not the leader"}
    is_allowed = update(operation, key, arguments)
    if is_allowed and number % 7 == 0 and "forgets" in sys.argv:
        del objects[key]
    return is_allowed


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        text = json.dumps(serve(*self.path.split("/")[1:])).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text)

    def log_message(self, *arguments):
        pass


HTTPServer.request_queue_size = 128
HTTPServer((sys.argv[1], int(sys.argv[2])), Handler).serve_forever()
