"""Type variables and aliases that several modules share."""

from __future__ import annotations

import collections
import collections.abc
import datetime
import typing

Handler = collections.abc.Callable[..., typing.Any]
H = typing.TypeVar("H", bound=Handler)
A = typing.TypeVar("A")
P = typing.ParamSpec("P")
#: The parameters of `submit`. For chunks and raw payloads they differ from `P`, the parameters of the function.
S = typing.ParamSpec("S")
#: The result of a task.
R = typing.TypeVar("R")
#: What a direct call returns: a coroutine, if the function is `async`.
C = typing.TypeVar("C")
Duration = float | datetime.timedelta
#: An option that is computed from the arguments of each call.
Computed = collections.abc.Callable[..., A]
Async = collections.abc.Coroutine[typing.Any, typing.Any, A]
