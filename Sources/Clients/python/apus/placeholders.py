"""Keeps the placeholders of a workflow out of task options.

A step that is passed as an argument has no value until the workflow runs, but options are fixed at submission. A key that was computed
from the placeholder would be the same in every workflow, and would merge or serialize the tasks of unrelated customers.
"""

from __future__ import annotations

import collections.abc
import contextlib
import typing

#: The text of every placeholder starts with this, so that a string into which one was formatted can be recognized.
_PLACEHOLDER_TEXT = "<apus placeholder for "
#: Python looks these methods up on the class, without calling `__getattribute__`.
_BINARY_OPERATORS = ("add", "sub", "mul", "truediv", "floordiv", "mod", "divmod", "pow", "lshift", "rshift", "and", "or", "xor")
_SPECIAL_METHODS = (
    *("repr", "str", "format", "bytes", "fspath", "hash", "bool", "int", "float", "index", "round", "trunc", "neg", "pos", "abs", "invert"),
    *("eq", "ne", "lt", "le", "gt", "ge", "len", "iter", "reversed", "contains", "getitem", "call", "getattribute"),
    *_BINARY_OPERATORS,
    *(f"r{name}" for name in _BINARY_OPERATORS),
)


class Placeholder:
    """Stands for a value that a workflow step receives when it runs."""

    @staticmethod
    def stands_for(argument: typing.Any) -> bool:
        return isinstance(argument, Placeholder) or (
            isinstance(argument, (list, tuple)) and bool(argument) and all(isinstance(item, Placeholder) for item in argument)
        )

    @property
    def _source(self) -> str:
        """Where the value comes from, such as `step pay#0`."""
        raise NotImplementedError

    def __repr__(self) -> str:
        return f"{_PLACEHOLDER_TEXT}{self._source}>"


def reject_placeholders(option: str, value: typing.Any) -> None:
    """Raises `TypeError` if the value of an option contains a placeholder, or the text of one."""
    if isinstance(value, (dict, list)):
        for member in value.values() if isinstance(value, dict) else value:
            reject_placeholders(option, member)
    elif isinstance(value, Placeholder) or isinstance(value, str) and _PLACEHOLDER_TEXT in value:
        raise TypeError(
            f"the option {option} contains {value!r:.120}, but a step or signal has no value until the workflow runs. "
            f"Build {option} from values that are known now, or submit the task from inside a step"
        )


class UncomputableOption(TypeError):
    """An option's function used a placeholder. A call holds this in place of the value, because a workflow may override or drop the option."""


class _UnknownArgument:
    """What an option's function receives in place of a placeholder. Any use, except a comparison with `is`, is recorded and raises."""

    def __init__(self, parameter: str, used: list[str]) -> None:
        self.state = parameter, used

    def _refuse(self, *_: object) -> typing.NoReturn:
        parameter, used = object.__getattribute__(self, "state")
        used.append(parameter)
        raise TypeError(f"the argument {parameter} has no value until the workflow runs")


for _special_method in _SPECIAL_METHODS:
    setattr(_UnknownArgument, f"__{_special_method}__", _UnknownArgument._refuse)


def compute_without(
    placeholders: dict[str, typing.Any],
    compute: collections.abc.Callable[[dict[str, typing.Any]], typing.Any],
    task_type: str,
    option: str,
) -> typing.Any:
    """Returns the value of an option, or an `UncomputableOption` if that depends on one of the `placeholders`, which are by parameter name.

    `compute` takes the arguments that replace the placeholders.
    """
    used: list[str] = []
    unknown = {
        name: _UnknownArgument(name, used) if isinstance(value, Placeholder) else [_UnknownArgument(name, used) for _ in value]
        for name, value in placeholders.items()
    }
    try:
        value = compute(unknown)
        # The function may have returned an argument untouched.
        with contextlib.suppress(TypeError):
            repr(value)
    except Exception as error:
        # A function such as `str.join` rejects the type without calling any method.
        if not used and _UnknownArgument.__name__ not in f"{error}":
            raise
        used = used or list(placeholders)
    if not used:
        return value
    return UncomputableOption(
        f"{task_type}: the option {option} is computed from the argument {' or '.join(dict.fromkeys(used))}, which comes from a step or signal "
        f"and has no value until the workflow runs. Compute {option} from the other arguments, set it with with_options({option}=...), "
        "or submit the task from inside a step"
    )
