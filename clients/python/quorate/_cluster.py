"""Chooses a node, logs in, and repeats requests.

Invariant: a request that may have taken effect is sent again only if its caller says that it is repeatable.
"""

from __future__ import annotations

import os
import random
import ssl
import time
from collections.abc import Mapping
from typing import Any

from ._json import dumps, loads
from ._node import Node, Response
from ._runtime import Runtime
from ._types import Options, QuorateError

PAUSE_MIN_S, PAUSE_MAX_S = 0.05, 1.0
# The errors of etcd's API (`/v3`) differ only in their texts.
NEEDS_LOGIN = ("etcdserver: user name is empty", "etcdserver: revision of auth store is old")
NO_ACCESS_CONTROL = "etcdserver: authentication is not enabled"
NO_LEADER = "etcdserver: no leader"


class Cluster:
    def __init__(self, endpoints: str, options: Options, runtime: Runtime) -> None:
        for name in options.keys() - Options.__annotations__.keys():
            raise TypeError(f"a client has no option {name!r}")
        self._user, self._password = options.get("user"), options.get("password")
        if bool(self._user) != bool(self._password) or (self._user and options.get("token")):
            raise ValueError("give a client either `user` and `password`, or `token`")
        self.runtime, self.session = runtime, ""
        self.timeout, self.retry_for = options.get("timeout", 5), options.get("retry_for", 15)
        self._nodes, self._current = _nodes(endpoints, options, runtime), 0
        # None if a login is due.
        self._token = None if self._user else options.get("token") or ""

    async def request(
        self,
        method: str,
        path: str,
        body: Any = None,
        *,
        is_repeatable: bool,
        headers: Mapping[str, str] | None = None,
        timeout: float | None = None,
        retry_for: float | None = None,
    ) -> Any:
        """Returns the JSON of a successful response. A body that is not bytes is sent as JSON."""
        data = body if isinstance(body, bytes) else b"" if body is None else dumps(body).encode()
        deadline = time.monotonic() + (self.retry_for if retry_for is None else retry_for)
        timeout = self.timeout if timeout is None else timeout
        failures, logins, may_be_done, pause = 0, 0, False, PAUSE_MIN_S
        while True:
            at, token = self._current, self._token
            # A long wait does not begin anew at the next node.
            timeout = min(timeout, max(deadline - time.monotonic(), self.timeout))
            try:
                if token is None:
                    at, token = await self._log_in(min(timeout, self.timeout), deadline + self.timeout)
                own = {"quorate-session": self.session, **({"authorization": token} if token else {})}
                return await self._send(at, method, path, {**own, **(headers or {})}, data, timeout)
            except QuorateError as error:
                is_login = token is None
                error.may_be_done = may_be_done = may_be_done or (error.may_be_done and not is_login)
                if self._user and not is_login and (error.status == 401 or error.detail in NEEDS_LOGIN):
                    logins += 1
                    if logins > len(self._nodes) + 1:
                        raise
                    if logins > 1:
                        self._leave(at)  # This node may not know the user yet.
                    if self._token == token:
                        self._token = None
                    continue
                failures += 1
                ends_round = failures % len(self._nodes) == 0
                is_temporary = _is_failure_of_node(error) or error.code == "saga_busy"
                is_hopeless = ends_round and error.code == "untrusted_certificate"
                if not is_temporary or is_hopeless or (may_be_done and not is_repeatable):
                    raise
                if time.monotonic() + (pause if ends_round else 0) >= deadline:
                    raise
            if ends_round:
                await self.runtime.sleep(random.uniform(pause / 2, pause))
                pause = min(2 * pause, PAUSE_MAX_S)

    async def _log_in(self, timeout: float, deadline: float) -> tuple[int, str]:
        """Returns a node and a token. Checking a password is expensive, so concurrent requests share one login."""
        async with self.runtime.exclusive():
            at, token = self._current, self._token
            if token is None:
                if time.monotonic() >= deadline:
                    raise QuorateError(0, "cannot log in: the nodes do not respond", "unreachable")
                body = dumps({"name": self._user, "password": self._password}).encode()
                try:
                    token = (await self._send(at, "POST", "/v3/auth/authenticate", {}, body, timeout))["token"]
                except QuorateError as error:
                    if error.detail != NO_ACCESS_CONTROL:
                        raise
                self._token = token = token or ""
            return at, token

    async def _send(self, at: int, method: str, path: str, headers: dict[str, str], body: bytes, timeout: float) -> Any:
        if path.startswith("/v3/"):
            # A node that is cut off then refuses the call. Otherwise, it would issue a token that no node accepts.
            headers["grpc-metadata-hasleader"] = "true"
        try:
            response = await self._nodes[at].send(method, path, headers, body, timeout)
            self.session = response.headers.get("quorate-session", self.session)
            return _reply(response)
        except QuorateError as error:
            if _is_failure_of_node(error):
                self._leave(at)
            raise

    def _leave(self, at: int) -> None:
        # Many requests can fail at the same node. Only the first one chooses the next node.
        if self._current == at:
            self._current = (at + 1) % len(self._nodes)
        self._nodes[at].close()

    def close(self) -> None:
        for node in self._nodes:
            node.close()


def _is_failure_of_node(error: QuorateError) -> bool:
    return error.status in (0, 502, 503, 504)


def _reply(response: Response) -> Any:
    status, is_success = response.status, 200 <= response.status < 300
    try:
        reply = loads(response.body or b"{}")
    except ValueError:
        if is_success:
            raise QuorateError(status, "the response is not JSON: check the endpoints", may_be_done=True) from None
        reply = {"detail": response.body[:200].decode(errors="replace").strip()}
    if is_success:
        return reply
    fields = reply.items() if isinstance(reply, dict) else ()
    texts = {name: text for name, text in fields if isinstance(text, str)}
    detail, code = texts.get("detail") or texts.get("message") or f"HTTP status {status}", texts.get("code", "")
    did_nothing = status < 500 or code in ("unavailable", "overloaded", "out_of_space") or detail.startswith(NO_LEADER)
    raise QuorateError(status, detail, code, not did_nothing)


def _nodes(endpoints: str, options: Options, runtime: Runtime) -> list[Node]:
    cacert, cert, key = options.get("cacert"), options.get("cert"), options.get("key")
    scheme = "https" if cacert or cert else "http"
    urls = [end if "://" in end else f"{scheme}://{end}" for end in map(str.strip, endpoints.split(","))]
    if scheme == "https" and any(url.startswith("http://") for url in urls):
        raise ValueError("an endpoint with http:// would ignore `cacert` and `cert`: use https://")
    if key and not cert:
        raise ValueError("`key` needs `cert`")
    for file in filter(None, (cacert, cert, key)):
        os.stat(file)  # The errors of `ssl` do not name the file.
    tls = None
    if any(url.lower().startswith("https://") for url in urls):
        tls = ssl.create_default_context(cafile=cacert)
        if cert:
            tls.load_cert_chain(cert, key)
    return [Node(url, tls, runtime) for url in urls]


def environment(options: Options) -> tuple[str, Options]:
    """The settings in the variables of the command `quorate`. `options` take precedence."""
    variables = {name: os.environ.get(f"QUORATE_{name.upper()}") or None for name in ("cacert", "cert", "key")}
    found: Options = {"cacert": variables["cacert"], "cert": variables["cert"], "key": variables["key"]}
    user, _, password = os.environ.get("QUORATE_USER", "").partition(":")
    if user and "user" not in options and "token" not in options:
        found.update({"user": user, "password": password or os.environ.get("QUORATE_PASSWORD")})
    found.update(options)
    return os.environ.get("QUORATE_ENDPOINTS") or "127.0.0.1:2379", found
