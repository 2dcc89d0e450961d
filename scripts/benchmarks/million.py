"""Submits a million delayed tasks to one node and kills it. No event loop should stall, and no live node should be declared dead."""

import statistics
import time

from benchmarks.support.cluster import Cluster, NodeClient, parse_timestamp, report_event_loops
from benchmarks.support.loads import DELAYED_TASK


def run() -> None:
    count = 1_000_000
    with Cluster("--slots", "2") as cluster:
        before = cluster.resident_memory()
        view = cluster.view_number()
        node = NodeClient(cluster.ports[0])
        started = time.monotonic()
        rejected = 0
        for _ in range(count // 10_000):
            rejected += node.request("POST", "/api/tasks/batch", [DELAYED_TASK] * 10_000)["rejected"]
        elapsed = time.monotonic() - started
        print(f"{count:,} delayed tasks to one of 3 nodes: {count / elapsed:,.0f} accepted/s, {rejected} rejected or unconfirmed")
        cluster.await_healthy()
        report_event_loops(cluster, "during submission", view)
        grown = [(after - start) / count for after, start in zip(cluster.resident_memory(), before)]
        print("memory per task on each node: " + ", ".join(f"{size:.0f}" for size in grown) + " bytes (two nodes store each task)")
        pages = []
        for _ in range(20):
            started = time.perf_counter()
            node.request("GET", "/api/tasks?limit=50")
            pages.append(time.perf_counter() - started)
        print(f"listing 50 tasks: median {statistics.median(pages) * 1000:.1f} ms, maximum {max(pages) * 1000:.1f} ms")

        killed = time.time()
        cluster.run("kill", "1")
        other = NodeClient(cluster.ports[1])
        first = other.await_task(other.request("POST", "/api/tasks", {"task_type": "noop"})["id"])
        print(f"kill -9 of the owner node: a new task starts after {parse_timestamp(first['started_at']) - killed:.2f} s")
        while True:
            document = other.request("GET", "/api/cluster")
            if all(ledger["available"] for ledger in document["ledgers"]) and document["takeovers"]:
                break
            time.sleep(0.02)
        last = document["takeovers"][-1]
        print(f"failover complete after {parse_timestamp(last['at']) - killed:.2f} s: {last['recovered']:,} tasks recovered")
        report_event_loops(cluster, "during failover", view, skipped="node-1")
        started = time.monotonic()
        cluster.run("restart", "1")
        cluster.await_healthy(120)
        print(f"restart of the node: healthy after {time.monotonic() - started:.1f} s")
        time.sleep(5)
        cluster.await_healthy()
        report_event_loops(cluster, "during restart", view)
