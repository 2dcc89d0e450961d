"""Suspends tasks on one node, kills it, and measures how late they resume. A fifth become due just after the kill, the rest in an hour."""

import collections.abc
import statistics
import sys
import time
import typing

from benchmarks.support.cluster import Cluster
from benchmarks.support.library import library_client, run_in_new_cluster

#: Tasks that become due per second. The rate is low enough for one Python worker to keep up.
DUE_RATE = 2000


def measure(cluster: Cluster, count: int) -> None:
    owner, other = library_client(cluster, 1), library_client(cluster, 0)
    request = {"worker": "bench", "task_types": ["nap"], "max": 500, "wait": 1}
    owner.call("POST", "/api/leases", request | {"wait": 0})

    def suspend(total: int, wait: collections.abc.Callable[[int], dict[str, typing.Any]]) -> None:
        for first in range(0, total, 10_000):
            if owner.call("POST", "/api/tasks/batch", [{"task_type": "nap", "max_retries": 0}] * min(10_000, total - first))["rejected"]:
                sys.exit("bench: tasks were rejected")
        done = 0
        while done < total:
            if leases := owner.call("POST", "/api/leases", request)["leases"]:
                owner.call("POST", "/api/leases/outcomes", [{"lease": one["lease"], "wait": wait(done + n)} for n, one in enumerate(leases)])
                done += len(leases)

    soon = count // 5
    started = time.monotonic()
    suspend(count - soon, lambda _: {"seconds": 3600})
    rate = (count - soon) / (time.monotonic() - started)
    killed = time.time() + 3 * soon / rate + 2

    def due_soon(number: int) -> dict[str, typing.Any]:
        due = killed + number / DUE_RATE
        # Every tenth task also waits for a signal that is never sent.
        return {"seconds": max(0, due - time.time()), "checkpoint": due, "signals": [] if number % 10 else [f"never-{number}"]}

    suspend(soon, due_soon)
    running = len(other.call("GET", "/api/tasks?status=processing")["tasks"])
    started = time.monotonic()
    other.result(other.submit("noop"))
    print(
        f"{count:,} tasks suspended at {rate:,.0f}/s; afterward {running} tasks hold a slot, and a new task returns its result after "
        f"{(time.monotonic() - started) * 1000:.0f} ms"
    )
    if running or time.time() > killed:
        sys.exit("bench: some tasks still hold a slot, or became due before the node was killed")
    time.sleep(max(0, killed - time.time()))
    cluster.run("kill", "2")
    start_delays: dict[str, float] = {}
    while len(start_delays) < soon:
        if time.time() > killed + soon / DUE_RATE + 60:
            sys.exit(f"bench: {soon - len(start_delays)} tasks did not start")
        if leases := other.call("POST", "/api/leases", request)["leases"]:
            now = time.time()
            start_delays = {one["task"]["id"]: now - one["task"]["checkpoint"] for one in leases} | start_delays
            other.call("POST", "/api/leases/outcomes", [{"lease": one["lease"], "result": None} for one in leases])
    percentiles = statistics.quantiles(start_delays.values(), n=100)
    print(
        f"kill -9 of the owner node, with {soon:,} tasks becoming due at {DUE_RATE:,}/s: start delay p50 {percentiles[49]:.2f} s, p99 "
        f"{percentiles[98]:.2f} s, range {min(start_delays.values()):.3f} to {max(start_delays.values()):.2f} s"
    )


def run() -> None:
    run_in_new_cluster(measure, killed_node="node-2")
