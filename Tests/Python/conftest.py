"""Real nodes, and programs of users that run beside them: with nothing but the one file `apus.py`.

    APUS_TEST_BINARY=.build/debug/apus python3 -m pytest Tests/Python

Needs pytest. Nothing waits for a fixed time: each condition has a deadline, which a busy machine does not reach.
"""

import contextlib
import json
import os
import pathlib
import shutil
import signal
import socket
import subprocess
import sys
import textwrap
import time
import urllib.error
import urllib.request

import pytest

PROJECT = pathlib.Path(__file__).resolve().parents[2]
LIBRARY = PROJECT / "Sources/Clients/python/apus.py"
BINARY = os.path.abspath(os.environ.get("APUS_TEST_BINARY", PROJECT / ".build/debug/apus"))


def until(condition, what, seconds=30):
    """Asks until there is an answer that counts as true, and returns it."""
    end = time.monotonic() + seconds
    while not (answer := condition()):
        assert time.monotonic() < end, f"not within {seconds} s: {what}"
        time.sleep(0.02)
    return answer


HELD_PORTS = []


def free_port():
    """Stays bound without listening, so that the system gives it to nobody else. A server that reuses addresses can listen there."""
    held = socket.socket()
    held.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    held.bind(("127.0.0.1", 0))
    HELD_PORTS.append(held)
    return held.getsockname()[1]


def pytest_unconfigure():
    for held in HELD_PORTS:
        held.close()


class Node:
    """A cluster of one."""

    def __init__(self, folder, binary=BINARY):
        self.folder = folder
        self.submitted = []
        for _ in range(5):
            self.url = f"http://127.0.0.1:{free_port()}"
            with open(folder / "log", "ab") as log:
                self.process = subprocess.Popen(
                    [binary, "node", "--http", self.url[7:], "--peer", f"127.0.0.1:{free_port()}", "--data", folder / "data",
                     "--slots", "4"], stdout=log, stderr=log)
            # The port for gossip is not held, and may be taken: then the node has ended.
            until(lambda: self.process.poll() is not None or self.is_ready(), "the node is ready")
            if self.process.poll() is None:
                return
        raise AssertionError((folder / "log").read_text())

    def is_ready(self):
        try:
            return self.ask("GET", "/readyz") is not None
        except OSError:
            return False

    def ask(self, method, path, body=None):
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(self.url + path, data, {"Content-Type": "application/json"}, method=method)
        with urllib.request.urlopen(request, timeout=90) as answer:
            return json.loads(answer.read() or b"{}")

    def submit(self, task_type, payload=None, **options):
        """Waits until a worker has asked for the type once: before that it is refused."""

        def accepted():
            try:
                self.submitted.append(self.ask("POST", "/api/tasks", {"task_type": task_type, "payload": payload, **options})["id"])
                return self.submitted[-1]
            except urllib.error.HTTPError as error:
                assert error.code == 422, error.read()

        return until(accepted, f"a worker serves {task_type}")

    def task(self, id, wait=0):
        return self.ask("GET", f"/api/tasks/{id}?wait={wait}")

    def ended(self, id, within=60):
        """The task, once it has ended."""
        try:
            return until(lambda: (task := self.task(id, wait=5))["status"] in ("completed", "failed", "cancelled") and task, f"{id} ends", within)
        except AssertionError as error:
            raise AssertionError(f"{error}: {self.ask('GET', f'/api/tasks/{id}/events')}") from None

    def cancel_all(self):
        """What a test has left would go to the worker of the next one."""
        while self.submitted:
            try:
                self.ask("DELETE", f"/api/tasks/{self.submitted.pop()}")
            except urllib.error.HTTPError as error:
                assert error.code == 409, error.read()

    def end(self):
        self.process.terminate()
        try:
            self.process.wait(20)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()


class Program:
    """A process of a user, in a folder with a copy of the library. `beside`: with the modules that lie beside it."""

    def __init__(self, folder, source, *arguments, python=sys.executable, beside=False, library=LIBRARY):
        self.folder = folder
        shutil.copy(library, folder / "apus.py")
        if beside:
            shutil.copytree(LIBRARY.with_suffix(""), folder / "apus", ignore=shutil.ignore_patterns("__pycache__"))
        (folder / "program.py").write_text(textwrap.dedent(source))
        self.log = folder / "output"
        with open(self.log, "wb") as log:
            self.process = subprocess.Popen(
                [python, "-u", "-B", "program.py", *arguments], cwd=folder, stdout=log, stderr=log, start_new_session=True)
        self.pid = self.process.pid

    @property
    def output(self):
        return self.log.read_text()

    def says(self, text, seconds=30):
        """Returns the line."""

        def line():
            assert text in self.output or self.process.poll() is None, f"it has ended without {text!r}:\n{self.output}"
            return next((line for line in self.output.splitlines() if text in line), None)

        return until(line, f"{text!r} in:\n{self.output}", seconds)

    def code(self, seconds=60):
        """Its exit code."""
        try:
            return self.process.wait(seconds)
        except subprocess.TimeoutExpired:
            raise AssertionError(f"it has not ended within {seconds} s:\n{self.output}") from None

    def kill(self):
        """Ends its processes: those that it has made are in its group."""
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.pid, signal.SIGKILL)
        self.process.wait()


@pytest.fixture(scope="session")
def node(tmp_path_factory):
    made = Node(tmp_path_factory.mktemp("node"))
    yield made
    made.end()


@pytest.fixture
def run(tmp_path_factory, node):
    """Starts programs, with the URL of the node as their first argument."""
    programs = []

    def start(source, *arguments, url=None, **options):
        programs.append(Program(tmp_path_factory.mktemp("program"), source, url or node.url, *arguments, **options))
        return programs[-1]

    yield start
    node.cancel_all()
    for program in programs:
        program.kill()


@pytest.fixture(scope="session")
def session_trio(tmp_path_factory):
    from clusters import Nodes

    made = Nodes(tmp_path_factory.mktemp("trio"), ["a", "b", "c"])
    yield made
    made.kill(*made.processes)


@pytest.fixture
def trio(session_trio):
    """Three nodes that tests share. Those that an earlier test has killed are back."""
    session_trio.start(*(name for name in session_trio.names if name not in session_trio.processes))
    session_trio.settle()
    return session_trio
