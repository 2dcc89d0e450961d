"""The commands that start the polling workers."""

import asyncio
import compileall
import functools
import os
import re
import sys

from earlier_libraries import extract_library
from harness import LIBRARY, PROJECT, SWIFT_PROGRAMS, program_environment

from .cluster import PROGRAMS
from .kinds import Program

PREVIOUS_RELEASE = (PROJECT / "Tests/Support/previous-release").read_text().split()[1]
JAVASCRIPT_COMMAND = ("node", "--expose-gc")


def javascript_worker(replacements: dict[str, str]) -> str:
    """The source in the manual, with the handler `plain`. Frequent garbage collection reveals a timeout that nothing references."""
    page = (PROJECT / "Sources/Apus/Documentation.docc/Workers.md").read_text()
    source, handlers = re.search(r"```js\n(// worker\.mjs.*?)```", page, re.DOTALL)[1], "const handlers = {\n"
    for old, new in [(handlers, handlers + (PROGRAMS / "handler.mjs.txt").read_text()), *replacements.items()]:
        assert source.count(old) == 1, old
        source = source.replace(old, new)
    return "setInterval(gc, 3000).unref();\n" + source


class Launcher:
    def __init__(self, directory):
        self.directory = directory
        #: Starting a worker takes most of its CPU time. A limit keeps the other workers and the nodes responsive.
        self.starts = asyncio.Semaphore(4)

    def command(self, program, stop_seconds, url):
        """Returns the arguments and the environment."""
        environment = program_environment(self._released_library if program.is_released else LIBRARY) | {"APUS_URL": url}
        if program is Program.SWIFT:
            return [SWIFT_PROGRAMS / "ConformanceWorker", f"{stop_seconds}"], environment
        if program is Program.JAVASCRIPT:
            return [*JAVASCRIPT_COMMAND, self._write_javascript_worker(stop_seconds), url], environment
        if not program.has_child_processes:
            return [sys.executable, "-B", PROGRAMS / "tasks.py", f"{stop_seconds}"], environment
        environment["PYTHONPATH"] += f"{os.pathsep}{PROGRAMS}"
        return [sys.executable, "-B", "-m", "apus", "worker", "tasks", "--slots", "2", "--stop-seconds", f"{stop_seconds}"], environment

    @functools.cached_property
    def _released_library(self):
        directory = self.directory / "released"
        directory.mkdir()
        extract_library(PREVIOUS_RELEASE, directory)
        assert compileall.compile_dir(directory / "apus", quiet=1)
        return directory

    def _write_javascript_worker(self, stop_seconds):
        path = self.directory / f"worker-{stop_seconds}.mjs"
        if not path.exists():
            path.write_text(javascript_worker({"const stopSeconds = 25;": f"const stopSeconds = {stop_seconds};"}))
        return path
