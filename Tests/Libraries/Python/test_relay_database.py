"""The relay with a database that hangs, restarts, has the encoding SQL_ASCII, or is behind PgBouncer."""

import contextlib
import json
import os
import select
import shutil
import signal
import socket
import sqlite3
import subprocess
import threading
import uuid

import apus
import psycopg
import pytest
from harness import Program, free_port, until
from postgres import Postgres

with contextlib.suppress(ModuleNotFoundError):
    import psycopg2

pytestmark = pytest.mark.second_tier

#: A program that runs the relay command. If the first argument is JSON, it holds the settings of Django's default database.
COMMAND = """
    import json, runpy, sys

    if sys.argv[1].startswith("{"):
        from django.conf import settings

        settings.configure(DATABASES={"default": json.loads(sys.argv[1])})
        sys.argv[1] = "django:default"
    sys.argv.insert(1, "relay")
    runpy.run_module("apus", run_name="__main__")
    """
each_connector = pytest.mark.parametrize("connector", ["psycopg", "psycopg2", "django"])


@pytest.fixture(scope="module")
def postgres():
    with Postgres() as server:
        yield server


class Outbox:
    def __init__(self, url, node):
        self.url, self.node, self.queue = url, node, f"q{uuid.uuid4().hex}"
        with self.connect() as connection:
            apus.create_outbox(connection)

    def connect(self):
        return psycopg.connect(self.url, client_encoding="UTF8")

    def add(self, payload, **options):
        with self.connect() as connection:
            apus.Client(self.node.url).submit_in(connection, "echo", payload, queue=self.queue, **options)

    def tasks(self):
        return [self.node.task(task["id"]) for task in self.node.request("GET", f"/api/tasks?queue={self.queue}")["tasks"]]

    def wait_until_sent(self, *payloads):
        with self.connect() as connection:
            until(lambda: not connection.execute("SELECT id FROM apus_outbox").fetchall(), "the outbox is empty")
        assert sorted(task["payload"] for task in self.tasks()) == list(payloads)


@pytest.fixture
def outbox(postgres, node):
    return Outbox(postgres.database(), node)


@pytest.fixture
def start_relay(node, tmp_path_factory):
    with contextlib.ExitStack() as stack:

        def start(connector, url, *arguments):
            database = url.replace("postgresql", f"postgresql+{connector}", 1)
            if connector == "django":
                options = psycopg.conninfo.conninfo_to_dict(url) | {"prepare_threshold": 1, "server_side_binding": True}
                database = json.dumps({"ENGINE": "django.db.backends.postgresql", "NAME": options["dbname"], "OPTIONS": options})
            relay = Program(tmp_path_factory.mktemp("relay"), COMMAND, database, "--node", node.url, "--interval", "0.01", *arguments)
            stack.callback(relay.kill)
            return relay

        yield start


class Forwarder:
    """A TCP proxy for PostgreSQL that can drop all data while it keeps the connections open."""

    def __init__(self, target_port):
        self.target_port, self.port = target_port, free_port()
        self.listener = socket.create_server(("127.0.0.1", self.port))
        self.peers, self.silent = {}, set()
        self.silences_new_connections = self.has_dropped_data = self.is_closed = False
        self.thread = threading.Thread(target=self._forward)
        self.thread.start()

    def url(self, url):
        return url.replace(f":{self.target_port}/", f":{self.port}/")

    def silence_open_connections(self):
        self.silent.update(list(self.peers))

    def _forward(self):
        while not self.is_closed:
            for ready in select.select([self.listener, *self.peers], [], [], 0.05)[0]:
                if ready is self.listener:
                    client, server = ready.accept()[0], socket.create_connection(("127.0.0.1", self.target_port))
                    self.peers |= {client: server, server: client}
                    if self.silences_new_connections:
                        self.silent |= {client, server}
                elif ready in self.peers and not self._copy(ready):
                    # Closing the server's side releases the advisory lock, which PostgreSQL would otherwise do after 60 s.
                    for side in (self.peers[ready], ready):
                        del self.peers[side]
                        side.close()

    def _copy(self, source):
        with contextlib.suppress(ConnectionError):
            data = source.recv(1 << 16)
            if source in self.silent:
                self.has_dropped_data = True
            else:
                self.peers[source].sendall(data)
            return bool(data)

    def close(self):
        self.is_closed = True
        self.thread.join()
        for opened in (self.listener, *self.peers):
            opened.close()


@pytest.fixture
def forwarder(postgres):
    with contextlib.closing(Forwarder(postgres.port)) as forwarder:
        yield forwarder


@each_connector
def test_a_silent_database_is_logged_and_the_relay_reconnects(outbox, forwarder, start_relay, connector):
    relay = start_relay(connector, forwarder.url(outbox.url), "--database-timeout", "1")
    outbox.add(1)
    outbox.wait_until_sent(1)
    forwarder.silence_open_connections()
    outbox.add(2)
    relay.wait_for_output("the database did not respond within 1 s")
    relay.wait_for_output("the relay has recovered")
    outbox.wait_until_sent(1, 2)


def test_stop_interrupts_a_query_on_a_connection_from_a_function(outbox, forwarder, node):
    relay = apus.Relay(lambda: psycopg2.connect(forwarder.url(outbox.url)), node.url, interval=0.01, database_timeout=3600)
    thread = relay.start()
    try:
        outbox.add(1)
        outbox.wait_until_sent(1)
        forwarder.silence_open_connections()
        until(lambda: forwarder.has_dropped_data, "the relay waits for a response")
    finally:
        relay.stop()
    until(lambda: not thread.is_alive(), "the relay stops")
    assert "apus-relay-watchdog" not in [thread.name for thread in threading.enumerate()]


def test_sigterm_ends_a_relay_that_is_stuck_connecting(outbox, forwarder, start_relay):
    forwarder.silences_new_connections = True
    relay = start_relay("psycopg2", f"{forwarder.url(outbox.url)}&connect_timeout=3600")
    relay.wait_for_output("relay started")
    until(lambda: forwarder.has_dropped_data, "the relay waits for a response")
    relay.process.send_signal(signal.SIGTERM)
    assert relay.wait_for_exit(30) == 0, relay.output


def test_connecting_to_a_silent_database_times_out(outbox, forwarder, start_relay):
    forwarder.silences_new_connections = True
    relays = [start_relay(each, forwarder.url(outbox.url), "--once", "--database-timeout", "2") for each in ("psycopg", "psycopg2", "django")]
    for relay in relays:
        assert relay.wait_for_exit(30) == 75 and "timeout expired" in relay.output, relay.output


def test_the_relay_survives_a_database_restart(postgres, node, start_relay):
    outboxes = {connector: Outbox(postgres.database(), node) for connector in ("psycopg", "psycopg2", "django")}
    relays = [start_relay(connector, outbox.url) for connector, outbox in outboxes.items()]
    for outbox in outboxes.values():
        outbox.add(1)
        outbox.wait_until_sent(1)
    postgres.stop()
    try:
        for relay in relays:
            relay.wait_for_output("cannot send rows and will retry")
    finally:
        postgres.start()
    for outbox in outboxes.values():
        outbox.add(2)
        outbox.wait_until_sent(1, 2)


def create_database(postgres, options=""):
    name = f"d{uuid.uuid4().hex}"
    with psycopg.connect(f"{postgres.server}/postgres", autocommit=True) as connection:
        connection.execute(f"CREATE DATABASE {name} TEMPLATE template0 {options}")
    return f"{postgres.server}/{name}"


@each_connector
@pytest.mark.parametrize("encoding", ["SQL_ASCII", "LATIN1"])
def test_the_relay_supports_non_utf8_databases(postgres, node, start_relay, connector, encoding):
    outbox = Outbox(create_database(postgres, f"ENCODING '{encoding}'"), node)
    outbox.add("Zo\N{LATIN SMALL LETTER E WITH DIAERESIS}", ordering_key="caf\N{LATIN SMALL LETTER E WITH ACUTE}")
    if encoding == "SQL_ASCII":
        with outbox.connect() as connection:
            connection.execute(r"INSERT INTO apus_outbox (task) VALUES (convert_from('\x22e922', 'SQL_ASCII'))")
    relay = start_relay(connector, outbox.url, "--once")
    assert relay.wait_for_exit() == (encoding == "SQL_ASCII"), relay.output
    assert ("row 2 of apus_outbox was rejected" in relay.output) == (encoding == "SQL_ASCII")
    assert [(task["payload"], task["ordering_key"]) for task in outbox.tasks()] == [("Zo\xeb", "caf\xe9")]


@pytest.fixture(scope="module")
def pgbouncer_port(postgres):
    """PgBouncer in transaction mode, where all clients of a database share one server connection."""
    program = shutil.which("pgbouncer", path=f"{os.environ['PATH']}:/usr/sbin")
    assert program, "PgBouncer is not installed: scripts/setup --all-tests installs it"
    port, log = free_port(), postgres.directory / "pgbouncer.log"
    files = {
        "users.txt": f'"apus" "{psycopg.conninfo.conninfo_to_dict(postgres.server)["password"]}"\n',
        "pgbouncer.ini": f"[databases]\n* = host=127.0.0.1 port={postgres.port}\n[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\n"
        "unix_socket_dir =\nauth_type = plain\nauth_file = users.txt\npool_mode = transaction\ndefault_pool_size = 1\n",
    }
    for name, text in files.items():
        (postgres.directory / name).write_text(text)
        (postgres.directory / name).chmod(0o644)
    with open(log, "wb") as output:
        # Like PostgreSQL, PgBouncer does not run as root.
        process = subprocess.Popen([program, "pgbouncer.ini"], stdout=output, stderr=output, **postgres._popen_options)
    try:
        until(lambda: process.poll() is not None or "process up" in log.read_text(), "PgBouncer is ready")
        assert process.poll() is None, log.read_text()
        yield port
    finally:
        process.kill()
        process.wait()


@each_connector
def test_the_relay_works_through_pgbouncer_in_transaction_mode(postgres, pgbouncer_port, node, start_relay, connector):
    outbox = Outbox(create_database(postgres), node)
    for number in range(2):
        outbox.add(number)
        # A rejected row is updated with `executemany`, which psycopg prepares on first use.
        outbox.add("rejected", priority=11)
        relay = start_relay(connector, outbox.url.replace(f":{postgres.port}/", f":{pgbouncer_port}/"), "--create", "--retry", "--once")
        assert relay.wait_for_exit() == 1, relay.output
    assert sorted(task["payload"] for task in outbox.tasks()) == [0, 1]


def test_libpq_timeouts_are_defaults_that_the_url_overrides(outbox, node):
    with apus.Relay(f"{outbox.url}&keepalives_idle=77", node.url)._table() as table:
        settings = table.connection.info.get_parameters()
    assert [settings[name] for name in ("keepalives_idle", "keepalives_count", "connect_timeout", "tcp_user_timeout")] == ["77", "3", "10", "20000"]


def test_the_relay_accepts_sqlalchemy_urls(outbox, node, tmp_path):
    outbox.add(1)
    url = outbox.url.replace("postgresql", "postgresql+asyncpg", 1).replace("-csearch", "-c+search")
    assert apus.Relay(f"{url}&ssl=disable&prepared_statement_cache_size=0", node.url).drain() == 0
    with contextlib.closing(sqlite3.connect(tmp_path / "shop.db")) as connection, connection:
        apus.create_outbox(connection)
        apus.Client(node.url).submit_in(connection, "echo", 2, queue=outbox.queue)
    assert apus.Relay(f"sqlite+aiosqlite:///{tmp_path}/shop.db?timeout=5", node.url).drain() == 0
    outbox.wait_until_sent(1, 2)


def test_unusable_databases_and_timeouts_are_rejected(node):
    for url, message in [
        ("mysql+pymysql://ann:sesame@db/shop", "must be postgresql://"),
        ("sqlite+aiosqlite://", "in-memory"),
        ("sqlite:///:memory:", "in-memory"),
        ("postgresql:sesame", "must have the form"),
    ]:
        with pytest.raises(ValueError, match=message) as caught:
            apus.Relay(url, node.url)
        assert "sesame" not in f"{caught.value}"
    with pytest.raises(ValueError, match="database_timeout must be above 0"):
        apus.Relay("sqlite:shop.db", node.url, database_timeout=0)
    with pytest.raises(TypeError, match="must return a psycopg, psycopg2 or sqlite3 connection, got coroutine"):
        apus.Relay(lambda: psycopg.AsyncConnection.connect("never opened"), node.url).drain()
