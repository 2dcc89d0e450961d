"""Waits for conditions, with deadlines that pause while the machine waits for its disk.

Tests run beside builds. Reads queue behind their writes, so a program whose modules are not cached can take ten times as long to start.
"""

import pathlib
import time

#: Linux's pressure stall information (PSI). Without it, deadlines never pause.
IO_PRESSURE = pathlib.Path("/proc/pressure/io")
#: A wait ends after this multiple of its limit even if the disk never recovers.
MAX_EXTENSION_FACTOR = 4


def io_stall_seconds(pressure):
    """For how long some process has waited for I/O since the machine started."""
    try:
        return int(pressure.read_text().splitlines()[0].rpartition("total=")[2]) / 1e6
    except OSError:
        return 0


class Deadline:
    def __init__(self, seconds, clock=time.monotonic, pressure=IO_PRESSURE):
        self._seconds, self._clock, self._pressure = seconds, clock, pressure
        self._started_at, self._earlier_stall = clock(), io_stall_seconds(pressure)

    def check(self, description):
        """Fails once the deadline has passed. `description` may be a function, to describe the state at that time."""
        elapsed = self._clock() - self._started_at
        if elapsed < self._seconds:
            return
        stall = io_stall_seconds(self._pressure) - self._earlier_stall
        if elapsed >= min(self._seconds + stall, self._seconds * MAX_EXTENSION_FACTOR):
            text = description() if callable(description) else description
            raise AssertionError(f"not within {self._seconds} s, plus {stall:.0f} s of disk stalls: {text}")


def until(condition, description, seconds=30):
    """Polls `condition` until it returns a truthy value, and returns that value. Fails like `Deadline.check`."""
    deadline = Deadline(seconds)
    while not (result := condition()):
        deadline.check(description)
        time.sleep(0.02)
    return result
