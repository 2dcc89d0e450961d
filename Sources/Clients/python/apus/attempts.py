"""Calls a task function for one attempt, inside its hooks."""

from __future__ import annotations

import collections.abc
import inspect
import typing

from apus.codec import current_codec
from apus.context import Context, attempt_scope
from apus.definition import Definition, ResultWriter


def run_attempt(definition: Definition, task: dict[str, typing.Any], context: Context) -> typing.Any:
    """Returns the result as JSON, or an awaitable of it. `task` is as in the response of `POST /api/leases`.

    For a chunk, the payload and the result are lists, and an exception in the result is the failure of one task.
    """
    current_codec().decode_context(context)
    if definition.is_async:
        return run_async_attempt(definition, task["payload"], context)
    with attempt_scope(context), definition.around.enter():
        arguments, named, write_result = definition.prepare(task["payload"], context)
        result = definition.function(*arguments, **named)
        return await_result(result, context, write_result) if inspect.isawaitable(result) else write_result(result)


async def run_async_attempt(definition: Definition, payload: typing.Any, context: Context) -> typing.Any:
    with attempt_scope(context):
        async with definition.around.enter_async():
            arguments, named, write_result = definition.prepare(payload, context)
            return write_result(await definition.function(*arguments, **named))


async def await_result(result: collections.abc.Awaitable[typing.Any], context: Context, write_result: ResultWriter) -> typing.Any:
    """For a plain function that returns an awaitable, such as an `async` one behind a decorator."""
    with attempt_scope(context):
        return write_result(await result)
