"""Measures the throughput and latency of empty tasks on four Python workers with 4 slots each."""

import statistics

from benchmarks.support.cluster import SLOTS, Cluster, NodeClient
from benchmarks.support.loads import backlog_rate, python_workers, result_latencies


def run(cluster: Cluster) -> None:
    node = NodeClient(cluster.ports[0])
    with python_workers(cluster, "import apus\n\n@apus.task('bench')\ndef bench(): pass\n", 4, "--slots", str(SLOTS)):
        node.request("POST", "/api/leases", {"worker": "bench", "task_types": ["bench"]})
        delays = result_latencies(node, 300, "bench", None)
        rates = [(backlog_rate(cluster, 20_000, "noop"), backlog_rate(cluster, 20_000, "bench")) for _ in range(3)]
    percentiles = statistics.quantiles(delays, n=100)
    ratios = sorted(worker_rate / builtin_rate for builtin_rate, worker_rate in rates)
    print(
        f"4 Python workers: {statistics.median(worker_rate for _, worker_rate in rates):,.0f} noops/s, {ratios[1]:.2f} x the rate of "
        "built-in handlers "
        f"({ratios[0]:.2f} to {ratios[2]:.2f}); submit-to-result latency: p50 {percentiles[49] * 1000:.2f} ms, p99 {percentiles[98] * 1000:.2f} ms"
    )
