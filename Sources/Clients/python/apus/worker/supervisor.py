"""The main process of `python -m apus worker`. It runs no application code, so no task can block it."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import json
import math
import os
import signal
import socket
import sys
import time

from apus.errors import Refused
from apus.logs import log, log_to_stderr
from apus.transport.nodes import NodeList
from apus.worker import frames
from apus.worker.exiting import exit_now
from apus.worker.isolation import RunLimit
from apus.worker.probes import Probes
from apus.worker.process_sessions import KILL_AFTER_SECONDS, AsyncSession, ProcessSession, SyncSession
from apus.worker.processes import Process, ProcessTable
from apus.worker.reload import SourceWatcher
from apus.worker.session import SessionConfig, close_sessions
from apus.worker.settings import ASYNC, TEMPLATE, Application, Settings, TypeGroup
from apus.worker.startup import sanitize_worker_name, warn_of_undeclared_schedules
from apus.worker.timing import DRAINING_MESSAGE, EXIT_ALL_STUCK, FINAL_REQUEST_SECONDS, TICK_SECONDS

#: EX_CONFIG: a restart will not help.
_EXIT_MISCONFIGURED = 78


class Supervisor:
    """Has a template process import the application, runs one lease session for each group of its task types, and shuts them down."""

    def __init__(self, settings: Settings) -> None:
        self.settings = settings
        self.nodes = NodeList(settings.nodes)
        self.name = f"{sanitize_worker_name(settings.name or socket.gethostname())}-{os.urandom(4).hex()}"
        self.table = ProcessTable(settings)
        self.run_limit = RunLimit()
        #: By the suffix of their name.
        self.sessions: dict[str, ProcessSession] = {}
        self.session_tasks: dict[ProcessSession, asyncio.Task[None]] = {}
        #: The template that is still importing.
        self.importing: Process | None = None
        self.watcher = SourceWatcher(map(str, sys.path)) if settings.reload else None
        self.stop_at = math.inf
        #: Cleared while there is no periodic work, so that hundreds of idle workers use no CPU time.
        self._is_busy = asyncio.Event()
        self.exit_code: asyncio.Future[int] = asyncio.get_running_loop().create_future()

    async def run(self) -> int:
        probes = Probes(self, self.settings.health) if self.settings.health else None
        try:
            if probes:
                await probes.start()
        except OSError as error:
            log.critical("--health %s: %s", self.settings.health, error)
            return _EXIT_MISCONFIGURED
        for number in (signal.SIGTERM, signal.SIGINT):
            asyncio.get_running_loop().add_signal_handler(number, functools.partial(self._handle_signal, number))
        self._import_application()
        tasks = [asyncio.create_task(self._tick(probes)), asyncio.create_task(self._send_progress())]
        for task in tasks:
            task.add_done_callback(self._handle_task_end)
        try:
            return await self.exit_code
        finally:
            for task in tasks:
                task.cancel()
            await self._shut_down()
            if probes:
                probes.close()

    def _exit(self, code: int, reason: str = "") -> None:
        if not self.exit_code.done():
            if reason:
                log.critical("%s", reason)
            self.exit_code.set_result(code)

    def _handle_task_end(self, task: asyncio.Task[None]) -> None:
        error = None if task.cancelled() else task.exception()
        if isinstance(error, Refused):
            self._exit(_EXIT_MISCONFIGURED, f"the cluster rejected this worker: {error}")
        elif error:
            log.critical("the worker has failed", exc_info=error)
            self._exit(1)
        elif all(task.done() for task in self.session_tasks.values()):
            self._exit(0)

    # The template

    def _import_application(self) -> None:
        if self.importing:
            self.importing.kill()
        self.importing = self.table.start(TEMPLATE, self)

    def handle_frame(self, process: Process, kind: bytes, body: bytes) -> None:
        if process is not self.importing:
            return
        self.importing = None
        if kind == frames.IMPORTED and self.stop_at == math.inf:
            return self._serve(process, json.loads(body))
        process.kill()
        if kind == frames.IMPORT_FAILED:
            self._handle_import_failure(body.decode())

    def handle_exit(self, process: Process, reason: str) -> None:
        if process is self.importing:
            self.importing = None
            self._handle_import_failure(f"the modules could not be imported: {reason}")
        elif process is self.table.template:
            self.table.template = None
            if not process.is_retiring:
                log.error("the process that workers are forked from died, so each new worker process imports the task modules itself: %s", reason)

    def _handle_import_failure(self, reason: str) -> None:
        if self.sessions and self.watcher:
            log.error("the new code cannot be imported, so running processes keep the old code: %s", reason)
        else:
            self._exit(_EXIT_MISCONFIGURED, reason)

    def _serve(self, template: Process, application: Application) -> None:
        """Replaces all processes with ones that run the newly imported code."""
        if self.table.template:
            self.table.template.kill()
        if hazards := application["fork_hazards"]:
            log.warning("%s: forking that process would be unsafe, so each process imports the modules itself", "; ".join(hazards))
        self.table.template = template if self.table.can_adopt and not hazards else None
        if not self.table.template:
            template.kill()
        if self.watcher:
            self.watcher.add_roots(application["path"])
        self._retire_processes()
        for group in application["groups"]:
            self._activate(group)
        warn_of_undeclared_schedules(self.settings.nodes, application["scheduled_types"])
        log.info("worker %s serves %s", self.name, ", ".join(sorted(name for group in application["groups"] for name in group["task_types"])))
        if application["skipped_hooks"]:
            log.info("%s", application["skipped_hooks"])

    def _activate(self, group: TypeGroup) -> None:
        settings, is_async = self.settings, group["role"] == ASYNC
        config = SessionConfig(
            f"{self.name}{group['suffix']}",
            group["task_types"],
            settings.queues,
            group["chunk"] or (settings.async_slots if is_async else settings.slots),
            settings.lease_seconds,
            settings.app,
            group["chunk_seconds"] if group["chunk"] else None,
        )
        session = self.sessions.get(group["suffix"])
        if session:
            session.reconfigure(config)
        else:
            kind = AsyncSession if is_async else SyncSession
            session = self.sessions[group["suffix"]] = kind(config, self.nodes, self.run_limit, self.table, self._handle_import_failure)
            session.on_leases = self._is_busy.set
            self.session_tasks[session] = asyncio.create_task(session.run())
            self.session_tasks[session].add_done_callback(self._handle_task_end)
        session.is_active = True
        session.start_missing_processes()

    def _retire_processes(self) -> None:
        for session in self.sessions.values():
            session.deactivate()

    # Periodic work

    async def _tick(self, probes: Probes | None) -> None:
        ticks = 0
        while True:
            if not (self.watcher or probes and probes.file or self.stop_at < math.inf or any(each.needs_tick for each in self.sessions.values())):
                self._is_busy.clear()
                await self._is_busy.wait()
            await asyncio.sleep(TICK_SECONDS)
            ticks += 1
            now = time.monotonic()
            if self.stop_at < math.inf:
                self._advance_shutdown(self.stop_at - now)
            for session in self.sessions.values():
                session.tick()
            unkillable = sum(now > process.killed_at + 2 * KILL_AFTER_SECONDS for process in self.table.by_pid.values())
            if unkillable >= self.settings.slots:
                self._exit(EXIT_ALL_STUCK, f"{unkillable} processes hang in the kernel and cannot be killed: restart this worker")
            if now >= self.stop_at:
                self._exit(0)
            if ticks % round(1 / TICK_SECONDS) == 0:
                if probes:
                    probes.touch()
                if self.watcher and self.sessions and self.stop_at == math.inf and self.watcher.has_changed():
                    log.info("the code has changed, reloading")
                    self._import_application()

    async def _send_progress(self) -> None:
        """Apart from `_tick`, because a node may be slow to respond."""
        while True:
            await self._is_busy.wait()
            await asyncio.sleep(1)
            for session in list(self.sessions.values()):
                for attempt in list(session.attempts.values()):
                    await session.send_progress(attempt)

    # Shutdown

    def _handle_signal(self, number: int) -> None:
        if self.stop_at < math.inf:
            # `_shut_down` ends the attempts meanwhile.
            self._exit(128 + number)
            self.stop_at = time.monotonic()
            asyncio.get_running_loop().call_later(FINAL_REQUEST_SECONDS, self._abort, 128 + number)
            return
        self.stop_at = time.monotonic() + self.settings.stop_seconds
        self._is_busy.set()
        if not self.sessions:
            return self._exit(0)
        log.info(DRAINING_MESSAGE, self.settings.stop_seconds)
        self._advance_shutdown(self.settings.stop_seconds)
        for session in self.sessions.values():
            session.drain()

    def _advance_shutdown(self, seconds_left: float) -> None:
        """Called repeatedly, because a stopping worker still starts processes for the attempts that wait for one."""
        cleanup_seconds = min(KILL_AFTER_SECONDS, self.settings.stop_seconds / 2)
        for process in self.table.all:
            process.page.is_stopping = True
            process.page.is_shutdown_half_over = seconds_left <= (self.settings.stop_seconds + cleanup_seconds) / 2
        if seconds_left <= cleanup_seconds:
            for session in self.sessions.values():
                session.stop_all("shutdown")

    def _abort(self, code: int) -> None:
        self.table.kill_all()
        exit_now(code)

    async def _shut_down(self) -> None:
        """Leaves neither a process nor a lease behind."""
        self.importing = None
        asyncio.get_running_loop().call_later(2 * KILL_AFTER_SECONDS, self._abort, self.exit_code.result() if self.exit_code.done() else 1)
        self._retire_processes()
        for process in list(self.table.all):
            if process.role == TEMPLATE or process.channel.is_open:
                process.kill()
        await close_sessions(self.session_tasks, FINAL_REQUEST_SECONDS)
        for session in self.sessions.values():
            session.log_remaining_failures()
        # Idle children are running the ends of their lifespan hooks.
        timeout = max(FINAL_REQUEST_SECONDS / 2, min(self.stop_at - time.monotonic(), KILL_AFTER_SECONDS))
        with contextlib.suppress(asyncio.TimeoutError):
            await asyncio.wait_for(self.table.wait_until_empty(), timeout)
        self.table.kill_all()


def run(settings: Settings) -> int:
    log_to_stderr(settings.log_level)

    async def supervise() -> int:
        return await Supervisor(settings).run()

    return asyncio.run(supervise())
