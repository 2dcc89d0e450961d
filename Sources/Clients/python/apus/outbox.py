"""The table `apus_outbox`, which holds tasks that were submitted in a database transaction until a relay sends them to the cluster.

A row is in one of three states:

- *Ready*: a relay sends it, and deletes it once a node has accepted the task.
- *Backing off*: it is retried at `rests_until`, and later rows with the same ordering key wait for it.
- *Rejected* (`is_refused`): the task is invalid. The row blocks no other row, and stays until an operator requeues or deletes it.
"""

from __future__ import annotations

import collections
import collections.abc
import contextlib
import dataclasses
import inspect
import typing
import uuid
import warnings

from apus.codec import current_codec
from apus.drivers import DatabaseAdapter, adapt_database, has_autocommitted, qualified_type_name
from apus.encoding import to_json
from apus.errors import Refused
from apus.tracing import submission_headers

#: The limits that nodes enforce.
MAX_PAYLOAD_BYTES = 1 << 20
_MAX_METADATA_ENTRIES = 16
#: PostgreSQL disconnects a relay that holds the lock and is idle for this long. A request to a node takes far less.
_LOCK_IDLE_SECONDS = 60


@dataclasses.dataclass(frozen=True)
class _Dialect:
    """The SQL fragments that differ between databases."""

    id_column: str
    random_key: str
    timestamp_type: str
    now: str
    #: `{}` is the placeholder for a number of seconds.
    now_plus_seconds: str
    task_size: str


_POSTGRESQL = _Dialect(
    id_column="BIGINT GENERATED ALWAYS AS IDENTITY PRIMARY KEY",
    random_key="gen_random_uuid()::text",
    timestamp_type="TIMESTAMPTZ",
    now="statement_timestamp()",
    now_plus_seconds="statement_timestamp() + {} * interval '1 second'",
    task_size="octet_length(task)",
)
# Without AUTOINCREMENT, SQLite reuses ids, and a slow relay could delete a row that it has not sent.
_SQLITE = _Dialect(
    id_column="INTEGER PRIMARY KEY AUTOINCREMENT",
    random_key="lower(hex(randomblob(16)))",
    timestamp_type="TEXT",
    now="strftime('%Y-%m-%d %H:%M:%f', 'now')",
    now_plus_seconds="strftime('%Y-%m-%d %H:%M:%f', 'now', {} || ' seconds')",
    task_size="length(task)",
)
_DIALECTS = {"postgresql": _POSTGRESQL, "sqlite": _SQLITE}


# The application's side


def create_outbox(cursor: typing.Any) -> None:
    """Creates the table `apus_outbox` if it does not exist. Takes the same objects as `submit_in`. The caller commits."""
    database = adapt_database(cursor)
    for statement in _schema_statements(database):
        _require_sync(database.execute(statement), cursor, "`await apus.acreate_outbox(...)`")


async def acreate_outbox(cursor: typing.Any) -> None:
    """The async form of `create_outbox`."""
    database = adapt_database(cursor)
    for statement in _schema_statements(database):
        if inspect.isawaitable(result := database.execute(statement)):
            await result


def insert_task(cursor: typing.Any, body: dict[str, typing.Any]) -> str:
    """Writes a task to the outbox in the transaction of a session, connection or cursor. Returns the task's idempotency key."""
    database = adapt_database(cursor)
    key, values = _row_values(body)
    result = database.execute(_insert_statement(database), values)
    _require_sync(result, cursor, "`await FUNCTION.asubmit_in(...)`, or `submit_in` of apus.AsyncClient")
    _check_insert(database)
    return key


async def insert_task_async(cursor: typing.Any, body: dict[str, typing.Any]) -> str:
    database = adapt_database(cursor)
    key, values = _row_values(body)
    if inspect.isawaitable(result := database.execute(_insert_statement(database), values)):
        await result
    _check_insert(database)
    return key


def _schema_statements(database: DatabaseAdapter) -> list[str]:
    sql = _DIALECTS[database.vendor]
    return [
        f"""
        CREATE TABLE IF NOT EXISTS apus_outbox (
            id {sql.id_column},
            key TEXT NOT NULL DEFAULT ({sql.random_key}),
            ordering_key TEXT,
            task TEXT NOT NULL,
            created_at {sql.timestamp_type} NOT NULL DEFAULT ({sql.now}),
            tries INTEGER NOT NULL DEFAULT 0,
            rests_until {sql.timestamp_type},
            is_refused BOOLEAN NOT NULL DEFAULT FALSE,
            problem TEXT)""",
        "CREATE INDEX IF NOT EXISTS apus_outbox_resting ON apus_outbox (rests_until) WHERE rests_until IS NOT NULL",
    ]


def _insert_statement(database: DatabaseAdapter) -> str:
    return f"INSERT INTO apus_outbox (key, ordering_key, task) VALUES ({', '.join(map(database.placeholder.format, (1, 2, 3)))})"


def _row_values(body: dict[str, typing.Any]) -> tuple[str, tuple[str | None, ...]]:
    """Returns the idempotency key and the column values. Validates what it can without a node, while the caller can still roll back."""
    body = current_codec().write_tasks(body)
    if (size := len(to_json(body["payload"], "payload"))) > MAX_PAYLOAD_BYTES:
        raise Refused(413, {"status": 413, "detail": f"the payload is {size} bytes as JSON, and the limit is {MAX_PAYLOAD_BYTES}"})
    for name in ("task_type", "ordering_key", "idempotency_key"):
        if not isinstance(body.get(name), (str, type(None))):
            raise TypeError(f"{name} must be a string, got {body[name]!r:.80}")
    body = {name: value for name, value in body.items() if value is not None or name not in ("idempotency_key", "ordering_key")}
    with submission_headers([body["task_type"]], are_declared=False) as headers:
        metadata = body.get("metadata") or {}
        # With the caller's own idempotency key, a trace id would make a repeated submission conflict with the first one.
        if "traceparent" in headers and "idempotency_key" not in body and len(metadata) < _MAX_METADATA_ENTRIES:
            body["metadata"] = {"traceparent": headers["traceparent"]} | metadata
    key, ordering_key = f"{uuid.uuid4()}", body.pop("ordering_key", None)
    return body.get("idempotency_key", key), (key, ordering_key, to_json(body).decode())


def _require_sync(result: typing.Any, source: typing.Any, alternative: str) -> None:
    """A statement that is never awaited never runs, and the transaction would commit without it."""
    if inspect.isawaitable(result):
        # Avoids a second, misleading "never awaited" warning.
        if discard := getattr(result, "close", None) or getattr(result, "cancel", None):
            discard()
        raise TypeError(f"{qualified_type_name(source)} is async: use {alternative}")


def _check_insert(database: DatabaseAdapter) -> None:
    database.verify_insert()
    if has_autocommitted(database.driver_connection):
        # The stack level points at the caller of `submit_in`.
        warnings.warn(
            "submit_in was called in autocommit mode outside a transaction, so the task is already committed and a rollback "
            "will not undo it: begin a transaction first",
            RuntimeWarning,
            stacklevel=4,
        )


# The relay's side


class Row(typing.NamedTuple):
    id: int
    key: str
    ordering_key: str | None
    task: str | bytes
    tries: int


class RowFailure(typing.NamedTuple):
    """Why a row's task was not accepted."""

    problem: str
    #: Seconds until the row is sent again, or None if it is rejected.
    retry_delay: float | None


class Table:
    """The relay's queries, on a dedicated connection. `guard` returns a context manager that wraps each use of the database.

    On PostgreSQL, a transaction-level advisory lock lets one relay work at a time. The lock only avoids duplicate work: relays that
    send the same rows create the same tasks in the same order. SQLite therefore needs no lock, and its writers never wait for a node.
    """

    def __init__(
        self,
        connection: typing.Any,
        guard: collections.abc.Callable[[], contextlib.AbstractContextManager[None]] = contextlib.nullcontext,
    ) -> None:
        self.connection = connection
        self.cursor = connection.cursor()
        database = adapt_database(self.cursor)
        self.sql = _DIALECTS[database.vendor]
        self._placeholder = database.placeholder
        self._guard = guard
        self._task_column = "task"
        if self.sql is _SQLITE:
            connection.isolation_level = "IMMEDIATE"
        else:
            with guard():
                self._configure_postgresql(database.driver_connection)

    def _configure_postgresql(self, driver_connection: typing.Any) -> None:
        # Keeps the session settings that a custom connect function has made.
        self.connection.commit()
        self.connection.autocommit = False
        if hasattr(driver_connection, "prepare_threshold"):
            # Behind PgBouncer in transaction mode, the next transaction may run in a session without the prepared statements.
            driver_connection.prepare_threshold = None
        # In a SQL_ASCII database, drivers would otherwise return bytes or fail on text that is not ASCII.
        if hasattr(driver_connection, "set_client_encoding"):
            driver_connection.set_client_encoding("UTF8")
        else:
            self.cursor.execute("SET client_encoding TO 'UTF8'")
        if self._query("SHOW server_encoding") == [("SQL_ASCII",)]:
            # Such a database stores any bytes. Read as text, one task that is not UTF-8 would fail the query for all rows.
            self._task_column = "convert_to(task, 'SQL_ASCII')"
        self.connection.commit()

    def _query(self, *statement: typing.Any) -> list[tuple[typing.Any, ...]]:
        self.cursor.execute(*statement)
        rows = (row.values() if isinstance(row, dict) else row for row in self.cursor.fetchall())
        return [tuple(bytes(value) if isinstance(value, memoryview) else value for value in row) for row in rows]

    def take(self, count: int, size: int, but: collections.abc.Collection[str]) -> list[Row] | None:
        """Begins a transaction, which `settle` ends. Returns the oldest ready rows, or None if another relay holds the lock.

        Returns at most `count` rows, and stops after the row that reaches `size` bytes. Skips the ordering keys in `but`.
        """
        sql = self.sql
        skip = f"AND ordering_key NOT IN ({', '.join([self._placeholder] * len(but))})" if but else ""
        with self._guard():
            if sql is _POSTGRESQL and not self._try_lock():
                return None
            # Always scans from the first row, because a transaction may commit long after others with higher ids.
            return [
                Row(*row)
                for row in self._query(
                    f"""
                SELECT id, key, ordering_key, {self._task_column} AS task, tries FROM (
                    SELECT *, sum(size) OVER (ORDER BY id) - size AS size_before FROM (
                        SELECT id, key, ordering_key, task, tries, {sql.task_size} AS size FROM apus_outbox
                        WHERE NOT is_refused AND (rests_until IS NULL OR rests_until <= {sql.now}) AND (ordering_key IS NULL OR ordering_key NOT IN (
                            SELECT ordering_key FROM apus_outbox WHERE rests_until > {sql.now} AND ordering_key IS NOT NULL) {skip})
                        ORDER BY id LIMIT {count}) AS oldest) AS summed
                WHERE size_before < {size} ORDER BY id""",
                    tuple(but),
                )
            ]

    def _try_lock(self) -> bool:
        # Rows are then read from a snapshot taken after the lock, and the relay cannot make an application's serializable transaction fail.
        self.cursor.execute("SET TRANSACTION ISOLATION LEVEL READ COMMITTED")
        ((is_locked, _),) = self._query(
            "SELECT pg_try_advisory_xact_lock(x'61707573'::int, 'apus_outbox'::regclass::oid::int), "
            f"set_config('idle_in_transaction_session_timeout', '{_LOCK_IDLE_SECONDS}s', true)"
        )
        return bool(is_locked)

    def settle(self, outcomes: dict[int, RowFailure | None]) -> None:
        """Records the outcome for each row id, where None means accepted, and commits."""
        placeholder = self._placeholder
        update = f"UPDATE apus_outbox SET tries = tries + 1, problem = {placeholder}, {{}} WHERE id = {placeholder}"
        failures = [(id, failure) for id, failure in outcomes.items() if failure]
        with self._guard():
            if accepted := [f"{id:d}" for id, failure in outcomes.items() if not failure]:
                self.cursor.execute(f"DELETE FROM apus_outbox WHERE id IN ({', '.join(accepted)})")
            if rejected := [(failure.problem, id) for id, failure in failures if failure.retry_delay is None]:
                self.cursor.executemany(update.format("is_refused = TRUE, rests_until = NULL"), rejected)
            if delayed := [(failure.problem, failure.retry_delay, id) for id, failure in failures if failure.retry_delay is not None]:
                self.cursor.executemany(update.format(f"rests_until = {self.sql.now_plus_seconds.format(placeholder)}"), delayed)
            self.connection.commit()

    def count(self) -> tuple[int, int]:
        """Returns the numbers of pending and of rejected rows."""
        with self._guard():
            ((total, rejected),) = self._query("SELECT count(*) AS total, count(CASE WHEN is_refused THEN 1 END) AS rejected FROM apus_outbox")
            self.connection.commit()
        return total - rejected, rejected

    def retry(self) -> int:
        """Requeues the rows that are rejected or backing off, and returns their number."""
        with self._guard():
            self.cursor.execute(
                "UPDATE apus_outbox SET is_refused = FALSE, rests_until = NULL, tries = 0 WHERE is_refused OR rests_until IS NOT NULL"
            )
            count: int = self.cursor.rowcount
            self.connection.commit()
        return count

    def create(self) -> None:
        with self._guard():
            exists = False
            if self.sql is _POSTGRESQL:
                # Relays that start together would otherwise both try to create the table.
                self.cursor.execute("SELECT pg_advisory_xact_lock(x'61707573'::int, 0)")
                # Even for an existing index, CREATE INDEX waits for the application's open transactions and blocks new ones.
                exists = self._query("SELECT to_regclass('apus_outbox') IS NOT NULL") == [(True,)]
            if not exists:
                create_outbox(self.cursor)
            self.connection.commit()
