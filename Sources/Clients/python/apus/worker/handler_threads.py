"""Threads that run plain task functions."""

from __future__ import annotations

import collections.abc
import queue
import threading


class HandlerThread(threading.Thread):
    """A daemon thread, because a function may hang. Threads that the function starts are not daemons, just as if it ran in the main thread."""

    def __init__(self, target: collections.abc.Callable[[], None], name: str) -> None:
        self.has_started = False
        super().__init__(target=target, name=name, daemon=True)

    @property
    def daemon(self) -> bool:
        """Read once to start this thread, and afterwards by the threads that inherit from it."""
        return not self.has_started

    @daemon.setter
    def daemon(self, _: bool) -> None:
        raise RuntimeError("cannot set daemon status of active thread")

    def run(self) -> None:
        self.has_started = True
        super().run()


class HandlerThreads:
    """A pool that grows on demand. Threads are reused, because functions keep connections in `threading.local`."""

    def __init__(self) -> None:
        self.calls: queue.SimpleQueue[collections.abc.Callable[[], collections.abc.Callable[[], None]] | None] = queue.SimpleQueue()
        self.idle = threading.Semaphore(0)
        self.count = 0

    def submit(self, call: collections.abc.Callable[[], collections.abc.Callable[[], None]]) -> None:
        """`call` returns its completion. That runs once the thread counts as idle, so that the next call does not start another thread."""
        self.calls.put(call)
        if not self.idle.acquire(blocking=False):
            HandlerThread(self._work, f"apus-handler_{self.count}").start()
            self.count += 1

    def _work(self) -> None:
        while call := self.calls.get():
            complete = call()
            self.idle.release()
            complete()
            del call, complete

    def close(self) -> None:
        for _ in range(self.count):
            self.calls.put(None)
