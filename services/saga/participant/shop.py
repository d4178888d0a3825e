"""Services for the saga in order.toml: an inventory, a payment service and an order service on one port.

They show how a service takes part in a saga. Each request may arrive twice, and an action may even arrive after its
compensation. `once` handles this with one row per operation, in the same transaction as the effect.

    python3 shop.py [PORT]
"""

import json
import sqlite3
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

LOCK = threading.Lock()
DB = sqlite3.connect(":memory:", check_same_thread=False, isolation_level=None)
DB.executescript(Path(__file__).with_name("barrier.sql").read_text())
DB.executescript("""
    CREATE TABLE stock (item text PRIMARY KEY, count integer NOT NULL);
    INSERT INTO stock VALUES ('book', 100);
    CREATE TABLE account (customer text PRIMARY KEY, balance integer NOT NULL);
    INSERT INTO account VALUES ('ann', 100), ('bob', 10);
""")


def once(saga, step, operation, effect):
    """Runs `effect` in a transaction, unless this operation was handled before. Returns its response in both cases."""

    def claim(row):
        insert = """INSERT INTO saga_operation (saga, step, operation, requested_by) VALUES (?, ?, ?, ?)
                    ON CONFLICT DO NOTHING"""
        return DB.execute(insert, (saga, step, row, operation)).rowcount == 1

    DB.execute("BEGIN IMMEDIATE")
    try:
        if operation == "compensation" and claim("action"):
            # The action never arrived. Now it can have no effect anymore.
            effect = lambda: (200, {})
        if claim(operation):
            status, response = effect()
            if status in (408, 425, 429) or status >= 500:
                # The saga repeats the request, and must not get this failure again.
                DB.execute("ROLLBACK")
                return status, response
            DB.execute(
                "UPDATE saga_operation SET status = ?, response = ? WHERE saga = ? AND step = ? AND operation = ?",
                (status, json.dumps(response), saga, step, operation),
            )
        else:
            requested_by, status, response = DB.execute(
                "SELECT requested_by, status, response FROM saga_operation WHERE saga = ? AND step = ? AND operation = ?",
                (saga, step, operation),
            ).fetchone()
            if requested_by != operation:
                status, response = 410, '{"error": "this step was undone before"}'
            response = json.loads(response)
        DB.execute("COMMIT")
        return status, response
    except BaseException:
        DB.execute("ROLLBACK")
        raise


def reserve(order):
    changed = DB.execute("UPDATE stock SET count = count - 1 WHERE item = ? AND count > 0", (order["item"],))
    if changed.rowcount == 0:
        return 409, {"type": "out-of-stock", "title": f"no {order['item']} is left"}
    return 200, {"id": f"reserved-{order['item']}"}


def release(order):
    DB.execute("UPDATE stock SET count = count + 1 WHERE item = ?", (order["item"],))
    return 200, {}


def charge(payment):
    enough = "UPDATE account SET balance = balance - :amount WHERE customer = :customer AND balance >= :amount"
    if DB.execute(enough, payment).rowcount == 0:
        return 402, {"title": f"{payment['customer']} has less than {payment['amount']}"}
    return 200, {"charged": payment["amount"]}


def confirm(order):
    return 200, {"message": f"{order['customer']} gets a {order['item']}"}


EFFECTS = {"/reserve": reserve, "/release": release, "/charge": charge, "/confirm": confirm}


class Shop(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    wbufsize = -1  # Send each response in one packet.

    def do_POST(self):
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        effect = EFFECTS[self.path]
        saga = self.headers["Saga-Id"] + "/" + self.headers["Saga-Run"]
        step, operation = self.headers["Saga-Step"], self.headers["Saga-Operation"]
        with LOCK:
            status, response = once(saga, step, operation, lambda: effect(body))
        self.respond(status, response)

    def do_GET(self):
        """Shows the books."""
        with LOCK:
            tables = {name: dict(DB.execute(f"SELECT * FROM {name}").fetchall()) for name in ("stock", "account")}
        self.respond(200, tables)

    def respond(self, status, response):
        text = json.dumps(response).encode()
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text)

    def log_message(self, *arguments):
        pass


if __name__ == "__main__":
    port = int(sys.argv[1]) if len(sys.argv) > 1 else 8084
    ThreadingHTTPServer(("127.0.0.1", port), Shop).serve_forever()
