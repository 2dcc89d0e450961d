"""Exceptions that the library raises, and that handlers raise to control their task."""

from __future__ import annotations

import datetime
import typing

from apus.limits import KEY_CONFLICT
from apus.process_state import process_state


class Failure(Exception):
    """Raised by a task function to control whether and when its task is retried. Any other exception is retried by the task's policy.

    `retry_after` is in seconds or a `timedelta`, and is capped at one day.
    """

    type: str = "failure"
    retryable: bool = True
    retry_after: float | datetime.timedelta | None = None

    def __init__(
        self,
        message: str,
        *,
        type: str = "failure",
        retryable: bool = True,
        retry_after: float | datetime.timedelta | None = None,
    ) -> None:
        super().__init__(message)
        self.type = type
        self.retryable = retryable
        self.retry_after = retry_after


class Undecodable(Failure):
    """This process cannot decode an encoded value. The task is retried, because another worker may have the codec."""

    def __init__(self, message: str) -> None:
        super().__init__(message, type="undecodable")


class Stopped(BaseException):
    """The attempt's result is no longer needed: its task was cancelled, timed out or lost its lease, or the worker is shutting down.

    `Stopped(...)`, which `Context.check` raises, is also an `Exception`, as programs written for version 1.1 expect. `Interrupted` is not.
    """

    def __new__(cls, *arguments: object) -> Stopped:
        return super().__new__(_StoppedException if cls is Stopped else cls, *arguments)

    def __reduce__(self) -> tuple[typing.Any, ...]:
        return Stopped, self.args


class _StoppedException(Stopped, Exception):
    pass


_StoppedException.__module__, _StoppedException.__name__, _StoppedException.__qualname__ = "apus", "Stopped", "Stopped"


class Interrupted(Stopped, KeyboardInterrupt):
    """Raised once, by a signal, at whatever line the function is running. `except Exception` must not swallow it.

    Libraries know how to clean up after a `KeyboardInterrupt`: psycopg cancels its query, and asyncio ends its loop.
    """


class Refused(Exception):
    """The cluster rejected the request, and repeating it will not help. `problem` is the error document."""

    def __init__(self, status: int, problem: dict[str, typing.Any]) -> None:
        detail = f"{problem.get('detail', status)}"
        details = (f"{error.get('pointer')}: {error.get('detail')}" for error in problem.get("errors") or [] if isinstance(error, dict))
        errors = "; ".join(text for text in details if text not in detail)
        if f"{problem.get('type')}".endswith("#unknown-task-type") and "Apus-Declared" not in detail:
            detail += ". These nodes accept a new type only after a worker has requested it: start a worker first"
        if f"{problem.get('type')}".endswith(KEY_CONFLICT) and process_state.codec is not None:
            detail += ". A repeated request matches only if the codec produces the same bytes each time"
        super().__init__(detail + (f" ({errors})" if errors else ""))
        self.status = status
        self.problem = problem

    def __reduce__(self) -> tuple[typing.Any, ...]:
        # The default would not unpickle, and `multiprocessing` would then hang.
        return Refused, (self.status, self.problem)


class NotJSON(Refused, TypeError, ValueError):
    """A value cannot be represented in JSON, so nothing was sent. It is also each exception that `json.dumps` raises."""

    def __init__(self, reason: str) -> None:
        super().__init__(400, {"status": 400, "title": "Not JSON", "detail": reason})


class Unavailable(Exception):
    """No node responded before the timeout."""


class TaskFailed(Exception):
    """The task ended without a result. `task` is its document."""

    def __init__(self, task: dict[str, typing.Any]) -> None:
        error = task.get("error") or {}
        super().__init__(f"task {task['id']} is {task['status']}" + (f": {error.get('type')}: {error.get('message')}" if error else ""))
        self.task = task

    def __reduce__(self) -> tuple[typing.Any, ...]:
        return TaskFailed, (self.task,)


class RenamedFailure(Failure):
    """Reports the exception that caused it under another error type."""


def leaf_exceptions(error: BaseException) -> list[BaseException]:
    """The members of nested exception groups, or else the exception itself."""
    return [leaf for member in group_members(error) for leaf in leaf_exceptions(member)] or [error]


def group_members(error: BaseException) -> tuple[BaseException, ...]:
    """Compares the class by name, because Python 3.10 has it only from a backport."""
    return getattr(error, "exceptions", ()) if any(kind.__name__ == "BaseExceptionGroup" for kind in type(error).__mro__) else ()
