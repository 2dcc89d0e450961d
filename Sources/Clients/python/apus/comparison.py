"""Compares a value with the copy that deserialization produces, and reports the first field that differs.

`==` is not enough: it ignores attributes outside of a dataclass's fields, rejects NaN, and does not report which field differs. It is also too
strict for the conversions that the manual lists, such as a tuple that arrives as a list.
"""

from __future__ import annotations

import collections
import collections.abc
import dataclasses
import datetime
import enum
import functools
import typing

#: Stands for an attribute or key that only one of the two values has.
ABSENT: typing.Any = type("Absent", (), {"__repr__": lambda _: "nothing"})()
_EXACT_TYPES = frozenset({str, int, bool, bytes})
_SEQUENCE_TYPES = (list, tuple, collections.deque)
EXCLUDED_FIELD_ERROR = "an excluded field is not sent, so its value would be lost. Remove exclude=True, or pass it as a separate argument"
_GENERAL_FIX = "Annotate its exact type, make validators, serializers and __post_init__ idempotent, or pass it as a separate argument"


class _Strictness(enum.Enum):
    #: Ignores excluded fields, which a model deliberately omits from its output.
    RESULT = enum.auto()
    ARGUMENT = enum.auto()
    #: Also compares `model_fields_set`.
    EXACT = enum.auto()


def _excluded_fields(value: typing.Any) -> list[str]:
    return [name for name, info in getattr(type(value), "__pydantic_fields__", {}).items() if info.exclude]


def is_model_instance(value: typing.Any) -> bool:
    return hasattr(type(value), "model_validate_json")


def is_exact_copy(value: typing.Any, copy: typing.Any) -> bool:
    """Also compares `model_fields_set`. That is no reason to reject a call, because custom serializers cannot preserve it."""
    return not _compare(value, copy, "", set(), _Strictness.EXACT)


def find_difference(sent: typing.Any, received: typing.Any, path: str, *, is_result: bool = False) -> str | None:
    """Returns an error message that starts with the path of the first difference, or None."""
    return _compare(sent, received, path, set(), _Strictness.RESULT if is_result else _Strictness.ARGUMENT)


def _compare(sent: typing.Any, received: typing.Any, path: str, seen: set[tuple[int, int]], strictness: _Strictness) -> str | None:
    """`seen` holds the ids of the enclosing pairs, to stop at reference cycles."""
    if sent is received or type(sent) is type(received) and type(sent) in _EXACT_TYPES and sent == received:
        return None
    children: collections.abc.Iterable[tuple[typing.Any, typing.Any, str]]
    if isinstance(sent, _SEQUENCE_TYPES) and isinstance(received, _SEQUENCE_TYPES) and len(sent) == len(received):
        children = ((one, other, f"{path}[{index}]") for index, (one, other) in enumerate(zip(sent, received)))
    elif isinstance(sent, collections.abc.Mapping) and isinstance(received, collections.abc.Mapping) and sent.keys() == received.keys():
        children = ((item, received[key], f"{path}.{key}") for key, item in sent.items())
    elif (state := _object_state(sent)) is None:
        return None if _is_equal(sent, received) else _describe_change(sent, received, path)
    elif type(sent) is not type(received):
        return f"{path}: an instance of {type(sent).__name__} would arrive as {type(received).__name__}. Annotate its exact class"
    elif strictness is _Strictness.EXACT and is_model_instance(sent) and sent.model_fields_set != received.model_fields_set:
        return f"{path}: the set of explicitly assigned fields would change"
    else:
        copied = _object_state(received) or {}
        for name in _excluded_fields(sent) if strictness is not _Strictness.EXACT else ():
            value, copy = state.pop(name, ABSENT), copied.pop(name, ABSENT)
            if strictness is _Strictness.ARGUMENT and find_difference(value, copy, path):
                return f"{path}.{name}: {EXCLUDED_FIELD_ERROR}"
        children = ((state.get(name, ABSENT), copied.get(name, ABSENT), f"{path}.{name}") for name in state | copied)
    pair = id(sent), id(received)
    if pair in seen:
        return None
    seen.add(pair)
    for one, other, inner in children:
        if difference := _compare(one, other, inner, seen, strictness):
            return difference
    seen.remove(pair)
    return None


def _object_state(value: typing.Any) -> dict[str, typing.Any] | None:
    """The attributes to compare one by one, or None if `==` decides."""
    kind: typing.Any = type(value)
    if is_model_instance(value):
        fields = kind.model_fields
        state = {name: item for name, item in vars(value).items() if name in fields}
        return state | (value.__pydantic_extra__ or {}) | (getattr(value, "__pydantic_private__", None) or {})
    if dataclasses.is_dataclass(kind):
        # Caches, and the bookkeeping of Python and SQLAlchemy, are not part of the value.
        state = {
            name: item
            for name, item in getattr(value, "__dict__", {}).items()
            if not name.startswith(("__", "_sa_")) and not isinstance(getattr(kind, name, None), functools.cached_property)
        }
        for field in dataclasses.fields(kind):
            state[field.name] = getattr(value, field.name, ABSENT)
            if not field.init and not field.compare:
                del state[field.name]
        return state
    if kind.__eq__ is object.__eq__ and value is not None and value is not ABSENT and not isinstance(value, enum.Enum):
        # Without `__eq__`, as for a lock or a client, public attributes are all that can be compared.
        return {name: item for name, item in getattr(value, "__dict__", {}).items() if not name.startswith("_")}
    return None


def _is_equal(sent: typing.Any, received: typing.Any) -> bool:
    if isinstance(sent, datetime.datetime) and isinstance(received, datetime.datetime):
        # `==` is always false between time zones in the hour that a DST change repeats.
        is_same_offset = sent.utcoffset() == received.utcoffset() and (sent.tzinfo is not None or sent.fold == received.fold)
        return is_same_offset and sent.replace(tzinfo=None) == received.replace(tzinfo=None)
    if isinstance(sent, datetime.time) and sent.tzinfo is not None and sent.utcoffset() is None:
        return False
    if isinstance(sent, bool) != isinstance(received, bool):
        return False
    try:
        return bool(sent == received or sent != sent and received != received)  # The second test is for NaN.
    except (ArithmeticError, TypeError, ValueError):
        # Arrays compare element by element, and a signaling NaN refuses to be compared.
        return repr(sent) == repr(received)


def _describe_change(sent: typing.Any, received: typing.Any, path: str) -> str:
    if hasattr(sent, "get_secret_value"):
        return (
            f"{path}: a secret is not sent, because nodes store payloads and the dashboard shows them. Pass a name that the worker "
            "looks up, or declare the field as str and encrypt payloads with apus.use_codec"
        )
    fix = _GENERAL_FIX
    if isinstance(sent, (datetime.datetime, datetime.time)) and type(sent) is type(received) and (sent.fold or sent.tzinfo != received.tzinfo):
        fix = "Use a datetime with a time zone, such as UTC"
    elif path.rpartition(".")[2].startswith("_"):
        fix = "Private attributes are not sent: make it a field"
    elif received is ABSENT:
        fix = "Only fields are sent: make it a field"
    return f"{path}: {sent!a:.120} would arrive as {received!a:.120}. {fix}"
