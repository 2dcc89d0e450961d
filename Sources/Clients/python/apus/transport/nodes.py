"""Chooses the node for a request, and classifies its response."""

from __future__ import annotations

import collections
import collections.abc
import json
import os
import random
import re
import time
import typing

from apus.errors import Refused, Unavailable
from apus.forks import ProcessLocal
from apus.transport.http import RAW_RESPONSE, Address


class NodeList(ProcessLocal):
    """Of nodes, of which one is asked at a time: the next one when it fails."""

    def __init__(self, urls: collections.abc.Sequence[str], token: str | None = None) -> None:
        urls = urls or [url for url in re.split(r"[,\s]+", os.environ.get("APUS_URL", "")) if url]
        if not urls:
            raise ValueError("name at least one node, such as http://127.0.0.1:8000, here or in the environment variable APUS_URL")
        # Files of secrets mostly end with a line end.
        token = (os.environ.get("APUS_TOKEN", "") if token is None else token).strip()
        if token and not re.fullmatch(r"apus_[A-Za-z0-9._-]+", token):
            raise ValueError("the token (APUS_TOKEN) is none: expected one word that begins with apus_, as `apus token add` prints it")
        self.addresses = [Address.of(url, token) for url in urls]
        #: Whether the log has said that none answers. Several desks may ask them.
        self.are_missed = False
        super().__init__()

    def _reset(self) -> None:
        self.current = random.randrange(len(self.addresses))

    def fail(self, failed: int) -> None:
        """The node did not answer: the next one is asked, by everybody."""
        if self.current == failed:
            self.current = (failed + 1) % len(self.addresses)

    def read(self, node: int, status: int, retry_after: str | None, text: bytes, required: dict[str, type] | None) -> typing.Any:
        """What an answer says. `wants`: the members that it has to have.

        Raises `Refused` if the request is wrong, `Unavailable` if another node, or a later time, may help. What no node says is the
        latter, such as the page of a proxy whose node restarts.
        """
        if required is RAW_RESPONSE and status == 200:
            return text
        try:
            answer = json.loads(text or b"null")
            is_json = True
        except (ValueError, RecursionError):
            answer, is_json = None, False
        members = answer if isinstance(answer, dict) else {}
        if status < 300 and is_json and all(isinstance(members.get(member), kind) for member, kind in (required or {}).items()):
            return answer
        said = f"{self.addresses[node].name}: status {status}, " + (f"{text[:200].decode(errors='replace')!r}" if text else "and nothing else")
        if 400 <= status < 500 and not (status in (408, 409, 421, 429) and retry_after) and (members or status == 413):
            raise Refused(status, members or {"status": status, "detail": said})
        self.fail(node)
        raise Unavailable(members.get("detail", said) if status >= 300 else said)


def backoff_delays(deadline: float) -> collections.abc.Iterator[float]:
    """How long to rest before each next try, until the deadline."""
    pause = 0.05
    while time.monotonic() + pause <= deadline:
        yield pause * random.uniform(0.5, 1)
        pause = min(1, pause * 2)
