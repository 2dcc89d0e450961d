"""Sends requests from an event loop."""

from __future__ import annotations

import asyncio
import collections
import collections.abc
import time
import typing
import weakref

from apus.errors import Unavailable
from apus.forks import fork_guard
from apus.transport.http import Address, Response, ResponseParser, build_request, encode_body, tls_context
from apus.transport.nodes import NodeList, backoff_delays


async def _closing(idle: list[tuple[Address, asyncio.StreamReader, asyncio.StreamWriter]]) -> collections.abc.AsyncIterator[None]:
    """Closes connections when their loop ends: it ends its generators then."""
    try:
        yield
    finally:
        for _, _, writer in idle:
            writer.close()


class AsyncTransport(NodeList):
    """The same on event loops, each of which has connections of its own. No thread waits for an answer."""

    def _reset(self) -> None:
        super()._reset()
        self.idle: weakref.WeakKeyDictionary[asyncio.AbstractEventLoop, tuple[typing.Any, typing.Any]] = weakref.WeakKeyDictionary()

    async def exchange(self, address: Address, method: str, request: bytes) -> Response:
        loop = asyncio.get_running_loop()
        if loop not in self.idle:
            idle: list[tuple[Address, asyncio.StreamReader, asyncio.StreamWriter]] = []
            self.idle[loop] = idle, _closing(idle)
            await anext(self.idle[loop][1])
        idle = self.idle[loop][0]
        held = next((held for held in idle if held[0] == address and not held[1].at_eof()), None)
        if held:
            idle.remove(held)
            _, reader, writer = held
        else:
            reader, writer = await asyncio.open_connection(address.host, address.port, ssl=tls_context() if address.is_secure else None)
            opened = getattr(writer.get_extra_info("socket"), "_sock", None)
            if opened:
                fork_guard.sockets.add(opened)
        answer = None
        try:
            writer.write(request)
            reading = ResponseParser(method)
            while (answer := reading.take(await reader.read(1 << 16))) is None:
                pass
            return answer
        finally:
            if answer and not answer.is_last:
                idle.append((address, reader, writer))
            else:
                writer.close()

    async def request_once(
        self, method: str, path: str, body: bytes | None, timeout: float, *, required: dict[str, type] | None = None,
        headers: dict[str, str] | None = None,
    ) -> typing.Any:
        fork_guard.check()
        node = self.current
        address = self.addresses[node]
        request = build_request(address, method, path, body, headers)
        try:
            answer = await asyncio.wait_for(self.exchange(address, method, request), timeout)
        except (OSError, asyncio.TimeoutError) as error:
            self.fail(node)
            raise Unavailable(f"{address.name}: {f'{error}' or type(error).__name__}") from error
        return self.read(node, answer.status, answer.retry_after, answer.body, required)

    async def request(
        self, method: str, path: str, body: typing.Any = None, *, timeout: float = 30, wait: float = 0, required: dict[str, type] | None = None,
        headers: dict[str, str] | None = None,
    ) -> typing.Any:
        data = encode_body(body)
        deadline = time.monotonic() + timeout
        pauses = backoff_delays(deadline)
        while True:
            try:
                return await self.request_once(
                    method, path, data, max(1, min(10, deadline - time.monotonic())) + wait, required=required, headers=headers)
            except Unavailable:
                if (pause := next(pauses, None)) is None:
                    raise
            await self.sleep(pause)

    @staticmethod
    async def sleep(seconds: float) -> None:
        await asyncio.sleep(seconds)
