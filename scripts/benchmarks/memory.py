"""Measures the memory used by a million tasks in a paused queue, and the memory still in use after they have run."""

import time

from benchmarks.support.cluster import SLOTS, Cluster, NodeClient, unfinished_per_node


def run() -> None:
    count = 1_000_000
    with Cluster("--slots", str(SLOTS)) as cluster:
        before = cluster.resident_memory()
        node = NodeClient(cluster.ports[0])
        node.request("PATCH", "/api/queues/default", {"paused": True})
        for _ in range(count // 10_000):
            node.request("POST", "/api/tasks/batch", [{"task_type": "noop", "payload": "x" * 97}] * 10_000)
        cluster.await_healthy()
        full = cluster.resident_memory()
        started = time.monotonic()
        node.request("PATCH", "/api/queues/default", {"paused": False})
        while any(unfinished_per_node(cluster)):
            time.sleep(0.5)
        elapsed = time.monotonic() - started
        time.sleep(30)
        shown = [", ".join(f"{(size - start) / 2**20:.0f}" for size, start in zip(sizes, before)) for sizes in (full, cluster.resident_memory())]
        print(f"{count:,} ready tasks use {shown[0]} MiB on the nodes; they run in {elapsed:.0f} s, and 30 s later the nodes use {shown[1]} MiB")
