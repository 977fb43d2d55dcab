"""One product, with its price, stock, coupons and idempotency keys; and rules for the background work."""

from collections import Counter
from collections.abc import Iterator
from typing import Any

from tribunal import Call, Operation, Outcome, Violation, ok, refuse, serve, violation


def step(s: Any, op: Operation) -> Outcome:
    a = op.args
    if op.name in ("export", "job", "orders", "charges", "emails"):
        return ok(s)
    if op.name == "create":
        return refuse("the product exists") if s else ok({"price": a["price"], "stock": a["stock"], "coupons": {}, "orders": {}})
    if not s:
        return refuse("no such product")
    if op.name == "price":
        return ok(s, s["price"])
    if op.name == "stock":
        return ok(s, s["stock"])
    if op.name == "reprice":
        return ok({**s, "price": a["price"]})
    if op.name == "coupon":
        s["coupons"][a["code"]] = "free"
        return ok(s)
    if a["ref"] in s["orders"]:
        return ok(s, {"id": s["orders"][a["ref"]]})
    if a["coupon"] and s["coupons"].get(a["coupon"]) != "free":
        return refuse("the coupon is used")
    if s["stock"] < a["qty"]:
        return refuse("out of stock")
    if a["coupon"]:
        s["coupons"][a["coupon"]] = "used"
    s["stock"] -= a["qty"]
    s["orders"][a["ref"]] = op.result["id"]
    return ok(s)


def final(history: list[Call], name: str) -> Call:
    return [c for c in history if c.name == name and c.ok][-1]


def acknowledged_orders_are_listed(history: list[Call]) -> Iterator[Violation]:
    listed = {o["id"] for o in final(history, "orders").result}
    for c in history:
        if c.name in ("order", "retry") and c.ok and c.result["id"] not in listed:
            yield violation(f"order {c.result['id']} is not listed", c)


def fulfilled_exactly_once(history: list[Call]) -> Iterator[Violation]:
    orders = {o["id"]: o["ref"] for o in final(history, "orders").result}
    for name in ("charges", "emails"):
        seen = Counter(final(history, name).result)
        for id in sorted({*orders, *seen}):
            if seen[id] != (id in orders):
                calls = [c for c in history if id in orders and c.args.get("ref") == orders[id]]
                yield violation(
                    f"order {id} {'exists' if id in orders else 'does not exist'} and has {seen[id]} {name}",
                    *calls,
                    final(history, name),
                )


def jobs_finish(history: list[Call]) -> Iterator[Violation]:
    for c in history:
        if c.name == "job" and c.ok and c.result != "done":
            yield violation(f"job {c.args['url']} is {c.result}", c)


serve(step, initial=None, rules=[acknowledged_orders_are_listed, fulfilled_exactly_once, jobs_finish])
