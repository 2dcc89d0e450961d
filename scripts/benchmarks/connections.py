"""Measures throughput while one node serves 200 slow clients, first with 3,000 long polls and then with 5,000 idle connections."""

import asyncio
import resource
import statistics
import sys
import threading
import time

from benchmarks.support.cluster import Cluster, NodeClient, parse_timestamp
from benchmarks.support.loads import single_submission_rate
from benchmarks.support.slow_clients import BackgroundClients


def measure_idle_connections(cluster: Cluster) -> None:
    """Opens more connections than one node allows, and then measures the rate of submissions to that node."""
    port = cluster.ports[0]
    baseline_rates, loaded_rates = [], []
    for _ in range(3):
        baseline_rates.append(single_submission_rate(cluster, ports=[port]))
        task = NodeClient(port).request("POST", "/api/tasks", {"task_type": "sleep", "payload": {"seconds": 30}})["id"]
        memory = [cluster.resident_memory()[0]]
        clients = BackgroundClients(port, task)
        thread = threading.Thread(target=asyncio.run, args=[clients.run(1, 200, idle=5000)])
        thread.start()
        for delay in (5, 10):
            time.sleep(delay)
            memory.append(cluster.resident_memory()[0])
        idle = clients.idle
        loaded_rates.append(single_submission_rate(cluster, background_tasks=1, ports=[port]))
        if not thread.is_alive():
            sys.exit("bench: the background clients disconnected before the submissions finished")
        thread.join()
        print(
            f"  {idle:,} of 5,000 idle connections were open, {clients.closed_by_node:,} were closed by the node; {clients.accepted} slow "
            f"submissions accepted; {clients.failed} requests failed; node memory before, after 5 s and after 15 s: "
            + ", ".join(f"{size / 1e6:.0f} MB" for size in memory)
        )
    before, loaded = statistics.median(baseline_rates), statistics.median(loaded_rates)
    print(f"single submissions to that node: {before:,.0f}/s when idle, {loaded:,.0f}/s with these clients ({loaded / before:.2f} x)")
    if 0 in cluster.resident_memory() or cluster.run("status", check=False).returncode != 0:
        sys.exit("bench: a node exited, or the cluster is not healthy")
    print("all nodes are still running")


def run() -> None:
    _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard_limit < 11_000:
        sys.exit(f"bench: this benchmark needs 11,000 open files per node, but `ulimit -Hn` is {hard_limit}")
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(hard_limit, 65_536), hard_limit))
    with Cluster("--sync", "always") as cluster:
        node = NodeClient(cluster.ports[0])
        baseline_rates, loaded_rates = [], []
        for _ in range(3):
            baseline_rates.append(single_submission_rate(cluster))
            task = node.request("POST", "/api/tasks", {"task_type": "sleep", "payload": {"seconds": 20}})["id"]
            clients = BackgroundClients(cluster.ports[0], task)
            thread = threading.Thread(target=asyncio.run, args=[clients.run(3000, 200)])
            thread.start()
            time.sleep(4)
            loaded_rates.append(single_submission_rate(cluster, background_tasks=1))
            thread.join()
            late = max(clients.result_times) - parse_timestamp(node.await_task(task)["finished_at"])
            print(
                f"  {len(clients.result_times):,} of 3,000 waiting clients received the result, the last after {late * 1000:.0f} ms; "
                f"{clients.accepted} slow submissions accepted; {clients.failed} requests failed"
            )
        before, loaded = statistics.median(baseline_rates), statistics.median(loaded_rates)
        print(f"single submissions: {before:,.0f}/s on an idle node, {loaded:,.0f}/s with these clients ({loaded / before:.2f} x)")
        measure_idle_connections(cluster)
