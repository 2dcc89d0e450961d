"""Functions that get many tasks at once."""

from __future__ import annotations

import collections.abc
import dataclasses
import functools
import operator
import threading
import types
import typing

import apus


class Chunks(apus.Definition):
    """A function that gets a list of payloads, and returns a list of as many results. An exception in it is how one of the tasks has failed."""

    @functools.cached_property
    def parameters(self) -> dict[str, apus._Shape]:
        """How an element of its list travels."""
        names = list(self.signature.parameters)
        if len(names) != 1:
            raise TypeError(f"{self.name}: a function that gets a chunk of tasks has one parameter, which is a list")
        place = f"{self.name}({names[0]})"
        return {names[0]: apus._Shapes().of(_element(self.hints.get(names[0], typing.Any), place), place)}

    @functools.cached_property
    def result(self) -> apus._Shape:
        """How an element of what it returns travels."""
        place, kind = f"the result of {self.name}", self.hints.get("return", typing.Any)
        return apus._Shapes().of(kind if kind is type(None) else _element(kind, place), place)

    def check(self) -> None:
        if not 1 <= (self.chunk or 0) <= 1000:
            raise ValueError(f"{self.name}: a chunk has 1 to 1000 tasks, got {self.chunk}")
        super().check()

    def _prepare(self, payloads: list[typing.Any], context: apus.Context) -> tuple[
        collections.abc.Sequence[typing.Any], dict[str, typing.Any], apus._Told,
    ]:
        (name,) = self.parameters
        rows: list[typing.Any] = []
        results: list[typing.Any] = []
        for payload in payloads:
            try:
                rows.append(self._back(name, apus._codec.opened(payload, "payload"), f"{self.name}({name})"))
                results.append(None)
            except apus.Failure as error:
                results.append(error)
        if not rows:
            # One failure ends them all. None is to fail for good that another worker can decode.
            raise max(results, key=operator.attrgetter("retryable"))

        def told(given: typing.Any) -> list[typing.Any]:
            if given is not None and (not isinstance(given, (list, tuple)) or len(given) != len(rows)):
                raise apus._invalid(f"the result must be a list of {len(rows)}, as many as the function got, got {given!a:.80}", "invalid_result")
            left = iter(given or [None] * len(rows))
            return [result or self._told_of_one(next(left)) for result in results]

        return [rows], {}, told

    def _told_of_one(self, result: typing.Any) -> typing.Any:
        try:
            return result if isinstance(result, BaseException) else self._told(result)
        except apus.Failure as error:
            return error


def _element(kind: typing.Any, place: str) -> typing.Any:
    """Of a list; without the failures that may be in it."""
    if kind is typing.Any:
        return kind
    if typing.get_origin(kind) not in (list, collections.abc.Sequence):
        raise TypeError(f"{place}: must be a list, as the function gets a chunk of tasks")
    element = typing.get_args(kind)[0]
    if typing.get_origin(element) not in (typing.Union, types.UnionType):
        return element
    return functools.reduce(operator.or_, [choice for choice in typing.get_args(element) if choice is not apus.Failure])


@dataclasses.dataclass(eq=False)
class Desk(apus._Desk):
    """Gathers tasks until there are enough, or the first one has waited for long enough."""

    gathered: dict[str, tuple[dict[str, typing.Any], apus._Running]] = dataclasses.field(default_factory=dict)
    change: threading.Condition = dataclasses.field(default_factory=threading.Condition)

    def begin(self, worker: apus.Worker, threads: apus._Threads, lease: str, task: dict[str, typing.Any], running: apus._Running) -> None:
        with self.change:
            self.gathered[lease] = task, running
            self.change.notify()
            if len(self.gathered) == 1:
                threads.begin(lambda: self.run(worker))

    def run(self, worker: apus.Worker) -> None:
        with self.change:
            self.change.wait_for(lambda: len(self.gathered) >= self.slots, self.chunk.within if self.chunk else 0)
            gathered, self.gathered = self.gathered, {}
        tasks = [task for task, _ in gathered.values()]
        whole: dict[str, typing.Any] = tasks[0] | {
            "id": "", "token": "", "metadata": {}, "parents": [], "checkpoint": None, "payload": [task["payload"] for task in tasks]}
        together = apus._Running(worker._context(whole), self, over_at=max(running.over_at for _, running in gathered.values()))
        for _, running in gathered.values():
            running.chunk = together
        worker._run({lease: running for lease, (_, running) in gathered.items()}, whole, together)
