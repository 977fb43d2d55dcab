"""A shop with PostgreSQL and Redis. Usage: shop.py migrate | api | worker"""

import json
import os
import secrets
import sys
import time
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import parse_qsl, urlsplit

import psycopg2
import redis

PAGE_SIZE = 20
store = redis.Redis.from_url(os.environ["REDIS_URL"], socket_timeout=3)


def query(sql: str, *values: object) -> list[Any]:
    with closing(psycopg2.connect(os.environ["DATABASE_URL"], connect_timeout=3)) as db, db, db.cursor() as cursor:
        cursor.execute(sql, values)
        return [row[0] for row in cursor] if cursor.description else []


class Api(BaseHTTPRequestHandler):
    def route(self) -> tuple[int, Any]:
        url = urlsplit(self.path)
        fields = dict(parse_qsl(url.query))
        if url.path == "/login":
            token = secrets.token_hex()
            store.sadd("sessions", f"Bearer {token}")
            return 200, {"token": token}
        if not store.sismember("sessions", self.headers.get("Authorization", "")):
            return 401, {}
        if url.path == "/orders":
            store.lpush("orders", json.dumps([fields["customer"], fields["id"]]))
            return 202, {}
        sql = "select id from shipments where customer = %s and id > %s order by id limit %s"
        items = query(sql, fields["customer"], fields.get("after", -1), PAGE_SIZE)
        next_page = f"?customer={fields['customer']}&after={items[-1]}" if len(items) == PAGE_SIZE else None
        return 200, {"items": items, "next": next_page}

    def respond(self) -> None:
        try:
            status, answer = self.route()
        except (psycopg2.Error, redis.RedisError) as error:
            status, answer = 503, {"error": str(error)}
        body = json.dumps(answer).encode()
        try:
            self.send_response(status)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)
        except ConnectionError:
            pass  # The client has stopped waiting.

    do_GET = do_POST = respond


def ship(order: bytes) -> None:
    query("insert into shipments values (%s, %s) on conflict do nothing", *json.loads(order))


def work() -> None:
    # The bug: after the pop, only this process knows the order.
    if popped := store.brpop("orders", timeout=1):
        ship(popped[1])


def work_safely() -> None:
    if order := store.lindex("shipping", 0) or store.brpoplpush("orders", "shipping", timeout=1):
        ship(order)
        store.lrem("shipping", 0, order)


if sys.argv[1] == "migrate":
    query("create table shipments (customer text, id bigint, primary key (customer, id))")
elif sys.argv[1] == "api":
    ThreadingHTTPServer((os.environ["HOST"], int(os.environ["PORT"])), Api).serve_forever()
else:
    print("worker started", flush=True)
    step = work_safely if os.environ.get("FIXED") else work
    while True:
        try:
            step()
        except (psycopg2.Error, redis.RedisError) as error:
            print(error, flush=True)
            time.sleep(0.1)
