"""The order service has the page and the checkout. Each change of an order is an event in its outbox."""

import hashlib
import re
import threading
import time
import uuid
from pathlib import Path

import quorate

import database
import events
from events import cluster
from web import serve

PRICES = {"book": 30, "lamp": 45, "mug": 8, "poster": 12}
NAME = re.compile(r"[A-Za-z0-9_-]{1,64}")
ORDER_ID = re.compile(r"order-[A-Za-z0-9_-]{1,64}")

db = database.Database("orders")


def set_up():
    db.create(
        """CREATE TABLE IF NOT EXISTS orders (
            id text PRIMARY KEY, cart text NOT NULL, state text NOT NULL, reason text NOT NULL, placed_ms bigint NOT NULL)""",
        "CREATE INDEX IF NOT EXISTS orders_by_time ON orders (placed_ms)",
    )
    # With PostgreSQL, the relay creates its outbox.
    if not database.SERVER:
        db.create("CREATE TABLE IF NOT EXISTS outbox (seq integer PRIMARY KEY, id, aggregatetype, aggregateid, type, payload)")


def is_cart(cart):
    if not isinstance(cart, dict) or not isinstance(cart.get("customer"), str) or not isinstance(cart.get("items"), dict):
        return False
    are_counts = all(item in PRICES and type(count) is int and 1 <= count <= 99 for item, count in cart["items"].items())
    return NAME.fullmatch(cart["customer"]) and cart["items"] and are_counts


def checkout(headers, body):
    # The client chooses the id of its order, so it can repeat a request whose response was lost.
    order_id = headers.get("idempotency-key", "").strip('"')
    if not ORDER_ID.fullmatch(order_id) or not is_cart(body):
        return 400, {"detail": 'send an Idempotency-Key such as order-1, and {"customer": "ann", "items": {"book": 1}}'}

    items = dict(sorted(body["items"].items()))
    amount = sum(PRICES[item] * count for item, count in items.items())
    cart = quorate.dumps({"customer": body["customer"], "items": items, "amount": amount})
    fingerprint = hashlib.sha256(cart.encode()).hexdigest()
    return cluster.idempotent("checkout", order_id, fingerprint, lambda is_recovering: place(order_id, cart))


def place(order_id, cart):
    order = quorate.loads(cart)
    try:
        cluster.request("POST", f"/v1/limits/checkout/customer={order['customer']}", is_repeatable=True)
    except quorate.QuorateError as error:
        return 429 if error.status == 429 else 503, {"detail": "wait a moment, and try again"}

    with db.transaction() as sql:
        # The order exists if an earlier attempt was interrupted, or if a restore has lost its idempotency key.
        insert = "INSERT INTO orders VALUES (?, ?, 'placed', '', ?) ON CONFLICT DO NOTHING"
        if sql(insert, order_id, cart, time.time_ns() // 1_000_000).rowcount:
            announce(sql, order_id, "OrderPlaced", order)
        elif sql("SELECT cart FROM orders WHERE id = ?", order_id).fetchone()[0] != cart:
            return 422, {"detail": "this key belongs to another order"}
    return 202, {"id": order_id, "amount": order["amount"]}


def announce(sql, order_id, kind, payload):
    """Adds an event in the transaction of its change. So a crash keeps both, or neither."""
    insert = "INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload) VALUES (?, 'order', ?, ?, ?)"
    sql(insert, str(uuid.uuid4()), order_id, kind, quorate.dumps(payload))


def announce_end(sql, order_id):
    cart, state, reason = sql("SELECT cart, state, reason FROM orders WHERE id = ?", order_id).fetchone()
    announce(sql, order_id, f"Order{state.title()}", {**quorate.loads(cart), "state": state, "reason": reason})


def end(order_id, state, reason=""):
    with db.transaction() as sql:
        # Only the first request changes the order, so this needs no `once`.
        if sql("UPDATE orders SET state = ?, reason = ? WHERE id = ? AND state = 'placed'", state, reason, order_id).rowcount:
            announce_end(sql, order_id)
    return 200, {}


def on_placed(order_id, order):
    if not events.IS_CHOREOGRAPHY:
        cluster.start_saga("order", order, id=order_id)


def on_confirmed(order_id, order):
    scores = [part for item, count in order["items"].items() for part in (count, item)]
    command = ["LB.ADD", "bestsellers", "ONCE", order_id, *scores]
    cluster.request("POST", "/v1/keyspaces/redis/commands", command, is_repeatable=True)


def overview(headers, body):
    newest = db.rows("SELECT id, cart, state, reason FROM orders ORDER BY placed_ms DESC LIMIT 20")
    orders = [{"id": id, **quorate.loads(cart), "state": state, "reason": reason} for id, cart, state, reason in newest]
    return 200, {"prices": PRICES, "orders": orders, "bestsellers": cluster.request("GET", "/v1/leaderboards/bestsellers/top")}


def relay():
    """Publishes the outbox of SQLite. For PostgreSQL, shop.py starts `quorate service relay` instead."""
    while True:
        try:
            for seq, event_id, order_id, kind, payload in db.rows(
                "SELECT seq, id, aggregateid, type, payload FROM outbox ORDER BY seq LIMIT 100"
            ):
                events.publish(kind, order_id, quorate.loads(payload), event_id)
                db.rows("DELETE FROM outbox WHERE seq = ?", seq)
        except Exception as error:
            print("relay: the events wait:", error, flush=True)
            time.sleep(1)
        time.sleep(0.05)


REACTIONS = {
    "OrderPlaced": on_placed,
    "OrderConfirmed": on_confirmed,
    # Only the choreography has these events.
    "PaymentCharged": lambda order_id, event: end(order_id, "confirmed"),
    "PaymentDeclined": lambda order_id, event: end(order_id, "rejected", event["reason"]),
    "StockRefused": lambda order_id, event: end(order_id, "rejected", event["reason"]),
}
ROUTES = {
    "GET /": lambda headers, body: (200, Path(__file__).with_name("index.html").read_bytes()),
    "GET /overview": overview,
    "POST /checkout": checkout,
    "POST /confirm": lambda headers, body: end(headers["saga-id"], "confirmed"),
    "POST /reject": lambda headers, body: end(headers["saga-id"], "rejected", body["reason"]),
    "POST /events": events.receiver(REACTIONS),
}

if __name__ == "__main__":
    if not database.SERVER:
        threading.Thread(target=relay, daemon=True).start()
    serve(ROUTES)
