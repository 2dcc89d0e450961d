"""Applies the same load to clusters with more nodes, and with more workers."""

import dataclasses
import statistics
import sys
import time

from benchmarks.compare.apus_cluster import Apus
from benchmarks.compare.deployment import WORKERS, Result, Usage
from benchmarks.compare.report import print_results, print_table
from benchmarks.compare.scenarios import LOADS, ROUNDS, measure_in_turn, running


def measure_idle_usage(clusters: list[Apus], seconds: float) -> dict[str, Usage]:
    # The nodes are still storing the results of the warm-up.
    time.sleep(3)
    meters = {cluster.name: cluster.start_meter() for cluster in clusters}
    time.sleep(seconds)
    usages = {name: stop_meter() for name, stop_meter in meters.items()}
    print()
    for name, usage in usages.items():
        print(
            f"idle, {name}: servers {usage.server_cpu / usage.seconds:.1%} of a core, workers {usage.worker_cpu / usage.seconds:.1%}, "
            f"{usage.messages / usage.counter_seconds:.0f} messages/s, {usage.result_store_commands / usage.counter_seconds:.0f} Redis commands/s",
            flush=True,
        )
    return usages


def without_idle_usage(result: Result, idle: Usage) -> Result:
    """Each node gossips at a fixed rate, normally on a machine of its own. That is a cost per node, not per job."""
    cpu_seconds = result.usage.server_cpu - idle.server_cpu / idle.seconds * result.usage.seconds
    return dataclasses.replace(result, server_us=cpu_seconds / result.job_count * 1e6)


def costs_per_job(result: Result, idle: Usage) -> dict[str, float]:
    """The costs from which the throughput of nodes on separate machines can be estimated, less the idle usage."""

    def per_job(field: str, period: str) -> float:
        idle_share = getattr(idle, field) / getattr(idle, period) * getattr(result.usage, period)
        return float(getattr(result.usage, field) - idle_share) / result.job_count

    return {
        "Node CPU, µs": (per_job("server_cpu", "seconds") - per_job("result_store_cpu", "seconds")) * 1e6,
        "Redis CPU, µs": per_job("result_store_cpu", "seconds") * 1e6,
        "Redis commands": per_job("result_store_commands", "counter_seconds"),
        "Messages between nodes": per_job("messages", "counter_seconds"),
    }


def print_costs(results: dict[str, list[Result]], idle: dict[str, Usage]) -> None:
    costs = {name: [costs_per_job(result, idle[name]) for result in rounds] for name, rounds in results.items()}
    labels = list(next(iter(costs.values()))[0])
    rows = [[name, *(f"{statistics.median(cost[label] for cost in rounds):,.2f}" for label in labels)] for name, rounds in costs.items()]
    print_table(["Per job", *labels], rows)


def measure_node_scaling(placement: str, clusters: list[Apus]) -> None:
    with running(clusters):
        idle = measure_idle_usage(clusters, 8)
        for scenario in (LOADS["empty-4"], LOADS["empty-batches"], LOADS["idle"]):
            totals = measure_in_turn(clusters, scenario.load)
            results = {name: [without_idle_usage(result, idle[name]) for result in rounds] for name, rounds in totals.items()}
            print_results(f"{scenario.title}, {placement}, less the idle usage", results)
            print_costs(totals, idle)


def measure_worker_scaling() -> None:
    clusters = [Apus(f"{workers} workers", sys.executable, 3, workers=workers) for workers in (4, 400)]
    with running(clusters):
        # An idle worker renews its poll every 20 s.
        measure_idle_usage(clusters, 20)
        # The two rates differ by less than one round differs from the next, so this comparison needs more rounds.
        print_results("3 nodes, 4 clients", measure_in_turn(clusters, LOADS["empty-4"].load, rounds=8 * ROUNDS))


def run() -> None:
    """A job costs more if its node has no worker, so each placement of the clients and workers is measured separately."""

    def clusters(sizes: tuple[int, ...], *, first_worker_node: int = 0, client_nodes: int | None = None) -> list[Apus]:
        return [Apus(f"{nodes} nodes", sys.executable, nodes, first_worker_node=first_worker_node, client_nodes=client_nodes) for nodes in sizes]

    measure_node_scaling("local (every client's node has a worker)", clusters((3, 12, 30), client_nodes=WORKERS))
    measure_node_scaling("remote (no client's node has a worker)", clusters((7, 12, 30), first_worker_node=4))
    measure_node_scaling("mixed (beyond 3 nodes, the fourth client's node has no worker)", clusters((3, 4, 12, 30)))
    measure_worker_scaling()
