"""Per-task options for Django's `@task`."""

from __future__ import annotations

import collections.abc
import inspect
import typing

from apus.aliases import H, Handler
from apus.options import Options, Policy, check_option_names

if typing.TYPE_CHECKING:
    from typing_extensions import Unpack

#: Options that configure the worker or the declaration, and are not sent with a task.
HANDLER_OPTIONS = ("final", "former", "runs", "schedule")
#: Options that Django's decorator has under its own name.
_DJANGO_ARGUMENTS = {"queue": "queue_name", "priority": "priority"}


def options(**values: Unpack[Policy]) -> collections.abc.Callable[[H], H]:
    """Sets Apus options for one of Django's tasks. They override the backend's `OPTIONS`, and other backends ignore them.

    @task
    @apus.django.options(timeout=900, max_retries=5)
    def export(order_id: int) -> None: ...
    """
    for name, argument in _DJANGO_ARGUMENTS.items():
        if name in values:
            raise TypeError(f"apus.django.options: set {name} with @task({argument}=...) instead")
    check_option_names(dict(values), [*Options.__annotations__, *HANDLER_OPTIONS], "apus.django.options")
    if isinstance(unique := values.get("unique"), dict) and unique.get("on_repeat") == "append":
        raise TypeError('apus.django.options: unique with "append" needs a list parameter, so use @apus.task instead')

    def decorate(function: H) -> H:
        if not inspect.isfunction(function):
            raise TypeError("apus.django.options decorates a function: put it below @task")
        vars(function)["apus_options"] = options_of(function) | dict(values)
        return function

    return decorate


def options_of(function: Handler) -> dict[str, typing.Any]:
    return dict(getattr(function, "apus_options", {}))


def submission_options(task: typing.Any, args: typing.Any, kwargs: typing.Any) -> dict[str, typing.Any]:
    """The options of one call. An option that is a function receives the task's arguments, including defaults, but no context."""
    context = [None] if task.takes_context else []

    def bind(value: typing.Any) -> typing.Any:
        if not callable(value):
            return value
        bound = inspect.signature(task.func).bind(*context, *args, **kwargs)
        bound.apply_defaults()
        # It stays a function because a computed key is escaped, while a constant one is a template.
        return lambda _payload: value(*bound.args[len(context) :], **bound.kwargs)

    values = {name: bind(value) for name, value in options_of(task.func).items() if name not in HANDLER_OPTIONS}
    if isinstance(unique := values.get("unique"), dict):
        values["unique"] = {name: bind(value) for name, value in unique.items()}
    return values
