"""Failover after a crash, which the host reports by closing connections, and after silence, as when a machine is lost."""

import statistics
import sys
import time

from benchmarks.support.cluster import Cluster, NodeClient, parse_timestamp


def await_ownership(node: NodeClient) -> None:
    """Waits until node 2 owns what it accepts. After its return, it forwards submissions until it has its ledger back."""
    deadline = time.monotonic() + 60
    while node.request("GET", f"/api/tasks/{node.submit(1, 'noop', None)[0]}/events")["events"][0]["node"] != "node-2":
        if time.monotonic() > deadline:
            sys.exit("bench: node 2 owns no tasks after 60 s")
        time.sleep(0.2)


def measure_failover(cluster: Cluster, command: str) -> tuple[float, float]:
    """Stops node 2 while it owns 400 tasks. Returns the seconds until they have a new owner, and until the first starts after that."""
    owner = NodeClient(cluster.ports[1])
    await_ownership(owner)
    ids = owner.submit(400, "sleep", {"milliseconds": 100})
    time.sleep(0.5)
    stopped = time.time()
    cluster.run(command, "2")
    node = NodeClient(cluster.ports[0])
    while True:
        times = [parse_timestamp(each["at"]) for each in node.request("GET", "/api/cluster")["takeovers"] if each["from"] == "node-2"]
        if failovers := [at for at in times if at > stopped]:
            break
        if time.time() > stopped + 60:
            sys.exit("bench: no failover within 60 s")
        time.sleep(0.2)
    tasks = [node.await_task(task) for task in ids]
    if any(task["status"] != "completed" for task in tasks):
        sys.exit("bench: a task did not complete after the failover")
    starts = [parse_timestamp(task["started_at"]) for task in tasks if task["worker"] != "node-2" and task["started_at"]]
    first = min(start for start in starts if start >= min(failovers))
    return min(failovers) - stopped, first - stopped


def run(cluster: Cluster) -> None:
    for fault, command, repair in (("kill -9", "kill", "restart"), ("SIGSTOP", "pause", "resume")):
        runs = []
        for _ in range(5):
            runs.append(measure_failover(cluster, command))
            cluster.run(repair, "2")
            cluster.await_healthy()
        failovers, starts = zip(*runs)
        print(
            f"{fault} of one of 3 nodes, median of {len(runs)}: failover after {statistics.median(failovers):.2f} s, first task restarted on "
            f"another node after {statistics.median(starts):.2f} s ({min(starts):.2f} to {max(starts):.2f}); all tasks completed"
        )
