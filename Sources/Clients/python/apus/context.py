"""The running attempt, as its task function sees it."""

from __future__ import annotations

import asyncio
import collections
import collections.abc
import contextlib
import contextvars
import copy
import dataclasses
import functools
import json
import math
import re
import threading
import time
import typing

from apus.aliases import Duration
from apus.attempt_client import AttemptClient
from apus.attempt_steps import AttemptSteps
from apus.checkpoints import STEPS_MEMBER, WaitCounter, detach_wait_counts, wait_key
from apus.codec import current_codec
from apus.encoding import to_json
from apus.errors import Failure, Stopped, TaskFailed, leaf_exceptions
from apus.gathering import resubmit_items
from apus.limits import MAX_AWAITED, MAX_CHECKPOINT_BYTES, MAX_SIGNAL_NAME_BYTES, MAX_WAIT_SECONDS
from apus.logs import log
from apus.options import TaskId, TaskReference, as_list, option_to_json
from apus.process_state import active_lease, active_task_id
from apus.progress import LeaseHandle
from apus.serialization import AttemptScoped
from apus.step_failures import FollowedBy
from apus.step_store import STEP_FILE_SECONDS, StepStore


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
        #: The library raised it, for a wait, a sleep or a shutdown.
        self._is_from_library = False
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
    #: The names of the enclosing steps, followed by its own.
    path: tuple[str, ...]
    #: The keys of the waits inside the step.
    waits: list[str] = dataclasses.field(default_factory=list)


active_step: contextvars.ContextVar[RunningStep | None] = contextvars.ContextVar("apus.step", default=None)


class AttemptState:
    """The mutable part of a `Context`. Few attempts change it, so the initial values are class attributes where possible."""

    is_restored: bool = False
    #: The attempt has ended with an exception, although threads or coroutines that it started may still be running.
    is_aborted: bool = False
    #: The latest value of `save`, or else the one that the attempt started with.
    saved: typing.Any = None
    #: Raised by a wait or a sleep. No step starts afterwards.
    suspension: Later | None = None
    #: The task is suspended even if the function catches `suspension` and returns.
    is_suspension_binding: bool = False
    #: The task's `delivery`. Nodes of version 1.3 do not send it with a lease.
    delivery: str | None = None
    #: If this attempt fails, the task is not retried automatically.
    is_last_attempt: bool = False
    #: The lease that identifies the attempt's submissions. A chunk uses that of its first task.
    lease: str | None = None
    steps: AttemptSteps | None = None
    is_in_loop: bool = False
    #: Returns the checkpoint of the last loop that completed an iteration.
    loop_checkpoint: collections.abc.Callable[[], typing.Any] | None = None

    def __init__(self) -> None:
        #: Guards `steps`, because steps may start in several threads.
        self.lock = threading.Lock()
        #: The `sums` of each `resume` loop so far.
        self.sums: list[dict[str, typing.Any]] = []
        #: The keys of the waits in the current iteration.
        self.loop_waits: list[str] = []

    @functools.cached_property
    def waits(self) -> WaitCounter:
        # Threads that get here at the same time must share one counter.
        return typing.cast(WaitCounter, vars(self).setdefault("waits", WaitCounter()))

    def reject_steps(self, function: str) -> None:
        if self.steps:
            raise RuntimeError(
                f"{function} cannot be combined with apus.step or apus.sleep, which use the task's checkpoint: return the value from a step instead"
            )


def _always_false() -> bool:
    return False


@dataclasses.dataclass(frozen=True)
class Context(AttemptScoped):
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
    _client: AttemptClient | None = dataclasses.field(default=None, repr=False)
    _stop: threading.Event = dataclasses.field(default_factory=threading.Event, repr=False)
    _reason: list[str] = dataclasses.field(default_factory=list, repr=False)
    _is_stopping: collections.abc.Callable[[], bool] = dataclasses.field(default=_always_false, repr=False)
    #: Whether half of the time from the start of the shutdown until the worker interrupts its functions has passed.
    _is_shutdown_half_over: collections.abc.Callable[[], bool] = dataclasses.field(default=_always_false, repr=False)
    #: Unix time, which `apus.testing` replaces with its own clock.
    _now: collections.abc.Callable[[], float] = dataclasses.field(default=time.time, repr=False)
    _state: AttemptState = dataclasses.field(default_factory=AttemptState, repr=False)
    #: The outcomes of the signals and tasks that earlier attempts waited for. The status is None if the wait ended first.
    awaited: list[dict[str, typing.Any]] = dataclasses.field(default_factory=list)
    #: There are more parents than `parents` holds, and they must be requested page by page.
    _has_pages: bool = dataclasses.field(default=False, repr=False)
    #: `batch`: the list that the function received, for `again`. `leased`: the task as its lease describes it.
    _known: dict[str, typing.Any] = dataclasses.field(default_factory=dict, repr=False)

    @classmethod
    def _from_lease(
        cls,
        task: dict[str, typing.Any],
        *,
        _client: AttemptClient | None,
        _lease: LeaseHandle | None = None,
        _stop: threading.Event | None = None,
        _is_stopping: collections.abc.Callable[[], bool] = _always_false,
        _is_shutdown_half_over: collections.abc.Callable[[], bool] = _always_false,
        _now: collections.abc.Callable[[], float] = time.time,
    ) -> Context:
        """`task` is as in the response of `POST /api/leases`."""
        state, is_last_attempt = AttemptState(), task.get("last_attempt")
        # Every attempt of an `at_most_once` task is its last.
        state.delivery = task.get("delivery") or ("at_least_once" if is_last_attempt is False else None)
        state.is_last_attempt = bool(is_last_attempt)
        # The constructor of a frozen dataclass makes a call for each field, which would be the largest cost of a short task.
        context = cls.__new__(cls)
        fields = context.__dict__
        fields["id"] = id = task["id"]
        fields["task_type"] = task["task_type"]
        fields["queue"] = task["queue"]
        fields["attempt"] = task["attempt"]
        fields["token"] = task["token"]
        fields["deadline"] = time.monotonic() + task["timeout"]
        fields["metadata"] = task["metadata"]
        fields["parents"] = task["parents"]
        fields["checkpoint"] = task.get("checkpoint")
        fields["_lease"] = _lease
        fields["_client"] = _client
        fields["_stop"] = _stop or threading.Event()
        fields["_reason"] = []
        fields["_is_stopping"] = _is_stopping
        fields["_is_shutdown_half_over"] = _is_shutdown_half_over
        fields["_now"] = _now
        fields["_state"] = state
        # A chunk has no id, and must not expose the state of one of its tasks.
        fields["awaited"] = task.get("awaited", []) if id else []
        fields["_has_pages"] = bool(id and task.get("paged_parents"))
        fields["_known"] = {}
        return context

    @property
    def is_stopping(self) -> bool:
        """Whether the worker is shutting down. A long-running function should save a checkpoint and raise `Stopped`, so that another worker resumes
        it. A task with `at_most_once` delivery cannot be resumed, and should finish instead.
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
        if state.steps:
            state.steps.failures.follow(FollowedBy.STEP)
        if not is_satisfied and (seconds is None or not state.waits.is_replay(missing)):
            # A wait without a timeout can be repeated, so the task wakes up in time to renew the files of its steps.
            limit = STEP_FILE_SECONDS if seconds is None and state.steps and state.steps.store.has_expiring_files else seconds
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
            values.append(target._load_result(value) if outcome and isinstance(target, TaskReference) else value)
        return values[0] if len(values) == 1 and isinstance(signal or task, (str, TaskReference)) else values

    def again(self, items: collections.abc.Iterable[typing.Any]) -> None:
        """Submits some items of the function's list as separate tasks, so that the batch can complete without them.

        If the list has only one item, this raises `Failure`, so that the item uses its retries and becomes a dead letter on its own.
        """
        resubmit_items(self._client, self.id, self.task_type, self._known.get("batch"), list(items))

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

    def _should_hand_over(self) -> bool:
        """Whether the worker is stopping, and another one may continue the task. The first call during a shutdown may send a request."""
        if not self.is_stopping:
            return False
        if self._state.delivery is None and self._lease:
            # In doubt the task continues: that risks repeating one step, while a handover would fail an `at_most_once` task.
            self._state.delivery = self._lease.look_up_delivery(self.id) or "at_most_once"
        return self._state.delivery != "at_most_once"

    def _end(self, reason: str) -> None:
        self._reason.append(reason)
        self._stop.set()

    def _decode(self) -> None:
        """Decodes the checkpoint and the results of other tasks. Those may use another codec, which is an error only if they are read."""
        if self.checkpoint is None and not self.parents and not self.awaited:
            return
        codec = current_codec()
        object.__setattr__(self, "checkpoint", codec.decoded(self.checkpoint, "checkpoint"))
        object.__setattr__(self, "parents", codec.read(self.parents))
        object.__setattr__(self, "awaited", codec.read(self.awaited))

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
            state.steps, checkpoint = AttemptSteps(StepStore(self, checkpoint)), None
        state.saved = copy.deepcopy(checkpoint)
        object.__setattr__(self, "checkpoint", checkpoint)

    def _suspend(self, later: Later, *, is_binding: bool = False) -> Later:
        if self._state.steps and self._state.steps.is_handing_over:
            # The step that did not start must not be delayed by this sleep or wait, which may even depend on it.
            later = Later(0)
        later._is_from_library = True
        self._state.suspension = later
        self._state.is_suspension_binding |= is_binding
        return later

    def _attach_checkpoint(self, later: Later) -> None:
        """The node stores this checkpoint atomically with the suspension."""
        state = self._state
        if state.steps:
            checkpoint = state.steps.store.checkpoint_for_suspension(later._wait.get("seconds", MAX_WAIT_SECONDS))
        elif state.loop_checkpoint:
            checkpoint = state.loop_checkpoint()
        elif state.waits.was_stored or state.waits.attach(None, later._wait_counts):
            checkpoint = state.saved
        else:
            return
        later._wait["checkpoint"] = self._encode_within_limit(checkpoint, later._wait_counts)

    def _abort(self, error: BaseException, final: tuple[type[BaseException], ...]) -> bool:
        """Ends the attempt with `error`. Returns whether `_save_step_failures` must be called."""
        state = self._state
        was_aborted, state.is_aborted = state.is_aborted, True
        if was_aborted or not state.steps or self.stopped or isinstance(error, GeneratorExit):
            return False
        leaves, failures = leaf_exceptions(error), state.steps.failures
        errors = [leaf for leaf in leaves if not isinstance(leaf, (Later, Stopped))]
        laters = [leaf for leaf in leaves if isinstance(leaf, Later)]
        if errors:
            is_final = any(not leaf.retryable if isinstance(leaf, Failure) else isinstance(leaf, final) for leaf in errors)
            failures.settle(error, is_final=is_final or state.is_last_attempt)
        elif all(later._is_from_library or later._wait["tasks"] for later in laters):
            if not all(later._is_from_library for later in laters):
                failures.follow(FollowedBy.STEP)
            failures.keep_all()
        else:
            # `except RateLimited: raise Later(60)` asks for another call of the step.
            failures.settle(error)
        # A suspension carries the checkpoint itself.
        return state.steps.store.has_unsaved_failures and (bool(errors) or not laters)

    def _save_step_failures(self) -> None:
        assert self._state.steps
        try:
            self._state.steps.store.save("the failures of the steps")
        except (Failure, Stopped) as error:
            # The attempt keeps its own error. A failure that could not be removed is replayed once more, and removed then.
            log.warning("could not update the checkpoint of task %s: %s", self.id, error)


def _awaited_key(entry: dict[str, typing.Any]) -> str:
    return wait_key("signal", entry["signal"]) if "signal" in entry else wait_key("task", entry["id"])


#: Discards progress and checkpoints, so that a task function can be called directly.
NO_ATTEMPT = Context(id="", task_type="", queue="", attempt=0, token="", deadline=math.inf, metadata={}, parents=[])
active_context: contextvars.ContextVar[Context] = contextvars.ContextVar("apus", default=NO_ATTEMPT)


class AttemptScope:
    """Makes `context` the current attempt, and updates the checkpoint if an exception ends it. The context must already be decoded.

    `final`: the exceptions that are not retried.
    """

    def __init__(self, context: Context, final: tuple[type[BaseException], ...] = ()) -> None:
        self.context = context
        self.final = final

    def __enter__(self) -> None:
        context = self.context
        context._restore()
        self.context_token, self.id_token = active_context.set(context), active_task_id.set(context.id)
        # Under `apus.testing`, a task can run inside a step of another task that waits for its result.
        self.step_token, self.lease_token = active_step.set(None), active_lease.set(context._state.lease)

    def __exit__(self, _: object, error: BaseException | None, __: object) -> None:
        state = self.context._state
        try:
            if error is not None:
                self._handle_exception(error)
            elif state.steps or state.suspension:
                self._handle_return()
        finally:
            active_lease.reset(self.lease_token)
            active_step.reset(self.step_token)
            active_task_id.reset(self.id_token)
            active_context.reset(self.context_token)

    def _handle_return(self) -> None:
        state = self.context._state
        if state.steps and state.steps.is_handing_over:
            # The function has stopped waiting for a step that only the shutdown kept from running.
            self.context._suspend(Later(0), is_binding=True)
        if (suspension := state.suspension) and state.is_suspension_binding:
            # `gather(return_exceptions=True)` or a bare `except` has swallowed it, and the task must not complete early.
            self._handle_exception(suspension)
            raise suspension

    def _handle_exception(self, error: BaseException) -> None:
        if self.context._abort(error, self.final):
            self.context._save_step_failures()
        for leaf in leaf_exceptions(error):
            if isinstance(leaf, Later):
                self.context._attach_checkpoint(leaf)


class AsyncStepStorage:
    """For use inside an `AttemptScope`: sends the requests for steps at the start and end of an attempt without blocking the event loop."""

    def __init__(self, context: Context, final: tuple[type[BaseException], ...]) -> None:
        self.context = context
        self.final = final

    async def __aenter__(self) -> None:
        """A replayed step must not wait for a download, during which a timeout or task group could cancel it."""
        steps = self.context._state.steps
        if steps and not steps.store.is_loaded:
            # The first step tries again, and reports the error.
            with contextlib.suppress(Failure):
                await asyncio.to_thread(steps.store.load, "")

    async def __aexit__(self, _: object, error: BaseException | None, __: object) -> None:
        if error is not None and self.context._abort(error, self.final):
            await asyncio.to_thread(self.context._save_step_failures)


class CurrentContext:
    """Forwards to the `Context` of the attempt that runs in this thread or coroutine."""

    def __getattr__(self, name: str) -> typing.Any:
        return getattr(active_context.get(), name)

    def __repr__(self) -> str:
        return f"{active_context.get()!r}"


current: Context = typing.cast(Context, CurrentContext())
