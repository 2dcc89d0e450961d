"""Converts arguments and results to and from JSON according to their type annotations.

A value arrives unchanged, or `Serializer.dump` raises. Wherever the conversion runs user code or can lose information, `dump` loads its own
output and compares the copy with the original. Plain values skip that round trip.
"""

from __future__ import annotations

import base64
import collections
import collections.abc
import contextlib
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

from apus.comparison import ABSENT, EXCLUDED_FIELD_ERROR, find_difference, is_exact_copy
from apus.encoding import to_json
from apus.errors import NotJSON
from apus.limits import UNSET_MEMBER
from apus.placeholders import Placeholder
from apus.pydantic_models import aliased_arguments, load_model, model_encodings, unknown_model_keys, without_unset_members


class AttemptScoped:
    """The base class of `Context`. That is a dataclass, but it describes one attempt and cannot be an argument or a result."""


def _is_attempt_scoped(kind: typing.Any) -> bool:
    return AttemptScoped in getattr(kind, "__bases__", ())


class Mismatch(TypeError):
    """A value does not match its annotation. The message starts with its path: `resize(width): must be int, got 'wide'`."""

    def __init__(self, path: str, reason: str) -> None:
        super().__init__(reason if reason.startswith(path) else f"{path}: {reason}")

    def __reduce__(self) -> tuple[typing.Any, ...]:
        return Mismatch, ("", f"{self}")

    @staticmethod
    def expected(name: str, value: typing.Any, path: str) -> Mismatch:
        return Mismatch(path, f"must be {name}, got {value!a:.80}")


#: Takes a value and its path, which is for error messages.
Converter = collections.abc.Callable[[typing.Any, str], typing.Any]
JSON_KINDS = {type(None): "null", bool: "bool", int: "int", float: "float", str: "string", list: "array", dict: "object"}
ANY_JSON_KIND = frozenset(JSON_KINDS.values())
_JSON_OBJECT = frozenset({"object"})
_JSON_SCALARS = (str, int, float, bool, type(None))
_JSON_CONTAINERS = (dict, list, tuple)


def _identity(value: typing.Any, _: str) -> typing.Any:
    return value


@dataclasses.dataclass(eq=False)
class Serializer:
    """Converts the values of one type: `dump` to JSON, and `load` from JSON. Both raise `Mismatch`."""

    #: The type's name in error messages.
    name: str
    #: The kinds of JSON value that can stand for the type: values of `JSON_KINDS`.
    json_kinds: frozenset[str]
    accepts: collections.abc.Callable[[typing.Any], bool] = lambda _: True
    write: Converter = _identity
    read: Converter = _identity
    #: The JSON is the value itself.
    is_verbatim: bool = False
    #: For a scalar type: returns the JSON form of a value, without checking that it can be read back.
    encode: collections.abc.Callable[[typing.Any], typing.Any] | None = None
    #: For a type with fixed fields: their names, and a function that returns the keys of an object that are not among them.
    field_names: frozenset[str] | None = None
    unknown_keys: collections.abc.Callable[[dict[str, typing.Any]], set[str]] = lambda _: set()
    #: The exact scalar types whose values `dump` and `load` return unchanged, so that a caller may skip them.
    plain_types: collections.abc.Container[type] = ()

    def dump(self, value: typing.Any, path: str) -> typing.Any:
        if not self.accepts(value):
            raise Mismatch.expected(self.name, value, path)
        return self.write(value, path)

    def load(self, data: typing.Any, path: str) -> typing.Any:
        if not self.can_load(data):
            raise Mismatch.expected(self.name, data, path)
        return self.read(data, path)

    def can_load(self, data: typing.Any) -> bool:
        return JSON_KINDS.get(type(data)) in self.json_kinds

    def is_ambiguous_with(self, other: Serializer) -> bool:
        """Whether the same JSON can stand for different values of the two types."""
        if self.is_verbatim and other.is_verbatim or not self.json_kinds & other.json_kinds:
            return False
        return self.field_names is None or other.field_names is None or self.field_names == other.field_names


class _ModelSerializer(Serializer):
    def can_load(self, data: typing.Any) -> bool:
        # A root model, or one with a custom serializer, can be any kind of JSON.
        return True


def _reload(read: Converter, data: typing.Any, path: str) -> typing.Any:
    """The value that the receiver of `data` gets. It shares no objects with the original, which a constructor might modify."""
    copy = json.loads(to_json(data, path))
    try:
        return read(copy, path)
    except Exception as error:  # noqa: BLE001  Constructors and validators can raise anything.
        reason = f"{error}".removeprefix(f"{path}: ")
        raise Mismatch(path, f"the receiver could not rebuild this value. Its class must accept its own field values: {reason}") from None


def _verified(read: Converter, value: typing.Any, data: typing.Any, path: str, is_result: bool = False) -> typing.Any:
    """Returns `data` if reading it produces `value`."""
    if difference := find_difference(value, _reload(read, data, path), path, is_result=is_result):
        raise Mismatch(path, difference)
    return data


def _find_non_string_key(value: typing.Any) -> tuple[str, typing.Any] | None:
    """The relative path of the first dict with a key that JSON would silently convert to a string, and that key."""
    is_dict = isinstance(value, dict)
    for key, item in value.items() if is_dict else enumerate(value):
        if is_dict and type(key) is not str and isinstance(key, (int, float, type(None))):
            return "", key
        if isinstance(item, _JSON_CONTAINERS) and (found := _find_non_string_key(item)):
            return (f".{key}" if is_dict else f"[{key}]") + found[0], found[1]
    return None


def _write_unannotated(value: typing.Any, path: str) -> typing.Any:
    if isinstance(value, _JSON_CONTAINERS):
        try:
            found = _find_non_string_key(value)
        except RecursionError:
            # `to_json` reports the cycle, with its path.
            return value
        if found:
            fix = f"Use string keys, or annotate the key type, as in dict[{type(found[1]).__name__}, ...]"
            raise Mismatch(path, f"{path}{found[0]}: the key {found[1]!r} would arrive as a string. {fix}")
    return value


def to_json_form(value: typing.Any, *, keeps_bytes: bool = False) -> typing.Any:
    """Converts a value that has no annotation according to the types of its parts.

    It never raises `Mismatch`, because nobody reads the JSON back into those types. A part without a JSON form is left for `to_json` to report.
    """
    if type(value) not in _JSON_SCALARS:
        try:
            to_json(value)
        except NotJSON:
            with contextlib.suppress(RecursionError):
                return _convert_by_type(value, keeps_bytes)
    return value


def _convert_by_type(value: typing.Any, keeps_bytes: bool) -> typing.Any:
    kind = type(value)
    if isinstance(value, (*_JSON_SCALARS, Placeholder, AttemptScoped, bytearray, memoryview)) or keeps_bytes and isinstance(value, bytes):
        return value
    convert = functools.partial(_convert_by_type, keeps_bytes=keeps_bytes)
    if encode := next((_SCALARS[base].encode for base in kind.__mro__ if base in _SCALARS), None):
        return encode(value)
    if isinstance(value, enum.Enum):
        return convert(value.value)
    if isinstance(value, pathlib.PurePath):
        return os.fspath(value)
    if dataclasses.is_dataclass(kind):
        # With `compare=False`, an `init=False` field may be a cache of any type.
        names = [field.name for field in dataclasses.fields(kind) if (field.init or field.compare) and hasattr(value, field.name)]
        return {name: convert(getattr(value, name)) for name in names}
    if hasattr(kind, "model_validate_json"):
        with contextlib.suppress(TypeError, ValueError):
            return without_unset_members(next(model_encodings(value, "")))
    elif isinstance(value, collections.abc.Mapping):
        return {_converted_key(key, keeps_bytes): convert(item) for key, item in value.items()}
    elif isinstance(value, collections.abc.Set):
        return sorted(map(convert, value), key=repr)
    elif isinstance(value, collections.abc.Sequence):
        return [convert(item) for item in value]
    return value


def _converted_key(key: typing.Any, keeps_bytes: bool = False) -> typing.Any:
    """A key whose JSON form is an array or an object stays as it is, for `to_json` to report."""
    converted = _convert_by_type(key, keeps_bytes)
    return key if isinstance(converted, (list, dict)) else converted


PASSTHROUGH = Serializer("anything", ANY_JSON_KIND, is_verbatim=True)
_UNANNOTATED_RESULT = Serializer("anything", ANY_JSON_KIND, write=lambda value, _: to_json_form(value), is_verbatim=True)
_UNANNOTATED = Serializer("anything", ANY_JSON_KIND, write=_write_unannotated, is_verbatim=True, plain_types=_JSON_SCALARS)


def _scalar(
    kind: type,
    encode: collections.abc.Callable[[typing.Any], typing.Any],
    decode: collections.abc.Callable[[typing.Any], typing.Any],
    json_kinds: collections.abc.Iterable[str] = ("string",),
    name: str = "",
    *,
    is_lossless: bool = True,
) -> Serializer:
    """For a type that is sent as one string or number."""
    # A datetime is an instance of date, but would lose its time.
    rejected = datetime.datetime if kind is datetime.date else ()
    name = name or kind.__name__
    # `Path()` returns a subclass.
    exact_type = type(kind()) if kind in (pathlib.Path, pathlib.PurePath) else kind

    def read(data: typing.Any, path: str) -> typing.Any:
        try:
            return decode(data)
        except (ArithmeticError, ValueError):
            raise Mismatch.expected(name, data, path) from None

    def write(value: typing.Any, path: str) -> typing.Any:
        return encode(value) if is_lossless and type(value) is exact_type else _verified(read, value, encode(value), path)

    return Serializer(
        name, frozenset(json_kinds), lambda value: isinstance(value, kind) and not isinstance(value, rejected), write, read, encode=encode
    )


def _format_datetime(value: datetime.datetime) -> str:
    """A lowercase separator, which RFC 3339 allows, stands for `fold=1`: `datetime.now()` in the hour that a DST change repeats."""
    return datetime.datetime.isoformat(value, "t" if value.fold and value.tzinfo is None else "T")


def _parse_datetime(text: str) -> datetime.datetime:
    """Parses RFC 3339, of which `fromisoformat` in Python 3.10 accepts only a subset."""
    text = re.sub(r"\.(\d+)", lambda digits: f".{digits[1][:6]:0<6}", text)
    value = datetime.datetime.fromisoformat(re.sub("[Zz]$", "+00:00", text))
    return value.replace(fold=1) if value.tzinfo is None and text[10:11] == "t" else value


def to_seconds(duration: datetime.timedelta) -> float:
    seconds = duration.total_seconds()
    return int(seconds) if seconds.is_integer() else seconds


def _read_float(data: float, path: str) -> float:
    try:
        return float(data)
    except OverflowError:
        raise Mismatch(path, "is too large for a float. Annotate it as int | float") from None


def _write_float(value: float, path: str) -> float:
    converted = _read_float(value, path)
    if isinstance(value, int) and converted != value:
        raise Mismatch(path, f"{value} would be rounded to {converted!r}. Annotate it as int | float, or pass a float")
    return converted


_SCALARS: dict[typing.Any, Serializer] = {
    type(None): Serializer("None", frozenset({"null"}), lambda value: value is None, is_verbatim=True),
    bool: Serializer("bool", frozenset({"bool"}), lambda value: isinstance(value, bool), is_verbatim=True, plain_types=(bool,)),
    int: Serializer(
        "int", frozenset({"int"}), lambda value: isinstance(value, int) and not isinstance(value, bool), is_verbatim=True, plain_types=(int,)
    ),
    float: Serializer(
        "float",
        frozenset({"int", "float"}),
        lambda value: isinstance(value, (int, float)) and not isinstance(value, bool),
        _write_float,
        _read_float,
        is_verbatim=True,
        plain_types=(float,),
    ),
    str: Serializer("str", frozenset({"string"}), lambda value: isinstance(value, str), is_verbatim=True, plain_types=(str,)),
    datetime.datetime: _scalar(datetime.datetime, _format_datetime, _parse_datetime),
    datetime.date: _scalar(datetime.date, datetime.date.isoformat, datetime.date.fromisoformat),
    # A time has no UTC offset in a zone with DST, and a float cannot hold the microseconds of a very long duration.
    datetime.time: _scalar(datetime.time, datetime.time.isoformat, datetime.time.fromisoformat, is_lossless=False),
    datetime.timedelta: _scalar(
        datetime.timedelta, to_seconds, lambda seconds: datetime.timedelta(seconds=seconds), ("int", "float"), is_lossless=False
    ),
    decimal.Decimal: _scalar(decimal.Decimal, str, decimal.Decimal),
    uuid.UUID: _scalar(uuid.UUID, str, uuid.UUID),
    bytes: _scalar(bytes, lambda value: base64.b64encode(value).decode(), lambda text: base64.b64decode(text, validate=True)),
}
#: For each annotation, the types that it accepts and the type that arrives.
_ARRAYS: dict[typing.Any, tuple[typing.Any, type]] = {
    list: (list, list),
    tuple: (tuple, tuple),
    set: (set, set),
    frozenset: (frozenset, frozenset),
    collections.abc.Sequence: ((list, tuple), list),
    collections.abc.Set: ((set, frozenset), frozenset),
}


class SerializerFactory:
    """Builds serializers from annotations. `of` raises `TypeError` for an unsupported annotation.

    - `is_raw`: for raw payloads. Only dataclasses and their contents are converted, and other values pass through.
    - `is_result`: for return values, which cannot be retried. A reader ignores fields that a newer worker has added, and unannotated values
      are converted by `to_json_form`.
    """

    def __init__(self, *, is_raw: bool = False, is_result: bool = False) -> None:
        self.is_raw = is_raw
        self.is_result = is_result
        #: Lets a recursive type refer to its own serializer.
        self._records: dict[typing.Any, Serializer] = {}

    def of(self, kind: typing.Any, path: str) -> Serializer:
        origin, arguments = typing.get_origin(kind) or kind, typing.get_args(kind)
        if origin in (typing.Union, types.UnionType):
            return self._union(arguments, path)
        if dataclasses.is_dataclass(origin) and (self.is_raw or not _is_attempt_scoped(origin)):
            return self._records.get(origin) or _Record(self, origin, path).serializer
        if self.is_raw:
            return self._raw(kind, origin, arguments, path)
        if origin in (typing.Any, object) or isinstance(origin, typing.TypeVar):
            return _UNANNOTATED_RESULT if self.is_result else _UNANNOTATED
        if origin in _SCALARS:
            return _SCALARS[origin]
        if origin in _ARRAYS:
            return self._array(origin, arguments, path)
        if origin in (dict, collections.abc.Mapping):
            return self._mapping(arguments, path)
        if origin is typing.Literal and all(type(value) in (str, int, bool, type(None)) for value in arguments):
            return _literal_serializer(arguments)
        # Type aliases, `NewType` and qualifiers stand for the type that they wrap.
        inner = getattr(origin, "__value__", None) or getattr(origin, "__supertype__", None)
        if inner or getattr(origin, "__name__", "") in ("Annotated", "Required", "NotRequired", "ReadOnly"):
            return self.of(inner or arguments[0], path)
        if isinstance(origin, type) and (serializer := self._class(origin, path)):
            return serializer
        fix = "use `apus.current` instead" if _is_attempt_scoped(kind) else "pass an id, or a dataclass with supported fields"
        raise TypeError(f"{path}: values of type {getattr(kind, '__name__', kind)} cannot be serialized: {fix}")

    def _class(self, kind: typing.Any, path: str) -> Serializer | None:
        if issubclass(kind, pathlib.PurePath):
            return _scalar(kind, os.fspath, kind)
        if issubclass(kind, enum.Enum) and all(type(member.value) in (str, int, float, bool, type(None)) for member in kind):
            values = [member.value for member in kind]
            name = f"{kind.__name__} ({' or '.join(map(repr, values)):.200})"
            return _scalar(kind, operator.attrgetter("value"), kind, [JSON_KINDS[type(value)] for value in values], name)
        if typing.is_typeddict(kind) or issubclass(kind, tuple) and hasattr(kind, "_field_defaults"):
            return self._records.get(kind) or _Record(self, kind, path).serializer
        return _model_serializer(kind, self.is_result) if hasattr(kind, "model_validate_json") else None

    def _raw(self, kind: typing.Any, origin: typing.Any, arguments: tuple[typing.Any, ...], path: str) -> Serializer:
        if kind in (int, str, bool, float):
            return _SCALARS[kind]
        if origin is list and arguments:
            container = self._array(list, arguments, path)
        elif origin is dict and len(arguments) == 2:
            container = self._mapping((typing.Any, arguments[1]), path)
        else:
            return PASSTHROUGH
        return Serializer("", ANY_JSON_KIND, read=lambda data, path: container.load(data, path) if isinstance(data, origin) else data)

    def _union(self, kinds: tuple[typing.Any, ...], path: str) -> Serializer:
        if self.is_raw and (len(kinds) > 2 or type(None) not in kinds):
            return PASSTHROUGH
        # The narrowest member goes first: 3 is also a valid float, and an object may omit fields that have defaults.
        members = [_SCALARS[kind] if kind is type(None) else self.of(kind, path) for kind in kinds]
        members.sort(key=lambda member: (member.name == "float", len(member.field_names or ()), member.name != "None"))
        for index, member in enumerate(members):
            for other in [] if self.is_raw else members[:index]:
                if member.is_ambiguous_with(other):
                    raise TypeError(f"{path}: JSON cannot distinguish {other.name} from {member.name}: annotate only one of them")
        return _union_serializer(members, self.is_result)

    def _array(self, origin: typing.Any, arguments: tuple[typing.Any, ...], path: str) -> Serializer:
        accepted, constructor = _ARRAYS[origin]
        is_fixed = origin is tuple and bool(arguments) and arguments[-1] is not Ellipsis
        elements = [
            self.of(kind, f"{path}[{index if is_fixed else '...'}]")
            for index, kind in enumerate(arguments or (typing.Any,))
            if kind not in (Ellipsis, ())
        ]

        def convert(method: str, values: typing.Any, path: str) -> list[typing.Any]:
            if is_fixed and len(values) != len(elements):
                raise Mismatch(path, f"must have {len(elements)} elements, got {len(values)}")
            return [getattr(elements[index if is_fixed else 0], method)(value, f"{path}[{index}]") for index, value in enumerate(values)]

        def write(value: typing.Any, path: str) -> list[typing.Any]:
            data = convert("dump", value, path)
            if not isinstance(value, (set, frozenset)):
                return data
            if not self.is_result and any(isinstance(item, tuple) for item in data):
                raise Mismatch(path, "its tuples would arrive as lists, which a set cannot hold. Annotate them, as in set[tuple[int, int]]")
            # The order of a set differs between processes, and an idempotency key needs equal calls to have equal payloads.
            return sorted(data, key=lambda item: json.dumps(item, default=repr))

        return Serializer(
            origin.__name__,
            frozenset({"array"}),
            lambda value: isinstance(value, accepted),
            write,
            lambda data, path: constructor(convert("load", data, path)),
        )

    def _mapping(self, arguments: tuple[typing.Any, ...], path: str) -> Serializer:
        keys, items = (self.of(kind, f"{path}[...]") for kind in arguments or (typing.Any, typing.Any))
        has_string_keys = keys in (PASSTHROUGH, _UNANNOTATED, _UNANNOTATED_RESULT) or keys.json_kinds == {"string"}
        if not has_string_keys and keys.json_kinds & {"string", "array", "object"}:
            raise TypeError(f"{path}: {keys.name} cannot be the key of a JSON object: use one scalar type, or a list of pairs")

        def write(value: typing.Any, path: str) -> dict[typing.Any, typing.Any]:
            if keys is _UNANNOTATED:
                _write_unannotated(dict.fromkeys(value), path)
            names = [_converted_key(key) if keys is _UNANNOTATED_RESULT else keys.dump(key, f"{path}: the key {key!a:.80}") for key in value]
            return {name if has_string_keys else json.dumps(name): items.dump(item, f"{path}.{name}") for name, item in zip(names, value.values())}

        def read_key(name: str, path: str) -> typing.Any:
            try:
                return keys.load(name if has_string_keys else json.loads(name), path)
            except ValueError:
                raise Mismatch.expected(keys.name, name, path) from None

        def read(data: dict[str, typing.Any], path: str) -> dict[typing.Any, typing.Any]:
            # An earlier version of the function may have had a model here.
            return {
                read_key(name, f"{path}: the key {name!a:.80}"): items.load(item, f"{path}.{name}")
                for name, item in data.items()
                if name != UNSET_MEMBER
            }

        return Serializer("dict", _JSON_OBJECT, lambda value: isinstance(value, collections.abc.Mapping), write, read)


def _literal_serializer(values: tuple[typing.Any, ...]) -> Serializer:
    name = " or ".join(f"{value!r}" for value in values)

    def accepts(value: typing.Any) -> bool:
        # `True == 1`, so the type is compared too.
        return any(type(value) is type(allowed) and value == allowed for allowed in values)

    def read(data: typing.Any, path: str) -> typing.Any:
        if not accepts(data):
            raise Mismatch.expected(name, data, path)
        return data

    return Serializer(name, frozenset(JSON_KINDS[type(value)] for value in values), accepts, read=read, is_verbatim=True)


def _union_serializer(members: list[Serializer], is_result: bool) -> Serializer:
    name = " or ".join(member.name for member in members)
    has_several_records = sum(member.field_names is not None for member in members) > 1
    has_model = any(isinstance(member, _ModelSerializer) for member in members)
    # Only records and models can read the JSON of another member.
    needs_round_trip = has_several_records or has_model and sum(member.name != "None" for member in members) > 1

    def load_member(member: Serializer, data: typing.Any, path: str) -> typing.Any:
        # A member that ignores unknown keys must not claim the object of another member, which may exist only in newer code.
        if has_several_records and isinstance(data, dict) and (unknown := member.unknown_keys(data)):
            raise Mismatch(path, f"{path} has no field {min(unknown)!r}")
        return member.load(data, path)

    def first_match(
        candidates: list[Serializer],
        convert: collections.abc.Callable[[Serializer, typing.Any, str], typing.Any],
        value: typing.Any,
        path: str,
    ) -> typing.Any:
        errors = []
        for member in candidates:
            try:
                return convert(member, value, path)
            except Mismatch as error:
                errors.append((member.name, error))
        if len(errors) > 1:
            raise Mismatch(path, f"{path} matches no member of its union. " + ". ".join(f"As {member}: {error}" for member, error in errors))
        raise errors[0][1] if errors else Mismatch.expected(name, value, path)

    def read(data: typing.Any, path: str) -> typing.Any:
        return first_match([member for member in members if member.can_load(data)], load_member, data, path)

    def write(value: typing.Any, path: str) -> typing.Any:
        data = first_match([member for member in members if member.accepts(value)], Serializer.dump, value, path)
        return _verified(read, value, data, path, is_result) if needs_round_trip or data is None and value is not None else data

    return (_ModelSerializer if has_model else Serializer)(
        name,
        frozenset().union(*(member.json_kinds for member in members)),
        lambda value: any(member.accepts(value) for member in members),
        write,
        read,
    )


def _model_serializer(kind: typing.Any, is_result: bool) -> Serializer:
    def read(data: typing.Any, path: str) -> typing.Any:
        try:
            return load_model(kind, data)
        except ValueError as error:
            raise Mismatch(path, f"{error}") from None

    def write(model: typing.Any, path: str) -> typing.Any:
        missing = [name for name, info in kind.model_fields.items() if info.exclude and info.is_required()]
        if missing and not is_result:
            raise Mismatch(path, f"{path}.{missing[0]}: {EXCLUDED_FIELD_ERROR}")
        try:
            for data in model_encodings(model, path):
                try:
                    if not is_result:
                        return _verified(read, model, data, path)
                    # Programs in any language read results, so these have no member of the library's own.
                    plain = without_unset_members(data)
                    # A result without a required field cannot be read as its model, but it can as JSON.
                    return plain if missing else _verified(read, model, plain, path, is_result)
                except (Mismatch, NotJSON) as error:
                    failure = error
        except ValueError as error:
            raise Mismatch(path, f"{error}") from None
        raise failure

    return _ModelSerializer(
        kind.__name__,
        _JSON_OBJECT,
        lambda value: type(value) is kind,
        write,
        read,
        field_names=frozenset(kind.model_fields),
        unknown_keys=functools.partial(unknown_model_keys, kind),
    )


class _Record:
    """Converts a dataclass, `TypedDict` or `NamedTuple` to and from a JSON object."""

    def __init__(self, factory: SerializerFactory, kind: typing.Any, path: str) -> None:
        self.factory = factory
        self.kind = kind
        self.is_dict = typing.is_typeddict(kind)
        self.hints = typing.get_type_hints(kind, include_extras=self.is_dict)
        #: The constructor's parameters, and whether each is required.
        self.parameters = self._find_parameters()
        fields = dataclasses.fields(kind) if dataclasses.is_dataclass(kind) and not factory.is_raw else ()
        self.non_init_fields = {field.name: field for field in fields if not field.init}
        self.has_custom_construction = bool(fields) and self._detect_custom_construction()
        self.serializer = factory._records[kind] = Serializer(
            kind.__name__,
            _JSON_OBJECT,
            lambda value: type(value) is (dict if self.is_dict else kind),
            self.write,
            self.read,
            field_names=frozenset(self.parameters),
            unknown_keys=self.unknown_keys,
        )
        self.serializers = {name: factory.of(self.hints.get(name, typing.Any), f"{path}.{name}") for name in self.parameters}

    def _find_parameters(self) -> dict[str, bool]:
        kind = self.kind
        if self.is_dict:
            # `__required_keys__` misses these qualifiers in string annotations.
            qualifiers = {name: getattr(typing.get_origin(hint), "__name__", "") for name, hint in self.hints.items()}
            return {name: word == "Required" or word != "NotRequired" and name in kind.__required_keys__ for name, word in qualifiers.items()}
        if issubclass(kind, tuple) and hasattr(kind, "_fields"):
            return {name: name not in kind._field_defaults for name in kind._fields}
        return {
            field.name: field.default is dataclasses.MISSING and field.default_factory is dataclasses.MISSING
            for field in dataclasses.fields(kind)
            if field.init
        }

    def _detect_custom_construction(self) -> bool:
        """Whether constructing the dataclass may do more than store its arguments."""
        kind = self.kind
        attributes = [vars(base).get(name) for base in kind.__mro__ for name in self.parameters]
        return (
            hasattr(kind, "__post_init__")
            or len(kind.__dataclass_fields__) != len(self.parameters)
            or getattr(getattr(kind.__init__, "__code__", None), "co_filename", "") != "<string>"
            or kind.__setattr__ is not object.__setattr__
            and not kind.__dataclass_params__.frozen
            or any(hasattr(attribute, "__set__") and not isinstance(attribute, types.MemberDescriptorType) for attribute in attributes)
        )

    def unknown_keys(self, data: dict[str, typing.Any]) -> set[str]:
        return {key for key in data if key not in self.parameters and key not in self.non_init_fields and key != UNSET_MEMBER}

    def _check_keys(self, data: dict[str, typing.Any], path: str, *, allows_unknown: bool) -> None:
        if data.keys() == self.parameters.keys():
            return
        problems = [f"{path}.{name} is missing" for name, is_required in self.parameters.items() if is_required and name not in data]
        problems += [] if allows_unknown else [f"{path} has no field {name!r}" for name in sorted(self.unknown_keys(data), key=str)]
        if problems:
            raise Mismatch(path, "; ".join(problems))

    def _field_serializer(self, name: str, path: str) -> Serializer:
        """Built on first use for `init=False` fields, which may have any type as long as the constructor recreates them."""
        if name in self.serializers:
            return self.serializers[name]
        try:
            # A separate factory, because a failure leaves incomplete serializers behind.
            self.serializers[name] = SerializerFactory(is_result=self.factory.is_result).of(self.hints[name], f"{path}.{name}")
        except TypeError as error:
            raise Mismatch(path, f"{error}. If the field is only a cache, mark it with compare=False") from None
        return self.serializers[name]

    def write(self, value: typing.Any, path: str) -> dict[str, typing.Any]:
        if self.is_dict:
            self._check_keys(value, path, allows_unknown=False)
            return {name: self.serializers[name].dump(item, f"{path}.{name}") for name, item in value.items() if name != UNSET_MEMBER}
        data = {name: self.serializers[name].dump(getattr(value, name), f"{path}.{name}") for name in self.parameters}
        if self.non_init_fields:
            data |= self._write_non_init_fields(value, _reload(self.read, data, path), path)
        has_other_attributes = len(getattr(value, "__dict__", ())) > len(data)
        needs_round_trip = self.has_custom_construction or has_other_attributes
        return _verified(self.read, value, data, path, self.factory.is_result) if needs_round_trip else data

    def _write_non_init_fields(self, value: typing.Any, copy: typing.Any, path: str) -> dict[str, typing.Any]:
        """Only those that the constructor does not recreate, because earlier releases reject a payload that has one."""
        data = {}
        for name, field in self.non_init_fields.items():
            item = getattr(value, name, ABSENT)
            # With `compare=False`, a field may be a cache of any type, or a reference back to the parent object.
            if item is ABSENT or not field.compare and dataclasses.is_dataclass(item):
                continue
            differs = not is_exact_copy(item, getattr(copy, name, ABSENT))
            # A factory that reads the clock, such as `date.today`, agrees with the copy now but not in the worker.
            may_vary = field.default_factory is not dataclasses.MISSING and isinstance(item, (str, int, float, datetime.date)) and bool(item)
            if not differs and not may_vary:
                continue
            with contextlib.suppress(*([Mismatch, NotJSON] if not differs or not field.compare else [])):
                dumped = self._field_serializer(name, path).dump(item, f"{path}.{name}")
                to_json(dumped, f"{path}.{name}")
                data[name] = dumped
        return data

    def read(self, data: dict[str, typing.Any], path: str) -> typing.Any:
        self._check_keys(data, path, allows_unknown=self.factory.is_result)
        arguments = {name: self.serializers[name].load(item, f"{path}.{name}") for name, item in data.items() if name in self.parameters}
        try:
            value = self.kind(
                **(aliased_arguments(self.kind, arguments) if "__pydantic_fields__" in vars(self.kind) and not self.factory.is_raw else arguments)
            )
        except ValueError as error:
            # For a raw payload, the error counts as one of the task function.
            if self.factory.is_raw:
                raise
            raise Mismatch(path, f"{error}") from None
        for name in self.non_init_fields:
            if name in data:
                # This also works for a frozen dataclass.
                object.__setattr__(value, name, self._field_serializer(name, path).load(data[name], f"{path}.{name}"))
        return value
