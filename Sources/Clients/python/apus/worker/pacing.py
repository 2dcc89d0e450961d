"""Decides when a worker sends its next lease request, and returns prefetched tasks that do not start in time."""

from __future__ import annotations

import asyncio
import collections.abc
import time
import typing

from apus.worker.prefetch import HOLD_SECONDS, PrefetchWindow

#: The longest that a lease request waits for attempts that are expected to end within this time, so that it can carry their outcomes.
LINGER_SECONDS = 0.002
#: How often a worker with prefetched tasks checks whether they are held up.
CHECK_SECONDS = 0.025


class Slots(typing.Protocol):
    """The part of `LeaseSession` that runs attempts."""

    is_draining: bool

    @property
    def capacity(self) -> int: ...
    @property
    def has_unstarted_attempts(self) -> bool: ...
    def is_running_low(self, mark: int) -> bool: ...
    def is_waiting(self, lease: str) -> bool: ...
    def may_end_within(self, leases: collections.abc.Iterable[str], seconds: float) -> bool: ...
    def rebalance(self, leases: collections.abc.Iterable[str]) -> None: ...
    def rebalance_if_stalled(self) -> None: ...
    def release(self, lease: str) -> None: ...


class RequestPacer:
    """Times each request, so that it can carry the outcomes of the last response and offer their slots.

    If tasks are short, the request waits until a slot is free. With a backlog, it goes out earlier, when few prefetched tasks are left.
    While a slot is free, it waits only for tasks that take less than `LINGER_SECONDS`.
    """

    def __init__(self, slots: Slots, window: PrefetchWindow, send_outcomes: collections.abc.Callable[[], None]) -> None:
        self.slots = slots
        self.window = window
        self.send_outcomes = send_outcomes
        #: The leases of the last response that have not finished.
        self.newest: set[str] = set()
        #: The prefetched leases that may not have started, each with the time at which it must be released.
        self.prefetched: dict[str, float] = {}
        self.wakeup = asyncio.Event()
        self._check_timer: asyncio.TimerHandle | None = None
        self._is_waiting_for_slot = False
        #: Whether a task that was not prefetched has finished since outcomes were last sent. It may be urgent, or hold a limit.
        self._has_urgent_outcome = False

    def add(self, lease: str, *, is_prefetched: bool) -> None:
        self.newest.add(lease)
        if is_prefetched:
            self.prefetched[lease] = time.monotonic() + HOLD_SECONDS
            self._schedule_check()

    def remove(self, lease: str, *, is_prefetched: bool) -> None:
        self.prefetched.pop(lease, None)
        self._has_urgent_outcome = self._has_urgent_outcome or not is_prefetched
        if lease in self.newest:
            self.newest.remove(lease)
            if not self.newest:
                self.wakeup.set()

    def handle_dispatch(self) -> None:
        if self._is_waiting_for_slot and self._is_request_due:
            self.wakeup.set()

    async def wait_for_next_request(self) -> None:
        slots, deadline = self.slots, time.monotonic() + (HOLD_SECONDS if self.newest and self.window.has_short_tasks else 0)
        self._is_waiting_for_slot = True
        while not self._is_request_due and not slots.is_draining and (time.monotonic() < deadline or self._has_unstarted_prefetched):
            await self.sleep(CHECK_SECONDS if self.prefetched or not slots.has_unstarted_attempts else LINGER_SECONDS)
            if not self.prefetched:
                slots.rebalance(self.newest)
            if self._has_urgent_outcome and not self._is_request_due:
                self._has_urgent_outcome = False
                self.send_outcomes()
        self._is_waiting_for_slot = False
        if not slots.has_unstarted_attempts:
            self.prefetched.clear()
        if self.newest and not self.prefetched and not slots.is_draining:
            # Waiting for slower tasks would only keep new ones from the free slots.
            if slots.may_end_within(self.newest, LINGER_SECONDS):
                await self.sleep(LINGER_SECONDS)
            slots.rebalance(self.newest)
        self.newest.clear()
        self._has_urgent_outcome = False

    async def sleep(self, seconds: float) -> None:
        """Returns early if `wakeup` is set meanwhile."""
        self.wakeup.clear()
        timer = asyncio.get_running_loop().call_later(seconds, self.wakeup.set)
        await self.wakeup.wait()
        timer.cancel()

    def release_prefetched(self) -> None:
        """Returns the prefetched tasks that have not started to their queues, and pauses prefetching."""
        if not self.prefetched:
            return
        self.slots.rebalance(self.prefetched)
        for lease in list(filter(self.slots.is_waiting, self.prefetched)):
            self.slots.release(lease)
        self.prefetched.clear()
        self.window.record_failure()

    @property
    def _has_unstarted_prefetched(self) -> bool:
        return bool(self.prefetched) and self.slots.has_unstarted_attempts

    @property
    def _is_request_due(self) -> bool:
        if self.window.low_water_mark and self.prefetched and self.slots.is_running_low(self.window.low_water_mark):
            return True
        return self.slots.capacity > 0 and not self.slots.has_unstarted_attempts

    def _schedule_check(self) -> None:
        self._check_timer = self._check_timer or asyncio.get_running_loop().call_later(CHECK_SECONDS, self._check_prefetched)

    def _check_prefetched(self) -> None:
        """Keeps prefetched tasks from waiting behind a slow task, even while a request is in flight."""
        self._check_timer = None
        self.slots.rebalance_if_stalled()
        now = time.monotonic()
        overdue = [lease for lease, deadline in self.prefetched.items() if deadline <= now]
        self.slots.rebalance(overdue)
        if any(map(self.slots.is_waiting, overdue)):
            self.release_prefetched()
        for lease in overdue:
            self.prefetched.pop(lease, None)
        if self.prefetched or self.slots.has_unstarted_attempts:
            self._schedule_check()
        if overdue and self._is_waiting_for_slot:
            self.wakeup.set()
