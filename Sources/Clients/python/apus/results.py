"""Reads the results of tasks that were submitted together with few requests."""

from __future__ import annotations

import asyncio
import itertools
import math
import time
import typing

from apus.codec import current_codec
from apus.errors import Unavailable
from apus.limits import MAX_RESULTS_PER_REQUEST
from apus.operations import Operations

#: The most results of one batch that are kept until their handles read them.
MAX_UNREAD_RESULTS = 100
_FIRST_REQUEST_IDS, _MIN_REQUEST_IDS = 16, 4
#: The most reads that do without a request for several results, after such requests have been of no use.
_MAX_SKIPPED_READS = 64
#: How long a request for several results may take. A read with less time left sends none.
_BULK_REQUEST_SECONDS = 1


class BatchResults:
    """Shared by the handles of one batch. The first read of a result also fetches the results of the following tasks, if they are complete.

    The number of requested IDs grows while all are found. If a request finds fewer than two, it has saved nothing, so a growing number
    of reads skip it: waiting for slow tasks one by one then costs about one request each. A result that is not found, for whatever
    reason, is requested through `Operations.result`, which waits and raises. A kept result cannot become outdated, because a completed
    task never runs again.

    It has no lock, which a fork or a signal handler could leave held. A result is taken with an atomic `pop`, and a race on any other
    attribute costs at most a request.
    """

    def __init__(self, ids: list[str]) -> None:
        self._ids = ids
        #: By position: whether a handle has read the result, or is requesting it on its own.
        self._is_taken = bytearray(len(ids))
        #: By position, and still encoded if there is a codec.
        self._unread: dict[int, typing.Any] = {}
        self._request_size = _FIRST_REQUEST_IDS
        self._reads_to_skip = 0
        self._backoff = 1
        self._is_fetching = False
        #: Done when the request in flight has ended, if that runs on an event loop.
        self._fetched: asyncio.Future[None] | None = None

    async def read(self, client: Operations, position: int, timeout: float | None, loop: asyncio.AbstractEventLoop | None) -> typing.Any:
        """Like `Operations.result`. `loop` is the running event loop, if `client` is async."""
        deadline = time.monotonic() + (math.inf if timeout is None else timeout)
        # Under `asyncio.gather`, all reads start before the first response arrives.
        while (fetched := self._fetched) and fetched.get_loop() is loop and self._may_fetch(position, deadline):
            await asyncio.wait([fetched], timeout=_BULK_REQUEST_SECONDS)
        if not self._is_fetching and self._may_fetch(position, deadline):
            if self._reads_to_skip > 0:
                self._reads_to_skip -= 1
            else:
                await self._fetch(client, position, loop)
        self._is_taken[position] = True
        try:
            result = self._unread.pop(position)
        except KeyError:
            pass
        else:
            return current_codec().decoded(result, "result")
        return await client.result(self._ids[position], max(0, deadline - time.monotonic()))

    def _may_fetch(self, position: int, deadline: float) -> bool:
        return self._is_missing(position) and deadline - time.monotonic() >= _BULK_REQUEST_SECONDS

    def _is_missing(self, position: int) -> bool:
        return not self._is_taken[position] and position not in self._unread

    async def _fetch(self, client: Operations, first: int, loop: asyncio.AbstractEventLoop | None) -> None:
        count = max(0, min(self._request_size, MAX_UNREAD_RESULTS - len(self._unread)))
        positions: dict[str, int] = {}
        for position in itertools.islice(filter(self._is_missing, range(first, len(self._ids))), count):
            # Calls with the same key share an ID, but their handles must not share a mutable result.
            positions.setdefault(self._ids[position], position)
        if len(positions) < 2:
            return
        fetched = loop.create_future() if loop else None
        self._is_fetching, self._fetched = True, fetched
        try:
            results = await client._completed_results(list(positions), _BULK_REQUEST_SECONDS)
        except Unavailable:
            # The requests for single results fail over, and report an outage.
            results, self._backoff = {}, _MAX_SKIPPED_READS
        finally:
            self._is_fetching, self._fetched = False, None
            if fetched:
                fetched.set_result(None)
        self._unread.update({position: results[id] for id, position in positions.items() if id in results and not self._is_taken[position]})
        self._adapt(len(positions), len(results))

    def _adapt(self, requested: int, found: int) -> None:
        self._request_size = min(max(_MIN_REQUEST_IDS, (4 if found == requested else 2) * found), MAX_RESULTS_PER_REQUEST)
        if found < 2:
            self._reads_to_skip, self._backoff = self._backoff, min(2 * self._backoff, _MAX_SKIPPED_READS)
        else:
            self._backoff = 1
