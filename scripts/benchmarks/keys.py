"""Measures the cost of idempotency keys in a cluster with 200,000 unfinished tasks."""

import statistics
import sys
import time

from benchmarks.support.cluster import Cluster, NodeClient
from benchmarks.support.loads import DELAYED_TASK


def run() -> None:
    count = 10_000
    with Cluster("--slots", "2") as cluster:
        node = NodeClient(cluster.ports[0])
        for _ in range(20):
            node.request("POST", "/api/tasks/batch", [DELAYED_TASK] * count)
        times: dict[bool, list[float]] = {False: [], True: []}
        for turn in range(10):
            keyed = turn % 2 == 1
            batch = [DELAYED_TASK | ({"idempotency_key": f"{turn} {number}"} if keyed else {}) for number in range(count)]
            started = time.monotonic()
            rejected = node.request("POST", "/api/tasks/batch", batch)["rejected"]
            times[keyed].append(time.monotonic() - started)
            if rejected:
                sys.exit(f"bench: {rejected} of {count} tasks were rejected")
        plain, with_keys = statistics.median(times[False]), statistics.median(times[True])
        print(
            f"a batch of {count:,} with 200,000 unfinished tasks in the cluster: {plain * 1000:.0f} ms without idempotency keys, "
            f"{with_keys * 1000:.0f} ms with one key per task ({with_keys / plain:.2f} x)"
        )
