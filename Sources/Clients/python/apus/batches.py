"""Submits many calls in batches."""

from __future__ import annotations

import collections
import collections.abc
import time

from apus.aliases import R
from apus.definition import Call
from apus.errors import Refused, Unavailable
from apus.limits import MAX_BATCH_BYTES
from apus.operations import Operations
from apus.tasks import TaskHandle, batch_handles
from apus.tracing import submission_headers
from apus.transport.nodes import TimeBudget, backoff_delays
from apus.transport.timeouts import shortest_submit_timeout

#: Nodes accept ten times as many, but smaller batches report a rejected call sooner.
_BATCH_TASKS = 1000


async def submit_in_batches(client: Operations, calls: collections.abc.Iterable[Call[R]], timeout: float | None) -> list[TaskHandle[R]]:
    total = TimeBudget(timeout) if timeout else None
    handles: list[TaskHandle[R]] = []
    batch: list[Call[R]] = []
    size = 0
    if not isinstance(calls, collections.abc.Iterable):
        raise TypeError(f"submit_many takes a list of objects that describe task calls, such as [add.call(1), add.call(2)], got {calls!r:.80}")
    for call in calls:
        if not isinstance(call, Call):
            raise TypeError(f"submit_many takes objects that describe task calls, such as add.call(1), got {call!r:.80}")
        size += call.size
        if len(batch) == _BATCH_TASKS or batch and size > MAX_BATCH_BYTES:
            handles += await _submit_batch(client, batch, total)
            batch, size = [], call.size
        batch.append(call)
    return handles + await _submit_batch(client, batch, total)


async def _submit_batch(client: Operations, calls: list[Call[R]], total: TimeBudget | None) -> list[TaskHandle[R]]:
    """Raises `Refused` for the first rejected call, and `Unavailable` if the cluster has not accepted all calls in time."""
    budget = total or TimeBudget(shortest_submit_timeout(*(call.submit_timeout for call in calls)) or client.timeout)
    ids: dict[int, str] = {}
    pending = dict(enumerate(client._with_idempotency_keys([call.body for call in calls], budget.seconds)))
    is_idempotent = all(body["idempotency_key"] is not None for body in pending.values())
    pauses = backoff_delays(time.monotonic() + budget.remaining())
    while pending:
        with submission_headers(call.definition.name for call in calls) as headers:
            response = await client._post_tasks(
                "/api/tasks/batch",
                list(pending.values()),
                timeout=budget.remaining(),
                is_idempotent=is_idempotent,
                headers=headers,
                required={"results": list},
            )
        problem = None
        for index, result in zip(list(pending), response["results"]):
            if "id" in result:
                ids[index] = result["id"]
                del pending[index]
                continue
            problem = result["error"]
            # After a failover, the cluster may still be processing the first request with this key.
            if problem["status"] < 500 and problem["status"] != 429 and not f"{problem.get('type')}".endswith("#key-pending"):
                raise Refused(problem["status"], problem | {"detail": f"{calls[index]!r:.80}: {problem.get('detail')}"})
        if pending:
            if (pause := next(pauses, None)) is None:
                raise Unavailable(problem.get("detail") if problem else "the response to a batch has too few results")
            await client._sleep(pause)
    return batch_handles([ids[index] for index in range(len(calls))], calls)
