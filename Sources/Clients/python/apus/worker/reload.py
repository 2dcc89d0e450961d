"""Detects changes to the application's source files, for `--reload`."""

from __future__ import annotations

import collections.abc
import contextlib
import itertools
import os
import sys

_MAX_FILES = 20_000


class SourceWatcher:
    """Watches every module that could be imported and is not installed, because a function may import it later, or its import may have failed."""

    def __init__(self, path: collections.abc.Iterable[str]) -> None:
        self.roots: set[str] = set()
        self.snapshot: dict[str, tuple[int, int]] = {}
        self.add_roots(path)

    def add_roots(self, path: collections.abc.Iterable[str]) -> None:
        library = os.path.dirname(os.__file__)
        roots = {os.path.abspath(entry) for entry in path if not entry.endswith("-packages") and not entry.startswith(library)}
        self.snapshot = _scan(roots - self.roots) | self.snapshot
        self.roots |= roots

    def has_changed(self) -> bool:
        """Since the last call."""
        previous, self.snapshot = self.snapshot, _scan(self.roots)
        return previous != self.snapshot


def _scan(roots: set[str]) -> dict[str, tuple[int, int]]:
    found = {}
    for path in itertools.islice((path for root in sorted(roots) for path in _source_files(root)), _MAX_FILES):
        with contextlib.suppress(OSError):
            status = os.stat(path)
            found[path] = status.st_mtime_ns, status.st_size
    return found


def _source_files(root: str) -> collections.abc.Iterator[str]:
    for directory, directories, files in os.walk(root):
        is_environment = "pyvenv.cfg" in files or directory != root and directory in (sys.prefix, sys.base_prefix, "/proc", "/sys")
        directories[:] = [] if is_environment else sorted(name for name in directories if name.isidentifier() and name != "node_modules")
        yield from (os.path.join(directory, name) for name in sorted(files) if name.endswith(".py") and name[:-3].isidentifier())
