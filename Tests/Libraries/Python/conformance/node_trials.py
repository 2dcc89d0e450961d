"""Trials of the workers inside a node: its slots, and its calls to endpoints."""

import asyncio

from .cluster import eventually
from .endpoint import Endpoint
from .scenarios import Event, Point
from .trial import DISCONNECT_SECONDS, Trial

#: Longer than the lease that a node holds for an endpoint.
ENDPOINT_LEASE_SECONDS = 35


class SlotTrial(Trial):
    async def start_worker(self, stack):
        pass

    def submission(self, kind, path):
        return {"task_type": "exec", "payload": {"program": "gated", "arguments": [f"{path}"]}}

    async def reach_point(self):
        await self.submit()
        await eventually(lambda: self.have_all("started"), "the tasks start")

    async def run_event(self):
        if self.event is Event.CANCELLATION:
            return await self.cancel_tasks()
        if self.event is Event.TIMEOUT:
            return
        if self.event is not Event.SIGTERM:
            await self.outage.has_exited.wait()
        if self.point is Point.POLLING:
            await self.submit()
        elif self.event is Event.SIGTERM:
            await asyncio.sleep(DISCONNECT_SECONDS)
        self.open_gate()


class EndpointTrial(SlotTrial):
    endpoint = None

    async def start_worker(self, stack):
        self.endpoint = Endpoint(accepts=self.point is Point.ACCEPTED)
        await self.endpoint.start()
        stack.push_async_callback(self.endpoint.close)
        await self.cluster.owner.call("PATCH", f"/api/task-types/{self.queue}", {"endpoint": self.endpoint.url})

    def submission(self, kind, path):
        return {"task_type": self.queue, "payload": {"path": f"{path}"}}

    def open_gate(self):
        if self.endpoint:
            self.endpoint.gate.set()

    async def reach_point(self):
        await super().reach_point()
        if self.point is Point.ACCEPTED:
            await eventually(lambda: len(self.endpoint.accepted_leases) == len(self.cells), "the node reads the responses")

    async def run_event(self):
        if self.event is Event.LOST_RESPONSE:
            await self.endpoint.break_connections()
            return self.open_gate()
        if self.point is not Point.ACCEPTED or not self.outage:
            return await super().run_event()
        await self.outage.has_exited.wait()
        if self.event is Event.SIGTERM:
            await asyncio.sleep(ENDPOINT_LEASE_SECONDS)
        self.open_gate()
        for lease in self.endpoint.accepted_leases:
            await self.cluster.survivor.call("POST", f"/api/leases/{lease}/complete", {"result": None})
