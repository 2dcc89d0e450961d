"""Converts between Apus tasks and Django's `TaskResult`."""

from __future__ import annotations

import datetime
import typing

from apus.django.framework import base
from apus.errors import Failure

Document = dict[str, typing.Any]

EXCEPTION_GROUP = "builtins.ExceptionGroup"
_STATUSES = {"completed": "SUCCESSFUL", "processing": "RUNNING"} | dict.fromkeys(("failed", "cancelled", "expired"), "FAILED")


def now() -> datetime.datetime:
    return datetime.datetime.now(datetime.timezone.utc)


def read_arguments(payload: typing.Any) -> tuple[list[typing.Any], dict[str, typing.Any]]:
    """Raises `ValueError` if the payload is malformed. Its member `task` is ignored; workers up to release 1.2 need it."""
    payload = {} if payload is None else payload
    if isinstance(payload, dict) and payload.keys() <= {"task", "args", "kwargs"}:
        args, kwargs = payload.get("args", []), payload.get("kwargs", {})
        if isinstance(args, list) and isinstance(kwargs, dict):
            return args, kwargs
    raise ValueError('the payload of a Django task must have the form {"args": [...], "kwargs": {...}}')


def to_result(task: typing.Any, backend: str, document: Document) -> typing.Any:
    """`document` has the format of `GET /api/tasks/ID`."""
    args, kwargs = read_arguments(document.get("payload"))
    enqueued_at, started_at, finished_at = (_parse_time(document.get(name)) for name in ("created_at", "started_at", "finished_at"))
    error = document.get("error")
    result = base.TaskResult(
        task=task,
        id=document["id"],
        status=base.TaskResultStatus(_STATUSES.get(document["status"], "READY")),
        args=args,
        kwargs=kwargs,
        enqueued_at=enqueued_at,
        started_at=started_at,
        last_attempted_at=started_at,
        finished_at=finished_at,
        backend=backend,
        errors=[_task_error(error)] if error else [],
        worker_ids=[document.get("worker") or ""] * (document.get("attempt") or 0),
    )
    update(result, _return_value=document.get("result"))
    return result


def update(result: typing.Any, **fields: typing.Any) -> None:
    """`TaskResult` is frozen; Django's own backends modify it in the same way."""
    for name, value in fields.items():
        object.__setattr__(result, name, value)


def _parse_time(text: str | None) -> datetime.datetime | None:
    # Python 3.10 does not parse the suffix Z.
    return datetime.datetime.fromisoformat(text.replace("Z", "+00:00")) if text else None


class _TaskError(base.TaskError):  # type: ignore[misc, name-defined, unused-ignore]
    """For an error type that is not the path of a class, such as `timeout`."""

    @property
    def exception_class(self) -> type[Exception]:
        return TimeoutError if self.exception_class_path == "timeout" else Failure


def _task_error(error: Document) -> typing.Any:
    path = EXCEPTION_GROUP if error["type"] == "ExceptionGroup" else error["type"]
    return (base.TaskError if "." in path else _TaskError)(exception_class_path=path, traceback=_traceback(error["message"]))


def _traceback(message: str) -> str:
    """Removes the summary and location that precede the traceback in an Apus error message."""
    summary, _, trace = message.partition("\n\n")
    return trace if summary.partition("\n")[2].startswith("  at ") else message
