"""The state of the running attempt, as its handler sees it."""

from __future__ import annotations

import collections
import collections.abc
import contextlib
import contextvars
import dataclasses
import math
import re
import threading
import time
import typing

from apus.aliases import Duration
from apus.codec import current_codec
from apus.encoding import to_json
from apus.errors import Stopped, TaskFailed
from apus.limits import MAX_AWAITED, MAX_CHECKPOINT_BYTES, MAX_SIGNAL_NAME_BYTES, MAX_WAIT_SECONDS
from apus.options import TaskId, as_list, option_to_json
from apus.progress import LeaseHandle
from apus.tracing import trace_span

if typing.TYPE_CHECKING:
    from apus.client import Client


class Later(BaseException):
    """Raised by a handler: "not yet". Its slot is free, no retry is used, and the function begins anew after `seconds`.

    With `signal` or `task` it begins when these have come, and after `seconds` at the latest; see `Context.wait`. It is no `Exception`, so
    `except Exception` lets it pass.
    """

    def __init__(
        self, seconds: Duration | None = None, *, signal: str | collections.abc.Sequence[str] = (),
        task: TaskId | collections.abc.Sequence[TaskId] = (), any: bool = False,
    ) -> None:
        signals, tasks = as_list(signal), option_to_json(as_list(task))
        if seconds is None and not signals and not tasks:
            raise TypeError("apus.Later needs seconds, a signal or a task, as in apus.Later(300)")
        #: As nodes get it.
        self._wait: dict[str, typing.Any] = {"signals": signals, "tasks": tasks, "any": any}
        if seconds is not None:
            # A moment that is past means: at once.
            self._wait["seconds"] = max(0, option_to_json(seconds))
        to_json(self._wait, "apus.Later")
        # A node would refuse these when the function has ended, and nobody would see the line.
        if self._wait.get("seconds", 0) > MAX_WAIT_SECONDS or len(signals) + len(tasks) > MAX_AWAITED:
            raise ValueError(f"an attempt may wait for a year, and for {MAX_AWAITED} signals and tasks")
        for name in signals:
            if not isinstance(name, str) or not 1 <= len(name.encode()) <= MAX_SIGNAL_NAME_BYTES or re.search(r"[\0-\x1f\x7f]", name):
                raise ValueError(f"the name of a signal has 1 to {MAX_SIGNAL_NAME_BYTES} bytes without control characters, got {name!r:.80}")
        super().__init__(seconds)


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
    _lease: LeaseHandle | None = dataclasses.field(default=None, repr=False)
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
        return current_codec().require_decoded(parent.get("result"), "result of a parent")

    def wait(
        self, signal: str | collections.abc.Sequence[str] = (), seconds: Duration | None = None, *,
        task: TaskId | collections.abc.Sequence[TaskId] = (), any: bool = False,
    ) -> typing.Any:
        """The value of a signal, or the result of a task; None if `seconds` were over first. Of several a list, the signals first.

        The slot is free meanwhile: this attempt ends by `Later`, and the function begins anew when the wait is over. Then this call returns at
        once. So what stands before it runs again, and a task that the function submits needs an `idempotency_key`.

        `any`: the first of them is enough. Raises `TaskFailed` for one that has ended without a result.
        """
        from apus.tasks import TaskHandle

        signals, tasks = as_list(signal), as_list(task)
        if not signals and not tasks:
            if signal != () or task != ():
                return []
            raise TypeError("wait needs a signal or a task. To come back after some time: raise apus.Later(seconds)")
        if not self.id:
            raise RuntimeError("only the attempt of a single task can wait: no task runs here, or a chunk does")
        heard = {("signal", each["signal"]) if "signal" in each else ("task", each["id"]): each for each in self.awaited}
        wanted = [*(("signal", name) for name in signals), *(("task", id.lower()) for id in option_to_json(tasks))]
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
        from apus.gathering import resubmit_items

        resubmit_items(self, list(items))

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
        checkpoint = current_codec().write(self.task_type, checkpoint, "checkpoint")
        size = len(to_json(checkpoint, "checkpoint"))
        if size > MAX_CHECKPOINT_BYTES:
            raise ValueError(f"a checkpoint may have {MAX_CHECKPOINT_BYTES} bytes as JSON, this one has {size}")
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
NO_ATTEMPT = Context(id="", task_type="", queue="", attempt=0, token="", deadline=math.inf, metadata={}, parents=[])
active_context: contextvars.ContextVar[Context] = contextvars.ContextVar("apus", default=NO_ATTEMPT)


@contextlib.contextmanager
def attempt_scope(context: Context) -> collections.abc.Iterator[None]:
    token = active_context.set(context)
    about = {"messaging.message.id": context.id, "apus.queue": context.queue, "apus.attempt": context.attempt}
    try:
        with trace_span("process", context.task_type, about, context.metadata):
            yield
    except Later as later:
        if place := context._known.get("place"):
            # The next attempt goes on with the row that has raised it.
            later._wait["checkpoint"] = context._written(place.checkpoint())
        raise
    finally:
        active_context.reset(token)


class CurrentContext:
    """The `Context` of the attempt that runs here."""

    def __getattr__(self, name: str) -> typing.Any:
        return getattr(active_context.get(), name)

    def __repr__(self) -> str:
        return f"{active_context.get()!r}"


current: Context = typing.cast(Context, CurrentContext())
