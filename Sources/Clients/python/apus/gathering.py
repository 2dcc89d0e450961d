"""Tasks whose payloads have gathered under a unique key."""

from __future__ import annotations

import collections
import typing

import apus

#: What an item by itself keeps of the task that it was in.
_KEPT = ("queue", "priority", "max_retries", "retry", "timeout", "delivery", "result_ttl", "metadata", "fairness_key")


def joined(name: str, payloads: list[typing.Any]) -> dict[str, typing.Any]:
    """The arguments of one call with the lists of all submissions."""
    items: list[typing.Any] = []
    for payload in payloads:
        given = payload.get(apus._DEFAULTS, {}) | payload if isinstance(payload, dict) else {}
        if not isinstance(given.get(name), list):
            raise apus._invalid(f"each payload that has gathered must be an object with the list {name!r}, got {payload!a:.80}")
        items += given[name]
    return {name: items}


def again(context: apus.Context, items: list[typing.Any]) -> None:
    if "batch" not in context._known:
        if not context.id:
            raise apus.Failure(f"{len(items)} items are to run again, and this is no single task", type="item_failed")
        raise TypeError("again is for a function whose payload, or only parameter, is a list")
    name, plain, given = context._known["batch"]
    places = _places(items, given)
    if not places:
        return
    client = context._client
    if len(given) == 1 or not client:
        raise apus.Failure("the function could not handle its item", type="item_failed")
    task = client.task(context.id)
    options = {field: task[field] for field in _KEPT if task[field] is not None}
    for place in places:
        try:
            # Under this key a repeated attempt submits nothing twice.
            client.submit(
                context.task_type, {name: [plain[place]]} if name else [plain[place]], idempotency_key=f"again/{context.id}/{place}", **options)
        except apus.Refused as error:
            # An earlier attempt has submitted it in other bytes: by another trace or encoding.
            if not f"{error.problem.get('type')}".endswith(apus._KEY_CONFLICT):
                raise


def _places(items: list[typing.Any], given: list[typing.Any]) -> list[int]:
    """Where the items stand in the list. Python has one object for equal small values, which may stand at several places."""
    free: dict[int, collections.deque[int]] = collections.defaultdict(collections.deque)
    for place, item in enumerate(given):
        free[id(item)].append(place)
    places = []
    for item in items:
        left = free.get(id(item)) or next((free[id(other)] for other in given if free[id(other)] and other == item), None)
        if not left:
            raise ValueError("again takes items of the list that the function got, each as often as it is there")
        places.append(left.popleft())
    return places
