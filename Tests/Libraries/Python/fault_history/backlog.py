"""Tasks that wait until an episode completes them, which shows that the cluster makes progress during a fault."""

import itertools
import time
import typing

from harness import until

from .client import Client
from .cluster import RECOVERY_SECONDS
from .history import Operation
from .workload import Workload, make_payload


class Backlog:
    """Its tasks have a type of their own, which the workload's workers do not request."""

    def __init__(self, workload: Workload) -> None:
        self.workload = workload
        self.task_type = f"backlog-{next(workload.numbers)}"
        #: The payload of each acknowledged task that has not completed.
        self.payloads: dict[str, dict[str, typing.Any]] = {}

    def offer(self, node: str, count: int, payload_bytes: int = 0, **fields: object) -> list[Operation]:
        """Submits one batch, which the cluster may reject."""
        payloads = [make_payload(next(self.workload.numbers), payload_bytes) for _ in range(count)]
        operations = self.workload.clients[node].submit_batch(self.task_type, [{"payload": payload, **fields} for payload in payloads])
        self.payloads |= {operation.subject: payload for operation, payload in zip(operations, payloads) if operation.is_acknowledged}
        return operations

    def add(self, node: str, count: int, payload_bytes: int = 0) -> None:
        total = len(self.payloads) + count

        def offer_the_rest() -> bool:
            self.offer(node, total - len(self.payloads), payload_bytes)
            return len(self.payloads) == total

        until(offer_the_rest, f"{node} accepts {count} tasks", RECOVERY_SECONDS)

    def complete(self, nodes: list[str]) -> None:
        """Completes every task through these nodes."""
        clients = itertools.cycle(self.workload.clients[node] for node in nodes)
        describe = lambda: f"workers at {', '.join(nodes)} complete {len(self.payloads)} more tasks, such as {next(iter(self.payloads))}"
        unconfirmed: dict[str, str] = {}

        def is_done() -> bool:
            self._work(next(clients), unconfirmed)
            return not self.payloads

        until(is_done, describe, RECOVERY_SECONDS)
        self.workload.history.note(f"all tasks of {self.task_type} have completed")

    def _work(self, client: Client, unconfirmed: dict[str, str]) -> None:
        """`unconfirmed` maps leases to tasks. Each poll has its own worker name, so that a late poll releases no leases."""
        _, leases = client.poll(f"backlog-worker-{next(self.workload.numbers)}", [], self.task_type, 200)
        unconfirmed |= {lease["lease"]: lease["task"]["id"] for lease in leases}
        for lease, status in client.complete_batch(dict(itertools.islice(unconfirmed.items(), 500))).items():
            task = unconfirmed.pop(lease)
            if status in ("completed", None):
                self.payloads.pop(task, None)
        if not leases:
            time.sleep(0.2)
