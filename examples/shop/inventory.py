"""The inventory reserves the items of an order, and releases them if the order fails."""

import events
from database import SAGA_OPERATION, Database
from web import serve

STOCK = {"book": 100, "lamp": 20, "mug": 50, "poster": 2}

db = Database("inventory")


def set_up():
    db.create(
        SAGA_OPERATION,
        "CREATE TABLE IF NOT EXISTS stock (item text PRIMARY KEY, count integer NOT NULL)",
        *(f"INSERT INTO stock VALUES ('{item}', {count}) ON CONFLICT DO NOTHING" for item, count in STOCK.items()),
    )


def reserve(headers, order):
    def effect(sql, order_id):
        # All requests lock the rows in the same order, so there is no deadlock.
        for item, count in sorted(order["items"].items()):
            if not sql("UPDATE stock SET count = count - ? WHERE item = ? AND count >= ?", count, item, count).rowcount:
                # `once` puts the earlier items back, because the definition lists this refusal.
                return 409, {"type": "out-of-stock", "detail": f"{item} is sold out"}
        return 200, {}

    return db.once(headers, effect)


def release(headers, order):
    def effect(sql, order_id):
        for item, count in sorted(order["items"].items()):
            sql("UPDATE stock SET count = count + ? WHERE item = ?", count, item)
        return 200, {}

    return db.once(headers, effect)


def on_placed(order_id, order):
    # After a crash between these two lines, the event comes again, and `once` repeats its response.
    status, response = reserve(events.as_step(order_id, "reserve", "out-of-stock"), order)
    events.publish("StockReserved" if status == 200 else "StockRefused", order_id, {**order, "reason": response.get("detail")})


def on_rejected(order_id, order):
    release(events.as_step(order_id, "reserve", operation="compensation"), order)


if __name__ == "__main__":
    reactions = {"OrderPlaced": on_placed, "OrderRejected": on_rejected} if events.IS_CHOREOGRAPHY else {}
    serve({"POST /reserve": reserve, "POST /release": release, "POST /events": events.receiver(reactions)})
