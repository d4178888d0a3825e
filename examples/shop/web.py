"""Serves the routes of a service. In your own shop, Flask or FastAPI takes the place of this file."""

import os
import socket
import traceback
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import quorate

BODY_LEN_MAX = 64 << 10


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    timeout = 120
    wbufsize = -1  # Each response is one packet.

    def respond(self):
        status, body = self.route()
        content = body if isinstance(body, bytes) else quorate.dumps(body).encode()
        self.send_response(status)
        self.send_header("Content-Type", "text/html; charset=utf-8" if isinstance(body, bytes) else "application/json")
        self.send_header("Content-Length", str(len(content)))
        self.end_headers()
        self.wfile.write(content)

    do_GET = do_POST = respond

    def route(self):
        length = self.headers.get("Content-Length", "0")
        if not length.isdecimal() or int(length) > BODY_LEN_MAX:
            self.close_connection = True
            return 413, {"detail": f"a body has up to {BODY_LEN_MAX} bytes"}
        try:
            body = quorate.loads(self.rfile.read(int(length)).decode() or "{}")
        except ValueError:
            return 400, {"detail": "the body is not JSON"}

        handle = self.server.routes.get(f"{self.command} {self.path}")
        if not handle:
            return 404, {"detail": "there is no such path"}
        try:
            return handle({name.lower(): value for name, value in self.headers.items()}, body)
        except quorate.QuorateError as error:
            return 503, {"detail": f"try again: {error}"}
        except Exception:
            traceback.print_exc()
            return 500, {"detail": "the service has failed: try again"}

    def log_message(self, *arguments):
        pass


def serve(routes):
    """`routes` maps "METHOD /path" to a function that gets the headers and the body, and returns a status and a body."""
    server = ThreadingHTTPServer(None, Handler, bind_and_activate=False)
    # The socket comes from shop.py, so the service keeps its port when it restarts.
    server.socket = socket.socket(fileno=int(os.environ["SHOP_SOCKET"]))
    server.routes = routes
    server.serve_forever()
