"""Has the requests of this process answered in memory, where they would leave it."""

from __future__ import annotations

import asyncio
import collections.abc
import os
import threading
import time
import typing
import unittest.mock

from apus import batches, operations, workflows
from apus.transport import blocking, nodes, streams

Answer = collections.abc.Callable[[str, str, "bytes | None", str], tuple[int, bytes]]
URL = "http://memory.invalid"


class _Clock:
    """Stands in for `time` in the library: who waits for a cluster in memory has waited at once. Other threads see the real one."""

    def __init__(self) -> None:
        self._waited = threading.local()

    def __getattr__(self, name: str) -> typing.Any:
        return getattr(time, name)

    def wait(self, seconds: float) -> None:
        self._waited.seconds = getattr(self._waited, "seconds", 0) + seconds

    def monotonic(self) -> float:
        return time.monotonic() + float(getattr(self._waited, "seconds", 0))


class Transport:
    """Both kinds of clients, whatever nodes they were made for; and APUS_URL is there."""

    def __init__(self, answer: Answer) -> None:
        clock = _Clock()
        once_there = blocking.Transport.request_once

        def is_of_worker(nodes: typing.Any, path: str) -> bool:
            """One that is at work in this process has a real node."""
            return path.startswith("/api/leases") and nodes.addresses[0].host not in URL

        def read(nodes: typing.Any, path: str, answered: tuple[int, bytes], required: dict[str, type] | None) -> typing.Any:
            status, text = answered
            _, _, wait = path.partition("?wait=")
            if wait and status < 300:
                # Nothing more can happen meanwhile. A client that waits on finds at the next look that its time is over.
                clock.wait(float(wait))
            return nodes.read(nodes.current, status, "1" if status == 503 else None, text, required)

        def request_once(
            nodes: typing.Any, method: str, path: str, body: bytes | None, timeout: float, *, required: dict[str, type] | None = None,
            headers: dict[str, str] | None = None,
        ) -> typing.Any:
            if is_of_worker(nodes, path):
                return once_there(nodes, method, path, body, timeout, required=required, headers=headers)
            return read(nodes, path, answer(method, path, body, (headers or {}).get("Content-Type", "")), required)

        async def once_async(
            nodes: typing.Any, method: str, path: str, body: bytes | None, timeout: float, *, required: dict[str, type] | None = None,
            headers: dict[str, str] | None = None,
        ) -> typing.Any:
            request = method, path, body, (headers or {}).get("Content-Type", "")
            if threading.current_thread() is threading.main_thread():
                return read(nodes, path, answer(*request), required)
            # A function on the loop of all others must not hold it up while it waits for one of them.
            return read(nodes, path, await asyncio.to_thread(answer, *request), required)

        reason_there = operations.Operations._reason

        async def reason(steps: typing.Any, id: str) -> str:
            said = str(await reason_there(steps, id))
            return f"{said}. The time stands still: advance() moves it" if "run_at" in said else said

        async def rest_async(seconds: float) -> None:
            clock.wait(seconds)

        self._patches: list[typing.Any] = [
            *(unittest.mock.patch.object(module, "time", clock) for module in (operations, nodes, blocking, streams, batches, workflows)),
            unittest.mock.patch.object(operations.Operations, "_reason", reason),
            unittest.mock.patch.object(blocking.Transport, "request_once", request_once),
            unittest.mock.patch.object(blocking.Transport, "sleep", staticmethod(clock.wait)),
            unittest.mock.patch.object(streams.AsyncTransport, "request_once", once_async),
            unittest.mock.patch.object(streams.AsyncTransport, "sleep", staticmethod(rest_async)),
            unittest.mock.patch.dict(os.environ, {"APUS_URL": os.environ.get("APUS_URL") or URL}),
        ]

    def open(self) -> None:
        for patch in self._patches:
            patch.start()

    def close(self) -> None:
        for patch in reversed(self._patches):
            patch.stop()
