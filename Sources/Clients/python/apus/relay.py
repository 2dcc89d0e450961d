"""Brings the rows of an outbox to the cluster: `apus.Relay`, and `python -m apus relay`."""

from __future__ import annotations

import argparse
import collections.abc
import contextlib
import functools
import importlib
import json
import os
import pathlib
import signal
import sys
import threading
import time
import typing

import apus
from apus.encoding import one_line, to_json
from apus.forks import STOP_SIGNALS
from apus.limits import KEY_CONFLICT, MAX_BATCH_BYTES, MAX_KEY_SECONDS
from apus.logs import log_to_stderr
from apus.outbox import Row, Setback, Table
from apus.transport.blocking import Transport
from apus.transport.http import quote_header
from apus.transport.nodes import backoff_delays
from apus.worker.timing import TICK_SECONDS

_ROWS_AT_ONCE = 1000
#: After so many seconds a turn sends nothing more, so that what it has sent is deleted.
_TURN = 0.5
#: Longer than a node looks for the home of a key.
_ANSWER_SECONDS = 15
_LONGEST_REST = 30
#: How often the log tells of refused rows, in seconds.
_REMINDER = 600
#: Ordering keys that one query leaves out; old versions of SQLite take 999 parameters.
_KEYS_LEFT_OUT = 500
#: Statuses that say that a task is wrong. With any other one the same row may be accepted later.
_WRONG = (400, 413, 422)
#: Statuses of a whole request that one of its rows may have caused.
_BY_A_ROW = (*_WRONG, 403, 409, 431)
#: Exit codes: rows are left; the database or the cluster is away.
_LEFT, _LATER = 1, 75

_Connect = collections.abc.Callable[[], typing.Any]


class Relay:
    """Submits the tasks that `submit_in` has written, and deletes their rows. Any number of relays may serve one table.

    - `database`: `postgresql://USER@HOST/NAME`, `sqlite:FILE`, `django:ALIAS`, or a function that returns a new connection.
    - `nodes`, `token`: as of `Client`.
    - `interval`: seconds between two looks at a table in which nothing is ready.
    - `key_window`: for how many seconds nodes know the key of a row. A row that is sent again later than that makes a second task.
    """

    def __init__(
        self, database: str | _Connect, *nodes: str, token: str | None = None, interval: float = 0.2, key_window: float = 86_400,
    ) -> None:
        if not 0 < interval <= 3600:
            raise ValueError(f"interval must be above 0 and at most 3600 seconds, got {interval!r}")
        if not 1 <= key_window <= MAX_KEY_SECONDS:
            raise ValueError(f"key_window must be 1...{MAX_KEY_SECONDS} seconds, got {key_window!r}")
        self.interval = interval
        self.key_window = key_window
        self._connect = _connector(database)
        self._nodes = Transport(nodes, token)
        self._stop = threading.Event()
        #: Ordering keys with more rows than a turn can send. The next turn is for the rows behind them.
        self._crowded: set[str] = set()

    def run(self) -> None:
        """Works until `stop` is called. While the database or the cluster is away, it says so in the log and tries again."""
        failures, reminder = 0, 0.0
        while not self._stop.is_set():
            try:
                with self._table() as table:
                    while not self._stop.is_set():
                        has_more = self._turn(table)
                        if failures > 1:
                            apus.log.info("the relay works again")
                        failures = 0
                        if time.monotonic() >= reminder:
                            reminder = time.monotonic() + _REMINDER
                            if refused := table.count()[1]:
                                apus.log.warning("refused rows in apus_outbox: %d. Mend them, then run `python -m apus relay --retry`", refused)
                        if not has_more:
                            self._stop.wait(self.interval)
            except Exception as error:  # noqa: BLE001  Each driver has errors of its own, and all rows are still there.
                failures += 1
                # One failure is usual: a connection that was idle has been closed.
                if failures == 2 or failures % 30 == 0:
                    apus.log.warning("the relay cannot work, and tries again: %s", _told(error))
                self._stop.wait(min(2, 0.05 * 2 ** min(failures, 6)))

    def stop(self) -> None:
        """Has `run` return after the request that is under way. From any thread."""
        self._stop.set()

    def start(self) -> threading.Thread:
        """Works in a thread, which does not keep the process from ending: a relay may end at any moment."""
        self._stop.clear()
        thread = threading.Thread(target=self.run, name="apus-relay", daemon=True)
        thread.start()
        return thread

    @contextlib.contextmanager
    def running(self) -> collections.abc.Iterator[Relay]:
        """Works in a thread until the `with` block ends."""
        thread = self.start()
        try:
            yield self
        finally:
            self.stop()
            thread.join()

    def drain(self, timeout: float = 30) -> int:
        """Sends all rows that are ready, here and now. Returns how many rows are left: those that rest or are refused.

        Raises `Unavailable` if nothing could be sent for `timeout` seconds, `Refused` if nodes do not take the token, and errors of the driver.
        """
        with self._table() as table:
            pauses = backoff_delays(time.monotonic() + timeout)
            while True:
                try:
                    has_more = self._turn(table)
                    if has_more is None:
                        raise apus.Unavailable("another relay keeps its turn")
                except apus.Unavailable:
                    if (pause := next(pauses, None)) is None:
                        raise
                    self._nodes.sleep(pause)
                    continue
                if not has_more:
                    return sum(table.count())
                pauses = backoff_delays(time.monotonic() + timeout)

    def retry(self) -> int:
        """Makes the rows ready that are refused or rest, and returns how many those are."""
        with self._table() as table:
            return table.retry()

    @contextlib.contextmanager
    def _table(self) -> collections.abc.Iterator[Table]:
        with contextlib.closing(self._connect()) as connection:
            yield Table(connection)

    def _turn(self, table: Table) -> bool | None:
        """Sends the oldest rows. Returns whether more may be ready; None: it is another relay's turn.

        A node may refuse one task of a batch and accept the next. So a request has one row of each ordering key at most, and the
        next row of that key goes once this one is accepted or refused for good.
        """
        left_out, self._crowded = self._crowded, set()
        rows = table.take(_ROWS_AT_ONCE, MAX_BATCH_BYTES, left_out)
        lanes: dict[str | int, collections.deque[Row]] = {}
        for row in rows or ():
            lanes.setdefault(row.id if row.ordering_key is None else row.ordering_key, collections.deque()).append(row)
        ends: dict[int, Setback | None] = {}
        deadline = time.monotonic() + _TURN
        try:
            while lanes and not (ends and time.monotonic() > deadline):
                self._send([lane[0] for lane in lanes.values()], ends, deadline)
                for name, lane in list(lanes.items()):
                    if lane[0].id in ends:
                        end = ends[lane.popleft().id]
                        if not lane or end and end.rest is not None:
                            del lanes[name]
        finally:
            table.settle(ends)
        _log(rows or [], ends)
        if lanes and len(crowded := left_out | {name for name in lanes if isinstance(name, str)}) <= _KEYS_LEFT_OUT:
            self._crowded = crowded
        return None if rows is None else bool(rows or left_out)

    def _send(self, rows: list[Row], ends: dict[int, Setback | None], deadline: float) -> None:
        """Notes in `ends` what becomes of the rows."""
        tasks: dict[Row, _Task] = {}
        for row in rows:
            try:
                tasks[row] = self._task(row)
            except (ValueError, RecursionError) as error:
                ends[row.id] = Setback(f"task must be a JSON object with a task_type: {error}", None)
        parts = [list(tasks)] if tasks else []
        while parts:
            part = parts.pop()
            # The transaction has committed, so its task is to wait for a worker that is still to be started.
            types = sorted({tasks[row].type for row in part if not tasks[row].type.startswith("apus.")})
            try:
                results = self._nodes.request_once(
                    "POST", "/api/tasks/batch", b"[" + b",".join(tasks[row].text for row in part) + b"]", _ANSWER_SECONDS,
                    required={"results": list}, headers={"Apus-Declared": ", ".join(map(quote_header, types))} if types else {})["results"]
            except apus.Refused as error:
                if error.status not in _BY_A_ROW:
                    raise
                if len(part) > 1:
                    parts += [part[len(part) // 2:], part[:len(part) // 2]]
                    continue
                results = [{"error": error.problem | {"status": error.status}}]
            if len(results) != len(part):
                raise apus.Unavailable(f"a node told of {len(results)} tasks instead of {len(part)}")
            for row, result in zip(part, results):
                ends[row.id] = _end(row, tasks[row], result)
            if time.monotonic() > deadline:
                return

    def _task(self, row: Row) -> _Task:
        """The text of a row stays as it is, since nodes keep a payload byte for byte. The columns come before it."""
        task = json.loads(row.task)
        if not isinstance(task, dict) or not isinstance(task.get("task_type"), str):
            raise ValueError("it has none")
        if "ordering_key" in task:
            raise ValueError("its ordering_key belongs into the column of that name")
        more = {} if "idempotency_key" in task else {"idempotency_key": row.key, "idempotency_window": self.key_window}
        columns = {name: value for name, value in (more | {"ordering_key": row.ordering_key}).items() if value is not None and name not in task}
        text = (row.task if isinstance(row.task, bytes) else row.task.encode()).lstrip()
        return _Task(task["task_type"], to_json(columns)[:-1] + b"," + text[1:] if columns else text, has_key_of_row=bool(more))


class _Task(typing.NamedTuple):
    type: str
    text: bytes
    has_key_of_row: bool


def _end(row: Row, task: _Task, result: dict[str, typing.Any]) -> Setback | None:
    if "id" in result:
        return None
    problem = result["error"]
    # Nobody else has this key: the row was accepted before, from a relay with another token or window.
    if task.has_key_of_row and f"{problem.get('type')}".endswith(KEY_CONFLICT):
        return None
    text = one_line(apus.Refused(problem["status"], problem), 1000).replace("\0", "")
    return Setback(text, None if problem["status"] in _WRONG else min(_LONGEST_REST, 0.25 * 2 ** min(row.tries, 10)))


def _log(rows: list[Row], ends: dict[int, Setback | None]) -> None:
    setbacks = [(row, end) for row in rows if (end := ends.get(row.id))]
    for row, end in setbacks:
        if end.rest is None:
            apus.log.error("row %d of apus_outbox is refused, and stays there: %s", row.id, end.problem)
    if resting := [(row, end) for row, end in setbacks if end.rest is not None]:
        apus.log.warning("rows of apus_outbox that are sent again later: %d. Row %d: %s", len(resting), resting[0][0].id, resting[0][1].problem)


def _told(error: Exception) -> str:
    text = f"{type(error).__name__}: {one_line(error, 500)}"
    is_missing = type(error).__name__ == "UndefinedTable" or "no such table" in text
    return text + (". `python -m apus relay --create` makes the table" if is_missing else "")


def _connector(database: str | _Connect) -> _Connect:
    if not isinstance(database, str):
        # A connection of sqlite3 can be called, too.
        if not callable(database) or hasattr(database, "cursor"):
            raise TypeError(f"a relay takes the address of a database, or a function that returns a new connection, got {type(database).__name__}")
        return database
    scheme, _, rest = database.partition(":")
    if scheme in ("postgres", "postgresql"):
        for driver in ("psycopg", "psycopg2"):
            with contextlib.suppress(ImportError):
                return functools.partial(importlib.import_module(driver).connect, database)
        raise ValueError("PostgreSQL takes a driver: install psycopg or psycopg2")
    if scheme == "sqlite" and rest:
        # As in `sqlite:///shop.db` of other libraries. A wrong name is to make no new file.
        file = pathlib.Path(rest.removeprefix("///")).absolute()
        return functools.partial(importlib.import_module("sqlite3").connect, f"{file.as_uri()}?mode=rw", uri=True)
    if scheme == "django":
        try:
            return functools.partial(_connect_as_django, importlib.import_module("django.db").connections[rest or "default"])
        except Exception as error:  # noqa: BLE001  Whatever the settings raise.
            raise ValueError(f"Django has no database {rest or 'default'!r}: {error}") from None
    # The rest may have a password.
    raise ValueError("the database must be postgresql://USER@HOST/NAME, sqlite:FILE or django:ALIAS")


def _connect_as_django(database: typing.Any) -> typing.Any:
    """A connection of the driver itself, outside of Django's pool."""
    return database.Database.connect(**database.get_connection_params())


# The command


def add(parser: argparse.ArgumentParser) -> None:
    """The arguments of the command."""
    parser.description = "Submits the tasks that transactions have written into the table apus_outbox. Several relays may run side by side."
    option = parser.add_argument
    option("database", nargs="?", metavar="DATABASE", help="postgresql://USER@HOST/NAME, sqlite:FILE or django:ALIAS (APUS_DATABASE)")
    option("--node", nargs="+", action="extend", default=[], metavar="URL", help="nodes to ask, one after the other (APUS_URL)")
    option("--create", action="store_true", help="first make the table, unless it is there")
    option("--retry", action="store_true", help="first make the rows ready that are refused or rest")
    option("--once", action="store_true", help="send what is ready, and end: with 1 if rows are left, with 75 if it cannot work")
    option("--interval", type=float, default=0.2, metavar="S", help="between two looks at a table in which nothing is ready (0.2)")
    option("--key-window", type=float, default=86_400, metavar="S", help="for how long nodes recognise a row that is sent again (86400)")
    parser.set_defaults(run=run)


def run(options: argparse.Namespace) -> int:
    try:
        relay = Relay(options.database or os.environ.get("APUS_DATABASE", ""), *options.node, interval=options.interval,
                      key_window=options.key_window)
    except ValueError as error:
        return _complain(f"{error}", 2)
    log_to_stderr("INFO")
    try:
        if options.create:
            with relay._table() as table:
                table.create()
        if options.retry:
            print(f"rows that are ready again: {relay.retry()}")
        if options.once:
            left = relay.drain()
            print(f"rows that are left: {left}")
            return _LEFT if left else 0
    except Exception as error:  # noqa: BLE001  Each driver has errors of its own.
        return _complain(_told(error), _LATER)

    def hear(*_: object) -> None:
        for number in STOP_SIGNALS:
            # A second signal ends it at once, which loses nothing.
            signal.signal(number, signal.SIG_DFL)
        relay.stop()

    # In a thread, since a signal handler must not take a lock that its own thread may hold.
    thread = relay.start()
    for number in STOP_SIGNALS:
        signal.signal(number, hear)
    apus.log.info("the relay serves apus_outbox")
    while thread.is_alive():
        thread.join(TICK_SECONDS)
    return 0


def _complain(reason: str, code: int) -> int:
    print(f"python -m apus relay: {reason}", file=sys.stderr)
    return code
