"""Cleans up Django's database connections around an attempt, as Django does around a request.

`close_old_connections` is not enough: it closes a test's connection, misses a transaction opened with raw SQL, and leaves a
connection permanently unusable if an `atomic` block was never exited.
"""

from __future__ import annotations

import collections.abc
import contextlib
import threading
import time
import typing
import weakref

from django.db import Error, connections

import apus

Connection: typing.TypeAlias = typing.Any

_lock = threading.Lock()
#: The connections of all threads, among which a test's connections are found.
_tracked: weakref.WeakSet[Connection] = weakref.WeakSet()
#: Persistent connections that worker threads hold between attempts.
_idle: weakref.WeakSet[Connection] = weakref.WeakSet()


def track_connection(connection: Connection, **_: typing.Any) -> None:
    with _lock:
        _tracked.add(connection)


def is_test_block(block: typing.Any) -> bool:
    """Whether `TestCase` or pytest-django opened this `atomic` block around a test."""
    return bool(getattr(block, "_from_testcase", False))


@contextlib.contextmanager
def connection_scope(*, persistent: bool) -> collections.abc.Iterator[None]:
    """Cleans up this thread's connections before and after the block. With `persistent`, `CONN_MAX_AGE` may keep them open.

    A transaction that is open on entry belongs to the caller, such as a test or an outer hook, and stays open.
    """
    with _lock:
        _idle.difference_update(connections.all(initialized_only=True))
    depths = {each.alias: len(each.atomic_blocks) for each in connections.all(initialized_only=True) if each.in_atomic_block}
    _clean_up(depths, persistent=True)
    try:
        yield
    finally:
        _clean_up(depths, persistent=persistent)
        if threading.current_thread() is not threading.main_thread():
            with _lock:
                # Closing an in-memory SQLite database would destroy it.
                _idle.update(each for each in connections.all(initialized_only=True) if each.alias not in depths and each.vendor != "sqlite")


@contextlib.contextmanager
def borrow_test_connections() -> collections.abc.Iterator[None]:
    """Makes this thread use the connections of the running test, because no other connection sees the test's uncommitted data."""
    own = connections.all(initialized_only=True)
    with _lock:
        _tracked.update(own)
        borrowed = [each for each in _tracked if each not in own and any(map(is_test_block, each.atomic_blocks[:1]))]
    with contextlib.ExitStack() as stack:
        for connection in borrowed:
            stack.callback(connections.__setitem__, connection.alias, connections[connection.alias])
            connections[connection.alias] = connection
            connection.inc_thread_sharing()
            stack.callback(connection.dec_thread_sharing)
        yield


def close_idle_connections_at_exit() -> collections.abc.Iterator[None]:
    """A `lifespan` hook. The process may outlive its worker, and open connections prevent a test run from dropping its database."""
    try:
        yield
    finally:
        with _lock:
            while _idle:
                connection = _idle.pop()
                if connection.connection is not None and not connection.in_atomic_block:
                    # Django's own `close` refuses to run in another thread or on an event loop.
                    with contextlib.suppress(connection.Database.Error):
                        connection.connection.close()
                    connection.connection = None


def _clean_up(depths: dict[str, int], *, persistent: bool) -> None:
    """`depths`: for each alias, the number of `atomic` blocks that belong to the caller."""
    for connection in connections.all(initialized_only=True):
        _roll_back(connection, depths.get(connection.alias))
        if connection.alias not in depths:
            connection.queries_log.clear()
            # A failure to close must not replace the outcome of the attempt.
            with contextlib.suppress(Error):
                _release(connection, persistent=persistent)


def _roll_back(connection: Connection, depth: int | None) -> None:
    """Rolls back what the attempt left open. `depth` is `None` if the caller has no transaction."""
    blocks = connection.atomic_blocks[depth or 0 :]
    if not blocks and (depth is not None or not _in_transaction(connection)):
        return
    apus.log.warning("rolling back a transaction that a task left open on database %r", connection.alias)
    for block in reversed(blocks):
        with contextlib.suppress(Error):
            block.__exit__(RuntimeError, None, None)
    if not blocks:
        with contextlib.suppress(Error):
            connection.rollback()


def _in_transaction(connection: Connection) -> bool:
    """Queries the driver, because Django does not know about a raw `BEGIN`."""
    if connection.vendor == "postgresql" and connection.connection is not None:
        # libpq's PQTRANS_INTRANS and PQTRANS_INERROR.
        return connection.connection.info.transaction_status in (2, 3)
    return bool(getattr(connection.connection, "in_transaction", False))


def _release(connection: Connection, *, persistent: bool) -> None:
    if connection.connection is None:
        return
    is_expired = connection.close_at is not None and time.monotonic() >= connection.close_at
    if persistent and not is_expired and connection.autocommit == connection.settings_dict["AUTOCOMMIT"]:
        # Django then checks the connection before its next use. Otherwise a database restart would fail one attempt per connection.
        connection.health_check_enabled, connection.health_check_done = True, False
        return
    pool = getattr(connection, "pool", None)
    is_lost = pool and getattr(connection.connection, "broken", False)
    connection.close()
    if pool and is_lost:
        # The pool's other connections are probably lost too.
        pool.check()
