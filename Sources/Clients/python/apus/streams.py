"""A client for event loops."""

from __future__ import annotations

import asyncio
import collections.abc
import os
import time
import typing
import weakref

import apus


class AsyncClient(apus._Steps):
    """Submits tasks, and gets their results, on event loops. It has the functions of `Client`, which says more of each."""

    def __init__(self, *nodes: str, timeout: float = 30, token: str | None = None) -> None:
        super().__init__(_AsyncNodes(nodes, token), timeout)

    @classmethod
    def _over(cls, nodes: typing.Any) -> AsyncClient:
        made = cls.__new__(cls)
        apus._Steps.__init__(made, nodes)
        return made

    async def submit_in(self, cursor: typing.Any, /, task_type: str, payload: typing.Any = None, **options: typing.Any) -> str:
        return str(await apus._beside("outbox", "add_async")(cursor, {"task_type": task_type, "payload": payload} | apus._options(options)))

    async def backup(self, path: str | os.PathLike[str], **options: bool) -> dict[str, typing.Any]:
        """In a thread, since files make it wait."""
        return await asyncio.to_thread(self._in_thread().backup, path, **options)

    async def restore(self, path: str | os.PathLike[str], **options: bool) -> dict[str, typing.Any]:
        """In a thread, too."""
        return await asyncio.to_thread(self._in_thread().restore, path, **options)

    def _in_thread(self) -> apus.Client:
        client = apus.Client._over(self._nodes)
        client.timeout = self.timeout
        return client


async def _closing(idle: list[tuple[apus._Address, asyncio.StreamReader, asyncio.StreamWriter]]) -> collections.abc.AsyncIterator[None]:
    """Closes connections when their loop ends: it ends its generators then."""
    try:
        yield
    finally:
        for _, _, writer in idle:
            writer.close()


class _AsyncNodes(apus._Addresses):
    """The same on event loops, each of which has connections of its own. No thread waits for an answer."""

    def _renew(self) -> None:
        super()._renew()
        self.idle: weakref.WeakKeyDictionary[asyncio.AbstractEventLoop, tuple[typing.Any, typing.Any]] = weakref.WeakKeyDictionary()

    async def exchange(self, address: apus._Address, method: str, request: bytes) -> apus._Answer:
        loop = asyncio.get_running_loop()
        if loop not in self.idle:
            idle: list[tuple[apus._Address, asyncio.StreamReader, asyncio.StreamWriter]] = []
            self.idle[loop] = idle, _closing(idle)
            await anext(self.idle[loop][1])
        idle = self.idle[loop][0]
        held = next((held for held in idle if held[0] == address and not held[1].at_eof()), None)
        if held:
            idle.remove(held)
            _, reader, writer = held
        else:
            reader, writer = await asyncio.open_connection(address.host, address.port, ssl=apus._tls() if address.is_secure else None)
            opened = getattr(writer.get_extra_info("socket"), "_sock", None)
            if opened:
                apus._forks.sockets.add(opened)
        answer = None
        try:
            writer.write(request)
            reading = apus._Reader(method)
            while (answer := reading.take(await reader.read(1 << 16))) is None:
                pass
            return answer
        finally:
            if answer and not answer.is_last:
                idle.append((address, reader, writer))
            else:
                writer.close()

    async def once(
        self, method: str, path: str, body: bytes | None, timeout: float, *, wants: dict[str, type] | None = None,
        headers: dict[str, str] | None = None,
    ) -> typing.Any:
        apus._forks.notice()
        node = self.current
        address = self.addresses[node]
        request = apus._request(address, method, path, body, headers)
        try:
            answer = await asyncio.wait_for(self.exchange(address, method, request), timeout)
        except (OSError, asyncio.TimeoutError) as error:
            self.fail(node)
            raise apus.Unavailable(f"{address.name}: {f'{error}' or type(error).__name__}") from error
        return self.read(node, answer.status, answer.retry_after, answer.body, wants)

    async def ask(
        self, method: str, path: str, body: typing.Any = None, *, timeout: float = 30, wait: float = 0, wants: dict[str, type] | None = None,
        headers: dict[str, str] | None = None,
    ) -> typing.Any:
        data = apus._body(body)
        deadline = time.monotonic() + timeout
        pauses = apus._pauses(deadline)
        while True:
            try:
                return await self.once(method, path, data, max(1, min(10, deadline - time.monotonic())) + wait, wants=wants, headers=headers)
            except apus.Unavailable:
                if (pause := next(pauses, None)) is None:
                    raise
            await self.rest(pause)

    @staticmethod
    async def rest(seconds: float) -> None:
        await asyncio.sleep(seconds)
