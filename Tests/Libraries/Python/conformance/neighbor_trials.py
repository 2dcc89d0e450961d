"""Trials in which one task must not suffer for another task of the same polling worker."""

import asyncio
import os
import typing

from .cluster import eventually
from .kinds import Cell
from .polling_trial import PollingTrial
from .scenarios import Event
from .trial import TASK_TIMEOUT_SECONDS

#: Longer than a task takes to kill its process.
HEALTHY_SECONDS = 1
#: Longer than the 2 s for which a node waits for a worker that does not list the lease, and shorter than the 5 s until a process is killed.
CLEANUP_SECONDS = 3


class NeighborTrial(PollingTrial):
    def task(self, kind: str, name: str, behavior: dict[str, typing.Any], **options: typing.Any) -> dict[str, typing.Any]:
        payload = {"path": f"{self.directory / name}"} | behavior
        return {"task_type": kind, "payload": payload, "queue": self.queue, "max_retries": 0} | options

    def task_of(self, cell: Cell, behavior: dict[str, typing.Any], **options: typing.Any) -> dict[str, typing.Any]:
        return self.task(cell.kind, self.path(cell).name, behavior, delivery=cell.delivery, **options)

    async def submit_batch(self, tasks: list[dict[str, typing.Any]]) -> list[str]:
        return [result["id"] for result in (await self.cluster.owner.call("POST", "/api/tasks/batch", tasks))["results"]]


class CrashTrial(NeighborTrial):
    async def reach_point(self) -> None:
        kills_worker = self.event is Event.NEIGHBOR_KILLS_WORKER
        kinds = ["plain"] if kills_worker else {cell.kind for cell in self.cells}
        killers = [self.task(kind, "killer", {"kills": "worker" if kills_worker else "process"}) for kind in kinds]
        ids = await self.submit_batch(killers + [self.task_of(cell, {"seconds": HEALTHY_SECONDS}) for cell in self.cells])
        self.ids = dict(zip(self.cells, ids[len(killers) :]))

    async def run_event(self) -> None:
        finished = asyncio.create_task(self.wait_for_tasks())
        while not (await asyncio.wait([finished], timeout=0.1))[0]:
            if self.process.poll() is not None:
                assert self.event is Event.NEIGHBOR_KILLS_WORKER, "the worker has exited"
                self.process = self._spawn_worker()
        finished.result()
        assert (self.directory / "killer.started").exists()


class CleanupTrial(NeighborTrial):
    async def reach_point(self) -> None:
        keys = {cell: f"{self.queue}-{self.path(cell).name}" for cell in self.cells}
        first = [self.task_of(cell, {"cleanup": CLEANUP_SECONDS}, ordering_key=key, timeout=TASK_TIMEOUT_SECONDS) for cell, key in keys.items()]
        self.ids = dict(zip(self.cells, await self.submit_batch(first)))
        following = [self.task(cell.kind, f"{self.path(cell).name}.next", {"seconds": 0}, ordering_key=key) for cell, key in keys.items()]
        await self.submit_batch(following)
        await eventually(lambda: self.have_all("started"), "the functions start")

    async def run_event(self) -> None:
        # The worker itself may have no slot for the next tasks until the functions have ended.
        self.start_successor()
        await eventually(lambda: self.have_all("ended") and self.have_all("next.started"), "the functions end, and the next tasks start")

    def result(self, cell: Cell) -> tuple[str, int]:
        outcome, starts = super().result(cell)
        ended, next_started = (os.stat(f"{self.path(cell)}.{suffix}").st_mtime_ns for suffix in ("ended", "next.started"))
        return outcome if ended <= next_started else "overlapped", starts
