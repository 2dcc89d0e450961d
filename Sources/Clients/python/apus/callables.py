"""Inspects the callables that can be tasks: functions, bound methods, `functools.partial`, cached functions and callable objects."""

from __future__ import annotations

import functools
import inspect
import sys
import typing

from apus.aliases import Handler

_LRU_CACHE_WRAPPER = type(functools.lru_cache(len))


def underlying_function(function: Handler) -> Handler:
    """The function or method whose code and annotations apply to a call."""
    while isinstance(function, (functools.partial, _LRU_CACHE_WRAPPER)):
        function = function.func if isinstance(function, functools.partial) else function.__wrapped__
    if inspect.isroutine(function) or isinstance(function, type) or not callable(function):
        return function
    # A decorator that is written as a class passes its arguments on to the function that it wraps.
    return typing.cast(Handler, getattr(function, "__wrapped__", None) or _call_method(function))


def _call_method(function: Handler) -> typing.Any:
    return getattr(function, "__call__", None)  # noqa: B004


def is_async_callable(function: Handler) -> bool:
    while isinstance(function, functools.partial):
        function = function.func
    return inspect.iscoroutinefunction(function) or inspect.iscoroutinefunction(_call_method(function))


def caches_coroutines(function: Handler) -> bool:
    return isinstance(function, _LRU_CACHE_WRAPPER) and is_async_callable(function.__wrapped__)


def task_signature(function: Handler) -> inspect.Signature:
    """The parameters that a payload can fill. Keywords that a `partial` binds belong to the worker, and may be of any type."""
    if sys.version_info >= (3, 14):
        import annotationlib

        # Evaluating the annotations would fail for a class that is defined further down in the module.
        signature = inspect.signature(function, annotation_format=annotationlib.Format.FORWARDREF)
    else:
        signature = inspect.signature(function)
    bound = function.keywords if isinstance(function, functools.partial) else {}
    return signature.replace(parameters=[parameter for name, parameter in signature.parameters.items() if name not in bound])


def task_type_hints(function: Handler) -> dict[str, typing.Any]:
    """Raises `NameError` if an annotation names something that is not defined yet."""
    try:
        return typing.get_type_hints(underlying_function(function))
    except TypeError:
        # Some callables, such as built-in functions, cannot have annotations.
        return {}
