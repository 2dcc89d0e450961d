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
    """A base class for objects with state that a forked child must not share, such as connections, threads and locks."""

    def __init__(self) -> None:
        self._reset()
        fork_guard.instances.add(self)

    def _reset(self) -> None:
        """Creates the per-process state. Called on construction, and again in each forked child."""
        raise NotImplementedError


class ForkGuard:
    """Closes the parent's connections in a forked child.

    Otherwise both processes would read the same responses, and a node would consider a dead worker alive while its children live.
    """

    def __init__(self) -> None:
        self.pid = os.getpid()
        self.instances: weakref.WeakSet[ProcessLocal] = weakref.WeakSet()
        self.sockets: weakref.WeakSet[socket.socket] = weakref.WeakSet()
        #: Held while a socket is created and registered, so that a fork cannot miss it.
        self.lock = threading.RLock()
        self.mask: collections.abc.Iterable[int] = ()
        if hasattr(os, "register_at_fork"):
            os.register_at_fork(before=self._before_fork, after_in_parent=self._after_fork_in_parent, after_in_child=self._after_fork_in_child)

    def _before_fork(self) -> None:
        self.lock.acquire()
        # A signal sent right after the fork, as by `terminate()`, must wait until the child has removed the worker's signal handlers.
        self.mask = signal.pthread_sigmask(signal.SIG_BLOCK, STOP_SIGNALS)

    def _after_fork_in_parent(self) -> None:
        mask = self.mask
        self.lock.release()
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)

    def _after_fork_in_child(self) -> None:
        try:
            self.check()
        finally:
            signal.pthread_sigmask(signal.SIG_SETMASK, self.mask)

    def check(self) -> None:
        """Call this before using per-process state: Python's fork hooks do not run when a C library forks."""
        if self.pid == os.getpid():
            return
        self.pid = os.getpid()
        self.lock = threading.RLock()
        for sock in list(self.sockets):
            # Unlike `close`, `detach` does not wait for readers. The connection stays open in the parent.
            descriptor = sock.detach()
            if descriptor >= 0:
                os.close(descriptor)
        self.sockets = weakref.WeakSet()
        for instance in list(self.instances):
            instance._reset()


STOP_SIGNALS = (signal.SIGTERM, signal.SIGINT)
fork_guard = ForkGuard()
