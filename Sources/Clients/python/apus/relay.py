"""Sends the rows of an outbox to the cluster: `apus.Relay` and `python -m apus relay`."""

from __future__ import annotations

import argparse
import collections.abc
import contextlib
import json
import os
import signal
import sys
import threading
import time
import typing

from apus.encoding import one_line, to_json
from apus.errors import Refused, Unavailable
from apus.forks import STOP_SIGNALS
from apus.limits import KEY_CONFLICT, MAX_BATCH_BYTES, MAX_KEY_SECONDS
from apus.logs import log, log_to_stderr
from apus.outbox import Row, RowFailure, Table
from apus.relay_database import Connect, connector, open_table
from apus.tracing import declared_header
from apus.transport.blocking import Transport
from apus.transport.nodes import backoff_delays
from apus.worker.timing import TICK_SECONDS

_MAX_ROWS_PER_PASS = 1000
#: A pass starts no further request after this long, so that the rows it has sent get deleted.
_PASS_SECONDS = 0.5
#: Longer than a node takes to find the owner of an idempotency key.
_REQUEST_TIMEOUT_SECONDS = 15
_DATABASE_TIMEOUT_SECONDS = 20
_MAX_BACKOFF_SECONDS = 30
_REJECTED_REMINDER_SECONDS = 600
#: After a stop signal, the command waits this long for the current pass. Abandoning a pass loses nothing.
_SHUTDOWN_SECONDS = 3
#: Each skipped ordering key is a query parameter, and old versions of SQLite allow 999.
_MAX_SKIPPED_KEYS = 500
#: Statuses that mean the task is invalid. After any other status, the same row may be accepted later.
_INVALID_TASK_STATUSES = (400, 413, 422)
#: Statuses of a whole batch that a single row can cause.
_ROW_CAUSED_STATUSES = (*_INVALID_TASK_STATUSES, 403, 409, 431)
_EXIT_ROWS_REMAIN, _EXIT_USAGE, _EXIT_UNAVAILABLE = 1, 2, 75

#: By row id. None means that the task was accepted.
_Outcomes = dict[int, RowFailure | None]


class Relay:
    """Submits the tasks that `submit_in` has written, and deletes their rows. Any number of relays may serve one table.

    - `database`: `postgresql://USER@HOST/NAME`, `sqlite:FILE`, `django:ALIAS`, an SQLAlchemy URL, or a function that returns a new connection.
    - `nodes`, `token`: as for `Client`.
    - `interval`: seconds between polls while no row is ready.
    - `key_window`: seconds for which nodes remember a row's idempotency key. A row that is resent after that creates a second task.
    - `database_timeout`: seconds to wait for a response from PostgreSQL before reconnecting.
    """

    def __init__(
        self,
        database: str | Connect,
        *nodes: str,
        token: str | None = None,
        interval: float = 0.2,
        key_window: float = 86_400,
        database_timeout: float = _DATABASE_TIMEOUT_SECONDS,
    ) -> None:
        for name, seconds in (("interval", interval), ("database_timeout", database_timeout)):
            if not 0 < seconds <= 3600:
                raise ValueError(f"{name} must be above 0 and at most 3600 seconds, got {seconds!r}")
        if not 1 <= key_window <= MAX_KEY_SECONDS:
            raise ValueError(f"key_window must be between 1 and {MAX_KEY_SECONDS} seconds, got {key_window!r}")
        self.interval = interval
        self.key_window = key_window
        self._database_timeout = database_timeout
        self._connect = connector(database, database_timeout)
        self._nodes = Transport(nodes, token)
        self._stop = threading.Event()
        #: Ordering keys with more rows than the last pass could send. The next pass skips them, so that they cannot starve other rows.
        self._backlogged_keys: set[str] = set()

    def run(self) -> None:
        """Sends rows until `stop` is called. While the database or the cluster is unavailable, it logs a warning and retries."""
        failures, next_reminder, has_warned = 0, 0.0, False
        while not self._stop.is_set():
            try:
                with self._table(self._stop) as table:
                    while not self._stop.is_set():
                        has_more = self._run_pass(table)
                        if has_warned:
                            log.info("the relay has recovered")
                        failures, has_warned = 0, False
                        if time.monotonic() >= next_reminder:
                            next_reminder = time.monotonic() + _REJECTED_REMINDER_SECONDS
                            if rejected := table.count()[1]:
                                log.warning("apus_outbox has %d rejected row(s); fix them, then run `python -m apus relay --retry`", rejected)
                        if not has_more:
                            self._stop.wait(self.interval)
            except Exception as error:  # noqa: BLE001  Each driver has its own exceptions, and no row is lost.
                failures += 1
                # A single failure is routine, such as a server closing an idle connection. A timeout is not.
                if not self._stop.is_set() and (failures == 2 or failures % 30 == 0 or isinstance(error, TimeoutError)):
                    has_warned = True
                    log.warning("the relay cannot send rows and will retry: %s", _describe(error))
                self._stop.wait(min(2, 0.05 * 2 ** min(failures, 6)))

    def stop(self) -> None:
        """Makes `run` return after the current request. Safe to call from any thread."""
        self._stop.set()

    def start(self) -> threading.Thread:
        """Runs the relay in a daemon thread. The process may exit at any moment without losing a row."""
        self._stop.clear()
        thread = threading.Thread(target=self.run, name="apus-relay", daemon=True)
        thread.start()
        return thread

    @contextlib.contextmanager
    def running(self) -> collections.abc.Iterator[Relay]:
        """Runs the relay in a thread until the `with` block ends."""
        thread = self.start()
        try:
            yield self
        finally:
            self.stop()
            thread.join()

    def drain(self, timeout: float = 30) -> int:
        """Sends all ready rows in the calling thread. Returns the number of rows that remain because they are backing off or rejected.

        Raises `Unavailable` if nothing could be sent for `timeout` seconds, `Refused` if nodes reject the token, `TimeoutError` if
        the database does not respond, and the driver's exceptions.
        """
        with self._table() as table:
            delays = backoff_delays(time.monotonic() + timeout)
            while True:
                try:
                    has_more = self._run_pass(table)
                    if has_more is None:
                        raise Unavailable("another relay holds the lock on apus_outbox")
                except Unavailable:
                    if (delay := next(delays, None)) is None:
                        raise
                    self._nodes.sleep(delay)
                    continue
                if not has_more:
                    return sum(table.count())
                delays = backoff_delays(time.monotonic() + timeout)

    def retry(self) -> int:
        """Requeues the rows that are rejected or backing off, and returns their number."""
        with self._table() as table:
            return table.retry()

    def _table(self, stop: threading.Event | None = None) -> contextlib.AbstractContextManager[Table]:
        return open_table(self._connect, self._database_timeout, stop)

    def _run_pass(self, table: Table) -> bool | None:
        """Sends the oldest rows in one database transaction. Returns whether more may be ready, or None if another relay holds the lock.

        A node may reject one task of a batch and accept the next. To keep the order, a request therefore has at most one row per
        ordering key, and the key's next row is sent only after this one is accepted or permanently rejected.
        """
        skipped_keys, self._backlogged_keys = self._backlogged_keys, set()
        rows = table.take(_MAX_ROWS_PER_PASS, MAX_BATCH_BYTES, skipped_keys)
        # One queue per ordering key, and one for each row without a key.
        queues: dict[str | int, collections.deque[Row]] = {}
        for row in rows or ():
            queues.setdefault(row.id if row.ordering_key is None else row.ordering_key, collections.deque()).append(row)
        outcomes: _Outcomes = {}
        deadline = time.monotonic() + _PASS_SECONDS
        try:
            while queues and not (outcomes and time.monotonic() > deadline):
                self._send([queue[0] for queue in queues.values()], outcomes, deadline)
                for key, queue in list(queues.items()):
                    if queue[0].id in outcomes:
                        failure = outcomes[queue.popleft().id]
                        if not queue or failure and failure.retry_delay is not None:
                            del queues[key]
        finally:
            table.settle(outcomes)
        _log_failures(outcomes)
        if queues and len(backlogged := skipped_keys | {key for key in queues if isinstance(key, str)}) <= _MAX_SKIPPED_KEYS:
            self._backlogged_keys = backlogged
        return None if rows is None else bool(rows or skipped_keys)

    def _send(self, rows: list[Row], outcomes: _Outcomes, deadline: float) -> None:
        """Submits the rows and adds their `outcomes`. If a node rejects a whole batch, bisects it to find the row that is the cause."""
        submissions: dict[Row, _Submission] = {}
        for row in rows:
            try:
                submissions[row] = self._submission(row)
            except (ValueError, RecursionError) as error:
                outcomes[row.id] = RowFailure(f"task must be a JSON object with a task_type: {error}", None)
        batches = [list(submissions)] if submissions else []
        while batches:
            batch = batches.pop()
            # The transaction has committed, so nodes must accept the task even if no worker has served its type yet.
            types = sorted({submissions[row].task_type for row in batch if not submissions[row].task_type.startswith("apus.")})
            try:
                results = self._nodes.request_once(
                    "POST",
                    "/api/tasks/batch",
                    b"[" + b",".join(submissions[row].body for row in batch) + b"]",
                    _REQUEST_TIMEOUT_SECONDS,
                    required={"results": list},
                    headers={"Apus-Declared": declared_header(types)} if types else {},
                )["results"]
            except Refused as error:
                if error.status not in _ROW_CAUSED_STATUSES:
                    raise
                if len(batch) > 1:
                    batches += [batch[len(batch) // 2 :], batch[: len(batch) // 2]]
                    continue
                results = [{"error": error.problem | {"status": error.status}}]
            if len(results) != len(batch):
                raise Unavailable(f"a node returned {len(results)} results for {len(batch)} tasks")
            for row, result in zip(batch, results):
                outcomes[row.id] = _outcome(row, submissions[row], result)
            if time.monotonic() > deadline:
                return

    def _submission(self, row: Row) -> _Submission:
        """Prepends the columns to the row's JSON without re-encoding it, because nodes preserve a payload byte for byte."""
        task = json.loads(row.task)
        if not isinstance(task, dict) or not isinstance(task.get("task_type"), str):
            raise ValueError("task_type is missing")
        if "ordering_key" in task:
            raise ValueError("set ordering_key in the row's ordering_key column, not in the task JSON")
        row_key = {} if "idempotency_key" in task else {"idempotency_key": row.key, "idempotency_window": self.key_window}
        columns = {name: value for name, value in (row_key | {"ordering_key": row.ordering_key}).items() if value is not None and name not in task}
        body = (row.task if isinstance(row.task, bytes) else row.task.encode()).lstrip()
        return _Submission(task["task_type"], to_json(columns)[:-1] + b"," + body[1:] if columns else body, uses_row_key=bool(row_key))


class _Submission(typing.NamedTuple):
    task_type: str
    body: bytes
    #: Whether the idempotency key is the row's random key, not one that the application chose.
    uses_row_key: bool


def _outcome(row: Row, submission: _Submission, result: dict[str, typing.Any]) -> RowFailure | None:
    if "id" in result:
        return None
    problem = result["error"]
    # Only this row has the key, so a conflict means that a relay with another token or key window has already submitted it.
    if submission.uses_row_key and f"{problem.get('type')}".endswith(KEY_CONFLICT):
        return None
    message = one_line(Refused(problem["status"], problem), 1000).replace("\0", "")
    return RowFailure(message, None if problem["status"] in _INVALID_TASK_STATUSES else min(_MAX_BACKOFF_SECONDS, 0.25 * 2 ** min(row.tries, 10)))


def _log_failures(outcomes: _Outcomes) -> None:
    failures = [(id, failure) for id, failure in sorted(outcomes.items()) if failure]
    for id, failure in failures:
        if failure.retry_delay is None:
            log.error("row %d of apus_outbox was rejected and stays in the table: %s", id, failure.problem)
    if delayed := [(id, failure.problem) for id, failure in failures if failure.retry_delay is not None]:
        log.warning("will retry rows of apus_outbox (%d in total); row %d failed with: %s", len(delayed), *delayed[0])


def _describe(error: Exception) -> str:
    message = f"{type(error).__name__}: {one_line(error, 500)}"
    is_table_missing = type(error).__name__ == "UndefinedTable" or "no such table" in message
    return message + (". Create the table with `python -m apus relay --create`" if is_table_missing else "")


# The command


def add(parser: argparse.ArgumentParser) -> None:
    """Adds the command's arguments to `parser`."""
    parser.description = "Submit the tasks that transactions have written to the table apus_outbox. Several relays may run at once."
    option = parser.add_argument
    option(
        "database",
        nargs="?",
        metavar="DATABASE",
        help="postgresql://USER@HOST/NAME, sqlite:FILE, django:ALIAS or an SQLAlchemy URL (default: APUS_DATABASE)",
    )
    option("--node", nargs="+", action="extend", default=[], metavar="URL", help="nodes to try, in order (default: APUS_URL)")
    option("--create", action="store_true", help="create the table if it does not exist")
    option("--retry", action="store_true", help="requeue rejected and backed-off rows before starting")
    option("--once", action="store_true", help="send the ready rows and exit: 1 if rows remain, 75 if the database or the cluster is unavailable")
    option("--interval", type=float, default=0.2, metavar="S", help="seconds between polls while no row is ready (default: 0.2)")
    option("--key-window", type=float, default=86_400, metavar="S", help="seconds for which nodes deduplicate a resent row (default: 86400)")
    option(
        "--database-timeout",
        type=float,
        default=_DATABASE_TIMEOUT_SECONDS,
        metavar="S",
        help=f"seconds to wait for PostgreSQL before reconnecting (default: {_DATABASE_TIMEOUT_SECONDS})",
    )
    parser.set_defaults(run=run)


def run(options: argparse.Namespace) -> int:
    """Runs the command and returns its exit code."""
    try:
        relay = Relay(
            options.database or os.environ.get("APUS_DATABASE", ""),
            *options.node,
            interval=options.interval,
            key_window=options.key_window,
            database_timeout=options.database_timeout,
        )
    except ValueError as error:
        return _fail(f"{error}", _EXIT_USAGE)
    log_to_stderr("INFO")
    try:
        if options.create:
            with relay._table() as table:
                table.create()
        if options.retry:
            print(f"rows requeued: {relay.retry()}")
        if options.once:
            remaining = relay.drain()
            print(f"rows remaining: {remaining}")
            return _EXIT_ROWS_REMAIN if remaining else 0
    except Exception as error:  # noqa: BLE001  Each driver has its own exceptions.
        return _fail(_describe(error), _EXIT_UNAVAILABLE)
    _run_until_signal(relay)
    return 0


def _run_until_signal(relay: Relay) -> None:
    def handle_signal(*_: object) -> None:
        for number in STOP_SIGNALS:
            # A second signal ends the process immediately, which loses nothing.
            signal.signal(number, signal.SIG_DFL)
        relay.stop()

    # The relay runs in another thread, because a signal handler must not take a lock that its own thread may hold.
    thread = relay.start()
    for number in STOP_SIGNALS:
        signal.signal(number, handle_signal)
    log.info("relay started for table apus_outbox")
    while thread.is_alive() and not relay._stop.is_set():
        thread.join(TICK_SECONDS)
    # The thread may be blocked in a connection attempt, which cannot be interrupted.
    thread.join(_SHUTDOWN_SECONDS)


def _fail(reason: str, exit_code: int) -> int:
    print(f"python -m apus relay: {reason}", file=sys.stderr)
    return exit_code
