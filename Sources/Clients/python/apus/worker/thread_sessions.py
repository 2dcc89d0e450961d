"""The lease sessions of the threaded worker, on an event loop of their own."""

from __future__ import annotations

import asyncio
import collections.abc
import concurrent.futures
import contextlib
import math
import sys
import threading
import time
import typing

from apus.logs import log
from apus.transport.nodes import NodeList
from apus.worker.attempt import Attempt
from apus.worker.isolation import RunLimit
from apus.worker.job import Job, JobEnvironment
from apus.worker.outcomes import Outcome
from apus.worker.runner import Runner
from apus.worker.session import LeaseSession, SessionConfig, close_sessions
from apus.worker.timing import EXIT_ALL_STUCK, FINAL_REQUEST_SECONDS, TICK_SECONDS

#: How long a function may keep running after its attempt is over before it counts as stuck.
_STUCK_THREAD_SECONDS = 10
#: The same, before an `async` function is cancelled. It can then still end within a timeout's grace period.
_CANCEL_AFTER_SECONDS = 5


@contextlib.contextmanager
def _loop_hidden() -> collections.abc.Iterator[None]:
    """Wraps the calls in which the loop's thread blocks.

    Under gevent all threads are greenlets of one real thread, so a function that runs meanwhile would see this loop as its own. Django
    would then reject its queries, and `asyncio.run` would fail.
    """
    loop = asyncio.get_running_loop()
    asyncio._set_running_loop(None)
    try:
        yield
    finally:
        asyncio._set_running_loop(loop)


class ThreadSession(LeaseSession):
    waits_for_lost_attempts = False

    def __init__(self, config: SessionConfig, nodes: NodeList, run_limit: RunLimit, runner: Runner, environment: JobEnvironment) -> None:
        super().__init__(config, nodes, run_limit)
        self.runner = runner
        self.environment = environment
        self.loop = asyncio.get_running_loop()

    @property
    def capacity(self) -> int:
        return self.config.slots - len(self.attempts)

    def launch(self, attempts: list[Attempt]) -> int:
        if self.idle_slots <= 0:
            return 0
        group = attempts[:1] if self.config.chunk_seconds is None else attempts
        job = Job({attempt.lease: attempt.task for attempt in group}, self.environment)
        for attempt in group:
            attempt.executor = job
        with _loop_hidden():
            self.runner.start(job, self._complete_from_thread)
        return len(group)

    def interrupt(self, attempt: Attempt) -> None:
        job: Job = attempt.executor
        # An `async` function that takes a `Context` is expected to poll it, and is cancelled only once it is overdue.
        takes_context = job.definition.has_payload and len(job.definition.signature.parameters) > 1
        self.runner.stop(job, attempt.stop_reason, cancels=not takes_context)

    def collect_timeout_logs(self, attempt: Attempt) -> None:
        job: Job = attempt.executor

        def serialize() -> collections.abc.Callable[[], None]:
            job.captured_logs()
            return lambda: None

        if job.captured:
            # The application's codec must not delay the leases.
            with _loop_hidden():
                self.runner.threads.submit(serialize)

    def mirrored_logs(self, attempt: Attempt) -> bytes:
        job: Job | None = attempt.executor
        return job.captured.last_serialized if job and job.captured else b""

    def has_logged_timeout(self, attempt: Attempt) -> bool:
        job: Job | None = attempt.executor
        return job is not None and job.has_logged_timeout

    def fail_as_interrupted(self, attempt: Attempt) -> Outcome:
        job: Job = attempt.executor
        return job.interrupted(attempt.lease, attempt.stop_reason)

    def _complete_from_thread(self, outcomes: list[Outcome]) -> None:
        # The loop is closed if the worker has stopped, and then it has ended the attempt.
        with contextlib.suppress(RuntimeError):
            self.loop.call_soon_threadsafe(self._complete, outcomes)

    def _complete(self, outcomes: list[Outcome]) -> None:
        was_lost = any(attempt.is_over for outcome in outcomes if (attempt := self.attempts.get(outcome.lease)))
        for outcome in outcomes:
            self.finish_run(outcome)
        if was_lost:
            self.handle_new_capacity()
        else:
            self.dispatch()

    def tick(self) -> None:
        """Finds the functions that keep running after their attempts."""
        self.stop_timed_out()
        limit, stuck = _STUCK_THREAD_SECONDS / TICK_SECONDS, 0
        by_job: dict[Job, list[Attempt]] = {}
        for attempt in self.attempts.values():
            by_job.setdefault(attempt.executor, []).append(attempt)
        for job, (first, *others) in by_job.items():
            if not all(attempt.is_over for attempt in (first, *others)):
                continue
            first.overdue_ticks += 1
            if first.overdue_ticks == _CANCEL_AFTER_SECONDS / TICK_SECONDS and self.runner.cancel(job):
                log.warning("%s is still running %d s after its attempt ended; cancelling it", job.name, _CANCEL_AFTER_SECONDS)
            elif first.overdue_ticks == limit:
                log.error(
                    "%s is still running %d s after its attempt ended, and keeps its slot\n%s",
                    job.name,
                    _STUCK_THREAD_SECONDS,
                    self.runner.stack(job),
                )
            if first.overdue_ticks >= limit:
                stuck += 1 + len(others)
        self.set_stuck_count(stuck)


class _DaemonExecutor(concurrent.futures.ThreadPoolExecutor):
    """Resolves host names. The default executor delays the exit, and stops working once the main thread has ended."""

    def submit(  # type: ignore[override]
        self,
        function: collections.abc.Callable[..., typing.Any],
        /,
        *arguments: typing.Any,
    ) -> concurrent.futures.Future[typing.Any]:
        future: concurrent.futures.Future[typing.Any] = concurrent.futures.Future()

        def run() -> None:
            if future.set_running_or_notify_cancel():
                try:
                    future.set_result(function(*arguments))
                except Exception as error:  # noqa: BLE001  The caller gets it.
                    future.set_exception(error)

        threading.Thread(target=run, name="apus-resolver", daemon=True).start()
        return future


class SessionThread(threading.Thread):
    """Runs the sessions until they are drained or `end_at` has passed. No application code runs here, so none can delay a lease."""

    def __init__(
        self,
        configs: collections.abc.Callable[[], list[SessionConfig]],
        make_session: collections.abc.Callable[[SessionConfig, RunLimit], ThreadSession],
        registered: threading.Event,
    ) -> None:
        super().__init__(name="apus-leases", daemon=True)
        #: Called repeatedly, because a program may register functions while its worker runs.
        self.configs = configs
        self.make_session = make_session
        #: Set once the cluster knows the types of all sessions.
        self.registered = registered
        #: When the functions are interrupted, and when their leases are given up even if they are still running.
        self.stop_at = self.end_at = math.inf
        self._run_limit = RunLimit()
        #: The error that ended the thread. None after an orderly stop.
        self.error: BaseException | None = None
        self.has_unfinished_jobs = False
        self._wake: collections.abc.Callable[[], object] = lambda: None

    def stop(self, deadline: float, cleanup_seconds: float = 0) -> None:
        """From any thread, and from signal handlers."""
        self.stop_at, self.end_at = min(self.stop_at, deadline), min(self.end_at, deadline + cleanup_seconds)
        with contextlib.suppress(RuntimeError):
            self._wake()

    def run(self) -> None:
        try:
            asyncio.run(self._serve())
        except BaseException as error:  # noqa: BLE001  `Worker.run` raises it.
            self.error = error

    async def _serve(self) -> None:
        loop, wakeup = asyncio.get_running_loop(), asyncio.Event()
        loop.set_default_executor(_DaemonExecutor())
        loop.set_exception_handler(self._handle_loop_error)
        if "gevent" in sys.modules and (selector := getattr(loop, "_selector", None)):
            selector.select = _loop_hidden()(selector.select)
        self._wake = lambda: loop.call_soon_threadsafe(wakeup.set)
        running: dict[ThreadSession, asyncio.Task[None]] = {}
        self._apply_configs(running)
        try:
            while self._supervise(running):
                timer = loop.call_later(TICK_SECONDS if self.registered.is_set() else 0.01, wakeup.set)
                await wakeup.wait()
                wakeup.clear()
                timer.cancel()
                if self.stop_at == math.inf:
                    self._apply_configs(running)
        finally:
            for session in running:
                self._interrupt_all(session)
            await close_sessions(running, FINAL_REQUEST_SECONDS)

    def _interrupt_all(self, session: ThreadSession) -> None:
        self.has_unfinished_jobs = self.has_unfinished_jobs or bool(session.attempts)
        session.stop_all("shutdown")

    def _handle_loop_error(self, loop: asyncio.AbstractEventLoop, context: dict[str, typing.Any]) -> None:
        """A failed callback may have lost an outcome, so the worker must not go on leasing tasks."""
        loop.default_exception_handler(context)
        if "handle" in context:
            self.error = self.error or context.get("exception")

    def _apply_configs(self, running: dict[ThreadSession, asyncio.Task[None]]) -> None:
        by_name = {session.config.name: session for session in running}
        for config in self.configs():
            if not (session := by_name.get(config.name)):
                session = self.make_session(config, self._run_limit)
                running[session] = asyncio.create_task(session.run())
                running[session].add_done_callback(lambda _: self._wake())
            elif session.config != config:
                session.reconfigure(config)

    def _supervise(self, running: dict[ThreadSession, asyncio.Task[None]]) -> bool:
        """Returns whether to go on. Raises the error of a session that has failed."""
        for session, task in running.items():
            if task.done():
                task.result()
            if self.stop_at < math.inf and not session.is_draining:
                session.drain()
            if time.monotonic() >= self.stop_at:
                self._interrupt_all(session)
            if self.registered.is_set():
                session.tick()
        if all(session.last_response_at > -math.inf for session in running):
            self.registered.set()
        if self.stop_at == math.inf and all(session.stuck_count >= session.config.slots for session in running):
            log.critical("every slot is held by a stuck handler: exiting, so that the worker can be restarted")
            self.error = SystemExit(EXIT_ALL_STUCK)
        return not self.error and time.monotonic() < self.end_at and not all(task.done() for task in running.values())
