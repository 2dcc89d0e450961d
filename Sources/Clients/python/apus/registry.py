"""The registered task functions and hooks."""

from __future__ import annotations

import collections
import collections.abc
import contextlib
import functools
import inspect
import sys
import types
import typing

from apus.aliases import A, Async, H, Handler, P, R
from apus.callables import underlying_function
from apus.chunks import ChunkDefinition
from apus.definition import Definition, default_definitions
from apus.errors import Failure
from apus.hooks import Hooks, is_main_module_copy
from apus.limits import BUILTIN_TASK_TYPES, WORKFLOW_TASK_TYPES
from apus.options import Options, Policy, check_option_names, option_to_json
from apus.policy import Queue
from apus.process_state import process_state
from apus.tasks import Task

if typing.TYPE_CHECKING:
    from typing_extensions import Unpack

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
            self,
            function: collections.abc.Callable[[list[A]], Async[collections.abc.Sequence[R | Failure]]],
            /,
        ) -> Task[[list[A]], Async[collections.abc.Sequence[R | Failure]], [A], R]: ...
        @typing.overload
        def __call__(
            self,
            function: collections.abc.Callable[[list[A]], collections.abc.Sequence[R | Failure]],
            /,
        ) -> Task[[list[A]], collections.abc.Sequence[R | Failure], [A], R]: ...


#: What the decorator adds to a function.
_TASK_MEMBERS = ("definition", "call", "submit", "asubmit", "submit_in", "asubmit_in", "with_options", "handle")


class Registry:
    """Task functions, and the hooks around them."""

    def __init__(self) -> None:
        #: By task type. A function is also listed under its former types.
        self.definitions: dict[str, Definition] = {}
        self.handlers: dict[str, Handler] = {}
        #: Reserved task types, which only raw-payload functions may use.
        self.taken = WORKFLOW_TASK_TYPES
        self._around = Hooks()
        self._lifespan = Hooks()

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
        """Registers a task function.

        `@apus.task`, with or without options: the task type is the function's name, unless `task_type="mails.send"` sets it. Arguments are
        serialized according to their annotations: `resize.submit(Path("a.png"), width=100)`. `Policy` lists the options.

        `@apus.task("resize")`: the function gets the raw payload, and a `Context` if it has a second parameter. If the first parameter is
        annotated with a dataclass, the payload is converted to it.

        `chunk=200`: the function gets a list of up to 200 payloads, and returns one result for each. A `Failure` in that list fails one task.
        """
        # Unwrapped so that it gets the error message for methods.
        name = name.__func__ if isinstance(name, classmethod) else name
        if callable(name):
            return self._add(name, None, chunk, dict(policy))
        if not isinstance(name, (str, type(None))):
            raise TypeError(f'the task type must be a string, such as @apus.task("resize"), got {name!r:.80}')
        return lambda function: self._add(function, name, chunk, dict(policy))

    def _add(self, function: Handler, name: str | None, chunk: int | None, policy: dict[str, typing.Any]) -> Handler:
        if isinstance(function, staticmethod):
            # The class hands out the inner function, so that one needs `submit`.
            return staticmethod(self._add(function.__func__, name, chunk, policy))
        definition = self._define(function, name, chunk, policy)
        definition.check()
        self._register(definition)
        return _attach_task(function, Task(definition, definition.options))

    def _define(self, function: Handler, name: str | None, chunk: int | None, policy: dict[str, typing.Any]) -> Definition:
        check_option_names(policy, Policy.__annotations__, name or getattr(function, "__name__", "@apus.task"))
        if name and "task_type" in policy:
            raise TypeError(f"{name}: the task type is named twice, by the first argument and by task_type={policy['task_type']!r}")
        task_type = name or policy.pop("task_type", None) or getattr(function, "__name__", "<")
        if not isinstance(task_type, str) or task_type.startswith("<"):
            raise TypeError(f'{function!r} has no name: set the task type, such as @apus.task(task_type="resize")')
        limits = {limit: policy.pop(limit) for limit in ("concurrency", "rate_limit") if limit in policy}
        if limits and "queue" in policy:
            raise TypeError(f'{task_type}: set {" and ".join(limits)} on the queue: apus.Queue("NAME", {next(iter(limits))}=...)')
        if limits:
            policy["queue"] = Queue(task_type.lower(), **limits)
        settings = {key: policy.pop(key) for key in list(policy) if key not in Options.__annotations__}
        settings["within"] = option_to_json(settings.get("within", 1))
        for key, kind in (("former", str), ("final", type)):
            value = settings.get(key, ())
            settings[key] = (value,) if isinstance(value, kind) else tuple(value)
        if invalid := [error for error in settings["final"] if not isinstance(error, type) or not issubclass(error, BaseException)]:
            raise TypeError(f"{task_type}: final must list exception classes, such as (ValueError,), got {invalid[0]!r:.80}")
        return (Definition if chunk is None else ChunkDefinition)(
            task_type, function, has_payload=bool(name) and not chunk, chunk=chunk, options=policy, around=self._around, **settings
        )

    def _register(self, definition: Definition) -> None:
        function, task_types = definition.function, (definition.name, *definition.former)
        for task_type in task_types:
            fix = f'rename the function, or set its type: @apus.task(task_type="{getattr(function, "__module__", "shop")}.{task_type}")'
            if task_type in self.taken and not definition.has_payload:
                raise ValueError(
                    f"{task_type!r} is a built-in task type that nodes run themselves, so {_qualified_name(function)} would never be called: {fix}"
                )
            existing = self.handlers.get(task_type)
            if existing and not _is_redefinition(existing, definition):
                raise ValueError(
                    f"a handler for {task_type!r} is already registered ({_qualified_name(existing)}), so {_qualified_name(function)} cannot "
                    f"be added: {fix}"
                )
        existing = self.handlers.get(definition.name)
        if not existing or not is_main_module_copy(underlying_function(existing), underlying_function(function)):
            self.definitions.update(dict.fromkeys(task_types, definition))
            self.handlers.update(dict.fromkeys(task_types, function))
        self._replace_builtin_types(task_types)

    def _replace_builtin_types(self, task_types: collections.abc.Iterable[str]) -> None:
        """From now on, submissions and the codec treat these types as the application's."""
        process_state.replaced_types |= BUILTIN_TASK_TYPES.intersection(task_types) - WORKFLOW_TASK_TYPES

    def around(self, hook: H) -> H:
        """Wraps each attempt in a generator function with one `yield`. An `async` hook wraps only `async` functions."""
        return self._around.add(hook)

    def lifespan(self, hook: H) -> H:
        """Registers setup and teardown code for each worker process, as a generator function with one `yield`.

        An `async` hook runs on the event loop of the async tasks.
        """
        return self._lifespan.add(hook)

    def definition(self, task_type: str) -> Definition:
        """The definition for a task type. Creates one for a function that was put into `handlers` directly."""
        function, definition = self.handlers[task_type], self.definitions.get(task_type)
        if not definition or definition.function is not function:
            definition = self.definitions[task_type] = Definition(task_type, function, around=self._around)
            self._replace_builtin_types([task_type])
        return definition


def _attach_task(function: Handler, task: Task[..., typing.Any, ..., typing.Any]) -> Handler:
    """Adds `submit` and the other members to the callable, or to a wrapper if it takes no attributes or uses those names itself."""
    is_task = isinstance(getattr(function, "definition", None), Definition)
    if isinstance(function, types.FunctionType) or is_task or not any(hasattr(function, member) for member in _TASK_MEMBERS):
        with contextlib.suppress(AttributeError, TypeError, ValueError):
            for member in _TASK_MEMBERS:
                setattr(function, member, getattr(task, member))
            return function
    if task.definition.has_payload and not inspect.isroutine(function):
        # Raw-payload handlers have always been returned as they are, and the program may use their other attributes.
        return function
    return _attach_task(functools.update_wrapper(functools.partial(function), function, updated=()), task)


def _qualified_name(function: Handler) -> str:
    return f"{function.__module__}.{function.__qualname__}" if isinstance(function, types.FunctionType) else f"{function!r}"


def _is_redefinition(existing: Handler, definition: Definition) -> bool:
    """Whether it is the same function again: its module was reloaded, or it was retyped in an interactive session."""
    old, new = underlying_function(existing), underlying_function(definition.function)
    if is_main_module_copy(old, new):
        return True
    old_code, new_code = (getattr(function, "__code__", None) for function in (old, new))
    if not old_code or not new_code or old.__qualname__ != new.__qualname__ or old.__module__ != new.__module__:
        return False
    # Two partials of one function, or two instances of one class, share their code but do different work.
    is_same_code = getattr(old, "__func__", old) is getattr(new, "__func__", new)
    if is_same_code and existing != definition.function and not (definition.has_payload and inspect.ismethod(existing)):
        return False
    is_interactive = not hasattr(sys.modules.get("__main__"), "__file__")
    return is_interactive or (old_code.co_filename, old_code.co_firstlineno) == (new_code.co_filename, new_code.co_firstlineno)


default_registry = Registry()
default_registry.definitions = default_definitions
task = default_registry.task
around = default_registry.around
lifespan = default_registry.lifespan
