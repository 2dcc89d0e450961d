"""The lease state machine of both workers."""

from __future__ import annotations

import abc
import asyncio
import collections
import collections.abc
import contextlib
import dataclasses
import functools
import math
import os
import socket
import time
import typing

from apus.encoding import to_json
from apus.errors import Refused, Unavailable
from apus.logs import log
from apus.transport.http import quote_header
from apus.transport.link import Abandoned
from apus.transport.nodes import NodeList
from apus.version import __version__
from apus.worker.attempt import Attempt
from apus.worker.failure_log import FailedAttempt
from apus.worker.isolation import DeferredAttempts, RunLimit
from apus.worker.job import interruption_error, timeout_error
from apus.worker.outcomes import Outcome
from apus.worker.pacing import RequestPacer
from apus.worker.poller import Poller
from apus.worker.prefetch import HOLD_SECONDS, PrefetchWindow
from apus.worker.reporter import Backoff, Reporter
from apus.worker.responses import LeaseResponse

#: How long a drained session waits for its last outcomes to be acknowledged before it renews their leases.
_RENEWAL_DELAY_SECONDS = 0.5
#: The most and the least time that a node has to respond once the `wait` of a lease request is over.
_MAX_RESPONSE_SECONDS, _MIN_RESPONSE_SECONDS = 10, 3
#: How long a node keeps the lease of an attempt that has timed out, so that its function can end.
_TIMEOUT_GRACE_SECONDS = 10


@dataclasses.dataclass(frozen=True)
class SessionConfig:
    #: The worker's name in the cluster.
    name: str
    task_types: list[str]
    queues: list[str]
    #: The most tasks held at once. For a chunk function, the size of a chunk.
    slots: int
    lease_seconds: float
    app: str
    #: How long a chunk waits for more tasks. None: each task runs alone.
    chunk_seconds: float | None

    @functools.cached_property
    def request_members(self) -> bytes:
        """The JSON members that are the same in every lease request."""
        return to_json({"worker": self.name, "task_types": self.task_types, "queues": self.queues, "lease_seconds": self.lease_seconds})[1:-1]


class LeaseSession(abc.ABC):
    """One worker as the cluster sees it: requests tasks, keeps their leases, and reports outcomes. Subclasses run the functions.

    A lease is *waiting* (for a process, or for its chunk to fill), then *running*, then *finished*, until a node acknowledges its outcome.
    A lease with `max_running` is *deferred* before all that: see `DeferredAttempts`. Every request lists the leases in these states that
    are not lost; the cluster gives any other to another worker.

    Invariants: each attempt finishes once, a stopped attempt keeps its lease until its function has ended (after a timeout, at most for
    the grace period), an attempt that is stopped while waiting never runs, no task is twice in one chunk, no request presents a deferred
    or waiting prefetched attempt as started or lists a lease that arrived during the drain, and an at-most-once attempt that may have
    started is never released.
    All methods run on one event loop.
    """

    #: Whether a drain also waits for functions whose result no longer counts.
    waits_for_lost_attempts = True

    def __init__(self, config: SessionConfig, nodes: NodeList, run_limit: RunLimit) -> None:
        self.config = config
        self.nodes = nodes
        self.run_limit = run_limit
        run_limit.sessions.append(self)
        self.deferred = DeferredAttempts(nodes)
        #: Waiting and running, by lease.
        self.attempts: dict[str, Attempt] = {}
        self.waiting: list[Attempt] = []
        self.stuck_count = 0
        self.poller = Poller(nodes, self._headers())
        self.reporter = Reporter(nodes, run_limit.handle_change)
        self.is_draining = False
        #: Whether no executor can be started. A node would otherwise replace each released lease, often with the same task.
        self.lacks_executors = False
        self.last_response_at = -math.inf
        #: Why the last request failed.
        self.last_error = ""
        #: By task type and kind of outcome.
        self.outcome_counts: collections.Counter[tuple[str, str]] = collections.Counter()
        #: Called when tasks arrive.
        self.on_leases: typing.Callable[[], None] = lambda: None
        self.prefetch = PrefetchWindow(config.slots)
        self.pacer = RequestPacer(self, self.prefetch, self.reporter.send_queued)
        self._request_count = 0
        #: The outcomes that the lease request in flight carries.
        self._carried: list[Outcome] = []
        #: The leases that the latest request listed, if it asked for more than none. The node offers their slots once they have ended.
        self._refillable: frozenset[str] = frozenset()
        self._chunk_timer: asyncio.TimerHandle | None = None
        self._chunk_due = math.inf

    @property
    @abc.abstractmethod
    def capacity(self) -> int:
        """How many more tasks it can accept now."""

    @property
    def has_unstarted_attempts(self) -> bool:
        return bool(self.waiting)

    @property
    def idle_slots(self) -> int:
        return self.config.slots - len(self.attempts) + len(self.waiting)

    @property
    def unacknowledged_leases(self) -> list[str]:
        return [outcome.lease for outcome in (*self._carried, *self.reporter.outcomes)]

    @abc.abstractmethod
    def launch(self, attempts: list[Attempt]) -> int:
        """Starts a prefix of the attempts, or all as one chunk, and sets their `executor`. Returns how many, or 0 if none can start now."""

    @abc.abstractmethod
    def interrupt(self, attempt: Attempt) -> None:
        """Stops the function that runs the attempt."""

    @abc.abstractmethod
    def has_logged_timeout(self, attempt: Attempt) -> bool:
        """Whether the attempt's job has logged the timeout. In a thread, it does so while the function is still running."""

    @abc.abstractmethod
    def mirrored_logs(self, attempt: Attempt) -> bytes:
        """The captured lines for a failure that the attempt's job has not reported itself."""

    def collect_timeout_logs(self, attempt: Attempt) -> None:  # noqa: B027
        """Prepares `mirrored_logs` for a running attempt that has timed out, in case its function never ends."""

    def rebalance(self, leases: typing.Iterable[str]) -> None:  # noqa: B027
        """Makes those of the attempts that wait behind another one in their executor available to all executors."""

    def rebalance_if_stalled(self) -> None:  # noqa: B027
        """Called periodically after attempts were prefetched, until all have started."""

    def is_running_low(self, mark: int) -> bool:
        """Whether at most `mark` attempts have not started, and all slots have work."""
        return 0 < len(self.waiting) <= mark

    def is_waiting(self, lease: str) -> bool:
        return lease in self.attempts and self.attempts[lease].executor is None

    def may_end_within(self, leases: typing.Iterable[str], seconds: float) -> bool:
        """Whether any of the attempts has a type whose run time is shorter than that, or unknown."""
        return any(self.prefetch.durations.get(self.attempts[lease].task["task_type"], 0) < seconds for lease in leases)

    def release(self, lease: str) -> None:
        self.finish(Outcome.released(lease))

    def log_failure(self, failure: FailedAttempt) -> None:
        """For a failure that no job has logged."""
        failure.write()

    def fail_as_interrupted(self, attempt: Attempt) -> Outcome:
        """Logs and returns the outcome of an at-most-once attempt that was stopped after it may have started."""
        error = interruption_error(attempt.stop_reason)
        self.log_failure(FailedAttempt.of(attempt.task, error))
        return Outcome.failed(attempt.lease, error).with_logs(self.mirrored_logs(attempt))

    # Requests

    async def run(self) -> None:
        """Returns once the session is drained. Raises `Refused` if the cluster rejects the worker."""
        tasks = [asyncio.create_task(self._poll()), asyncio.create_task(self.reporter.run())]
        try:
            done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            done.pop().result()
        finally:
            self.reporter.is_closed = True
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)

    async def _poll(self) -> None:
        await self._request_until(lambda: self._is_drained)
        # The leases must be renewed until a node has acknowledged their outcomes.
        flushed = asyncio.create_task(self.reporter.flush())
        flushed.add_done_callback(lambda _: self._end_request())
        try:
            await asyncio.wait([flushed], timeout=_RENEWAL_DELAY_SECONDS)
            await self._request_until(flushed.done)
        finally:
            flushed.cancel()

    async def _request_until(self, is_done: typing.Callable[[], bool]) -> None:
        backoff = Backoff()
        while not self.reporter.is_closed and not is_done():
            await self.pacer.wait_for_next_request()
            if not (self._offered_capacity or self._held_leases() or self.reporter.queued and not self._is_drained):
                # A request for no tasks without any lease would deregister the worker.
                await self.pacer.sleep(1)
            elif await self._request_leases():
                backoff.reset()
            else:
                await self.pacer.sleep(backoff.next_delay())

    async def _request_leases(self) -> bool:
        """Returns False if no node responded."""
        outcomes = [] if self._is_drained else self.reporter.take_batch()
        capacity, holding, deferred = self._offered_capacity, self._held_leases(), list(self.deferred.attempts)
        unstarted = len(self.pacer.prefetched) + len(deferred)
        wait, timeout = self._request_times(capacity, holding, outcomes, has_unstarted=bool(self.pacer.prefetched or self.deferred.unreported))
        # A node would otherwise replace each lease that ends.
        is_closed = self.is_draining or self.lacks_executors or self.run_limit.room <= 0
        body = self._request_body(0 if is_closed else min(len(holding) + capacity, 1000), holding, wait, outcomes)
        may_prefetch = (capacity or unstarted and not is_closed) and not self.run_limit.limits
        prefetch = max(0, min(self.prefetch.next_size(), 1000 - len(holding) - capacity)) if may_prefetch else 0
        headers = {"Apus-Prefetch": f"{prefetch}"} if prefetch else {}
        if unstarted:
            headers["Apus-Unstarted"] = f"{unstarted}"
        sent_at = time.monotonic()
        # A request with prefetched tasks does not wait, so later outcomes can go with the next one.
        self.reporter.hold(sent_at + (HOLD_SECONDS if self.pacer.prefetched else 0))
        self._request_count += 1
        self._carried = outcomes
        self._refillable = frozenset(() if is_closed or capacity else holding)
        may_be_granted = not is_closed and bool(capacity or prefetch or outcomes or not self.reporter.is_idle)
        try:
            response = await self.poller.request(body, timeout, headers or None, may_be_granted=may_be_granted)
        except Refused as error:
            if not outcomes:
                raise
            self.reporter.handle_rejection(outcomes, error)
            return True
        except (Abandoned, Unavailable, asyncio.CancelledError) as error:
            self.reporter.requeue(outcomes)
            if isinstance(error, asyncio.CancelledError):
                raise
            # Only a request without unstarted tasks makes the cluster revoke the leases of a lost response.
            self.pacer.release_prefetched()
            if isinstance(error, Unavailable):
                self.release_deferred()
                self._handle_unavailable(error)
            return isinstance(error, Abandoned)
        finally:
            self._carried = []
        self.deferred.unreported.difference_update(deferred)
        if capacity or prefetch:
            self.prefetch.record_response(response.leases, free=capacity, prefetch=prefetch, seconds=time.monotonic() - sent_at)
        self._handle_response(response, outcomes)
        return True

    def _request_times(self, capacity: int, holding: list[str], outcomes: list[Outcome], *, has_unstarted: bool = False) -> tuple[float, float]:
        """The `wait` and the timeout of a lease request, in seconds."""
        # Abandoning a request may cancel the recording of its outcomes, so one that offers no capacity returns at once instead.
        is_immediate = self.last_response_at < 0 or has_unstarted or bool(outcomes) and not capacity
        wait: float = 0 if is_immediate else 1 if outcomes or self.is_draining else 20 if capacity else 5
        if not holding:
            return wait, wait + _MAX_RESPONSE_SECONDS
        # If the node freezes, time must be left to renew the leases at another node.
        third = self.config.lease_seconds / 3
        return min(wait, third), min(wait, third) + min(_MAX_RESPONSE_SECONDS, max(_MIN_RESPONSE_SECONDS, third))

    @property
    def _offered_capacity(self) -> int:
        return 0 if self.is_draining else int(max(0, min(self.capacity - len(self.deferred.attempts), self.run_limit.room)))

    @property
    def _is_drained(self) -> bool:
        return self.is_draining and all(attempt.is_lost and not self.waits_for_lost_attempts for attempt in self.attempts.values())

    def _held_leases(self) -> list[str]:
        """Those that may not have started come first."""
        started = [lease for lease, attempt in self.attempts.items() if not attempt.is_lost and lease not in self.pacer.prefetched]
        return [*self.deferred.attempts, *self.pacer.prefetched, *started, *self.reporter.leases]

    def _request_body(self, most: int, holding: list[str] | None, wait: float, outcomes: collections.abc.Sequence[Outcome] = ()) -> bytes:
        """Without `holding`, the request says nothing about the worker's leases."""
        members = b'%b,"max":%d,"wait":%r' % (self.config.request_members, most, wait)
        if holding is not None:
            members += b',"holding":%b' % (to_json(holding) if holding else b"[]")
        if outcomes:
            members += b',"outcomes":[%b]' % b",".join([outcome.text for outcome in outcomes])
        return b"{%b}" % members

    def _headers(self) -> dict[str, str]:
        app = f", app={quote_header(self.config.app)}" if self.config.app else ""
        about = f"host={quote_header(socket.gethostname())}, pid={os.getpid()}, slots={self.config.slots}, stuck={self.stuck_count}{app}"
        return {"Apus-Worker": f"{about}, library={quote_header(f'python {__version__}')}"}

    def _handle_unavailable(self, error: Unavailable) -> None:
        self.reporter.hold(-math.inf)
        self.last_error = str(error)
        if not self.is_draining and not self.nodes.is_outage_logged:
            self.nodes.is_outage_logged = True
            log.warning("the lease request failed, retrying%s: %s", " at another node" if len(self.nodes.addresses) > 1 else "", error)

    def _handle_response(self, response: LeaseResponse, outcomes: list[Outcome]) -> None:
        if self.nodes.is_outage_logged:
            self.nodes.is_outage_logged = False
            log.info("connected to the cluster again")
        self.last_response_at, self.last_error = time.monotonic(), ""
        self.reporter.hold(math.inf)
        self.reporter.handle_verdicts(outcomes, response.verdicts)
        for stopped in response.stop:
            if attempt := self.attempts.get(stopped["lease"]):
                self.stop(attempt, stopped["reason"])
            elif stopped["lease"] in self.deferred.attempts:
                self._release_deferred(stopped["lease"])
        if response.leases:
            self._receive_leases(response.leases)
        self.dispatch()

    def _receive_leases(self, leases: list[dict[str, typing.Any]]) -> None:
        ordinary = []
        for leased in leases:
            task = leased["task"]
            is_prefetched = leased.get("prefetched", False)
            # The time that a prefetched task may wait for a slot does not count toward its timeout.
            deadline = self.last_response_at + task["timeout"] + (HOLD_SECONDS if is_prefetched else 0)
            attempt = Attempt(leased["lease"], task, deadline, is_prefetched, self._request_count)
            if leased.get("max_running") and not self.is_draining:
                self.deferred.add(attempt)
                self.run_limit.add(attempt.lease, leased["max_running"])
            else:
                ordinary.append(attempt)
        room = self.run_limit.room
        for count, attempt in enumerate(ordinary):
            self._accept(attempt)
            if self.is_draining or count >= room:
                self.stop(attempt, "shutdown")
        self.on_leases()

    # Deferred attempts

    async def start_deferred(self, leases: list[str]) -> None:
        """Accepts them together, so that they can form one chunk."""
        for lease in leases:
            if not await self.deferred.extend(lease, self.config.lease_seconds) and lease in self.deferred.attempts:
                self._release_deferred(lease)
        for attempt in [self.deferred.remove(lease) for lease in leases if lease in self.deferred.attempts]:
            attempt.deadline = time.monotonic() + attempt.task["timeout"]
            self._accept(attempt)
        self.on_leases()
        self.dispatch()

    def release_deferred(self) -> None:
        for lease in list(self.deferred.attempts):
            self._release_deferred(lease)

    def _release_deferred(self, lease: str) -> None:
        # The cluster would count a started lease that is no longer listed as a crash.
        is_listed = lease in self.deferred.extended
        attempt = self.deferred.remove(lease)
        self.outcome_counts[attempt.task["task_type"], "release"] += 1
        self.reporter.add(dataclasses.replace(Outcome.unstarted(lease, attempt.task), is_listed=is_listed))

    def handle_lost_capacity(self) -> None:
        """The `RunLimit` has no room left, so any task that the waiting request is granted would have to be released."""
        self.pacer.release_prefetched()
        self.dispatch()
        if self.poller.may_be_granted:
            self._end_request()

    # Attempts

    def _accept(self, attempt: Attempt) -> None:
        if self.config.chunk_seconds is not None:
            # The notice that an earlier lease of this task is lost may not have arrived yet.
            for earlier in [other for other in self.waiting if other.task["id"] == attempt.task["id"]]:
                self.stop(earlier, "lost")
            # Half of a task's timeout is left for the function.
            self._chunk_due = min(self._chunk_due, time.monotonic() + min(self.config.chunk_seconds, attempt.task["timeout"] / 2))
        self.attempts[attempt.lease] = attempt
        self.waiting.append(attempt)
        self.pacer.add(attempt.lease, is_prefetched=attempt.is_prefetched)

    def dispatch(self) -> None:
        """Starts the waiting attempts that can start."""
        self._launch_waiting()
        self.pacer.handle_dispatch()
        self.run_limit.handle_change()

    def _launch_waiting(self) -> None:
        if self._chunk_timer:
            self._chunk_timer.cancel()
        is_chunked = self.config.chunk_seconds is not None
        may_fill_chunk = is_chunked and not self.is_draining and not self.run_limit.limits
        while self.waiting:
            if may_fill_chunk and len(self.waiting) < self.config.slots and (delay := self._chunk_due - time.monotonic()) > 0:
                self._chunk_timer = asyncio.get_running_loop().call_later(delay, self.dispatch)
                return
            if not (count := self.launch(self.waiting[: self.config.slots] if is_chunked else self.waiting)):
                return
            now = time.monotonic()
            for attempt in self.waiting[:count]:
                attempt.launched_at = now
            del self.waiting[:count]
        self._chunk_due = math.inf

    def handle_new_capacity(self) -> None:
        """For capacity that a node cannot infer from an outcome, such as a new process. A waiting request is replaced to offer it."""
        self.dispatch()
        if self.poller.is_waiting and not self.poller.may_be_granted and self._offered_capacity:
            self.poller.link.abandon()
        elif not self.pacer.newest and not self.last_error:
            self.pacer.wakeup.set()

    def stop(self, attempt: Attempt, reason: str) -> None:
        """The attempt's result is no longer needed. A chunk runs on until that is true of all its tasks."""
        attempt.is_lost = attempt.is_lost or reason == "lost"
        if reason == "timeout":
            attempt.timed_out_at = min(attempt.timed_out_at, time.monotonic())
        if attempt.stop_reason:
            return
        attempt.stop_reason = reason
        if attempt.executor is None:
            return self.finish(Outcome.released(attempt.lease))
        if attempt.stop_reason == "timeout":
            self.collect_timeout_logs(attempt)
        if not self.is_needed(attempt):
            self.interrupt(attempt)

    def stop_all(self, reason: str) -> None:
        for attempt in list(self.attempts.values()):
            self.stop(attempt, reason)

    def is_needed(self, attempt: Attempt) -> bool:
        """Whether the call that runs the attempt still has a task that is not stopped."""
        if self.config.chunk_seconds is None:
            return not attempt.stop_reason
        return any(not other.stop_reason for other in self.attempts.values() if other.executor is attempt.executor)

    def stop_timed_out(self) -> None:
        """The cluster also reports timeouts, but it may be unreachable."""
        now = time.monotonic()
        for attempt in list(self.attempts.values()):
            if now > attempt.timed_out_at + _TIMEOUT_GRACE_SECONDS and not attempt.is_timeout_reported:
                # The function may never end, or return a result that comes too late, and its lines must still be recorded.
                attempt.is_timeout_reported = attempt.is_lost = True
                self.reporter.add(Outcome.failed(attempt.lease, timeout_error(attempt.task)).with_logs(self.mirrored_logs(attempt)))
                if self._is_drained:
                    self._end_request()
            elif now > attempt.deadline:
                self.stop(attempt, "timeout")

    def finish_run(self, outcome: Outcome, seconds: float | None = None) -> None:
        """For a function that has returned after `seconds`, by default the time since its launch."""
        # A chunk function already receives many tasks at once, so it never prefetches.
        if self.config.chunk_seconds is None and (attempt := self.attempts.get(outcome.lease)):
            self.prefetch.record_run(attempt.task["task_type"], time.monotonic() - attempt.launched_at if seconds is None else seconds)
        self.finish(outcome)

    def finish(self, outcome: Outcome) -> None:
        """Only the first outcome of an attempt counts."""
        attempt = self.attempts.pop(outcome.lease, None)
        if attempt is None:
            return
        self.pacer.remove(attempt.lease, is_prefetched=attempt.is_prefetched)
        if attempt.executor is None:
            self.waiting.remove(attempt)
            self._chunk_due = self._chunk_due if self.waiting else math.inf
        if (kind := outcome.kind) == "release":
            outcome = self._stopped_outcome(attempt, outcome)
            kind = outcome.kind
        if attempt.is_timeout_reported:
            outcome = dataclasses.replace(outcome.without_logs(), is_listed=False)
        self.outcome_counts[attempt.task["task_type"], kind] += 1
        self.reporter.add(outcome)
        if attempt.is_lost:
            self.pacer.wakeup.set()
        if self.poller.is_waiting and attempt.lease in self._refillable:
            self.poller.may_be_granted = True
        if self._is_drained:
            self._end_request()

    def _stopped_outcome(self, attempt: Attempt, release: Outcome) -> Outcome:
        """What to report for an attempt that ended without a result. Every release passes through here."""
        if attempt.stop_reason == "timeout":
            error = timeout_error(attempt.task)
            if not self.has_logged_timeout(attempt):
                self.log_failure(FailedAttempt.of(attempt.task, error))
            return Outcome.failed(attempt.lease, error).with_logs(self.mirrored_logs(attempt))
        if attempt.executor is None:
            is_listed = attempt.request_number < self._request_count and not attempt.is_prefetched
            return dataclasses.replace(Outcome.unstarted(attempt.lease, attempt.task), is_listed=is_listed)
        if attempt.is_prefetched:
            return Outcome.interrupted(attempt.lease, attempt.task)
        if not release.would_repeat(attempt.task):
            return release
        if attempt.stop_reason == "cancelled":
            # The cluster records this as the cancellation, so there is no failure to log.
            return Outcome.failed(attempt.lease, interruption_error(attempt.stop_reason))
        return self.fail_as_interrupted(attempt)

    def reconfigure(self, config: SessionConfig) -> None:
        """Applies the task types of reloaded code."""
        self.config = config
        self.prefetch.slots = config.slots
        self.poller.link.set_headers(self._headers())

    def set_stuck_count(self, count: int) -> None:
        if count != self.stuck_count:
            self.stuck_count = count
            self.run_limit.handle_change()
            self.poller.link.set_headers(self._headers())

    # Shutdown

    def drain(self) -> None:
        """Takes no more tasks. Those in a response that is still in transit are released when it arrives."""
        self.is_draining = True
        self.release_deferred()
        self.pacer.release_prefetched()
        self.dispatch()
        self._end_request()

    def _end_request(self) -> None:
        self.poller.end_request(self._request_body(0, None, 0))
        self.pacer.wakeup.set()

    def end_attempts(self) -> None:
        """Gives every attempt an outcome now, without waiting for its function."""
        if unfinished := sum(not attempt.is_over for attempt in self.attempts.values()):
            log.warning("the worker stopped with unfinished tasks (%d); only those that are safe to repeat will run elsewhere", unfinished)
        for attempt in list(self.attempts.values()):
            attempt.stop_reason = attempt.stop_reason or "shutdown"
            self.finish(Outcome.released(attempt.lease))

    async def close(self, running: asyncio.Task[None], poll_seconds: float) -> None:
        """Ends all attempts and `running`, the task of `run`. Then tries each node once with the last outcomes, and deregisters the worker.

        A request that may be granted tasks has `poll_seconds` to return.
        """
        self.is_draining = True
        self.end_attempts()
        self.drain()
        if self.poller.may_be_granted:
            await asyncio.wait([running], timeout=poll_seconds)
        running.cancel()
        await asyncio.wait([running])
        try:
            tries = len(self.nodes.addresses)
            while tries and not self.reporter.is_idle:
                tries -= not await self.reporter.send_next()
            with contextlib.suppress(Refused, Unavailable):
                await self.reporter.link.post("/api/leases", self._request_body(0, [], 0), 5, LeaseResponse.parse)
        finally:
            self.poller.close()
            self.reporter.link.close()
            self.deferred.link.close()


async def close_sessions(running: dict[typing.Any, asyncio.Task[None]], timeout: float) -> None:
    """`running` has the `run` task of each session."""
    if running:
        await asyncio.wait([asyncio.create_task(session.close(task, timeout / 2)) for session, task in running.items()], timeout=timeout)
