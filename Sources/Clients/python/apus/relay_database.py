"""Opens the relay's database connections, and bounds how long the relay waits for the database."""

from __future__ import annotations

import collections.abc
import contextlib
import functools
import importlib
import inspect
import math
import os
import pathlib
import re
import socket
import threading
import time
import typing
import urllib.parse

from apus.drivers import qualified_type_name
from apus.outbox import Table

Connect = collections.abc.Callable[[], typing.Any]

_MAX_CONNECT_SECONDS = 10
#: After a stop request, the database gets this long to finish the current operation.
_STOP_TIMEOUT_SECONDS = 2
_WATCHDOG_INTERVAL_SECONDS = 0.25
#: Parameters of SQLAlchemy URLs that configure asyncpg or SQLAlchemy itself. libpq would reject them.
_NON_LIBPQ_PARAMETERS = {
    "async_fallback",
    "command_timeout",
    "max_cacheable_statement_size",
    "max_cached_statement_lifetime",
    "plugin",
    "prepare_threshold",
    "prepared_statement_cache_size",
    "statement_cache_size",
    "timeout",
}


def connector(database: str | Connect, timeout: float) -> Connect:
    """Returns a function that opens a new connection. Errors never quote the URL, which may contain a password."""
    if not isinstance(database, str):
        # A sqlite3 connection is callable too.
        if not callable(database) or hasattr(database, "cursor"):
            raise TypeError(f"database must be a URL string or a function that returns a new connection, got {qualified_type_name(database)}")
        return database
    scheme, _, rest = database.partition(":")
    vendor, _, url_driver = scheme.partition("+")
    if vendor in ("postgres", "postgresql"):
        return _postgresql_connector(rest, url_driver, timeout)
    if vendor == "sqlite" and rest:
        return _sqlite_connector(rest)
    if scheme == "django":
        return _django_connector(rest or "default", timeout)
    raise ValueError("the database must be postgresql://USER@HOST/NAME, sqlite:FILE or django:ALIAS")


def _postgresql_connector(rest: str, url_driver: str, timeout: float) -> Connect:
    """`rest` is the URL after its scheme. `url_driver` is the driver that an SQLAlchemy URL names."""
    # A `?` in the password does not begin the query.
    match = re.fullmatch(r"(//(?:[^@/]*@)?[^?]*)\??(.*)", rest, re.DOTALL)
    if not match:
        raise ValueError("a PostgreSQL URL must have the form postgresql://USER@HOST/NAME")
    location, query = match.groups()
    parameters = urllib.parse.parse_qsl(query)
    if url_driver:
        parameters = [("sslmode" if name == "ssl" else name, value) for name, value in parameters if name not in _NON_LIBPQ_PARAMETERS]
        # SQLAlchemy writes a space as `+`, which libpq does not decode.
        query = urllib.parse.urlencode(parameters, quote_via=urllib.parse.quote)
    url = f"postgresql:{location}?{query}" if query else f"postgresql:{location}"
    for name in ("psycopg2", "psycopg") if url_driver == "psycopg2" else ("psycopg", "psycopg2"):
        with contextlib.suppress(ImportError):
            driver = importlib.import_module(name)
            defaults = {name: value for name, value in _libpq_defaults(driver, timeout).items() if name not in dict(parameters)}
            return functools.partial(driver.connect, url, **defaults)
    raise ValueError("the relay needs psycopg or psycopg2 for PostgreSQL, whichever driver the application uses: pip install 'psycopg[binary]'")


def _libpq_defaults(driver: typing.Any, timeout: float) -> dict[str, int]:
    """Without these settings, libpq waits for an unreachable server for hours."""
    defaults = {"keepalives_idle": 10, "keepalives_interval": 5, "keepalives_count": 3}
    if "PGCONNECT_TIMEOUT" not in os.environ:
        defaults["connect_timeout"] = math.ceil(min(timeout, _MAX_CONNECT_SECONDS))
    libpq_version = driver.pq.version() if hasattr(driver, "pq") else driver.extensions.libpq_version()
    if libpq_version >= 120000:
        defaults["tcp_user_timeout"] = math.ceil(timeout * 1000)
    return defaults


def _sqlite_connector(rest: str) -> Connect:
    # SQLAlchemy's form is `sqlite:///FILE?OPTIONS`.
    name = rest[3:].partition("?")[0] if rest.startswith("///") else rest
    if name in ("", "//", ":memory:"):
        raise ValueError("the relay cannot open another connection's in-memory SQLite database: use sqlite:FILE")
    # `mode=rw` keeps a misspelled name from creating an empty database.
    return functools.partial(importlib.import_module("sqlite3").connect, f"{pathlib.Path(name).absolute().as_uri()}?mode=rw", uri=True)


def _django_connector(alias: str, timeout: float) -> Connect:
    try:
        database = importlib.import_module("django.db").connections[alias]
    except Exception as error:  # noqa: BLE001  Loading the settings can raise anything.
        raise ValueError(f"Django has no database {alias!r}: {error}") from None
    if database.vendor not in ("postgresql", "sqlite"):
        raise ValueError(f"the outbox needs PostgreSQL or SQLite, but Django's database {alias!r} uses {database.vendor}")
    defaults = _libpq_defaults(database.Database, timeout) if database.vendor == "postgresql" else {}
    # Connects through the driver, because the relay holds its connection for too long to take it from Django's pool.
    return lambda: database.Database.connect(**defaults | database.get_connection_params())


@contextlib.contextmanager
def open_table(connect: Connect, timeout: float, stop: threading.Event | None = None) -> collections.abc.Iterator[Table]:
    """Yields the outbox on a new connection. An operation raises `TimeoutError` after `timeout` seconds, or soon after `stop` is set."""
    with contextlib.ExitStack() as stack:
        connection = connect()
        if hasattr(connection, "close"):
            stack.callback(connection.close)
        if not hasattr(connection, "cursor") or inspect.iscoroutinefunction(getattr(connection, "commit", None)):
            raise TypeError(f"the connect function must return a psycopg, psycopg2 or sqlite3 connection, got {qualified_type_name(connection)}")
        # SQLite has no socket, and its own busy timeout.
        if hasattr(connection, "fileno"):
            yield Table(connection, stack.enter_context(contextlib.closing(_Watchdog(connection.fileno(), timeout, stop))).guard)
        else:
            yield Table(connection)


class _Watchdog:
    """Shuts down a connection's socket when an operation takes too long, which makes the blocked driver call fail.

    TCP keepalives are not enough: a frozen server or a proxy still acknowledges packets.
    """

    def __init__(self, descriptor: int, timeout: float, stop: threading.Event | None) -> None:
        # A duplicate, because the driver may close its descriptor at any time, and the number could then belong to another file.
        self._socket = socket.socket(fileno=socket.dup(descriptor))
        self._timeout = timeout
        self._stop = stop
        self._operation_start: float | None = None
        self._has_fired = False
        self._closed = threading.Event()
        self._thread = threading.Thread(target=self._watch, name="apus-relay-watchdog", daemon=True)
        self._thread.start()

    @contextlib.contextmanager
    def guard(self) -> collections.abc.Iterator[None]:
        self._operation_start = time.monotonic()
        try:
            yield
        except Exception as error:
            if self._has_fired:
                raise TimeoutError(f"the database did not respond within {self._timeout:g} s") from error
            raise
        finally:
            self._operation_start = None

    def _watch(self) -> None:
        while not self._closed.wait(_WATCHDOG_INTERVAL_SECONDS):
            if self._stop and self._stop.is_set():
                self._timeout = min(self._timeout, _STOP_TIMEOUT_SECONDS)
            start = self._operation_start
            if start is not None and time.monotonic() - start > self._timeout:
                self._has_fired = True
                with contextlib.suppress(OSError):
                    self._socket.shutdown(socket.SHUT_RDWR)
                return

    def close(self) -> None:
        self._closed.set()
        self._thread.join()
        self._socket.close()
