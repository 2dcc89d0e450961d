"""What nodes answer to workers."""

from __future__ import annotations

import json
import re
import typing

_LEASES = re.compile(r'\s*\{\s*"leases"\s*:\s*\[\s*')
_NEXT = re.compile(r"[\s,]*")
_decode = json.JSONDecoder().raw_decode


class Answer(typing.NamedTuple):
    #: Each as it was read, and as it is passed on.
    leases: list[tuple[dict[str, typing.Any], str]]
    stop: list[dict[str, str]]
    outcomes: list[dict[str, typing.Any]]

    @staticmethod
    def read(text: str) -> Answer:
        """A payload may be large: it is read once, and never written again."""
        begin = _LEASES.match(text)
        if not begin:
            raise ValueError("no leases")
        place, leases = begin.end(), []
        while text[place] != "]":
            leased, end = _decode(text, place)
            leases.append((leased, text[place:end]))
            place = typing.cast("re.Match[str]", _NEXT.match(text, end)).end()
        rest = json.loads("{" + text[typing.cast("re.Match[str]", _NEXT.match(text, place + 1)).end():])
        return Answer(leases, rest["stop"], rest["outcomes"])


def read_verdicts(text: str) -> list[dict[str, typing.Any]]:
    found: list[dict[str, typing.Any]] = json.loads(text)["outcomes"]
    return found
