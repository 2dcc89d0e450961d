"""Converts the exception of a step to JSON and back, so that a replay reaches the same `except` clause with the same data.

    exception: {"classes": [PATH], "args": [VALUE], "attributes": {NAME: VALUE}, "message": TEXT, "members": [EXCEPTION], "cause": EXCEPTION}
    value:     a JSON scalar, or [TAG, ...]

Only `classes` is required. Loading imports nothing, and does not call the application's constructors, whose parameters are unknown.
"""

from __future__ import annotations

import base64
import collections.abc
import contextlib
import dataclasses
import datetime
import decimal
import enum
import math
import pathlib
import types
import typing
import uuid

from apus.encoding import safe_text, truncate_middle
from apus.errors import group_members
from apus.saved_classes import class_path, exception_class_paths, exception_classes, find_class, stand_in_class

SavedException = dict[str, typing.Any]

_MAX_SAVED_TEXT_BYTES = 1 << 20
_MAX_SAVED_VALUES = 100_000
_MAX_SAVED_DEPTH = 16
_ABRIDGED_TEXT_BYTES = 100
#: By tag: the class, its conversion to JSON, and the inverse. A subclass precedes its base.
_SAVED_SCALARS: dict[str, tuple[type, collections.abc.Callable[[typing.Any], typing.Any], collections.abc.Callable[[typing.Any], typing.Any]]] = {
    "float": (float, float.__repr__, float),
    "bytes": (bytes, lambda value: base64.b64encode(value[:_MAX_SAVED_TEXT_BYTES]).decode(), base64.b64decode),
    "decimal": (decimal.Decimal, str, decimal.Decimal),
    "uuid": (uuid.UUID, str, uuid.UUID),
    "path": (pathlib.PurePath, safe_text, pathlib.Path),
    "datetime": (datetime.datetime, datetime.datetime.isoformat, datetime.datetime.fromisoformat),
    "date": (datetime.date, datetime.date.isoformat, datetime.date.fromisoformat),
    "time": (datetime.time, datetime.time.isoformat, datetime.time.fromisoformat),
    "timedelta": (datetime.timedelta, lambda value: [value.days, value.seconds, value.microseconds], lambda parts: datetime.timedelta(*parts)),
}
_SAVED_COLLECTIONS: dict[str, type] = {"list": list, "tuple": tuple, "set": set, "frozenset": frozenset}
_PYDANTIC_ERROR = "pydantic_core._pydantic_core:ValidationError"


class SavedObject:
    """Replaces an object that a saved exception referred to, such as an HTTP response. It has the public data attributes of the original."""

    def __init__(self, path: str, attributes: dict[str, typing.Any]) -> None:
        vars(self).update(attributes, _path=path)

    def __repr__(self) -> str:
        return f"<saved {self._path}>"

    def __getattr__(self, name: str) -> typing.Any:
        path = vars(self).get("_path")
        raise AttributeError(f"{name!r} of {path} was not saved with the step's exception: read it inside the step, and return or raise the value")


def dump_exception(error: BaseException) -> SavedException:
    """Never raises: what cannot be saved is left out."""
    return _ExceptionWriter().exception(error, ())


def abridge_exception(saved: SavedException) -> SavedException:
    """Keeps the classes, the start and end of the message, and short scalar attributes."""
    message = truncate_middle(_saved_message(saved), _ABRIDGED_TEXT_BYTES, " ... ")
    attributes = {name: value for name, value in saved.get("attributes", {}).items() if len(f"{value}") <= _ABRIDGED_TEXT_BYTES}
    members = {f"{member['classes']}": abridge_exception(member) for member in saved.get("members", [])}
    return _without_empty({"classes": saved["classes"], "args": [message], "attributes": attributes, "members": list(members.values())})


def load_exception(saved: SavedException) -> BaseException:
    message = _saved_message(saved)
    for kind in exception_classes(saved["classes"]):
        with contextlib.suppress(Exception):
            error = _instantiate_exception(kind, saved)
            # `__str__` may depend on something that was not saved.
            if safe_text(error) != message and (subclass := stand_in_class(saved["classes"][0], [kind], __str__=lambda _: message)):
                with contextlib.suppress(Exception):
                    return _instantiate_exception(subclass, saved)
            return error
    return Exception(message)


class _ExceptionWriter:
    """`ancestors` are the ids of the objects around a value."""

    def __init__(self) -> None:
        self.values_left = _MAX_SAVED_VALUES

    def exception(self, error: BaseException, ancestors: tuple[int, ...]) -> SavedException:
        ancestors += (id(error),)
        saved: SavedException = {"classes": exception_class_paths(type(error))}
        with contextlib.suppress(Exception):
            if members := group_members(error):
                saved["args"] = [_saved_text(typing.cast(typing.Any, error).message)]
                saved["members"] = [self.exception(member, ancestors) for member in members]
            elif _PYDANTIC_ERROR in saved["classes"]:
                # It keeps its data in native fields.
                invalid = typing.cast(typing.Any, error)
                saved["args"] = [invalid.title, self.value(invalid.errors(), ancestors)]
            else:
                saved["args"] = [self.value(argument, ancestors) for argument in error.args]
            saved["attributes"] = self.attributes(_instance_attributes(error), ancestors)
            if error.__cause__ and id(error.__cause__) not in ancestors and len(ancestors) < _MAX_SAVED_DEPTH:
                saved["cause"] = self.exception(error.__cause__, ancestors)
        saved = _without_empty(saved)
        message = _saved_text(error)
        return saved if message == _saved_message(saved) else saved | {"message": message}

    def attributes(self, attributes: dict[str, typing.Any], ancestors: tuple[int, ...], *, is_in_object: bool = False) -> dict[str, typing.Any]:
        return {safe_text(name): self.value(value, ancestors, is_in_object=is_in_object) for name, value in attributes.items()}

    def value(self, value: typing.Any, ancestors: tuple[int, ...], *, is_in_object: bool = False) -> typing.Any:
        self.values_left -= 1
        if value is None or type(value) is bool or type(value) is int and value.bit_length() < 1000 or type(value) is float and math.isfinite(value):
            return value
        if type(value) is str:
            return _saved_text(value)
        if self.values_left > 0 and len(ancestors) < _MAX_SAVED_DEPTH and id(value) not in ancestors:
            with contextlib.suppress(Exception):
                return self._tagged(value, ancestors, is_in_object)
        return ["object", class_path(type(value)), {}]

    def _tagged(self, value: typing.Any, ancestors: tuple[int, ...], is_in_object: bool) -> typing.Any:
        path, inside = class_path(type(value)), (*ancestors, id(value))

        def each(values: collections.abc.Iterable[typing.Any]) -> list[typing.Any]:
            return [self.value(inner, inside, is_in_object=is_in_object) for inner, _ in zip(values, range(self.values_left))]

        if isinstance(value, BaseException):
            return ["exception", self.exception(value, ancestors)]
        if isinstance(value, enum.Enum):
            return ["enum", path, self.value(value.value, inside)]
        if isinstance(value, (str, int)):
            return _saved_text(value) if isinstance(value, str) else ["int", hex(value)]
        for tag, (kind, dump, _) in _SAVED_SCALARS.items():
            if isinstance(value, kind):
                return [tag, dump(value)]
        if isinstance(value, tuple) and hasattr(value, "_fields"):
            return ["namedtuple", path, each(value)]
        for tag, kind in _SAVED_COLLECTIONS.items():
            if isinstance(value, kind):
                return [tag, each(typing.cast("list[typing.Any]", value))]
        if isinstance(value, dict) or isinstance(value, collections.abc.Mapping) and not is_in_object:
            return ["dict", each(value.keys()), each(value.values())]
        if dataclasses.is_dataclass(type(value)):
            return ["dataclass", path, self.attributes(_instance_attributes(value), inside, is_in_object=is_in_object)]
        # Following references any further would save connections, settings and the credentials of requests.
        if is_in_object or isinstance(value, (type, types.ModuleType)):
            return ["object", path, {}]
        public = {name: inner for name, inner in _instance_attributes(value).items() if not name.startswith("_")}
        return ["object", path, self.attributes(public, inside, is_in_object=True)]


def _saved_text(value: typing.Any) -> str:
    return truncate_middle(safe_text(value), _MAX_SAVED_TEXT_BYTES)


def _saved_message(saved: SavedException) -> str:
    """The message is not stored if it is the first argument."""
    return f"{saved.get('message', saved.get('args', [''])[0])}"


def _without_empty(saved: SavedException) -> SavedException:
    return {name: value for name, value in saved.items() if value}


def _instance_attributes(value: typing.Any) -> dict[str, typing.Any]:
    """Includes slots, and native fields such as `OSError.errno`."""
    attributes = {}
    for kind in type(value).__mro__:
        is_native = kind.__module__ == "builtins"
        for name, member in vars(kind).items():
            # `AttributeError.obj` can be any object of the application.
            is_skipped = name.startswith("__") or is_native and name in ("obj", "exceptions", "message")
            if isinstance(member, types.MemberDescriptorType) and not is_skipped:
                with contextlib.suppress(AttributeError):
                    # An unset native field reads as None, but setting it to None changes the message.
                    if (inner := member.__get__(value)) is not None or not is_native:
                        attributes[name] = inner
    return attributes | dict(getattr(value, "__dict__", {}))


def _set_attributes(target: typing.Any, attributes: dict[str, typing.Any]) -> None:
    """Bypasses `__setattr__` and properties, which a frozen class uses to reject changes."""
    for name, saved in attributes.items():
        with contextlib.suppress(AttributeError, TypeError):
            member = getattr(type(target), name, None)
            if isinstance(member, types.MemberDescriptorType):
                member.__set__(target, _load_saved_value(saved))
            else:
                vars(target)[name] = _load_saved_value(saved)


def _instantiate_exception(kind: type[BaseException], saved: SavedException) -> BaseException:
    arguments = [_load_saved_value(argument) for argument in saved.get("args", [])]
    if "members" in saved:
        arguments = [arguments[0], [load_exception(member) for member in saved["members"]]]
    elif any(class_path(base) == _PYDANTIC_ERROR for base in kind.__mro__):
        return _pydantic_error(kind, arguments)
    # The native base class that determines the memory layout is the only one whose `__new__` accepts `kind`.
    native: typing.Any = kind
    while not isinstance(vars(native).get("__new__"), types.BuiltinFunctionType):
        native = native.__base__
    # `OSError` would choose a subclass by its arguments.
    error: BaseException = native.__new__(kind, *([] if issubclass(kind, OSError) else arguments))
    BaseException.__init__(error, *arguments)
    _set_attributes(error, saved.get("attributes", {}))
    if "cause" in saved:
        vars(BaseException)["__cause__"].__set__(error, load_exception(saved["cause"]))
    return error


def _pydantic_error(kind: typing.Any, arguments: list[typing.Any]) -> BaseException:
    title, errors = arguments if len(arguments) == 2 else (arguments[0], [])
    try:
        return typing.cast(BaseException, kind.from_exception_data(title, errors))
    except (KeyError, TypeError):
        # pydantic accepts only its own error types here.
        errors = [error | {"type": "value_error", "ctx": {"error": error["msg"]}} for error in errors]
        return typing.cast(BaseException, kind.from_exception_data(title, errors))


def _load_saved_value(saved: typing.Any) -> typing.Any:
    if not isinstance(saved, list):
        return saved
    try:
        return _load_tagged(*saved)
    except Exception:  # noqa: BLE001  The class may have changed since, and the exception is still useful without this value.
        return SavedObject(f"{saved[0]}", {})


def _load_tagged(tag: str, first: typing.Any, second: typing.Any = None) -> typing.Any:
    kind: typing.Any
    if tag in _SAVED_SCALARS:
        return _SAVED_SCALARS[tag][2](first)
    if tag in _SAVED_COLLECTIONS:
        return _SAVED_COLLECTIONS[tag](map(_load_saved_value, first))
    if tag == "int":
        return int(first, 16)
    if tag == "dict":
        return dict(zip(map(_load_saved_value, first), map(_load_saved_value, second)))
    if tag == "exception":
        return load_exception(first)
    if tag == "enum":
        kind = find_class(first, enum.Enum)
        return kind(_load_saved_value(second)) if kind else _load_saved_value(second)
    if tag == "namedtuple":
        return tuple.__new__(typing.cast(typing.Any, find_class(first, tuple) or tuple), map(_load_saved_value, second))
    if tag == "dataclass" and dataclasses.is_dataclass(kind := find_class(first, object)):
        value = object.__new__(typing.cast(typing.Any, kind))
        _set_attributes(value, second)
        return value
    return SavedObject(first, {name: _load_saved_value(inner) for name, inner in second.items()})
