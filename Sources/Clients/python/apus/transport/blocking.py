"""Sends requests over blocking sockets."""

from __future__ import annotations

import concurrent.futures
import contextlib
import socket
import threading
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
from apus.transport.nodes import RetryingTransport, run_blocking
from apus.transport.pool import ConnectionPool
from apus.transport.timeouts import AttemptDeadline

_TIMEOUT_TOLERANCE_SECONDS = 0.005


def _resolve(address: Address, timeout: float) -> list[typing.Any]:
    """Looks a host name up in a thread, because `getaddrinfo` has no timeout."""
    with contextlib.suppress(socket.gaierror):
        return socket.getaddrinfo(address.host, address.port, type=socket.SOCK_STREAM, flags=socket.AI_NUMERICHOST)
    result: concurrent.futures.Future[list[typing.Any]] = concurrent.futures.Future()

    def look_up() -> None:
        try:
            result.set_result(socket.getaddrinfo(address.host, address.port, type=socket.SOCK_STREAM))
        except OSError as error:
            result.set_exception(error)

    thread = threading.Thread(target=look_up, name="apus-resolver", daemon=True)
    try:
        thread.start()
    except RuntimeError:
        # No thread can start while the interpreter shuts down, and `atexit` functions may still submit tasks.
        look_up()
    else:
        thread.join(timeout)
    if not result.done():
        raise TimeoutError("the DNS lookup timed out")
    return result.result()


class Connection:
    """A connection to one node. It connects on first use, and carries one request at a time."""

    def __init__(self, address: Address) -> None:
        self.address = address
        self.sock: socket.socket | None = None
        self.idle_since = 0.0

    @property
    def is_open(self) -> bool:
        return self.sock is not None

    def request(self, method: str, request: bytes, deadline: AttemptDeadline) -> Response:
        """Reconnects once if the server closed the connection while it was idle. Closes the connection on any exception."""
        try:
            response = None
            if self.sock:
                parser = ResponseParser(method)
                try:
                    response = self._exchange(self.sock, request, parser, deadline)
                except OSError as error:
                    if not is_stale(error, parser):
                        raise
            if not response or response.status == 408:
                self.close()
                response = self._exchange(self._connect(deadline), request, ResponseParser(method), deadline)
        except BaseException:
            # A later request must not read the response to this one.
            self.close()
            raise
        if response.is_last:
            self.close()
        self.idle_since = time.monotonic()
        return response

    def _connect(self, deadline: AttemptDeadline) -> socket.socket:
        sock = self._connect_tcp(self.address.proxy or self.address, deadline)
        if self.address.is_secure:
            if self.address.proxy:
                check_tunnel(self._exchange(sock, tunnel_request(self.address), ResponseParser("CONNECT"), deadline))
            with fork_guard.lock:
                sock = self.sock = tls_context().wrap_socket(sock, server_hostname=self.address.host, do_handshake_on_connect=False)
                fork_guard.sockets.add(sock)
            deadline.restart()
            sock.settimeout(deadline.remaining())
            sock.do_handshake()
        deadline.restart()
        return sock

    def _connect_tcp(self, peer: Address, deadline: AttemptDeadline) -> socket.socket:
        failure = OSError("the host name has no address")
        candidates = _resolve(peer, deadline.remaining())
        for index, (family, kind, protocol, _, socket_address) in enumerate(candidates):
            try:
                with fork_guard.lock:
                    sock = self.sock = socket.socket(family, kind, protocol)
                    fork_guard.sockets.add(sock)
                # An unreachable address must leave time for the others.
                sock.settimeout(deadline.remaining() / (len(candidates) - index))
                sock.connect(socket_address)
                sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                return sock
            except OSError as error:
                self.close()
                failure = error
        raise failure

    def _exchange(self, sock: socket.socket, request: bytes, parser: ResponseParser, deadline: AttemptDeadline) -> Response:
        sent = 0
        while True:
            try:
                # Changing the timeout is a system call, and consecutive requests usually need the same one.
                if abs((seconds := deadline.remaining()) - (sock.gettimeout() or 0)) > _TIMEOUT_TOLERANCE_SECONDS:
                    sock.settimeout(seconds)
                if sent < len(request):
                    sent += (count := sock.send(request[sent : sent + SOCKET_BYTES]))
                    deadline.extend(count)
                elif response := parser.take(data := sock.recv(SOCKET_BYTES)):
                    return response
                else:
                    deadline.extend(len(data))
            except TimeoutError:
                if not self._is_node_alive(deadline.probe_deadline()):
                    raise
                deadline.grant_extension()

    def _is_node_alive(self, deadline: AttemptDeadline | None) -> bool:
        with contextlib.suppress(OSError), contextlib.closing(Connection(self.address)) as probe:
            return deadline is not None and probe.request("GET", liveness_request(self.address), deadline).status == 200
        return False

    def close(self) -> None:
        sock, self.sock = self.sock, None
        if sock:
            sock.close()

    # Closing a client is optional, so dropping one must not cause a `ResourceWarning`.
    __del__ = close


class Transport(RetryingTransport):
    """Blocking requests with failover. All threads share one pool of connections."""

    def _reset(self) -> None:
        super()._reset()
        self.pool: ConnectionPool[Connection] = ConnectionPool()

    def request_once(
        self,
        method: str,
        path: str,
        body: bytes | None,
        timeout: float,
        *,
        required: dict[str, type] | None = None,
        headers: dict[str, str] | None = None,
    ) -> typing.Any:
        """Sends a request to the current node. See `AttemptDeadline` for `timeout`, and `read` for the exceptions."""
        fork_guard.check()
        node = self.current
        request = build_request(self.addresses[node], method, path, body, headers)
        connection = self.pool.take(self.addresses[node]) or Connection(self.addresses[node])
        try:
            response = connection.request(method, request, AttemptDeadline(timeout))
            return self.read_response(node, response, required)
        except OSError as error:
            raise self.connection_failed(node, error) from error
        except Unavailable:
            # Behind a load balancer, a new connection may reach another node.
            connection.close()
            raise
        finally:
            self.pool.release(connection, self.addresses[self.current])

    def request(self, method: str, path: str, body: typing.Any = None, **options: typing.Any) -> typing.Any:
        """See `request_with_retries`."""
        return run_blocking(self.request_with_retries(method, path, body, **options))

    @staticmethod
    def sleep(seconds: float) -> None:
        time.sleep(seconds)

    def close(self) -> None:
        """Closes the idle connections. A later request opens a new one."""
        fork_guard.check()
        self.pool.close()
