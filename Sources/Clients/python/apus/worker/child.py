"""A child process that runs one job at a time, in its main thread, where a signal can interrupt it."""

from __future__ import annotations

import contextlib
import contextvars
import math
import os
import time
import typing

from apus.encoding import to_json
from apus.errors import Interrupted
from apus.registry import default_registry
from apus.transport.blocking import Transport
from apus.worker import frames
from apus.worker.child_base import Child, split_into_jobs
from apus.worker.handler_loops import HandlerLoops
from apus.worker.job import Job, LeasedTasks
from apus.worker.shared_page import SharedPage
from apus.worker.timing import EXIT_SECONDS


class _SignalSafeEvent:
    """Like `threading.Event`, but without a lock, so that a signal handler can set it."""

    value = False

    def is_set(self) -> bool:
        return self.value

    def set(self) -> None:
        self.value = True

    def wait(self, timeout: float | None = None) -> bool:
        deadline = math.inf if timeout is None else time.monotonic() + timeout
        while not self.value and (remaining := deadline - time.monotonic()) > 0:
            # The signal interrupts the main thread; other threads poll.
            time.sleep(min(remaining, 0.1))
        return self.value


class _PageProgress:
    """Writes progress to the shared page, which needs no thread and no system call. The supervisor sends it."""

    def __init__(self, transport: Transport, page: SharedPage) -> None:
        self.transport = transport
        self.page = page
        self.lease = ""
        self.fields: dict[str, typing.Any] = {}

    def update(self, lease: str, fields: dict[str, typing.Any]) -> None:
        if lease != self.lease:
            self.lease, self.fields = lease, {}
        self.fields |= fields
        self.page.write_progress(lease.encode() + b" " + to_json(self.fields))


class SyncChild(Child):
    """After an interrupt it takes no further task: the function may have left a connection, a lock or a buffer in any state."""

    job: Job | None = None
    job_count = 0
    task_count = 0
    was_interrupted = False

    def prepare(self, stack: contextlib.ExitStack) -> None:
        self.environment = self.job_environment(_PageProgress(Transport(self.settings.nodes), self.page))
        self.variables = contextvars.copy_context()
        self.had_children = _has_children()
        # Started only if a plain function returns an awaitable.
        self.loops = HandlerLoops(default_registry._lifespan)
        stack.callback(self.loops.close, EXIT_SECONDS)

    def serve(self) -> None:
        is_last = False
        while not is_last and (frame := self.receive()):
            outcomes, is_last = self._run_batch(split_into_jobs(*frame))
            self.channel.send(frames.LAST_OUTCOMES if is_last else frames.OUTCOMES, outcomes)

    def handle_signal(self, *_: typing.Any) -> None:
        super().handle_signal()
        job = self.job
        if job and not job.context.stopped and (reason := self.page.stop_reason(self.job_count)):
            job.context._end(reason)
            if job.thread:
                self.was_interrupted = True
                raise Interrupted(reason)

    def _run_batch(self, jobs: list[LeasedTasks]) -> tuple[bytes, bool]:
        """Returns the encoded outcomes, and whether this process must be replaced."""
        unsent, position = b"", 0
        for index, tasks in enumerate(jobs):
            if index and not self.claims.take():
                break
            outcomes = self._run_job(tasks)
            unsent += outcomes
            if self._must_be_replaced():
                return unsent, True
            # The next job may take long or crash the process, so the supervisor must be able to read this outcome meanwhile.
            if index < len(jobs) - 1 and not (position := self.page.append_outcome(position, self.job_count, outcomes)):
                self.channel.send(frames.PARTIAL_OUTCOMES, unsent)
                unsent = b""
        return unsent, False

    def _run_job(self, tasks: LeasedTasks) -> bytes:
        start = time.perf_counter()
        self.job_count += 1
        self.task_count += len(tasks)
        job = self.job = Job(tasks, self.environment, _SignalSafeEvent())
        if self.page.stop_reason(self.job_count):
            # The signal came before the job.
            self.handle_signal()
        outcomes = self.variables.copy().run(job.run, self.loops.wait)
        self.job = None
        if job.captured and job.context.stopped:
            self.send_logs(job)
        return frames.encode_outcomes(outcomes, time.perf_counter() - start)

    def _must_be_replaced(self) -> bool:
        """Processes that a function left running are killed together with this one."""
        if self.was_interrupted or 0 < self.settings.max_tasks <= self.task_count:
            return True
        cause = "memory" if self.exceeds_memory_limit() else "children" if not self.had_children and _has_children() else ""
        if cause:
            self.report_replacement(cause, is_after_first_task=self.job_count == 1)
        return bool(cause)


def _has_children() -> bool:
    """Does not reap them, since the application may be waiting for one."""
    try:
        os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
    except (ChildProcessError, AttributeError):
        return False
    return True
