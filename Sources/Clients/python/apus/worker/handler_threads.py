"""Threads that run handlers."""

from __future__ import annotations

import collections
import collections.abc
import queue
import threading


class HandlerThread(threading.Thread):
    """Runs handlers. No end of a process waits for it, since a handler may hang; but for threads that handlers make, unless they say otherwise."""

    def __init__(self, work: collections.abc.Callable[[], None], name: str) -> None:
        self.has_begun = False
        super().__init__(target=work, name=name, daemon=True)

    @property
    def daemon(self) -> bool:
        """Read when it begins, and then by threads that it makes: they are what it is."""
        return not self.has_begun

    @daemon.setter
    def daemon(self, _: bool) -> None:
        raise RuntimeError("cannot set daemon status of active thread")

    def run(self) -> None:
        self.has_begun = True
        super().run()


class HandlerThreads:
    """Threads for handlers, which are used again: functions keep things in `threading.local`."""

    def __init__(self) -> None:
        self.jobs: queue.SimpleQueue[collections.abc.Callable[[], None] | None] = queue.SimpleQueue()
        self.idle = threading.Semaphore(0)
        self.count = 0

    def begin(self, job: collections.abc.Callable[[], None]) -> None:
        self.jobs.put(job)
        if not self.idle.acquire(blocking=False):
            HandlerThread(self.work, f"apus-handler_{self.count}").start()
            self.count += 1

    def work(self) -> None:
        while job := self.jobs.get():
            job()
            del job
            self.idle.release()

    def end(self) -> None:
        for _ in range(self.count):
            self.jobs.put(None)
