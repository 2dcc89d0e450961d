"""A load balancer between one worker and its cluster, which observes the worker's messages and can hold them back."""

import asyncio
import collections
import contextlib
import dataclasses
import datetime
import itertools
import json

from .scenarios import Point
from .servers import Server, read_message, write_message

SHORT_WAIT_SECONDS = 0.1


@dataclasses.dataclass(eq=False)
class Exchange:
    #: The body, if it is a lease request.
    poll: dict
    #: The leases whose outcomes it reports.
    reported: set


class Proxy(Server):
    """Each connection of the worker has its own connection to the node, so the node notices when the worker closes one.

    It sets the queue and the lease duration of every lease request. Trials can then share task types, and no worker needs options.
    """

    def __init__(self, cluster, queue, lease_seconds):
        self.cluster = cluster
        self.overrides = {"queues": [queue], "lease_seconds": lease_seconds}
        #: The point at which messages are held back.
        self.holds = None
        #: Whether a held lease is delivered as soon as its worker requests no more tasks.
        self.delivers_to_stopping_workers = False
        self.held_count = 0
        #: All messages, for diagnosing a cell that fails.
        self.log = []
        self.open_polls = set()
        #: The task and the worker name of each lease.
        self.granted = {}
        self.listed = set()
        self._reported = set()
        self._stopping_workers = set()
        self._changed = asyncio.Event()

    def deliver(self):
        self.holds = None
        self._notify()

    def granted_tasks(self, leases=None):
        return {task for lease, (task, _) in self.granted.items() if leases is None or lease in leases}

    async def serve(self, reader, writer):
        node_reader, node_writer = await asyncio.open_connection("127.0.0.1", self.cluster.contact_port)
        exchanges = collections.deque()
        directions = [
            asyncio.create_task(self._forward_requests(reader, node_writer, exchanges)),
            asyncio.create_task(self._forward_responses(node_reader, writer, exchanges)),
        ]
        with contextlib.closing(node_writer):
            try:
                done, _ = await asyncio.wait(directions, return_when=asyncio.FIRST_COMPLETED)
                done.pop().result()
            finally:
                self.open_polls.difference_update(exchanges)
                for direction in directions:
                    direction.cancel()
                await asyncio.gather(*directions, return_exceptions=True)

    async def _forward_requests(self, reader, writer, exchanges):
        for number in itertools.count():
            head, body = await read_message(reader)
            path, poll, outcomes = head.split()[1], {}, []
            if path == b"/api/leases":
                poll = json.loads(body) | self.overrides
                # A worker with only one process ready must ask again, so that one response can have the tasks of both delivery modes.
                # On Linux, `URLSession` occupies a core while the first request of a connection is waiting.
                if poll["max"] == 1 and not poll.get("holding") or number == 0:
                    poll["wait"] = min(poll["wait"], SHORT_WAIT_SECONDS)
                outcomes, body = poll.get("outcomes", []), json.dumps(poll).encode()
            elif path == b"/api/leases/outcomes":
                outcomes = json.loads(body)
            if outcomes:
                await self._hold(Point.UNREPORTED)
            exchanges.append(Exchange(poll, {outcome["lease"] for outcome in outcomes}))
            self._record_request(exchanges[-1])
            self._forward(writer, head, body)

    def _forward(self, writer, head, body):
        self.log.append(f"{datetime.datetime.now(datetime.timezone.utc):%T.%f} {head.splitlines()[0].decode()} {body.decode()}\n")
        write_message(writer, head, body)

    def _record_request(self, exchange):
        self._reported |= exchange.reported
        if exchange.poll:
            self.open_polls.add(exchange)
            self.listed.update(exchange.poll.get("holding", ()))
            if exchange.poll["max"] == 0:
                self._stopping_workers.add(exchange.poll["worker"])
                self._notify()

    async def _forward_responses(self, reader, writer, exchanges):
        while True:
            head, body = await read_message(reader)
            if not exchanges:
                return
            exchange, status = exchanges.popleft(), int(head.split()[1])
            self.open_polls.discard(exchange)
            if exchange.poll and status == 200 and (leases := json.loads(body)["leases"]):
                worker = exchange.poll["worker"]
                self.granted |= {each["lease"]: (each["task"]["id"], worker) for each in leases}
                await self._hold(Point.LEASE_IN_TRANSIT, worker)
            if exchange.reported and self._has_reported_all(exchange):
                await self._hold(Point.OUTCOME_IN_TRANSIT)
            self._forward(writer, head, body)
            if status == 503:
                # The worker's next connection goes to another node.
                return

    def _has_reported_all(self, exchange):
        """A worker reports one batch at a time, so holding an earlier acknowledgment would keep its other outcomes from the node."""
        workers = {self.granted[lease][1] for lease in exchange.reported}
        return all(lease in self._reported for lease, (_, worker) in self.granted.items() if worker in workers)

    async def _hold(self, point, worker=None):
        self.held_count += self.holds is point
        while self.holds is point and not (self.delivers_to_stopping_workers and worker in self._stopping_workers):
            await self._changed.wait()

    def _notify(self):
        self._changed.set()
        self._changed = asyncio.Event()
