"""Compares chunks of 200 with single tasks on one slot, then measures latency while 100,000 tasks wait in another queue."""

import statistics
import sys

from benchmarks.support.cluster import Cluster, NodeClient
from benchmarks.support.loads import backlog_rate, python_workers, result_latencies


def run(cluster: Cluster) -> None:
    node = NodeClient(cluster.ports[0])
    code = "import apus\n\n@apus.task\ndef one(row: int) -> None: pass\n\n@apus.task(chunk=200)\ndef many(rows: list[int]) -> None: pass\n"
    with python_workers(cluster, code, 1, "--slots", "1", "--queues", "default"):
        node.request("POST", "/api/leases", {"worker": "bench", "task_types": ["one", "many"]})
        node.await_task(node.submit(1, "one", {"row": 1})[0])
        single, chunked = backlog_rate(cluster, 4000, "one", {"row": 1}), backlog_rate(cluster, 20_000, "many", 1)
        if node.request("GET", "/api/tasks?status=failed")["tasks"]:
            sys.exit("bench: some tasks failed")
        for _ in range(10):
            node.request("POST", "/api/tasks/batch", [{"task_type": "one", "queue": "other"}] * 10_000)
        delays = result_latencies(node, 100, "one", {"row": 1})
    print(
        f"one slot: {single:,.0f} single tasks/s, {chunked:,.0f} in chunks of 200 ({chunked / single:.1f} x); submit-to-result latency with "
        f"100,000 tasks waiting in another queue: p50 {statistics.median(delays) * 1000:.1f} ms"
    )
