"""Support for the benchmarks that use the Python library of this checkout."""

import collections.abc
import os
import sys

from benchmarks.support.cluster import LIBRARY, Cluster, report_event_loops

sys.path.insert(0, str(LIBRARY))

import apus

__all__ = ["apus", "library_client", "run_in_new_cluster"]


def library_client(cluster: Cluster, first: int = 0) -> apus.Client:
    """Returns a client that uses the node at index `first` until that node stops responding."""
    client = apus.Client(*cluster.urls, timeout=60)
    client._operations._nodes.current = first
    return client


def run_in_new_cluster(measure: collections.abc.Callable[[Cluster, int], None], killed_node: str | None = None) -> None:
    """Calls `measure` with the number of tasks, and then reports the event loops of the nodes that are still running."""
    with Cluster() as cluster:
        view = cluster.view_number()
        measure(cluster, int(os.environ.get("APUS_BENCH_TASKS", "100000")))
        report_event_loops(cluster, "meanwhile", view, skipped=killed_node)
