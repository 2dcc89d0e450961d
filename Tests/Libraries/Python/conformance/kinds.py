"""The kinds of worker, the programs that contain them, and the rules for which scenarios exist for each."""

import dataclasses
import enum

from .scenarios import DELIVERIES, NODE_EVENTS, SCENARIOS, SIGNALS, Event, Point, Scenario


class Program(enum.Enum):
    COMMAND = "command"
    IN_PROCESS = "in_process"
    RELEASED_COMMAND = "released_command"
    RELEASED_IN_PROCESS = "released_in_process"
    SWIFT = "swift"
    TYPESCRIPT = "typescript"
    ENDPOINT = "endpoint"
    NODE_SLOT = "node_slot"

    @property
    def is_in_node(self):
        return self in (Program.ENDPOINT, Program.NODE_SLOT)

    @property
    def is_released(self):
        return self in (Program.RELEASED_COMMAND, Program.RELEASED_IN_PROCESS)

    @property
    def has_child_processes(self):
        return self in (Program.COMMAND, Program.RELEASED_COMMAND)


#: The kinds of each program. For a program that polls, these are also its task types.
KINDS = {
    Program.COMMAND: ("plain", "async", "thread", "chunk", "async_chunk"),
    Program.IN_PROCESS: ("plain", "async", "chunk", "async_chunk"),
    Program.RELEASED_COMMAND: ("plain", "async"),
    Program.RELEASED_IN_PROCESS: ("plain", "async"),
    Program.SWIFT: ("plain", "chunk"),
    Program.TYPESCRIPT: ("plain",),
    Program.ENDPOINT: ("plain",),
    Program.NODE_SLOT: ("plain",),
}


@dataclasses.dataclass(frozen=True, eq=False)
class Cell:
    program: Program
    kind: str
    scenario: Scenario
    delivery: str

    @property
    def name(self):
        return f"{self.program.value}-{self.kind}-{self.scenario.name}-{self.delivery}"

    @property
    def allowed(self):
        if self.delivery == "at_least_once":
            return self.scenario.at_least_once
        return self.scenario.at_most_once | (self.scenario.before_protocol if self.program.is_released else set())


def exists(program, kind, scenario):
    event, point = scenario.event, scenario.point
    if scenario.is_for_endpoints or point is Point.ACCEPTED:
        return program is Program.ENDPOINT
    if event is Event.BUSY_HANDLER and program.is_in_node:
        # Endpoints and `exec` tasks compute in other processes.
        return False
    if event is Event.NEIGHBOR_KILLS_PROCESS:
        return program is Program.COMMAND
    if event in (Event.NEIGHBOR_KILLS_WORKER, Event.SLOW_CLEANUP) and program.is_in_node:
        # Endpoints and `exec` tasks run in other processes. A node kills a program that times out, and cannot see an endpoint's cleanup.
        return False
    if program.is_in_node:
        # A node passes leases and outcomes to its own workers without a connection, and starts a task when it has leased it. Its death
        # and its drain are the worker's SIGKILL and SIGTERM.
        return point in (Point.POLLING, Point.RUNNING) and event not in {*NODE_EVENTS, Event.LOST_RESPONSE}
    if program.is_released and event not in {*SIGNALS, Event.CANCELLATION}:
        # The released library is here for the rules that nodes enforce on its behalf, which concern attempts that a worker stops.
        return False
    # Only a function that needs a process or a full chunk can wait. Any other starts when its lease arrives.
    return point is not Point.NOT_STARTED or program.has_child_processes or "chunk" in kind


CELLS = [
    Cell(program, kind, scenario, delivery)
    for scenario in SCENARIOS
    for program, kinds in KINDS.items()
    for kind in kinds
    if exists(program, kind, scenario)
    for delivery in DELIVERIES
]
