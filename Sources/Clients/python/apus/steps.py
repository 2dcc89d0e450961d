"""Steps and durable sleep: parts of a task function that later attempts do not repeat."""

from __future__ import annotations

import asyncio
import collections.abc
import contextlib
import contextvars
import functools
import inspect
import json
import math
import sys
import time
import types
import typing
import uuid

from apus.aliases import Duration, Handler, P, R
from apus.attempt_steps import AttemptSteps
from apus.codec import current_codec
from apus.context import Context, Later, RunningStep, active_context, active_step
from apus.encoding import is_valid_unicode, to_json
from apus.errors import Failure, NotJSON, Stopped, leaf_exceptions
from apus.options import option_to_json
from apus.saved_exceptions import dump_exception, load_exception
from apus.serialization import Serializer, SerializerFactory
from apus.step_failures import FollowedBy
from apus.step_store import MAX_STEP_BYTES, StepStore

_MAX_STEP_NAME_LENGTH = 200
#: A longer sleep is split, because a wait and the `ttl` of a file are limited to a year.
_MAX_SLEEP_SECONDS = 300 * 86_400
_STEP_POLL_SECONDS = 0.01
#: How much later than in the original attempt the cancellation of a replayed step may arrive.
_CANCELLATION_GRACE_SECONDS = 2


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

    The result is converted according to the function's return annotation, in the first attempt too. If the worker dies before the result
    is saved, the function runs again: see `Context.step_key`.

    If the function raises, and the task catches the exception and goes on to another step, sleep or wait, later attempts get a copy of
    the exception without a call. If the exception ends the attempt, also through `raise ... from`, the retry calls the function again.

    `name` must be unique within the task. Outside a task, this is a plain call.
    """
    call = _StepCall(name, function)
    if call.steps:
        call.steps.store.load(name)
        if call.reach():
            return typing.cast(R, call.replay())
        if call.must_hand_over(can_wait=not _is_on_event_loop()):
            call.hand_over()
    with call:
        if call.steps and call.steps.store.has_unsaved_failures:
            call.save_earlier_failures()
        result = function(*arguments, **named)
        if inspect.iscoroutine(result):
            result.close()
            raise TypeError(f"step {name!r}: the function is async: use `await apus.astep(...)`")
        if call.steps:
            result = call.record(result)
            call.steps.store.save(call.place)
        return result


@typing.overload
async def astep(name: str, function: collections.abc.Callable[P, collections.abc.Awaitable[R]], /, *arguments: P.args, **named: P.kwargs) -> R: ...
@typing.overload
async def astep(name: str, function: collections.abc.Callable[P, R], /, *arguments: P.args, **named: P.kwargs) -> R: ...


async def astep(name: str, function: Handler, /, *arguments: typing.Any, **named: typing.Any) -> typing.Any:
    """`step` for async tasks. Steps may run concurrently. A function that is not async runs in a thread."""
    call = _StepCall(name, function)
    if steps := call.steps:
        if not steps.store.is_loaded:
            with steps.marked_running(name):
                await asyncio.to_thread(steps.store.load, name)
        is_saved = call.reach()
        await call.replay_cancellation()
        await call.wait_for_earlier_failure()
        if is_saved:
            return call.replay()
        if call.context.is_stopping and call.context._state.delivery is None:
            with steps.marked_running(name):
                await asyncio.to_thread(call.context._should_hand_over)
        if call.must_hand_over():
            await call.hand_over_async()
    with call:
        if steps and steps.store.has_unsaved_failures:
            await asyncio.to_thread(call.save_earlier_failures)
        is_async = inspect.iscoroutinefunction(function)
        bound = functools.partial(function, *arguments, **named)
        result = bound() if is_async else await call.run_in_thread(bound)
        result = await result if inspect.isawaitable(result) else result
        if steps:
            result = call.record(result)
            await _save_despite_cancellation(steps.store, call.place, call.context)
        return result


def sleep(name: str, seconds: Duration) -> None:
    """Suspends the task without occupying a slot, until `seconds` after the first attempt that reached this call.

    The attempt ends with `Later`. The next attempt starts the function from the top, replays its steps, and passes this call.

    `name` must be unique among the task's steps and sleeps. Outside a task, this is `time.sleep`.
    """
    duration, context = _sleep_duration(name, seconds), active_context.get()
    steps = _claim_step_name(context, name)
    if not steps:
        return time.sleep(duration)
    steps.failures.follow(FollowedBy.SLEEP)
    if _start_sleep(context, steps, name, duration):
        raise _suspend_for_sleep(context, steps)


async def asleep(name: str, seconds: Duration) -> None:
    """`sleep` for async tasks. Steps that are running concurrently finish before the task is suspended."""
    duration, context = _sleep_duration(name, seconds), active_context.get()
    steps = _claim_step_name(context, name)
    if not steps:
        return await asyncio.sleep(duration)
    steps.failures.follow(FollowedBy.SLEEP)
    with steps.marked_running(name):
        is_ahead = await asyncio.to_thread(_start_sleep, context, steps, name, duration)
    if is_ahead:
        # Lets sibling coroutines reach their first step: the thread above may have finished without a turn of the loop.
        await asyncio.sleep(_STEP_POLL_SECONDS)
        # Another step may await the one that encloses this sleep, so an inner sleep waits only if a shutdown limits the time.
        if not active_step.get() or context.is_stopping:
            with steps.marked_suspending(name, _enclosing_steps()):
                while steps.has_steps_that_can_finish:  # noqa: ASYNC110  Steps also run in other threads.
                    await asyncio.sleep(_STEP_POLL_SECONDS)
        raise _suspend_for_sleep(context, steps)


class _StepCall:
    """The parts that `step` and `astep` share. The function runs inside its `with` block.

    It is not a `contextlib.contextmanager`, which assigns to the exception, and so fails for a frozen dataclass.
    """

    def __init__(self, name: str, function: Handler) -> None:
        if not callable(function):
            raise TypeError(f"step {name!r}: expected a function and its arguments, as in apus.step(name, charge, card), got {function!r:.80}")
        self.name = name
        self.framework = step_framework.get()
        self.context = active_context.get()
        self.steps = _claim_step_name(self.context, name)
        self.place = f"the result of step {name!r}"
        # Without a task there is no retry, so each call is a new operation for the other system.
        self.scope = RunningStep(f"{self.context.id or uuid.uuid4()}/{name}", (*_enclosing_steps(), name))
        self.failure: dict[str, typing.Any] = {}
        if self.steps:
            # An unsupported annotation is reported before the function has had any effect.
            with self._permanent_errors():
                self.serializer = _result_serializer(function, self.place)

    def reach(self) -> bool:
        """Returns whether the step has a saved result or exception. The store must be loaded."""
        assert self.steps
        self.steps.names.place(self.name, self.scope.path[:-1])
        self.steps.failures.follow(FollowedBy.STEP)
        self.failure = self.steps.store.failure(self.name) or {}
        return "exception" in self.failure or self.steps.store.get(self.name) is not None

    async def replay_cancellation(self) -> None:
        """If a timeout or task group cancelled the step in an earlier attempt, lets it do so again.

        Raising `CancelledError` here would not do: a timeout raises `TimeoutError` only for its own cancellation.
        """
        assert self.steps
        if "cancelled_after" not in self.failure:
            return
        try:
            await asyncio.sleep(min(self.failure["cancelled_after"] + _CANCELLATION_GRACE_SECONDS, 0.9 * self.context.seconds_left))
        except asyncio.CancelledError as error:
            self.steps.names.claim_inner(self.name)
            self._replay_failure(error)
            raise
        self.steps.store.set_failure(self.name, None)

    async def wait_for_earlier_failure(self) -> None:
        assert self.steps
        try:
            if "after" in self.failure:
                await self.steps.failures.wait_for_replay(self.failure["after"])
        except asyncio.CancelledError:
            # A task group cancels its members at the first failure, but originally this step had already failed too.
            if self.context.stopped:
                raise

    def replay(self) -> typing.Any:
        assert self.steps
        self.steps.failures.mark_replayed([self.name, *self.steps.names.claim_inner(self.name)])
        if "exception" in self.failure:
            raise self._replay_failure(load_exception(self.failure["exception"]))
        try:
            return self.serializer.load(json.loads(self.steps.store.get(self.name) or b""), self.place)
        except TypeError as error:
            # Retryable, because during a deploy another worker may have the code that saved it.
            raise Failure(
                f"the saved result of step {self.name!r} does not match the annotation: {current_codec().redact(error)}", type="invalid_step_result"
            ) from None

    def _replay_failure(self, error: BaseException) -> BaseException:
        self.context._state.waits.reached.update(self.failure.get("waits", []))
        self._add_failure(error, self.failure)
        return error

    def must_hand_over(self, *, can_wait: bool = True) -> bool:
        """Whether the step must be left to another worker. Moving there now is safe, while being interrupted inside the step would repeat it.

        `can_wait`: whether the caller can wait for other steps. If it cannot, a handover would repeat those.
        """
        assert self.steps
        context, enclosing = self.context, self.scope.path[:-1]
        _check_attempt_continues(context)
        if not context.is_stopping:
            return False
        # A handover inside a step repeats that step, so its inner steps start for as long as it has a chance to finish.
        if not self.steps.running.isdisjoint(enclosing) and not context._is_shutdown_half_over():
            return False
        return (can_wait or not self.steps.running.difference(enclosing)) and context._should_hand_over()

    def hand_over(self) -> typing.NoReturn:
        for _ in self._polls_until_handover():
            time.sleep(_STEP_POLL_SECONDS)
        raise self.context._suspend(Later(0), is_binding=True)

    async def hand_over_async(self) -> typing.NoReturn:
        for _ in self._polls_until_handover():
            # A timeout around this step must not expire because of the shutdown: the function would take that for the step's outcome.
            with contextlib.suppress(asyncio.CancelledError):
                await asyncio.sleep(_STEP_POLL_SECONDS)
        raise self.context._suspend(Later(0), is_binding=True)

    def _polls_until_handover(self) -> collections.abc.Iterator[None]:
        """Yields for as long as other steps can finish. Raises if the attempt ends in another way."""
        assert self.steps
        self.steps.is_handing_over = True
        with self.steps.marked_suspending(self.name, self.scope.path[:-1]):
            while self.steps.has_steps_that_can_finish:
                yield
                self.context.check()
                if self.context._state.is_aborted:
                    raise Stopped("lost")

    async def run_in_thread(self, function: collections.abc.Callable[[], R]) -> R:
        """A thread cannot be cancelled, so a stopped attempt waits for it, and keeps its lease meanwhile. The worker limits that time."""
        is_running = False

        def run() -> R:
            nonlocal is_running
            is_running = True
            try:
                return function()
            finally:
                is_running = False

        try:
            return await self.framework.run_in_thread(run)
        except asyncio.CancelledError:
            while is_running and self.context.stopped:  # noqa: ASYNC110  The function runs in another thread.
                await asyncio.sleep(_STEP_POLL_SECONDS)
            raise

    def save_earlier_failures(self) -> None:
        """This step may replace one that failed, which must not run again even if the worker dies inside this one."""
        assert self.steps
        self.steps.store.save(f"the failures before step {self.name!r}")
        _check_attempt_continues(self.context)

    def __enter__(self) -> None:
        self.token = active_step.set(self.scope)
        self.start_unix_seconds, self.started_at = self.context._now(), time.monotonic()
        if self.steps:
            self.steps.running.add(self.name)

    def __exit__(self, _: object, error: BaseException | None, __: object) -> None:
        active_step.reset(self.token)
        if self.steps:
            try:
                if error is not None and self._is_failure(error):
                    self._record_failure(error)
            finally:
                self.steps.running.discard(self.name)

    def _is_failure(self, error: BaseException) -> bool:
        """False for what interrupts the step, as opposed to being its outcome."""
        state = self.context._state
        if self.context.stopped or state.is_aborted or state.suspension and isinstance(error, asyncio.CancelledError):
            return False
        return not any(isinstance(leaf, (Later, Stopped, KeyboardInterrupt, GeneratorExit)) for leaf in leaf_exceptions(error))

    def _record_failure(self, error: BaseException) -> None:
        assert self.steps
        self.steps.failures.settle(error, inside=self.name)
        failure: dict[str, typing.Any]
        if isinstance(error, asyncio.CancelledError):
            # A timeout may also cover earlier steps, which take no time in a replay.
            failure = {"cancelled_after": round(time.monotonic() - self.steps.started_at, 3)}
        else:
            failure = {"exception": dump_exception(error)}
            earlier = self.steps.failures.predecessor()
            if earlier and earlier not in self.steps.store.inner_names(self.name):
                failure["after"] = earlier
        if self.steps.store.get(self.name) is not None:
            failure["has_result"] = True
        elif self.scope.waits:
            failure["waits"] = list(self.scope.waits)
        self._record_times()
        self._add_failure(error, failure)

    def _record_times(self) -> None:
        assert self.steps
        self.steps.store.set_times(self.name, [round(self.start_unix_seconds * 1000), round((time.monotonic() - self.started_at) * 1000)])

    def _add_failure(self, error: BaseException, failure: dict[str, typing.Any]) -> None:
        assert self.steps
        self.steps.failures.add(self.name, error, failure)
        if enclosing := active_step.get():
            enclosing.waits.extend(failure.get("waits", []))

    def record(self, result: typing.Any) -> typing.Any:
        """Adds the result to the store, and returns what a replay will return."""
        assert self.steps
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
        self.steps.failures.settle(None, inside=self.name)
        self._record_times()
        self.steps.store.add(self.name, text)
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


def _claim_step_name(context: Context, name: str) -> AttemptSteps | None:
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
        steps = state.steps = state.steps or AttemptSteps(StepStore(context, {}))
    steps.names.claim(name)
    return steps


def _enclosing_steps() -> tuple[str, ...]:
    running = active_step.get()
    return running.path if running else ()


def _is_on_event_loop() -> bool:
    return asyncio._get_running_loop() is not None


def _check_attempt_continues(context: Context) -> None:
    """Keeps `finally` blocks and leftover coroutines from causing effects that could not be saved."""
    context.check()
    if context._state.suspension:
        raise context._suspend(context._state.suspension, is_binding=True)
    if context._state.is_aborted:
        raise Stopped("lost")


async def _save_despite_cancellation(store: StepStore, subject: str, context: Context) -> None:
    """A task group cancels its members when one fails, but the retry must not repeat a step that had already finished."""
    saving = asyncio.ensure_future(asyncio.to_thread(store.save, subject))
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


def _start_sleep(context: Context, steps: AttemptSteps, name: str, duration: float) -> bool:
    """Saves the end of a new sleep. Returns whether the end is still ahead."""
    store = steps.store
    store.load(name)
    steps.names.place(name, _enclosing_steps())
    saved, now = store.get(name), context._now()
    end = json.loads(saved) if saved else round((now + duration) * 1000)
    if type(end) is not int:
        raise Failure(f"sleep {name!r}: an earlier attempt saved a step under this name: rename the sleep", type="invalid_step_result")
    if not saved:
        _check_attempt_continues(context)
        store.set_times(name, [round(now * 1000)])
        store.add(name, to_json(end))
        store.save(f"the end of sleep {name!r}")
    remaining = (end - round(context._now() * 1000)) / 1000
    if remaining > 0:
        steps.sleep_ends.append(end)
        # Renews the files now, because the end of an async attempt runs on the event loop.
        store.checkpoint_for_suspension(min(remaining, _MAX_SLEEP_SECONDS))
    return remaining > 0


def _suspend_for_sleep(context: Context, steps: AttemptSteps) -> Later:
    """Of several concurrent sleeps, the one that ends first wakes the task."""
    remaining = (min(steps.sleep_ends) - round(context._now() * 1000)) / 1000
    return context._suspend(Later(min(remaining, _MAX_SLEEP_SECONDS)), is_binding=True)
