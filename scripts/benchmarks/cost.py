"""Measures the nodes' resource usage per submission, and that of a baseline build if APUS_BENCH_EARLIER_BINARY is set."""

import contextlib
import os
import statistics

from benchmarks.support.cluster import Cluster
from benchmarks.support.resource_usage import Nodes


def report(clusters: dict[str, Nodes]) -> None:
    """Prints the medians of five rounds. The clusters take turns, so that other load on the machine affects them equally."""
    for nodes in clusters.values():
        # Warm up to the steady state: once a ledger holds 10,000 outcomes, each new task evicts one.
        nodes.generate_load(64, 3)
    for connections in (1, 4, 64):
        rounds = [{name: nodes.measure(connections) for name, nodes in clusters.items()} for _ in range(5)]
        for name, nodes in clusters.items():
            medians = {metric: statistics.median(one[name][metric] for one in rounds) for metric in rounds[0][name]}
            medians["system calls"] = nodes.system_calls(connections)
            shown = ", ".join(f"{metric} {value:,.{0 if value > 50 else 2}f}" for metric, value in medians.items())
            print(f"{connections:2} connections, {name}: {shown}", flush=True)


def run() -> None:
    with contextlib.ExitStack() as stack:
        clusters = {"this build": stack.enter_context(Cluster())}
        if earlier := os.environ.get("APUS_BENCH_EARLIER_BINARY"):
            clusters["baseline"] = stack.enter_context(Cluster(program=earlier))
        print("cost per task, summed over all nodes, of single noops submitted to one of 3 nodes:")
        report({name: Nodes(cluster.ports, cluster.pids) for name, cluster in clusters.items()})
