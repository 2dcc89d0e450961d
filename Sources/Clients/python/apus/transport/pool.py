"""Keeps idle connections for reuse."""

from __future__ import annotations

import collections
import contextlib
import time
import typing

from apus.transport.http import Address

MAX_IDLE_CONNECTIONS = 32
#: Nodes close a connection that has been idle for 75 s.
MAX_IDLE_SECONDS = 60


class _Poolable(typing.Protocol):
    address: Address
    #: When its last response arrived, by `time.monotonic()`.
    idle_since: float

    @property
    def is_open(self) -> bool: ...

    def close(self) -> None: ...


_Pooled = typing.TypeVar("_Pooled", bound=_Poolable)


class ConnectionPool(typing.Generic[_Pooled]):
    """Idle connections to the current node, oldest first. A connection that is in use belongs to its request, not to the pool.

    It needs no lock, because a connection is only used or closed after an atomic `pop`. That also makes it safe in signal handlers.
    """

    def __init__(self) -> None:
        self.idle: collections.deque[_Pooled] = collections.deque()

    def take(self, address: Address) -> _Pooled | None:
        try:
            while not self._is_usable(connection := self.idle.pop(), address):
                connection.close()
        except IndexError:
            return None
        return connection

    def release(self, connection: _Pooled, current: Address) -> None:
        """Keeps the connection if it is usable, and closes surplus, dead and expired connections, and those to other nodes."""
        if self._is_usable(connection, current):
            self.idle.append(connection)
            if len(self.idle) == 1:
                return
        else:
            connection.close()
        with contextlib.suppress(IndexError):
            while len(self.idle) > MAX_IDLE_CONNECTIONS or not self._is_usable(self.idle[0], current):
                self.idle.popleft().close()

    def close(self) -> None:
        with contextlib.suppress(IndexError):
            while True:
                self.idle.pop().close()

    @staticmethod
    def _is_usable(connection: _Pooled, address: Address) -> bool:
        return connection.is_open and connection.address is address and time.monotonic() - connection.idle_since < MAX_IDLE_SECONDS
