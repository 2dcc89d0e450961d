"""Sends the progress and checkpoints of running attempts to the cluster."""

from __future__ import annotations

import dataclasses
import math
import threading
import time
import typing

from apus.encoding import safe_text, to_json
from apus.errors import Refused, Unavailable
from apus.forks import ProcessLocal, fork_guard
from apus.logs import log
from apus.transport.blocking import Transport


class ProgressSender(ProcessLocal):
    """Says how far attempts are, in a thread of its own that begins with the first word: the latest of each, at most once a second."""

    def __init__(self, nodes: Transport) -> None:
        self.nodes = nodes
        self.is_over = False
        super().__init__()

    def _reset(self) -> None:
        self.news: dict[str, dict[str, typing.Any]] = {}
        self.change = threading.Condition()
        self.has_begun = False

    def end(self) -> None:
        with self.change:
            self.is_over = True
            self.change.notify()

    def tell(self, lease: str, news: dict[str, typing.Any]) -> None:
        fork_guard.check()
        with self.change:
            self.news.setdefault(lease, {}).update(news)
            self.change.notify()
            if not self.has_begun:
                self.has_begun = True
                threading.Thread(target=self.run, name="apus-herald", daemon=True).start()

    def run(self) -> None:
        while not self.is_over:
            with self.change:
                self.change.wait_for(lambda: self.news or self.is_over)
                news, self.news = self.news, {}
            for lease, latest in news.items():
                try:
                    self.nodes.request_once("POST", f"/api/leases/{lease}/progress", to_json(latest), timeout=5)
                except (Refused, Unavailable) as error:
                    log.debug("nobody hears how far an attempt is: %s", error)
            time.sleep(1)


@dataclasses.dataclass(frozen=True)
class LeaseHandle:
    """Tells the cluster about an attempt that runs."""

    id: str
    herald: ProgressSender

    def progress(self, fraction: float, note: str | None) -> None:
        fraction = float(fraction)
        self.herald.tell(self.id, {
            "progress": 0 if math.isnan(fraction) else min(max(fraction, 0), 1), "note": None if note is None else safe_text(note)})

    def keep(self, checkpoint: typing.Any) -> None:
        """Like `save`, but waits for nobody: the latest one is told within a second."""
        self.herald.tell(self.id, {"checkpoint": checkpoint})

    def save(self, checkpoint: typing.Any) -> bool:
        """False: the lease is lost."""
        try:
            self.herald.nodes.request("POST", f"/api/leases/{self.id}/progress", {"checkpoint": checkpoint})
        except Refused as error:
            if error.status != 410:
                raise
            return False
        return True
