"""Sends requests over blocking sockets."""

from __future__ import annotations

import contextlib
import socket
import threading
import time
import typing

from apus.errors import Unavailable
from apus.forks import fork_guard
from apus.transport.http import Address, Response, ResponseParser, build_request, encode_body, tls_context
from apus.transport.nodes import NodeList, backoff_delays


class Connection:
    """To one node, for one thread."""

    def __init__(self, address: Address) -> None:
        self.address = address
        self.sock: socket.socket | None = None
        self.timeout: float | None = None
        self.is_cut = False

    def connect(self) -> socket.socket:
        failure = OSError("it has no address")
        for family, kind, protocol, _, address in socket.getaddrinfo(self.address.host, self.address.port, type=socket.SOCK_STREAM):
            with fork_guard.lock:
                self.sock = socket.socket(family, kind, protocol)
                fork_guard.sockets.add(self.sock)
            try:
                self.sock.settimeout(self.timeout)
                if self.is_cut:
                    raise ConnectionAbortedError("it is not wanted any more")
                self.sock.connect(address)
                self.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                if self.address.is_secure:
                    with fork_guard.lock:
                        secure = self.sock = tls_context().wrap_socket(self.sock, server_hostname=self.address.host, do_handshake_on_connect=False)
                        fork_guard.sockets.add(secure)
                    secure.do_handshake()
                return self.sock
            except OSError as error:
                self.close()
                failure = error
        raise failure

    def request(self, method: str, request: bytes) -> Response:
        opened = self.sock or self.connect()
        opened.sendall(request)
        reader = ResponseParser(method)
        while (answer := reader.take(opened.recv(1 << 16))) is None:
            pass
        if answer.is_last:
            self.close()
        return answer

    def close(self) -> None:
        opened, self.sock = self.sock, None
        if opened:
            opened.close()

    def cut(self) -> None:
        """Has whoever waits for it go on at once. From any thread, and from signal handlers."""
        self.is_cut = True
        if opened := self.sock:
            with contextlib.suppress(OSError):
                # One with TLS would forget its keys while another thread still reads.
                socket.socket.shutdown(opened, socket.SHUT_RDWR)


class Transport(NodeList):
    """Connections to whichever node answers, one for each thread."""

    def _reset(self) -> None:
        super()._reset()
        self.local = threading.local()

    def connection(self, timeout: float) -> Connection:
        fork_guard.check()
        address = self.addresses[self.current]
        held: Connection | None = getattr(self.local, "held", None)
        if held is None or held.address != address:
            self.drop()
            held = self.local.held = Connection(address)
        if held.sock and held.timeout != timeout:
            held.sock.settimeout(timeout)
        held.timeout = timeout
        return held

    def drop(self) -> None:
        held: Connection | None = getattr(self.local, "held", None)
        if held:
            held.close()
        self.local.held = None

    def fail(self, failed: int) -> None:
        self.drop()
        super().fail(failed)

    def request_once(
        self, method: str, path: str, body: bytes | None, timeout: float, *, required: dict[str, type] | None = None,
        headers: dict[str, str] | None = None,
    ) -> typing.Any:
        """Asks one node. `read` has what it raises."""
        node = self.current
        address = self.addresses[node]
        try:
            answer = self.connection(timeout).request(method, build_request(address, method, path, body, headers))
        except OSError as error:
            self.fail(node)
            raise Unavailable(f"{address.name}: {error or type(error).__name__}") from error
        except BaseException:
            # Nobody may get the answer that is still to come.
            self.drop()
            raise
        return self.read(node, answer.status, answer.retry_after, answer.body, required)

    def request(
        self, method: str, path: str, body: typing.Any = None, *, timeout: float = 30, wait: float = 0, required: dict[str, type] | None = None,
        headers: dict[str, str] | None = None,
    ) -> typing.Any:
        """Asks one node after the other until one answers, or `timeout` is over."""
        data = encode_body(body)
        deadline = time.monotonic() + timeout
        pauses = backoff_delays(deadline)
        while True:
            try:
                return self.request_once(method, path, data, max(1, min(10, deadline - time.monotonic())) + wait, required=required, headers=headers)
            except Unavailable:
                if (pause := next(pauses, None)) is None:
                    raise
            self.sleep(pause)

    @staticmethod
    def sleep(seconds: float) -> None:
        time.sleep(seconds)
