"""Runs tasks one after the other, in a process that can be ended."""

from __future__ import annotations

import asyncio
import collections.abc
import inspect
import json
import math
import os
import resource
import signal
import sys
import time
import typing

import apus
from apus.attempts import run_attempt
from apus.encoding import to_json
from apus.forks import ProcessLocal
from apus.progress import LeaseHandle, ProgressSender
from apus.registry import default_registry
from apus.transport.blocking import Transport
from apus.worker import frames, process
from apus.worker.exiting import exit_now
from apus.worker.outcomes import Outcome
from apus.worker.page import REASONS, Page


class _Flag:
    """As `threading.Event`, for one thread. A signal handler may set it, since it has no lock."""

    def __init__(self) -> None:
        self.value = False

    def is_set(self) -> bool:
        return self.value

    def set(self) -> None:
        self.value = True

    def wait(self, timeout: float | None = None) -> bool:
        end = math.inf if timeout is None else time.monotonic() + timeout
        while not self.value and (left := end - time.monotonic()) > 0:
            # `Stopped` ends it in the main thread; others look.
            time.sleep(min(left, 0.1))
        return self.value


class _Herald:
    """Tells how far an attempt is without a thread, and without a system call: the keeper looks at the page."""

    def __init__(self, nodes: Transport, page: Page) -> None:
        self.nodes = nodes
        self.page = page
        self.lease = ""
        self.news: dict[str, typing.Any] = {}

    def tell(self, lease: str, news: dict[str, typing.Any]) -> None:
        if lease != self.lease:
            self.lease, self.news = lease, {}
        self.news |= news
        self.page.tell(lease.encode() + b" " + to_json(self.news))


class Child(ProcessLocal):
    def __init__(self, line: frames.Channel, page: Page, claims: frames.Claims, settings: process.Settings) -> None:
        self.line = line
        self.claims = claims
        self.page = page
        self.settings = settings
        self.process = os.getpid()
        #: How many tasks it has got.
        self.count = 0
        self.context: apus.Context | None = None
        self.client = apus.Client(*settings["nodes"])
        self.herald = typing.cast(ProgressSender, _Herald(Transport(settings["nodes"]), page))
        super().__init__()

    def _reset(self) -> None:
        """Processes that handlers make are ordinary ones, which end by signals."""
        if os.getpid() != self.process:
            for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
                signal.signal(number, signal.default_int_handler if number == signal.SIGINT else signal.SIG_DFL)

    def run(self) -> None:
        signal.signal(signal.SIGTERM, self.hear)
        process.die_with_keeper()
        with default_registry._lifespan.enter():
            self.had_processes = _has_processes()
            self.line.send(frames.READY, str(self.process).encode())
            self.serve()

    def serve(self) -> None:
        is_last = False
        while not is_last and (received := self.line.receive()):
            kind, body = received
            tasks = json.loads(body)
            if kind == frames.CHUNK:
                ended = self.attempt([leased["lease"] for leased in tasks], process.together(tasks))
                is_last = self.is_used_up()
            else:
                ended, is_last = self.work_off(tasks)
            self.line.send(frames.LAST if is_last else frames.OUTCOMES, ended)

    def work_off(self, tasks: list[dict[str, typing.Any]]) -> tuple[bytes, bool]:
        """Several if each takes next to no time. Returns how they have ended, and whether another process takes the next one."""
        ended, place = b"", 0
        for index, leased in enumerate(tasks):
            if index and not self.claims.take():
                break
            ending = self.attempt([leased["lease"]], leased["task"])
            ended += ending
            if self.is_used_up():
                return ended, True
            if index < len(tasks) - 1 and not (place := self.page.put(place, self.count, ending)):
                self.line.send(frames.SOME, ended)
                ended = b""
        return ended, False

    def attempt(self, leases: list[str], task: dict[str, typing.Any]) -> bytes:
        """Calls a function. Returns how that has ended, for each lease."""
        begin = time.perf_counter()
        outcomes = self.call(leases, task)
        seconds = time.perf_counter() - begin
        return b"".join(frames.Ending(outcome.lease, outcome.is_retryable, seconds, outcome.end).write() for outcome in outcomes)

    def call(self, leases: list[str], task: dict[str, typing.Any]) -> list[Outcome]:
        definition = default_registry.definition(task["task_type"])
        lease = None if definition.chunk else LeaseHandle(leases[0], self.herald)
        context = apus.Context._of(task, _lease=lease, _client=self.client, _stop=_Flag(), _is_stopping=lambda: self.page.is_stopping)
        self.count += 1
        try:
            try:
                # From here on `Stopped` may come at any point.
                self.context = context
                if self.page.ordered()[0] == self.count:
                    self.hear()
                result = run_attempt(definition, task, context)
                if inspect.isawaitable(result):
                    result = asyncio.run(_awaited(result))
            finally:
                self.context = None
        except BaseException as error:  # noqa: BLE001  Whatever a handler does, its task has an end.
            self.leave_copy(error)
            return [Outcome.raised(lease, error, definition.final, self.settings["app"]) for lease in leases]
        self.leave_copy(None)
        return process.returned(leases, definition, result, self.settings["app"])

    def leave_copy(self, error: BaseException | None) -> None:
        """Ends a copy of this process that the handler has made, and forgotten: how the attempt has ended is told by the first one."""
        if os.getpid() != self.process:
            exit_now(0 if not error else error.code if isinstance(error, SystemExit) and isinstance(error.code, int) else 1)

    def hear(self, *_: typing.Any) -> None:
        if os.getppid() != self.settings["keeper"]:
            # Nobody would hear how the attempt ends.
            os.killpg(0, signal.SIGKILL)
        attempt, reason = self.page.ordered()
        context = self.context
        if context and attempt == self.count and not context.stopped:
            context._end(REASONS[reason])
            raise apus.Stopped(context.stopped)

    def is_used_up(self) -> bool:
        """Whether another process takes the next task. What a handler has left running ends with this one."""
        settings = self.settings
        return (self.count == settings["max_tasks"] or bool(settings["max_memory"]) and memory() > settings["max_memory"]
                or not self.had_processes and _has_processes())


async def _awaited(result: collections.abc.Awaitable[typing.Any]) -> typing.Any:
    return await result


def memory() -> int:
    """Of this process, in bytes."""
    try:
        with open("/proc/self/statm", "rb") as file:
            return int(file.read().split()[1]) * resource.getpagesize()
    except OSError:
        most = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
        return most if sys.platform == "darwin" else most * 1024


def _has_processes() -> bool:
    """Without reaping one that somebody else waits for."""
    try:
        os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
    except (ChildProcessError, AttributeError):
        return False
    return True
