"""Compares the databases of all services, and repairs what a restore of the cluster has lost."""

import time
from collections import Counter

import quorate

import inventory
import mailer
import orders
import payment
from events import cluster

# A leaderboard remembers for a day what it has counted, so older orders must not be announced again.
REPLAYED_MS = 23 * 60 * 60 * 1000


def differences():
    """Each line says what does not add up. Orders that are under way cause some for a moment."""
    found = []
    sold, paid = Counter(), Counter()
    mailed = {order_id for (order_id,) in mailer.db.rows("SELECT order_id FROM mail")}
    for order_id, cart, state in orders.db.rows("SELECT id, cart, state FROM orders"):
        if order_id not in mailed:
            found.append(f"{order_id} is {state}, and has no mail")
        if state == "confirmed":
            order = quorate.loads(cart)
            sold.update(order["items"])
            paid[order["customer"]] += order["amount"]

    stock = inventory.db.rows("SELECT item, count FROM stock")
    top = cluster.request("GET", "/v1/leaderboards/bestsellers/top")
    for what, actual, expected in [
        ("left the stock", {item: inventory.STOCK[item] - count for item, count in stock}, sold),
        ("was charged", dict(payment.db.rows("SELECT customer, spent FROM card")), paid),
        ("is on the leaderboard", {row["player"]: row["score"] for row in top}, sold),
    ]:
        for name in sorted({*actual, *expected}):
            if actual.get(name, 0) != expected[name]:
                found.append(f"{name}: {actual.get(name, 0)} {what}, but confirmed orders have {expected[name]}")
    return found


def audit(wait_s):
    """Returns whether the books agree within this time."""
    deadline = time.monotonic() + wait_s
    while (found := differences()) and time.monotonic() < deadline:
        time.sleep(0.5)

    states = dict(orders.db.rows("SELECT state, count(*) FROM orders GROUP BY state"))
    print(", ".join(f"{states.get(state, 0)} {state}" for state in ("confirmed", "rejected", "placed")))
    print("\n".join(found[-20:]) or "Money, stock, mails and the leaderboard agree with the orders.")
    return not found


def reconcile():
    """Announces the recent orders again. Each service repeats what it has decided, and does what it has missed."""
    since_ms = time.time_ns() // 1_000_000 - REPLAYED_MS
    recent = orders.db.rows("SELECT id, cart, state FROM orders WHERE placed_ms > ? OR state = 'placed'", since_ms)
    for order_id, cart, state in recent:
        with orders.db.transaction() as sql:
            if state == "placed":
                orders.announce(sql, order_id, "OrderPlaced", quorate.loads(cart))
            else:
                orders.announce_end(sql, order_id)
    print(f"{len(recent)} orders are announced again.")
