"""The commands that start the polling workers."""

import asyncio
import compileall
import functools
import os
import sys

from earlier_libraries import extract_library
from harness import LIBRARY, PROJECT, SWIFT_PROGRAMS, program_environment
from npm_projects import NODE, make_project

from .cluster import PROGRAMS
from .kinds import Program

PREVIOUS_RELEASE = (PROJECT / "Tests/Support/previous-release").read_text().split()[1]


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
        if program is Program.TYPESCRIPT:
            return [NODE, self._typescript_project / "conformance-worker.mjs", f"{stop_seconds}"], environment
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

    @functools.cached_property
    def _typescript_project(self):
        return make_project(self.directory / "typescript")
