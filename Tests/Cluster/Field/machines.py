"""Emulates machines as network namespaces on one bridge, and runs nodes on them.

A test reaches the nodes by moving the connecting thread into the bridge's namespace while it opens a connection.
"""

import contextlib
import ctypes
import http.client
import json
import os
import pathlib
import shutil
import subprocess
import sys
import time

PROJECT = pathlib.Path(__file__).resolve().parents[3]
BINARY = os.path.abspath(os.environ.get("APUS_TEST_BINARY", PROJECT / ".build/debug/apus"))
LIBC = ctypes.CDLL(None, use_errno=True)
NETWORK_NAMESPACE = 0x40000000
# Stands in for the response of /api/cluster when a node does not respond.
NO_RESPONSE = {"status": "silent", "members": [], "ledgers": [], "warnings": [], "view": {"agree": False, "voters": [], "number": 0}}


def wait_until(condition, description, seconds=60):
    """Polls `condition` until it returns a truthy value, and returns that value. `description` may be a function."""
    deadline = time.monotonic() + seconds
    while not (value := condition()):
        assert time.monotonic() < deadline, f"not within {seconds} s: {description() if callable(description) else description}"
        time.sleep(0.05)
    return value


def run(*command):
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    assert result.returncode == 0, f"{command}: {result.stdout}{result.stderr}"
    return result.stdout


class Network:
    """A bridge in its own namespace. Leaving the context kills all processes that were started on it, and deletes the namespaces."""

    def __init__(self, directory):
        self.directory = directory
        self.tag = f"apus{os.getpid()}-{time.monotonic_ns() % 100_000}"
        self.machines, self.processes = [], []

    def __enter__(self):
        self.hub = self.create_namespace("hub")
        run("ip", "-n", self.hub, "link", "add", "br0", "type", "bridge")
        run("ip", "-n", self.hub, "link", "set", "br0", "up")
        run("ip", "-n", self.hub, "addr", "add", "10.77.0.254/24", "dev", "br0")
        run("ip", "-n", self.hub, "addr", "add", "fd77::fe/64", "dev", "br0", "nodad")
        return self

    def __exit__(self, *_):
        for process in self.processes:
            if process.poll() is None:
                process.kill()
            process.wait()
        for namespace in [self.hub, *(machine.namespace for machine in self.machines)]:
            subprocess.run(["ip", "netns", "del", namespace], check=False)
            shutil.rmtree(f"/etc/netns/{namespace}", ignore_errors=True)

    def create_namespace(self, name):
        namespace = f"{self.tag}-{name}"
        run("ip", "netns", "add", namespace)
        run("ip", "-n", namespace, "link", "set", "lo", "up")
        return namespace

    def preload(self, source):
        """Compiles C source into a library, and returns the environment that preloads it to override system functions."""
        library = self.directory / "preload.so"
        subprocess.run(["gcc", "-shared", "-fPIC", "-x", "c", "-", "-o", library, "-ldl"], input=source, text=True, check=True)
        return {"LD_PRELOAD": str(library)}

    def machine(self, hosts=""):
        """Adds a machine. `hosts` is the content of its /etc/hosts."""
        machine = Machine(self, len(self.machines) + 1, hosts)
        self.machines.append(machine)
        return machine

    def start(self, command, namespace, **options):
        process = subprocess.Popen(["ip", "netns", "exec", namespace, *map(str, command)], stdin=subprocess.DEVNULL, **options)
        self.processes.append(process)
        return process

    @contextlib.contextmanager
    def on_bridge(self):
        """Moves the current thread into the bridge's namespace, so that it can connect to the machines."""
        with open("/proc/thread-self/ns/net") as home, open(f"/var/run/netns/{self.hub}") as hub:
            assert LIBC.setns(hub.fileno(), NETWORK_NAMESPACE) == 0
            try:
                yield
            finally:
                assert LIBC.setns(home.fileno(), NETWORK_NAMESPACE) == 0

    def add_latency(self, milliseconds, loss=0):
        """Gives each machine a second address, `10.88.0.N`, with this one-way delay and packet loss. Returns the relay process."""
        namespaces = [f"{machine.namespace}=10.88.0.{machine.number}" for machine in self.machines]
        with open(self.directory / "relay.log", "wb") as log:
            process = subprocess.Popen(
                [sys.executable, pathlib.Path(__file__).with_name("delay_relay.py"), str(milliseconds), str(loss), *namespaces],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
            )
        self.processes.append(process)
        assert process.stdout.readline() == b"ready\n", (self.directory / "relay.log").read_text()
        return process


class Machine:
    def __init__(self, network, number, hosts):
        self.network, self.number = network, number
        self.address, self.delayed_address = f"10.77.0.{number}", f"10.88.0.{number}"
        self.namespace = network.create_namespace(str(number))
        run("ip", "link", "add", f"v{number}", "netns", network.hub, "type", "veth", "peer", "name", "eth0", "netns", self.namespace)
        run("ip", "-n", network.hub, "link", "set", f"v{number}", "master", "br0", "up")
        run("ip", "-n", self.namespace, "addr", "add", f"{self.address}/24", "dev", "eth0")
        run("ip", "-n", self.namespace, "addr", "add", f"fd77::{number}/64", "dev", "eth0", "nodad")
        run("ip", "-n", self.namespace, "link", "set", "eth0", "up")
        if hosts:
            directory = pathlib.Path("/etc/netns", self.namespace)
            directory.mkdir(parents=True)
            (directory / "hosts").write_text(hosts)

    def node(self, *arguments, name=None, data=None, environment=(), **options):
        return Node(self, name or f"node-{self.number}", arguments, data, dict(environment), options)


class Node:
    """A node that serves HTTP on port 8000 of its machine."""

    def __init__(self, machine, name, arguments, data, environment, options):
        self.machine, self.network, self.name = machine, machine.network, name
        self.log = self.network.directory / f"{name}.log"
        self.command = [
            BINARY,
            "node",
            "--name",
            name,
            "--http",
            f"{machine.address}:8000",
            "--data",
            data or self.network.directory / name,
            "--slots",
            "4",
            *(() if "--peer" in arguments else ("--peer", f"{machine.address}:9000")),
            *arguments,
        ]
        self.environment, self.options = environment, options
        self.start()

    def start(self):
        with open(self.log, "ab") as log:
            self.process = self.network.start(
                self.command, self.machine.namespace, env={**os.environ, **self.environment}, **{"stdout": log, "stderr": log, **self.options}
            )

    def kill(self):
        self.process.kill()
        self.process.wait()

    def request(self, method, path, body=None, seconds=30):
        """Returns the status code and the response body, or 0 and the error if there was no response."""
        connection = http.client.HTTPConnection(self.machine.address, 8000, timeout=seconds)
        try:
            with self.network.on_bridge():
                connection.connect()
            token = {"Authorization": f"Bearer {self.environment['APUS_TOKEN']}"} if "APUS_TOKEN" in self.environment else {}
            connection.request(method, path, None if body is None else json.dumps(body), {"Content-Type": "application/json", **token})
            response = connection.getresponse()
            text = response.read().decode()
            return response.status, json.loads(text) if "json" in response.headers.get_content_type() else text
        except (OSError, http.client.HTTPException) as error:
            return 0, repr(error)
        finally:
            connection.close()

    @property
    def cluster(self):
        code, response = self.request("GET", "/api/cluster")
        return response if code == 200 else NO_RESPONSE

    @property
    def warnings(self):
        return self.cluster["warnings"]

    def await_warning(self, text, seconds=60):
        """Waits for a cluster warning that contains `text`, and returns it."""
        return wait_until(
            lambda: next((warning for warning in self.warnings if text in warning), None),
            lambda: f"{self.name} warns about {text!r}: {self.warnings}",
            seconds,
        )

    def is_healthy(self, members):
        report = self.cluster
        return report["status"] == "healthy" and sum(member["state"] == "alive" for member in report["members"]) == members

    def submit(self, task, count=1):
        """Submits `count` copies of a task in one batch, and returns their IDs."""
        code, response = self.request("POST", "/api/tasks/batch", [task] * count)
        assert code in (200, 202), response
        return [accepted["id"] for accepted in response["results"]]

    def await_completed(self, ids, seconds=60):
        for id in ids:
            wait_until(
                lambda: self.request("GET", f"/api/tasks/{id}?wait=5")[1]["status"] == "completed",  # noqa: B023
                lambda: f"{id} has completed: {self.request('GET', f'/api/tasks/{id}')}",  # noqa: B023
                seconds,
            )


def await_healthy(nodes, seconds=60):
    """Waits until every node reports a healthy cluster, and returns the elapsed seconds."""
    started = time.monotonic()
    for node in nodes:
        wait_until(lambda: node.is_healthy(len(nodes)), lambda: f"{node.name} is healthy: {node.cluster} {node.log.read_text()[-2000:]}", seconds)  # noqa: B023
    return time.monotonic() - started
