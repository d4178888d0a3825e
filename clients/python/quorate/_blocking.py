"""The client for threads. It runs the code of `AsyncClient` on blocking sockets."""

from __future__ import annotations

from collections.abc import Coroutine
from functools import wraps
from typing import TYPE_CHECKING, Any, Callable

from ._client import AsyncClient, AsyncLock
from ._cluster import environment
from ._runtime import Blocking, T, complete
from ._types import Options

if TYPE_CHECKING:
    from typing_extensions import Concatenate, ParamSpec, Self, Unpack

    P = ParamSpec("P")


def _blocking(method: Callable[Concatenate[Any, P], Coroutine[Any, Any, T]]) -> Callable[Concatenate[Any, P], T]:
    """A method that calls this one on `self._inner`, with the same signature and description."""

    @wraps(method)
    def call(self: Any, /, *args: P.args, **kwargs: P.kwargs) -> T:
        return complete(method(self._inner, *args, **kwargs))

    return call


class _BlockingClient(AsyncClient):
    _runtime = Blocking


class Client:
    """A connection to a cluster. Threads can share it. `AsyncClient` describes the methods."""

    def __init__(self, endpoints: str = "127.0.0.1:2379", **options: Unpack[Options]) -> None:
        self._inner = _BlockingClient(endpoints, **options)

    @classmethod
    def from_env(cls, **options: Unpack[Options]) -> Self:
        endpoints, found = environment(options)
        return cls(endpoints, **found)

    @property
    def session(self) -> str:
        return self._inner.session

    @session.setter
    def session(self, token: str) -> None:
        self._inner.session = token

    request = _blocking(AsyncClient.request)
    define_saga = _blocking(AsyncClient.define_saga)
    start_saga = _blocking(AsyncClient.start_saga)
    signal_saga = _blocking(AsyncClient.signal_saga)
    get_saga = _blocking(AsyncClient.get_saga)
    list_sagas = _blocking(AsyncClient.list_sagas)
    get = _blocking(AsyncClient.get)
    put = _blocking(AsyncClient.put)
    close = _blocking(AsyncClient.close)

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

        return complete(self._inner.idempotent(scope, key, fingerprint, run, timeout_s=timeout_s, retention_s=retention_s))

    def lock(self, name: str, ttl: int = 10, timeout: float = 60) -> Lock:
        return Lock(complete(AsyncLock._acquire(self._inner._cluster, name, ttl, timeout)))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()


class Lock:
    """A lock that this process holds, as a context manager. `AsyncLock` describes the methods."""

    def __init__(self, lock: AsyncLock) -> None:
        self._inner, self.token = lock, lock.token

    @property
    def is_held(self) -> bool:
        return self._inner.is_held

    put = _blocking(AsyncLock.put)
    release = _blocking(AsyncLock.release)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.release()
