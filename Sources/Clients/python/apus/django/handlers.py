"""Registers Django's tasks with the worker.

The task type alone selects the function. A token may be restricted to certain types, but it can send any payload.
"""

from __future__ import annotations

import collections.abc
import contextlib
import hashlib
import inspect
import sys
import typing

from django.utils.module_loading import import_string

import apus
from apus.django import failure_reports, results
from apus.django.framework import base, normalize_json
from apus.django.runs import Run
from apus.django.task_options import HANDLER_OPTIONS, options_of
from apus.registry import default_registry

_MAX_TYPE_LENGTH = 63

#: By task type, including former names.
_handlers: dict[str, TaskHandler] = {}


def task_type_of(path: str) -> str:
    """The path of the function or, if that is too long, a digest followed by the end of the path."""
    return path if len(path) <= _MAX_TYPE_LENGTH else f"{hashlib.sha256(path.encode()).hexdigest()[:8]}.{path[9 - _MAX_TYPE_LENGTH :]}"


def register(task: typing.Any, backend: typing.Any) -> TaskHandler:
    """Makes workers serve a task. Django also validates every copy that `using()` makes, so repeated calls are normal."""
    task_type = task_type_of(task.module_path)
    handler = _handlers.get(task_type)
    if not handler or handler.is_foreign:
        for name in _former_types(task):
            if name in _handlers and _handlers[name].is_foreign:
                del _handlers[name], default_registry.handlers[name], default_registry.definitions[name]
        return _add(TaskHandler(task_type, task, backend, is_foreign=False))
    if handler.task.func is not task.func:
        # The module was reloaded.
        handler.task = task
    return handler


def register_foreign(task: typing.Any, backend: typing.Any) -> None:
    """Makes workers serve a task of another backend, unless a function that was declared for Apus has its task type."""
    task_type = task_type_of(task.module_path)
    if handler := _handlers.get(task_type):
        if handler.task.func is not task.func and handler.task.module_path == task.module_path:
            handler.task = task
    elif not default_registry.handlers.keys() & {task_type, *_former_types(task)} and "<" not in task.module_path:
        _add(TaskHandler(task_type, task, backend, is_foreign=True))


def _add(handler: TaskHandler) -> TaskHandler:
    task_types = (handler.definition.name, *handler.definition.former)
    _handlers.update(dict.fromkeys(task_types, handler))
    failure_reports.watch(task_types)
    return handler


def _former_types(task: typing.Any) -> collections.abc.Sequence[str]:
    former = options_of(task.func).get("former", ())
    return [former] if isinstance(former, str) else list(former)


def _declared(task: typing.Any) -> typing.Any:
    """The task that the decorator returned, if this one is a copy from `using()`."""
    declared: typing.Any = getattr(sys.modules.get(task.func.__module__), task.func.__qualname__, None)
    return declared if isinstance(declared, base.Task) and declared.func is task.func else task


def find_task(document: results.Document) -> typing.Any:
    """Returns the Django task for the type of an Apus task, or `None`."""
    task_type, payload = document["task_type"], document.get("payload")
    if handler := _handlers.get(task_type):
        return handler.task
    # The module may not be imported yet. Only the payload has the full path of a shortened type, so it is checked against the type.
    path = payload.get("task") if isinstance(payload, dict) else None
    if isinstance(path, str) and task_type_of(path) == task_type:
        with contextlib.suppress(ImportError):
            if isinstance(task := import_string(path), base.Task):
                return task
    return None


class TaskHandler:
    """Registers one Django task as an Apus task."""

    def __init__(self, task_type: str, task: typing.Any, backend: typing.Any, *, is_foreign: bool) -> None:
        self.task = _declared(task)
        #: For tasks that do not name their backend.
        self.backend = backend
        #: The task belongs to another backend, and this process has not used it with Apus.
        self.is_foreign = is_foreign
        policy = {name: value for name, value in options_of(task.func).items() if name in HANDLER_OPTIONS or not callable(value)}
        if is_foreign:
            # The other backend ignores the schedule, and adding an Apus backend to the settings must not start it.
            policy.pop("schedule", None)
        if "schedule" in policy:
            # A scheduled task does not pass through `enqueue`, which would add these options.
            policy = {name: value for name, value in backend.default_options(task).items() if name in apus.Options.__annotations__} | policy
            policy["schedule"] = _with_payload(policy["schedule"], task)

        # With a `context` parameter, `apus.work` would not cancel the async function.
        def run(payload: typing.Any) -> typing.Any:
            return Run(self.task, self.backend, self.definition, payload).execute()

        async def run_async(payload: typing.Any) -> typing.Any:
            return await Run(self.task, self.backend, self.definition, payload).execute_async()

        function: typing.Any = run_async if inspect.iscoroutinefunction(task.func) else run
        function.__module__, function.__qualname__ = task.func.__module__, task.func.__qualname__
        self.definition: apus.Definition = apus.task(task_type, **policy)(function).definition


def _with_payload(schedule: typing.Any, task: typing.Any) -> typing.Any:
    """Turns the arguments of a schedule, which are meant for the Django task, into the payload of its handler."""
    if isinstance(schedule, (list, tuple)):
        return [_with_payload(each, task) for each in schedule]
    if not isinstance(schedule, dict) or not schedule.keys() & {"args", "kwargs"}:
        return schedule
    payload = normalize_json({"task": task.module_path, "args": schedule.get("args", []), "kwargs": schedule.get("kwargs", {})})
    return schedule | {"args": [payload], "kwargs": {}}
