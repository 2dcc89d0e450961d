"""The `around` and `lifespan` hooks."""

from __future__ import annotations

import collections
import collections.abc
import contextlib
import inspect
import typing

from apus.aliases import H, Handler

#: Stands for a context manager that an attempt does not need.
NO_SCOPE = contextlib.nullcontext()


class Hooks:
    """Context managers, usually generators with one `yield`. The first one registered is the outermost."""

    def __init__(self) -> None:
        self.all: list[tuple[bool, collections.abc.Callable[[], typing.Any]]] = []

    def add(self, hook: H) -> H:
        if any(is_main_module_copy(inspect.unwrap(known), hook) for _, known in self.all):
            return hook
        is_async = inspect.isasyncgenfunction(hook)
        made = contextlib.asynccontextmanager(hook) if is_async else contextlib.contextmanager(hook) if inspect.isgeneratorfunction(hook) else hook
        self.all.append((is_async, made))
        return hook

    def enter(self) -> contextlib.AbstractContextManager[None]:
        """Enters the hooks that are not `async`."""
        return self._enter() if self.all else NO_SCOPE

    @contextlib.contextmanager
    def _enter(self) -> collections.abc.Iterator[None]:
        with contextlib.ExitStack() as stack:
            for is_async, hook in self.all:
                if not is_async:
                    stack.enter_context(hook())
            yield

    def enter_async(self, *, only: bool = False) -> contextlib.AbstractAsyncContextManager[None]:
        """Enters all hooks, or with `only` just the `async` ones."""
        return self._enter_async(only) if self.all else NO_SCOPE

    @contextlib.asynccontextmanager
    async def _enter_async(self, only: bool) -> collections.abc.AsyncIterator[None]:
        async with contextlib.AsyncExitStack() as stack:
            for is_async, hook in self.all:
                if is_async:
                    await stack.enter_async_context(hook())
                elif not only:
                    stack.enter_context(hook())
            yield


def is_main_module_copy(known: Handler, function: Handler) -> bool:
    """Whether `known` is in `__main__`, and `function` is its copy from importing the same file by name."""
    one, other = (getattr(each, "__code__", None) for each in (known, function))
    return bool(
        one
        and other
        and known.__module__ == "__main__" != function.__module__
        and known.__qualname__ == function.__qualname__
        and (one.co_filename, one.co_firstlineno) == (other.co_filename, other.co_firstlineno)
    )
