"""The child processes as the supervisor sees them: it starts, signals and reaps them."""

from __future__ import annotations

import asyncio
import contextlib
import ctypes
import dataclasses
import json
import math
import os
import resource  # noqa: F401  `os.wait4` would import it after reaping a child, and lose that child if no descriptor is free.
import signal
import socket
import subprocess
import sys
import time
import typing

from apus.worker import frames
from apus.worker.claims import Claims
from apus.worker.replacement_log import ReplacementLog
from apus.worker.settings import TEMPLATE, Settings
from apus.worker.shared_page import SharedPage

#: For `prctl`: this process adopts the orphans among its descendants, as process 1 does.
_PR_SET_CHILD_SUBREAPER = 36
_BOOTSTRAP = "import json, sys; sys.path[:], *arguments = json.loads(sys.argv[1]); from apus.worker.bootstrap import main; main(*arguments)"
_MAX_EARLY_EXITS = 1000


class ExitStatus(typing.NamedTuple):
    #: As from `os.waitpid`.
    status: int
    peak_bytes: int

    def describe(self, had_oom_kill: bool) -> str:
        """For example "killed by signal 9 at 1.9 GB: probably out of memory"."""
        code = os.waitstatus_to_exitcode(self.status)
        if code >= 0:
            return f"its process exited with code {code}"
        size = f"{self.peak_bytes / 1e9:.1f} GB" if self.peak_bytes >= 1e9 else f"{self.peak_bytes / 1e6:.0f} MB"
        return f"killed by signal {-code} at {size}" + (": probably out of memory" if had_oom_kill and code == -signal.SIGKILL else "")


class ProcessListener(typing.Protocol):
    def handle_frame(self, process: Process, kind: bytes, body: bytes) -> None: ...
    def handle_exit(self, process: Process, reason: str) -> None: ...


class Process:
    """One child process, which leads a process group of its own."""

    def __init__(self, role: str, table: ProcessTable, listener: ProcessListener, *, has_logs: bool = False) -> None:
        self.role = role
        self.table = table
        self.listener = listener
        #: 0 until a fork of the template reports it.
        self.pid = 0
        self.job_count = 0
        self.is_ready = False
        #: It gets no more tasks, and exits once it has none.
        self.is_retiring = False
        self.was_interrupted = False
        #: For how many ticks it has been exiting.
        self.exit_ticks = 0
        self.killed_at = math.inf
        own_end, self._child_end = socket.socketpair()
        self._page_descriptor = SharedPage.create_descriptor(has_logs=has_logs)
        self.page = SharedPage(self._page_descriptor)
        self.claims = Claims.create()
        self.channel = frames.SupervisorChannel(own_end, self._handle_frame, self._handle_close)

    def spawn(self, settings: Settings) -> None:
        """Starts a new interpreter, with the flags of this one, which imports the application itself."""
        descriptors = self._child_descriptors()
        for descriptor in descriptors:
            os.set_inheritable(descriptor, True)
        flags = getattr(subprocess, "_args_from_interpreter_flags")()  # noqa: B009
        arguments = json.dumps([[str(entry) for entry in sys.path], self.role, *descriptors, os.getpid(), dataclasses.asdict(settings)])
        self.pid = os.posix_spawn(
            sys.executable,
            [sys.executable, *flags, "-c", _BOOTSTRAP, arguments],
            os.environ,
            file_actions=[(os.POSIX_SPAWN_OPEN, 0, os.devnull, os.O_RDONLY, 0)],
            setpgroup=0,
        )
        os.set_inheritable(self.claims.reader, False)
        self.table.by_pid[self.pid] = self

    def fork_from(self, template: Process) -> None:
        socket.send_fds(template.channel.socket, [self.role.encode()], self._child_descriptors())

    def signal(self, number: int, *, to_group: bool = False) -> None:
        if self.table.by_pid.get(self.pid) is self:
            # macOS raises PermissionError for a group whose processes have all exited.
            with contextlib.suppress(ProcessLookupError, PermissionError):
                (os.killpg if to_group else os.kill)(self.pid, number)

    def kill(self) -> None:
        """Also kills the processes that it has started."""
        self.is_retiring = True
        self.killed_at = min(self.killed_at, time.monotonic())
        self.signal(signal.SIGKILL, to_group=True)

    def _child_descriptors(self) -> list[int]:
        return [self._child_end.fileno(), self._page_descriptor, self.claims.reader]

    def close_child_descriptors(self) -> None:
        self._child_end.close()
        os.close(self._page_descriptor)

    def _handle_frame(self, kind: bytes, body: bytes) -> None:
        if kind == frames.READY:
            is_reaped = self.pid and self.pid not in self.table.by_pid
            self.pid, self.is_ready = int(body), True
            if is_reaped:
                return
            self.table.by_pid[self.pid] = self
            if self.pid in self.table.early_exits:
                return self.table.handle_exit(self.pid, self.table.early_exits.pop(self.pid))
        self.listener.handle_frame(self, kind, body)

    def _handle_close(self) -> None:
        if not self.pid:
            # The template has died or could not fork, or the fork failed in a lifespan hook.
            self.table.all.discard(self)
            self.listener.handle_exit(self, "it exited before it was ready")
            self.claims.close()


class ProcessTable:
    """All child processes of one worker."""

    def __init__(self, settings: Settings) -> None:
        self.settings = settings
        self.all: set[Process] = set()
        self.by_pid: dict[int, Process] = {}
        #: Of processes whose id is unknown: forks that have not reported it yet, and orphans of tasks.
        self.early_exits: dict[int, ExitStatus] = {}
        #: None if each child imports the application itself.
        self.template: Process | None = None
        self.started_count = 0
        self.replacements = ReplacementLog(settings.max_memory_bytes)
        self._exited = asyncio.Event()
        self._oom_kills = _oom_kill_count()
        #: Forks of the template are grandchildren, whose exit status this process only gets if it adopts them.
        self.can_adopt = os.getpid() == 1
        if sys.platform == "linux" and not self.can_adopt:
            with contextlib.suppress(OSError, AttributeError):
                self.can_adopt = ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) == 0
        asyncio.get_running_loop().add_signal_handler(signal.SIGCHLD, self._reap)

    def start(self, role: str, listener: ProcessListener) -> Process:
        process = Process(role, self, listener, has_logs=self.settings.capture_logs)
        try:
            if self.template and self.template.channel.is_open and role != TEMPLATE:
                process.fork_from(self.template)
            else:
                process.spawn(self.settings)
        except OSError:
            process.channel.close()
            process.claims.close()
            raise
        finally:
            process.close_child_descriptors()
        self.all.add(process)
        self.started_count += role != TEMPLATE
        return process

    async def wait_until_empty(self) -> None:
        while self.by_pid:
            self._exited.clear()
            await self._exited.wait()

    def kill_all(self) -> None:
        for process in list(self.by_pid.values()):
            process.kill()

    def handle_exit(self, pid: int, status: ExitStatus) -> None:
        process = self.by_pid.pop(pid)
        process.is_retiring, was_retiring = True, process.is_retiring
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.killpg(pid, signal.SIGKILL)
        # Its last frames may hold outcomes. It is marked as retiring meanwhile, so that it is not given new tasks.
        while process.channel.read():
            pass
        process.is_retiring = was_retiring
        process.channel.close()
        self.all.discard(process)
        self._exited.set()
        before, self._oom_kills = self._oom_kills, _oom_kill_count()
        process.listener.handle_exit(process, status.describe(before < self._oom_kills))
        process.claims.close()

    def _reap(self) -> None:
        while True:
            try:
                pid, status, usage = os.wait4(-1, os.WNOHANG)
            except ChildProcessError:
                return
            if not pid:
                return
            exit_status = ExitStatus(status, usage.ru_maxrss * (1 if sys.platform == "darwin" else 1024))
            if pid in self.by_pid:
                self.handle_exit(pid, exit_status)
            else:
                self.early_exits[pid] = exit_status
                if len(self.early_exits) > _MAX_EARLY_EXITS:
                    del self.early_exits[next(iter(self.early_exits))]


def _oom_kill_count() -> int:
    """How many processes this machine has killed for lack of memory."""
    with contextlib.suppress(OSError, StopIteration, ValueError), open("/proc/vmstat", encoding="ascii") as file:
        return int(next(line for line in file if line.startswith("oom_kill ")).split()[1])
    return 0
