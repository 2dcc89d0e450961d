"""Reports the outcomes of attempts until a node has acknowledged each of them."""

from __future__ import annotations

import asyncio
import collections
import math
import random
import time
import typing

from apus.errors import Refused, Unavailable
from apus.limits import MAX_BATCH_BYTES, MAX_BATCH_OUTCOMES
from apus.logs import log
from apus.transport.link import Link
from apus.transport.nodes import NodeList
from apus.worker.outcomes import Outcome
from apus.worker.responses import parse_verdicts

#: A lease request without a response after this long is waiting for tasks, so outcomes cannot wait for the next one.
_PIGGYBACK_SECONDS = 0.005


class Backoff:
    def __init__(self) -> None:
        self.reset()

    def reset(self) -> None:
        self.seconds = 0.05

    def next_delay(self) -> float:
        delay, self.seconds = self.seconds * random.uniform(0.5, 1), min(2, self.seconds * 2)
        return delay


class Reporter:
    """Most outcomes go with the next lease request. While a lease request is waiting, they are sent on a second connection."""

    def __init__(self, nodes: NodeList, on_verdicts: typing.Callable[[], None]) -> None:
        self.link = Link(nodes)
        self.on_verdicts = on_verdicts
        self.queued: collections.deque[Outcome] = collections.deque()
        #: From a rejected batch. They are sent one by one, to find the outcome that caused the rejection.
        self.suspects: collections.deque[Outcome] = collections.deque()
        self.in_flight: dict[str, Outcome] = {}
        #: From when on queued outcomes use the second connection.
        self.send_at = 0.0
        self._is_send_requested = False
        self.wakeup = asyncio.Event()
        #: Some Python versions lose a cancellation that coincides with a timeout, so loops also check this.
        self.is_closed = False

    @property
    def outcomes(self) -> tuple[Outcome, ...]:
        return (*self.in_flight.values(), *self.suspects, *self.queued)

    @property
    def leases(self) -> list[str]:
        """They stay held until their outcomes are acknowledged."""
        return [outcome.lease for outcome in self.outcomes if outcome.is_listed]

    @property
    def is_idle(self) -> bool:
        return not (self.in_flight or self.suspects or self.queued)

    def add(self, outcome: Outcome) -> None:
        self.queued.append(outcome)
        if self.send_at < math.inf and len(self.queued) == 1:
            self.wakeup.set()

    def hold(self, request_time: float) -> None:
        """Holds outcomes back for a moment after a lease request was sent. Infinity: the next request is imminent."""
        self.send_at = request_time + _PIGGYBACK_SECONDS
        if self.queued:
            self.wakeup.set()

    def send_queued(self) -> None:
        """Sends the queued outcomes on the second connection, although later ones are held."""
        self._is_send_requested = True
        self.wakeup.set()

    def take_batch(self) -> list[Outcome]:
        self._is_send_requested = False
        batch: list[Outcome] = []
        size = 0
        while self.queued and len(batch) < MAX_BATCH_OUTCOMES:
            size += len(self.queued[0].member)
            if batch and size > MAX_BATCH_BYTES:
                break
            batch.append(self.queued.popleft())
        return batch

    def requeue(self, batch: list[Outcome]) -> None:
        self.queued.extendleft(reversed(batch))

    def handle_verdicts(self, batch: list[Outcome], verdicts: list[dict[str, typing.Any]]) -> bool:
        """Queues again what no node could record. Returns whether all was acknowledged."""
        unrecorded = []
        for outcome, verdict in zip(batch, verdicts):
            if verdict["error"]:
                unrecorded.append(outcome)
            elif outcome.on_task_failure and verdict.get("status") == "failed":
                outcome.on_task_failure()
        unrecorded += batch[len(verdicts) :]
        self.queued.extend(unrecorded)
        return not unrecorded

    def handle_rejection(self, batch: list[Outcome], error: Refused) -> None:
        if error.status == 422 and "/started" in f"{error}" and any(outcome.has_started_field for outcome in batch):
            self.requeue([outcome.without_started_field() for outcome in batch])
            return self.wakeup.set()
        if error.status == 422 and "/logs" in f"{error}" and any(outcome.has_logs for outcome in batch):
            self.requeue([outcome.without_logs() for outcome in batch])
            return self.wakeup.set()
        log.error("the cluster rejected task results: %s", error)
        if len(batch) == 1:
            batch = [] if batch[0].is_replacement else [batch[0].replacement(error)]
        self.suspects.extend(batch)
        self.wakeup.set()

    async def run(self) -> None:
        backoff = Backoff()
        while not self.is_closed:
            await self.wakeup.wait()
            self.wakeup.clear()
            while not self.is_closed and (self.suspects or self.queued and (self.send_at < math.inf or self._is_send_requested)):
                if (delay := self.send_at - time.monotonic()) > 0 and not (self.suspects or self._is_send_requested):
                    self.wakeup.clear()
                    timer = asyncio.get_running_loop().call_later(delay, self.wakeup.set)
                    await self.wakeup.wait()
                    timer.cancel()
                elif await self.send_next():
                    backoff.reset()
                else:
                    await asyncio.sleep(backoff.next_delay())

    async def send_next(self) -> bool:
        """Sends one request. Returns False if its outcomes must be sent again later."""
        batch = [self.suspects.popleft()] if self.suspects else self.take_batch()
        self.in_flight = {outcome.lease: outcome for outcome in batch}
        try:
            body = b"[" + b",".join(outcome.text for outcome in batch) + b"]"
            return self.handle_verdicts(batch, await self.link.post("/api/leases/outcomes", body, 30, parse_verdicts))
        except Unavailable as error:
            log.warning("cannot report task results; will retry: %s", error)
            self.requeue(batch)
            return False
        except Refused as error:
            self.handle_rejection(batch, error)
            return True
        except asyncio.CancelledError:
            self.requeue(batch)
            raise
        finally:
            self.in_flight = {}
            self.on_verdicts()

    async def flush(self) -> None:
        """Waits until `run` has had every outcome acknowledged."""
        while not self.is_idle:
            self.send_at = 0
            self.wakeup.set()
            await asyncio.sleep(0.01)
