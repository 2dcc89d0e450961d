"""Decides how many tasks a worker leases beyond its free slots, and when."""

from __future__ import annotations

import math
import time
import typing

#: A prefetched task that has not started after this long is returned to its queue.
HOLD_SECONDS = 0.25
#: Tasks that take this long in total are always prefetched, because waking another worker for them would save no time.
_MIN_RUN_SECONDS = 0.008
#: The most work that one request prefetches for each slot.
_MAX_RUN_SECONDS = 0.1
#: How long before a slot would be idle the next request is sent, at most.
_MAX_LEAD_SECONDS = 0.05
_MAX_TASKS = 100
#: Returning tasks costs more than prefetching saves, so a worker that had to return some pauses prefetching, longer each time.
_MIN_PAUSE_SECONDS, _MAX_PAUSE_SECONDS = 0.25, 60


class PrefetchWindow:
    """Grows while there is a backlog, and otherwise shrinks, so a short burst is spread over all idle workers.

    The window closes when prefetched tasks did not start in time.
    """

    def __init__(self, slots: int) -> None:
        self.slots = slots
        #: An estimate of the median run time by task type, in seconds.
        self.durations: dict[str, float] = {}
        #: The number of waiting tasks at which the next request is due. Zero unless there is a backlog.
        self.low_water_mark = 0
        #: The run time that the latest request assumed.
        self.slowest = math.inf
        self._latest_types: set[str] = set()
        self._limit = 0
        self._pause = _MIN_PAUSE_SECONDS
        self._paused_until = -math.inf

    @property
    def has_short_tasks(self) -> bool:
        """Whether tasks are so short that a request should wait for a free slot."""
        return self.slowest <= HOLD_SECONDS / 2

    def record_run(self, task_type: str, seconds: float) -> None:
        # Fixed steps, so that one descheduled run barely moves the estimate.
        estimate = self.durations.get(task_type, seconds)
        self.durations[task_type] = max(1e-6, estimate * (1.2 if seconds > estimate else 0.8))
        self._latest_types.add(task_type)

    def next_size(self) -> int:
        """For the next request. Assumes that the tasks are of the slowest type that has finished since the last one."""
        self.slowest = max(map(self.durations.__getitem__, self._latest_types), default=self.slowest)
        self._latest_types.clear()
        self.low_water_mark = 0
        if time.monotonic() < self._paused_until or not self.has_short_tasks:
            return 0
        wanted = max(self._limit, _MIN_RUN_SECONDS / self.slowest)
        return int(min(wanted, self.slots * _MAX_RUN_SECONDS / self.slowest, _MAX_TASKS))

    def record_response(self, leases: list[dict[str, typing.Any]], *, free: int, prefetch: int, seconds: float) -> None:
        """Adapts the window to the response to a request for `free` tasks and `prefetch` more."""
        count = sum(bool(leased.get("prefetched")) for leased in leases)
        has_waited = free and (not leases or seconds > HOLD_SECONDS)
        self._limit = max(
            (4 if count == prefetch else 2) * count,
            0 if has_waited else max(self._limit * 7 // 8, self.slots if len(leases) >= free + prefetch else 0),
        )
        if count:
            self._pause = max(_MIN_PAUSE_SECONDS, self._pause * 0.9)
        # A node that runs Apus 1.3 omits `delivery`, and would count the waiting tasks as started.
        if count and count >= min(prefetch, 2 * self.slots) and "delivery" in leases[0]["task"]:
            self.low_water_mark = int(min(min(1.5 * seconds, _MAX_LEAD_SECONDS) * self.slots / self.slowest, count // 2)) + 1

    def record_failure(self) -> None:
        self._limit, self._paused_until = 0, time.monotonic() + self._pause
        self._pause = min(_MAX_PAUSE_SECONDS, 2 * self._pause)
