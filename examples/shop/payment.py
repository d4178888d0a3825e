"""The payment service charges cards. It declines a card whose customer would spend more than the limit in all."""

import events
from database import SAGA_OPERATION, Database
from web import serve

LIMIT = 200

db = Database("payment")


def set_up():
    db.create(SAGA_OPERATION, "CREATE TABLE IF NOT EXISTS card (customer text PRIMARY KEY, spent integer NOT NULL)")


def charge(headers, order):
    def effect(sql, order_id):
        customer, amount = order["customer"], order["amount"]
        sql("INSERT INTO card VALUES (?, 0) ON CONFLICT DO NOTHING", customer)
        add = "UPDATE card SET spent = spent + ? WHERE customer = ? AND spent + ? <= ?"
        if not sql(add, amount, customer, amount, LIMIT).rowcount:
            return 402, {"detail": f"the card of {customer} was declined"}
        return 200, {"charged": amount}

    return db.once(headers, effect)


def on_reserved(order_id, order):
    status, response = charge(events.as_step(order_id, "charge", "402"), order)
    events.publish("PaymentCharged" if status == 200 else "PaymentDeclined", order_id, {"reason": response.get("detail")})


if __name__ == "__main__":
    serve({"POST /charge": charge, "POST /events": events.receiver({"StockReserved": on_reserved})})
