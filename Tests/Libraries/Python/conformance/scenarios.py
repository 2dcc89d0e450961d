"""What may become of a task if an event occurs at some point in the life of its lease. `WorkerReference.md` specifies these outcomes."""

import dataclasses
import enum


class Event(enum.Enum):
    #: The function finishes before the deadline of the shutdown.
    SIGTERM = "sigterm"
    #: SIGTERM, after which nothing makes progress until the worker has exited.
    DEADLINE = "deadline"
    SECOND_SIGNAL = "second_signal"
    SIGKILL = "sigkill"
    TIMEOUT = "timeout"
    #: A timeout after which the function needs time to end, while the next task of its ordering key is waiting.
    SLOW_CLEANUP = "slow_cleanup"
    CANCELLATION = "cancellation"
    #: Another task kills the whole worker each time that it runs, and a supervisor restarts the worker.
    NEIGHBOR_KILLS_WORKER = "neighbor_kills_worker"
    #: Another task of the same function kills its own child process each time that it runs.
    NEIGHBOR_KILLS_PROCESS = "neighbor_kills_process"
    #: The worker's connections break, and the messages in transit are lost.
    LOST_RESPONSE = "lost_response"
    #: The functions compute without a pause, on every thread that they can get, for longer than a lease.
    BUSY_HANDLER = "busy_handler"
    #: These two happen to the node that the worker polls, which also owns the task.
    NODE_DIES = "node_dies"
    NODE_DRAINS = "node_drains"
    #: The node that the worker polls is silent for longer than a lease. The worker's open connections still lead to it.
    NODE_FREEZES = "node_freezes"


class Point(enum.Enum):
    #: The task is submitted right after the event.
    POLLING = "polling"
    LEASE_IN_TRANSIT = "lease_in_transit"
    #: The worker has listed the lease in `holding`, but the function waits for a process or for its chunk to fill.
    NOT_STARTED = "not_started"
    RUNNING = "running"
    #: An endpoint has responded with 202.
    ACCEPTED = "accepted"
    #: The function has returned, and no node has received its outcome.
    UNREPORTED = "unreported"
    #: A node has recorded the outcome, and the worker has not received the acknowledgment.
    OUTCOME_IN_TRANSIT = "outcome_in_transit"


SIGNALS = {Event.SIGTERM, Event.DEADLINE, Event.SECOND_SIGNAL, Event.SIGKILL}
NODE_EVENTS = {Event.NODE_DIES, Event.NODE_DRAINS, Event.NODE_FREEZES}
NEIGHBOR_EVENTS = {Event.NEIGHBOR_KILLS_WORKER, Event.NEIGHBOR_KILLS_PROCESS}
DELIVERIES = ("at_least_once", "at_most_once")


@dataclasses.dataclass(frozen=True)
class Scenario:
    event: Event
    point: Point
    #: The allowed pairs of an outcome and a number of starts. The outcome is the task's status, or its error type if it failed.
    at_least_once: set
    at_most_once: set
    #: The node cannot tell that the lease is lost before it expires. In all other scenarios the lease outlasts the test.
    needs_expiry: bool = False
    #: Also allowed for an at-most-once task of a library that predates the shutdown protocol.
    before_protocol: set = frozenset()
    #: For endpoints, the row replaces the general one.
    is_for_endpoints: bool = False
    #: Of the at-least-once task. With 0, a scenario fails if it uses a retry.
    retries: int = 0

    @property
    def name(self):
        return f"{self.event.value}-{self.point.value}"


def outcome(name):
    return lambda *starts: {(name, count) for count in starts}


completed, interrupted, cancelled, timeout = map(outcome, ("completed", "interrupted", "cancelled", "timeout"))

# fmt: off
SCENARIOS = [
    #        event                point                     at least once    at most once
    Scenario(Event.SIGTERM,       Point.POLLING,            completed(1),    completed(1), before_protocol=interrupted(0)),
    Scenario(Event.SIGTERM,       Point.LEASE_IN_TRANSIT,   completed(1),    completed(1), before_protocol=interrupted(0)),
    Scenario(Event.SIGTERM,       Point.NOT_STARTED,        completed(1),    completed(1)),
    Scenario(Event.SIGTERM,       Point.RUNNING,            completed(1),    completed(1)),
    Scenario(Event.SIGTERM,       Point.ACCEPTED,           completed(1),    completed(1)),
    # A library that predates the protocol stops renewing its leases when its last function has returned.
    Scenario(Event.SIGTERM,       Point.UNREPORTED,         completed(1),    completed(1), before_protocol=interrupted(1)),
    Scenario(Event.SIGTERM,       Point.OUTCOME_IN_TRANSIT, completed(1),    completed(1)),

    Scenario(Event.DEADLINE,      Point.LEASE_IN_TRANSIT,   completed(1),    interrupted(0), needs_expiry=True),
    # A stopping worker may start a chunk that is not full.
    Scenario(Event.DEADLINE,      Point.NOT_STARTED,        completed(1, 2), completed(1) | interrupted(1), before_protocol=interrupted(0)),
    Scenario(Event.DEADLINE,      Point.RUNNING,            completed(2),    interrupted(1)),
    Scenario(Event.DEADLINE,      Point.UNREPORTED,         completed(2),    interrupted(1)),
    Scenario(Event.DEADLINE,      Point.OUTCOME_IN_TRANSIT, completed(1),    completed(1)),

    Scenario(Event.SECOND_SIGNAL, Point.POLLING,            completed(1),    completed(1)),
    Scenario(Event.SECOND_SIGNAL, Point.LEASE_IN_TRANSIT,   completed(1),    interrupted(0), needs_expiry=True),
    # The worker exits even if it could not report that the task has not started.
    Scenario(Event.SECOND_SIGNAL, Point.NOT_STARTED,        completed(1, 2), completed(1) | interrupted(0, 1)),
    Scenario(Event.SECOND_SIGNAL, Point.RUNNING,            completed(2),    interrupted(1)),
    Scenario(Event.SECOND_SIGNAL, Point.ACCEPTED,           completed(1, 2), completed(1) | interrupted(1)),
    Scenario(Event.SECOND_SIGNAL, Point.UNREPORTED,         completed(2),    interrupted(1)),
    Scenario(Event.SECOND_SIGNAL, Point.OUTCOME_IN_TRANSIT, completed(1),    completed(1)),

    Scenario(Event.SIGKILL,       Point.POLLING,            completed(1),    completed(1)),
    Scenario(Event.SIGKILL,       Point.LEASE_IN_TRANSIT,   completed(1),    interrupted(0)),
    Scenario(Event.SIGKILL,       Point.NOT_STARTED,        completed(1),    interrupted(0)),
    Scenario(Event.SIGKILL,       Point.RUNNING,            completed(2),    interrupted(1)),
    # The endpoint's report races with the expiry of the lease.
    Scenario(Event.SIGKILL,       Point.ACCEPTED,           completed(1, 2), completed(1) | interrupted(1)),
    Scenario(Event.SIGKILL,       Point.UNREPORTED,         completed(2),    interrupted(1)),
    Scenario(Event.SIGKILL,       Point.OUTCOME_IN_TRANSIT, completed(1),    completed(1)),

    # A worker learns of a timeout or a cancellation only from its next request, and may start the function before that.
    Scenario(Event.TIMEOUT,       Point.LEASE_IN_TRANSIT,   timeout(0, 1),   timeout(0, 1)),
    # A chunk may start early so that its tasks do not time out.
    Scenario(Event.TIMEOUT,       Point.NOT_STARTED,        timeout(0, 1),   timeout(0, 1)),
    Scenario(Event.TIMEOUT,       Point.RUNNING,            timeout(1),      timeout(1)),
    Scenario(Event.TIMEOUT,       Point.ACCEPTED,           timeout(1),      timeout(1)),
    Scenario(Event.TIMEOUT,       Point.UNREPORTED,         timeout(1),      timeout(1)),
    Scenario(Event.TIMEOUT,       Point.OUTCOME_IN_TRANSIT, completed(1),    completed(1)),

    Scenario(Event.CANCELLATION,  Point.LEASE_IN_TRANSIT,   cancelled(0, 1), cancelled(0, 1)),
    Scenario(Event.CANCELLATION,  Point.NOT_STARTED,        cancelled(0),    cancelled(0)),
    Scenario(Event.CANCELLATION,  Point.RUNNING,            cancelled(1),    cancelled(1)),
    Scenario(Event.CANCELLATION,  Point.ACCEPTED,           cancelled(1),    cancelled(1)),
    Scenario(Event.CANCELLATION,  Point.UNREPORTED,         completed(1) | cancelled(1), completed(1) | cancelled(1)),
    Scenario(Event.CANCELLATION,  Point.OUTCOME_IN_TRANSIT, completed(1),    completed(1)),

    Scenario(Event.LOST_RESPONSE, Point.POLLING,            completed(1),    completed(1)),
    Scenario(Event.LOST_RESPONSE, Point.LEASE_IN_TRANSIT,   completed(1),    interrupted(0), needs_expiry=True),
    Scenario(Event.LOST_RESPONSE, Point.NOT_STARTED,        completed(1),    completed(1)),
    Scenario(Event.LOST_RESPONSE, Point.RUNNING,            completed(1),    completed(1)),
    Scenario(Event.LOST_RESPONSE, Point.RUNNING,            completed(2),    outcome("http_unreachable")(1), is_for_endpoints=True, retries=1),
    Scenario(Event.LOST_RESPONSE, Point.UNREPORTED,         completed(1),    completed(1)),
    Scenario(Event.LOST_RESPONSE, Point.OUTCOME_IN_TRANSIT, completed(1),    completed(1)),

    Scenario(Event.NODE_DIES,     Point.POLLING,            completed(1),    completed(1)),
    # An at-least-once lease may be granted before it is replicated.
    Scenario(Event.NODE_DIES,     Point.LEASE_IN_TRANSIT,   completed(1, 2), completed(1)),
    Scenario(Event.NODE_DIES,     Point.NOT_STARTED,        completed(1),    completed(1)),
    Scenario(Event.NODE_DIES,     Point.RUNNING,            completed(1),    completed(1)),
    Scenario(Event.NODE_DIES,     Point.UNREPORTED,         completed(1),    completed(1)),
    Scenario(Event.NODE_DIES,     Point.OUTCOME_IN_TRANSIT, completed(1),    completed(1)),

    Scenario(Event.NODE_DRAINS,   Point.POLLING,            completed(1),    completed(1)),
    Scenario(Event.NODE_DRAINS,   Point.LEASE_IN_TRANSIT,   completed(1),    completed(1)),
    Scenario(Event.NODE_DRAINS,   Point.NOT_STARTED,        completed(1),    completed(1)),
    Scenario(Event.NODE_DRAINS,   Point.RUNNING,            completed(1),    completed(1)),
    Scenario(Event.NODE_DRAINS,   Point.UNREPORTED,         completed(1),    completed(1)),
    Scenario(Event.NODE_DRAINS,   Point.OUTCOME_IN_TRANSIT, completed(1),    completed(1)),

    Scenario(Event.NODE_FREEZES,  Point.POLLING,            completed(1),    completed(1)),
    Scenario(Event.NODE_FREEZES,  Point.LEASE_IN_TRANSIT,   completed(1),    completed(1)),
    Scenario(Event.NODE_FREEZES,  Point.NOT_STARTED,        completed(1),    completed(1)),
    Scenario(Event.NODE_FREEZES,  Point.RUNNING,            completed(1),    completed(1)),
    Scenario(Event.NODE_FREEZES,  Point.UNREPORTED,         completed(1),    completed(1)),
    Scenario(Event.NODE_FREEZES,  Point.OUTCOME_IN_TRANSIT, completed(1),    completed(1)),

    Scenario(Event.BUSY_HANDLER,  Point.RUNNING,            completed(1),    completed(1)),

    # The outcome is `overlapped` if the key's next task starts before the function has ended.
    Scenario(Event.SLOW_CLEANUP,  Point.RUNNING,            timeout(1),      timeout(1)),

    # A task runs alone after its third interruption.
    Scenario(Event.NEIGHBOR_KILLS_WORKER,  Point.RUNNING,   completed(1, 2, 3, 4), completed(1) | interrupted(0, 1)),
    Scenario(Event.NEIGHBOR_KILLS_PROCESS, Point.RUNNING,   completed(1, 2, 3, 4), completed(1) | interrupted(0, 1)),
]
# fmt: on

#: The combinations that the table lacks, and why they cannot occur.
IMPOSSIBLE = {
    (Event.DEADLINE, Point.POLLING): "an idle worker exits before its deadline",
    (Event.DEADLINE, Point.ACCEPTED): "a stopping node does not wait for accepted tasks",
    (Event.TIMEOUT, Point.POLLING): "there is no attempt yet",
    (Event.CANCELLATION, Point.POLLING): "there is no attempt yet",
    (Event.LOST_RESPONSE, Point.ACCEPTED): "no connection is open",
    (Event.NODE_DIES, Point.ACCEPTED): "the worker is the node, so this is SIGKILL",
    (Event.NODE_DRAINS, Point.ACCEPTED): "the worker is the node, so this is SIGTERM",
    (Event.NODE_FREEZES, Point.ACCEPTED): "the worker is the node, so its peers see SIGKILL",
} | {
    (event, point): "no function is running"
    for event in (Event.BUSY_HANDLER, Event.SLOW_CLEANUP, *NEIGHBOR_EVENTS)
    for point in Point
    if point is not Point.RUNNING
}
