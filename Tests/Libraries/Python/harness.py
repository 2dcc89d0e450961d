"""Real nodes, and user programs that run against them.

Tests import these helpers from here, because the module name `conftest` is ambiguous when pytest collects several directories.
"""

import contextlib
import json
import os
import pathlib
import signal
import socket
import subprocess
import sys
import textwrap
import unittest.mock
import urllib.error
import urllib.request

from apus.registry import default_registry
from deadlines import until

PROJECT = pathlib.Path(__file__).resolve().parents[3]
#: The directory that contains the package.
LIBRARY = PROJECT / "Sources/Clients/python"
#: The directory of the debug build, which has the Swift programs of `Tests/Support`.
SWIFT_PROGRAMS = pathlib.Path(os.environ.get("APUS_TEST_SWIFT_PROGRAMS", PROJECT / ".build/debug")).absolute()
BINARY = os.path.abspath(os.environ.get("APUS_TEST_BINARY", PROJECT / ".build/debug/apus"))
#: For an attempt that must time out inside its function. The timeout starts with the lease, and a busy machine delays the function.
ATTEMPT_TIMEOUT_SECONDS = 3

RESERVED_SOCKETS = []


def free_port():
    """Reserves a loopback port. The socket stays bound without listening, so only a server that sets SO_REUSEADDR can use the port."""
    reserved = socket.socket()
    reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    reserved.bind(("127.0.0.1", 0))
    RESERVED_SOCKETS.append(reserved)
    return reserved.getsockname()[1]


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

    def request(self, method, path, body=None, headers=None):
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(self.url + path, data, {"Content-Type": "application/json"} | (headers or {}), method=method)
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

    def wait_for_polls_to_end(self, pids):
        """A killed worker's poll can be granted tasks until the node notices the closed connection."""

        def is_polling(worker):
            return worker.get("pid") in pids and worker.get("last_heard_age_seconds") == 0

        if pids:
            until(lambda: not any(map(is_polling, self.request("GET", "/api/workers")["workers"])), "the polls of the killed workers end")

    def stop(self):
        self.process.terminate()
        try:
            self.process.wait(20)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()


def program_environment(library=LIBRARY):
    """The environment of a program that imports `apus` from the directory `library`, and writes whole lines."""
    paths = [str(library), os.environ.get("PYTHONPATH"), str(pathlib.Path(__file__).resolve().with_name("line_buffering"))]
    return os.environ | {"PYTHONPATH": os.pathsep.join(filter(None, paths))}


SESSION_LEADERS = []


def start_session(command, **options):
    """Starts a process in a new session, which a signal to the test run reaches only through `kill_sessions`."""
    process = subprocess.Popen(command, start_new_session=True, **options)
    SESSION_LEADERS[:] = [*(leader for leader in SESSION_LEADERS if leader.poll() is None), process]
    return process


def kill_sessions():
    for leader in SESSION_LEADERS:
        if leader.poll() is None:
            os.killpg(leader.pid, signal.SIGKILL)


class Program:
    """A user program that runs in its own directory. `library` is the directory that contains its `apus` package or `apus.py`."""

    def __init__(self, directory, source, *arguments, python=sys.executable, library=LIBRARY):
        self.directory = directory
        (directory / "program.py").write_text(textwrap.dedent(source))
        self.log = directory / "output"
        with open(self.log, "wb") as log:
            self.process = start_session(
                [python, "-u", "-B", "program.py", *arguments],
                cwd=directory,
                stdout=log,
                stderr=log,
                env=program_environment(library),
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

        return until(find_line, lambda: f"{text!r} in:\n{self.output}", seconds)

    def wait_for_exit(self, seconds=60):
        """Waits for the program to exit and returns its exit code."""
        until(lambda: self.process.poll() is not None, lambda: f"the program exits:\n{self.output}", seconds)
        return self.process.returncode

    def kill(self):
        """Kills the program's process group, which includes its child processes."""
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.pid, signal.SIGKILL)
        self.process.wait()


@contextlib.contextmanager
def only_tasks(definitions=(), handlers=()):
    """Replaces the tasks of the default registry."""
    with (
        unittest.mock.patch.dict(default_registry.definitions, definitions, clear=True),
        unittest.mock.patch.dict(default_registry.handlers, handlers, clear=True),
    ):
        yield
