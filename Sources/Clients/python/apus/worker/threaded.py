"""The worker that runs task functions in threads of the calling process."""

from __future__ import annotations

import asyncio
import collections.abc
import contextlib
import inspect
import json
import os
import signal
import socket
import threading
import time
import types
import typing
import uuid
import zlib

from apus.attempts import run_attempt
from apus.client import Client
from apus.codec import current_codec
from apus.context import Context
from apus.encoding import to_json
from apus.forks import STOP_SIGNALS, ProcessLocal, fork_guard
from apus.limits import MAX_NAME_BYTES
from apus.logs import add_task_id_to_records, default_logging, enable_library_logger, log
from apus.progress import ProgressSender
from apus.registry import Registry, default_registry
from apus.transport.blocking import Transport
from apus.transport.nodes import NodeList
from apus.worker.exiting import exit_by, exit_now
from apus.worker.job import JobEnvironment
from apus.worker.log_capture import install_log_capture
from apus.worker.runner import Runner
from apus.worker.session import SessionConfig
from apus.worker.startup import describe_skipped_hooks, sanitize_worker_name, scheduled_types, warn_of_undeclared_schedules
from apus.worker.thread_sessions import SessionThread, ThreadSession
from apus.worker.timing import DRAINING_MESSAGE, EXIT_ALL_STUCK, EXIT_SECONDS, FINAL_REQUEST_SECONDS, TICK_SECONDS

#: Timeouts above a few years overflow.
_MAX_STOP_SECONDS = 1e7
#: How long the functions that are interrupted after `stop_seconds` keep their leases, so that they can end before another task of their key starts.
_CLEANUP_SECONDS = 1


class Worker(Registry, ProcessLocal):
    """Runs task functions in threads, and `async` ones on one event loop. It cannot kill a function; `python -m apus worker` can.

    - `slots`: how many tasks run at once.
    - `name`: its name in the cluster, to which each process adds a unique suffix.
    - `lease_seconds`: how long this process may be silent before its tasks go to other workers. Functions may run longer.
    - `stop_seconds`: how long `stop` waits for running functions.
    - `app`: the name and version of the application, such as "shop 41".
    - `token`: the API token; the default is `APUS_TOKEN`.
    - `capture_logs`: stores the last `logging` lines of each failed attempt with its task. The levels of your loggers apply.
    """

    def __init__(
        self,
        *nodes: str,
        slots: int = 4,
        name: str | None = None,
        queues: collections.abc.Sequence[str] = (),
        lease_seconds: float = 30,
        stop_seconds: float = 25,
        app: str = "",
        token: str | None = None,
        capture_logs: bool = False,
    ) -> None:
        Registry.__init__(self)
        self.slots = slots
        self.name = name or ""
        self.queues = list(queues)
        self.lease_seconds = lease_seconds
        self.stop_seconds = stop_seconds
        self.app = app
        self.capture_logs = capture_logs
        self._urls = nodes
        self._token = token
        self._generated_name = ""
        self._previous_handlers: dict[signal.Signals, typing.Any] = {}
        ProcessLocal.__init__(self)

    def _reset(self) -> None:
        # A child that a function forks must react to signals as it would without the worker.
        self._restore_signal_handlers()
        if self.name == self._generated_name:
            self.name = self._generated_name = f"{sanitize_worker_name(socket.gethostname())}-{os.getpid()}-{os.urandom(3).hex()}"
        self._suffix = os.urandom(4).hex()
        self._stop_at: float | None = None
        self._was_signalled = False
        self._sessions: SessionThread | None = None
        self._client: Client | None = None
        self._registered = threading.Event()

    def run(self, *, signals: bool = True) -> None:
        """Runs the worker until `stop` is called or, with `signals`, until SIGTERM or SIGINT. A second signal exits the process immediately.

        Raises `SystemExit` with code 75 once every slot is held by a function that keeps running after its attempt has ended.
        """
        self._run(signals, contextlib.nullcontext())

    @contextlib.contextmanager
    def running(self) -> collections.abc.Iterator[Worker]:
        """Runs the worker in a thread until the `with` block ends. The block starts once the cluster knows the worker's task types."""
        thread = threading.Thread(target=self.run, kwargs={"signals": False}, name="apus-worker")
        thread.start()
        try:
            while thread.is_alive() and not self._registered.wait(0.1):
                pass
            yield self
        finally:
            self.stop()
            thread.join()

    def stop(self) -> None:
        """Starts a graceful shutdown: `run` returns once the running tasks finish, or after `stop_seconds`.

        It is safe to call from any thread and from signal handlers.
        """
        if self._stop_at is None:
            self._stop_at = time.monotonic() + min(self.stop_seconds, _MAX_STOP_SECONDS)
        if self._sessions:
            self._sessions.stop(self._stop_at, _CLEANUP_SECONDS)

    def call(self, task_type: str, payload: typing.Any = None, **context: typing.Any) -> typing.Any:
        """Calls a task function without a cluster, for tests. The payload and the result pass through JSON, and exceptions propagate."""
        task = {
            "id": f"{uuid.uuid4()}",
            "task_type": task_type,
            "queue": "default",
            "attempt": 1,
            "token": "1.1.1",
            "timeout": 300,
            "metadata": {},
            "parents": [],
            "payload": json.loads(to_json(payload, "payload")),
        } | context
        if "results" in context:
            task["parents"] = [
                {"id": f"{uuid.uuid4()}", "status": "completed", "result": result, "result_bytes": len(to_json(result, "results"))}
                for result in context["results"]
            ]
        registry = self if task_type in self.handlers else default_registry
        if task_type not in registry.handlers:
            known = sorted(self.handlers.keys() | default_registry.handlers.keys())
            raise KeyError(f"no function is registered for the task type {task_type!r}; the registered types are {known}")
        definition = registry.definition(task_type)
        attempt = Context._from_lease(task, _client=self._client, _is_stopping=lambda: self._stop_at is not None)
        result = run_attempt(definition, task, attempt, _run_on_new_loop)
        result = _run_on_new_loop(result) if inspect.isawaitable(result) else result
        if definition.chunk:
            return [each if isinstance(each, BaseException) else current_codec().read(json.loads(to_json(each, "result"))) for each in result]
        return current_codec().read(json.loads(to_json(result, "result")))

    def _run(self, signals: bool, logging_setup: contextlib.AbstractContextManager[None]) -> None:
        if not self.handlers:
            others = ", ".join(sorted(default_registry.handlers))
            raise ValueError(
                f"this worker has no functions. Use apus.work(...) to run those decorated with @apus.task: {others}"
                if others
                else "no function is registered: decorate one with @apus.task, and import its module here"
            )
        if not 1 <= self.slots <= 1000:
            raise ValueError(f"slots must be between 1 and 1000, got {self.slots!r}")
        fork_guard.check()
        add_task_id_to_records()
        if self.capture_logs:
            install_log_capture()
        with contextlib.ExitStack() as stack:
            with logging_setup:
                stack.enter_context(self._lifespan.enter())
                stack.callback(self._restore_signal_handlers)
                runner = Runner(self._lifespan, replaces_blocked_loop=True)
                # The `async` lifespan hooks have the rest of `stop_seconds` to end.
                stack.callback(lambda: runner.close(max(EXIT_SECONDS / 4, (self._stop_at or 0) - time.monotonic())))
                if any(self.definition(name).is_async for name in self.handlers):
                    # If these hooks fail, the worker must not take tasks.
                    runner.loops.current()
            enable_library_logger()
            if signals and threading.current_thread() is threading.main_thread():
                self._previous_handlers = {number: signal.signal(number, self._handle_signal) for number in STOP_SIGNALS}
            self._serve(runner)

    def _serve(self, runner: Runner) -> None:
        self._client = Client(*self._urls, token=self._token)
        nodes, progress = NodeList(self._urls, self._token), ProgressSender(Transport(self._urls, self._token))
        environment = JobEnvironment(
            self, self._client, progress, lambda: self._stop_at is not None, self._is_shutdown_half_over, self.app, self.capture_logs
        )
        log.info("worker %s serves %s", self._process_name(), ", ".join(sorted(self.handlers)))
        if skipped := describe_skipped_hooks(self):
            log.info("%s", skipped)
        warn_of_undeclared_schedules(self._urls, scheduled_types(self), self._token)
        sessions = self._sessions = SessionThread(
            self._session_configs, lambda config, run_limit: ThreadSession(config, nodes, run_limit, runner, environment), self._registered
        )
        if self._stop_at is not None:
            self.stop()
        sessions.start()
        try:
            self._wait_for(sessions)
        finally:
            # An exception in this thread, such as KeyboardInterrupt, also stops the sessions.
            sessions.stop(time.monotonic())
            progress.close()
            is_all_stuck = isinstance(sessions.error, SystemExit)
            if self._was_signalled or is_all_stuck and self._previous_handlers:
                deadline = max(time.monotonic(), self._stop_at or 0) + EXIT_SECONDS
                exit_by(deadline, EXIT_ALL_STUCK if is_all_stuck else 0, has_stuck_threads=sessions.has_unfinished_jobs)
        if sessions.error:
            raise sessions.error

    def _is_shutdown_half_over(self) -> bool:
        return self._stop_at is not None and self._stop_at - time.monotonic() <= min(self.stop_seconds, _MAX_STOP_SECONDS) / 2

    def _wait_for(self, sessions: SessionThread) -> None:
        has_logged = False
        # Short waits, because a signal that another thread receives does not wake this one.
        while sessions.is_alive() and time.monotonic() < sessions.end_at + EXIT_SECONDS / 2:
            sessions.join(TICK_SECONDS)
            # A signal handler must not log.
            if self._was_signalled and not has_logged:
                has_logged = True
                log.info(DRAINING_MESSAGE, self.stop_seconds)

    def _process_name(self, reserved_bytes: int = 0) -> str:
        """Two processes with one name would take each other's leases, so shortening must keep the unique end."""
        suffix = self.name[-7:] if self.name == self._generated_name else f"-{self._suffix}"
        return self.name.removesuffix(suffix)[: MAX_NAME_BYTES - reserved_bytes - len(suffix)] + suffix

    def _session_configs(self) -> list[SessionConfig]:
        """One session for the functions that take single tasks, and one for each chunk function."""
        groups: dict[str | None, list[str]] = {}
        for task_type in sorted(self.handlers):
            definition = self.definition(task_type)
            groups.setdefault(definition.name if definition.chunk else None, []).append(task_type)
        configs = []
        for task_types in groups.values():
            definition = self.definition(task_types[0])
            suffix = f".{zlib.crc32(definition.name.encode()):08x}" if definition.chunk else ""
            configs.append(
                SessionConfig(
                    self._process_name(len(suffix)) + suffix,
                    task_types,
                    list(self.queues),
                    definition.chunk or self.slots,
                    self.lease_seconds,
                    self.app,
                    definition.within if definition.chunk else None,
                )
            )
        return configs

    def _handle_signal(self, number: int, _: types.FrameType | None) -> None:
        if self._was_signalled:
            if self._sessions and self._sessions.is_alive():
                self._sessions.stop(time.monotonic())
                self._sessions.join(FINAL_REQUEST_SECONDS)
            exit_now(128 + number)
        self._was_signalled = True
        self.stop()

    def _restore_signal_handlers(self) -> None:
        while self._previous_handlers:
            number, handler = self._previous_handlers.popitem()
            with contextlib.suppress(ValueError):
                signal.signal(number, handler or signal.SIG_DFL)


def _run_on_new_loop(pending: collections.abc.Awaitable[typing.Any]) -> typing.Any:
    async def wait() -> typing.Any:
        return await pending

    return asyncio.run(wait())


def default_worker(*nodes: str, **options: typing.Any) -> Worker:
    """A `Worker` for the functions and hooks of `apus.task`, `apus.around` and `apus.lifespan`, including those registered later."""
    worker = Worker(*nodes, **options)
    vars(worker).update(vars(default_registry))
    return worker


def work(*nodes: str, **options: typing.Any) -> None:
    """Runs the functions registered with `apus.task` until SIGTERM or SIGINT. See `Worker` for the options.

    It logs to stderr unless the program has configured `logging`.
    """
    default_worker(*nodes, **options)._run(True, contextlib.nullcontext() if log.hasHandlers() else default_logging())
