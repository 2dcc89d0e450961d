"""Keeps the load of parallel steps from stalling the nodes of a test, which would look like a failed node."""

import collections.abc
import contextlib
import os
import pathlib
import tempfile
import time

SAMPLE_SECONDS = 1.5
#: The share of the cores' time above which no further step starts.
BUSY_SHARE = 0.8
MEMORY_FILE_SYSTEM = "/dev/shm"
MINIMUM_FREE_BYTES = 4 << 30


class CPUHeadroom:
    """Tells whether the cores have time for another step. Time that goes to low-priority steps counts as free."""

    def __init__(self, stat: pathlib.Path = pathlib.Path("/proc/stat"), clock: collections.abc.Callable[[], float] = time.monotonic) -> None:
        self._stat = stat
        self._clock = clock
        self._sampled_at = clock()
        self._free, self._total = self._read_ticks()

    def admits_step(self) -> bool:
        """Admits at most one step for each sample, because a step's load shows only after it has started."""
        if self._clock() - self._sampled_at < SAMPLE_SECONDS:
            return False
        free, total = self._read_ticks()
        has_room = free - self._free >= (1 - BUSY_SHARE) * (total - self._total)
        self._sampled_at, self._free, self._total = self._clock(), free, total
        return has_room

    def _read_ticks(self) -> tuple[int, int]:
        """Returns the free and the total time of all cores; see proc_stat(5)."""
        ticks = [int(field) for field in self._stat.read_text().split()[1:9]]
        _user, nice, _system, idle, iowait = ticks[:5]
        return nice + idle + iowait, sum(ticks)


@contextlib.contextmanager
def directory_in_memory() -> collections.abc.Iterator[str | None]:
    """Yields a temporary directory in which `fsync` does not wait behind the writes of a build, or None if there is no room."""
    space = os.statvfs(MEMORY_FILE_SYSTEM) if os.access(MEMORY_FILE_SYSTEM, os.W_OK) else None
    if space is None or space.f_flag & os.ST_NOEXEC or space.f_bavail * space.f_frsize < MINIMUM_FREE_BYTES:
        yield None
        return
    with tempfile.TemporaryDirectory(prefix="apus-", dir=MEMORY_FILE_SYSTEM, ignore_cleanup_errors=True) as directory:
        # Some tests run processes as another user.
        pathlib.Path(directory).chmod(0o1777)
        yield directory
