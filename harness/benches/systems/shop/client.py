"""Adapter: logs in, sends the token, reads Location, follows pages, polls jobs."""

import http.client
import json
import sys
from typing import Any

conn: http.client.HTTPConnection
token: str | None = None


class Refused(Exception):
    pass


def send(method: str, path: str, body: Any = None, **headers: str) -> Any:
    conn.request(
        method,
        path,
        body and json.dumps(body),
        {"Content-Type": "application/json", "Authorization": f"Bearer {token}", **headers},
    )
    r = conn.getresponse()
    text = r.read()
    if r.status >= 500:
        raise RuntimeError(f"status {r.status}")
    if r.status >= 400:
        raise Refused({"status": r.status, "body": json.loads(text)})
    return json.loads(text) if text else r.headers.get("Location")


def call(name: str, a: Any) -> Any:
    global token
    if name in ("charges", "emails"):
        return send("GET", "/" + name)
    if not token:  # all clients share one account
        account = {"email": "a@example.com", "password": "pw"}
        try:
            send("POST", "/signup", account)
        except Refused:
            pass
        token = send("POST", "/login", account)["token"]
    if name == "create":
        return send("POST", "/products", a)
    if name == "coupon":
        return send("POST", "/coupons", a)
    if name in ("order", "retry"):
        return send("POST", "/orders", a, **{"Idempotency-Key": a["ref"]})
    if name == "reprice":
        return send("PUT", f"/products/{a['sku']}", a)
    if name == "price":
        return send("GET", f"/products/{a['sku']}")["price"]
    if name == "stock":
        return send("GET", f"/products/{a['sku']}/stock")["qty"]
    if name == "export":
        return send("POST", "/exports")
    if name == "job":
        return send("GET", a["url"])["state"]
    if name == "orders":
        items: list[Any] = []
        after: int | None = 0
        while after is not None:
            page = send("GET", f"/orders?limit=100&after={after}")
            items, after = items + page["items"], page["next"]
        return items


for line in sys.stdin:
    q = json.loads(line)
    answer = {"type": "ok"}
    try:
        if q["type"] == "open":
            conn = http.client.HTTPConnection(q["host"], q["port"], timeout=q["timeout_ms"] / 1000)
            conn.connect()
        elif q["type"] == "close":
            conn.close()
        else:
            answer["value"] = call(q["value"]["name"], q["value"]["value"])
    except Refused as e:
        answer = {"type": "refused", "value": e.args[0]}
    except Exception as e:
        answer = {"type": "info", "error": repr(e)}
    print(json.dumps({"id": q["id"], **answer}), flush=True)
