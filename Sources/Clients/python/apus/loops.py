"""Loops that go on in the next attempt where the last one was."""

from __future__ import annotations

import collections
import collections.abc
import contextlib
import dataclasses
import json
import time
import typing

from apus.aliases import A
from apus.context import Context, active_context
from apus.encoding import to_json
from apus.errors import Stopped, Unavailable
from apus.limits import MAX_CHECKPOINT_BYTES

_FIRST_SAVE_SECONDS = 0.5
_SAVE_INTERVAL_SECONDS = 0.05


@typing.overload
def resume(rows: collections.abc.AsyncIterable[A], sums: dict[str, typing.Any] | None = None) -> collections.abc.AsyncIterator[A]: ...
@typing.overload
def resume(rows: collections.abc.Iterable[A], sums: dict[str, typing.Any] | None = None) -> collections.abc.Iterator[A]: ...


def resume(rows: typing.Any, sums: dict[str, typing.Any] | None = None) -> typing.Any:
    """The rows, which come in the same order each time. The next attempt goes on where this one was: a second back at most.

    A variable of the function begins anew with each attempt. What the loop adds up belongs into `sums`: a dict that is kept together with
    the row, and is JSON of at most some 4000 bytes.

    A function may have several such loops, one after the other. They need the checkpoint: `save` is for functions without them. When the
    worker is to end the loop does, too, and its task goes on elsewhere.
    """
    context = active_context.get()
    # Where no task runs, all share one.
    context = context if context.id else dataclasses.replace(context, _sums=[], _loop=[], _known={})
    place = _LoopPosition(context, {} if sums is None else sums)
    return _resume_async(rows, place) if hasattr(rows, "__aiter__") else _resume(rows, place)


def _resume(rows: collections.abc.Iterable[A], place: _LoopPosition) -> collections.abc.Iterator[A]:
    with place:
        for row in rows if place.is_open else ():
            if place.is_new():
                yield row
                place.leave()


async def _resume_async(rows: collections.abc.AsyncIterable[A], place: _LoopPosition) -> collections.abc.AsyncIterator[A]:
    with place:
        if place.is_open:
            async for row in rows:
                if place.is_new():
                    yield row
                    place.leave()


class _LoopPosition:
    """How far a loop of `resume` is. The checkpoint has the number of the loop, of its rows that are done, and the sums of all loops so far."""

    def __init__(self, context: Context, sums: dict[str, typing.Any]) -> None:
        self.context = context
        self.sums = sums
        self.row = 0

    def __enter__(self) -> _LoopPosition:
        """When its first row is asked for."""
        context = self.context
        if context._loop:
            raise RuntimeError("apus.resume stands inside another one: only one of them can go on where it was")
        context._loop.append(True)
        self.loop = len(context._sums)
        context._sums.append(self.sums)
        saved: dict[str, typing.Any] = context.checkpoint if isinstance(context.checkpoint, dict) else {}
        loop, done = saved.get("resume") or (0, 0)
        #: An earlier attempt has ended the loops before the one that it was in.
        self.is_open = self.loop >= loop
        self.done = done if self.loop == loop else 0
        if kept := saved.get("sums", [])[self.loop:self.loop + 1]:
            self.sums.clear()
            self.sums.update(kept[0])
        # What ends at once is not worth a request.
        self.due = time.monotonic() + _FIRST_SAVE_SECONDS
        return self

    def __exit__(self, *_: object) -> None:
        self.context._loop.clear()

    def is_new(self) -> bool:
        self.row += 1
        return self.row > self.done

    def leave(self) -> None:
        """A row is done."""
        self.done = self.row
        self.context._known["place"] = self
        if self.context.is_stopping:
            with contextlib.suppress(Unavailable):
                self.context._save(self.checkpoint())
            raise Stopped("shutdown")
        self.context.check()
        if self.context._lease and time.monotonic() > self.due:
            self.due = time.monotonic() + _SAVE_INTERVAL_SECONDS
            self.context._lease.keep(self.context._written(self.checkpoint()))

    def checkpoint(self) -> dict[str, typing.Any]:
        """A copy: the loop goes on while it is told."""
        checkpoint: dict[str, typing.Any] = {"resume": [self.loop, self.done]}
        if any(self.context._sums):
            checkpoint["sums"] = self.context._sums
        text = to_json(checkpoint, "sums")
        if len(text) > MAX_CHECKPOINT_BYTES:
            raise ValueError(f"the sums of apus.resume have {len(text)} bytes as JSON; a checkpoint may have {MAX_CHECKPOINT_BYTES}")
        copy: dict[str, typing.Any] = json.loads(text)
        return copy
