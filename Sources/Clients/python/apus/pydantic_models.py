"""Converts pydantic models to JSON from which validation restores them.

`model_dump` alone is not reversible. It writes serialization aliases where validation expects validation aliases, and forgets which fields were
set. So the dump is walked together with the model, and corrected at every depth. Excluded fields stay excluded, because they may be secret.

Unset fields are sent with their values, since a default may come from a factory or differ in the worker, and `apus:unset` lists their names.
Earlier releases ignore that member unless the model forbids or keeps extra fields. Such a model omits fields that hold their default instead.
"""

from __future__ import annotations

import collections
import collections.abc
import contextlib
import dataclasses
import functools
import typing

from apus.comparison import is_exact_copy, is_model_instance
from apus.encoding import to_json
from apus.limits import UNSET_MEMBER

_AliasPath = list[typing.Any]
_CACHED_MODELS = 1024
_LEAF_TYPES = frozenset({str, int, float, bool, type(None)})


class _ModelField(typing.NamedTuple):
    name: str
    #: The `FieldInfo` of pydantic.
    info: typing.Any
    #: The key that `model_dump(by_alias=True)` writes.
    dump_key: str
    #: Where validation looks for the value. That is `[dump_key]` if possible.
    input_path: _AliasPath


def _model_config(kind: typing.Any) -> typing.Any:
    return getattr(kind, "model_config", None) or getattr(kind, "__pydantic_config__", {})


def _input_paths(kind: typing.Any, name: str, info: typing.Any) -> list[_AliasPath]:
    """All locations at which validation accepts a field."""
    config = _model_config(kind)
    alias = config.get("validate_by_alias", True) and (info.validation_alias or info.alias) or name
    paths = [getattr(choice, "path", [choice]) for choice in getattr(alias, "choices", [alias])]
    return [*paths, [name]] if config.get("populate_by_name") or config.get("validate_by_name") else paths


@functools.lru_cache(maxsize=_CACHED_MODELS)
def _model_fields(kind: typing.Any) -> list[_ModelField]:
    """The fields of a model or a pydantic dataclass."""
    fields = []
    for name, info in (getattr(kind, "model_fields", None) or getattr(kind, "__pydantic_fields__", {})).items():
        dump_key, paths = info.serialization_alias or info.alias or name, _input_paths(kind, name, info)
        fields.append(_ModelField(name, info, dump_key, [dump_key] if [dump_key] in paths else paths[0]))
    return fields


def unknown_model_keys(kind: typing.Any, data: dict[str, typing.Any]) -> set[str]:
    """The keys that validation would discard."""
    if _model_config(kind).get("extra") == "allow" or kind.__pydantic_root_model__ or kind.__pydantic_decorators__.model_serializers:
        return set()
    # Aliases are final only once forward references are resolved.
    kind.model_rebuild(raise_errors=False)
    unknown = set(data) - {UNSET_MEMBER}
    for field in _model_fields(kind):
        unknown -= {field.dump_key, *(path[0] for path in _input_paths(kind, field.name, field.info))}
    return unknown


def aliased_arguments(kind: typing.Any, values: dict[str, typing.Any]) -> dict[str, typing.Any]:
    """Converts values by field name to keyword arguments for the constructor of a pydantic dataclass."""
    arguments: dict[str, typing.Any] = {}
    for field in _model_fields(kind):
        if field.name in values:
            _store_at(arguments, field.input_path, values[field.name])
    return arguments


def model_encodings(model: typing.Any, path: str) -> collections.abc.Iterator[typing.Any]:
    """Yields JSON forms of a model, best first. The caller sends the first one that survives a round trip.

    The second form is for defaults that do not pass validation, as in `name: str = None`.
    """
    dump = functools.partial(model.model_dump, mode="json", by_alias=True, round_trip=True, warnings=False)
    try:
        data = dump()
    except (TypeError, ValueError) as error:
        # pydantic does not report which field it could not serialize.
        for name in type(model).model_fields:
            try:
                dump(include={name})
            except (TypeError, ValueError):
                raise ValueError(f"{path}.{name}: pydantic cannot convert it to JSON ({error}). Add a field_serializer and a validator") from None
        raise
    yield _correct_dump(model, data, omits_defaults=False)
    yield _correct_dump(model, data, omits_defaults=True)


def _correct_dump(value: typing.Any, data: typing.Any, omits_defaults: bool) -> typing.Any:
    """Returns a corrected copy of `data`, the dump of `value`. A part to which a custom serializer gave another shape is left as it is."""
    if type(data) in _LEAF_TYPES:
        return data
    if getattr(value, "__pydantic_root_model__", False):
        return _correct_dump(value.root, data, omits_defaults)
    if isinstance(data, dict) and _has_pydantic_fields(value):
        return _correct_fields(value, data, omits_defaults)
    # The elements of a set cannot be matched with their JSON after validation, so `apus:unset` would have no effect.
    omits_defaults = omits_defaults or isinstance(value, (set, frozenset))
    corrected = data.copy()
    for key, child in _paired_children(value, data):
        corrected[key] = _correct_dump(child, data[key], omits_defaults)
    # The order of a set differs between processes, and an idempotency key needs equal calls to have equal payloads.
    return sorted(corrected, key=to_json) if isinstance(value, (set, frozenset)) and isinstance(corrected, list) else corrected


def _correct_fields(model: typing.Any, data: dict[str, typing.Any], omits_defaults: bool) -> dict[str, typing.Any]:
    ignores_extra = _model_config(type(model)).get("extra") in (None, "ignore")
    fields_set = getattr(model, "model_fields_set", None)
    corrected, moved, unset = dict(data), [], []
    for field in _model_fields(model.__class__):
        if field.dump_key not in data or not hasattr(model, field.name):
            continue
        value = getattr(model, field.name)
        is_unset = fields_set is not None and field.name not in fields_set
        if is_unset and (omits_defaults or not ignores_extra) and _holds_default(field.info, value):
            corrected.pop(field.dump_key, None)
            continue
        dumped = _correct_dump(value, data[field.dump_key], omits_defaults)
        if field.input_path == [field.dump_key] or ignores_extra:
            # Readers in other languages expect the serialization alias, so it stays wherever it does no harm.
            corrected[field.dump_key] = dumped
        else:
            corrected.pop(field.dump_key, None)
        if field.input_path != [field.dump_key]:
            moved.append((field.input_path, dumped))
        if is_unset:
            unset.append(field.name)
    for path, dumped in moved:
        _store_at(corrected, path, dumped)
    return corrected | {UNSET_MEMBER: unset} if unset and ignores_extra else corrected


def _holds_default(info: typing.Any, value: typing.Any) -> bool:
    """Whether the worker arrives at the same value if the field is omitted."""
    if typing.get_origin(info.annotation) is typing.Literal and len(typing.get_args(info.annotation)) == 1:
        # A union needs its discriminator.
        return False
    if info.default_factory is None:
        return is_exact_copy(value, info.default)
    # In general a factory, such as `date.today`, may return another value in the worker. An empty value is trusted to repeat.
    if info.default_factory is type(value) and is_model_instance(value) and not value.model_fields_set:
        return all(_holds_default(field.info, getattr(value, field.name)) for field in _model_fields(value.__class__))
    if isinstance(value, (list, dict, set, frozenset, tuple)) and not value:
        with contextlib.suppress(TypeError):
            return is_exact_copy(value, info.default_factory())
    return False


def load_model(kind: typing.Any, data: typing.Any) -> typing.Any:
    text = to_json(data)
    if UNSET_MEMBER.encode() not in text:
        return kind.model_validate_json(text)
    model = kind.model_validate_json(to_json(without_unset_members(data)))
    _restore_unset(model, data)
    return model


def without_unset_members(data: typing.Any) -> typing.Any:
    if isinstance(data, dict):
        return {key: without_unset_members(item) for key, item in data.items() if key != UNSET_MEMBER}
    return [without_unset_members(item) for item in data] if isinstance(data, list) else data


def _restore_unset(value: typing.Any, data: typing.Any) -> None:
    if type(data) in _LEAF_TYPES or isinstance(value, (set, frozenset)):
        return
    if getattr(value, "__pydantic_root_model__", False):
        _restore_unset(value.root, data)
    elif isinstance(data, dict) and _has_pydantic_fields(value):
        unset = data.get(UNSET_MEMBER)
        for field in _model_fields(value.__class__):
            if isinstance(unset, list) and field.name in unset and is_model_instance(value):
                value.model_fields_set.discard(field.name)
            with contextlib.suppress(AttributeError, LookupError, TypeError):
                inner = data
                for key in field.input_path:
                    inner = inner[key]
                _restore_unset(getattr(value, field.name), inner)
    else:
        for key, child in _paired_children(value, data):
            _restore_unset(child, data[key])


def _has_pydantic_fields(value: typing.Any) -> bool:
    return is_model_instance(value) or hasattr(type(value), "__pydantic_fields__")


def _paired_children(value: typing.Any, data: typing.Any) -> collections.abc.Iterable[tuple[typing.Any, typing.Any]]:
    """Pairs each key or index of `data` with the element of the container `value` that it stands for."""
    if dataclasses.is_dataclass(value):
        value = {field.name: getattr(value, field.name, None) for field in dataclasses.fields(value)}
    if isinstance(data, dict) and isinstance(value, collections.abc.Mapping) and len(data) == len(value):
        # Keys that were converted to strings or aliased are still in the same order.
        return value.items() if value.keys() == data.keys() else zip(data, value.values())
    if isinstance(data, list) and isinstance(value, (list, tuple, set, frozenset, collections.deque)) and len(data) == len(value):
        return enumerate(value)
    return ()


def _store_at(container: typing.Any, path: _AliasPath, value: typing.Any) -> None:
    """Stores a value at an alias path, and creates the objects and arrays on the way."""
    key, *rest = path
    if isinstance(key, int):
        container.extend([None] * (max(key + 1, -key) - len(container)))
    if rest:
        kind = list if isinstance(rest[0], int) else dict
        existing = container[key] if isinstance(key, int) else container.get(key)
        inner = kind(existing) if isinstance(existing, (list, dict)) and isinstance(existing, kind) else kind()
        _store_at(inner, rest, value)
        value = inner
    container[key] = value
