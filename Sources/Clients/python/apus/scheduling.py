"""Turns the `schedule` option of a task function into named schedules for `PUT /api/apps/NAME`."""

from __future__ import annotations

import hashlib
import json
import re
import typing

from apus.codec import current_codec
from apus.definition import Definition
from apus.limits import MAX_NAME_BYTES
from apus.options import TYPE_DEFAULT_OPTIONS, options_to_json

_DIGEST_LENGTH = 8
#: The options of `cron` and `every` that belong to the schedule's task.
_TASK_KEYS = ("fairness_key", "ordering_key", "unique")


def resource_name(text: str) -> str:
    """A valid name for an app or a schedule. Those allow fewer characters than Python names do."""
    return re.sub(r"[^a-z0-9._-]", "-", text.lower()).strip("._-")


def named_schedules(definition: Definition) -> list[tuple[str, dict[str, typing.Any]]]:
    """The name and the request body of each schedule of a function."""
    # Computed options are evaluated for each submission, which a schedule does not make.
    options = options_to_json({name: value for name, value in definition.options.items() if name not in TYPE_DEFAULT_OPTIONS and not callable(value)})
    schedules = []
    for schedule in definition.schedules:
        payload = definition.schedule_payload(schedule)
        name = schedule.get("name") or _default_name(definition, schedule, payload)
        if "args" in schedule or "kwargs" in schedule:
            payload = current_codec().write(definition.name, payload, "payload")
        fields = {field: value for field, value in schedule.items() if field not in ("name", "args", "kwargs")}
        task = {"task_type": definition.name, "payload": payload} | options | {key: fields.pop(key) for key in _TASK_KEYS if key in fields}
        if isinstance(unique := task.get("unique"), dict) and callable(unique.get("key")):
            raise TypeError(f'{definition.name}: a schedule cannot compute the key of `unique`; set it there: apus.every(60, unique="KEY")')
        schedules.append((name, fields | {"task": task}))
    return schedules


def _default_name(definition: Definition, schedule: dict[str, typing.Any], payload: typing.Any) -> str:
    """One of several schedules is identified by its timing and arguments, so that reordering the list changes nothing in the cluster."""
    name = resource_name(definition.name)
    if len(definition.schedules) == 1:
        return name
    identity = [definition.name, schedule.get("cron"), schedule.get("time_zone"), schedule.get("interval"), payload]
    digest = hashlib.sha256(json.dumps(identity, sort_keys=True).encode()).hexdigest()[:_DIGEST_LENGTH]
    return f"{name[: MAX_NAME_BYTES - _DIGEST_LENGTH - 1]}-{digest}".lstrip("-")
