"""What a worker says of itself to probes."""

from __future__ import annotations

import collections.abc
import math
import time
import typing

if typing.TYPE_CHECKING:
    from apus.worker.keeper import Keeper

#: A node answers within 20 s, also if there is nothing to do.
_SILENCE = 40


class State:
    def __init__(self, keeper: Keeper) -> None:
        self.keeper = keeper

    def unreadiness(self) -> str:
        if self.keeper.stop_at < math.inf:
            return "it has been asked to end"
        if not self.keeper.desks:
            return "it imports its modules"
        if not any(one.is_ready for one in self.keeper.crew.all):
            return "none of its processes is ready"
        now = time.monotonic()
        return next((f"no node answers: {desk.trouble}" for desk in self.keeper.desks.values() if desk.trouble or now - desk.heard_at > _SILENCE), "")

    def figures(self) -> collections.abc.Iterator[tuple[str, str, str, dict[str, str], float]]:
        kinds = [(desk, {"kind": suffix.lstrip(".") or "process"}) for suffix, desk in self.keeper.desks.items()]
        for desk, kind in kinds:
            yield "apus_program_slots", "gauge", "Tasks that may run at a time.", kind, desk.slots
        for desk, kind in kinds:
            yield "apus_program_slots_busy", "gauge", "Tasks that run.", kind, len(desk.running)
        for desk, _ in kinds:
            for (task_type, outcome), count in sorted(desk.ended.items()):
                yield ("apus_program_attempts_total", "counter", "Attempts that have ended.",
                       {"task_type": task_type, "outcome": outcome}, count)
        yield "apus_program_processes_started_total", "counter", "Processes for tasks.", {}, self.keeper.crew.started
