"""The processes of a worker, as the keeper sees them: it starts them, gives them tasks, ends them and reaps them."""

from __future__ import annotations

import asyncio
import collections.abc
import contextlib
import ctypes
import json
import logging
import math
import os
import signal
import socket
import sys
import time
import typing

from apus.worker import frames, process
from apus.worker.page import REASONS, Page

if typing.TYPE_CHECKING:
    from apus.worker.desk import Desk

log = logging.getLogger("apus")

#: Of `prctl`: orphans of this process's children become its own, as if it were process 1.
_PR_SET_CHILD_SUBREAPER = 36
_BEGIN = "import json, sys; sys.path[:] = (settings := json.loads(sys.argv[5]))['path']; " \
    "from apus.worker.process import begin; begin(sys.argv[1], *map(int, sys.argv[2:5]), settings)"


class Death(typing.NamedTuple):
    #: As `os.waitpid` has it.
    status: int
    #: The most memory that it has had, in bytes.
    memory: int

    def reason(self, may_lack_memory: bool) -> str:
        """As `killed by signal 9 at 1.9 GB: probably out of memory`."""
        code = os.waitstatus_to_exitcode(self.status)
        if code >= 0:
            return f"its process has ended with code {code}"
        probably = ": probably out of memory" if may_lack_memory and code == -signal.SIGKILL else ""
        return f"killed by signal {-code} at {size(self.memory)}{probably}"


def size(count: int) -> str:
    return f"{count / 1e9:.1f} GB" if count >= 1e9 else f"{count / 1e6:.0f} MB"


class Process:
    """One process with code of users."""

    def __init__(self, work: bytes, crew: Crew, desk: Desk | None) -> None:
        self.work = work
        #: For which tasks it is; None: it is a template.
        self.desk = desk
        self.crew = crew
        self.pid = 0
        #: How many tasks it has got.
        self.count = 0
        self.is_ready = False
        #: It gets nothing more, and ends.
        self.is_leaving = False
        #: When the keeper has killed it.
        self.killed_at = math.inf
        mine, other = socket.socketpair()
        self.other = other
        self.page_descriptor = Page.make()
        self.page = Page(self.page_descriptor)
        self.claims = frames.Claims.make()
        self.line = frames.Line(mine, self.hear, self.fall_silent)

    def begin(self, settings: process.Settings) -> None:
        """In a new interpreter, which imports for itself."""
        for descriptor in (self.other.fileno(), self.page_descriptor, self.claims.taken):
            os.set_inheritable(descriptor, True)
        self.pid = os.posix_spawn(sys.executable, [
            sys.executable, *_flags(), "-c", _BEGIN, self.work.decode(), str(self.other.fileno()), str(self.page_descriptor),
            str(self.claims.taken), json.dumps(settings)], os.environ,
            file_actions=[(os.POSIX_SPAWN_OPEN, 0, os.devnull, os.O_RDONLY, 0)], setpgroup=0)
        os.set_inheritable(self.claims.taken, False)
        self.crew.known[self.pid] = self
        self.forget_other()

    def copy(self, template: Process) -> None:
        """As a copy of the template."""
        socket.send_fds(template.line.socket, [self.work], [self.other.fileno(), self.page_descriptor, self.claims.taken])
        self.forget_other()

    def forget_other(self) -> None:
        self.other.close()
        os.close(self.page_descriptor)

    def hear(self, kind: bytes, body: bytes) -> None:
        if kind == frames.READY:
            self.pid = int(body)
            self.crew.known[self.pid] = self
            self.is_ready = True
            if self.pid in self.crew.strangers:
                return self.crew.died(self.pid, self.crew.strangers.pop(self.pid))
        if kind == frames.LAST:
            self.is_leaving = True
        self.crew.hear(self, kind, body)

    def fall_silent(self) -> None:
        if not self.pid:
            # The template has gone, or had no memory for a copy.
            self.crew.all.discard(self)
            self.crew.lost(self, "it could not begin")

    def give(self, tasks: list[str], *, kind: bytes = frames.TASKS) -> int:
        """Several are begun one after the other, unless they are a chunk. Returns the number of the first one."""
        count = len(tasks) if kind == frames.TASKS else 1
        self.claims.give(count - 1)
        self.line.send(kind, f"[{','.join(tasks)}]".encode())
        first, self.count = self.count + 1, self.count + count
        return first

    def take_back(self, most: int) -> int:
        """Has it not begun so many of the last ones, if it has not yet. Returns how many."""
        # The claims of one that has died are closed, and their number may be that of another file by now.
        count = self.claims.take(most) if most and self.claims.is_open else 0
        self.count -= count
        return count

    def stop(self, lease: str, number: int, reason: str) -> None:
        """Nobody needs the result of one of its attempts any more."""
        if self.work == process.LOOP:
            self.line.send(frames.STOP, json.dumps({"lease": lease, "reason": reason}).encode())
        else:
            self.page.order(number, REASONS.index(reason))
            self.signal(signal.SIGTERM)

    def signal(self, number: int, *, group: bool = False) -> None:
        if self.pid:
            with contextlib.suppress(ProcessLookupError):
                (os.killpg if group else os.kill)(self.pid, number)

    def kill(self) -> None:
        """With all that it has started."""
        self.is_leaving = True
        self.killed_at = min(self.killed_at, time.monotonic())
        self.signal(signal.SIGKILL, group=True)


def _flags() -> list[str]:
    """Those of this interpreter, as `-X dev`."""
    import subprocess

    return typing.cast("list[str]", getattr(subprocess, "_args_from_interpreter_flags")())  # noqa: B009


class Crew:
    """All processes of one worker."""

    def __init__(
        self, settings: process.Settings, *, hear: collections.abc.Callable[[Process, bytes, bytes], None],
        lost: collections.abc.Callable[[Process, str], None],
    ) -> None:
        self.settings = settings
        #: Called for each frame, and when a process has ended, with the reason.
        self.hear, self.lost = hear, lost
        self.all: set[Process] = set()
        self.known: dict[int, Process] = {}
        self.started = 0
        self.death = asyncio.Event()
        #: Deaths of processes whose number nobody has told yet.
        self.strangers: dict[int, Death] = {}
        self.template: Process | None = None
        self.lacks = _lacks_of_memory()
        #: Whether it hears how copies of copies end.
        self.can_adopt = os.getpid() == 1
        if sys.platform == "linux" and not self.can_adopt:
            with contextlib.suppress(OSError, AttributeError):
                self.can_adopt = ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) == 0
        asyncio.get_running_loop().add_signal_handler(signal.SIGCHLD, self.reap)

    def load(self) -> None:
        """Has a new process import the modules: it may become the template."""
        self.make(process.TEMPLATE).begin(self.settings)

    def start(self, desk: Desk) -> None:
        self.started += 1
        made = self.make(process.LOOP if desk.is_async else process.CHILD, desk)
        if self.template:
            made.copy(self.template)
        else:
            made.begin(self.settings)

    def make(self, work: bytes, desk: Desk | None = None) -> Process:
        made = Process(work, self, desk)
        self.all.add(made)
        return made

    async def has_ended(self) -> None:
        """Returns once no process is left."""
        while self.known:
            self.death.clear()
            await self.death.wait()

    def reap(self) -> None:
        """Whatever has ended: also what handlers have left, whose parent is this process now."""
        while True:
            try:
                pid, status, usage = os.wait4(-1, os.WNOHANG)
            except ChildProcessError:
                return
            if not pid:
                return
            death = Death(status, usage.ru_maxrss * (1 if sys.platform == "darwin" else 1024))
            if pid in self.known:
                self.died(pid, death)
            else:
                self.strangers[pid] = death
                if len(self.strangers) > 1000:
                    del self.strangers[next(iter(self.strangers))]

    def died(self, pid: int, death: Death) -> None:
        process = self.known.pop(pid)
        # What it has started ends with it.
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.killpg(pid, signal.SIGKILL)
        while process.line.read():
            """What it has said before."""
        process.line.close()
        self.all.discard(process)
        self.death.set()
        lacks, self.lacks = self.lacks, _lacks_of_memory()
        self.lost(process, death.reason(lacks < self.lacks))
        process.claims.close()


def _lacks_of_memory() -> int:
    """How many processes this machine has killed since it had no memory for them."""
    with contextlib.suppress(OSError, StopIteration, ValueError), open("/proc/vmstat", encoding="ascii") as file:
        return int(next(line for line in file if line.startswith("oom_kill ")).split()[1])
    return 0
