"""Limits how many tasks a worker runs beside one that may have crashed a worker, so that a task fails for a crash only if it ran alone."""

from __future__ import annotations

import asyncio
import json
import math
import typing

from apus.encoding import to_json
from apus.errors import Refused, Unavailable
from apus.transport.link import Link
from apus.transport.nodes import NodeList
from apus.worker.attempt import Attempt
from apus.worker.reporter import Backoff

_EXTEND_TIMEOUT_SECONDS = 5


class LimitedSession(typing.Protocol):
    """The part of `LeaseSession` that a `RunLimit` controls."""

    attempts: dict[str, Attempt]
    deferred: DeferredAttempts
    stuck_count: int

    @property
    def capacity(self) -> int: ...
    @property
    def unacknowledged_leases(self) -> list[str]: ...
    async def start_deferred(self, leases: list[str]) -> None: ...
    def handle_new_capacity(self) -> None: ...
    def handle_lost_capacity(self) -> None: ...


class DeferredAttempts:
    """The attempts of one session that have `max_running`, and that the cluster does not count as started.

    Each goes through these steps, even if there is room for it at once:

    1. A lease request reports it as unstarted. Otherwise it would be blamed if another task of its response crashed the worker at once.
    2. It waits until the `RunLimit` has room.
    3. Its lease is extended. From then on, the cluster is certain to count a crash against it.
    """

    def __init__(self, nodes: NodeList) -> None:
        #: By lease, in the order of their arrival.
        self.attempts: dict[str, Attempt] = {}
        self.unreported: set[str] = set()
        #: The leases for which step 3 has begun.
        self.extended: set[str] = set()
        self.link = Link(nodes)

    def add(self, attempt: Attempt) -> None:
        self.attempts[attempt.lease] = attempt
        self.unreported.add(attempt.lease)

    def remove(self, lease: str) -> Attempt:
        self.unreported.discard(lease)
        self.extended.discard(lease)
        return self.attempts.pop(lease)

    async def extend(self, lease: str, lease_seconds: float) -> bool:
        """Returns whether the attempt may start."""
        backoff, body = Backoff(), to_json({"lease_seconds": lease_seconds})
        while lease in self.attempts:
            self.extended.add(lease)
            try:
                await self.link.post(f"/api/leases/{lease}/extend", body, _EXTEND_TIMEOUT_SECONDS, json.loads)
            except Refused:
                return False
            except Unavailable:
                await asyncio.sleep(backoff.next_delay())
            else:
                return True
        return False


class RunLimit:
    """The smallest `max_running` of the leases that a worker holds. All its sessions share it, because a container is killed as a whole.

    Invariant: a deferred attempt is admitted only if the admitted attempts and the unacknowledged outcomes then fit into the limit. A crash
    would lose those outcomes, and be blamed on their tasks. Stuck functions do not count, because they may never end.
    """

    def __init__(self) -> None:
        self.sessions: list[LimitedSession] = []
        #: The `max_running` of each lease that has one, until its outcome is acknowledged. It is almost always empty.
        self.limits: dict[str, int] = {}
        self._changed = asyncio.Event()
        self._task: asyncio.Task[None] | None = None

    @property
    def room(self) -> float:
        """How many more tasks the worker may accept."""
        if not self.limits:
            return math.inf
        return min(self.limits.values()) - sum(len(each.attempts) - each.stuck_count + len(each.deferred.attempts) for each in self.sessions)

    def add(self, lease: str, max_running: int) -> None:
        self.limits[lease] = max_running
        self._task = self._task or asyncio.create_task(self._run())

    def handle_change(self) -> None:
        """Call it when an outcome is acknowledged, or a session has gained capacity."""
        if self.limits:
            self._changed.set()

    async def _run(self) -> None:
        while True:
            held = {lease for each in self.sessions for lease in (*each.deferred.attempts, *each.attempts, *each.unacknowledged_leases)}
            self.limits = {lease: limit for lease, limit in self.limits.items() if lease in held}
            for session in self.sessions:
                if self.room > 0:
                    session.handle_new_capacity()
                else:
                    session.handle_lost_capacity()
            self._changed.clear()
            if not self.limits:
                self._task = None
                return
            if not await self._admit_next():
                await self._changed.wait()

    async def _admit_next(self) -> bool:
        """Starts the attempts with the smallest limit first, so that the others can then run in parallel. Returns False if none can start."""
        limit = min(self.limits.values())
        free = limit - sum(len(each.attempts) - each.stuck_count + len(each.unacknowledged_leases) for each in self.sessions)
        candidates = [each for each in self.sessions if each.deferred.attempts and each.capacity > 0]
        if free <= 0 or not candidates or any(each.deferred.unreported for each in self.sessions):
            return False
        session = min(candidates, key=lambda each: min(map(self.limits.__getitem__, each.deferred.attempts)))
        leases = sorted(session.deferred.attempts, key=self.limits.__getitem__)[: min(free, session.capacity)]
        await session.start_deferred(leases)
        return True
