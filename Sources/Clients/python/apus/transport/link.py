"""Questions to nodes from an event loop: one connection for each purpose, and the next node when one fails."""

from __future__ import annotations

import asyncio
import contextlib
import math
import typing

from apus.aliases import A
from apus.errors import Unavailable
from apus.forks import fork_guard
from apus.transport.http import Address, Response, ResponseParser, request_head, tls_context
from apus.transport.nodes import NodeList


class Abandoned(Exception):
    """The answer is not wanted any more."""


class _Exchange(asyncio.Protocol):
    """One connection, which has one question at a time."""

    def __init__(self) -> None:
        self.reader = ResponseParser("POST")
        self.answer: asyncio.Future[Response] | None = None
        self.is_closed = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = typing.cast(asyncio.Transport, transport)
        if opened := getattr(transport.get_extra_info("socket"), "_sock", None):
            fork_guard.sockets.add(opened)

    def connection_lost(self, error: Exception | None) -> None:
        self.is_closed = True
        if self.answer and not self.answer.done():
            self.answer.set_exception(error or ConnectionResetError("it has closed the connection"))

    def eof_received(self) -> None:
        self.is_closed = True
        self.data_received(b"")

    def data_received(self, data: bytes) -> None:
        if not self.answer or self.answer.done():
            # Nobody has asked for that.
            return self.transport.abort()
        try:
            answer = self.reader.take(data)
        except ConnectionError as error:
            return self.answer.set_exception(error)
        if answer:
            self.reader = ResponseParser("POST")
            self.is_closed = self.is_closed or answer.is_last
            self.answer.set_result(answer)


class Link:
    """One connection to the current node, for one purpose."""

    def __init__(self, nodes: NodeList, headers: dict[str, str] | None = None) -> None:
        self.nodes = nodes
        self.headers = headers
        self.exchange: _Exchange | None = None
        self.node = -1
        self.is_cut = False
        #: Of the last request, which the next one often has, too.
        self.head: tuple[Address | None, str, bytes] = None, "", b""
        #: When the answer has to be there. One timer looks after all of them.
        self.deadline = math.inf
        self.timer: asyncio.TimerHandle | None = None

    def set_headers(self, headers: dict[str, str]) -> None:
        """With each request from now on."""
        self.headers, self.head = headers, (None, "", b"")

    def look(self) -> None:
        loop = asyncio.get_running_loop()
        self.timer = None
        if loop.time() >= self.deadline and self.exchange:
            self.exchange.transport.abort()
        elif self.deadline < math.inf:
            self.timer = loop.call_later(1, self.look)

    def request(self, address: Address, path: str, body: bytes) -> bytes:
        if self.head[:2] != (address, path):
            self.head = address, path, request_head(address, "POST", path, {"Content-Type": "application/json"} | (self.headers or {}))
        return b"%s\r\nContent-Length: %d\r\n\r\n%s" % (self.head[2], len(body), body)

    async def post(self, path: str, body: bytes, timeout: float, read: typing.Callable[[str], A]) -> A:
        """Raises `Refused` if the request is wrong, `Unavailable` if another node, or a later time, may help.

        `read` makes something of the answer. It raises a `ValueError` if that is not what a node says.
        """
        node = self.nodes.current
        address = self.nodes.addresses[node]
        loop = asyncio.get_running_loop()
        self.is_cut = False
        try:
            exchange = self.exchange
            if exchange is None or exchange.is_closed or self.node != node:
                self.close()
                _, exchange = await asyncio.wait_for(loop.create_connection(
                    _Exchange, address.host, address.port, ssl=tls_context() if address.is_secure else None), min(timeout, 10))
                self.exchange, self.node = exchange, node
            if self.is_cut:
                raise Abandoned
            if exchange.is_closed:
                raise ConnectionResetError("it has closed the connection")
            answer = exchange.answer = loop.create_future()
            self.deadline = loop.time() + timeout
            self.timer = self.timer or loop.call_later(1, self.look)
            exchange.transport.write(self.request(address, path, body))
            status, retry_after, text, _ = await answer
        except (OSError, asyncio.TimeoutError) as error:
            self.close()
            self.nodes.fail(node)
            raise Unavailable(f"{address.name}: {f'{error}' or type(error).__name__}") from None
        except BaseException:
            # Nobody may get the answer that is still to come.
            self.close()
            raise
        finally:
            self.deadline = math.inf
        if status < 300:
            with contextlib.suppress(ValueError, LookupError, TypeError, RecursionError):
                return read(text.decode())
        self.nodes.read(node, status, retry_after, text, None)
        self.nodes.fail(node)
        raise Unavailable(f"{address.name} has given an answer that no node gives: {text[:200]!r}")

    def abandon(self) -> None:
        """Whoever waits for an answer goes on at once."""
        self.is_cut = True
        if self.exchange and self.exchange.answer and not self.exchange.answer.done():
            self.exchange.answer.set_exception(Abandoned())

    def close(self) -> None:
        if self.exchange:
            self.exchange.transport.abort()
            self.exchange = None
