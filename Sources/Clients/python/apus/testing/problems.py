"""Error responses of the in-memory cluster, with the same messages as a node."""

from __future__ import annotations

import collections.abc
import json
import typing

JSON = dict[str, typing.Any]

#: How much client input an error message quotes.
_QUOTED_BYTES = 64
_NAME_BYTES = 63
#: The maximum number of errors in one response.
ERRORS = 32

_KINDS = {
    "not-found": (404, "Not found"),
    "method-not-allowed": (405, "Method not allowed"),
    "already-finished": (409, "Task already finished"),
    "wrong-state": (409, "Not allowed in the current state"),
    "result-expired": (410, "Result expired"),
    "lease-lost": (410, "Lease lost"),
    "content-too-large": (413, "Request body too large"),
    "invalid-input": (422, "Invalid input"),
    "unknown-task-type": (422, "Unknown task type"),
    "key-conflict": (422, "Idempotency key conflict"),
    "full": (503, "Capacity limit reached"),
}


class Problem(Exception):
    """An error response."""

    def __init__(self, kind: str, detail: str, errors: collections.abc.Sequence[JSON] = (), **more: typing.Any) -> None:
        super().__init__(detail)
        self.status, title = _KINDS[kind]
        self.document: JSON = {"type": f"/docs#{kind}", "title": title, "status": self.status, "detail": detail}
        if errors:
            self.document["errors"] = list(errors)
        self.document |= more

    @staticmethod
    def at(pointer: str, detail: str) -> Problem:
        """An error in a single parameter."""
        return Problem("invalid-input", f"{pointer}: {detail}", [{"pointer": pointer, "detail": detail}])

    @staticmethod
    def of(errors: collections.abc.Sequence[JSON], what: str, effect: str = "nothing was changed") -> Problem:
        count = "1 error" if len(errors) == 1 else f"{len(errors)} errors"
        return Problem("invalid-input", f"{count} in the {what}; {effect}", errors)


#: Encodes JSON as clients do. The encoder is reused, because every value of every document passes through it.
written = json.JSONEncoder(separators=(",", ":")).encode


def quoted(text: str) -> str:
    data = text.encode()
    return f'"{text}"' if len(data) <= _QUOTED_BYTES else f'"{data[:_QUOTED_BYTES].decode(errors="replace")}..."'


def pointer(name: str) -> str:
    """One escaped segment of a JSON pointer."""
    return "/" + name.encode()[:_QUOTED_BYTES].decode(errors="replace").replace("~", "~0").replace("/", "~1")


def nearest(text: str, names: collections.abc.Iterable[str]) -> str | None:
    """The name that was probably meant, if one is similar enough."""
    if len(text.encode()) > 2 * _NAME_BYTES:
        return None
    distance, name = min(((_distance(text.lower(), name.lower()), name) for name in names), default=(0, ""))
    return name if distance <= max(2, len(name) // 3) and distance < len(name) else None


def hint(text: str, names: collections.abc.Iterable[str]) -> str:
    name = nearest(text, names)
    return f'; did you mean "{name}"?' if name else ""


def unknown_name(kind: str, name: str, names: collections.abc.Iterable[str]) -> str:
    """The error message for a misspelled field or query parameter. Any other name raises `NotInMemory`, because nodes may know it."""
    if suggestion := hint(name, names):
        return f"is not a known {kind}{suggestion}"
    raise NotInMemory(f"the {kind} {quoted(name)}")


def unknown_types(types: list[str], known: collections.abc.Iterable[str], place: str, detail: str = "names an unknown task type") -> Problem:
    name = nearest(types[0], known)
    advice = f'did you mean "{name}"? To submit' if name else "to submit"
    return Problem(
        "unknown-task-type",
        f"unknown task {'type' if len(types) == 1 else 'types'} {', '.join(map(quoted, types))}; {advice} a new type, start a worker for it "
        "first or list it in the Apus-Declared header",
        [{"pointer": place, "detail": detail}],
    )


def _distance(a: str, b: str) -> int:
    """The Levenshtein distance, counting a swap of adjacent characters as one edit."""
    before, last = [0] * (len(b) + 1), list(range(len(b) + 1))
    for i, letter in enumerate(a):
        row = [i + 1]
        for j, other in enumerate(b):
            best = min(last[j] + (letter != other), last[j + 1] + 1, row[j] + 1)
            if i and j and letter == b[j - 1] and a[i - 1] == other:
                best = min(best, before[j - 1] + 1)
            row.append(best)
        before, last = last, row
    return last[-1]


class NotInMemory(NotImplementedError):
    """The request needs a real node. This is not an `apus.Refused`, so the code under test cannot mistake it for a response."""

    def __init__(self, what: str, fix: str = "use the apus_node fixture to test against a real node") -> None:
        super().__init__(f"the in-memory cluster does not support {what}; {fix}")
        self._what = what
