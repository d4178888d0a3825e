"""What a service needs to work with Quorate: sagas, idempotency keys, locks and sessions.

    client = Client("10.0.0.1:2379,10.0.0.2:2379")

    # A step of a saga, in the transaction of its effect. `connection` is one to PostgreSQL or SQLite.
    status, body = once(connection, sqlite3.paramstyle, request.headers, lambda: charge(connection, order))

    # A request with an idempotency key: it is carried out once, however often it comes.
    status, body = client.idempotent("payments", key, fingerprint, lambda is_recovering: charge(order))

    # A lock. The receiver of each write compares the token.
    with client.lock("inventory") as lock:
        requests.put(url, headers={"Fencing-Token": str(lock.token)}, data=stock)

It needs Python 3.9 or newer, and no other package.
"""

import base64
import json
import threading
import time
import urllib.error
import urllib.parse
import urllib.request

__version__ = "0.1.0"
__all__ = ["Client", "Lock", "LockLost", "QuorateError", "once"]


class QuorateError(Exception):
    """The cluster has refused a request, or does not respond. `status` is 0 if there was no response."""

    def __init__(self, status, text):
        super().__init__(text)
        self.status = status


class LockLost(Exception):
    """The lease of a lock has expired. Another client may hold it."""


def once(connection, paramstyle, headers, effect):
    """Carries out an operation of a saga once, and returns its status and its body.

    A request can arrive twice, and an action even after its compensation. So this inserts a row into the table
    `saga_operation` in the transaction of the effect. `effect` returns a status and a body. It must use the same
    connection, and not commit. If it raises an exception, everything is rolled back, and the saga repeats the request.
    `paramstyle` is that of the database module, such as `sqlite3.paramstyle`.
    """
    saga, step, operation = (headers[name] for name in ("Saga-Id", "Saga-Step", "Saga-Operation"))
    placeholder = {"qmark": "?", "format": "%s", "pyformat": "%s"}[paramstyle]
    cursor = connection.cursor()

    def run(sql, *values):
        cursor.execute(sql.replace("?", placeholder), values)
        return cursor

    def claim(row):
        insert = "INSERT INTO saga_operation (saga, step, operation, requested_by) VALUES (?, ?, ?, ?) ON CONFLICT DO NOTHING"
        return run(insert, saga, step, row, operation).rowcount == 1

    try:
        # The action may never have arrived. From now on, it can have no effect.
        had_no_effect = operation == "compensation" and claim("action")
        where = "WHERE saga = ? AND step = ? AND operation = ?"
        if claim(operation):
            status, body = (200, {}) if had_no_effect else effect()
            update = f"UPDATE saga_operation SET status = ?, response = ? {where}"
            run(update, status, json.dumps(body), saga, step, operation)
        else:
            found = run(f"SELECT requested_by, status, response FROM saga_operation {where}", saga, step, operation)
            requested_by, status, response = found.fetchone()
            body = json.loads(response) if response else {}
            if requested_by != operation:
                status, body = 410, {"error": "this step was undone before"}
        connection.commit()
        return status, body
    except BaseException:
        connection.rollback()
        raise


class Client:
    """A connection to a cluster. Threads can share it, and then share a session: each read sees at least what earlier
    requests of this client have seen or written, on any node."""

    def __init__(self, endpoints="127.0.0.1:2379", token=None, timeout=5):
        """`endpoints` are comma-separated. `token` is for clusters with access control. `timeout` is in seconds."""
        with_scheme = (end if "://" in end else f"http://{end}" for end in endpoints.split(","))
        self.endpoints = [endpoint.rstrip("/") for endpoint in with_scheme]
        self.session = ""
        self._token, self._timeout = token, timeout

    def request(self, method, path, body=None, headers=None, timeout=None):
        """Sends a request to the first node that accepts connections. Returns the status and the body."""
        headers = {"quorate-session": self.session, **(headers or {})}
        if self._token:
            headers["Authorization"] = self._token
        problem = "there is no endpoint"
        for endpoint in self.endpoints:
            request = urllib.request.Request(endpoint + path, body, headers, method=method)
            try:
                with urllib.request.urlopen(request, timeout=timeout or self._timeout) as response:
                    self.session = response.headers.get("quorate-session", self.session)
                    return response.status, response.read()
            except urllib.error.HTTPError as error:
                return error.code, error.read()
            except urllib.error.URLError as error:
                problem = f"{endpoint}: {error.reason}"
                if not isinstance(error.reason, ConnectionRefusedError):
                    # The node may have carried it out.
                    break
            except OSError as error:
                problem = f"{endpoint}: {error}"
                break
        # The next request begins with another node.
        self.endpoints = self.endpoints[1:] + self.endpoints[:1]
        raise QuorateError(0, problem)

    def _json(self, method, path, body, headers=None, timeout=None):
        status, reply = self.request(method, path, json.dumps(body).encode(), headers, timeout)
        if status >= 300:
            raise _error(status, reply)
        return json.loads(reply or b"{}")

    # Strings in keyspaces with Redis data.

    def _path(self, keyspace, key):
        return f"/v1/keyspaces/{urllib.parse.quote(keyspace, safe='')}/keys/{urllib.parse.quote(key, safe='')}"

    def get(self, keyspace, key):
        """The value of a key as bytes, or None."""
        status, body = self.request("GET", self._path(keyspace, key))
        if status == 200:
            found = json.loads(body)
            return found["value"].encode() if "value" in found else base64.b64decode(found["value_base64"])
        error = _error(status, body)
        # A keyspace that does not exist has the same status.
        if str(error) == "no such key":
            return None
        raise error

    def put(self, keyspace, key, value):
        """Sets a key to a text or bytes."""
        value = value.encode() if isinstance(value, str) else value
        status, body = self.request("PUT", self._path(keyspace, key), value)
        if status >= 300:
            raise _error(status, body)

    # Idempotency keys.

    def idempotent(self, scope, key, fingerprint, effect, timeout_s=30, retention_s=86400):
        """Carries out a request once, and returns its status and its body, also to those who repeat it.

        `scope` separates callers that must not see each other's responses, and `fingerprint` is a hash of the request.
        `effect` gets True if an earlier attempt was interrupted: then it has to find out how far that one came. It
        returns a status and a body. If it raises an exception, the key becomes free after `timeout_s`.
        """
        path, headers = f"/v1/idempotency/{urllib.parse.quote(scope, safe='')}", {"Idempotency-Key": f'"{key}"'}
        begin = {"fingerprint": fingerprint, "timeout_s": timeout_s, "retention_s": retention_s}
        try:
            begun = self._json("POST", path, begin, headers)
        except QuorateError as error:
            if error.status in (400, 409, 422):
                return error.status, {"error": str(error)}
            raise
        if begun["state"] == "done":
            return begun["response"]["status"], begun["response"]["body"]
        attempt = begun["attempt"]
        status, body = effect(attempt["is_recovering"])
        self._json("PUT", path, {"attempt": attempt, "response": {"status": status, "body": body}}, headers)
        return status, body

    # Locks.

    def lock(self, name, ttl=10, timeout=60):
        """Waits for a lock. If this process dies, others get it after `ttl` seconds."""
        return Lock(self, name, ttl, timeout)


def _error(status, body):
    """The error in a response."""
    try:
        reply = json.loads(body)
        text = reply.get("error") or reply.get("message")
    except ValueError:
        text = body.decode(errors="replace")
    return QuorateError(status, text or f"HTTP status {status}")


def _encoded(text):
    return base64.b64encode(text.encode() if isinstance(text, str) else text).decode()


class Lock:
    """A lock that this process holds, as a context manager. `token` grows from holder to holder: the receiver of a write
    must refuse a token that is lower than one it has seen."""

    def __init__(self, client, name, ttl, timeout):
        self._client, self._ttl, self._ended = client, ttl, threading.Event()
        began = time.monotonic()
        self._lease = client._json("POST", "/v3/lease/grant", {"TTL": ttl})["ID"]
        self._valid_until = began + ttl
        threading.Thread(target=self._keep_alive, daemon=True).start()
        try:
            locked = client._json("POST", "/v3/lock/lock", {"name": _encoded(name), "lease": self._lease}, None, timeout)
            self._key = locked["key"]
            found = client._json("POST", "/v3/kv/range", {"key": self._key}).get("kvs")
            if not found:
                raise LockLost(name)
            self.token = int(found[0]["create_revision"])
        except BaseException:
            self.release()
            raise

    def _keep_alive(self):
        while not self._ended.wait(self._ttl / 3):
            began = time.monotonic()
            try:
                reply = self._client._json("POST", "/v3/lease/keepalive", {"ID": self._lease}, None, self._ttl / 3)
                if int(reply.get("result", reply).get("TTL", 0)) > 0:
                    self._valid_until = began + self._ttl
            except Exception:
                continue  # The next round tries again, until the lease has expired.

    @property
    def is_held(self):
        """Whether the lease is certainly valid at this moment. A write can still arrive later: compare tokens."""
        return not self._ended.is_set() and time.monotonic() < self._valid_until

    def put(self, key, value):
        """Sets a key of the default keyspace, only while this lock is held. Otherwise raises LockLost."""
        held = {"key": self._key, "target": "CREATE", "result": "GREATER", "create_revision": "0"}
        write = {"request_put": {"key": _encoded(key), "value": _encoded(value)}}
        if not self._client._json("POST", "/v3/kv/txn", {"compare": [held], "success": [write]}).get("succeeded"):
            raise LockLost(key)

    def release(self):
        """Lets the next client have the lock."""
        if not self._ended.is_set():
            self._ended.set()
            try:
                self._client._json("POST", "/v3/lease/revoke", {"ID": self._lease})
            except QuorateError:
                pass  # It expires by itself.

    def __enter__(self):
        return self

    def __exit__(self, *exception):
        self.release()
