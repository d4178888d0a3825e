"""Steps of sagas that take effect once."""

from __future__ import annotations

import inspect
from collections.abc import Awaitable, Iterable, Mapping
from contextlib import suppress
from typing import Any, Callable, Protocol

from ._json import dumps, loads
from ._runtime import complete

NAMES = ("saga-id", "saga-run", "saga-step", "saga-operation")
ROW = "WHERE saga = ? AND step = ? AND operation = ?"
CLAIM = "INSERT INTO saga_operation (saga, step, operation, requested_by) VALUES (?, ?, ?, ?) ON CONFLICT DO NOTHING"


class Headers(Protocol):
    def items(self) -> Iterable[tuple[str, Any]]: ...


def once(connection: Any, paramstyle: str, headers: Headers, effect: Callable[[], tuple[int, Any]]) -> tuple[int, Any]:
    """Carries out an operation of a saga once, and returns its status and its body.

    A request can arrive twice, and an action even after its compensation. So this inserts a row into the table
    `saga_operation` in the transaction of the effect. `effect` returns a status and a body. It must use the same
    connection, and not commit. If it raises an exception or returns a temporary failure, such as 503, everything is
    rolled back, and the saga repeats the request. After 202, its changes are committed, and it runs again.

    No other request may use the connection at the same time. `paramstyle` is that of the database module, such as
    `sqlite3.paramstyle`.
    """

    async def run() -> tuple[int, Any]:
        return effect()

    return complete(once_async(connection, paramstyle, headers, run))


async def once_async(
    connection: Any, paramstyle: str, headers: Headers, effect: Callable[[], Awaitable[tuple[int, Any]]]
) -> tuple[int, Any]:
    """Like `once`, for a connection of `aiosqlite` or an `AsyncConnection` of `psycopg`."""
    found = {name.lower(): value for name, value in headers.items()}
    saga, run, step, operation = (found.get(name) for name in NAMES)
    if not saga or not run or not step or operation not in ("action", "compensation"):
        return 400, {"detail": "a request of a saga needs the headers Saga-Id, Saga-Run, Saga-Step and Saga-Operation"}
    transaction = _Transaction(connection, paramstyle)
    await transaction.begin()
    try:
        status, body, commits = await _operate(transaction, f"{saga}/{run}", step, operation, effect)
        await transaction.end("commit" if commits else "rollback")
        return status, body
    except BaseException:
        with suppress(Exception):  # The first error says more.
            await transaction.end("rollback")
        raise


async def _operate(
    transaction: _Transaction, saga: str, step: str, operation: str, effect: Callable[[], Awaitable[tuple[int, Any]]]
) -> tuple[int, Any, bool]:
    """Returns the status, the body, and whether to commit."""
    row = saga, step, operation
    # The action may never have arrived. From now on, it can have no effect.
    had_no_effect = operation == "compensation" and await transaction.run(CLAIM, saga, step, "action", operation) == 1
    if await transaction.run(CLAIM, *row, operation) != 1:
        select = f"SELECT requested_by, status, response FROM saga_operation {ROW}"
        requested_by, status, response = await transaction.row(select, *row)
        if requested_by != operation:
            return 410, {"detail": "this step was undone before"}, False
        if status is None:
            raise RuntimeError(f"the row of {saga}/{step} in saga_operation has no response: an effect must not commit")
        return status, loads(response), False
    status, body = (200, {}) if had_no_effect else await effect()
    response, commits = dumps(body), not _is_temporary(status)
    if status == 202:
        await transaction.run(f"DELETE FROM saga_operation {ROW}", *row)
    elif commits:
        await transaction.run(f"UPDATE saga_operation SET status = ?, response = ? {ROW}", int(status), response, *row)
    # The first request gets the same types as the later ones.
    return status, loads(response), commits


def _is_temporary(status: int) -> bool:
    """Whether a response is a failure that the next attempt may not have. 403 and 409 can be refusals."""
    return status in (401, 408, 425, 429) or status >= 500


async def _result(value: Any) -> Any:
    return await value if inspect.isawaitable(value) else value


class _Transaction:
    def __init__(self, connection: Any, paramstyle: str) -> None:
        if paramstyle not in ("qmark", "format", "pyformat"):
            raise ValueError("`paramstyle` must be qmark, format or pyformat")
        self._connection, self._placeholder = connection, "?" if paramstyle == "qmark" else "%s"
        # With autocommit, the driver begins no transaction, and its `commit` and `rollback` may do nothing.
        has_autocommit = getattr(connection, "autocommit", None) is True
        self._is_manual = has_autocommit or getattr(connection, "in_transaction", None) is False

    async def begin(self) -> None:
        self._cursor = await _result(self._connection.cursor())
        if self._is_manual:
            await self.run("BEGIN")

    async def run(self, sql: str, *values: object) -> int:
        await _result(self._cursor.execute(sql.replace("?", self._placeholder), values))
        return int(self._cursor.rowcount)

    async def row(self, sql: str, *values: object) -> Iterable[Any]:
        await self.run(sql, *values)
        [row] = await _result(self._cursor.fetchall())
        return row.values() if isinstance(row, Mapping) else tuple(row)

    async def end(self, verb: str) -> None:
        if self._is_manual:
            await self.run(verb)
        else:
            await _result(getattr(self._connection, verb)())
