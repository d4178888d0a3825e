"""HTTP/1.1 with one node. The standard library has no HTTP client for asyncio."""

from __future__ import annotations

import ssl
import time
from collections import deque
from collections.abc import Mapping
from contextlib import suppress
from typing import NamedTuple
from urllib.parse import urlsplit

from ._runtime import Runtime, Stream
from ._types import QuorateError

IDLE_CONNECTIONS_MAX = 32
# Firewalls forget connections that are idle for long, and inform neither side.
IDLE_MAX_S = 30
HEAD_LEN_MAX_BYTES = 64 << 10
BODY_LEN_MAX_BYTES = 256 << 20


class Response(NamedTuple):
    status: int
    headers: dict[str, str]
    body: bytes


class Node:
    def __init__(self, url: str, tls: ssl.SSLContext | None, runtime: Runtime) -> None:
        parts = urlsplit(url)
        if parts.scheme not in ("http", "https") or not parts.hostname or "@" in url or parts.path.strip("/"):
            raise ValueError("an endpoint must have the form HOST:PORT, http://HOST:PORT or https://HOST:PORT")
        self._url, self._authority, self._host = url, parts.netloc, parts.hostname
        self._tls, self._runtime = tls if parts.scheme == "https" else None, runtime
        self._port = parts.port or (443 if self._tls else 80)
        self._idle: deque[tuple[Stream, float]] = deque()

    async def send(self, method: str, path: str, headers: Mapping[str, str], body: bytes, timeout: float) -> Response:
        """Sends a request once. Without a complete response, it raises a `QuorateError` with the status 0."""
        fields = {"host": self._authority, "content-length": len(body), **headers}
        lines = [f"{method} {path} HTTP/1.1", *(f"{name}: {value}" for name, value in fields.items())]
        if " " in path or not all(line.isascii() and line.isprintable() for line in lines):
            raise ValueError("paths, idempotency keys and other headers can contain only printable ASCII characters")
        deadline = time.monotonic() + timeout
        try:
            stream = self._reused() or await self._runtime.connect(self._host, self._port, self._tls, deadline)
        except OSError as error:
            code = "untrusted_certificate" if isinstance(error, ssl.SSLCertVerificationError) else "unreachable"
            raise QuorateError(0, f"cannot connect to {self._url}: {error}", code) from error
        is_reusable = False
        try:
            await stream.write("\r\n".join([*lines, "", ""]).encode() + body, deadline)
            response = await _Reader(stream, deadline).response(has_body=method != "HEAD")
            is_reusable = response.headers.get("connection", "").lower() != "close"
            return response
        except (OSError, ValueError) as error:
            raise QuorateError(0, f"no response from {self._url}: {error}", "no_response", True) from error
        finally:
            if is_reusable and len(self._idle) < IDLE_CONNECTIONS_MAX:
                self._idle.append((stream, time.monotonic()))
            else:
                stream.close()

    def _reused(self) -> Stream | None:
        with suppress(IndexError):
            while True:
                stream, since = self._idle.pop()
                if time.monotonic() - since < IDLE_MAX_S and stream.is_open():
                    return stream
                stream.close()
        return None

    def close(self) -> None:
        """Closes the idle connections."""
        with suppress(IndexError):
            while True:
                self._idle.pop()[0].close()


class _Reader:
    def __init__(self, stream: Stream, deadline: float) -> None:
        self._stream, self._deadline, self._buffer = stream, deadline, bytearray()

    async def response(self, has_body: bool) -> Response:
        first, *lines = (await self._until(b"\r\n\r\n")).decode("latin-1").split("\r\n")
        headers = {name.lower(): value.strip() for name, _, value in (line.partition(":") for line in lines)}
        status = int(first.partition(" ")[2][:3])
        if not has_body or status in (204, 304):
            return Response(status, headers, b"")
        if "chunked" in headers.get("transfer-encoding", ""):
            return Response(status, headers, await self._chunks())
        if "content-length" not in headers:
            raise ValueError(f"the response with status {status} has no length")
        return Response(status, headers, await self._exactly(int(headers["content-length"]), BODY_LEN_MAX_BYTES))

    async def _chunks(self) -> bytes:
        body = bytearray()
        while length := int((await self._until(b"\r\n")).partition(b";")[0], 16):
            body += await self._exactly(length, BODY_LEN_MAX_BYTES - len(body))
            await self._until(b"\r\n")
        while await self._until(b"\r\n"):
            pass  # Trailers.
        return bytes(body)

    async def _until(self, end: bytes) -> bytes:
        while (at := self._buffer.find(end)) < 0 and len(self._buffer) < HEAD_LEN_MAX_BYTES:
            await self._fill()
        text = await self._exactly(at, HEAD_LEN_MAX_BYTES)
        del self._buffer[: len(end)]
        return text

    async def _exactly(self, length: int, length_max: int) -> bytes:
        if not 0 <= length <= length_max:
            raise ValueError("the response is too long")
        while len(self._buffer) < length:
            await self._fill()
        data = bytes(self._buffer[:length])
        del self._buffer[:length]
        return data

    async def _fill(self) -> None:
        data = await self._stream.read(self._deadline)
        if not data:
            raise ConnectionError("the connection was closed")
        self._buffer += data
