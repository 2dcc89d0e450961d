"""A worker's dedicated connection to the current node, on an event loop."""

from __future__ import annotations

import contextlib
import typing

from apus.aliases import A
from apus.errors import Unavailable
from apus.transport.http import build_request
from apus.transport.nodes import NodeList
from apus.transport.streams import AsyncConnection
from apus.transport.timeouts import AttemptDeadline

_CONNECT_SECONDS = 10


class Abandoned(Exception):
    """The caller no longer wants the response."""


class Link:
    """Sends one request at a time to the current node. After a failure, the next request goes to the next node."""

    def __init__(self, nodes: NodeList, headers: dict[str, str] | None = None) -> None:
        self.nodes = nodes
        self.headers = headers
        self._connection: AsyncConnection | None = None
        self._is_abandoned = False

    def set_headers(self, headers: dict[str, str]) -> None:
        """Replaces the headers of all later requests."""
        self.headers = headers

    async def post(self, path: str, body: bytes, timeout: float, read: typing.Callable[[str], A], headers: dict[str, str] | None = None) -> A:
        """Raises `Refused` if the request is wrong, and `Unavailable` if another node or a later retry may succeed.

        `read` parses the response body, and raises `ValueError` if the body cannot be from a node.
        """
        node = self.nodes.current
        address = self.nodes.addresses[node]
        self._is_abandoned = False
        try:
            connection = self._connection
            if not connection or not connection.is_open or connection.address is not address:
                self.close()
                connection = self._connection = await AsyncConnection.open(address, AttemptDeadline(min(timeout, _CONNECT_SECONDS)))
            if self._is_abandoned:
                raise Abandoned
            request = build_request(address, "POST", path, body, (self.headers or {}) | (headers or {}))
            status, retry_after, text, *_ = await connection.request("POST", request, AttemptDeadline(timeout))
        except OSError as error:
            raise self.nodes.connection_failed(node, error) from None
        if status < 300:
            with contextlib.suppress(ValueError, LookupError, TypeError, RecursionError):
                return read(text.decode())
        self.nodes.read(node, status, retry_after, text, None)
        self.nodes.fail(node)
        raise Unavailable(f"{address.name}: unexpected response {text[:200]!r}")

    def abandon(self) -> None:
        """Makes the `post` in progress raise `Abandoned`: at once, or as soon as it has connected."""
        self._is_abandoned = True
        if self._connection:
            self._connection.interrupt(Abandoned())

    def close(self) -> None:
        if self._connection:
            self._connection.close()
            self._connection = None
