"""Runs one scenario against one program: brings its tasks to the scenario's point, causes the event, and observes how they end."""

import abc
import asyncio
import contextlib
import os

import apus
from clusters import FINAL_STATUSES

from .cluster import DEADLINE_SECONDS
from .scenarios import SIGNALS, Event, Point

#: Long enough to reach every point on a busy machine.
TASK_TIMEOUT_SECONDS = 12
#: Longer than the 5 s after which a node gives up on a worker whose connection has closed.
DISCONNECT_SECONDS = 7
#: Long enough for a batch to commit on a busy machine.
COMMIT_SECONDS = 3


def record_start(payload):
    """For the functions that run in the test's own process."""
    with open(f"{payload['path']}.started", "a") as file:
        file.write("\n")


class Trial(abc.ABC):
    """A function records each start in a file, and runs until the file `gate` exists."""

    def __init__(self, cells, directory):
        self.cells = cells
        self.program, self.scenario = cells[0].program, cells[0].scenario
        self.event, self.point = self.scenario.event, self.scenario.point
        self.directory = directory
        self.queue = directory.name
        self.cluster = None
        #: None unless the event stops a node.
        self.outage = None
        #: The task of each cell.
        self.ids = {}
        self.outcomes = {}
        #: The task's timeline, for cells that fail.
        self.timelines = {}
        self.error = None

    @abc.abstractmethod
    async def start_worker(self, stack):
        """Returns once the worker is waiting for tasks."""

    @abc.abstractmethod
    def submission(self, kind, path):
        """The type and the payload of a task that records its starts next to `path`."""

    @abc.abstractmethod
    async def reach_point(self):
        """Submits the tasks, and returns once all of them are at the scenario's point."""

    @abc.abstractmethod
    async def run_event(self):
        """Causes the event, and lets the tasks continue as far as the scenario allows."""

    async def run(self):
        self.directory.mkdir()
        try:
            async with contextlib.AsyncExitStack() as stack:
                await self.start_worker(stack)
                if self.outage:
                    await self.wait_at(self.outage.polling)
                if self.point is not Point.POLLING:
                    await self.reach_point()
                if self.outage:
                    await self.wait_at(self.outage.at_point)
                    await self.outage.has_begun.wait()
                await self.run_event()
                await self.wait_for_tasks()
            for cell in self.cells:
                if self.result(cell) not in cell.allowed:
                    self.timelines[cell] = await self.cluster.survivor.call("GET", f"/api/tasks/{self.ids[cell]}/events")
        except Exception as error:  # noqa: BLE001  It fails the cells of this trial, and no others.
            self.error = error
        finally:
            # Programs that a node runs outlive the trial otherwise.
            self.open_gate()
            for barrier in (self.outage.polling, self.outage.at_point) if self.outage else ():
                barrier.arrive(self)

    async def wait_at(self, barrier):
        barrier.arrive(self)
        await barrier.is_complete.wait()

    def path(self, cell):
        return self.directory / f"{cell.kind}-{cell.delivery}"

    def count(self, cell, suffix):
        try:
            return os.path.getsize(f"{self.path(cell)}.{suffix}")
        except FileNotFoundError:
            return 0

    def result(self, cell):
        return self.outcomes[cell], self.count(cell, "started")

    def have_all(self, suffix):
        return all(self.count(cell, suffix) for cell in self.cells)

    def open_gate(self):
        (self.directory / "gate").touch()

    async def submit(self):
        """One batch at one node, so that a waiting worker receives all its tasks in one response.

        The delay lets the batch commit first. Before that, only the at-least-once tasks could be leased.
        """
        tasks = [
            self.submission(cell.kind, self.path(cell))
            | {"queue": self.queue, "delivery": cell.delivery, "delay": 0 if self.point is Point.POLLING else COMMIT_SECONDS}
            | {"max_retries": self.scenario.retries if cell.delivery == "at_least_once" else 3}
            | ({"timeout": TASK_TIMEOUT_SECONDS} if self.event is Event.TIMEOUT else {})
            for cell in self.cells
        ]
        if self.outage and self.point is Point.POLLING:
            # A submission may have to be repeated while a node is leaving.
            keyed = [task | {"idempotency_key": f"{self.queue}-{index}"} for index, task in enumerate(tasks)]
            results = [await self.cluster.survivor.call("POST", "/api/tasks", task) for task in keyed]
        else:
            # If the frozen node owned the tasks, their failover would give the leases additional time.
            owner = self.cluster.survivor if self.event is Event.NODE_FREEZES else self.cluster.owner
            results = (await owner.call("POST", "/api/tasks/batch", tasks))["results"]
        assert all("id" in result for result in results), results
        self.ids = {cell: result["id"] for cell, result in zip(self.cells, results)}

    async def cancel_tasks(self):
        for id in self.ids.values():
            try:
                await self.cluster.survivor.cancel(id)
            except apus.Refused as error:
                assert error.status == 409 and self.point is Point.OUTCOME_IN_TRANSIT, error

    async def wait_for_tasks(self):
        """Records the outcome of each task, or its status if it does not finish."""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + DEADLINE_SECONDS
        for cell, id in self.ids.items():
            task = await self.cluster.survivor.call("GET", f"/api/tasks/{id}")
            while task["status"] not in FINAL_STATUSES and loop.time() < deadline:
                task = await self.cluster.survivor.call("GET", f"/api/tasks/{id}?wait=5")
            self.outcomes[cell] = task["error"]["type"] if task["status"] == "failed" else task["status"]

    @property
    def node_event(self):
        """What the scenario does to node `a`, or None."""
        if self.program.is_in_node:
            return self.event if self.event in SIGNALS else None
        return {Event.NODE_DIES: Event.SIGKILL, Event.NODE_DRAINS: Event.SIGTERM, Event.NODE_FREEZES: Event.NODE_FREEZES}.get(self.event)
