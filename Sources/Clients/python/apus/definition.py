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

from apus.aliases import Handler, R
from apus.codec import current_codec
from apus.context import Context
from apus.encoding import describe_non_json, to_json
from apus.errors import Failure, NotJSON
from apus.hooks import Hooks
from apus.limits import DEFAULTS_MEMBER, RESULTS_MEMBER
from apus.options import options_to_json
from apus.policy import Queue
from apus.serialization import Mismatch, Serializer, SerializerFactory


@dataclasses.dataclass(eq=False)
class Definition:
    """A function that runs tasks, and what its decorator says of it."""

    #: The type of its tasks.
    name: str
    function: Handler
    #: It is of the form `@apus.task("name")`, with payload and `Context`. Others have arguments, and the payload is an object of them.
    has_payload: bool = True
    #: How many tasks it gets at once, as a list; None: one, and no list.
    chunk: int | None = None
    options: dict[str, typing.Any] = dataclasses.field(default_factory=dict)
    around: Hooks = dataclasses.field(default_factory=Hooks)
    runs: str = "process"
    schedule: dict[str, typing.Any] | None = None
    within: float = 1
    former: tuple[str, ...] = ()
    final: tuple[type[BaseException], ...] = ()

    def __post_init__(self) -> None:
        call = getattr(self.function, "__call__", None)  # noqa: B004
        self.is_async = inspect.iscoroutinefunction(self.function) or inspect.iscoroutinefunction(call)

    def __reduce__(self) -> typing.Any:
        return operator.attrgetter("definition"), (self.function,)

    @property
    def queue(self) -> Queue | None:
        """With its limits, if the decorator names some."""
        queue = self.options.get("queue")
        return queue if hasattr(queue, "settings") else None

    @functools.cached_property
    def signature(self) -> inspect.Signature:
        return inspect.signature(self.function)

    @functools.cached_property
    def hints(self) -> dict[str, typing.Any]:
        try:
            return typing.get_type_hints(self.function)
        except TypeError:
            # Some things can be called and have no annotations, such as `functools.partial`.
            return {}

    @functools.cached_property
    def parameters(self) -> dict[str, Serializer]:
        """How its arguments travel."""
        shapes = SerializerFactory(is_loose=self.has_payload)
        made: dict[str, Serializer] = {}
        for name, parameter in self.signature.parameters.items():
            # After the payload comes the `Context`.
            place, kind = f"{self.name}({name})", typing.Any if self.has_payload and made else self.hints.get(name, typing.Any)
            if parameter.kind is parameter.VAR_POSITIONAL:
                kind = types.GenericAlias(tuple, (kind, ...))
            elif parameter.kind is parameter.VAR_KEYWORD:
                kind = types.GenericAlias(dict, (str, kind))
            made[name] = shapes.of(kind, place)
        return made

    @functools.cached_property
    def required(self) -> list[str]:
        """Parameters without a default."""
        return [name for name, parameter in self.signature.parameters.items()
                if parameter.default is parameter.empty and parameter.kind not in (parameter.VAR_POSITIONAL, parameter.VAR_KEYWORD)]

    @functools.cached_property
    def result(self) -> Serializer:
        """How what it returns travels."""
        return SerializerFactory().of(typing.Any if self.has_payload else self.hints.get("return", typing.Any), f"the result of {self.name}")

    def check(self) -> None:
        """Raises `TypeError` for what can never work."""
        if self.has_payload:
            return
        if next(iter(self.signature.parameters), "") in ("self", "cls"):
            raise TypeError(f"{self.name} is a method, and workers have no object to call it on: decorate a function outside of the class")
        if inspect.isgeneratorfunction(self.function) or inspect.isasyncgenfunction(self.function):
            raise TypeError(f"{self.name} has a `yield`, and what it yields cannot travel: return a list")
        # A type may be defined further below in the module. Then it is looked at when it is needed.
        with contextlib.suppress(NameError):
            self.parameters, self.result  # noqa: B018
            self._check_unique(self.options)
        if self.schedule and self.required:
            raise TypeError(f"{self.name}({self.required[0]}): needs a default, since a schedule gives no arguments")

    @functools.cached_property
    def gathering(self) -> str | None:
        """Its only parameter, if that is a list: there the lists of several submissions can be joined."""
        name, kind = next(((name, self.hints.get(name, list)) for name in self.signature.parameters), ("", None))
        is_list = (typing.get_origin(kind) or kind) in (list, collections.abc.Sequence)
        return name if is_list and len(self.signature.parameters) == 1 and not self.chunk else None

    def _check_unique(self, options: dict[str, typing.Any]) -> None:
        unique = options.get("unique")
        if isinstance(unique, dict) and unique.get("on_repeat") == "append" and not self.has_payload and not self.gathering:
            raise TypeError(f"{self.name}: with \"append\" a function has one parameter, a list in which those of the submissions are joined")

    # Submitting

    def call(self, options: dict[str, typing.Any], arguments: tuple[typing.Any, ...], named: dict[str, typing.Any]) -> Call[typing.Any]:
        """Raises `TypeError` if they are not the arguments of the function."""
        signature = _PAYLOAD_SIGNATURE if self.has_payload else self.signature
        try:
            bound = signature.bind(*arguments, **named)
        except TypeError as error:
            raise TypeError(f"{self.name}(): {error}") from None
        promised = {name: value for name, value in bound.arguments.items() if Placeholder.stands_for(value)}
        if promised and (self.has_payload or self.chunk):
            raise TypeError(f"{self.name}: only a function with arguments takes steps as such. Name them in `after`, and read `results()`")
        if self.has_payload:
            bound.apply_defaults()
            values = dict(bound.arguments)
        else:
            try:
                values = {name: self.parameters[name].dump(value, f"{self.name}({name})")
                          for name, value in bound.arguments.items() if name not in promised}
            except Mismatch as error:
                raise TypeError(f"{error}") from None
        payload = next(iter(values.values())) if self.has_payload or self.chunk else values
        if payload is values and "idempotency_key" in options:
            payload = self._whole(values)
        try:
            size = len(to_json(payload))
        except NotJSON as error:
            places = (describe_non_json(value, f"{self.name}({name})", ()) for name, value in values.items())
            raise NotJSON(next(filter(None, places), f"{error}")) from None
        bound.apply_defaults()
        settled = {name: value(*bound.args, **bound.kwargs) if callable(value) else value for name, value in options.items()}
        if isinstance(unique := settled.get("unique"), dict) and callable(unique.get("key")):
            settled["unique"] = unique | {"key": _literal_key(unique["key"](*bound.args, **bound.kwargs))}
        elif callable(options.get("unique")):
            settled["unique"] = unique | {"key": _literal_key(unique.get("key"))} if isinstance(unique, dict) else _literal_key(unique)
        self._check_unique(settled)
        return Call(self, payload, options_to_json(settled), size, promised)

    def _whole(self, values: dict[str, typing.Any]) -> dict[str, typing.Any]:
        """The payload of a call with a key: it says all that the key has seen, so calls of one meaning are one request.

        Defaults stand apart, whether they were named or not. A worker passes over those of parameters that it does not know yet.
        """
        defaults: dict[str, typing.Any] = {}
        for name, parameter in self.signature.parameters.items():
            # A default that cannot travel stays where it is.
            with contextlib.suppress(TypeError):
                if parameter.default is not parameter.empty:
                    default = self.parameters[name].dump(parameter.default, name)
                    if name not in values or to_json(values[name]) == to_json(default):
                        defaults[name] = default
        given = {name: value for name, value in values.items() if name not in defaults}
        return given | {DEFAULTS_MEMBER: defaults} if defaults else given

    # Running

    def prepare(self, payload: typing.Any, context: Context) -> tuple[collections.abc.Sequence[typing.Any], dict[str, typing.Any], ResultWriter]:
        """What the function is called with, and what makes JSON of its result."""
        from apus.gathering import join_payloads
        from apus.workflows import fill_in_results

        names, payload = list(self.parameters), current_codec().decoded(payload, "payload")
        if self.has_payload:
            given = [self._back(names[0], payload, "payload"), context][:len(names)] if names else []
            if given and isinstance(given[0], list):
                context._known["batch"] = None, list(payload), list(given[0])
            return given, {}, self._told
        if isinstance(payload, list) and self.gathering:
            payload = join_payloads(self.gathering, payload)
        # A schedule says nothing.
        payload = {} if payload is None else payload
        if not isinstance(payload, dict):
            raise permanent_failure(f"{self.name}: must be an object of arguments, got {payload!a:.80}")
        if RESULTS_MEMBER in payload:
            payload = fill_in_results(payload, context)
        defaults = payload.get(DEFAULTS_MEMBER)
        if isinstance(defaults, dict):
            payload = {name: value for name, value in (defaults | payload).items()
                       if name in names or name not in defaults and name != DEFAULTS_MEMBER}
        if unknown := sorted(set(payload) - set(names)):
            raise permanent_failure(f"{self.name}() has no parameter {unknown[0]!r}")
        if missing := [name for name in self.required if name not in payload]:
            raise permanent_failure(f"{self.name}({missing[0]}) is missing")
        values = {name: self._back(name, payload[name], f"{self.name}({name})") for name in names if name in payload}
        if self.gathering in values and isinstance(values[self.gathering], list):
            context._known["batch"] = self.gathering, list(payload[self.gathering]), list(values[self.gathering])
        bound = inspect.BoundArguments(self.signature, values)
        return bound.args, bound.kwargs, self._told

    def _back(self, name: str, value: typing.Any, place: str) -> typing.Any:
        try:
            return self.parameters[name].load(value, place)
        except Mismatch as error:
            raise permanent_failure(error) from None

    def _told(self, result: typing.Any) -> typing.Any:
        try:
            # What a function returns that is to return nothing is no reason to do its work again.
            return None if self.result.forms == {"null"} else current_codec().write(self.name, self.result.dump(result, "result"), "result")
        except Mismatch as error:
            raise permanent_failure(error, "invalid_result") from None
        except NotJSON as error:
            raise permanent_failure(error, "result_not_json") from None


ResultWriter = collections.abc.Callable[[typing.Any], typing.Any]
_PAYLOAD_SIGNATURE = inspect.signature(lambda payload=None: None)


def permanent_failure(reason: object, type: str = "invalid_payload") -> Failure:
    return Failure(current_codec().redact(reason), type=type, retryable=False)


class Placeholder:
    """Stands for a value that a step of a workflow gets when it runs."""

    @staticmethod
    def stands_for(argument: typing.Any) -> bool:
        return isinstance(argument, Placeholder) or (
            isinstance(argument, (list, tuple)) and bool(argument) and all(isinstance(each, Placeholder) for each in argument))


@dataclasses.dataclass(frozen=True)
class Call(typing.Generic[R]):
    """A call that is still to be submitted. Two are equal if function and arguments are."""

    definition: Definition
    payload: typing.Any
    #: As `POST /api/tasks` takes them.
    options: dict[str, typing.Any] = dataclasses.field(default_factory=dict, compare=False)
    #: Of the payload, in bytes.
    size: int = dataclasses.field(default=0, compare=False, repr=False)
    #: Arguments that are steps of a workflow, or lists of them.
    promised: dict[str, typing.Any] = dataclasses.field(default_factory=dict, compare=False)

    def __repr__(self) -> str:
        return f"{self.definition.name}.call({self.payload!r})"

    @property
    def body(self) -> dict[str, typing.Any]:
        if self.promised:
            raise TypeError(f"{self.definition.name}({next(iter(self.promised))}): is a step, so add the call to its workflow")
        return {"task_type": self.definition.name, "payload": self.payload} | self.options


def _literal_key(key: typing.Any) -> typing.Any:
    """A computed unique key is data: its braces are escaped, so that a node does not read it as a template."""
    return key.replace("%", "%25").replace("{", "%7B") if isinstance(key, str) and "{{" in key else key
