"""Resubmits items of a task whose submissions were merged under a unique key with `on_repeat="append"`."""

from __future__ import annotations

import collections
import collections.abc
import typing

from apus.attempt_client import AttemptClient
from apus.errors import Failure, Refused
from apus.key_templates import literal_key
from apus.limits import KEY_CONFLICT

#: The name of the list parameter, or None for a raw payload; the items as JSON; and the items as the function received them.
ReceivedBatch = tuple[str | None, list[typing.Any], list[typing.Any]]
#: The fields that a resubmitted item inherits from the merged task.
_INHERITED_FIELDS = ("queue", "priority", "max_retries", "retry", "timeout", "delivery", "result_ttl", "metadata", "fairness_key")


def resubmit_items(client: AttemptClient | None, task_id: str, task_type: str, batch: ReceivedBatch | None, items: list[typing.Any]) -> None:
    """Implements `Context.again`: submits each item as a task of its own."""
    if not batch:
        if not task_id:
            raise Failure(f"{len(items)} items cannot be resubmitted, because the function is not running as a single task", type="item_failed")
        raise TypeError("again() requires a function whose payload, or only parameter, is a list")
    parameter, serialized, received = batch
    positions = _item_positions(items, received)
    if not positions:
        return
    if len(received) == 1 or not client:
        raise Failure("the attempt failed because the function called again() to retry the task's item", type="item_failed")
    task = client.task(task_id)
    options = {
        field: literal_key(field, task[field]) if field == "fairness_key" else task[field] for field in _INHERITED_FIELDS if task[field] is not None
    }
    for position in positions:
        payload = {parameter: [serialized[position]]} if parameter else [serialized[position]]
        try:
            # The key keeps a retried attempt from submitting the item twice.
            client.submit(task_type, payload, idempotency_key=f"again/{task_id}/{position}", **options)
        except Refused as error:
            # A conflict means that an earlier attempt submitted the item, with another trace context or encoding.
            if not f"{error.problem.get('type')}".endswith(KEY_CONFLICT):
                raise


def _item_positions(items: list[typing.Any], received: list[typing.Any]) -> list[int]:
    """The index of each item in the received list. One object can be at several indexes, because Python interns small values."""
    unused: dict[int, collections.deque[int]] = collections.defaultdict(collections.deque)
    for position, item in enumerate(received):
        unused[id(item)].append(position)
    positions = []
    for item in items:
        candidates = unused.get(id(item)) or next((unused[id(other)] for other in received if unused[id(other)] and other == item), None)
        if not candidates:
            raise ValueError("again() accepts only items from the list that the function received, and at most as many times as they occur in it")
        positions.append(candidates.popleft())
    return positions
