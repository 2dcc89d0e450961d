"""The lease sessions of the supervisor, which run their attempts in child processes."""

from __future__ import annotations

import abc
import asyncio
import collections.abc
import contextlib
import functools
import json
import marshal
import math
import signal
import time

from apus.encoding import to_json
from apus.errors import Refused, Unavailable
from apus.logs import log
from apus.progress import split_progress_fields
from apus.transport.link import Link
from apus.transport.nodes import NodeList
from apus.worker import frames
from apus.worker.attempt import Attempt
from apus.worker.failure_log import FailedAttempt
from apus.worker.isolation import RunLimit
from apus.worker.outcomes import Outcome, error_document, is_at_most_once
from apus.worker.pacing import CHECK_SECONDS, LINGER_SECONDS
from apus.worker.processes import Process, ProcessTable
from apus.worker.replacement_log import Replacement
from apus.worker.session import LeaseSession, SessionConfig
from apus.worker.settings import ASYNC, SYNC
from apus.worker.timing import TICK_SECONDS

#: How long a function may keep running after a stop request, before its process is killed.
KILL_AFTER_SECONDS = 5
#: Replaced async processes that may still be finishing tasks. At this limit the current one stays in use.
_MAX_RETIRING_ASYNC = 4
_MAX_UNLOGGED_FAILURES = 1000
#: The error type that a node counts as an interruption, because any task of the process may have caused its end.
_SHARED_PROCESS_ENDED = "shared_process_ended"
#: The most expected run time of the prefetched tasks that a process gets at once.
_MAX_BATCH_SECONDS = 0.07


class ProcessSession(LeaseSession):
    role: str

    def __init__(
        self,
        config: SessionConfig,
        nodes: NodeList,
        run_limit: RunLimit,
        table: ProcessTable,
        on_import_failure: collections.abc.Callable[[str], None],
    ) -> None:
        super().__init__(config, nodes, run_limit)
        self.table = table
        self.on_import_failure = on_import_failure
        self.processes: set[Process] = set()
        #: The processes that can take a task now.
        self.available: list[Process] = []
        #: False once a reload has removed all its task types, or the worker is exiting.
        self.is_active = True
        #: They wait for a process that has the application's logging configuration.
        self._unlogged: list[FailedAttempt] = []
        self._background: set[asyncio.Task[None]] = set()

    @abc.abstractmethod
    def missing_processes(self) -> int:
        """How many processes must be started."""

    @abc.abstractmethod
    def handle_outcomes(self, process: Process, kind: bytes, outcomes: collections.abc.Iterable[frames.TimedOutcome]) -> None: ...

    async def send_progress(self, attempt: Attempt) -> None:
        """Sends the attempt's progress, unless its process does that."""

    def mirrored_logs(self, attempt: Attempt) -> bytes:
        # A child sends the job's own buffer, which it can encode, and from which other jobs cannot displace lines.
        process: Process | None = attempt.executor
        return attempt.logs or (process.page.logs.serialize(attempt.chunk_lease or attempt.lease) if process and process.page.logs else b"")

    def has_logged_timeout(self, attempt: Attempt) -> bool:
        return attempt.is_timeout_logged

    def _handle_timeout_log(self, lease: str, is_logged: bool) -> None:
        """A handler that sends an email may be slow. If its process were killed, all handlers would get the record again."""
        if attempt := self.attempts.get(lease):
            attempt.is_timeout_logged = is_logged
            attempt.logging_deadline = -math.inf if is_logged else time.monotonic() + self.table.settings.stop_seconds

    def attempts_of(self, process: Process) -> list[Attempt]:
        return [attempt for attempt in self.attempts.values() if attempt.executor is process]

    def start_missing_processes(self) -> None:
        if self.is_active and (self.waiting or not self.is_draining):
            try:
                for _ in range(self.missing_processes()):
                    self.processes.add(self.table.start(self.role, self))
            except OSError as error:
                self._handle_failed_start(f"{error}")

    def _handle_failed_start(self, reason: str) -> None:
        log.error("a process could not start, retrying in 1 s: %s", reason)
        asyncio.get_running_loop().call_later(1, self.start_missing_processes)
        if not any(process.is_ready and not process.is_retiring for process in self.processes):
            self.lacks_executors = True
            # Another worker can run them meanwhile.
            self._release_unstarted()

    def _release_unstarted(self) -> None:
        self.release_deferred()
        for attempt in list(self.waiting):
            self.stop(attempt, "shutdown")

    def deactivate(self) -> None:
        """Retires all processes, and releases the attempts that were waiting for one."""
        self.is_active = False
        for process in list(self.processes):
            self.retire(process)
        self.dispatch()
        self._end_request()

    def retire(self, process: Process) -> None:
        """The process takes no more tasks, and exits once it has none."""
        process.is_retiring = True
        self.available = [other for other in self.available if other is not process]
        if not self.attempts_of(process):
            process.channel.close()
            if not process.pid:
                # A fork that is still starting exits when it finds its channel closed, and no exit will be reported.
                self.processes.discard(process)
                self.table.all.discard(process)
                process.claims.close()

    def end_attempts(self) -> None:
        # A process may have sent outcomes just before it was killed, or may not have reached some tasks of its batch.
        for process in list(self.processes):
            while process.channel.read():
                pass
        self.rebalance(self.attempts)
        super().end_attempts()

    def dispatch(self) -> None:
        # A response may have crossed the deactivation, and a draining session starts processes only for attempts that need one.
        if not self.is_active:
            self._release_unstarted()
        elif self.lacks_executors:
            self.release_deferred()
        super().dispatch()
        if self.is_draining:
            self.start_missing_processes()

    def handle_frame(self, process: Process, kind: bytes, body: bytes) -> None:
        if kind == frames.IMPORT_FAILED:
            self.on_import_failure(body.decode())
        elif kind == frames.REPLACEMENT:
            self.table.replacements.record(Replacement(*json.loads(body)))
        elif kind == frames.TIMEOUT_LOG:
            self._handle_timeout_log(*json.loads(body))
        elif kind == frames.LOGS:
            leases, logs = json.loads(body)
            for attempt in filter(None, map(self.attempts.get, leases)):
                attempt.logs = logs.encode()
        elif kind != frames.READY:
            self.handle_outcomes(process, kind, frames.decode_outcomes(body))
        elif process.is_retiring:
            self.retire(process)
        else:
            self.lacks_executors = False
            self.available.append(process)
            self._pass_on_failures()
            self.handle_new_capacity()

    def handle_exit(self, process: Process, reason: str) -> None:
        self.processes.discard(process)
        self.available = [other for other in self.available if other is not process]
        attempts = self.attempts_of(process)
        if attempts and process.killed_at == math.inf:
            log.warning("process %d died with tasks still running (%d): %s", process.pid, len(attempts), reason)
        for attempt in attempts:
            task = asyncio.create_task(self._finish_orphan(attempt, reason if process.killed_at == math.inf else "", was_alone=len(attempts) == 1))
            self._background.add(task)
            task.add_done_callback(self._background.discard)
        if process.is_ready or process.is_retiring:
            self.start_missing_processes()
        else:
            self._handle_failed_start(reason)

    async def _finish_orphan(self, attempt: Attempt, reason: str, *, was_alone: bool) -> None:
        """For an attempt whose process has died. `reason` is empty if the supervisor killed it."""
        # Its last checkpoint must arrive before the outcome ends the lease.
        await self.send_progress(attempt)
        if attempt.stop_reason or not reason:
            return self.finish(Outcome.released(attempt.lease))
        if was_alone:
            error = error_document("killed" if "killed" in reason else "exited", reason)
        elif is_at_most_once(attempt.task):
            # A node would fail it in the same way, but without the reason and the log lines.
            error = error_document("interrupted", f"the process that this at-most-once task shared with others ended: {reason}", retryable=False)
        else:
            error = error_document(_SHARED_PROCESS_ENDED, reason)
        outcome, failure = Outcome.failed(attempt.lease, error).with_logs(self.mirrored_logs(attempt)), FailedAttempt.of(attempt.task, error)
        if error["type"] == _SHARED_PROCESS_ENDED:
            # The task normally runs again without using a retry, but a node that runs Apus 1.4 counts a failed attempt.
            outcome.on_task_failure = functools.partial(self.log_failure, failure._replace(is_final=True))
        else:
            self.log_failure(failure)
        self.finish(outcome)

    def log_failure(self, failure: FailedAttempt) -> None:
        """Has a child log it, because only there is the application's logging configured, and its error tracker."""
        self._unlogged.append(failure)
        self._pass_on_failures()
        if self.is_draining or not self.is_active or len(self._unlogged) > _MAX_UNLOGGED_FAILURES:
            self.log_remaining_failures()

    def log_remaining_failures(self) -> None:
        while self._unlogged:
            self._unlogged.pop(0).write()

    def _pass_on_failures(self) -> None:
        while self._unlogged and self.available:
            self.available[-1].channel.send(frames.FAILURE, json.dumps(self._unlogged.pop(0)).encode())

    @property
    def needs_tick(self) -> bool:
        return bool(self.attempts or self._unlogged or self.stuck_count) or any(process.is_retiring for process in self.processes)

    def tick(self) -> None:
        """Kills the processes of functions that do not stop."""
        self.stop_timed_out()
        self._pass_on_failures()
        limit, now = KILL_AFTER_SECONDS / TICK_SECONDS, time.monotonic()
        overdue = [each for each in self.attempts.values() if each.stop_reason and not self.is_needed(each) and now > each.logging_deadline]
        for attempt in overdue:
            attempt.overdue_ticks += 1
        stuck = [attempt for attempt in overdue if attempt.overdue_ticks >= limit]
        for attempt in stuck:
            process: Process = attempt.executor
            # Other tasks in the async process may finish first, unless they are blocked, too.
            may_kill = self.role == SYNC or process.page.is_blocked or all(other in stuck for other in self.attempts_of(process))
            if attempt.overdue_ticks == limit:
                log.error(
                    "%s is still running %d s after its attempt was stopped (%s); killing its process%s",
                    attempt.name,
                    KILL_AFTER_SECONDS,
                    attempt.stop_reason,
                    "" if may_kill else " once its other tasks have finished",
                )
            if may_kill and process.killed_at == math.inf:
                self.retire(process)
                process.kill()
        self.set_stuck_count(len(stuck))
        self._kill_slow_exits()

    def _kill_slow_exits(self) -> None:
        """A lifespan hook or a thread that a task left behind can keep a retired process, and its slot, from ever ending."""
        for process in self.processes:
            if process.is_retiring and process.killed_at == math.inf and not self.attempts_of(process):
                process.exit_ticks += 1
                seconds = KILL_AFTER_SECONDS if process.was_interrupted else max(KILL_AFTER_SECONDS, self.table.settings.stop_seconds)
                if process.exit_ticks >= seconds / TICK_SECONDS:
                    log.warning("process %d did not exit within %g s; killing it", process.pid, seconds)
                    process.kill()

    def _send_jobs(self, process: Process, attempts: list[Attempt]) -> None:
        kind = frames.TASKS if self.config.chunk_seconds is None else frames.CHUNK
        process.channel.send(kind, marshal.dumps({attempt.lease: attempt.task for attempt in attempts}))
        for attempt in attempts:
            attempt.executor = process
        if kind == frames.CHUNK:
            for attempt in attempts:
                attempt.chunk_lease = attempts[0].lease


class SyncSession(ProcessSession):
    """Each slot is a process. A chunk function has one process for all its slots."""

    role = SYNC

    def __init__(
        self,
        config: SessionConfig,
        nodes: NodeList,
        run_limit: RunLimit,
        table: ProcessTable,
        on_import_failure: collections.abc.Callable[[str], None],
    ) -> None:
        super().__init__(config, nodes, run_limit, table, on_import_failure)
        #: For each process with a batch, the number of the job that it was running at the last check.
        self._positions: dict[Process, int] = {}
        self._progress_link = Link(nodes)
        self._progress_lock = asyncio.Lock()

    @property
    def capacity(self) -> int:
        is_chunked = self.config.chunk_seconds is not None
        return (self.config.slots if is_chunked and self.available else len(self.available)) - len(self.waiting)

    @property
    def has_unstarted_attempts(self) -> bool:
        """Only the process knows how far it is in its batch."""
        return bool(self.waiting) or len(self.attempts) > 1 and len(self.attempts) > len({attempt.executor for attempt in self.attempts.values()})

    def missing_processes(self) -> int:
        return (self.config.slots if self.config.chunk_seconds is None else 1) - len(self.processes)

    def launch(self, attempts: list[Attempt]) -> int:
        if not self.available:
            return 0
        process = self.available.pop()
        if self.config.chunk_seconds is None and len(attempts) > 1:
            attempts = attempts[: self._batch_size(attempts)]
            process.claims.add(len(attempts) - 1)
        for index, attempt in enumerate(attempts):
            process.job_count += self.config.chunk_seconds is None or not index
            attempt.job_number = process.job_count
        self._send_jobs(process, attempts)
        return len(attempts)

    def _batch_size(self, attempts: list[Attempt]) -> int:
        """Very short tasks share a process, because waking another one takes longer than running them.

        With a backlog, a process also gets its next few tasks, so that it does not wait for the supervisor between them.
        """
        durations, first = self.prefetch.durations, attempts[0]
        limit = (CHECK_SECONDS if attempts[-1].is_prefetched else LINGER_SECONDS) / 2
        # The last tasks are divided among all processes, unless more will be requested in time.
        divisor = min(2, self.config.slots) if self.prefetch.low_water_mark else self.config.slots
        share = min(_MAX_BATCH_SECONDS, len(attempts) * durations.get(first.task["task_type"], 0) / divisor)
        seconds = 0.0
        for count, attempt in enumerate(attempts):
            # `rebalance` takes a slow batch apart only for a while after its response, and an attempt with a job number comes from such a batch.
            is_batchable = not attempt.job_number and (attempt.is_prefetched or attempt.lease in self.pacer.newest) and not self.run_limit.limits
            seconds += durations.get(attempt.task["task_type"], 1) if is_batchable else 1
            may_queue = attempt.is_prefetched and attempt.task["priority"] == first.task["priority"]
            if seconds >= (max(limit, share) if may_queue else limit):
                return max(1, count)
        return len(attempts)

    def interrupt(self, attempt: Attempt) -> None:
        attempt.executor.was_interrupted = True
        attempt.executor.page.request_stop(attempt.job_number, attempt.stop_reason)
        attempt.executor.signal(signal.SIGTERM)

    def rebalance(self, leases: collections.abc.Iterable[str]) -> None:
        for process in {self.attempts[lease].executor for lease in leases} - {None}:
            self._take_back(process)

    def rebalance_if_stalled(self) -> None:
        """Takes a batch apart if its process has started no task since the last call."""
        earlier, self._positions = self._positions, {}
        for process in list(self.processes):
            if remaining := process.claims.remaining:
                self._positions[process] = process.job_count - remaining
                if self._positions[process] == earlier.get(process):
                    self._take_back(process)

    def is_running_low(self, mark: int) -> bool:
        # On average, a process is halfway through its batch.
        batched = len(self.attempts) - len(self.waiting) - len(self.processes)
        return not self.available and 0 < len(self.waiting) + batched // 2 <= mark

    def handle_outcomes(self, process: Process, kind: bytes, outcomes: collections.abc.Iterable[frames.TimedOutcome]) -> None:
        self._finish_all(outcomes)
        if kind == frames.LAST_OUTCOMES:
            process.is_retiring = True
            self._take_back(process)
        elif kind == frames.OUTCOMES and process.is_retiring:
            self.retire(process)
        elif kind == frames.OUTCOMES:
            self.available.append(process)
            self.dispatch()
            self._share_longest_batch()

    def _share_longest_batch(self) -> None:
        """Keeps tasks from waiting in a batch while another process is idle, unless waking that process takes longer than running them."""
        if self.available and self.prefetch.slowest >= LINGER_SECONDS and self.config.chunk_seconds is None and self.has_unstarted_attempts:
            self._take_back(max(self.processes, key=lambda process: process.claims.remaining))

    def handle_exit(self, process: Process, reason: str) -> None:
        self.available = [other for other in self.available if other is not process]
        self._take_back(process)
        super().handle_exit(process, reason)

    async def send_progress(self, attempt: Attempt) -> None:
        # The link carries one request at a time, and several processes may die at once.
        async with self._progress_lock:
            lease, _, fields = attempt.executor.page.read_progress().partition(b" ") if attempt.executor else (b"", b"", b"")
            if lease == attempt.lease.encode() and fields != attempt.sent_progress:
                attempt.sent_progress = fields
                body, headers = split_progress_fields(json.loads(fields))
                with contextlib.suppress(Refused, Unavailable):
                    await self._progress_link.post(f"/api/leases/{attempt.lease}/progress", to_json(body), 5, json.loads, headers)

    def _finish_all(self, outcomes: collections.abc.Iterable[frames.TimedOutcome]) -> None:
        """An outcome may arrive twice: through the shared page, and in a frame."""
        for outcome, seconds in outcomes:
            self.finish_run(outcome, seconds)

    def _take_back(self, process: Process) -> None:
        """Gives the tasks of its batch that have not started to other processes."""
        batch = sorted(self.attempts_of(process), key=lambda attempt: attempt.job_number)
        if len(batch) > 1:
            self._finish_all(process.page.read_outcomes(batch[0].job_number))
            batch = [attempt for attempt in batch if attempt.lease in self.attempts]
        if count := process.claims.take(len(batch)):
            process.job_count -= count
            self.waiting[:0] = batch[-count:]
            for attempt in batch[-count:]:
                attempt.executor = None
                if attempt.stop_reason:
                    if process.page.stop_reason(attempt.job_number):
                        # The next job gets this number.
                        process.page.request_stop(0, "")
                    self.finish(Outcome.released(attempt.lease))
            self.dispatch()


class AsyncSession(ProcessSession):
    """All slots are in one process. When that is replaced, its successor starts at once, and it finishes its tasks meanwhile."""

    role = ASYNC

    def __init__(
        self,
        config: SessionConfig,
        nodes: NodeList,
        run_limit: RunLimit,
        table: ProcessTable,
        on_import_failure: collections.abc.Callable[[str], None],
    ) -> None:
        super().__init__(config, nodes, run_limit, table, on_import_failure)
        #: The process that should be replaced as soon as fewer are retiring.
        self._pending_replacement: Process | None = None

    @property
    def capacity(self) -> int:
        return self.config.slots - len(self.attempts) if self._can_launch else 0

    @property
    def _can_launch(self) -> bool:
        """A chunk function has one call at a time."""
        return bool(self.available) and (self.idle_slots > 0 if self.config.chunk_seconds is None else len(self.attempts) == len(self.waiting))

    def missing_processes(self) -> int:
        return int(all(process.is_retiring for process in self.processes))

    def launch(self, attempts: list[Attempt]) -> int:
        if not self._can_launch:
            return 0
        process, limit = self.available[0], self.table.settings.max_tasks
        if self.config.chunk_seconds is None:
            attempts = attempts[: min(self.idle_slots, limit - process.job_count) if limit > process.job_count else self.idle_slots]
        process.job_count += len(attempts)
        self._send_jobs(process, attempts)
        if 0 < limit <= process.job_count:
            self._replace(process)
        return len(attempts)

    def interrupt(self, attempt: Attempt) -> None:
        attempt.executor.was_interrupted = True
        attempt.executor.channel.send(frames.STOP, json.dumps({"lease": attempt.lease, "reason": attempt.stop_reason}).encode())
        # A cancelled function may leave a shared connection in the middle of a request, and a thread may not stop at all.
        self._replace(attempt.executor)

    def handle_outcomes(self, process: Process, kind: bytes, outcomes: collections.abc.Iterable[frames.TimedOutcome]) -> None:
        for outcome, _ in outcomes:
            self.finish_run(outcome)
        if kind == frames.LAST_OUTCOMES:
            self._replace(process)
        if process.is_retiring:
            self.retire(process)
        self.dispatch()

    def handle_exit(self, process: Process, reason: str) -> None:
        super().handle_exit(process, reason)
        if self._pending_replacement and self._pending_replacement in self.processes:
            self._replace(self._pending_replacement)

    def _replace(self, process: Process) -> None:
        if process.is_retiring:
            return
        if sum(other.is_retiring and other.channel.is_open for other in self.processes) >= _MAX_RETIRING_ASYNC:
            self._pending_replacement = process
            return
        self.retire(process)
        self.start_missing_processes()
