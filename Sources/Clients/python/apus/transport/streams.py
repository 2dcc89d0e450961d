"""Sends requests from an event loop."""

from __future__ import annotations

import asyncio
import collections
import collections.abc
import contextlib
import os
import socket
import time
import typing

from apus.errors import Unavailable
from apus.forks import fork_guard
from apus.transport.http import (
    SOCKET_BYTES,
    Address,
    Response,
    ResponseParser,
    build_request,
    check_tunnel,
    is_stale,
    liveness_request,
    tls_context,
    tunnel_request,
)
from apus.transport.nodes import RetryingTransport
from apus.transport.pool import ConnectionPool
from apus.transport.timeouts import AttemptDeadline


class AsyncConnection(asyncio.Protocol):
    """A connection to one node that carries one request at a time. It closes its socket as soon as the server closes the other end."""

    transport: asyncio.Transport

    def __init__(self, address: Address, deadline: AttemptDeadline) -> None:
        self.address = address
        self.deadline = deadline
        self.loop = asyncio.get_running_loop()
        self.is_open = False
        self.idle_since = 0.0
        self.sock: socket.socket | None = None
        self.parser = ResponseParser("POST")
        self.response: asyncio.Future[Response] | None = None
        #: The size of the write buffer at the last check of the deadline.
        self.unsent_bytes = 0
        #: Consecutive requests share a timer, which is cheaper than one for each.
        self.timer: asyncio.TimerHandle | None = None
        self.probe: asyncio.Task[None] | None = None

    @classmethod
    async def open(cls, address: Address, deadline: AttemptDeadline) -> AsyncConnection:
        connection = cls(address, deadline)
        if address.is_secure:
            # Loading the certificate authorities for the first time must not count as silence of the node.
            tls_context()
            deadline.restart()
        try:
            timeout = deadline.remaining()
            await asyncio.wait_for(connection._connect(), timeout)
        except BaseException as error:
            connection.close()
            if isinstance(error, asyncio.TimeoutError):
                raise TimeoutError("timed out") from None
            raise
        deadline.restart()
        return connection

    async def _connect(self) -> None:
        address, proxy = self.address, self.address.proxy
        peer = proxy or address
        await self.loop.create_connection(lambda: self, peer.host, peer.port, ssl=tls_context() if peer.is_secure else None)
        if proxy and address.is_secure:
            check_tunnel(await self.request("CONNECT", tunnel_request(address), self.deadline))
            secure = await self.loop.start_tls(self.transport, self, tls_context(), server_hostname=address.host)
            self.transport = typing.cast(asyncio.Transport, secure)

    async def request(self, method: str, request: bytes, deadline: AttemptDeadline) -> Response:
        """Closes the connection on any exception, including cancellation."""
        self.parser, self.deadline = ResponseParser(method), deadline
        try:
            if not self.is_open:
                raise ConnectionResetError("the server closed the connection")
            self._check_deadline_in(deadline.remaining())
            self.response = self.loop.create_future()
            self.transport.write(request)
            self.unsent_bytes = len(request)
            response = await self.response
        except BaseException:
            # A later request must not read the response to this one.
            self.close()
            raise
        finally:
            self.response = None
            if self.probe:
                self.probe.cancel()
                self.probe = None
        if response.is_last:
            self.close()
        self.idle_since = time.monotonic()
        return response

    def _check_deadline_in(self, seconds: float) -> None:
        when = self.loop.time() + seconds
        if self.timer and self.timer.when() <= when:
            return
        if self.timer:
            self.timer.cancel()
        self.timer = self.loop.call_at(when, self._check_deadline)

    def _check_deadline(self) -> None:
        self.timer = None
        if not self.response or self.response.done():
            return
        # The event loop does not report the progress of a write. An empty buffer is no progress: the kernel may hold all of it.
        if unsent_bytes := self.transport.get_write_buffer_size():
            self.deadline.extend(max(0, self.unsent_bytes - unsent_bytes))
            self.unsent_bytes = unsent_bytes
        try:
            self._check_deadline_in(self.deadline.remaining())
        except TimeoutError as error:
            if deadline := self.deadline.probe_deadline():
                self.probe = self.loop.create_task(self._extend_if_alive(deadline))
            else:
                self.interrupt(error)

    async def _extend_if_alive(self, deadline: AttemptDeadline) -> None:
        with contextlib.suppress(OSError), contextlib.closing(await AsyncConnection.open(self.address, deadline)) as probe:
            if (await probe.request("GET", liveness_request(self.address), deadline)).status == 200:
                self.deadline.grant_extension()
        self.deadline.extension = 0
        self._check_deadline()

    def interrupt(self, error: Exception) -> None:
        """Makes the request in progress, if any, raise `error`."""
        if self.response and not self.response.done():
            self.response.set_exception(error)

    def close(self) -> None:
        was_open, self.is_open = self.is_open, False
        if self.timer:
            self.timer.cancel()
            self.timer = None
        if was_open and not self.loop.is_closed():
            # Unlike `close`, this does not wait for a silent server to read the write buffer or to end the TLS session.
            self.transport.abort()
        elif was_open and self.sock:
            self.sock.close()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        # The transports of asyncio read 256 KiB at a time. Other event loops do not have this attribute.
        if hasattr(transport, "max_size"):
            transport.max_size = SOCKET_BYTES
        self.transport = typing.cast(asyncio.Transport, transport)
        self.is_open = True
        self.sock = getattr(transport.get_extra_info("socket"), "_sock", None)
        if self.sock:
            fork_guard.sockets.add(self.sock)

    def connection_lost(self, error: Exception | None) -> None:
        self.is_open = False
        self.interrupt(error or ConnectionResetError("the server closed the connection"))

    def eof_received(self) -> None:
        self.data_received(b"")
        self.close()

    def data_received(self, data: bytes) -> None:
        if not self.response or self.response.done():
            return self.close()
        self.deadline.extend(len(data))
        try:
            if response := self.parser.take(data):
                self.response.set_result(response)
        except ConnectionError as error:
            self.interrupt(error)


async def _close_with_loop(pool: ConnectionPool[AsyncConnection]) -> collections.abc.AsyncIterator[None]:
    """Closes the pool when its loop shuts down or its client is dropped. A loop has no hook for either, but it finalizes generators."""
    process = os.getpid()
    try:
        yield
    finally:
        # A forked child shares its parent's selector, and must not unregister sockets from it.
        if process == os.getpid():
            pool.close()


class AsyncTransport(RetryingTransport):
    """Async requests with failover. Each event loop has its own pool of connections."""

    request = RetryingTransport.request_with_retries

    def _reset(self) -> None:
        super()._reset()
        self.pools: dict[asyncio.AbstractEventLoop, tuple[ConnectionPool[AsyncConnection], collections.abc.AsyncIterator[None]]] = {}

    async def _pool(self) -> ConnectionPool[AsyncConnection]:
        fork_guard.check()
        loop = asyncio.get_running_loop()
        if loop not in self.pools:
            # Weak keys would not free closed loops, because connections and generators refer to their loop.
            for other in list(self.pools):
                if other.is_closed() and (entry := self.pools.pop(other, None)):
                    entry[0].close()
            pool: ConnectionPool[AsyncConnection] = ConnectionPool()
            self.pools[loop] = pool, _close_with_loop(pool)
            await anext(self.pools[loop][1])
        return self.pools[loop][0]

    async def request_once(
        self,
        method: str,
        path: str,
        body: bytes | None,
        timeout: float,
        *,
        required: dict[str, type] | None = None,
        headers: dict[str, str] | None = None,
    ) -> typing.Any:
        """See `Transport.request_once`."""
        pool, node = await self._pool(), self.current
        address, deadline = self.addresses[node], AttemptDeadline(timeout)
        request = build_request(address, method, path, body, headers)
        connection, response = pool.take(address), None
        try:
            if connection:
                try:
                    response = await connection.request(method, request, deadline)
                except OSError as error:
                    if not is_stale(error, connection.parser):
                        raise
            if not response or response.status == 408:
                if connection:
                    connection.close()
                connection = await AsyncConnection.open(address, deadline)
                response = await connection.request(method, request, deadline)
            return self.read_response(node, response, required)
        except OSError as error:
            raise self.connection_failed(node, error) from error
        except Unavailable:
            # Behind a load balancer, a new connection may reach another node.
            if connection:
                connection.close()
            raise
        finally:
            if connection:
                pool.release(connection, self.addresses[self.current])

    @staticmethod
    async def sleep(seconds: float) -> None:
        await asyncio.sleep(seconds)

    async def close(self) -> None:
        """Closes the idle connections of the running loop. A later request opens a new one."""
        (await self._pool()).close()
        # The loop closes the sockets in its next iteration, or in the one after that with TLS.
        for _ in range(2):
            await asyncio.sleep(0)
