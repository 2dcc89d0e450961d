"""The table `apus_outbox`: tasks that are submitted in a transaction of the user's database, and wait there for a relay.

A row is in one of three states. It is *ready*; it *rests* until `rests_until`, and later rows of its ordering key wait with it; or it
*is refused*, which holds up nobody, and lasts until somebody has it tried again. A row whose task is accepted is deleted.
"""

from __future__ import annotations

import collections
import collections.abc
import dataclasses
import inspect
import typing
import uuid

from apus.codec import current_codec
from apus.encoding import to_json
from apus.errors import Refused
from apus.tracing import submission_headers

#: What a node takes.
MAX_PAYLOAD_BYTES = 1 << 20
_METADATA_ENTRIES = 16
#: A relay that stands still for so long loses its turn. One request takes far less.
_TURN_SECONDS = 60


@dataclasses.dataclass(frozen=True)
class _Dialect:
    """What differs between databases."""

    mark: str
    id: str
    key: str
    moment: str
    now: str
    #: Its parameter is a number of seconds.
    later: str
    size: str


_POSTGRESQL = _Dialect(
    mark="%s", id="BIGINT GENERATED ALWAYS AS IDENTITY PRIMARY KEY", key="gen_random_uuid()::text", moment="TIMESTAMPTZ",
    now="statement_timestamp()", later="statement_timestamp() + %s * interval '1 second'", size="octet_length(task)")
# Without AUTOINCREMENT an id is used again, and a slow relay would delete a row that it has not sent.
_SQLITE = _Dialect(
    mark="?", id="INTEGER PRIMARY KEY AUTOINCREMENT", key="lower(hex(randomblob(16)))", moment="TEXT",
    now="strftime('%Y-%m-%d %H:%M:%f', 'now')", later="strftime('%Y-%m-%d %H:%M:%f', 'now', ? || ' seconds')", size="length(task)")


def _dialect(cursor: typing.Any) -> _Dialect:
    """By the driver. Cursors of Django are none of sqlite3, and take `%s` for each database."""
    if not hasattr(cursor, "execute"):
        raise TypeError(f"the outbox takes a cursor of psycopg, psycopg2, sqlite3 or Django as the first argument, got {cursor!r:.80}")
    return _SQLITE if any(kind.__module__ == "sqlite3" for kind in cursor.__class__.__mro__) else _POSTGRESQL


def _execute(cursor: typing.Any, *statement: typing.Any) -> None:
    done = cursor.execute(*statement)
    if inspect.iscoroutine(done):
        # Nobody would wait for it, and the transaction would commit without its task.
        done.close()
        raise TypeError("this cursor is async: use `await FUNCTION.asubmit_in(...)`, or `submit_in` of apus.AsyncClient")


def create_outbox(cursor: typing.Any) -> None:
    """Makes the table, unless it is there. The caller commits."""
    sql = _SQLITE if getattr(getattr(cursor, "db", None), "vendor", "") == "sqlite" else _dialect(cursor)
    _execute(cursor, f"""
        CREATE TABLE IF NOT EXISTS apus_outbox (
            id {sql.id},
            key TEXT NOT NULL DEFAULT ({sql.key}),
            ordering_key TEXT,
            task TEXT NOT NULL,
            created_at {sql.moment} NOT NULL DEFAULT ({sql.now}),
            tries INTEGER NOT NULL DEFAULT 0,
            rests_until {sql.moment},
            is_refused BOOLEAN NOT NULL DEFAULT FALSE,
            problem TEXT)""")
    _execute(cursor, "CREATE INDEX IF NOT EXISTS apus_outbox_resting ON apus_outbox (rests_until) WHERE rests_until IS NOT NULL")


# In the transaction of the user


def insert_task(cursor: typing.Any, body: dict[str, typing.Any]) -> str:
    """Writes a row, and returns the idempotency key of its task."""
    key, statement = _insertion(cursor, body)
    _execute(cursor, *statement)
    return key


async def insert_task_async(cursor: typing.Any, body: dict[str, typing.Any]) -> str:
    key, statement = _insertion(cursor, body)
    done = cursor.execute(*statement)
    if inspect.isawaitable(done):
        await done
    return key


def _insertion(cursor: typing.Any, body: dict[str, typing.Any]) -> tuple[str, tuple[str, tuple[str | None, ...]]]:
    """What can be refused without a node is refused here, while the transaction can still be rolled back."""
    mark = _dialect(cursor).mark
    body = current_codec().write_tasks(body)
    if (size := len(to_json(body["payload"], "payload"))) > MAX_PAYLOAD_BYTES:
        raise Refused(413, {"status": 413, "detail": f"a payload may have {MAX_PAYLOAD_BYTES} bytes as JSON, this one has {size}"})
    for name in ("task_type", "ordering_key", "idempotency_key"):
        if not isinstance(body.get(name), (str, type(None))):
            raise TypeError(f"{name} must be a text, got {body[name]!r:.80}")
    body = {name: value for name, value in body.items() if value is not None or name not in ("idempotency_key", "ordering_key")}
    with submission_headers([body["task_type"]], are_declared=False) as headers:
        metadata = body.get("metadata") or {}
        # Under a key of the user, the trace would make each repeat another request.
        if "traceparent" in headers and "idempotency_key" not in body and len(metadata) < _METADATA_ENTRIES:
            body["metadata"] = {"traceparent": headers["traceparent"]} | metadata
    key, ordering_key = f"{uuid.uuid4()}", body.pop("ordering_key", None)
    statement = f"INSERT INTO apus_outbox (key, ordering_key, task) VALUES ({mark}, {mark}, {mark})"
    return body.get("idempotency_key", key), (statement, (key, ordering_key, to_json(body).decode()))


# In a relay


class Row(typing.NamedTuple):
    id: int
    key: str
    ordering_key: str | None
    task: str
    tries: int


class Setback(typing.NamedTuple):
    """Why a row stays."""

    problem: str
    #: In seconds; None: it is refused.
    rest: float | None


class Table:
    """The table, over a connection that is used for nothing else.

    Relays of PostgreSQL take turns, by a lock that ends with its transaction. That only saves work: relays that send the same rows make
    the same tasks in the same order. So SQLite needs no such lock, and its writers never wait for a node.
    """

    def __init__(self, connection: typing.Any) -> None:
        self.connection = connection
        self.cursor = connection.cursor()
        self.sql = _dialect(self.cursor)
        if self.sql is _SQLITE:
            connection.isolation_level = "IMMEDIATE"
        else:
            # What the function that connects has set is to last.
            connection.commit()
            connection.autocommit = False

    def _request(self, *statement: typing.Any) -> list[tuple[typing.Any, ...]]:
        self.cursor.execute(*statement)
        return [tuple(row.values() if isinstance(row, dict) else row) for row in self.cursor.fetchall()]

    def take(self, count: int, size: int, but: collections.abc.Collection[str]) -> list[Row] | None:
        """Begins a turn, which `settle` ends. Returns the oldest rows that are ready; None: it is another relay's turn.

        `size`: in bytes; the row that goes beyond it is the last. `but`: ordering keys that are left out.
        """
        sql = self.sql
        if sql is _POSTGRESQL:
            # So the rows are read as of after the lock, and no serializable transaction of the user fails by a relay.
            self.cursor.execute("SET TRANSACTION ISOLATION LEVEL READ COMMITTED")
            ((is_ours, _),) = self._request(
                "SELECT pg_try_advisory_xact_lock(x'61707573'::int, 'apus_outbox'::regclass::oid::int), "
                f"set_config('idle_in_transaction_session_timeout', '{_TURN_SECONDS}s', true)")
            if not is_ours:
                return None
        others = f"AND ordering_key NOT IN ({', '.join([sql.mark] * len(but))})" if but else ""
        # Always from the first row on: a transaction may commit long after those with greater ids.
        return [Row(*row) for row in self._request(f"""
            SELECT id, key, ordering_key, task, tries FROM (
                SELECT *, sum(size) OVER (ORDER BY id) - size AS size_before FROM (
                    SELECT id, key, ordering_key, task, tries, {sql.size} AS size FROM apus_outbox
                    WHERE NOT is_refused AND (rests_until IS NULL OR rests_until <= {sql.now}) AND (ordering_key IS NULL OR ordering_key NOT IN (
                        SELECT ordering_key FROM apus_outbox WHERE rests_until > {sql.now} AND ordering_key IS NOT NULL) {others})
                    ORDER BY id LIMIT {count}) AS oldest) AS summed
            WHERE size_before < {size} ORDER BY id""", tuple(but))]

    def settle(self, ends: dict[int, Setback | None]) -> None:
        """Ends a turn. `ends`: by the ids of rows; None: its task is accepted."""
        mark = self.sql.mark
        if accepted := [f"{id:d}" for id, end in ends.items() if not end]:
            self.cursor.execute(f"DELETE FROM apus_outbox WHERE id IN ({', '.join(accepted)})")
        change = f"UPDATE apus_outbox SET tries = tries + 1, problem = {mark}, {{}} WHERE id = {mark}"
        if refused := [(end.problem, id) for id, end in ends.items() if end and end.rest is None]:
            self.cursor.executemany(change.format("is_refused = TRUE, rests_until = NULL"), refused)
        if resting := [(end.problem, end.rest, id) for id, end in ends.items() if end and end.rest is not None]:
            self.cursor.executemany(change.format(f"rests_until = {self.sql.later}"), resting)
        self.connection.commit()

    def count(self) -> tuple[int, int]:
        """Rows that wait, and rows that are refused."""
        ((rows, refused),) = self._request("SELECT count(*) AS every, count(CASE WHEN is_refused THEN 1 END) AS refused FROM apus_outbox")
        self.connection.commit()
        return rows - refused, refused

    def retry(self) -> int:
        """Makes all rows ready, and returns how many were not."""
        self.cursor.execute("UPDATE apus_outbox SET is_refused = FALSE, rests_until = NULL, tries = 0 WHERE is_refused OR rests_until IS NOT NULL")
        count: int = self.cursor.rowcount
        self.connection.commit()
        return count

    def create(self) -> None:
        if self.sql is _POSTGRESQL:
            # Relays that begin together would both find no table.
            self.cursor.execute("SELECT pg_advisory_xact_lock(x'61707573'::int, 0)")
            # Even an index that is there would wait for all open transactions of the user, and hold up later ones.
            if self._request("SELECT to_regclass('apus_outbox') IS NOT NULL") == [(True,)]:
                self.connection.commit()
                return
        create_outbox(self.cursor)
        self.connection.commit()
