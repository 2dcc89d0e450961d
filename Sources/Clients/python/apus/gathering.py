"""Tasks whose payloads have gathered under a unique key."""

from __future__ import annotations

import collections
import collections.abc
import typing

from apus.context import Context
from apus.definition import permanent_failure
from apus.errors import Failure, Refused
from apus.limits import DEFAULTS_MEMBER, KEY_CONFLICT

#: What an item by itself keeps of the task that it was in.
_INHERITED_FIELDS = ("queue", "priority", "max_retries", "retry", "timeout", "delivery", "result_ttl", "metadata", "fairness_key")


def join_payloads(name: str, payloads: list[typing.Any]) -> dict[str, typing.Any]:
    """The arguments of one call with the lists of all submissions."""
    items: list[typing.Any] = []
    for payload in payloads:
        given = payload.get(DEFAULTS_MEMBER, {}) | payload if isinstance(payload, dict) else {}
        if not isinstance(given.get(name), list):
            raise permanent_failure(f"each payload that has gathered must be an object with the list {name!r}, got {payload!a:.80}")
        items += given[name]
    return {name: items}


def resubmit_items(context: Context, items: list[typing.Any]) -> None:
    if "batch" not in context._known:
        if not context.id:
            raise Failure(f"{len(items)} items are to run again, and this is no single task", type="item_failed")
        raise TypeError("again is for a function whose payload, or only parameter, is a list")
    name, plain, given = context._known["batch"]
    places = _item_positions(items, given)
    if not places:
        return
    client = context._client
    if len(given) == 1 or not client:
        raise Failure("the function could not handle its item", type="item_failed")
    task = client.task(context.id)
    options = {field: task[field] for field in _INHERITED_FIELDS if task[field] is not None}
    for place in places:
        try:
            # Under this key a repeated attempt submits nothing twice.
            client.submit(
                context.task_type, {name: [plain[place]]} if name else [plain[place]], idempotency_key=f"again/{context.id}/{place}", **options)
        except Refused as error:
            # An earlier attempt has submitted it in other bytes: by another trace or encoding.
            if not f"{error.problem.get('type')}".endswith(KEY_CONFLICT):
                raise


def _item_positions(items: list[typing.Any], given: list[typing.Any]) -> list[int]:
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
