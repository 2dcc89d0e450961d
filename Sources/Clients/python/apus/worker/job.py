"""One call of a task function, for one task or for a chunk of tasks."""

from __future__ import annotations

import contextvars
import dataclasses
import functools
import json
import os
import threading
import typing

from apus.attempts import Waiter, failure_variables, isolate_shared_variables, run_attempt
from apus.client import Client
from apus.context import Context
from apus.progress import LeaseHandle, ProgressSink
from apus.registry import Registry
from apus.worker.exiting import exit_now
from apus.worker.failure_log import FailedAttempt, FailureLog
from apus.worker.log_capture import AttemptLog, active_log
from apus.worker.outcomes import Outcome, error_document


@dataclasses.dataclass(frozen=True)
class JobEnvironment:
    """What all jobs of one process share."""

    registry: Registry
    client: Client
    progress: ProgressSink
    is_stopping: typing.Callable[[], bool]
    #: See `Context._is_shutdown_half_over`.
    is_shutdown_half_over: typing.Callable[[], bool]
    #: The name and version of the application, for error messages.
    app: str
    captures_logs: bool = False
    #: The `AttemptLog.mirror` of all jobs. It takes the job's first lease and a line.
    log_mirror: typing.Callable[[str, str], None] | None = None
    #: Takes a lease, and False before its timeout is logged or True afterwards.
    on_timeout_log: typing.Callable[[str, bool], None] = dataclasses.field(default=lambda *_: None)


def timeout_error(task: dict[str, typing.Any]) -> dict[str, typing.Any]:
    return error_document("timeout", f"the attempt exceeded its timeout of {task['timeout']:g} s")


def interruption_error(reason: str) -> dict[str, typing.Any]:
    """For an at-most-once attempt whose function has started, and was stopped for `reason`."""
    cause = {"shutdown": "its worker shut down", "lost": "its lease was lost", "cancelled": "it was cancelled"}.get(reason)
    message = f"this at-most-once task was interrupted after it had started{f', because {cause}' if cause else ''}"
    return error_document("interrupted", message, retryable=False)


#: Tasks as in the response of `POST /api/leases`, by lease.
LeasedTasks = dict[str, dict[str, typing.Any]]


def chunk_task(tasks: list[dict[str, typing.Any]]) -> dict[str, typing.Any]:
    """The tasks of a chunk as one, without what belongs to a single task."""
    return tasks[0] | {
        "id": "",
        "token": "",
        "metadata": {},
        "parents": [],
        "checkpoint": None,
        "timeout": min(task["timeout"] for task in tasks),
        "payload": [task["payload"] for task in tasks],
    }


class Job:
    """Turns whatever the function does into one outcome for each lease, and logs the failures.

    `run` and `run_async` must be called in a new copy of the context variables, so that none that the function sets reach another job.
    """

    #: The thread in which a plain function is running.
    thread: int | None = None
    has_started = False
    has_logged_timeout = False
    captured: AttemptLog | None = None

    def __init__(self, tasks: LeasedTasks, environment: JobEnvironment, stop: typing.Any = None) -> None:
        """`stop` replaces the `threading.Event` that tells the function to stop."""
        lease = next(iter(tasks))
        self.tasks = tasks
        self.definition = definition = environment.registry.definition(tasks[lease]["task_type"])
        self.task = chunk_task(list(tasks.values())) if definition.chunk else tasks[lease]
        self.context = Context._from_lease(
            self.task,
            _lease=None if definition.chunk else LeaseHandle(lease, environment.progress),
            _client=environment.client,
            _stop=stop,
            _is_stopping=environment.is_stopping,
            _is_shutdown_half_over=environment.is_shutdown_half_over,
        )
        self.context._state.lease = lease
        self.pid = os.getpid()
        self._environment = environment
        self._log = FailureLog()
        #: Has the leases whose interruption is not logged yet. The function's thread and the session may both report one.
        self._unlogged_interruptions = tasks.copy()
        if environment.captures_logs:
            self.captured = AttemptLog.of(self.tasks.values(), self.context, definition.name)
            if self.captured and environment.log_mirror:
                self.captured.mirror = functools.partial(environment.log_mirror, lease)

    @property
    def name(self) -> str:
        return f"the handler of {self.context.task_type!r} ({f'task {self.context.id}' if self.context.id else 'a chunk'})"

    def run(self, wait: Waiter) -> list[Outcome]:
        if self.captured:
            active_log.set(self.captured)
        with isolate_shared_variables():
            try:
                try:
                    # From here on, a signal handler may raise at any point.
                    self.thread = threading.get_ident()
                    self.context.check()
                    self.has_started = True
                    result = run_attempt(self.definition, self.task, self.context, wait)
                finally:
                    self.thread = None
            except BaseException as error:  # noqa: BLE001  The attempt needs an outcome, whatever the function raises.
                return self._raised(error)
            return self._returned(result)

    async def run_async(self) -> list[Outcome]:
        if self.captured:
            active_log.set(self.captured)
        self._log.loop_thread = threading.get_ident()
        outcomes = await self._await_function()
        await self._log.flush()
        return outcomes

    async def _await_function(self) -> list[Outcome]:
        with isolate_shared_variables():
            try:
                self.context.check()
                self.has_started = True
                result = await run_attempt(self.definition, self.task, self.context)
            except BaseException as error:  # noqa: BLE001  Even `SystemExit`, which would stop the loop for all other jobs.
                return self._raised(error)
            return self._returned(result)

    def captured_logs(self) -> bytes:
        """See `AttemptLog.serialize`."""
        return self.captured.serialize() if self.captured else b""

    def log_timeout(self, error: BaseException | None = None, stack: str | None = None) -> None:
        """Logs where the function was when it timed out, once."""
        if not self.has_logged_timeout:
            self.has_logged_timeout = True
            document = timeout_error(self.task)
            # An error tracker names the event after the exception, and `CancelledError` would hide the cause.
            timeout = None if error is None else TimeoutError(document["message"]).with_traceback(error.__traceback__)
            (lease,) = self.tasks
            self._environment.on_timeout_log(lease, False)
            self._log.write(FailedAttempt.of(self.task, document), timeout, stack)
            self._log.call_in_order(functools.partial(self._environment.on_timeout_log, lease, True))

    def interrupted(self, lease: str, reason: str, error: BaseException | None = None) -> Outcome:
        """Fails an at-most-once task instead of releasing it, and logs that once."""
        document = interruption_error(reason)
        if self._unlogged_interruptions.pop(lease, None):
            self._log.write(FailedAttempt.of(self.tasks[lease], document), error)
        return Outcome.failed(lease, document).with_logs(self.captured_logs())

    def _returned(self, result: typing.Any) -> list[Outcome]:
        self._exit_forked_copy(None)
        if not self.definition.chunk:
            (lease,) = self.tasks
            outcome = Outcome.returned(lease, result)
            return [outcome if outcome.kind == "result" else self._logged(outcome)]
        return [
            self._logged(Outcome.raised(lease, each, self.definition.final, self._environment.app), each)
            if isinstance(each, BaseException)
            else self._logged(Outcome.returned(lease, each))
            for lease, each in zip(self.tasks, result)
        ]

    def _raised(self, error: BaseException) -> list[Outcome]:
        self._exit_forked_copy(error)
        return (failure_variables.get() or contextvars.copy_context()).run(self._failure_outcomes, error)

    def _failure_outcomes(self, error: BaseException) -> list[Outcome]:
        if self.context.stopped == "timeout" and not self.definition.chunk:
            self.log_timeout(error)
            return [Outcome.failed(lease, timeout_error(self.task)).with_logs(self.captured_logs()) for lease in self.tasks]
        if self.context.stopped and not self.has_started:
            return [Outcome.unstarted(lease, task) for lease, task in self.tasks.items()]
        if self.context.stopped in ("cancelled", "timeout"):
            # The tasks of a chunk may have been stopped for different reasons, which only the session knows. It reports these lines.
            self.captured_logs()
            return [Outcome.released(lease) for lease in self.tasks]
        if self.context.stopped:
            # Whatever a library made of the interruption, it is not an error of the function.
            return [self._logged(Outcome.released(lease), error) for lease in self.tasks]
        shared = Outcome.raised("", error, self.definition.final, self._environment.app)
        # One traceback is enough for a chunk: it goes with a task that is not retried, if there is one.
        main = max(self.tasks, key=lambda lease: bool(self.tasks[lease].get("last_attempt")))
        return [self._logged(dataclasses.replace(shared, lease=lease), error if lease == main else None) for lease in self.tasks]

    def _logged(self, outcome: Outcome, error: BaseException | None = None) -> Outcome:
        if outcome.would_repeat(self.tasks[outcome.lease]):
            return self.interrupted(outcome.lease, self.context.stopped or "", error)
        if outcome.kind == "error":
            self._log.write(FailedAttempt.of(self.tasks[outcome.lease], json.loads(outcome.text)["error"]), error)
            return outcome.with_logs(self.captured_logs())
        return outcome

    def _exit_forked_copy(self, error: BaseException | None) -> None:
        """A function that forks without `os._exit` returns twice. Only the original process reports the outcome."""
        if os.getpid() != self.pid:
            exit_now(0 if not error else error.code if isinstance(error, SystemExit) and isinstance(error.code, int) else 1)
