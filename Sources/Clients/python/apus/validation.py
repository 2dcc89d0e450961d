"""Validates a declaration without a node, by sending its parts to the in-memory implementation of the HTTP API."""

from __future__ import annotations

import collections.abc
import json
import time
import typing
import urllib.parse
import zoneinfo

from apus.declare import Declaration
from apus.encoding import to_json
from apus.errors import NotJSON
from apus.limits import MAX_NAME_BYTES
from apus.testing.problems import NotInMemory
from apus.testing.routes import Routes
from apus.testing.waiting import WaitingLedger


def find_problems(declaration: Declaration) -> collections.abc.Iterator[str]:
    """Yields a message for each name or option that a node would reject."""
    routes = Routes(WaitingLedger(int(time.time() * 1000), lambda: declaration["types"]), lambda _: None)

    def send(subject: str, method: str, path: str, body: dict[str, typing.Any]) -> list[str]:
        try:
            status, response = routes.respond(method, path, to_json(body), {})
        except NotJSON as error:
            return [f"{subject}: {error}"]
        except NotInMemory as error:
            return [f"{subject}: {error._what} is not known to this version of the library"]
        problem = json.loads(response) if status >= 400 else {}
        errors = [f"{error['pointer'].lstrip('/')}: {error['detail']}" for error in problem.get("errors", [])]
        return [f"{subject}: {error}" for error in errors or [problem["detail"]]] if problem else []

    # Types go first: their defaults are validated by submitting a task, which a queue limit could reject.
    for name, defaults in declaration["types"].items():
        if len(name.encode()) > MAX_NAME_BYTES or name.startswith("apus."):
            yield f'type {name}: its name must have at most {MAX_NAME_BYTES} bytes, and must not start with "apus.": set task_type='
        else:
            yield from send(f"type {name}", "POST", "/api/tasks", {"task_type": name} | defaults)
    for name, settings in declaration["queues"].items():
        # The in-memory cluster does not implement `max_bytes`, and rejects an empty change.
        max_bytes = settings.get("max_bytes", 0)
        if type(max_bytes) is not int or max_bytes < 0:
            yield f"queue {name}: max_bytes: must be a whole number of bytes, got {max_bytes!r}"
        body = {"paused": False} | {setting: value for setting, value in settings.items() if setting != "max_bytes"}
        yield from send(f"queue {name}", "PATCH", f"/api/queues/{urllib.parse.quote(name, safe='')}", body)
    for name, schedule in declaration["schedules"].items():
        subject = f"schedule {name} of {schedule['task']['task_type']}"
        if not name:
            yield f"{subject}: no name can be derived from the task type: set name="
            continue
        if isinstance(zone := schedule.get("time_zone"), str) and not _zone_exists(zone):
            # On a machine without a time zone database, as in some container images, only a node can validate the name.
            if zoneinfo.available_timezones():
                yield f"{subject}: time_zone: unknown time zone {zone!r}; use a name such as Europe/Zurich"
            schedule = schedule | {"time_zone": "UTC"}  # noqa: PLW2901
        yield from send(subject, "PUT", f"/api/schedules/{urllib.parse.quote(name, safe='')}", schedule)


def _zone_exists(name: str) -> bool:
    try:
        zoneinfo.ZoneInfo(name)
    except (zoneinfo.ZoneInfoNotFoundError, OSError, ValueError):
        return False
    return True
