"""Submits 400 tasks of 50 ms to one node, and compares the makespan with that of perfect load balancing."""

import statistics

from benchmarks.support.cluster import NODES, SLOTS, Cluster, NodeClient, parse_timestamp


def run(cluster: Cluster) -> None:
    ideal = 400 * 0.05 / (NODES * SLOTS)
    ratios = []
    for _ in range(5):
        node = NodeClient(cluster.ports[0])
        tasks = [node.await_task(task) for task in node.submit(400, "sleep", {"milliseconds": 50})]
        started = min(parse_timestamp(task["created_at"]) for task in tasks)
        end = max(parse_timestamp(task["finished_at"]) for task in tasks)
        ratios.append((end - started) / ideal)
    shown = ", ".join(f"{ratio:.2f}" for ratio in ratios)
    print(f"makespan of 400 tasks of 50 ms submitted to one of 3 nodes: {statistics.median(ratios):.2f} x ideal ({shown}; ideal {ideal:.2f} s)")
