"""Parses the responses of the lease routes."""

from __future__ import annotations

import json
import re
import typing

_LEASES_START = re.compile(r'\s*\{\s*"leases"\s*:\s*\[\s*')
_SEPARATOR = re.compile(r"[\s,]*")
_decode_prefix = json.JSONDecoder().raw_decode


class LeaseResponse(typing.NamedTuple):
    #: Each lease, parsed and as text. The text goes to a child process, so that a large payload is not serialized again.
    leases: list[tuple[dict[str, typing.Any], str]]
    stop: list[dict[str, str]]
    verdicts: list[dict[str, typing.Any]]

    @staticmethod
    def parse(text: str) -> LeaseResponse:
        if start := _LEASES_START.match(text):
            position, leases = start.end(), []
            while text[position] != "]":
                leased, end = _decode_prefix(text, position)
                leases.append((leased, text[position:end]))
                position = _skip_separator(text, end)
            rest = json.loads("{" + text[_skip_separator(text, position + 1) :])
        else:
            # A proxy may have reordered the members.
            rest = json.loads(text)
            leases = [(leased, json.dumps(leased)) for leased in rest["leases"]]
        return LeaseResponse(leases, list(rest["stop"]), list(rest.get("outcomes", ())))


def _skip_separator(text: str, position: int) -> int:
    return typing.cast("re.Match[str]", _SEPARATOR.match(text, position)).end()


def parse_verdicts(text: str) -> list[dict[str, typing.Any]]:
    return list(json.loads(text)["outcomes"])
