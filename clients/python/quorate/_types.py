"""Errors, options and records."""

from __future__ import annotations

from os import PathLike
from typing import Any, Literal, Optional, TypedDict, Union

File = Union[str, "PathLike[str]"]


class QuorateError(Exception):
    """The cluster has refused a request, or does not respond."""

    def __init__(self, status: int, detail: str, code: str = "", may_be_done: bool = False) -> None:
        super().__init__(status, detail, code, may_be_done)
        self.status = status
        """The HTTP status, or 0 if there was no response."""
        self.detail = detail
        self.code = code
        """The kind of the error, such as `definition_not_found`. It is empty if the response has none."""
        self.may_be_done = may_be_done
        """Whether the request may have taken effect all the same."""
        self.saga_id: str | None = None
        """After a failed start, the id with which it can be repeated."""

    def __str__(self) -> str:
        return self.detail


class LockLost(Exception):
    """The lease of a lock has expired. Another client may hold it."""


class Options(TypedDict, total=False):
    """The keyword arguments of a client. Times are in seconds."""

    user: Optional[str]
    password: Optional[str]
    token: Optional[str]
    """Instead of a user and a password. The client cannot replace it when it expires."""
    cacert: Optional[File]
    """The authorities that verify the nodes. By default, those of the system."""
    cert: Optional[File]
    """A client certificate."""
    key: Optional[File]
    """Its private key, unless that is in the same file."""
    timeout: float
    """How long a node may take to respond; 5 by default."""
    retry_for: float
    """For how long new attempts of a request begin; 15 by default."""


class _StepName(TypedDict):
    name: str
    state: str


class Step(_StepName, total=False):
    attempts: int
    started_at_ms: int
    ended_at_ms: int
    result: Any


class _SagaName(TypedDict):
    id: str
    status: Literal["running", "compensating", "completed", "compensated"]


class Saga(_SagaName, total=False):
    """A saga's record. A start without `wait`, or by a user who may not read it, has only `id` and `status`."""

    definition: str
    version: int
    input: Any
    steps: list[Step]
    reason: Optional[str]
    repeated_because: Optional[str]
    needs_operator: Optional[str]
    paused: bool
    created_at_ms: int
    ended_at_ms: Optional[int]


class SagaPage(TypedDict):
    sagas: list[Saga]
    """Without their inputs and steps."""
    next: Optional[str]
    """The filter `after` for the next page, or None after the last one."""
