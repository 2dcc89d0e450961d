"""An attempt as a lease session tracks it."""

from __future__ import annotations

import dataclasses
import math
import typing


@dataclasses.dataclass(eq=False, slots=True)
class Attempt:
    lease: str
    task: dict[str, typing.Any]
    #: When it times out.
    deadline: float
    #: It was leased beyond the free slots, and must start or be released within `HOLD_SECONDS`.
    is_prefetched: bool = False
    #: Which of the session's lease requests received it. Every later request lists it.
    request_number: int = 0
    #: What runs it: a job or a process. None while it is waiting.
    executor: typing.Any = None
    launched_at: float = 0
    #: Why its result is no longer needed: `cancelled`, `timeout`, `lost` or `shutdown`.
    stop_reason: str = ""
    #: When it timed out. Its lease stays held until its function has ended, or its grace period has.
    timed_out_at: float = math.inf
    #: The timeout was reported without waiting for the function any longer.
    is_timeout_reported: bool = False
    #: The cluster no longer counts the lease as held.
    is_lost: bool = False
    #: For how many ticks its function has kept running after it should have stopped.
    overdue_ticks: int = 0
    #: For a child that runs one job at a time: which of its jobs this is, and the progress that was last sent.
    job_number: int = 0
    sent_progress: bytes = b""
    #: For a task of a chunk in a child: the first lease of that chunk.
    chunk_lease: str = ""
    #: For an attempt in a child: the captured lines that the child sent when it was told to stop.
    logs: bytes = b""
    #: For an attempt in a child: whether the child has logged its timeout, and until when the log handlers may work on that.
    is_timeout_logged: bool = False
    logging_deadline: float = -math.inf

    @property
    def is_over(self) -> bool:
        """Whether it has timed out or lost its lease, although its function may still be running."""
        return self.is_lost or self.timed_out_at < math.inf

    @property
    def name(self) -> str:
        return f"the handler of {self.task['task_type']!r} (task {self.task['id']})"
