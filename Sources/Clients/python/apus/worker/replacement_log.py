"""Warns when a worker replaces a process after every task, which makes each task pay for the start of a process."""

from __future__ import annotations

import collections
import typing

from apus.logs import log

#: This many processes in a row must be replaced after their first task, so that one unusual task causes no warning.
_MIN_CONSECUTIVE = 3


class Replacement(typing.NamedTuple):
    """Why a child process asks to be replaced, if the worker's options do not demand that for every task."""

    #: `memory`, or `children` if a function has left processes running.
    cause: str
    is_after_first_task: bool
    #: The resident size when the process became ready, and now.
    start_bytes: int
    end_bytes: int


class ReplacementLog:
    """Logs one warning for each cause, however many processes and sessions the worker has."""

    def __init__(self, max_memory_bytes: int) -> None:
        self._max_memory_bytes = max_memory_bytes
        #: By cause.
        self._consecutive: collections.Counter[str] = collections.Counter()
        self._logged_causes: set[str] = set()

    def record(self, replacement: Replacement) -> None:
        cause = replacement.cause
        self._consecutive[cause] = self._consecutive[cause] + 1 if replacement.is_after_first_task else 0
        is_certain = cause == "memory" and replacement.start_bytes > self._max_memory_bytes
        if cause in self._logged_causes or not (is_certain or self._consecutive[cause] >= _MIN_CONSECUTIVE):
            return
        self._logged_causes.add(cause)
        if cause == "memory":
            log.warning(
                "processes are replaced after every task, because --max-memory is %s, but a new process uses %s, "
                "and %s after a task: raise the limit",
                *map(_format_size, (self._max_memory_bytes, replacement.start_bytes, replacement.end_bytes)),
            )
        else:
            log.warning(
                "processes are replaced after every task, because the task leaves child processes running: "
                "wait for them in the task, or start them in a lifespan hook"
            )


def _format_size(size: int) -> str:
    """In the units of `--max-memory`."""
    return f"{round(size / 2**20, 1):g}M" if size >= 2**20 else f"{round(size / 2**10, 1):g}K" if size >= 2**10 else f"{size} bytes"
