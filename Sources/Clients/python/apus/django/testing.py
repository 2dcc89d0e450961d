"""Makes the outbox work in Django's tests, where a relay cannot see the rows of the test's transaction.

Only test databases are touched: relaying a real outbox into an in-memory cluster would lose its tasks.
"""

from __future__ import annotations

import concurrent.futures
import json
import sys
import threading
import typing

from django.db import connections

import apus
from apus.codec import current_codec
from apus.django import database, isolation

_relay_lock = threading.Lock()
#: Task ids by idempotency key, for `get_result`: an in-memory cluster cannot search by key.
relayed_ids: dict[str, str] = {}


def relay_outbox(client: apus.Client) -> None:
    """Submits the rows that would be committed by now in production. `apus.testing.Cluster` calls it before it looks for tasks."""
    if not _is_test_run():
        return
    if isolation.is_on_event_loop():
        # Django refuses queries on an event loop.
        with concurrent.futures.ThreadPoolExecutor(1) as thread:
            return thread.submit(_relay_in_temporary_thread, client).result()
    with _relay_lock, database.borrow_test_connections():
        for connection in connections.all():
            is_committed = all(map(database.is_test_block, connection.atomic_blocks)) and not connection.needs_rollback
            if is_committed and (cursor := _outbox_cursor(connection)):
                with cursor:
                    _relay_rows(cursor, client)


def flush_outbox(using: str, **details: typing.Any) -> None:
    """Receives `post_migrate`, which `flush` sends without a plan. `flush` itself skips the table unless the app is installed."""
    if "plan" not in details and _is_test_run() and (cursor := _outbox_cursor(connections[using])):
        with cursor:
            cursor.execute("DELETE FROM apus_outbox")


def _is_test_run() -> bool:
    """Django's test runner and pytest-django call `setup_test_environment`, which creates `mail.outbox`."""
    return hasattr(sys.modules.get("django.core.mail"), "outbox")


def _relay_in_temporary_thread(client: apus.Client) -> None:
    with database.connection_scope(persistent=False):
        relay_outbox(client)


def _outbox_cursor(connection: database.Connection) -> typing.Any:
    """Returns `None` unless this is a test database that has the table and that the current test may use."""
    name, test_name = str(connection.settings_dict["NAME"]), connection.settings_dict["TEST"]["NAME"]
    is_in_memory = connection.vendor == "sqlite" and connection.is_in_memory_db()
    # Parallel test runs add a suffix, which for SQLite precedes the extension.
    is_test_database = is_in_memory or name.startswith(str(test_name).removesuffix(".sqlite3").removesuffix(".db") if test_name else "test_")
    if not is_test_database or connection.settings_dict["TEST"]["MIRROR"]:
        return None
    try:
        connection.ensure_connection()
    except (AssertionError, RuntimeError):
        # This is how `SimpleTestCase` and pytest-django forbid database access.
        return None
    # Unlike `connection.cursor()`, this cursor does not count in `assertNumQueries`.
    cursor = connection.make_cursor(connection.create_cursor())
    if "apus_outbox" in connection.introspection.table_names(cursor):
        return cursor
    cursor.close()
    return None


def _relay_rows(cursor: typing.Any, client: apus.Client) -> None:
    cursor.execute("SELECT id, key, ordering_key, task FROM apus_outbox WHERE NOT is_refused ORDER BY id")
    for row_id, key, ordering_key, task in cursor.fetchall():
        # The client applies the codec again.
        body = {"idempotency_key": key} | ({"ordering_key": ordering_key} if ordering_key else {}) | current_codec().read(json.loads(task))
        try:
            relayed_ids[body["idempotency_key"]] = client.call("POST", "/api/tasks", body)["id"]
        except apus.Refused as error:
            apus.log.error("row %d of apus_outbox was rejected: %s", row_id, error)
            cursor.execute("UPDATE apus_outbox SET is_refused = TRUE, tries = tries + 1, problem = %s WHERE id = %s", [str(error), row_id])
        else:
            cursor.execute("DELETE FROM apus_outbox WHERE id = %s", [row_id])
