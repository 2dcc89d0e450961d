"""Loops that resume in the next attempt at the position that the last attempt reached."""

from __future__ import annotations

import collections
import collections.abc
import contextlib
import dataclasses
import json
import time
import typing

from apus.aliases import A
from apus.context import AttemptState, Context, active_context
from apus.encoding import to_json
from apus.errors import Stopped, Unavailable
from apus.limits import MAX_CHECKPOINT_BYTES

#: A loop that ends sooner is not worth a request.
_FIRST_SAVE_SECONDS = 0.5
_SAVE_INTERVAL_SECONDS = 0.05


@typing.overload
def resume(rows: collections.abc.AsyncIterable[A], sums: dict[str, typing.Any] | None = None) -> collections.abc.AsyncIterator[A]: ...
@typing.overload
def resume(rows: collections.abc.Iterable[A], sums: dict[str, typing.Any] | None = None) -> collections.abc.Iterator[A]: ...


def resume(rows: typing.Any, sums: dict[str, typing.Any] | None = None) -> typing.Any:
    """Yields the rows that earlier attempts have not processed, repeating at most a second of work. Their order must be stable.

    Local variables are reset in each attempt, so keep totals in `sums`: a dict of up to about 4,000 bytes of JSON that is saved with
    the position.

    A function may have several such loops in sequence. They use the checkpoint, so they cannot be combined with `save` or steps. When the
    worker shuts down, the loop stops and the task continues on another worker, unless it has `at_most_once` delivery.
    """
    context = active_context.get()
    # All calls outside a task share one context, which must stay unchanged.
    context = context if context.id else dataclasses.replace(context, _state=AttemptState())
    position = LoopPosition(context, {} if sums is None else sums)
    return _resume_async(rows, position) if hasattr(rows, "__aiter__") else _resume(rows, position)


def _resume(rows: collections.abc.Iterable[A], position: LoopPosition) -> collections.abc.Iterator[A]:
    with position:
        for row in rows if position.is_unfinished else ():
            if position.advance():
                yield row
                position.complete_row()


async def _resume_async(rows: collections.abc.AsyncIterable[A], position: LoopPosition) -> collections.abc.AsyncIterator[A]:
    with position:
        if position.is_unfinished:
            async for row in rows:
                if position.advance():
                    yield row
                    position.complete_row()


class LoopPosition:
    """The progress of one `resume` loop. The checkpoint holds the loop's index, its number of completed rows, and the sums of all loops."""

    def __init__(self, context: Context, sums: dict[str, typing.Any]) -> None:
        self.context = context
        self.state = context._state
        self.sums = sums
        self.row = 0

    def __enter__(self) -> LoopPosition:
        """Runs when the first row is requested."""
        state = self.state
        state.reject_steps("apus.resume")
        if state.is_in_loop:
            raise RuntimeError("apus.resume is used inside another apus.resume loop: only the outer loop can be resumed")
        state.is_in_loop = True
        self.index = len(state.sums)
        state.sums.append(self.sums)
        saved: dict[str, typing.Any] = self.context.checkpoint if isinstance(self.context.checkpoint, dict) else {}
        saved_index, completed = saved.get("resume") or (0, 0)
        # An earlier attempt has finished all loops before the saved one.
        self.is_unfinished = self.index >= saved_index
        self.completed = completed if self.index == saved_index else 0
        if saved_sums := saved.get("sums", [])[self.index : self.index + 1]:
            self.sums.clear()
            self.sums.update(saved_sums[0])
        self.next_save = time.monotonic() + _FIRST_SAVE_SECONDS
        return self

    def __exit__(self, *_: object) -> None:
        self.state.is_in_loop = False

    def advance(self) -> bool:
        """Moves to the next row, and returns whether it still has to be processed."""
        self.row += 1
        return self.row > self.completed

    def complete_row(self) -> None:
        context, state = self.context, self.state
        self.completed = self.row
        state.loop_checkpoint = self.checkpoint
        if state.loop_waits:
            state.waits.forget(state.loop_waits)
            state.loop_waits.clear()
        if context._should_hand_over():
            with contextlib.suppress(Unavailable):
                context._save(self.checkpoint())
            raise Stopped("shutdown")
        context.check()
        if context._lease and time.monotonic() > self.next_save:
            self.next_save = time.monotonic() + _SAVE_INTERVAL_SECONDS
            context._lease.keep(context._encode_within_limit(self.checkpoint()))

    def checkpoint(self) -> dict[str, typing.Any]:
        """Returns a copy, because the loop continues while the checkpoint is being sent."""
        checkpoint: dict[str, typing.Any] = {"resume": [self.index, self.completed]}
        if any(self.state.sums):
            checkpoint["sums"] = self.state.sums
        text = to_json(checkpoint, "sums")
        if len(text) > MAX_CHECKPOINT_BYTES:
            raise ValueError(
                f"the `sums` argument of apus.resume is {len(text)} bytes as JSON, but a checkpoint is limited to {MAX_CHECKPOINT_BYTES}"
            )
        return typing.cast("dict[str, typing.Any]", json.loads(text))
