"""A task function: converts calls to payloads, and payloads back to calls."""

from __future__ import annotations

import collections
import collections.abc
import contextlib
import dataclasses
import functools
import inspect
import operator
import types
import typing

from apus.aliases import Duration, Handler, R
from apus.callables import caches_coroutines, is_async_callable, task_signature, task_type_hints, underlying_function
from apus.codec import current_codec
from apus.context import Context
from apus.encoding import describe_non_json, to_json
from apus.errors import NotJSON
from apus.hooks import Hooks
from apus.key_templates import TEMPLATE_OPTIONS, literal_key
from apus.limits import DEFAULTS_MEMBER, RESULTS_MEMBER
from apus.options import ScheduleOption, options_to_json
from apus.payloads import fill_in_results, incompatible_payload, join_payloads, payload_arguments, permanent_failure
from apus.placeholders import Placeholder, compute_without
from apus.policy import Queue
from apus.serialization import Mismatch, Serializer, SerializerFactory, to_json_form


@dataclasses.dataclass(eq=False)
class Definition:
    """A task function, with the options of its decorator."""

    #: The task type.
    name: str
    function: Handler
    #: True for `@apus.task("name")`, where the function gets the raw payload and a `Context`. Otherwise the payload is an object of arguments.
    has_payload: bool = True
    #: The maximum number of tasks that the function gets as one list. None if it gets a single task.
    chunk: int | None = None
    options: dict[str, typing.Any] = dataclasses.field(default_factory=dict)
    around: Hooks = dataclasses.field(default_factory=Hooks)
    runs: str = "process"
    schedule: ScheduleOption | None = None
    within: float = 1
    former: tuple[str, ...] = ()
    final: tuple[type[BaseException], ...] = ()

    def __post_init__(self) -> None:
        self.is_async = is_async_callable(self.function)

    def __reduce__(self) -> typing.Any:
        if isinstance(self.function, types.FunctionType):
            return operator.attrgetter("definition"), (self.function,)
        # Other callables are pickled by value, or cannot hold the attribute.
        return _registered_definition, (self.name,)

    @property
    def queue(self) -> Queue | None:
        """The queue, if the decorator gives it with settings."""
        queue = self.options.get("queue")
        return queue if hasattr(queue, "settings") else None

    @property
    def schedules(self) -> list[dict[str, typing.Any]]:
        if isinstance(self.schedule, (list, tuple)):
            return list(self.schedule)
        return [typing.cast("dict[str, typing.Any]", self.schedule)] if self.schedule else []

    @functools.cached_property
    def signature(self) -> inspect.Signature:
        return task_signature(self.function)

    @functools.cached_property
    def hints(self) -> dict[str, typing.Any]:
        return task_type_hints(self.function)

    @functools.cached_property
    def parameters(self) -> dict[str, Serializer]:
        """The serializer of each parameter."""
        factory = SerializerFactory(is_raw=self.has_payload)
        serializers: dict[str, Serializer] = {}
        for name, parameter in self.signature.parameters.items():
            # The parameter after a raw payload is the `Context`.
            kind = typing.Any if self.has_payload and serializers else self.hints.get(name, typing.Any)
            if parameter.kind is parameter.VAR_POSITIONAL:
                kind = types.GenericAlias(tuple, (kind, ...))
            elif parameter.kind is parameter.VAR_KEYWORD:
                kind = types.GenericAlias(dict, (str, kind))
            serializers[name] = factory.of(kind, f"{self.name}({name})")
        return serializers

    @functools.cached_property
    def plain_names(self) -> tuple[str, ...] | None:
        """The parameter names, if each can be passed by position or by name. Such a function needs no `Signature.bind`, which is slow."""
        parameters = self.signature.parameters
        is_plain = not self.has_payload and all(parameter.kind is parameter.POSITIONAL_OR_KEYWORD for parameter in parameters.values())
        return tuple(parameters) if is_plain else None

    def _are_plain_values(self, values: collections.abc.Collection[typing.Any]) -> bool:
        """Whether `values` has an argument for each parameter, in order, and none of them needs a conversion."""
        return len(values) == len(self._plain_types) and all(map(operator.contains, self._plain_types, map(type, values)))

    @functools.cached_property
    def _plain_types(self) -> list[collections.abc.Container[type]]:
        return [serializer.plain_types for serializer in self.parameters.values()]

    @functools.cached_property
    def required(self) -> list[str]:
        """The parameters without a default."""
        return [
            name
            for name, parameter in self.signature.parameters.items()
            if parameter.default is parameter.empty and parameter.kind not in (parameter.VAR_POSITIONAL, parameter.VAR_KEYWORD)
        ]

    @functools.cached_property
    def result(self) -> Serializer:
        """The serializer of the return value."""
        kind = typing.Any if self.has_payload else self.hints.get("return", typing.Any)
        return SerializerFactory(is_result=True).of(kind, f"the result of {self.name}")

    @functools.cached_property
    def gathering(self) -> str | None:
        """The name of the only parameter, if that is a list. The lists of merged submissions are concatenated into it."""
        name, kind = next(((name, self.hints.get(name, list)) for name in self.signature.parameters), ("", None))
        is_list = (typing.get_origin(kind) or kind) in (list, collections.abc.Sequence)
        return name if is_list and len(self.signature.parameters) == 1 and not self.chunk else None

    # Validation

    def check(self) -> None:
        """Raises `TypeError` for a function or an option that can never work."""
        if not all(isinstance(schedule, dict) for schedule in self.schedules):
            raise TypeError(f"{self.name}: schedule must be apus.cron(...), apus.every(...), or a list of them, got {self.schedule!r:.80}")
        if not self.has_payload:
            self._check_function()
        # An annotation may name a type that is defined further down in the module. Then the first use checks it.
        with contextlib.suppress(NameError):
            self.check_annotations()

    def _check_function(self) -> None:
        function = underlying_function(self.function)
        if next(iter(self.signature.parameters), "") in ("self", "cls"):
            raise TypeError(f"{self.name} is a method, and workers have no instance to call it on: decorate a function outside of the class")
        if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
            raise TypeError(f"{self.name} has a `yield`, and a generator cannot be serialized: return a list")
        if caches_coroutines(self.function):
            raise TypeError(f"{self.name}: lru_cache would cache the coroutine, which can be awaited only once: remove the cache")
        if self.required and any("args" not in schedule and "kwargs" not in schedule for schedule in self.schedules):
            name = self.required[0]
            raise TypeError(
                f'{self.name}({name}): this parameter needs a default, or a value in the schedule: apus.every(60, kwargs={{"{name}": ...}})'
            )

    def check_annotations(self) -> None:
        """The checks that need resolved annotations. Raises `NameError` if one cannot be resolved."""
        if not self.has_payload:
            self.parameters, self.result  # noqa: B018
            self._check_unique(self.options)
        for schedule in self.schedules:
            self.schedule_payload(schedule)

    def _check_unique(self, options: dict[str, typing.Any]) -> None:
        unique = options.get("unique")
        if isinstance(unique, dict) and unique.get("on_repeat") == "append" and not self.has_payload and not self.gathering:
            raise TypeError(
                f'{self.name}: a function with "append" must take exactly one parameter, a list that receives the items of all submissions'
            )

    # Submitting

    def call(self, options: dict[str, typing.Any], arguments: tuple[typing.Any, ...], named: dict[str, typing.Any]) -> Call[typing.Any]:
        """Raises `TypeError` if the arguments do not match the function, or would not arrive unchanged."""
        bound = self._bind(arguments, named)
        is_plain = tuple(bound) == self.plain_names and self._are_plain_values(bound.values())
        steps = (
            {} if is_plain else {name: value for name, value in bound.items() if type(value) not in _SCALAR_TYPES and Placeholder.stands_for(value)}
        )
        if steps and (self.has_payload or self.chunk):
            raise TypeError(
                f"{self.name}: a function with a raw payload or `chunk` cannot take a step as an argument. List the steps in `after`, and read "
                "`results()`"
            )
        if self.has_payload:
            values = {"payload": None} | bound
        elif is_plain:
            values = bound
        else:
            values = {name: self._dump_argument(name, value) for name, value in bound.items() if name not in steps}
        payload = next(iter(values.values())) if self.has_payload or self.chunk else values
        if payload is values and "idempotency_key" in options:
            payload = self._canonical_payload(values)
        try:
            size = len(to_json(payload))
        except NotJSON as error:
            reasons = (self._describe_non_json(name, value) for name, value in values.items())
            raise NotJSON(next(filter(None, reasons), f"{error}")) from None
        return Call(self, payload, self._resolve_options(options, bound, steps) if options else {}, size, steps, options.get("submit_timeout"))

    @property
    def _submit_signature(self) -> inspect.Signature:
        return _PAYLOAD_SIGNATURE if self.has_payload else self.signature

    def _bind(self, arguments: tuple[typing.Any, ...], named: dict[str, typing.Any]) -> dict[str, typing.Any]:
        """The arguments by parameter name, without defaults."""
        if not named and (names := self.plain_names) is not None and len(self.required) <= len(arguments) <= len(names):
            return dict(zip(names, arguments))
        try:
            return self._submit_signature.bind(*arguments, **named).arguments
        except TypeError as error:
            raise TypeError(f"{self.name}(): {error}") from None

    def _resolve_options(
        self, options: dict[str, typing.Any], arguments: dict[str, typing.Any], steps: dict[str, typing.Any]
    ) -> dict[str, typing.Any]:
        """Calls the options that are computed from the arguments, and converts all options to JSON. `steps`: the arguments without a value."""
        resolved = dict(options)
        for name, value in options.items():
            if callable(value) or name == "unique" and isinstance(value, dict) and callable(value.get("key")):
                compute = functools.partial(self._compute_option, name, value, arguments)
                resolved[name] = compute_without(steps, compute, self.name, name) if steps else compute({})
        self._check_unique(resolved)
        return options_to_json(resolved)

    def _compute_option(self, name: str, option: typing.Any, arguments: dict[str, typing.Any], replacements: dict[str, typing.Any]) -> typing.Any:
        bound = inspect.BoundArguments(self._submit_signature, arguments | replacements)
        bound.apply_defaults()
        value = self._call_option(name, option, bound)
        if name == "unique" and isinstance(value, dict):
            key = value.get("key")
            return value | {"key": literal_key(name, self._call_option(name, key, bound))}
        return literal_key(name, value) if name in TEMPLATE_OPTIONS else value

    def _call_option(self, name: str, option: typing.Any, bound: inspect.BoundArguments) -> typing.Any:
        try:
            return option(*bound.args, **bound.kwargs) if callable(option) else option
        except TypeError as error:
            # Without a further frame, the function has not started, so it did not accept the arguments.
            if error.__traceback__ is None or error.__traceback__.tb_next or not inspect.isfunction(option):
                raise
            raise TypeError(f"{self.name}: the function for {name} must take all parameters of the task: {', '.join(bound.arguments)}") from error

    def _dump_argument(self, name: str, value: typing.Any) -> typing.Any:
        try:
            return self.parameters[name].dump(value, f"{self.name}({name})")
        except Mismatch as error:
            raise TypeError(f"{error}") from None
        except RecursionError:
            raise TypeError(f"{self.name}({name}): the argument contains itself, or is nested too deeply: refer to related objects by id") from None

    def _describe_non_json(self, name: str, value: typing.Any) -> str | None:
        """`value` is an argument after `_dump_argument`, so only its unannotated parts can have a type that an annotation would convert."""
        reason = describe_non_json(value, f"{self.name}({name})", ())
        if reason and not self.has_payload and not describe_non_json(to_json_form(value), name, ()):
            return f"{reason}: annotate the parameter with its full type, so that the worker can rebuild the value"
        return reason

    def _canonical_payload(self, values: dict[str, typing.Any]) -> dict[str, typing.Any]:
        """The payload of a call with an idempotency key. It is the same whether a default argument is passed or omitted.

        Defaults go into a separate member, so that a worker can ignore those of parameters that it does not have yet.
        """
        defaults: dict[str, typing.Any] = {}
        for name, parameter in self.signature.parameters.items():
            # If a default cannot be serialized, the worker uses its own.
            with contextlib.suppress(TypeError):
                if parameter.default is not parameter.empty:
                    default = self.parameters[name].dump(parameter.default, name)
                    if name not in values or to_json(values[name]) == to_json(default):
                        defaults[name] = default
        explicit = {name: value for name, value in values.items() if name not in defaults}
        return explicit | {DEFAULTS_MEMBER: defaults} if defaults else explicit

    def schedule_payload(self, schedule: dict[str, typing.Any]) -> typing.Any:
        """Raises `TypeError` if the schedule's arguments do not match the function."""
        if "args" not in schedule and "kwargs" not in schedule:
            return {}
        try:
            return self.call({}, schedule.get("args", ()), schedule.get("kwargs", {})).body["payload"]
        except TypeError as error:
            raise TypeError(f"{error} (in the arguments of a schedule)") from None

    # Running

    def prepare(self, payload: typing.Any, context: Context) -> tuple[collections.abc.Sequence[typing.Any], dict[str, typing.Any], ResultWriter]:
        """Returns the positional and keyword arguments for the function, and a function that converts its result to JSON."""
        payload = current_codec().decoded(payload, "payload")
        if type(payload) is dict and tuple(payload) == self.plain_names and self._are_plain_values(payload.values()):
            return tuple(payload.values()), {}, self._write_result
        names = list(self.parameters)
        if self.has_payload:
            arguments = [self._load_argument(names[0], payload, "payload"), context][: len(names)] if names else []
            if arguments and isinstance(arguments[0], list):
                context._known["batch"] = None, list(payload), list(arguments[0])
            return arguments, {}, self._write_result
        if isinstance(payload, list) and self.gathering:
            payload = join_payloads(self.name, self.gathering, payload)
        # A schedule that was created through the HTTP API may have no payload.
        payload = {} if payload is None else payload
        if not isinstance(payload, dict):
            # A list may be submissions that were merged for another version of the function.
            failure = incompatible_payload if isinstance(payload, list) else permanent_failure
            raise failure(f"{self.name}: the payload must be an object of arguments, got {payload!a:.80}")
        if RESULTS_MEMBER in payload:
            payload = fill_in_results(payload, context)
        payload = payload_arguments(self.name, payload, names, self.required)
        values = {name: self._load_argument(name, payload[name], f"{self.name}({name})") for name in names if name in payload}
        if self.gathering in values and isinstance(values[self.gathering], list):
            context._known["batch"] = self.gathering, list(payload[self.gathering]), list(values[self.gathering])
        if self.plain_names is not None and len(values) == len(names):
            return tuple(values.values()), {}, self._write_result
        bound = inspect.BoundArguments(self.signature, values)
        return bound.args, bound.kwargs, self._write_result

    def _load_argument(self, name: str, data: typing.Any, path: str) -> typing.Any:
        try:
            return self.parameters[name].load(data, path)
        except Mismatch as error:
            raise incompatible_payload(error) from None

    def _write_result(self, result: typing.Any) -> typing.Any:
        # A stray return value of a function that is annotated `-> None` is no reason to fail work that has succeeded.
        if self.result.json_kinds == _NULL_KIND:
            return None
        try:
            return current_codec().write(self.name, self.result.dump(result, "result"), "result")
        except Mismatch as error:
            raise permanent_failure(error, "invalid_result") from None
        except NotJSON as error:
            raise permanent_failure(error, "result_not_json") from None


ResultWriter = collections.abc.Callable[[typing.Any], typing.Any]
_NULL_KIND = frozenset({"null"})
_SCALAR_TYPES = frozenset({str, int, float, bool, type(None)})
_PAYLOAD_SIGNATURE = inspect.signature(lambda payload=None: None)
#: The `definitions` of the default registry, where unpickling looks up a task type.
default_definitions: dict[str, Definition] = {}


def _registered_definition(task_type: str) -> Definition:
    """Pickles refer to this function by its module and name."""
    return default_definitions[task_type]


@dataclasses.dataclass(frozen=True)
class Call(typing.Generic[R]):
    """A call that has not been submitted yet. Calls with the same function and arguments are equal."""

    definition: Definition
    payload: typing.Any
    #: Fields of `POST /api/tasks`. With `promised`, a value may be an `UncomputableOption`.
    options: dict[str, typing.Any] = dataclasses.field(default_factory=dict, compare=False)
    #: The payload's size in bytes.
    size: int = dataclasses.field(default=0, compare=False, repr=False)
    #: The arguments that are workflow steps, or lists of steps.
    promised: dict[str, typing.Any] = dataclasses.field(default_factory=dict, compare=False)
    submit_timeout: Duration | None = dataclasses.field(default=None, compare=False)

    def __repr__(self) -> str:
        return f"{self.definition.name}.call({self.payload!r})"

    @property
    def body(self) -> dict[str, typing.Any]:
        if self.promised:
            raise TypeError(
                f"{self.definition.name}({next(iter(self.promised))}): this argument is a workflow step, so add the call to that workflow instead "
                "of submitting it"
            )
        return {"task_type": self.definition.name, "payload": self.payload} | self.options
