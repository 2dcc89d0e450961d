"""Asks nodes for tasks, keeps their leases, and tells how attempts have ended."""

from __future__ import annotations

import asyncio
import collections
import collections.abc
import dataclasses
import logging
import math
import random
import time
import typing

import apus
from apus.encoding import to_json
from apus.transport.link import Abandoned, Link
from apus.transport.nodes import NodeList
from apus.worker import frames
from apus.worker.answers import Answer
from apus.worker.crew import Process
from apus.worker.outcomes import Outcome, error_document
from apus.worker.process import Serving
from apus.worker.reporter import Reporter

log = logging.getLogger("apus")

#: The request for work waits so long for tasks that have just begun: most take no time, and their outcomes go with it.
_GATHER = 0.002


@dataclasses.dataclass(eq=False)
class Attempt:
    """A task that has a place."""

    lease: str
    id: str
    task_type: str
    #: JSON: lease and task, for the process.
    text: str
    begun: float
    #: When its time is up.
    end: float
    process: Process | None = None
    #: Which one it is of those of its process.
    number: int = 0
    #: Why nobody needs the result any more.
    reason: str = ""
    #: Others have it by now.
    is_lost: bool = False
    #: How often the keeper has seen it since.
    overdue: int = 0
    #: What was told of it last.
    news: bytes = b""

    @property
    def name(self) -> str:
        return f"the handler of {self.task_type!r} (task {self.id})"


class Desk:
    """One worker, as the cluster sees it. Its places are processes; one with a loop has many."""

    def __init__(
        self, name: str, serving: Serving, slots: int, queues: list[str], lease_seconds: float, nodes: NodeList, about: dict[str, str],
    ) -> None:
        self.name = name
        self.is_async = serving["is_async"]
        #: How many tasks it may have at a time, in how many processes, and in each of them.
        self.slots = slots
        self.processes, self.places = (1, slots) if self.is_async else (slots, 1)
        self.renew(serving)
        self.queues = queues
        self.lease_seconds = lease_seconds
        self.free: list[Process] = []
        self.running: dict[str, Attempt] = {}
        #: Tasks that came while their place was taken away.
        self.waiting: list[Attempt] = []
        #: For how long functions run, in seconds, by type.
        self.paces: dict[str, float] = {}
        self.asking = Link(nodes, about)
        self.reporter = Reporter(nodes)
        #: Of the last answer, what has not ended.
        self.latest: set[str] = set()
        self.change = asyncio.Event()
        self.stop_at = math.inf
        self.heard_at = -math.inf
        #: Why no node has answered the last question.
        self.trouble = ""
        #: How many handlers go on though their attempts are over.
        self.stuck = 0
        self.is_over = False
        self.work: asyncio.Task[None]
        self.ended: collections.Counter[tuple[str, str]] = collections.Counter()

    def renew(self, serving: Serving) -> None:
        """What the code says now."""
        self.types = serving["types"]

    # Places

    def open(self, process: Process) -> None:
        """It can take a task."""
        self.free.append(process)
        waiting, self.waiting = self.waiting, []
        self.deal(waiting)

    def close(self, process: Process) -> list[Attempt]:
        """It takes none any more. Returns what it has."""
        self.free = [other for other in self.free if other is not process]
        return [attempt for attempt in self.running.values() if attempt.process is process]

    @property
    def room(self) -> int:
        """How many more tasks it can take."""
        return len(self.free)

    def deal(self, attempts: list[Attempt], *, are_quick: bool = True) -> None:
        """Each gets a place. Those that take next to no time share one: to wake a process takes longer."""
        while attempts and self.free:
            process = self.free.pop()
            count, seconds = 1, self.paces.get(attempts[0].task_type, 1)
            while are_quick and count < len(attempts) and (seconds := seconds + self.paces.get(attempts[count].task_type, 1)) < _GATHER / 2:
                count += 1
            number = process.give([attempt.text for attempt in attempts[:count]])
            for attempt in attempts[:count]:
                attempt.process, attempt.number = process, number
                number += 1
            attempts = attempts[count:]
        self.waiting += attempts

    def hear(self, process: Process, kind: bytes, endings: collections.abc.Iterable[frames.Ending]) -> None:
        """How attempts have ended. One may be told twice."""
        for ending in endings:
            if attempt := self.running.get(ending.lease):
                # Near the median: one that the processor was taken from says little.
                pace = self.paces.get(attempt.task_type, ending.seconds)
                self.paces[attempt.task_type] = pace * (1.2 if ending.seconds > pace else 0.8)
                self.finish(attempt, Outcome(ending.lease, ending.end, ending.is_retryable))
        if kind == frames.LAST:
            self.take_back(process)
        if kind == frames.OUTCOMES and not process.is_leaving:
            self.open(process)

    def take_back(self, process: Process) -> None:
        """What it has not begun goes to others."""
        had = [attempt for attempt in self.running.values() if attempt.process is process]
        if len(had) > 1:
            self.hear(process, frames.SOME, process.page.endings(had[0].number))
            had = [attempt for attempt in had if attempt.lease in self.running]
        if count := process.take_back(len(had)):
            for attempt in had[-count:]:
                attempt.process = None
            self.deal(had[-count:], are_quick=False)

    # Asking

    async def ask(self) -> None:
        """Until the worker ends, and nothing runs any more. Raises `Refused` if the cluster does not take the worker."""
        pause = 0.05
        while not self.reporter.is_over and not (self.is_stopping and not self.running):
            await self.gather()
            outcomes = self.reporter.take()
            holding = [lease for lease, attempt in self.running.items() if not attempt.is_lost]
            holding += self.reporter.leases
            wait = 0 if self.heard_at < 0 else 1 if outcomes or self.is_stopping else 20 if self.room else 5
            request = to_json({
                "worker": self.name, "task_types": self.types, "queues": self.queues, "wait": wait, "lease_seconds": self.lease_seconds,
                "max": 0 if self.is_stopping else len(holding) + self.room, "holding": holding})
            if outcomes:
                request = request[:-1] + b',"outcomes":[' + b",".join(outcome.text for outcome in outcomes) + b"]}"
            self.reporter.wait_for(time.monotonic())
            try:
                answer = await self.asking.post("/api/leases", request, wait + 10, Answer.read)
            except Abandoned:
                self.reporter.put_back(outcomes)
                continue
            except apus.Refused as error:
                if not outcomes:
                    raise
                self.reporter.refused(outcomes, error)
                continue
            except apus.Unavailable as error:
                self.reporter.put_back(outcomes)
                self.reporter.wait_for(-math.inf)
                nodes = self.asking.nodes
                if not self.is_stopping and not nodes.are_missed:
                    nodes.are_missed = True
                    log.warning("no tasks from this node%s: %s", ", so others are asked" if len(nodes.addresses) > 1 else "", error)
                self.trouble = str(error)
                await asyncio.sleep(pause * random.uniform(0.5, 1))
                pause = min(2, pause * 2)
                continue
            if self.asking.nodes.are_missed:
                self.asking.nodes.are_missed = False
                log.info("there is a node that answers")
            pause, self.trouble = 0.05, ""
            self.heard_at = time.monotonic()
            self.reporter.wait_for(math.inf)
            self.reporter.judge(outcomes, answer.outcomes)
            for stopped in answer.stop:
                if attempt := self.running.get(stopped["lease"]):
                    self.end(attempt, stopped["reason"])
            self.deal([self.begin(leased["lease"], leased["task"], text) for leased, text in answer.leases])

    async def gather(self) -> None:
        if self.latest:
            self.change.clear()
            timer = asyncio.get_running_loop().call_later(_GATHER, self.change.set)
            await self.change.wait()
            timer.cancel()
            for process in {attempt.process for lease in self.latest if (attempt := self.running.get(lease))}:
                if process:
                    self.take_back(process)
            self.latest.clear()

    def begin(self, lease: str, task: dict[str, typing.Any], text: str) -> Attempt:
        now = time.monotonic()
        self.latest.add(lease)
        attempt = self.running[lease] = Attempt(lease, task["id"], task["task_type"], text, now, now + task["timeout"])
        return attempt

    def end(self, attempt: Attempt, reason: str) -> None:
        """Nobody needs the result any more."""
        attempt.is_lost = attempt.is_lost or reason in ("timeout", "lost")
        if attempt.reason:
            return
        attempt.reason = reason
        process = attempt.process
        if process is None:
            self.waiting.remove(attempt)
            self.finish(attempt, Outcome.released(attempt.lease))
        else:
            self.interrupt(process, attempt)

    def interrupt(self, process: Process, attempt: Attempt) -> None:
        process.stop(attempt.lease, attempt.number, attempt.reason)

    @property
    def is_stopping(self) -> bool:
        return self.stop_at < math.inf

    def stop(self, at: float) -> None:
        self.stop_at = at
        # What may be on its way in an answer is given to others at once: the next request does not name it.
        self.asking.abandon()

    # Telling

    def finish(self, attempt: Attempt, outcome: Outcome) -> None:
        """The attempt has ended, and this is what is told of it: the first that is said."""
        if self.running.pop(attempt.lease, None) is None:
            return
        if outcome.end == Outcome.released("").end and attempt.reason == "timeout":
            reason = f"its time was up after {attempt.end - attempt.begun:g} s"
            log.warning("%s: %s", attempt.name, reason)
            outcome = Outcome.failed(attempt.lease, error_document("timeout", reason))
        self.ended[attempt.task_type, outcome.end[1:outcome.end.index(b'"', 1)].decode()] += 1
        self.reporter.add(outcome)
        self.latest.discard(attempt.lease)
        if not self.latest:
            self.change.set()

    async def leave(self) -> None:
        farewell = {"worker": self.name, "task_types": self.types, "max": 0, "holding": [], "wait": 0}
        await self.reporter.leave(to_json(farewell))


class ChunkDesk(Desk):
    """Of a function that gets many tasks at once. It has one place, before which they gather."""

    def __init__(self, name: str, serving: Serving, *more: typing.Any) -> None:
        super().__init__(name, serving, *more)
        self.processes = self.places = 1
        self.timer: asyncio.TimerHandle | None = None

    def renew(self, serving: Serving) -> None:
        super().renew(serving)
        self.slots, self.within = serving["chunk"], serving["within"]

    @property
    def room(self) -> int:
        return self.slots - len(self.waiting) if self.free else 0

    def deal(self, attempts: list[Attempt], *, are_quick: bool = True) -> None:
        self.waiting += attempts
        if len(self.waiting) >= self.slots:
            self.begin_chunk()
        elif self.waiting and not self.timer:
            self.timer = asyncio.get_running_loop().call_later(self.within, self.begin_chunk)

    def begin_chunk(self) -> None:
        if self.timer:
            self.timer.cancel()
            self.timer = None
        if self.free and self.waiting:
            process = self.free.pop()
            chunk, self.waiting = self.waiting[:self.slots], self.waiting[self.slots:]
            number = process.give([attempt.text for attempt in chunk], kind=frames.CHUNK)
            for attempt in chunk:
                attempt.process, attempt.number = process, number

    def interrupt(self, process: Process, attempt: Attempt) -> None:
        """Others of the chunk may still be wanted."""
        if all(other.reason for other in self.running.values() if other.process is process):
            super().interrupt(process, attempt)
