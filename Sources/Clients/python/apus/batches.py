"""Many submissions at once."""

from __future__ import annotations

import collections
import collections.abc
import time
import typing

from apus.aliases import R
from apus.definition import Call
from apus.errors import Refused, Unavailable
from apus.limits import MAX_BATCH_BYTES
from apus.tasks import TaskHandle
from apus.tracing import submission_headers
from apus.transport.nodes import backoff_delays

if typing.TYPE_CHECKING:
    from apus.operations import Operations


#: Nodes take ten times as many, but a batch that is refused in part is told of sooner.
_BATCH_TASKS = 1000


async def submit_in_batches(client: Operations, calls: collections.abc.Iterable[Call[R]]) -> list[TaskHandle[R]]:
    handles: list[TaskHandle[R]] = []
    batch: list[Call[R]] = []
    size = 0
    if not isinstance(calls, collections.abc.Iterable):
        raise TypeError(f"submit_many takes a list of calls, such as [add.call(1), add.call(2)], got {calls!r:.80}")
    for call in calls:
        if not isinstance(call, Call):
            raise TypeError(f"submit_many takes calls, such as add.call(1), got {call!r:.80}")
        size += call.size
        if len(batch) == _BATCH_TASKS or batch and size > MAX_BATCH_BYTES:
            handles += await _submit_batch(client, batch)
            batch, size = [], call.size
        batch.append(call)
    return handles + await _submit_batch(client, batch)


async def _submit_batch(client: Operations, calls: list[Call[R]]) -> list[TaskHandle[R]]:
    """Raises `Refused` for the first one that is refused, and `Unavailable` if some find no room in time."""
    ids: dict[int, str] = {}
    left = {index: client._keyed(call.body) for index, call in enumerate(calls)}
    pauses = backoff_delays(time.monotonic() + client.timeout)
    while left:
        with submission_headers(call.definition.name for call in calls) as headers:
            answer = await client._request("POST", "/api/tasks/batch", list(left.values()), headers=headers, required={"results": list})
        problem = None
        for index, told in zip(list(left), answer["results"]):
            if "id" in told:
                ids[index] = told["id"]
                del left[index]
                continue
            problem = told["error"]
            if problem["status"] < 500 and problem["status"] != 429:
                raise Refused(problem["status"], problem | {"detail": f"{calls[index]!r:.80}: {problem.get('detail')}"})
        if problem:
            if (pause := next(pauses, None)) is None:
                raise Unavailable(problem.get("detail"))
            await client._sleep(pause)
    return [TaskHandle(ids[index], call.definition) for index, call in enumerate(calls)]
