"""Event loops that run async handlers."""

from __future__ import annotations

import asyncio
import collections
import collections.abc
import concurrent.futures
import contextlib
import functools
import queue
import threading
import time
import typing
import weakref

from apus.hooks import Hooks
from apus.logs import log
from apus.worker.timing import BLOCKED_LOOP_SECONDS, EXIT_SECONDS, TICK_SECONDS
from apus.worker.tracebacks import format_thread_stack

if typing.TYPE_CHECKING:
    from apus.worker.threaded import Running


class HandlerLoop(threading.Thread):
    """An event loop for `async` handlers, with what `lifespan` says around them. Raises what that does."""

    def __init__(self, lifespan: Hooks) -> None:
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
        except BaseException as error:  # noqa: BLE001  The constructor raises it.
            self.made.put(error)
            log.exception("an event loop has ended")

    async def live(self) -> None:
        self.over = asyncio.Event()
        async with self.lifespan.enter_async(only=True):
            self.made.put(asyncio.get_running_loop())
            await self.over.wait()
            if left := list(self.interrupted):
                await asyncio.wait(left, timeout=EXIT_SECONDS / 8)

    def end(self) -> None:
        with contextlib.suppress(RuntimeError):
            self.loop.call_soon_threadsafe(self.over.set)

    def look(self) -> None:
        """Asks whether it goes on. Once it has not for too long, the log names what holds it up."""
        self.silence += 1
        if self.silence == 1:
            with contextlib.suppress(RuntimeError):
                self.loop.call_soon_threadsafe(self.answer)
        elif self.silence == 1 + BLOCKED_LOOP_SECONDS / TICK_SECONDS:
            self.is_blocked = True
            running = asyncio.current_task(self.loop)
            log.error(
                "%s holds up all async handlers: what blocks belongs into `asyncio.to_thread`, or into a handler without `async`. "
                "Later ones begin on another loop\n%s", running.get_name() if running else "a callback", format_thread_stack(self.ident))

    def answer(self) -> None:
        self.silence = 0
        self.is_blocked = False


class _LoopCall:
    """Of a handler on a loop: one that it has not begun goes to another loop."""

    def __init__(self, result: collections.abc.Awaitable[typing.Any], running: Running, loop: HandlerLoop) -> None:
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
        return any(self.begun.wait(TICK_SECONDS) for _ in range(int(BLOCKED_LOOP_SECONDS / TICK_SECONDS))) or not self.claim.acquire(blocking=False)


class HandlerLoops:
    """One loop for all `async` handlers of a worker, so that they can share connections; and further ones while it is blocked."""

    def __init__(self, lifespan: Hooks) -> None:
        self.lifespan = lifespan
        self.lock = threading.Lock()
        self.all: list[HandlerLoop] = []

    def free(self) -> HandlerLoop:
        with self.lock:
            found = next((loop for loop in self.all if loop.is_alive() and not loop.is_blocked), None)
            if not found:
                found = HandlerLoop(self.lifespan)
                self.all.append(found)
            return found

    def run(self, result: collections.abc.Awaitable[typing.Any], running: Running) -> typing.Any:
        """Waits for what a handler has returned."""
        while True:
            loop = self.free()
            turn = _LoopCall(result, running, loop)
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


async def awaited(result: collections.abc.Awaitable[typing.Any]) -> typing.Any:
    return await result
