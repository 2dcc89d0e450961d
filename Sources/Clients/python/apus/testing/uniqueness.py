"""Parses the member `unique` of a submitted task."""

from __future__ import annotations

import dataclasses
import json
import re
import typing

from .fields import DAY, HORIZON, KEY_BYTES, Reader
from .problems import JSON, quoted, written
from .records import PAYLOAD_BYTES, Spec, Unique

_MODES = {"until": "keep", "at_most": "replace", "size": "append", "align": "append"}


@dataclasses.dataclass
class UniqueFields:
    """The parsed `unique` member, before it is checked against the task's other fields."""

    reader: Reader
    unique: Unique
    align: int | None = None

    @classmethod
    def read(cls, value: typing.Any, place: str, reader: Reader) -> UniqueFields | None:
        if isinstance(value, str):
            return cls(reader, Unique(value)) if reader.text(value, place, KEY_BYTES) else None
        if not reader.a(dict, value, place, 'a string or an object with "key"'):
            return None
        members = reader.members(value, ["key", "on_repeat", *_MODES], place)
        given = {name: cls._member(name, member, inner, reader) for name, member, inner in members}
        given = {name: member for name, member in given.items() if member is not None and (name, member) != ("until", "start")}
        if reader.is_wrong(place):
            return None
        if "key" not in given:
            reader.report(f"{place}/key", "is required")
        for name, mode in _MODES.items():
            if name in given and mode != given.get("on_repeat", "keep"):
                reader.report(f"{place}/{name}", f'requires "on_repeat": "{mode}"')
        align = given.pop("align", None)
        return None if reader.is_wrong(place) else cls(reader, Unique(**given), align)

    @staticmethod
    def _member(name: str, value: typing.Any, place: str, reader: Reader) -> typing.Any:
        match name:
            case "key":
                return reader.text(value, place, KEY_BYTES)
            case "on_repeat":
                return reader.word(value, place, ["keep", "replace", "append"])
            case "until" if type(value) not in (int, float):
                return reader.word(value, place, ["start", "end"])
            case "size":
                return reader.whole(value, place, 2, Unique.size)
        return reader.seconds(value, place, DAY if name == "align" else HORIZON, allows_zero=name == "at_most")

    def settle(self, spec: Spec, named: set[str], now: int, *, is_template: bool) -> None:
        """Derives the task's ordering key from its queue, type and unique key."""
        reader, unique = self.reader, self.unique
        try:
            unique.key = rendered_key(unique.key, {"payload": json.loads(spec.payload)}) if is_template else unique.key
        except ValueError as error:
            return reader.report("/unique/key", f"{error}")
        if self.align:
            if named & {"delay", "run_at"}:
                reader.report("/unique/align", 'cannot be combined with "delay" or "run_at", because it sets the start time')
            spec.delay = self.align - now % self.align
            unique.window = now + spec.delay
        if unique.at_most is not None:
            spec.delay = min(spec.delay, unique.at_most)
        if unique.on_repeat == "append":
            if len(spec.payload) + 2 > PAYLOAD_BYTES:
                return reader.report("/payload", f'must be at most {PAYLOAD_BYTES - 2} bytes with "on_repeat": "append"')
            spec.payload = f"[{spec.payload}]"
        spec.unique, spec.ordering_key = unique, f"\0unique/{spec.queue}\n{spec.task_type}\n{unique.key}"


def rendered_key(template: str, values: JSON, field: str = "unique") -> str:
    """Replaces the placeholders of a key. Raises `ValueError` with a message whose subject is the key. A null value counts as missing."""
    key = re.sub(r"\{\{(.*?)\}\}", lambda place: _text(place[1].replace(" ", ""), values), template)
    if not 1 <= len(key.encode()) <= KEY_BYTES:
        raise ValueError(f"must be 1 to {KEY_BYTES} bytes long after payload values are substituted")
    if field == "ordering_key" and key.startswith("\0"):
        raise ValueError("must not start with U+0000, which is reserved for internal keys")
    return key


def _text(path: str, values: JSON) -> str:
    found: typing.Any = values
    for step in path.split("."):
        if isinstance(found, list) and step.isdecimal() and int(step) < len(found):
            found = found[int(step)]
        elif isinstance(found, dict) and step in found:
            found = found[step]
        else:
            found = None
    if found is None:
        raise ValueError(f"refers to {quoted(path)}, which is not a field of the payload, or is null")
    return found if isinstance(found, str) else written(found)
