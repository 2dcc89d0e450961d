"""The `around` hooks that keep Django's state from leaking between attempts."""

from __future__ import annotations

import asyncio
import collections.abc
import concurrent.futures
import contextlib
import contextvars
import typing

from asgiref.sync import AsyncToSync, SyncToAsync, ThreadSensitiveContext, sync_to_async
from django.core.cache import close_caches
from django.db import connections
from django.utils import timezone, translation

from apus.aliases import R
from apus.django import database
from apus.steps import StepFramework, step_framework

#: The thread in which `sync_to_async` runs the code of the current async attempt.
attempt_thread: contextvars.ContextVar[concurrent.futures.Executor] = contextvars.ContextVar("apus.django.attempt_thread")


def is_on_event_loop() -> bool:
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return False
    return True


@contextlib.contextmanager
def thread_scope(*, persistent: bool) -> collections.abc.Iterator[None]:
    with database.borrow_test_connections(), database.connection_scope(persistent=persistent):
        yield


class _DjangoSteps(StepFramework):
    async def run_in_thread(self, function: collections.abc.Callable[[], R]) -> R:
        """Uses the attempt's thread, whose connections are cleaned up."""
        return typing.cast(R, await sync_to_async(function)())

    def check(self, name: str) -> None:
        if any(not database.is_test_block(block) for each in connections.all(initialized_only=True) for block in each.atomic_blocks):
            raise RuntimeError(f"step {name!r} is inside transaction.atomic(), and a rollback would not undo it: put atomic() inside the step")


def isolate_attempt() -> collections.abc.Iterator[None]:
    """Wraps every attempt. For an async function it runs on the event loop."""
    language = translation.get_language()
    step_framework.set(_DjangoSteps())
    # With DJANGO_ALLOW_ASYNC_UNSAFE, each asyncio task opens a connection on the loop that no later task can reuse.
    scope = database.connection_scope(persistent=False) if is_on_event_loop() else thread_scope(persistent=True)
    try:
        with timezone.override(timezone.get_current_timezone()), scope:
            yield
    finally:
        close_caches()
        if translation.get_language() != language:
            translation.activate(language) if language else translation.deactivate_all()


async def isolate_async_attempt() -> collections.abc.AsyncIterator[None]:
    """Gives an async attempt its own `sync_to_async` thread, and so its own connections, as `ASGIHandler` does for a request.

    It avoids `async with ThreadSensitiveContext()`, whose exit waits for the thread: a cancelled attempt must end at once, even
    while its query is still running.
    """
    thread = concurrent.futures.ThreadPoolExecutor(1, "apus-django")
    context = ThreadSensitiveContext()
    SyncToAsync.context_to_thread_executor[context] = thread
    scope = contextlib.ExitStack()
    thread.submit(scope.enter_context, thread_scope(persistent=False))
    context_token, thread_token = SyncToAsync.thread_sensitive_context.set(context), attempt_thread.set(thread)
    # An enclosing `async_to_sync`, as around an async test, would otherwise take precedence over this thread.
    enclosing, AsyncToSync.executors.current = getattr(AsyncToSync.executors, "current", None), None
    is_cancelled = False
    try:
        yield
    except (asyncio.CancelledError, GeneratorExit):
        is_cancelled = True
        raise
    finally:
        closed = thread.submit(contextvars.copy_context().run, scope.close)
        thread.shutdown(wait=False)
        AsyncToSync.executors.current = enclosing
        SyncToAsync.thread_sensitive_context.reset(context_token)
        attempt_thread.reset(thread_token)
        # Background tasks that outlive the attempt get a new thread from asgiref.
        del SyncToAsync.context_to_thread_executor[context]
        if not is_cancelled:
            await asyncio.shield(asyncio.wrap_future(closed))
