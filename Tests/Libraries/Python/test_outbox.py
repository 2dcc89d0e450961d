"""Submissions in a transaction, with a real PostgreSQL, SQLite and a real node.

`APUS_TEST_TRANSACTIONS=10000` scales up the crash test.
"""

import asyncio
import collections
import contextlib
import itertools
import json
import os
import random
import signal
import sqlite3
import subprocess
import sys
import uuid

import apus
import psycopg
import pytest
from harness import LIBRARY, Node, Program, until
from postgres import Postgres

with contextlib.suppress(ModuleNotFoundError):
    import psycopg2

pytestmark = pytest.mark.second_tier

#: Keeps tasks scheduled, so that tests can count them.
DELAYED = {"delay": 3600}


@pytest.fixture(scope="module")
def postgres():
    with Postgres() as server:
        yield server


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    """A separate node, because these tests leave tasks and task types behind."""
    node = Node(tmp_path_factory.mktemp("node"))
    yield node
    node.stop()


class Shop:
    """A test database with an outbox table and a unique queue."""

    def __init__(self, connect, address, node):
        self.connect, self.address, self.node = connect, address, node
        self.queue = f"q{uuid.uuid4().hex}"
        self.client = apus.Client(node.url)
        self.relay = apus.Relay(connect, node.url, interval=0.01)
        with self.transaction() as cursor:
            apus.create_outbox(cursor)
            apus.create_outbox(cursor)

    @contextlib.contextmanager
    def transaction(self):
        with contextlib.closing(self.connect()) as connection:
            yield connection.cursor()
            connection.commit()

    def add(self, cursor, payload, **options):
        return self.client.submit_in(cursor, "outbox.invoice", payload, **{"queue": self.queue, **DELAYED, **options})

    def sql(self, statement):
        with self.transaction() as cursor:
            cursor.execute(statement)
            return cursor.fetchall() if cursor.description else None

    def payloads(self, queue=None):
        return [self.node.task(task["id"])["payload"] for task in list_tasks(self.node, queue or self.queue)]


def list_tasks(node, queue):
    """Returns the queue's tasks sorted by id, which on a single node is the order of acceptance."""
    tasks, cursor = [], ""
    while cursor is not None:
        page = node.request("GET", f"/api/tasks?queue={queue}&limit=1000" + (f"&cursor={cursor}" if cursor else ""))
        tasks, cursor = tasks + page["tasks"], page["next_cursor"]
    return sorted(tasks, key=lambda task: task["id"])


@pytest.fixture
def shop(request, node, tmp_path):
    driver = getattr(request, "param", "psycopg")
    if driver == "sqlite3":
        return Shop(lambda: sqlite3.connect(tmp_path / "shop.db", timeout=30), f"sqlite:{tmp_path}/shop.db", node)
    address = request.getfixturevalue("postgres").database()
    return Shop(lambda: {"psycopg": psycopg, "psycopg2": psycopg2}[driver].connect(address), address, node)


each_driver = pytest.mark.parametrize("shop", ["psycopg", "psycopg2", "sqlite3"], indirect=True)


def run_relay_command(*arguments, **environment):
    completed = subprocess.run(
        [sys.executable, "-B", "-m", "apus", "relay", *arguments],
        env=os.environ | {"PYTHONPATH": f"{LIBRARY}"} | environment,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    return completed.returncode, completed.stdout + completed.stderr


@each_driver
def test_a_commit_creates_the_task_and_a_rollback_does_not(shop):
    @apus.Registry().task(queue=shop.queue, ordering_key=lambda cursor: cursor, **DELAYED)
    def typed(cursor: str) -> None: ...

    odd = "100 % ? %s '\0 \N{SNOWMAN}"
    with shop.transaction() as cursor:
        key = shop.add(cursor, odd)
        typed.submit_in(cursor, cursor="ann")
    with pytest.raises(ZeroDivisionError), shop.transaction() as cursor:
        shop.add(cursor, "undone")
        raise ZeroDivisionError
    assert shop.payloads() == []
    assert apus.Relay(shop.address, shop.node.url).retry() == 0
    assert shop.relay.drain() == 0
    tasks = {task["task_type"]: shop.node.task(task["id"]) for task in list_tasks(shop.node, shop.queue)}
    assert len(shop.payloads()) == 2
    assert (tasks["outbox.invoice"]["payload"], tasks["outbox.invoice"]["idempotency_key"]) == (odd, key)
    assert (tasks["typed"]["payload"], tasks["typed"]["ordering_key"]) == ({"cursor": "ann"}, "ann")


def test_a_transaction_that_commits_late_is_not_skipped(shop):
    with shop.transaction() as slow:
        shop.add(slow, "slow")
        with shop.transaction() as quick:
            shop.add(quick, "quick")
        assert shop.relay.drain() == 0 and shop.payloads() == ["quick"]
    assert shop.relay.drain() == 0 and shop.payloads() == ["quick", "slow"]


def test_an_async_cursor_works_with_asubmit_in_and_is_rejected_by_submit_in(shop):
    @apus.Registry().task(queue=shop.queue, **DELAYED)
    def awaited(order: int) -> None: ...

    async def order():
        async with await psycopg.AsyncConnection.connect(shop.address) as connection:
            await awaited.asubmit_in(connection.cursor(), 7)
            await apus.AsyncClient(shop.node.url).submit_in(connection, "outbox.invoice", 8, queue=shop.queue, **DELAYED)
            with pytest.raises(TypeError, match="asubmit_in"):
                awaited.submit_in(connection.cursor(), 9)

    asyncio.run(order())
    assert shop.relay.drain() == 0 and sorted(shop.payloads(), key=json.dumps) == [8, {"order": 7}]


@pytest.mark.parametrize("shop", ["sqlite3"], indirect=True)
def test_invalid_tasks_are_rejected_in_the_transaction(shop):
    with shop.transaction() as cursor:
        # More bytes than a relay reads in one pass.
        for _ in range(5):
            shop.add(cursor, "x" * ((1 << 20) - 2))
        with pytest.raises(apus.Refused, match="1048577 bytes as JSON, and the limit is 1048576"):
            shop.add(cursor, "x" * ((1 << 20) - 1))
        with pytest.raises(apus.Refused, match="payload.when is of type object"):
            shop.add(cursor, {"when": object()})
        with pytest.raises(TypeError, match="ordering_key must be a string"):
            shop.add(cursor, 1, ordering_key=7)
        with pytest.raises(TypeError, match="does not support str"):
            shop.client.submit_in("outbox.invoice", "forgotten")
    assert shop.relay.drain() == 0 and len(list_tasks(shop.node, shop.queue)) == 5


@each_driver
def test_rejected_rows_stay_and_block_no_other_row(shop):
    with shop.transaction() as cursor:
        shop.add(cursor, 1, ordering_key="ann", priority=11)
        shop.add(cursor, 2, ordering_key="ann")
        # Each of the first two makes a node reject the whole batch: one by its header, one by its JSON.
        shop.client.submit_in(cursor, "t" * 64)
        for task in ('{"task_type": "noop", "payload": NaN}', "no JSON", "[]", '{"task_type": "noop", "ordering_key": "ann"}'):
            cursor.execute(f"INSERT INTO apus_outbox (task) VALUES ('{task}')")
        # A row as a program in another language would write it.
        cursor.execute(f"""INSERT INTO apus_outbox (task) VALUES (' {{"task_type": "noop", "queue": "{shop.queue}", "payload": 3}}')""")
        shop.add(cursor, 4, idempotency_key=shop.queue)
        shop.add(cursor, 4, idempotency_key=shop.queue)
    assert shop.relay.drain() == 6 and sorted(shop.payloads()) == [2, 3, 4]
    with shop.transaction() as cursor:
        shop.add(cursor, 5, idempotency_key=shop.queue)
    assert shop.relay.drain() == 7
    problems = [problem for (problem,) in shop.sql("SELECT problem FROM apus_outbox WHERE is_refused AND tries = 1 ORDER BY id")]
    words = ["/priority", "Apus-Declared", "expected a JSON value", "JSON object", "JSON object", "column", "different request"]
    assert len(problems) == 7 and all(word in problem for word, problem in zip(words, problems)), problems

    shop.sql("""UPDATE apus_outbox SET task = replace(task, '"priority":11', '"priority":10')""")
    assert shop.relay.retry() == 7
    assert shop.relay.drain() == 6 and sorted(shop.payloads()) == [1, 2, 3, 4]


@each_driver
def test_a_full_queue_blocks_only_the_ordering_key_of_its_row(shop):
    full = f"{shop.queue}.full"
    shop.node.request("PATCH", f"/api/queues/{full}", {"max_length": 1})
    shop.client.submit("noop", 0, queue=full, **DELAYED)
    with shop.transaction() as cursor:
        shop.add(cursor, "ann 1", ordering_key="ann", queue=full)
        shop.add(cursor, "ann 2", ordering_key="ann")
        shop.add(cursor, "bob", ordering_key="bob")
    assert shop.relay.drain() == 2 and shop.payloads() == ["bob"]
    assert not shop.sql("SELECT id FROM apus_outbox WHERE is_refused")
    shop.node.request("PATCH", f"/api/queues/{full}", {"max_length": None})
    with shop.relay.running():
        until(lambda: not shop.sql("SELECT id FROM apus_outbox"), "all rows are sent")
    assert (shop.payloads(full), shop.payloads()) == ([0, "ann 1"], ["bob", "ann 2"])


def test_a_key_with_many_rows_does_not_starve_other_rows(shop, monkeypatch):
    monkeypatch.setattr("apus.relay._MAX_ROWS_PER_PASS", 5)
    monkeypatch.setattr("apus.relay._PASS_SECONDS", 0)
    with shop.transaction() as cursor:
        for number in range(12):
            shop.add(cursor, number, ordering_key="ann")
        shop.add(cursor, "bob")
    assert shop.relay.drain() == 0 and shop.payloads() == [0, "bob", *range(1, 12)]


def test_resending_a_row_creates_no_duplicate_task_with_any_token(shop):
    with shop.transaction() as cursor:
        shop.add(cursor, 1)
        cursor.execute("CREATE TABLE copy AS SELECT key, task FROM apus_outbox")
    token = shop.node.request("POST", f"/api/tokens/{shop.queue}", {"scopes": ["submit"], "queues": [shop.queue]})["token"]
    narrow = apus.Relay(shop.connect, shop.node.url, token=token, key_window=60)
    for relay in (shop.relay, shop.relay, narrow):
        assert relay.drain() == 0 and shop.payloads() == [1]
        shop.sql("INSERT INTO apus_outbox (key, task) SELECT * FROM copy")

    # An error caused by the token (missing permission or revocation) must not mark the row as rejected.
    with shop.transaction() as cursor:
        shop.add(cursor, 2, queue=f"{shop.queue}.other")
    assert narrow.drain() == 1
    shop.node.request("POST", f"/api/tokens/{shop.queue}.other", {"scopes": ["watch"]})
    shop.node.request("DELETE", f"/api/tokens/{shop.queue}")
    assert not shop.sql("SELECT id FROM apus_outbox WHERE is_refused")
    narrow.retry()
    with pytest.raises(apus.Refused, match="revoked"):
        narrow.drain()
    assert shop.relay.drain() == 0 and shop.payloads(f"{shop.queue}.other") == [2]


@pytest.mark.parametrize("shop", ["psycopg2", "sqlite3"], indirect=True)
def test_concurrent_relays_keep_the_order_of_each_key(shop):
    with contextlib.ExitStack() as relays:
        for _ in range(3):
            relays.enter_context(apus.Relay(shop.connect, shop.node.url, interval=0.005).running())
        for first in range(0, 90, 9):
            with shop.transaction() as cursor:
                for number in range(first, first + 9):
                    shop.add(cursor, number, ordering_key=f"{number % 3}")
        until(lambda: not shop.sql("SELECT id FROM apus_outbox"), "all rows are sent")
    assert sorted(shop.payloads(), key=lambda number: number % 3) == sorted(range(90), key=lambda number: number % 3)


def test_a_relay_reconnects_when_its_connection_is_terminated(shop):
    others = f"FROM pg_stat_activity WHERE application_name = '{shop.queue}'"
    with apus.Relay(f"{shop.address}&application_name={shop.queue}", shop.node.url, interval=0.01).running():
        for number in range(2):
            with shop.transaction() as cursor:
                shop.add(cursor, number)
            until(lambda: not shop.sql("SELECT id FROM apus_outbox"), "the row is sent")
            until(lambda: shop.sql(f"SELECT pg_terminate_backend(pid) {others}"), "the relay has a connection")
    assert shop.payloads() == [0, 1]


@pytest.mark.parametrize("driver", ["psycopg", "psycopg2"])
def test_a_forked_child_runs_its_own_relay_without_affecting_the_parent(shop, run, driver):
    program = run(
        f"""
        import gc, os, sys, time
        import apus, {driver} as driver

        url, address, queue = sys.argv[1:]
        connections = []

        def connect():
            connections.append(os.getpid())
            return driver.connect(address)

        def add(number):
            connection = driver.connect(address)
            cursor = connection.cursor()
            apus.Client(url).submit_in(cursor, "outbox.invoice", number, queue=queue, delay=3600)
            connection.commit()
            cursor.execute("SELECT id FROM apus_outbox")
            while cursor.fetchall():
                time.sleep(0.01)
                cursor.execute("SELECT id FROM apus_outbox")
            connection.close()

        relay = apus.Relay(connect, url, interval=0.01)
        with relay.running():
            add(0)
            for number in range(1, 6):
                if not (child := os.fork()):
                    with relay.running():
                        add(number)
                    relay.drain()
                    gc.collect()
                    os._exit(0)
                assert os.waitpid(child, 0)[1] == 0
            add(6)
        assert connections == [os.getpid()], "the parent kept its connection"
        """,
        shop.address,
        shop.queue,
        url=shop.node.url,
    )
    assert program.wait_for_exit() == 0, program.output
    assert shop.payloads() == list(range(7))


def test_a_relay_that_hangs_loses_the_lock(shop, monkeypatch):
    with shop.transaction() as cursor:
        shop.add(cursor, 1)
    with shop.relay._table() as table:
        assert len(table.take(10, 1000, ())) == 1
        with pytest.raises(apus.Unavailable, match="another relay"):
            shop.relay.drain(timeout=0)
    with shop.relay._table() as table:
        # On a busy machine the lock may be lost before the query ends.
        with monkeypatch.context() as patch, contextlib.suppress(psycopg.Error):
            patch.setattr("apus.outbox._LOCK_IDLE_SECONDS", 0.1)
            until(lambda: table.take(10, 1000, ()) or table.settle({}), "the relay holds the lock")
        assert shop.relay.drain() == 0 and shop.payloads() == [1]


def test_the_relay_command_reports_errors_clearly(node, postgres, tmp_path):
    address = postgres.database()
    code, output = run_relay_command("mysql://ann:sesame@db/shop", "--node", node.url)
    assert code == 2 and "postgresql://USER@HOST/NAME" in output and "sesame" not in output, output
    with pytest.raises(sqlite3.OperationalError, match="unable to open"):
        apus.Relay(f"sqlite:{tmp_path}/misspelt.db", node.url).drain()
    code, output = run_relay_command(address, "--once", "--node", node.url)
    assert code == 75 and "--create" in output and "Traceback" not in output, output
    assert run_relay_command("--create", "--once", APUS_DATABASE=address, APUS_URL=node.url) == (0, "rows remaining: 0\n")
    with psycopg.connect(address) as connection:
        apus.Client(node.url).submit_in(connection, "noop", priority=11)
    code, output = run_relay_command(address, "--create", "--retry", "--once", "--node", node.url)
    assert code == 1 and "row 1 of apus_outbox was rejected" in output and "/priority" in output, output
    for name, good, bad in (("interval", 3600, 3601), ("interval", 0.001, 0), ("key_window", 1, 0), ("key_window", 31_536_000, 31_536_001)):
        apus.Relay(address, node.url, **{name: good})
        with pytest.raises(ValueError, match=name):
            apus.Relay(address, node.url, **{name: bad})


ORDERS = """
    import sys
    import apus, psycopg

    @apus.task(queue="orders", delay=3600, ordering_key=lambda order: f"customer-{order % 50}")
    def invoice(order: int) -> None: ...

    with psycopg.connect(sys.argv[1]) as db:
        # A sequence never repeats a number, even after a rollback.
        while (order := db.execute("SELECT nextval('numbers')").fetchone()[0]) <= int(sys.argv[2]):
            db.execute("INSERT INTO orders VALUES (%s)", [order])
            invoice.submit_in(db.cursor(), order)
            # Makes most kills land between the insert and the commit.
            db.execute("SELECT pg_sleep(0.003)")
            db.rollback() if order % 10 == 0 else db.commit()
    """
RELAY = "import runpy; runpy.run_module('apus', run_name='__main__')"


class RestartableNode(Node):
    """A node that restarts on the same ports."""

    def __init__(self, directory):
        super().__init__(directory)
        self.arguments = self.process.args

    def kill(self):
        self.process.kill()
        self.process.wait()

    def start(self):
        def is_back():
            # Another process may briefly hold one of its ports.
            if self.process.poll() is not None:
                with open(self.directory / "log", "ab") as log:
                    self.process = subprocess.Popen(self.arguments, stdout=log, stderr=log)
            return self.is_ready()

        until(is_back, "the node is back", 60)


def test_every_commit_yields_one_task_when_the_program_relays_and_node_are_killed(postgres, tmp_path_factory):
    count = int(os.environ.get("APUS_TEST_TRANSACTIONS", "400"))
    address, rng, kills = postgres.database(), random.Random(count), collections.Counter()
    with contextlib.ExitStack() as stack:
        node = RestartableNode(tmp_path_factory.mktemp("node"))
        stack.callback(node.stop)
        db = stack.enter_context(psycopg.connect(address, autocommit=True))
        db.execute("CREATE SEQUENCE numbers; CREATE TABLE orders (id INT PRIMARY KEY)")
        apus.create_outbox(db)

        def query_value(statement):
            return db.execute(statement).fetchone()[0]

        def lock_rows():
            if db.execute("SELECT id FROM apus_outbox FOR UPDATE SKIP LOCKED").fetchall():
                return "held"
            return programs["program"].process.poll() == 0 and "program finished"

        def start(name):
            arguments = (ORDERS, address, f"{count}") if name == "program" else (RELAY, "relay", address, "--node", node.url, "--interval", "0.01")
            return Program(tmp_path_factory.mktemp("program"), *arguments)

        programs = {name: start(name) for name in ("program", "relay 1", "relay 2")}
        stack.callback(lambda: [program.kill() for program in programs.values()])
        for number, victim in zip(range(100, count, 100), itertools.cycle(["relays", "program", "node", "relays", "program"])):
            kill_at = number + rng.randrange(50)
            until(lambda kill_at=kill_at: query_value("SELECT last_value FROM numbers") >= kill_at, "more orders are placed", 60)
            kills[victim] += 1
            if victim == "node":
                node.kill()
                node.start()
                continue
            with db.transaction():
                if victim == "relays" and until(lock_rows, "the outbox has rows") == "held":
                    # The worst time for a kill: a node has accepted the rows, and the relay is waiting for this lock to delete them.
                    until(lambda: query_value("SELECT count(*) FROM pg_locks WHERE NOT granted"), "a relay has sent rows")
                for name in [name for name in programs if name[:5] == victim[:5]]:
                    programs[name].kill()
                    programs[name] = start(name)
        assert programs["program"].wait_for_exit(300) == 0, programs["program"].output
        until(lambda: not query_value("SELECT count(*) FROM apus_outbox"), "all rows are sent", 120)
        for name in ("relay 1", "relay 2"):
            programs[name].wait_for_output("relay started")
            programs[name].process.send_signal(signal.SIGTERM)
            assert programs[name].wait_for_exit() == 0, programs[name].output

        commits = [order for (order,) in db.execute("SELECT id FROM orders ORDER BY id")]
        tasks = [node.task(task["id"])["payload"]["order"] for task in list_tasks(node, "orders")]
        print(f"{count} transactions, {len(commits)} commits, {len(tasks)} tasks; kills: {dict(kills)}")
        assert count * 0.9 - kills["program"] <= len(commits) <= count * 0.9
        assert sorted(tasks, key=lambda order: order % 50) == sorted(commits, key=lambda order: order % 50)
