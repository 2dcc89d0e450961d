"""Runs many jobs at once in this process: plain functions in threads, and `async` ones on a shared event loop."""

from __future__ import annotations

import collections.abc
import contextlib
import contextvars
import functools
import threading
import typing

from apus.hooks import Hooks
from apus.worker.handler_loops import HandlerLoops, LoopCall
from apus.worker.handler_threads import HandlerThreads
from apus.worker.job import Job
from apus.worker.outcomes import Outcome
from apus.worker.timing import TICK_SECONDS
from apus.worker.tracebacks import format_thread_stack


class Runner:
    """Create it inside the plain lifespan hooks: each job starts with a copy of the context variables of that moment.

    `replaces_blocked_loop`: calls that wait for a blocked or failed loop move to a new loop, which enters the `async` lifespan hooks again.
    `on_tick` is called periodically with whether a loop is blocked.
    """

    def __init__(self, lifespan: Hooks, *, replaces_blocked_loop: bool, on_tick: collections.abc.Callable[[bool], None] | None = None) -> None:
        self.on_tick = on_tick
        self.replaces_blocked_loop = replaces_blocked_loop
        self.variables = contextvars.copy_context()
        self.threads = HandlerThreads()
        self.loops = HandlerLoops(lifespan)
        #: The jobs that have a call on a loop.
        self.calls: dict[Job, LoopCall] = {}
        self.closed = threading.Event()
        threading.Thread(target=self._watch_loops, name="apus-watchdog", daemon=True).start()

    @property
    def has_blocked_loop(self) -> bool:
        return any(loop.is_blocked for loop in self.loops.loops)

    def start(self, job: Job, complete: collections.abc.Callable[[list[Outcome]], None]) -> None:
        """`complete` is called in the thread that ran the function."""
        if not job.definition.is_async:
            self.threads.submit(lambda: functools.partial(complete, self.variables.copy().run(job.run, functools.partial(self._wait, job))))
            return

        async def run() -> None:
            outcomes = await job.run_async()
            del self.calls[job]
            complete(outcomes)

        call = self.calls[job] = LoopCall(run, job.name)
        call.offer(self.loops.current())

    def stop(self, job: Job, reason: str, *, cancels: bool = True) -> None:
        """A thread cannot be interrupted: its function notices at `check` or `sleep`."""
        if reason == "timeout" and job.thread and job not in self.calls and not job.definition.chunk:
            # Logged now, since the function may never return.
            job.log_timeout(stack=format_thread_stack(job.thread))
        job.context._end(reason)
        if cancels:
            self.cancel(job)

    def cancel(self, job: Job) -> bool:
        """Returns False if that cannot stop the job, because it runs in a thread or blocks its loop."""
        call = self.calls.get(job)
        if call:
            call.cancel()
        return bool(call and not (call.loop and call.loop.is_blocked))

    def stack(self, job: Job) -> str:
        call = self.calls.get(job)
        return format_thread_stack(call.loop.ident if call and call.loop else job.thread)

    def close(self, timeout: float) -> None:
        self.closed.set()
        self.threads.close()
        self.loops.close(timeout)

    def _wait(self, job: Job, pending: collections.abc.Awaitable[typing.Any]) -> typing.Any:
        call = self.calls[job] = LoopCall(lambda: pending, job.name, contextvars.copy_context())
        if job.context.stopped:
            call.cancel()
        try:
            return self.loops.wait_for(call)
        finally:
            del self.calls[job]

    def _watch_loops(self) -> None:
        while not self.closed.wait(TICK_SECONDS):
            for loop in self.loops.loops if self.calls or self.has_blocked_loop else ():
                loop.tick()
            if self.on_tick:
                self.on_tick(self.has_blocked_loop)
            for call in list(self.calls.values()) if self.replaces_blocked_loop else ():
                if not call.claim.locked() and call.offered_to and not call.offered_to.is_usable:
                    # A loop that fails to start has logged why. The call stays where it is.
                    with contextlib.suppress(Exception):
                        call.offer(self.loops.usable())
