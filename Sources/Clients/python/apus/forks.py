"""Resets connections, threads and locks in the child after a fork."""

from __future__ import annotations

import collections
import collections.abc
import os
import signal
import socket
import threading
import weakref


class ProcessLocal:
    """What belongs to one process: connections, threads, locks. A copy that a fork has made begins anew."""

    def __init__(self) -> None:
        self._reset()
        fork_guard.owned.add(self)

    def _reset(self) -> None:
        """Makes all that no other process may have, at the beginning and in each child."""
        raise NotImplementedError


class ForkGuard:
    """Closes in a child what its parent has open. Otherwise both would read the same answers, and a node would take a worker for
    alive whose children are."""

    def __init__(self) -> None:
        self.process = os.getpid()
        self.owned: weakref.WeakSet[ProcessLocal] = weakref.WeakSet()
        self.sockets: weakref.WeakSet[socket.socket] = weakref.WeakSet()
        #: Held while a socket is made, so that a fork finds each of them here.
        self.lock = threading.RLock()
        self.mask: collections.abc.Iterable[int] = ()
        if hasattr(os, "register_at_fork"):
            os.register_at_fork(before=self.prepare, after_in_parent=self.resume, after_in_child=self.begin_child)

    def prepare(self) -> None:
        self.lock.acquire()
        # What ends a child at once, as `terminate()` does, has to wait until the child has no handlers of a worker any more.
        self.mask = signal.pthread_sigmask(signal.SIG_BLOCK, STOP_SIGNALS)

    def resume(self) -> None:
        mask = self.mask
        self.lock.release()
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)

    def begin_child(self) -> None:
        try:
            self.check()
        finally:
            signal.pthread_sigmask(signal.SIG_SETMASK, self.mask)

    def check(self) -> None:
        """To be called before anything open is used: Python does not hear of each fork, as of those by C libraries."""
        if self.process == os.getpid():
            return
        self.process = os.getpid()
        self.lock = threading.RLock()
        for opened in list(self.sockets):
            # Unlike `close` it does not wait for those who read; and the connection itself goes on in the parent.
            descriptor = opened.detach()
            if descriptor >= 0:
                os.close(descriptor)
        self.sockets = weakref.WeakSet()
        for owned in list(self.owned):
            owned._reset()


STOP_SIGNALS = (signal.SIGTERM, signal.SIGINT)
fork_guard = ForkGuard()
