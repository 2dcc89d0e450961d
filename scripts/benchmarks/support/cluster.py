"""A local three-node cluster, and requests to its nodes."""

import datetime
import http.client
import json
import os
import pathlib
import shutil
import subprocess
import sys
import tempfile
import time
import typing

from benchmarks.support.executable import release_executable

ROOT = pathlib.Path(__file__).resolve().parents[3]
LIBRARY = ROOT / "Sources/Clients/python"
NODES = 3
SLOTS = 4


class Cluster:
    """A local cluster in a temporary directory. Leaving the context stops the nodes and deletes the directory."""

    def __init__(self, *options: str, program: str | None = None, settings: dict[str, str] | None = None) -> None:
        self.options = options
        self.settings = settings or {}
        self.program = program or os.environ.get("APUS_BENCH_BINARY") or release_executable()

    def __enter__(self) -> "Cluster":
        self.home = tempfile.mkdtemp(prefix="apus-bench-")
        self.environment = {k: v for k, v in os.environ.items() if not k.startswith("APUS_")} | {"APUS_HOME": self.home} | self.settings
        try:
            self.run("up", str(NODES), "--ports", "auto", "--slots", str(SLOTS), *self.options)
            state = json.loads(pathlib.Path(self.home, "cluster.json").read_text())
            self.ports = [node["httpPort"] for node in state["nodes"]]
            self.urls = [f"http://127.0.0.1:{port}" for port in self.ports]
            self.pids = [node["process"]["pid"] for node in state["nodes"]]
            self.await_healthy()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        subprocess.run([self.program, "down"], env=self.environment, stdout=subprocess.DEVNULL, check=False)
        shutil.rmtree(self.home, ignore_errors=True)

    def run(self, *arguments: str, check: bool = True) -> subprocess.CompletedProcess[str]:
        return subprocess.run([self.program, *arguments], env=self.environment, check=check, stdout=subprocess.PIPE, text=True)

    def resident_memory(self) -> list[int]:
        """Returns the resident memory of each node, in bytes."""
        page = os.sysconf("SC_PAGE_SIZE")
        return [int(pathlib.Path(f"/proc/{pid}/statm").read_text().split()[1]) * page for pid in self.pids]

    def view_number(self) -> int:
        return int(NodeClient(self.ports[0]).request("GET", "/api/cluster")["view"]["number"])

    def await_healthy(self, seconds: float = 30) -> None:
        deadline = time.monotonic() + seconds
        while self.run("status", check=False).returncode != 0:
            if time.monotonic() > deadline:
                sys.exit("bench: the cluster did not become healthy")
            time.sleep(0.1)


class NodeClient:
    """An HTTP client with a persistent connection to one node."""

    def __init__(self, port: int) -> None:
        self.connection = http.client.HTTPConnection("127.0.0.1", port, timeout=120)

    def request(self, method: str, path: str, body: typing.Any = None) -> typing.Any:
        data = None if body is None else json.dumps(body)
        self.connection.request(method, path, data, {"content-type": "application/json"})
        response = self.connection.getresponse()
        content = response.read()
        if response.status >= 300:
            sys.exit(f"bench: {method} {path}: {response.status} {content[:300]!r}")
        return json.loads(content)

    def submit(self, count: int, task_type: str, payload: typing.Any) -> list[str]:
        ids: list[str] = []
        while len(ids) < count:
            size = min(10_000, count - len(ids))
            response = self.request("POST", "/api/tasks/batch", [{"task_type": task_type, "payload": payload}] * size)
            if response["rejected"]:
                sys.exit(f"bench: rejected: {response['results'][0]}")
            ids += [result["id"] for result in response["results"]]
        return ids

    def await_task(self, task: str) -> typing.Any:
        while True:
            document = self.request("GET", f"/api/tasks/{task}?wait=20")
            if document["status"] in ("completed", "failed", "cancelled", "expired"):
                return document


def parse_timestamp(timestamp: str) -> float:
    return datetime.datetime.fromisoformat(timestamp).timestamp()


def unfinished_per_node(cluster: Cluster) -> list[int]:
    document = NodeClient(cluster.ports[0]).request("GET", "/api/cluster")
    return [member["load"]["open"] for member in document["members"] if member["state"] == "alive"]


def report_event_loops(cluster: Cluster, when: str, view: int, skipped: str | None = None) -> None:
    """Prints the duration of event loop iterations, and the number of configuration changes since view number `view`."""
    document = NodeClient(cluster.ports[0 if skipped == "node-2" else 1]).request("GET", "/api/cluster")
    turns = [member["turns"] for member in document["members"] if member["turns"] and member["name"] != skipped]

    def milliseconds(field: str) -> str:
        return ", ".join(f"{turn[field] * 1000:.1f}" for turn in turns)

    print(
        f"  event loop iterations {when}: CPU time p99.9 {milliseconds('usual_work_seconds')} ms, maximum "
        f"{milliseconds('longest_work_seconds')}; wall time "
        f"p99.9 {milliseconds('usual_seconds')}, maximum {milliseconds('longest_seconds')}; {document['view']['number'] - view} cluster "
        "configuration changes"
    )
