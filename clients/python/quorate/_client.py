"""The requests of a client."""

from __future__ import annotations

import base64
import math
import time
import uuid
from collections.abc import AsyncIterator, Awaitable
from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING, Any, Callable
from urllib.parse import quote, urlencode

from ._cluster import Cluster, environment
from ._json import dumps, loads
from ._runtime import Asyncio, Runtime
from ._types import LockLost, Options, QuorateError, Saga, SagaPage

if TYPE_CHECKING:
    from typing_extensions import Self, Unpack

# How long one request waits for the end of a saga. So a client notices a stalled node during a long wait.
WAIT_MAX_S = 5
POLL_MIN_S, POLL_MAX_S = 0.02, 1.0
ENDED = ("completed", "compensated")


class AsyncClient:
    """A connection to a cluster, for asyncio. The tasks of an event loop can share it.

    It leaves a node that fails, and logs in again when its token has expired. Times are in seconds.
    """

    _runtime: Callable[[], Runtime] = Asyncio

    def __init__(self, endpoints: str = "127.0.0.1:2379", **options: Unpack[Options]) -> None:
        """`endpoints` are comma-separated. The first request connects."""
        self._cluster = Cluster(endpoints, options, self._runtime())

    @classmethod
    def from_env(cls, **options: Unpack[Options]) -> Self:
        """A client with the settings in `QUORATE_ENDPOINTS`, `QUORATE_USER` and the other variables of `quorate`."""
        endpoints, found = environment(options)
        return cls(endpoints, **found)

    @property
    def session(self) -> str:
        """The session token of the last response. Give it to another client, which then reads no older data."""
        return self._cluster.session

    @session.setter
    def session(self, token: str) -> None:
        self._cluster.session = token

    async def request(self, method: str, path: str, body: Any = None, *, is_repeatable: bool = False) -> Any:
        """Sends any request of the HTTP API, and returns its JSON. A body that is not bytes is sent as JSON.

        If its outcome is unknown, it is repeated only if it is a GET request, or if `is_repeatable` is set.
        """
        return await self._cluster.request(method, path, body, is_repeatable=is_repeatable or method == "GET")

    # Sagas.

    async def define_saga(self, name: str, definition: str) -> int:
        """Saves a definition in TOML or JSON, and returns its version."""
        path = _path("sagas", "definitions", name)
        return int((await self.request("PUT", path, definition.encode(), is_repeatable=True))["version"])

    async def start_saga(self, definition: str, input: Any = None, *, id: str | None = None, wait: float = 0) -> Saga:
        """Starts a saga, and returns it when it has ended, or as it is after `wait`, rounded up to whole seconds.

        A saga with this `id` runs only once, however often you start it. By default, the id is random.
        """
        id, deadline = str(uuid.uuid4()) if id is None else id, time.monotonic() + wait
        cluster, is_started = self._cluster, False
        while True:
            wait_s = max(0, min(math.ceil(deadline - time.monotonic()), WAIT_MAX_S))
            path = _path("sagas", definition, id=id, wait=wait_s or None)
            try:
                saga: Saga = await cluster.request(
                    "POST",
                    path,
                    input,
                    is_repeatable=True,
                    timeout=cluster.timeout + wait_s,
                    retry_for=cluster.retry_for + wait_s,
                )
                is_started = True
                if saga["status"] in ENDED or time.monotonic() >= deadline:
                    return saga
            except QuorateError as error:
                if error.code != "saga_locked" or time.monotonic() >= deadline:
                    error.saga_id, error.may_be_done = id, error.may_be_done or is_started
                    raise
            await cluster.runtime.sleep(POLL_MIN_S)

    async def signal_saga(self, id: str, step: str, result: Any = None, *, refused: str | None = None) -> None:
        """Ends a step that waits, with this result. With a reason in `refused`, the saga is undone instead."""
        await self.request("POST", _path("sagas", id, "signal", step, refused=refused), result, is_repeatable=True)

    async def get_saga(self, id: str, *, wait: float = 0) -> Saga | None:
        """A saga's record when it has ended, or as it is after `wait`. None if there is no such saga."""
        deadline, pause = time.monotonic() + wait, POLL_MIN_S
        while True:
            saga: Saga | None = await self._find(_path("sagas", id), "saga_not_found")
            left = deadline - time.monotonic()
            if saga is None or saga["status"] in ENDED or left <= 0:
                return saga
            await self._cluster.runtime.sleep(min(pause, left))
            pause = min(2 * pause, POLL_MAX_S)

    async def list_sagas(self, /, **filters: str | int | bool | None) -> SagaPage:
        """A page of sagas. The filters are those of `GET /v1/sagas`, such as `definition`, `status` and `after`."""
        page: SagaPage = await self.request("GET", _path("sagas", **filters))
        return page

    # Strings in keyspaces with Redis data.

    async def get(self, keyspace: str, key: str) -> bytes | None:
        """The value of a key, or None."""
        found = await self._find(_path("keyspaces", keyspace, "keys", key), "key_not_found")
        if found is None:
            return None
        return _bytes(found["value"]) if "value" in found else base64.b64decode(found["value_base64"])

    async def put(self, keyspace: str, key: str, value: str | bytes) -> None:
        """Sets a key. If the outcome is unknown, this is not repeated: it could overwrite a later write."""
        await self.request("PUT", _path("keyspaces", keyspace, "keys", key), _bytes(value))

    async def _find(self, path: str, missing: str) -> Any:
        try:
            return await self.request("GET", path)
        except QuorateError as error:
            if error.code == missing:
                return None
            raise

    # Idempotency keys.

    async def idempotent(
        self,
        scope: str,
        key: str,
        fingerprint: str,
        effect: Callable[[bool], Awaitable[tuple[int, Any]]],
        *,
        timeout_s: int = 30,
        retention_s: int = 86400,
    ) -> tuple[int, Any]:
        """Carries out a request once, and returns its status and its body, also to those who repeat it.

        `scope` separates callers that must not see each other's responses, and `fingerprint` is a hash of the request.
        `effect` gets True if an earlier attempt was interrupted: then it has to find out how far that one came. It
        returns a status and a body. A temporary failure, such as 503, is not saved. If it raises an exception, the key
        becomes free after `timeout_s`.
        """
        if not (key.isascii() and key.isprintable()):
            return 400, _problem(QuorateError(400, "the idempotency key must be printable ASCII", "invalid_request"))

        async def send(method: str, body: Any) -> Any:
            # Both are repeatable: one attempt runs at a time, and it can save only one response.
            path, headers = _path("idempotency", scope), {"idempotency-key": f'"{key}"'}
            return await self._cluster.request(method, path, body, is_repeatable=True, headers=headers)

        try:
            begun = await send("POST", {"fingerprint": fingerprint, "timeout_s": timeout_s, "retention_s": retention_s})
        except QuorateError as error:
            if error.code in ("invalid_request", "in_progress", "key_reused"):
                return error.status, _problem(error)
            raise
        if begun["state"] == "done":
            return begun["response"]["status"], begun["response"]["body"]
        status, body = await effect(begun["attempt"]["is_recovering"])
        try:
            await send("PUT", {"attempt": begun["attempt"], "response": {"status": status, "body": body}})
        except QuorateError as error:
            if error.code == "superseded":
                return error.status, _problem(error)
            error.may_be_done = True
            raise
        # The first caller gets the same types as the later ones.
        return status, loads(dumps(body))

    # Locks.

    @asynccontextmanager
    async def lock(self, name: str, ttl: int = 10, timeout: float = 60) -> AsyncIterator[AsyncLock]:
        """Waits for a lock, for `async with`. If this process dies, others get it after `ttl`."""
        lock = await AsyncLock._acquire(self._cluster, name, ttl, timeout)
        try:
            yield lock
        finally:
            await lock.release()

    async def close(self) -> None:
        """Closes the idle connections."""
        self._cluster.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exception: object) -> None:
        await self.close()


class AsyncLock:
    """A lock that this process holds."""

    token: int
    """It grows from holder to holder: the receiver of a write must refuse a token lower than one that it has seen."""
    _key: str

    def __init__(self, cluster: Cluster, lease: str, ttl: int, began: float) -> None:
        self._cluster, self._lease, self._ttl, self._valid_until = cluster, lease, ttl, began + ttl
        self._has_ended, self._stop = False, cluster.runtime.every(ttl / 3, self._renew)

    @classmethod
    async def _acquire(cls, cluster: Cluster, name: str, ttl: int, timeout: float) -> AsyncLock:
        began = time.monotonic()
        # A lease whose response is lost just expires. A repeated call with the same lease waits with the same key.
        lease = (await cluster.request("POST", "/v3/lease/grant", {"TTL": ttl}, is_repeatable=True))["ID"]
        lock, body = cls(cluster, lease, ttl, began), {"name": _encoded(name), "lease": lease}
        try:
            locked = await cluster.request(
                "POST", "/v3/lock/lock", body, is_repeatable=True, timeout=timeout, retry_for=timeout
            )
            lock._key = locked["key"]
            found = (await cluster.request("POST", "/v3/kv/range", {"key": lock._key}, is_repeatable=True)).get("kvs")
            if not found:
                raise LockLost(name)
            lock.token = int(found[0]["create_revision"])
            return lock
        except BaseException as error:
            if isinstance(error, QuorateError) and error.code == "no_response":
                error.detail = f"did not get the lock {name!r}, which another client may hold: {error}"
            await lock.release()
            raise

    async def _on_lease(self, verb: str) -> Any:
        # There must be time for another node before the lease expires.
        path, timeout = f"/v3/lease/{verb}", min(self._cluster.timeout, self._ttl / 4)
        body = {"ID": self._lease}
        return await self._cluster.request("POST", path, body, is_repeatable=True, timeout=timeout, retry_for=self._ttl)

    async def _renew(self) -> None:
        began = time.monotonic()
        with suppress(QuorateError):  # The next round tries again.
            if int((await self._on_lease("keepalive")).get("result", {}).get("TTL", 0)) > 0:
                self._valid_until = began + self._ttl

    @property
    def is_held(self) -> bool:
        """Whether the lease is certainly valid at this moment. A write can still arrive later: compare tokens."""
        return not self._has_ended and time.monotonic() < self._valid_until

    async def put(self, key: str | bytes, value: str | bytes) -> None:
        """Sets a key of the default keyspace, only while this lock is held. Otherwise raises LockLost."""
        held = {"key": self._key, "target": "CREATE", "result": "EQUAL", "create_revision": self.token}
        txn = {"compare": [held], "success": [{"request_put": {"key": _encoded(key), "value": _encoded(value)}}]}
        if not (await self._cluster.request("POST", "/v3/kv/txn", txn, is_repeatable=False)).get("succeeded"):
            raise LockLost(key)

    async def release(self) -> None:
        """Lets the next client have the lock."""
        if not self._has_ended:
            self._has_ended = True
            self._stop()
            with suppress(QuorateError):  # It expires by itself.
                await self._on_lease("revoke")


def _path(*segments: str, **parameters: str | int | bool | None) -> str:
    if "" in segments:
        raise ValueError("a name, an id or a key is empty")
    given = {name: value for name, value in parameters.items() if value is not None and value is not False}
    query = urlencode({name: "true" if value is True else value for name, value in given.items()}, quote_via=quote)
    return "/v1/" + "/".join(quote(segment, safe="") for segment in segments) + (f"?{query}" if query else "")


def _problem(error: QuorateError) -> dict[str, Any]:
    return {"status": error.status, "detail": error.detail, "code": error.code}


def _bytes(value: str | bytes) -> bytes:
    return value.encode() if isinstance(value, str) else bytes(memoryview(value))


def _encoded(value: str | bytes) -> str:
    return base64.b64encode(_bytes(value)).decode()
