"""The connection types that `submit_in` and `create_outbox` accept, with real drivers, PostgreSQL and SQLite."""

import asyncio
import contextlib
import json
import sqlite3
import subprocess
import sys
import textwrap
import types

import apus
import psycopg
import pytest
from harness import LIBRARY, free_port
from postgres import Postgres

with contextlib.suppress(ModuleNotFoundError):
    import aiosqlite
    import asyncpg
    import psycopg2
    import psycopg2.pool
    import sqlalchemy
    from sqlalchemy import orm
    from sqlalchemy.ext import asyncio as async_orm

# No call in a transaction may warn about autocommit, or leave a coroutine unawaited.
pytestmark = [pytest.mark.second_tier, pytest.mark.filterwarnings("error::RuntimeWarning", "error::pytest.PytestUnraisableExceptionWarning")]
#: Text that resembles the parameter placeholders of every driver.
TEXT = "100% %s ? :p1 $1 {} ' \N{SNOWMAN}"


@apus.Registry().task(ordering_key=TEXT)
def note(text: str) -> None: ...


@pytest.fixture(autouse=True)
def no_node(monkeypatch):
    """A client needs a URL, but `submit_in` contacts no node."""
    monkeypatch.setenv("APUS_URL", f"http://127.0.0.1:{free_port()}")


@pytest.fixture(scope="module")
def postgres():
    with Postgres() as server:
        yield server


class Database:
    """An empty database for the driver that an SQLAlchemy URL scheme names."""

    def __init__(self, scheme, postgres, directory):
        self.scheme, self.is_sqlite = scheme, scheme.startswith("sqlite")
        self.address = f"{directory}/shop.db" if self.is_sqlite else postgres.database()
        self.url = f"{scheme}:///{self.address}" if self.is_sqlite else self.address.replace("postgresql", scheme, 1)

    def connect(self):
        return (sqlite3 if self.is_sqlite else psycopg2 if "psycopg2" in self.scheme else psycopg).connect(self.address)

    def async_engine(self, **options):
        if "asyncpg" in self.scheme:
            return async_orm.create_async_engine("postgresql+asyncpg://", async_creator=lambda: asyncpg.connect(self.address), **options)
        return async_orm.create_async_engine(self.url, **options)

    def create(self):
        with contextlib.closing(self.connect()) as connection:
            apus.create_outbox(connection)
            connection.commit()

    def committed(self):
        """Returns the committed rows as (key, payload), read on a separate connection."""
        with contextlib.closing(self.connect()) as connection:
            cursor = connection.cursor()
            cursor.execute("SELECT key, task FROM apus_outbox ORDER BY id")
            return [(key, json.loads(task)["payload"]) for key, task in cursor.fetchall()]


@pytest.fixture
def database(request, postgres, tmp_path):
    return Database(getattr(request, "param", "postgresql+psycopg"), postgres, tmp_path)


sync_drivers = pytest.mark.parametrize("database", ["postgresql+psycopg", "postgresql+psycopg2", "sqlite"], indirect=True)
async_drivers = pytest.mark.parametrize("database", ["postgresql+asyncpg", "postgresql+psycopg", "sqlite+aiosqlite"], indirect=True)


def check_commit_and_rollback(database, source, commit, rollback):
    apus.create_outbox(source)
    commit()
    note.submit_in(source, "rolled back")
    rollback()
    keys = [note.submit_in(source, TEXT), apus.Client().submit_in(source, "raw", TEXT)]
    assert database.committed() == []
    commit()
    assert database.committed() == list(zip(keys, [{"text": TEXT}, TEXT]))


async def check_async_commit_and_rollback(database, source, commit, rollback):
    with pytest.raises(TypeError, match="is async: use `await apus.acreate_outbox"):
        apus.create_outbox(source)
    await apus.acreate_outbox(source)
    await commit()
    await note.asubmit_in(source, "rolled back")
    await rollback()
    with pytest.raises(TypeError, match="is async: use `await FUNCTION.asubmit_in"):
        note.submit_in(source, "not awaited")
    keys = [await note.asubmit_in(source, TEXT), await apus.AsyncClient().submit_in(source, "raw", TEXT)]
    assert database.committed() == []
    await commit()
    assert database.committed() == list(zip(keys, [{"text": TEXT}, TEXT]))


class ForwardingWrapper:
    def __init__(self, wrapped):
        self._wrapped = wrapped

    def __getattr__(self, name):
        return getattr(self._wrapped, name)


class TransparentProxy(ForwardingWrapper):
    """A proxy that reports the class of the wrapped object, as OpenTelemetry's instrumentation does."""

    __class__ = property(lambda self: self._wrapped.__class__)


class ExecuteOnlyWrapper:
    __slots__ = ("cursor",)

    def __init__(self, cursor):
        self.cursor = cursor

    def execute(self, *statement):
        self.cursor.execute(*statement)


@sync_drivers
@pytest.mark.parametrize(
    "source",
    [
        pytest.param(lambda connection: connection, id="connection"),
        pytest.param(lambda connection: connection.cursor(), id="cursor"),
        pytest.param(TransparentProxy, id="proxied connection"),
        pytest.param(lambda connection: TransparentProxy(connection.cursor()), id="proxied cursor"),
        pytest.param(lambda connection: ExecuteOnlyWrapper(ForwardingWrapper(connection.cursor())), id="nested wrappers"),
        pytest.param(lambda connection: types.SimpleNamespace(execute=connection.cursor().execute), id="bound method"),
    ],
)
def test_submit_in_accepts_driver_connections_and_cursors(database, source):
    with contextlib.closing(database.connect()) as connection:
        check_commit_and_rollback(database, source(connection), connection.commit, connection.rollback)


def test_submit_in_accepts_a_psycopg_raw_cursor(database):
    with database.connect() as connection:
        check_commit_and_rollback(database, psycopg.RawCursor(connection), connection.commit, connection.rollback)


@sync_drivers
@pytest.mark.parametrize(
    "open_source",
    [
        pytest.param(lambda engine: orm.Session(engine), id="Session"),  # noqa: PLW0108  Collection must not need SQLAlchemy.
        pytest.param(lambda engine: orm.scoped_session(orm.sessionmaker(engine)), id="scoped_session"),
        pytest.param(lambda engine: engine.connect(), id="Connection"),
        pytest.param(lambda engine: engine.raw_connection(), id="raw_connection"),
    ],
)
def test_submit_in_accepts_sqlalchemy_sessions_and_connections(database, open_source):
    with contextlib.closing(open_source(sqlalchemy.create_engine(database.url, poolclass=sqlalchemy.NullPool))) as source:
        check_commit_and_rollback(database, source, source.commit, source.rollback)


@async_drivers
@pytest.mark.parametrize(
    "open_source",
    [
        pytest.param(lambda engine: async_orm.AsyncSession(engine), id="AsyncSession"),  # noqa: PLW0108
        pytest.param(lambda engine: async_orm.async_scoped_session(async_orm.async_sessionmaker(engine), asyncio.current_task), id="scoped"),
        pytest.param(lambda engine: engine.connect(), id="AsyncConnection"),
    ],
)
def test_asubmit_in_accepts_async_sqlalchemy_sessions_and_connections(database, open_source):
    async def main():
        source = open_source(database.async_engine(poolclass=sqlalchemy.NullPool))
        if isinstance(source, async_orm.AsyncConnection):
            await source.start()
        try:
            await check_async_commit_and_rollback(database, source, source.commit, source.rollback)
        finally:
            await source.close()

    asyncio.run(main())


@async_drivers
def test_submit_in_works_inside_run_sync(database):
    def submit(session):
        return [note.submit_in(source, TEXT) for source in (session, session.connection(), session.connection().connection.cursor())]

    async def main():
        async with async_orm.AsyncSession(database.async_engine(poolclass=sqlalchemy.NullPool)) as session, session.begin():
            return await session.run_sync(submit)

    database.create()
    keys = asyncio.run(main())
    assert database.committed() == [(key, {"text": TEXT}) for key in keys]


def test_a_session_rolls_back_to_a_savepoint_and_writes_to_the_primary(database):
    primary = sqlalchemy.create_engine(database.url, poolclass=sqlalchemy.NullPool)

    class RoutingSession(orm.Session):
        def get_bind(self, mapper=None, clause=None, **_):
            return primary if isinstance(clause, sqlalchemy.UpdateBase) else sqlalchemy.create_engine("sqlite://")

    database.create()
    with RoutingSession() as session, session.begin():
        key = note.submit_in(session, "kept")
        with pytest.raises(ZeroDivisionError), session.begin_nested():
            note.submit_in(session, "rolled back")
            raise ZeroDivisionError
    assert database.committed() == [(key, {"text": "kept"})]


@pytest.mark.parametrize("is_pooled", [False, True])
def test_asubmit_in_accepts_asyncpg_connections(database, is_pooled):
    async def main():
        async with contextlib.AsyncExitStack() as stack:
            if is_pooled:
                pool = await stack.enter_async_context(asyncpg.create_pool(database.address, min_size=1))
                with pytest.raises(TypeError, match="asyncpg.pool.Pool has no transaction"):
                    await note.asubmit_in(pool, "outside any transaction")
                connection = await stack.enter_async_context(pool.acquire())
            else:
                connection = await asyncpg.connect(database.address)
                stack.push_async_callback(connection.close)
            await connection.execute("BEGIN")
            await check_async_commit_and_rollback(
                database, connection, lambda: connection.execute("COMMIT AND CHAIN"), lambda: connection.execute("ROLLBACK AND CHAIN")
            )
            await connection.execute("COMMIT")
            with pytest.warns(RuntimeWarning, match="autocommit"):
                await note.asubmit_in(connection, "committed at once")

    asyncio.run(main())


@pytest.mark.parametrize("database", ["postgresql+psycopg", "sqlite+aiosqlite"], indirect=True)
@pytest.mark.parametrize("uses_cursor", [False, True])
def test_asubmit_in_accepts_aiosqlite_and_async_psycopg(database, uses_cursor):
    async def main():
        opened = aiosqlite.connect(database.address) if database.is_sqlite else await psycopg.AsyncConnection.connect(database.address)
        async with opened as connection, connection.cursor() as cursor:
            await check_async_commit_and_rollback(database, cursor if uses_cursor else connection, connection.commit, connection.rollback)

    asyncio.run(main())


def run_program(source, *arguments):
    program = f"import sys; sys.path.insert(0, {str(LIBRARY)!r})\n{textwrap.dedent(source)}"
    result = subprocess.run([sys.executable, "-B", "-c", program, *arguments], capture_output=True, text=True, timeout=60, check=False)
    assert result.returncode == 0, result.stderr
    return result.stdout


@pytest.mark.parametrize("database", ["postgresql+psycopg", "sqlite"], indirect=True)
def test_submit_in_accepts_django_connections_with_debug_cursors_and_sentry(database):
    settings = (
        {"ENGINE": "django.db.backends.sqlite3", "NAME": database.address}
        if database.is_sqlite
        else {"ENGINE": "django.db.backends.postgresql", "NAME": "postgres", "OPTIONS": psycopg.conninfo.conninfo_to_dict(database.address)}
    )
    output = run_program(
        """
        import json, warnings
        import apus, django, sentry_sdk
        from django.conf import settings
        from django.db import connection, connections, transaction
        from sentry_sdk.integrations.django import DjangoIntegration

        settings.configure(DEBUG=True, DATABASES={"default": json.loads(sys.argv[1])})
        django.setup()
        sentry_sdk.init(integrations=[DjangoIntegration()], auto_enabling_integrations=False)
        warnings.simplefilter("error", RuntimeWarning)
        for number, source in enumerate([connection, connections["default"], connection.cursor()]):
            apus.create_outbox(source)
            with transaction.atomic():
                apus.Client().submit_in(source, "raw", f"{number} %s")
            with transaction.atomic():
                apus.Client().submit_in(source, "raw", "rolled back")
                transaction.set_rollback(True)
        try:
            apus.Client().submit_in(connection, "raw", "autocommit")
        except RuntimeWarning as warning:
            print(warning)
        """,
        json.dumps(settings),
    )
    assert "autocommit mode" in output
    assert [payload for _, payload in database.committed()] == ["0 %s", "1 %s", "2 %s", "autocommit"]


@sync_drivers
def test_autocommit_warns_outside_a_transaction(database):
    database.create()
    with sqlalchemy.create_engine(database.url, isolation_level="AUTOCOMMIT", poolclass=sqlalchemy.NullPool).connect() as connection:
        cursor = connection.connection.cursor()
        for source in (connection, orm.Session(connection), cursor, cursor.connection):
            with pytest.warns(RuntimeWarning, match="autocommit mode outside a transaction") as caught:
                note.submit_in(source, "committed at once")
            assert [warning.filename for warning in caught] == [__file__]
        cursor.execute("BEGIN")
        note.submit_in(cursor, "rolled back")
        cursor.execute("ROLLBACK")
    assert len(database.committed()) == 4


@async_drivers
def test_async_autocommit_warns(database):
    async def main():
        async with async_orm.AsyncSession(database.async_engine(isolation_level="AUTOCOMMIT", poolclass=sqlalchemy.NullPool)) as session:
            await note.asubmit_in(session, "committed at once")

    database.create()
    with pytest.warns(RuntimeWarning, match="autocommit") as caught:
        asyncio.run(main())
    assert [warning.filename for warning in caught] == [__file__] and len(database.committed()) == 1


def test_unsupported_objects_are_rejected_by_name(database):
    database.create()
    engine = sqlalchemy.create_engine(database.url)
    mysql_cursor = type("Cursor", (), {"__module__": "pymysql.cursors", "execute": print, "rowcount": 1})()
    for source, message in [
        (engine, "sqlalchemy.engine.base.Engine has no transaction: open a session or connection"),
        (database.async_engine(), "AsyncEngine has no transaction"),
        (engine.pool, "QueuePool has no transaction"),
        (orm.sessionmaker(engine), "sessionmaker has no transaction"),
        (async_orm.async_sessionmaker(), "async_sessionmaker has no transaction"),
        (psycopg2.pool.SimpleConnectionPool(0, 1, database.address), "SimpleConnectionPool has no transaction"),
        (orm.Session(), "Session has no default bind"),
        (orm.Session(engine).begin(), "does not support sqlalchemy.orm.session.SessionTransaction"),
        (orm.Session(sqlalchemy.create_mock_engine("mysql://", print)), "needs PostgreSQL or SQLite, but this .*Session uses mysql"),
        (mysql_cursor, "pymysql.cursors.Cursor uses MySQL"),
        (ForwardingWrapper(mysql_cursor), "uses MySQL"),
        (database.address, "does not support str: as the first argument, pass a session"),
        (None, "does not support NoneType"),
        (types.SimpleNamespace(execute=lambda *_: None), "does not support types.SimpleNamespace"),
        (types.SimpleNamespace(execute=lambda *_: None, rowcount=-1), "did not report an inserted row"),
    ]:
        with pytest.raises(TypeError, match=message) as caught:
            note.submit_in(source, "lost")
        assert psycopg.conninfo.conninfo_to_dict(database.address)["password"] not in f"{caught.value}"
        with pytest.raises(TypeError, match=message):
            asyncio.run(note.asubmit_in(source, "lost"))
    assert database.committed() == []


def test_no_other_database_library_is_imported():
    assert (
        run_program("""
        import sqlite3
        import apus, apus.flask

        connection = sqlite3.connect(":memory:")
        apus.create_outbox(connection)
        apus.Client().submit_in(connection, "raw")
        print(sorted({"aiosqlite", "asyncpg", "django", "flask", "psycopg", "psycopg2", "sqlalchemy"} & set(sys.modules)))
        """)
        == "[]\n"
    )
