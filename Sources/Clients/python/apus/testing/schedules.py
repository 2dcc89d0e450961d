"""Schedules of the in-memory cluster. They fire when the test moves the clock."""

from __future__ import annotations

import dataclasses
import re
import typing
import zoneinfo

from .cron import cron, interval
from .fields import DAY, HORIZON, NAME, NAME_BYTES, NAME_RULE, Reader, kind, rfc3339
from .graphs import read_submission
from .key_context import KeyContext
from .ledger import Ledger
from .problems import JSON, Problem, quoted
from .records import NODE, Raw, Spec
from .submissions import Defaults

_MEMBERS = ("cron", "interval", "time_zone", "jitter", "overlap", "catch_up", "paused", "task")
_PAYLOAD_BYTES = 8 << 10
_SHOWN, _KEPT = 5, 10
_ZONE = re.compile(r"[A-Za-z][A-Za-z0-9+_-]*(/[A-Za-z][A-Za-z0-9+_-]*)*")


@dataclasses.dataclass
class Schedule:
    name: str
    cron: str | None = None
    #: In milliseconds, like `jitter`.
    interval: int | None = None
    time_zone: str | None = None
    jitter: int = 0
    overlap: str = "skip"
    catch_up: str = "none"
    paused: bool = False
    task: Spec = dataclasses.field(default_factory=Spec)
    #: The fields that the task inherits from its queue.
    inherited: list[str] = dataclasses.field(default_factory=list)
    version: int = 1
    created_at: int = 0
    changed_at: int = 0
    recent: list[JSON] = dataclasses.field(default_factory=list)

    def after(self, time: int) -> int | None:
        if self.paused:
            return None
        if self.cron:
            return cron(self.cron, self.time_zone or "UTC").after(time)
        return interval(self.interval or 1000, self.changed_at)(time)

    def document(self, now: int) -> JSON:
        next: list[str] = []
        time: int | None = now
        while time is not None and len(next) < _SHOWN and (time := self.after(time)) is not None:
            next.append(rfc3339(time))
        spec = self.task
        task: JSON = {
            "task_type": spec.task_type,
            "payload": Raw(spec.payload),
            "priority": spec.priority,
            "queue": spec.queue,
            "max_retries": spec.max_retries,
            "retry": spec.retry.document,
            "timeout": spec.timeout / 1000,
            "expires_in": spec.expiry / 1000 if spec.expiry else None,
            "delivery": spec.delivery,
            "callback_url": None,
            "result_ttl": spec.result_ttl / 1000,
            "metadata": spec.metadata,
            "fairness_key": spec.fairness_key,
            "submitted_by": spec.submitted_by,
        }
        if unique := spec.unique:
            task["unique"] = {"key": unique.key, "on_repeat": "keep", "until": unique.until / 1000 if isinstance(unique.until, int) else unique.until}
        elif spec.ordering_key:
            task["ordering_key"] = spec.ordering_key
        return {
            "name": self.name,
            "cron": self.cron,
            "time_zone": self.time_zone,
            "interval": self.interval / 1000 if self.interval else None,
            "jitter": self.jitter / 1000,
            "overlap": self.overlap,
            "catch_up": self.catch_up,
            "paused": self.paused,
            "task": task | dict.fromkeys(self.inherited),
            "version": self.version,
            "created_at": rfc3339(self.created_at),
            "changed_at": rfc3339(self.changed_at),
            "next": next,
            "home": NODE,
            "recent": self.recent[::-1],
            "missed": [],
            "problem": None,
        }


class Schedules:
    def __init__(self, ledger: Ledger, defaults: Defaults) -> None:
        self.ledger = ledger
        self.defaults = defaults
        self.all: dict[str, Schedule] = {}

    def put(self, name: str, body: typing.Any) -> bool:
        """Creates or replaces a schedule, and returns whether it is new."""
        if not NAME.fullmatch(name):
            raise Problem.at("schedule", f"{NAME_RULE}, got {quoted(name)}")
        schedule = self._read(name, body)
        self.ledger.check_types(schedule.task, "/task")
        known = self.all.get(name)
        schedule.created_at, schedule.changed_at = known.created_at if known else self.ledger.now, self.ledger.now
        schedule.version = known.version + 1 if known else 1
        self.all[name] = schedule
        return not known

    def _read(self, name: str, body: typing.Any) -> Schedule:
        reader, schedule = Reader(), Schedule(name)
        given: JSON = {}
        if isinstance(body, dict):
            for member, value, place in reader.members(body, _MEMBERS):
                given[member] = self._value(member, value, place, reader, schedule)
                if given[member] is not None:
                    setattr(schedule, member, given[member])
            self._check_together(given, reader)
        else:
            reader.report("", f'must be an object with "task" and either "cron" or "interval", got {kind(body)}')
        if reader.errors:
            raise Problem.of(reader.errors, "schedule")
        if schedule.cron:
            schedule.time_zone = schedule.time_zone or "UTC"
            try:
                cron(schedule.cron, schedule.time_zone)
            except zoneinfo.ZoneInfoNotFoundError:
                raise Problem.at(
                    "/time_zone",
                    (
                        f"unknown time zone {schedule.time_zone}; use a name such as Europe/Zurich that is installed in /usr/share/zoneinfo on this "
                        "node"
                    ),
                ) from None
        return schedule

    def _value(self, member: str, value: typing.Any, place: str, reader: Reader, schedule: Schedule) -> typing.Any:
        match member:
            case "cron":
                text = reader.string(value, place, "a cron expression")
                try:
                    return text if text is None or cron(text, "UTC") else None
                except ValueError as error:
                    return reader.report(place, str(error))
            case "interval":
                rest = reader.seconds(value, place, HORIZON)
                return reader.report(place, "must be at least 1 second") if rest is not None and rest < 1000 else rest
            case "time_zone":
                zone = reader.string(value, place, "a time zone name")
                if zone is None or _ZONE.fullmatch(zone) and len(zone) <= NAME_BYTES:
                    return zone
                return reader.report(place, f'must be a time zone name such as "Europe/Zurich" or "UTC", got {quoted(zone)}')
            case "jitter":
                return reader.seconds(value, place, DAY)
            case "overlap":
                return reader.word(value, place, ["skip", "queue", "replace"])
            case "catch_up":
                return reader.word(value, place, ["none", "one", "all"])
            case "paused":
                return reader.boolean(value, place)
        return self._task(value, place, reader, schedule)

    def _task(self, value: typing.Any, place: str, reader: Reader, schedule: Schedule) -> Spec | None:
        submission = read_submission(
            value, self.ledger.now, lambda kind, name: self.defaults(kind, name) if kind == "types" else {}, KeyContext("schedule")
        )
        for error in submission.reader.errors:
            reader.report(place + error["pointer"], error["detail"])
        size = len(submission.spec.payload)
        if size > _PAYLOAD_BYTES:
            reader.report(f"{place}/payload", f"must be at most {_PAYLOAD_BYTES} bytes in a schedule, got {size}")
        if isinstance(value, dict):
            schedule.inherited = [name for name in ("max_retries", "retry", "timeout") if value.get(name) is None and submission.met.get(name) != ""]
        return None if submission.reader.errors else submission.spec

    @staticmethod
    def _check_together(given: JSON, reader: Reader) -> None:
        has_cron, has_interval = given.get("cron") is not None, given.get("interval") is not None
        if has_cron and has_interval:
            reader.report("/interval", 'cannot be combined with "cron"')
        elif not has_cron and not has_interval and not reader.is_wrong("/cron") and not reader.is_wrong("/interval"):
            reader.report("/cron", 'is required unless "interval" is set')
        if given.get("time_zone") is not None and has_interval and not has_cron:
            reader.report("/time_zone", 'applies only to "cron", not to "interval"')
        if given.get("task") is None and not reader.is_wrong("/task"):
            reader.report("/task", "is required")

    def next(self) -> int | None:
        """The time of the next firing of any schedule."""
        times = (schedule.after(self.ledger.now) for schedule in self.all.values())
        return min((time for time in times if time is not None), default=None)

    def fire(self) -> None:
        """Fires the schedules that are due now."""
        now = self.ledger.now
        for schedule in list(self.all.values()):
            if schedule.changed_at == now or schedule.after(now - 1) != now:
                continue
            spec = dataclasses.replace(schedule.task, schedule=schedule.name, scheduled_for=now)
            open = list(self.ledger.lanes[spec.initial_lane or ""])
            if open and schedule.overlap == "skip":
                outcome, id = "left_out", open[0]
            else:
                if schedule.overlap == "replace":
                    for earlier in open:
                        self.ledger.cancel(self.ledger.tasks[earlier])
                for name, value in self.defaults("queues", spec.queue).items():
                    if name in schedule.inherited:
                        setattr(spec, name, value)
                outcome, id = "fired", self.ledger.accept(spec).id
                self.ledger.settle(self.ledger.tasks[id])
            schedule.recent = [*schedule.recent, {"time": rfc3339(now), "outcome": outcome, "task_id": id}][-_KEPT:]
