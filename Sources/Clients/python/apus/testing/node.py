"""A real node for a test, in its own directory."""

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

#: Where a checkout of Apus may have the executable.
_BUILDS = (".build/release-build/release/apus", ".build/release/apus", ".build/debug/apus")
_START_TIMEOUT_SECONDS = 30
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
    for directory in pathlib.Path(__file__).resolve().parents:
        builds = [path for build in _BUILDS if (path := directory / build).exists()]
        if builds:
            return str(max(builds, key=lambda path: path.stat().st_mtime))
    raise FileNotFoundError("the `apus` executable was not found: install the `apus-server` wheel, add it to PATH, or set APUS_PROGRAM")


@contextlib.contextmanager
def _held_address() -> typing.Iterator[str]:
    """Binds a port without listening, so that the node can use it and the system does not hand it out again.

    Otherwise two parallel tests could pick the same port, and one would talk to the other's node.
    """
    with socket.socket() as held:
        held.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        held.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{held.getsockname()[1]}"


class Node:
    """A single-node cluster, and a worker in this process that runs the functions of `apus.task`."""

    def __init__(self, folder: pathlib.Path) -> None:
        self._log = folder / "log"
        # The environment may hold settings for another node.
        environment = {name: value for name, value in os.environ.items() if not name.startswith("APUS_")}
        for _ in range(_TRIES):
            with _held_address() as http, _held_address() as peer, self._log.open("ab") as log:
                self.url = f"http://{http}"
                self._process = subprocess.Popen(
                    [
                        program(),
                        "node",
                        "--http",
                        http,
                        "--peer",
                        peer,
                        "--data",
                        str(folder / "data"),
                        "--work",
                        str(folder / "work"),
                        "--copies",
                        "1",
                        "--sync",
                        "never",
                    ],
                    stdout=log,
                    stderr=log,
                    env=environment,
                )
                if self._becomes_ready():
                    break
        else:
            raise RuntimeError(f"the node did not become ready:\n{self._log.read_text()}")
        self.client = apus.Client(self.url)
        self._work = default_worker(self.url, name="test", stop_seconds=5).running()
        self._has_worker = bool(default_registry.handlers)

    def _becomes_ready(self) -> bool:
        """Returns False if the node has exited or hangs. It exits if its UDP gossip port, which is not held, is in use."""
        # Single attempts, because the client's backoff would notice the node late.
        client = apus.Client(self.url, timeout=0)
        end = time.monotonic() + _START_TIMEOUT_SECONDS
        while self._process.poll() is None and time.monotonic() < end:
            try:
                client.call("GET", "/readyz")
                return True
            except (apus.Unavailable, apus.Refused):
                time.sleep(0.005)
        self._end()
        return False

    def _declare(self) -> None:
        """Declares the code's types and queues, as a deploy does. Schedules are left out, so that none fires during a test."""
        try:
            self.client.call("PUT", "/api/apps/test", declare.parts(default_registry) | {"schedules": {}})
        except apus.Refused as error:
            # Older nodes do not support apps.
            if error.status != 404:
                raise

    def __enter__(self) -> Node:
        if self._has_worker:
            self._declare()
            self._work.__enter__()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: types.TracebackType | None,
    ) -> None:
        try:
            if self._has_worker:
                self._work.__exit__(kind, error, trace)
        finally:
            self._end()

    def _end(self) -> None:
        # Its data is discarded, so there is no need for a graceful shutdown.
        self._process.kill()
        self._process.wait()
