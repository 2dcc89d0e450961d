"""Measures the memory that completed tasks with large payloads still use on the nodes."""

import time

from benchmarks.support.cluster import NODES, Cluster, NodeClient


def run() -> None:
    with Cluster() as cluster:
        before = cluster.resident_memory()
        nodes = [NodeClient(port) for port in cluster.ports]
        for number in range(400):
            nodes[number % NODES].request("POST", "/api/tasks?wait=20", {"task_type": "noop", "payload": "x" * 1_000_000})
        # A node returns freed memory once it has been idle for 10 s.
        time.sleep(25)
        grown = ", ".join(f"{(size - start) / 2**20:.0f}" for size, start in zip(cluster.resident_memory(), before))
        print(f"400 completed tasks with 1 MB payloads use {grown} MiB on the nodes")
