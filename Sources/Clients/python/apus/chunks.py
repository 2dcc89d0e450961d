"""Functions that get many tasks at once."""

from __future__ import annotations

import collections
import collections.abc
import functools
import operator
import types
import typing

from apus.codec import current_codec
from apus.context import Context
from apus.definition import Definition, ResultWriter, permanent_failure
from apus.errors import Failure
from apus.serialization import Serializer, SerializerFactory


class ChunkDefinition(Definition):
    """A function that gets a list of payloads, and returns a list of as many results. An exception in it is how one of the tasks has failed."""

    @functools.cached_property
    def parameters(self) -> dict[str, Serializer]:
        """How an element of its list travels."""
        names = list(self.signature.parameters)
        if len(names) != 1:
            raise TypeError(f"{self.name}: a function that gets a chunk of tasks has one parameter, which is a list")
        place = f"{self.name}({names[0]})"
        return {names[0]: SerializerFactory().of(_element_type(self.hints.get(names[0], typing.Any), place), place)}

    @functools.cached_property
    def result(self) -> Serializer:
        """How an element of what it returns travels."""
        place, kind = f"the result of {self.name}", self.hints.get("return", typing.Any)
        return SerializerFactory().of(kind if kind is type(None) else _element_type(kind, place), place)

    def check(self) -> None:
        if not 1 <= (self.chunk or 0) <= 1000:
            raise ValueError(f"{self.name}: a chunk has 1 to 1000 tasks, got {self.chunk}")
        super().check()

    def prepare(self, payloads: list[typing.Any], context: Context) -> tuple[
        collections.abc.Sequence[typing.Any], dict[str, typing.Any], ResultWriter,
    ]:
        (name,) = self.parameters
        rows: list[typing.Any] = []
        results: list[typing.Any] = []
        for payload in payloads:
            try:
                rows.append(self._back(name, current_codec().decoded(payload, "payload"), f"{self.name}({name})"))
                results.append(None)
            except Failure as error:
                results.append(error)
        if not rows:
            # One failure ends them all. None is to fail for good that another worker can decode.
            raise max(results, key=operator.attrgetter("retryable"))

        def told(given: typing.Any) -> list[typing.Any]:
            if given is not None and (not isinstance(given, (list, tuple)) or len(given) != len(rows)):
                raise permanent_failure(f"the result must be a list of {len(rows)}, as many as the function got, got {given!a:.80}", "invalid_result")
            left = iter(given or [None] * len(rows))
            return [result or self._told_of_one(next(left)) for result in results]

        return [rows], {}, told

    def _told_of_one(self, result: typing.Any) -> typing.Any:
        try:
            return result if isinstance(result, BaseException) else self._told(result)
        except Failure as error:
            return error


def _element_type(kind: typing.Any, place: str) -> typing.Any:
    """Of a list; without the failures that may be in it."""
    if kind is typing.Any:
        return kind
    if typing.get_origin(kind) not in (list, collections.abc.Sequence):
        raise TypeError(f"{place}: must be a list, as the function gets a chunk of tasks")
    element = typing.get_args(kind)[0]
    if typing.get_origin(element) not in (typing.Union, types.UnionType):
        return element
    return functools.reduce(operator.or_, [choice for choice in typing.get_args(element) if choice is not Failure])
