"""A real node for a test, in a folder of its own."""

from __future__ import annotations

import contextlib
import importlib
import importlib.util
import os
import pathlib
import shutil
import socket
import subprocess
import time
import types
import typing

import apus
from apus import declare
from apus.registry import default_registry
from apus.worker.threaded import default_worker

#: Where a checkout of Apus has the program, newest build first.
_BUILDS = (".build/release-build/release/apus", ".build/release/apus", ".build/debug/apus")
_PATIENCE = 30
_TRIES = 5


def program() -> str:
    """The path of the `apus` executable: from APUS_PROGRAM, the `apus-server` package, PATH, or the checkout that contains this file."""
    named = os.environ.get("APUS_PROGRAM")
    if named:
        return named
    # The package comes before PATH, which does not include a virtual environment that is not activated.
    if importlib.util.find_spec("apus_server"):
        return str(importlib.import_module("apus_server").executable())
    found = shutil.which("apus")
    if found:
        return found
    for folder in pathlib.Path(__file__).resolve().parents:
        builds = [path for build in _BUILDS if (path := folder / build).exists()]
        if builds:
            return str(max(builds, key=lambda path: path.stat().st_mtime))
    raise FileNotFoundError("the `apus` executable was not found: install the `apus-server` wheel, add it to PATH, or set APUS_PROGRAM")


@contextlib.contextmanager
def _held_address() -> typing.Iterator[str]:
    """Bound without listening: the node can listen there, and the system gives the port to nobody else.

    Else two tests that run side by side may find the same port, and one takes the other's node for its own.
    """
    with socket.socket() as held:
        held.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        held.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{held.getsockname()[1]}"


class Node:
    """A cluster of one, and a worker in this process that runs the functions of `apus.task`."""

    def __init__(self, folder: pathlib.Path) -> None:
        self._log = folder / "log"
        # Settings of another node are none of this one's.
        environment = {name: value for name, value in os.environ.items() if not name.startswith("APUS_")}
        for _ in range(_TRIES):
            with _held_address() as http, _held_address() as peer, self._log.open("ab") as log:
                self.url = f"http://{http}"
                self._process = subprocess.Popen(
                    [program(), "node", "--http", http, "--peer", peer, "--data", str(folder / "data"), "--work", str(folder / "work"),
                     "--copies", "1", "--sync", "never"],
                    stdout=log, stderr=log, env=environment)
                if self._becomes_ready():
                    break
        else:
            raise RuntimeError(f"the node does not become ready:\n{self._log.read_text()}")
        self.client = apus.Client(self.url)
        self._work = default_worker(self.url, name="test", stop_seconds=5).running()
        self._has_worker = bool(default_registry.handlers)

    def _becomes_ready(self) -> bool:
        """False: it has ended, as it does if somebody has its port for gossip, which is one of UDP."""
        client = apus.Client(self.url, timeout=1)
        end = time.monotonic() + _PATIENCE
        while self._process.poll() is None and time.monotonic() < end:
            try:
                client.call("GET", "/readyz")
                return True
            except (apus.Unavailable, apus.Refused):
                time.sleep(0.02)
        self._end()
        return False

    def _declare(self) -> None:
        """What the code says of its types and queues holds, as after a deploy. No schedule fires in the middle of a test."""
        try:
            self.client.call("PUT", "/api/apps/test", declare.parts(default_registry) | {"schedules": {}})
        except apus.Refused as error:
            # Nodes of earlier versions know no apps.
            if error.status != 404:
                raise

    def __enter__(self) -> Node:
        if self._has_worker:
            self._declare()
            self._work.__enter__()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: types.TracebackType | None,
    ) -> None:
        try:
            if self._has_worker:
                self._work.__exit__(kind, error, trace)
        finally:
            self._end()

    def _end(self) -> None:
        # Nobody needs what it has: it need not hand anything over.
        self._process.kill()
        self._process.wait()
