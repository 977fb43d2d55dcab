"""Seat booking. With --bug, `cancel` checks and updates in two statements, and overwrites a payment between them."""

import sqlite3
import time
import uuid

from service import BUG, Response, serve, sql

sql("create table if not exists holds(id text primary key, seat text, user text, state text)")
sql("create unique index if not exists one_per_seat on holds(seat) where state != 'cancelled'")


def hold(seat: str, user: str) -> Response:
    name = uuid.uuid4().hex[:12]
    try:
        sql("insert into holds values (?, ?, ?, 'held')", name, seat, user)
    except sqlite3.IntegrityError:
        return 409, {"error": "taken"}
    return 200, {"hold": name}


def pay(hold: str) -> Response:
    changed = sql("update holds set state='paid' where id=? and state in ('held', 'paid') returning id", hold)
    return (200, {}) if changed else (409, {"error": "no such hold"})


def cancel(hold: str) -> Response:
    if BUG:
        changed = sql("select id from holds where id=? and state='held'", hold)
        if changed:
            time.sleep(0.005)  # a round trip to a remote database
            sql("update holds set state='cancelled' where id=?", hold)
    else:
        changed = sql("update holds set state='cancelled' where id=? and state='held' returning id", hold)
    return (200, {}) if changed else (409, {"error": "not held"})


serve(hold, pay, cancel)
