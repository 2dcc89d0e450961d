"""Redirects the requests of this process to the in-memory cluster."""

from __future__ import annotations

import collections.abc
import os
import threading
import time
import typing
import unittest.mock

from apus import batches, operations, workflows
from apus.transport import blocking, nodes, streams

#: Both take the method, path, body and headers, and return the status and body.
Responder = collections.abc.Callable[[str, str, "bytes | None", dict[str, str]], tuple[int, bytes]]
AsyncResponder = collections.abc.Callable[[str, str, "bytes | None", dict[str, str]], collections.abc.Awaitable[tuple[int, bytes]]]
URL = "http://memory.invalid"


class _Clock:
    """Replaces `time` in the clients. A wait returns immediately and moves this clock, but only for the thread that waits."""

    def __init__(self) -> None:
        self._waited = threading.local()

    def __getattr__(self, name: str) -> typing.Any:
        return getattr(time, name)

    def wait(self, seconds: float) -> None:
        self._waited.seconds = getattr(self._waited, "seconds", 0) + seconds

    def monotonic(self) -> float:
        return time.monotonic() + float(getattr(self._waited, "seconds", 0))


class Transport:
    """Patches the blocking and the async client, whatever their addresses, and sets APUS_URL if it is missing."""

    def __init__(self, respond: Responder, respond_async: AsyncResponder) -> None:
        clock = _Clock()
        once_there = blocking.Transport.request_once

        def is_of_worker(nodes: typing.Any, path: str) -> bool:
            """A worker that runs in this process keeps talking to its real node."""
            return path.startswith("/api/leases") and nodes.addresses[0].host not in URL

        def read(nodes: typing.Any, path: str, response: tuple[int, bytes], required: dict[str, type] | None) -> typing.Any:
            status, text = response
            _, _, wait = path.partition("?wait=")
            if wait and status < 300:
                # Nothing can change during the wait, so a polling client reaches its timeout without delay.
                clock.wait(float(wait))
            return nodes.read(nodes.current, status, "1" if status == 503 else None, text, required)

        def request_once(
            nodes: typing.Any,
            method: str,
            path: str,
            body: bytes | None,
            timeout: float,
            *,
            required: dict[str, type] | None = None,
            headers: dict[str, str] | None = None,
        ) -> typing.Any:
            if is_of_worker(nodes, path):
                return once_there(nodes, method, path, body, timeout, required=required, headers=headers)
            return read(nodes, path, respond(method, path, body, headers or {}), required)

        async def once_async(
            nodes: typing.Any,
            method: str,
            path: str,
            body: bytes | None,
            timeout: float,
            *,
            required: dict[str, type] | None = None,
            headers: dict[str, str] | None = None,
        ) -> typing.Any:
            return read(nodes, path, await respond_async(method, path, body, headers or {}), required)

        reason_there = operations.Operations._reason

        async def reason(steps: typing.Any, id: str) -> str:
            said = str(await reason_there(steps, id))
            is_scheduled = said.startswith(": Scheduled") or "Next retry" in said
            return f"{said} The test clock does not move by itself; call advance()." if is_scheduled else said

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
