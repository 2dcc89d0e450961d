"""Logs failed attempts: at ERROR if the task is not retried, which is where error trackers such as Sentry listen."""

from __future__ import annotations

import asyncio
import collections.abc
import concurrent.futures
import contextlib
import contextvars
import functools
import logging
import threading
import traceback
import typing

from apus.encoding import one_line
from apus.errors import RenamedFailure
from apus.logs import log
from apus.sentry import reporting_to_sentry
from apus.worker.handler_threads import HandlerThread
from apus.worker.tracebacks import user_traceback


class FailedAttempt(typing.NamedTuple):
    task_id: str
    task_type: str
    number: int
    #: None if the node is too old to report whether this was the last attempt.
    is_final: bool | None
    reason: str

    @staticmethod
    def of(task: dict[str, typing.Any], error: dict[str, typing.Any]) -> FailedAttempt:
        """`task` is as in the response of `POST /api/leases`, and `error` as in an outcome."""
        reason = one_line(f"{error['type']}: " + error["message"].partition("\n")[0], 500)
        return FailedAttempt(task["id"], task["task_type"], task["attempt"], not error["retryable"] or task.get("last_attempt"), reason)

    def write(self, error: BaseException | None = None, stack: str | None = None) -> None:
        level = logging.ERROR if self.is_final else logging.WARNING
        if not log.isEnabledFor(level):
            return
        if isinstance(error, RenamedFailure):
            error = error.__cause__ or error
        fate = {True: " and will not be retried", False: " and will be retried", None: ""}[self.is_final]
        record = log.makeRecord(
            log.name,
            level,
            __file__,
            0,
            f"task %s (%s) failed on attempt %d{fate}: %s",
            (self.task_type, self.task_id, self.number, self.reason),
            None if error is None else (type(error), error, user_traceback(error.__traceback__)),
            "write",
            sinfo=stack,
        )
        # Not passed as `extra`, which cannot replace the `apus_task` of the record factory.
        vars(record).update(
            apus_task=self.task_id, apus_task_type=self.task_type, apus_attempt=self.number, apus_error_type=self.reason.partition(":")[0]
        )
        try:
            with reporting_to_sentry(record):
                log.handle(record)
        except Exception:  # noqa: BLE001  A faulty log handler must not cost the attempt its outcome.
            traceback.print_exc()


class FailureLog:
    """Keeps the failures of one job off the shared event loop, which a log handler that sends an email or an event would block."""

    def __init__(self) -> None:
        #: The thread whose records wait for `flush`.
        self.loop_thread: int | None = None
        self._deferred: list[collections.abc.Callable[[], None]] = []

    def write(self, failure: FailedAttempt, error: BaseException | None = None, stack: str | None = None) -> None:
        self.call_in_order(functools.partial(failure.write, error, stack))

    def call_in_order(self, function: collections.abc.Callable[[], None]) -> None:
        """Calls `function` once the earlier records of this thread are written."""
        if threading.get_ident() == self.loop_thread:
            self._deferred.append(functools.partial(contextvars.copy_context().run, function))
        else:
            function()

    async def flush(self) -> None:
        """Cannot be cancelled, because the function has ended, and the process may exit as soon as the job has."""
        if not self._deferred:
            return
        written: concurrent.futures.Future[None] = concurrent.futures.Future()

        def write_all() -> None:
            try:
                while self._deferred:
                    self._deferred.pop(0)()
            finally:
                written.set_result(None)

        try:
            HandlerThread(write_all, "apus-log").start()
        except RuntimeError:
            # The interpreter is exiting, or has no threads left.
            write_all()
        waiter = asyncio.wrap_future(written)
        while not waiter.done():
            with contextlib.suppress(asyncio.CancelledError):
                await asyncio.wait([waiter])
