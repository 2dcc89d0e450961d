"""Measures how fast batches of `noop` tasks are accepted and completed."""

from benchmarks.support.cluster import Cluster, NodeClient
from benchmarks.support.loads import batch_rates


def run(cluster: Cluster) -> None:
    accepted, completed = batch_rates(cluster, NodeClient(cluster.ports[0]), batches=5, batch_size=10_000)
    print(f"batches of 10,000 noops to one node: {accepted:,.0f} accepted/s, {completed:,.0f} completed/s")
