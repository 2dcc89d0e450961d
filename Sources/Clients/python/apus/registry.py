"""The registered task functions and hooks."""

from __future__ import annotations

import collections
import collections.abc
import sys
import types
import typing

from apus.aliases import A, Async, H, Handler, P, R
from apus.chunks import ChunkDefinition
from apus.definition import Definition
from apus.errors import Failure
from apus.hooks import Hooks, is_main_module_copy
from apus.limits import BUILTIN_TASK_TYPES
from apus.options import Options, Policy, check_option_names, option_to_json
from apus.policy import Queue
from apus.tasks import Task

if typing.TYPE_CHECKING:
    from typing_extensions import Unpack


if typing.TYPE_CHECKING:

    class _ByArguments(typing.Protocol):
        @typing.overload
        def __call__(self, function: collections.abc.Callable[P, Async[R]], /) -> Task[P, Async[R], P, R]: ...
        @typing.overload
        def __call__(self, function: collections.abc.Callable[P, R], /) -> Task[P, R, P, R]: ...

    class _ByPayload(typing.Protocol):
        @typing.overload
        def __call__(self, function: collections.abc.Callable[P, Async[R]], /) -> Task[P, Async[R], ..., R]: ...
        @typing.overload
        def __call__(self, function: collections.abc.Callable[P, R], /) -> Task[P, R, ..., R]: ...

    class _ByChunk(typing.Protocol):
        @typing.overload
        def __call__(self, function: collections.abc.Callable[[list[A]], None], /) -> Task[[list[A]], None, [A], None]: ...
        @typing.overload
        def __call__(
            self, function: collections.abc.Callable[[list[A]], Async[collections.abc.Sequence[R | Failure]]], /,
        ) -> Task[[list[A]], Async[collections.abc.Sequence[R | Failure]], [A], R]: ...
        @typing.overload
        def __call__(
            self, function: collections.abc.Callable[[list[A]], collections.abc.Sequence[R | Failure]], /,
        ) -> Task[[list[A]], collections.abc.Sequence[R | Failure], [A], R]: ...


class Registry:
    """Functions that run tasks, and what is around them."""

    def __init__(self) -> None:
        #: By the type of their tasks. One may be there under its former names, too.
        self.definitions: dict[str, Definition] = {}
        self.handlers: dict[str, Handler] = {}
        #: What a function with arguments cannot have as its type.
        self.taken = BUILTIN_TASK_TYPES
        self._around = Hooks()
        self._lifespan = Hooks()
        #: What typed calls ask in place of the nodes of `APUS_URL`: it has `ask` and `rest`, as `_Nodes` do.
        self.nodes: typing.Any = None

    @typing.overload
    def task(self, name: collections.abc.Callable[P, Async[R]], /) -> Task[P, Async[R], P, R]: ...
    @typing.overload
    def task(self, name: collections.abc.Callable[P, R], /) -> Task[P, R, P, R]: ...
    @typing.overload
    def task(self, name: str | None = None, *, chunk: int, **policy: Unpack[Policy]) -> _ByChunk: ...
    @typing.overload
    def task(self, name: str, **policy: Unpack[Policy]) -> _ByPayload: ...
    @typing.overload
    def task(self, **policy: Unpack[Policy]) -> _ByArguments: ...

    def task(self, name: typing.Any = None, *, chunk: int | None = None, **policy: typing.Any) -> typing.Any:
        """Has a function run tasks.

        `@apus.task`, also with options: the type of its tasks is the function's name, or what `task_type="mails.send"` says. A submission has
        its arguments, which come as their annotations say: `resize.submit(Path("a.png"), width=100)`. Options are those of
        `POST /api/tasks`, and what `Policy` has.

        `@apus.task("resize")`: it gets the payload, and a `Context` if it has a second parameter; what it returns is the result. If its
        first parameter is annotated with a dataclass, it gets one, made of the payload's members.

        `chunk=200`: it gets a list of up to so many payloads, and returns a list of as many results. A `Failure` in it fails one of them.
        """
        # A method has its own reason to be refused.
        name = name.__func__ if isinstance(name, classmethod) else name
        if callable(name):
            return self._add(name, None, None, {})
        if not isinstance(name, (str, type(None))):
            raise TypeError(f"the type of tasks is a text, such as @apus.task(\"resize\"), got {name!r:.80}")
        return lambda function: self._add(function, name, chunk, dict(policy))

    def _add(self, function: Handler, name: str | None, chunk: int | None, policy: dict[str, typing.Any]) -> Handler:
        check_option_names(policy, Policy.__annotations__, name or getattr(function, "__name__", "@apus.task"))
        if name and "task_type" in policy:
            raise TypeError(f"{name}: its type is named twice, by the text in front and by task_type={policy['task_type']!r}")
        type_name = name or policy.pop("task_type", None) or getattr(function, "__name__", "<")
        if not isinstance(type_name, str) or type_name.startswith("<"):
            raise TypeError(f"{function!r} has no name of its own: name the type of its tasks, such as @apus.task(task_type=\"resize\")")
        limits = {limit: policy.pop(limit) for limit in ("concurrency", "rate_limit") if limit in policy}
        if limits and "queue" in policy:
            raise TypeError(f"{type_name}: say {' and '.join(limits)} of the queue: apus.Queue(\"NAME\", {next(iter(limits))}=...)")
        if limits:
            policy["queue"] = Queue(type_name.lower(), **limits)
        own = {key: policy.pop(key) for key in list(policy) if key not in Options.__annotations__}
        own["within"] = option_to_json(own.get("within", 1))
        for key, kind in (("former", str), ("final", type)):
            value = own.get(key, ())
            own[key] = (value,) if isinstance(value, kind) else tuple(value)
        if wrong := [error for error in own["final"] if not isinstance(error, type) or not issubclass(error, BaseException)]:
            raise TypeError(f"{type_name}: final has exceptions that no retry can help, such as (ValueError,), got {wrong[0]!r:.80}")
        definition = (Definition if chunk is None else ChunkDefinition)(
            type_name, function, has_payload=bool(name) and not chunk, chunk=chunk, options=policy, around=self._around, **own)
        definition.check()
        served_types = (type_name, *definition.former)
        for served in served_types:
            cure = f"rename the function, or name its type: @apus.task(task_type=\"{getattr(function, '__module__', 'shop')}.{served}\")"
            if served in self.taken and not definition.has_payload:
                raise ValueError(f"nodes run tasks of type {served!r} themselves, so {_qualified_name(function)} would not get them: {cure}")
            known = self.handlers.get(served)
            if known and not _is_redefinition(known, function):
                raise ValueError(f"there is a handler for {served!r} already: {_qualified_name(known)}, and now {_qualified_name(function)}: {cure}")
        if not (known := self.handlers.get(type_name)) or not is_main_module_copy(known, function):
            self.definitions.update(dict.fromkeys(served_types, definition))
            self.handlers.update(dict.fromkeys(served_types, function))
        if isinstance(function, types.FunctionType):
            made: Task[..., typing.Any, ..., typing.Any] = Task(definition, policy)
            for member in ("definition", "call", "submit", "asubmit", "submit_in", "asubmit_in", "with_options", "handle"):
                setattr(function, member, getattr(made, member))
        return function

    def around(self, hook: H) -> H:
        """Has a function with one `yield` be around each attempt. One that is `async` is around `async` functions only."""
        return self._around.add(hook)

    def lifespan(self, hook: H) -> H:
        """Has a function with one `yield` be around all work: of a process, or, if it is `async`, of an event loop."""
        return self._lifespan.add(hook)

    def definition(self, task_type: str) -> Definition:
        """Also of a function that somebody has put into `handlers`."""
        function, known = self.handlers[task_type], self.definitions.get(task_type)
        if not known or known.function is not function:
            known = self.definitions[task_type] = Definition(task_type, function, around=self._around)
        return known


def _qualified_name(function: Handler) -> str:
    return f"{function.__module__}.{function.__qualname__}" if isinstance(function, types.FunctionType) else f"{function!r}"


def _is_redefinition(known: Handler, function: Handler) -> bool:
    """The same line of a module that is loaded again, or typed anew where there are no files."""
    if is_main_module_copy(known, function):
        return True
    one, other = (getattr(each, "__code__", None) for each in (known, function))
    if not one or not other or known.__qualname__ != function.__qualname__ or known.__module__ != function.__module__:
        return False
    return (one.co_filename, one.co_firstlineno) == (other.co_filename, other.co_firstlineno) or not hasattr(sys.modules.get("__main__"), "__file__")


default_registry = Registry()
task = default_registry.task
around = default_registry.around
lifespan = default_registry.lifespan
