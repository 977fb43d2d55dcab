"""Streams with conditional appends. With --bug, an append checks its fencing token before it takes the lock."""

import time

from service import BUG, Response, lock, serve, sql

sql("create table if not exists records(stream, number, body, is_fence, primary key(stream, number))")


def is_fenced(stream: str, token: "str | None") -> bool:
    rows = sql("select body from records where stream=? and is_fence order by number desc limit 1", stream)
    return token is not None and token != (rows[0][0] if rows else "")


def append(stream: str, body: str, token: "str | None", match: "int | None", is_fence: bool = False) -> Response:
    was_fenced = is_fenced(stream, token)
    if BUG:
        time.sleep(0.005)  # a round trip to a remote database
    with lock:
        [(tail,)] = sql("select count(*) from records where stream=?", stream)
        if (was_fenced if BUG else is_fenced(stream, token)) or match not in (None, tail):
            return 412, {}
        sql("insert into records values (?, ?, ?, ?)", stream, tail, body, is_fence)
        return 200, {"tail": tail + 1}


def fence(stream: str, body: str) -> Response:
    return append(stream, body, None, None, is_fence=True)


def read(stream: str) -> Response:
    records = [body for (body,) in sql("select body from records where stream=? order by number", stream)]
    return 200, {"records": records, "tail": len(records)}


serve(append, fence, read)
