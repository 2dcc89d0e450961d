# Generated from the package `apus` by scripts/bundle.py. Do not edit.
"""Workers and clients of an Apus cluster. Needs only Python 3.10 or later and its standard library.

A worker runs task functions, whichever node holds their tasks:

    # shop.py
    import apus

    @apus.task(timeout=60)
    def resize(photo: str, width: int = 640) -> int:
        return width // 2

    $ APUS_URL=http://127.0.0.1:8000,http://127.0.0.1:8001 python -m apus worker shop

Another program submits them to the nodes in the environment variable APUS_URL:

    import shop

    print(shop.resize.submit("a.png", width=100).result())

`Client` submits tasks of any type, and reaches the rest of the HTTP API.
"""

from __future__ import annotations

import abc
import asyncio
import atexit
import base64
import collections
import collections.abc
import concurrent.futures
import contextlib
import contextvars
import copy
import dataclasses
import datetime
import decimal
import difflib
import enum
import fnmatch
import functools
import hashlib
import importlib
import inspect
import ipaddress
import json
import logging
import math
import mimetypes
import operator
import os
import pathlib
import queue
import random
import re
import signal
import socket
import ssl
import string
import sys
import tempfile
import threading
import time
import traceback
import types
import typing
import urllib.parse
import uuid
import warnings
import weakref
import zlib


# apus/aliases.py

Handler = collections.abc.Callable[..., typing.Any]
H = typing.TypeVar("H", bound=Handler)
A = typing.TypeVar("A")
P = typing.ParamSpec("P")
#: The parameters of `submit`. For chunks and raw payloads they differ from `P`, the parameters of the function.
S = typing.ParamSpec("S")
#: The result of a task.
R = typing.TypeVar("R")
#: What a direct call returns: a coroutine, if the function is `async`.
C = typing.TypeVar("C")
Duration = float | datetime.timedelta
#: An option that is computed from the arguments of each call.
Computed = collections.abc.Callable[..., A]
Async = collections.abc.Coroutine[typing.Any, typing.Any, A]


# apus/limits.py

#: The size limit of a request, minus space for the JSON around the result.
MAX_RESULT_BYTES = (16 << 20) - 1024
MAX_CHECKPOINT_BYTES = 4 << 10
MAX_SIGNAL_NAME_BYTES = 200
MAX_AWAITED = 100
MAX_WAIT_SECONDS = 31_536_000
MAX_FILE_BYTES = 12_000_000
#: Added to the request timeout for the upload or download of a file.
FILE_TRANSFER_SECONDS = 60
#: For the names of workers, schedules, task types and failure types.
MAX_NAME_BYTES = 63
#: Nodes keep 4096 bytes of an error message. Earlier versions keep the end of a longer one, which loses the cause.
MAX_ERROR_BYTES = 4095
MAX_RETRY_AFTER_SECONDS = 86_400
MAX_JSON_DEPTH = 128
#: Batches stay below the limits of a node, so that one large result does not delay the others.
MAX_BATCH_OUTCOMES = 100
MAX_BATCH_BYTES = 4 << 20
#: The lifetime of a generated idempotency key. It only has to cover the retries of one request, and nodes have capacity for a million keys.
GENERATED_KEY_SECONDS = 600
MAX_KEY_SECONDS = 31_536_000
FINAL_STATUSES = ("completed", "failed", "cancelled", "expired")
#: Task types that nodes run themselves, so a worker might never receive them. `exec` exists only on nodes that are configured with programs.
BUILTIN_TASK_TYPES = frozenset(
    {"data", "echo", "email", "exec", "fail", "for_each", "gather", "http", "image", "noop", "process", "send_email", "sleep"}
)
#: The payload member that holds the arguments which equal their defaults.
DEFAULTS_MEMBER = "apus:defaults"
#: The member of a serialized pydantic model that lists the fields which are not in `model_fields_set`.
UNSET_MEMBER = "apus:unset"
#: The member of a step's payload that lists which arguments are results of other steps.
RESULTS_MEMBER = "apus:results"
#: The only member of a value that a codec has encoded.
ENCODED_MEMBER = "apus:encoded"
#: The suffix of the problem type for an idempotency key that belongs to another request.
KEY_CONFLICT = "#key-conflict"


# apus/errors.py

class Failure(Exception):
    """Raised by a task function to control whether and when its task is retried. Any other exception is retried by the task's policy.

    `retry_after` is in seconds or a `timedelta`, and is capped at one day.
    """

    type: str = "failure"
    retryable: bool = True
    retry_after: float | datetime.timedelta | None = None

    def __init__(
        self,
        message: str,
        *,
        type: str = "failure",
        retryable: bool = True,
        retry_after: float | datetime.timedelta | None = None,
    ) -> None:
        super().__init__(message)
        self.type = type
        self.retryable = retryable
        self.retry_after = retry_after


class Undecodable(Failure):
    """This process cannot decode an encoded value. The task is retried, because another worker may have the codec."""

    def __init__(self, message: str) -> None:
        super().__init__(message, type="undecodable")


class Stopped(BaseException):
    """The attempt's result is no longer needed: its task was cancelled, timed out or lost its lease, or the worker is shutting down.

    `Stopped(...)`, which `Context.check` raises, is also an `Exception`, as programs written for version 1.1 expect. `Interrupted` is not.
    """

    def __new__(cls, *arguments: object) -> Stopped:
        return super().__new__(_StoppedException if cls is Stopped else cls, *arguments)

    def __reduce__(self) -> tuple[typing.Any, ...]:
        return Stopped, self.args


class _StoppedException(Stopped, Exception):
    pass


_StoppedException.__module__, _StoppedException.__name__, _StoppedException.__qualname__ = "apus", "Stopped", "Stopped"


class Interrupted(Stopped, KeyboardInterrupt):
    """Raised once, by a signal, at whatever line the function is running. `except Exception` must not swallow it.

    Libraries know how to clean up after a `KeyboardInterrupt`: psycopg cancels its query, and asyncio ends its loop.
    """


class Refused(Exception):
    """The cluster rejected the request, and repeating it will not help. `problem` is the error document."""

    def __init__(self, status: int, problem: dict[str, typing.Any]) -> None:

        detail = f"{problem.get('detail', status)}"
        details = (f"{error.get('pointer')}: {error.get('detail')}" for error in problem.get("errors") or [] if isinstance(error, dict))
        errors = "; ".join(text for text in details if text not in detail)
        if f"{problem.get('type')}".endswith("#unknown-task-type") and "Apus-Declared" not in detail:
            detail += ". These nodes accept a new type only after a worker has requested it: start a worker first"
        if f"{problem.get('type')}".endswith(KEY_CONFLICT) and type(current_codec()) is not PlainCodec:
            detail += ". A repeated request matches only if the codec produces the same bytes each time"
        super().__init__(detail + (f" ({errors})" if errors else ""))
        self.status = status
        self.problem = problem

    def __reduce__(self) -> tuple[typing.Any, ...]:
        # The default would not unpickle, and `multiprocessing` would then hang.
        return Refused, (self.status, self.problem)


class NotJSON(Refused, TypeError, ValueError):
    """A value cannot be represented in JSON, so nothing was sent. It is also each exception that `json.dumps` raises."""

    def __init__(self, reason: str) -> None:
        super().__init__(400, {"status": 400, "title": "Not JSON", "detail": reason})


class Unavailable(Exception):
    """No node responded before the timeout."""


class TaskFailed(Exception):
    """The task ended without a result. `task` is its document."""

    def __init__(self, task: dict[str, typing.Any]) -> None:
        error = task.get("error") or {}
        super().__init__(f"task {task['id']} is {task['status']}" + (f": {error.get('type')}: {error.get('message')}" if error else ""))
        self.task = task

    def __reduce__(self) -> tuple[typing.Any, ...]:
        return TaskFailed, (self.task,)


class RenamedFailure(Failure):
    """Reports the exception that caused it under another error type."""


def leaf_exceptions(error: BaseException) -> list[BaseException]:
    """The members of nested exception groups, or else the exception itself."""
    return [leaf for member in group_members(error) for leaf in leaf_exceptions(member)] or [error]


def group_members(error: BaseException) -> tuple[BaseException, ...]:
    """Compares the class by name, because Python 3.10 has it only from a backport."""
    return getattr(error, "exceptions", ()) if any(kind.__name__ == "BaseExceptionGroup" for kind in type(error).__mro__) else ()


# apus/forks.py

class ProcessLocal:
    """A base class for objects with state that a forked child must not share, such as connections, threads and locks."""

    def __init__(self) -> None:
        self._reset()
        fork_guard.instances.add(self)

    def _reset(self) -> None:
        """Creates the per-process state. Called on construction, and again in each forked child."""
        raise NotImplementedError


class ForkGuard:
    """Closes the parent's connections in a forked child.

    Otherwise both processes would read the same responses, and a node would consider a dead worker alive while its children live.
    """

    def __init__(self) -> None:
        self.pid = os.getpid()
        self.instances: weakref.WeakSet[ProcessLocal] = weakref.WeakSet()
        self.sockets: weakref.WeakSet[socket.socket] = weakref.WeakSet()
        #: Held while a socket is created and registered, so that a fork cannot miss it.
        self.lock = threading.RLock()
        self.mask: collections.abc.Iterable[int] = ()
        if hasattr(os, "register_at_fork"):
            os.register_at_fork(before=self._before_fork, after_in_parent=self._after_fork_in_parent, after_in_child=self._after_fork_in_child)

    def _before_fork(self) -> None:
        self.lock.acquire()
        # A signal sent right after the fork, as by `terminate()`, must wait until the child has removed the worker's signal handlers.
        self.mask = signal.pthread_sigmask(signal.SIG_BLOCK, STOP_SIGNALS)

    def _after_fork_in_parent(self) -> None:
        mask = self.mask
        self.lock.release()
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)

    def _after_fork_in_child(self) -> None:
        try:
            self.check()
        finally:
            signal.pthread_sigmask(signal.SIG_SETMASK, self.mask)

    def check(self) -> None:
        """Call this before using per-process state: Python's fork hooks do not run when a C library forks."""
        if self.pid == os.getpid():
            return
        self.pid = os.getpid()
        self.lock = threading.RLock()
        for sock in list(self.sockets):
            # Unlike `close`, `detach` does not wait for readers. The connection stays open in the parent.
            descriptor = sock.detach()
            if descriptor >= 0:
                os.close(descriptor)
        self.sockets = weakref.WeakSet()
        for instance in list(self.instances):
            instance._reset()


STOP_SIGNALS = (signal.SIGTERM, signal.SIGINT)
fork_guard = ForkGuard()


# apus/logs.py

log = logging.getLogger("apus")


class _DefaultHandler(logging.StreamHandler):  # type: ignore[type-arg]
    """Writes to stderr in UTC, because the processes of one worker may have different time zones."""

    def __init__(self) -> None:
        super().__init__()
        formatter = logging.Formatter("%(asctime)s.%(msecs)03d UTC %(levelname)s %(name)s [%(apus_task)s]: %(message)s", "%Y-%m-%d %H:%M:%S")
        formatter.converter = time.gmtime
        self.setFormatter(formatter)

    def emit(self, record: logging.LogRecord) -> None:
        # The application may have replaced the record factory.
        vars(record).setdefault("apus_task", "-")
        logger = logging.getLogger(record.name)
        while logger.parent:
            if any(isinstance(handler, logging.StreamHandler) and not handler.filters for handler in logger.handlers):
                return
            logger = logger.parent
        super().emit(record)


@functools.cache
def add_task_id_to_records() -> None:
    """Gives every log record the attribute `apus_task`: the id of the running task, or "-"."""

    make_record = logging.getLogRecordFactory()

    def make_record_with_task(*arguments: typing.Any, **named: typing.Any) -> logging.LogRecord:
        record = make_record(*arguments, **named)
        record.apus_task = active_context.get().id or "-"
        return record

    logging.setLogRecordFactory(make_record_with_task)


@contextlib.contextmanager
def default_logging(level: str = "") -> collections.abc.Iterator[None]:
    """Wraps the start of an application. If that installs no root handler, records go to stderr from then on.

    The root logger has no handler meanwhile, because `logging.basicConfig` would otherwise do nothing. A `level` overrides the application's.
    """
    add_task_id_to_records()
    root, handler, last_resort = logging.getLogger(), _DefaultHandler(), logging.lastResort
    if not log.hasHandlers():
        root.setLevel(level or "INFO")
    logging.lastResort = handler
    try:
        yield
    finally:
        logging.lastResort = last_resort
        if level:
            root.setLevel(level)
        if not root.handlers:
            root.addHandler(handler)
        enable_library_logger()


def enable_library_logger() -> None:
    """`dictConfig` and `fileConfig` disable all existing loggers by default, which would hide every failure."""
    log.disabled = False


def log_to_stderr(level: str) -> None:
    """For a program that has no application code left to load."""
    with default_logging(level):
        pass


# apus/encoding.py

#: `json.dumps` with options would create an encoder for each call.
_encode = json.JSONEncoder(allow_nan=False, separators=(",", ":")).encode


def to_json(value: typing.Any, path: str = "") -> bytes:
    """Raises `NotJSON` with the path of the part that JSON cannot represent. `path` names the value itself."""
    # Most task functions return None.
    if value is None:
        return b"null"
    try:
        text = _encode(value)
        if "\\ud" in text and not is_valid_unicode(json.dumps(value, ensure_ascii=False)):
            raise ValueError("an unpaired surrogate")
    except (TypeError, ValueError, RecursionError) as error:
        raise NotJSON(describe_non_json(value, path, ()) or f"{path or 'the body'} is not valid JSON: {error}") from None
    return text.encode()


def is_valid_unicode(text: str) -> bool:
    """False if it has an unpaired surrogate, which Python produces for a file name that is not UTF-8."""
    try:
        text.encode("utf-16", "surrogatepass").decode("utf-16")
    except UnicodeDecodeError:
        return False
    return True


def describe_non_json(value: typing.Any, path: str, ancestors: tuple[int, ...]) -> str | None:
    """Describes the first part of a value that JSON cannot represent. `ancestors` are the ids of the containers around the value."""
    name = path or "the body"
    if value is None or isinstance(value, int):
        return None
    if isinstance(value, float):
        return None if math.isfinite(value) else f"{name} is {json.dumps(float(value))}, which JSON cannot represent"
    if isinstance(value, str):
        return None if is_valid_unicode(value) else f"{name} has an unpaired surrogate, which JSON cannot represent: {value!a:.80}"
    if not isinstance(value, (dict, list, tuple)):
        return f"{name} is of type {type(value).__name__}, which JSON cannot represent"
    if id(value) in ancestors:
        return f"{name} contains itself"
    if len(ancestors) == MAX_JSON_DEPTH:
        return f"{name} is nested deeper than {MAX_JSON_DEPTH}"
    ancestors += (id(value),)
    if not isinstance(value, dict):
        return next(filter(None, (describe_non_json(element, f"{path}[{index}]", ancestors) for index, element in enumerate(value))), None)
    for key, element in value.items():
        if not isinstance(key, (str, int, float, type(None))):
            return f"{name} has a key of type {type(key).__name__}, which JSON cannot represent: {key!r:.80}"
        inner = f"{path}.{key}".lstrip(".") if re.fullmatch(r"[\w-]+", f"{key}") else f"{path}[{key!a:.80}]"
        found = describe_non_json(key, f"the key {inner}", ancestors) or describe_non_json(element, inner, ancestors)
        if found:
            return found
    return None


def safe_text(value: typing.Any) -> str:
    """Converts any value to a string that can be sent. Unpaired surrogates are escaped."""
    try:
        return str(value).encode("utf-8", "backslashreplace").decode()
    except Exception as error:  # noqa: BLE001  A user-defined exception may have a broken `__str__`.
        return f"{type(value).__name__} (converting it to a string raised {type(error).__name__})"


def truncate_middle(text: str, limit: int, gap: str = " ...\n  ... ") -> str:
    """Shortens a text to `limit` bytes by removing its middle. Two thirds go to the end, the most useful part of a traceback."""
    data = text.encode()
    if len(data) <= limit:
        return text
    third = (limit - len(gap)) // 3
    return data[:third].decode(errors="ignore") + gap + data[-2 * third :].decode(errors="ignore")


def one_line(value: typing.Any, limit: int) -> str:
    """Collapses whitespace, and truncates to `limit` bytes."""
    data = " ".join(safe_text(value)[: 4 * limit].split()).encode()
    return data.decode() if len(data) <= limit else data[: limit - 4].decode(errors="ignore") + " ..."


# apus/comparison.py

#: Stands for an attribute or key that only one of the two values has.
ABSENT: typing.Any = type("Absent", (), {"__repr__": lambda _: "nothing"})()
_EXACT_TYPES = frozenset({str, int, bool, bytes})
_SEQUENCE_TYPES = (list, tuple, collections.deque)
EXCLUDED_FIELD_ERROR = "an excluded field is not sent, so its value would be lost. Remove exclude=True, or pass it as a separate argument"
_GENERAL_FIX = "Annotate its exact type, make validators, serializers and __post_init__ idempotent, or pass it as a separate argument"


class _Strictness(enum.Enum):
    #: Ignores excluded fields, which a model deliberately omits from its output.
    RESULT = enum.auto()
    ARGUMENT = enum.auto()
    #: Also compares `model_fields_set`.
    EXACT = enum.auto()


def _excluded_fields(value: typing.Any) -> list[str]:
    return [name for name, info in getattr(type(value), "__pydantic_fields__", {}).items() if info.exclude]


def is_model_instance(value: typing.Any) -> bool:
    return hasattr(type(value), "model_validate_json")


def is_exact_copy(value: typing.Any, copy: typing.Any) -> bool:
    """Also compares `model_fields_set`. That is no reason to reject a call, because custom serializers cannot preserve it."""
    return not _compare(value, copy, "", set(), _Strictness.EXACT)


def find_difference(sent: typing.Any, received: typing.Any, path: str, *, is_result: bool = False) -> str | None:
    """Returns an error message that starts with the path of the first difference, or None."""
    return _compare(sent, received, path, set(), _Strictness.RESULT if is_result else _Strictness.ARGUMENT)


def _compare(sent: typing.Any, received: typing.Any, path: str, seen: set[tuple[int, int]], strictness: _Strictness) -> str | None:
    """`seen` holds the ids of the enclosing pairs, to stop at reference cycles."""
    if sent is received or type(sent) is type(received) and type(sent) in _EXACT_TYPES and sent == received:
        return None
    children: collections.abc.Iterable[tuple[typing.Any, typing.Any, str]]
    if isinstance(sent, _SEQUENCE_TYPES) and isinstance(received, _SEQUENCE_TYPES) and len(sent) == len(received):
        children = ((one, other, f"{path}[{index}]") for index, (one, other) in enumerate(zip(sent, received)))
    elif isinstance(sent, collections.abc.Mapping) and isinstance(received, collections.abc.Mapping) and sent.keys() == received.keys():
        children = ((item, received[key], f"{path}.{key}") for key, item in sent.items())
    elif (state := _object_state(sent)) is None:
        return None if _is_equal(sent, received) else _describe_change(sent, received, path)
    elif type(sent) is not type(received):
        return f"{path}: an instance of {type(sent).__name__} would arrive as {type(received).__name__}. Annotate its exact class"
    elif strictness is _Strictness.EXACT and is_model_instance(sent) and sent.model_fields_set != received.model_fields_set:
        return f"{path}: the set of explicitly assigned fields would change"
    else:
        copied = _object_state(received) or {}
        for name in _excluded_fields(sent) if strictness is not _Strictness.EXACT else ():
            value, copy = state.pop(name, ABSENT), copied.pop(name, ABSENT)
            if strictness is _Strictness.ARGUMENT and find_difference(value, copy, path):
                return f"{path}.{name}: {EXCLUDED_FIELD_ERROR}"
        children = ((state.get(name, ABSENT), copied.get(name, ABSENT), f"{path}.{name}") for name in state | copied)
    pair = id(sent), id(received)
    if pair in seen:
        return None
    seen.add(pair)
    for one, other, inner in children:
        if difference := _compare(one, other, inner, seen, strictness):
            return difference
    seen.remove(pair)
    return None


def _object_state(value: typing.Any) -> dict[str, typing.Any] | None:
    """The attributes to compare one by one, or None if `==` decides."""
    kind: typing.Any = type(value)
    if is_model_instance(value):
        fields = kind.model_fields
        state = {name: item for name, item in vars(value).items() if name in fields}
        return state | (value.__pydantic_extra__ or {}) | (getattr(value, "__pydantic_private__", None) or {})
    if dataclasses.is_dataclass(kind):
        # Caches, and the bookkeeping of Python and SQLAlchemy, are not part of the value.
        state = {
            name: item
            for name, item in getattr(value, "__dict__", {}).items()
            if not name.startswith(("__", "_sa_")) and not isinstance(getattr(kind, name, None), functools.cached_property)
        }
        for field in dataclasses.fields(kind):
            state[field.name] = getattr(value, field.name, ABSENT)
            if not field.init and not field.compare:
                del state[field.name]
        return state
    if kind.__eq__ is object.__eq__ and value is not None and value is not ABSENT and not isinstance(value, enum.Enum):
        # Without `__eq__`, as for a lock or a client, public attributes are all that can be compared.
        return {name: item for name, item in getattr(value, "__dict__", {}).items() if not name.startswith("_")}
    return None


def _is_equal(sent: typing.Any, received: typing.Any) -> bool:
    if isinstance(sent, datetime.datetime) and isinstance(received, datetime.datetime):
        # `==` is always false between time zones in the hour that a DST change repeats.
        is_same_offset = sent.utcoffset() == received.utcoffset() and (sent.tzinfo is not None or sent.fold == received.fold)
        return is_same_offset and sent.replace(tzinfo=None) == received.replace(tzinfo=None)
    if isinstance(sent, datetime.time) and sent.tzinfo is not None and sent.utcoffset() is None:
        return False
    if isinstance(sent, bool) != isinstance(received, bool):
        return False
    try:
        return bool(sent == received or sent != sent and received != received)  # The second test is for NaN.
    except (ArithmeticError, TypeError, ValueError):
        # Arrays compare element by element, and a signaling NaN refuses to be compared.
        return repr(sent) == repr(received)


def _describe_change(sent: typing.Any, received: typing.Any, path: str) -> str:
    if hasattr(sent, "get_secret_value"):
        return (
            f"{path}: a secret is not sent, because nodes store payloads and the dashboard shows them. Pass a name that the worker "
            "looks up, or declare the field as str and encrypt payloads with apus.use_codec"
        )
    fix = _GENERAL_FIX
    if isinstance(sent, (datetime.datetime, datetime.time)) and type(sent) is type(received) and (sent.fold or sent.tzinfo != received.tzinfo):
        fix = "Use a datetime with a time zone, such as UTC"
    elif path.rpartition(".")[2].startswith("_"):
        fix = "Private attributes are not sent: make it a field"
    elif received is ABSENT:
        fix = "Only fields are sent: make it a field"
    return f"{path}: {sent!a:.120} would arrive as {received!a:.120}. {fix}"


# apus/pydantic_models.py

_AliasPath = list[typing.Any]
_CACHED_MODELS = 1024
_LEAF_TYPES = frozenset({str, int, float, bool, type(None)})


class _ModelField(typing.NamedTuple):
    name: str
    #: The `FieldInfo` of pydantic.
    info: typing.Any
    #: The key that `model_dump(by_alias=True)` writes.
    dump_key: str
    #: Where validation looks for the value. That is `[dump_key]` if possible.
    input_path: _AliasPath


def _model_config(kind: typing.Any) -> typing.Any:
    return getattr(kind, "model_config", None) or getattr(kind, "__pydantic_config__", {})


def _input_paths(kind: typing.Any, name: str, info: typing.Any) -> list[_AliasPath]:
    """All locations at which validation accepts a field."""
    config = _model_config(kind)
    alias = config.get("validate_by_alias", True) and (info.validation_alias or info.alias) or name
    paths = [getattr(choice, "path", [choice]) for choice in getattr(alias, "choices", [alias])]
    return [*paths, [name]] if config.get("populate_by_name") or config.get("validate_by_name") else paths


@functools.lru_cache(maxsize=_CACHED_MODELS)
def _model_fields(kind: typing.Any) -> list[_ModelField]:
    """The fields of a model or a pydantic dataclass."""
    fields = []
    for name, info in (getattr(kind, "model_fields", None) or getattr(kind, "__pydantic_fields__", {})).items():
        dump_key, paths = info.serialization_alias or info.alias or name, _input_paths(kind, name, info)
        fields.append(_ModelField(name, info, dump_key, [dump_key] if [dump_key] in paths else paths[0]))
    return fields


def unknown_model_keys(kind: typing.Any, data: dict[str, typing.Any]) -> set[str]:
    """The keys that validation would discard."""
    if _model_config(kind).get("extra") == "allow" or kind.__pydantic_root_model__ or kind.__pydantic_decorators__.model_serializers:
        return set()
    # Aliases are final only once forward references are resolved.
    kind.model_rebuild(raise_errors=False)
    unknown = set(data) - {UNSET_MEMBER}
    for field in _model_fields(kind):
        unknown -= {field.dump_key, *(path[0] for path in _input_paths(kind, field.name, field.info))}
    return unknown


def aliased_arguments(kind: typing.Any, values: dict[str, typing.Any]) -> dict[str, typing.Any]:
    """Converts values by field name to keyword arguments for the constructor of a pydantic dataclass."""
    arguments: dict[str, typing.Any] = {}
    for field in _model_fields(kind):
        if field.name in values:
            _store_at(arguments, field.input_path, values[field.name])
    return arguments


def model_encodings(model: typing.Any, path: str) -> collections.abc.Iterator[typing.Any]:
    """Yields JSON forms of a model, best first. The caller sends the first one that survives a round trip.

    The second form is for defaults that do not pass validation, as in `name: str = None`.
    """
    dump = functools.partial(model.model_dump, mode="json", by_alias=True, round_trip=True, warnings=False)
    try:
        data = dump()
    except (TypeError, ValueError) as error:
        # pydantic does not report which field it could not serialize.
        for name in type(model).model_fields:
            try:
                dump(include={name})
            except (TypeError, ValueError):
                raise ValueError(f"{path}.{name}: pydantic cannot convert it to JSON ({error}). Add a field_serializer and a validator") from None
        raise
    yield _correct_dump(model, data, omits_defaults=False)
    yield _correct_dump(model, data, omits_defaults=True)


def _correct_dump(value: typing.Any, data: typing.Any, omits_defaults: bool) -> typing.Any:
    """Returns a corrected copy of `data`, the dump of `value`. A part to which a custom serializer gave another shape is left as it is."""
    if type(data) in _LEAF_TYPES:
        return data
    if getattr(value, "__pydantic_root_model__", False):
        return _correct_dump(value.root, data, omits_defaults)
    if isinstance(data, dict) and _has_pydantic_fields(value):
        return _correct_fields(value, data, omits_defaults)
    # The elements of a set cannot be matched with their JSON after validation, so `apus:unset` would have no effect.
    omits_defaults = omits_defaults or isinstance(value, (set, frozenset))
    corrected = data.copy()
    for key, child in _paired_children(value, data):
        corrected[key] = _correct_dump(child, data[key], omits_defaults)
    # The order of a set differs between processes, and an idempotency key needs equal calls to have equal payloads.
    return sorted(corrected, key=to_json) if isinstance(value, (set, frozenset)) and isinstance(corrected, list) else corrected


def _correct_fields(model: typing.Any, data: dict[str, typing.Any], omits_defaults: bool) -> dict[str, typing.Any]:
    ignores_extra = _model_config(type(model)).get("extra") in (None, "ignore")
    fields_set = getattr(model, "model_fields_set", None)
    corrected, moved, unset = dict(data), [], []
    for field in _model_fields(model.__class__):
        if field.dump_key not in data or not hasattr(model, field.name):
            continue
        value = getattr(model, field.name)
        is_unset = fields_set is not None and field.name not in fields_set
        if is_unset and (omits_defaults or not ignores_extra) and _holds_default(field.info, value):
            corrected.pop(field.dump_key, None)
            continue
        dumped = _correct_dump(value, data[field.dump_key], omits_defaults)
        if field.input_path == [field.dump_key] or ignores_extra:
            # Readers in other languages expect the serialization alias, so it stays wherever it does no harm.
            corrected[field.dump_key] = dumped
        else:
            corrected.pop(field.dump_key, None)
        if field.input_path != [field.dump_key]:
            moved.append((field.input_path, dumped))
        if is_unset:
            unset.append(field.name)
    for path, dumped in moved:
        _store_at(corrected, path, dumped)
    return corrected | {UNSET_MEMBER: unset} if unset and ignores_extra else corrected


def _holds_default(info: typing.Any, value: typing.Any) -> bool:
    """Whether the worker arrives at the same value if the field is omitted."""
    if typing.get_origin(info.annotation) is typing.Literal and len(typing.get_args(info.annotation)) == 1:
        # A union needs its discriminator.
        return False
    if info.default_factory is None:
        return is_exact_copy(value, info.default)
    # In general a factory, such as `date.today`, may return another value in the worker. An empty value is trusted to repeat.
    if info.default_factory is type(value) and is_model_instance(value) and not value.model_fields_set:
        return all(_holds_default(field.info, getattr(value, field.name)) for field in _model_fields(value.__class__))
    if isinstance(value, (list, dict, set, frozenset, tuple)) and not value:
        with contextlib.suppress(TypeError):
            return is_exact_copy(value, info.default_factory())
    return False


def load_model(kind: typing.Any, data: typing.Any) -> typing.Any:
    text = to_json(data)
    if UNSET_MEMBER.encode() not in text:
        return kind.model_validate_json(text)
    model = kind.model_validate_json(to_json(without_unset_members(data)))
    _restore_unset(model, data)
    return model


def without_unset_members(data: typing.Any) -> typing.Any:
    if isinstance(data, dict):
        return {key: without_unset_members(item) for key, item in data.items() if key != UNSET_MEMBER}
    return [without_unset_members(item) for item in data] if isinstance(data, list) else data


def _restore_unset(value: typing.Any, data: typing.Any) -> None:
    if type(data) in _LEAF_TYPES or isinstance(value, (set, frozenset)):
        return
    if getattr(value, "__pydantic_root_model__", False):
        _restore_unset(value.root, data)
    elif isinstance(data, dict) and _has_pydantic_fields(value):
        unset = data.get(UNSET_MEMBER)
        for field in _model_fields(value.__class__):
            if isinstance(unset, list) and field.name in unset and is_model_instance(value):
                value.model_fields_set.discard(field.name)
            with contextlib.suppress(AttributeError, LookupError, TypeError):
                inner = data
                for key in field.input_path:
                    inner = inner[key]
                _restore_unset(getattr(value, field.name), inner)
    else:
        for key, child in _paired_children(value, data):
            _restore_unset(child, data[key])


def _has_pydantic_fields(value: typing.Any) -> bool:
    return is_model_instance(value) or hasattr(type(value), "__pydantic_fields__")


def _paired_children(value: typing.Any, data: typing.Any) -> collections.abc.Iterable[tuple[typing.Any, typing.Any]]:
    """Pairs each key or index of `data` with the element of the container `value` that it stands for."""
    if dataclasses.is_dataclass(value):
        value = {field.name: getattr(value, field.name, None) for field in dataclasses.fields(value)}
    if isinstance(data, dict) and isinstance(value, collections.abc.Mapping) and len(data) == len(value):
        # Keys that were converted to strings or aliased are still in the same order.
        return value.items() if value.keys() == data.keys() else zip(data, value.values())
    if isinstance(data, list) and isinstance(value, (list, tuple, set, frozenset, collections.deque)) and len(data) == len(value):
        return enumerate(value)
    return ()


def _store_at(container: typing.Any, path: _AliasPath, value: typing.Any) -> None:
    """Stores a value at an alias path, and creates the objects and arrays on the way."""
    key, *rest = path
    if isinstance(key, int):
        container.extend([None] * (max(key + 1, -key) - len(container)))
    if rest:
        kind = list if isinstance(rest[0], int) else dict
        existing = container[key] if isinstance(key, int) else container.get(key)
        inner = kind(existing) if isinstance(existing, (list, dict)) and isinstance(existing, kind) else kind()
        _store_at(inner, rest, value)
        value = inner
    container[key] = value


# apus/serialization.py

class Mismatch(TypeError):
    """A value does not match its annotation. The message starts with its path: `resize(width): must be int, got 'wide'`."""

    def __init__(self, path: str, reason: str) -> None:
        super().__init__(reason if reason.startswith(path) else f"{path}: {reason}")

    def __reduce__(self) -> tuple[typing.Any, ...]:
        return Mismatch, ("", f"{self}")

    @staticmethod
    def expected(name: str, value: typing.Any, path: str) -> Mismatch:
        return Mismatch(path, f"must be {name}, got {value!a:.80}")


#: Takes a value and its path, which is for error messages.
Converter = collections.abc.Callable[[typing.Any, str], typing.Any]
JSON_KINDS = {type(None): "null", bool: "bool", int: "int", float: "float", str: "string", list: "array", dict: "object"}
ANY_JSON_KIND = frozenset(JSON_KINDS.values())
_JSON_OBJECT = frozenset({"object"})
_JSON_CONTAINERS = (dict, list, tuple)


def _identity(value: typing.Any, _: str) -> typing.Any:
    return value


@dataclasses.dataclass(eq=False)
class Serializer:
    """Converts the values of one type: `dump` to JSON, and `load` from JSON. Both raise `Mismatch`."""

    #: The type's name in error messages.
    name: str
    #: The kinds of JSON value that can stand for the type: values of `JSON_KINDS`.
    json_kinds: frozenset[str]
    accepts: collections.abc.Callable[[typing.Any], bool] = lambda _: True
    write: Converter = _identity
    read: Converter = _identity
    #: The JSON is the value itself.
    is_verbatim: bool = False
    #: For a type with fixed fields: their names, and a function that returns the keys of an object that are not among them.
    field_names: frozenset[str] | None = None
    unknown_keys: collections.abc.Callable[[dict[str, typing.Any]], set[str]] = lambda _: set()

    def dump(self, value: typing.Any, path: str) -> typing.Any:
        if not self.accepts(value):
            raise Mismatch.expected(self.name, value, path)
        return self.write(value, path)

    def load(self, data: typing.Any, path: str) -> typing.Any:
        if not self.can_load(data):
            raise Mismatch.expected(self.name, data, path)
        return self.read(data, path)

    def can_load(self, data: typing.Any) -> bool:
        return JSON_KINDS.get(type(data)) in self.json_kinds

    def is_ambiguous_with(self, other: Serializer) -> bool:
        """Whether the same JSON can stand for different values of the two types."""
        if self.is_verbatim and other.is_verbatim or not self.json_kinds & other.json_kinds:
            return False
        return self.field_names is None or other.field_names is None or self.field_names == other.field_names


class _ModelSerializer(Serializer):
    def can_load(self, data: typing.Any) -> bool:
        # A root model, or one with a custom serializer, can be any kind of JSON.
        return True


def _reload(read: Converter, data: typing.Any, path: str) -> typing.Any:
    """The value that the receiver of `data` gets. It shares no objects with the original, which a constructor might modify."""
    copy = json.loads(to_json(data, path))
    try:
        return read(copy, path)
    except Exception as error:  # noqa: BLE001  Constructors and validators can raise anything.
        reason = f"{error}".removeprefix(f"{path}: ")
        raise Mismatch(path, f"the receiver could not rebuild this value. Its class must accept its own field values: {reason}") from None


def _verified(read: Converter, value: typing.Any, data: typing.Any, path: str, is_result: bool = False) -> typing.Any:
    """Returns `data` if reading it produces `value`."""
    if difference := find_difference(value, _reload(read, data, path), path, is_result=is_result):
        raise Mismatch(path, difference)
    return data


def _find_non_string_key(value: typing.Any) -> tuple[str, typing.Any] | None:
    """The relative path of the first dict with a key that JSON would silently convert to a string, and that key."""
    is_dict = isinstance(value, dict)
    for key, item in value.items() if is_dict else enumerate(value):
        if is_dict and type(key) is not str and isinstance(key, (int, float, type(None))):
            return "", key
        if isinstance(item, _JSON_CONTAINERS) and (found := _find_non_string_key(item)):
            return (f".{key}" if is_dict else f"[{key}]") + found[0], found[1]
    return None


def _write_unannotated(value: typing.Any, path: str) -> typing.Any:
    if isinstance(value, _JSON_CONTAINERS):
        try:
            found = _find_non_string_key(value)
        except RecursionError:
            # `to_json` reports the cycle, with its path.
            return value
        if found:
            fix = f"Use string keys, or annotate the key type, as in dict[{type(found[1]).__name__}, ...]"
            raise Mismatch(path, f"{path}{found[0]}: the key {found[1]!r} would arrive as a string. {fix}")
    return value


PASSTHROUGH = Serializer("anything", ANY_JSON_KIND, is_verbatim=True)
_UNANNOTATED = Serializer("anything", ANY_JSON_KIND, write=_write_unannotated, is_verbatim=True)


def _scalar(
    kind: type,
    encode: collections.abc.Callable[[typing.Any], typing.Any],
    decode: collections.abc.Callable[[typing.Any], typing.Any],
    json_kinds: collections.abc.Iterable[str] = ("string",),
    name: str = "",
    *,
    is_lossless: bool = True,
) -> Serializer:
    """For a type that is sent as one string or number."""
    # A datetime is an instance of date, but would lose its time.
    rejected = datetime.datetime if kind is datetime.date else ()
    name = name or kind.__name__
    # `Path()` returns a subclass.
    exact_type = type(kind()) if kind in (pathlib.Path, pathlib.PurePath) else kind

    def read(data: typing.Any, path: str) -> typing.Any:
        try:
            return decode(data)
        except (ArithmeticError, ValueError):
            raise Mismatch.expected(name, data, path) from None

    def write(value: typing.Any, path: str) -> typing.Any:
        return encode(value) if is_lossless and type(value) is exact_type else _verified(read, value, encode(value), path)

    return Serializer(name, frozenset(json_kinds), lambda value: isinstance(value, kind) and not isinstance(value, rejected), write, read)


def _format_datetime(value: datetime.datetime) -> str:
    """A lowercase separator, which RFC 3339 allows, stands for `fold=1`: `datetime.now()` in the hour that a DST change repeats."""
    return datetime.datetime.isoformat(value, "t" if value.fold and value.tzinfo is None else "T")


def _parse_datetime(text: str) -> datetime.datetime:
    """Parses RFC 3339, of which `fromisoformat` in Python 3.10 accepts only a subset."""
    text = re.sub(r"\.(\d+)", lambda digits: f".{digits[1][:6]:0<6}", text)
    value = datetime.datetime.fromisoformat(re.sub("[Zz]$", "+00:00", text))
    return value.replace(fold=1) if value.tzinfo is None and text[10:11] == "t" else value


def to_seconds(duration: datetime.timedelta) -> float:
    seconds = duration.total_seconds()
    return int(seconds) if seconds.is_integer() else seconds


def _read_float(data: float, path: str) -> float:
    try:
        return float(data)
    except OverflowError:
        raise Mismatch(path, "is too large for a float. Annotate it as int | float") from None


def _write_float(value: float, path: str) -> float:
    converted = _read_float(value, path)
    if isinstance(value, int) and converted != value:
        raise Mismatch(path, f"{value} would be rounded to {converted!r}. Annotate it as int | float, or pass a float")
    return converted


_SCALARS: dict[typing.Any, Serializer] = {
    type(None): Serializer("None", frozenset({"null"}), lambda value: value is None, is_verbatim=True),
    bool: Serializer("bool", frozenset({"bool"}), lambda value: isinstance(value, bool), is_verbatim=True),
    int: Serializer("int", frozenset({"int"}), lambda value: isinstance(value, int) and not isinstance(value, bool), is_verbatim=True),
    float: Serializer(
        "float",
        frozenset({"int", "float"}),
        lambda value: isinstance(value, (int, float)) and not isinstance(value, bool),
        _write_float,
        _read_float,
        is_verbatim=True,
    ),
    str: Serializer("str", frozenset({"string"}), lambda value: isinstance(value, str), is_verbatim=True),
    datetime.datetime: _scalar(datetime.datetime, _format_datetime, _parse_datetime),
    datetime.date: _scalar(datetime.date, datetime.date.isoformat, datetime.date.fromisoformat),
    # A time has no UTC offset in a zone with DST, and a float cannot hold the microseconds of a very long duration.
    datetime.time: _scalar(datetime.time, datetime.time.isoformat, datetime.time.fromisoformat, is_lossless=False),
    datetime.timedelta: _scalar(
        datetime.timedelta, to_seconds, lambda seconds: datetime.timedelta(seconds=seconds), ("int", "float"), is_lossless=False
    ),
    decimal.Decimal: _scalar(decimal.Decimal, str, decimal.Decimal),
    uuid.UUID: _scalar(uuid.UUID, str, uuid.UUID),
    bytes: _scalar(bytes, lambda value: base64.b64encode(value).decode(), lambda text: base64.b64decode(text, validate=True)),
}
#: For each annotation, the types that it accepts and the type that arrives.
_ARRAYS: dict[typing.Any, tuple[typing.Any, type]] = {
    list: (list, list),
    tuple: (tuple, tuple),
    set: (set, set),
    frozenset: (frozenset, frozenset),
    collections.abc.Sequence: ((list, tuple), list),
    collections.abc.Set: ((set, frozenset), frozenset),
}


class SerializerFactory:
    """Builds serializers from annotations. `of` raises `TypeError` for an unsupported annotation.

    - `is_raw`: for raw payloads. Only dataclasses and their contents are converted, and other values pass through.
    - `is_result`: for return values, which cannot be retried. A reader ignores fields that a newer worker has added, and unannotated values
      get the usual conversions of `json.dumps`.
    """

    def __init__(self, *, is_raw: bool = False, is_result: bool = False) -> None:
        self.is_raw = is_raw
        self.is_result = is_result
        #: Lets a recursive type refer to its own serializer.
        self._records: dict[typing.Any, Serializer] = {}

    def of(self, kind: typing.Any, path: str) -> Serializer:

        origin, arguments = typing.get_origin(kind) or kind, typing.get_args(kind)
        if origin in (typing.Union, types.UnionType):
            return self._union(arguments, path)
        if dataclasses.is_dataclass(origin) and (self.is_raw or origin is not Context):
            return self._records.get(origin) or _Record(self, origin, path).serializer
        if self.is_raw:
            return self._raw(kind, origin, arguments, path)
        if origin in (typing.Any, object) or isinstance(origin, typing.TypeVar):
            return PASSTHROUGH if self.is_result else _UNANNOTATED
        if origin in _SCALARS:
            return _SCALARS[origin]
        if origin in _ARRAYS:
            return self._array(origin, arguments, path)
        if origin in (dict, collections.abc.Mapping):
            return self._mapping(arguments, path)
        if origin is typing.Literal and all(type(value) in (str, int, bool, type(None)) for value in arguments):
            return _literal_serializer(arguments)
        # Type aliases, `NewType` and qualifiers stand for the type that they wrap.
        inner = getattr(origin, "__value__", None) or getattr(origin, "__supertype__", None)
        if inner or getattr(origin, "__name__", "") in ("Annotated", "Required", "NotRequired", "ReadOnly"):
            return self.of(inner or arguments[0], path)
        if isinstance(origin, type) and (serializer := self._class(origin, path)):
            return serializer
        fix = "use `apus.current` instead" if kind is Context else "pass an id, or a dataclass with supported fields"
        raise TypeError(f"{path}: values of type {getattr(kind, '__name__', kind)} cannot be serialized: {fix}")

    def _class(self, kind: typing.Any, path: str) -> Serializer | None:
        if issubclass(kind, pathlib.PurePath):
            return _scalar(kind, os.fspath, kind)
        if issubclass(kind, enum.Enum) and all(type(member.value) in (str, int, float, bool, type(None)) for member in kind):
            values = [member.value for member in kind]
            name = f"{kind.__name__} ({' or '.join(map(repr, values)):.200})"
            return _scalar(kind, operator.attrgetter("value"), kind, [JSON_KINDS[type(value)] for value in values], name)
        if typing.is_typeddict(kind) or issubclass(kind, tuple) and hasattr(kind, "_field_defaults"):
            return self._records.get(kind) or _Record(self, kind, path).serializer
        return _model_serializer(kind, self.is_result) if hasattr(kind, "model_validate_json") else None

    def _raw(self, kind: typing.Any, origin: typing.Any, arguments: tuple[typing.Any, ...], path: str) -> Serializer:
        if kind in (int, str, bool, float):
            return _SCALARS[kind]
        if origin is list and arguments:
            container = self._array(list, arguments, path)
        elif origin is dict and len(arguments) == 2:
            container = self._mapping((typing.Any, arguments[1]), path)
        else:
            return PASSTHROUGH
        return Serializer("", ANY_JSON_KIND, read=lambda data, path: container.load(data, path) if isinstance(data, origin) else data)

    def _union(self, kinds: tuple[typing.Any, ...], path: str) -> Serializer:
        if self.is_raw and (len(kinds) > 2 or type(None) not in kinds):
            return PASSTHROUGH
        # The narrowest member goes first: 3 is also a valid float, and an object may omit fields that have defaults.
        members = [_SCALARS[kind] if kind is type(None) else self.of(kind, path) for kind in kinds]
        members.sort(key=lambda member: (member.name == "float", len(member.field_names or ()), member.name != "None"))
        for index, member in enumerate(members):
            for other in [] if self.is_raw else members[:index]:
                if member.is_ambiguous_with(other):
                    raise TypeError(f"{path}: JSON cannot distinguish {other.name} from {member.name}: annotate only one of them")
        return _union_serializer(members, self.is_result)

    def _array(self, origin: typing.Any, arguments: tuple[typing.Any, ...], path: str) -> Serializer:
        accepted, constructor = _ARRAYS[origin]
        is_fixed = origin is tuple and bool(arguments) and arguments[-1] is not Ellipsis
        elements = [
            self.of(kind, f"{path}[{index if is_fixed else '...'}]")
            for index, kind in enumerate(arguments or (typing.Any,))
            if kind not in (Ellipsis, ())
        ]

        def convert(method: str, values: typing.Any, path: str) -> list[typing.Any]:
            if is_fixed and len(values) != len(elements):
                raise Mismatch(path, f"must have {len(elements)} elements, got {len(values)}")
            return [getattr(elements[index if is_fixed else 0], method)(value, f"{path}[{index}]") for index, value in enumerate(values)]

        def write(value: typing.Any, path: str) -> list[typing.Any]:
            data = convert("dump", value, path)
            if not isinstance(value, (set, frozenset)):
                return data
            if not self.is_result and any(isinstance(item, tuple) for item in data):
                raise Mismatch(path, "its tuples would arrive as lists, which a set cannot hold. Annotate them, as in set[tuple[int, int]]")
            # The order of a set differs between processes, and an idempotency key needs equal calls to have equal payloads.
            return sorted(data, key=lambda item: json.dumps(item, default=repr))

        return Serializer(
            origin.__name__,
            frozenset({"array"}),
            lambda value: isinstance(value, accepted),
            write,
            lambda data, path: constructor(convert("load", data, path)),
        )

    def _mapping(self, arguments: tuple[typing.Any, ...], path: str) -> Serializer:
        keys, items = (self.of(kind, f"{path}[...]") for kind in arguments or (typing.Any, typing.Any))
        has_string_keys = keys in (PASSTHROUGH, _UNANNOTATED) or keys.json_kinds == {"string"}
        if not has_string_keys and keys.json_kinds & {"string", "array", "object"}:
            raise TypeError(f"{path}: {keys.name} cannot be the key of a JSON object: use one scalar type, or a list of pairs")

        def write(value: typing.Any, path: str) -> dict[typing.Any, typing.Any]:
            if keys is _UNANNOTATED:
                _write_unannotated(dict.fromkeys(value), path)
            names = [keys.dump(key, f"{path}: the key {key!a:.80}") for key in value]
            return {name if has_string_keys else json.dumps(name): items.dump(item, f"{path}.{name}") for name, item in zip(names, value.values())}

        def read_key(name: str, path: str) -> typing.Any:
            try:
                return keys.load(name if has_string_keys else json.loads(name), path)
            except ValueError:
                raise Mismatch.expected(keys.name, name, path) from None

        def read(data: dict[str, typing.Any], path: str) -> dict[typing.Any, typing.Any]:
            # An earlier version of the function may have had a model here.
            return {
                read_key(name, f"{path}: the key {name!a:.80}"): items.load(item, f"{path}.{name}")
                for name, item in data.items()
                if name != UNSET_MEMBER
            }

        return Serializer("dict", _JSON_OBJECT, lambda value: isinstance(value, collections.abc.Mapping), write, read)


def _literal_serializer(values: tuple[typing.Any, ...]) -> Serializer:
    name = " or ".join(f"{value!r}" for value in values)

    def accepts(value: typing.Any) -> bool:
        # `True == 1`, so the type is compared too.
        return any(type(value) is type(allowed) and value == allowed for allowed in values)

    def read(data: typing.Any, path: str) -> typing.Any:
        if not accepts(data):
            raise Mismatch.expected(name, data, path)
        return data

    return Serializer(name, frozenset(JSON_KINDS[type(value)] for value in values), accepts, read=read, is_verbatim=True)


def _union_serializer(members: list[Serializer], is_result: bool) -> Serializer:
    name = " or ".join(member.name for member in members)
    has_several_records = sum(member.field_names is not None for member in members) > 1
    has_model = any(isinstance(member, _ModelSerializer) for member in members)
    # Only records and models can read the JSON of another member.
    needs_round_trip = has_several_records or has_model and sum(member.name != "None" for member in members) > 1

    def load_member(member: Serializer, data: typing.Any, path: str) -> typing.Any:
        # A member that ignores unknown keys must not claim the object of another member, which may exist only in newer code.
        if has_several_records and isinstance(data, dict) and (unknown := member.unknown_keys(data)):
            raise Mismatch(path, f"{path} has no field {min(unknown)!r}")
        return member.load(data, path)

    def first_match(
        candidates: list[Serializer],
        convert: collections.abc.Callable[[Serializer, typing.Any, str], typing.Any],
        value: typing.Any,
        path: str,
    ) -> typing.Any:
        errors = []
        for member in candidates:
            try:
                return convert(member, value, path)
            except Mismatch as error:
                errors.append((member.name, error))
        if len(errors) > 1:
            raise Mismatch(path, f"{path} matches no member of its union. " + ". ".join(f"As {member}: {error}" for member, error in errors))
        raise errors[0][1] if errors else Mismatch.expected(name, value, path)

    def read(data: typing.Any, path: str) -> typing.Any:
        return first_match([member for member in members if member.can_load(data)], load_member, data, path)

    def write(value: typing.Any, path: str) -> typing.Any:
        data = first_match([member for member in members if member.accepts(value)], Serializer.dump, value, path)
        return _verified(read, value, data, path, is_result) if needs_round_trip or data is None and value is not None else data

    return (_ModelSerializer if has_model else Serializer)(
        name,
        frozenset().union(*(member.json_kinds for member in members)),
        lambda value: any(member.accepts(value) for member in members),
        write,
        read,
    )


def _model_serializer(kind: typing.Any, is_result: bool) -> Serializer:
    def read(data: typing.Any, path: str) -> typing.Any:
        try:
            return load_model(kind, data)
        except ValueError as error:
            raise Mismatch(path, f"{error}") from None

    def write(model: typing.Any, path: str) -> typing.Any:
        missing = [name for name, info in kind.model_fields.items() if info.exclude and info.is_required()]
        if missing and not is_result:
            raise Mismatch(path, f"{path}.{missing[0]}: {EXCLUDED_FIELD_ERROR}")
        try:
            for data in model_encodings(model, path):
                try:
                    if not is_result:
                        return _verified(read, model, data, path)
                    # Programs in any language read results, so these have no member of the library's own.
                    plain = without_unset_members(data)
                    # A result without a required field cannot be read as its model, but it can as JSON.
                    return plain if missing else _verified(read, model, plain, path, is_result)
                except (Mismatch, NotJSON) as error:
                    failure = error
        except ValueError as error:
            raise Mismatch(path, f"{error}") from None
        raise failure

    return _ModelSerializer(
        kind.__name__,
        _JSON_OBJECT,
        lambda value: type(value) is kind,
        write,
        read,
        field_names=frozenset(kind.model_fields),
        unknown_keys=functools.partial(unknown_model_keys, kind),
    )


class _Record:
    """Converts a dataclass, `TypedDict` or `NamedTuple` to and from a JSON object."""

    def __init__(self, factory: SerializerFactory, kind: typing.Any, path: str) -> None:
        self.factory = factory
        self.kind = kind
        self.is_dict = typing.is_typeddict(kind)
        self.hints = typing.get_type_hints(kind, include_extras=self.is_dict)
        #: The constructor's parameters, and whether each is required.
        self.parameters = self._find_parameters()
        fields = dataclasses.fields(kind) if dataclasses.is_dataclass(kind) and not factory.is_raw else ()
        self.non_init_fields = {field.name: field for field in fields if not field.init}
        self.has_custom_construction = bool(fields) and self._detect_custom_construction()
        self.serializer = factory._records[kind] = Serializer(
            kind.__name__,
            _JSON_OBJECT,
            lambda value: type(value) is (dict if self.is_dict else kind),
            self.write,
            self.read,
            field_names=frozenset(self.parameters),
            unknown_keys=self.unknown_keys,
        )
        self.serializers = {name: factory.of(self.hints.get(name, typing.Any), f"{path}.{name}") for name in self.parameters}

    def _find_parameters(self) -> dict[str, bool]:
        kind = self.kind
        if self.is_dict:
            # `__required_keys__` misses these qualifiers in string annotations.
            qualifiers = {name: getattr(typing.get_origin(hint), "__name__", "") for name, hint in self.hints.items()}
            return {name: word == "Required" or word != "NotRequired" and name in kind.__required_keys__ for name, word in qualifiers.items()}
        if issubclass(kind, tuple) and hasattr(kind, "_fields"):
            return {name: name not in kind._field_defaults for name in kind._fields}
        return {
            field.name: field.default is dataclasses.MISSING and field.default_factory is dataclasses.MISSING
            for field in dataclasses.fields(kind)
            if field.init
        }

    def _detect_custom_construction(self) -> bool:
        """Whether constructing the dataclass may do more than store its arguments."""
        kind = self.kind
        attributes = [vars(base).get(name) for base in kind.__mro__ for name in self.parameters]
        return (
            hasattr(kind, "__post_init__")
            or len(kind.__dataclass_fields__) != len(self.parameters)
            or getattr(getattr(kind.__init__, "__code__", None), "co_filename", "") != "<string>"
            or kind.__setattr__ is not object.__setattr__
            and not kind.__dataclass_params__.frozen
            or any(hasattr(attribute, "__set__") and not isinstance(attribute, types.MemberDescriptorType) for attribute in attributes)
        )

    def unknown_keys(self, data: dict[str, typing.Any]) -> set[str]:
        return {key for key in data if key not in self.parameters and key not in self.non_init_fields and key != UNSET_MEMBER}

    def _check_keys(self, data: dict[str, typing.Any], path: str, *, allows_unknown: bool) -> None:
        if data.keys() == self.parameters.keys():
            return
        problems = [f"{path}.{name} is missing" for name, is_required in self.parameters.items() if is_required and name not in data]
        problems += [] if allows_unknown else [f"{path} has no field {name!r}" for name in sorted(self.unknown_keys(data), key=str)]
        if problems:
            raise Mismatch(path, "; ".join(problems))

    def _field_serializer(self, name: str, path: str) -> Serializer:
        """Built on first use for `init=False` fields, which may have any type as long as the constructor recreates them."""
        if name in self.serializers:
            return self.serializers[name]
        try:
            # A separate factory, because a failure leaves incomplete serializers behind.
            self.serializers[name] = SerializerFactory(is_result=self.factory.is_result).of(self.hints[name], f"{path}.{name}")
        except TypeError as error:
            raise Mismatch(path, f"{error}. If the field is only a cache, mark it with compare=False") from None
        return self.serializers[name]

    def write(self, value: typing.Any, path: str) -> dict[str, typing.Any]:
        if self.is_dict:
            self._check_keys(value, path, allows_unknown=False)
            return {name: self.serializers[name].dump(item, f"{path}.{name}") for name, item in value.items() if name != UNSET_MEMBER}
        data = {name: self.serializers[name].dump(getattr(value, name), f"{path}.{name}") for name in self.parameters}
        if self.non_init_fields:
            data |= self._write_non_init_fields(value, _reload(self.read, data, path), path)
        has_other_attributes = len(getattr(value, "__dict__", ())) > len(data)
        needs_round_trip = self.has_custom_construction or has_other_attributes
        return _verified(self.read, value, data, path, self.factory.is_result) if needs_round_trip else data

    def _write_non_init_fields(self, value: typing.Any, copy: typing.Any, path: str) -> dict[str, typing.Any]:
        """Only those that the constructor does not recreate, because earlier releases reject a payload that has one."""
        data = {}
        for name, field in self.non_init_fields.items():
            item = getattr(value, name, ABSENT)
            # With `compare=False`, a field may be a cache of any type, or a reference back to the parent object.
            if item is ABSENT or not field.compare and dataclasses.is_dataclass(item):
                continue
            differs = not is_exact_copy(item, getattr(copy, name, ABSENT))
            # A factory that reads the clock, such as `date.today`, agrees with the copy now but not in the worker.
            may_vary = field.default_factory is not dataclasses.MISSING and isinstance(item, (str, int, float, datetime.date)) and bool(item)
            if not differs and not may_vary:
                continue
            with contextlib.suppress(*([Mismatch, NotJSON] if not differs or not field.compare else [])):
                dumped = self._field_serializer(name, path).dump(item, f"{path}.{name}")
                to_json(dumped, f"{path}.{name}")
                data[name] = dumped
        return data

    def read(self, data: dict[str, typing.Any], path: str) -> typing.Any:
        self._check_keys(data, path, allows_unknown=self.factory.is_result)
        arguments = {name: self.serializers[name].load(item, f"{path}.{name}") for name, item in data.items() if name in self.parameters}
        try:
            value = self.kind(
                **(aliased_arguments(self.kind, arguments) if "__pydantic_fields__" in vars(self.kind) and not self.factory.is_raw else arguments)
            )
        except ValueError as error:
            # For a raw payload, the error counts as one of the task function.
            if self.factory.is_raw:
                raise
            raise Mismatch(path, f"{error}") from None
        for name in self.non_init_fields:
            if name in data:
                # This also works for a frozen dataclass.
                object.__setattr__(value, name, self._field_serializer(name, path).load(data[name], f"{path}.{name}"))
        return value


# apus/transport/timeouts.py

DEFAULT_TIMEOUT_SECONDS = 30
#: A slower transfer counts as stalled. Nodes require the same rate of their clients.
_MIN_BYTES_PER_SECOND = 16 << 10
_PROBE_SECONDS = 0.25


def check_timeout(value: object, name: str, *, allow_zero: bool = False) -> float:
    """Returns a number or a `timedelta` as seconds. `name` identifies the setting in the error."""
    seconds = value.total_seconds() if isinstance(value, datetime.timedelta) else value
    if isinstance(seconds, bool) or not isinstance(seconds, (int, float)):
        raise TypeError(f"{name} must be a number of seconds or a timedelta, such as 2.5, got {value!r:.80}")
    if allow_zero and seconds <= 0:
        # Callers pass the time left until their own deadline, which may have passed.
        return 0
    if not seconds > 0:
        raise ValueError(f"{name} must be a positive number of seconds, such as 2.5, got {value!r:.80}")
    return seconds


def shortest_submit_timeout(*timeouts: Duration | None) -> float | None:
    """In seconds, or None if all of them are None."""
    return min((check_timeout(timeout, "submit_timeout") for timeout in timeouts if timeout is not None), default=None)


def default_timeout() -> float:
    """The timeout of a client that was given none."""
    text = os.environ.get("APUS_TIMEOUT", "").strip()
    try:
        return check_timeout(float(text), "APUS_TIMEOUT") if text else DEFAULT_TIMEOUT_SECONDS
    except ValueError:
        raise ValueError(f"APUS_TIMEOUT must be a positive number of seconds, such as 2.5, got {text!r:.80}") from None


class AttemptTimeout(float):
    """A timeout in seconds, with the rules for extending it. A plain float has these defaults."""

    #: The total time, including all extensions.
    limit = math.inf
    #: Granted once, if the node passes a liveness probe when the timeout expires. 0 means no probe.
    extension = 0.0


class AttemptDeadline:
    """When to give up on a node.

    The node may be silent for `timeout` seconds. Transferred bytes extend the deadline at the minimum rate, so a large body gets
    through a slow network, while a node that trickles bytes still times out.

    A healthy node also holds requests while the cluster detects the failure of another node. Failing over then could lead to the failed
    node, so the transports first probe `/livez` on a second connection, and keep waiting if it responds.
    """

    def __init__(self, timeout: float) -> None:
        now = time.monotonic()
        self.timeout = timeout
        self.limit: float = now + getattr(timeout, "limit", math.inf)
        self.extension: float = getattr(timeout, "extension", 0)
        self.end = min(now + timeout, self.limit)

    def extend(self, transferred_bytes: float) -> None:
        self.end = max(self.end, min(self.end + transferred_bytes / _MIN_BYTES_PER_SECOND, time.monotonic() + self.timeout, self.limit))

    def restart(self) -> None:
        """Called once a connection is established, because handshakes with a distant node take several round trips."""
        self.extend(math.inf)

    def probe_deadline(self) -> AttemptDeadline | None:
        """The deadline for a liveness probe, or None if no extension is left."""
        timeout = AttemptTimeout(_PROBE_SECONDS)
        timeout.limit = min(_PROBE_SECONDS, self.limit - time.monotonic())
        return AttemptDeadline(timeout) if self.extension and timeout.limit > 0 else None

    def grant_extension(self) -> None:
        self.end, self.extension = min(time.monotonic() + self.extension, self.limit), 0

    def remaining(self) -> float:
        """Raises `TimeoutError` if no time remains."""
        if (seconds := self.end - time.monotonic()) <= 0:
            raise TimeoutError("timed out")
        return seconds


# apus/options.py

TaskId: typing.TypeAlias = "str | TaskHandle[typing.Any]"
ScheduleOption = dict[str, typing.Any] | collections.abc.Sequence[dict[str, typing.Any]]
#: The options that can be declared as defaults of a task type. All others are sent with each submission.
TYPE_DEFAULT_OPTIONS = ("queue", "priority", "max_retries", "retry", "timeout", "delivery", "result_ttl")


class TaskReference:
    """A base class of task handles, which stand for their id in options such as `depends_on`."""

    id: str


class Unique(typing.TypedDict, total=False):
    """Submissions with the same key are merged into the pending task."""

    key: str | Computed[str]
    on_repeat: typing.Literal["keep", "replace", "append"]
    #: Only with `keep`.
    until: typing.Literal["start", "end"] | Duration
    #: Only with `replace`.
    at_most: Duration
    #: `size` and `align` apply only with `append`.
    size: int
    align: Duration


class Options(typing.TypedDict, total=False):
    """The options of a submission: the fields of `POST /api/tasks`."""

    queue: str | Computed[str]
    priority: int | str | Computed[int] | Computed[str]
    fairness_key: str | Computed[str]
    delay: Duration | Computed[Duration]
    run_at: datetime.datetime | Computed[datetime.datetime]
    expires_in: Duration | Computed[Duration]
    expires_at: datetime.datetime | Computed[datetime.datetime]
    timeout: Duration | Computed[Duration]
    max_retries: int | Computed[int]
    retry: dict[str, typing.Any]
    delivery: typing.Literal["at_least_once", "at_most_once"]
    result_ttl: Duration | Computed[Duration]
    submitted_by: str | Computed[str]
    metadata: dict[str, str] | Computed[dict[str, str]]
    idempotency_key: str | Computed[str]
    idempotency_window: Duration | Computed[Duration]
    ordering_key: str | Computed[str]
    unique: str | Unique | Computed[str] | Computed[Unique]
    depends_on: collections.abc.Sequence[TaskId | dict[str, str]]
    on_dependency_failure: str
    callback_url: str | Computed[str]
    #: How long `submit` may take before it raises `Unavailable`. It is not sent to the node.
    submit_timeout: Duration | None


class Policy(Options, total=False):
    """The options of the `task` decorator: defaults for all submissions, and settings of the function."""

    #: The task type, such as "mails.send". The default is the function's name.
    task_type: str
    #: Where `python -m apus worker` runs the function. An `async` function runs on the event loop.
    runs: typing.Literal["process", "thread"]
    #: `cron(...)`, `every(...)`, or a list of them.
    schedule: ScheduleOption
    #: How many seconds a chunk waits for more tasks after the first.
    within: Duration
    #: Earlier task types of the function, which it also runs.
    former: tuple[str, ...]
    #: Exceptions that fail the task without a retry.
    final: tuple[type[BaseException], ...]
    #: `concurrency` and `rate_limit` give the function its own queue with that limit.
    concurrency: int
    rate_limit: float


def option_to_json(value: typing.Any) -> typing.Any:
    """Converts an option to its form in the HTTP API."""
    if isinstance(value, datetime.timedelta):
        return to_seconds(value)
    if isinstance(value, datetime.datetime):
        # A naive datetime is in the local time zone.
        return value.astimezone().isoformat()
    if isinstance(value, TaskReference):
        return value.id
    if isinstance(value, dict):
        return {name: option_to_json(member) for name, member in value.items()}
    return [option_to_json(element) for element in value] if isinstance(value, (list, tuple)) else value


def options_to_json(options: collections.abc.Mapping[str, typing.Any]) -> dict[str, typing.Any]:
    return {name: option_to_json(value) for name, value in options.items() if name != "submit_timeout"}


def check_option_names(options: dict[str, typing.Any], names: collections.abc.Iterable[str], owner: str) -> dict[str, typing.Any]:
    for name in options:
        if name not in names:
            similar = difflib.get_close_matches(name, names, 1)
            raise TypeError(f"{owner}: unknown option {name!r}" + (f", did you mean {similar[0]!r}?" if similar else ""))
    if options.get("submit_timeout") is not None:
        check_timeout(options["submit_timeout"], f"{owner}: submit_timeout")
    return options


def as_list(value: typing.Any) -> list[typing.Any]:
    return [value] if isinstance(value, (str, TaskReference)) else list(value)


# apus/transport/http.py

class Address(typing.NamedTuple):
    """The address of a node, or of a proxy."""

    host: str
    port: int
    #: The path prefix under which a reverse proxy serves the node.
    path: str
    is_secure: bool
    #: `Host` and `Authorization`. A login in the URL replaces the token, which the reverse proxy must then add.
    headers: dict[str, str]
    #: The forward proxy through which the node is reached.
    proxy: Address | None = None

    @classmethod
    def of(cls, url: str, token: str = "") -> Address:
        parts = urllib.parse.urlsplit(url if "//" in url else f"http://{url}")
        if parts.scheme not in ("http", "https") or not parts.hostname:
            raise ValueError(f"{url!r} is not a valid node address: expected a URL such as http://127.0.0.1:8000")
        is_secure = parts.scheme == "https"
        login = f"{urllib.parse.unquote(parts.username or '')}:{urllib.parse.unquote(parts.password or '')}"
        headers = {"Authorization": f"Basic {base64.b64encode(login.encode()).decode()}"} if parts.username else {}
        if token:
            headers.setdefault("Authorization", f"Bearer {token}")
        host = f"[{parts.hostname}]" if ":" in parts.hostname else parts.hostname.encode("idna").decode()
        default_port = 443 if is_secure else 80
        headers["Host"] = host if parts.port in (None, default_port) else f"{host}:{parts.port}"
        return cls(parts.hostname, parts.port or default_port, parts.path.rstrip("/"), is_secure, headers)

    @property
    def name(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


@functools.cache
def tls_context() -> ssl.SSLContext:
    """Trusts the system's certificate authorities, or those in `SSL_CERT_FILE`."""
    return ssl.create_default_context()


class Response(typing.NamedTuple):
    status: int
    retry_after: str | None
    body: bytes
    #: The connection cannot be reused.
    is_last: bool
    key_shards: str = ""


class ResponseParser:
    """Parses one HTTP/1.1 response incrementally, for both the blocking and the async transport.

    `http.client` needs twice the CPU time for a request, and sends it in two packets.
    """

    STATUS = re.compile(rb"HTTP/1\.([01]) (\d\d\d)(?: |$)")
    RELEVANT_HEADER = re.compile(rb"\r\n((?:content-length|connection|transfer-encoding|retry-after|apus-key-shards):[^\r]*)")
    #: The size limit of the response head, and of a chunk's size line.
    HEAD_BYTES = 1 << 16
    #: The size limit of the body. A node buffers no more than this for all of its responses together.
    BODY_BYTES = 256 << 20

    def __init__(self, method: str) -> None:
        self.method = method
        self.buffer = bytearray()
        self.has_data = False
        self.is_eof = False
        self.steps: collections.abc.Generator[None, None, Response] | None = None

    def take(self, data: bytes) -> Response | None:
        """Consumes received bytes, where empty `data` means EOF. Returns None until the response is complete.

        Raises `ConnectionError` if the response is invalid or truncated.
        """
        if not self.steps:
            if response := self._plain_response(data):
                self.has_data = True
                return response
            self.steps = self._response()
        self.buffer += data
        self.has_data, self.is_eof = self.has_data or bool(data), not data
        try:
            next(self.steps)
        except StopIteration as stop:
            return typing.cast(Response, stop.value)
        if not data:
            raise ConnectionResetError("the server closed the connection")
        return None

    def _plain_response(self, data: bytes) -> Response | None:
        """A shortcut for the usual response: successful, received whole, and without a header that changes its handling."""
        head, separator, body = data.partition(b"\r\n\r\n")
        if not separator or self.method not in ("GET", "POST") or not head.startswith((b"HTTP/1.1 200 ", b"HTTP/1.1 202 ")):
            return None
        if len(head) + len(separator) > self.HEAD_BYTES or self.RELEVANT_HEADER.findall(head.lower()) != [b"content-length: %d" % len(body)]:
            return None
        return Response(int(head[9:12]), None, body, False)

    def _response(self) -> collections.abc.Generator[None, None, Response]:
        status = 100
        while status < 200:
            status_line, *lines = (yield from self._until(b"\r\n\r\n")).split(b"\r\n")
            if not (match := self.STATUS.match(status_line)):
                raise ConnectionError(f"the response is not HTTP: {status_line[:80]!r}")
            status, is_http_1_0 = int(match[2]), match[1] == b"0"
        if self.method == "CONNECT":
            return Response(status, None, b"", status >= 300)
        headers = {name.lower(): value.strip() for name, _, value in (line.partition(b":") for line in lines)}
        connection = headers.get(b"connection", b"").lower()
        is_last = b"close" in connection or is_http_1_0 and b"keep-alive" not in connection
        if self.method == "HEAD" or status in (204, 304):
            body = b""
        elif b"chunked" in headers.get(b"transfer-encoding", b"").lower():
            body = yield from self._chunks()
        elif b"content-length" in headers:
            self._check_size(size := self._length(headers[b"content-length"], 10))
            body = yield from self._exactly(size)
        else:
            while not self.is_eof:
                self._check_size(len(self.buffer))
                yield
            body, is_last = bytes(self.buffer), True
        return Response(
            status,
            headers.get(b"retry-after", b"").decode("latin-1") or None,
            body,
            is_last or bool(self.buffer),
            headers.get(b"apus-key-shards", b"").decode("latin-1"),
        )

    def _chunks(self) -> collections.abc.Generator[None, None, bytes]:
        body = bytearray()
        while size := self._length((yield from self._until(b"\r\n")).partition(b";")[0].strip(), 16):
            self._check_size(len(body) + size)
            body += (yield from self._exactly(size + 2))[:-2]
        while (yield from self._until(b"\r\n")):
            pass
        return bytes(body)

    def _until(self, delimiter: bytes) -> collections.abc.Generator[None, None, bytes]:
        while (position := self.buffer.find(delimiter, 0, self.HEAD_BYTES)) < 0:
            if len(self.buffer) >= self.HEAD_BYTES:
                raise ConnectionError(f"the response is not HTTP: {bytes(self.buffer[:80])!r}")
            yield
        text = bytes(self.buffer[:position])
        del self.buffer[: position + len(delimiter)]
        return text

    def _exactly(self, count: int) -> collections.abc.Generator[None, None, bytes]:
        while len(self.buffer) < count:
            yield
        text = bytes(memoryview(self.buffer)[:count])
        del self.buffer[:count]
        return text

    def _check_size(self, size: int) -> None:
        if size > self.BODY_BYTES:
            raise ConnectionError(f"the response body exceeds {self.BODY_BYTES} bytes: check that this address is an Apus node")

    @staticmethod
    def _length(text: bytes, base: int) -> int:
        with contextlib.suppress(ValueError):
            if text.isalnum():
                return int(text, base)
        raise ConnectionError(f"the response has an invalid length: {text[:80]!r}")


def is_stale(error: OSError, parser: ResponseParser) -> bool:
    """Whether an error on a reused connection suggests that the server closed it while it was idle. So does status 408."""
    return not parser.has_data and not isinstance(error, TimeoutError)


class RawBody(bytes):
    """A request body that is sent without JSON encoding."""


#: Pass this as `required` to get the response body as bytes.
RAW_RESPONSE: dict[str, type] = {}


def encode_body(body: typing.Any) -> bytes | None:
    return body if body is None or isinstance(body, RawBody) else to_json(body)


def quote_header(text: str) -> str:
    """Encodes a string for a structured header field (RFC 9651)."""
    if text.isascii() and text.isprintable():
        return '"' + text.replace("\\", "\\\\").replace('"', '\\"') + '"'
    return '%"' + "".join(chr(byte) if 0x20 <= byte < 0x7F and byte not in b'%"' else f"%{byte:02x}" for byte in safe_text(text).encode()) + '"'


def path_segment(name: typing.Any) -> str:
    """Escapes an id or a name, which may be untrusted input, as one path segment."""
    text = f"{option_to_json(name)}"
    # A proxy may decode the escapes and then resolve the dots to another route.
    if not text or {".", ".."} & set(text.split("/")):
        raise Refused(404, {"status": 404, "detail": f"{text!r} is not a valid name or id"})
    return urllib.parse.quote(text, safe="")


def request_head(address: Address, method: str, path: str, headers: dict[str, str]) -> bytes:
    """The request line and the headers, without `Content-Length` and the final line breaks."""
    if address.proxy and not address.is_secure:
        headers = address.headers | headers | _proxy_headers(address)
        return _encode_head(method, f"http://{address.headers['Host']}", address.path + path, *headers.items())
    return _encode_head(method, "", address.path + path, *(address.headers | headers).items())


@functools.lru_cache(maxsize=256)
def _encode_head(method: str, origin: str, path: str, *headers: tuple[str, str]) -> bytes:
    lines = [f"{method} {origin}{urllib.parse.quote(path, safe=string.punctuation)} HTTP/1.1", *(f"{name}: {value}" for name, value in headers)]
    for line in lines:
        if "\r" in line or "\n" in line:
            raise ValueError(f"a request header must not contain a line break: {line!r}")
    return "\r\n".join(lines).encode()


def build_request(address: Address, method: str, path: str, body: bytes | None, headers: dict[str, str] | None) -> bytes:
    head = request_head(address, method, path, ({"Content-Type": "application/json"} if body else {}) | (headers or {}))
    return b"%s\r\nContent-Length: %d\r\n\r\n%s" % (head, len(body or b""), body or b"")


def liveness_request(address: Address) -> bytes:
    return build_request(address, "GET", "/livez", None, None)


def _proxy_headers(address: Address) -> dict[str, str]:
    login = address.proxy.headers.get("Authorization") if address.proxy else None
    return {"Proxy-Authorization": login} if login else {}


def tunnel_request(address: Address) -> bytes:
    """The CONNECT request for a node behind a forward proxy. It has no token, because it is sent in clear text."""
    authority = address.name.encode("idna").decode()
    headers = "".join(f"{name}: {value}\r\n" for name, value in ({"Host": authority} | _proxy_headers(address)).items())
    return f"CONNECT {authority} HTTP/1.1\r\n{headers}\r\n".encode()


def check_tunnel(response: Response) -> None:
    if response.status >= 300:
        raise ConnectionError(f"the proxy rejected CONNECT with status {response.status}")


# apus/keys.py

_FNV_PRIME, _FNV_MASK = 0x100000001B3, (1 << 64) - 1
#: The state of FNV-1a after the byte 1, which marks an idempotency key.
_FNV_START = (0xCBF29CE484222325 ^ 1) * _FNV_PRIME & _FNV_MASK
_MAX_KINDS = 1000

#: A task type and its `queue` option. A node's advice depends on the limits of both.
TaskKind = tuple[str, str]


def task_kind(body: dict[str, typing.Any]) -> TaskKind:
    return f"{body.get('task_type')}", f"{body.get('queue')}"


def random_key(shards: int = 0) -> str:
    """Returns a random UUID. If `shards` is not 0, the key hashes to a shard whose bit is set, as nodes compute it in `KeyShard`."""
    while True:
        digits = os.urandom(16).hex()
        stem = f"{digits[:8]}-{digits[8:12]}-4{digits[13:16]}-a{digits[17:20]}-{digits[20:31]}"
        if not shards:
            return stem + digits[31]
        state = _FNV_START
        for byte in stem.encode():
            state = (state ^ byte) * _FNV_PRIME & _FNV_MASK
        for byte in b"0123456789abcdef":
            folded = (state ^ byte) * _FNV_PRIME & _FNV_MASK
            folded ^= folded >> 32
            folded ^= folded >> 16
            if shards >> ((folded ^ folded >> 8) & 0xFF) & 1:
                return stem + chr(byte)


class KeyGenerator:
    """Follows the `Apus-Key-Shards` header, so that a node need not forward a submission to the home of its key.

    Outdated advice costs only that hop. Every change is a single dictionary operation, so no lock is needed.
    """

    def __init__(self) -> None:
        self._shards: dict[TaskKind, int] = {}

    def next_key(self, kind: TaskKind) -> str:
        return random_key(self._shards.get(kind, 0))

    def follow(self, header: str, kinds: typing.Iterable[TaskKind]) -> None:
        """Any value but a set of shards means random keys."""
        shards = int(header, 16) if re.fullmatch("[0-9a-f]{64}", header) else 0
        if len(self._shards) >= _MAX_KINDS:
            self.reset()
        self._shards.update(dict.fromkeys(kinds, shards))

    def reset(self) -> None:
        self._shards = {}


# apus/transport/proxies.py

def with_proxy(node: Address) -> Address:
    """Applies `APUS_PROXY`, which is the URL of a proxy, or "environment" for HTTP_PROXY, HTTPS_PROXY and NO_PROXY."""
    variable = "APUS_PROXY"
    if os.environ.get(variable, "").strip() == "environment":
        variable = _standard_proxy_variable(node)
    if not (url := os.environ.get(variable, "").strip()):
        return node
    with contextlib.suppress(ValueError):
        # A bare word such as "true" is more likely a mistake than a host name.
        if ":" in url and not (proxy := Address.of(url)).is_secure and not proxy.path:
            return node._replace(proxy=proxy)
    # The value is not shown, because it may contain a password.
    raise ValueError(f"{variable} must be the http:// URL of a proxy, such as http://proxy:3128" + ', or "environment"' * (variable == "APUS_PROXY"))


def proxy_hint(node: Address) -> str:
    """A suffix for the message of a connection error."""
    if node.proxy:
        return f" (through the proxy {node.proxy.name})"
    variable = _standard_proxy_variable(node)
    return f" ({variable} is ignored unless APUS_PROXY=environment is set)" if variable else ""


def _standard_proxy_variable(node: Address) -> str:
    """The name of the environment variable that has a proxy for the node, or an empty string."""
    exceptions = os.environ.get("no_proxy") or os.environ.get("NO_PROXY", "")
    if any(_matches_no_proxy(node, entry) for entry in exceptions.lower().replace(",", " ").split()):
        return ""
    name = "https_proxy" if node.is_secure else "http_proxy"
    return next((variable for variable in (name, name.upper()) if os.environ.get(variable)), "")


def _matches_no_proxy(node: Address, entry: str) -> bool:
    with contextlib.suppress(ValueError):
        return ipaddress.ip_address(node.host) in ipaddress.ip_network(entry.strip("[]"), strict=False)
    return entry == "*" or any(f".{name}".endswith(f".{entry.lstrip('*.')}") for name in (node.host, node.name))


# apus/transport/nodes.py

#: How long the first node may be silent before an idempotent request moves on. The timeout doubles each time that it expires.
FAILOVER_SECONDS = 0.4
#: The same for other requests, which could take effect twice, and for a client that has only one node.
_SLOW_FAILOVER_SECONDS = 10
_MAX_FAILOVER_SECONDS = 60
#: A node that passes a liveness probe gets this multiple of the timeout in addition.
_LIVE_NODE_FACTOR = 5
#: A node gets an extra second to receive and store this much of a request body.
_BODY_BYTES_PER_SECOND = 1 << 20
#: A timeout of 0 means a single attempt of this length.
_SINGLE_ATTEMPT_SECONDS = 1


class AdvisedDocument(dict[str, typing.Any]):
    """The response to a submission, with its `Apus-Key-Shards` header."""

    key_shards: str


class NodeList(ProcessLocal):
    """The nodes of a cluster. All requests go to the current node until it fails."""

    def __init__(self, urls: collections.abc.Sequence[str], token: str | None = None) -> None:
        urls = urls or [url for url in re.split(r"[,\s]+", os.environ.get("APUS_URL", "")) if url]
        if not urls:
            raise ValueError("no node URL is configured; pass one such as http://127.0.0.1:8000, or set APUS_URL")
        # A token that was read from a file usually ends with a newline.
        token = (os.environ.get("APUS_TOKEN", "") if token is None else token).strip()
        if token and not re.fullmatch(r"apus_[A-Za-z0-9._-]+", token):
            raise ValueError(
                "the API token (APUS_TOKEN) is malformed; expected a single word that starts with apus_, as printed by `apus tokens create`"
            )
        self.addresses = [with_proxy(Address.of(url, token)) for url in urls]
        #: Whether an outage has been logged, so that the pollers that share this list log it only once.
        self.is_outage_logged = False
        super().__init__()

    def _reset(self) -> None:
        self.current = random.randrange(len(self.addresses))
        #: Nodes that timed out and have not responded since.
        self.silent: set[int] = set()
        self.keys = KeyGenerator()

    def fail(self, failed: int) -> None:
        """Moves on to the next node, unless a concurrent request has already done so."""
        # Keys that belong to a dead or full node would delay every later submission.
        self.keys.reset()
        if self.current == failed:
            self.current = (failed + 1) % len(self.addresses)

    def connection_failed(self, node: int, error: OSError) -> Unavailable:
        """Moves on to the next node, and returns the exception to raise from `error`."""
        if isinstance(error, TimeoutError):
            self.silent.add(node)
        self.fail(node)
        address = self.addresses[node]
        return Unavailable(f"{address.name}: {f'{error}' or type(error).__name__}{proxy_hint(address)}")

    def read_response(self, node: int, response: Response, required: dict[str, type] | None) -> typing.Any:
        """See `read`."""
        document = self.read(node, response.status, response.retry_after, response.body, required)
        if response.key_shards and isinstance(document, dict):
            document = AdvisedDocument(document)
            document.key_shards = response.key_shards
        return document

    def read(self, node: int, status: int, retry_after: str | None, text: bytes, required: dict[str, type] | None) -> typing.Any:
        """Decodes a response. `required` has the names and types of the members that it must contain.

        Raises `Refused` if the request is wrong, and `Unavailable` if another node or a later retry may succeed. The latter includes
        responses that cannot be from a node, such as the error page of a proxy.
        """
        self.silent.discard(node)
        if required is RAW_RESPONSE and status == 200:
            return text
        try:
            document = json.loads(text.decode(errors="surrogatepass") or "null")
            is_json = True
        except (ValueError, RecursionError):
            document, is_json = None, False
        members = document if isinstance(document, dict) else {}
        if status < 300 and is_json and all(isinstance(members.get(member), kind) for member, kind in (required or {}).items()):
            return document
        summary = f"{self.addresses[node].name}: status {status}, " + (f"{text[:200].decode(errors='replace')!r}" if text else "empty body")
        if 400 <= status < 500 and not (status in (408, 409, 421, 429) and retry_after) and (members or status == 413):
            raise Refused(status, members or {"status": status, "detail": summary})
        self.fail(node)
        raise Unavailable(members.get("detail", summary) if status >= 300 else summary)


class RetryingTransport(NodeList):
    """The retry loop of the blocking and the async transport. It awaits only what a subclass returns as awaitable."""

    request_once: collections.abc.Callable[..., typing.Any]
    sleep: collections.abc.Callable[[float], typing.Any]

    def _reset(self) -> None:
        super()._reset()
        #: Follows recent response times, so that a slow cluster does not get every request several times.
        self.failover_seconds = FAILOVER_SECONDS

    async def request_with_retries(
        self,
        method: str,
        path: str,
        body: typing.Any = None,
        *,
        timeout: float = DEFAULT_TIMEOUT_SECONDS,
        wait: float = 0,
        limit: float = math.inf,
        is_idempotent: bool = False,
        required: dict[str, type] | None = None,
        headers: dict[str, str] | None = None,
    ) -> typing.Any:
        """Tries one node after another, and raises `Unavailable` after `timeout` seconds.

        `wait` is how long a node may hold the request on purpose, as in a long poll, and is added to the timeout. `limit` bounds the
        total time, including `wait`. If `is_idempotent`, a silent node is abandoned quickly.
        """
        data = encode_body(body)
        now = time.monotonic()
        deadline, hard_deadline = now + min(timeout or _SINGLE_ATTEMPT_SECONDS, limit), now + limit
        is_quick = is_idempotent and len(self.addresses) > 1
        silence = self.failover_seconds if is_quick else _SLOW_FAILOVER_SECONDS
        allowance = wait + len(data or b"") / _BODY_BYTES_PER_SECOND
        if self.current in self.silent:
            self.current = next((node for node in range(len(self.addresses)) if node not in self.silent), self.current)
        failure: Unavailable | None = None
        pauses = None
        while True:
            started, attempt_timeout = now, AttemptTimeout(silence + allowance)
            attempt_timeout.limit = min(deadline + wait, hard_deadline) - now
            attempt_timeout.extension = _LIVE_NODE_FACTOR * silence if is_quick else 0
            try:
                result = await resolved(self.request_once(method, path, data, attempt_timeout, required=required, headers=headers))
            except Unavailable as error:
                now, timed_out = time.monotonic(), isinstance(error.__cause__, TimeoutError)
                if not failure and is_idempotent:
                    # The time in a long poll that broke off must not use up the time for the failover.
                    deadline = min(deadline + min(wait, now - started), hard_deadline)
                # An attempt that the deadline cut short reveals less about the cause than the failure before it.
                failure = failure if failure and timed_out and attempt_timeout.limit < FAILOVER_SECONDS else error
            else:
                if is_quick and not wait:
                    latency = time.monotonic() - started - allowance
                    self.failover_seconds = min(max(FAILOVER_SECONDS, 2 * latency, self.failover_seconds / 2), _SLOW_FAILOVER_SECONDS)
                return result
            pauses = pauses or backoff_delays(deadline)
            if not timeout or now >= deadline:
                raise failure
            if timed_out:
                silence = min(2 * silence, _MAX_FAILOVER_SECONDS)
            elif (pause := next(pauses, None)) is None:
                raise failure
            else:
                await resolved(self.sleep(pause))
                now = time.monotonic()


class TimeBudget:
    """A timeout that several requests share."""

    def __init__(self, seconds: float) -> None:
        self.seconds = seconds
        self.deadline = time.monotonic() + seconds

    def remaining(self) -> float:
        """The timeout for the next request. A used-up budget does not return 0, which would allow one more full attempt."""
        return max(self.deadline - time.monotonic(), 1e-9) if self.seconds else 0


def backoff_delays(deadline: float) -> collections.abc.Iterator[float]:
    """The pauses between retries, with exponential backoff and jitter, until the deadline."""
    pause = 0.05
    while time.monotonic() + pause <= deadline:
        yield pause * random.uniform(0.5, 1)
        pause = min(1, pause * 2)


async def resolved(value: typing.Any) -> typing.Any:
    """Awaits the result of an async transport, and passes that of a blocking transport through."""
    return await value if isinstance(value, types.CoroutineType) else value


def run_blocking(coroutine: Async[A]) -> A:
    """Runs a coroutine without an event loop. With a blocking transport, it never suspends."""
    try:
        coroutine.send(None)
    except StopIteration as stop:
        return typing.cast(A, stop.value)
    raise RuntimeError("internal error: a synchronous client call tried to wait for an event loop")


# apus/transport/pool.py

MAX_IDLE_CONNECTIONS = 32
#: Nodes close a connection that has been idle for 75 s.
MAX_IDLE_SECONDS = 60


class _Poolable(typing.Protocol):
    address: Address
    #: When its last response arrived, by `time.monotonic()`.
    idle_since: float

    @property
    def is_open(self) -> bool: ...

    def close(self) -> None: ...


_Pooled = typing.TypeVar("_Pooled", bound=_Poolable)


class ConnectionPool(typing.Generic[_Pooled]):
    """Idle connections to the current node, oldest first. A connection that is in use belongs to its request, not to the pool.

    It needs no lock, because a connection is only used or closed after an atomic `pop`. That also makes it safe in signal handlers.
    """

    def __init__(self) -> None:
        self.idle: collections.deque[_Pooled] = collections.deque()

    def take(self, address: Address) -> _Pooled | None:
        try:
            while not self._is_usable(connection := self.idle.pop(), address):
                connection.close()
        except IndexError:
            return None
        return connection

    def release(self, connection: _Pooled, current: Address) -> None:
        """Keeps the connection if it is usable, and closes surplus, dead and expired connections, and those to other nodes."""
        if self._is_usable(connection, current):
            self.idle.append(connection)
            if len(self.idle) == 1:
                return
        else:
            connection.close()
        with contextlib.suppress(IndexError):
            while len(self.idle) > MAX_IDLE_CONNECTIONS or not self._is_usable(self.idle[0], current):
                self.idle.popleft().close()

    def close(self) -> None:
        with contextlib.suppress(IndexError):
            while True:
                self.idle.pop().close()

    @staticmethod
    def _is_usable(connection: _Pooled, address: Address) -> bool:
        return connection.is_open and connection.address is address and time.monotonic() - connection.idle_since < MAX_IDLE_SECONDS


# apus/transport/blocking.py

_SOCKET_BYTES = 1 << 16
_TIMEOUT_TOLERANCE_SECONDS = 0.005


def _resolve(address: Address, timeout: float) -> list[typing.Any]:
    """Looks a host name up in a thread, because `getaddrinfo` has no timeout."""
    with contextlib.suppress(socket.gaierror):
        return socket.getaddrinfo(address.host, address.port, type=socket.SOCK_STREAM, flags=socket.AI_NUMERICHOST)
    result: concurrent.futures.Future[list[typing.Any]] = concurrent.futures.Future()

    def look_up() -> None:
        try:
            result.set_result(socket.getaddrinfo(address.host, address.port, type=socket.SOCK_STREAM))
        except OSError as error:
            result.set_exception(error)

    thread = threading.Thread(target=look_up, name="apus-resolver", daemon=True)
    try:
        thread.start()
    except RuntimeError:
        # No thread can start while the interpreter shuts down, and `atexit` functions may still submit tasks.
        look_up()
    else:
        thread.join(timeout)
    if not result.done():
        raise TimeoutError("the DNS lookup timed out")
    return result.result()


class Connection:
    """A connection to one node. It connects on first use, and carries one request at a time."""

    def __init__(self, address: Address) -> None:
        self.address = address
        self.sock: socket.socket | None = None
        self.idle_since = 0.0

    @property
    def is_open(self) -> bool:
        return self.sock is not None

    def request(self, method: str, request: bytes, deadline: AttemptDeadline) -> Response:
        """Reconnects once if the server closed the connection while it was idle. Closes the connection on any exception."""
        try:
            response = None
            if self.sock:
                parser = ResponseParser(method)
                try:
                    response = self._exchange(self.sock, request, parser, deadline)
                except OSError as error:
                    if not is_stale(error, parser):
                        raise
            if not response or response.status == 408:
                self.close()
                response = self._exchange(self._connect(deadline), request, ResponseParser(method), deadline)
        except BaseException:
            # A later request must not read the response to this one.
            self.close()
            raise
        if response.is_last:
            self.close()
        self.idle_since = time.monotonic()
        return response

    def _connect(self, deadline: AttemptDeadline) -> socket.socket:
        sock = self._connect_tcp(self.address.proxy or self.address, deadline)
        if self.address.is_secure:
            if self.address.proxy:
                check_tunnel(self._exchange(sock, tunnel_request(self.address), ResponseParser("CONNECT"), deadline))
            with fork_guard.lock:
                sock = self.sock = tls_context().wrap_socket(sock, server_hostname=self.address.host, do_handshake_on_connect=False)
                fork_guard.sockets.add(sock)
            deadline.restart()
            sock.settimeout(deadline.remaining())
            sock.do_handshake()
        deadline.restart()
        return sock

    def _connect_tcp(self, peer: Address, deadline: AttemptDeadline) -> socket.socket:
        failure = OSError("the host name has no address")
        candidates = _resolve(peer, deadline.remaining())
        for index, (family, kind, protocol, _, socket_address) in enumerate(candidates):
            try:
                with fork_guard.lock:
                    sock = self.sock = socket.socket(family, kind, protocol)
                    fork_guard.sockets.add(sock)
                # An unreachable address must leave time for the others.
                sock.settimeout(deadline.remaining() / (len(candidates) - index))
                sock.connect(socket_address)
                sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                return sock
            except OSError as error:
                self.close()
                failure = error
        raise failure

    def _exchange(self, sock: socket.socket, request: bytes, parser: ResponseParser, deadline: AttemptDeadline) -> Response:
        sent = 0
        while True:
            try:
                # Changing the timeout is a system call, and consecutive requests usually need the same one.
                if abs((seconds := deadline.remaining()) - (sock.gettimeout() or 0)) > _TIMEOUT_TOLERANCE_SECONDS:
                    sock.settimeout(seconds)
                if sent < len(request):
                    sent += (count := sock.send(request[sent : sent + _SOCKET_BYTES]))
                    deadline.extend(count)
                elif response := parser.take(data := sock.recv(_SOCKET_BYTES)):
                    return response
                else:
                    deadline.extend(len(data))
            except TimeoutError:
                if not self._is_node_alive(deadline.probe_deadline()):
                    raise
                deadline.grant_extension()

    def _is_node_alive(self, deadline: AttemptDeadline | None) -> bool:
        with contextlib.suppress(OSError), contextlib.closing(Connection(self.address)) as probe:
            return deadline is not None and probe.request("GET", liveness_request(self.address), deadline).status == 200
        return False

    def close(self) -> None:
        sock, self.sock = self.sock, None
        if sock:
            sock.close()

    # Closing a client is optional, so dropping one must not cause a `ResourceWarning`.
    __del__ = close


class Transport(RetryingTransport):
    """Blocking requests with failover. All threads share one pool of connections."""

    def _reset(self) -> None:
        super()._reset()
        self.pool: ConnectionPool[Connection] = ConnectionPool()

    def request_once(
        self,
        method: str,
        path: str,
        body: bytes | None,
        timeout: float,
        *,
        required: dict[str, type] | None = None,
        headers: dict[str, str] | None = None,
    ) -> typing.Any:
        """Sends a request to the current node. See `AttemptDeadline` for `timeout`, and `read` for the exceptions."""
        fork_guard.check()
        node = self.current
        request = build_request(self.addresses[node], method, path, body, headers)
        connection = self.pool.take(self.addresses[node]) or Connection(self.addresses[node])
        try:
            response = connection.request(method, request, AttemptDeadline(timeout))
            return self.read_response(node, response, required)
        except OSError as error:
            raise self.connection_failed(node, error) from error
        except Unavailable:
            # Behind a load balancer, a new connection may reach another node.
            connection.close()
            raise
        finally:
            self.pool.release(connection, self.addresses[self.current])

    def request(self, method: str, path: str, body: typing.Any = None, **options: typing.Any) -> typing.Any:
        """See `request_with_retries`."""
        return run_blocking(self.request_with_retries(method, path, body, **options))

    @staticmethod
    def sleep(seconds: float) -> None:
        time.sleep(seconds)

    def close(self) -> None:
        """Closes the idle connections. A later request opens a new one."""
        fork_guard.check()
        self.pool.close()


# apus/backups.py

#: The size of one import request, unless a single line is longer.
_RESTORE_REQUEST_BYTES = 1 << 20


class _BackupTransport(Transport):
    """Sends requests to a client's nodes, with bodies in JSON Lines."""

    def __init__(self, nodes: typing.Any, timeout: float) -> None:
        if not isinstance(nodes, NodeList):
            raise NotImplementedError("the in-memory cluster does not support backups")
        self.addresses = nodes.addresses
        self.timeout = timeout
        ProcessLocal.__init__(self)

    def read(self, node: int, status: int, retry_after: str | None, text: bytes, required: dict[str, type] | None) -> typing.Any:
        if required is not None or status != 200:
            return super().read(node, status, retry_after, text, required)
        if _last_line(text).get("kind") not in ("more", "end"):
            self.fail(node)
            raise Unavailable(f"{self.addresses[node].name}: unexpected response to a backup request")
        return text

    def transfer(self, method: str, path: str, body: bytes | None = None, required: dict[str, type] | None = None) -> typing.Any:
        """Retries on other nodes, which is safe for exports and imports. A page takes long, so the timeout does not cut an attempt short."""
        pauses = backoff_delays(time.monotonic() + self.timeout)
        while True:
            try:
                return self.request_once(method, path, body, max(30, self.timeout), required=required)
            except Unavailable:
                if (pause := next(pauses, None)) is None:
                    raise
            self.sleep(pause)


def _last_line(lines: bytes) -> dict[str, typing.Any]:
    """Parses the last line. Returns an empty dict if it is not a JSON object."""
    try:
        line = json.loads(lines[lines.rfind(b"\n", 0, -1) + 1 :])
    except ValueError:
        return {}
    return line if isinstance(line, dict) else {}


def write_backup(nodes: typing.Any, timeout: float, path: str | os.PathLike[str], only_settings: bool) -> dict[str, typing.Any]:
    transport = _BackupTransport(nodes, timeout)
    try:
        with _destination(path) as file:
            query = "?only_settings=true" if only_settings else ""
            while True:
                page = transport.transfer("GET", "/api/export" + query)
                file.write(page)
                if (last := _last_line(page))["kind"] == "end":
                    return last
                query = f"?after={last['after']}"
    finally:
        transport.close()


@contextlib.contextmanager
def _destination(path: str | os.PathLike[str]) -> collections.abc.Iterator[typing.BinaryIO]:
    """Replaces a regular file once the backup is complete. A rename would destroy a link, a pipe or a device."""
    if os.path.exists(path) and not os.path.isfile(path):
        if pathlib.Path(path).is_block_device():
            raise ValueError(f"{path} is a block device; give the path of a regular file for the backup")
        with open(path, "wb") as file:
            yield file
        return
    target = os.path.realpath(path)
    # A backup has secrets, and `mkstemp` makes the file readable only by its owner.
    descriptor, temporary = tempfile.mkstemp(".tmp", f".{os.path.basename(target)}.", os.path.dirname(target))
    try:
        with open(descriptor, "wb") as file:
            yield file
            file.flush()
            os.fsync(descriptor)
        os.replace(temporary, target)
    except BaseException:
        os.unlink(temporary)
        raise
    _sync_directory(target)


def _sync_directory(path: str | os.PathLike[str]) -> None:
    """Makes a rename durable. Windows cannot open a directory."""
    if os.name == "nt":
        return
    try:
        directory = os.open(os.path.dirname(path) or ".", os.O_RDONLY)
        try:
            os.fsync(directory)
        finally:
            os.close(directory)
    except OSError as error:
        log.warning("%s was written, but may be lost in a power failure: %s", path, error)


def _backup_lines(file: typing.BinaryIO) -> collections.abc.Iterator[bytes]:
    """The lines as they were written, without the byte order mark, CRLF and blank lines that an editor may have added."""
    for line in file:
        if content := line.removeprefix(b"\xef\xbb\xbf").rstrip():
            yield content + b"\n"


def _verify_backup(file: typing.BinaryIO) -> None:
    """Without this check, a truncated backup would look like a complete backup of a smaller cluster."""
    checksum, last = 0, b""
    for line in _backup_lines(file):
        checksum, last = zlib.crc32(last, checksum), line
    if (end := _last_line(last)).get("kind") != "end":
        raise ValueError(f"{file.name} is truncated or is not an Apus backup; nothing was restored")
    if end.get("crc32") != checksum:
        raise ValueError(f"{file.name} is damaged (checksum mismatch); nothing was restored")
    file.seek(0)


def _restore_requests(file: typing.BinaryIO) -> collections.abc.Iterator[bytes]:
    part = bytearray()
    for line in _backup_lines(file):
        if part and len(part) + len(line) > _RESTORE_REQUEST_BYTES:
            yield bytes(part)
            part.clear()
        part += line
    yield bytes(part)


def restore_backup(nodes: typing.Any, timeout: float, path: str | os.PathLike[str], **flags: bool) -> dict[str, typing.Any]:
    transport = _BackupTransport(nodes, timeout)
    query = "&".join(f"{name}=true" for name, is_set in flags.items() if is_set)
    totals: dict[str, typing.Any] = {}
    try:
        with open(path, "rb") as file:
            _verify_backup(file)
            for part in _restore_requests(file):
                for name, value in transport.transfer("POST", "/api/import" + ("?" + query if query else ""), part, {"tasks": int}).items():
                    totals[name] = sorted({*totals.get(name, []), *value}) if isinstance(value, list) else totals.get(name, 0) + value
    finally:
        transport.close()
    return totals


# apus/callables.py

_LRU_CACHE_WRAPPER = type(functools.lru_cache(len))


def underlying_function(function: Handler) -> Handler:
    """The function or method whose code and annotations apply to a call."""
    while isinstance(function, (functools.partial, _LRU_CACHE_WRAPPER)):
        function = function.func if isinstance(function, functools.partial) else function.__wrapped__
    if inspect.isroutine(function) or isinstance(function, type) or not callable(function):
        return function
    # A decorator that is written as a class passes its arguments on to the function that it wraps.
    return typing.cast(Handler, getattr(function, "__wrapped__", None) or _call_method(function))


def _call_method(function: Handler) -> typing.Any:
    return getattr(function, "__call__", None)  # noqa: B004


def is_async_callable(function: Handler) -> bool:
    while isinstance(function, functools.partial):
        function = function.func
    return inspect.iscoroutinefunction(function) or inspect.iscoroutinefunction(_call_method(function))


def caches_coroutines(function: Handler) -> bool:
    return isinstance(function, _LRU_CACHE_WRAPPER) and is_async_callable(function.__wrapped__)


def task_signature(function: Handler) -> inspect.Signature:
    """The parameters that a payload can fill. Keywords that a `partial` binds belong to the worker, and may be of any type."""
    if sys.version_info >= (3, 14):
        import annotationlib

        # Evaluating the annotations would fail for a class that is defined further down in the module.
        signature = inspect.signature(function, annotation_format=annotationlib.Format.FORWARDREF)
    else:
        signature = inspect.signature(function)
    bound = function.keywords if isinstance(function, functools.partial) else {}
    return signature.replace(parameters=[parameter for name, parameter in signature.parameters.items() if name not in bound])


def task_type_hints(function: Handler) -> dict[str, typing.Any]:
    """Raises `NameError` if an annotation names something that is not defined yet."""
    try:
        return typing.get_type_hints(underlying_function(function))
    except TypeError:
        # Some callables, such as built-in functions, cannot have annotations.
        return {}


# apus/codec.py

def is_encoded(value: typing.Any) -> bool:
    return isinstance(value, dict) and len(value) == 1 and ENCODED_MEMBER in value


class PlainCodec:
    """The default codec, which leaves values unchanged. `use_codec` replaces it."""

    def write(self, task_type: str, value: typing.Any, label: str) -> typing.Any:
        """Encodes a payload, result or checkpoint. `label` names it in error messages."""
        return value

    def write_tasks(self, body: A, path: str = "/api/tasks") -> A:
        """Encodes all payloads in a request body."""
        return body

    def read(self, value: typing.Any) -> typing.Any:
        """Decodes encoded values at any depth. A value that cannot be decoded is left encoded."""
        return value

    def require_decoded(self, value: typing.Any, label: str) -> typing.Any:
        """Raises `Undecodable` if `read` has left a value encoded."""
        # Merged payloads are encoded individually.
        if is_encoded(value) or isinstance(value, list) and any(map(is_encoded, value)):
            raise Undecodable(f"the {label} is encoded, and this process has no codec: call apus.use_codec")
        return value

    def decoded(self, value: typing.Any, label: str) -> typing.Any:
        return self.require_decoded(self.read(value), label)

    def decode_context(self, context: Context) -> None:
        """Decodes the checkpoint and the results of other tasks. Those may use another codec, which is an error only if they are read."""
        if context.checkpoint is None and not context.parents and not context.awaited:
            return
        object.__setattr__(context, "checkpoint", self.decoded(context.checkpoint, "checkpoint"))
        object.__setattr__(context, "parents", self.read(context.parents))
        object.__setattr__(context, "awaited", self.read(context.awaited))

    def redact(self, reason: object) -> str:
        """The text to report to nodes for an error message that may quote a value."""
        return f"{reason}"


_installed_codec = PlainCodec()


def current_codec() -> PlainCodec:
    return _installed_codec


_Transform = collections.abc.Callable[[bytes], bytes]
#: Routes whose bodies contain tasks. Subscriptions are not listed, because nodes fill in their payloads.
_ROUTES_WITH_TASKS = ("/api/tasks", "/api/workflows", "/api/schedules")
#: Members of schedules, workflows and steps that contain tasks.
_MEMBERS_WITH_TASKS = ("task", "tasks", "chain", "gather", "compensate", "on_success", "on_failure", "always")
#: The type of signals and of tasks that clients complete. Nodes do not read their values.
_WAIT_TYPE = "apus.wait"


def use_codec(encode: _Transform, decode: _Transform, *, types: collections.abc.Iterable[str] = ("*",)) -> None:
    """Makes all clients and workers in this process encode task data: `apus.use_codec(zlib.compress, zlib.decompress)`.

    - `encode`: takes JSON as bytes, and returns any bytes. `decode` reverses it.
    - `types`: the task types whose payloads, results and checkpoints are encoded, as names or patterns such as "pay.*". Built-in types are
      never encoded. "apus.wait" stands for the values of `complete` and `signal`. Decoding applies to all types.
    """
    if not callable(encode) or not callable(decode):
        raise TypeError("use_codec takes two functions from bytes to bytes, such as zlib.compress and zlib.decompress")
    codec = Codec(encode, decode, (types,) if isinstance(types, str) else tuple(types))
    # A mismatched pair would create tasks that no worker can run.
    sample = b'{"apus":"sample"}'
    if (decoded := decode(codec.encoded(sample))) != sample:
        raise ValueError(f"decode must undo encode: {sample!r} came back as {decoded!r:.80}")
    global _installed_codec  # noqa: PLW0603
    _installed_codec = codec


class _Undecoded(dict[str, str]):
    """An encoded value for which `decode` raised. It can appear in a task listing, but is never passed to a task function."""

    reason: str


class Codec(PlainCodec):
    def __init__(self, encode: _Transform, decode: _Transform, types: tuple[str, ...]) -> None:
        self.encode = encode
        self.decode = decode
        self.types = types

    def encoded(self, text: bytes) -> bytes:
        data = self.encode(text)
        if not isinstance(data, (bytes, bytearray, memoryview)):
            raise TypeError(f"encode must return bytes, got {type(data).__name__}")
        return bytes(data)

    def covers(self, task_type: typing.Any) -> bool:
        if not isinstance(task_type, str) or task_type in BUILTIN_TASK_TYPES or task_type.startswith("apus.") and task_type != _WAIT_TYPE:
            return False
        return any(task_type == pattern or fnmatch.fnmatchcase(task_type, pattern) for pattern in self.types)

    def write(self, task_type: str, value: typing.Any, label: str) -> typing.Any:
        if task_type == "apus.workflow":
            return self.write_tasks(value)
        if value is None or not self.covers(task_type):
            return value
        return {ENCODED_MEMBER: base64.b64encode(self.encoded(to_json(value, label))).decode()}

    def write_tasks(self, body: typing.Any, path: str = _ROUTES_WITH_TASKS[0]) -> typing.Any:
        path = path.partition("?")[0]
        if path.startswith("/api/signals/"):
            return self.write(_WAIT_TYPE, body, "value")
        if not path.startswith(_ROUTES_WITH_TASKS):
            return body
        if path.endswith("/complete") and isinstance(body, dict) and "result" in body:
            return body | {"result": self.write(_WAIT_TYPE, body["result"], "result")}
        if path.endswith("/retry") and body:
            raise ValueError("the codec needs the task's type to encode a new payload; use client.retry() instead of a raw API request")
        if isinstance(body, (list, tuple)):
            return [self.write_tasks(task) for task in body]
        if not isinstance(body, dict):
            return body
        # Nodes accept several names for these fields.
        task_type = body.get("task_type") or body.get("type") or body.get("name") or ""
        unique = body.get("unique")
        key = unique.get("key") if isinstance(unique, dict) else unique
        if isinstance(key, str) and "{{" in key and self.covers(task_type):
            raise ValueError(f"unique: nodes cannot expand the template {key!r}, because the payload is encoded; pass a literal key or a function")
        return {
            name: self.write(task_type, value, "payload")
            if name in ("payload", "data")
            else self.write_tasks(value)
            if name in _MEMBERS_WITH_TASKS
            else value
            for name, value in body.items()
        }

    def read(self, value: typing.Any) -> typing.Any:
        if is_encoded(value):
            try:
                # The decoded value is user data, so it is not searched for further encoded values.
                return json.loads(self.decode(base64.b64decode(value[ENCODED_MEMBER], validate=True)))
            except Exception as error:  # noqa: BLE001  `require_decoded` reports only its type, since the message might quote a secret.
                undecoded = _Undecoded(value)
                undecoded.reason = type(error).__name__
                return undecoded
        if isinstance(value, dict):
            return {name: self.read(inner) for name, inner in value.items()}
        return [self.read(inner) for inner in value] if isinstance(value, list) else value

    def require_decoded(self, value: typing.Any, label: str) -> typing.Any:
        if isinstance(value, _Undecoded):
            raise Undecodable(f"the {label} cannot be decoded ({value.reason}); it was encoded with a different codec or key")
        for inner in value.values() if isinstance(value, dict) else value if isinstance(value, list) else ():
            self.require_decoded(inner, label)
        return value

    def redact(self, reason: object) -> str:
        log.warning("%s", reason)
        return "a value does not match its annotation; see the worker's log, because a codec hides values from nodes"


# apus/checkpoints.py

STEPS_MEMBER = "apus:steps"
_WAITS_MEMBER = "apus:waits"
_WRAPPED_MEMBER = "apus:checkpoint"


def wait_key(kind: str, name: str) -> str:
    """Identifies a signal or task by a digest, because the checkpoint may have to hold 100 of them."""
    return hashlib.sha256(f"{kind}/{name}".encode(errors="replace")).hexdigest()[:10]


class WaitCounter:
    """Distinguishes a replayed call of `wait` that has timed out from a new call for the same signal or task.

    Nodes report only that a signal was awaited and has no value, not by how many calls. So the calls are counted: the first `finished`
    calls of an attempt are replays, and the next one suspends the task. An entry in `awaited` implies a count of one. Only other counts
    are stored, so a function that waits once per signal leaves its checkpoint untouched.
    """

    def __init__(self, unresolved: collections.abc.Iterable[str] = (), stored: dict[str, int] | None = None) -> None:
        # A manual retry removes the unresolved entries from `awaited`, which invalidates their stored counts.
        self.finished = {key: (stored or {}).get(key, 1) for key in unresolved}
        self.reached: collections.Counter[str] = collections.Counter()
        self.was_stored = bool(stored)

    def is_replay(self, keys: list[str]) -> bool:
        return all(self.reached[key] < self.finished.get(key, 0) for key in keys)

    def counts_after_suspending(self, keys: list[str]) -> dict[str, int]:
        return {key: self.reached[key] + 1 for key in keys}

    def forget(self, keys: list[str]) -> None:
        """Removes calls that later attempts will skip, because they were inside a completed step or loop iteration."""
        self.reached.subtract(keys)
        for key in keys:
            # A wait with `any` may have returned without ever suspending.
            if self.finished.get(key, 0) > self.reached[key]:
                self.finished[key] -= 1

    def attach(self, checkpoint: typing.Any, changes: dict[str, int]) -> typing.Any:
        counts = {key: count for key, count in (self.finished | changes).items() if count != 1}
        if not counts:
            return checkpoint
        return (checkpoint if isinstance(checkpoint, dict) else {_WRAPPED_MEMBER: checkpoint}) | {_WAITS_MEMBER: counts}


def detach_wait_counts(checkpoint: typing.Any) -> tuple[typing.Any, dict[str, int]]:
    """The inverse of `WaitCounter.attach`."""
    if not isinstance(checkpoint, dict) or _WAITS_MEMBER not in checkpoint:
        return checkpoint, {}
    rest = {name: value for name, value in checkpoint.items() if name != _WAITS_MEMBER}
    return rest.get(_WRAPPED_MEMBER, rest), checkpoint[_WAITS_MEMBER]


@dataclasses.dataclass
class AttemptState:
    """The mutable part of a `Context`."""

    is_restored: bool = False
    #: The attempt has ended with an exception, although threads or coroutines that it started may still be running.
    is_aborted: bool = False
    #: The latest value of `save`, or else the one that the attempt started with.
    saved: typing.Any = None
    waits: WaitCounter = dataclasses.field(default_factory=WaitCounter)
    #: Raised by a wait or a sleep. No step starts afterwards.
    suspension: Later | None = None
    #: The task is suspended even if the function catches `suspension` and returns.
    is_suspension_binding: bool = False
    steps: StepStore | None = None
    #: Guards `steps` and its names, because steps may start in several threads.
    lock: threading.Lock = dataclasses.field(default_factory=threading.Lock)
    #: The `sums` of each `resume` loop so far.
    sums: list[dict[str, typing.Any]] = dataclasses.field(default_factory=list)
    is_in_loop: bool = False
    #: The last loop that completed an iteration.
    position: LoopPosition | None = None
    #: The keys of the waits in the current iteration.
    loop_waits: list[str] = dataclasses.field(default_factory=list)

    def reject_steps(self, function: str) -> None:
        if self.steps:
            raise RuntimeError(
                f"{function} cannot be combined with apus.step or apus.sleep, which use the task's checkpoint: return the value from a step instead"
            )


# apus/progress.py

class ProgressSink(typing.Protocol):
    transport: Transport

    def update(self, lease: str, fields: dict[str, typing.Any]) -> None:
        """Merges fields of `POST /api/leases/LEASE/progress` into the next update, without blocking."""


class ProgressSender(ProcessLocal):
    """Sends the latest update of each attempt at most once a second, from a thread that starts with the first update."""

    def __init__(self, transport: Transport) -> None:
        self.transport = transport
        self.is_closed = False
        super().__init__()

    def _reset(self) -> None:
        self.pending: dict[str, dict[str, typing.Any]] = {}
        self.changed = threading.Condition()
        self.has_thread = False

    def close(self) -> None:
        with self.changed:
            self.is_closed = True
            self.changed.notify()

    def update(self, lease: str, fields: dict[str, typing.Any]) -> None:
        fork_guard.check()
        with self.changed:
            self.pending.setdefault(lease, {}).update(fields)
            self.changed.notify()
            if not self.has_thread:
                self.has_thread = True
                threading.Thread(target=self._run, name="apus-progress", daemon=True).start()

    def _run(self) -> None:
        while not self.is_closed:
            with self.changed:
                self.changed.wait_for(lambda: self.pending or self.is_closed)
                updates, self.pending = self.pending, {}
            for lease, fields in updates.items():
                try:
                    self.transport.request_once("POST", f"/api/leases/{lease}/progress", to_json(fields), timeout=5)
                except (Refused, Unavailable) as error:
                    log.debug("could not report progress: %s", error)
            time.sleep(1)


@dataclasses.dataclass(frozen=True)
class LeaseHandle:
    """What a `Context` uses to update its attempt in the cluster."""

    id: str
    sink: ProgressSink

    def progress(self, fraction: float, note: str | None) -> None:
        fraction = float(fraction)
        self.sink.update(
            self.id, {"progress": 0 if math.isnan(fraction) else min(max(fraction, 0), 1), "note": None if note is None else safe_text(note)}
        )

    def keep(self, checkpoint: typing.Any) -> None:
        """Like `save`, but without blocking: the latest checkpoint is sent within a second."""
        self.sink.update(self.id, {"checkpoint": checkpoint})

    def save(self, checkpoint: typing.Any) -> bool:
        """Returns once the checkpoint is stored, or False if the lease is lost."""
        try:
            self.sink.transport.request("POST", f"/api/leases/{self.id}/progress", {"checkpoint": checkpoint})
        except Refused as error:
            if error.status != 410:
                raise
            return False
        return True


# apus/step_store.py

#: Still fits into one file after a codec has added a third for base64.
MAX_STEP_BYTES = 8 << 20
STEP_FILE_SECONDS = 30 * 86_400
_INLINE_STEP_BYTES = 3 << 10
_FILE_MEMBER = "apus:file"


class StepStore:
    """The step results of one task, as JSON by step name.

    The latest results are in the checkpoint. When that exceeds 3 KiB, they move to a new file, which links to the previous file. Each
    result is therefore uploaded once, and the checkpoint has a constant size:

        checkpoint: {"apus:steps": {NAME: RESULT}, "apus:file": {"id": ID, "expires": UNIX_SECONDS}}
        file:       {"steps": {NAME: RESULT}, "previous": ID or null}

    `expires` belongs to the file that expires first. Nodes cannot extend a file's `ttl`, so the whole chain is uploaded again when less
    than half of `STEP_FILE_SECONDS` would remain after a suspension.

    `add` and `get` never block. The other methods send requests under a lock, so coroutines call them in a thread.
    """

    def __init__(self, context: Context, checkpoint: dict[str, typing.Any]) -> None:
        self._context = context
        self._lock = threading.Lock()
        self._results = {name: to_json(value) for name, value in checkpoint.get(STEPS_MEMBER, {}).items()}
        #: Names that are in no file yet, in the order of completion.
        self._inline = list(self._results)
        self._unsaved: set[str] = set()
        self._file: dict[str, typing.Any] | None = checkpoint.get(_FILE_MEMBER)
        self.is_loaded = self._file is None
        #: The names that this attempt has used, and those of the steps that are running.
        self.used: set[str] = set()
        self.running: set[str] = set()
        #: When the sleeps that this attempt has reached will end, in Unix milliseconds.
        self.sleep_ends: list[int] = []

    @property
    def has_files(self) -> bool:
        return self._file is not None

    @contextlib.contextmanager
    def marked_running(self, name: str) -> collections.abc.Iterator[None]:
        try:
            self.running.add(name)
            yield
        finally:
            self.running.discard(name)

    def get(self, name: str) -> bytes | None:
        return self._results.get(name)

    def add(self, name: str, result: bytes) -> None:
        self._results[name] = result
        self._inline.append(name)
        self._unsaved.add(name)

    def load(self, name: str) -> None:
        """Downloads the files. `name` is the step that needs them."""
        with self._lock, _storage_errors(f"step {name!r} cannot read the results of earlier steps"):
            self._download()

    def save(self, name: str) -> None:
        """Returns once the result of `name` is durable. One request covers all results added so far, so concurrent steps share it."""
        with self._lock, _storage_errors(f"the result of step {name!r} cannot be saved"):
            if name in self._unsaved:
                names = set(self._unsaved)
                self._context._save(self._checkpoint(0))
                self._unsaved -= names

    def checkpoint_for_suspension(self, seconds: float) -> dict[str, typing.Any]:
        """A checkpoint whose files outlive a suspension of that length."""
        with self._lock, _storage_errors("the step results cannot be saved before the wait"):
            return self._checkpoint(seconds)

    def _checkpoint(self, idle_seconds: float) -> dict[str, typing.Any]:
        if not self._context._lease:
            # `Worker.call` runs a function without a cluster.
            return self._document([])
        ttl = min(STEP_FILE_SECONDS + idle_seconds, MAX_WAIT_SECONDS)
        needed_until = self._context._now() + min(idle_seconds + STEP_FILE_SECONDS / 2, MAX_WAIT_SECONDS)
        if self._file and self._file["expires"] < needed_until:
            self._download()
            inline = len(self._inline)
            self._file = self._upload(list(self._results), None, ttl)
            del self._inline[:inline]
        # Other threads may append to `_inline` meanwhile.
        names = list(self._inline)
        if names and not self._fits_inline(names):
            self._file = self._upload(names, self._file, ttl)
            del self._inline[: len(names)]
            names = []
        return self._document(names)

    def _document(self, names: list[str]) -> dict[str, typing.Any]:
        return {STEPS_MEMBER: self._values(names)} | ({_FILE_MEMBER: self._file} if self._file else {})

    def _values(self, names: list[str]) -> dict[str, typing.Any]:
        return {name: json.loads(self._results[name]) for name in names}

    def _fits_inline(self, names: list[str]) -> bool:
        return len(to_json(self._context._encode(self._document(names), {}))) <= _INLINE_STEP_BYTES

    @property
    def _client(self) -> Client:
        return typing.cast("Client", self._context._client)

    def _upload(self, names: list[str], previous: dict[str, typing.Any] | None, ttl: float) -> dict[str, typing.Any] | None:
        """Appends the results to the chain that ends with `previous`, and returns the new end."""
        context = self._context
        for batch in self._batches(names):
            document = {"steps": self._values(batch), "previous": previous and previous["id"]}
            content = to_json(current_codec().write(context.task_type, document, "steps"))
            expires = int(context._now() + ttl)
            id = self._client.upload(content, name=f"steps-{context.id}.json", ttl=ttl)
            previous = {"id": id, "expires": min(expires, previous["expires"]) if previous else expires}
        return previous

    def _batches(self, names: list[str]) -> list[list[str]]:
        batches: list[list[str]] = []
        free = 0
        for name in names:
            size = len(to_json(name)) + len(self._results[name]) + len(":,")
            if size > free:
                batches.append([])
                free = MAX_STEP_BYTES
            batches[-1].append(name)
            free -= size
        return batches

    def _download(self) -> None:
        id = self._file["id"] if self._file and not self.is_loaded else None
        while id:
            self._context.check()
            document = current_codec().decoded(json.loads(self._client.download(id)), "file of step results")
            self._results.update({name: to_json(value) for name, value in document["steps"].items()})
            id = document["previous"]
        self.is_loaded = True


@contextlib.contextmanager
def _storage_errors(problem: str) -> collections.abc.Iterator[None]:
    """Raises `Failure`, so that the task's `final` cannot turn a temporary outage into a dead letter."""
    try:
        yield
    except Unavailable as error:
        raise Failure(f"{problem}: {error}", type="step_storage_unavailable") from None
    except Refused as error:
        if error.status in (404, 410):
            raise Failure(
                f"{problem}: the file of step results has expired or is lost ({error}). Submit the task again", type="steps_lost", retryable=False
            ) from None
        hint = (
            ". Results beyond 3 KiB in total are stored in files: return less data, or give the worker a token that is not restricted to queues "
            "or task types"
        )
        raise Failure(
            f"{problem}: {error}{hint if error.status == 403 else ''}",
            type="step_storage_refused",
            retryable=error.status not in (400, 403, 413, 422),
        ) from None


# apus/version.py

__version__ = "1.3.0"


# apus/tracing.py

def trace_span(
    operation: str,
    task_type: str,
    attributes: dict[str, typing.Any],
    carrier: dict[str, str],
) -> contextlib.AbstractContextManager[dict[str, str]]:
    """Opens a span if the application uses OpenTelemetry, and yields `carrier`: a submission's request headers, or an attempt's metadata."""
    return _span(operation, task_type, attributes, carrier) if "opentelemetry" in sys.modules else contextlib.nullcontext(carrier)


@contextlib.contextmanager
def _span(operation: str, task_type: str, attributes: dict[str, typing.Any], carrier: dict[str, str]) -> collections.abc.Iterator[dict[str, str]]:
    from opentelemetry import propagate, trace

    is_producer = operation == "send"
    attributes = {"messaging.system": "apus", "messaging.operation.type": operation, "messaging.destination.name": task_type} | attributes
    with trace.get_tracer("apus", __version__).start_as_current_span(
        f"{'submit' if is_producer else operation} {task_type}",
        None if is_producer else propagate.extract(carrier),
        trace.SpanKind.PRODUCER if is_producer else trace.SpanKind.CONSUMER,
        attributes,
    ):
        if is_producer:
            propagate.inject(carrier)
        yield carrier


def submission_headers(task_types: collections.abc.Iterable[str], *, are_declared: bool = True) -> contextlib.AbstractContextManager[dict[str, str]]:
    """Traces a submission, and yields its headers. With `are_declared`, the cluster accepts types that no worker has served yet."""
    plain, quoted = _join_task_types(frozenset(task_types))
    return trace_span("send", plain, {}, {"Apus-Declared": quoted} if are_declared else {})


@functools.lru_cache(maxsize=256)
def _join_task_types(task_types: frozenset[str]) -> tuple[str, str]:
    names = sorted(task_types)
    return ", ".join(names), ", ".join(map(quote_header, names))


# apus/context.py

class Later(BaseException):
    """Raise it to suspend the task: the slot is freed, no retry is used, and the function starts again after `seconds`.

    With `signal` or `task`, it starts again when those have arrived, or after `seconds` at the latest; see `Context.wait`.
    It is not an `Exception`, so `except Exception` does not catch it.
    """

    def __init__(
        self,
        seconds: Duration | None = None,
        *,
        signal: str | collections.abc.Sequence[str] = (),
        task: TaskId | collections.abc.Sequence[TaskId] = (),
        any: bool = False,
    ) -> None:
        signals, tasks = as_list(signal), option_to_json(as_list(task))
        if seconds is None and not signals and not tasks:
            raise TypeError("apus.Later needs seconds, a signal or a task, as in apus.Later(300)")
        #: The member `wait` of the attempt's outcome.
        self._wait: dict[str, typing.Any] = {"signals": signals, "tasks": tasks, "any": any}
        #: Changes to the `WaitCounter` that apply only if this exception ends the attempt.
        self._wait_counts: dict[str, int] = {}
        if seconds is not None:
            self._wait["seconds"] = max(0, option_to_json(seconds))
        to_json(self._wait, "apus.Later")
        # A node would reject these only after the function has ended, when the traceback is gone.
        if self._wait.get("seconds", 0) > MAX_WAIT_SECONDS or len(signals) + len(tasks) > MAX_AWAITED:
            raise ValueError(f"a wait is limited to a year, and to {MAX_AWAITED} signals and tasks in total")
        for name in signals:
            if not isinstance(name, str) or not 1 <= len(name.encode()) <= MAX_SIGNAL_NAME_BYTES or re.search(r"[\0-\x1f\x7f]", name):
                raise ValueError(f"a signal name must have 1 to {MAX_SIGNAL_NAME_BYTES} bytes and no control characters, got {name!r:.80}")
        super().__init__(seconds)


@dataclasses.dataclass(frozen=True)
class RunningStep:
    key: str
    #: The keys of the waits inside the step.
    waits: list[str] = dataclasses.field(default_factory=list)


active_step: contextvars.ContextVar[RunningStep | None] = contextvars.ContextVar("apus.step", default=None)


@dataclasses.dataclass(frozen=True)
class Context:
    """The running attempt. It is available as `apus.current`, and as the second parameter of a raw handler."""

    id: str
    task_type: str
    queue: str
    #: Starts at 1.
    attempt: int
    #: A fencing token, which is greater in each later attempt.
    token: str
    #: When the attempt times out, on the clock of `time.monotonic()`.
    deadline: float
    metadata: dict[str, str]
    #: The outcomes of the tasks that this one depends on.
    parents: list[dict[str, typing.Any]]
    #: The value that an earlier attempt passed to `save`, or None.
    checkpoint: typing.Any = None
    _lease: LeaseHandle | None = dataclasses.field(default=None, repr=False)
    _client: Client | None = dataclasses.field(default=None, repr=False)
    _stop: threading.Event = dataclasses.field(default_factory=threading.Event, repr=False)
    _reason: list[str] = dataclasses.field(default_factory=list, repr=False)
    _is_stopping: collections.abc.Callable[[], bool] = dataclasses.field(default=lambda: False, repr=False)
    #: Unix time, which `apus.testing` replaces with its own clock.
    _now: collections.abc.Callable[[], float] = dataclasses.field(default=time.time, repr=False)
    _state: AttemptState = dataclasses.field(default_factory=AttemptState, repr=False)
    #: The outcomes of the signals and tasks that earlier attempts waited for. The status is None if the wait ended first.
    awaited: list[dict[str, typing.Any]] = dataclasses.field(default_factory=list)
    #: There are more parents than `parents` holds, and they must be requested page by page.
    _has_pages: bool = dataclasses.field(default=False, repr=False)
    #: `batch`: the list that the function received, for `again`.
    _known: dict[str, typing.Any] = dataclasses.field(default_factory=dict, repr=False)

    @classmethod
    def _from_lease(cls, task: dict[str, typing.Any], **private_fields: typing.Any) -> Context:
        """`task` is as in the response of `POST /api/leases`."""
        return cls(
            id=task["id"],
            task_type=task["task_type"],
            queue=task["queue"],
            attempt=task["attempt"],
            token=task["token"],
            deadline=time.monotonic() + task["timeout"],
            metadata=task["metadata"],
            parents=task["parents"],
            checkpoint=task.get("checkpoint"),
            # A chunk has no id, and must not expose the state of one of its tasks.
            awaited=task.get("awaited", []) if task["id"] else [],
            _has_pages=bool(task["id"] and task.get("paged_parents")),
            **private_fields,
        )

    @property
    def is_stopping(self) -> bool:
        """Whether the worker is shutting down. A long-running function should save a checkpoint and raise `Stopped`, so that another worker resumes
        it.
        """
        return self._is_stopping()

    @property
    def stopped(self) -> str | None:
        """Why the result is no longer needed: `cancelled`, `timeout`, `lost` or `shutdown`. None while it is needed."""
        return self._reason[0] if self._reason else None

    @property
    def seconds_left(self) -> float:
        """The time until the attempt times out. It is infinite outside a task."""
        return max(0.0, self.deadline - time.monotonic())

    @property
    def step_key(self) -> str:
        """`TASK_ID/STEP_NAME` of the running step. It is the same in every attempt, so other systems can use it as an idempotency key."""
        running = active_step.get()
        if not running:
            raise RuntimeError("step_key is only available inside a function that apus.step or apus.astep has called")
        return running.key

    def check(self) -> None:
        """Raises `Stopped` if the result is no longer needed."""
        if self._stop.is_set():
            raise Stopped(self.stopped)

    def sleep(self, seconds: float) -> None:
        """Like `time.sleep`, but raises `Stopped` as soon as the result is no longer needed. `apus.sleep` frees the slot instead."""
        self._stop.wait(seconds)
        self.check()

    def results(self) -> list[typing.Any]:
        """The results of the tasks in `depends_on`, in that order, with None for a task that did not complete.

        The results of its `after_group` follow, in the order in which the cluster accepted those tasks.
        """
        return list(self.each_result())

    def each_result(self) -> collections.abc.Iterator[typing.Any]:
        """Like `results`, but keeps only one page of a group in memory."""
        named = {parent["id"] for parent in self.parents}
        yield from map(self._result, self.parents)
        yield from (self._result(parent) for parent in self._paged() if parent["id"] not in named)

    def _paged(self) -> collections.abc.Iterator[dict[str, typing.Any]]:
        query = ""
        while self._client and self._has_pages:
            self.check()
            page = self._client.call("GET", f"/api/tasks/{self.id}/parents{query}")
            yield from page["parents"]
            if not page["next_cursor"]:
                return
            query = f"?cursor={page['next_cursor']}"

    def _result(self, parent: dict[str, typing.Any]) -> typing.Any:
        if self._client and parent["result_bytes"] and "result" not in parent:
            return self._client.result(parent["id"])
        return current_codec().require_decoded(parent.get("result"), "result of a parent")

    def wait(
        self,
        signal: str | collections.abc.Sequence[str] = (),
        seconds: Duration | None = None,
        *,
        task: TaskId | collections.abc.Sequence[TaskId] = (),
        any: bool = False,
    ) -> typing.Any:
        """Returns the value of a signal or the result of a task, or None after `seconds`. For several, returns a list, signals first.

        The wait occupies no slot: the attempt ends with `Later`, and the function starts again when the wait is over. This call then
        returns immediately. Code before it therefore runs again, so put effects into `apus.step`, and give submitted tasks an
        `idempotency_key`.

        `any`: the first one to arrive ends the wait. Raises `TaskFailed` for a task that ended without a result.
        """

        signals, tasks = as_list(signal), as_list(task)
        if not signals and not tasks:
            if signal != () or task != ():
                return []
            raise TypeError("wait needs a signal or a task. To wait for a time, call apus.sleep(name, seconds) or raise apus.Later(seconds)")
        if not self.id:
            raise RuntimeError("cannot wait outside a task, or in a task function declared with `chunk`")
        outcomes = {_awaited_key(entry): entry for entry in self.awaited if entry.get("status")}
        signal_keys = [wait_key("signal", name) for name in signals]
        task_keys = [wait_key("task", id.lower()) for id in option_to_json(tasks)]
        keys = signal_keys + task_keys
        missing = [key for key in dict.fromkeys(keys) if key not in outcomes]
        is_satisfied = len(missing) < len(set(keys)) if any else not missing
        state = self._state
        if not is_satisfied and (seconds is None or not state.waits.is_replay(missing)):
            # A wait without a timeout can be repeated, so the task wakes up in time to renew the files of its steps.
            limit = STEP_FILE_SECONDS if seconds is None and state.steps and state.steps.has_files else seconds
            later = Later(
                limit,
                signal=[name for name, key in zip(signals, signal_keys) if key in missing],
                task=[id for id, key in zip(tasks, task_keys) if key in missing],
                any=any,
            )
            if seconds is not None:
                later._wait_counts = state.waits.counts_after_suspending(missing)
            raise self._suspend(later, is_binding=state.steps is not None)
        state.waits.reached.update(missing)
        if running := active_step.get():
            running.waits.extend(missing)
        elif state.is_in_loop:
            state.loop_waits.extend(missing)
        values: list[typing.Any] = []
        for key, target in zip(keys, signals + tasks):
            outcome = outcomes.get(key)
            if outcome and outcome["status"] != "completed":
                raise TaskFailed(outcome)
            value = self._result(outcome) if outcome else None
            values.append(target._load_result(value) if outcome and isinstance(target, TaskHandle) else value)
        return values[0] if len(values) == 1 and isinstance(signal or task, (str, TaskHandle)) else values

    def again(self, items: collections.abc.Iterable[typing.Any]) -> None:
        """Submits some items of the function's list as separate tasks, so that the batch can complete without them.

        If the list has only one item, this raises `Failure`, so that the item uses its retries and becomes a dead letter on its own.
        """

        resubmit_items(self, list(items))

    def progress(self, fraction: float, note: str | None = None) -> None:
        """Reports progress between 0 and 1, which is shown with the task. It never blocks or fails, so it can be called often."""
        if self._lease:
            self._lease.progress(fraction, note)

    def save(self, checkpoint: typing.Any) -> None:
        """Stores JSON for the next attempt, and returns once it is durable.

        It costs about as much as a submission, so save once per second rather than once per row. Raises `Stopped` if the result is no
        longer needed, and `Unavailable` if no node responds.
        """
        self._state.reject_steps("apus.current.save")
        if self._state.sums:
            raise RuntimeError("apus.resume uses the checkpoint, so save() is unavailable: put your state into a dict, as in apus.resume(rows, sums)")
        self._save(checkpoint)
        if self.id:
            # A copy, because a later wait may write it again.
            self._state.saved = json.loads(to_json(checkpoint))

    def _encode(self, checkpoint: typing.Any, wait_counts: dict[str, int]) -> typing.Any:
        return current_codec().write(self.task_type, self._state.waits.attach(checkpoint, wait_counts), "checkpoint")

    def _encode_within_limit(self, checkpoint: typing.Any, wait_counts: dict[str, int] | None = None) -> typing.Any:
        encoded = self._encode(checkpoint, wait_counts or {})
        size = len(to_json(encoded, "checkpoint"))
        if size > MAX_CHECKPOINT_BYTES:
            raise ValueError(f"the checkpoint is {size} bytes as JSON, which exceeds the limit of {MAX_CHECKPOINT_BYTES}")
        return encoded

    def _save(self, checkpoint: typing.Any) -> None:
        encoded = self._encode_within_limit(checkpoint)
        if self._lease and not self._lease.save(encoded):
            self._end("lost")
            self.check()

    def _end(self, reason: str) -> None:
        self._reason.append(reason)
        self._stop.set()

    def _restore(self) -> None:
        """Separates the library's parts of the decoded checkpoint from the value that the function sees."""
        state = self._state
        if state.is_restored:
            return
        state.is_restored = True
        if self.checkpoint is None and not self.awaited:
            return
        checkpoint, counts = detach_wait_counts(self.checkpoint)
        state.waits = WaitCounter((_awaited_key(entry) for entry in self.awaited if not entry.get("status")), counts)
        if isinstance(checkpoint, dict) and STEPS_MEMBER in checkpoint:
            state.steps, checkpoint = StepStore(self, checkpoint), None
        state.saved = copy.deepcopy(checkpoint)
        object.__setattr__(self, "checkpoint", checkpoint)

    def _suspend(self, later: Later, *, is_binding: bool = False) -> Later:
        self._state.suspension = later
        self._state.is_suspension_binding |= is_binding
        return later

    def _attach_checkpoint(self, later: Later) -> None:
        """The node stores this checkpoint atomically with the suspension."""
        state = self._state
        if state.steps:
            checkpoint = state.steps.checkpoint_for_suspension(later._wait.get("seconds", MAX_WAIT_SECONDS))
        elif state.position:
            checkpoint = state.position.checkpoint()
        elif state.waits.was_stored or state.waits.attach(None, later._wait_counts):
            checkpoint = state.saved
        else:
            return
        later._wait["checkpoint"] = self._encode_within_limit(checkpoint, later._wait_counts)


def _awaited_key(entry: dict[str, typing.Any]) -> str:
    return wait_key("signal", entry["signal"]) if "signal" in entry else wait_key("task", entry["id"])


#: Discards progress and checkpoints, so that a task function can be called directly.
NO_ATTEMPT = Context(id="", task_type="", queue="", attempt=0, token="", deadline=math.inf, metadata={}, parents=[])
active_context: contextvars.ContextVar[Context] = contextvars.ContextVar("apus", default=NO_ATTEMPT)


@contextlib.contextmanager
def attempt_scope(context: Context) -> collections.abc.Iterator[None]:
    """Makes `context` the current attempt, and adds the checkpoint to a `Later` that ends it. The context must already be decoded."""
    context._restore()
    state = context._state
    # Under `apus.testing`, a task can run inside a step of another task that waits for its result.
    context_token, step_token = active_context.set(context), active_step.set(None)
    attributes = {"messaging.message.id": context.id, "apus.queue": context.queue, "apus.attempt": context.attempt}
    try:
        with trace_span("process", context.task_type, attributes, context.metadata):
            yield
            if state.suspension and state.is_suspension_binding:
                # `gather(return_exceptions=True)` or a bare `except` has swallowed it, and the task must not complete early.
                raise state.suspension
    except BaseException as error:
        state.is_aborted = True
        for leaf in leaf_exceptions(error):
            if isinstance(leaf, Later):
                context._attach_checkpoint(leaf)
        raise
    finally:
        active_step.reset(step_token)
        active_context.reset(context_token)


class CurrentContext:
    """Forwards to the `Context` of the attempt that runs in this thread or coroutine."""

    def __getattr__(self, name: str) -> typing.Any:
        return getattr(active_context.get(), name)

    def __repr__(self) -> str:
        return f"{active_context.get()!r}"


current: Context = typing.cast(Context, CurrentContext())


# apus/hooks.py

class Hooks:
    """Context managers, usually generators with one `yield`. The first one registered is the outermost."""

    def __init__(self) -> None:
        self.all: list[tuple[bool, collections.abc.Callable[[], typing.Any]]] = []

    def add(self, hook: H) -> H:
        if any(is_main_module_copy(inspect.unwrap(known), hook) for _, known in self.all):
            return hook
        is_async = inspect.isasyncgenfunction(hook)
        made = contextlib.asynccontextmanager(hook) if is_async else contextlib.contextmanager(hook) if inspect.isgeneratorfunction(hook) else hook
        self.all.append((is_async, made))
        return hook

    def enter(self) -> contextlib.AbstractContextManager[None]:
        """Enters the hooks that are not `async`."""
        return self._enter() if self.all else contextlib.nullcontext()

    @contextlib.contextmanager
    def _enter(self) -> collections.abc.Iterator[None]:
        with contextlib.ExitStack() as stack:
            for is_async, hook in self.all:
                if not is_async:
                    stack.enter_context(hook())
            yield

    @contextlib.asynccontextmanager
    async def enter_async(self, *, only: bool = False) -> collections.abc.AsyncIterator[None]:
        """Enters all hooks, or with `only` just the `async` ones."""
        async with contextlib.AsyncExitStack() as stack:
            for is_async, hook in self.all:
                if is_async:
                    await stack.enter_async_context(hook())
                elif not only:
                    stack.enter_context(hook())
            yield


def is_main_module_copy(known: Handler, function: Handler) -> bool:
    """Whether `known` is in `__main__`, and `function` is its copy from importing the same file by name."""
    one, other = (getattr(each, "__code__", None) for each in (known, function))
    return bool(
        one
        and other
        and known.__module__ == "__main__" != function.__module__
        and known.__qualname__ == function.__qualname__
        and (one.co_filename, one.co_firstlineno) == (other.co_filename, other.co_firstlineno)
    )


# apus/policy.py

class KeyLimits(typing.TypedDict, total=False):
    """The limits that apply to each `fairness_key` of a queue: `apus.Queue("crawl", per_key={"concurrency": 3})`."""

    concurrency: int
    rate_limit: float


class Queue(str):
    """A queue name with cluster-wide limits, which apply once they are declared: `apus.Queue("images", concurrency=4)`."""

    #: The body of `PATCH /api/queues/NAME`.
    settings: dict[str, typing.Any]

    def __new__(
        cls,
        name: str,
        *,
        concurrency: int | None = None,
        rate_limit: float | None = None,
        max_length: int | None = None,
        max_bytes: int | None = None,
        max_retries: int | None = None,
        retry: dict[str, typing.Any] | None = None,
        timeout: Duration | None = None,
        weight: int | None = None,
        per_key: KeyLimits | None = None,
    ) -> Queue:
        queue = super().__new__(cls, name)
        settings = {
            "concurrency": concurrency,
            "rate_limit": rate_limit,
            "max_length": max_length,
            "max_bytes": max_bytes,
            "max_retries": max_retries,
            "retry": retry,
            "timeout": timeout,
            "weight": weight,
            "per_key": per_key,
        }
        queue.settings = options_to_json({setting: value for setting, value in settings.items() if value is not None})
        return queue

    @property
    def name(self) -> str:
        return str(self)


def exponential(base: Duration = 1, *, max: Duration = 3600, jitter: float = 0.2) -> dict[str, typing.Any]:
    """Exponential backoff for `retry`: the delay starts at `base` seconds, and doubles up to `max`."""
    return options_to_json({"backoff": "exponential", "base": base, "max": max, "jitter": jitter})


def cron(
    expression: str,
    time_zone: str = "UTC",
    *,
    args: collections.abc.Sequence[typing.Any] | None = None,
    kwargs: collections.abc.Mapping[str, typing.Any] | None = None,
    name: str | None = None,
    **options: typing.Any,
) -> dict[str, typing.Any]:
    """A cron schedule for the `schedule` option: `apus.cron("0 6 * * 1-5", "Europe/Zurich", kwargs={"days": 7})`.

    - `args`, `kwargs`: the arguments that the function is called with.
    - `name`: the schedule's name in the cluster. By default it is derived from the task type.
    - `options`: other fields of a schedule, such as `catch_up="one"`.
    """
    return {"cron": expression, "time_zone": time_zone} | options_to_json(options) | _schedule_call(args, kwargs, name)


def every(
    interval: Duration,
    *,
    args: collections.abc.Sequence[typing.Any] | None = None,
    kwargs: collections.abc.Mapping[str, typing.Any] | None = None,
    name: str | None = None,
    **options: typing.Any,
) -> dict[str, typing.Any]:
    """A schedule that fires every `interval` seconds. The other parameters are those of `cron`."""
    return options_to_json({"interval": interval} | options) | _schedule_call(args, kwargs, name)


def _schedule_call(args: typing.Any, kwargs: typing.Any, name: typing.Any) -> dict[str, typing.Any]:
    """The arguments are kept as they are: the annotations of the function decide how they are serialized."""
    if not isinstance(args, (list, tuple, type(None))):
        raise TypeError(f"the args of a schedule must be a tuple or a list, such as args=({args!r:.80},)")
    if not isinstance(kwargs, (collections.abc.Mapping, type(None))):
        raise TypeError(f"the kwargs of a schedule must be a dict, got {kwargs!r:.80}")
    if not isinstance(name, (str, type(None))):
        raise TypeError(f"the name of a schedule must be a string, got {name!r:.80}")
    return {key: value for key, value in (("args", args), ("kwargs", kwargs), ("name", name)) if value is not None}


# apus/definition.py

@dataclasses.dataclass(eq=False)
class Definition:
    """A task function, with the options of its decorator."""

    #: The task type.
    name: str
    function: Handler
    #: True for `@apus.task("name")`, where the function gets the raw payload and a `Context`. Otherwise the payload is an object of arguments.
    has_payload: bool = True
    #: The maximum number of tasks that the function gets as one list. None if it gets a single task.
    chunk: int | None = None
    options: dict[str, typing.Any] = dataclasses.field(default_factory=dict)
    around: Hooks = dataclasses.field(default_factory=Hooks)
    runs: str = "process"
    schedule: ScheduleOption | None = None
    within: float = 1
    former: tuple[str, ...] = ()
    final: tuple[type[BaseException], ...] = ()

    def __post_init__(self) -> None:
        self.is_async = is_async_callable(self.function)

    def __reduce__(self) -> typing.Any:
        if isinstance(self.function, types.FunctionType):
            return operator.attrgetter("definition"), (self.function,)
        # Other callables are pickled by value, or cannot hold the attribute.
        return _registered_definition, (self.name,)

    @property
    def queue(self) -> Queue | None:
        """The queue, if the decorator gives it with settings."""
        queue = self.options.get("queue")
        return queue if hasattr(queue, "settings") else None

    @property
    def schedules(self) -> list[dict[str, typing.Any]]:
        if isinstance(self.schedule, (list, tuple)):
            return list(self.schedule)
        return [typing.cast("dict[str, typing.Any]", self.schedule)] if self.schedule else []

    @functools.cached_property
    def signature(self) -> inspect.Signature:
        return task_signature(self.function)

    @functools.cached_property
    def hints(self) -> dict[str, typing.Any]:
        return task_type_hints(self.function)

    @functools.cached_property
    def parameters(self) -> dict[str, Serializer]:
        """The serializer of each parameter."""
        factory = SerializerFactory(is_raw=self.has_payload)
        serializers: dict[str, Serializer] = {}
        for name, parameter in self.signature.parameters.items():
            # The parameter after a raw payload is the `Context`.
            kind = typing.Any if self.has_payload and serializers else self.hints.get(name, typing.Any)
            if parameter.kind is parameter.VAR_POSITIONAL:
                kind = types.GenericAlias(tuple, (kind, ...))
            elif parameter.kind is parameter.VAR_KEYWORD:
                kind = types.GenericAlias(dict, (str, kind))
            serializers[name] = factory.of(kind, f"{self.name}({name})")
        return serializers

    @functools.cached_property
    def plain_names(self) -> tuple[str, ...] | None:
        """The parameter names, if each can be passed by position or by name. Such a function needs no `Signature.bind`, which is slow."""
        parameters = self.signature.parameters
        is_plain = not self.has_payload and all(parameter.kind is parameter.POSITIONAL_OR_KEYWORD for parameter in parameters.values())
        return tuple(parameters) if is_plain else None

    @functools.cached_property
    def required(self) -> list[str]:
        """The parameters without a default."""
        return [
            name
            for name, parameter in self.signature.parameters.items()
            if parameter.default is parameter.empty and parameter.kind not in (parameter.VAR_POSITIONAL, parameter.VAR_KEYWORD)
        ]

    @functools.cached_property
    def result(self) -> Serializer:
        """The serializer of the return value."""
        kind = typing.Any if self.has_payload else self.hints.get("return", typing.Any)
        return SerializerFactory(is_result=True).of(kind, f"the result of {self.name}")

    @functools.cached_property
    def gathering(self) -> str | None:
        """The name of the only parameter, if that is a list. The lists of merged submissions are concatenated into it."""
        name, kind = next(((name, self.hints.get(name, list)) for name in self.signature.parameters), ("", None))
        is_list = (typing.get_origin(kind) or kind) in (list, collections.abc.Sequence)
        return name if is_list and len(self.signature.parameters) == 1 and not self.chunk else None

    # Validation

    def check(self) -> None:
        """Raises `TypeError` for a function or an option that can never work."""
        if not all(isinstance(schedule, dict) for schedule in self.schedules):
            raise TypeError(f"{self.name}: schedule must be apus.cron(...), apus.every(...), or a list of them, got {self.schedule!r:.80}")
        if not self.has_payload:
            self._check_function()
        # An annotation may name a type that is defined further down in the module. Then the first use checks it.
        with contextlib.suppress(NameError):
            self.check_annotations()

    def _check_function(self) -> None:
        function = underlying_function(self.function)
        if next(iter(self.signature.parameters), "") in ("self", "cls"):
            raise TypeError(f"{self.name} is a method, and workers have no instance to call it on: decorate a function outside of the class")
        if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
            raise TypeError(f"{self.name} has a `yield`, and a generator cannot be serialized: return a list")
        if caches_coroutines(self.function):
            raise TypeError(f"{self.name}: lru_cache would cache the coroutine, which can be awaited only once: remove the cache")
        if self.required and any("args" not in schedule and "kwargs" not in schedule for schedule in self.schedules):
            name = self.required[0]
            raise TypeError(
                f'{self.name}({name}): this parameter needs a default, or a value in the schedule: apus.every(60, kwargs={{"{name}": ...}})'
            )

    def check_annotations(self) -> None:
        """The checks that need resolved annotations. Raises `NameError` if one cannot be resolved."""
        if not self.has_payload:
            self.parameters, self.result  # noqa: B018
            self._check_unique(self.options)
        for schedule in self.schedules:
            self.schedule_payload(schedule)

    def _check_unique(self, options: dict[str, typing.Any]) -> None:
        unique = options.get("unique")
        if isinstance(unique, dict) and unique.get("on_repeat") == "append" and not self.has_payload and not self.gathering:
            raise TypeError(
                f'{self.name}: a function with "append" must take exactly one parameter, a list that receives the items of all submissions'
            )

    # Submitting

    def call(self, options: dict[str, typing.Any], arguments: tuple[typing.Any, ...], named: dict[str, typing.Any]) -> Call[typing.Any]:
        """Raises `TypeError` if the arguments do not match the function, or would not arrive unchanged."""
        bound = self._bind(arguments, named)
        steps = {name: value for name, value in bound.items() if type(value) not in _SCALAR_TYPES and Placeholder.stands_for(value)}
        if steps and (self.has_payload or self.chunk):
            raise TypeError(
                f"{self.name}: a function with a raw payload or `chunk` cannot take a step as an argument. List the steps in `after`, and read "
                "`results()`"
            )
        if self.has_payload:
            values = {"payload": None} | bound
        else:
            values = {name: self._dump_argument(name, value) for name, value in bound.items() if name not in steps}
        payload = next(iter(values.values())) if self.has_payload or self.chunk else values
        if payload is values and "idempotency_key" in options:
            payload = self._canonical_payload(values)
        try:
            size = len(to_json(payload))
        except NotJSON as error:
            reasons = (describe_non_json(value, f"{self.name}({name})", ()) for name, value in values.items())
            raise NotJSON(next(filter(None, reasons), f"{error}")) from None
        return Call(self, payload, self._resolve_options(options, bound) if options else {}, size, steps, options.get("submit_timeout"))

    @property
    def _submit_signature(self) -> inspect.Signature:
        return _PAYLOAD_SIGNATURE if self.has_payload else self.signature

    def _bind(self, arguments: tuple[typing.Any, ...], named: dict[str, typing.Any]) -> dict[str, typing.Any]:
        """The arguments by parameter name, without defaults."""
        if not named and (names := self.plain_names) is not None and len(self.required) <= len(arguments) <= len(names):
            return dict(zip(names, arguments))
        try:
            return self._submit_signature.bind(*arguments, **named).arguments
        except TypeError as error:
            raise TypeError(f"{self.name}(): {error}") from None

    def _resolve_options(self, options: dict[str, typing.Any], arguments: dict[str, typing.Any]) -> dict[str, typing.Any]:
        """Calls the options that are computed from the arguments, and converts all options to JSON."""
        bound = inspect.BoundArguments(self._submit_signature, arguments)
        bound.apply_defaults()
        resolved = {name: value(*bound.args, **bound.kwargs) if callable(value) else value for name, value in options.items()}
        if isinstance(unique := resolved.get("unique"), dict) and callable(unique.get("key")):
            resolved["unique"] = unique | {"key": _literal_key(unique["key"](*bound.args, **bound.kwargs))}
        elif callable(options.get("unique")):
            resolved["unique"] = unique | {"key": _literal_key(unique.get("key"))} if isinstance(unique, dict) else _literal_key(unique)
        self._check_unique(resolved)
        return options_to_json(resolved)

    def _dump_argument(self, name: str, value: typing.Any) -> typing.Any:
        try:
            return self.parameters[name].dump(value, f"{self.name}({name})")
        except Mismatch as error:
            raise TypeError(f"{error}") from None
        except RecursionError:
            raise TypeError(f"{self.name}({name}): the argument contains itself, or is nested too deeply: refer to related objects by id") from None

    def _canonical_payload(self, values: dict[str, typing.Any]) -> dict[str, typing.Any]:
        """The payload of a call with an idempotency key. It is the same whether a default argument is passed or omitted.

        Defaults go into a separate member, so that a worker can ignore those of parameters that it does not have yet.
        """
        defaults: dict[str, typing.Any] = {}
        for name, parameter in self.signature.parameters.items():
            # If a default cannot be serialized, the worker uses its own.
            with contextlib.suppress(TypeError):
                if parameter.default is not parameter.empty:
                    default = self.parameters[name].dump(parameter.default, name)
                    if name not in values or to_json(values[name]) == to_json(default):
                        defaults[name] = default
        explicit = {name: value for name, value in values.items() if name not in defaults}
        return explicit | {DEFAULTS_MEMBER: defaults} if defaults else explicit

    def schedule_payload(self, schedule: dict[str, typing.Any]) -> typing.Any:
        """Raises `TypeError` if the schedule's arguments do not match the function."""
        if "args" not in schedule and "kwargs" not in schedule:
            return {}
        try:
            return self.call({}, schedule.get("args", ()), schedule.get("kwargs", {})).body["payload"]
        except TypeError as error:
            raise TypeError(f"{error} (in the arguments of a schedule)") from None

    # Running

    def prepare(self, payload: typing.Any, context: Context) -> tuple[collections.abc.Sequence[typing.Any], dict[str, typing.Any], ResultWriter]:
        """Returns the positional and keyword arguments for the function, and a function that converts its result to JSON."""
        names, payload = list(self.parameters), current_codec().decoded(payload, "payload")
        if self.has_payload:
            arguments = [self._load_argument(names[0], payload, "payload"), context][: len(names)] if names else []
            if arguments and isinstance(arguments[0], list):
                context._known["batch"] = None, list(payload), list(arguments[0])
            return arguments, {}, self._write_result
        if isinstance(payload, list) and self.gathering:

            payload = join_payloads(self.name, self.gathering, payload)
        # A schedule that was created through the HTTP API may have no payload.
        payload = {} if payload is None else payload
        if not isinstance(payload, dict):
            # A list may be submissions that were merged for another version of the function.
            failure = incompatible_payload if isinstance(payload, list) else permanent_failure
            raise failure(f"{self.name}: the payload must be an object of arguments, got {payload!a:.80}")
        if RESULTS_MEMBER in payload:

            payload = fill_in_results(payload, context)
        payload = payload_arguments(self.name, payload, names, self.required)
        values = {name: self._load_argument(name, payload[name], f"{self.name}({name})") for name in names if name in payload}
        if self.gathering in values and isinstance(values[self.gathering], list):
            context._known["batch"] = self.gathering, list(payload[self.gathering]), list(values[self.gathering])
        if self.plain_names is not None and len(values) == len(names):
            return tuple(values.values()), {}, self._write_result
        bound = inspect.BoundArguments(self.signature, values)
        return bound.args, bound.kwargs, self._write_result

    def _load_argument(self, name: str, data: typing.Any, path: str) -> typing.Any:
        try:
            return self.parameters[name].load(data, path)
        except Mismatch as error:
            raise incompatible_payload(error) from None

    def _write_result(self, result: typing.Any) -> typing.Any:
        # A stray return value of a function that is annotated `-> None` is no reason to fail work that has succeeded.
        if self.result.json_kinds == {"null"}:
            return None
        try:
            return current_codec().write(self.name, self.result.dump(result, "result"), "result")
        except Mismatch as error:
            raise permanent_failure(error, "invalid_result") from None
        except NotJSON as error:
            raise permanent_failure(error, "result_not_json") from None


ResultWriter = collections.abc.Callable[[typing.Any], typing.Any]
_SCALAR_TYPES = frozenset({str, int, float, bool, type(None)})
_PAYLOAD_SIGNATURE = inspect.signature(lambda payload=None: None)


def _registered_definition(task_type: str) -> Definition:

    return default_registry.definitions[task_type]


def payload_arguments(task_type: str, payload: dict[str, typing.Any], names: list[str], required: list[str]) -> dict[str, typing.Any]:
    """The JSON of each argument, including the defaults that the submitter has recorded."""
    if list(payload) == names:
        return payload
    defaults = payload.get(DEFAULTS_MEMBER)
    if isinstance(defaults, dict):
        payload = {name: value for name, value in (defaults | payload).items() if name in names or name in payload and name != DEFAULTS_MEMBER}
    if unknown := sorted(set(payload) - set(names)):
        raise incompatible_payload(f"{task_type}() has no parameter {unknown[0]!r}")
    if missing := [name for name in required if name not in payload]:
        raise incompatible_payload(f"{task_type}({missing[0]}) is missing")
    return payload


def permanent_failure(reason: object, type: str = "invalid_payload") -> Failure:
    return Failure(current_codec().redact(reason), type=type, retryable=False)


def incompatible_payload(reason: object) -> Failure:
    """A payload that this version of the function cannot read. It is retried: during a deploy or a rollback, another worker can."""
    return Failure(current_codec().redact(reason), type="invalid_payload")


class Placeholder:
    """Stands for a value that a workflow step receives when it runs."""

    @staticmethod
    def stands_for(argument: typing.Any) -> bool:
        return isinstance(argument, Placeholder) or (
            isinstance(argument, (list, tuple)) and bool(argument) and all(isinstance(item, Placeholder) for item in argument)
        )


@dataclasses.dataclass(frozen=True)
class Call(typing.Generic[R]):
    """A call that has not been submitted yet. Calls with the same function and arguments are equal."""

    definition: Definition
    payload: typing.Any
    #: Fields of `POST /api/tasks`.
    options: dict[str, typing.Any] = dataclasses.field(default_factory=dict, compare=False)
    #: The payload's size in bytes.
    size: int = dataclasses.field(default=0, compare=False, repr=False)
    #: The arguments that are workflow steps, or lists of steps.
    promised: dict[str, typing.Any] = dataclasses.field(default_factory=dict, compare=False)
    submit_timeout: Duration | None = dataclasses.field(default=None, compare=False)

    def __repr__(self) -> str:
        return f"{self.definition.name}.call({self.payload!r})"

    @property
    def body(self) -> dict[str, typing.Any]:
        if self.promised:
            raise TypeError(
                f"{self.definition.name}({next(iter(self.promised))}): this argument is a workflow step, so add the call to that workflow instead "
                "of submitting it"
            )
        return {"task_type": self.definition.name, "payload": self.payload} | self.options


def _literal_key(key: typing.Any) -> typing.Any:
    """Escapes the braces in a computed unique key, so that nodes do not expand it as a template."""
    return key.replace("%", "%25").replace("{", "%7B") if isinstance(key, str) and "{{" in key else key


# apus/drivers.py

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


# apus/outbox.py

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


# apus/tasks.py

if typing.TYPE_CHECKING:
    from typing_extensions import Unpack


@dataclasses.dataclass(frozen=True)
class Progress:
    """The latest report of a running attempt, from `apus.current.progress`."""

    #: From 0 to 1.
    fraction: float
    note: str | None
    #: When the cluster received the report.
    at: datetime.datetime


def _progress_of(task: dict[str, typing.Any]) -> Progress | None:
    if not (report := task.get("progress")):
        return None
    # Python 3.10 does not parse the suffix "Z".
    return Progress(float(report["fraction"]), report["note"], datetime.datetime.fromisoformat(report["at"].replace("Z", "+00:00")))


@dataclasses.dataclass(frozen=True)
class TaskHandle(TaskReference, typing.Generic[R]):
    """A submitted task. Its methods contact the nodes in `APUS_URL`."""

    id: str
    #: Converts the result to the function's return type. If None, the result is plain JSON.
    definition: Definition | None = dataclasses.field(default=None, compare=False, repr=False)

    def result(self, timeout: float | None = 60) -> R:
        """Waits for the function's return value. See `Client.result` for `timeout` and the exceptions."""

        return self._load_result(default_client().result(self.id, timeout))

    async def aresult(self, timeout: float | None = 60) -> R:

        return self._load_result(await default_client(AsyncClient).result(self.id, timeout))

    def _load_result(self, result: typing.Any) -> R:
        return typing.cast(R, self.definition.result.load(result, f"the result of {self.definition.name}") if self.definition else result)

    def wait(self, timeout: float | None = 60) -> str:
        """Waits for the task to finish, and returns its final status. Raises `TimeoutError` if it does not finish in time."""

        return str(default_client()._ended(self.id, timeout)["status"])

    def status(self) -> str:

        return str(default_client().task(self.id)["status"])

    def progress(self) -> Progress | None:
        """Returns None if the task is not running, or its attempt has not reported progress yet."""

        return _progress_of(default_client().task(self.id))

    async def aprogress(self) -> Progress | None:

        return _progress_of(await default_client(AsyncClient).task(self.id))

    def cancel(self) -> None:
        """Cancels the task. If it is running, its worker interrupts the attempt."""

        default_client().cancel(self.id)


class Task(typing.Generic[P, C, S, R]):
    """A task function. The decorator returns the original function, with these methods added as attributes."""

    def __init__(self, definition: Definition, options: dict[str, typing.Any]) -> None:
        self.definition = definition
        self.options = options

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> C:
        """Calls the function directly, in this process."""
        return typing.cast(C, self.definition.function(*args, **kwargs))

    def call(self, *args: S.args, **kwargs: S.kwargs) -> Call[R]:
        """Builds a call for `submit_many` or a workflow. Raises `TypeError` if an argument does not match its annotation."""
        return self.definition.call(self.options, args, kwargs)

    def submit(self, *args: S.args, **kwargs: S.kwargs) -> TaskHandle[R]:
        """Submits a call for a worker to run. Returns once the cluster has stored the task."""

        return typing.cast("TaskHandle[R]", default_client().submit_call(self.call(*args, **kwargs)))

    async def asubmit(self, *args: S.args, **kwargs: S.kwargs) -> TaskHandle[R]:

        return typing.cast("TaskHandle[R]", await default_client(AsyncClient).submit_call(self.call(*args, **kwargs)))

    def submit_in(self, transaction: typing.Any, /, *args: S.args, **kwargs: S.kwargs) -> str:
        """Submits a call only if the database transaction commits. See `Client.submit_in`."""
        return str(insert_task(transaction, self.call(*args, **kwargs).body))

    async def asubmit_in(self, transaction: typing.Any, /, *args: S.args, **kwargs: S.kwargs) -> str:
        return str(await insert_task_async(transaction, self.call(*args, **kwargs).body))

    def with_options(self, **options: Unpack[Options]) -> Task[P, C, S, R]:
        """Returns a copy whose submissions also have these options."""
        added = check_option_names(dict(options), Options.__annotations__, f"{self.definition.name}.with_options")
        return Task(self.definition, self.options | added)

    def handle(self, id: str) -> TaskHandle[R]:
        """Returns the handle of a task that was submitted earlier, possibly by another process."""
        return TaskHandle(id, self.definition)


# apus/batches.py

#: Nodes accept ten times as many, but smaller batches report a rejected call sooner.
_BATCH_TASKS = 1000


async def submit_in_batches(client: Operations, calls: collections.abc.Iterable[Call[R]], timeout: float | None) -> list[TaskHandle[R]]:
    total = TimeBudget(timeout) if timeout else None
    handles: list[TaskHandle[R]] = []
    batch: list[Call[R]] = []
    size = 0
    if not isinstance(calls, collections.abc.Iterable):
        raise TypeError(f"submit_many takes a list of objects that describe task calls, such as [add.call(1), add.call(2)], got {calls!r:.80}")
    for call in calls:
        if not isinstance(call, Call):
            raise TypeError(f"submit_many takes objects that describe task calls, such as add.call(1), got {call!r:.80}")
        size += call.size
        if len(batch) == _BATCH_TASKS or batch and size > MAX_BATCH_BYTES:
            handles += await _submit_batch(client, batch, total)
            batch, size = [], call.size
        batch.append(call)
    return handles + await _submit_batch(client, batch, total)


async def _submit_batch(client: Operations, calls: list[Call[R]], total: TimeBudget | None) -> list[TaskHandle[R]]:
    """Raises `Refused` for the first rejected call, and `Unavailable` if the cluster has not accepted all calls in time."""
    budget = total or TimeBudget(shortest_submit_timeout(*(call.submit_timeout for call in calls)) or client.timeout)
    ids: dict[int, str] = {}
    pending = {index: client._with_idempotency_key(call.body, budget.seconds) for index, call in enumerate(calls)}
    is_idempotent = all(body["idempotency_key"] is not None for body in pending.values())
    pauses = backoff_delays(time.monotonic() + budget.remaining())
    while pending:
        with submission_headers(call.definition.name for call in calls) as headers:
            response = await client._post_tasks(
                "/api/tasks/batch",
                list(pending.values()),
                timeout=budget.remaining(),
                is_idempotent=is_idempotent,
                headers=headers,
                required={"results": list},
            )
        problem = None
        for index, result in zip(list(pending), response["results"]):
            if "id" in result:
                ids[index] = result["id"]
                del pending[index]
                continue
            problem = result["error"]
            # After a failover, the cluster may still be processing the first request with this key.
            if problem["status"] < 500 and problem["status"] != 429 and not f"{problem.get('type')}".endswith("#key-pending"):
                raise Refused(problem["status"], problem | {"detail": f"{calls[index]!r:.80}: {problem.get('detail')}"})
        if pending:
            if (pause := next(pauses, None)) is None:
                raise Unavailable(problem.get("detail") if problem else "the response to a batch has too few results")
            await client._sleep(pause)
    return [TaskHandle(ids[index], call.definition) for index, call in enumerate(calls)]


# apus/operations.py

#: A long poll hides a silent node for as long as it lasts. The first one is shorter, because the node has not responded yet.
_FIRST_POLL_SECONDS = 0.5
_POLL_SECONDS = 5
#: How long after the end of a wait its last response may arrive.
_RESPONSE_GRACE_SECONDS = 0.5


class _UnavailableWhileWaiting(Unavailable, TimeoutError):
    """The timeout of a wait expired while no node responded. Callers may handle it as either exception."""


class Operations:
    """The operations of a client. `nodes` is a blocking or an async transport."""

    def __init__(self, nodes: typing.Any, timeout: Duration | None = None) -> None:
        self._nodes = nodes
        self.timeout = timeout

    @property
    def timeout(self) -> float:
        """How many seconds a request may take, including its retries, before it raises `Unavailable`."""
        return self._timeout

    @timeout.setter
    def timeout(self, timeout: Duration | None) -> None:
        self._timeout = default_timeout() if timeout is None else check_timeout(timeout, "timeout", allow_zero=True)

    async def _request(self, method: str, path: str, body: typing.Any = None, **options: typing.Any) -> typing.Any:
        options.setdefault("timeout", self._timeout)
        return current_codec().read(await resolved(self._nodes.request(method, path, body, **options)))

    async def _sleep(self, seconds: float) -> None:
        await resolved(self._nodes.sleep(seconds))

    def _with_idempotency_key(self, body: dict[str, typing.Any], timeout: float) -> dict[str, typing.Any]:
        """Makes a submission safe to retry. The codec runs only once, so that every retry has the same bytes."""
        body = current_codec().write_tasks(body)
        if "idempotency_key" in body:
            return body
        # The node must remember the key for as long as the request may be retried.
        window = min(max(GENERATED_KEY_SECONDS, 2 * timeout), MAX_KEY_SECONDS)
        return {"idempotency_key": self._nodes.keys.next_key(task_kind(body)), "idempotency_window": window} | body

    async def _post_tasks(self, path: str, body: typing.Any, **options: typing.Any) -> typing.Any:
        """Submits a task or a list of tasks, and follows the node's advice on their next idempotency keys."""
        response = await resolved(self._nodes.request("POST", path, body, **options))
        if isinstance(response, AdvisedDocument):
            self._nodes.keys.follow(response.key_shards, map(task_kind, body if isinstance(body, list) else [body]))
        return response

    async def _submit(self, body: dict[str, typing.Any], submit_timeout: Duration | None, *, is_declared: bool) -> str:
        timeout = self._timeout if submit_timeout is None else check_timeout(submit_timeout, "submit_timeout")
        body = self._with_idempotency_key(body, timeout)
        with submission_headers([body["task_type"]], are_declared=is_declared) as headers:
            response = await self._post_tasks(
                "/api/tasks", body, timeout=timeout, is_idempotent=body["idempotency_key"] is not None, headers=headers, required={"id": str}
            )
        return str(response["id"])

    async def submit(self, /, task_type: str, payload: typing.Any = None, **options: typing.Any) -> str:
        """Submits a task, and returns its id once the cluster has stored it.

        `options` are the fields of `POST /api/tasks`, such as `priority`, `queue` and `delay`, and `submit_timeout`, which replaces the
        client's timeout. Retries use an idempotency key, so a lost response creates no duplicate. Nodes keep your own key for a day and
        a generated key for 10 minutes, unless `idempotency_window` is set.
        """
        body = {"task_type": task_type, "payload": payload} | options_to_json(options)
        return await self._submit(body, options.get("submit_timeout"), is_declared=False)

    async def submit_many(self, calls: collections.abc.Iterable[Call[R]], *, submit_timeout: Duration | None = None) -> list[TaskHandle[R]]:
        """Submits calls in batches: `client.submit_many(resize.call(photo) for photo in photos)`. Returns once all are stored.

        `submit_timeout` bounds all batches together. Without it, each batch has the shortest `submit_timeout` of its calls, or the
        client's timeout. `Refused` names the first call that the cluster rejected. After an exception, some calls may have been submitted.
        """
        return await submit_in_batches(self, calls, shortest_submit_timeout(submit_timeout))

    async def submit_call(self, call: Call[R]) -> TaskHandle[R]:
        """Submits one call."""
        return TaskHandle(await self._submit(call.body, call.submit_timeout, is_declared=True), call.definition)

    async def task(self, id: str, wait: float = 0) -> dict[str, typing.Any]:
        """Returns all fields of a task. With `wait`, it first waits up to that many seconds for the task to end."""
        return await self._poll(id, min(wait, 60))

    async def _poll(self, id: str, wait: float, deadline: float = math.inf) -> dict[str, typing.Any]:
        wait = max(0, min(wait, deadline - time.monotonic()))
        return await self._get_before(deadline, f"/api/tasks/{path_segment(id)}?wait={wait:g}", wait)

    async def _get_before(self, deadline: float, path: str, wait: float = 0) -> dict[str, typing.Any]:
        """Gets a task or a workflow for a caller that waits until `deadline`."""
        # Even a wait of 0 s needs time for a response, and for one failover.
        limit = max(deadline - time.monotonic(), _RESPONSE_GRACE_SECONDS) + _RESPONSE_GRACE_SECONDS
        try:
            response = await self._request("GET", path, wait=wait, limit=limit, is_idempotent=True, required={"status": str})
        except Unavailable as error:
            if limit > self._timeout and time.monotonic() < deadline:
                raise
            raise _UnavailableWhileWaiting(f"the wait timed out while no node was available: {error}") from error
        return typing.cast(dict[str, typing.Any], response)

    async def ended(self, id: str, timeout: float | None = 60) -> dict[str, typing.Any]:
        """Waits for a task to finish, and returns all of its fields. Raises `TimeoutError` after `timeout` seconds; None means no limit."""
        timeout = math.inf if timeout is None else timeout
        deadline = time.monotonic() + timeout
        wait: float = _FIRST_POLL_SECONDS
        while (task := await self._poll(id, wait, deadline))["status"] not in FINAL_STATUSES:
            if time.monotonic() >= deadline:
                raise TimeoutError(f"task {id} is still {task['status']} after {round(timeout, 2):g} s{await self._reason(id)}")
            wait = _POLL_SECONDS
        return task

    async def _reason(self, id: str) -> str:
        """Explains why a task has not ended, if the first attempt to find out succeeds."""
        with contextlib.suppress(Refused, Unavailable):
            response = await resolved(self._nodes.request("GET", f"/api/tasks/{path_segment(id)}/why", timeout=0, required={"detail": str}))
            return f": {response['detail']}"
        return ""

    async def result(self, id: str, timeout: float | None = 60) -> typing.Any:
        """Waits for the result of a task. `timeout=None` means no limit.

        Raises `TaskFailed` if the task ends without a result, `TimeoutError` if it does not end in time, and `Unavailable` if the cluster,
        or the nodes that store a large result, do not respond.
        """
        deadline = time.monotonic() + (math.inf if timeout is None else timeout)
        while True:
            task = await self.ended(id, max(0, deadline - time.monotonic()))
            if task["status"] != "completed":
                raise TaskFailed(task)
            size = task.get("result_bytes") or 0
            if task["result"] is not None or size <= len("null"):
                return current_codec().require_decoded(task["result"], "result")
            if not task.get("result_holders"):
                raise TaskFailed(task | {"error": {"type": "result_lost", "message": f"its result ({size} bytes) is no longer stored on any node"}})
            if time.monotonic() >= deadline:
                raise Unavailable(f"task {id} is completed, but the nodes that store its result do not respond: {task['result_holders']}")
            await self._sleep(0.2)

    async def call(self, method: str, path: str, body: typing.Any = None) -> typing.Any:
        """Sends any request of the HTTP API: `client.call("PATCH", "/api/queues/mail", {"rate_limit": 5})`."""
        return await self._request(method, path, current_codec().write_tasks(body, path))

    async def cancel(self, id: str) -> None:
        """Cancels a task. If it is running, its worker interrupts the attempt."""
        await self._request("DELETE", f"/api/tasks/{path_segment(id)}")

    async def complete(self, id: TaskId, result: typing.Any = None) -> bool:
        """Completes a task of type `apus.wait`. Returns False if it had already finished, possibly through an earlier try of this request."""
        return bool((await self.call("POST", f"/api/tasks/{path_segment(id)}/complete", {"result": result}))["recorded"])

    async def fail(self, id: TaskId, message: str = "", *, type: str = "rejected") -> bool:
        """Like `complete`, but fails the task."""
        return bool((await self.call("POST", f"/api/tasks/{path_segment(id)}/fail", {"type": type, "message": message}))["recorded"])

    async def signal(self, name: str, value: typing.Any = True, *, ttl: Duration | None = None) -> bool:
        """Sends a signal to the tasks that wait for it now or within `ttl` (default: one week).

        Returns False if the signal had already been sent, in which case the new value is ignored.
        """
        query = "" if ttl is None else f"?ttl={math.ceil(option_to_json(ttl))}"
        return bool((await self.call("POST", f"/api/signals/{path_segment(name)}{query}", value))["recorded"])

    async def upload(
        self,
        file: bytes | str | os.PathLike[str],
        *,
        name: str | None = None,
        content_type: str | None = None,
        ttl: Duration | None = None,
    ) -> str:
        """Stores bytes, or the file at a path, in the cluster for `ttl` (default: one day). Returns an ID for `download`."""
        if not isinstance(file, (bytes, bytearray, memoryview)):
            with open(file, "rb") as opened:  # noqa: ASYNC230  The size is limited.
                name, file = name or os.path.basename(file), opened.read(MAX_FILE_BYTES + 1)
        if len(content := RawBody(file)) > MAX_FILE_BYTES:
            raise Refused(413, {"status": 413, "detail": f"the file exceeds the limit of {MAX_FILE_BYTES} bytes"})
        query = {"name": name, "ttl": None if ttl is None else math.ceil(option_to_json(ttl))}
        path = "/api/files?" + urllib.parse.urlencode({key: value for key, value in query.items() if value is not None}, quote_via=urllib.parse.quote)
        guessed_type, encoding = mimetypes.guess_type(name or "")
        headers = {"Content-Type": content_type or (None if encoding else guessed_type) or "application/octet-stream"}
        return str((await self._request("POST", path.rstrip("?"), content, headers=headers, wait=FILE_TRANSFER_SECONDS, required={"id": str}))["id"])

    async def download(self, id: str) -> bytes:
        """Returns the content of a file that `upload` stored."""
        return bytes(await self._request("GET", f"/api/files/{path_segment(id)}", wait=FILE_TRANSFER_SECONDS, required=RAW_RESPONSE))

    async def submit_workflow(self, workflow: Workflow) -> WorkflowHandle:
        """See `Workflow.submit`."""
        return await workflow._send(self)

    async def retry(self, id: TaskId, payloads: collections.abc.Mapping[str, typing.Any] | None = None, /, **more: typing.Any) -> None:
        """Retries a task, or the steps of a workflow that have not completed, optionally with new payloads or calls.

        Name a workflow's steps by their refs, as in `client.retry(order, pay=13)`, and a single task's payload as `payload=13`.
        """

        await retry_with_payloads(self, option_to_json(id), {**(payloads or {}), **more})


# apus/chunks.py

class ChunkDefinition(Definition):
    """A function that takes a list of payloads and returns one result for each. An exception in that list fails the corresponding task."""

    @functools.cached_property
    def parameters(self) -> dict[str, Serializer]:
        """The serializer of one element of the list parameter."""
        names = list(self.signature.parameters)
        if len(names) != 1:
            raise TypeError(f"{self.name}: a function with `chunk` must take exactly one parameter, a list")
        path = f"{self.name}({names[0]})"
        return {names[0]: SerializerFactory().of(_element_type(self.hints.get(names[0], typing.Any), path), path)}

    @functools.cached_property
    def result(self) -> Serializer:
        """The serializer of one element of the returned list."""
        path, kind = f"the result of {self.name}", self.hints.get("return", typing.Any)
        return SerializerFactory(is_result=True).of(kind if kind is type(None) else _element_type(kind, path), path)

    def check(self) -> None:
        if not 1 <= (self.chunk or 0) <= 1000:
            raise ValueError(f"{self.name}: chunk must be between 1 and 1000, got {self.chunk}")
        super().check()

    def prepare(
        self, payloads: list[typing.Any], context: Context
    ) -> tuple[
        collections.abc.Sequence[typing.Any],
        dict[str, typing.Any],
        ResultWriter,
    ]:
        (name,) = self.parameters
        rows: list[typing.Any] = []
        errors: list[Failure | None] = []
        for payload in payloads:
            try:
                rows.append(self._load_argument(name, current_codec().decoded(payload, "payload"), f"{self.name}({name})"))
                errors.append(None)
            except Failure as error:
                errors.append(error)
        if not rows:
            # The function is not called, so all tasks report the first error, and are retried.
            raise next(filter(None, errors))

        def write_results(results: typing.Any) -> list[typing.Any]:
            if results is not None and (not isinstance(results, (list, tuple)) or len(results) != len(rows)):
                raise permanent_failure(f"the result must be a list of {len(rows)}, one for each task, got {results!a:.80}", "invalid_result")
            remaining = iter(results or [None] * len(rows))
            return [error or self._write_one_result(next(remaining)) for error in errors]

        return [rows], {}, write_results

    def _write_one_result(self, result: typing.Any) -> typing.Any:
        try:
            return result if isinstance(result, BaseException) else self._write_result(result)
        except Failure as error:
            return error


def _element_type(kind: typing.Any, path: str) -> typing.Any:
    """The element type of a list annotation, without `Failure`."""
    if kind is typing.Any:
        return kind
    if typing.get_origin(kind) not in (list, collections.abc.Sequence):
        raise TypeError(f"{path}: must be a list, because a function with `chunk` receives several tasks at once")
    element = typing.get_args(kind)[0]
    if typing.get_origin(element) not in (typing.Union, types.UnionType):
        return element
    return functools.reduce(operator.or_, [member for member in typing.get_args(element) if member is not Failure])


# apus/registry.py

if typing.TYPE_CHECKING:
    from typing_extensions import Unpack

    class _ByArguments(typing.Protocol):
        @typing.overload
        def __call__(self, function: collections.abc.Callable[P, Async[R]], /) -> Task[P, Async[R], P, R]: ...
        @typing.overload
        def __call__(self, function: collections.abc.Callable[P, R], /) -> Task[P, R, P, R]: ...

    class _ByPayload(typing.Protocol):
        @typing.overload
        def __call__(self, function: collections.abc.Callable[P, Async[R]], /) -> Task[P, Async[R], ..., R]: ...
        @typing.overload
        def __call__(self, function: collections.abc.Callable[P, R], /) -> Task[P, R, ..., R]: ...

    class _ByChunk(typing.Protocol):
        @typing.overload
        def __call__(self, function: collections.abc.Callable[[list[A]], None], /) -> Task[[list[A]], None, [A], None]: ...
        @typing.overload
        def __call__(
            self,
            function: collections.abc.Callable[[list[A]], Async[collections.abc.Sequence[R | Failure]]],
            /,
        ) -> Task[[list[A]], Async[collections.abc.Sequence[R | Failure]], [A], R]: ...
        @typing.overload
        def __call__(
            self,
            function: collections.abc.Callable[[list[A]], collections.abc.Sequence[R | Failure]],
            /,
        ) -> Task[[list[A]], collections.abc.Sequence[R | Failure], [A], R]: ...


#: What the decorator adds to a function.
_TASK_MEMBERS = ("definition", "call", "submit", "asubmit", "submit_in", "asubmit_in", "with_options", "handle")


class Registry:
    """Task functions, and the hooks around them."""

    def __init__(self) -> None:
        #: By task type. A function is also listed under its former types.
        self.definitions: dict[str, Definition] = {}
        self.handlers: dict[str, Handler] = {}
        #: Reserved task types, which only raw-payload functions may use.
        self.taken = BUILTIN_TASK_TYPES
        self._around = Hooks()
        self._lifespan = Hooks()
        #: If set, typed calls use this transport instead of the nodes in `APUS_URL`.
        self.nodes: typing.Any = None

    @typing.overload
    def task(self, name: collections.abc.Callable[P, Async[R]], /) -> Task[P, Async[R], P, R]: ...
    @typing.overload
    def task(self, name: collections.abc.Callable[P, R], /) -> Task[P, R, P, R]: ...
    @typing.overload
    def task(self, name: str | None = None, *, chunk: int, **policy: Unpack[Policy]) -> _ByChunk: ...
    @typing.overload
    def task(self, name: str, **policy: Unpack[Policy]) -> _ByPayload: ...
    @typing.overload
    def task(self, **policy: Unpack[Policy]) -> _ByArguments: ...

    def task(self, name: typing.Any = None, *, chunk: int | None = None, **policy: typing.Any) -> typing.Any:
        """Registers a task function.

        `@apus.task`, with or without options: the task type is the function's name, unless `task_type="mails.send"` sets it. Arguments are
        serialized according to their annotations: `resize.submit(Path("a.png"), width=100)`. `Policy` lists the options.

        `@apus.task("resize")`: the function gets the raw payload, and a `Context` if it has a second parameter. If the first parameter is
        annotated with a dataclass, the payload is converted to it.

        `chunk=200`: the function gets a list of up to 200 payloads, and returns one result for each. A `Failure` in that list fails one task.
        """
        # Unwrapped so that it gets the error message for methods.
        name = name.__func__ if isinstance(name, classmethod) else name
        if callable(name):
            return self._add(name, None, chunk, dict(policy))
        if not isinstance(name, (str, type(None))):
            raise TypeError(f'the task type must be a string, such as @apus.task("resize"), got {name!r:.80}')
        return lambda function: self._add(function, name, chunk, dict(policy))

    def _add(self, function: Handler, name: str | None, chunk: int | None, policy: dict[str, typing.Any]) -> Handler:
        if isinstance(function, staticmethod):
            # The class hands out the inner function, so that one needs `submit`.
            return staticmethod(self._add(function.__func__, name, chunk, policy))
        definition = self._define(function, name, chunk, policy)
        definition.check()
        self._register(definition)
        return _attach_task(function, Task(definition, definition.options))

    def _define(self, function: Handler, name: str | None, chunk: int | None, policy: dict[str, typing.Any]) -> Definition:
        check_option_names(policy, Policy.__annotations__, name or getattr(function, "__name__", "@apus.task"))
        if name and "task_type" in policy:
            raise TypeError(f"{name}: the task type is named twice, by the first argument and by task_type={policy['task_type']!r}")
        task_type = name or policy.pop("task_type", None) or getattr(function, "__name__", "<")
        if not isinstance(task_type, str) or task_type.startswith("<"):
            raise TypeError(f'{function!r} has no name: set the task type, such as @apus.task(task_type="resize")')
        limits = {limit: policy.pop(limit) for limit in ("concurrency", "rate_limit") if limit in policy}
        if limits and "queue" in policy:
            raise TypeError(f'{task_type}: set {" and ".join(limits)} on the queue: apus.Queue("NAME", {next(iter(limits))}=...)')
        if limits:
            policy["queue"] = Queue(task_type.lower(), **limits)
        settings = {key: policy.pop(key) for key in list(policy) if key not in Options.__annotations__}
        settings["within"] = option_to_json(settings.get("within", 1))
        for key, kind in (("former", str), ("final", type)):
            value = settings.get(key, ())
            settings[key] = (value,) if isinstance(value, kind) else tuple(value)
        if invalid := [error for error in settings["final"] if not isinstance(error, type) or not issubclass(error, BaseException)]:
            raise TypeError(f"{task_type}: final must list exception classes, such as (ValueError,), got {invalid[0]!r:.80}")
        return (Definition if chunk is None else ChunkDefinition)(
            task_type, function, has_payload=bool(name) and not chunk, chunk=chunk, options=policy, around=self._around, **settings
        )

    def _register(self, definition: Definition) -> None:
        function, task_types = definition.function, (definition.name, *definition.former)
        for task_type in task_types:
            fix = f'rename the function, or set its type: @apus.task(task_type="{getattr(function, "__module__", "shop")}.{task_type}")'
            if task_type in self.taken and not definition.has_payload:
                raise ValueError(
                    f"{task_type!r} is a built-in task type that nodes run themselves, so {_qualified_name(function)} would never be called: {fix}"
                )
            existing = self.handlers.get(task_type)
            if existing and not _is_redefinition(existing, definition):
                raise ValueError(
                    f"a handler for {task_type!r} is already registered ({_qualified_name(existing)}), so {_qualified_name(function)} cannot "
                    f"be added: {fix}"
                )
        existing = self.handlers.get(definition.name)
        if not existing or not is_main_module_copy(underlying_function(existing), underlying_function(function)):
            self.definitions.update(dict.fromkeys(task_types, definition))
            self.handlers.update(dict.fromkeys(task_types, function))

    def around(self, hook: H) -> H:
        """Wraps each attempt in a generator function with one `yield`. An `async` hook wraps only `async` functions."""
        return self._around.add(hook)

    def lifespan(self, hook: H) -> H:
        """Registers setup and teardown code for each worker process, as a generator function with one `yield`.

        An `async` hook runs on the event loop of the async tasks.
        """
        return self._lifespan.add(hook)

    def definition(self, task_type: str) -> Definition:
        """The definition for a task type. Creates one for a function that was put into `handlers` directly."""
        function, definition = self.handlers[task_type], self.definitions.get(task_type)
        if not definition or definition.function is not function:
            definition = self.definitions[task_type] = Definition(task_type, function, around=self._around)
        return definition


def _attach_task(function: Handler, task: Task[..., typing.Any, ..., typing.Any]) -> Handler:
    """Adds `submit` and the other members to the callable, or to a wrapper if it takes no attributes or uses those names itself."""
    is_task = isinstance(getattr(function, "definition", None), Definition)
    if isinstance(function, types.FunctionType) or is_task or not any(hasattr(function, member) for member in _TASK_MEMBERS):
        with contextlib.suppress(AttributeError, TypeError, ValueError):
            for member in _TASK_MEMBERS:
                setattr(function, member, getattr(task, member))
            return function
    if task.definition.has_payload and not inspect.isroutine(function):
        # Raw-payload handlers have always been returned as they are, and the program may use their other attributes.
        return function
    return _attach_task(functools.update_wrapper(functools.partial(function), function, updated=()), task)


def _qualified_name(function: Handler) -> str:
    return f"{function.__module__}.{function.__qualname__}" if isinstance(function, types.FunctionType) else f"{function!r}"


def _is_redefinition(existing: Handler, definition: Definition) -> bool:
    """Whether it is the same function again: its module was reloaded, or it was retyped in an interactive session."""
    old, new = underlying_function(existing), underlying_function(definition.function)
    if is_main_module_copy(old, new):
        return True
    old_code, new_code = (getattr(function, "__code__", None) for function in (old, new))
    if not old_code or not new_code or old.__qualname__ != new.__qualname__ or old.__module__ != new.__module__:
        return False
    # Two partials of one function, or two instances of one class, share their code but do different work.
    is_same_code = getattr(old, "__func__", old) is getattr(new, "__func__", new)
    if is_same_code and existing != definition.function and not (definition.has_payload and inspect.ismethod(existing)):
        return False
    is_interactive = not hasattr(sys.modules.get("__main__"), "__file__")
    return is_interactive or (old_code.co_filename, old_code.co_firstlineno) == (new_code.co_filename, new_code.co_firstlineno)


default_registry = Registry()
task = default_registry.task
around = default_registry.around
lifespan = default_registry.lifespan


# apus/client.py

_ClientType = typing.TypeVar("_ClientType", bound="Client")


def blocking(
    operation: collections.abc.Callable[typing.Concatenate[Operations, P], Async[A]],
) -> collections.abc.Callable[typing.Concatenate[Client, P], A]:
    """Turns an operation into a method of `Client`."""

    @functools.wraps(operation)
    def run(self: Client, /, *args: P.args, **kwargs: P.kwargs) -> A:
        return run_blocking(operation(self._operations, *args, **kwargs))

    return run


class Client:
    """Submits tasks and gets their results. It is safe to share between threads, and to use after a fork.

    `nodes` defaults to `APUS_URL`, `token` to `APUS_TOKEN`, and `timeout` to `APUS_TIMEOUT` or 30 seconds.
    """

    def __init__(self, *nodes: str, timeout: Duration | None = None, token: str | None = None) -> None:
        self._operations = Operations(Transport(nodes, token), timeout)

    @classmethod
    def _from_transport(cls, nodes: typing.Any) -> Client:
        """A client that uses an existing transport."""
        client = cls.__new__(cls)
        client._operations = Operations(nodes)
        return client

    @property
    def timeout(self) -> float:
        """How many seconds a request may take, including its retries, before it raises `Unavailable`. 0 means one attempt of 1 s."""
        return self._operations.timeout

    @timeout.setter
    def timeout(self, timeout: Duration | None) -> None:
        self._operations.timeout = timeout

    def close(self) -> None:
        """Closes the idle connections. The client remains usable."""
        self._operations._nodes.close()

    def __enter__(self: _ClientType) -> _ClientType:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    submit = blocking(Operations.submit)
    submit_many = blocking(Operations.submit_many)
    submit_call = blocking(Operations.submit_call)
    task = blocking(Operations.task)
    result = blocking(Operations.result)
    call = blocking(Operations.call)
    cancel = blocking(Operations.cancel)
    complete = blocking(Operations.complete)
    fail = blocking(Operations.fail)
    signal = blocking(Operations.signal)
    upload = blocking(Operations.upload)
    download = blocking(Operations.download)
    submit_workflow = blocking(Operations.submit_workflow)
    retry = blocking(Operations.retry)
    _ended = blocking(Operations.ended)

    def submit_in(self, transaction: typing.Any, /, task_type: str, payload: typing.Any = None, **options: typing.Any) -> str:
        """Submits a task only if the transaction of a database session, connection or cursor commits. Returns the task's idempotency key.

        No node is contacted: the task waits in the table `apus_outbox` until a `Relay` sends it.
        """
        return str(insert_task(transaction, {"task_type": task_type, "payload": payload} | options_to_json(options)))

    def backup(self, path: str | os.PathLike[str], *, only_settings: bool = False) -> dict[str, typing.Any]:
        """Writes settings, keys, tasks and workflows to a file, which is replaced atomically. Returns the counts from its last line."""
        return dict(write_backup(self._operations._nodes, self.timeout, path, only_settings))

    def restore(
        self,
        path: str | os.PathLike[str],
        *,
        paused: bool = False,
        keep_settings: bool = False,
        foreign: bool = False,
    ) -> dict[str, typing.Any]:
        """Imports a backup, skipping tasks that the cluster already has. Returns the totals of the responses to `POST /api/import`.

        A task that ended after its line was written runs again. Raises `ValueError`, and changes nothing, if the file is incomplete.
        """
        flags = {"paused": paused, "keep_settings": keep_settings, "foreign": foreign}
        return dict(restore_backup(self._operations._nodes, self.timeout, path, **flags))


@functools.cache
def _cached_client(kind: typing.Any, *settings: str | None) -> typing.Any:
    """`settings` is only the cache key, so that a change of the environment takes effect."""
    return kind()


def default_client(kind: typing.Any = Client) -> typing.Any:
    """The client that typed calls use. `kind` is `Client` or `AsyncClient`."""
    if default_registry.nodes is not None:
        return kind._from_transport(default_registry.nodes)
    return _cached_client(kind, *map(os.environ.get, ("APUS_URL", "APUS_TOKEN", "APUS_TIMEOUT", "APUS_PROXY")))


def submit_many(calls: collections.abc.Iterable[Call[R]], *, submit_timeout: Duration | None = None) -> list[TaskHandle[R]]:
    """See `Client.submit_many`. On an event loop, use `AsyncClient.submit_many`."""
    return typing.cast("list[TaskHandle[R]]", default_client().submit_many(calls, submit_timeout=submit_timeout))


# apus/transport/streams.py

class AsyncConnection(asyncio.Protocol):
    """A connection to one node that carries one request at a time. It closes its socket as soon as the server closes the other end."""

    transport: asyncio.Transport

    def __init__(self, address: Address, deadline: AttemptDeadline) -> None:
        self.address = address
        self.deadline = deadline
        self.loop = asyncio.get_running_loop()
        self.is_open = False
        self.idle_since = 0.0
        self.sock: socket.socket | None = None
        self.parser = ResponseParser("POST")
        self.response: asyncio.Future[Response] | None = None
        #: The size of the write buffer at the last check of the deadline.
        self.unsent_bytes = 0
        #: Consecutive requests share a timer, which is cheaper than one for each.
        self.timer: asyncio.TimerHandle | None = None
        self.probe: asyncio.Task[None] | None = None

    @classmethod
    async def open(cls, address: Address, deadline: AttemptDeadline) -> AsyncConnection:
        connection = cls(address, deadline)
        if address.is_secure:
            # Loading the certificate authorities for the first time must not count as silence of the node.
            tls_context()
            deadline.restart()
        try:
            timeout = deadline.remaining()
            await asyncio.wait_for(connection._connect(), timeout)
        except BaseException as error:
            connection.close()
            if isinstance(error, asyncio.TimeoutError):
                raise TimeoutError("timed out") from None
            raise
        deadline.restart()
        return connection

    async def _connect(self) -> None:
        address, proxy = self.address, self.address.proxy
        peer = proxy or address
        await self.loop.create_connection(lambda: self, peer.host, peer.port, ssl=tls_context() if peer.is_secure else None)
        if proxy and address.is_secure:
            check_tunnel(await self.request("CONNECT", tunnel_request(address), self.deadline))
            secure = await self.loop.start_tls(self.transport, self, tls_context(), server_hostname=address.host)
            self.transport = typing.cast(asyncio.Transport, secure)

    async def request(self, method: str, request: bytes, deadline: AttemptDeadline) -> Response:
        """Closes the connection on any exception, including cancellation."""
        self.parser, self.deadline = ResponseParser(method), deadline
        try:
            if not self.is_open:
                raise ConnectionResetError("the server closed the connection")
            self._check_deadline_in(deadline.remaining())
            self.response = self.loop.create_future()
            self.transport.write(request)
            self.unsent_bytes = len(request)
            response = await self.response
        except BaseException:
            # A later request must not read the response to this one.
            self.close()
            raise
        finally:
            self.response = None
            if self.probe:
                self.probe.cancel()
                self.probe = None
        if response.is_last:
            self.close()
        self.idle_since = time.monotonic()
        return response

    def _check_deadline_in(self, seconds: float) -> None:
        when = self.loop.time() + seconds
        if self.timer and self.timer.when() <= when:
            return
        if self.timer:
            self.timer.cancel()
        self.timer = self.loop.call_at(when, self._check_deadline)

    def _check_deadline(self) -> None:
        self.timer = None
        if not self.response or self.response.done():
            return
        # The event loop does not report the progress of a write. An empty buffer is no progress: the kernel may hold all of it.
        if unsent_bytes := self.transport.get_write_buffer_size():
            self.deadline.extend(max(0, self.unsent_bytes - unsent_bytes))
            self.unsent_bytes = unsent_bytes
        try:
            self._check_deadline_in(self.deadline.remaining())
        except TimeoutError as error:
            if deadline := self.deadline.probe_deadline():
                self.probe = self.loop.create_task(self._extend_if_alive(deadline))
            else:
                self.interrupt(error)

    async def _extend_if_alive(self, deadline: AttemptDeadline) -> None:
        with contextlib.suppress(OSError), contextlib.closing(await AsyncConnection.open(self.address, deadline)) as probe:
            if (await probe.request("GET", liveness_request(self.address), deadline)).status == 200:
                self.deadline.grant_extension()
        self.deadline.extension = 0
        self._check_deadline()

    def interrupt(self, error: Exception) -> None:
        """Makes the request in progress, if any, raise `error`."""
        if self.response and not self.response.done():
            self.response.set_exception(error)

    def close(self) -> None:
        was_open, self.is_open = self.is_open, False
        if self.timer:
            self.timer.cancel()
            self.timer = None
        if was_open and not self.loop.is_closed():
            # Unlike `close`, this does not wait for a silent server to read the write buffer or to end the TLS session.
            self.transport.abort()
        elif was_open and self.sock:
            self.sock.close()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = typing.cast(asyncio.Transport, transport)
        self.is_open = True
        self.sock = getattr(transport.get_extra_info("socket"), "_sock", None)
        if self.sock:
            fork_guard.sockets.add(self.sock)

    def connection_lost(self, error: Exception | None) -> None:
        self.is_open = False
        self.interrupt(error or ConnectionResetError("the server closed the connection"))

    def eof_received(self) -> None:
        self.data_received(b"")
        self.close()

    def data_received(self, data: bytes) -> None:
        if not self.response or self.response.done():
            return self.close()
        self.deadline.extend(len(data))
        try:
            if response := self.parser.take(data):
                self.response.set_result(response)
        except ConnectionError as error:
            self.interrupt(error)


async def _close_with_loop(pool: ConnectionPool[AsyncConnection]) -> collections.abc.AsyncIterator[None]:
    """Closes the pool when its loop shuts down or its client is dropped. A loop has no hook for either, but it finalizes generators."""
    process = os.getpid()
    try:
        yield
    finally:
        # A forked child shares its parent's selector, and must not unregister sockets from it.
        if process == os.getpid():
            pool.close()


class AsyncTransport(RetryingTransport):
    """Async requests with failover. Each event loop has its own pool of connections."""

    request = RetryingTransport.request_with_retries

    def _reset(self) -> None:
        super()._reset()
        self.pools: dict[asyncio.AbstractEventLoop, tuple[ConnectionPool[AsyncConnection], collections.abc.AsyncIterator[None]]] = {}

    async def _pool(self) -> ConnectionPool[AsyncConnection]:
        fork_guard.check()
        loop = asyncio.get_running_loop()
        if loop not in self.pools:
            # Weak keys would not free closed loops, because connections and generators refer to their loop.
            for other in list(self.pools):
                if other.is_closed() and (entry := self.pools.pop(other, None)):
                    entry[0].close()
            pool: ConnectionPool[AsyncConnection] = ConnectionPool()
            self.pools[loop] = pool, _close_with_loop(pool)
            await anext(self.pools[loop][1])
        return self.pools[loop][0]

    async def request_once(
        self,
        method: str,
        path: str,
        body: bytes | None,
        timeout: float,
        *,
        required: dict[str, type] | None = None,
        headers: dict[str, str] | None = None,
    ) -> typing.Any:
        """See `Transport.request_once`."""
        pool, node = await self._pool(), self.current
        address, deadline = self.addresses[node], AttemptDeadline(timeout)
        request = build_request(address, method, path, body, headers)
        connection, response = pool.take(address), None
        try:
            if connection:
                try:
                    response = await connection.request(method, request, deadline)
                except OSError as error:
                    if not is_stale(error, connection.parser):
                        raise
            if not response or response.status == 408:
                if connection:
                    connection.close()
                connection = await AsyncConnection.open(address, deadline)
                response = await connection.request(method, request, deadline)
            return self.read_response(node, response, required)
        except OSError as error:
            raise self.connection_failed(node, error) from error
        except Unavailable:
            # Behind a load balancer, a new connection may reach another node.
            if connection:
                connection.close()
            raise
        finally:
            if connection:
                pool.release(connection, self.addresses[self.current])

    @staticmethod
    async def sleep(seconds: float) -> None:
        await asyncio.sleep(seconds)

    async def close(self) -> None:
        """Closes the idle connections of the running loop. A later request opens a new one."""
        (await self._pool()).close()
        # The loop closes the sockets in its next iteration, or in the one after that with TLS.
        for _ in range(2):
            await asyncio.sleep(0)


# apus/async_client.py

_AsyncClientType = typing.TypeVar("_AsyncClientType", bound="AsyncClient")


class AsyncClient(Operations):
    """The async version of `Client`, with the same methods. It can be shared between event loops."""

    def __init__(self, *nodes: str, timeout: Duration | None = None, token: str | None = None) -> None:
        super().__init__(AsyncTransport(nodes, token), timeout)

    @classmethod
    def _from_transport(cls, nodes: typing.Any) -> AsyncClient:
        """A client that uses an existing transport."""
        client = cls.__new__(cls)
        Operations.__init__(client, nodes)
        return client

    async def aclose(self) -> None:
        """Closes the idle connections of the running event loop. The client remains usable."""
        await resolved(self._nodes.close())

    async def __aenter__(self: _AsyncClientType) -> _AsyncClientType:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()

    async def submit_in(self, transaction: typing.Any, /, task_type: str, payload: typing.Any = None, **options: typing.Any) -> str:
        return str(await insert_task_async(transaction, {"task_type": task_type, "payload": payload} | options_to_json(options)))

    async def backup(self, path: str | os.PathLike[str], **options: bool) -> dict[str, typing.Any]:
        """Runs `Client.backup` in a thread, because file I/O blocks."""
        return await asyncio.to_thread(self._blocking_client().backup, path, **options)

    async def restore(self, path: str | os.PathLike[str], **options: bool) -> dict[str, typing.Any]:
        """Runs `Client.restore` in a thread."""
        return await asyncio.to_thread(self._blocking_client().restore, path, **options)

    def _blocking_client(self) -> Client:
        client = Client._from_transport(self._nodes)
        client.timeout = self.timeout
        return client


# apus/loops.py

#: A loop that ends sooner is not worth a request.
_FIRST_SAVE_SECONDS = 0.5
_SAVE_INTERVAL_SECONDS = 0.05


@typing.overload
def resume(rows: collections.abc.AsyncIterable[A], sums: dict[str, typing.Any] | None = None) -> collections.abc.AsyncIterator[A]: ...
@typing.overload
def resume(rows: collections.abc.Iterable[A], sums: dict[str, typing.Any] | None = None) -> collections.abc.Iterator[A]: ...


def resume(rows: typing.Any, sums: dict[str, typing.Any] | None = None) -> typing.Any:
    """Yields the rows that earlier attempts have not processed, repeating at most a second of work. Their order must be stable.

    Local variables are reset in each attempt, so keep totals in `sums`: a dict of up to about 4,000 bytes of JSON that is saved with
    the position.

    A function may have several such loops in sequence. They use the checkpoint, so they cannot be combined with `save` or steps. When the
    worker shuts down, the loop stops and the task continues on another worker.
    """
    context = active_context.get()
    # All calls outside a task share one context, which must stay unchanged.
    context = context if context.id else dataclasses.replace(context, _state=AttemptState())
    position = LoopPosition(context, {} if sums is None else sums)
    return _resume_async(rows, position) if hasattr(rows, "__aiter__") else _resume(rows, position)


def _resume(rows: collections.abc.Iterable[A], position: LoopPosition) -> collections.abc.Iterator[A]:
    with position:
        for row in rows if position.is_unfinished else ():
            if position.advance():
                yield row
                position.complete_row()


async def _resume_async(rows: collections.abc.AsyncIterable[A], position: LoopPosition) -> collections.abc.AsyncIterator[A]:
    with position:
        if position.is_unfinished:
            async for row in rows:
                if position.advance():
                    yield row
                    position.complete_row()


class LoopPosition:
    """The progress of one `resume` loop. The checkpoint holds the loop's index, its number of completed rows, and the sums of all loops."""

    def __init__(self, context: Context, sums: dict[str, typing.Any]) -> None:
        self.context = context
        self.state = context._state
        self.sums = sums
        self.row = 0

    def __enter__(self) -> LoopPosition:
        """Runs when the first row is requested."""
        state = self.state
        state.reject_steps("apus.resume")
        if state.is_in_loop:
            raise RuntimeError("apus.resume is used inside another apus.resume loop: only the outer loop can be resumed")
        state.is_in_loop = True
        self.index = len(state.sums)
        state.sums.append(self.sums)
        saved: dict[str, typing.Any] = self.context.checkpoint if isinstance(self.context.checkpoint, dict) else {}
        saved_index, completed = saved.get("resume") or (0, 0)
        # An earlier attempt has finished all loops before the saved one.
        self.is_unfinished = self.index >= saved_index
        self.completed = completed if self.index == saved_index else 0
        if saved_sums := saved.get("sums", [])[self.index : self.index + 1]:
            self.sums.clear()
            self.sums.update(saved_sums[0])
        self.next_save = time.monotonic() + _FIRST_SAVE_SECONDS
        return self

    def __exit__(self, *_: object) -> None:
        self.state.is_in_loop = False

    def advance(self) -> bool:
        """Moves to the next row, and returns whether it still has to be processed."""
        self.row += 1
        return self.row > self.completed

    def complete_row(self) -> None:
        context, state = self.context, self.state
        self.completed = self.row
        state.position = self
        if state.loop_waits:
            state.waits.forget(state.loop_waits)
            state.loop_waits.clear()
        if context.is_stopping:
            with contextlib.suppress(Unavailable):
                context._save(self.checkpoint())
            raise Stopped("shutdown")
        context.check()
        if context._lease and time.monotonic() > self.next_save:
            self.next_save = time.monotonic() + _SAVE_INTERVAL_SECONDS
            context._lease.keep(context._encode_within_limit(self.checkpoint()))

    def checkpoint(self) -> dict[str, typing.Any]:
        """Returns a copy, because the loop continues while the checkpoint is being sent."""
        checkpoint: dict[str, typing.Any] = {"resume": [self.index, self.completed]}
        if any(self.state.sums):
            checkpoint["sums"] = self.state.sums
        text = to_json(checkpoint, "sums")
        if len(text) > MAX_CHECKPOINT_BYTES:
            raise ValueError(
                f"the `sums` argument of apus.resume is {len(text)} bytes as JSON, but a checkpoint is limited to {MAX_CHECKPOINT_BYTES}"
            )
        return typing.cast("dict[str, typing.Any]", json.loads(text))


# apus/steps.py

_MAX_STEP_NAME_LENGTH = 200
#: A longer sleep is split, because a wait and the `ttl` of a file are limited to a year.
_MAX_SLEEP_SECONDS = 300 * 86_400
_STEP_POLL_SECONDS = 0.01


class StepFramework:
    """Adapts steps to a web framework, whose `around` hook sets `step_framework`."""

    async def run_in_thread(self, function: collections.abc.Callable[[], R]) -> R:
        """Runs the plain function of an `astep`."""
        return await asyncio.to_thread(function)

    def check(self, name: str) -> None:
        """Raises if a step or sleep must not start here."""


step_framework = contextvars.ContextVar("apus.step_framework", default=StepFramework())  # noqa: B039  It has no state.


def step(name: str, function: collections.abc.Callable[P, R], /, *arguments: P.args, **named: P.kwargs) -> R:
    """Calls `function` and saves its result. Later attempts of the task get the saved result without a call.

    The result is converted according to the function's return annotation, in the first attempt too. If the function raises, nothing is
    saved. If the worker dies before the result is saved, the function runs again: see `Context.step_key`.

    `name` must be unique within the task. Outside a task, this is a plain call.
    """
    call = _StepCall(name, function)
    if call.store:
        call.store.load(name)
    if call.is_saved:
        return typing.cast(R, call.replay())
    with call.running():
        result = function(*arguments, **named)
        if inspect.iscoroutine(result):
            result.close()
            raise TypeError(f"step {name!r}: the function is async: use `await apus.astep(...)`")
        if call.store:
            result = call.record(result)
            call.store.save(name)
        return result


@typing.overload
async def astep(name: str, function: collections.abc.Callable[P, collections.abc.Awaitable[R]], /, *arguments: P.args, **named: P.kwargs) -> R: ...
@typing.overload
async def astep(name: str, function: collections.abc.Callable[P, R], /, *arguments: P.args, **named: P.kwargs) -> R: ...


async def astep(name: str, function: Handler, /, *arguments: typing.Any, **named: typing.Any) -> typing.Any:
    """`step` for async tasks. Steps may run concurrently. A function that is not async runs in a thread."""
    call = _StepCall(name, function)
    if call.store and not call.store.is_loaded:
        with call.store.marked_running(name):
            await asyncio.to_thread(call.store.load, name)
    if call.is_saved:
        return call.replay()
    with call.running():
        is_async = inspect.iscoroutinefunction(function)
        bound = functools.partial(function, *arguments, **named)
        result = bound() if is_async else await call.framework.run_in_thread(bound)
        result = await result if inspect.isawaitable(result) else result
        if call.store:
            result = call.record(result)
            await _save_despite_cancellation(call.store, name, call.context)
        return result


def sleep(name: str, seconds: Duration) -> None:
    """Suspends the task without occupying a slot, until `seconds` after the first attempt that reached this call.

    The attempt ends with `Later`. The next attempt starts the function from the top, replays its steps, and passes this call.

    `name` must be unique among the task's steps and sleeps. Outside a task, this is `time.sleep`.
    """
    duration, context = _sleep_duration(name, seconds), active_context.get()
    store = _claim_step_name(context, name)
    if not store:
        time.sleep(duration)
    elif _start_sleep(context, store, name, duration):
        raise _suspend_for_sleep(context, store)


async def asleep(name: str, seconds: Duration) -> None:
    """`sleep` for async tasks. Steps that are running concurrently finish before the task is suspended."""
    duration, context = _sleep_duration(name, seconds), active_context.get()
    store = _claim_step_name(context, name)
    if not store:
        return await asyncio.sleep(duration)
    with store.marked_running(name):
        is_ahead = await asyncio.to_thread(_start_sleep, context, store, name, duration)
    if is_ahead:
        # Lets sibling coroutines reach their first step: the thread above may have finished without a turn of the loop.
        await asyncio.sleep(_STEP_POLL_SECONDS)
        # A sleep inside a step would wait for that step.
        while store.running and not active_step.get():  # noqa: ASYNC110  Steps also run in other threads.
            await asyncio.sleep(_STEP_POLL_SECONDS)
        raise _suspend_for_sleep(context, store)


class _StepCall:
    """The parts that `step` and `astep` share."""

    def __init__(self, name: str, function: Handler) -> None:
        if not callable(function):
            raise TypeError(f"step {name!r}: expected a function and its arguments, as in apus.step(name, charge, card), got {function!r:.80}")
        self.name = name
        self.framework = step_framework.get()
        self.context = active_context.get()
        self.store = _claim_step_name(self.context, name)
        self.place = f"the result of step {name!r}"
        # Without a task there is no retry, so each call is a new operation for the other system.
        self.scope = RunningStep(f"{self.context.id or uuid.uuid4()}/{name}")
        if self.store:
            # An unsupported annotation is reported before the function has had any effect.
            with self._permanent_errors():
                self.serializer = _result_serializer(function, self.place)

    @property
    def is_saved(self) -> bool:
        return self.store is not None and self.store.get(self.name) is not None

    def replay(self) -> typing.Any:
        assert self.store
        try:
            return self.serializer.load(json.loads(self.store.get(self.name) or b""), self.place)
        except TypeError as error:
            # Retryable, because during a deploy another worker may have the code that saved it.
            raise Failure(
                f"the saved result of step {self.name!r} does not match the annotation: {current_codec().redact(error)}", type="invalid_step_result"
            ) from None

    @contextlib.contextmanager
    def running(self) -> collections.abc.Iterator[None]:
        if self.store:
            _check_attempt_continues(self.context)
            if self.context.is_stopping and not self.store.running:
                # Moving to another worker now is safe, while being killed inside the step would repeat it.
                raise self.context._suspend(Later(0), is_binding=True)
        token = active_step.set(self.scope)
        try:
            with self.store.marked_running(self.name) if self.store else contextlib.nullcontext():
                yield
        finally:
            active_step.reset(token)

    def record(self, result: typing.Any) -> typing.Any:
        """Adds the result to the store, and returns what a replay will return."""
        assert self.store
        with self._permanent_errors():
            # As with tasks, a stray return value of a `-> None` function is no reason to fail.
            text = to_json(None if self.serializer.json_kinds == {"null"} else self.serializer.dump(result, self.place), "result")
            result = self.serializer.load(json.loads(text), self.place)
        if len(text) > MAX_STEP_BYTES:
            raise Failure(
                f"{self.place} has {len(text)} bytes as JSON, and the limit is {MAX_STEP_BYTES}: store it elsewhere and return its id",
                type="invalid_step_result",
                retryable=False,
            )
        self.context._state.waits.forget(self.scope.waits)
        self.store.add(self.name, text)
        return result

    @contextlib.contextmanager
    def _permanent_errors(self) -> collections.abc.Iterator[None]:
        try:
            yield
        except TypeError as error:
            hint = ". Return JSON, or give the function a return annotation" if isinstance(error, NotJSON) else ""
            raise Failure(
                f"step {self.name!r} cannot save its result: {current_codec().redact(error)}{hint}", type="invalid_step_result", retryable=False
            ) from None


def _claim_step_name(context: Context, name: str) -> StepStore | None:
    """Checks that a step or sleep is allowed here. Returns None outside a task."""
    if not isinstance(name, str) or not 1 <= len(name) <= _MAX_STEP_NAME_LENGTH or not is_valid_unicode(name):
        raise TypeError(f"the first argument of a step or sleep is its name, a str of 1 to {_MAX_STEP_NAME_LENGTH} characters, got {name!r:.80}")
    if not context.task_type:
        return None
    if not context.id:
        raise RuntimeError(f"step {name!r}: a function with `chunk` handles several tasks and has no checkpoint: use steps in a plain task")
    step_framework.get().check(name)
    state = context._state
    if state.sums or state.saved is not None:
        raise RuntimeError(f"step {name!r} cannot be combined with apus.current.save or apus.resume, which use the task's checkpoint")
    with state.lock:
        store = state.steps = state.steps or StepStore(context, {})
        if name in store.used:
            raise RuntimeError(f"the step name {name!r} is used twice in this attempt: in a loop, add the index or an id to the name")
        store.used.add(name)
    return store


def _check_attempt_continues(context: Context) -> None:
    """Keeps `finally` blocks and leftover coroutines from causing effects that could not be saved."""
    context.check()
    if context._state.suspension:
        raise context._suspend(context._state.suspension, is_binding=True)
    if context._state.is_aborted:
        raise Stopped("lost")


async def _save_despite_cancellation(store: StepStore, name: str, context: Context) -> None:
    """A task group cancels its members when one fails, but the retry must not repeat a step that had already finished."""
    saving = asyncio.ensure_future(asyncio.to_thread(store.save, name))
    saving.add_done_callback(lambda done: done.cancelled() or done.exception())
    try:
        await asyncio.shield(saving)
    except asyncio.CancelledError:
        if not context.stopped:
            await asyncio.wait([saving])
        raise


def _result_serializer(function: typing.Any, place: str) -> Serializer:
    kind = _return_annotation(function)
    if typing.get_origin(kind) in (collections.abc.Awaitable, collections.abc.Coroutine, asyncio.Future, asyncio.Task):
        kind = (typing.get_args(kind) or (typing.Any,))[-1]
    return SerializerFactory().of(kind, place)


def _return_annotation(function: typing.Any) -> typing.Any:
    """Resolves only this annotation, because those of the parameters may name types that exist only for type checkers."""
    while isinstance(function := inspect.unwrap(function), functools.partial):
        function = function.func
    if isinstance(function, type):
        return function
    if not inspect.isroutine(function):
        function = function.__call__
    try:
        if sys.version_info >= (3, 14):
            import annotationlib

            annotations = annotationlib.get_annotations(function, format=annotationlib.Format.FORWARDREF)
        else:
            annotations = getattr(function, "__annotations__", {})
        holder = types.SimpleNamespace(__annotations__={"return": annotations.get("return", typing.Any)})
        return typing.get_type_hints(holder, getattr(function, "__globals__", {}))["return"]
    except NameError:
        return typing.Any


def _sleep_duration(name: str, seconds: Duration) -> float:
    duration = option_to_json(seconds)
    if isinstance(duration, bool) or not isinstance(duration, (int, float)) or not math.isfinite(duration):
        raise TypeError(f"sleep {name!r}: seconds must be a finite number or a timedelta, got {seconds!r:.80}")
    return max(0, duration)


def _start_sleep(context: Context, store: StepStore, name: str, duration: float) -> bool:
    """Saves the end of a new sleep. Returns whether the end is still ahead."""
    store.load(name)
    saved = store.get(name)
    end = json.loads(saved) if saved else round((context._now() + duration) * 1000)
    if type(end) is not int:
        raise Failure(f"sleep {name!r}: an earlier attempt saved a step under this name: rename the sleep", type="invalid_step_result")
    if not saved:
        _check_attempt_continues(context)
        store.add(name, to_json(end))
        store.save(name)
    remaining = (end - round(context._now() * 1000)) / 1000
    if remaining > 0:
        store.sleep_ends.append(end)
        # Renews the files now, because the end of an async attempt runs on the event loop.
        store.checkpoint_for_suspension(min(remaining, _MAX_SLEEP_SECONDS))
    return remaining > 0


def _suspend_for_sleep(context: Context, store: StepStore) -> Later:
    """Of several concurrent sleeps, the one that ends first wakes the task."""
    remaining = (min(store.sleep_ends) - round(context._now() * 1000)) / 1000
    return context._suspend(Later(min(remaining, _MAX_SLEEP_SECONDS)), is_binding=True)


# apus/sentry.py

def sentry_isolation_scope() -> contextlib.AbstractContextManager[typing.Any]:
    """Keeps the tags, the user and the breadcrumbs of one attempt from reaching the next."""
    isolation_scope = getattr(sys.modules.get("sentry_sdk"), "isolation_scope", contextlib.nullcontext)
    return isolation_scope()


@contextlib.contextmanager
def reporting_to_sentry(record: logging.LogRecord) -> collections.abc.Iterator[None]:
    """Wraps the logging of a record. Before version 3 the SDK turns an ERROR record into an event by itself; later only if configured to."""
    sdk: typing.Any = sys.modules.get("sentry_sdk")
    if not sdk or record.levelno < logging.ERROR or getattr(sdk, "VERSION", "1.").startswith(("0.", "1.", "2.")):
        yield
        return
    previous_event = sdk.last_event_id()
    yield
    if sdk.last_event_id() != previous_event:
        return
    with sdk.new_scope() as scope:
        for name, value in vars(record).items():
            if name.startswith("apus_"):
                scope.set_extra(name, value)
        if record.exc_info:
            sdk.capture_exception(record.exc_info)
        else:
            # The message has the task's id, which must not make each event an issue of its own.
            scope.fingerprint = ["apus", getattr(record, "apus_task_type", ""), getattr(record, "apus_error_type", "")]
            sdk.capture_message(record.getMessage(), level="error")


# apus/attempts.py

#: Runs an awaitable on an event loop in another thread, and returns its result.
Waiter = collections.abc.Callable[[collections.abc.Awaitable[typing.Any]], typing.Any]

#: The context variables at the moment the function raised. Its failure is logged with them, so that tags and spans of hooks still apply.
failure_variables: contextvars.ContextVar[contextvars.Context | None] = contextvars.ContextVar("apus.failure", default=None)


def run_attempt(definition: Definition, task: dict[str, typing.Any], context: Context, wait: Waiter | None = None) -> typing.Any:
    """Returns the result as JSON, or an awaitable of it. `task` is as in the response of `POST /api/leases`.

    For a chunk, the payload and the result are lists, and an exception in the result is the failure of one task.
    If a plain function returns an awaitable, as an `async` one behind a decorator does, `wait` runs it while the hooks are still open.
    """
    current_codec().decode_context(context)
    if definition.is_async:
        return run_async_attempt(definition, task["payload"], context)
    with attempt_scope(context), definition.around.enter(), _CaptureVariables():
        arguments, named, write_result = definition.prepare(task["payload"], context)
        result = definition.function(*arguments, **named)
        if result is None or not inspect.isawaitable(result):
            return write_result(result)
        pending = await_result(definition, result, write_result)
        return wait(pending) if wait else _in_attempt_scope(pending, context)


async def run_async_attempt(definition: Definition, payload: typing.Any, context: Context) -> typing.Any:
    with attempt_scope(context):
        async with definition.around.enter_async():
            with _CaptureVariables():
                arguments, named, write_result = definition.prepare(payload, context)
                return write_result(await definition.function(*arguments, **named))


async def await_result(definition: Definition, result: collections.abc.Awaitable[typing.Any], write_result: ResultWriter) -> typing.Any:
    async with definition.around.enter_async(only=True):
        return write_result(await result)


async def _in_attempt_scope(pending: collections.abc.Awaitable[typing.Any], context: Context) -> typing.Any:
    with attempt_scope(context):
        return await pending


class _CaptureVariables:
    """Sets `failure_variables` if its block raises."""

    def __enter__(self) -> None:
        pass

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        if kind:
            failure_variables.set(contextvars.copy_context())


def isolate_shared_variables() -> contextlib.AbstractContextManager[typing.Any]:
    """For use in a new copy of the context variables. Some of them hold mutable objects, which copies would still share."""
    decimal.setcontext(decimal.getcontext().copy())
    return sentry_isolation_scope()


# apus/worker/exiting.py

def exit_now(code: int, *, atexit_deadline: float | None = None) -> None:
    """Flushes the output, unless that blocks, and exits. `atexit` functions run only if they are given a deadline."""

    def clean_up() -> None:
        if atexit_deadline:
            getattr(atexit, "_run_exitfuncs")()  # noqa: B009
        for stream in (sys.stdout, sys.stderr):
            with contextlib.suppress(Exception):
                stream.flush()

    with contextlib.suppress(RuntimeError):
        thread = threading.Thread(target=clean_up, daemon=True)
        thread.start()
        thread.join(max(0.5, (atexit_deadline or 0) - time.monotonic()))
    os._exit(code)


def exit_by(deadline: float, code: int, *, has_stuck_threads: bool) -> None:
    """Limits how long Python waits for threads and pools after the main program ends: until `deadline`, or not at all for stuck ones."""
    main_has_ended = threading.Event()

    def wait() -> None:
        main_has_ended.wait()
        if not has_stuck_threads:
            time.sleep(max(0.5, deadline - time.monotonic()))
        exit_now(code or int(hasattr(sys, "last_type")), atexit_deadline=deadline)

    threading.Thread(target=wait, name="apus-exit", daemon=True).start()
    # `atexit` would be too late: it runs after `concurrent.futures` has joined its threads.
    getattr(threading, "_register_atexit")(main_has_ended.set)  # noqa: B009


# apus/worker/tracebacks.py

_CALLERS = [caller.__code__ for caller in (run_attempt, run_async_attempt, await_result)]


def user_traceback(trace: types.TracebackType | None) -> types.TracebackType | None:
    """The part of a traceback from the task function on."""
    found, step = trace, trace
    while step:
        if step.tb_frame.f_code in _CALLERS:
            found = step.tb_next
        step = step.tb_next
    return found or trace


def format_error(error: BaseException, app: str) -> str:
    """The format that nodes parse: the message, the location, an empty line, and the traceback.

        card expired [KeyError: 'valid_until']
          at shop/pay.py:88 in charge, shop 42

    The first two lines stay below the 1024 bytes that a task's events keep.
    """
    head, cause = one_line(error, 300), _root_cause(error)
    if cause is not error:
        head = f"{head} [{one_line(f'{type(cause).__name__}: {safe_text(cause)}', 200).removesuffix(':')}]".lstrip()
    # A group is raised where its members are awaited, which rarely explains the failure.
    if location := (group_members(error) and _error_location(cause)) or _error_location(error):
        head += f"\n  at {location}" + (f", {one_line(app, 128)}" if app.strip() else "")
    return f"{head}\n\n{truncate_middle(_format_traceback(error), MAX_ERROR_BYTES - len(head.encode()) - 2)}"


def _root_cause(error: BaseException) -> BaseException:
    """The first exception of a chain. In a group, the chain continues with the first member."""
    seen = {id(error)}
    while True:
        context = None if error.__suppress_context__ else error.__context__
        earlier = next((one for one in (*group_members(error)[:1], error.__cause__, context) if one is not None), None)
        if earlier is None or id(earlier) in seen:
            return error
        error = earlier
        seen.add(id(error))


def _is_library(file: str) -> bool:
    """Whether the file is in this package, or is the single file `apus.py`."""
    own = user_traceback.__code__.co_filename
    return file == own or file.startswith(own.removesuffix(f"{os.sep}worker{os.sep}tracebacks.py") + os.sep)


def _error_location(error: BaseException) -> str:
    """The last frame in the application's code. If that code is installed as a package, it is the package of the first frame."""
    frames = [(frame, line) for frame, line in traceback.walk_tb(user_traceback(error.__traceback__)) if not _is_library(frame.f_code.co_filename)]
    if not frames:
        return ""

    def package(frame: types.FrameType) -> str:
        return str(frame.f_globals.get("__package__") or "").partition(".")[0]

    def is_installed(file: str) -> bool:
        return file.startswith(("<", os.path.dirname(contextlib.__file__) + os.sep)) or f"-packages{os.sep}" in file

    own = [one for one in frames if not is_installed(one[0].f_code.co_filename)]
    frame, line = (own or [one for one in frames if package(one[0]) == package(frames[0][0])])[-1]
    # Directories above a package differ between machines and deploys.
    file = "/".join(pathlib.PurePath(frame.f_code.co_filename).parts[-2 if package(frame) else -1 :])
    return f"{one_line(file, 128)}:{line or 0} in {one_line(frame.f_code.co_name, 128)}"


def _format_traceback(error: BaseException) -> str:
    """As Python prints it, but without the frames of this library."""
    summary = traceback.TracebackException(type(error), error, user_traceback(error.__traceback__), compact=True)
    remaining = [summary]
    while remaining:
        one = remaining.pop()
        one.stack[:] = [frame for frame in one.stack if not _is_library(frame.filename)]
        remaining += [other for other in (one.__cause__, one.__context__, *(getattr(one, "exceptions", None) or ())) if other is not None]
    # A long exception message would displace the frames before it.
    return "".join(truncate_middle(safe_text(part), MAX_ERROR_BYTES // 3) for part in summary.format())


def format_thread_stack(thread: int | None) -> str:
    frame = sys._current_frames().get(thread or 0)
    if not frame:
        return "(the thread has ended)"
    return "".join(traceback.format_list([entry for entry in traceback.extract_stack(frame) if not _is_library(entry.filename)])).rstrip()


# apus/worker/failure_log.py

class FailedAttempt(typing.NamedTuple):
    task_id: str
    task_type: str
    number: int
    #: None if the node is too old to report whether this was the last attempt.
    is_final: bool | None
    reason: str

    @staticmethod
    def of(task: dict[str, typing.Any], error: dict[str, typing.Any]) -> FailedAttempt:
        """`task` is as in the response of `POST /api/leases`, and `error` as in an outcome."""
        reason = one_line(f"{error['type']}: " + error["message"].partition("\n")[0], 500)
        return FailedAttempt(task["id"], task["task_type"], task["attempt"], not error["retryable"] or task.get("last_attempt"), reason)

    def write(self, error: BaseException | None = None, stack: str | None = None) -> None:
        level = logging.ERROR if self.is_final else logging.WARNING
        if not log.isEnabledFor(level):
            return
        if isinstance(error, RenamedFailure):
            error = error.__cause__ or error
        fate = {True: " and will not be retried", False: " and will be retried", None: ""}[self.is_final]
        record = log.makeRecord(
            log.name,
            level,
            __file__,
            0,
            f"task %s (%s) failed on attempt %d{fate}: %s",
            (self.task_type, self.task_id, self.number, self.reason),
            None if error is None else (type(error), error, user_traceback(error.__traceback__)),
            "write",
            sinfo=stack,
        )
        # Not passed as `extra`, which cannot replace the `apus_task` of the record factory.
        vars(record).update(
            apus_task=self.task_id, apus_task_type=self.task_type, apus_attempt=self.number, apus_error_type=self.reason.partition(":")[0]
        )
        try:
            with reporting_to_sentry(record):
                log.handle(record)
        except Exception:  # noqa: BLE001  A faulty log handler must not cost the attempt its outcome.
            traceback.print_exc()


# apus/worker/outcomes.py

def error_document(type: typing.Any, message: typing.Any, retryable: typing.Any = True, retry_after: typing.Any = None) -> dict[str, typing.Any]:
    """Fits any input to what nodes accept, so that the text of a failure never decides the fate of its task."""
    document = {
        "type": safe_text(type or "failure").encode()[:MAX_NAME_BYTES].decode(errors="ignore"),
        "message": truncate_middle(safe_text(message), MAX_ERROR_BYTES),
        "retryable": bool(retryable),
    }
    if retry_after is not None:
        try:
            delay = float(retry_after.total_seconds() if isinstance(retry_after, datetime.timedelta) else retry_after)
        except (TypeError, ValueError, OverflowError):
            delay = math.nan
        if math.isnan(delay):
            log.warning("retry_after must be a number of seconds, got %r: the task's retry policy applies instead", retry_after)
        else:
            document["retry_after"] = min(max(delay, 0), MAX_RETRY_AFTER_SECONDS)
    return document


@dataclasses.dataclass(frozen=True)
class Outcome:
    lease: str
    #: The second member of the outcome's JSON object, such as `"result":7`. It is serialized once, in the process that ran the function.
    member: bytes
    #: Whether the task may be retried if a node rejects this outcome.
    is_retryable: bool = False
    #: It replaces an outcome that a node rejected.
    is_replacement: bool = False

    @property
    def text(self) -> bytes:
        return b'{"lease":"' + self.lease.encode() + b'",' + self.member + b"}"

    @property
    def kind(self) -> str:
        """`result`, `error`, `wait` or `release`."""
        return self.member[1 : self.member.index(b'"', 1)].decode()

    @staticmethod
    def released(lease: str) -> Outcome:
        return Outcome(lease, b'"release":true')

    @staticmethod
    def failed(lease: str, error: dict[str, typing.Any], *, is_replacement: bool = False) -> Outcome:
        return Outcome(lease, b'"error":' + to_json(error), is_retryable=error["retryable"], is_replacement=is_replacement)

    @staticmethod
    def returned(lease: str, result: typing.Any) -> Outcome:
        try:
            text = to_json(result, "result")
        except NotJSON as error:
            return Outcome.failed(lease, error_document("result_not_json", error, retryable=False))
        if len(text) > MAX_RESULT_BYTES:
            message = f"the result has {len(text)} bytes, more than the limit of {MAX_RESULT_BYTES}"
            return Outcome.failed(lease, error_document("result_too_large", message, retryable=False))
        return Outcome(lease, b'"result":' + text)

    @staticmethod
    def raised(lease: str, error: BaseException, final: tuple[type[BaseException], ...] = (), app: str = "") -> Outcome:
        """`final`: the exceptions that are not retried. `app`: the name and version of the application.

        An exception group, as from `asyncio.TaskGroup`, counts as its members. Errors take precedence over `Stopped` and `Later`.
        """
        leaves = leaf_exceptions(error)
        errors = [leaf for leaf in leaves if not isinstance(leaf, (Stopped, Later))]
        if not errors:
            later = next((leaf for leaf in leaves if isinstance(leaf, Later)), None)
            return Outcome(lease, b'"wait":' + to_json(later._wait)) if later else Outcome.released(lease)
        name = type(error).__name__
        try:
            return Outcome.failed(lease, _describe_failure(error, errors, final, app))
        except Exception as another:  # noqa: BLE001  An application's exception class may itself be faulty.
            return Outcome.failed(lease, error_document(name, f"{name}, which cannot be shown: {safe_text(another)}"))

    def replacement(self, rejection: Refused) -> Outcome:
        """What to report after a node rejected this outcome, since the attempt must end anyway."""
        return Outcome.failed(self.lease, error_document("result_refused", rejection, self.is_retryable), is_replacement=True)


def _describe_failure(error: BaseException, leaves: list[BaseException], final: tuple[type[BaseException], ...], app: str) -> dict[str, typing.Any]:
    def is_final(one: BaseException) -> bool:
        return not one.retryable if isinstance(one, Failure) else isinstance(one, final)

    if isinstance(error, RenamedFailure):
        return error_document(error.type, format_error(error.__cause__ or error, app), error.retryable)
    failures = [leaf for leaf in leaves if isinstance(leaf, Failure)]
    if len(failures) == len(leaves):
        decisive = max(failures, key=is_final)
        return error_document(decisive.type, decisive, decisive.retryable, decisive.retry_after)
    return error_document(type(error).__name__, format_error(error, app), not any(map(is_final, (error, *leaves))))


# apus/worker/job.py

@dataclasses.dataclass(frozen=True)
class JobEnvironment:
    """What all jobs of one process share."""

    registry: Registry
    client: Client
    progress: ProgressSink
    is_stopping: typing.Callable[[], bool]
    #: The name and version of the application, for error messages.
    app: str


def timeout_error(task: dict[str, typing.Any]) -> dict[str, typing.Any]:
    return error_document("timeout", f"the attempt exceeded its timeout of {task['timeout']:g} s")


def chunk_task(tasks: list[dict[str, typing.Any]]) -> dict[str, typing.Any]:
    """The tasks of a chunk as one, without what belongs to a single task."""
    return tasks[0] | {
        "id": "",
        "token": "",
        "metadata": {},
        "parents": [],
        "checkpoint": None,
        "timeout": min(task["timeout"] for task in tasks),
        "payload": [task["payload"] for task in tasks],
    }


class Job:
    """Turns whatever the function does into one outcome for each lease, and logs the failures.

    `run` and `run_async` must be called in a new copy of the context variables, so that none that the function sets reach another job.
    """

    def __init__(self, leased: list[dict[str, typing.Any]], environment: JobEnvironment, **context_fields: typing.Any) -> None:
        self.tasks: dict[str, dict[str, typing.Any]] = {each["lease"]: each["task"] for each in leased}
        self.definition = environment.registry.definition(leased[0]["task"]["task_type"])
        self.task = chunk_task(list(self.tasks.values())) if self.definition.chunk else leased[0]["task"]
        lease = None if self.definition.chunk else LeaseHandle(leased[0]["lease"], environment.progress)
        self.context = Context._from_lease(
            self.task, _lease=lease, _client=environment.client, _is_stopping=environment.is_stopping, **context_fields
        )
        self.app = environment.app
        self.pid = os.getpid()
        #: The thread in which a plain function is running.
        self.thread: int | None = None
        self.has_logged_timeout = False

    @property
    def name(self) -> str:
        return f"the handler of {self.context.task_type!r} ({f'task {self.context.id}' if self.context.id else 'a chunk'})"

    def run(self, wait: Waiter) -> list[Outcome]:
        with isolate_shared_variables():
            try:
                try:
                    # From here on, a signal handler may raise at any point.
                    self.thread = threading.get_ident()
                    self.context.check()
                    result = run_attempt(self.definition, self.task, self.context, wait)
                finally:
                    self.thread = None
            except BaseException as error:  # noqa: BLE001  The attempt needs an outcome, whatever the function raises.
                return self._raised(error)
            return self._returned(result)

    async def run_async(self) -> list[Outcome]:
        with isolate_shared_variables():
            try:
                self.context.check()
                result = await run_attempt(self.definition, self.task, self.context)
            except BaseException as error:  # noqa: BLE001  Even `SystemExit`, which would stop the loop for all other jobs.
                return self._raised(error)
            return self._returned(result)

    def log_timeout(self, error: BaseException | None = None, stack: str | None = None) -> None:
        """Logs where the function was when it timed out, once."""
        if not self.has_logged_timeout:
            self.has_logged_timeout = True
            document = timeout_error(self.task)
            # An error tracker names the event after the exception, and `CancelledError` would hide the cause.
            timeout = None if error is None else TimeoutError(document["message"]).with_traceback(error.__traceback__)
            FailedAttempt.of(self.task, document).write(timeout, stack)

    def _returned(self, result: typing.Any) -> list[Outcome]:
        self._exit_forked_copy(None)
        if not self.definition.chunk:
            return [self._logged(Outcome.returned(next(iter(self.tasks)), result))]
        return [
            self._logged(Outcome.raised(lease, each, self.definition.final, self.app), each)
            if isinstance(each, BaseException)
            else self._logged(Outcome.returned(lease, each))
            for lease, each in zip(self.tasks, result)
        ]

    def _raised(self, error: BaseException) -> list[Outcome]:
        self._exit_forked_copy(error)
        return (failure_variables.get() or contextvars.copy_context()).run(self._failure_outcomes, error)

    def _failure_outcomes(self, error: BaseException) -> list[Outcome]:
        if self.context.stopped == "timeout" and not self.definition.chunk:
            self.log_timeout(error)
            return [Outcome.failed(lease, timeout_error(self.task)) for lease in self.tasks]
        if self.context.stopped:
            # Whatever a library made of the interruption, it is not a failure of the task.
            return [Outcome.released(lease) for lease in self.tasks]
        shared = Outcome.raised("", error, self.definition.final, self.app)
        # One traceback is enough for a chunk: it goes with a task that is not retried, if there is one.
        main = max(self.tasks, key=lambda lease: bool(self.tasks[lease].get("last_attempt")))
        return [self._logged(dataclasses.replace(shared, lease=lease), error if lease == main else None) for lease in self.tasks]

    def _logged(self, outcome: Outcome, error: BaseException | None = None) -> Outcome:
        if outcome.kind == "error":
            FailedAttempt.of(self.tasks[outcome.lease], json.loads(outcome.text)["error"]).write(error)
        return outcome

    def _exit_forked_copy(self, error: BaseException | None) -> None:
        """A function that forks without `os._exit` returns twice. Only the original process reports the outcome."""
        if os.getpid() != self.pid:
            exit_now(0 if not error else error.code if isinstance(error, SystemExit) and isinstance(error.code, int) else 1)


# apus/worker/timing.py

#: How often a worker checks its attempts. Long intervals are counted in ticks, so that a paused process raises no false alert.
TICK_SECONDS = 0.25
#: From the end of `stop_seconds` to the exit of the process: for the last requests, and for `atexit` functions.
EXIT_SECONDS = 2
#: How long a worker that is exiting tries to return its leases.
FINAL_REQUEST_SECONDS = 0.5
DRAINING_MESSAGE = "shutting down: running tasks have %g s to finish; send the signal again to stop immediately"
#: EX_TEMPFAIL: every slot is stuck, so the worker must be restarted.
EXIT_ALL_STUCK = 75


# apus/worker/handler_loops.py

_BLOCKED_LOOP_SECONDS = 1


class HandlerLoop(threading.Thread):
    """An event loop in its own thread, inside the `async` lifespan hooks. The constructor raises if one of them does."""

    def __init__(self, lifespan: Hooks, variables: contextvars.Context) -> None:
        super().__init__(name="apus-loop", daemon=True)
        self.lifespan = lifespan
        #: What each call starts with: the worker's context variables, and those that the hooks set.
        self.variables = variables
        self.is_blocked = False
        #: A failing hook, or `sys.exit` in a background task, ends the loop early.
        self.has_ended = False
        self.silent_ticks = 0
        #: Also keeps them alive, since the loop references its tasks only weakly.
        self.tasks: set[asyncio.Task[None]] = set()
        self.startup: queue.SimpleQueue[asyncio.AbstractEventLoop | BaseException] = queue.SimpleQueue()
        self.start()
        started = self.startup.get()
        if isinstance(started, BaseException):
            raise started
        self.loop = started

    def run(self) -> None:
        try:
            self.variables.copy().run(asyncio.run, self._serve())
        except BaseException as error:  # noqa: BLE001  The constructor raises it.
            self.startup.put(error)
            log.exception("the event loop for async tasks has failed")
        finally:
            self.has_ended = True

    async def _serve(self) -> None:
        self.closing = asyncio.Event()
        async with self.lifespan.enter_async(only=True):
            self.variables = contextvars.copy_context()
            self.startup.put(asyncio.get_running_loop())
            await self.closing.wait()
            if self.tasks:
                # Their `finally` blocks may need what the hooks are about to close.
                await asyncio.wait(self.tasks, timeout=EXIT_SECONDS / 8)

    @property
    def is_usable(self) -> bool:
        return not self.has_ended and not self.is_blocked

    def call_soon(self, callback: collections.abc.Callable[[], object], variables: contextvars.Context | None = None) -> None:
        """From any thread. Does nothing if the loop is closed."""
        with contextlib.suppress(RuntimeError):
            self.loop.call_soon_threadsafe(callback, context=variables)

    def tick(self) -> None:
        """Pings the loop. If it does not respond in time, logs the function that blocks it."""
        if self.has_ended:
            return
        self.silent_ticks += 1
        if self.silent_ticks == 1:
            self.call_soon(self._respond)
        elif self.silent_ticks == 1 + _BLOCKED_LOOP_SECONDS / TICK_SECONDS:
            self.is_blocked = True
            running = asyncio.current_task(self.loop) if self.loop.is_running() else None
            log.error(
                "%s blocks the event loop of all async handlers: move blocking calls to `asyncio.to_thread`, or remove `async`\n%s",
                running.get_name() if running else "a callback",
                format_thread_stack(self.ident),
            )

    def _respond(self) -> None:
        self.silent_ticks = 0
        self.is_blocked = False


class LoopCall:
    """An awaitable that can be offered to several loops, and runs on the first that gets to it."""

    def __init__(
        self,
        make: collections.abc.Callable[[], collections.abc.Awaitable[typing.Any]],
        name: str,
        variables: contextvars.Context | None = None,
    ) -> None:
        self.make = make
        self.name = name
        #: None: those of the loop.
        self.variables = variables
        self.result: concurrent.futures.Future[typing.Any] = concurrent.futures.Future()
        self.claim = threading.Lock()
        self.offered_to: HandlerLoop | None = None
        self.loop: HandlerLoop | None = None
        self.task: asyncio.Task[typing.Any] | None = None
        self.is_cancel_pending = False

    def offer(self, loop: HandlerLoop) -> None:
        def create_task() -> None:
            task = loop.loop.create_task(self._run(loop), name=self.name)
            loop.tasks.add(task)
            task.add_done_callback(loop.tasks.discard)

        self.offered_to = loop
        loop.call_soon(create_task, (loop.variables if self.variables is None else self.variables).copy())

    def cancel(self) -> None:
        """From any thread, also before the call has started."""
        self.is_cancel_pending = True
        if self.loop:
            self.loop.call_soon(self._deliver_cancel)

    def _deliver_cancel(self) -> None:
        if self.is_cancel_pending and self.task:
            self.is_cancel_pending = False
            self.task.cancel()

    async def _run(self, loop: HandlerLoop) -> None:
        if not self.claim.acquire(blocking=False):
            return
        self.task, self.loop = asyncio.current_task(), loop
        self._deliver_cancel()
        try:
            result = await self.make()
        except BaseException as error:  # noqa: BLE001  The caller gets it.
            self.result.set_exception(error)
        else:
            self.result.set_result(result)


class HandlerLoops:
    """One loop for all `async` functions of a process, so that they can share connections. It starts on first use."""

    def __init__(self, lifespan: Hooks) -> None:
        self.lifespan = lifespan
        self.variables = contextvars.copy_context()
        self.lock = threading.Lock()
        self.loops: list[HandlerLoop] = []

    def current(self) -> HandlerLoop:
        """Prefers a usable loop. Only the first call waits for a loop to start."""
        if not self.loops:
            return self.usable()
        return next((loop for loop in self.loops if loop.is_usable), self.loops[-1])

    def usable(self) -> HandlerLoop:
        """Starts another loop if all are blocked or have ended."""
        with self.lock:
            found = next((loop for loop in self.loops if loop.is_usable), None)
            if not found:
                found = HandlerLoop(self.lifespan, self.variables)
                self.loops = [*(loop for loop in self.loops if not loop.has_ended), found]
            return found

    def wait(self, pending: collections.abc.Awaitable[typing.Any]) -> typing.Any:
        """Runs an awaitable with the caller's context variables, and returns its result."""
        return self.wait_for(LoopCall(lambda: pending, "a handler", contextvars.copy_context()))

    def wait_for(self, call: LoopCall) -> typing.Any:
        loop = self.current()
        call.offer(self.usable() if loop.has_ended else loop)
        try:
            return call.result.result()
        finally:
            # A signal may have interrupted the wait.
            if not call.result.done():
                call.cancel()

    def close(self, timeout: float) -> None:
        deadline = time.monotonic() + timeout
        for loop in self.loops:
            loop.call_soon(loop.closing.set)
        for loop in self.loops:
            loop.join(max(0, deadline - time.monotonic()))


# apus/worker/handler_threads.py

class HandlerThread(threading.Thread):
    """A daemon thread, because a function may hang. Threads that the function starts are not daemons, just as if it ran in the main thread."""

    def __init__(self, target: collections.abc.Callable[[], None], name: str) -> None:
        self.has_started = False
        super().__init__(target=target, name=name, daemon=True)

    @property
    def daemon(self) -> bool:
        """Read once to start this thread, and afterwards by the threads that inherit from it."""
        return not self.has_started

    @daemon.setter
    def daemon(self, _: bool) -> None:
        raise RuntimeError("cannot set daemon status of active thread")

    def run(self) -> None:
        self.has_started = True
        super().run()


class HandlerThreads:
    """A pool that grows on demand. Threads are reused, because functions keep connections in `threading.local`."""

    def __init__(self) -> None:
        self.calls: queue.SimpleQueue[collections.abc.Callable[[], collections.abc.Callable[[], None]] | None] = queue.SimpleQueue()
        self.idle = threading.Semaphore(0)
        self.count = 0

    def submit(self, call: collections.abc.Callable[[], collections.abc.Callable[[], None]]) -> None:
        """`call` returns its completion. That runs once the thread counts as idle, so that the next call does not start another thread."""
        self.calls.put(call)
        if not self.idle.acquire(blocking=False):
            HandlerThread(self._work, f"apus-handler_{self.count}").start()
            self.count += 1

    def _work(self) -> None:
        while call := self.calls.get():
            complete = call()
            self.idle.release()
            complete()
            del call, complete

    def close(self) -> None:
        for _ in range(self.count):
            self.calls.put(None)


# apus/worker/runner.py

class Runner:
    """Create it inside the plain lifespan hooks: each job starts with a copy of the context variables of that moment.

    `replaces_blocked_loop`: calls that wait for a blocked or failed loop move to a new loop, which enters the `async` lifespan hooks again.
    `on_tick` is called periodically with whether a loop is blocked.
    """

    def __init__(self, lifespan: Hooks, *, replaces_blocked_loop: bool, on_tick: collections.abc.Callable[[bool], None] | None = None) -> None:
        self.on_tick = on_tick
        self.replaces_blocked_loop = replaces_blocked_loop
        self.variables = contextvars.copy_context()
        self.threads = HandlerThreads()
        self.loops = HandlerLoops(lifespan)
        #: The jobs that have a call on a loop.
        self.calls: dict[Job, LoopCall] = {}
        self.closed = threading.Event()
        threading.Thread(target=self._watch_loops, name="apus-watchdog", daemon=True).start()

    @property
    def has_blocked_loop(self) -> bool:
        return any(loop.is_blocked for loop in self.loops.loops)

    def start(self, job: Job, complete: collections.abc.Callable[[list[Outcome]], None]) -> None:
        """`complete` is called in the thread that ran the function."""
        if not job.definition.is_async:
            self.threads.submit(lambda: functools.partial(complete, self.variables.copy().run(job.run, functools.partial(self._wait, job))))
            return

        async def run() -> None:
            outcomes = await job.run_async()
            del self.calls[job]
            complete(outcomes)

        call = self.calls[job] = LoopCall(run, job.name)
        call.offer(self.loops.current())

    def stop(self, job: Job, reason: str, *, cancels: bool = True) -> None:
        """A thread cannot be interrupted: its function notices at `check` or `sleep`."""
        if reason == "timeout" and job.thread and job not in self.calls and not job.definition.chunk:
            # Logged now, since the function may never return.
            job.log_timeout(stack=format_thread_stack(job.thread))
        job.context._end(reason)
        if cancels:
            self.cancel(job)

    def cancel(self, job: Job) -> bool:
        """Returns False if that cannot stop the job, because it runs in a thread or blocks its loop."""
        call = self.calls.get(job)
        if call:
            call.cancel()
        return bool(call and not (call.loop and call.loop.is_blocked))

    def stack(self, job: Job) -> str:
        call = self.calls.get(job)
        return format_thread_stack(call.loop.ident if call and call.loop else job.thread)

    def close(self, timeout: float) -> None:
        self.closed.set()
        self.threads.close()
        self.loops.close(timeout)

    def _wait(self, job: Job, pending: collections.abc.Awaitable[typing.Any]) -> typing.Any:
        call = self.calls[job] = LoopCall(lambda: pending, job.name, contextvars.copy_context())
        if job.context.stopped:
            call.cancel()
        try:
            return self.loops.wait_for(call)
        finally:
            del self.calls[job]

    def _watch_loops(self) -> None:
        while not self.closed.wait(TICK_SECONDS):
            for loop in self.loops.loops if self.calls or self.has_blocked_loop else ():
                loop.tick()
            if self.on_tick:
                self.on_tick(self.has_blocked_loop)
            for call in list(self.calls.values()) if self.replaces_blocked_loop else ():
                if not call.claim.locked() and call.offered_to and not call.offered_to.is_usable:
                    # A loop that fails to start has logged why. The call stays where it is.
                    with contextlib.suppress(Exception):
                        call.offer(self.loops.usable())


# apus/transport/link.py

_CONNECT_SECONDS = 10


class Abandoned(Exception):
    """The caller no longer wants the response."""


class Link:
    """Sends one request at a time to the current node. After a failure, the next request goes to the next node."""

    def __init__(self, nodes: NodeList, headers: dict[str, str] | None = None) -> None:
        self.nodes = nodes
        self.headers = headers
        self._connection: AsyncConnection | None = None
        self._is_abandoned = False

    def set_headers(self, headers: dict[str, str]) -> None:
        """Replaces the headers of all later requests."""
        self.headers = headers

    async def post(self, path: str, body: bytes, timeout: float, read: typing.Callable[[str], A], headers: dict[str, str] | None = None) -> A:
        """Raises `Refused` if the request is wrong, and `Unavailable` if another node or a later retry may succeed.

        `read` parses the response body, and raises `ValueError` if the body cannot be from a node.
        """
        node = self.nodes.current
        address = self.nodes.addresses[node]
        self._is_abandoned = False
        try:
            connection = self._connection
            if not connection or not connection.is_open or connection.address is not address:
                self.close()
                connection = self._connection = await AsyncConnection.open(address, AttemptDeadline(min(timeout, _CONNECT_SECONDS)))
            if self._is_abandoned:
                raise Abandoned
            request = build_request(address, "POST", path, body, (self.headers or {}) | (headers or {}))
            status, retry_after, text, *_ = await connection.request("POST", request, AttemptDeadline(timeout))
        except OSError as error:
            raise self.nodes.connection_failed(node, error) from None
        if status < 300:
            with contextlib.suppress(ValueError, LookupError, TypeError, RecursionError):
                return read(text.decode())
        self.nodes.read(node, status, retry_after, text, None)
        self.nodes.fail(node)
        raise Unavailable(f"{address.name}: unexpected response {text[:200]!r}")

    def abandon(self) -> None:
        """Makes the `post` in progress raise `Abandoned`: at once, or as soon as it has connected."""
        self._is_abandoned = True
        if self._connection:
            self._connection.interrupt(Abandoned())

    def close(self) -> None:
        if self._connection:
            self._connection.close()
            self._connection = None


# apus/worker/prefetch.py

#: A prefetched task that has not started after this long is returned to its queue.
PREFETCH_HOLD_SECONDS = 0.025
#: The expected run time of all tasks that one request prefetches. It is far below the hold time, so a busy machine rarely exceeds that.
_PREFETCH_RUN_SECONDS = 0.008
_MIN_TASKS, _MAX_TASKS = 4, 90
#: Returning tasks costs more than prefetching saves, so a worker that had to return some pauses prefetching, longer each time.
_MIN_PAUSE_SECONDS, _MAX_PAUSE_SECONDS = 0.25, 60


class PrefetchWindow:
    """Doubles whenever it was used in full, and closes when prefetched tasks did not start in time."""

    def __init__(self) -> None:
        self._limit = _MIN_TASKS
        self._pause = _MIN_PAUSE_SECONDS
        self._paused_until = -math.inf

    def size(self, seconds_per_task: float) -> int:
        if time.monotonic() < self._paused_until:
            return 0
        return int(min(self._limit, _PREFETCH_RUN_SECONDS / max(seconds_per_task, 1e-9)))

    def record_success(self, count: int) -> None:
        self._limit = min(_MAX_TASKS, max(self._limit, 2 * count))
        self._pause = max(_MIN_PAUSE_SECONDS, self._pause * 0.9)

    def record_failure(self) -> None:
        self._limit, self._paused_until = _MIN_TASKS, time.monotonic() + self._pause
        self._pause = min(_MAX_PAUSE_SECONDS, 2 * self._pause)


# apus/worker/responses.py

_LEASES_START = re.compile(r'\s*\{\s*"leases"\s*:\s*\[\s*')
_SEPARATOR = re.compile(r"[\s,]*")
_decode_prefix = json.JSONDecoder().raw_decode


class LeaseResponse(typing.NamedTuple):
    #: Each lease, parsed and as text. The text goes to a child process, so that a large payload is not serialized again.
    leases: list[tuple[dict[str, typing.Any], str]]
    stop: list[dict[str, str]]
    verdicts: list[dict[str, typing.Any]]

    @staticmethod
    def parse(text: str) -> LeaseResponse:
        if start := _LEASES_START.match(text):
            position, leases = start.end(), []
            while text[position] != "]":
                leased, end = _decode_prefix(text, position)
                leases.append((leased, text[position:end]))
                position = _skip_separator(text, end)
            rest = json.loads("{" + text[_skip_separator(text, position + 1) :])
        else:
            # A proxy may have reordered the members.
            rest = json.loads(text)
            leases = [(leased, json.dumps(leased)) for leased in rest["leases"]]
        return LeaseResponse(leases, list(rest["stop"]), list(rest.get("outcomes", ())))


def _skip_separator(text: str, position: int) -> int:
    return typing.cast("re.Match[str]", _SEPARATOR.match(text, position)).end()


def parse_verdicts(text: str) -> list[dict[str, typing.Any]]:
    return list(json.loads(text)["outcomes"])


# apus/worker/reporter.py

#: A lease request without a response after this long is waiting for tasks, so outcomes cannot wait for the next one.
_PIGGYBACK_SECONDS = 0.005


class Backoff:
    def __init__(self) -> None:
        self.reset()

    def reset(self) -> None:
        self.seconds = 0.05

    def next_delay(self) -> float:
        delay, self.seconds = self.seconds * random.uniform(0.5, 1), min(2, self.seconds * 2)
        return delay


class Reporter:
    """Most outcomes go with the next lease request. While a lease request is waiting, they are sent on a second connection."""

    def __init__(self, nodes: NodeList) -> None:
        self.link = Link(nodes)
        self.queued: collections.deque[Outcome] = collections.deque()
        #: From a rejected batch. They are sent one by one, to find the outcome that caused the rejection.
        self.suspects: collections.deque[Outcome] = collections.deque()
        self.in_flight: set[str] = set()
        #: From when on queued outcomes use the second connection.
        self.send_at = 0.0
        self.wakeup = asyncio.Event()
        #: Some Python versions lose a cancellation that coincides with a timeout, so loops also check this.
        self.is_closed = False

    @property
    def leases(self) -> list[str]:
        """They stay held until their outcomes are acknowledged."""
        return [*self.in_flight, *(outcome.lease for outcome in (*self.suspects, *self.queued))]

    def add(self, outcome: Outcome) -> None:
        self.queued.append(outcome)
        if self.send_at < math.inf:
            self.wakeup.set()

    def hold(self, request_time: float) -> None:
        """Holds outcomes back for a moment after a lease request was sent. Infinity: the next request is imminent."""
        self.send_at = request_time + _PIGGYBACK_SECONDS
        if self.queued:
            self.wakeup.set()

    def take_batch(self) -> list[Outcome]:
        batch: list[Outcome] = []
        size = 0
        while self.queued and len(batch) < MAX_BATCH_OUTCOMES:
            size += len(self.queued[0].member)
            if batch and size > MAX_BATCH_BYTES:
                break
            batch.append(self.queued.popleft())
        return batch

    def requeue(self, batch: list[Outcome]) -> None:
        self.queued.extendleft(reversed(batch))

    def handle_verdicts(self, batch: list[Outcome], verdicts: list[dict[str, typing.Any]]) -> bool:
        """Queues again what no node could record. Returns whether all was acknowledged."""
        unrecorded = [outcome for outcome, verdict in zip(batch, verdicts) if verdict["error"]] + batch[len(verdicts) :]
        self.queued.extend(unrecorded)
        return not unrecorded

    def handle_rejection(self, batch: list[Outcome], error: Refused) -> None:
        log.error("the cluster rejected task results: %s", error)
        if len(batch) == 1:
            batch = [] if batch[0].is_replacement else [batch[0].replacement(error)]
        self.suspects.extend(batch)
        self.wakeup.set()

    async def run(self) -> None:
        backoff = Backoff()
        while not self.is_closed:
            await self.wakeup.wait()
            self.wakeup.clear()
            while not self.is_closed and (self.suspects or self.queued and self.send_at < math.inf):
                if (delay := self.send_at - time.monotonic()) > 0 and not self.suspects:
                    await asyncio.sleep(delay)
                elif await self.send([self.suspects.popleft()] if self.suspects else self.take_batch()):
                    backoff.reset()
                else:
                    await asyncio.sleep(backoff.next_delay())

    async def send(self, batch: list[Outcome]) -> bool:
        """Returns False if the outcomes must be sent again later."""
        leases = {outcome.lease for outcome in batch}
        self.in_flight |= leases
        try:
            body = b"[" + b",".join(outcome.text for outcome in batch) + b"]"
            return self.handle_verdicts(batch, await self.link.post("/api/leases/outcomes", body, 30, parse_verdicts))
        except Unavailable as error:
            log.warning("cannot report task results; will retry: %s", error)
            self.requeue(batch)
            return False
        except Refused as error:
            self.handle_rejection(batch, error)
            return True
        except asyncio.CancelledError:
            self.requeue(batch)
            raise
        finally:
            self.in_flight -= leases

    async def flush(self) -> None:
        """Waits until `run` has had every outcome acknowledged."""
        while self.leases:
            self.send_at = 0
            self.wakeup.set()
            await asyncio.sleep(0.01)


# apus/worker/session.py

#: How long the next lease request waits for attempts that just started. Most end at once, and their outcomes then go with that request.
LINGER_SECONDS = 0.002


@dataclasses.dataclass(frozen=True)
class SessionConfig:
    #: The worker's name in the cluster.
    name: str
    task_types: list[str]
    queues: list[str]
    #: The most tasks held at once. For a chunk function, the size of a chunk.
    slots: int
    lease_seconds: float
    app: str
    #: How long a chunk waits for more tasks. None: each task runs alone.
    chunk_seconds: float | None


@dataclasses.dataclass(eq=False)
class Attempt:
    lease: str
    task: dict[str, typing.Any]
    #: The lease and its task as JSON.
    text: str
    deadline: float
    #: It was leased beyond the free slots, and must start or be released before the next lease request.
    is_prefetched: bool = False
    #: What runs it: a job or a process. None while it is waiting.
    executor: typing.Any = None
    #: Why its result is no longer needed: `cancelled`, `timeout`, `lost` or `shutdown`.
    stop_reason: str = ""
    #: The cluster no longer counts the lease as held.
    is_lost: bool = False
    #: For how many ticks its function has kept running after it should have stopped.
    overdue_ticks: int = 0
    #: For a child that runs one job at a time: which of its jobs this is, and the progress that was last sent.
    job_number: int = 0
    sent_progress: bytes = b""

    @property
    def name(self) -> str:
        return f"the handler of {self.task['task_type']!r} (task {self.task['id']})"


class LeaseSession(abc.ABC):
    """One worker as the cluster sees it: requests tasks, keeps their leases, and reports outcomes. Subclasses run the functions.

    A lease is *waiting* (for a process, or for its chunk to fill), then *running*, then *finished*, until a node acknowledges its outcome.
    Every request lists the leases in these states that are not lost; the cluster gives any other to another worker.

    Invariants: each attempt finishes once, an attempt that is stopped while waiting never runs, no task is twice in one chunk, and
    no request lists a prefetched attempt that has not started.
    All methods run on one event loop.
    """

    #: Whether a drain also waits for functions whose result no longer counts.
    waits_for_lost_attempts = True

    def __init__(self, config: SessionConfig, nodes: NodeList) -> None:
        self.config = config
        self.nodes = nodes
        #: Waiting and running, by lease.
        self.attempts: dict[str, Attempt] = {}
        self.waiting: list[Attempt] = []
        self.stuck_count = 0
        self.link = Link(nodes, self._headers())
        self.reporter = Reporter(nodes)
        self.is_draining = False
        self.last_response_at = -math.inf
        #: Why the last request failed.
        self.last_error = ""
        #: By task type and kind of outcome.
        self.outcome_counts: collections.Counter[tuple[str, str]] = collections.Counter()
        #: Called when tasks arrive.
        self.on_leases: typing.Callable[[], None] = lambda: None
        #: The leases of the last response that have not finished.
        self._newest: set[str] = set()
        self._prefetch = PrefetchWindow()
        self._prefetched: list[Attempt] = []
        self._wakeup = asyncio.Event()
        #: The waiting request cannot be granted a task, so abandoning it loses none.
        self._is_polling_without_capacity = False
        self._chunk_timer: asyncio.TimerHandle | None = None
        self._chunk_due = math.inf

    @property
    @abc.abstractmethod
    def capacity(self) -> int:
        """How many more tasks it can accept now."""

    @property
    def seconds_per_task(self) -> float:
        """The expected run time of a task, which determines how many are prefetched. Infinity disables prefetching."""
        return math.inf

    @abc.abstractmethod
    def launch(self, attempts: list[Attempt]) -> int:
        """Starts a prefix of the attempts, or all as one chunk, and sets their `executor`. Returns how many, or 0 if none can start now."""

    @abc.abstractmethod
    def interrupt(self, attempt: Attempt) -> None:
        """Stops the function that runs the attempt."""

    def rebalance(self, attempts: list[Attempt]) -> None:  # noqa: B027
        """Called with the attempts of the last response that did not finish at once."""

    def log_failure(self, failure: FailedAttempt) -> None:
        """For a failure that no job has logged."""
        failure.write()

    # Requests

    async def run(self) -> None:
        """Returns once the session is drained. Raises `Refused` if the cluster rejects the worker."""
        tasks = [asyncio.create_task(self._poll()), asyncio.create_task(self.reporter.run())]
        try:
            done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            done.pop().result()
        finally:
            self.reporter.is_closed = True
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)

    async def _poll(self) -> None:
        backoff = Backoff()
        while not self.reporter.is_closed and not self._is_drained:
            await self._linger()
            if not (self.capacity > 0 or self._held_leases()):
                # A request for no tasks without any lease would deregister the worker.
                await self._sleep(1)
            elif await self._request_leases():
                backoff.reset()
            else:
                await self._sleep(backoff.next_delay())
        await self.reporter.flush()

    async def _request_leases(self) -> bool:
        """Returns False if no node responded."""
        outcomes = self.reporter.take_batch()
        capacity = 0 if self.is_draining else max(0, self.capacity)
        # Abandoning a request may cancel the recording of its outcomes, so one that offers no capacity returns at once instead.
        is_immediate = self.last_response_at < 0 or bool(outcomes) and not capacity
        wait = 0 if is_immediate else 1 if outcomes or self.is_draining else 20 if capacity else 5
        holding = self._held_leases()
        body = self._request_body(0 if self.is_draining else min(len(holding) + capacity, 1000), holding, wait)
        if outcomes:
            body = body[:-1] + b',"outcomes":[' + b",".join(outcome.text for outcome in outcomes) + b"]}"
        prefetch = min(self._prefetch.size(self.seconds_per_task), 1000 - len(holding) - capacity) if capacity else 0
        headers = {"Apus-Prefetch": f"{prefetch}"} if prefetch > 0 else None
        self.reporter.hold(time.monotonic())
        self._is_polling_without_capacity = not (capacity or self.is_draining or outcomes or self.reporter.leases)
        try:
            response = await self.link.post("/api/leases", body, wait + 10, LeaseResponse.parse, headers)
        except Refused as error:
            if not outcomes:
                raise
            self.reporter.handle_rejection(outcomes, error)
            return True
        except (Abandoned, Unavailable, asyncio.CancelledError) as error:
            self.reporter.requeue(outcomes)
            if isinstance(error, asyncio.CancelledError):
                raise
            if isinstance(error, Unavailable):
                self._handle_unavailable(error)
            return isinstance(error, Abandoned)
        finally:
            self._is_polling_without_capacity = False
        self._handle_response(response, outcomes)
        return True

    @property
    def _is_drained(self) -> bool:
        return self.is_draining and all(attempt.is_lost and not self.waits_for_lost_attempts for attempt in self.attempts.values())

    def _held_leases(self) -> list[str]:
        return [lease for lease, attempt in self.attempts.items() if not attempt.is_lost] + self.reporter.leases

    def _request_body(self, most: int, holding: list[str], wait: float) -> bytes:
        config = self.config
        return to_json(
            {
                "worker": config.name,
                "task_types": config.task_types,
                "queues": config.queues,
                "lease_seconds": config.lease_seconds,
                "max": most,
                "holding": holding,
                "wait": wait,
            }
        )

    def _headers(self) -> dict[str, str]:
        app = f", app={quote_header(self.config.app)}" if self.config.app else ""
        about = f"host={quote_header(socket.gethostname())}, pid={os.getpid()}, slots={self.config.slots}, stuck={self.stuck_count}{app}"
        return {"Apus-Worker": f"{about}, library={quote_header(f'python {__version__}')}"}

    def _handle_unavailable(self, error: Unavailable) -> None:
        self.reporter.hold(-math.inf)
        self.last_error = str(error)
        if not self.is_draining and not self.nodes.is_outage_logged:
            self.nodes.is_outage_logged = True
            log.warning("the lease request failed, retrying%s: %s", " at another node" if len(self.nodes.addresses) > 1 else "", error)

    def _handle_response(self, response: LeaseResponse, outcomes: list[Outcome]) -> None:
        if self.nodes.is_outage_logged:
            self.nodes.is_outage_logged = False
            log.info("connected to the cluster again")
        self.last_response_at, self.last_error = time.monotonic(), ""
        self.reporter.hold(math.inf)
        self.reporter.handle_verdicts(outcomes, response.verdicts)
        for stopped in response.stop:
            if attempt := self.attempts.get(stopped["lease"]):
                self.stop(attempt, stopped["reason"])
        for leased, text in response.leases:
            deadline = self.last_response_at + leased["task"]["timeout"]
            self._accept(Attempt(leased["lease"], leased["task"], text, deadline, leased.get("prefetched", False)))
        if response.leases:
            self.on_leases()
        self.dispatch()

    async def _linger(self) -> None:
        if self._newest:
            await self._sleep(PREFETCH_HOLD_SECONDS if self._prefetched else LINGER_SECONDS)
            self.rebalance([self.attempts[lease] for lease in self._newest])
            self._newest.clear()
        if self._prefetched:
            self._release_prefetched()

    def _release_prefetched(self) -> None:
        """Returns the prefetched tasks that have not started, so that they do not wait behind a slow task."""
        prefetched, self._prefetched = self._prefetched, []
        unstarted = [attempt for attempt in prefetched if attempt.executor is None]
        for attempt in unstarted:
            self.finish(Outcome.released(attempt.lease))
        if unstarted:
            self._prefetch.record_failure()
        else:
            self._prefetch.record_success(len(prefetched))

    async def _sleep(self, seconds: float) -> None:
        self._wakeup.clear()
        timer = asyncio.get_running_loop().call_later(seconds, self._wakeup.set)
        await self._wakeup.wait()
        timer.cancel()

    # Attempts

    def _accept(self, attempt: Attempt) -> None:
        if self.config.chunk_seconds is not None:
            # The notice that an earlier lease of this task is lost may not have arrived yet.
            for earlier in [other for other in self.waiting if other.task["id"] == attempt.task["id"]]:
                self.stop(earlier, "lost")
            # Half of a task's timeout is left for the function.
            self._chunk_due = min(self._chunk_due, time.monotonic() + min(self.config.chunk_seconds, attempt.task["timeout"] / 2))
        self.attempts[attempt.lease] = attempt
        self.waiting.append(attempt)
        self._newest.add(attempt.lease)
        if attempt.is_prefetched:
            self._prefetched.append(attempt)

    def dispatch(self) -> None:
        """Starts the waiting attempts that can start."""
        if self._chunk_timer:
            self._chunk_timer.cancel()
        is_chunked = self.config.chunk_seconds is not None
        while self.waiting:
            if is_chunked and len(self.waiting) < self.config.slots and not self.is_draining and (delay := self._chunk_due - time.monotonic()) > 0:
                self._chunk_timer = asyncio.get_running_loop().call_later(delay, self.dispatch)
                return
            if not (count := self.launch(self.waiting[: self.config.slots] if is_chunked else self.waiting)):
                return
            del self.waiting[:count]
        self._chunk_due = math.inf

    def handle_new_capacity(self) -> None:
        """For capacity that a node cannot infer from an outcome, such as a new process. A waiting request is replaced to offer it."""
        self.dispatch()
        if self._is_polling_without_capacity and self.capacity > 0:
            self.link.abandon()
        elif not self._newest and not self.last_error:
            self._wakeup.set()

    def stop(self, attempt: Attempt, reason: str) -> None:
        """The attempt's result is no longer needed. A chunk runs on until that is true of all its tasks."""
        attempt.is_lost = attempt.is_lost or reason in ("timeout", "lost")
        if attempt.stop_reason:
            return
        attempt.stop_reason = reason
        if attempt.executor is None:
            self.finish(Outcome.released(attempt.lease))
        elif not self.is_needed(attempt):
            self.interrupt(attempt)

    def is_needed(self, attempt: Attempt) -> bool:
        """Whether the call that runs the attempt still has a task that is not stopped."""
        if self.config.chunk_seconds is None:
            return not attempt.stop_reason
        return any(not other.stop_reason for other in self.attempts.values() if other.executor is attempt.executor)

    def stop_timed_out(self) -> None:
        """The cluster also reports timeouts, but it may be unreachable."""
        now = time.monotonic()
        for attempt in [attempt for attempt in self.attempts.values() if now > attempt.deadline]:
            self.stop(attempt, "timeout")

    def finish(self, outcome: Outcome) -> None:
        """Only the first outcome of an attempt counts."""
        attempt = self.attempts.pop(outcome.lease, None)
        if attempt is None:
            return
        if attempt.executor is None:
            self.waiting.remove(attempt)
            self._chunk_due = self._chunk_due if self.waiting else math.inf
        if outcome.kind == "release" and attempt.stop_reason == "timeout":
            outcome = Outcome.failed(attempt.lease, error := timeout_error(attempt.task))
            self.log_failure(FailedAttempt.of(attempt.task, error))
        self.outcome_counts[attempt.task["task_type"], outcome.kind] += 1
        self.reporter.add(outcome)
        if attempt.is_lost:
            self._wakeup.set()
        else:
            # The node will offer this slot to the waiting request.
            self._is_polling_without_capacity = False
        if attempt.lease in self._newest:
            self._newest.remove(attempt.lease)
            if not self._newest:
                self._wakeup.set()
        if self._is_drained:
            self._wake_request()

    def reconfigure(self, config: SessionConfig) -> None:
        """Applies the task types of reloaded code."""
        self.config = config
        self.link.set_headers(self._headers())

    def set_stuck_count(self, count: int) -> None:
        if count != self.stuck_count:
            self.stuck_count = count
            self.link.set_headers(self._headers())

    # Shutdown

    def drain(self) -> None:
        """Takes no more tasks. Those in a response that is in transit go to other workers, since the next request does not list them."""
        self.is_draining = True
        self.dispatch()
        self._wake_request()

    def _wake_request(self) -> None:
        self.link.abandon()
        self._wakeup.set()

    async def leave(self) -> None:
        """After `run` has ended: releases all attempts, tries each node once with the remaining outcomes, and deregisters the worker."""
        if self._chunk_timer:
            self._chunk_timer.cancel()
        if unfinished := sum(not attempt.is_lost for attempt in self.attempts.values()):
            log.warning("the worker stopped with unfinished tasks (%d), which will run elsewhere", unfinished)
        for lease in list(self.attempts):
            self.finish(Outcome.released(lease))
        try:
            tries = len(self.nodes.addresses)
            while tries and (batch := self.reporter.take_batch()):
                tries -= not await self.reporter.send(batch)
            with contextlib.suppress(Refused, Unavailable):
                await self.reporter.link.post("/api/leases", self._request_body(0, [], 0), 5, LeaseResponse.parse)
        finally:
            self.link.close()
            self.reporter.link.close()


async def close_sessions(running: dict[typing.Any, asyncio.Task[None]], timeout: float) -> None:
    """Cancels the `run` task of each session, and lets the session leave the cluster."""

    async def close(session: LeaseSession, task: asyncio.Task[None]) -> None:
        task.cancel()
        await asyncio.wait([task])
        await session.leave()

    if running:
        await asyncio.wait([asyncio.create_task(close(session, task)) for session, task in running.items()], timeout=timeout)


# apus/worker/startup.py

def sanitize_worker_name(text: str) -> str:
    return re.sub(r"[^a-z0-9._-]", "-", text.lower()).lstrip("._-")[:40] or "worker"


def scheduled_types(registry: Registry) -> list[str]:
    return sorted({definition.name for definition in registry.definitions.values() if definition.schedule})


def warn_of_undeclared_schedules(nodes: collections.abc.Sequence[str], task_types: list[str], token: str | None = None) -> None:
    """Runs in a thread, because a node may be slow to respond."""

    def check() -> None:
        with contextlib.suppress(Refused, Unavailable, LookupError, TypeError):
            schedules = Client(*nodes, timeout=5, token=token).call("GET", "/api/schedules")["schedules"]
            if missing := sorted(set(task_types) - {schedule["task"]["task_type"] for schedule in schedules}):
                log.warning("the schedule of %s is not declared to the cluster and will not fire: run `python -m apus declare`", ", ".join(missing))

    if task_types:
        threading.Thread(target=check, name="apus-schedules", daemon=True).start()


def describe_skipped_hooks(registry: Registry) -> str:
    """Names the application's `async` `around` hooks if there are plain functions, which they do not wrap."""
    hooks = [inspect.unwrap(hook) for is_async, hook in registry._around.all if is_async]
    names = [hook.__name__ for hook in hooks if not hook.__module__.startswith("apus.")]
    plain = sorted({definition.name for definition in registry.definitions.values() if not definition.is_async})
    if not names or not plain:
        return ""
    return f"the async hook {', '.join(names)} wraps only async functions, not {', '.join(plain):.200}; a hook without `async` wraps all"


# apus/worker/thread_sessions.py

#: How long a function may keep running after its attempt is over before it counts as stuck.
_STUCK_THREAD_SECONDS = 10


@contextlib.contextmanager
def _loop_hidden() -> collections.abc.Iterator[None]:
    """Wraps the calls in which the loop's thread blocks.

    Under gevent all threads are greenlets of one real thread, so a function that runs meanwhile would see this loop as its own. Django
    would then reject its queries, and `asyncio.run` would fail.
    """
    loop = asyncio.get_running_loop()
    asyncio._set_running_loop(None)
    try:
        yield
    finally:
        asyncio._set_running_loop(loop)


class ThreadSession(LeaseSession):
    waits_for_lost_attempts = False

    def __init__(self, config: SessionConfig, nodes: NodeList, runner: Runner, environment: JobEnvironment) -> None:
        super().__init__(config, nodes)
        self.runner = runner
        self.environment = environment
        self.loop = asyncio.get_running_loop()

    @property
    def capacity(self) -> int:
        return self.config.slots - len(self.attempts)

    def launch(self, attempts: list[Attempt]) -> int:
        group = attempts[:1] if self.config.chunk_seconds is None else attempts
        job = Job([{"lease": attempt.lease, "task": attempt.task} for attempt in group], self.environment)
        for attempt in group:
            attempt.executor = job
        with _loop_hidden():
            self.runner.start(job, self._complete_from_thread)
        return len(group)

    def interrupt(self, attempt: Attempt) -> None:
        job: Job = attempt.executor
        # An `async` function that takes a `Context` is expected to poll it, and is cancelled only once it is overdue.
        takes_context = job.definition.has_payload and len(job.definition.signature.parameters) > 1
        self.runner.stop(job, attempt.stop_reason, cancels=not takes_context)

    def _complete_from_thread(self, outcomes: list[Outcome]) -> None:
        # The loop is closed if the worker has stopped, and then it has released the lease.
        with contextlib.suppress(RuntimeError):
            self.loop.call_soon_threadsafe(self._complete, outcomes)

    def _complete(self, outcomes: list[Outcome]) -> None:
        was_lost = any(attempt.is_lost for outcome in outcomes if (attempt := self.attempts.get(outcome.lease)))
        for outcome in outcomes:
            self.finish(outcome)
        if was_lost:
            self.handle_new_capacity()

    def tick(self) -> None:
        """Finds the functions that keep running after their attempts."""
        self.stop_timed_out()
        limit, stuck = _STUCK_THREAD_SECONDS / TICK_SECONDS, 0
        by_job: dict[Job, list[Attempt]] = {}
        for attempt in self.attempts.values():
            by_job.setdefault(attempt.executor, []).append(attempt)
        for job, (first, *others) in by_job.items():
            if not all(attempt.is_lost for attempt in (first, *others)):
                continue
            first.overdue_ticks += 1
            if first.overdue_ticks == limit and self.runner.cancel(job):
                log.warning("%s is still running %d s after its attempt ended; cancelling it", job.name, _STUCK_THREAD_SECONDS)
            elif first.overdue_ticks == limit:
                log.error(
                    "%s is still running %d s after its attempt ended, and keeps its slot\n%s",
                    job.name,
                    _STUCK_THREAD_SECONDS,
                    self.runner.stack(job),
                )
            # A cancelled function has as long again to end.
            if first.overdue_ticks >= (limit if job.thread else 2 * limit):
                stuck += 1 + len(others)
        self.set_stuck_count(stuck)


class _DaemonExecutor(concurrent.futures.ThreadPoolExecutor):
    """Resolves host names. The default executor delays the exit, and stops working once the main thread has ended."""

    def submit(  # type: ignore[override]
        self,
        function: collections.abc.Callable[..., typing.Any],
        /,
        *arguments: typing.Any,
    ) -> concurrent.futures.Future[typing.Any]:
        future: concurrent.futures.Future[typing.Any] = concurrent.futures.Future()

        def run() -> None:
            if future.set_running_or_notify_cancel():
                try:
                    future.set_result(function(*arguments))
                except Exception as error:  # noqa: BLE001  The caller gets it.
                    future.set_exception(error)

        threading.Thread(target=run, name="apus-resolver", daemon=True).start()
        return future


class SessionThread(threading.Thread):
    """Runs the sessions until they are drained or `stop_at` has passed. No application code runs here, so none can delay a lease."""

    def __init__(
        self,
        configs: collections.abc.Callable[[], list[SessionConfig]],
        make_session: collections.abc.Callable[[SessionConfig], ThreadSession],
        registered: threading.Event,
    ) -> None:
        super().__init__(name="apus-leases", daemon=True)
        #: Called repeatedly, because a program may register functions while its worker runs.
        self.configs = configs
        self.make_session = make_session
        #: Set once the cluster knows the types of all sessions.
        self.registered = registered
        self.stop_at = math.inf
        #: The error that ended the thread. None after an orderly stop.
        self.error: BaseException | None = None
        self.has_unfinished_jobs = False
        self._wake: collections.abc.Callable[[], object] = lambda: None

    def stop(self, deadline: float) -> None:
        """From any thread, and from signal handlers."""
        self.stop_at = min(self.stop_at, deadline)
        with contextlib.suppress(RuntimeError):
            self._wake()

    def run(self) -> None:
        try:
            asyncio.run(self._serve())
        except BaseException as error:  # noqa: BLE001  `Worker.run` raises it.
            self.error = error

    async def _serve(self) -> None:
        loop, wakeup = asyncio.get_running_loop(), asyncio.Event()
        loop.set_default_executor(_DaemonExecutor())
        if "gevent" in sys.modules and (selector := getattr(loop, "_selector", None)):
            selector.select = _loop_hidden()(selector.select)
        self._wake = lambda: loop.call_soon_threadsafe(wakeup.set)
        running: dict[ThreadSession, asyncio.Task[None]] = {}
        self._apply_configs(running)
        try:
            while self._supervise(running):
                timer = loop.call_later(TICK_SECONDS if self.registered.is_set() else 0.01, wakeup.set)
                await wakeup.wait()
                wakeup.clear()
                timer.cancel()
                if self.stop_at == math.inf:
                    self._apply_configs(running)
        finally:
            for session in running:
                for attempt in list(session.attempts.values()):
                    self.has_unfinished_jobs = True
                    session.stop(attempt, "shutdown")
            await close_sessions(running, FINAL_REQUEST_SECONDS)

    def _apply_configs(self, running: dict[ThreadSession, asyncio.Task[None]]) -> None:
        by_name = {session.config.name: session for session in running}
        for config in self.configs():
            if not (session := by_name.get(config.name)):
                session = self.make_session(config)
                running[session] = asyncio.create_task(session.run())
                running[session].add_done_callback(lambda _: self._wake())
            elif session.config != config:
                session.reconfigure(config)

    def _supervise(self, running: dict[ThreadSession, asyncio.Task[None]]) -> bool:
        """Returns whether to go on. Raises the error of a session that has failed."""
        for session, task in running.items():
            if task.done():
                task.result()
            if self.stop_at < math.inf and not session.is_draining:
                session.drain()
            if self.registered.is_set():
                session.tick()
        if all(session.last_response_at > -math.inf for session in running):
            self.registered.set()
        if self.stop_at == math.inf and all(session.stuck_count >= session.config.slots for session in running):
            log.critical("every slot is held by a stuck handler: exiting, so that the worker can be restarted")
            self.error = SystemExit(EXIT_ALL_STUCK)
        return not self.error and time.monotonic() < self.stop_at and not all(task.done() for task in running.values())


# apus/worker/threaded.py

class Worker(Registry, ProcessLocal):
    """Runs task functions in threads, and `async` ones on one event loop. It cannot kill a function; `python -m apus worker` can.

    - `slots`: how many tasks run at once.
    - `name`: its name in the cluster, to which each process adds a unique suffix.
    - `lease_seconds`: how long this process may be silent before its tasks go to other workers. Functions may run longer.
    - `stop_seconds`: how long `stop` waits for running functions.
    - `app`: the name and version of the application, such as "shop 41".
    - `token`: the API token; the default is `APUS_TOKEN`.
    """

    def __init__(
        self,
        *nodes: str,
        slots: int = 4,
        name: str | None = None,
        queues: collections.abc.Sequence[str] = (),
        lease_seconds: float = 30,
        stop_seconds: float = 25,
        app: str = "",
        token: str | None = None,
    ) -> None:
        Registry.__init__(self)
        self.slots = slots
        self.name = name or ""
        self.queues = list(queues)
        self.lease_seconds = lease_seconds
        self.stop_seconds = stop_seconds
        self.app = app
        self._urls = nodes
        self._token = token
        self._generated_name = ""
        self._previous_handlers: dict[signal.Signals, typing.Any] = {}
        ProcessLocal.__init__(self)

    def _reset(self) -> None:
        # A child that a function forks must react to signals as it would without the worker.
        self._restore_signal_handlers()
        if self.name == self._generated_name:
            self.name = self._generated_name = f"{sanitize_worker_name(socket.gethostname())}-{os.getpid()}-{os.urandom(3).hex()}"
        self._suffix = os.urandom(4).hex()
        self._stop_at: float | None = None
        self._was_signalled = False
        self._sessions: SessionThread | None = None
        self._client: Client | None = None
        self._registered = threading.Event()

    def run(self, *, signals: bool = True) -> None:
        """Runs the worker until `stop` is called or, with `signals`, until SIGTERM or SIGINT. A second signal exits the process immediately.

        Raises `SystemExit` with code 75 once every slot is held by a function that keeps running after its attempt has ended.
        """
        self._run(signals, contextlib.nullcontext())

    @contextlib.contextmanager
    def running(self) -> collections.abc.Iterator[Worker]:
        """Runs the worker in a thread until the `with` block ends. The block starts once the cluster knows the worker's task types."""
        thread = threading.Thread(target=self.run, kwargs={"signals": False}, name="apus-worker")
        thread.start()
        try:
            while thread.is_alive() and not self._registered.wait(0.1):
                pass
            yield self
        finally:
            self.stop()
            thread.join()

    def stop(self) -> None:
        """Starts a graceful shutdown: `run` returns once the running tasks finish, or after `stop_seconds`.

        It is safe to call from any thread and from signal handlers.
        """
        if self._stop_at is None:
            # Timeouts above a few years overflow.
            self._stop_at = time.monotonic() + min(self.stop_seconds, 1e7)
        if self._sessions:
            self._sessions.stop(self._stop_at)

    def call(self, task_type: str, payload: typing.Any = None, **context: typing.Any) -> typing.Any:
        """Calls a task function without a cluster, for tests. The payload and the result pass through JSON, and exceptions propagate."""
        task = {
            "id": f"{uuid.uuid4()}",
            "task_type": task_type,
            "queue": "default",
            "attempt": 1,
            "token": "1.1.1",
            "timeout": 300,
            "metadata": {},
            "parents": [],
            "payload": json.loads(to_json(payload, "payload")),
        } | context
        if "results" in context:
            task["parents"] = [
                {"id": f"{uuid.uuid4()}", "status": "completed", "result": result, "result_bytes": len(to_json(result, "results"))}
                for result in context["results"]
            ]
        registry = self if task_type in self.handlers else default_registry
        if task_type not in registry.handlers:
            known = sorted(self.handlers.keys() | default_registry.handlers.keys())
            raise KeyError(f"no function is registered for the task type {task_type!r}; the registered types are {known}")
        definition = registry.definition(task_type)
        attempt = Context._from_lease(task, _client=self._client, _is_stopping=lambda: self._stop_at is not None)
        result = run_attempt(definition, task, attempt, _run_on_new_loop)
        result = _run_on_new_loop(result) if inspect.isawaitable(result) else result
        if definition.chunk:
            return [each if isinstance(each, BaseException) else current_codec().read(json.loads(to_json(each, "result"))) for each in result]
        return current_codec().read(json.loads(to_json(result, "result")))

    def _run(self, signals: bool, logging_setup: contextlib.AbstractContextManager[None]) -> None:
        if not self.handlers:
            others = ", ".join(sorted(default_registry.handlers))
            raise ValueError(
                f"this worker has no functions. Use apus.work(...) to run those decorated with @apus.task: {others}"
                if others
                else "no function is registered: decorate one with @apus.task, and import its module here"
            )
        if not 1 <= self.slots <= 1000:
            raise ValueError(f"slots must be between 1 and 1000, got {self.slots!r}")
        fork_guard.check()
        add_task_id_to_records()
        with contextlib.ExitStack() as stack:
            with logging_setup:
                stack.enter_context(self._lifespan.enter())
                stack.callback(self._restore_signal_handlers)
                runner = Runner(self._lifespan, replaces_blocked_loop=True)
                # The `async` lifespan hooks have the rest of `stop_seconds` to end.
                stack.callback(lambda: runner.close(max(EXIT_SECONDS / 4, (self._stop_at or 0) - time.monotonic())))
                if any(self.definition(name).is_async for name in self.handlers):
                    # If these hooks fail, the worker must not take tasks.
                    runner.loops.current()
            enable_library_logger()
            if signals and threading.current_thread() is threading.main_thread():
                self._previous_handlers = {number: signal.signal(number, self._handle_signal) for number in STOP_SIGNALS}
            self._serve(runner)

    def _serve(self, runner: Runner) -> None:
        self._client = Client(*self._urls, token=self._token)
        nodes, progress = NodeList(self._urls, self._token), ProgressSender(Transport(self._urls, self._token))
        environment = JobEnvironment(self, self._client, progress, lambda: self._stop_at is not None, self.app)
        log.info("worker %s serves %s", self._process_name(), ", ".join(sorted(self.handlers)))
        if skipped := describe_skipped_hooks(self):
            log.info("%s", skipped)
        warn_of_undeclared_schedules(self._urls, scheduled_types(self), self._token)
        sessions = self._sessions = SessionThread(
            self._session_configs, lambda each: ThreadSession(each, nodes, runner, environment), self._registered
        )
        if self._stop_at is not None:
            self.stop()
        sessions.start()
        try:
            self._wait_for(sessions)
        finally:
            # An exception in this thread, such as KeyboardInterrupt, also stops the sessions.
            sessions.stop(time.monotonic())
            progress.close()
            is_all_stuck = isinstance(sessions.error, SystemExit)
            if self._was_signalled or is_all_stuck and self._previous_handlers:
                deadline = max(time.monotonic(), self._stop_at or 0) + EXIT_SECONDS
                exit_by(deadline, EXIT_ALL_STUCK if is_all_stuck else 0, has_stuck_threads=sessions.has_unfinished_jobs)
        if sessions.error:
            raise sessions.error

    def _wait_for(self, sessions: SessionThread) -> None:
        has_logged = False
        # Short waits, because a signal that another thread receives does not wake this one.
        while sessions.is_alive() and time.monotonic() < sessions.stop_at + EXIT_SECONDS / 2:
            sessions.join(TICK_SECONDS)
            # A signal handler must not log.
            if self._was_signalled and not has_logged:
                has_logged = True
                log.info(DRAINING_MESSAGE, self.stop_seconds)

    def _process_name(self, reserved_bytes: int = 0) -> str:
        """Two processes with one name would take each other's leases, so shortening must keep the unique end."""
        suffix = self.name[-7:] if self.name == self._generated_name else f"-{self._suffix}"
        return self.name.removesuffix(suffix)[: MAX_NAME_BYTES - reserved_bytes - len(suffix)] + suffix

    def _session_configs(self) -> list[SessionConfig]:
        """One session for the functions that take single tasks, and one for each chunk function."""
        groups: dict[str | None, list[str]] = {}
        for task_type in sorted(self.handlers):
            definition = self.definition(task_type)
            groups.setdefault(definition.name if definition.chunk else None, []).append(task_type)
        configs = []
        for task_types in groups.values():
            definition = self.definition(task_types[0])
            suffix = f".{zlib.crc32(definition.name.encode()):08x}" if definition.chunk else ""
            configs.append(
                SessionConfig(
                    self._process_name(len(suffix)) + suffix,
                    task_types,
                    list(self.queues),
                    definition.chunk or self.slots,
                    self.lease_seconds,
                    self.app,
                    definition.within if definition.chunk else None,
                )
            )
        return configs

    def _handle_signal(self, number: int, _: types.FrameType | None) -> None:
        if self._was_signalled:
            if self._sessions and self._sessions.is_alive():
                self._sessions.stop(time.monotonic())
                self._sessions.join(FINAL_REQUEST_SECONDS)
            exit_now(128 + number)
        self._was_signalled = True
        self.stop()

    def _restore_signal_handlers(self) -> None:
        while self._previous_handlers:
            number, handler = self._previous_handlers.popitem()
            with contextlib.suppress(ValueError):
                signal.signal(number, handler or signal.SIG_DFL)


def _run_on_new_loop(pending: collections.abc.Awaitable[typing.Any]) -> typing.Any:
    async def wait() -> typing.Any:
        return await pending

    return asyncio.run(wait())


def default_worker(*nodes: str, **options: typing.Any) -> Worker:
    """A `Worker` for the functions and hooks of `apus.task`, `apus.around` and `apus.lifespan`, including those registered later."""
    worker = Worker(*nodes, **options)
    vars(worker).update({name: value for name, value in vars(default_registry).items() if name != "nodes"})
    return worker


def work(*nodes: str, **options: typing.Any) -> None:
    """Runs the functions registered with `apus.task` until SIGTERM or SIGINT. See `Worker` for the options.

    It logs to stderr unless the program has configured `logging`.
    """
    default_worker(*nodes, **options)._run(True, contextlib.nullcontext() if log.hasHandlers() else default_logging())


# apus/workflows.py

JSON = dict[str, typing.Any]

#: The limit on steps per request, and on ungrouped steps. The cluster adds one step to a workflow that is sent in parts.
_MAX_STEPS = 1000
_MAX_GROUPED_STEPS = 100_000
_MAX_GROUPS = 32
_MAX_PARENTS = 100
#: Nodes accept 4 MiB, but count a step as larger than its JSON.
_PART_BYTES = 3 << 20
_GROUP = "group"
#: A workflow has one key for all its steps.
_SINGLE_TASK_OPTIONS = ("idempotency_key", "idempotency_window")
_FOLLOW_UPS = ("on_success", "on_failure", "always")
_WORKFLOW_OPTIONS = (*_FOLLOW_UPS, *_SINGLE_TASK_OPTIONS, "on_task_failure", "callback_url", "submit_timeout")

_UndoneResult = typing.TypeVar("_UndoneResult", contravariant=True)


class _UndoWithResult(typing.Protocol[_UndoneResult]):
    def call(self, result: _UndoneResult, /) -> Call[typing.Any]: ...


class _UndoWithoutResult(typing.Protocol):
    def call(self) -> Call[typing.Any]: ...


#: What can undo a step whose result has type `R`.
_Undo: typing.TypeAlias = "_UndoWithResult[R] | _UndoWithoutResult | Call[typing.Any] | Workflow | str | JSON | None"


@dataclasses.dataclass(frozen=True)
class _Signal(Placeholder):
    name: str


@dataclasses.dataclass(eq=False, repr=False)
class Step(Placeholder, typing.Generic[R]):
    """A task of a workflow. As an argument of a later call it stands for its result."""

    ref: str
    _workflow: Workflow
    _number: int
    #: The step as it is sent, except for its ref and its dependencies.
    _body: JSON
    _definition: Definition | None
    #: The arguments that are steps or signals, by parameter name.
    _step_arguments: dict[str, typing.Any]
    #: Steps, signals, and the ids of other tasks.
    _parents: list[typing.Any]
    #: The parameter that receives the results of the group that this step waits for.
    _group_parameter: str | None = None
    #: The value of `apus:results`. It is set once the steps are divided into parts.
    _result_sources: JSON = dataclasses.field(default_factory=dict)

    @property
    def result(self) -> R:
        """The step itself, typed as its result, so that mypy can check it as an argument."""
        return typing.cast(R, self)

    def __repr__(self) -> str:
        return f"<step {self.ref}>"

    @property
    def _may_be_grouped(self) -> bool:
        return not self._body.keys() & {"group", "after_group", "compensate"}

    def _to_json(self, part: collections.abc.Container[Step[typing.Any]]) -> JSON:
        """Nodes order the parents of a task like this: steps of the same request, other tasks, signals."""
        parents = sorted(self._parents, key=lambda parent: (isinstance(parent, _Signal), parent not in part))
        self._result_sources = {
            name: _GROUP
            if name == self._group_parameter
            else [parents.index(each) for each in value]
            if isinstance(value, list)
            else parents.index(value)
            for name, value in self._step_arguments.items()
        }
        body: JSON = {"ref": self.ref} | self._body
        if parents:
            body["depends_on"] = [
                {"signal": parent.name} if isinstance(parent, _Signal) else parent.ref if isinstance(parent, Step) else parent for parent in parents
            ]
        if self._result_sources:
            body["payload"] = body["payload"] | {RESULTS_MEMBER: self._result_sources}
        return body

    def _replacement(self, call: typing.Any) -> typing.Any:
        """Prepares the call that replaces this step in a retry. It can use only the step arguments of the original call."""
        if not isinstance(call, Call) or not call.promised:
            return call
        if not _copy_lists(call.promised).items() <= self._step_arguments.items():
            raise ValueError(f"{self.ref}: when a step is retried, any steps passed as arguments must be the same as in the original call")
        sources = {name: self._result_sources[name] for name in call.promised}
        return dataclasses.replace(call, payload=call.payload | {RESULTS_MEMBER: sources}, promised={})


def _copy_lists(arguments: dict[str, typing.Any]) -> dict[str, typing.Any]:
    """Copies the lists of steps, because the caller may append to them later."""
    return {name: value if isinstance(value, Placeholder) else list(value) for name, value in arguments.items()}


class Workflow:
    """A graph of steps that depend on each other:

        order = apus.Workflow("order", on_failure=alert.call(7))
        paid = order.add(charge.call(7), undo=refund)
        boxes = [order.add(pack.call(item)) for item in items]
        order.add(ship.call(paid, boxes))
        order.submit().wait()

    `options` are fields of `POST /api/workflows`. `on_success`, `on_failure` and `always` take calls. `submit_timeout` bounds
    all requests of `submit` together. Without it, each request has the shortest `submit_timeout` of the calls, or the client's timeout.
    """

    def __init__(self, name: str | None = None, **options: typing.Any) -> None:
        self._types: set[str] = set()
        check_option_names(options, _WORKFLOW_OPTIONS, "apus.Workflow")
        self._submit_timeout = shortest_submit_timeout(options.pop("submit_timeout", None))
        self._call_timeouts: set[Duration | None] = set()
        self._options = ({"name": name} if name else {}) | {
            member: self._follow_up(value) if member in _FOLLOW_UPS else option_to_json(value)
            for member, value in options.items()
            if value is not None
        }
        self._steps: dict[str, Step[typing.Any]] = {}
        #: The members of each group that a step waits for, by group name.
        self._awaited_groups: dict[str, list[Step[typing.Any]]] = {}
        #: The encoded requests, kept from the first `submit` so that every retry has the same bytes.
        self._parts: list[JSON] = []

    # Building

    @typing.overload
    def add(self, task: Call[R], /, *, undo: _Undo[R] = None, **options: typing.Any) -> Step[R]: ...
    @typing.overload
    def add(
        self,
        task: Workflow | str,
        payload: typing.Any = None,
        /,
        *,
        undo: _Undo[typing.Any] = None,
        **options: typing.Any,
    ) -> Step[typing.Any]: ...

    def add(self, task: typing.Any, payload: typing.Any = None, /, **options: typing.Any) -> Step[typing.Any]:
        """Adds a step: a call, another workflow, or a type and a payload. `options` are the fields of a step, and:

        - `after`: a step, signal or task to wait for in addition to the arguments, or a list of them.
        - `undo`: the compensation if the workflow fails: a call, or a function whose first parameter receives the step's result.

        A list of steps that exceeds the limit on dependencies becomes a group.
        """
        if self._parts:
            raise RuntimeError("cannot add a step to a workflow that was already submitted")
        if "depends_on" in options:
            raise TypeError("use `after` instead of `depends_on` for the dependencies of a step")
        body, number = self._task(task, payload), len(self._steps)
        ref = options.pop("ref", None) or f"{body['task_type'].encode()[:50].decode(errors='ignore')}#{number}"
        if ref in self._steps:
            raise ValueError(f"two steps have the ref {ref!r}")
        if undo := options.pop("undo", None):
            body["compensate"] = self._follow_up(undo)
        self._call_timeouts.add(shortest_submit_timeout(options.get("submit_timeout")))
        after = options.pop("after", ())
        call = task if isinstance(task, Call) else None
        step: Step[typing.Any] = Step(
            ref, self, number, body | options_to_json(options), call.definition if call else None, _copy_lists(call.promised) if call else {}, []
        )
        self._set_parents(step, [after] if isinstance(after, Placeholder) else as_list(after))
        self._steps[ref] = step
        return step

    def approval(self, ref: str, **options: typing.Any) -> Step[typing.Any]:
        """Adds a step that waits for `client.complete` or `client.fail`. `expires_in` counts from when its dependencies have ended."""
        return self.add("apus.wait", options.pop("payload", None), ref=ref, **options)

    @staticmethod
    def signal(name: str) -> typing.Any:
        """Returns a placeholder for the value of a signal, to use as an argument of a step or in `after`."""
        return _Signal(name)

    def _task(self, task: typing.Any, payload: typing.Any = None) -> JSON:
        if isinstance(task, Workflow):
            self._types |= task._types
            self._call_timeouts |= task._call_timeouts
            return {"task_type": "apus.workflow", "payload": task.body}
        if isinstance(task, str):
            return {"task_type": task, "payload": payload}
        if not isinstance(task, Call):
            raise TypeError(f"a step must be a call such as add.call(1), a workflow, or the name of a type, got {task!r:.80}")
        self._types.add(task.definition.name)
        self._call_timeouts.add(task.submit_timeout)
        options = {name: value for name, value in task.options.items() if name not in _SINGLE_TASK_OPTIONS}
        return {"task_type": task.definition.name, "payload": task.payload} | options

    def _follow_up(self, task: typing.Any) -> JSON:
        """The body of a compensation, or of a task that runs when the workflow ends."""
        if isinstance(task, dict):
            return task
        if isinstance(task, Call) and task.promised:
            raise TypeError(f"{task.definition.name}: cannot take steps as arguments here: call apus.current.results() in the task instead")
        if isinstance(task, (Call, Workflow, str)) or not hasattr(task, "call"):
            return self._task(task)
        call = task.call(_Signal("")) if task.definition.parameters and not task.definition.has_payload else task.call()
        # The step that it undoes is its only parent.
        return self._task(call) | ({"payload": {RESULTS_MEMBER: dict.fromkeys(call.promised, 0)}} if call.promised else {})

    def _set_parents(self, step: Step[typing.Any], after: list[typing.Any]) -> None:
        lists: dict[str | None, list[typing.Any]] = {
            name: value if isinstance(value, list) else [value] for name, value in step._step_arguments.items()
        }
        lists[None] = option_to_json(after)

        def parents() -> list[typing.Any]:
            return list(dict.fromkeys(parent for each in lists.values() for parent in each))

        if foreign := next((parent for parent in parents() if isinstance(parent, Step) and parent._workflow is not self), None):
            raise ValueError(f"{step.ref}: waits for {foreign.ref}, which is a step of another workflow")
        if "after_group" not in step._body and (len(parents()) > _MAX_PARENTS or "wait_at_most" in step._body):
            longest = max(lists, key=lambda name: (name is None or isinstance(step._step_arguments[name], list)) * len(lists[name]))
            step._group_parameter, step._body["after_group"] = longest, self._group(lists.pop(longest), step.ref)
        step._parents = parents()
        if len(step._parents) > _MAX_PARENTS:
            raise ValueError(
                f"{step.ref}: waits for {len(step._parents)} tasks, but the limit is {_MAX_PARENTS} individual tasks plus one list of steps"
            )

    def _group(self, steps: list[typing.Any], ref: str) -> str:
        """Puts the steps into a group, and returns its name."""
        if known := next((name for name, members in self._awaited_groups.items() if members == steps), None):
            return known
        if not steps or not all(isinstance(step, Step) for step in steps) or any(a._number >= b._number for a, b in zip(steps, steps[1:])):
            raise ValueError(f"{ref}: a group to wait for must be a non-empty list of steps, in the order in which they were added")
        name: str = steps[0]._body.get("group", ref)
        if ineligible := next((step for step in steps if not step._may_be_grouped and step._body.get("group") != name), None):
            raise ValueError(f"{ref}: {ineligible.ref} cannot join the awaited group, as it has `undo`, is in another group, or waits for one")
        if name in self._awaited_groups:
            raise ValueError(f"{ref}: waits for some steps of the group {name!r}, but must wait for all of them")
        for step in steps:
            step._body["group"] = name
        self._awaited_groups[name] = steps
        return name

    # Sending

    @property
    def body(self) -> JSON:
        """The workflow as the payload of a task of type `apus.workflow`, for a schedule or a subscription."""
        first, *rest = self._requests()
        if rest:
            raise ValueError(f"a workflow that is the payload of a task must fit in one request: at most {_MAX_STEPS} steps")
        return first

    def _requests(self) -> list[JSON]:
        steps = list(self._steps.values())
        if sum("group" not in step._body for step in steps) >= _MAX_STEPS < len(steps):
            for step in steps:
                if step._may_be_grouped:
                    step._body["group"] = "(others)"
        self._check_limits(collections.Counter(step._body.get("group") for step in steps))
        parts: list[list[Step[typing.Any]]] = [[]]
        size = 0
        for step in steps:
            # A codec may make a payload a third larger.
            cost = 2 * len(to_json(step._body, step.ref)) + 80 * len(step._parents) + 512
            if len(parts[-1]) == _MAX_STEPS - (len(parts) == 1) and len(steps) > _MAX_STEPS or parts[-1] and size + cost > _PART_BYTES:
                parts.append([])
                size = 0
            parts[-1].append(step)
            size += cost
        requests: list[JSON] = [{"tasks": [step._to_json(members) for step in part]} for part, members in zip(parts, map(set, parts))]
        if len(requests) > 1:
            requests[0]["more"] = requests[-1]["last"] = True
        return [self._options | requests[0], *requests[1:]]

    def _check_limits(self, sizes: collections.Counter[str | None]) -> None:
        """Checks limits that a node would enforce only at a later part, after the first steps have run."""
        ungrouped = sizes.pop(None, 0)
        if ungrouped + (len(self._steps) > _MAX_STEPS) > _MAX_STEPS:
            raise ValueError(
                f"{ungrouped} steps have `undo` or wait for a group, but a workflow that is sent in several requests is limited to "
                f"{_MAX_STEPS - 1} such steps"
            )
        if sizes.total() > _MAX_GROUPED_STEPS or len(sizes) > _MAX_GROUPS:
            raise ValueError(
                f"a workflow is limited to {_MAX_GROUPED_STEPS} steps in {_MAX_GROUPS} groups, but this one has {sizes.total()} steps in "
                f"{len(sizes)} groups"
            )
        if name := next((name for name, members in self._awaited_groups.items() if len(members) != sizes[name]), None):
            raise ValueError(f"a step waits for some steps of the group {name!r}, but must wait for all of them")

    def submit(self) -> WorkflowHandle:
        """Submits the workflow to the nodes in `APUS_URL`, in parts if it is large. The first steps may run before the last part arrives.

        If this is interrupted, call it again: no step is added twice. Another process can do so with the same `idempotency_key`.
        """
        return typing.cast(WorkflowHandle, default_client().submit_workflow(self))

    async def asubmit(self) -> WorkflowHandle:
        return await self._send(default_client(AsyncClient))

    async def _send(self, client: Operations) -> WorkflowHandle:
        total = self._total_budget()
        if not self._parts:
            first, *rest = self._requests()
            self._parts = [current_codec().write_tasks(part) for part in ({"idempotency_key": f"{uuid.uuid4()}"} | first, *rest)]
        with submission_headers(self._types, are_declared=bool(self._types)) as headers:
            response = await client._request(
                "POST",
                "/api/workflows",
                self._parts[0],
                timeout=(total or self._part_budget(client)).remaining(),
                is_idempotent=True,
                headers=headers,
                required={"id": str, "tasks": list},
            )
            handle = WorkflowHandle(response["id"], _workflow=self, _ids={task["ref"]: task["id"] for task in response["tasks"]})
            await handle._send_rest(client, headers, total)
        return handle

    def _total_budget(self) -> TimeBudget | None:
        return TimeBudget(self._submit_timeout) if self._submit_timeout else None

    def _part_budget(self, client: Operations) -> TimeBudget:
        return TimeBudget(shortest_submit_timeout(*self._call_timeouts) or client.timeout)


@dataclasses.dataclass(frozen=True)
class WorkflowHandle(TaskHandle[None]):
    """A submitted workflow. `handle[step]` and `handle[ref]` return the handle of a step's task."""

    _workflow: Workflow = dataclasses.field(default_factory=Workflow, compare=False, repr=False)
    _ids: dict[str, str] = dataclasses.field(default_factory=dict, compare=False, repr=False)

    @typing.overload
    def __getitem__(self, step: Step[R]) -> TaskHandle[R]: ...
    @typing.overload
    def __getitem__(self, step: str) -> TaskHandle[typing.Any]: ...

    def __getitem__(self, step: typing.Any) -> TaskHandle[typing.Any]:
        ref = getattr(step, "ref", step)
        if ref not in self._ids:
            self._ids.update({task["ref"]: task["id"] for task in self.state()["tasks"] if task["role"] == "step"})
        known = self._workflow._steps.get(ref)
        return TaskHandle(self._ids[ref], known._definition if known else None)

    def state(self) -> JSON:
        """The response to `GET /api/workflows/ID`."""
        return typing.cast(JSON, run_blocking(default_client()._operations._request("GET", f"/api/workflows/{self.id}", is_idempotent=True)))

    def status(self) -> str:
        return str(self.state()["status"])

    def wait(self, timeout: float | None = 60) -> str:
        """Waits until the workflow finishes or pauses, and returns its status. Raises `TimeoutError` after `timeout` seconds."""
        if self._workflow._steps and self._workflow._options.get("on_task_failure") != "pause":
            return super().wait(timeout)
        deadline = time.monotonic() + (float("inf") if timeout is None else timeout)
        client: Operations = default_client()._operations
        # A pause does not end a long poll, so the polls are short.
        while (status := run_blocking(client._poll(self.id, 0.5, deadline))["status"]) not in FINAL_STATUSES:
            if (status := run_blocking(client._get_before(deadline, f"/api/workflows/{self.id}"))["status"]) == "paused":
                break
            if time.monotonic() >= deadline:
                raise TimeoutError(f"workflow {self.id} is still {status} after {timeout:g} s")
        return str(status)

    def cancel(self) -> None:
        """Cancels the steps that have not started, and compensates the completed steps. Running steps continue."""
        default_client().call("DELETE", f"/api/workflows/{self.id}")

    def retry(self, payloads: collections.abc.Mapping[typing.Any, typing.Any] | None = None, /, **more: typing.Any) -> None:
        """Like `Client.retry`, but keys may be steps: `order.retry({paid: charge.call(8)})`. It also sends any parts that are missing."""
        given = {getattr(step, "ref", step): payload for step, payload in {**(payloads or {}), **more}.items()}
        steps, client = self._workflow._steps, default_client()
        client.retry(self.id, {ref: steps[ref]._replacement(payload) if ref in steps else payload for ref, payload in given.items()})
        if self._workflow._parts and not self._ids.keys() >= steps.keys():
            run_blocking(self._send_rest(client._operations, {}, self._workflow._total_budget()))

    async def _send_rest(self, client: Operations, headers: dict[str, str], total: TimeBudget | None) -> None:
        path = f"/api/workflows/{self.id}"
        for part in self._workflow._parts[1:]:
            budget = total or self._workflow._part_budget(client)
            pauses = backoff_delays(budget.deadline)
            while True:
                try:
                    response = await client._request(
                        "POST", f"{path}/tasks", part, timeout=budget.remaining(), is_idempotent=True, headers=headers, required={"tasks": list}
                    )
                    break
                except Refused as error:
                    if error.status != 409 or f"{error.problem.get('type')}".endswith("#older-member"):
                        raise Refused(error.status, error.problem | {"detail": f"a part of workflow {self.id}: {error}", "errors": []}) from None
                    # Either the workflow has failed or ended, or an earlier try of this part is still being processed.
                    if (await client._request("GET", path, timeout=budget.remaining(), is_idempotent=True))["status"] not in ("running", "paused"):
                        return
                    if (pause := next(pauses, None)) is None:
                        raise
                await client._sleep(pause)
            self._ids.update({task["ref"]: task["id"] for task in response["tasks"]})


async def retry_with_payloads(client: Operations, id: str, payloads: JSON) -> None:
    task = await client.task(id)
    id = task["id"]

    def encoded(task_type: str | None, payload: typing.Any, ref: str) -> JSON:
        if isinstance(payload, Call):
            if task_type not in (None, payload.definition.name, *payload.definition.former):
                raise TypeError(f"step {ref} has task type {task_type!r}, but the new payload is a call to {payload.definition.name}")
            task_type, payload = payload.definition.name, payload.body["payload"]
        if task_type is None and type(current_codec()) is not PlainCodec:
            raise ValueError(f"the codec needs the task type of step {ref!r}, which is unknown: pass a .call() object, or retry the step by its ID")
        return {"payload": current_codec().write(task_type or "", payload, "payload")}

    if task["workflow"] != task["id"]:
        if payloads.keys() - {"payload"}:
            raise TypeError(f"{id} is not a workflow: pass its new payload as payload=")
        await client._request("POST", f"/api/tasks/{id}/retry", encoded(task["task_type"], payloads["payload"], id) if payloads else None)
        return
    listed = (await client._request("GET", f"/api/workflows/{id}"))["tasks"] if payloads else []
    types = {step["ref"]: step["task_type"] for step in listed if step["role"] == "step"}
    steps = {ref: encoded(types.get(ref), payload, ref) for ref, payload in payloads.items()}
    await client._request("POST", f"/api/workflows/{id}/retry", {"tasks": steps})


def fill_in_results(payload: JSON, context: Context) -> JSON:
    """Adds the results of other steps to a step's arguments. A list contains only the results of completed steps."""

    def value(source: typing.Any) -> typing.Any:
        if isinstance(source, int):
            return context._result(context.parents[source])
        parents = list(context._paged()) if source == _GROUP else [context.parents[each] for each in source]
        numbers = [parent.get("ref", "").rpartition("#")[2] for parent in parents]
        if all(number.isdecimal() for number in numbers):
            # Nodes sort by id, which is not the order of the steps if the parts reached nodes whose clocks differ.
            parents = [parents[index] for index in sorted(range(len(parents)), key=lambda index: int(numbers[index]))]
        return [context._result(parent) for parent in parents if parent["status"] == "completed"]

    arguments = dict(payload)
    sources = arguments.pop(RESULTS_MEMBER)
    try:
        return arguments | {name: value(source) for name, source in sources.items()}
    except (AttributeError, IndexError, TypeError):
        raise permanent_failure(f"{RESULTS_MEMBER} does not match the task's {len(context.parents)} dependencies: {sources!a:.80}") from None


# apus/gathering.py

#: The fields that a resubmitted item inherits from the merged task.
_INHERITED_FIELDS = ("queue", "priority", "max_retries", "retry", "timeout", "delivery", "result_ttl", "metadata", "fairness_key")


def join_payloads(task_type: str, parameter: str, payloads: list[typing.Any]) -> dict[str, typing.Any]:
    """Returns the payload of one call, with the lists of all submissions concatenated."""
    items: list[typing.Any] = []
    for payload in payloads:
        if not isinstance(payload, dict):
            raise permanent_failure(f"each merged payload must be an object with the list {parameter!r}, got {payload!a:.80}")
        submitted = payload_arguments(task_type, payload, [parameter], [parameter])[parameter]
        if not isinstance(submitted, list):
            raise incompatible_payload(f"{task_type}({parameter}): must be list, got {submitted!a:.80}")
        items += submitted
    return {parameter: items}


def resubmit_items(context: Context, items: list[typing.Any]) -> None:
    """Implements `Context.again`: submits each item as a task of its own."""
    if "batch" not in context._known:
        if not context.id:
            raise Failure(f"{len(items)} items cannot be resubmitted, because the function is not running as a single task", type="item_failed")
        raise TypeError("again() requires a function whose payload, or only parameter, is a list")
    parameter, serialized, received = context._known["batch"]
    positions = _item_positions(items, received)
    if not positions:
        return
    client = context._client
    if len(received) == 1 or not client:
        raise Failure("the attempt failed because the function called again() to retry the task's item", type="item_failed")
    task = client.task(context.id)
    options = {field: task[field] for field in _INHERITED_FIELDS if task[field] is not None}
    for position in positions:
        payload = {parameter: [serialized[position]]} if parameter else [serialized[position]]
        try:
            # The key keeps a retried attempt from submitting the item twice.
            client.submit(context.task_type, payload, idempotency_key=f"again/{context.id}/{position}", **options)
        except Refused as error:
            # A conflict means that an earlier attempt submitted the item, with another trace context or encoding.
            if not f"{error.problem.get('type')}".endswith(KEY_CONFLICT):
                raise


def _item_positions(items: list[typing.Any], received: list[typing.Any]) -> list[int]:
    """The index of each item in the received list. One object can be at several indexes, because Python interns small values."""
    unused: dict[int, collections.deque[int]] = collections.defaultdict(collections.deque)
    for position, item in enumerate(received):
        unused[id(item)].append(position)
    positions = []
    for item in items:
        candidates = unused.get(id(item)) or next((unused[id(other)] for other in received if unused[id(other)] and other == item), None)
        if not candidates:
            raise ValueError("again() accepts only items from the list that the function received, and at most as many times as they occur in it")
        positions.append(candidates.popleft())
    return positions


# apus/__init__.py

if typing.TYPE_CHECKING:
    from apus.relay import Relay as Relay  # type: ignore[import-not-found, unused-ignore]

# Later names are left out, so that they do not replace a program's own names in `from apus import *`.
__all__ = [
    "Call",
    "Client",
    "Context",
    "Failure",
    "Later",
    "Refused",
    "Stopped",
    "Task",
    "TaskFailed",
    "TaskHandle",
    "Unavailable",
    "Undecodable",
    "Worker",
    "around",
    "current",
    "lifespan",
    "submit_many",
    "task",
    "work",
]

# Tracebacks and pickles name these classes as `apus.NAME`, whichever module defines them.
for _public in (Call, Failure, Later, Refused, Stopped, TaskFailed, TaskHandle, Unavailable, Undecodable):
    _public.__module__ = __name__


def __getattr__(name: str) -> typing.Any:
    """Imports the relay on first use, because few programs run one."""
    if name != "Relay":
        raise AttributeError(f"module 'apus' has no attribute {name!r}")
    try:
        return importlib.import_module("apus.relay").Relay
    except ModuleNotFoundError as error:
        if error.name not in ("apus", "apus.relay"):
            raise
        raise ImportError("apus.Relay is not included in the single-file apus.py; install the apus package") from None


if __name__ == "__main__":
    sys.exit(importlib.import_module("apus.__main__").main())
