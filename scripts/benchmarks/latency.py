"""Submits tasks sequentially, and measures the time until the 202 response and until the result."""

import statistics
import time

from benchmarks.support.cluster import Cluster, NodeClient


def run(cluster: Cluster) -> None:
    node = NodeClient(cluster.ports[0])
    accepted, completed = [], []
    for _ in range(500):
        started = time.perf_counter()
        task = node.request("POST", "/api/tasks", {"task_type": "noop"})["id"]
        accepted.append(time.perf_counter() - started)
        node.await_task(task)
        completed.append(time.perf_counter() - started)
    for name, values in (("202 response (2 replicas)", accepted), ("result", completed)):
        percentiles = statistics.quantiles(values, n=100)
        print(f"latency of single tasks until the {name}: p50 {percentiles[49] * 1000:.2f} ms, p99 {percentiles[98] * 1000:.2f} ms")
