"""Node processes that a benchmark restarts, replaces, adds and removes, as an orchestrator would."""

import collections.abc
import contextlib
import json
import os
import pathlib
import re
import shutil
import socket
import subprocess
import sys
import tempfile
import time
import typing
import urllib.request

from benchmarks.support.executable import release_executable


def wait_until(condition: collections.abc.Callable[[], object], what: str, seconds: float = 180, interval: float = 0.02) -> None:
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            sys.exit(f"bench: timed out waiting for {what}")
        time.sleep(interval)


def _free_ports(count: int) -> list[int]:
    """Chooses ports below the ephemeral range, so that no outbound connection takes one while its node is down."""
    ports: list[int] = []
    for port in range(20_000 + os.getpid() % 500 * 20, 32_000):
        with contextlib.suppress(OSError), socket.create_server(("127.0.0.1", port)):
            ports.append(port)
        if len(ports) == count:
            break
    return ports


class ManagedNodes:
    """Up to five nodes without Redis, of which the first three start at once."""

    def __init__(self, program: str | None = None) -> None:
        self.program = program or os.environ.get("APUS_BENCH_BINARY") or release_executable()
        ports = _free_ports(10)
        self.ports, self._peer_ports = ports[:5], ports[5:]
        self.urls = [f"http://127.0.0.1:{port}" for port in self.ports]
        self.processes: dict[int, subprocess.Popen[bytes]] = {}

    def __enter__(self) -> "ManagedNodes":
        self.home = pathlib.Path(tempfile.mkdtemp(prefix="apus-bench-"))
        try:
            self.start(0, 1, 2)
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        for node in list(self.processes):
            self.kill(node)
        shutil.rmtree(self.home, ignore_errors=True)

    def start(self, *nodes: int) -> None:
        """Starts the nodes, and waits only for their readiness probes."""
        seeds = ",".join(f"127.0.0.1:{port}" for port in self._peer_ports[:3])
        environment = {name: value for name, value in os.environ.items() if not name.startswith("APUS_")}
        for node in nodes:
            addresses = ["--http", f"127.0.0.1:{self.ports[node]}", "--peer", f"127.0.0.1:{self._peer_ports[node]}", "--seeds", seeds]
            command = [self.program, "node", "--name", f"node-{node + 1}", "--data", str(self.home / str(node)), "--slots", "4", *addresses]
            with (self.home / f"{node}.log").open("a") as log:
                self.processes[node] = subprocess.Popen(command, stdout=log, stderr=log, env=environment)
        wait_until(lambda: all(self._get(node, "/readyz") for node in nodes), "readiness")

    def stop(self, node: int, *, discards_disk: bool = False) -> None:
        self.processes[node].terminate()
        if status := self.processes[node].wait(600):
            sys.exit(f"bench: node-{node + 1} exited with status {status}")
        del self.processes[node]
        if discards_disk:
            shutil.rmtree(self.home / str(node))

    def restart(self, node: int, *, discards_disk: bool = False) -> None:
        self.stop(node, discards_disk=discards_disk)
        self.start(node)

    def kill(self, node: int) -> None:
        process = self.processes.pop(node)
        process.kill()
        process.wait()

    def report(self) -> typing.Any:
        return json.loads(self._get(min(self.processes), "/api/cluster") or "{}")

    def metric(self, name: str) -> float:
        """Returns the sum of a metric over all nodes."""
        text = "".join(self._get(node, "/metrics") or "" for node in self.processes)
        return sum(map(float, re.findall(rf"^{name}(?:{{.*}})? (\S+)$", text, re.MULTILINE)))

    def await_rest(self, seconds: float = 3) -> None:
        """Waits until every ledger is fully replicated, and the cluster's configuration has not changed for `seconds`."""
        view, since = None, time.monotonic()

        def is_at_rest() -> bool:
            nonlocal view, since
            time.sleep(0.2)
            report = self.report()
            if report["view"]["number"] != view or not all(ledger["fully_replicated"] for ledger in report["ledgers"]):
                view, since = report["view"]["number"], time.monotonic()
            return time.monotonic() - since >= seconds

        wait_until(is_at_rest, "the cluster to come to rest")

    def _get(self, node: int, path: str) -> str | None:
        try:
            with urllib.request.urlopen(self.urls[node] + path, timeout=10) as response:
                return str(response.read().decode())
        except OSError:
            return None
