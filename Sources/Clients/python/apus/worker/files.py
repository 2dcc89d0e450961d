"""The files of a program, to notice that it has changed."""

from __future__ import annotations

import collections.abc
import contextlib
import os


class Files:
    def __init__(self, names: collections.abc.Iterable[str]) -> None:
        self.names = list(names)
        self.state = self.look()

    def look(self) -> dict[str, tuple[int, int]]:
        found = {}
        for name in self.names:
            with contextlib.suppress(OSError):
                status = os.stat(name)
                found[name] = status.st_mtime_ns, status.st_size
        return found

    def have_changed(self) -> bool:
        """Since the last time. A file that is being written is not there for a moment."""
        state = self.look()
        has_changed = state != self.state and len(state) == len(self.names)
        if has_changed:
            self.state = state
        return has_changed
