"""Validates request fields as a node does: all errors are reported together, with the same messages."""

from __future__ import annotations

import collections.abc
import datetime
import math
import re
import typing

from .problems import ERRORS, JSON, pointer, quoted, unknown_name

HORIZON = 31_536_000
DAY = 86_400
RETRIES = 100
KEY_BYTES = 255
NAME_BYTES = 63
NAME = re.compile(r"[a-z0-9][a-z0-9._-]{0,62}", re.ASCII)
NAME_RULE = "must be 1 to 63 lowercase letters, digits, dots, underscores or hyphens, starting with a letter or digit"
SIGNAL_RULE = "must be 1 to 200 bytes long, without control characters"
_RFC3339 = re.compile(r"(\d{4}-\d\d-\d\d)[Tt](\d\d:\d\d):(\d\d)(?:\.(\d+))?([Zz]|[+-]\d\d:\d\d)", re.ASCII)
_PRIORITIES = {"low": 2, "normal": 5, "high": 8, "critical": 10}
_KINDS: list[tuple[typing.Any, str]] = [
    (dict, "an object"),
    (list, "an array"),
    (str, "a string"),
    (bool, "a boolean"),
    ((int, float), "a number"),
    (type(None), "null"),
]


def kind(value: typing.Any) -> str:
    return next(name for kinds, name in _KINDS if isinstance(value, kinds))


def is_signal(name: str) -> bool:
    return 1 <= len(name.encode()) <= 200 and not re.search(r"[\0-\x1f\x7f]", name)


def shown(value: float) -> str:
    number = float(value)
    if math.isinf(number):
        return "a number that is too large"
    return str(int(number)) if number.is_integer() and abs(number) < 2**63 else repr(number)


def instant(text: str) -> int | None:
    """Converts an RFC 3339 time to Unix milliseconds."""
    found = _RFC3339.fullmatch(text)
    if not found:
        return None
    date, time, second, fraction, zone = found.groups()
    if int(second) > 60:
        return None
    try:
        moment = datetime.datetime.fromisoformat(f"{date}T{time}:00{'+00:00' if zone in 'Zz' else zone}")
    except ValueError:
        return None
    return (int(moment.timestamp()) + int(second)) * 1000 + int(((fraction or "") + "000")[:3])


def rfc3339(milliseconds: int) -> str:
    moment = datetime.datetime(1970, 1, 1) + datetime.timedelta(milliseconds=milliseconds)
    return moment.isoformat(timespec="milliseconds") + "Z"


class Reader:
    """Collects validation errors. An invalid or null field reads as None."""

    def __init__(self) -> None:
        self.errors: list[JSON] = []

    def report(self, place: str, detail: str) -> None:
        if len(self.errors) < ERRORS:
            self.errors.append({"pointer": place, "detail": detail})

    def is_wrong(self, place: str) -> bool:
        return any(error["pointer"].startswith(place) for error in self.errors)

    def members(self, value: JSON, names: collections.abc.Collection[str], place: str = "") -> collections.abc.Iterator[tuple[str, typing.Any, str]]:
        """The name, value and JSON pointer of each allowed member. See `unknown_name` for other members."""
        for name, member in value.items():
            inner = place + pointer(name)
            if name in names:
                yield name, member, inner
            else:
                self.report(inner, unknown_name("field", name, names))

    def a(self, expected: typing.Any, value: typing.Any, place: str, text: str, *, or_null: bool = True) -> bool:
        """Whether the value has the expected type. A mismatch is reported, unless it is an allowed null."""
        fits = isinstance(value, expected) and (expected is bool or not isinstance(value, bool))
        if not fits and (value is not None or not or_null):
            self.report(place, f"must be {text}, got {kind(value)}")
        return fits

    def string(self, value: typing.Any, place: str, expected: str = "a string", *, or_null: bool = True) -> str | None:
        return value if self.a(str, value, place, expected, or_null=or_null) else None

    def boolean(self, value: typing.Any, place: str) -> bool | None:
        return value if self.a(bool, value, place, "true or false") else None

    def word(self, value: typing.Any, place: str, words: collections.abc.Iterable[str]) -> str | None:
        listed = ", ".join(f'"{word}"' for word in words)
        text = self.string(value, place, f"one of {listed}")
        if text is None or text in words:
            return text
        self.report(place, f"must be one of {listed}, got {quoted(text)}")
        return None

    def text(self, value: typing.Any, place: str, limit: int) -> str | None:
        """A string of 1 to `limit` bytes."""
        text = self.string(value, place)
        if text is None or 1 <= len(text.encode()) <= limit:
            return text
        self.report(place, f"must be 1 to {limit} bytes long, got {len(text.encode())}")
        return None

    def key(self, value: typing.Any, place: str) -> str | None:
        text = self.text(value, place, KEY_BYTES)
        if text and text.startswith("\0"):
            self.report(place, "must not start with U+0000, which is reserved for internal keys")
            return None
        return text

    def signal(self, value: JSON, place: str) -> str | None:
        """The name in `{"signal": NAME}`."""
        for _, member, inner in list(self.members(value, ["signal"], place)):
            name = self.string(member, inner, "a signal name", or_null=False)
            if name is None or is_signal(name):
                return name
            self.report(inner, f"{SIGNAL_RULE}, got {quoted(name)}")
        if "signal" not in value:
            self.report(f"{place}/signal", "is required")
        return None

    def queue(self, value: typing.Any, place: str) -> str | None:
        text = self.string(value, place)
        if text is None or NAME.fullmatch(text):
            return text
        self.report(place, f"{NAME_RULE}, got {quoted(text)}")
        return None

    def whole(self, value: typing.Any, place: str, low: int, high: int) -> int | None:
        if not self.a((int, float), value, place, f"an integer from {low} to {high}"):
            return None
        if low <= value <= high and float(value).is_integer():
            return int(value)
        self.report(place, f"must be an integer from {low} to {high}, got {shown(value)}")
        return None

    def fraction(self, value: typing.Any, place: str, low: float, high: float) -> float | None:
        if not self.a((int, float), value, place, "a number"):
            return None
        if low <= value <= high:
            return float(value)
        self.report(place, f"must be a number from {shown(low)} to {shown(high)}, got {shown(value)}")
        return None

    def seconds(self, value: typing.Any, place: str, limit: int, *, allows_zero: bool = True) -> int | None:
        """Returns milliseconds."""
        if not self.a((int, float), value, place, "a number of seconds"):
            return None
        if (0 if allows_zero else 0.001) <= value <= limit:
            return int(value * 1000 + 0.5)
        self.report(place, f"must be from {'0' if allows_zero else '0.001'} to {limit} seconds, got {shown(value)}")
        return None

    def time(self, value: typing.Any, place: str) -> int | None:
        """Returns Unix milliseconds."""
        expected = 'an RFC 3339 timestamp such as "2030-01-31T23:59:59Z"'
        text = self.string(value, place, expected)
        if text is None:
            return None
        found = instant(text)
        if found is None:
            self.report(place, f"must be {expected}, got {quoted(text)}")
        return found

    def priority(self, value: typing.Any, place: str) -> int | None:
        if not isinstance(value, str):
            return self.whole(value, place, 1, 10)
        word = self.word(value, place, _PRIORITIES)
        return _PRIORITIES[word] if word else None

    def retry(self, value: typing.Any, place: str, policy: RetryPolicy) -> RetryPolicy:
        if not self.a(dict, value, place, "an object"):
            return policy
        for name, member, inner in self.members(value, ["backoff", "base", "max", "jitter"], place):
            if name == "backoff":
                given: typing.Any = self.word(member, inner, ["exponential", "linear", "fixed", "none"])
            elif name == "jitter":
                given = self.fraction(member, inner, 0, 1)
            else:
                given = self.seconds(member, inner, 2_592_000)
            if given is not None:
                policy = policy._replace(**{name: given})
        return policy


class RetryPolicy(typing.NamedTuple):
    backoff: str = "exponential"
    #: In milliseconds, like `max`.
    base: int = 1000
    max: int = 3_600_000
    jitter: float = 0.2

    def delay(self, retry: int) -> int:
        """Milliseconds before a retry, counting from 1. There is no jitter, so that tests are deterministic."""
        rest = {"exponential": self.base << min(retry - 1, 32), "linear": self.base * retry, "fixed": self.base, "none": 0}[self.backoff]
        return min(rest, self.max)

    @property
    def document(self) -> JSON:
        return {"backoff": self.backoff, "base": self.base / 1000, "max": self.max / 1000, "jitter": self.jitter}
