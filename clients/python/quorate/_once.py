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
INSERT = "INSERT INTO saga_operation (saga, step, operation, requested_by) VALUES (?, ?, ?, ?) ON CONFLICT"
# An operation that has responded with 202 runs again, unless it was undone since.
CLAIM = f"""{INSERT} (saga, step, operation) DO UPDATE SET status = NULL
    WHERE saga_operation.status = 202 AND saga_operation.requested_by = excluded.requested_by"""
BAR_UNSEEN = f"{INSERT} DO NOTHING"
BAR_DONE = f"UPDATE saga_operation SET requested_by = 'compensation' {ROW} AND status < 300"


class Headers(Protocol):
    def items(self) -> Iterable[tuple[str, Any]]: ...


def once(connection: Any, paramstyle: str, headers: Headers, effect: Callable[[], tuple[int, Any]]) -> tuple[int, Any]:
    """Carries out an operation of a saga once, and returns its status and its body.

    A request can arrive twice, and an action even after its compensation. So this inserts a row into the table
    `saga_operation` in the transaction of the effect. `effect` returns a status and a body. It must use the same
    connection, and not commit.

    Only a 2xx response keeps the changes of `effect`. A success is saved for all repetitions, and so is a response
    that the definition lists in `refusals`. After 202, an exception or any other response, `effect` runs again.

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

    refusals = found.get("saga-refusals", "").split()
    transaction = _Transaction(connection, paramstyle)
    await transaction.begin()
    try:
        status, body, commits = await _operate(transaction, (f"{saga}/{run}", step, operation), refusals, effect)
        await transaction.end("commit" if commits else "rollback")
        return status, body
    except BaseException:
        with suppress(Exception):  # The first error says more.
            await transaction.end("rollback")
        raise


async def _operate(
    transaction: _Transaction,
    row: tuple[str, str, str],
    refusals: list[str],
    effect: Callable[[], Awaitable[tuple[int, Any]]],
) -> tuple[int, Any, bool]:
    """Returns the status, the body, and whether to commit."""
    saga, step, operation = row
    has_work = operation == "action" or await _bar_action(transaction, saga, step)
    if await transaction.run(CLAIM, *row, operation) != 1:
        return *await _saved(transaction, row), False

    await transaction.run("SAVEPOINT effect")
    status, body = await effect() if has_work else (200, {})
    response = dumps(body)

    is_refusal = _is_refusal(status, body, refusals)
    if is_refusal:
        # Nothing undoes a refused step. Its row stays, so that a late copy of the request is refused, too.
        await transaction.run("ROLLBACK TO SAVEPOINT effect")

    commits = is_refusal or 200 <= status < 300
    if commits:
        await transaction.run(f"UPDATE saga_operation SET status = ?, response = ? {ROW}", int(status), response, *row)
    # The first request gets the same types as the later ones.
    return status, loads(response), commits


async def _bar_action(transaction: _Transaction, saga: str, step: str) -> bool:
    """Keeps an action from having any further effect. Returns whether it has had one."""
    await transaction.run(BAR_UNSEEN, saga, step, "action", "compensation")
    return await transaction.run(BAR_DONE, saga, step, "action") == 1


async def _saved(transaction: _Transaction, row: tuple[str, str, str]) -> tuple[int, Any]:
    saga, step, operation = row
    select = f"SELECT requested_by, status, response FROM saga_operation {ROW}"
    requested_by, status, response = await transaction.row(select, *row)
    if requested_by != operation:
        return 410, {"type": "step-undone", "detail": "this step was undone before"}
    if status is None:
        raise RuntimeError(f"the row of {saga}/{step} in saga_operation has no response: an effect must not commit")
    return status, loads(response)


def _is_refusal(status: int, body: Any, refusals: list[str]) -> bool:
    problem = body.get("type") if isinstance(body, Mapping) else None
    return 400 <= status < 500 and (str(int(status)) in refusals or problem in refusals)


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
