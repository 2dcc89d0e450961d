"""What the two kinds of child process have in common."""

from __future__ import annotations

import abc
import contextlib
import json
import marshal
import os
import resource
import signal
import sys
import typing

from apus.client import Client
from apus.forks import ProcessLocal
from apus.progress import ProgressSink
from apus.registry import default_registry
from apus.worker import frames
from apus.worker.claims import Claims
from apus.worker.failure_log import FailedAttempt
from apus.worker.job import Job, JobEnvironment, LeasedTasks
from apus.worker.log_capture import install_log_capture
from apus.worker.replacement_log import Replacement
from apus.worker.settings import Settings
from apus.worker.shared_page import SharedPage


class Child(ProcessLocal, abc.ABC):
    def __init__(self, channel: frames.ChildChannel, page: SharedPage, claims: Claims, settings: Settings, supervisor_pid: int) -> None:
        self.channel = channel
        self.page = page
        self.claims = claims
        self.settings = settings
        self.supervisor_pid = supervisor_pid
        self.pid = os.getpid()
        self._start_bytes = 0
        self._has_reported_replacement = False
        super().__init__()

    def _reset(self) -> None:
        """A process that a task forks must react to signals as usual."""
        if os.getpid() != self.pid:
            for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
                signal.signal(number, signal.default_int_handler if number == signal.SIGINT else signal.SIG_DFL)

    @abc.abstractmethod
    def prepare(self, stack: contextlib.ExitStack) -> None:
        """Called inside the plain lifespan hooks. `stack` is closed before they end."""

    @abc.abstractmethod
    def serve(self) -> None:
        """Runs jobs until the supervisor closes the channel, or the process must be replaced."""

    def report_ready(self) -> None:
        self._start_bytes = _resident_bytes()
        self.channel.send(frames.READY, str(self.pid).encode())

    def report_replacement(self, cause: str, *, is_after_first_task: bool) -> None:
        """Only the first call counts, because the async process may finish more tasks before it exits."""
        if not self._has_reported_replacement:
            self._has_reported_replacement = True
            replacement = Replacement(cause, is_after_first_task, self._start_bytes, _resident_bytes())
            self.channel.send(frames.REPLACEMENT, json.dumps(replacement).encode())

    def handle_signal(self, *_: typing.Any) -> None:
        if os.getppid() != self.supervisor_pid:
            # The supervisor has died, so no outcome could be reported.
            os.killpg(0, signal.SIGKILL)

    def job_environment(self, progress: ProgressSink) -> JobEnvironment:
        settings = self.settings
        if settings.capture_logs:
            install_log_capture()
        mirror = self.page.logs.append if self.page.logs else None
        return JobEnvironment(
            default_registry,
            Client(*settings.nodes),
            progress,
            lambda: self.page.is_stopping,
            lambda: self.page.is_shutdown_half_over,
            settings.app,
            settings.capture_logs,
            mirror,
            lambda lease, is_logged: self.channel.send(frames.TIMEOUT_LOG, json.dumps([lease, is_logged]).encode()),
        )

    def send_logs(self, job: Job) -> None:
        """For a job that was told to stop. Only the supervisor knows which of its tasks have timed out, but only this process has the codec."""
        if logs := job.captured_logs():
            self.channel.send(frames.LOGS, json.dumps([list(job.tasks), logs.decode()]).encode())

    def receive(self) -> tuple[bytes, typing.Any] | None:
        """The next frame with its parsed body, or None at the end. Logs the failures that the supervisor passes on."""
        while frame := self.channel.receive():
            kind, body = frame
            if kind != frames.FAILURE:
                return kind, json.loads(body) if kind == frames.STOP else marshal.loads(body)
            FailedAttempt(*json.loads(body)).write()
        return None

    def exceeds_memory_limit(self) -> bool:
        return bool(self.settings.max_memory_bytes) and _resident_bytes() > self.settings.max_memory_bytes


def split_into_jobs(kind: bytes, tasks: LeasedTasks) -> list[LeasedTasks]:
    """For a `TASKS` or `CHUNK` frame."""
    return [tasks] if kind == frames.CHUNK else [{lease: task} for lease, task in tasks.items()]


def _resident_bytes() -> int:
    try:
        with open("/proc/self/statm", "rb") as file:
            return int(file.read().split()[1]) * resource.getpagesize()
    except OSError:
        peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
        return peak if sys.platform == "darwin" else peak * 1024
