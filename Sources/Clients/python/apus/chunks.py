"""Task functions that receive many tasks in one call."""

from __future__ import annotations

import collections
import collections.abc
import functools
import operator
import types
import typing

from apus.codec import current_codec
from apus.context import Context
from apus.definition import Definition, ResultWriter
from apus.errors import Failure
from apus.payloads import permanent_failure
from apus.serialization import Serializer, SerializerFactory


class ChunkDefinition(Definition):
    """A function that takes a list of payloads and returns one result for each. An exception in that list fails the corresponding task."""

    @functools.cached_property
    def parameters(self) -> dict[str, Serializer]:
        """The serializer of one element of the list parameter."""
        names = list(self.signature.parameters)
        if len(names) != 1:
            raise TypeError(f"{self.name}: a function with `chunk` must take exactly one parameter, a list")
        path = f"{self.name}({names[0]})"
        return {names[0]: SerializerFactory().of(_element_type(self.hints.get(names[0], typing.Any), path), path)}

    @functools.cached_property
    def result(self) -> Serializer:
        """The serializer of one element of the returned list."""
        path, kind = f"the result of {self.name}", self.hints.get("return", typing.Any)
        return SerializerFactory(is_result=True).of(kind if kind is type(None) else _element_type(kind, path), path)

    def check(self) -> None:
        if not 1 <= (self.chunk or 0) <= 1000:
            raise ValueError(f"{self.name}: chunk must be between 1 and 1000, got {self.chunk}")
        super().check()

    def prepare(
        self, payloads: list[typing.Any], context: Context
    ) -> tuple[
        collections.abc.Sequence[typing.Any],
        dict[str, typing.Any],
        ResultWriter,
    ]:
        (name,) = self.parameters
        rows: list[typing.Any] = []
        errors: list[Failure | None] = []
        for payload in payloads:
            try:
                rows.append(self._load_argument(name, current_codec().decoded(payload, "payload"), f"{self.name}({name})"))
                errors.append(None)
            except Failure as error:
                errors.append(error)
        if not rows:
            # The function is not called, so all tasks report the first error, and are retried.
            raise next(filter(None, errors))

        def write_results(results: typing.Any) -> list[typing.Any]:
            if results is not None and (not isinstance(results, (list, tuple)) or len(results) != len(rows)):
                raise permanent_failure(f"the result must be a list of {len(rows)}, one for each task, got {results!a:.80}", "invalid_result")
            remaining = iter(results or [None] * len(rows))
            return [error or self._write_one_result(next(remaining)) for error in errors]

        return [rows], {}, write_results

    def _write_one_result(self, result: typing.Any) -> typing.Any:
        try:
            return result if isinstance(result, BaseException) else self._write_result(result)
        except Failure as error:
            return error


def _element_type(kind: typing.Any, path: str) -> typing.Any:
    """The element type of a list annotation, without `Failure`."""
    if kind is typing.Any:
        return kind
    if typing.get_origin(kind) not in (list, collections.abc.Sequence):
        raise TypeError(f"{path}: must be a list, because a function with `chunk` receives several tasks at once")
    element = typing.get_args(kind)[0]
    if typing.get_origin(element) not in (typing.Union, types.UnionType):
        return element
    return functools.reduce(operator.or_, [member for member in typing.get_args(element) if member is not Failure])
