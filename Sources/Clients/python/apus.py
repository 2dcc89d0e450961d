"""Workers and clients of an Apus cluster. Needs nothing but Python 3.10 and its standard library.

A worker runs functions for tasks, whichever node has them:

    # shop.py
    import apus

    @apus.task(timeout=60)
    def resize(photo: str, width: int = 640) -> int:
        return width // 2

    if __name__ == "__main__":
        apus.work("http://127.0.0.1:8000", "http://127.0.0.1:8001", slots=4)

Another program submits them, to the nodes that the environment variable APUS_URL names:

    import shop

    print(shop.resize.submit("a.png", width=100).result())

`Client` is for tasks of any type, and for all else that nodes can do.
"""

from __future__ import annotations

import asyncio
import atexit
import base64
import collections.abc
import concurrent.futures
import contextlib
import contextvars
import dataclasses
import datetime
import decimal
import difflib
import enum
import functools
import importlib
import inspect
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
import threading
import time
import traceback
import types
import typing
import urllib.parse
import uuid
import weakref

if "__path__" not in globals():
    #: Of the modules in the folder `apus` beside this file, if it is there. A package has it by itself.
    __path__ = [os.path.join(os.path.dirname(os.path.abspath(__file__)), "apus")]

if __name__ == "__main__":
    # As a program it imports itself by its name, so that there is one registry of functions.
    sys.exit(importlib.import_module("apus")._beside("__main__", "main")())

__all__ = [
    "Call", "Client", "Context", "Failure", "Later", "Refused", "Stopped", "Task", "TaskFailed", "TaskHandle", "Unavailable",
    "Undecodable", "Worker", "around", "current", "lifespan", "submit_many", "task", "work",
]
__version__ = "1.3.0"

if typing.TYPE_CHECKING:
    # Where the folder is missing these are anything. `Unpack` is in `typing` in later versions of Python.
    from apus.codec import use_codec as use_codec  # type: ignore[import-not-found, unused-ignore]
    from apus.loops import resume as resume  # type: ignore[import-not-found, unused-ignore]
    from apus.outbox import create_outbox as create_outbox  # type: ignore[import-not-found, unused-ignore]
    from apus.policy import Queue as Queue  # type: ignore[import-not-found, unused-ignore]
    from apus.policy import cron as cron
    from apus.policy import every as every
    from apus.policy import exponential as exponential
    from apus.relay import Relay as Relay  # type: ignore[import-not-found, unused-ignore]
    from apus.streams import AsyncClient as AsyncClient  # type: ignore[import-not-found, unused-ignore]
    from apus.workflows import Step as Step  # type: ignore[import-not-found, unused-ignore]
    from apus.workflows import Workflow as Workflow
    from apus.workflows import WorkflowHandle as WorkflowHandle
    from typing_extensions import Unpack


def _beside(module: str, name: str) -> typing.Any:
    """What lies in the folder `apus`, and is loaded when it is first used."""
    try:
        return getattr(importlib.import_module(f"apus.{module}"), name)
    except ModuleNotFoundError as error:
        if error.name != f"apus.{module}":
            raise
        raise ImportError(f"apus.{name} needs the folder `apus` that lies beside apus.py") from None


_MODULES = {
    "AsyncClient": "streams", "_AsyncNodes": "streams", "resume": "loops", "Queue": "policy", "cron": "policy", "every": "policy",
    "exponential": "policy", "use_codec": "codec", "create_outbox": "outbox", "Relay": "relay", "Workflow": "workflows",
    "Step": "workflows", "WorkflowHandle": "workflows"}


def __getattr__(name: str) -> typing.Any:
    if module := _MODULES.get(name):
        return _beside(module, name)
    raise AttributeError(f"module 'apus' has no attribute {name!r}")


log = logging.getLogger("apus")
Handler = collections.abc.Callable[..., typing.Any]
H = typing.TypeVar("H", bound=Handler)
A = typing.TypeVar("A")

# What a node takes, and how long things may last, in seconds.

#: A request has room for so much, and for what stands around it.
_RESULT_BYTES = (16 << 20) - 1024
_CHECKPOINT_BYTES = 4 << 10
_SIGNAL_BYTES = 200
_AWAITED = 100
_LONGEST_WAIT = 31_536_000
_FILE_BYTES = 12_000_000
#: For how long a file may be on its way, beyond the time of any request.
_FILE_PATIENCE = 60
#: Of the name of a worker, and of the type of a failure.
_NAME_BYTES = 63
#: Nodes keep 4096 bytes of a message, and earlier versions its end, where the cause is not.
_MESSAGE_BYTES = 4095
_LONGEST_REST = 86_400
_JSON_DEPTH = 128
#: One request brings less than a node reads, so that one large result does not hold up the others.
_OUTCOMES_AT_ONCE = 100
_BYTES_AT_ONCE = 4 << 20
#: For how long a key is kept that this library has made. It serves to repeat a request, and nodes have room for a million.
_KEY_WINDOW = 600
_LONGEST_KEY_WINDOW = 31_536_000
_ENDS = ("completed", "failed", "cancelled", "expired")
#: How often a worker looks at its handlers. What is to take long is counted in these: a process that stood still is no reason to complain.
_LOOK = 0.25
#: How long a handler may hold up the loop that all `async` ones share.
_LOOP_PATIENCE = 1
#: How long a handler may go on after its attempt is over.
_HANDLER_PATIENCE = 10
#: From the end of `stop_seconds` to the end of the process: for what is still to be told, and for what is to be done at exit.
_LAST_SECONDS = 2
#: Types of tasks that nodes run themselves, so that a worker may never get them. `exec` is of nodes with programs.
_OF_NODES = frozenset({"data", "echo", "email", "exec", "fail", "for_each", "gather", "http", "image", "noop", "process", "send_email", "sleep"})
#: The member of a payload that has arguments which are as their defaults.
_DEFAULTS = "apus:defaults"
#: The member of a step's payload that says which arguments are results of other steps.
_RESULTS = "apus:results"
#: The only member of a value that a codec has encoded.
_ENCODED = "apus:encoded"
#: The end of the type of a problem.
_KEY_CONFLICT = "#key-conflict"
_LAST_TASKS = "the worker takes no more tasks, and ends within %g s; again to end at once"
#: For how long a program that is to end at once tells a node of it.
_LAST_WORD = 0.5
#: The exit code of a worker whose slots all hang: start it again (EX_TEMPFAIL).
_ALL_HANG = 75


class Failure(Exception):
    """Raised by a handler: says whether trying again may help, and when. Any other exception is tried again.

    `retry_after`: seconds, or a `timedelta`; a day at most.
    """

    type: str = "failure"
    retryable: bool = True
    retry_after: float | datetime.timedelta | None = None

    def __init__(
        self, message: str, *, type: str = "failure", retryable: bool = True, retry_after: float | datetime.timedelta | None = None,
    ) -> None:
        super().__init__(message)
        self.type = type
        self.retryable = retryable
        self.retry_after = retry_after


class Undecodable(Failure):
    """A value is encoded, and this process cannot decode it. An attempt is tried again: another worker may have the codec."""

    def __init__(self, message: str) -> None:
        super().__init__(message, type="undecodable")


class Stopped(Exception):
    """Nobody waits for the attempt any more: raised by `Context.check`."""


class Later(BaseException):
    """Raised by a handler: "not yet". Its slot is free, no retry is used, and the function begins anew after `seconds`.

    With `signal` or `task` it begins when these have come, and after `seconds` at the latest; see `Context.wait`. It is no `Exception`, so
    `except Exception` lets it pass.
    """

    def __init__(
        self, seconds: _Duration | None = None, *, signal: str | collections.abc.Sequence[str] = (),
        task: _Id | collections.abc.Sequence[_Id] = (), any: bool = False,
    ) -> None:
        signals, tasks = _several(signal), _option(_several(task))
        if seconds is None and not signals and not tasks:
            raise TypeError("apus.Later needs seconds, a signal or a task, as in apus.Later(300)")
        #: As nodes get it.
        self._wait: dict[str, typing.Any] = {"signals": signals, "tasks": tasks, "any": any}
        if seconds is not None:
            # A moment that is past means: at once.
            self._wait["seconds"] = max(0, _option(seconds))
        _json(self._wait, "apus.Later")
        # A node would refuse these when the function has ended, and nobody would see the line.
        if self._wait.get("seconds", 0) > _LONGEST_WAIT or len(signals) + len(tasks) > _AWAITED:
            raise ValueError(f"an attempt may wait for a year, and for {_AWAITED} signals and tasks")
        for name in signals:
            if not isinstance(name, str) or not 1 <= len(name.encode()) <= _SIGNAL_BYTES or re.search(r"[\0-\x1f\x7f]", name):
                raise ValueError(f"the name of a signal has 1 to {_SIGNAL_BYTES} bytes without control characters, got {name!r:.80}")
        super().__init__(seconds)


def _several(given: typing.Any) -> list[typing.Any]:
    return [given] if isinstance(given, (str, TaskHandle)) else list(given)


class Refused(Exception):
    """The cluster does not take a request, and will not: `problem` says what is wrong with it."""

    def __init__(self, status: int, problem: dict[str, typing.Any]) -> None:
        detail = f"{problem.get('detail', status)}"
        told = (f"{error.get('pointer')}: {error.get('detail')}" for error in problem.get("errors") or [] if isinstance(error, dict))
        errors = "; ".join(text for text in told if text not in detail)
        if f"{problem.get('type')}".endswith("#unknown-task-type") and "Apus-Declared" not in detail:
            detail += ". These nodes take a new type once a worker has asked for it: start one first"
        if f"{problem.get('type')}".endswith(_KEY_CONFLICT) and type(_codec) is not _NoCodec:
            detail += ". A repeat is the same request only if the codec makes the same bytes each time"
        super().__init__(detail + (f" ({errors})" if errors else ""))
        self.status = status
        self.problem = problem

    def __reduce__(self) -> tuple[typing.Any, ...]:
        # So that it comes out of a process of `multiprocessing`.
        return Refused, (self.status, self.problem)


class _NoJSON(Refused, TypeError, ValueError):
    """A value that JSON does not have. It is refused before it is sent, and is whatever `json.dumps` raises for such values."""

    def __init__(self, reason: str) -> None:
        super().__init__(400, {"status": 400, "title": "Not JSON", "detail": reason})


class Unavailable(Exception):
    """No node could answer in time."""


class TaskFailed(Exception):
    """The task whose result was asked for has none."""

    def __init__(self, task: dict[str, typing.Any]) -> None:
        error = task.get("error") or {}
        super().__init__(f"task {task['id']} is {task['status']}" + (f": {error.get('type')}: {error.get('message')}" if error else ""))
        self.task = task

    def __reduce__(self) -> tuple[typing.Any, ...]:
        return TaskFailed, (self.task,)


@dataclasses.dataclass(frozen=True)
class Context:
    """What a handler may know of its attempt: it is given to its second parameter, if it has one."""

    id: str
    task_type: str
    queue: str
    #: 1 is the first.
    attempt: int
    #: Greater in each later attempt: for systems that can refuse what is older.
    token: str
    #: By `time.monotonic()`.
    deadline: float
    metadata: dict[str, str]
    #: How the tasks ended that this one has waited for.
    parents: list[dict[str, typing.Any]]
    #: What an earlier attempt has left by `save`; None: nothing.
    checkpoint: typing.Any = None
    _lease: _Lease | None = dataclasses.field(default=None, repr=False)
    _client: Client | None = dataclasses.field(default=None, repr=False)
    _stop: threading.Event = dataclasses.field(default_factory=threading.Event, repr=False)
    _reason: list[str] = dataclasses.field(default_factory=list, repr=False)
    _is_stopping: collections.abc.Callable[[], bool] = dataclasses.field(default=lambda: False, repr=False)
    #: Of each loop of `resume` so far: what it keeps beside its row.
    _sums: list[dict[str, typing.Any]] = dataclasses.field(default_factory=list, repr=False)
    #: Whether one of them runs.
    _loop: list[bool] = dataclasses.field(default_factory=list, repr=False)
    #: How the signals and tasks ended that earlier attempts have waited for. The status is None where the time was over first.
    awaited: list[dict[str, typing.Any]] = dataclasses.field(default_factory=list)
    #: It has more parents than `parents`, which nodes tell in pages.
    _has_pages: bool = dataclasses.field(default=False, repr=False)
    #: What the library knows of the call so far: the `place` of its last loop of `resume`, the `batch` that it got.
    _known: dict[str, typing.Any] = dataclasses.field(default_factory=dict, repr=False)

    @classmethod
    def _of(cls, task: dict[str, typing.Any], **own: typing.Any) -> Context:
        """Of a task as `POST /api/leases` tells it. `own`: what depends on the process."""
        return cls(
            id=task["id"], task_type=task["task_type"], queue=task["queue"], attempt=task["attempt"], token=task["token"],
            deadline=time.monotonic() + task["timeout"], metadata=task["metadata"], parents=task["parents"], checkpoint=task.get("checkpoint"),
            # A chunk has no id, and nothing of its single tasks.
            awaited=task.get("awaited", []) if task["id"] else [], _has_pages=bool(task["id"] and task.get("paged_parents")), **own)

    @property
    def is_stopping(self) -> bool:
        """Whether the worker is to end soon: what can go on elsewhere does well to save, and to raise `Stopped`."""
        return self._is_stopping()

    @property
    def stopped(self) -> str | None:
        """Why nobody needs the result any more: `cancelled`, `timeout`, `lost` or `shutdown`; None: somebody does."""
        return self._reason[0] if self._reason else None

    def check(self) -> None:
        """Raises `Stopped` if nobody needs the result any more."""
        if self._stop.is_set():
            raise Stopped(self.stopped)

    def sleep(self, seconds: float) -> None:
        """Like `time.sleep`, but ends with `Stopped` as soon as nobody needs the result any more."""
        self._stop.wait(seconds)
        self.check()

    def results(self) -> list[typing.Any]:
        """What the tasks returned that this one has waited for, in the order of its `depends_on`; None for one that has not completed.

        Those of its `after_group` follow, in the order in which the cluster has accepted them.
        """
        return list(self.each_result())

    def each_result(self) -> collections.abc.Iterator[typing.Any]:
        """The same one after the other, with one page of a group in memory."""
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
        return _codec.whole(parent.get("result"), "result of a parent")

    def wait(
        self, signal: str | collections.abc.Sequence[str] = (), seconds: _Duration | None = None, *,
        task: _Id | collections.abc.Sequence[_Id] = (), any: bool = False,
    ) -> typing.Any:
        """The value of a signal, or the result of a task; None if `seconds` were over first. Of several a list, the signals first.

        The slot is free meanwhile: this attempt ends by `Later`, and the function begins anew when the wait is over. Then this call returns at
        once. So what stands before it runs again, and a task that the function submits needs an `idempotency_key`.

        `any`: the first of them is enough. Raises `TaskFailed` for one that has ended without a result.
        """
        signals, tasks = _several(signal), _several(task)
        if not signals and not tasks:
            if signal != () or task != ():
                return []
            raise TypeError("wait needs a signal or a task. To come back after some time: raise apus.Later(seconds)")
        if not self.id:
            raise RuntimeError("only the attempt of a single task can wait: no task runs here, or a chunk does")
        heard = {("signal", each["signal"]) if "signal" in each else ("task", each["id"]): each for each in self.awaited}
        wanted = [*(("signal", name) for name in signals), *(("task", id.lower()) for id in _option(tasks))]
        open = [one for one in wanted if not heard.get(one, {}).get("status")]
        is_met = len(open) < len(wanted) if any else not open
        if not is_met and (seconds is None or not heard.keys() >= set(open)):
            names = {kind: [name for of, name in open if of == kind] for kind in ("signal", "task")}
            raise Later(seconds, signal=names["signal"], task=names["task"], any=any)
        values: list[typing.Any] = []
        for one, given in zip(wanted, signals + tasks):
            if one not in open and heard[one]["status"] != "completed":
                raise TaskFailed(heard[one])
            back = given._back if isinstance(given, TaskHandle) else lambda value: value
            values.append(None if one in open else back(self._result(heard[one])))
        return values[0] if len(values) == 1 and isinstance(signal or task, (str, TaskHandle)) else values

    def again(self, items: collections.abc.Iterable[typing.Any]) -> None:
        """Submits some items of the list that the function got, each as a task of its own: so a batch can complete without them.

        If the list has no other item it raises `Failure`, so the item uses its retries, and ends as a dead letter by itself.
        """
        _beside("gathering", "again")(self, list(items))

    def progress(self, fraction: float, note: str | None = None) -> None:
        """Says how far the attempt is, of 1, to those who look at the task. Neither waits nor fails: as often as you like."""
        if self._lease:
            self._lease.progress(fraction, note)

    def save(self, checkpoint: typing.Any) -> None:
        """Leaves some JSON for the next attempt, in case that this one does not end. Returns once it is safe.

        It costs about as much as a task that is submitted: save each second, not each row. Raises `Stopped` if nobody needs the
        result any more, `Unavailable` if no node can take it.
        """
        if self._sums:
            raise RuntimeError("apus.resume needs the checkpoint: what is to be kept beside the row goes into a dict, as in apus.resume(rows, sums)")
        self._save(checkpoint)

    def _written(self, checkpoint: typing.Any) -> typing.Any:
        """As nodes get it."""
        checkpoint = _codec.write(self.task_type, checkpoint, "checkpoint")
        size = len(_json(checkpoint, "checkpoint"))
        if size > _CHECKPOINT_BYTES:
            raise ValueError(f"a checkpoint may have {_CHECKPOINT_BYTES} bytes as JSON, this one has {size}")
        return checkpoint

    def _save(self, checkpoint: typing.Any) -> None:
        checkpoint = self._written(checkpoint)
        if self._lease and not self._lease.save(checkpoint):
            self._end("lost")
            self.check()

    def _end(self, reason: str) -> None:
        self._reason.append(reason)
        self._stop.set()


#: Where no task runs, progress and checkpoints are nobody's: a function can be called like any other.
_NOWHERE = Context(id="", task_type="", queue="", attempt=0, token="", deadline=math.inf, metadata={}, parents=[])
_attempted: contextvars.ContextVar[Context] = contextvars.ContextVar("apus", default=_NOWHERE)


@contextlib.contextmanager
def _attempt(context: Context) -> collections.abc.Iterator[None]:
    token = _attempted.set(context)
    about = {"messaging.message.id": context.id, "apus.queue": context.queue, "apus.attempt": context.attempt}
    try:
        with _span("process", context.task_type, about, context.metadata):
            yield
    except Later as later:
        if place := context._known.get("place"):
            # The next attempt goes on with the row that has raised it.
            later._wait["checkpoint"] = context._written(place.checkpoint())
        raise
    finally:
        _attempted.reset(token)


def _span(*about: typing.Any) -> contextlib.AbstractContextManager[None]:
    """Of OpenTelemetry, if the program has loaded it, and the folder `apus` is there."""
    if "opentelemetry" in sys.modules:
        with contextlib.suppress(ImportError):
            return typing.cast(contextlib.AbstractContextManager[None], _beside("tracing", "span")(*about))
    return contextlib.nullcontext()


@contextlib.contextmanager
def _submitting(task_types: collections.abc.Iterable[str], *, are_declared: bool = True) -> collections.abc.Iterator[dict[str, str]]:
    """The headers of a submission. `are_declared`: the cluster takes the types before it has seen a worker that serves them."""
    names = sorted(set(task_types))
    headers = {"Apus-Declared": ", ".join(map(_quoted, names))} if are_declared else {}
    with _span("send", ", ".join(names), {}, headers):
        yield headers


class _Current:
    """The `Context` of the attempt that runs here."""

    def __getattr__(self, name: str) -> typing.Any:
        return getattr(_attempted.get(), name)

    def __repr__(self) -> str:
        return f"{_attempted.get()!r}"


@dataclasses.dataclass(frozen=True)
class _Lease:
    """Tells the cluster about an attempt that runs."""

    id: str
    herald: _Herald

    def progress(self, fraction: float, note: str | None) -> None:
        fraction = float(fraction)
        self.herald.tell(self.id, {
            "progress": 0 if math.isnan(fraction) else min(max(fraction, 0), 1), "note": None if note is None else _text(note)})

    def keep(self, checkpoint: typing.Any) -> None:
        """Like `save`, but waits for nobody: the latest one is told within a second."""
        self.herald.tell(self.id, {"checkpoint": checkpoint})

    def save(self, checkpoint: typing.Any) -> bool:
        """False: the lease is lost."""
        try:
            self.herald.nodes.ask("POST", f"/api/leases/{self.id}/progress", {"checkpoint": checkpoint})
        except Refused as error:
            if error.status != 410:
                raise
            return False
        return True


# Processes


class _Owned:
    """What belongs to one process: connections, threads, locks. A copy that a fork has made begins anew."""

    def __init__(self) -> None:
        self._renew()
        _forks.owned.add(self)

    def _renew(self) -> None:
        """Makes all that no other process may have, at the beginning and in each child."""
        raise NotImplementedError


class _Forks:
    """Closes in a child what its parent has open. Otherwise both would read the same answers, and a node would take a worker for
    alive whose children are."""

    def __init__(self) -> None:
        self.process = os.getpid()
        self.owned: weakref.WeakSet[_Owned] = weakref.WeakSet()
        self.sockets: weakref.WeakSet[socket.socket] = weakref.WeakSet()
        #: Held while a socket is made, so that a fork finds each of them here.
        self.lock = threading.RLock()
        self.mask: collections.abc.Iterable[int] = ()
        if hasattr(os, "register_at_fork"):
            os.register_at_fork(before=self.prepare, after_in_parent=self.resume, after_in_child=self.begin_child)

    def prepare(self) -> None:
        self.lock.acquire()
        # What ends a child at once, as `terminate()` does, has to wait until the child has no handlers of a worker any more.
        self.mask = signal.pthread_sigmask(signal.SIG_BLOCK, _SIGNALS)

    def resume(self) -> None:
        mask = self.mask
        self.lock.release()
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)

    def begin_child(self) -> None:
        try:
            self.notice()
        finally:
            signal.pthread_sigmask(signal.SIG_SETMASK, self.mask)

    def notice(self) -> None:
        """To be called before anything open is used: Python does not hear of each fork, as of those by C libraries."""
        if self.process == os.getpid():
            return
        self.process = os.getpid()
        self.lock = threading.RLock()
        for opened in list(self.sockets):
            # Unlike `close` it does not wait for those who read; and the connection itself goes on in the parent.
            descriptor = opened.detach()
            if descriptor >= 0:
                os.close(descriptor)
        self.sockets = weakref.WeakSet()
        for owned in list(self.owned):
            owned._renew()


_SIGNALS = (signal.SIGTERM, signal.SIGINT)
_forks = _Forks()


def _exit(code: int, *, at_exit_until: float | None = None) -> None:
    """Ends the process, whatever its threads do. What was printed comes out, unless nobody reads it.

    `at_exit_until`: how long functions of `atexit` may take; None: they are left out.
    """

    def tidy() -> None:
        if at_exit_until:
            getattr(atexit, "_run_exitfuncs")()  # noqa: B009
        for stream in (sys.stdout, sys.stderr):
            with contextlib.suppress(Exception):
                stream.flush()

    with contextlib.suppress(RuntimeError):
        tidying = threading.Thread(target=tidy, daemon=True)
        tidying.start()
        tidying.join(max(0.5, (at_exit_until or 0) - time.monotonic()))
    os._exit(code)


def _exit_by(moment: float, code: int, *, is_hanging: bool) -> None:
    """Once the program has ended, Python waits for all threads and pools: only until `moment`, and not at all if some are known to hang."""
    has_ended = threading.Event()

    def wait() -> None:
        has_ended.wait()
        if not is_hanging:
            time.sleep(max(0.5, moment - time.monotonic()))
        _exit(code or int(hasattr(sys, "last_type")), at_exit_until=moment)

    threading.Thread(target=wait, name="apus-end", daemon=True).start()
    # Where `concurrent.futures` waits for its threads, too. What is in `atexit` comes later.
    getattr(threading, "_register_atexit")(has_ended.set)  # noqa: B009


def _log_to_stderr(level: str) -> None:
    """Each line has the id of its task. Modules may set it up otherwise: each record has `apus_task`."""
    make = logging.getLogRecordFactory()

    def make_with_task(*arguments: typing.Any, **named: typing.Any) -> logging.LogRecord:
        record = make(*arguments, **named)
        record.apus_task = current.id or "-"
        return record

    logging.setLogRecordFactory(make_with_task)
    logging.basicConfig(level=level, format="%(asctime)s %(levelname)s %(name)s [%(apus_task)s]: %(message)s")


# JSON


def _json(value: typing.Any, place: str = "") -> bytes:
    """Raises `_NoJSON`, which names the part that JSON does not have."""
    try:
        text = json.dumps(value, allow_nan=False, separators=(",", ":"))
        if "\\ud" in text and not _is_text(json.dumps(value, ensure_ascii=False)):
            raise ValueError("half of a surrogate pair")
    except (TypeError, ValueError, RecursionError) as error:
        raise _NoJSON(_misfit(value, place, ()) or f"{place or 'the body'} is no JSON: {error}") from None
    return text.encode()


def _is_text(text: str) -> bool:
    """False: it has half of a surrogate pair, as Python makes of a file name that is not UTF-8."""
    try:
        text.encode("utf-16", "surrogatepass").decode("utf-16")
    except UnicodeDecodeError:
        return False
    return True


def _misfit(value: typing.Any, place: str, around: tuple[int, ...]) -> str | None:
    """A sentence about the first part of a value that JSON does not have. `around`: what it is in."""
    name = place or "the body"
    if value is None or isinstance(value, int):
        return None
    if isinstance(value, float):
        return None if math.isfinite(value) else f"{name} is {json.dumps(float(value))}, which JSON does not have"
    if isinstance(value, str):
        return None if _is_text(value) else f"{name} has half of a surrogate pair, which JSON does not have: {value!a:.80}"
    if not isinstance(value, (dict, list, tuple)):
        return f"{name} is of type {type(value).__name__}, which JSON does not have"
    if id(value) in around:
        return f"{name} contains itself"
    if len(around) == _JSON_DEPTH:
        return f"{name} is nested deeper than {_JSON_DEPTH}"
    around += (id(value),)
    if not isinstance(value, dict):
        return next(filter(None, (_misfit(element, f"{place}[{index}]", around) for index, element in enumerate(value))), None)
    for key, element in value.items():
        if not isinstance(key, (str, int, float, type(None))):
            return f"{name} has a key of type {type(key).__name__}, which JSON does not have: {key!r:.80}"
        inner = f"{place}.{key}".lstrip(".") if re.fullmatch(r"[\w-]+", f"{key}") else f"{place}[{key!a:.80}]"
        found = _misfit(key, f"the key {inner}", around) or _misfit(element, inner, around)
        if found:
            return found
    return None


def _text(value: typing.Any) -> str:
    """Something as a text that can be sent, whatever it is: halves of surrogate pairs are escaped."""
    try:
        return str(value).encode("utf-8", "backslashreplace").decode()
    except Exception as error:  # noqa: BLE001  An exception of a user may have a faulty `__str__`.
        return f"{type(value).__name__}, whose text raises {type(error).__name__}"


def _shortened(text: str, limit: int, gap: str = " ...\n  ... ") -> str:
    """A text of more than `limit` bytes loses its middle. Twice as much is kept of its end, where a trace says most."""
    data = text.encode()
    if len(data) <= limit:
        return text
    third = (limit - len(gap)) // 3
    return data[:third].decode(errors="ignore") + gap + data[-2 * third:].decode(errors="ignore")


def _failure(
    type: typing.Any, message: typing.Any, retryable: typing.Any = True, retry_after: typing.Any = None,
) -> dict[str, typing.Any]:
    """A failure in a form that each node takes. How a failure is told never decides what becomes of its task."""
    failure = {
        "type": _text(type or "failure").encode()[:_NAME_BYTES].decode(errors="ignore"), "message": _shortened(_text(message), _MESSAGE_BYTES),
        "retryable": bool(retryable),
    }
    if retry_after is not None:
        try:
            rest = float(retry_after.total_seconds() if isinstance(retry_after, datetime.timedelta) else retry_after)
        except (TypeError, ValueError, OverflowError):
            rest = math.nan
        if math.isnan(rest):
            log.warning("retry_after is no number of seconds: %r. The task is tried again as its own policy says", retry_after)
        else:
            failure["retry_after"] = min(max(rest, 0), _LONGEST_REST)
    return failure


def _is_encoded(value: typing.Any) -> bool:
    return isinstance(value, dict) and len(value) == 1 and _ENCODED in value


class _NoCodec:
    """Leaves values as they are, until `use_codec` puts another one in its place."""

    def write(self, task_type: str, value: typing.Any, place: str) -> typing.Any:
        """A payload, result or checkpoint as nodes get it."""
        return value

    def write_tasks(self, body: A, path: str = "/api/tasks") -> A:
        """The same of all payloads in a request."""
        return body

    def read(self, value: typing.Any) -> typing.Any:
        """Decodes what is encoded in a value, at any depth. What cannot be decoded stays."""
        return value

    def whole(self, value: typing.Any, place: str) -> typing.Any:
        """Raises `Undecodable` if `read` has left something."""
        # Payloads that have gathered are encoded one by one.
        if _is_encoded(value) or isinstance(value, list) and any(map(_is_encoded, value)):
            raise Undecodable(f"the {place} is encoded, and this process has no codec: call apus.use_codec")
        return value

    def opened(self, value: typing.Any, place: str) -> typing.Any:
        return self.whole(self.read(value), place)

    def open(self, context: Context) -> None:
        """Decodes what an attempt gets beside its payload. It may depend on tasks of others, whose results it never asks for."""
        object.__setattr__(context, "checkpoint", self.opened(context.checkpoint, "checkpoint"))
        object.__setattr__(context, "parents", self.read(context.parents))
        object.__setattr__(context, "awaited", self.read(context.awaited))

    def told(self, reason: object) -> str:
        """What nodes may hear of a reason that quotes a value."""
        return f"{reason}"


_codec = _NoCodec()


# Values


class _Misfit(TypeError):
    """A value that is not as its annotation says. The text names its place: `resize(width): must be int, got 'wide'`."""

    def __init__(self, place: str, reason: str) -> None:
        super().__init__(reason if reason.startswith(place) else f"{place}: {reason}")
        self.place = place

    @staticmethod
    def wanted(name: str, value: typing.Any, place: str) -> _Misfit:
        return _Misfit(place, f"must be {name}, got {value!a:.80}")


#: Both get a value and its place.
_Way = collections.abc.Callable[[typing.Any, str], typing.Any]
_FORMS = {type(None): "null", bool: "bool", int: "int", float: "float", str: "text", list: "array", dict: "object"}
_ANY_FORM = frozenset(_FORMS.values())


def _same(value: typing.Any, _: str) -> typing.Any:
    return value


@dataclasses.dataclass(eq=False)
class _Shape:
    """How values of a type travel: `out` makes JSON of one, and `back` makes it anew. Both raise `_Misfit`."""

    #: As messages say it.
    name: str
    #: What may stand for it in JSON.
    forms: frozenset[str]
    accepts: collections.abc.Callable[[typing.Any], bool] = lambda _: True
    write: _Way = _same
    read: _Way = _same
    #: Of an object with certain members.
    members: frozenset[str] | None = None

    def out(self, value: typing.Any, place: str) -> typing.Any:
        if not self.accepts(value):
            raise _Misfit.wanted(self.name, value, place)
        return self.write(value, place)

    def back(self, value: typing.Any, place: str) -> typing.Any:
        if _FORMS.get(type(value)) not in self.forms:
            raise _Misfit.wanted(self.name, value, place)
        return self.read(value, place)

    def is_like(self, other: _Shape) -> bool:
        """Whether the same JSON may stand for different values of both. Where both ways are one, the JSON is the value."""
        if self.write is self.read and other.write is other.read:
            return False
        return bool(self.forms & other.forms) and (self.members is None or other.members is None or self.members == other.members)


_ANYTHING = _Shape("anything", _ANY_FORM)


def _leaf(
    kind: type, write: collections.abc.Callable[[typing.Any], typing.Any], read: collections.abc.Callable[[typing.Any], typing.Any],
    forms: collections.abc.Iterable[str] = ("text",), name: str = "",
) -> _Shape:
    """Of what a text or a number stands for."""
    # For Python a moment is a date, too. It would lose its time.
    others = datetime.datetime if kind is datetime.date else ()
    name = name or kind.__name__

    def back(value: typing.Any, place: str) -> typing.Any:
        try:
            return read(value)
        except (ArithmeticError, ValueError):
            raise _Misfit.wanted(name, value, place) from None

    return _Shape(
        name, frozenset(forms), lambda value: isinstance(value, kind) and not isinstance(value, others), lambda value, _: write(value), back)


def _moment(text: str) -> datetime.datetime:
    """By RFC 3339, of which Python 3.10 reads a part."""
    text = re.sub(r"\.(\d+)", lambda digits: f".{digits[1][:6]:0<6}", text)
    return datetime.datetime.fromisoformat(re.sub("[Zz]$", "+00:00", text))


def _seconds(duration: datetime.timedelta) -> float:
    seconds = duration.total_seconds()
    return int(seconds) if seconds.is_integer() else seconds


def _float(value: float, _: str) -> float:
    return float(value)


_LEAVES: dict[typing.Any, _Shape] = {
    type(None): _Shape("None", frozenset({"null"}), lambda value: value is None),
    bool: _Shape("bool", frozenset({"bool"}), lambda value: isinstance(value, bool)),
    int: _Shape("int", frozenset({"int"}), lambda value: isinstance(value, int) and not isinstance(value, bool)),
    float: _Shape(
        "float", frozenset({"int", "float"}), lambda value: isinstance(value, (int, float)) and not isinstance(value, bool), _float, _float),
    str: _Shape("str", frozenset({"text"}), lambda value: isinstance(value, str)),
    datetime.datetime: _leaf(datetime.datetime, datetime.datetime.isoformat, _moment),
    datetime.date: _leaf(datetime.date, datetime.date.isoformat, datetime.date.fromisoformat),
    datetime.time: _leaf(datetime.time, datetime.time.isoformat, datetime.time.fromisoformat),
    datetime.timedelta: _leaf(datetime.timedelta, _seconds, lambda seconds: datetime.timedelta(seconds=seconds), ("int", "float")),
    decimal.Decimal: _leaf(decimal.Decimal, str, decimal.Decimal),
    uuid.UUID: _leaf(uuid.UUID, str, uuid.UUID),
    bytes: _leaf(bytes, lambda value: base64.b64encode(value).decode(), lambda text: base64.b64decode(text, validate=True)),
}
#: What an annotation accepts, and what is made for it.
_ARRAYS: dict[typing.Any, tuple[typing.Any, type]] = {
    list: (list, list), tuple: (tuple, tuple), set: (set, set), frozenset: (frozenset, frozenset),
    collections.abc.Sequence: ((list, tuple), list), collections.abc.Set: ((set, frozenset), frozenset),
}


class _Shapes:
    """Makes the shapes of types. `of` raises `TypeError` for one that cannot travel, with its place.

    `is_loose`: only dataclasses and what is made of them are looked at. Anything else is passed on as it is.
    """

    def __init__(self, *, is_loose: bool = False) -> None:
        self.is_loose = is_loose
        #: Those that may contain themselves.
        self.records: dict[typing.Any, _Shape] = {}

    def of(self, kind: typing.Any, place: str) -> _Shape:
        origin, arguments = typing.get_origin(kind) or kind, typing.get_args(kind)
        if origin in (typing.Union, types.UnionType):
            return self.union(arguments, place)
        if dataclasses.is_dataclass(origin) and (self.is_loose or origin is not Context):
            nothing = dataclasses.MISSING
            return self.record(origin, {
                field.name: field.default is nothing and field.default_factory is nothing for field in dataclasses.fields(origin) if field.init
            }, place)
        if self.is_loose:
            return self.loose(kind, origin, arguments, place)
        if origin in (typing.Any, object) or isinstance(origin, typing.TypeVar):
            return _ANYTHING
        if origin in _LEAVES:
            return _LEAVES[origin]
        if origin in _ARRAYS:
            return self.array(origin, arguments, place)
        if origin in (dict, collections.abc.Mapping):
            return self.mapping(arguments, place)
        if origin is typing.Literal and all(type(value) in (str, int, bool, type(None)) for value in arguments):
            return self.choice(" or ".join(f"{value!r}" for value in arguments), arguments)
        # Aliases, `NewType`, and what only says more of a type.
        inner = getattr(origin, "__value__", None) or getattr(origin, "__supertype__", None)
        if inner or getattr(origin, "__name__", "") in ("Annotated", "Required", "NotRequired", "ReadOnly"):
            return self.of(inner or arguments[0], place)
        if isinstance(origin, type) and (shape := self.special(origin, place)):
            return shape
        cure = "use `apus.current` in its place" if kind is Context else "a dataclass of what JSON has can"
        raise TypeError(f"{place}: values of type {getattr(kind, '__name__', kind)} cannot travel: {cure}")

    def special(self, kind: typing.Any, place: str) -> _Shape | None:
        if issubclass(kind, pathlib.PurePath):
            return _leaf(kind, os.fspath, kind)
        if issubclass(kind, enum.Enum) and all(type(member.value) in (str, int, float, bool, type(None)) for member in kind):
            values = [member.value for member in kind]
            name = f"{kind.__name__} ({' or '.join(map(repr, values)):.200})"
            return _leaf(kind, operator.attrgetter("value"), kind, [_FORMS[type(value)] for value in values], name)
        if typing.is_typeddict(kind):
            return self.record(kind, {name: name in kind.__required_keys__ for name in kind.__annotations__}, place)
        if issubclass(kind, tuple) and hasattr(kind, "_field_defaults"):
            return self.record(kind, {name: name not in kind._field_defaults for name in kind._fields}, place)
        if hasattr(kind, "model_validate_json"):
            # Of pydantic.
            return _Shape(
                kind.__name__, frozenset({"object"}), lambda value: type(value) is kind,
                lambda value, _: value.model_dump(mode="json", by_alias=True, round_trip=True),
                lambda value, place: _checked(kind.model_validate_json, place, _json(value)), frozenset(kind.model_fields))
        return None

    def loose(self, kind: typing.Any, origin: typing.Any, arguments: tuple[typing.Any, ...], place: str) -> _Shape:
        if kind in (int, str, bool, float):
            return _LEAVES[kind]
        if origin is list and arguments:
            shape = self.array(list, arguments, place)
        elif origin is dict and len(arguments) == 2:
            shape = self.mapping((typing.Any, arguments[1]), place)
        else:
            return _ANYTHING
        return _Shape("", _ANY_FORM, read=lambda value, place: shape.back(value, place) if isinstance(value, origin) else value)

    def union(self, kinds: tuple[typing.Any, ...], place: str) -> _Shape:
        if self.is_loose and (len(kinds) > 2 or type(None) not in kinds):
            return _ANYTHING
        # What takes less comes first: 3 is a `float`, too, and an object may lack members that have defaults.
        shapes = [_LEAVES[kind] if kind is type(None) else self.of(kind, place) for kind in kinds]
        shapes.sort(key=lambda shape: (shape.name == "float", len(shape.members or ()), shape.name != "None"))
        for index, shape in enumerate(shapes):
            for other in [] if self.is_loose else shapes[:index]:
                if shape.is_like(other):
                    raise TypeError(f"{place}: JSON cannot tell {other.name} from {shape.name}: name one of them")

        def carry(way: str) -> _Way:
            def carry(value: typing.Any, place: str) -> typing.Any:
                inner: TypeError | None = None
                for shape in shapes:
                    try:
                        return getattr(shape, way)(value, place)
                    except _Misfit as misfit:
                        # What is wrong within a value says more than that the value is.
                        inner = inner if misfit.place == place else misfit
                raise inner or _Misfit.wanted(name, value, place)

            return carry

        name, forms = " or ".join(shape.name for shape in shapes), frozenset().union(*(shape.forms for shape in shapes))
        return _Shape(name, _ANY_FORM if self.is_loose else forms, write=carry("out"), read=carry("back"))

    @staticmethod
    def choice(name: str, values: tuple[typing.Any, ...]) -> _Shape:
        def carry(value: typing.Any, place: str) -> typing.Any:
            # Of equal values, such as `True` and 1, the type counts.
            if not any(type(value) is type(one) and value == one for one in values):
                raise _Misfit.wanted(name, value, place)
            return value

        return _Shape(name, frozenset(_FORMS[type(value)] for value in values), write=carry, read=carry)

    def array(self, origin: typing.Any, arguments: tuple[typing.Any, ...], place: str) -> _Shape:
        accepted, made = _ARRAYS[origin]
        is_fixed = origin is tuple and bool(arguments) and arguments[-1] is not Ellipsis
        shapes = [self.of(kind, f"{place}[{index if is_fixed else '...'}]")
                  for index, kind in enumerate(arguments or (typing.Any,)) if kind not in (Ellipsis, ())]

        def each(way: str, values: typing.Any, place: str) -> list[typing.Any]:
            if is_fixed and len(values) != len(shapes):
                raise _Misfit(place, f"must have {len(shapes)} elements, got {len(values)}")
            return [getattr(shapes[index if is_fixed else 0], way)(value, f"{place}[{index}]") for index, value in enumerate(values)]

        def write(value: typing.Any, place: str) -> list[typing.Any]:
            values = each("out", value, place)
            # Each process has an order of its own for sets, and the same request has to read the same.
            return sorted(values, key=json.dumps) if isinstance(value, (set, frozenset)) else values

        return _Shape(
            origin.__name__, frozenset({"array"}), lambda value: isinstance(value, accepted), write,
            lambda value, place: made(each("back", value, place)))

    def mapping(self, arguments: tuple[typing.Any, ...], place: str) -> _Shape:
        key, element = (self.of(kind, f"{place}[...]") for kind in arguments or (typing.Any, typing.Any))
        is_text = key is _ANYTHING or key.forms == {"text"}
        if not is_text and key.forms & {"text", "array", "object"}:
            raise TypeError(f"{place}: keys of JSON are texts, and {key.name} is more than that")

        def write(value: typing.Any, place: str) -> dict[typing.Any, typing.Any]:
            keys = [key.out(name, f"{place}: the key {name!a:.80}") for name in value]
            return {name if is_text else json.dumps(name): element.out(inner, f"{place}.{name}") for name, inner in zip(keys, value.values())}

        def read(value: dict[str, typing.Any], place: str) -> dict[typing.Any, typing.Any]:
            return {key.back(name if is_text else json.loads(name), f"{place}: the key {name!a:.80}"): element.back(inner, f"{place}.{name}")
                    for name, inner in value.items()}

        return _Shape("dict", frozenset({"object"}), lambda value: isinstance(value, collections.abc.Mapping), write, read)

    def record(self, kind: typing.Any, members: dict[str, bool], place: str) -> _Shape:
        """`members`: which of them are required."""
        if kind in self.records:
            return self.records[kind]
        is_dict = typing.is_typeddict(kind)
        shapes: dict[str, _Shape] = {}

        def each(way: str, value: dict[str, typing.Any], place: str) -> dict[str, typing.Any]:
            said = [f"{place}.{name} is missing" for name, is_required in members.items() if is_required and name not in value]
            said += [f"{place} has no field {name!r}" for name in sorted(set(value) - set(members))]
            if said:
                raise _Misfit(place, "; ".join(said))
            return {name: getattr(shapes[name], way)(inner, f"{place}.{name}") for name, inner in value.items()}

        shape = self.records[kind] = _Shape(
            kind.__name__, frozenset({"object"}), lambda value: type(value) is (dict if is_dict else kind),
            lambda value, place: each("out", value if is_dict else {name: getattr(value, name) for name in members}, place),
            lambda value, place: (kind if self.is_loose else functools.partial(_checked, kind, place))(**each("back", value, place)),
            frozenset(members))
        hints = typing.get_type_hints(kind, include_extras=is_dict)
        if is_dict:
            # Python does not see it where annotations are texts.
            said = {name: getattr(typing.get_origin(hints[name]), "__name__", "") for name in members}
            members |= {name: word == "Required" for name, word in said.items() if word in ("Required", "NotRequired")}
        shapes |= {name: self.of(hints[name], f"{place}.{name}") for name in members}
        return shape


def _checked(make: collections.abc.Callable[..., A], place: str, *arguments: typing.Any, **members: typing.Any) -> A:
    """What a class of the user makes, which may have reasons of its own to refuse."""
    try:
        return make(*arguments, **members)
    except ValueError as error:
        raise _Misfit(place, f"{error}") from None


# Functions that run tasks

P = typing.ParamSpec("P")
#: Of what a submission takes, and what it is a promise of.
S = typing.ParamSpec("S")
R = typing.TypeVar("R")
C = typing.TypeVar("C")
_Duration = float | datetime.timedelta
#: A function of the arguments of a call may stand for each option.
_By = collections.abc.Callable[..., A]

if typing.TYPE_CHECKING:
    _Async = collections.abc.Coroutine[typing.Any, typing.Any, A]
    _Sequence = collections.abc.Sequence
    _Id: typing.TypeAlias = "str | TaskHandle[typing.Any]"

    class _ByArguments(typing.Protocol):
        @typing.overload
        def __call__(self, function: collections.abc.Callable[P, _Async[R]], /) -> Task[P, _Async[R], P, R]: ...
        @typing.overload
        def __call__(self, function: collections.abc.Callable[P, R], /) -> Task[P, R, P, R]: ...

    class _ByPayload(typing.Protocol):
        @typing.overload
        def __call__(self, function: collections.abc.Callable[P, _Async[R]], /) -> Task[P, _Async[R], ..., R]: ...
        @typing.overload
        def __call__(self, function: collections.abc.Callable[P, R], /) -> Task[P, R, ..., R]: ...

    class _ByChunk(typing.Protocol):
        @typing.overload
        def __call__(self, function: collections.abc.Callable[[list[A]], None], /) -> Task[[list[A]], None, [A], None]: ...
        @typing.overload
        def __call__(
            self, function: collections.abc.Callable[[list[A]], _Async[_Sequence[R | Failure]]], /,
        ) -> Task[[list[A]], _Async[_Sequence[R | Failure]], [A], R]: ...
        @typing.overload
        def __call__(
            self, function: collections.abc.Callable[[list[A]], _Sequence[R | Failure]], /,
        ) -> Task[[list[A]], _Sequence[R | Failure], [A], R]: ...


class Unique(typing.TypedDict, total=False):
    """A task with the same key that has not begun takes a submission in."""

    key: str | _By[str]
    on_repeat: typing.Literal["keep", "replace", "append"]
    #: Of `keep`.
    until: typing.Literal["start", "end"] | _Duration
    #: Of `replace`.
    at_most: _Duration
    #: Both of `append`.
    size: int
    align: _Duration


class Options(typing.TypedDict, total=False):
    """What a submission may say, as in `POST /api/tasks`."""

    queue: str | _By[str]
    priority: int | str | _By[int] | _By[str]
    fairness_key: str | _By[str]
    delay: _Duration | _By[_Duration]
    run_at: datetime.datetime | _By[datetime.datetime]
    expires_in: _Duration | _By[_Duration]
    expires_at: datetime.datetime | _By[datetime.datetime]
    timeout: _Duration | _By[_Duration]
    max_retries: int | _By[int]
    retry: dict[str, typing.Any]
    delivery: typing.Literal["at_least_once", "at_most_once"]
    result_ttl: _Duration | _By[_Duration]
    submitted_by: str | _By[str]
    metadata: dict[str, str] | _By[dict[str, str]]
    idempotency_key: str | _By[str]
    idempotency_window: _Duration | _By[_Duration]
    ordering_key: str | _By[str]
    unique: str | Unique | _By[str] | _By[Unique]
    depends_on: collections.abc.Sequence[_Id | dict[str, str]]
    on_dependency_failure: str
    callback_url: str | _By[str]


class Policy(Options, total=False):
    """What a decorator may say: the options of all submissions, and more."""

    #: The type of its tasks, if that is not to be the function's name: "mails.send".
    task_type: str
    #: What `python -m apus worker` runs the function in. One that is `async` runs on the loop.
    runs: typing.Literal["process", "thread"]
    #: `cron` or `every`.
    schedule: dict[str, typing.Any]
    #: For how many seconds a chunk waits for more tasks, once it has one.
    within: _Duration
    #: Earlier names of the function, whose tasks it runs, too.
    former: tuple[str, ...]
    #: Exceptions that no retry can help.
    final: tuple[type[BaseException], ...]
    #: Both of a queue of its own.
    concurrency: int
    rate_limit: float


def _option(value: typing.Any) -> typing.Any:
    """An option as the HTTP API has it."""
    if isinstance(value, datetime.timedelta):
        return _seconds(value)
    if isinstance(value, datetime.datetime):
        # One without a time zone is by the clock of this machine.
        return value.astimezone().isoformat()
    if isinstance(value, TaskHandle):
        return value.id
    if isinstance(value, dict):
        return _options(value)
    return [_option(element) for element in value] if isinstance(value, (list, tuple)) else value


def _options(options: collections.abc.Mapping[str, typing.Any]) -> dict[str, typing.Any]:
    return {name: _option(value) for name, value in options.items()}


def _known(options: dict[str, typing.Any], names: collections.abc.Iterable[str], place: str) -> dict[str, typing.Any]:
    for name in options:
        if name not in names:
            near = difflib.get_close_matches(name, names, 1)
            raise TypeError(f"{place}: there is no option {name!r}" + (f", did you mean {near[0]!r}?" if near else ""))
    return options


class _Hooks:
    """Functions with one `yield`, each around something. The first one is the outermost."""

    def __init__(self) -> None:
        self.all: list[tuple[bool, collections.abc.Callable[[], typing.Any]]] = []

    def add(self, hook: H) -> H:
        if any(_is_of_program(inspect.unwrap(known), hook) for _, known in self.all):
            return hook
        is_async = inspect.isasyncgenfunction(hook)
        made = contextlib.asynccontextmanager(hook) if is_async else contextlib.contextmanager(hook) if inspect.isgeneratorfunction(hook) else hook
        self.all.append((is_async, made))
        return hook

    @contextlib.contextmanager
    def enter(self) -> collections.abc.Iterator[None]:
        """Those that are not `async`."""
        with contextlib.ExitStack() as stack:
            for is_async, hook in self.all:
                if not is_async:
                    stack.enter_context(hook())
            yield

    @contextlib.asynccontextmanager
    async def enter_async(self, *, only: bool = False) -> collections.abc.AsyncIterator[None]:
        """All of them. `only`: those that are `async`."""
        async with contextlib.AsyncExitStack() as stack:
            for is_async, hook in self.all:
                if is_async:
                    await stack.enter_async_context(hook())
                elif not only:
                    stack.enter_context(hook())
            yield


@dataclasses.dataclass(eq=False)
class Definition:
    """A function that runs tasks, and what its decorator says of it."""

    #: The type of its tasks.
    name: str
    function: Handler
    #: It is of the form `@apus.task("name")`, with payload and `Context`. Others have arguments, and the payload is an object of them.
    has_payload: bool = True
    #: How many tasks it gets at once, as a list; None: one, and no list.
    chunk: int | None = None
    options: dict[str, typing.Any] = dataclasses.field(default_factory=dict)
    around: _Hooks = dataclasses.field(default_factory=_Hooks)
    runs: str = "process"
    schedule: dict[str, typing.Any] | None = None
    within: float = 1
    former: tuple[str, ...] = ()
    final: tuple[type[BaseException], ...] = ()

    def __post_init__(self) -> None:
        call = getattr(self.function, "__call__", None)  # noqa: B004
        self.is_async = inspect.iscoroutinefunction(self.function) or inspect.iscoroutinefunction(call)

    def __reduce__(self) -> typing.Any:
        return operator.attrgetter("definition"), (self.function,)

    @property
    def queue(self) -> Queue | None:
        """With its limits, if the decorator names some."""
        queue = self.options.get("queue")
        return queue if hasattr(queue, "settings") else None

    @functools.cached_property
    def signature(self) -> inspect.Signature:
        return inspect.signature(self.function)

    @functools.cached_property
    def hints(self) -> dict[str, typing.Any]:
        try:
            return typing.get_type_hints(self.function)
        except TypeError:
            # Some things can be called and have no annotations, such as `functools.partial`.
            return {}

    @functools.cached_property
    def parameters(self) -> dict[str, _Shape]:
        """How its arguments travel."""
        shapes = _Shapes(is_loose=self.has_payload)
        made: dict[str, _Shape] = {}
        for name, parameter in self.signature.parameters.items():
            # After the payload comes the `Context`.
            place, kind = f"{self.name}({name})", typing.Any if self.has_payload and made else self.hints.get(name, typing.Any)
            if parameter.kind is parameter.VAR_POSITIONAL:
                kind = types.GenericAlias(tuple, (kind, ...))
            elif parameter.kind is parameter.VAR_KEYWORD:
                kind = types.GenericAlias(dict, (str, kind))
            made[name] = shapes.of(kind, place)
        return made

    @functools.cached_property
    def required(self) -> list[str]:
        """Parameters without a default."""
        return [name for name, parameter in self.signature.parameters.items()
                if parameter.default is parameter.empty and parameter.kind not in (parameter.VAR_POSITIONAL, parameter.VAR_KEYWORD)]

    @functools.cached_property
    def result(self) -> _Shape:
        """How what it returns travels."""
        return _Shapes().of(typing.Any if self.has_payload else self.hints.get("return", typing.Any), f"the result of {self.name}")

    def check(self) -> None:
        """Raises `TypeError` for what can never work."""
        if self.has_payload:
            return
        if next(iter(self.signature.parameters), "") in ("self", "cls"):
            raise TypeError(f"{self.name} is a method, and workers have no object to call it on: decorate a function outside of the class")
        if inspect.isgeneratorfunction(self.function) or inspect.isasyncgenfunction(self.function):
            raise TypeError(f"{self.name} has a `yield`, and what it yields cannot travel: return a list")
        # A type may be defined further below in the module. Then it is looked at when it is needed.
        with contextlib.suppress(NameError):
            self.parameters, self.result  # noqa: B018
            self._check_unique(self.options)
        if self.schedule and self.required:
            raise TypeError(f"{self.name}({self.required[0]}): needs a default, since a schedule gives no arguments")

    @functools.cached_property
    def gathering(self) -> str | None:
        """Its only parameter, if that is a list: there the lists of several submissions can be joined."""
        name, kind = next(((name, self.hints.get(name, list)) for name in self.signature.parameters), ("", None))
        is_list = (typing.get_origin(kind) or kind) in (list, collections.abc.Sequence)
        return name if is_list and len(self.signature.parameters) == 1 and not self.chunk else None

    def _check_unique(self, options: dict[str, typing.Any]) -> None:
        unique = options.get("unique")
        if isinstance(unique, dict) and unique.get("on_repeat") == "append" and not self.has_payload and not self.gathering:
            raise TypeError(f"{self.name}: with \"append\" a function has one parameter, a list in which those of the submissions are joined")

    # Submitting

    def call(self, options: dict[str, typing.Any], arguments: tuple[typing.Any, ...], named: dict[str, typing.Any]) -> Call[typing.Any]:
        """Raises `TypeError` if they are not the arguments of the function."""
        signature = _payload_alone if self.has_payload else self.signature
        try:
            bound = signature.bind(*arguments, **named)
        except TypeError as error:
            raise TypeError(f"{self.name}(): {error}") from None
        promised = {name: value for name, value in bound.arguments.items() if _Promise.stands_for(value)}
        if promised and (self.has_payload or self.chunk):
            raise TypeError(f"{self.name}: only a function with arguments takes steps as such. Name them in `after`, and read `results()`")
        if self.has_payload:
            bound.apply_defaults()
            values = dict(bound.arguments)
        else:
            try:
                values = {name: self.parameters[name].out(value, f"{self.name}({name})")
                          for name, value in bound.arguments.items() if name not in promised}
            except _Misfit as error:
                raise TypeError(f"{error}") from None
        payload = next(iter(values.values())) if self.has_payload or self.chunk else values
        if payload is values and "idempotency_key" in options:
            payload = self._whole(values)
        try:
            size = len(_json(payload))
        except _NoJSON as error:
            places = (_misfit(value, f"{self.name}({name})", ()) for name, value in values.items())
            raise _NoJSON(next(filter(None, places), f"{error}")) from None
        bound.apply_defaults()
        settled = {name: value(*bound.args, **bound.kwargs) if callable(value) else value for name, value in options.items()}
        if isinstance(unique := settled.get("unique"), dict) and callable(unique.get("key")):
            settled["unique"] = unique | {"key": _literal_key(unique["key"](*bound.args, **bound.kwargs))}
        elif callable(options.get("unique")):
            settled["unique"] = unique | {"key": _literal_key(unique.get("key"))} if isinstance(unique, dict) else _literal_key(unique)
        self._check_unique(settled)
        return Call(self, payload, _options(settled), size, promised)

    def _whole(self, values: dict[str, typing.Any]) -> dict[str, typing.Any]:
        """The payload of a call with a key: it says all that the key has seen, so calls of one meaning are one request.

        Defaults stand apart, whether they were named or not. A worker passes over those of parameters that it does not know yet.
        """
        defaults: dict[str, typing.Any] = {}
        for name, parameter in self.signature.parameters.items():
            # A default that cannot travel stays where it is.
            with contextlib.suppress(TypeError):
                if parameter.default is not parameter.empty:
                    default = self.parameters[name].out(parameter.default, name)
                    if name not in values or _json(values[name]) == _json(default):
                        defaults[name] = default
        given = {name: value for name, value in values.items() if name not in defaults}
        return given | {_DEFAULTS: defaults} if defaults else given

    # Running

    def run(self, task: dict[str, typing.Any], context: Context) -> typing.Any:
        """Runs an attempt. `task` is as `POST /api/leases` tells it. Returns its result as JSON, or an awaitable of that.

        `apus.current` is `context` meanwhile, and the hooks of `around` are around it. Of a chunk the payload is a list, and so is the
        result: an exception in it is how one of the tasks has failed.
        """
        _codec.open(context)
        if self.is_async:
            return self._run_async(task["payload"], context)
        with _attempt(context), self.around.enter():
            arguments, named, told = self._prepare(task["payload"], context)
            result = self.function(*arguments, **named)
            return self._await(result, context, told) if inspect.isawaitable(result) else told(result)

    async def _run_async(self, payload: typing.Any, context: Context) -> typing.Any:
        with _attempt(context):
            async with self.around.enter_async():
                arguments, named, told = self._prepare(payload, context)
                return told(await self.function(*arguments, **named))

    @staticmethod
    async def _await(result: collections.abc.Awaitable[typing.Any], context: Context, told: _Told) -> typing.Any:
        """Of a function that is not `async` itself, and returns something to wait for."""
        with _attempt(context):
            return told(await result)

    def _prepare(self, payload: typing.Any, context: Context) -> tuple[collections.abc.Sequence[typing.Any], dict[str, typing.Any], _Told]:
        """What the function is called with, and what makes JSON of its result."""
        names, payload = list(self.parameters), _codec.opened(payload, "payload")
        if self.has_payload:
            given = [self._back(names[0], payload, "payload"), context][:len(names)] if names else []
            if given and isinstance(given[0], list):
                context._known["batch"] = None, list(payload), list(given[0])
            return given, {}, self._told
        if isinstance(payload, list) and self.gathering:
            payload = _beside("gathering", "joined")(self.gathering, payload)
        # A schedule says nothing.
        payload = {} if payload is None else payload
        if not isinstance(payload, dict):
            raise _invalid(f"{self.name}: must be an object of arguments, got {payload!a:.80}")
        if _RESULTS in payload:
            payload = _beside("workflows", "filled")(payload, context)
        defaults = payload.get(_DEFAULTS)
        if isinstance(defaults, dict):
            payload = {name: value for name, value in (defaults | payload).items() if name in names or name not in defaults and name != _DEFAULTS}
        if unknown := sorted(set(payload) - set(names)):
            raise _invalid(f"{self.name}() has no parameter {unknown[0]!r}")
        if missing := [name for name in self.required if name not in payload]:
            raise _invalid(f"{self.name}({missing[0]}) is missing")
        values = {name: self._back(name, payload[name], f"{self.name}({name})") for name in names if name in payload}
        if self.gathering in values and isinstance(values[self.gathering], list):
            context._known["batch"] = self.gathering, list(payload[self.gathering]), list(values[self.gathering])
        bound = inspect.BoundArguments(self.signature, values)
        return bound.args, bound.kwargs, self._told

    def _back(self, name: str, value: typing.Any, place: str) -> typing.Any:
        try:
            return self.parameters[name].back(value, place)
        except _Misfit as error:
            raise _invalid(error) from None

    def _told(self, result: typing.Any) -> typing.Any:
        try:
            # What a function returns that is to return nothing is no reason to do its work again.
            return None if self.result.forms == {"null"} else _codec.write(self.name, self.result.out(result, "result"), "result")
        except _Misfit as error:
            raise _invalid(error, "invalid_result") from None
        except _NoJSON as error:
            raise _invalid(error, "result_not_json") from None


_Told = collections.abc.Callable[[typing.Any], typing.Any]
_payload_alone = inspect.signature(lambda payload=None: None)


def _invalid(reason: object, type: str = "invalid_payload") -> Failure:
    return Failure(_codec.told(reason), type=type, retryable=False)


class _Promise:
    """Stands for a value that a step of a workflow gets when it runs."""

    @staticmethod
    def stands_for(argument: typing.Any) -> bool:
        return isinstance(argument, _Promise) or (
            isinstance(argument, (list, tuple)) and bool(argument) and all(isinstance(each, _Promise) for each in argument))


@dataclasses.dataclass(frozen=True)
class Call(typing.Generic[R]):
    """A call that is still to be submitted. Two are equal if function and arguments are."""

    definition: Definition
    payload: typing.Any
    #: As `POST /api/tasks` takes them.
    options: dict[str, typing.Any] = dataclasses.field(default_factory=dict, compare=False)
    #: Of the payload, in bytes.
    size: int = dataclasses.field(default=0, compare=False, repr=False)
    #: Arguments that are steps of a workflow, or lists of them.
    promised: dict[str, typing.Any] = dataclasses.field(default_factory=dict, compare=False)

    def __repr__(self) -> str:
        return f"{self.definition.name}.call({self.payload!r})"

    @property
    def body(self) -> dict[str, typing.Any]:
        if self.promised:
            raise TypeError(f"{self.definition.name}({next(iter(self.promised))}): is a step, so add the call to its workflow")
        return {"task_type": self.definition.name, "payload": self.payload} | self.options


@dataclasses.dataclass(frozen=True)
class TaskHandle(typing.Generic[R]):
    """A task that the cluster has. Its nodes are those of `APUS_URL`."""

    id: str
    #: What makes a value of the result; None: it is JSON.
    definition: Definition | None = dataclasses.field(default=None, compare=False, repr=False)

    def result(self, timeout: float | None = 60) -> R:
        """Waits for what the function returns; with `timeout=None` for ever. Raises what `Client.result` does."""
        return self._back(_client().result(self.id, timeout))

    async def aresult(self, timeout: float | None = 60) -> R:
        return self._back(await _client(__getattr__("AsyncClient")).result(self.id, timeout))

    def _back(self, result: typing.Any) -> R:
        return typing.cast(R, self.definition.result.back(result, f"the result of {self.definition.name}") if self.definition else result)

    def wait(self, timeout: float | None = 60) -> str:
        """Waits for its end, and returns its status then. Raises `TimeoutError` if it does not end in time."""
        return str(_client()._ended(self.id, timeout)["status"])

    def status(self) -> str:
        return str(_client().task(self.id)["status"])

    def cancel(self) -> None:
        """Has it end without a result. If it runs it is told to stop."""
        _client().cancel(self.id)


class Task(typing.Generic[P, C, S, R]):
    """A function that runs tasks. What is here besides `__call__` is also on the function itself, which its decorator returns."""

    def __init__(self, definition: Definition, options: dict[str, typing.Any]) -> None:
        self.definition = definition
        self.options = options

    def __call__(self, *arguments: P.args, **named: P.kwargs) -> C:
        """Calls the function, here and now."""
        return typing.cast(C, self.definition.function(*arguments, **named))

    def call(self, *arguments: S.args, **named: S.kwargs) -> Call[R]:
        """A call for `submit_many`. Raises `TypeError` if an argument is not as its annotation says."""
        return self.definition.call(self.options, arguments, named)

    def submit(self, *arguments: S.args, **named: S.kwargs) -> TaskHandle[R]:
        """Has a worker call the function. Returns once the task is safe."""
        return typing.cast("TaskHandle[R]", _client().submit_call(self.call(*arguments, **named)))

    async def asubmit(self, *arguments: S.args, **named: S.kwargs) -> TaskHandle[R]:
        return typing.cast("TaskHandle[R]", await _client(__getattr__("AsyncClient")).submit_call(self.call(*arguments, **named)))

    def submit_in(self, cursor: typing.Any, /, *arguments: S.args, **named: S.kwargs) -> str:
        """Has a worker call the function if the cursor's transaction commits. See `Client.submit_in`."""
        return str(_beside("outbox", "add")(cursor, self.call(*arguments, **named).body))

    async def asubmit_in(self, cursor: typing.Any, /, *arguments: S.args, **named: S.kwargs) -> str:
        return str(await _beside("outbox", "add_async")(cursor, self.call(*arguments, **named).body))

    def with_options(self, **options: Unpack[Options]) -> Task[P, C, S, R]:
        """The same function, whose submissions say this, too."""
        return Task(self.definition, self.options | _known(dict(options), Options.__annotations__, f"{self.definition.name}.with_options"))

    def handle(self, id: str) -> TaskHandle[R]:
        """A task that was submitted before, perhaps by another process."""
        return TaskHandle(id, self.definition)


class Registry:
    """Functions that run tasks, and what is around them."""

    def __init__(self) -> None:
        #: By the type of their tasks. One may be there under its former names, too.
        self.definitions: dict[str, Definition] = {}
        self.handlers: dict[str, Handler] = {}
        #: What a function with arguments cannot have as its type.
        self.taken = _OF_NODES
        self._around = _Hooks()
        self._lifespan = _Hooks()
        #: What typed calls ask in place of the nodes of `APUS_URL`: it has `ask` and `rest`, as `_Nodes` do.
        self.nodes: typing.Any = None

    @typing.overload
    def task(self, name: collections.abc.Callable[P, _Async[R]], /) -> Task[P, _Async[R], P, R]: ...
    @typing.overload
    def task(self, name: collections.abc.Callable[P, R], /) -> Task[P, R, P, R]: ...
    @typing.overload
    def task(self, name: str | None = None, *, chunk: int, **policy: Unpack[Policy]) -> _ByChunk: ...
    @typing.overload
    def task(self, name: str, **policy: Unpack[Policy]) -> _ByPayload: ...
    @typing.overload
    def task(self, **policy: Unpack[Policy]) -> _ByArguments: ...

    def task(self, name: typing.Any = None, *, chunk: int | None = None, **policy: typing.Any) -> typing.Any:
        """Has a function run tasks.

        `@apus.task`, also with options: the type of its tasks is the function's name, or what `task_type="mails.send"` says. A submission has
        its arguments, which come as their annotations say: `resize.submit(Path("a.png"), width=100)`. Options are those of
        `POST /api/tasks`, and what `Policy` has.

        `@apus.task("resize")`: it gets the payload, and a `Context` if it has a second parameter; what it returns is the result. If its
        first parameter is annotated with a dataclass, it gets one, made of the payload's members.

        `chunk=200`: it gets a list of up to so many payloads, and returns a list of as many results. A `Failure` in it fails one of them.
        """
        # A method has its own reason to be refused.
        name = name.__func__ if isinstance(name, classmethod) else name
        if callable(name):
            return self._add(name, None, None, {})
        if not isinstance(name, (str, type(None))):
            raise TypeError(f"the type of tasks is a text, such as @apus.task(\"resize\"), got {name!r:.80}")
        return lambda function: self._add(function, name, chunk, dict(policy))

    def _add(self, function: Handler, name: str | None, chunk: int | None, policy: dict[str, typing.Any]) -> Handler:
        _known(policy, Policy.__annotations__, name or getattr(function, "__name__", "@apus.task"))
        if name and "task_type" in policy:
            raise TypeError(f"{name}: its type is named twice, by the text in front and by task_type={policy['task_type']!r}")
        type_name = name or policy.pop("task_type", None) or getattr(function, "__name__", "<")
        if not isinstance(type_name, str) or type_name.startswith("<"):
            raise TypeError(f"{function!r} has no name of its own: name the type of its tasks, such as @apus.task(task_type=\"resize\")")
        limits = {limit: policy.pop(limit) for limit in ("concurrency", "rate_limit") if limit in policy}
        if limits and "queue" in policy:
            raise TypeError(f"{type_name}: say {' and '.join(limits)} of the queue: apus.Queue(\"NAME\", {next(iter(limits))}=...)")
        if limits:
            policy["queue"] = _beside("policy", "Queue")(type_name.lower(), **limits)
        own = {key: policy.pop(key) for key in list(policy) if key not in Options.__annotations__}
        own["within"] = _option(own.get("within", 1))
        for key, kind in (("former", str), ("final", type)):
            value = own.get(key, ())
            own[key] = (value,) if isinstance(value, kind) else tuple(value)
        if wrong := [error for error in own["final"] if not isinstance(error, type) or not issubclass(error, BaseException)]:
            raise TypeError(f"{type_name}: final has exceptions that no retry can help, such as (ValueError,), got {wrong[0]!r:.80}")
        definition = (Definition if chunk is None else _beside("chunks", "Chunks"))(
            type_name, function, has_payload=bool(name) and not chunk, chunk=chunk, options=policy, around=self._around, **own)
        definition.check()
        served_types = (type_name, *definition.former)
        for served in served_types:
            cure = f"rename the function, or name its type: @apus.task(task_type=\"{getattr(function, '__module__', 'shop')}.{served}\")"
            if served in self.taken and not definition.has_payload:
                raise ValueError(f"nodes run tasks of type {served!r} themselves, so {_place_of(function)} would not get them: {cure}")
            known = self.handlers.get(served)
            if known and not _is_again(known, function):
                raise ValueError(f"there is a handler for {served!r} already: {_place_of(known)}, and now {_place_of(function)}: {cure}")
        if not (known := self.handlers.get(type_name)) or not _is_of_program(known, function):
            self.definitions.update(dict.fromkeys(served_types, definition))
            self.handlers.update(dict.fromkeys(served_types, function))
        if isinstance(function, types.FunctionType):
            made: Task[..., typing.Any, ..., typing.Any] = Task(definition, policy)
            for member in ("definition", "call", "submit", "asubmit", "submit_in", "asubmit_in", "with_options", "handle"):
                setattr(function, member, getattr(made, member))
        return function

    def around(self, hook: H) -> H:
        """Has a function with one `yield` be around each attempt. One that is `async` is around `async` functions only."""
        return self._around.add(hook)

    def lifespan(self, hook: H) -> H:
        """Has a function with one `yield` be around all work: of a process, or, if it is `async`, of an event loop."""
        return self._lifespan.add(hook)

    def definition(self, task_type: str) -> Definition:
        """Also of a function that somebody has put into `handlers`."""
        function, known = self.handlers[task_type], self.definitions.get(task_type)
        if not known or known.function is not function:
            known = self.definitions[task_type] = Definition(task_type, function, around=self._around)
        return known


def _place_of(function: Handler) -> str:
    return f"{function.__module__}.{function.__qualname__}" if isinstance(function, types.FunctionType) else f"{function!r}"


def _is_of_program(known: Handler, function: Handler) -> bool:
    """Whether `function` is one of the program that was started, whose module somebody imports by its name: the first one stays."""
    one, other = (getattr(each, "__code__", None) for each in (known, function))
    return bool(one and other and known.__module__ == "__main__" != function.__module__ and known.__qualname__ == function.__qualname__
                and (one.co_filename, one.co_firstlineno) == (other.co_filename, other.co_firstlineno))


def _is_again(known: Handler, function: Handler) -> bool:
    """The same line of a module that is loaded again, or typed anew where there are no files."""
    if _is_of_program(known, function):
        return True
    one, other = (getattr(each, "__code__", None) for each in (known, function))
    if not one or not other or known.__qualname__ != function.__qualname__ or known.__module__ != function.__module__:
        return False
    return (one.co_filename, one.co_firstlineno) == (other.co_filename, other.co_firstlineno) or not hasattr(sys.modules.get("__main__"), "__file__")


# Nodes


class _Herald(_Owned):
    """Says how far attempts are, in a thread of its own that begins with the first word: the latest of each, at most once a second."""

    def __init__(self, nodes: _Nodes) -> None:
        self.nodes = nodes
        self.is_over = False
        super().__init__()

    def _renew(self) -> None:
        self.news: dict[str, dict[str, typing.Any]] = {}
        self.change = threading.Condition()
        self.has_begun = False

    def end(self) -> None:
        with self.change:
            self.is_over = True
            self.change.notify()

    def tell(self, lease: str, news: dict[str, typing.Any]) -> None:
        _forks.notice()
        with self.change:
            self.news.setdefault(lease, {}).update(news)
            self.change.notify()
            if not self.has_begun:
                self.has_begun = True
                threading.Thread(target=self.run, name="apus-herald", daemon=True).start()

    def run(self) -> None:
        while not self.is_over:
            with self.change:
                self.change.wait_for(lambda: self.news or self.is_over)
                news, self.news = self.news, {}
            for lease, latest in news.items():
                try:
                    self.nodes.once("POST", f"/api/leases/{lease}/progress", _json(latest), timeout=5)
                except (Refused, Unavailable) as error:
                    log.debug("nobody hears how far an attempt is: %s", error)
            time.sleep(1)


class _Address(typing.NamedTuple):
    """Of a node, or of a proxy before it."""

    host: str
    port: int
    #: Below which the proxy has the node.
    path: str
    is_secure: bool
    #: `Host`, and who asks: the login of a proxy, which then has to add a token itself, or else the token.
    headers: dict[str, str]

    @classmethod
    def of(cls, url: str, token: str = "") -> _Address:
        parts = urllib.parse.urlsplit(url if "//" in url else f"http://{url}")
        if parts.scheme not in ("http", "https") or not parts.hostname:
            raise ValueError(f"{url!r} is no address of a node: expected one such as http://127.0.0.1:8000")
        is_secure = parts.scheme == "https"
        login = f"{urllib.parse.unquote(parts.username or '')}:{urllib.parse.unquote(parts.password or '')}"
        headers = {"Authorization": f"Basic {base64.b64encode(login.encode()).decode()}"} if parts.username else {}
        if token:
            headers.setdefault("Authorization", f"Bearer {token}")
        host = f"[{parts.hostname}]" if ":" in parts.hostname else parts.hostname.encode("idna").decode()
        usual = 443 if is_secure else 80
        headers["Host"] = host if parts.port in (None, usual) else f"{host}:{parts.port}"
        return cls(parts.hostname, parts.port or usual, parts.path.rstrip("/"), is_secure, headers)

    @property
    def name(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


@functools.cache
def _tls() -> ssl.SSLContext:
    """Believes whom the system does, or `SSL_CERT_FILE`."""
    return ssl.create_default_context()


class _Answer(typing.NamedTuple):
    status: int
    retry_after: str | None
    body: bytes
    #: Its connection takes no further request.
    is_last: bool


class _Reader:
    """Reads one answer in HTTP/1.1 from what a connection brings, for threads and for event loops.

    With `http.client` a request takes twice the processor time, and leaves in two packets.
    """

    STATUS = re.compile(rb"HTTP/1\.([01]) (\d\d\d)(?: |$)")
    #: Of a head, or of the line before a chunk.
    HEAD_BYTES = 1 << 16

    def __init__(self, method: str) -> None:
        self.method = method
        self.received = bytearray()
        self.has_ended = False
        self.steps = self.answer()

    def take(self, data: bytes) -> _Answer | None:
        """No data: the connection has ended. None: there is more to come. Raises `ConnectionError` if there will be no answer."""
        self.received += data
        self.has_ended = not data
        try:
            next(self.steps)
        except StopIteration as end:
            return typing.cast(_Answer, end.value)
        if not data:
            raise ConnectionResetError("it has closed the connection")
        return None

    def answer(self) -> collections.abc.Generator[None, None, _Answer]:
        status = 100
        while status < 200:
            first, *lines = (yield from self.until(b"\r\n\r\n")).split(b"\r\n")
            if not (found := self.STATUS.match(first)):
                raise ConnectionError(f"its answer is no HTTP: {first[:80]!r}")
            status, is_old = int(found[2]), found[1] == b"0"
        told = {name.lower(): value.strip() for name, _, value in (line.partition(b":") for line in lines)}
        connection = told.get(b"connection", b"").lower()
        is_last = b"close" in connection or is_old and b"keep-alive" not in connection
        if self.method == "HEAD" or status in (204, 304):
            body = b""
        elif b"chunked" in told.get(b"transfer-encoding", b"").lower():
            body = yield from self.chunks()
        elif b"content-length" in told:
            body = yield from self.exactly(self.length(told[b"content-length"], 10))
        else:
            while not self.has_ended:
                yield
            body, is_last = bytes(self.received), True
        return _Answer(status, told.get(b"retry-after", b"").decode("latin-1") or None, body, is_last or bool(self.received))

    def chunks(self) -> collections.abc.Generator[None, None, bytes]:
        chunks = []
        while size := self.length((yield from self.until(b"\r\n")).partition(b";")[0].strip(), 16):
            chunks.append((yield from self.exactly(size + 2))[:-2])
        while (yield from self.until(b"\r\n")):
            pass
        return b"".join(chunks)

    def until(self, end: bytes) -> collections.abc.Generator[None, None, bytes]:
        while (place := self.received.find(end, 0, self.HEAD_BYTES)) < 0:
            if len(self.received) >= self.HEAD_BYTES:
                raise ConnectionError(f"its answer is no HTTP: {bytes(self.received[:80])!r}")
            yield
        text = bytes(self.received[:place])
        del self.received[:place + len(end)]
        return text

    def exactly(self, count: int) -> collections.abc.Generator[None, None, bytes]:
        while len(self.received) < count:
            yield
        text = bytes(memoryview(self.received)[:count])
        del self.received[:count]
        return text

    @staticmethod
    def length(text: bytes, base: int) -> int:
        with contextlib.suppress(ValueError):
            if text.isalnum():
                return int(text, base)
        raise ConnectionError(f"its answer has no length: {text[:80]!r}")


class _Connection:
    """To one node, for one thread."""

    def __init__(self, address: _Address) -> None:
        self.address = address
        self.sock: socket.socket | None = None
        self.timeout: float | None = None
        self.is_cut = False

    def connect(self) -> socket.socket:
        failure = OSError("it has no address")
        for family, kind, protocol, _, address in socket.getaddrinfo(self.address.host, self.address.port, type=socket.SOCK_STREAM):
            with _forks.lock:
                self.sock = socket.socket(family, kind, protocol)
                _forks.sockets.add(self.sock)
            try:
                self.sock.settimeout(self.timeout)
                if self.is_cut:
                    raise ConnectionAbortedError("it is not wanted any more")
                self.sock.connect(address)
                self.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                if self.address.is_secure:
                    with _forks.lock:
                        secure = self.sock = _tls().wrap_socket(self.sock, server_hostname=self.address.host, do_handshake_on_connect=False)
                        _forks.sockets.add(secure)
                    secure.do_handshake()
                return self.sock
            except OSError as error:
                self.close()
                failure = error
        raise failure

    def ask(self, method: str, request: bytes) -> _Answer:
        opened = self.sock or self.connect()
        opened.sendall(request)
        reader = _Reader(method)
        while (answer := reader.take(opened.recv(1 << 16))) is None:
            pass
        if answer.is_last:
            self.close()
        return answer

    def close(self) -> None:
        opened, self.sock = self.sock, None
        if opened:
            opened.close()

    def cut(self) -> None:
        """Has whoever waits for it go on at once. From any thread, and from signal handlers."""
        self.is_cut = True
        if opened := self.sock:
            with contextlib.suppress(OSError):
                # One with TLS would forget its keys while another thread still reads.
                socket.socket.shutdown(opened, socket.SHUT_RDWR)


class _Content(bytes):
    """A body that is sent as it is."""


#: What a request wants whose answer is no JSON.
_CONTENT: dict[str, type] = {}


def _body(body: typing.Any) -> bytes | None:
    return body if body is None or isinstance(body, _Content) else _json(body)


class _Addresses(_Owned):
    """Of nodes, of which one is asked at a time: the next one when it fails."""

    def __init__(self, urls: collections.abc.Sequence[str], token: str | None = None) -> None:
        urls = urls or [url for url in re.split(r"[,\s]+", os.environ.get("APUS_URL", "")) if url]
        if not urls:
            raise ValueError("name at least one node, such as http://127.0.0.1:8000, here or in the environment variable APUS_URL")
        # Files of secrets mostly end with a line end.
        token = (os.environ.get("APUS_TOKEN", "") if token is None else token).strip()
        if token and not re.fullmatch(r"apus_[A-Za-z0-9._-]+", token):
            raise ValueError("the token (APUS_TOKEN) is none: expected one word that begins with apus_, as `apus token add` prints it")
        self.addresses = [_Address.of(url, token) for url in urls]
        #: Whether the log has said that none answers. Several desks may ask them.
        self.are_missed = False
        super().__init__()

    def _renew(self) -> None:
        self.current = random.randrange(len(self.addresses))

    def fail(self, failed: int) -> None:
        """The node did not answer: the next one is asked, by everybody."""
        if self.current == failed:
            self.current = (failed + 1) % len(self.addresses)

    def read(self, node: int, status: int, retry_after: str | None, text: bytes, wants: dict[str, type] | None) -> typing.Any:
        """What an answer says. `wants`: the members that it has to have.

        Raises `Refused` if the request is wrong, `Unavailable` if another node, or a later time, may help. What no node says is the
        latter, such as the page of a proxy whose node restarts.
        """
        if wants is _CONTENT and status == 200:
            return text
        try:
            answer = json.loads(text or b"null")
            is_json = True
        except (ValueError, RecursionError):
            answer, is_json = None, False
        members = answer if isinstance(answer, dict) else {}
        if status < 300 and is_json and all(isinstance(members.get(member), kind) for member, kind in (wants or {}).items()):
            return answer
        said = f"{self.addresses[node].name}: status {status}, " + (f"{text[:200].decode(errors='replace')!r}" if text else "and nothing else")
        if 400 <= status < 500 and not (status in (408, 409, 421, 429) and retry_after) and (members or status == 413):
            raise Refused(status, members or {"status": status, "detail": said})
        self.fail(node)
        raise Unavailable(members.get("detail", said) if status >= 300 else said)


def _pauses(deadline: float) -> collections.abc.Iterator[float]:
    """How long to rest before each next try, until the deadline."""
    pause = 0.05
    while time.monotonic() + pause <= deadline:
        yield pause * random.uniform(0.5, 1)
        pause = min(1, pause * 2)


def _quoted(text: str) -> str:
    """A text in a header, by RFC 9651."""
    if text.isascii() and text.isprintable():
        return '"' + text.replace("\\", "\\\\").replace('"', '\\"') + '"'
    return '%"' + "".join(chr(byte) if 0x20 <= byte < 0x7F and byte not in b'%"' else f"%{byte:02x}" for byte in _text(text).encode()) + '"'


def _literal_key(key: typing.Any) -> typing.Any:
    """A computed unique key is data: its braces are escaped, so that a node does not read it as a template."""
    return key.replace("%", "%25").replace("{", "%7B") if isinstance(key, str) and "{{" in key else key


def _segment(name: typing.Any) -> str:
    """An id or a name as one part of a path. It may come from a stranger, as from the URL of a page."""
    text = f"{_option(name)}"
    # A proxy may undo the escapes, and then follows the dots to another route.
    if not text or {".", ".."} & set(text.split("/")):
        raise Refused(404, {"status": 404, "detail": f"{text!r} can be no name and no id"})
    return urllib.parse.quote(text, safe="")


def _head(address: _Address, method: str, path: str, headers: dict[str, str]) -> bytes:
    """A request up to the length of its body."""
    target = urllib.parse.quote(address.path + path, safe=string.punctuation)
    lines = [f"{method} {target} HTTP/1.1", *(f"{name}: {value}" for name, value in (address.headers | headers).items())]
    for line in lines:
        if "\r" in line or "\n" in line:
            raise ValueError(f"a line of a request must not have a line break: {line!r}")
    return "\r\n".join(lines).encode()


def _request(address: _Address, method: str, path: str, body: bytes | None, headers: dict[str, str] | None) -> bytes:
    head = _head(address, method, path, ({"Content-Type": "application/json"} if body else {}) | (headers or {}))
    return b"%s\r\nContent-Length: %d\r\n\r\n%s" % (head, len(body or b""), body or b"")


class _Nodes(_Addresses):
    """Connections to whichever node answers, one for each thread."""

    def _renew(self) -> None:
        super()._renew()
        self.local = threading.local()

    def connection(self, timeout: float) -> _Connection:
        _forks.notice()
        address = self.addresses[self.current]
        held: _Connection | None = getattr(self.local, "held", None)
        if held is None or held.address != address:
            self.drop()
            held = self.local.held = _Connection(address)
        if held.sock and held.timeout != timeout:
            held.sock.settimeout(timeout)
        held.timeout = timeout
        return held

    def drop(self) -> None:
        held: _Connection | None = getattr(self.local, "held", None)
        if held:
            held.close()
        self.local.held = None

    def fail(self, failed: int) -> None:
        self.drop()
        super().fail(failed)

    def once(
        self, method: str, path: str, body: bytes | None, timeout: float, *, wants: dict[str, type] | None = None,
        headers: dict[str, str] | None = None,
    ) -> typing.Any:
        """Asks one node. `read` has what it raises."""
        node = self.current
        address = self.addresses[node]
        try:
            answer = self.connection(timeout).ask(method, _request(address, method, path, body, headers))
        except OSError as error:
            self.fail(node)
            raise Unavailable(f"{address.name}: {error or type(error).__name__}") from error
        except BaseException:
            # Nobody may get the answer that is still to come.
            self.drop()
            raise
        return self.read(node, answer.status, answer.retry_after, answer.body, wants)

    def ask(
        self, method: str, path: str, body: typing.Any = None, *, timeout: float = 30, wait: float = 0, wants: dict[str, type] | None = None,
        headers: dict[str, str] | None = None,
    ) -> typing.Any:
        """Asks one node after the other until one answers, or `timeout` is over."""
        data = _body(body)
        deadline = time.monotonic() + timeout
        pauses = _pauses(deadline)
        while True:
            try:
                return self.once(method, path, data, max(1, min(10, deadline - time.monotonic())) + wait, wants=wants, headers=headers)
            except Unavailable:
                if (pause := next(pauses, None)) is None:
                    raise
            self.rest(pause)

    @staticmethod
    def rest(seconds: float) -> None:
        time.sleep(seconds)


# Clients


class _Steps:
    """What clients do, whoever waits for the answers: `ask` and `rest` of `nodes` may be `async` or not."""

    def __init__(self, nodes: typing.Any, timeout: float = 30) -> None:
        self._nodes = nodes
        self.timeout = timeout

    async def _ask(self, method: str, path: str, body: typing.Any = None, **options: typing.Any) -> typing.Any:
        answer = self._nodes.ask(method, path, body, timeout=self.timeout, **options)
        return _codec.read(await answer if inspect.isawaitable(answer) else answer)

    async def _rest(self, seconds: float) -> None:
        rest = self._nodes.rest(seconds)
        if inspect.isawaitable(rest):
            await rest

    def _keyed(self, body: dict[str, typing.Any]) -> dict[str, typing.Any]:
        """With a key, so that a request can be repeated whose answer is lost. It is encoded once, so each repeat has the same bytes."""
        body = _codec.write_tasks(body)
        if "idempotency_key" in body:
            return body
        # As long as the request may be repeated, at least.
        window = min(max(_KEY_WINDOW, 2 * self.timeout), _LONGEST_KEY_WINDOW)
        return {"idempotency_key": f"{uuid.uuid4()}", "idempotency_window": window} | body

    async def submit(self, /, task_type: str, payload: typing.Any = None, **options: typing.Any) -> str:
        """Submits a task, and returns its id once it is safe.

        `options` are the fields of `POST /api/tasks`: priority, queue, delay, max_retries ... If an answer is lost the request is
        repeated under an idempotency key, so there is one task all the same. Nodes forget a key of yours after a day, and one that
        this function makes after 10 minutes, unless `idempotency_window` says otherwise.
        """
        body = self._keyed({"task_type": task_type, "payload": payload} | _options(options))
        with _submitting([task_type], are_declared=False) as headers:
            return str((await self._ask("POST", "/api/tasks", body, headers=headers, wants={"id": str}))["id"])

    async def submit_many(self, calls: collections.abc.Iterable[Call[R]]) -> list[TaskHandle[R]]:
        """Submits calls of functions: `client.submit_many(resize.call(photo) for photo in photos)`. Returns once all of them are safe.

        They go in batches, of which no answer can be lost either. Raises `Refused`, which names the first call that the cluster does not
        take; others may be submitted then.
        """
        return typing.cast("list[TaskHandle[R]]", await _beside("batches", "submit_many")(self, calls))

    async def submit_call(self, call: Call[R]) -> TaskHandle[R]:
        """The same of one call."""
        with _submitting([call.definition.name]) as headers:
            answer = await self._ask("POST", "/api/tasks", self._keyed(call.body), headers=headers, wants={"id": str})
        return TaskHandle(answer["id"], call.definition)

    async def task(self, id: str, wait: float = 0) -> dict[str, typing.Any]:
        """All that is known of a task; with `wait`, once it has ended or so many seconds are over."""
        wait = min(wait, 60)
        answer = await self._ask("GET", f"/api/tasks/{_segment(id)}?wait={wait:g}", wait=wait, wants={"status": str})
        return typing.cast(dict[str, typing.Any], answer)

    async def ended(self, id: str, timeout: float | None = 60) -> dict[str, typing.Any]:
        """All that is known of a task, once it has ended. Raises `TimeoutError` if it does not in time; None: it may take for ever."""
        timeout = math.inf if timeout is None else timeout
        deadline = time.monotonic() + timeout
        while True:
            task = await self.task(id, wait=max(0, min(20, deadline - time.monotonic())))
            if task["status"] in _ENDS:
                return task
            if time.monotonic() >= deadline:
                raise TimeoutError(f"task {id} is still {task['status']} after {round(timeout, 2):g} s{await self._reason(id)}")

    async def _reason(self, id: str) -> str:
        """Why a task has not ended, if a node answers at once."""
        with contextlib.suppress(Refused, Unavailable):
            answer = self._nodes.ask("GET", f"/api/tasks/{_segment(id)}/why", timeout=0, wants={"detail": str})
            return f": {(await answer if inspect.isawaitable(answer) else answer)['detail']}"
        return ""

    async def result(self, id: str, timeout: float | None = 60) -> typing.Any:
        """Waits for the result of a task; with `timeout=None` for ever.

        Raises `TaskFailed` if it ends without one, `TimeoutError` if it does not end in time, and `Unavailable` if the nodes that keep a
        large result do not answer.
        """
        deadline = time.monotonic() + (math.inf if timeout is None else timeout)
        while True:
            task = await self.ended(id, max(0, deadline - time.monotonic()))
            if task["status"] != "completed":
                raise TaskFailed(task)
            size = task.get("result_bytes") or 0
            if task["result"] is not None or size <= len("null"):
                return _codec.whole(task["result"], "result")
            if not task.get("result_holders"):
                raise TaskFailed(task | {"error": {"type": "result_lost", "message": f"nobody has its result of {size} bytes any more"}})
            if time.monotonic() >= deadline:
                raise Unavailable(f"task {id} is completed, and none of {task['result_holders']}, which keep its result, answers")
            await self._rest(0.2)

    async def call(self, method: str, path: str, body: typing.Any = None) -> typing.Any:
        """Everything else that nodes can do: `client.call("PATCH", "/api/queues/mail", {"rate_limit": 5})`."""
        return await self._ask(method, path, _codec.write_tasks(body, path))

    async def cancel(self, id: str) -> None:
        """Has a task end without a result. One that runs is told to stop."""
        await self._ask("DELETE", f"/api/tasks/{_segment(id)}")

    async def complete(self, id: _Id, result: typing.Any = None) -> bool:
        """Ends a task of the type `apus.wait` with a result. False: it had ended before, perhaps by this call, if an answer was lost."""
        return bool((await self.call("POST", f"/api/tasks/{_segment(id)}/complete", {"result": result}))["recorded"])

    async def fail(self, id: _Id, message: str = "", *, type: str = "rejected") -> bool:
        """The same with a failure."""
        return bool((await self.call("POST", f"/api/tasks/{_segment(id)}/fail", {"type": type, "message": message}))["recorded"])

    async def signal(self, name: str, value: typing.Any = True, *, ttl: _Duration | None = None) -> bool:
        """Gives a signal its value, for tasks that wait for it now or within `ttl` (a week). False: it had one before, which stays."""
        query = "" if ttl is None else f"?ttl={math.ceil(_option(ttl))}"
        return bool((await self.call("POST", f"/api/signals/{_segment(name)}{query}", value))["recorded"])

    async def upload(
        self, file: bytes | str | os.PathLike[str], *, name: str | None = None, content_type: str | None = None, ttl: _Duration | None = None,
    ) -> str:
        """Stores some bytes, or the file at a path, where each node can hand them out. Returns their id. `ttl`: for how long (a day)."""
        if not isinstance(file, (bytes, bytearray, memoryview)):
            with open(file, "rb") as opened:  # noqa: ASYNC230  It is small.
                name, file = name or os.path.basename(file), opened.read(_FILE_BYTES + 1)
        if len(content := _Content(file)) > _FILE_BYTES:
            raise Refused(413, {"status": 413, "detail": f"a file may have {_FILE_BYTES} bytes, this one has more"})
        query = {"name": name, "ttl": None if ttl is None else math.ceil(_option(ttl))}
        path = "/api/files?" + urllib.parse.urlencode({key: value for key, value in query.items() if value is not None}, quote_via=urllib.parse.quote)
        guessed, packing = mimetypes.guess_type(name or "")
        headers = {"Content-Type": content_type or (None if packing else guessed) or "application/octet-stream"}
        return str((await self._ask("POST", path.rstrip("?"), content, headers=headers, wait=_FILE_PATIENCE, wants={"id": str}))["id"])

    async def download(self, id: str) -> bytes:
        """What `upload` has stored."""
        return bytes(await self._ask("GET", f"/api/files/{_segment(id)}", wait=_FILE_PATIENCE, wants=_CONTENT))

    async def submit_workflow(self, workflow: Workflow) -> WorkflowHandle:
        """See `Workflow.submit`."""
        return await workflow._send(self)

    async def retry(self, id: _Id, payloads: collections.abc.Mapping[str, typing.Any] | None = None, /, **more: typing.Any) -> None:
        """Runs again what has not completed, of a workflow or of a task, and with other payloads if need be.

        Those of a workflow's steps go by their refs: `client.retry(order, pay=13)`. That of a task is `payload=13`. A call may stand for each.
        """
        await _beside("workflows", "retry")(self, _option(id), {**(payloads or {}), **more})


def _waiting(steps: collections.abc.Callable[typing.Concatenate[_Steps, P], _Async[A]]) -> collections.abc.Callable[typing.Concatenate[Client, P], A]:
    """The same in the thread that asks: over `_Nodes` no step ever waits for a loop."""

    @functools.wraps(steps)
    def run(self: Client, /, *arguments: P.args, **named: P.kwargs) -> A:
        try:
            steps(self._steps, *arguments, **named).send(None)
        except StopIteration as end:
            return typing.cast(A, end.value)
        raise RuntimeError("it waits for an event loop")

    return run


class Client:
    """Submits tasks, and gets their results. One for all threads. Without an address it asks the nodes of `APUS_URL`.

    `token` is for a cluster that wants one; without it, that of `APUS_TOKEN` is sent, if there is one.
    """

    def __init__(self, *nodes: str, timeout: float = 30, token: str | None = None) -> None:
        self._steps = _Steps(_Nodes(nodes, token), timeout)

    @classmethod
    def _over(cls, nodes: typing.Any) -> Client:
        made = cls.__new__(cls)
        made._steps = _Steps(nodes)
        return made

    @property
    def timeout(self) -> float:
        """For how long nodes are asked until one answers, in seconds."""
        return self._steps.timeout

    @timeout.setter
    def timeout(self, seconds: float) -> None:
        self._steps.timeout = seconds

    submit = _waiting(_Steps.submit)
    submit_many = _waiting(_Steps.submit_many)
    submit_call = _waiting(_Steps.submit_call)
    task = _waiting(_Steps.task)
    result = _waiting(_Steps.result)
    call = _waiting(_Steps.call)
    cancel = _waiting(_Steps.cancel)
    complete = _waiting(_Steps.complete)
    fail = _waiting(_Steps.fail)
    signal = _waiting(_Steps.signal)
    upload = _waiting(_Steps.upload)
    download = _waiting(_Steps.download)
    submit_workflow = _waiting(_Steps.submit_workflow)
    retry = _waiting(_Steps.retry)
    _ended = _waiting(_Steps.ended)

    def submit_in(self, cursor: typing.Any, /, task_type: str, payload: typing.Any = None, **options: typing.Any) -> str:
        """Submits a task if the transaction of a cursor commits, and else not. Returns the task's idempotency key.

        No node is asked: the task is a row of the table `apus_outbox`, until a `Relay` has sent it.
        """
        return str(_beside("outbox", "add")(cursor, {"task_type": task_type, "payload": payload} | _options(options)))

    def backup(self, path: str | os.PathLike[str], *, only_settings: bool = False) -> dict[str, typing.Any]:
        """Writes settings, keys, tasks and workflows to a file, which gets its name when it is whole. Returns its last line: the counts."""
        return dict(_beside("backups", "backup")(self._steps._nodes, self.timeout, path, only_settings))

    def restore(
        self, path: str | os.PathLike[str], *, paused: bool = False, keep_settings: bool = False, foreign: bool = False,
    ) -> dict[str, typing.Any]:
        """Takes a backup in, and returns the sums of what `POST /api/import` answers. Known tasks are passed over.

        A task that ended after its line was written runs again. Raises `ValueError`, and changes nothing, if the file is not whole.
        """
        flags = {"paused": paused, "keep_settings": keep_settings, "foreign": foreign}
        return dict(_beside("backups", "restore")(self._steps._nodes, self.timeout, path, **flags))


@functools.cache
def _made(kind: typing.Any, urls: str, token: str) -> typing.Any:
    """One for each value of `APUS_URL` and `APUS_TOKEN`."""
    return kind()


def _client(kind: typing.Any = Client) -> typing.Any:
    """That of typed calls."""
    if _default.nodes is not None:
        return kind._over(_default.nodes)
    return _made(kind, os.environ.get("APUS_URL", ""), os.environ.get("APUS_TOKEN", ""))


def submit_many(calls: collections.abc.Iterable[Call[R]]) -> list[TaskHandle[R]]:
    """See `Client.submit_many`; `AsyncClient` has it, too."""
    return typing.cast("list[TaskHandle[R]]", _client().submit_many(calls))


# Where handlers run


class _Thread(threading.Thread):
    """Runs handlers. No end of a process waits for it, since a handler may hang; but for threads that handlers make, unless they say otherwise."""

    def __init__(self, work: collections.abc.Callable[[], None], name: str) -> None:
        self.has_begun = False
        super().__init__(target=work, name=name, daemon=True)

    @property
    def daemon(self) -> bool:
        """Read when it begins, and then by threads that it makes: they are what it is."""
        return not self.has_begun

    @daemon.setter
    def daemon(self, _: bool) -> None:
        raise RuntimeError("cannot set daemon status of active thread")

    def run(self) -> None:
        self.has_begun = True
        super().run()


class _Threads:
    """Threads for handlers, which are used again: functions keep things in `threading.local`."""

    def __init__(self) -> None:
        self.jobs: queue.SimpleQueue[collections.abc.Callable[[], None] | None] = queue.SimpleQueue()
        self.idle = threading.Semaphore(0)
        self.count = 0

    def begin(self, job: collections.abc.Callable[[], None]) -> None:
        self.jobs.put(job)
        if not self.idle.acquire(blocking=False):
            _Thread(self.work, f"apus-handler_{self.count}").start()
            self.count += 1

    def work(self) -> None:
        while job := self.jobs.get():
            job()
            del job
            self.idle.release()

    def end(self) -> None:
        for _ in range(self.count):
            self.jobs.put(None)


class _Loop(threading.Thread):
    """An event loop for `async` handlers, with what `lifespan` says around them. Raises what that does."""

    def __init__(self, lifespan: _Hooks) -> None:
        super().__init__(name="apus-loop", daemon=True)
        self.lifespan = lifespan
        self.is_blocked = False
        #: How often it has not answered.
        self.silence = 0
        #: What nobody waits for any more. Its `finally` may still run.
        self.interrupted: weakref.WeakSet[asyncio.Task[typing.Any]] = weakref.WeakSet()
        self.made: queue.SimpleQueue[asyncio.AbstractEventLoop | BaseException] = queue.SimpleQueue()
        self.start()
        made = self.made.get()
        if isinstance(made, BaseException):
            raise made
        self.loop = made

    def run(self) -> None:
        try:
            # It ends what handlers have left, too.
            asyncio.run(self.live())
        except BaseException as error:
            self.made.put(error)
            log.exception("an event loop has ended")

    async def live(self) -> None:
        self.over = asyncio.Event()
        async with self.lifespan.enter_async(only=True):
            self.made.put(asyncio.get_running_loop())
            await self.over.wait()
            if left := list(self.interrupted):
                await asyncio.wait(left, timeout=_LAST_SECONDS / 8)

    def end(self) -> None:
        with contextlib.suppress(RuntimeError):
            self.loop.call_soon_threadsafe(self.over.set)

    def look(self) -> None:
        """Asks whether it goes on. Once it has not for too long, the log names what holds it up."""
        self.silence += 1
        if self.silence == 1:
            with contextlib.suppress(RuntimeError):
                self.loop.call_soon_threadsafe(self.answer)
        elif self.silence == 1 + _LOOP_PATIENCE / _LOOK:
            self.is_blocked = True
            running = asyncio.current_task(self.loop)
            log.error(
                "%s holds up all async handlers: what blocks belongs into `asyncio.to_thread`, or into a handler without `async`. "
                "Later ones begin on another loop\n%s", running.get_name() if running else "a callback", _stack(self.ident))

    def answer(self) -> None:
        self.silence = 0
        self.is_blocked = False


class _Turn:
    """Of a handler on a loop: one that it has not begun goes to another loop."""

    def __init__(self, result: collections.abc.Awaitable[typing.Any], running: _Running, loop: _Loop) -> None:
        self.loop = loop
        self.result = result
        self.running = running
        self.claim = threading.Lock()
        self.begun = threading.Event()
        self.is_interrupted = False
        self.ending: BaseException | None = None

    async def take(self) -> typing.Any:
        if not self.claim.acquire(blocking=False):
            return None
        self.begun.set()
        if current := asyncio.current_task():
            current.set_name(self.running.name)
            self.task = current
            self.running.interrupt = functools.partial(asyncio.get_running_loop().call_soon_threadsafe, self.interrupt)
            if self.running.context.stopped:
                self.interrupt()
        try:
            return await self.result
        except (SystemExit, KeyboardInterrupt) as error:
            # Out of a task they would end the loop, and with it the handlers of others.
            self.ending = error

    def interrupt(self) -> None:
        """Once: what it does at its end is not to be interrupted, too. A function with a `Context` asks that, and ends by itself."""
        if not self.is_interrupted and not self.running.has_context:
            self.is_interrupted = True
            self.loop.interrupted.add(self.task)
            self.task.cancel()

    def has_begun(self) -> bool:
        """Waits for a while. False: it never will."""
        return any(self.begun.wait(_LOOK) for _ in range(int(_LOOP_PATIENCE / _LOOK))) or not self.claim.acquire(blocking=False)


class _Loops:
    """One loop for all `async` handlers of a worker, so that they can share connections; and further ones while it is blocked."""

    def __init__(self, lifespan: _Hooks) -> None:
        self.lifespan = lifespan
        self.lock = threading.Lock()
        self.all: list[_Loop] = []

    def free(self) -> _Loop:
        with self.lock:
            found = next((loop for loop in self.all if loop.is_alive() and not loop.is_blocked), None)
            if not found:
                found = _Loop(self.lifespan)
                self.all.append(found)
            return found

    def run(self, result: collections.abc.Awaitable[typing.Any], running: _Running) -> typing.Any:
        """Waits for what a handler has returned."""
        while True:
            loop = self.free()
            turn = _Turn(result, running, loop)
            future = asyncio.run_coroutine_threadsafe(turn.take(), loop.loop)
            if turn.has_begun():
                running.loop, running.cancel = loop, future.cancel
                try:
                    value = future.result()
                except concurrent.futures.CancelledError:
                    running.context.check()
                    raise
                if turn.ending:
                    raise turn.ending
                return value
            loop.is_blocked = True

    def look(self) -> None:
        for loop in self.all:
            loop.look()

    def end(self, patience: float) -> None:
        for loop in self.all:
            loop.end()
        end = time.monotonic() + patience
        for loop in self.all:
            loop.join(max(0, end - time.monotonic()))


def _stack(thread: int | None) -> str:
    """What a thread does at the moment."""
    frame = sys._current_frames().get(thread or 0)
    return "".join(traceback.format_stack(frame)) if frame else "(the thread has ended)"


# Workers


@dataclasses.dataclass(eq=False)
class _Desk:
    """Asks for tasks, which have slots of their own. To the cluster it is a worker. A function with `chunk` has one for itself."""

    #: Follows the name of the process.
    suffix: str
    slots: int
    chunk: Definition | None = None
    has_asked: bool = False
    #: Its request, while it waits for an answer.
    waiting: _Connection | None = None
    is_woken: bool = False

    def begin(self, worker: Worker, threads: _Threads, lease: str, task: dict[str, typing.Any], running: _Running) -> None:
        threads.begin(lambda: worker._run({lease: running}, task, running))

    def wake(self) -> None:
        self.is_woken = True
        if waiting := self.waiting:
            waiting.cut()


@dataclasses.dataclass(eq=False)
class _Running:
    """A task that takes a slot, until its outcome is known to somebody."""

    context: Context
    desk: _Desk
    #: When its attempt is over, though the handler may go on.
    over_at: float
    #: Others have it by now.
    is_lost: bool = False
    has_ended: bool = False
    #: Its function gets a `Context`.
    has_context: bool = False
    thread: int | None = None
    #: Both of a handler that is `async`.
    loop: _Loop | None = None
    cancel: collections.abc.Callable[[], bool] | None = None
    #: Ends it on its loop, where its `finally` still runs.
    interrupt: collections.abc.Callable[[], typing.Any] | None = None
    #: How often it was still there after the end of its attempt.
    overdue: int = 0
    #: What runs all tasks of its chunk.
    chunk: _Running | None = None

    @property
    def name(self) -> str:
        return f"the handler of {self.context.task_type!r} ({f'task {self.context.id}' if self.context.id else 'a chunk'})"


@dataclasses.dataclass(frozen=True)
class _Outcome:
    """How an attempt has ended, as the cluster is told."""

    lease: str
    #: JSON: the object without its first member, which is the lease.
    end: bytes
    #: Whether its task may be tried again, should no node take the outcome as it is.
    is_retryable: bool = False
    #: It says only that the real outcome was refused.
    is_refusal: bool = False

    @property
    def text(self) -> bytes:
        return b'{"lease":"' + self.lease.encode() + b'",' + self.end + b"}"

    @staticmethod
    def released(lease: str) -> _Outcome:
        return _Outcome(lease, b'"release":true')

    @staticmethod
    def failed(lease: str, failure: dict[str, typing.Any], *, is_refusal: bool = False) -> _Outcome:
        return _Outcome(lease, b'"error":' + _json(failure), is_retryable=failure["retryable"], is_refusal=is_refusal)

    @staticmethod
    def returned(lease: str, result: typing.Any) -> _Outcome:
        try:
            text = _json(result, "result")
        except _NoJSON as error:
            return _Outcome.failed(lease, _failure("result_not_json", error, retryable=False))
        if len(text) > _RESULT_BYTES:
            message = f"the result has {len(text)} bytes, more than the {_RESULT_BYTES} that are kept"
            return _Outcome.failed(lease, _failure("result_too_large", message, retryable=False))
        return _Outcome(lease, b'"result":' + text)

    @staticmethod
    def raised(lease: str, error: BaseException, final: tuple[type[BaseException], ...] = (), app: str = "") -> _Outcome:
        """`final`: what no retry can help, as the definition of the function says. `app`: the version of the code."""
        if isinstance(error, Stopped):
            return _Outcome.released(lease)
        if isinstance(error, Later):
            return _Outcome(lease, b'"wait":' + _json(error._wait))
        name = type(error).__name__
        if not getattr(error, "_apus_is_told", False):
            # One exception may end a whole chunk.
            with contextlib.suppress(Exception):
                setattr(error, "_apus_is_told", True)  # noqa: B010
            log.warning("an attempt of task %s has failed", lease.partition(".")[0], exc_info=error.with_traceback(_own(error.__traceback__)))
        try:
            if isinstance(error, _Renamed):
                failure = _failure(error.type, _report(error.__cause__ or error, app))
            elif isinstance(error, Failure):
                failure = _failure(error.type, error, error.retryable, error.retry_after)
            else:
                failure = _failure(name, _report(error, app), not isinstance(error, final))
        except Exception as another:  # noqa: BLE001  An exception of a user may have faults of its own.
            failure = _failure(name, f"{name}, which cannot be shown: {_text(another)}")
        return _Outcome.failed(lease, failure)

    def refused(self, refusal: Refused) -> _Outcome:
        """The task has to end all the same."""
        return _Outcome.failed(self.lease, _failure("result_refused", refusal, self.is_retryable), is_refusal=True)


def _own(trace: types.TracebackType | None) -> types.TracebackType | None:
    """What is of the function and below it, and not of this library."""
    found, step = trace, trace
    while step:
        if step.tb_frame.f_code in _CALLERS:
            found = step.tb_next
        step = step.tb_next
    return found or trace


_CALLERS = [caller.__code__ for caller in (Definition.run, Definition._run_async, Definition._await)]


class _Renamed(Failure):
    """Tells the exception that it was raised from, under another type."""


def _report(error: BaseException, app: str) -> str:
    """An exception as nodes read it: its text, its place, an empty line, its trace.

        card expired [KeyError: 'valid_until']
          at shop/pay.py:88 in charge, shop 42

    The first two lines have less than the 1024 bytes that the events of a task keep.
    """
    head, origin = _line(error, 300), _origin(error)
    if origin is not error:
        head = f"{head} [{_line(f'{type(origin).__name__}: {_text(origin)}', 200).removesuffix(':')}]".lstrip()
    # A group is raised where its members are awaited, which says little.
    if place := (_members(error) and _place(origin)) or _place(error):
        head += f"\n  at {place}" + (f", {_line(app, 128)}" if app.strip() else "")
    return f"{head}\n\n{_shortened(_trace(error), _MESSAGE_BYTES - len(head.encode()) - 2)}"


def _line(value: typing.Any, limit: int) -> str:
    """One line of at most `limit` bytes."""
    data = " ".join(_text(value)[:4 * limit].split()).encode()
    return data.decode() if len(data) <= limit else data[:limit - 4].decode(errors="ignore") + " ..."


def _members(error: BaseException) -> tuple[BaseException, ...]:
    """Of a group of exceptions. Python 3.10 has its class only from other packages."""
    return getattr(error, "exceptions", ()) if any(kind.__name__ == "BaseExceptionGroup" for kind in type(error).__mro__) else ()


def _origin(error: BaseException) -> BaseException:
    """The first exception of a chain. In a group the chain goes on with its first member."""
    seen = {id(error)}
    while True:
        context = None if error.__suppress_context__ else error.__context__
        earlier = next((one for one in (*_members(error)[:1], error.__cause__, context) if one is not None), None)
        if earlier is None or id(earlier) in seen:
            return error
        error = earlier
        seen.add(id(error))


def _is_library(file: str) -> bool:
    own = _own.__code__.co_filename
    return file == own or file.startswith(own.removesuffix("__init__.py").removesuffix(".py").rstrip(os.sep) + os.sep)


def _place(error: BaseException) -> str:
    """The last frame of the user's own code. If all of it is installed, that is the package of the first frame."""
    frames = [(frame, line) for frame, line in traceback.walk_tb(_own(error.__traceback__)) if not _is_library(frame.f_code.co_filename)]
    if not frames:
        return ""

    def package(frame: types.FrameType) -> str:
        return str(frame.f_globals.get("__package__") or "").partition(".")[0]

    def is_installed(file: str) -> bool:
        return file.startswith(("<", os.path.dirname(contextlib.__file__) + os.sep)) or f"-packages{os.sep}" in file

    own = [one for one in frames if not is_installed(one[0].f_code.co_filename)]
    frame, line = (own or [one for one in frames if package(one[0]) == package(frames[0][0])])[-1]
    # Above a package, folders differ between machines and deploys.
    file = "/".join(pathlib.PurePath(frame.f_code.co_filename).parts[-2 if package(frame) else -1:])
    return f"{_line(file, 128)}:{line or 0} in {_line(frame.f_code.co_name, 128)}"


def _trace(error: BaseException) -> str:
    """As Python prints it, but without the frames of this library."""
    whole = traceback.TracebackException(type(error), error, _own(error.__traceback__), compact=True)
    rest = [whole]
    while rest:
        one = rest.pop()
        one.stack[:] = [frame for frame in one.stack if not _is_library(frame.filename)]
        rest += [other for other in (one.__cause__, one.__context__, *(getattr(one, "exceptions", None) or ())) if other is not None]
    # A long text of an exception would leave no room for the frames before it.
    return "".join(_shortened(_text(part), _MESSAGE_BYTES // 3) for part in whole.format())


class Worker(Registry, _Owned):
    """Runs handlers for tasks, in threads; those that are `async` on one event loop.

    - `slots`: how many tasks at a time.
    - `name`: what the cluster calls it, followed by a part that differs in each process.
    - `lease_seconds`: how long nobody may hear of this process before its tasks are given to others. Handlers may take longer.
    - `stop_seconds`: how long `stop` waits for handlers that run.
    - `app`: what the cluster calls the program and its version, such as "shop 41".
    - `token`: for a cluster that wants one; without it, that of `APUS_TOKEN` is sent, if there is one.
    """

    def __init__(
        self, *nodes: str, slots: int = 4, name: str | None = None, queues: collections.abc.Sequence[str] = (),
        lease_seconds: float = 30, stop_seconds: float = 25, app: str = "", token: str | None = None,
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
        self._made_name = ""
        self._signals: dict[signal.Signals, typing.Any] = {}
        _Owned.__init__(self)

    def _renew(self) -> None:
        # In the child of a handler signals do what they did before the worker.
        self._give_back_signals()
        if self.name == self._made_name:
            self.name = self._made_name = self._unique_name()
        self._id = os.urandom(4).hex()
        self._running: dict[str, _Running] = {}
        self._lock = threading.Lock()
        self._outcomes: queue.SimpleQueue[_Outcome | None] = queue.SimpleQueue()
        self._loops = _Loops(self._lifespan)
        self._stop_at: float | None = None
        self._has_heard_signal = False
        self._desks: list[_Desk] = []
        self._herald: _Herald | None = None
        self._client: Client | None = None
        self._has_asked = threading.Event()
        self._is_over = threading.Event()
        self._do_all_hang = False
        #: Slots whose handlers go on after their attempts.
        self._stuck = 0
        self._fault: BaseException | None = None

    @staticmethod
    def _unique_name() -> str:
        host = re.sub(r"[^a-z0-9._-]", "-", socket.gethostname().lower()).lstrip("._-")[:40] or "worker"
        return f"{host}-{os.getpid()}-{os.urandom(3).hex()}"

    def _name_of_process(self) -> str:
        """Two processes of one name would take each other's tasks away."""
        return self.name if self.name == self._made_name else f"{self.name[:_NAME_BYTES - len(self._id) - 1]}-{self._id}"

    # Running

    def run(self, *, signals: bool = True) -> None:
        """Works until `stop` is called, or, with `signals`, until SIGTERM or SIGINT comes. A second signal ends the process at once.

        Raises `SystemExit` with code 75 once each slot has a handler that goes on though its attempt is over.
        """
        if not self.handlers:
            others = ", ".join(sorted(_default.handlers))
            raise ValueError(
                f"this worker has no functions. Those that @apus.task has decorated run by apus.work(...): {others}" if others
                else "no function is registered: decorate one with @apus.task, and import its module here")
        with self._lifespan.enter():
            self._work(signals)

    def _work(self, signals: bool) -> None:
        _forks.notice()
        nodes = _Nodes(self._urls, self._token)
        self._herald = _Herald(nodes)
        self._client = Client(*self._urls, token=self._token)
        self._loops = _Loops(self._lifespan)
        if self._lifespan.all and any(self.definition(name).is_async for name in self.handlers):
            # A worker that cannot open what its functions need takes no tasks.
            self._loops.free()
        self._is_over.clear()
        if signals and threading.current_thread() is threading.main_thread():
            for number in _SIGNALS:
                self._signals[number] = signal.signal(number, self._hear)
        reporter = self._keep("apus-reporter", lambda: self._report(nodes))
        self._keep("apus-watch", self._watch)
        threads = _Threads()
        log.info("worker %s serves %s", self._name_of_process(), ", ".join(sorted(self.handlers)))
        chunks = [definition for name in self.handlers if (definition := self.definition(name)).chunk and definition.name == name]
        self._desks = [_Desk("", self.slots)] if len(chunks) < len(self.handlers) else []
        scheduled = {name for name in self.handlers if self.definition(name).schedule and self.definition(name).name == name}
        _look_for_schedules(self._urls, scheduled, self._token)
        self._desks += [_beside("chunks", "Desk")(f".{number}", definition.chunk, definition) for number, definition in enumerate(chunks)]
        asking = [self._keep("apus-poll", functools.partial(self._poll, nodes, threads, desk)) for desk in self._desks]
        try:
            # This thread does nothing else: a signal that comes just before it waits for an answer would be heard after that.
            is_told = False
            while asking and not self._fault and (self._stop_at is None or time.monotonic() < self._stop_at + _LAST_SECONDS / 4):
                asking[0].join(_LOOK)
                if self._has_heard_signal and not is_told:
                    # A signal handler must not write to the log.
                    is_told = True
                    log.info(_LAST_TASKS, self.stop_seconds)
                asking = [thread for thread in asking if thread.is_alive()]
            if self._fault:
                raise self._fault
        finally:
            end = max(time.monotonic(), self._stop_at or 0) + _LAST_SECONDS
            self._is_over.set()
            self._wake()
            threads.end()
            # What `lifespan` says has the rest of `stop_seconds` to end.
            self._loops.end(patience=max(_LAST_SECONDS / 4, (self._stop_at or 0) - time.monotonic()))
            if self._has_heard_signal or self._do_all_hang and self._signals:
                is_hanging = any(not running.has_ended for running in list(self._running.values()))
                _exit_by(end, _ALL_HANG if self._do_all_hang else 0, is_hanging=is_hanging)
            self._outcomes.put(None)
            # The rest is for what the program does at its exit.
            reporter.join(max(0, end - _LAST_SECONDS / 2 - time.monotonic()))
            self._herald.end()
            self._give_back_signals()

    @contextlib.contextmanager
    def running(self) -> collections.abc.Iterator[Worker]:
        """Works in a thread until the `with` block ends. By its beginning the cluster knows the worker's types."""
        thread = threading.Thread(target=self.run, kwargs={"signals": False}, name="apus-worker")
        thread.start()
        try:
            while thread.is_alive() and not self._has_asked.wait(0.1):
                pass
            yield self
        finally:
            self.stop()
            thread.join()

    def stop(self) -> None:
        """Takes no more tasks; `run` returns when those that run have ended, or after `stop_seconds`. From any thread, and from signal handlers."""
        if self._stop_at is None:
            # No call can wait for longer than some years.
            self._stop_at = time.monotonic() + min(self.stop_seconds, 1e7)
        self._wake()

    def _wake(self) -> None:
        """Has `_poll` look around now. What may be on its way in an answer is given to others at once: the next request does not name it."""
        for desk in self._desks:
            desk.wake()

    def _hear(self, number: int, _: types.FrameType | None) -> None:
        if self._has_heard_signal:
            telling = threading.Thread(target=self._let_go, daemon=True)
            telling.start()
            telling.join(_LAST_WORD)
            _exit(128 + number)
        self._has_heard_signal = True
        self.stop()

    def _let_go(self) -> None:
        """What runs goes to others now, and not only when its lease is over."""
        outcomes = [_Outcome.released(lease) for lease, running in list(self._running.items()) if not running.has_ended]
        if outcomes:
            self._tell(_Nodes(self._urls, self._token), outcomes)

    def _give_back_signals(self) -> None:
        while self._signals:
            number, handler = self._signals.popitem()
            with contextlib.suppress(ValueError):
                signal.signal(number, handler or signal.SIG_DFL)

    def _keep(self, name: str, work: collections.abc.Callable[[], None]) -> threading.Thread:
        """Begins a thread that the worker cannot do without: if it fails, so does `run`."""

        def run() -> None:
            try:
                work()
            except BaseException as error:  # noqa: BLE001  `run` raises it.
                self._fault = self._fault or error
                self._wake()

        thread = threading.Thread(target=run, name=name, daemon=True)
        thread.start()
        return thread

    def _poll(self, nodes: _Nodes, threads: _Threads, desk: _Desk) -> None:
        pause = 0.05
        name = self._name_of_process()
        name = name[:_NAME_BYTES - len(desk.suffix)] + desk.suffix
        while True:
            desk.is_woken = False
            if self._fault or self._is_over.is_set():
                return
            if self._do_all_hang:
                log.critical("each of the %d slots has a handler that goes on after its attempt: this process ends, to be started again", self.slots)
                raise SystemExit(_ALL_HANG)
            with self._lock:
                known = {lease: running for lease, running in self._running.items() if running.desk is desk}
            holding = [lease for lease, running in known.items() if not running.is_lost]
            slots = desk.slots - (len(known) - len(holding))
            left = math.inf if self._stop_at is None else self._stop_at - time.monotonic()
            is_stopping = left < math.inf
            if left <= 0:
                return self._give_up(desk)
            # The last word: the cluster forgets the worker, and what was on its way to it is ready again.
            is_last = is_stopping and not holding
            # A node notices by itself that a slot becomes free, if the outcome is told to the same one.
            wait = 0 if is_last or not desk.has_asked else min(1, left) if is_stopping else 5 if len(holding) >= slots else 20
            request = _json({
                "worker": name, "task_types": self._types_of(desk), "queues": self.queues, "wait": wait,
                "max": 0 if is_stopping else slots, "lease_seconds": self.lease_seconds, "holding": holding,
            })
            limit = min(1 if is_last else wait + 10, left + 0.1)
            try:
                desk.waiting = nodes.connection(limit)
                if desk.is_woken:
                    continue
                answer = nodes.once(
                    "POST", "/api/leases", request, timeout=limit, wants={"leases": list, "stop": list}, headers=self._about(desk))
                desk.has_asked = True
                if all(desk.has_asked for desk in self._desks):
                    self._has_asked.set()
                pause = 0.05
            except Unavailable as error:
                if is_last:
                    return
                if self._stop_at is None:
                    log.warning("no tasks from this node: %s", error)
                time.sleep(min(pause * random.uniform(0.5, 1), max(0, left)))
                pause = min(2, pause * 2)
                continue
            finally:
                desk.waiting = None
            if is_last:
                return
            for stopped in answer["stop"]:
                with self._lock:
                    running = self._running.get(stopped["lease"])
                if running:
                    self._end_attempt(running, stopped["reason"])
                    if stopped["reason"] != "cancelled":
                        running.is_lost = True
                        running.over_at = min(running.over_at, time.monotonic())
            for leased in answer["leases"]:
                self._begin(leased["lease"], leased["task"], threads, desk)

    def _types_of(self, desk: _Desk) -> list[str]:
        definitions = {task_type: self.definition(task_type) for task_type in sorted(self.handlers)}
        return [task_type for task_type, of in definitions.items() if of is desk.chunk or not of.chunk and not desk.chunk]

    def _about(self, desk: _Desk) -> dict[str, str]:
        """What the cluster tells of this worker."""
        about = f"host={_quoted(socket.gethostname())}, pid={os.getpid()}, slots={desk.slots}, stuck={self._stuck}"
        return {"Apus-Worker": about + (f", app={_quoted(self.app)}" if self.app else "") + f", library={_quoted(f'python {__version__}')}"}

    def _begin(self, lease: str, task: dict[str, typing.Any], threads: _Threads, desk: _Desk) -> None:
        context = self._context(task, _Lease(lease, self._herald) if self._herald else None)
        running = _Running(context, desk, over_at=context.deadline)
        with self._lock:
            self._running[lease] = running
        desk.begin(self, threads, lease, task, running)

    def _context(self, task: dict[str, typing.Any], lease: _Lease | None = None) -> Context:
        return Context._of(task, _lease=lease, _client=self._client, _is_stopping=lambda: self._stop_at is not None)

    def _run(self, leases: dict[str, _Running], task: dict[str, typing.Any], running: _Running) -> None:
        """Calls a function for one task, or for a chunk, which is `running` as a whole."""
        process, running.thread = os.getpid(), threading.get_ident()
        definition = self.definition(running.context.task_type)
        running.has_context = definition.has_payload and len(definition.signature.parameters) > 1
        error: BaseException | None = None
        try:
            result = definition.run(task, running.context)
            result = self._loops.run(result, running) if inspect.isawaitable(result) else result
            ends = dict(zip(leases, result if definition.chunk else [result]))
            outcomes = [
                _Outcome.raised(lease, end, definition.final, self.app) if definition.chunk and isinstance(end, BaseException)
                else _Outcome.returned(lease, end) for lease, end in ends.items()]
        except BaseException as raised:  # noqa: BLE001  Whatever a handler does, its task has an end.
            error = raised
            outcomes = [_Outcome.raised(lease, error, definition.final, self.app) for lease in leases]
        if os.getpid() != process:
            # The handler has made a copy of this process, which ends here. How the attempt has ended is told by the first one.
            _exit(0 if not error else error.code if isinstance(error, SystemExit) and isinstance(error.code, int) else 1)
        for one, outcome in zip(leases.values(), outcomes):
            one.has_ended = True
            if one.context.stopped != "shutdown":
                self._outcomes.put(outcome)

    def _watch(self) -> None:
        """Tells of handlers that go on after their attempts, and of those that hold up others."""
        longest = _HANDLER_PATIENCE / _LOOK
        while not self._is_over.wait(_LOOK):
            now = time.monotonic()
            with self._lock:
                # Those of a chunk are one.
                at_work = list(dict.fromkeys(running.chunk or running for running in self._running.values() if not running.has_ended))
            if at_work:
                self._loops.look()
            for running in at_work:
                running.overdue += now > running.over_at
            hanging = [running for running in at_work if running.overdue >= longest and not self._cancel(running)]
            for running in hanging:
                if running.overdue == longest:
                    thread = running.loop.ident if running.loop else running.thread
                    log.error("%s goes on %d s after its attempt is over, and keeps its slot\n%s", running.name, _HANDLER_PATIENCE, _stack(thread))
            with self._lock:
                stuck = [running.desk for running in self._running.values() if (running.chunk or running) in hanging]
            self._stuck = len(stuck)
            if stuck and self._stop_at is None and all(stuck.count(desk) >= desk.slots for desk in self._desks):
                self._do_all_hang = True
                return self._wake()

    @staticmethod
    def _cancel(running: _Running) -> bool:
        """False: nothing can end it, since it has a thread, or holds one up."""
        if not running.cancel or not running.loop or running.loop.is_blocked or not running.cancel():
            return False
        log.warning("%s goes on %d s after its attempt is over: it is cancelled", running.name, _HANDLER_PATIENCE)
        # It has as long again to end.
        running.overdue = 0
        return True

    def _end_attempt(self, running: _Running, reason: str) -> None:
        """Nobody needs the result any more. Of a chunk others may still be wanted."""
        running.context._end(reason)
        if whole := running.chunk:
            with self._lock:
                is_over = all(other.context.stopped for other in self._running.values() if other.chunk is whole)
            if not is_over:
                return
            whole.context._end(reason)
            running = whole
        if running.interrupt:
            with contextlib.suppress(RuntimeError):
                running.interrupt()

    def _give_up(self, desk: _Desk) -> None:
        """Handlers that do not end in time: their tasks go to others now, and not only when the lease is over."""
        with self._lock:
            left = {lease: running for lease, running in self._running.items()
                    if running.desk is desk and not running.is_lost and not running.has_ended}
        if not left:
            return
        for lease, running in left.items():
            self._end_attempt(running, "shutdown")
            self._outcomes.put(_Outcome.released(lease))
        log.warning("%d handlers did not end in %g s: their tasks run elsewhere", len(left), self.stop_seconds)

    def _report(self, nodes: _Nodes) -> None:
        """Tells how attempts ended, as many at once as there are, until somebody has each of them: until then their leases are kept."""
        untold: list[_Outcome] = []
        pause, is_last = 0.05, False
        while untold or not is_last:
            while not is_last and len(untold) < _OUTCOMES_AT_ONCE and (not untold or not self._outcomes.empty()):
                outcome = self._outcomes.get()
                if outcome is None:
                    is_last = True
                else:
                    untold.append(outcome)
            if not untold:
                return
            rest = self._tell(nodes, untold)
            if len(rest) < len(untold):
                pause = 0.05
            elif self._stop_at is not None and time.monotonic() > self._stop_at + self.lease_seconds:
                return
            else:
                time.sleep(pause * random.uniform(0.5, 1))
                pause = min(2, pause * 2)
            untold = rest

    def _tell(self, nodes: _Nodes, outcomes: list[_Outcome]) -> list[_Outcome]:
        """Sends as many as one request may bring, and returns those that are still to be told."""
        count, size = 1, len(outcomes[0].end)
        while count < len(outcomes) and size + len(outcomes[count].end) <= _BYTES_AT_ONCE:
            size += len(outcomes[count].end)
            count += 1
        batch, rest = outcomes[:count], outcomes[count:]
        body = b"[" + b",".join(outcome.text for outcome in batch) + b"]"
        try:
            verdicts = nodes.once("POST", "/api/leases/outcomes", body, timeout=30, wants={"outcomes": list})["outcomes"]
        except Unavailable as error:
            log.warning("an outcome could not be told: %s", error)
            return outcomes
        except Refused as error:
            log.error("outcomes were refused: %s", error)
            if len(batch) > 1:
                # One of them is wrong, and the others are not.
                return [left for outcome in batch for left in self._tell(nodes, [outcome])] + rest
            if not batch[0].is_refusal:
                return self._tell(nodes, [batch[0].refused(error)]) + rest
            verdicts = [{"error": None}]
        for outcome, verdict in zip(batch, verdicts):
            if verdict["error"]:
                rest.append(outcome)
            else:
                with self._lock:
                    self._running.pop(outcome.lease, None)
        return rest

    # Tests

    def call(self, task_type: str, payload: typing.Any = None, **context: typing.Any) -> typing.Any:
        """Runs a handler as the worker would, without a cluster: payload and result pass through JSON, and what it raises comes out."""
        task = {"id": f"{uuid.uuid4()}", "task_type": task_type, "queue": "default", "attempt": 1, "token": "1.1.1", "timeout": 300,
                "metadata": {}, "parents": [], "payload": json.loads(_json(payload, "payload"))} | context
        if "results" in context:
            task["parents"] = [
                {"id": f"{uuid.uuid4()}", "status": "completed", "result": result, "result_bytes": len(_json(result, "results"))}
                for result in context["results"]]
        registry = self if task_type in self.handlers else _default
        if task_type not in registry.handlers:
            raise KeyError(f"no function runs tasks of type {task_type!r}, but of these: {sorted(self.handlers.keys() | _default.handlers.keys())}")
        definition = registry.definition(task_type)
        result = definition.run(task, self._context(task))
        result = asyncio.run(_awaited(result)) if inspect.isawaitable(result) else result
        if definition.chunk:
            return [end if isinstance(end, BaseException) else _codec.read(json.loads(_json(end, "result"))) for end in result]
        return _codec.read(json.loads(_json(result, "result")))


async def _awaited(result: collections.abc.Awaitable[typing.Any]) -> typing.Any:
    return await result


_default = Registry()
current: Context = typing.cast(Context, _Current())
task = _default.task
around = _default.around
lifespan = _default.lifespan


def _look_for_schedules(nodes: collections.abc.Sequence[str], wanted: set[str], token: str | None = None) -> None:
    """Says which types of tasks wait for a schedule that the cluster has not been told of. In a thread, since a node may take long."""

    def look() -> None:
        with contextlib.suppress(Refused, Unavailable, LookupError, TypeError):
            schedules = Client(*nodes, timeout=5, token=token).call("GET", "/api/schedules")["schedules"]
            if missing := sorted(wanted - {schedule["task"]["task_type"] for schedule in schedules}):
                log.warning("the cluster does not know the schedule of %s: `python -m apus declare` tells it", ", ".join(missing))

    if wanted:
        threading.Thread(target=look, name="apus-schedules", daemon=True).start()


def _worker(*nodes: str, **options: typing.Any) -> Worker:
    """For the functions that `task` has registered, and those that it still will."""
    worker = Worker(*nodes, **options)
    vars(worker).update({name: value for name, value in vars(_default).items() if name != "nodes"})
    return worker


def work(*nodes: str, **options: typing.Any) -> None:
    """Runs the functions that `task` has registered until SIGTERM or SIGINT comes. See `Worker` for the options.

    What it does is in the log, which goes to stderr if the program has not set up `logging`.
    """
    if not log.hasHandlers():
        _log_to_stderr("INFO")
    _worker(*nodes, **options).run()
