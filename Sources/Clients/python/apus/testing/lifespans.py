"""Keeps async `lifespan` hooks open on the event loop of a test."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars

from apus.hooks import Hooks

_EXIT_TIMEOUT_SECONDS = 5
#: Lifespans of clusters whose plain `with` block ended inside a coroutine, where it could not await them.
_deferred: list[LoopLifespan] = []


class LoopLifespan:
    """An asyncio task that enters the hooks, and exits them when the cluster is closed or the loop shuts down."""

    def __init__(self, hooks: Hooks, variables: contextvars.Context) -> None:
        self.loop = asyncio.get_running_loop()
        self._entered = asyncio.Event()
        self._closing = asyncio.Event()
        #: The context variables of the plain hooks and, once they are entered, of these hooks.
        self.variables = variables
        self._task = variables.copy().run(self.loop.create_task, self._hold(hooks))

    async def _hold(self, hooks: Hooks) -> None:
        try:
            # The hooks of an earlier cluster may use the same global variables, so they exit first.
            earlier = [lifespan for lifespan in _deferred if lifespan.loop is self.loop]
            _deferred[:] = [lifespan for lifespan in _deferred if lifespan not in earlier and not lifespan.loop.is_closed()]
            for lifespan in earlier:
                await lifespan.aclose()
            async with hooks.enter_async(only=True):
                self.variables = contextvars.copy_context()
                self._entered.set()
                # `asyncio.run` cancels this task when it ends. The code after the hook's `yield` must run then too.
                with contextlib.suppress(asyncio.CancelledError):
                    await self._closing.wait()
        finally:
            self._entered.set()

    async def wait_until_entered(self) -> None:
        """Raises the exception of a hook that has failed."""
        await self._entered.wait()
        if self._task.done():
            self._task.result()

    async def aclose(self) -> None:
        self._closing.set()
        if not self._task.done():
            await self._task

    def close(self) -> None:
        if self._task.done() or self.loop.is_closed():
            return
        if _is_inside_coroutine():
            _deferred.append(self)
        elif self.loop.is_running():
            asyncio.run_coroutine_threadsafe(self.aclose(), self.loop).result(_EXIT_TIMEOUT_SECONDS)
        else:
            self.loop.run_until_complete(self.aclose())


def _is_inside_coroutine() -> bool:
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return False
    return True
