"""The record of a run: every request with its outcome, and every fault."""

import dataclasses
import enum
import time


class Outcome(enum.Enum):
    ACKNOWLEDGED = "acknowledged"
    #: The request had no effect.
    REFUSED = "refused"
    #: The request may take effect at any later time, or never.
    UNKNOWN = "unknown"


@dataclasses.dataclass(frozen=True)
class Operation:
    """One request. The meaning of `subject` and `value` depends on `kind`:

    | `kind` | `subject` | `value` |
    | --- | --- | --- |
    | `submit` | the task's ID, if acknowledged | its idempotency key, or None |
    | `cancel` | the task's ID | `cancelled`, unless the task was running |
    | `poll` | | the number of leases received |
    | `lease` | the ID of a task that a `poll` received | the task's idempotency key and delivery |
    | `complete` | the task's ID | the digest of the result, if the task was completed with it |
    | `read task` | the task's ID | its status and the digest of its result |
    | `write setting`, `read setting` | the path of a schedule, queue or token | its value, or None if it does not exist |
    | `status` | | the cluster's status and view number |
    """

    kind: str
    subject: str | None
    value: object
    node: str
    #: Seconds from the start of the run until the request was sent, and until its response or error arrived.
    start: float
    end: float
    outcome: Outcome = Outcome.ACKNOWLEDGED
    #: The HTTP status, or None without a response.
    code: int | None = 200
    #: The explanation in an error response.
    detail: str = ""
    #: The digest of the payload that a `submit` sent, or that a `lease` or `read task` received.
    payload: str | None = None

    @property
    def is_acknowledged(self):
        return self.outcome is Outcome.ACKNOWLEDGED

    def __str__(self):
        request = " ".join(str(part) for part in (self.kind, self.subject) if part)
        response = f"{self.outcome.value} ({self.code}) {self.detail if self.value is None else self.value}".rstrip()
        return f"{self.start:.3f}-{self.end:.3f} s {self.node}: {request}: {response}" + (f", payload {self.payload}" if self.payload else "")


class History:
    """Many threads append to the lists, so readers iterate over a copy."""

    def __init__(self):
        self.origin = time.monotonic()
        self.operations = []
        self.events = []

    def now(self):
        return time.monotonic() - self.origin

    def note(self, event):
        """Records a fault or another step of the run. The UTC time locates the event in the nodes' logs."""
        seconds = time.time()
        self.events.append(f"{self.now():7.3f} s {time.strftime('%H:%M:%S', time.gmtime(seconds))}.{int(seconds % 1 * 1000):03} {event}")
