"""A local Apus cluster with Python clients and workers."""

import json
import os
import re
import socket
import subprocess
import urllib.request

from benchmarks.compare.deployment import SLOTS, WORKERS, Deployment
from benchmarks.support.cluster import LIBRARY
from benchmarks.support.executable import release_executable


class Apus(Deployment):
    """Clients and workers are assigned to the nodes in turn. The Redis that stores the results counts as a server."""

    app = """
import os
import apus, job

@apus.task
def work(number: int, submitted: float, duration: float, payload: str) -> None:
    job.work(number, submitted, duration, payload)

def connect(index):
    port = job.PORTS[index % int(os.environ["BENCH_CLIENT_NODES"])]
    os.environ["APUS_URL"] = f"http://127.0.0.1:{port}"
    return work.submit, lambda jobs: apus.submit_many(work.call(*each) for each in jobs)
"""
    has_fixed_prefetch = False
    differences = "Also stores each result, makes a repeated submission safe, and passes each job from the worker to a child process."

    def __init__(
        self,
        name: str,
        python: str,
        nodes: int,
        *,
        workers: int = WORKERS,
        first_worker_node: int = 0,
        client_nodes: int | None = None,
        is_earlier: bool = False,
    ) -> None:
        """`client_nodes` limits the clients to that many nodes. With `is_earlier`, it runs the baseline executable and library."""
        super().__init__(name, python)
        self.environment["BENCH_CLIENT_NODES"] = f"{client_nodes or nodes}"
        self.nodes, self.worker_count, self.first_worker_node = nodes, workers, first_worker_node
        prefix = "APUS_BENCH_EARLIER" if is_earlier else "APUS_BENCH"
        self.executable = os.path.abspath(os.environ.get(f"{prefix}_BINARY") or release_executable())
        self.library = os.path.abspath(os.environ.get(f"{prefix}_LIBRARY") or LIBRARY)

    def start_servers(self) -> None:
        self.environment |= {"APUS_HOME": f"{self.home}/cluster", "PYTHONPATH": self.library, "PYTHONPYCACHEPREFIX": f"{self.home}/bytecode"}
        self.run(self.executable, "up", self.nodes, "--ports", "auto", "--sync", "always", "--copies", min(self.nodes, 2))
        state = json.loads((self.home / "cluster/cluster.json").read_text())
        self.ports = [node["httpPort"] for node in state["nodes"]]
        redis = state.get("redis") or {}
        self.redis_port = redis.get("port")
        self.result_store_pids = [redis["process"]["pid"]] if redis.get("process") else []
        self.server_pids = [node["process"]["pid"] for node in state["nodes"]] + self.result_store_pids
        self.wait_until("a healthy cluster", lambda: self.spawn(self.executable, "status").wait() == 0)

    def worker_command(self, index: int) -> list[object]:
        url = f"http://127.0.0.1:{self.ports[(self.first_worker_node + index) % len(self.ports)]}"
        return [self.python, "-m", "apus", "worker", "app", "--node", url, "--slots", SLOTS, "--log-level", "ERROR"]

    def worker_processes(self, job_ms: int) -> int:
        return self.worker_count

    def versions(self) -> str:
        version = subprocess.run([self.executable, "--version"], check=True, stdout=subprocess.PIPE, text=True).stdout.strip()
        return f"{version}, " + (f"results in Redis {self.redis_info('redis_version')}" if self.result_store_pids else "without Redis")

    def stop(self) -> None:
        if "APUS_HOME" in self.environment and self.home.exists():
            self.spawn(self.executable, "down").wait()
        super().stop()

    def get(self, path: str, port: int) -> str:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}", timeout=30) as response:
            return str(response.read().decode())

    def await_workers(self) -> None:
        self.wait_until("the workers", lambda: len(json.loads(self.get("/api/workers", self.ports[0]))["workers"]) >= self.worker_count, 900)

    def metric_totals(self, *names: str) -> list[float]:
        """Sums each metric over the nodes."""
        metrics = "".join(self.get("/metrics", port) for port in self.ports)
        return [sum(map(float, re.findall(rf"^{name} (\S+)$", metrics, re.MULTILINE))) for name in names]

    def message_count(self) -> float:
        return self.metric_totals("apus_peer_messages_total")[0]

    def result_store_command_count(self) -> float:
        """Includes the commands that scripts call."""
        return float(self.redis_info("total_commands_processed")) if self.result_store_pids else 0

    def redis_info(self, field: str) -> str:
        assert self.redis_port is not None, "the cluster has no Redis"
        with socket.create_connection(("127.0.0.1", self.redis_port), timeout=30) as connection, connection.makefile("rb") as reply:
            connection.sendall(b"INFO\r\n")
            text = reply.read(int(reply.readline()[1:])).decode()
        return str(re.findall(rf"^{field}:(\S+)", text, re.MULTILINE)[0])
