"""Parses the responses of the lease routes."""

from __future__ import annotations

import json
import typing


class LeaseResponse(typing.NamedTuple):
    leases: list[dict[str, typing.Any]]
    stop: list[dict[str, str]]
    verdicts: list[dict[str, typing.Any]]

    @staticmethod
    def parse(text: str) -> LeaseResponse:
        document = json.loads(text)
        return LeaseResponse(list(document["leases"]), list(document["stop"]), list(document.get("outcomes", ())))


def parse_verdicts(text: str) -> list[dict[str, typing.Any]]:
    return list(json.loads(text)["outcomes"])
