"""Parses submitted tasks: all fields of `POST /api/tasks`."""

from __future__ import annotations

import collections.abc
import dataclasses
import json
import re
import typing
import uuid

from apus.key_templates import is_key_template

from .fields import DAY, HORIZON, KEY_BYTES, NAME_BYTES, RETRIES, Reader, kind, rfc3339
from .key_context import KeyContext
from .problems import JSON, NotInMemory, pointer, quoted, unknown_name, written
from .records import NESTED, PAYLOAD_BYTES, SIGNAL, WAIT, Spec
from .uniqueness import UniqueFields, rendered_key

_ALIASES = {"name": "task_type", "type": "task_type", "data": "payload"}
_FIELDS = (
    "task_type",
    "name",
    "type",
    "payload",
    "data",
    "priority",
    "queue",
    "max_retries",
    "retry",
    "timeout",
    "delay",
    "run_at",
    "expires_in",
    "expires_at",
    "delivery",
    "result_ttl",
    "metadata",
    "idempotency_window",
    "idempotency_key",
    "ordering_key",
    "fairness_key",
    "depends_on",
    "on_dependency_failure",
    "callback_url",
    "submitted_by",
    "unique",
)
#: Fields that a schedule's task cannot have, because each firing creates a separate task.
_OF_ONE_TASK = (
    "delay",
    "run_at",
    "expires_at",
    "idempotency_window",
    "idempotency_key",
    "depends_on",
    "on_dependency_failure",
)
_DEPENDENCIES = 100
_METADATA = (16, 64, 512)
_CONTROLS = re.compile(r"[\0-\x1f\x7f]")

NO_KEY = "requires idempotency_key or an Idempotency-Key header"

#: Takes `types` or `queues` and a name, and returns the defaults for fields that a task omits.
Defaults = collections.abc.Callable[[str, str], JSON]


def is_id(text: str) -> bool:
    try:
        return len(text) == 36 and bool(uuid.UUID(text))
    except ValueError:
        return False


def must_be_later(now: int) -> str:
    return f"must be in the future; the current time is {rfc3339(now)}"


#: Parses the workflow in the payload of a task, and returns its errors. It is a parameter because a workflow consists of submissions.
NestedReader = collections.abc.Callable[[Spec, int, Defaults, KeyContext], list[JSON]]


class Submission:
    """Parses one task into `spec`, and collects its validation errors in `reader.errors`."""

    def __init__(self, body: typing.Any, now: int, defaults: Defaults, read_nested: NestedReader, context: KeyContext) -> None:
        self.context, is_scheduled = context, context.source == "schedule"
        self.reader = Reader()
        self.spec = Spec()
        self.now = now
        #: The fields that are set, with the name under which each was given. The name is empty for a default.
        self.met: dict[str, str] = {}
        #: In Unix milliseconds.
        self.times: dict[str, int] = {}
        self.window: int | None = None
        self.unique: UniqueFields | None = None
        if not isinstance(body, dict):
            self.reader.report("", f'must be an object with "task_type", got {kind(body)}')
            return
        for name, value in body.items():
            self._read(name, value, is_scheduled)
        self._take(defaults("types", self.spec.task_type))
        self._take(defaults("queues", self.spec.queue))
        named = {name for name, value in body.items() if value is not None}
        self._check_together()
        if not context.is_in_subscription:
            self._render_keys()
        if self.unique or self.spec.ordering_key:
            self._apply_keys(named)
        # The fingerprint comes first, because the result of checking a nested workflow depends on the time.
        self.spec.fingerprint = self._fingerprint(body)
        self._check_own_type(named, defaults, read_nested, is_scheduled)
        if self.window is not None and self.spec.key is None:
            self.reader.report("/idempotency_window", NO_KEY)

    def _render_keys(self) -> None:
        for field in ("ordering_key", "fairness_key"):
            if is_key_template(field, template := getattr(self.spec, field)):
                try:
                    setattr(self.spec, field, rendered_key(template, {"payload": json.loads(self.spec.payload)}, field))
                except ValueError as error:
                    self.reader.report(f"/{field}", f"{error}")

    def _apply_keys(self, named: set[str]) -> None:
        spec, unique = self.spec, self.unique.unique if self.unique else None
        if conflict := self.context.conflict(spec.task_type, unique, is_ordered=bool(spec.ordering_key), has_dependencies=bool(spec.depends_on)):
            return self.reader.report(*conflict)
        if self.unique:
            self.unique.settle(spec, named, self.now, is_template=not self.context.is_in_subscription)
        spec.claims_key = self.context.source != "submission" or bool(unique and spec.depends_on)

    def _fingerprint(self, body: JSON) -> str:
        """Equal for equivalent requests, regardless of member order and explicit defaults."""
        if not self.times and not self.spec.unique:
            return repr(dataclasses.replace(self.spec, payload=json.dumps(json.loads(self.spec.payload), sort_keys=True)))
        values = {_ALIASES.get(name, name): value for name, value in body.items() if value is not None and name != "idempotency_key"}
        return written(sorted(values.items()))

    def _read(self, name: str, value: typing.Any, is_scheduled: bool) -> None:
        place = pointer(name)
        if name not in _FIELDS:
            return self.reader.report(place, unknown_name("field", name, _FIELDS))
        # A null field counts as omitted.
        if value is None:
            return
        field = _ALIASES.get(name, name)
        if field in self.met:
            return self.reader.report(place, f'is an alias of "{self.met[field]}"; set only one of them')
        self.met[field] = name
        if is_scheduled and field in _OF_ONE_TASK:
            return self.reader.report(place, "is not allowed in a schedule's task")
        read = getattr(self, f"_read_{field}", None)
        given = read(value, place) if read else self._value(field, value, place)
        if given is not None:
            setattr(self.spec, {"idempotency_key": "key", "expires_in": "expiry"}.get(field, field), given)

    def _value(self, field: str, value: typing.Any, place: str) -> typing.Any:
        reader = self.reader
        match field:
            case "priority":
                return reader.priority(value, place)
            case "queue":
                return reader.queue(value, place)
            case "max_retries":
                return reader.whole(value, place, 0, RETRIES)
            case "retry":
                return reader.retry(value, place, self.spec.retry)
            case "timeout":
                return reader.seconds(value, place, DAY, allows_zero=False)
            case "delay":
                return reader.seconds(value, place, HORIZON)
            case "expires_in" | "result_ttl":
                return reader.seconds(value, place, HORIZON, allows_zero=False)
            case "delivery":
                return reader.word(value, place, ["at_least_once", "at_most_once"])
            case "idempotency_key" | "ordering_key":
                return reader.key(value, place)
            case "fairness_key":
                return reader.text(value, place, KEY_BYTES)
            case "submitted_by":
                return reader.text(value, place, 128)
            case "on_dependency_failure":
                return reader.word(value, place, ["fail", "run", "cancel"])
        raise AssertionError(field)

    def _read_payload(self, value: typing.Any, place: str) -> str | None:
        text = written(value)
        if len(text) <= PAYLOAD_BYTES:
            return text
        self.reader.report(place, f"must be at most {PAYLOAD_BYTES} bytes, got {len(text)}")
        return None

    def _read_task_type(self, value: typing.Any, place: str) -> str | None:
        name = self.reader.string(value, place)
        if name is None:
            return None
        if not 1 <= len(name.encode()) <= NAME_BYTES or _CONTROLS.search(name):
            self.reader.report(place, f"must be 1 to {NAME_BYTES} bytes long, without control characters, got {quoted(name)}")
            return None
        if name.startswith("apus.") and name not in (WAIT, NESTED):
            if name == "apus.backup":
                raise NotInMemory("backups")
            self.reader.report(place, f'must not start with the reserved prefix "apus.", got {quoted(name)}')
            return None
        return name

    def _read_metadata(self, value: typing.Any, place: str) -> dict[str, str] | None:
        if not self.reader.a(dict, value, place, "an object"):
            return None
        count, key_bytes, value_bytes = _METADATA
        if len(value) > count:
            self.reader.report(place, f"must have at most {count} entries")
        for key, entry in list(value.items())[:count]:
            inner = place + pointer(key)
            text = self.reader.string(entry, inner, or_null=False)
            if text is not None and not 1 <= len(key.encode()) <= key_bytes:
                self.reader.report(inner, f"must have a key of 1 to {key_bytes} bytes, got {len(key.encode())}")
            elif text is not None and len(text.encode()) > value_bytes:
                self.reader.report(inner, f"must be at most {value_bytes} bytes, got {len(text.encode())}")
        return dict(sorted(value.items()))

    def _read_depends_on(self, value: typing.Any, place: str) -> list[str] | None:
        if not self.reader.a(list, value, place, "an array of task IDs"):
            return None
        ids: list[str] = []
        for position, entry in enumerate(value[:_DEPENDENCIES]):
            inner = f"{place}/{position}"
            if isinstance(entry, dict):
                if (name := self.reader.signal(entry, inner)) and SIGNAL + name in ids:
                    self.reader.report(inner, "must not appear more than once")
                ids += [SIGNAL + name] if name else []
                continue
            text = self.reader.string(entry, inner, "a task ID", or_null=False)
            if text is not None and not is_id(text):
                self.reader.report(inner, f"must be a task ID (a UUID), got {quoted(text)}")
            elif text is not None and text.lower() in ids:
                self.reader.report(inner, "must not appear more than once")
            elif text is not None:
                ids.append(text.lower())
        if len(value) > _DEPENDENCIES:
            self.reader.report(place, f"must list at most {_DEPENDENCIES} tasks")
        return ids

    def _read_unique(self, value: typing.Any, place: str) -> None:
        self.unique = UniqueFields.read(value, place, self.reader)

    def _check_own_type(self, named: set[str], defaults: Defaults, read_nested: NestedReader, is_scheduled: bool) -> None:
        spec, reader = self.spec, self.reader
        if spec.task_type == WAIT:
            if is_scheduled:
                reader.report("/task_type", "cannot be apus.wait in a schedule")
            for field in ("delay", "run_at"):
                if field in named:
                    reader.report(f"/{field}", "is not allowed for a task of type apus.wait")
            if "expires_at" in named and spec.depends_on:
                reader.report(
                    "/expires_at", ("is not allowed for an apus.wait task with dependencies; use expires_in, which counts from when they finish")
                )
        elif spec.task_type == NESTED:
            if spec.delivery == "at_most_once":
                reader.report(
                    "/delivery", ("cannot be at_most_once for a nested workflow, whose task runs once to start it and again to collect the results")
                )
            errors = read_nested(spec, self.now, defaults, self.context.nested(named))
            if spec.key and errors and all(error["detail"] == must_be_later(self.now) for error in errors):
                # It may be a retry of an earlier request, as with the task's own `expires_at`.
                spec.expiry, spec.expired_pointer = 0, "/payload" + errors[0]["pointer"]
                return
            for error in errors:
                reader.report("/payload" + error["pointer"], error["detail"])

    def _read_idempotency_window(self, value: typing.Any, place: str) -> None:
        self.window = self.reader.seconds(value, place, HORIZON, allows_zero=False)

    def _read_run_at(self, value: typing.Any, place: str) -> None:
        self._read_time("run_at", value, place)

    def _read_expires_at(self, value: typing.Any, place: str) -> None:
        self._read_time("expires_at", value, place)

    def _read_time(self, field: str, value: typing.Any, place: str) -> None:
        time = self.reader.time(value, place)
        if time is not None:
            self.times[field] = time

    def _read_callback_url(self, value: typing.Any, _: str) -> None:
        raise NotInMemory("callback_url")

    def _take(self, settings: JSON) -> None:
        for name, value in settings.items():
            if name not in self.met:
                self.met[name] = ""
                setattr(self.spec, name, value)

    def _check_together(self) -> None:
        spec, reader = self.spec, self.reader
        spec.window = self.window or spec.window
        if not spec.task_type and not any(reader.is_wrong(f"/{name}") for name in ("task_type", "name", "type")):
            reader.report("/task_type", "is required")
        if not spec.depends_on and "on_dependency_failure" in self.met and not reader.is_wrong("/depends_on"):
            reader.report("/on_dependency_failure", 'requires at least one task in "depends_on"')
        for time, rest, attribute in (("run_at", "delay", "delay"), ("expires_at", "expires_in", "expiry")):
            if time not in self.times:
                continue
            if rest in self.met:
                reader.report(f"/{time}", f'cannot be combined with "{rest}"')
            left = self.times[time] - self.now
            if left > HORIZON * 1000:
                reader.report(f"/{time}", f"must be at most {HORIZON} seconds in the future")
            elif time == "expires_at" and left <= 0 and spec.key:
                # It may be a retry of an earlier request, which must still find its task.
                spec.expiry = 0
                return
            elif time == "expires_at" and left <= 0:
                reader.report(f"/{time}", must_be_later(self.now))
            else:
                setattr(spec, attribute, max(0, left))
        if spec.expiry is not None and spec.expiry <= spec.delay:
            reader.report("/expires_at" if "expires_at" in self.times else "/expires_in", "must be later than the task's start time")
