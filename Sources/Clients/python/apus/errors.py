"""Exceptions that the library raises, and that handlers raise to control their task."""

from __future__ import annotations

import datetime
import typing

from apus.limits import KEY_CONFLICT


class Failure(Exception):
    """Raised by a handler: says whether trying again may help, and when. Any other exception is tried again.

    `retry_after`: seconds, or a `timedelta`; a day at most.
    """

    type: str = "failure"
    retryable: bool = True
    retry_after: float | datetime.timedelta | None = None

    def __init__(
        self, message: str, *, type: str = "failure", retryable: bool = True, retry_after: float | datetime.timedelta | None = None,
    ) -> None:
        super().__init__(message)
        self.type = type
        self.retryable = retryable
        self.retry_after = retry_after


class Undecodable(Failure):
    """A value is encoded, and this process cannot decode it. An attempt is tried again: another worker may have the codec."""

    def __init__(self, message: str) -> None:
        super().__init__(message, type="undecodable")


class Stopped(Exception):
    """Nobody waits for the attempt any more: raised by `Context.check`."""


class Refused(Exception):
    """The cluster does not take a request, and will not: `problem` says what is wrong with it."""

    def __init__(self, status: int, problem: dict[str, typing.Any]) -> None:
        from apus.codec import PlainCodec, current_codec

        detail = f"{problem.get('detail', status)}"
        told = (f"{error.get('pointer')}: {error.get('detail')}" for error in problem.get("errors") or [] if isinstance(error, dict))
        errors = "; ".join(text for text in told if text not in detail)
        if f"{problem.get('type')}".endswith("#unknown-task-type") and "Apus-Declared" not in detail:
            detail += ". These nodes take a new type once a worker has asked for it: start one first"
        if f"{problem.get('type')}".endswith(KEY_CONFLICT) and type(current_codec()) is not PlainCodec:
            detail += ". A repeat is the same request only if the codec makes the same bytes each time"
        super().__init__(detail + (f" ({errors})" if errors else ""))
        self.status = status
        self.problem = problem

    def __reduce__(self) -> tuple[typing.Any, ...]:
        # So that it comes out of a process of `multiprocessing`.
        return Refused, (self.status, self.problem)


class NotJSON(Refused, TypeError, ValueError):
    """A value that JSON does not have. It is refused before it is sent, and is whatever `json.dumps` raises for such values."""

    def __init__(self, reason: str) -> None:
        super().__init__(400, {"status": 400, "title": "Not JSON", "detail": reason})


class Unavailable(Exception):
    """No node could answer in time."""


class TaskFailed(Exception):
    """The task whose result was asked for has none."""

    def __init__(self, task: dict[str, typing.Any]) -> None:
        error = task.get("error") or {}
        super().__init__(f"task {task['id']} is {task['status']}" + (f": {error.get('type')}: {error.get('message')}" if error else ""))
        self.task = task

    def __reduce__(self) -> tuple[typing.Any, ...]:
        return TaskFailed, (self.task,)


class RenamedFailure(Failure):
    """Tells the exception that it was raised from, under another type."""
