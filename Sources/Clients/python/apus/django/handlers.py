"""Runs Django's tasks in a worker.

The task type alone selects the function. A token may be restricted to certain types, but it can send any payload.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import hashlib
import inspect
import traceback
import typing

from asgiref.sync import sync_to_async
from django.utils.module_loading import import_string

import apus
from apus.django import results
from apus.django.framework import base, normalize_json, signals
from apus.django.isolation import attempt_thread
from apus.django.task_options import HANDLER_OPTIONS, options_of
from apus.encoding import safe_text
from apus.errors import RenamedFailure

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
    if not handler:
        handler = TaskHandler(task_type, task, backend)
        _handlers.update(dict.fromkeys((task_type, *handler.definition.former), handler))
    elif handler.task.func is not task.func:
        # The module was reloaded.
        handler.task = task
    return handler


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
    """Registers one Django task as an Apus task, and sends Django's signals around each attempt."""

    def __init__(self, task_type: str, task: typing.Any, backend: typing.Any) -> None:
        self.task = task
        self.backend_class, self.backend_alias = type(backend), backend.alias
        policy = {name: value for name, value in options_of(task.func).items() if name in HANDLER_OPTIONS or not callable(value)}
        if "schedule" in policy:
            # A scheduled task does not pass through `enqueue`, which would add these options.
            policy = {name: value for name, value in backend.default_options(task).items() if name in apus.Options.__annotations__} | policy
            policy["schedule"] = _with_payload(policy["schedule"], task)

        # With a `context` parameter, `apus.work` would not cancel the async function.
        def run(payload: typing.Any) -> typing.Any:
            return self._run(payload)

        async def run_async(payload: typing.Any) -> typing.Any:
            return await self._run_async(payload)

        function: typing.Any = run_async if inspect.iscoroutinefunction(task.func) else run
        function.__module__, function.__qualname__ = task.func.__module__, task.func.__qualname__
        self.definition: apus.Definition = apus.task(task_type, **policy)(function).definition

    def _run(self, payload: typing.Any) -> typing.Any:
        result = self._start(payload)
        try:
            value = normalize_json(self._call(result))
        except apus.Later:
            raise
        except BaseException as error:  # noqa: BLE001  Timeouts and cancellations also end the attempt.
            self._finish(result, error=error)
            self._reraise(error)
        self._finish(result, value)
        return value

    async def _run_async(self, payload: typing.Any) -> typing.Any:
        """Signal receivers run in the attempt's thread, where they may use the ORM."""
        result = await sync_to_async(self._start)(payload)
        try:
            value = normalize_json(await self._call(result))
        except apus.Later:
            raise
        except asyncio.CancelledError as error:
            # The thread may still be running a query, and a cancelled attempt does not wait for it.
            attempt_thread.get().submit(contextvars.copy_context().run, self._finish, result, None, error)
            raise
        except (Exception, SystemExit, apus.Stopped) as error:  # noqa: BLE001  It is raised again.
            await sync_to_async(self._finish)(result, error=error)
            self._reraise(error)
        await sync_to_async(self._finish)(result, value)
        return value

    def _start(self, payload: typing.Any) -> typing.Any:
        now = results.now().isoformat()
        document = {"id": apus.current.id, "status": "processing", "payload": payload, "attempt": apus.current.attempt, "worker": "this"}
        try:
            result = results.to_result(self.task, self.backend_alias, document | {"created_at": now, "started_at": now})
        except ValueError as error:
            raise apus.Failure(str(error), type="invalid_payload", retryable=False) from None
        signals.task_started.send(self.backend_class, task_result=result)
        return result

    def _call(self, result: typing.Any) -> typing.Any:
        context = [base.TaskContext(task_result=result)] if self.task.takes_context else []
        return self.task.func(*context, *result.args, **result.kwargs)

    def _finish(self, result: typing.Any, value: typing.Any = None, error: BaseException | None = None) -> None:
        status = base.TaskResultStatus.SUCCESSFUL if error is None else base.TaskResultStatus.FAILED
        results.update(result, status=status, finished_at=results.now(), _return_value=value)
        if error is not None:
            result.errors.append(base.TaskError(exception_class_path=_class_path(error), traceback="".join(traceback.format_exception(error))))
        signals.task_finished.send(self.backend_class, task_result=result)

    def _reraise(self, error: BaseException) -> typing.NoReturn:
        """Reports an exception under its full path, from which `TaskError.exception_class` imports it."""
        # The worker looks for final exceptions inside a group, which it can do only with the original.
        if isinstance(error, (apus.Failure, apus.Stopped)) or not isinstance(error, Exception) or _class_path(error) == results.EXCEPTION_GROUP:
            raise error
        raise RenamedFailure(safe_text(error), type=_class_path(error), retryable=not isinstance(error, self.definition.final)) from error


def _with_payload(schedule: typing.Any, task: typing.Any) -> typing.Any:
    """Turns the arguments of a schedule, which are meant for the Django task, into the payload of its handler."""
    if isinstance(schedule, (list, tuple)):
        return [_with_payload(each, task) for each in schedule]
    if not isinstance(schedule, dict) or not schedule.keys() & {"args", "kwargs"}:
        return schedule
    payload = normalize_json({"task": task.module_path, "args": schedule.get("args", []), "kwargs": schedule.get("kwargs", {})})
    return schedule | {"args": [payload], "kwargs": {}}


def _class_path(error: BaseException) -> str:
    return f"{type(error).__module__}.{type(error).__qualname__}"
