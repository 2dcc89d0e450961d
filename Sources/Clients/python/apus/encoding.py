"""Converts values to JSON and text that nodes accept."""

from __future__ import annotations

import json
import math
import re
import typing

from apus.errors import NotJSON
from apus.limits import MAX_JSON_DEPTH

#: `json.dumps` with options would create an encoder for each call.
_encode = json.JSONEncoder(allow_nan=False, separators=(",", ":")).encode


def to_json(value: typing.Any, path: str = "") -> bytes:
    """Raises `NotJSON` with the path of the part that JSON cannot represent. `path` names the value itself."""
    # Most task functions return None.
    if value is None:
        return b"null"
    try:
        text = _encode(value)
        if "\\ud" in text and not is_valid_unicode(json.dumps(value, ensure_ascii=False)):
            raise ValueError("an unpaired surrogate")
    except (TypeError, ValueError, RecursionError) as error:
        raise NotJSON(describe_non_json(value, path, ()) or f"{path or 'the body'} is not valid JSON: {error}") from None
    return text.encode()


def is_valid_unicode(text: str) -> bool:
    """False if it has an unpaired surrogate, which Python produces for a file name that is not UTF-8."""
    try:
        text.encode("utf-16", "surrogatepass").decode("utf-16")
    except UnicodeDecodeError:
        return False
    return True


def describe_non_json(value: typing.Any, path: str, ancestors: tuple[int, ...]) -> str | None:
    """Describes the first part of a value that JSON cannot represent. `ancestors` are the ids of the containers around the value."""
    name = path or "the body"
    if value is None or isinstance(value, int):
        return None
    if isinstance(value, float):
        return None if math.isfinite(value) else f"{name} is {json.dumps(float(value))}, which JSON cannot represent"
    if isinstance(value, str):
        return None if is_valid_unicode(value) else f"{name} has an unpaired surrogate, which JSON cannot represent: {value!a:.80}"
    if not isinstance(value, (dict, list, tuple)):
        return f"{name} is of type {type(value).__name__}, which JSON cannot represent"
    if id(value) in ancestors:
        return f"{name} contains itself"
    if len(ancestors) == MAX_JSON_DEPTH:
        return f"{name} is nested deeper than {MAX_JSON_DEPTH}"
    ancestors += (id(value),)
    if not isinstance(value, dict):
        return next(filter(None, (describe_non_json(element, f"{path}[{index}]", ancestors) for index, element in enumerate(value))), None)
    for key, element in value.items():
        if not isinstance(key, (str, int, float, type(None))):
            return f"{name} has a key of type {type(key).__name__}, which JSON cannot represent: {key!r:.80}"
        inner = f"{path}.{key}".lstrip(".") if re.fullmatch(r"[\w-]+", f"{key}") else f"{path}[{key!a:.80}]"
        found = describe_non_json(key, f"the key {inner}", ancestors) or describe_non_json(element, inner, ancestors)
        if found:
            return found
    return None


def safe_text(value: typing.Any) -> str:
    """Converts any value to a string that can be sent. Unpaired surrogates are escaped."""
    try:
        return str(value).encode("utf-8", "backslashreplace").decode()
    except Exception as error:  # noqa: BLE001  A user-defined exception may have a broken `__str__`.
        return f"{type(value).__name__} (converting it to a string raised {type(error).__name__})"


def truncate_middle(text: str, limit: int, gap: str = " ...\n  ... ") -> str:
    """Shortens a text to `limit` bytes by removing its middle. Two thirds go to the end, the most useful part of a traceback."""
    data = text.encode()
    if len(data) <= limit:
        return text
    third = (limit - len(gap)) // 3
    return data[:third].decode(errors="ignore") + gap + data[-2 * third :].decode(errors="ignore")


def one_line(value: typing.Any, limit: int) -> str:
    """Collapses whitespace, and truncates to `limit` bytes."""
    data = " ".join(safe_text(value)[: 4 * limit].split()).encode()
    return data.decode() if len(data) <= limit else data[: limit - 4].decode(errors="ignore") + " ..."
