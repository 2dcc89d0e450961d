"""Machines as network namespaces on one bridge, and nodes that run on them.

A client of a test is on the bridge too: only the connecting thread goes into its namespace, and comes back at once.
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

PROJECT = pathlib.Path(__file__).resolve().parents[2]
BINARY = os.path.abspath(os.environ.get("APUS_TEST_BINARY", PROJECT / ".build/debug/apus"))
LIBC = ctypes.CDLL(None, use_errno=True)
NETWORK_NAMESPACE = 0x40000000
# What is known of a cluster by a node that does not answer.
NOTHING = {"status": "silent", "members": [], "ledgers": [], "warnings": [], "view": {"agree": False, "voters": [], "number": 0}}


def until(condition, what, seconds=60):
    """Asks until there is an answer that counts as true, and returns it."""
    end = time.monotonic() + seconds
    while not (answer := condition()):
        assert time.monotonic() < end, f"not within {seconds} s: {what() if callable(what) else what}"
        time.sleep(0.05)
    return answer


def run(*command):
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
    return done.stdout


class Network:
    """The bridge is in a namespace of its own. All that is started here ends with it."""

    def __init__(self, folder):
        self.folder = folder
        self.tag = f"apus{os.getpid()}-{time.monotonic_ns() % 100_000}"
        self.machines, self.processes = [], []

    def __enter__(self):
        self.hub = self.space("hub")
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
        for space in [self.hub, *(machine.space for machine in self.machines)]:
            subprocess.run(["ip", "netns", "del", space], check=False)
            shutil.rmtree(f"/etc/netns/{space}", ignore_errors=True)

    def space(self, name):
        space = f"{self.tag}-{name}"
        run("ip", "netns", "add", space)
        run("ip", "-n", space, "link", "set", "lo", "up")
        return space

    def preload(self, source):
        """The environment of a process in which these C functions take the place of those of the system."""
        library = self.folder / "preload.so"
        subprocess.run(["gcc", "-shared", "-fPIC", "-x", "c", "-", "-o", library, "-ldl"], input=source, text=True, check=True)
        return {"LD_PRELOAD": str(library)}

    def machine(self, hosts=""):
        """`hosts` is its /etc/hosts."""
        machine = Machine(self, len(self.machines) + 1, hosts)
        self.machines.append(machine)
        return machine

    def start(self, command, space, **options):
        process = subprocess.Popen(["ip", "netns", "exec", space, *map(str, command)], stdin=subprocess.DEVNULL, **options)
        self.processes.append(process)
        return process

    @contextlib.contextmanager
    def inside(self):
        """What this thread connects to is on the bridge."""
        with open("/proc/thread-self/ns/net") as home, open(f"/var/run/netns/{self.hub}") as hub:
            assert LIBC.setns(hub.fileno(), NETWORK_NAMESPACE) == 0
            try:
                yield
            finally:
                assert LIBC.setns(home.fileno(), NETWORK_NAMESPACE) == 0

    def far(self, milliseconds, loss=0):
        """Gives each machine a second address, `10.88.0.N`, from which every packet to another one takes so long."""
        spaces = [f"{machine.space}=10.88.0.{machine.number}" for machine in self.machines]
        with open(self.folder / "far", "wb") as log:
            process = subprocess.Popen(
                [sys.executable, pathlib.Path(__file__).with_name("far.py"), str(milliseconds), str(loss), *spaces], stdin=subprocess.PIPE,
                stdout=subprocess.PIPE, stderr=log)
        self.processes.append(process)
        assert process.stdout.readline() == b"ready\n", (self.folder / "far").read_text()
        return process


class Machine:
    def __init__(self, network, number, hosts):
        self.network, self.number = network, number
        self.address, self.far = f"10.77.0.{number}", f"10.88.0.{number}"
        self.space = network.space(str(number))
        run("ip", "link", "add", f"v{number}", "netns", network.hub, "type", "veth", "peer", "name", "eth0", "netns", self.space)
        run("ip", "-n", network.hub, "link", "set", f"v{number}", "master", "br0", "up")
        run("ip", "-n", self.space, "addr", "add", f"{self.address}/24", "dev", "eth0")
        run("ip", "-n", self.space, "addr", "add", f"fd77::{number}/64", "dev", "eth0", "nodad")
        run("ip", "-n", self.space, "link", "set", "eth0", "up")
        if hosts:
            place = pathlib.Path("/etc/netns", self.space)
            place.mkdir(parents=True)
            (place / "hosts").write_text(hosts)

    def node(self, *arguments, name=None, data=None, environment=(), **options):
        return Node(self, name or f"node-{self.number}", arguments, data, dict(environment), options)


class Node:
    """A node that is reached at port 8000 of its machine."""

    def __init__(self, machine, name, arguments, data, environment, options):
        self.machine, self.network, self.name = machine, machine.network, name
        self.log = self.network.folder / f"{name}.log"
        self.command = [
            BINARY, "node", "--name", name, "--http", f"{machine.address}:8000", "--data", data or self.network.folder / name, "--slots", "4",
            *(() if "--peer" in arguments else ("--peer", f"{machine.address}:9000")), *arguments]
        self.environment, self.options = environment, options
        self.start()

    def start(self):
        with open(self.log, "ab") as log:
            self.process = self.network.start(
                self.command, self.machine.space, env={**os.environ, **self.environment}, **{"stdout": log, "stderr": log, **self.options})

    def kill(self):
        self.process.kill()
        self.process.wait()

    def ask(self, method, path, body=None, seconds=30):
        """The status and what was answered; 0: nothing."""
        link = http.client.HTTPConnection(self.machine.address, 8000, timeout=seconds)
        try:
            with self.network.inside():
                link.connect()
            token = {"Authorization": f"Bearer {self.environment['APUS_TOKEN']}"} if "APUS_TOKEN" in self.environment else {}
            link.request(method, path, None if body is None else json.dumps(body), {"Content-Type": "application/json", **token})
            answer = link.getresponse()
            text = answer.read().decode()
            return answer.status, json.loads(text) if "json" in answer.headers.get_content_type() else text
        except (OSError, http.client.HTTPException) as error:
            return 0, repr(error)
        finally:
            link.close()

    @property
    def cluster(self):
        code, answer = self.ask("GET", "/api/cluster")
        return answer if code == 200 else NOTHING

    @property
    def warnings(self):
        return self.cluster["warnings"]

    def warns(self, text, seconds=60):
        """Returns the sentence."""
        return until(
            lambda: next((warning for warning in self.warnings if text in warning), None),
            lambda: f"{text!r} is said by {self.name}: {self.warnings}", seconds)

    def is_healthy(self, members):
        report = self.cluster
        return report["status"] == "healthy" and sum(member["state"] == "alive" for member in report["members"]) == members

    def submit(self, task, count=1):
        """All or none is accepted; returns the ids."""
        code, answer = self.ask("POST", "/api/tasks/batch", [task] * count)
        assert code in (200, 202), answer
        return [accepted["id"] for accepted in answer["results"]]

    def completed(self, ids, seconds=60):
        for id in ids:
            until(
                lambda: self.ask("GET", f"/api/tasks/{id}?wait=5")[1]["status"] == "completed",  # noqa: B023
                lambda: f"{id} has completed: {self.ask('GET', f'/api/tasks/{id}')}", seconds)  # noqa: B023


def healthy(nodes, seconds=60):
    """All nodes say so; tells how long that took."""
    begin = time.monotonic()
    for node in nodes:
        until(lambda: node.is_healthy(len(nodes)), lambda: f"{node.name} is healthy: {node.cluster} {node.log.read_text()[-2000:]}", seconds)  # noqa: B023
    return time.monotonic() - begin
