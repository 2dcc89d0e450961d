"""Finds the tasks that are declared on other backends, because `using(backend=...)` can send any of them to Apus.

Only tasks that the project's imported code has declared are found. No name from a payload or a task type is ever imported.
"""

from __future__ import annotations

import functools
import sys
import types
import typing

from apus.django import handlers
from apus.django.conf import backend_aliases
from apus.django.framework import base, task_backends


@functools.cache
def serve_all_tasks() -> None:
    """Registers the tasks that exist, and those that are declared later.

    Django tells only a task's own backend about it, and workers import modules after this call, so `Task.__post_init__` is wrapped.
    """
    validate = base.Task.__post_init__

    @functools.wraps(validate)
    def validate_and_register(task: typing.Any) -> None:
        validate(task)
        _register(task)

    base.Task.__post_init__ = validate_and_register
    # `isinstance` would evaluate lazy objects, and `vars` lazy modules.
    for module in [each for each in list(sys.modules.values()) if type(each) is types.ModuleType]:
        for value in list(vars(module).values()):
            if issubclass(type(value), base.Task):
                _register(value)


def _register(task: typing.Any) -> None:
    aliases = backend_aliases()
    if aliases and task.backend not in aliases:
        handlers.register_foreign(task, task_backends[aliases[0]])
