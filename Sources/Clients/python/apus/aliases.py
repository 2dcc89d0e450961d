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
#: Of what a submission takes, and what it is a promise of.
S = typing.ParamSpec("S")
R = typing.TypeVar("R")
C = typing.TypeVar("C")
Duration = float | datetime.timedelta
#: A function of the arguments of a call may stand for each option.
Computed = collections.abc.Callable[..., A]
Async = collections.abc.Coroutine[typing.Any, typing.Any, A]
