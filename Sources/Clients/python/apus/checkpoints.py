"""The checkpoint of a task, which `save`, `resume`, steps and repeated waits share.

| member | written by |
| --- | --- |
| any JSON | `Context.save` |
| `resume`, `sums` | `apus.resume` |
| `apus:steps`, `apus:failures`, `apus:parents`, `apus:timeline`, `apus:file` | `apus.step` and `apus.sleep`: see `StepStore` |
| `apus:waits` | `Context.wait`, in addition to one of the above: see `WaitCounter` |
| `apus:checkpoint` | holds a saved value that is not an object, while `apus:waits` is needed |
"""

from __future__ import annotations

import collections
import collections.abc
import hashlib
import typing

STEPS_MEMBER = "apus:steps"
_WAITS_MEMBER = "apus:waits"
_WRAPPED_MEMBER = "apus:checkpoint"


def wait_key(kind: str, name: str) -> str:
    """Identifies a signal or task by a digest, because the checkpoint may have to hold 100 of them."""
    return hashlib.sha256(f"{kind}/{name}".encode(errors="replace")).hexdigest()[:10]


class WaitCounter:
    """Distinguishes a replayed call of `wait` that has timed out from a new call for the same signal or task.

    Nodes report only that a signal was awaited and has no value, not by how many calls. So the calls are counted: the first `finished`
    calls of an attempt are replays, and the next one suspends the task. An entry in `awaited` implies a count of one. Only other counts
    are stored, so a function that waits once per signal leaves its checkpoint untouched.
    """

    def __init__(self, unresolved: collections.abc.Iterable[str] = (), stored: dict[str, int] | None = None) -> None:
        # A manual retry removes the unresolved entries from `awaited`, which invalidates their stored counts.
        self.finished = {key: (stored or {}).get(key, 1) for key in unresolved}
        self.reached: collections.Counter[str] = collections.Counter()
        self.was_stored = bool(stored)

    def is_replay(self, keys: list[str]) -> bool:
        return all(self.reached[key] < self.finished.get(key, 0) for key in keys)

    def counts_after_suspending(self, keys: list[str]) -> dict[str, int]:
        return {key: self.reached[key] + 1 for key in keys}

    def forget(self, keys: list[str]) -> None:
        """Removes calls that later attempts will skip, because they were inside a completed step or loop iteration."""
        self.reached.subtract(keys)
        for key in keys:
            # A wait with `any` may have returned without ever suspending.
            if self.finished.get(key, 0) > self.reached[key]:
                self.finished[key] -= 1

    def attach(self, checkpoint: typing.Any, changes: dict[str, int]) -> typing.Any:
        counts = {key: count for key, count in (self.finished | changes).items() if count != 1}
        if not counts:
            return checkpoint
        return (checkpoint if isinstance(checkpoint, dict) else {_WRAPPED_MEMBER: checkpoint}) | {_WAITS_MEMBER: counts}


def detach_wait_counts(checkpoint: typing.Any) -> tuple[typing.Any, dict[str, int]]:
    """The inverse of `WaitCounter.attach`."""
    if not isinstance(checkpoint, dict) or _WAITS_MEMBER not in checkpoint:
        return checkpoint, {}
    rest = {name: value for name, value in checkpoint.items() if name != _WAITS_MEMBER}
    return rest.get(_WRAPPED_MEMBER, rest), checkpoint[_WAITS_MEMBER]
