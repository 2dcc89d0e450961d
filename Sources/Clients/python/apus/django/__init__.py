"""The Django app of Apus: management commands, the outbox table, and a backend for Django's `@task`.

    INSTALLED_APPS = [..., "apus.django"]
    APUS = {"URL": ["http://127.0.0.1:8000", "http://127.0.0.1:8001"]}
    TASKS = {"default": {"BACKEND": "apus.django.Backend", "QUEUES": [], "OUTBOX": "default"}}

`python manage.py apus_worker` runs the tasks in the `tasks` module of every installed app. The backend also works without the app.
"""

from __future__ import annotations

import importlib
import typing

from apus.django.task_options import options

if typing.TYPE_CHECKING:
    from apus.django.backend import Backend

__all__ = ["Backend", "options"]


def __getattr__(name: str) -> typing.Any:
    """Imports the backend on first use, because the rest of the app works without Django's task framework."""
    if name != "Backend":
        raise AttributeError(f"module 'apus.django' has no attribute {name!r}")
    return importlib.import_module("apus.django.backend").Backend
