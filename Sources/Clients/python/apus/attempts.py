"""Calls a task function for one attempt, inside its hooks."""

from __future__ import annotations

import collections.abc
import contextlib
import contextvars
import decimal
import inspect
import typing

from apus.context import AsyncStepStorage, AttemptScope, Context
from apus.definition import Definition, ResultWriter
from apus.hooks import NO_SCOPE
from apus.sentry import sentry_isolation_scope
from apus.tracing import is_tracing, trace_span

#: Runs an awaitable on an event loop in another thread, and returns its result.
Waiter = collections.abc.Callable[[collections.abc.Awaitable[typing.Any]], typing.Any]

#: The context variables at the moment the function raised. Its failure is logged with them, so that tags and spans of hooks still apply.
failure_variables: contextvars.ContextVar[contextvars.Context | None] = contextvars.ContextVar("apus.failure", default=None)


def run_attempt(definition: Definition, task: dict[str, typing.Any], context: Context, wait: Waiter | None = None) -> typing.Any:
    """Returns the result as JSON, or an awaitable of it. `task` is as in the response of `POST /api/leases`.

    For a chunk, the payload and the result are lists, and an exception in the result is the failure of one task.
    If a plain function returns an awaitable, as an `async` one behind a decorator does, `wait` runs it while the hooks are still open.
    """
    context._decode()
    context._known["leased"] = task
    if definition.is_async:
        return run_async_attempt(definition, task["payload"], context)
    with AttemptScope(context, definition.final), _attempt_span(context), definition.around.enter():
        try:
            arguments, named, write_result = definition.prepare(task["payload"], context)
            result = definition.function(*arguments, **named)
            if result is None or not inspect.isawaitable(result):
                return write_result(result)
            pending = await_result(definition, result, write_result)
            return wait(pending) if wait else _in_attempt_scope(definition, pending, context)
        except BaseException:
            failure_variables.set(contextvars.copy_context())
            raise


async def run_async_attempt(definition: Definition, payload: typing.Any, context: Context) -> typing.Any:
    with AttemptScope(context), _attempt_span(context):
        async with AsyncStepStorage(context, definition.final), definition.around.enter_async():
            try:
                arguments, named, write_result = definition.prepare(payload, context)
                return write_result(await definition.function(*arguments, **named))
            except BaseException:
                failure_variables.set(contextvars.copy_context())
                raise


async def await_result(definition: Definition, result: collections.abc.Awaitable[typing.Any], write_result: ResultWriter) -> typing.Any:
    async with definition.around.enter_async(only=True):
        return write_result(await result)


async def _in_attempt_scope(definition: Definition, pending: collections.abc.Awaitable[typing.Any], context: Context) -> typing.Any:
    with AttemptScope(context), _attempt_span(context):
        async with AsyncStepStorage(context, definition.final):
            return await pending


def _attempt_span(context: Context) -> contextlib.AbstractContextManager[typing.Any]:
    if not is_tracing():
        return NO_SCOPE
    attributes = {"messaging.message.id": context.id, "apus.queue": context.queue, "apus.attempt": context.attempt}
    return trace_span("process", context.task_type, attributes, context.metadata)


def isolate_shared_variables() -> contextlib.AbstractContextManager[typing.Any]:
    """For use in a new copy of the context variables. Some of them hold mutable objects, which copies would still share."""
    decimal.setcontext(decimal.getcontext().copy())
    return sentry_isolation_scope()
