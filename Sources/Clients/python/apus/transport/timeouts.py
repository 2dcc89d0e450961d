"""Validates timeout settings, and tracks the deadline of one attempt at one node."""

from __future__ import annotations

import datetime
import math
import os
import time

from apus.aliases import Duration

DEFAULT_TIMEOUT_SECONDS = 30
#: A slower transfer counts as stalled. Nodes require the same rate of their clients.
_MIN_BYTES_PER_SECOND = 16 << 10
_PROBE_SECONDS = 0.25


def check_timeout(value: object, name: str, *, allow_zero: bool = False) -> float:
    """Returns a number or a `timedelta` as seconds. `name` identifies the setting in the error."""
    seconds = value.total_seconds() if isinstance(value, datetime.timedelta) else value
    if isinstance(seconds, bool) or not isinstance(seconds, (int, float)):
        raise TypeError(f"{name} must be a number of seconds or a timedelta, such as 2.5, got {value!r:.80}")
    if allow_zero and seconds <= 0:
        # Callers pass the time left until their own deadline, which may have passed.
        return 0
    if not seconds > 0:
        raise ValueError(f"{name} must be a positive number of seconds, such as 2.5, got {value!r:.80}")
    return seconds


def shortest_submit_timeout(*timeouts: Duration | None) -> float | None:
    """In seconds, or None if all of them are None."""
    return min((check_timeout(timeout, "submit_timeout") for timeout in timeouts if timeout is not None), default=None)


def default_timeout() -> float:
    """The timeout of a client that was given none."""
    text = os.environ.get("APUS_TIMEOUT", "").strip()
    try:
        return check_timeout(float(text), "APUS_TIMEOUT") if text else DEFAULT_TIMEOUT_SECONDS
    except ValueError:
        raise ValueError(f"APUS_TIMEOUT must be a positive number of seconds, such as 2.5, got {text!r:.80}") from None


class AttemptTimeout(float):
    """A timeout in seconds, with the rules for extending it. A plain float has these defaults."""

    #: The total time, including all extensions.
    limit = math.inf
    #: Granted once, if the node passes a liveness probe when the timeout expires. 0 means no probe.
    extension = 0.0


class AttemptDeadline:
    """When to give up on a node.

    The node may be silent for `timeout` seconds. Transferred bytes extend the deadline at the minimum rate, so a large body gets
    through a slow network, while a node that trickles bytes still times out.

    A healthy node also holds requests while the cluster detects the failure of another node. Failing over then could lead to the failed
    node, so the transports first probe `/livez` on a second connection, and keep waiting if it responds.
    """

    def __init__(self, timeout: float) -> None:
        now = time.monotonic()
        self.timeout = timeout
        self.limit: float = now + getattr(timeout, "limit", math.inf)
        self.extension: float = getattr(timeout, "extension", 0)
        self.end = min(now + timeout, self.limit)

    def extend(self, transferred_bytes: float) -> None:
        self.end = max(self.end, min(self.end + transferred_bytes / _MIN_BYTES_PER_SECOND, time.monotonic() + self.timeout, self.limit))

    def restart(self) -> None:
        """Called once a connection is established, because handshakes with a distant node take several round trips."""
        self.extend(math.inf)

    def probe_deadline(self) -> AttemptDeadline | None:
        """The deadline for a liveness probe, or None if no extension is left."""
        timeout = AttemptTimeout(_PROBE_SECONDS)
        timeout.limit = min(_PROBE_SECONDS, self.limit - time.monotonic())
        return AttemptDeadline(timeout) if self.extension and timeout.limit > 0 else None

    def grant_extension(self) -> None:
        self.end, self.extension = min(time.monotonic() + self.extension, self.limit), 0

    def remaining(self) -> float:
        """Raises `TimeoutError` if no time remains."""
        if (seconds := self.end - time.monotonic()) <= 0:
            raise TimeoutError("timed out")
        return seconds
