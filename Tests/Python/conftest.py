"""Fixtures that start real nodes, and user programs that run against them with the single-file `apus.py`.

    APUS_TEST_BINARY=.build/debug/apus python3 -m pytest Tests/Python

Requires pytest. Tests poll for conditions instead of sleeping, with timeouts long enough for a busy machine.
"""

import compileall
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
# Otherwise `apus.testing.Node` would run an installed executable, or the newest build.
os.environ["APUS_PROGRAM"] = BINARY
#: The temporary files of another pytest process that is compiling the library.
UNFINISHED_BYTECODE = shutil.ignore_patterns("*.pyc.*")


def pytest_configure():
    """Compiles the library once. Otherwise each program of each test would compile it, which doubles its start-up time."""
    assert compileall.compile_file(LIBRARY, quiet=1) and compileall.compile_dir(LIBRARY.with_suffix(""), quiet=1)


def copy_library(directory, library=LIBRARY, with_package=False):
    """Copies the single file, and optionally the package. Their bytecode stays valid, because the modification times are kept."""
    shutil.copy2(library, directory / "apus.py")
    if library == LIBRARY:
        shutil.copytree(LIBRARY.with_name("__pycache__"), directory / "__pycache__", ignore=UNFINISHED_BYTECODE, dirs_exist_ok=True)
    if with_package:
        shutil.copytree(LIBRARY.with_suffix(""), directory / "apus", ignore=UNFINISHED_BYTECODE, dirs_exist_ok=True)


def until(condition, description, seconds=30):
    """Polls `condition` until it returns a truthy value, and returns that value. Fails after `seconds`."""
    deadline = time.monotonic() + seconds
    while not (result := condition()):
        assert time.monotonic() < deadline, f"not within {seconds} s: {description}"
        time.sleep(0.02)
    return result


RESERVED_SOCKETS = []


def free_port():
    """Reserves a loopback port. The socket stays bound without listening, so only a server that sets SO_REUSEADDR can use the port."""
    reserved = socket.socket()
    reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    reserved.bind(("127.0.0.1", 0))
    RESERVED_SOCKETS.append(reserved)
    return reserved.getsockname()[1]


def pytest_unconfigure():
    for reserved in RESERVED_SOCKETS:
        reserved.close()


class Node:
    """A single-node cluster."""

    def __init__(self, directory, binary=BINARY):
        self.directory = directory
        self.submitted = []
        for _ in range(5):
            self.url = f"http://127.0.0.1:{free_port()}"
            with open(directory / "log", "ab") as log:
                self.process = subprocess.Popen(
                    [binary, "node", "--http", self.url[7:], "--peer", f"127.0.0.1:{free_port()}", "--data", directory / "data", "--slots", "4"],
                    stdout=log,
                    stderr=log,
                )
            # The gossip port is not reserved. If another process has it, the node exits and the loop tries new ports.
            until(lambda: self.process.poll() is not None or self.is_ready(), "the node is ready")
            if self.process.poll() is None:
                return
        raise AssertionError((directory / "log").read_text())

    def is_ready(self):
        try:
            return self.request("GET", "/readyz") is not None
        except OSError:
            return False

    def request(self, method, path, body=None):
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(self.url + path, data, {"Content-Type": "application/json"}, method=method)
        with urllib.request.urlopen(request, timeout=90) as response:
            return json.loads(response.read() or b"{}")

    def submit(self, task_type, payload=None, **options):
        """Submits a task and returns its id. Retries until a worker has polled for the type, because the node rejects unknown types."""

        def try_submit():
            try:
                self.submitted.append(self.request("POST", "/api/tasks", {"task_type": task_type, "payload": payload, **options})["id"])
                return self.submitted[-1]
            except urllib.error.HTTPError as error:
                assert error.code == 422, error.read()

        return until(try_submit, f"a worker serves {task_type}")

    def task(self, id, wait=0):
        return self.request("GET", f"/api/tasks/{id}?wait={wait}")

    def wait_for_task(self, id, within=60):
        """Waits for the task to finish and returns it."""
        try:
            return until(lambda: (task := self.task(id, wait=5))["status"] in ("completed", "failed", "cancelled") and task, f"{id} finishes", within)
        except AssertionError as error:
            raise AssertionError(f"{error}: {self.request('GET', f'/api/tasks/{id}/events')}") from None

    def cancel_all(self):
        """Cancels all submitted tasks, so that the next test's worker does not receive them."""
        while self.submitted:
            try:
                self.request("DELETE", f"/api/tasks/{self.submitted.pop()}")
            except urllib.error.HTTPError as error:
                assert error.code == 409, error.read()

    def stop(self):
        self.process.terminate()
        try:
            self.process.wait(20)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()


def line_buffered_environment():
    paths = [os.environ.get("PYTHONPATH"), str(pathlib.Path(__file__).resolve().with_name("line_buffering"))]
    return os.environ | {"PYTHONPATH": os.pathsep.join(filter(None, paths))}


class Program:
    """A user program that runs in a directory with a copy of `apus.py`, and of the `apus` package if `with_package` is set."""

    def __init__(self, directory, source, *arguments, python=sys.executable, with_package=False, library=LIBRARY):
        self.directory = directory
        copy_library(directory, library, with_package)
        (directory / "program.py").write_text(textwrap.dedent(source))
        self.log = directory / "output"
        with open(self.log, "wb") as log:
            self.process = subprocess.Popen(
                [python, "-u", "-B", "program.py", *arguments],
                cwd=directory,
                stdout=log,
                stderr=log,
                start_new_session=True,
                env=line_buffered_environment(),
            )
        self.pid = self.process.pid

    @property
    def output(self):
        return self.log.read_text()

    def wait_for_output(self, text, seconds=30):
        """Waits for an output line that contains `text`, and returns the line."""

        def find_line():
            assert text in self.output or self.process.poll() is None, f"the program exited without printing {text!r}:\n{self.output}"
            return next((line for line in self.output.splitlines() if text in line), None)

        return until(find_line, f"{text!r} in:\n{self.output}", seconds)

    def wait_for_exit(self, seconds=60):
        """Waits for the program to exit and returns its exit code."""
        try:
            return self.process.wait(seconds)
        except subprocess.TimeoutExpired:
            raise AssertionError(f"the program did not exit within {seconds} s:\n{self.output}") from None

    def kill(self):
        """Kills the program's process group, which includes its child processes."""
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.pid, signal.SIGKILL)
        self.process.wait()


@pytest.fixture(scope="session")
def node(tmp_path_factory):
    node = Node(tmp_path_factory.mktemp("node"))
    yield node
    node.stop()


@pytest.fixture
def run(tmp_path_factory, node):
    """Returns a function that starts a program with the node's URL as its first argument."""
    programs = []

    def start(source, *arguments, url=None, **options):
        programs.append(Program(tmp_path_factory.mktemp("program"), source, url or node.url, *arguments, **options))
        return programs[-1]

    yield start
    node.cancel_all()
    for program in programs:
        program.kill()


@pytest.fixture(scope="session")
def session_nodes(tmp_path_factory):
    from clusters import Nodes

    nodes = Nodes(tmp_path_factory.mktemp("nodes"), ["a", "b", "c"])
    yield nodes
    nodes.kill(*nodes.processes)


@pytest.fixture
def nodes(session_nodes):
    """The shared three-node cluster. Restarts any nodes that an earlier test killed."""
    session_nodes.start(*(name for name in session_nodes.names if name not in session_nodes.processes))
    session_nodes.wait_until_healthy()
    return session_nodes
