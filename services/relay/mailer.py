"""Receives events, and sends a mail for each order, once.

The same event can arrive twice. `inbox.sql` contains the table that remembers events, and `handle` inserts a row in the
transaction of the effect.

    python3 mailer.py [PORT]
"""

import json
import sqlite3
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import unquote

LOCK = threading.Lock()
DB = sqlite3.connect(":memory:", check_same_thread=False, isolation_level=None)
DB.executescript((Path(__file__).parent / "sql" / "inbox.sql").read_text())
DB.execute("CREATE TABLE mail (text text NOT NULL)")


def handle(event, order, payload):
    with LOCK, DB:
        DB.execute("BEGIN IMMEDIATE")
        insert = "INSERT INTO inbox (consumer, event) VALUES ('mailer', ?) ON CONFLICT DO NOTHING"
        if DB.execute(insert, (event,)).rowcount == 1:
            DB.execute("INSERT INTO mail VALUES (?)", (f"{payload['customer']}: order {order} is {payload['state']}",))


class Mailer(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self):
        payload = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        handle(unquote(self.headers["ce-id"]), unquote(self.headers["ce-subject"]), payload)
        self.respond(204, "")

    def do_GET(self):
        with LOCK:
            mails = [text for (text,) in DB.execute("SELECT text FROM mail")]
        self.respond(200, "".join(f"{text}\n" for text in mails))

    def respond(self, status, text):
        self.send_response(status)
        self.send_header("Content-Length", str(len(text.encode())))
        self.end_headers()
        self.wfile.write(text.encode())

    def log_message(self, *arguments):
        pass


if __name__ == "__main__":
    port = int(sys.argv[1]) if len(sys.argv) > 1 else 8082
    ThreadingHTTPServer(("127.0.0.1", port), Mailer).serve_forever()
