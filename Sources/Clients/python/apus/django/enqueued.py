"""Preserves the options that a task was enqueued with, as set by `@task` and `using()`.

Apus has no fields for Django's exact priority, `run_after` and the backend alias, so one metadata entry records them as JSON. The
payload cannot, because workers of release 1.3 reject unknown members. The entry is missing if all options have their defaults, and
in tasks from schedules, other clients and release 1.3. Any client can write it, so invalid values are ignored.
"""

from __future__ import annotations

import contextlib
import dataclasses
import datetime
import json
import typing

from apus.django import priorities
from apus.django.conf import backend_aliases
from apus.django.framework import base, task_backends
from apus.django.results import Document

_METADATA_KEY = "apus.django"
_MAX_METADATA_ENTRIES, _MAX_METADATA_BYTES = 16, 512


def with_record(options: Document, task: typing.Any, declared: typing.Any, backend: typing.Any) -> Document:
    """Adds the metadata entry to the fields of a submission, unless the application has used all entries."""
    record: Document = {}
    if task.priority or declared.priority:
        record["priority"] = int(task.priority)
    if task.run_after:
        record["run_after"] = task.run_after.isoformat()
    if _queue_name(options["queue"], declared, backend) != task.queue_name:
        record["queue_name"] = task.queue_name
    if len(backend_aliases()) > 1:
        record["backend"] = backend.alias
    metadata, text = options.get("metadata") or {}, json.dumps(record, separators=(",", ":"))
    if not record or len(metadata) >= _MAX_METADATA_ENTRIES or len(text) > _MAX_METADATA_BYTES:
        return options
    return options | {"metadata": metadata | {_METADATA_KEY: text}}


def restore(declared: typing.Any, document: Document, backend: typing.Any) -> tuple[typing.Any, typing.Any]:
    """Returns the task as it was enqueued, and its backend. `backend` applies if the document names none."""
    record = _read_record(document)
    if record.get("backend") in backend_aliases():
        backend = task_backends[record["backend"]]
    priority, queue_name, run_after = record.get("priority"), record.get("queue_name"), None
    if not isinstance(priority, int) or not base.TASK_MIN_PRIORITY <= priority <= base.TASK_MAX_PRIORITY:
        priority = _priority(document.get("priority"), declared, backend)
    if not isinstance(queue_name, str):
        queue_name = _queue_name(document.get("queue"), declared, backend)
    with contextlib.suppress(KeyError, TypeError, ValueError):
        run_after = datetime.datetime.fromisoformat(record["run_after"])
    return copy_task(declared, priority=priority, queue_name=queue_name, run_after=run_after, backend=backend.alias), backend


def copy_task(task: typing.Any, **changes: typing.Any) -> typing.Any:
    """Unlike `using()`, it does not validate: a task must still run and have a result after its queue is removed from `QUEUES`."""
    if all(getattr(task, name) == value for name, value in changes.items()):
        return task
    copy = object.__new__(type(task))
    for field in dataclasses.fields(task):
        object.__setattr__(copy, field.name, changes.get(field.name, getattr(task, field.name)))
    return copy


def _read_record(document: Document) -> Document:
    try:
        record = json.loads(document["metadata"][_METADATA_KEY])
    except (KeyError, TypeError, ValueError, RecursionError):
        return {}
    return record if isinstance(record, dict) else {}


def _priority(level: int | str | None, declared: typing.Any, backend: typing.Any) -> int:
    """Several of Django's priorities share a level, so the declared one is assumed if it fits."""
    default = backend.default_priority
    fitting = [priorities.to_apus(declared.priority, default), priorities.to_apus_in_release_1_3(declared.priority)]
    if level is None or priorities.level_of(level) in fitting:
        return int(declared.priority)
    return priorities.to_django(priorities.level_of(level), default)


def _queue_name(queue: str | None, declared: typing.Any, backend: typing.Any) -> str:
    """`OPTIONS` may give Django's default queue another name."""
    if queue is None or queue == backend.queue_of(declared.queue_name):
        return str(declared.queue_name)
    return str(base.DEFAULT_TASK_QUEUE_NAME if queue == backend.queue_of(base.DEFAULT_TASK_QUEUE_NAME) else queue)
