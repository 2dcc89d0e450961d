"""Sends a worker's lease requests, and ends a waiting one without losing the tasks that it may be granted."""

from __future__ import annotations

import asyncio
import contextlib

from apus.errors import Refused, Unavailable
from apus.transport.link import Link
from apus.transport.nodes import NodeList
from apus.worker.responses import LeaseResponse

#: The request that ends a poll may overtake that poll, so it is repeated.
_END_INTERVAL_SECONDS = 0.25
_END_TIMEOUT_SECONDS = 1
#: A poll that is still waiting after this long is abandoned, because its node is probably unreachable.
_ABANDON_AFTER_SECONDS = 3


class Poller:
    """Sends one lease request at a time.

    A response that is never read may carry leases, and the cluster cannot tell that their tasks did not start: an at-most-once task
    would fail. A request that may be granted tasks is therefore not abandoned. Instead, a second request makes the node respond to it.
    """

    def __init__(self, nodes: NodeList, headers: dict[str, str]) -> None:
        self.link = Link(nodes, headers)
        #: Whether the waiting request may be granted tasks. False if no request is waiting.
        self.may_be_granted = False
        self.is_waiting = False
        self._second_link = Link(nodes)
        self._ending: asyncio.Task[None] | None = None
        self._deadline: asyncio.TimerHandle | None = None

    async def request(self, body: bytes, timeout: float, headers: dict[str, str] | None, *, may_be_granted: bool) -> LeaseResponse:
        """Raises like `Link.post`."""
        self.is_waiting, self.may_be_granted = True, may_be_granted
        try:
            return await self.link.post("/api/leases", body, timeout, LeaseResponse.parse, headers)
        finally:
            self.is_waiting = self.may_be_granted = False
            if self._ending and self._deadline:
                self._ending.cancel()
                self._deadline.cancel()
                self._ending = self._deadline = None

    def end_request(self, body: bytes) -> None:
        """Makes the waiting request, if any, return or raise `Abandoned` soon. `body` is a lease request that changes nothing."""
        if not self.may_be_granted or not self.link.has_sent:
            self.link.abandon()
        elif not self._ending:
            self._ending = asyncio.create_task(self._send_until_cancelled(body))
            self._deadline = asyncio.get_running_loop().call_later(_ABANDON_AFTER_SECONDS, self.link.abandon)

    async def _send_until_cancelled(self, body: bytes) -> None:
        ending = self._ending
        # Some Python versions lose a cancellation that coincides with a timeout.
        while self._ending is ending:
            # If these requests keep failing, the deadline ends the poll.
            with contextlib.suppress(Refused, Unavailable):
                await self._second_link.post("/api/leases", body, _END_TIMEOUT_SECONDS, LeaseResponse.parse, self.link.headers, node=self.link.node)
            await asyncio.sleep(_END_INTERVAL_SECONDS)

    def close(self) -> None:
        self.link.close()
        self._second_link.close()
