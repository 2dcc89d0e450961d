"""Runs a statement in the transaction of an application's session, connection or cursor, whichever library it comes from.

Libraries are recognized by the module names of their classes, so none is imported unless the application already uses it.
"""

from __future__ import annotations

import collections.abc
import contextlib
import importlib
import typing

_SUPPORTED_OBJECTS = "a session or connection of SQLAlchemy, or a connection or cursor of psycopg, psycopg2, asyncpg, sqlite3, aiosqlite or Django"
_SUPPORTED_VENDORS = ("postgresql", "sqlite")
#: The vendor and the parameter placeholder of each driver, by module. `{}` stands for the position of the parameter.
_DRIVERS = {
    **dict.fromkeys(("psycopg", "psycopg2", "psycopg2cffi", "pg8000"), ("postgresql", "%s")),
    **dict.fromkeys(("asyncpg", "sqlalchemy.dialects.postgresql.asyncpg"), ("postgresql", "${}")),
    **dict.fromkeys(("sqlite3", "aiosqlite", "pysqlite3", "sqlcipher3"), ("sqlite", "?")),
    # Django takes `%s` on every database, and its connection knows the vendor.
    **dict.fromkeys(("django.db.backends.utils", "django.db.backends.base", "django.utils.connection"), ("django", "%s")),
    **dict.fromkeys(("MySQLdb", "pymysql", "mysql", "mariadb", "aiomysql", "asyncmy"), ("MySQL", "")),
    **dict.fromkeys(("oracledb", "cx_Oracle"), ("Oracle", "")),
    "pymssql": ("SQL Server", ""),
    "pyodbc": ("ODBC", ""),
    "duckdb": ("DuckDB", ""),
    "_duckdb": ("DuckDB", ""),
}
_SQLALCHEMY_CLASSES = {"Session", "scoped_session", "Connection", "AsyncSession", "async_scoped_session", "AsyncConnection"}
#: How many layers of wrappers are searched for the driver's object.
_MAX_WRAPPER_DEPTH = 3


class DriverAdapter:
    """A connection or cursor of a driver or of Django, possibly inside a wrapper. Statements go through the wrapper."""

    def __init__(self, source: typing.Any) -> None:
        self.source = source
        if not callable(getattr(source, "execute", None)) and not callable(getattr(source, "cursor", None)):
            raise _unsupported(source)
        self._inner, self._module = _find_driver(source)
        # An unknown object has to be a DB-API cursor, so that `verify_insert` can check that it wrote the row.
        if not self._module and not hasattr(source, "rowcount"):
            raise _unsupported(source)
        self.vendor, self.placeholder = _DRIVERS.get(self._module, ("postgresql", "%s"))
        if self.vendor == "django":
            self._inner = getattr(self._inner, "db", self._inner)
            self.vendor = self._inner.vendor
        elif self._module == "psycopg" and any(cls.__name__.endswith("RawCursor") for cls in self._inner.__class__.__mro__):
            self.placeholder = "${}"

    @property
    def driver_connection(self) -> typing.Any:
        # A pg8000 cursor issues a warning when its `connection` is read.
        return getattr(self._inner, "_c" if self._module == "pg8000" else "connection", self._inner)

    def execute(self, sql: str, parameters: tuple[typing.Any, ...] = ()) -> typing.Any:
        """Returns an awaitable if the driver is async."""
        # Without parameters, drivers leave a `%` in the statement alone.
        arguments = parameters if self._module == "asyncpg" or not parameters else (parameters,)
        if hasattr(self.source, "execute"):
            return self.source.execute(sql, *arguments)
        with contextlib.closing(self.source.cursor()) as cursor:
            if not hasattr(cursor, "execute"):
                raise _unsupported(self.source)
            return cursor.execute(sql, *arguments)

    def verify_insert(self) -> None:
        """Known drivers raise if an insert fails. An unknown cursor might ignore it."""
        if not self._module and self.source.rowcount != 1:
            raise TypeError(f"{qualified_type_name(self.source)} did not report an inserted row: pass {_SUPPORTED_OBJECTS}")


class SQLAlchemyAdapter:
    """A session or connection of SQLAlchemy. Statements go through SQLAlchemy, so that it begins the transaction and later commits it."""

    placeholder = ":p{}"

    def __init__(self, source: typing.Any) -> None:
        self._sqlalchemy = importlib.import_module("sqlalchemy")
        # Calling a scoped session returns the session of the current scope.
        self.source = source() if hasattr(source, "session_factory") else source
        self.driver_connection: typing.Any = None
        # A session that routes between a primary and replicas has to see that this is a write.
        self._clause = self._sqlalchemy.table("apus_outbox").insert()
        try:
            bind = self.source.get_bind(clause=self._clause) if hasattr(self.source, "get_bind") else self.source
        except self._sqlalchemy.exc.UnboundExecutionError:
            raise TypeError(
                f"this {qualified_type_name(source)} has no default bind: pass the connection to the database that has "
                'the outbox, such as session.connection(bind_arguments={"mapper": Order})'
            ) from None
        self.vendor: str = bind.dialect.name

    def execute(self, sql: str, parameters: tuple[typing.Any, ...] = ()) -> typing.Any:
        """Returns an awaitable if the session or connection is async."""
        if hasattr(self.source, "run_sync"):
            return self.source.run_sync(self._execute, sql, parameters)
        return self._execute(self.source, sql, parameters)

    def _execute(self, source: typing.Any, sql: str, parameters: tuple[typing.Any, ...]) -> None:
        # Unlike `Session.execute`, this does not flush objects that the application is still filling in.
        connection = source.connection(bind_arguments={"clause": self._clause}) if hasattr(source, "get_bind") else source
        self.driver_connection = connection.connection.driver_connection
        connection.execute(self._sqlalchemy.text(sql), {f"p{position}": value for position, value in enumerate(parameters, 1)})

    def verify_insert(self) -> None:
        """SQLAlchemy raises if an insert fails."""


DatabaseAdapter = DriverAdapter | SQLAlchemyAdapter


def adapt_database(source: typing.Any) -> DatabaseAdapter:
    """Raises `TypeError` unless `source` can write to the outbox in the caller's transaction."""
    classes = {(cls.__module__.partition(".")[0], cls.__name__) for cls in source.__class__.__mro__}
    for package, name in classes:
        # Some of these have an `execute`, which would commit on a connection of its own.
        if package.startswith(("sqlalchemy", "asyncpg", "psycopg", "aiopg")) and name.endswith(("Engine", "Pool", "sessionmaker")):
            raise TypeError(f"{qualified_type_name(source)} has no transaction: open a session or connection from it, and pass that")
    is_sqlalchemy = any(("sqlalchemy", name) in classes for name in _SQLALCHEMY_CLASSES)
    adapter = SQLAlchemyAdapter(source) if is_sqlalchemy else DriverAdapter(source)
    if adapter.vendor not in _SUPPORTED_VENDORS:
        raise TypeError(
            f"the outbox needs PostgreSQL or SQLite, but this {qualified_type_name(source)} uses {adapter.vendor}: "
            "call submit() after the commit instead"
        )
    return adapter


def has_autocommitted(connection: typing.Any) -> bool:
    """Whether a driver's connection that has just run an insert is outside a transaction."""
    if hasattr(connection, "in_transaction"):  # sqlite3, aiosqlite
        return connection.in_transaction is False
    if hasattr(connection, "is_in_transaction"):  # asyncpg
        return not connection.is_in_transaction()
    if hasattr(getattr(connection, "info", None), "transaction_status"):  # psycopg, psycopg2
        return bool(connection.info.transaction_status == 0)
    return getattr(connection, "autocommit", False) is True


def qualified_type_name(value: typing.Any) -> str:
    """Errors name the type, because the `repr` of a connection or a URL can contain a password."""
    return f"{value.__class__.__module__}.{value.__class__.__qualname__}".removeprefix("builtins.")


def _unsupported(source: typing.Any) -> TypeError:
    return TypeError(f"the outbox does not support {qualified_type_name(source)}: as the first argument, pass {_SUPPORTED_OBJECTS}")


def _find_driver(source: typing.Any) -> tuple[typing.Any, str]:
    """Returns the outermost object of a known driver in `source`, and its key in `_DRIVERS`. The key is empty if there is none."""
    layer = [source]
    for _ in range(_MAX_WRAPPER_DEPTH + 1):
        for candidate in layer:
            # Proxies, such as those of OpenTelemetry, forward `__class__`, which `type()` would bypass.
            for cls in candidate.__class__.__mro__:
                modules = [module for module in _DRIVERS if f"{cls.__module__}.".startswith(f"{module}.")]
                # Only connections and cursors count, not a driver's pools or settings.
                if modules and (hasattr(candidate, "cursor") or hasattr(candidate, "rowcount")):
                    return candidate, max(modules, key=len)
        layer = [inner for wrapper in layer for inner in _wrapped_objects(wrapper)]
    return source, ""


def _wrapped_objects(wrapper: typing.Any) -> collections.abc.Iterator[typing.Any]:
    """Yields the objects to which a wrapper might delegate."""
    # Reading only stored attributes avoids running the wrapper's properties and `__getattr__`.
    slots = [name for cls in type(wrapper).__mro__ for name in vars(cls).get("__slots__", ())]
    for name in ("__dict__", "__self__", *slots):
        with contextlib.suppress(AttributeError):
            value = object.__getattribute__(wrapper, name)
            yield from list(value.values()) if name == "__dict__" else [value]
