"""Event loops that run `async` task functions."""

from __future__ import annotations

import asyncio
import collections.abc
import concurrent.futures
import contextlib
import contextvars
import queue
import threading
import time
import typing

from apus.hooks import Hooks
from apus.logs import log
from apus.worker.timing import EXIT_SECONDS, TICK_SECONDS
from apus.worker.tracebacks import format_thread_stack

_BLOCKED_LOOP_SECONDS = 1


def _run_until_done(main: collections.abc.Coroutine[typing.Any, typing.Any, None]) -> None:
    """Like `asyncio.run`, except that only the end of `main` ends the loop, because all `async` functions of the process share it."""
    loop = asyncio.new_event_loop()
    asyncio.set_event_loop(loop)
    try:
        _wait_on_loop(loop, loop.create_task(main)).result()
    finally:
        try:
            remaining = asyncio.all_tasks(loop)
            for task in remaining:
                task.cancel()
            if remaining:
                _wait_on_loop(loop, asyncio.gather(*remaining, return_exceptions=True))
            _wait_on_loop(loop, loop.create_task(loop.shutdown_asyncgens()))
            _wait_on_loop(loop, loop.create_task(loop.shutdown_default_executor()))
        finally:
            asyncio.set_event_loop(None)
            loop.close()


def _wait_on_loop(loop: asyncio.AbstractEventLoop, future: asyncio.Future[typing.Any]) -> asyncio.Future[typing.Any]:
    """Runs the loop until `future` is done, even if other code calls `loop.stop` or exits."""
    future.add_done_callback(lambda _: loop.stop())
    while not future.done():
        try:
            loop.run_forever()
        except (SystemExit, KeyboardInterrupt) as error:
            # asyncio lets these two escape from any task or callback. Whoever awaits that task still gets the exception.
            if not future.done():
                log.warning("a task or callback on the event loop raised %r; the loop keeps running", error, exc_info=True)
    return future


class HandlerLoop(threading.Thread):
    """An event loop in its own thread, inside the `async` lifespan hooks. The constructor raises if one of them does."""

    def __init__(self, lifespan: Hooks, variables: contextvars.Context) -> None:
        super().__init__(name="apus-loop", daemon=True)
        self.lifespan = lifespan
        #: What each call starts with: the worker's context variables, and those that the hooks set.
        self.variables = variables
        self.is_blocked = False
        #: A hook that fails or is cancelled ends the loop early.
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
            self.variables.copy().run(_run_until_done, self._serve())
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
