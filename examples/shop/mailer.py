"""The mailer tells each customer once how the order has ended. Its mails are rows, and lines in the terminal."""

import events
from database import Database
from web import serve

db = Database("mailer")


def set_up():
    db.create("CREATE TABLE IF NOT EXISTS mail (order_id text PRIMARY KEY, text text NOT NULL)")


def on_ended(order_id, order):
    text = f"Dear {order['customer']}, your order {order_id} is {order['state']}. {order['reason']}".strip()
    with db.transaction() as sql:
        # An event can arrive twice.
        is_new = sql("INSERT INTO mail VALUES (?, ?) ON CONFLICT DO NOTHING", order_id, text).rowcount
    if is_new:
        print(f"mail: {text}\n", end="", flush=True)


if __name__ == "__main__":
    serve({"POST /events": events.receiver({"OrderConfirmed": on_ended, "OrderRejected": on_ended})})
