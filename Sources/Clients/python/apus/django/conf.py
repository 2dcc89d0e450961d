"""The `APUS` setting."""

from __future__ import annotations

import functools
import os
import typing

from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.utils.module_loading import import_string

#: For each key, the accepted types and their description.
_KEYS: dict[str, tuple[tuple[type, ...], str]] = {
    "URL": ((str, list, tuple), 'a URL or a list of URLs, such as ["http://127.0.0.1:8000"]'),
    "TOKEN": ((str,), "a string"),
    "TIMEOUT": ((int, float), "a number of seconds"),
    "APP": ((str,), 'a string, such as "shop"'),
    "MODULES": ((list, tuple), 'a list of module names, such as ["shop.jobs"]'),
}
#: The environment variables that `export_settings` has set, which it may therefore replace.
_exported: dict[str, str] = {}


def read_settings() -> dict[str, typing.Any]:
    """Returns the validated `APUS` setting, without the keys whose value is `None`."""
    values = getattr(settings, "APUS", {})
    if not isinstance(values, dict):
        raise ImproperlyConfigured(f'APUS must be a dict, such as {{"URL": "http://127.0.0.1:8000"}}, got {type(values).__name__}')
    for key, value in values.items():
        if key not in _KEYS:
            raise ImproperlyConfigured(f"APUS has the unknown key {key!r}; the valid keys are {', '.join(_KEYS)}")
        types, description = _KEYS[key]
        items = value if isinstance(value, (list, tuple)) else ()
        if value is not None and not (isinstance(value, types) and all(isinstance(item, str) for item in items)):
            # The value is omitted because it may be a secret.
            raise ImproperlyConfigured(f"APUS[{key!r}] must be {description}")
    return {key: value for key, value in values.items() if value is not None}


def export_settings() -> None:
    """Copies the setting to the environment, where every client, worker and child process reads it.

    A variable that is already set takes precedence, so that the setting never redirects a test away from its own node.
    """
    values = read_settings()
    for key in ("URL", "TOKEN", "TIMEOUT"):
        variable, value = f"APUS_{key}", values.get(key, "")
        text = ",".join(value) if isinstance(value, (list, tuple)) else str(value)
        if os.environ.get(variable, "") not in ("", _exported.get(variable)):
            continue
        if text:
            os.environ[variable] = _exported[variable] = text
        elif _exported.pop(variable, None):
            os.environ.pop(variable, None)


def backend_aliases() -> list[str]:
    """The keys of `TASKS` whose backend is `apus.django.Backend` or a subclass."""
    return [alias for alias, backend in getattr(settings, "TASKS", {}).items() if _is_apus_backend(backend.get("BACKEND", ""))]


@functools.lru_cache(maxsize=64)
def _is_apus_backend(path: str) -> bool:
    try:
        return any(kind.__module__ == "apus.django.backend" for kind in getattr(import_string(path), "__mro__", ()))
    except ImportError:
        # Django reports this when the backend is used.
        return False


def has_mixed_backends() -> bool:
    """Whether `TASKS` has both an Apus backend and another one."""
    count = len(getattr(settings, "TASKS", {}))
    return count > 1 and 0 < len(backend_aliases()) < count


def outbox_alias() -> str:
    """The database that a task backend names as its `OUTBOX`, or else the default database."""
    backends = getattr(settings, "TASKS", {}).values()
    return next((str(backend["OUTBOX"]) for backend in backends if backend.get("OUTBOX")), "default")
