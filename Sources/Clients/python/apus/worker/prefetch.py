"""Decides how many tasks a worker leases beyond its free slots."""

from __future__ import annotations

import math
import time

#: A prefetched task that has not started after this long is returned to its queue.
PREFETCH_HOLD_SECONDS = 0.025
#: The expected run time of all tasks that one request prefetches. It is far below the hold time, so a busy machine rarely exceeds that.
_PREFETCH_RUN_SECONDS = 0.008
_MIN_TASKS, _MAX_TASKS = 4, 90
#: Returning tasks costs more than prefetching saves, so a worker that had to return some pauses prefetching, longer each time.
_MIN_PAUSE_SECONDS, _MAX_PAUSE_SECONDS = 0.25, 60


class PrefetchWindow:
    """Doubles whenever it was used in full, and closes when prefetched tasks did not start in time."""

    def __init__(self) -> None:
        self._limit = _MIN_TASKS
        self._pause = _MIN_PAUSE_SECONDS
        self._paused_until = -math.inf

    def size(self, seconds_per_task: float) -> int:
        if time.monotonic() < self._paused_until:
            return 0
        return int(min(self._limit, _PREFETCH_RUN_SECONDS / max(seconds_per_task, 1e-9)))

    def record_success(self, count: int) -> None:
        self._limit = min(_MAX_TASKS, max(self._limit, 2 * count))
        self._pause = max(_MIN_PAUSE_SECONDS, self._pause * 0.9)

    def record_failure(self) -> None:
        self._limit, self._paused_until = _MIN_TASKS, time.monotonic() + self._pause
        self._pause = min(_MAX_PAUSE_SECONDS, 2 * self._pause)
