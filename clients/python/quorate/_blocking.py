"""The client for threads. It runs the code of `AsyncClient` on blocking sockets."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Callable

from ._client import AsyncClient, AsyncLock
from ._cluster import environment
from ._runtime import Blocking, complete
from ._types import Options, Saga, SagaPage

if TYPE_CHECKING:
    from typing_extensions import Self, Unpack


class _BlockingClient(AsyncClient):
    _runtime = Blocking


class Client:
    """A connection to a cluster. Threads can share it. `AsyncClient` describes the methods."""

    def __init__(self, endpoints: str = "127.0.0.1:2379", **options: Unpack[Options]) -> None:
        self._client = _BlockingClient(endpoints, **options)

    @classmethod
    def from_env(cls, **options: Unpack[Options]) -> Self:
        endpoints, found = environment(options)
        return cls(endpoints, **found)

    @property
    def session(self) -> str:
        return self._client.session

    @session.setter
    def session(self, token: str) -> None:
        self._client.session = token

    def request(self, method: str, path: str, body: Any = None, *, is_repeatable: bool = False) -> Any:
        return complete(self._client.request(method, path, body, is_repeatable=is_repeatable))

    def define_saga(self, name: str, definition: str) -> int:
        return complete(self._client.define_saga(name, definition))

    def start_saga(self, definition: str, input: Any = None, *, id: str | None = None, wait: float = 0) -> Saga:
        return complete(self._client.start_saga(definition, input, id=id, wait=wait))

    def signal_saga(self, id: str, step: str, result: Any = None, *, refused: str | None = None) -> None:
        complete(self._client.signal_saga(id, step, result, refused=refused))

    def get_saga(self, id: str, *, wait: float = 0) -> Saga | None:
        return complete(self._client.get_saga(id, wait=wait))

    def list_sagas(self, **filters: str | int | bool | None) -> SagaPage:
        return complete(self._client.list_sagas(**filters))

    def get(self, keyspace: str, key: str) -> bytes | None:
        return complete(self._client.get(keyspace, key))

    def put(self, keyspace: str, key: str, value: str | bytes) -> None:
        complete(self._client.put(keyspace, key, value))

    def idempotent(
        self,
        scope: str,
        key: str,
        fingerprint: str,
        effect: Callable[[bool], tuple[int, Any]],
        *,
        timeout_s: int = 30,
        retention_s: int = 86400,
    ) -> tuple[int, Any]:
        async def run(is_recovering: bool) -> tuple[int, Any]:
            return effect(is_recovering)

        return complete(self._client.idempotent(scope, key, fingerprint, run, timeout_s=timeout_s, retention_s=retention_s))

    def lock(self, name: str, ttl: int = 10, timeout: float = 60) -> Lock:
        return Lock(complete(AsyncLock._acquire(self._client._cluster, name, ttl, timeout)))

    def close(self) -> None:
        complete(self._client.close())

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()


class Lock:
    """A lock that this process holds, as a context manager. `AsyncLock` describes the methods."""

    def __init__(self, lock: AsyncLock) -> None:
        self._lock, self.token = lock, lock.token

    @property
    def is_held(self) -> bool:
        return self._lock.is_held

    def put(self, key: str | bytes, value: str | bytes) -> None:
        complete(self._lock.put(key, value))

    def release(self) -> None:
        complete(self._lock.release())

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.release()
