"""The modules that a worker is given: by name, as a file, or by a pattern."""

from __future__ import annotations

import collections.abc
import importlib
import importlib.util
import os
import pathlib
import stat
import sys
import threading

from apus.forks import fork_guard


class NotFound(Exception):
    """No module has such a name."""


def names(wanted: str) -> list[str]:
    """`shop.tasks`, `shop/tasks.py`, or `shop.*`: each module `tasks` below `shop`."""
    if wanted.endswith(".py") or "/" in wanted:
        return [_name_of_file(pathlib.Path(wanted))]
    if not wanted.endswith(".*"):
        return [wanted]
    package = wanted[:-2]
    try:
        spec = importlib.util.find_spec(package)
    except ModuleNotFoundError:
        spec = None
    if spec is None or not spec.submodule_search_locations:
        raise NotFound(f"{wanted!r}: there is no package {package!r} {_where()}")
    found = sorted({name for place in spec.submodule_search_locations for name in _tasks_below(pathlib.Path(place), package)})
    if not found:
        raise NotFound(f"{wanted!r}: no module below {package!r} is called 'tasks'")
    return found


def _where() -> str:
    return f"in {os.getcwd()}, nor where else Python looks for modules (PYTHONPATH)"


def _tasks_below(folder: pathlib.Path, package: str) -> collections.abc.Iterator[str]:
    for file in folder.rglob("tasks.py"):
        yield ".".join([package, *file.relative_to(folder).parts[:-1], "tasks"])
    for file in folder.rglob("tasks/__init__.py"):
        yield ".".join([package, *file.relative_to(folder).parts[:-1]])


def _name_of_file(file: pathlib.Path) -> str:
    """Python has to find it by its name, so that it is imported once, whoever else imports it."""
    if not file.is_file():
        raise NotFound(f"there is no file {file}")
    file = file.resolve()
    folder = file.parent.parent if file.name == "__init__.py" else file.parent
    name = file.parent.name if file.name == "__init__.py" else file.stem
    for place in map(pathlib.Path, sys.path):
        if folder.is_relative_to(place.resolve()):
            parts = [*folder.relative_to(place.resolve()).parts, name]
            if all(part.isidentifier() for part in parts):
                return ".".join(parts)
    sys.path.insert(0, str(folder))
    return name


def load(wanted: collections.abc.Iterable[str]) -> list[str]:
    """Imports them. Returns what makes a copy of this process unsafe, with the module that has left it."""
    left: list[str] = []
    known = set(_opened())
    for name in dict.fromkeys(name for pattern in wanted for name in names(pattern)):
        try:
            importlib.import_module(name)
        except ModuleNotFoundError as error:
            if error.name and (name == error.name or name.startswith(f"{error.name}.")):
                raise NotFound(f"there is no module {error.name!r} {_where()}") from None
            raise
        opened = _opened()
        left += [f"{name} has left {what}" for key, what in opened.items() if key not in known]
        known.update(opened)
    return left


def _opened() -> dict[object, str]:
    """Threads and sockets of this process: in a copy the former are missing, and the latter are shared."""
    found: dict[object, str] = {
        thread: f"a thread ({thread.name!r})" for thread in threading.enumerate() if thread is not threading.main_thread()}
    # Those of clients are closed in each copy.
    ours = {opened.fileno() for opened in fork_guard.sockets}
    for entry in os.listdir("/dev/fd"):
        try:
            status = os.fstat(int(entry))
        except OSError:
            continue
        if stat.S_ISSOCK(status.st_mode) and int(entry) not in ours:
            found[status.st_ino, status.st_dev] = f"a connection open (descriptor {entry})"
    return found
