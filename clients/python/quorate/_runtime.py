"""Everything that waits, once with asyncio and once with threads.

All other code is written once, as coroutines. With `Blocking`, no coroutine is ever suspended, so `complete` can run
it without an event loop.
"""

from __future__ import annotations

import asyncio
import os
import selectors
import socket
import ssl
import threading
import time
from collections.abc import AsyncIterator, Coroutine
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from typing import Any, Callable, Protocol, TypeVar

T = TypeVar("T")
Task = Callable[[], Coroutine[Any, Any, None]]

READ_LEN_BYTES = 64 << 10


class Stream(Protocol):
    """A connection. Deadlines are values of `time.monotonic`, and all failures are an `OSError`."""

    async def write(self, data: bytes, deadline: float) -> None: ...

    async def read(self, deadline: float) -> bytes: ...

    def is_open(self) -> bool:
        """Whether an idle connection can take another request."""

    def close(self) -> None: ...


class Runtime(Protocol):
    async def connect(self, host: str, port: int, tls: ssl.SSLContext | None, deadline: float) -> Stream: ...

    async def sleep(self, seconds: float) -> None: ...

    def exclusive(self) -> AbstractAsyncContextManager[Any]:
        """A mutex."""

    def every(self, seconds: float, task: Task) -> Callable[[], object]:
        """Repeats a task in the background. Returns a function that ends this."""


def complete(coroutine: Coroutine[Any, Any, T]) -> T:
    """The result of a coroutine that only waits by blocking."""
    try:
        coroutine.send(None)
    except StopIteration as stop:
        result: T = stop.value
        return result
    coroutine.close()
    raise RuntimeError("a blocking call was suspended")


def _time_left(deadline: float) -> float:
    left = deadline - time.monotonic()
    if left <= 0:
        raise TimeoutError("timed out")
    return left


class _Socket:
    def __init__(self, connection: socket.socket) -> None:
        self._socket, self._process = connection, os.getpid()

    async def write(self, data: bytes, deadline: float) -> None:
        self._socket.settimeout(_time_left(deadline))
        self._socket.sendall(data)

    async def read(self, deadline: float) -> bytes:
        self._socket.settimeout(_time_left(deadline))
        return self._socket.recv(READ_LEN_BYTES)

    def is_open(self) -> bool:
        # After a fork, two processes would read each other's responses.
        if self._process != os.getpid():
            return False
        with selectors.DefaultSelector() as selector:
            selector.register(self._socket, selectors.EVENT_READ)
            return not selector.select(0)

    def close(self) -> None:
        self._socket.close()


class Blocking:
    def __init__(self) -> None:
        self._mutex = threading.Lock()

    async def connect(self, host: str, port: int, tls: ssl.SSLContext | None, deadline: float) -> Stream:
        connection = socket.create_connection((host, port), _time_left(deadline))
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, True)
        return _Socket(tls.wrap_socket(connection, server_hostname=host) if tls else connection)

    async def sleep(self, seconds: float) -> None:
        time.sleep(seconds)

    @asynccontextmanager
    async def exclusive(self) -> AsyncIterator[None]:
        with self._mutex:
            yield

    def every(self, seconds: float, task: Task) -> Callable[[], object]:
        ended = threading.Event()

        def repeat() -> None:
            while not ended.wait(seconds):
                complete(task())

        threading.Thread(target=repeat, daemon=True).start()
        return ended.set


async def _until(deadline: float, coroutine: Coroutine[Any, Any, T]) -> T:
    try:
        return await asyncio.wait_for(coroutine, deadline - time.monotonic())
    except asyncio.TimeoutError:
        raise TimeoutError("timed out") from None


class _Streams:
    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader, self._writer, self._loop = reader, writer, asyncio.get_running_loop()

    async def write(self, data: bytes, deadline: float) -> None:
        self._writer.write(data)
        await _until(deadline, self._writer.drain())

    async def read(self, deadline: float) -> bytes:
        return await _until(deadline, self._reader.read(READ_LEN_BYTES))

    def is_open(self) -> bool:
        return self._loop is asyncio.get_running_loop() and not (self._reader.at_eof() or self._writer.is_closing())

    def close(self) -> None:
        with suppress(RuntimeError):  # Its event loop has ended.
            self._writer.transport.abort()


class Asyncio:
    def __init__(self) -> None:
        self._mutex: tuple[asyncio.AbstractEventLoop, asyncio.Lock] | None = None

    async def connect(self, host: str, port: int, tls: ssl.SSLContext | None, deadline: float) -> Stream:
        return _Streams(*await _until(deadline, asyncio.open_connection(host, port, ssl=tls)))

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    def exclusive(self) -> AbstractAsyncContextManager[Any]:
        # A mutex belongs to one event loop, and a client can be older than that.
        loop = asyncio.get_running_loop()
        if self._mutex is None or self._mutex[0] is not loop:
            self._mutex = loop, asyncio.Lock()
        return self._mutex[1]

    def every(self, seconds: float, task: Task) -> Callable[[], object]:
        async def repeat() -> None:
            while True:
                await asyncio.sleep(seconds)
                await task()

        return asyncio.create_task(repeat()).cancel
