"""Runs attempts for the in-memory cluster as a worker would, but in the caller's thread or on the caller's event loop."""

from __future__ import annotations

import asyncio
import collections.abc
import contextlib
import contextvars
import dataclasses
import inspect
import json
import sys
import threading
import time
import typing

import apus
from apus.attempts import Waiter, isolate_shared_variables, run_attempt
from apus.errors import leaf_exceptions
from apus.worker.failure_log import FailedAttempt
from apus.worker.handler_loops import HandlerLoops, LoopCall
from apus.worker.job import chunk_task
from apus.worker.log_capture import AttemptLog, active_log, install_log_capture
from apus.worker.outcomes import Outcome

from .fields import rfc3339, shown
from .ledger import Ledger
from .lifespans import LoopLifespan
from .problems import JSON, NotInMemory
from .records import Task, dumped

#: The ids of the tasks whose attempts have called the current code. There are several if a task waits for another one's result.
_enclosing_tasks: contextvars.ContextVar[frozenset[str]] = contextvars.ContextVar("apus.testing", default=frozenset())


@dataclasses.dataclass
class Failure:
    """A failed attempt."""

    task_type: str
    #: Starts at 1.
    attempt: int
    #: A stable error type, or the name of the exception.
    type: str
    #: The cause, followed by the location and the traceback unless the exception was an `apus.Failure`.
    message: str
    #: The id of the task.
    task: str

    def __repr__(self) -> str:
        return f"<attempt {self.attempt} of {self.task_type}: {self.message.strip()}>"


class _Lease:
    """Receives the progress and checkpoints of one attempt."""

    def __init__(self, task: Task, ledger: Ledger, stop: _StopEvent) -> None:
        self.task = task
        self.ledger = ledger
        self.stop = stop
        self.id = task.lease

    def progress(self, fraction: float, note: str | None) -> None:
        self.task.progress = {"fraction": round(min(max(float(fraction), 0), 1), 3), "note": note, "at": rfc3339(self.ledger.now)}

    def keep(self, checkpoint: typing.Any) -> None:
        self.save(checkpoint)

    def save(self, checkpoint: typing.Any) -> bool:
        """Like a node, rejects the checkpoint of an attempt that has ended, timed out or been cancelled."""
        task = self.task
        is_valid = task.lease == self.id and not self.stop.is_set()
        if is_valid:
            task.checkpoint = json.dumps(checkpoint)
        return is_valid


class _StopEvent(threading.Event):
    """Set when the attempt must stop. Waiting for it returns immediately, but counts against the attempt's timeout, as real time does."""

    context: apus.Context

    def __init__(self) -> None:
        super().__init__()
        self._timer: threading.Timer | None = None
        self._cancel_function: collections.abc.Callable[[], object] = lambda: None

    def wait(self, timeout: float | None = None) -> bool:
        self._set_seconds_left(0 if timeout is None else self.context.seconds_left - timeout)
        return self.is_set()

    @contextlib.contextmanager
    def timing(self, timeout: float) -> collections.abc.Iterator[None]:
        """Interrupts the attempt if the block takes longer than `timeout` seconds."""
        self._set_seconds_left(timeout)
        try:
            yield
        finally:
            self._stop_timer()

    def _set_seconds_left(self, seconds: float) -> None:
        self._stop_timer()
        object.__setattr__(self.context, "deadline", time.monotonic() + seconds)
        if seconds > 0:
            self._timer = threading.Timer(seconds, self.interrupt, ["timeout"])
            self._timer.daemon = True
            self._timer.start()
        elif not self.is_set():
            self.context._end("timeout")

    def _stop_timer(self) -> None:
        if self._timer:
            self._timer.cancel()

    def interrupt(self, reason: str) -> None:
        """From any thread. An async function is cancelled, and a plain one notices at `check` or `sleep`."""
        if not self.is_set():
            self.context._end(reason)
            self._cancel_function()

    def on_interrupt(self, cancel: collections.abc.Callable[[], object]) -> None:
        self._cancel_function = cancel
        if self.is_set():
            cancel()


@dataclasses.dataclass
class Attempt:
    """One call of a task function, for one task or for all tasks of a chunk."""

    tasks: list[Task]
    definition: apus.Definition
    registry: apus.Registry
    #: The task as a worker receives it. For a chunk, the payload is a list.
    leased: JSON
    context: apus.Context
    result: typing.Any = None
    error: BaseException | None = None
    captured: AttemptLog | None = None

    @property
    def stop(self) -> _StopEvent:
        return typing.cast(_StopEvent, self.context._stop)

    def call(self, wait: Waiter | None = None) -> typing.Any:
        return run_attempt(self.definition, self.leased, self.context, wait)

    def new_variables(self, of_lifespans: contextvars.Context) -> contextvars.Context:
        """As in a worker, the function sees the context variables of the lifespan hooks, and none of the code that submitted or awaits it."""
        variables = of_lifespans.copy()
        variables.run(_enclosing_tasks.set, _enclosing_tasks.get() | {task.id for task in self.tasks})
        variables.run(active_log.set, self.captured)
        return variables

    @contextlib.contextmanager
    def running(self) -> collections.abc.Iterator[None]:
        """Surrounds the call of the function, inside `new_variables`."""
        with isolate_shared_variables(), self.stop.timing(self.leased["timeout"]), self.capturing_errors():
            yield

    @contextlib.contextmanager
    def capturing_errors(self) -> collections.abc.Iterator[None]:
        """Lets through what is meant for the test and not for the task, such as Ctrl-C and `pytest.fail`."""
        try:
            yield
        except BaseException as error:
            if not all(map(_ends_attempt, leaf_exceptions(error))):
                raise
            # Whatever the function made of a cancellation, it is not a failure.
            self.error = apus.Stopped("cancelled") if self.context.stopped == "cancelled" else error

    def outcomes(self) -> list[Outcome]:
        results = [self.error] * len(self.tasks) if self.error is not None else self.result if self.definition.chunk else [self.result]
        # Only a chunk function reports a failure by returning an exception.
        can_fail = self.error is not None or self.definition.chunk
        return [
            Outcome.raised(task.id, result, self.definition.final) if can_fail and isinstance(result, BaseException) else Outcome.returned("", result)
            for task, result in zip(self.tasks, results)
        ]


def _ends_attempt(error: BaseException) -> bool:
    return isinstance(error, (Exception, SystemExit, asyncio.CancelledError, apus.Later, apus.Stopped)) and not isinstance(error, NotInMemory)


class Runner:
    def __init__(self, ledger: Ledger, client: apus.Client, *, captures_logs: bool) -> None:
        if captures_logs:
            install_log_capture()
        self._captures_logs = captures_logs
        self.ledger = ledger
        self.client = client
        self.failures: list[Failure] = []
        #: The running attempts, and the threads that started them, by task id.
        self.contexts: dict[str, apus.Context] = {}
        self._threads: dict[str, int] = {}
        #: By task id, the number of coroutines in its attempt that are waiting for a result.
        self._waiting: collections.Counter[str] = collections.Counter()
        self._lifespans = contextlib.ExitStack()
        #: By `id(registry)`: the background loops on which `run` executes async functions.
        self._loops: dict[int, HandlerLoops] = {}
        self._loop_lifespans: dict[tuple[int, asyncio.AbstractEventLoop], LoopLifespan] = {}

    def run(self, tasks: list[Task], definition: apus.Definition, registry: apus.Registry) -> None:
        """Runs an attempt that the ledger has started, and records its outcome."""
        with self._attempt(tasks, definition, registry) as attempt, attempt.capturing_errors():
            loops = self._loops[id(registry)]
            variables = loops.current().variables if definition.is_async else loops.variables
            attempt.new_variables(variables).run(self._call_in_this_thread, attempt, loops)

    @staticmethod
    def _call_in_this_thread(attempt: Attempt, loops: HandlerLoops) -> None:
        def wait(pending: collections.abc.Awaitable[typing.Any]) -> typing.Any:
            call = LoopCall(lambda: pending, "a handler", contextvars.copy_context())
            attempt.stop.on_interrupt(call.cancel)
            return loops.wait_for(call)

        with attempt.running():
            attempt.result = attempt.call(wait)
            if inspect.isawaitable(attempt.result):
                attempt.result = wait(attempt.result)

    async def arun(self, tasks: list[Task], definition: apus.Definition, registry: apus.Registry) -> None:
        """Like `run`, but awaits an async function on the running loop."""
        with self._attempt(tasks, definition, registry) as attempt:
            # A separate asyncio task distinguishes a `CancelledError` of the function from a cancellation of the caller.
            call = asyncio.ensure_future(self._call_on_loop(attempt))
            try:
                await asyncio.wait([call])
            except asyncio.CancelledError:
                attempt.context._end("shutdown")
                call.cancel()
                await asyncio.wait([call])
                raise
            call.result()

    async def _call_on_loop(self, attempt: Attempt) -> None:
        registry = attempt.registry
        variables = await self._enter_async_lifespans(registry) if attempt.definition.is_async else self._loops[id(registry)].variables
        await attempt.new_variables(variables).run(asyncio.get_running_loop().create_task, self._await_function(attempt))

    async def _await_function(self, attempt: Attempt) -> None:
        with attempt.running():
            # A plain function stays in the test's thread, to which a database connection may be bound. Other loops must not be blocked.
            # Django rejects queries on an event loop, and its integration lends the test's connection to another thread.
            is_django = "apus.django.isolation" in sys.modules
            is_inline = attempt.definition.is_async or threading.current_thread() is threading.main_thread() and not is_django
            attempt.result = attempt.call() if is_inline else await asyncio.to_thread(attempt.call)
            if inspect.isawaitable(attempt.result):
                await self._enter_async_lifespans(attempt.registry)
                task = typing.cast("asyncio.Task[None]", asyncio.current_task())
                attempt.stop.on_interrupt(lambda: task.get_loop().call_soon_threadsafe(task.cancel))
                attempt.result = await attempt.result

    async def _enter_async_lifespans(self, registry: apus.Registry) -> contextvars.Context:
        """Returns the context variables that the hooks have set."""
        key, loops = (id(registry), asyncio.get_running_loop()), self._loops[id(registry)]
        # A background loop has entered the hooks by itself.
        if background := next((each for each in loops.loops if each.loop is key[1]), None):
            return background.variables
        if key not in self._loop_lifespans:
            self._loop_lifespans[key] = LoopLifespan(registry._lifespan, loops.variables)
        await self._loop_lifespans[key].wait_until_entered()
        return self._loop_lifespans[key].variables

    def _enter_plain_lifespans(self, registry: apus.Registry) -> HandlerLoops:
        """Like a new worker process, the hooks start without context variables. The returned loops keep those that they set."""
        variables, hooks = contextvars.Context(), contextlib.ExitStack()
        variables.run(hooks.enter_context, registry._lifespan.enter())
        self._lifespans.callback(variables.run, hooks.close)
        return variables.run(HandlerLoops, registry._lifespan)

    @contextlib.contextmanager
    def _attempt(self, tasks: list[Task], definition: apus.Definition, registry: apus.Registry) -> collections.abc.Iterator[Attempt]:
        if id(registry) not in self._loops:
            self._loops[id(registry)] = self._enter_plain_lifespans(registry)
        leased: list[JSON] = [json.loads(dumped(task.leased)) for task in tasks]
        contexts = [self._context(each, task) for each, task in zip(leased, tasks)]
        self.contexts |= {task.id: context for task, context in zip(tasks, contexts)}
        self._threads |= {task.id: threading.get_ident() for task in tasks}
        attempt = Attempt(tasks, definition, registry, leased[0], contexts[0])
        if definition.chunk:
            attempt.leased = chunk_task(leased)
            attempt.context = self._context(attempt.leased, None)
        if self._captures_logs:
            attempt.captured = AttemptLog.of(leased, attempt.context, definition.name)
        try:
            yield attempt
        except asyncio.CancelledError:
            # The test has stopped waiting. As when a worker shuts down, the task can run again and uses no retry.
            attempt.error = apus.Stopped("shutdown")
            self._record(attempt)
            raise
        else:
            self._record(attempt)
        finally:
            for task, context in zip(tasks, contexts):
                # Another thread may already have started the next attempt.
                if self.contexts.get(task.id) is context:
                    del self.contexts[task.id]

    def _context(self, leased: JSON, task: Task | None) -> apus.Context:
        stop = _StopEvent()
        lease: typing.Any = _Lease(task, self.ledger, stop) if task else None
        stop.context = apus.Context._from_lease(leased, _lease=lease, _client=self.client, _stop=stop, _now=lambda: self.ledger.now / 1000)
        stop.context._state.lease = "in-memory"
        return stop.context

    def _record(self, attempt: Attempt) -> None:
        for task, encoded in zip(attempt.tasks, attempt.outcomes()):
            text = encoded.member.decode()
            outcome = json.loads(f"{{{text}}}")
            if attempt.context.stopped == "timeout":
                message = f"the attempt timed out after {shown(task.spec.timeout / 1000)}s"
                outcome = {"error": {"type": "timeout", "message": message, "retryable": True}}
            if error := outcome.get("error"):
                self.failures.append(Failure(task.spec.task_type, task.attempt, error["type"], error["message"], task.id))
                FailedAttempt.of(task.leased, error).write(attempt.error)
                if attempt.captured and (logs := attempt.captured.serialize()):
                    error["logs"] = json.loads(logs)
            with self.ledger.attempt_ended:
                self.ledger.attempt_ended.notify_all()
                self.ledger.apply_outcome(task, outcome, text.partition(":")[2] if "result" in outcome else None)
                if "wait" in outcome and task.error and task.error["type"] == "cannot_wait":
                    self.failures.append(Failure(task.spec.task_type, task.attempt, "cannot_wait", task.error["message"], task.id))

    def cancel(self, task: Task) -> None:
        """Interrupts the task's attempt, if it is running. A chunk goes on, because its other tasks still need it."""
        if context := self.contexts.get(task.id):
            typing.cast(_StopEvent, context._stop).interrupt("cancelled")

    def runs_in_another_thread(self, task: Task) -> bool:
        return task.status == "processing" and self._threads.get(task.id) != threading.get_ident()

    @contextlib.contextmanager
    def waiting(self) -> collections.abc.Iterator[None]:
        """Marks the enclosing attempts as waiting for a result."""
        enclosing = _enclosing_tasks.get()
        self._waiting.update(enclosing)
        try:
            yield
        finally:
            self._waiting.subtract(enclosing)

    def may_progress(self, task: Task) -> bool:
        """Whether an attempt that another coroutine or thread has started may still end or unblock the task."""
        if task.status == "processing":
            return task.id not in _enclosing_tasks.get()
        return task.is_open and any(not self._waiting[id] for id in list(self.contexts))

    async def aclose_lifespans(self) -> None:
        for lifespan in reversed(self._loop_lifespans.values()):
            if lifespan.loop is asyncio.get_running_loop():
                await lifespan.aclose()

    def close(self) -> None:
        with self._lifespans:
            for lifespan in reversed(self._loop_lifespans.values()):
                lifespan.close()
            for loops in self._loops.values():
                loops.close(5)
