"""Converts between Apus tasks and Django's `TaskResult`."""

from __future__ import annotations

import builtins
import datetime
import typing

from django.conf import settings

from apus.django.framework import base
from apus.errors import Failure

Document = dict[str, typing.Any]

EXCEPTION_GROUP = "builtins.ExceptionGroup"
_STATUSES = {"completed": "SUCCESSFUL", "processing": "RUNNING"} | dict.fromkeys(("failed", "cancelled", "expired"), "FAILED")


def to_project_time(time: datetime.datetime) -> datetime.datetime:
    """Makes an aware time comparable with `timezone.now()`, which without `USE_TZ` is naive local time."""
    return time.astimezone(datetime.timezone.utc) if settings.USE_TZ else time.astimezone().replace(tzinfo=None)


def format_time(seconds: float) -> str:
    """Converts Unix time to the format of a document."""
    return datetime.datetime.fromtimestamp(seconds, datetime.timezone.utc).isoformat()


def creation_time(task_id: str) -> float:
    """A task's `created_at` as Unix time. Its id is a version 7 UUID, which starts with that time in milliseconds."""
    return int(task_id.replace("-", "")[:12], 16) / 1000


def read_arguments(payload: typing.Any) -> tuple[list[typing.Any], dict[str, typing.Any]]:
    """Raises `ValueError` if the payload is malformed. Its member `task` is ignored; workers up to release 1.2 need it."""
    payload = {} if payload is None else payload
    if isinstance(payload, dict) and payload.keys() <= {"task", "args", "kwargs"}:
        args, kwargs = payload.get("args", []), payload.get("kwargs", {})
        if isinstance(args, list) and isinstance(kwargs, dict):
            return args, kwargs
    raise ValueError('the payload of a Django task must have the form {"args": [...], "kwargs": {...}}')


def to_result(task: typing.Any, document: Document) -> typing.Any:
    """`task` has the options that it was enqueued with, and `document` has the format of `GET /api/tasks/ID`."""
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
        backend=task.backend,
        errors=[to_task_error(error)] if error else [],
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
    return to_project_time(datetime.datetime.fromisoformat(text.replace("Z", "+00:00"))) if text else None


class _TaskError(base.TaskError):  # type: ignore[misc, name-defined, unused-ignore]
    """For an error type that is not the path of a class, such as `timeout`."""

    @property
    def exception_class(self) -> type[Exception]:
        return TimeoutError if self.exception_class_path == "timeout" else Failure


def to_task_error(error: Document) -> typing.Any:
    # Groups, and exceptions such as `SystemExit` that are not an `Exception`, are reported under their bare names.
    builtin = getattr(builtins, error["type"], None)
    is_exit = isinstance(builtin, type) and issubclass(builtin, BaseException) and not issubclass(builtin, Exception)
    path = f"builtins.{error['type']}" if is_exit or error["type"] == "ExceptionGroup" else error["type"]
    return (base.TaskError if "." in path else _TaskError)(exception_class_path=path, traceback=_traceback(error["message"]))


def _traceback(message: str) -> str:
    """Removes the summary and location that precede the traceback in an Apus error message."""
    summary, _, trace = message.partition("\n\n")
    return trace if summary.partition("\n")[2].startswith("  at ") else message
