"""Runs `apus drill`, which kills and pauses random nodes under load, on a cluster that holds a million delayed tasks."""

from benchmarks.support.cluster import SLOTS, Cluster, NodeClient
from benchmarks.support.loads import DELAYED_TASK


def run() -> None:
    with Cluster("--slots", str(SLOTS)) as cluster:
        node = NodeClient(cluster.ports[0])
        for _ in range(100):
            node.request("POST", "/api/tasks/batch", [DELAYED_TASK] * 10_000)
        print(cluster.run("drill", "--for", "60s", check=False).stdout)
