"""Converts arguments and results to and from JSON according to their type annotations."""

from __future__ import annotations

import base64
import collections
import collections.abc
import dataclasses
import datetime
import decimal
import enum
import functools
import json
import operator
import os
import pathlib
import re
import types
import typing
import uuid

from apus.aliases import A
from apus.encoding import to_json


class Mismatch(TypeError):
    """A value that is not as its annotation says. The text names its place: `resize(width): must be int, got 'wide'`."""

    def __init__(self, place: str, reason: str) -> None:
        super().__init__(reason if reason.startswith(place) else f"{place}: {reason}")
        self.place = place

    @staticmethod
    def wanted(name: str, value: typing.Any, place: str) -> Mismatch:
        return Mismatch(place, f"must be {name}, got {value!a:.80}")


#: Both get a value and its place.
Converter = collections.abc.Callable[[typing.Any, str], typing.Any]
JSON_KINDS = {type(None): "null", bool: "bool", int: "int", float: "float", str: "text", list: "array", dict: "object"}
ANY_JSON_KIND = frozenset(JSON_KINDS.values())


def _identity(value: typing.Any, _: str) -> typing.Any:
    return value


@dataclasses.dataclass(eq=False)
class Serializer:
    """How values of a type travel: `out` makes JSON of one, and `back` makes it anew. Both raise `_Misfit`."""

    #: As messages say it.
    name: str
    #: What may stand for it in JSON.
    forms: frozenset[str]
    accepts: collections.abc.Callable[[typing.Any], bool] = lambda _: True
    write: Converter = _identity
    read: Converter = _identity
    #: Of an object with certain members.
    members: frozenset[str] | None = None

    def dump(self, value: typing.Any, place: str) -> typing.Any:
        if not self.accepts(value):
            raise Mismatch.wanted(self.name, value, place)
        return self.write(value, place)

    def load(self, value: typing.Any, place: str) -> typing.Any:
        if JSON_KINDS.get(type(value)) not in self.forms:
            raise Mismatch.wanted(self.name, value, place)
        return self.read(value, place)

    def is_like(self, other: Serializer) -> bool:
        """Whether the same JSON may stand for different values of both. Where both ways are one, the JSON is the value."""
        if self.write is self.read and other.write is other.read:
            return False
        return bool(self.forms & other.forms) and (self.members is None or other.members is None or self.members == other.members)


PASSTHROUGH = Serializer("anything", ANY_JSON_KIND)


def _scalar(
    kind: type, write: collections.abc.Callable[[typing.Any], typing.Any], read: collections.abc.Callable[[typing.Any], typing.Any],
    forms: collections.abc.Iterable[str] = ("text",), name: str = "",
) -> Serializer:
    """Of what a text or a number stands for."""
    # For Python a moment is a date, too. It would lose its time.
    others = datetime.datetime if kind is datetime.date else ()
    name = name or kind.__name__

    def back(value: typing.Any, place: str) -> typing.Any:
        try:
            return read(value)
        except (ArithmeticError, ValueError):
            raise Mismatch.wanted(name, value, place) from None

    return Serializer(
        name, frozenset(forms), lambda value: isinstance(value, kind) and not isinstance(value, others), lambda value, _: write(value), back)


def _parse_datetime(text: str) -> datetime.datetime:
    """By RFC 3339, of which Python 3.10 reads a part."""
    text = re.sub(r"\.(\d+)", lambda digits: f".{digits[1][:6]:0<6}", text)
    return datetime.datetime.fromisoformat(re.sub("[Zz]$", "+00:00", text))


def to_seconds(duration: datetime.timedelta) -> float:
    seconds = duration.total_seconds()
    return int(seconds) if seconds.is_integer() else seconds


def _float(value: float, _: str) -> float:
    return float(value)


_SCALARS: dict[typing.Any, Serializer] = {
    type(None): Serializer("None", frozenset({"null"}), lambda value: value is None),
    bool: Serializer("bool", frozenset({"bool"}), lambda value: isinstance(value, bool)),
    int: Serializer("int", frozenset({"int"}), lambda value: isinstance(value, int) and not isinstance(value, bool)),
    float: Serializer(
        "float", frozenset({"int", "float"}), lambda value: isinstance(value, (int, float)) and not isinstance(value, bool), _float, _float),
    str: Serializer("str", frozenset({"text"}), lambda value: isinstance(value, str)),
    datetime.datetime: _scalar(datetime.datetime, datetime.datetime.isoformat, _parse_datetime),
    datetime.date: _scalar(datetime.date, datetime.date.isoformat, datetime.date.fromisoformat),
    datetime.time: _scalar(datetime.time, datetime.time.isoformat, datetime.time.fromisoformat),
    datetime.timedelta: _scalar(datetime.timedelta, to_seconds, lambda seconds: datetime.timedelta(seconds=seconds), ("int", "float")),
    decimal.Decimal: _scalar(decimal.Decimal, str, decimal.Decimal),
    uuid.UUID: _scalar(uuid.UUID, str, uuid.UUID),
    bytes: _scalar(bytes, lambda value: base64.b64encode(value).decode(), lambda text: base64.b64decode(text, validate=True)),
}
#: What an annotation accepts, and what is made for it.
_ARRAYS: dict[typing.Any, tuple[typing.Any, type]] = {
    list: (list, list), tuple: (tuple, tuple), set: (set, set), frozenset: (frozenset, frozenset),
    collections.abc.Sequence: ((list, tuple), list), collections.abc.Set: ((set, frozenset), frozenset),
}


class SerializerFactory:
    """Makes the shapes of types. `of` raises `TypeError` for one that cannot travel, with its place.

    `is_loose`: only dataclasses and what is made of them are looked at. Anything else is passed on as it is.
    """

    def __init__(self, *, is_loose: bool = False) -> None:
        self.is_loose = is_loose
        #: Those that may contain themselves.
        self.records: dict[typing.Any, Serializer] = {}

    def of(self, kind: typing.Any, place: str) -> Serializer:
        from apus.context import Context

        origin, arguments = typing.get_origin(kind) or kind, typing.get_args(kind)
        if origin in (typing.Union, types.UnionType):
            return self.union(arguments, place)
        if dataclasses.is_dataclass(origin) and (self.is_loose or origin is not Context):
            nothing = dataclasses.MISSING
            return self.record(origin, {
                field.name: field.default is nothing and field.default_factory is nothing for field in dataclasses.fields(origin) if field.init
            }, place)
        if self.is_loose:
            return self.loose(kind, origin, arguments, place)
        if origin in (typing.Any, object) or isinstance(origin, typing.TypeVar):
            return PASSTHROUGH
        if origin in _SCALARS:
            return _SCALARS[origin]
        if origin in _ARRAYS:
            return self.array(origin, arguments, place)
        if origin in (dict, collections.abc.Mapping):
            return self.mapping(arguments, place)
        if origin is typing.Literal and all(type(value) in (str, int, bool, type(None)) for value in arguments):
            return self.choice(" or ".join(f"{value!r}" for value in arguments), arguments)
        # Aliases, `NewType`, and what only says more of a type.
        inner = getattr(origin, "__value__", None) or getattr(origin, "__supertype__", None)
        if inner or getattr(origin, "__name__", "") in ("Annotated", "Required", "NotRequired", "ReadOnly"):
            return self.of(inner or arguments[0], place)
        if isinstance(origin, type) and (shape := self.special(origin, place)):
            return shape
        cure = "use `apus.current` in its place" if kind is Context else "a dataclass of what JSON has can"
        raise TypeError(f"{place}: values of type {getattr(kind, '__name__', kind)} cannot travel: {cure}")

    def special(self, kind: typing.Any, place: str) -> Serializer | None:
        if issubclass(kind, pathlib.PurePath):
            return _scalar(kind, os.fspath, kind)
        if issubclass(kind, enum.Enum) and all(type(member.value) in (str, int, float, bool, type(None)) for member in kind):
            values = [member.value for member in kind]
            name = f"{kind.__name__} ({' or '.join(map(repr, values)):.200})"
            return _scalar(kind, operator.attrgetter("value"), kind, [JSON_KINDS[type(value)] for value in values], name)
        if typing.is_typeddict(kind):
            return self.record(kind, {name: name in kind.__required_keys__ for name in kind.__annotations__}, place)
        if issubclass(kind, tuple) and hasattr(kind, "_field_defaults"):
            return self.record(kind, {name: name not in kind._field_defaults for name in kind._fields}, place)
        if hasattr(kind, "model_validate_json"):
            # Of pydantic.
            return Serializer(
                kind.__name__, frozenset({"object"}), lambda value: type(value) is kind,
                lambda value, _: value.model_dump(mode="json", by_alias=True, round_trip=True),
                lambda value, place: _construct(kind.model_validate_json, place, to_json(value)), frozenset(kind.model_fields))
        return None

    def loose(self, kind: typing.Any, origin: typing.Any, arguments: tuple[typing.Any, ...], place: str) -> Serializer:
        if kind in (int, str, bool, float):
            return _SCALARS[kind]
        if origin is list and arguments:
            shape = self.array(list, arguments, place)
        elif origin is dict and len(arguments) == 2:
            shape = self.mapping((typing.Any, arguments[1]), place)
        else:
            return PASSTHROUGH
        return Serializer("", ANY_JSON_KIND, read=lambda value, place: shape.load(value, place) if isinstance(value, origin) else value)

    def union(self, kinds: tuple[typing.Any, ...], place: str) -> Serializer:
        if self.is_loose and (len(kinds) > 2 or type(None) not in kinds):
            return PASSTHROUGH
        # What takes less comes first: 3 is a `float`, too, and an object may lack members that have defaults.
        shapes = [_SCALARS[kind] if kind is type(None) else self.of(kind, place) for kind in kinds]
        shapes.sort(key=lambda shape: (shape.name == "float", len(shape.members or ()), shape.name != "None"))
        for index, shape in enumerate(shapes):
            for other in [] if self.is_loose else shapes[:index]:
                if shape.is_like(other):
                    raise TypeError(f"{place}: JSON cannot tell {other.name} from {shape.name}: name one of them")

        def carry(way: str) -> Converter:
            def carry(value: typing.Any, place: str) -> typing.Any:
                inner: TypeError | None = None
                for shape in shapes:
                    try:
                        return getattr(shape, way)(value, place)
                    except Mismatch as misfit:
                        # What is wrong within a value says more than that the value is.
                        inner = inner if misfit.place == place else misfit
                raise inner or Mismatch.wanted(name, value, place)

            return carry

        name, forms = " or ".join(shape.name for shape in shapes), frozenset().union(*(shape.forms for shape in shapes))
        return Serializer(name, ANY_JSON_KIND if self.is_loose else forms, write=carry("dump"), read=carry("load"))

    @staticmethod
    def choice(name: str, values: tuple[typing.Any, ...]) -> Serializer:
        def carry(value: typing.Any, place: str) -> typing.Any:
            # Of equal values, such as `True` and 1, the type counts.
            if not any(type(value) is type(one) and value == one for one in values):
                raise Mismatch.wanted(name, value, place)
            return value

        return Serializer(name, frozenset(JSON_KINDS[type(value)] for value in values), write=carry, read=carry)

    def array(self, origin: typing.Any, arguments: tuple[typing.Any, ...], place: str) -> Serializer:
        accepted, made = _ARRAYS[origin]
        is_fixed = origin is tuple and bool(arguments) and arguments[-1] is not Ellipsis
        shapes = [self.of(kind, f"{place}[{index if is_fixed else '...'}]")
                  for index, kind in enumerate(arguments or (typing.Any,)) if kind not in (Ellipsis, ())]

        def each(way: str, values: typing.Any, place: str) -> list[typing.Any]:
            if is_fixed and len(values) != len(shapes):
                raise Mismatch(place, f"must have {len(shapes)} elements, got {len(values)}")
            return [getattr(shapes[index if is_fixed else 0], way)(value, f"{place}[{index}]") for index, value in enumerate(values)]

        def write(value: typing.Any, place: str) -> list[typing.Any]:
            values = each("dump", value, place)
            # Each process has an order of its own for sets, and the same request has to read the same.
            return sorted(values, key=json.dumps) if isinstance(value, (set, frozenset)) else values

        return Serializer(
            origin.__name__, frozenset({"array"}), lambda value: isinstance(value, accepted), write,
            lambda value, place: made(each("load", value, place)))

    def mapping(self, arguments: tuple[typing.Any, ...], place: str) -> Serializer:
        key, element = (self.of(kind, f"{place}[...]") for kind in arguments or (typing.Any, typing.Any))
        is_text = key is PASSTHROUGH or key.forms == {"text"}
        if not is_text and key.forms & {"text", "array", "object"}:
            raise TypeError(f"{place}: keys of JSON are texts, and {key.name} is more than that")

        def write(value: typing.Any, place: str) -> dict[typing.Any, typing.Any]:
            keys = [key.dump(name, f"{place}: the key {name!a:.80}") for name in value]
            return {name if is_text else json.dumps(name): element.dump(inner, f"{place}.{name}") for name, inner in zip(keys, value.values())}

        def read(value: dict[str, typing.Any], place: str) -> dict[typing.Any, typing.Any]:
            return {key.load(name if is_text else json.loads(name), f"{place}: the key {name!a:.80}"): element.load(inner, f"{place}.{name}")
                    for name, inner in value.items()}

        return Serializer("dict", frozenset({"object"}), lambda value: isinstance(value, collections.abc.Mapping), write, read)

    def record(self, kind: typing.Any, members: dict[str, bool], place: str) -> Serializer:
        """`members`: which of them are required."""
        if kind in self.records:
            return self.records[kind]
        is_dict = typing.is_typeddict(kind)
        shapes: dict[str, Serializer] = {}

        def each(way: str, value: dict[str, typing.Any], place: str) -> dict[str, typing.Any]:
            said = [f"{place}.{name} is missing" for name, is_required in members.items() if is_required and name not in value]
            said += [f"{place} has no field {name!r}" for name in sorted(set(value) - set(members))]
            if said:
                raise Mismatch(place, "; ".join(said))
            return {name: getattr(shapes[name], way)(inner, f"{place}.{name}") for name, inner in value.items()}

        shape = self.records[kind] = Serializer(
            kind.__name__, frozenset({"object"}), lambda value: type(value) is (dict if is_dict else kind),
            lambda value, place: each("dump", value if is_dict else {name: getattr(value, name) for name in members}, place),
            lambda value, place: (kind if self.is_loose else functools.partial(_construct, kind, place))(**each("load", value, place)),
            frozenset(members))
        hints = typing.get_type_hints(kind, include_extras=is_dict)
        if is_dict:
            # Python does not see it where annotations are texts.
            said = {name: getattr(typing.get_origin(hints[name]), "__name__", "") for name in members}
            members |= {name: word == "Required" for name, word in said.items() if word in ("Required", "NotRequired")}
        shapes |= {name: self.of(hints[name], f"{place}.{name}") for name in members}
        return shape


def _construct(make: collections.abc.Callable[..., A], place: str, *arguments: typing.Any, **members: typing.Any) -> A:
    """What a class of the user makes, which may have reasons of its own to refuse."""
    try:
        return make(*arguments, **members)
    except ValueError as error:
        raise Mismatch(place, f"{error}") from None
