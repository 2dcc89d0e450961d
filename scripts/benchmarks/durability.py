"""Measures each combination of replica count and sync mode in a separate cluster, relative to the cheapest combination."""

import statistics
import time

from benchmarks.support.cluster import Cluster, NodeClient
from benchmarks.support.loads import batch_rates


def measure_durability(cluster: Cluster) -> tuple[float, float, float]:
    node = NodeClient(cluster.ports[0])
    accepted, completed = batch_rates(cluster, node, batches=20, batch_size=1000)
    latencies = []
    for _ in range(200):
        submitted = time.perf_counter()
        node.request("POST", "/api/tasks", {"task_type": "noop"})
        latencies.append(time.perf_counter() - submitted)
    return accepted, completed, statistics.median(latencies)


def run() -> None:
    print(
        "durability: throughput of batches of 1,000 noops to one of 3 nodes, and latency of single submissions; ratios are relative to 1 replica "
        "without sync"
    )
    print("replicas  sync      accepted/s  ratio   completed/s  ratio    p50 latency   ratio")
    base = None
    for copies in (1, 2, 3):
        for sync in ("never", "interval", "always"):
            with Cluster("--sync", sync, "--copies", str(copies)) as cluster:
                # Use the median of three runs, because a single run is sensitive to other load on the machine.
                runs = [measure_durability(cluster) for _ in range(3)]
            medians = [statistics.median(values) for values in zip(*runs)]
            base = base or medians
            accepted, completed, p50 = medians
            print(
                f"{copies:8}  {sync:8} {accepted:11,.0f} {accepted / base[0]:6.2f} {completed:13,.0f} "
                f"{completed / base[1]:6.2f} {p50 * 1000:11.2f} ms {p50 / base[2]:7.2f}"
            )
