"""A worker's dedicated connection to the current node, on an event loop."""

from __future__ import annotations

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
    """Sends one request at a time to the current node. After a failure, the next request goes to the next node.

    A node takes a closed connection as a sign that the worker has died. The connection to the previous node therefore stays open
    until another node has responded.
    """

    def __init__(self, nodes: NodeList, headers: dict[str, str] | None = None) -> None:
        self.nodes = nodes
        self.headers = headers
        #: The node of the latest request.
        self.node = nodes.current
        #: Whether the latest request has left this process.
        self.has_sent = False
        #: By node.
        self._connections: dict[int, AsyncConnection] = {}
        self._is_abandoned = False

    def set_headers(self, headers: dict[str, str]) -> None:
        """Replaces the headers of all later requests."""
        self.headers = headers

    async def post(
        self,
        path: str,
        body: bytes,
        timeout: float,
        read: typing.Callable[[str], A],
        headers: dict[str, str] | None = None,
        *,
        node: int | None = None,
    ) -> A:
        """Raises `Refused` if the request is wrong, and `Unavailable` if another node or a later retry may succeed.

        `read` parses the response body, and raises `ValueError` if the body cannot be from a node. `node` replaces the current node.
        """
        node = self.node = self.nodes.current if node is None else node
        address = self.nodes.addresses[node]
        self._is_abandoned = self.has_sent = False
        try:
            connection = self._connections.get(node)
            if not connection or not connection.is_open:
                if connection:
                    connection.close()
                connection = self._connections[node] = await AsyncConnection.open(address, AttemptDeadline(min(timeout, _CONNECT_SECONDS)))
            if self._is_abandoned:
                raise Abandoned
            request = build_request(address, "POST", path, body, (self.headers or {}) | (headers or {}))
            self.has_sent = True
            status, retry_after, text, *_ = await connection.request("POST", request, AttemptDeadline(timeout))
        except OSError as error:
            raise self.nodes.connection_failed(node, error) from None
        if status < 300:
            if len(self._connections) > 1:
                for other in self._connections.keys() - {node}:
                    self._connections.pop(other).close()
            try:
                return read(text.decode())
            except (ValueError, LookupError, TypeError, RecursionError):
                pass
        self.nodes.read(node, status, retry_after, text, None)
        self.nodes.fail(node)
        raise Unavailable(f"{address.name}: unexpected response {text[:200]!r}")

    def abandon(self) -> None:
        """Makes the `post` in progress raise `Abandoned`: at once, or as soon as it has connected."""
        self._is_abandoned = True
        if connection := self._connections.get(self.node):
            connection.interrupt(Abandoned())

    def close(self) -> None:
        while self._connections:
            self._connections.popitem()[1].close()
