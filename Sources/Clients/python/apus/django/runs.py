"""Runs one attempt of a Django task, and sends Django's signals around it."""

from __future__ import annotations

import asyncio
import contextvars
import datetime
import traceback
import typing

from asgiref.sync import sync_to_async

import apus
from apus.context import active_context
from apus.django import enqueued, failure_reports, results
from apus.django.attempt_end import Attempt, AttemptEnd
from apus.django.framework import base, normalize_json, signals
from apus.django.isolation import attempt_thread
from apus.django.task_options import options_of
from apus.encoding import safe_text
from apus.errors import RenamedFailure
from apus.serialization import to_json_form

_SHUTDOWN_WAIT_SECONDS = 2


class Run:
    """Create it inside the attempt. It raises `Failure` if the payload is malformed."""

    def __init__(self, declared: typing.Any, backend: typing.Any, definition: apus.Definition, payload: typing.Any) -> None:
        context = active_context.get()
        leased = context._known["leased"]
        task, self.backend = enqueued.restore(declared, leased, backend)
        self.attempt = Attempt(context, definition, (self.backend.options | options_of(task.func)).get("delivery"))
        now = results.format_time(context._now())
        document = {"id": context.id, "status": "processing", "payload": payload, "attempt": context.attempt, "worker": "this"}
        try:
            self.result = results.to_result(task, document | {"created_at": leased.get("created_at", now), "started_at": now})
        except ValueError as error:
            raise apus.Failure(str(error), type="invalid_payload", retryable=False) from None
        # The worker's clock may be behind the node's.
        started_at = max(self.result.started_at, self.result.enqueued_at)
        results.update(self.result, started_at=started_at, last_attempted_at=started_at)
        #: What the function raised, and what the worker receives instead.
        self.error: BaseException | None = None
        self.reported: BaseException | None = None
        self.is_claimed = False

    def execute(self) -> typing.Any:
        try:
            self._start()
            value = _normalize_result(self._call())
        except BaseException as error:  # noqa: BLE001  Timeouts and cancellations also end the attempt.
            reported = self._note_exception(error)
            self._finish()
            raise reported  # noqa: B904  It has its cause, or is the same exception.
        self._finish(value)
        return value

    async def execute_async(self) -> typing.Any:
        """Signal receivers run in the attempt's thread, where they may use the ORM."""
        try:
            await sync_to_async(self._start)()
            value = _normalize_result(await self._call())
        except GeneratorExit:
            raise
        except BaseException as error:  # noqa: BLE001  It is raised again.
            reported = self._note_exception(error)
            if isinstance(error, asyncio.CancelledError) and self.attempt.context.stopped:
                await self._finish_cancelled(error)
            else:
                await sync_to_async(self._finish)()
            raise reported  # noqa: B904  It has its cause, or is the same exception.
        await sync_to_async(self._finish)(value)
        return value

    def _start(self) -> None:
        signals.task_started.send(type(self.backend), task_result=self.result)

    def _call(self) -> typing.Any:
        result = self.result
        context = [base.TaskContext(task_result=result)] if result.task.takes_context else []
        return result.task.func(*context, *result.args, **result.kwargs)

    def _note_exception(self, error: BaseException) -> BaseException:
        """Returns the exception to raise. It names the full path of the class, from which `TaskError.exception_class` imports it."""
        self.error = self.reported = error
        # The worker looks for final exceptions inside a group, which it can do only with the original.
        if isinstance(error, Exception) and not isinstance(error, (apus.Failure, apus.Stopped)) and _class_path(error) != results.EXCEPTION_GROUP:
            self.reported = RenamedFailure(safe_text(error), type=_class_path(error), retryable=not isinstance(error, self.attempt.definition.final))
            self.reported.__cause__ = error
        # The worker may log a cancelled async attempt before `_finish` runs.
        self.is_claimed = self._claim()
        return self.reported

    def _finish(self, value: typing.Any = None) -> None:
        """Sends `task_finished`. An exception in a receiver is only logged, because it would invalidate the status that others received."""
        end = self.attempt.returned(value) if self.reported is None else self.attempt.raised(self.reported)
        if not end.status:
            return
        if end.error and self.reported is None:
            self.is_claimed = self._claim()
        now = results.to_project_time(datetime.datetime.fromtimestamp(self.attempt.context._now(), datetime.timezone.utc))
        results.update(
            self.result,
            status=base.TaskResultStatus(end.status),
            finished_at=None if end.status == "READY" else max(now, self.result.started_at),
            _return_value=value if end.status == "SUCCESSFUL" else None,
        )
        if end.error or end.is_cancelled:
            self.result.errors.append(self._task_error(end))
        with failure_reports.reporting(end, is_claimed=self.is_claimed or end.status != "FAILED"):
            signals.task_finished.send_robust(type(self.backend), task_result=self.result)

    async def _finish_cancelled(self, error: BaseException) -> None:
        """The thread may still be running a query. Only a shutdown waits for it briefly, because the process exits after the attempt."""
        finished = attempt_thread.get().submit(contextvars.copy_context().run, self._finish_while_handling, error)
        if self.attempt.context.stopped == "shutdown":
            await asyncio.wait([asyncio.wrap_future(finished)], timeout=_SHUTDOWN_WAIT_SECONDS)

    def _finish_while_handling(self, error: BaseException) -> None:
        """For another thread. Django's log record gets its traceback from the exception that is being handled."""
        try:
            raise type(error)(*error.args).with_traceback(error.__traceback__)
        except BaseException:  # noqa: BLE001
            self._finish()

    def _claim(self) -> bool:
        return failure_reports.claim(self.attempt.context.id, self.attempt.context.attempt)

    def _task_error(self, end: AttemptEnd) -> typing.Any:
        if self.error is None:
            return results.to_task_error(end.error or {})
        trace = "".join(traceback.format_exception(self.error))
        if end.error and end.error["type"] in ("timeout", "interrupted", "cannot_wait"):
            # The exception only stopped the function.
            return results.to_task_error(end.error | {"message": trace})
        return base.TaskError(exception_class_path=_class_path(self.error), traceback=trace)


def _normalize_result(value: typing.Any) -> typing.Any:
    """Also accepts dates, UUIDs and the like, because a failure would repeat the task's effects. Bytes become text, as Django defines."""
    return normalize_json(to_json_form(value, keeps_bytes=True))


def _class_path(error: BaseException) -> str:
    return f"{type(error).__module__}.{type(error).__qualname__}"
