"""Tells nodes how attempts have ended, until one has each of them."""

from __future__ import annotations

import asyncio
import collections
import collections.abc
import contextlib
import logging
import math
import random
import time
import typing

import apus
from apus.limits import MAX_BATCH_BYTES, MAX_BATCH_OUTCOMES
from apus.transport.link import Link
from apus.transport.nodes import NodeList
from apus.worker.answers import Answer, read_verdicts
from apus.worker.outcomes import Outcome

log = logging.getLogger("apus")

#: A request for work that has not been answered by then waits for work. What ends meanwhile is told on a connection of its own.
_QUICK = 0.005


class Reporter:
    """Most outcomes go with the next request for work. While that waits they are told alone."""

    def __init__(self, nodes: NodeList) -> None:
        self.nodes = nodes
        self.link = Link(nodes)
        self.untold: collections.deque[Outcome] = collections.deque()
        #: One of them was refused, and the others were not: each goes by itself.
        self.alone: collections.deque[Outcome] = collections.deque()
        #: Leases whose outcomes are on their way, alone.
        self.telling: set[str] = set()
        #: From when on they are told alone.
        self.due = 0.0
        self.news = asyncio.Event()
        #: Some versions of Python lose a cancellation that comes at the wrong moment.
        self.is_over = False

    @property
    def leases(self) -> list[str]:
        """They are held until a node has their outcomes."""
        return [*self.telling, *(outcome.lease for outcome in (*self.alone, *self.untold))]

    def add(self, outcome: Outcome) -> None:
        self.untold.append(outcome)
        if self.due < math.inf:
            self.news.set()

    def wait_for(self, request: float) -> None:
        """A request for work has gone at this time; infinity: it was answered."""
        self.due = request + _QUICK
        if self.untold:
            self.news.set()

    def refused(self, outcomes: list[Outcome], error: apus.Refused) -> None:
        """The task has to end all the same."""
        log.error("outcomes were refused: %s", error)
        if len(outcomes) == 1:
            outcomes = [] if outcomes[0].is_refusal else [outcomes[0].refused(error)]
        self.alone.extend(outcomes)
        self.news.set()

    def put_back(self, outcomes: collections.abc.Iterable[Outcome]) -> None:
        """They did not get there."""
        self.untold.extendleft(reversed(list(outcomes)))

    def take(self) -> list[Outcome]:
        """As many as one request may bring."""
        taken: list[Outcome] = []
        size = 0
        while self.untold and len(taken) < MAX_BATCH_OUTCOMES:
            size += len(self.untold[0].end)
            if taken and size > MAX_BATCH_BYTES:
                break
            taken.append(self.untold.popleft())
        return taken

    def judge(self, outcomes: list[Outcome], verdicts: list[dict[str, typing.Any]]) -> None:
        """What no node could take is told again."""
        self.untold.extend(outcome for outcome, verdict in zip(outcomes, verdicts) if verdict["error"])

    async def report(self) -> None:
        """Tells how attempts end while a request for work waits."""
        pause = 0.05
        while not self.is_over:
            await self.news.wait()
            self.news.clear()
            while not self.is_over and (self.alone or self.untold and self.due < math.inf):
                rest = self.due - time.monotonic()
                if rest > 0 and not self.alone:
                    await asyncio.sleep(rest)
                    continue
                if await self.tell([self.alone.popleft()] if self.alone else self.take()):
                    pause = 0.05
                else:
                    await asyncio.sleep(pause * random.uniform(0.5, 1))
                    pause = min(2, pause * 2)

    async def tell(self, outcomes: list[Outcome]) -> bool:
        """False: no node can take them now."""
        leases = {outcome.lease for outcome in outcomes}
        self.telling |= leases
        try:
            body = b"[" + b",".join(outcome.text for outcome in outcomes) + b"]"
            verdicts = await self.link.post("/api/leases/outcomes", body, 30, read_verdicts)
            self.judge(outcomes, verdicts)
            return not any(verdict["error"] for verdict in verdicts)
        except apus.Unavailable as error:
            log.warning("an outcome could not be told: %s", error)
            self.put_back(outcomes)
            return False
        except apus.Refused as error:
            self.refused(outcomes, error)
            return True
        except asyncio.CancelledError:
            self.put_back(outcomes)
            raise
        finally:
            self.telling -= leases

    async def finish(self) -> None:
        """Returns once all is told."""
        while self.leases:
            self.due = 0
            self.news.set()
            await asyncio.sleep(0.01)

    async def leave(self, farewell: bytes) -> None:
        """The last words: how attempts have ended, and that nobody need wait for this worker. The old connection may be one that nobody answers."""
        self.link = Link(self.nodes)
        # Each node is asked once.
        tries = len(self.nodes.addresses)
        while tries and (outcomes := self.take()):
            tries -= not await self.tell(outcomes)
        with contextlib.suppress(apus.Refused, apus.Unavailable):
            await self.link.post("/api/leases", farewell, 5, Answer.read)
