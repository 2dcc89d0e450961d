"""The cluster that tests see."""

from __future__ import annotations

import collections.abc
import datetime
import json
import types
import typing

import apus
from apus import declare
from apus.codec import current_codec
from apus.limits import BUILTIN_TASK_TYPES
from apus.registry import default_registry

from . import builtin_types
from .problems import JSON, NotInMemory
from .records import WAIT, Task, dumped
from .routes import Routes
from .runs import Failure, Runner
from .transport import URL, Transport
from .waiting import WaitingLedger

R = typing.TypeVar("R")

#: One run of everything that is due makes so many attempts at most: beyond that something submits itself again and again.
_ATTEMPTS = 100_000
#: How long a thread waits for an attempt that another one runs.
_PATIENCE = 60


class Cluster:
    """Answers all clients of this process, as long as its `with` block lasts.

    - `worker`: one that has functions of its own, beside those of `apus.task`.
    - `now`: when its time begins; now unless said.
    """

    def __init__(self, worker: apus.Registry | None = None, *, now: datetime.datetime | None = None) -> None:
        start = (now or datetime.datetime.now(datetime.timezone.utc)).timestamp()
        self._ledger = WaitingLedger(int(start * 1000), self._known)
        self._routes = Routes(self._ledger, self._stop)
        #: What the test has run in place of what others serve.
        self._substitutes = apus.Registry()
        self._substitutes.taken = frozenset()
        #: Like `apus.task`: has a function run tasks of a type that others serve, or that is not to run as ever.
        self.task = self._substitutes.task
        of_nodes = builtin_types.registry(self._workflow_of, self._routes)
        self._registries = [self._substitutes, *([worker] if worker else []), default_registry, of_nodes]
        self._declared: set[tuple[str, str]] = set()
        self._known_functions = 0
        #: For tests that submit or ask by themselves.
        self.client = apus.Client(URL)
        self._runner = Runner(self._ledger, self.client)
        self._transport = Transport(self._answer)

    def __enter__(self) -> Cluster:
        self._transport.open()
        return self

    def __exit__(self, _: type[BaseException] | None, __: BaseException | None, ___: types.TracebackType | None) -> None:
        self._transport.close()
        self._runner.close()

    # What tests do

    def run(self) -> None:
        """Runs all that is due, and what comes of it."""
        task: Task | None = None
        for _ in range(_ATTEMPTS):
            with self._ledger.lock:
                task = self._ledger.next_ready()
                if not task:
                    return
                registry = self._registry_of(task)
                definition = registry.definition(task.spec.task_type)
                tasks = [task, *(self._ledger.ready_like(task, definition.chunk - 1) if definition.chunk else [])]
                for each in tasks:
                    self._ledger.begin(each)
            self._runner.run(tasks, definition, registry)
        raise RuntimeError(f"there is no end of tasks after {_ATTEMPTS} attempts, the last one of {task and task.spec.task_type!r}")

    def advance(self, **duration: float) -> None:
        """Moves the time, and runs what becomes due meanwhile, each at its moment: `advance(minutes=5)`, as with `timedelta`."""
        end = self._ledger.now + int(datetime.timedelta(**duration).total_seconds() * 1000)
        self._declare()
        self.run()
        while (time := self._next()) is not None and time <= end:
            self._ledger.now = max(time, self._ledger.now)
            self._routes.schedules.fire()
            self.run()
        self._ledger.now = end

    def _next(self) -> int | None:
        times = [time for time in (self._ledger.next_alarm, self._routes.schedules.next()) if time is not None]
        return min(times, default=None)

    # What tests look at

    @property
    def now(self) -> datetime.datetime:
        return datetime.datetime.fromtimestamp(self._ledger.now / 1000, datetime.timezone.utc)

    @property
    def tasks(self) -> list[JSON]:
        """All that came, in their order, as `GET /api/tasks/ID` tells them."""
        return [current_codec().read(json.loads(dumped(task.document()))) for task in self._tasks]

    @property
    def failures(self) -> list[Failure]:
        """Attempts that have failed, in their order, those included that were made again."""
        return self._runner.failures

    @typing.overload
    def submitted(self, task: str) -> list[typing.Any]: ...
    @typing.overload
    def submitted(self, task: apus.Task[..., typing.Any, ..., R]) -> list[apus.Call[R]]: ...

    def submitted(self, task: typing.Any) -> list[typing.Any]:
        """What was submitted of a function: calls that are equal to `resize.call(...)`. Of a type that is named: payloads."""
        definition = getattr(task, "definition", None)
        names = (definition.name, *definition.former) if definition else (task,)
        payloads = [current_codec().read(json.loads(known.spec.payload)) for known in self._tasks if known.spec.task_type in names]
        return [apus.Call(definition, payload) for payload in payloads] if definition else payloads

    @property
    def _tasks(self) -> list[Task]:
        return [task for task in self._ledger.tasks.values() if task.role != "root"]

    # What the code under test asks

    def _answer(self, method: str, path: str, body: bytes | None, content_type: str) -> tuple[int, bytes]:
        with self._ledger.lock:
            self._declare()
            self._routes.awaited = None
            status, text = self._routes.answer(method, path, body, content_type)
            task = self._routes.awaited
        if not task:
            return status, text
        # Functions submit and wait, too, also in threads: so nothing is locked while they run.
        self.run()
        with self._ledger.news:
            self._ledger.news.wait_for(lambda: not self._runner.runs_elsewhere(task), _PATIENCE)
            return (status, text) if task.is_open and method == "POST" else (200, dumped(task.document()).encode())

    def _declare(self) -> None:
        """What the code says of its types, queues and schedules holds, as after a deploy. Modules may still be imported."""
        if self._known_functions == len(default_registry.definitions):
            return
        self._known_functions = len(default_registry.definitions)
        for kind, entries in declare.parts(default_registry).items():
            for name, body in entries.items():
                if (kind, name) not in self._declared:
                    self._declared.add((kind, name))
                    self._routes.declare(kind, name, body)

    def _known(self) -> collections.abc.Iterable[str]:
        """Types of tasks that can be submitted."""
        return {*BUILTIN_TASK_TYPES, WAIT, *(name for registry in self._registries for name in registry.handlers)}

    def _registry_of(self, task: Task) -> apus.Registry:
        name = task.spec.task_type
        # What a node runs itself never gets to a function of the code, though that may have such a name.
        registries = [self._substitutes, self._registries[-1]] if name in BUILTIN_TASK_TYPES else self._registries
        found = next((registry for registry in registries if name in registry.handlers), None)
        if found:
            return found
        self._ledger.follow(task)
        raise NotInMemory(f"function for {name!r} (say what it returns, by @apus_cluster.task({name!r}))")

    def _workflow_of(self, id: str) -> tuple[str, builtin_types.Add] | None:
        task = self._ledger.tasks[id]
        workflow = self._routes.workflows.all.get(task.workflow or "")

        def add(tasks: list[JSON]) -> JSON:
            document = self._routes.extend(typing.cast(typing.Any, workflow), {"tasks": tasks, "added_by": id})
            return {known["ref"]: known["id"] for known in document["tasks"]}

        return (task.ref, add) if workflow else None

    def _stop(self, task: Task) -> None:
        if context := self._runner.contexts.get(task.id):
            context._end("cancelled")
