"""Runs functions for a cluster in memory: as a worker does, but in the thread that asks for it."""

from __future__ import annotations

import asyncio
import collections.abc
import contextlib
import dataclasses
import inspect
import json
import threading
import typing

import apus
from apus.attempts import run_attempt
from apus.worker.handler_loops import HandlerLoops
from apus.worker.outcomes import Outcome

from .fields import rfc3339
from .ledger import Ledger
from .problems import JSON, NotInMemory
from .records import Task, dumped


@dataclasses.dataclass
class Failure:
    """An attempt that has failed."""

    task_type: str
    #: 1 is the first.
    attempt: int
    #: A stable word, or the name of the exception.
    type: str
    #: Its cause first, then its place and the stack, unless it was an `apus.Failure`.
    message: str
    #: The id of its task.
    task: str

    def __repr__(self) -> str:
        return f"<attempt {self.attempt} of {self.task_type}: {self.message.strip()}>"


class _Lease:
    """Takes what a function says while it runs."""

    def __init__(self, task: Task, ledger: Ledger) -> None:
        self.task = task
        self.ledger = ledger

    def progress(self, fraction: float, note: str | None) -> None:
        self.task.progress = {"fraction": round(min(max(float(fraction), 0), 1), 3), "note": note, "at": rfc3339(self.ledger.now)}

    def keep(self, checkpoint: typing.Any) -> None:
        self.task.checkpoint = json.dumps(checkpoint)

    def save(self, checkpoint: typing.Any) -> bool:
        self.keep(checkpoint)
        return self.task.is_open


class _Rest(threading.Event):
    """Says that an attempt is over. Waiting for that takes no time, though it uses up the time of the attempt."""

    def __init__(self, seconds: float) -> None:
        super().__init__()
        self.left = seconds
        self.reasons: list[str] = []

    def wait(self, timeout: float | None = None) -> bool:
        self.left -= self.left if timeout is None else timeout
        if self.left <= 0 and not self.is_set():
            self.reasons.append("timeout")
            self.set()
        return self.is_set()


class Runner:
    def __init__(self, ledger: Ledger, client: apus.Client) -> None:
        self.ledger = ledger
        self.client = client
        self.failures: list[Failure] = []
        #: Attempts that run, by the ids of their tasks, and in which threads.
        self.contexts: dict[str, apus.Context] = {}
        self._threads: dict[str, int] = {}
        self._lifespans = contextlib.ExitStack()
        self._loops: dict[int, typing.Any] = {}

    def run(self, tasks: list[Task], definition: apus.Definition, registry: apus.Registry) -> None:
        """An attempt that has begun: of a task, or of all those of a chunk. And what comes of it."""
        if id(registry) not in self._loops:
            self._lifespans.enter_context(registry._lifespan.enter())
            self._loops[id(registry)] = HandlerLoops(registry._lifespan)
        leased: list[JSON] = [json.loads(dumped(task.leased)) for task in tasks]
        contexts = [self._context(each, task) for each, task in zip(leased, tasks)]
        self.contexts |= {task.id: context for task, context in zip(tasks, contexts)}
        self._threads |= {task.id: threading.get_ident() for task in tasks}
        whole, context = leased[0], contexts[0]
        if definition.chunk:
            payloads = [each["payload"] for each in leased]
            whole = whole | {"id": "", "token": "", "metadata": {}, "parents": [], "checkpoint": None, "payload": payloads}
            context = self._context(whole, None)
        try:
            ends = self._ends(definition, whole, context, self._loops[id(registry)])
        finally:
            for task in tasks:
                del self.contexts[task.id]
        for task, end in zip(tasks, ends):
            self._take(task, end, definition, context)

    def runs_elsewhere(self, task: Task) -> bool:
        return task.status == "processing" and self._threads.get(task.id) != threading.get_ident()

    def _context(self, leased: JSON, task: Task | None) -> apus.Context:
        rest = _Rest(leased["timeout"])
        return apus.Context._of(
            leased, _lease=typing.cast(typing.Any, _Lease(task, self.ledger) if task else None),
            _client=self.client, _stop=rest, _reason=rest.reasons)

    @staticmethod
    def _ends(definition: apus.Definition, leased: JSON, context: apus.Context, loops: typing.Any) -> collections.abc.Iterable[typing.Any]:
        """What became of each task: its result, or an exception."""
        try:
            result = run_attempt(definition, leased, context)
            if inspect.isawaitable(result):
                result = loops.wait(result)
            return typing.cast(list[typing.Any], result) if definition.chunk else [_Returned(result)]
        except NotInMemory:
            raise
        except (Exception, SystemExit, asyncio.CancelledError, apus.Later) as error:  # noqa: BLE001  Whatever a function does, its task has an end.
            # All else is not meant for it, such as Ctrl-C, and `pytest.fail` in a function that a test has put there.
            return [error] * len(leased["payload"]) if definition.chunk else [error]

    def _take(self, task: Task, end: typing.Any, definition: apus.Definition, context: apus.Context) -> None:
        if isinstance(end, BaseException):
            told = Outcome.raised(task.id, end, definition.final)
        else:
            told = Outcome.returned("", end.value if isinstance(end, _Returned) else end)
        text = told.member.decode()
        outcome = json.loads(f"{{{text}}}")
        if context.stopped == "timeout":
            message = f"the attempt took longer than its {task.spec.timeout / 1000} s"
            outcome = {"error": {"type": "timeout", "message": message, "retryable": True}}
        if error := outcome.get("error"):
            self.failures.append(Failure(task.spec.task_type, task.attempt, error["type"], error["message"], task.id))
        with self.ledger.news:
            self.ledger.news.notify_all()
            self.ledger.take(task, outcome, text.partition(":")[2] if "result" in outcome else None)

    def close(self) -> None:
        for loops in self._loops.values():
            loops.close(5)
        self._lifespans.close()


@dataclasses.dataclass(frozen=True)
class _Returned:
    """An exception that is returned is a result, which is no JSON."""

    value: typing.Any
