"""Imports the modules that a command is given by name, file path or pattern."""

from __future__ import annotations

import collections.abc
import contextlib
import importlib
import importlib.util
import os
import pathlib
import stat
import sys
import threading
import traceback

from apus.forks import fork_guard


class NotFound(Exception):
    """The modules cannot be loaded as they were named. The message is complete, and needs no traceback."""


def names(pattern: str) -> list[str]:
    """Resolves `shop.tasks`, `shop/tasks.py`, or `shop.*` (every module named `tasks` below `shop`) to module names."""
    if pattern.endswith(".py") or "/" in pattern:
        return [_module_name(pathlib.Path(pattern))]
    if not pattern.endswith(".*"):
        return [pattern]
    package = pattern[:-2]
    try:
        spec = importlib.util.find_spec(package)
    except ModuleNotFoundError:
        spec = None
    if spec is None or not spec.submodule_search_locations:
        raise NotFound(f"{pattern!r}: package {package!r} not found {_search_path()}")
    found = sorted({name for path in spec.submodule_search_locations for name in _task_modules(pathlib.Path(path), package)})
    if not found:
        raise NotFound(f"{pattern!r}: package {package!r} contains no module named 'tasks'")
    return found


def _search_path() -> str:
    return f"in {os.getcwd()} or on the module search path (PYTHONPATH)"


def _task_modules(directory: pathlib.Path, package: str) -> collections.abc.Iterator[str]:
    for file in directory.rglob("tasks.py"):
        yield ".".join([package, *file.relative_to(directory).parts[:-1], "tasks"])
    for file in directory.rglob("tasks/__init__.py"):
        yield ".".join([package, *file.relative_to(directory).parts[:-1]])


def _module_name(file: pathlib.Path) -> str:
    """The name under which other modules import the file, so that it is not imported twice."""
    if not file.is_file():
        raise NotFound(f"file {file} not found")
    file = file.resolve()
    directory = file.parent.parent if file.name == "__init__.py" else file.parent
    name = file.parent.name if file.name == "__init__.py" else file.stem
    for root in map(pathlib.Path, sys.path):
        if directory.is_relative_to(root.resolve()):
            parts = [*directory.relative_to(root.resolve()).parts, name]
            if all(part.isidentifier() for part in parts):
                return ".".join(parts)
    sys.path.insert(0, str(directory))
    return name


def load(patterns: collections.abc.Iterable[str]) -> list[str]:
    """Imports the modules. Returns a description of each thread or socket that one of them left open, which makes forking unsafe."""
    hazards: list[str] = []
    known = set(_open_resources())
    for name in dict.fromkeys(name for pattern in patterns for name in _resolve(pattern)):
        try:
            with _django_hint():
                importlib.import_module(name)
        except ModuleNotFoundError as error:
            if error.name and (name == error.name or name.startswith(f"{error.name}.")):
                raise NotFound(f"module {error.name!r} not found {_search_path()}") from None
            raise
        opened = _open_resources()
        hazards += [f"importing {name} left {description}" for key, description in opened.items() if key not in known]
        known.update(opened)
    return hazards


def _resolve(pattern: str) -> list[str]:
    # Resolving `shop.orders.*` imports `shop`.
    with _django_hint():
        return names(pattern)


@contextlib.contextmanager
def _django_hint() -> collections.abc.Iterator[None]:
    """Explains the errors that Django raises when a module is imported before `django.setup()`."""
    try:
        yield
    except Exception as error:
        exceptions, registry = sys.modules.get("django.core.exceptions"), sys.modules.get("django.apps")
        if not exceptions or not isinstance(error, (exceptions.AppRegistryNotReady, exceptions.ImproperlyConfigured)):
            raise
        if registry and registry.apps.ready:
            raise
        raise NotFound(
            f"the code cannot be imported\n{traceback.format_exc()}"
            "Django is not set up. Use `manage.py apus_worker`, `apus_declare` or `apus_check`, or set DJANGO_SETTINGS_MODULE and "
            "name the module `apus.django_tasks` first: it sets up Django, and imports the `tasks` module of each installed app"
        ) from error


def _open_resources() -> dict[object, str]:
    """The threads and sockets of this process. A forked child would lack the threads, and share the sockets."""
    found: dict[object, str] = {
        thread: f"a thread running ({thread.name!r})" for thread in threading.enumerate() if thread is not threading.main_thread()
    }
    # The library closes the sockets of its own clients after a fork.
    client_sockets = {opened.fileno() for opened in fork_guard.sockets}
    try:
        descriptors = os.listdir("/dev/fd")
    except OSError:
        # Windows has no such directory, and neither has a container without /proc.
        return found
    for entry in descriptors:
        try:
            status = os.fstat(int(entry))
        except OSError:
            continue
        if stat.S_ISSOCK(status.st_mode) and int(entry) not in client_sockets:
            found[status.st_ino, status.st_dev] = f"a connection open (descriptor {entry})"
    return found
