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

#: A lookup during a shutdown must leave the task most of the time that the worker waits for it.
_LOOKUP_SECONDS = 2


def _checkpoint_fields(checkpoint: typing.Any) -> dict[str, typing.Any]:
    """Numbers a checkpoint, so that a delayed request cannot replace a later one. Forked processes share this clock."""
    return {"checkpoint": checkpoint, "sequence": time.monotonic_ns()}


def split_progress_fields(fields: dict[str, typing.Any]) -> tuple[dict[str, typing.Any], dict[str, str] | None]:
    """The body and the headers of a progress request. Older nodes ignore an unknown header, but reject an unknown field."""
    body = dict(fields)
    sequence = body.pop("sequence", None)
    return body, None if sequence is None else {"Apus-Sequence": str(sequence)}


class ProgressSink(typing.Protocol):
    transport: Transport

    def update(self, lease: str, fields: dict[str, typing.Any]) -> None:
        """Merges fields into the next update, without blocking. See `split_progress_fields`."""


class ProgressSender(ProcessLocal):
    """Sends the latest update of each attempt at most once a second, from a thread that starts with the first update."""

    def __init__(self, transport: Transport) -> None:
        self.transport = transport
        self.is_closed = False
        super().__init__()

    def _reset(self) -> None:
        self.pending: dict[str, dict[str, typing.Any]] = {}
        self.changed = threading.Condition()
        self.has_thread = False

    def close(self) -> None:
        with self.changed:
            self.is_closed = True
            self.changed.notify()

    def update(self, lease: str, fields: dict[str, typing.Any]) -> None:
        fork_guard.check()
        with self.changed:
            self.pending.setdefault(lease, {}).update(fields)
            self.changed.notify()
            if not self.has_thread:
                self.has_thread = True
                threading.Thread(target=self._run, name="apus-progress", daemon=True).start()

    def _run(self) -> None:
        while not self.is_closed:
            with self.changed:
                self.changed.wait_for(lambda: self.pending or self.is_closed)
                updates, self.pending = self.pending, {}
            for lease, fields in updates.items():
                body, headers = split_progress_fields(fields)
                try:
                    self.transport.request_once("POST", f"/api/leases/{lease}/progress", to_json(body), timeout=5, headers=headers)
                except (Refused, Unavailable) as error:
                    log.debug("could not report progress: %s", error)
            time.sleep(1)


@dataclasses.dataclass(slots=True)
class LeaseHandle:
    """What a `Context` uses to update its attempt in the cluster."""

    id: str
    sink: ProgressSink

    def progress(self, fraction: float, note: str | None) -> None:
        fraction = float(fraction)
        self.sink.update(
            self.id, {"progress": 0 if math.isnan(fraction) else min(max(fraction, 0), 1), "note": None if note is None else safe_text(note)}
        )

    def look_up_delivery(self, task_id: str) -> str | None:
        """The task's `delivery`, or None if no node tells in time."""
        try:
            return str(self.sink.transport.request("GET", f"/api/tasks/{task_id}", timeout=_LOOKUP_SECONDS, required={"delivery": str})["delivery"])
        except (Refused, Unavailable) as error:
            log.warning("could not look up the delivery of task %s, so it continues on this worker: %s", task_id, error)
            return None

    def keep(self, checkpoint: typing.Any) -> None:
        """Like `save`, but without blocking: the latest checkpoint is sent within a second."""
        self.sink.update(self.id, _checkpoint_fields(checkpoint))

    def save(self, checkpoint: typing.Any) -> bool:
        """Returns once the checkpoint is stored, or False if the lease is lost."""
        body, headers = split_progress_fields(_checkpoint_fields(checkpoint))
        try:
            self.sink.transport.request("POST", f"/api/leases/{self.id}/progress", body, headers=headers)
        except Refused as error:
            if error.status != 410:
                raise
            return False
        return True
