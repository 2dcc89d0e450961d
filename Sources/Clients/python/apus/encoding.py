"""Converts values to JSON and text that nodes accept."""

from __future__ import annotations

import json
import math
import re
import typing

from apus.errors import NotJSON
from apus.limits import MAX_JSON_DEPTH


def to_json(value: typing.Any, place: str = "") -> bytes:
    """Raises `_NoJSON`, which names the part that JSON does not have."""
    try:
        text = json.dumps(value, allow_nan=False, separators=(",", ":"))
        if "\\ud" in text and not is_valid_unicode(json.dumps(value, ensure_ascii=False)):
            raise ValueError("half of a surrogate pair")
    except (TypeError, ValueError, RecursionError) as error:
        raise NotJSON(describe_non_json(value, place, ()) or f"{place or 'the body'} is no JSON: {error}") from None
    return text.encode()


def is_valid_unicode(text: str) -> bool:
    """False: it has half of a surrogate pair, as Python makes of a file name that is not UTF-8."""
    try:
        text.encode("utf-16", "surrogatepass").decode("utf-16")
    except UnicodeDecodeError:
        return False
    return True


def describe_non_json(value: typing.Any, place: str, around: tuple[int, ...]) -> str | None:
    """A sentence about the first part of a value that JSON does not have. `around`: what it is in."""
    name = place or "the body"
    if value is None or isinstance(value, int):
        return None
    if isinstance(value, float):
        return None if math.isfinite(value) else f"{name} is {json.dumps(float(value))}, which JSON does not have"
    if isinstance(value, str):
        return None if is_valid_unicode(value) else f"{name} has half of a surrogate pair, which JSON does not have: {value!a:.80}"
    if not isinstance(value, (dict, list, tuple)):
        return f"{name} is of type {type(value).__name__}, which JSON does not have"
    if id(value) in around:
        return f"{name} contains itself"
    if len(around) == MAX_JSON_DEPTH:
        return f"{name} is nested deeper than {MAX_JSON_DEPTH}"
    around += (id(value),)
    if not isinstance(value, dict):
        return next(filter(None, (describe_non_json(element, f"{place}[{index}]", around) for index, element in enumerate(value))), None)
    for key, element in value.items():
        if not isinstance(key, (str, int, float, type(None))):
            return f"{name} has a key of type {type(key).__name__}, which JSON does not have: {key!r:.80}"
        inner = f"{place}.{key}".lstrip(".") if re.fullmatch(r"[\w-]+", f"{key}") else f"{place}[{key!a:.80}]"
        found = describe_non_json(key, f"the key {inner}", around) or describe_non_json(element, inner, around)
        if found:
            return found
    return None


def safe_text(value: typing.Any) -> str:
    """Something as a text that can be sent, whatever it is: halves of surrogate pairs are escaped."""
    try:
        return str(value).encode("utf-8", "backslashreplace").decode()
    except Exception as error:  # noqa: BLE001  An exception of a user may have a faulty `__str__`.
        return f"{type(value).__name__}, whose text raises {type(error).__name__}"


def truncate_middle(text: str, limit: int, gap: str = " ...\n  ... ") -> str:
    """A text of more than `limit` bytes loses its middle. Twice as much is kept of its end, where a trace says most."""
    data = text.encode()
    if len(data) <= limit:
        return text
    third = (limit - len(gap)) // 3
    return data[:third].decode(errors="ignore") + gap + data[-2 * third:].decode(errors="ignore")


def one_line(value: typing.Any, limit: int) -> str:
    """One line of at most `limit` bytes."""
    data = " ".join(safe_text(value)[:4 * limit].split()).encode()
    return data.decode() if len(data) <= limit else data[:limit - 4].decode(errors="ignore") + " ..."
