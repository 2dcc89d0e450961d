"""Decides which failures of steps later attempts replay, and which steps they run again."""

from __future__ import annotations

import asyncio
import collections
import collections.abc
import concurrent.futures
import dataclasses
import enum
import threading
import typing
import weakref

from apus.errors import group_members, leaf_exceptions
from apus.saved_classes import is_stand_in
from apus.step_names import REUSED_NAME_ATTRIBUTE
from apus.step_store import StepStore

#: How long a replayed failure waits for the one that preceded it, which a deploy may have removed.
_FAILURE_ORDER_SECONDS = 1


class FollowedBy(enum.IntEnum):
    """What the function went on to do after a failure."""

    NOTHING = 0
    SLEEP = 1
    #: A step, or a wait for a signal or task. Either may stand for an effect that replaces the failed step.
    STEP = 2


@dataclasses.dataclass(eq=False)
class _StepFailure:
    name: str
    error: BaseException
    #: As `StepStore` describes it.
    record: dict[str, typing.Any]
    #: The asyncio task that called the step.
    task: asyncio.Task[typing.Any] | None
    #: For a cancellation: the failure or cancellation just before it, which probably has the same cause.
    trigger: _StepFailure | None = None
    #: This attempt has gone on after it.
    is_handled: bool = False

    @property
    def has_missed_its_handler(self) -> bool:
        """The original exception led to another step, but the copy has not, and its class was not found."""
        return self.followed_by == FollowedBy.STEP and not self.is_handled and is_stand_in(type(self.error))

    @property
    def followed_by(self) -> int:
        return int(self.record.get("followed_by", FollowedBy.NOTHING))

    @property
    def has_ended_task(self) -> bool:
        """Reading the exception of a task suppresses asyncio's warning that nobody has, so this checks whether it has a traceback."""
        if not self.task or not self.task.done():
            return False
        return self.task.cancelled() or bool(self.task.get_stack(limit=1))


class StepFailures:
    """The failures that one attempt has raised or replayed.

    A function that catches a failure chooses a branch, and must choose it again in every attempt. But a retry exists to run a failed step
    again. So each failure goes through these states:

    1. It is only in memory. If the attempt fails or crashes now, nothing depends on the failure, and the step runs again.
    2. It is stored once the function goes on to a step, sleep or wait, or is suspended. A step starts only after that is durable.
    3. It is removed if it ends the attempt or the enclosing step: see `settle`.

    The members of a fan-out run the same coroutine function. One that starts a step has not seen the failure that ended another.
    """

    def __init__(self, store: StepStore) -> None:
        self._store = store
        self._lock = threading.Lock()
        self._failures: dict[str, _StepFailure] = {}
        #: The failures that no step has followed. The key is None for new ones, `SLEEP` for those that a sleep has followed, and
        #: otherwise the fan-out whose members cannot have seen them.
        self._open: dict[object, list[_StepFailure]] = {}
        #: Identifies the fan-out of each asyncio task that existed when a step failed.
        self._fan_outs: weakref.WeakKeyDictionary[asyncio.Task[typing.Any], object] = weakref.WeakKeyDictionary()
        self._replayed: dict[str, concurrent.futures.Future[None]] = collections.defaultdict(concurrent.futures.Future)

    def predecessor(self) -> str | None:
        """The step that failed last, if it ran concurrently with the caller."""
        with self._lock:
            latest = next((each for each in reversed(self._failures.values()) if "exception" in each.record), None)
        return latest.name if latest and latest.task is not _running_asyncio_task() else None

    def mark_replayed(self, names: list[str]) -> None:
        for name in names:
            if self._store.failure(name) and not (replayed := self._replayed[name]).done():
                replayed.set_result(None)

    async def wait_for_replay(self, name: str) -> None:
        """Keeps concurrent failures in their original order, because `gather` raises the first one."""
        if name not in self._failures and self._store.failure(name) and not self._replayed[name].done():
            await asyncio.wait([asyncio.wrap_future(self._replayed[name])], timeout=_FAILURE_ORDER_SECONDS)

    def add(self, name: str, error: BaseException, record: dict[str, typing.Any]) -> None:
        failure = _StepFailure(name, error, record, _running_asyncio_task())
        with self._lock:
            if failure.task and failure.task not in self._fan_outs:
                generation = object()
                for task in asyncio.all_tasks():
                    self._fan_outs.setdefault(task, (generation, getattr(task.get_coro(), "cr_code", None) or object()))
            previous = next(reversed(self._failures.values()), None)
            if previous and not previous.is_handled and isinstance(error, asyncio.CancelledError):
                failure.trigger = previous.trigger or previous
            self._failures[name] = failure
            self._open.setdefault(None, []).append(failure)

    def follow(self, action: FollowedBy) -> None:
        """The function has reached a step, sleep or wait, so it has handled the failures that it can have seen."""
        if not self._open:
            return
        task = _running_asyncio_task()
        with self._lock:
            own = self._fan_outs.get(task) if task else None
            for key in [key for key in self._open if key is None or key != own]:
                for failure in self._open.pop(key):
                    if self._failures.get(failure.name) is not failure:
                        continue
                    if own and failure.task and self._fan_outs.get(failure.task) == own and failure.has_ended_task:
                        self._open.setdefault(own, []).append(failure)
                        continue
                    failure.is_handled = True
                    if failure.followed_by < action:
                        failure.record = failure.record | {"followed_by": int(action)}
                        self._store.set_failure(failure.name, failure.record)
                    if failure.followed_by < FollowedBy.STEP:
                        self._open.setdefault(FollowedBy.SLEEP, []).append(failure)

    def keep_all(self) -> None:
        """The attempt is suspended or handed over, and the next one continues where it stopped."""
        with self._lock:
            for failure in self._failures.values():
                if "exception" in failure.record and not self._store.failure(failure.name):
                    self._store.set_failure(failure.name, failure.record)

    def settle(self, error: BaseException | None, *, inside: str | None = None, is_final: bool = False) -> None:
        """Removes the failures whose steps must run again, now that the attempt or the step `inside` has ended.

        Those are the failures that `error` reports, and those that nothing followed. If the task will not be retried automatically, a
        sleep does not count either: otherwise a manual retry of a loop that sleeps after each failed call would make no call.
        """
        if not self._failures:
            return
        names = None if inside is None else self._store.inner_names(inside)
        with self._lock:
            failures = list(self._failures.values()) if names is None else [self._failures[name] for name in names if name in self._failures]
            reported = set(self._reported_by(error)) if error is not None and failures else set()
            causes = {failure.trigger or failure for failure in failures if failure.name in reported}
            needed = FollowedBy.STEP if is_final else FollowedBy.SLEEP
            for failure in failures:
                if failure.has_missed_its_handler and not is_final:
                    # The fallback may have run, and the next attempt may find the class, for example one that is created on first use.
                    continue
                is_cancelled_with_reported = "exception" not in failure.record and (failure.trigger or failure) in causes
                if failure.name in reported or is_cancelled_with_reported or failure.followed_by < needed:
                    del self._failures[failure.name]
                    self._store.set_failure(failure.name, None)

    def _reported_by(self, error: BaseException) -> collections.abc.Iterator[str]:
        """The steps whose exception is `error`, or is wrapped in it on purpose.

        An implicit `__context__` does not count, because every error in a fallback that runs in an `except` block has one.
        """
        # `except*` raises a new group with the same leaves. If two steps raised one object, the later one counts.
        steps = {id(part): each.name for each in self._failures.values() for part in (each.error, *leaf_exceptions(each.error))}
        pending: list[typing.Any] = [error]
        seen: set[int] = set()
        while pending:
            current = pending.pop()
            if id(current) in seen:
                continue
            seen.add(id(current))
            if isinstance(current, RuntimeError) and REUSED_NAME_ATTRIBUTE in vars(current):
                # A retry loop has called the step again.
                yield vars(current)[REUSED_NAME_ATTRIBUTE]
            if id(current) in steps:
                yield steps[id(current)]
            elif isinstance(current, BaseException):
                # Python 3.10 raises a new `CancelledError` for a cancelled task, with the original as its context.
                is_replacement = current.__cause__ is None and current.__suppress_context__ or isinstance(current, asyncio.CancelledError)
                pending += [current.__context__ if is_replacement else current.__cause__, *group_members(current), *current.args]
            elif isinstance(current, (list, tuple, dict)):
                pending += current.values() if isinstance(current, dict) else current


def _running_asyncio_task() -> asyncio.Task[typing.Any] | None:
    try:
        return asyncio.current_task()
    except RuntimeError:
        return None
