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
from apus.codec import current_codec
from apus.context import Context, Later, RunningStep, active_context, active_step
from apus.encoding import is_valid_unicode, to_json
from apus.errors import Failure, NotJSON, Stopped
from apus.options import option_to_json
from apus.serialization import Serializer, SerializerFactory
from apus.step_store import MAX_STEP_BYTES, StepStore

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
