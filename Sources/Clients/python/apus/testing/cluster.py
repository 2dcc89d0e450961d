"""The in-memory cluster that tests use."""

from __future__ import annotations

import asyncio
import collections.abc
import datetime
import importlib
import json
import sys
import time
import types
import typing

import apus
from apus import declare
from apus.codec import current_codec
from apus.limits import BUILTIN_TASK_TYPES, WORKFLOW_TASK_TYPES
from apus.registry import default_registry

from . import builtin_types
from .problems import JSON, NotInMemory
from .records import WAIT, Task, dumped
from .routes import Routes
from .runs import Failure, Runner
from .transport import URL, Transport
from .waiting import WaitingLedger

R = typing.TypeVar("R")

#: More attempts than this mean that tasks keep submitting each other.
_MAX_ATTEMPTS_PER_RUN = 100_000
#: How long a request waits for an attempt that another thread or coroutine runs.
_WAIT_TIMEOUT_SECONDS = 60
_POLL_SECONDS = 0.002


class Cluster:
    """Handles the requests of all clients in this process during its `with` or `async with` block.

    - `worker`: a worker whose functions run in addition to those of `apus.task`. Its `capture_logs` applies to all of them.
    - `now`: the initial time of its clock; by default the current time.
    """

    def __init__(self, worker: apus.Registry | None = None, *, now: datetime.datetime | None = None) -> None:
        start = (now or datetime.datetime.now(datetime.timezone.utc)).timestamp()
        self._ledger = WaitingLedger(int(start * 1000), self._known)
        self._routes = Routes(self._ledger, self._stop)
        #: The test's replacements for task functions.
        self._substitutes = builtin_types.StubRegistry()
        #: Like `apus.task`: registers a replacement for a task function, or for a type that another program serves.
        self.task = self._substitutes.task
        builtin = builtin_types.registry(self._workflow_of, self._routes)
        self._registries = [self._substitutes, *([worker] if worker else []), default_registry, builtin]
        self._declared: set[tuple[str, str]] = set()
        self._known_functions = 0
        #: For tests that send their own requests.
        self.client = apus.Client(URL)
        self._runner = Runner(self._ledger, self.client, captures_logs=isinstance(worker, apus.Worker) and worker.capture_logs)
        self._transport = Transport(self._respond, self._respond_async)

    def __enter__(self) -> Cluster:
        self._transport.open()
        return self

    def __exit__(self, _: type[BaseException] | None, __: BaseException | None, ___: types.TracebackType | None) -> None:
        self._transport.close()
        self._runner.close()

    async def __aenter__(self) -> Cluster:
        return self.__enter__()

    async def __aexit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: types.TracebackType | None) -> None:
        """Unlike a plain `with` block, waits for async lifespans on this loop to exit."""
        try:
            await self._runner.aclose_lifespans()
        finally:
            self.__exit__(kind, error, trace)

    # Running tasks

    def run(self) -> None:
        """Runs all tasks that are due, including those that they submit. Async functions run on a background loop."""
        for attempt in self._due_attempts():
            self._runner.run(*attempt)

    async def arun(self) -> None:
        """Like `run`, but async functions and async lifespans run on the caller's loop, so they can share its connections."""
        for attempt in self._due_attempts():
            await self._runner.arun(*attempt)

    def advance(self, **duration: float) -> None:
        """Moves the clock, and runs each task at the time when it becomes due. Takes the arguments of `timedelta`: `advance(minutes=5)`."""
        for _ in self._clock_stops(datetime.timedelta(**duration)):
            self.run()

    async def aadvance(self, **duration: float) -> None:
        """Like `advance`, but runs tasks as `arun` does."""
        for _ in self._clock_stops(datetime.timedelta(**duration)):
            await self.arun()

    def _due_attempts(self) -> collections.abc.Iterator[tuple[list[Task], apus.Definition, apus.Registry]]:
        """Starts attempts one at a time, until no task is ready."""
        task: Task | None = None
        for _ in range(_MAX_ATTEMPTS_PER_RUN):
            self._relay_django_outbox()
            with self._ledger.lock:
                task = self._ledger.next_ready()
                if not task:
                    return
                registry = self._registry_of(task)
                definition = registry.definition(task.spec.task_type)
                tasks = [task, *(self._ledger.ready_like(task, definition.chunk - 1) if definition.chunk else [])]
                for each in tasks:
                    self._ledger.begin(each)
            yield tasks, definition, registry
        raise RuntimeError(
            f"tasks keep submitting each other: {_MAX_ATTEMPTS_PER_RUN} attempts ran, and the last had task type {task and task.spec.task_type!r}"
        )

    def _clock_stops(self, duration: datetime.timedelta) -> collections.abc.Iterator[None]:
        """Moves the clock, and yields at each time when something becomes due."""
        end = self._ledger.now + int(duration.total_seconds() * 1000)
        self._declare()
        yield
        while (due := self._next_due()) is not None and due <= end:
            self._ledger.now = max(due, self._ledger.now)
            self._routes.schedules.fire()
            yield
        self._ledger.now = end

    def _next_due(self) -> int | None:
        times = [due for due in (self._ledger.next_alarm, self._routes.schedules.next()) if due is not None]
        return min(times, default=None)

    # Inspection

    @property
    def now(self) -> datetime.datetime:
        return datetime.datetime.fromtimestamp(self._ledger.now / 1000, datetime.timezone.utc)

    @property
    def tasks(self) -> list[JSON]:
        """All tasks in submission order, in the format of `GET /api/tasks/ID`."""
        return [current_codec().read(json.loads(dumped(task.document()))) for task in self._tasks]

    @property
    def failures(self) -> list[Failure]:
        """All failed attempts in order, including those that were retried."""
        return self._runner.failures

    @typing.overload
    def submitted(self, task: str) -> list[typing.Any]: ...
    @typing.overload
    def submitted(self, task: apus.Task[..., typing.Any, ..., R]) -> list[apus.Call[R]]: ...

    def submitted(self, task: typing.Any) -> list[typing.Any]:
        """For a function, its submitted calls, which compare equal to `resize.call(...)`. For a type name or a Django task, the payloads."""
        if hasattr(task, "module_path"):
            task = importlib.import_module("apus.django.handlers").task_type_of(task.module_path)
        if not isinstance(task, str) and not hasattr(task, "definition"):
            raise TypeError(f"submitted() takes a task function or the name of a task type, got {task!r:.80}")
        definition = getattr(task, "definition", None)
        names = (definition.name, *definition.former) if definition else (task,)
        payloads = [current_codec().read(json.loads(known.spec.payload)) for known in self._tasks if known.spec.task_type in names]
        return [apus.Call(definition, payload) for payload in payloads] if definition else payloads

    @property
    def _tasks(self) -> list[Task]:
        self._relay_django_outbox()
        return [task for task in self._ledger.tasks.values() if task.role != "root"]

    # Requests of the code under test

    def _respond(self, method: str, path: str, body: bytes | None, headers: dict[str, str]) -> tuple[int, bytes]:
        response, awaited = self._route(method, path, body, headers)
        if not awaited:
            return response
        # No lock is held while functions run, because they send requests too, also from other threads.
        self.run()
        with self._ledger.attempt_ended:
            self._ledger.attempt_ended.wait_for(lambda: not self._runner.runs_in_another_thread(awaited), _WAIT_TIMEOUT_SECONDS)
        return self._response_after_wait(method, response, awaited)

    async def _respond_async(self, method: str, path: str, body: bytes | None, headers: dict[str, str]) -> tuple[int, bytes]:
        response, awaited = self._route(method, path, body, headers)
        if not awaited:
            return response
        with self._runner.waiting():
            await self.arun()
            deadline = time.monotonic() + _WAIT_TIMEOUT_SECONDS
            while self._runner.may_progress(awaited) and time.monotonic() < deadline:
                await asyncio.sleep(_POLL_SECONDS)
                await self.arun()
        return self._response_after_wait(method, response, awaited)

    def _route(self, method: str, path: str, body: bytes | None, headers: dict[str, str]) -> tuple[tuple[int, bytes], Task | None]:
        """Returns the immediate response, and the task whose end the request waits for."""
        with self._ledger.lock:
            self._declare()
            self._routes.awaited = None
            return self._routes.respond(method, path, body, headers), self._routes.awaited

    def _response_after_wait(self, method: str, immediate: tuple[int, bytes], task: Task) -> tuple[int, bytes]:
        with self._ledger.lock:
            return immediate if task.is_open and method == "POST" else (200, dumped(task.document()).encode())

    def _declare(self) -> None:
        """Declares the types, queues and schedules in the code, as a deploy does. A test may import more modules at any time."""
        if self._known_functions == len(default_registry.definitions):
            return
        self._known_functions = len(default_registry.definitions)
        for kind, entries in declare.parts(default_registry).items():
            for name, body in entries.items():
                if (kind, name) not in self._declared:
                    self._declared.add((kind, name))
                    self._routes.declare(kind, name, body)

    def _relay_django_outbox(self) -> None:
        """The module is loaded only in Django projects that use Apus."""
        if django_testing := sys.modules.get("apus.django.testing"):
            django_testing.relay_outbox(self.client)

    def _known(self) -> collections.abc.Iterable[str]:
        """The task types that can be submitted."""
        return {*BUILTIN_TASK_TYPES, WAIT, *(name for registry in self._registries for name in registry.handlers)}

    def _registry_of(self, task: Task) -> apus.Registry:
        name = task.spec.task_type
        # Nodes run the types that workflows depend on, even if a function of the application has the same name.
        registries = [self._substitutes, self._registries[-1]] if name in WORKFLOW_TASK_TYPES else self._registries
        found = next((registry for registry in registries if name in registry.handlers), None)
        if found:
            return found
        self._ledger.schedule(task)
        raise NotInMemory(f"the task type {name!r}", f"provide a replacement with @apus_cluster.task({name!r}), or use the apus_node fixture")

    def _workflow_of(self, id: str) -> tuple[str, builtin_types.Add] | None:
        task = self._ledger.tasks[id]
        workflow = self._routes.workflows.all.get(task.workflow or "")

        def add(tasks: list[JSON]) -> JSON:
            document = self._routes.extend(typing.cast(typing.Any, workflow), {"tasks": tasks, "added_by": id})
            return {known["ref"]: known["id"] for known in document["tasks"]}

        return (task.ref, add) if workflow else None

    def _stop(self, task: Task) -> None:
        self._runner.cancel(task)
